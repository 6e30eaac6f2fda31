"""Send one API v2 request to one etcd server, and classify its errors."""

import base64
import threading
from collections.abc import Mapping
from typing import Any, NamedTuple, NoReturn

import etcd

from regnal.bridges.dcs.etcd.cluster_id import ClusterIdentity
from regnal.bridges.dcs.etcd.settings import EtcdSettings
from regnal.bridges.dcs.etcd.version import format_version, parse_version
from regnal.bridges.dcs.etcd2.protocol import error_text, parse_response
from regnal.bridges.dcs.http.client import HttpClient, HttpResponse
from regnal.bridges.dcs.http.endpoints import Endpoints
from regnal.bridges.dcs.http.retry import ServerFailed, send
from regnal.bridges.dcs.interface import DCSDenied
from regnal.bridges.dcs.json_values import as_unsigned
from regnal.bridges.interface import Clock
from regnal.messages.base import Seconds

MIN_VERSION = (2, 3, 0)
"""Oldest supported etcd version. In earlier versions, a TTL refresh emptied the key."""

FORM_HEADERS = {"Content-Type": "application/x-www-form-urlencoded"}


REJECTIONS = (etcd.EtcdKeyNotFound, etcd.EtcdCompareFailed, etcd.EtcdAlreadyExist)
"""Exceptions that are definite rejections by etcd rather than failures."""


class Etcd2Request(NamedTuple):
    method: str
    url: str
    """URL relative to the server's base URL."""

    form: bytes | None = None


class Etcd2Response(NamedTuple):
    """An HTTP response in the form that python-etcd expects."""

    status: int
    data: bytes
    headers: Mapping[str, str]
    """Response headers, keyed by lowercase name."""

    rejection: etcd.EtcdException | None
    """One of REJECTIONS, or None if the request succeeded."""

    def getheaders(self) -> Mapping[str, str]:
        return self.headers


