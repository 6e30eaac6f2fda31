"""Outages: where the writing of one member ends, and that of the next begins."""

from collections.abc import Iterator, Sequence

from regnal.messages.base import MemberName, Seconds, Timeline
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Moment
from regnal.replay.logs.chronicle import Chronicle
from regnal.replay.logs.ending import HOW, LONGEST_PROMOTION, Change, Known, ended
from regnal.replay.logs.writing import Stretch, stretches_of


@frozen
class Outage:
    """A time in which nobody took writes, as far as the logs show."""

    before: Stretch
    after: Stretch | None
    """None: nobody, to the end of the logs."""

    since: Moment
    until: Moment
    known: Known
    how: str
    """How its two ends are known."""

    both: Seconds = 0.0
    """For so long two members took writes."""

    @property
    def former(self) -> MemberName:
        return self.before.member

    @property
    def successor(self) -> MemberName | None:
        return None if self.after is None else self.after.member

    @property
    def seconds(self) -> Seconds:
        return max(0.0, self.until - self.since)

    def timeline(self, chronicle: Chronicle) -> Timeline | None:
        """Which the successor began; None: no log has it."""
        begun = chronicle.last(
            self.until - LONGEST_PROMOTION,
            self.until,
            "timeline",
            member=self.successor,
        )
        return None if begun is None else int(begun.facts["timeline"])

    @property
    def has_changed(self) -> bool:
        """Whether another member leads now."""
        return self.successor not in (None, self.former)


def outages_of(chronicle: Chronicle) -> tuple[Outage, ...]:
    """In their order."""
    return tuple(_outages(chronicle, stretches_of(chronicle)))


def _outages(chronicle: Chronicle, stretches: Sequence[Stretch]) -> Iterator[Outage]:
    before = _before_all(chronicle, stretches[0]) if stretches else None
    for stretch in stretches:
        if (
            before is not None
            and _follows(before, stretch)
            and not _is_between_logs(chronicle, before, stretch)
        ):
            yield _between(chronicle, before, stretch)
        if before is None or stretch.until >= before.until or stretch.is_seen:
            before = stretch
    if (
        before is not None
        and before.end in ("stopped", "crashed", "demoted")
        and before.until >= max(stretch.until for stretch in stretches)
    ):
        yield Outage(
            before,
            None,
            since=before.until,
            until=max(chronicle.end, before.until),
            known="at_least",
            how=f"from: {HOW[before.end]}; to: the logs end",
        )


def _before_all(chronicle: Chronicle, first: Stretch) -> Stretch | None:
    """Who led when the logs begin, which may be in the middle of it: the member that the
    others did not reach, when they asked for the key.  None: nothing tells."""
    if not first.was_promoted:
        return None
    for event in chronicle.between(first.since - AROUND, first.since, "unreached"):
        if event.facts["member"] != first.member:
            moment = event.moment
            return Stretch(event.facts["member"], moment, moment, is_known=False)
    return None


def _follows(before: Stretch, after: Stretch) -> bool:
    """Whether writing began anew, and the log does not just begin."""
    return after.is_seen or after.member != before.member


HOLE: Seconds = 600.0
"""If no log says anything for so long, it is the logs that end and begin."""


def _is_between_logs(chronicle: Chronicle, before: Stretch, after: Stretch) -> bool:
    """Whether what happened there is in no log that was given."""
    last = before.until
    for event in chronicle.between(before.until, after.since):
        if event.moment - last > HOLE:
            return True
        last = max(last, event.until)
    return after.since - last > HOLE


AROUND: Seconds = 300.0


def _between(chronicle: Chronicle, before: Stretch, after: Stretch) -> Outage:
    around = chronicle.within(before.until - AROUND, after.since + AROUND)
    end = ended(Change(around, before, after))
    # Of a successor without a log it is only known when others saw it lead.
    known = end.known if after.is_known else "at_most"
    return Outage(
        before,
        after,
        since=min(end.at, after.since),
        until=after.since,
        known=known,
        how=f"from: {end.how}; to: {_began(chronicle, after)}",
        both=max(0.0, end.at - after.since) if after.is_known else 0.0,
    )


def _began(chronicle: Chronicle, after: Stretch) -> str:
    if after.member in chronicle.with_server_log:
        return "the next PostgreSQL took writes"
    return "the next one led, by its daemon's word"
