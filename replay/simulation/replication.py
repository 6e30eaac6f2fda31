"""Streaming replication between simulated servers, including the detection of lost
connections.
"""

from collections.abc import Callable, Mapping

from regnal.messages.base import LSN, Instant, MemberName, Seconds
from regnal.replay.fakes.postgres import (
    compute_confirmed_lsn,
    may_receive,
    reports_from_old_timeline,
)
from regnal.replay.simulation.network import Network
from regnal.replay.simulation.postgres import SimulatedPostgres

RECEIVER_TIMEOUT: Seconds = 60.0
"""PostgreSQL's default `wal_receiver_timeout` and `wal_sender_timeout`: the time to
detect a peer that vanished without closing the connection.
"""

SHUTDOWN_STANDBY_TIMEOUT: Seconds = 5.0
"""How long a stopping server waits for an unresponsive standby (WAIT-04)."""

MAX_BURST: Seconds = 10.0
"""The longest time for which unused bandwidth accumulates, so that a large record can pass."""


class Replication:
    """The transfer of WAL from upstream servers to their standbys."""

    def __init__(
        self,
        servers: Mapping[MemberName, SimulatedPostgres],
        network: Network,
        on_stream_end: Callable[[MemberName, LSN], None],
        all_servers: Mapping[MemberName, SimulatedPostgres],
    ) -> None:
        """`on_stream_end` is called when a member's WAL receiver loses its upstream.

        `all_servers` holds all servers, including those of a second cluster in a
        two-site simulation.
        """
        self._servers = servers
        self._all_servers = all_servers
        self._network = network
        self._on_stream_end = on_stream_end
        self._sent_until: dict[MemberName, Instant] = {}
        """For each standby on a thin link, the time up to which its bandwidth is used up."""

        self._resent_at: dict[MemberName, Instant] = {}
        """For each standby on a lossy link, when the WAL that is under way gets through."""

    def server_at(self, hosts: str | None) -> SimulatedPostgres | None:
        """Return the server that a connection to `hosts` selects, or None. From a list
        of several hosts, only a primary is selected. Host names are case-insensitive.
        """
        names = (hosts or "").lower().split(",")
        servers = {name.lower(): one for name, one in self._all_servers.items()}
        found = [servers[name] for name in names if name in servers]
        if len(names) > 1:
            found = [server for server in found if server.accepts_writes]
        return found[0] if found else None

    def stream(self, now: Instant) -> None:
        """Let every running standby receive the WAL that is available from its
        upstream.
        """
        for name, server in self._servers.items():
            if server.role == "standby" and server.is_open:
                self._stream(name, server, now)

    def shut_down(self, name: MemberName) -> None:
        """Shut a server down cleanly. A primary first sends all of its WAL to the
        connected standbys.
        """
        server = self._servers[name]
        if server.running and server.role == "primary" and not server.starting:
            server.append(None)
            self._flush(server)
        server.shut_down()

    def _flush(self, source: SimulatedPostgres) -> None:
        for standby in self._all_servers.values():
            if self.is_attached(standby, source):
                standby.stream_from(source)

    def has_unresponsive_standby(self, name: MemberName) -> bool:
        """Return True if a connected standby is unresponsive, which delays a fast
        shutdown.
        """
        return any(
            standby.sender == name
            and standby.streaming
            and standby.upstream_lost_at is not None
            for standby in self._all_servers.values()
        )

    def is_attached(
        self, standby: SimulatedPostgres, source: SimulatedPostgres
    ) -> bool:
        return (
            standby.streaming
            and standby.is_open
            and standby.sender == source.member
            and self._network.can_replicate(standby.member, source.member)
        )

    def _stream(
        self, name: MemberName, server: SimulatedPostgres, now: Instant
    ) -> None:
        server.is_reporting = False
        # An established connection persists even if the role of the sender changes.
        hosts = server.sender if server.streaming else server.upstream
        source = self.server_at(hosts)
        if (
            source is None
            or server.is_replaying_local_wal
            or not may_receive(server.promise)
        ):
            return
        if not self._network.can_replicate(name, source.member):
            if server.streaming:
                self._check_receiver_timeout(name, server, now)
            return
        server.upstream_lost_at = None
        if source.is_hung:
            return
        was_streaming = server.streaming
        has_slot = server.slot_name is None or server.slot_name in source.slots
        connects = source.is_sending and has_slot
        server.streaming = connects and not server.has_diverged_from(source)
        if server.streaming:
            server.sender = source.member
            if not self._awaits_retransmission(server, source, now):
                self._receive(server, source, now)
            return
        if connects and reports_from_old_timeline(server, source):
            self._report_position(server, source)
        if was_streaming:
            self._on_stream_end(name, server.lsn)

    def _awaits_retransmission(
        self, server: SimulatedPostgres, source: SimulatedPostgres, now: Instant
    ) -> bool:
        name, network = server.member, self._network
        is_lossy = not network.loss.keys().isdisjoint((name, source.member))
        if is_lossy and server.lsn < source.lsn:
            if name not in self._resent_at:
                delay = network.retransmission_delay(source.member, name)
                self._resent_at[name] = now + delay
            if now < self._resent_at[name]:
                return True
        self._resent_at.pop(name, None)
        return False

    def _receive(
        self, server: SimulatedPostgres, source: SimulatedPostgres, now: Instant
    ) -> None:
        rate, before = self._network.bandwidth.get(source.member), server.lsn
        if rate is None:
            server.stream_from(source)
            return
        since = self._sent_until.get(server.member, now)
        server.stream_from(source, (now - since) * rate)
        is_idle = server.lsn == source.lsn
        sent_until = now if is_idle else since + (server.lsn - before) / rate
        self._sent_until[server.member] = max(sent_until, now - MAX_BURST)

    def _report_position(
        self, diverged: SimulatedPostgres, source: SimulatedPostgres
    ) -> None:
        diverged.is_reporting, diverged.sender = True, source.member
        connected = {
            name: standby
            for name, standby in self._all_servers.items()
            if standby is diverged or self.is_attached(standby, source)
        }
        source.confirmed_lsn = compute_confirmed_lsn(source, connected)

    def _check_receiver_timeout(
        self, name: MemberName, server: SimulatedPostgres, now: Instant
    ) -> None:
        if server.upstream_lost_at is None:
            server.upstream_lost_at = now
        elif now >= server.upstream_lost_at + RECEIVER_TIMEOUT:
            server.streaming, server.upstream_lost_at = False, None
            self._on_stream_end(name, server.lsn)
