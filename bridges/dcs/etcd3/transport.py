"""Send one API v3 call to one etcd server: version detection, authentication and error
classification.
"""

import json
import threading
from collections import Counter

from regnal.bridges.dcs.etcd.cluster_id import ClusterIdentity
from regnal.bridges.dcs.etcd.settings import EtcdSettings
from regnal.bridges.dcs.etcd.version import format_version, parse_version
from regnal.bridges.dcs.etcd3.protocol import (
    OUT_OF_SPACE,
    Json,
    Remedy,
    error_text,
    find_error,
    may_be_applied,
    parse_header,
    parse_response,
    remedy_for,
)
from regnal.bridges.dcs.http.client import HttpClient
from regnal.bridges.dcs.http.endpoints import Endpoints
from regnal.bridges.dcs.http.retry import ServerFailed, send
from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable, DCSUnsupported
from regnal.bridges.interface import Clock
from regnal.messages.base import Seconds

MIN_VERSION = (3, 0, 4)

MODIFYING_CALLS = ("/kv/txn", "/kv/deleterange", "/lease/keepalive")
"""Calls before which the server's cluster ID is verified. Other calls are harmless in
the wrong cluster. Keepalives are included because a cluster restored from a backup has
the same leases, and with them the key of a former leader.
"""


GATEWAY_OFF = (
    "its gRPC gateway is off: start etcd with --enable-grpc-gateway=true (in its "
    "configuration file enable-grpc-gateway: true)"
)

LOGIN_INTERVAL: Seconds = 1.0
"""Minimum time between rejected logins, for each of which etcd computes a slow hash."""


class LeaseGone(DCSUnavailable):
    """The etcd lease used in a request has expired. Callers that do not handle leases
    treat this as an unknown result.
    """


class Compacted(DCSUnavailable):
    """The start revision of a watch has been compacted."""


class NeedsLogin(Exception):
    """The server requires an authentication token, or a new one."""


