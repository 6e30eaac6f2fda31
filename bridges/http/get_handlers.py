"""Serve read-only requests from the latest status snapshot, even if the rest of the
daemon is stuck.

`ServedStatus` holds the snapshot and its prerendered responses. It is replaced with a single
assignment, so readers need no lock.
"""

import json
import time
from collections.abc import Sequence
from functools import lru_cache

from regnal.bridges.http import health
from regnal.bridges.http.console_endpoint import ConsoleSource, json_document
from regnal.bridges.http.health import HealthContext, HealthParameters
from regnal.bridges.http.metrics import labels_of
from regnal.bridges.http.responses import (
    JSON,
    METRICS,
    RenderedResponse,
    Response,
    ResponseFormat,
    status_line,
    text,
)
from regnal.bridges.metric import Measurement, render_prometheus
from regnal.messages.base import Instant, JsonText, MemberName
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked
from regnal.messages.status import StatusSnapshot

STATUS_LINE_CHECKS = {"liveness": health.is_alive, "readiness": health.is_ready}
"""Checks whose response is only a status line, even for GET."""

NO_INCIDENTS: JsonText = "[]"
"""The incident list served until the incidents actor has published one."""

OVERVIEW_INCIDENTS = 10
"""Number of incidents in the overview. `GET /incidents` returns all of them."""

STARTUP_TTL = 30.0
"""The `ttl`, in seconds, assumed until the first snapshot. The liveness check fails if
a new daemon publishes no status within twice this time.
"""


@frozen
class ServedStatus:
    """A snapshot and its prerendered, time-independent responses."""

    snapshot: StatusSnapshot
    withdrawn: bool
    passed: RenderedResponse
    """The 200 response of a health check."""

    failed: RenderedResponse
    """The 503 response of a health check."""

    documents: dict[str, RenderedResponse]
    """Responses of the document endpoints, keyed by the first path segment."""

    incidents: ServedIncidents


@frozen
class ServedIncidents:
    """The responses to `GET /incidents` and to `GET /incidents?open`, which lists the
    unacknowledged ones.
    """

    document: JsonText
    all: RenderedResponse
    open: RenderedResponse


def render_incidents(
    document: JsonText, response_format: ResponseFormat
) -> ServedIncidents:
    unacknowledged = json.dumps([one for one in json.loads(document) if one["open"]])
    return ServedIncidents(
        document=document,
        all=response_format.render(Response(200, document.encode(), JSON)),
        open=response_format.render(Response(200, unacknowledged.encode(), JSON)),
    )


def render_status(
    snapshot: StatusSnapshot,
    response_format: ResponseFormat,
    incidents: ServedIncidents,
    *,
    withdrawn: bool = False,
) -> ServedStatus:
    status = json.loads(snapshot.document)
    status["dcs_last_seen"] = snapshot.dcs_last_seen
    body = json.dumps(status).encode()
    passed = response_format.render(Response(200, body, JSON))
    documents = {
        "patroni": passed,
        # Return 503 for stale data, so that monitoring does not mistake it for the
        # current state.
        "cluster": response_format.render(
            Response(
                200 if snapshot.cluster_is_known else 503,
                snapshot.cluster.encode(),
                JSON,
            )
        ),
        "history": _document(response_format, snapshot.history),
        "config": _document(response_format, snapshot.config, "There is no config key"),
        "failsafe": _document(
            response_format, snapshot.failsafe, "There is no failsafe key"
        ),
    }
    return ServedStatus(
        snapshot=snapshot,
        withdrawn=withdrawn,
        passed=passed,
        failed=response_format.render(Response(503, body, JSON)),
        documents=documents,
        incidents=incidents,
    )


def overview(
    served: ServedStatus, now: Instant, console: ConsoleSource | None = None
) -> Response:
    """Return all data for the web page: this member's status and its view of the other
    members.
    """
    snapshot = served.snapshot
    lease_left = snapshot.leader_until - now
    content = {
        "name": snapshot.name,
        "scope": snapshot.scope,
        "own": json.loads(snapshot.document),
        "lease_left": round(lease_left, 1) if lease_left > 0 else None,
        "heartbeat_age": round(now - snapshot.heartbeat_at, 1),
        "ttl": snapshot.ttl,
        "store_answers": snapshot.store_known,
        "store_last_seen": snapshot.dcs_last_seen,
        "store_age": _age(snapshot.dcs_last_seen),
        "cluster": json.loads(snapshot.cluster),
        "cluster_is_known": snapshot.cluster_is_known,
        "incidents": json.loads(served.incidents.document)[:OVERVIEW_INCIDENTS],
        **(console.details(served.incidents.document) if console is not None else {}),
    }
    return json_document(content)


