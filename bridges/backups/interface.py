"""The interface that every backup tool implements, including the commands that
PostgreSQL needs to use it.

A repository is detected from `archive_command` or configured in the `backup` section.
It supplies the commands for postgresql.conf, and the tool that lists and restores its
backups.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Protocol

from regnal.bridges.postgres.options import AfterUpgrade
from regnal.messages.base import LSN, Bytes, Seconds, Timeline
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_command


class BackupToolFailed(Exception):
    """The backup tool could not be run or reported an error. The message is one line
    for the user.
    """


def describe_exit(argv: Sequence[str], status: int) -> str:
    """Say that a tool has failed. A configured shell command is masked, because any of its
    arguments can be a secret.
    """
    shown = shlex.join(argv)
    if list(argv[:2]) == ["/bin/sh", "-c"]:
        shown = masked_command(argv[-1])
    return f"`{shown}` exited with status {status}"


@frozen
class Backup:
    label: str
    kind: str
    """Backup type in the tool's terms, such as `full`."""

    ended: datetime
    size: Bytes
    """Size of the restored data, or 0 if the tool does not report it."""

    repository: int | None = None
    """Number of the repository that holds the backup, or None if the tool has only one."""

    system_identifier: str | None = None
    """Identifier of the database system that was backed up, or None if it is unknown."""

    is_superseded: bool = False
    """True if the repository has since been assigned to another database system."""

    first_segment: str | None = None
    """Name of the first WAL segment that the backup needs, or None if it is unknown."""

    last_segment: str | None = None
    """Name of the WAL segment in which the backup ends, or None if it is unknown."""

    version: int | None = None
    """The major version of PostgreSQL, or None if it is unknown."""

    @property
    def timeline(self) -> Timeline | None:
        """The timeline on which the backup ends, or None if it is unknown."""
        return int(self.last_segment[:8], 16) if self.last_segment else None

    def is_of(self, system_identifier: str | None) -> bool:
        """Return False if the backup is known to be of another database system."""
        if None in (system_identifier, self.system_identifier):
            return not self.is_superseded
        return self.system_identifier == system_identifier


@frozen
class BackupDetails:
    duration: Seconds | None = None
    """Duration of the backup, or None if the tool does not report it."""

    end_lsn: LSN | None = None
    """Earliest LSN at which a restore can end, or None if the tool does not report it."""

    timeline: Timeline | None = None
    """The timeline on which the backup ends."""


@frozen
class ArchiveAccess:
    """The parts of the archive that a tool reads."""

    repository: int | None = None
    """Number of the only repository to read, or None for all."""

    includes_partial: bool = False
    """True to fetch also the segment that the tool was still receiving. It would replace a more
    complete copy in pg_wal, so this is only for a host that has no WAL of its own.
    """

    def reject_repository(self, tool: str) -> None:
        if self.repository is not None:
            raise BackupToolFailed(f"{tool} has only one repository: omit --repo")


FULL_ACCESS = ArchiveAccess()


class BackupRepository(Protocol):
    """The location of one cluster's backups. Its methods do not run the tool."""

    @property
    def name(self) -> str:
        """Return the tool's name, as used in `backup.tool`."""
        ...

    def archive_command(self, data: Path) -> str:
        """Return the `archive_command` for the server in the directory `data`, or "" if
        there is none.
        """
        ...

    def restore_command(self, data: Path) -> str:
        """Return the `restore_command` for a standby in the directory `data`, or "" if
        there is none.
        """
        ...

    def replica_method(
        self, data: Path, return_host: str
    ) -> Mapping[str, object] | None:
        """Return a method section for `postgresql.create_replica_methods`, or None if
        the tool has none.
        """
        ...

    def after_upgrade(self, data: Path) -> AfterUpgrade:
        """Return the steps that follow a major version upgrade of the data in `data`."""
        ...

    def tool(
        self, run: ToolRunner, return_host: str, access: ArchiveAccess = FULL_ACCESS
    ) -> BackupTool:
        """Return the tool for these backups. The second argument is the ssh destination
        by which the backup host reaches the owner of the data directory.

        Raises BackupToolFailed if the tool cannot provide `access`.
        """
        ...


class BackupTool(Protocol):
    """Operations on one cluster's backups. Every method except `restore_command` and
    `archive_received_wal` can raise BackupToolFailed.
    """

    @property
    def can_relocate(self) -> bool:
        """Return True if `restore` is known not to write to the original tablespace and
        WAL paths.
        """
        ...

    def backups(self) -> tuple[Backup, ...]:
        """Return the complete backups of all database systems, oldest first."""
        ...

    def warnings(self) -> tuple[str, ...]:
        """Return the problems that the last listing found, such as one unreadable repository
        among several.
        """
        ...

    def histories(self, backup: Backup) -> Mapping[Timeline, str]:
        """Return the archived timeline history files of the backup's database system."""
        ...

    def details(self, backup: Backup) -> BackupDetails: ...

    def tablespaces(self, backup: Backup) -> Mapping[str, str]:
        """Return the original locations of the backup's tablespaces by OID, or nothing if the
        tool does not report them.
        """
        ...

    def wal_since(self, backup: Backup) -> tuple[str, ...] | None:
        """Return the names of the archived WAL files in order, starting with the first
        that `backup` needs. Return None if the tool cannot list them.
        """
        ...

    def archive_received_wal(self) -> None:
        """Try to make the segments that the tool has received available to `restore_command`
        now, if it otherwise does that only periodically.
        """
        ...

    def check_restorable(self, backup: Backup) -> None:
        """Raise BackupToolFailed if the configuration is known to make `restore` fail."""
        ...

    def restore(self, backup: Backup, data: Path, tablespaces: Path | None) -> None:
        """Restore the backup's files into the empty directory `data`. The caller
        configures recovery.

        `tablespaces` is an empty directory for all tablespaces, or None to restore them
        to their original locations.
        """
        ...

    def restore_command(self, data: Path) -> str:
        """Return the `restore_command` for a restored server. An unreachable archive
        looks like the end of the WAL.
        """
        ...


@contextmanager
def parsing_output_of(tool: str) -> Iterator[None]:
    """Convert errors from parsing a tool's output to BackupToolFailed. Another version
    of the tool may use a different format.
    """
    try:
        yield
    except (KeyError, TypeError, ValueError) as error:
        raise BackupToolFailed(
            f"could not parse the output of {tool} ({error!r}); "
            "its version may be unsupported"
        ) from error


class ToolRunner(Protocol):
    """A function that runs a backup tool's programs as a user with the necessary
    privileges.
    """

    def __call__(self, argv: Sequence[str], *, show_output: bool = False) -> str:
        """Run a program and return its output, or show the output to the user if
        requested.

        Raises BackupToolFailed.
        """
        ...
