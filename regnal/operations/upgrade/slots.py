"""Find the leader's replication slots that would not survive an upgrade."""

import contextlib
from collections.abc import Iterator

from pydantic import ValidationError

from regnal.actors.shared.slot_names import slot_name
from regnal.bridges.postgres.upgrade.source import SLOTS_SURVIVE_SINCE
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.postgres import SlotView
from regnal.messages.settings import SlotMatcher
from regnal.messages.upgrade import UpgradeCheck
from regnal.operations.settings import dynamic_configuration


def slots_that_would_be_dropped(
    view: ClusterView, check: UpgradeCheck
) -> Iterator[str]:
    """Yield a problem for each logical slot that pg_upgrade would keep, and that a daemon
    of release 0.4.0 or earlier would then drop before its consumer has reconnected (SLOT-11).
    """
    if (check.version or 0) < SLOTS_SURVIVE_SINCE or not check.drops_unknown_slots:
        return
    for slot in _unlisted_slots(view, check):
        if slot.type == "logical" and not slot.failover and not _is_ignored(view, slot):
            yield (
                f"the logical slot {slot.name} would be dropped as soon as its consumer is "
                "disconnected; add it to slots or ignore_slots with `regnalctl edit-config`"
            )


def blocked_logical_slots(
    check: UpgradeCheck, held: MemberName | None
) -> Iterator[str]:
    """Yield a problem if logical replication would wait for the member that is held back."""
    awaited = {name.strip(' "').lower() for name in check.own_standby_slots.split(",")}
    if held is not None and slot_name(held) in awaited:
        yield (
            f"synchronized_standby_slots names {held}, so consumers of failover slots would wait "
            "while it is held back; remove it from that parameter, hold back another standby, or "
            "give --no-hold-back"
        )


def lost_physical_slots(view: ClusterView, check: UpgradeCheck) -> Iterator[str]:
    """Yield a note for each physical slot that no daemon creates again."""
    for slot in _unlisted_slots(view, check):
        if slot.type == "physical":
            yield f"the physical slot {slot.name} will be lost; create it again"


def _unlisted_slots(view: ClusterView, check: UpgradeCheck) -> list[SlotView]:
    """Return the slots that are neither permanent nor those of members."""
    permanent = (dynamic_configuration(view) or {}).get("slots")
    retained = view.status.retain_slots if view.status else ()
    listed = {
        *(permanent if isinstance(permanent, dict) else ()),
        *(slot_name(member.name) for member in view.members),
        *retained,
    }
    return [slot for slot in check.slots if slot.name not in listed]


def _is_ignored(view: ClusterView, slot: SlotView) -> bool:
    entries = (dynamic_configuration(view) or {}).get("ignore_slots")
    for entry in entries if isinstance(entries, list) else ():
        with contextlib.suppress(ValidationError):
            if SlotMatcher.model_validate(entry).matches(slot):
                return True
    return False
