"""The console's own reads of the DCS."""

import json
import queue
from contextlib import suppress

import pytest

from regnal.actors.facts import Facts
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.console.dcs_probe import FAILURE_LIFETIME, PATIENCE, DCSProbe
from regnal.console.source import ClusterConsole
from tests.regnal.console.clusters import FixedCluster, cluster_view, leader, standby
from tests.waiting import TIMEOUT, wait_for


def test_silent_dcs_withdraws_the_verdict_and_only_a_page_reads_it() -> None:
    config = json.dumps({"synchronous_mode": False})
    cluster = FixedCluster(cluster_view(leader(), standby("pg2"), config=config))
    facts = Facts(member="pg1", settings=cluster.settings, cluster=cluster.keys)
    reads: list[float] = []
    responses: queue.SimpleQueue[None] = queue.SimpleQueue()

    def read() -> None:
        reads.append(cluster.now)
        responses.get(timeout=TIMEOUT)

    console = ClusterConsole(
        lambda: facts, cluster.fetch, lambda: cluster.now, read_dcs=read
    )
    safe = console.measurements()
    console.record(is_local_primary=True)
    cluster.now += 60
    opened_at = cluster.now
    assert console.details()["verdict"]["level"] == "safe"
    wait_for("the read", lambda: reads)
    cluster.now += PATIENCE + 1
    found = console.details()
    assert [one["code"] for one in found["verdict"]["findings"]] == ["DCS_UNREACHABLE"]
    assert (found["store_answers"], found["writes"]) == (False, "unknown")
    assert "switchover" in found["blocked_actions"]
    assert console.measurements() != safe
    responses.put(None)
    wait_for("the verdict", lambda: console.measurements() == safe)
    assert reads == [opened_at]


@pytest.mark.parametrize(
    ("pause", "is_overdue"), [(2, True), (FAILURE_LIFETIME + 1, False)]
)
def test_failures_add_up_only_while_the_reads_continue(
    pause: float, is_overdue: bool
) -> None:
    now = 0.0

    def read() -> None:
        raise DCSUnavailable("connection refused")

    probe = DCSProbe(read, lambda: now)
    for _ in range(3):
        with suppress(DCSUnavailable):
            probe.read()
        now += pause
    assert probe.is_overdue() == is_overdue
