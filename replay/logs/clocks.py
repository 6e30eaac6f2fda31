"""Clocks: how the times of several logs lie to one another.

A log may have local times without a zone, and hosts' clocks differ.  What is written is
believed as long as no effect comes before its cause: nobody follows a new leader before it
leads, and nobody leads until another does.  A zone that is missing is taken from what two
logs both saw, since zones differ by whole quarters of an hour.
"""

from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from math import inf
from typing import Literal, NamedTuple

from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.replay.logs.members import Voice
from regnal.replay.logs.moments import QUARTER

SAME: Seconds = 1.0
"""So much before its cause an effect may seem to come, for other reasons than clocks."""

NEAR: Seconds = 3.0
"""As far apart two may write down what they saw at the same moment."""

MOST_LANDMARKS = 400
"""The latest of a voice; each is compared with each."""


@frozen
class Clock:
    """How a voice's times become those that are told."""

    ahead: Seconds
    """What is taken off."""

    how: Literal["written", "seen", "assumed"]
    """written: with its zone.  seen: by what others saw, too.  assumed: it has no zone,
    nothing compares, and it is taken for that of the others, or UTC."""


class Landmark(NamedTuple):
    """Something that other logs can show as well."""

    key: tuple[str, str]
    side: Literal["cause", "effect", "same"]
    at: Seconds


def clocks_of(voices: Sequence[Voice]) -> Mapping[tuple[str, str], Clock]:
    """By member and program."""
    links = _links(voices)
    order = sorted(range(len(voices)), key=lambda i: (not _has_zone(voices[i]), i))
    found: dict[int, Clock] = {}
    for first in order:
        if first in found:
            continue
        if _has_zone(voices[first]):
            found[first] = Clock(0.0, "written")
        else:
            found[first] = Clock(_usual_zone(voices, found), "assumed")
        while (other := _nearest(links, found)) is not None:
            found[other] = Clock(_ahead(other, links, found), "seen")
    return {(v.member, v.program): found[i] for i, v in enumerate(voices)}


def _usual_zone(voices: Sequence[Voice], found: Mapping[int, Clock]) -> Seconds:
    """Of the others that write none; UTC, where nothing tells theirs."""
    zones = Counter(
        round(clock.ahead / QUARTER) * QUARTER
        for index, clock in found.items()
        if not _has_zone(voices[index])
    )
    return zones.most_common(1)[0][0] if zones else 0.0


class Link(NamedTuple):
    """What two voices show of how far the clock of one is ahead of the other's."""

    zone: Seconds
    same: Seconds | None
    """By what both saw at the same moment; None: there is no such thing."""

    least: Seconds
    most: Seconds
    """By causes and effects: it cannot be less, or more."""


Links = Mapping[tuple[int, int], Link]
"""From a voice to another one, where anything compares."""


def _links(voices: Sequence[Voice]) -> Links:
    landmarks = [_landmarks(voice) for voice in voices]
    found: dict[tuple[int, int], Link] = {}
    for known, other in permutations(range(len(voices)), 2):
        is_zoned = _has_zone(voices[other]) and _has_zone(voices[known])
        link = _link(landmarks[other], landmarks[known], is_zoned=is_zoned)
        if link is not None:
            found[known, other] = link
    return found


def _nearest(links: Links, found: Mapping[int, Clock]) -> int | None:
    """Of the voices that compare with one that is found, the one that does best."""
    open_ends = [
        (link.same is None, other)
        for (known, other), link in links.items()
        if known in found and other not in found
    ]
    return min(open_ends)[1] if open_ends else None


def _ahead(other: int, links: Links, found: Mapping[int, Clock]) -> Seconds:
    """By the same moments; else as written, unless an effect came before its cause."""
    from_known = [
        (found[known].ahead, link)
        for (known, end), link in links.items()
        if end == other and known in found
    ]
    for ahead, link in from_known:
        if link.same is not None:
            return ahead + link.same
    ahead, link = from_known[0]
    as_written = round((ahead + link.zone) / QUARTER) * QUARTER
    most = min(ahead + link.most for ahead, link in from_known)
    least = max(ahead + link.least for ahead, link in from_known)
    if as_written > most + SAME:
        return most
    return least if as_written < least - SAME else as_written


