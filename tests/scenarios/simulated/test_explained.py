"""`explain` on simulated failures, while the failed host and its journal are
unavailable.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from regnal.messages.base import MemberName
from regnal.messages.cluster import Tags
from regnal.messages.postgres import PromotePostgres
from regnal.messages.requests import Caller, SwitchoverRequested
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Story
from regnal.replay.rendering.text import render_text
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.run import RunSpec, simulate
from regnal.replay.simulation.world import SimulatedCluster
from tests.scenarios.simulated.builders import (
    others,
    primary_of,
    running,
    wait_for_another_primary,
)

pytestmark = pytest.mark.heavy

ANN = Caller(address="10.0.0.9", username="ann", user_agent=None)

NAMES = ("pg1", "pg2", "pg3")

FaultScript = Callable[[SimulatedCluster], None]


@pytest.fixture
def explained(tmp_path: Path) -> Callable[..., Story]:
    """Run a scenario and explain the latest incident from the surviving members'
    journals.
    """

    def explain(
        script: FaultScript, selector: str = "latest", **settings: Any
    ) -> Story:
        world = running(journals=tmp_path, **settings)
        script(world)
        for recorder in world.recorders.values():
            recorder.close()
        present = [
            n for n, member in world.members.items() if member.daemon is not None
        ]
        found = Investigation({name: tmp_path / name for name in present})
        return found.build_report(found.find(selector))

    return explain


def request_change(
    world: SimulatedCluster, action: Any, leader: str | None, candidate: MemberName
) -> None:
    """Send the request to the leader, or to the candidate if there is no leader."""
    requested = SwitchoverRequested(
        request=world.next_request(),
        caller=ANN,
        action=action,
        leader=leader,
        candidate=candidate,
        scheduled_at=None,
    )
    world.deliver(leader or candidate, requested)


def test_explains_lost_host_without_its_journal(
    explained: Callable[..., Story],
) -> None:
    def lose(world: SimulatedCluster) -> None:
        old = primary_of(world)
        world.kill_host(old)
        wait_for_another_primary(world, old, within=60)
        world.run(5)

    report = explained(lose)
    assert (report.verdict.cause, report.verdict.certainty) == ("host_lost", "probable")
    assert "could not reach it" in report.verdict.sentence
    assert report.outage is not None
    assert 29 < report.outage.seconds < 32


@pytest.mark.slow
def test_explains_leader_shutdown_without_its_journal(
    explained: Callable[..., Story],
) -> None:
    def shut_down(world: SimulatedCluster) -> None:
        old = primary_of(world)
        world.shut_down(old)
        wait_for_another_primary(world, old, within=30)
        world.run(5)

    report = explained(shut_down)
    assert report.verdict.cause == "leader_shut_down"
    assert report.weight == "notice"
    assert report.loss is not None
    assert report.loss.wal_bytes == 0


@pytest.mark.slow
def test_failover_after_crash_is_attributed_to_the_crash(
    explained: Callable[..., Story],
) -> None:
    def crash(world: SimulatedCluster) -> None:
        old = primary_of(world)
        world.kill_postgres(old, signal=11)
        wait_for_another_primary(world, old, within=20)
        world.run(20)

    report = explained(crash, primary_start_timeout=0)
    assert (report.kind, report.verdict.cause) == ("leader_changed", "postgres_crashed")


@pytest.mark.slow
def test_explains_manual_failover_during_pause(
    explained: Callable[..., Story],
) -> None:
    def lose_and_name(world: SimulatedCluster) -> None:
        old = primary_of(world)
        world.configure(paused=True)
        world.run(5)
        world.kill_host(old)
        world.run(50)
        request_change(world, "failover", None, others(world, old)[0])
        wait_for_another_primary(world, old, within=30)
        world.run(5)

    verdict = explained(lose_and_name).verdict
    assert (verdict.root, verdict.cause) == ("host_lost", "manual_failover")
    assert "paused" in verdict.hindrances


@pytest.mark.slow
def test_explains_slow_promotion_in_switchover(
    explained: Callable[..., Story],
) -> None:
    def fail(world: SimulatedCluster) -> None:
        old = primary_of(world)
        candidate = others(world, old)[0]
        world.hosts[candidate].extra_delays[PromotePostgres] = 500.0
        request_change(world, "switchover", old, candidate)
        world.run(90)

    report = explained(fail, pg_ctl_timeout=5)
    assert (report.verdict.root, report.verdict.cause) == (
        "switchover",
        "promotion_goes_on",
    )
    assert report.weight == "outage", "the outage was not planned"


@pytest.mark.slow
def test_explains_successor_lost_during_switchover(
    explained: Callable[..., Story],
) -> None:
    """The successor's journal is unavailable, and its term started with the switchover."""

    def lose_the_candidate(world: SimulatedCluster) -> None:
        old = primary_of(world)
        candidate = others(world, old)[0]
        world.hosts[candidate].extra_delays[PromotePostgres] = 10.0
        request_change(world, "switchover", old, candidate)
        world.run(5)
        world.kill_host(candidate)
        world.run(60)

    report = explained(lose_the_candidate)
    assert (report.verdict.root, report.verdict.cause) == (
        "switchover",
        "successor_lost",
    )


