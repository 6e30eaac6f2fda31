"""The simulator detects each broken takeover rule.

Each mutant has its own fault schedule, which the unmodified code passes. The model
checker detects these and further mutants; see `test_mutants`.
"""

from collections.abc import Mapping
from typing import NamedTuple

import pytest

from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import RunResult, RunSpec, simulate
from tests.mutations.mutant import patched
from tests.mutations.takeover_mutants import SIMULATOR_ONLY, TAKEOVERS
from tests.mutations.takeover_runs import (
    MODES,
    NAMES,
    OUTAGE_SCENARIOS,
    SETTINGS,
    TAKEOVER_AFTER,
    takeover_run,
)

pytestmark = pytest.mark.heavy

RUNS = len(OUTAGE_SCENARIOS)

SEEDS = range(1, 31)
"""Some mutants must also win a race, so each schedule is tried with several seeds."""


class FaultSchedule(NamedTuple):
    """The faults, the seed and the settings of a run."""

    faults: tuple[str, ...]
    seed: int = 1
    mode: Mapping[str, object] = MODES[0]


ONE_IS_BEHIND = ("44 cut_pair @primary,@standby 9", "45 kill_host @primary 30")
ONLY_GUARD_RUNS = ("44 freeze_daemon @primary 30", "44.2 cut_off @primary 30")

SCHEDULE_BY_MUTANT = {
    "take over with one vote less": FaultSchedule(ONE_IS_BEHIND),
    "take over with the votes of those that are ahead": FaultSchedule(
        (*ONE_IS_BEHIND, "44:take_over_leader kill_host @sender 40")
    ),
    "stay primary although the standbys may take over": FaultSchedule(
        ("44 cut_off @primary 30",)
    ),
    "stop PostgreSQL only when the lease expires": FaultSchedule(ONLY_GUARD_RUNS),
    "allow the takeover before the guard is bound": FaultSchedule(ONLY_GUARD_RUNS),
    "count a heartbeat from its response": FaultSchedule(
        (
            "42 slow_network @primary 40 0.4",
            "43.5 slow_network @primary 40 0.8",
            "45 slow_network @primary 40 1.2",
            "48 freeze_daemon @primary 30",
            "48.1 mute @primary 30",
        )
    ),
    "let an initial standby take over without the start of the term": FaultSchedule(
        (*ONE_IS_BEHIND, "44:promote_postgres kill_host @sender 40")
    ),
    "stay primary while only one required standby responds": FaultSchedule(
        ("44 cut_from_store @primary 30", "44.2 cut_pair @primary,@standby 30"),
        mode=MODES[2],
    ),
    "name first standbys before the guard is bound": FaultSchedule(
        (
            "44 switchover -",
            "44:postgres_promoted freeze_daemon @sender 30",
            "44:postgres_promoted cut_off @sender 30",
        )
    ),
    "name first standbys that commits may not wait for": FaultSchedule(
        (
            "43 slow_checkpoint @standby 30 5",
            "43 slow_checkpoint @last 30 5",
            "44 kill_host @primary 40",
            "44:promote_postgres cut_off @sender 30",
        )
    ),
    "start a primary while an earlier takeover permission is valid": FaultSchedule(
        ("44 kill_host @primary 0.5", "44:start_postgres cut_off @sender 30")
    ),
}
"""The other mutants need conditions that the simulator lacks, such as an unfenced
leader.
"""

PATCHES = {mutant.name: mutant.patches for mutant in TAKEOVERS} | SIMULATOR_ONLY


def simulate_takeover(scenario: FaultSchedule) -> RunResult:
    schedule = sort_faults(map(parse_fault, scenario.faults))
    settings = {**SETTINGS, **scenario.mode}
    return simulate(RunSpec(NAMES, scenario.seed, schedule, settings))


