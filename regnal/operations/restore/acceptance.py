"""`restore --accept`: stop the cluster, swap the data, and restart it.

Everything whose duration depends on the size of the data is done before the cluster stops.
"""

import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import psycopg2

from regnal.actors.incidents.ids import operation_incident_id
from regnal.actors.shared.restore_steps import (
    Action,
)
from regnal.bridges.backups.interface import BackupToolFailed
from regnal.bridges.dcs.interface import FailoverDraft
from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.restore.directories import (
    external_locations,
    rename_blocker,
)
from regnal.bridges.postgres.restore.errors import (
    DatabaseDropped,
)
from regnal.bridges.postgres.restore.pending import PendingRestore
from regnal.messages.base import Seconds, Timeline
from regnal.messages.cluster import ClusterView, LeaderStatus, MemberView
from regnal.messages.restore import RestoreRecord
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import check_restore_may_run
from regnal.operations.frontend import notify, suggested_command
from regnal.operations.restore.host import RestoreHost, format_start_time
from regnal.operations.restore.plan import restore_blocker
from regnal.operations.restore.preview import STRICT_MODE
from regnal.operations.restore.state import read_record
from regnal.operations.restore.steps import describe_unrecovered, run_steps
from regnal.operations.settings import ClusterSettings
from regnal.operations.timestamps import log_timestamp

CHECKPOINT_SQL = "SET statement_timeout = '5min'; CHECKPOINT"
SHORT_ROUND: Seconds = 5.0
MAXIMUM_ROUNDS = 4
"""Limit on the rounds of catching up and checkpointing before the stop. Each round leaves
the work that accumulated during it, so they are repeated until one takes at most `SHORT_ROUND`.
"""


def accept_restore(
    host: RestoreHost, tablespaces: Mapping[str, Path], *, dry_run: bool
) -> None:
    """Put the restored data in place, and restart the cluster with it.

    `tablespaces` has the locations of the tablespaces that the cluster no longer has, by OID.
    """
    view = host.cluster.read()
    record, pending = host.read_record(view), host.pending
    actions: dict[Action, Callable[[], object]] = {}
    if record is not None and not record.is_accepted:
        host.require_local_restore(record)
        _reject_blocker(restore_blocker(view, host.member))
        _require_recovered(record.to, record.step in ("looking", "accepting"))
        _warn_of_dropped_databases(host)
        if dry_run:
            if record.step == "looking":
                host.server.check_volumes(tablespaces)
            _print_plan(host, record.to)
            return
        has_begun = host.directories(record).has_begun
        is_checkable = host.server.is_fetched and not has_begun
        if is_checkable and record.step == "looking":
            host.server.refresh_passwords()
        unused = check_archive(host, record.above) if is_checkable else None
        to = record.to
    elif pending is not None:
        _check_pending(host, view, pending)
        _warn_of_dropped_databases(host)
        if dry_run:
            host.server.check_volumes(tablespaces)
            _print_plan(host, pending.to)
            return
        notify(f"Accepting the restore to {pending.to}")
        _prepare_swap(host, tablespaces)
        unused = check_archive(host, pending.above)
        to = pending.to
        actions[Action.STOP_CLUSTER] = lambda: _stop_cluster(host, pending)
    elif record is None:
        raise CommandError(
            "Nothing was restored on this host: start with --to MOMENT, or run this command on "
            "the host where you did"
        )
    else:
        _reject_other_host(host, view, record)
        notify(
            f"The restore to {record.to}, started at {format_start_time(record)}, is already "
            "accepted, and this host has no later one. No data directory is replaced"
        )
        if dry_run:
            return
        to, unused = record.to, None
    actions |= {
        Action.PROMOTE: lambda: _promote(host, host.current, tablespaces),
        Action.SWAP: lambda: host.directories(host.current).swap(),
        Action.ACCEPT: lambda: _accept(host, host.current, unused),
        Action.FINISH: lambda: _finish(host, host.current),
    }
    run_steps(host, "accept", to, actions)
    _await_cluster(host, host.current, view.members)


def _warn_of_dropped_databases(host: RestoreHost) -> None:
    """Repeat the error with which the restore ended, which accepting the data overrules."""
    if host.instance.is_running():
        try:
            host.server.reject_dropped_databases(host.local.superuser)
        except DatabaseDropped as error:
            notify(f"WARNING: {error}")
        except psycopg2.OperationalError:
            return  # An interrupted --accept can leave the server starting or stopping.


