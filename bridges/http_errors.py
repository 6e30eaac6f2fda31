"""Describe failed HTTP requests for the administrator, and parse retry delays."""

from collections.abc import Mapping
from http.client import BadStatusLine, RemoteDisconnected
from typing import Protocol

import urllib3

from regnal.bridges.error_text import describe_exception, without_errno
from regnal.messages.base import Seconds


class HasHeaders(Protocol):
    @property
    def headers(self) -> Mapping[str, str]: ...


def parse_retry_after(response: HasHeaders) -> Seconds:
    """Return the delay in the `Retry-After` header (seconds or a date), or 0 if it is
    missing or invalid.
    """
    text = urllib3.HTTPHeaderDict(response.headers).get("retry-after", "0")
    try:
        return urllib3.Retry().parse_retry_after(text)
    except urllib3.exceptions.InvalidHeader, ValueError, OverflowError:
        return 0.0


def describe_request_error(error: Exception, cafile: str) -> str:
    """Describe a request error without urllib3's object representations or the URL.

    `cafile` is the name of the option that configures the CA certificates.
    """
    while isinstance(error, urllib3.exceptions.MaxRetryError) and error.reason:
        error = error.reason
    if isinstance(error, urllib3.exceptions.NameResolutionError):
        return "could not resolve the host name"
    if isinstance(error, urllib3.exceptions.NewConnectionError):  # also a TimeoutError
        return without_errno(str(error.__cause__ or "could not connect"))
    if isinstance(error, urllib3.exceptions.TimeoutError):
        return "the request timed out"
    if isinstance(error, urllib3.exceptions.ProtocolError):
        return _describe_protocol_error(error.args[-1])
    if isinstance(error, urllib3.exceptions.SSLError):
        if "WRONG_VERSION_NUMBER" in str(error):
            return "the server does not use TLS on this port; try http:// instead of https://"
        return (
            f"a TLS certificate was rejected: {describe_exception(error)}; see {cafile}"
        )
    return describe_exception(error)


def _describe_protocol_error(why: object) -> str:
    """Describe a protocol error without quoting the received data, which could contain
    anything.
    """
    if isinstance(why, BadStatusLine) and not isinstance(why, RemoteDisconnected):
        return "the response is not HTTP/1.1; check that the port is correct"
    if isinstance(why, ConnectionError):  # includes RemoteDisconnected
        return (
            "the server closed the connection; it may require TLS (https://) or a "
            "trusted client certificate"
        )
    return "the response is malformed"
