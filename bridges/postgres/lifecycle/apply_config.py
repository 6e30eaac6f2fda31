"""Write the server's configuration files for its role, and reload them.

The files are always generated in full from the options and the recorded `ServerIntent`, so
changing one setting preserves the others. Only one thread writes at a time.
"""

import dataclasses
import signal
import time
from types import MappingProxyType

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments
from regnal.bridges.postgres.pgdata.config_paths import main_file
from regnal.bridges.postgres.pgdata.connection_string import (
    InvalidConnectionString,
    parse,
)
from regnal.bridges.postgres.pgdata.control_data import read_fields
from regnal.bridges.postgres.pgdata.divergence_marker import remove_divergence_marker
from regnal.bridges.postgres.pgdata.recovery_settings import without_archive
from regnal.bridges.postgres.process.processes import kill, server_process
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server import config_files
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.bridges.postgres.server.shared_state import LocalServer, Role, ServerIntent
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Seconds
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because

POLL_INTERVAL: Seconds = 0.002
QUERY_TIMEOUT: Seconds = 5.0

RELOAD_RETRY_INTERVAL: Seconds = 2.0
"""Interval between reloads while PostgreSQL ignores them because of an error in a file."""


def write_configuration(
    server: LocalServer, role: Role, upstream: Upstream | None
) -> tuple[str, ...]:
    """Write the files for `role`, record it in the intent, and return the arguments for
    the next start. Raises OperationError.
    """

    def clear_synchronized_slots(intent: ServerIntent) -> ServerIntent:
        # The previous standbys may be gone, and logical replication clients would wait
        # for them forever.
        return dataclasses.replace(intent, synchronized_slots=())

    server.update_intent(clear_synchronized_slots)
    if role == "primary":  # this member's history is now authoritative
        remove_divergence_marker(server.options)
    if role == "primary" or upstream is not None:
        server.is_just_restored = False
    with server.config_lock:
        return _write(server, role, upstream)


def rewrite_configuration(
    server: LocalServer, session: PostgresSession, cancel: CancelToken
) -> None:
    """Rewrite the running server's files for its actual role.

    The actual role takes precedence over the requested one, because the server may have
    been adopted or promoted manually. Files for the wrong role would change it at the
    next start. Raises OperationError, SessionFailed, StatementFailed and Cancelled.
    """
    before = server.intent
    role, upstream = query_role_and_upstream(session, cancel)
    with server.config_lock:
        intent = server.intent
        if intent is not before and intent.role is not None:
            # Another thread assigned a role after the query, and the server may no
            # longer be running.
            role, upstream = intent.role, intent.upstream
        elif intent.role == role:
            upstream = intent.upstream
        _write(server, role, upstream)


def mark_promoted(server: LocalServer) -> None:
    """Record that the standby has become a primary. The caller holds `server.config_lock`."""

    def change(intent: ServerIntent) -> ServerIntent:
        return dataclasses.replace(intent, role="primary", upstream=None)

    server.update_intent(change)
    server.record_promotion()
    remove_divergence_marker(server.options)


def _write(
    server: LocalServer, role: Role, upstream: Upstream | None
) -> tuple[str, ...]:
    options = server.options
    if server.archive_hangs or server.archive_differs or server.is_just_restored:
        options = without_archive(options)
    arguments = config_files.write_configuration(
        options,
        role,
        upstream,
        server_version=major_version(options),
        # The control data affects only the start arguments, and reading it requires
        # running a program.
        control=None if _is_running(server) else read_fields(options),
        synchronous_standby_names=_synchronous_standby_names(server),
        may_receive=server.promise is None,
        target_timeline=server.target_timeline,
        synchronized_slots=server.intent.synchronized_slots
        if role == "primary"
        else (),
    )
    desired = MappingProxyType(_desired_values(server, arguments))

    def change(intent: ServerIntent) -> ServerIntent:
        return dataclasses.replace(
            intent, role=role, upstream=upstream, arguments=desired
        )

    server.update_intent(change)
    return arguments


