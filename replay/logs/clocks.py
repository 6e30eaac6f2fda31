"""Estimate the time zones of logs, and the clock offsets between members.

A log may use local time without a zone. The zone is inferred from events that two logs
share, because zones differ by multiples of 15 minutes.

The programs of one member share a clock, so only whole members are corrected beyond
that. A correction needs a contradiction about one identified promotion, and only the
number of its timeline identifies a promotion. Member names do not: in excerpts, a line
about one promotion of a member cannot be distinguished from a line about the next.
"""

from bisect import bisect
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import islice, permutations, product
from math import inf, remainder
from typing import Literal, NamedTuple

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.replay.logs.members import LogSource
from regnal.replay.logs.timestamps import MAX_ZONE, QUARTER_HOUR, UTC_OFFSETS

ORDER_TOLERANCE: Seconds = 2.0
"""Time by which an effect may appear to precede its cause without implying clock skew."""

SAME_EVENT_TOLERANCE: Seconds = 3.0
"""Maximum difference between the timestamps that two logs give to the same event."""

MAX_REACTION: Seconds = 60.0
"""Maximum time between a promotion and another member's line about it."""

MAX_LANDMARKS = 400
"""Number of most recent `Landmark` events kept per log source. It is limited because
they are compared pairwise.
"""


@frozen
class LogClock:
    """The correction that converts a log source's timestamps to the report's time."""

    zone: Seconds
    """The UTC offset of timestamps that state none."""

    origin: Literal["written", "seen", "assumed"]
    """How the zone was determined.

    - `written`: the log states its time zone.
    - `seen`: the zone was derived from events shared with other logs.
    - `assumed`: the log has neither, so the zone of the other logs, or UTC, is used.
    """

    skew: Seconds = 0.0
    """Seconds by which the member's clock is ahead of the others."""

    disputed_with: MemberName | None = None
    """The member whose clock may be the wrong one instead, if the logs do not settle that."""

    @property
    def ahead(self) -> Seconds:
        """Seconds to subtract from each timestamp."""
        return self.zone + self.skew


class Landmark(NamedTuple):
    """An event that can be matched with the same event, its cause or its effect in
    another log.
    """

    key: tuple[str, str]
    side: Literal["cause", "effect", "same"]
    at: Seconds


def align_log_clocks(
    sources: Sequence[LogSource],
) -> Mapping[tuple[str, str], LogClock]:
    """Return the clock correction for each log source, keyed by (member, program)."""
    landmarks = [
        deque(_generate_landmarks(source), maxlen=MAX_LANDMARKS) for source in sources
    ]
    clocks = _find_zones(sources, landmarks)
    by_member: dict[MemberName, list[Landmark]] = {}
    for index, source in enumerate(sources):
        by_member.setdefault(source.member, []).extend(
            one._replace(at=one.at - clocks[index].zone) for one in landmarks[index]
        )
    started = Counter(
        one.key
        for own in by_member.values()
        for one in own
        if one.key[0] == "timeline" and one.side == "cause"
    )
    links = _link_members(
        {
            member: _identify_promotions([one for one in own if started[one.key] < 2])
            for member, own in by_member.items()
        }
    )
    conflicts = Counter(one for (one, _), link in links.items() if link.correct(0.0))
    terms = _find_terms(sources, clocks)
    # Of two members that disagree, the one that contradicts more members is corrected. In a tie,
    # the correction with fewer simultaneous leaders is the likelier one.
    skews = min(
        (
            _find_skews(sorted(members, key=conflicts.__getitem__), links)
            for members in (by_member, reversed(by_member))
        ),
        key=lambda skews: _count_overlaps(terms, skews),
    )
    disputes = {
        one: other
        for (one, other), link in links.items()
        if link.correct(0.0) and skews[one] and conflicts[one] == conflicts[other]
    }
    return {
        (source.member, source.program): replace(
            clocks[i],
            skew=skews[source.member],
            disputed_with=disputes.get(source.member),
        )
        for i, source in enumerate(sources)
    }


