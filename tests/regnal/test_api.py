"""The public Python API, and the examples of docs/api.md."""

import json
import runpy
import sys
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from regnal import api
from regnal.bridges.http.options import BasicCredentials
from regnal.messages.requests import RestartRequested, SwitchoverRequested
from tests.bridges.http.api_harness import (
    PLAIN,
    RunningApi,
    primary,
    replica,
    respond_with,
    serving,
)
from tests.bridges.http.test_events import GrowingJournal
from tests.pages import ROOT, blocks
from tests.servers.ports import free_port
from tests.started_threads import started_threads
from tests.waiting import wait_for

DEMO = ROOT / "tests" / "journals" / "0.1.0-demo"
SUBSCRIBE, EXPLAIN, OPERATE = (
    block.text for block in blocks(ROOT / "docs" / "api.md", "python")
)
LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)


def url_of(member: RunningApi) -> str:
    return f"http://127.0.0.1:{member.port}"


def publish_cluster(leader: RunningApi, replica_url: str, **fields: Any) -> None:
    members = [
        {
            "name": "pg1",
            "role": "leader",
            "state": "running",
            "api_url": url_of(leader),
        },
        {"name": "pg2", "role": "replica", "lag": 16, "api_url": replica_url},
    ]
    cluster = json.dumps({"members": members})
    leader.publish(primary(**{"cluster": cluster, "cluster_is_known": True, **fields}))


@pytest.fixture
def unreachable() -> str:
    return f"http://127.0.0.1:{free_port()}"


@pytest.fixture
def leader(unreachable: str) -> Iterator[RunningApi]:
    with serving(responder=respond_with(200, "done")) as running:
        publish_cluster(running, unreachable)
        yield running


