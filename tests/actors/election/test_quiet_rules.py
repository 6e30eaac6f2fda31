"""Rules for pause, for requests to one member, and for the steady state."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.actors.election import pause, replica
from regnal.actors.election.rules import RULES, rules_for
from regnal.actors.election.state import Election
from regnal.actors.election.substates import PendingReinitialize, PendingRestart
from regnal.actors.foreign import rules as foreign
from regnal.actors.foreign.provisional_lease import ProvisionalLease
from regnal.actors.rule_list import Rule, RuleResult
from regnal.messages.base import Message
from regnal.messages.cluster import FailoverRequest, HistoryLine
from regnal.messages.lease import AcquireLeader, ReleaseLeader
from regnal.messages.operations import (
    BecomePrimary,
    FollowLeader,
    IntentRefused,
    ReinitializeMember,
    RestartInPlace,
)
from regnal.messages.postgres import ObservePostgres
from tests.actors.builders import standby
from tests.actors.election.views import (
    CHOSEN,
    CRASHED,
    LEADER,
    NOW,
    PG2,
    RACER,
    STANDBY,
    STOPPED,
    with_cluster,
    with_postgres,
    with_settings,
)

FOR_US = FailoverRequest(leader=None, candidate="pg1", scheduled_at=None, revision=9)


def paused(given: Election) -> Election:
    return with_settings(given, paused=True)


def with_failover_request(given: Election) -> Election:
    assert given.cluster is not None
    cluster = given.cluster.model_copy(update={"failover": FOR_US})
    return paused(replace(given, cluster=cluster))


def test_every_rule_has_tests() -> None:
    """Every rule must be named by at least one test in this directory."""
    texts = [path.read_text() for path in Path(__file__).parent.glob("test_*.py")]
    missing = [r.__name__ for r in RULES if not any(r.__name__ in t for t in texts)]
    assert missing == []


def without_leader(given: Election) -> Election:
    assert given.cluster is not None
    cluster = given.cluster.model_copy(update={"leader": None})
    return replace(given, cluster=cluster, lease=replace(given.lease, until=None))


def on_another_timeline(given: Election) -> Election:
    """Return the state with all members publishing the primary role on the later
    timeline 7.
    """
    assert given.cluster is not None
    promoted = {"role": "primary", "timeline": 7}
    members = tuple(m.model_copy(update=promoted) for m in given.cluster.members)
    cluster = given.cluster.model_copy(update={"members": members})
    return replace(given, cluster=cluster)


NOT_STREAMING = replace(
    STANDBY,
    postgres=standby().status.model_copy(update={"receiver": None, "timeline": 0}),
    following=replace(STANDBY.following, told_at=NOW - 1, looked_at=NOW - 1),
)
WAITING = replace(
    STOPPED,
    phase="checking",
    busy="follow_leader",
    following=replace(STOPPED.following, upstream=PG2),
)
REBUILD = replace(
    STANDBY,
    requests=replace(
        STANDBY.requests,
        reinitialize=PendingReinitialize("r1", force=False, from_leader=True),
    ),
)
RESTART = replace(
    STANDBY, requests=replace(STANDBY.requests, restart=PendingRestart("r2", 7.0))
)


@pytest.mark.parametrize(
    ("rule", "given", "message_type"),
    [
        pytest.param(
            foreign.take_the_free_lease_in_pause,
            paused(without_leader(LEADER)),
            AcquireLeader,
            id="PAUSE-03: a running primary takes a free lease",
        ),
        pytest.param(
            pause.race_for_the_candidate_in_pause,
            with_failover_request(RACER),
            AcquireLeader,
            id="PAUSE-02: the named candidate takes it",
        ),
        pytest.param(
            pause.promote_the_candidate_in_pause,
            with_failover_request(CHOSEN),
            BecomePrimary,
            id="PAUSE-02: and is promoted",
        ),
        pytest.param(
            pause.release_the_lease_in_pause,
            paused(CRASHED),
            ReleaseLeader,
            id="PAUSE-03: a holder that is no primary gives it up",
        ),
        pytest.param(
            foreign.give_up_the_lease_of_a_replaced_primary,
            with_cluster(
                with_postgres(
                    replace(
                        paused(LEADER),
                        provisional=ProvisionalLease(provisional_timeline=1),
                    ),
                    timeline=1,
                ),
                history=(HistoryLine(timeline=1, lsn=100, reason="", leader="pg2"),),
            ),
            ReleaseLeader,
            id="PAUSE-03: so does a primary that learns of its successor",
        ),
        pytest.param(
            replica.wait_no_longer_for_a_leader_that_is_gone,
            without_leader(WAITING),
            FollowLeader,
            id="RWD-05: the member to compare with is no longer the leader",
        ),
        pytest.param(
            replica.reinitialize_this_member,
            REBUILD,
            ReinitializeMember,
            id="BOOT-29: a rebuild",
        ),
        pytest.param(
            replica.restart_this_member,
            RESTART,
            RestartInPlace,
            id="REST-18: a restart",
        ),
        pytest.param(
            replica.reject_a_restart_during_a_long_comparison,
            replace(RESTART, busy="follow_leader", phase="rewinding"),
            IntentRefused,
            id="a restart does not wait for a rewind",
        ),
        pytest.param(
            replica.look_whether_we_stream,
            NOT_STREAMING,
            ObservePostgres,
            id="a standby is polled right after its upstream was set",
        ),
        pytest.param(
            replica.compare_histories_of_a_standby_that_does_not_stream,
            on_another_timeline(
                replace(
                    NOT_STREAMING,
                    following=replace(
                        NOT_STREAMING.following,
                        told_at=NOW - 60,
                        without_stream_since=NOW - 60,
                    ),
                )
            ),
            FollowLeader,
            id="RWD-02: a standby that does not catch up is checked for divergence",
        ),
    ],
)
def test_rule_fires(
    rule: Rule[Election], given: Election, message_type: type[Message]
) -> None:
    result = rule(given, NOW)
    assert result is not None
    assert [type(message) for message in result.emitted] == [message_type]


@pytest.mark.parametrize(
    ("rule", "given"),
    [
        pytest.param(
            foreign.take_the_free_lease_in_pause,
            without_leader(LEADER),
            id="not outside pause",
        ),
        pytest.param(
            foreign.take_the_free_lease_in_pause,
            paused(RACER),
            id="PAUSE-03: no standby acquires the lease automatically",
        ),
        pytest.param(
            pause.race_for_the_candidate_in_pause,
            paused(RACER),
            id="this member was not requested",
        ),
        pytest.param(
            pause.promote_the_candidate_in_pause, paused(CHOSEN), id="PAUSE-01"
        ),
        pytest.param(
            pause.release_the_lease_in_pause, paused(LEADER), id="a primary keeps it"
        ),
        pytest.param(
            foreign.give_up_the_lease_of_a_replaced_primary,
            replace(
                paused(LEADER), provisional=ProvisionalLease(provisional_timeline=1)
            ),
            id="a primary without a successor keeps it",
        ),
        pytest.param(pause.keep_hands_off_in_pause, LEADER, id="not paused"),
        pytest.param(
            pause.report_a_replaced_primary_in_pause,
            paused(without_leader(LEADER)),
            id="it led last",
        ),
        pytest.param(
            replica.wait_no_longer_for_a_leader_that_is_gone,
            WAITING,
            id="RWD-05: there is a leader",
        ),
        pytest.param(
            replica.reinitialize_this_member,
            replace(REBUILD, lease=replace(REBUILD.lease, until=NOW + 20)),
            id="BOOT-29: never the leader",
        ),
        pytest.param(
            replica.restart_this_member,
            replace(RESTART, busy="follow_leader"),
            id="one thing at a time",
        ),
        pytest.param(
            replica.reject_a_restart_during_a_long_comparison,
            replace(RESTART, busy="follow_leader", phase="following"),
            id="a change of upstream has a deadline",
        ),
        pytest.param(replica.look_whether_we_stream, STANDBY, id="it streams already"),
        pytest.param(
            replica.compare_histories_of_a_standby_that_does_not_stream,
            NOT_STREAMING,
            id="not before the timeout",
        ),
        pytest.param(replica.wait_for_the_supervisor, STANDBY, id="not busy"),
        pytest.param(replica.keep_leading, STANDBY, id="this member is not the leader"),
    ],
)
def test_rule_does_not_fire(rule: Rule[Election], given: Election) -> None:
    assert rule not in rules_for(given) or rule(given, NOW) is None


@pytest.mark.parametrize(
    ("rule", "given"),
    [
        (pause.keep_hands_off_in_pause, paused(STANDBY)),
        (
            pause.report_a_replaced_primary_in_pause,
            with_cluster(
                with_postgres(paused(LEADER), timeline=1),
                leader=None,
                history=(HistoryLine(timeline=1, lsn=100, reason="", leader="pg2"),),
            ),
        ),
        (replica.wait_for_the_supervisor, replace(STANDBY, busy="clone_member")),
        (replica.keep_leading, LEADER),
        (replica.keep_following, STANDBY),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_rule_fires_without_a_command(
    rule: Callable[[Election, float], RuleResult[Election] | None], given: Election
) -> None:
    result = rule(given, NOW)
    assert result is not None
    assert result.emitted == ()
    assert result.state == given
