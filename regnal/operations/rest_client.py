"""The client with which regnalctl calls the members' REST API."""

import json
from collections.abc import Mapping
from typing import Any, Literal
from urllib.parse import urlsplit

from regnal.bridges.http.member_pools import MemberPools, NoMemberResponse, read_some
from regnal.bridges.http.options import ClientOptions
from regnal.bridges.http.recipient import recipient_headers
from regnal.bridges.http.responses import WARNING_HEADER
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import MemberView
from regnal.messages.frozen import frozen

Method = Literal["GET", "POST", "PATCH", "PUT", "DELETE"]

READ_TIMEOUT: Seconds = 15.0
"""Timeout for requests that a member handles from memory or with a DCS write."""

MAXIMUM_RESPONSE_SIZE = 16 * 1024 * 1024
"""Maximum response size in bytes. The status of a thousand members needs well under 1
MiB.
"""


class MemberUnreachable(Exception):
    """No response was received. The request may or may not have been carried out."""

    def __init__(self, url: str, reason: str) -> None:
        super().__init__(f"no response from {url}: {reason}")


@frozen
class RestResponse:
    status: int
    text: str
    server: str = ""
    """The value of the `Server` header, which identifies the product."""

    warnings: tuple[str, ...] = ()
    """The likely mistakes in a change of the configuration."""

    def document(self) -> dict[str, Any]:
        """Return the body as a JSON object, or an empty dictionary if it is not one."""
        try:
            value = json.loads(self.text)
        except ValueError, RecursionError:
            return {}
        return value if isinstance(value, dict) else {}


class RestClient:
    """An HTTP client for members' REST APIs that reuses connections."""

    def __init__(self, options: ClientOptions, user_agent: str) -> None:
        self._pools = MemberPools(options, user_agent)

    def request(
        self,
        member: MemberView,
        method: Method,
        path: str,
        body: Mapping[str, Any] | None = None,
        *,
        timeout: Seconds = READ_TIMEOUT,
    ) -> RestResponse:
        """Send one request, without retries.

        Raise MemberUnreachable if no response arrives, and CertificateUnusable if the
        local certificate cannot be loaded.
        """
        base = api_base(member)
        if base is None:
            raise MemberUnreachable(member.name, "it publishes no api_url")
        return self.request_url(
            base, method, path, body, timeout=timeout, recipient=member.name
        )

    def request_url(
        self,
        base: str,
        method: Method,
        path: str,
        body: Mapping[str, Any] | None = None,
        *,
        timeout: Seconds = READ_TIMEOUT,
        recipient: MemberName | None = None,
    ) -> RestResponse:
        """Do the same as `request`, for the member at `http(s)://host:port`.
        `recipient` is the intended member, or None if any member may serve the request.
        """
        url = f"{base}/{path}"
        headers = {} if recipient is None else recipient_headers(recipient)
        content = None
        if body is not None:
            content = json.dumps(body).encode()
            headers["Content-Type"] = "application/json"
        try:
            response = self._pools.request(
                method, url, read_timeout=timeout, body=content, headers=headers
            )
            data = read_some(response, MAXIMUM_RESPONSE_SIZE)
            response.release_conn()
        except NoMemberResponse as error:
            raise MemberUnreachable(url, str(error)) from error
        server = response.headers.get("Server", "")
        warnings = tuple(response.headers.getlist(WARNING_HEADER))
        return RestResponse(
            response.status, data.decode("utf-8", "replace"), server, warnings
        )

    def close(self) -> None:
        self._pools.close()


def api_base(member: MemberView) -> str | None:
    """Return `http(s)://host:port` from the member's `api_url`, or None if that URL is
    missing or invalid.
    """
    try:
        parts = urlsplit(member.api_url or "")
        has_host = bool(parts.hostname)
    except ValueError:
        return None
    if parts.scheme not in ("http", "https") or not has_host:
        return None
    return f"{parts.scheme}://{parts.netloc}"
