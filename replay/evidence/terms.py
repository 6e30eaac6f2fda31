"""Reconstruct the sequence of leadership terms from all members' observations.

A term is identified by the revision of its leader key, which is the same for all
watchers. The module also detects timeline numbers that several leaders started.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import pairwise

from regnal.actors.incidents.ids import term_incident_id
from regnal.messages.base import MemberName, Timeline
from regnal.messages.frozen import frozen
from regnal.messages.postgres import PostgresPromoted
from regnal.messages.terms import is_new_term
from regnal.replay.evidence.clock_alignment import ClockAlignment
from regnal.replay.evidence.evidence import CATCH_UP_TIME, Evidence, Timestamp
from regnal.replay.evidence.member_history import MemberHistory, ObservedLeaderKey
from regnal.replay.evidence.upgrades import find_undos


@frozen
class LeadershipTerm:
    """A leadership term: the period during which one member held the leader key."""

    holder: MemberName
    revisions: tuple[str, ...]
    started: Timestamp
    """Time at which any member first saw the key."""

    ended: Timestamp | None
    """Time at which the key was first seen absent or replaced, or None if it never was."""

    was_gone: bool = False
    """True if any member saw the leader key absent at the end of the term."""

    @property
    def name(self) -> str:
        """The ID of the incident that ends this term, such as `reign-4711`."""
        return term_incident_id(self.revisions[-1])

    def is_held_by(self, member: MemberName, at: Timestamp) -> bool:
        has_ended = self.ended is not None and self.ended <= at
        return self.holder == member and self.started <= at and not has_ended


def find_terms(evidence: Evidence) -> tuple[LeadershipTerm, ...]:
    """Return the leadership terms in chronological order."""
    found = sorted(
        _find_terms_by_revision(evidence.histories.values(), evidence.clocks),
        key=lambda r: r.started,
    )
    merged: list[LeadershipTerm] = []
    for term in found:
        if merged and _is_same(merged[-1], term):
            # etcd v2 shows a member that starts later another revision, and it may miss the end.
            seen = merged[-1].ended
            is_late = term.ended is None and (seen or 0) > term.started + CATCH_UP_TIME
            merged[-1] = LeadershipTerm(
                holder=term.holder,
                revisions=merged[-1].revisions + term.revisions,
                started=merged[-1].started,
                ended=seen if is_late and term is not found[-1] else term.ended,
                was_gone=term.was_gone,
            )
        else:
            merged.append(term)
    return tuple(merged)


def _is_same(before: LeadershipTerm, term: LeadershipTerm) -> bool:
    gone_for = 0.0 if before.ended is None else term.started - before.ended
    return not before.was_gone and not is_new_term(before.holder, term.holder, gone_for)


def _find_terms_by_revision(
    histories: Iterable[MemberHistory], clocks: ClockAlignment
) -> list[LeadershipTerm]:
    """Return one term for each revision of the leader key, before adjacent ones are
    merged.
    """
    started: dict[tuple[str, str], Timestamp] = {}
    ended: dict[tuple[str, str], Timestamp] = {}
    gone: dict[tuple[str, str], Timestamp] = {}
    for history in histories:
        for key in history.leader_keys:
            if key.holder is not None:
                name, timestamp = _key_identity(key), clocks.to_timestamp(key.when)
                started[name] = min(timestamp, started.get(name, timestamp))
        for key, following in pairwise(history.leader_keys):
            if key.holder is not None and _key_identity(key) != _key_identity(
                following
            ):
                timestamp = clocks.to_timestamp(following.when)
                ended[_key_identity(key)] = min(
                    timestamp, ended.get(_key_identity(key), timestamp)
                )
                if following.holder is None:
                    name = _key_identity(key)
                    gone[name] = min(timestamp, gone.get(name, timestamp))
    return [
        LeadershipTerm(
            holder=MemberName(name[0]),
            revisions=(name[1],),
            started=timestamp,
            ended=ended.get(name),
            # A member that was down may have missed the terms in between.
            was_gone=name in gone and gone[name] - ended[name] < CATCH_UP_TIME,
        )
        for name, timestamp in started.items()
    ]


def _key_identity(key: ObservedLeaderKey) -> tuple[str, str]:
    return (key.holder or "", key.revision)


def find_duplicate_timelines(
    evidence: Evidence,
) -> Iterator[tuple[Timeline, tuple[MemberName, ...]]]:
    """Yield each timeline number that more than one member started, with those members.

    Independent promotions can give different WAL histories the same number. The undo of an
    upgrade discards the timelines of the new version, so their numbers may be used again.
    """
    undone_at = [undo.timestamp for undo in find_undos(evidence)]
    promoted_members: dict[tuple[Timeline, int], dict[MemberName, None]] = defaultdict(
        dict
    )
    for promoted in evidence.between(evidence.start, evidence.end, PostgresPromoted):
        undos = bisect_right(undone_at, promoted.timestamp)
        promoted_members[promoted.content.timeline, undos][promoted.member] = None
    for (number, _), members in sorted(promoted_members.items()):
        if len(members) > 1:
            yield number, tuple(sorted(members))
