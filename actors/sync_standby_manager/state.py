"""The state of the synchronous standby manager."""

from dataclasses import field

from regnal.actors.facts import Facts
from regnal.actors.shared.cross_site import (
    is_allowed_site,
)
from regnal.actors.shared.upgrade import parse_upgrade, standby_wait
from regnal.actors.sync_standby_manager.plan import Voters
from regnal.actors.sync_standby_manager.stalled_standbys import (
    CommitWait,
    StalledStandby,
)
from regnal.actors.sync_standby_manager.takeover_state import (
    MissedHeartbeats,
    PromotionPreparation,
    TakeoverPermission,
)
from regnal.messages.application_name import (
    sender_key,
)
from regnal.messages.base import LSN, Instant, MemberName, Seconds
from regnal.messages.cluster import SyncState
from regnal.messages.frozen import frozen
from regnal.messages.synchronous_standby_names import (
    BLOCK_COMMITS,
    StandbyNames,
)
from regnal.messages.takeover import TakeoverDue
from regnal.messages.upgrade import UpgradeRecord

UNKNOWN_REVISION = ""
"""Placeholder revision of a written key until a snapshot shows the real one."""


UNHEARD_POLL_DURATION: Seconds = 5.0
"""Time for which missed heartbeats count against a standby that confirms no WAL. Later,
they only show that UDP is blocked or a daemon is down.
"""


