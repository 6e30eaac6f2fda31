"""Say who restored the cluster, to which point, and what was set aside."""

from collections.abc import Iterator, Mapping
from pathlib import Path

from regnal.journal.restores import RESTORES_FILE, read_steps
from regnal.messages.base import MemberName
from regnal.messages.restore import RestoreRecord
from regnal.replay.evidence.decoding import RestoreRecorded
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain import symptoms
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Trouble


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
    return symptoms.RestoreRequest(
        detail=describe_restore(last.content.record), shown_by=(stop, last)
    )


def describe_restore(record: RestoreRecord) -> str:
    if not record.is_accepted:
        return (
            f"{record.by} began a restore to {record.to} on {record.host}, which the journals do "
            "not show as accepted"
        )
    kept = (
        "the host had no data"
        if record.from_scratch
        else f"the old data were set aside as {record.kept}"
    )
    return f"{record.by} restored it to {record.to} on {record.host}, and {kept}"


def describe_last_restore(evidence: Evidence) -> str:
    """Return a clause about the last restore, or "" if there was none. A recovery from a disaster
    is no incident, because it precedes the journals.
    """
    seen = evidence.last(0.0, evidence.end, RestoreRecorded)
    if seen is None:
        return ""
    record = seen.content.record
    return f"; the cluster's last restore began at {record.began}: {describe_restore(record)}"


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
