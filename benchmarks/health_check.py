"""Measure the throughput and 99th-percentile latency of `GET /primary`.

    python -m benchmarks.health_check                      Regnal's REST API, on one core
    python -m benchmarks.health_check --url http://host:8008/primary    any other server

If there are two cores, the client and the server each get one. The client is also
written in Python and is the slower of the two, so the throughput is a lower bound. An
open-loop client with a fixed request rate then measures the latency that a load
balancer sees.
"""

import argparse
import asyncio
import json
import multiprocessing
import os
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import NamedTuple
from urllib.parse import urlsplit

from regnal.bridges.http.bridge import HttpBridge
from regnal.bridges.http.get_handlers import initial_snapshot
from regnal.bridges.http.loops import new_event_loop
from regnal.bridges.http.options import ClientOptions, RestOptions
from regnal.journal.hlc import HostClocks, MessageStamper
from regnal.messages.base import Instant, Message
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.status import PublishStatus
from regnal.runtime.clock_skew import RemoteClocks

OPTIONS = RestOptions(
    listen_host="127.0.0.1",
    listen_port=0,
    connect_host="127.0.0.1",
    connect_port=8008,
    tls=None,
    credentials=None,
    allowlist=(),
    allowlist_include_members=False,
    http_extra_headers={},
    https_extra_headers={},
    server_tokens="original",
    request_queue_size=5,
    thread_pool_size=5,
)
CLIENT = ClientOptions(
    credentials=None,
    insecure=False,
    cacert=None,
    certfile=None,
    keyfile=None,
    keyfile_password=None,
)
STATUS = {
    "state": "running",
    "postmaster_start_time": "2030-04-30 11:02:03.123456+00:00",
    "role": "primary",
    "server_version": 160004,
    "xlog": {"location": 83886408},
    "timeline": 3,
    "replication": [
        {
            "usename": "replicator",
            "application_name": name,
            "client_addr": "10.1.0.12",
            "state": "streaming",
            "sync_state": "async",
            "sync_priority": 0,
        }
        for name in ("n2", "n3")
    ],
    "database_system_identifier": "7301234567890123456",
    "patroni": {"version": "4.1.5", "scope": "demo", "name": "n1"},
}


class LoadResult(NamedTuple):
    name: str
    requests: int
    seconds: float
    latencies: list[float]
    """Request latencies in seconds, sorted."""

    failed: int
    """Number of requests whose response status was not 200."""

    @property
    def rate(self) -> float:
        return self.requests / self.seconds

    def percentile(self, fraction: float) -> float:
        return self.latencies[
            min(len(self.latencies) - 1, int(fraction * len(self.latencies)))
        ]

    def __str__(self) -> str:
        return (
            f"{self.name:<40} {self.rate:>9,.0f}/s"
            f"   p50 {self.percentile(0.5) * 1000:7.3f} ms"
            f"   p99 {self.percentile(0.99) * 1000:7.3f} ms"
            f"   longest {self.latencies[-1] * 1000:7.2f} ms"
            f"   failed {self.failed}"
        )


class Client(asyncio.Protocol):
    """An HTTP client connection that sends either repeated keep-alive requests or a
    single request.
    """

    def __init__(self, load: Load) -> None:
        self._load = load
        self._received = b""
        self._transport: asyncio.Transport | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport  # type: ignore[assignment]  # uvloop's is no subclass
        if self._load.keep_alive:
            self.send_request()
        else:
            transport.write(self._load.request)  # type: ignore[attr-defined]

    def send_request(self) -> None:
        assert self._transport is not None
        self._started = time.perf_counter()
        self._transport.write(self._load.request)

    def data_received(self, data: bytes) -> None:
        self._received += data
        if not self._load.keep_alive:
            return
        head, separator, body = self._received.partition(b"\r\n\r\n")
        if not separator or len(body) < _content_length(head):
            return
        self._load.record_response(self._started, self._received)
        self._received = b""
        if self._load.is_running():
            self.send_request()
        elif self._transport is not None:
            self._transport.close()

    def set_start_time(self, at: float) -> None:
        self._started = at

    def connection_lost(self, exc: Exception | None) -> None:
        if not self._load.keep_alive:
            self._load.record_response(self._started, self._received)
        self._load.on_disconnect()


def _content_length(head: bytes) -> int:
    for line in head.split(b"\r\n"):
        name, _, value = line.partition(b":")
        if name.lower() == b"content-length":
            return int(value)
    return 0


