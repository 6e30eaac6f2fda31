"""Public events about the reporting member's PostgreSQL server."""

from typing import ClassVar

from regnal.events.base import Event, EventName
from regnal.messages.base import LSN, Bytes, Timeline


class PostgresCrashed(Event):
    """The postmaster exited without a clean shutdown, and the daemon was not stopping it. This includes each start that fails."""

    name: ClassVar[EventName] = "postgres.crashed"
    pid: int
    exit_status: int | None = None
    """The exit status, or null if it is unavailable."""

    signal: int | None = None
    out_of_memory: bool | None = None
    """True if the kernel's OOM killer terminated the server, or null if unknown."""

    role: str | None = None
    """The member's last published role, or null if unknown."""


class PostgresPromoted(Event):
    """PostgreSQL was promoted and accepts writes on a new timeline."""

    name: ClassVar[EventName] = "postgres.promoted"
    timeline: Timeline
    lsn: LSN
    conn_url: str | None = None
    """Connection URL of the server, without a password, or null if unknown."""


class PostgresDiverged(Event):
    """This member has WAL that the leader lacks. Those changes leave the cluster when the
    member is rewound or reinitialized.
    """

    name: ClassVar[EventName] = "postgres.diverged"
    timeline: Timeline
    """This member's timeline."""

    lsn: LSN
    leader_timeline: Timeline
    switch_lsn: LSN | None = None
    """The LSN at which the leader's history forked from this member's."""

    lost_commits: int | None = None
    """Number of transactions that exist only on this member, or null if they could not
    be counted.
    """

    lost_wal_bytes: Bytes | None = None
    kept_wal_directory: str | None = None
    """The directory on the member's host to which that WAL is copied before an automatic rewind
    or rebuild, or null if it has no commit.
    """


class PostgresRewound(Event):
    """pg_rewind has rewound this member's data directory to the point of divergence
    from the leader.
    """

    name: ClassVar[EventName] = "postgres.rewound"


class PostgresRebuilt(Event):
    """This member's data directory was recreated from another member or from a backup."""

    name: ClassVar[EventName] = "postgres.rebuilt"
    method: str
    """The method from `create_replica_methods` that was used."""


class PostgresOperationFailed(Event):
    """A PostgreSQL operation of the daemon failed."""

    name: ClassVar[EventName] = "postgres.operation_failed"
    operation: str
    """The operation, such as `start_postgres`, `promote_postgres` or `rewind_postgres`."""

    code: str
    """The reason code. See docs/contracts.md."""

    reason: str


class SynchronousStandbysChanged(Event):
    """The leader's `synchronous_standby_names` has changed."""

    name: ClassVar[EventName] = "synchronous_standbys.changed"
    names: str
    """The new value of `synchronous_standby_names`. Empty if commits wait for no
    standby.
    """

    previous: str | None = None
    """The previous value, or null if unknown."""


class SlotChanged(Event):
    """A replication slot was created, copied, altered or dropped on the leader."""

    name: ClassVar[EventName] = "slot.changed"
    slot: str
    change: str
    """`created`, `dropped`, `copied` or `altered`."""


class SlotRefused(Event):
    """The leader could not change a replication slot."""

    name: ClassVar[EventName] = "slot.refused"
    slot: str
    change: str
    error: str
