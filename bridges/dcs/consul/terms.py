"""On which terms our sessions are opened, so that a lock lasts as long as it says.

A session ends with its node of Consul's catalogue, and with its checks.  The node of an
agent goes when the agent leaves, which `systemctl stop consul` brings about, and that of
a dead server when autopilot cleans up: often long before the leader beside it has stopped.
So our sessions belong to a node that no agent has, and end by their time alone.
"""

import logging
import re
from dataclasses import replace
from typing import Literal

from regnal.bridges.dcs.consul.client import (
    RENEWED_FOR,
    ConsulClient,
    Reply,
    SessionRefused,
)
from regnal.bridges.dcs.contract import StoreDenied, StoreUnavailable
from regnal.bridges.dcs.json_values import clean
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

NODE = "regnal-leases"
"""In Consul's catalogue, one for all clusters; whoever misses it registers it."""

SHORTEST_SESSION: Seconds = 10.0
"""Unless Consul is configured otherwise (`session_ttl_min`)."""

NO_DELAY: Seconds = 0.001
"""Consul takes 0 for its default, which is 15 s."""

LONGEST_DELAY: Seconds = 60.0
"""That Consul knows (`MaxLockDelay`)."""

ATTEMPTS = 4
"""To open a session: one that says that the node is missing, one that the time is too
short, and one for a node that somebody removed at that moment."""

TTL_REFUSED = re.compile(
    r"Session TTL.*?\[(?P<least>[^=\]]+)=", re.IGNORECASE | re.DOTALL
)

KeyKind = Literal["leader", "member"]


@frozen
class Terms:
    ttl: Seconds
    """As Consul has it, which ends a session after RENEWED_FOR times as long."""

    node: str | None = NODE
    """None: that of the agent that we ask."""

    checks: tuple[str, ...] = ()
    lock_delay: Seconds = NO_DELAY
    """So long nobody gets a key whose session has ended.  One that was released is free
    at once."""


class SessionOpener:
    """For the sessions of one key, the leader's or a member's."""

    def __init__(self, client: ConsulClient, name: str, kind: KeyKind) -> None:
        self._client = client
        self._name = name
        self._kind = kind

    def open(self, ttl: Seconds, deadline: Instant) -> Reply[str]:
        """Its key goes with it.  Raises StoreUnavailable."""
        terms = Terms(ttl / RENEWED_FOR)
        checks = self._client.settings.checks
        if checks and self._kind == "member":
            return self._open(replace(terms, node=None, checks=checks), deadline)
        try:
            return self._open(terms, deadline)
        except StoreDenied as denial:
            return self._open_on_agent(terms, ttl, denial, deadline)

    def _open_on_agent(
        self, terms: Terms, ttl: Seconds, denial: StoreDenied, deadline: Instant
    ) -> Reply[str]:
        """The token may not use our node.  Then the lock is kept for as long as its
        holder may believe in it, from the moment on at which the session ends."""
        if self._kind == "member":
            return self._open(replace(terms, node=None), deadline)
        if ttl > LONGEST_DELAY:
            raise StoreDenied(
                f"{denial}.  Without the node {NODE} no lock can last for a ttl above "
                f"{LONGEST_DELAY:.0f} s: see docs/stores.md"
            ) from denial
        opened = self._open(replace(terms, node=None, lock_delay=ttl), deadline)
        logger.warning(
            "consul.token gives no access to the node %s (%s), so that the leader's lock "
            "ends with Consul's agent on this host.  For safety's sake nobody gets it for "
            "another %.0f s then, nor when this host is lost.  Allow session:write and "
            "node:write on that node: see docs/stores.md",
            NODE,
            denial,
            ttl,
        )
        return opened

    def _open(self, terms: Terms, deadline: Instant) -> Reply[str]:
        for _ in range(ATTEMPTS):
            try:
                return self._client.open_session(_document(self._name, terms), deadline)
            except SessionRefused as refusal:
                reason = str(refusal)
            too_short = TTL_REFUSED.search(reason)
            if too_short is not None:
                terms = replace(terms, ttl=seconds_of(too_short["least"]))
            elif "missing node" in reason.lower() and terms.node is not None:
                self._client.register_node(terms.node, deadline)
            else:
                break
        raise StoreUnavailable(f"consul: {clean(reason)}")


def _document(name: str, terms: Terms) -> dict[str, object]:
    document: dict[str, object] = {
        "Name": name,
        "TTL": f"{terms.ttl:.3f}s",
        "Checks": list(terms.checks),
        "LockDelay": f"{terms.lock_delay:.3f}s",
        "Behavior": "delete",
    }
    return document | ({"Node": terms.node} if terms.node else {})


UNITS = {
    "ns": 1e-9,
    "us": 1e-6,
    "µs": 1e-6,
    "ms": 1e-3,
    "s": 1.0,
    "m": 60.0,
    "h": 3600.0,
}


def seconds_of(duration: str) -> Seconds:
    """From `1m30s`, as Consul writes it."""
    parts: list[tuple[str, str]] = re.findall(r"([\d.]+)(ns|us|µs|ms|s|m|h)", duration)
    return (
        sum(float(number) * UNITS[unit] for number, unit in parts) or SHORTEST_SESSION
    )
