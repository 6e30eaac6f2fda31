"""Start, resume, finish and undo an upgrade."""

from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from functools import partial

from regnal.actors.shared.upgrade import (
    applies_to,
    describe_missing_slots,
    is_held_back,
    parse_upgrade,
)
from regnal.bridges.http.status_document import parse_status
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import frozen
from regnal.messages.upgrade import UpgradeRecord
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import (
    check_upgrade_may_run,
    reject_during_local_restore,
)
from regnal.operations.frontend import confirm_or_abort, notify, suggested_command
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.operator import operator_name
from regnal.operations.poolers import check_pooler_clients
from regnal.operations.rest_client import MemberUnreachable
from regnal.operations.roll.drain import Drain
from regnal.operations.session import ClusterHandle, Session
from regnal.operations.settings import ClusterSettings, dynamic_configuration
from regnal.operations.timestamps import local_time
from regnal.operations.upgrade.plan import (
    UpgradePlan,
    check_member,
    choose_held_back,
    make_plan,
    print_plan,
    read_fit_cluster,
)
from regnal.operations.upgrade.progress import (
    UpgradeProgress,
    describe_absent_member,
    report,
)
from regnal.operations.upgrade.record import change_record, start_record

DRAIN_TIMEOUT: Seconds = 10.0
"""Time allowed for the poolers' readers to leave each standby."""

STATUS_TIMEOUT: Seconds = 15.0

UNCHANGED = "Nothing was changed"


