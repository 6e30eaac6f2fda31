"""A real cluster for scenarios, with any DCS.

`ScenarioCluster` combines the demo cluster, a client that writes continuously, control of the
DCS, and queries to single servers.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

import psutil
import psycopg2

from regnal.demo.binaries import unprivileged_user
from regnal.demo.cluster import (
    SCOPE,
    SYNCHRONOUS_ROLES,
    Amend,
    ClusterPlan,
    DemoCluster,
    DemoMember,
    Document,
    leave_unchanged,
    member_pids,
)
from regnal.journal.chain_check import Damage
from regnal.journal.reader import JournalRecord, follow
from tests.oracle.real_clusters import WitnessingWriter, check_reports
from tests.servers.postgres import postgres_programs
from tests.servers.processes import ServerProcess
from tests.servers.scratch import SCRATCH
from tests.servers.variations import LAB_ONLY, Variation, in_operation, varied_cluster

TTL = 20
"""The smallest allowed `ttl`, in seconds."""

LOOP_WAIT = 3
RETRY_TIMEOUT = 5

TIMEOUT = 90.0
"""Seconds. Generous enough for a busy machine; not a performance requirement."""


class DCSControl(Protocol):
    """A cluster's DCS, which a scenario can suspend and resume."""

    def amend(self, member: DemoMember, document: Document) -> None:
        """Add the DCS section to the member's configuration."""
        ...

    def stop(self, scenario: ScenarioCluster) -> None:
        """Stop responding, without closing connections."""
        ...

    def resume(self, scenario: ScenarioCluster) -> None: ...


class EmbeddedRaft:
    """The Raft DCS embedded in the members, as the demo configures it."""

    def amend(self, member: DemoMember, document: Document) -> None: ...

    def stop(self, scenario: ScenarioCluster) -> None:
        raise NotImplementedError("only links between the members can be held")

    def resume(self, scenario: ScenarioCluster) -> None: ...


class ExternalDCS:
    """A DCS that runs on separate servers."""

    def __init__(
        self,
        name: str,
        section: Callable[[str], Document],
        servers: Sequence[ServerProcess],
    ) -> None:
        """`section` returns the content of the configuration section `name` for a
        member.
        """
        self._name = name
        self._section = section
        self.servers = servers

    def amend(self, member: DemoMember, document: Document) -> None:
        del document["raft"]
        document[self._name] = self._section(member.name)

    def stop(self, scenario: ScenarioCluster) -> None:
        for server in self.servers:
            server.pause()

    def resume(self, scenario: ScenarioCluster) -> None:
        for server in self.servers:
            server.resume()


