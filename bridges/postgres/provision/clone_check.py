"""Check that a member can be cloned, before its data directory is removed."""

import contextlib
import shutil
import uuid
from pathlib import Path

from regnal.bridges.host.files import is_directory
from regnal.bridges.postgres.errors import OperationError, ProgramNotStarted
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata import data_directory
from regnal.bridges.postgres.pgdata.binary_version import binary_version, major_of
from regnal.bridges.postgres.pgdata.conninfo import Account
from regnal.bridges.postgres.pgdata.linked_directories import (
    cluster_entries,
    find_other_owner,
    links,
)
from regnal.bridges.postgres.pgdata.staging import foreign_volumes
from regnal.bridges.postgres.pgdata.volumes import is_writable
from regnal.bridges.postgres.process.run import (
    clean_environment,
    find_binary,
)
from regnal.bridges.postgres.process.versions import for_version
from regnal.bridges.postgres.provision.backup_method import check_tablespaces
from regnal.bridges.postgres.provision.bootstrap_end import (
    reject_data_from_before_bootstrap,
)
from regnal.bridges.postgres.provision.destinations import (
    read_destinations,
    tablespace_locations,
)
from regnal.bridges.postgres.provision.diverged_wal import keep_diverged_wal
from regnal.bridges.postgres.provision.mount_check import check_volumes_mounted
from regnal.bridges.postgres.provision.replica_methods import (
    CloneMethod,
    base_backup_options,
    usable_methods,
)
from regnal.bridges.postgres.provision.saved_files import saved_directory
from regnal.bridges.postgres.provision.source_files import (
    CLONE_QUERY,
    account_for_checks,
    check_source_readable,
)
from regnal.bridges.postgres.provision.tls_files import find_tls_files, names_to_keep
from regnal.bridges.postgres.replication.remote_connections import (
    account_for_rewinds,
    connect_for_replication,
    connect_upstream,
)
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.pgpass import check_passfile
from regnal.messages.base import Seconds
from regnal.messages.postgres import CheckClone, CloneChecked, Upstream
from regnal.messages.reasons import because

QUERY_TIMEOUT: Seconds = 5.0

CONNECT_ATTEMPTS = 3
RETRY_DELAY: Seconds = 0.2
"""Delay between connection attempts. The WAL sender of a connection that was just
closed may still be exiting.
"""

CONFIGURATION_LIMIT_EXCEEDED = "53400"
"""The SQLSTATE if all replication slots are in use."""

LACKS_FULL_PAGES = (
    "SELECT 1 FROM pg_catalog.pg_control_checkpoint()"
    " WHERE pg_catalog.pg_is_in_recovery() AND NOT full_page_writes"
)

TLS_FILE_KEYWORDS = ("sslcert", "sslkey", "sslrootcert")


def check_clone(operation: OperationContext, command: CheckClone) -> CloneChecked:
    """Check that at least one replica creation method can work, and keep the diverged WAL.

    Raises OperationError with the first method's error if none can, and Cancelled.
    """
    options = operation.options
    find_binary(options, "postgres")
    data_directory.refuse_if_above_a_cluster(options)
    if command.diverged_from is not None and command.bootstrap_end is not None:
        reject_data_from_before_bootstrap(
            operation,
            command.diverged_from,
            command.bootstrap_end,
            is_fork_recorded=command.is_fork_recorded,
        )
    if command.diverged_wal is not None:
        keep_diverged_wal(operation, command.diverged_wal)
    failure: OperationError | None = None
    for method in usable_methods(options, command):
        try:
            check_method(operation, command, method)
        except OperationError as error:
            failure = failure or error
        else:
            return CloneChecked(keeps_data=method.keeps_data)
    raise failure or OperationError(because("NO_REPLICA_METHOD"))


def check_method(
    operation: OperationContext, command: CheckClone, method: CloneMethod
) -> None:
    """Raise OperationError if this replica creation method cannot work. Also raises
    Cancelled.
    """
    options, source = operation.options, command.source
    if not method.keeps_data:
        data_directory.check_removable(options)
    _check_program(options, method)
    check_passfile(options)
    with data_directory.reporting_errors(options.data_dir):
        if method.is_custom and find_tls_files(options):
            saved_directory(options)
    check_volumes(operation, source, method)
    if source is None or not method.needs_source:
        return
    if not method.keeps_data:
        _check_tls_files(operation, source, method)
    with contextlib.ExitStack() as sessions:
        first = sessions.enter_context(contextlib.closing(_connect(operation, source)))
        _check_identity(operation, command, source, first)
        has_data = data_directory.examine(options) == "valid"
        account = (
            account_for_checks(operation, source)
            if has_data
            else account_for_rewinds(options)
        )
        if method.is_custom:
            return
        _check_free_slot(operation, source, method, first)
        # pg_basebackup needs a second WAL sender.  A running standby may hold that one
        # itself, so it is required only in the check that follows the stop.
        if not _is_streaming_from(operation, source):
            try:
                _connect(operation, source).close()
            except OperationError as error:
                raise OperationError(
                    because(
                        "SOURCE_LACKS_WAL_SENDERS",
                        host=source.host,
                        error=str(error.__cause__),
                    )
                ) from error
    check_source_readable(operation, source, account, CLONE_QUERY)
    _check_full_page_writes(operation, source, account)
    _check_destinations(operation, source, method)


