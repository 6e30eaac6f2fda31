"""The local member's context for `backup` and `restore`: its configuration, its backup
tool and its leader.
"""

import json
import shlex
import shutil
import socket
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

import psycopg2

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.backups.custom import CustomTool
from regnal.bridges.backups.detect import detect_repository
from regnal.bridges.backups.interface import (
    ArchiveAccess,
    Backup,
    BackupRepository,
    BackupTool,
    BackupToolFailed,
)
from regnal.bridges.backups.lineage import Lineage, local_switches, switches_of
from regnal.bridges.backups.recovery_target import RecoveryTarget, choose_backup
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.control_data import parse_control_data
from regnal.bridges.postgres.pgdata.timeline_history import history_name, parse_history
from regnal.bridges.postgres.pgdata.unarchived_wal import find_diverged_directory
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.process.placeholders import expand
from regnal.bridges.postgres.provision.destinations import configured_wal_location
from regnal.bridges.postgres.restore.backup_position import WalPosition
from regnal.bridges.postgres.restore.control_file import read_control_fields
from regnal.bridges.postgres.restore.live_files import LiveFiles
from regnal.bridges.postgres.restore.lock_file import lock_directory
from regnal.bridges.postgres.restore.owner import command_runner, owner_of
from regnal.bridges.postgres.restore.programs import programs_for
from regnal.bridges.postgres.restore.progress import Reporter
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.bridges.postgres.restore.side_instance import SideInstance
from regnal.bridges.postgres.restore.workspace import work_directory
from regnal.bridges.postgres.server.roles import has_scram_rule
from regnal.configuration.backups import backup_location, local_ssh_address
from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.tree import Document
from regnal.messages.base import MemberName, Seconds, Timeline
from regnal.messages.cluster import MemberView
from regnal.messages.masking import masked_command
from regnal.operations.backups.archived_timelines import (
    lineage_from_archive,
    with_archived_history,
)
from regnal.operations.backups.choice import (
    NO_CHOICE,
    BackupChoice,
    candidate_backups,
    describe_other_system,
    reject_target_of_former_system,
)
from regnal.operations.backups.member_connections import MemberConnections
from regnal.operations.backups.own_timeline import (
    CURRENT_TIMELINE_SQL,
    lineage_without_leader,
)
from regnal.operations.errors import CommandError
from regnal.operations.frontend import load_tracker, notify, suggested_command, warn
from regnal.operations.restore.plan import abandoned_timeline, find_discarding_restore
from regnal.operations.restore.recovery_path import choose_recovery_route
from regnal.operations.restore.state import read_record
from regnal.operations.session import Session
from regnal.operations.waiting import wait_while

ARCHIVE_TIMEOUT: Seconds = 60
"""Timeout for archiving one WAL segment. It is short, so that broken archiving does not
hold up an urgent restore.
"""

POLL_INTERVAL: Seconds = 0.5


