"""The simulated external state that all members of a what-if run share.

None of this state is in the recording. It consists of assumed results (such as a key
that the DCS would have written), effects of the changed configuration (such as the tags
that a member publishes), and members that the user declared to be down.
"""

from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit

from regnal.messages.base import MemberName, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    FailsafeMember,
    MemberView,
    SyncState,
    Tags,
)
from regnal.messages.postgres import PostgresObserved, PostgresStatus, WalSender
from regnal.messages.probes import (
    FailsafeAnswered,
    FailsafeVote,
    PeersProbed,
    PeerStatus,
)
from regnal.messages.synchronous_standby_names import parse_standby_names
from regnal.replay.evidence.evidence import Timestamp

MAX_RESPONSE_AGE: Seconds = 10.0
"""Maximum age at which a member's recorded probe response is reused."""

DOWN = "assumed to be down"


class SimulatedSyncKey(NamedTuple):
    """A simulated value of the `sync` key. `sync` is None if the key does not exist."""

    sync: SyncState | None


@dataclass
class DownMember:
    """A member that is assumed to be down from a given time."""

    member: MemberName
    since: Timestamp
    keys_end_at: Timestamp | None = None
    """Time at which the member's DCS keys expire, or None if it has not been computed
    yet.
    """

    last_view: MemberView | None = None
    """The content of the member's DCS key when it went down, or None if no key was
    seen.
    """

    was_leader: bool = False
    """True if the member held the leader key when it went down."""


