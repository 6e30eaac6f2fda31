"""`regnal generate-config` brings a manually managed server under Regnal's control
(P-CFG-04).
"""

import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg2
import pytest
import yaml
from click.testing import CliRunner

from regnal.cli.generate import generate_config_command
from tests.bridges.postgres.conftest import sandbox, template  # noqa: F401
from tests.bridges.postgres.servers import BIN_DIR, REPLICATION, SUPERUSER
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT, wait_for

REGNAL = str(Path(sys.executable).parent / "regnal")

MANUAL_SETTINGS = """
listen_addresses = '127.0.0.1'
port = {port}
unix_socket_directories = '{folder}'
shared_buffers = 16MB
work_mem = '8MB'
search_path = '"$user", public, "Büro"'
max_connections = 60
my.setting = 'it''s mine'
"""
HBA = "local all all trust\nhost all all 127.0.0.1/32 scram-sha-256  # people\n"


@pytest.fixture
def server(sandbox: Path, template: Path) -> Iterator[dict[str, Any]]:  # noqa: F811
    """Yield the port and data directory of a server started with pg_ctl."""
    data = sandbox / "data"
    subprocess.run(["cp", "-a", str(template), str(data)], check=True)
    port = str(free_port())
    with (data / "postgresql.conf").open("a", encoding="utf-8") as conf:
        conf.write(MANUAL_SETTINGS.format(port=port, folder=sandbox))
    (data / "pg_hba.conf").write_text(HBA)
    log = str(sandbox / "log")
    pg_ctl = [str(BIN_DIR / "pg_ctl"), "-D", str(data)]
    subprocess.run([*pg_ctl, "-w", "-l", log, "start"], check=True, capture_output=True)
    yield {"port": port, "data": data}
    if (data / "postmaster.pid").exists():
        subprocess.run([*pg_ctl, "-m", "fast", "stop"], check=True, capture_output=True)


def dsn_of(server: dict[str, Any]) -> str:
    return (
        f"host=127.0.0.1 port={server['port']} user={SUPERUSER.username} "
        f"password={SUPERUSER.password} dbname=postgres sslmode=disable"
    )


@pytest.mark.slow
@pytest.mark.server
def test_configuration_contains_the_running_servers_settings(
    server: dict[str, Any],
) -> None:
    result = CliRunner().invoke(generate_config_command, ["--dsn", dsn_of(server)])
    assert result.exit_code == 0, result.output
    document = yaml.safe_load(result.stdout)
    postgresql = document["postgresql"]
    assert postgresql["listen"] == f"127.0.0.1:{server['port']}"
    assert postgresql["connect_address"] == f"127.0.0.1:{server['port']}"
    assert postgresql["data_dir"] == str(server["data"])
    assert postgresql["bin_dir"] == str(BIN_DIR)
    assert postgresql["authentication"]["superuser"] == {
        "username": SUPERUSER.username,
        "password": SUPERUSER.password,
        "sslmode": "disable",
    }
    assert postgresql["authentication"]["replication"] == {
        "username": "replicator",
        "password": "#FIXME",
    }
    assert len(document["restapi"]["authentication"]["password"]) >= 32
    assert postgresql["pg_hba"][0] == "local all all trust"
    parameters = postgresql["parameters"]
    assert parameters["work_mem"] == "8MB"
    assert parameters["search_path"] == '"$user", public, "Büro"'
    assert parameters["my.setting"] == "it's mine"
    shared = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
    assert shared["max_connections"] == "60"
    assert "max_connections" not in parameters
    assert "port" not in parameters


@contextmanager
def daemon(file: Path) -> Iterator[None]:
    with (file.parent / "daemon.log").open("wb") as log:
        process = subprocess.Popen([REGNAL, str(file)], stdout=log, stderr=log)
    try:
        yield
    finally:
        process.terminate()
        process.wait(timeout=TIMEOUT)


@pytest.mark.slow
@needs_etcd
@pytest.mark.server
def test_the_configuration_is_valid_and_takes_the_server_over(
    server: dict[str, Any],
    sandbox: Path,  # noqa: F811
) -> None:
    api = f"127.0.0.1:{free_port()}"
    file = sandbox / "made.yml"
    with EtcdCluster(sandbox, size=1) as etcd:
        variables = {
            "PATRONI_SCOPE": "mine",
            "PATRONI_NAME": "m1",
            "PATRONI_ETCD3_HOST": etcd.hosts[0],
            "PATRONI_RESTAPI_LISTEN": api,
            "PATRONI_RESTAPI_CONNECT_ADDRESS": api,
            "PATRONI_POSTGRESQL_PGPASS": str(sandbox / "pgpass"),
            "PATRONI_REPLICATION_PASSWORD": str(REPLICATION.password),
        }
        arguments = ["--dsn", dsn_of(server), str(file)]
        generated = CliRunner().invoke(
            generate_config_command, arguments, env=variables
        )
        assert generated.exit_code == 0, generated.output
        checked = subprocess.run(
            [REGNAL, "--validate-config", "--ignore-listen-port", str(file)],
            capture_output=True,
            text=True,
            check=False,
        )
        assert checked.returncode == 0, checked.stderr
        with daemon(file):
            wait_for("the daemon to manage the primary", lambda: is_primary(api))
            with psycopg2.connect(dsn_of(server)) as connection:
                cursor = connection.cursor()
                cursor.execute("SHOW search_path")
                assert cursor.fetchone() == ('"$user", public, "Büro"',)


def is_primary(api: str) -> bool:
    try:
        with urllib.request.urlopen(f"http://{api}/primary", timeout=5) as response:
            return bool(response.status == 200)
    except OSError:
        return False


def test_unreachable_server_is_reported_in_one_line(tmp_path: Path) -> None:
    file = tmp_path / "made.yml"
    dsn = f"host=127.0.0.1 port={free_port()} user=postgres"
    result = CliRunner().invoke(generate_config_command, ["--dsn", dsn, str(file)])
    assert result.exit_code == 1
    assert "onnection refused" in result.stderr
    assert len(result.stderr.splitlines()) == 1
    assert not file.exists()


def test_invalid_dsn_is_rejected() -> None:
    result = CliRunner().invoke(generate_config_command, ["--dsn", "host=a b"])
    assert result.exit_code == 1
    assert result.stderr.startswith("Error: ")


@pytest.mark.parametrize(
    "dsn",
    [
        "password=my hunter2",
        "postgresql+psycopg2://u:hunter2@127.0.0.1/db",
        "postgresql://u:hunter2%@127.0.0.1/db",
        "postgresql://u:my@hunter2@127.0.0.1/db",
        "postgresql://127.0.0.1:hunter2/x@127.0.0.1/db",
        "host=127.0.0.1;password=hunter2",
        "port=1;password=hunter2",
    ],
)
def test_malformed_dsn_is_not_quoted(dsn: str) -> None:
    unused = {"PGHOSTADDR": "127.0.0.1", "PGPORT": str(free_port())}
    result = CliRunner().invoke(generate_config_command, ["--dsn", dsn], env=unused)
    assert result.exit_code == 1
    assert "hunter2" not in result.output
    assert "--dsn is not a valid connection string" in result.stderr
