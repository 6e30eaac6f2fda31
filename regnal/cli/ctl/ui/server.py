"""The HTTP endpoints of `regnalctl ui`.

`/` lists the clusters, and `/clusters/SCOPE/` has the same page and documents as a
member (`/clusters/SCOPE%2FGROUP/` for a Citus group). Reports, and requests that
change a cluster, are rejected unless actions are allowed. They then
need the console's own account, and are sent to a member with the credentials of
regnalctl, which never reach the browser.
"""

import asyncio
import logging
import time
from collections.abc import Coroutine
from dataclasses import replace
from typing import Any
from urllib.parse import unquote

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.http.auth import AccessControl
from regnal.bridges.http.bodies import InvalidBody, parse_object
from regnal.bridges.http.bridge import server_header
from regnal.bridges.http.browsers import has_foreign_host
from regnal.bridges.http.console_endpoint import (
    await_incidents,
    json_document,
    respond_to_console,
)
from regnal.bridges.http.member_pools import CertificateUnusable
from regnal.bridges.http.options import RestOptions
from regnal.bridges.http.page import CLUSTER_LIST_SCRIPTS, PAGE, build_page
from regnal.bridges.http.request import HttpRequest
from regnal.bridges.http.responses import Response, ResponseFormat, text
from regnal.bridges.schema.addresses import is_loopback
from regnal.cli.ctl.ui.monitor import ClusterMonitor
from regnal.cli.ctl.ui.namespace import Namespace
from regnal.cli.ctl.ui.reports import relay_report
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.rest_client import MemberUnreachable, Method, RestClient

logger = logging.getLogger(__name__)

ACTIONS: dict[tuple[str, str], Method] = {
    ("POST", "switchover"): "POST",
    ("DELETE", "switchover"): "DELETE",
    ("POST", "failover"): "POST",
    ("PATCH", "config"): "PATCH",
}
ACTION_TIMEOUT: Seconds = 120.0
"""Timeout for a member's response, which comes when a switchover has finished."""

LIST_WAIT: Seconds = 2.5
"""The time after which the list is sent without the members' outstanding responses. A page that
asks every 2 s marks its data as stale after 5 s.
"""

READ_ONLY = "this console is read-only (see --allow-actions)"


