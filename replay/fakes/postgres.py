"""The observable state of a simulated PostgreSQL server: its control file, status and
commit behavior.

The simulator mutates its servers, whereas the model checker compares immutable ones, so
each has its own server class. Both classes implement the `ServerModel` protocol defined
here.
"""

from collections.abc import Mapping
from typing import Literal, NamedTuple, Protocol

from regnal.messages.base import LSN, MemberName, Timeline
from regnal.messages.cluster import HistoryLine, Revision
from regnal.messages.postgres import (
    ControlData,
    PostgresStatus,
    SlotView,
    WalReceiver,
    WalSender,
)
from regnal.messages.synchronous_standby_names import (
    NO_STANDBYS,
    StandbyNames,
    parse_standby_names,
)

SYSTEM_IDENTIFIER = "7301234567890123456"
BYTES_PER_RECORD = 100


class ReplicationFence(NamedTuple):
    """A standby's commitment to receive no WAL from `leader` while the `sync` key has
    this revision.

    It is stored on disk, so it survives a restart of the daemon, the server or the
    host.
    """

    leader: MemberName
    revision: Revision
    lsn: LSN = 0
    """End of the standby's WAL, or 0 if the WAL receiver has not been stopped yet."""


def may_receive(promise: ReplicationFence | None) -> bool:
    """Return True if the standby can still receive WAL. The replication fence is stored
    first, and the WAL receiver is stopped afterwards.
    """
    return promise is None or not promise.lsn


class ServerModel(Protocol):
    """One server and its data directory."""

    @property
    def exists(self) -> bool: ...

    @property
    def system_identifier(self) -> str: ...

    @property
    def pid(self) -> int: ...

    @property
    def role(self) -> Literal["primary", "standby"]: ...

    @property
    def running(self) -> bool:
        """True if a postmaster process exists."""
        ...

    @property
    def starting(self) -> bool: ...

    @property
    def is_open(self) -> bool:
        """True if the server accepts connections."""
        ...

    @property
    def timeline(self) -> Timeline: ...

    @property
    def lsn(self) -> LSN:
        """End of the WAL on the server's disk."""
        ...

    @property
    def received_lsn(self) -> LSN | None:
        """The result of `pg_last_wal_receive_lsn()` on a standby.

        It is None after a start or a backend crash, until the standby streams again.
        """
        ...

    @property
    def replayed_lsn(self) -> LSN: ...

    @property
    def is_wal_end_read(self) -> bool:
        """True if the monitor has read the end of the WAL from disk since the server
        last started or exited.
        """
        ...

    @property
    def is_hung(self) -> bool:
        """True if the server's processes exist but are unresponsive, because they are
        suspended or blocked on disk I/O.
        """
        ...

    @property
    def history(self) -> tuple[HistoryLine, ...]:
        """The timeline history: the switch point of each earlier timeline."""
        ...

    @property
    def clean(self) -> bool:
        """True if the server was shut down cleanly."""
        ...

    @property
    def was_standby(self) -> bool: ...

    @property
    def upstream(self) -> MemberName | None: ...

    @property
    def streaming(self) -> bool: ...

    @property
    def is_reporting(self) -> bool:
        """True if the server is connected to its upstream although it has diverged from it (see
        `reports_from_old_timeline`)."""
        ...

    @property
    def slot_name(self) -> str | None: ...

    @property
    def synchronous_standby_names(self) -> str:
        """The value of `synchronous_standby_names` that backends and WAL senders see."""
        ...

    @property
    def commits_wait(self) -> bool:
        """True if commits wait for synchronous standbys.

        Only the checkpointer sets this flag, when it reloads
        `synchronous_standby_names`. It does not reload during an immediate checkpoint.
        """
        ...

    @property
    def confirmed_lsn(self) -> LSN:
        """Commits up to this position do not wait (see `compute_confirmed_lsn`); 0 after a restart."""
        ...


def may_fence_replication(server: ServerModel) -> bool:
    """Return True if the server is a standby that can promise to receive no more WAL.

    A standby that has not streamed since it started cannot, because it does not know
    where its WAL ends.
    """
    is_standby = server.is_open and server.role == "standby"
    return is_standby and server.received_lsn is not None


def build_control_data(server: ServerModel) -> ControlData | None:
    """Return what pg_controldata would report, or None if there is no data directory."""
    if not server.exists:
        return None
    if server.was_standby:
        state = "shut down in recovery" if server.clean else "in archive recovery"
    else:
        state = "shut down" if server.clean else "in production"
    return ControlData(
        system_identifier=server.system_identifier,
        state=state,
        timeline=server.timeline,
        checkpoint_lsn=server.lsn,
        redo_lsn=server.lsn,
        wal_log_hints=True,
        checksums=False,
    )


