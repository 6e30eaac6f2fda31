"""RWD-21: a replica that has replayed the old timeline beyond the fork leaves service."""

from dataclasses import replace
from typing import Any

import pytest

from regnal.messages.cluster import HistoryLine
from regnal.messages.operations import FollowLeader, IntentRefused
from regnal.messages.requests import RestartWanted
from tests.actors.builders import cluster_observed, member, standby, tags
from tests.actors.election.views import (
    NOW,
    PG2,
    PG3,
    STANDBY,
    decide,
    with_cluster,
    with_postgres,
    with_settings,
)
from tests.actors.rest.requests import replica, snapshot

FORK = 800
HISTORY = (HistoryLine(timeline=1, lsn=FORK, reason=""),)
BEYOND = {"receiver": None, "timeline": 1, "replayed_lsn": FORK + 1}


def passes_health_checks(leader_timeline: int = 2, **status: Any) -> bool:
    leader = member("pg1", role="primary", timeline=leader_timeline)
    cluster = cluster_observed(leader, "pg2", history=HISTORY)
    published = snapshot(replica(standby(**status), seen=cluster))
    assert published.is_replica == published.is_running
    return published.is_replica


def test_a_replica_beyond_the_fork_fails_its_health_checks() -> None:
    assert not passes_health_checks(**BEYOND)


def test_a_replica_beyond_the_fork_fails_its_health_checks_while_it_streams() -> None:
    assert not passes_health_checks(timeline=1, replayed_lsn=FORK + 1)


def test_a_replica_known_to_have_diverged_fails_its_health_checks() -> None:
    assert not passes_health_checks(receiver=None, timeline=2, has_diverged=True)


@pytest.mark.parametrize(
    "healthy",
    [
        pytest.param({**BEYOND, "replayed_lsn": FORK}, id="part of a record received"),
        pytest.param({**BEYOND, "timeline": 2}, id="on the new timeline"),
        pytest.param({**BEYOND, "timeline": 0}, id="timeline unknown"),
        pytest.param({**BEYOND, "leader_timeline": 1}, id="history key is stale"),
        pytest.param(
            {"timeline": 2, "has_diverged": True}, id="streams from the leader"
        ),
    ],
)
def test_other_replicas_stay_in_service(healthy: dict[str, Any]) -> None:
    assert passes_health_checks(**healthy)


@pytest.mark.parametrize("is_cascading", [False, True])
@pytest.mark.parametrize(("replayed", "compares"), [(FORK + 1, True), (FORK, False)])
def test_a_replica_beyond_the_fork_compares_histories_without_delay(
    replayed: int, compares: bool, is_cascading: bool
) -> None:
    leader = member("pg2", role="primary", timeline=2)
    view = with_cluster(STANDBY, "pg1", leader, "pg3", history=HISTORY)
    view = with_postgres(view, **{**BEYOND, "replayed_lsn": replayed})
    upstream = PG2
    if is_cascading:
        view = with_settings(view, tags=tags(replicatefrom="pg3"))
        upstream = PG3.model_copy(update={"is_leader": False})
    following = replace(
        view.following, upstream=upstream, told_at=NOW - 1, looked_at=NOW
    )
    step = decide(replace(view, following=following, observed_at=NOW))
    checks = [
        one.check_divergence for one in step.emitted if isinstance(one, FollowLeader)
    ]
    assert checks == ([True] if compares else [])


@pytest.mark.parametrize(("upstream_timeline", "follows"), [(2, True), (1, False)])
def test_a_cascading_replica_that_its_upstream_has_left_behind_follows_again(
    upstream_timeline: int, follows: bool
) -> None:
    """KNOW-09: only a restart ends the limit on its target timeline."""
    leader = member("pg2", role="primary", timeline=2)
    middle = member("pg3", timeline=upstream_timeline)
    view = with_cluster(STANDBY, "pg1", leader, middle, history=HISTORY)
    view = with_settings(view, tags=tags(replicatefrom="pg3"))
    status = {**BEYOND, "replayed_lsn": FORK, "primary_conninfo_host": PG3.host}
    view = with_postgres(view, **status)
    upstream = PG3.model_copy(update={"is_leader": False})
    following = replace(
        view.following,
        upstream=upstream,
        told_at=NOW - 10,
        without_stream_since=NOW - 10,
    )
    step = decide(replace(view, following=following, observed_at=NOW))
    commands = [one for one in step.emitted if isinstance(one, FollowLeader)]
    assert [one.upstream for one in commands] == ([upstream] if follows else [])


@pytest.mark.parametrize(("replayed", "compares"), [(FORK + 1, True), (FORK, False)])
def test_a_nostream_replica_beyond_the_fork_is_compared_with_the_leader(
    replayed: int, compares: bool
) -> None:
    leader = member("pg2", role="primary", timeline=2)
    view = with_cluster(STANDBY, "pg1", leader, history=HISTORY)
    view = with_settings(view, tags=tags(nostream=True))
    status = {**BEYOND, "replayed_lsn": replayed, "primary_conninfo_host": None}
    view = with_postgres(view, **status)
    step = decide(replace(view, following=replace(view.following, upstream=None)))
    commands = [one for one in step.emitted if isinstance(one, FollowLeader)]
    checks = [(one.upstream, one.check_divergence) for one in commands]
    without_slot = PG2.model_copy(update={"slot": None})
    assert checks == ([(without_slot, True)] if compares else [])


@pytest.mark.parametrize(
    ("lines", "timeline", "is_checkpointed", "compares"),
    [
        pytest.param((1, 3), 2, True, True, id="between two lines"),
        pytest.param((1,), 2, True, True, id="after the last line"),
        pytest.param((1,), 3, False, False, id="key not yet written"),
        pytest.param((3,), 2, True, True, id="key truncated"),
        pytest.param((1, 3), 3, True, False, id="in the history"),
    ],
)
def test_a_nostream_replica_on_an_abandoned_timeline_is_compared_with_the_leader(
    lines: tuple[int, ...], timeline: int, is_checkpointed: bool, compares: bool
) -> None:
    history = tuple(HistoryLine(timeline=one, lsn=FORK, reason="") for one in lines)
    leader = member("pg2", role="primary", timeline=4).model_copy(
        update={"checkpoint_after_promote": None if is_checkpointed else False}
    )
    view = with_cluster(STANDBY, "pg1", leader, history=history)
    view = with_settings(view, tags=tags(nostream=True))
    status = {**BEYOND, "timeline": timeline, "replayed_lsn": FORK}
    view = with_postgres(view, **status, primary_conninfo_host=None)
    step = decide(replace(view, following=replace(view.following, upstream=None)))
    checks = [
        one.check_divergence for one in step.emitted if isinstance(one, FollowLeader)
    ]
    assert checks == ([True] if compares else [])


@pytest.mark.parametrize(
    ("phase", "waited", "is_rejected"),
    [("checking", 1, False), ("checking", 10, True), ("rewinding", 1, True)],
)
def test_a_restart_does_not_wait_indefinitely_for_a_comparison(
    phase: Any, waited: float, is_rejected: bool
) -> None:
    following = replace(STANDBY.following, told_at=NOW - waited)
    view = replace(STANDBY, busy="follow_leader", phase=phase, following=following)
    step = decide(view, RestartWanted(request="r1", timeout=None))
    rejected = [one.request for one in step.emitted if isinstance(one, IntentRefused)]
    assert rejected == (["r1"] if is_rejected else [])
    assert (step.state.requests.restart is None) == is_rejected
    assert step.state.busy == "follow_leader"
