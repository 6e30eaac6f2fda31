"""A real etcd cluster on the loopback, for tests.

    with EtcdCluster(tmp_path, size=3) as etcd:
        options = {"hosts": etcd.hosts}

Its servers end with the block; a test may kill, pause and restart them one by one.
"""

import contextlib
import json
import os
import shutil
import socket
import subprocess
import time
import urllib.error
import urllib.request
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from types import MappingProxyType, TracebackType
from typing import Any, Self

import pytest

from tests.servers.ports import free_port
from tests.servers.processes import ServerProcess
from tests.waiting import TIMEOUT

BINARY = shutil.which("etcd")

needs_etcd = pytest.mark.skipif(BINARY is None, reason="no etcd binary is installed")

needs_strace = pytest.mark.skipif(
    shutil.which("strace") is None or os.geteuid() != 0,
    reason="a disk gets stuck by strace, which root may attach to a server",
)

START_TIMEOUT = TIMEOUT
"""Seconds to wait for a server to start."""


class EtcdServer(ServerProcess):
    """One member of the cluster: a process, its ports and its data."""

    def __init__(self, name: str, folder: Path, scheme: str) -> None:
        self.name = name
        self.client_port = free_port()
        self.peer_port = free_port()
        self.url = f"{scheme}://127.0.0.1:{self.client_port}"
        self.peer_url = f"http://127.0.0.1:{self.peer_port}"
        self.folder = folder / name
        self.log = folder / f"{name}.log"

    @property
    def host(self) -> str:
        """The address for the `hosts` option."""
        return f"127.0.0.1:{self.client_port}"


class EtcdCluster:
    def __init__(
        self,
        folder: Path,
        size: int = 3,
        *,
        arguments: tuple[str, ...] = (),
        tls: tuple[Path, Path, Path] | None = None,
        heartbeat_ms: int = 50,
        election_ms: int = 500,
        syncs: bool = False,
        with_v2: bool = False,
    ) -> None:
        """`tls` is the CA, certificate and key files; clients need a certificate from
        that CA.

        `syncs` enables fsync, which `stuck_disk` requires. `with_v2` also serves API
        v2.
        """
        assert BINARY is not None, "guard the test with needs_etcd"
        scheme = "https" if tls else "http"
        self._tls = tls
        self._arguments = (
            *(("--enable-v2",) if with_v2 else ()),
            f"--heartbeat-interval={heartbeat_ms}",
            f"--election-timeout={election_ms}",
            *(() if syncs else ("--unsafe-no-fsync",)),
            *arguments,
        )
        self.servers = tuple(
            EtcdServer(f"etcd{number}", folder, scheme) for number in range(size)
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
            # Its preallocated WAL takes 120 MB, which pytest would keep after any failure.
            shutil.rmtree(server.folder, ignore_errors=True)

    def start(self, server: EtcdServer) -> None:
        """Start or restart a server, keeping its data."""
        peers = ",".join(f"{each.name}={each.peer_url}" for each in self.servers)
        command = [
            str(BINARY),
            f"--name={server.name}",
            f"--data-dir={server.folder}",
            f"--listen-client-urls={server.url}",
            f"--advertise-client-urls={server.url}",
            f"--listen-peer-urls={server.peer_url}",
            f"--initial-advertise-peer-urls={server.peer_url}",
            f"--initial-cluster={peers}",
            "--initial-cluster-state=new",
            "--log-level=warn",
            *self._arguments,
        ]
        if self._tls is not None:
            ca, certificate, key = self._tls
            command += [
                f"--trusted-ca-file={ca}",
                f"--cert-file={certificate}",
                f"--key-file={key}",
                "--client-cert-auth",
            ]
        with server.log.open("ab") as log:
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    @property
    def leader(self) -> EtcdServer:
        """The server that reports itself as the leader."""
        for server in self.servers:
            status = _post(server, "/maintenance/status", {})
            if status["leader"] == status["header"]["member_id"]:
                return server
        raise AssertionError("no server leads")

    def wait_until_ready(self) -> None:
        """Wait until every running server is healthy."""
        if self._tls is not None:
            _wait(lambda: all(map(_listens, self.servers)), "etcd to listen", self)
            return
        _wait(lambda: all(map(_is_healthy, self.servers)), "etcd to be healthy", self)

    def below(self, prefix: str) -> dict[str, str]:
        """Return all keys with this prefix, without the prefix, and their values."""
        start, end = (
            prefix.encode(),
            prefix.encode()[:-1] + bytes([ord(prefix[-1]) + 1]),
        )
        found = self.post(
            "/kv/range",
            {"key": b64encode(start).decode(), "range_end": b64encode(end).decode()},
        )
        return {
            b64decode(one["key"]).decode().removeprefix(prefix): b64decode(
                one["value"]
            ).decode()
            for one in found.get("kvs", ())
        }

    def post(self, path: str, request: dict[str, Any], token: str = "") -> Any:
        """Query the first running server directly, as another program would."""
        server = next(each for each in self.servers if each.process is not None)
        headers = {"Content-Type": "application/json"}
        if token:
            headers["Authorization"] = token
        return _post(server, path, request, headers)


@contextlib.contextmanager
def stuck_disk(server: EtcdServer) -> Iterator[None]:
    """Block the server's disk syncs for the duration of the block."""
    assert server.process is not None
    command = ["strace", "-f", "-o", "/dev/null", "-p", str(server.process.pid)]
    command += ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=600000000"]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as strace:
        assert strace.stderr is not None
        line = strace.stderr.readline()
        assert b"attached" in line, line
        try:
            yield
        finally:
            strace.terminate()


def back_up(cluster: EtcdCluster, backup: Path) -> None:
    """Copy the data of a single server, which is stopped meanwhile."""
    (server,) = cluster.servers
    server.kill()
    shutil.copytree(server.folder, backup)
    cluster.start(server)


def restore(cluster: EtcdCluster, backup: Path) -> None:
    (server,) = cluster.servers
    server.kill()
    shutil.rmtree(server.folder)
    shutil.move(backup, server.folder)
    cluster.start(server)


def _post(
    server: EtcdServer,
    path: str,
    request: dict[str, Any],
    headers: Mapping[str, str] = MappingProxyType({}),
) -> Any:
    body = json.dumps(request).encode()
    http_request = urllib.request.Request(f"{server.url}/v3{path}", body, dict(headers))
    with urllib.request.urlopen(http_request, timeout=5) as response:
        return json.load(response)


def _is_healthy(server: EtcdServer) -> bool:
    if server.process is None:
        return True
    assert server.process.poll() is None, server.log.read_text()[-2000:]
    try:
        with urllib.request.urlopen(f"{server.url}/health", timeout=1) as response:
            return bool(json.load(response).get("health") == "true")
    except OSError, urllib.error.URLError, ValueError:
        return False


def _listens(server: EtcdServer) -> bool:
    assert server.process is None or server.process.poll() is None
    try:
        socket.create_connection(("127.0.0.1", server.client_port), 1).close()
    except OSError:
        return False
    return True


def _wait(is_true: Callable[[], bool], description: str, cluster: EtcdCluster) -> None:
    end = time.monotonic() + START_TIMEOUT
    while not is_true():
        logs = [server.log.read_text()[-1000:] for server in cluster.servers]
        assert time.monotonic() < end, (
            f"waited {START_TIMEOUT} s for {description}: {logs}"
        )
        time.sleep(0.02)
