"""Say who restored the cluster, from which backup, to which point, and in which phases."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from regnal.journal.restores import RESTORES_FILE, read_steps
from regnal.messages.base import MemberName
from regnal.messages.restore import RestoreRecord
from regnal.replay.evidence.decoding import RestoreRecorded
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.restores import find_restore, find_restore_steps
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain import symptoms
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import PhaseCode, Trouble


def find_restore_request(context: OutageContext) -> symptoms.RestoreRequest | None:
    stop = context.restore_step
    if stop is None:
        return None
    seen = list(context.evidence.between(0.0, context.end, RestoreRecorded))
    begun = [
        one.content.record.began for one in seen if not one.content.record.is_accepted
    ]
    steps = [one for one in seen if one.content.record.began in begun[-1:]]
    if not steps:
        return symptoms.RestoreRequest(shown_by=(stop,))
    last = next((one for one in steps if one.content.record.is_accepted), steps[-1])
    record, has_resumed = last.content.record, context.outage.ended is not None
    return symptoms.RestoreRequest(
        outcome="accepted"
        if record.is_accepted
        else "canceled"
        if has_resumed
        else "pending",
        detail=describe_restore(record),
        shown_by=(stop, last),
    )


def describe_restore(record: RestoreRecord) -> str:
    source = _describe_backup(record)
    if not record.is_accepted:
        return (
            f"{record.by} began to restore it to {record.to} on {record.host}{source}"
        )
    kept = (
        "the host had no data"
        if record.from_scratch
        else f"the old data were set aside as {record.kept}"
    )
    return (
        f"{record.by} restored it to {record.to} on {record.host}{source}, and {kept}"
    )


def _describe_backup(record: RestoreRecord) -> str:
    if record.backup is not None:
        return f" from the backup {record.backup}"
    if record.backup_ended is not None:
        return f" from the backup that ended at {record.backup_ended}"
    return ""


def find_restore_phases(
    context: OutageContext, acquired_at: Timestamp | None
) -> dict[PhaseCode, tuple[Timestamp, str]]:
    """Return the end and the description of each phase of a restore, or none without a restore.

    The recovery is one of them only if the cluster was stopped for it. `acquired_at` is the time at
    which the next leader acquired the lease, or None if that is unknown.
    """
    ends: dict[PhaseCode, tuple[Timestamp, str]] = {}
    if find_restore(context.evidence, context.outage) is None:
        return ends
    steps = find_restore_steps(context.evidence, context.outage)
    at, end = context.writes_ended, context.end
    for span in context.evidence.overlapping(
        context.member, "postgres", "stopping", at, at
    ):
        if span.until is not None:
            ends["shutdown"] = (
                span.until,
                f"until PostgreSQL on {context.member} had stopped",
            )
    if "looking" in steps:
        ends["recovery"] = (
            steps["looking"].timestamp,
            "until the last target was recovered",
        )
    if "accepted" in steps:
        if "looking" in steps and "accepting" in steps:
            ends["inspection"] = (
                steps["accepting"].timestamp,
                "until the data were accepted",
            )
        ends["swap"] = (
            steps["accepted"].timestamp,
            "until the data directory was replaced",
        )
        ends["startup"] = end, "until PostgreSQL accepted writes with the restored data"
    else:
        ends["stopped"] = acquired_at or end, "while the cluster stayed stopped"
        if acquired_at is not None:
            ends["startup"] = (
                end,
                "until PostgreSQL accepted writes with the previous data",
            )
    return {code: (min(until, end), what) for code, (until, what) in ends.items()}


def describe_last_restore(evidence: Evidence) -> str:
    """Return a clause about the last restore, or "" if there was none. A recovery from a disaster
    is no incident, because it precedes the journals.
    """
    seen = evidence.last(0.0, evidence.end, RestoreRecorded)
    if seen is None:
        return ""
    record = seen.content.record
    doubt = "" if record.is_accepted else ", which the journals do not show as accepted"
    return f"; the cluster's last restore began at {record.began}: {describe_restore(record)}{doubt}"


def note_restore_steps(
    directories: Mapping[MemberName, Path], since: Timestamp, until: Timestamp
) -> Iterator[Trouble]:
    """Yield a note for each host on which `regnalctl restore` began steps in this period."""
    for member, directory in directories.items():
        steps = ", ".join(
            f"{one.action} at {format_clock(one.at.timestamp())} ({one.by})"
            for one in read_steps(directory)
            if since <= one.at.timestamp() <= until
        )
        if steps:
            yield Trouble(
                code="RESTORE_STEPS",
                text=f"a restore began these steps on {member}: {steps}; {RESTORES_FILE} has their evidence",
            )
