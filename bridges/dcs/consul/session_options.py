"""Choose the parameters of Consul sessions so that the leader key cannot expire before
its `ttl`.

Consul invalidates a session when its catalog node is removed or one of its checks
fails. An agent's node is removed when the agent leaves (as on `systemctl stop consul`),
and a dead server's node when autopilot cleans up. Both can happen long before the
primary on that host has stopped. Regnal's sessions therefore belong to a node that has
no agent, and expire only by TTL.

If the token does not permit that, a lock delay protects the leader key instead. Consul
would also apply it after an expiry, which doubles the failover time. The lease is
therefore measured by a second, shorter session on the same node: the timer. Removing
the node ends both sessions atomically, so a timer that has ended alone has expired.
Any member may then delete the leader key, which causes no lock delay.
"""

import logging
import re
from dataclasses import replace
from typing import Literal, NamedTuple

from regnal.bridges.dcs.consul.client import (
    SESSION_TTL_FACTOR,
    ConsulClient,
    SessionGone,
    SessionRejected,
)
from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from regnal.bridges.dcs.json_values import replace_surrogates
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

LEASE_NODE = "regnal-leases"
"""The catalog node shared by all clusters. Any member registers it if it is missing."""

MIN_SESSION_TTL: Seconds = 10.0
"""Consul's default minimum session TTL (`session_ttl_min`)."""

NO_DELAY: Seconds = 0.001
"""The lock delay used to mean "none". Consul would interpret 0 as its default of 15
seconds.
"""

MAX_LOCK_DELAY: Seconds = 60.0
"""The longest lock delay that Consul supports (`MaxLockDelay`)."""

TIMER_LEAD: Seconds = 10.0
"""Time by which the leader's session outlives its timer, so that a member can delete
the key.
"""

ATTEMPTS = 4
"""Maximum attempts to open a session. This allows retries for a missing node, a TTL
that is too short, and a node that is removed concurrently.
"""

TTL_REJECTED = re.compile(
    r"Session TTL.*?\[(?P<least>[^=\]]+)=", re.IGNORECASE | re.DOTALL
)

KeyKind = Literal["leader", "member"]


class RenewedSession(NamedTuple):
    session: str
    asked_at: Instant
    """Time from which the session is valid for the requested `ttl`."""

    timer: str | None = None
    """The session that measures the lease, if `session` has a lock delay."""


@frozen
class SessionOptions:
    ttl: Seconds
    """The TTL sent to Consul, which expires the session after SESSION_TTL_FACTOR times this
    duration.
    """

    node: str | None = LEASE_NODE
    """The session's catalog node, or None for the node of the contacted Consul agent.
    """

    checks: tuple[str, ...] = ()
    lock_delay: Seconds = NO_DELAY
    """Time during which a key cannot be acquired after its session was invalidated. It
    does not apply to a released key.
    """

    behavior: Literal["delete", "release"] = "delete"


class SessionOpener:
    """Opens the sessions for one key: the leader key or a member key."""

    def __init__(self, client: ConsulClient, name: str, kind: KeyKind) -> None:
        self._client = client
        self._name = name
        self._kind = kind

    def open(self, ttl: Seconds, deadline: Instant) -> RenewedSession:
        """Open a session whose key is deleted when it expires. Raise DCSUnavailable
        on failure.
        """
        options = SessionOptions(ttl / SESSION_TTL_FACTOR)
        checks = self._client.settings.checks
        if checks and self._kind == "member":
            return self._open(replace(options, node=None, checks=checks), deadline)
        try:
            return self._open(options, deadline)
        except DCSDenied as denial:
            return self._open_on_agent(options, ttl, denial, deadline)

    def _open_on_agent(
        self,
        options: SessionOptions,
        ttl: Seconds,
        denial: DCSDenied,
        deadline: Instant,
    ) -> RenewedSession:
        """Open a session on the Consul agent's catalog node, because the token has no
        access to the shared node.

        Such a session can be invalidated early. For the leader key, a lock delay of
        `ttl` then blocks other members for as long as the old leader may consider its
        lease valid.
        """
        if self._kind == "member":
            return self._open(replace(options, node=None), deadline)
        timer = self._open(replace(options, node=None, behavior="release"), deadline)
        try:
            # Consul may have required a longer TTL, and a load balancer may send the
            # next request to the agent of another node.
            granted = self._client.renew_session(timer.session, deadline).value
        except SessionGone as error:
            raise DCSUnavailable("consul: a new session has already ended") from error
        options = SessionOptions(
            parse_duration(granted["TTL"]) + TIMER_LEAD / SESSION_TTL_FACTOR,
            node=granted["Node"],
            lock_delay=min(ttl, MAX_LOCK_DELAY),
        )
        opened = self._open(options, deadline)
        logger.warning(
            "consul.token gives no access to the node %s (%s). If the leader's Consul "
            "agent leaves the catalog, the cluster has no leader for %.0f s. To avoid "
            "that, allow session:write and node:write on that node: see docs/stores.md",
            LEASE_NODE,
            denial,
            options.lock_delay,
        )
        return RenewedSession(opened.session, timer.asked_at, timer.session)

    def _open(self, options: SessionOptions, deadline: Instant) -> RenewedSession:
        for _ in range(ATTEMPTS):
            try:
                document = _document(self._name, options)
                opened = self._client.open_session(document, deadline)
                return RenewedSession(opened.value, opened.asked_at)
            except SessionRejected as rejection:
                reason = str(rejection)
            too_short = TTL_REJECTED.search(reason)
            # Consul rejects a TTL that is too long with the same message. A shorter
            # session would expire while the leader still relies on it.
            if (
                too_short
                and (least := parse_duration(too_short["least"])) > options.ttl
            ):
                options = replace(options, ttl=least)
            elif "missing node" in reason.lower() and options.node == LEASE_NODE:
                self._client.register_node(options.node, deadline)
            else:
                break
        raise DCSUnavailable(f"consul: {replace_surrogates(reason)}")


def _document(name: str, options: SessionOptions) -> dict[str, object]:
    document: dict[str, object] = {
        "Name": name,
        "TTL": f"{options.ttl:.3f}s",
        "Checks": list(options.checks),
        "LockDelay": f"{options.lock_delay:.3f}s",
        "Behavior": options.behavior,
    }
    return document | ({"Node": options.node} if options.node else {})


UNITS = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
}


def parse_duration(duration: str) -> Seconds:
    """Parse a Consul duration such as `1m30s`."""
    parts: list[tuple[str, str]] = re.findall(r"([\d.]+)(ns|us|µs|ms|s|m|h)", duration)
    return sum(float(number) * UNITS[unit] for number, unit in parts) or MIN_SESSION_TTL
