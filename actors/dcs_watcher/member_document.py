"""Build the value of this member's key in the DCS (docs/wire-contract.md 2.1)."""

import json
from typing import Any

from regnal.actors.shared.conn_url import host_and_port
from regnal.actors.shared.last_dcs_state import with_deleted_sync
from regnal.actors.shared.member_problems import (
    describe_problem,
    failover_blocker,
    find_problem,
    takeover_blocker,
)
from regnal.actors.shared.member_status import MemberStatus
from regnal.messages.base import JsonText
from regnal.messages.cluster import ClusterView
from regnal.messages.contacts import ContactsChecked
from regnal.messages.postgres import PostgresStatus
from regnal.messages.risks import RisksChecked
from regnal.messages.settings import Settings

_STATES_WITH_POSITION = ("running", "restarting", "starting")
_POSITION_KEYS = frozenset({"xlog_location", "receive_lsn", "replay_lsn"})


def build_member_content(own: MemberStatus) -> dict[str, Any]:
    """Return the member key's content, without its timestamp. `own.is_known` must be
    True.
    """
    settings, status = own.settings, own.postgres
    assert settings is not None
    assert status is not None
    content: dict[str, Any] = {
        "conn_url": settings.conn_url,
        "api_url": settings.api_url,
        "state": own.published_state,
        "role": own.role,
        "version": settings.version,
        "protocol": settings.protocol,
    }
    if settings.proxy_url:
        content["proxy_url"] = settings.proxy_url
    if settings.site:
        content["site"] = settings.site
    tags = _tags(own, settings)
    if tags:
        content["tags"] = tags
    if status.process != "absent":
        content |= _server_fields(status, own.published_state)
    if status.is_primary and status.timeline_start:
        content["timeline_start"] = status.timeline_start
    names = status.synchronous_standby_names
    if settings.is_synchronous and own.role == "primary" and names is not None:
        content["synchronous_standby_names"] = names
    if status.allows_local_commits:
        content["local_commits"] = True
    cluster = own.cluster and with_deleted_sync(own.dcs_memory, own.cluster)
    sync = cluster.sync if cluster else None
    is_voting = settings.synchronous_mode == "quorum" or (sync and sync.quorum > 0)
    if is_voting and cluster:
        detached = detached_at(cluster, status)
        if detached is not None:
            content["detached"] = detached
    if own.doubts_dcs and sync is not None and sync.term and not sync.term.recovered:
        content["disputes"] = str(sync.revision)
    if own.checkpoint_due is not None and own.role == "primary":
        content["checkpoint_after_promote"] = False
    if status.pending_restart:
        content["pending_restart"] = True
        reason = _parse_object(status.pending_restart_reason)
        if reason:
            content["pending_restart_reason"] = reason
    scheduled = _parse_object(own.scheduled_restart)
    if scheduled:
        content["scheduled_restart"] = scheduled
    if settings.paused:
        content["pause"] = True
    if own.barred:
        content["barred"] = True
    if own.refuses_every_client:
        content["refuses_clients"] = True
    if own.obstacle is not None:
        content["obstacle"] = own.obstacle
    if own.full_disk is not None:
        content["disk_full"] = True
    if own.is_replay_stalled:
        content["replay_stalled"] = True
    if (problem := find_problem(own)) is not None:
        content["trouble"] = describe_problem(own)
        content["trouble_code"] = problem.code
    if takeover_blocker(own) is not None:
        content["no_takeover"] = takeover_blocker(own)
    if failover_blocker(own) is not None:
        content["no_failover"] = str(failover_blocker(own))
    if own.last_words is not None:
        values = {one.name: one.value for one in own.last_words.parameters}
        content["last_words"] = {"code": own.last_words.code, **values}
    if own.citus_problems:
        content["citus_problems"] = [str(problem) for problem in own.citus_problems]
    if own.slots_at_risk:
        content["slots_at_risk"] = {
            slot.name: str(slot.reason) for slot in own.slots_at_risk
        }
    return content | _check_results(own.checks) | _contacts(own.contacts)


def compact_json(content: dict[str, Any]) -> JsonText:
    """Return JSON without whitespace, the format of all DCS keys."""
    return json.dumps(content, separators=(",", ":"))


def without_positions(content: dict[str, Any]) -> dict[str, Any]:
    """Return the content without the LSNs. A change in the rest is published at once."""
    return {key: value for key, value in content.items() if key not in _POSITION_KEYS}


def _check_results(checks: RisksChecked | None) -> dict[str, Any]:
    content: dict[str, Any] = {}
    if checks is not None and checks.risks:
        content["risks"] = [risk.model_dump() for risk in checks.risks]
    if checks is not None and checks.other_collations is not None:
        content["other_collations"] = checks.other_collations
    return content


def _contacts(contacts: ContactsChecked | None) -> dict[str, Any]:
    content: dict[str, Any] = {}
    if contacts is not None and contacts.dcs_servers is not None:
        content["dcs_servers"] = contacts.dcs_servers.model_dump(exclude_defaults=True)
    if contacts is not None and contacts.unreachable:
        content["unreachable"] = [one.model_dump() for one in contacts.unreachable]
    return content


def _server_fields(status: PostgresStatus, state: str) -> dict[str, Any]:
    content: dict[str, Any] = {}
    if state in _STATES_WITH_POSITION and status.is_accepting:
        if status.position:
            content["xlog_location"] = status.position
        if status.in_recovery:
            if status.received_lsn is not None:
                content["receive_lsn"] = status.received_lsn
            if status.replayed_lsn is not None:
                content["replay_lsn"] = status.replayed_lsn
            if status.replication_state:
                content["replication_state"] = status.replication_state
    if status.timeline:
        content["timeline"] = status.timeline
    return content


def _tags(own: MemberStatus, settings: Settings) -> dict[str, Any]:
    tags = _parse_object(settings.tags.document)
    leaves = own.leaving or own.asks_to_be_replaced
    if leaves and own.server == "standby" and settings.is_synchronous:
        # Commits must not wait for a standby that is stopping (SYNC-13, P-SYNC-04).
        tags |= {"nosync": True, "sync_priority": 0}
    return tags


def _parse_object(document: JsonText | None) -> dict[str, Any]:
    """Parse a JSON object. Return {} if the text is not one."""
    if not document:
        return {}
    try:
        value = json.loads(document)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def detached_at(cluster: ClusterView, status: PostgresStatus) -> str | None:
    """Return the revision of `sync` if the standby cannot confirm commits of its leader.

    That is the case if both primary_conninfo and the WAL receiver name either no server or
    another member. Return None otherwise, and whenever no new leader is waiting for the answer
    (`actors/election/detachment.py`).
    """
    sync = cluster.sync
    if sync is None or not sync.standbys or cluster.leader_name in (None, sync.leader):
        return None
    if not status.is_accepting or not status.is_standby:
        return None
    servers = []
    if status.primary_conninfo_host is not None:
        servers.append((status.primary_conninfo_host, status.primary_conninfo_port))
    receiver = status.receiver
    if receiver is not None and receiver.sender_host is not None:
        servers.append((receiver.sender_host, str(receiver.sender_port)))
    others = [
        host_and_port(member.conn_url)
        for member in cluster.members
        if member.conn_url and member.name != sync.leader
    ]
    return str(sync.revision) if all(one in others for one in servers) else None