@dataclass
class ScenarioCluster:
    cluster: DemoCluster
    dcs: DCSControl
    writer: WitnessingWriter
    outages: dict[str, float] = field(default_factory=dict)
    """Longest time without an acknowledged commit, by cause."""

    keep_files: bool = False
    """Set after a failure, to keep the logs and journals."""

    report_limit: str | None = None
    """The limit in docs/explain.md that the test meets. Wrong reports are then only listed."""

    @property
    def members(self) -> tuple[DemoMember, ...]:
        return self.cluster.members

    def leader(self) -> DemoMember:
        """Wait for a primary and return it."""
        self.wait("a primary", lambda: self.cluster.leader() is not None)
        leader = self.cluster.leader()
        return leader if leader is not None else self.leader()

    def replicas(self) -> list[DemoMember]:
        leader = self.leader()
        return [member for member in self.members if member is not leader]

    def wait(
        self, description: str, condition: Callable[[], bool], seconds: float = TIMEOUT
    ) -> None:
        self.cluster.wait(description, seconds, condition)

    def wait_until_healthy(self) -> None:
        """Wait for a primary, streaming standbys, and successful commits."""
        self.wait("a healthy cluster", self.cluster.is_complete)
        self.wait_for_commits()

    def wait_for_commits(self, count: int = 20) -> None:
        since = time.monotonic()
        self.wait("commits", lambda: self.writer.commits_since(since) >= count)

    def wait_for_another_leader(self, former: DemoMember) -> DemoMember:
        self.wait(
            "another primary", lambda: self.cluster.leader() not in (None, former)
        )
        return self.leader()

    def record_outage(self, description: str, since: float) -> float:
        outage = self.writer.longest_outage(since).seconds
        self.outages[description] = outage
        return outage

    def ctl(self, *arguments: str) -> str:
        """Run regnalctl, assert that it succeeds, and return its output."""
        result = self.cluster.ctl(*arguments)
        assert result.returncode == 0, (arguments, result.stdout, result.stderr)
        return result.stdout

    def has_member_key(self, member: DemoMember) -> bool:
        rows = json.loads(self.ctl("list", "-f", "json"))
        return any(row["Member"] == member.name for row in rows)

    def sql(self, member: DemoMember, statement: str) -> list[tuple[Any, ...]]:
        """Run a statement on the member's server, whatever its role. Raises
        psycopg2.Error.
        """
        connection = psycopg2.connect(self.cluster.connection_string_to(member))
        try:
            connection.autocommit = True
            with connection.cursor() as cursor:
                cursor.execute(statement)
                return list(cursor.fetchall()) if cursor.description else []
        finally:
            connection.close()

    def accepts_writes(self, member: DemoMember) -> bool:
        return self.is_in_recovery(member) is False

    def is_in_recovery(self, member: DemoMember) -> bool | None:
        """Return pg_is_in_recovery(), or None if PostgreSQL does not respond."""
        try:
            return bool(self.sql(member, "SELECT pg_is_in_recovery()")[0][0])
        except psycopg2.Error:
            return None

    def heal(self) -> None:
        """Resume and restart everything, and wait until the cluster is healthy."""
        self.resume_all()
        for member in self.members:
            if not self.cluster.is_running(member):
                self.cluster.kill(member)
                self.cluster.start(member)
        self.wait_until_healthy()

    def resume_all(self) -> None:
        self.dcs.resume(self)
        for member in self.members:
            for pid in member_pids(member):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)

    def timeline(self, member: DemoMember) -> int:
        timeline: int = self.cluster.get(member, "patroni")["timeline"]
        return timeline

    def has_pending_restart(self, member: DemoMember) -> bool:
        """Return True if the member has a pending restart."""
        return bool(self.cluster.get(member, "patroni").get("pending_restart"))

    def dynamic(self) -> dict[str, Any]:
        return self.cluster.get(self.leader(), "config")


def synchronous_standbys(scenario: ScenarioCluster) -> list[str]:
    """Return the names of the synchronous standbys."""
    members = scenario.cluster.get(scenario.leader(), "cluster").get("members", ())
    return [member["name"] for member in members if member["role"] in SYNCHRONOUS_ROLES]


def postmaster_pid(member: DemoMember) -> int:
    """Return the PID in postmaster.pid, or 0 if there is none."""
    try:
        return int((member.data / "postmaster.pid").read_text().split("\n")[0])
    except OSError, ValueError:
        return 0


def backends(member: DemoMember, title: str) -> list[psutil.Process]:
    """Return the postmaster's child processes whose title contains `title`, such as
    `walsender`. Spaces are ignored, because PostgreSQL 10 writes `wal sender`.
    """
    children = psutil.Process(postmaster_pid(member)).children()
    return [child for child in children if title in _title(child)]


def _title(process: psutil.Process) -> str:
    """Return the process title without spaces; empty if the process has exited."""
    try:
        return "".join(process.cmdline()).replace(" ", "")
    except psutil.NoSuchProcess, psutil.ZombieProcess:
        return ""


def stop_sending(member: DemoMember) -> None:
    """Suspend the WAL senders, leaving the standbys connected."""
    for sender in backends(member, "walsender"):
        with contextlib.suppress(psutil.NoSuchProcess):  # a short-lived connection
            sender.suspend()


def records(member: DemoMember) -> Iterator[JournalRecord]:
    """Yield the records written to the member's journal so far."""
    for item in follow(member.journal):
        if isinstance(item, int):
            return
        assert not isinstance(item, Damage), item
        yield item


def journal_messages(
    member: DemoMember, kind: str, after: int = 0
) -> list[dict[str, Any]]:
    """Return the journal's messages of this kind after the given record number."""
    return [
        record.fields
        for record in records(member)
        if record.kind == "message"
        and record.n > after
        and kind.encode() in record.line  # Parsing every record is slow.
        and record.fields["type"] == kind
    ]


def last_view(member: DemoMember) -> Document | None:
    """Return the DCS keys as the member last recorded them, or None if it has not yet."""
    found = [one for one in records(member) if b'"cluster_observed"' in one.line]
    messages = (one.fields for one in reversed(found) if one.kind == "message")
    views = (
        one["data"]["view"] for one in messages if one["type"] == "cluster_observed"
    )
    return next(views, None)


