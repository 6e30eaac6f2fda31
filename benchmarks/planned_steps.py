"""Measure the errors and the longest wait that PgBouncer clients see in each
switchover.

    python -m benchmarks.planned_steps --etcd /usr/bin/etcd --patroni VENV --rounds 50 --rolls 10

With `--rolls 0 --others 0`, only Regnal's switchovers through PgBouncer are measured.
The cluster has the settings of the sample configuration, which are quorum mode with early
takeover, unless `--synchronous-mode` is given.

`regnal pooler` controls PgBouncer for both products, but Patroni's daemons do not ask
it to pause clients. For comparison, clients also connect through HAProxy, and directly
with a connection string that lists all three members. Four clients keep their
connections open and verify every result. `pgbench` adds load through PgBouncer.
"""

import argparse
import contextlib
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import psycopg2
import yaml

from benchmarks.cluster import (
    USER,
    BenchmarkCluster,
    EtcdCluster,
    Product,
    wait_for,
)
from benchmarks.pgbench import under_pgbench
from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.demo.ports import free_ports
from tests.servers.haproxy import CONFIGURATION, HAPROXY

CLIENTS = 4
PAUSE = 0.005
"""Seconds between two transactions of a client."""

TARGET_WAIT = 1.0
"""Seconds that no client should have to wait in a switchover."""

PATH = f"{os.environ['PATH']}:/usr/sbin"
PGBOUNCER = shutil.which("pgbouncer", path=PATH)


class Client(threading.Thread):
    """A client that repeatedly increments its own row, and checks that the last
    acknowledged value is still there.
    """

    def __init__(self, dsn: str, number: int, stop_event: threading.Event) -> None:
        super().__init__(daemon=True)
        self._dsn, self._number, self._stop_event = dsn, number, stop_event
        self.errors: list[str] = []
        self.waits: list[tuple[float, float]] = []
        """The end time and duration of each transaction, including retries."""

    def run(self) -> None:
        session: Any = None
        value: int | None = None
        started = time.monotonic()
        while not self._stop_event.is_set():
            try:
                session = session or psycopg2.connect(self._dsn)
                with session, session.cursor() as cursor:
                    parameters = (self._number,)
                    cursor.execute(
                        "SELECT value FROM counted WHERE id = %s", parameters
                    )
                    found = cursor.fetchone()[0]
                    if value is not None and found != value:
                        self.errors.append(
                            f"{value} was acknowledged, but the row contains {found}"
                        )
                    change = "UPDATE counted SET value = value + 1 WHERE id = %s"
                    cursor.execute(change, parameters)
                value = found + 1
            except psycopg2.Error as error:
                self.errors.append(str(error).split("\n")[0])
                session, value = None, None
                time.sleep(0.02)
                continue
            now = time.monotonic()
            self.waits.append((now, now - started))
            time.sleep(PAUSE)
            started = time.monotonic()


@contextlib.contextmanager
def run_pgbouncer(members: BenchmarkCluster, etcd: EtcdCluster) -> Iterator[str]:
    """Start a PgBouncer that `regnal pooler` controls, and yield its connection string."""
    assert PGBOUNCER is not None, "pgbouncer is not installed"
    (port,) = free_ports(1)
    folder = members.directory / "pooler"
    folder.mkdir()
    dsn = f"host=127.0.0.1 port={port} user=postgres"
    (folder / "users").write_text('"postgres" "secret"\n')
    (folder / "pgbouncer.ini").write_text(
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        f"auth_type = trust\nauth_file = {folder}/users\nadmin_users = postgres\n"
        f"pool_mode = transaction\nlogfile = {folder}/log\n%include {folder}/app.ini\n"
    )
    member_config = yaml.safe_load(members.config(0).read_text())
    document = {
        "scope": member_config["scope"],
        "etcd3": {"hosts": etcd.hosts},
        "pooler": {
            "console": f"{dsn} dbname=pgbouncer",
            "include": f"{folder}/app.ini",
            "databases": {"app": {"dbname": "postgres"}},
        },
    }
    (folder / "pooler.yml").write_text(yaml.safe_dump(document))
    if USER is not None:
        for path in (folder, *folder.iterdir()):
            os.chown(path, USER.pw_uid, USER.pw_gid)
    regnal = Path(sys.executable).parent / "regnal"
    with (folder / "output").open("wb") as output, contextlib.ExitStack() as cleanup:
        for command in (
            [regnal, "pooler", "-c", folder / "pooler.yml"],
            [PGBOUNCER, "-q", folder / "pgbouncer.ini"],
        ):
            process = subprocess.Popen(
                command,
                stdout=output,
                stderr=output,
                user=USER.pw_uid if USER else None,
                group=USER.pw_gid if USER else None,
                extra_groups=[] if USER else None,
            )
            cleanup.callback(process.wait)
            cleanup.callback(process.terminate)
            wait_for("the PgBouncer include file", 30, (folder / "app.ini").exists)
        time.sleep(3)  # the agent polls every second, then registers
        yield f"{dsn} dbname=app"


