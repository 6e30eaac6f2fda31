"""Early takeovers on a real Kubernetes API server, with pods in network namespaces."""

import pytest

from benchmarks.cluster import Timings
from tests.faults.lab import running_lab
from tests.faults.network import needs_namespaces
from tests.faults.rounds import running
from tests.faults.test_rounds import run_rounds
from tests.scenarios.test_takeover import (
    let_standbys_take_over,
)
from tests.servers.kubernetes import needs_kubernetes
from tests.servers.members import journal_messages, wait_until_takeover_is_possible

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_kubernetes]

DEFAULTS = Timings("defaults", 30, 10, 10)


@pytest.mark.parametrize(
    "dcs", ["kubernetes", "kubernetes-endpoints"], ids=["labels", "endpoints"]
)
def test_the_service_follows_a_takeover_from_a_lost_node(dcs):
    with running_lab(
        dcs, let_standbys_take_over, synchronous=True, timings=DEFAULTS
    ) as lab:
        scenario = lab.scenario
        lost = scenario.leader()
        wait_until_takeover_is_possible(scenario, lost)
        assert lab.servers.routed_to() == {lost.name}

        with lab.servers.api.controller_manager():
            lab.lose_host(lost)
            successor = scenario.wait_for_another_leader(lost)
        scenario.wait("the service", lambda: successor.name in lab.servers.routed_to())
        assert lab.servers.routed_to() == {successor.name}
        assert journal_messages(successor, "take_over_leader")
        assert not journal_messages(successor, "acquire_leader")
        wait_until_takeover_is_possible(scenario, successor)
        assert "still runs as primary" not in scenario.ctl("list")

        lab.restart_host(lost)
        scenario.wait_until_healthy()
        assert lab.servers.routed_to() == {successor.name}
        assert scenario.writer.missing_rows() == []


def test_an_isolated_or_frozen_node_loses_no_rows(tmp_path):
    with running(
        "sync", 1, tmp_path, dcs="kubernetes", takeover_after=2, timings=DEFAULTS
    ) as run:
        run_rounds(run, ("leader reached by clients only", "host stopped"))
        assert all(one.successor for one in run.rounds)


def test_a_slow_or_restarting_api_server_causes_no_failover(tmp_path):
    with running(
        "sync",
        1,
        tmp_path,
        dcs="kubernetes",
        quorum=True,
        takeover_after=2,
        timings=DEFAULTS,
    ) as run:
        run_rounds(run, ("API server slowed by 1 s", "API server restarted"))
        assert [(one.successor, one.explained) for one in run.rounds] == [("", "-")] * 2
