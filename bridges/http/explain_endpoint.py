"""`GET /explain`, which returns the same incident report as `regnal explain`.

The runtime generates the report in a separate process. Here, one thread waits for it on
behalf of the client, and cancels it if the client disconnects.
"""

import asyncio
import json
import logging
import queue
import threading
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple
from urllib.parse import parse_qs

from regnal.bridges.http.responses import HTML, INERT_POLICY, JSON, TEXT, Response, text
from regnal.messages.base import JsonText, Seconds, WallTime

logger = logging.getLogger(__name__)

LATEST = "latest"
"""The default incident name."""

MAXIMUM_NAME = 200
"""Maximum length of an incident name, in characters."""

MAXIMUM_CLIENTS = 8
"""Maximum number of clients that wait for a report. Each one delays the next by seconds."""

STOP_TIMEOUT: Seconds = 1.0

REFRESH_INTERVAL = 15
"""Interval in seconds at which a browser asks again for a report that is not final."""

CONTENT_TYPES = {
    "json": JSON,
    "text": TEXT,
    "markdown": "text/markdown; charset=utf-8",
    "html": HTML,
}
"""The content type of each output format of `regnal explain`."""

REPORT_POLICY = (
    "connect-src 'none'; object-src 'none'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'"
)
"""The policy for an HTML report, in addition to the one inside it, which admits only the
report's own script and style.
"""

DENIAL_POLICY = f"{INERT_POLICY}; style-src 'unsafe-inline'"


class ExplainResult(NamedTuple):
    """The result of generating a report."""

    status: int
    """The HTTP status code."""

    body: bytes


class ExplainQuery(NamedTuple):
    """A client's request for a report."""

    incident: str
    output_format: str
    since: WallTime | None
    """The incident's start time, or None if it is unknown."""


Explain = Callable[[ExplainQuery, threading.Event], ExplainResult]
"""A function that blocks until the report is ready or the cancellation event is set."""


@dataclass(slots=True)
class _Job:
    request: ExplainQuery
    loop: asyncio.AbstractEventLoop
    done: asyncio.Future[ExplainResult]
    canceled: threading.Event

    def deliver(self, result: ExplainResult) -> None:
        """Deliver the result to the event loop. Called from the worker thread."""
        if not self.loop.is_closed():
            self.loop.call_soon_threadsafe(self._set, result)

    def _set(self, result: ExplainResult) -> None:
        if not self.done.done():
            self.done.set_result(result)


