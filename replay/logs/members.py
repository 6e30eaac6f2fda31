"""Whose log it is: nobody writes the member's name on the file.

The daemon says it in its lines.  PostgreSQL does not: it is known by the process that the
daemon started, by the name under which it streams, or by where the file lies.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import PurePath

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.logs.moments import QUARTER
from regnal.replay.logs.sightings import Log


@frozen
class Voice:
    """One program of one member, as one or several files have it."""

    member: MemberName
    program: str
    logs: tuple[Log, ...]


def voices_of(logs: Iterable[Log]) -> tuple[Voice, ...]:
    """Each log with whose it is; parts of one, such as rotated files, together."""
    whole = list(logs)
    owners = _owners(whole)
    found: dict[tuple[MemberName, str], list[Log]] = {}
    for log, member in zip(whole, owners, strict=True):
        found.setdefault((member, log.program), []).append(log)
    return tuple(
        Voice(member, program, tuple(parts))
        for (member, program), parts in sorted(found.items())
    )


def _owners(logs: Sequence[Log]) -> list[MemberName]:
    places = {_place(log): name for log in logs if (name := _own_word(log))}
    owners = [
        None if log.program == "store" else places.get(_place(log)) for log in logs
    ]
    processes = {
        seen.facts["pid"]: owner
        for log, owner in zip(logs, owners, strict=True)
        if owner is not None
        for seen in log.sightings
        if seen.sign == "postmaster"
    }
    promotions = [
        (seen.at, owner)
        for log, owner in zip(logs, owners, strict=True)
        if owner is not None
        for seen in log.sightings
        if seen.sign == "promotes"
    ]
    names = {name for name in owners if name is not None}
    for index, log in enumerate(logs):
        if owners[index] is None and log.program != "store":
            owners[index] = (
                _by_process(log, processes)
                or _by_place(log, names)
                or _by_promotion(log, promotions)
            )
    _last_one_left(logs, owners)
    return [owner or _stem(log) for log, owner in zip(logs, owners, strict=True)]


def _place(log: Log) -> tuple[str, str, int]:
    """Whatever is written there is of one member."""
    return log.name, log.host, log.part


def _own_word(log: Log) -> MemberName | None:
    """What it calls itself most often."""
    said = Counter(seen.facts["me"] for seen in log.sightings if "me" in seen.facts)
    return said.most_common(1)[0][0] if said else None


def _by_process(log: Log, processes: dict[str, MemberName]) -> MemberName | None:
    """The member whose daemon started this postmaster."""
    said = Counter(
        processes[str(seen.pid)]
        for seen in log.sightings
        if seen.sign == "starting" and str(seen.pid) in processes
    )
    return said.most_common(1)[0][0] if said else None


def _by_promotion(
    log: Log, promotions: Iterable[tuple[Seconds, MemberName]]
) -> MemberName | None:
    """The member whose daemon promoted PostgreSQL when this one was; zones may differ."""
    said = Counter(
        owner
        for seen in log.sightings
        if seen.sign == "promoted_by"
        for at, owner in promotions
        if abs(at - seen.at - round((at - seen.at) / QUARTER) * QUARTER) < AT_ONCE
    )
    return said.most_common(1)[0][0] if said else None


AT_ONCE: Seconds = 2.0


def _by_place(log: Log, names: set[MemberName]) -> MemberName | None:
    """The only member whose name the host or the path has, as a word of its own."""
    words = set(re.split(r"[/\\_. ]", f"{log.host}/{log.name}"))
    words |= {part for word in words for part in (word.partition("-")[0],)}
    found = names & words
    return found.pop() if len(found) == 1 else None


def _last_one_left(logs: Sequence[Log], owners: list[MemberName | None]) -> None:
    """One server's log without a name, and one member without a server's log."""
    nameless = [
        index
        for index, log in enumerate(logs)
        if owners[index] is None and log.program == "postgres"
    ]
    with_log = {
        o for o, log in zip(owners, logs, strict=True) if log.program == "postgres"
    }
    without = {o for o in owners if o is not None} - with_log
    if len(nameless) == 1 and len(without) == 1:
        owners[nameless[0]] = without.pop()


def _stem(log: Log) -> MemberName:
    return log.host or PurePath(log.name).name.partition(".")[0] or log.name
