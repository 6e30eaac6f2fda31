"""`make decisions` notices a changed decision and a changed timer."""

import pytest

from regnal.actors.election import lease_renewal, promotion
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec, simulate
from tests.decisions.comparison import Comparison, compare
from tests.mutations.mutant import always, patched, without_rules

pytestmark = pytest.mark.heavy


@pytest.fixture(scope="module")
def journals(tmp_path_factory):
    directory = tmp_path_factory.mktemp("failover")
    faults = (parse_fault("40 kill_host @primary 40"),)
    assert not simulate(RunSpec(("a", "b"), 1, faults), directory).has_failed
    return list(directory.iterdir())


def compare_all(journals):
    total = Comparison()
    for journal in journals:
        total.add(compare(journal, ["election"]))
    return total


def test_unchanged_actors_make_the_same_decisions(journals):
    total = compare_all(journals)
    assert not total.differences
    assert "promote_with_the_lease" in total.fired
    assert "begin_the_upgrade" not in total.fired


def test_removed_rule_is_reported_once(journals):
    with patched(without_rules(promotion.promote_with_the_lease)):
        total = compare_all(journals)
    assert total.differences == {
        "election: keep_leading instead of promote_with_the_lease": 1
    }


def test_missing_timer_is_reported(journals):
    with patched(always(lease_renewal, "next_wakeup_time", None)):
        total = compare_all(journals)
    assert list(total.differences) == ["election: the same decision with other timers"]
