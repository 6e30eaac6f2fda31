"""Print what a restore of the whole cluster will do, and how to inspect its result."""

from collections.abc import Sequence

from regnal.bridges.postgres.restore.directories import external_locations
from regnal.bridges.postgres.restore.live_files import ASSUMED_SIZE
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.bridges.postgres.restore.space import VolumeNeed
from regnal.messages.cluster import ClusterView
from regnal.operations.backups.coverage import route_wal
from regnal.operations.frontend import notify, suggested_command
from regnal.operations.restore.host import RestoreHost
from regnal.operations.settings import ClusterSettings
from regnal.operations.timestamps import local_time, log_timestamp

STRICT_MODE = (
    "synchronous_mode_strict is on, so commits wait until a standby has been rewound or "
    "reinitialized"
)

SUBSCRIPTIONS = "SELECT string_agg(subname, ', ' ORDER BY subname) FROM pg_subscription"
LOGICAL_SLOTS = """
SELECT string_agg(slot_name, ', ' ORDER BY slot_name) FROM pg_replication_slots
 WHERE slot_type = 'logical' AND NOT temporary"""


def print_source(
    host: RestoreHost, route: RecoveryRoute, needs: Sequence[VolumeNeed]
) -> None:
    backup = route.backup
    seconds = host.local.tool.details(backup).duration
    took = f", which took {seconds:.0f} s" if seconds else ""
    notify(f"- from the backup {backup.label} of {local_time(backup.ended)}{took}")
    notify(f"- along {route.timeline_text}")
    notify(f"- {route_wal(host.local, route).description}")
    if not backup.size:
        notify(f"- {ASSUMED_SIZE}")
    for need in needs:
        notify(
            f"- {need.needed >> 20} MB are needed in {need.directory}{need.wal_note}, "
            f"{need.free >> 20} are free"
        )
    for name, location in external_locations(host.local.data).items():
        notify(f"- {name} stays in {location}")


def print_consequences(
    host: RestoreHost,
    view: ClusterView,
    reason_to_stop: str | None,
    *,
    is_same_system: bool,
) -> None:
    """`reason_to_stop` says why the cluster stops first, or is None if it keeps running."""
    if reason_to_stop is None:
        notify("- the cluster keeps running until `regnalctl restore --accept`")
    else:
        notify(f"- THE CLUSTER STOPS NOW, because {reason_to_stop}")
    notify(f"- {host.member} runs the restore, and keeps its old data directory")
    for line in host.others.describe_rejoin_plan(view, is_same_system=is_same_system):
        notify(f"- {line}")
    settings = ClusterSettings.of(view)
    if settings.synchronous_mode and settings.is_strict:
        notify(f"- after the swap, {STRICT_MODE}")
    elif settings.synchronous_mode:
        notify("- after the swap, commits are not replicated until a standby follows")
    notify("- unlogged tables are emptied, and --undo does not bring their rows back")
    row = host.local.query_leader(SUBSCRIPTIONS)
    if row is not None and row[0]:
        notify(
            f"- the subscriptions {row[0]} will not receive the discarded changes again; "
            "resynchronize them afterward"
        )
    row = host.local.query_leader(LOGICAL_SLOTS)
    if row is not None and row[0]:
        notify(
            f"- the consumers of the logical slots {row[0]} would skip new changes; stop them "
            "before the swap, and resynchronize them afterward"
        )


def print_inspection_help(host: RestoreHost, last: str, *, is_stopped: bool) -> None:
    """`last` says when the last restored transaction was committed.

    The text avoids "restored" and "previous", whose meanings are exchanged when `--undo`
    reverts an accepted restore.
    """
    server, restore = host.server, suggested_command("restore")
    if is_stopped:
        state = "The cluster stays stopped until you run one of these commands on this host:"
    elif server.follows_cluster:
        state = (
            "The cluster is running; --accept also replays what it writes until then:"
        )
    else:
        state = (
            "The cluster is running; --accept also discards what it writes until then:"
        )
    notify(
        f"{log_timestamp()} Recovery is complete; the last transaction was committed {last}."
        f"\nInspect the read-only server, as the owner of that directory:\n"
        f"  psql {server.login_options(host.local.superuser)} DATABASE\n"
        f"{state}\n"
        f"  {restore} --accept       replace the cluster's data with these\n"
        f"  {restore} --to MOMENT    try another recovery target\n"
        f"  {restore} --undo         cancel, and keep the cluster's present data"
    )
    for oid in server.unplaced_tablespaces:
        notify(
            f"The cluster no longer has the restored tablespace with the OID {oid}. Create a "
            f"directory for it on every host, and add --tablespace {oid}=DIR to --accept"
        )
