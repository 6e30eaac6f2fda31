"""An HTTP request, as the handlers receive it."""

from dataclasses import dataclass, field

from regnal.messages.base import Bytes

SAFE_METHODS = ("GET", "HEAD", "OPTIONS")
"""The methods that change nothing. Their bodies are discarded."""


@dataclass(slots=True)
class HttpRequest:
    """A complete HTTP request."""

    method: str = ""
    target: str = ""
    """The path and query, exactly as sent."""

    headers: dict[str, str] = field(default_factory=dict)
    """Headers by lowercase name. If a name is repeated, the last value wins."""

    body: bytes = b""
    size: Bytes = 0
    """The size of the target, the headers and the buffered part of the body."""

    keep_alive: bool = False
    address: str = ""
    """The client's IP address."""

    server_address: str = ""
    """The local IP address at which the request arrived."""

    is_local: bool = False
    """True if the client is on this host."""

    has_certificate: bool = False
    """True if the client presented a certificate that was verified."""

    ends_with_client: bool = False
    """True if the request is canceled when the client closes its half of the
    connection. This is set for expensive or long-polling requests whose result only the
    client needs.
    """
