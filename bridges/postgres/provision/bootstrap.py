"""Bootstrap a new cluster: create the data directory, start the server, create the
roles, and run the `post_bootstrap` hook.

Archiving is disabled until all of that succeeds, because a discarded cluster must leave
no trace. After a custom method, only Regnal's accounts on this host can connect until
the passwords are set.
"""

import dataclasses
import logging
import shlex
import time
from types import MappingProxyType

from regnal.bridges.citus.bootstrap import set_up_citus
from regnal.bridges.postgres.errors import Cancelled, OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    reload_files,
    write_configuration,
)
from regnal.bridges.postgres.lifecycle.start_stop import stop
from regnal.bridges.postgres.pgdata.binary_version import exact_version, major_version
from regnal.bridges.postgres.pgdata.clone_mark import (
    marking_clone,
    reject_partial_clone,
    renew_mark,
)
from regnal.bridges.postgres.pgdata.conninfo import local_dsn
from regnal.bridges.postgres.pgdata.data_directory import (
    make_private,
    move_aside,
    prepare_for_clone,
    system_identifier,
)
from regnal.bridges.postgres.pgdata.volumes import remove_empty_lost_and_found
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.pid_file import read_pid_file
from regnal.bridges.postgres.process.run import run_program
from regnal.bridges.postgres.provision.bootstrap_end import find_bootstrap_end
from regnal.bridges.postgres.provision.bootstrap_files import (
    BootstrapStartup,
    current_pg_hba,
    plan_bootstrap_startup,
    write_bootstrap_files,
    write_pg_hba,
)
from regnal.bridges.postgres.provision.initdb_staging import create_cluster
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.initdb import (
    custom_method,
    run_custom_method,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.pgpass import write_passfile
from regnal.bridges.postgres.server.postmaster import (
    STOP_SIGNALS,
    PostmasterHandle,
    describe_exit,
    kill_orphans,
)
from regnal.bridges.postgres.server.roles import create_accounts, reject_placeholder
from regnal.messages.base import Seconds
from regnal.messages.postgres import (
    CustomBootstrapProgressed,
    DatabaseInitialised,
    StopPostgres,
)
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

HOOK_SETTINGS = "-c synchronous_commit=local -c statement_timeout=0"
"""Session options for the hook. In synchronous mode, its commits would otherwise wait
for a standby that cannot exist yet (BOOT-14).
"""

MIN_POLL_INTERVAL: Seconds = 0.005
MAX_POLL_INTERVAL: Seconds = 0.5
"""Longest interval for polling whether recovery has finished. The interval grows from
`MIN_POLL_INTERVAL`.
"""

QUERY_TIMEOUT: Seconds = 5.0
RELOAD_TIMEOUT: Seconds = 30.0
STOP_TIMEOUT: Seconds = 300.0
"""Timeout for a stop. The checkpoint after a long recovery can be large."""

LOGIN_TIMEOUT: Seconds = 30.0
"""Time after which the bootstrap fails if the server is ready but rejects every
connection.
"""

ABANDON_TIMEOUT: Seconds = 10.0
"""Time allowed for the server of a failed bootstrap to exit before it is killed."""


def initialize_database(operation: OperationContext) -> DatabaseInitialised:
    """Bootstrap the cluster. Raises OperationError and Cancelled, after which
    PostgreSQL is stopped and the data directory is unusable.

    The data of a canceled bootstrap are moved aside here, because the daemon is about to
    exit, and would take them for an existing cluster at its next start.
    """
    options = operation.options
    try:
        with marking_clone(options):
            initialised = _initialize(operation)
        reject_partial_clone(options)  # the mark would permit deleting the new cluster
    except BaseException as error:
        _abandon(operation)
        if isinstance(error, Cancelled):
            move_aside(options)
        raise
    return initialised


def _initialize(operation: OperationContext) -> DatabaseInitialised:
    options, cancel = operation.options, operation.cancel
    for account in (options.superuser, options.replication, options.rewind):
        reject_placeholder(account.username, account.password)
    method = custom_method(options)
    if method is None:
        prepare_for_clone(options)
        create_cluster(options, cancel)
    else:  # a custom method creates the data directory itself
        operation.emit(CustomBootstrapProgressed(stage="running"))
        remove_empty_lost_and_found(options.data_dir)
        run_custom_method(options, method, cancel)
        make_private(options)
        operation.emit(CustomBootstrapProgressed(stage="starting"))
    startup = plan_bootstrap_startup(options, method, major_version(options))
    write_pg_hba(options, current_pg_hba(options))
    _start(operation, startup)
    create_accounts(
        options,
        exact_version(options, startup.server_version),
        cancel,
        with_superuser=startup.uses_trust,
    )
    if startup.uses_trust:
        _leave_recovery(operation, startup)
    end = (
        None
        if method is None
        else find_bootstrap_end(options, has_recovered=startup.runs_recovery)
    )
    _run_hook(operation)
    if options.citus is not None:
        set_up_citus(options, options.citus, cancel)
    # Switch to the normal configuration, which enables archiving.
    write_configuration(operation.server, "primary", None)
    _reload(operation)
    identifier = system_identifier(options)
    if identifier is None:
        raise OperationError(
            because("DATA_DIRECTORY_INVALID", directory=str(options.data_dir))
        )
    return DatabaseInitialised(system_identifier=identifier, bootstrap_end=end)


def _start(operation: OperationContext, startup: BootstrapStartup) -> None:
    """Start the server as `startup` specifies, and wait until it accepts writes."""
    with operation.server.config_lock:
        arguments = write_bootstrap_files(operation.options, startup)
    # Record the temporary arguments, so that they are not reported as a pending
    # restart.
    pairs = (argument.removeprefix("--").partition("=") for argument in arguments)
    values = MappingProxyType({name: value for name, _, value in pairs})
    operation.server.update_intent(
        lambda intent: dataclasses.replace(intent, arguments=values)
    )
    postmaster = operation.server.launch(arguments)
    _wait_until_writable(operation, postmaster)


def _leave_recovery(operation: OperationContext, startup: BootstrapStartup) -> None:
    """Remove the trust rules and the recovery settings, now that the passwords are set."""
    normal = dataclasses.replace(
        startup, recovery=None, keeps_recovery=False, hot_standby=True, uses_trust=False
    )
    if startup.runs_recovery:
        # Changing the recovery targets and hot_standby requires a restart (BOOT-07).
        stop(
            operation,
            StopPostgres(mode="fast", checkpoint_first=True, timeout=STOP_TIMEOUT),
        )
        _start(operation, normal)
        return
    with operation.server.config_lock:
        write_bootstrap_files(operation.options, normal)
    _reload(operation)


def _reload(operation: OperationContext) -> None:
    postmaster = operation.server.postmaster()
    if postmaster is None:
        raise OperationError(because("POSTGRES_NOT_RUNNING"))
    reload_files(postmaster, operation.session(), operation.cancel, RELOAD_TIMEOUT)


def _wait_until_writable(
    operation: OperationContext, postmaster: PostmasterHandle
) -> None:
    """Wait until recovery has finished. There is no timeout, but the operation can be
    canceled.

    Raises OperationError if the server exits or keeps rejecting connections, and
    Cancelled.
    """
    interval = MIN_POLL_INTERVAL
    rejected_since: float | None = None
    while True:
        if operation.cancel.wait(interval, postmaster.descriptor):
            status = describe_exit(postmaster.exit_status())
            raise OperationError(because("START_FAILED", **status))
        file = read_pid_file(postmaster.data_dir)
        renew_mark(operation.options)
        # Earlier connection attempts would flood the server log.
        if file is not None and file.phase == "ready":
            try:
                if not _is_in_recovery(operation):
                    return
                rejected_since = None
            except (SessionFailed, StatementFailed) as error:
                rejected_since = rejected_since or time.monotonic()
                if time.monotonic() - rejected_since > LOGIN_TIMEOUT:
                    raise OperationError(
                        because("CONNECTION_FAILED", error=str(error))
                    ) from error
        interval = min(interval * 1.5, MAX_POLL_INTERVAL)


def _is_in_recovery(operation: OperationContext) -> bool:
    """Return True if the server is in recovery. Raises SessionFailed, StatementFailed
    and Cancelled.
    """
    rows = operation.sessions.get(operation.cancel).query(
        "SELECT pg_is_in_recovery()", timeout=QUERY_TIMEOUT, cancel=operation.cancel
    )
    return bool(rows[0][0])


def _run_hook(operation: OperationContext) -> None:
    """Run the `post_bootstrap` hook with one argument, a connection string without the
    password.

    The hook also runs if no password is configured (BOOT-15).
    """
    options = operation.options
    section = options.bootstrap
    command = section.get("post_bootstrap") or section.get("post_init")
    if not command:
        return
    version = major_version(options)
    result = run_program(
        [*shlex.split(str(command)), local_dsn(options, libpq_version=version)],
        cancel=operation.cancel,
        timeout=None,
        env={
            **write_passfile(options, None, "superuser", local=True),
            "PGOPTIONS": HOOK_SETTINGS,
        },
        on_output=OutputLog("post_bootstrap").read,
    )
    if result.exit_status:
        raise OperationError(
            because(
                "PROGRAM_FAILED", program="post_bootstrap", status=result.exit_status
            ),
            result.output,
        )


def _abandon(operation: OperationContext) -> None:
    """Stop the server of a failed bootstrap, even if the operation was canceled."""
    operation.sessions.close()
    postmaster = operation.server.postmaster()
    if postmaster is None:
        return
    postmaster.stop_expected = True
    postmaster.send(STOP_SIGNALS["immediate"])
    if not postmaster.wait_for_exit(ABANDON_TIMEOUT):
        postmaster.kill_with_children()
        postmaster.wait_for_exit(ABANDON_TIMEOUT)
    kill_orphans(operation.options.data_dir)