@pytest.mark.slow
def test_later_minor_incident_does_not_hide_an_outage(
    explained: Callable[..., Story],
) -> None:
    def lose_host_and_fail_again(world: SimulatedCluster) -> None:
        old = primary_of(world)
        world.kill_host(old)
        wait_for_another_primary(world, old, within=60)
        world.run(30)
        world.partition(others(world, primary_of(world))[-1], DCS_ENDPOINT)
        world.run(30)

    assert explained(lose_host_and_fail_again).verdict.cause == "host_lost"


@pytest.mark.slow
def test_a_refused_switchover_names_the_candidate_and_the_reason(
    explained: Callable[..., Story],
) -> None:
    def refuse(world: SimulatedCluster) -> None:
        old = primary_of(world)
        candidate = others(world, old)[0]
        world.partition(old, candidate)
        world.run(15)
        request_change(world, "switchover", old, candidate)
        world.run(10)

    report = explained(refuse)
    assert report.kind == "switchover_failed"
    assert report.verdict.cause == "no_eligible_candidate"
    reason = f"{report.candidates[0].member} did not respond"
    assert report.verdict.sentence.endswith(f"was refused: {reason}")
    assert reason in render_text(report, width=80)


@pytest.mark.slow
def test_invalid_switchover_request_is_not_blamed_on_the_candidates(
    explained: Callable[..., Story],
) -> None:
    def refuse(world: SimulatedCluster) -> None:
        request_change(world, "switchover", *others(world, primary_of(world)))
        world.run(10)

    assert explained(refuse).verdict.cause == "request_refused"


@pytest.mark.slow
def test_refused_switchover_does_not_take_the_cause_of_the_next(
    explained: Callable[..., Story],
) -> None:
    def refuse_twice(world: SimulatedCluster) -> None:
        old = primary_of(world)
        candidate = others(world, old)[0]
        world.kill_postgres(candidate)
        request_change(world, "switchover", old, old)
        world.run(0.1)
        request_change(world, "switchover", old, candidate)
        world.run(10)

    first = explained(refuse_twice, selector="latest~1")
    assert (first.kind, first.verdict.cause) == ("switchover_failed", "request_refused")


@pytest.mark.slow
def test_failed_election_reports_why_each_candidate_is_ineligible(
    explained: Callable[..., Story],
) -> None:
    def no_candidate(world: SimulatedCluster) -> None:
        leader = primary_of(world)
        (behind,) = others(world, leader, "b")
        world.partition(leader, behind)
        world.run(20)
        world.kill_host(leader)
        world.run(60)

    tagged = {"b": {"tags": Tags(nofailover=True)}}
    report = explained(no_candidate, maximum_lag_on_failover=1000, overrides=tagged)
    assert (report.kind, report.verdict.cause) == (
        "leaderless",
        "no_eligible_candidate",
    )
    brief = render_text(report, width=200)
    assert "is tagged nofailover" in brief
    assert "bytes behind, and the limit is 1000" in brief


