"""The status document and the metrics (docs/wire-contract.md 4.3 and 4.5)."""

import json
from dataclasses import fields
from datetime import datetime
from operator import attrgetter
from typing import Any

from regnal.actors.rest.state import RestState, ScheduledRestart
from regnal.actors.shared.cross_site import REMOTE_MODES
from regnal.actors.shared.failover_forecast import are_commits_remote
from regnal.actors.shared.member_problems import backup_problem, describe_problem
from regnal.actors.shared.member_status import MemberStatus
from regnal.messages.base import LSN, JsonText, WallTime
from regnal.messages.postgres import PostgresStatus, WalSender

STATE_METRIC_VALUES = {
    "initializing new cluster": 0,
    "initdb failed": 1,
    "running custom bootstrap script": 2,
    "custom bootstrap failed": 3,
    "creating replica": 4,
    "running": 5,
    "starting": 6,
    "starting after custom bootstrap": 7,
    "start failed": 8,
    "restarting": 9,
    "restart failed": 10,
    "stopping": 11,
    "stopped": 12,
    "stop failed": 13,
    "crashed": 14,
    "unknown": -1,
}
"""Values of the metric patroni_postgres_state. They must never change."""


STATUS_INPUTS = attrgetter(
    *(
        one.name
        for one in fields(MemberStatus)
        if one.name not in ("lease", "claim", "dcs_memory", "replay")
    ),
    "has_lease",
    "standing",
    "doubts_dcs",
    "stored_term",
    "is_replay_stalled",
    "store_known",
    "has_dcs_lost_data",
    "trusted_sync_revision",
    "failsafe_active",
    "watchdog_failed",
    "scheduled",
    "reinitialization",
)
"""A getter for every input of the status document and the metrics, to detect changes."""


def state_of(own: MemberStatus) -> str:
    """Return the published state, which is `unknown` if a running server is
    unresponsive.
    """
    state = own.published_state
    is_unresponsive = (
        own.postgres is not None and own.postgres.process == "unresponsive"
    )
    return "unknown" if is_unresponsive and state == "running" else state


def is_running(own: MemberStatus) -> bool:
    """Return True if PostgreSQL accepts connections."""
    status = own.postgres
    return status is not None and status.is_accepting and state_of(own) == "running"


def role_of(own: MemberStatus) -> str:
    """Return the published role, which is `uninitialized` until the settings are known."""
    return own.role if own.settings is not None else "uninitialized"


def is_unlocked(rest: RestState) -> bool:
    """Return True if the cluster has no leader or the DCS is unreachable (REST-27)."""
    return not rest.store_known or rest.cluster is None or rest.cluster.leader is None


def is_synchronous(rest: RestState) -> bool:
    return _listed_in_sync(rest, "on")


def is_quorum(rest: RestState) -> bool:
    return _listed_in_sync(rest, "quorum")


def _listed_in_sync(rest: RestState, mode: str) -> bool:
    settings, view = rest.settings, rest.cluster
    if settings is None or view is None or view.sync is None:
        return False
    if not settings.is_synchronous or settings.synchronous_mode != mode:
        return False
    if view.sync.leader is None or rest.role != "replica":
        return False
    name = rest.member.lower()
    return any(standby.lower() == name for standby in view.sync.standbys)


def status_document(rest: RestState) -> JsonText:
    """Return the body of `GET /patroni`, except for `dcs_last_seen`."""
    content: dict[str, Any] = {"state": state_of(rest), "role": role_of(rest)}
    if rest.postgres is not None and is_running(rest):
        content |= _server_fields(rest, rest.postgres)
    if rest.postgres is not None and rest.has_own_wal:
        content |= _end_of_wal(rest, rest.postgres)
    content |= _cluster_fields(rest)
    if rest.scheduled is not None:
        content["scheduled_restart"] = scheduled_document(rest.scheduled)
    if rest.reinitialization is not None:
        content["reinitialize"] = {"state": rest.reinitialization.state}
        if rest.reinitialization.error is not None:
            content["reinitialize"]["error"] = rest.reinitialization.error
    if rest.watchdog_failed:
        content["watchdog_failed"] = True
    if rest.barred:
        content["barred"] = True
    if rest.refuses_every_client:
        content["refuses_clients"] = True
    if rest.full_disk is not None:
        content["disk_full"] = True
    if rest.is_replay_stalled:
        content["replay_stalled"] = True
    if rest.stands_aside:
        content["stands_aside"] = True
    if rest.is_on_another_branch or (rest.postgres and rest.postgres.has_diverged):
        content["diverged"] = True
    content |= _dcs_memory_fields(rest)
    if describe_problem(rest) is not None:
        content["trouble"] = describe_problem(rest)
    return json.dumps(content)


