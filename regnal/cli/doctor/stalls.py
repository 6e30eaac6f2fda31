"""Recommend a shorter leader lease if the host stalls and DCS outages in the daemon's
journal would allow it.
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from pydantic_core import from_json

from regnal.cli.doctor.findings import DoctorFinding
from regnal.configuration.timers import ClusterTimings, lease_duration
from regnal.configuration.tree import Document
from regnal.journal.paths import Segment, list_segments
from regnal.journal.segment_input import open_segment, segment_start_time
from regnal.messages.base import Seconds

SCAN_TIME_LIMIT: Seconds = 5.0
"""Time limit for scanning the journal. Segments are read newest first, and the rest are
skipped.
"""

DAY: Seconds = 86400.0
MINIMUM_HISTORY: Seconds = 7 * DAY
"""The minimum history for a recommendation. A host might be migrated or backed up only
once a week.
"""

LOOP_WAIT, RETRY_TIMEOUT = 2, 5
"""The values of `loop_wait` and `retry_timeout` that permit a short lease
(docs/safety.md).
"""

CANDIDATE_LEASES = (8, 10, 15, 20)
MAXIMUM_MARGIN: Seconds = 5.0
"""The maximum time before lease expiration at which a leader starts to demote itself.
For a short lease, the margin is a quarter of the lease.
"""

PAUSE_MESSAGES = {
    b'"type":"stall_noticed"': "missing",
    b'"type":"store_unreachable"': "unanswered_for",
}
"""The byte pattern of each message type that reports a pause, and the field that holds
its duration.
"""


class PauseHistory(NamedTuple):
    period: Seconds
    """The period that the scanned part of the journal covers."""

    durations: tuple[Seconds, ...]
    """The duration of each pause. A DCS outage has one entry for each time that it was
    reported.
    """


def read_pauses(journal: Path) -> PauseHistory:
    """Return the daemon stalls and DCS outages in the journal. Unreadable parts are
    skipped.
    """
    period: Seconds = 0.0
    durations: list[Seconds] = []
    deadline = time.monotonic() + SCAN_TIME_LIMIT
    with suppress(OSError, ValueError):
        for segment in reversed(list_segments(journal)):
            if time.monotonic() > deadline:
                break
            durations += _segment_pauses(segment)
            started = segment_start_time(segment)
            if started is not None:
                period = time.time() - datetime.fromisoformat(started).timestamp()
    return PauseHistory(period, tuple(durations))


def _segment_pauses(segment: Segment) -> Iterator[Seconds]:
    with open_segment(segment) as file:
        for line in file:
            for marker, field in PAUSE_MESSAGES.items():
                if marker in line:
                    # Skip damaged lines.
                    with suppress(ValueError, KeyError, TypeError):
                        yield float(from_json(line)["data"][field])


def check_lease_length(
    pauses: PauseHistory, document: Document
) -> Iterator[DoctorFinding]:
    """Recommend a shorter lease if it would have tolerated the recorded pauses.

    This applies only without synchronous mode, where a failover must wait for the lease
    to expire.
    """
    lease = document["fencing"].get("lease") or document["ttl"]
    if pauses.period < MINIMUM_HISTORY or document["synchronous_mode"] != "off":
        return
    # Ignore longer pauses, which already demote a leader with the current lease.
    tolerated = _tolerated_pause(lease, document["loop_wait"])
    longest = max((one for one in pauses.durations if one < tolerated), default=0.0)
    shorter = _shortest_lease(longest, document)
    if shorter is None or shorter >= lease:
        return
    yield DoctorFinding(
        "note",
        "lease",
        f"a failover after the loss of the leader's host takes up to {lease:g} s. In the last "
        f"{pauses.period / DAY:.0f} days, stalls of this host and the DCS lasted at most "
        f"{longest:.1f} s, except for those that already cause a demotion",
        f"regnalctl edit-config -s loop_wait={LOOP_WAIT} -s retry_timeout={RETRY_TIMEOUT}, "
        f"and fencing.lease: {shorter} in the file of each member, reduce this to {shorter} s; "
        f"in exchange, a leader is replaced if it stalls for "
        f"{_tolerated_pause(shorter, LOOP_WAIT):.0f} s",
    )


def _shortest_lease(longest: Seconds, document: Document) -> int | None:
    """Return the shortest valid lease that tolerates a pause of `longest` seconds, or
    None if there is none.
    """
    watchdog = document["watchdog"]
    margin = None if watchdog["mode"] == "off" else watchdog["safety_margin"]
    timers = ClusterTimings(document["ttl"], LOOP_WAIT, RETRY_TIMEOUT)
    for lease in CANDIDATE_LEASES:
        is_possible = lease_duration(timers, lease, margin)[0] == lease
        if is_possible and longest < _tolerated_pause(lease, LOOP_WAIT):
            return lease
    return None


def _tolerated_pause(lease: Seconds, loop_wait: Seconds) -> Seconds:
    """Return the longest pause that a leader survives if the pause starts just before a
    renewal.
    """
    return lease - loop_wait - min(MAXIMUM_MARGIN, lease / 4)
