"""The headers in which a client names the intended recipient of a request.

An address does not identify a member: a load balancer, a virtual IP address or a reused
address can deliver a request to another one. Both headers are optional, and their values
are percent-encoded. Patroni ignores them.
"""

from urllib.parse import quote, unquote

from regnal.bridges.http.request import HttpRequest
from regnal.bridges.http.responses import Response, text
from regnal.messages.base import MemberName
from regnal.messages.identity import cluster_name

MEMBER_HEADER = "Regnal-Member"
CLUSTER_HEADER = "Regnal-Cluster"

MEMBER_ENDPOINTS = ("restart", "reinitialize", "reload")
"""The endpoints that act on the receiving member. Any member can serve a switchover or a
change of the configuration, so the member's name is not checked for the other endpoints.
"""

MISDIRECTED = 421


def recipient_headers(member: MemberName) -> dict[str, str]:
    return {MEMBER_HEADER: quote(member, safe="")}


def check_recipient(
    request: HttpRequest,
    endpoint: str,
    *,
    scope: str,
    member: MemberName,
    group: int | None = None,
) -> Response | None:
    """Return the response that rejects a request for another cluster or member, or None.

    A scope without a group stands for all groups of a Citus cluster.
    """
    cluster = cluster_name(scope, group)
    expected = [(CLUSTER_HEADER, "cluster", {scope, cluster})]
    if endpoint in MEMBER_ENDPOINTS:
        expected.append((MEMBER_HEADER, "member", {member}))
    for header, noun, own_names in expected:
        name = request.headers.get(header.lower())
        if name is not None and unquote(name.strip()) not in own_names:
            return text(
                MISDIRECTED,
                f"The request is for another {noun}, but reached {member} of {cluster}. "
                "Nothing was changed. Use an address that leads only to the intended "
                "member, and check its restapi.connect_address.",
            )
    return None
