"""Key and session operations in Consul, sent through the local Consul agent (see
`http.retry`).

The client library (python-consul or its successor py-consul) builds the requests and
parses the responses. Its transport is not used, because it does not enforce deadlines
and puts the token in the URL, where it can appear in logs.
"""

import base64
import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

import consul
import consul.base
from urllib3 import HTTPHeaderDict

from regnal.bridges.dcs.consul.election_probe import election_probe
from regnal.bridges.dcs.consul.settings import Consistency, ConsulSettings
from regnal.bridges.dcs.http.client import HttpResponse
from regnal.bridges.dcs.http.retry import (
    AttemptResult,
    FailoverClient,
    ServerFailed,
    send,
)
from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable, KeyResult
from regnal.bridges.dcs.json_values import as_unsigned, replace_surrogates
from regnal.bridges.dcs.keys import LEADER, decode
from regnal.bridges.http_errors import parse_retry_after
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

ASSUMED_SERVER_COUNT = 3
"""Assumed number of Consul servers behind the Consul agent. Most installations have
three.
"""

SESSION_TTL_FACTOR = 2
"""Factor by which a session outlives its configured TTL in Consul (see docs/stores.md)."""

MAX_ERROR_LENGTH = 300

DEFINITE_REJECTION = re.compile(
    "invalid session|session ttl|missing node", re.IGNORECASE
)
"""Messages of status 500 responses that are definite rejections, so a retry would not
help.
"""


class SessionGone(Exception):
    """The session has expired or was invalidated, and its keys were deleted with it."""


class SessionRejected(Exception):
    """Consul rejected the parameters of a new session. The message comes from Consul."""


class ConsulKey(NamedTuple):
    """A key as stored in Consul."""

    key: str
    value: str
    modified: int
    """Index of the key's last change."""

    session: str | None


class ConsulResponse[A](NamedTuple):
    value: A
    asked_at: Instant
    """Time at which the answered attempt was sent."""

    is_first: bool
    """False if an earlier attempt may also have been applied."""


class ConsulSnapshot(NamedTuple):
    nodes: tuple[ConsulKey, ...]
    wait_index: int
    """The index from which a blocking query waits for the next change."""


class LibraryTransport(consul.base.HTTPClient):  # type: ignore[misc]  # the library has no types
    """An HTTP transport for the client library that sends a single request through
    `send_request`.
    """

    def __init__(
        self, send_request: Callable[..., AttemptResult[HttpResponse]]
    ) -> None:
        super().__init__()
        self._send_request = send_request
        self.asked_at: Instant = 0.0
        self.is_first = True

    def get(self, callback: Any, path: str, params: Any = None, **_: Any) -> Any:
        return self._send("GET", callback, path, params)

    def put(
        self, callback: Any, path: str, params: Any = None, data: Any = "", **_: Any
    ) -> Any:
        return self._send("PUT", callback, path, params, data)

    def delete(self, callback: Any, path: str, params: Any = None, **_: Any) -> Any:
        return self._send("DELETE", callback, path, params)

    def post(
        self, callback: Any, path: str, params: Any = None, data: Any = "", **_: Any
    ) -> Any:
        return self._send("POST", callback, path, params, data)

    def close(self) -> None:
        """Do nothing, because this object does not own the connections."""

    def _send(
        self, method: str, callback: Any, path: str, params: Any, data: Any = None
    ) -> Any:
        fields = [(name, value) for name, value in params or () if name != "token"]
        url = quote(path, safe="/:", errors="replace")
        body = data.encode("utf-8", "replace") if isinstance(data, str) else data
        result = self._send_request(method, f"{url}?{urlencode(fields)}", body)
        self.asked_at, self.is_first = result.asked_at, result.is_first
        response = result.response
        text = response.body.decode("utf-8", "replace")
        headers = HTTPHeaderDict(response.headers)
        return callback(consul.base.Response(response.status, headers, text))


ENDPOINT_CLASSES: Any = (
    consul.base.Consul if hasattr(consul.base.Consul, "KV") else consul.base
)
"""The namespace of the library's endpoint classes, which differs between python-consul
and py-consul.
"""


class LibraryClient(consul.base.Consul):  # type: ignore[misc]  # the library has no types
    """The library's client, using Regnal's transport."""

    def __init__(self, transport: LibraryTransport, datacenter: str | None) -> None:
        # Skip the base constructor. It reads CONSUL_HTTP_ADDR, which is meant for other
        # programs, and each variant of the library fails on different values.
        self.http = transport
        self.token = None
        self.dc = datacenter
        self.consistency = "default"
        self.kv = ENDPOINT_CLASSES.KV(self)
        self.agent = ENDPOINT_CLASSES.Agent(self)
        self.session = ENDPOINT_CLASSES.Session(self)


