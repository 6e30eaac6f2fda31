"""A PostgreSQL server that is restored from a backup into its own directory, separate
from the cluster.

It lets an administrator inspect past data, or extract a lost table. So that it cannot
affect the cluster, it listens only on a Unix socket in that directory, is read-only by
default, archives no WAL and streams from no other server.
"""

import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Literal

import psycopg2

from regnal.bridges.backups.interface import BackupTool
from regnal.bridges.backups.lineage import Lineage
from regnal.bridges.backups.recovery_target import (
    NamedTarget,
    RecoveryTarget,
    recovery_settings,
    write_recovery,
)
from regnal.bridges.backups.wal_gaps import DEFAULT_SEGMENT_SIZE, segment_start
from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.controlled_parameters import NEEDED_BY_STANDBY
from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.pgdata.staging import replace_link
from regnal.bridges.postgres.pgdata.volumes import delete, entries
from regnal.bridges.postgres.pgdata.wal import (
    parse_lsn,
    segment_name,
    segment_size,
    valid_segments,
    wal_directory,
)
from regnal.bridges.postgres.process.pid_file import find_postmaster, read_pid_file
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.restore.archive import WalArchive
from regnal.bridges.postgres.restore.backup_position import (
    backup_positions,
    reject_unsuitable_backup,
)
from regnal.bridges.postgres.restore.control_file import read_control_fields
from regnal.bridges.postgres.restore.errors import (
    DatabaseDropped,
    IncompleteWal,
    RestoreError,
    UnsuitableBackup,
    VolumeFull,
)
from regnal.bridges.postgres.restore.isolation import isolating_settings
from regnal.bridges.postgres.restore.live_files import ASSUMED_SIZE, LiveFiles
from regnal.bridges.postgres.restore.owner import Ownership
from regnal.bridges.postgres.restore.programs import program_for
from regnal.bridges.postgres.restore.progress import (
    STALL_TIME,
    Reporter,
    last_wal_arrival,
    size_of,
)
from regnal.bridges.postgres.restore.replay_progress import showing_replay
from regnal.bridges.postgres.restore.restored_files import make_self_contained
from regnal.bridges.postgres.restore.route import RecoveryRoute, try_backups
from regnal.bridges.postgres.restore.side_configuration import (
    MAIN_CONFIGURATION,
    side_configuration,
)
from regnal.bridges.postgres.restore.space_watch import stopping_tool_if_full
from regnal.bridges.postgres.restore.wal import copy_diverged_wal
from regnal.bridges.postgres.restore.workspace import make_directory, workspace_owner
from regnal.messages.base import LSN, Bytes, Seconds, Timeline

MARKER_FILE = "restored-by-regnalctl"
MAXIMUM_SOCKET_DIRECTORY = 90
"""Maximum length of the directory's path, in bytes. The kernel limits a socket path to
107 bytes.
"""

POLL_INTERVAL: Seconds = 0.2
STALL_LOG_LINES = 5
START_TIMEOUT = "600"
"""Seconds that the server may take to start, or to replay one WAL segment."""

STOP_TIMEOUT = "600"
"""Seconds that the server may take to stop, which includes a checkpoint."""

LOGIN_TIMEOUT: Seconds = 20.0
"""How long a server that reports being ready may reject connections."""

VOLUME_LINKS = "volumes"
"""The subdirectory with a link to each directory that the server has on another volume."""

TARGET_NOT_REACHED = "recovery ended before configured recovery target was reached"
BEFORE_CONSISTENCY = "requested recovery stop point is before consistent recovery point"
TARGET_REACHED = re.compile(r"^\S+ \S+ \S+ LOG:  recovery stopping ", re.MULTILINE)
LAST_TRANSACTION = re.compile("last completed transaction was at log time (.+)")
REDO_DONE = re.compile("redo done at ([0-9A-F]+/[0-9A-F]+)")
MISSING_LIBRARY = re.compile(r'FATAL:  could not access file "([^"]+)"')
CONNECTION_NOISE = re.compile(
    "not (?:yet )?accepting connections|system is starting up|Hot standby mode is disabled"
    "|Consistent recovery state has not been yet reached"
)
"""Log lines caused by this command's own connection attempts. They are omitted from
error reports.
"""

