"""No view of a simulated run gets a report that the truth contradicts."""

from pathlib import Path

import pytest

from regnal.replay.explain.investigation import Investigation
from regnal.replay.simulation.faults import KINDS, parse_fault
from regnal.replay.simulation.run import RunSpec
from tests.examples import slow_after
from tests.oracle.checks import check_run, check_views
from tests.oracle.runs import MODES, NAMES, View, draw_run, format_run, parse_run
from tests.oracle.truth import LastingFault, Period, observe

pytestmark = pytest.mark.heavy

ONCE_FAILED = [
    line
    for line in Path(__file__).with_name("failed.txt").read_text().splitlines()
    if not line.startswith("#")
]

LISTED = {line.partition(" | ")[0] for line in ONCE_FAILED}
SEEDS = [one for one in range(200) if format_run(draw_run(one, most=2)) not in LISTED]


def run_of(settings, *faults):
    return RunSpec(NAMES, 9021, tuple(map(parse_fault, faults)), settings)


@pytest.mark.parametrize("seed", slow_after(SEEDS, 40))
def test_reports_are_true(seed):
    assert check_run(draw_run(seed, most=2)) == []


def as_case(line):
    """The release suite has the older runs, and those that still have errors and so guard no fix."""
    marks = [pytest.mark.slow] if " | " in line or line not in ONCE_FAILED[-40:] else []
    return pytest.param(line, marks=marks, id=line.split()[0])


@pytest.mark.parametrize("line", list(map(as_case, ONCE_FAILED)))
def test_run_that_once_failed_has_only_its_known_errors(line):
    run, _, known = line.partition(" | ")
    findings = check_run(parse_run(run))
    assert ", ".join(sorted({one.kind for one in findings})) == known, findings


def test_every_kind_of_fault_is_drawn_and_most_runs_have_few():
    runs = [draw_run(seed) for seed in range(2000)]
    assert {one.kind for run in runs for one in run.schedule} == set(KINDS)
    assert sum(len(run.schedule) <= 2 for run in runs) > 0.8 * len(runs)


@pytest.mark.parametrize(
    "faults",
    [
        ("45 kill_host @primary 36", "45 kill_host @standby 18"),
        ("35 store_down 45", "57 kill_host @primary 60"),
        ("35 pause 30", "40 stop_daemon @primary 5"),
        ("35 store_down 20", *(f"35 kill_host {name} 20" for name in NAMES)),
        ("35 kill_host pg1 15", "35 kill_host pg3 15", "46 kill_host pg2 60"),
        tuple(f"{at} kill_backend @primary" for at in (35, 41, 47)),
    ],
    ids=[
        "two hosts",
        "leader lost without a DCS",
        "daemon restarted in a pause",
        "all hosts",
        "standbys and then the leader",
        "repeated backend crash",
    ],
)
def test_reports_of_known_situations_are_true(faults):
    assert check_run(run_of(MODES[-1], *faults)) == []


@pytest.mark.parametrize("mode", MODES)
def test_reports_of_a_primary_that_outlives_its_guard_are_true(mode):
    assert check_run(run_of(mode, "35 kill_daemon_and_guard @primary 50")) == []


@pytest.mark.parametrize("seconds", [1.3, 1.5, 1.7, 1.9])
def test_reports_of_a_leader_that_steps_down_and_resumes_are_true(seconds):
    assert check_run(run_of(MODES[2], f"35 cut_off @primary {seconds}")) == []


@pytest.mark.parametrize(
    ("faults", "cause"),
    [
        (("35 cut_from_store @primary 20", "36 delete_leader_key"), "dcs_key_deleted"),
        (("35 delete_leader_key", "36 cut_off @primary 20"), "leader_not_heard"),
    ],
    ids=["unnoticed", "acquired again"],
)
@pytest.mark.parametrize("after", [2, 10])
def test_cause_of_silent_standbys_after_a_deleted_key(tmp_path, faults, cause, after):
    observe(run_of({**MODES[2], "takeover_after": after}, *faults), tmp_path)
    found = Investigation({name: tmp_path / name for name in NAMES})
    (incident,) = (one for one in found.incidents if one.outage)
    assert found.build_report(incident).verdict.root == cause


def test_each_check_notices_another_truth(tmp_path):
    _, truth = observe(run_of(MODES[-1], "40 kill_host @primary 10"), tmp_path)
    (gap,) = truth.without_commits

    def kinds(**changes):
        other = type(truth)(**vars(truth) | changes)
        views = [View("all", NAMES, truth.end)]
        return {one.kind for one in check_views(tmp_path, views, other)}

    def with_gaps(*gaps):
        return kinds(
            without_primary=gaps, without_commits=gaps, without_any_commits=gaps
        )

    def with_failover(**changes):
        return kinds(
            failovers=[*truth.failovers[:-1], truth.failovers[-1]._replace(**changes)]
        )

    assert kinds() == set()
    assert with_gaps() == {"invented outage"}
    assert with_gaps(Period(20, 25), gap) == {"missed outage"}
    assert with_gaps(Period(gap.since + 2, gap.until)) == {"too long"}
    longer = [Period(gap.since, gap.until + 3)]
    assert kinds(without_commits=longer, without_any_commits=longer) == {"too short"}
    assert kinds(faults=[(40, "store_down", ())]) == {"false cause"}
    assert with_failover(acknowledged=1) == {"false loss"}
    assert with_failover(successor="pg4") == {"false successor"}
    assert kinds(without_any_commits=[Period(5, 35), gap]) == {"missed wait"}
    assert kinds(lasting=[LastingFault("stall", "pg1", gap)]) == {"unnamed fault"}
    assert kinds(two_primaries=[gap], is_synchronous=False) == {"missed primary"}
    assert kinds(leases=dict.fromkeys(NAMES, ())) == {"false phase"}


def test_the_replication_phase_needs_a_standby_that_streamed(tmp_path):
    """Only a failover without a wait for commits has that phase."""
    _, truth = observe(run_of(MODES[0], "40 kill_host @primary 10"), tmp_path)
    other = type(truth)(**vars(truth) | {"streams": {}})
    findings = check_views(tmp_path, [View("all", NAMES, truth.end)], other)
    assert {one.kind for one in findings} == {"false phase"}
