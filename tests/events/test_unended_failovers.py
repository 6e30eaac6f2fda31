"""A failover that its successor does not end is ended from the history."""

from regnal.events.translator_state import TranslatorState, UnendedFailover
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
        TranslatorState(unended=(started,)), cluster, MemberIdentity("demo", "pg3")
    )

    event = ending.event
    assert (event.leader, event.timeline, event.promoted_after_seconds) == (
        "pg1",
        3,
        90,
    )
    assert memory.unended == ()