def check_volumes(
    operation: OperationContext, source: Upstream | None, method: CloneMethod
) -> None:
    """Raise OperationError if the method would write to, or delete from, a volume that does not
    hold this member's data. Also raises Cancelled.
    """
    check_volumes_mounted(operation, source, method)
    check_tablespaces(operation, source, method)
    if method.keeps_data:  # A delta restore deletes the files that its backup lacks.
        with data_directory.reporting_errors(operation.options.data_dir):
            mounted = foreign_volumes(operation.options.data_dir)
        if mounted:
            raise OperationError(
                because("DIRECTORY_IS_MOUNTED", directory=str(mounted[0]))
            )


def _check_program(options: PostgresOptions, method: CloneMethod) -> None:
    if not method.is_custom:
        find_binary(options, "pg_basebackup")
        return
    program, option = method.command[0], f"postgresql.{method.name}.command"
    found = shutil.which(program, path=clean_environment()["PATH"])
    if found is None:
        raise ProgramNotStarted(program, f"no such executable; check {option}")
    if not method.keeps_data and _is_in_data_directory(options, found):
        raise _needed_file_error(option, found)


def _check_tls_files(
    operation: OperationContext, source: Upstream, method: CloneMethod
) -> None:
    """Raise OperationError if the replication connection needs a file that is missing from the
    data directory while the method runs. Whether libpq needs it depends on `sslmode` and on the
    source's pg_hba.conf, so a connection is attempted without it.
    """
    options = operation.options
    for keyword in TLS_FILE_KEYWORDS:
        path = options.replication.connection_parameters.get(keyword)
        if not path or not _is_in_data_directory(options, path):
            continue
        with data_directory.reporting_errors(options.data_dir):
            if not method.is_custom and names_to_keep(options.data_dir, Path(path)):
                continue
        _connect(operation, source).close()  # reports any other cause of a failure
        try:
            _connect(operation, source, {keyword: f"{path}.deleted"}).close()
        except OperationError as error:
            option = f"postgresql.authentication.replication.{keyword}"
            raise _needed_file_error(option, path) from error


def _is_in_data_directory(options: PostgresOptions, name: str) -> bool:
    """Return True if the file, or a link on the way to it, is in the data directory."""
    path, data_dir = Path(name), options.data_dir.resolve()
    return path.is_absolute() and any(
        one.resolve().is_relative_to(data_dir) for one in (path, *path.parents)
    )


def _needed_file_error(option: str, path: str) -> OperationError:
    error = (
        f"names {path}, which the clone needs but which is removed with the "
        "data; move the file elsewhere"
    )
    return OperationError(because("OPTION_INVALID", option=option, error=error))


def _check_destinations(
    operation: OperationContext, source: Upstream, method: CloneMethod
) -> None:
    options = operation.options
    locations = tablespace_locations(operation, source)
    destinations = read_destinations(
        options.data_dir, base_backup_options(options, method), locations
    )
    with data_directory.reporting_errors(options.data_dir):
        removed = data_directory.owned_locations(options)
        for directory in destinations.external_directories:
            check_destination(options, directory, removed)
        if locations is not None:
            return
        # The source probably has the same tablespaces as this member. An unlisted one
        # cannot be staged, so pg_basebackup will need it completely empty.
        known = {directory.resolve() for directory in destinations.external_directories}
        for link in links(options.data_dir):
            directory = link.resolve()
            if (
                link.name.isdigit()
                and directory not in known
                and is_directory(directory)
            ):
                check_destination(options, directory, removed)
                cluster_files = cluster_entries(directory, binary_version(options))
                if set(directory.iterdir()) - set(cluster_files):
                    raise OperationError(
                        because("COPY_TARGET_FULL", directory=str(directory))
                    )


def check_destination(
    options: PostgresOptions, directory: Path, removed: tuple[Path, ...] = ()
) -> None:
    """Raise OperationError unless a clone can put WAL or a tablespace in `directory`,
    assuming that this cluster's files are deleted from the locations in `removed`.
    Raises OSError.
    """
    version = major_of(binary_version(options))
    is_inside = directory.resolve().is_relative_to(options.data_dir.resolve())
    if is_inside or directory.resolve() in removed:
        return
    if not is_writable(directory):
        raise OperationError(
            because("DIRECTORY_NOT_WRITABLE", directory=str(directory))
        )
    if not cluster_entries(directory, version):
        return
    owner = find_other_owner(directory, options.data_dir, version)
    if owner is None:
        raise OperationError(because("COPY_TARGET_FULL", directory=str(directory)))
    raise OperationError(
        because("DIRECTORY_OF_OTHER_CLUSTER", directory=str(directory), owner=owner)
    )


