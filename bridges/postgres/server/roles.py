"""Create the database roles of a new cluster, or set their passwords.

The statements contain passwords, so logging is disabled for the session (BOOT-17,
P-PG-02). They do not wait for a synchronous standby, because none exists yet (BOOT-16).
"""

import logging
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import field
from typing import Any

from regnal.bridges.placeholder import PLACEHOLDER
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conninfo import (
    DAEMON_APPLICATION_NAME,
    connect_parameters,
)
from regnal.bridges.postgres.pgdata.role_settings import options_for_role
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.password_secrets import matches_secret
from regnal.messages.frozen import frozen
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

CONNECT_TIMEOUT = 30.0
"""Connection timeout, in seconds. A server that has just started can be busy."""

STATEMENT_TIMEOUT = 60.0
"""Timeout for a statement that creates or alters a role, in seconds. The statements
normally take milliseconds.
"""

NO_LOGGING_SETTINGS: Mapping[str, tuple[str, int]] = {
    "log_statement": ("none", 0),
    "log_min_duration_statement": ("-1", 0),
    "log_min_error_statement": ("panic", 0),
    "log_transaction_sample_rate": ("0", 120000),
    "log_min_duration_sample": ("-1", 130000),
    "pg_stat_statements.track_utility": ("off", 0),
    "pgaudit.log": ("none", 0),
    "synchronous_commit": ("local", 0),
    "statement_timeout": ("0", 0),
}
"""Session settings by name, each with its value and the first server version that
supports it.
"""

REWIND_FUNCTIONS = (
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
)
"""Functions that pg_rewind calls on the source server (see Notes in its documentation)."""


@frozen
class RoleDefinition:
    name: str
    attributes: tuple[str, ...]
    """Role attributes, such as LOGIN."""

    password: str | None = field(repr=False)
    may_rewind: bool = False
    needs_scram: bool = False
    """True if an MD5 hash of the password would not let the role log in."""


def required_roles(
    options: PostgresOptions, server_version: int, *, with_superuser: bool
) -> Iterator[RoleDefinition]:
    """Yield the roles that the configuration requires.

    `with_superuser` includes the superuser, which is unnecessary after initdb has set
    its password. Raises OperationError if `bootstrap.users` is invalid.
    """
    superuser, replication, rewind = (
        options.superuser,
        options.replication,
        options.rewind,
    )
    if with_superuser and superuser.username and superuser.password:
        yield RoleDefinition(
            superuser.username, ("SUPERUSER", "LOGIN"), superuser.password
        )
    if replication.username and replication.username != superuser.username:
        yield RoleDefinition(
            replication.username, ("REPLICATION", "LOGIN"), replication.password
        )
    if (
        rewind.username
        and rewind.username != superuser.username
        and server_version >= 110000
    ):
        attributes: tuple[str, ...] = ("LOGIN",)
        if rewind.username == replication.username:
            attributes = ("REPLICATION", "LOGIN")
        yield RoleDefinition(
            rewind.username, attributes, rewind.password, may_rewind=True
        )
    yield from _legacy_users(options)


def reject_placeholder(name: str | None, password: str | None) -> None:
    """Raise OperationError if an account's name or password is the placeholder."""
    if PLACEHOLDER in (name, password):
        part = "name" if name == PLACEHOLDER else "password"
        raise OperationError(
            because(
                "OPTION_INVALID",
                option=f"the {part} of the account {name or 'in postgresql.authentication'}",
                error=f"is the placeholder {PLACEHOLDER}; replace it in the configuration",
            )
        )


def requires_scram(options: PostgresOptions) -> bool:
    """Return True if a configured pg_hba.conf line uses scram-sha-256 authentication."""
    lines = options_for_role(options, "primary", None).pg_hba
    return has_scram_rule(lines or bootstrap_hba_lines(options))


def bootstrap_hba_lines(options: PostgresOptions) -> tuple[str, ...]:
    """Return the lines of `bootstrap.pg_hba`."""
    lines = options.bootstrap.get("pg_hba") or ()
    return (lines,) if isinstance(lines, str) else tuple(map(str, lines))


def has_scram_rule(lines: Iterable[object]) -> bool:
    """Return True if one of the pg_hba.conf lines has the method scram-sha-256."""
    return any(
        "scram-sha-256" in str(line).partition("#")[0].replace('"', "").split()
        for line in lines
    )


def create_accounts(
    options: PostgresOptions,
    server_version: int,
    cancel: CancelToken,
    *,
    with_superuser: bool,
) -> None:
    """Create the missing roles and set their passwords. Raises OperationError and
    Cancelled.
    """
    accounts = tuple(
        required_roles(options, server_version, with_superuser=with_superuser)
    )
    if not accounts:
        return
    session = _connect(options, server_version, cancel)
    try:
        for account in accounts:
            _create_or_alter(session, account, cancel)
    except (SessionFailed, StatementFailed) as error:
        raise OperationError(
            because("ACCOUNT_FAILED", name=account.name, error=str(error))
        ) from None  # the statement contains the password
    finally:
        session.close()


def has_password(role: RoleDefinition, secret: str | None) -> bool:
    """Return True if the role needs no password, or if it can log in with `secret`."""
    if role.password is None:
        return True
    is_rejected = role.needs_scram and (secret or "").startswith("md5")
    return not is_rejected and matches_secret(role.name, role.password, secret)


