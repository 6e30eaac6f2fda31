"""Build the `history` key after a promotion (ELEC-23, ELEC-24, docs/wire-contract.md 2.4)."""

from regnal.messages.base import MemberName, Timeline, WallTime
from regnal.messages.cluster import HistoryLine

History = tuple[HistoryLine, ...]


def merge_history(
    lines: History,
    stored: History | None,
    *,
    timeline: Timeline,
    leader: MemberName,
    at: WallTime,
) -> History:
    """Return the new timeline's history, keeping the stored time and leader of earlier
    switches.

    `timeline` is the one that `leader` has just started, at the time `at`. Its parent need not
    have the preceding ID. The undo of an upgrade can leave that parent at the same LSN as the
    upgrade did, so only the reason tells the two apart.
    """
    known = {(line.timeline, line.lsn): line for line in stored or ()}
    parent = max((one.timeline for one in lines if one.timeline < timeline), default=0)
    return tuple(
        _add_time_and_leader(
            line, known.get((line.timeline, line.lsn)), parent, leader, at
        )
        for line in lines
    )


def truncate_history(lines: History, limit: int) -> History:
    """Return the newest `limit` lines, or all lines if `limit` is 0 or less."""
    return lines[-limit:] if limit > 0 else lines


def _add_time_and_leader(
    line: HistoryLine,
    stored: HistoryLine | None,
    parent: Timeline,
    leader: MemberName,
    at: WallTime,
) -> HistoryLine:
    is_last = line.timeline == parent
    if (
        stored
        and stored.at is not None
        and (not is_last or stored.reason == line.reason)
    ):
        return line.model_copy(update={"at": stored.at, "leader": stored.leader})
    if is_last:
        return line.model_copy(update={"at": at, "leader": leader})
    return line
