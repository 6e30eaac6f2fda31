"""Tests for the addresses and credentials in connection parameters."""

import dataclasses
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from regnal.bridges.postgres.pgdata.connection_string import parse
from regnal.bridges.postgres.pgdata.conninfo import (
    Account,
    connect_parameters,
    local_dsn,
    local_parameters,
    replication_parameters,
    upstream_conninfo,
    upstream_dsn,
)
from regnal.messages.postgres import Upstream
from tests.bridges.postgres.servers import options_for

NEW = 180000
OLD = 100000
LEADER = Upstream(
    member="pg1", host="10.0.0.1", port="5433", slot="pg2", is_leader=True
)
FULL_CREDENTIALS = AccountCredentials(
    "rep",
    "s3cret",
    {
        "sslmode": "verify-full",
        "sslkey": "/key",
        "sslcert": "/cert",
        "sslrootcert": "/root",
        "sslcrl": "/crl",
        "sslpassword": "kEy",
        "gssencmode": "disable",
        "channel_binding": "require",
        "sslcrldir": "/crls",
        "sslnegotiation": "direct",
    },
)


def options_with(tmp_path: Path, **changes: Any) -> PostgresOptions:
    plain = options_for(tmp_path, "pg2", parameters={})
    return dataclasses.replace(plain, **changes)


@pytest.mark.parametrize(
    ("listen", "host"),
    [
        ("*", "localhost"),
        ("0.0.0.0", "localhost"),
        ("::", "localhost"),
        ("10.0.0.5,localhost", "localhost"),
        ("10.0.0.5,10.0.0.6", "10.0.0.5"),
        ("[fd00::5],10.0.0.6", "fd00::5"),
        ("", "localhost"),
    ],
)
def test_local_tcp_host_is_derived_from_listen_addresses(
    tmp_path: Path, listen: str, host: str
) -> None:
    options = options_with(tmp_path, listen_addresses=listen)
    assert local_parameters(options, libpq_version=NEW)["host"] == host


def test_ipv6_only_server_is_reached_through_the_ipv6_loopback(
    tmp_path: Path,
) -> None:
    """PG-18: `::` does not accept IPv4, and on some hosts `localhost` is IPv4 only."""
    options = options_with(tmp_path, listen_addresses="::")
    assert local_parameters(options, libpq_version=NEW)["hostaddr"] == "::1"
    for others in ("*", "0.0.0.0,::", "fd00::5"):
        options = options_with(tmp_path, listen_addresses=others)
        assert "hostaddr" not in local_parameters(options, libpq_version=NEW)


@pytest.mark.parametrize(
    ("directories", "host"),
    [
        (None, None),
        ("/run/pg, /tmp", "/run/pg"),
        ("@abstract,/tmp", "/tmp"),
        ('"/with space",/tmp', "/with space"),
        ("", "10.0.0.5"),
    ],
)
@pytest.mark.parametrize(
    ("account", "option"),
    [("superuser", "use_unix_socket"), ("replication", "use_unix_socket_repl")],
)
def test_local_socket_directory_is_used_if_configured(
    tmp_path: Path,
    directories: str | None,
    host: str | None,
    account: Account,
    option: str,
) -> None:
    """PG-18, REPL-27, P-PG-16: libpq's default applies if the server uses its default."""
    options = options_with(
        tmp_path,
        listen_addresses="10.0.0.5",
        parameters={"Unix_Socket_Directories": directories},
        **{option: True},
    )
    found = local_parameters(options, account, libpq_version=NEW)
    assert found.get("host") == host
    other: Account = "replication" if account == "superuser" else "superuser"
    assert local_parameters(options, other, libpq_version=NEW)["host"] == "10.0.0.5"


def test_the_driver_gets_the_password_and_a_safe_search_path(tmp_path: Path) -> None:
    options = options_with(tmp_path, superuser=FULL_CREDENTIALS)
    found = connect_parameters(options, libpq_version=NEW, settings="-c a=b")
    assert found["password"] == "s3cret"
    assert found["sslpassword"] == "kEy"
    assert found["options"] == "-c search_path=pg_catalog -c a=b"
    replication = replication_parameters(options, libpq_version=NEW)
    assert replication["replication"] == "1"  # REPL-25
    assert "options" not in replication


