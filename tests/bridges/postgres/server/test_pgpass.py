"""The passfile."""

import dataclasses
import stat
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from regnal.bridges.postgres.server.pgpass import (
    PassfileEntry,
    needs_passfile,
    passfile_text,
    write_passfile,
)
from regnal.messages.postgres import Upstream
from tests.bridges.postgres.servers import options_for
from tests.servers.postgres import needs_postgres

LEADER = Upstream(member="pg1", host="10.0.0.1", port="5433", slot=None, is_leader=True)
NO_CREDENTIALS = AccountCredentials()


@pytest.fixture
def options(tmp_path: Path) -> PostgresOptions:
    return options_for(tmp_path, "pg2")


def fields_as_libpq_reads(line: str) -> list[str]:
    """Split a line as passwordFromFile does: a backslash escapes the next character."""
    fields, escaped = [""], False
    for character in line:
        if escaped or character not in "\\:":
            fields[-1] += character
            escaped = False
        elif character == "\\":
            escaped = True
        else:
            fields.append("")
    return fields


PRINTABLE = st.text(st.characters(exclude_categories=["Cs", "Cc"]), min_size=1)


@given(PRINTABLE, PRINTABLE)
def test_libpq_reads_back_what_was_written(user: str, password: str) -> None:
    text = passfile_text([PassfileEntry("h", "5432", user, password)])
    assert fields_as_libpq_reads(text.removesuffix("\n")) == [
        "h",
        "5432",
        "*",
        user,
        password,
    ]


def test_empty_fields_become_wildcards() -> None:
    assert passfile_text([PassfileEntry("", "", "", "p")]) == "*:*:*:*:p\n"


def test_a_socket_directory_gets_a_line_for_localhost() -> None:
    """P-PG-11: libpq looks up the default socket directory under that name."""
    text = passfile_text([PassfileEntry("/run/pg", "5432", "u", "p")])
    assert text == "/run/pg:5432:*:u:p\nlocalhost:5432:*:u:p\n"


def test_password_with_a_line_break_is_omitted() -> None:
    """SEC-05: the password must not inject another line."""
    assert passfile_text([PassfileEntry("h", "1", "u", "a\nh:1:*:root:b")]) == ""


def test_the_file_is_private_and_has_a_line_for_each_host(
    options: PostgresOptions,
) -> None:
    upstream = LEADER.model_copy(update={"host": "a,[::1]", "port": "1,2"})

    environment = write_passfile(options, upstream)

    assert environment == {"PGPASSFILE": str(options.pgpass)}
    assert stat.S_IMODE(options.pgpass.stat().st_mode) == 0o600
    lines = options.pgpass.read_text().splitlines()
    assert "a:1:*:replicator:secret-of-replicator" in lines
    assert r"\:\:1:2:*:replicator:secret-of-replicator" in lines
    assert r"\:\:1:2:*:rewinder:secret-of-rewinder" in lines

    changed = dataclasses.replace(
        options, replication=AccountCredentials("replicator", "new")
    )
    write_passfile(changed, upstream)
    assert "a:1:*:replicator:new" in options.pgpass.read_text().splitlines()


def test_without_passwords_there_is_no_file(options: PostgresOptions) -> None:
    options = dataclasses.replace(
        options,
        superuser=NO_CREDENTIALS,
        replication=NO_CREDENTIALS,
        rewind=NO_CREDENTIALS,
        pgpass=Path("/nowhere/pgpass"),
    )
    assert not needs_passfile(options)
    assert write_passfile(options, LEADER) == {}


@needs_postgres(13, "libpq has no sslpassword")
def test_key_password_is_passed_in_a_service_file(options: PostgresOptions) -> None:
    """SEC-02, SEC-05: libpq has no environment variable for sslpassword."""
    key = {"sslpassword": "kEy"}
    options = dataclasses.replace(
        options, replication=AccountCredentials("rep", None, connection_parameters=key)
    )

    environment = write_passfile(options, LEADER, "replication")

    service = Path(environment["PGSERVICEFILE"])
    assert service.read_text() == "[replication]\nsslpassword=kEy\n"
    assert stat.S_IMODE(service.stat().st_mode) == 0o600
    assert environment["PGSERVICE"] == "replication"
