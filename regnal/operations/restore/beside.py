"""Restore to a separate read-only server, and remove that server."""

import time
from contextlib import ExitStack
from pathlib import Path

from regnal.bridges.backups.recovery_target import RecoveryTarget
from regnal.bridges.postgres.restore.owner import (
    restore_staging_directory,
    verification_directory,
)
from regnal.bridges.postgres.restore.route import RecoveryRoute
from regnal.operations.backups.coverage import route_wal
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.frontend import notify
from regnal.operations.restore.failures import explaining_failure, side_restore_state
from regnal.operations.restore.workflow import RestoreWorkflow
from regnal.operations.session import Session


def remove_side_instance(
    session: Session, cluster_name: str | None, folder: Path, *, dry_run: bool
) -> None:
    local = LocalMember(session, cluster_name)
    server = local.side_instance(folder)
    with ExitStack() as stack:
        # A directory of --beside has no lock, because its parent need not be writable.
        for own in (
            restore_staging_directory(local.data),
            verification_directory(local.data),
        ):
            if own.resolve() == folder.resolve() and not dry_run:
                stack.enter_context(local.lock(own))
        RestoreWorkflow(session, cluster_name).reject_removal(folder)
        if dry_run:
            server.check_removable()
            stop = "stop the server in it and " if server.is_running() else ""
            notify(f"{folder}: would {stop}delete the directory")
            return
        server.remove()
    notify(f"{folder} is removed")


def restore_side_instance(
    local: LocalMember,
    folder: Path,
    route: RecoveryRoute,
    target: RecoveryTarget,
    description: str,
    *,
    dry_run: bool,
) -> None:
    server, started = local.side_instance(folder), time.monotonic()
    server.check_usable(route.backup.size, local.tool)
    if dry_run:
        server.check_free_space(route.backup.size)
        notify(
            f"Would restore the backup {route.backup.label} into {server.folder}, replay WAL "
            f"along {route.timeline_text} up to {description}, and start a read-only server there"
        )
        if not route.backup.size:
            notify("The size of the backup is unknown, so it may not fit")
        return
    with explaining_failure(lambda: side_restore_state(server)):
        server.create(
            local.tool,
            route,
            target,
            description,
            local.superuser,
            last_listed=route_wal(local, route, uses_local_wal=False).last_listed,
            diverged_wal=local.diverged_wal
            if route.backup.is_of(local.system_identifier)
            else None,
        )
    login = server.login_options(local.superuser)
    notify(
        f"Restored the data up to {description} in {time.monotonic() - started:.0f} s. Unlogged "
        "tables are empty. As the owner of the directory, run:\n"
        f"  psql {login} DATABASE      # inspect the data; the server is read-only\n"
        f"  pg_dump {login} -t TABLE DATABASE > table.sql\n"
        f"  {server.remove_command}"
    )
