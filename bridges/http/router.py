"""Routing and authorization of REST API requests. `http1` implements the wire protocol.

Safe (read-only) requests are served immediately from the latest snapshot. Unsafe
requests are validated and emitted as messages, and then wait for the matching
`RequestAnswered`.
"""

import asyncio
import itertools
import logging
import math
import threading
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any

from regnal.bridges.http import post_handlers
from regnal.bridges.http.auth import AccessControl, Purpose, username_of
from regnal.bridges.http.bodies import InvalidBody, parse_object
from regnal.bridges.http.console_endpoint import (
    CONSOLE_ENDPOINTS,
    ConsoleSource,
    await_incidents,
    json_document,
    respond_to_console,
)
from regnal.bridges.http.copy_progress import CopyProgress
from regnal.bridges.http.endpoints import ENDPOINTS
from regnal.bridges.http.event_stream import EventEndpoint
from regnal.bridges.http.explain_endpoint import (
    ExplainEndpoint,
    describe_denial,
    explain,
)
from regnal.bridges.http.get_handlers import (
    NO_INCIDENTS,
    check,
    handle_get,
    initial_snapshot,
    is_flag,
    masked_config,
    metrics,
    overview,
    render_incidents,
    render_status,
    split_target,
)
from regnal.bridges.http.health import HealthContext, is_alive, is_primary
from regnal.bridges.http.hlc_header import STAMP_HEADER, with_stamp
from regnal.bridges.http.journal_stream import JournalReader, journal
from regnal.bridges.http.metrics import incident_metrics, snapshot_metrics
from regnal.bridges.http.openapi import openapi_response
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.page import PAGE
from regnal.bridges.http.pooler_endpoint import PoolerEndpoint
from regnal.bridges.http.pooler_reports import InvalidPoolerReport
from regnal.bridges.http.recipient import check_recipient
from regnal.bridges.http.request import SAFE_METHODS, HttpRequest
from regnal.bridges.http.responses import (
    JSON,
    WARNING_HEADER,
    AnyResponse,
    RenderedResponse,
    Response,
    ResponseFormat,
    StreamedResponse,
    status_line,
    text,
)
from regnal.bridges.http.upgrade_endpoint import UpgradeEndpoint
from regnal.bridges.interface import Clock, HybridClock
from regnal.bridges.metric import Measurement
from regnal.messages.base import (
    Instant,
    JsonText,
    MemberName,
    Message,
    RequestId,
    Seconds,
)
from regnal.messages.requests import (
    Caller,
    CandidatesAsked,
    ConfigPatchRequested,
    ConfigReplaceRequested,
    FailsafePosted,
    RequestAnswered,
    RequestRejected,
    StatusAsked,
)
from regnal.messages.status import StatusSnapshot

logger = logging.getLogger(__name__)

RESPONSE_TIMEOUT: Seconds = 3600
"""Timeout for an actor's response. It is long because a restart can take up to
`primary_start_timeout`.
"""

PROTECTED_ENDPOINTS = tuple(
    name for (_, name), endpoint in ENDPOINTS.items() if endpoint.is_protected
)
"""Read-only endpoints that require the same authorization as unsafe requests."""

NOW = "now"
"""The query string that makes `GET /patroni` poll PostgreSQL before responding."""

PRIMARY_CHECKS = ("/", "/primary", "/master", "/read-write")
_STAMP_KEY = STAMP_HEADER.lower()

ValidateConfig = Callable[[JsonText | None, JsonText, bool], str | None]
"""A function that returns why members would ignore part of a change of the dynamic
configuration, or None if it is acceptable. It has the arguments of `ConfigWarnings`.
"""

ConfigWarnings = Callable[[JsonText | None, JsonText, bool], Sequence[str]]
"""A function that returns the likely mistakes in a change of the dynamic configuration.
It receives the current document, the submitted one, and whether that is a patch.
"""

MAX_WARNING_LENGTH = 300

UNCONFIRMED_LEADER = (
    "Access is denied: the request is from an unknown address, and the member that it names "
    "does not respond as the leader at its restapi.connect_address"
)

WriteUntil = Callable[[], Instant]
"""A fast, thread-safe function that returns the time at which PostgreSQL must start
stopping, which is before the lease expires.
"""

TryEmit = Callable[[Message], bool]
"""A function that emits a message without blocking. It returns False if the queue is
full.
"""

MoreMetrics = Callable[[], Sequence[Measurement]]
"""A fast, thread-safe function that returns metrics in addition to those of the
snapshot.
"""


