"""Gaps: times in which nobody took writes, from the first sign of trouble to calm."""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Evidence, Happening, Moment
from regnal.replay.evidence.reigns import Reign
from regnal.replay.evidence.stretch import Writable
from regnal.replay.evidence.track import LaneName
from regnal.replay.evidence.unwritten import stopping_at
from regnal.replay.evidence.writing import missing, writable

LOOK_BACK: Seconds = 90.0
"""How long before writing ended its cause may have begun, beside the ttl."""

PLANNED_LOOK_BACK: Seconds = 600.0
"""The same for a shutdown that waits for clients or standbys."""

LOOK_ON: Seconds = 60.0
"""How long after writing began again somebody may take to come back, and it is still
the same incident."""

JUST_NOW: Seconds = 2.0
"""So close to the end of writing a store that does not answer had to do with it."""


@frozen
class Gap:
    """The time from the end of one member's writing to the beginning of the next's."""

    before: Writable
    after: Writable | None
    """None: nobody writes again, as far as the journals go."""

    began: Moment
    """The first sign of it."""

    settled: Moment
    """When everybody was back, or the journals end."""

    reign: Reign | None
    """Of the member that wrote before; None: its key was never seen."""

    is_wanted: bool
    """Whether somebody asked for it: a switchover, a restart, the daemon's end."""

    first_record: int
    is_starting: bool = False
    """Whether the journals end while the member, which has its lease, starts its
    PostgreSQL again."""

    @property
    def member(self) -> MemberName:
        return self.before.member

    @property
    def successor(self) -> MemberName | None:
        return self.after.member if self.after is not None else None

    @property
    def ended(self) -> Moment | None:
        """When somebody could write again."""
        return self.after.since if self.after is not None else None


def gaps(evidence: Evidence, reigns: Sequence[Reign]) -> Iterator[Gap]:
    """In their order."""
    stretches = tuple(_not_beside_others(writable(evidence, reigns)))
    for before, after in pairwise([*stretches, None]):
        assert before is not None
        if after is None and before.known == "open":
            return
        yield _gap(evidence, reigns, before, after)


def _not_beside_others(stretches: Sequence[Writable]) -> Iterator[Writable]:
    """A former leader that took writes for a while beside the next one, as where no guard
    ends it, neither ended a gap nor began one."""
    until: Moment = 0.0
    for stretch in stretches:
        if stretch.until > until:
            yield stretch
            until = stretch.until


def _gap(
    evidence: Evidence,
    reigns: Sequence[Reign],
    before: Writable,
    after: Writable | None,
) -> Gap:
    first = _first_sign(evidence, before)
    began = before.until if first is None else min(first.moment, before.until)
    reign = _reign_of(reigns, before)
    return Gap(
        before=before,
        after=after,
        began=max(began, before.since),
        settled=_settled(evidence, before, after),
        reign=reign,
        is_wanted=_is_wanted(evidence, before, after)
        or (after is not None and _was_stopped(evidence, before, reign)),
        first_record=first.record if first is not None else 0,
        is_starting=after is None and _is_starting(evidence, before, reign),
    )


def _is_starting(evidence: Evidence, before: Writable, reign: Reign | None) -> bool:
    if before.known != "observed" or reign is None or reign.ended is not None:
        return False
    wanted: dict[LaneName, str] = {
        "lease": "held",
        "store": "reachable",
        "paused": "automatic",
    }
    return all(
        evidence.state(before.member, lane, evidence.end) == state
        for lane, state in wanted.items()
    )


def _was_stopped(evidence: Evidence, before: Writable, reign: Reign | None) -> bool:
    """By the word of a member whose journal is missing."""
    is_missing = before.known in ("last_sign", "standbys", "key")
    return is_missing and reign is not None and stopping_at(evidence, reign) is not None


def _reign_of(reigns: Sequence[Reign], stretch: Writable) -> Reign | None:
    found = None
    for reign in reigns:
        if reign.holder == stretch.member and reign.began <= stretch.until:
            found = reign
    return found


@frozen
class _Sign:
    moment: Moment
    record: int


def _first_sign(evidence: Evidence, stretch: Writable) -> _Sign | None:
    """The earliest thing that led to the end of this writing."""
    found = [
        *_of_requests(evidence, stretch),
        *_of_the_member(evidence, stretch),
        *_of_stalls(evidence, stretch),
        *_of_the_store(evidence, stretch),
    ]
    return min(found, key=lambda sign: sign.moment, default=None)


def _of_requests(evidence: Evidence, stretch: Writable) -> Iterator[_Sign]:
    since = max(stretch.since, stretch.until - LOOK_BACK)
    begun = evidence.last(
        since,
        stretch.until + BEGINS_WITHIN,
        "election/begin_the_switchover",
        member=stretch.member,
    )
    if begun is None or begun.data.get("refused"):
        return
    yield _sign(begun)
    asked = evidence.last(
        max(since, begun.moment - ASKED_WITHIN), begun.moment, "switchover_requested"
    )
    if asked is not None:
        yield _sign(asked)


