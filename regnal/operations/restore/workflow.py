"""Point-in-time recovery of the whole cluster: start it, or cancel it.

A backup is recovered next to the local data while the cluster keeps running, and the
administrator inspects the result on a private, read-only server. Only this host knows of the
restore (`pending.py`) until `--accept` stops the cluster (`acceptance.py`).

A record in the DCS stops the cluster, and advances through these steps. The first two occur only
if the cluster is stopped before the recovery.

1. `stopping`: All members see the record and stop PostgreSQL.
2. `restoring`: A backup is recovered.
3. `looking`: The restored data are ready to be inspected or accepted.
4. `accepting`: The restored data replace the old data, which are kept.
5. `accepted`: The local member becomes the leader, and the others are rewound or
   reinitialized.

After an interruption, rerunning the same command resumes the restore. `--undo` returns
to the previous data.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path

from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.restore_steps import (
    Action,
    Goal,
)
from regnal.bridges.backups.custom import CustomTool
from regnal.bridges.backups.recovery_target import (
    LsnTarget,
    NamedTarget,
    RecoveryTarget,
)
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.restore.control_file import read_control_fields
from regnal.bridges.postgres.restore.directories import rename_blocker
from regnal.bridges.postgres.restore.live_files import ASSUMED_SIZE
from regnal.bridges.postgres.restore.pending import PendingRestore, write_pending
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.bridges.postgres.restore.space import VolumeNeed, volume_needs
from regnal.bridges.postgres.restore.wal import unarchived_size
from regnal.messages.base import LSN
from regnal.messages.cluster import ClusterView
from regnal.messages.restore import RestoreRecord
from regnal.operations.backups.choice import NO_CHOICE, BackupChoice
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import check_restore_may_run
from regnal.operations.frontend import confirm, notify
from regnal.operations.restore.acceptance import accept_restore
from regnal.operations.restore.failures import (
    RestoreAction,
    cluster_restore_state,
    explaining_failure,
)
from regnal.operations.restore.host import RestoreHost, format_start_time
from regnal.operations.restore.named_targets import (
    reject_future_lsn,
    reject_unknown_target,
)
from regnal.operations.restore.plan import change_since, restore_blocker
from regnal.operations.restore.preview import (
    print_consequences,
    print_inspection_help,
    print_source,
)
from regnal.operations.restore.state import read_record, write_record
from regnal.operations.restore.steps import (
    BackupAttempts,
    DescribeSource,
    cancel_restore,
    run_steps,
)
from regnal.operations.session import Session
from regnal.operations.timestamps import local_time, log_timestamp

Progress = RestoreRecord | PendingRestore
"""The record of a restore that has stopped the cluster, or of one that has not."""


class RestoreWorkflow:
    def __init__(
        self,
        session: Session,
        cluster_name: str | None,
        choice: BackupChoice = NO_CHOICE,
    ) -> None:
        self._host = host = RestoreHost(session, cluster_name, choice)
        self._local, self._cluster, self._server = host.local, host.cluster, host.server

    @contextmanager
    def exclusive(
        self, action: RestoreAction, *, dry_run: bool
    ) -> Iterator[RestoreWorkflow]:
        """Reserve the local data for the method that `action` names.

        Raises CommandError if they belong to another cluster or are reserved.
        """
        if self._local.own_scope != self._cluster.scope:
            raise CommandError(
                f"{self._local.data} belongs to the cluster {self._local.own_scope}. Nothing was "
                f"changed. Give the configuration of a member of {self._cluster.scope} with -c"
            )
        with (
            nullcontext() if dry_run else self._local.lock(self._server.folder),
            explaining_failure(lambda: cluster_restore_state(self._host, action)),
        ):
            yield self

    def restore(
        self,
        target: RecoveryTarget,
        description: str,
        *,
        dry_run: bool,
        force: bool,
        stop_first: bool = False,
    ) -> None:
        """Recover to `target`, up to the point at which the administrator can inspect the data.

        `description` names the target in messages and in the restore record.
        """
        view, host, tool = self._cluster.read(), self._host, self._local.tool
        self._check_possible(view)
        route = self._local.choose_route(target)
        host.server.reject_other_version(route.backup.label, route.backup.version)
        is_same_system = route.backup.is_of(view.initialize)
        if not is_same_system:
            pass  # The leader's transactions and WAL say nothing about another database system.
        elif isinstance(target, NamedTarget):
            reject_unknown_target(self._local, route, target)
        elif isinstance(target, LsnTarget):
            reject_future_lsn(self._local, route, target)
        wal = unarchived_size(self._local.data) if is_same_system else 0
        needs = volume_needs(
            host.instance, route.backup.size, wal, is_distributed=self._is_distributed
        )
        if route.backup.size:
            _reject_lack_of_space(needs, "Nothing was changed")
        elif _reason_to_stop(view, (), is_requested=stop_first) is None:
            # An estimate must not be the only reason to stop the cluster for a restore that
            # will probably fail.
            _reject_lack_of_space(
                needs,
                f"This is an estimate: {ASSUMED_SIZE}. Nothing was changed. If the backup is "
                "smaller, add --stop-first",
            )
        reason_to_stop = _reason_to_stop(view, needs, is_requested=stop_first)
        notify(f"The cluster {self._cluster.scope} goes back to {description}:")
        print_source(host, route, needs)
        print_consequences(host, view, reason_to_stop, is_same_system=is_same_system)
        if dry_run:
            return
        self._confirm(view, force=force)
        attempts = BackupAttempts(host, route, description)
        is_stopping = reason_to_stop is not None

        def recover(progress: Progress) -> None:
            def fetch(chosen: RecoveryRoute, end: LSN) -> None:
                nonlocal progress
                progress = self._prepare(progress, is_distributed=self._is_distributed)
                notify(f"{log_timestamp()} Restoring the backup {chosen.backup.label}")
                running = None if is_stopping else host.running
                self._server.fetch(
                    tool, chosen, target, description, running, archive_end=end
                )

            def replay() -> None:
                ended = self._server.backup_ended or route.backup.ended.isoformat()
                self._recover(progress, ended)

            attempts.run(fetch, replay)

        self._run(
            view, description, recover, attempts.describe_first, is_stopping=is_stopping
        )
        if target is not None:
            self._server.reject_dropped_databases(self._local.superuser)

    def reject_removal(self, folder: Path) -> None:
        """Raise CommandError if a restore in progress needs this directory."""
        record = self._local.restore_record
        if record is None or record.is_accepted or record.host != self._host.member:
            return
        if folder.resolve() == self._server.folder.resolve():
            raise CommandError(
                f"{folder} belongs to the restore in progress: nothing is removed. Use "
                "--accept or --undo"
            )

    def accept(
        self, *, dry_run: bool = False, tablespaces: Mapping[str, Path] | None = None
    ) -> None:
        accept_restore(self._host, tablespaces or {}, dry_run=dry_run)

    def undo(
        self, *, force: bool, dry_run: bool = False, stop_first: bool = False
    ) -> None:
        """Cancel the restore in progress, or else begin to revert the last accepted one."""
        view, pending = self._cluster.read(), self._host.pending
        record, seen = self._host.read_record(view), parse_restore(view.config)
        if record is None and seen is not None:
            if dry_run:
                notify(
                    "Would remove the key `restore`, which is not a valid restore record"
                )
                return
            write_record(self._cluster, None, None)
            notify("Removed the key `restore`, which was not a valid restore record")
        elif record is not None and not record.is_accepted:
            self._cancel(view, record, dry_run=dry_run)
        elif pending is not None:
            self._discard(pending, dry_run=dry_run)
        elif record is None:
            raise CommandError("Nothing was restored on this host")
        else:
            self._check_revertible(view, record)
            description = f"the state as of {format_start_time(record)}"
            notify(
                f"The cluster goes back to {description}, when it was restored to {record.to}; "
                "the data written since then is kept in a separate directory"
            )
            reason_to_stop = _reason_to_stop(view, (), is_requested=stop_first)
            print_consequences(
                self._host, view, reason_to_stop, is_same_system=record.replaced is None
            )
            if not dry_run:
                self._confirm(view, force=force)
                is_stopping = reason_to_stop is not None
                self._revert(view, record, description, is_stopping=is_stopping)

    def _check_possible(self, view: ClusterView) -> None:
        record = read_record(view)
        if record is not None and not record.is_accepted:
            self._host.reject_active_remote_restore(view, record)
            notify(
                f"{record.by} has been restoring to {record.to} since {format_start_time(record)}"
            )
            is_swapping = self._host.directories(record).has_begun
        else:
            check_restore_may_run(view)
            is_swapping = False
        blocker = restore_blocker(view, self._host.member)
        if blocker is None and path_exists(self._local.data) and not is_swapping:
            blocker = self._data_blocker()
        if blocker is not None:
            raise CommandError(f"Not possible: {blocker}")
        self._server.check_location(self._local.tool)

    def _data_blocker(self) -> str | None:
        """Return the reason why the local data cannot be replaced, or None if they can."""
        data, bin_dir = self._local.data, self._local.bin_dir
        if path_exists(data / "PG_VERSION") and read_control_fields(bin_dir, data):
            return rename_blocker(data)
        return (
            f"{data} is damaged, or is not of the PostgreSQL version in {bin_dir}: PG_VERSION "
            "or global/pg_control cannot be read. Run this command on the host of a member with "
            "intact data. If there is none, move the directory's contents away, keep them, and "
            "rerun this command. It then rebuilds the cluster from the backups and the archived WAL"
        )

    @property
    def _is_distributed(self) -> bool:
        """Whether the tool can restore each tablespace directly to its volume. A custom
        command is promised an empty directory for them.
        """
        return not isinstance(self._local.tool, CustomTool)

    def _confirm(self, planned: ClusterView, *, force: bool) -> None:
        """Raise CommandError unless the plan is confirmed and still applies."""
        if not force and not confirm("Begin?"):
            raise CommandError("Nothing was changed")
        view = self._cluster.read()
        change = change_since(planned, view) or restore_blocker(view, self._host.member)
        if change is not None:
            raise CommandError(
                f"The plan is out of date, and nothing was changed: {change}"
            )

    def _run(
        self,
        view: ClusterView,
        description: str,
        recover: Callable[[Progress], None],
        describe_source: DescribeSource,
        *,
        is_stopping: bool,
    ) -> None:
        """Perform the steps up to the inspection of the data that `recover` produces."""
        host = self._host
        host.read_record(view)
        host.has_acted = True
        actions = {
            Action.SWAP_BACK: lambda: host.server.swap_back(
                host.directories(host.current)
            ),
            Action.STOP_CLUSTER: lambda: self._stop_cluster(view, description),
            Action.RECOVER: lambda: recover(
                host.current if is_stopping else self._begin_pending(view, description)
            ),
        }
        goal: Goal = "stop_and_recover" if is_stopping else "recover"
        run_steps(host, goal, description, actions, describe_source)

    def _begin_pending(self, view: ClusterView, description: str) -> PendingRestore:
        """Return the local record, and discard restored data that do not match it."""
        pending = PendingRestore(description, self._host.highest_timeline(view))
        earlier = self._host.pending
        if earlier is None or replace(earlier, reached=None) != pending:
            self._server.discard()
        return pending

    def _stop_cluster(self, view: ClusterView, description: str) -> None:
        host, found = self._host, self._host.record
        self._server.stop()
        if found is None or found.is_accepted or found.host != host.member:
            # An abandoned restore may have left older data for the same target.
            self._server.discard()
        host.write_record(host.initial_record(view, found, description), found)
        host.waits.until_stopped()

    def _prepare(self, progress: Progress, *, is_distributed: bool) -> Progress:
        """Create empty directories for the restored data, and record that step."""
        if isinstance(progress, RestoreRecord):
            progress = self._host.update_record(progress, step="restoring")
        self._server.prepare(is_distributed=is_distributed)
        if isinstance(progress, PendingRestore):
            write_pending(self._server.folder, progress)
        return progress

    def _recover(self, progress: Progress, fallback_time: str) -> None:
        """Complete the recovery, record that, and print how to inspect the data.

        `fallback_time` is recorded as the time reached if recovery replayed no commit.
        """
        notify(f"{log_timestamp()} Replaying WAL")
        with self._server.aborting_on_failure():
            committed = self._server.recover(progress.above)
        reached = committed.isoformat() if committed else fallback_time
        if isinstance(progress, RestoreRecord):
            self._host.update_record(
                progress,
                step="looking",
                reached=reached,
                backup=self._server.backup_label,
            )
        else:
            write_pending(self._server.folder, replace(progress, reached=reached))
        time_text = local_time(datetime.fromisoformat(reached))
        print_inspection_help(
            self._host,
            f"{'at' if committed else 'before'} {time_text}",
            is_stopped=isinstance(progress, RestoreRecord),
        )

    def _discard(self, pending: PendingRestore, *, dry_run: bool) -> None:
        if dry_run:
            notify(
                f"Would cancel the restore to {pending.to}, and delete {self._server.folder}"
            )
            return
        cancel_restore(self._host, pending.to)
        notify(
            f"{log_timestamp()} Canceled the restore to {pending.to}. The cluster was not changed"
        )

    def _cancel(
        self, view: ClusterView, record: RestoreRecord, *, dry_run: bool
    ) -> None:
        host = self._host
        host.reject_active_remote_restore(view, record)
        if dry_run:
            notify(
                f"Would cancel the restore to {record.to}, delete {self._server.folder} if it "
                "exists, and restart the cluster with the data that it had before"
            )
            return
        cancel_restore(host, record.to)
        notify(f"{log_timestamp()} Canceled the restore to {record.to}")
        leader = host.waits.until_primary("a leader")
        host.waits.until_writable()
        notify(
            f"{log_timestamp()} {leader} is the leader, with the data that the cluster had "
            f"when it was stopped at {format_start_time(record)}"
        )

    def _check_revertible(self, view: ClusterView, record: RestoreRecord) -> None:
        check_restore_may_run(view)
        member, kept = self._host.member, self._host.kept(record)
        blocker = restore_blocker(view, member) or self._data_blocker()
        if record.from_scratch:
            blocker = (
                f"the restore to {record.to} began on an empty host, so there are no previous "
                "data. Use --to or --latest to choose another target"
            )
        elif record.host != member:
            blocker = (
                f"{record.host} has the previous data: run this command on its host"
            )
        elif view.leader_name not in (None, member):
            blocker = f"{member} has the previous data: switch over to it first"
        elif not path_exists(kept):
            blocker = f"{kept} no longer exists"
        elif blocker is None and view.leader is None and self._is_superseded(view):
            blocker = (
                f"another member has been the leader since {member}, and its data would not be "
                f"kept: start it, and switch over to {member} first"
            )
        blocker = (
            blocker or rename_blocker(kept) or self._server.reason_not_to_adopt(kept)
        )
        if blocker is not None:
            raise CommandError(f"Not possible: {blocker}")

    def _is_superseded(self, view: ClusterView) -> bool:
        """Return True if another member may have accepted writes that the local data lack."""
        return self._host.highest_timeline(view) > self._server.old_timeline()

    def _revert(
        self,
        view: ClusterView,
        record: RestoreRecord,
        description: str,
        *,
        is_stopping: bool,
    ) -> None:
        """Revert an accepted restore. This runs as a new restore whose source is the
        data directory that the accepted restore kept.
        """
        tool = None
        with suppress(CommandError):  # The kept data do not need the archive.
            tool = self._local.tool

        def recover(progress: Progress) -> None:
            progress = self._prepare(progress, is_distributed=False)
            self._server.use_kept_data(self._host.kept(record), description, tool)
            self._recover(progress, record.began)

        source = {"source": record.kept}
        self._run(view, description, recover, lambda: source, is_stopping=is_stopping)


def _reject_lack_of_space(needs: Sequence[VolumeNeed], ending: str) -> None:
    for need in needs:
        if need.free < need.needed:
            raise CommandError(
                f"{need.directory} has {need.free >> 20} MB free, but {need.needed >> 20} MB "
                f"are needed in addition to the old data{need.wal_note}. {ending}"
            )


def _reason_to_stop(
    view: ClusterView, needs: Sequence[VolumeNeed], *, is_requested: bool
) -> str | None:
    """Return why the cluster must stop before the recovery, or None if it can keep running."""
    record = read_record(view)
    if record is not None and not record.is_accepted:
        return "the restore in progress has already stopped it"
    if is_requested:
        return "--stop-first is given"
    if view.leader is None:
        return "it has no leader, and one that is elected meanwhile would invalidate the restore"
    for need in needs:
        if need.free < need.needed + need.reserve:
            return f"a running cluster needs {need.reserve >> 20} MB more in {need.directory}"
    return None
