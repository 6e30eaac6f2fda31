"""Named fault profiles, which define the faults that occur and their rates.

Rates are per cluster-hour, so they do not depend on the number of members. They are
higher than in production, because the purpose is to see how the cluster recovers from
each fault.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from regnal.messages.base import Instant, MemberName, Seconds
from regnal.replay.simulation.durability import draw_durability_scenario
from regnal.replay.simulation.faults import (
    KINDS,
    PRIMARY,
    STANDBY,
    SYNC,
    Fault,
    FaultGroup,
    FaultKind,
)
from regnal.replay.simulation.harm_faults import draw_harm_scenario
from regnal.replay.simulation.leadership_faults import draw_leadership_scenario
from regnal.replay.simulation.stale_state_faults import draw_stale_state_scenario
from regnal.replay.simulation.targeted_faults import (
    draw_scenario_with_slow_dcs,
    draw_targeted_scenario,
)
from regnal.replay.simulation.upgrade_faults import draw_upgrade_scenario

HOUR: Seconds = 3600.0

ZONES = 3
"""Number of availability zones over which the members and DCS nodes are spread."""


class Range(NamedTuple):
    """A range that is sampled log-uniformly, so that each order of magnitude is equally
    likely.
    """

    minimum: float
    maximum: float

    def draw(self, rng: random.Random) -> float:
        if self.minimum == self.maximum:
            return self.minimum
        value = self.minimum * (self.maximum / self.minimum) ** rng.random()
        return float(f"{value:.3g}")


class FaultDistribution(NamedTuple):
    """One fault kind in a profile, with the distributions of its parameters."""

    kind: FaultKind
    duration: Range = Range(1, 1)
    amount: Range = Range(1, 1)
    at_primary: float = 0.5
    """Probability that the fault targets the primary. Otherwise it targets a random
    member.
    """

    weight: float = 1.0


Draw = Callable[[random.Random, Instant, Sequence[MemberName]], FaultGroup]


class Profile(NamedTuple):
    description: str
    per_hour: float
    """Mean number of faults (zone losses, for az-loss) per hour. They occur at random
    times.
    """

    draw: Draw


MEDIUM, LONG = Range(5, 120), Range(60, 900)

CRASHES = (
    FaultDistribution("kill_postgres"),
    FaultDistribution("kill_host", MEDIUM),
    FaultDistribution("kill_daemon", MEDIUM),
    FaultDistribution("unreadable_end", weight=0.5),
)
FREEZES = (
    FaultDistribution("freeze_daemon", MEDIUM),
    FaultDistribution("suspend_host", MEDIUM),
)
PARTITIONS = (
    FaultDistribution("cut_from_store", MEDIUM),
    FaultDistribution("cut_from_peers", MEDIUM),
    FaultDistribution("cut_off", MEDIUM),
    FaultDistribution("cut_pair", MEDIUM),
    FaultDistribution("cut_one_way", MEDIUM),
    FaultDistribution("mute", MEDIUM),
    FaultDistribution("deafen", MEDIUM),
)
OUTAGES = (
    FaultDistribution("store_down", Range(0.5, 5), weight=2),
    FaultDistribution("store_down", MEDIUM),
    FaultDistribution("store_unreachable", MEDIUM),
    FaultDistribution("lose_answers", MEDIUM, Range(0.05, 0.5)),
    FaultDistribution("stuck_store", MEDIUM),
    FaultDistribution("slow_watch", MEDIUM, Range(0.1, 5)),
    FaultDistribution("wipe_store", weight=0.3),
)
SLOWNESS = (
    FaultDistribution("slow_start", MEDIUM, Range(1, 60)),
    FaultDistribution("slow_stop", MEDIUM, Range(1, 30)),
    FaultDistribution("slow_checkpoint", MEDIUM, Range(1, 60)),
    FaultDistribution("late_promotion", MEDIUM, Range(0.5, 20)),
    FaultDistribution("long_recovery", MEDIUM, Range(1, 60)),
    FaultDistribution("heavy_load", MEDIUM, Range(1, 30)),
    FaultDistribution("slow_disk", MEDIUM, Range(3, 300)),
    FaultDistribution("full_disk", MEDIUM),
    FaultDistribution("slow_network", MEDIUM, Range(0.05, 1)),
    FaultDistribution("lossy_network", MEDIUM, Range(0.05, 0.6)),
)
CLOCKS = (FaultDistribution("set_clock", amount=Range(0.5, 7200)),)
OPERATORS = (
    FaultDistribution("switchover", weight=3),
    FaultDistribution("pause", MEDIUM),
    FaultDistribution("stop_daemon", MEDIUM),
    FaultDistribution("restart_postgres"),
    FaultDistribution("reinitialize", at_primary=0, weight=0.5),
    FaultDistribution("set_ttl", amount=Range(30, 90), weight=0.5),
)

UNIFORM_TARGET = 1 / 9
"""The value of `at_primary` with which each of three members is hit equally often."""

BRIEF = Range(0.2, 8)
NOISE = (
    FaultDistribution("suspend_host", BRIEF, at_primary=UNIFORM_TARGET, weight=12),
    FaultDistribution(
        "lossy_network", MEDIUM, Range(0.05, 0.5), at_primary=UNIFORM_TARGET, weight=6
    ),
    FaultDistribution(
        "slow_network", MEDIUM, Range(0.02, 1), at_primary=UNIFORM_TARGET, weight=6
    ),
    FaultDistribution("cut_off", BRIEF, at_primary=UNIFORM_TARGET, weight=4),
    FaultDistribution("store_down", Range(0.3, 3), weight=2),
)


def _one_of(*distributions: FaultDistribution) -> Draw:
    weights = [one.weight for one in distributions]

    def draw(
        rng: random.Random, at: Instant, names: Sequence[MemberName]
    ) -> FaultGroup:
        (one,) = rng.choices(distributions, weights)
        return [_draw_fault(one, rng, at, names)]

    return draw


def _draw_fault(
    one: FaultDistribution, rng: random.Random, at: Instant, names: Sequence[MemberName]
) -> Fault:
    kind = KINDS[one.kind]
    amount = one.amount.draw(rng) if kind.amount else 0.0
    if one.kind == "set_clock" and rng.random() < 0.5:
        amount = -amount
    return Fault(
        at=at,
        kind=one.kind,
        targets=_draw_targets(one, rng, names),
        duration=one.duration.draw(rng) if kind.lasts else 0.0,
        amount=amount,
    )


def _draw_targets(
    one: FaultDistribution, rng: random.Random, names: Sequence[MemberName]
) -> tuple[str, ...]:
    count = KINDS[one.kind].targets
    if not count:
        return ()
    if count == 2:
        pair = (PRIMARY, rng.choice((STANDBY, SYNC)))
        if len(names) > 2 and rng.random() >= one.at_primary:
            first, second = rng.sample(list(names), 2)
            return (first, second)
        return pair if rng.random() < 0.5 else (pair[1], pair[0])
    if one.kind == "switchover":
        return () if rng.random() < 0.5 else (rng.choice(list(names)),)
    if one.kind == "reinitialize":
        return (STANDBY,)
    if one.kind in ("slow_network", "lossy_network") and rng.random() < 0.4:
        return ("store",)
    if rng.random() < one.at_primary:
        return (PRIMARY,)
    return (rng.choice((*names, SYNC)),)


def _draw_zone_loss(
    rng: random.Random, at: Instant, names: Sequence[MemberName]
) -> FaultGroup:
    """Draw the loss of one zone, whose members all lose power or are isolated.

    A zone is a site (see `ClusterSpec.spread_over`). It also holds a DCS node. In one case out
    of three that node was the DCS leader, which causes a short DCS outage.
    """
    zone = rng.randrange(ZONES)
    kind = rng.choice(("kill_site", "kill_site", "cut_off_site"))
    duration = LONG.draw(rng)
    faults = [Fault(at, kind, (name,), duration) for name in names[zone : zone + 1]]
    if rng.random() < 1 / ZONES:
        faults.append(Fault(at, "store_down", (), Range(0.5, 5).draw(rng)))
    return faults


PROFILES: Mapping[str, Profile] = {
    "az-loss": Profile("one of three zones is lost for minutes", 0.05, _draw_zone_loss),
    "crashes": Profile("PostgreSQL, daemons and hosts crash", 0.2, _one_of(*CRASHES)),
    "freezes": Profile(
        "daemons are stopped, hosts are suspended", 0.2, _one_of(*FREEZES)
    ),
    "partitions": Profile(
        "members are partitioned from the DCS or from each other, also one way",
        0.2,
        _one_of(*PARTITIONS),
    ),
    "dcs-outages": Profile(
        "the DCS loses its leader, its quorum, responses or keys, or its disks hang",
        0.2,
        _one_of(*OUTAGES, FaultDistribution("stall_store", MEDIUM, weight=2)),
    ),
    "slow": Profile(
        "slow disks, starts, checkpoints, promotions and networks; full disks",
        0.2,
        _one_of(*SLOWNESS),
    ),
    "clocks": Profile("wall clocks are stepped", 0.2, _one_of(*CLOCKS)),
    "operators": Profile(
        "switchovers, pauses, restarts, reinitializations, setting changes",
        0.2,
        _one_of(*OPERATORS),
    ),
    "noise": Profile(
        "no failures: hosts stall briefly, packets are lost or delayed",
        1.25,
        _one_of(*NOISE),
    ),
    "everything": Profile(
        "all of these, one at a time or together",
        1.0,
        _one_of(
            *CRASHES,
            *FREEZES,
            *PARTITIONS,
            *OUTAGES,
            *SLOWNESS,
            *CLOCKS,
            *OPERATORS,
        ),
    ),
    "hell": Profile(
        "all of these, a fault every forty seconds",
        90.0,
        _one_of(
            *CRASHES,
            *FREEZES,
            *PARTITIONS,
            *OUTAGES,
            *SLOWNESS,
            *CLOCKS,
            *OPERATORS,
        ),
    ),
    "hostile": Profile(
        "targeted scenarios: related faults timed to hit critical moments",
        12.0,
        draw_targeted_scenario,
    ),
    "slow-dcs": Profile(
        "switchovers and targeted scenarios while every DCS request is slow",
        12.0,
        draw_scenario_with_slow_dcs,
    ),
    "surprises": Profile(
        "missing or stale information and hangs, plus targeted scenarios",
        12.0,
        draw_stale_state_scenario,
    ),
    "mistakes": Profile(
        "careless pauses, failing hooks, unequal leases, a DCS that is restored too far",
        12.0,
        draw_leadership_scenario,
    ),
    "durability": Profile(
        "a primary survives its guard, a standby is ahead, a write to `sync` is late",
        12.0,
        draw_durability_scenario,
    ),
    "harm": Profile(
        "drills, snapshots, restores by hand, bulk loads, crashes and restarted containers with local commits",
        6.0,
        draw_harm_scenario,
    ),
    "upgrades": Profile(
        "a major version upgrade, its undo or its end, with faults at their steps",
        6.0,
        draw_upgrade_scenario,
    ),
}
