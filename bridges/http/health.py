"""The health checks that load balancers call (docs/wire-contract.md, section 4.2).

Start with CHECKS, which maps each path to the condition under which it returns 200. A
check never blocks or performs I/O. It is a pure function of the latest status snapshot,
the current time and the request parameters.
"""

import re
from collections.abc import Callable, Mapping
from urllib.parse import parse_qsl

from regnal.messages.base import Bytes, Instant
from regnal.messages.frozen import frozen
from regnal.messages.status import StatusSnapshot

MAXIMUM_PARAMETERS = 100
"""Maximum number of query parameters in one request."""

_SIZE = re.compile(
    r"\s*(?P<number>[-+]?(?:0x[0-9a-f]{1,15}|\d{1,18}(?:\.\d{1,9})?(?:e[-+]?\d)?))"
    r"\s*(?P<unit>B|kB|MB|GB|TB)?\s*",
    re.ASCII,
)
_UNITS = {"B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}


@frozen
class HealthParameters:
    """The parameters of a health check."""

    lag: Bytes | None = None
    """The maximum replication lag, or None for no limit if the parameter is missing or
    invalid.
    """

    tags: tuple[tuple[str, str], ...] = ()
    mode: str = "apply"
    """The LSN that /readiness compares: `apply` for the replayed LSN, or `write` for
    the received LSN.
    """

    replication_state: str | None = None
    """The required replication state, or None for any."""


NO_PARAMETERS = HealthParameters()


def parse_parameters(query: str) -> HealthParameters:
    """Parse a query string. Raise ValueError if it has too many parameters."""
    lag: Bytes | None = None
    mode = "apply"
    replication_state: str | None = None
    tags: list[tuple[str, str]] = []
    for name, value in parse_qsl(query, max_num_fields=MAXIMUM_PARAMETERS):
        if name == "lag":
            lag = parse_size(value)
        elif name == "mode":
            mode = value
        elif name == "replication_state":
            replication_state = value
        elif name.startswith("tag_"):
            tags.append((name.removeprefix("tag_"), value))
    return HealthParameters(lag, tuple(tags), mode, replication_state)


def parse_size(text: str) -> Bytes | None:
    """Parse a size such as `16kB` into bytes, or return None if it is invalid. Negative
    sizes are accepted.
    """
    match = _SIZE.fullmatch(text)
    if match is None:
        return None
    number = match["number"]
    value = int(number, 16) if "0x" in number else float(number)
    return int(value * _UNITS[match["unit"] or "B"])


@frozen
class HealthContext:
    """The inputs of a health check: the latest snapshot, the current time and the
    parameters.
    """

    snapshot: StatusSnapshot
    withdrawn: bool
    """True if `WithdrawPrimary` was received after the snapshot."""

    now: Instant
    parameters: HealthParameters = NO_PARAMETERS

    @property
    def holds_lock(self) -> bool:
        """True if this member's leader lease has not expired or been withdrawn."""
        return self.now < self.snapshot.leader_until and not self.withdrawn

    @property
    def role_decides(self) -> bool:
        """True if the cluster is paused and the DCS state is unknown, so the local role
        decides (PAUSE-14).
        """
        return self.snapshot.paused and not self.snapshot.store_known


def is_primary(context: HealthContext) -> bool:
    """Return True only if this member is allowed to accept writes and does (safety
    invariant 6).
    """
    snapshot = context.snapshot
    if snapshot.is_standby_cluster:
        return False
    if context.role_decides:
        return snapshot.paused_primary
    return context.holds_lock and snapshot.accepts_writes


def is_standby_leader(context: HealthContext) -> bool:
    snapshot = context.snapshot
    if not snapshot.is_standby_cluster:
        return False
    if context.role_decides:
        return snapshot.role == "standby_leader"
    return context.holds_lock and snapshot.role in ("replica", "standby_leader")


def is_leader(context: HealthContext) -> bool:
    if context.role_decides:
        return is_primary(context) or is_standby_leader(context)
    return context.holds_lock


def is_replica(context: HealthContext) -> bool:
    snapshot, parameters = context.snapshot, context.parameters
    required_state = parameters.replication_state
    return (
        snapshot.is_replica
        and snapshot.is_running
        and not snapshot.noloadbalance
        and (required_state is None or required_state == snapshot.replication_state)
        and lags_within(snapshot, snapshot.replayed_lsn, parameters.lag)
    )


def is_readable(context: HealthContext) -> bool:
    return is_primary(context) or is_standby_leader(context) or is_replica(context)


def is_synchronous(context: HealthContext) -> bool:
    snapshot = context.snapshot
    return snapshot.store_known and snapshot.is_synchronous and is_replica(context)


def is_asynchronous(context: HealthContext) -> bool:
    snapshot = context.snapshot
    listed = snapshot.is_synchronous or snapshot.is_quorum
    return snapshot.store_known and not listed and is_replica(context)


def is_quorum(context: HealthContext) -> bool:
    snapshot = context.snapshot
    return snapshot.store_known and snapshot.is_quorum and is_replica(context)


def is_readable_synchronously(context: HealthContext) -> bool:
    return (
        is_primary(context) or is_standby_leader(context) or is_synchronous(context)
    ) and context.snapshot.store_known


def is_readable_with_quorum(context: HealthContext) -> bool:
    return (
        is_primary(context) or is_standby_leader(context) or is_quorum(context)
    ) and context.snapshot.store_known


def is_healthy(context: HealthContext) -> bool:
    return context.snapshot.is_running


def is_unknown(context: HealthContext) -> bool:
    """Return False, so that an unknown path behaves like a failed check."""
    return False


def is_alive(context: HealthContext) -> bool:
    """Return True if the daemon's `loop_wait` cycle has run recently, or the cluster is
    paused (P-REST-07).
    """
    snapshot = context.snapshot
    if snapshot.paused:
        return True
    timeout = snapshot.ttl if snapshot.role == "primary" else 2 * snapshot.ttl
    return context.now - snapshot.heartbeat_at < timeout


def is_ready(context: HealthContext) -> bool:
    """Return True for the leader, or for a streaming replica within the lag limit
    (P-REST-08).
    """
    snapshot, parameters = context.snapshot, context.parameters
    if is_leader(context):
        return True
    if not snapshot.is_replica or not snapshot.is_running:
        return False
    if snapshot.replication_state != "streaming":
        return False
    limit = parameters.lag
    if limit is None:
        limit = snapshot.maximum_lag_on_failover
    lsn = snapshot.replayed_lsn
    if parameters.mode == "write":
        lsn = snapshot.received_lsn
    return lags_within(snapshot, lsn, limit)


def lags_within(snapshot: StatusSnapshot, lsn: int, limit: Bytes | None) -> bool:
    return limit is None or snapshot.leader_lsn <= lsn + limit


def has_tags(context: HealthContext) -> bool:
    """Return True if the member has every requested tag with the requested value
    (REST-10).
    """
    present = {(tag.name, tag.value) for tag in context.snapshot.tags}
    return all(tag in present for tag in context.parameters.tags)


Check = Callable[[HealthContext], bool]

CHECKS: Mapping[str, Check] = {
    "": is_primary,
    "primary": is_primary,
    "master": is_primary,
    "read-write": is_primary,
    "standby-leader": is_standby_leader,
    "standby_leader": is_standby_leader,
    "leader": is_leader,
    "replica": is_replica,
    "read-only": is_readable,
    "synchronous": is_synchronous,
    "sync": is_synchronous,
    "asynchronous": is_asynchronous,
    "async": is_asynchronous,
    "read-only-sync": is_readable_synchronously,
    "read-only-synchronous": is_readable_synchronously,
    "quorum": is_quorum,
    "read-only-quorum": is_readable_with_quorum,
    "health": is_healthy,
}
"""The health checks, keyed by the first path segment."""

UNTAGGED = (is_primary, is_standby_leader, is_leader)
"""Checks that ignore `tag_` parameters, because there is only one leader regardless of
its tags.
"""


def passes_check(name: str, context: HealthContext) -> bool:
    """Return True if the check `name` should return 200. An unknown check always fails."""
    check = CHECKS.get(name, is_unknown)
    if context.parameters.tags and check not in UNTAGGED and not has_tags(context):
        return False
    return check(context)