def build_status(
    server: ServerModel,
    standbys: Mapping[MemberName, ServerModel],
    slots: tuple[SlotView, ...] = (),
) -> PostgresStatus:
    """Return the status that the member's monitor observes. `standbys` are the servers
    connected to this one.
    """
    accepting = server.running and not server.starting
    process: Literal["absent", "starting", "accepting", "unresponsive"] = "absent"
    if server.running:
        process = "accepting" if accepting else "starting"
    if accepting and server.is_hung:
        process = "unresponsive"
    in_recovery = (server.role == "standby") if accepting else None
    reports_wal_end = accepting and (not in_recovery or server.received_lsn is not None)
    needs_disk_read = server.exists and not reports_wal_end
    receiver = WalReceiver(
        status="streaming",
        sender_host=server.upstream,
        sender_port=5432,
        slot_name=server.slot_name,
        latest_end_lsn=None,
    )
    return PostgresStatus(
        process=process,
        data_directory="valid" if server.exists else "missing",
        postmaster_pid=server.pid if server.running else None,
        server_version=150000,
        system_identifier=server.system_identifier if server.exists else None,
        in_recovery=in_recovery,
        timeline=server.timeline if accepting else 0,
        timeline_start=_timeline_start(server) if in_recovery is False else 0,
        write_lsn=server.lsn if in_recovery is False else None,
        received_lsn=server.received_lsn if in_recovery else None,
        replayed_lsn=server.replayed_lsn if in_recovery else None,
        disk_lsn=server.lsn if needs_disk_read and server.is_wal_end_read else None,
        disk_timeline=server.timeline
        if needs_disk_read and server.is_wal_end_read
        else 0,
        end_is_unknown=needs_disk_read and not server.is_wal_end_read,
        receiver=receiver if in_recovery and server.streaming else None,
        senders=_build_senders(server, standbys) if accepting else (),
        slots=slots if accepting else (),
        synchronous_standby_names=server.synchronous_standby_names,
        control=None if server.running else build_control_data(server),
        primary_conninfo_host=server.upstream,
        primary_conninfo_port="5432" if server.upstream else None,
    )


def _build_senders(
    server: ServerModel, standbys: Mapping[MemberName, ServerModel]
) -> tuple[WalSender, ...]:
    synchronous = get_standby_names(server).names
    return tuple(
        WalSender(
            pid=1,
            username="replicator",
            application_name=name,
            client_addr=None,
            state="streaming",
            sync_state="sync" if name.lower() in synchronous else "async",
            sync_priority=1 if name.lower() in synchronous else 0,
            write_lsn=reported_lsn(standby),
            flush_lsn=reported_lsn(standby),
            replay_lsn=standby.replayed_lsn,
            sent_lsn=_timeline_start(server) if standby.is_reporting else standby.lsn,
        )
        for name, standby in sorted(standbys.items())
    )


def _timeline_start(primary: ServerModel) -> LSN:
    return primary.history[-1].lsn if primary.timeline > 1 else 0


def reported_lsn(standby: ServerModel) -> LSN:
    """Return the position that a connected standby reports as flushed."""
    return standby.replayed_lsn if standby.is_reporting else standby.lsn


def get_standby_names(server: ServerModel) -> StandbyNames:
    """Return the parsed value of the server's `synchronous_standby_names`."""
    return parse_standby_names(server.synchronous_standby_names) or NO_STANDBYS


def get_awaited_standbys(server: ServerModel) -> StandbyNames:
    """Return the standbys that must confirm a commit before it is acknowledged."""
    return get_standby_names(server) if server.commits_wait else NO_STANDBYS


def is_acknowledged(server: ServerModel, standbys: Mapping[MemberName, bool]) -> bool:
    """Return True if a commit is acknowledged to the client.

    `standbys` maps each standby that streams from the server to whether it has the
    commit.
    """
    if not server.commits_wait:
        return True
    return _has_enough_confirmations(get_standby_names(server), standbys)


def reports_from_old_timeline(standby: ServerModel, source: ServerModel) -> bool:
    """Return True if `source` accepts a position report from a standby that has diverged.

    The standby requests its own timeline from the start of a WAL segment, which the new
    primary can serve up to the fork. It receives nothing of the new timeline, but it reports
    its replay position as flushed, and the report carries no timeline. The fork is assumed
    to lie in that segment, which is the worst case.
    """
    return source.role == "primary" and standby.timeline < source.timeline


def compute_confirmed_lsn(
    server: ServerModel, standbys: Mapping[MemberName, ServerModel]
) -> LSN:
    """Return `server.confirmed_lsn` after the connected standbys have reported.

    PostgreSQL keeps the highest position that enough synchronous standbys have reported.
    It does not lower it when they disconnect or when `synchronous_standby_names` changes.
    """
    required = get_standby_names(server)
    positions = {name: reported_lsn(standby) for name, standby in standbys.items()}
    confirmed = (
        lsn
        for lsn in positions.values()
        if _has_enough_confirmations(
            required, {name: at >= lsn for name, at in positions.items()}
        )
    )
    return max((server.confirmed_lsn, *confirmed))


def _has_enough_confirmations(
    required: StandbyNames, standbys: Mapping[MemberName, bool]
) -> bool:
    counted = [
        has_it
        for name, has_it in sorted(standbys.items())
        if required.everybody or name.lower() in required.names
    ]
    if not required.by_quorum:
        counted = counted[: required.count]
    # If the list was emptied, no standby can release a waiting commit; only the
    # checkpointer does.
    return sum(counted) >= max(1, required.count)
