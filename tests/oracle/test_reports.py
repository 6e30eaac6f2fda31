"""No view of a simulated run gets a report that the truth contradicts."""

import pytest

from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec
from tests.oracle.checks import check_run, check_view
from tests.oracle.runs import MODES, NAMES, View, draw_run
from tests.oracle.truth import Period, observe

pytestmark = pytest.mark.heavy

ONCE_FAILED = (233, 244, 251, 286, 295, 423, 429, 467, 468)

OPEN = {
    303: "a kill by the leader's guard is published like one from outside",
    313: "a primary outlives its deleted key, so the lower bound begins too early",
    370: "a leader in failsafe mode outlives its key, which is taken for a second primary",
    391: "PostgreSQL hangs unnoticed before its host is lost, so the upper bound is too low",
    404: "an unnoticed DCS outage extends the lease, so the upper bound is too low",
    512: "a frozen daemon records a crash late, which is taken for a second primary",
    528: "a member without a DCS sees its successor late, so the lower bound is too high",
    532: "PostgreSQL is stopped while its daemon is down, which is taken for a lost host",
}


def run_of(settings, *faults):
    return RunSpec(NAMES, 9021, tuple(map(parse_fault, faults)), settings)


def as_open(seed):
    mark = pytest.mark.xfail(reason=OPEN[seed], raises=AssertionError)
    return pytest.param(seed, marks=mark)


@pytest.mark.parametrize("seed", [*range(200), *ONCE_FAILED, *map(as_open, OPEN)])
def test_reports_are_true(seed):
    assert check_run(draw_run(seed)) == []


@pytest.mark.parametrize(
    "faults",
    [
        ("45 kill_host @primary 36", "45 kill_host @standby 18"),
        ("35 store_down 45", "57 kill_host @primary 60"),
        ("35 pause 30", "40 stop_daemon @primary 5"),
    ],
    ids=["two hosts", "leader lost without a DCS", "daemon restarted in a pause"],
)
def test_reports_of_known_situations_are_true(faults):
    assert check_run(run_of(MODES[-1], *faults)) == []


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
    assert kinds(two_primaries=[gap]) == {"missed primary"}
