"""Tests for certificate authentication with an encrypted private key, on real servers."""

import dataclasses
import shutil
import subprocess
from pathlib import Path

import pytest

from regnal.bridges.postgres.options import AccountCredentials
from regnal.messages.postgres import (
    CheckClone,
    CloneChecked,
    ClonePostgres,
    DataDirectoryRemoved,
    OperationFailed,
    PostgresCloned,
    PostgresReloaded,
    PostgresStarted,
    PostgresStopped,
    ReloadPostgres,
    RemoveDataDirectory,
)
from tests.bridges.postgres.recorder import (
    STOP_FAST,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)
from tests.bridges.postgres.servers import REPLICATION, options_for
from tests.servers.postgres import postgres_major

pytestmark = [
    pytest.mark.server,
    pytest.mark.skipif(
        shutil.which("openssl") is None, reason="openssl is not installed"
    ),
]

PASSWORD = "secret-of-the-key"


def openssl(folder: Path, *arguments: str) -> None:
    subprocess.run(
        ["openssl", *arguments], cwd=folder, check=True, capture_output=True, timeout=60
    )


@pytest.fixture
def certificates(sandbox: Path) -> Path:
    """A directory with a CA, a server certificate, and a client certificate with an
    encrypted key for the replication user.
    """
    folder = sandbox / "certificates"
    folder.mkdir()
    openssl(
        folder, "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2",
        "-keyout", "ca.key", "-out", "ca.crt", "-subj", "/CN=authority",
    )  # fmt: skip
    for name, subject, protection in (
        ("server", "127.0.0.1", ("-nodes",)),
        ("client", REPLICATION.username, ("-passout", f"pass:{PASSWORD}")),
    ):
        openssl(
            folder, "req", "-newkey", "rsa:2048", *protection, "-keyout", f"{name}.key",
            "-out", f"{name}.csr", "-subj", f"/CN={subject}",
        )  # fmt: skip
        openssl(
            folder, "x509", "-req", "-in", f"{name}.csr", "-CA", "ca.crt",
            "-CAkey", "ca.key", "-CAcreateserial", "-days", "2", "-out", f"{name}.crt",
        )  # fmt: skip
        (folder / f"{name}.key").chmod(0o600)
    return folder


def assert_reinit_keeps_needed_certificates(
    replica: MemberHarness, check: CheckClone
) -> None:
    """pg_basebackup can use the files in the data directory, but a custom method cannot."""
    options = replica.options
    parameters = options.replication.connection_parameters

    def use_from_data_directory(method: str, *keywords: str, **changes: str) -> None:
        inside = {
            one: shutil.copy(parameters[one], options.data_dir) for one in keywords
        }
        account = dataclasses.replace(
            options.replication,
            connection_parameters={**parameters, **inside, **changes},
        )
        replica.bridge.reconfigure(
            dataclasses.replace(
                options, replication=account, create_replica_methods=(method,)
            )
        )

    keywords = ("sslrootcert", "sslcert", "sslkey")
    for keyword in keywords:
        use_from_data_directory("true", keyword)
        reason = replica.do(check, OperationFailed).reason
        assert f"replication.{keyword} names {options.data_dir}" in str(reason)
    use_from_data_directory("true", "sslrootcert", sslmode="require")
    replica.do(check, CloneChecked)

    use_from_data_directory("basebackup", *keywords)
    replica.do(STOP_FAST, PostgresStopped)
    replica.do(check, CloneChecked)
    replica.do(RemoveDataDirectory(move_aside=False), DataDirectoryRemoved)
    replica.do(ClonePostgres(source=check.source), PostgresCloned)


@pytest.mark.slow
def test_a_replica_authenticates_by_certificate(
    primary: MemberHarness, sandbox: Path, certificates: Path
) -> None:
    """SEC-01, SEC-02, SEC-05: this covers the base backup and streaming.

    Encrypted keys are not supported before PostgreSQL 13.
    """
    if postgres_major() < 13:
        openssl(
            certificates, "rsa", "-in", "client.key", "-passin", f"pass:{PASSWORD}",
            "-out", "client.key",
        )  # fmt: skip
    lines = (
        "local all all trust",
        "host all postgres 127.0.0.1/32 scram-sha-256",
        "hostssl replication replicator 127.0.0.1/32 cert",
    )
    changed = primary.with_parameters(
        ssl="on",
        ssl_ca_file=str(certificates / "ca.crt"),
        ssl_cert_file=str(certificates / "server.crt"),
        ssl_key_file=str(certificates / "server.key"),
    )
    primary.bridge.reconfigure(dataclasses.replace(changed, pg_hba=lines))
    primary.do(ReloadPostgres(), PostgresReloaded)
    credentials = AccountCredentials(
        REPLICATION.username,
        None,
        {
            "sslmode": "verify-ca",
            "sslrootcert": str(certificates / "ca.crt"),
            "sslcert": str(certificates / "client.crt"),
            "sslkey": str(certificates / "client.key"),
            "sslpassword": PASSWORD,
        },
    )
    options = options_for(sandbox, "pg2", replication=credentials)
    replica = MemberHarness(options)
    try:
        source = upstream_of(primary)
        replica.do(ClonePostgres(source=source), PostgresCloned)
        replica.do(start_standby(primary), PostgresStarted)
        replica.observe_until(is_streaming, "streamed")
        assert_reinit_keeps_needed_certificates(replica, CheckClone(source=source))
    finally:
        replica.close()
    for entry in replica.emitter.emitted:
        assert PASSWORD not in entry.message.model_dump_json()
