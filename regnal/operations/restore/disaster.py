"""Recover a cluster from its backups after the loss of all hosts, with or without its DCS.

This is what `restore` does on a host that has no data. There is nothing to keep, so the restored
data are accepted at once. A record in the DCS keeps daemons from creating an empty cluster
meanwhile, and afterward keeps a lost member that returns from becoming the leader. After an
interruption, rerunning the command resumes the recovery.
"""

import json
import shlex
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from datetime import UTC, datetime
from pathlib import Path

from regnal.actors.shared.pitr import RESTORE_KEY
from regnal.actors.shared.restore_steps import (
    Action,
    next_step,
)
from regnal.actors.shared.upgrade import UPGRADE_KEY
from regnal.bridges.backups.interface import Backup
from regnal.bridges.backups.recovery_target import RecoveryTarget
from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.pgdata.linked_directories import (
    WAL_ENTRY,
    read_system_identifier,
)
from regnal.bridges.postgres.pgdata.volumes import entries, is_writable, mount_points
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.restore.route import (
    RecoveryRoute,
    older_route,
)
from regnal.bridges.postgres.restore.workspace import make_directory
from regnal.configuration.dynamic import check_dynamic
from regnal.configuration.dynamic_cache_file import FILE_NAME, read_cache_file
from regnal.configuration.problems import ConfigurationError
from regnal.messages.base import LSN
from regnal.messages.cluster import ClusterView
from regnal.messages.restore import RestoreRecord
from regnal.operations.backups.coverage import route_wal
from regnal.operations.errors import CommandError
from regnal.operations.frontend import (
    confirm,
    current_command,
    notify,
    suggested_command,
)
from regnal.operations.restore.acceptance import request_leadership
from regnal.operations.restore.failures import explaining_failure
from regnal.operations.restore.host import NAME_TIMESTAMP_FORMAT, RestoreHost
from regnal.operations.restore.preview import STRICT_MODE
from regnal.operations.restore.state import read_record
from regnal.operations.restore.steps import (
    BackupAttempts,
    DescribeSource,
    cancel_restore,
    run_steps,
)
from regnal.operations.restore.survivors import find_survivor
from regnal.operations.settings import ClusterSettings, dynamic_configuration
from regnal.operations.timestamps import local_time, log_timestamp

START_DAEMONS = "The data are restored. Start the daemon on this host and on the others"

NOT_RESTORED = "pause", "roll", "standby_cluster", RESTORE_KEY, UPGRADE_KEY
"""Entries of a backed-up configuration that describe a state of the lost cluster."""


def is_disaster_recovery(host: RestoreHost) -> bool:
    """Return True if this host has no data, or has not finished installing its first data."""
    record = host.local.restore_record
    is_own = (
        record is not None and not record.is_accepted and record.host == host.member
    )
    if record is not None and is_own and host.directories(record).has_begun:
        return record.from_scratch
    return _is_empty(host)


def _is_empty(host: RestoreHost) -> bool:
    return not any(path_exists(host.local.data / one) for one in ("PG_VERSION", "base"))


def unfinished_recovery(host: RestoreHost) -> RestoreRecord | None:
    """Return the record of the recovery that this host has begun, or None if there is none."""
    record = host.local.restore_record
    if record is None or record.is_accepted or record.host != host.member:
        return None
    return record if record.from_scratch else None


def cancel_recovery(host: RestoreHost, record: RestoreRecord, *, dry_run: bool) -> None:
    """Delete what an unfinished recovery has restored, and release the daemons."""
    if dry_run:
        notify(
            f"Would cancel the restore to {record.to}, and delete {host.server.folder}"
        )
        return
    with host.local.lock(host.server.folder):
        cancel_restore(host, record.to)
    notify(
        f"{log_timestamp()} Canceled the restore to {record.to}. This host has no data. If the "
        "DCS has no cluster either, a daemon creates an empty one"
    )


