"""Early takeovers after injected faults."""

from pathlib import Path

import pytest

from tests.faults.lab import TTL, running_lab
from tests.faults.network import needs_namespaces
from tests.faults.rounds import running
from tests.faults.test_rounds import run_rounds
from tests.scenarios.test_takeover import (
    assert_only_leads,
    let_standbys_take_over,
)
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    last_record,
    synchronous_standbys,
    wait_until_takeover_is_possible,
)

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    needs_etcd,
]


def test_early_takeover_loses_no_rows(tmp_path: Path) -> None:
    with running("sync", 1, tmp_path, quorum=True, takeover_after=2) as run:
        run_rounds(
            run, ("host killed", "leader parted from all", "host stalls for 1 s")
        )
        assert sum(one.lost for one in run.rounds) == 0
        assert all(one.outage < TTL / 2 for one in run.rounds), run.rounds


def test_isolated_former_leader_does_not_act_on_stale_state() -> None:
    """TAKE-08, invariant 4: meanwhile another member was leader and failed with its
    standby.
    """
    with running_lab(modify=let_standbys_take_over, synchronous=True) as lab:
        scenario, etcd = lab.scenario, lab.etcd
        former = scenario.leader()
        wait_until_takeover_is_possible(scenario, former)
        lab.cut_from_dcs(former)
        lab.cut_from_members(former)
        successor = scenario.wait_for_another_leader(former)
        (standby,) = [m for m in scenario.members if m not in (former, successor)]
        scenario.wait(
            "a synchronous standby",
            lambda: standby.name in synchronous_standbys(scenario),
        )
        scenario.wait_for_commits(200)
        lab.lose_host(successor)
        lab.lose_host(standby)
        scenario.wait(
            "the lease to expire", lambda: not etcd.ctl("get", "/service/demo/leader")
        )
        start_record = last_record(former)
        lab.network.heal()
        assert_only_leads(scenario, standby, successor, former, start_record)
