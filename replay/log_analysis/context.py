"""The queries with which the symptoms of one outage are extracted from logs."""

from dataclasses import dataclass
from functools import cached_property

from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP, LogGap, find_log_gap
from regnal.replay.log_analysis.outage_start import LOGGED_ENDS, LONGEST_TTL, TOLERANCE
from regnal.replay.log_analysis.outages import LogOutage
from regnal.replay.logs.kinds import DEMOTION_KINDS, Kinds, LogKind
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

CAUSE_WINDOW: Seconds = 30.0
"""How far before an outage to search the logs for its cause."""

DETECTION_DELAY: Seconds = 5.0

RESTART_WINDOW: Seconds = 3600.0
"""How far after an outage to search for lines that a restarted program logged about it."""

DAEMON_ALIVE_KINDS: Kinds = (
    *("leads", "follows", "turns", "stopped_postgres", "store_away", "starts"),
    *("starts_primary", "postgres_silent", "gives_up"),
)
"""Message kinds which show that a daemon is running or has just started."""


@dataclass(frozen=True)
class LogOutageContext:
    """One outage together with the log events, and queries about it."""

    log_timeline: LogTimeline
    outage: LogOutage

    @property
    def former(self) -> MemberName:
        return self.outage.former

    @property
    def started(self) -> Timestamp:
        """Start of the search range. Earlier events belong to another incident."""
        before = self.outage.before
        since = min(self.outage.since, before.until) - CAUSE_WINDOW
        return max(since, before.since if before.is_start_logged else before.not_before)

    @property
    def ended(self) -> Timestamp:
        """End of the search range. A later event is a consequence, not a cause."""
        before = self.outage.before
        if before.end in LOGGED_ENDS:
            return before.until + TOLERANCE
        return min(self.outage.until, before.until + LONGEST_TTL)

    def of_former(self, *kinds: LogKind) -> tuple[TimedLogEvent, ...]:
        """Return the former leader's events with one of `kinds` in the search range."""
        return tuple(
            self.log_timeline.between(
                self.started, self.ended, *kinds, member=self.former
            )
        )

    def first_of_former(self, *kinds: LogKind) -> TimedLogEvent | None:
        return next(iter(self.of_former(*kinds)), None)

    def first_after(self, *kinds: LogKind) -> TimedLogEvent | None:
        """Return the former leader's first event with one of `kinds` after the outage
        began, and before it is back in the cluster.
        """
        since = min(self.outage.since, self.outage.before.until)
        for event in self.log_timeline.between(
            since,
            since + RESTART_WINDOW,
            *kinds,
            "promotes",
            "ready",
            "follows",
            member=self.former,
        ):
            if event.kind in kinds and event.timestamp >= since:
                return event
            if event.kind not in kinds and event.timestamp > self.outage.before.until:
                break
        return None

    def of_others(self, *kinds: LogKind) -> tuple[TimedLogEvent, ...]:
        """Return the other members' events with one of `kinds` around the outage."""
        since = max(self.started, self.outage.since - MAX_CYCLE_GAP)
        return tuple(
            event
            for event in self.log_timeline.between(
                since, self.outage.until + TOLERANCE, *kinds
            )
            if event.member != self.former
        )

    def about_former(self, kind: LogKind) -> TimedLogEvent | None:
        """Return the first event of `kind` in which another member names the former
        leader.
        """
        named = (e for e in self.of_others(kind) if e.facts["member"] == self.former)
        return next(named, None)

    @cached_property
    def demotion(self) -> TimedLogEvent | None:
        """The line in which the former leader's daemon demotes PostgreSQL, or None."""
        found = self.of_former(*DEMOTION_KINDS, "key_lost")
        late = self.first_after("demotes_for_store", "demotes_for_lock")
        if late is not None and late.timestamp < self.outage.before.until + LONGEST_TTL:
            # Old versions log the reason only after the shutdown.
            found += (late,) if late.text.startswith("demoted") else ()
        since = self.outage.before.until - MAX_CYCLE_GAP
        return next((event for event in found if event.until >= since), None)

    @cached_property
    def log_gap(self) -> LogGap | None:
        """The longest gap in the former leader's daemon log when the outage began."""
        before = self.outage.before
        since = min(self.outage.since, before.until)
        until = before.until if before.end in LOGGED_ENDS else self.ended
        log_timeline = self.log_timeline
        if self.demotion is not None:
            # A gap after the demotion did not cause it.
            log_timeline = log_timeline.within(
                log_timeline.start, self.demotion.timestamp
            )
        return find_log_gap(log_timeline, self.former, since + 0.001, until)

    @property
    def has_server_log(self) -> bool:
        return self.former in self.log_timeline.with_server_log

    @property
    def was_leading(self) -> bool:
        """True if the former leader's daemon log covers the moment when writes ended."""
        until = self.outage.before.until
        cycle = self.log_timeline.first(
            until - MAX_CYCLE_GAP, until, "leads", member=self.former
        )
        return cycle is not None

    @property
    def last_cycle(self) -> Timestamp:
        """The earliest time at which the former leader's daemon can have ended: about its
        last HA cycle as the leader, or else the start of the search range.
        """
        cycles = self.of_former("leads")
        return cycles[-1].until - TOLERANCE if cycles else self.started

    def was_demoted_before(self, event: TimedLogEvent) -> bool:
        return self.demotion is not None and self.demotion.timestamp < event.timestamp

    def find_sign_of_life(self) -> TimedLogEvent | None:
        """Return the first line of the former leader's daemon after writes ended."""
        before = self.outage.before
        since = before.until + (0.0 if before.is_implied else 0.001)
        events = self.log_timeline.between(
            since, since + RESTART_WINDOW, *DAEMON_ALIVE_KINDS, member=self.former
        )
        return next(events, None)

    def missing_log(self, program: str) -> tuple[str, ...]:
        return (f"{program} log of {self.former} from that time",)

    @property
    def earlier_log(self) -> str:
        return f"Patroni's log of {self.former} from the minute before"


def distinct(*events: TimedLogEvent | None) -> tuple[TimedLogEvent, ...]:
    """Return the events without None and without repetitions."""
    return tuple({id(one): one for one in events if one is not None}.values())
