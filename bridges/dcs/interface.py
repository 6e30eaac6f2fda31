"""The interface that every DCS backend implements to read, watch and write a cluster's
keys.

A request has three possible results: success, rejection or unknown. Success and
rejection are returned. If no response arrives before `deadline`, the method raises
`DCSUnavailable`, and the request may or may not have been applied. Until the
deadline, each method retries what can be retried, on all endpoints.

All methods are thread-safe.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol, runtime_checkable

from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    FailsafeMember,
    FirstStandbys,
    HistoryLine,
    LeaderStatus,
    Revision,
)
from regnal.messages.contacts import DCSServers
from regnal.messages.term_record import Term

EXPIRED_IN_QUEUE = "the deadline passed in the queue"
"""The error of a command that was never sent. It is no evidence that the DCS has failed,
because a stalled daemon or a slow journal disk has the same effect.
"""


class DCSUnavailable(Exception):
    """The DCS did not respond in time. The request may or may not have been applied."""

    is_denied = False
    """True if the DCS rejected the credentials or permissions."""


class DCSDenied(DCSUnavailable):
    """The DCS rejected the credentials or permissions. Retrying cannot succeed until an
    administrator fixes the cause.
    """

    is_denied = True


class DCSUnsupported(DCSDenied):
    """The servers do not support the configured protocol. The message gives the remedy."""

    is_denied = False


class DCSMisconfigured(Exception):
    """The DCS section of the configuration is invalid. The message names the option and
    the remedy.
    """


class LeaseResult(NamedTuple):
    """The result of an operation on the leader key."""

    granted: bool
    holder: MemberName | None
    """The current holder of the key, or None if the key is free or the holder is
    unknown.
    """

    asked_at: Instant
    """Time at which the answered request was sent. The `ttl` is counted from this time."""

    shortened_to: Seconds | None = None
    """The TTL that the DCS granted, or None if it granted at least the requested one."""


class KeyResult(NamedTuple):
    """The result of an operation on a key other than the leader key."""

    written: bool
    """True if the key now has the desired state, regardless of who wrote it."""

    revision: Revision | None = None
    """The key's revision, or None if it is unknown or the key no longer exists."""

    is_cached: bool = False
    """True if no request was sent, because the key was last seen in the desired state."""

    warning: str | None = None
    """What the DCS has rejected besides the key, such as the registration of a service."""


class FailoverDraft(NamedTuple):
    """A value to write to the `failover` key. If all fields are None, the request is
    cleared.
    """

    leader: MemberName | None
    candidate: MemberName | None
    scheduled_at: str | None


class SyncDraft(NamedTuple):
    """A value to write to the `sync` key. If `leader` is None, it is the empty state."""

    leader: MemberName | None
    standbys: tuple[MemberName, ...]
    quorum: int
    takeover_after: Seconds | None = None
    """Time after which standbys may replace an unresponsive leader, or None if they
    must wait for the lease to expire.
    """

    first_standbys: FirstStandbys | None = None
    term: Term | None = None


class DCSReader(Protocol):
    """Read-only access to the keys of one cluster in a DCS."""

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        """Return a snapshot of all keys.

        If `consistent` is true, the snapshot is current and confirmed by a quorum of
        DCS servers. Otherwise, it may come from the cache of a running watch.
        """
        ...

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        """Call `report` from this thread with the current snapshot, and again after
        each change.

        Return after `close`. Raise DCSUnavailable if the connection is lost; the
        caller then calls this method again and receives a new initial snapshot.
        """
        ...

    def close(self) -> None:
        """Interrupt `watch` and all waiting calls. This is thread-safe and idempotent."""
        ...


