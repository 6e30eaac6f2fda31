"""End each `failover.started` that the new leader may not end itself.

A member reports a completion only if it saw the term end and succeeded it directly. Its daemon
may instead have been down, or the leader key may first have passed to a member that was never
promoted. The members that reported the start then derive the ending from the `history` key.
If that key lacks the promotion, as after one by hand, they use the new leader's member key.
"""

from datetime import datetime

from regnal.events.base import Event
from regnal.events.cloudevents import EventDraft, Reporter
from regnal.events.leadership import FailoverAverted, FailoverCompleted
from regnal.events.translator_state import TranslatorState, UnendedFailover, is_paused
from regnal.messages.base import Seconds, WallTime
from regnal.messages.cluster import ClusterView, HistoryLine, MemberView


def ending_events(
    memory: TranslatorState, view: ClusterView, reporter: Reporter, now: WallTime
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the updated state and the endings that this snapshot shows."""
    if not memory.unended:
        return memory, []
    remaining, drafts = [], []
    present = {member.name for member in view.members}
    for failover in memory.unended:
        event = _find_ending(memory, failover, view, reporter, now)
        if event is None:
            witnesses = tuple(name for name in failover.witnesses if name in present)
            remaining.append(failover.model_copy(update={"witnesses": witnesses}))
        elif not _is_left_to_successor(memory, failover, event, reporter):
            drafts.append(EventDraft(event, failover.incident, failover.incident))
            if (change := memory.find_change(failover.incident)) is not None:
                memory = memory.with_change(change.model_copy(update={"told": True}))
    return memory.model_copy(update={"unended": tuple(remaining)}), drafts


def _find_ending(
    memory: TranslatorState,
    failover: UnendedFailover,
    view: ClusterView,
    reporter: Reporter,
    now: WallTime,
) -> Event | None:
    leader = view.leader_member
    if leader is None or not leader.is_running or leader.role != "primary":
        return None
    lines = [one for one in view.history or () if one.timeline >= failover.timeline]
    # The timelines that a restore has passed through name no leader.
    first = next((one for one in lines if one.leader is not None), None)
    change = memory.find_change(failover.incident)
    is_manual = change is not None and change.change == "manual"
    if first is None and not _has_promoted(memory, leader, reporter):
        first = _build_missing_line(failover, leader, now)
        is_manual |= is_paused(view.config)  # no election is held in a pause
    if first is not None and first.leader != failover.former:
        return _build_completion(memory, failover, first, is_manual=is_manual)
    # The history is written after the promotion, and the former leader may be promoted itself.
    is_direct = bool(lines) or leader.timeline == failover.timeline
    if leader.name == failover.former and is_direct:
        return FailoverAverted(incident=failover.incident, leader=leader.name)
    return None


def _has_promoted(
    memory: TranslatorState, leader: MemberView, reporter: Reporter
) -> bool:
    """Return True if this daemon is promoting the leader or has done so, and will write the history."""
    if leader.name != reporter.member:
        return False
    promotion = memory.promotion
    is_recorded = promotion is not None and promotion.timeline == leader.timeline
    return is_recorded or memory.facts.phase != "primary"


def _build_missing_line(
    failover: UnendedFailover, leader: MemberView, now: WallTime
) -> HistoryLine | None:
    """Return the line for the leader's promotion, dated by its first observation."""
    timeline, lsn = leader.timeline or 0, leader.timeline_start
    if timeline <= failover.timeline or lsn is None:
        return None
    return HistoryLine(
        timeline=timeline - 1, lsn=lsn, reason="", at=now, leader=leader.name
    )


def _build_completion(
    memory: TranslatorState,
    failover: UnendedFailover,
    line: HistoryLine,
    *,
    is_manual: bool,
) -> Event | None:
    assert line.leader is not None
    seconds = _seconds_between(failover.began, line.at)
    if seconds is None:
        return None
    return FailoverCompleted(
        incident=failover.incident,
        former=failover.former,
        leader=line.leader,
        conn_url=memory.conn_url_of(line.leader),
        timeline=line.timeline + 1,
        lsn=line.lsn,
        promoted_after_seconds=seconds,
        change="manual" if is_manual else "automatic",
    )


def _seconds_between(since: WallTime, until: WallTime | None) -> Seconds | None:
    try:
        elapsed = datetime.fromisoformat(until or "") - datetime.fromisoformat(since)
    except ValueError, TypeError:
        return None
    return max(0.0, elapsed.total_seconds())


def _is_left_to_successor(
    memory: TranslatorState, failover: UnendedFailover, event: Event, reporter: Reporter
) -> bool:
    """Return True if another member succeeded directly, and was present all the time."""
    change = memory.find_change(failover.incident)
    successor = change.leader if change is not None else None
    return (
        isinstance(event, FailoverCompleted)
        and event.leader == successor != reporter.member
        and successor in failover.witnesses
    )