@frozen
class UpgradeWorkflow:
    """Each method raises CommandError on failure."""

    session: Session
    cluster: ClusterHandle
    dry_run: bool
    force: bool

    def upgrade(
        self, version: int, hold_back: MemberName | None, *, may_hold: bool
    ) -> None:
        view = self.cluster.read()
        previous = parse_upgrade(view.config)
        if previous is not None and previous.step == "failed":
            notify(
                f"The upgrade of {_local(previous.began)} was abandoned: {previous.error}"
            )
        if previous is not None and _is_resumable(previous, view, version):
            notify(
                f"{previous.by} started the upgrade to PostgreSQL {version} at "
                f"{_local(previous.began)}"
            )
            if hold_back is not None or not may_hold:
                notify("--hold-back and --no-hold-back have no effect any more")
            if self.dry_run:
                notify(
                    f"Its step is `{previous.step}`. Without --dry-run, this command retries "
                    "the failed tasks and waits for the rest"
                )
            else:
                self._retry_failed_tasks(previous)
                self._wait_for_tasks(self._wait_for_members(previous), earlier=previous)
            return
        check_upgrade_may_run(view)
        reject_during_local_restore(self.session, self.cluster.scope)
        view = read_fit_cluster(self.cluster)
        held = choose_held_back(view, hold_back) if may_hold else None
        plan = make_plan(
            self.session, view, version, held, is_held_by_default=hold_back is None
        )
        print_plan(plan)
        has_poolers = bool(check_pooler_clients(self.session, view, "try"))
        if self.dry_run:
            return
        confirm_or_abort("Upgrade?", UNCHANGED, force=self.force)
        with ExitStack() as drains:
            if has_poolers:
                self._drain_standbys(drains, view)
            record = self._wait_for_members(self._start(plan, view, previous))
        self._wait_for_tasks(record)

    def finish(self) -> None:
        view = self.cluster.read()
        record = _committed_record(view)
        if record.step == "undone":
            raise CommandError(
                f"The upgrade to PostgreSQL {record.new_version} is undone, so it cannot be finished"
            )
        if record.step == "finished":
            notify(f"The upgrade to PostgreSQL {record.new_version} is finished")
            self.upgrade(record.new_version, None, may_hold=True)
            return
        _reject_pause(view)
        if record.step == "undoing":
            notify("The undo has not taken effect, and will be canceled.")
        elif not _has_primary(view, record):
            raise CommandError(
                f"No primary runs PostgreSQL {record.new_version}, so the old data are kept. "
                f"Repair the leader, or run `{suggested_command('upgrade', '--undo')}`"
            )
        if record.held is not None and is_held_back(view, record.held):
            notify(
                f"{record.held} will be upgraded or cloned, and its data of PostgreSQL "
                f"{record.old_version} deleted. The upgrade can then no longer be undone."
            )
        elif record.step == "upgraded":
            notify("No member is held back, so the upgrade is only marked finished.")
        if self.dry_run:
            return
        confirm_or_abort("Continue?", UNCHANGED, force=self.force)
        self._retry_failed_tasks(record)
        if record.step == "undoing":
            change_record(self.cluster, record, step="upgraded")
        else:
            change_record(self.cluster, record, held=None)
        if record.held is not None and view.member(record.held) is None:
            notify(describe_absent_member(record.held))
        self._wait_for_tasks(self._wait_for_members(record), earlier=record)

    def undo(self) -> None:
        view = self.cluster.read()
        record = parse_upgrade(view.config)
        if record is not None and record.step == "switching":
            self._cancel(record)
            return
        record = _committed_record(view)
        if record.step == "finished":
            raise CommandError(
                "The upgrade is finished, and can no longer be undone. To read a backup of "
                f"PostgreSQL {record.old_version}, restore it with --beside"
            )
        if record.step == "upgraded":
            held = self._print_undo_plan(view, record)
            if self.dry_run:
                return
            confirm_or_abort("Undo the upgrade?", UNCHANGED, force=self.force)
            # A standby may have been upgraded while the prompt was open.
            if held not in self._find_old_data(self.cluster.read(), record):
                raise CommandError(
                    f"{held} can no longer take over. {UNCHANGED}: rerun this command"
                )
            change_record(self.cluster, record, step="undoing", held=held)
            record = record.changed(step="undoing", held=held)
            report(f"Stopping PostgreSQL {record.new_version} on all members")
        elif self.dry_run:
            state = "completed" if record.step == "undone" else "requested"
            notify(f"The undo has already been {state}")
            return
        else:
            self._retry_failed_tasks(record)
        progress = UpgradeProgress(self.cluster, record)
        if failure := progress.until_held_member_starts():
            change_record(self.cluster, record, step="upgraded")
            report(f"Canceling the undo, because {failure}")
        if progress.until_primary().step != "undone":
            raise CommandError("The undo was canceled")
        progress.until_standbys_follow()
        # Until the undo has taken effect, the record has the results of the upgrade.
        earlier = record if record.step == "undone" else None
        _reject_failed_tasks(self._wait_for_completion(progress, earlier))
        notify(f"The cluster runs PostgreSQL {record.old_version} again")

    def _start(
        self, plan: UpgradePlan, planned: ClusterView, previous: UpgradeRecord | None
    ) -> UpgradeRecord:
        view = read_fit_cluster(self.cluster)
        if _membership(view) != _membership(planned):
            raise CommandError(
                f"The leader or the members have changed since the checks. {UNCHANGED}: rerun "
                "this command"
            )
        record = UpgradeRecord(
            step="switching",
            began=datetime.now(UTC).isoformat(),
            by=operator_name(),
            leader=plan.leader,
            held=plan.held,
            old_version=plan.old_version,
            new_version=plan.new_version,
            old_system=view.initialize or "",
            expected=plan.seconds,
            standby_wait=plan.standby_wait,
            timeline=max(view.timeline, previous.timeline if previous else 0),
            missing_slots=previous.missing_slots if previous else (),
        )
        start_record(self.cluster, record, previous)
        report(
            f"{plan.leader} runs the upgrade, which continues if this command is lost"
        )
        return record

    def _wait_for_members(self, record: UpgradeRecord) -> UpgradeRecord:
        progress = UpgradeProgress(self.cluster, record)
        decided = progress.until_decided()
        if decided.step == "failed":
            report(f"The upgrade was abandoned: {decided.error}")
            progress.until_primary()
            raise CommandError(
                f"The upgrade failed, and the cluster stays on PostgreSQL {record.old_version}"
            )
        if not progress.until_primary().uses_new_version:
            raise CommandError("The upgrade was undone")
        record = progress.until_standbys_follow()
        if record.step == "upgraded" and record.held is None:
            change_record(self.cluster, record, step="finished")
        return record

    def _wait_for_tasks(
        self, record: UpgradeRecord, earlier: UpgradeRecord | None = None
    ) -> None:
        record = self._wait_for_completion(
            UpgradeProgress(self.cluster, record), earlier
        )
        if not record.uses_new_version:
            raise CommandError("The upgrade was undone")
        notify(f"The cluster runs PostgreSQL {record.version}")
        view = self.cluster.read()
        if _has_logical_slots(view, record):
            notify(
                "The standbys copy the logical slots again. Avoid a switchover until "
                f"`{suggested_command('list')}` no longer says that a slot would not survive"
            )
        if record.step == "upgraded" and record.held is not None:
            is_held = is_held_back(view, record.held)
            state = "is held back" if is_held else "no longer has the old data"
            notify(
                f"{record.held} {state}. Once you have tested the application, run "
                f"`{suggested_command('upgrade', '--finish')}`"
            )
            with suppress(CommandError):  # it is unreachable, or has been cloned
                position = self._find_old_data(view, record).get(record.held)
                _warn_of_missing_wal(record.held, position, record)
        _reject_failed_tasks(record)

    def _wait_for_completion(
        self, progress: UpgradeProgress, earlier: UpgradeRecord | None
    ) -> UpgradeRecord:
        record = progress.until_tasks_end(earlier)
        progress.until_writable(
            partial(check_member, self.session, timeout=STATUS_TIMEOUT)
        )
        if slots := describe_missing_slots(record):
            notify(f"Warning: {slots}")
        return record

    def _cancel(self, record: UpgradeRecord) -> None:
        notify("The upgrade is not committed yet. Canceling it loses no data.")
        if not self.dry_run:
            change_record(self.cluster, record, step="failed", error="it was canceled")
            progress = UpgradeProgress(self.cluster, record)
            progress.until_primary()
            self._wait_for_completion(progress, None)
            notify("The upgrade was canceled")

    def _retry_failed_tasks(self, record: UpgradeRecord) -> None:
        kept = tuple(result for result in record.results if result.status != "failed")
        if kept != record.results:
            change_record(self.cluster, record, results=kept)

    def _drain_standbys(self, drains: ExitStack, view: ClusterView) -> None:
        """Move the poolers' readers to the primary, where they are paused like writers."""
        assert view.leader_member is not None
        for member in view.members:
            if member.name != view.leader_name:
                drain = Drain(self.session, view.leader_member, member.name)
                drains.enter_context(drain.active())
                if obstacle := drain.wait(DRAIN_TIMEOUT, needs_pooler=False):
                    notify(f"Warning: readers may lose their connections: {obstacle}")

    def _print_undo_plan(self, view: ClusterView, record: UpgradeRecord) -> MemberName:
        """Print what an undo loses, and return the member that would become the leader."""
        _reject_pause(view)
        self._check_held_member_can_start(view, record)
        held, position = max(
            self._find_old_data(view, record).items(),
            key=lambda one: (one[1] or 0, one[0] == record.held),
        )
        notify(
            f"{held} will become the leader on PostgreSQL {record.old_version}. The upgraded "
            "members will be cloned from it, or, if create_replica_methods lacks basebackup, from "
            "a new full backup.\n"
            f"Every transaction since {_local(record.stopped_at or record.began)} will be "
            "lost, including changes of passwords, and so will all rows of unlogged tables. "
            "Subscriptions and the consumers of logical slots must be resynchronized."
        )
        leader = view.leader_member
        if leader is not None and _has_primary(view, record):
            notify(f"To keep any of them, dump them from {leader.name} first.")
        if ClusterSettings.of(view).is_strict:
            notify(
                "Writes wait until a standby has been cloned, because of synchronous_mode_strict."
            )
        _warn_of_missing_wal(held, position, record)
        return held

    def _check_held_member_can_start(
        self, view: ClusterView, record: UpgradeRecord
    ) -> None:
        """Do not stop a running primary for a member that lacks the old programs."""
        member = view.member(record.held or "")
        if member is None or not is_held_back(view, member.name):
            return
        if _has_primary(view, record):
            check = check_member(self.session, member, record.old_version)
            if check.problems:
                raise CommandError(
                    f"{member.name}: {'; '.join(check.problems)}. {UNCHANGED}"
                )

    def _find_old_data(
        self, view: ClusterView, record: UpgradeRecord
    ) -> dict[MemberName, int | None]:
        """Return the members that could lead with the old data, and the end of their WAL."""
        client, found, ineligible = CtlMemberClient(self.session), {}, []
        for member in view.members:
            # Only a member that is held back is certain to keep its data while a primary runs.
            is_kept = member.name == record.held or not _has_primary(view, record)
            if not is_kept or member.name == record.leader:
                continue
            try:
                response = client.request(member, "GET", "patroni")
                status = parse_status(member.name, response.text.encode())
            except MemberUnreachable, ValueError:
                continue
            if (
                response.document().get("database_system_identifier")
                != record.old_system
            ):
                continue
            if member.tags.may_lead:
                found[member.name] = status.position
            else:
                ineligible.append(member.name)
        if ineligible and not found:
            raise CommandError(
                f"The data of PostgreSQL {record.old_version} are on {', '.join(ineligible)}, "
                "but the tag nofailover or failover_priority forbids a promotion. Remove the tag, "
                "reload that daemon, and rerun this command"
            )
        if not found:
            if record.held is None:
                advice = "none was held back"
            elif is_held_back(view, record.held):
                advice = f"start the daemon of {record.held}, unless it has lost them"
            else:
                advice = f"{record.held} has been cloned since the upgrade"
            raise CommandError(
                f"No reachable member has the data of PostgreSQL {record.old_version}: {advice}"
            )
        return found