class Load:
    """The load generator and the collected latencies of one measurement."""

    def __init__(
        self, address: tuple[str, int], path: str, *, keep_alive: bool, clients: int
    ) -> None:
        version = "1.1" if keep_alive else "1.0"
        self.request = (
            f"GET {path} HTTP/{version}\r\nHost: {address[0]}\r\n\r\n".encode()
        )
        self.keep_alive = keep_alive
        self._address = address
        self._clients = clients
        self._latencies: list[float] = []
        self._failed = 0
        self._deadline = 0.0
        self._open_connections = 0
        self._done = asyncio.Event()

    def record_response(self, started: float, response: bytes) -> None:
        self._latencies.append(time.perf_counter() - started)
        self._failed += response[9:12] != b"200"

    def is_running(self) -> bool:
        return time.perf_counter() < self._deadline

    def on_disconnect(self) -> None:
        if not self.keep_alive and self.is_running():
            self._connect()
            return
        self._open_connections -= 1
        if self._open_connections == 0:
            self._done.set()

    def _connect(self) -> None:
        asyncio.get_running_loop().create_task(self._open_connection())

    async def _open_connection(self) -> None:
        started = time.perf_counter()
        client = Client(self)
        client.set_start_time(started)
        await asyncio.get_running_loop().create_connection(
            lambda: client, *self._address
        )

    async def run(self, name: str, seconds: float) -> LoadResult:
        """Send requests as fast as the clients can, for `seconds`."""
        started = time.perf_counter()
        self._deadline = started + seconds
        self._open_connections = self._clients
        for _ in range(self._clients):
            self._connect()
        await self._done.wait()
        return self._result(name, started)

    async def run_at_rate(self, name: str, seconds: float, rate: float) -> LoadResult:
        """Open new connections at a fixed rate, so that a slow response does not delay
        later requests.
        """
        started = time.perf_counter()
        for number in range(int(seconds * rate)):
            delay = started + number / rate - time.perf_counter()
            if delay > 0:
                await asyncio.sleep(delay)
            self._open_connections += 1
            self._connect()
        await self._done.wait()
        return self._result(name, started)

    def _result(self, name: str, started: float) -> LoadResult:
        elapsed = time.perf_counter() - started
        return LoadResult(
            name, len(self._latencies), elapsed, sorted(self._latencies), self._failed
        )


class RejectingEmitter:
    """A stub emitter that fails on any message, because a health check must not emit
    one.
    """

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        raise AssertionError(message)


def boot_clock() -> Instant:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def serve(pipe: Connection, core: int | None) -> None:
    """Run the REST API in the server process, and send its port and finally its CPU
    time through `pipe`.
    """
    if core is not None:
        os.sched_setaffinity(0, {core})
    bridge = HttpBridge(
        member="n1",
        scope="demo",
        incarnation=1,
        patroni_version="4.1.5",
        options=OPTIONS,
        client=CLIENT,
        emitter=RejectingEmitter(),
        clock=boot_clock,
        hybrid_clock=RemoteClocks(MessageStamper("n1", 1, HostClocks())),
        journal=None,
        explain=None,
        check_postgres=lambda conn_url, timeout: None,
    )
    snapshot = initial_snapshot("n1", "demo", "4.1.5", boot_clock()).model_copy(
        update={
            "document": json.dumps(STATUS),
            "role": "primary",
            "accepts_writes": True,
            "leader_until": boot_clock() + 3600,
        }
    )
    bridge.perform(
        Envelope(
            id="n1/1/1",
            hlc=HybridTime(0, 0, "n1"),
            at=boot_clock(),
            emitted_by="rest",
            cause=None,
            trace=None,
            message=PublishStatus(snapshot=snapshot),
        )
    )
    bridge.start()
    pipe.send(bridge.port)
    pipe.recv()
    times = os.times()
    pipe.send(times.user + times.system)
    bridge.stop()


def measure(
    address: tuple[str, int], path: str, seconds: float, report: Callable[[str], None]
) -> list[LoadResult]:
    async def run_all_loads() -> list[LoadResult]:
        results = []
        for keep_alive, name in (
            (True, "keep-alive connections"),
            (False, "new connections"),
        ):
            load = Load(address, path, keep_alive=keep_alive, clients=16)
            results.append(await load.run(f"{name}, 16 clients", seconds))
            report(str(results[-1]))
        load = Load(address, path, keep_alive=False, clients=0)
        results.append(
            await load.run_at_rate("new connections, 1,000 per second", seconds, 1000)
        )
        report(str(results[-1]))
        return results

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        return runner.run(run_all_loads())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument(
        "--seconds", type=float, default=3.0, help="duration of each measurement"
    )
    parser.add_argument("--url", help="measure this URL instead of starting a server")
    arguments = parser.parse_args()
    if arguments.url:
        parts = urlsplit(arguments.url)
        address = (parts.hostname or "127.0.0.1", parts.port or 80)
        measure(address, parts.path or "/", arguments.seconds, print)
        return
    cores = sorted(os.sched_getaffinity(0))
    parent_pipe, child_pipe = multiprocessing.Pipe()
    core = cores[0] if len(cores) > 1 else None
    process = multiprocessing.get_context("spawn").Process(
        target=serve, args=(child_pipe, core), daemon=True
    )
    process.start()
    if core is not None:
        os.sched_setaffinity(0, set(cores[1:]))
    address = ("127.0.0.1", parent_pipe.recv())
    results = measure(address, "/primary", arguments.seconds, print)
    parent_pipe.send(None)
    requests = sum(result.requests for result in results)
    print(f"server: {parent_pipe.recv() / requests * 1e6:.1f} µs of CPU per request")
    process.join()


if __name__ == "__main__":
    main()