def _dcs_memory_fields(rest: RestState) -> dict[str, Any]:
    """Return what shows a candidate that its `sync` key comes from a backup (KNOW-06).

    The revision is needed while this member has not yet read the restored keys. The
    leader omits it, because no candidate competes with a primary.
    """
    content: dict[str, Any] = {}
    if rest.has_dcs_lost_data:
        content["dcs_lost_data"] = True
    if rest.trusted_sync_revision is not None and not rest.has_lease:
        content["sync_revision"] = rest.trusted_sync_revision
    if rest.stored_term is not None and not rest.is_on_another_branch:
        content["term"] = rest.stored_term.model_dump(exclude_defaults=True)
    return content


def _server_fields(rest: RestState, status: PostgresStatus) -> dict[str, Any]:
    content: dict[str, Any] = {}
    if status.postmaster_started_at is not None:
        content["postmaster_start_time"] = format_database_time(
            status.postmaster_started_at
        )
    content["server_version"] = status.server_version
    if not status.end_is_unknown:
        # Otherwise omitted: Patroni would mistake the replayed LSN for the end of the
        # WAL.
        content["xlog"] = _positions(status)
    if is_synchronous(rest):
        content["sync_standby"] = True
    if is_quorum(rest):
        content["quorum_standby"] = True
    if status.end_timeline:
        content["timeline"] = status.end_timeline
    if status.replication_state is not None:
        content["replication_state"] = status.replication_state
    if status.senders:
        content["replication"] = [_sender(sender) for sender in status.senders]
    return content


def _end_of_wal(rest: RestState, status: PostgresStatus) -> dict[str, Any]:
    """Return `wal_end` if `xlog` does not show how much WAL this member has (KNOW-01,
    KNOW-02).
    """
    if is_running(rest):
        # A standby that has received nothing since it started may have more WAL on disk
        # than `xlog` shows.
        is_reported = not status.in_recovery or _received_lsn(status) > 0
    else:
        # The server has stopped, and its last reported LSN may not be the final one.
        is_reported = status.disk_lsn is None
    if is_reported and not status.end_is_unknown:
        return {}
    end = {
        "location": status.position,
        "timeline": status.end_timeline,
        "is_known": not status.end_is_unknown,
    }
    return {"wal_end": end}


def _positions(status: PostgresStatus) -> dict[str, Any]:
    if not status.in_recovery:
        return {"location": status.write_lsn or 0}
    at = status.replayed_at
    return {
        "received_location": _received_lsn(status),
        "replayed_location": status.replayed_lsn or 0,
        "replayed_timestamp": format_database_time(at) if at is not None else None,
        "paused": status.replay_paused,
    }


def _received_lsn(status: PostgresStatus) -> LSN:
    """Return the received LSN, counting WAL that was on disk before the server started."""
    return status.received_lsn or status.disk_lsn or 0


def _sender(sender: WalSender) -> dict[str, Any]:
    return {
        "usename": sender.username,
        "application_name": sender.application_name,
        "client_addr": sender.client_addr,
        "state": sender.state,
        "sync_state": sender.sync_state,
        "sync_priority": sender.sync_priority,
    }


def _cluster_fields(rest: RestState) -> dict[str, Any]:
    settings, status, view = rest.settings, rest.postgres, rest.cluster
    content: dict[str, Any] = {}
    if settings is not None and settings.paused:
        content["pause"] = True
    if is_unlocked(rest):
        content["cluster_unlocked"] = True
    if rest.failsafe_active:
        content["failsafe_mode_is_active"] = True
    tags = parse_object(settings.tags.document) if settings is not None else {}
    if tags:
        content["tags"] = tags
    identifier = status.system_identifier if status is not None else None
    if identifier is None and view is not None:
        identifier = view.initialize
    if identifier:
        content["database_system_identifier"] = identifier
    if status is not None and status.pending_restart:
        content["pending_restart"] = True
        reason = parse_object(status.pending_restart_reason)
        if reason:
            content["pending_restart_reason"] = reason
    if settings is not None:
        content["patroni"] = {
            "version": settings.version,
            "scope": settings.scope,
            "name": settings.name,
        }
    return content


def scheduled_document(scheduled: ScheduledRestart) -> dict[str, Any]:
    """Return the scheduled restart in the format of the status document."""
    content: dict[str, Any] = {"schedule": scheduled.at}
    if scheduled.filters.role is not None:
        content["role"] = scheduled.filters.role
    if scheduled.filters.postgres_version is not None:
        content["postgres_version"] = scheduled.filters.postgres_version
    if scheduled.filters.restart_pending:
        content["restart_pending"] = True
    if scheduled.timeout is not None:
        content["timeout"] = scheduled.timeout
    return content


