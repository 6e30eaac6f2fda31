"""A change of leader while every request to the DCS takes a second."""

from collections.abc import Iterator

import pytest

from regnal.demo.cluster import SCOPE, DemoMember
from tests.faults.lab import DCS_LATENCY, running_lab
from tests.faults.network import needs_namespaces
from tests.scenarios.test_takeover import (
    let_standbys_take_over,
)
from tests.servers.etcd import needs_etcd
from tests.servers.members import (
    backends,
    journal_messages,
    last_record,
    records,
    wait_until_takeover_is_possible,
)

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_etcd]

OUTCOMES = ("key_written", "key_refused", "key_unconfirmed")


def test_first_commits_do_not_wait_for_the_writes_of_other_keys() -> None:
    """DCS-14: the first standby is late, so the commits wait for two writes of `sync`."""
    with running_lab(
        modify=let_standbys_take_over, synchronous=True, may_be_slow=True
    ) as lab:
        scenario = lab.scenario
        wait_until_takeover_is_possible(scenario, scenario.leader())
        successor, first_standby = scenario.replicas()
        start = last_record(successor)
        lab.etcd.delay(DCS_LATENCY / 2)
        backends(first_standby, "startup")[0].suspend()
        scenario.cluster.ctl(
            "switchover", SCOPE, "--candidate", successor.name, "--force"
        )
        scenario.wait(
            "the promotion",
            lambda: bool(journal_messages(successor, "postgres_promoted", start)),
        )
        scenario.wait_for_commits()
        counts = list(_count_writes_beside_sync(successor, start))
        assert len(counts) >= 3, "the claim, the withdrawal and the new standby"
        # One other write ends during a round trip, or two if both end near its limits.
        assert max(counts) <= 2, counts
        assert scenario.writer.missing_rows() == []


def _count_writes_beside_sync(member: DemoMember, after: int) -> Iterator[int]:
    """For each write of `sync`, yield the number of round trips that other keys completed
    while it was the oldest one without an outcome.
    """
    pending = 0
    revisions: set[int] = set()
    for record in records(member):
        if record.kind != "message" or record.n <= after:
            continue
        kind, data = record.fields["type"], record.fields.get("data", {})
        if kind == "write_sync":
            pending += 1
        elif kind in OUTCOMES and data["key"] == "sync" and pending:
            yield len(revisions)
            pending -= 1
            revisions.clear()
        elif kind == "key_written" and pending and not data["is_cached"]:
            revisions.add(data["revision"])
