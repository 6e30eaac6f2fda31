"""Abandon a request as soon as probes show that its server will not answer it.

A lost host closes no connection, so a request to it fails only at its timeout, which
takes seconds. A leader whose standby was on that host has less than a second to reach
the DCS (docs/safety.md).

When a response is late, all servers are therefore probed at once with a quorum read.
The request is abandoned in two cases:

- Another server answers its probe, and the request's own server does not.
- A probe shows a new Raft term. A request that was forwarded to the former leader of the
  DCS is then lost.

A DCS that is merely slow meets neither condition, and its request keeps its full
timeout. The request itself is never sent to two servers at once. An abandoned request
may still be applied, exactly like one that has timed out.

If no thread can be started, the request is sent without supervision.
"""

import math
import threading
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from regnal.bridges.threads import try_start_thread
from regnal.messages.base import Seconds

PROBE_AFTER: Seconds = 0.15
"""Minimum time without a response after which the servers are probed."""

PROBE_TOLERANCE: Seconds = 0.1
"""Time by which a working server may answer its probe later than twice the time that the
fastest server took.
"""

PROBE_RETRY_DELAY: Seconds = 0.1
"""Delay before a failed probe is repeated."""


class ServerProbe(NamedTuple):
    send: Callable[[str, Seconds], bool]
    """Send a quorum read to a server with a timeout, and return True if it succeeded."""

    term: Callable[[], int]
    """Return the highest Raft term seen in a response, or 0 if none is known."""


class RequestAbandoned(Exception):
    """The server is not expected to respond. It may have received the request."""

    def __init__(self, reason: str, responsive: frozenset[str]) -> None:
        """`responsive` holds the servers that answered their probes."""
        super().__init__(reason)
        self._responsive = responsive

    def responsive_first(self, servers: Sequence[str]) -> list[str]:
        """Return `servers` in the order in which to try them next."""
        return sorted(servers, key=lambda server: server not in self._responsive)


class SupervisedRequest[A]:
    """One request to one server. It runs in its own thread, which ends at the request's
    timeout even if the caller has abandoned it.
    """

    def __init__(self, server: str, servers: Sequence[str], probe: ServerProbe) -> None:
        """`servers` are all known servers, including `server`."""
        self._server = server
        self._servers = servers
        self._probe = probe
        self._term = probe.term()
        self._changed = threading.Condition()
        """Condition that protects the following attributes."""

        self._responses: list[A] = []
        self._error: BaseException | None = None
        self._is_over = False
        self._probe_times: dict[str, Seconds] = {}
        """Time from the start of probing until each server's first successful probe."""

    def run(
        self,
        attempt: Callable[[str, Seconds], A],
        timeout: Seconds,
        late_after: Seconds,
    ) -> A:
        """Return the response, or raise what `attempt` raises or RequestAbandoned.

        Probing starts after `late_after`, so that a slow DCS gets no additional load.
        """
        deadline = time.monotonic() + timeout
        if not try_start_thread("dcs-request", lambda: self._send(attempt, timeout)):
            return attempt(self._server, timeout)
        with self._changed:
            try:
                if not self._changed.wait_for(
                    self._has_ended, max(PROBE_AFTER, late_after)
                ):
                    self._supervise(deadline)
            finally:
                self._is_over = True
                self._changed.notify_all()
            if self._error is not None:
                raise self._error
            return self._responses[0]

    def _has_ended(self) -> bool:
        return bool(self._responses) or self._error is not None

    def _supervise(self, deadline: float) -> None:
        """Probe all servers, and wait until the request ends. Raises RequestAbandoned."""
        started_at = time.monotonic()
        if not all(
            self._start_probe(one, started_at, deadline) for one in self._servers
        ):
            # A server that is not probed must not be mistaken for one that does not answer.
            self._changed.wait_for(self._has_ended)
        while not self._has_ended():
            is_new_term = 0 < self._term < self._probe.term()
            if self._server in self._probe_times and not is_new_term:
                self._changed.wait()
                continue
            fastest = min(self._probe_times.values(), default=math.inf)
            # Probes that waited for an election say nothing about the servers' speed.
            allowed = fastest + (0.0 if is_new_term else fastest) + PROBE_TOLERANCE
            remaining = started_at + allowed - time.monotonic()
            if remaining <= 0:
                raise RequestAbandoned(
                    "no response, and the DCS has elected a new leader"
                    if is_new_term
                    else "no response, although another server responds",
                    frozenset(self._probe_times),
                )
            self._changed.wait(None if remaining == math.inf else remaining)

    def _send(self, attempt: Callable[[str, Seconds], A], timeout: Seconds) -> None:
        try:
            self._responses.append(attempt(self._server, timeout))
        except BaseException as error:  # noqa: BLE001 - raised again in the caller's thread
            self._error = error
        with self._changed:
            self._changed.notify_all()

    def _start_probe(self, server: str, started_at: float, deadline: float) -> bool:
        """Probe a server in a new thread. Return False if none could be started."""

        def probe_until_success() -> None:
            while (remaining := deadline - time.monotonic()) > 0:
                has_succeeded = self._probe.send(server, remaining)
                with self._changed:
                    if has_succeeded:
                        self._probe_times[server] = time.monotonic() - started_at
                        self._changed.notify_all()
                        return
                    if self._changed.wait_for(lambda: self._is_over, PROBE_RETRY_DELAY):
                        return

        return try_start_thread("dcs-probe", probe_until_success) is not None
