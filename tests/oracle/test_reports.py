"""No view of a simulated run gets a report that the truth contradicts."""

import pytest

from regnal.replay.explain.investigation import Investigation
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec
from tests.oracle.checks import check_run, check_view
from tests.oracle.runs import MODES, NAMES, View, draw_run
from tests.oracle.truth import LastingFault, Period, observe

pytestmark = pytest.mark.heavy

ONCE_FAILED = (
    *(233, 244, 251, 286, 295, 303, 313, 370, 404, 423, 429, 467),
    *(468, 512, 528, 624, 631, 733, 761, 768, 787, 792, 821, 873),
    *(916, 917, 924, 950, 1013, 1020, 1023, 1037, 1085, 1090, 1125, 1134),
    *(1299, 1313, 1347, 5189, 5274, 5345, 5349, 5424, 5456, 5459, 6260, 6266),
    *(
        6122,
        6179,
        6286,
        6377,
        6535,
        6553,
        6681,
        6768,
        6829,
        6986,
    ),
    *(1798890055, 1798890124, 1798890132, 1798890159, 1798890194),
    *(1798890020, 1798897993007, 1798915996002, 1798915996056),
    *(1798915996137, 1798915996177, 1798918807163, 1798918807167),
    *(1798929715005, 1798946595046, 1798946595170, 1798946595213),
    *(1798946595263, 1798966000043, 1798966000105, 1798966000114, 1798966000155),
    *(1798966000212, 1798966000499, 1798967000310, 1798967000469),
    *(1798985866048, 1798985866105, 1798985866128, 1798985866159, 1799029589099),
)

KNOWN_ERRORS = {
    1798915996111: "too short in View(name='one'",
    1798967000532: "too long in View(name='down'",
    1799035214149: "disagreement in View(name='all'",
}
"""Seeds with three faults. The first two have a wrong duration without the former leader's journal.
In the third, the daemon records its demotion as part of an earlier stall.
"""


def run_of(settings, *faults):
    return RunSpec(NAMES, 9021, tuple(map(parse_fault, faults)), settings)


@pytest.mark.parametrize("seed", [*range(200), *ONCE_FAILED])
def test_reports_are_true(seed):
    assert check_run(draw_run(seed)) == []


@pytest.mark.parametrize("seed", KNOWN_ERRORS)
def test_a_known_error_is_the_only_one_of_its_run(seed):
    (finding,) = check_run(draw_run(seed))
    assert finding.startswith(KNOWN_ERRORS[seed])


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
    (gap,) = truth.without_primary

    def kinds(**changes):
        other = type(truth)(**vars(truth) | changes)
        view = View("all", NAMES, truth.end)
        return {one.kind for one in check_view(tmp_path, view, other)}

    def with_gaps(*gaps):
        return kinds(without_primary=gaps, without_commits=gaps)

    assert kinds() == set()
    assert with_gaps() == {"invented outage"}
    assert with_gaps(Period(20, 25), gap) == {"missed outage"}
    assert with_gaps(Period(gap.since - 2, gap.until)) == {"too short"}
    assert with_gaps(Period(gap.since + 2, gap.until)) == {"too long"}
    assert kinds(faults=[(40, "store_down", ())]) == {"false cause"}
    assert kinds(failovers=[truth.failovers[-1]._replace(lost=1)]) == {"false loss"}
    assert kinds(without_commits=[Period(5, 35), gap]) == {"missed wait"}
    assert kinds(lasting=[LastingFault("stall", "pg1", gap)]) == {"unnamed fault"}
    assert kinds(two_primaries=[gap], is_synchronous=False) == {"missed primary"}
