"""Fault scenarios in which an automatic step could discard data that nothing has damaged."""

import random
from collections.abc import Sequence

from regnal.messages.base import Instant, MemberName
from regnal.replay.simulation.faults import LAST, PRIMARY, STANDBY, Fault, FaultGroup
from regnal.replay.simulation.targeted_faults import (
    HOST_LOSS_FAULTS,
    TARGETED_SCENARIOS,
    FaultScenario,
    draw_seconds,
    shift_faults,
)

DRILLS = ("drill", "drill_on_dcs_copy", "drill_on_dcs_export", "drill_on_snapshot")
CRASHES = ("kill_backend", "kill_postgres")


def a_member_returns_from_a_drill(rng: random.Random) -> FaultGroup:
    """Return it to a working cluster, to one that has just lost its leader, or to a stopped one."""
    away = draw_seconds(rng, 40, 70)
    drill = Fault(0.0, rng.choice(DRILLS), (LAST,), away)
    before = away - draw_seconds(rng, 0, 25)
    return rng.choice(
        (
            [drill],
            [drill, Fault(away + 20, rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 90)],
            [drill, Fault(before, "kill_host", (PRIMARY,), 120)],
            [
                drill,
                Fault(before, "stop_daemon", (STANDBY,), 70),
                Fault(before + 1, "stop_daemon", (PRIMARY,), 70),
            ],
        )
    )


def the_primary_crashes_with_local_commits(rng: random.Random) -> FaultGroup:
    commits = rng.choice(
        (
            Fault(0.0, "local_commits", (), 30),
            Fault(0.0, "alter_system", (PRIMARY,), 30),
        )
    )
    return [
        commits,
        Fault(0.0, "heavy_load", (), 20, draw_seconds(rng, 0.5, 5)),
        Fault(0.0, "thin_link", (PRIMARY,), 30, draw_seconds(rng, 0.5, 3)),
        Fault(0.0, "long_recovery", (PRIMARY,), 30, draw_seconds(rng, 1, 10)),
        Fault(draw_seconds(rng, 11, 25), rng.choice(CRASHES), (PRIMARY,)),
    ]


def the_leaders_container_restarts_during_an_import(rng: random.Random) -> FaultGroup:
    length = rng.choice((draw_seconds(rng, 1, 3), draw_seconds(rng, 3, 25)))
    return [
        Fault(0.0, "local_commits", (), length),
        Fault(0.0, "heavy_load", (), length, draw_seconds(rng, 3, 15)),
        Fault(0.0, "thin_link", (PRIMARY,), length + 1, draw_seconds(rng, 0.5, 5)),
        Fault(length, "kill_container", (PRIMARY,), draw_seconds(rng, 1, 10)),
    ]


def a_job_crashes_every_primary(rng: random.Random) -> FaultGroup:
    interval, rewind = draw_seconds(rng, 5, 20), draw_seconds(rng, 1, 30)
    faults = [Fault(0.0, "slow_rewind", (PRIMARY,), 60, rewind)]
    for number in range(3):
        faults += [
            Fault(number * interval, "long_recovery", (PRIMARY,), 2, 3),
            Fault(number * interval + 1, rng.choice(CRASHES), (PRIMARY,)),
        ]
    return faults


def the_leader_is_lost_during_a_bulk_load(rng: random.Random) -> FaultGroup:
    return [
        Fault(0.0, "thin_link", (PRIMARY,), 30, 2),
        Fault(0.0, "bulk_load", (), 25, draw_seconds(rng, 3, 15)),
        Fault(draw_seconds(rng, 12, 25), rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 90),
    ]


def a_member_returns_to_a_snapshot(rng: random.Random) -> FaultGroup:
    member = rng.choice((PRIMARY, STANDBY, LAST))
    return [Fault(0.0, "restore_disk", (member,), draw_seconds(rng, 5, 60))]


def the_leader_is_restored_by_hand(rng: random.Random) -> FaultGroup:
    switchovers = [Fault(at, "switchover") for at in (2.0, 16.0)[: rng.randrange(3)]]
    return [Fault(0.0, "restore_by_hand", (), 35), *switchovers]


def patroni_runs_for_a_while(rng: random.Random) -> FaultGroup:
    switchovers = [Fault(90.0, "switchover")] * rng.randrange(2)
    return [Fault(0.0, "under_patroni", (), 115), *switchovers]


HARM_SCENARIOS: tuple[FaultScenario, ...] = (
    a_member_returns_from_a_drill,
    the_primary_crashes_with_local_commits,
    the_leaders_container_restarts_during_an_import,
    a_job_crashes_every_primary,
    the_leader_is_lost_during_a_bulk_load,
    a_member_returns_to_a_snapshot,
    the_leader_is_restored_by_hand,
    patroni_runs_for_a_while,
)


def draw_harm_scenario(
    rng: random.Random, at: Instant, names: Sequence[MemberName]
) -> FaultGroup:
    """Draw one of `HARM_SCENARIOS`, and in a third of the cases one of `TARGETED_SCENARIOS`."""
    faults = rng.choice(HARM_SCENARIOS)(rng)
    if rng.random() < 1 / 3:
        faults += shift_faults(
            draw_seconds(rng, 0, 60), rng.choice(TARGETED_SCENARIOS)(rng)
        )
    return shift_faults(at, faults)
