"""Three NATS servers that keep JetStream's streams together."""

import asyncio
import subprocess
import time
from pathlib import Path
from types import TracebackType
from typing import Self

import nats
import nats.errors
import pytest
from nats.aio.client import Client
from nats.js.api import KeyValueConfig
from nats.js.errors import APIError

from regnal.bridges.nats.connect import close_client
from tests.servers.nats import BINARY
from tests.servers.ports import free_port
from tests.servers.processes import ServerProcess
from tests.waiting import TIMEOUT


class NatsMember(ServerProcess):
    def __init__(self, number: int, folder: Path) -> None:
        self.name = f"nats{number}"
        self.port = free_port()
        self.route_port = free_port()
        self.monitoring_port = free_port()
        self.folder = folder / self.name
        self.log = folder / f"{self.name}.log"


class NatsCluster:
    def __init__(self, folder: Path) -> None:
        assert BINARY is not None, "guard the test with needs_nats"
        self.servers = tuple(NatsMember(number, folder) for number in (1, 2, 3))

    @property
    def urls(self) -> list[str]:
        return [f"nats://127.0.0.1:{server.port}" for server in self.servers]

    def __enter__(self) -> Self:
        for server in self.servers:
            self.start(server)
        asyncio.run(self._wait_until_ready())
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for server in self.servers:
            server.kill()

    def start(self, server: NatsMember) -> None:
        """Start or restart a server, keeping its data."""
        routes = [f"nats://127.0.0.1:{each.route_port}" for each in self.servers]
        command = [
            str(BINARY),
            f"--name={server.name}",
            "--addr=127.0.0.1",
            f"--port={server.port}",
            f"--http_port={server.monitoring_port}",
            "--jetstream",
            f"--store_dir={server.folder}",
            "--cluster_name=test",
            f"--cluster=nats://127.0.0.1:{server.route_port}",
            f"--routes={','.join(routes)}",
        ]
        with server.log.open("ab") as log:
            server.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    async def _wait_until_ready(self) -> None:
        """Wait until a bucket with three replicas can be created."""
        bucket = KeyValueConfig(bucket="ready", replicas=3)
        end = time.monotonic() + TIMEOUT
        while time.monotonic() < end:
            client = Client()
            try:
                await client.connect(self.urls, allow_reconnect=False)
                await client.jetstream(timeout=2).create_key_value(bucket)
            except nats.errors.Error, APIError, OSError, TimeoutError:
                await asyncio.sleep(0.1)
            else:
                return
            finally:
                await close_client(client)
        pytest.fail(f"no cluster: {[s.log.read_text()[-500:] for s in self.servers]}")
