"""The steps of the demonstration and its report."""

import textwrap
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from regnal.demo.binaries import DemoFailed
from regnal.demo.cluster import DemoCluster, DemoMember
from regnal.demo.writer import DemoWriter
from regnal.journal.reader import JournalRecord, follow
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import Story
from regnal.replay.rendering.summary import build_summary

Printer = Callable[[str], None]

START_TIMEOUT = 60.0
FAILOVER_TIMEOUT = 60.0
REJOIN_TIMEOUT = 60.0
SWITCHOVER_TIMEOUT = 30.0
"""Timeout for the switchover step. This and the preceding timeouts are in seconds."""

COMMITS_PER_STEP = 200


@dataclass
class DemoReport:
    """The results of the demonstration."""

    outages: dict[str, float] = field(default_factory=dict)
    """The longest time without an acknowledged commit, for each cause."""

    acknowledged: int = 0
    missing: list[int] = field(default_factory=list)
    incident_reports: list[Story] = field(default_factory=list)
    """The incident reports of the failover and the switchover."""


class Demonstration:
    """The scenario: a failover under write load, the old primary's rejoin, and a
    switchover.
    """

    def __init__(
        self, cluster: DemoCluster, echo: Printer, *, early_takeover: bool = False
    ) -> None:
        """Create the demonstration. `early_takeover` is True if the cluster is
        configured for early takeover.
        """
        self._cluster = cluster
        self._early_takeover = early_takeover
        self._echo = echo
        self._started_at = time.monotonic()
        self.report = DemoReport()

    def run(self) -> DemoReport:
        """Run all steps and return the report. Raise DemoFailed if a step does not
        complete.
        """
        self._start()
        writer = DemoWriter(self._cluster.connection_string())
        writer.start()
        try:
            self._wait_for_commits(writer)
            victim = self._kill_primary(writer)
            self._restart_member(victim)
            self._switch_over(writer)
        finally:
            writer.stop()
        self._count_rows(writer)
        self._explain()
        return self.report

    def _start(self) -> None:
        self._announce("Starting three members with embedded Raft")
        for member in self._cluster.members:
            try:
                self._cluster.start(member)
            except PermissionError as error:
                raise DemoFailed(
                    f"the members' user cannot access {error.filename}: install Regnal and "
                    "its Python outside home directories, or do not run the demo as root"
                ) from error
        self._cluster.wait(
            "a primary", START_TIMEOUT, lambda: self._leader() is not None
        )
        self._announce(
            f"{self._leader_name()} created the cluster and is the leader; the others "
            "are cloning it"
        )
        self._cluster.wait(
            "two streaming standbys", START_TIMEOUT, self._cluster.is_complete
        )

    def _wait_for_commits(self, writer: DemoWriter) -> None:
        since = time.monotonic()
        self._announce("A client commits a row every few milliseconds")
        self._cluster.wait(
            "commits",
            FAILOVER_TIMEOUT,
            lambda: writer.commits_since(since) >= COMMITS_PER_STEP,
        )

    def _kill_primary(self, writer: DemoWriter) -> DemoMember:
        victim = self._leader()
        if victim is None:
            raise DemoFailed("there is no primary to kill")
        if self._early_takeover:
            self._cluster.wait(
                "the leader's decision on early takeover",
                START_TIMEOUT,
                lambda: has_takeover_verdict(victim),
            )
        since = time.monotonic()
        self._announce(
            f"SIGKILL to the daemon and PostgreSQL of {victim.name} together"
        )
        self._cluster.kill(victim)
        self._cluster.wait(
            "a new primary",
            FAILOVER_TIMEOUT,
            lambda: self._leader() not in (None, victim),
        )
        self._announce(f"{self._leader_name()} is the new primary")
        self._wait_for_commits(writer)
        self._record_outage(writer, "host of the primary killed", since)
        if self._early_takeover:
            least, most = self._cluster.remaining_lease_range
            self._announce(
                f"Waiting for its lease to expire would have taken {least} to {most} s"
            )
        return victim

    def _restart_member(self, victim: DemoMember) -> None:
        self._announce(f"Starting {victim.name} again; it must rejoin by itself")
        self._cluster.start(victim)
        self._cluster.wait(
            f"{victim.name} to stream", REJOIN_TIMEOUT, self._cluster.is_complete
        )

    def _switch_over(self, writer: DemoWriter) -> None:
        old_leader = self._leader()
        since = time.monotonic()
        self._announce("Requesting a switchover with regnalctl")
        result = self._cluster.ctl("switchover", "--force")
        if result.returncode != 0:
            reason = (result.stderr or result.stdout).strip()
            raise DemoFailed(f"regnalctl switchover failed: {reason}")
        self._cluster.wait(
            "the switchover",
            SWITCHOVER_TIMEOUT,
            lambda: self._leader() not in (None, old_leader),
        )
        self._cluster.wait(
            "all standbys to follow the new primary",
            SWITCHOVER_TIMEOUT,
            self._cluster.is_complete,
        )
        self._wait_for_commits(writer)
        self._record_outage(writer, "switchover", since)
        listing = self._cluster.ctl("list")
        self._echo(f"\n{listing.stdout.rstrip() or listing.stderr.rstrip()}")

    def _count_rows(self, writer: DemoWriter) -> None:
        self.report.acknowledged = len(writer.acknowledged)
        self.report.missing = writer.missing_rows()

    def _explain(self) -> None:
        """Explain every change of leader, now that the journals of all members are
        available.
        """
        journals = {member.name: member.journal for member in self._cluster.members}
        investigation = Investigation(journals)
        changes = [i for i in investigation.incidents if i.kind == "leader_changed"]
        self.report.incident_reports.extend(map(investigation.build_report, changes))

    def _record_outage(self, writer: DemoWriter, cause: str, since: float) -> None:
        outage = writer.longest_outage(since)
        self.report.outages[cause] = outage.seconds
        self._announce(f"Writes were unavailable for {outage.seconds:.2f} s")

    def _leader(self) -> DemoMember | None:
        return self._cluster.leader()

    def _leader_name(self) -> str:
        leader = self._leader()
        return leader.name if leader else "nobody"

    def _announce(self, text: str) -> None:
        self._echo(f"[{time.monotonic() - self._started_at:6.1f} s] {text}")


