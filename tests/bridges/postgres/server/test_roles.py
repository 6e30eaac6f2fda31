"""Tests for the roles of a new cluster and the statements that create them."""

import dataclasses
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.roles import (
    RoleDefinition,
    no_logging_options,
    quote_identifier,
    quote_literal,
    required_roles,
    reset_changed_passwords,
    role_statement,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import SUPERUSER, connect, options_for, sql
from tests.servers.postgres import postgres_major

PLAIN = options_for(Path("/nowhere"))


def names(
    options: PostgresOptions, version: int = 150000, **arguments: Any
) -> list[str]:
    arguments.setdefault("with_superuser", True)
    return [account.name for account in required_roles(options, version, **arguments)]


def test_each_role_is_created_once() -> None:
    assert names(PLAIN) == ["postgres", "replicator", "rewinder"]
    assert names(PLAIN, with_superuser=False) == ["replicator", "rewinder"]
    assert names(PLAIN, 100000) == [
        "postgres",
        "replicator",
    ]  # no rewind role before 11
    one = dataclasses.replace(PLAIN, rewind=SUPERUSER, replication=SUPERUSER)
    assert names(one) == ["postgres"]


def test_without_names_there_is_nothing_to_do() -> None:
    no_credentials = AccountCredentials()
    options = dataclasses.replace(
        PLAIN,
        superuser=no_credentials,
        replication=no_credentials,
        rewind=no_credentials,
    )
    assert names(options) == []


def test_legacy_bootstrap_users_are_created_with_their_options(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """docs/wire-contract.md 6.6: roles that the daemon creates itself are skipped."""
    users = {
        "app": {"password": "p", "options": ["createdb"]},
        "group": {"options": ["NOLOGIN"]},
        "postgres": {"password": "no"},
        "replicator": {"password": "no"},
    }
    options = dataclasses.replace(PLAIN, bootstrap={"users": users})
    accounts = list(required_roles(options, 150000, with_superuser=False))[2:]
    assert [role_statement(account, exists=False) for account in accounts] == [
        "CREATE ROLE \"app\" WITH createdb LOGIN PASSWORD 'p'",
        'CREATE ROLE "group" WITH NOLOGIN',
    ]
    assert "deprecated" in caplog.text


@pytest.mark.parametrize(
    "users", [["app"], {"app": "p"}, {"app": {"options": ["x; DROP ROLE y"]}}]
)
def test_invalid_bootstrap_users_are_rejected(users: object) -> None:
    options = dataclasses.replace(PLAIN, bootstrap={"users": users})
    with pytest.raises(OperationError, match=r"bootstrap\.users"):
        names(options)


def test_a_role_that_exists_is_altered() -> None:
    account = RoleDefinition('a"b', ("LOGIN",), "it's")
    assert role_statement(account, exists=True) == (
        "ALTER ROLE \"a\"\"b\" WITH LOGIN PASSWORD 'it''s'"
    )
    assert "it's" not in repr(account)


@pytest.mark.parametrize(
    ("version", "missing"),
    [(90300, {"sample"}), (120000, {"log_min_duration_sample"}), (150000, set())],
)
def test_session_gets_only_settings_that_the_version_supports(
    version: int, missing: set[str]
) -> None:
    found = no_logging_options(version)
    assert "-c log_statement=none" in found
    assert "-c pgaudit.log=none" in found
    assert not any(setting in found for setting in missing)


VALUES = st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"]))


@pytest.mark.server
def test_the_server_reads_what_was_quoted(primary: MemberHarness) -> None:
    """P-PG-03: this holds for any value of standard_conforming_strings."""
    session = connect(primary.options)

    @settings(database=None)  # the test runs as another user
    @given(VALUES)
    def holds(value: str) -> None:
        name = quote_identifier(f"x{value[:10]}")
        with session.cursor() as cursor:
            for conforming in ("on", "off") if postgres_major() < 19 else ("on",):
                cursor.execute(f"SET standard_conforming_strings TO {conforming}")
                cursor.execute(f"SELECT {quote_literal(value)} AS {name}")
                assert cursor.fetchone() == (value,)

    holds()
    session.close()


@pytest.mark.server
def test_password_is_kept_as_a_placeholder_but_never_reset_to_one(
    primary: MemberHarness,
) -> None:
    rewind = AccountCredentials("rewinder", "#FIXME")
    options = dataclasses.replace(primary.options, rewind=rewind)
    version, secrets = postgres_major() * 10000, "SELECT rolpassword FROM pg_authid"
    before = sql(options, secrets)
    with closing(CancelToken()) as cancel:
        with pytest.raises(OperationError, match="placeholder #FIXME"):
            reset_changed_passwords(options, version, cancel)
        assert sql(options, secrets) == before

        sql(
            options,
            "SET password_encryption = 'scram-sha-256'; "
            "ALTER ROLE rewinder PASSWORD '#FIXME'",
        )
        assert reset_changed_passwords(options, version, cancel) == []
