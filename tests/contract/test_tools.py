"""Tools that are used with Patroni work unchanged with Regnal.

HAProxy and PgBouncer use the settings from Patroni's documentation; only the addresses
differ.
"""

import contextlib
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import psycopg2
import pytest

from regnal.demo.binaries import unprivileged_user
from regnal.demo.ports import free_ports
from tests.contract.comparison import assert_eventually_equal, normalize
from tests.contract.product import NAMES, ProductCluster, wait

pytestmark = pytest.mark.server

CHECK = Path(sys.executable).with_name("check_patroni")
SEARCH_PATH = "/usr/sbin:/usr/bin:/usr/local/sbin:/usr/local/bin"
HAPROXY = shutil.which("haproxy", path=SEARCH_PATH)
PGBOUNCER = shutil.which("pgbouncer", path=SEARCH_PATH)

SERVICES = (
    ("node_is_alive", 0, 0),
    ("node_is_primary", 0, 2),
    ("node_is_leader", 0, 2),
    ("node_is_leader --is-standby-leader", 2, 2),
    ("node_is_replica", 2, 0),
    ("node_is_replica --max-lag 1MB", 2, 0),
    ("node_is_replica --is-sync", 2, 2),
    ("node_is_replica --is-async", 2, 0),
    ("node_is_pending_restart", 0, 0),
    ("node_tl_has_changed --timeline 99", 2, 2),
    ("node_patroni_version --patroni-version 4.1.6", 0, 0),
    ("node_patroni_version --patroni-version 1.0", 2, 2),
    ("cluster_has_leader", 0, 0),
    ("cluster_has_replica -w 1: -c 1:", 0, 0),
    ("cluster_has_replica --sync-warning 1:", 1, 1),
    ("cluster_node_count -w 2: --healthy-critical 2:", 0, 0),
    ("cluster_node_count -c 3:", 2, 2),
    ("cluster_config_has_changed --hash nonsense", 2, 2),
    ("cluster_is_in_maintenance", 0, 0),
    ("cluster_has_scheduled_action", 0, 0),
)
"""check_patroni arguments, and the exit status for the leader `a` and the replica `b`.
"""


@pytest.mark.slow_cases
@pytest.mark.skipif(not CHECK.exists(), reason="check_patroni: `make venv` installs it")
@pytest.mark.parametrize(("service", "leader", "replica"), SERVICES)
def test_check_patroni_reports_the_same_for_both_products(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    service: str,
    leader: int,
    replica: int,
) -> None:
    def send_request(member: str, status: int) -> tuple[object, object]:
        """Retried, because the output contains the lag and PostgreSQL writes WAL on its
        own.
        """
        regnal_result, patroni_result = (
            check(side, member, service) for side in (regnal_cluster, patroni_cluster)
        )
        return (regnal_result[0], regnal_result), (status, patroni_result)

    for member, status in zip(NAMES, (leader, replica), strict=True):
        assert_eventually_equal(partial(send_request, member, status), member)


