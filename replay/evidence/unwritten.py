"""Unwritten reigns: of leaders whose journals are missing, as the others saw them.

Their host may be away; or another program ran there, which writes no journal.
"""

from collections.abc import Iterator

from regnal.messages.base import Seconds
from regnal.replay.evidence.evidence import Evidence, Moment
from regnal.replay.evidence.reigns import Reign
from regnal.replay.evidence.stretch import Writable


def writing_of(evidence: Evidence, reign: Reign) -> Iterator[Writable]:
    """The times in which it took writes, by all that the others saw."""
    if not _was_lost_before_its_promotion(evidence, reign):
        yield from _without_interruptions(evidence, _whole(evidence, reign))


def _was_lost_before_its_promotion(evidence: Evidence, reign: Reign) -> bool:
    """Whether it had the lease, and the next timeline is another's all the same."""
    if reign.ended is None:
        return False
    before = evidence.last_sign(reign.holder, reign.began)
    last = evidence.last_sign(reign.holder, reign.ended)
    if before is None or last is None or "primary" in (before.role, last.role):
        return False
    return evidence.next_promoted(reign.began) not in (None, reign.holder)


def _whole(evidence: Evidence, reign: Reign) -> Writable:
    since = _promoted(evidence, reign)
    if reign.ended is None:
        return Writable(reign.holder, since, evidence.end, "open")
    stopping, streams = stopping_at(evidence, reign), _streams_lost(evidence, reign)
    back = _back_at(evidence, Writable(reign.holder, since, reign.ended, "key"))
    if back is not None and streams is not None and streams < back:
        streams = None  # of a trouble that was over
    if stopping is not None and (streams is None or stopping < streams):
        return Writable(reign.holder, since, max(since, stopping), "last_sign")
    if streams is not None:
        return Writable(reign.holder, since, max(since, streams), "standbys")
    lived = lived_until(evidence, reign)
    if lived is not None:
        ran = since if back is None else _ran_until(evidence, back, reign.ended)
        return Writable(reign.holder, since, max(ran, lived), "last_sign")
    return Writable(reign.holder, since, reign.ended, "key")


def _back_at(evidence: Evidence, whole: Writable) -> Moment | None:
    """When its primary ran again after an interruption; None: there was none, or it said
    later that it runs no more."""
    last = evidence.last_sign(whole.member, whole.until)
    if last is None or (last.role, last.state) != ("primary", "running"):
        return None
    return max((back for _, back in _interruptions(evidence, whole)), default=None)


def _ran_until(evidence: Evidence, back: Moment, ended: Moment) -> Moment:
    """At least: when the last standby streamed from it again."""
    resumed = (
        span.since
        for member in evidence.members
        for span in evidence.lane(member, "replication")
        if span.state == "streaming" and back < span.since < ended
    )
    return max(resumed, default=back)


def _without_interruptions(evidence: Evidence, whole: Writable) -> Iterator[Writable]:
    """Its PostgreSQL may have been started again under the same leader key: then it said so
    of itself, and the streams from it ended meanwhile."""
    since = whole.since
    for ended, back in _interruptions(evidence, whole):
        if since < ended < back <= whole.until:
            yield Writable(whole.member, since, ended, "standbys")
            since = back
    yield Writable(whole.member, since, whole.until, whole.known)


def _interruptions(
    evidence: Evidence, whole: Writable
) -> Iterator[tuple[Moment, Moment]]:
    """When the streams ended, and when it ran again."""
    away: Moment | None = None
    ran = whole.since
    for sign in evidence.published.get(whole.member, ()):
        if not whole.since < sign.moment <= whole.until:
            continue
        if sign.state != "running":
            away = sign.moment if away is None else away
        elif away is not None:
            streams = evidence.first(
                max(ran, away - PUBLISHED_WITHIN), sign.moment, "replication_ended"
            )
            if streams is not None:
                yield min(away, streams.moment), sign.moment
            away = None
        if sign.state == "running" and sign.lsn is not None:  # it answered then
            ran = sign.moment


PUBLISHED_WITHIN: Seconds = 10.0
"""After which a member shows that its PostgreSQL is not as it was: a heartbeat."""