def reload_files(
    postmaster: PostmasterHandle,
    session: PostgresSession,
    cancel: CancelToken,
    timeout: Seconds,
) -> None:
    """Reload the configuration, and wait until the server has read it.

    A backend reloads after the postmaster, so checking this session is sufficient.
    Raises OperationError and Cancelled.
    """
    deadline = time.monotonic() + timeout
    try:
        before = _loaded_at(session, cancel)
        postmaster.send(signal.SIGHUP)
        signaled_at = time.monotonic()
        while _loaded_at(session, cancel) == before:
            now = time.monotonic()
            if now >= deadline:
                raise OperationError(because("RELOAD_TIMEOUT", seconds=timeout))
            if now >= signaled_at + RELOAD_RETRY_INTERVAL:
                postmaster.send(signal.SIGHUP)
                signaled_at = now
            cancel.wait(POLL_INTERVAL)
    except (SessionFailed, StatementFailed) as error:
        raise OperationError(because("CONNECTION_FAILED", error=str(error))) from error


def wake_startup_process(session: PostgresSession) -> None:
    """Wake a standby's startup process, so that it checks for WAL, its upstream and a
    promotion request immediately.

    SIGHUP has no other effect than a configuration reload. Raises SessionFailed and
    StatementFailed.
    """
    rows = session.query(
        "SELECT pid FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'",
        timeout=QUERY_TIMEOUT,
    )
    for (pid,) in rows:
        startup = server_process(pid)
        if startup is not None:
            kill(startup, signal.SIGHUP)


def _desired_values(server: LocalServer, arguments: tuple[str, ...]) -> dict[str, str]:
    """Return the desired values of the command-line settings. They are read from the
    file, because a standby may have to start with higher values than configured
    (REPL-30).
    """
    text = main_file(server.options).read_text(errors="surrogateescape")
    configured = parse_assignments(text)
    pairs = (argument.removeprefix("--").partition("=") for argument in arguments)
    return {name: configured.get(name, value) for name, _, value in pairs}


def _synchronous_standby_names(server: LocalServer) -> str | None:
    """Return the `synchronous_standby_names` to write, or None to use the default,
    which is the user's value if synchronous mode is off.
    """
    names = server.intent.synchronous_standby_names
    if names == "" and not server.options.synchronous_mode:
        return None
    may_be_managed = server.options.synchronous_mode or not server.options.is_mode_known
    is_existing = not server.is_being_created
    if (
        names is not None
        or not may_be_managed
        or not (is_existing or _is_running(server))
    ):
        return names
    is_synchronous = is_existing and server.options.synchronous_mode
    if is_synchronous and config_files.is_main_file_lost(server.options):
        # The `sync` key may list standbys, so commits wait until the value is set.
        return PLACEHOLDER
    # Keep the written value. A previous daemon may have requested a promotion that relies
    # on it, and a deposed primary would acknowledge commits without it. So would a former
    # primary that fails to start as a standby and is then restarted in place (SYNC-27).
    return config_files.written_standby_names(server.options)


def _is_running(server: LocalServer) -> bool:
    postmaster = server.postmaster()
    return postmaster is not None and postmaster.is_running


def _loaded_at(session: PostgresSession, cancel: CancelToken) -> object:
    rows = session.query(
        "SELECT pg_conf_load_time()", timeout=QUERY_TIMEOUT, cancel=cancel
    )
    return rows[0][0]


def followed_upstream(
    server: LocalServer, session: PostgresSession, cancel: CancelToken
) -> Upstream | None:
    """Return the standby's requested upstream or, if there is none, the one in its
    configuration. Raises SessionFailed, StatementFailed and Cancelled.
    """
    return server.intent.upstream or query_role_and_upstream(session, cancel)[1]


def query_role_and_upstream(
    session: PostgresSession, cancel: CancelToken
) -> tuple[Role, Upstream | None]:
    """Query the server's actual role and configured upstream (REPL-17)."""
    if session.server_version >= 120000:
        statement = (
            "SELECT pg_is_in_recovery(), current_setting('primary_conninfo'),"
            " current_setting('primary_slot_name')"
        )
    else:
        statement = (
            "SELECT pg_is_in_recovery(), conninfo, slot_name"
            " FROM (SELECT) AS one LEFT JOIN pg_stat_wal_receiver ON true"
        )
    rows = session.query(statement, timeout=QUERY_TIMEOUT, cancel=cancel)
    in_recovery, conninfo, slot = rows[0]
    if not in_recovery:
        return "primary", None
    try:
        parameters = parse(conninfo or "")
    except InvalidConnectionString:
        parameters = {}
    host = parameters.get("host")
    if not host:
        return "standby", None
    port = parameters.get("port", "5432")
    return "standby", Upstream(
        member=None, host=host, port=port, slot=slot or None, is_leader=False
    )
