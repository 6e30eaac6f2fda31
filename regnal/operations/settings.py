"""The dynamic configuration settings that regnalctl uses. Invalid values are treated as
unset, except that an invalid `synchronous_mode` means `on`. The daemons keep their last valid
values, which the DCS does not show.
"""

import json
from typing import Any, NamedTuple

from regnal.actors.shared.config_changes import without_author
from regnal.actors.shared.standby_clusters import defines_standby_cluster
from regnal.bridges.schema.types import default_of
from regnal.configuration.dynamic import dynamic_values
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView

_OPTIONS = (
    "loop_wait",
    "pause",
    "retired_members",
    "synchronous_mode",
    "synchronous_mode_strict",
    "synchronous_node_count",
    "ttl",
)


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
    retired_members: tuple[MemberName, ...] = ()

    @classmethod
    def of(cls, cluster: ClusterView) -> ClusterSettings:
        values = dynamic_values(dynamic_configuration(cluster) or {}, _OPTIONS)
        is_standby = defines_standby_cluster(cluster.config)
        mode = "off" if is_standby else values["synchronous_mode"]
        return cls(
            paused=values["pause"],
            loop_wait=max(1.0, float(values["loop_wait"])),
            synchronous_mode=mode != "off",
            is_quorum_mode=mode == "quorum",
            is_standby_cluster=is_standby,
            is_strict=values["synchronous_mode_strict"],
            synchronous_node_count=max(1, values["synchronous_node_count"]),
            ttl=max(1.0, float(values["ttl"])),
            retired_members=tuple(values["retired_members"] or ()),
        )


def dynamic_configuration(cluster: ClusterView) -> dict[str, Any] | None:
    """Return the parsed `config` key without the record of its author, or None if it is missing
    or is not a JSON object.
    """
    if cluster.config is None:
        return None
    try:
        value = json.loads(cluster.config)
    except ValueError, RecursionError:
        return None
    return without_author(value) if isinstance(value, dict) else None