def recover_from_disaster(
    host: RestoreHost,
    target: RecoveryTarget,
    description: str,
    tablespaces: Mapping[str, Path],
    *,
    dry_run: bool,
    force: bool,
) -> None:
    """Restore the data of this member, and prepare the DCS so that it becomes the leader.

    `tablespaces` has the locations of the tablespaces, by OID. Raises CommandError,
    BackupToolFailed and OSError.
    """
    with (
        nullcontext() if dry_run else host.local.lock(host.server.folder),
        explaining_failure(lambda: _describe_state(host)),
    ):
        view = host.cluster.read()
        _check_possible(host, view)
        record = host.read_record(view)
        actions: dict[Action, Callable[[], object]] = {
            Action.SWAP: lambda: _swap(host, host.current),
            Action.ACCEPT: lambda: _accept(host, host.current),
            Action.FINISH: lambda: host.server.finish_on_new_host(
                host.directories(host.current)
            ),
        }
        describe_source: DescribeSource = dict
        if next_step("rebuild", record, host.observe_files(), ()) == Action.RECOVER:
            wal = _check_directories(host)
            host.server.check_location(host.local.tool)
            route = _with_own_wal(host, host.local.choose_route(target))
            archived = host.local.tool.wal_since(route.backup)
            _print_plan(host, view, route, description, wal=wal)
            backed_up = host.local.tool.tablespaces(route.backup)
            _check_tablespaces(host, backed_up, tablespaces)
            _check_space(host, route.backup, [tablespaces[oid] for oid in backed_up])
            if dry_run:
                return
            if not force and not confirm("Begin?"):
                raise CommandError("Nothing was changed")
            attempts = BackupAttempts(host, route, description)
            describe_source = attempts.describe_first

            def recover() -> None:
                record = _recover(
                    host,
                    _begin(host, route, description),
                    attempts,
                    target,
                    tablespaces,
                )
                host.server.place_on_new_host(tablespaces, backed_up, wal)
                # A recovery can take hours, during which a lost member may return.
                _reject_growing_archive(host, route.backup, archived)
                _check_possible(host, host.cluster.read())
                host.update_record(
                    record, step="accepting", timeline=host.server.prepare_for_swap()
                )

            actions[Action.RECOVER] = recover
        elif description != host.current.to:
            raise CommandError(
                f"The data that were restored to {host.current.to} are partly installed. Repeat "
                f"that restore, or cancel it: {suggested_command('restore', '--undo')}"
            )
        elif dry_run:
            notify(
                f"Would finish installing the data that were restored to {host.current.to}"
            )
            return
        run_steps(host, "rebuild", description, actions, describe_source)
    _await_leader(host)


def _with_own_wal(host: RestoreHost, route: RecoveryRoute) -> RecoveryRoute:
    """Return the route from the newest backup whose own WAL is in the archive, or `route` if
    there is none. Barman keeps taking backups while archiving is broken.
    """
    found: RecoveryRoute | None = route
    while found is not None and route_wal(host.local, found).lacks_own_wal:
        notify(
            f"WARNING: the WAL of the backup {found.backup.label} is not in the archive"
        )
        found = older_route(host.local.tool, found, notify)
    return found or route


def _check_possible(host: RestoreHost, view: ClusterView) -> None:
    data, record = host.local.data, read_record(view)
    settings = ClusterSettings.of(view)
    owned = data if path_exists(data) else data.parent
    if host.local.own_scope != host.cluster.scope:
        problem = f"it belongs to the cluster {host.local.own_scope}"
    elif (
        survivor := find_survivor(view, host.member, host.cluster.scope, host.client)
    ) is not None:
        problem = survivor
    elif settings.paused:
        problem = "the cluster is paused. Run `regnalctl edit-config -s pause=null`"
    elif settings.is_standby_cluster:
        problem = "this is a standby cluster. Start the daemons, which clone the remote server"
    elif not host.tags.may_lead:
        problem = (
            f"{host.member} must become the leader, but its tag nofailover or failover_priority "
            "forbids that. Remove the tag, or use another host"
        )
    elif not is_directory(owned) or owned.stat().st_uid == 0:
        problem = "its owner is unknown. Create it as a directory of the user who runs PostgreSQL"
    else:
        if record is not None and not record.is_accepted:
            host.reject_active_remote_restore(view, record)
        return
    raise CommandError(f"Cannot restore into the empty {data}: {problem}")


def _check_directories(host: RestoreHost) -> Path | None:
    """Raise CommandError unless the data directory and the WAL directory are unused.

    Return the latter, which is a volume on pg_wal or else the configured `waldir`, or None if
    the WAL belongs on the data volume.
    """
    data, wal = host.local.data, host.local.configured_wal_location
    is_mounted = wal_directory(data.resolve()) in mount_points()
    found = [
        one for one in entries(data) if not is_mounted or one != wal_directory(data)
    ]
    if found:
        raise CommandError(
            f"{data} has no database, but contains {found[0].name}: empty it. To keep pg_wal on "
            "its own volume, set waldir in postgresql.basebackup"
        )
    if is_mounted:
        wal = wal_directory(data)
    elif wal is None or wal.is_relative_to(data.resolve()):
        return None
    owner = _owner(data)
    nearest = next(filter(path_exists, (wal, *wal.parents)))
    if nearest.stat().st_uid != owner or not is_writable(wal):
        problem = "create it as a directory of the user who runs PostgreSQL"
    elif any(WAL_ENTRY.fullmatch(one.name) for one in entries(wal)):
        problem = "it contains WAL, which may not be in the archive. Move it away, and keep it"
    else:
        return wal
    raise CommandError(f"Cannot put the WAL into {wal}: {problem}")