class DCS(DCSReader, Protocol):
    """Read and write access to the keys of one cluster in a DCS."""

    def connect(self, deadline: Instant) -> None:
        """Make the initial connection.

        Raise DCSDenied if the credentials are rejected, in which case a daemon should
        exit. Raise DCSUnavailable if no server responds, in which case a daemon
        should continue, because every method connects on demand.
        """
        ...

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        """Set `members/<member>` to `document`, to expire `ttl` from now."""
        ...

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        """Write `member` to the leader key if the key is free or already holds that
        name.
        """
        ...

    def renew_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        """Renew the leader key if it holds the name `member`. Never create the key."""
        ...

    def release_leader(
        self, member: MemberName, status: LeaderStatus | None, deadline: Instant
    ) -> None:
        """Write `status` and delete the leader key, if the key holds the name `member`.

        Where the backend allows it, `status` is written only under that condition, and
        a delayed request must not release a lease held by a later session of this
        member.
        """
        ...

    def hand_over_leader(
        self,
        member: MemberName,
        to: MemberName,
        status: LeaderStatus,
        ttl: Seconds,
        deadline: Instant,
    ) -> LeaseResult:
        """Replace `member` with `to` in the leader key and write `status`, in one
        operation.

        On success, the key stays bound to this member's session, so it expires unless
        `to` acquires it. A delayed request is subject to the same rule as in
        `release_leader`.
        """
        ...

    def withdraw_hand_over(
        self, member: MemberName, to: MemberName, deadline: Instant
    ) -> LeaseResult:
        """Delete the leader key if it is unchanged since this member handed it over to
        `to`.
        """
        ...

    def take_initialize(self, value: str, deadline: Instant) -> KeyResult:
        """Create `initialize` with `value` if the key does not exist.

        Also raise DCSUnavailable if it is impossible to determine whether this call
        created the key.
        """
        ...

    def confirm_initialize(
        self, value: str, deadline: Instant, replacing: str = ""
    ) -> KeyResult:
        """Write `initialize` if it is absent or has the value `replacing`. Also succeed if it
        already has `value`.
        """
        ...

    def cancel_initialize(self, deadline: Instant) -> KeyResult:
        """Delete `initialize` if it is empty."""
        ...

    def write_config(
        self, document: JsonText, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        """Write `config` if it has `if_revision`.

        "absent" requires that the key does not exist. None makes the write
        unconditional.
        """
        ...

    def write_failover(
        self, draft: FailoverDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        """Write `failover` if it has `if_revision`, or unconditionally if that is None."""
        ...

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        """Write `sync` if it has `if_revision`, or if it is absent when that is None.

        A successful write gives the key a new revision even if its value is unchanged.
        The leader relies on this to cancel an earlier write that may still be in
        flight, and to invalidate takeover votes that name the previous revision.
        """
        ...

    def delete_sync(self, if_revision: Revision | None, deadline: Instant) -> KeyResult:
        """Delete `sync` if it has `if_revision`, or unconditionally if that is None.

        A missing key counts as success.
        """
        ...

    def write_history(
        self, lines: tuple[HistoryLine, ...], deadline: Instant
    ) -> KeyResult: ...

    def write_status(
        self, status: LeaderStatus, include_optime: bool, deadline: Instant
    ) -> KeyResult:
        """Write `status` and, if requested, also `optime/leader`, which Patroni
        versions before 2.1 read.
        """
        ...

    def write_failsafe(
        self, members: tuple[FailsafeMember, ...], deadline: Instant
    ) -> KeyResult: ...

    def list_scopes(self, deadline: Instant) -> set[str]:
        """Return the names of all clusters in this cluster's namespace that have an
        `initialize` or a `config` key.
        """
        ...

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        """Return a current snapshot of each Citus group of this scope that has a key, in the
        order of their numbers. The snapshots have no position.
        """
        ...

    def delete_cluster(self, deadline: Instant) -> None:
        """Remove every key of the cluster."""
        ...


@runtime_checkable
class TakeoverDCS(Protocol):
    """A DCS backend that can change `leader` and `sync` atomically.

    `regnal.configuration.dcs_types` records which backends can.
    """

    def take_over_leader(
        self,
        member: MemberName,
        leader: MemberName,
        sync_revision: Revision,
        ttl: Seconds,
        deadline: Instant,
        term: Term | None = None,
    ) -> LeaseResult:
        """Replace `leader` with `member` in the leader key, and make `member` the only
        name in `sync`, with the record `term`.

        Succeed only if the leader key names `leader` and `sync` has `sync_revision`. As
        with `write_sync`, `sync` gets a new revision even if its value is unchanged.
        """
        ...


@runtime_checkable
class KeySharingDCS(Protocol):
    """A DCS backend that keeps the secret that signs heartbeats."""

    def share_cluster_key(self, proposed: str, deadline: Instant) -> str | None:
        """Create `cluster_key` with the value `proposed` unless it exists.

        Return the stored value, or None if the key was deleted meanwhile.  It is a secret.
        """
        ...


@runtime_checkable
class InspectableDCS(Protocol):
    """A DCS backend that can tell which of its servers work."""

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        """Return all voting servers, or None if the DCS does not tell. `timeout` applies to
        each request. A server's failure does not affect the other methods.
        """
        ...


@runtime_checkable
class AlarmDCS(Protocol):
    """A DCS backend whose servers can reject all writes while they still answer reads."""

    def find_write_blocker(self, deadline: Instant) -> str | None:
        """Return why the DCS rejects writes and the remedy, or None if it reports no such
        state.
        """
        ...


@runtime_checkable
class ReconfigurableDCS(DCS, Protocol):
    """A DCS backend that can apply changes to some of its options at run time."""

    def reconfigure(self, options: Mapping[str, Any]) -> None:
        """Apply `options`, the complete DCS section, in which options that cannot be
        reloaded have their old values.

        If the options are invalid, raise DCSMisconfigured and change nothing.
        """
        ...
