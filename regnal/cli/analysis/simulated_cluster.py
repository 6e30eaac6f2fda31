"""Build the cluster for `regnal simulate` from the user's configuration and a member
count.
"""

import os
import re
from pathlib import Path

import click

from regnal.bridges.dcs.etcd.backend import ETCD3
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource
from regnal.messages.base import MemberName
from regnal.replay.simulation.cluster_spec import (
    ClusterSpec,
    simulated_dcs,
    simulated_settings,
)
from regnal.replay.simulation.profiles import ZONES


def build_simulated_cluster(
    config: Path | None, members: int
) -> tuple[ClusterSpec, tuple[str, ...]]:
    """Return the cluster to simulate and any warnings. Raise ClickException if the
    configuration cannot be used.
    """
    if config is None:
        defaults = {"watchdog_mode": "off", "synchronous_mode": ETCD3.new_cluster_mode}
        cluster = ClusterSpec(_member_names("pg1", members), defaults)
        return cluster.spread_over(ZONES), ()
    try:
        effective = ConfigurationSource(config, dict(os.environ)).load()
    except ConfigurationError as error:
        raise click.ClickException(str(error)) from error
    settings = effective.settings
    warnings = list(effective.warnings)
    if settings.is_standby_cluster:
        raise click.ClickException(
            "standby_cluster: a standby cluster is not simulated, it has no primary of "
            "its own; simulate the configuration of the cluster that it follows"
        )
    if settings.paused:
        warnings.append(
            "pause: true is ignored, because a paused cluster does not fail over"
        )
    names = _member_names(settings.name, members)
    overrides = {settings.name: {"tags": settings.tags}}
    dcs = simulated_dcs(effective.document)
    cluster = ClusterSpec(names, simulated_settings(settings), overrides, dcs)
    return cluster.spread_over(ZONES), tuple(warnings)


def _member_names(first: MemberName, count: int) -> tuple[MemberName, ...]:
    """Derive member names from the first one: `pg1`, `pg2`, `pg3`, or `east`, `east-2`,
    `east-3` if it does not end in a number.
    """
    match = re.search(r"\d+$", first)
    if match is None:
        return (first, *(f"{first}-{number}" for number in range(2, count + 1)))
    stem, number = first[: match.start()], int(match[0])
    width = len(match[0])
    return tuple(f"{stem}{number + i:0{width}}" for i in range(count))
