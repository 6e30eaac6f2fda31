"""A fake Consul agent that tests can inspect and make fail.

It implements keys, sessions and services as in
https://developer.hashicorp.com/consul/api-docs. Where that allows several behaviors, it
chooses the hardest for a client: sessions expire as early as permitted, a write
with a lost lock is rejected, and responses are indented, as in development mode.
"""

import base64
import contextlib
import json
import re
import ssl
import threading
import time
import uuid
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import TracebackType
from typing import Any, Self
from urllib.parse import parse_qsl, unquote, urlsplit

UNITS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


AGENT_NODE = "host"
"""The name of the Consul agent's own node in the catalog."""


def seconds(duration: str) -> float:
    parts = re.findall(r"([\d.]+)(ms|s|m|h)", duration)
    return sum(float(number) * UNITS[unit] for number, unit in parts)


@dataclass
class FakeConsulSession:
    ttl: float
    lock_delay: float
    behavior: str
    ends_at: float
    document: dict[str, Any]


@dataclass
class FakeConsulEntry:
    value: bytes
    created: int
    modified: int
    locks: int = 0
    session: str | None = None
    flags: int = 0


@dataclass
class ConsulRejection(Exception):
    status: int
    text: str


@dataclass
class FakeConsulState:
    entries: dict[str, FakeConsulEntry] = field(default_factory=dict)
    sessions: dict[str, FakeConsulSession] = field(default_factory=dict)
    services: dict[str, dict[str, Any]] = field(default_factory=dict)
    nodes: set[str] = field(default_factory=lambda: {AGENT_NODE})
    delayed: dict[str, float] = field(default_factory=dict)
    """The time until which each key cannot be locked."""

    index: int = 1


