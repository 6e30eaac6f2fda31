"""Time every command and route on a usual cluster, and on one that is ten times as large.

    python -m benchmarks.tenfold [PATTERN]

The cluster grows from 3 to 30 members (27 are the stubs of `large_cluster`), from 5 to 50 slots,
from 20 to 200 parameters, and from 3 to 30 switchovers, each of which adds an incident and a line
of history. The commands come from click and the routes from the router's table. One that this
module does not list is an error.

The figures are CPU times in milliseconds. That of the daemons is the sum of all three, including
their idle work and the children that ended meanwhile. A route's figure is the mean of up to 20
requests.
"""

import argparse
import re
import resource
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import click
import psutil

from benchmarks.cluster import (
    HTTP,
    BenchmarkCluster,
    EtcdCluster,
    Product,
    cpu_seconds,
    wait_for,
)
from benchmarks.incident_memory import wait_until_recovered
from benchmarks.large_cluster import LOOP_WAIT, REAL_MEMBERS, StubMembers
from regnal.bridges.http.endpoints import ENDPOINTS
from regnal.cli.ctl.commands import ctl
from regnal.cli.main import regnal
from regnal.demo.cluster import DemoMember, Document

PROGRAMS = Path(sys.executable).parent
SWITCHOVERS, SLOTS, PARAMETERS = 3, 5, 20
TIMEOUT = 300

COMMANDS = {
    "regnal generate-sample-config": "",
    "regnal validate-config": "--ignore-listen-port {config}",
    "regnal certificates": "--directory {output}.tls {members}",
    "regnal doctor": "{config}",
    "regnal manual": "console",
    "regnal version": "",
    "regnal explain": "{journals}",
    "regnal events": "{journals}",
    "regnal journal export": "{journals} --output {output}.tar",
    "regnal journal ls": "{journal}",
    "regnal journal show": "{journals}",
    "regnal journal tail": "{journal}",
    "regnal journal unpack": "{output}.tar {output}.unpacked",
    "regnal journal verify": "{journals}",
    "regnal trace export": "{journals} --output {output}.trace",
    "regnal replay what-if": "{journals} --set ttl=40",
    "regnal replay steps": "{journals}",
    "regnal replay state": "{journals}",
    "regnal testcase": "latest {journals} --output {output}.py",
    "regnal rules": "",
    "regnal states": "",
    "regnalctl ack": "--all",
    "regnalctl dsn": "",
    "regnalctl edit-config": "--force -p work_mem={count}MB",
    "regnalctl explain": "",
    "regnalctl flush": "{scope} restart --force",
    "regnalctl history": "",
    "regnalctl incidents": "--all",
    "regnalctl list": "--age",
    "regnalctl pause": "",
    "regnalctl query": "-r primary -U postgres -c 'SELECT 1'",
    "regnalctl reload": "--force",
    "regnalctl resume": "",
    "regnalctl roll": "{scope} restart --dry-run",
    "regnalctl show-config": "",
    "regnalctl topology": "",
    "regnalctl verdict": "",
    "regnalctl version": "{scope}",
}
"""The arguments of each command that is timed."""

QUERIES = {"GET /events": "?since=1d&follow=false", "GET /patroni": "?now"}
CHANGES = (
    *("PATCH /config", "PUT /config", "POST /reload", "POST /incidents"),
    *("DELETE /switchover", "DELETE /restart", "POST /sigterm"),
)
"""The routes that are timed besides those of GET."""

NOT_TIMED = {
    "see compare_patroni": (
        *("regnal run", "regnalctl switchover", "regnalctl failover"),
        *("POST /switchover", "POST /failover"),
    ),
    "see planned_steps": (
        "regnalctl restart",
        "POST /restart",
        "regnal pooler",
        "POST /poolers",
        "POST /drain",
    ),
    "see citus": ("POST /citus", "POST /mpp"),
    "see observer": ("regnal observe",),
    "see replay_verify": ("regnal replay verify",),
    "see restore": ("regnalctl restore",),
    "see simulation": ("regnal simulate",),
    "see upgrade": ("regnalctl upgrade", "POST /upgrade"),
    "no benchmark; these run until they are stopped": (
        *("regnal demo", "regnal raft-controller", "regnalctl ui"),
    ),
    "no benchmark; these need another service or another configuration": (
        *("regnal barman config-switch", "regnal barman recover", "regnal aws-tags"),
        *("regnal wale-restore", "regnal generate-config", "regnalctl backup"),
        *("regnal webhooks", "POST /failsafe"),
    ),
    "no benchmark; these replace a member or the cluster": (
        *("regnalctl reinit", "regnalctl remove", "regnalctl scaffold"),
        *(
            "regnalctl demote-cluster",
            "regnalctl promote-cluster",
            "POST /reinitialize",
        ),
    ),
}


class Cost(NamedTuple):
    client: float
    daemons: float
    status: int
    """The HTTP status, or the exit status, which is 124 after `TIMEOUT`."""


def commands_of(name: str, command: click.Command) -> Iterator[str]:
    if not isinstance(command, click.Group):
        yield name
        return
    context = click.Context(command)
    for word in command.list_commands(context):
        if subcommand := command.get_command(context, word):
            yield from commands_of(f"{name} {word}", subcommand)


def timed_jobs() -> list[str]:
    """Raise LookupError if the tables differ from the product's commands and routes."""
    routes = [f"{method} /{name}" for method, name in ENDPOINTS]
    timed = [*(one for one in routes if one.startswith("GET")), *COMMANDS, *CHANGES]
    listed = {*timed, *(one for names in NOT_TIMED.values() for one in names)}
    found = {*routes, *commands_of("regnal", regnal), *commands_of("regnalctl", ctl)}
    if listed != found:
        raise LookupError(f"not listed, or removed: {sorted(listed ^ found)}")
    return timed


