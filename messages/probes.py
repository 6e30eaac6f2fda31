"""Messages for querying other members through their REST APIs."""

from typing import ClassVar, Literal, Self

from regnal.messages.base import (
    LSN,
    Command,
    Instant,
    MemberName,
    Outcome,
    RequestId,
    Seconds,
    Timeline,
    Value,
)
from regnal.messages.cluster import MemberView, Tags
from regnal.messages.term_record import Term


class ProbeTarget(Value):
    name: MemberName
    api_url: str
    within: Seconds | None = None
    """A shorter timeout for a member that is presumed dead. If None, the command's
    timeout applies.
    """

    conn_url: str | None = None
    """If set, the member's PostgreSQL is also queried, because its daemon may be down
    or may have just started and have no status yet.
    """


class ProbePeers(Command):
    """Query all targets concurrently with `GET <api_url>`. The outcome is a single
    `PeersProbed`.
    """

    kind: Literal["probe_peers"] = "probe_peers"
    targets: tuple[ProbeTarget, ...]
    timeout: Seconds
    request: RequestId | None = None
    """The request for which the probe is made, or None if the election actor initiated
    it.
    """


class PeerStatus(Value):
    """The current status that one member reported.

    It has one builder for each source: `parse_status` for a response, `of_member` for a member
    key, `local_peer_status` for a member's own state, and `unanswered`.
    """

    name: MemberName
    answered: bool
    """False if the connection was refused, the request timed out or the response was
    not a status document. `error` gives the reason.
    """

    error: str | None = None
    role: str | None = None
    state: str | None = None
    timeline: Timeline | None = None
    position: LSN | None = None
    """The end of the member's WAL, including WAL on disk while its PostgreSQL is
    stopped. None if not reported.
    """

    replayed_lsn: LSN | None = None
    """The LSN up to which its standby has replayed, or None if not reported. Unlike
    `position`, it never lies inside a WAL record.
    """

    end: Literal["known", "unknown", "not_said"] = "known"
    """The reliability of `position` as the end of the member's WAL.

    - `known`: The position is complete. This is also the default for older journals.
    - `unknown`: The member is still scanning its WAL.
    - `not_said`: Its PostgreSQL has not streamed since it started, and the member runs
      Patroni or an older Regnal release, which report only the replayed LSN.
    """

    may_be_replaying: bool = False
    """True if nothing shows that its standby has received WAL since it started. Patroni
    then reports the replayed LSN as the received one, although more WAL may be on disk.
    """

    streams: bool = False
    """True if its standby reported that it is streaming."""

    stands_aside: bool = False
    """True if the member does not compete for the lease, so that others need not wait
    for it (Regnal extension).
    """

    nofailover: bool = False
    """True if the member's tags forbid its promotion. Older journals can have False together
    with a `failover_priority` that forbids it.
    """

    failover_priority: int = 1
    watchdog_failed: bool = False
    barred: bool = False
    """True if repeated crashes made the member ineligible as leader (Regnal extension)."""

    refuses_clients: bool = False
    """True if the member's PostgreSQL refuses every new session (Regnal extension)."""

    disk_full: bool = False
    """True if a volume of the member's PostgreSQL is full (Regnal extension)."""

    replay_stalled: bool = False
    """True if the member's standby has received WAL that it does not replay (Regnal extension)."""

    diverged: bool = False
    """True if the member's data directory has diverged from the cluster's history
    (Regnal extension).
    """

    dcs_lost_data: bool = False
    """True if the member has found that the DCS lost data, and no leader has rewritten
    the keys since (Regnal extension).
    """

    sync_revision: int | None = None
    """The revision of the last `sync` key that the member trusted, or None if it reports
    none (Regnal extension).
    """

    term: Term | None = None
    """The last term record that the member accepted, or None if it reports none (Regnal
    extension).
    """

    takes_writes: bool | None = None
    """True if the member's PostgreSQL reported that it accepts writes. None if it was
    not queried or did not respond.
    """

    hlc: str | None = None
    """The member's hybrid logical clock when it responded, or None if it does not run
    Regnal.
    """

    @classmethod
    def unanswered(cls, name: MemberName, error: str | None = None) -> Self:
        return cls(name=name, answered=False, error=error)

    @classmethod
    def of_member(
        cls, member: MemberView, position: LSN | None, timeline: Timeline | None
    ) -> Self:
        """Return the status according to the member's key. The caller supplies the end of its
        WAL, which is out of date in the key.
        """
        return cls(
            name=member.name,
            answered=True,
            role=member.role,
            state=member.state,
            timeline=timeline,
            position=position,
            barred=member.barred,
            refuses_clients=member.refuses_clients,
            disk_full=member.disk_full,
            replay_stalled=member.replay_stalled,
        ).with_tags(member.tags)

    def with_tags(self, tags: Tags) -> Self:
        """Return a copy with everything that an election needs to know of the member's tags."""
        return self.model_copy(
            update={
                "nofailover": not tags.may_lead,
                "failover_priority": tags.failover_priority,
            }
        )

    @property
    def is_impaired(self) -> bool:
        """Return True if the member should lead only if no equal member can."""
        return self.refuses_clients or self.disk_full or self.replay_stalled


class PeersProbed(Outcome):
    kind: Literal["peers_probed"] = "peers_probed"
    version: ClassVar[int] = 4
    peers: tuple[PeerStatus, ...]
    """The results, in the order of the targets."""

    asked_at: Instant
    request: RequestId | None = None
    """Echo of the command's `request`."""


class AskFailsafe(Command):
    """Send `POST /failsafe` to all targets concurrently."""

    kind: Literal["ask_failsafe"] = "ask_failsafe"
    targets: tuple[ProbeTarget, ...]
    document: str
    """JSON body: name, conn_url, api_url, slots."""

    timeout: Seconds


class FailsafeVote(Value):
    name: MemberName
    accepted: bool
    error: str | None = None
    lsn: LSN | None = None
    """The value of the response's `lsn` header, if the member sent one."""


class FailsafeAnswered(Outcome):
    kind: Literal["failsafe_answered"] = "failsafe_answered"
    votes: tuple[FailsafeVote, ...]
    asked_at: Instant
