"""pg_rewind: turn a diverged data directory into a standby of the new primary."""

import errno
import logging
import os
import re
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import write_configuration
from regnal.bridges.postgres.lifecycle.crash_recovery import (
    check_not_running,
    recover,
)
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata import data_directory
from regnal.bridges.postgres.pgdata.atomic_write import remove_file
from regnal.bridges.postgres.pgdata.binary_version import binary_version, major_version
from regnal.bridges.postgres.pgdata.conninfo import Account, upstream_dsn
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.bridges.postgres.pgdata.divergence_marker import remove_divergence_marker
from regnal.bridges.postgres.pgdata.kept_files import kept_entries
from regnal.bridges.postgres.pgdata.linked_directories import cluster_entries, links
from regnal.bridges.postgres.pgdata.rewind_marker import (
    MARKER_PIPE,
    has_rewind_marker,
    is_unmodified,
    reject_interrupted_rewind,
    remove_rewind_marker,
    write_rewind_marker,
)
from regnal.bridges.postgres.pgdata.staging import (
    hidden_entries,
    stage_cluster,
    unstage,
)
from regnal.bridges.postgres.pgdata.tool_options import (
    REWIND_FORBIDDEN,
    InvalidOptions,
    is_one_of,
    read_tool_options,
)
from regnal.bridges.postgres.pgdata.volumes import is_real_directory
from regnal.bridges.postgres.pgdata.wal import (
    segments_by_timeline,
    short_segments,
    wal_directory,
)
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.run import (
    ProgramResult,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.provision.bootstrap_end import (
    reject_data_from_before_bootstrap,
)
from regnal.bridges.postgres.provision.common_wal import preserve_common_wal
from regnal.bridges.postgres.provision.diverged_wal import (
    MIN_FREE_SPACE,
    keep_diverged_wal,
)
from regnal.bridges.postgres.provision.rewind_resumption import RewindResumption
from regnal.bridges.postgres.provision.rewind_source import (
    RewindSource,
    check_source_checkpointed,
    examine_source,
)
from regnal.bridges.postgres.provision.rewind_wal import check_wal_available
from regnal.bridges.postgres.provision.source_files import (
    REWIND_QUERY,
    check_source_readable,
    without_jit,
)
from regnal.bridges.postgres.provision.target_files import (
    prepare_new_tablespaces,
    writable_target,
)
from regnal.bridges.postgres.provision.tls_files import mark_tls_files
from regnal.bridges.postgres.replication.remote_connections import (
    connect_upstream,
)
from regnal.bridges.postgres.server.archiving import (
    archive_ready_files,
    fetch_if_archived,
    restore_command,
)
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.pgpass import write_passfile
from regnal.bridges.postgres.server.postmaster import config_file
from regnal.messages.base import Bytes, Seconds
from regnal.messages.postgres import (
    ControlData,
    OperationProgressed,
    PostgresRewound,
    RewindPostgres,
)
from regnal.messages.reasons import because

COPY_START_MESSAGE = "need to copy"
"""pg_rewind's last message before it starts to modify files."""

SAME_TIMELINE_MESSAGE = "are on the same timeline"
"""pg_rewind's message when it exits successfully without doing anything."""

PROGRESS = re.compile(r"(\d+)/(\d+) kB")
MISSING_FILE = re.compile(
    r'could not (?:open|restore) file "(?:[^"]*/)?([0-9A-F]{24})"'
)

UNREWINDABLE = re.compile(
    r"could not find previous WAL record|could not read WAL record"
    r"|could not find common ancestor|needs to use either data checksums"
    r"|full_page_writes must be enabled|unexpected page modification"
    r"|WAL record modifies a relation"
    r"|end pointer .* is not a valid end point"
    r'|(?:error|fatal): could not open file ".*\.history" for reading'
)
"""pg_rewind's verdicts on the data.  It exits with status 1 for every error, so only the
text distinguishes them.  These are its own messages, which LC_ALL=C keeps in English;
no decision depends on the server's, which follow lc_messages."""

SYSTEM_ERROR = re.compile(
    "|".join(
        f": {re.escape(os.strerror(code))}$"
        for code in errno.errorcode
        if code != errno.ENOENT
    ),
    re.MULTILINE,
)
"""Operating system errors other than ENOENT. A WAL segment that could not be read for
such a reason may still be intact.
"""

MAX_ERROR_LENGTH = 300

QUERY_TIMEOUT: Seconds = 5.0

RESTORE_TARGET_WAL_MIN_VERSION = 130000
CONFIG_FILE_MIN_VERSION = 150000

logger = logging.getLogger(__name__)


def rewind(operation: OperationContext, command: RewindPostgres) -> PostgresRewound:
    """Rewind the data directory to follow the upstream.

    Raises Cancelled and OperationError. After an OperationError, the data is unchanged
    unless the reason is REWIND_BROKE_DIRECTORY.
    """
    options = operation.options
    check_not_running(operation)
    reject_interrupted_rewind(options)
    find_binary(options, "pg_rewind")
    _check_linked_directories(options)
    for directory in (options.data_dir, wal_directory(options.data_dir).resolve()):
        check_free_space(directory)
    _remove_short_segments(options)
    _save_unarchived_wal(operation)
    if command.diverged_wal is not None:  # The crash recovery could recycle it.
        keep_diverged_wal(operation, command.diverged_wal)
    control = read_control_data(options)
    if control is None or not _has_reliable_wal_end(control):
        recover(operation, None)
        _save_unarchived_wal(operation)
    # pg_rewind reads restore_command from the standby's configuration files.
    write_configuration(operation.server, "standby", command.upstream)
    source = examine_source(operation, command.upstream)
    if command.bootstrap_end is not None:
        reject_data_from_before_bootstrap(
            operation, command.upstream, command.bootstrap_end
        )
    fork_segment = check_wal_available(operation, command)
    with preserve_common_wal(options.data_dir, fork_segment) as restore_wal:
        check_source_readable(operation, source.upstream, source.account, REWIND_QUERY)
        prepare_new_tablespaces(operation, source)
        mark_tls_files(options)
        resumption = RewindResumption(operation, source)
        with writable_target(operation, source), resumption.preserving():
            result = _run_to_completion(operation, command, source, resumption)
        restore_wal()
    if SAME_TIMELINE_MESSAGE in result.output:
        # The histories are known to differ, but pg_rewind saw equal timeline IDs and
        # did nothing (KNOW-09).
        check_source_checkpointed(operation, source)
        host = command.upstream.host
        raise OperationError(because("REWIND_SAW_NOTHING", host=host), result.output)
    _remove_abandoned_segments(options)
    remove_divergence_marker(options)
    _force_source_wal_record(operation, command, source.account)
    return PostgresRewound()


def _save_unarchived_wal(operation: OperationContext) -> None:
    """Raise OperationError if the rewind would delete WAL that the archive may still accept."""
    if not archive_ready_files(operation.options, operation.cancel):
        raise OperationError(because("ARCHIVE_SILENT"))


def _remove_short_segments(options: PostgresOptions) -> list[str]:
    """Remove what failed fetches have left in pg_wal, and return the names. pg_rewind would
    not fetch these segments again, and would report that the WAL is unreadable.
    """
    wal = wal_directory(options.data_dir)
    with data_directory.reporting_errors(wal):
        files = short_segments(wal)
        for file in files:
            logger.warning("Removing the incomplete WAL segment %s.", file)
            remove_file(file)
    return [file.name for file in files]


def _remove_abandoned_segments(options: PostgresOptions) -> None:
    """Remove the WAL segments of timelines later than the source's.

    pg_rewind keeps the segment in which it read the fork, even if it belongs to the abandoned
    timeline. The member would then report that timeline in an election.
    """
    control = read_control_data(options)
    if control is None:
        return
    timeline = max(control.timeline, control.min_recovery_end_timeline)
    wal = wal_directory(options.data_dir)
    with data_directory.reporting_errors(wal):
        for found, files in segments_by_timeline(wal).items():
            if found > timeline:
                for file in files:
                    remove_file(file)


def _has_reliable_wal_end(control: ControlData) -> bool:
    """Return True if pg_rewind can determine the end of the local WAL from pg_control.

    Before version 16, it uses the timeline of the last checkpoint even if a standby has
    replayed into a newer one. Crash recovery fixes that by writing a checkpoint on the
    newer timeline.
    """
    is_newer = control.min_recovery_end_timeline > control.timeline
    return control.was_shut_down_cleanly and not is_newer


def _check_linked_directories(options: PostgresOptions) -> None:
    """Raise OperationError if a WAL or tablespace directory is missing or belongs to
    another cluster.

    pg_rewind writes through the links. It would mistake an unmounted WAL volume for lost
    WAL, and would leave the files on an unmounted tablespace volume as they are.
    """
    wal, version = wal_directory(options.data_dir), major_version(options)
    with data_directory.reporting_errors(options.data_dir):
        for path in (wal, *links(options.data_dir)):
            if not cluster_entries(path, version):
                missing = str(path.resolve())
                raise OperationError(because("DIRECTORY_MISSING", directory=missing))
        for link, owner in data_directory.foreign_links(options):
            directory = str(link.resolve())
            raise OperationError(
                because("DIRECTORY_OF_OTHER_CLUSTER", directory=directory, owner=owner)
            )


def _run_to_completion(
    operation: OperationContext,
    command: RewindPostgres,
    source: RewindSource,
    resumption: RewindResumption,
) -> ProgramResult:
    """Run pg_rewind, and again if it has modified the data and lost its source for a time.
    Raises OperationError and Cancelled.
    """
    options, is_resumed = operation.options, False
    while True:
        try:
            if is_resumed:  # The source's crash recovery may have removed WAL.
                check_wal_available(operation, command)
            return _run_with_retries(operation, command, source)
        except OperationError as error:
            if not has_rewind_marker(options):
                raise
            is_resumed = resumption.prepare(error.output or str(error))
            if not is_resumed:
                raise OperationError(
                    because("REWIND_BROKE_DIRECTORY", directory=str(options.data_dir)),
                    error.output or str(error),
                ) from error


def _run_with_retries(
    operation: OperationContext, command: RewindPostgres, source: RewindSource
) -> ProgramResult:
    """Run pg_rewind, and retry after fetching each missing WAL file. Raises
    OperationError and Cancelled.
    """
    fetched = set[str]()
    while (result := _run(operation, command, source.account)).exit_status != 0:
        if _fetch_missing_file(operation, result, fetched):
            continue
        if is_final_failure(result):
            check_source_checkpointed(operation, source)
            reason = because("REWIND_IMPOSSIBLE", error=_extract_errors(result))
        elif _extract_errors(result):
            reason = because(
                "PROGRAM_SAID", program="pg_rewind", error=_extract_errors(result)
            )
        else:
            status = result.exit_status
            reason = because("PROGRAM_FAILED", program="pg_rewind", status=status)
        raise OperationError(reason, result.output)
    return result


def is_final_failure(result: ProgramResult) -> bool:
    """Return True if pg_rewind examined the data and found that it cannot be rewound."""
    return (
        result.exit_status == 1
        and UNREWINDABLE.search(result.output) is not None
        and SYSTEM_ERROR.search(result.output) is None
    )


def _extract_errors(result: ProgramResult) -> str:
    """Return pg_rewind's error messages on one line; empty if there are none."""
    found = re.findall(r"(?:error|fatal): (.*)", result.output)
    return "; ".join(found or UNREWINDABLE.findall(result.output))[:MAX_ERROR_LENGTH]


def _force_source_wal_record(
    operation: OperationContext, command: RewindPostgres, account: Account
) -> None:
    """Make the source write one WAL record, by assigning a transaction ID.

    If the source's WAL ended at a page boundary, the rewound server becomes consistent
    only with the next record. An idle source writes none for 15 s
    (LOG_SNAPSHOT_INTERVAL_MS in postmaster/bgwriter.c).
    """
    try:
        session = connect_upstream(
            operation.options, command.upstream, account, {}, cancel=operation.cancel
        )
        try:
            session.query(
                "SELECT txid_current()", timeout=QUERY_TIMEOUT, cancel=operation.cancel
            )
        finally:
            session.close()
    except (SessionFailed, StatementFailed) as error:
        logger.info("Could not make the source write a WAL record: %s.", error)


def check_free_space(directory: Path, needed: Bytes = MIN_FREE_SPACE) -> None:
    """Raise OperationError if the disk has too little free space.

    A rewind that fills the disk fails halfway, and the member must then be
    reinitialized. A refused rewind can be retried later.
    """
    disk = os.statvfs(directory)
    free = disk.f_bavail * disk.f_frsize
    if free < needed:
        raise OperationError(
            because(
                "NO_ROOM",
                directory=str(directory),
                free=free >> 20,
                needed=needed >> 20,
            )
        )


def build_command_line(
    options: PostgresOptions,
    command: RewindPostgres,
    fetch_command: str,
    account: Account = "rewind",
) -> Iterator[str | Path]:
    """Yield pg_rewind's command line, given the `restore_command` (empty if there is
    none). The password is passed through the password file (RWD-12).
    """
    source = upstream_dsn(
        options, command.upstream, account, libpq_version=binary_version(options)
    )
    yield find_binary(options, "pg_rewind")
    yield from ("-D", options.data_dir)
    yield f"--source-server={source}"
    yield "--progress"
    if fetch_command and _supports_restore_target_wal(options):
        yield "--restore-target-wal"
        if not _is_config_in_data_dir(options):
            yield f"--config-file={config_file(options)}"
    yield from configured_arguments(options)


def configured_arguments(options: PostgresOptions) -> Iterator[str]:
    """Yield the options from `postgresql.rewind`. Those that would break the rewind are
    logged and skipped.
    """
    try:
        configured = read_tool_options(options.rewind_options)
    except InvalidOptions as error:
        logger.error("Ignoring postgresql.rewind: %s", error)
        return
    for option in configured:
        if is_one_of(option, REWIND_FORBIDDEN):
            logger.error(
                "Ignoring option %s, which postgresql.rewind does not allow.",
                option.name,
            )
        else:
            yield option.argument


def missing_file(output: str) -> str | None:
    """Return the WAL file that pg_rewind could not open or restore according to its
    output, or None.
    """
    match = MISSING_FILE.search(output)
    return match[1] if match else None


def _run(
    operation: OperationContext, command: RewindPostgres, account: Account
) -> ProgramResult:
    """Run pg_rewind once. Raises OperationError if it did not finish, and it or an earlier run
    has modified the data.
    """
    options = operation.options
    with data_directory.reporting_errors(options.data_dir):
        has_hidden = bool(hidden_entries(options.data_dir)) or any(
            map(is_real_directory, kept_entries(options.data_dir))
        )
    # The configuration may depend on a file that pg_rewind will not see. The daemon then
    # fetches missing WAL itself.
    fetch_command = "" if has_hidden else restore_command(options, operation.cancel)
    environment = write_passfile(options, command.upstream, account)
    progress = _ProgressParser(operation)
    # The command line depends on files that are moved while the directory is staged.
    argv = list(build_command_line(options, command, fetch_command, account))
    version, data_dir = major_version(options), options.data_dir
    is_resumed = has_rewind_marker(options)
    if not is_resumed:
        write_rewind_marker(options)
    result = None
    try:
        with data_directory.reporting_errors(data_dir):
            argv[argv.index(data_dir)] = stage_cluster(
                data_dir, version, [data_dir / MARKER_PIPE]
            )
        result = run_program(
            argv,
            cancel=operation.cancel,
            timeout=command.timeout,
            env={
                **environment,
                "PGOPTIONS": without_jit(options, "-c statement_timeout=0"),
                "LC_ALL": "C",
            },
            on_output=progress.read,
        )
    finally:
        with data_directory.reporting_errors(data_dir):
            unstage(data_dir)
        # Output can be lost when pg_rewind is killed, so the files are compared as well.
        succeeded = result is not None and result.exit_status == 0
        if progress.is_copying or is_resumed:
            is_consistent = succeeded and progress.is_copying
        else:
            is_consistent = succeeded or is_unmodified(options)
        if is_consistent:
            remove_rewind_marker(options)
    if has_rewind_marker(options):
        raise OperationError(
            because("REWIND_BROKE_DIRECTORY", directory=str(data_dir)), result.output
        )
    return result


class _ProgressParser:
    """Parser for pg_rewind's output, which reports progress and detects when copying
    starts.
    """

    def __init__(self, operation: OperationContext) -> None:
        self._operation = operation
        self._log = OutputLog("pg_rewind")
        self.is_copying = False

    def read(self, line: str) -> None:
        self.is_copying = self.is_copying or COPY_START_MESSAGE in line
        numbers = PROGRESS.search(line)
        if numbers is None:
            self._log.read(line)
        else:
            self._operation.emit(
                OperationProgressed(
                    command="rewind_postgres",
                    done=int(numbers[1]),
                    total=int(numbers[2]),
                    unit="kB",
                )
            )


def _fetch_missing_file(
    operation: OperationContext, result: ProgramResult, fetched: set[str]
) -> bool:
    """Fetch the WAL file that pg_rewind lacked from the archive, once per file. Return
    True on success (RWD-14).
    """
    name = missing_file(result.output)
    if name is None or name in fetched:
        return False
    command = restore_command(operation.options, operation.cancel, needed_for=name)
    if not command:
        return False
    fetched.add(name)
    logger.info("Fetching %s, which pg_rewind needs, from the archive.", name)
    try:
        is_fetched = fetch_if_archived(
            operation.options, command, name, operation.cancel
        )
    finally:
        incomplete = _remove_short_segments(operation.options)
    if is_fetched and name in incomplete:
        error = "restore_command returned an incomplete file"
        raise OperationError(because("ARCHIVE_NOT_READ", file=name, error=error))
    return is_fetched


def _supports_restore_target_wal(options: PostgresOptions) -> bool:
    """Return True if pg_rewind can find and use `restore_command` itself."""
    version = major_version(options)
    if _is_config_in_data_dir(options):
        return version >= RESTORE_TARGET_WAL_MIN_VERSION
    return version >= CONFIG_FILE_MIN_VERSION


def _is_config_in_data_dir(options: PostgresOptions) -> bool:
    return config_file(options) == options.data_dir / "postgresql.conf"