def configure_haproxy(members: BenchmarkCluster, port: int) -> str:
    """Return the shipped configuration for these members, with the primary on `port`."""
    replicas, statistics_port, role = free_ports(3)
    text = (
        CONFIGURATION.read_text()
        .replace("*:5000", f"127.0.0.1:{port}")
        .replace("*:5001", f"127.0.0.1:{replicas}")
        .replace(":7000", f":{statistics_port}")
        .replace(":7001", f":{role}")
        .replace("port 7001", f"port {role}")
    )
    ports = list(zip(members.postgres_ports, members.rest_ports, strict=True))

    def localize(section: str) -> str:
        for number, (postgres, rest) in enumerate(ports, 1):
            # The checks of `listen primary` go to HAProxy itself.
            check = "" if section.startswith("listen primary") else f" port {rest}"
            address = f"127.0.0.1:{postgres}{check}"
            section = section.replace(f"member{number}:5432", address)
        return section

    return "\n\n".join(map(localize, text.split("\n\n")))


@contextlib.contextmanager
def run_haproxy(members: BenchmarkCluster) -> Iterator[str]:
    """Start an HAProxy that finds the primary by REST health checks, and yield its
    connection string.
    """
    assert HAPROXY is not None, "haproxy is not installed"
    (port,) = free_ports(1)
    file = members.directory / "haproxy.cfg"
    file.write_text(configure_haproxy(members, port))
    process = subprocess.Popen([HAPROXY, "-q", "-db", "-f", file])
    dsn = f"host=127.0.0.1 port={port} user=postgres password=secret dbname=postgres"

    def is_routing_to_primary() -> bool:
        """Return True if HAProxy routes only to the primary. It treats a server as
        healthy until its first check has failed.
        """
        try:
            for _ in range(2 * len(members.postgres_ports)):
                psycopg2.connect(dsn, target_session_attrs="read-write").close()
        except psycopg2.OperationalError:
            return False
        return True

    try:
        wait_for("HAProxy", 30, is_routing_to_primary)
        yield dsn
    finally:
        process.terminate()
        process.wait()


