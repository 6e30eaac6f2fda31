"""Who votes in the embedded Raft, once that is not only who is named in the files.

A new node names one that runs and that does not know it.  It asks to be admitted, and its
wish goes into the replicated map.  The Raft leader then writes the list of all voters
there, with one change at a time, and each node counts by the list that it applied last.
Two lists that follow each other differ by one node, so that their majorities overlap.
"""

import json
import secrets
from collections.abc import Mapping, Set

from regnal.bridges.dcs.raft.replicated_map import Change, Condition, Entry
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

VOTERS = "raft/voters"
"""Keys of clusters begin with a slash."""

ORIGIN = "raft/origin"
"""Made by chance by the first leader.  Who remembers another one has another past."""

WISHES = "raft/wishes/"

WISH_TTL: Seconds = 10.0


@frozen
class VoterList:
    addresses: frozenset[str]
    revision: int
    """Of the map when it was written: the greatest counts."""


def voter_list(entries: Mapping[str, Entry]) -> VoterList | None:
    """None: nobody was ever admitted, so that those count who are named in the files."""
    entry = entries.get(VOTERS)
    if entry is None:
        return None
    return VoterList(frozenset(json.loads(entry.value)), entry.index)


def origin_of(entries: Mapping[str, Entry]) -> str | None:
    """None: nothing was agreed on yet, as far as this node knows."""
    entry = entries.get(ORIGIN)
    return None if entry is None else entry.value


def new_origin() -> Change:
    return ("set", ORIGIN, secrets.token_hex(8), None, "raft")


def wishes(entries: Mapping[str, Entry]) -> frozenset[str]:
    """Addresses of nodes that ask to be admitted."""
    return frozenset(
        path.removeprefix(WISHES) for path in entries if path.startswith(WISHES)
    )


def wish_to_join(address: str) -> Change:
    return ("set", WISHES + address, "join", WISH_TTL, address)


@frozen
class Absent:
    """Voters without a connection to the Raft leader."""

    now: frozenset[str]
    for_seconds: frozenset[str]
    """Who was admitted a moment ago has to be found first."""

    for_good: frozenset[str]
    """As it seems."""


def next_voters(
    voters: Set[str], wishing: Set[str], absent: Absent
) -> frozenset[str] | None:
    """The voters after one change; None: they stay, or not yet.

    Who is absent makes room for who comes, as when a host is replaced or gets another
    address; and who seems gone for good is dropped where the others need a smaller majority
    then.  If he comes back after all, he is admitted again.
    """
    if 2 * len(voters - absent.now) <= len(voters):
        return None  # nothing can be agreed on
    new = wishing - voters
    if new and absent.for_seconds:
        return frozenset(voters - {min(absent.for_seconds)})
    if new:
        return None if absent.now else frozenset(voters | {min(new)})
    left = len(voters) - len(absent.for_good)
    if absent.for_good and left // 2 < len(voters) // 2:
        return frozenset(voters - {min(absent.for_good)})
    return None


def change_of_voters(
    voters: Set[str], known: VoterList | None
) -> tuple[list[Condition], list[Change]]:
    """Nothing is changed if somebody else has written another list meanwhile."""
    unchanged: Condition = (
        (VOTERS, "absent", None) if known is None else (VOTERS, "index", known.revision)
    )
    value = json.dumps(sorted(voters))
    listed: Change = ("set", VOTERS, value, None, "raft")
    # What was wished before does not count when the voter is dropped later.
    heard: list[Change] = [("delete", WISHES + address) for address in sorted(voters)]
    return [unchanged], [listed, *heard]
