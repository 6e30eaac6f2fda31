"""Writing: when which member's PostgreSQL took writes, and how that is known.

A daemon that ended without a word could not write down when its PostgreSQL did; then
whoever streamed from it, the guard, or its next life tells.  Of a member without a
journal the leader key shows when it led, and so may have written.
"""

from collections.abc import Iterator, Mapping, Sequence

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.replay.evidence.evidence import Evidence, Happening, LifeSpan, Moment, Span
from regnal.replay.evidence.reigns import Reign
from regnal.replay.evidence.stretch import Writable
from regnal.replay.evidence.unwritten import writing_of

LATE: Seconds = 1.0
"""A guard that runs is not later: it only waits, and its memory is locked."""

HEARTBEATS: Seconds = 90.0
"""How long after the last record of a leader the end of its standbys' streams may
still be its end: a lease and its heartbeat."""


def writable(evidence: Evidence, reigns: Sequence[Reign]) -> tuple[Writable, ...]:
    """The times in which members took writes, in order."""
    found = [
        stretch
        for member in evidence.members
        for whole in _of_member(evidence, member)
        for stretch in _of_use(evidence, _while_its_host_ran(evidence, whole))
    ]
    found += [
        stretch
        for reign in reigns
        if not _has_journal_of(evidence, reign)
        for stretch in writing_of(evidence, reign)
    ]
    return tuple(sorted(found, key=lambda stretch: stretch.since))


@frozen
class Overlap:
    """Two members that took writes at the same time: law 1 did not hold."""

    members: tuple[MemberName, MemberName]
    since: Moment
    until: Moment


def overlaps(stretches: Sequence[Writable]) -> tuple[Overlap, ...]:
    """Times in which two members took writes, as far as somebody saw them end."""
    certain = [one for one in stretches if one.known in ("observed", "fenced")]
    return tuple(
        Overlap((one.member, other.member), other.since, min(one.until, other.until))
        for index, one in enumerate(certain)
        for other in certain[index + 1 :]
        if other.member != one.member and other.since < one.until - CLOCK_ERROR
    )


SAME_BOOT: Seconds = 60.0
"""By which wall and boot clock may move against each other within one boot."""

CLOCK_ERROR: Seconds = 0.05
"""What is so short may be an error of the alignment of clocks."""


def _has_journal_of(evidence: Evidence, reign: Reign) -> bool:
    """Whether the holder's own journal covers the reign, or some of it."""
    ended = evidence.end if reign.ended is None else reign.ended
    return any(
        life.began <= ended and life.last >= reign.began
        for life in evidence.lives.get(reign.holder, ())
    )


def _of_member(evidence: Evidence, member: MemberName) -> Iterator[Writable]:
    """Adjoining stretches are one: a daemon that is started beside a running primary
    finds it running."""
    last: Writable | None = None
    for span in evidence.lane(member, "postgres"):
        if span.state != "primary":
            continue
        stretch = _stretch(evidence, span)
        if last is not None and stretch.since <= last.until:
            stretch = Writable(member, last.since, stretch.until, stretch.known)
        elif last is not None:
            yield last
        last = stretch
    if last is not None:
        yield last


def _of_use(evidence: Evidence, whole: Writable) -> Iterator[Writable]:
    """What of it clients could use: a server may run and stand still."""
    since = whole.since
    for span in evidence.lane(whole.member, "service"):
        if span.state != "silent" or not since < span.since < whole.until:
            continue
        yield Writable(whole.member, since, span.since, "silent")
        since = evidence.end if span.until is None else span.until
    if since < whole.until:
        yield replace(whole, since=since)


def _while_its_host_ran(evidence: Evidence, whole: Writable) -> Writable:
    """An observer that stood still, while another member was elected, did so with all of its
    host; of a daemon of ours the guard tells."""
    if not evidence.tracks[whole.member].is_observed:
        return whole
    for stall in evidence.between(
        whole.since, whole.until, "stall_noticed", member=whole.member
    ):
        began = stall.moment - missing(stall)
        elected = evidence.first(began, stall.moment, "leader_elected")
        if began > whole.since and elected is not None:
            return Writable(whole.member, whole.since, began, "still")
    return whole


def _stretch(evidence: Evidence, span: Span) -> Writable:
    life = evidence.life_at(span.member, span.since)
    if life is None:  # whose beginning is damaged
        until = evidence.end if span.until is None else span.until
        return Writable(span.member, span.since, until, "last_record")
    if span.until is not None and (
        span.until <= life.last or life.life.end == "stopped"
    ):
        return _ended_in_sight(evidence, span, span.until)
    following = evidence.life_after(life)
    if following is not None and _found_running(evidence, following):
        return Writable(span.member, span.since, following.last, "observed")
    until = evidence.end if following is None else following.began
    fenced = _fenced(evidence, span, until)
    if fenced is not None:
        return fenced
    may_go_on = life.life.end == "open" or evidence.tracks[span.member].is_observed
    if following is None and may_go_on and _still_leads(evidence, life):
        return Writable(span.member, span.since, evidence.end, "open")
    streams = _streams_ended(evidence, span, life, until)
    if streams is not None:
        return Writable(span.member, span.since, streams, "standbys")
    beat = _last_beat(evidence, span.member, life.last, until)
    if beat is not None:
        return Writable(span.member, span.since, beat, "last_beat")
    return Writable(span.member, span.since, life.last, "last_record")


