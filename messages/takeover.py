"""Messages for early takeover, in which synchronous standbys replace an unresponsive
leader before its lease expires.

A commit is acknowledged only after enough of the standbys in the `sync` key have
confirmed it. When the leader's heartbeats stop, each standby stops receiving WAL and
durably promises not to resume until `sync` changes. Once enough standbys have promised,
the old leader cannot acknowledge any commit, even if it is still running. The most
advanced of these standbys has every acknowledged commit and becomes the new leader.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import (
    LSN,
    Bytes,
    Command,
    Decision,
    Instant,
    LogLine,
    MemberName,
    Observation,
    Outcome,
    Seconds,
    Value,
)
from regnal.messages.cluster import ClusterView, FirstStandbys, Revision
from regnal.messages.probes import ProbeTarget
from regnal.messages.reasons import Reason

RECEIVER_STOP_MIN_VERSION = 140000
"""First PostgreSQL version whose WAL receiver can be stopped reliably.

Since version 14, the startup process reports that replay has paused, which shows that
it has reread its settings.
"""

POSITION_INTERVAL: Seconds = 0.5
"""Interval at which the leader announces its WAL position to the standbys that may take over."""

MIN_BACKLOG: Bytes = 32 << 20
"""The least WAL that awaits replay on a standby which is too far behind to take over."""

# Messages on the leader, whose guard sends the heartbeats.


class SendBeats(Command):
    """Make the guard send heartbeats to these standbys, eight times in each `after`
    interval.
    """

    kind: Literal["send_beats"] = "send_beats"
    to: tuple[ProbeTarget, ...]
    needed: int
    """Number of standbys that must receive the heartbeats, so that the rest are too few
    to take over.
    """

    after: Seconds
    """Time after the last heartbeat at which a standby may promise to stop receiving
    WAL.
    """

    binding: bool
    """If True, the standbys are allowed to take over, so PostgreSQL is terminated in
    time if too few of them respond.
    """

    revision: Revision | None = None
    """The revision of `sync` that allows the takeover. The guard includes it in its
    final packet. If None, it sends no final packet.
    """

    @property
    def unbound(self) -> SendBeats:
        """Return the command without `binding` and `revision`. If two commands are
        equal in this form, responses to the first remain valid for the second.
        """
        return self.model_copy(update={"binding": False, "revision": None})


class StopBeats(Command):
    """Stop the heartbeats, because takeover is no longer possible or PostgreSQL accepts
    no more writes under the current `sync` key.

    The guard sends its final packet and then fences by the lease alone.
    """

    kind: Literal["stop_beats"] = "stop_beats"


class BeatsBegun(Outcome):
    """The guard has accepted a `SendBeats` command."""

    kind: Literal["beats_begun"] = "beats_begun"
    binding: bool


class StandbysHeard(Observation):
    """The share of standbys that respond to this leader's heartbeats. Emitted when it
    changes.
    """

    kind: Literal["standbys_heard"] = "standbys_heard"
    heard: Literal["all", "enough", "few"]
    """The share of responding standbys. It is also `few` if one of them reports missing
    the heartbeats, and at most `enough` if one of them is not ready to take over.
    """

    write_until: Instant | None
    """The time by which PostgreSQL must start to shut down unless responses resume,
    because standbys may take over soon afterward. None if they cannot take over or are
    receiving the heartbeats.
    """

    is_late: bool = False
    """True if the guard is bound and `heard` is about to become `few`."""


class TakeoversJudged(Decision):
    """The verdict on whether standbys may take over from this leader before its lease
    expires.
    """

    kind: Literal["takeovers_judged"] = "takeovers_judged"
    after: Seconds
    """Time without heartbeats after which a takeover may start."""

    reason: Reason | None
    """The reason why takeover is not allowed, or None if it is."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.reason is None:
            yield LogLine(
                "info",
                (
                    "Standbys may take over if they receive no heartbeat from this leader "
                    f"for {self.after:g} s"
                ),
            )
        else:
            yield LogLine(
                "warning",
                (
                    "takeover_after has no effect, so standbys wait for the lease to expire: "
                    f"{self.reason}"
                ),
            )


