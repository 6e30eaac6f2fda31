"""One node of the embedded Raft, with the thread that drives pysyncobj.

pysyncobj's own thread exits with the thread that created it and wakes up late, so this
module calls `doTick` itself. That call sleeps in `poll` until a message or command
arrives or the next tick is due.
"""

import logging
import random
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from pysyncobj import FAIL_REASON, SyncObj, SyncObjException

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.raft.demote_voter import VoteSuspension, others_have_quorum
from regnal.bridges.dcs.raft.disk import DiskFailed, DiskWorker
from regnal.bridges.dcs.raft.host_filter import FilteringTransport, load_sources
from regnal.bridges.dcs.raft.log_storage import finish_compaction, use_durable_storage
from regnal.bridges.dcs.raft.membership import (
    FIRST_ELECTION_DELAY,
    Membership,
    delay_first_election,
    register_utility_handlers,
)
from regnal.bridges.dcs.raft.patroni_check import ForeignRaft, require_regnal_entries
from regnal.bridges.dcs.raft.pysyncobj_patches import (
    RaftTransport,
    ReplicatedMap,
    build_syncobj_conf,
    check_port,
    close_pipe_when_unused,
    use_resolver,
)
from regnal.bridges.dcs.raft.replicated_map import (
    Change,
    Condition,
    EntrySummary,
    RaftMap,
    TransactionOutcome,
)
from regnal.bridges.dcs.raft.safe_pickle import accept_plain_values_only
from regnal.bridges.dcs.raft.settings import RaftSettings
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds
from regnal.messages.contacts import DCSServer, DCSServers

logger = logging.getLogger(__name__)

BIND_RETRY: Seconds = 1.0
"""Delay between attempts to listen on a port that is in use."""

FOREIGN_RETRY_DELAY: Seconds = 10.0
"""Interval for checking whether the other nodes still run Patroni's Raft."""

CHECKED_ENTRY_COUNT = 100
"""Number of entries at the end of the log that are checked for being Patroni's."""

JOIN_TIMEOUT: Seconds = 1.5
"""Time to wait for the thread to exit, which covers one sleep and closing the files."""

ATTEMPT_TIMEOUT: Seconds = 1.0
"""Timeout for one attempt, since a command sent to a dead Raft leader gets no response.
The command is then resent, so every transaction must be idempotent.
"""

MIN_BACKOFF: Seconds = 0.01
MAX_BACKOFF: Seconds = 0.25
"""Upper limit of the randomized exponential backoff while there is no Raft leader."""

REASONS = {
    value: name for name, value in vars(FAIL_REASON).items() if isinstance(value, int)
}


class RaftResult(NamedTuple):
    """The result of a transaction."""

    is_applied: bool
    """True if the conditions held in the last attempt, so the changes were applied."""

    entries: dict[str, EntrySummary | None]
    asked_at: Instant
    """Time at which the answered attempt started."""

    is_first: bool
    """False if an earlier attempt got no response and may have been applied."""