class ConsulAgent:
    """`shortest_ttl` is Consul's `session_ttl_min`, and `token` the required ACL token.

    `certificate` (certificate and key files) enables TLS.
    """

    def __init__(
        self,
        shortest_ttl: float = 0.1,
        token: str | None = None,
        certificate: tuple[Path, Path] | None = None,
    ) -> None:
        self.state = FakeConsulState()
        self.requests: list[str] = []
        """Method and path of each request, without its parameters."""

        self.parameters: list[dict[str, str]] = []
        """The query parameters of each recorded request."""

        self.shortest_ttl = shortest_ttl
        self.token = token
        self._changed = threading.Condition()
        self._is_responding = threading.Event()
        self._is_responding.set()
        self.has_leader = True
        self.accepts_services = True
        self.allows_nodes = True
        """False: the token may do nothing with nodes but the agent's own."""

        agent = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True  # or the body waits 40 ms for an ACK

            def respond(self) -> None:
                agent._handle(self)

            do_GET = do_PUT = do_DELETE = respond  # noqa: N815 - http.server API

            def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - http.server API
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.daemon_threads = True
        self._server.block_on_close = False
        if certificate is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self._server.socket = context.wrap_socket(
                self._server.socket, server_side=True
            )
        self._threads = [
            threading.Thread(target=self._server.serve_forever, daemon=True),
            threading.Thread(target=self._end_sessions, daemon=True),
        ]
        self._is_open = True

    @property
    def hosts(self) -> str:
        return f"127.0.0.1:{self._server.server_port}"

    @property
    def servers(self) -> tuple[ConsulAgent, ...]:
        return (self,)

    def section(self, member: str) -> dict[str, Any]:
        """Return the DCS section of the configuration."""
        return {"host": self.hosts}

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._is_open = False
        self.resume()
        self._server.shutdown()
        self._server.server_close()

    def pause(self) -> None:
        """Accept requests without responding."""
        self._is_responding.clear()

    def resume(self) -> None:
        self._is_responding.set()

    def wipe(self) -> None:
        """Delete all data."""
        with self._changed:
            self.state = FakeConsulState()
            self._changed.notify_all()

    def _handle(self, request: BaseHTTPRequestHandler) -> None:
        length = int(request.headers.get("Content-Length") or 0)
        body = request.rfile.read(length)
        parts = urlsplit(request.path)
        fields = dict(parse_qsl(parts.query, keep_blank_values=True))
        path = unquote(parts.path)
        self.parameters.append(fields)
        self.requests.append(f"{request.command} {path}")
        self._is_responding.wait()
        try:
            assert "token" not in fields, "Consul refuses tokens in addresses by now"
            if self.token and request.headers.get("X-Consul-Token") != self.token:
                raise ConsulRejection(403, "Permission denied: token lacks permission")
            if not self.has_leader and not path.startswith("/v1/agent/"):
                raise ConsulRejection(500, "No cluster leader")
            with self._changed:  # The index must belong to the response.
                status, response = self._execute(request.command, path, fields, body)
                index = self.state.index
            text = b"" if response is None else json.dumps(response, indent=4).encode()
        except ConsulRejection as refusal:
            status, text = refusal.status, refusal.text.encode()
            index = self.state.index
        request.send_response(status)
        request.send_header("X-Consul-Index", str(index))
        request.send_header("Content-Length", str(len(text)))
        request.end_headers()
        with contextlib.suppress(OSError):  # the client has disconnected
            request.wfile.write(text)

    def _execute(
        self, method: str, path: str, fields: dict[str, str], body: bytes
    ) -> tuple[int, Any]:
        kind, _, rest = path.removeprefix("/v1/").partition("/")
        if kind == "kv":
            return getattr(self, f"_{method.lower()}_key")(rest, fields, body)
        with self._changed:
            match method, kind, rest.split("/")[0]:
                case "PUT", "session", "create":
                    return 200, {"ID": self._open_session(json.loads(body or b"{}"))}
                case "PUT", "session", "renew":
                    return self._renew(rest.partition("/")[2])
                case "PUT", "session", "destroy":
                    self._invalidate(rest.partition("/")[2])
                    return 200, True
                case "PUT", "catalog", "register":
                    if not self.allows_nodes:
                        raise ConsulRejection(403, "Permission denied")
                    self.state.nodes.add(json.loads(body)["Node"])
                    return 200, True
                case "PUT", "txn", _:
                    return self._transact(json.loads(body))
                case "GET", "agent", "services":
                    return 200, self.state.services
                case "PUT", "agent", "service":
                    return self._service(rest.removeprefix("service/"), body)
        raise ConsulRejection(
            404, "Invalid URL path: not a recognized HTTP API endpoint"
        )

    def _get_key(self, key: str, fields: dict[str, str], _: bytes) -> tuple[int, Any]:
        """Any change ends a blocking query early, as Consul permits."""
        with self._changed:
            if int(fields.get("index") or 0) >= self.state.index:
                seen_index, wait = self.state.index, seconds(fields.get("wait") or "5m")
                self._changed.wait_for(lambda: self.state.index != seen_index, wait)
            found = [
                self._shown(name, entry)
                for name, entry in sorted(self.state.entries.items())
                if name == key or ("recurse" in fields and name.startswith(key))
            ]
        return (200, found) if found else (404, None)

    def _shown(self, name: str, entry: FakeConsulEntry) -> dict[str, Any]:
        value = base64.b64encode(entry.value).decode() if entry.value else None
        shown = {
            "LockIndex": entry.locks,
            "Key": name,
            "Flags": entry.flags,
            "Value": value,
            "CreateIndex": entry.created,
            "ModifyIndex": entry.modified,
        }
        return shown | ({"Session": entry.session} if entry.session else {})

    def _put_key(
        self, key: str, fields: dict[str, str], body: bytes
    ) -> tuple[int, Any]:
        with self._changed:
            entry = self.state.entries.get(key)
            if "cas" in fields and int(fields["cas"]) != (
                entry.modified if entry else 0
            ):
                return 200, False
            session = entry.session if entry else None
            locks = entry.locks if entry else 0
            if "acquire" in fields:
                requested_session = fields["acquire"]
                if requested_session not in self.state.sessions:
                    raise ConsulRejection(
                        500,
                        f'rpc error making call: invalid session "{requested_session}"',
                    )
                is_delayed = self.state.delayed.get(key, 0.0) > time.monotonic()
                if session not in (None, requested_session) or is_delayed:
                    return 200, False
                session, locks = requested_session, locks + (session is None)
            flags = int(fields.get("flags") or 0)
            if entry and (entry.value, entry.session, entry.flags) == (
                body,
                session,
                flags,
            ):
                return 200, True  # Consul skips a write that changes nothing.
            self.state.index += 1
            created = entry.created if entry else self.state.index
            self.state.entries[key] = FakeConsulEntry(
                body, created, self.state.index, locks, session, flags
            )
            self._changed.notify_all()
            return 200, True

    def _delete_key(
        self, key: str, fields: dict[str, str], _: bytes
    ) -> tuple[int, Any]:
        with self._changed:
            entry = self.state.entries.get(key)
            if "cas" in fields and entry and int(fields["cas"]) != entry.modified:
                return 200, False
            below = "recurse" in fields
            self._drop(
                name
                for name in list(self.state.entries)
                if name == key or (below and name.startswith(key))
            )
            return 200, True

    def _transact(self, steps: list[dict[str, Any]]) -> tuple[int, Any]:
        """Apply the operations atomically."""
        before = dict(self.state.entries)
        for step in (one["KV"] for one in steps):
            key, value = step["Key"], base64.b64decode(step["Value"])
            index = {"cas": str(step.get("Index")), "flags": step.get("Flags")}
            match step["Verb"]:
                case "cas":
                    _, succeeded = self._put_key(key, index, value)
                case "delete-cas":
                    _, succeeded = self._delete_key(key, index, b"")
                case "delete":
                    _, succeeded = self._delete_key(key, {}, b"")
                case "lock":
                    session = {"acquire": step["Session"]}
                    _, succeeded = self._put_key(key, session, value)
            if not succeeded:
                self.state.entries = before
                return 409, {"Results": None, "Errors": [{"OpIndex": 0, "What": "no"}]}
        return 200, {"Results": [], "Errors": None}

    def _drop(self, names: Any) -> None:
        for name in names:
            del self.state.entries[name]
            self.state.index += 1
        self._changed.notify_all()

    def _open_session(self, definition: dict[str, Any]) -> str:
        node = definition.get("Node") or AGENT_NODE
        if node != AGENT_NODE and not self.allows_nodes:
            raise ConsulRejection(403, "Permission denied")
        if node not in self.state.nodes:
            raise ConsulRejection(500, "Missing node registration")
        ttl = seconds(definition.get("TTL") or "0s")
        if not self.shortest_ttl <= ttl <= 86400:
            least = f"{self.shortest_ttl:g}s"
            nanoseconds = int(ttl * 1e9)
            raise ConsulRejection(
                500,
                f"rpc error making call: Invalid Session TTL '{nanoseconds}', must be "
                f"between [{least}=24h0m0s]",
            )
        identity = str(uuid.uuid4())
        self.state.sessions[identity] = FakeConsulSession(
            ttl,
            seconds(definition.get("LockDelay") or "15s"),
            definition.get("Behavior") or "release",
            time.monotonic() + 2 * ttl,
            definition,
        )
        return identity

    def remove_node(self, name: str = AGENT_NODE) -> None:
        """Remove a node from the catalog, which invalidates its sessions."""
        with self._changed:
            self.state.nodes.discard(name)
            for identity, session in list(self.state.sessions.items()):
                if (session.document.get("Node") or AGENT_NODE) == name:
                    self._invalidate(identity)

    def _renew(self, identity: str) -> tuple[int, Any]:
        session = self.state.sessions.get(identity)
        if session is None:
            raise ConsulRejection(404, f"Session id '{identity}' not found")
        session.ends_at = time.monotonic() + 2 * session.ttl
        return 200, [{"ID": identity, "Node": AGENT_NODE, **session.document}]

    def _invalidate(self, identity: str) -> None:
        session = self.state.sessions.pop(identity, None)
        if session is None:
            return
        held = [k for k, e in self.state.entries.items() if e.session == identity]
        for key in held:
            self.state.delayed[key] = time.monotonic() + session.lock_delay
            self.state.entries[key].session = None
        if session.behavior == "delete":
            self._drop(held)
        elif held:
            self.state.index += 1
            self._changed.notify_all()

    def _end_sessions(self) -> None:
        while self._is_open:
            with self._changed:
                now = time.monotonic()
                for identity, session in list(self.state.sessions.items()):
                    if session.ends_at <= now:
                        self._invalidate(identity)
                self._changed.wait(0.02)

    def _service(self, path: str, body: bytes) -> tuple[int, Any]:
        action, _, identity = path.partition("/")
        if not self.accepts_services:
            raise ConsulRejection(500, "anti-entropy failed")
        if action == "register":
            service = json.loads(body)
            self.state.services[service["ID"]] = service
        elif self.state.services.pop(identity, None) is None:
            raise ConsulRejection(404, f'Unknown service ID "{identity}"')
        return 200, None
