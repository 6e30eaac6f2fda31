"""Derive a cluster's write availability from its DCS keys."""

from collections.abc import Iterator
from functools import lru_cache
from typing import Literal

from regnal.actors.shared.stale_status import is_unconfirmed
from regnal.actors.shared.upstreams import configured_upstream
from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.problems import ConfigurationError
from regnal.messages.base import JsonText
from regnal.messages.cluster import SERVICE_PROTOCOL, ClusterView, MemberView
from regnal.messages.settings import Settings
from regnal.verdict.contacts import is_silent
from regnal.verdict.model import CLUSTER, Finding

Writes = Literal["accepted", "refused", "standby", "unknown"]
"""Write availability. `standby` is a standby cluster, which never accepts writes."""

NO_LEADER = "NO_LEADER"

_SIGNS_OF_A_PRIMARY = ("FAILSAFE_GRANT", "PRIMARY_STILL_RUNS", "PRIMARY_WITHOUT_DAEMON")


def write_availability(view: ClusterView, settings: Settings) -> Writes:
    leader = view.leader_member
    if view.leader is None:
        if not view.initialize:
            return "unknown"  # The cluster is being created, or its keys were removed.
        # In these modes, a primary can continue without the leader key.
        if settings.paused:
            return "unknown"
        return _failsafe_writes(view) if settings.failsafe_mode else "refused"
    if leader is None or leader.state == "unknown":
        return "unknown"
    if leader.role == "standby_leader":
        return "standby"
    if leader.blocks_writes or not _runs_primary(leader):
        return "refused"
    # Only some writes fail if the full disk is that of a tablespace.
    is_in_doubt = leader.problem == "DISK_FULL" or leader.obstacle is not None
    return "unknown" if is_in_doubt or may_block_commits(view, settings) else "accepted"


def _failsafe_writes(view: ClusterView) -> Writes:
    """Return whether a primary continues in failsafe mode, although the leader key is gone.

    It needs the consent of every member. A running Regnal standby that has given it queries
    the primary, and publishes the result as its reason for staying out of the election. The key
    of a member that no longer responds to the others shows nothing.
    """
    members = [one for one in view.members if not is_silent(view, one)]
    if any(one.problem == "PRIMARY_STILL_RUNS" and _streams(one) for one in members):
        return "accepted"
    if any(
        _runs_primary(one) or _streams(one) or one.problem in _SIGNS_OF_A_PRIMARY
        for one in members
    ):
        return "unknown"
    has_witness = any(one.runs_regnal and one.is_running for one in members)
    return "refused" if has_witness else "unknown"


def continues_without_key(view: ClusterView, settings: Settings) -> bool:
    """Return True if a primary is known to accept writes, although there is no leader key."""
    return view.leader is None and write_availability(view, settings) == "accepted"