@pytest.fixture
def run_example(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Any:
    def run(text: str, *arguments: object) -> str:
        (tmp_path / "example.py").write_text(text)
        monkeypatch.setattr(sys, "argv", ["example.py", *map(str, arguments)])
        runpy.run_path(str(tmp_path / "example.py"))
        return capsys.readouterr().out

    return run


def test_the_example_that_subscribes_prints_an_election(run_example: Any) -> None:
    recorded_long_ago = SUBSCRIBE.replace("hours=1", "days=10_000")
    assert run_example(recorded_long_ago, DEMO / "pg2").endswith(" is the leader\n")


@pytest.mark.heavy
def test_the_example_that_explains_names_the_leaders(run_example: Any) -> None:
    output = run_example(EXPLAIN, DEMO)
    assert "reign-" in output
    assert " replaced pg" in output
    assert "'pg3': " in output


def test_the_example_that_operates_switches_over_despite_an_unreachable_url(
    run_example: Any, leader: RunningApi, unreachable: str
) -> None:
    assert run_example(OPERATE, unreachable, url_of(leader)).splitlines() == [
        "pg1 leader running None",
        "pg2 replica unknown 16",
        "done",
    ]
    request = leader.daemon.next_message()
    assert isinstance(request, SwitchoverRequested)
    assert (request.leader, request.candidate) == ("pg1", None)


def test_a_closed_subscription_leaves_no_thread(tmp_path: Path) -> None:
    journal = GrowingJournal(tmp_path / "journal")
    journal.record_joins("pg7", "pg8")
    with serving(events=journal.source) as member:
        member.publish(primary())
        with started_threads() as threads:
            events = api.subscribe(url_of(member), types="member.*", since=LONG_AGO)
            assert [next(events).subject for _ in range(2)] == ["pg7", "pg8"]
            assert threads()
            events.close()
        journal.record_joins("pg9")
        wait_for("the threads to exit", lambda: not threads())


def test_past_events_are_filtered_and_returned_once() -> None:
    events = api.read_events(DEMO, types=["leader.elected"])
    assert {event.type for event in events} == {"regnal.leader.elected.v1"}
    assert len({event.key for event in events}) == len(events) > 1


def test_a_request_goes_to_the_named_member_with_the_credentials_of_the_url() -> None:
    options = replace(PLAIN, credentials=BasicCredentials("admin", "secret"))
    with (
        serving(options) as first,
        serving(options, responder=respond_with(200, "")) as second,
    ):
        publish_cluster(first, f"{url_of(second)}/patroni")
        second.publish(replica(name="pg2"))
        with api.Cluster(url_of(first).replace("//", "//admin:secret@")) as cluster:
            cluster.restart("pg2")
        assert isinstance(second.daemon.next_message(), RestartRequested)
        assert first.daemon.emitted.empty()
        with api.Cluster(url_of(first)) as cluster:
            with pytest.raises(api.RequestFailed) as failure:
                cluster.reinitialize("pg2")
            assert failure.value.status == 401


@pytest.mark.parametrize("text", ["pässwörd", "пароль"])
def test_credentials_are_sent_as_utf8(text: str, unreachable: str) -> None:
    options = replace(PLAIN, credentials=BasicCredentials(text, text))
    with serving(options, responder=respond_with(200, "")) as member:
        publish_cluster(member, unreachable)
        with api.Cluster(url_of(member).replace("//", f"//{text}:{text}@")) as cluster:
            cluster.restart("pg1")
        assert isinstance(member.daemon.next_message(), RestartRequested)


def test_a_member_at_the_address_of_another_is_not_reinitialized(
    leader: RunningApi,
) -> None:
    publish_cluster(leader, url_of(leader))
    with (
        api.Cluster(url_of(leader)) as cluster,
        pytest.raises(api.RequestFailed, match="for another member, but reached pg1"),
    ):
        cluster.reinitialize("pg2")


def test_pause_and_resume_change_the_configuration(leader: RunningApi) -> None:
    with api.Cluster(url_of(leader)) as cluster:
        cluster.pause()
        cluster.resume()
    patches = [json.loads(leader.daemon.next_message().document) for _ in range(2)]
    assert patches == [{"pause": True}, {"pause": None}]


def test_a_mistyped_option_is_logged(
    leader: RunningApi, caplog: pytest.LogCaptureFixture
) -> None:
    with api.Cluster(url_of(leader)) as cluster:
        cluster.change_config({"synchronus_mode": True})
    assert "did you mean synchronous_mode?" in caplog.text


def test_an_unreachable_member_differs_from_an_unknown_one(leader: RunningApi) -> None:
    with api.Cluster(url_of(leader)) as cluster:
        with pytest.raises(api.NoResponse, match="Connection refused"):
            cluster.restart("pg2")
        with pytest.raises(api.RegnalError, match="pg9 is not one of pg1, pg2"):
            cluster.restart("pg9")


def test_a_cluster_object_stays_with_one_citus_group(leader: RunningApi) -> None:
    def publish(group: int) -> None:
        members = [{"name": "pg1", "role": "leader", "citus_problems": ["stale"]}]
        document = json.dumps({"members": members, "group": group})
        leader.publish(primary(cluster=document, cluster_is_known=True))

    publish(0)
    with api.Cluster(url_of(leader)) as cluster:
        (member,) = cluster.members()
        assert (member.group, member.citus_problems) == (0, ("stale",))
        publish(1)
        with pytest.raises(api.RegnalError, match="is in Citus group 1, not 0"):
            cluster.pause()
    with (
        api.Cluster(url_of(leader), group=2) as cluster,
        pytest.raises(api.RegnalError, match="is in Citus group 1, not 2"),
    ):
        cluster.pause()
    assert leader.daemon.emitted.empty()


def test_an_empty_candidate_is_rejected(leader: RunningApi) -> None:
    with (
        api.Cluster(url_of(leader), timeout=1) as cluster,
        pytest.raises(api.RegnalError, match="candidate is empty"),
    ):
        cluster.switchover("")
    assert leader.daemon.emitted.empty()


def test_a_stale_member_list_is_not_used(leader: RunningApi, unreachable: str) -> None:
    publish_cluster(leader, unreachable, cluster_is_known=False)
    with (
        api.Cluster(url_of(leader)) as cluster,
        pytest.raises(api.RegnalError, match="has no current list"),
    ):
        cluster.leader()


@pytest.mark.parametrize(
    "call",
    [api.explain, api.list_incidents, api.read_events, api.Cluster],
    ids=lambda call: call.__name__,
)
def test_an_unusable_place_raises_the_error_of_the_module(
    call: Any, tmp_path: Path
) -> None:
    for places in ((), (str(tmp_path / "missing"),)):
        with pytest.raises(api.RegnalError):
            call(*places)


def test_errors_name_the_arguments_of_the_module() -> None:
    with pytest.raises(api.RegnalError, match=r"'reign-99'; list_incidents\(\) shows"):
        api.explain(DEMO / "pg2", incident="reign-99")
    with pytest.raises(api.RegnalError, match="since is '1h'; pass a datetime"):
        api.read_events(DEMO, since="1h")


def test_an_unknown_event_type_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    types = ["leader.electd", "failover.*", "regnal.leader.elected.v1"]
    assert api.read_events(DEMO / "pg2", types=types)
    assert [one for one in caplog.messages if "event type" in one] == [
        "'leader.electd' matches no known event type; did you mean leader.elected?"
    ]