def _promoted(evidence: Evidence, reign: Reign) -> Moment:
    """When it took writes, by its own word; it may have had the key for a while."""
    ended = evidence.end if reign.ended is None else reign.ended
    told = evidence.promoted_at(reign.holder, reign.began, ended)
    if told is not None:
        return told
    before = evidence.last_sign(reign.holder, reign.began)
    if before is None or before.role == "primary":
        return reign.began
    for sign in evidence.published[reign.holder]:
        if reign.began <= sign.moment <= ended and sign.role == "primary":
            return sign.moment
    return reign.began


def stopping_at(evidence: Evidence, reign: Reign) -> Moment | None:
    """When the leader published that it stops its PostgreSQL, and then let its key go;
    None: it did not."""
    if reign.ended is None:
        return None
    sign = evidence.last_sign(reign.holder, reign.ended)
    if sign is None or sign.state not in STOPPING or sign.moment < reign.began:
        return None
    for earlier in reversed(evidence.published[reign.holder]):
        if earlier.moment <= sign.moment and earlier.state in STOPPING:
            sign = earlier
        elif earlier.moment < sign.moment:
            break
    # After a crash it is stopped, too, and was never stopping.
    return sign.moment if sign.state == "stopping" else None


STOPPING = ("stopping", "stopped")
"""States of a member whose PostgreSQL is stopped in order (docs/contracts.md 1.1)."""


def lived_until(evidence: Evidence, reign: Reign) -> Moment | None:
    """When its daemon renewed its keys last, or was heard last by those who took over before
    they expired; None: neither.  What it published may have been noted later than it was
    seen."""
    if reign.ended is None:
        return None
    heard = _heard_until(evidence, reign)
    if heard is not None:
        return heard
    lease = next(
        (
            float(ttl)
            for member in evidence.members
            if (ttl := evidence.settings(member, reign.ended).get("ttl"))
        ),
        DEFAULT_TTL,
    )
    has_left = any(
        gone.data.get("member") == reign.holder
        for gone in evidence.between(
            reign.ended - TOGETHER, reign.ended + TOGETHER, "member_left"
        )
    )
    # In some stores a member's own key outlives its lease.
    was_there = any(
        reign.ended - lease / 2 < sign.moment < reign.ended + TOGETHER
        for sign in evidence.published.get(reign.holder, ())
    )
    is_known = reign.holder in evidence.published
    if has_left or (is_known and not was_there):
        return reign.ended - lease
    return None


def _heard_until(evidence: Evidence, reign: Reign) -> Moment | None:
    """None: nobody took over from it for its silence."""
    assert reign.ended is not None
    due = evidence.last(reign.ended - TOGETHER, reign.ended, "takeover_due")
    if due is None or due.data.get("leader") != reign.holder:
        return None
    silent = evidence.last(due.moment - DEFAULT_TTL, due.moment, "leader_fell_silent")
    if silent is None or silent.data.get("revision") != due.data.get("revision"):
        return None
    allowed = evidence.settings(silent.member, silent.moment).get("takeover_after")
    return silent.moment - float(allowed or TAKEOVER_AFTER)


TAKEOVER_AFTER: Seconds = 2.0
"""What new clusters have."""

DEFAULT_TTL: Seconds = 30.0

TOGETHER: Seconds = 3.0
"""Within which two keys of one member expire that were renewed together."""


def _streams_lost(evidence: Evidence, reign: Reign) -> Moment | None:
    """When standbys lost the streams that they did not get back from this leader, or
    after its last sign of life.

    One that had lost its own long before tells nothing, if others still streamed.
    """
    assert reign.ended is not None
    if _heard_until(evidence, reign) is not None:
        return None  # the standbys ended them
    lived = lived_until(evidence, reign)
    lost, is_streamed_from = [], False
    for member in evidence.members:
        at = [s for s in evidence.lane(member, "replication") if s.since < reign.ended]
        ended = [span.since for span in at if span.state == "ended"]
        is_lost = bool(at) and at[-1].state == "ended"
        if ended and (is_lost or (lived is not None and ended[-1] > lived)):
            lost.append(ended[-1])
        is_streamed_from |= bool(at) and at[-1].state == "streaming"
    if is_streamed_from and lived is not None:
        lost = [moment for moment in lost if moment >= lived]
    latest = max(lost, default=0.0)
    return min((one for one in lost if one > latest - TOGETHER), default=None)
