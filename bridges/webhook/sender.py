"""Post signed events to a webhook, and interpret its responses.

The signature follows https://www.standardwebhooks.com (version 1), so that its
libraries can verify it. It is the HMAC-SHA256 of `ID.TIMESTAMP.BODY`.
"""

import base64
import binascii
import hashlib
import hmac
import logging
from collections.abc import Callable
from contextvars import ContextVar
from pathlib import Path
from string import punctuation
from typing import NamedTuple
from urllib.parse import quote

import urllib3

from regnal.bridges.export import NotSent
from regnal.bridges.http_errors import describe_request_error, parse_retry_after
from regnal.bridges.http_pool import create_pool
from regnal.bridges.tls_client import create_client_context
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

CONTENT_TYPE = "application/cloudevents+json"

SECRET_PREFIX = "whsec_"  # noqa: S105 - the prefix of a base64 secret

RETRIABLE_STATUSES = (408, 425, 429)
"""Client error statuses that are temporary and may be retried."""

GONE = 410
"""The HTTP status by which a receiver unsubscribes, according to the Standard Webhooks
specification.
"""

MAX_QUOTED_LENGTH = 200
"""Maximum number of characters of a response quoted in an error message."""

_is_posting = ContextVar("is_posting", default=False)
# urllib3 logs the path of each request, which many receivers use as a secret token.
logging.getLogger("urllib3.connectionpool").addFilter(lambda _: not _is_posting.get())


@frozen
class WebhookOptions:
    """One entry of the `webhooks` list in the configuration."""

    name: str
    """A stable name that identifies the webhook's journal position and dead letter
    file.
    """

    url: str
    display_name: str
    """The URL's scheme and host, for use in messages. The path is omitted because it
    may be secret.
    """

    secret: str | None
    """The signing secret, or None to send events unsigned."""

    token: str | None
    """The token for the `Authorization: Bearer` header, if any."""

    patterns: tuple[str, ...]
    """Event name patterns, with `*` and `?`. If empty, all events are sent."""

    timeout: Seconds
    give_up_after: Seconds
    """Time after the receiver starts failing at which events become dead letters."""

    cafile: Path | None


class WebhookEvent(NamedTuple):
    """A serialized event and its ID."""

    id: str
    body: bytes


class WebhookRejected(Exception):
    """The receiver permanently rejected the event. The message gives the reason."""


class WebhookSender:
    """A webhook client for use by one thread."""

    def __init__(self, options: WebhookOptions, wall: Callable[[], float]) -> None:
        """`wall` returns the Unix time in seconds."""
        self._options = options
        self._wall = wall
        self._pool: urllib3.PoolManager | None = None
        self._is_gone = False

    def post(self, letter: WebhookEvent) -> None:
        """Post one event. Raise WebhookRejected if it is permanently rejected, or NotSent if it
        may be retried.
        """
        options = self._options
        if self._is_gone:
            raise WebhookRejected(
                f"webhook {options.display_name}: it returned {GONE}, so nothing more is sent "
                "until the daemon is restarted"
            )
        posting = _is_posting.set(True)
        try:
            response = self._connections().request(
                "POST",
                options.url,
                body=letter.body,
                headers=self._headers(letter),
                redirect=False,
            )
        except (urllib3.exceptions.HTTPError, OSError, ValueError) as error:
            raise NotSent(
                f"webhook {options.display_name}: {describe_request_error(error, 'cafile')}"
            ) from error
        finally:
            _is_posting.reset(posting)
        if 200 <= response.status < 300:
            return
        excerpt = response.data[:MAX_QUOTED_LENGTH].decode(errors="replace").strip()
        why = f"webhook {options.display_name}: it returned {response.status}" + (
            f": {excerpt}" if excerpt else ""
        )
        if response.status >= 500 or response.status in RETRIABLE_STATUSES:
            raise NotSent(why, retry_after=parse_retry_after(response))
        self._is_gone = response.status == GONE
        raise WebhookRejected(why)

    def close(self) -> None:
        if self._pool is not None:
            self._pool.clear()

    def _connections(self) -> urllib3.PoolManager:
        """Return the connection pool, creating it if needed. Raise OSError if `cafile`
        cannot be read.
        """
        if self._pool is None:
            cafile = self._options.cafile
            if cafile is not None and not cafile.is_file():
                raise OSError(f"{cafile} does not exist (cafile)")
            self._pool = create_pool(
                create_client_context(str(cafile) if cafile else None),
                timeout=self._options.timeout,
            )
        return self._pool

    def _headers(self, letter: WebhookEvent) -> dict[str, str]:
        timestamp = str(int(self._wall()))
        # An ID can contain a member's name. Dots separate the signed fields.
        ident = quote(letter.id, safe=punctuation).replace(".", "%2E")
        headers = {
            "content-type": CONTENT_TYPE,
            "user-agent": "regnal",
            "webhook-id": ident,
            "webhook-timestamp": timestamp,
        }
        if self._options.secret is not None:
            headers["webhook-signature"] = signature(
                self._options.secret, ident, timestamp, letter.body
            )
        if self._options.token is not None:
            headers["authorization"] = f"Bearer {self._options.token}"
        return headers


def signature(secret: str, ident: str, timestamp: str, body: bytes) -> str:
    """Return the `webhook-signature` header, which holds one or more space-separated
    signatures.

    A receiver should compare each with `hmac.compare_digest`, and reject a timestamp
    that is too old.
    """
    covered = f"{ident}.{timestamp}.".encode() + body
    digests = [hmac.new(key, covered, hashlib.sha256).digest() for key in _keys(secret)]
    return " ".join(f"v1,{base64.b64encode(digest).decode()}" for digest in digests)


def _keys(secret: str) -> list[bytes]:
    """Return the signing keys for `secret`.

    Standard Webhooks libraries decode any secret as base64, with or without the prefix.
    Other receivers use an unprefixed secret literally, so an ambiguous secret yields
    both keys.
    """
    try:
        decoded = base64.b64decode(secret.removeprefix(SECRET_PREFIX), validate=True)
    except binascii.Error:
        return [secret.encode()]
    if secret.startswith(SECRET_PREFIX):
        return [decoded]
    return [secret.encode(), decoded]