def _check_tablespaces(
    host: RestoreHost, backed_up: Mapping[str, str], given: Mapping[str, Path]
) -> None:
    """Raise CommandError unless each tablespace of the backup has a usable location.

    Tablespaces that were created after the backup are known only after the recovery.
    """
    missing = [
        f"--tablespace {shlex.quote(f'{oid}={original}')}"
        for oid, original in backed_up.items()
        if oid not in given
    ]
    if missing:
        raise CommandError(
            "The backup has tablespaces that need a location. Create a directory for each on "
            f"every host. For the original locations, add: {' '.join(missing)}"
        )
    for oid, location in given.items():
        if sum(one.resolve() == location.resolve() for one in given.values()) > 1:
            raise CommandError(
                f"--tablespace {oid}: {location} is given for several tablespaces"
            )
        if location.resolve().is_relative_to(host.local.data.resolve()):
            raise CommandError(
                f"--tablespace {oid}: {location} is inside the data directory"
            )
        if not is_directory(location) or location.stat().st_uid != _owner(
            host.local.data
        ):
            raise CommandError(
                f"--tablespace {oid}: create {location} as a directory of the user who runs "
                "PostgreSQL"
            )


def _owner(data: Path) -> int:
    return (data if path_exists(data) else data.parent).stat().st_uid


def _reject_growing_archive(
    host: RestoreHost, backup: Backup, before: Sequence[str] | None
) -> None:
    """Raise CommandError if WAL was archived since the archive had `before`."""
    added = set(host.local.tool.wal_since(backup) or ()) - set(before or ())
    if added:
        host.server.discard()
        raise CommandError(
            f"{max(added)} was archived during the restore, so a server of this cluster is still "
            "running. Cancel this restore, or stop that server before resuming it"
        )


def _print_plan(
    host: RestoreHost,
    view: ClusterView,
    route: RecoveryRoute,
    description: str,
    *,
    wal: Path | None,
) -> None:
    backup = route.backup
    configuration = (
        "in the DCS is kept" if view.initialize else "is taken from the backup"
    )
    notify(
        f"This host has no data, and the cluster {host.cluster.scope} has no running member. It "
        f"is rebuilt from its backups, up to {description}:\n"
        f"- from the backup {backup.label} of {local_time(backup.ended)}\n"
        f"- along {route.timeline_text}\n"
        f"- {route_wal(host.local, route).description}\n"
        f"- the dynamic configuration {configuration}\n"
        f"- pg_wal is in {wal or host.local.data}\n"
        f"- {host.member} becomes the leader, and archives its WAL to the same repository\n"
        "- the lost hosts must stay down: this command cannot tell whether they are running"
    )


def _check_space(
    host: RestoreHost, backup: Backup, tablespaces: Sequence[Path]
) -> None:
    """Compare the total size, because the tools do not report that of each tablespace."""
    home = next(filter(path_exists, host.server.folder.parents))
    volumes = {one.stat().st_dev: one for one in (*tablespaces, home)}.values()
    free = sum(shutil.disk_usage(one).free for one in volumes)
    if free < backup.size and not path_exists(host.server.folder):
        raise CommandError(
            f"The backup needs {backup.size >> 20} MB, but only {free >> 20} MB are free in "
            f"{' and '.join(map(str, volumes))}. Make room, or use a host with larger volumes"
        )


def _begin(host: RestoreHost, route: RecoveryRoute, description: str) -> RestoreRecord:
    """Write the record that keeps the daemons from changing any data directory."""
    view, now = host.cluster.read(), datetime.now(UTC)
    _check_possible(host, view)
    found = read_record(view)
    timeline = route.timeline or 1
    record = RestoreRecord(
        host=host.member,
        by=host.operator,
        began=now.isoformat(),
        to=description,
        kept=f"{host.local.data.name}.before-{now.strftime(NAME_TIMESTAMP_FORMAT)}",
        left=timeline,
        above=max(timeline, view.timeline, found.timeline if found else 0),
        step="restoring",
        from_scratch=True,
        previous=found if found is None or found.is_accepted else found.previous,
    )
    if found is None or not found.from_scratch or found.is_accepted:
        host.server.discard()
    if view.config is None:
        host.cluster.dcs.write_config(
            json.dumps(host.local.initial_configuration), "absent"
        )
    host.write_record(record, found)
    make_directory(host.local.data)
    return record


