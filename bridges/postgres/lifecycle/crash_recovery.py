"""Run crash recovery in single-user mode, which ends with a clean shutdown.

pg_rewind and the divergence check need a cleanly stopped data directory. A normal start
is unsafe, because the server would accept writes after recovery.
"""

import itertools
import logging
import shlex
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.exclusive_backup import (
    RECOVERY_FILES,
    cancel_interrupted_backup,
)
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.missing_tablespaces import (
    reject_missing_tablespaces,
)
from regnal.bridges.postgres.pgdata.unarchived_wal import (
    ready_markers,
    unarchived_directory,
)
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.run import find_binary, run_program
from regnal.bridges.postgres.server.archiving import archive_ready_files
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.pgdata_repair import prepare_data_directory
from regnal.bridges.postgres.server.postmaster import (
    config_file,
    kill_orphans,
    server_environment,
)
from regnal.bridges.postgres.server.start_diagnosis import parse_start_error
from regnal.messages.base import Seconds
from regnal.messages.postgres import CrashRecovered, RecoverCrashed
from regnal.messages.reasons import because

NO_ARCHIVING_SETTINGS = {"archive_mode": "on", "archive_command": "false"}
"""Settings that make archiving fail, so that no WAL is archived, or removed as if it
had been (PG-33).
"""

BACKUP_LABEL_REJECTED_SINCE = 150000
WAL_KEEP_SIZE_SINCE = 130000

logger = logging.getLogger(__name__)


def recover_crashed(
    operation: OperationContext, command: RecoverCrashed
) -> CrashRecovered:
    """Archive pending WAL and run crash recovery. A timeout of 0 means no limit. Raises
    OperationError and Cancelled.
    """
    check_not_running(operation)
    options = operation.options
    archive_ready_files(options, operation.cancel)
    recover(operation, command.timeout or None)
    return CrashRecovered(control=read_control_data(options))


def is_fresh_backup(options: PostgresOptions) -> bool:
    """Return True if the data directory is a base backup that has never been started.

    Before version 15 this always returns False, because a primary also has a
    backup_label file during an exclusive backup.
    """
    return path_exists(options.data_dir / "backup_label") and (
        major_version(options) >= BACKUP_LABEL_REJECTED_SINCE
    )


def recover(operation: OperationContext, timeout: Seconds | None) -> None:
    """Run the server in single-user mode with no input, and wait until it exits."""
    options = operation.options
    if not kill_orphans(options.data_dir):
        raise OperationError(because("CHILDREN_LEFT"))
    cancel_interrupted_backup(options, operation.cancel)
    if is_fresh_backup(options):
        # PostgreSQL refuses single-user recovery of a backup that was never started
        # (P-RWD-12).
        raise OperationError(because("BACKUP_LABEL"))
    reject_missing_tablespaces(options, as_primary=True)
    for name in RECOVERY_FILES:
        (options.data_dir / name).unlink(missing_ok=True)
    prepare_data_directory(options)
    argv: list[str | Path] = [
        find_binary(options, "postgres"),
        "--single",
        "-D",
        options.data_dir,
        *single_user_settings(options),
        *_wal_retention(options),
        "template1",
    ]
    result = run_program(
        argv,
        cancel=operation.cancel,
        timeout=timeout,
        env=server_environment(options),
        on_output=OutputLog("postgres").read,
    )
    if result.exit_status != 0:
        logger.error(
            "Crash recovery in single-user mode failed.",
            extra={
                "status": result.exit_status,
                "stdout": result.stdout,
                "stderr": result.stderr,
            },
        )
        error = parse_start_error(result.stderr)
        raise OperationError(
            because("PROGRAM_SAID", program="crash recovery", error=error)
            if error
            else because(
                "PROGRAM_FAILED", program="postgres", status=result.exit_status
            ),
            result.output,
        )


def _wal_retention(options: PostgresOptions) -> tuple[str, ...]:
    """Return the arguments that keep all WAL if the archive is silent. The checkpoint that ends
    the recovery would remove WAL which the rewind then could not fetch.
    """
    with reporting_errors(options.data_dir):
        if not ready_markers(unarchived_directory(options.data_dir)):
            return ()
    if major_version(options) >= WAL_KEEP_SIZE_SINCE:
        return ("-c", "wal_keep_size=100TB")
    return ("-c", "wal_keep_segments=10000000")


def single_user_settings(options: PostgresOptions) -> list[str]:
    """Return the settings of the last start as `-c name=value` arguments, with
    archiving neutralized.

    The data may have been moved or copied since that start. postmaster.opts and the
    configuration file then name the former directory, which must not be recovered instead.
    """
    try:
        text = (options.data_dir / "postmaster.opts").read_text(errors="replace")
    except OSError:
        text = ""
    settings = parse_postmaster_options(text) | NO_ARCHIVING_SETTINGS
    settings["data_directory"] = str(options.data_dir)
    if "config_file" not in settings or path_exists(config_file(options)):
        settings["config_file"] = str(config_file(options))
    return [word for n, value in settings.items() for word in ("-c", f"{n}={value}")]


def parse_postmaster_options(text: str) -> dict[str, str]:
    """Parse the `--name=value` and `-c name=value` settings in postmaster.opts."""
    try:
        words = shlex.split(text)
    except ValueError:
        return {}
    settings = {}
    for previous, word in itertools.pairwise(words):
        if word.startswith("--"):
            word = word.removeprefix("--")
        elif previous != "-c":
            continue
        name, equals, value = word.partition("=")
        if equals:
            settings[name.replace("-", "_")] = value
    return settings


def check_not_running(operation: OperationContext) -> None:
    postmaster = operation.server.postmaster()
    if postmaster is not None:
        directory = str(operation.options.data_dir)
        raise OperationError(
            because("DATA_DIRECTORY_IN_USE", pid=postmaster.pid, directory=directory)
        )