def _connect(
    operation: OperationContext,
    source: Upstream,
    settings: dict[str, str] | None = None,
) -> PostgresSession:
    """Open a replication connection.  Raises OperationError and Cancelled."""
    attempts = CONNECT_ATTEMPTS
    while True:
        try:
            return connect_for_replication(
                operation.options,
                source,
                settings,
                cancel=operation.cancel,
            )
        except SessionFailed as error:
            attempts -= 1
            if attempts == 0 or isinstance(error, SessionTimeout):
                raise _source_error(operation, source, error) from error
        operation.cancel.wait(RETRY_DELAY)


def _check_identity(
    operation: OperationContext,
    command: CheckClone,
    source: Upstream,
    session: PostgresSession,
) -> None:
    options = operation.options
    if options.cluster_version == session.server_version // 10000:
        # The local data may predate an upgrade. The clone uses the programs of the cluster.
        options = for_version(options, session.server_version // 10000)
    source_version, local_version = session.server_version, binary_version(options)
    if major_of(source_version) != major_of(local_version):
        raise OperationError(
            because(
                "SOURCE_VERSION_DIFFERS",
                host=source.host,
                theirs=source_version // 10000,
                ours=local_version // 10000 or "unknown",
            )
        )
    try:
        ((identifier, *_),) = session.query(
            "IDENTIFY_SYSTEM", timeout=QUERY_TIMEOUT, cancel=operation.cancel
        )
    except (SessionFailed, StatementFailed) as error:
        raise _source_error(operation, source, error) from error
    if command.system_identifier not in (None, str(identifier)):
        raise OperationError(
            because(
                "SOURCE_OF_OTHER_CLUSTER",
                host=source.host,
                theirs=str(identifier),
                ours=command.system_identifier,
            )
        )


def _is_streaming_from(operation: OperationContext, source: Upstream) -> bool:
    """Return True if the local server may be holding one of the source's WAL senders."""
    if operation.server.postmaster() is None:
        return False
    try:
        rows = operation.sessions.get(operation.cancel).query(
            "SELECT conninfo FROM pg_catalog.pg_stat_wal_receiver",
            timeout=QUERY_TIMEOUT,
            cancel=operation.cancel,
        )
    except SessionFailed, StatementFailed:
        return True
    return any(f"port={source.port}" in (conninfo or "") for (conninfo,) in rows)


def _check_free_slot(
    operation: OperationContext,
    source: Upstream,
    method: CloneMethod,
    session: PostgresSession,
) -> None:
    """Raise OperationError if the source has no free replication slot. pg_basebackup
    creates one, unless its options say otherwise.
    """
    option_names = {
        option.name for option in base_backup_options(operation.options, method)
    }
    if option_names & {"no-slot", "slot"} and "create-slot" not in option_names:
        return
    name = f"regnal_clone_check_{uuid.uuid4().hex}"
    try:
        # The end of the session would drop the slot, but perhaps too late for the clone.
        for statement in (
            f"CREATE_REPLICATION_SLOT {name} TEMPORARY PHYSICAL",
            f"DROP_REPLICATION_SLOT {name}",
        ):
            session.query(statement, timeout=QUERY_TIMEOUT, cancel=operation.cancel)
    except SessionFailed as error:
        raise _source_error(operation, source, error) from error
    except StatementFailed as error:
        if error.sqlstate == CONFIGURATION_LIMIT_EXCEEDED:
            reason = because("SOURCE_LACKS_SLOTS", host=source.host)
            raise OperationError(reason) from error


def _check_full_page_writes(
    operation: OperationContext, source: Upstream, account: Account
) -> None:
    """Raise OperationError if the source is a standby that rejects every base backup, because
    its primary writes no full pages. Nothing is checked if `account` cannot connect.
    """
    cancel = operation.cancel
    with contextlib.suppress(SessionFailed, StatementFailed):
        session = connect_upstream(
            operation.options, source, account, {}, cancel=cancel
        )
        with contextlib.closing(session):
            if session.query(LACKS_FULL_PAGES, timeout=QUERY_TIMEOUT, cancel=cancel):
                raise OperationError(
                    because("SOURCE_LACKS_FULL_PAGES", host=source.host)
                )


def _source_error(
    operation: OperationContext, source: Upstream, error: Exception
) -> OperationError:
    user = operation.options.replication.username
    return OperationError(
        because("SOURCE_REFUSES", host=source.host, user=user, error=str(error))
    )
