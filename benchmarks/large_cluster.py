"""Measure a member's resource usage as the cluster grows, compared with Patroni.

    python -m benchmarks.large_cluster --patroni /path/to/a/venv/with/patroni

Three members are real. The others are stubs without PostgreSQL, because a hundred
servers do not fit on a small machine. Each stub publishes a new WAL position once per
HA loop cycle, as members do under write load, and reports through the REST API that it
is far behind.
"""

import argparse
import base64
import json
import re
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psutil
import urllib3

from benchmarks.cluster import (
    DEFAULT_TIMINGS,
    HTTP,
    BenchmarkCluster,
    EtcdCluster,
    Product,
    wait_for,
)

LOOP_WAIT = DEFAULT_TIMINGS.loop_wait
SETTLE_SECONDS = 3 * LOOP_WAIT
"""Time to wait after the stub members have joined, because each new member causes work
on all the others.
"""

REAL_MEMBERS = 3
SIZES = (3, 10, 30, 100)


class StubHandler(BaseHTTPRequestHandler):
    """The REST API of all stub members, served on one port."""

    def do_GET(self) -> None:
        status = {
            "state": "running",
            "role": "replica",
            "timeline": 1,
            "xlog": {"received_location": 1, "replayed_location": 1, "paused": False},
            "patroni": {"version": "4.1.5", "scope": "bench", "name": "stand-in"},
        }
        body = json.dumps(status).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


class StubServer(ThreadingHTTPServer):
    request_queue_size = 200

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore errors, which occur when a client disconnects before the response."""


class StubMembers:
    """A context manager that registers `size` stub members in etcd, and removes them on
    exit.
    """

    def __init__(self, etcd: str, scope: str, size: int, *, is_idle: bool) -> None:
        self._etcd, self._scope, self._size = etcd, scope, size
        self._is_idle = is_idle
        self._http = urllib3.PoolManager()
        self._api = StubServer(("127.0.0.1", 0), StubHandler)
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._api.serve_forever, daemon=True),
            threading.Thread(target=self._publish, daemon=True),
        ]
        self._position = 1 << 24
        self._lease = ""

    def __enter__(self) -> None:
        self._lease = self._request("lease/grant", {"TTL": 60})["ID"]
        for number in range(self._size):
            self._put(number)
        for thread in self._threads:
            thread.start()

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._api.shutdown()
        for thread in self._threads:
            thread.join()
        self._api.server_close()
        self._request("lease/revoke", {"ID": self._lease})

    def _publish(self) -> None:
        """Update the stubs' member keys in turn, each once per HA loop cycle, unless the cluster is idle."""
        number = 0
        while self._size and not self._stopping.wait(LOOP_WAIT / self._size):
            if not self._is_idle:
                self._put(number % self._size)
            number += 1
            if number % self._size == 0:
                self._request("lease/keepalive", {"ID": self._lease})

    def _put(self, number: int) -> None:
        self._position += 8192
        api = f"http://127.0.0.1:{self._api.server_port}/patroni"
        value = {
            "conn_url": "postgres://127.0.0.1:1/postgres",
            "api_url": api,
            "state": "running",
            "role": "replica",
            "version": "4.1.5",
            "xlog_location": self._position,
            "timeline": 1,
            "tags": {"nostream": True},  # otherwise the leader creates slots for them
        }
        path = f"/service/{self._scope}/members/s{number:03}"
        put = {"key": _base64(path), "value": _base64(json.dumps(value))}
        self._request("kv/put", {**put, "lease": self._lease})

    def _request(self, endpoint: str, payload: dict[str, Any]) -> Any:
        url = f"http://{self._etcd}/v3/{endpoint}"
        return self._http.request("POST", url, body=json.dumps(payload)).json()


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def etcd_bytes_sent(etcd: EtcdCluster) -> float:
    """Return the total bytes that the etcd servers have sent to clients."""
    found = 0.0
    for host in etcd.hosts:
        text = HTTP.request("GET", f"http://{host}/metrics").data.decode()
        sent = r"^etcd_network_client_grpc_sent_bytes_total (\S+)"
        found += sum(map(float, re.findall(sent, text, re.MULTILINE)))
    return found


def measure_idle_usage(
    members: BenchmarkCluster, etcd: EtcdCluster, seconds: int
) -> Iterator[tuple[str, float]]:
    """Yield the steady-state resource usage of one member, averaged over the three real
    ones.
    """
    processes = [psutil.Process(daemon.pid) for daemon in members.daemons.values()]

    def read_usage() -> tuple[float, float, float]:
        cpu = sum(sum(p.cpu_times()[:2]) for p in processes)
        written = sum(p.io_counters().write_chars for p in processes)
        return cpu, written, etcd_bytes_sent(etcd)

    before = read_usage()
    time.sleep(seconds)
    names = ("CPU ms per cycle", "KiB written per cycle", "KiB from the DCS per cycle")
    for name, unit, start_value, end_value in zip(
        names, (1000, 1 / 1024, 1 / 1024), before, read_usage(), strict=True
    ):
        yield (
            name,
            (end_value - start_value) * unit / REAL_MEMBERS * LOOP_WAIT / seconds,
        )
    memory = statistics.mean(p.memory_full_info().uss for p in processes)
    yield "memory MiB", memory / 2**20


def measure_election(members: BenchmarkCluster, etcd: EtcdCluster, scope: str) -> float:
    """Kill the leader and delete its key, and return the seconds until another member
    accepts writes.
    """
    lost = members.kill_host()
    path = _base64(f"/service/{scope}/leader")
    started = time.monotonic()
    url = f"http://{etcd.hosts[0]}/v3/kv/deleterange"
    HTTP.request("POST", url, body=json.dumps({"key": path}))
    wait_for("another leader", 60, lambda: members.leader() is not None)
    elapsed = time.monotonic() - started
    members.start(lost)
    return elapsed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--patroni", type=Path, help="virtual environment in which Patroni is installed"
    )
    parser.add_argument("--etcd", type=Path, default=Path("/usr/bin/etcd"))
    parser.add_argument(
        "--seconds",
        type=int,
        default=30,
        help="duration of the measurement at each size",
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=SIZES)
    parser.add_argument(
        "--idle", action="store_true", help="the stubs' WAL positions do not change"
    )
    args = parser.parse_args()
    bin_dir = Path(sys.executable).parent
    products = [Product("regnal", (str(bin_dir / "regnal"),), ())]
    if args.patroni:
        products.append(
            Product("patroni", (str(args.patroni / "bin" / "patroni"),), ())
        )
    for product in products:
        with tempfile.TemporaryDirectory() as directory:
            etcd = EtcdCluster(Path(directory), args.etcd)
            members = BenchmarkCluster(product, etcd.amend)
            scope = members.scope
            members.start_missing()
            try:
                for size in args.sizes:
                    wait_for("three members", 120, members.is_complete)
                    with StubMembers(
                        etcd.hosts[0], scope, size - REAL_MEMBERS, is_idle=args.idle
                    ):
                        time.sleep(SETTLE_SECONDS)
                        figures = dict(measure_idle_usage(members, etcd, args.seconds))
                        figures["election s"] = measure_election(members, etcd, scope)
                    for name, value in figures.items():
                        print(f"{product.name:8} {size:4} {name:28} {value:9.2f}")
                    sys.stdout.flush()
            finally:
                members.stop()
                etcd.stop()


if __name__ == "__main__":
    main()