def metrics(rest: RestState) -> JsonText:
    """Return the metric values by name. Omitted metrics are 0 (METRICS-02, P-REST-25)."""
    settings, view = rest.settings, rest.cluster
    status = rest.postgres if is_running(rest) else None
    values: dict[str, float | str] = {
        "patroni_postgres_running": int(is_running(rest)),
        "patroni_primary": int(role_of(rest) == "primary"),
        "patroni_master": int(role_of(rest) == "primary"),
        "patroni_standby_leader": int(role_of(rest) == "standby_leader"),
        "patroni_replica": int(role_of(rest) == "replica"),
        "patroni_sync_standby": int(is_synchronous(rest)),
        "patroni_quorum_standby": int(is_quorum(rest)),
        "patroni_cluster_unlocked": int(is_unlocked(rest)),
        "patroni_failsafe_mode_is_active": int(rest.failsafe_active),
        "patroni_postgres_state": STATE_METRIC_VALUES.get(state_of(rest), -1),
    }
    if status is not None:
        values |= _server_metrics(status)
    if rest.postgres is not None:
        values["patroni_pending_restart"] = int(rest.postgres.pending_restart)
    values |= _backup_metrics(rest) | _citus_metrics(rest)
    values |= _site_metrics(rest)
    if settings is not None:
        listed = view.failsafe if view is not None and view.failsafe else ()
        tags = settings.tags
        values |= {
            "patroni_version": padded_version(settings.version),
            "patroni_is_paused": int(settings.paused),
            "patroni_failsafe_mode_enabled": int(settings.failsafe_mode),
            "patroni_failsafe_member": int(
                any(member.name == rest.member for member in listed)
            ),
            "patroni_failover_priority": tags.failover_priority if tags.may_lead else 0,
        }
    return json.dumps(values)


def _site_metrics(rest: RestState) -> dict[str, float | str]:
    """Return the metric of a leader whose commits should wait for another site."""
    settings, view = rest.settings, rest.cluster
    if settings is None or view is None or view.leader_name != rest.member:
        return {}
    if (
        settings.synchronous_cross_site not in REMOTE_MODES
        or settings.is_standby_cluster
    ):
        return {}
    return {"regnal_commits_cross_site": int(are_commits_remote(view, settings))}


def _citus_metrics(rest: RestState) -> dict[str, float | str]:
    """Return the number of Citus problems, only on the leader of a Citus group."""
    settings, view = rest.settings, rest.cluster
    if settings is None or settings.citus is None:
        return {}
    if view is None or view.leader_name != rest.member:
        return {}
    return {"regnal_citus_problems": len(rest.citus_problems)}


def _backup_metrics(own: MemberStatus) -> dict[str, float | str]:
    """Return the archiving metrics and, if monitored, the backup metrics; only on the
    primary.
    """
    if own.postgres is None or not own.postgres.is_primary:
        return {}
    values: dict[str, float | str] = {}
    if own.postgres.unarchived is not None and own.postgres.is_accepting:
        values["regnal_archiving_fails"] = int(own.postgres.unarchived != "")
    if own.backups is not None:
        problem = backup_problem(own)
        values |= {
            "regnal_last_backup_time": epoch_seconds(own.backups.newest),
            "regnal_backups_in_order": int(problem is None),
            "regnal_backups_trouble": str(problem or ""),
        }
    return values


def _server_metrics(status: PostgresStatus) -> dict[str, float | str]:
    values: dict[str, float | str] = {
        "patroni_postmaster_start_time": epoch_seconds(status.postmaster_started_at),
        "patroni_postgres_server_version": status.server_version,
        "patroni_postgres_timeline": status.timeline,
    }
    if not status.in_recovery:
        return values | {"patroni_xlog_location": status.write_lsn or 0}
    streaming = status.replication_state == "streaming"
    return values | {
        "patroni_xlog_received_location": _received_lsn(status),
        "patroni_xlog_replayed_location": status.replayed_lsn or 0,
        "patroni_xlog_replayed_timestamp": epoch_seconds(status.replayed_at),
        "patroni_xlog_paused": int(status.replay_paused),
        "patroni_postgres_streaming": int(streaming),
        "patroni_postgres_in_archive_recovery": int(not streaming),
    }


def padded_version(version: str) -> str:
    """Return a version such as `4.1.5` in the form `040105`."""
    parts = version.split(".")
    if not all(part.isdecimal() for part in parts):
        return "0"
    return "".join(part.zfill(2) for part in parts)


def format_database_time(text: WallTime) -> str:
    """Format a timestamp as PostgreSQL does, but always with microseconds."""
    try:
        timestamp = datetime.fromisoformat(text)
    except ValueError:
        return text
    return timestamp.isoformat(sep=" ", timespec="microseconds")


def epoch_seconds(text: WallTime | None) -> float:
    """Return the seconds since the Unix epoch, or 0 if the time is unknown or invalid."""
    if text is None:
        return 0
    try:
        timestamp = datetime.fromisoformat(text)
    except ValueError:
        return 0
    return timestamp.timestamp() if timestamp.tzinfo is not None else 0


def parse_object(document: JsonText | None) -> dict[str, Any]:
    """Parse a JSON object that other software may have written. Return {} for anything
    else.
    """
    if not document:
        return {}
    try:
        value = json.loads(document)
    except ValueError, RecursionError:
        return {}
    return value if isinstance(value, dict) else {}
