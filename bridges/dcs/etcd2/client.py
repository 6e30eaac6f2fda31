"""Key operations in etcd API v2, with failover between servers (see
`http.retry`).

python-etcd builds the requests and parses the responses. Its transport is not used, for
three reasons: it gives each server the full timeout and so misses deadlines, it
mistakes a server without API v2 for a missing key, and it does not work with urllib3
2.6 or later.
"""

import math
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import etcd

from regnal.bridges.dcs.etcd.servers import check_etcd_servers
from regnal.bridges.dcs.etcd.settings import EtcdSettings
from regnal.bridges.dcs.etcd2.protocol import (
    Condition,
    Etcd2Event,
    Etcd2Node,
    Etcd2Snapshot,
    MalformedResponse,
    collect_nodes,
    to_event,
    to_node,
)
from regnal.bridges.dcs.etcd2.transport import (
    REJECTIONS,
    Etcd2Request,
    Etcd2Response,
    Etcd2Transport,
)
from regnal.bridges.dcs.http.endpoints import MEMBER_REFRESH_INTERVAL
from regnal.bridges.dcs.http.retry import AttemptResult, FailoverClient
from regnal.bridges.dcs.interface import (
    DCSDenied,
    DCSUnavailable,
    DCSUnsupported,
    KeyResult,
)
from regnal.bridges.dcs.json_values import as_unsigned
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds
from regnal.messages.contacts import DCSServers


class SingleRequest(etcd.Client):  # type: ignore[misc]  # the library has no types
    """A python-etcd client for a single request, which it sends through `send_request`."""

    def __init__(
        self, send_request: Callable[[Etcd2Request], AttemptResult[Etcd2Response]]
    ) -> None:
        super().__init__()
        self._send_request = send_request
        self.asked_at: Instant = 0.0
        self.is_first = True
        self.cluster_id: str | None = None
        """ID of the etcd cluster that responded, or None if the response had none."""

    def api_execute(
        self,
        path: str,
        method: str,
        params: Mapping[str, Any] | None = None,
        timeout: Seconds | None = None,
    ) -> Etcd2Response:
        """Send the request through `send_request`, which enforces the deadline.

        Raise one of REJECTIONS, or any exception that `send_request` raises.
        """
        fields = urlencode(params or {}, errors="replace")
        url = quote(path, errors="replace")
        if method == "PUT":
            result = self._send_request(Etcd2Request(method, url, fields.encode()))
        else:
            result = self._send_request(Etcd2Request(method, f"{url}?{fields}"))
        self.asked_at, self.is_first = result.asked_at, result.is_first
        self.cluster_id = result.response.headers.get("x-etcd-cluster-id")
        if result.response.rejection is not None:
            raise result.response.rejection
        return result.response


class Etcd2Result(NamedTuple):
    node: Etcd2Node | None
    """The resulting key, or None if there is none or the request was rejected."""

    rejection: etcd.EtcdException | None
    """One of REJECTIONS, or None if the request succeeded."""

    asked_at: Instant
    """Time at which the answered attempt was sent."""

    is_first: bool
    """False if an earlier attempt may also have been applied."""

    @property
    def is_applied(self) -> bool:
        return self.rejection is None

    @property
    def is_absent(self) -> bool:
        """True if the request was rejected because the key does not exist."""
        return isinstance(self.rejection, etcd.EtcdKeyNotFound)