@pytest.mark.slow
@pytest.mark.parametrize("name", SCHEDULE_BY_MUTANT)
def test_simulator_detects_takeover_mutant(name: str) -> None:
    """Invariants 1, 2 and 4 (TAKE-01, TAKE-03, TAKE-06, TAKE-13)."""
    for seed in SEEDS:
        schedule = SCHEDULE_BY_MUTANT[name]._replace(seed=seed)
        unmodified = simulate_takeover(schedule)
        assert not unmodified.has_failed, unmodified.reason
        with patched(*PATCHES[name]):
            if simulate_takeover(schedule).failure == "safety":
                return
    pytest.fail(f"the mutant was not detected with {len(SEEDS)} seeds")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "silence"), [(MODES[0], 1), (MODES[1], 1.5), (MODES[2], 1.5)]
)
def test_a_lost_host_is_replaced_long_before_its_lease_ends(
    mode: Mapping[str, object], silence: float
) -> None:
    """TAKE-01 to TAKE-04. The timeout is longer if one standby's promise is sufficient."""
    result = simulate_takeover(FaultSchedule(("100 kill_host @primary 40",), mode=mode))
    assert not result.has_failed, result.reason
    (outage,) = result.outages
    assert outage.duration < silence * TAKEOVER_AFTER + 1


@pytest.mark.slow
@pytest.mark.parametrize("timestamp", ["stop_postgres", "hand_over_leader"])
def test_leader_lost_during_switchover_is_replaced_quickly(timestamp: str) -> None:
    result = simulate_takeover(
        FaultSchedule(("100 switchover -", f"100:{timestamp} kill_host @sender 60"))
    )
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) < 2 * TAKEOVER_AFTER


@pytest.mark.slow
@pytest.mark.parametrize(
    "timestamp",
    [
        "leader_acquired",
        "postgres_promoted",
        "set_synchronous_standbys",
        "write_sync",
        "promote_postgres",
    ],
)
def test_new_leader_lost_in_any_phase_is_replaced_quickly(timestamp: str) -> None:
    """TAKE-13, TAKE-14: a successor that holds the lease gets one second more."""
    result = simulate_takeover(
        FaultSchedule(("44 switchover -", f"44:{timestamp} kill_host @sender 30"))
    )
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) < 2.5 * TAKEOVER_AFTER + 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", [4, 5, 7])
def test_guard_spares_the_server_that_starts_after_the_lease_is_taken_back(
    seed: int,
) -> None:
    """TAKE-14: with these seeds, the start overlaps the guard's heartbeat deadline."""
    faults = ("44 switchover -", "44:leader_acquired kill_host @sender 30")
    schedule = sort_faults(map(parse_fault, faults))
    result = simulate(RunSpec(NAMES, seed, schedule, SETTINGS))
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) < 2.5 * TAKEOVER_AFTER + 1


@pytest.mark.slow
def test_lease_is_taken_back_if_the_watch_is_faster_than_the_handover() -> None:
    """TAKE-14: a write to `sync` by the former leader would end its right to do so."""
    faults = ("43 slow_network store 15 0.3", "44 switchover -")
    result = simulate_takeover(
        FaultSchedule(
            (*faults, "44:leader_acquired kill_host @sender 30"), mode=MODES[1]
        )
    )
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) < 4 * TAKEOVER_AFTER


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 3, 4])
def test_commits_resume_without_an_ha_cycle_after_the_lease_is_taken_back(
    seed: int,
) -> None:
    """TAKE-14: a stale snapshot causes a write to `sync` that the DCS rejects."""
    faults = ("47 switchover -", "47:acquire_leader kill_host @sender 15")
    mode = {**MODES[1], "ttl": 30, "loop_wait": 10, "retry_timeout": 10}
    result = simulate_takeover(FaultSchedule(faults, seed, mode))
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) < 2.5 * TAKEOVER_AFTER


@pytest.mark.slow
def test_confirmed_primary_exit_skips_takeover_timeout() -> None:
    result = simulate_takeover(
        FaultSchedule(("44 kill_daemon @primary 30", "45 kill_postgres @primary"))
    )
    assert not result.has_failed, result.reason
    assert (result.promotions, result.outages) == (1, ())


@pytest.mark.slow
def test_standbys_can_take_over_from_a_new_leader_within_two_seconds() -> None:
    result = simulate_takeover(
        FaultSchedule(("100 switchover -", "103 kill_host @primary 60"))
    )
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) < 2 * TAKEOVER_AFTER


def test_unmodified_code_passes_first_takeover_run() -> None:
    assert not simulate(takeover_run(1)).has_failed


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("number", range(2, RUNS + 2))
def test_unmodified_code_passes_remaining_takeover_runs(
    number: int, mode: Mapping[str, object]
) -> None:
    """TAKE-01 to TAKE-07: no invariant is violated, and the cluster converges."""
    result = simulate(takeover_run(number, mode))
    assert not result.has_failed, f"run {number}: {result.reason}"