def daemons_cpu(members: BenchmarkCluster) -> float:
    total = 0.0
    for daemon in members.daemons.values():
        times = psutil.Process(daemon.pid).cpu_times()
        clock = (~daemon.pid << 3) | 2  # as from clock_getcpuclockid(3)
        total += time.clock_gettime(clock) + times.children_user + times.children_system
    return total * 1000


def is_quiet(members: BenchmarkCluster) -> bool:
    """Return True if the daemons and their children use less than 5% of a core for a cycle."""

    def used() -> float:
        total = daemons_cpu(members) / 1000
        for daemon in members.daemons.values():
            for child in psutil.Process(daemon.pid).children():
                with suppress(psutil.NoSuchProcess):
                    total += cpu_seconds(child)
        return total

    before = used()
    time.sleep(LOOP_WAIT)
    return used() - before < 0.05 * LOOP_WAIT


def children_cpu() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1000


def time_command(members: BenchmarkCluster, job: str, count: int) -> Cost:
    journals = [str(one) for one in sorted(members.directory.glob("m?/data.journal"))]
    arguments = COMMANDS[job].format(
        config=members.config(0),
        scope=members.scope,
        count=count,
        members=" ".join(f"m{number}" for number in range(count)),
        journal=journals[0],
        journals=" ".join(journals),
        output=members.directory / f"test_{count}",
    )
    program, *words = job.split()
    options = ["-c", str(members.config(0))] if program == "regnalctl" else []
    command = [str(PROGRAMS / program), *options, *words, *shlex.split(arguments)]
    client, daemons = children_cpu(), daemons_cpu(members)
    finished = subprocess.run(
        ["timeout", str(TIMEOUT), *command],
        input=b"",
        stdout=subprocess.DEVNULL,
        env={"PGPASSWORD": "secret"},
        check=False,
    )
    daemons = daemons_cpu(members) - daemons
    return Cost(children_cpu() - client, daemons, finished.returncode)


def time_route(members: BenchmarkCluster, job: str) -> Cost:
    leader, (method, name) = members.running_leader(), job.split(" /")
    config = HTTP.request("GET", members.url(leader, "config")).json()
    url = members.url(leader, name + QUERIES.get(job, ""))
    client, daemons = time.thread_time(), daemons_cpu(members)
    deadline = time.monotonic() + 1
    for count in range(1, 21):
        body = {
            "PATCH /config": {"max_timelines_history": 1000 + count},
            "PUT /config": config | {"max_timelines_history": 2000 + count},
            "POST /incidents": {"acknowledge": "all"},
        }.get(job)
        status = HTTP.request(method, url, json=body, timeout=TIMEOUT).status
        if time.monotonic() > deadline:
            break
    client = (time.thread_time() - client) * 1000
    return Cost(client / count, (daemons_cpu(members) - daemons) / count, status)


def grow(members: BenchmarkCluster, factor: int) -> None:
    """Give the cluster this many times the usual slots, parameters and switchovers."""
    while True:
        wait_until_recovered(members)
        name = members.sql("SELECT pg_walfile_name(pg_current_wal_lsn())")[0][0]
        if int(name[:8], 16) > factor * SWITCHOVERS:
            break
        members.switchover()
    slots = {f"slot_{n}": {"type": "physical"} for n in range(factor * SLOTS)}
    parameters = {f"app.setting_{n}": n for n in range(factor * PARAMETERS)}
    change = {"slots": slots, "postgresql": {"parameters": parameters}}
    url = members.url(members.running_leader(), "config")
    assert HTTP.request("PATCH", url, json=change, timeout=TIMEOUT).status == 200


def measure(
    members: BenchmarkCluster, etcd: EtcdCluster, jobs: list[str], factor: int
) -> list[Cost]:
    grow(members, factor)
    count = factor * REAL_MEMBERS
    with StubMembers(etcd.hosts[0], members.scope, count - REAL_MEMBERS, is_idle=True):
        wait_for("the slots and the diagnoses", 6 * TIMEOUT, lambda: is_quiet(members))
        return [
            time_command(members, job, count)
            if job in COMMANDS
            else time_route(members, job)
            for job in jobs
        ]


def print_costs(jobs: list[str], usual: list[Cost], large: list[Cost]) -> None:
    print(
        f"{'':30} {'client':>8} {'10 x':>8} ratio {'daemons':>8} {'10 x':>8} ratio status"
    )
    for job, one, other in zip(jobs, usual, large, strict=True):
        pairs = (one.client, other.client), (one.daemons, other.daemons)
        cells = (f"{a:8.1f} {b:8.1f} {b / max(a, 0.01):5.1f}" for a, b in pairs)
        print(f"{job:30}", *cells, one.status, other.status)
    for reason, names in NOT_TIMED.items():
        print(f"Not timed ({reason}): {', '.join(names)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression")
    pattern = parser.parse_args().pattern
    jobs = [one for one in timed_jobs() if re.search(pattern, one)]
    with tempfile.TemporaryDirectory() as directory:
        etcd = EtcdCluster(Path(directory), Path("/usr/bin/etcd"))

        def amend(member: DemoMember, document: Document) -> None:
            etcd.amend(member, document)
            parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
            parameters["max_replication_slots"] = 20 * SLOTS

        product = Product("regnal", (str(PROGRAMS / "regnal"),), ())
        members = BenchmarkCluster(product, amend, synchronous_mode="quorum")
        try:
            members.start_missing()
            usual, large = (measure(members, etcd, jobs, one) for one in (1, 10))
        finally:
            members.stop()
            etcd.stop()
    print_costs(jobs, usual, large)


if __name__ == "__main__":
    main()
