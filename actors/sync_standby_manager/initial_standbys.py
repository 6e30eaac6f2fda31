"""Choose the first standbys, which may take over from a new leader before they stream
from it.

The claim of the `sync` key normally makes all other members ineligible, because none is
known to have the commits that the new leader will acknowledge. It can name first
standbys (TAKE-13) if the guard is bound to their heartbeat acknowledgments and
PostgreSQL is certain to hold all commits from the promotion on. Commits are released
only when all first standbys stream on the new timeline, or when the key no longer names
them (`rules._release_held_commits`).
"""

from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.cross_site import is_preferred_site
from regnal.actors.sync_standby_manager.cross_site import (
    expects_remote_standby,
    remote_members,
)
from regnal.actors.sync_standby_manager.heartbeat_targets import (
    heartbeats_for,
    targets_among,
)
from regnal.actors.sync_standby_manager.plan import Voters
from regnal.actors.sync_standby_manager.spelling import member_spellings
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.actors.sync_standby_manager.takeover_state import PromotionPreparation
from regnal.messages.application_name import (
    PLACEHOLDER,
    indistinguishable_names,
    sender_key,
)
from regnal.messages.base import Instant
from regnal.messages.cluster import FirstStandbys, MemberView
from regnal.messages.frozen import replace
from regnal.messages.postgres import SetSynchronousStandbys
from regnal.messages.takeover import FirstStandbysChosen, SendBeats


def candidates(manager: SyncManager) -> Voters | None:
    """Return the members being prepared as first standbys, or None if none are.

    The former leader's synchronous standbys are preferred, because they were recently
    healthy.
    """
    promotion, cluster, settings = manager.promotion, manager.cluster, manager.settings
    if promotion is None or not promotion.is_open or not manager.is_about_to_lead:
        return None
    if cluster is None or settings is None or manager.first_standbys is not None:
        return None
    if indistinguishable_names(member.name for member in cluster.members):
        return None  # one member could confirm commits in another's name
    former = manager.former_key
    reachable = {one.name for one in targets_among(manager, manager.expected_followers)}
    reachable -= {
        former.leader if former else None
    }  # its member key may still show it as a replica
    eligible = [m for m in cluster.members if m.name in reachable and m.tags.may_lead]
    eligible = [m for m in eligible if not _is_ahead(m, manager, promotion)]
    eligible.sort(
        key=lambda member: (
            not is_preferred_site(member.site, settings),
            former is None or not former.allows(member.name),
            -member.tags.sync_priority,
            -member.tags.failover_priority,
            member.name,
        )
    )
    chosen = eligible[: max(settings.synchronous_node_count, 1)]
    voters = Voters(tuple(sorted(sender_key(member.name) for member in chosen)))
    if expects_remote_standby(manager) and remote_members(manager).isdisjoint(
        voters.names
    ):
        return None
    return voters if heartbeats_for(manager, voters) is not None else None


def _is_ahead(
    member: MemberView, manager: SyncManager, promotion: PromotionPreparation
) -> bool:
    """Return True if the member has published an LSN beyond the end of the local WAL.

    It could not stream from this member, so it would never confirm a commit. Safety
    does not depend on this check, because a published LSN can be out of date.
    """
    if promotion.lsn is None or manager.postgres is None:
        return False
    return (member.xlog_location or 0) > max(promotion.lsn, manager.postgres.position)


def ask_whether_commits_will_wait(
    manager: SyncManager, now: Instant
) -> RuleResult[SyncManager] | None:
    """Make PostgreSQL hold all commits from the promotion on, and ask for confirmation."""
    first, promotion = candidates(manager), manager.promotion
    if first is None or promotion is None or manager.settings is None:
        return None
    if promotion.asked == PLACEHOLDER or manager.is_waiting:
        return None
    command = SetSynchronousStandbys(
        value=PLACEHOLDER, timeout=manager.settings.retry_timeout, before_promotion=True
    )
    pending = PromotionPreparation(asked=PLACEHOLDER)
    return RuleResult(
        replace(manager, setting=PLACEHOLDER, promotion=pending, restore_due=True),
        emitted=(command,),
        facts={"value": manager.value_text},
    )


def name_the_first_standbys(
    manager: SyncManager, now: Instant
) -> RuleResult[SyncManager] | None:
    """Report the first standbys once commits are certain to wait and the guard is
    bound.
    """
    first, promotion, takeover = (
        candidates(manager),
        manager.promotion,
        manager.takeover,
    )
    if first is None or promotion is None or promotion.lsn is None:
        return None
    command = takeover.order
    if promotion.asked != PLACEHOLDER or manager.setting is not None:
        return None
    if command is None or command.unbound != heartbeats_for(manager, first):
        return None
    if not takeover.is_bound or takeover.heard != "all":
        return None
    named = replace(takeover, first=first.names, may_be_taken=True)
    return _report_choice(
        replace(manager, takeover=named), _build_first_standbys(manager, first, command)
    )


def do_without_first_standbys(
    manager: SyncManager, now: Instant
) -> RuleResult[SyncManager] | None:
    """Let the promotion proceed without first standbys.

    Either there are no candidates, or PostgreSQL is not certain to hold commits for
    them.
    """
    promotion = manager.promotion
    if promotion is None or not promotion.is_open or not manager.is_about_to_lead:
        return None
    has_response = promotion.asked is not None and manager.setting is None
    if candidates(manager) is not None and not (has_response and promotion.lsn is None):
        return None
    return _report_choice(manager, None)


def _build_first_standbys(
    manager: SyncManager, first: Voters, command: SendBeats
) -> FirstStandbys:
    assert manager.postgres is not None
    assert manager.promotion is not None
    assert manager.promotion.lsn is not None
    return FirstStandbys(
        names=member_spellings(manager, first.names),
        takeover_after=command.after,
        former_leader=manager.former_key.leader if manager.former_key else None,
        timeline=manager.postgres.end_timeline,
        lsn=manager.promotion.lsn,
    )


def _report_choice(
    manager: SyncManager, first: FirstStandbys | None
) -> RuleResult[SyncManager]:
    assert manager.promotion is not None
    return RuleResult(
        replace(manager, promotion=replace(manager.promotion, is_open=False)),
        emitted=(FirstStandbysChosen(first=first),),
        facts={"value": manager.value_text},
    )