def check(side: ProductCluster, member: str, service: str) -> tuple[int, str]:
    url = f"http://127.0.0.1:{side.members[member].rest_port}"
    done = subprocess.run(
        [CHECK, "-e", url, "--timeout", "60", *service.split()],
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, normalize(done.stdout + done.stderr)


HAPROXY_HEADER = """
global
    maxconn 100

defaults
    log global
    mode tcp
    retries 2
    timeout client 30m
    timeout connect 4s
    timeout server 30m
    timeout check 5s
"""
HAPROXY_LISTENER = """
listen {name}
    bind 127.0.0.1:{port}
    option httpchk {check}
    http-check expect status 200
    default-server inter 3s fall 3 rise 2 on-marked-down shutdown-sessions
"""
PGBOUNCER_CONFIG = """
[databases]
* = host=127.0.0.1 port={postgres}

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {folder}/userlist.txt
pool_mode = session
server_reset_query = DISCARD ALL
max_client_conn = 100
"""


@pytest.mark.slow
@pytest.mark.skipif(HAPROXY is None, reason="haproxy is not installed")
def test_haproxy_follows_the_roles(regnal_cluster: ProductCluster) -> None:
    """REST-02, REST-05, REST-30: also with a bare `option httpchk`."""
    with balancer(
        regnal_cluster,
        {name: member.postgres_port for name, member in member_items(regnal_cluster)},
    ) as (
        plain_port,
        primary,
        replicas,
    ):
        for leader, other in (NAMES, NAMES[::-1]):
            wait(
                "the primary",
                lambda leader=leader: member_behind(regnal_cluster, primary) == leader,
            )
            wait(
                "by /",
                lambda leader=leader: (
                    member_behind(regnal_cluster, plain_port) == leader
                ),
            )
            wait(
                "the replica",
                lambda other=other: member_behind(regnal_cluster, replicas) == other,
            )
            switch_over(regnal_cluster, leader, other)


@pytest.mark.slow
@pytest.mark.skipif(
    HAPROXY is None or PGBOUNCER is None, reason="haproxy or pgbouncer is not installed"
)
def test_pgbouncer_on_each_member_follows_the_roles(
    regnal_cluster: ProductCluster,
) -> None:
    """CFG: HAProxy routes clients to each member's `proxy_address`."""
    with contextlib.ExitStack() as stack:
        for _, member in member_items(regnal_cluster):
            stack.enter_context(
                pool(member.home / "pool", member.postgres_port, member.pool_port)
            )
        ports = {
            name: member.pool_port for name, member in member_items(regnal_cluster)
        }
        _, primary, replicas = stack.enter_context(balancer(regnal_cluster, ports))
        for leader, other in (NAMES, NAMES[::-1]):
            wait(
                "the primary",
                lambda leader=leader: member_behind(regnal_cluster, primary) == leader,
            )
            wait(
                "the replica",
                lambda other=other: member_behind(regnal_cluster, replicas) == other,
            )
            switch_over(regnal_cluster, leader, other)


def member_items(side: ProductCluster) -> list[tuple[str, object]]:
    return list(side.members.items())


@contextlib.contextmanager
def balancer(
    side: ProductCluster, servers: dict[str, int]
) -> Iterator[tuple[int, int, int]]:
    """Run HAProxy in front of these ports.

    Yields its ports for the primary (default check), the primary (`/primary`) and the
    replicas.
    """
    ports = free_ports(3)
    checks = ("", "OPTIONS /primary", "OPTIONS /replica")
    text = HAPROXY_HEADER
    for number, (port, health_check) in enumerate(zip(ports, checks, strict=True)):
        text += HAPROXY_LISTENER.format(
            name=f"postgres{number}", port=port, check=health_check
        )
        for name, server in servers.items():
            rest = side.members[name].rest_port
            text += (
                f"    server {name} 127.0.0.1:{server} maxconn 100 check port {rest}\n"
            )
    file = side.directory / "haproxy.cfg"
    file.write_text(text)
    with program(HAPROXY, "-db", "-f", file):
        yield ports[0], ports[1], ports[2]


@contextlib.contextmanager
def pool(folder: Path, postgres: int, port: int) -> Iterator[None]:
    folder.mkdir(exist_ok=True)
    (folder / "userlist.txt").write_text('"postgres" "secret"\n')
    file = folder / "pgbouncer.ini"
    file.write_text(
        PGBOUNCER_CONFIG.format(postgres=postgres, port=port, folder=folder)
    )
    unprivileged_user().chown_tree(folder)
    with program(PGBOUNCER, "-q", file):
        yield


@contextlib.contextmanager
def program(*command: object) -> Iterator[None]:
    """Run a command as the PostgreSQL user for the duration of the block."""
    user = unprivileged_user()
    process = subprocess.Popen(
        [str(part) for part in command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        user=user.uid,
        group=user.gid,
        extra_groups=None if user.uid is None else [],
    )
    try:
        yield
    finally:
        process.kill()
        process.wait()


def member_behind(side: ProductCluster, port: int) -> str | None:
    """Return the member whose PostgreSQL responds on this port, or None."""
    with contextlib.suppress(psycopg2.Error):
        connection = psycopg2.connect(
            f"host=127.0.0.1 port={port} user=postgres password=secret "
            "dbname=postgres connect_timeout=5"
        )
        with contextlib.closing(connection), connection.cursor() as cursor:
            cursor.execute("SELECT inet_server_port()")
            found = cursor.fetchone()
            return {p.postgres_port: n for n, p in side.members.items()}[found[0]]
    return None


def switch_over(side: ProductCluster, leader: str, other: str) -> None:
    done = side.ctl("switchover", "--leader", leader, "--candidate", other, "--force")
    assert done.returncode == 0, done.stderr
    side.wait_until_healthy(other)
