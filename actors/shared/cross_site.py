"""The meaning of `synchronous_cross_site`."""

from regnal.messages.cluster import ClusterView
from regnal.messages.settings import CrossSiteMode, Settings

REMOTE_MODES: tuple[CrossSiteMode, ...] = ("remote_only", "prefer_remote", "balanced")
"""The modes in which commits wait for another site if they can."""


def is_remote(site: str | None, leader_site: str | None) -> bool:
    """Return True if both sites are known and differ."""
    return bool(site and leader_site) and site != leader_site


def effective_mode(settings: Settings) -> CrossSiteMode:
    """Return the mode that applies while this member is the leader."""
    is_used = settings.site and settings.is_synchronous
    return settings.synchronous_cross_site if is_used else "any"


def is_preferred_site(site: str | None, settings: Settings) -> bool:
    """Return True if this member, as the leader, wants synchronous standbys at `site`."""
    mode = effective_mode(settings)
    if mode in REMOTE_MODES:
        return is_remote(site, settings.site)
    return mode == "any" or site == settings.site


def is_allowed_site(site: str | None, settings: Settings) -> bool:
    """Return True if this member, as the leader, may have synchronous standbys at `site`."""
    is_exclusive = effective_mode(settings) in ("local_only", "remote_only")
    return not is_exclusive or is_preferred_site(site, settings)


def commits_leave_site(view: ClusterView) -> bool:
    """Return True if `sync` proves that every acknowledged commit is also at a site other than
    the leader's. Any `quorum` + 1 of its standbys have all of them.
    """
    leader, sync = view.leader_member, view.sync
    if leader is None or sync is None or sync.leader != leader.name:
        return False
    remote = (one for one in view.members if is_remote(one.site, leader.site))
    return sum(sync.lists(one.name) for one in remote) > sync.quorum