class Etcd3Transport:
    """Thread-safe sender of calls to individual servers. The caller handles failover
    and the overall deadline.
    """

    def __init__(
        self,
        settings: EtcdSettings,
        web: HttpClient,
        endpoints: Endpoints,
        clock: Clock,
    ) -> None:
        self._settings = settings
        self._web = web
        self._endpoints = endpoints
        self.identity = ClusterIdentity(clock)
        self._verified: frozenset[str] = frozenset()
        """Servers that have reported the expected cluster ID."""

        self._lock = threading.Lock()
        self._prefixes: dict[str, str] = {}
        self._prefix: str | None = None
        """API path prefix of the server that last reported its version. Other servers
        are assumed to use the same prefix, which saves a round trip when failing over.
        """

        self._unknown_paths: Counter[str] = Counter()
        """Consecutive "page not found" errors for each server. The first causes a new
        version check, so a second means that the server has no JSON gateway.
        """

        self._token: str | None = None
        self._clock = clock
        self._rejection = (0.0, "")
        """The time until which a rejected login is not repeated, and its error."""

    def configure(self, settings: EtcdSettings) -> None:
        """Apply new settings. If they differ, the next request authenticates again."""
        if settings != self._settings:
            with self._lock:
                self._settings, self._token = settings, None
                self._rejection = (0.0, "")

    def send_to(self, server: str, path: str, request: Json, timeout: Seconds) -> Json:
        """Send a call to `server`. Raise ServerFailed, DCSDenied, LeaseGone or
        Compacted on failure.
        """
        try:
            prefix = self.api_prefix(server, timeout)
            if path in MODIFYING_CALLS:
                self._verify(server, prefix, timeout)
            return self._call(server, prefix + path, request, timeout)
        except ServerFailed as failure:
            self.identity.record_failure(server, failure)
            # The server may return as a member of another cluster, so verify it again.
            with self._lock:
                self._verified -= {server}
            raise

    def _call(self, server: str, path: str, request: Json, timeout: Seconds) -> Json:
        token = self.token(server, timeout)
        try:
            return self._post(server, path, request, timeout, token)
        except (NeedsLogin, DCSDenied) as error:
            # Authentication may have been enabled since the last login. With client
            # certificates, etcd then denies a request instead of asking for a token.
            if isinstance(error, DCSDenied) and token is not None:
                raise
            with self._lock:
                if (self._token or None) == token:
                    self._token = None
        token = self.token(server, timeout)
        try:
            return self._post(server, path, request, timeout, token)
        except NeedsLogin as error:
            if token is None:
                raise DCSDenied(
                    f"{self._settings.section}: {error}: set username and password"
                ) from error
            raise ServerFailed(str(error), may_be_applied=False) from error

    def identify(self, server: str, read: Json, timeout: Seconds) -> str | None:
        """Return the member ID of a server that completes a quorum read, or else None.

        This bypasses `identity`, which must not adopt another etcd cluster because of a check.
        Raise NeedsLogin if the token has expired.
        """
        url = f"{server}{self._prefixes.get(server) or self._prefix or '/v3'}/kv/range"
        headers = {"Authorization": self._token} if self._token else {}
        body = json.dumps(read).encode()
        try:
            response = send(self._web, "POST", url, timeout, body, headers)
        except ServerFailed:
            return None
        if response.status != 200:
            text = error_text(response.body)
            if remedy_for(response.status, text) in (Remedy.LOGIN, Remedy.DENIED):
                raise NeedsLogin(text)
            return None
        match parse_response(response.body):
            case {"header": {"member_id": member}}:
                return str(member)
        return None

    def reset_verification(self) -> None:
        """Verify every server again before the next write, because it may have been
        replaced.
        """
        with self._lock:
            self._verified = frozenset()

    def _verify(self, server: str, prefix: str, timeout: Seconds) -> None:
        """Verify the server's cluster ID before anything is written to it.

        An empty transaction needs no permission, whereas `maintenance/status` requires
        the root role in some versions of etcd.
        """
        if server not in self._verified and len(self._endpoints.in_order()) > 1:
            self._call(server, f"{prefix}/kv/txn", {}, timeout)

    def _log_in(self, server: str, timeout: Seconds) -> None:
        until, error = self._rejection
        if self._clock() < until:
            raise DCSDenied(error)
        prefix, settings = self.api_prefix(server, timeout), self._settings
        request = {"name": settings.username, "password": settings.password}
        url = f"{prefix}/auth/authenticate"
        try:
            response = self._post(server, url, request, timeout, None)
            self._token = str(response.get("token", ""))
        except DCSDenied as denial:
            with self._lock:
                if settings == self._settings:
                    self._rejection = (self._clock() + LOGIN_INTERVAL, str(denial))
            raise
        except ServerFailed as failure:
            if "authentication is not enabled" not in failure.reason:
                raise
            self._token = ""

    def _post(
        self, server: str, path: str, request: Json, timeout: Seconds, token: str | None
    ) -> Json:
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = token
        body = json.dumps(request).encode()
        response = self._send("POST", server + path, timeout, body, headers)
        header = parse_header(unwrap_result(response))
        self._unknown_paths.pop(server, None)
        if header.cluster:
            cluster, term = header.cluster, header.raft_term
            self.identity.check(server, cluster, term, self._endpoints)
            with self._lock:
                self._verified |= {server}
        return response

    def _send(
        self,
        method: str,
        url: str,
        timeout: Seconds,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
    ) -> Json:
        response = send(self._web, method, url, timeout, body, headers)
        if response.status != 200:
            text = error_text(response.body)
            if "page not found" in text:
                self._record_unknown_path("/".join(url.split("/", 3)[:3]))
            raise self._error(response.status, text)
        parsed = parse_response(response.body)
        if parsed is None:
            raise ServerFailed("the response is not valid JSON", may_be_applied=True)
        reported = find_error(parsed) if "error" in parsed else None
        if reported is not None:
            raise self._error(200, reported)
        return parsed

    def _record_unknown_path(self, server: str) -> None:
        """Handle "page not found": the server's version has changed, or it does not
        serve API v3 over HTTP.
        """
        self._prefixes.pop(server, None)
        self._prefix = None
        self._unknown_paths[server] += 1
        if self._unknown_paths[server] > 1:
            raise ServerFailed(GATEWAY_OFF, may_be_applied=False)

    def _error(self, status: int, text: str) -> Exception:
        match remedy_for(status, text):
            case Remedy.LOGIN:
                return NeedsLogin(text)
            case Remedy.DENIED:
                return DCSDenied(f"{self._settings.section}: {text}")
            case Remedy.LEASE_GONE:
                return LeaseGone(text)
            case Remedy.COMPACTED:
                return Compacted(text)
            case Remedy.NODE if "database space exceeded" in text:
                return ServerFailed(f"{text} ({OUT_OF_SPACE})", may_be_applied=True)
            case Remedy.NODE:
                return ServerFailed(text, may_be_applied(text))

    def api_prefix(self, server: str, timeout: Seconds) -> str:
        """Return the API path prefix for the server's version. Raise ServerFailed on
        failure.
        """
        known = self._prefixes.get(server) or self._prefix
        if known:
            return known
        response = self._send("GET", f"{server}/version", timeout)
        version = parse_version(response)
        if version is None:
            raise ServerFailed("did not report its version", may_be_applied=False)
        if version < MIN_VERSION:
            text = format_version(version)
            raise ServerFailed(f"version {text} is too old", may_be_applied=False)
        prefix = "/v3" if version >= (3, 4) else "/v3beta"
        self._prefix = prefix if version >= (3, 3) else "/v3alpha"
        self._prefixes[server] = self._prefix
        return self._prefix

    def token(self, server: str, timeout: Seconds) -> str | None:
        """Return the token, logging in if needed. Return None if authentication is not
        configured or is disabled on the server.
        """
        if self._settings.username is None or self._settings.password is None:
            return None
        if self._token is None:
            self._log_in(server, timeout)
        return self._token or None

    def discard_token(self) -> None:
        """Discard a token that the server no longer accepts."""
        with self._lock:
            self._token = None

    def record_failed_round(self) -> None:
        """Record that all servers failed in one round. Raise DCSUnsupported if none has a
        JSON gateway.
        """
        self.identity.record_failed_round()
        servers = self._endpoints.in_order()
        if servers and all(self._unknown_paths[server] > 1 for server in servers):
            raise DCSUnsupported(
                f"{self._settings.section}: {servers[0]}: {GATEWAY_OFF}"
            )


def unwrap_result(response: Json) -> Json:
    """Unwrap the `result` object in which streaming calls enclose their responses."""
    result = response.get("result")
    return result if isinstance(result, dict) else response
