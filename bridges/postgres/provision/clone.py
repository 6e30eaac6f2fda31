"""Create a replica by trying the configured replica creation methods in order."""

import contextlib
import logging
import re
import shlex
import shutil
import time
from collections.abc import Callable
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.crash_recovery import check_not_running
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata import data_directory
from regnal.bridges.postgres.pgdata.atomic_write import remove_file
from regnal.bridges.postgres.pgdata.barman_edits import reenable_archive_command
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.clone_mark import (
    is_partial_clone,
    marking_clone,
    method_environment,
)
from regnal.bridges.postgres.pgdata.conninfo import upstream_dsn
from regnal.bridges.postgres.pgdata.divergence_marker import remove_divergence_marker
from regnal.bridges.postgres.pgdata.linked_directories import (
    PG_CONTROL,
    STAGING,
)
from regnal.bridges.postgres.pgdata.rewind_marker import (
    fingerprint,
    has_rewind_marker,
    remove_rewind_marker,
)
from regnal.bridges.postgres.pgdata.staging import unstage
from regnal.bridges.postgres.pgdata.tool_options import as_argument
from regnal.bridges.postgres.pgdata.volumes import (
    device_of,
    remove_empty_lost_and_found,
)
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.run import (
    CancelToken,
    ProgramResult,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.provision.backup_method import (
    keeping_authentication_current,
)
from regnal.bridges.postgres.provision.clone_check import (
    check_destination,
    check_method,
    check_volumes,
)
from regnal.bridges.postgres.provision.clone_cleanup import (
    CloneLeftovers,
    release_if_nothing_is_left,
)
from regnal.bridges.postgres.provision.copy_check import check_copy
from regnal.bridges.postgres.provision.destinations import (
    read_destinations,
    tablespace_locations,
)
from regnal.bridges.postgres.provision.replica_methods import (
    RESERVED_KEYS,
    CloneMethod,
    base_backup_options,
    usable_methods,
)
from regnal.bridges.postgres.provision.saved_files import (
    recover_saved_files,
    saving_kept_files,
)
from regnal.bridges.postgres.provision.tls_files import mark_tls_files
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.pgpass import write_passfile
from regnal.messages.base import Seconds
from regnal.messages.frozen import replace
from regnal.messages.postgres import (
    CheckClone,
    ClonePostgres,
    OperationProgressed,
    PostgresCloned,
    Upstream,
)
from regnal.messages.reasons import because

ATTEMPTS = 2
RETRY_DELAY = 5.0
"""Seconds between attempts of pg_basebackup (REPL-06)."""

SKIPPED_DATA = re.compile(
    r"(?:(?<![\w/])\./(?:base|global)|/PG_[\d.]+_\d{9}/\d+)(?:/\d[\w.]*)*(?![\w./])"
)
"""The path in the warning that a link was skipped. pg_basebackup succeeds nevertheless. The
rest of the warning is in the source's language.
"""

PROGRESS = re.compile(r"(\d+)/(\d+) kB")
PROGRESS_INTERVAL: Seconds = 5.0
"""Time between progress reports. Each one is a journal record."""

FULL_DIRECTORY = re.compile(r'directory "(.+)" exists but is not empty')
"""pg_basebackup's error for a WAL or tablespace directory that is not empty."""

MAX_ERROR_LENGTH = 300
"""Maximum length of the error that `regnalctl list` shows. The log has the full text."""

DYNAMIC_CONFIGURATION = "patroni.dynamic.json"
"""The daemon's copy of the dynamic configuration, in the data directory."""

logger = logging.getLogger(__name__)


def clone(operation: OperationContext, command: ClonePostgres) -> PostgresCloned:
    """Clone the data directory with the first method that succeeds. Raises
    OperationError if all fail, and Cancelled.
    """
    check_not_running(operation)
    _check_data_replaceable(operation, command)
    recover_saved_files(operation.options)
    mark_tls_files(operation.options)
    try:
        return _try_methods(operation, command)
    except BaseException:
        release_if_nothing_is_left(operation.server)
        raise


def _try_methods(operation: OperationContext, command: ClonePostgres) -> PostgresCloned:
    options = operation.options
    with data_directory.reporting_errors(options.data_dir):
        device = device_of(options.data_dir)
    failure: OperationError | None = None
    for method in usable_methods(options, command):
        _check_not_remounted(options, device)
        try:
            with (
                marking_clone(options),
                _protecting_kept_files(options, method),
                keeping_authentication_current(operation, command.source, method),
            ):
                _run_method(operation, command, method, device)
        except OperationError as error:
            logger.warning(
                "Replica creation method %s failed: %s", method.name, error.reason
            )
            failure = error
            continue
        operation.server.was_data_removed = False
        remove_rewind_marker(options)
        _remove_remote_configuration(options, command)
        return PostgresCloned(method=method.name)
    raise failure or OperationError(because("NO_REPLICA_METHOD"))


def _protecting_kept_files(
    options: PostgresOptions, method: CloneMethod
) -> contextlib.AbstractContextManager[None]:
    if not method.is_custom:
        return contextlib.nullcontext()  # pg_basebackup writes to a staging directory
    # A delta restore refuses a directory that has files but no data.
    with data_directory.reporting_errors(options.data_dir):
        has_data = path_exists(options.data_dir / "PG_VERSION")
    return saving_kept_files(options, leaves_copies=method.keeps_data and has_data)


def _check_data_replaceable(
    operation: OperationContext, command: ClonePostgres
) -> None:
    """Raise OperationError if the directory is unreadable or has files that may not be
    replaced. They may have appeared since the clone was requested.
    """
    options = operation.options
    match data_directory.examine(options):
        case "missing" | "empty":
            may_replace = True
        case "valid":
            is_partial = has_rewind_marker(options) or is_partial_clone(options)
            may_replace = command.replace_data or is_partial
        case "invalid":
            may_replace = command.replace_data or operation.server.was_data_removed
        case "unreadable":
            may_replace = False
    if not may_replace:
        raise _occupied_error(options)
    data_directory.refuse_if_above_a_cluster(options)


def _check_not_remounted(options: PostgresOptions, device: int) -> None:
    """Raise OperationError if a volume was mounted during the clone, so that its
    contents are not deleted as leftovers.
    """
    with data_directory.reporting_errors(options.data_dir):
        if device_of(options.data_dir) != device:
            raise _occupied_error(options)


def _occupied_error(options: PostgresOptions) -> OperationError:
    return OperationError(
        because("DATA_DIRECTORY_OCCUPIED", directory=str(options.data_dir))
    )


def _remove_remote_configuration(
    options: PostgresOptions, command: ClonePostgres
) -> None:
    """Remove the dynamic configuration that was copied from a remote cluster. Raises
    OperationError.
    """
    copied = options.data_dir / DYNAMIC_CONFIGURATION
    try:
        if command.remote:  # it is the configuration of another cluster
            copied.unlink(missing_ok=True)
    except OSError as error:
        raise OperationError(
            because("IO_ERROR", path=str(copied), error=str(error))
        ) from error


def _run_method(
    operation: OperationContext,
    command: ClonePostgres,
    method: CloneMethod,
    device: int,
) -> None:
    """Run one method. Unless it has `keep_data`, empty the directory beforehand and
    after a failure.
    """
    options = operation.options
    check_volumes(operation, command.source, method)
    if method.keeps_data:
        _run_keeping_data(operation, command, method, device)
        return
    if data_directory.examine(options) not in ("missing", "empty"):
        # Left by an interrupted rewind or clone, or by a failed method with keep_data.
        check = CheckClone(source=command.source, remote=command.remote)
        check_method(operation, check, method)
    leftovers = _clear_data_directory(options)

    def clean_up() -> None:
        _check_not_remounted(options, device)
        leftovers.spare_new_volumes()
        data_directory.remove(options)
        leftovers.clear()

    def prepare_retry() -> None:
        clean_up()
        _pause(operation.cancel)
        _check_not_remounted(options, device)

    try:
        if method.is_custom:
            _prepare_for_custom(options, leftovers)
            _run_custom_method(operation, command, method)
        else:
            assert command.source is not None, "basebackup needs a source"
            with data_directory.reporting_errors(options.data_dir):
                _run_base_backup(
                    operation, command.source, method, leftovers, prepare_retry
                )
        _check_data_valid(options)
        leftovers.restore_links()
    except BaseException:
        clean_up()
        if leftovers.has_links:
            leftovers.write_marker()  # it may have been removed for a custom method
        raise
    leftovers.remove_marker()


def _run_keeping_data(
    operation: OperationContext,
    command: ClonePostgres,
    method: CloneMethod,
    device: int,
) -> None:
    """Run a method with `keep_data`. If it fails, an untouched directory remains
    usable, and a partly overwritten one loses pg_control so that it is never started.
    """
    options = operation.options
    data_directory.prepare_for_clone(options)
    leftovers, before = CloneLeftovers(options), _data_fingerprint(options)
    if data_directory.examine(options) != "valid":
        leftovers.clear()  # left by an interrupted pg_basebackup
    else:
        leftovers.note_links()
    _prepare_for_custom(options, leftovers)
    try:
        _run_custom_method(operation, command, method)
        _check_data_valid(options)
        leftovers.restore_links()
    except BaseException:
        _check_not_remounted(options, device)
        if before is None or before != _data_fingerprint(options):
            leftovers.write_marker()
            with data_directory.reporting_errors(options.data_dir):
                if path_exists(options.data_dir / PG_CONTROL):
                    remove_file(options.data_dir / PG_CONTROL)
            if not wal_directory(options.data_dir).is_symlink():
                leftovers.discard_old_wal()  # Without the link, no later removal finds it.
        elif not leftovers.had_marker:
            leftovers.remove_marker()  # It would pass the untouched files off as leftovers.
        raise
    remove_divergence_marker(options)
    leftovers.remove_marker()


def _data_fingerprint(options: PostgresOptions) -> tuple[str, bool] | None:
    """Return a value that changes if a program modifies the data files or deletes the mark
    of a rewind; None if there are no data files, or they cannot be read."""
    try:
        return fingerprint(options.data_dir), has_rewind_marker(options)
    except OSError:
        return None


def _prepare_for_custom(options: PostgresOptions, leftovers: CloneLeftovers) -> None:
    """Remove lost+found and keep the clone marker out of the data directory. A custom
    program may require an empty directory, and cannot be redirected to a staging
    directory.
    """
    remove_empty_lost_and_found(options.data_dir)
    if leftovers.is_inside:
        leftovers.remove_marker()
    else:
        leftovers.write_marker()


def _clear_data_directory(options: PostgresOptions) -> CloneLeftovers:
    """Clear the data directory for a new clone.

    Some programs create the directory themselves, and others expect it to exist. An
    empty directory that the administrator created is therefore kept, and any other is
    removed. Raises OperationError.
    """
    leftovers = CloneLeftovers(options)
    found = data_directory.examine(options)
    leftovers.clear()
    if found not in ("missing", "empty"):
        leftovers.note_links()
        leftovers.write_marker()  # so that an interrupted removal is resumed
    data_directory.remove(options)
    if leftovers.had_marker or found != "empty":
        # This fails harmlessly for a mount point, or if the parent directory is not
        # writable.
        with contextlib.suppress(OSError):
            options.data_dir.rmdir()
    remove_rewind_marker(options)
    return leftovers


def _check_data_valid(options: PostgresOptions) -> None:
    """Raise OperationError if the replica creation method left no usable data
    directory.
    """
    data_directory.make_private(options)
    if data_directory.examine(options) != "valid":
        raise OperationError(
            because("DATA_DIRECTORY_INVALID", directory=str(options.data_dir))
        )


def _run_base_backup(
    operation: OperationContext,
    source: Upstream,
    method: CloneMethod,
    leftovers: CloneLeftovers,
    prepare_retry: Callable[[], None],
) -> None:
    """Clone with pg_basebackup, retrying once. Raises OperationError, OSError and
    Cancelled.
    """
    options = operation.options
    destinations = read_destinations(
        options.data_dir,
        base_backup_options(options, method),
        tablespace_locations(operation, source),
    )
    if destinations.wal is None and leftovers.wal_location is not None:
        logger.info("pg_wal will be linked to %s, as before.", leftovers.wal_location)
        destinations = replace(destinations, wal=leftovers.wal_location)
    is_new = not path_exists(options.data_dir)
    for attempt in range(1, ATTEMPTS + 1):
        # A volume may have been mounted since the previous attempt.
        for directory in destinations.external_directories:
            check_destination(options, directory)
        data_directory.prepare_for_clone(options)
        leftovers.write_marker(destinations.external_directories)
        pgdata, *other_arguments = destinations.arguments()
        argv: list[str | Path] = [
            find_binary(options, "pg_basebackup"),
            pgdata,
            "-X",
            "stream",
            "--checkpoint=fast",
            "--progress",
            "--no-password",
            f"--dbname={_dsn(options, source)}",
            *other_arguments,
        ]
        logger.debug("Running %s", shlex.join(map(str, argv)))
        output = _ProgressParser(operation)
        result = run_program(
            argv,
            cancel=operation.cancel,
            timeout=None,
            env={
                **write_passfile(options, source),
                **method_environment(options),
                "LC_ALL": "C",  # Its errors are parsed.
            },
            on_output=output.read,
            kill_group_on_failure=True,
        )
        if result.exit_status == 0:
            if output.skipped is not None:
                raise OperationError(
                    because(
                        "COPY_LACKS_LINKED_DATA", host=source.host, path=output.skipped
                    )
                )
            if is_new:  # pg_basebackup grants group access if the source does
                shutil.copymode(options.data_dir / STAGING, options.data_dir)
            unstage(options.data_dir)
            return
        if attempt < ATTEMPTS:
            logger.warning("pg_basebackup failed: %s", _last_error_line(result))
            prepare_retry()
    raise _program_error("pg_basebackup", result)


def _run_custom_method(
    operation: OperationContext, command: ClonePostgres, method: CloneMethod
) -> None:
    """Run a custom method's command with the arguments that Patroni passes (REPL-02 to
    REPL-05).
    """
    options = operation.options
    has_parameters = not method.has_flag("no_params")
    skipped_keys = ("command",) if has_parameters else RESERVED_KEYS
    method_arguments = [
        as_argument(key, value)
        for key, value in method.settings.items()
        if key not in skipped_keys and value is not None
    ]
    standard_arguments = [
        f"--scope={options.scope}",
        "--role=replica",
        f"--datadir={options.data_dir}",
        f"--connstring={_dsn(options, command.source) if command.source else ''}",
    ]
    argv = method.command + method_arguments
    if has_parameters:
        argv += standard_arguments
    result = run_program(
        argv,
        cancel=operation.cancel,
        timeout=None,
        env={**write_passfile(options, command.source), **method_environment(options)},
        on_output=OutputLog(method.name).read,
        kill_group_on_failure=True,
    )
    if result.exit_status:
        raise _program_error(method.name, result)
    if command.source is not None:
        check_copy(operation, command.source, method.name)
    if not command.remote:  # The command of another cluster would write to its archive.
        with data_directory.reporting_errors(options.data_dir):
            reenable_archive_command(options.data_dir)


def _dsn(options: PostgresOptions, source: Upstream) -> str:
    return upstream_dsn(options, source, libpq_version=binary_version(options))


def _pause(cancel: CancelToken) -> None:
    """Wait between attempts. Raises Cancelled immediately on cancellation."""
    cancel.wait(RETRY_DELAY)


def _program_error(program: str, result: ProgramResult) -> OperationError:
    full = FULL_DIRECTORY.search(result.output)
    if full is not None:
        reason = because("COPY_TARGET_FULL", directory=full[1])
    elif f"{program}: error: " in result.output:
        error = _last_error_line(result).partition("error: ")[2]
        if "COPY stream ended" in error:
            error += "; the source's server log has the cause"
        reason = because(
            "PROGRAM_SAID", program=program, error=error[:MAX_ERROR_LENGTH]
        )
    else:
        reason = because("PROGRAM_FAILED", program=program, status=result.exit_status)
    output_lines = [
        line for line in result.output.splitlines() if not PROGRESS.search(line)
    ]
    return OperationError(reason, "\n".join(output_lines))


def _last_error_line(result: ProgramResult) -> str:
    """Return the last error line. The output that follows it describes only
    pg_basebackup's cleanup.
    """
    lines = result.output.strip().splitlines()
    errors = [line for line in lines if "error: " in line]
    if result.exit_status < 0 and not errors:
        return f"it was terminated by signal {-result.exit_status}"
    return (errors or lines or [f"status {result.exit_status}"])[-1]


class _ProgressParser:
    """Parser for pg_basebackup's output, which reports progress after each 10%, and at
    least every PROGRESS_INTERVAL.
    """

    def __init__(self, operation: OperationContext) -> None:
        self._operation = operation
        self._log = OutputLog("pg_basebackup")
        self._reported_tenth = -1
        self._reported_at = 0.0
        self.skipped: str | None = None
        """A database directory or relation file that the source has warned about, if any."""

    def read(self, line: str) -> None:
        numbers = PROGRESS.search(line)
        if numbers is None and (found := SKIPPED_DATA.search(line)):
            self.skipped = found[0]
        if numbers is None:
            self._log.read(line)
        if numbers is None or numbers[2] == "0":
            return
        done, total = int(numbers[1]), int(numbers[2])
        tenth = 10 * done // total
        now = time.monotonic()
        if (
            tenth != self._reported_tenth
            or now >= self._reported_at + PROGRESS_INTERVAL
        ):
            self._reported_tenth, self._reported_at = tenth, now
            self._operation.emit(
                OperationProgressed(
                    command="clone_postgres", done=done, total=total, unit="kB"
                )
            )
