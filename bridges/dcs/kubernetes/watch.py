"""Watch a cluster in Kubernetes: list its pods and key objects, then follow their
changes.

A stream can stay open but deliver nothing, for example behind a proxy or from a frozen
server. The objects of an idle stream are therefore listed again, and the streams are
reopened if the list differs.
"""

import logging
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from regnal.bridges.dcs.http.line_stream import (
    LineStream,
    StreamEnded,
    wait_for_any,
)
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.kubernetes.client import KubernetesClient
from regnal.bridges.dcs.kubernetes.objects import ObjectNames, name_of, version_of
from regnal.bridges.dcs.kubernetes.resource_versions import (
    KnownObjects,
    NewestObjects,
    ObjectList,
    version_number,
)
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.http_errors import parse_retry_after
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

logger = logging.getLogger(__name__)

POLL_INTERVAL: Seconds = 0.5

IDLE_PROBE_AFTER: Seconds = 15.0
"""Idle time after which the stream of the key objects is checked. With the default
`loop_wait`, the leader's renewals arrive more often.
"""

PODS_IDLE_PROBE_AFTER: Seconds = 30.0
"""Idle time after which the stream of the pods is checked. It is longer, because the
pods of an idle cluster do not change.
"""

RETRY_DELAY: Seconds = 1.0
"""Delay after a broken stream or a failed list request, which protects a struggling API
server.
"""

STREAM_LIFETIME = "300"
"""Lifetime of a watch stream in seconds, after which the server closes it so that dead
streams do not linger.
"""


