"""Update the election's knowledge of a major version upgrade. This module makes no
decisions.
"""

from regnal.actors.election.state import Election
from regnal.actors.election.substates import UpgradeState
from regnal.actors.shared.upgrade import has_lost_record, is_earlier, parse_upgrade
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.frozen import replace
from regnal.messages.operations import IntentFailed, PhaseChanged
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.upgrade import UpgradeRecord, UpgradeStaged, UpgradeTaskEnded


def update_upgrade(before: Election, state: Election, message: Message) -> Election:
    upgrade = state.upgrade
    match message:
        case ClusterObserved(view=view):
            # A DCS that was restored from a backup must not make obsolete data eligible.
            if not has_lost_record(upgrade.record, view):
                upgrade = _with_record(upgrade, parse_upgrade(view.config))
            if upgrade.retry_at and _has_changed(before.cluster, view):
                upgrade = replace(upgrade, retry_at=0.0)
        case ConfigurationApplied(dynamic=saved) if before.settings is None:
            upgrade = _with_saved_record(state, parse_upgrade(saved))
        case ClusterRecalled(view=view):
            upgrade = _with_saved_record(state, parse_upgrade(view.config))
        case UpgradeStaged():
            upgrade = replace(upgrade, staged=message)
        case PhaseChanged():
            upgrade = _with_phase(upgrade, message)
        case IntentFailed(intent="upgrade_member", reason=reason):
            needs_clone = reason.code == "UPGRADE_NEEDS_CLONE"
            upgrade = replace(upgrade, needs_clone=needs_clone)
            if needs_clone:
                state = replace(state, failed=replace(state.failed, retry_at=0.0))
        case UpgradeTaskEnded(result=result):
            # A task that failed because the primary stopped is run again.
            is_valid = result.status != "failed" or state.phase == "primary"
            kept = result if is_valid and state.has_lease else None
            upgrade = replace(upgrade, running_task=None, result=kept)
            upgrade = _with_record(upgrade, upgrade.record)
    return state if upgrade is state.upgrade else replace(state, upgrade=upgrade)


def _with_phase(upgrade: UpgradeState, changed: PhaseChanged) -> UpgradeState:
    if upgrade.staged and changed.phase != "stopped":
        upgrade = replace(upgrade, staged=None)
    if changed.phase in ("primary", "standby"):
        is_stopped = False
    else:
        is_stopped = upgrade.has_stopped_primary or changed.intent == "upgrade_primary"
    if is_stopped == upgrade.has_stopped_primary:
        return upgrade
    return replace(upgrade, has_stopped_primary=is_stopped)


def _with_saved_record(state: Election, saved: UpgradeRecord | None) -> UpgradeState:
    """Adopt a committed record from the local disk, unless a later one is known.

    Either saved copy can lack it: the configuration follows a DCS rollback, and the snapshot
    is invalid between the installation of the upgraded data and the next save.
    """
    known = state.upgrade.record
    if saved is None or saved.new_system is None:
        return state.upgrade
    if known is not None and is_earlier(saved, known):
        return state.upgrade
    if state.cluster is not None and not has_lost_record(saved, state.cluster):
        return state.upgrade
    return _with_record(state.upgrade, saved)


def _with_record(upgrade: UpgradeState, record: UpgradeRecord | None) -> UpgradeState:
    known = upgrade.record
    pending = record.pending_tasks if record is not None else ()
    if upgrade.result is not None and upgrade.result.task not in pending:
        upgrade = replace(upgrade, result=None)
    if record == known:
        return upgrade
    if record is None or known is None or record.began != known.began:
        return UpgradeState(record=record, running_task=upgrade.running_task)
    if pending[:1] != known.pending_tasks[:1]:
        upgrade = replace(upgrade, task_failed_at=None, task_retry_at=0.0)
    return replace(upgrade, record=record)


def _has_changed(before: ClusterView | None, view: ClusterView) -> bool:
    """Return True if a key that the upgrade writes differs between the snapshots."""
    return before is None or (
        (before.config_revision, before.initialize, before.failover)
        != (view.config_revision, view.initialize, view.failover)
    )
