"""A real Citus cluster of several groups, and a client that checks distributed transactions."""

import contextlib
import os
import random
import shutil
import signal
import tempfile
import threading
import time
import uuid
from dataclasses import dataclass, field
from pathlib import Path

import psycopg2
import pytest

from regnal.bridges.host.sockets import shut_down_connections
from regnal.demo.binaries import unprivileged_user
from regnal.demo.cluster import ClusterPlan, DemoCluster, leave_unchanged, member_pids
from tests.contract.product import find_patroni
from tests.servers.etcd import EtcdCluster
from tests.servers.members import LOOP_WAIT, RETRY_TIMEOUT, TIMEOUT, TTL
from tests.servers.postgres import postgres_programs
from tests.servers.scratch import SCRATCH

DATABASE = "app"
PASSWORD = "it's a secret"
ACCOUNTS = 64
TAKEOVER_AFTER = 2

needs_citus = pytest.mark.skipif(
    not (postgres_programs().parent / "lib" / "citus.so").exists(),
    reason="the Citus extension is not installed; see CONTRIBUTING.md",
)


class Group(DemoCluster):
    """One group, each of whose members runs either Regnal or Patroni."""

    patroni_members = frozenset()
    lost = None
    password = PASSWORD
    """The password with which the tests log in."""

    def daemon_command(self, member):
        if member.name in self.patroni_members:
            return (f"{find_patroni()}/patroni",)
        return super().daemon_command(member)

    def connect(self, member=None):
        """Connect to the member, or else to the primary."""
        targets = (
            [member]
            if member
            else [one for one in self.members if one is not self.lost]
        )
        return psycopg2.connect(
            host=",".join(one.host for one in targets),
            port=",".join(str(one.postgres_port) for one in targets),
            user="postgres",
            password=self.password,
            dbname=DATABASE,
            connect_timeout=2,
            target_session_attrs="any" if member else "read-write",
        )

    def sql(self, statement, *arguments, member=None):
        with contextlib.closing(self.connect(member)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(statement, arguments or None)
            return cursor.fetchall() if cursor.description else []

    def primary(self):
        self.wait("a primary", TIMEOUT, lambda: self.leader() is not None)
        return self.leader() or self.primary()

    def standby(self):
        primary = self.primary()
        return next(member for member in self.members if member is not primary)

    def post(self, member, path, document):
        response = self._http.request(
            "POST", self.url(member, path), json=document, timeout=TIMEOUT
        )
        assert response.status == 200, response.data
        return response.data.decode()

    def switch_over(self):
        primary, standby = self.primary(), self.standby()
        self.post(
            primary, "switchover", {"leader": primary.name, "candidate": standby.name}
        )

    def restart(self):
        self.post(self.primary(), "restart", {})

    def freeze(self, member):
        """Suspend all processes of the member, so that its connections hang as with a lost host."""
        for pid in member_pids(member):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)

    @contextlib.contextmanager
    def losing_primary(self, *, hangs=True):
        """Lose the primary's host, wait for its successor, and start it again after the block.

        Unless `hangs` is set, the connections to it are reset at once.
        """
        lost, successor = self.primary(), self.standby()
        (self.freeze if hangs else self.kill)(lost)
        self.lost = lost
        try:
            self.wait(
                "a failover", TIMEOUT, lambda: self.status(successor, "primary") == 200
            )
            # The kernel still acknowledges packets, so the clients' TCP timeouts cannot expire.
            shut_down_connections([os.getpid()], [lost.host], lost.postgres_port)
            yield
        finally:
            self.kill(lost)
            self.lost = None
            self.start(lost)

    def change_product(self, member):
        """Replace the member's daemon with that of the other product."""
        assert self.stop_daemon(member) == 0
        self.patroni_members ^= {member.name}
        self.start(member)

    def problems(self):
        """Return the problems with Citus that the leader publishes."""
        members = self.get(self.primary(), "cluster").get("members", ())
        return [text for member in members for text in member.get("citus_problems", ())]


