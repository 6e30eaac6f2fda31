"""The address at which a member publishes its PostgreSQL."""

from urllib.parse import urlsplit

from regnal.messages.cluster import MemberView

POSTGRES_PORT = 5432


def member_address(member: MemberView) -> tuple[str, int] | None:
    """Return the host and port of the member's PostgreSQL, or None if it publishes no
    valid `conn_url`.
    """
    try:
        parts = urlsplit(member.conn_url or "")
        port = parts.port
    except ValueError:
        return None
    return (parts.hostname, port or POSTGRES_PORT) if parts.hostname else None
