"""Measure what an idle daemon would cost if it only loaded its libraries and woke up on time.

    python -m benchmarks.idle_floor [SECONDS]

Each figure comes from a process of its own. `make bench` has the figures of the real daemon.
"""

import subprocess
import sys
import time
from pathlib import Path

LIBRARIES = """
import click, httptools, psycopg2, pydantic, pykka, urllib3, uvloop, yaml
class Message(pydantic.BaseModel):
    text: str
"""
IMPORTS = {
    "the interpreter": "",
    "and the libraries": LIBRARIES,
    "and Regnal's modules": "import regnal.runtime.daemon, regnal.bridges.dcs.etcd3.client",
}

WAKEUPS = """
import hmac, socket, sys, time
own = socket.socket(type=socket.SOCK_DGRAM)
own.bind(("127.0.0.1", 0))
while True:
    time.sleep(1 / float(sys.argv[1]))
    own.sendto(hmac.digest(b"key", b"beat", "sha256"), own.getsockname())
    hmac.digest(b"key", own.recv(100), "sha256")
"""
RATES = {"heartbeats alone": 4, "all wakeups of a leader": 25}
"""Wakeups per second. Each one signs, sends, receives and checks one datagram."""


def _measure_memory(code: str) -> float:
    report = "\nprint(open('/proc/self/status').read())"
    status = subprocess.check_output([sys.executable, "-c", code + report], text=True)
    return int(status.partition("VmRSS:")[2].split()[0]) / 1024


def _read_cpu_time(process: subprocess.Popen[bytes]) -> float:
    return int(Path(f"/proc/{process.pid}/schedstat").read_text().split()[0]) / 1e9


def main(seconds: float) -> None:
    for name, code in IMPORTS.items():
        print(f"{name:26} {_measure_memory(code):4.0f} MiB")
    loops = {
        name: subprocess.Popen([sys.executable, "-c", WAKEUPS, str(rate)])
        for name, rate in RATES.items()
    }
    try:
        time.sleep(1)
        before = {name: _read_cpu_time(loop) for name, loop in loops.items()}
        time.sleep(seconds)
        for name, loop in loops.items():
            used = (_read_cpu_time(loop) - before[name]) * 60 / seconds
            print(f"{name:26} {used:4.2f} s of CPU time per minute")
    finally:
        for loop in loops.values():
            loop.kill()
            loop.wait()


if __name__ == "__main__":
    main(float(sys.argv[1]) if len(sys.argv) > 1 else 60.0)
