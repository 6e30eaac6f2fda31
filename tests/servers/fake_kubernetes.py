"""A fake Kubernetes API server that tests can inspect and make fail.

It follows https://kubernetes.io/docs/reference/using-api/api-concepts/: resource
versions and conflicts, merge patches, lists, and watches with bookmarks and "too old"
errors.
"""

import contextlib
import json
import ssl
import threading
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import TracebackType
from typing import Any, Self
from urllib.parse import parse_qsl, unquote, urlsplit

from tests.servers.kubeconfig import kubeconfig

NAMESPACE = "/api/v1/namespaces/"
KINDS = ("pods", "configmaps", "endpoints", "services")


class KubernetesRejection(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class KubernetesApi:
    def __init__(
        self, token: str = "t0ken", certificate: tuple[Path, Path] | None = None
    ) -> None:
        """`certificate` (certificate and key files) enables TLS."""
        self.objects: dict[tuple[str, str], dict[str, Any]] = {}
        """Stored objects by kind and name."""

        self.requests: list[str] = []
        """Method and path of each request, without its parameters."""

        self.used_permissions: set[tuple[str, str]] = set()
        """Kind and verb of all requests, as the rules of a role name them."""

        self.token = token
        self.injected_status: Callable[[str, str], int | None] = lambda method, path: (
            None
        )
        """Returns the error status with which to reject a request, or None."""

        self.retry_after: str | None = None
        """The `Retry-After` header of error responses, or None to send none."""

        self.version = 100
        self._oldest = 0
        self._events: list[tuple[int, str, str, dict[str, Any]]] = []
        self._changed = threading.Condition()
        self._is_responding = threading.Event()
        self._is_responding.set()
        self._is_open = True
        api = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True  # or the body waits 40 ms for an ACK

            def respond(self) -> None:
                api._handle(self)

            do_GET = do_POST = do_PATCH = do_DELETE = respond  # noqa: N815 - http.server API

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
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)

    @property
    def port(self) -> int:
        return self._server.server_port

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def servers(self) -> tuple[KubernetesApi, ...]:
        return (self,)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._is_open = False
        self.resume()
        with self._changed:
            self._changed.notify_all()
        self._server.shutdown()
        self._server.server_close()

    def pause(self) -> None:
        """Accept requests without responding."""
        self._is_responding.clear()

    def resume(self) -> None:
        self._is_responding.set()

    @property
    def kubeconfig(self) -> str:
        return kubeconfig(self.url, self.token)

    def section(self, member: str, scope: str = "demo") -> dict[str, Any]:
        """Create the member's pod and return its DCS section."""
        labels = {"application": "regnal"}
        self.add_pod(member, {**labels, "cluster-name": scope})
        return {"labels": labels}

    def add_pod(self, name: str, labels: Mapping[str, str]) -> None:
        """Create a pod with these labels, replacing a pod of the same name that has
        different labels.
        """
        with self._changed:
            pod = self.objects.get(("pods", name), {"metadata": {"labels": {}}})
            if not labels.items() <= pod["metadata"]["labels"].items():
                self._store(
                    "pods", {"metadata": {"name": name, "labels": dict(labels)}}
                )

    def forget_events(self) -> None:
        """Make watches from earlier versions fail as too old."""
        with self._changed:
            self._oldest = self.version
            self._changed.notify_all()

    def _handle(self, request: BaseHTTPRequestHandler) -> None:
        length = int(request.headers.get("Content-Length") or 0)
        body = json.loads(request.rfile.read(length) or b"null")
        parts = urlsplit(request.path)
        fields = dict(parse_qsl(parts.query))
        path = unquote(parts.path)
        self.requests.append(f"{request.command} {path}")
        self._is_responding.wait()
        try:
            if request.headers.get("Authorization") != f"Bearer {self.token}":
                raise KubernetesRejection(401, "Unauthorized")
            status = self.injected_status(request.command, path)
            if status is not None:
                raise KubernetesRejection(status, "the test wants it")
            kind, _, name = (
                path.removeprefix(NAMESPACE).partition("/")[2].partition("/")
            )
            if kind not in KINDS:
                raise KubernetesRejection(
                    404, "the server could not find the requested resource"
                )
            self.used_permissions.add((kind, _verb(request.command, name, fields)))
            if fields.get("watch"):
                self._stream(request, kind, fields)
                return
            with self._changed:
                status, found = self._execute(request.command, kind, name, fields, body)
        except KubernetesRejection as refusal:
            status = refusal.status
            found = {"kind": "Status", "message": str(refusal), "code": status}
        text = json.dumps(found).encode()
        request.send_response(status)
        request.send_header("Content-Type", "application/json")
        request.send_header("Content-Length", str(len(text)))
        if status >= 400 and self.retry_after is not None:
            request.send_header("Retry-After", self.retry_after)
        request.end_headers()
        with contextlib.suppress(OSError):  # the client has disconnected
            request.wfile.write(text)

    def _execute(
        self, method: str, kind: str, name: str, fields: Mapping[str, str], body: Any
    ) -> tuple[int, dict[str, Any]]:
        if method == "GET" and not name:
            items = [
                each
                for (found, _), each in sorted(self.objects.items())
                if found == kind and _matches(each, fields.get("labelSelector", ""))
            ]
            return 200, {
                "metadata": {"resourceVersion": str(self.version)},
                "items": items,
            }
        if method == "POST":
            name = body["metadata"]["name"]
            if (kind, name) in self.objects:
                raise KubernetesRejection(409, f'{kind} "{name}" already exists')
            return 201, body if "dryRun" in fields else self._store(kind, body)
        if method == "DELETE" and not name:
            for found, each in list(self.objects):
                is_selected = _matches(
                    self.objects[found, each], fields["labelSelector"]
                )
                if found == kind and is_selected:
                    self._delete(kind, each)
            return 200, {}
        current = self.objects.get((kind, name))
        if current is None:
            raise KubernetesRejection(404, f'{kind} "{name}" not found')
        if method == "GET":
            return 200, current
        expected_version = body["metadata"].get("resourceVersion")
        if expected_version not in (None, current["metadata"]["resourceVersion"]):
            raise KubernetesRejection(
                409, "the object has been modified; please apply your changes"
            )
        merged = _merged(current, body)
        if merged == current:
            return 200, current
        return 200, self._store(kind, merged)

    def _store(self, kind: str, body: dict[str, Any]) -> dict[str, Any]:
        name = body["metadata"]["name"]
        is_new = (kind, name) not in self.objects
        self.version += 1
        stored = _merged(body, {"metadata": {"resourceVersion": str(self.version)}})
        self.objects[kind, name] = stored
        self._record_event(kind, "ADDED" if is_new else "MODIFIED", stored)
        return stored

    def _delete(self, kind: str, name: str) -> None:
        self.version += 1
        self._record_event(kind, "DELETED", self.objects.pop((kind, name)))

    def _record_event(self, kind: str, event: str, found: dict[str, Any]) -> None:
        self._events.append((self.version, kind, event, found))
        self._changed.notify_all()

    def _stream(
        self, request: BaseHTTPRequestHandler, kind: str, fields: Mapping[str, str]
    ) -> None:
        request.send_response(200)
        request.send_header("Transfer-Encoding", "chunked")
        request.end_headers()
        request.close_connection = True
        sent_version = int(fields["resourceVersion"])
        while self._is_open:
            with self._changed:
                events = [each for each in self._events if each[0] > sent_version]
                if not events and sent_version >= self._oldest:
                    self._changed.wait(1.0)
                    continue
                is_too_old = sent_version < self._oldest
            lines = [
                {"type": event, "object": found}
                for _, changed, event, found in events
                if changed == kind and _matches(found, fields["labelSelector"])
            ]
            if is_too_old:
                message = {"code": 410, "message": "too old resource version"}
                lines = [{"type": "ERROR", "object": message}]
            else:
                sent_version = events[-1][0]
                mark = {"metadata": {"resourceVersion": str(sent_version)}}
                lines.append({"type": "BOOKMARK", "object": mark})
            text = "".join(f"{json.dumps(line)}\n" for line in lines).encode()
            try:
                request.wfile.write(f"{len(text):x}\r\n".encode() + text + b"\r\n")
            except OSError:
                return
            if is_too_old:
                return


def _verb(method: str, name: str, fields: Mapping[str, str]) -> str:
    if method == "GET":
        return "get" if name else "watch" if fields.get("watch") else "list"
    if method == "DELETE":
        return "delete" if name else "deletecollection"
    return {"POST": "create", "PATCH": "patch"}[method]


def _matches(found: Mapping[str, Any], selector: str) -> bool:
    labels = found["metadata"].get("labels") or {}
    required = (part.partition("=") for part in selector.split(",") if part)
    return all(
        labels.get(name) == value if has_value else name in labels
        for name, has_value, value in required
    )


def _merged(before: Any, change: Any) -> Any:
    """Apply a JSON merge patch (RFC 7386)."""
    if not isinstance(change, dict):
        return change
    result = dict(before) if isinstance(before, dict) else {}
    for name, value in change.items():
        if value is None:
            result.pop(name, None)
        else:
            result[name] = _merged(result.get(name), value)
    return result
