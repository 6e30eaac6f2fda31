"""Choose the synchronous standbys, as a pure function of the primary's status."""

from regnal.actors.shared.candidates import STARTING_STATES
from regnal.actors.shared.cross_site import (
    effective_mode,
    is_allowed_site,
    is_preferred_site,
)
from regnal.actors.sync_standby_manager.stalled_standbys import confirmed_position
from regnal.messages.application_name import (
    PLACEHOLDER,
    count_foreign_senders,
    indistinguishable_names,
    sender_key,
)
from regnal.messages.base import LSN, MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import frozen
from regnal.messages.postgres import PostgresStatus, WalSender
from regnal.messages.settings import Settings

VERSION_9_6 = 90600
VERSION_10 = 100000
"""PostgreSQL 10 in the format of server_version_num."""


@frozen
class Standby:
    """A member that streams from the local primary."""

    name: MemberName
    flushed: LSN
    confirmed: LSN
    """The LSN that releases commits: write, flush or replay, according to
    synchronous_commit.
    """

    is_reported: bool
    """True if pg_stat_replication shows the standby as `sync` or `quorum`."""

    is_silent: bool
    """True if the standby has left WAL unconfirmed for longer than a healthy one would."""

    is_shared: bool
    """True if another connection uses its name and could confirm WAL that it does not
    have.
    """

    may_be_chosen: bool
    may_lead: bool
    sync_priority: int
    failover_priority: int
    is_impaired: bool = False
    is_replay_stalled: bool = False
    is_last_choice: bool = False
    site: str | None = None

    @property
    def key(self) -> str:
        """Return the name in the form in which PostgreSQL compares it (SYNC-10)."""
        return sender_key(self.name)


def is_on_current_timeline(sender: WalSender, status: PostgresStatus) -> bool:
    """Return True if the LSNs that a standby reports belong to this primary's history.

    PostgreSQL compares LSNs without their timeline (SyncRepReleaseWaiters() in
    syncrep.c). A standby that replayed the previous timeline beyond the fork reports
    that LSN when it connects, and is briefly `streaming`. If it were named in
    synchronous_standby_names, it would confirm every commit up to that LSN.

    The standby must therefore report nothing that this primary did not send, and must
    have replayed a record of the current timeline. The first such record is written
    during the promotion.
    """
    if sender.sent_lsn is None:
        return True  # Recorded by a release that did not query it.
    replayed = sender.replay_lsn or 0
    reported = max(sender.write_lsn or 0, sender.flush_lsn or 0, replayed)
    return reported <= sender.sent_lsn and replayed > status.timeline_start


def streaming_standbys(
    status: PostgresStatus,
    cluster: ClusterView,
    me: MemberName,
    silent: frozenset[str] = frozenset(),
    synchronous_commit: str = "on",
    synchronous: frozenset[str] = frozenset(),
) -> tuple[Standby, ...]:
    """Return the members that have a streaming WAL sender.

    Connections are skipped if they report no LSN (SYNC-08), use this member's own name
    (P-SYNC-10) or are on another timeline (SYNC-22). `silent` holds the names of
    standbys whose confirmation is overdue.

    A starting server streams before it is consistent, and cannot be promoted until then. It may
    be chosen only if it is already `synchronous`, because its member key may just be late.
    """
    members = {
        sender_key(member.name): member
        for member in cluster.members
        if member.state != "stopped"  # a connection by that name is not this member
    }
    members.pop(sender_key(me), None)
    members.pop(PLACEHOLDER, None)
    for group in indistinguishable_names(member.name for member in cluster.members):
        # PostgreSQL cannot tell these names apart, so either could confirm for the
        # other.
        members.pop(sender_key(group[0]), None)
    shared = count_foreign_senders(status.senders)
    found: dict[str, Standby] = {}
    for sender in status.senders:
        member = members.get(sender_key(sender.application_name))
        positions = (sender.write_lsn, sender.flush_lsn, sender.replay_lsn)
        if member is None or sender.state != "streaming" or None in positions:
            continue
        if not is_on_current_timeline(sender, status):
            continue
        assert sender.flush_lsn is not None
        is_starting = member.state in STARTING_STATES
        standby = Standby(
            name=member.name,
            flushed=sender.flush_lsn,
            confirmed=confirmed_position(sender, synchronous_commit) or 0,
            is_reported=sender.sync_state in ("sync", "quorum"),
            is_silent=sender_key(member.name) in silent,
            is_shared=sender_key(member.name) in shared,
            may_be_chosen=member.tags.may_be_synchronous
            and (not is_starting or sender_key(member.name) in synchronous),
            may_lead=member.tags.may_lead,
            sync_priority=member.tags.sync_priority,
            failover_priority=member.tags.failover_priority,
            is_impaired=member.refuses_clients or member.disk_full or is_starting,
            is_replay_stalled=member.replay_stalled,
            is_last_choice=member.is_last_choice,
            site=member.site,
        )
        # Of two connections with the same name, only the lower LSN is certain.
        other = found.get(standby.key)
        if other is None or standby.flushed < other.flushed:
            found[standby.key] = standby
    return tuple(found[name] for name in sorted(found))


