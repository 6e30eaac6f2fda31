"""Support for pgBackRest, which runs on each member's host and accesses the repository
from there.
"""

import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from regnal.bridges.backups.interface import (
    FULL_ACCESS,
    ArchiveAccess,
    Backup,
    BackupDetails,
    BackupToolFailed,
    ToolRunner,
    parsing_output_of,
)
from regnal.bridges.backups.wal_gaps import sort_segments
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import AfterUpgrade
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.messages.base import Timeline
from regnal.messages.frozen import frozen
from regnal.messages.reasons import because

ARCHIVED = re.compile(
    r"(?:^|/)([0-9A-F]{24})-([0-9a-f]{40})(?:\.(?:gz|bz2|lz4|zst|xz))?$", re.MULTILINE
)
"""Pattern for a WAL file in the repository. A checksum and a compression suffix follow
the segment name. An interrupted `archive-push` leaves a file with a further suffix.
"""

HISTORY = re.compile(r"^([0-9A-F]{8})\.history$", re.MULTILINE)

TABLESPACE = re.compile(r" \((\d+)\) => (/.*)")
"""Pattern for the OID and the location in a tablespace's line of `pgbackrest info`."""

READABLE = 0, 2
"""Status codes of `pgbackrest info` for a repository with backups, and without any."""

MISSING_STANZA = 1, 3
"""Status codes for a stanza that has no directory, and for one that has no info file."""

UNDECRYPTABLE = re.compile(r"\[(Crypto|Format)Error\] unable to load info file")
"""Decryption with a wrong passphrase usually fails, but sometimes yields random text."""

CONSOLE_OPTIONS = "--log-level-console", "--log-level-stderr"
QUIET = "--log-level-console=off", "--log-level-stderr=warn"
"""Options that keep log messages out of the output. Recent releases print even warnings on
stdout by default.
"""

ON_THIS_HOST = "--reset-pg1-host"
"""pgBackRest rejects `restore`, `archive-get` and `archive-push` if its configuration has
`pg1-host`.
"""

WITHOUT_LINKS = "--no-link-all", "--reset-link-map"
"""If pgbackrest.conf restores links, a restore deletes and overwrites the files that they
lead to, which lie outside the data directory.
"""

RESET_DB_EXCLUDE = '"$@" --reset-db-exclude; s=$?; [ $s = 31 ] || exit $s; exec "$@"'
"""A shell script that runs its arguments with that option. Releases before 2.34 cannot exclude
databases, and exit with status 31 (invalid option) before they change anything.
"""


@frozen
class PgBackRestRepository:
    """The location of a cluster's pgBackRest backups. Implements
    `backups.interface.BackupRepository`.
    """

    argv: tuple[str, ...]
    """The program, followed by the options that select the stanza."""

    name: str = "pgbackrest"

    @classmethod
    def for_stanza(cls, stanza: str, config: str | None) -> PgBackRestRepository:
        """Return the location for a stanza. `config` is the configuration file, or None
        for the default.
        """
        file = (f"--config={config}",) if config else ()
        return cls(("pgbackrest", *file, f"--stanza={stanza}"))

    def archive_command(self, data: Path) -> str:
        return f"{self._command_for_server(data)} archive-push %p"

    def restore_command(self, data: Path) -> str:
        return f'{self._command_for_server(data)} archive-get %f "%p"'

    def replica_method(self, data: Path, return_host: str) -> Mapping[str, object]:
        argv = [
            *self.argv,
            ON_THIS_HOST,
            f"--pg1-path={data}",
            *WITHOUT_LINKS,
            # The daemon checks only the original locations before this command runs.
            "--reset-tablespace-map",
            "--reset-tablespace-map-all",
            "--delta",
            "--type=none",
        ]
        command = shlex.join(_with_all_databases([*argv, "restore"]))
        return {"command": command, "keep_data": True, "no_params": True}

    def after_upgrade(self, data: Path) -> AfterUpgrade:
        argv = (*self.argv, ON_THIS_HOST, f"--pg1-path={data}")
        return AfterUpgrade(
            trial=(
                self.argv[0],
                "--no-config",
                "--no-online",
                "--stanza=trial",
                "--log-level-file=off",
                "--pg1-path={data}",
                "--repo1-path={directory}/repository",
                "--lock-path={directory}/lock",
                "stanza-create",
            ),
            archive=(*argv, "stanza-upgrade"),
            # The retention policy would expire the only backups of the old version.
            backup=_FullBackups(self, (*argv, "--type=full", "--no-expire-auto")),
        )

    def tool(
        self, run: ToolRunner, return_host: str, access: ArchiveAccess = FULL_ACCESS
    ) -> PgBackRest:
        return PgBackRest(self, run, access.repository)

    def _command_for_server(self, data: Path) -> str:
        return join_for_postgres([*self.argv, ON_THIS_HOST, f"--pg1-path={data}"])


