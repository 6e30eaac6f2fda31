"""The bridge between a simulated member and the simulated DCS."""

from collections import defaultdict
from collections.abc import Callable
from functools import partial

from regnal.bridges.dcs.key_commands import WriteCommand, key_name_of, request_id_of
from regnal.bridges.dcs.latency import LatencyMeter
from regnal.messages.base import Command, Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyRefused,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.dcs_commands import ReadCluster, WriteSync
from regnal.messages.envelope import Envelope, MessageId
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaseCommand,
    ReleaseLeader,
    RenewLeader,
    TakeOverLeader,
)
from regnal.replay.fakes.dcs import (
    DCSCommand,
    build_lease_outcome,
    build_unconfirmed,
    may_write,
)
from regnal.replay.fakes.keys import FakeSession
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.environment import SimulatedEnvironment
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember
from regnal.replay.simulation.network import DCS_ENDPOINT

RETRY_INTERVAL = 0.5
"""Seconds after which a request that did not reach the DCS is retried."""

RECONNECTED_WITHIN = (0.1, 0.5)
"""Minimum and maximum seconds to reestablish a watch once the DCS is reachable again."""

QUEUE_DELAY = 0.002
"""Seconds by which a write is held back while an earlier one to its key is pending."""

MAX_LATE_DELAY = 20.0
"""Maximum delay, in seconds, of a late request. It is long enough for the sender to
have timed out.
"""


