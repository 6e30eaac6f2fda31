"""Support for Barman, which usually runs on a separate host and is reached over ssh."""

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from regnal.bridges.backups.interface import (
    FULL_ACCESS,
    ArchiveAccess,
    Backup,
    BackupDetails,
    BackupToolFailed,
    ToolRunner,
    parsing_output_of,
)
from regnal.bridges.backups.pgbackrest import join_for_postgres
from regnal.bridges.backups.wal_gaps import sort_segments
from regnal.bridges.postgres.options import AfterUpgrade
from regnal.bridges.postgres.pgdata.wal import SEGMENT, parse_lsn
from regnal.messages.base import Bytes, Timeline
from regnal.messages.frozen import frozen

MAX_CONCURRENT_COMMANDS = 4
"""Maximum number of concurrent Barman commands. Each starts a Python process on the
backup host.
"""

HISTORY = re.compile(r"[0-9A-F]{8}\.history")
SHELL_CHARACTERS = re.compile(r"[^\w@%+=:,./-]")

COMPLETE_STATUSES = "DONE", "WAITING_FOR_WALS"

NOT_A_PLAIN_COPY = "compression", "parent_backup_id", "snapshots_info"
"""The catalog fields that mark a compressed, an incremental and a snapshot backup."""

STAGING = (
    ("compression", "compressed", "recovery_staging_path"),
    ("parent_backup_id", "incremental", "local_staging_path"),
)
"""The backups that need a staging directory: the catalog field that marks them, their
description, and the option that names the directory.
"""


@frozen
class BarmanRepository:
    """The location of a cluster's Barman backups. Implements
    `backups.interface.BackupRepository`.
    """

    server: str
    """Name of this cluster in Barman's configuration."""

    host: str | None
    """ssh destination as `user@host`, or None if Barman runs locally as the daemon's
    user.
    """

    port: str | None = None
    """ssh port, or None for the default."""

    config: str | None = None
    """Path of the configuration file on Barman's host, or None for the default."""

    name: str = "barman"

    def archive_command(self, data: Path) -> str:
        return f"{self._cli_command('barman-wal-archive')} %p" if self.host else ""

    def restore_command(self, data: Path, *options: str) -> str:
        if self.host is None:
            argv = self.command_line("get-wal", *options, self.server)
            return f'{join_for_postgres(argv)} %f > "%p"'
        return f"{self._cli_command('barman-wal-restore', *options)} %f %p"

    def replica_method(self, data: Path, return_host: str) -> Mapping[str, object]:
        return {
            "command": shlex.join(self.recover_command("latest", data, return_host)),
            "no_params": True,
        }

    def after_upgrade(self, data: Path) -> AfterUpgrade:
        return AfterUpgrade(
            advice="Barman rejects a changed system identifier; move the server's directory "
            "aside on the Barman host, and point path_prefix to this version's programs. If it "
            "streams WAL, none is archived until you then run `barman receive-wal --reset`"
        )

    def tool(
        self, run: ToolRunner, return_host: str, access: ArchiveAccess = FULL_ACCESS
    ) -> Barman:
        access.reject_repository("Barman")
        return Barman(self, return_host, run, includes_partial=access.includes_partial)

    def recover_command(
        self, backup: str, data: Path, return_host: str, *options: str
    ) -> Sequence[str]:
        """Return the command that restores a backup's files to this host."""
        remote_options = (
            ["--remote-ssh-command", shlex.join(["ssh", return_host])]
            if self.host
            else []
        )
        return self.command_line(
            "recover",
            "--get-wal",
            *remote_options,
            *options,
            self.server,
            backup,
            str(data),
        )

    def command_line(self, *arguments: str) -> list[str]:
        config = ["--config", self.config] if self.config else []
        argv = ["barman", *config, *arguments]
        if self.host is None:
            return argv
        port = ["-p", self.port] if self.port else []
        return ["ssh", "-o", "BatchMode=yes", *port, self.host, shlex.join(argv)]

    def _cli_command(self, program: str, *flags: str) -> str:
        """Return the command line for a barman-cli program, which connects to Barman's
        host itself.
        """
        assert self.host is not None
        user, _, host = self.host.rpartition("@")
        options = {"--user": user, "--port": self.port, "--config": self.config}
        option_arguments = [
            word for pair in options.items() if pair[1] for word in pair if word
        ]
        return join_for_postgres(
            [program, *flags, *option_arguments, host, self.server]
        )