BEGINS_WITHIN: Seconds = 0.5
ASKED_WITHIN: Seconds = 10.0
"""A request that is older was scheduled: then the change begins when it is due."""


def _of_the_member(evidence: Evidence, stretch: Writable) -> Iterator[_Sign]:
    """What its daemon saw, did or was told."""
    since = max(stretch.since, stretch.until - PLANNED_LOOK_BACK)
    told = evidence.last(
        since, stretch.until + JUST_NOW, "shutdown_requested", member=stretch.member
    )
    if told is not None:
        yield _sign(told)
    for happening in evidence.between(
        max(stretch.since, stretch.until - JUST_NOW),
        stretch.until + JUST_NOW,
        "postmaster_exited",
        "backend_crashed",
        "demote_postgres",
        "restart_requested",
        member=stretch.member,
    ):
        yield _sign(happening)


def _of_stalls(evidence: Evidence, stretch: Writable) -> Iterator[_Sign]:
    """A stall is noticed at its end."""
    for stall in stalls_around(evidence, stretch):
        yield _Sign(stall.moment - missing(stall), stall.record)


def stalls_around(evidence: Evidence, stretch: Writable) -> Iterator[Happening]:
    """Absences of the member's daemon that were going on shortly before its writing
    ended, or went on then."""
    for stall in evidence.between(
        max(stretch.since, stretch.until - LOOK_BACK),
        evidence.end,
        "stall_noticed",
        member=stretch.member,
    ):
        began = stall.moment - missing(stall)
        if (
            began <= stretch.until + JUST_NOW
            and stall.moment >= stretch.until - JUST_NOW
        ):
            yield stall


def _of_the_store(evidence: Evidence, stretch: Writable) -> Iterator[_Sign]:
    for span in evidence.overlapping(
        stretch.member,
        "store",
        "unreachable",
        stretch.until - JUST_NOW,
        stretch.until + JUST_NOW,
    ):
        if span.since >= stretch.since:
            yield _Sign(span.since, span.record)
    for happening in renewal_troubles(evidence, stretch):
        if happening.moment <= stretch.until:
            yield _sign(happening)


def renewal_troubles(evidence: Evidence, stretch: Writable) -> Iterator[Happening]:
    """Renewals without an answer, late, or with a no, that had to do with the end of
    this writing: those before a renewal that was answered at once had not, nor those
    after which it had the lease again."""
    until = stretch.until + JUST_NOW
    since = max(stretch.since, stretch.until - LOOK_BACK)
    member = stretch.member
    settled = evidence.last(
        since, stretch.until, "prompt_renewal", "leader_acquired", member=member
    )
    return evidence.between(
        since if settled is None else settled.moment,
        until,
        "lease_unconfirmed",
        "lease_refused",
        "slow_renewal",
        member=member,
    )


def _sign(happening: Happening) -> _Sign:
    return _Sign(happening.moment, happening.record)


def _settled(evidence: Evidence, before: Writable, after: Writable | None) -> Moment:
    """When the last of those that came back within reach did."""
    if after is None:
        return evidence.end
    settled = after.since
    for member in evidence.members:
        if member == after.member:
            continue
        for span in evidence.lane(member, "replication"):
            if span.state == "streaming" and before.until <= span.since:
                if span.since <= after.since + LOOK_ON:
                    settled = max(settled, span.since)
                break
    return settled


def _went_as_asked(
    switchover: Happening, before: Writable, after: Writable | None
) -> bool:
    """Whether somebody else took over soon, and who was named if anybody was."""
    request = switchover.data.get("request")
    candidate = request.get("candidate") if isinstance(request, dict) else None
    if after is None or after.member == switchover.member:
        return False
    if after.since - before.until > LONG_CHANGE:
        return False
    return candidate in (None, after.member)


LONG_CHANGE: Seconds = 10.0
"""Nobody who asks for a switchover wants to be without a primary for so long."""


def asked_by(before: Writable, after: Writable | None) -> Moment:
    """Until when a request may be what ended this writing.  One that came when the member
    wrote again is of the next gap."""
    soon = before.until + JUST_NOW
    if after is not None and after.member == before.member:
        return min(soon, after.since)
    return soon


def _is_wanted(evidence: Evidence, before: Writable, after: Writable | None) -> bool:
    since = max(before.since, before.until - PLANNED_LOOK_BACK)
    until = asked_by(before, after)
    member = before.member
    if evidence.first(since, until, "shutdown_requested", member=member) is not None:
        return True
    switchover = evidence.last(
        max(since, before.until - LOOK_BACK),
        until,
        "election/begin_the_switchover",
        member=member,
    )
    if switchover is not None and not switchover.data.get("refused"):
        return _went_as_asked(switchover, before, after)
    is_same = after is not None and after.member == member
    restarted = evidence.last(
        max(since, before.until - JUST_NOW),
        until,
        "election/restart_this_member",
        member=member,
    )
    return is_same and restarted is not None
