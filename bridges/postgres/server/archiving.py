"""Archive and restore WAL files on behalf of a stopped server.

Before the data directory is modified, WAL marked as ready is archived, because backups
would otherwise lose it (P-RWD-07). WAL that a rewind needs is fetched from the archive
(RWD-14).
"""

import contextlib
import logging
import os
import re
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError, ProgramTimeout
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.control_data import read_fields
from regnal.bridges.postgres.pgdata.unarchived_wal import (
    STATUS_DIRECTORY,
    keep_ready_files,
    ready_markers,
    release_open_file,
    remove_archived_copies,
)
from regnal.bridges.postgres.pgdata.wal import segment_name, wal_directory
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.placeholders import expand
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.server.archive_call import ArchiveCall, has_running_call
from regnal.bridges.postgres.server.postmaster import config_file
from regnal.bridges.postgres.server.recovery_files import read_recovery_conf
from regnal.messages.base import Seconds
from regnal.messages.postgres import ControlData
from regnal.messages.reasons import because

SETTING_TIMEOUT: Seconds = 30.0
FILE_TIMEOUT: Seconds = 600.0
"""Timeout for one file. A command that takes longer is considered hung."""

SILENCE_TIMEOUT: Seconds = 10.0
"""Time for one file after which a stopped server leaves the archiving to the background."""

OVERDUE_AGE: Seconds = 60.0
"""Age at which a file that is still waiting to be archived counts as overdue."""

OVERDUE_HISTORY_AGE: Seconds = 15.0
"""The same for a timeline history file, which is small and is archived before any backlog."""

ARCHIVE_LIBRARY_SINCE = 150000

ATTEMPTS = 3
RETRY_DELAY: Seconds = 1.0
"""Delay between attempts. The retries match those of PostgreSQL's archiver
(NUM_ARCHIVE_RETRIES in pgarch.c).
"""

MAX_ORDINARY_STATUS = 125
"""Highest exit status of `restore_command` that means a missing file. As in PostgreSQL,
a higher one means a shell error or a signal.
"""

REPORTS_ERRORS = re.compile(r"pgbackrest\b.*\barchive-get|barman(-cloud)?-wal-restore")
"""Pattern for the `restore_command` programs that exit with status 1 for a missing
file, and with a higher one for an error such as an unreachable repository.
"""

TEMPORARY_SEGMENT = "RECOVERYXLOG"
"""Temporary file name that PostgreSQL itself uses for restored WAL, and removes on
startup.
"""

logger = logging.getLogger(__name__)


def configured_value(options: PostgresOptions, name: str, cancel: CancelToken) -> str:
    """Return a setting from the configuration files of a stopped server (PG-25).

    Return "" if it is not set or could not be read. A failure is logged.
    """
    return _read_value(options, name, cancel) or ""


def _read_value(options: PostgresOptions, name: str, cancel: CancelToken) -> str | None:
    """Return a setting from the configuration files of a stopped server: "" if it is
    not set, or None if it could not be read.
    """
    argv: list[str | Path] = [
        find_binary(options, "postgres"),
        "-D",
        options.data_dir,
        f"--config-file={config_file(options)}",
        "-C",
        name,
    ]
    result = run_program(argv, cancel=cancel, timeout=SETTING_TIMEOUT)
    if result.exit_status != 0:
        logger.warning(
            "Could not read the value of %s: %s", name, result.stderr.strip()
        )
        return None
    return result.stdout.strip()


def restore_command(
    options: PostgresOptions, cancel: CancelToken, *, needed_for: str | None = None
) -> str:
    """Return the `restore_command` of a stopped standby, or "" if it has none.

    If the setting cannot be read, the result is also "". With `needed_for`, the name of a
    WAL file, OperationError is raised instead, because the archive may have that file.
    """
    if major_version(options) < 120000:
        return read_recovery_conf(options).get("restore_command", "")
    command = _read_value(options, "restore_command", cancel)
    if command is None and needed_for is not None:
        error = "PostgreSQL could not read restore_command from its configuration files"
        raise OperationError(because("ARCHIVE_NOT_READ", file=needed_for, error=error))
    return command or ""


def find_overdue_wal_file(
    options: PostgresOptions, age: Seconds = OVERDUE_AGE
) -> str | None:
    """Return the first WAL file that has been ready for archiving for longer than `age`.

    Return None if there is no such file or the status files cannot be read.
    """
    now, ages = time.time(), {True: min(age, OVERDUE_HISTORY_AGE), False: age}
    try:
        waiting = _status_directory(options).glob("*.ready")
        overdue = [
            file.stem
            for file in waiting
            if file.stat().st_mtime < now - ages[file.stem.endswith(".history")]
        ]
    except OSError:  # a file may just have been archived, so archiving works
        return None
    return min(overdue, default=None)