class ConsulClient:
    """Thread-safe Consul client. Any request may raise DCSUnavailable or DCSDenied."""

    def __init__(self, settings: ConsulSettings, clock: Clock) -> None:
        self.failover = FailoverClient(
            settings, clock, servers_per_address=ASSUMED_SERVER_COUNT
        )
        self._apply_settings(settings)

    def configure(self, settings: ConsulSettings) -> None:
        """Apply new settings to subsequent requests. Raise DCSMisconfigured if they
        are invalid.
        """
        self.failover.reconfigure(settings)
        self._apply_settings(settings)

    def _apply_settings(self, settings: ConsulSettings) -> None:
        self.settings = settings
        self.headers = {"X-Consul-Token": settings.token} if settings.token else {}

    def close(self) -> None:
        self.failover.close()

    def read(self, key: str, deadline: Instant) -> ConsulResponse[ConsulKey | None]:
        """Read one key with quorum consistency."""
        found = self.call(
            lambda library: library.kv.get(key, consistency="consistent")[1], deadline
        )
        return found._replace(value=found.value and _parse_key(found.value))

    def read_prefix(
        self, prefix: str, deadline: Instant, consistency: Consistency
    ) -> ConsulSnapshot:
        found = self.call(
            lambda library: library.kv.get(
                prefix, recurse=True, consistency=consistency
            ),
            deadline,
        )
        index, items = found.value
        return ConsulSnapshot(parse_keys(items), as_unsigned(index) or 0)

    def read_cluster(
        self, prefix: str, deadline: Instant, consistency: Consistency
    ) -> ConsulSnapshot:
        """Read a cluster's keys. Raise DCSDenied if ACLs hide them.

        Consul omits hidden keys from a list, but rejects the read of a single one.
        """
        found = self.read_prefix(prefix, deadline, consistency)
        if found.nodes:
            return found
        self.read(prefix + LEADER, deadline)
        # Access may have been granted after the first request.
        return self.read_prefix(prefix, deadline, consistency)

    def put(
        self,
        key: str,
        value: str,
        deadline: Instant,
        *,
        if_index: int | None = None,
        session: str | None = None,
    ) -> ConsulResponse[bool]:
        """Write the key if it has `if_index`; 0 requires that there is no key.

        With `session`, also acquire the key's lock. Raises SessionGone if that session
        has expired.
        """
        # Consul keeps the index of a key whose value and flags are unchanged. Storing the
        # replaced index in the flags gives every compare-and-swap a new index.
        flags = if_index or None
        return self.call(
            lambda library: (
                library.kv.put(key, value, cas=if_index, flags=flags, acquire=session)
                is True
            ),
            deadline,
        )

    def put_if(
        self, key: str, value: str, if_index: int | None, deadline: Instant
    ) -> KeyResult:
        """Write the key if it has `if_index`.

        Also succeed if the key already has this value, which an earlier attempt may
        have written.
        """
        written = self.put(key, value, deadline, if_index=if_index)
        found = self.read(key, deadline).value
        has_value = found is not None and found.value == value
        if written.value and not has_value:
            # Another client changed the key between the write and the read. Returning
            # its index would let the next compare-and-swap overwrite that change.
            return KeyResult(True)
        return KeyResult(has_value, found and found.modified)

    def delete(
        self, key: str, if_index: int | None, deadline: Instant
    ) -> ConsulResponse[bool]:
        """Delete the key if it has `if_index`. A missing key counts as success."""
        return self.call(
            lambda library: library.kv.delete(key, cas=if_index) is True, deadline
        )

    def delete_prefix(self, prefix: str, deadline: Instant) -> None:
        self.call(lambda library: library.kv.delete(prefix, recurse=True), deadline)

    def transact(
        self, steps: Sequence[Mapping[str, object]], deadline: Instant
    ) -> ConsulResponse[bool]:
        """Apply all steps atomically. The reply's value is False if the transaction was
        rolled back.

        Raise SessionGone if a step uses an expired session.
        """

        def read(response: Any) -> bool:
            if response.code == 200:
                return True
            if "invalid session" in response.body.lower():
                raise SessionGone
            if "permission denied" in response.body.lower():
                raise DCSDenied("consul: Permission denied: see consul.token")
            if response.code == 409:
                return False
            raise DCSUnavailable(f"consul: {replace_surrogates(response.body)}")

        document = [{"KV": step} for step in steps]
        return self._put_document("/v1/txn", document, read, deadline)

    def open_session(
        self, document: Mapping[str, object], deadline: Instant
    ) -> ConsulResponse[str]:
        """Create a session, or raise SessionRejected.

        The library is bypassed because it accepts only TTLs of 10 or more whole
        seconds.
        """

        def parse_session_id(response: Any) -> str:
            if response.code != 200:
                raise SessionRejected(f"{response.code} {response.body}")
            return str(json.loads(response.body)["ID"])

        return self._put_document(
            "/v1/session/create", document, parse_session_id, deadline
        )

    def register_node(self, name: str, deadline: Instant) -> None:
        """Register a node that no agent manages in Consul's catalog."""
        # Consul requires an address, but nothing connects to it.
        document = {"Node": name, "Address": "127.0.0.1"}
        self._put_document("/v1/catalog/register", document, require_success, deadline)

    def renew_session(self, session: str, deadline: Instant) -> ConsulResponse[Any]:
        """Renew a session and return its definition. Raise SessionGone if it has expired."""
        return self.call(lambda library: library.session.renew(session), deadline)

    def call[A](
        self, request: Callable[[Any], A], deadline: Instant
    ) -> ConsulResponse[A]:
        try:
            return self._call(request, deadline)
        except consul.NotFound as error:
            raise SessionGone from error
        except consul.ConsulException as error:
            if "invalid session" in str(error).lower():
                raise SessionGone from error
            raise DCSUnavailable(f"consul: {replace_surrogates(str(error))}") from error

    def _call[A](
        self, request: Callable[[Any], A], deadline: Instant
    ) -> ConsulResponse[A]:
        """Execute a library request. The library's own exceptions propagate."""

        def send_request(
            method: str, url: str, body: bytes | None
        ) -> AttemptResult[HttpResponse]:
            def attempt(server: str, timeout: Seconds) -> HttpResponse:
                return self._send(method, server + url, body, timeout)

            probe = election_probe(self.failover.client)
            return self.failover.call(attempt, deadline, lambda: None, probe)

        transport = LibraryTransport(send_request)
        try:
            value = request(LibraryClient(transport, self.settings.datacenter))
        except (ValueError, KeyError, TypeError) as error:
            raise DCSUnavailable(f"consul: malformed response: {error}") from error
        return ConsulResponse(value, transport.asked_at, transport.is_first)

    def _put_document[A](
        self,
        path: str,
        document: object,
        read: Callable[[Any], A],
        deadline: Instant,
    ) -> ConsulResponse[A]:
        """PUT a JSON document directly, for requests that the library cannot build as
        needed.
        """
        return self._call(
            lambda library: library.http.put(
                read,
                path,
                [("dc", library.dc)] if library.dc else [],
                json.dumps(document),
            ),
            deadline,
        )

    def _send(
        self, method: str, url: str, body: bytes | None, timeout: Seconds
    ) -> HttpResponse:
        """Send one HTTP request. Raise ServerFailed for an error that is worth retrying."""
        response = send(self.failover.client, method, url, timeout, body, self.headers)
        text = " ".join(
            response.body[:MAX_ERROR_LENGTH].decode("utf-8", "replace").split()
        )
        if response.status in (401, 403):
            raise DCSDenied(f"consul: {text or response.status}: see consul.token")
        is_rejection = DEFINITE_REJECTION.search(text) is not None
        if response.status == 429 or (response.status >= 500 and not is_rejection):
            # Without a Consul leader, the request cannot have been applied.
            may_be_applied = (
                response.status != 429 and "no cluster leader" not in text.lower()
            )
            raise ServerFailed(
                f"status {response.status}: {text}",
                may_be_applied=may_be_applied,
                retry_after=parse_retry_after(response),
            )
        return response


def require_success(response: Any) -> None:
    """Raise DCSUnavailable with Consul's message if it has rejected a request."""
    if response.code != 200:
        text = " ".join(response.body[:MAX_ERROR_LENGTH].split())
        raise DCSUnavailable(f"consul: {replace_surrogates(text) or response.code}")


def parse_keys(items: Any) -> tuple[ConsulKey, ...]:
    """Convert the library's result to keys. Return an empty tuple if there are no keys."""
    return tuple(_parse_key(item) for item in items or ())


def parse_raw_keys(items: Any) -> tuple[ConsulKey, ...]:
    """Convert a raw Consul response, whose values are still base64-encoded, to keys."""
    return parse_keys(
        item | {"Value": base64.b64decode(item["Value"] or "")} for item in items or ()
    )


def _parse_key(item: Any) -> ConsulKey:
    raw = item["Value"] or b""
    return ConsulKey(item["Key"], decode(raw), item["ModifyIndex"], item.get("Session"))
