"""Run PostgreSQL on the restored data: replay WAL up to the target, then start a new
timeline.

The data cannot be inspected while recovery is paused at the target. A transaction that
was about to commit there still holds its locks, for example on the table that it was
dropping. Recovery is therefore completed first. The server then restarts as a standby
without an upstream, which cannot accept writes.
"""

import math
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

import psycopg2

from regnal.bridges.backups.recovery_target import write_recovery
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.control_data import parse_control_data
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    NEEDED_BY_STANDBY,
    find_values_below_primary,
)
from regnal.bridges.postgres.pgdata.recovery_settings import RECOVERY_TARGETS
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.restore.control_file import read_control_fields
from regnal.bridges.postgres.restore.errors import (
    IncompleteWal,
    RestoreError,
)
from regnal.bridges.postgres.restore.passwords import (
    has_outdated_password,
    update_roles,
)
from regnal.bridges.postgres.restore.side_instance import (
    POLL_INTERVAL,
    SMALL_MEMORY,
    SideInstance,
)
from regnal.bridges.postgres.restore.wal import correct_history
from regnal.bridges.postgres.server.roles import RoleDefinition
from regnal.messages.base import LSN, Seconds, Timeline, format_lsn
from regnal.messages.postgres import ControlData

PROMOTE_TIMEOUT: Seconds = 600.0
REPLAY_PROGRESS_TIMEOUT: Seconds = 600.0
"""Timeout for replaying one WAL segment while the server does not yet accept
connections.
"""

WAL_FETCH_TIMEOUT: Seconds = 60.0
"""Maximum time without replay progress. It allows for a brief outage of the archive."""

SNAPSHOT_PATIENCE: Seconds = 15.0
"""Time without another segment after which a consistent server is not expected to open."""

PROMOTION_ENDS_PAUSE_SINCE = 13
"""First PostgreSQL version that can be promoted while it is paused at the target.

Resuming replay instead begins the new timeline with a shutdown checkpoint. If a transaction is
prepared at that point, a hot standby that replays the checkpoint from the archive exits, because
it looks for the PREPARE record in the parent timeline's segment.
"""

ISOLATED_RECOVERY = {"restore_command": "", "recovery_target_timeline": "current"}
"""Recovery settings for a server that fetches no more WAL and stays on its timeline."""

PROGRESS_SQL = """SELECT pg_is_in_recovery(), pg_last_wal_replay_lsn()::text,
 pg_last_xact_replay_timestamp(),
 CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END,
 (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup')"""

SETTINGS_SQL = "SELECT json_object_agg(name, setting) FROM pg_settings"

LAST_COMMIT_FILE = "last-commit"

WAL_WAIT_EVENTS = (
    "RecoveryRetrieveRetryInterval",
    "RecoveryWalStream",
    "RecoveryWalAll",
)
"""Wait events which show that the startup process is waiting for more WAL."""


class RecoveryProgress(NamedTuple):
    is_standby: bool
    lsn: LSN
    committed: datetime | None
    """The commit time of the last replayed transaction, or None if none was replayed
    since the backup.
    """

    is_at_target: bool | None
    """True if recovery is paused at the target, or None if the server is not in
    recovery.
    """

    wait_event: str | None


