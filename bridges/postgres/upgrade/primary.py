"""The primary's part of an upgrade: create the new cluster, and run pg_upgrade."""

import contextlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.lifecycle.crash_recovery import check_not_running
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.conf_syntax import format_assignments, quote_value
from regnal.bridges.postgres.pgdata.config_paths import main_file, read_file
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.linked_directories import (
    links,
    read_system_identifier,
)
from regnal.bridges.postgres.pgdata.timeline_history import (
    UPGRADE_REASON,
    extend_history,
    history_name,
)
from regnal.bridges.postgres.pgdata.wal import segments_by_timeline, wal_directory
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.server.archiving import (
    configured_value,
    find_overdue_wal_file,
    is_in_archive,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.upgrade.backlogs import wait_for_backlogs
from regnal.bridges.postgres.upgrade.bundle import write_bundle
from regnal.bridges.postgres.upgrade.pg_upgrade import create_cluster, run_pg_upgrade
from regnal.bridges.postgres.upgrade.programs import Programs, step_error
from regnal.bridges.postgres.upgrade.source import LocalQueries, read_source
from regnal.bridges.postgres.upgrade.workspace import (
    Workspace,
    create_stage,
    discard_staged,
    enable_old_data,
    mark_complete,
    prevent_manual_start,
    sync_volumes,
)
from regnal.messages.base import LSN, Timeline
from regnal.messages.upgrade import (
    PrepareUpgrade,
    StageUpgrade,
    UpgradePrepared,
    UpgradeStaged,
)

OWNER_FILE = "owner"
"""The file in which `prepare` leaves the name of the bootstrap superuser."""


def prepare(operation: OperationContext, command: PrepareUpgrade) -> UpgradePrepared:
    """Create the empty new cluster, on a timeline that the old one has not used. Then wait until
    the primary can be stopped without a long pause.

    pg_upgrade never lowers that timeline. History files and WAL in the old archive therefore
    cannot be mistaken for the new cluster's. Raises OperationError, SessionFailed,
    StatementFailed and Cancelled.
    """
    options, version = operation.options, command.new_version
    workspace = Workspace(options.data_dir)
    programs = Programs(options, workspace.stage, operation.cancel)
    queries = LocalQueries(operation.server, operation.cancel)
    source = read_source(queries)
    with reporting_errors(options.data_dir), _discarding_on_failure(workspace):
        timeline = _unused_timeline(operation, command.above)
        discard_staged(workspace)
        create_stage(workspace, version)
        create_cluster(programs, source, version, workspace.new)
        segment = f"{timeline:08X}{1:016X}"
        programs.check(version, "pg_resetwal", "-l", segment, workspace.new)
        (workspace.stage / OWNER_FILE).write_text(source.owner)
        sync_volumes([options.data_dir])
        wait_for_backlogs(options, queries, command.held)
    return UpgradePrepared()


def stage(operation: OperationContext, command: StageUpgrade) -> UpgradeStaged:
    """Run pg_upgrade on the stopped primary. Whatever the result, the old data can be started
    afterward. Raises OperationError and Cancelled.
    """
    options, stopped_at = operation.options, datetime.now(UTC)
    data_dir, workspace = options.data_dir, Workspace(options.data_dir)
    check_not_running(operation)
    control, old_version = read_control_data(options), data_version(data_dir)
    with (
        operation.server.upgrading(),
        reporting_errors(data_dir),
        _discarding_on_failure(workspace),
    ):
        if control is None or control.state != "shut down" or old_version is None:
            raise step_error("the shutdown", "PostgreSQL did not stop cleanly")
        _reject_unarchived_wal(operation)
        started_at = time.monotonic()
        run_pg_upgrade(
            Programs(options, workspace.stage, operation.cancel),
            (workspace.stage / OWNER_FILE).read_text(),
            (old_version, _write_old_configuration(options, workspace)),
            (command.new_version, workspace.new),
            command.timeout,
        )
        took = time.monotonic() - started_at
        prevent_manual_start(data_dir)
        enable_old_data(data_dir)
        end_lsn = control.checkpoint_end_lsn or control.checkpoint_lsn
        timeline = _write_history(workspace, control.timeline, end_lsn, command)
        system = read_system_identifier(workspace.new)
        assert system is not None
        # Clients are waiting, so the bundle is written during the flush. It need not be durable:
        # a standby verifies it, and is cloned if a crash has damaged it.
        with ThreadPoolExecutor(max_workers=1) as pool:
            saving = pool.submit(write_bundle, workspace, control, system)
            sync_volumes([data_dir, *links(workspace.new)])
            saving.result()
        mark_complete(workspace)
    return UpgradeStaged(
        system_identifier=system,
        timeline=timeline,
        end_lsn=end_lsn,
        stopped_at=stopped_at.isoformat(timespec="seconds"),
        took=round(took, 3),
    )


@contextlib.contextmanager
def _discarding_on_failure(workspace: Workspace) -> Iterator[None]:
    try:
        yield
    except BaseException:
        discard_staged(workspace)
        raise


def _reject_unarchived_wal(operation: OperationContext) -> None:
    """Raise OperationError if the shutdown has left WAL unarchived. The upgrade would delete
    it, and no backup could then be recovered up to the upgrade.
    """
    options = operation.options
    file = find_overdue_wal_file(options, age=0.0)
    if file and configured_value(options, "archive_mode", operation.cancel) != "off":
        raise step_error("WAL archiving", f"{file} was not archived at the shutdown")


def _unused_timeline(operation: OperationContext, above: Timeline) -> Timeline:
    options = operation.options
    wal = wal_directory(options.data_dir)
    timeline = max(above, *segments_by_timeline(wal)) + 1
    while path_exists(wal / history_name(timeline)) or (
        options.restore_command
        and is_in_archive(
            options, options.restore_command, history_name(timeline), operation.cancel
        )
    ):
        timeline += 1
    return timeline


def _write_old_configuration(options: PostgresOptions, workspace: Workspace) -> Path:
    """Return a configuration directory with which pg_upgrade can log in to the old server.

    Only this user can reach the server's socket. The other settings stay, so that the WAL of
    that run is archived and kept for the standbys in case the upgrade is abandoned.
    """
    directory = workspace.stage / "old-configuration"
    directory.mkdir(mode=0o700)
    (directory / "pg_hba.conf").write_text("local all all trust\n")
    settings = {
        "data_directory": str(options.data_dir),
        "hba_file": str(directory / "pg_hba.conf"),
        "synchronous_standby_names": "",
    }
    include = f"include {quote_value(str(main_file(options)))}\n"
    (directory / "postgresql.conf").write_text(include + format_assignments(settings))
    return directory


def _write_history(
    workspace: Workspace, old_timeline: Timeline, end_lsn: LSN, command: StageUpgrade
) -> Timeline:
    """Write the new timeline's history file as a continuation of the old one, and mark it
    for archiving. Return the new timeline.
    """
    wal = wal_directory(workspace.new)
    timeline = max(segments_by_timeline(wal))
    if timeline <= old_timeline:
        raise step_error("pg_upgrade", f"it has reset the timeline to {timeline}")
    earlier = read_file(wal_directory(workspace.data_dir) / history_name(old_timeline))
    reason = f"{UPGRADE_REASON} {command.new_version}"
    name = history_name(timeline)
    mode = workspace.new.stat().st_mode & 0o640
    replace_file(
        wal / name, extend_history(earlier, old_timeline, end_lsn, reason), mode
    )
    (wal / "archive_status" / f"{name}.ready").touch(mode)
    return timeline
