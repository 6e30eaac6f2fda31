"""Format the timestamps that regnalctl prints."""

from datetime import datetime


def log_timestamp() -> str:
    """Return the current local time, as the prefix of a result line."""
    return datetime.now().astimezone().strftime("%Y-%m-%d %H:%M:%S.%f")[:25]


def local_time(timestamp: datetime) -> str:
    return timestamp.astimezone().strftime("%Y-%m-%d %H:%M:%S %Z")
