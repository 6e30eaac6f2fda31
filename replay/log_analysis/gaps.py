"""Find the period in which a leader's daemon logged nothing."""

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent

MAX_CYCLE_GAP: Seconds = 15.0
"""Maximum time between log lines of a live daemon, whose HA loop runs every ten
seconds.
"""

LONG_SILENCE: Seconds = 18.0
"""A silence that the default `loop_wait` of ten seconds does not explain."""


@frozen
class LogGap:
    """A gap between two consecutive events in a daemon's log."""

    last: TimedLogEvent
    next: TimedLogEvent

    @property
    def seconds(self) -> Seconds:
        return self.next.timestamp - self.last.until


def find_log_gap(
    log_timeline: LogTimeline, member: MemberName, since: Timestamp, until: Timestamp
) -> LogGap | None:
    """Return the longest gap in the member's daemon log that overlaps [since, until].

    A gap that is followed by a normal HA cycle of the leader has done no harm.
    """
    found, last = None, None
    for event in log_timeline.events:
        if event.member == member and event.kind == "service_killed":
            last = last or event  # The daemon ran until then.
        if event.member != member or event.program != "daemon":
            continue
        if event.kind in ("reached", "unreached", "status_failed"):
            continue  # A daemon also logs these while its HA loop does not run.
        if last is not None and last.until <= until and event.timestamp >= since:
            gap = LogGap(last, event)
            if event.kind == "leads" and event.timestamp < until:
                found = None
            elif found is None or gap.seconds > found.seconds:
                found = gap
        if last is None or event.until >= last.until:
            last = event
    return found
