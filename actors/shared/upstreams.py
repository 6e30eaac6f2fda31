"""Choose the member to stream from or to clone from, based on a DCS snapshot."""

from regnal.actors.shared.conn_url import host_and_port
from regnal.actors.shared.divergence import is_usable_source
from regnal.actors.shared.slot_names import slot_name
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.postgres import Upstream
from regnal.messages.settings import Settings

_WRITING_ROLES = ("primary", "promoted", "demoted")
"""Roles in which a running server may accept writes."""


def upstream_from(view: MemberView, settings: Settings, is_leader: bool) -> Upstream:
    """Return the connection details for streaming from the member `view`."""
    host, port = host_and_port(view.conn_url or "")
    return Upstream(
        member=view.name,
        host=host,
        port=port,
        slot=slot_name(settings.name) if settings.use_slots else None,
        is_leader=is_leader,
    )


def remote_upstream(settings: Settings) -> Upstream | None:
    """Return a standby cluster's remote server; None if it uses only an archive or is
    not one.
    """
    remote = settings.standby_cluster
    if remote is None or not (remote.host or remote.port):
        return None
    return Upstream(
        member=None,
        host=remote.host or "",
        port=remote.port or "5432",
        slot=remote.primary_slot_name,
        is_leader=False,
    )


def upstream_to_follow(cluster: ClusterView, settings: Settings) -> Upstream | None:
    """Return the member named by the `replicatefrom` tag if it runs and has not
    diverged, else the leader (REPL-10).

    Return None if there is no member to follow or this member is tagged `nostream`. The
    tag is ignored while it names a primary without the leader key, because the standby
    would confirm commits of a deposed primary.
    """
    if settings.tags.nostream:
        return None
    leader = cluster.leader_member
    tagged = settings.tags.replicatefrom
    if tagged and tagged != settings.name:
        chosen = cluster.member(tagged)
        is_deposed = chosen and chosen.role in _WRITING_ROLES and chosen is not leader
        if chosen and is_usable_source(chosen, cluster) and not is_deposed:
            return upstream_from(chosen, settings, chosen is leader)
    if leader is None or leader.name == settings.name or not leader.conn_url:
        return None
    return upstream_from(leader, settings, is_leader=True)


def leader_to_compare_with(cluster: ClusterView, settings: Settings) -> Upstream | None:
    """Return the leader for a member that does not normally stream from it and therefore has no
    slot there. Return None if no other member leads.
    """
    leader = cluster.leader_member
    if leader is None or leader.name == settings.name or not leader.conn_url:
        return None
    source = upstream_from(leader, settings, is_leader=True)
    return source.model_copy(update={"slot": None})


def configured_upstream(cluster: ClusterView, member: MemberView) -> MemberName | None:
    """Return the member's parent in the replication tree: its `replicatefrom` member if
    that exists, and otherwise the leader.

    Return None for the leader itself, or if there is neither.
    """
    leader = cluster.leader_member
    if leader is not None and leader.name == member.name:
        return None
    upstream = member.tags.replicatefrom
    if upstream and upstream != member.name and cluster.member(upstream) is not None:
        return upstream
    return leader.name if leader else None


def source_to_clone(cluster: ClusterView, settings: Settings) -> Upstream | None:
    """Return a usable member tagged `clonefrom`, else the leader, else None (REPL-09).

    A source at this member's site is preferred. Among several sources, the choice
    depends on this member's name, so that new members do not all clone from the same
    one.
    """
    sources = [
        member
        for member in cluster.members
        if member.tags.clonefrom
        and is_usable_source(member, cluster)
        and member.name not in (settings.name, cluster.leader_name)
    ]
    leader = cluster.leader_member
    if leader is not None and (
        leader.name == settings.name or not leader.conn_url or not leader.is_running
    ):
        leader = None
    if settings.site is not None:
        at_site = [member for member in sources if member.site == settings.site]
        is_leader_at_site = leader is not None and leader.site == settings.site
        sources = at_site or ([] if is_leader_at_site else sources)
    if sources:
        chosen = sources[sum(map(ord, settings.name)) % len(sources)]
        return upstream_from(chosen, settings, is_leader=False)
    return None if leader is None else upstream_from(leader, settings, is_leader=True)


def is_copy_unfit_for_sync(
    cluster: ClusterView, settings: Settings, source: Upstream | None
) -> bool:
    """Return True if `sync` lists this member and another one, and a copy of `source`
    could lack acknowledged commits (SYNC-24).
    """
    sync = cluster.sync
    if sync is None or sync.leader is None or not settings.is_synchronous:
        return False
    sync = sync.takeover_state or sync
    if not sync.standbys or not sync.allows(settings.name):
        return False
    # A base backup of the leader has every commit that was acknowledged before its end.
    is_basebackup = all(one.name == "basebackup" for one in settings.replica_methods)
    return not (is_basebackup and source is not None and source.is_leader)
