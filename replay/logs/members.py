"""Attribute each log to a cluster member, since file names need not identify it.

Patroni names its member in its log lines, but PostgreSQL does not. A server log is
matched by its replication `application_name`, the postmaster PID that the daemon
logged, its host or path, or the time of a promotion or demotion. If nothing matches
and only one member can be meant, the attribution is marked as assumed.
"""

import re
from bisect import bisect
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from math import remainder
from pathlib import PurePath

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.logs.kinds import LogKind
from regnal.replay.logs.log_events import Log, Occurrence
from regnal.replay.logs.timestamps import MAX_ZONE, QUARTER_HOUR


@frozen
class LogSource:
    """A log source: one program of one member, with all the logs that it wrote."""

    member: MemberName
    program: str
    logs: tuple[Log, ...]
    is_assumed: bool = False
    """True if the logs were attributed to the member only by elimination."""

    clock_changed_at: Seconds | None = None
    """The time at which daylight saving time began or ended, if earlier times were converted."""


def group_by_source(logs: Iterable[Log]) -> tuple[LogSource, ...]:
    """Group the logs, including rotated files, by member and program."""
    all_logs = list(logs)
    proven = _find_owners(all_logs)
    owners = list(proven)
    for program in ("postgres", "system"):
        _assign_by_elimination(all_logs, owners, program)
    found: dict[tuple[MemberName, str], list[Log]] = {}
    assumed = set()
    nameless = {log.name for log, o in zip(all_logs, owners, strict=True) if not o}
    names = _name_by_file(nameless)
    for log, owner, proof in zip(all_logs, owners, proven, strict=True):
        key = (owner or log.host or names[log.name], log.program)
        found.setdefault(key, []).append(log)
        if owner != proof:
            assumed.add(key)
    return tuple(
        LogSource(*key, tuple(parts), is_assumed=key in assumed)
        for key, parts in sorted(found.items())
    )


def _find_owners(logs: Sequence[Log]) -> list[MemberName | None]:
    names_by_origin = {_origin_key(log): log.own_name for log in logs if log.own_name}
    names_by_place: dict[tuple[str, str], set[MemberName]] = {}
    for log in logs:
        if log.own_name:
            names_by_place.setdefault(_place_key(log), set()).add(log.own_name)
    owners = [
        None
        if log.program == "store"
        else log.own_name or names_by_origin.get(_origin_key(log))
        for log in logs
    ]
    owned = [
        (owner, seen)
        for log, owner in zip(logs, owners, strict=True)
        if owner is not None
        for seen in log.occurrences
    ]
    processes = {seen.facts["pid"]: o for o, seen in owned if seen.kind == "postmaster"}
    changes = [(o, seen) for o, seen in owned if seen.kind in ROLE_CHANGES.values()]
    names = {name for name in owners if name is not None}
    names |= {seen.facts["leader"] for _, seen in owned if "leader" in seen.facts}
    for index, log in enumerate(logs):
        if (
            log.program == "postgres"
            and not log.host
            and not _is_interleaved(log, logs)
        ):
            # The log may be that of another member, pasted after this daemon's.
            owners[index] = _match_by_pid(log, processes) or owners[index]
        if owners[index] is not None or log.program == "store":
            continue
        neighbors = names_by_place.get(_place_key(log), set())
        if len(neighbors) == 1 and (log.host or log.program != "postgres"):
            owners[index] = min(neighbors)
        else:
            owners[index] = (
                _match_by_pid(log, processes)
                or _match_by_path(log, names - _find_names_elsewhere(log, logs))
                or _match_by_role_change(log, changes)
            )
    return owners


def _find_names_elsewhere(log: Log, logs: Iterable[Log]) -> set[MemberName]:
    """Return the members whose daemons ran on other hosts than the daemon of this log."""
    if log.program != "daemon" or not log.host:
        return set()
    return {one.own_name for one in logs if one.host not in ("", log.host)}


def _is_interleaved(log: Log, logs: Iterable[Log]) -> bool:
    """Return True if the log starts between the lines of a daemon in the same file."""
    return any(
        other.own_name
        and _origin_key(other) == _origin_key(log)
        and other.occurrences[0].line
        < log.occurrences[0].line
        < other.occurrences[-1].line
        for other in logs
    )


def _place_key(log: Log) -> tuple[str, str]:
    """Return a key that is equal for the logs of one host, or else of one file."""
    return log.host, "" if log.host else log.name


def _origin_key(log: Log) -> tuple[str, str, int]:
    """Return a key that is equal for the logs of one member within one file."""
    return log.name, log.host, log.part


