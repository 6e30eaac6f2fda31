"""DCS servers on hosts of the lab network."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path

from regnal.demo.cluster import DemoMember, Document
from tests.faults.network import NetworkHost
from tests.servers.etcd import BINARY as ETCD
from tests.servers.zookeeper import java_command
from tests.waiting import TIMEOUT, wait_for

CLIENT_PORT, PEER_PORT, ELECTION_PORT = 2379, 2380, 2381
PROXIED_PORT = 12379
"""etcd's client port when the delaying proxy is in front of it."""

ACCOUNT, ROOT = "member", "root"
"""etcd users. Each has a role and a password of the same name."""

FAULTS = Path(__file__).parent

ServerSettings = Mapping[str, object]
"""Settings in the server's own terms, which override those of the lab."""

NONE: ServerSettings = {}


class DCSOnHosts(ABC):
    section_name: str
    """The name of the DCS section in a member's configuration."""

    def __init__(
        self, folder: Path, hosts: list[NetworkHost], settings: ServerSettings = NONE
    ) -> None:
        self.hosts = hosts
        self._settings = settings
        self._folder = folder
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    @abstractmethod
    def _command(self, host: NetworkHost) -> list[str]: ...

    @abstractmethod
    def _is_leader(self, host: NetworkHost) -> bool: ...

    @property
    def urls(self) -> list[str]:
        return [f"{host.address}:{CLIENT_PORT}" for host in self.hosts]

    def section(self, member: DemoMember) -> Document:
        """Return the DCS section of a member."""
        return {"hosts": self.urls}

    def start(self) -> None:
        for host in self.hosts:
            self._start(host)

    def _start(self, host: NetworkHost) -> None:
        with (self._folder / f"{host.name}.log").open("ab") as log:
            self._processes[host.name] = subprocess.Popen(
                [*host.enter(), *self._command(host)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def signal(self, number: signal.Signals, count: int | None = None) -> None:
        """Signal the first `count` servers, or all if it is None."""
        for host in self.hosts[:count]:
            self._processes[host.name].send_signal(number)

    def kill(self, count: int) -> None:
        """Kill the first `count` servers with SIGKILL."""
        for host in self.hosts[:count]:
            self.kill_on(host)

    def leader(self) -> NetworkHost:
        """Return the host of the DCS leader."""
        return next(host for host in self.hosts if self._is_leader(host))

    def move_leader_from(self, host: NetworkHost) -> None:
        """Restart the server on this host if it is the leader."""
        if self._is_leader(host):
            self.terminate_on(host)
            others = [one for one in self.hosts if one is not host]
            wait_for("another DCS leader", lambda: any(map(self._is_leader, others)))
            self._start(host)

    def kill_leader(self) -> None:
        """Kill the DCS leader with SIGKILL."""
        self.kill_on(self.leader())

    def kill_on(self, host: NetworkHost) -> None:
        """Kill the server on this host with SIGKILL."""
        self._processes[host.name].kill()
        self._processes[host.name].wait()

    def terminate_on(self, host: NetworkHost) -> None:
        """Shut down the server on this host cleanly."""
        self._processes[host.name].terminate()
        self._processes[host.name].wait(TIMEOUT)

    def clear_faults(self) -> None:
        """Restart killed servers and resume suspended ones."""
        for host in self.hosts:
            if self._processes[host.name].poll() is not None:
                self._start(host)
        self.signal(signal.SIGCONT)

    def stop(self) -> None:
        self.kill(len(self.hosts))


class EtcdOnHosts(DCSOnHosts):
    """An etcd cluster with one server on each host."""

    section_name = "etcd3"

    def __init__(
        self,
        folder: Path,
        hosts: list[NetworkHost],
        settings: ServerSettings = NONE,
        *,
        may_be_slow: bool = False,
        latency: float = 0.0,
        prefix: str | None = None,
    ) -> None:
        """`latency` is the round-trip time for clients, in seconds. `prefix` enables
        authentication, and limits the members' account to these keys.
        """
        super().__init__(folder, hosts, settings)
        self._proxies: list[subprocess.Popen[bytes]] = []
        self._may_be_slow = may_be_slow or latency > 0
        self._latency = latency
        self._prefix = prefix
        self._delay = folder / "etcd.delay"

    def section(self, member: DemoMember) -> Document:
        account = {"username": ACCOUNT, "password": ACCOUNT} if self._prefix else {}
        return super().section(member) | account

    def start(self) -> None:
        super().start()
        for host in self.hosts if self._may_be_slow else ():
            self._start_proxy(host)
        if self._prefix:
            self._enable_authentication(self._prefix)
        self._reset_delay()

    def _enable_authentication(self, prefix: str) -> None:
        self.wait_until_healthy()
        for name in (ROOT, ACCOUNT):
            self.ctl("user", "add", f"{name}:{name}")
            self.ctl("role", "add", name)
            self.ctl("user", "grant-role", name, name)
        self.ctl("role", "grant-permission", ACCOUNT, "--prefix", "readwrite", prefix)
        self.ctl("auth", "enable")

    def wait_until_healthy(self) -> None:
        wait_for("etcd", self._is_healthy)

    def _is_healthy(self) -> bool:
        try:
            self.ctl("endpoint", "health")
        except subprocess.CalledProcessError:
            return False
        return True

    def _reset_delay(self) -> None:
        # The proxy delays each direction.
        self._delay.write_text(str(self._latency / 2))

    @property
    def _peers(self) -> str:
        return ",".join(
            f"{host.name}=http://{host.address}:{PEER_PORT}" for host in self.hosts
        )

    def _command(self, host: NetworkHost) -> list[str]:
        port = PROXIED_PORT if self._may_be_slow else CLIENT_PORT
        return [
            str(ETCD),
            f"--name={host.name}",
            f"--data-dir={self._folder / host.name}",
            f"--listen-client-urls=http://{host.address}:{port}",
            f"--advertise-client-urls=http://{host.address}:{CLIENT_PORT}",
            f"--listen-peer-urls=http://{host.address}:{PEER_PORT}",
            f"--initial-advertise-peer-urls=http://{host.address}:{PEER_PORT}",
            f"--initial-cluster={self._peers}",
            "--initial-cluster-state=new",
            "--unsafe-no-fsync",
            "--log-level=warn",
            "--bcrypt-cost=4",
            "--heartbeat-interval=100",
            "--election-timeout=1000",
            *(f"--{name}={value}" for name, value in self._settings.items()),
        ]

    def _start_proxy(self, host: NetworkHost) -> None:
        program = [sys.executable, "-I", str(FAULTS / "delaying_proxy.py")]
        ports = [str(CLIENT_PORT), str(PROXIED_PORT)]
        with (self._folder / f"{host.name}.proxy.log").open("ab") as log:
            self._proxies.append(
                subprocess.Popen(
                    [*host.enter(), *program, host.address, *ports, str(self._delay)],
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                )
            )

    def _is_leader(self, host: NetworkHost) -> bool:
        server_id, leader_id = self._server_and_leader_ids(host)
        return server_id == leader_id

    def _server_and_leader_ids(self, host: NetworkHost) -> tuple[int, int]:
        endpoints = [f"{host.address}:{CLIENT_PORT}"]
        (found,) = json.loads(
            self.ctl("endpoint", "status", "-w=json", servers=endpoints)
        )
        return found["Status"]["header"]["member_id"], found["Status"]["leader"]

    def move_leader_to(self, host: NetworkHost) -> None:
        """Make the server on this host etcd's leader."""
        self.wait_until_healthy()
        server_id, leader_id = self._server_and_leader_ids(host)
        if server_id != leader_id:
            self.ctl("move-leader", f"{server_id:x}")

    def wait_for_renewal(self, key: str) -> None:
        """Return just after the lease of the key has been renewed."""
        (entry,) = json.loads(self.ctl("get", key, "-w=json"))["kvs"]

        def remaining() -> int:
            lease = self.ctl("lease", "timetolive", f"{entry['lease']:x}", "-w=json")
            return int(json.loads(lease)["ttl"])

        readings = [remaining()]

        def is_renewed() -> bool:
            readings.append(remaining())
            return readings[-1] > readings[-2]

        wait_for("a renewal", is_renewed)

    def delay(self, seconds: float, client: str = "") -> None:
        """Delay the traffic of all clients, or of one address. Requires `may_be_slow`."""
        assert self._may_be_slow
        self._delay.write_text(f"{seconds} {client}".strip())

    def lose_data(self) -> None:
        """Kill all servers and delete their data."""
        self.kill(len(self.hosts))
        for host in self.hosts:
            shutil.rmtree(self._folder / host.name)

    def back_up(self) -> None:
        self.ctl(
            "snapshot", "save", str(self._folder / "backup"), servers=self.urls[:1]
        )

    def restore_backup(self) -> None:
        """Kill all servers and replace their data with the last backup."""
        self.lose_data()
        for host in self.hosts:
            self.ctl(
                "snapshot",
                "restore",
                str(self._folder / "backup"),
                f"--name={host.name}",
                f"--data-dir={self._folder / host.name}",
                f"--initial-cluster={self._peers}",
                f"--initial-advertise-peer-urls=http://{host.address}:{PEER_PORT}",
            )

    def clear_faults(self) -> None:
        self._reset_delay()
        super().clear_faults()

    def delete_leader_key(self, scope: str) -> None:
        """Delete the leader key with etcdctl."""
        self.ctl("del", f"/service/{scope}/leader")

    def ctl(self, *arguments: str, servers: list[str] | None = None) -> str:
        """Run etcdctl against `servers`, by default all of them."""
        done = subprocess.run(
            [
                *self.hosts[0].enter(),
                shutil.which("etcdctl") or str(Path(str(ETCD)).with_name("etcdctl")),
                f"--endpoints={','.join(servers or self.urls)}",
                *([f"--user={ROOT}:{ROOT}"] if self._prefix else []),
                *arguments,
            ],
            env={**os.environ, "ETCDCTL_API": "3"},
            capture_output=True,
            text=True,
            check=True,
            timeout=20,
        )
        return done.stdout

    def stop(self) -> None:
        for proxy in self._proxies:
            proxy.kill()
            proxy.wait()
        super().stop()


class Etcd2OnHosts(EtcdOnHosts):
    """An etcd cluster whose members use API v2."""

    section_name = "etcd"

    def _command(self, host: NetworkHost) -> list[str]:
        return [*super()._command(host), "--enable-v2"]


class ZooKeeperOnHosts(DCSOnHosts):
    """Three ZooKeeper servers that detect a failure after one second, like etcd."""

    section_name = "zookeeper"

    def _command(self, host: NetworkHost) -> list[str]:
        data = self._folder / host.name
        data.mkdir(exist_ok=True)
        (data / "myid").write_text(f"{self.hosts.index(host) + 1}\n")
        lines = (
            "tickTime=200",
            "initLimit=50",
            "syncLimit=5",
            "maxSessionTimeout=60000",
            "admin.enableServer=false",
            f"dataDir={data}",
            f"clientPort={CLIENT_PORT}",
            f"clientPortAddress={host.address}",
            *(
                f"server.{number}={one.address}:{PEER_PORT}:{ELECTION_PORT}"
                for number, one in enumerate(self.hosts, 1)
            ),
            # The last line wins. ZooKeeper reads unknown names as `zookeeper.NAME` properties.
            *(f"{name}={value}" for name, value in self._settings.items()),
        )
        (data / "zoo.cfg").write_text("".join(f"{line}\n" for line in lines))
        return java_command(data / "zoo.cfg")

    def _is_leader(self, host: NetworkHost) -> bool:
        with socket.create_connection((host.address, CLIENT_PORT), 5) as connection:
            connection.sendall(b"srvr")
            return b"Mode: leader" in connection.makefile("rb").read()
