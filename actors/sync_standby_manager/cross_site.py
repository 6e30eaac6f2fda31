"""Determine and announce whether commits wait for another site."""

from regnal.actors.shared.cross_site import REMOTE_MODES, effective_mode, is_remote
from regnal.actors.step import Step
from regnal.actors.sync_standby_manager.spelling import member_spellings
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import sender_key
from regnal.messages.frozen import replace
from regnal.messages.synchronous_standby_names import (
    BLOCK_COMMITS,
    StandbyNames,
    parse_standby_names,
)
from regnal.messages.takeover import CrossSiteChanged


def wants_remote_standby(manager: SyncManager) -> bool:
    """Return True if the commits of this member should wait for another site."""
    return (
        manager.settings is not None
        and effective_mode(manager.settings) in REMOTE_MODES
    )


def remote_members(manager: SyncManager) -> frozenset[str]:
    """Return the normalized names of the possible synchronous standbys at other sites."""
    members = manager.cluster.members if manager.cluster else ()
    site = manager.settings.site if manager.settings else None
    return frozenset(
        sender_key(one.name)
        for one in members
        if is_remote(one.site, site) and one.tags.may_be_synchronous
    )


def expects_remote_standby(manager: SyncManager) -> bool:
    """Return True if the first commits after a promotion should wait for another site.

    That includes the former leader of a switchover, which may be the only member there.
    """
    if not wants_remote_standby(manager) or manager.cluster is None:
        return False
    if _former_leader_had_no_remote_standby(manager):
        return False
    request = None if manager.own_takeover else manager.cluster.failover
    former = (sender_key(request.leader),) if request and request.leader else ()
    return not remote_members(manager).isdisjoint(
        (*manager.expected_followers, *former)
    )


def announce_cross_site(step: Step[SyncManager]) -> Step[SyncManager]:
    """Return `step` with the announcement of a change, if there is one.

    A fallback is announced before it takes effect, and its end only afterward.
    """
    manager = step.state
    if not manager.has_lease or not wants_remote_standby(manager):
        if manager.is_cross_site is None:
            return step
        return replace(step, state=replace(manager, is_cross_site=None))
    if manager.phase not in ("promoting", "primary") or manager.cluster is None:
        return step
    pending = None if manager.setting is None else parse_standby_names(manager.setting)
    is_falling_back = pending is not None and not _needs_another_site(manager, pending)
    value = pending if is_falling_back else manager.value
    if value is None or value == BLOCK_COMMITS:
        return step
    is_cross_site = _needs_another_site(manager, value)
    if is_cross_site == manager.is_cross_site:
        return step
    assert manager.settings is not None
    assert manager.settings.site is not None
    changed = CrossSiteChanged(
        site=manager.settings.site,
        is_cross_site=is_cross_site,
        standbys=member_spellings(manager, value.names),
    )
    return replace(
        step,
        state=replace(manager, is_cross_site=is_cross_site),
        emitted=(changed, *step.emitted),
        rule=step.rule or "announce_cross_site",
    )


def _needs_another_site(manager: SyncManager, value: StandbyNames) -> bool:
    """Return True if the standbys at this site cannot confirm a commit under `value`."""
    local = {*value.names} - remote_members(manager)
    return value == BLOCK_COMMITS or (not value.everybody and len(local) < value.count)


def _former_leader_had_no_remote_standby(manager: SyncManager) -> bool:
    """Return True if the former leader and all of its standbys were at this site."""
    key = manager.former_key
    if key is None or key.leader is None:
        return False
    return remote_members(manager).isdisjoint(
        map(sender_key, (key.leader, *key.standbys))
    )