def _generate_landmarks(source: LogSource) -> Iterator[Landmark]:
    member, leader, last_cycle = source.member, "", -inf
    for seen in (seen for log in source.logs for seen in log.occurrences):
        match seen.kind:
            case "timeline":
                yield Landmark(("timeline", seen.facts["timeline"]), "cause", seen.at)
            case "new_timeline":
                yield Landmark(("timeline", seen.facts["timeline"]), "effect", seen.at)
            case "postmaster":
                yield Landmark(("process", seen.facts["pid"]), "same", seen.at)
            case "starting":
                yield Landmark(("process", str(seen.pid)), "same", seen.at)
            case "stop_asked" | "demotes" | "key_lost":
                yield Landmark(("stops", member), "same", seen.at)
            case "follows_from":
                yield Landmark(("follows", member), "same", seen.at)
            case "promoted_by":
                yield Landmark(("promoted", member), "same", seen.at)
            case "promotes":
                leader = member
                yield Landmark(("promoted", member), "same", seen.at)
                yield Landmark(("leads", member), "cause", seen.at)
            case "ready":
                yield Landmark(("recovery ends", member), "effect", seen.at)
            case "reached" if seen.facts.get("role") == "replica":
                key = ("recovery ends", seen.facts["member"])
                yield Landmark(key, "cause", seen.at)
            case "leads":
                leader, last_cycle = member, seen.until
            case "follows" | "turns":
                named = seen.facts.get("leader", "None")
                # A member that was down learns of a promotion at an unrelated time.
                was_running = seen.at - last_cycle < QUARTER_HOUR / 2
                last_cycle = seen.until
                if named in (leader, "None"):
                    continue
                yield Landmark(("follows", member), "same", seen.at)
                if leader and was_running:
                    yield Landmark(("leads", named), "effect", seen.at)
                leader = named
            case _:
                pass


def _pair(
    first: Sequence[Landmark], second: Sequence[Landmark]
) -> Iterator[tuple[Landmark, Seconds]]:
    """Yield each landmark of `first` with its distance from each match in `second`."""
    by_key: dict[tuple[str, str], list[Landmark]] = {}
    for landmark in second:
        by_key.setdefault(landmark.key, []).append(landmark)
    for a in first:
        for b in by_key.get(a.key, ()):
            if {a.side, b.side} in ({"same"}, {"cause", "effect"}):
                yield a, a.at - b.at


def _find_zones(
    sources: Sequence[LogSource], landmarks: Sequence[Sequence[Landmark]]
) -> Mapping[int, LogClock]:
    found = {
        index: LogClock(0.0, "written")
        for index, source in enumerate(sources)
        if all(log.has_zone for log in source.logs)
    }
    while pending := [index for index in range(len(sources)) if index not in found]:
        for index in pending:
            votes = Counter(
                zone + clock.zone
                for known, clock in found.items()
                for zone in _vote_for_zones(
                    landmarks[index],
                    landmarks[known],
                    is_same_host=sources[index].member == sources[known].member,
                )
            )
            votes.update(
                zone + clock.zone
                for known, clock in found.items()
                for zone in _vote_by_position(sources[index], sources[known])
            )
            if votes:
                zone = max(votes, key=lambda zone: (votes[zone], -abs(zone)))
                found[index] = LogClock(zone, "seen")
                break
        else:
            zone = _assume_zone(sources[pending[0]], sources, found)
            found[pending[0]] = LogClock(zone, "assumed")
    return found


def _vote_for_zones(
    first: Sequence[Landmark], second: Sequence[Landmark], *, is_same_host: bool
) -> Iterator[Seconds]:
    """Yield the zone difference for each pair of landmarks that may be one event."""
    step = QUARTER_HOUR if is_same_host else 2 * QUARTER_HOUR
    tolerance = SAME_EVENT_TOLERANCE if is_same_host else MAX_REACTION
    for _, difference in _pair(first, second):
        zone = round(difference / step) * step
        if abs(zone) in UTC_OFFSETS and abs(difference - zone) < tolerance:
            yield zone


def _vote_by_position(first: LogSource, second: LogSource) -> Iterator[Seconds]:
    """Yield the zone difference between neighboring lines of two programs that write to
    one file.
    """
    for one, other in product(first.logs[-MAX_PARTS:], second.logs[-MAX_PARTS:]):
        if (one.name, one.host) != (other.name, other.host):
            continue
        lines = [seen.line for seen in other.occurrences]
        for seen in islice(one.occurrences, MAX_LANDMARKS):
            index = bisect(lines, seen.line)
            if not one.host and index in (0, len(lines)):
                continue  # The two logs may have been concatenated.
            neighbor = other.occurrences[max(0, index - 1)]
            difference = seen.at - (neighbor.until if index else neighbor.at)
            step = 2 * QUARTER_HOUR
            if (
                abs(difference) < MAX_ZONE
                and abs(remainder(difference, step)) < MAX_REACTION
            ):
                yield round(difference / step) * step


MAX_PARTS = 20
"""Number of logs of each source that are compared pairwise."""


