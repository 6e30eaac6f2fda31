"""A client for the event stream of one member's REST API."""

import json
import math
import threading
import time
from collections.abc import Iterator, Mapping
from itertools import takewhile
from typing import Any
from urllib.parse import urlencode

import urllib3

from regnal.bridges.http.member_pools import (
    ACCESS_REMEDIES,
    MemberPools,
    NoMemberResponse,
    describe_error,
)
from regnal.messages.base import Instant, Seconds

READ_TIMEOUT: Seconds = 30.0
"""Read timeout. A member sends keepalives more often than this."""

MAX_LINE_LENGTH = 4 * 1024 * 1024

MAX_AGE_DIGITS = 9
"""The number of digits that a member accepts in an age such as `250ms`."""

Document = dict[str, Any]


class AccessDenied(NoMemberResponse):
    """The member responded with status 401 or 403."""


def listener_clock() -> Instant:
    """Return a monotonic time that includes the periods of a suspended host."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class MemberListener:
    """A reader of one member's events that can resume after a disconnection."""

    def __init__(
        self,
        base: str,
        pools: MemberPools,
        *,
        since: str | None,
        follow: bool,
        started_at: Instant | None = None,
    ) -> None:
        """`base` is `http(s)://host:port`, and `since` is the start time.

        If `since` is None and `follow` is False, read all events. When following, read
        those after `started_at` (see `listener_clock`) or else after the first attempt
        to connect.
        """
        self.base = base
        self._pools = pools
        self._follow = follow
        self._since = since
        self._started_at = started_at
        self._last_event_id: str | None = None
        self.is_connected = threading.Event()
        """Set once the member has accepted the request."""

    def events(self, stop: threading.Event | None = None) -> Iterator[Document]:
        """Yield events until the connection closes or `stop` is set. Call again to
        resume. Raise NoMemberResponse on failure.
        """
        headers = {"Accept": "text/event-stream"}
        parameters = {"follow": "true" if self._follow else "false"}
        if self._last_event_id is not None:
            headers["Last-Event-ID"] = self._last_event_id
        elif self._since is not None:
            parameters["since"] = self._since
        elif self._follow and self._started_at is not None:
            # An age, unlike a time, does not depend on the clocks being synchronized.
            parameters["since"] = _format_age(listener_clock() - self._started_at)
        else:
            self._started_at = listener_clock()
        url = f"{self.base}/events?{urlencode(parameters)}"
        response = self._pools.request(
            "GET", url, read_timeout=READ_TIMEOUT, headers=headers
        )
        try:
            if response.status != 200:
                raise _build_error(response)
            self.is_connected.set()
            lines = takewhile(
                lambda _: stop is None or not stop.is_set(), read_lines(response)
            )
            for fields in parse_frames(lines):
                yield json.loads(fields["data"])
                # Advance only after the consumer has processed the event.
                self._last_event_id = fields.get("id", self._last_event_id)
        except (urllib3.exceptions.HTTPError, OSError) as error:
            raise NoMemberResponse(describe_error(error)) from error
        except (ValueError, KeyError) as error:
            raise NoMemberResponse(f"received an invalid event: {error}") from error
        finally:
            response.close()


def parse_frames(lines: Iterator[str]) -> Iterator[Mapping[str, str]]:
    """Parse lines into server-sent events, skipping comments."""
    fields: dict[str, str] = {}
    for line in lines:
        if not line:
            if fields:
                yield fields
            fields = {}
        elif not line.startswith(":"):
            name, _, value = line.partition(":")
            fields[name] = value.removeprefix(" ")


def read_lines(response: urllib3.BaseHTTPResponse) -> Iterator[str]:
    """Yield each line as soon as it arrives, without its newline. Raise ValueError if a
    line is too long.
    """
    rest = b""
    while chunk := response.read1(65536):
        *complete, rest = (rest + chunk).split(b"\n")
        for line in complete:
            yield line.decode(errors="replace")
        if len(rest) > MAX_LINE_LENGTH:
            raise ValueError("a line is too long")


def _format_age(age: Seconds) -> str:
    milliseconds = str(math.ceil(age * 1000))
    is_short = len(milliseconds) <= MAX_AGE_DIGITS
    return f"{milliseconds}ms" if is_short else f"{math.ceil(age)}s"


def _build_error(response: urllib3.BaseHTTPResponse) -> NoMemberResponse:
    body = response.read(200).decode(errors="replace").strip()
    if response.status == 404:
        return NoMemberResponse("it has no event stream: it runs Patroni")
    text = f"it returned {response.status}: {body}"
    if response.status in ACCESS_REMEDIES:
        return AccessDenied(f"{text}; {ACCESS_REMEDIES[response.status]}")
    return NoMemberResponse(text)
