"""Commands for all DCS keys except the leader key.

The outcome of a write is `KeyWritten`, `KeyRefused` or `KeyUnconfirmed`, which
identifies the `key` and repeats the `request`. `deadline` is the time at which the
bridge must stop trying.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import (
    Command,
    Instant,
    JsonText,
    LogLine,
    MemberName,
    Seconds,
)
from regnal.messages.cluster import (
    FailsafeMember,
    FirstStandbys,
    HistoryLine,
    LeaderStatus,
    Revision,
    SyncState,
)
from regnal.messages.term_record import Term


class ReadCluster(Command):
    """Read all keys and emit `ClusterObserved`, even if nothing has changed."""

    kind: Literal["read_cluster"] = "read_cluster"
    deadline: Instant


class TouchMember(Command):
    """Write this member's key, which expires with its DCS session or after `ttl`."""

    kind: Literal["touch_member"] = "touch_member"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset({"deadline", "document"})
    member: MemberName
    ttl: Seconds
    document: JsonText
    """The value of the key, in a format that Patroni can read."""

    deadline: Instant


class TakeInitialize(Command):
    """Create the `initialize` key if it does not exist.

    The value is empty for a bootstrap. It is `system_identifier` if the cluster already
    exists and only its DCS keys are missing.
    """

    kind: Literal["take_initialize"] = "take_initialize"
    system_identifier: str = ""
    deadline: Instant


class ConfirmInitialize(Command):
    """Write the new cluster's system identifier to the empty `initialize` key that this
    member created, or to a key with the value `replacing`.
    """

    kind: Literal["confirm_initialize"] = "confirm_initialize"
    system_identifier: str
    replacing: str = ""
    deadline: Instant


class CancelInitialize(Command):
    """Remove this member's `initialize` key after a failed bootstrap, so that another
    member can try.
    """

    kind: Literal["cancel_initialize"] = "cancel_initialize"
    deadline: Instant


class WriteConfig(Command):
    """Write the dynamic configuration.

    If `if_revision` is a revision, the key must still have it. If it is `"absent"`, the
    key must not exist. If it is None, the write is unconditional.
    """

    kind: Literal["write_config"] = "write_config"
    document: JsonText
    if_revision: Revision | None
    deadline: Instant
    request: str | None = None


class WriteFailover(Command):
    """Write the `failover` key, or clear it if `leader`, `candidate` and `scheduled_at`
    are all None.
    """

    kind: Literal["write_failover"] = "write_failover"
    leader: MemberName | None
    candidate: MemberName | None
    scheduled_at: str | None
    if_revision: Revision | None
    deadline: Instant
    request: str | None = None


class WriteSync(Command):
    """Write the `sync` key. If `leader` is None, write the empty state."""

    kind: Literal["write_sync"] = "write_sync"
    leader: MemberName | None
    standbys: tuple[MemberName, ...]
    quorum: int
    if_revision: Revision | None
    """The revision that the key must still have, or None if the key must not exist."""

    deadline: Instant
    takeover_after: Seconds | None = None
    first_standbys: FirstStandbys | None = None
    """The initial synchronous standbys of a new leader. See `SyncState`."""

    term: Term | None = None
    purpose: Literal["claim", "give_back", "write_back"] | None = None
    """What the write does to the term, or None if it only changes the standbys."""

    @property
    def request(self) -> str:
        """Return the `request` in the outcome. Writers that expect the same revision differ in
        their purpose.
        """
        request = sync_request_id(self.if_revision)
        return request if self.purpose is None else f"{self.purpose}:{request}"

    def log_lines(self) -> Iterable[LogLine]:
        if self.purpose == "write_back":
            yield LogLine(
                "warning",
                "DCS has lost data, as after a restore from a backup; writing the last known "
                "sync key and configuration back",
            )

    def as_written(self, revision: Revision) -> SyncState:
        """Return the key as readers see it after this write."""
        return SyncState(
            leader=self.leader,
            standbys=self.standbys,
            quorum=self.quorum,
            revision=revision,
            takeover_after=self.takeover_after,
            first_standbys=self.first_standbys,
            term=self.term,
        )


class DeleteSync(Command):
    """Remove the `sync` key, because synchronous mode was turned off."""

    kind: Literal["delete_sync"] = "delete_sync"
    if_revision: Revision | None
    deadline: Instant


def sync_request_id(if_revision: Revision | None) -> str:
    """Return the `request` in the outcome of a write or deletion of the `sync` key.

    Two actors write that key. A snapshot can show one write before its outcome arrives,
    so the other actor may already be waiting for the outcome of the next write. The
    expected revision distinguishes the two.
    """
    return f"sync@{if_revision}"


class WriteHistory(Command):
    kind: Literal["write_history"] = "write_history"
    lines: tuple[HistoryLine, ...]
    deadline: Instant


class WriteStatus(Command):
    kind: Literal["write_status"] = "write_status"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset(
        {"deadline", "status.optime", "status.slots.*.lsn"}
    )
    status: LeaderStatus
    deadline: Instant


class WriteFailsafe(Command):
    kind: Literal["write_failsafe"] = "write_failsafe"
    members: tuple[FailsafeMember, ...]
    deadline: Instant


KeyCommand = (
    ReadCluster
    | TouchMember
    | TakeInitialize
    | ConfirmInitialize
    | CancelInitialize
    | WriteConfig
    | WriteFailover
    | WriteSync
    | DeleteSync
    | WriteHistory
    | WriteStatus
    | WriteFailsafe
)