def may_take_over(scenario: ScenarioCluster, leader: DemoMember) -> bool:
    """Return True if the leader permits an early takeover, and its standbys know it.

    The leader's `takeovers_judged` does not show that. It can stem from an earlier term, and
    it stands while the permission is revoked to add a standby. In quorum mode, every
    running standby must therefore be listed already.
    """
    sync = (last_view(leader) or {}).get("sync")
    if not sync or sync["leader"] != leader.name or sync["takeover_after"] is None:
        return False
    others = [one for one in scenario.members if one is not leader]
    listed = [one for one in others if one.name in sync["standbys"]]
    mode = scenario.cluster.get(leader, "config").get("synchronous_mode")
    running = [one for one in others if scenario.cluster.is_running(one)]
    if mode is None or (mode == "quorum" and not set(running) <= set(listed)):
        return False
    return all((last_view(one) or {}).get("sync") == sync for one in listed)


def wait_until_takeover_is_possible(
    scenario: ScenarioCluster, leader: DemoMember
) -> None:
    scenario.wait(
        "standbys that may take over", lambda: may_take_over(scenario, leader)
    )


def remove_from_dcs(member: DemoMember, *options: str) -> None:
    """Run `regnalctl remove` for the member's cluster, which must have no leader."""
    program = "from regnal.cli.ctl.commands import main; main()"
    subprocess.run(
        [
            sys.executable,
            "-c",
            program,
            "-c",
            member.configuration,
            "remove",
            SCOPE,
            *options,
        ],
        input=f"{SCOPE}\nYes I am aware\n".encode(),
        timeout=TIMEOUT,
        check=True,
    )


def last_record(member: DemoMember) -> int:
    return max((record.n for record in records(member)), default=0)


@contextlib.contextmanager
def running_cluster(
    dcs: DCSControl,
    modify: Amend = leave_unchanged,
    *,
    synchronous: bool = False,
    kind: type[DemoCluster] = DemoCluster,
    variations: Collection[Variation] = (),
) -> Iterator[ScenarioCluster]:
    """Yield a newly bootstrapped cluster of three, with a client writing.

    Afterwards its reports are checked, and it is stopped, and removed unless a test failed.
    `variations` need root.
    """
    assert LAB_ONLY.isdisjoint(variations), "these variations need `running_lab`"
    assert kind is DemoCluster or not variations, "variations need their own class"
    directory = Path(tempfile.mkdtemp(prefix="regnal-scenario-", dir=SCRATCH))
    directory.chmod(0o755)

    def configure(member: DemoMember, document: Document) -> None:
        dcs.amend(member, document)
        modify(member, document)

    plan = ClusterPlan(
        directory=directory,
        bin_dir=postgres_programs(),
        user=unprivileged_user(),
        synchronous=synchronous,
        ttl=TTL,
        loop_wait=LOOP_WAIT,
        retry_timeout=RETRY_TIMEOUT,
    )
    cluster = (
        varied_cluster(plan, variations, configure)
        if variations
        else kind(plan, amend=configure)
    )
    running = ScenarioCluster(
        cluster, dcs, WitnessingWriter(cluster.connection_string())
    )
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(_remove, running, directory)
        cleanup.callback(cluster.stop)
        cleanup.callback(running.resume_all)
        try:
            for member in cluster.members:
                cluster.start(member)
            running.wait("two streaming standbys", cluster.is_complete)
            cleanup.enter_context(in_operation(cluster, variations))
            running.writer.start()
            cleanup.callback(running.writer.stop)
            yield running
        except Exception as error:
            running.keep_files = True
            error.add_note(f"The cluster's files are in {directory}")
            raise
        # A variation can give a member another clock than the client's.
        findings = (
            [] if variations else list(check_reports(cluster.members, running.writer))
        )
        if findings and running.report_limit:
            warnings.warn(
                f"known limit {running.report_limit}: {findings}", stacklevel=1
            )
            return
        running.keep_files |= bool(findings)
        assert not findings, "\n".join([f"In {directory}:", *findings])


def _remove(running: ScenarioCluster, directory: Path) -> None:
    if not running.keep_files:
        shutil.rmtree(directory, ignore_errors=True)
