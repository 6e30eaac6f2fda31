"""Detect that the synchronous standbys stay too far behind to take over early.

This affects only what the leader reports. Each standby decides for itself when the leader is
lost (`actors/takeover/rules.py`).
"""

from regnal.actors.shared.early_takeover import MAX_ABANDONED_WAL
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.postgres import PostgresStatus

REPORT_DELAY: Seconds = 15.0
"""Time for which all observations must contradict the report before it changes. A burst of WAL
must not make the verdict alternate.
"""


@frozen
class LastingLag:
    is_lasting: bool = False
    contradicted_since: Instant | None = None

    def after(self, status: PostgresStatus, now: Instant) -> LastingLag:
        """Return the state after an observation."""
        if _are_all_behind(status) == self.is_lasting:
            return LastingLag(self.is_lasting)
        since = now if self.contradicted_since is None else self.contradicted_since
        if now < since + REPORT_DELAY:
            return LastingLag(self.is_lasting, since)
        return LastingLag(not self.is_lasting)


def _are_all_behind(status: PostgresStatus) -> bool:
    flushed = [
        one.flush_lsn
        for one in status.senders
        if one.flush_lsn and one.sync_state != "async"
    ]
    if status.write_lsn is None or not flushed:
        return False
    return status.write_lsn - max(flushed) > MAX_ABANDONED_WAL
