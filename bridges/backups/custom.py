"""Support for any other backup tool, through shell commands that the administrator
configures.
"""

import re
import shlex
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path

from regnal.bridges.backups.interface import (
    FULL_ACCESS,
    ArchiveAccess,
    Backup,
    BackupDetails,
    BackupToolFailed,
    ToolRunner,
)
from regnal.bridges.postgres.options import AfterUpgrade
from regnal.bridges.postgres.pgdata.timeline_history import history_name
from regnal.bridges.postgres.process.placeholders import PLACEHOLDER, expand
from regnal.messages.base import Timeline
from regnal.messages.frozen import frozen

PART = re.compile(r"%.|\$\(|.", re.DOTALL)

MAX_MISSING_HISTORIES = 20
"""Number of consecutive missing history files at which the search ends. The commands cannot
list the archive, and it lacks the timelines from before archiving began.
"""

FETCH_SCRIPT = """d=$(mktemp -d) && cd "$d" || exit; trap 'rm -rf "$d"' EXIT
/bin/sh -c "$1" >&2; s=$?; [ $s -le 125 ] || exit $s; [ $s != 0 ] || [ ! -e file ] || cat file"""
"""Run a restore_command that writes `file`, and print the file. As in PostgreSQL, a status up
to 125 means that the file does not exist.
"""


@frozen
class CustomRepository:
    """Backups that are accessed through configured commands. Implements
    `backups.interface.BackupRepository`.
    """

    commands: Mapping[str, str]
    """The section `backup.commands`."""

    name: str = "commands"

    def archive_command(self, data: Path) -> str:
        return self.commands.get("archive_command", "")

    def restore_command(self, data: Path) -> str:
        return self.commands.get("restore_command", "")

    def replica_method(self, data: Path, return_host: str) -> None:
        """Return None, because the `restore` command needs a backup name that the
        administrator chooses.
        """

    def after_upgrade(self, data: Path) -> AfterUpgrade:
        return AfterUpgrade()

    def tool(
        self, run: ToolRunner, return_host: str, access: ArchiveAccess = FULL_ACCESS
    ) -> CustomTool:
        access.reject_repository("backup.commands")
        return CustomTool(self.commands, run)


class CustomTool:
    """An implementation of `backups.interface.BackupTool` that runs the configured
    commands.
    """

    def __init__(self, commands: Mapping[str, str], run: ToolRunner) -> None:
        self._commands = commands
        self._run = run

    @property
    def can_relocate(self) -> bool:
        return "t" in PLACEHOLDER.findall(self._commands.get("restore", ""))

    def backups(self) -> tuple[Backup, ...]:
        command = self._command("list")
        lines = self._run(["/bin/sh", "-c", command]).splitlines()
        found = [_parse_backup(line) for line in lines if line.strip()]
        return tuple(sorted(found, key=lambda one: one.ended))

    def warnings(self) -> tuple[str, ...]:
        return ()

    def histories(self, backup: Backup) -> Mapping[Timeline, str]:
        template = self._command("restore_command")
        found: dict[Timeline, str] = {}
        timeline = 2
        while timeline <= max(found, default=1) + MAX_MISSING_HISTORIES:
            values = {"f": history_name(timeline), "p": "file", "r": "0" * 24}
            argv = ["/bin/sh", "-c", FETCH_SCRIPT, "sh", expand(template, values)]
            if text := self._run(argv):
                found[timeline] = text
            timeline += 1
        return found

    def details(self, backup: Backup) -> BackupDetails:
        return BackupDetails()

    def tablespaces(self, backup: Backup) -> Mapping[str, str]:
        return {}

    def wal_since(self, backup: Backup) -> None:
        return None

    def archive_received_wal(self) -> None:
        """Do nothing, because there is no command for it."""

    def check_restorable(self, backup: Backup) -> None:
        if "p" not in PLACEHOLDER.findall(self._command("restore")):
            raise BackupToolFailed(
                "backup.commands.restore does not contain %p, so it could overwrite the "
                "live data. Make it restore into the directory %p"
            )

    def restore(self, backup: Backup, data: Path, tablespaces: Path | None) -> None:
        self.check_restorable(backup)
        values = {"b": backup.label, "p": str(data)}
        if tablespaces is not None:
            values["t"] = str(tablespaces)
        command = expand_quoted(self._command("restore"), values)
        self._run(["/bin/sh", "-c", command], show_output=True)

    def restore_command(self, data: Path) -> str:
        return self._commands.get("restore_command", "")

    def _command(self, name: str) -> str:
        command = self._commands.get(name)
        if not command:
            raise BackupToolFailed(
                f"backup.commands.{name} is not set; see docs/backups.md"
            )
        return command


def _parse_backup(line: str) -> Backup:
    """Parse a line of the form `LABEL END_TIME [BYTES]`. Raises BackupToolFailed."""
    try:
        label, end_time, *rest = line.split()
        ended = datetime.fromisoformat(end_time).astimezone()
        return Backup(label, "", ended, int(rest[0]) if rest else 0)
    except ValueError as error:
        raise BackupToolFailed(
            f"backup.commands.list printed {line!r}: each line must have a name, an "
            "end time such as 2026-12-24T02:13:00+01:00, and optionally a size in bytes"
        ) from error


def expand_quoted(command: str, values: Mapping[str, str]) -> str:
    """Replace each placeholder so that the shell reads its value literally.

    A placeholder may be bare, in single or double quotes, or inside `$(...)`. `%%` is `%`.
    """
    result: list[str] = []
    quotes = [""]  # The open quote at each level of parentheses.
    escaped = False
    for part in PART.findall(command):
        quote = quotes[-1]
        if part == "%%":
            part = "%"
        elif part[0] == "%" and part[1:] in values:
            value = values[part[1:]]
            part = shlex.quote(value)
            if part != value:
                part = f"{quote}{part}{quote}"
        elif escaped:
            pass
        elif part[-1] == "\\" and quote != "'":
            result.append(part)
            escaped = True
            continue
        elif part[-1] in "'\"" and quote in ("", part[-1]):
            quotes[-1] = "" if quote else part[-1]
        elif (part == "$(" and quote != "'") or (part == "(" and not quote):
            quotes.append("")
        elif part[-1] == ")" and not quote and len(quotes) > 1:
            quotes.pop()
        escaped = False
        result.append(part)
    return "".join(result)