def has_takeover_verdict(leader: DemoMember) -> bool:
    """Return True if the leader's journal contains a verdict on whether its standbys
    may take over.
    """
    for item in follow(leader.journal):
        if isinstance(item, int):
            break
        if (
            isinstance(item, JournalRecord)
            and item.fields.get("type") == "takeovers_judged"
        ):
            return True
    return False


WIDTH = 100
"""Width in columns to which the incident verdicts are wrapped."""


def format_summary(report: DemoReport, *, synchronous: bool) -> str:
    """Return the final report as text: outages, missing rows and incident verdicts."""
    lines = ["", "Write outages (longest time without an acknowledged commit):"]
    lines += [
        f"  {seconds:8.2f} s  {cause}" for cause, seconds in report.outages.items()
    ]
    present = report.acknowledged - len(report.missing)
    lines.append(
        f"Rows acknowledged {report.acknowledged}, of these present {present}."
    )
    if report.missing:
        listing = ", ".join(map(str, report.missing[:10]))
        lines.append(f"Missing: {len(report.missing)} ({listing} ...).")
        lines.append(
            "Replication was asynchronous: the primary acknowledged these rows before "
            "a standby had them, and was killed. Without --async that cannot happen."
            if not synchronous
            else "That must not happen in synchronous mode."
        )
    lines += ["", "What happened, from the journals:"]
    for incident_report in report.incident_reports:
        lines += textwrap.wrap(
            build_summary(incident_report).verdict,
            WIDTH,
            initial_indent="  - ",
            subsequent_indent="    ",
        )
    return "\n".join(lines)