PORT = "5432"
"""The port number, which only determines the socket's file name."""

ASSUMED_PREPARED_LIMIT = 1000

SMALL_MEMORY = {"shared_buffers": "128MB", "huge_pages": "off"}
"""Settings for a server next to the live one, whose memory it must not take."""

DROPPED_TABLESPACES_SQL = (
    "SELECT spcname FROM pg_catalog.pg_tablespace WHERE spcname !~ '^pg_'"
    " AND oid::text NOT IN (SELECT pg_catalog.pg_ls_dir('pg_tblspc'))"
)

INCOMPLETE_DROPS_SQL = """SELECT string_agg(quote_ident(datname), ', '), bool_or(is_empty)
  FROM pg_database, LATERAL (SELECT coalesce(pg_database_size(oid), 0) = 0) AS size (is_empty)
 WHERE is_empty OR datconnlimit = -2"""
"""DROP DATABASE marks the database as invalid with this limit, and then deletes its files."""

SETTINGS = {
    "listen_addresses": "",
    "archive_mode": "off",
    "default_transaction_isolation": "read committed",  # A standby rejects serializable.
    "default_transaction_read_only": "on",
    "hot_standby": "off",  # "on" would require the primary's max_connections
    "logging_collector": "off",
    "max_worker_processes": "0",  # Workers of extensions may contact other systems.
    "port": PORT,
    "ssl": "off",
    "synchronous_standby_names": "",
}