def test_connection_strings_for_command_lines_contain_no_secret(tmp_path: Path) -> None:
    options = options_with(
        tmp_path,
        superuser=FULL_CREDENTIALS,
        replication=FULL_CREDENTIALS,
        rewind=FULL_CREDENTIALS,
    )
    accounts: tuple[Account, ...] = ("superuser", "replication", "rewind")
    for account in accounts:
        for text in (
            local_dsn(options, account, libpq_version=NEW),
            upstream_dsn(options, LEADER, account, libpq_version=NEW),
        ):
            assert "s3cret" not in text
            assert "kEy" not in text
            assert parse(text)["sslmode"] == "verify-full"


def test_primary_conninfo_includes_all_configured_parameters(tmp_path: Path) -> None:
    options = options_with(tmp_path, replication=FULL_CREDENTIALS)
    found = parse(upstream_conninfo(options, LEADER, server_version=NEW))
    assert found == {
        **FULL_CREDENTIALS.connection_parameters,
        "user": "rep",
        "passfile": str(options.pgpass),
        "host": "10.0.0.1",
        "port": "5433",
        "application_name": "pg2",
        "dbname": "postgres",
    }


@pytest.mark.parametrize(
    ("version", "missing"),
    [
        (OLD, {"gssencmode", "channel_binding", "sslpassword", "sslcrldir"}),
        (120000, {"channel_binding", "sslpassword", "sslcrldir", "sslnegotiation"}),
        (130000, {"sslcrldir", "sslnegotiation"}),
        (140000, {"sslnegotiation"}),
        (170000, set()),
    ],
)
def test_keywords_that_the_version_does_not_know_are_left_out(
    tmp_path: Path, version: int, missing: set[str]
) -> None:
    options = options_with(tmp_path, replication=FULL_CREDENTIALS)
    found = parse(upstream_conninfo(options, LEADER, server_version=version))
    assert not missing & found.keys()
    assert "sslcrl" in found
    assert "password" not in found
    assert "passfile" in found


def test_with_kerberos_no_password_is_mentioned(tmp_path: Path) -> None:
    options = options_with(
        tmp_path, replication=AccountCredentials("rep"), krbsrvname="pgsql"
    )
    found = parse(upstream_conninfo(options, LEADER, server_version=NEW))
    assert found["krbsrvname"] == "pgsql"
    assert not {"password", "passfile"} & found.keys()


def test_standby_disables_the_wal_sender_shutdown_timeout(
    tmp_path: Path,
) -> None:
    """Since PostgreSQL 19 a WAL sender may time out at shutdown, but a switchover needs
    all WAL.
    """
    short_timeout = {"wal_sender_shutdown_timeout": "5s"}
    options = options_with(tmp_path, parameters=short_timeout)
    found = parse(upstream_conninfo(options, LEADER, server_version=190000))
    assert found["options"] == "-c wal_sender_shutdown_timeout=-1"
    assert "options" not in parse(
        upstream_conninfo(options, LEADER, server_version=NEW)
    )


def test_ipv6_address_has_no_brackets(tmp_path: Path) -> None:
    upstream = LEADER.model_copy(update={"host": "[fd00::1]"})
    found = parse(
        upstream_conninfo(options_with(tmp_path), upstream, server_version=NEW)
    )
    assert found["host"] == "fd00::1"


def test_writable_host_is_selected_among_several_remote_hosts(
    tmp_path: Path,
) -> None:
    upstream = LEADER.model_copy(update={"host": "a,b", "member": None})
    found = parse(
        upstream_conninfo(options_with(tmp_path), upstream, server_version=OLD)
    )
    assert found["target_session_attrs"] == "read-write"


def test_superuser_is_the_default_rewind_user(tmp_path: Path) -> None:
    """RWD-11: pg_rewind uses the configured database, whatever the user name."""
    options = options_with(
        tmp_path, rewind=AccountCredentials(), database="maintenance"
    )
    dsn = upstream_dsn(options, LEADER, "rewind", libpq_version=NEW)
    assert parse(dsn)["user"] == options.superuser.username
    assert parse(dsn)["dbname"] == "maintenance"


def test_without_user_names_libpq_chooses(tmp_path: Path) -> None:
    options = options_with(tmp_path, superuser=AccountCredentials())
    assert "user" not in parse(local_dsn(options, libpq_version=NEW))
