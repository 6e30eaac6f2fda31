"""The watch feed for etcd API v3. The watch loop is in `etcd.watch`."""

from typing import Any

from regnal.bridges.dcs.etcd3.cache import (
    WatchCache,
    WatchEvent,
    header_position,
    to_stored_keys,
)
from regnal.bridges.dcs.etcd3.client import Etcd3Client
from regnal.bridges.dcs.etcd3.protocol import (
    Remedy,
    encode_base64,
    find_error,
    parse_header,
    parse_key_value,
    parse_key_values,
    prefix_range,
    range_end,
    remedy_for,
)
from regnal.bridges.dcs.etcd3.transport import unwrap_result
from regnal.bridges.dcs.http.line_stream import LineStream, StreamEnded
from regnal.bridges.dcs.interface import DCSDenied
from regnal.bridges.dcs.keys import KeySnapshot
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds


class Etcd3Feed:
    def __init__(self, client: Etcd3Client, prefix: str, clock: Clock) -> None:
        self._client = client
        self._prefix = prefix
        self._clock = clock
        self.cache = WatchCache()
        self._watched_since = 0
        """The revision after which the watch must deliver changes."""

    @property
    def snapshot(self) -> KeySnapshot:
        return self.cache.snapshot

    @property
    def confirmed_at(self) -> Instant:
        return self.cache.confirmed_at

    def read(self, deadline: Instant) -> KeySnapshot:
        # The gateway's reads are linearizable by default.
        response = self._client.call("/kv/range", prefix_range(self._prefix), deadline)
        found = parse_key_values(response.body)
        self.cache.compare(found, response.header.revision, self._clock())
        return KeySnapshot(to_stored_keys(found), header_position(response.header))

    def read_all(self, deadline: Instant) -> None:
        response = self._client.call("/kv/range", prefix_range(self._prefix), deadline)
        self.cache.load(parse_key_values(response.body), response.header)

    def open(self, stream: LineStream, server: str, timeout: Seconds) -> None:
        self._watched_since = self.cache.revision
        request = {
            "create_request": {
                "key": encode_base64(self._prefix),
                "range_end": encode_base64(range_end(self._prefix)),
                "start_revision": str(self._watched_since + 1),
            }
        }
        failover, servers = self._client.failover, self._client.servers
        headers = {
            "Content-Type": "application/json",
            "User-Agent": failover.user_agent_header,
        }
        token = servers.token(server, timeout)
        if token:
            headers["Authorization"] = token
        url = f"{server}{servers.api_prefix(server, timeout)}/watch"
        stream.open(failover.context, url, request, headers, timeout)

    def on_started(self, _: Instant) -> bool:
        """Return False, because the stream also delivers the changes made since the
        initial read.
        """
        return False

    def apply(self, line: Any) -> bool:
        error = find_error(line) if isinstance(line, dict) and "error" in line else None
        result = unwrap_result(line) if isinstance(line, dict) else {}
        if error is None and result.get("canceled"):
            error = str(result.get("cancel_reason") or "the watch was cancelled")
        if error is not None:
            self._raise_for_error(error)
        revision = parse_header(result).revision
        if result.get("created") and 0 < revision < self._watched_since:
            # The server would accept the watch but send nothing until it reached that
            # revision.
            raise StreamEnded("the server is behind the last read")
        events = result.get("events")
        changes = [
            WatchEvent(key, event.get("type") == "DELETE")
            for event in (events if isinstance(events, list) else ())
            if isinstance(event, dict)
            and (key := parse_key_value(event.get("kv"))) is not None
        ]
        self.cache.apply(changes, revision)
        return bool(changes)

    def probe(self, deadline: Instant) -> None:
        """Read all keys, which also reveals a change that the stream has omitted."""
        self.read(deadline)

    def is_lagging(self, now: Instant) -> bool:
        return self.cache.is_lagging(now)

    def on_stopped(self) -> None:
        self.cache.mark_stale()
        self._client.servers.reset_verification()

    def _raise_for_error(self, error: str) -> None:
        match remedy_for(200, error):
            case Remedy.LOGIN:
                self._client.servers.discard_token()
            case Remedy.DENIED:
                section = self._client.failover.settings.section
                raise DCSDenied(f"{section}: {error}")
            case Remedy.NODE | Remedy.COMPACTED | Remedy.LEASE_GONE:
                pass
        raise StreamEnded(error)
