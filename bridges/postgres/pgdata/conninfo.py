"""Build connection strings from the options.

Local strings connect to this member's server, for the monitor, the executors and
scripts. Upstream strings connect to the server that is cloned or replicated. Secrets
appear only in the parameters for the driver (`connect_parameters`,
`replication_parameters`), and in `upstream_conninfo` if libpq has no other way to
obtain them.
"""

from typing import Literal, TypeAlias

from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.connection_string import (
    SECRETS,
    Parameters,
    build,
    is_socket_directory,
    without_brackets,
)
from regnal.messages.application_name import sender_name
from regnal.messages.postgres import Upstream

Account: TypeAlias = Literal["superuser", "replication", "rewind"]
"""A section of `postgresql.authentication`."""

LOGIN_TRIGGERS_SINCE = 170000

KEYWORD_MIN_VERSIONS = {
    "gssencmode": 120000,
    "channel_binding": 130000,
    "sslpassword": 130000,
    "sslcrldir": 140000,
    "sslnegotiation": 170000,
}
"""First libpq version that accepts each keyword. All other keywords exist since version
10.
"""

DAEMON_APPLICATION_NAME = "Patroni"
"""Application name of the daemon's sessions. It stays Patroni's because monitoring
tools rely on it.
"""

LOCALHOST_LISTEN_ADDRESSES = frozenset({"*", "0.0.0.0", "::", "localhost", "127.0.0.1"})  # noqa: S104 - compared, not bound


def credentials_of(options: PostgresOptions, account: Account) -> AccountCredentials:
    """Return the credentials of an account. The rewind account defaults to the
    superuser.
    """
    match account:
        case "replication":
            return options.replication
        case "rewind" if options.rewind.username is not None:
            return options.rewind
        case _:
            return options.superuser


def local_parameters(
    options: PostgresOptions, account: Account = "superuser", *, libpq_version: int
) -> Parameters:
    """Return the connection parameters for the local server, without a password.

    `libpq_version` is the version of the connecting program's libpq, in the
    `server_version_num` format. Keywords that it does not support are omitted.
    """
    over_socket = (
        options.use_unix_socket_repl
        if account == "replication"
        else options.use_unix_socket
    )
    return {
        **(_socket_parameters(options) if over_socket else _tcp_parameters(options)),
        "port": options.port,
        **_account_parameters(options, account, libpq_version),
    }


def hosts_used_locally(options: PostgresOptions) -> frozenset[str]:
    """Return the listen hosts through which the daemon may connect to the local server."""
    has_socket = _socket_parameters(options) != _tcp_parameters(options)
    if has_socket and options.use_unix_socket and options.use_unix_socket_repl:
        return frozenset()
    hosts = listen_hosts(options)
    return frozenset(LOCALHOST_LISTEN_ADDRESSES.intersection(hosts) or hosts[:1])


def local_dsn(
    options: PostgresOptions, account: Account = "superuser", *, libpq_version: int
) -> str:
    """Return `local_parameters` as a connection string, for programs and scripts."""
    return build(local_parameters(options, account, libpq_version=libpq_version))


def connect_parameters(
    options: PostgresOptions,
    account: Account = "superuser",
    *,
    libpq_version: int,
    settings: str = "",
) -> Parameters:
    """Return the driver's parameters for the local server. They include the password
    and must never be logged.

    `settings` contains additional `-c name=value` session options. The search path is
    restricted to pg_catalog, so that malicious objects in `public` cannot be used
    (P-PG-01).
    """
    return with_secrets(
        {
            **local_parameters(options, account, libpq_version=libpq_version),
            "fallback_application_name": DAEMON_APPLICATION_NAME,
            "options": f"-c search_path=pg_catalog {settings}".rstrip(),
        },
        credentials_of(options, account),
        libpq_version,
    )


def commit_settings(options: PostgresOptions, *, may_write: bool) -> str:
    """Return the options with which a local session, even its login, waits for no standby.

    A session that does not write keeps the server's `synchronous_commit`, so that it can read
    it. A login trigger could still write, and wait for a standby that needs the daemon first.
    """
    if may_write:
        return "-c synchronous_commit=local"
    has_login_triggers = major_version(options) >= LOGIN_TRIGGERS_SINCE
    return "-c event_triggers=off" if has_login_triggers else ""


def replication_parameters(
    options: PostgresOptions, *, libpq_version: int
) -> Parameters:
    """Return the parameters for a physical replication connection to the local server,
    including the password.
    """
    return with_secrets(
        {
            **local_parameters(options, "replication", libpq_version=libpq_version),
            "fallback_application_name": DAEMON_APPLICATION_NAME,
            # Do not use `database`, because the `replication` lines of pg_hba.conf must
            # match.
            "replication": "1",
        },
        options.replication,
        libpq_version,
    )


