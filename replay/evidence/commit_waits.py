"""Episodes in which commits waited: a primary was there, and nobody could write."""

from collections.abc import Collection, Iterator, Sequence
from itertools import groupby, pairwise
from typing import NamedTuple

from regnal.actors.known.standby_names import PLACEHOLDER, parse_standby_names
from regnal.messages.base import LSN, MemberName, Seconds
from regnal.replay.evidence.episode import Episode, names_text
from regnal.replay.evidence.evidence import Evidence, Moment
from regnal.replay.evidence.reigns import Reign
from regnal.replay.evidence.track import Track
from regnal.replay.evidence.writing import writable

LONG_FOR_A_COMMIT: Seconds = 3.0
"""After a promotion, or when a standby takes the place of another, they wait for less."""


class _Wait(NamedTuple):
    """A time in which commits waited."""

    leader: MemberName
    since: Moment
    until: Moment
    standbys: tuple[str, ...]
    """For whom, or after whose loss; in lower case."""

    is_for_them: bool


def commits_waited(evidence: Evidence, reigns: Sequence[Reign]) -> Iterator[Episode]:
    """While the leader's PostgreSQL took writes."""
    stretches = writable(evidence, reigns)
    for wait in (*_for_somebody_to_come(evidence), *_for_the_silent(evidence)):
        for stretch in stretches:
            began, ended = (
                max(wait.since, stretch.since),
                min(wait.until, stretch.until),
            )
            if stretch.member == wait.leader and ended - began >= LONG_FOR_A_COMMIT:
                yield _episode(wait, began, ended)


def _episode(wait: _Wait, began: Moment, ended: Moment) -> Episode:
    leader, names, lasted = wait.leader, names_text(wait.standbys), ended - began
    if wait.is_for_them:
        text = (
            f"commits on {leader} waited up to {lasted:.1f} s for {names}, which "
            "confirmed nothing"
        )
    else:
        lost = f"had lost {names}" if names else "was alone"
        text = f"{leader} {lost}, and its commits waited {lasted:.1f} s for a synchronous standby"
    return Episode(
        kind="commits_waited",
        weight="degraded" if wait.is_for_them else "outage",
        began=began,
        ended=ended,
        member=leader,
        members=(leader, *wait.standbys) if wait.is_for_them else (leader,),
        name=f"commits-{leader}-{round(began)}",
        text=text,
    )


def _for_somebody_to_come(evidence: Evidence) -> Iterator[_Wait]:
    """In strict mode, where no standby is left.  Who never had any is being set up."""
    for leader, track in evidence.tracks.items():
        moments = [evidence.clocks.moment(one.when) for one in track.standby_names]
        former: tuple[str, ...] = ()
        for seen, (since, until) in zip(
            track.standby_names, pairwise([*moments, evidence.end]), strict=True
        ):
            if seen.value != PLACEHOLDER:
                names = parse_standby_names(seen.value)
                former = names.names if names is not None else ()
            elif _knew_others(evidence, leader, since):
                yield _Wait(leader, since, until, former, is_for_them=False)


def _needed(value: str, silent: Collection[str]) -> tuple[str, ...]:
    """Those of the silent ones that commits wait for; none, where enough others confirm."""
    names = parse_standby_names(value)
    if names is None:
        return ()
    missed = tuple(name for name in names.names if name in silent)
    return missed if len(names.names) - len(missed) < names.count else ()


def _knew_others(evidence: Evidence, member: MemberName, moment: Moment) -> bool:
    """Whether it had had a standby, or was one."""
    streamed = [
        span.since
        for span in evidence.lane(member, "replication")
        if span.state == "streaming"
    ]
    received = evidence.tracks[member].received.values()
    streamed += [evidence.clocks.moment(one[0].when) for one in received if one]
    return any(since < moment for since in streamed)


def _for_the_silent(evidence: Evidence) -> Iterator[_Wait]:
    """For standbys that were connected, until they were let go or confirmed again."""
    for leader, track in evidence.tracks.items():
        last: _Wait | None = None
        for when, at_one_look in groupby(track.owed, key=lambda owed: owed.when):
            silent = {owed.standby: owed for owed in at_one_look}
            seen_at = evidence.clocks.moment(when)
            needed, until = _waited_for(evidence, track, silent, seen_at)
            if not needed:
                continue
            # Commits waited at least since the last of them fell silent.
            since = max(
                min(seen_at - owed.lasted, _written_at(evidence, track, owed.flushed))
                for name, owed in silent.items()
                if name in needed
            )
            wait = _Wait(leader, since, until, needed, is_for_them=True)
            if last is not None and since > last.until:
                yield last
            elif last is not None:
                wait = wait._replace(since=last.since)
            last = wait
        if last is not None:
            yield last


def _written_at(evidence: Evidence, track: Track, lsn: LSN) -> Moment:
    """When its WAL had come so far, about: a commit may have come later."""
    for before, after in pairwise(track.positions):
        if before.lsn < lsn < after.lsn:
            share = (lsn - before.lsn) / (after.lsn - before.lsn)
            since, until = (evidence.clocks.moment(p.when) for p in (before, after))
            return since + share * (until - since)
    return evidence.end


def _waited_for(
    evidence: Evidence, track: Track, silent: Collection[str], seen_at: Moment
) -> tuple[tuple[str, ...], Moment]:
    """For which of them commits waited, and until when, as far as that is known then."""
    needed: tuple[str, ...] = ()
    for names in track.standby_names:
        moment = evidence.clocks.moment(names.when)
        if moment > seen_at + SOON:
            break
        before, needed = needed, _needed(names.value, silent)
        if moment > seen_at and before and not needed:
            return before, moment
    return needed, seen_at


SOON: Seconds = 2.0
"""Within which a standby that is silent is let go, if it can be."""