class Barman:
    """The Barman implementation of `backups.interface.BackupTool`."""

    can_relocate = True

    def __init__(
        self,
        repository: BarmanRepository,
        return_host: str,
        run: ToolRunner,
        *,
        includes_partial: bool = False,
    ) -> None:
        """Create the tool. `return_host` is the ssh destination by which Barman's host
        reaches the owner of the data directory, such as `postgres@10.0.0.1`.
        """
        self._repository = repository
        self._return_host = return_host
        self._run = run
        self._includes_partial = includes_partial

    @parsing_output_of("Barman")
    def backups(self) -> tuple[Backup, ...]:
        listed = self._run_json("list-backups")
        complete = [one for one in listed if one["status"] in COMPLETE_STATUSES]
        catalog = self._read_catalog()["backups"] if complete else {}
        found = [
            _parse_backup(one, catalog.get(one["backup_id"], {})) for one in complete
        ]
        with ThreadPoolExecutor(MAX_CONCURRENT_COMMANDS) as pool:
            located = pool.map(self._with_segments, found)
        return tuple(sorted(located, key=lambda one: one.ended))

    def warnings(self) -> tuple[str, ...]:
        return ()

    @parsing_output_of("Barman")
    def details(self, backup: Backup) -> BackupDetails:
        base = self._show_backup(backup)["base_backup_information"]
        started, ended = map(
            datetime.fromisoformat, (base["begin_time"], base["end_time"])
        )
        return BackupDetails(
            (ended - started).total_seconds(),
            parse_lsn(base["end_lsn"]),
            int(base["end_wal"][:8], 16),
        )

    @parsing_output_of("Barman")
    def tablespaces(self, backup: Backup) -> Mapping[str, str]:
        listed = self._show_backup(backup)["tablespaces"]
        return {str(one["oid"]): one["location"] for one in listed}

    @parsing_output_of("Barman")
    def wal_since(self, backup: Backup) -> tuple[str, ...]:
        first = backup.first_segment or ""
        return sort_segments(
            name for name in self._list_archived(SEGMENT) if name[8:] >= first[8:]
        )

    @parsing_output_of("Barman")
    def histories(self, backup: Backup) -> Mapping[Timeline, str]:
        def fetch(name: str) -> tuple[Timeline, str]:
            argv = self._repository.command_line(
                "get-wal", self._repository.server, name
            )
            return int(name[:8], 16), self._run(argv)

        with ThreadPoolExecutor(MAX_CONCURRENT_COMMANDS) as pool:
            return dict(pool.map(fetch, self._list_archived(HISTORY)))

    @parsing_output_of("Barman")
    def check_restorable(self, backup: Backup) -> None:
        catalog = self._read_catalog()
        entry, config = catalog["backups"].get(backup.label, {}), catalog["config"]
        # The releases that have staging_path can use a default unless an older option is set.
        if "staging_path" in config and (
            config["staging_path"] or not any(config.get(one) for _, _, one in STAGING)
        ):
            return
        for field, kind, option in STAGING:
            if entry.get(field) and not config.get(option):
                raise BackupToolFailed(
                    f"Barman cannot restore the {kind} backup {backup.label} without a staging "
                    f"directory: set {option} in its configuration of {self._repository.server}"
                )

    @parsing_output_of("Barman")
    def restore(self, backup: Backup, data: Path, tablespaces: Path | None) -> None:
        tablespace_options = self._tablespace_options(backup, tablespaces)
        if self._repository.host and SHELL_CHARACTERS.search(str(data)):
            raise BackupToolFailed(
                f"Barman passes {data} to rsync over ssh, where a shell may interpret "
                "it. Use a path without spaces, quotes or other shell characters"
            )
        argv = self._repository.recover_command(
            backup.label, data, self._return_host, *tablespace_options
        )
        self._run(argv)  # output is hidden because its warnings do not apply here

    def archive_received_wal(self) -> None:
        argv = self._repository.command_line("archive-wal", self._repository.server)
        with suppress(BackupToolFailed):  # `barman cron` may be doing the same.
            self._run(argv)

    def restore_command(self, data: Path) -> str:
        options = ("--partial",) if self._includes_partial else ()
        return self._repository.restore_command(data, *options)

    def _with_segments(self, backup: Backup) -> Backup:
        """Add the WAL range of a backup that the catalog omits because it is waiting for WAL."""
        if backup.first_segment is not None:
            return backup
        base = self._show_backup(backup)["base_backup_information"]
        return replace(
            backup, first_segment=base["begin_wal"], last_segment=base["end_wal"]
        )

    def _tablespace_options(self, backup: Backup, folder: Path | None) -> list[str]:
        if folder is None:
            return []
        return [
            word
            for one in self._show_backup(backup)["tablespaces"]
            for word in ("--tablespace", f"{one['name']}:{folder / str(one['oid'])}")
        ]

    def _list_archived(self, pattern: re.Pattern[str]) -> set[str]:
        if self._includes_partial:
            # Barman lists a received file only after this, which `recover` also runs. The file
            # would otherwise seem to have come from a server that is still running.
            self.archive_received_wal()
        names = (one["name"] for one in self._read_catalog()["wals"])
        return {name for name in names if pattern.fullmatch(name)}

    def _read_catalog(self) -> Mapping[str, Any]:
        """Return the finished backups and the archived files.

        `list-files` is not sufficient: it omits the WAL of every timeline after the backup's.
        """
        argv = self._repository.command_line("sync-info", self._repository.server)
        output = self._run(argv)
        if not output.lstrip().startswith("{"):
            raise self._no_data(argv)
        catalog: Mapping[str, Any] = json.loads(output)
        return catalog

    def _show_backup(self, backup: Backup) -> Mapping[str, Any]:
        found: Mapping[str, Any] = self._run_json("show-backup", backup.label)
        return found

    def _run_json(self, command: str, *arguments: str) -> Any:
        """Run a Barman command with JSON output, and return the part for this cluster."""
        argv = self._repository.command_line(
            "--format=json", command, self._repository.server, *arguments
        )
        try:
            return json.loads(self._run(argv))[self._repository.server]
        except (ValueError, KeyError, TypeError) as error:
            raise self._no_data(argv) from error

    def _no_data(self, argv: Sequence[str]) -> BackupToolFailed:
        return BackupToolFailed(
            f"`{shlex.join(argv)}` returned no data for {self._repository.server}; "
            "check that Barman's configuration has that server, and that it is active"
        )


def _parse_backup(entry: Mapping[str, Any], catalog: Mapping[str, Any]) -> Backup:
    """`catalog` is empty for a backup that is still waiting for its WAL."""
    kind = "incremental" if entry.get("backup_type") == "incremental" else "full"
    return Backup(
        entry["backup_id"],
        kind + ("" if entry["status"] == "DONE" else ", waiting for WAL"),
        datetime.fromtimestamp(int(entry["end_time_timestamp"]), UTC),
        _restored_size(entry, catalog),
        system_identifier=catalog.get("systemid"),
        first_segment=catalog.get("begin_wal"),
        last_segment=catalog.get("end_wal"),
    )


def _restored_size(entry: Mapping[str, Any], catalog: Mapping[str, Any]) -> Bytes:
    """Return the size of the restored data, or 0 if it is unknown.

    Releases before 3.11 record only the size in the repository, which is that of the data
    only for a plain copy. It includes the files that `reuse_backup` has hard-linked.
    """
    if catalog.get("cluster_size"):
        return int(catalog["cluster_size"])
    is_plain_copy = bool(catalog) and not any(map(catalog.get, NOT_A_PLAIN_COPY))
    return int(entry["size_bytes"]) if is_plain_copy else 0