class SideInstance:
    def __init__(
        self,
        folder: Path,
        bin_dir: Path,
        owner: Ownership,
        archive_current_wal: Callable[[], str | None],
        live: LiveFiles,
        reporter: Reporter,
    ) -> None:
        """Describe the server in `folder`, without creating it.

        `archive_current_wal` makes the leader archive its current WAL. It returns the
        name of the last archived segment, or None if that is unknown.
        """
        self.folder = folder
        self._archive_current_wal = archive_current_wal
        self._last_wal: str | None = None
        """The last segment of the followed timeline, or None if it is unknown."""

        self._bin_dir = bin_dir
        self._owner = owner
        self.live = live
        self.reporter = reporter

    def create(
        self,
        tool: BackupTool,
        route: RecoveryRoute,
        target: RecoveryTarget,
        description: str,
        user: str,
        *,
        last_listed: str | None,
        last_wal: str | None = None,
        diverged_wal: Path | None = None,
    ) -> None:
        """Restore a backup, and return when the server has reached the target and
        accepts connections from `user`.

        `last_wal` is the segment that replay must reach if there is no target; by default, the
        primary's current one, or else `last_listed`, the last one in the archive.
        `diverged_wal` is a directory with kept WAL that continues the archive.
        `description` names the target in messages. Raise RestoreError or
        BackupToolFailed on failure. The files are then kept, but the server is stopped,
        so that its data cannot be mistaken for the requested state. If only a dropped
        database is missing, the server keeps running.
        """
        self.check_usable(route.backup.size, tool)
        self.check_free_space(route.backup.size)
        is_current = route.backup.is_of(read_system_identifier(self.live.data))
        current = self._archive_current_wal() if is_current and not last_wal else None
        is_on_route = current is not None and int(current[:8], 16) == route.timeline
        confirmed = current if is_on_route else last_wal
        if diverged_wal is not None and confirmed is None:
            self.reporter.notify(
                f"Continuing the archive with the WAL in {diverged_wal}"
            )
            confirmed = max(valid_segments(diverged_wal), default=None)
        else:
            diverged_wal = None  # The cluster itself is on a timeline with this number.
        self._last_wal = confirmed or last_listed

        def attempt(chosen: RecoveryRoute) -> None:
            if chosen is not route:
                self.remove()
                self.check_free_space(chosen.backup.size)
            self.prepare(chosen.backup.size)
            label = chosen.backup.label
            self.reporter.notify(
                f"Restoring the backup {label} along {chosen.timeline_text} ..."
            )
            timeline = self.fetch_backup(tool, chosen, target).timeline
            if diverged_wal is not None:
                copy_diverged_wal(diverged_wal, self.data, self.refuse_if_full)
            self.archive.filter_local_wal()
            command = self.archive.restore_command
            write_recovery(self.data, recovery_settings(target, command, timeline))
            # Unlike the command line, this also applies if the server is started by hand.
            if path_exists(auto := self.data / "postgresql.auto.conf"):
                with auto.open("a") as file:
                    file.write("\narchive_mode = off\n")
            self.reporter.notify("Replaying WAL ...")
            try:
                with self.showing_replay(self._last_wal or 0):
                    self.start(**self.replay_settings())
                    self.wait(user, check=self.refuse_if_full)
                self._check_result(target, timeline)
            except BaseException:
                self.abort()
                raise

        try_backups(
            tool, route, description, attempt, "Check the target", self.reporter.notify
        )
        if target is not None:
            self.reject_dropped_databases(
                user, f"The server is running; `{self.remove_command}` removes it"
            )
        elif confirmed is None:
            self.reporter.notify(
                "WARNING: no primary confirmed where the WAL of this timeline ends. Later "
                "transactions may be missing"
            )

    @property
    def data(self) -> Path:
        return self.folder / "data"

    @property
    def tablespaces(self) -> Path:
        return self.folder / "tablespaces"

    @property
    def log_file(self) -> Path:
        return self.folder / "log"

    @property
    def directories(self) -> list[Path]:
        """The server's directory, and those that it has on other volumes."""
        staged = (link.readlink() for link in entries(self.folder / VOLUME_LINKS))
        own = (
            one
            for one in staged
            if workspace_owner(one) and one.name == self.folder.name
        )
        return [self.folder, *own]

    def stage_on(self, location: Path) -> Path:
        """Return an empty directory in the workspace of a live WAL or tablespace directory.
        It is removed with the server.
        """
        staged = location / WORKSPACE / self.folder.name
        if staged not in self.directories:
            make_directory(self.folder / VOLUME_LINKS)
            replace_link(
                self.folder / VOLUME_LINKS / str(len(self.directories)), staged
            )
        delete(staged)
        make_directory(staged)
        return staged

    def replay_settings(self) -> dict[str, str]:
        """Return the overrides for `start` that suit a server next to the live one.

        Replay needs room for the prepared transactions, whose limit may have been raised since
        the backup. On a host without data, the later limit is unknown, so a generous one applies.
        """
        name = "max_prepared_transactions"
        restored, live = (
            int(
                read_control_fields(self._bin_dir, one).get(
                    NEEDED_BY_STANDBY[name], ASSUMED_PREPARED_LIMIT
                )
            )
            for one in (self.data, self.live.data)
        )
        return SMALL_MEMORY | ({name: str(live)} if live > restored else {})

    def showing_replay(self, end: LSN | str) -> AbstractContextManager[None]:
        """Show the progress of recovery toward `end`, an LSN or a segment. 0 means unknown."""
        fields = read_control_fields(self._bin_dir, self.data)
        size = int(fields.get("Bytes per WAL segment", DEFAULT_SEGMENT_SIZE))
        start = backup_positions(self.data, fields)[0].lsn
        last = segment_start(end, size) + size if isinstance(end, str) else end
        return showing_replay(self.log_file, size, (start, last), self.reporter.track)

    @property
    def archive(self) -> WalArchive:
        return WalArchive(self.folder, self.data, self._owner)

    @property
    def has_reached_target(self) -> bool:
        return TARGET_REACHED.search(self._log) is not None

    @property
    def segments_without_snapshot(self) -> int | None:
        """The number of fetched segments while consistent data cannot be opened for queries, or
        None in any other state.

        A hot standby waits until every transaction with more than 64 subtransactions has ended.
        """
        run = self._log.rpartition("LOG:  starting PostgreSQL")[2]
        is_waiting = (
            "consistent recovery state reached" in run and "is ready to" not in run
        )
        return run.count("restored log file") if is_waiting else None

    def fetch_backup(
        self,
        tool: BackupTool,
        route: RecoveryRoute,
        target: RecoveryTarget,
        *,
        is_cluster_stopped: bool = False,
    ) -> Lineage:
        """Fetch the backup, isolate it, and return the history that recovery must follow.

        The caller must filter pg_wal when it is complete, before starting the server.
        Raises RestoreError, BackupToolFailed and UnsuitableBackup.
        """
        refuse_if_full = partial(self.refuse_if_full, "fetching the backup")
        with (
            self.reporter.track(lambda: size_of(self.directories), route.backup.size),
            nullcontext()
            if is_cluster_stopped
            else stopping_tool_if_full(self.directories, refuse_if_full),
        ):
            self.live.restore(tool, route.backup, self.data, self.tablespaces)
        make_self_contained(self.data, *self.directories)
        fields = read_control_fields(self._bin_dir, self.data)
        positions = backup_positions(self.data, fields)
        backup_timeline, archive = positions[0].timeline, self.archive
        archive.set_fetch_command(tool.restore_command(self.data))
        lineage = archive.complete_lineage(
            route.lineage or Lineage(route.timeline or backup_timeline, None, ""),
            since=backup_timeline,
        )
        reject_unsuitable_backup(positions, fields, lineage, target)
        archive.follow_history(
            lineage.timeline, lineage.switches or (), since=backup_timeline
        )
        return lineage

    def start(self, **overrides: str) -> None:
        """Start the server with `overrides` replacing the usual settings.

        Returns when the postmaster runs or has exited. pg_ctl is not used because it
        passes the paths to a shell in double quotes, where `$` is expanded.
        """
        configuration = self.folder / MAIN_CONFIGURATION
        text = side_configuration(self.data, self.live.configuration)
        replace_file(configuration, text, 0o600)
        if self._owner:
            os.chown(configuration, self._owner["user"], self._owner["group"])
        postgres = self.program("postgres")
        isolating = isolating_settings(self.folder, self.data, postgres)
        settings = {**SETTINGS, **isolating, **overrides}
        options = [f"--{name}={value}" for name, value in settings.items()]
        detach = ("/bin/sh", "-c", 'log=$1; shift; "$@" >>"$log" 2>&1 & echo $!', "sh")
        started = subprocess.run(
            [*detach, self.log_file, postgres, "-D", self.data, *options],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            start_new_session=True,
            umask=0o077,  # The log can quote data and commands.
            check=True,
            **self._owner,
        )
        deadline = time.monotonic() + float(START_TIMEOUT)
        while not self.is_running():
            process = inspect_process(int(started.stdout))
            if process is None or process.is_zombie:
                return
            if time.monotonic() > deadline:
                raise self._no_progress_error()
            time.sleep(POLL_INTERVAL / 4)

    def connect(
        self, user: str, database: str | None = None, options: str = ""
    ) -> psycopg2.extensions.connection:
        """Connect to `database`, by default to postgres or, if that was dropped, template1."""
        if database is None:
            try:
                return self.connect(user, "postgres", options)
            except psycopg2.OperationalError as error:
                if 'database "postgres" does not exist' not in str(error):
                    raise
            database = "template1"
        return psycopg2.connect(
            host=str(self.folder),
            port=PORT,
            user=user,
            dbname=database,
            # The environment, or a service that it names, is meant for another server.
            hostaddr="",
            options=rf"-c default_transaction_isolation=read\ committed {options}",
            target_session_attrs="any",
        )

    def wait(
        self,
        user: str,
        timeout: Seconds = float(START_TIMEOUT),
        check: Callable[[], None] = lambda: None,
    ) -> None:
        """Wait until the server accepts `user` or has exited, calling `check` at each poll.

        Raises RestoreError.
        """
        last_change, since = 0.0, time.monotonic()
        ready_since, is_stall_reported = None, False
        while self.is_running():
            check()
            try:
                self.connect(user).close()
            except psycopg2.OperationalError as error:
                status = read_pid_file(self.data)
                if status is not None and status.phase == "ready":
                    ready_since = ready_since or time.monotonic()
                    if time.monotonic() > ready_since + LOGIN_TIMEOUT:
                        raise RestoreError(
                            f"The server in {self.folder} is ready, but {user} cannot log in. "
                            "The role must have existed at the recovery target. If it did, check "
                            f"the PG* environment variables: {str(error).strip()}"
                        ) from error
                changed = last_wal_arrival(self.data)
                if changed != last_change:
                    last_change, since = changed, time.monotonic()
                elif time.monotonic() > since + timeout:
                    raise self._no_progress_error() from error
                elif time.monotonic() > since + STALL_TIME and not is_stall_reported:
                    self.reporter.notify(
                        f"Recovery has fetched no WAL for {STALL_TIME:g} s, and fails after "
                        f"{timeout:g} s without any. {self.log_file} ends with:"
                    )
                    for line in self._log_tail.splitlines()[-STALL_LOG_LINES:]:
                        self.reporter.notify(f"  {line}")
                    is_stall_reported = True
                time.sleep(POLL_INTERVAL)
            else:
                return

    def reject_dropped_databases(
        self, user: str, remedy: str, *, is_final: bool = False
    ) -> None:
        """Raise DatabaseDropped, which ends with `remedy`, if a database is partly dropped.

        Recovery stops only at a commit, and DROP DATABASE acts before it commits. An invalid
        database may also remain from an interrupted drop before the target. It therefore only
        causes a warning if `is_final` says that the user could not overrule the error.
        """
        with closing(self.connect(user)) as session, session.cursor() as cursor:
            cursor.execute("SET statement_timeout = 0")
            cursor.execute(INCOMPLETE_DROPS_SQL)
            ((names, is_empty),) = cursor.fetchall()
            cursor.execute(DROPPED_TABLESPACES_SQL)
            for (name,) in cursor.fetchall():
                self.reporter.notify(
                    f"WARNING: the empty tablespace {name} has no directory, because recovery "
                    "replayed the beginning of a DROP TABLESPACE. Drop it after the restore; "
                    "backups and dumps can fail until then"
                )
        if names is None:
            return
        last = LAST_TRANSACTION.findall(self._log)
        earlier = (
            f"a time just before the last commit ({last[0]})"
            if last
            else "an earlier time"
        )
        finding = (
            f"The restored data lack the files of the database {names}:"
            if is_empty
            else f"The restored database {names} is invalid. Unless it already was at the target,"
        )
        text = (
            f"{finding} recovery replayed the beginning of a DROP DATABASE, because no commit "
            f"precedes it after the target. Choose {earlier}, or the LSN of the last commit, "
            "which pg_waldump shows"
        )
        if is_empty or not is_final:
            raise DatabaseDropped(f"{text}. {remedy}")
        self.reporter.notify(f"WARNING: {text}")

    def raise_if_exited(self) -> None:
        """Raise UnsuitableBackup or RestoreError if the server has exited."""
        if self.is_running():
            return
        if BEFORE_CONSISTENCY in self._log:
            raise UnsuitableBackup("it ends after the recovery target")
        raise RestoreError(self.describe_exit())

    def refuse_if_full(self, activity: str = "replaying WAL") -> None:
        """Raise VolumeFull if the restore is about to fill a volume of the cluster."""
        for directory in filter(path_exists, self.directories):
            reserve = self.live.reserve_on(directory)
            if shutil.disk_usage(directory).free < reserve:
                raise VolumeFull(
                    f"Stopped {activity} in {directory}: less than {reserve >> 20} MB are "
                    "free on this volume, which the cluster also uses. If the directory still "
                    f"exists, run `{self.remove_command}`. Then restore on another volume or host"
                )

    def _check_result(self, target: RecoveryTarget, timeline: Timeline) -> None:
        """Verify from the log that recovery reached the target. Before version 13,
        PostgreSQL does not treat a missed target as an error.
        """
        if TARGET_NOT_REACHED not in self._log:
            self.raise_if_exited()
        if self.has_reached_target:
            return
        self._check_replay_complete()
        if isinstance(target, NamedTarget):
            raise UnsuitableBackup("the target is not in the WAL that follows it")
        if target is not None:
            last = LAST_TRANSACTION.findall(self._log)
            until = f": its last transaction committed at {last[-1]}" if last else ""
            raise RestoreError(
                f"The archive does not reach that far{until}. `{self.reporter.command('backup')}` shows "
                "whether it has a gap. To restore what it has up to there, run "
                f"`{self.remove_command}`, then use --latest --timeline {timeline}"
            )

    def _check_replay_complete(self) -> None:
        """Raise IncompleteWal if replay stopped before the last archived
        segment. PostgreSQL cannot distinguish an unreachable archive from the end of
        the WAL.
        """
        if self._last_wal is None:
            return
        size = segment_size(wal_directory(self.data))
        end = next(reversed(REDO_DONE.findall(self._log)), "0/0")
        if (
            size is None
            or segment_name(0, parse_lsn(end), size)[8:] < self._last_wal[8:]
        ):
            raise IncompleteWal(
                f"PostgreSQL could read the archive only up to {end}, although the WAL continues "
                f"to {self._last_wal}. {self.archive.describe_break(parse_lsn(end))}. "
                f"Run `{self.remove_command}` if the directory still exists. "
                "Then repair the archive and try again, or, if the later WAL has expired or is "
                f"lost, restore up to that point with `--to {end}`. The log ends with:\n"
                f"{self._log_tail}"
            )

    @property
    def remove_command(self) -> str:
        return self.reporter.command("restore", "--remove", str(self.folder))

    def login_options(self, user: str) -> str:
        """Return the options for psql, quoted for a shell."""
        return shlex.join(["-h", str(self.folder), "-U", user, "-p", PORT])

    def lacks_shared_memory(self) -> bool:
        """Wait until the server that was just started has its shared memory, or has exited.
        Return True if it has exited because it could not get that memory.
        """
        deadline = time.monotonic() + float(START_TIMEOUT)
        while self.is_running():
            status = read_pid_file(self.data)
            if (status is not None and status.phase) or time.monotonic() > deadline:
                return False
            time.sleep(POLL_INTERVAL / 4)
        return "shared memory" in self._log_tail

    def describe_exit(self) -> str:
        text = f"PostgreSQL exited before recovery was complete:\n{self._log_tail}"
        if library := MISSING_LIBRARY.search(self._log_tail):
            text += (
                f"\nThe backup's own configuration loads the library {library[1]}. Install it on "
                "this host for the duration of the restore"
            )
        return text

    @property
    def _log(self) -> str:
        return self.log_file.read_text(errors="replace")

    @property
    def _log_tail(self) -> str:
        lines = [
            line for line in self._log.splitlines() if not CONNECTION_NOISE.search(line)
        ]
        return "\n".join(lines[-20:])

    def _no_progress_error(self) -> RestoreError:
        return RestoreError(
            f"Recovery in {self.data} is not making progress. The log "
            f"ends with:\n{self._log_tail}"
        )

    def abort(self) -> None:
        self.stop("immediate")

    def stop(self, mode: Literal["fast", "immediate"]) -> None:
        """Stop the server if it is running. Raises RestoreError."""
        if not self.is_running():
            return
        try:
            self.run_pg_ctl("stop", "-m", mode, "-t", STOP_TIMEOUT)
        except RestoreError:
            # pg_ctl also fails if the server has just exited, as after an error in recovery.
            if self.is_running():
                raise

    def check_removable(self) -> None:
        """Raise RestoreError unless `regnalctl restore` created the directory."""
        if not path_exists(self.folder / MARKER_FILE):
            raise RestoreError(
                f"{self.folder} was not created by `regnalctl restore`. Nothing was removed"
            )
        for directory in self.directories:
            self.live.reject_overlap(directory)

    def remove(self) -> None:
        """Stop the server and delete its directory. Raise RestoreError if
        `regnalctl restore` did not create the directory.
        """
        self.check_removable()
        self.abort()
        for staged in self.directories[1:]:
            delete(staged)
        folder = self.folder.resolve()
        # Delete the marker file last, so that an interrupted removal can be repeated.
        for path in sorted(folder.iterdir(), key=lambda one: one.name == MARKER_FILE):
            if path.is_symlink() or not is_directory(path):
                path.unlink()
            else:
                shutil.rmtree(path)
        if not folder.is_mount() and not self.folder.is_symlink():
            folder.rmdir()

    def check_location(self, tool: BackupTool | None = None) -> None:
        """Raise RestoreError if no restored server can run safely in the directory."""
        folder = self.folder
        if len(bytes(folder)) > MAXIMUM_SOCKET_DIRECTORY:
            raise RestoreError(
                f"The path {folder} has {len(bytes(folder))} bytes, but the directory of the restored "
                f"server's Unix socket can have at most {MAXIMUM_SOCKET_DIRECTORY}. Shorten the path "
                "in --beside or, without that option, in postgresql.data_dir, for example with a "
                "symbolic link to a parent directory"
            )
        if re.search(r"[,\r\n]", str(folder)):
            raise RestoreError(
                f"{folder}: PostgreSQL clients cannot use a socket directory that contains a "
                "comma or a line break. Choose another name"
            )
        self.live.reject_overlap(folder)
        parent = self._nearest_existing
        if not is_directory(parent) or not os.access(parent, os.W_OK | os.X_OK):
            raise RestoreError(
                f"Cannot restore into {folder}: {parent} is not a writable directory"
            )
        if tool is not None:
            self.live.reject_unsafe_tool(tool)

    def check_usable(self, size: int, tool: BackupTool | None = None) -> None:
        """Raise RestoreError if the directory cannot take a backup of `size` bytes."""
        self.check_location(tool)
        folder, parent = self.folder, self._nearest_existing
        if path_exists(folder / MARKER_FILE):
            raise RestoreError(
                f"{folder} is not empty: it contains another restore. If that is no longer "
                f"needed, run `{self.remove_command}`"
            )
        if path_exists(folder) and any(folder.iterdir()):
            raise RestoreError(
                f"{folder} is not empty: choose another folder, or a new one in it"
            )
        free = shutil.disk_usage(parent).free
        if free < size:
            raise RestoreError(
                f"{parent} has {free >> 20} MB free, but the backup needs "
                f"{size >> 20} MB: choose another directory"
            )

    def check_free_space(self, size: Bytes) -> None:
        """Raise RestoreError if a backup of `size` bytes could fill a volume of the
        running cluster. If `size` is 0, the size of the live data is assumed.
        """
        parent = self._nearest_existing
        reserve = self.live.reserve_on(parent)
        if not reserve:
            return
        needed, free = size or self.live.size(), shutil.disk_usage(parent).free
        if free < needed + reserve:
            basis = "" if size else f" ({ASSUMED_SIZE})"
            raise RestoreError(
                f"{parent} has room for {free >> 20} MB. The restore needs about "
                f"{needed >> 20} MB{basis}, and {reserve >> 20} MB must stay free for the cluster, "
                "which uses the same volume. Restore on another volume or host"
            )

    @property
    def _nearest_existing(self) -> Path:
        """The restored server's directory or, if that does not exist or is not visible,
        its closest ancestor that is.
        """
        paths = (self.folder, *self.folder.parents)
        return next(one for one in paths if os.path.lexists(one))

    def prepare(self, size: int) -> None:
        self.check_usable(size)
        folder = self.folder
        if workspace_owner(folder) is not None:
            make_directory(folder.parent)
        for parent in reversed(folder.parents):
            if not path_exists(parent):
                parent.mkdir()
                parent.chmod(0o755)  # Root's umask could lock the server's user out.
        folder.mkdir(mode=0o700, exist_ok=True)
        # Create the marker file first, so that an interrupted restore can be removed.
        (folder / MARKER_FILE).touch()
        self.data.mkdir(mode=0o700)
        self.tablespaces.mkdir(mode=0o700)
        # Trust authentication is safe here, because only the owner and root can use
        # the socket.
        (folder / "pg_hba.conf").write_text("local all all trust\n")
        (folder / "pg_ident.conf").touch()
        user = self._owner.get("user")
        if user is not None:
            for path in (folder, *folder.iterdir()):
                os.chown(path, user, self._owner["group"])

    def is_running(self) -> bool:
        """Return True if a postmaster runs in this data directory. Unlike `pg_ctl
        status`, this is not misled by another server's PID file.
        """
        return find_postmaster(self.data) is not None

    def program(self, name: str) -> Path:
        """Return a program of the restored data's version, which an upgrade may have left."""
        return program_for(self._bin_dir, self.data, name)

    def run_pg_ctl(self, action: str, *arguments: str) -> None:
        self.run_as_owner(self.program("pg_ctl"), action, "-D", self.data, *arguments)

    def run_as_owner(self, *argv: str | Path) -> None:
        result = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            **self._owner,
        )
        if result.returncode:
            raise RestoreError(
                f"{Path(argv[0]).name} {argv[1]}: {result.stdout.strip()}"
            )
