"""Look up the sites of members, and choose the best candidate at a site."""

from collections.abc import Iterable

from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView, SyncState


def site_of(name: MemberName | None, members: Iterable[MemberView]) -> str | None:
    """Return the member's site, or None if the member is unknown or has no site."""
    return next((member.site for member in members if member.name == name), None)


def known_sites(view: ClusterView) -> list[str]:
    return sorted({one.site for one in view.members if one.site})


def best_at_site(
    cluster: ClusterView, site: str, sync: SyncState | None
) -> MemberName | None:
    """Return the best candidate at `site` according to the member keys, or None if it
    has none.

    If `sync` is given, only the members that it lists are considered.
    """
    eligible = [
        member
        for member in cluster.members
        if member.site == site
        and member.name != cluster.leader_name
        and member.is_running
        and member.tags.may_lead
        and not member.barred
        and (sync is None or sync.allows(member.name))
    ]
    eligible.sort(
        key=lambda one: (
            one.is_last_choice,
            -(one.xlog_location or 0),
            -one.tags.failover_priority,
            one.name,
        )
    )
    return eligible[0].name if eligible else None


def describe_missing_candidate(action: str, cluster: ClusterView, site: str) -> str:
    """Return the error message for a request that names a site without an eligible
    member.
    """
    named = ", ".join(known_sites(cluster)) or "none"
    return (
        f"{action} is not possible: no member at site {site} can become the leader "
        f"(known sites: {named})"
    )
