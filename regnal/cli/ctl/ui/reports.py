"""Fetch a report from a member, for a browser that has signed in to `regnalctl ui`."""

import asyncio
from urllib.parse import urlencode

from regnal.bridges.http.explain_endpoint import ExplainQuery, ExplainResult, explain
from regnal.bridges.http.member_pools import CertificateUnusable
from regnal.bridges.http.responses import Response
from regnal.cli.ctl.ui.monitor import ClusterMonitor
from regnal.messages.base import Seconds
from regnal.operations.rest_client import MemberUnreachable, RestClient

REPORT_TIMEOUT: Seconds = 180.0
"""A member spends up to two minutes on a report, and may have others to finish first."""


async def relay_report(
    client: RestClient, monitor: ClusterMonitor, query: str
) -> Response:
    """Return the response to `GET explain`, preferably from a witness of the incident."""
    incidents = monitor.console.incidents.merged

    async def fetch(wanted: ExplainQuery) -> ExplainResult:
        known = (one["known_to"] for one in incidents if one["name"] == wanted.incident)
        witnesses = next(known, ())
        members = await monitor.console.responding_members()
        member = min(
            (one for one in members if one.runs_regnal),
            key=lambda one: one.name not in witnesses,
            default=None,
        )
        if member is None:
            return ExplainResult(503, b"No member that runs Regnal responds")
        parameters = {"incident": wanted.incident, "format": wanted.output_format}
        path = f"explain?{urlencode(parameters)}"
        try:
            response = await asyncio.to_thread(
                client.request, member, "GET", path, timeout=REPORT_TIMEOUT
            )
        except (MemberUnreachable, CertificateUnusable) as error:
            return ExplainResult(502, f"Could not get the report: {error}".encode())
        if response.status in (401, 403):
            why = f"{member.name} does not give reports to regnalctl on this host"
            return ExplainResult(502, f"{why} (HTTP {response.status})".encode())
        return ExplainResult(response.status, response.text.encode())

    return await explain(fetch, "[]", query, incidents)
