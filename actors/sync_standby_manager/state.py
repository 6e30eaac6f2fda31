"""The state of the synchronous standby manager."""

from dataclasses import field
from math import inf
from typing import Literal

from regnal.actors.facts import Facts
from regnal.actors.foreign.provisional_lease import has_leased_as_replaced_primary
from regnal.actors.shared.cross_site import (
    REMOTE_MODES,
    effective_mode,
    is_allowed_site,
    is_remote,
)
from regnal.actors.shared.synchronous_standby_names import (
    BLOCK_COMMITS,
    StandbyNames,
    standby_names_text,
)
from regnal.actors.shared.upgrade import parse_upgrade, standby_wait
from regnal.actors.sync_standby_manager.plan import SyncSituation, Voters, is_safe
from regnal.actors.sync_standby_manager.selection import (
    VERSION_9_6,
    Standby,
    choose_standbys,
    streaming_standbys,
    uses_quorum,
)
from regnal.actors.sync_standby_manager.stalled_standbys import (
    REPLACED_AFTER,
    StalledStandby,
    stalled_names,
)
from regnal.messages.application_name import (
    count_foreign_senders,
    sender_key,
    sender_name,
)
from regnal.messages.base import LSN, Instant, MemberName, Seconds
from regnal.messages.cluster import SyncState
from regnal.messages.frozen import frozen
from regnal.messages.takeover import SendBeats, TakeoverDue, TakeoversJudged
from regnal.messages.term_record import Term
from regnal.messages.upgrade import UpgradeRecord

UNKNOWN_REVISION = ""
"""Placeholder revision of a written key until a snapshot shows the real one."""


UNHEARD_POLL_DURATION: Seconds = 5.0
"""Time for which missed heartbeats count against a standby that confirms no WAL. Later,
they only show that UDP is blocked or a daemon is down.
"""


@frozen
class MissedHeartbeats:
    """A period in which fewer standbys acknowledge heartbeats than before."""

    noticed_at: Instant
    is_poll_due: bool = True
    is_tested: bool = False
    """True once a test commit has given the standbys WAL to confirm."""


@frozen
class TakeoverPermission:
    """The leader's state of permitting its standbys to take over before its lease
    expires.
    """

    order: SendBeats | None = None
    """The last heartbeat command that this daemon process sent to the guard, or None."""

    may_beat: bool | None = None
    """True if the guard may be sending heartbeats, for this daemon run or an earlier
    one.

    None while it is unknown what the previous run commanded.
    """

    is_guard_reused: bool = False
    """True if the guard is that of an earlier daemon run, whose settings are unknown."""

    is_bound: bool = False
    """True if the guard has confirmed that it stops PostgreSQL when too few standbys
    respond.
    """

    heard: Literal["all", "enough", "few"] = "few"
    missed: MissedHeartbeats | None = None
    """The last decrease of `heard`, or None if all standbys or new ones respond since."""

    is_late: bool = False
    """True if `heard` is about to become `few`."""

    asked_at: Instant | None = None
    """Time of the DCS read made because acknowledgments are late or missing, or None if
    they arrive in time again.
    """

    store_answers: bool = False
    """True if the DCS has responded since `asked_at`."""

    may_be_taken: bool = False
    """True if `sync` may permit an early takeover, until the opposite is confirmed."""

    rest_until: Instant = 0.0
    """Earliest time at which early takeover is permitted again."""

    told: TakeoversJudged | None = None
    """The last report on whether early takeover is possible."""

    ordered_at: Instant = 0.0
    """Time at which the guard was given the current heartbeat targets."""

    first: tuple[str, ...] = ()
    """Normalized names of the first standbys that were reported to the election actor."""


