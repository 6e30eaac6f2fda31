"""Real Consul servers on the loopback interface, each also acting as a host's agent.

`ConsulCluster` is a context manager. A test may kill, pause and restart single servers.
"""

import json
import re
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import pytest

from tests.servers.ports import free_port
from tests.servers.processes import ServerProcess
from tests.servers.programs import find_program
from tests.waiting import TIMEOUT

BINARY = find_program("consul")

needs_consul = pytest.mark.skipif(BINARY is None, reason="no Consul is installed")


class ConsulServer(ServerProcess):
    """One server: a process, its ports and its data."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.port = free_port()
        self.rpc_port = free_port()
        self.serf_port = free_port()
        self.folder = folder / name
        self.log = folder / f"{name}.log"

    @property
    def host(self) -> str:
        """The address for the `host` option."""
        return f"127.0.0.1:{self.port}"


class ConsulCluster:
    def __init__(
        self, folder: Path, size: int = 1, token: str | None = None, **options: Any
    ) -> None:
        """`token` gives the tests access to the catalog. `options` override Consul's
        configuration.
        """
        self._token = token
        assert BINARY is not None, "guard the test with needs_consul"
        self._options = options
        self.servers = tuple(
            ConsulServer(f"consul{number}", folder) for number in range(size)
        )

    @property
    def hosts(self) -> list[str]:
        return [server.host for server in self.servers]

    def section(self, member: str) -> dict[str, Any]:
        """Return the member's DCS section. The number in its name selects the agent."""
        number = int("".join(re.findall(r"\d+$", member)) or 0)
        return {"host": self.hosts[number % len(self.servers)]}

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

    def start(self, server: ConsulServer) -> None:
        """Start or restart a server, keeping its data."""
        server.folder.mkdir(exist_ok=True)
        configuration = {
            "server": True,
            "bootstrap_expect": len(self.servers),
            "node_name": server.name,
            "data_dir": str(server.folder / "data"),
            "bind_addr": "127.0.0.1",
            "client_addr": "127.0.0.1",
            "ports": {
                "http": server.port,
                "server": server.rpc_port,
                "serf_lan": server.serf_port,
                "serf_wan": -1,
                "dns": -1,
                "grpc": -1,
            },
            "retry_join": [
                f"127.0.0.1:{other.serf_port}"
                for other in self.servers
                if other is not server
            ],
            "retry_interval": "200ms",
            "disable_update_check": True,
            "performance": {"raft_multiplier": 1},
            "session_ttl_min": "100ms",
            "log_level": "warn",
            **self._options,
        }
        file = server.folder / "consul.json"
        file.write_text(json.dumps(configuration))
        command = [str(BINARY), "agent", f"-config-file={file}"]
        with server.log.open("ab") as log:
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def wait_until_ready(self) -> None:
        """Wait until every running server is registered in the catalog."""
        end = time.monotonic() + TIMEOUT
        while not all(_is_ready(each, self._token) for each in self.servers):
            logs = [server.log.read_text()[-1000:] for server in self.servers]
            assert time.monotonic() < end, f"Consul does not serve: {logs}"
            time.sleep(0.05)

    @property
    def leader(self) -> ConsulServer:
        """The leader, as reported by the first running server."""
        alive = next(each for each in self.servers if each.process is not None)
        leader_address = consul_request(alive, "/status/leader")
        return next(
            each
            for each in self.servers
            if leader_address == f"127.0.0.1:{each.rpc_port}"
        )


def consul_request(
    server: ConsulServer,
    path: str,
    method: str = "GET",
    body: Any = None,
    token: str | None = None,
) -> Any:
    """Send a request directly to the server."""
    content = None if body is None else json.dumps(body).encode()
    headers = {"X-Consul-Token": token} if token else {}
    request = urllib.request.Request(
        f"http://{server.host}/v1{path}", content, headers, method=method
    )
    with urllib.request.urlopen(request, timeout=5) as response:
        body_bytes = response.read()
    return json.loads(body_bytes) if body_bytes else None


def _is_ready(server: ConsulServer, token: str | None) -> bool:
    if server.process is None:
        return True
    assert server.process.poll() is None, server.log.read_text()[-2000:]
    try:
        # A session can be opened on a node that is in the catalogue.
        return bool(consul_request(server, f"/catalog/node/{server.name}", token=token))
    except OSError, urllib.error.URLError, ValueError:
        return False
