"""A failover that its successor does not end is ended from the history."""

import pytest

from regnal.actors.facts import Facts
from regnal.events.translator_state import (
    ObservedPromotion,
    TrackedLeaderChange,
    TranslatorState,
    UnendedFailover,
)
from regnal.events.unended_failovers import ending_events
from regnal.messages.cluster import HistoryLine
from regnal.messages.identity import MemberIdentity
from tests.actors.builders import member, view


def test_timelines_of_a_restore_do_not_hide_the_successor():
    began, promoted = "2027-01-01T00:00:00+00:00", "2027-01-01T00:01:30+00:00"
    started = UnendedFailover(
        incident="reign-9", former="pg3", began=began, timeline=1, witnesses=()
    )
    history = (
        HistoryLine(timeline=1, lsn=100, reason="restored"),
        HistoryLine(timeline=2, lsn=200, reason="promoted", at=promoted, leader="pg1"),
    )
    cluster = view(member("pg1", role="primary"), leader="pg1", history=history)

    memory, (ending,) = ending_events(
        TranslatorState(unended=(started,)),
        cluster,
        MemberIdentity("demo", "pg3"),
        promoted,
    )

    event = ending.event
    assert (event.leader, event.timeline, event.promoted_after_seconds) == (
        "pg1",
        3,
        90,
    )
    assert memory.unended == ()


@pytest.mark.parametrize(
    ("reporter", "witnesses", "promotion", "endings"),
    [
        ("pg1", ("pg1",), None, [("pg1", 2, 100, 40)]),
        ("pg2", ("pg1",), None, []),
        ("pg2", (), None, [("pg1", 2, 100, 40)]),
        ("pg1", ("pg1",), ObservedPromotion(timeline=2, lsn=100, at=5.0), []),
    ],
    ids=["successor", "other member", "absent successor", "promoted by the daemon"],
)
def test_promotion_that_the_history_lacks(reporter, witnesses, promotion, endings):
    names = {"incident": "reign-9", "former": "pg3"}
    began, now = "2027-01-01T00:00:00+00:00", "2027-01-01T00:00:40.000000Z"
    memory = TranslatorState(
        facts=Facts(member=reporter, phase="primary"),
        unended=(
            UnendedFailover(**names, began=began, timeline=1, witnesses=witnesses),
        ),
        changes=(TrackedLeaderChange(**names, began_at=1.0, position=0, leader="pg1"),),
        promotion=promotion,
    )
    promoted = member("pg1", role="primary", timeline=2, timeline_start=100)
    cluster = view(promoted, leader="pg1", config='{"pause": true}')

    _, drafts = ending_events(memory, cluster, MemberIdentity("demo", reporter), now)

    events = [one.event for one in drafts]
    assert [
        (one.leader, one.timeline, one.lsn, one.promoted_after_seconds)
        for one in events
    ] == endings
    assert all(one.change == "manual" for one in events)