def reset_changed_passwords(
    options: PostgresOptions, server_version: int, cancel: CancelToken
) -> list[str]:
    """Give the daemon's roles their configured passwords, and return the roles that had others.

    A matching secret is left alone, because a pooler may have a copy of it. Raises
    OperationError and Cancelled.
    """
    changed, needs_scram = [], requires_scram(options)
    with closing(_connect(options, server_version, cancel)) as session:
        for account in (options.superuser, options.replication, options.rewind):
            name, password = account.username, account.password
            if not name or not password:
                continue
            role = RoleDefinition(name, (), password, needs_scram=needs_scram)
            try:
                for (secret,) in session.query(
                    "SELECT rolpassword FROM pg_catalog.pg_authid WHERE rolname = %s",
                    [name],
                    timeout=STATEMENT_TIMEOUT,
                    cancel=cancel,
                ):
                    if not has_password(role, secret):
                        _create_or_alter(session, role, cancel)
                        changed.append(name)
            except (SessionFailed, StatementFailed) as error:
                raise OperationError(
                    because("ACCOUNT_FAILED", name=name, error=str(error))
                ) from None  # the statement contains the password
    return changed


def _connect(
    options: PostgresOptions, server_version: int, cancel: CancelToken
) -> PostgresSession:
    """Open a session in which to set passwords. Raises OperationError and Cancelled."""
    settings = no_logging_options(server_version)
    if requires_scram(options):
        # Before version 14, the default is an MD5 hash, which SCRAM authentication
        # cannot use.
        settings += " -c password_encryption=scram-sha-256"
    try:
        return connect(
            connect_parameters(
                options, libpq_version=libpq_version(), settings=settings
            ),
            application_name=DAEMON_APPLICATION_NAME,
            timeout=CONNECT_TIMEOUT,
            cancel=cancel,
        )
    except SessionFailed as error:
        raise OperationError(because("CONNECTION_FAILED", error=str(error))) from error


def no_logging_options(server_version: int) -> str:
    """Return `NO_LOGGING_SETTINGS` as connection options, so that they apply before the
    first statement could be logged.
    """
    return " ".join(
        f"-c {name}={value}"
        for name, (value, since) in NO_LOGGING_SETTINGS.items()
        if server_version >= since
    )


def role_statement(account: RoleDefinition, *, exists: bool) -> str:
    """Return a CREATE ROLE statement, or ALTER ROLE if the role exists. Raises OperationError
    for a placeholder.
    """
    reject_placeholder(account.name, account.password)
    verb = "ALTER" if exists else "CREATE"
    words = [f"{verb} ROLE {quote_identifier(account.name)} WITH", *account.attributes]
    if account.password:
        words.append(f"PASSWORD {quote_literal(account.password)}")
    return " ".join(words)


def quote_identifier(name: str) -> str:
    escaped = name.replace('"', '""')
    return f'"{escaped}"'


def quote_literal(text: str) -> str:
    """Quote a string literal in a way that does not depend on
    `standard_conforming_strings`.
    """
    escaped = text.replace("\\", "\\\\").replace("'", "''")
    return f" E'{escaped}'" if "\\" in text else f"'{escaped}'"


def _create_or_alter(
    session: PostgresSession, account: RoleDefinition, cancel: CancelToken
) -> None:
    rows = session.query(
        "SELECT 1 FROM pg_catalog.pg_roles WHERE rolname = %s",
        [account.name],
        timeout=STATEMENT_TIMEOUT,
        cancel=cancel,
    )
    statements = [role_statement(account, exists=bool(rows))]
    if account.may_rewind:
        statements += [
            f"GRANT EXECUTE ON FUNCTION pg_catalog.{function} "
            f"TO {quote_identifier(account.name)}"
            for function in REWIND_FUNCTIONS
        ]
    for statement in statements:
        session.query(statement, timeout=STATEMENT_TIMEOUT, cancel=cancel)


def _legacy_users(options: PostgresOptions) -> Iterator[RoleDefinition]:
    """Yield the roles in `bootstrap.users`, an option that Patroni no longer supports."""
    users: object = options.bootstrap.get("users") or {}
    if not isinstance(users, Mapping):
        raise _invalid_option("bootstrap.users", "must be a mapping of names")
    if users:
        logger.warning(
            "bootstrap.users is deprecated: create these accounts in post_bootstrap."
        )
    reserved_names = {
        options.superuser.username,
        options.replication.username,
        options.rewind.username,
    }
    for name, section in users.items():
        if name in reserved_names:
            continue
        if not isinstance(section, Mapping):
            raise _invalid_option(f"bootstrap.users.{name}", "must be a mapping")
        yield RoleDefinition(
            str(name), _attributes(str(name), section), _password(section)
        )


def _attributes(name: str, section: Mapping[str, Any]) -> tuple[str, ...]:
    attributes = tuple(str(word).strip() for word in section.get("options") or ())
    if any(";" in word for word in attributes):
        raise _invalid_option(
            f"bootstrap.users.{name}.options", "must contain only CREATE ROLE options"
        )
    if not {"LOGIN", "NOLOGIN"}.intersection(word.upper() for word in attributes):
        attributes += ("LOGIN",)
    return attributes


def _password(section: Mapping[str, Any]) -> str | None:
    password = section.get("password")
    return None if password is None else str(password)


def _invalid_option(option: str, error: str) -> OperationError:
    return OperationError(because("OPTION_INVALID", option=option, error=error))