@dataclass
class CitusCluster:
    directory: Path
    etcd: EtcdCluster
    groups: dict = field(default_factory=dict)
    keep_files: bool = False
    """Set after a failure, to keep the logs and journals."""

    @property
    def coordinator(self):
        return self.groups[0]

    @property
    def members(self):
        return [member for group in self.groups.values() for member in group.members]

    def add_group(self, number, *, size=2, runs_patroni=False, amend=leave_unchanged):
        """Create a group in quorum mode with early takeover, and start its members."""

        def configure(member, document):
            del document["raft"]
            document["etcd3"] = {"hosts": self.etcd.hosts}
            document["citus"] = {"group": number, "database": DATABASE}
            dynamic = document["bootstrap"]["dcs"]
            del dynamic["synchronous_mode"]
            dynamic["takeover_after"] = TAKEOVER_AFTER
            dynamic["postgresql"]["parameters"]["max_connections"] = 100
            document["postgresql"]["basebackup"] = {"checkpoint": "fast"}  # for Patroni
            amend(member, document)

        plan = ClusterPlan(
            directory=self.directory / str(number),
            bin_dir=postgres_programs(),
            user=unprivileged_user(),
            synchronous=size > 1,
            ttl=TTL,
            loop_wait=LOOP_WAIT,
            retry_timeout=RETRY_TIMEOUT,
            name_prefix=f"g{number}m",
            password=PASSWORD,
        )
        group = self.groups[number] = Group(plan, size, configure)
        if runs_patroni:
            group.patroni_members = frozenset(member.name for member in group.members)
        for member in group.members:
            group.start(member)
        return group

    def wait(self, description, condition):
        def holds():
            try:
                return condition()
            except psycopg2.OperationalError:
                return False

        self.coordinator.wait(description, TIMEOUT, holds)

    def set_password(self, password):
        for group in self.groups.values():
            group.password = password

    def rows(self):
        """Return the group, role, host and port of each row of the coordinator's `pg_dist_node`."""
        query = "SELECT groupid, noderole, nodename, nodeport FROM pg_dist_node"
        return set(self.coordinator.sql(query))

    def is_healthy(self):
        """Return True if all members run and every node's metadata lists them correctly."""
        if not all(group.is_complete() for group in self.groups.values()):
            return False
        expected = {
            (
                number,
                "primary" if member is leader else "secondary",
                member.host,
                member.postgres_port,
            )
            for number, group in self.groups.items()
            for leader in [group.leader()]
            for member in group.members
        }
        return self.rows() == expected and self.is_synchronized()

    def is_synchronized(self):
        query = "SELECT 1 FROM pg_dist_node WHERE noderole = 'primary' AND NOT metadatasynced"
        return not self.coordinator.sql(query)

    def wait_until_healthy(self):
        self.wait("pg_dist_node to list all members", self.is_healthy)

    def prepared_transactions(self):
        query = "SELECT gid FROM pg_prepared_xacts"
        return [gid for group in self.groups.values() for (gid,) in group.sql(query)]


@contextlib.contextmanager
def running_citus(groups=(0, 1, 2), patroni_groups=(), amend=leave_unchanged):
    """Yield a new cluster. Afterward it is stopped, and removed unless the block failed."""
    directory = Path(tempfile.mkdtemp(prefix="regnal-citus-", dir=SCRATCH))
    directory.chmod(0o755)
    (directory / "etcd").mkdir()
    with EtcdCluster(directory / "etcd", size=1) as etcd:
        cluster = CitusCluster(directory, etcd)
        try:
            for number in groups:
                cluster.add_group(
                    number, runs_patroni=number in patroni_groups, amend=amend
                )
            cluster.wait_until_healthy()
            yield cluster
        finally:
            for group in cluster.groups.values():
                for member in group.members:
                    group.kill(member)
    if not cluster.keep_files:
        shutil.rmtree(directory, ignore_errors=True)


@dataclass(frozen=True)
class Attempt:
    began: float
    ended: float
    error: str | None