@pytest.mark.slow
@pytest.mark.parametrize(
    ("damage", "cause", "certainty"),
    [
        pytest.param(
            SimulatedCluster.kill_host, "host_lost", "probable", id="host lost"
        ),
        pytest.param(
            SimulatedCluster.kill_daemon,
            "daemon_killed",
            "probable",
            id="daemon killed",
        ),
        pytest.param(
            SimulatedCluster.kill_postgres, "postgres_killed", "shown", id="PostgreSQL"
        ),
    ],
)
def test_explains_lost_standby(
    explained: Callable[..., Story], damage: Any, cause: str, certainty: str
) -> None:
    """Writes continue, but one more failure would cause an outage."""

    def disrupt_a_standby(world: SimulatedCluster) -> None:
        damage(world, others(world, primary_of(world))[0])
        world.run(60)

    report = explained(disrupt_a_standby)
    assert (report.kind, report.weight) == ("replica_lost", "degraded")
    assert (report.verdict.cause, report.verdict.certainty) == (cause, certainty)


def causes_in(journals: Path, *names: MemberName) -> list[str]:
    """Return the causes of the outages, in order."""
    found = Investigation({name: journals / name for name in names})
    reports = map(found.build_report, found.incidents)
    return [report.verdict.cause for report in reports if report.outage is not None]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ("kill_postgres", "postgres_killed"),
        ("stop_postgres", "postgres_stopped_by_hand"),
        ("restart_postgres", "restart_requested"),
    ],
)
@pytest.mark.parametrize("lost_at", [42, 50])
def test_host_loss_after_resolved_incident_is_reported_separately(
    fault: str, cause: str, lost_at: int, tmp_path: Path
) -> None:
    """Both incidents are reported, with or without the lost host's journal."""
    faults = (f"40 {fault} @primary", f"{lost_at} kill_host @primary 45")
    run = simulate(RunSpec(NAMES, 1, sort_faults(map(parse_fault, faults))), tmp_path)
    lost = run.outages[-1].fault.split()[-1]
    assert causes_in(tmp_path, *NAMES) == [cause, "host_lost"]
    assert causes_in(tmp_path, *sorted(set(NAMES) - {lost})) == [cause, "host_lost"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "cut", "is_reported"),
    [
        ("on", "@primary", True),
        ("quorum", "@primary", True),
        ("quorum", "@sync", False),
    ],
)
def test_commits_that_waited_for_all_standbys(
    mode: str, cut: str, is_reported: bool, tmp_path: Path
) -> None:
    """In quorum mode, commits do not wait while one of two standbys acknowledges."""
    faults = sort_faults([parse_fault(f"38 cut_from_peers {cut} 30")])
    run = simulate(RunSpec(NAMES, 1, faults, {"synchronous_mode": mode}), tmp_path)
    found = Investigation({name: tmp_path / name for name in NAMES})
    causes = {
        found.build_report(incident).verdict.cause for incident in found.incidents
    }
    assert bool(run.outages) == ("standby_silent" in causes) == is_reported


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faults", "causes"),
    [
        (
            ("40 kill_postgres @primary", "41.2 restart_postgres @primary"),
            [("postgres_killed", "outage"), ("restart_requested", "notice")],
        ),
        (
            ("40 restart_postgres @primary", "41.2 kill_postgres @primary"),
            [("restart_requested", "notice"), ("postgres_killed", "outage")],
        ),
        (
            ("40 kill_postgres @primary", "41.2 stop_daemon @primary 10"),
            [("postgres_killed", "outage"), ("leader_shut_down", "notice")],
        ),
    ],
)
def test_crash_is_not_attributed_to_an_adjacent_request(
    faults: tuple[str, ...], causes: list[tuple[str, str]], tmp_path: Path
) -> None:
    simulate(RunSpec(NAMES, 1, sort_faults(map(parse_fault, faults))), tmp_path)
    found = Investigation({name: tmp_path / name for name in NAMES})
    reports = [
        found.build_report(one) for one in found.incidents if one.outage is not None
    ]
    assert [(report.verdict.cause, report.weight) for report in reports] == causes
