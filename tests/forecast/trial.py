"""Draw a cluster, its faults and the moment at which it loses the leader's host."""

import random
from functools import cache
from pathlib import Path
from typing import NamedTuple

from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.faults import (
    LAST,
    STANDBY,
    SYNC,
    Fault,
    parse_fault,
    sort_faults,
)
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import SETUP_TIME, RunSpec
from tests.pages import ROOT
from tests.soak.campaign import CONFIGURATIONS, MEMBER_COUNTS

ORDINARY_PROFILES = ("crashes", "partitions", "slow", "everything", "everything")

FOREVER: Seconds = 9999.0

STANDBY_TROUBLES = (
    f"full_disk @sync {FOREVER}",
    f"hold_replay @sync {FOREVER} 20",
    f"cut_from_peers @sync {FOREVER}",
    f"cut_pair @primary,@sync {FOREVER}",
    f"stop_daemon @sync {FOREVER}",
)
"""The profiles seldom leave the likely successor in these states."""


class Trial(NamedTuple):
    configuration: Path
    run: RunSpec
    servers: tuple[str, ...]
    """The host of each DCS server."""

    moment: Instant
    leads_dcs: bool
    """True if a DCS server on the leader's host is the leader of the DCS."""

    def __str__(self) -> str:
        return (
            f"{self.configuration.name}, {len(self.run.names)} members, DCS on "
            f"{','.join(self.servers)}, at {self.moment:g} s after "
            f"{'; '.join(map(str, self.run.schedule)) or 'no fault'}"
        )


def draw_trial(seed: int) -> Trial:
    """Most faults are still in effect at the moment. None starts or ends after it."""
    rng = random.Random(seed)
    configuration = rng.choice(CONFIGURATIONS)
    cluster = cluster_of(configuration, rng.choice(MEMBER_COUNTS))
    names = cluster.names
    servers = rng.choice((("dcs1", "dcs2", "dcs3"), names, (*names, "witness")[:3]))
    moment = round(SETUP_TIME + rng.uniform(5, 70), 2)
    faults = []
    for _ in range(rng.choice((1, 1, 1, 2, 3))):
        at = round(rng.triangular(SETUP_TIME, moment, SETUP_TIME), 2)
        faults += PROFILES[rng.choice(ORDINARY_PROFILES)].draw(rng, at, names)
    if rng.random() < 0.2:
        down = rng.choice((STANDBY, LAST, SYNC))
        faults.append(Fault(SETUP_TIME, "kill_host", (down,), FOREVER))
    if rng.random() < 0.3:
        faults.append(parse_fault(f"{SETUP_TIME} {rng.choice(STANDBY_TROUBLES)}"))
    schedule = sort_faults(
        replace(one, duration=FOREVER)
        if one.ends_at > moment or (one.duration and rng.random() < 0.6)
        else one
        for one in faults
    )
    leads_dcs = rng.random() < 1 / len(servers)
    return Trial(configuration, cluster.run(seed, schedule), servers, moment, leads_dcs)


@cache
def cluster_of(configuration: Path, members: int) -> ClusterSpec:
    return build_simulated_cluster(ROOT / configuration, members)[0]
