"""Calls to etcd API v3, with failover between servers (see `http.retry`)."""

from typing import Any, NamedTuple

from regnal.bridges.dcs.etcd.servers import check_etcd_servers
from regnal.bridges.dcs.etcd.settings import EtcdSettings
from regnal.bridges.dcs.etcd3.protocol import Header, Json, key_range, parse_header
from regnal.bridges.dcs.etcd3.transport import Etcd3Transport, NeedsLogin, unwrap_result
from regnal.bridges.dcs.http.endpoints import MEMBER_REFRESH_INTERVAL
from regnal.bridges.dcs.http.retry import FailoverClient, ServerFailed
from regnal.bridges.dcs.http.supervision import ServerProbe
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds
from regnal.messages.contacts import DCSServers


class Etcd3Response(NamedTuple):
    body: Json
    header: Header
    asked_at: Instant
    """Time at which the answered attempt was sent."""

    is_first: bool
    """False if an earlier attempt may also have been applied."""


class Etcd3Client:
    """Thread-safe API v3 client."""

    def __init__(self, settings: EtcdSettings, prefix: str, clock: Clock) -> None:
        """`prefix` is that of the cluster's keys. Probes read nothing outside it."""
        self._prefix = prefix
        self._clock = clock
        self.failover = FailoverClient(settings, clock)
        self.endpoints = self.failover.endpoints
        self.servers = Etcd3Transport(
            settings, self.failover.client, self.endpoints, clock
        )

    def configure(self, settings: EtcdSettings) -> None:
        """Apply new settings to subsequent requests. Raise DCSMisconfigured if they
        are invalid.
        """
        self.failover.reconfigure(settings)
        self.servers.configure(settings)

    def close(self) -> None:
        self.failover.close()

    def call(self, path: str, request: Json, deadline: Instant) -> Etcd3Response:
        """Call an API method. Raise DCSUnavailable, DCSDenied, LeaseGone or
        Compacted on failure.
        """

        def attempt(server: str, timeout: Seconds) -> Json:
            return self.servers.send_to(server, path, request, timeout)

        probe = ServerProbe(self._probe, lambda: self.servers.identity.raft_term)
        found = self.failover.call(
            attempt, deadline, self.servers.record_failed_round, probe
        )
        header = parse_header(unwrap_result(found.response))
        return Etcd3Response(found.response, header, found.asked_at, found.is_first)

    def _probe(self, server: str, timeout: Seconds) -> bool:
        try:
            self.servers.send_to(server, "/kv/range", key_range(self._prefix), timeout)
        except ServerFailed, DCSUnavailable:
            return False
        return True

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        read = key_range(self._prefix)
        try:
            return check_etcd_servers(
                self.failover, lambda url: self.servers.identify(url, read, timeout)
            )
        except NeedsLogin:
            self.call("/kv/range", read, self._clock() + timeout)  # renews the token
            return None

    def refresh_topology(self, deadline: Instant) -> None:
        """Refresh the list of etcd members if it is due. Call this after the
        time-critical request.
        """

        def members(server: str, timeout: Seconds) -> Any:
            response = self.servers.send_to(server, "/cluster/member/list", {}, timeout)
            return response.get("members")

        self.failover.refresh_topology(members, deadline, MEMBER_REFRESH_INTERVAL)
