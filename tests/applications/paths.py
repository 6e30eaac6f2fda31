"""A cluster with the tutorial's settings, and clients on each path of the manual."""

import contextlib
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import psycopg2

from benchmarks.cluster import DEFAULT_TIMINGS
from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.demo.cluster import DemoMember, Document
from tests.applications import virtual_ip
from tests.applications.clients import KINDS, TABLE, Clients
from tests.applications.host import ApplicationHost
from tests.faults.consul_servers import ConsulOnHosts
from tests.faults.dcs_servers import DCSOnHosts
from tests.faults.lab import Lab, running_lab
from tests.servers.members import wait_until_takeover_is_possible
from tests.servers.variations import Variation

CONSUL_DNS = "libpq with Consul DNS"

HEADINGS = {
    "libpq through HAProxy": "HAProxy",
    "libpq through PgBouncer": "PgBouncer",
    "libpq with all hosts": "libpq and psycopg",
    "libpq with a virtual IP address": "Virtual IP address",
    CONSUL_DNS: "Consul DNS",
}
"""The paths that are a connection string, with the section that has it."""

JDBC, NODE = "JDBC through HAProxy", "node-postgres through HAProxy"

HANG = 120.0
"""Seconds after which a client counts as hanging. TCP's own timers are far longer."""


@dataclass(frozen=True)
class Applications:
    lab: Lab
    host: ApplicationHost
    haproxy: subprocess.Popen[bytes]
    connection_strings: dict[str, str]
    clients: dict[str, Clients]
    """By path."""

    def wait_for_early_takeover(self) -> None:
        wait_until_takeover_is_possible(self.lab.scenario, self.lab.scenario.leader())

    def lose_leader(self) -> tuple[DemoMember, float]:
        """Cut the leader's power. Return it, and the time just before."""
        leader, now = self.lab.scenario.leader(), time.monotonic()
        self.lab.lose_host(leader)
        virtual_ip.forget_address(leader)
        return leader, now

    def wait_until_connected(self, primary: DemoMember) -> None:
        """Return when every client works on this member, and the waiting ones wait there."""
        self.wait_for_commits(primary, 0.0, ("waiting",))
        self.wait_for_commits(primary, time.monotonic(), ("busy", "new"))

    def wait_for_commits(
        self, member: DemoMember, since: float, kinds: tuple[str, ...] = KINDS
    ) -> dict[tuple[str, str], float]:
        """Return the seconds until each client committed on the member, by path and kind."""
        found = {}
        for path, clients in self.clients.items():
            for kind in kinds:
                commit = partial(clients.first_commit, kind, member.name, since)
                self.lab.scenario.wait(f"the {kind} client of {path}", commit, HANG)
                found[path, kind] = commit() - since
        return found


def execute(lab: Lab, statements: str) -> None:
    """Run statements in the applications' database."""
    dsn = lab.cluster.connection_string_to(lab.scenario.leader())
    with contextlib.closing(psycopg2.connect(dsn, dbname="app")) as session, session:
        session.cursor().execute(statements)


def _configure(member: DemoMember, document: Document) -> None:
    document["bootstrap"]["dcs"] |= RECOMMENDED_SETTINGS
    parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
    parameters["max_connections"] = 100
    document["postgresql"]["parameters"]["lab.member"] = member.name
    virtual_ip.queue_callbacks(member, document)
    if "consul" in document:
        document["consul"]["register_service"] = True


@contextlib.contextmanager
def running_applications(
    dcs: type[DCSOnHosts], program: str | None = None
) -> Iterator[Applications]:
    """Yield when all clients commit. Only a lab on Consul has the path through its DNS."""
    with contextlib.ExitStack() as cleanup:
        lab = cleanup.enter_context(
            running_lab(
                dcs,
                _configure,
                synchronous=True,
                program=program,
                variations={Variation.COLOCATED_DCS},
                timings=DEFAULT_TIMINGS,
                tls=True,
            )
        )
        leader = lab.scenario.leader()
        lab.scenario.sql(leader, "CREATE DATABASE app")
        execute(lab, TABLE)
        host = ApplicationHost(lab, cleanup)
        virtual_ip.run_callbacks(
            lab, host.recipe("Virtual IP address", "bash"), cleanup
        )
        haproxy = host.start_haproxy()
        host.start_pgbouncer()
        if dcs is ConsulOnHosts:
            host.start_dnsmasq()
        strings = {
            path: host.recipe(heading, "text").strip()
            for path, heading in HEADINGS.items()
            if dcs is ConsulOnHosts or path != CONSUL_DNS
        }
        clients = {path: host.run_libpq(path, dsn) for path, dsn in strings.items()}
        clients |= {JDBC: host.run_jdbc(JDBC), NODE: host.run_node(NODE)}
        applications = Applications(lab, host, haproxy, strings, clients)
        applications.wait_until_connected(leader)
        yield applications