def _match_by_pid(log: Log, processes: dict[str, MemberName]) -> MemberName | None:
    """Return the member whose daemon logged the PID of this log's postmaster, or None."""
    counts = Counter(
        processes[str(seen.pid)]
        for seen in log.occurrences
        if seen.kind == "starting" and str(seen.pid) in processes
    )
    return counts.most_common(1)[0][0] if counts else None


ROLE_CHANGES: Mapping[LogKind, LogKind] = {
    "promoted_by": "promotes",
    "stop_asked": "demotes",
}
"""The daemon's message for each message that PostgreSQL logs at the same time."""


def _match_by_role_change(
    log: Log, changes: Iterable[tuple[MemberName, Occurrence]]
) -> MemberName | None:
    """Return the member whose daemon logged a promotion or demotion at the same time,
    ignoring time zones.
    """
    counts = Counter(
        owner
        for seen in log.occurrences
        if seen.kind in ROLE_CHANGES
        for owner, change in changes
        if change.kind == ROLE_CHANGES[seen.kind]
        and abs(change.at - seen.at) < MAX_ZONE
        and abs(remainder(change.at - seen.at, QUARTER_HOUR)) < SAME_PROMOTION_TOLERANCE
    )
    return counts.most_common(1)[0][0] if counts else None


SAME_PROMOTION_TOLERANCE: Seconds = 2.0


def _match_by_path(log: Log, names: set[MemberName]) -> MemberName | None:
    """Return the member whose name is a word in the log's host or path, if exactly one
    is.
    """
    place = f"{log.host}/{log.name}"
    found = {
        name
        for name in names
        if re.search(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", place)
    }
    found -= {
        name for name in found for other in found if name != other and name in other
    }
    if not found:
        # A name that differs from a member's only in its number is another member's.
        shapes = {
            re.sub(r"\d+", r"\\d+", re.escape(name))
            for name in names
            if not name.isdecimal()
        }
        found = {
            name
            for shape in shapes
            for name in re.findall(rf"(?<![^\W_]){shape}(?![^\W_])", place)
        }
    return found.pop() if len(found) == 1 else None


def _assign_by_elimination(
    logs: Sequence[Log], owners: list[MemberName | None], program: str
) -> None:
    """Assign the only unattributed file of `program` to the only member that lacks one."""
    nameless = [
        index
        for index, log in enumerate(logs)
        if owners[index] is None and log.program == program
    ]
    with_log = {
        owner
        for owner, log in zip(owners, logs, strict=True)
        if log.program == program and any(s.kind != "starting" for s in log.occurrences)
    }
    without = {o for o in owners if o is not None} - with_log
    if len({_place_key(logs[index]) for index in nameless}) != 1 or len(without) != 1:
        return
    own = [log for owner, log in zip(owners, logs, strict=True) if owner in without]
    if not any(_streams_while_leading(logs[index], own) for index in nameless):
        for index in nameless:
            owners[index] = min(without)


def _streams_while_leading(server: Log, daemons: Iterable[Log]) -> bool:
    """Return True if the server started to stream while the daemon ran a primary."""
    streams = [seen.at for seen in server.occurrences if seen.kind == "streams"]
    return any(
        bisect(streams, seen.at) < bisect(streams, seen.until)
        for log in daemons
        for seen in log.occurrences
        if seen.kind == "leads" and "cluster" not in seen.facts
    )


ROTATION_SUFFIX = re.compile(
    r"[-_](?:Mon|Tue|Wed|Thu|Fri|Sat|Sun|\d{4}-?\d\d-?\d\d)(?:[-_][\d_-]+)?$"
)

PROGRAM_FILES = (
    "patroni",
    "postgres",
    "postgresql",
    "messages",
    "syslog",
    "standard input",
)
"""File names that identify a program, and not a member."""


ANONYMOUS = "the member"
"""Stands for a member that neither its logs nor their paths name."""


PROGRAM_SUFFIX = re.compile(r"(?<=.)[-_](?:postgresql|postgres|patroni)$")


def _name_by_file(files: Iterable[str]) -> dict[str, MemberName]:
    """Return a member name for each file whose lines and path contain none.

    Rotated files get the same name, as do the `PROGRAM_FILES` of one directory. Files of the
    same name in different directories are from different members.
    """
    places = {}
    for file in files:
        path = PurePath(file)
        stem = ROTATION_SUFFIX.sub("", path.name.partition(".")[0])
        stem = PROGRAM_SUFFIX.sub("", stem) or file
        places[file] = path.parent.parts, ANONYMOUS if stem in PROGRAM_FILES else stem
    distinct = set(places.values())
    names = {}
    for file, (directory, stem) in places.items():
        namesakes = [set(parts) for parts, other in distinct if other == stem]
        shared = set.intersection(*namesakes)
        name = "/".join(part for part in directory if part not in shared) or stem
        names[file] = ANONYMOUS if len(distinct) == 1 and stem.isdecimal() else name
    return names
