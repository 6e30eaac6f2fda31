"""Read and write the record of a major version upgrade in the dynamic configuration."""

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from pydantic import ValidationError

from regnal.actors.shared.pitr import parse_restore
from regnal.messages.base import JsonText, MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.postgres import PostgresStatus
from regnal.messages.reasons import Reason, because
from regnal.messages.upgrade import UpgradeRecord

UPGRADE_KEY = "upgrade"

UPGRADE_IN_PROGRESS = (
    "upgrade already in progress; wait, or cancel it with `regnalctl upgrade --undo`"
)


@lru_cache(maxsize=4)
def parse_upgrade(config: JsonText | None) -> UpgradeRecord | None:
    """Return the upgrade recorded in the dynamic configuration, or None if there is none."""
    try:
        document = json.loads(config or "{}")
    except ValueError, RecursionError:
        return None
    return upgrade_in(document) if isinstance(document, dict) else None


def upgrade_in(document: Mapping[str, Any]) -> UpgradeRecord | None:
    """Return the valid record in a parsed configuration, or None if there is none."""
    if not document.get(UPGRADE_KEY):
        return None
    try:
        return UpgradeRecord.model_validate_json(json.dumps(document[UPGRADE_KEY]))
    except ValidationError, TypeError:
        return None


def serialize_upgrade(record: UpgradeRecord) -> dict[str, Any]:
    return record.model_dump(mode="json", exclude_defaults=True)


def applies_to(record: UpgradeRecord, cluster: ClusterView) -> bool:
    """Return True if a committed upgrade decides which data belong to the cluster.

    The `initialize` key changes after the commit, and a DCS rollback or a delayed write can
    change it back. Either value is therefore accepted, unless a restore may have set it after
    the upgrade had ended. Any other value comes from a restore or a manual upgrade.
    """
    if record.new_system is None:
        return False
    if record.is_active:
        return cluster.initialize in (None, record.old_system, record.new_system)
    if cluster.initialize == record.obsolete_system:
        return parse_restore(cluster.config) is None
    return cluster.initialize == record.system


def stops_the_leader(record: UpgradeRecord | None) -> bool:
    """Return True while the leader is expected to stop for an upgrade or its undo."""
    return record is not None and record.step in ("switching", "undoing")


def is_switching(cluster: ClusterView | None) -> bool:
    """Return True if the leader is performing an upgrade that it has not yet committed."""
    if cluster is None or (record := parse_upgrade(cluster.config)) is None:
        return False
    return record.step == "switching" and cluster.leader_name == record.leader


def standby_wait(
    record: UpgradeRecord | None, member: MemberName, postgres: PostgresStatus | None
) -> Seconds:
    """Return how long commits may wait for an upgraded standby (UPG-11). Return 0 unless
    this member ran pg_upgrade and has the upgraded data.
    """
    if record is None or postgres is None:
        return 0.0
    is_upgraded = postgres.system_identifier == record.new_system
    return record.standby_wait_of(member) if is_upgraded else 0.0


def is_for_upgrade(reason: Reason) -> bool:
    """Return True if an intent with this reason is a step of an upgrade or its undo."""
    return reason.code.partition("_")[0] == "UPGRADE"


def is_earlier(record: UpgradeRecord, other: UpgradeRecord) -> bool:
    return (record.began, record.serial) < (other.began, other.serial)


def has_lost_record(known: UpgradeRecord | None, cluster: ClusterView) -> bool:
    """Return True if `known` is committed and the DCS has an earlier record or none.

    The record of an upgrade that has ended may be removed on purpose. It counts as lost only
    if the `initialize` key has gone back as well.
    """
    if known is None or known.new_system is None:
        return False
    stored = parse_upgrade(cluster.config)
    if stored is not None and stored.began >= known.began:
        return is_earlier(stored, known)
    return known.is_active or (
        cluster.initialize != known.system and applies_to(known, cluster)
    )


def only_upgrade_record(config: JsonText | None) -> JsonText | None:
    """Return a configuration with only the record of `config`, or None if it has none."""
    record = parse_upgrade(config)
    return json.dumps({UPGRADE_KEY: serialize_upgrade(record)}) if record else None


def is_held_back(cluster: ClusterView, member: MemberName) -> bool:
    """Return True if the upgrade holds this member back, and it has not been cloned since."""
    record, view = parse_upgrade(cluster.config), cluster.member(member)
    if record is None or record.step != "upgraded" or record.held != member:
        return False
    return view is None or not runs_upgraded_data(view, record)


def runs_upgraded_data(member: MemberView, record: UpgradeRecord) -> bool:
    """Return True if the member runs on the first timeline of the upgraded data or a later one,
    which the old data cannot do.
    """
    return member.is_running and (member.timeline or 0) >= record.timeline


def explain_obsolete_data(
    record: UpgradeRecord | None,
    cluster: ClusterView,
    member: MemberName,
    system_identifier: str | None,
) -> Reason | None:
    """Return the reason if an upgrade or its undo has made the data with this system
    identifier obsolete, and None otherwise.
    """
    if record is None or not applies_to(record, cluster):
        return None
    if system_identifier != record.obsolete_system:
        return None
    if record.step == "upgraded" and record.held == member:
        return because("UPGRADE_HELD_BACK", version=record.old_version)
    local = record.old_version if record.uses_new_version else record.new_version
    return because("UPGRADE_OBSOLETE_DATA", local=local, version=record.version)


def describe_upgrade(cluster: ClusterView) -> str | None:
    """Return the progress of an upgrade and the work that it has left, or None if there is none."""
    record = parse_upgrade(cluster.config)
    if record is None:
        return None
    versions = f"PostgreSQL {record.old_version} to {record.new_version}"
    if record.step == "switching":
        return f"{versions}, being performed by {record.leader}"
    if not applies_to(record, cluster):
        return describe_missing_slots(record)
    if record.step == "undoing":
        return f"{versions}, being undone on {record.held} (--finish cancels that)"
    state = "undone" if record.step == "undone" else "committed"
    if record.step == "upgraded" and cluster.leader is None:
        return (
            f"{versions}, {state}; only upgraded data can lead, so start {record.leader} or "
            "another upgraded member, restore a backup of the new version, or run "
            "`regnalctl upgrade --undo`"
        )
    remaining = []
    if record.failed_tasks:
        remaining.append(
            f"failed tasks: {', '.join(record.failed_tasks)} (retry with "
            f"`regnalctl upgrade {' '.join(record.retry_options)}`)"
        )
    if record.pending_tasks:
        remaining.append(f"remaining tasks: {', '.join(record.pending_tasks)}")
    else:
        if slots := describe_missing_slots(record):
            remaining.append(slots)
        if record.is_active:
            remaining.append("run `regnalctl upgrade --finish` to end it")
    return f"{versions}, {state}; {'; '.join(remaining)}" if remaining else None


def describe_missing_slots(record: UpgradeRecord) -> str | None:
    if not record.missing_slots:
        return None
    return (
        f"lost logical slots: {', '.join(record.missing_slots)} (create each on the primary as "
        "you resynchronize its consumer, or remove it from `slots`)"
    )


def has_lost_upgrade(past: ClusterView, cluster: ClusterView) -> bool:
    """Return True if the DCS predates a step of a committed upgrade (UPG-08)."""
    record = parse_upgrade(past.config)
    if record is None or not has_lost_record(record, cluster):
        return False
    return cluster.initialize in (record.old_system, record.new_system)
