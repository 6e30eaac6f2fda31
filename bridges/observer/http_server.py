"""The observer's HTTP server, which provides the web page, incidents and metrics.

It is read-only and never forwards a request.
"""

import importlib.metadata
import logging
from collections.abc import Coroutine, Sequence
from typing import Any, Protocol

from regnal.bridges.http.auth import AccessControl
from regnal.bridges.http.console_endpoint import (
    CONSOLE_ENDPOINTS,
    ConsoleSource,
    respond_to_console,
)
from regnal.bridges.http.event_stream import EventEndpoint, EventSource
from regnal.bridges.http.explain_endpoint import Explain, ExplainEndpoint, explain
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.page import PAGE
from regnal.bridges.http.request import HttpRequest
from regnal.bridges.http.responses import (
    JSON,
    METRICS,
    AnyResponse,
    Response,
    ResponseFormat,
    text,
)
from regnal.bridges.http.server import HttpServer
from regnal.bridges.metric import Measurement, render_prometheus
from regnal.messages.base import Command, JsonText
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.identity import IdentityTuple, MemberIdentity

logger = logging.getLogger(__name__)

NO_STORE = (("Cache-Control", "no-store"),)
PROTECTED_ENDPOINTS = ("access", "events", "explain")
"""Endpoints that require the same authorization as unsafe requests to the daemon."""


class ObserverStatus(Protocol):
    """The source of the observer's data. Its methods are fast and thread-safe."""

    def overview(self) -> JsonText:
        """Return all data for the web page."""
        ...

    def view(self) -> ClusterView | None:
        """Return the last snapshot of the DCS, if any."""
        ...

    def cluster(self) -> JsonText:
        """Return the same document as a member's `GET /cluster`."""
        ...

    def incidents(self) -> JsonText:
        """Return the same document as a member's `GET /incidents`."""
        ...

    def measurements(self) -> Sequence[Measurement]: ...


class ObserverHttpServer:
    name: PartName = "window"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        identity: IdentityTuple,
        options: RestOptions,
        status: ObserverStatus,
        explain: Explain,
        events: EventSource,
        console: ConsoleSource | None = None,
    ) -> None:
        """Create the server. `options`
        sets the listen address and access control.
        """
        self._labels = MemberIdentity(*identity).labels
        self._access = AccessControl(options, status.view)
        self._status = status
        self._console = console
        self._explainer = ExplainEndpoint(explain)
        self._events = EventEndpoint(events)
        self._server = HttpServer(self, options)
        version = importlib.metadata.version("regnal")
        self.format = ResponseFormat(f"Regnal/{version}", options.extra_headers)

    @property
    def port(self) -> int:
        """The port on which the server listens. Available after `start`."""
        return self._server.port

    def start(self) -> None:
        """Start serving. Raise UnusableOptions, with a message for the administrator,
        on failure.
        """
        self._server.start()
        self._explainer.start()
        self._events.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        self._server.stop()
        self._explainer.stop()
        self._events.stop()

    def respond(
        self, request: HttpRequest
    ) -> AnyResponse | Coroutine[Any, Any, AnyResponse]:
        """Return the response to an HTTP request (see
        `regnal.bridges.http.http1.Application`).
        """
        if request.method not in ("GET", "HEAD"):
            return text(405, "An observer is read-only; send this request to a member")
        path, _, query = request.target.partition("?")
        name = path.strip("/")
        if name in PROTECTED_ENDPOINTS:
            return self._handle_protected(request, name, query)
        if name in CONSOLE_ENDPOINTS:
            return respond_to_console(self._console, name, query)
        try:
            return self._handle_get(name)
        except Exception:  # no request may crash the server
            logger.exception("Could not handle %s %s.", request.method, request.target)
            return text(500, "Internal error")

    def _handle_get(self, name: str) -> Response:
        match name:
            case "" | "ui":
                return PAGE
            case "overview":
                return _document(self._status.overview())
            case "cluster":
                return _document(self._status.cluster())
            case "incidents":
                return _document(self._status.incidents())
            case "metrics":
                body = render_prometheus(self._labels, self._status.measurements())
                return Response(200, body.encode(), METRICS)
            case _:
                return text(404, "An observer has /ui, /metrics, /cluster, /incidents")

    async def _handle_protected(
        self, request: HttpRequest, name: str, query: str
    ) -> AnyResponse:
        try:
            rejection = await self._access.check(request)
            if rejection is not None:
                return rejection
            if name == "access":
                return self._access.confirm(request)
            if name == "events":
                return self._events.respond(query, request.headers)
            request.ends_with_client = True
            return await explain(
                self._explainer.generate, self._status.incidents(), query
            )
        except Exception:  # no request may crash the server
            logger.exception("Could not handle %s %s.", request.method, request.target)
            return text(500, "Internal error")


def _document(body: JsonText) -> Response:
    return Response(200, body.encode(), JSON, NO_STORE)
