"""Read timeline history files, which record where each timeline forked from its parent."""

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.wal import parse_lsn, wal_directory
from regnal.messages.base import LSN, Timeline, format_lsn
from regnal.messages.cluster import HistoryLine

TIMELINE_LIMIT = 1 << 32
"""Exclusive upper bound of timeline IDs, which are 32-bit numbers starting at 1."""

UPGRADE_REASON = "upgrade to PostgreSQL"
"""The start of the reason in a history line whose timeline ended with a major version upgrade."""


def history_name(timeline: Timeline) -> str:
    """Return the name of a timeline's history file."""
    return f"{timeline:08X}.history"


def extend_history(
    earlier: str | None, parent: Timeline, fork: LSN, reason: str
) -> str:
    """Return the history of a timeline that leaves `parent` at `fork`. `earlier` is the text
    of the parent's history file.
    """
    line = f"{parent}\t{format_lsn(fork)}\t{reason}\n"
    return f"{earlier}\n{line}" if earlier else line


def read_history(
    options: PostgresOptions, timeline: Timeline
) -> tuple[HistoryLine, ...]:
    """Return the entries of a timeline's history file. The result is empty if there is
    no file, as for timeline 1.
    """
    path = wal_directory(options.data_dir) / history_name(timeline)
    try:
        return parse_history(path.read_text(errors="replace"))
    except OSError:
        return ()


def find_fork(timeline: Timeline, lines: tuple[HistoryLine, ...]) -> LSN | None:
    """Return the LSN at which a history left `timeline`, or None if it has
    no such entry.

    If a point-in-time recovery stops before it reaches its target timeline, PostgreSQL keeps
    the entries up to that timeline and appends one with a lower LSN. The lowest LSN of the
    later entries is therefore the real fork.
    """
    if all(line.timeline != timeline for line in lines):
        return None
    return min(line.lsn for line in lines if line.timeline >= timeline)


def find_upgrade(
    timeline: Timeline, lines: tuple[HistoryLine, ...]
) -> HistoryLine | None:
    """Return the first major version upgrade that ended `timeline` or a later one, or None."""
    later = (line for line in lines if line.timeline >= timeline)
    return next((one for one in later if one.reason.startswith(UPGRADE_REASON)), None)


def parse_history(text: str) -> tuple[HistoryLine, ...]:
    """Parse a timeline history file, skipping comments and malformed lines."""
    lines = []
    for line in text.splitlines():
        fields = line.strip().split("\t", 2)
        if line.lstrip().startswith("#") or len(fields) < 2:
            continue
        try:
            timeline, lsn = int(fields[0]), parse_lsn(fields[1])
        except ValueError:
            continue
        if not 0 < timeline < TIMELINE_LIMIT:
            continue
        reason = fields[2] if len(fields) > 2 else ""
        lines.append(HistoryLine(timeline=timeline, lsn=lsn, reason=reason))
    return tuple(lines)
