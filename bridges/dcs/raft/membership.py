"""Raft membership: how a node learns the list of voters, and how it joins that list.

Only the node's thread may use `Membership`. Queries to other nodes can take seconds, so
they run in separate threads.
"""

import contextlib
import json
import logging
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from pysyncobj import SyncObj
from pysyncobj.utility import TcpUtility, UtilityException

from regnal.bridges.dcs.raft.disk import on_disk_thread, write_durably
from regnal.bridges.dcs.raft.pysyncobj_patches import ReplicatedMap
from regnal.bridges.dcs.raft.replicated_map import Change, Condition, RaftMap
from regnal.bridges.dcs.raft.settings import RaftSettings, node_address
from regnal.bridges.dcs.raft.voters import (
    ORIGIN,
    AbsentVoters,
    VoterList,
    join_request,
    joining_nodes,
    new_origin,
    next_voters,
    origin_of,
    voter_list,
    voter_transaction,
)
from regnal.bridges.interface import Clock
from regnal.bridges.threads import try_start_thread
from regnal.messages.base import Instant, Seconds

logger = logging.getLogger(__name__)

NO_CONTACT_TIMEOUT: Seconds = 1.0
"""Time without contact after which a node asks its partners whether they list it as a
voter.
"""

REPLACEABLE_AFTER: Seconds = 2.0
"""Time after which a disconnected voter may be replaced by a joining node. The delay
gives a newly admitted voter time to connect.
"""

REMOVABLE_AFTER: Seconds = 60.0
"""Time after which a disconnected voter may be removed."""

FIRST_ELECTION_DELAY: Seconds = 1.5
"""Time that a new node without partners waits before it leads alone. It may be a voter
of an existing group that has lost its files, in which case the other voters keep
calling it.
"""

NOTIFY_INTERVAL: Seconds = 0.4

QUERY_TIMEOUT: Seconds = 2.0
"""Timeout for one query to one node."""