@dataclass
class ExternalState:
    """The differences between the recorded and the simulated external state, shared by
    all members.
    """

    downs: dict[MemberName, DownMember] = field(default_factory=dict)
    last_possible_sync: SyncState | None = None
    """The last recorded `sync` key whose writer was not down at the time."""

    tags: dict[MemberName, Tags] = field(default_factory=dict)
    sync: SimulatedSyncKey | None = None
    """The simulated `sync` key, or None if the recorded one applies."""

    failsafe: tuple[FailsafeMember, ...] | None = None
    """The simulated `failsafe` key, or None if the recorded one applies."""

    standby_names: dict[MemberName, str] = field(default_factory=dict)
    """Values of `synchronous_standby_names` that override the recorded ones, by member."""

    revision: int = 0
    """The number of simulated DCS changes. When it increases, every member receives a
    new snapshot.
    """

    leases: dict[MemberName, Timestamp] = field(default_factory=dict)
    """The expiration time of each member's latest lease in the what-if run."""

    _responses: dict[MemberName, tuple[Timestamp, PeerStatus]] = field(
        default_factory=dict
    )
    view: ClusterView | None = None
    """The latest recorded DCS snapshot of any member. It is used only to map addresses
    to members.
    """

    frozen: dict[MemberName, PostgresStatus] = field(default_factory=dict)
    """Each member's last PostgreSQL status before any member went down. A standby whose
    upstream is down stays at these WAL positions.
    """

    def rewrite_observation(
        self, message: Message, member: MemberName, timestamp: Timestamp
    ) -> Message:
        """Return the what-if version of an observation that `member` recorded at
        `timestamp`.
        """
        if not (self.downs or self.tags or self.standby_names or self.revision):
            return message
        match message:
            case ClusterObserved(view=view):
                return ClusterObserved(view=self.rewrite_view(view, timestamp))
            case PostgresObserved(status=status):
                return PostgresObserved(
                    status=self._rewrite_status(status, member, timestamp)
                )
            case PeersProbed(peers=peers):
                rewritten = tuple(self._rewrite_peer(peer, timestamp) for peer in peers)
                return message.model_copy(update={"peers": rewritten})
            case FailsafeAnswered(votes=votes):
                cast = tuple(self._rewrite_vote(vote, timestamp) for vote in votes)
                return message.model_copy(update={"votes": cast})
            case _:
                return message

    def is_down(self, member: MemberName, timestamp: Timestamp) -> bool:
        down = self.downs.get(member)
        return down is not None and timestamp >= down.since

    def keys_end_at(self, down: DownMember, ttl: Seconds) -> Timestamp:
        """Return the time at which a down member's DCS keys expire: the end of its
        lease if it was the leader, and otherwise `ttl` after it went down.
        """
        if down.keys_end_at is None:
            lease = self.leases.get(down.member) if down.was_leader else None
            down.keys_end_at = lease if lease is not None else down.since + ttl
        return down.keys_end_at

    def upstream_of(self, status: PostgresStatus) -> MemberName | None:
        """Return the member from which the standby streams, identified by host and
        port, or None if there is no match.
        """
        receiver = status.receiver
        if receiver is None or self.view is None:
            return None
        for member in self.view.members:
            try:
                address = urlsplit(member.conn_url or "")
                here = (address.hostname, address.port or 5432)
            except ValueError:
                continue
            if here == (receiver.sender_host, receiver.sender_port):
                return member.name
        return None

    def register_change(self) -> None:
        """Register a simulated DCS change, so that every member receives a new
        snapshot.
        """
        self.revision += 1

    def next_revision(self) -> str:
        """Return the revision for the next simulated DCS write."""
        return f"what-if/{self.revision + 1}"

    def record_peers(self, peers: tuple[PeerStatus, ...], timestamp: Timestamp) -> None:
        """Store the recorded probe responses of other members."""
        for peer in peers:
            self._responses[peer.name] = (timestamp, peer)

    def get_recorded_response(
        self, name: MemberName, timestamp: Timestamp
    ) -> PeerStatus | None:
        """Return the member's latest recorded probe response, or None if there is none
        within `MAX_RESPONSE_AGE`.
        """
        asked_at, peer = self._responses.get(name, (float("-inf"), None))
        return peer if timestamp - asked_at <= MAX_RESPONSE_AGE else None

    def record_status(
        self, member: MemberName, status: PostgresStatus, timestamp: Timestamp
    ) -> None:
        """Store a member's PostgreSQL status until the first member goes down."""
        if self.downs and not any(self.is_down(name, timestamp) for name in self.downs):
            self.frozen[member] = status

    def record_view(self, view: ClusterView, timestamp: Timestamp) -> None:
        """Store a recorded DCS snapshot, and the keys of the members that have yet to
        go down.
        """
        self.view = view
        if not self._is_written_by_down_member(view.sync, timestamp):
            self.last_possible_sync = view.sync
        for down in self.downs.values():
            if timestamp < down.since:
                down.last_view = view.member(down.member)
                down.was_leader = view.leader_name == down.member

    def rewrite_view(self, view: ClusterView, timestamp: Timestamp) -> ClusterView:
        """Return the what-if version of a recorded DCS snapshot."""
        members = tuple(
            rewritten
            for member in view.members
            if (rewritten := self._rewrite_member(member, timestamp)) is not None
        )
        leader = view.leader
        if leader is not None and self.is_down(leader.name, timestamp):
            down = self.downs[leader.name]
            if not down.was_leader or _has_expired(down, timestamp):
                leader = None
        sync = view.sync
        if self.sync is not None:
            sync = self.sync.sync
        elif self._is_written_by_down_member(sync, timestamp):
            sync = self.last_possible_sync
        return view.model_copy(
            update={
                "members": members,
                "leader": leader,
                "sync": sync,
                "failsafe": view.failsafe if self.failsafe is None else self.failsafe,
            }
        )

    def _is_written_by_down_member(
        self, sync: SyncState | None, timestamp: Timestamp
    ) -> bool:
        return sync is not None and self.is_down(sync.leader or "", timestamp)

    def _rewrite_member(
        self, member: MemberView, timestamp: Timestamp
    ) -> MemberView | None:
        if self.is_down(member.name, timestamp):
            down = self.downs[member.name]
            return None if _has_expired(down, timestamp) else down.last_view
        tags = self.tags.get(member.name)
        return member if tags is None else member.model_copy(update={"tags": tags})

    def _rewrite_status(
        self, status: PostgresStatus, member: MemberName, timestamp: Timestamp
    ) -> PostgresStatus:
        upstream = self.upstream_of(status)
        is_cut = upstream is not None and self.is_down(upstream, timestamp)
        names = self.standby_names.get(member)
        keeps = names is None or status.synchronous_standby_names is None
        senders = tuple(
            sender if keeps else _with_sync_state(sender, names or "")
            for sender in status.senders
            if not self.is_down(sender.application_name, timestamp)
        )
        before = self.frozen.get(member, status) if is_cut else status
        return status.model_copy(
            update={
                "receiver": None if is_cut else status.receiver,
                "received_lsn": before.received_lsn,
                "replayed_lsn": before.replayed_lsn,
                "senders": senders,
                "synchronous_standby_names": status.synchronous_standby_names
                if keeps
                else names,
            }
        )

    def _rewrite_peer(self, peer: PeerStatus, timestamp: Timestamp) -> PeerStatus:
        if self.is_down(peer.name, timestamp):
            return PeerStatus.unanswered(peer.name, DOWN)
        tags = self.tags.get(peer.name)
        return peer if tags is None or not peer.answered else peer.with_tags(tags)

    def _rewrite_vote(self, vote: FailsafeVote, timestamp: Timestamp) -> FailsafeVote:
        if not self.is_down(vote.name, timestamp):
            return vote
        return FailsafeVote(name=vote.name, accepted=False, error=DOWN)


def _has_expired(down: DownMember, timestamp: Timestamp) -> bool:
    return down.keys_end_at is None or timestamp >= down.keys_end_at


def _with_sync_state(sender: WalSender, names: str) -> WalSender:
    """Return the WAL sender with `sync_state` derived from `names`, a value of
    `synchronous_standby_names`.

    This approximates PostgreSQL: every listed standby is treated as synchronous.
    """
    parsed = parse_standby_names(names)
    is_sync = parsed is not None and (
        parsed.everybody or sender.application_name.lower() in parsed.names
    )
    return sender.model_copy(
        update={
            "sync_state": "sync" if is_sync else "async",
            "sync_priority": 1 if is_sync else 0,
        }
    )