def _assume_zone(
    source: LogSource, sources: Sequence[LogSource], found: Mapping[int, LogClock]
) -> Seconds:
    """Return the first zone, among those of the other logs and UTC, in which the source
    covers the same period as another log.
    """
    zones = [clock.zone for clock in found.values() if clock.origin != "written"]
    zones += [0.0, *(log.zone for index in found for log in sources[index].logs)]
    periods = [
        (log.occurrences[0].at - clock.zone, log.last_logged_at - clock.zone)
        for index, clock in found.items()
        for log in sources[index].logs
    ]
    since = min(log.occurrences[0].at for log in source.logs)
    until = max(log.last_logged_at for log in source.logs)

    for zone in dict.fromkeys(zones):
        if any(
            max(a - until + zone, since - zone - b) < MAX_REACTION for a, b in periods
        ):
            return zone
    return zones[0]


def _identify_promotions(landmarks: Sequence[Landmark]) -> Sequence[Landmark]:
    """Return the landmarks that belong to exactly one timeline, keyed by its number."""
    timelines = [one for one in landmarks if one.key[0] == "timeline"]
    found = list(timelines)
    for one in (one for one in landmarks if one.key[0] == "recovery ends"):
        # A member saw the successor as a standby before it learned of the timeline.
        sign = 1 if one.side == "cause" else -1
        near = [t for t in timelines if 0 <= sign * (t.at - one.at) < MAX_REACTION]
        # Two members can start a timeline of the same number.
        is_successor = one.side == "effect" or any(
            other.key == ("leads", one.key[1]) and 0 <= other.at - one.at < MAX_REACTION
            for other in landmarks
        )
        if len(near) == 1 and is_successor:
            key = (f"recovery of {one.key[1]} ends", near[0].key[1])
            found.append(one._replace(key=key))
    counts = Counter(one.key for one in found)
    return [one for one in found if counts[one.key] == 1]


class OffsetEvidence(NamedTuple):
    """The bounds for how far one member's clock is ahead of another's."""

    lower: Seconds
    upper: Seconds

    def correct(self, offset: Seconds) -> Seconds:
        """Return the offset nearest to `offset` that agrees with the evidence."""
        if offset > self.upper + ORDER_TOLERANCE:
            return self.upper
        return self.lower if offset < self.lower - ORDER_TOLERANCE else offset


OffsetEvidenceMap = Mapping[tuple[MemberName, MemberName], OffsetEvidence]
"""Offset evidence for each ordered pair of members whose evidence is consistent."""


def _link_members(
    landmarks: Mapping[MemberName, Sequence[Landmark]],
) -> OffsetEvidenceMap:
    return {
        (one, other): link
        for one, other in permutations(landmarks, 2)
        if (link := _estimate_offset(landmarks[one], landmarks[other])) is not None
    }


class _Term(NamedTuple):
    """A period in which a member logged that it was the leader."""

    member: MemberName
    since: Seconds
    until: Seconds


def _find_terms(
    sources: Sequence[LogSource], clocks: Mapping[int, LogClock]
) -> Sequence[_Term]:
    terms = [
        _Term(source.member, seen.at - clocks[i].zone, seen.until - clocks[i].zone)
        for i, source in enumerate(sources)
        for log in source.logs
        for seen in log.occurrences
        if seen.kind in ("leads", "promotes")
    ]
    return sorted(terms, key=lambda term: term.since)[-MAX_LANDMARKS:]


def _count_overlaps(terms: Sequence[_Term], skews: Mapping[MemberName, Seconds]) -> int:
    """Return the number of terms that would begin during a term of another member."""
    if not any(skews.values()):
        return 0
    return sum(
        one.since <= other.since - skews[other.member] + skews[one.member] < one.until
        for one, other in permutations(terms, 2)
        if one.member != other.member
    )


def _find_skews(
    members: Sequence[MemberName], links: OffsetEvidenceMap
) -> Mapping[MemberName, Seconds]:
    """Return each member's skew. Of two members that disagree, the later one is corrected."""
    skews: dict[MemberName, Seconds] = {}
    for member in members:
        skew = 0.0
        for other, ahead in skews.items():
            if (member, other) in links:
                skew = ahead + links[member, other].correct(skew - ahead)
        skews[member] = skew
    return skews


def _estimate_offset(
    first: Sequence[Landmark], second: Sequence[Landmark]
) -> OffsetEvidence | None:
    """Estimate how far the clock of `first` is ahead of `second`. Return None if the
    landmarks contradict each other.
    """
    pairs = [(a.side, d) for a, d in _pair(first, second) if abs(d) < QUARTER_HOUR / 2]
    # An effect in `first` must come after its cause in `second`.
    upper = min((d for side, d in pairs if side == "effect"), default=inf)
    lower = max((d for side, d in pairs if side == "cause"), default=-inf)
    return None if lower > upper else OffsetEvidence(lower, upper)
