"""Warn of the periods about which a member's journal is silent although its daemon ran."""

from collections.abc import Iterator
from itertools import pairwise

from regnal.messages.base import Seconds
from regnal.replay.evidence.evidence import Evidence, Timestamp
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


def _format(at: Timestamp) -> str:
    return f"{format_clock(at, with_date=True)[:19]} UTC"
