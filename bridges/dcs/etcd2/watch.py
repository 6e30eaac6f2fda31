"""The watch feed for etcd API v2. The watch loop is in `etcd.watch`.

The stream is opened at the current index, and all keys are read once it is established.
This avoids watching from an index that etcd has discarded: it retains only the last
1000 changes of the whole key space (errors 400 and 401).
"""

import math
from typing import Any
from urllib.parse import quote

from regnal.bridges.dcs.etcd2.cache import Etcd2Cache
from regnal.bridges.dcs.etcd2.client import Etcd2Client
from regnal.bridges.dcs.etcd2.protocol import MalformedResponse, parse_event
from regnal.bridges.dcs.http.line_stream import LineStream, StreamEnded
from regnal.bridges.dcs.keys import KeySnapshot
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

STREAM_QUERY = "wait=true&recursive=true&stream=true"
"""Query for a continuous event stream. python-etcd sends a new request for each event
and misses the events in between.
"""


class Etcd2Feed:
    def __init__(self, client: Etcd2Client, prefix: str, clock: Clock) -> None:
        self._client = client
        self._prefix = prefix
        self._cache = Etcd2Cache()
        self._clock = clock
        self._reported = self._cache.snapshot
        """The snapshot that was last reported."""

    @property
    def snapshot(self) -> KeySnapshot:
        self._reported = self._cache.snapshot
        return self._reported

    @property
    def confirmed_at(self) -> Instant:
        return -math.inf

    def read(self, deadline: Instant) -> KeySnapshot:
        tree = self._client.read_prefix(self._prefix, deadline)
        return self._cache.load(tree, self._clock())

    def read_all(self, deadline: Instant) -> None:
        self._cache.reset_index()
        self.read(deadline)

    def open(self, stream: LineStream, server: str, timeout: Seconds) -> None:
        failover = self._client.failover
        headers = {
            "User-Agent": failover.user_agent_header,
            **self._client.servers.headers,
        }
        url = f"{server}/v2/keys{quote(self._prefix, errors='replace')}?{STREAM_QUERY}"
        stream.open(failover.context, url, None, headers, timeout)

    def on_started(self, deadline: Instant) -> bool:
        known = self._cache.snapshot.position
        if self.read(deadline).position.revision < known.revision:
            raise StreamEnded("the server is behind the last read")
        self._cache.reset_lag()
        return self._has_changed()

    def apply(self, line: Any) -> bool:
        try:
            change = parse_event(line)
        except MalformedResponse as error:
            raise StreamEnded(str(error)) from error
        self._cache.apply(change)
        return self._has_changed()

    def probe(self, deadline: Instant) -> None:
        self._client.probe(self._prefix, deadline)

    def is_lagging(self, now: Instant) -> bool:
        return self._cache.is_lagging(now)

    def on_stopped(self) -> None:
        # The cache needs no invalidation, because every read updates it.
        self._client.servers.reset_verification()

    def _has_changed(self) -> bool:
        """Return True if the cache differs from the last report, including changes that
        other threads have read.
        """
        return self._cache.snapshot.keys != self._reported.keys