def choose_standbys(
    standbys: tuple[Standby, ...],
    settings: Settings,
    status: PostgresStatus,
    current: tuple[str, ...],
) -> tuple[tuple[MemberName, ...], int]:
    """Return the sorted names of the desired synchronous standbys, and how many must
    confirm.

    `current` holds the lowercase names in the `sync` key, which are preferred among
    equals.
    """
    eligible = [
        s for s in standbys if s.may_be_chosen and is_allowed_site(s.site, settings)
    ]
    # Avoid a name that another connection shares, if there is an alternative (SYNC-17).
    if any(s.may_lead and not s.is_shared for s in eligible):
        eligible = [s for s in eligible if not s.is_shared]
    eligible = [s for s in eligible if not _is_lagging(s, eligible, settings, status)]
    # Prefer promotable standbys; commits on the others do not survive a failover
    # (P-SYNC-03).
    eligible.sort(
        key=lambda s: (
            not s.may_lead,
            s.is_silent,
            s.is_impaired,
            -s.sync_priority,
            s.is_last_choice,  # sync_priority prepares a switchover to it
            s.is_replay_stalled,  # an ordinary query can cause that
            s.key not in current,
            -s.failover_priority,
            -s.flushed,
            s.name,
        )
    )
    count = max(settings.synchronous_node_count, 1)
    if status.server_version < VERSION_9_6:
        count = 1
    successors = [s for s in eligible if s.may_lead][:1]
    eligible = _narrow_by_site(eligible, count, settings)
    if successors and not any(s.may_lead for s in eligible):
        # The preference for a site must not leave the leader without a successor.
        eligible = successors + eligible[:count]
        count = len(eligible) if status.server_version >= VERSION_9_6 else 1
    if uses_quorum(settings, status):
        promotable = [s for s in eligible if s.may_lead]
        # Include non-promotable standbys only if there are too few others
        # (P-QUORUM-05).
        chosen = promotable if len(promotable) >= count else eligible[:count]
        names = tuple(sorted(s.name for s in chosen))
        return names, min(count, len(names))
    names = tuple(sorted(s.name for s in eligible[:count]))
    return names, len(names)


def _narrow_by_site(
    ranked: list[Standby], count: int, settings: Settings
) -> list[Standby]:
    """Return the standbys at the preferred sites, and only as many others as `count` requires.

    With more, a quorum could confirm a commit without any of the preferred ones.
    """
    if effective_mode(settings) == "balanced":
        return sorted(ranked, key=lambda one: _turn(one, ranked, settings))[:count]
    preferred = [one for one in ranked if is_preferred_site(one.site, settings)]
    if len(preferred) == len(ranked):
        return ranked
    preferred = [one for one in preferred if not one.is_silent]
    others = [one for one in ranked if one not in preferred]
    return (preferred + others)[: max(count, len(preferred))] if preferred else others


def _turn(
    standby: Standby, ranked: list[Standby], settings: Settings
) -> tuple[bool, bool, int, bool]:
    """Return a sort key that takes one standby from each site in turn, the local site last."""
    rank_at_site = [one for one in ranked if one.site == standby.site].index(standby)
    return (
        standby.is_silent,
        not standby.site,
        rank_at_site,
        standby.site == settings.site,
    )


def uses_quorum(settings: Settings, status: PostgresStatus) -> bool:
    """Return True if quorum mode is configured and supported, which needs PostgreSQL
    10.

    See P-QUORUM-01 and P-QUORUM-09.
    """
    return settings.synchronous_mode == "quorum" and status.server_version >= VERSION_10


def _is_lagging(
    standby: Standby,
    eligible: list[Standby],
    settings: Settings,
    status: PostgresStatus,
) -> bool:
    """Return True if the standby lags by more than `maximum_lag_on_syncnode` (SYNC-07).

    The lag is measured from the most advanced standby, or from the primary if there is
    only one.
    """
    limit = settings.maximum_lag_on_syncnode
    if limit <= 0:
        return False
    ahead = (
        max(other.confirmed for other in eligible)
        if len(eligible) > 1
        else (status.write_lsn or 0)
    )
    return ahead - standby.confirmed > limit
