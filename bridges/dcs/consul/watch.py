"""Watch a cluster's keys in Consul with blocking queries."""

import logging
import random
import threading
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, urlencode

from regnal.bridges.dcs.consul.client import (
    ConsulClient,
    ConsulKey,
    ConsulSnapshot,
    parse_raw_keys,
)
from regnal.bridges.dcs.http.line_stream import LineStream, StreamEnded
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.json_values import as_unsigned
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock
from regnal.messages.base import Seconds

logger = logging.getLogger(__name__)

BLOCKING_QUERY_WAIT: Seconds = 15.0
"""How long Consul holds a blocking query if nothing changes. A query that is never
answered hides changes for this long, so the time is less than the minimum `ttl`.
"""

GRACE: Seconds = max(BLOCKING_QUERY_WAIT / 15, 1.0)
"""Extra time allowed for the response, because Consul adds up to 1/16 of the wait time
as jitter.
"""

POLL_INTERVAL: Seconds = 0.5

MIN_BACKOFF: Seconds = 0.2
MAX_BACKOFF: Seconds = 2.0
"""Upper limit of the randomized exponential backoff after failed queries, which
protects a Consul agent whose servers are electing a leader.
"""


class ConsulWatch:
    def __init__(
        self,
        client: ConsulClient,
        prefix: str,
        clock: Clock,
        timeout: ReadTimeout | None = None,
    ) -> None:
        self._timeout = timeout or ReadTimeout()
        self._read_duration: Seconds = 0.0
        """Duration of the last plain read, by which a blocking query may also be late."""

        self._client = client
        self._prefix = prefix
        self._clock = clock
        self._lock = threading.Lock()
        self._stream: LineStream | None = None
        self._closing = threading.Event()

    def run(self, report: Callable[[ConsulSnapshot], None]) -> None:
        """Report all keys now and after each change, until `close` is called.

        Raise DCSUnavailable if the Consul agent does not respond.
        """
        reported: tuple[ConsulKey, ...] | None = None
        tree: ConsulSnapshot | None = None
        backoff = MIN_BACKOFF
        while not self._closing.is_set():
            if tree is None:
                asked_at = self._clock()
                try:
                    deadline = asked_at + self._timeout.seconds
                    tree = self._client.read_cluster(self._prefix, deadline, "default")
                except DCSUnavailable:
                    if self._closing.is_set():
                        return
                    raise
                self._read_duration = self._clock() - asked_at
            self._timeout.on_response()
            if tree.nodes != reported:
                reported = tree.nodes
                report(tree)
            try:
                tree = self._wait_for_change(tree.wait_index)
                backoff = MIN_BACKOFF
            except (StreamEnded, OSError) as error:
                tree = None
                if not self._closing.is_set():
                    logger.info("The Consul watch was interrupted: %s", error)
                self._closing.wait(backoff * random.uniform(0.5, 1))  # noqa: S311
                backoff = min(2 * backoff, MAX_BACKOFF)

    def close(self) -> None:
        self._closing.set()
        with self._lock:
            if self._stream is not None:
                self._stream.interrupt()

    def _wait_for_change(self, index: int) -> ConsulSnapshot | None:
        """Return all keys after the next change or the query's timeout, or None if they
        must be read again.
        """
        stream = LineStream()
        try:
            with self._lock:
                self._stream = stream
            if self._closing.is_set():
                return None
            self._send_query(stream, index)
            response = self._read_response(stream)
            found = as_unsigned(stream.headers.get("x-consul-index"))
            if not found:
                raise StreamEnded("the response has no index")
            # A plain read tells whether missing keys are only hidden by ACLs, and
            # resets an index that has decreased.
            if not response or found < index:
                return None
            return ConsulSnapshot(parse_raw_keys(response), found)
        finally:
            with self._lock:
                self._stream = None
            stream.close()

    def _send_query(self, stream: LineStream, index: int) -> None:
        settings, failover = self._client.settings, self._client.failover
        fields = {
            "recurse": "1",
            "index": str(index),
            "wait": f"{BLOCKING_QUERY_WAIT:.0f}s",
        }
        if settings.datacenter:
            fields["dc"] = settings.datacenter
        path = quote(self._prefix, safe="/:", errors="replace")
        url = f"{settings.servers[0]}/v1/kv/{path}?{urlencode(fields)}"
        headers = {"User-Agent": failover.user_agent_header, **self._client.headers}
        stream.open(
            failover.context,
            url,
            None,
            headers,
            self._timeout.seconds,
        )

    def _read_response(self, stream: LineStream) -> Any:
        """Wait for the complete response. Return None if there are no keys."""
        deadline = self._clock() + BLOCKING_QUERY_WAIT + GRACE + self._read_duration
        lines: list[Any] = []
        while not stream.is_complete:
            if self._clock() > deadline:
                raise StreamEnded("the Consul agent did not respond")
            try:
                lines += stream.read(POLL_INTERVAL)
            except StreamEnded:
                if not stream.is_complete:
                    raise
        return lines[0] if lines else None
