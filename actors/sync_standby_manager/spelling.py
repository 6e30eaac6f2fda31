"""Spell normalized standby names as the members and PostgreSQL do."""

from collections.abc import Iterable

from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import (
    sender_key,
    sender_name,
)
from regnal.messages.base import MemberName
from regnal.messages.synchronous_standby_names import (
    StandbyNames,
    standby_names_text,
)


def format_value(manager: SyncManager, value: StandbyNames) -> str:
    """Format `value` for PostgreSQL, using the members' application names."""
    if value.everybody:
        return "*"
    names = [sender_name(name) for name in member_spellings(manager, value.names)]
    return standby_names_text(names, value.count, by_quorum=value.by_quorum)


def member_spellings(
    manager: SyncManager, names: Iterable[str]
) -> tuple[MemberName, ...]:
    """Return the members' own spellings of normalized names (SYNC-10)."""
    members = manager.cluster.members if manager.cluster else ()
    spellings = (
        *(member.name for member in members),
        *(manager.key.standbys if manager.key else ()),
    )
    by_key = {sender_key(spelling): spelling for spelling in reversed(spellings)}
    return tuple(by_key.get(name, name) for name in names)