def _warn_of_missing_wal(
    held: MemberName, position: int | None, record: UpgradeRecord
) -> None:
    if position is None:
        notify(f"Warning: it is unknown whether {held} has all earlier transactions")
    elif position < record.end_lsn:
        notify(
            f"Warning: {held} lacks the last {record.end_lsn - position} bytes of WAL from "
            "before the upgrade, so an undo also loses the transactions in them"
        )


def _is_resumable(record: UpgradeRecord, view: ClusterView, version: int) -> bool:
    if record.new_version != version:
        return False
    return record.step == "switching" or (
        record.uses_new_version and applies_to(record, view)
    )


def _reject_pause(view: ClusterView) -> None:
    if ClusterSettings.of(view).paused:
        raise CommandError("The cluster is paused: resume it first")


def _has_logical_slots(view: ClusterView, record: UpgradeRecord) -> bool:
    slots = (dynamic_configuration(view) or {}).get("slots")
    return isinstance(slots, dict) and any(
        isinstance(slot, dict) and "plugin" in slot and name not in record.missing_slots
        for name, slot in slots.items()
    )


def _committed_record(view: ClusterView) -> UpgradeRecord:
    record = parse_upgrade(view.config)
    if record is not None and record.step == "switching":
        raise CommandError("The upgrade is not committed yet: wait, or use --undo")
    if record is None or not applies_to(record, view):
        raise CommandError("The cluster has no upgrade to finish or undo")
    return record


def _has_primary(view: ClusterView, record: UpgradeRecord) -> bool:
    leader = view.leader_member
    if leader is None or view.initialize != record.new_system:
        return False
    return leader.role == "primary" and leader.is_running


def _membership(view: ClusterView) -> tuple[str | None, ...]:
    return view.initialize, view.leader_name, *(one.name for one in view.members)


def _reject_failed_tasks(record: UpgradeRecord) -> None:
    if record.failed_tasks:
        raise CommandError(
            f"The cluster is running, but these tasks failed: {', '.join(record.failed_tasks)}. "
            "Remove the cause or perform them by hand, and then run "
            f"`{suggested_command('upgrade', *record.retry_options)}`"
        )


def _local(timestamp: str) -> str:
    return local_time(datetime.fromisoformat(timestamp))