def _recover(
    host: RestoreHost,
    record: RestoreRecord,
    attempts: BackupAttempts,
    target: RecoveryTarget,
    tablespaces: Mapping[str, Path],
) -> RestoreRecord:
    server, tool = host.server, host.local.tool

    def fetch(chosen: RecoveryRoute, end: LSN) -> None:
        backed_up = tool.tablespaces(chosen.backup)
        locations = {
            oid: one.resolve() for oid, one in tablespaces.items() if oid in backed_up
        }
        server.prepare(is_distributed=bool(locations), locations=locations)
        notify(f"{log_timestamp()} Restoring the backup {chosen.backup.label}")
        server.fetch(tool, chosen, target, record.to, archive_end=end)

    def replay() -> None:
        notify(f"{log_timestamp()} Replaying WAL")
        with server.aborting_on_failure():
            server.recover(record.above)

    attempts.run(fetch, replay)
    if target is not None:
        server.reject_dropped_databases(host.local.superuser, is_final=True)
    committed = server.committed
    if committed is not None:
        notify(
            f"{log_timestamp()} The last restored transaction was committed at {local_time(committed)}"
        )
    # A recovery to the end of the archive abandons no part of the history.
    reached = committed.isoformat() if committed and target is not None else None
    return host.update_record(
        record,
        reached=reached,
        backup=server.backup_label,
        backup_ended=server.backup_ended,
    )


def _read_without_leader(host: RestoreHost) -> ClusterView:
    view = host.cluster.read()
    if view.leader_name is not None:
        raise CommandError(f"{view.leader_name} has become the leader meanwhile")
    return view


def _swap(host: RestoreHost, record: RestoreRecord) -> None:
    _read_without_leader(host)
    host.directories(record).swap()


def _accept(host: RestoreHost, record: RestoreRecord) -> None:
    view = _read_without_leader(host)
    system = read_system_identifier(host.local.data)
    assert system is not None, "the restored server has run"
    if not view.initialize:
        _restore_configuration(host, view)
    if not host.cluster.dcs.replace_initialize(system, view.initialize or ""):
        raise CommandError("Another cluster has been created in the DCS meanwhile")
    # The key lists the lost members, and only those could become the leader.
    host.cluster.dcs.clear_failsafe()
    request_leadership(host)
    host.server.clear_divergence_marker()
    host.update_record(record, step="accepted")


def _restore_configuration(host: RestoreHost, view: ClusterView) -> None:
    """Replace `bootstrap.dcs` with the configuration that the cluster had during the backup."""
    try:
        text = read_cache_file(host.local.data, FILE_NAME) or ""
        check_dynamic(text)
        saved = json.loads(text)
    except ConfigurationError, OSError, ValueError:
        notify(
            "WARNING: the backup has no usable dynamic configuration, so bootstrap.dcs applies"
        )
        return
    current = dynamic_configuration(view) or {}
    document = {
        **{key: value for key, value in saved.items() if key not in NOT_RESTORED},
        # The present `backup` section is known to work on this host.
        **{key: current[key] for key in ("backup", RESTORE_KEY) if key in current},
    }
    if not host.cluster.dcs.write_config(json.dumps(document), view.config_revision):
        raise CommandError("The configuration is being changed concurrently")


def _await_leader(host: RestoreHost) -> None:
    state = START_DAEMONS
    if host.waits.until_primary_or_no_daemon("a primary with the restored data"):
        state = f"{host.member} is the leader, with the restored data. Start any other daemons"
    notify(f"{log_timestamp()} {state}, which clone it. Then make a new backup")
    settings = ClusterSettings.of(host.cluster.read())
    if settings.synchronous_mode and settings.is_strict:
        notify(f"{log_timestamp()} {STRICT_MODE}")


def _describe_state(host: RestoreHost) -> list[str]:
    if not host.has_acted:
        return []
    if host.record is not None and host.record.is_accepted and not _is_empty(host):
        return [f"{START_DAEMONS}."]
    log = host.instance.log_file
    return [
        "The cluster is not restored yet, and its daemons wait. The backups are unchanged.",
        *([f"Log of the restored server: {log}"] if path_exists(log) else []),
        f"To resume: {current_command()}",
        f"To cancel: {suggested_command('restore', '--undo')}",
    ]
