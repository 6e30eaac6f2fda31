"""pg_rewind: turn a diverged data directory into a standby of the new primary."""

import logging
import os
import re
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.postgres.copies.common_wal import common_wal
from regnal.bridges.postgres.copies.rewind_wal import refuse_without_wal
from regnal.bridges.postgres.disk.binary_version import binary_version, major_version
from regnal.bridges.postgres.disk.conninfo import Account, credentials_of, upstream_dsn
from regnal.bridges.postgres.disk.control_data import read_control_data
from regnal.bridges.postgres.disk.divergence_note import forget_divergence
from regnal.bridges.postgres.disk.rewind_mark import (
    refuse_if_marked,
    remove_mark,
    set_mark,
)
from regnal.bridges.postgres.disk.tool_options import (
    REWIND_FORBIDDEN,
    InvalidOptions,
    is_one_of,
    read_tool_options,
)
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.programs.options import PostgresOptions
from regnal.bridges.postgres.programs.output_log import OutputLog
from regnal.bridges.postgres.programs.programs import (
    ProgramResult,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.server.archiving import (
    archive_ready_files,
    fetch_file,
    restore_command,
)
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.operation import Operation
from regnal.bridges.postgres.server.pgpass import write_passfile
from regnal.bridges.postgres.server.postmaster import config_file
from regnal.bridges.postgres.standby.applying import write_configuration
from regnal.bridges.postgres.standby.crash_recovery import recover, refuse_if_running
from regnal.bridges.postgres.standby.other_servers import (
    account_for_rewinds,
    connect_upstream,
)
from regnal.messages.base import Bytes, Seconds
from regnal.messages.postgres import (
    ControlData,
    OperationProgressed,
    PostgresRewound,
    RewindPostgres,
)
from regnal.messages.reasons import Reason, because

COPYING = "need to copy"
"""What pg_rewind says last before it changes anything."""

SAME_NUMBER = "are on the same timeline"
"""What it says before it does nothing, and ends well."""

PROGRESS = re.compile(r"(\d+)/(\d+) kB")
MISSING_FILE = re.compile(r'could not open file "(?:[^"]*/)?([0-9A-F]{24})"')

LACKS_RIGHTS = "permission denied for function"
REFUSED = re.compile(
    rf"{LACKS_RIGHTS}.*|.*authentication failed.*|no pg_hba.conf entry.*"
    r"|role .* does not exist|.* is not permitted to log in"
)
"""Of what the source says of an account; its lines of pg_hba.conf may differ by user."""

ANSWER_TIMEOUT: Seconds = 5.0

FETCHES_ITSELF_SINCE = 130000
TAKES_CONFIG_FILE_SINCE = 150000

ROOM: Bytes = 64 << 20
"""It copies whole files of WAL, of 16 MB each, and how much else nobody knows before."""

logger = logging.getLogger(__name__)


def rewind(operation: Operation, command: RewindPostgres) -> PostgresRewound:
    """Raises OperationError, after which the data are as before unless the reason
    is REWIND_BROKE_DIRECTORY, and Cancelled."""
    options = operation.options
    refuse_if_running(operation)
    refuse_if_marked(options)
    refuse_without_room(options.data_dir)
    archive_ready_files(options, operation.cancel)
    control = read_control_data(options)
    if control is None or not _tells_where_it_ends(control):
        recover(operation, None)
        archive_ready_files(options, operation.cancel)
    # pg_rewind takes restore_command from the files of a standby.
    write_configuration(operation.server, "standby", command.upstream)
    parted_in = refuse_without_wal(operation, command)
    with common_wal(options.data_dir, parted_in) as put_back:
        account, result = _run_until_it_succeeds(operation, command)
        put_back()
    if SAME_NUMBER in result.output:
        # It was asked since the histories differ, and would leave them so (KNOW-09).
        host = command.upstream.host
        raise OperationError(because("REWIND_SAW_NOTHING", host=host), result.output)
    forget_divergence(options)
    _let_the_source_write(operation, command, account)
    return PostgresRewound()


def _tells_where_it_ends(control: ControlData) -> bool:
    """Before version 16 pg_rewind takes the timeline of the last checkpoint for ours, also where
    a standby has replayed into a newer one.  A crash recovery ends with a checkpoint there."""
    is_newer = control.min_recovery_end_timeline > control.timeline
    return control.was_shut_down_cleanly and not is_newer


def _run_until_it_succeeds(
    operation: Operation, command: RewindPostgres
) -> tuple[Account, ProgramResult]:
    """With the account that could.  Raises OperationError and Cancelled."""
    options, fetched = operation.options, set[str]()
    account = account_for_rewinds(options)
    while (result := _run(operation, command, account)).exit_status != 0:
        if _may_help_the_superuser(options, account, result):
            account = "superuser"
        elif not _fetch_missing_file(operation, result, fetched):
            raise OperationError(_why(options, command, account, result), result.output)
    return account, result


def _let_the_source_write(
    operation: Operation, command: RewindPostgres, account: Account
) -> None:
    """Our data are consistent from the source's next record on, if its WAL ended at the
    end of a page; and one that nobody uses writes none for 15 s (LOG_SNAPSHOT_INTERVAL_MS
    of postmaster/bgwriter.c).  A transaction with a number of its own leaves one."""
    try:
        session = connect_upstream(
            operation.options, command.upstream, account, {}, cancel=operation.cancel
        )
        try:
            session.query(
                "SELECT txid_current()", timeout=ANSWER_TIMEOUT, cancel=operation.cancel
            )
        finally:
            session.close()
    except (SessionFailed, StatementFailed) as error:
        logger.info("The source was not asked for a record: %s.", error)


def _may_help_the_superuser(
    options: PostgresOptions, account: Account, result: ProgramResult
) -> bool:
    """Whether the source refuses the account for rewinds, and there is another: one that
    was configured after the cluster was made has no rights until a person grants them."""
    refused = REFUSED.search(result.output)
    own, other = options.rewind.username, options.superuser.username
    if refused is None or account == "superuser" or own in (None, other):
        return False
    logger.warning(
        "pg_rewind is refused as %s: %s. Trying as the superuser.", own, refused[0]
    )
    return True


def _why(
    options: PostgresOptions,
    command: RewindPostgres,
    account: Account,
    result: ProgramResult,
) -> Reason:
    if LACKS_RIGHTS in result.output:
        user = credentials_of(options, account).username
        return because("REWIND_DENIED", user=user, host=command.upstream.host)
    status = result.exit_status
    return because("PROGRAM_FAILED", program="pg_rewind", status=status)


def refuse_without_room(directory: Path, needed: Bytes = ROOM) -> None:
    """Raises OperationError: on a full disk a rewind would break off in the middle, and
    the member would have to be built anew.  It can be tried again when there is room."""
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


def arguments(
    options: PostgresOptions,
    command: RewindPostgres,
    fetching: str,
    account: Account = "rewind",
) -> Iterator[str | Path]:
    """The command line; the password is in the passfile (RWD-12).  `fetching`: the
    restore_command, if there is one."""
    source = upstream_dsn(
        options, command.upstream, account, libpq_version=binary_version(options)
    )
    yield find_binary(options, "pg_rewind")
    yield from ("-D", options.data_dir)
    yield f"--source-server={source}"
    yield "--progress"
    if fetching and _fetches_itself(options):
        yield "--restore-target-wal"
        if not _config_is_inside(options):
            yield f"--config-file={config_file(options)}"
    yield from wanted_arguments(options)


def wanted_arguments(options: PostgresOptions) -> Iterator[str]:
    """Of `postgresql.rewind`: what would break the result is logged and skipped."""
    try:
        wanted = read_tool_options(options.rewind_options)
    except InvalidOptions as error:
        logger.error("postgresql.rewind is passed over: %s", error)
        return
    for option in wanted:
        if is_one_of(option, REWIND_FORBIDDEN):
            logger.error("postgresql.rewind must not have %s", option.name)
        else:
            yield option.argument


def missing_file(output: str) -> str | None:
    """The WAL file that pg_rewind could not open, by its output."""
    match = MISSING_FILE.search(output)
    return match[1] if match else None


def _run(
    operation: Operation, command: RewindPostgres, account: Account
) -> ProgramResult:
    """Raises OperationError if it changed data and did not come to its end."""
    options = operation.options
    fetching = restore_command(options, operation.cancel)
    argv = list(arguments(options, command, fetching, account))
    environment = write_passfile(options, command.upstream, account)
    progress = _Progress(operation)
    set_mark(options)
    succeeded = False
    try:
        result = run_program(
            argv,
            cancel=operation.cancel,
            timeout=command.timeout,
            env={
                **environment,
                "PGOPTIONS": "-c statement_timeout=0",
                "LC_ALL": "C",
            },
            on_output=progress.read,
        )
        succeeded = result.exit_status == 0
    finally:
        if succeeded or not progress.is_copying:
            remove_mark(options)
    if not succeeded and progress.is_copying:
        raise OperationError(
            because("REWIND_BROKE_DIRECTORY", directory=str(options.data_dir)),
            result.output,
        )
    return result


class _Progress:
    """Follows what pg_rewind prints, and tells of it."""

    def __init__(self, operation: Operation) -> None:
        self._operation = operation
        self._log = OutputLog("pg_rewind")
        self.is_copying = False

    def read(self, line: str) -> None:
        self.is_copying = self.is_copying or COPYING in line
        numbers = PROGRESS.search(line)
        if numbers is None:
            self._log.read(line)
        else:
            self._operation.say(
                OperationProgressed(
                    command="rewind_postgres",
                    done=int(numbers[1]),
                    total=int(numbers[2]),
                    unit="kB",
                )
            )


def _fetch_missing_file(
    operation: Operation, result: ProgramResult, fetched: set[str]
) -> bool:
    """Whether a file was fetched that had not been before (RWD-14)."""
    name = missing_file(result.output)
    if name is None or name in fetched:
        return False
    command = restore_command(operation.options, operation.cancel)
    if not command:
        return False
    fetched.add(name)
    logger.info("pg_rewind misses %s; fetching it.", name)
    return fetch_file(operation.options, command, name, operation.cancel)


def _fetches_itself(options: PostgresOptions) -> bool:
    """Whether pg_rewind can find and use restore_command."""
    version = major_version(options)
    if _config_is_inside(options):
        return version >= FETCHES_ITSELF_SINCE
    return version >= TAKES_CONFIG_FILE_SINCE


def _config_is_inside(options: PostgresOptions) -> bool:
    return config_file(options) == options.data_dir / "postgresql.conf"