def _reject_other_host(
    host: RestoreHost, view: ClusterView, accepted: RestoreRecord
) -> None:
    """Raise CommandError unless the command can only be meant to resume `accepted`.

    Restored data that wait on the leader's host are not visible from here.
    """
    is_unfinished = path_exists(host.server.folder)
    may_lead = view.leader_name in (None, host.member)
    if accepted.host != host.member or not (may_lead or is_unfinished):
        raise CommandError(
            "This host has no restored data to accept, and nothing was changed. Run this command "
            f"on the host where you started the restore. The one to {accepted.to}, started at "
            f"{format_start_time(accepted)} on the host of {accepted.host}, is already accepted"
        )


def _check_pending(
    host: RestoreHost, view: ClusterView, pending: PendingRestore
) -> None:
    check_restore_may_run(view)
    is_fetched = host.server.fetched_target == pending.to
    _require_recovered(pending.to, is_fetched and pending.reached is not None)
    _reject_used_timeline(host, view, pending.above)
    host.server.reject_manual_promotion()
    _reject_blocker(
        restore_blocker(view, host.member) or rename_blocker(host.local.data)
    )


def _reject_used_timeline(
    host: RestoreHost, view: ClusterView, above: Timeline
) -> None:
    """Raise CommandError if two histories would have the same timeline number, which
    would corrupt the archive and could let a standby follow without being rewound.
    """
    highest = host.highest_timeline(view)
    if highest > above:
        raise CommandError(
            f"The cluster has begun timeline {highest} since these data were restored, so they "
            f"cannot be accepted. Discard them with `{suggested_command('restore', '--undo')}`, "
            "and restore again on the leader's host"
        )


def _require_recovered(description: str, is_recovered: bool) -> None:
    if not is_recovered:
        raise CommandError(describe_unrecovered(description))


def _reject_blocker(blocker: str | None) -> None:
    if blocker is not None:
        raise CommandError(f"Not possible: {blocker}")


def _print_plan(host: RestoreHost, description: str) -> None:
    notify(
        f"Would accept the restore to {description}:\n"
        "- stop PostgreSQL on all members, if it is running\n"
        f"- keep the data of {host.local.data} under another name\n"
        f"- move the accepted data to {host.local.data}\n"
        "- wait for a primary with those data, and rewind or reinitialize the "
        "standbys that cannot follow it"
    )


def _prepare_swap(host: RestoreHost, tablespaces: Mapping[str, Path]) -> None:
    host.has_acted = True
    notify(f"{log_timestamp()} Preparing the swap; the cluster is still running")
    host.server.refresh_passwords()
    for _ in range(MAXIMUM_ROUNDS):
        started = time.monotonic()
        host.server.catch_up(host.running)
        host.server.place_on_volumes(tablespaces)
        host.server.stage_unarchived_wal()
        _checkpoint_all(host)
        if time.monotonic() - started <= SHORT_ROUND:
            break


def check_archive(host: RestoreHost, above: Timeline) -> Timeline | None:
    """Return the timeline that the daemon's promotion will begin, if the archive is known not
    to have it, and otherwise None.

    Raises CommandError if the archive has the timeline of the restored data.
    """
    try:
        command = host.local.tool.restore_command(host.server.data)
    except CommandError, BackupToolFailed:  # Kept data need no backup tool.
        return None
    archive, timeline = host.instance.archive, host.server.final_timeline(above)
    is_used = archive.has_timeline(timeline, command)
    if is_used:
        raise CommandError(
            f"Another server has archived timeline {timeline} since these data were restored, so "
            "they cannot be accepted. Discard them with "
            f"`{suggested_command('restore', '--undo')}`, and restore again"
        )
    if is_used is None or archive.has_timeline(timeline + 1, command) is not False:
        return None
    return timeline + 1


def _stop_cluster(host: RestoreHost, pending: PendingRestore) -> None:
    """Write the record that makes the daemons stop."""
    view = host.cluster.read()
    _check_pending(host, view, pending)
    found = read_record(view)
    if found is not None and not found.is_accepted:
        raise CommandError(f"{found.by} has begun another restore meanwhile")
    record = replace(
        host.initial_record(view, found, pending.to),
        step="looking",
        reached=pending.reached,
    )
    host.write_record(record, found)


