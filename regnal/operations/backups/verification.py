"""Test a backup by restoring it."""

import time

from regnal.bridges.postgres.restore.owner import verification_directory
from regnal.bridges.postgres.restore.reading import read_every_row
from regnal.bridges.postgres.restore.verification_lock import reserve_for_verification
from regnal.operations.backups.coverage import route_wal
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.frontend import notify


def verify_backup(local: LocalMember, label: str | None) -> None:
    """Test a backup: restore it to a temporary server, read every row, and remove the server."""
    route = local.choose_route(None)
    started = time.monotonic()
    server = local.side_instance(verification_directory(local.data))
    wal = route_wal(local, route, uses_local_wal=False)
    # The tool may have expired the WAL that follows an older backup.
    last_wal = None if label is None else wal.last_before_gap
    if last_wal is not None:
        notify(
            f"The WAL after {last_wal} is not in the archive, so the test ends there"
        )
    with reserve_for_verification(server):
        server.create(
            local.tool,
            route,
            None,
            "the end of the archive",
            local.superuser,
            last_listed=wal.last_listed,
            last_wal=last_wal,
        )
        read_every_row(server, local.superuser)
    name = "The newest backup" if label is None else f"The backup {label}"
    notify(
        f"{name} in the history of timeline {route.timeline} was restored, and every "
        f"row of it read, in {time.monotonic() - started:.0f} s"
    )
