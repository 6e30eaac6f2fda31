"""Spell normalized standby names as the members and PostgreSQL do."""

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
    names = [sender_name(member_spelling(manager, name)) for name in value.names]
    return standby_names_text(names, value.count, by_quorum=value.by_quorum)


def member_spelling(manager: SyncManager, name: str) -> MemberName:
    """Return the member's own spelling of a normalized name (SYNC-10)."""
    members = manager.cluster.members if manager.cluster else ()
    spellings = (
        *(member.name for member in members),
        *(manager.key.standbys if manager.key else ()),
    )
    return next((s for s in spellings if sender_key(s) == name), name)
