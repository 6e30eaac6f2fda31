"""How a Raft node comes to know the voters, and how it becomes one.

`Electorate` belongs to the thread of the node; only the question to other nodes, which may
take seconds, has a thread of its own.
"""

import contextlib
import json
import logging
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from pysyncobj import SyncObj
from pysyncobj.utility import TcpUtility, UtilityException

from regnal.bridges.contract import Clock
from regnal.bridges.dcs.raft.disk import on_the_disk, replace_for_good
from regnal.bridges.dcs.raft.library import ReplicatedMap
from regnal.bridges.dcs.raft.replicated_map import Change, Condition, RaftMap
from regnal.bridges.dcs.raft.settings import RaftSettings, node_address
from regnal.bridges.dcs.raft.voters import (
    ORIGIN,
    Absent,
    VoterList,
    change_of_voters,
    new_origin,
    next_voters,
    origin_of,
    voter_list,
    wish_to_join,
    wishes,
)
from regnal.messages.base import Instant, Seconds

logger = logging.getLogger(__name__)

ALONE_LIMIT: Seconds = 1.0
"""Without contact for so long, a node asks whether the others know it at all."""

ABSENT_LIMIT: Seconds = 2.0
"""A voter without a connection for so long makes room for another; one that was just
admitted has to be found first."""

GONE_LIMIT: Seconds = 60.0
"""A voter that was absent for so long may be dropped."""

FIRST_LISTEN: Seconds = 1.5
"""So long a new node that names nobody waits before it leads alone: it may have been one of
others, and have lost its files.  These call it all the time."""

CALL_PERIOD: Seconds = 0.4

QUESTION_LIMIT: Seconds = 2.0
"""For one question to one node."""


