"""Separate the members of a file in which their lines are merged by time, without host names."""

from collections import deque
from collections.abc import Sequence
from dataclasses import replace

from regnal.replay.logs.kinds import ROUTINE_KINDS
from regnal.replay.logs.log_events import MAX_OCCURRENCES, MAX_REPEAT_GAP, Log

UNIDENTIFIED = "an unidentified member"


def separate_members(logs: Sequence[Log]) -> Sequence[Log]:
    """Return the logs of one file, regrouped by member if the file is merged.

    The position of a line in such a file does not show who logged it. A line that does not name
    its member can therefore be quoted, but is no evidence about any member.
    """
    parts = [log for log in logs if not log.host and log.program != "store"]
    if not _take_turns([log for log in parts if log.own_name]):
        return logs
    found: dict[tuple[str, str], Log] = {}
    for part in parts:
        holder = None
        for seen in part.occurrences:
            if seen.facts.get("leader") == part.own_name:
                holder = part.own_name  # Before 2.1, only "Lock owner" names it.
            name = seen.facts.get("me", holder if seen.kind == "leads" else None)
            if name is None and seen.kind in ROUTINE_KINDS:
                continue
            key = name or UNIDENTIFIED, part.program
            if key not in found:
                found[key] = replace(
                    part,
                    own_name=key[0],
                    occurrences=deque(maxlen=MAX_OCCURRENCES),
                    is_supplementary=name is None,
                    is_merged=True,
                )
            found[key].add(seen if name else replace(seen, kind="error_logged"))
    return [*found.values(), *(o for o in logs if o.host or o.program == "store")]


def _take_turns(parts: Sequence[Log]) -> bool:
    """Return True if several members each have another's line between two of their HA cycles."""
    last: dict[str, float] = {}
    resumed = set()
    for part in parts:
        name, at = part.own_name, part.occurrences[0].at
        if name in last and max(last.values()) <= at < last[name] + MAX_REPEAT_GAP:
            resumed.add(name)
        last[name] = part.last_logged_at
    return len(resumed) > 1
