"""Connect to other members' PostgreSQL servers at the addresses that they publish."""

import time

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.connection_string import (
    InvalidConnectionString,
    parse,
)
from regnal.bridges.postgres.pgdata.conninfo import (
    Account,
    credentials_of,
    upstream_parameters,
    with_secrets,
)
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    CONNECT_TIMEOUT,
    PostgresSession,
    SessionFailed,
    StatementFailed,
    connect,
    libpq_version,
)
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME
from regnal.messages.base import Seconds
from regnal.messages.postgres import Upstream

REWINDS_WITHOUT_SUPERUSER_SINCE = 110000


def connect_upstream(
    options: PostgresOptions,
    upstream: Upstream,
    account: Account,
    settings: dict[str, str],
    *,
    timeout: Seconds = CONNECT_TIMEOUT,
    cancel: CancelToken | None = None,
) -> PostgresSession:
    """Open a session to the upstream as `account`. `settings` are additional connection
    parameters. Raises SessionFailed and Cancelled.
    """
    parameters = with_secrets(
        upstream_parameters(options, upstream, account, libpq_version=libpq_version()),
        credentials_of(options, account),
        libpq_version=libpq_version(),
    )
    given = (one["options"] for one in (parameters, settings) if "options" in one)
    joined = {"options": text} if (text := " ".join(given)) else {}
    return connect(
        parameters | settings | joined,
        application_name=APPLICATION_NAME,
        timeout=timeout,
        cancel=cancel,
    )


def connect_for_replication(
    options: PostgresOptions,
    upstream: Upstream,
    settings: dict[str, str] | None = None,
    *,
    timeout: Seconds = CONNECT_TIMEOUT,
    cancel: CancelToken | None = None,
) -> PostgresSession:
    """Open a physical replication session with the replication account. Raises
    SessionFailed and Cancelled.
    """
    parameters = {"replication": "1", **(settings or {})}
    return connect_upstream(
        options, upstream, "replication", parameters, timeout=timeout, cancel=cancel
    )


def connect_for_queries(
    options: PostgresOptions,
    upstream: Upstream,
    settings: dict[str, str],
    *,
    timeout: Seconds = CONNECT_TIMEOUT,
    cancel: CancelToken | None = None,
) -> PostgresSession:
    """Open a regular SQL session with the rewind account. Raises SessionFailed and
    Cancelled.
    """
    account = account_for_rewinds(options)
    return connect_upstream(
        options, upstream, account, settings, timeout=timeout, cancel=cancel
    )


def account_for_rewinds(options: PostgresOptions) -> Account:
    """Return the account to use for pg_rewind. Before version 11 it requires a
    superuser, so no rewind role is created.
    """
    has_rewind_role = major_version(options) >= REWINDS_WITHOUT_SUPERUSER_SINCE
    return "rewind" if has_rewind_role else "superuser"


def upstream_from_url(conn_url: str) -> Upstream:
    """Convert a member's published `conn_url` to an `Upstream`. Raises SessionFailed."""
    try:
        parameters = parse(conn_url)
        return Upstream(
            member=None,
            host=parameters["host"],
            port=parameters.get("port", "5432"),
            slot=None,
            is_leader=True,
        )
    except (InvalidConnectionString, KeyError) as error:
        raise SessionFailed("the conn_url of the member is invalid") from error


def accepts_writes(
    options: PostgresOptions, conn_url: str, timeout: Seconds
) -> bool | None:
    """Return whether the server at `conn_url` accepts writes, or None if it could not
    be queried.

    This uses the replication user, which every member admits.
    """
    deadline = time.monotonic() + timeout
    try:
        session = connect_for_replication(
            options, upstream_from_url(conn_url), timeout=timeout
        )
        try:
            remaining = max(0.001, deadline - time.monotonic())
            ((read_only,),) = session.query(
                "SHOW transaction_read_only", timeout=remaining
            )
        finally:
            session.close()
    except SessionFailed, StatementFailed:
        return None
    return bool(read_only == "off")