def measure_steps(
    members: BenchmarkCluster, dsn: str, rounds: int, step: Callable[[], object]
) -> tuple[list[float], Counter[str]]:
    """Run `step` `rounds` times under client load. Return the longest wait of each
    round, and how often each error occurred.
    """
    with (
        contextlib.closing(psycopg2.connect(dsn)) as session,
        session,
        session.cursor() as cursor,
    ):
        cursor.execute("CREATE TABLE IF NOT EXISTS counted (id int, value int)")
        cursor.execute("TRUNCATE counted")
        rows = "INSERT INTO counted SELECT i, 0 FROM generate_series(1, %s) i"
        cursor.execute(rows, (CLIENTS,))
    stop_event = threading.Event()
    clients = [Client(dsn, number + 1, stop_event) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    longest = []
    for _ in range(rounds):
        time.sleep(2)
        since = time.monotonic()
        step()
        wait_for("health", 90, members.is_complete)
        wait_for(
            "all clients", 90, partial(have_committed_since, clients, time.monotonic())
        )
        waits = [
            duration for one in clients for at, duration in one.waits if at >= since
        ]
        longest.append(max(waits))
    stop_event.set()
    for client in clients:
        client.join()
    return longest, Counter(error for client in clients for error in client.errors)


def have_committed_since(clients: list[Client], since: float) -> bool:
    return all(one.waits and one.waits[-1][0] > since for one in clients)


def switch_over(members: BenchmarkCluster) -> None:
    """Perform a switchover. A rejected request is repeated, so that it is not counted as
    a switchover without a wait.
    """
    former = members.leader()

    def has_switched() -> bool:
        if members.leader() == former:
            members.switchover()
        return members.leader() not in (None, former)

    wait_for("a switchover", 90, has_switched)


def rolling_restart(members: BenchmarkCluster) -> None:
    """Perform a rolling restart of all members."""
    command = [*members.product.ctl, "-c", members.config(0), "roll", "restart"]
    subprocess.run([*command, "--force"], stdout=subprocess.DEVNULL, check=True)


def report(label: str, longest: list[float], errors: Counter[str]) -> None:
    median = statistics.median(longest)
    slow_count = sum(wait > TARGET_WAIT for wait in longest)
    print(
        f"{label:44} longest wait: median {median:.2f} s, at most {max(longest):.2f} s;"
        f" {errors.total()} errors in {len(longest)} steps"
    )
    waits = " ".join(f"{wait:.2f}" for wait in sorted(longest))
    print(f"    {slow_count} over {TARGET_WAIT:g} s; sorted: {waits}", flush=True)
    for error, count in errors.most_common(3):
        print(f"    {count} times: {error}", flush=True)


def measure_pgbouncer(
    members: BenchmarkCluster, etcd: EtcdCluster, rounds: int, rolls: int
) -> None:
    with run_pgbouncer(members, etcd) as dsn, under_pgbench(dsn):
        found = measure_steps(members, dsn, rounds, partial(switch_over, members))
        report(f"{members.product.name}, PgBouncer with regnal pooler", *found)
        if rolls:
            restart_all = partial(rolling_restart, members)
            found = measure_steps(members, dsn, rolls, restart_all)
            report("regnalctl roll restart, with PgBouncer", *found)


def measure_other_routes(members: BenchmarkCluster, rounds: int) -> None:
    name, step = members.product.name, partial(switch_over, members)
    with run_haproxy(members) as dsn:
        report(f"{name}, HAProxy", *measure_steps(members, dsn, rounds, step))
    ports = ",".join(map(str, members.postgres_ports))
    direct = (
        f"host=127.0.0.1,127.0.0.1,127.0.0.1 port={ports} user=postgres "
        "password=secret dbname=postgres target_session_attrs=read-write"
    )
    found = measure_steps(members, direct, rounds, step)
    report(f"{name}, a connection string with all hosts", *found)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--etcd", type=Path, required=True, help="path to the etcd executable"
    )
    parser.add_argument(
        "--patroni", type=Path, help="virtual environment in which Patroni is installed"
    )
    parser.add_argument(
        "--rounds", type=int, default=10, help="switchovers of Regnal with PgBouncer"
    )
    parser.add_argument("--rolls", type=int, default=2)
    parser.add_argument(
        "--others", type=int, default=10, help="switchovers of each other setup"
    )
    parser.add_argument("--synchronous-mode", choices=("quorum", "on", "off"))
    args = parser.parse_args()
    mode = args.synchronous_mode
    settings = {"synchronous_mode": mode} if mode else RECOMMENDED_SETTINGS
    folders = {"regnal": Path(sys.executable).parent}
    if args.patroni and args.others:
        folders["patroni"] = args.patroni.absolute() / "bin"
    with tempfile.TemporaryDirectory() as directory:
        etcd = EtcdCluster(Path(directory), args.etcd)
        try:
            for name, folder in folders.items():
                ctl = (str(folder / "regnalctl"),)
                product = Product(name, (str(folder / name),), ctl)
                members = BenchmarkCluster(
                    product, etcd.amend, product.name, **settings
                )
                try:
                    members.start_missing()
                    wait_for("three members", 90, members.is_complete)
                    if name == "regnal":
                        measure_pgbouncer(members, etcd, args.rounds, args.rolls)
                    else:
                        measure_pgbouncer(members, etcd, args.others, rolls=0)
                    if args.others:
                        measure_other_routes(members, args.others)
                finally:
                    members.stop()
        finally:
            etcd.stop()


if __name__ == "__main__":
    main()
