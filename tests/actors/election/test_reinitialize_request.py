"""A reinitialize request that cannot start at once is not executed at some later time."""

from dataclasses import replace

import pytest

from regnal.actors.election.state import Election
from regnal.messages.operations import IntentRefused, ReinitializeMember
from regnal.messages.reasons import because
from regnal.messages.requests import REINITIALIZE_WITHIN, ReinitializeWanted
from tests.actors.builders import member
from tests.actors.election.views import (
    LEADER,
    NOW,
    STANDBY,
    STOPPED,
    decide,
    with_cluster,
    with_settings,
)

REINITIALIZE = ReinitializeWanted(request="r1", force=True, from_leader=False)


def without_source(given: Election) -> Election:
    leader = member("pg2", role="primary", state="restarting")
    return with_cluster(given, "pg1", leader, "pg3")


@pytest.mark.parametrize("has_expired", [False, True])
def test_request_waits_for_a_source_only_until_it_expires(has_expired: bool) -> None:
    pending = decide(without_source(STANDBY), REINITIALIZE).state.requests
    later = NOW + REINITIALIZE_WITHIN - (0 if has_expired else 1)

    step = decide(replace(STANDBY, requests=pending), at=later)

    assert (
        any(isinstance(one, ReinitializeMember) for one in step.emitted) != has_expired
    )


def test_request_is_discarded_when_the_member_becomes_leader() -> None:
    pending = decide(without_source(STANDBY), REINITIALIZE).state.requests
    assert pending.reinitialize is not None

    assert decide(replace(LEADER, requests=pending)).state.requests.reinitialize is None


def test_pending_request_overrides_neither_a_pause_nor_a_running_operation() -> None:
    paused = with_settings(without_source(STOPPED), paused=True)
    busy = replace(without_source(STANDBY), busy="restart_in_place")

    assert decide(paused, REINITIALIZE).rule == "keep_hands_off_in_pause"
    assert decide(busy, REINITIALIZE).rule == "wait_for_the_supervisor"


def test_member_stays_busy_when_one_of_two_requests_is_dropped() -> None:
    busy = decide(STANDBY, REINITIALIZE).state
    intent = "reinitialize_member"
    dropped = IntentRefused(intent=intent, reason=because("IN_PROGRESS", action=intent))

    assert decide(busy, dropped).state.busy == intent


def test_member_stays_busy_when_a_second_request_expires() -> None:
    pending = decide(without_source(STANDBY), REINITIALIZE).state.requests
    busy = replace(
        without_source(STANDBY), busy="reinitialize_member", requests=pending
    )

    step = decide(busy, at=NOW + REINITIALIZE_WITHIN)

    (refused,) = (one for one in step.emitted if isinstance(one, IntentRefused))
    assert decide(step.state, refused).state.busy == "reinitialize_member"
