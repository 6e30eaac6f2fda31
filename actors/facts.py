"""The facts: the state that all actors share, derived once from the member's messages.

An actor's state class inherits from `Facts`, as in `class Watchdog(Facts)`, and adds
its private fields. Actors do not update the facts; `actors/facts_update.py` does.
`with_facts` copies them into each actor's state, even after a message that the actor does
not handle (`actors/member.py`).

An actor that has better information about a fact redeclares the field and maintains it
itself. For example, the election actor maintains `lease`, because it sends the lease
requests to the DCS.
"""

from collections.abc import Callable
from dataclasses import field, fields
from functools import cache
from inspect import get_annotations
from typing import Any, Literal

from regnal.actors.foreign.provisional_lease import (
    ProvisionalLease,
    has_successor,
    is_lease_trusted,
)
from regnal.actors.foreign.replaced_primary import is_led_by_replaced_primary
from regnal.actors.shared.authority import Authority, Standing, authority
from regnal.actors.shared.claim import Claim
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.lease import OwnLease
from regnal.actors.shared.postmaster import PostmasterPids
from regnal.actors.shared.replay_progress import PendingReplay
from regnal.actors.shared.votes import is_excluded_by_sync
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Instant, MemberName, Seconds, Timeline
from regnal.messages.cluster import (
    ClusterView,
    StorePosition,
)
from regnal.messages.frozen import frozen, generate_merge
from regnal.messages.operations import Phase
from regnal.messages.postgres import (
    PostgresStatus,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.settings import Settings
from regnal.messages.term_record import Term

ServerRole = Literal["primary", "standby", "absent"]

RELEASE_TIME: Seconds = 0.5
"""Time after a promotion within which a standby normally confirms the first commits."""


@frozen
class Facts:
    """The latest known configuration, DCS contents, lease and PostgreSQL status."""

    member: MemberName
    settings: Settings | None = None
    are_settings_confirmed: bool = True
    """False while `settings` comes from the saved copy of the dynamic configuration or
    from defaults. Such settings are no evidence that synchronous mode is off.
    """

    cluster: ClusterView | None = None
    """The newest snapshot of the cluster's DCS keys."""

    store_position: StorePosition | None = None
    """DCS revision of `cluster`, or None if it has none or the DCS was rolled back
    since.
    """

    store_lost_at: Instant | None = None
    """Time at which the DCS was found unreachable, or None if it is reachable."""

    last_leader: MemberName | None = None
    """The most recent leader, or None if no leader has been seen."""

    lease: OwnLease = field(default_factory=OwnLease)
    postgres: PostgresStatus | None = None
    """The last observed PostgreSQL status, updated for a promotion since then."""

    postmaster: PostmasterPids = field(default_factory=PostmasterPids)
    runs: ServerRole | None = None
    """Server role according to the last observation or supervisor phase; None if
    unknown.
    """

    phase: Phase = "unknown"
    intent_kind: str | None = None
    """Message kind of the intent that the PostgreSQL supervisor is executing."""

    watchdog_timeout: Seconds | None = None
    """Timeout of the hardware watchdog, or None if no watchdog is active."""

    last_promotion_at: Instant | None = None
    replay: PendingReplay | None = None
    dcs_memory: DCSMemory = field(default_factory=DCSMemory)
    claim: Claim = field(default_factory=Claim)
    provisional: ProvisionalLease = field(default_factory=ProvisionalLease)

    def is_releasing_commits(self, now: Instant) -> bool:
        """Return True while the first commits after a promotion wait for a standby.

        Every member processes each write to the DCS, which would delay those commits. Writes
        that they do not need are therefore postponed.
        """
        promoted_at, postgres = self.last_promotion_at, self.postgres
        if promoted_at is None or postgres is None or now >= promoted_at + RELEASE_TIME:
            return False
        return postgres.synchronous_standby_names == PLACEHOLDER

    @property
    def blocks_commits(self) -> bool:
        """Return True if commits block until a synchronous standby connects (SYNC-03)."""
        found = self.postgres
        return (
            self.phase == "primary"
            and self.settings is not None
            # Otherwise the placeholder lasts for a second after a promotion, or until the
            # deadline of an upgrade.
            and self.settings.synchronous_mode_strict
            and found is not None
            and found.synchronous_standby_names == PLACEHOLDER
        )

    @property
    def has_lease(self) -> bool:
        return self.lease.is_held

    @property
    def leader(self) -> MemberName | None:
        """Return the name in the leader key, or None if there is no leader or no DCS
        snapshot.
        """
        return self.cluster.leader_name if self.cluster else None

    @property
    def is_synchronous(self) -> bool:
        return self.settings is not None and self.settings.is_synchronous

    @property
    def may_be_synchronous(self) -> bool:
        """Return True in synchronous mode, and until the settings are known."""
        return self.settings is None or self.settings.is_synchronous

    @property
    def paused(self) -> bool:
        return self.settings is not None and self.settings.paused

    @property
    def is_excluded_by_sync(self) -> bool:
        """Return True if the `sync` key forbids this member to be the leader (SYNC-01)."""
        if self.cluster is None or self.settings is None:
            return False
        return is_excluded_by_sync(self.member, self.cluster, self.settings)

    @property
    def is_replay_stalled(self) -> bool:
        return self.replay is not None and self.replay.is_stalled

    @property
    def keeps_terms(self) -> bool:
        """Return False in a standby cluster, where no member accepts writes."""
        return self.settings is not None and not self.settings.is_standby_cluster

    @property
    def term(self) -> Term | None:
        """Return the term record in the last snapshot, or None if it has none."""
        return self.cluster.term if self.cluster else None

    @property
    def stored_term(self) -> Term | None:
        """Return the last term record that this member accepted, or None if there is none."""
        return self.dcs_memory.term

    @property
    def standing(self) -> Standing:
        return self.dcs_memory.standing if self.keeps_terms else "foreign"

    @property
    def doubts_dcs(self) -> bool:
        """Return True if the DCS has, or may have, lost writes that this member has seen."""
        return self.standing == "rolled_back" or (
            self.standing == "forked" and self.dcs_memory.is_disputed
        )

    @property
    def is_on_another_branch(self) -> bool:
        """Return True if the stored record has forked, and is no evidence against the DCS."""
        return self.standing == "forked" and not self.doubts_dcs

    def authority(self, now: Instant) -> Authority:
        is_valid = self.lease.until is not None and now < self.lease.until
        return authority(self.standing, self.term, self.claim, has_valid_lease=is_valid)

    @property
    def own_timeline(self) -> Timeline:
        """Return the last timeline in the local WAL, or 0 if it is unknown."""
        status = self.postgres
        if status is None:
            return 0
        return max(
            status.end_timeline, status.control.timeline if status.control else 0
        )

    @property
    def is_replaced(self) -> bool:
        """Return True if another member may have led since the local primary did."""
        if self.standing == "foreign":
            return has_successor(self, self.postgres.timeline if self.postgres else 0)
        if self.standing == "forked":
            return True
        record = self.stored_term or self.term
        address = self.settings.conn_url if self.settings else ""
        return record is not None and record.has_replaced(
            self.member, address, self.own_timeline
        )

    @property
    def replaced_leader(self) -> Reason | None:
        """Return why this member must not follow, copy or be rewound to the leader, or None.

        A standby with the lease may be followed, because it claims before its promotion.
        """
        cluster, settings, stored = self.cluster, self.settings, self.stored_term
        if cluster is None or settings is None:
            return None
        if self.standing == "forked" and stored is not None:
            return because(
                "TERM_DISPUTED" if self.dcs_memory.is_disputed else "TERM_FORKED",
                scope=settings.scope,
                member=self.member,
                own=stored.holder,
                own_timeline=stored.timeline,
                holder=cluster.term.holder if cluster.term else "another member",
                timeline=cluster.term.timeline if cluster.term else "unknown",
            )
        leader, record = cluster.leader_member, stored or cluster.term
        if leader is None or leader.name == self.member:
            return None
        is_inferred = self.standing == "foreign" and not self.dcs_memory.deleted_term
        if is_inferred or record is None:
            is_outdated = is_led_by_replaced_primary(cluster, settings)
        else:
            is_outdated = leader.role == "primary" and leader.name != record.holder
        return (
            because("LEADER_KEY_OUTDATED", leader=leader.name) if is_outdated else None
        )

    def may_publish_as_leader(self, now: Instant) -> bool:
        """Return True if this member may overwrite `status` and `failsafe`, and shorten `history`.

        These keys restrict the next election. A standby may yet find that it must release its lease.
        """
        is_standby_cluster = self.settings and self.settings.is_standby_cluster
        if self.runs != "primary" and not is_standby_cluster:
            return False
        if not self.has_lease or self.lease.until is None or now >= self.lease.until:
            return False
        granted = self.authority(now)
        return is_lease_trusted(self) if granted == "foreign" else granted == "holder"


def with_facts[S](state: S, facts: Facts) -> S:
    """Return `state` with `facts` copied into it.

    Return the same object if it already has these facts or does not inherit from
    `Facts`.
    """
    state_class: type = type(state)
    merge: Callable[[S, Facts], S] = _generate_fact_merge(state_class)
    return merge(state, facts)


def shared_fact_names(state_class: type) -> tuple[str, ...]:
    """Return the names of the `Facts` fields that the state class does not redeclare."""
    if not issubclass(state_class, Facts):
        return ()
    subclasses = state_class.__mro__[: state_class.__mro__.index(Facts)]
    redeclared = {name for one in subclasses for name in get_annotations(one)}
    return tuple(one.name for one in fields(Facts) if one.name not in redeclared)


@cache
def _generate_fact_merge(state_class: type) -> Callable[[Any, Facts], Any]:
    names = shared_fact_names(state_class)
    return generate_merge(state_class, names) if names else lambda state, _: state
