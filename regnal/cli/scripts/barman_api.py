"""Client for pg-backup-api, the REST API of a remote Barman host.

One request starts an operation, and the client then polls until the operation finishes.
"""

import json
import logging
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote

import urllib3
from urllib3.exceptions import (
    ConnectTimeoutError,
    HTTPError,
    NewConnectionError,
    SSLError,
)

from regnal.bridges.error_text import describe_exception
from regnal.bridges.http_pool import create_pool
from regnal.bridges.tls_client import create_client_context
from regnal.messages.base import Seconds

logger = logging.getLogger(__name__)

REQUEST_TIMEOUT = urllib3.Timeout(connect=10.0, read=60.0)


class BackupApiUnavailable(Exception):
    """The API is unreachable or reports that it is unhealthy."""


class NoUsableResponse(Exception):
    """The API passed its health check but then returned no usable response."""


class _RetryableError(NoUsableResponse):
    """A failed request that is safe to retry."""


class RetryPolicy(NamedTuple):
    """The retry policy for failed API requests."""

    attempts: int
    delay: Seconds


class BackupApi:
    def __init__(
        self,
        url: str,
        cert_file: str | None,
        key_file: str | None,
        retry_policy: RetryPolicy,
    ) -> None:
        self._url = (url if "://" in url else f"http://{url}").rstrip("/")
        self._retry_policy = retry_policy
        self._pool = create_pool(
            create_client_context(),
            cert_file=cert_file,
            key_file=key_file,
            timeout=REQUEST_TIMEOUT,
        )

    def check(self) -> None:
        """Raise BackupApiUnavailable unless the API reports that it is healthy."""
        try:
            body = self._with_retries(lambda: self._get("/status"))
        except NoUsableResponse as error:
            raise BackupApiUnavailable(str(error)) from error
        if body != "OK":
            raise BackupApiUnavailable(f"{self._url}/status: {body!r}")

    def run_operation(
        self, server: str, operation: Mapping[str, Any], poll_interval: Seconds
    ) -> bool:
        """Run an operation on a Barman server, wait for it, and return True if it
        succeeded.

        Raise `NoUsableResponse` if the result cannot be determined.
        """
        operations = f"/servers/{quote(server, safe='')}/operations"
        operation_id = self._with_retries(lambda: self._start(operations, operation))
        logger.info("Barman has started the operation %s.", operation_id)
        path = f"{operations}/{quote(operation_id, safe='')}"
        while (
            status := self._with_retries(lambda: self._status(path))
        ) == "IN_PROGRESS":
            time.sleep(poll_interval)
        return status == "DONE"

    def _start(self, path: str, operation: Mapping[str, Any]) -> str:
        """Start the operation and return its ID.

        The request is retried only if it cannot have reached the server, because two
        concurrent restores into one directory would corrupt each other.
        """
        try:
            response = self._pool.request("POST", self._url + path, json=operation)
        except (NewConnectionError, ConnectTimeoutError) as error:
            raise _RetryableError(
                f"{self._url}{path}: {describe_exception(error)}"
            ) from error
        except HTTPError as error:
            raise NoUsableResponse(
                f"{self._url}{path}: {describe_exception(error)}"
            ) from error
        body = _decode_body(response)
        operation_id = body.get("operation_id") if isinstance(body, dict) else None
        if not isinstance(operation_id, str):
            text = f"{self._url}{path}: HTTP {response.status}, {body!r}"
            raise NoUsableResponse(text)
        return operation_id

    def _status(self, path: str) -> str:
        body = self._get(path)
        status = body.get("status") if isinstance(body, dict) else None
        if status not in ("IN_PROGRESS", "DONE", "FAILED"):
            raise _RetryableError(f"{self._url}{path}: {body!r}")
        return str(status)

    def _get(self, path: str) -> Any:
        try:
            return _decode_body(self._pool.request("GET", self._url + path))
        except SSLError as error:  # a retry would get the same certificate
            raise NoUsableResponse(
                f"{self._url}{path}: {describe_exception(error)}"
            ) from error
        except HTTPError as error:
            raise _RetryableError(
                f"{self._url}{path}: {describe_exception(error)}"
            ) from error

    def _with_retries[Result](self, attempt: Callable[[], Result]) -> Result:
        for _ in range(self._retry_policy.attempts - 1):
            try:
                return attempt()
            except _RetryableError as error:
                logger.warning("%s; retrying", error)
                time.sleep(self._retry_policy.delay)
        return attempt()


def _decode_body(response: urllib3.BaseHTTPResponse) -> Any:
    """Return the decoded JSON body. If the body is not JSON, such as a proxy's error
    page, return its first 200 bytes as text.
    """
    try:
        return json.loads(response.data)
    except ValueError:
        return response.data[:200].decode(errors="replace")
