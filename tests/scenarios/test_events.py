"""No event or journal record is lost or invented while NATS and members are killed."""

import json
import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
import urllib3
from click.testing import CliRunner

from regnal.cli.analysis.explain import explain_command
from regnal.demo.cluster import Amend, DemoMember, Document
from regnal.events.cloudevents import CloudEvent, Reporter
from regnal.journal.public_events import EventReader
from regnal.journal.stream_layout import STREAM as JOURNALS
from regnal.journal.stream_layout import journal_subject
from tests.regnal.events.subscriber import (
    assert_one_start_and_one_end,
    named,
    read_events,
)
from tests.servers.members import ScenarioCluster, postmaster_pid, records
from tests.servers.nats import NatsServer, needs_nats

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_nats]

SCOPE = "demo"
ROUNDS = 3


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NatsServer]:
    with NatsServer(tmp_path_factory.mktemp("nats")) as running:
        yield running


@pytest.fixture(scope="module")
def modify(server: NatsServer) -> Amend:
    def publish(member: DemoMember, document: Document) -> None:
        document["nats"] = {"servers": [server.url], "journal": True}

    return publish


def kill_postmaster(cluster: ScenarioCluster, member: DemoMember) -> None:
    pid = postmaster_pid(member)
    os.kill(pid, signal.SIGKILL)
    cluster.wait("it to end", lambda: not psutil.pid_exists(pid))


def kill_members_and_nats(
    cluster: ScenarioCluster, server: NatsServer, *, is_postgres_alone: bool
) -> None:
    """Kill the leader while NATS is down, then another daemon while it sends its
    backlog.
    """
    former = cluster.leader()
    server.__exit__()  # SIGKILL
    if is_postgres_alone:
        kill_postmaster(cluster, former)
    else:
        cluster.cluster.kill(former)
        server.__enter__()
        cluster.wait_for_another_leader(former)
        server.__exit__()
        cluster.cluster.start(former)
    cluster.wait_until_healthy()
    server.__enter__()
    victim = cluster.replicas()[0]
    cluster.cluster.kill_daemon(victim)
    cluster.cluster.start(victim)
    cluster.wait(
        "its REST API",
        lambda m=victim: cluster.cluster.status(m, "health") == 200,  # type: ignore[misc]
    )
    cluster.wait_until_healthy()


def journal_events(member: DemoMember) -> list[CloudEvent]:
    reader = EventReader(Reporter(SCOPE, member.name))
    return [event for record in records(member) for event in reader.read(record)]


def published(server: NatsServer) -> list[CloudEvent]:
    return [
        CloudEvent.model_validate_json(one.payload)
        for one in server.received("REGNAL_EVENTS")
    ]


def test_planned_steps_raise_no_alarm(cluster: ScenarioCluster) -> None:
    journals = {member.name: member.journal for member in cluster.members}
    earlier = {event.key for event in read_events(journals)}
    cluster.ctl("restart", SCOPE, cluster.leader().name, "--force")
    cluster.wait_until_healthy()
    cluster.ctl("roll", "reload", "--force")
    cluster.ctl("failover", "--candidate", cluster.replicas()[0].name, "--force")
    cluster.wait_until_healthy()

    def new_events() -> list[CloudEvent]:
        return [event for event in read_events(journals) if event.key not in earlier]

    cluster.wait("the completion", lambda: named(new_events(), "switchover.completed"))
    alarms = ("leader.suspected", "configuration.changed", "failover.")
    assert named(new_events(), *alarms) == []
    assert_one_start_and_one_end(new_events())


def test_nothing_is_lost_while_everything_is_killed(
    cluster: ScenarioCluster, server: NatsServer, tmp_path: Path
) -> None:
    for number in range(ROUNDS):
        kill_members_and_nats(cluster, server, is_postgres_alone=number == 1)
    former, candidate = cluster.leader(), cluster.replicas()[0]
    cluster.ctl(
        "switchover", "--leader", former.name, "--candidate", candidate.name, "--force"
    )
    cluster.wait("the candidate", lambda: cluster.cluster.leader() is candidate)
    cluster.wait_until_healthy()

    expected: dict[str, CloudEvent] = {}

    def is_complete() -> bool:
        expected.clear()
        expected.update({e.key: e for m in cluster.members for e in journal_events(m)})
        return {event.key for event in published(server)} >= expected.keys()

    cluster.wait("all events", is_complete)
    received = published(server)
    known = {
        e.key for m in cluster.members for e in journal_events(m)
    }  # read after what came
    assert {event.key for event in received} - known == set(), "none unknown"
    kinds = {event.id.partition("/")[0] for event in received}
    assert kinds >= {
        "failover.started",
        "failover.completed",
        "switchover.requested",
        "switchover.completed",
        "postgres.crashed",
        "postgres.promoted",
        "daemon.started",
    }
    for member in cluster.members:
        member_ids = [e.id for e in received if e.reporter == member.name]
        journal_ids = [e.id for e in journal_events(member)]
        order = [journal_ids.index(identity) for identity in dict.fromkeys(member_ids)]
        assert order == sorted(order), f"{member.name} keeps its order"
    twice = len(received) - len({event.key for event in received})
    print(  # noqa: T201
        f"\n  {len(expected)} events of {ROUNDS} rounds, {len(received)} received, "
        f"{twice} of them twice",
        end="",
    )
    assert_journals_published(cluster, server)


def assert_journals_published(cluster: ScenarioCluster, server: NatsServer) -> None:
    """Assert that NATS has every journal line and yields the same explanation."""
    for member in cluster.members:
        lines = {r.n: r.stored_line.rstrip(b"\n") for r in records(member)}

        def copy(member: DemoMember = member) -> dict[int, bytes]:
            subject = journal_subject(SCOPE, member.name)
            payloads = [
                o.payload for o in server.received(JOURNALS) if o.subject == subject
            ]
            return {json.loads(text)["n"]: text for text in payloads}

        cluster.wait(
            f"the journal of {member.name}",
            lambda lines=lines, copy=copy: lines.items() <= copy().items(),  # type: ignore[misc]
        )
    directories = [str(member.journal) for member in cluster.members]
    assert verdict(f"{server.url}/{SCOPE}") == verdict(*directories)


def verdict(*sources: str) -> dict[str, Any]:
    """Return the verdict on the last incident."""
    result = CliRunner().invoke(
        explain_command, ["-f", "json", *sources], catch_exceptions=False
    )
    assert result.exit_code == 0, result.output
    report: dict[str, Any] = json.loads(result.stdout)
    assert report["verdict"]["cause"] != "unknown"
    return report["verdict"]  # type: ignore[no-any-return]


def test_nats_outage_does_not_delay_recovery(
    cluster: ScenarioCluster, server: NatsServer
) -> None:
    server.__exit__()
    try:
        former = cluster.leader()
        before = time.monotonic()
        kill_postmaster(cluster, former)
        cluster.wait_until_healthy()
        cluster.record_outage("postmaster killed, NATS away", before)
        url = f"http://127.0.0.1:{former.rest_port}/metrics"

        def are_both_outboxes_down() -> bool:
            metrics = urllib3.request("GET", url).data.decode()
            up = [line for line in metrics.splitlines() if "regnal_outbox_up{" in line]
            return len(up) == 2 and all(line.endswith("} 0") for line in up)

        cluster.wait("the metrics to report the outage", are_both_outboxes_down)
    finally:
        server.__enter__()