class Etcd2Client:
    """Thread-safe API v2 client. Any request may raise DCSUnavailable or DCSDenied."""

    def __init__(self, settings: EtcdSettings, clock: Clock) -> None:
        self.failover = FailoverClient(settings, clock)
        self.servers = Etcd2Transport(
            settings, self.failover.client, self.failover.endpoints, clock
        )

    def configure(self, settings: EtcdSettings) -> None:
        """Apply new settings to subsequent requests. Raise DCSMisconfigured if they
        are invalid.
        """
        self.failover.reconfigure(settings)
        self.servers.configure(settings)

    def close(self) -> None:
        self.failover.close()

    def read(self, path: str, deadline: Instant) -> Etcd2Result:
        """Read one key with quorum consistency."""
        return self._call(lambda library: library.read(path, quorum=True), deadline)

    def probe(self, path: str, deadline: Instant) -> None:
        """Check that a server responds. This is not a quorum read, because etcd writes
        every quorum read to its Raft log.
        """
        self._call(lambda library: library.read(path), deadline)

    def read_prefix(self, prefix: str, deadline: Instant) -> Etcd2Snapshot:
        """Read all keys under `prefix` with quorum consistency."""
        request = self._new_request(deadline)
        try:
            found = request.read(prefix, recursive=True, quorum=True)
            nodes, index = collect_nodes(found), found.etcd_index
        except etcd.EtcdKeyNotFound as rejection:
            nodes, index = (), as_unsigned(rejection.payload.get("index")) or 0
        except (etcd.EtcdException, MalformedResponse) as error:
            raise DCSUnavailable(f"etcd: {error}") from error
        return Etcd2Snapshot(nodes, index, request.cluster_id, request.asked_at)

    def first_change(
        self, path: str, after: int, deadline: Instant
    ) -> Etcd2Event | None:
        """Return the first change of the key after index `after`. The key must be known
        to have changed.
        """
        request = self._new_request(deadline)
        try:
            return to_event(request.read(path, wait=True, waitIndex=after + 1))
        except (etcd.EtcdException, MalformedResponse) as error:
            raise DCSUnavailable(f"etcd: {error}") from error

    def put(
        self,
        path: str,
        value: str,
        condition: Condition,
        deadline: Instant,
        ttl: Seconds | None = None,
    ) -> Etcd2Result:
        seconds = None if ttl is None else whole_seconds(ttl)
        return self._call(
            lambda library: library.write(path, value, ttl=seconds, **condition),
            deadline,
        )

    def renew(
        self, path: str, ttl: Seconds, condition: Condition, deadline: Instant
    ) -> Etcd2Result:
        """Restart the key's TTL without changing its value. Watches are not notified."""
        return self._call(
            lambda library: library.refresh(path, whole_seconds(ttl), **condition),
            deadline,
        )

    def put_if(
        self, path: str, value: str, condition: Condition, deadline: Instant
    ) -> KeyResult:
        """Write the key if `condition` holds.

        Also succeed if the key already has this value, which an earlier attempt may
        have written.
        """
        result = self.put(path, value, condition, deadline)
        if result.node is not None:
            return KeyResult(True, result.node.modified)
        found = self.read(path, deadline).node
        has_value = found is not None and found.value == value
        return KeyResult(has_value, found and found.modified)

    def delete(self, path: str, condition: Condition, deadline: Instant) -> Etcd2Result:
        return self._call(lambda library: library.delete(path, **condition), deadline)

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return check_etcd_servers(
            self.failover, lambda url: self.servers.identify(url, timeout)
        )

    def refresh_topology(self, deadline: Instant) -> None:
        """Refresh the list of etcd members if it is due. Call this after the
        time-critical request.
        """
        self.failover.refresh_topology(
            self.servers.members, deadline, MEMBER_REFRESH_INTERVAL
        )

    def _call(
        self, operation: Callable[[etcd.Client], Any], deadline: Instant
    ) -> Etcd2Result:
        request, node, rejection = self._new_request(deadline), None, None
        try:
            node = to_node(operation(request))
        except REJECTIONS as error:
            rejection = error
        except etcd.EtcdException as error:
            raise DCSUnavailable(f"etcd: {error}") from error
        return Etcd2Result(node, rejection, request.asked_at, request.is_first)

    def _new_request(self, deadline: Instant) -> SingleRequest:
        def send_request(http_request: Etcd2Request) -> AttemptResult[Etcd2Response]:
            return self._send_request(http_request, deadline)

        return SingleRequest(send_request)

    def _send_request(
        self, http_request: Etcd2Request, deadline: Instant
    ) -> AttemptResult[Etcd2Response]:
        def attempt(server: str, timeout: Seconds) -> Etcd2Response:
            return self.servers.send_to(server, http_request, timeout)

        try:
            return self.failover.call(attempt, deadline, self._on_failed_round)
        except DCSDenied:
            raise
        except DCSUnavailable as error:
            raise self._most_useful_error(error) from error

    def _on_failed_round(self) -> None:
        """Handle a round in which all servers failed. Raise DCSUnsupported if none supports
        API v2.
        """
        self.servers.record_failed_round()
        remedy = self.servers.remedy
        if remedy and self.servers.are_all_without_v2():
            raise DCSUnsupported(remedy)

    def _most_useful_error(self, error: DCSUnavailable) -> DCSUnavailable:
        """Prefer the error about a server without API v2, which is more useful than a
        timeout.
        """
        remedy = self.servers.remedy
        return DCSUnavailable(remedy) if remedy else error


def whole_seconds(ttl: Seconds) -> int:
    """Round `ttl` up to whole seconds, so that the key never expires earlier than
    expected.
    """
    return math.ceil(ttl)
