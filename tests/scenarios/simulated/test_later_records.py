"""Members whose term record is later than the one in the DCS do not cost the cluster its leader."""

import pytest

from tests.examples import slow_after
from tests.scenarios.simulated.test_harm import SAMPLE, run

pytestmark = pytest.mark.heavy


def test_cleanly_stopped_cluster_leads_again_beside_a_member_from_a_drill():
    result, _ = run(
        SAMPLE,
        "40 failing_hook @last 15",
        "41 stop_daemon @standby 70",
        "46 stop_daemon @primary 70",
        "53 drill_on_dcs_copy @last 40",
    )
    assert (result.reason, result.limits, result.stranded) == ("", (), ("pg3",))


@pytest.mark.parametrize("standbys", slow_after([["@last"], ["@last", "@standby"]], 1))
def test_leader_continues_its_term_after_the_dcs_is_restored_within_it(standbys):
    result, world = run(
        SAMPLE,
        "31 restore_store 60 5",
        "32 set_ttl 40",
        *(f"33 kill_host {standby} 75" for standby in standbys),
        "88 kill_host @primary 15",
        members=len(standbys) + 1,
    )
    assert (result.reason, result.limits, result.stranded) == ("", (), ())
    assert {world.settings_of(name).ttl for name in world.members} == {30}
