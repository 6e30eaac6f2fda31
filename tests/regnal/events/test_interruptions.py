"""Events from the record of a primary's service. One second passes between two messages."""

import pytest

from regnal.messages.cluster import SERVICE_PROTOCOL, ClusterObserved, Tags
from regnal.messages.reasons import because
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.timers import TimerFired
from tests.actors.builders import member, view
from tests.regnal.events.test_translate import (
    BEFORE_PROMOTION,
    NOTED,
    PROMOTED,
    RELEASE,
    RESTARTED,
    names,
    translate_all,
)

JUST_NOW = {"former_seen_ago": 1.0, "first_seen_ago": 0.0}
TICK = TimerFired.model_construct()


def service(state, obstacle=None):
    reason = obstacle and because("COMMITS_UNCONFIRMED", standbys="pg3")
    return ServiceChanged(state=state, obstacle=obstacle, reason=reason, **JUST_NOW)


def standby(state, name="pg3"):
    return ConfirmationChanged(standby=name, state=state, **JUST_NOW)


def cluster(*standbys):
    leader = member("pg2", role="primary", protocol=SERVICE_PROTOCOL)
    return ClusterObserved(view=view(leader, *standbys, leader="pg2"))


def summarize(*messages):
    events = translate_all(cluster("PG3"), *messages)
    assert len({one.key for one in events}) == len(events)
    return [
        one.data.get("state") or (one.data["outcome"], one.data["lasted_seconds"])
        for one in events
        if "began" in one.data
    ]


SERVING, ABSENT = service("serving"), service("absent")
WAITING, UNKNOWN = service("stalled", "standbys"), service("unknown", "no_response")
FULL, BROKEN = (
    service("refusing", "connection_limit"),
    service("refusing", "server_files"),
)


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ((WAITING, SERVING, TICK, TICK), []),
        ((UNKNOWN, TICK, TICK, SERVING), []),
        ((WAITING, UNKNOWN, TICK, TICK, SERVING), []),
        ((BROKEN,), ["refusing"]),
        ((WAITING, TICK, TICK), ["stalled"]),
        ((UNKNOWN, TICK, TICK, WAITING), ["stalled"]),
        ((WAITING, TICK, SERVING), ["stalled", ("serving", 2)]),
        ((BROKEN, UNKNOWN, TICK, BROKEN, SERVING), ["refusing", ("serving", 4)]),
        ((BROKEN, ABSENT, SERVING), ["refusing", ("stopped", 1)]),
        ((BROKEN, RESTARTED, SERVING), ["refusing", ("unknown", None)]),
        ((FULL, TICK, WAITING), ["refusing", ("stalled", 2), "stalled"]),
    ],
)
def test_lasting_obstacle_has_one_start_and_one_end(messages, expected):
    assert summarize(*messages) == expected


SILENT, GONE, BACK = map(standby, ("silent", "disconnected", "confirming"))
CASCADING = cluster("pg1", member("PG3", tags=Tags(replicatefrom="pg1")))


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ((SILENT, BACK, TICK), []),
        ((SILENT, GONE, BACK), ["disconnected", ("confirming", 2)]),
        (
            (SILENT, TICK, TICK, GONE, standby("unknown"), BACK),
            ["silent", ("confirming", 5)],
        ),
        ((cluster(), GONE, ABSENT), ["disconnected", ("stopped", 1)]),
        ((standby("disconnected", "pg_basebackup"),), []),
        ((CASCADING, GONE), []),
    ],
)
def test_standby_that_confirms_nothing_has_one_start_and_one_end(messages, expected):
    assert summarize(BACK, *messages) == expected


def test_commits_are_released_by_a_confirmation_and_not_by_the_choice_of_a_standby():
    promoted = (*BEFORE_PROMOTION, cluster("pg3"), NOTED, PROMOTED, WAITING, RELEASE)
    assert "commits.released" not in names(translate_all(*promoted))
    released = translate_all(*promoted, TICK, SERVING)[-1]
    assert released.data["held_seconds"] == 4