class RestoreRecovery:
    """The recovery of one restored data directory.

    Each step can be repeated after an interruption, and raises RestoreError on
    failure.
    """

    def __init__(
        self,
        instance: SideInstance,
        old: Path,
        bin_dir: Path,
        user: str,
        roles: tuple[RoleDefinition, ...] = (),
    ) -> None:
        """Prepare to recover the server `instance`. `old` is the data directory that it
        might replace. `roles` are updated when it is promoted.
        """
        self._roles = roles
        self._instance = instance
        self._old = old
        self._bin_dir = bin_dir
        self._user = user

    def configure_isolated_standby(self, settings: Mapping[str, str]) -> None:
        """Configure the server to start next as a standby without an upstream, with
        these recovery settings.
        """
        data = self._instance.data
        write_recovery(data, settings)
        (data / "recovery.signal").rename(data / "standby.signal")

    def replay(self, end: LSN, *, may_promote: bool = False) -> RecoveryProgress:
        """Replay WAL up to the target or the end of the available WAL, and return the
        state reached.

        `end` is an LSN that the WAL is known to reach. Running out of WAL before it is
        an error.

        A server that cannot open as a hot standby promotes itself at the target. At the end of
        the WAL, it is promoted if `may_promote` is set. The caller must then check the LSN.
        """
        if not self._instance.is_running():
            self._start()
        self._wait_for_hot_standby(may_promote=may_promote)
        end = end if self._setting("restore_command") else 0
        progress, since = self.query_progress(), time.monotonic()
        while progress.is_standby and not progress.is_at_target:
            if progress.wait_event in WAL_WAIT_EVENTS and progress.lsn >= end:
                break  # all WAL is replayed
            time.sleep(POLL_INTERVAL)
            self.spare_live_volumes()
            before, progress = progress, self.query_progress()
            if progress.lsn != before.lsn:
                since = time.monotonic()
            elif time.monotonic() > since + WAL_FETCH_TIMEOUT:
                self.stop()
                raise IncompleteWal(
                    f"Could not fetch the WAL from {format_lsn(progress.lsn)} on from the archive; the "
                    f"last replayed commit was at {progress.committed}. "
                    f"{self._instance.archive.describe_break(progress.lsn - 1)}. Repair the archive and rerun "
                    "this command. If that is impossible, restore everything before that point with "
                    f"`--to {format_lsn(progress.lsn - 1)}`"
                )
        return progress

    def start_new_timeline(self, above: Timeline, end: LSN) -> None:
        """Promote the server, repeatedly if necessary, until its timeline is higher
        than `above`, the highest one known to have been used.
        """
        while not self._is_on_new_timeline(above):
            if not self._instance.is_running() and self._is_promoted():
                # The new timeline number was already used, although the archive has no
                # history file for it. Promote again.
                self.configure_isolated_standby(ISOLATED_RECOVERY)
            self._end_recovery(end)
            update_roles(self._instance, self._user, self._roles)
            self.stop()
            data = self._instance.data
            correct_history(data, self.read_control_data(data).timeline)

    def refresh_passwords(self) -> None:
        """Set the passwords that have been changed in the configuration since the promotion.

        The server is a standby during the inspection, so that takes another promotion.
        """
        if self._instance.is_running() and has_outdated_password(
            self._instance, self._user, self._roles
        ):
            timeline = self.read_control_data(self._instance.data).timeline
            self.start_new_timeline(timeline, 0)

    def start_for_inspection(self) -> None:
        """Start the server as a read-only standby for inspection, and wait until it
        accepts connections.
        """
        if not self._instance.is_running():
            self.configure_isolated_standby(ISOLATED_RECOVERY)
            self._start()
        self._wait_for_connections()

    def stop(self) -> None:
        self._instance.stop("fast")

    def spare_live_volumes(self, activity: str = "replaying WAL") -> None:
        """Raise RestoreError if the cluster is running and its reserve is reached."""
        if find_postmaster(self._old) is not None:
            self._instance.refuse_if_full(activity)

    def query_progress(self) -> RecoveryProgress:
        try:
            (is_standby, lsn, committed, is_at_target, wait_event) = self._query(
                PROGRESS_SQL
            )
        except psycopg2.OperationalError:
            self._wait_for_connections()  # Reports why the server exited, if it did.
            (is_standby, lsn, committed, is_at_target, wait_event) = self._query(
                PROGRESS_SQL
            )
        committed = self._latest_commit(committed)
        if is_at_target and not self._instance.has_reached_target:
            # PostgreSQL also pauses when the WAL needs higher settings than it has.
            (settings,) = self._query(SETTINGS_SQL)
            self.stop()
            fields = read_control_fields(self._bin_dir, self._instance.data)
            if find_values_below_primary(settings, fields):
                self._start()
                self._wait_for_connections()
                return self.query_progress()
            raise RestoreError(
                f"Recovery paused at {lsn} without reaching the target. Check "
                f"{self._instance.log_file}, then rerun this command to resume"
            )
        return RecoveryProgress(
            is_standby, parse_lsn(lsn or "0/0"), committed, is_at_target, wait_event
        )

    def _latest_commit(self, reported: datetime | None) -> datetime | None:
        """Save the time of the last replayed commit, which the server forgets when it is
        restarted. Return the saved time if it reports none.
        """
        file = self._instance.folder / LAST_COMMIT_FILE
        saved = read_file(file)
        if reported is None:
            return datetime.fromisoformat(saved) if saved else None
        if reported.isoformat() != saved:
            replace_file(file, reported.isoformat(), 0o644)
        return reported

    def read_control_data(self, data: Path) -> ControlData:
        read_control_data = parse_control_data(
            read_control_fields(self._bin_dir, data), data
        )
        if read_control_data is None:
            raise RestoreError(f"pg_controldata finds no PostgreSQL in {data}")
        return read_control_data

    def _is_on_new_timeline(self, above: Timeline) -> bool:
        read_control_data = self.read_control_data(self._instance.data)
        if read_control_data.timeline <= above:
            return False
        if self._instance.is_running():
            return self.query_progress().is_standby
        return read_control_data.was_shut_down_cleanly or read_control_data.was_standby

    def _is_promoted(self) -> bool:
        return self.read_control_data(self._instance.data).state == "shut down"

    def _end_recovery(self, end: LSN) -> None:
        progress = self.replay(end)
        version = int((self._instance.data / "PG_VERSION").read_text())
        if progress.is_at_target and version < PROMOTION_ENDS_PAUSE_SINCE:
            self._query("SELECT pg_wal_replay_resume()")
        elif progress.is_standby:
            if not progress.is_at_target and any(map(self._setting, RECOVERY_TARGETS)):
                # PostgreSQL refuses to end recovery before a configured target, so
                # restart without one.
                self.stop()
                self.configure_isolated_standby(ISOLATED_RECOVERY)
                self._start()
                self._wait_for_connections()
            self._instance.run_pg_ctl("promote", "-t", str(int(PROMOTE_TIMEOUT)))
        deadline = time.monotonic() + PROMOTE_TIMEOUT
        while self.query_progress().is_standby:
            if time.monotonic() > deadline:
                raise RestoreError(
                    f"PostgreSQL in {self._instance.data} did not finish recovery in time. Check "
                    f"{self._instance.log_file}, then rerun this command to resume"
                )
            time.sleep(POLL_INTERVAL)

    def _wait_for_hot_standby(self, *, may_promote: bool) -> None:
        """Wait for connections, and act if all WAL is replayed without them becoming possible."""
        last_count, due = None, math.inf

        def check() -> None:
            nonlocal last_count, due
            self.spare_live_volumes()
            count = self._instance.segments_without_snapshot
            if count != last_count:
                last_count = count
                due = (
                    math.inf if count is None else time.monotonic() + SNAPSHOT_PATIENCE
                )
            if time.monotonic() < due:
                return
            if not may_promote:
                self.stop()
                raise RestoreError(
                    "The restored server cannot open for queries, because a transaction with more "
                    "than 64 subtransactions has been open since the backup. Rerun this command "
                    "when that transaction has ended, or choose an older backup or a target time"
                )
            due = math.inf
            if (
                not self._instance.has_reached_target
            ):  # otherwise it is promoting itself
                self._instance.run_pg_ctl("promote", "--no-wait")

        self._wait_for_connections(check)

    def _wait_for_connections(self, check: Callable[[], None] | None = None) -> None:
        """Wait until the server accepts connections, which it does once it has replayed
        the WAL written during the backup.
        """
        self._instance.wait(
            self._user, REPLAY_PROGRESS_TIMEOUT, check or self.spare_live_volumes
        )
        self._instance.raise_if_exited()

    def _start(self) -> None:
        """Start the server as a hot standby that listens only on its Unix socket.

        `archive_mode` is on and `archive_command` is empty, so PostgreSQL retains the
        WAL for the member to archive later.
        """
        directories = (self._instance.data, self._old)
        fields = [
            read_control_fields(self._bin_dir, one)
            for one in directories
            if path_exists(one)
        ]
        needed = {
            name: str(max(int(each.get(label, "0")) for each in fields))
            for name, label in NEEDED_BY_STANDBY.items()
        }
        settings = {"hot_standby": "on", "archive_mode": "on", **needed}
        if find_postmaster(self._old) is None:
            # The backup's memory settings make replay faster, if this host can provide them.
            self._instance.start(**settings, huge_pages="try")
            if not self._instance.lacks_shared_memory():
                return
        self._instance.start(**settings, **SMALL_MEMORY)

    def _setting(self, name: str) -> str | None:
        """Return a recovery setting that `configure_isolated_standby` wrote, or None if it is not
        set.
        """
        auto = self._instance.data / "postgresql.auto.conf"
        return parse_assignments(read_file(auto) or "").get(name)

    def _query(self, statement: str) -> tuple[Any, ...]:
        session = self._instance.connect(self._user)
        session.autocommit = True
        with closing(session), session.cursor() as cursor:
            cursor.execute(statement)
            (row,) = cursor.fetchall()
            return tuple(row)
