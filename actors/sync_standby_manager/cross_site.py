"""Announce whether commits wait for another site."""

from regnal.actors.shared.synchronous_standby_names import (
    BLOCK_COMMITS,
    StandbyNames,
    parse_standby_names,
)
from regnal.actors.step import Step
from regnal.actors.sync_standby_manager.state import SyncManager, member_spelling
from regnal.messages.frozen import replace
from regnal.messages.takeover import CrossSiteChanged


def announce_cross_site(step: Step[SyncManager]) -> Step[SyncManager]:
    """Return `step` with the announcement of a change, if there is one.

    A fallback is announced before it takes effect, and its end only afterward.
    """
    manager = step.state
    if not manager.has_lease or not manager.wants_remote_standby:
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
        standbys=tuple(member_spelling(manager, name) for name in value.names),
    )
    return replace(
        step,
        state=replace(manager, is_cross_site=is_cross_site),
        emitted=(changed, *step.emitted),
        rule=step.rule or "announce_cross_site",
    )


def _needs_another_site(manager: SyncManager, value: StandbyNames) -> bool:
    """Return True if the standbys at this site cannot confirm a commit under `value`."""
    local = {*value.names} - manager.remote_members
    return value == BLOCK_COMMITS or (not value.everybody and len(local) < value.count)