def count_ready_files(options: PostgresOptions) -> int:
    """Return the number of files that wait to be archived."""
    return sum(1 for _ in _status_directory(options).glob("*.ready"))


def archive_ready_files(options: PostgresOptions, cancel: CancelToken) -> bool:
    """Archive the files marked as ready, oldest first, and stop at the first failure.

    A failure is only logged, and the remaining files stay marked as ready. If the command
    hangs, they are copied for `archive_kept_files`. Return False if it hangs and they could not
    be copied. Raises Cancelled.
    """
    if not any(_status_directory(options).glob("*.ready")):
        return True
    command = _archive_command(options, cancel)
    if command is not None:
        return _archive_or_keep(options, command, cancel)
    if major_version(options) >= ARCHIVE_LIBRARY_SINCE and configured_value(
        options, "archive_library", cancel
    ):
        logger.warning(
            "Some WAL was not archived, because only a running server can use archive_library. "
            "Take a new backup if this member is rewound."
        )
    return True


def _archive_or_keep(
    options: PostgresOptions, command: str, cancel: CancelToken
) -> bool:
    wal = wal_directory(options.data_dir)
    for marker in ready_markers(wal):
        name = marker.stem
        expanded = expand(command, {"p": f"{wal.name}/{name}", "f": name})
        call = ArchiveCall(
            partial(_run, options, "archive_command", expanded, timeout=FILE_TIMEOUT)
        )
        with cancel.waiting_for(because("SLOW_ARCHIVE", parameter="archive_command")):
            # A command without %p cannot archive a copy.
            is_slow = "%p" in command and not call.ends_within(SILENCE_TIMEOUT, cancel)
            if is_slow and _keep_for_later(options, call, marker, cancel):
                return True
            call.ends_within(FILE_TIMEOUT, cancel)
        try:
            if not _mark_if_archived(marker, call.exit_status):
                break
        except ProgramTimeout:
            return False
    return True


def _keep_for_later(
    options: PostgresOptions, call: ArchiveCall, marker: Path, cancel: CancelToken
) -> bool:
    """Copy the unarchived files, and leave the call for `marker` running."""
    try:
        kept = keep_ready_files(options.data_dir, cancel)
        release_open_file(wal_directory(options.data_dir) / marker.stem)
        call.continue_for(kept / STATUS_DIRECTORY / marker.name)
    except OSError as error:
        logger.warning("Could not copy the unarchived WAL files: %s.", error)
        return False
    logger.warning(
        "The unarchived WAL files are kept in %s until the archive responds.", kept
    )
    return True


def _mark_if_archived(marker: Path, exit_status: Callable[[], int]) -> bool:
    """Return False if the command has failed. Raises ProgramTimeout and Cancelled."""
    try:
        status = exit_status()
    except OperationError as error:
        logger.warning("%s was not archived: %s.", marker.stem, error)
        if isinstance(error, ProgramTimeout):
            raise
        return False
    if status != 0:
        logger.warning("%s was not archived: archive_command failed.", marker.stem)
        return False
    with contextlib.suppress(
        FileNotFoundError
    ):  # the file was marked when it was copied
        marker.rename(marker.with_suffix(".done"))
    return True


def archive_kept_files(
    options: PostgresOptions, kept: Path, cancel: CancelToken
) -> None:
    """Archive and remove the copies in the directory `kept`. Raises OSError and Cancelled."""
    command = _archive_command(options, cancel)
    if (
        command is None
        or "%p" not in command
        or has_running_call(kept / STATUS_DIRECTORY)
    ):
        return
    _archive_ready(options, command, cancel, kept)
    remove_archived_copies(kept)
    if not ready_markers(kept):
        logger.info("Archived the WAL files that were kept in %s.", kept)


def archive_final_wal(
    options: PostgresOptions, control: ControlData, cancel: CancelToken
) -> None:
    """Archive all WAL of a primary that was shut down, including the segment with the
    shutdown checkpoint (P-SBY-05). Raises Cancelled.
    """
    command = _archive_command(options, cancel)
    size = int(read_fields(options).get("Bytes per WAL segment", "0"))
    if command is None or not size:
        return
    name = segment_name(control.timeline, control.checkpoint_lsn, size)
    marker = _status_directory(options) / f"{name}.ready"
    if path_exists(marker.with_suffix(".done")):
        return
    marker.touch()
    for _ in range(ATTEMPTS):
        _archive_ready(options, command, cancel)
        if not path_exists(marker):
            logger.info("Archived %s, with the shutdown checkpoint.", name)
            return
        cancel.wait(RETRY_DELAY)
    logger.error(
        "Could not archive %s, so a cluster that replicates only from the archive "
        "lacks the last records. Archive it manually before that cluster is promoted.",
        name,
    )


