"""Defaults that are derived from the `backup` section.

Explicit values take precedence, whether they are in the `postgresql` section or in
PostgreSQL's own configuration files. The derived parameters are therefore written above
the line that includes those files.
"""

import getpass
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.backups.custom import CustomRepository
from regnal.bridges.backups.interface import BackupRepository
from regnal.bridges.backups.pgbackrest import PgBackRestRepository
from regnal.configuration.connect_addresses import postgres_address
from regnal.configuration.settings import configured_group
from regnal.configuration.tree import Document


def backup_location(
    backup: Mapping[str, Any], scope: str, group: int | None = None
) -> BackupRepository | None:
    """Return the backup location that a `backup` section describes, or None if it names
    no tool. Each Citus group is a separate database system, so `group` is part of the default
    name.
    """
    default_name = scope if group is None else f"{scope}-{group}"
    name, file = backup.get("name") or default_name, backup.get("config_file")
    match backup.get("tool"):
        case "pgbackrest":
            return PgBackRestRepository.for_stanza(name, file)
        case "barman":
            host = backup.get("host")
            user = "" if host is None or "@" in host else "barman@"
            return BarmanRepository(name, host and user + host, config=file)
        case "commands":
            return CustomRepository(backup.get("commands", {}))
        case _:
            return None


def configured_backup_location(document: Document) -> BackupRepository | None:
    """Return the backup location of the effective configuration, or None if no tool is
    configured.
    """
    group = configured_group(document)
    return backup_location(document.get("backup", {}), document.get("scope", ""), group)


def local_ssh_address(postgresql: Mapping[str, Any], user: str | None = None) -> str:
    """Return the `user@host` by which the backup host reaches this member over ssh.
    `user` defaults to the current user.
    """
    host = postgres_address(postgresql).host if "listen" in postgresql else "localhost"
    return f"{user or _current_user()}@{host}"


def _current_user() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a container UID without a name
        return "postgres"


def with_replica_method(document: Document) -> Document:
    """Default `create_replica_methods` to restoring the newest backup, with
    `basebackup` as the fallback.
    """
    postgresql = document["postgresql"]
    location = configured_backup_location(document)
    if location is None or "create_replica_methods" in postgresql:
        return document
    data = Path(postgresql.get("data_dir", "")).absolute()
    method = location.replica_method(data, local_ssh_address(postgresql))
    if method is None:
        return document
    found = {location.name: {**method, "backup_tool": True}, **postgresql}
    found["create_replica_methods"] = [location.name, "basebackup"]
    return {**document, "postgresql": found}


def default_archive_parameters(document: Document) -> Mapping[str, str]:
    """Return the archiving parameters that apply unless the configuration or
    PostgreSQL's own files set them.
    """
    location = configured_backup_location(document)
    if location is None:
        return {}
    data = Path(document["postgresql"]["data_dir"]).absolute()
    archive, restore = location.archive_command(data), location.restore_command(data)
    return {
        **({"archive_mode": "on", "archive_command": archive} if archive else {}),
        **({"restore_command": restore} if restore else {}),
    }
