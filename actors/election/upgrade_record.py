"""Rules that record the progress of a major version upgrade in the DCS.

Each write of the record is a compare-and-swap on the `config` key. Of a commit and an
abandonment that race, only one therefore succeeds, however long either is delayed. A rule acts
on a change only after a snapshot shows it.
"""

import json

from regnal.actors.election.state import Election, Informed
from regnal.actors.election.upgrade import may_begin_upgrade
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.upgrade import (
    UPGRADE_KEY,
    applies_to,
    has_lost_record,
    serialize_upgrade,
    stops_the_leader,
)
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.dcs_commands import ConfirmInitialize, WriteConfig, WriteFailover
from regnal.messages.frozen import replace
from regnal.messages.reasons import Reason, because
from regnal.messages.upgrade import DiscardUpgradeBundle, RunUpgradeTask, UpgradeRecord

WRITE_RETRY_DELAY: Seconds = 1.0
"""Time after which a write is repeated if no snapshot shows its effect."""

TASK_RETRY_DELAY: Seconds = 1.0
TASK_RETRY_PERIOD: Seconds = 60.0
"""Time after a task's first failure from which a further failure is final."""


@logged_as("committing the upgrade")
def commit_the_upgrade(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Make the upgraded data authoritative, once pg_upgrade has succeeded (UPG-02)."""
    record, staged = state.upgrade.record, state.upgrade.staged
    if record is None or staged is None or not _may_commit(state, record, now):
        return None
    sync = state.cluster.sync
    if sync is not None and sync.leader == state.member and sync.takeover_state:
        # A standby that has not seen the record could take over and promote the old data. The
        # key is being rewritten, because the primary has stopped.
        return None
    committed = record.changed(
        step="upgraded",
        new_system=staged.system_identifier,
        timeline=staged.timeline,
        end_lsn=staged.end_lsn,
        stopped_at=staged.stopped_at,
        missing_slots=_logical_slots(state),
    )
    return _write_record(state, committed, now)


@logged_as("abandoning the upgrade because {reason}")
def abandon_the_upgrade(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Return to the old version if the upgrade has failed or another member has the lease
    (UPG-03).
    """
    record = state.upgrade.record
    if record is None or record.step != "switching":
        return None
    reason = _reason_to_abandon(state, record, now)
    if reason is None:
        return None
    # The write may take effect at any time, so the upgrade must not begin afterward.
    attempted = replace(state, upgrade=replace(state.upgrade, attempt=record.began))
    failed = record.changed(step="failed", error=str(reason))
    written = _write_record(attempted, failed, now)
    return written and replace(written, facts={"reason": reason})


def _reason_to_abandon(
    state: Informed, record: UpgradeRecord, now: Instant
) -> Reason | None:
    if record.leader != state.member:
        reason = because("LEADER_CHANGED", leader=state.member)
        return reason if state.has_lease else None
    if state.busy == "upgrade_primary" or _may_commit(state, record, now):
        return None
    if may_begin_upgrade(state, now):
        return None
    if state.upgrade.attempt != record.began:
        return because("UPGRADE_NOT_RUNNING", member=state.member)
    has_failed = state.failed.intent == "upgrade_primary"
    return (has_failed and state.failed.reason) or because("UPGRADE_INTERRUPTED")


def _may_commit(state: Informed, record: UpgradeRecord, now: Instant) -> bool:
    upgrade = state.upgrade
    if upgrade.staged is None or (record.step, record.began) != (
        "switching",
        upgrade.attempt,
    ):
        return False
    if state.lease.handed_to is not None or state.shutdown.asked or state.paused:
        return False
    return state.phase == "stopped" and state.lease_is_safe(now)


@logged_as("writing the upgrade record again, because the DCS has lost it")
def repair_the_upgrade_record(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Write the record of a committed upgrade again if the DCS has lost it (UPG-08)."""
    record = _record_of_leader(state)
    if record is None:
        return None
    if not has_lost_record(record, state.cluster):
        return None
    return _write_record(state, record, now)


@logged_as("changing the system identifier of the cluster")
def change_the_system_identifier(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Write the `initialize` key before the data of the other version accept writes.

    Members that do not know the upgrade record then refuse to start obsolete data.
    """
    record, cluster = _record_of_leader(state), state.cluster
    if record is None:
        return None
    if cluster.initialize is None or cluster.initialize == record.system:
        return None
    if cluster.config is not None and has_lost_record(record, cluster):
        return RuleResult(state)  # only the record explains the change to the others
    command = ConfirmInitialize(
        system_identifier=record.system or "",
        replacing=cluster.initialize,
        deadline=now + state.settings.retry_timeout,
    )
    return _write(state, command, now) or RuleResult(state)


@logged_as("requesting a failover to the held-back member to undo the upgrade")
def request_the_lease_for_the_undo(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Request a manual failover to the member that was held back.

    It lacks the commits of the new version, so it cannot win an ordinary election (UPG-07).
    The request is repeated if the promotion fails after the undo was committed.
    """
    record = state.upgrade.record
    if record is None or record.held != state.member:
        return None
    if record.step != "undoing" and not _awaits_first_promotion(state, record):
        return None
    if (
        state.leader is not None
        or state.phase != "standby"
        or state.is_forced_candidate
    ):
        return None
    command = WriteFailover(
        leader=None,
        candidate=state.member,
        scheduled_at=None,
        if_revision=None,
        deadline=now + state.settings.retry_timeout,
    )
    return _write(state, command, now)


def _awaits_first_promotion(state: Informed, record: UpgradeRecord) -> bool:
    """Return True if the undo is committed, and nothing shows that the old data have had a
    primary since. A forced failover would otherwise discard that primary's commits.
    """
    if not state.last_undone_timeline or record.results:
        return False
    return not any(
        one.is_running for one in state.cluster.members if one.name != state.member
    )


@logged_as("committing the undo of the upgrade")
def commit_the_undo(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Make the old data authoritative again before they are promoted (UPG-07)."""
    record = _record_of_leader(state)
    if record is None or record.step != "undoing":
        return None
    undone = record.changed(
        step="undone", results=(), missing_slots=_logical_slots(state)
    )
    return _write_record(state, undone, now) or RuleResult(state)


@logged_as("running the next task after the upgrade")
def run_the_next_upgrade_task(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Run the tasks that follow an upgrade on the primary, one at a time (UPG-09)."""
    record, upgrade = _record_of_leader(state), state.upgrade
    if record is None or not record.pending_tasks or state.phase != "primary":
        return None
    if upgrade.running_task is not None or upgrade.result is not None:
        return None
    if now < upgrade.task_retry_at:
        return None
    task = record.pending_tasks[0]
    return RuleResult(
        replace(state, upgrade=replace(upgrade, running_task=task)),
        emitted=(RunUpgradeTask(task=task),),
    )


@logged_as("scheduling another attempt at a failed upgrade task")
def retry_a_failed_upgrade_task(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Repeat a failed task at growing intervals, in case the cause is temporary (UPG-09)."""
    upgrade = state.upgrade
    if upgrade.result is None or upgrade.result.status != "failed":
        return None
    since = now if upgrade.task_failed_at is None else upgrade.task_failed_at
    if now - since >= TASK_RETRY_PERIOD:
        return None
    retry_at = now + max(TASK_RETRY_DELAY, now - since)
    upgrade = replace(
        upgrade, result=None, task_failed_at=since, task_retry_at=retry_at
    )
    return RuleResult(replace(state, upgrade=upgrade))


@logged_as("recording the result of an upgrade task")
def record_the_result_of_an_upgrade_task(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Add the result of a task to the record, where `regnalctl upgrade` reads it."""
    record, result = _record_of_leader(state), state.upgrade.result
    if record is None or result is None:
        return None
    return _write_record(state, record.changed(results=(*record.results, result)), now)


@logged_as("recording which logical slots are still missing after the upgrade")
def record_the_missing_slots(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Remove a logical slot from the record once it exists or is no longer permanent (UPG-12)."""
    record, postgres = state.upgrade.record, state.postgres
    if record is None or not record.missing_slots or stops_the_leader(record):
        return None
    if postgres.system_identifier == record.obsolete_system:
        return None
    if state.phase != "primary" or not state.has_lease:
        return None
    absent = set(_logical_slots(state)) - {slot.name for slot in postgres.slots}
    missing = tuple(name for name in record.missing_slots if name in absent)
    if missing == record.missing_slots:
        return None
    return _write_record(state, record.changed(missing_slots=missing), now)


def _logical_slots(state: Informed) -> tuple[str, ...]:
    slots = state.settings.slots
    return tuple(
        one.name
        for one in slots
        if one.type == "logical" and one.cluster_type != "standby"
    )


@logged_as("deleting the upgraded catalogs that were kept for the standbys")
def discard_the_upgrade_bundle(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delete the catalogs that were kept for the standbys, once the upgrade has finished."""
    record = state.upgrade.record
    if record is None or record.step != "finished" or record.leader != state.member:
        return None
    if state.upgrade.is_bundle_discarded:
        return None
    return RuleResult(
        replace(state, upgrade=replace(state.upgrade, is_bundle_discarded=True)),
        emitted=(DiscardUpgradeBundle(),),
    )


def _record_of_leader(state: Informed) -> UpgradeRecord | None:
    """Return the record of a committed upgrade if this member leads with its data."""
    record, cluster, postgres = state.upgrade.record, state.cluster, state.postgres
    if record is None or not state.has_lease:
        return None
    is_current = postgres.system_identifier == record.system
    return record if is_current and applies_to(record, cluster) else None


def _write_record(
    state: Informed, record: UpgradeRecord, now: Instant
) -> RuleResult[Election] | None:
    cluster, settings = state.cluster, state.settings
    if cluster.config is None:
        return None
    try:
        document = {
            **json.loads(cluster.config),
            UPGRADE_KEY: serialize_upgrade(record),
        }
    except ValueError, TypeError, RecursionError:
        return None
    command = WriteConfig(
        document=json.dumps(document, separators=(",", ":")),
        if_revision=cluster.config_revision,
        deadline=now + settings.retry_timeout,
    )
    return _write(state, command, now)


def _write(
    state: Informed, command: Message, now: Instant
) -> RuleResult[Election] | None:
    """Emit a DCS write, unless an earlier one may still take effect."""
    if now < state.upgrade.retry_at:
        return None
    upgrade = replace(state.upgrade, retry_at=now + WRITE_RETRY_DELAY)
    return RuleResult(replace(state, upgrade=upgrade), emitted=(command,))
