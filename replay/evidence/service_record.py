"""Read from a primary's record (`ServiceChanged`) when its clients could not commit.

Each change happened between two probes, so a period has a shortest and a longest duration.
A period ends with its daemon's last record: nothing is assumed about the time after it.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby, takewhile
from typing import NamedTuple

from regnal.bridges.service.tracker import PROBE_INTERVAL
from regnal.messages.base import MemberName, Seconds
from regnal.messages.service import ServiceChanged
from regnal.replay.evidence.coverage import MAX_QUIET_TIME
from regnal.replay.evidence.evidence import Evidence, MemberEvent, Timestamp
from regnal.replay.evidence.write_interval import WriteInterval

MAX_UNCERTAINTY: Seconds = 3.0
"""Difference between two bounds up to which they are one figure: a probe at each end."""

MIN_LEAD: Seconds = 0.5
"""Time by which an interruption must precede the end of a primary to be more than its sign."""


class ServicePeriod(NamedTuple):
    """A period in which one state was recorded."""

    event: MemberEvent[ServiceChanged]
    earliest: Timestamp
    """When the former state was last seen."""

    since: Timestamp
    last_seen: Timestamp
    until: Timestamp
    is_over: bool
    """True if the record shows that the primary served clients next."""

    @property
    def is_blocked(self) -> bool:
        change = self.event.content
        is_refused = change.obstacle in (
            "data_directory",
            "server_files",
            "recovery",
            "hang",
        )
        return change.state == "stalled" or is_refused


@dataclass(frozen=True, eq=False)
class Interruption:
    """Consecutive periods in which a running primary was not seen to serve its clients."""

    periods: tuple[ServicePeriod, ...]
    member: MemberName
    earliest: Timestamp
    since: Timestamp
    until: Timestamp
    is_over: bool

    @property
    def shortest(self) -> Seconds:
        """The time for which the record proves that commits or all logins failed."""
        return sum(one.last_seen - one.since for one in self.periods if one.is_blocked)

    @property
    def is_exact(self) -> bool:
        return self.until - self.earliest - self.shortest <= MAX_UNCERTAINTY

    @property
    def standby_wait(self) -> Seconds:
        """The time for which commits waited for standbys."""
        waits = (p for p in self.periods if p.event.content.obstacle == "standbys")
        return sum(one.until - one.since for one in waits)

    @property
    def spares_open_sessions(self) -> bool:
        """True if, for a noticeable part, only new clients are known to have been refused."""
        return any(
            one.event.content.state == "refusing"
            and one.event.content.obstacle != "recovery"
            and one.until - one.since > MAX_UNCERTAINTY
            for one in self.periods
        )

    @property
    def main(self) -> MemberEvent[ServiceChanged]:
        """The change that began the longest period, preferably one that is proven."""
        return max(self.periods, key=lambda p: (p.is_blocked, p.until - p.since)).event


def has_record(evidence: Evidence, member: MemberName, at: Timestamp) -> bool:
    """Return True if the daemon that ran then recorded its service. Observers and releases up to
    0.4.0 do not.
    """
    run = evidence.run_at(member, at)
    return bool(
        run
        and run.last >= at
        and evidence.first(run.started, run.last, ServiceChanged, member=member)
    )


def find_interruptions(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[Interruption]:
    """Yield the interruptions of the interval, and the refusals of only some clients."""
    periods = _list_periods(evidence, interval)
    for (is_unserved, is_refusing), group in groupby(periods, _classify):
        if is_unserved or is_refusing:
            yield _join(tuple(group))


def find_first_interruption(
    evidence: Evidence, interval: WriteInterval
) -> Interruption | None:
    """Return the interruption that lasted from the start of the interval, or None."""
    periods = tuple(takewhile(_is_unserved, _list_periods(evidence, interval)))
    if not periods or periods[0].since > interval.since + MAX_QUIET_TIME:
        return None
    found = _join((periods[0]._replace(earliest=interval.since), *periods[1:]))
    # The probes see the end of a hang or of a crash recovery up to a cycle late.
    is_brief = found.until - interval.since < MAX_UNCERTAINTY
    return None if is_brief and not found.standby_wait else found


def find_last_interruption(
    evidence: Evidence, interval: WriteInterval
) -> Interruption | None:
    """Return the interruption that lasted until the end of the interval, or None."""
    periods = [*takewhile(_is_unserved, reversed(_list_periods(evidence, interval)))]
    if not periods or periods[0].until < interval.until - MAX_QUIET_TIME:
        return None
    found = _join(tuple(reversed(periods)))
    is_brief = found.until - found.since < MIN_LEAD and found.is_exact
    return None if found.is_over or is_brief else found


def _is_unserved(period: ServicePeriod) -> bool:
    """If only the daemon's own login fails, its open session still examines the commits."""
    return period.is_blocked or period.event.content.obstacle == "no_response"


def _classify(period: ServicePeriod) -> tuple[bool, bool]:
    is_unserved = _is_unserved(period)
    return is_unserved, not is_unserved and period.event.content.state == "refusing"


def _join(periods: tuple[ServicePeriod, ...]) -> Interruption:
    first, last = periods[0], periods[-1]
    member = first.event.member
    return Interruption(
        periods, member, first.earliest, first.since, last.until, last.is_over
    )


def _list_periods(evidence: Evidence, interval: WriteInterval) -> list[ServicePeriod]:
    """Return the parts of the recorded periods that lie within the interval."""
    start, end = interval.since, interval.until
    return [
        one._replace(
            earliest=max(one.earliest, start),
            since=max(one.since, start),
            last_seen=min(max(one.last_seen, start), end),
            until=min(one.until, end),
            is_over=one.is_over and one.until <= end,
        )
        for run in evidence.runs.get(interval.member, ())
        if run.started <= end and run.last >= start
        for one in _read_run(evidence, interval.member, run.started, run.last)
        if one.since < end and one.until > start and one.event.content.state != "absent"
    ]


def _read_run(
    evidence: Evidence, member: MemberName, started: Timestamp, last: Timestamp
) -> list[ServicePeriod]:
    """Return the periods of one daemon run. A change that was proven late replaces those that
    were recorded meanwhile, so the changes are read backward.
    """
    periods: list[ServicePeriod] = []
    for event in reversed([*evidence.between(started, last, ServiceChanged)]):
        if event.member != member:
            continue
        change, since = event.content, event.timestamp - event.content.first_seen_ago
        earliest = event.timestamp - (change.former_seen_ago or change.first_seen_ago)
        if not periods:
            periods.append(ServicePeriod(event, earliest, since, last, last, False))
        elif since < (later := periods[-1]).since:
            seen = max(since, later.since if later.is_blocked else later.earliest)
            is_late = later.event.content.obstacle == "no_response"
            if is_late and change.state == "serving" and seen - since < PROBE_INTERVAL:
                # A single response between unanswered probes does not show a usable server.
                periods[-1] = later._replace(earliest=since, since=since)
                continue
            is_over = not _is_unserved(later) and later.event.content.state != "absent"
            periods.append(
                ServicePeriod(event, earliest, since, seen, later.since, is_over)
            )
    return periods[::-1]
