"""`postgresql.pg_hosts` selects the certificates of PostgreSQL 19 and later."""

import dataclasses
import json
import shutil
import socket
import ssl
import struct
from pathlib import Path

import pytest

from regnal.bridges.postgres.options import PostgresOptions, RoleSettings
from regnal.bridges.postgres.pgdata.authentication_files import (
    HEADER,
    configuration_errors,
)
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments
from regnal.bridges.postgres.pgdata.hosts_file import files_of_hosts
from regnal.bridges.postgres.provision.tls_files import find_tls_files
from regnal.bridges.postgres.restore.referenced_files import referenced_entries
from regnal.messages.masking import SecretMask
from regnal.messages.postgres import PostgresStarted
from tests.bridges.postgres.pgdata.test_authentication_files import stopped, write
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory
from tests.bridges.postgres.servers import options_for
from tests.servers.certificates import create_ca
from tests.servers.postgres import needs_postgres, postgres_major
from tests.waiting import TIMEOUT

__all__ = ["stopped"]

pytestmark = pytest.mark.server

from_19 = needs_postgres(19, "pg_hosts.conf")

VALID = "db.example db.crt db.key"
SSL_REQUEST = struct.pack("!ii", 8, 80877103)


def hosts(options: PostgresOptions) -> Path:
    return options.config_dir / "pg_hosts.conf"


def settings(options: PostgresOptions) -> dict[str, str]:
    return dict(parse_assignments((options.config_dir / "postgresql.conf").read_text()))


def presented_certificate(options: PostgresOptions, name: str) -> str:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with socket.create_connection(("127.0.0.1", int(options.port)), TIMEOUT) as plain:
        plain.sendall(SSL_REQUEST)
        assert plain.recv(1) == b"S"
        with context.wrap_socket(plain, server_hostname=name) as client:
            return ssl.DER_cert_to_PEM_cert(client.getpeercert(binary_form=True) or b"")


@from_19
def test_server_presents_the_certificate_of_the_requested_host(
    new_member: MemberFactory, sandbox: Path
) -> None:
    member = new_member.make(
        parameters={"ssl": "on", "ssl_sni": "on"},
        pg_hosts=("one.example one.crt one.key", "* other.crt other.key"),
    )
    data, signer = member.options.data_dir, create_ca(sandbox)
    for file in (*signer.issue("one"), *signer.issue("other")):
        Path(shutil.copy(file, data)).chmod(0o600)
    member.do(START_PRIMARY, PostgresStarted)
    for name in ("one", "other"):
        found = presented_certificate(member.options, f"{name}.example")
        assert found == (data / f"{name}.crt").read_text()


@from_19
@pytest.mark.parametrize(
    "line", ["db.example", "db.example a b c d maybe", "include absent"]
)
def test_invalid_line_leaves_the_previous_file(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture, line: str
) -> None:
    write(stopped, pg_hosts=(VALID,))
    assert "Cannot install" not in caplog.text
    write(stopped, pg_hosts=(VALID, line))
    assert hosts(stopped).read_text() == f"{HEADER}{VALID}\n"
    assert "Cannot install postgresql.pg_hosts" in caplog.text
    ((option, error),) = configuration_errors(
        dataclasses.replace(stopped, pg_hosts=(line,))
    )
    assert option == "postgresql.pg_hosts"
    assert error.endswith(line)


@from_19
def test_list_of_the_role_replaces_the_general_one(stopped: PostgresOptions) -> None:
    primary = RoleSettings({}, None, None, pg_hosts=(VALID,))
    write(stopped, pg_hosts=("* a b",), by_role={"primary": primary})
    assert hosts(stopped).read_text() == f"{HEADER}{VALID}\n"
    assert settings(stopped)["hosts_file"] == str(hosts(stopped))


@from_19
def test_file_is_not_written_without_a_list_or_for_another_path(
    stopped: PostgresOptions,
) -> None:
    write(stopped)
    assert "hosts_file" not in settings(stopped)
    write(stopped, pg_hosts=(VALID,), parameters={"hosts_file": "/etc/pg_hosts.conf"})
    assert settings(stopped)["hosts_file"] == "/etc/pg_hosts.conf"
    assert not hosts(stopped).exists()


@pytest.mark.skipif(postgres_major() >= 19, reason="applies up to PostgreSQL 18")
def test_list_is_ignored_with_a_warning_before_19(
    stopped: PostgresOptions, caplog: pytest.LogCaptureFixture
) -> None:
    write(stopped, pg_hosts=(VALID,))
    assert not hosts(stopped).exists()
    assert "hosts_file" not in settings(stopped)
    assert (
        "postgresql.pg_hosts is ignored, because it requires PostgreSQL 19"
        in caplog.text
    )


def test_certificates_of_the_hosts_are_kept_in_a_rewind(sandbox: Path) -> None:
    options = options_for(sandbox, pg_hosts=('* "a b.crt" a.key # unused',))
    options.data_dir.mkdir(exist_ok=True)
    hosts(options).write_text("db.example db.crt db.key ca.crt\n")
    kept = {"a b.crt", "a.key", "db.crt", "db.key", "ca.crt"}
    for name in (*kept, "unused"):
        (options.data_dir / name).touch()
    assert find_tls_files(options) == set(map(Path, kept))


def test_certificates_of_the_hosts_are_kept_in_a_restore(tmp_path: Path) -> None:
    (tmp_path / "pg_hosts.conf").write_text(f"{VALID}\n")
    for name in ("db.crt", "db.key", "unused"):
        (tmp_path / name).touch()
    found = referenced_entries(tmp_path, tmp_path / "postgresql.conf")
    assert {entry.name for entry in found} == {"pg_hosts.conf", "db.crt", "db.key"}


@pytest.mark.parametrize("key", ["db.key", "/etc/db.pem"])
def test_passphrase_command_is_masked(key: str) -> None:
    line = f'db.example, www.example db.crt {key} "" "echo hunter2" on'
    document = json.dumps({"postgresql": {"pg_hosts": [line, VALID]}})
    masked = SecretMask(b"salt").mask_text(document)
    assert "hunter2" not in masked
    assert VALID in masked


def test_a_list_of_host_names_is_one_field():
    line = "a.example, b.example a.crt a.key"
    assert list(files_of_hosts([line])) == ["a.crt", "a.key"]