def _status_directory(options: PostgresOptions) -> Path:
    return wal_directory(options.data_dir) / STATUS_DIRECTORY


def _archive_command(options: PostgresOptions, cancel: CancelToken) -> str | None:
    """Return `archive_command`, or None if archiving is off or does not use a command."""
    if configured_value(options, "archive_mode", cancel) == "off":
        return None
    command = configured_value(options, "archive_command", cancel)
    return None if not command or command == "(disabled)" else command


def _archive_ready(
    options: PostgresOptions,
    command: str,
    cancel: CancelToken,
    kept: Path | None = None,
) -> None:
    """Archive the ready files in pg_wal, or else in `kept`, until one fails."""
    wal = wal_directory(options.data_dir)
    # PostgreSQL promises a %p relative to the data directory, and commands rely on that. The
    # kernel resolves `..` from the target of a link.
    path = (
        wal.name
        if kept is None
        else os.path.relpath(kept.resolve(), options.data_dir.resolve())
    )
    for marker in ready_markers(kept or wal):
        values = {"p": f"{path}/{marker.stem}", "f": marker.stem}
        run = partial(
            _run,
            options,
            "archive_command",
            expand(command, values),
            cancel,
            FILE_TIMEOUT,
        )
        with contextlib.suppress(ProgramTimeout):
            if _mark_if_archived(marker, run):
                continue
        return


def is_in_archive(
    options: PostgresOptions, command: str, name: str, cancel: CancelToken
) -> bool:
    """Return True if `restore_command` can fetch the WAL file. The fetched copy is
    deleted.

    Raises OperationError if `restore_command` fails for a reason other than a missing
    file.
    """
    try:
        return fetch_if_archived(options, command, name, cancel, into=TEMPORARY_SEGMENT)
    finally:
        (wal_directory(options.data_dir) / TEMPORARY_SEGMENT).unlink(missing_ok=True)


def fetch_file(
    options: PostgresOptions,
    command: str,
    name: str,
    cancel: CancelToken,
    *,
    into: str | None = None,
    timeout: Seconds = FILE_TIMEOUT,
) -> bool:
    """Fetch a WAL file into pg_wal with `restore_command`, and return True on success.
    `into` overrides the local file name.
    """
    try:
        return fetch_if_archived(
            options, command, name, cancel, into=into, timeout=timeout
        )
    except OperationError as error:
        logger.warning("restore_command could not fetch %s: %s.", name, error)
        return False


def fetch_if_archived(
    options: PostgresOptions,
    command: str,
    name: str,
    cancel: CancelToken,
    *,
    into: str | None = None,
    timeout: Seconds = FILE_TIMEOUT,
) -> bool:
    """Fetch a WAL file into pg_wal with `restore_command`. Return True on success, and
    False only if the archive does not have the file.

    Raises OperationError if restore_command timed out, was killed, could not be run, or
    reported an error other than a missing file.
    """
    target = wal_directory(options.data_dir) / (into or name)
    path = target.relative_to(options.data_dir)
    values = {"p": str(path), "f": name, "r": name}
    status = _run(options, "restore_command", expand(command, values), cancel, timeout)
    if is_fetch_error(command, status):
        error = f"restore_command exited with status {status}"
        raise OperationError(because("ARCHIVE_NOT_READ", file=name, error=error))
    return status == 0 and path_exists(target)


def is_fetch_error(command: str, status: int) -> bool:
    """Return True if the exit status of a `restore_command` means neither success nor a
    missing file.
    """
    highest = 1 if REPORTS_ERRORS.search(command) else MAX_ORDINARY_STATUS
    return not 0 <= status <= highest


def _run(
    options: PostgresOptions,
    parameter: str,
    command: str,
    cancel: CancelToken,
    timeout: Seconds,
) -> int:
    """Run the shell command of `parameter` in the data directory, as the server would, and
    return its exit status.
    """
    try:
        with cancel.waiting_for(because("SLOW_ARCHIVE", parameter=parameter)):
            return run_program(
                ["/bin/sh", "-c", command],
                cancel=cancel,
                timeout=timeout,
                cwd=options.data_dir,
                on_output=OutputLog(parameter).read,
            ).exit_status
    except ProgramTimeout as error:
        raise ProgramTimeout(parameter, timeout, error.output) from error
