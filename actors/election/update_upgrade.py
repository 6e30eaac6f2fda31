"""Update the election's knowledge of a major version upgrade. This module makes no
decisions.
"""

from regnal.actors.election.state import Election
from regnal.actors.election.substates import UpgradeState
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.frozen import replace
from regnal.messages.operations import IntentFailed, PhaseChanged
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.upgrade import UpgradeRecord, UpgradeStaged, UpgradeTaskEnded


def update_upgrade(before: Election, state: Election, message: Message) -> Election:
    upgrade = state.upgrade
    match message:
        case ClusterObserved(view=view):
            upgrade = _with_record(upgrade, parse_upgrade(view.config))
            if upgrade.retry_at and _has_changed(before.cluster, view):
                upgrade = replace(upgrade, retry_at=0.0)
        case ConfigurationApplied(dynamic=saved) if before.settings is None:
            record = parse_upgrade(saved)
            if record is not None and _is_later(record, upgrade.record):
                upgrade = replace(upgrade, record=record)
        case UpgradeStaged():
            upgrade = replace(upgrade, staged=message)
        case PhaseChanged(phase=phase) if upgrade.staged and phase != "stopped":
            upgrade = replace(upgrade, staged=None)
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


def _with_record(upgrade: UpgradeState, stored: UpgradeRecord | None) -> UpgradeState:
    known = upgrade.record
    record = known if known is not None and _is_later(known, stored) else stored
    pending = record.pending_tasks if record is not None else ()
    if upgrade.result is not None and upgrade.result.task not in pending:
        upgrade = replace(upgrade, result=None)
    if record == known:
        return upgrade
    if record is None or known is None or record.began != known.began:
        return UpgradeState(record=record, running_task=upgrade.running_task)
    return replace(upgrade, record=record)


def _is_later(known: UpgradeRecord, stored: UpgradeRecord | None) -> bool:
    """Return True if `known` is committed and the DCS has an earlier record or none.

    A DCS that was restored from a backup must not make obsolete data eligible again.
    """
    if known.new_system is None or (stored is None and not known.is_active):
        return False
    if stored is None:
        return True
    if stored.began == known.began:
        return stored.serial < known.serial
    return known.is_active and stored.old_system != known.system


def _has_changed(before: ClusterView | None, view: ClusterView) -> bool:
    """Return True if a key that the upgrade writes differs between the snapshots."""
    return before is None or (
        (before.config_revision, before.initialize, before.failover)
        != (view.config_revision, view.initialize, view.failover)
    )