class Membership:
    """The set of voters that one node counts toward a quorum."""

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
        self._voter_list = (
            _load_voters(settings.voters_file) if settings.self_addr else None
        )
        self._absent_since: dict[str, Instant] = {}
        """Time since which each other voter has been disconnected. Only the Raft leader
        maintains this.
        """

        self._provisional_voters: frozenset[str] = frozenset()
        """Voters that are counted only because a partner that did not know this node
        listed them.
        """

        self._alone_since = clock()
        self._request: AdmissionRequest | None = None
        self._has_logged_foreign_node = False
        self._notifier: threading.Thread | None = None
        self._notified_at = clock()

    @property
    def partners(self) -> tuple[str, ...]:
        """The other voters to count at startup."""
        if self._voter_list is None:
            return self._settings.partner_addrs
        return tuple(sorted(self._voter_list.addresses - {self._settings.self_addr}))

    def update(self, raft: SyncObj) -> None:
        """Update the membership. Call this after each Raft tick."""
        self._adopt_voter_list(voter_list(self._state.entries), raft)
        if raft._isLeader():
            self._change_voters(raft)
        else:
            self._absent_since.clear()
            self._drop_provisional_voters(raft)
        if self._voter_list is not None:
            self._notify_absent_voters(self._voter_list, raft)

    def _drop_provisional_voters(self, raft: SyncObj) -> None:
        """Stop counting the voters in `_provisional_voters` once a regular partner leads and is
        connected.

        That leader counts this node as a voter, so the partner that claimed otherwise
        has a different configuration. Counting its extra voters could prevent a quorum.
        """
        leader = raft._getLeader()
        if (
            not self._provisional_voters
            or leader is None
            or leader.id in self._provisional_voters
        ):
            return
        if raft.isNodeConnected(leader):
            set_voters(raft, _others(raft) - self._provisional_voters)
            self._provisional_voters = frozenset()

    def _notify_absent_voters(self, known: VoterList, raft: SyncObj) -> None:
        now = self._clock()
        if now < self._notified_at + NOTIFY_INTERVAL or (
            self._notifier and self._notifier.is_alive()
        ):
            return
        self._notified_at = now
        absent = [node.id for node in raft.otherNodes if not raft.isNodeConnected(node)]
        if absent and self._settings.self_addr is not None:
            message = ["counted", sorted(known.addresses)]

            def notify() -> None:
                for address in absent:
                    send_utility_message(address, message, self._settings.password)

            self._notifier = try_start_thread("raft-call", notify)

    def _adopt_voter_list(self, applied: VoterList | None, raft: SyncObj) -> None:
        """Adopt and persist the applied voter list, or raise DiskFailed.

        An older list is ignored. After a restart, the log may replay lists older than
        the persisted one.
        """
        if applied is None or applied == self._voter_list:
            return
        if (
            self._voter_list is not None
            and applied.revision < self._voter_list.revision
        ):
            return
        if self._settings.self_addr:
            _save_voters(self._settings.voters_file, applied)
        self._voter_list, self._provisional_voters = applied, frozenset()
        set_voters(raft, applied.addresses)
        logger.info("The Raft voters are %s.", ", ".join(sorted(applied.addresses)))

    def _change_voters(self, raft: SyncObj) -> None:
        if not _is_settled(raft):
            return
        if origin_of(self._state.entries) is None:
            self._propose([(ORIGIN, "absent", None)], [new_origin()])
            return
        connected = {node for node in raft.otherNodes if raft.isNodeConnected(node)}
        if not connected <= raft._SyncObj__transport.nodes_with_voter_list:
            return  # Patroni would ignore the new list
        voters = {node.id for node in (raft.selfNode, *raft.otherNodes)}
        joining = joining_nodes(self._state.entries)
        new_voters = next_voters(voters, joining, self._find_absent(raft))
        if new_voters is not None:
            self._propose(*voter_transaction(new_voters, self._voter_list))

    def _propose(self, conditions: list[Condition], changes: list[Change]) -> None:
        self._replica.transact(conditions, changes, time.time())

    def _find_absent(self, raft: SyncObj) -> AbsentVoters:
        now = self._clock()
        absent = {node.id for node in raft.otherNodes if not raft.isNodeConnected(node)}
        since = {address: self._absent_since.get(address, now) for address in absent}
        self._absent_since = since

        def absent_for(limit: Seconds) -> frozenset[str]:
            return frozenset(each for each, at in since.items() if now > at + limit)

        # Configured voters are not removed until another node has been admitted.
        removable = (
            frozenset() if self._voter_list is None else absent_for(REMOVABLE_AFTER)
        )
        return AbsentVoters(frozenset(absent), absent_for(REPLACEABLE_AFTER), removable)

    def record_contact(self, in_contact: bool, raft: SyncObj) -> None:
        """Query the partners after a period without contact.

        A voting node asks whether the partners list it as a voter. An observer asks for
        the voters in order to find the Raft leader.
        """
        now = self._clock()
        if in_contact:
            self._alone_since = now
        elif self._request is None and now > self._alone_since + NO_CONTACT_TIMEOUT:
            # Include the voters learned from other nodes.
            counted = sorted(_others(raft))
            partners = dict.fromkeys((*self._settings.partner_addrs, *counted))
            origin = None if _is_new(raft) else origin_of(self._state.entries) or "?"
            self._request = AdmissionRequest(self._settings, tuple(partners), origin)
            self._request.start()
        elif self._request is not None and self._request.is_finished:
            self._apply_admission_result(self._request, raft)
            self._request = None
            self._alone_since = now

    def _apply_admission_result(self, request: AdmissionRequest, raft: SyncObj) -> None:
        if raft.selfNode is None or _is_new(raft):
            add_voters(raft, request.voters)
        elif request.is_unlisted:
            self._provisional_voters |= request.voters - _others(raft)
            add_voters(raft, request.voters)
        if request.foreign_node is not None and not self._has_logged_foreign_node:
            self._has_logged_foreign_node = True
            logger.error(
                "The Raft node %s does not know this node and has a different history: one "
                "of them has lost its files or belongs to another group. To make this node "
                "join that group, move %s.* out of raft.data_dir and restart it.",
                request.foreign_node,
                self._settings.self_addr,
            )


