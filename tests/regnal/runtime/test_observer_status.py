"""An observer shows nothing as current that it can no longer observe."""

import json
import time

from regnal.actors.facts import Facts
from regnal.actors.facts_update import update_facts
from regnal.bridges.metric import render_prometheus
from regnal.bridges.observer.daemon_watch import DaemonWatch
from regnal.bridges.observer.dcs_watch import DCSWatch
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.observer import DaemonsAsked, ServerStopping
from regnal.runtime.observer_status import ObserverStatusSource
from tests.actors.builders import cluster_observed, envelope, primary, settings
from tests.bridges.http.api_harness import CLIENT
from tests.bridges.postgres.recorder import RecordingEmitter
from tests.servers.ports import free_port


def status_after(*messages):
    facts = Facts("pg1")
    status = ObserverStatusSource(settings(), lambda: facts, list, list)
    for message in messages:
        facts = update_facts(facts, message, 0.0)
        status.receive("postgres", envelope(message, 0.0), None)
    return status


def metrics(*messages):
    return render_prometheus({}, status_after(*messages).measurements())


def test_the_leader_is_unknown_while_the_dcs_is_unreachable():
    view = cluster_observed("pg1", "pg2")
    lost = StoreUnreachable(error="timeout", unanswered_for=5.0)
    assert "regnal_observed_leader{" in metrics(view)
    assert "regnal_observed_leader{" not in metrics(view, lost)
    members = json.loads(status_after(view, lost).cluster())["members"]
    assert {(one["role"], one["state"]) for one in members} == {("replica", "unknown")}


def test_a_server_that_shuts_down_is_not_up():
    first, second = (primary(postmaster_started_at=f"2027-01-0{n}") for n in (1, 2))
    assert "postgres_up{} 0" in metrics(first, ServerStopping(), first)
    assert "postgres_up{} 1" in metrics(first, ServerStopping(), second)


def test_a_failed_round_withdraws_the_last_responses_of_the_daemons():
    rounds = iter([{"pg1": f"http://127.0.0.1:{free_port()}/patroni"}])
    seen = RecordingEmitter()
    watch = DaemonWatch(lambda: next(rounds), CLIENT, seen)
    watch.start()
    try:
        seen.wait_for(DaemonsAsked, lambda one: not one.message.daemons, "no responses")
    finally:
        watch.stop()


class BrokenReader:
    def read(self, deadline, consistent=False):
        raise KeyError("unexpected")

    def watch(self, report):
        raise KeyError("unexpected")

    def close(self):
        pass


def test_an_internal_error_does_not_leave_the_last_snapshot_current():
    seen = RecordingEmitter()
    watch = DCSWatch(BrokenReader(), seen, time.monotonic)
    watch.start()
    try:
        seen.wait_for(StoreUnreachable, lambda _: True, "the failure")
    finally:
        watch.stop()
