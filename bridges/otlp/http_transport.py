"""OTLP over HTTP: https://opentelemetry.io/docs/specs/otlp/#otlphttp."""

import gzip
from collections.abc import Mapping

import urllib3

from regnal.bridges.export import NotSent
from regnal.bridges.http_errors import describe_request_error, parse_retry_after
from regnal.bridges.http_pool import create_pool
from regnal.bridges.otlp.batch import Signal
from regnal.bridges.otlp.options import OtlpOptions
from regnal.bridges.otlp.sender import MAX_QUOTED_LENGTH, NO_RECEIVER, CollectorRejected
from regnal.bridges.tls_client import create_client_context
from regnal.messages.base import Bytes

CONTENT_TYPE = "application/x-protobuf"

MAX_RESPONSE_SIZE: Bytes = 64 * 1024

RETRYABLE = (429, 502, 503, 504)
"""The only error statuses that may be retried
(https://opentelemetry.io/docs/specs/otlp/#retryable-response-codes).
"""

REMEDIES: Mapping[int, str] = {
    401: "see otel.headers",
    403: "see otel.headers",
    404: "is otel.endpoint the base URL of an OTLP receiver?",
    405: "is otel.endpoint the base URL of an OTLP receiver?",
    415: "is otel.endpoint the base URL of an OTLP receiver?",
}


class HttpTransport:
    """The HTTP implementation of `regnal.bridges.otlp.sender.OtlpTransport`."""

    def __init__(self, options: OtlpOptions) -> None:
        self._options = options
        self._pool: urllib3.PoolManager | None = None

    def post(self, signal: Signal, body: bytes) -> bytes:
        """Send one request and return the response. Raise NotSent or CollectorRejected on
        failure.
        """
        options = self._options
        try:
            response = self._connections().request(
                "POST",
                f"{options.endpoint}/v1/{signal}",
                body=gzip.compress(body) if options.gzip else body,
                headers=self._headers(),
                redirect=False,
                preload_content=False,
            )
            content = response.read(MAX_RESPONSE_SIZE)
            if len(content) < MAX_RESPONSE_SIZE:
                response.release_conn()
            else:
                response.close()  # discard the rest
        except (urllib3.exceptions.HTTPError, OSError, ValueError) as error:
            why = describe_request_error(
                error, "otel.cafile, otel.certfile and otel.keyfile"
            )
            raise NotSent(f"{options.display_name}: {why}") from error
        self._check_response(response, content)
        return content if response.status == 200 else b""  # any 2xx is success

    def close(self) -> None:
        if self._pool is not None:
            self._pool.clear()

    def _check_response(
        self, response: urllib3.BaseHTTPResponse, content: bytes
    ) -> None:
        """Check the response. Raise NotSent for a retryable error, or CollectorRejected for any
        other.
        """
        status, collector = response.status, self._options.display_name
        is_otlp = response.headers.get("content-type", "").startswith(CONTENT_TYPE)
        if 200 <= status < 300:
            if status == 200 and content and not is_otlp:
                raise CollectorRejected(f"{collector}: {NO_RECEIVER}")
            return
        quoted = (
            ""
            if is_otlp
            else content[:MAX_QUOTED_LENGTH].decode(errors="replace").strip()
        )
        parts = [part for part in (quoted, REMEDIES.get(status)) if part]
        why = ": ".join((f"{collector} returned {status}", *parts))
        if status in RETRYABLE:
            raise NotSent(why, retry_after=parse_retry_after(response))
        raise CollectorRejected(why)

    def _connections(self) -> urllib3.PoolManager:
        """Return the connection pool, creating it if needed. Raise OSError if a file
        cannot be read.
        """
        if self._pool is None:
            options = self._options
            options.check_files()
            cafile = str(options.cafile) if options.cafile else None
            self._pool = create_pool(
                create_client_context(cafile),
                timeout=urllib3.Timeout(total=options.timeout),
                cert_file=str(options.certfile) if options.certfile else None,
                key_file=str(options.keyfile) if options.keyfile else None,
            )
        return self._pool

    def _headers(self) -> dict[str, str]:
        required = {"content-type": CONTENT_TYPE, "user-agent": "regnal"}
        if self._options.gzip:
            required["content-encoding"] = "gzip"
        return {**self._options.headers, **required}
