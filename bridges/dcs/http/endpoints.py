"""Choose the order in which the servers of a DCS are tried.

The server that responded last comes first. It is followed by the servers that etcd
reports as its members (the topology), and then by the configured servers, in case the
whole topology has moved.
"""

import random
import threading
from collections.abc import Callable, Iterable
from urllib.parse import urlsplit

from regnal.bridges.own_addresses import is_this_host
from regnal.messages.base import Seconds

MEMBER_REFRESH_INTERVAL: Seconds = 15.0
"""Interval for refreshing the etcd member list. All members can be replaced one by one
within a minute. A client connected to the last of them would notice nothing until that
one disappeared, and would then know no valid server.
"""


class Endpoints:
    """Thread-safe list of base URLs, in the order in which to try them."""

    def __init__(self, configured: Iterable[str] = ()) -> None:
        self._lock = threading.Lock()
        self._configured = _shuffled(configured)
        self._topology: tuple[str, ...] = ()
        self._current: str | None = None
        self.on_request: Callable[[], None] = lambda: None
        """A callback invoked after each request to a server, whether it succeeded or
        failed.
        """

    @property
    def current(self) -> str | None:
        """The server that responded last, or None if it has failed since."""
        with self._lock:
            return self._current

    @property
    def configured(self) -> tuple[str, ...]:
        with self._lock:
            return self._configured

    def is_member(self, url: str) -> bool:
        """Return True if etcd has reported `url` as one of its members."""
        with self._lock:
            return url in self._topology

    def in_order(self) -> tuple[str, ...]:
        """Return each known server once, in the order in which to try them."""
        with self._lock:
            first = (self._current,) if self._current else ()
            return _distinct((*first, *self._topology, *self._configured))

    def configure(self, urls: Iterable[str]) -> None:
        """Replace the configured servers after a new DNS lookup or a configuration
        change.
        """
        with self._lock:
            self._configured = _shuffled(urls)

    def update_topology(self, urls: Iterable[str]) -> None:
        """Store the topology that etcd reported, unless it is empty."""
        with self._lock:
            topology = _distinct(urls)
            if set(topology) != set(self._topology) and topology:
                self._topology = _shuffled(topology)

    def record_response(self, url: str) -> None:
        with self._lock:
            self._current = url
        self.on_request()

    def record_failure(self, url: str) -> None:
        """Move `url` to the end of the order."""
        with self._lock:
            if self._current == url:
                self._current = None
            for name in ("_topology", "_configured"):
                urls: tuple[str, ...] = getattr(self, name)
                if url in urls:
                    others = tuple(each for each in urls if each != url)
                    setattr(self, name, (*others, url))
        self.on_request()


def _distinct(urls: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(urls))


def _shuffled(urls: Iterable[str]) -> tuple[str, ...]:
    """Shuffle the URLs so that the members of a cluster do not all use the same server.

    One on this host comes first. It is not lost with another member's host, which is when
    requests are most urgent.
    """
    distinct = _distinct(urls)
    shuffled = random.sample(distinct, len(distinct))
    return tuple(sorted(shuffled, key=_is_remote))


def _is_remote(url: str) -> bool:
    try:
        return not is_this_host(urlsplit(url).hostname or "")
    except ValueError:  # A server has advertised an invalid URL.
        return True