class RestRouter:
    """The REST API's request handler.

    Requests are handled in the server thread. Any thread may call `publish`, `withdraw`
    and `reconfigure`, which replace a single reference so that readers need no lock.
    """

    def __init__(
        self,
        *,
        name: MemberName,
        scope: str,
        group: int | None = None,
        incarnation: int,
        product: str,
        patroni_version: str,
        options: RestOptions,
        clock: Clock,
        hybrid_clock: HybridClock,
        emit: TryEmit,
        reader: JournalReader | None,
        explainer: ExplainEndpoint | None,
        more_metrics: MoreMetrics | None = None,
        events: EventEndpoint | None = None,
        poolers: PoolerEndpoint,
        validate_config: ValidateConfig = lambda current, submitted, is_patch: None,
        config_warnings: ConfigWarnings = lambda current, submitted, is_patch: (),
        write_until: WriteUntil = lambda: math.inf,
        console: ConsoleSource | None = None,
        upgrade: UpgradeEndpoint | None = None,
        access: AccessControl,
    ) -> None:
        self._access = access
        self._upgrade = upgrade
        self._console = console
        self._name = name
        self._group = group
        self._write_until = write_until
        self._validate_config = validate_config
        self._config_warnings = config_warnings
        self._checking_config = asyncio.Lock()
        self._incarnation = incarnation
        self._product = product
        self._clock = clock
        self._hybrid_clock = hybrid_clock
        self._emit = emit
        self._reader = reader
        self._explainer = explainer
        self._more_metrics = more_metrics
        self._events = events
        self._poolers = poolers
        self.copy_progress = CopyProgress()
        self._numbers = itertools.count(1)
        self._pending: dict[RequestId, asyncio.Future[RequestAnswered]] = {}
        self._update_lock = threading.Lock()
        """Lock that serializes updates. Readers never take it."""

        self._dcs_seen_at = 0
        self.format = _format(options, product)
        snapshot = initial_snapshot(name, scope, patroni_version, clock())
        incidents = render_incidents(NO_INCIDENTS, self.format)
        self._served = render_status(snapshot, self.format, incidents)

    # Methods that any thread may call.

    def measurements(self) -> Sequence[Measurement]:
        """Return the values of GET /metrics."""
        more = self._more_metrics() if self._more_metrics is not None else ()
        verdict = self._console.measurements() if self._console is not None else ()
        served = self._served
        incidents = incident_metrics(self._name, served.incidents.document)
        return [*snapshot_metrics(served.snapshot), *incidents, *verdict, *more]

    def is_alive(self) -> bool:
        served = self._served
        return is_alive(HealthContext(served.snapshot, served.withdrawn, self._clock()))

    def publish(self, snapshot: StatusSnapshot) -> None:
        with self._update_lock:
            served = self._served
            if snapshot.dcs_last_seen < self._dcs_seen_at:
                snapshot = snapshot.model_copy(
                    update={"dcs_last_seen": self._dcs_seen_at}
                )
            self._served = render_status(snapshot, self.format, served.incidents)
        if self._console is not None:
            context = HealthContext(snapshot, False, self._clock())
            self._console.record(is_local_primary=is_primary(context))

    def record_dcs_contact(self, unix_time: int) -> None:
        with self._update_lock:
            self._dcs_seen_at, served = unix_time, self._served
            if served.snapshot.dcs_last_seen != unix_time:
                self._served = render_status(
                    served.snapshot.model_copy(update={"dcs_last_seen": unix_time}),
                    self.format,
                    served.incidents,
                    withdrawn=served.withdrawn,
                )

    def publish_incidents(self, document: JsonText) -> None:
        with self._update_lock:
            served = render_incidents(document, self.format)
            self._served = replace(self._served, incidents=served)

    def withdraw(self) -> None:
        with self._update_lock:
            self._served = replace(self._served, withdrawn=True)

    def reconfigure(self, options: RestOptions) -> None:
        with self._update_lock:
            self.format = _format(options, self._product)
            served = self._served
            self._served = render_status(
                served.snapshot,
                self.format,
                render_incidents(served.incidents.document, self.format),
                withdrawn=served.withdrawn,
            )

    # Methods that only the server thread may call.

    def deliver_response(self, reply: RequestAnswered) -> None:
        """Deliver an actor's response to the waiting request. Duplicate and unawaited
        responses are dropped.
        """
        waiting = self._pending.pop(reply.request, None)
        if waiting is not None and not waiting.done():
            waiting.set_result(reply)

    def respond(
        self, request: HttpRequest
    ) -> AnyResponse | Coroutine[Any, Any, AnyResponse]:
        if not logger.isEnabledFor(logging.DEBUG):
            return self._respond(request)
        started_at = time.perf_counter()
        response = self._respond(request)
        logger.debug(
            '%s "%s %s" answered in %.3f ms',
            request.address,
            request.method,
            request.target,
            (time.perf_counter() - started_at) * 1000,
        )
        return response

    async def screen(self, request: HttpRequest) -> Response | None:
        """Check a large request before its body is read (see `http1.Screen`)."""
        try:
            if (request.method, split_target(request.target)[0]) not in ENDPOINTS:
                return _unsupported(request)
            return await self._check_access(request)
        except Exception:  # no request may crash the server
            logger.exception("Could not handle %s %s.", request.method, request.target)
            return text(500, "Internal error")

    def _respond(
        self, request: HttpRequest
    ) -> AnyResponse | Coroutine[Any, Any, AnyResponse]:
        remote_stamp = request.headers.get(_STAMP_KEY)
        if remote_stamp is None:
            return self._route(request)
        skew = self._hybrid_clock.merge_from_request(remote_stamp)
        if skew is not None:
            self._emit(skew)  # may be dropped if the queue is full
        found = self._route(request)
        if isinstance(found, RenderedResponse | Response | StreamedResponse | bytes):
            return with_stamp(found, self._hybrid_clock.export())
        return self._stamped(found)

    async def _stamped(self, found: Coroutine[Any, Any, AnyResponse]) -> AnyResponse:
        response = await found
        # Take the timestamp now, so that it is later than everything that led to the
        # response.
        return with_stamp(response, self._hybrid_clock.export())

    def _route(
        self, request: HttpRequest
    ) -> AnyResponse | Coroutine[Any, Any, AnyResponse]:
        served, now = self._served, self._clock()
        if now >= self._write_until():
            served = replace(served, withdrawn=True)
        if request.method == "GET" and request.target in PRIMARY_CHECKS:
            # Fast path: load balancers send this check several times per second.
            return served.passed if check(served, "", now) else served.failed
        name, query = split_target(request.target)
        if request.method in SAFE_METHODS:
            if (
                "GET",
                name,
            ) not in ENDPOINTS:  # treated as a failed check, as in Patroni
                return served.failed if request.method == "GET" else status_line(503)
            if name in PROTECTED_ENDPOINTS:
                if request.method != "GET":
                    return self._authorized(request, self._report_availability(name))
                return self._authorized(
                    request, self._route_protected(name, query, request)
                )
            if name == "config" and request.method == "GET":
                return self._read_config(request)
            if name == "overview" and request.method == "GET":
                return self._overview()
            if name in CONSOLE_ENDPOINTS and request.method == "GET":
                return respond_to_console(self._console, name, query)
            if name == "sources" and request.method == "GET":
                return json_document(
                    [request.server_address, *self._access.own_sources()]
                )
            if name == "ui" and request.method == "GET":
                return PAGE
            if name == "progress" and request.method == "GET":
                return self.copy_progress.respond(now)
            if name == "openapi.json" and request.method == "GET":
                return openapi_response()
            if name == "patroni" and is_flag(query, NOW) and request.method == "GET":
                return self._request_fresh_status(request)
            if name == "metrics" and request.method == "GET":
                return metrics(served.snapshot, self.measurements(), self._group)
            if name in (
                "overview",
                "ui",
                "metrics",
                "progress",
                "sources",
                "openapi.json",
                *CONSOLE_ENDPOINTS,
            ):
                return status_line(200)
            status_only = request.method != "GET"
            return handle_get(served, request.target, now, status_only=status_only)
        if (request.method, name) not in ENDPOINTS:
            return _unsupported(request)
        if name == "sigterm":
            return self._authorized(request, _sigterm())
        if name == "poolers":
            request.ends_with_client = True
            return self._authorized(request, self._handle_pooler_poll(request))
        if name == "drain":
            return self._authorized(request, self._handle_drain(request))
        if name == "upgrade":
            request.ends_with_client = True
            return self._authorized(request, self._check_upgrade(request))
        route = post_handlers.route_of(request)
        assert route is not None, "every unsafe endpoint has a handler"
        return self._authorized(request, self._handle_unsafe(request, route))

    async def _read_config(self, request: HttpRequest) -> AnyResponse:
        try:
            may_see_secrets = await self._access.allows(request)
            served = self._served
            if may_see_secrets or served.snapshot.config is None:
                return served.documents["config"]
            return masked_config(served.snapshot.config)
        except Exception:  # no request may crash the server
            logger.exception("Could not handle GET /config.")
            return text(500, "Internal error")

    async def _overview(self) -> AnyResponse:
        if self._console is not None:
            await await_incidents(self._console)
        return overview(self._served, self._clock(), self._console)

    def _route_protected(
        self, name: str, query: str, request: HttpRequest
    ) -> Coroutine[Any, Any, AnyResponse]:
        match name:
            case "journal":
                return self._read_journal(query)
            case "events":
                return self._stream_events(request, query)
            case "explain":
                request.ends_with_client = True
                return self._explain(query)
            case "poolers":
                return self._poolers.list_poolers()
            case "access":
                return self._confirm_access(request)
            case _:
                return self._find_candidates(request)

    async def _report_availability(self, name: str) -> AnyResponse:
        """Respond to HEAD or OPTIONS with the endpoint's availability, without doing
        the work of GET.
        """
        endpoints = {
            "journal": self._reader,
            "events": self._events,
            "explain": self._explainer,
        }
        return status_line(
            503 if name in endpoints and endpoints[name] is None else 200
        )

    async def _authorized(
        self, request: HttpRequest, handler: Coroutine[Any, Any, AnyResponse]
    ) -> AnyResponse:
        """Run the handler if the request is authorized and has reached its intended
        recipient. Otherwise, reject the request.
        """
        try:
            rejection = await self._check_access(request)
            if rejection is None:
                return await handler
            endpoint = split_target(request.target)[0]
            if endpoint == "explain" and "text/html" in request.headers.get(
                "accept", ""
            ):
                return describe_denial(rejection)
            return rejection
        except Exception:  # no request may crash the server
            logger.exception("Could not handle %s %s.", request.method, request.target)
            return text(500, "Internal error")
        finally:
            handler.close()

    async def _check_access(self, request: HttpRequest) -> Response | None:
        """Return the response that rejects the request and record the rejection, or
        return None if the request is allowed.
        """
        endpoint, snapshot = split_target(request.target)[0], self._served.snapshot
        rejection = await self._access.check(
            request, post_handlers.purpose_of(request)
        ) or check_recipient(
            request,
            endpoint,
            scope=snapshot.scope,
            group=self._group,
            member=snapshot.name,
        )
        if rejection is not None:
            self._reject(request, rejection.status, rejection.body.decode())
        return rejection

    async def _handle_unsafe(
        self, request: HttpRequest, route: post_handlers.Route
    ) -> AnyResponse:
        request_id = self._next_request_id()
        warnings: tuple[tuple[str, str], ...] = ()
        try:
            message = post_handlers.build_message(
                route, request, request_id, caller_of(request)
            )
            if isinstance(message, ConfigPatchRequested | ConfigReplaceRequested):
                async with self._checking_config:
                    warnings = await asyncio.to_thread(self._check_config, message)
        except post_handlers.InvalidRequest as invalid:
            self._reject(request, invalid.status, invalid.why)
            return text(invalid.status, invalid.why)
        if isinstance(
            message, FailsafePosted
        ) and not await self._access.allows_address(request, Purpose.COORDINATION):
            # Address translation may hide the leader. Consent delays a failover, so the leader
            # must be running, and advancing a slot cannot be undone at all.
            if not await self._access.is_leading(message.name):
                self._reject(request, 403, UNCONFIRMED_LEADER)
                return text(403, UNCONFIRMED_LEADER)
            message = message.model_copy(update={"slots": ()})
        response = await self._emit_and_wait(request_id, message)
        return replace(response, headers=(*response.headers, *warnings))

    def _check_config(
        self, message: ConfigPatchRequested | ConfigReplaceRequested
    ) -> tuple[tuple[str, str], ...]:
        """Return a header for each likely mistake in a configuration change. Raise
        InvalidRequest if it is invalid. With a large document, this is too slow for the
        event loop.
        """
        current = self._served.snapshot.config
        is_patch = isinstance(message, ConfigPatchRequested)
        if why := self._validate_config(current, message.document, is_patch):
            raise post_handlers.InvalidRequest(400, why)
        warnings = self._config_warnings(current, message.document, is_patch)
        return tuple((WARNING_HEADER, one[:MAX_WARNING_LENGTH]) for one in warnings)

    async def _handle_drain(self, request: HttpRequest) -> AnyResponse:
        try:
            return self._poolers.drain(parse_object(request.body))
        except InvalidBody as error:
            return text(400, f"Bad request: {error}")

    async def _check_upgrade(self, request: HttpRequest) -> AnyResponse:
        if self._upgrade is None:
            return text(503, "Upgrades are not available on this member")
        try:
            return await self._upgrade.respond(parse_object(request.body))
        except InvalidBody as error:
            return text(400, f"Bad request: {error}")

    async def _handle_pooler_poll(self, request: HttpRequest) -> AnyResponse:
        try:
            return await self._poolers.poll(parse_object(request.body))
        except (InvalidBody, InvalidPoolerReport) as error:
            return text(400, f"Bad request: {error}")

    async def _request_fresh_status(self, request: HttpRequest) -> AnyResponse:
        request_id = self._next_request_id()
        message = StatusAsked(request=request_id, caller=caller_of(request))
        return await self._emit_and_wait(request_id, message)

    async def _confirm_access(self, request: HttpRequest) -> AnyResponse:
        return self._access.confirm(request)

    async def _find_candidates(self, request: HttpRequest) -> AnyResponse:
        request_id = self._next_request_id()
        message = CandidatesAsked(request=request_id, caller=caller_of(request))
        return await self._emit_and_wait(request_id, message)

    def _next_request_id(self) -> RequestId:
        return f"{self._name}/{self._incarnation}/r{next(self._numbers)}"

    async def _emit_and_wait(self, request_id: RequestId, message: Message) -> Response:
        """Emit the message and wait for the `rest` actor's response."""
        waiting: asyncio.Future[RequestAnswered]
        waiting = asyncio.get_running_loop().create_future()
        self._pending[request_id] = waiting
        try:
            if not self._emit(message):
                return text(503, "Too many requests are waiting")
            async with asyncio.timeout(RESPONSE_TIMEOUT):
                reply = await waiting
        except TimeoutError:
            return text(504, "No answer yet; the operation may still be in progress")
        finally:
            self._pending.pop(request_id, None)
        headers = tuple((header.name, header.value) for header in reply.headers)
        response = text(reply.status, reply.body, headers)
        is_json = reply.content_type == JSON
        return replace(response, content_type=JSON) if is_json else response

    async def _read_journal(self, query: str) -> AnyResponse:
        if self._reader is None:
            return text(503, "The journal cannot be read")
        return journal(self._reader, query)

    async def _stream_events(self, request: HttpRequest, query: str) -> AnyResponse:
        if self._events is None:
            return text(503, "Events are not available on this member")
        return self._events.respond(query, request.headers)

    async def _explain(self, query: str) -> AnyResponse:
        if self._explainer is None:
            return text(503, "Explanations are not available on this member")
        incidents = self._served.incidents.document
        details = {} if self._console is None else self._console.details(incidents)
        others = details.get("cluster_incidents", ())
        return await explain(self._explainer.generate, incidents, query, others)

    def _reject(self, request: HttpRequest, status: int, why: str) -> None:
        rejected = RequestRejected(
            caller=caller_of(request),
            method=request.method,
            path=request.target[:200],
            status=status,
            why=why[:1000],
        )
        if not self._emit(rejected):
            logger.warning(
                "Rejected %s %s from %s: %s",
                request.method,
                rejected.path,
                request.address,
                why,
            )


def _unsupported(request: HttpRequest) -> Response:
    return text(501, f"Unsupported method ('{request.method}')")


async def _sigterm() -> AnyResponse:
    """Accept POST /sigterm without doing anything. Patroni's tests call it, and Patroni
    acts on it only on Windows.
    """
    return text(202, "shutdown scheduled")


def caller_of(request: HttpRequest) -> Caller:
    agent = request.headers.get("user-agent")
    return Caller(
        address=request.address,
        username=username_of(request),
        user_agent=agent[:200] if agent else None,
    )


def _format(options: RestOptions, product: str) -> ResponseFormat:
    """Build the response format. `product` is the full `Server` header, such as
    `Regnal/1.0 Python/3.15.1`.
    """
    name, _, rest = product.partition("/")
    version = rest.partition(" ")[0]
    server = {
        "original": product,
        "productonly": name,
        "minimal": f"{name}/{version}",
    }[options.server_tokens]
    return ResponseFormat(server, options.extra_headers)
