"""Two sites joined by a network link: a primary cluster and its standby cluster.

Each site has two members on separate hosts and its own scope in etcd. Both sites can
reach etcd even when the link is cut. A client writes to whichever member is a primary.
"""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg2

from regnal.demo.binaries import postgres_directory, unprivileged_user
from regnal.demo.cluster import (
    Amend,
    ClusterPlan,
    DemoCluster,
    DemoMember,
    Document,
    leave_unchanged,
)
from regnal.demo.writer import DemoWriter
from tests.faults.dcs_servers import EtcdOnHosts
from tests.faults.lab import KEEP_VARIABLE, LOOP_WAIT, RETRY_TIMEOUT, TTL
from tests.faults.network import Network, NetworkHost
from tests.servers.members import TIMEOUT
from tests.servers.scratch import SCRATCH

PASSWORD = "the-same-at-both-sites"


SLOT = "other_site"
"""The slot in which the primary site retains WAL for the other (docs/two-sites.md)."""


@dataclass
class Site:
    """One cluster and its hosts."""

    name: str
    cluster: DemoCluster
    hosts: tuple[NetworkHost, ...]

    @property
    def members(self) -> tuple[DemoMember, ...]:
        return self.cluster.members

    @property
    def remote(self) -> dict[str, str]:
        """The `standby_cluster` settings with which another site follows this one."""
        return {
            "primary_slot_name": SLOT,
            "host": ",".join(member.host for member in self.members),
            "port": str(self.members[0].postgres_port),
        }

    def start(self) -> None:
        for member in self.members:
            self.cluster.start(member)

    def wait(self, what: str, condition: Any, seconds: float = TIMEOUT) -> None:
        self.cluster.wait(f"{what} ({self.name})", seconds, condition)

    def leader(self, role: str = "leader") -> DemoMember | None:
        """Return the member that responds 200 on this endpoint, if any."""
        for member in self.members:
            if self.cluster.status(member, role) == 200:
                return member
        return None

    def wait_for(self, role: str) -> DemoMember:
        """Wait until a member is `primary` or `standby-leader`, and the others stream."""

        def is_complete() -> bool:
            leader = self.leader(role)
            if leader is None:
                return False
            listed = self.cluster.get(leader, "cluster").get("members", ())
            others = [m for m in listed if m["name"] != leader.name]
            return len(others) == len(self.members) - 1 and all(
                m["state"] == "streaming" for m in others
            )

        self.wait(f"a {role} with streaming replicas", is_complete)
        leader = self.leader(role)
        return leader if leader is not None else self.wait_for(role)

    def timeline(self, member: DemoMember) -> int:
        return int(self.cluster.get(member, "patroni").get("timeline", 0))

    def streams(self, member: DemoMember) -> bool:
        """Return True if this member's WAL receiver is streaming."""
        status = self.cluster.get(member, "patroni")
        return bool(status.get("replication_state") == "streaming")

    def writable(self) -> list[str]:
        """Return the members whose PostgreSQL accepts writes."""
        return [
            member.name
            for member in self.members
            if self.query(member, "SELECT pg_is_in_recovery()") == [(False,)]
        ]

    def query(self, member: DemoMember, statement: str) -> list[tuple[Any, ...]] | None:
        """Return the rows of a statement, or None if it fails."""
        try:
            connection = psycopg2.connect(self.cluster.connection_string_to(member))
        except psycopg2.Error:
            return None
        try:
            connection.autocommit = True
            with connection.cursor() as cursor:
                cursor.execute(statement)
                return list(cursor.fetchall()) if cursor.description else []
        except psycopg2.Error:
            return None
        finally:
            connection.close()

    def rows(self, member: DemoMember) -> set[int]:
        found = self.query(member, "SELECT id FROM regnal_demo") or []
        return {row[0] for row in found}

    def ctl(self, *arguments: str) -> str:
        """Run regnalctl, assert that it succeeds, and return its output."""
        done = self.cluster.ctl(*arguments)
        assert done.returncode == 0, (arguments, done.stdout, done.stderr)
        return done.stdout


