"""What a pause suspends, and what is checked again when it ends."""

from dataclasses import replace

import pytest

from regnal.actors.election.state import Election
from regnal.messages.cluster import ClusterObserved
from regnal.messages.daemon import ExitDaemon
from regnal.messages.lease import LeaseRefused
from regnal.messages.operations import FollowLeader, Intent
from tests.actors.builders import configured, view
from tests.actors.election.views import (
    CHOSEN,
    LEADER,
    MEMBERS,
    NOW,
    STANDBY,
    STOPPED,
    WAKE,
    decide,
    with_postgres,
    with_settings,
)

RESTARTING = replace(LEADER, phase="restarting", busy="restart_in_place")
PROMOTING = replace(CHOSEN, phase="promoting", busy="become_primary")


@pytest.mark.parametrize("given", [RESTARTING, PROMOTING], ids=["restart", "promote"])
@pytest.mark.parametrize("holder", [None, "pg2"])
def test_a_lost_lease_interrupts_nothing_in_pause(
    given: Election, holder: str | None
) -> None:
    """PAUSE-08: a lost lease causes an action on PostgreSQL only if the cluster is not
    paused.
    """

    def emitted_intents(paused: bool) -> list[Intent]:
        state, emitted = with_settings(given, paused=paused), []
        for message, at in (
            (LeaseRefused(action="renew", holder=holder), NOW),
            (ClusterObserved(view=view(*MEMBERS, leader=holder)), NOW + 1),
            (WAKE, NOW + 60),
        ):
            step = decide(state, message, at)
            state = step.state
            emitted += [one for one in step.emitted if isinstance(one, Intent)]
        return emitted

    assert emitted_intents(paused=True) == []
    assert emitted_intents(paused=False) != []


def test_after_pause_data_of_another_cluster_are_refused() -> None:
    foreign = with_postgres(STANDBY, system_identifier="7999999999999999999")
    paused = with_settings(foreign, paused=True)
    assert ExitDaemon not in map(type, decide(paused).emitted)
    assert ExitDaemon in map(type, decide(paused, configured()).emitted)


def test_stopped_member_checks_divergence_after_pause() -> None:
    """PAUSE-12: it is rewound if the timelines have diverged."""
    paused = with_settings(STOPPED, paused=True)
    assert FollowLeader not in map(type, decide(paused).emitted)
    (follow,) = [
        emitted
        for emitted in decide(paused, configured()).emitted
        if type(emitted) is FollowLeader
    ]
    assert follow.check_divergence
