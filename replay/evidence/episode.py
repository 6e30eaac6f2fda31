"""An episode: something worth telling beside the outages of writing."""

from collections.abc import Callable, Iterator, Sequence
from typing import Literal

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Evidence, Happening, Moment, Span
from regnal.replay.evidence.reigns import Reign

EpisodeKind = Literal[
    "leader_key_lost",
    "store_outage",
    "replica_lost",
    "replica_rebuilt",
    "daemon_interrupted",
    "stall",
    "clock_stepped",
    "request_failed",
    "switchover_failed",
    "synchronous_changed",
    "commits_waited",
    "paused",
    "cluster_created",
]

TOGETHER: Seconds = 5.0
"""What befalls several members within this time of each other is one episode."""


@frozen
class Episode:
    """Something worth telling beside the outages of writing."""

    kind: EpisodeKind
    weight: Literal["outage", "degraded", "notice"]
    began: Moment
    ended: Moment
    member: MemberName
    members: tuple[MemberName, ...]
    """All that it befell."""

    name: str
    text: str
    """One sentence for people."""


Finder = Callable[[Evidence, Sequence[Reign]], Iterator[Episode]]


def joined(evidence: Evidence, spans: Sequence[Span]) -> Iterator[list[Span]]:
    """Spans that overlap, or nearly do, in one."""
    together: list[Span] = []
    for span in sorted(spans, key=lambda span: span.since):
        if together:
            ended = max(until_of(evidence, one) for one in together)
            if span.since > ended + TOGETHER:
                yield together
                together = []
        together.append(span)
    if together:
        yield together


def until_of(evidence: Evidence, span: Span) -> Moment:
    """When it ended, or the journals do."""
    return evidence.end if span.until is None else span.until


def is_leaving(evidence: Evidence, member: MemberName, moment: Moment) -> bool:
    """Whether the member's daemon was told to end shortly before."""
    told = evidence.last(
        moment - TOGETHER * 2, moment + TOGETHER, "shutdown_requested", member=member
    )
    return told is not None


def episode_at(
    happening: Happening,
    kind: EpisodeKind,
    weight: Literal["outage", "degraded", "notice"],
    text: str,
    *,
    began: Moment | None = None,
) -> Episode:
    """One that ended with this; None: it began with it as well."""
    word = kind.partition("_")[0]
    return Episode(
        kind=kind,
        weight=weight,
        began=happening.moment if began is None else began,
        ended=happening.moment,
        member=happening.member,
        members=(happening.member,),
        name=f"{word}-{happening.member}-{happening.record}",
        text=text,
    )


def names_text(members: Sequence[MemberName]) -> str:
    """`pg1 and pg2`."""
    return " and ".join(members) if len(members) <= 2 else ", ".join(members)