@lru_cache(maxsize=1)
def masked_config(document: JsonText) -> Response:
    """Return the response to `GET /config` for a client that could not change it."""
    return Response(200, json.dumps(masked(json.loads(document))).encode(), JSON)


def _age(unix_time: int) -> int | None:
    """Return the seconds since `unix_time`, or None if that is 0."""
    return max(0, int(time.time()) - unix_time) if unix_time else None


def metrics(
    snapshot: StatusSnapshot, values: Sequence[Measurement], group: int | None = None
) -> Response:
    """Return the metrics in the Prometheus text format."""
    body = render_prometheus(labels_of(snapshot, group), values)
    return Response(200, body.encode(), METRICS)


def _document(
    response_format: ResponseFormat, body: str | None, missing_text: str = ""
) -> RenderedResponse:
    if body is None:
        return response_format.render(text(502, missing_text))
    return response_format.render(Response(200, body.encode(), JSON))


def handle_get(
    served: ServedStatus, target: str, now: float, *, status_only: bool
) -> RenderedResponse | Response | bytes:
    """Return the response to GET or, for HEAD and OPTIONS, only a status line."""
    name, query = split_target(target)
    if name in served.documents:
        document = served.documents[name]
        return status_line(document.status) if status_only else document
    if name == "incidents":
        return _read_incidents(served.incidents, query, status_only=status_only)
    parameters = health.NO_PARAMETERS
    if query:
        try:
            parameters = health.parse_parameters(query)
        except ValueError as error:
            return text(400, f"Bad parameters: {error}")
    if name in STATUS_LINE_CHECKS:
        context = HealthContext(served.snapshot, served.withdrawn, now, parameters)
        return status_line(200 if STATUS_LINE_CHECKS[name](context) else 503)
    passed = check(served, name, now, parameters)
    if status_only:
        return status_line(200 if passed else 503)
    return served.passed if passed else served.failed


def _read_incidents(
    incidents: ServedIncidents, query: str, *, status_only: bool
) -> RenderedResponse | Response | bytes:
    if query and not is_flag(query, "open"):
        return text(400, f"Bad parameters: {query[:100]!r}; only `open` is known")
    response = incidents.open if query else incidents.all
    return status_line(response.status) if status_only else response


def check(
    served: ServedStatus,
    name: str,
    now: float,
    parameters: HealthParameters = health.NO_PARAMETERS,
) -> bool:
    return health.passes_check(
        name, HealthContext(served.snapshot, served.withdrawn, now, parameters)
    )


def split_target(target: str) -> tuple[str, str]:
    """Return the first path segment and the query of a request target."""
    if not target.startswith("/"):
        # This is the absolute form used with proxies: http://host/path.
        _, _, rest = target.partition("://")
        target = "/" + rest.partition("/")[2]
    path, _, query = target.partition("?")
    # Accept `//replica`, which results from appending to a URL that ends with a slash.
    return path.lstrip("/").partition("/")[0], query


def is_flag(query: str, name: str) -> bool:
    """Return True if the query is only this flag. Generated clients give it a value."""
    return query in (name, f"{name}=true")


def initial_snapshot(
    name: MemberName, scope: str, version: str, now: Instant
) -> StatusSnapshot:
    """Return the snapshot served until the first real one is published.

    All checks fail, except that liveness passes during the startup period.
    """
    status = {
        "state": "starting",
        "role": "uninitialized",
        "cluster_unlocked": True,
        "patroni": {"version": version, "scope": scope, "name": name},
    }
    return StatusSnapshot(
        document=json.dumps(status),
        state="starting",
        role="uninitialized",
        name=name,
        scope=scope,
        leader_until=0,
        accepts_writes=False,
        is_standby_cluster=False,
        paused=False,
        paused_primary=False,
        store_known=False,
        is_running=False,
        is_replica=False,
        noloadbalance=False,
        is_synchronous=False,
        is_quorum=False,
        replication_state=None,
        replayed_lsn=0,
        received_lsn=0,
        leader_lsn=0,
        maximum_lag_on_failover=0,
        tags=(),
        ttl=STARTUP_TTL,
        heartbeat_at=now,
        loop_wait=0,
        dcs_last_seen=0,
        metrics='{"patroni_cluster_unlocked": 1, "patroni_postgres_state": 6}',
        config=None,
        history="[]",
        failsafe=None,
        cluster=json.dumps({"members": [], "scope": scope}),
        cluster_is_known=False,
    )
