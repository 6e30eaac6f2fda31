"""Read, patch, create and delete objects through the Kubernetes API (see
`http.retry`).

Each object has a resource version. A change that names the version it is based on is
rejected if the object has changed since, so a delayed request has no effect.
"""

import json
import logging
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

from regnal.bridges.dcs.http.client import HttpResponse
from regnal.bridges.dcs.http.retry import FailoverClient, ServerFailed, send
from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from regnal.bridges.dcs.json_values import as_text, parse_object, replace_surrogates
from regnal.bridges.dcs.kubernetes.credentials import ApiCredentials
from regnal.bridges.dcs.kubernetes.settings import KubernetesSettings
from regnal.bridges.http_errors import parse_retry_after
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

logger = logging.getLogger(__name__)

MERGE_PATCH = "application/merge-patch+json"
"""The content type of a merge patch, in which omitted fields are kept and null removes
a field.
"""

TOO_MANY_REQUESTS = 429
CONFLICT = 409
NOT_FOUND = 404
UNPROCESSABLE = 422

Object = Mapping[str, Any]


class ApiResponse(NamedTuple):
    status: int
    body: Object
    asked_at: Instant
    """Time at which the answered attempt was sent."""

    is_first: bool
    """False if an earlier attempt may also have been applied."""

    @property
    def is_applied(self) -> bool:
        return self.status < 300


class KubernetesClient:
    """Thread-safe API client. Any request may raise DCSUnavailable or DCSDenied."""

    def __init__(self, settings: KubernetesSettings, clock: Clock) -> None:
        self.settings = settings
        self.failover = FailoverClient(settings, clock)
        self.credentials = ApiCredentials(settings.access, clock)
        self.got_response = False
        """True if the last completed request got a response."""

        self._is_discovery_denied = False
        self._authorized: set[tuple[bool, str]] = set()
        """The kinds of request that have been authorized before, as (is a delete,
        collection path).
        """

    def close(self) -> None:
        self.failover.close()

    def url(self, kind: str, name: str = "", **fields: str) -> str:
        """Return the URL of an object or collection, relative to the server's base URL."""
        path = f"/api/v1/namespaces/{quote(self.settings.namespace)}/{kind}"
        path += f"/{quote(name)}" if name else ""
        return f"{path}?{urlencode(fields)}" if fields else path

    def get(self, kind: str, name: str, deadline: Instant) -> ApiResponse:
        return self.request("GET", self.url(kind, name), deadline)

    def list(self, kind: str, selector: str, deadline: Instant) -> ApiResponse:
        return self.request("GET", self.url(kind, labelSelector=selector), deadline)

    def patch(
        self, kind: str, name: str, change: Object, deadline: Instant
    ) -> ApiResponse:
        return self.request("PATCH", self.url(kind, name), deadline, change)

    def create(self, kind: str, body: Object, deadline: Instant) -> ApiResponse:
        return self.request("POST", self.url(kind), deadline, body)

    def delete(self, kind: str, selector: str, deadline: Instant) -> None:
        self.request("DELETE", self.url(kind, labelSelector=selector), deadline)

    def request(
        self, method: str, url: str, deadline: Instant, body: Object | None = None
    ) -> ApiResponse:
        content = None if body is None else json.dumps(body).encode()

        def attempt(server: str, timeout: Seconds) -> HttpResponse:
            return self._send(method, server + url, content, timeout)

        try:
            result = self.failover.call(attempt, deadline, lambda: None)
        except DCSUnavailable:
            self.got_response = False
            raise
        self.got_response = True
        response = result.response
        text = response.body.decode("utf-8", "replace")
        return ApiResponse(
            response.status, parse_object(text), result.asked_at, result.is_first
        )

    def discover_servers(self, deadline: Instant) -> None:
        """Discover the API servers behind the `kubernetes` service if
        `bypass_api_service` is on.
        """
        self.failover.refresh_topology(self._list_servers, deadline)

    def _list_servers(self, server: str, timeout: Seconds) -> Any:
        url = f"{server}/api/v1/namespaces/default/endpoints/kubernetes"
        try:
            response = self._send("GET", url, None, timeout)
        except DCSDenied as error:
            if not self._is_discovery_denied:
                logger.warning(
                    "Disabled kubernetes.bypass_api_service until it is permitted: %s",
                    error,
                )
            self._is_discovery_denied = True
            raise
        urls = [
            f"https://{_host(address['ip'])}:{port['port']}"
            for subset in parse_object(response.body.decode()).get("subsets") or ()
            for address in subset.get("addresses") or ()
            for port in subset.get("ports") or ()
        ]
        return [{"clientURLs": urls}]

    def _send(
        self, method: str, url: str, body: bytes | None, timeout: Seconds
    ) -> HttpResponse:
        """Send one HTTP request. Raise ServerFailed for an error that is worth retrying."""
        headers = self.credentials.headers()
        if body is not None:
            headers["Content-Type"] = (
                MERGE_PATCH if method == "PATCH" else "application/json"
            )
        permission = (method == "DELETE", _collection(url))
        response = send(self.failover.client, method, url, timeout, body, headers)
        if response.status < 400 or response.status in (NOT_FOUND, CONFLICT):
            self._authorized.add(permission)
            return response
        error_body = parse_object(response.body.decode("utf-8", "replace"))
        reason = replace_surrogates(
            as_text(error_body.get("message")) or f"status {response.status}"
        )
        if response.status == UNPROCESSABLE:
            raise DCSDenied(f"kubernetes: {reason}")
        if response.status == 401:
            self.credentials.invalidate()
            raise ServerFailed(reason, may_be_applied=False)
        if response.status == 403:
            reason = f"{reason}: see the role of the service account"
            if permission in self._authorized:
                # An API server that has just started may not have loaded all
                # permissions yet.
                raise ServerFailed(reason, may_be_applied=False)
            raise DCSDenied(f"kubernetes: {reason}")
        may_be_applied = response.status != TOO_MANY_REQUESTS
        retry_after = parse_retry_after(response)
        if (
            retry_after
            or response.status in self.settings.retriable_statuses
            or not may_be_applied
            or response.status >= 500
        ):
            raise ServerFailed(
                reason, may_be_applied=may_be_applied, retry_after=retry_after
            )
        raise DCSUnavailable(f"kubernetes: {reason}")


def _collection(url: str) -> str:
    """Return the path of the collection that `url` refers to."""
    return "/".join(urlsplit(url).path.split("/")[:6])


def _host(address: str) -> str:
    return f"[{address}]" if ":" in address else address