class ConsoleApplication:
    """The request handler (see `regnal.bridges.http.http1.Application`)."""

    def __init__(
        self, namespace: Namespace, options: RestOptions, members: RestClient | None
    ) -> None:
        """`members` is the client for actions, or None if the console is read-only."""
        assert members is None or options.credentials is not None
        self._namespace = namespace
        self._options = options
        self._access = AccessControl(options, lambda: None)
        self._members = members
        self._cluster_list = build_page("clusters.html", CLUSTER_LIST_SCRIPTS)
        self.format = ResponseFormat(server_header(), {})

    def respond(self, request: HttpRequest) -> Coroutine[Any, Any, Response]:
        return self._respond(request)

    async def _respond(self, request: HttpRequest) -> Response:
        try:
            return await self._route(request)
        except Exception:  # no request may crash the server
            logger.exception("Could not handle %s %s.", request.method, request.target)
            return text(500, "Internal error")

    async def _route(self, request: HttpRequest) -> Response:
        options = self._options
        if is_loopback(options.listen_host) and has_foreign_host(options, request):
            return text(403, "Open this console as localhost or by its IP address")
        path, _, query = request.target.partition("?")
        is_safe = request.method in ("GET", "HEAD")
        match [unquote(part) for part in path.strip("/").split("/")]:
            case [""] | ["ui"] if is_safe:
                return self._cluster_list
            case ["clusters"] if is_safe:
                return await self._list_clusters()
            case ["clusters", scope, name]:
                await self._namespace.refresh(scope)
                monitor = self._namespace.monitors.get(scope)
                if monitor is None or monitor.is_missing:
                    return text(404, self._describe_absence(scope))
                if is_safe and name not in ("access", "candidates", "explain"):
                    return await self._read(monitor, name, query)
                return await self._act(monitor, name, request)
            case _:
                return text(404, "Not found; / lists the clusters")

    def _describe_absence(self, scope: str) -> str:
        namespace = self._namespace
        if scope in namespace.monitors or namespace.is_complete:
            return f"The namespace {namespace.name} has no cluster named {scope}"
        return f"This console shows no cluster named {scope}"

    async def _list_clusters(self) -> Response:
        started_at = boottime()
        await self._namespace.refresh()
        wait = started_at + LIST_WAIT - boottime()
        monitors = [
            one for one in self._namespace.monitors.values() if not one.is_missing
        ]
        forecasts = await asyncio.gather(
            *(one.console.forecast(wait) for one in monitors)
        )
        return json_document(
            {
                "namespace": self._namespace.name,
                "now": time.time(),
                "error": self._namespace.error,
                "missing": self._namespace.missing,
                "clusters": [
                    {"overview": self._overview(monitor), "forecast": forecast}
                    for monitor, forecast in zip(monitors, forecasts, strict=True)
                ],
            }
        )

    def _overview(self, monitor: ClusterMonitor) -> dict[str, Any]:
        overview = monitor.overview()
        if self._members is None:
            actions = ("switchover", "cancel_switchover", "failover", "pause")
            overview["blocked_actions"] = dict.fromkeys(actions, READ_ONLY)
        return overview

    async def _read(self, monitor: ClusterMonitor, name: str, query: str) -> Response:
        match name:
            case "ui":
                return PAGE
            case "overview":
                await await_incidents(monitor.console)
                return json_document(self._overview(monitor))
            case "incidents":
                await monitor.console.refresh_incidents()
                return json_document(monitor.incidents())
            case "trends":
                return await respond_to_console(monitor.console, name, query)
            case "forecast":
                response, _ = await asyncio.gather(
                    respond_to_console(monitor.console, name, query),
                    monitor.console.refresh_incidents(),
                )
                return response
            case _:
                return text(404, "Not found; the cluster's page is at ui")

    async def _act(
        self, monitor: ClusterMonitor, name: str, request: HttpRequest
    ) -> Response:
        if self._members is None:
            return text(403, READ_ONLY)
        query = request.target.partition("?")[2]
        as_on_a_member = replace(request, target=f"/{name}?{query}")
        rejection = await self._access.check(as_on_a_member)
        if rejection is not None:
            return rejection
        if (request.method, name) == ("GET", "access"):
            return self._access.confirm(request)
        if (request.method, name) == ("GET", "explain"):
            return await relay_report(self._members, monitor, query)
        if (request.method, name) == ("GET", "candidates"):
            return json_document(await monitor.console.candidates())
        method = ACTIONS.get((request.method, name))
        if method is None:
            return text(405, "The actions are switchover, failover, pause and resume")
        try:
            body = parse_object(request.body)
        except InvalidBody as error:
            return text(400, f"Bad request: {error}")
        if name == "config" and set(body) != {"pause"}:
            return text(400, "Bad request: only pause can be changed here")
        member = await _choose_recipient(monitor, body.get("candidate"))
        if member is None:
            return text(503, "No member of the cluster responds. Nothing was changed.")
        try:
            response = await asyncio.to_thread(
                self._members.request,
                member,
                method,
                name,
                body,
                timeout=ACTION_TIMEOUT,
            )
        except MemberUnreachable as error:
            return text(504, f"The action may or may not have been performed: {error}")
        except CertificateUnusable as error:
            return text(502, str(error))
        if response.status == 401:
            return text(502, f"{member.name} rejected the credentials of regnalctl")
        # The response to PATCH is the configuration, which can contain secrets.
        is_config = name == "config" and response.status == 200
        return text(response.status, "" if is_config else response.text)


async def _choose_recipient(
    monitor: ClusterMonitor, candidate: object
) -> MemberView | None:
    """Return a member that responds, preferably the leader or else the candidate.

    An action is never repeated on another member, because the first may have performed it.
    """
    members = await monitor.console.responding_members()
    leader = monitor.facts.leader
    return min(
        members,
        key=lambda one: (one.name != leader, one.name != candidate),
        default=None,
    )
