"""Find the restore that replaced the cluster's data during a write outage."""

from regnal.messages.restore import RestoreRecord, RestoreStep
from regnal.replay.evidence.decoding import RestoreRecorded
from regnal.replay.evidence.evidence import Evidence, MemberEvent
from regnal.replay.evidence.outages import WriteOutage
from regnal.replay.evidence.upgrades import RECORD_DELAY


def find_restore_steps(
    evidence: Evidence, outage: WriteOutage
) -> dict[RestoreStep, MemberEvent[RestoreRecorded]]:
    """Return the first sighting of each step of the restore that was accepted during the outage.

    Another target repeats the steps, so `looking` is that of the last recovery.
    """
    restore = find_accepted_restore(evidence, outage)
    steps: dict[RestoreStep, MemberEvent[RestoreRecorded]] = {}
    if restore is None:
        return steps
    targets = set()
    for seen in evidence.between(evidence.start, evidence.end, RestoreRecorded):
        record = seen.content.record
        if record.began == restore.began:
            if record.to not in targets:
                targets.add(record.to)
                steps.pop("looking", None)
            steps.setdefault(record.step, seen)
    return steps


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
