"""A three-member cluster of Regnal or Patroni, for benchmarks."""

import contextlib
import json
import os
import pwd
import re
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

from benchmarks.silence import silenced
from regnal.demo.binaries import postgres_directory
from regnal.demo.cluster import SCOPE, Amend, DemoMember, Document, member_pids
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

    def amend(self, member: DemoMember, document: Document) -> None:
        del document["raft"]
        document["etcd3"] = {"hosts": self.hosts}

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

    @property
    def dsn(self) -> str:
        """The connection string of whichever server is the primary."""
        hosts = ",".join(["127.0.0.1"] * 3)
        ports = ",".join(map(str, self.postgres_ports))
        return (
            f"host={hosts} port={ports} user=postgres password=secret dbname=postgres "
            "target_session_attrs=read-write connect_timeout=2"
        )

    def sql(self, statement: str) -> list[tuple[Any, ...]]:
        with contextlib.closing(psycopg2.connect(self.dsn)) as session:
            session.autocommit = True
            cursor = session.cursor()
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def is_redundant(self) -> bool:
        """Return True if the primary streams to two quorum standbys.

        The DCS cannot tell, because a lost member's key remains until its lease expires.
        """
        with contextlib.suppress(psycopg2.OperationalError):
            standbys = self.sql("SELECT state, sync_state FROM pg_stat_replication")
            return standbys.count(("streaming", "quorum")) == 2
        return False

    @contextlib.contextmanager
    def writing(self) -> Iterator[DemoWriter]:
        """Run a client that commits rows, and drop its table afterward."""
        writer = DemoWriter(self.dsn)
        writer.start()
        try:
            yield writer
        finally:
            writer.stop()
        self.sql("DROP TABLE regnal_demo")


