"""The WAL archive as a restored server reads it: filtered, and along one timeline history."""

import os
import subprocess
import sys
from collections.abc import Container
from dataclasses import replace
from itertools import count
from pathlib import Path

from regnal.bridges.backups import wal_filter
from regnal.bridges.backups.lineage import (
    Lineage,
    Switches,
    history_text,
    local_switches,
    switches_of,
)
from regnal.bridges.backups.pgbackrest import join_for_postgres
from regnal.bridges.backups.wal_gaps import DEFAULT_SEGMENT_SIZE
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.timeline_history import history_name, parse_history
from regnal.bridges.postgres.pgdata.wal import (
    SEGMENT,
    segment_name,
    segment_size,
    wal_directory,
)
from regnal.bridges.postgres.process.placeholders import expand
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.owner import Ownership
from regnal.bridges.postgres.server.archiving import is_fetch_error
from regnal.messages.base import LSN, Seconds, Timeline

FETCH_TIMEOUT: Seconds = 300.0
PROBE_TIMEOUT: Seconds = 20.0
"""Timeout for a request that a restore can do without. The cluster may already be stopped."""


class WalArchive:
    """Access to the WAL archive for one restored data directory. Methods raise
    RestoreError on failure.
    """

    def __init__(self, folder: Path, data: Path, owner: Ownership) -> None:
        self._folder = folder
        self._data = data
        self._owner = owner

    @property
    def restore_command(self) -> str:
        program = [sys.executable, "-I", "-S", wal_filter.__file__, str(self._folder)]
        return f"exec {join_for_postgres(program)} %f %p %r"

    def set_fetch_command(self, command: str) -> None:
        """Fetch files with the backup tool's restore_command from now on."""
        self._write(self._folder / wal_filter.COMMAND_FILE, command)

    def filter_local_wal(self, names: Container[str] | None = None) -> None:
        """Filter the segments in pg_wal, which PostgreSQL reads without restore_command.
        `names` selects some of them.
        """
        for file in sorted(wal_directory(self._data).iterdir()):
            if SEGMENT.fullmatch(file.name) and (names is None or file.name in names):
                try:
                    wal_filter.relocate_tablespaces(file, self._folder)
                except wal_filter.UnsafeWal as error:
                    raise RestoreError(
                        f"Refusing to replay {file}: {error}. Restore from a backup taken "
                        "after this segment, or use the backup tool itself on a host without live data"
                    ) from error

    def unfilter_local_wal(self) -> None:
        """Revert the edits in pg_wal, once recovery has ended and the server is stopped.

        A standby that replayed an edited record would create the tablespace inside its data
        directory, and would then refuse to restart.
        """
        try:
            wal_filter.revert_relocations(wal_directory(self._data), self._folder)
        except wal_filter.UnsafeWal as error:
            raise RestoreError(
                f"Could not revert the edits of the WAL in {self._data}: {error}"
            ) from error

    def complete_lineage(self, lineage: Lineage, since: Timeline) -> Lineage:
        """Return the lineage with its switch points, from the archive if necessary. `since`
        is the backup's timeline.

        The archive has no history file for a timeline that began before archiving was enabled.
        A recovery that stays on the backup's timeline does not need its ancestors.
        """
        if lineage.switches is not None:
            return lineage
        timeline = lineage.timeline
        text = "" if timeline == 1 else self._fetch_history(timeline)
        if text is not None:
            return replace(lineage, switches=switches_of(parse_history(text)))
        if timeline == since and self.has_timeline(timeline, self._command) is False:
            return replace(lineage, switches=local_switches(self._data, timeline) or ())
        raise RestoreError(
            f"Could not read the history of timeline {timeline} from the cluster "
            "or from the archive. Check the archive, or choose another --timeline"
        )

    def follow_history(
        self, timeline: Timeline, switches: Switches, since: Timeline
    ) -> None:
        """Make the server follow this history from a backup on timeline `since`."""
        timelines = [*(one for one, _ in switches), timeline]
        for depth, one in enumerate(timelines):
            text = self._fetch_history(one) if one > since else None
            if (
                text is not None
                and switches_of(parse_history(text)) != switches[:depth]
            ):
                raise RestoreError(
                    f"Timeline {one} in the archive is not the cluster's timeline {one}: "
                    "another server has archived WAL under the same number. Remove that "
                    "server's files from the archive, or choose an earlier --timeline"
                )
        if timeline > 1:  # PostgreSQL requires the file, even if it is empty.
            self._write(self._folder / history_name(timeline), history_text(switches))

    def describe_break(self, last_read: LSN) -> str:
        """Name the segment at which replay has stopped, on the followed history."""
        size = segment_size(wal_directory(self._data)) or DEFAULT_SEGMENT_SIZE
        start, timeline = (last_read // size + 1) * size, 1
        for file in self._folder.glob("*.history"):
            lines = parse_history(file.read_text(errors="replace"))
            ancestors = (one.timeline for one in lines if one.lsn >= start + size)
            timeline = next(ancestors, int(file.stem, 16))
        return (
            f"The segment {segment_name(timeline, start, size)} is missing or unreadable, or the "
            "one before it is damaged"
        )

    def reserve_timelines(self, after: Timeline, known: Timeline) -> None:
        """Copy the archived history files above `after` into pg_wal.

        PostgreSQL then skips their numbers even if it is promoted without restore_command.
        The search continues past missing numbers up to `known`.
        """
        for timeline in count(after + 1):
            file = wal_directory(self._data) / history_name(timeline)
            if path_exists(file):
                continue
            text = self._fetch_history(timeline)
            if text is not None:
                self._write(file, text)
            elif timeline > known:
                return

    def has_timeline(self, timeline: Timeline, command: str) -> bool | None:
        """Return True if the restore_command `command` delivers the timeline's history file,
        or None if it is empty, fails or does not respond.
        """
        if not command:
            return None
        try:
            status, text = self._fetch(command, history_name(timeline), PROBE_TIMEOUT)
        except subprocess.TimeoutExpired:
            return None
        return None if is_fetch_error(command, status) else text is not None

    @property
    def _command(self) -> str:
        return (self._folder / wal_filter.COMMAND_FILE).read_text(
            errors="surrogateescape"
        )

    def _fetch_history(self, timeline: Timeline) -> str | None:
        """Return the archived history file, or None if the archive does not deliver it."""
        name = history_name(timeline)
        try:
            return self._fetch(self._command, name, FETCH_TIMEOUT)[1]
        except subprocess.TimeoutExpired as error:
            raise RestoreError(
                f"restore_command did not return {name} within {FETCH_TIMEOUT:.0f} s. "
                "Check the archive, then rerun this command"
            ) from error

    def _fetch(
        self, command: str, name: str, timeout: Seconds
    ) -> tuple[int, str | None]:
        """Return the exit status, and the text of the file or None if none was delivered.
        Raises subprocess.TimeoutExpired.
        """
        destination = "pg_wal/regnal.history.tmp"
        values = {"f": name, "p": destination, "r": "0" * 24}
        file = self._data / destination
        try:
            status = subprocess.run(
                ["/bin/sh", "-c", expand(command, values)],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=timeout,
                check=False,
                **{**self._owner, "cwd": self._data},
            ).returncode
            if status or not path_exists(file):
                return status, None
            return status, file.read_text(errors="replace") or None
        finally:
            file.unlink(missing_ok=True)

    def _write(self, file: Path, text: str) -> None:
        owner = (self._data / "PG_VERSION").stat()
        file.write_text(text, errors="surrogateescape")
        file.chmod(0o600)
        os.chown(file, owner.st_uid, owner.st_gid)
