"""The metrics that `GET /metrics` derives from the member's status and incidents.

Patroni's keep their names, so that existing dashboards and alerts keep working.
"""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.messages.base import JsonText, MemberName
from regnal.messages.identity import MemberIdentity
from regnal.messages.postgres import PostgresStatus
from regnal.messages.status import StatusSnapshot

METRICS = (
    Metric("patroni_version", "gauge", "Version, two digits to each part."),
    Metric(
        "patroni_postgres_running",
        "gauge",
        "Value is 1 if Postgres is running, 0 otherwise.",
    ),
    Metric(
        "patroni_postmaster_start_time",
        "gauge",
        "Epoch seconds since Postgres started.",
    ),
    Metric(
        "patroni_primary",
        "gauge",
        "Value is 1 if this node is the primary, 0 otherwise.",
    ),
    Metric("patroni_master", "gauge", "Former name of patroni_primary."),
    Metric(
        "patroni_xlog_location",
        "counter",
        "Current location of the Postgres transaction log, 0 if this node is not the primary.",
    ),
    Metric(
        "patroni_standby_leader",
        "gauge",
        "Value is 1 if this node is the standby leader, 0 otherwise.",
    ),
    Metric(
        "patroni_replica", "gauge", "Value is 1 if this node is a replica, 0 otherwise."
    ),
    Metric(
        "patroni_sync_standby",
        "gauge",
        "Value is 1 if this node is a synchronous standby, 0 otherwise.",
    ),
    Metric(
        "patroni_quorum_standby",
        "gauge",
        "Value is 1 if this node is a quorum standby, 0 otherwise.",
    ),
    Metric(
        "patroni_xlog_received_location",
        "counter",
        "Current location of the received Postgres transaction log, 0 if this node is the primary.",
    ),
    Metric(
        "patroni_xlog_replayed_location",
        "counter",
        "Current location of the replayed Postgres transaction log, 0 if this node is the primary.",
    ),
    Metric(
        "patroni_xlog_replayed_timestamp",
        "gauge",
        "Current timestamp of the replayed Postgres transaction log, 0 if unknown.",
    ),
    Metric(
        "patroni_xlog_paused",
        "gauge",
        "Value is 1 if the replay of the Postgres transaction log is paused, 0 otherwise.",
    ),
    Metric(
        "patroni_postgres_streaming",
        "gauge",
        "Value is 1 if Postgres is streaming, 0 otherwise.",
    ),
    Metric(
        "patroni_postgres_in_archive_recovery",
        "gauge",
        "Value is 1 if Postgres is replaying from the archive, 0 otherwise.",
    ),
    Metric(
        "patroni_postgres_server_version",
        "gauge",
        "Version of Postgres, 0 if unknown.",
    ),
    Metric(
        "patroni_cluster_unlocked",
        "gauge",
        "Value is 1 if the cluster has no leader, 0 otherwise.",
    ),
    Metric(
        "patroni_failsafe_mode_is_active",
        "gauge",
        "Value is 1 if failsafe mode is active, 0 otherwise.",
    ),
    Metric(
        "patroni_failsafe_mode_enabled",
        "gauge",
        "Value is 1 if failsafe mode is switched on, 0 otherwise.",
    ),
    Metric(
        "patroni_failsafe_member",
        "gauge",
        "Value is 1 if this node is listed in the failsafe key, 0 otherwise.",
    ),
    Metric(
        "patroni_failover_priority",
        "gauge",
        "Priority of this node in a failover, 0 if it may not lead.",
    ),
    Metric(
        "patroni_postgres_timeline",
        "gauge",
        "Timeline of this node, 0 if Postgres is not running.",
    ),
    Metric(
        "patroni_dcs_last_seen",
        "gauge",
        "Epoch timestamp when the DCS was last contacted successfully.",
    ),
    Metric(
        "patroni_pending_restart",
        "gauge",
        "Value is 1 if the node needs a restart, 0 otherwise.",
    ),
    Metric(
        "patroni_is_paused",
        "gauge",
        "Value is 1 if automatic failover is switched off, 0 otherwise.",
    ),
    Metric(
        "patroni_postgres_state",
        "gauge",
        "Numeric representation of the state of Postgres.",
    ),
)

