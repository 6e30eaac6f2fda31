"""Find the hangs of a leader without a journal in the statuses that it published."""

from collections.abc import Iterator

from regnal.messages.availability import report_delay
from regnal.messages.base import Seconds
from regnal.messages.frozen import replace
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.write_interval import WriteInterval

MIN_RECOVERY: Seconds = 3.0
"""Time for which a server must outlast a hang to count as recovered. The report of a hang
is also withdrawn when the server is killed.
"""


def exclude_published_hangs(
    evidence: Evidence, whole: WriteInterval
) -> Iterator[WriteInterval]:
    """Yield the parts of the interval in which PostgreSQL was not known to hang."""
    since: Timestamp | None = whole.since
    for status in evidence.published.get(whole.member, ()):
        at = status.timestamp
        if not whole.since < at <= whole.until:
            continue
        if status.is_unresponsive and since is not None:
            if whole.since < since > at - MIN_RECOVERY:
                continue  # No hang is detected so soon, so the DCS has applied an old write.
            frozen_after = evidence.settings(evidence.members[0], at).get(
                "frozen_after"
            )
            began = max(since, at - report_delay(frozen_after))
            yield WriteInterval(whole.member, since, began, "silent")
            since = None
        elif since is None and not status.is_unresponsive:
            is_lasting = (
                whole.end_evidence == "open" or whole.until - at >= MIN_RECOVERY
            )
            has_responded = status.state == "running" and status.lsn is not None
            if has_responded and is_lasting:
                since = at
    if since is not None:
        yield replace(whole, since=since)