@frozen
class _FullBackups:
    """Implements `postgres.options.FullBackups`."""

    repository: PgBackRestRepository
    argv: tuple[str, ...]

    def missing(
        self, run: Callable[[Sequence[str]], str], system: str, timeline: Timeline
    ) -> list[tuple[str, ...]]:
        tool = PgBackRest(self.repository, lambda argv, show_output=False: run(argv))
        try:
            current = {
                one.repository
                for one in tool.backups()
                if one.is_of(system) and one.timeline == timeline
            }
            missing = [one for one in tool.repositories() if one not in current]
        except BackupToolFailed as error:
            raise OperationError(
                because("PROGRAM_SAID", program=self.repository.name, error=str(error))
            ) from error
        return [(*self.argv, *_repository_option(one), "backup") for one in missing]


class PgBackRest:
    """The pgBackRest implementation of `backups.interface.BackupTool`."""

    can_relocate = True

    def __init__(
        self, repository: PgBackRestRepository, run: ToolRunner, only: int | None = None
    ) -> None:
        """Create the tool. `only` is the number of the repository to read, or None for all."""
        self._repository = repository
        # pgBackRest rejects an option that is given twice.
        words = (one for one in repository.argv if not one.startswith(CONSOLE_OPTIONS))
        self._argv = (*words, *QUIET)
        self._run = run
        self._only = only
        self._warnings: tuple[str, ...] = ()
        self._stanza: Mapping[str, Any] | None = None
        """The last output of `info`, or None if it has not been run."""

    @parsing_output_of("pgBackRest")
    def backups(self) -> tuple[Backup, ...]:
        stanza = self._read_stanza()
        found = [_parse_backup(stanza, one) for one in stanza["backup"]]
        return tuple(sorted(found, key=lambda one: one.ended))

    @parsing_output_of("pgBackRest")
    def repositories(self) -> list[int | None]:
        """Return the numbers of all repositories, or `[None]` if this release has no numbers."""
        stanza = self._stanza or self._read_stanza()
        return [one["key"] for one in stanza.get("repo", ())] or [None]

    def warnings(self) -> tuple[str, ...]:
        return self._warnings

    @parsing_output_of("pgBackRest")
    def details(self, backup: Backup) -> BackupDetails:
        entry = _find_entry(self._read_stanza(), backup)
        started, ended = entry["timestamp"]["start"], entry["timestamp"]["stop"]
        lsn = entry.get("lsn")
        last_segment = entry.get("archive", {}).get("stop")
        return BackupDetails(
            ended - started,
            parse_lsn(lsn["stop"]) if lsn else None,
            int(last_segment[:8], 16) if last_segment else None,
        )

    def tablespaces(self, backup: Backup) -> Mapping[str, str]:
        # Older releases accept --set only with text output.
        repository = backup.repository or self._only
        text = self._query(repository, "info", "--output=text", f"--set={backup.label}")
        return dict(TABLESPACE.findall(text.partition(" tablespaces:\n")[2]))

    @parsing_output_of("pgBackRest")
    def wal_since(self, backup: Backup) -> tuple[str, ...] | None:
        first = backup.first_segment
        if first is None:  # The server was stopped during the backup.
            return None
        files = {
            file
            for repository, path in self._archives(backup)
            for file in ARCHIVED.findall(
                self._query(repository, "repo-ls", "--recurse", path)
            )
        }
        # archive-get fails for a segment that exists with two checksums.
        names = (
            name
            for name, count in Counter(name for name, _ in files).items()
            if count == 1
        )
        # Compare without the timeline prefix, because a later timeline can start at an
        # earlier LSN.
        return sort_segments(name for name in names if name[8:] >= first[8:])

    @parsing_output_of("pgBackRest")
    def histories(self, backup: Backup) -> Mapping[Timeline, str]:
        return {
            int(name, 16): self._query(repository, "repo-get", f"{path}/{name}.history")
            for repository, path in self._archives(backup)
            for name in HISTORY.findall(self._query(repository, "repo-ls", path))
        }

    def archive_received_wal(self) -> None:
        """Do nothing, because `archive-push` stores each segment itself."""

    def check_restorable(self, backup: Backup) -> None:
        """Do nothing, because `restore` overrides the settings that would make it fail."""

    def restore(self, backup: Backup, data: Path, tablespaces: Path | None) -> None:
        # pgbackrest.conf may also map tablespaces to the live locations.
        relocation_options = list(WITHOUT_LINKS)
        private_lock = []
        if tablespaces:
            # From 2.56 on, restores of a stanza exclude each other, whatever their directories.
            private_lock.append(f"PGBACKREST_LOCK_PATH={data.with_name('lock')}")
            # Map by OID, because a name can have passed to another tablespace since the backup.
            by_oid = [
                f"--tablespace-map={oid}={tablespaces / oid}"
                for oid in self.tablespaces(backup)
            ]
            relocation_options += [
                *(by_oid or ["--reset-tablespace-map"]),
                f"--tablespace-map-all={tablespaces}",
            ]
        argv = [
            # A restore empties the spool directory, which the live server uses. Older
            # releases reject the option for this command, but ignore the variable.
            "env",
            f"PGBACKREST_SPOOL_PATH={data.with_name('spool')}",
            *private_lock,
            *self._argv,
            ON_THIS_HOST,
            f"--pg1-path={data}",
            f"--set={backup.label}",
            *_repository_option(backup.repository or self._only),
            *relocation_options,
            # With other types, 2.55 and later refuse a backup that is not in the history
            # of the archive's highest timeline. The caller replaces the recovery settings.
            "--type=immediate",
            "--archive-mode=preserve",
            "--recovery-option=restore_command=false",
        ]
        self._run(_with_all_databases([*argv, "restore"]))

    def restore_command(self, data: Path) -> str:
        # Asynchronous fetching would share the live server's spool directory and lock.
        options = ("--no-archive-async", *_repository_option(self._only))
        return f"{self._repository.restore_command(data)} {' '.join(options)}"

    def _query(self, repository: int | None, *arguments: str) -> str:
        return self._run([*self._argv, *_repository_option(repository), *arguments])

    def _read_stanza(self) -> Mapping[str, Any]:
        """Raise BackupToolFailed if no repository is readable. `info` itself succeeds even
        then, and reports the errors in its output.
        """
        output = self._query(self._only, "info", "--output=json")
        try:
            # An error message can quote binary data.
            (found,) = json.loads(output, strict=False)
            stanza: Mapping[str, Any] = found
            repositories = stanza.get("repo") or [
                {"key": 1, "status": stanza["status"]}
            ]
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise BackupToolFailed(
                f"`{shlex.join([*self._repository.argv, 'info'])}` did not report exactly one "
                "stanza: select one with --stanza"
            ) from error
        self._warnings = tuple(
            self._describe_problem(stanza["name"], one)
            for one in repositories
            if one["status"]["code"] not in READABLE
        )
        if len(self._warnings) == len(repositories):
            raise BackupToolFailed("; ".join(self._warnings))
        self._stanza = stanza
        return stanza

    def _describe_problem(self, stanza: str, repository: Mapping[str, Any]) -> str:
        name, status = f"repo{repository['key']}", repository["status"]
        if status["code"] in MISSING_STANZA:
            return (
                f"pgBackRest stanza {stanza} does not exist in {name}. If it has another name "
                "or configuration file, set backup.name or backup.config_file; otherwise create it with "
                f"`{shlex.join([*self._repository.argv, 'stanza-create'])}`"
            )
        message = status["message"]
        if repository.get("cipher", "none") == "none":
            if "Salted__" in message:  # The header of an encrypted file.
                return (
                    f"pgBackRest {name} is encrypted, but no passphrase is configured: set "
                    f"{name}-cipher-type and {name}-cipher-pass"
                )
        elif UNDECRYPTABLE.match(message):
            return (
                f"pgBackRest could not decrypt {name}: the passphrase is wrong, or the "
                f"repository is not encrypted or is damaged. Check {name}-cipher-pass"
            )
        return (
            f"pgBackRest could not read {name}: {message.splitlines()[0].rstrip(':')}"
        )

    def _archives(self, backup: Backup) -> list[tuple[int, str]]:
        """Return the repository and path of each archive of the backup's database system.

        A stanza has one archive for each database system that it has served, and their WAL
        files have the same names.
        """
        stanza = self._stanza or self._read_stanza()
        return [
            (one["database"]["repo-key"], f"archive/{stanza['name']}/{one['id']}")
            for one in stanza["archive"]
            if _systems(stanza, one)[one["database"]["id"]] == backup.system_identifier
        ]


