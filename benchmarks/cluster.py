"""A three-member cluster of Regnal or Patroni on a three-node etcd, for benchmarks."""

import contextlib
import json
import os
import pwd
import signal
import subprocess
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil
import psycopg2
import urllib3
import yaml

from regnal.demo.binaries import postgres_directory
from regnal.demo.ports import free_ports
from regnal.demo.writer import DemoWriter

USER = pwd.getpwnam("postgres") if os.geteuid() == 0 else None
HTTP = urllib3.PoolManager(retries=False, timeout=3.0)
POSTGRES_PARAMETERS = {"max_connections": 50, "shared_buffers": "32MB"}


@dataclass(frozen=True)
class Product:
    name: str
    daemon: tuple[str, ...]
    ctl: tuple[str, ...]
    environment: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Timings:
    name: str
    ttl: int
    loop_wait: int
    retry_timeout: int


DEFAULT_TIMINGS = Timings("default", 30, 10, 10)
LOWEST_TIMINGS = Timings("lowest", 20, 1, 3)


class EtcdCluster:
    """A real three-node etcd cluster on the loopback interface."""

    def __init__(self, directory: Path, program: Path) -> None:
        clients, peers = free_ports(3), free_ports(3)
        self.hosts = [f"127.0.0.1:{port}" for port in clients]
        cluster = ",".join(f"e{i}=http://127.0.0.1:{p}" for i, p in enumerate(peers))
        self._processes = [
            subprocess.Popen(
                [
                    program,
                    f"--name=e{i}",
                    f"--data-dir={directory}/e{i}",
                    f"--listen-client-urls=http://127.0.0.1:{clients[i]}",
                    f"--advertise-client-urls=http://127.0.0.1:{clients[i]}",
                    f"--listen-peer-urls=http://127.0.0.1:{peers[i]}",
                    f"--initial-advertise-peer-urls=http://127.0.0.1:{peers[i]}",
                    f"--initial-cluster={cluster}",
                ],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
            for i in range(3)
        ]
        wait_for("etcd", 20, self._is_healthy)

    def stop(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()

    def _is_healthy(self) -> bool:
        with contextlib.suppress(urllib3.exceptions.HTTPError):
            response = HTTP.request("GET", f"http://{self.hosts[0]}/health")
            return b"true" in response.data
        return False


class Servers(ABC):
    """Three PostgreSQL servers whose outages a benchmark measures."""

    product: Product
    postgres_ports: Sequence[int]

    @abstractmethod
    def leader(self) -> int | None:
        """Return the number of the primary, or None if there is none."""

    @abstractmethod
    def is_complete(self) -> bool: ...

    @abstractmethod
    def switchover(self) -> None: ...

    @abstractmethod
    def kill_postmaster(self) -> None: ...

    @contextlib.contextmanager
    def writing(self) -> Iterator[DemoWriter]:
        """Run a client that commits rows, and drop its table afterward."""
        hosts = ",".join(["127.0.0.1"] * 3)
        ports = ",".join(map(str, self.postgres_ports))
        dsn = (
            f"host={hosts} port={ports} user=postgres password=secret dbname=postgres "
            "target_session_attrs=read-write connect_timeout=2"
        )
        writer = DemoWriter(dsn)
        writer.start()
        try:
            yield writer
        finally:
            writer.stop()
        with contextlib.closing(psycopg2.connect(dsn)) as session, session:
            session.cursor().execute("DROP TABLE regnal_demo")


class BenchmarkCluster(Servers):
    """A three-member cluster of either Regnal or Patroni."""

    def __init__(
        self, product: Product, etcd: EtcdCluster, timings: Timings, **dynamic: Any
    ) -> None:
        self.product = product
        self._is_quorum_mode = dynamic.get("synchronous_mode") == "quorum"
        self.directory = Path(tempfile.mkdtemp(prefix=f"bench-{product.name}-"))
        self.directory.chmod(0o755)
        ports = free_ports(6)
        self.postgres_ports, self.rest_ports = ports[:3], ports[3:]
        self.daemons: dict[int, subprocess.Popen[bytes]] = {}
        for i in range(3):
            (self.directory / f"m{i}").mkdir()
            self.config(i).write_text(
                yaml.safe_dump(self._configuration(i, etcd, timings, dynamic))
            )
        if USER is not None:
            for path in (self.directory, *self.directory.rglob("*")):
                os.chown(path, USER.pw_uid, USER.pw_gid)
        for i in range(3):
            self.start(i)
        wait_for("three members", 90, self.is_complete)

    def config(self, i: int) -> Path:
        return self.directory / f"m{i}.yml"

    def start(self, i: int) -> None:
        with (self.directory / f"m{i}.log").open("ab") as log:
            self.daemons[i] = subprocess.Popen(
                [*self.product.daemon, str(self.config(i))],
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env={
                    **os.environ,
                    **self.product.environment,
                    "HOME": str(self.directory),
                },
                user=USER.pw_uid if USER else None,
                group=USER.pw_gid if USER else None,
                extra_groups=[] if USER else None,
                start_new_session=True,
            )

    def leader(self) -> int | None:
        for i in range(3):
            with contextlib.suppress(urllib3.exceptions.HTTPError):
                url = f"http://127.0.0.1:{self.rest_ports[i]}/primary"
                if HTTP.request("GET", url).status == 200:
                    return i
        return None

    def running_leader(self) -> int:
        leader = self.leader()
        assert leader is not None
        return leader

    def is_complete(self) -> bool:
        """Return True if both standbys stream and, in quorum mode, may replace the leader."""
        leader = self.leader()
        if leader is None:
            return False
        with contextlib.suppress(urllib3.exceptions.HTTPError, ValueError):
            url = f"http://127.0.0.1:{self.rest_ports[leader]}/cluster"
            members = json.loads(HTTP.request("GET", url).data)["members"]
            states = sorted(member["state"] for member in members)
            has_nonvoter = any(member["role"] == "replica" for member in members)
            return states == ["running", "streaming", "streaming"] and not (
                self._is_quorum_mode and has_nonvoter
            )
        return False

    def switchover(self) -> None:
        leader = self.running_leader()
        HTTP.request(
            "POST",
            f"http://127.0.0.1:{self.rest_ports[leader]}/switchover",
            body=json.dumps({"leader": f"m{leader}"}),
            timeout=60,
        )

    def kill_postmaster(self) -> None:
        leader = self.running_leader()
        os.kill(self._postmaster(leader), signal.SIGKILL)

    def kill_host(self) -> int:
        leader = self.running_leader()
        self.daemons[leader].kill()
        self._kill_postgres(leader)
        self.daemons[leader].wait()
        return leader

    def stop(self) -> None:
        for daemon in self.daemons.values():
            daemon.kill()
            daemon.wait()
        for i in range(3):
            self._kill_postgres(i)
        subprocess.run(["rm", "-rf", str(self.directory)], check=False)

    def _postmaster(self, i: int) -> int:
        text = (self.directory / f"m{i}" / "data" / "postmaster.pid").read_text()
        return int(text.split("\n")[0])

    def _kill_postgres(self, i: int) -> None:
        with contextlib.suppress(OSError, ValueError, psutil.Error):
            postmaster = psutil.Process(self._postmaster(i))
            for process in (postmaster, *postmaster.children(recursive=True)):
                with contextlib.suppress(psutil.Error):
                    process.kill()

    def _configuration(
        self, i: int, etcd: EtcdCluster, timings: Timings, dynamic: dict[str, Any]
    ) -> dict[str, Any]:
        home = self.directory / f"m{i}"
        account = {"password": "secret"}
        return {
            "scope": f"bench-{self.product.name}-{self.directory.name[-6:]}",
            "name": f"m{i}",
            "etcd3": {"hosts": etcd.hosts},
            "restapi": {
                "listen": f"127.0.0.1:{self.rest_ports[i]}",
                "connect_address": f"127.0.0.1:{self.rest_ports[i]}",
            },
            "bootstrap": {
                "dcs": {
                    "ttl": timings.ttl,
                    "loop_wait": timings.loop_wait,
                    "retry_timeout": timings.retry_timeout,
                    **dynamic,
                    "postgresql": {
                        "use_pg_rewind": True,
                        "parameters": POSTGRES_PARAMETERS,
                    },
                },
                "initdb": [{"encoding": "UTF8"}, "data-checksums"],
                "pg_hba": [
                    "host replication replicator 127.0.0.1/32 scram-sha-256",
                    "host all all 127.0.0.1/32 scram-sha-256",
                ],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{self.postgres_ports[i]}",
                "connect_address": f"127.0.0.1:{self.postgres_ports[i]}",
                "data_dir": str(home / "data"),
                "bin_dir": str(postgres_directory()),
                "pgpass": str(home / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", **account},
                    "replication": {"username": "replicator", **account},
                    "rewind": {"username": "rewinder", **account},
                },
                "parameters": {"unix_socket_directories": str(home)},
            },
        }


def wait_for(
    description: str, seconds: float, condition: Callable[[], bool], pause: float = 0.05
) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s for {description}")
        time.sleep(pause)


def cpu_seconds(process: psutil.Process) -> float:
    times = process.cpu_times()
    return float(times.user + times.system)