@frozen
class SyncManager(Facts):
    """State of the `sync` key, synchronous_standby_names, the standbys and pending
    changes.
    """

    # The `sync` key.
    key: SyncState | None = None
    """The key as last observed or written, or None if it does not exist."""

    key_is_seen: bool = True
    """True once a snapshot has shown this member's last write. Earlier ones may be
    outdated.
    """

    key_written_at: Instant = 0.0
    key_is_doubted: bool = False
    """True if, long after a write, snapshots show a different key and never the written
    one.
    """

    key_is_stale: bool = False
    """True if the DCS rejected a write, which shows that `key` is outdated."""

    store_went_back: bool = False
    """True if a DCS rollback was detected and no snapshot has arrived since."""

    key_of_the_past: SyncState | None = None
    """The stale key that a restore of the DCS put in place of the known one."""

    read_due: bool = False
    """True if the current message requires a DCS read."""

    writing: SyncState | None = None
    """The key whose write is awaiting a DCS response, or None."""

    deleting: bool = False
    request: str | None = None
    """The request ID of the pending write or deletion, or None if there is none."""

    unsettled: tuple[Voters | None, ...] = ()
    """Contents of writes with an unknown result; None stands for a deletion.

    They may have succeeded, or may still succeed while the key has the revision that
    they expect.
    """

    # The parameter synchronous_standby_names.
    value: StandbyNames | None = None
    """The value in effect, or None if it is unknown or cannot be parsed."""

    value_text: str | None = None
    since_lsn: LSN | None = None
    """The primary's LSN when the value took effect, or None if unknown."""

    followers_until: Instant = 0.0
    """Deadline after a promotion until which commits wait for a standby to connect.
    The first observation at or after it resets it to 0."""

    reconnect_until: Instant | None = None
    """Deadline after a restart until which the standbys stay in the key, or None once no
    standby is missing.
    """

    setting: str | None = None
    """The value that PostgreSQL was asked to set and has not confirmed, or None."""

    doubtful: tuple[StandbyNames, ...] = ()
    """Other values that PostgreSQL may be using, or may still apply."""

    is_refused: bool = False
    """True if the last attempt to set the value failed, and it has not changed since."""

    ask_again_at: Instant = 0.0
    """Time of the next check whether commits wait for the standbys in the value."""

    looking_twice: bool = False
    """True while an unexpected value, which may be outdated, is being verified by
    another poll.
    """

    restore_due: bool = False
    """True if the daemon set the value, so that the configured one must be restored
    later.
    """

    was_config_rejected: bool = False
    """True if the daemon has rejected a `config` key, and so kept its earlier settings."""

    is_found: bool = False
    """True if the current message showed a value that this actor did not set."""

    resting: bool = False
    """True after a failure, to suppress retries until the next cycle."""

    look_due: bool = False
    """True if the current message requires a poll of the standbys."""

    is_observed: bool = False
    """True if the message just received is an observation of PostgreSQL."""

    look_until: Instant = 0.0
    """Time until which a recently started or recovered member is expected to begin streaming."""

    watch_until: Instant = 0.0
    """Time until which polls watch for another connection using a synchronous standby's
    name.
    """

    is_catching_up: bool = False
    """True while a chosen standby is being polled until it has caught up."""

    silences: tuple[StalledStandby, ...] = ()
    """Standbys that had unconfirmed WAL at the last observation."""

    commit_wait: CommitWait | None = None
    """None unless the record says that commits wait for named standbys."""

    unsteady_until: Instant | None = None
    """Deadline after such a wait until which a stalled voter keeps its vote. The first
    observation at or after it resets it to None.
    """

    takeover: TakeoverPermission = field(default_factory=TakeoverPermission)
    """The state of the permission for standbys to take over early."""

    store_latency: Seconds = 0.0
    """The sustained duration of a lease renewal, or 0 if it is negligible."""

    promotion: PromotionPreparation | None = None
    """The promotion being prepared, or None."""

    former_key: SyncState | None = None
    """The last `sync` key that named another leader, or None if none was seen."""

    is_shutting_down: bool = False
    """True once the daemon has been asked to shut down."""

    # `synchronous_cross_site`.
    site_takeover: TakeoverDue | None = None
    """This member's last takeover, if its commits should wait for another site."""

    remote_until: Instant = 0.0
    """Like `followers_until`, for the wait for a standby at another site."""

    is_cross_site: bool | None = None
    """The last `CrossSiteChanged.is_cross_site` of this leader, or None if there is none."""

    # The wait for an upgraded standby.
    upgrade: UpgradeRecord | None = None
    """The record while its step is `upgraded`, and otherwise None."""

    upgrade_wait_until: Instant | None = None
    """The deadline of the wait, or None if it has not begun."""

    is_upgrade_wait_over: bool = False

    denied_since: tuple[tuple[str, Instant], ...] = ()
    """For each name under which a server streams, since when its member has denied that."""

    impostors: tuple[str, ...] = ()
    """The names whose WAL senders are known not to serve those members."""

    @property
    def is_primary(self) -> bool:
        """Return True if this member holds the lease and runs a primary that accepts
        connections.

        A postmaster exit and a shutdown of the daemon are reported before the phase and
        status reflect them. The WAL senders may have exited by then, and their standbys
        must stay in the `sync` key (SYNC-21).
        """
        return (
            self.has_lease
            and not self.is_shutting_down
            and self.phase == "primary"
            and self.runs != "absent"
            and self.postgres is not None
            and self.postgres.is_accepting
            and self.postgres.in_recovery is False
        )

    @property
    def is_stepping_down(self) -> bool:
        """Return True if the leader's PostgreSQL is stopping or stopped, as in a
        switchover.

        The standbys keep their permission to take over, in case the host fails
        meanwhile. They lose it after pg_upgrade, because the commit waits for that (UPG-02).
        """
        if self.phase == "stopped" and self.cluster is not None:
            upgrade = parse_upgrade(self.cluster.config)
            if upgrade is not None and upgrade.step == "switching":
                return False
        if self.phase == "starting":
            return self.has_lease and self.intent_kind == "follow_leader"
        return self.has_lease and self.phase in ("checkpointing", "stopping", "stopped")

    @property
    def is_standby(self) -> bool:
        """Return True for a running standby, even one that is checking or changing its
        upstream.

        Such a standby can still win the lease.
        """
        return (
            self.phase in ("standby", "following", "checking")
            and self.postgres is not None
            and self.postgres.is_accepting
            and self.postgres.in_recovery is True
        )

    @property
    def awaits_config(self) -> bool:
        """Return True if the `config` key is about to replace the saved copy of it.

        The copy may require fewer standbys, or predate strict mode (SYNC-02).
        """
        if self.are_settings_confirmed or self.was_config_rejected:
            return False
        return self.cluster is not None and self.cluster.config is not None

    @property
    def is_waiting(self) -> bool:
        """Return True if a pending result or a retry delay blocks the next change."""
        return (
            self.writing is not None
            or self.deleting
            or self.setting is not None
            or self.resting
            or self.looking_twice
            or (self.key is not None and self.key.revision == UNKNOWN_REVISION)
        )

    @property
    def is_watching(self) -> bool:
        """True if frequent polls are needed: commits wait, a synchronous standby stalls, or the
        report of a lasting lag may have to change.
        """
        if not (self.is_synchronous and self.is_primary):
            return False
        takeover = self.takeover
        if takeover.may_be_taken and takeover.lag.contradicted_since is not None:
            return True
        return self.commit_wait is not None or any(
            (one.is_recorded or one.lasted > 0) and one.name in self.synchronous
            for one in self.silences
        )

    def recently_missed_heartbeats(self, now: Instant) -> MissedHeartbeats | None:
        """Return the heartbeats that this primary has just begun to miss, or None."""
        missed = self.takeover.missed
        if missed is None or now >= missed.noticed_at + UNHEARD_POLL_DURATION:
            return None
        return missed if self.is_primary else None

    def has_no_successor_yet(self, now: Instant) -> bool:
        """Return True if this primary expects standbys and none is eligible to replace
        it yet.
        """
        voters = self.voters
        is_empty = voters is not None and not voters.names
        is_expected = now < self.look_until or self.awaits_upgraded_standby
        return self.is_primary and is_empty and is_expected

    @property
    def is_about_to_lead(self) -> bool:
        """Return True if the local standby holds the lease and will be promoted."""
        settings = self.settings
        if settings is None or settings.is_standby_cluster or settings.paused:
            return False
        return self.has_lease and self.is_standby

    @property
    def is_being_promoted(self) -> bool:
        """Return True if the standby may be promoted under a claim that names first
        standbys.

        An earlier daemon run may have made that claim.
        """
        if self.takeover.first:
            return True
        is_leader = self.cluster is not None and self.cluster.leader_name == self.member
        return is_leader and self.first_standbys is not None

    @property
    def expected_followers(self) -> tuple[str, ...]:
        """Return the normalized names of the running replicas that will stream from
        this member.

        A former primary is not included, because it may be down or take longer to
        return.
        """
        members = self.cluster.members if self.cluster else ()
        absent = self.own_takeover.absent if self.own_takeover else ()
        return tuple(
            sorted(
                sender_key(member.name)
                for member in members
                if member.is_running
                and member.role == "replica"
                and member.name not in (self.member, *absent)
                and self.allows_site(member.site)
                and member.tags.may_be_synchronous
                and member.tags.replicatefrom in (None, self.member)
            )
        )

    def allows_site(self, site: str | None) -> bool:
        return self.settings is None or is_allowed_site(site, self.settings)

    @property
    def own_takeover(self) -> TakeoverDue | None:
        """Return this member's takeover from the former leader, or None if there was none."""
        due, key = self.site_takeover, self.former_key
        return due if due and key and due.revision == key.revision else None

    @property
    def awaits_remote_standby(self) -> bool:
        """True while the first commits after a promotion wait for another site."""
        return self.remote_until > 0 and self.holds_commits

    @property
    def awaits_followers(self) -> bool:
        """True while the first commits after a promotion wait for a standby.

        Only an observation ends the wait. On a busy host the deadline can pass while the
        observations that show a streaming standby are still queued.
        """
        value = self.value
        return self.followers_until > 0 and value is not None and bool(value.names)

    @property
    def awaits_upgraded_standby(self) -> bool:
        """True while commits must wait as in strict mode after a major version upgrade.

        The value survives the upgrade, so it is empty if no standby was synchronous before.
        """
        if (
            self.is_upgrade_wait_over
            or not self.is_synchronous
            or self.value_text == ""
        ):
            return False
        return standby_wait(self.upgrade, self.member, self.postgres) > 0

    @property
    def is_strict(self) -> bool:
        """True if commits must block while no standby is available."""
        is_set = self.settings is not None and self.settings.synchronous_mode_strict
        return is_set or self.awaits_upgraded_standby

    @property
    def holds_commits(self) -> bool:
        """True if no standby can confirm a commit, because none is named yet."""
        return self.value == BLOCK_COMMITS

    @property
    def key_exists(self) -> bool:
        """Return True if the `sync` key exists and is not empty."""
        return self.key is not None and bool(self.key.leader or self.key.standbys)

    @property
    def voters(self) -> Voters | None:
        """Return the failover candidates listed in the `sync` key.

        Return None if the key does not name this member as leader (P-SYNC-09) or is
        stale. The standbys in a stale key might be missing acknowledged commits
        (KNOW-06).
        """
        if self.standing == "foreign":
            is_stale = self.key == self.key_of_the_past
        else:
            term = self.key.term if self.key else None
            is_stale = self.standing != "current" or term is None or term.recovered
        return None if is_stale else voters_of(self.key, self.member)

    @property
    def first_standbys(self) -> Voters | None:
        """Return the first standbys that the claim of `sync` allows to take over, or
        None.
        """
        names, key = self.takeover.first, self.key
        if not names and key and key.first_standbys and key.leader == self.member:
            names = tuple(sorted(map(sender_key, key.first_standbys.names)))
        return Voters(names) if names else None

    @property
    def synchronous(self) -> frozenset[str]:
        """Return the names in either the `sync` key or synchronous_standby_names."""
        voters = self.voters
        return frozenset(
            (
                *(voters.names if voters else ()),
                *(self.value.names if self.value else ()),
            )
        )


def voters_of(key: SyncState | None, leader: MemberName) -> Voters | None:
    """Return the standbys that the key lists, or None if it does not name `leader` as
    leader.
    """
    if key is None or key.leader is None or key.leader.lower() != leader.lower():
        return None
    names = {sender_key(name): None for name in key.standbys}
    return Voters(tuple(sorted(names)), key.quorum)