def upstream_parameters(
    options: PostgresOptions,
    upstream: Upstream,
    account: Account = "replication",
    *,
    libpq_version: int,
) -> Parameters:
    """Return the connection parameters for an upstream server. The password is omitted,
    because programs read it from the password file.
    """
    parameters = {
        "host": ",".join(without_brackets(h) for h in upstream.host.split(",")),
        "port": upstream.port,
        **_account_parameters(options, account, libpq_version),
    }
    if has_several_hosts(upstream):
        parameters["target_session_attrs"] = "read-write"
    if account != "replication" and major_version(options) >= LOGIN_TRIGGERS_SINCE:
        # A login trigger that writes would wait for the standby that this member is to become.
        given = parameters.get("options", "")
        parameters["options"] = f"{given} -c synchronous_commit=local".lstrip()
    return {key: value for key, value in parameters.items() if value}


def upstream_dsn(
    options: PostgresOptions,
    upstream: Upstream,
    account: Account = "replication",
    *,
    libpq_version: int,
) -> str:
    """Return `upstream_parameters` as a connection string, for pg_basebackup, pg_rewind
    and scripts.
    """
    return build(
        upstream_parameters(options, upstream, account, libpq_version=libpq_version)
    )


def upstream_conninfo(
    options: PostgresOptions, upstream: Upstream, *, server_version: int
) -> str:
    """Return the value for `primary_conninfo`. It refers to the password file instead
    of containing the password.
    """
    parameters = upstream_parameters(options, upstream, libpq_version=server_version)
    parameters = with_secrets(parameters, options.replication, server_version)
    if "password" in parameters:
        del parameters["password"]
        parameters["passfile"] = str(options.pgpass)
    parameters["application_name"] = sender_name(options.name)
    if _sender_may_stop_early(options, server_version):
        timeout_option = "-c wal_sender_shutdown_timeout=-1"
        parameters["options"] = (
            f"{parameters.get('options', '')} {timeout_option}".lstrip()
        )
    # Slot synchronization (17 and later) needs a database name. Older versions ignore
    # it.
    parameters["dbname"] = parameters.pop("dbname")
    return build(parameters)


def _sender_may_stop_early(options: PostgresOptions, server_version: int) -> bool:
    """Return True if `wal_sender_shutdown_timeout` is configured (19 and later).

    That timeout is acceptable for logical replication clients, but a standby must
    receive the last WAL record to take over from a stopped primary.
    """
    names = {name.lower() for name in options.parameters}
    return server_version >= 190000 and "wal_sender_shutdown_timeout" in names


def has_several_hosts(upstream: Upstream) -> bool:
    return "," in upstream.host


def with_secrets(
    parameters: Parameters, credentials: AccountCredentials, libpq_version: int
) -> Parameters:
    """Add the password and the private key's passphrase, if they are configured."""
    secrets = {"password": credentials.password}
    if libpq_version >= KEYWORD_MIN_VERSIONS["sslpassword"]:
        secrets["sslpassword"] = sslpassword_of(credentials)
    return parameters | {key: value for key, value in secrets.items() if value}


def sslpassword_of(credentials: AccountCredentials) -> str | None:
    return credentials.connection_parameters.get("sslpassword")


def listen_hosts(options: PostgresOptions) -> tuple[str, ...]:
    """Return the entries of `listen_addresses`, without brackets around IPv6 addresses."""
    return tuple(
        without_brackets(part.strip())
        for part in options.listen_addresses.split(",")
        if part.strip()
    )


def socket_directories(options: PostgresOptions) -> tuple[str, ...] | None:
    """Return the entries of `unix_socket_directories`, or None if it is not configured."""
    for name, value in options.parameters.items():
        if name.lower() == "unix_socket_directories" and value is not None:
            return tuple(
                part.strip().strip('"')
                for part in str(value).split(",")
                if part.strip().strip('"')
            )
    return None


def _account_parameters(
    options: PostgresOptions, account: Account, libpq_version: int
) -> Parameters:
    credentials = credentials_of(options, account)
    parameters = {
        "user": credentials.username or "",
        "dbname": options.database,
        "krbsrvname": options.krbsrvname or "",
        **credentials.connection_parameters,
    }
    return {
        key: value
        for key, value in parameters.items()
        if value
        and key not in SECRETS
        and KEYWORD_MIN_VERSIONS.get(key, 0) <= libpq_version
    }


def _socket_parameters(options: PostgresOptions) -> Parameters:
    """Return the host for a Unix socket connection, or for TCP if no directory is
    usable.

    The result is empty if `unix_socket_directories` is not configured, because libpq
    and the server then use the same default.
    """
    directories = socket_directories(options)
    if directories is None:
        return {}
    for directory in directories:
        if is_socket_directory(directory) and directory.startswith("/"):
            return {"host": directory}
    return _tcp_parameters(options)


def _tcp_parameters(options: PostgresOptions) -> Parameters:
    hosts = listen_hosts(options)
    local_addresses = LOCALHOST_LISTEN_ADDRESSES.intersection(hosts)
    if local_addresses == {"::"}:
        # The server accepts only IPv6, and `localhost` may have no IPv6 address. The
        # name is still needed for certificate verification and the password file.
        return {"host": "localhost", "hostaddr": "::1"}
    return {"host": "localhost" if local_addresses or not hosts else hosts[0]}