def write_findings(view: ClusterView, settings: Settings) -> Iterator[Finding]:
    """Yield the reasons why writes are impossible, in doubt, or less safe than configured."""
    writes, leader = write_availability(view, settings), view.leader_member
    if continues_without_key(view, settings):
        yield Finding(
            "PRIMARY_WITHOUT_DCS",
            "critical",
            CLUSTER,
            "the primary has lost its leader key, and accepts writes as long as it reaches "
            "every member (failsafe_mode); there is no failover meanwhile",
            "restore its connection to the DCS, and stop no member until then",
        )
        return
    if view.leader is None:
        is_down = writes == "refused"
        effect = "does not accept" if is_down else "may not accept"
        yield Finding(
            NO_LEADER,
            "critical" if view.is_initialized else "warning",
            CLUSTER,
            f"the cluster has no leader: the database {effect} writes",
            "see the members' problems for why none is promoted, and docs/troubleshoot.md",
            stops_writes=is_down,
        )
        return
    name = view.leader.name
    if leader is None or is_silent(view, leader):
        text = "is the leader, but does not respond"
        remedy = "check its host, its daemon and the network"
        yield Finding("LEADER_SILENT", "critical", name, text, remedy)
    elif writes == "refused":
        text = "is the leader, but accepts no writes"
        if not leader.is_running:
            text += f" ({leader.state})"
        remedy = "see its other findings and its log"
        yield Finding("NO_WRITES", "critical", name, text, remedy, stops_writes=True)
    elif writes == "unknown" or not leader.is_running:
        text = "is the leader, but writes may fail"
        if may_block_commits(view, settings):
            text = "commits are probably blocked, because no synchronous standby is running (synchronous_mode_strict)"
        if writes == "standby":
            text = f"is the standby leader, but its PostgreSQL is not available ({leader.state})"
        yield Finding("LEADER_IN_DOUBT", "critical", name, text, "see its log")
    elif writes == "standby" and leader.replication_state is None:
        text = "is the standby leader, but reports no replication from its source"
        yield Finding("NO_SOURCE", "critical", name, text, "see its PostgreSQL log")
    if settings.is_synchronous:
        yield from _synchronous_findings(view, settings)
    elif not settings.is_standby_cluster and _lacks_mode(view.config):
        group = f" --group {settings.citus.group}" if settings.citus else ""
        yield Finding(
            "SYNCHRONOUS_MODE_UNSET",
            "warning",
            CLUSTER,
            "synchronous_mode is not set, so a failover can lose acknowledged commits",
            f"regnalctl edit-config{group} -s synchronous_mode=true (or quorum), or "
            "-s synchronous_mode=false to accept that loss",
        )


@lru_cache(maxsize=256)
def _lacks_mode(config: JsonText | None) -> bool:
    """Return True if the configuration is known and does not set `synchronous_mode`."""
    if config is None:
        return False
    try:
        return "synchronous_mode" not in check_dynamic(config).document
    except ConfigurationError:
        return False


def _synchronous_findings(view: ClusterView, settings: Settings) -> Iterator[Finding]:
    """Strict mode needs a spare standby, or else the loss of one blocks commits."""
    required, is_strict = (
        settings.synchronous_node_count,
        settings.synchronous_mode_strict,
    )
    available = sum(
        one.name != view.leader_name
        and one.tags.may_be_synchronous
        and one.is_running
        and not is_unconfirmed(view, one.name)
        and configured_upstream(view, one) in (None, view.leader_name)
        for one in view.members
    )
    counted = (
        f"{available} of the {required} required synchronous standbys are available"
    )
    if available < required:
        # Only the leader knows whether they wait: a standby confirms without its daemon.
        effect = "can block" if is_strict else "have fewer copies than configured"
        if view.leader_member and view.leader_member.obstacle == "standbys":
            effect = "are blocked"
        yield Finding(
            "TOO_FEW_SYNCHRONOUS_STANDBYS",
            "critical" if is_strict else "warning",
            "synchronous mode",
            f"only {counted}: commits {effect}",
            "add replicas, or restore those that are down or cut off",
        )
    elif available == required and is_strict:
        yield Finding(
            "NO_SPARE_SYNCHRONOUS_STANDBY",
            "warning",
            "synchronous mode",
            f"{counted}, with no spare: the loss of one stops all writes",
            "add a replica, or turn synchronous_mode_strict off",
        )


def may_block_commits(view: ClusterView, settings: Settings) -> bool:
    """Return True if strict mode has no running synchronous standby, and the leader's key
    does not show whether commits wait.

    Patroni never reports that, and Regnal 0.4.0 reports only one problem at a time. The keys
    are no proof, because a standby can confirm commits without its daemon.
    """
    leader, sync = view.leader_member, view.sync
    if not (settings.is_synchronous and settings.synchronous_mode_strict):
        return False
    if leader is None or not _runs_primary(leader):
        return False
    if leader.protocol >= SERVICE_PROTOCOL:
        return False
    if leader.runs_regnal and leader.trouble is None:
        return False
    return sync is None or not any(
        one.is_running and sync.lists(one.name) for one in view.members if one != leader
    )


def _streams(member: MemberView) -> bool:
    return member.replication_state == "streaming"


def _runs_primary(member: MemberView) -> bool:
    return member.is_running and member.role == "primary"
