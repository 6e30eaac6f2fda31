"""What the member key, the health checks and the verdict make of the record of the service."""

import json
from typing import get_args

import pytest

from regnal.actors.dcs_watcher.actor import DCS_WATCHER
from regnal.actors.dcs_watcher.service_reports import REPORT_TIMER
from regnal.actors.rest.actor import REST
from regnal.bridges.dcs.member_values import parse_member
from regnal.bridges.http.health import HealthContext, passes_check
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.dcs_commands import TouchMember
from regnal.messages.reasons import because
from regnal.messages.service import ConfirmationChanged, Obstacle, ServiceChanged
from regnal.messages.timers import SetTimer, TimerFired
from regnal.verdict.writes import write_availability
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    settings,
    start_actor,
    tags,
)

EFFECTS = {
    "data_directory": ("refusing", False, "refused"),
    "server_files": ("refusing", True, "refused"),
    "shutdown": ("refusing", True, "refused"),
    "recovery": ("refusing", True, "refused"),
    "login_lock": ("refusing", True, "unknown"),
    "read_only": ("stalled", True, "refused"),
    "connection_limit": ("refusing", True, "unknown"),
    "standbys": ("stalled", True, "refused"),
    "hang": ("stalled", True, "refused"),
    "daemon_login": ("unknown", True, "unknown"),
    "no_response": ("unknown", True, "unknown"),
}
"""For each obstacle: its state, whether `/primary` passes, and the verdict about writes."""

REASON = because("PROBE_UNANSWERED")
DUE = TimerFired(name=REPORT_TIMER, due_at=102.0)


def service(obstacle=None, *, state=None, ago=0.0, **fields):
    return ServiceChanged(
        state=state or (EFFECTS[obstacle][0] if obstacle else "serving"),
        obstacle=obstacle,
        reason=REASON if obstacle else None,
        former_seen_ago=ago + 1,
        first_seen_ago=ago,
        **fields,
    )


def confirmation(state, standby="pg2"):
    return ConfirmationChanged(
        standby=standby, state=state, former_seen_ago=1.0, first_seen_ago=0.0
    )


def cluster(**of_standby):
    fields = {"replication_state": "streaming", **of_standby}
    return cluster_observed("pg1", member("Pg2", **fields), member("pg3"))


def leader(actor=DCS_WATCHER, **options):
    start = configured(**options), cluster(), primary(), phase("primary"), acquired()
    return start_actor(actor, *start, service())


def key(harness):
    return parse_member("pg1", harness.state.shown)


def writes_since(before, after):
    new = after.all_emitted[len(before.all_emitted) :]
    return [one for one in new if isinstance(one, TouchMember)]


@pytest.mark.parametrize("obstacle", get_args(Obstacle.__value__))
def test_each_lasting_obstacle_has_its_health_check_and_verdict(obstacle):
    _, passes, writes = EFFECTS[obstacle]
    rest = leader(REST).receive(service(obstacle)).receive(DUE, at=102.0).state
    context = HealthContext(rest.published, withdrawn=False, now=102.0)
    assert passes_check("primary", context) == passes
    shown = key(leader().receive(service(obstacle)).receive(DUE, at=102.0))
    assert shown.obstacle == obstacle
    assert shown.trouble == json.loads(rest.published.document)["trouble"]
    assert shown.problem == ("CLIENTS_DELAYED" if obstacle == "hang" else REASON.code)
    view = cluster().view.model_copy(update={"members": (shown,)})
    assert write_availability(view, settings()) == writes


def test_a_refusal_of_every_client_fails_the_health_check_at_once_and_until_it_ends():
    refusing = leader(REST).receive(service("data_directory"))
    assert not refusing.state.published.accepts_writes
    assert refusing.receive(service()).state.published.accepts_writes
    assert key(leader().receive(service("data_directory"))).refuses_clients


def test_a_short_wait_for_a_standby_writes_nothing_to_the_dcs():
    before = leader(synchronous_mode="on", synchronous_mode_strict=True)
    after = before.receive(service("standbys")).receive(service(), at=101.0)
    assert not writes_since(before, after.receive(DUE, at=102.0))


def test_the_delay_counts_from_the_first_of_consecutive_obstacles():
    waiting = leader().receive(service("standbys", ago=1.0))
    assert waiting.emitted == (SetTimer(name=REPORT_TIMER, at=101.0),)
    unknown = waiting.receive(service("no_response"), at=100.5).receive(DUE, at=101.0)
    assert key(unknown).obstacle == "no_response"
    assert key(unknown.receive(service("standbys"))).obstacle == "standbys"
    ended = key(unknown.receive(service()))
    assert (ended.obstacle, ended.trouble) == (None, None)


def test_commits_are_blocked_if_the_record_says_so_whatever_the_standby_names_are():
    strict = leader(synchronous_mode="on", synchronous_mode_strict=True)
    named = strict.receive(primary(synchronous_standby_names=PLACEHOLDER), at=110.0)
    assert not key(named).blocks_writes
    assert key(strict.receive(service("standbys", ago=2.0))).problem == "COMMITS_WAIT"
    silent = service("standbys", ago=2.0, standbys=("pg2",))
    assert key(strict.receive(silent)).problem == REASON.code


def test_a_primary_that_has_never_answered_is_not_said_to_serve():
    start = configured(), primary(process="unresponsive"), phase("primary")
    shown = key(start_actor(DCS_WATCHER, *start))
    assert (shown.obstacle, shown.problem) == ("no_response", "PROBE_UNANSWERED")


@pytest.mark.parametrize("state", ["silent", "disconnected"])
@pytest.mark.parametrize(
    "end",
    [
        confirmation("confirming"),
        confirmation("unknown"),
        service(state="absent"),
        cluster(replication_state=None),
    ],
)
def test_the_leader_names_a_standby_while_its_key_contradicts_the_record(state, end):
    quiet = leader().receive(confirmation(state))
    assert quiet.emitted == (SetTimer(name=REPORT_TIMER, at=102.0),)
    lasting = quiet.receive(DUE, at=102.0)
    assert key(lasting).unconfirmed_standbys == ("Pg2",)
    assert key(lasting.receive(end)).unconfirmed_standbys == ()


def test_the_restart_of_a_standby_does_not_change_the_key_of_the_leader():
    before = leader()
    down = before.receive(confirmation("disconnected"), cluster(replication_state=None))
    back = down.receive(DUE, at=102.0).receive(cluster(), at=103.0)
    after = back.receive(confirmation("confirming"), at=104.0).receive(DUE, at=105.0)
    assert not writes_since(before, after)


def test_a_standby_that_moved_to_another_upstream_is_not_named():
    cascading = cluster(tags=tags(replicatefrom="pg3"))
    moved = leader().receive(cascading, confirmation("disconnected"))
    assert key(moved.receive(DUE, at=102.0)).unconfirmed_standbys == ()