class Etcd2Transport:
    """Thread-safe sender of requests to individual servers. The caller handles failover
    and the overall deadline.
    """

    def __init__(
        self,
        settings: EtcdSettings,
        web: HttpClient,
        endpoints: Endpoints,
        clock: Clock,
    ) -> None:
        self._section = settings.section
        self._web = web
        self._endpoints = endpoints
        self.identity = ClusterIdentity(clock)
        self._lock = threading.Lock()
        self._verified: frozenset[str] = frozenset()
        self._only_v3: dict[str, str] = {}
        """Servers without API v2, mapped to their versions."""

        self.headers: Mapping[str, str] = {}
        """Authentication headers sent with each request."""

        self.configure(settings)

    def configure(self, settings: EtcdSettings) -> None:
        """Apply new credentials to subsequent requests."""
        self.headers = {}
        if settings.username is not None and settings.password is not None:
            user = f"{settings.username}:{settings.password}".encode()
            login = base64.b64encode(user).decode("ascii")
            self.headers = {"Authorization": f"Basic {login}"}

    @property
    def remedy(self) -> str | None:
        """Advice for the administrator if a server supports only API v3, otherwise
        None.
        """
        with self._lock:
            found = next(iter(self._only_v3.items()), None)
        if found is None:
            return None
        server, version = found
        return (
            f"{self._section}: the server {server} (etcd {version}) serves only API v3: "
            "use etcd3: instead of etcd: in the configuration of all members "
            "(or, to keep a cluster whose keys are in API v2, start etcd with "
            "--enable-v2, which is available up to etcd 3.5)"
        )

    def are_all_without_v2(self) -> bool:
        with self._lock:
            return set(self._endpoints.in_order()) <= set(self._only_v3)

    def record_failed_round(self) -> None:
        """Record that all servers failed in one round."""
        self.identity.record_failed_round()

    def send_to(
        self, server: str, request: Etcd2Request, timeout: Seconds
    ) -> Etcd2Response:
        """Send a request to `server`. Raise ServerFailed or DCSDenied on failure."""
        try:
            if server not in self._verified:
                self._verify(server, timeout)
            return self._exchange(server, request, timeout)
        except ServerFailed as failure:
            self.identity.record_failure(server, failure)
            # The server may return as a member of another cluster, so verify it again.
            with self._lock:
                self._verified -= {server}
            raise

    def reset_verification(self) -> None:
        """Verify every server again before its next use, because it may have been
        replaced.
        """
        with self._lock:
            self._verified = frozenset()

    def members(self, server: str, timeout: Seconds) -> Any:
        """Return the list of etcd members that `server` reports."""
        response = self._exchange(server, Etcd2Request("GET", "/v2/members"), timeout)
        return (parse_response(response.data) or {}).get("members")

    def identify(self, server: str, timeout: Seconds) -> str | None:
        """Return the member ID of a server that leads or follows a leader, or else None.

        This bypasses `identity`, which must not adopt another etcd cluster because of a check.
        """
        try:
            response = self._send(
                server, Etcd2Request("GET", "/v2/stats/self"), timeout
            )
        except ServerFailed:
            return None
        match parse_response(response.body):
            case {"id": member, "state": "StateLeader" | "StateFollower"}:
                return str(member)
        return None

    def _verify(self, server: str, timeout: Seconds) -> None:
        """Verify the server's version and cluster ID before anything is written to it."""
        version = self._version(server, timeout)
        if version is not None and version < MIN_VERSION:
            text = format_version(version)
            raise ServerFailed(f"version {text} is too old", may_be_applied=False)
        self.members(server, timeout)
        with self._lock:
            self._verified |= {server}

    def _version(self, server: str, timeout: Seconds) -> tuple[int, int, int] | None:
        response = self._send(server, Etcd2Request("GET", "/version"), timeout)
        return parse_version(parse_response(response.body) or {})

    def _exchange(
        self, server: str, request: Etcd2Request, timeout: Seconds
    ) -> Etcd2Response:
        response = self._send(server, request, timeout)
        body = parse_response(response.body)
        if body is None or (response.status >= 400 and "errorCode" not in body):
            self._raise_for_response(server, response, timeout)
        headers = {name.lower(): value for name, value in response.headers.items()}
        self.identity.check(
            server,
            headers.get("x-etcd-cluster-id", ""),
            as_unsigned(headers.get("x-raft-term")) or 0,
            self._endpoints,
        )
        with self._lock:
            self._only_v3.pop(server, None)
        rejection = self._parse_rejection(body) if "errorCode" in body else None
        return Etcd2Response(response.status, response.body, headers, rejection)

    def _parse_rejection(self, body: dict[str, Any]) -> etcd.EtcdException:
        """Return the exception for a definite rejection. Raise an exception for any
        other error.
        """
        try:
            etcd.EtcdError.handle(body)
        except REJECTIONS as rejection:
            return rejection
        except (etcd.EtcdNotFile, etcd.EtcdNotDir) as error:
            raise DCSDenied(
                f"{self._section}: {error}: another key occupies the path of the cluster's "
                "keys; remove it, or choose another namespace or scope"
            ) from error
        except etcd.EtcdInsufficientPermissions as error:
            raise self._unauthorized(str(error)) from error
        except etcd.EtcdException as error:
            is_without_leader = isinstance(error, etcd.EtcdLeaderElectionInProgress)
            raise ServerFailed(
                str(error), may_be_applied=not is_without_leader
            ) from error
        raise AssertionError(
            "python-etcd should have raised an exception for this response"
        )

    def _raise_for_response(
        self, server: str, response: HttpResponse, timeout: Seconds
    ) -> NoReturn:
        """Raise the most specific exception for a response that is not from API v2."""
        text = error_text(response.body)
        if response.status in (401, 403):
            raise self._unauthorized(text)
        if response.status == 404:
            version = self._version(server, timeout)
            if version is not None and version >= (3,):
                with self._lock:
                    self._only_v3[server] = format_version(version)
                raise ServerFailed("serves only API v3", may_be_applied=False)
            raise ServerFailed("does not support etcd API v2", may_be_applied=False)
        raise ServerFailed(f"status {response.status}: {text}", may_be_applied=True)

    def _unauthorized(self, text: str) -> DCSDenied:
        return DCSDenied(f"{self._section}: {text}: see username and password")

    def _send(
        self, server: str, request: Etcd2Request, timeout: Seconds
    ) -> HttpResponse:
        headers = {**self.headers, **(FORM_HEADERS if request.form is not None else {})}
        url = server + request.url
        return send(self._web, request.method, url, timeout, request.form, headers)
