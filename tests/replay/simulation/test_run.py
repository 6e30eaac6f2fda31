"""A simulation run is exactly reproducible, and its journals can be explained."""

from pathlib import Path

import pytest

from regnal.actors.registry import ACTORS
from regnal.replay.explain.investigation import Investigation
from regnal.replay.playback.verify import verify_journal
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.run import RunSpec, simulate
from regnal.replay.simulation.scheduler import Livelock, Scheduler
from regnal.replay.simulation.world import SimulatedCluster

pytestmark = pytest.mark.heavy

NAMES = ("pg1", "pg2", "pg3")
FAULTS = sort_faults(
    map(
        parse_fault,
        (
            "33 slow_network store 20 0.1",
            "34 lossy_network pg2 20 0.3",
            "36 kill_host @primary 32",
        ),
    )
)
RUN = RunSpec(NAMES, 11, FAULTS)


def content(directory: Path) -> dict[str, bytes]:
    files = sorted(directory.rglob("*.jsonl"))
    return {str(file.relative_to(directory)): file.read_bytes() for file in files}


def test_same_run_writes_byte_identical_journals(tmp_path: Path) -> None:
    first, second = (
        simulate(RUN, tmp_path / "first"),
        simulate(RUN, tmp_path / "second"),
    )
    assert first == second == simulate(RUN)
    written = content(tmp_path / "first")
    assert len(written) > len(NAMES)
    assert written == content(tmp_path / "second")


@pytest.mark.slow
def test_simulated_journals_can_be_verified_and_explained(tmp_path: Path) -> None:
    result = simulate(RUN, tmp_path)
    assert not result.has_failed
    investigation = Investigation({name: tmp_path / name for name in NAMES})
    worst = max(investigation.list_incidents(), key=lambda one: one.outage or 0)
    assert worst.cause == "host_lost"
    (outage,) = result.outages
    assert worst.outage is not None
    assert (
        abs(worst.outage - outage.duration) < 11
    )  # Within one cycle: the time of the crash was not observed.
    assert outage.fault.startswith("kill_host")
    for name in NAMES:
        verification = verify_journal(tmp_path / name, ACTORS)
        assert verification.differences == []
        assert verification.steps > 50


@pytest.mark.slow
def test_end_of_the_run_is_not_an_incident(tmp_path: Path) -> None:
    """The daemons were not stopped, so their journals end as if read while live."""
    simulate(RUN, tmp_path)
    investigation = Investigation({name: tmp_path / name for name in NAMES})
    assert "leaderless" not in {one.kind for one in investigation.list_incidents()}


class UnguardedCluster(SimulatedCluster):
    """A simulated cluster in which the guard of a frozen daemon does nothing."""

    def _fence(self, name: str, deadline: float, due_at: float | None = None) -> None:
        return


def test_invariant_violation_is_detected_immediately() -> None:
    """Invariant 2 without the guard: the frozen primary keeps accepting writes."""
    schedule = sort_faults([parse_fault("35 freeze_daemon @primary 60")])
    cluster = UnguardedCluster(NAMES, ACTORS, seed=1, schedule=schedule)
    cluster.start()
    cluster.start_traffic()
    with pytest.raises(
        InvariantViolation, match=r"invariant 1: .* accepts writes without a lease"
    ):
        cluster.run(90)


def test_exception_is_reported_as_an_error_of_the_run() -> None:
    run = RunSpec(NAMES, 1, sort_faults([parse_fault("35 kill_host unknown 5")]))
    result = simulate(run)
    assert result.failure == "error"
    assert "KeyError" in result.reason


def test_unrepairable_member_is_stranded_but_not_a_failure() -> None:
    """It has diverged, and neither rewinding nor reinitializing is allowed."""
    faults = ("33 cut_from_peers @primary 6", "36 kill_host @primary 32")
    run = RunSpec(
        NAMES, 1, sort_faults(map(parse_fault, faults)), {"use_pg_rewind": False}
    )
    result = simulate(run)
    assert not result.has_failed, result.reason
    assert len(result.stranded) == 1
    assert result.lost > 0


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("seed", "faults"),
    [
        pytest.param(
            77000248,
            (
                "30.04:start_postgres freeze_daemon @sender 34.7",
                "30.04 kill_host @primary 22.7",
            ),
            id="leader returns, renews its lease and freezes",
        ),
        pytest.param(
            77000257,
            (
                "168.23 late_promotion @standby 200 94.3",
                "169.23 suspend_host @primary 60",
                "222.53 cut_pair @standby,@last 49.7",
                "270.63 kill_postgres @standby",
            ),
            id="successor is killed during a long promotion",
        ),
        pytest.param(
            201000626,
            (
                "33.03 cut_pair @primary,@standby 90",
                "41.03 kill_host @primary 120",
                "41.13 kill_host @last 20.6",
            ),
            id="best standby restarts and may have confirmed more WAL",
        ),
    ],
)
def test_outage_extended_by_a_second_fault_is_not_a_violation(
    seed: int, faults: tuple[str, ...]
) -> None:
    settings = {"failsafe_mode": True}
    result = simulate(
        RunSpec(NAMES, seed, sort_faults(map(parse_fault, faults)), settings)
    )
    assert not result.has_failed, result.reason
    assert max(outage.duration for outage in result.outages) > 45


def test_events_that_never_let_time_pass_end_the_run() -> None:
    scheduler = Scheduler(seed=1)

    def reschedule() -> None:
        scheduler.after(0, reschedule)

    scheduler.at(3, reschedule)
    with pytest.raises(Livelock, match=r"^3\.000"):
        scheduler.run_until(4, lambda: None)