class Bank:
    """Clients that move money between accounts on different workers, and one that reads.

    A transfer changes two balances and adds a ledger entry in one distributed transaction.
    """

    WRITERS = 2

    def __init__(self, cluster):
        self._cluster = cluster
        self._stopping = threading.Event()
        self._acknowledged = []
        self.writes, self.reads = [], []
        self._threads = [
            threading.Thread(target=self._run, args=arguments, daemon=True)
            for arguments in (
                *((self._transfer, self.writes, seed) for seed in range(self.WRITERS)),
                (self._read, self.reads, self.WRITERS),
            )
        ]

    def __enter__(self):
        sql = self._cluster.coordinator.sql
        sql("CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL)")
        sql("CREATE TABLE ledger (id text PRIMARY KEY, payer int, payee int)")
        for table in ("account", "ledger"):
            sql("SELECT create_distributed_table(%s, 'id', shard_count => 4)", table)
        sql(
            "INSERT INTO account SELECT n, 0 FROM generate_series(1, %s) AS n", ACCOUNTS
        )
        for thread in self._threads:
            thread.start()
        self.wait_for_commits()
        return self

    def __exit__(self, *_):
        self._stopping.set()

    def wait_for_commits(self, count=20):
        target = len(self._acknowledged) + count
        self._cluster.wait("commits", lambda: len(self._acknowledged) >= target)

    def errors_since(self, since):
        return [one.error for one in self.writes if one.ended > since and one.error]

    def interruption(self, attempts, since):
        """Return the time from the first to the last failed attempt, or the longest wait of one
        attempt if that is longer. Attempts that use only the other groups succeed meanwhile.
        """
        recent = [one for one in attempts if one.ended > since]
        failed = [one for one in recent if one.error]
        span = (
            max(one.ended for one in failed) - min(one.began for one in failed)
            if failed
            else 0
        )
        return max(span, *(one.ended - one.began for one in recent))

    def check(self):
        """Assert that every acknowledged transfer exists, and that none is partly applied."""
        cluster, acknowledged = self._cluster, set(self._acknowledged)
        cluster.wait("current metadata, which LOCK needs", cluster.is_synchronized)
        with contextlib.closing(cluster.coordinator.connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(
                "SET lock_timeout = '80s'; LOCK account, ledger IN EXCLUSIVE MODE"
            )
            cluster.wait(
                "no prepared transactions", lambda: not cluster.prepared_transactions()
            )
            cursor.execute("SELECT id, payer, payee FROM ledger")
            entries = cursor.fetchall()
            cursor.execute("SELECT id, balance FROM account")
            balances = dict(cursor.fetchall())
        assert acknowledged <= {entry[0] for entry in entries}
        expected = dict.fromkeys(range(1, ACCOUNTS + 1), 0)
        for _, payer, payee in entries:
            if payer is not None:
                expected[payer] -= 1
                expected[payee] += 1
        assert balances == expected

    def _run(self, action, attempts, seed):
        connection, generator = None, random.Random(seed)
        while not self._stopping.wait(0.02):
            began, error = time.monotonic(), None
            try:
                connection = connection or self._cluster.coordinator.connect()
                action(connection, generator)
            except psycopg2.Error as failure:
                error = str(failure).strip().partition("\n")[0]
                if connection is not None:
                    connection.close()
                connection = None
            attempts.append(Attempt(began, time.monotonic(), error))
        if connection is not None:
            connection.close()

    def _transfer(self, connection, generator):
        payer, payee = sorted(generator.sample(range(1, ACCOUNTS + 1), 2))
        key = uuid.uuid4().hex
        if generator.random() < 0.3:  # an entry alone needs no two-phase commit
            payer = payee = None
        with connection, connection.cursor() as cursor:
            for account, amount in ((payer, -1), (payee, 1)) if payer else ():
                cursor.execute(
                    "UPDATE account SET balance = balance + %s WHERE id = %s",
                    [amount, account],
                )
            cursor.execute(
                "INSERT INTO ledger VALUES (%s, %s, %s)", [key, payer, payee]
            )
        self._acknowledged.append(key)

    def _read(self, connection, generator):
        with connection, connection.cursor() as cursor:
            cursor.execute(
                "SET LOCAL statement_timeout = '1s'; SELECT count(*) FROM account"
            )