COMMITS_CROSS_SITE = Metric(
    "regnal_commits_cross_site",
    "gauge",
    "Value is 1 if a standby at another site confirms every commit, 0 otherwise.",
)
"""Reported by a leader if `synchronous_cross_site` asks for another site."""

BACKUP_METRICS = (
    Metric(
        "regnal_archiving_fails",
        "gauge",
        "Value is 1 if this primary could not archive its last WAL file, 0 otherwise.",
    ),
    Metric(
        "regnal_last_backup_time",
        "gauge",
        "Epoch seconds at which the newest backup ended, 0 if there is none.",
    ),
)
"""Reported by a primary. The second metric requires a configured backup tool."""

BACKUPS_IN_ORDER = Metric(
    "regnal_backups_in_order",
    "gauge",
    "Value is 1 if the newest backup is recent enough and has all its WAL, 0 otherwise.",
)
"""Reported by a primary with a configured backup tool. The `why` label names the
problem.
"""

CITUS_PROBLEMS = Metric(
    "regnal_citus_problems",
    "gauge",
    "Number of problems that this leader reports about the metadata of Citus.",
)
"""Reported by the leader of a Citus group."""

LAST_FAILOVER_TIME = Metric(
    "regnal_last_failover_time",
    "gauge",
    "Epoch seconds of the last automatic failover to this member, 0 if none is recorded.",
)
LOST_COMMITS = Metric(
    "regnal_lost_commits",
    "gauge",
    "Acknowledged commits that this member knows to be lost, in its open incidents.",
)
SLOT_RETAINED_BYTES = Metric(
    "regnal_slot_retained_bytes", "gauge", "WAL that the replication slot retains."
)


def snapshot_metrics(snapshot: StatusSnapshot) -> Sequence[Measurement]:
    """Return the snapshot's metrics. A Patroni metric that is missing from the snapshot
    is 0 (METRICS-02).
    """
    values: dict[str, Any] = json.loads(snapshot.metrics)
    values["patroni_dcs_last_seen"] = snapshot.dcs_last_seen
    found = [Measurement(one, (Sample(values.get(one.name, 0)),)) for one in METRICS]
    found += [
        Measurement(one, (Sample(values[one.name]),))
        for one in (*BACKUP_METRICS, CITUS_PROBLEMS, COMMITS_CROSS_SITE)
        if one.name in values
    ]
    if BACKUPS_IN_ORDER.name in values:
        why = values.get("regnal_backups_trouble")
        sample = Sample(values[BACKUPS_IN_ORDER.name], {"why": why} if why else {})
        found.append(Measurement(BACKUPS_IN_ORDER, (sample,)))
    return found


def incident_metrics(member: MemberName, document: JsonText) -> Sequence[Measurement]:
    """Return the metrics of the member's `GET /incidents`.

    Only the successor reports a failover, because a member that was down during a switchover
    takes that for one.
    """
    incidents = json.loads(document)
    failovers = (
        datetime.fromisoformat(one["began"]).timestamp()
        for one in incidents
        if (one["change"], one["leader"]) == ("automatic", member)
    )
    losses = (one["loss"] for one in incidents if one["open"] and "loss" in one)
    lost = sum(loss["acknowledged"] or 0 for loss in losses)
    return (
        Measurement(LAST_FAILOVER_TIME, (Sample(max(failovers, default=0)),)),
        Measurement(LOST_COMMITS, (Sample(lost),)),
    )


def slot_metrics(status: PostgresStatus | None) -> Sequence[Measurement]:
    retained = status.wal_retained_by_slots if status else {}
    samples = [Sample(size, {"slot": name}) for name, size in retained.items()]
    return (Measurement(SLOT_RETAINED_BYTES, samples),) if samples else ()


def labels_of(snapshot: StatusSnapshot, group: int | None = None) -> Mapping[str, str]:
    """Return the labels that identify the member."""
    return MemberIdentity(snapshot.scope, snapshot.name, group).labels
