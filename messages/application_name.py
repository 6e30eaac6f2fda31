"""Map member names to the `application_name` under which PostgreSQL lists a standby.

PostgreSQL truncates the name to 63 bytes and replaces characters that are not printable
ASCII, in a way that depends on its version. A member therefore connects with a name
that PostgreSQL leaves unchanged. Use that name to find a member among the WAL senders
or in `synchronous_standby_names`.
"""

from collections import Counter
from collections.abc import Iterable
from functools import lru_cache

from regnal.messages.base import MemberName
from regnal.messages.postgres import WalSender

MAX_NAME_LENGTH = 63
"""Maximum length of the name in bytes (NAMEDATALEN - 1)."""

PLACEHOLDER = "__patroni_strict_sync_replica_placeholder__"
"""A name that no member may have. In synchronous_standby_names it makes all commits wait.
Patroni uses the same name."""


def sender_name(name: str) -> str:
    """Return the name as PostgreSQL shows it in `application_name` or `cluster_name`."""
    if name.isascii() and name.isprintable():
        return name[:MAX_NAME_LENGTH]
    encoded = name.encode(errors="replace")[:MAX_NAME_LENGTH]
    return "".join(chr(byte) if 32 <= byte <= 126 else "?" for byte in encoded)


@lru_cache(maxsize=1024)
def sender_key(name: str) -> str:
    """Return the sender name in lowercase, because PostgreSQL compares these names
    case-insensitively (SYNC-10).
    """
    return sender_name(name).lower()


def indistinguishable_names(
    members: Iterable[MemberName],
) -> tuple[tuple[MemberName, ...], ...]:
    """Return the groups of members whose names PostgreSQL cannot distinguish."""
    groups: dict[str, tuple[MemberName, ...]] = {}
    for member in members:
        key = sender_key(member)
        groups[key] = (*groups.get(key, ()), member)
    return tuple(group for group in groups.values() if len(group) > 1)


def count_foreign_senders(senders: Iterable[WalSender]) -> dict[str, int]:
    """Count, by sender key, the connections that PostgreSQL could mistake for a
    synchronous standby.

    PostgreSQL counts every streaming connection that reports a flush position and has a
    listed name (SyncRepGetCandidateStandbys() in syncrep.c). This includes WAL
    receivers such as pg_receivewal, logical replication consumers, and duplicate
    connections with one name. One real standby for each name is excluded from the
    count.
    """
    counted = [s for s in senders if s.state == "streaming" and s.flush_lsn is not None]
    found = Counter(sender_key(sender.application_name) for sender in counted)
    # Only a real standby reports a replay position.
    found.subtract(
        {sender_key(s.application_name) for s in counted if s.replay_lsn is not None}
    )
    return {name: count for name, count in found.items() if count > 0}