class KubernetesWatch:
    def __init__(
        self,
        client: KubernetesClient,
        names: ObjectNames,
        lease_expires_at: Callable[[], Instant | None],
        clock: Clock,
        timeout: ReadTimeout,
    ) -> None:
        """`lease_expires_at` returns the lease's expiry time. Expiry must be reported,
        although it causes no event.
        """
        self._client = client
        self._names = names
        self._lease_expires_at = lease_expires_at
        self._clock = clock
        self._timeout = timeout
        self._idle_limits = {
            names.kind: IDLE_PROBE_AFTER,
            "pods": PODS_IDLE_PROBE_AFTER,
        }
        self._list_again_at: Instant = clock()
        """Earliest time for the next list request, which is expensive for a struggling
        API server.
        """

        self._newest = NewestObjects()
        self._lock = threading.Lock()
        self._streams: list[LineStream] = []
        self._closing = threading.Event()

    def run(self, report: Callable[[KnownObjects], None]) -> None:
        """Report all objects now, after each change and when the lease expires, until
        `close` is called.

        Raise DCSUnavailable if no server responds.
        """
        self._closing.wait(self._list_again_at - self._clock())
        while not self._closing.is_set():
            try:
                found = self._list(self._idle_limits)
                listed_at = self._clock()
                report(found)
                self._follow(found, listed_at, report)
            except DCSUnavailable:
                if self._closing.is_set():
                    return
                self._list_again_at = self._clock() + RETRY_DELAY
                raise
            except (StreamEnded, OSError) as error:
                if not self._closing.is_set():
                    logger.info("The Kubernetes watch was interrupted: %s", error)
            self._closing.wait(RETRY_DELAY)

    def read_all(self, deadline: Instant) -> KnownObjects:
        """List all objects with quorum consistency."""
        return self._list(self._idle_limits, deadline)

    def close(self) -> None:
        self._closing.set()
        with self._lock:
            for stream in self._streams:
                stream.interrupt()

    def _list(
        self, kinds: Iterable[str], deadline: Instant | None = None
    ) -> KnownObjects:
        """List the objects of `kinds` and return all known objects. Without a deadline,
        each request gets the full read timeout.
        """
        before, found = self._newest.known, {}
        for kind in kinds:
            until = (
                self._clock() + self._timeout.seconds if deadline is None else deadline
            )
            response = self._client.list(kind, self._names.selector, until)
            items = response.body.get("items") or ()
            version = version_number(version_of(response.body))
            found[kind] = ObjectList({name_of(item): item for item in items}, version)
        return self._newest.merge(found, before)

    def _follow(
        self,
        found: KnownObjects,
        listed_at: Instant,
        report: Callable[[KnownObjects], None],
    ) -> None:
        streams = {kind: LineStream() for kind in found.kinds}
        try:
            for kind, stream in streams.items():
                self._open(stream, kind, str(found.kinds[kind].version))
            with self._lock:
                self._streams = list(streams.values())
            self._receive(streams, dict(found.kinds), listed_at, report)
        finally:
            with self._lock:
                self._streams = []
            for stream in streams.values():
                stream.close()
            # A server that rejected a stream may ask for more than the usual delay.
            requested = max(parse_retry_after(stream) for stream in streams.values())
            self._closing.wait(min(requested, self._timeout.seconds) - RETRY_DELAY)

    def _receive(
        self,
        streams: Mapping[str, LineStream],
        delivered: dict[str, ObjectList],
        listed_at: Instant,
        report: Callable[[KnownObjects], None],
    ) -> None:
        """Report the events until `close`. Raise StreamEnded if a stream has a gap."""
        confirmed_at = dict.fromkeys(streams, listed_at)
        while not self._closing.is_set():
            due_at, due_kind = min(
                (self._check_due_at(kind, at), kind)
                for kind, at in confirmed_at.items()
            )
            wait_for_any(streams.values(), min(POLL_INTERVAL, due_at - self._clock()))
            events = [
                (kind, event)
                for kind, stream in streams.items()
                for event in stream.read(0.0)
            ]
            now = self._clock()
            for kind, event in events:
                delivered[kind] = _apply_event(delivered[kind], event)
                if event["type"] != "BOOKMARK":
                    confirmed_at[kind] = now
            if events:
                self._newest.merge(delivered, KnownObjects({}))
            if confirmed_at[due_kind] < due_at <= now:
                current = self._list([due_kind])
                confirmed_at[due_kind] = self._clock()
                report(current)
                if _versions(current.kinds[due_kind]) != _versions(delivered[due_kind]):
                    raise StreamEnded("the server did not deliver a change")
            elif events:
                report(self._newest.known)
            if max(confirmed_at.values()) >= now:
                self._timeout.on_response()

    def _check_due_at(self, kind: str, confirmed_at: Instant) -> Instant:
        """Return the time at which to list `kind` again, if its stream stays idle.

        The key objects are also listed before the lease is reported as expired, because
        the stream may have withheld the renewals.
        """
        idle_until = confirmed_at + self._idle_limits[kind]
        expires_at = self._lease_expires_at() if kind == self._names.kind else None
        if expires_at is None or expires_at <= confirmed_at:
            return idle_until
        return min(idle_until, expires_at)

    def _open(self, stream: LineStream, kind: str, version: str) -> None:
        failover = self._client.failover
        server = failover.endpoints.current or self._client.settings.servers[0]
        url = self._client.url(
            kind,
            watch="true",
            allowWatchBookmarks="true",
            labelSelector=self._names.selector,
            resourceVersion=version,
            timeoutSeconds=STREAM_LIFETIME,
        )
        headers = {
            "User-Agent": failover.user_agent_header,
            **self._client.credentials.headers(),
        }
        stream.open(
            failover.context,
            server + url,
            None,
            headers,
            self._timeout.seconds,
        )


def _versions(listed: ObjectList) -> Mapping[str, str | None]:
    return {name: version_of(found) for name, found in listed.objects.items()}


def _apply_event(listed: ObjectList, event: Any) -> ObjectList:
    """Apply a watch event. Raise StreamEnded if all objects must be listed again."""
    kind = event.get("type") if isinstance(event, dict) else None
    changed = event.get("object") if isinstance(event, dict) else None
    if kind not in ("ADDED", "MODIFIED", "DELETED", "BOOKMARK") or not changed:
        raise StreamEnded(f"the server cannot continue the watch: {changed}")
    objects = listed.objects
    if kind != "BOOKMARK":
        name = name_of(changed)
        objects = {each: found for each, found in objects.items() if each != name}
        objects |= {} if kind == "DELETED" else {name: changed}
    return ObjectList(objects, max(listed.version, version_number(version_of(changed))))