class AdmissionRequest:
    """A background query of whether the partners list this node, which requests
    admission if they do not.
    """

    def __init__(
        self, settings: RaftSettings, partners: tuple[str, ...], origin: str | None
    ) -> None:
        """`origin` identifies the Raft group of this node's data, and is None for a new
        node.
        """
        self._settings = settings
        self._partners = partners
        self._origin = origin
        self.voters: frozenset[str] = frozenset()
        """The voters that a partner reported. Empty if no partner responded."""

        self.is_unlisted = False
        """True if this node was not among the reported voters."""

        self.foreign_node: str | None = None
        """A partner that belongs to a different Raft group and must not be joined."""

        self.is_finished = False

    def start(self) -> None:
        threading.Thread(target=self._run, name="raft-admission", daemon=True).start()

    def _run(self) -> None:
        try:
            any(self._query(partner) for partner in self._partners)
        finally:
            self.is_finished = True

    def _query(self, partner: str) -> bool:
        status = self._send(partner, ["status"])
        # Nodes of Patroni and of other programs do not report voters.
        if not isinstance(status, dict) or "voters" not in status:
            return False
        address = self._settings.self_addr
        if address is not None and address not in status["voters"]:
            if self._origin not in (None, status["origin"]):
                # A node that has just started may not know its origin yet.
                if status["origin"] is not None:
                    self.foreign_node = partner
                return False
            self.is_unlisted = True
            self._send(partner, ["add", address])
        self.voters = frozenset(status["voters"])
        return True

    def _send(self, partner: str, message: list[Any]) -> Any:
        return send_utility_message(partner, message, self._settings.password)


def send_utility_message(
    address: str, message: Sequence[Any], password: str | None
) -> Any:
    """Send a utility message to a node. Return its response, or None on failure."""
    utility = TcpUtility(password, QUERY_TIMEOUT)
    with contextlib.suppress(UtilityException, OSError):
        return utility.executeCommand(address, message)
    return None


def delay_first_election(raft: SyncObj) -> None:
    """Delay the first election of a new node that has no partners (see FIRST_ELECTION_DELAY)."""
    if _is_new(raft) and not raft.otherNodes:
        raft._SyncObj__raftElectionDeadline = time.monotonic() + FIRST_ELECTION_DELAY


def register_utility_handlers(
    raft: SyncObj, replica: ReplicatedMap, state: RaftMap
) -> None:
    """Register the handlers for utility messages, which `syncobj_admin` also sends."""

    def handle_status(_: list[Any], respond: Callable[[Any, Any], None]) -> None:
        voters = sorted(node.id for node in (*raft.otherNodes, raft.selfNode))
        document = {"voters": voters, "origin": origin_of(state.entries)}
        respond(raft.getStatus() | document, None)

    def admit(arguments: list[Any], respond: Callable[[Any, Any], None]) -> None:
        # Validate here, so that the sender gets the error. A replicated invalid address
        # would break every node.
        address = node_address(str(arguments[0]))
        replica.transact([], [join_request(address)], time.time(), callback=respond)

    def handle_counted(
        arguments: list[Any], respond: Callable[[Any, Any], None]
    ) -> None:
        if _is_new(raft) and not raft.otherNodes:
            add_voters(raft, frozenset(map(node_address, arguments[0])))
        respond("heard", None)

    transport = raft._SyncObj__transport
    transport.setOnUtilityMessageCallback("status", handle_status)
    transport.setOnUtilityMessageCallback("add", admit)
    transport.setOnUtilityMessageCallback("counted", handle_counted)


def set_voters(raft: SyncObj, addresses: frozenset[str]) -> None:
    """Make `addresses` and this node the complete set of voters."""
    add_voters(raft, addresses)
    for node in raft.otherNodes:
        if node.id not in addresses:
            raft._SyncObj__doChangeCluster(["rem", node.id])
            raft._SyncObj__onNodeDisconnected(node)


def add_voters(raft: SyncObj, addresses: frozenset[str]) -> None:
    for address in sorted(addresses):
        # The library ignores a node that is already counted.
        raft._SyncObj__doChangeCluster(["add", address])


def _others(raft: SyncObj) -> frozenset[str]:
    return frozenset(node.id for node in raft.otherNodes)


def _is_settled(raft: SyncObj) -> bool:
    """Return True if the Raft leader has applied its whole log.

    The voters may change only then. Otherwise, two membership changes could be
    committed under the same voter list.
    """
    return bool(raft._SyncObj__raftLog[-1][1] == raft.raftLastApplied)


def _is_new(raft: SyncObj) -> bool:
    """Return True if the node has applied no committed entries. Anything else in its
    log will be overwritten by the other nodes.
    """
    return bool(raft.raftLastApplied <= 1)


def _load_voters(file: Path) -> VoterList | None:
    try:
        document = json.loads(file.read_text())
    except FileNotFoundError:
        return None
    return VoterList(frozenset(document["voters"]), document["revision"])


@on_disk_thread
def _save_voters(file: Path, voters: VoterList) -> None:
    document = {"voters": sorted(voters.addresses), "revision": voters.revision}
    write_durably(file, json.dumps(document).encode())
