"""Determine whether the dynamic configuration defines a standby cluster."""

import json
from functools import lru_cache

from regnal.messages.base import JsonText

SOURCES = ("host", "port", "restore_command")
"""The `standby_cluster` options that specify a source of WAL. At least one must be set."""


@lru_cache(maxsize=4)
def defines_standby_cluster(config: JsonText | None) -> bool:
    """Return True if the `config` key defines a standby cluster, even if not yet
    applied here.
    """
    try:
        document = json.loads(config or "{}")
    except ValueError, RecursionError:
        return False
    section = document.get("standby_cluster") if isinstance(document, dict) else None
    return isinstance(section, dict) and any(section.get(name) for name in SOURCES)