def _checkpoint_all(host: RestoreHost) -> None:
    """Shorten the shutdown checkpoints. A member that does not respond only stops later."""
    view = host.cluster.read()
    host.local.query(view.leader_member, CHECKPOINT_SQL)
    standbys = [one for one in view.members if one.name != view.leader_name]
    with ThreadPoolExecutor() as pool:
        for member in standbys:
            pool.submit(host.local.query, member, CHECKPOINT_SQL)


def _promote(
    host: RestoreHost, record: RestoreRecord, tablespaces: Mapping[str, Path]
) -> None:
    server = host.server
    leaders = host.waits.until_stopped()
    for other in leaders - {host.member}:
        raise CommandError(
            f"{other} became the leader while the cluster was stopping, and has the newest "
            f"data. Run `{suggested_command('restore', '--undo')}`, and restore again on the "
            "leader's host"
        )
    if record.step == "looking":
        _reject_used_timeline(host, host.cluster.read(), record.above)
    notify(f"{log_timestamp()} Replacing the data directory")
    server.finalize(record.above, tablespaces)
    committed = server.committed
    # Record the new timeline first. If this host is lost now, a restore on
    # another host must choose a higher one.
    host.update_record(
        record,
        step="accepting",
        stopped=datetime.now(UTC).isoformat(),
        **_identify_systems(host),
        timeline=server.prepare_for_swap(),
        reached=committed.isoformat() if committed else record.reached,
        backup=server.backup_label,
        backup_ended=server.backup_ended,
    )


def _accept(host: RestoreHost, record: RestoreRecord, unused: Timeline | None) -> None:
    """`unused` is a timeline that the archive lacks, or None if none is known."""
    host.server.prepare_for_acceptance(
        is_next_timeline_unused=unused == record.timeline + 1
    )
    request_leadership(host)
    host.update_record(record, step="accepted")


def _finish(host: RestoreHost, record: RestoreRecord) -> None:
    if record.system is not None and record.replaced is not None:
        # The key changes only now, so that canceling a restore never has to change it back.
        host.cluster.dcs.replace_initialize(record.system, record.replaced)
    if record.host == host.member:
        host.server.hand_over(host.directories(record), host.refresh_daemon)


def _identify_systems(host: RestoreHost) -> dict[str, str | None]:
    """Return the fields of the record that name the database systems."""
    old, new = map(read_system_identifier, (host.local.data, host.server.data))
    change = {} if old == new else {"system": new, "replaced": old}
    return {"database_system": new, **change}


def request_leadership(host: RestoreHost) -> None:
    """Make this member the next leader, although its data are behind the last leader's."""
    host.cluster.dcs.write_status(LeaderStatus(optime=0))
    failover = host.cluster.read().failover
    host.cluster.dcs.write_failover(
        FailoverDraft(None, host.member, None),
        failover.revision if failover is not None else None,
    )


def _await_cluster(
    host: RestoreHost, record: RestoreRecord, members: Iterable[MemberView]
) -> None:
    """`members` are those that the cluster had when the command began."""
    leader = host.waits.until_primary("a primary with the accepted data")
    notify(
        f"{log_timestamp()} {leader} is the leader, with the data restored to {record.to}"
    )
    settings = ClusterSettings.of(host.cluster.read())
    if settings.synchronous_mode and settings.is_strict:
        notify(f"{log_timestamp()} {STRICT_MODE}")
    missing = host.others.wait_until_rejoined(record, members)
    host.waits.until_writable()
    state = f"{', '.join(missing)} must still catch up" if missing else "Done"
    notify(f"{log_timestamp()} {state}. Make a new backup now")
    if (advice := host.local.advice_after_restore) is not None:
        notify(advice)
    if not record.from_scratch:  # That precedes the journals, and is no incident.
        name = operation_incident_id("cluster_restored", record.began)
        notify(f"This is {name}; see `{suggested_command('explain', name)}`")
    kept = host.kept(record)
    if record.host == host.member and path_exists(kept):
        parts = "".join(
            f"  {one}\n" for one in (kept, *external_locations(kept).values())
        )
        notify(f"{record.host} keeps the old data in\n{parts}until you delete them")
