"""Warn of the periods about which a member's journal is silent although its daemon ran."""

from collections.abc import Iterator
from itertools import pairwise

from regnal.messages.base import Seconds
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.report import Trouble

OUTDATED_AFTER: Seconds = 15.0
"""Time by which journals that are copied one after the other may differ without a warning."""


def warn_of_gaps(evidence: Evidence) -> Iterator[Trouble]:
    """Yield at most one warning about the end of each journal, and one about its gaps."""
    stopped = []
    for member, runs in evidence.runs.items():
        status = evidence.last_status(member, evidence.end)
        if runs and evidence.histories[member].is_stopped:
            stopped.append(f"{member} at {_format(runs[-1].last)}")
        elif runs and status and status.timestamp > runs[-1].last + OUTDATED_AFTER:
            text = (
                f"the journal of {member} ends at {_format(runs[-1].last)}, although that "
                "member was running later; add a newer copy"
            )
            yield Trouble(code="JOURNAL_ENDS_EARLY", text=text)
        if gaps := [pair for pair in pairwise(runs) if pair[0].run.end == "missing"]:
            before, after = gaps[-1]
            which = "a gap" if len(gaps) == 1 else f"{len(gaps)} gaps, the last"
            text = (
                f"the journal of {member} has {which} from {_format(before.last)} to "
                f"{_format(after.started)}; what it would show is unknown"
            )
            yield Trouble(code="JOURNAL_GAP", text=text)
    if stopped:
        text = (
            f"journals that could not be written have stopped ({', '.join(stopped)}). Later "
            "events are unknown: there may be newer incidents, and one that seems to continue "
            "may be over. Check `regnalctl list`, and free space or repair the disk"
        )
        yield Trouble(code="JOURNAL_STOPPED", text=text)


def is_in_removed_period(evidence: Evidence, incident: DetectedIncident) -> bool:
    """Return True if the incident is only inferred from the states on both sides of a gap that
    retention has left in all journals. A switchover would appear as an outage of weeks.
    """
    since, until = incident.started, incident.ended
    if incident.outage is not None:
        since, until = incident.outage.before.until, incident.outage.ended or until
    middle = (since + until) / 2
    is_removed = False
    for runs in evidence.runs.values():
        if any(run.started <= middle <= run.last for run in runs):
            return False
        for before, after in pairwise(runs):
            if before.last < middle < after.started:
                if not after.run.follows_removal:
                    return False
                is_removed = True
    return is_removed


def _format(at: Timestamp) -> str:
    return f"{format_clock(at, with_date=True)[:19]} UTC"