@dataclass
class SitePair:
    network: Network
    east: Site
    west: Site
    writer: DemoWriter

    def cut(self) -> None:
        """Silently drop all packets between the sites."""
        for host in self.east.hosts:
            self.network.cut(host, *self.west.hosts)

    def heal(self) -> None:
        self.network.heal()

    def wait_until_replicating(self) -> None:
        """Wait until one site has a primary and all members of the other are streaming."""

        def is_replicating() -> bool:
            for source, follower in ((self.east, self.west), (self.west, self.east)):
                primary = source.leader("primary")
                leader = follower.leader("standby-leader")
                if primary is not None and leader is not None:
                    return all(follower.streams(m) for m in follower.members)
            return False

        self.east.wait("one site to follow the other", is_replicating)

    def lost_rows(self, site: Site, role: str = "primary") -> set[int]:
        """Return the acknowledged rows that are missing on the site's leader."""
        acknowledged = set(self.writer.acknowledged)
        leader = site.wait_for(role)
        return acknowledged - site.rows(leader)


class SiteFactory:
    """Creates sites that share a network and etcd, and registers their cleanup."""

    def __init__(
        self, directory: Path, network: Network, cleanup: contextlib.ExitStack
    ) -> None:
        self.directory = directory
        self.network = network
        self.cleanup = cleanup
        self.user = unprivileged_user()
        self._etcd = EtcdOnHosts(directory, [network.add("etcd1")])
        self._etcd.start()
        cleanup.callback(self._etcd.stop)

    def site(
        self,
        name: str,
        remote: Mapping[str, Any] | None = None,
        *,
        members: int = 1,
        modify: Amend = leave_unchanged,
    ) -> Site:
        """Create a site. `remote` is its `standby_cluster` section, or None for a
        primary site.
        """
        hosts = tuple(self.network.add(f"{name}{n + 1}") for n in range(members))

        def amend_all(member: DemoMember, document: Document) -> None:
            del document["raft"]
            # regnalctl is on another host.
            document["restapi"]["allowlist"] = ["127.0.0.1", self.network.subnet]
            document["etcd3"] = {"hosts": self._etcd.urls}
            dcs = document["bootstrap"]["dcs"]
            dcs["slots"] = {SLOT: {"type": "physical", "cluster_type": "primary"}}
            if remote is not None:
                dcs["standby_cluster"] = dict(remote)
            modify(member, document)

        plan = ClusterPlan(
            directory=self.directory / name,
            bin_dir=postgres_directory(),
            user=self.user,
            synchronous=False,
            ttl=TTL,
            loop_wait=LOOP_WAIT,
            retry_timeout=RETRY_TIMEOUT,
            hosts=tuple(host.host(self.user) for host in hosts),
            clients=(self.network.subnet,),
            scope=name,
            name_prefix=name,
            password=PASSWORD,
        )
        cluster = DemoCluster(plan, count=members, amend=amend_all)
        self.cleanup.callback(cluster.stop)
        return Site(name, cluster, hosts)


@contextlib.contextmanager
def site_factory() -> Iterator[SiteFactory]:
    directory = Path(tempfile.mkdtemp(prefix="regnal-sites-", dir=SCRATCH))
    directory.chmod(0o755)
    with contextlib.ExitStack() as cleanup:
        if KEEP_VARIABLE not in os.environ:
            cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
        network = cleanup.enter_context(Network())
        yield SiteFactory(directory, network, cleanup)


@contextlib.contextmanager
def two_sites() -> Iterator[SitePair]:
    """Yield east as the primary site under load, and west as its standby cluster."""
    with site_factory() as factory:
        east = factory.site("east", members=2)
        east.start()
        east.wait_for("primary")
        west = factory.site("west", east.remote, members=2)
        writer = DemoWriter(_primary_conninfo(east, west))
        writer.start()
        factory.cleanup.callback(writer.stop)
        west.start()
        west.wait_for("standby-leader")
        factory.cleanup.callback(factory.network.heal)
        yield SitePair(factory.network, east, west, writer)


def _primary_conninfo(*sites: Site) -> str:
    """Return a connection string that selects the primary among these sites."""
    members = [member for site in sites for member in site.members]
    return (
        f"host={','.join(m.host for m in members)} "
        f"port={','.join(str(m.postgres_port) for m in members)} "
        f"user=postgres password={PASSWORD} dbname=postgres connect_timeout=2 "
        "target_session_attrs=read-write tcp_user_timeout=2000 "
        "keepalives_idle=1 keepalives_interval=1"
    )
