"""Extensions and replacements for parts of pysyncobj."""

import os
import socket
import time
import weakref
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, SyncObjConsumer, dns_resolver, replicated
from pysyncobj.tcp_connection import CONNECTION_STATE
from pysyncobj.transport import TCPTransport

from regnal.bridges.dcs.raft.deduplicate import without_known_entries
from regnal.bridges.dcs.raft.patroni_check import require_regnal_entries
from regnal.bridges.dcs.raft.replicated_map import (
    Change,
    Condition,
    RaftMap,
    TransactionOutcome,
)
from regnal.bridges.dcs.raft.settings import RaftSettings
from regnal.bridges.dns import find_addresses
from regnal.messages.base import Seconds

PING_INTERVAL: Seconds = 1.0
"""Interval between pings. Followers exchange no other messages, so their connections
would time out and be missing when they need to elect a new Raft leader.
"""

PING = {"type": "ping", "counts_by_list": True}

CONNECT_TIMEOUT: Seconds = 2.0
"""Timeout after which a connection attempt is restarted. The kernel would retry for
minutes with growing delays and be slow to notice that the host is back.
"""

BIND_RESOLVE_TIMEOUT: Seconds = 1.0
"""Timeout for resolving the host name in `bind_addr`."""


class ReplicatedMap(SyncObjConsumer):  # type: ignore[misc]  # untyped library
    """The adapter through which pysyncobj replicates the map.

    `transact` must remain the only replicated method, because pysyncobj identifies
    methods by their position.
    """

    PROPOSAL_INTERVAL: Seconds = 1.0

    def __init__(self, state: RaftMap) -> None:
        super().__init__()
        self._state = state
        self._proposed: dict[str, tuple[int, float]] = {}

    @replicated  # type: ignore[untyped-decorator]  # untyped library
    def transact(
        self, conditions: list[Condition], changes: list[Change], wrote_at: float
    ) -> TransactionOutcome:
        return self._state.transact(conditions, changes, wrote_at)

    def may_propose(self, path: str, lease: int) -> bool:
        """Return True if this lease's expiry has not been proposed within
        PROPOSAL_INTERVAL.
        """
        now = time.monotonic()
        lease_before, at = self._proposed.get(path, (None, 0.0))
        if lease_before == lease and now < at + self.PROPOSAL_INTERVAL:
            return False
        self._proposed[path] = (lease, now)
        return True

    def _serialize(self) -> dict[str, Any]:
        return self._state.dump()

    def _deserialize(self, data: dict[str, Any]) -> None:
        self._state.load(data)


class RaftTransport(TCPTransport):  # type: ignore[misc]  # untyped library
    """A pysyncobj transport that detects dead connections early."""

    def __init__(self, *arguments: Any) -> None:
        self._pinged_at = 0.0
        self.nodes_with_voter_list: set[Any] = set()
        """The connected nodes that use the replicated voter list. Patroni nodes count
        only their configured partners.
        """

        super().__init__(*arguments)

    def _onTick(self) -> None:  # noqa: N802  # the library's name
        now = time.monotonic()
        if now >= self._pinged_at + PING_INTERVAL:
            self._pinged_at = now
            for node in list(self._nodes):
                self._check_connection(node)
        super()._onTick()

    def _onMessageReceived(self, node: Any, message: Any) -> None:  # noqa: N802
        if message.get("counts_by_list"):
            self.nodes_with_voter_list.add(node)
        # The library has no public access to its log.
        log = getattr(self._syncObj, "_SyncObj__raftLog", None)
        if log is not None and message["type"] == "append_entries":
            require_regnal_entries(message.get("entries", ()))
            message = without_known_entries(log, message, self._syncObj.raftCommitIndex)
        super()._onMessageReceived(node, message)

    def _onNodeDisconnected(self, node: Any) -> None:  # noqa: N802
        self.nodes_with_voter_list.discard(node)
        super()._onNodeDisconnected(node)

    def send(self, node: Any, message: Any) -> bool:
        """Send a message, but suppress vote requests until all committed entries,
        including voter changes, are applied.
        """
        raft = self._syncObj
        if message["type"] == "request_vote" and (
            raft.raftLastApplied < raft.raftCommitIndex
        ):
            return False
        return bool(super().send(node, message))

    def _check_connection(self, node: Any) -> None:
        connection = self._connections.get(node)
        if connection is None:
            return
        if connection.state == CONNECTION_STATE.CONNECTED:
            # The receiver ignores this unknown message type.
            self.send(node, PING)
        elif connection.state == CONNECTION_STATE.CONNECTING:
            started_at = self._lastConnectAttempt.get(node, 0.0)
            if time.monotonic() > started_at + CONNECT_TIMEOUT:
                connection.disconnect()


class Resolver:
    """A DNS resolver for pysyncobj that never blocks the node's thread."""

    def resolve(self, host: str) -> str | None:
        """Return the host's IP address, or None if it is not resolved yet. The node
        retries soon.
        """
        try:
            return find_addresses(host, timeout=0.0)[0]
        except OSError:
            return None

    def setTimeouts(self, *_: float) -> None:  # noqa: N802  # the library's name
        """Do nothing, because `find_addresses` has its own timeouts."""

    def setPreferredAddrFamily(self, _: object) -> None:  # noqa: N802
        """Do nothing, so that the system resolver's order applies."""


def use_resolver() -> None:
    """Make pysyncobj resolve host names in the background and notice address changes."""
    dns_resolver._g_resolver = Resolver()


def build_syncobj_conf(settings: RaftSettings) -> SyncObjConf:
    timings = settings.timings
    votes = settings.self_addr is not None
    return SyncObjConf(
        autoTick=False,
        password=settings.password,
        bindAddress=_resolve_address(settings.bind_addr),
        maxBindRetries=1,
        raftMinTimeout=timings.min_timeout,
        raftMaxTimeout=timings.max_timeout,
        appendEntriesPeriod=timings.append_entries_period,
        # Send each command and announce each commit immediately.
        appendEntriesUseBatch=False,
        connectionTimeout=timings.connection_timeout,
        connectionRetryTime=timings.connection_retry_time,
        leaderFallbackTimeout=timings.leader_fallback_timeout,
        # Fail a command if there is no Raft leader, so that Regnal controls the
        # retries.
        commandsWaitLeader=False,
        journalFile=str(settings.journal_file) if votes else None,
        fullDumpFile=str(settings.dump_file) if votes else None,
        # The map is small, and forking a multithreaded process can deadlock.
        useFork=False,
    )


def _resolve_address(address: str | None) -> str | None:
    """Replace the host name in `address` with its IP address. Raise OSError on failure."""
    if address is None:
        return None
    host, _, port = address.rpartition(":")
    return f"{find_addresses(host, BIND_RESOLVE_TIMEOUT)[0]}:{port}"


def close_pipe_when_unused(raft: SyncObj) -> None:
    """Close the node's wake-up pipe, which pysyncobj never closes, once no thread can
    write to it. A node is created again after every disk failure.
    """
    notifier = raft._SyncObj__pipeNotifier
    for end in (notifier._PipeNotifier__pipeR, notifier._PipeNotifier__pipeW):
        weakref.finalize(notifier, os.close, end).atexit = False


def check_port(bind_addr: str | None, self_addr: str) -> None:
    """Raise OSError if the port is in use. pysyncobj would leak open files in that
    case.
    """
    host, _, port = (bind_addr or self_addr).rpartition(":")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # Without `bind_addr`, the node listens on all addresses.
        probe.bind((host if bind_addr else "", int(port)))