def _ended_in_sight(evidence: Evidence, span: Span, until: Moment) -> Writable:
    """A frozen daemon sees the end late; the guard tells when it was."""
    fenced = _fenced(evidence, span, until)
    return fenced or Writable(span.member, span.since, until, "observed")


def _still_leads(evidence: Evidence, life: LifeSpan) -> bool:
    """Whether nobody saw another leader, or none, after the last record."""
    return not any(
        change.since > life.last and change.state not in (life.member, "unknown")
        for other in evidence.members
        for change in evidence.lane(other, "leader")
    )


def _found_running(evidence: Evidence, life: LifeSpan) -> bool:
    """Whether the first thing that this life knows of PostgreSQL is a primary that it
    did not start."""
    for span in evidence.lane(life.member, "postgres"):
        if span.since >= life.began and span.state != "unknown":
            return span.state == "primary"
    return False


def _fenced(evidence: Evidence, span: Span, until: Moment) -> Writable | None:
    """If the guard ended it, as this life or the next one learned.  Whatever it did
    before or after that is another story."""
    for told in evidence.between(
        span.since, evidence.end, "guard_fenced", member=span.member
    ):
        moment = _moment_of_fencing(evidence, span.member, told.data)
        if moment is None or not span.since <= moment <= until:
            continue
        late_by = told.data.get("late_by")
        if isinstance(late_by, int | float) and late_by > LATE:
            return _stood_still(evidence, span, moment - late_by)
        return Writable(span.member, span.since, moment, "fenced")
    return None


def _stood_still(evidence: Evidence, span: Span, due: Moment) -> Writable:
    """The guard did not run when it should have: nothing did on its host, since the daemon
    was absent at the earliest."""
    for stall in evidence.between(
        due, evidence.end, "stall_noticed", member=span.member
    ):
        began = stall.moment - missing(stall)
        if span.since <= began <= due:
            return Writable(span.member, span.since, began, "still")
    return Writable(span.member, span.since, max(span.since, due), "late")


def missing(stall: Happening) -> Seconds:
    """How long the daemon was absent, by its own word."""
    value = stall.data.get("missing", 0.0)
    return float(value) if isinstance(value, int | float) else 0.0


def _moment_of_fencing(
    evidence: Evidence, member: MemberName, told: Mapping[str, object]
) -> Moment | None:
    """The moment of the fencing, from an instant of the boot in which the guard ran."""
    at, wall_us = told.get("at"), told.get("wall_us")
    if not isinstance(at, int | float):
        return None
    life = evidence.lives[member][-1]
    for life in reversed(evidence.lives[member]):
        offset = life.life.wall_offset
        if isinstance(wall_us, int) and abs(wall_us / 1e6 - at - offset) > SAME_BOOT:
            continue
        if life.life.began.at <= at:
            break
    return evidence.clocks.moment(life.life.began._replace(at=float(at)))


def _last_beat(
    evidence: Evidence, member: MemberName, since: Moment, until: Moment
) -> Moment | None:
    """Its guard's, as far as a standby heard one after `since`."""
    heard = []
    for silent in evidence.between(since, until, "leader_fell_silent"):
        life = evidence.life_at(silent.member, silent.moment)
        at = silent.data.get("last_beat_at")
        if silent.data.get("leader") != member or life is None:
            continue
        if isinstance(at, int | float):
            began = life.life.began
            heard.append(evidence.clocks.moment(began._replace(at=float(at))))
    return max((moment for moment in heard if moment > since), default=None)


def _streams_ended(
    evidence: Evidence, span: Span, life: LifeSpan, until: Moment
) -> Moment | None:
    """When the first standby lost its stream.  After the key was gone they follow
    another, and what ends then is not its.  A host without power ends no stream before it
    is back (`until`)."""
    others = [member for member in evidence.members if member != span.member]
    key_gone = min(
        (
            seen.since
            for other in others
            for seen in evidence.lane(other, "leader")
            if seen.since > life.last and seen.state != span.member
        ),
        default=life.last + HEARTBEATS,
    )
    ended = [
        happening.moment
        for happening in evidence.between(
            max(span.since, life.last - 1), min(key_gone, until), "replication_ended"
        )
        if happening.member != span.member
    ]
    return min(ended, default=None)
