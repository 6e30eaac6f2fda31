"""What `list` can still report when the DCS does not respond."""

from contextlib import closing

from regnal.bridges.http.member_pools import CertificateUnusable
from regnal.cli.ctl.session import CtlSession
from regnal.configuration.connect_addresses import api_url
from regnal.messages.base import Seconds
from regnal.operations.rest_client import MemberUnreachable, RestClient
from regnal.verdict.dcs_outage import DCS_UNREACHABLE

REQUEST_TIMEOUT: Seconds = 4.0
"""The daemon waits up to two seconds for the other members."""


def ask_local_daemon(session: CtlSession, scope: str, group: int | None) -> list[str]:
    """Return the local daemon's finding on the outage and its remedy. Return no lines if it
    belongs to another cluster, does not respond, or still reaches the DCS.
    """
    section = session.document.get("restapi") or {}
    if not section.get("listen"):
        return []
    base = api_url(section).removesuffix("/patroni")
    try:
        with closing(RestClient(session.client, "regnalctl")) as client:
            # The first request makes the daemon query the members, on which its verdict rests.
            client.request_url(base, "GET", "forecast", timeout=REQUEST_TIMEOUT)
            response = client.request_url(
                base, "GET", "overview", timeout=REQUEST_TIMEOUT
            )
    except MemberUnreachable, CertificateUnusable:
        return []
    match response.document():
        case {
            "name": name,
            "scope": found,
            "cluster": dict(cluster),
            "verdict": {"findings": [{"code": code, "text": text, "remedy": remedy}]},
        } if (found, cluster.get("group"), code) == (scope, group, DCS_UNREACHABLE):
            where = "" if group is None else f" in Citus group {group}"
            return [f"{name}{where} reports: {text}", f"Remedy: {remedy}"]
        case _:
            return []