def _has_zone(voice: Voice) -> bool:
    return all(log.has_zone for log in voice.logs)


def _landmarks(voice: Voice) -> Sequence[Landmark]:
    return deque(_all_landmarks(voice), maxlen=MOST_LANDMARKS)


def _all_landmarks(voice: Voice) -> Iterator[Landmark]:
    leader, led_until, raced_at = "", 0.0, -inf
    for seen in (seen for log in voice.logs for seen in log.sightings):
        match seen.sign:
            case "timeline":
                yield Landmark(("timeline", seen.facts["timeline"]), "cause", seen.at)
            case "new_timeline":
                yield Landmark(("timeline", seen.facts["timeline"]), "effect", seen.at)
            case "postmaster":
                yield Landmark(("process", seen.facts["pid"]), "same", seen.at)
            case "starting":
                yield Landmark(("process", str(seen.pid)), "same", seen.at)
            case "stop_asked" | "demotes":
                yield Landmark(("stops", voice.member), "same", seen.at)
            case "follows_from":
                yield Landmark(("follows", voice.member), "same", seen.at)
            case "promoted_by":
                yield Landmark(("promoted", voice.member), "same", seen.at)
            case "promotes":
                leader = voice.member
                yield Landmark(("promoted", voice.member), "same", seen.at)
                yield Landmark(("leads", voice.member), "cause", seen.at)
                yield Landmark(("takes over", voice.member), "effect", seen.at)
                yield Landmark(("race", voice.member), "same", seen.at)
            case "raced_in_vain" | "unhealthy":
                raced_at = seen.at
            case "leads":
                leader, led_until = voice.member, seen.until
            case "follows" | "turns" if seen.facts["leader"] not in (leader, "None"):
                if seen.at - raced_at < NEAR:
                    yield Landmark(("race", seen.facts["leader"]), "same", raced_at)
                yield Landmark(("follows", voice.member), "same", seen.at)
                if leader:
                    yield Landmark(("leads", seen.facts["leader"]), "effect", seen.at)
                if leader == voice.member:
                    key = ("takes over", seen.facts["leader"])
                    yield Landmark(key, "cause", led_until)
                leader = seen.facts["leader"]


def _link(
    ours: Sequence[Landmark], theirs: Sequence[Landmark], *, is_zoned: bool
) -> Link | None:
    """How far our clock is ahead of theirs; None: nothing was seen by both."""
    by_key: dict[tuple[str, str], list[Landmark]] = {}
    for landmark in theirs:
        by_key.setdefault(landmark.key, []).append(landmark)
    pairs = [(a, b) for a in ours for b in by_key.get(a.key, ()) if _compare(a, b)]
    if not pairs:
        return None
    zone = 0.0
    if not is_zoned:
        zones = Counter(round((a.at - b.at) / QUARTER) for a, b in pairs)
        zone = QUARTER * max(zones, key=lambda zone: (zones[zone], -abs(zone)))
    same = [a.at - b.at for a, b in pairs if a.side == "same"]
    nearest = min(same, key=lambda apart: abs(apart - zone), default=None)
    if nearest is not None and abs(nearest - zone) < NEAR:
        nearest = zone
    close = [
        (a, a.at - b.at) for a, b in pairs if abs(a.at - b.at - zone) < QUARTER / 2
    ]
    return Link(
        zone=zone,
        same=nearest,
        # An effect of ours comes later than its cause of theirs.
        most=min((apart for a, apart in close if a.side == "effect"), default=inf),
        least=max((apart for a, apart in close if a.side == "cause"), default=-inf),
    )


def _compare(a: Landmark, b: Landmark) -> bool:
    sides = {a.side, b.side}
    return a.key == b.key and sides in ({"same"}, {"cause", "effect"})