class LocalMember:
    def __init__(
        self,
        session: Session,
        cluster_name: str | None,
        choice: BackupChoice = NO_CHOICE,
        group: int | None = None,
    ) -> None:
        """Read the local configuration and the cluster's state. Raise
        CommandError if the configuration is not that of a member.
        """
        self._postgresql: dict[str, Any] = session.document.get("postgresql", {})
        if not self._postgresql.get("data_dir"):
            raise CommandError(
                "postgresql.data_dir is missing: run this command on a member's host, with its "
                "configuration (-c /etc/regnal/regnal.yml)"
            )
        self.data = Path(self._postgresql["data_dir"]).absolute()
        self._owner = owner_of(self.data)
        self._scope = session.scope(cluster_name)
        self.own_scope = str(session.document.get("scope") or self._scope)
        """The cluster to which the local data and configuration belong."""

        cluster = session.cluster(self._scope, group)
        self._group = cluster.group
        self._is_own = (self._scope, self._group) == (self.own_scope, session.own_group)
        self._choice = choice
        self._locks: list[int] = []
        self.name = MemberName(session.document.get("name") or socket.gethostname())
        self._connections = MemberConnections(
            self.superuser,
            self.authentication.get("superuser", {}),
            self.data,
            self._owner.get("user"),
        )
        self._has_tried_leader = False
        view = cluster.read()
        if self._scope != self.own_scope and not (view.initialize or view.members):
            warn(
                f"WARNING: the DCS has no cluster named {self._scope}. If that word belongs to "
                "a time, put the whole time in quotes"
            )
        self.restore_record = read_record(view)
        """The record of the latest cluster-wide restore, or None if there is none."""

        self._view = view
        self._leader = view.leader_member
        self._dynamic_configuration: Document = {}
        self._bootstrap: Document = session.document.get("bootstrap") or {}
        self.initial_configuration: Document = self._bootstrap.get("dcs") or {}
        """The section `bootstrap.dcs`, which applies while the DCS has no configuration."""

        with suppress(ConfigurationError):  # members ignore an invalid one too
            config = view.config or json.dumps(self.initial_configuration, default=str)
            self._dynamic_configuration = check_dynamic(config).document

    @cached_property
    def tool(self) -> BackupTool:
        """Return the cluster's backup tool. Raise CommandError if none can be
        determined.
        """
        user = self._owner.get("env", {}).get("USER")
        address = local_ssh_address(self._postgresql, user)
        run = command_runner(self._owner, self._locks)
        return self._backup_location().tool(
            run,
            address,
            ArchiveAccess(self._choice.repository, includes_partial=not self._has_data),
        )

    @cached_property
    def backups(self) -> tuple[Backup, ...]:
        """Return the backups, and warn of each repository whose backups and WAL are missing
        because it cannot be read. Raises BackupToolFailed.
        """
        found = self.tool.backups()
        for warning in self.tool.warnings():
            notify(f"WARNING: {warning}")
        return found

    @contextmanager
    def lock(self, folder: Path) -> Iterator[None]:
        """Keep other restores out of `folder`. Raises RestoreError.

        The backup tool inherits the lock, because it continues to write if this process is
        killed.
        """
        conflict = (
            "Another `regnalctl restore` or `backup --verify`, or a backup tool that it started, "
            f"is using {folder}. Nothing was changed. Wait until it has finished, or terminate "
            f"it; `fuser {shlex.quote(f'{folder}.lock')}` lists the processes"
        )
        with ExitStack() as stack:
            lock = lock_directory(folder, stack, conflict)
            stack.callback(lock.file.unlink, missing_ok=True)
            self._locks.append(lock.descriptor)
            stack.callback(self._locks.remove, lock.descriptor)
            yield

    @property
    def configured_wal_location(self) -> Path | None:
        """Return the `waldir` of a clone or else of initdb, or None if neither has one."""
        found = configured_wal_location(
            self._postgresql.get("basebackup"),
            self._dynamic_configuration.get("postgresql", {}).get("basebackup"),
            self._bootstrap.get("initdb"),
        )
        return found and found.resolve()

    @property
    def member_names(self) -> list[MemberName]:
        return [one.name for one in self._view.members]

    @property
    def advice_after_restore(self) -> str | None:
        """Return what the backup tool needs after the cluster's data were replaced, if anything."""
        try:
            repository = self._backup_location()
        except CommandError:  # Kept data need no backup tool.
            return None
        if not isinstance(repository, BarmanRepository):
            return None
        steps = (
            ("archive-wal",),
            *(
                ("receive-wal", one)
                for one in ("--drop-slot", "--create-slot", "--reset")
            ),
        )
        commands = (repository.command_line(*one, repository.server) for one in steps)
        return (
            "If Barman streams the WAL, check that `receive-wal` still runs. If it fails, run "
            "as the owner of the data directory:"
        ) + "".join(f"\n  {shlex.join(one)}" for one in commands)

    @property
    def superuser(self) -> str:
        return str(
            self.authentication.get("superuser", {}).get("username") or "postgres"
        )

    @property
    def authentication(self) -> Mapping[str, Any]:
        accounts: Mapping[str, Any] = self._postgresql.get("authentication", {})
        return accounts

    def query_leader(self, sql: str) -> Sequence[Any] | None:
        """Run a query on the leader as the superuser, and return the first row. Return
        None if there is no leader, no row, or an error.
        """
        return self.query(self._leader, sql)

    def query(self, member: MemberView | None, sql: str) -> Sequence[Any] | None:
        """Run a statement on a member like `query_leader`."""
        if member is None or not member.conn_url:
            return None
        try:
            with closing(self._connect(member, member.conn_url)) as session:
                session.autocommit = True
                cursor = session.cursor()
                cursor.execute(sql)
                row: Sequence[Any] | None = cursor.fetchone()
                return row
        except psycopg2.Error:
            return None

    def _connect(self, member: MemberView, url: str) -> psycopg2.extensions.connection:
        """Connect to a member, and print a warning if the first attempt on the leader fails."""
        must_warn = member == self._leader and not self._has_tried_leader
        self._has_tried_leader |= must_warn
        is_local = member.name == self.name and self._is_own
        try:
            return self._connections.connect(url, is_local=is_local)
        except psycopg2.Error as error:
            if must_warn:
                remedy = (
                    "" if is_local else ", or run this command on the leader's host"
                )
                notify(
                    f"WARNING: could not connect to the leader {member.name} as {self.superuser}, "
                    "so archiving is not checked, and the newest WAL may be missing. If its "
                    f"PostgreSQL is running, allow this login in pg_hba.conf{remedy}: "
                    + " ".join(str(error).split())
                )
            raise

    @property
    def uses_scram(self) -> bool:
        """True if a rule in the configuration or in pg_hba.conf has the method scram-sha-256."""
        lines = [str(one) for one in self._postgresql.get("pg_hba") or ()]
        file = Path(self._postgresql.get("config_dir") or self.data, "pg_hba.conf")
        with suppress(OSError):
            lines += file.read_text(errors="replace").splitlines()
        return has_scram_rule(lines)

    def side_instance(self, folder: Path) -> SideInstance:
        directory = Path(self._postgresql.get("config_dir") or self.data).absolute()
        name = self._postgresql.get("config_base_name") or "postgresql"
        live = LiveFiles(self.data, directory / f"{name}.conf")
        return SideInstance(
            folder.absolute(),
            self.bin_dir,
            self._owner,
            self.archive_current_wal,
            live,
            Reporter(notify, load_tracker(), suggested_command),
        )

    def choose_route(self, target: RecoveryTarget) -> RecoveryRoute:
        """Choose the backup and the timeline from which to reach `target`. The timeline
        defaults to the one that the cluster was on at the target.

        Raises CommandError and BackupToolFailed.
        """
        label, timeline = self._choice.label, self._choice.timeline
        backups = candidate_backups(self.backups, label, self.system_identifier)
        if label is None:
            reject_target_of_former_system(self.backups, backups, target)
        is_foreign = bool(backups) and not backups[-1].is_of(self.system_identifier)
        record = None if is_foreign or timeline is not None else self.restore_record
        past = abandoned_timeline(find_discarding_restore(target, record))
        if past is None and (is_foreign or self._is_cluster_lost):
            newest = choose_backup(self.tool, backups, target)
            if is_foreign:
                notify(describe_other_system(newest))
            # The timelines of another database system are unrelated to these backups.
            recorded = () if is_foreign else switches_of(self._view.history or ())
            lineage = (
                Lineage(timeline, None, "as requested")
                if timeline
                else lineage_from_archive(self.tool, newest, recorded)
            )
        elif timeline is not None:
            lineage = self._lineage(timeline, "as requested")
        else:
            lineage = (
                self.current_lineage()
                if past is None
                else self._lineage(past, "the cluster's timeline at that time")
            )
            lineage = replace(lineage, system_identifier=self.system_identifier)
        if timeline is not None and backups:
            # Without the history, a backup from outside it is noticed only after fetching it.
            lineage = with_archived_history(lineage, self.tool, backups[-1])
            # Custom commands cannot list the archive, so they may have missed the file.
            # Barman does not list that of its oldest backup's timeline.
            if (
                lineage.switches is None
                and not isinstance(self.tool, CustomTool)
                and timeline not in (one.timeline for one in backups)
            ):
                raise CommandError(
                    f"Neither the cluster nor the archive has a timeline {timeline}. Choose "
                    "another --timeline; `regnalctl history` lists the earlier ones"
                )
        route = choose_recovery_route(self.tool, target, record, lineage, backups)
        self.tool.check_restorable(route.backup)
        return route

    @property
    def system_identifier(self) -> str | None:
        """Return the identifier of the cluster's database system, or None if it has none."""
        return self._view.initialize or None

    @property
    def _is_cluster_lost(self) -> bool:
        """True if neither a leader nor local data can show the cluster's timeline."""
        return self._leader is None and not self._has_data

    @property
    def _has_data(self) -> bool:
        return path_exists(self._own_data / "PG_VERSION")

    def current_lineage(self, newest: Backup | None = None) -> Lineage:
        """Return the cluster's timeline, or the chosen one. Raises CommandError.

        If the cluster is lost, it is the timeline that continues the backup `newest`.
        """
        if self._choice.timeline is not None:
            return self._lineage(self._choice.timeline, "as requested")
        if newest is not None and self._is_cluster_lost:
            return lineage_from_archive(
                self.tool, newest, switches_of(self._view.history or ())
            )
        if (current := self.query_leader(CURRENT_TIMELINE_SQL)) is not None:
            return self._lineage(current[0], "the leader's timeline")
        data, record = self._own_data, self.restore_record
        control = None
        if self._is_own:
            fields = read_control_fields(self.bin_dir, data)
            control = parse_control_data(fields, data)
        accepted = record.accepted if record else ()
        restored = accepted[0].timeline if accepted else 0
        return lineage_without_leader(self._view, data, control, restored)

    @property
    def diverged_wal(self) -> Path | None:
        """The directory in which this member has kept the end of the requested timeline, or
        None. Raises OSError.
        """
        timeline = self._choice.timeline
        return find_diverged_directory(self.data, timeline) if timeline else None

    def _lineage(self, timeline: Timeline, source: str) -> Lineage:
        query = f"SELECT pg_read_file('pg_wal/{history_name(timeline)}')"
        row = self.query_leader(query) if timeline > 1 else None
        if row is not None:
            return Lineage(timeline, switches_of(parse_history(row[0])), source)
        switches = local_switches(self._own_data, timeline)
        if switches is None and (kept := self.diverged_wal) is not None:
            # The timeline may have ended before its history file was archived.
            text = read_file(kept / history_name(timeline))
            switches = None if text is None else switches_of(parse_history(text))
        return Lineage(timeline, switches, source)

    @property
    def _own_data(self) -> Path:
        """The path of the cluster's data directory on this host, which an interrupted
        `restore --accept` may have renamed.
        """
        if self.restore_record is not None and not self.restore_record.is_accepted:
            kept = work_directory(self.data, self.restore_record.kept)
            if path_exists(kept):
                return kept
        return self.data

    def archived_segment(self, name: str) -> bytes:
        """Return a WAL segment from the archive. Raises BackupToolFailed and OSError."""
        parent = "/tmp" if self._owner else None  # noqa: S108 - root's TMPDIR may be private
        with tempfile.TemporaryDirectory(dir=parent) as directory:
            if self._owner:
                shutil.chown(directory, self._owner["user"])
            file = Path(directory, name)
            values = {"f": name, "p": str(file), "r": "0" * 24}
            command = expand(self.tool.restore_command(self.data), values)
            command_runner(self._owner)(["/bin/sh", "-c", command])
            return file.read_bytes()

    def complete_current_wal(self) -> WalPosition | None:
        """Make the leader commit a transaction and switch WAL segments, so that all earlier
        commits are on disk. Return a position after them, or None if it does not respond.
        """
        row = self.query_leader(
            f"SELECT ({CURRENT_TIMELINE_SQL}), pg_current_wal_insert_lsn()::text, txid_current()"
        )
        if row is None or self.query_leader("SELECT pg_switch_wal()") is None:
            return None
        return WalPosition(row[0], parse_lsn(row[1]))

    def archive_current_wal(self) -> str | None:
        """Make the leader commit a transaction, switch WAL segments and archive the
        finished segment.

        The commit is needed because PostgreSQL recognizes a recovery target time only
        when it sees a later commit. Return the segment's name, or None if the leader is
        unavailable or archiving times out.
        """
        self.query_leader("SELECT txid_current()")
        row = self.query_leader(
            "SELECT pg_walfile_name(pg_switch_wal()), current_setting('archive_mode')"
        )
        if row is None:
            return None
        segment, archive_mode = row
        # Without PostgreSQL's archiver, the tool may be streaming the WAL.
        is_archived = self._tool_has if archive_mode == "off" else self._has_archived
        notify(f"Waiting for {segment} to be archived ...")
        if not wait_while(
            lambda: not is_archived(segment),
            timeout=ARCHIVE_TIMEOUT,
            interval=POLL_INTERVAL,
        ):
            return str(segment)
        notify(
            f"Archiving timed out (archive_mode is {archive_mode}): the restored data may lack "
            "the most recent changes"
        )
        return None

    def _has_archived(self, segment: str) -> bool:
        last = self.query_leader("SELECT last_archived_wal FROM pg_stat_archiver")
        return last is not None and (last[0] or "")[8:24] >= segment[8:]

    def _tool_has(self, segment: str) -> bool:
        self.tool.archive_received_wal()
        try:
            return bool(self.archived_segment(segment))
        except BackupToolFailed, FileNotFoundError:
            return False

    @property
    def bin_dir(self) -> Path:
        """Return the directory of the PostgreSQL programs. Raise RestoreError
        if `pg_ctl` is not found.
        """
        found = self._postgresql.get("bin_dir")
        return programs_for(Path(found) if found else None, self.data)

    def _backup_location(self) -> BackupRepository:
        section = self._dynamic_configuration.get("backup", {})
        named = backup_location(section, self._scope, self._group)
        if named is not None:
            return named
        command = self._archive_command()
        location = detect_repository(command or "")
        if location is None and section.get("commands"):
            raise CommandError(
                "backup.commands is ignored, because backup.tool is not set: run "
                "`regnalctl edit-config -s backup.tool=commands`"
            )
        if location is None:
            problem = "is not set"
            if command:
                shown = f"`{masked_command(command)}`, arguments masked"
                problem = f"({shown}) names no known backup tool"
            raise CommandError(
                f"archive_command {problem}: docs/backups.md describes how to "
                "configure a backup tool"
            )
        return location

    def _archive_command(self) -> str | None:
        """Return the `archive_command`, or None if it is not set.

        The local configuration takes precedence over the dynamic one. If neither sets
        it, query the leader, whose PostgreSQL configuration files might.
        """
        for section in (
            self._postgresql if self._is_own else {},
            self._dynamic_configuration.get("postgresql", {}),
        ):
            found = (section.get("parameters") or {}).get("archive_command")
            if found:
                return str(found)
        row = self.query_leader("SHOW archive_command")
        return None if row is None or row[0] == "(disabled)" else str(row[0])
