"""The dynamic configuration of a simulated cluster.

The document in the `config` key has the changed fields of `Settings`, and counts the changes.
"""

import json
from typing import Any

from regnal.messages.base import JsonText, Seconds
from regnal.messages.settings import Settings
from regnal.replay.fakes.keys import ClusterKeys

CHANGES, EDITS = "simulated_settings", "simulated_edits"


def edit_configuration(keys: ClusterKeys, changes: dict[str, Any]) -> ClusterKeys:
    """Return the keys after an administrator has changed these settings."""
    document = keys.config[0] if keys.config else "{}"
    edited = json.loads(document) | {
        CHANGES: changed_settings(document) | changes,
        EDITS: count_edits(document) + 1,
    }
    return keys._replace(config=(json.dumps(edited), keys.revision + 1))


def changed_settings(document: JsonText | None) -> dict[str, Any]:
    return dict(json.loads(document or "{}").get(CHANGES, {}))


def count_edits(document: JsonText | None) -> int:
    return int(json.loads(document or "{}").get(EDITS, 0))


def with_lease(settings: Settings, lease: Seconds | None) -> Settings:
    """Return the settings of a member whose `fencing.lease` is `lease`, or is not set."""
    if lease is None or lease >= settings.ttl:
        return settings
    return settings.model_copy(
        update={
            "ttl": lease,
            "loop_wait": min(settings.loop_wait, lease // 4),
            "retry_timeout": min(settings.retry_timeout, lease // 4),
        }
    )