class RecoverySkipped(Decision):
    """A release up to 0.4.0 replaced a crashed primary instead of waiting for its recovery.

    No actor emits this message. It explains the failover in a stored journal.
    """

    kind: Literal["recovery_skipped"] = "recovery_skipped"
    report_template: ClassVar[str] = "chose a failover, because {reason}"
    reason: Reason

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning", f"Failing over to a synchronous standby, because {self.reason}"
        )


class CrossSiteChanged(Decision):
    """Whether the primary's commits wait for another site, as `synchronous_cross_site` asks.

    Emitted for a primary's first choice of standbys, and whenever the answer changes.
    """

    kind: Literal["cross_site_changed"] = "cross_site_changed"
    site: str
    """The leader's site."""

    is_cross_site: bool
    standbys: tuple[MemberName, ...]
    """The standbys that can confirm a commit."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.is_cross_site:
            yield LogLine(
                "info", f"Commits wait for a standby outside the site {self.site}"
            )
        else:
            yield LogLine(
                "warning",
                f"Commits do not wait for a standby outside the site {self.site}, so they can "
                "be lost with that site (synchronous_cross_site)",
            )


class FirstStandbysChosen(Decision):
    """The initial synchronous standbys that this member, which is about to be promoted,
    may list when it claims the `sync` key.
    """

    kind: Literal["first_standbys_chosen"] = "first_standbys_chosen"
    first: FirstStandbys | None
    """The chosen standbys, or None if no standby is certain both to be waited for by
    commits and to receive the heartbeats.
    """


# Messages on a standby.


class ListenForLeader(Command):
    """Start responding to this leader's heartbeats."""

    kind: Literal["listen_for_leader"] = "listen_for_leader"
    leader: MemberName
    after: Seconds | None
    """Time without heartbeats after which the leader is considered missing, or None for
    no timeout. From then on, responses report it as missing until the next
    `ListenForLeader`.
    """

    revision: Revision | None
    """The revision of `sync` that allows this standby to take over after that time, or
    None if it may not.
    """

    can_promise: bool = True
    """If False, responses keep the leader running but report this standby as not ready."""

    voters: tuple[ProbeTarget, ...] = ()
    """The other standbys with which test datagrams are exchanged, because votes would
    take the same path.
    """

    needed_voters: int = 0
    """Number of `voters` whose test datagrams must arrive for this standby to be ready."""


class IgnoreBeats(Command):
    """Stop responding to heartbeats, because this member could not take over."""

    kind: Literal["ignore_beats"] = "ignore_beats"


class LeaderFellSilent(Observation):
    """No heartbeat arrived within the time that the `sync` key specifies."""

    kind: Literal["leader_fell_silent"] = "leader_fell_silent"
    report_template: ClassVar[str] = (
        "received no heartbeat from {leader} within takeover_after"
    )
    leader: MemberName
    revision: Revision
    last_beat_at: Instant | None
    """Time of the last heartbeat, or None if none has arrived since listening started."""

    leader_lsn: LSN | None = None
    """The last WAL position that the leader has announced, or None if there is none."""

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info",
            f"No heartbeat from the leader {self.leader}. Waiting for it to return, "
            "for an early takeover, or for its lease to expire",
        )


class LeaderEnded(Observation):
    """The leader's guard sent its final packet: its PostgreSQL has exited and will
    accept no writes while `sync` has this revision. The standbys need not wait for the
    heartbeat timeout.
    """

    kind: Literal["leader_ended"] = "leader_ended"
    report_template: ClassVar[str] = (
        "the guard of {leader} reported that its PostgreSQL had exited"
    )
    leader: MemberName
    revision: Revision
    leader_lsn: LSN | None = None
    """The last WAL position that the leader has announced, or None if there is none."""

    def is_outdated(self, cluster: ClusterView | None) -> bool:
        """Return True if `sync` has another revision. A running leader also sends the
        packet, after it has withdrawn the permission to take over.
        """
        sync = cluster.sync if cluster is not None else None
        return sync is not None and sync.revision != self.revision