class BenchmarkCluster(Servers):
    """A three-member cluster of either Regnal or Patroni, on Raft unless `amend` changes that."""

    def __init__(
        self, product: Product, amend: Amend, scope: str = SCOPE, **dynamic: Any
    ) -> None:
        self.product = product
        self.scope = scope
        self._dynamic = dynamic
        self.directory = Path(
            tempfile.mkdtemp(prefix=f"bench-{product.name}-")
        ).resolve()
        self.directory.chmod(0o755)
        self.postgres_ports, self.rest_ports = free_ports(3), free_ports(3)
        self._raft_ports = free_ports(3)
        self.daemons: dict[int, subprocess.Popen[bytes]] = {}
        self._silence = contextlib.ExitStack()
        for i in range(3):
            self._home(i).mkdir()
            document = self._configuration(i)
            amend(self._member(i), document)
            self.config(i).write_text(yaml.safe_dump(document))
        if USER is not None:
            for path in (self.directory, *self.directory.rglob("*")):
                os.chown(path, USER.pw_uid, USER.pw_gid)

    def start_missing(self) -> None:
        """Start the members that are not running."""
        for i in sorted({0, 1, 2} - self.daemons.keys()):
            self.start(i)

    def config(self, i: int) -> Path:
        return self.directory / f"m{i}.yml"

    def start(self, i: int) -> None:
        self._silence.close()
        with self._log(i).open("ab") as log:
            self.daemons[i] = subprocess.Popen(
                [*self.product.daemon, str(self.config(i))],
                stdout=log,
                stderr=log,
                cwd=self._home(i),
                env={
                    **os.environ,
                    **self.product.environment,
                    "HOME": str(self._home(i)),
                },
                user=USER.pw_uid if USER else None,
                group=USER.pw_gid if USER else None,
                extra_groups=[] if USER else None,
                start_new_session=True,
            )

    def leader(self) -> int | None:
        return next((i for i in range(3) if self.passes_check(i, "primary")), None)

    def passes_check(self, i: int, path: str) -> bool:
        with contextlib.suppress(urllib3.exceptions.HTTPError):
            return HTTP.request("GET", self.url(i, path)).status == 200
        return False

    def url(self, i: int, path: str) -> str:
        return f"http://127.0.0.1:{self.rest_ports[i]}/{path}"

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
            url = self.url(leader, "cluster")
            members = json.loads(HTTP.request("GET", url).data)["members"]
            states = sorted(member["state"] for member in members)
            has_nonvoter = any(member["role"] == "replica" for member in members)
            is_quorum_mode = self._dynamic.get("synchronous_mode") == "quorum"
            return (
                states == ["running", "streaming", "streaming"]
                and not (is_quorum_mode and has_nonvoter)
                and not (
                    "takeover_after" in self._dynamic
                    and self.allows_takeover(leader) is False
                )
            )
        return False

    def allows_takeover(self, leader: int) -> bool | None:
        """Return None if the product or its settings have no early takeover."""
        metrics = HTTP.request("GET", self.url(leader, "metrics")).data.decode()
        value = re.search(r"^regnal_takeover_possible(?:\{.*\})? (\d)", metrics, re.M)
        return value[1] == "1" if value else None

    def switchover(self, candidate: int | None = None) -> None:
        """Request a switchover, and repeat the request while no standby qualifies."""
        leader = self.running_leader()
        url, body = self.url(leader, "switchover"), {"leader": f"m{leader}"}
        if candidate is not None:
            body["candidate"] = f"m{candidate}"
        wait_for(
            "a candidate",
            60,
            lambda: HTTP.request("POST", url, json=body, timeout=180).status != 412,
            pause=0.5,
        )

    def kill_postmaster(self) -> None:
        leader = self.running_leader()
        os.kill(self._postmaster(leader), signal.SIGKILL)

    def kill_host(self) -> int:
        """Cut the leader's power. Its host stays silent until it is started again."""
        leader = self.running_leader()
        pids = self._freeze(leader)
        survivors = [
            pid
            for i in self.daemons
            if i != leader
            for pid in member_pids(self._member(i))
        ]
        ports = self.postgres_ports, self.rest_ports, self._raft_ports
        self._silence.enter_context(
            silenced(pids, survivors, [port[leader] for port in ports])
        )
        self._power_off(leader)
        return leader

    def wait_for_cycle(self) -> None:
        wait_for_cycle(self._log(self.running_leader()))

    def stop(self) -> None:
        for i in list(self.daemons):
            self._power_off(i)
        self._silence.close()
        subprocess.run(["rm", "-rf", str(self.directory)], check=False)

    def _postmaster(self, i: int) -> int:
        text = (self._home(i) / "data" / "postmaster.pid").read_text()
        return int(text.split("\n")[0])

    def _home(self, i: int) -> Path:
        return self.directory / f"m{i}"

    def _log(self, i: int) -> Path:
        return self.directory / f"m{i}.log"

    def _power_off(self, i: int) -> None:
        _send(signal.SIGKILL, self._freeze(i))
        self.daemons.pop(i).wait()

    def _freeze(self, i: int) -> set[int]:
        """Stop all of a member's processes, so that none can report that another has exited."""
        frozen: set[int] = set()
        while running := set(member_pids(self._member(i))) - frozen:
            _send(signal.SIGSTOP, running)
            frozen |= running
        return frozen

    def _member(self, i: int) -> DemoMember:
        ports = self.postgres_ports[i], self.rest_ports[i], self._raft_ports[i]
        return DemoMember(f"m{i}", self._home(i), *ports)

    def _configuration(self, i: int) -> Document:
        home = self._home(i)
        account = {"password": "secret"}
        raft = [f"127.0.0.1:{port}" for port in self._raft_ports]
        return {
            "scope": self.scope,
            "name": f"m{i}",
            "raft": {
                "data_dir": str(home / "raft"),
                "self_addr": raft[i],
                "partner_addrs": raft[:i] + raft[i + 1 :],
            },
            "restapi": {
                "listen": f"127.0.0.1:{self.rest_ports[i]}",
                "connect_address": f"127.0.0.1:{self.rest_ports[i]}",
            },
            "bootstrap": {
                "dcs": {
                    "ttl": DEFAULT_TIMINGS.ttl,
                    "loop_wait": DEFAULT_TIMINGS.loop_wait,
                    "retry_timeout": DEFAULT_TIMINGS.retry_timeout,
                    "synchronous_mode": False,
                    **self._dynamic,
                    "postgresql": {
                        "use_pg_rewind": True,
                        "parameters": dict(POSTGRES_PARAMETERS),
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


def _send(number: signal.Signals, pids: set[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def wait_for(
    description: str, seconds: float, condition: Callable[[], bool], pause: float = 0.05
) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s for {description}")
        time.sleep(pause)


def wait_for_cycle(log: Path) -> None:
    """Return when the leader with this log has just renewed its lease in a routine cycle."""

    def cycles() -> int:
        return log.read_bytes().count(b"the leader with the lock")

    before = cycles()
    wait_for("the leader's next cycle", 60, lambda: cycles() > before)


def cpu_seconds(process: psutil.Process) -> float:
    times = process.cpu_times()
    return float(times.user + times.system)