class ExplainEndpoint:
    """The worker thread for reports. It serves the clients one at a time, in the order
    of their arrival.
    """

    def __init__(self, explain: Explain) -> None:
        self._explain = explain
        self._jobs: queue.SimpleQueue[_Job | None] = queue.SimpleQueue()
        self._turn = asyncio.Lock()
        self._client_count = 0
        self._thread = threading.Thread(
            target=self._work, name="http-explain", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Call this after the server has stopped, which cancels the clients' reports."""
        self._jobs.put(None)
        if self._thread.is_alive():
            self._thread.join(STOP_TIMEOUT)

    async def generate(self, request: ExplainQuery) -> ExplainResult:
        """Wait for a report. This runs in the event loop and is canceled if the client
        disconnects.
        """
        if self._client_count >= MAXIMUM_CLIENTS:
            return BUSY
        loop = asyncio.get_running_loop()
        job = _Job(request, loop, loop.create_future(), threading.Event())
        self._client_count += 1
        try:
            async with self._turn:
                self._jobs.put(job)
                return await job.done
        finally:
            self._client_count -= 1
            job.canceled.set()

    def _work(self) -> None:
        while (job := self._jobs.get()) is not None:
            result = FAILED
            try:
                result = self._explain(job.request, job.canceled)
            except Exception:  # top level of the thread: keep serving
                logger.exception(
                    "Explaining %s for a client failed.", job.request.incident
                )
            finally:
                job.deliver(result)


BUSY = ExplainResult(
    503,
    f"{MAXIMUM_CLIENTS} other clients are waiting for a report; try again in "
    f"{REFRESH_INTERVAL} seconds, as a browser does by itself".encode(),
)
FAILED = ExplainResult(500, b"Internal error")


def parse_explain_query(query: str) -> tuple[str, str]:
    """Return the incident name and the format. Raise ValueError with a message for the
    client.
    """
    parameters = parse_qs(query, keep_blank_values=True, max_num_fields=20)
    values = {name: texts[-1] for name, texts in parameters.items()}
    for name in values:
        if name not in ("incident", "format"):
            raise ValueError(f"unknown parameter {name[:100]!r}")
    incident = values.get("incident") or LATEST
    if len(incident) > MAXIMUM_NAME:
        raise ValueError(f"an incident's name has at most {MAXIMUM_NAME} characters")
    output_format = values.get("format") or "json"
    if output_format not in CONTENT_TYPES:
        raise ValueError(f"format must be one of {', '.join(CONTENT_TYPES)}")
    return incident, output_format


async def explain(
    generate: Callable[[ExplainQuery], Awaitable[ExplainResult]],
    incidents: JsonText,
    query: str,
    others: Iterable[Mapping[str, Any]] = (),
) -> Response:
    """Return the response to GET /explain. `incidents` is the body of GET /incidents, and
    `others` has the incidents that the console knows from the other members.
    """
    try:
        incident, output_format = parse_explain_query(query)
    except ValueError as error:
        return text(400, f"Bad parameters: {error}")
    summary = _find_incident([*json.loads(incidents), *others], incident)
    started_at = str(summary["began"]) if summary is not None else None
    result = await generate(ExplainQuery(incident, output_format, started_at))
    # A report can fail during its incident, so a browser must reload an error too.
    is_ongoing = summary is not None and not summary["settled"]
    should_reload = output_format == "html" and (is_ongoing or result == BUSY)
    headers = (("Refresh", str(REFRESH_INTERVAL)),) if should_reload else ()
    if result.status != 200:
        return Response(result.status, result.body, headers=headers)
    policy = REPORT_POLICY if output_format == "html" else INERT_POLICY
    return Response(200, result.body, CONTENT_TYPES[output_format], headers, policy)


DENIAL_PAGE = """<!doctype html>
<html lang="en">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>This browser may not read the report</title>
<body style="font: 1rem/1.5 system-ui; max-width: 46rem; margin: 3rem auto; padding: 0 1rem">
<h1>This browser may not read the report</h1>
<p>The member responded: <b>{reason}</b>.
<p>To get the report now, run this command on a member's host, and open the file.
NAME follows <code>incident=</code> in the address of this page.
<p><code>regnalctl explain NAME -f html -o report.html</code>
<p>A report quotes the journals, so a browser needs the same access as for a switchover:
<ul>
<li>With <code>restapi.verify_client</code>, as in the tutorial, it needs a client certificate.
Create one on the host that has the certificate authority, import <code>ann.p12</code>, and
restart the browser.
<p><code>regnal certificates --directory /root/certificates ann<br>
tar -xf /root/certificates/ann.tar<br>
openssl pkcs12 -export -in tls/host.pem -out ann.p12</code>
<li>With <code>restapi.allowlist</code>, its address must be listed.
<li>With <code>restapi.authentication</code>, it needs that user name and password.
<li>With none of these, it must run on a member's host.
</ul>
"""


def describe_denial(rejection: Response) -> Response:
    """Return the rejection as a page that tells a browser's user how to get the report."""
    # Importing `html` for this would cost every daemon 0.5 MiB.
    text = rejection.body.decode().replace("&", "&amp;")
    page = DENIAL_PAGE.format(reason=text.replace("<", "&lt;").replace(">", "&gt;"))
    return replace(
        rejection, body=page.encode(), content_type=HTML, policy=DENIAL_POLICY
    )


def _find_incident(
    incidents: Iterable[Mapping[str, Any]], name: str
) -> dict[str, Any] | None:
    """Return the incident called `name`, if any. LATEST selects the newest incident
    that is more severe than a notice.
    """
    for summary in incidents:
        is_latest = name == LATEST and summary["weight"] != "notice"
        if is_latest or name in (summary["name"], *summary.get("includes", ())):
            return dict(summary)
    return None
