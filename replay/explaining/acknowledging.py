"""Whether clients had been told of transactions that the new leader lacks.

In synchronous mode a commit is acknowledged when the standbys have it for which it waits.
So what the new leader lacks was acknowledged to nobody if no commit went on without it;
else whoever else confirmed it tells, if that is known.
"""

from collections.abc import Iterator
from typing import Literal

from regnal.actors.known.standby_names import (
    PLACEHOLDER,
    StandbyNames,
    parse_standby_names,
)
from regnal.messages.base import LSN
from regnal.messages.frozen import frozen, replace
from regnal.messages.sender_names import sender_key
from regnal.replay.evidence.evidence import Moment
from regnal.replay.evidence.track import NamesSeen
from regnal.replay.explaining.look import Look


@frozen
class Acknowledged:
    """How many of the lost transactions clients had been told of."""

    count: Literal["none", "some", "all", "unknown"]
    by: tuple[str, ...] = ()
    """Standbys that had confirmed them, so that clients were told."""

    is_unprotected: bool = False
    """Whether commits waited for no standby, in synchronous mode."""

    @property
    def reason(self) -> str:
        """Why clients had been told, as the end of a sentence; empty: no reason is needed."""
        if self.by:
            return f", since {' and '.join(self.by)} had confirmed them"
        return ": commits waited for no standby" if self.is_unprotected else ""


ALONE = Acknowledged("all")
UNPROTECTED = Acknowledged("all", is_unprotected=True)
NONE = Acknowledged("none")
UNKNOWN = Acknowledged("unknown")


def acknowledged(look: Look, switch: LSN | None, end: LSN | None) -> Acknowledged:
    """Of what the former leader wrote from where the new one left its history, up to its
    last transaction."""
    if look.settings.get("synchronous_mode") in (None, "off"):
        return ALONE
    if switch is None or end is None:
        return UNKNOWN
    found = [_by(look, seen, switch, end) for seen in _in_force(look, switch, end)]
    if not found:
        return UNKNOWN
    if all(one.count == found[-1].count for one in found):
        return found[-1]
    told = [one for one in found if one.count in ("some", "all")]
    return replace(told[-1], count="some") if told else UNKNOWN


def _in_force(look: Look, switch: LSN, end: LSN) -> Iterator[NamesSeen]:
    """For whom commits waited while that was written."""
    track = look.evidence.tracks.get(look.member)
    seen = [
        one
        for one in (track.standby_names if track is not None else ())
        if look.evidence.clocks.moment(one.when) <= look.ended_writing
    ]
    before = [one for one in seen if one.lsn <= switch]
    yield from before[-1:]
    yield from (one for one in seen if switch < one.lsn < end)


def _by(look: Look, seen: NamesSeen, switch: LSN, end: LSN) -> Acknowledged:
    """Where commits waited for these."""
    value = parse_standby_names(seen.value)
    if value is None:
        return UNKNOWN
    if not seen.commits_wait or not value.count:
        return UNPROTECTED
    others = _others(look, value)
    if len(others) < value.count:
        return NONE  # not without the new leader, or not at all
    confirmed = {name: confirmed_by(look, name) for name in others}
    upto = sorted(confirmed.values(), reverse=True)[value.count - 1]
    if upto > switch:
        had = tuple(name for name in others if confirmed[name] > switch)
        return Acknowledged("all" if upto >= end else "some", had)
    silent = [name for name in others if not _had_no_more(look, name)]
    return NONE if len(silent) < value.count else UNKNOWN


def _others(look: Look, value: StandbyNames) -> tuple[str, ...]:
    """Who could let a commit go on without the new leader."""
    track = look.evidence.tracks.get(look.member)
    names = value.names
    if value.everybody and track is not None:
        names = tuple(sorted({sender_key(name) for name in track.received}))
    successor = sender_key(look.gap.successor or "")
    return tuple(name for name in names if name not in (successor, PLACEHOLDER))


def confirmed_by(look: Look, name: str) -> LSN:
    """How far it is known to have confirmed the former leader's WAL."""
    track = look.evidence.tracks.get(look.member)
    received = track.received.items() if track is not None else ()
    return max(
        (
            position.lsn
            for sender, positions in received
            for position in positions
            if sender_key(sender) == name
            and look.evidence.clocks.moment(position.when) <= look.ended_writing
        ),
        default=0,
    )


def _had_no_more(look: Look, name: str) -> bool:
    """Whether it went on from where the new leader did, and nothing of its own was taken
    from it."""
    evidence = look.evidence
    member = next((m for m in evidence.members if sender_key(m) == name), None)
    if member is None:
        return False
    streaming = [
        span.since
        for span in evidence.lane(member, "replication")
        if span.state == "streaming" and span.since >= look.end
    ]
    streaming += _seen_by_the_new_leader(look, name)
    if not streaming:
        return False
    taken = evidence.between(
        look.ended_writing,
        min(streaming),
        "postgres_rewound",
        "postgres_cloned",
        "divergence_checked",
        member=member,
    )
    return all(one.data.get("verdict") == "can_follow" for one in taken)


def _seen_by_the_new_leader(look: Look, name: str) -> list[Moment]:
    """When it confirmed WAL to who leads now: it may have changed over too fast for
    anybody to see its stream end."""
    track = look.evidence.tracks.get(look.gap.successor or "")
    received = track.received.items() if track is not None else ()
    moments = [
        look.evidence.clocks.moment(position.when)
        for sender, positions in received
        if sender_key(sender) == name
        for position in positions
    ]
    return [moment for moment in moments if moment >= look.end]