class LeaderHeardAgain(Observation):
    """Heartbeats have resumed from a leader that had timed out."""

    kind: Literal["leader_heard_again"] = "leader_heard_again"
    leader: MemberName


class TakeoverVote(Value):
    """A standby's takeover vote, which tells the other standbys its view of the leader
    in `sync`.
    """

    member: MemberName
    leader: MemberName
    revision: Revision
    """The revision of `sync` to which the vote refers."""

    says: Literal["hears", "misses", "promised"]
    """The vote. `hears` and `misses` state whether heartbeats arrive. `promised` means
    that the standby receives no WAL from this leader while `sync` has this revision.
    """

    lsn: LSN = 0
    """With `promised`, the end of the standby's WAL, which is fixed while the promise
    holds.
    """


class TellStance(Command):
    """Send this vote to these standbys repeatedly, until another vote replaces it."""

    kind: Literal["tell_stance"] = "tell_stance"
    to: tuple[ProbeTarget, ...]
    stance: TakeoverVote
    every: Seconds


class StanceHeard(Observation):
    """Another standby sent a new or changed vote."""

    kind: Literal["stance_heard"] = "stance_heard"
    stance: TakeoverVote


class StopReceiving(Command):
    """Durably record a promise to receive no WAL from this leader while `sync` has this
    revision. Then stop the WAL receiver, verify that it has exited, and determine the
    end of the WAL.
    """

    kind: Literal["stop_receiving"] = "stop_receiving"
    report_template: ClassVar[str] = "decided to stop receiving WAL from {leader}"
    decides_who_writes: ClassVar[bool] = True
    leader: MemberName
    revision: Revision
    timeout: Seconds


class ReceivingStopped(Outcome):
    """The promise is in effect, and the local WAL ends at `lsn`."""

    kind: Literal["receiving_stopped"] = "receiving_stopped"
    report_template: ClassVar[str] = (
        "promised to receive no more WAL from {leader}; its WAL ends at {lsn}"
    )
    leader: MemberName
    revision: Revision
    lsn: LSN


class ReceivingGoesOn(Outcome):
    """No promise was made, because the standby could not ensure that it receives no
    more WAL.
    """

    kind: Literal["receiving_goes_on"] = "receiving_goes_on"
    report_template: ClassVar[str] = "could not stop receiving WAL: {error}"
    revision: Revision
    error: str

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "warning",
            "The early takeover is delayed, because this standby could not stop receiving "
            f"WAL: {self.error}",
        )


class PromiseFound(Observation):
    """A promise from an earlier run of the daemon was found, and it has been honored."""

    kind: Literal["promise_found"] = "promise_found"
    leader: MemberName
    revision: Revision
    lsn: LSN
    """The end of the WAL at the time of the promise, or 0 if it was not determined."""


class ReceiveAgain(Command):
    """Revoke the promise, because `sync` has changed and the upstream is not a deposed
    primary.
    """

    kind: Literal["receive_again"] = "receive_again"
    report_template: ClassVar[str] = "may receive WAL again, because `sync` has changed"
    revision: Revision


class TakeoverDue(Decision):
    """Enough standbys have promised and none is ahead of this member, so it should take
    over.
    """

    kind: Literal["takeover_due"] = "takeover_due"
    report_template: ClassVar[str] = (
        "enough standbys stopped receiving WAL, and this one has every commit of {leader}"
    )
    leader: MemberName
    revision: Revision
    absent: tuple[MemberName, ...] = ()
    """The standbys at the leader's site that were asked for a vote and sent none."""


class TakeoverDeclined(Decision):
    """This standby has promised, but lacks too much of the leader's WAL to take over."""

    kind: Literal["takeover_declined"] = "takeover_declined"
    report_template: ClassVar[str] = "does not take over from {leader}: {reason}"
    leader: MemberName
    reason: Reason

    def log_lines(self) -> Iterable[LogLine]:
        option = " (maximum_lag_on_failover)" * (self.reason.code == "CANDIDATE_LAG")
        yield LogLine(
            "warning",
            f"Not taking over from {self.leader} because {self.reason}{option}",
        )
