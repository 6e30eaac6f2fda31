"""Warn that an outage may have begun too shortly before the end of the logs to show an election."""

from collections.abc import Iterator
from math import inf

from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.report import Trouble
from regnal.replay.logs.timeline import LogTimeline


def warn_about_lost_streams(
    log_timeline: LogTimeline, after: Timestamp
) -> Iterator[Trouble]:
    """Warn if a stream that was started after `after`, the end of the last outage, broke, and no
    later line shows a stream or a leader.
    """
    started = log_timeline.last(after, inf, "streams")
    if started is None or after <= 0:
        return
    lost = log_timeline.last(started.until, inf, "stream_broke", member=started.member)
    if lost is None or log_timeline.first(lost.timestamp, inf, "leads", "streams"):
        return
    yield Trouble(
        code="NEWER_OUTAGE",
        text=f"{lost.member} lost its stream at {format_clock(lost.timestamp)}, after the last "
        "outage, and no later line shows a stream or a leader's cycle: another outage may be in "
        "progress; check the leader",
    )
