"""Create an empty cluster, and run pg_upgrade into it."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.postgres.guc.server_check import is_accepted
from regnal.bridges.postgres.guc.values import as_text
from regnal.bridges.postgres.pgdata.conf_syntax import format_assignments
from regnal.bridges.postgres.pgdata.conninfo import LOGIN_TRIGGERS_SINCE
from regnal.bridges.postgres.process.versions import for_version
from regnal.bridges.postgres.upgrade.programs import (
    PORT,
    Programs,
    error_lines,
    socket_directory,
    step_error,
)
from regnal.bridges.postgres.upgrade.source import PERMITTED_PLUGINS, SourceCluster
from regnal.messages.base import Seconds

MAX_JOBS = 8
NO_SYNC_SINCE = 15

SERVER_OPTIONS = "-c max_worker_processes=0"
"""A background worker could change tables that the standbys are assumed to have as well."""

SESSION_OPTIONS = "-c event_triggers=off"
"""So could a login trigger, which would also write to the old data's files after they are
linked. A session option overrides the settings of databases and roles.
"""

_STEP_END = re.compile(r"^(?:.*  (?:ok|fatal)|\*failure\*)$", re.MULTILINE)
"""The line with which pg_upgrade ends a step. The message about a failure follows the last."""

_BOILERPLATE = re.compile(
    r"Failure, exiting|the probable cause of the failure\.|child process exited abnormally.*"
    r"|^Checking .*",
    re.MULTILINE,
)

MAX_MESSAGE_LINES = 8


def create_cluster(
    programs: Programs, source: SourceCluster, version: int, data_dir: Path
) -> None:
    """Create an empty cluster that matches `source`. Raises OperationError, OSError and
    Cancelled.
    """
    has_group_access = programs.options.data_dir.stat().st_mode & 0o040
    programs.check(
        version,
        "initdb",
        *source.initdb_arguments(version),
        *(("--allow-group-access",) if has_group_access else ()),
        f"--pgdata={data_dir}",
    )
    settings = {**source.settings, "max_wal_size": f"{source.segment_size >> 17}MB"}
    options = for_version(programs.options, version)
    plugins = settings.pop(PERMITTED_PLUGINS, None) or as_text(
        options.parameters.get(PERMITTED_PLUGINS)
    )
    if plugins and is_accepted(options, PERMITTED_PLUGINS, plugins):
        settings[PERMITTED_PLUGINS] = plugins
    if version >= 18:
        settings["max_active_replication_origins"] = settings["max_replication_slots"]
    with (data_dir / "postgresql.conf").open("a") as file:
        file.write(format_assignments(settings))


def run_pg_upgrade(
    programs: Programs,
    owner: str,
    old: tuple[int, Path],
    new: tuple[int, Path],
    timeout: Seconds,
) -> None:
    """Run `pg_upgrade --link` between two (version, directory) pairs. The caller flushes the
    result. Raises OperationError, OSError and Cancelled.
    """
    with socket_directory() as sockets:
        result = programs.run(
            new[0],
            "pg_upgrade",
            "--link",
            f"--old-bindir={programs.path(old[0], 'pg_controldata').parent}",
            f"--new-bindir={programs.path(new[0], 'pg_upgrade').parent}",
            f"--old-datadir={old[1]}",
            f"--new-datadir={new[1]}",
            f"--old-options={SERVER_OPTIONS}",
            f"--new-options={SERVER_OPTIONS}",
            f"--old-port={PORT}",
            f"--new-port={PORT}",
            f"--socketdir={sockets}",
            f"--username={owner}",
            f"--jobs={min(len(os.sched_getaffinity(0)), MAX_JOBS)}",
            *(("--no-sync",) if new[0] >= NO_SYNC_SINCE else ()),
            timeout=timeout,
            env={
                "PGOPTIONS": SESSION_OPTIONS
                if old[0] * 10000 >= LOGIN_TRIGGERS_SINCE
                else ""
            },
        )
    if result.exit_status:
        lines = dict.fromkeys(
            _describe_failure(result.output, programs.directory, new[1])
        )
        error = " ".join(lines) or f"exit status {result.exit_status}"
        raise step_error("pg_upgrade", error, result.output)


def _describe_failure(output: str, directory: Path, new: Path) -> Iterator[str]:
    """Yield pg_upgrade's message, and the details from the files that it refers to. Those
    files are deleted with the failed attempt.
    """
    message = _BOILERPLATE.sub("", _STEP_END.split(output)[-1]).splitlines()
    lines = [line for line in message if line.strip() and str(directory) not in line]
    yield from lines[-MAX_MESSAGE_LINES:]
    for folder in (directory, *new.glob("pg_upgrade_output.d/*")):
        for file in sorted(folder.glob("*.txt")):
            yield "; ".join(
                map(str.strip, file.read_text(errors="replace").splitlines())
            )
        for file in sorted(folder.glob("**/pg_upgrade_*.log")):
            errors = error_lines(file.read_text(errors="replace"))
            # pg_upgrade ends its own session when it stops the server.
            for error in [one for one in errors if "administrator command" not in one][
                :3
            ]:
                yield error
                if "unrecognized configuration parameter" in error:
                    yield "(reset it in the roles, databases and functions that set it)"
                elif "password" in error:
                    yield (
                        "(a preloaded library rejects an existing password; change that "
                        "password, or remove the library until after the upgrade)"
                    )
