"""The dynamic configuration settings that regnalctl uses. Invalid values are treated as
unset, except that an invalid `synchronous_mode` means `on`. The daemons keep their last valid
values, which the DCS does not show.
"""

import json
from typing import Any, NamedTuple

from regnal.actors.shared.standby_clusters import defines_standby_cluster
from regnal.bridges.schema.types import default_of
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView

_TRUE = frozenset({"on", "true", "yes", "1"})
_FALSE = frozenset({"off", "false", "no", "0"})


class ClusterSettings(NamedTuple):
    paused: bool
    loop_wait: Seconds
    synchronous_mode: bool
    is_quorum_mode: bool
    is_standby_cluster: bool
    is_strict: bool = False
    """True if `synchronous_mode_strict` is on, so that commits block when there is no
    synchronous standby.
    """

    synchronous_node_count: int = 1
    """The number of standbys for which a commit waits in synchronous mode; at least 1."""

    ttl: Seconds = default_of("ttl")

    @classmethod
    def of(cls, cluster: ClusterView) -> ClusterSettings:
        config = dynamic_configuration(cluster) or {}
        is_standby = defines_standby_cluster(cluster.config)
        given_mode = config.get("synchronous_mode")
        mode = "off" if given_mode is None else str(given_mode).strip().lower()
        return cls(
            paused=str(config.get("pause", "")).lower() in _TRUE,
            loop_wait=_seconds(config.get("loop_wait"), default_of("loop_wait")),
            synchronous_mode=not is_standby and mode not in _FALSE,
            is_quorum_mode=not is_standby and mode == "quorum",
            is_standby_cluster=is_standby,
            is_strict=str(config.get("synchronous_mode_strict", "")).lower() in _TRUE,
            synchronous_node_count=_count(config.get("synchronous_node_count")),
            ttl=_seconds(config.get("ttl"), default_of("ttl")),
        )


def dynamic_configuration(cluster: ClusterView) -> dict[str, Any] | None:
    """Return the parsed `config` key, or None if it is missing or is not a JSON object."""
    if cluster.config is None:
        return None
    try:
        value = json.loads(cluster.config)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


def _count(value: Any) -> int:
    try:
        return max(1, int(value))
    except TypeError, ValueError, OverflowError:
        return 1


def _seconds(value: Any, default: Seconds) -> Seconds:
    try:
        return max(1.0, float(value))
    except TypeError, ValueError, OverflowError:
        return default
