"""The state of the takeover actor on a standby."""

from regnal.actors.facts import Facts
from regnal.actors.shared.cross_site import REMOTE_MODES
from regnal.actors.shared.sites import site_of
from regnal.messages.base import LSN, Instant, MemberName, Timeline
from regnal.messages.cluster import Revision, SyncState
from regnal.messages.frozen import frozen
from regnal.messages.operations import Phase
from regnal.messages.postgres import Upstream
from regnal.messages.probes import ProbeTarget
from regnal.messages.takeover import (
    RECEIVER_STOP_MIN_VERSION,
    ListenForLeader,
    TakeoverVote,
)

RECEIVING_PHASES: tuple[Phase, ...] = ("standby", "following", "checking")
"""Phases of a running standby, including the divergence check after it loses its
stream.
"""


@frozen
class ReplicationPromise:
    """A standby's commitment to receive no WAL from `leader` while `sync` has
    `revision`.
    """

    leader: MemberName
    revision: Revision
    end: LSN | None = None
    """The final LSN of the local WAL, or None until the WAL receiver has certainly
    stopped.
    """

    is_abandoned: bool = False
    """An earlier daemon stopped before it completed the promise, so no member counted it."""


@frozen
class StreamSource:
    """The member from which the local standby streams, and the timeline."""

    member: MemberName
    timeline: Timeline


@frozen
class ReplayBacklog:
    """Received WAL that the standby has not replayed yet."""

    lsn: LSN
    since: Instant
    """The time at which `lsn` was seen to have been received."""

    is_overdue: bool = False
    """True if a promotion would have to wait long for replay."""


@frozen
class TakeoverState(Facts):
    """State of the takeover actor: the leader's heartbeats, the votes and the local
    promise.
    """

    server_version: int = 0
    unreachable_postmaster: int | None = None
    """PID of a postmaster that neither accepts nor refuses the daemon's logins, or None. A
    promise needs one of these responses as proof that the postmaster has reloaded.
    """

    ignores_reloads: bool = False
    """True if an error in a configuration file would keep a promise from taking effect."""

    streamed: StreamSource | None = None
    """The last observed stream, or None if none was seen or its source is not a member."""

    backlog: ReplayBacklog | None = None
    """None while replay keeps up."""

    ordered_upstream: Upstream | None = None
    """The upstream in the last command that started or redirected the standby."""

    upstream: Upstream | None = None
    """The upstream that the standby connects to unless it has promised not to. None if there
    is none, or if the last command has not been confirmed."""

    listening: ListenForLeader | None = None
    """The last listen command, or None if there is none or it must be sent again."""

    answers: bool = False
    """True if a leader's heartbeats are being acknowledged."""

    is_silent: bool = False
    """True if the leader's heartbeats have stopped and not resumed."""

    leader_lsn: LSN | None = None
    """The leader's last announced WAL position when its heartbeats stopped, or None if unknown."""

    stances: tuple[TakeoverVote, ...] = ()
    """The latest vote of each other standby, sorted by member name."""

    told: TakeoverVote | None = None
    """The vote that this standby is sending, or None if it has sent none."""

    promise: ReplicationPromise | None = None
    refused: Revision | None = None
    """Revision of `sync` for which PostgreSQL failed to stop receiving WAL."""

    ask_again_at: Instant | None = None
    """Time at which that promise is retried, or None if no retry is scheduled."""

    due: Revision | None = None
    """Revision of `sync` for which the election actor was asked to take over."""

    declined: Revision | None = None
    """Revision of `sync` for which this standby has reported that it lags too far."""

    may_try_at: Instant | None = None
    """End of the wait for better-ranked standbys, or None if this one is not waiting."""

    local_wait_since: Instant | None = None
    """Start of the wait for the local standbys, or None if there is no such wait."""

    @property
    def key(self) -> SyncState | None:
        """Return the `sync` key if it lets this standby take over from the leader, else
        None.
        """
        cluster = self.cluster
        sync = cluster.sync.takeover_state if cluster and cluster.sync else None
        if cluster is None or sync is None:
            return None
        if sync.leader is None or sync.leader != cluster.leader_name:
            return None
        if sync.leader == self.member:
            return None
        return (
            sync
            if sync.lists(self.member) or self.member in self.local_standbys
            else None
        )

    @property
    def local_standbys(self) -> tuple[MemberName, ...]:
        """Return the standbys at the leader's site, if `synchronous_cross_site` may keep them
        out of `sync`.
        """
        cluster, settings = self.cluster, self.settings
        if (
            not cluster
            or not settings
            or settings.synchronous_cross_site not in REMOTE_MODES
        ):
            return ()
        site = site_of(cluster.leader_name, cluster.members)
        return tuple(
            one.name
            for one in cluster.members
            if site and one.site == site and one.name != cluster.leader_name
            if one.api_url and one.is_running and one.protocol
        )

    @property
    def can_promise(self) -> bool:
        """Return True if PostgreSQL is a standby whose WAL receiver can be stopped for
        a promise.
        """
        return (
            self.settings is not None
            and self.settings.is_synchronous
            and not self.settings.paused
            and self.postgres is not None
            and self.postgres.is_accepting
            and self.postgres.is_standby
            and not self._is_unreachable
            and self.phase in RECEIVING_PHASES
            and self.server_version >= RECEIVER_STOP_MIN_VERSION
        )

    @property
    def _is_unreachable(self) -> bool:
        pid = self.postgres.postmaster_pid if self.postgres else None
        return pid is not None and pid == self.unreachable_postmaster

    @property
    def final_lsn(self) -> LSN | None:
        """Return the final LSN under a promise for the current `sync`, or None if it
        can grow.
        """
        key, promise = self.key, self.promise
        if key is None or promise is None or promise.revision != key.revision:
            return None
        return promise.end

    @property
    def other_votes(self) -> tuple[TakeoverVote, ...]:
        """Return the votes that the other standbys in `sync` have cast for its current
        revision.
        """
        key = self.key
        if key is None:
            return ()
        return tuple(
            vote
            for vote in self.stances
            if vote.revision == key.revision
            and vote.leader == key.leader
            and vote.member != self.member
            and key.lists(vote.member)
        )

    def other_standbys(self, key: SyncState) -> tuple[ProbeTarget, ...]:
        """Return the other standbys in `key` that have an API address to send votes to,
        or none if `key` does not list this member.
        """
        cluster = self.cluster
        if cluster is None or not key.lists(self.member):
            return ()
        return tuple(
            ProbeTarget(name=member.name, api_url=member.api_url)
            for member in cluster.members
            if member.api_url and member.name != self.member and key.lists(member.name)
        )