def join_for_postgres(argv: Sequence[str]) -> str:
    """Join arguments into a command for PostgreSQL's configuration, where a percent
    sign must be doubled.
    """
    return shlex.join(argv).replace("%", "%%")


def _with_all_databases(argv: Sequence[str]) -> list[str]:
    """Make a restore ignore a selection of databases in pgbackrest.conf. pgBackRest would
    replace the files of the other databases with zeros.
    """
    return ["sh", "-c", RESET_DB_EXCLUDE, "sh", *argv, "--reset-db-include"]


def _repository_option(repository: int | None) -> tuple[str, ...]:
    return () if repository is None else (f"--repo={repository}",)


def _systems(stanza: Mapping[str, Any], entry: Mapping[str, Any]) -> dict[int, str]:
    """Return the system identifiers in the repository of a backup or an archive, by their
    numbers. The highest number is that of the current database system.
    """
    return {
        one["id"]: str(one["system-id"])
        for one in stanza["db"]
        if one["repo-key"] == entry["database"]["repo-key"]
    }


def _parse_backup(stanza: Mapping[str, Any], entry: Mapping[str, Any]) -> Backup:
    systems = _systems(stanza, entry)
    system = systems[entry["database"]["id"]]
    versions = {str(one["system-id"]): str(one.get("version")) for one in stanza["db"]}
    return Backup(
        entry["label"],
        entry["type"] + (", with checksum errors" if entry.get("error") else ""),
        datetime.fromtimestamp(entry["timestamp"]["stop"], UTC),
        int(entry["info"]["size"]),
        repository=entry["database"]["repo-key"],
        system_identifier=system,
        is_superseded=system != systems[max(systems)],
        first_segment=entry["archive"]["start"],
        last_segment=entry["archive"]["stop"],
        version=int(versions[system]) if versions[system].isdecimal() else None,
    )


def _find_entry(stanza: Mapping[str, Any], backup: Backup) -> Mapping[str, Any]:
    """Return the stanza's entry for a backup. Raises BackupToolFailed if there is none,
    for example because it has just expired.
    """
    for one in stanza["backup"]:
        repository = one["database"]["repo-key"]
        if one["label"] == backup.label and backup.repository in (None, repository):
            found: Mapping[str, Any] = one
            return found
    raise BackupToolFailed(f"The backup {backup.label} no longer exists")