class Electorate:
    """Whom one node counts."""

    def __init__(
        self,
        settings: RaftSettings,
        clock: Clock,
        replica: ReplicatedMap,
        state: RaftMap,
    ) -> None:
        self._settings = settings
        self._clock = clock
        self._replica = replica
        self._state = state
        self._list = _remembered(settings.voters_file) if settings.self_addr else None
        self._absent_since: dict[str, Instant] = {}
        """Others without a connection, noted by the Raft leader."""

        self._heard_of: frozenset[str] = frozenset()
        """Counted only since a partner that did not know this node has named them."""

        self._alone_since = clock()
        self._request: AdmissionRequest | None = None
        self._has_told_of_strangers = False
        self._call: threading.Thread | None = None
        self._called_at = clock()

    @property
    def partners(self) -> tuple[str, ...]:
        """Whom to count from the start."""
        if self._list is None:
            return self._settings.partner_addrs
        return tuple(sorted(self._list.addresses - {self._settings.self_addr}))

    def tend(self, raft: SyncObj) -> None:
        """After each tick."""
        self._count_by(voter_list(self._state.entries), raft)
        if raft._isLeader():
            self._lead(raft)
        else:
            self._absent_since.clear()
            self._forget_hearsay(raft)
        if self._list is not None:
            self._call_who_is_absent(self._list, raft)

    def _forget_hearsay(self, raft: SyncObj) -> None:
        """A Raft leader of our own partners counts this node: it is no outsider, and the one
        that said so has other files.  With more voters it might find no majority."""
        leader = raft._getLeader()
        if not self._heard_of or leader is None or leader.id in self._heard_of:
            return
        if raft.isNodeConnected(leader):
            count_only(raft, _others(raft) - self._heard_of)
            self._heard_of = frozenset()

    def _call_who_is_absent(self, known: VoterList, raft: SyncObj) -> None:
        now = self._clock()
        if now < self._called_at + CALL_PERIOD or (
            self._call and self._call.is_alive()
        ):
            return
        self._called_at = now
        absent = [node.id for node in raft.otherNodes if not raft.isNodeConnected(node)]
        if absent and self._settings.self_addr is not None:
            message = ["counted", sorted(known.addresses)]

            def call() -> None:
                for address in absent:
                    tell(address, message, self._settings.password)

            self._call = threading.Thread(target=call, name="raft-call", daemon=True)
            self._call.start()

    def _count_by(self, applied: VoterList | None, raft: SyncObj) -> None:
        """Raises DiskFailed.  What is applied after a restart may be older than the list
        by which the node had counted before."""
        if applied is None or applied == self._list:
            return
        if self._list is not None and applied.revision < self._list.revision:
            return
        if self._settings.self_addr:
            _remember(self._settings.voters_file, applied)
        self._list, self._heard_of = applied, frozenset()
        count_only(raft, applied.addresses)
        logger.info("The voters of Raft are %s.", ", ".join(sorted(applied.addresses)))

    def _lead(self, raft: SyncObj) -> None:
        if not _is_settled(raft):
            return
        if origin_of(self._state.entries) is None:
            self._propose([(ORIGIN, "absent", None)], [new_origin()])
            return
        connected = {node for node in raft.otherNodes if raft.isNodeConnected(node)}
        if not connected <= raft._SyncObj__transport.counting_by_list:
            return  # an older node would go on counting as before
        voters = {node.id for node in (raft.selfNode, *raft.otherNodes)}
        wishing = wishes(self._state.entries)
        wanted = next_voters(voters, wishing, self._absent(raft))
        if wanted is not None:
            self._propose(*change_of_voters(wanted, self._list))

    def _propose(self, conditions: list[Condition], changes: list[Change]) -> None:
        self._replica.transact(conditions, changes, time.time())

    def _absent(self, raft: SyncObj) -> Absent:
        now = self._clock()
        absent = {node.id for node in raft.otherNodes if not raft.isNodeConnected(node)}
        since = {address: self._absent_since.get(address, now) for address in absent}
        self._absent_since = since

        def absent_for(limit: Seconds) -> frozenset[str]:
            return frozenset(each for each, at in since.items() if now > at + limit)

        # Those who are named in the files stay until somebody else is admitted.
        for_good = frozenset() if self._list is None else absent_for(GONE_LIMIT)
        return Absent(frozenset(absent), absent_for(ABSENT_LIMIT), for_good)

    def note_contact(self, in_contact: bool, raft: SyncObj) -> None:
        """Who hears nothing of the others asks them whether he is one of them; who has no
        vote, where the Raft leader may be."""
        now = self._clock()
        if in_contact:
            self._alone_since = now
        elif self._request is None and now > self._alone_since + ALONE_LIMIT:
            # Also those of whom another has told.
            counted = sorted(_others(raft))
            partners = dict.fromkeys((*self._settings.partner_addrs, *counted))
            origin = None if _is_new(raft) else origin_of(self._state.entries) or "?"
            self._request = AdmissionRequest(self._settings, tuple(partners), origin)
            self._request.ask()
        elif self._request is not None and self._request.is_answered:
            self._learn(self._request, raft)
            self._request = None
            self._alone_since = now

    def _learn(self, request: "AdmissionRequest", raft: SyncObj) -> None:
        if raft.selfNode is None or _is_new(raft):
            count_too(raft, request.voters)
        elif request.is_outsider:
            self._heard_of |= request.voters - _others(raft)
            count_too(raft, request.voters)
        if request.stranger is not None and not self._has_told_of_strangers:
            self._has_told_of_strangers = True
            logger.error(
                "The Raft node %s does not know this one, and has another past: one of them "
                "has lost its files, or belongs to others.  If it is to join them, move "
                "%s.* out of raft.data_dir and start it again.",
                request.stranger,
                self._settings.self_addr,
            )


class AdmissionRequest:
    """Whether the partners know this node; who does not is asked to admit it."""

    def __init__(
        self, settings: RaftSettings, partners: tuple[str, ...], origin: str | None
    ) -> None:
        """`origin`: of what this node remembers; None: it is new."""
        self._settings = settings
        self._partners = partners
        self._origin = origin
        self.voters: frozenset[str] = frozenset()
        """As a partner told them; without an answer there are none."""

        self.is_outsider = False
        """Whether it was not one of them."""

        self.stranger: str | None = None
        """A partner that must not be joined."""

        self.is_answered = False

    def ask(self) -> None:
        threading.Thread(target=self._run, name="raft-admission", daemon=True).start()

    def _run(self) -> None:
        try:
            any(self._ask(partner) for partner in self._partners)
        finally:
            self.is_answered = True

    def _ask(self, partner: str) -> bool:
        status = self._tell(partner, ["status"])
        # Older nodes tell no voters, and neither do those of other programs.
        if not isinstance(status, dict) or "voters" not in status:
            return False
        address = self._settings.self_addr
        if address is not None and address not in status["voters"]:
            if self._origin not in (None, status["origin"]):
                # Who was started a moment ago may not know his own past yet.
                if status["origin"] is not None:
                    self.stranger = partner
                return False
            self.is_outsider = True
            self._tell(partner, ["add", address])
        self.voters = frozenset(status["voters"])
        return True

    def _tell(self, partner: str, message: list[Any]) -> Any:
        return tell(partner, message, self._settings.password)


