"""Describe a real cluster's configuration to the simulator."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from regnal.bridges.dcs.backend import BackendBehavior
from regnal.bridges.dcs.etcd.backend import ETCD3
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.messages.base import MemberName
from regnal.messages.settings import Settings
from regnal.replay.simulation.faults import Schedule
from regnal.replay.simulation.run import RunSpec

NOT_SIMULATED = {
    "name",
    "scope",
    "conn_url",
    "api_url",
    "proxy_url",
    "version",
    "protocol",
    "tags",
    "slots",
    "ignore_slots",
    "bootstrap_config",
    "new_cluster_mode",
    "may_bootstrap",
    "paused",
    "callbacks",
    "watchdog_mode",
}
"""Settings that are not copied to the simulated members, because they are specific to
one member or are not modeled.
"""


@dataclass(frozen=True)
class ClusterSpec:
    """The members, settings and DCS type of the cluster to simulate."""

    names: tuple[MemberName, ...]
    settings: Mapping[str, Any]
    overrides: Mapping[MemberName, Mapping[str, Any]] = field(default_factory=dict)
    dcs: BackendBehavior = ETCD3.behavior

    def spread_over(self, zones: int) -> ClusterSpec:
        """Assign the members to this many zones in turn. A member's zone is its `site`."""
        overrides = {
            name: {**self.overrides.get(name, {}), "site": f"zone{number % zones + 1}"}
            for number, name in enumerate(self.names)
        }
        return replace(self, overrides=overrides)

    def run(self, seed: int, schedule: Schedule) -> RunSpec:
        """Return a run of this cluster with these faults."""
        return RunSpec(
            self.names, seed, schedule, self.settings, self.overrides, self.dcs
        )


def simulated_settings(settings: Settings) -> dict[str, Any]:
    """Return the settings that a simulated member takes from a real one."""
    copied = {name: value for name, value in settings if name not in NOT_SIMULATED}
    return {"watchdog_mode": "off", **copied}


def simulated_dcs(document: Mapping[str, Any]) -> BackendBehavior:
    """Return the behavior of the DCS that a configuration selects, or that of etcd."""
    section = selected_dcs(document)
    return (DCS_TYPES[section] if section else ETCD3).behavior