class RaftNode:
    """A Raft node that accepts transactions from any thread and applies the committed
    ones.
    """

    def __init__(self, settings: RaftSettings, clock: Clock) -> None:
        self._settings = settings
        self._clock = clock
        self._listeners: tuple[Callable[[], None], ...] = ()
        self.map = RaftMap(clock, self._on_change)
        self._replica: ReplicatedMap | None = None
        self._raft: SyncObj | None = None
        self._problem = "no contact to the other Raft nodes yet"
        self._closing = threading.Event()
        self._started = threading.Lock()
        self._thread = threading.Thread(target=self._run, name="raft", daemon=True)
        self._disk = DiskWorker()
        self._suspension: VoteSuspension | None = None
        """The current suspension of this node's vote, or None if the disk is working."""

        self.startup_wait_until: Instant = 0.0
        """End of the initial period in which a node without partners waits for other
        nodes. It does not count as an outage.
        """

        self.in_contact = False
        """True if a quorum and the Raft leader are connected, and the map has caught up
        with the entries committed before this node joined.
        """

        self._voters: dict[str, bool] = {}
        """Whether each voter is connected, by address. It is replaced, never changed."""

    def start(self) -> None:
        """Start the thread unless it is already running."""
        with self._started:
            if not self._thread.ident and not self._closing.is_set():
                if not self._settings.partner_addrs:
                    self.startup_wait_until = self._clock() + FIRST_ELECTION_DELAY
                self._thread.start()

    def servers(self) -> DCSServers | None:
        """Return the voters, or None without contact to a quorum. Any thread may call this."""
        servers = tuple(
            DCSServer(
                name=address,
                host=address.rpartition(":")[0].strip("[]"),
                works=is_connected,
                is_local=address == self._settings.self_addr,
            )
            for address, is_connected in self._voters.items()
        )
        return DCSServers(product="Raft", servers=servers) if self.in_contact else None

    def call_on_change(self, listener: Callable[[], None]) -> None:
        """Register a non-blocking callback, which the node's thread calls when the map
        or `in_contact` changes.
        """
        self._listeners = (*self._listeners, listener)

    def close(self) -> None:
        self._closing.set()
        with self._started:
            running = self._thread.ident is not None
        if running and threading.current_thread() is not self._thread:
            self._thread.join(timeout=JOIN_TIMEOUT)

    def transact(
        self,
        conditions: Sequence[Condition],
        changes: Sequence[Change],
        deadline: Instant,
    ) -> RaftResult:
        """Commit a transaction and return its result. Raise DCSUnavailable at
        `deadline`.

        The transaction may be applied more than once.
        """
        delay = MIN_BACKOFF
        is_first = True
        reason = "no attempt was made"
        while not self._closing.is_set():
            asked_at = self._clock()
            remaining = deadline - asked_at
            if remaining <= 0:
                raise DCSUnavailable(f"raft: {reason}")
            attempt = Attempt()
            replica = self._replica
            if replica is None:
                reason = self._problem
            else:
                replica.transact(
                    list(conditions),
                    list(changes),
                    time.time(),
                    callback=attempt.finish,
                )
                result = attempt.wait(min(remaining, ATTEMPT_TIMEOUT))
                if result is not None:
                    return RaftResult(*result, asked_at, is_first)
                reason = attempt.reason
                is_first = False
            # Randomize so that members do not retry in step. No decision depends on it.
            self._closing.wait(min(remaining, delay * random.uniform(0.5, 1)))  # noqa: S311
            delay = min(2 * delay, MAX_BACKOFF)
        raise DCSUnavailable("raft: this node is shutting down")

    def _on_change(self) -> None:
        for listener in self._listeners:
            listener()

    def _run(self) -> None:
        with self._disk:
            self._participate_until_closed()

    def _participate_until_closed(self) -> None:
        while not self._closing.is_set():
            try:
                self._participate()
            except DiskFailed as failure:
                self._continue_without_disk(failure)
            except ForeignRaft as error:
                self._stay_out(error)
            except (OSError, SyncObjException) as error:
                address = self._settings.bind_addr or self._settings.self_addr
                self._problem = f"cannot listen on {address}: {error}"
                logger.warning("Raft cannot listen on %s: %s", address, error)
                self._closing.wait(BIND_RETRY)

    def _participate(self) -> None:
        self._raft = self._join()
        try:
            self._drive(self._raft)
        finally:
            self._leave(self._raft)

    def _join(self) -> SyncObj:
        accept_plain_values_only()
        use_durable_storage()
        use_resolver()
        settings = self._settings
        self._disk.reset()
        if self._suspension is not None:
            settings = replace(settings, self_addr=None)
        configuration = build_syncobj_conf(settings)
        if settings.self_addr is not None:
            check_port(configuration.bindAddress, settings.self_addr)
        self.map = RaftMap(self._clock, self._on_change)
        replica = ReplicatedMap(self.map)
        self._membership = Membership(settings, self._clock, replica, self.map)
        transport: Callable[..., RaftTransport] = RaftTransport
        if settings.filters_hosts:
            transport = partial(FilteringTransport, settings, load_sources(settings))
        raft = SyncObj(
            settings.self_addr,
            self._membership.partners,
            configuration,
            consumers=[replica],
            transportClass=transport,
        )
        close_pipe_when_unused(raft)
        try:
            require_regnal_entries(raft._SyncObj__raftLog[-CHECKED_ENTRY_COUNT:])
            finish_compaction(raft)
        except DiskFailed, ForeignRaft:
            raft.destroy()
            raise
        if settings.self_addr is not None:
            register_utility_handlers(raft, replica, self.map)
            delay_first_election(raft)
        self._replica = replica
        return raft

    def _leave(self, raft: SyncObj) -> None:
        """Close the node's connections, so that the other nodes immediately stop
        waiting for it.
        """
        self._replica = None
        raft.destroy()
        self._set_contact(False)

    def _stay_out(self, error: ForeignRaft) -> None:
        if self._problem != str(error):
            self._problem = str(error)
            logger.error("This node cannot join Raft: %s", error)
        self._closing.wait(FOREIGN_RETRY_DELAY)

    def _continue_without_disk(self, failure: DiskFailed) -> None:
        if self._suspension is None:
            logger.error(
                "The Raft files in %s cannot be written: %s. Free some space or repair "
                "the disk. Until then, this node does not vote.",
                self._settings.data_dir,
                failure,
            )
        self._problem = f"the files in raft.data_dir cannot be written: {failure}"
        self._suspension = VoteSuspension(
            self._settings, self._disk, failure, self._clock()
        )

    def _may_vote_again(self) -> bool:
        suspension, now = self._suspension, self._clock()
        if suspension is None or not suspension.is_over(
            now, in_contact=self.in_contact
        ):
            return False
        logger.info("The Raft files can be written again; this node resumes voting.")
        self._suspension = None
        return True

    def _drive(self, raft: SyncObj) -> None:
        """Run ticks until the node is closed or must rejoin. Raise DiskFailed if the
        disk fails.
        """
        timings = self._settings.timings
        delay = timings.append_entries_period
        while not self._closing.is_set() and not self._may_vote_again():
            # After this long, the other nodes consider this node failed anyway.
            self._disk.timeout = (
                timings.max_timeout if others_have_quorum(raft) else None
            )
            self._disk.require_no_failure()
            try:
                # A message, a command or the next heartbeat interrupts the sleep.
                raft.doTick(delay)
                self._membership.update(raft)
                self._check_contact(raft)
                if raft._isLeader():
                    self._expire_leases()
            except DiskFailed, ForeignRaft:
                raise
            except Exception:  # top level of the thread: keep running
                logger.exception("A tick of the embedded Raft failed.")
                self._closing.wait(delay)

    def _check_contact(self, raft: SyncObj) -> None:
        leader = raft._getLeader()
        in_contact = (
            leader is not None
            and raft.hasQuorum
            and raft.isReady()
            and (leader == raft.selfNode or raft.isNodeConnected(leader))
        )
        voters = {one.id: raft.isNodeConnected(one) for one in raft.otherNodes}
        self._voters = voters | ({raft.selfNode.id: True} if raft.selfNode else {})
        self._membership.record_contact(in_contact, raft)
        self._set_contact(in_contact)

    def _set_contact(self, in_contact: bool) -> None:
        if in_contact != self.in_contact:
            self.in_contact = in_contact
            self._on_change()

    def _expire_leases(self) -> None:
        """Propose deleting the expired entries. Only the Raft leader does this, and a
        deposed leader cannot commit.
        """
        assert self._replica is not None
        for path, lease in self.map.expired_leases():
            if self._replica.may_propose(path, lease):
                self._replica.transact(
                    [(path, "lease", lease)], [("delete", path)], time.time()
                )


class Attempt:
    """One command in flight."""

    def __init__(self) -> None:
        self._done = threading.Event()
        self._result: TransactionOutcome | None = None
        self.reason = "no majority responded in time"

    def finish(self, result: TransactionOutcome | None, failure: int) -> None:
        if failure == FAIL_REASON.SUCCESS:
            self._result = result
        else:
            self.reason = REASONS.get(failure, str(failure)).lower().replace("_", " ")
        self._done.set()

    def wait(self, seconds: Seconds) -> TransactionOutcome | None:
        """Return the result, or None if the attempt failed or is still pending."""
        self._done.wait(seconds)
        return self._result
