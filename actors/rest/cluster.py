"""Build the bodies of `GET /cluster`, `/history`, `/failsafe` and `/config`.

They are built from the snapshot that the DCS watch keeps current, so a request never
reads or waits for the DCS (docs/wire-contract.md 4.4, DCS-11, REST-29).
"""

import json
from typing import Any
from urllib.parse import urlsplit

from regnal.actors.rest.status import parse_object
from regnal.actors.shared.config_changes import without_author
from regnal.actors.shared.stale_status import for_display
from regnal.messages.base import LSN, JsonText, format_lsn
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import Settings

UNKNOWN = "unknown"


def cluster_document(view: ClusterView, settings: Settings) -> JsonText:
    leader_lsn = leader_position(view)
    content: dict[str, Any] = {
        "members": [
            _member_entry(for_display(view, member), view, settings, leader_lsn)
            for member in sorted(view.members, key=lambda member: member.name)
        ],
        "scope": settings.scope,
    }
    if settings.citus is not None:
        content["group"] = settings.citus.group
    if settings.paused:
        content["pause"] = True
    failover = view.failover
    if failover is not None and failover.scheduled_at is not None:
        scheduled: dict[str, Any] = {"at": failover.scheduled_at}
        if failover.leader is not None:
            scheduled["from"] = failover.leader
        if failover.candidate is not None:
            scheduled["to"] = failover.candidate
        content["scheduled_switchover"] = scheduled
    return json.dumps(content)


def without_leader(view: ClusterView) -> ClusterView:
    """Return the snapshot without its leader and member states, for use after a long
    DCS outage.
    """
    members = tuple(
        member.model_copy(update={"state": UNKNOWN, "replication_state": None})
        for member in view.members
    )
    return view.model_copy(update={"leader": None, "members": members})


def leader_position(view: ClusterView) -> LSN:
    """Return the highest LSN that the leader is known to have reached, or 0 if unknown."""
    leader = view.leader_member
    published = leader.xlog_location or 0 if leader is not None else 0
    return max(view.status.optime if view.status is not None else 0, published)


def role_in_cluster(member: MemberView, view: ClusterView, settings: Settings) -> str:
    if member.name == view.leader_name:
        # A leader that still accepts writes is not a standby leader, whatever is
        # configured.
        is_standby = settings.is_standby_cluster and member.role != "primary"
        return "standby_leader" if is_standby else "leader"
    sync = view.sync
    if sync is not None and sync.leader is not None:
        name = member.name.lower()
        if any(standby.lower() == name for standby in sync.standbys):
            quorum = settings.synchronous_mode == "quorum"
            return "quorum_standby" if quorum else "sync_standby"
    return "replica"


def _member_entry(
    member: MemberView, view: ClusterView, settings: Settings, leader_lsn: LSN
) -> dict[str, Any]:
    is_leader = member.name == view.leader_name
    role = role_in_cluster(member, view, settings)
    state = member.state
    if role != "leader" and state == "running" and member.replication_state:
        state = member.replication_state
    content: dict[str, Any] = {
        "name": member.name,
        "role": role,
        "state": state,
    }
    if member.api_url:
        content["api_url"] = member.api_url
    content |= _address(member.conn_url)
    if member.site:
        content["site"] = member.site
    if member.timeline:
        content["timeline"] = member.timeline
    if member.pending_restart:
        content["pending_restart"] = True
    for name, document in (
        ("pending_restart_reason", member.pending_restart_reason),
        ("scheduled_restart", member.scheduled_restart),
        ("tags", member.tags.document),
    ):
        value = parse_object(document)
        if value:
            content[name] = value
    if member.trouble is not None:
        content["trouble"] = member.trouble
    if member.citus_problems:
        content["citus_problems"] = list(member.citus_problems)
    if member.slots_at_risk:
        content["slots_at_risk"] = {
            slot.name: slot.why for slot in member.slots_at_risk
        }
    if not is_leader:
        content |= _lag_fields("receive_", member.receive_lsn, leader_lsn)
        content |= _lag_fields("replay_", member.replay_lsn, leader_lsn)
        content |= _lag_fields("", member.xlog_location, leader_lsn)
    return content


def _address(conn_url: str | None) -> dict[str, Any]:
    """Return the host and port of a connection URL, which a member may lack (CTL-08)."""
    if not conn_url:
        return {}
    try:
        parts = urlsplit(conn_url)
        host, port = parts.hostname, parts.port
    except ValueError:
        return {}
    return {"host": host, "port": port or 5432} if host else {}


def _lag_fields(prefix: str, lsn: LSN | None, leader_lsn: LSN) -> dict[str, Any]:
    if lsn is None:
        return {f"{prefix}lag": UNKNOWN, f"{prefix}lsn": UNKNOWN}
    return {f"{prefix}lag": max(0, leader_lsn - lsn), f"{prefix}lsn": format_lsn(lsn)}


def history_document(view: ClusterView) -> JsonText:
    lines: list[list[Any]] = []
    for line in view.history or ():
        entry: list[Any] = [line.timeline, line.lsn, line.reason]
        if line.at is not None:
            entry.append(line.at)
            if line.leader is not None:
                entry.append(line.leader)
        lines.append(entry)
    return json.dumps(lines)


def failsafe_document(view: ClusterView) -> JsonText | None:
    if not view.failsafe:
        return None
    return json.dumps({member.name: member.api_url for member in view.failsafe})


def config_document(view: ClusterView) -> JsonText | None:
    """Return the `config` key as JSON, or None if it is missing. Invalid JSON counts as
    empty.
    """
    if view.config is None:
        return None
    return json.dumps(without_author(parse_object(view.config)))