def tell(address: str, message: list[Any], password: str | None) -> Any:
    """What the node there answers; None: nothing."""
    utility = TcpUtility(password, QUESTION_LIMIT)
    with contextlib.suppress(UtilityException, OSError):
        return utility.executeCommand(address, message)
    return None


def listen_first(raft: SyncObj) -> None:
    """Before a new node that names nobody leads alone."""
    if _is_new(raft) and not raft.otherNodes:
        raft._SyncObj__raftElectionDeadline = time.monotonic() + FIRST_LISTEN


def answer_who_asks(raft: SyncObj, replica: ReplicatedMap, state: RaftMap) -> None:
    """What `syncobj_admin` asks, too."""

    def tell_status(_: list[Any], answer: Callable[[Any, Any], None]) -> None:
        voters = sorted(node.id for node in (*raft.otherNodes, raft.selfNode))
        told = {"voters": voters, "origin": origin_of(state.entries)}
        answer(raft.getStatus() | told, None)

    def admit(arguments: list[Any], answer: Callable[[Any, Any], None]) -> None:
        # What is wrong is told to who asks; all nodes would stumble over it.
        address = node_address(str(arguments[0]))
        replica.transact([], [wish_to_join(address)], time.time(), callback=answer)

    def hear_who_counts_us(
        arguments: list[Any], answer: Callable[[Any, Any], None]
    ) -> None:
        if _is_new(raft) and not raft.otherNodes:
            count_too(raft, frozenset(map(node_address, arguments[0])))
        answer("heard", None)

    transport = raft._SyncObj__transport
    transport.setOnUtilityMessageCallback("status", tell_status)
    transport.setOnUtilityMessageCallback("add", admit)
    transport.setOnUtilityMessageCallback("counted", hear_who_counts_us)


def count_only(raft: SyncObj, addresses: frozenset[str]) -> None:
    """From now on these, and the node itself, are all of whom it needs a majority."""
    count_too(raft, addresses)
    for node in raft.otherNodes:
        if node.id not in addresses:
            raft._SyncObj__doChangeCluster(["rem", node.id])
            raft._SyncObj__onNodeDisconnected(node)


def count_too(raft: SyncObj, addresses: frozenset[str]) -> None:
    for address in sorted(addresses):
        # Whoever is counted already is passed over.
        raft._SyncObj__doChangeCluster(["add", address])


def _others(raft: SyncObj) -> frozenset[str]:
    return frozenset(node.id for node in raft.otherNodes)


def _is_settled(raft: SyncObj) -> bool:
    """Whether all that is in the Raft leader's log has been applied.  Only then may the
    voters change: else it could count by one list and commit two changes."""
    return bool(raft._SyncObj__raftLog[-1][1] == raft.raftLastApplied)


def _is_new(raft: SyncObj) -> bool:
    """Whether the node knows of nothing that was agreed on.  What else its log may hold is
    replaced by what the others have."""
    return bool(raft.raftLastApplied <= 1)


def _remembered(file: Path) -> VoterList | None:
    try:
        told = json.loads(file.read_text())
    except FileNotFoundError:
        return None
    return VoterList(frozenset(told["voters"]), told["revision"])


@on_the_disk
def _remember(file: Path, voters: VoterList) -> None:
    told = {"voters": sorted(voters.addresses), "revision": voters.revision}
    written = file.with_name(f"{file.name}.tmp")
    written.write_text(json.dumps(told))
    replace_for_good(written, file)