class SimulatedDCSBridge:
    """A DCS bridge that emits the same messages as the production bridge, subject to
    simulated delays and partitions.
    """

    def __init__(
        self,
        cluster: SimulatedEnvironment,
        member: SimulatedMember,
        daemon: SimulatedDaemon,
    ) -> None:
        self._cluster = cluster
        self._member = member
        self._daemon = daemon
        self._session = FakeSession(member.incarnation, 0)
        self._latency = LatencyMeter()
        self._lost = False
        self._responded_at = cluster.scheduler.now
        self._seen: ClusterView | None = None
        """The DCS snapshot last reported to the daemon, or a later one with the same
        content.
        """

        self._next_delay: Seconds | None = None
        self._pending_writes: defaultdict[str, list[MessageId]] = defaultdict(list)
        """For each key, the IDs of the writes that have neither reached the DCS nor timed out,
        oldest first. The production bridge keeps their order.
        """

    def delay_next_request(self, seconds: Seconds) -> None:
        """Make the DCS apply the next write this much later, without a response."""
        self._next_delay = seconds

    def start(self) -> None:
        """Register the watch and read the initial snapshot."""
        self._cluster.dcs.watch(self._member.name, self._on_snapshot)
        if self._is_connected():
            self._on_snapshot(self._cluster.dcs.view())
        else:
            self._mark_unreachable()

    def reconnect(self) -> None:
        """Deliver a current snapshot, as a watch does when it is reestablished after a
        network fault.
        """
        if self._daemon.alive:
            self._on_snapshot(self._cluster.dcs.view())

    def reconnect_soon(self) -> None:
        """Call `reconnect` after the watch's retry delay."""
        scheduler = self._cluster.scheduler
        scheduler.after(scheduler.delay(*RECONNECTED_WITHIN), self.reconnect)

    def perform(self, envelope: Envelope[Command]) -> bool:
        """Execute a DCS command. Return False if the command is for another bridge."""
        command = envelope.message
        if isinstance(command, ReadCluster):
            self._send_to_dcs(lambda: self._read(command))
        elif isinstance(command, WriteCommand):
            self._send_request(envelope, command, lambda: self._write(command))
        elif isinstance(command, LeaseCommand):
            session = self._session
            self._send_request(
                envelope,
                command,
                lambda: self._execute_lease_command(command, envelope.at, session),
            )
        else:
            return False
        return True

    def _is_connected(self) -> bool:
        cluster = self._cluster
        return not cluster.dcs.is_down and cluster.network.is_connected(
            self._member.name, DCS_ENDPOINT
        )

    def _send_to_dcs(self, event: Callable[[], None]) -> None:
        network = self._cluster.network
        delay = network.latency(self._member.name, DCS_ENDPOINT)
        self._cluster.scheduler.after(delay, event)

    def _send_from_dcs(self, event: Callable[[], None]) -> None:
        network = self._cluster.network
        delay = network.latency(DCS_ENDPOINT, self._member.name)
        self._cluster.scheduler.after(delay, event)

    def _read(self, command: ReadCluster) -> None:
        scheduler = self._cluster.scheduler
        if self._is_connected():
            view = self._cluster.dcs.view()
            late = self._cluster.dcs.read_lag
            deliver = partial(self._on_snapshot, view, was_requested=True)
            scheduler.after(late, lambda: self._send_from_dcs(deliver))
        elif self._cluster.dcs.held is not None and scheduler.now < command.deadline:
            scheduler.after(RETRY_INTERVAL, lambda: self._read(command))
        else:
            self._mark_unreachable(always=True)

    def _on_snapshot(self, view: ClusterView, *, was_requested: bool = False) -> None:
        if not self._is_connected():
            return
        self._mark_reachable()
        if not self._accept(view, was_requested=was_requested):
            self._read_again(was_requested=was_requested)

    def _accept(self, view: ClusterView, *, was_requested: bool) -> bool:
        """Accept a snapshot, and report it if it is new or was requested. Return False
        if it is older than the last one.
        """
        known = self._seen
        if known is not None and not view.may_follow(known):
            return False
        self._seen = view
        if was_requested or not view.has_same_content(known):
            self._emit_view(view)
        return True

    def _read_again(self, *, was_requested: bool) -> None:
        """Read the DCS again after receiving an older snapshot.

        The new read shows whether that snapshot was merely delayed or the DCS was
        rolled back, as in `bridges/dcs/bridge.py`.
        """
        known = self._seen

        def respond(view: ClusterView) -> None:
            if not self._is_connected():
                self._mark_unreachable(always=was_requested)
            elif self._accept(view, was_requested=was_requested):
                return
            elif self._seen is known:
                self._report_rollback(view)
            elif was_requested and self._seen is not None:
                self._emit_view(
                    self._seen
                )  # a snapshot received meanwhile answers the read

        def request() -> None:
            view = self._cluster.dcs.view()
            self._send_from_dcs(lambda: respond(view))

        self._send_to_dcs(request)

    def _report_rollback(self, view: ClusterView) -> None:
        known, self._seen = self._seen, view
        assert known is not None
        assert known.position is not None
        assert view.position is not None
        went_back = StoreWentBack(before=known.position, now=view.position)
        self._member.emit(self._daemon, "dcs", went_back)
        self._emit_view(view)

    def _emit_view(self, view: ClusterView) -> None:
        if self._cluster.clocks_differ:
            for member in view.members:
                if member.hlc and member.name != self._member.name:
                    self._member.observe_stamp(member.hlc)
        self._member.emit(self._daemon, "dcs", ClusterObserved(view=view))

    def _mark_reachable(self) -> None:
        self._responded_at = self._cluster.scheduler.now
        if self._lost:
            self._lost = False
            self._member.emit(self._daemon, "dcs", StoreAnswered())

    def _mark_unreachable(self, *, always: bool = False) -> None:
        if self._lost and not always:
            return
        self._lost = True
        silent_for = self._cluster.scheduler.now - self._responded_at
        self._member.emit(
            self._daemon,
            "dcs",
            StoreUnreachable(error="no response", unanswered_for=silent_for),
        )

    def _send_request(
        self,
        envelope: Envelope[Command],
        command: DCSCommand,
        act: Callable[[], Message],
    ) -> None:
        """Send a request, execute it with `act`, and deliver the response.

        A request that does not reach the DCS is retried until its deadline. A request
        whose response is lost may still have been applied.
        """
        scheduler, network = self._cluster.scheduler, self._cluster.network
        me = self._member.name
        sent_at, deadline = scheduler.now, command.deadline
        is_faulty = scheduler.rng.random() < self._cluster.lossy
        fault = scheduler.rng.choice(("lost", "late", "unanswered"))
        delay, self._next_delay = self._next_delay, None
        done = False
        key = key_name_of(command) if isinstance(command, WriteCommand) else "leader"
        queue = self._pending_writes[key]

        def arrive() -> None:
            # A request that was sent arrives even if its sender has since died.
            held = self._cluster.dcs.held
            if held is not None and network.can_deliver(me, DCS_ENDPOINT):
                held.append(arrive)
                return
            if self._cluster.dcs.is_down or not network.can_deliver(me, DCS_ENDPOINT):
                scheduler.after(RETRY_INTERVAL, retry)
                return
            if envelope.id in queue[1:]:
                scheduler.after(QUEUE_DELAY, arrive)
                return
            leave_queue()
            if delay is not None:
                scheduler.after(delay, arrive_late)
                return
            if is_faulty and fault == "late":
                scheduler.after(scheduler.delay(0, MAX_LATE_DELAY), arrive_late)
                return
            if is_faulty and fault == "lost":
                return
            outcome = act()
            self._send_from_dcs(lambda: respond(outcome))

        def leave_queue() -> None:
            if envelope.id in queue:
                queue.remove(envelope.id)

        def retry() -> None:
            if self._daemon.frozen:
                self._daemon.backlog.append(retry)
            elif self._daemon.alive and not done:
                self._send_to_dcs(arrive)

        def arrive_late() -> None:
            if not self._cluster.dcs.is_down:
                act()

        def respond(outcome: Message) -> None:
            nonlocal done
            if done or is_faulty or not network.can_deliver(DCS_ENDPOINT, me):
                return
            done = True
            self._mark_reachable()
            if report := self._latency.measure(outcome, sent_at, scheduler.now):
                self._member.emit(self._daemon, "dcs", report)
            self._member.emit(self._daemon, "dcs", outcome, envelope)

        def time_out() -> None:
            nonlocal done
            if done:
                return
            done = True
            leave_queue()
            if isinstance(command, ReleaseLeader | HandOverLeader):
                # The request may still be applied, so use a new session, as
                # bridges/dcs/etcd3 does.
                daemon, number = self._session
                self._session = FakeSession(daemon, number + 1)
            if not self._daemon.frozen:
                self._mark_unreachable()
            self._member.emit(self._daemon, "dcs", build_unconfirmed(command), envelope)

        if deadline < scheduler.now:
            # The command is not sent, so it shows nothing about the DCS.
            self._member.emit(self._daemon, "dcs", build_unconfirmed(command), envelope)
            return
        queue.append(envelope.id)
        self._send_to_dcs(arrive)
        scheduler.at(deadline, time_out)

    def _execute_lease_command(
        self, command: LeaseCommand, asked_at: Instant, session: FakeSession
    ) -> Message:
        dcs, me = self._cluster.dcs, self._member.name
        before = dcs.keys
        if isinstance(command, AcquireLeader | RenewLeader | TakeOverLeader):
            command = command.model_copy(update={"ttl": min(command.ttl, dcs.max_ttl)})
        is_done = dcs.change_leader(command, session)
        if is_done and is_ineffective_renewal(command, dcs):
            return build_unconfirmed(command)
        if is_done:
            if isinstance(command, TakeOverLeader):
                self._cluster.on_takeover(me, before.sync)
            match command:
                case (
                    AcquireLeader(ttl=ttl)
                    | RenewLeader(ttl=ttl)
                    | TakeOverLeader(ttl=ttl)
                ):
                    self._cluster.on_lease_granted(me, asked_at + ttl)
                case ReleaseLeader() | HandOverLeader():
                    self._cluster.on_lease_released(me)
        return build_lease_outcome(command, dcs.keys.holder, asked_at, is_done=is_done)

    def _write(self, command: WriteCommand) -> Message:
        key, request = key_name_of(command), request_id_of(command)
        if isinstance(command, WriteSync) and may_write(
            self._cluster.dcs.keys, command
        ):
            self._cluster.on_writing_sync(self._member.name, command)
        revision = self._cluster.dcs.write(command, self._session)
        if revision is None:
            return KeyRefused(key=key, request=request)
        return KeyWritten(key=key, revision=revision, request=request)


def is_ineffective_renewal(command: LeaseCommand, dcs: SimulatedDCS) -> bool:
    """Return True if a renewal was confirmed by a server that no longer leads the DCS.

    The etcd bridge detects this case (`bridges/dcs/etcd3/store.py`).
    """
    return isinstance(command, RenewLeader) and command.member in dcs.stuck_for