@frozen
class PromotionPreparation:
    """Preparation of the first standbys while the local standby holds the lease."""

    is_open: bool = True
    """True until the choice of first standbys has been reported to the election actor."""

    asked: str | None = None
    """The value for which PostgreSQL was asked to confirm that commits will wait."""

    lsn: LSN | None = None
    """The end of the WAL when PostgreSQL confirmed that, or None if it has not."""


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
    """Time until which a recently started member is expected to begin streaming."""

    watch_until: Instant = 0.0
    """Time until which polls watch for another connection using a synchronous standby's
    name.
    """

    is_catching_up: bool = False
    """True while a chosen standby is being polled until it has caught up."""

    silences: tuple[StalledStandby, ...] = ()
    """Standbys that had unconfirmed WAL at the last observation."""

    is_watching: bool = False
    """True while a synchronous standby with unconfirmed WAL is being polled frequently."""

    watch_due: bool = False
    """True if the current message requires scheduling another such poll."""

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

    def may_change_key(self, now: Instant) -> bool:
        """Return True if this member holds the term, and `key` shows its claim."""
        granted = self.authority(now)
        if granted == "foreign":
            return self._may_change_key_without_record(now)
        term = self.key.term if self.key else None
        is_own = term is not None and term.holder == self.member and not term.recovered
        return granted == "holder" and is_own

    def _may_change_key_without_record(self, now: Instant) -> bool:
        """Return True if `sync` names this member as the leader, or this member may claim it.

        A daemon that was suspended still believes that it has the lease, and can read the
        key of a later leader before it learns otherwise. Overwriting that key would make
        this member eligible again, although it lacks the commits of that leader.
        """
        holder = self.key.leader if self.key else None
        if has_leased_as_replaced_primary(self):
            # A write would start a second branch of the record.
            return holder == self.member and self.next_term is None
        if holder == self.member:
            return True
        is_valid = self.lease.until is not None and now < self.lease.until
        is_unclaimed = not holder and self.leader is None
        return is_valid and (is_unclaimed or self.leader == self.member)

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
        absent = self._own_takeover.absent if self._own_takeover else ()
        return tuple(
            sorted(
                sender_key(member.name)
                for member in members
                if member.is_running
                and member.role == "replica"
                and member.name not in (self.member, *absent)
                and self._allows_site(member.site)
                and member.tags.may_be_synchronous
                and member.tags.replicatefrom in (None, self.member)
            )
        )

    def _allows_site(self, site: str | None) -> bool:
        return self.settings is None or is_allowed_site(site, self.settings)

    @property
    def wants_remote_standby(self) -> bool:
        """Return True if the commits of this member should wait for another site."""
        return (
            self.settings is not None and effective_mode(self.settings) in REMOTE_MODES
        )

    @property
    def remote_members(self) -> frozenset[str]:
        """Return the normalized names of the possible synchronous standbys at other sites."""
        members = self.cluster.members if self.cluster else ()
        site = self.settings.site if self.settings else None
        return frozenset(
            sender_key(one.name)
            for one in members
            if is_remote(one.site, site) and one.tags.may_be_synchronous
        )

    @property
    def expects_remote_standby(self) -> bool:
        """Return True if the first commits after a promotion should wait for another site.

        That includes the former leader of a switchover, which may be the only member there.
        """
        if not self.wants_remote_standby or self.cluster is None:
            return False
        if self._former_leader_had_no_remote_standby():
            return False
        request = None if self._own_takeover else self.cluster.failover
        former = (sender_key(request.leader),) if request and request.leader else ()
        return not self.remote_members.isdisjoint((*self.expected_followers, *former))

    def _former_leader_had_no_remote_standby(self) -> bool:
        """Return True if the former leader and all of its standbys were at this site."""
        key = self.former_key
        if key is None or key.leader is None:
            return False
        return self.remote_members.isdisjoint(
            map(sender_key, (key.leader, *key.standbys))
        )

    @property
    def _own_takeover(self) -> TakeoverDue | None:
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
    def foreign_senders(self) -> dict[str, int]:
        """Count the connections that PostgreSQL could mistake for the standby of their name."""
        counted = count_foreign_senders(self.postgres.senders if self.postgres else ())
        return counted | {name: counted.get(name, 0) + 1 for name in self.impostors}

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
    def next_term(self) -> Term | None:
        """Return the record for the next write of the key, or None if this member has no term."""
        term = self.key.term if self.key else None
        if term is None or term.holder != self.member or not self.keeps_terms:
            return None
        update: dict[str, object] = {"sequence": term.sequence + 1}
        if self.runs == "primary":
            update |= {"timeline": self.own_timeline or term.timeline, "before": None}
        return term.model_copy(update=update)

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
    def standbys(self) -> tuple[Standby, ...]:
        """Return the members that stream from this primary and are not considered hung."""
        if self.postgres is None or self.cluster is None:
            return ()
        timeout = self.settings.retry_timeout if self.settings else inf
        lost = stalled_names(self.silences, timeout)
        lost |= {one.name for one in self.silences if one.is_lost} | {*self.impostors}
        stalled = stalled_names(self.silences, REPLACED_AFTER)
        stalled |= {one.name for one in self.silences if one.is_unheard}
        found = streaming_standbys(
            self.postgres,
            self.cluster,
            self.member,
            stalled,
            self.settings.synchronous_commit if self.settings else "on",
            self.synchronous,
        )
        return tuple(standby for standby in found if standby.key not in lost)

    @property
    def is_protected(self) -> bool:
        """Return True if any standby that may take over would have every acknowledged
        commit.
        """
        if self.settings is None or self.postgres is None or self.cluster is None:
            return False
        voters = self.first_standbys or self.voters
        return is_safe(self.situation().effective_value(self.value), voters)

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

    @property
    def expects_standbys(self) -> bool:
        """Return True if a running member should stream from this one but has not been
        seen to.
        """
        if self.cluster is None:
            return False
        streaming = {standby.key for standby in self.standbys}
        return any(
            member.is_running
            and sender_key(member.name) not in (*streaming, sender_key(self.member))
            and member.tags.may_be_synchronous
            and member.tags.replicatefrom in (None, self.member)
            for member in self.cluster.members
        )

    @property
    def candidates(self) -> tuple[Standby, ...]:
        """Return the standbys that may be voters in quorum mode (P-QUORUM-06).

        A standby qualifies if it is already listed or has flushed up to `since_lsn`. An
        unresponsive one is excluded while there are enough others, because its vote
        would not be available in a failover.
        """
        counted = (
            *(self.voters.names if self.voters else ()),
            *(self.value.names if self.value else ()),
        )
        since = self.since_lsn
        found = tuple(
            standby
            for standby in self.standbys
            if standby.key in counted
            or (since is not None and standby.flushed >= since)
        )
        responsive = tuple(standby for standby in found if not standby.is_silent)
        eligible = [
            one
            for one in responsive
            if one.may_be_chosen and one.may_lead and self._allows_site(one.site)
        ]
        needed = max(self.settings.synchronous_node_count if self.settings else 1, 1)
        return responsive if len(eligible) >= needed else found

    def situation(self) -> SyncSituation:
        """Return the input for the plan. The settings and PostgreSQL status must be
        known.
        """
        assert self.settings is not None
        assert self.postgres is not None
        voters = self.voters
        quorum = uses_quorum(self.settings, self.postgres)
        standbys = self.standbys
        first = self.first_standbys
        current = (
            *(voters.names if voters else ()),
            *(first.names if first else ()),
        )
        desired, count = choose_standbys(
            self.candidates if quorum else standbys,
            self.settings,
            self.postgres,
            current,
        )
        since = self.since_lsn
        return SyncSituation(
            keys=(voters, *self.unsettled, *((first,) if first else ())),
            values=(self.value, *self.doubtful),
            desired=tuple(sorted(sender_key(name) for name in desired)),
            count=count,
            by_quorum=quorum,
            single=self.postgres.server_version < VERSION_9_6,
            strict=self.is_strict,
            streaming=tuple(s.key for s in standbys),
            caught_up=tuple(
                s.key for s in standbys if since is not None and s.flushed >= since
            ),
            reported=tuple(s.key for s in standbys if s.is_reported),
            foreign_senders=self.foreign_senders,
        )


def voters_of(key: SyncState | None, leader: MemberName) -> Voters | None:
    """Return the standbys that the key lists, or None if it does not name `leader` as
    leader.
    """
    if key is None or key.leader is None or key.leader.lower() != leader.lower():
        return None
    names = {sender_key(name): None for name in key.standbys}
    return Voters(tuple(sorted(names)), key.quorum)


def format_value(manager: SyncManager, value: StandbyNames) -> str:
    """Format `value` for PostgreSQL, using the members' application names."""
    if value.everybody:
        return "*"
    names = [sender_name(member_spelling(manager, name)) for name in value.names]
    return standby_names_text(names, value.count, by_quorum=value.by_quorum)


def member_spelling(manager: SyncManager, name: str) -> MemberName:
    """Return the member's own spelling of a normalized name (SYNC-10)."""
    members = manager.cluster.members if manager.cluster else ()
    spellings = (
        *(member.name for member in members),
        *(manager.key.standbys if manager.key else ()),
    )
    return next((s for s in spellings if sender_key(s) == name), name)
