"""Parse the `conn_url` that a member publishes."""

from urllib.parse import urlsplit


def host_and_port(url: str) -> tuple[str, str]:
    """Return the host and port (default 5432) of a conn_url. An invalid URL is used as
    the host.
    """
    try:
        parts = urlsplit(url)
        return parts.hostname or "", str(parts.port or 5432)
    except ValueError:
        return url, "5432"
