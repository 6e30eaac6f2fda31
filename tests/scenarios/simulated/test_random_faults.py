"""Seeded simulations: no invariant is violated, and the cluster recovers after the
faults.

Schedules that once failed are kept, minimized, in `REGRESSIONS`. `make soak` tries new seeds.
"""

import random
from typing import Any

import pytest

from regnal.messages.settings import PROTOCOL
from regnal.replay.simulation.campaign import (
    draw_schedule,
    split_into_runs,
)
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import RunResult, RunSpec, simulate
from tests.examples import slow_after

pytestmark = pytest.mark.heavy

NAMES = ("a", "b", "c")
SYNCHRONOUS: dict[str, Any] = {"synchronous_mode": "on"}
QUORUM: dict[str, Any] = {"synchronous_mode": "quorum"}
STRICT: dict[str, Any] = {**SYNCHRONOUS, "synchronous_mode_strict": True}
TWO: dict[str, Any] = {**SYNCHRONOUS, "synchronous_node_count": 2}
FAILSAFE: dict[str, Any] = {"failsafe_mode": True}
SHORT: dict[str, Any] = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}
ALL: tuple[dict[str, Any], ...] = ({}, SYNCHRONOUS, QUORUM, STRICT, FAILSAFE, SHORT)


def check(spec: RunSpec) -> RunResult:
    result = simulate(spec)
    faults = "; ".join(map(str, spec.schedule))
    assert not result.has_failed, (
        f"seed {spec.seed}, {spec.settings}: {faults}\n{result.reason}"
    )
    return result


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(len(ALL)))
def test_invariants_hold_under_a_few_faults(seed: int) -> None:
    """Covers safety invariants 1 to 7; ELEC-27."""
    settings = ALL[seed % len(ALL)]
    faults = draw_schedule(PROFILES["everything"], 100.0, NAMES, seed)
    cluster = ClusterSpec(NAMES, settings)
    spec = next(one for one in split_into_runs(cluster, faults, seed) if _is_short(one))
    check(spec)


def _is_short(spec: RunSpec) -> bool:
    return all(fault.ends_at < 75 for fault in spec.schedule)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(100, 100 + len(ALL)))
def test_invariants_hold_under_many_faults(seed: int) -> None:
    """Covers safety invariants 1 to 7; ELEC-27."""
    cluster = ClusterSpec(NAMES, ALL[seed % len(ALL)])
    check(
        next(
            split_into_runs(
                cluster, draw_schedule(PROFILES["hell"], 1.0, NAMES, seed), seed
            )
        )
    )


@pytest.mark.parametrize("seed", slow_after(range(4), 1))
def test_no_acknowledged_row_is_lost_with_a_slow_dcs(seed: int) -> None:
    mode = (QUORUM, SYNCHRONOUS)[seed % 2]
    settings = {**SHORT, **mode, "takeover_after": 2.0, "protocol": PROTOCOL}
    faults = PROFILES["slow-dcs"].draw(random.Random(seed), 32.0, NAMES)
    assert check(RunSpec(NAMES, seed, sort_faults(faults), settings)).lost == 0


REGRESSIONS = [
    pytest.param(
        1000008,
        {},
        ("31 cut_from_peers @primary 20", "42 kill_host @primary 70"),
        id="the winner waited a minute for records of a host without power",
    ),
    pytest.param(
        3002009008,
        {"synchronous_mode": "quorum", "synchronous_node_count": 2},
        ("35.71 switchover c", "36.24 deafen @primary 21.2", "110 set_clock a 1"),
        id="a leader that was fenced amid a switchover kept the lease, and was down",
    ),
    pytest.param(
        1,
        QUORUM,
        ("31 switchover c", "31 slow_stop a 5 3", "31.05 kill_backend c"),
        id="a candidate that had lost its stream was handed the lease",
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "settings", "faults"), REGRESSIONS)
def test_regression_schedules_recover(
    seed: int, settings: dict[str, Any], faults: tuple[str, ...]
) -> None:
    spec = RunSpec(NAMES, seed, sort_faults(map(parse_fault, faults)), settings)
    assert max(outage.duration for outage in check(spec).outages) < 40


def test_a_winner_that_died_between_the_key_and_the_promotion_is_replaced() -> None:
    """P-QUORUM-03: the key named it alone, and another was a record ahead of it."""
    faults = (
        "32.7 freeze_daemon @primary 34.4",
        "32.7:promote_postgres kill_daemon @sender 39.6",
    )
    check(
        RunSpec(NAMES, 30, sort_faults(map(parse_fault, faults)), {**QUICK, **QUORUM})
    )


QUICK: dict[str, Any] = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}
RESTARTED = ("31 stop_daemon @primary 9", "31:hand_over_leader lose_answers 7 1")

LATE = [
    *(
        pytest.param(
            seed, {}, RESTARTED, id=f"a hand-over for a daemon that was stopped, {seed}"
        )
        for seed in (14, 17, 19)
    ),
    pytest.param(
        19,
        {"failsafe_mode": True},
        (
            "31:release_leader lose_answers 10.5 1",
            "31.5 stop_daemon @primary 5.1",
            "47.98 stop_daemon @primary 13.9",
        ),
        id="holder was promoted after a release without a response",
    ),
    pytest.param(
        148,
        SYNCHRONOUS,
        (
            "31 freeze_daemon @primary 38.8",
            "31:renew_leader lose_answers 10.3 1",
            "31:write_sync suspend_host @sender 32.1",
        ),
        id="a late release by a daemon that is the leader again",
    ),
    pytest.param(
        130,
        {"failsafe_mode": True},
        (
            "31 cut_from_peers @sync 30",
            "31:set_synchronous_standbys kill_postgres @sender",
            "31 lose_answers 59.6 0.4",
            "34.93:hand_over_leader kill_host @sender 9.3",
            "35.83 switchover -",
        ),
        id="a late release by a daemon that is the leader again, in failsafe mode",
    ),
]


@pytest.mark.slow_cases
@pytest.mark.parametrize(("seed", "settings", "faults"), LATE)
def test_delayed_dcs_write_does_not_remove_the_current_leader_lock(
    seed: int, settings: dict[str, Any], faults: tuple[str, ...]
) -> None:
    """Invariants 1 and 3: these schedules once caused split-brain with the named
    candidate.
    """
    schedule = sort_faults(map(parse_fault, faults))
    check(RunSpec(("a", "b"), seed, schedule, {**QUICK, **settings}))
