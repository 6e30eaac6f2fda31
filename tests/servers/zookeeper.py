"""Real ZooKeeper servers on the loopback, for tests.

    with ZooKeeperEnsemble(tmp_path, size=3) as zookeeper:
        options = {"hosts": zookeeper.hosts}

Java is started directly, with a configuration and a directory of its own.  The servers
end with the block; a test may kill, pause and restart them one by one.
"""

import os
import shutil
import socket
import subprocess
import time
from pathlib import Path
from types import TracebackType
from typing import Self

import pytest

from tests.servers.ports import free_port
from tests.servers.processes import ServerProcess
from tests.waiting import TIMEOUT

JAVA = shutil.which("java")
LIBRARY_DIR = Path(os.environ.get("ZOOKEEPER_LIBRARY_DIR", "/usr/share/java"))
LIBRARY = LIBRARY_DIR / "zookeeper.jar"
"""Debian's package. Its manifest lists the other libraries by their paths on this host."""

needs_zookeeper = pytest.mark.skipif(
    JAVA is None or not LIBRARY.exists(), reason="no ZooKeeper is installed"
)

TICK_MS = 100
"""ZooKeeper's `tickTime` in milliseconds. A session expires at the first tick after its
timeout.
"""

QUICK_START = (
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Xshare:auto",
    "-Xmx128m",
    "-Dzookeeper.forceSync=no",
    "-Dzookeeper.preAllocSize=1024",
    "-Dzookeeper.fastleader.minNotificationInterval=50",
    "-Dzookeeper.fastleader.maxNotificationInterval=200",
)
"""JVM options for a short-lived server with disposable data."""


def java_command(configuration: Path, *properties: str) -> list[str]:
    server = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    java = (str(JAVA), *QUICK_START, *properties)
    libraries = f"{LIBRARY_DIR}/zookeeper-jute.jar:{LIBRARY}"
    return [*java, "-cp", libraries, server, str(configuration)]


class ZooKeeperServer(ServerProcess):
    """One server: a process, its ports and its data."""

    def __init__(self, number: int, folder: Path) -> None:
        self.number = number
        self.client_port = free_port()
        self.quorum_port = free_port()
        self.election_port = free_port()
        self.folder = folder / f"zookeeper{number}"
        self.log = folder / f"zookeeper{number}.log"

    @property
    def host(self) -> str:
        """The address for the `hosts` option."""
        return f"127.0.0.1:{self.client_port}"

    @property
    def mode(self) -> str:
        """`standalone`, `leader` or `follower`; empty if the server is not serving."""
        return self.statistics().get("zk_server_state", "")

    def statistics(self) -> dict[str, str]:
        """Return the `mntr` statistics; empty if the server is not serving."""
        lines = (
            line.partition("\t")
            for line in self.four_letter_command("mntr").splitlines()
        )
        return {name: value for name, _, value in lines}

    def four_letter_command(self, word: str) -> str:
        """Return the response to a four-letter command."""
        try:
            address = ("127.0.0.1", self.client_port)
            with socket.create_connection(address, 2) as connection:
                connection.sendall(word.encode())
                return b"".join(iter(lambda: connection.recv(1 << 16), b"")).decode()
        except OSError:
            return ""


class ZooKeeperEnsemble:
    def __init__(
        self,
        folder: Path,
        size: int = 1,
        *,
        tick_ms: int = TICK_MS,
        options: tuple[str, ...] = (),
        properties: tuple[str, ...] = (),
    ) -> None:
        """`options` are extra configuration lines, and `properties` are Java options."""
        assert JAVA is not None, "guard the test with needs_zookeeper"
        self._lines = (
            f"tickTime={tick_ms}",
            "initLimit=100",
            "syncLimit=20",
            f"minSessionTimeout={2 * tick_ms}",
            "maxSessionTimeout=3600000",
            "maxClientCnxns=0",
            "admin.enableServer=false",
            "4lw.commands.whitelist=*",
            *options,
        )
        self._properties = properties
        self.servers = tuple(
            ZooKeeperServer(number, folder) for number in range(1, size + 1)
        )

    @property
    def hosts(self) -> list[str]:
        return [server.host for server in self.servers]

    def __enter__(self) -> Self:
        for server in self.servers:
            self.start(server)
        self.wait_until_ready()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for server in self.servers:
            server.kill()

    def start(self, server: ZooKeeperServer) -> None:
        """Start or restart a server, keeping its data."""
        server.folder.mkdir(exist_ok=True)
        (server.folder / "myid").write_text(f"{server.number}\n")
        lines = [
            *self._lines,
            f"dataDir={server.folder}",
            f"clientPort={server.client_port}",
            "clientPortAddress=127.0.0.1",
        ]
        if len(self.servers) > 1:
            lines += [
                f"server.{each.number}="
                f"127.0.0.1:{each.quorum_port}:{each.election_port}"
                for each in self.servers
            ]
        configuration = server.folder / "zoo.cfg"
        configuration.write_text("".join(f"{line}\n" for line in lines))
        command = java_command(configuration, *self._properties)
        with server.log.open("ab") as log:
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def wait_until_ready(self) -> None:
        """Wait until every running server is serving clients."""
        end = time.monotonic() + TIMEOUT
        while not all(each.mode for each in self.servers if each.process is not None):
            logs = [each.log.read_text()[-1000:] for each in self.servers]
            assert time.monotonic() < end, f"ZooKeeper does not serve: {logs}"
            time.sleep(0.05)

    def server_in(self, mode: str) -> ZooKeeperServer:
        """Return the first server that reports this mode."""
        return next(server for server in self.servers if server.mode == mode)
