"""Backup checks of `regnal doctor`. They run on every host, because any member can
become the one that archives WAL.
"""

from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.backups.detect import detect_repository
from regnal.bridges.backups.interface import BackupToolFailed
from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.bridges.postgres.restore.owner import command_runner, owner_of
from regnal.cli.doctor.findings import DoctorFinding
from regnal.configuration.backups import configured_backup_location, local_ssh_address
from regnal.configuration.tree import Document
from regnal.messages.base import Seconds
from regnal.messages.masking import masked_text

TOOL_TIMEOUT: Seconds = 15.0
"""Timeout for listing the backups. ssh alone would wait two minutes for a silent host."""


def check_backups(
    document: Document, timeout: Seconds = TOOL_TIMEOUT
) -> Iterator[DoctorFinding]:
    """Check that the backup tool works on this host and has a backup of the cluster.

    `document` is the effective configuration, including the dynamic configuration.
    """
    postgresql = document["postgresql"]
    command = str(postgresql.get("parameters", {}).get("archive_command") or "")
    monitored = configured_backup_location(document)
    location = monitored or detect_repository(command)
    data = Path(postgresql["data_dir"])
    if location is None or not data.exists():
        return
    run = command_runner(owner_of(data), timeout=timeout)
    try:
        backups = location.tool(run, local_ssh_address(postgresql)).backups()
    except BackupToolFailed as error:
        yield DoctorFinding(
            "warning",
            "backups",
            f"{location.name} does not work on this host, so WAL archiving would fail if this "
            f"member became the leader: {masked_text(str(error))}",
            "check that the repository is reachable, and that the tool is installed and "
            "configured as on the leader",
        )
        return
    system = read_system_identifier(data)
    if monitored is None and not any(
        one.is_of(system) for one in backups
    ):  # otherwise the leader reports it
        yield DoctorFinding(
            "warning",
            "backups",
            f"{location.name} has no backup of this cluster",
            "create a backup; see docs/backups.md",
        )
