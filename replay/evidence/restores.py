"""Find the restore that replaced the cluster's data during a write outage."""

from regnal.messages.restore import RestoreRecord
from regnal.replay.evidence.decoding import RestoreRecorded
from regnal.replay.evidence.evidence import Evidence
from regnal.replay.evidence.outages import WriteOutage
from regnal.replay.evidence.upgrades import RECORD_DELAY


def find_accepted_restore(
    evidence: Evidence, outage: WriteOutage
) -> RestoreRecord | None:
    """Return the last restore that was accepted during the outage, or None.

    The record of an earlier restore is also seen when a daemon starts or a restore is canceled.
    """
    until = evidence.end if outage.ended is None else outage.ended + RECORD_DELAY
    pending: set[str] = set()
    accepted: set[str] = set()
    found = None
    for seen in evidence.between(evidence.start, until, RestoreRecorded):
        record = seen.content.record
        if not record.is_accepted:
            pending.add(record.began)
        elif record.began in pending - accepted:
            accepted.add(record.began)
            found = record if seen.timestamp >= outage.before.until else None
    return found
