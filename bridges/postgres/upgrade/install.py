"""Install the data of a committed upgrade, on the former primary or on a standby."""

import contextlib
from functools import partial

from pydantic import ValidationError

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.crash_recovery import check_not_running
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.linked_directories import (
    links,
    read_system_identifier,
)
from regnal.bridges.postgres.pgdata.timeline_history import read_history
from regnal.bridges.postgres.process.run import CancelToken, find_binary
from regnal.bridges.postgres.process.versions import for_version
from regnal.bridges.postgres.replication.remote_connections import connect_for_queries
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.login_errors import INVALID_AUTHORIZATION
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.upgrade.bundle import (
    CHUNK_SIZE,
    CONTENT,
    MANIFEST,
    Manifest,
    build_from_bundle,
    needs_clone,
)
from regnal.bridges.postgres.upgrade.swap import (
    install_staged,
    is_swap_unfinished,
    resume_swap,
)
from regnal.bridges.postgres.upgrade.workspace import (
    BUNDLE,
    Workspace,
    create_stage,
    discard_staged,
    has_old_server_run,
    mark_complete,
    sync_volumes,
)
from regnal.messages.base import Bytes, Seconds
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because
from regnal.messages.upgrade import InstallUpgrade, UpgradeInstalled

READ_TIMEOUT: Seconds = 60.0
INSUFFICIENT_PRIVILEGE = "42501"


def install(operation: OperationContext, command: InstallUpgrade) -> UpgradeInstalled:
    """Replace the old data, unless that has been done.

    Raises OperationError, with the reason UPGRADE_NEEDS_CLONE if a retry cannot succeed, and
    SessionFailed, StatementFailed and Cancelled.
    """
    options, system = operation.options, command.system_identifier
    workspace = Workspace(options.data_dir)
    check_not_running(operation)
    with reporting_errors(options.data_dir):
        if is_swap_unfinished(workspace):
            with operation.server.upgrading():
                resume_swap(workspace)
        if read_system_identifier(options.data_dir) != system:
            is_staged = path_exists(workspace.complete_marker)
            if is_staged and has_old_server_run(workspace):
                if command.source is None:
                    raise OperationError(because("UPGRADE_OLD_DATA_STARTED"))
                is_staged = False
            if not is_staged or read_system_identifier(workspace.new) != system:
                _stage_from_leader(operation, command, workspace)
            with operation.server.upgrading():
                install_staged(workspace)
    control = read_control_data(options)
    if control is None:
        directory = str(options.data_dir)
        raise OperationError(because("DATA_DIRECTORY_INVALID", directory=directory))
    history = read_history(options, control.timeline)
    return UpgradeInstalled(control=control, history=history)


def read_remote_file(
    session: PostgresSession,
    cancel: CancelToken,
    path: str,
    offset: Bytes,
    length: Bytes,
) -> bytes:
    """Return a part of a file in the server's data directory, or nothing if it is missing."""
    ((content,),) = session.query(
        "SELECT pg_catalog.pg_read_binary_file(%s, %s::bigint, %s::bigint, true)",
        [path, offset, length],
        timeout=READ_TIMEOUT,
        cancel=cancel,
    )
    return bytes(content or b"")


def _stage_from_leader(
    operation: OperationContext, command: InstallUpgrade, workspace: Workspace
) -> None:
    if command.source is None:
        raise needs_clone("the result of pg_upgrade is missing")
    discard_staged(workspace)
    try:
        _fetch_and_link(operation, command, command.source, workspace)
    except BaseException as error:
        discard_staged(workspace)
        is_denied = isinstance(error, SessionFailed | StatementFailed) and (
            error.sqlstate in (*INVALID_AUTHORIZATION, INSUFFICIENT_PRIVILEGE)
        )
        if is_denied:
            raise needs_clone(f"it may not read the leader's files: {error}") from error
        raise


def _fetch_and_link(
    operation: OperationContext,
    command: InstallUpgrade,
    source: Upstream,
    workspace: Workspace,
) -> None:
    options, cancel = operation.options, operation.cancel
    session = connect_for_queries(options, source, {}, cancel=cancel)
    with contextlib.closing(session):
        version = session.server_version // 10000
        find_binary(for_version(options, version), "postgres")
        create_stage(workspace, version)
        read = partial(read_remote_file, session, cancel)
        text = b""
        while chunk := read(str(BUNDLE / MANIFEST), len(text), CHUNK_SIZE):
            text += chunk
        try:
            manifest = Manifest.model_validate_json(text)
        except ValidationError as error:
            raise needs_clone(
                f"{source.member} has no copy of the new catalogs"
            ) from error
        _check_qualifies(operation, command, manifest)
        if not read(f"pg_wal/{manifest.first_segment}", 0, 1):
            raise needs_clone(f"{source.member} has removed the WAL since the upgrade")
        build_from_bundle(
            workspace, manifest, version, partial(read, str(BUNDLE / CONTENT))
        )
    sync_volumes([options.data_dir, *links(workspace.new)])
    mark_complete(workspace)


def _check_qualifies(
    operation: OperationContext, command: InstallUpgrade, manifest: Manifest
) -> None:
    """Raise OperationError unless the local tables are those that pg_upgrade linked."""
    control = read_control_data(operation.options)
    if control is None:
        directory = str(operation.options.data_dir)
        raise OperationError(because("DATA_DIRECTORY_INVALID", directory=directory))
    if (manifest.old_system, manifest.new_system) != (
        control.system_identifier,
        command.system_identifier,
    ):
        raise needs_clone("the leader's copy of the catalogs is from another upgrade")
    if control.state != "shut down in recovery":
        raise needs_clone("it was not shut down cleanly as a standby")
    is_same = control.checkpoint_lsn == manifest.old_checkpoint
    if not is_same or control.timeline != manifest.old_timeline:
        raise needs_clone("it has not replayed the old primary's last checkpoint")
    # The standby gets the leader's pg_control, and would then reject every page of its tables.
    if manifest.has_checksums and not control.checksums:
        raise needs_clone("it lacks the data checksums that the leader has")
