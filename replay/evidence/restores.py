"""Find the restore that stopped the cluster, or replaced its data, in a write outage."""

from regnal.messages.restore import RestoreRecord, RestoreStep
from regnal.replay.evidence.decoding import RestoreBegun, RestoreRecorded
from regnal.replay.evidence.evidence import Evidence, MemberEvent
from regnal.replay.evidence.outages import WriteOutage, latest_request_time
from regnal.replay.evidence.upgrades import RECORD_DELAY


def find_restore(evidence: Evidence, outage: WriteOutage) -> RestoreRecord | None:
    """Return the restore that was accepted during the outage, or else the one for which the
    leader stopped, or None.
    """
    if (accepted := find_accepted_restore(evidence, outage)) is not None:
        return accepted
    until = latest_request_time(outage.before, outage.after)
    stop = evidence.last(outage.before.since, until, RestoreBegun, member=outage.member)
    if stop is None:
        return None
    seen = evidence.last(
        evidence.start, stop.timestamp, RestoreRecorded, member=outage.member
    )
    if seen is None or seen.content.record.is_accepted:
        return None
    return seen.content.record


def find_restore_steps(
    evidence: Evidence, outage: WriteOutage
) -> dict[RestoreStep, MemberEvent[RestoreRecorded]]:
    """Return the first sighting of each step of the outage's restore.

    `looking` is the end of the last recovery. It is omitted unless that recovery was seen, because
    the record of one on a running cluster is published only by `--accept`.
    """
    restore = find_restore(evidence, outage)
    steps: dict[RestoreStep, MemberEvent[RestoreRecorded]] = {}
    if restore is None:
        return steps
    for seen in evidence.between(evidence.start, evidence.end, RestoreRecorded):
        record = seen.content.record
        if record.began != restore.began:
            continue
        if record.step == "restoring":
            steps.pop("looking", None)
            steps.pop("accepting", None)
        if record.step != "looking" or "restoring" in steps:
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
