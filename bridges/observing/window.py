"""The window of an observer: the page, the incidents and the metrics, for who looks in.

It only answers questions.  Nothing that is sent to it is passed on to anybody.
"""

import importlib.metadata
import logging
from collections.abc import Coroutine, Sequence
from typing import Any, Protocol

from regnal.bridges.http import access
from regnal.bridges.http.event_stream import EventDesk, EventSource
from regnal.bridges.http.explaining import Explain, ExplainDesk, explain
from regnal.bridges.http.http1 import Answer, Request
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.page import PAGE
from regnal.bridges.http.responses import JSON, TEXT, Format, Response, text
from regnal.bridges.http.server import Server
from regnal.bridges.metric import Measured, exposition
from regnal.messages.base import Command, JsonText, MemberName
from regnal.messages.envelope import Envelope, PartName

logger = logging.getLogger(__name__)

NOT_KEPT = (("Cache-Control", "no-store"),)
GUARDED = ("events", "explain")
"""What may only be read by those who could also write to the daemon."""


class Sight(Protocol):
    """What there is to see; quick, from any thread."""

    def overview(self) -> JsonText:
        """All that the page shows."""
        ...

    def cluster(self) -> JsonText:
        """As `GET /cluster` of a member."""
        ...

    def incidents(self) -> JsonText:
        """As `GET /incidents` of a member."""
        ...

    def measured(self) -> Sequence[Measured]: ...


class Window:
    name: PartName = "window"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        whose: tuple[str, MemberName],
        options: RestOptions,
        sight: Sight,
        explain: Explain,
        events: EventSource,
    ) -> None:
        """`whose`: scope and member.  `options`: who may look, and where it listens."""
        self._labels = dict(zip(("scope", "name"), whose, strict=True))
        self._options = options
        self._sight = sight
        self._explainer = ExplainDesk(explain)
        self._events = EventDesk(events)
        self._server = Server(self, options)
        version = importlib.metadata.version("regnal")
        headers = dict(options.http_extra_headers)
        if options.tls is not None:
            headers |= options.https_extra_headers
        self.format = Format(f"Regnal/{version}", tuple(headers.items()))

    @property
    def port(self) -> int:
        """Where it listens, once started."""
        return self._server.port

    def start(self) -> None:
        """Raises UnusableOptions; its text is for the operator."""
        self._server.start()
        self._explainer.start()
        self._events.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        self._server.stop()
        self._explainer.stop()
        self._events.stop()

    def respond(self, request: Request) -> Answer | Coroutine[Any, Any, Answer]:
        """See `regnal.bridges.http.http1.Application`."""
        if request.method not in ("GET", "HEAD"):
            return text(405, "An observer changes nothing; ask a member of the cluster")
        path, _, query = request.target.partition("?")
        name = path.strip("/")
        if name in GUARDED:
            return self._guarded(request, name, query)
        try:
            return self._show(name)
        except Exception:  # the edge: a question must not end the server
            logger.exception("Could not answer %s %s.", request.method, request.target)
            return text(500, "Internal error")

    def _show(self, name: str) -> Response:
        match name:
            case "" | "ui":
                return PAGE
            case "overview":
                return _document(self._sight.overview())
            case "cluster":
                return _document(self._sight.cluster())
            case "incidents":
                return _document(self._sight.incidents())
            case "metrics":
                told = exposition(self._labels, self._sight.measured())
                return Response(200, told.encode(), TEXT)
            case _:
                return text(404, "An observer has /ui, /metrics, /cluster, /incidents")

    async def _guarded(self, request: Request, name: str, query: str) -> Answer:
        try:
            cluster = self._sight.cluster()
            refusal = await access.refusal(
                self._options, request, cluster, ask_members=True
            )
            if refusal is not None:
                return refusal
            if name == "events":
                return self._events.answer(query, request.headers)
            request.ends_with_client = True
            return await explain(self._explainer, self._sight.incidents(), query)
        except Exception:  # the edge: a question must not end the server
            logger.exception("Could not answer %s %s.", request.method, request.target)
            return text(500, "Internal error")


def _document(told: JsonText) -> Response:
    return Response(200, told.encode(), JSON, NOT_KEPT)
