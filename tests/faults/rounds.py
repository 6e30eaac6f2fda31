"""Inject faults into a real cluster while clients write, and check the results.

Example: `python -m tests.faults.rounds --minutes 10 --seed 7 --mode sync`

Example: `python -m tests.faults.rounds --fault "host killed" --rounds 3 --mode async`

Example: `python -m tests.faults.rounds --variation all --without dcs-latency`

Each round injects one fault into a healthy cluster, removes it, and waits for recovery.
The client history, the stored rows, the journals and the server logs are then checked
against the guarantees. The reports, the verdicts and the health checks must agree with
what the clients saw. The same seed gives the same sequence of faults. The exit status
is 1 if a round failed; its evidence is saved in the directory that is printed.
"""

import argparse
import contextlib
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import get_args

import psycopg2

from benchmarks.cluster import Timings
from regnal.demo.binaries import DemoFailed
from regnal.demo.cluster import DemoMember, Document
from regnal.journal.hlc import format_wall_time
from regnal.journal.paths import list_segments
from regnal.replay.evidence.write_intervals import (
    find_split_brains as find_journal_split_brains,
)
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.report import IncidentTold
from tests.faults.checkers import (
    WritableInterval,
    find_split_brains,
    longest_outage,
    lost_rows,
    overlaps,
    phantom_rows,
    stale_reads,
)
from tests.faults.context import FaultContext, InjectedFault
from tests.faults.disks import member_disks
from tests.faults.fault_catalog import FAULTS, fault_by_name
from tests.faults.history import ClientOperation, HistoryFollower
from tests.faults.lab import (
    SHORT_TIMINGS,
    DCSName,
    Lab,
    hold_for,
    running_lab,
    supports,
)
from tests.faults.server_logs import read_writable_intervals
from tests.faults.service_checkers import (
    Limit,
    Mismatch,
    Outage,
    ReportedOutage,
    check_health,
    check_lasting_fault,
    check_reports,
    check_risk,
    check_second_primary,
    check_verdicts,
    find_outages,
)
from tests.faults.stalls import restore_command
from tests.faults.status_watch import StatusSample, watching_status
from tests.faults.workload import TABLES
from tests.oracle.truth import Period
from tests.servers.variations import Variation

REPOSITORY = Path(__file__).parents[2]
EVIDENCE = Path("/tmp/regnal-fault-rounds")

WARM_UP = 2.0
"""Seconds of undisturbed writing before each fault."""

RECOVERY_LIMIT = 90.0
"""Seconds after the end of a fault within which the cluster must recover unaided."""

LOG_TOLERANCE = 0.05
"""Allowed skew between the timestamps of two server logs, in seconds."""

REBUILD = "postgresql.remove_data_directory_on_diverged_timelines"

ROWS = "SELECT id FROM regnal_rows"

JOURNAL_GAPS = ("JOURNAL_GAP", "JOURNAL_STOPPED")


@dataclass
class FaultRound:
    """The result of one round."""

    number: int
    fault: str
    mode: str
    leader: str
    successor: str = ""
    outage: float = 0.0
    """The longest time without an acknowledged row, in seconds."""

    load: float = 0.0
    """The machine's one-minute load average at the end of the fault."""

    recovered: float | None = None
    """Seconds from the end of the fault to a healthy cluster; None on timeout."""

    acknowledged: int = 0
    unknown: int = 0
    lost: int = 0
    explained: str = ""
    problems: list[str] = field(default_factory=list)
    """The violations of the guarantees."""

    misreports: list[str] = field(default_factory=list)
    """The statements of reports, verdicts and health checks that the clients contradict."""

    limits: list[str] = field(default_factory=list)
    """The names of the documented limits that excuse other such statements."""

    remarks: list[str] = field(default_factory=list)

    @property
    def passed(self) -> bool:
        return not self.problems and not self.misreports

    def note(self, mismatches: Iterable[Mismatch]) -> None:
        for text, limit in mismatches:
            if limit is None:
                self.misreports.append(text)
            elif limit not in self.limits:
                self.limits.append(limit)
                self.remarks.append(f"{limit}: {text}")


class FaultRun:
    """Any number of rounds on one cluster with one workload."""

    stable_for = 4.0
    """Seconds after recovery at which the cluster must be healthy again."""

    def __init__(
        self,
        lab: Lab,
        context: FaultContext,
        mode: str,
        evidence: Path,
        *,
        keep: bool = False,
    ) -> None:
        self.lab = lab
        self._context = context
        self._mode = mode
        self._evidence = evidence
        self._keep_all = keep
        self._history = HistoryFollower(lab.directory / "history.jsonl")
        self._known_lost: set[int] = set()
        self._by_hand: set[WritableInterval] = set()
        """The intervals of the second primaries that faults have made."""

        self._may_rebuild = False
        self.rounds: list[FaultRound] = []

    @contextlib.contextmanager
    def workload(self) -> Iterator[None]:
        cluster = self.lab.cluster
        self.lab.scenario.sql(self.lab.scenario.leader(), TABLES)
        arguments = {
            "servers": {
                member.name: cluster.connection_string_to(member)
                for member in cluster.members
            },
            "history": str(self.lab.directory / "history.jsonl"),
        }
        process = subprocess.Popen(
            [sys.executable, "-m", "tests.faults.workload"],
            stdin=subprocess.PIPE,
            cwd=REPOSITORY,
            text=True,
        )
        assert process.stdin is not None
        process.stdin.write(json.dumps(arguments))
        process.stdin.close()
        try:
            yield
        finally:
            process.send_signal(signal.SIGTERM)
            process.wait(timeout=30)

    def reseed(self, seed: str) -> None:
        """Make the next round's random choices independent of the earlier rounds."""
        self._context.rng.seed(seed)

    def run_round(self, fault: InjectedFault) -> FaultRound:
        self.lab.scenario.wait("a healthy cluster", self._is_healthy, RECOVERY_LIMIT)
        self._allow_rebuilding(is_allowed=fault.may_rebuild)
        hold_for(WARM_UP)
        started, started_wall = time.monotonic(), time.time()
        leader = self.lab.scenario.leader()
        one = FaultRound(len(self.rounds) + 1, fault.name, self._mode, leader.name)
        self.rounds.append(one)
        self._context.promoted_by_hand = self._context.at_risk_since = None
        with watching_status(self.lab.cluster) as samples:
            ended = self._inject_and_recover(one, fault)
        self._check(one, started, started_wall)
        if investigation := self._investigate(started_wall):
            self._check_journals(one, investigation, started_wall, fault.expected)
            self._check_service(one, fault, investigation, started, samples)
            if (since := self._context.at_risk_since) is not None:
                one.note(check_risk(Period(since, ended), samples))
        if self._keep_all or not one.passed:
            self._save_evidence(one, samples)
        return one

    def _inject_and_recover(self, one: FaultRound, fault: InjectedFault) -> float:
        """Return the time at which the fault ended."""
        try:
            fault.inject(self._context)
            hold_for(fault.seconds)
        finally:
            lasted_until = time.monotonic()
            self._context.clear_faults()
        ended, one.load = time.monotonic(), os.getloadavg()[0]
        try:
            self.lab.scenario.wait("recovery", self._is_healthy, RECOVERY_LIMIT)
            one.recovered = time.monotonic() - ended
            # Some effects of a fault appear only after the first recovery.
            hold_for(self.stable_for)
            self.lab.scenario.wait("recovery", self._is_healthy, RECOVERY_LIMIT)
        except DemoFailed as error:
            one.problems.append(
                f"the cluster did not recover: {str(error).splitlines()[0]}"
            )
            self._context.clear_faults()
        return lasted_until

    def _allow_rebuilding(self, *, is_allowed: bool) -> None:
        if is_allowed != self._may_rebuild:
            self._may_rebuild = is_allowed
            setting = f"{REBUILD}={str(is_allowed).lower()}"
            self.lab.scenario.ctl("edit-config", "--force", "-s", setting)

    def _is_healthy(self) -> bool:
        """Return True if all members are up and a row was acknowledged in the last
        second.
        """
        if not self.lab.cluster.is_complete():
            return False
        recent = self._history.catch_up()[-200:]
        now = time.monotonic()
        return any(
            op.kind == "append" and op.result == "acknowledged" and op.ended > now - 1
            for op in recent
        )

    def _recent_history(self, started: float) -> list[ClientOperation]:
        return [op for op in self._history.catch_up() if op.ended >= started - WARM_UP]

    def _check(self, one: FaultRound, started: float, started_wall: float) -> None:
        now = time.monotonic()
        history = self._history.catch_up()
        recent = self._recent_history(started)
        if promoted := self._context.promoted_by_hand:
            # What it acknowledged is discarded. The guarantees hold for the leader.
            self._known_lost |= {
                op.number
                for op in recent
                if op.kind == "append" and op.server == promoted.name
            }
            recent = [op for op in recent if op.server != promoted.name]
        appends = [op for op in recent if op.kind == "append"]
        one.acknowledged = sum(op.result == "acknowledged" for op in appends)
        one.unknown = sum(op.result == "unknown" for op in appends)
        one.outage = longest_outage(history, started, now).seconds
        for found in find_split_brains(recent):
            one.problems.append(
                f"{found.old} acknowledged {found.writes} writes up to "
                f"{found.until - found.since:.3f} s after the first write on {found.new}"
            )
        self._check_rows(one)
        stale = stale_reads(recent)
        if stale and self._mode == "sync":
            one.problems.append(f"{len(stale)} stale reads, such as {stale[0]}")
        self._check_logs(one, started_wall)

    def _check_rows(self, one: FaultRound) -> None:
        leader = self.lab.cluster.leader()
        if leader is None:
            return
        one.successor = leader.name if leader.name != one.leader else ""
        until = time.monotonic()
        with contextlib.suppress(psycopg2.Error):
            rows = self.lab.scenario.sql(leader, ROWS)
            present = frozenset(int(row[0]) for row in rows)
            history = [op for op in self._history.catch_up() if op.ended < until]
            newly_lost = set(lost_rows(history, present)) - self._known_lost
            one.lost = len(newly_lost)
            self._known_lost |= newly_lost
            if newly_lost and self._mode == "sync":
                one.problems.append(f"{len(newly_lost)} acknowledged rows are lost")
            attempted = {op.number for op in history if op.kind == "append"}
            phantom = phantom_rows(history, present & attempted)
            if phantom:
                one.problems.append(f"{len(phantom)} rejected rows exist")

    def _check_logs(self, one: FaultRound, since: float) -> None:
        intervals = [
            interval
            for member in self._context.members
            for interval in read_writable_intervals(
                member.name, member.directory / "pg_log"
            )
        ]
        if promoted := self._context.promoted_by_hand:
            self._by_hand |= {
                interval
                for interval in intervals
                if interval.server == promoted.name and interval.since > since
            }
        for old, new in overlaps(set(intervals) - self._by_hand, LOG_TOLERANCE):
            if (old.until or 0) < since:
                continue
            overlap = (old.until or 0) - new.since
            one.problems.append(
                f"logs: {old.server} and {new.server} were both writable for {overlap:.3f} s"
            )

    def _investigate(self, since: float) -> Investigation | None:
        """Return None if the daemon is not Regnal."""
        journals = {
            member.name: member.journal
            for member in self._context.members
            if member.journal.exists() and list_segments(member.journal)
        }
        text = format_wall_time(int((since - 5) * 1e6))
        return Investigation(journals, since=text) if journals else None

    def _check_journals(
        self,
        one: FaultRound,
        investigation: Investigation,
        since: float,
        expected: frozenset[str],
    ) -> None:
        for overlap in find_journal_split_brains(investigation.intervals):
            if overlap.until < since or self._context.promoted_by_hand:
                continue
            one.problems.append(
                f"journals: {overlap.members} were both writable for "
                f"{overlap.until - overlap.since:.3f} s"
            )
        # An incident's last record can precede the fault by a cycle.
        earliest = since - self.lab.timings.loop_wait - 1
        outages = [
            incident
            for incident in investigation.list_incidents()
            if incident.began > earliest
            and (incident.weight == "outage" or incident.kind == "leader_changed")
        ]
        one.explained = (
            ", ".join(dict.fromkeys(incident.cause for incident in outages)) or "-"
        )
        if expected and not expected & {incident.cause for incident in outages}:
            one.remarks.append(f"explain reports {one.explained}, not {min(expected)}")

    def _check_service(
        self,
        one: FaultRound,
        fault: InjectedFault,
        investigation: Investigation,
        started: float,
        samples: Sequence[StatusSample],
    ) -> None:
        history, incidents = (
            self._recent_history(started),
            investigation.list_incidents(),
        )
        outages, offset = find_outages(history), time.time() - time.monotonic()
        reports = [
            report
            for incident in incidents
            if (report := _reported_outage(incident, offset))
            and report.period.until > started
        ]
        stalls = [
            Outage(Period(told.began - offset, told.ended - offset), told.member)
            for told in incidents
            if told.kind == "stall"
        ]
        excuse: Limit | None = None
        if any(found.code in JOURNAL_GAPS for found in investigation.problems):
            excuse = "journal_stopped"
        elif fault.delays_clients or (fault.cuts_clients and self._mode == "async"):
            excuse = "clients_cut_off"
        one.note(check_reports(outages, reports, stalls=stalls, excuse=excuse))
        one.note(check_verdicts(outages, samples, self.lab.timings))
        one.note(check_health(history, samples))
        if fault.reported_as is not None:
            one.note(check_lasting_fault(fault.reported_as, fault.seconds, incidents))
        for interval in self._by_hand:
            if interval.since > started + offset:
                one.note(check_second_primary(interval, incidents))

    def _save_evidence(self, one: FaultRound, samples: Sequence[StatusSample]) -> None:
        """Save the round's journals, logs and history for debugging."""
        directory = self._evidence / f"round-{one.number}-{one.fault.replace(' ', '-')}"
        directory.mkdir(parents=True, exist_ok=True)
        for member in self._context.members:
            kept = directory / member.name
            kept.mkdir(exist_ok=True)
            for name in ("journal", "pg_log"):
                with contextlib.suppress(OSError):
                    shutil.copytree(
                        member.directory / name, kept / name, dirs_exist_ok=True
                    )
            with contextlib.suppress(OSError):
                shutil.copy(member.log, kept)
        shutil.copy(self.lab.directory / "history.jsonl", directory)
        (directory / "round.json").write_text(json.dumps(asdict(one), indent=1))
        lines = (json.dumps(asdict(sample)) + "\n" for sample in samples)
        (directory / "status.jsonl").write_text("".join(lines))


def _reported_outage(incident: IncidentTold, offset: float) -> ReportedOutage | None:
    """`offset` is the difference between the wall clock and the monotonic clock."""
    if incident.outage is None or incident.outage_began is None:
        return None
    since = incident.outage_began - offset
    return ReportedOutage(
        Period(since, since + incident.outage),
        incident.outage_accuracy or "measured",
        incident.sentence,
    )


def amend(member: DemoMember, document: Document) -> None:
    """Configure little WAL, queries that can block replay, parseable logs and an empty
    archive.
    """
    dynamic = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
    dynamic |= {"max_wal_size": "96MB", "min_wal_size": "48MB", "wal_keep_size": "32MB"}
    dynamic |= {"max_standby_streaming_delay": -1, "max_standby_archive_delay": -1}
    document["postgresql"]["recovery_conf"] = {
        "restore_command": restore_command(member)
    }
    document["postgresql"]["parameters"] |= {
        "logging_collector": "on",
        "log_directory": str(member.directory / "pg_log"),
        "log_filename": "postgresql.log",
        "log_line_prefix": "%n [%p] ",
        "log_rotation_size": "0",
        "log_rotation_age": "0",
        "log_checkpoints": "off",
        "lab.member": member.name,
    }


@contextlib.contextmanager
def running(
    mode: str,
    seed: int,
    evidence: Path,
    *,
    dcs: DCSName = "etcd3",
    quorum: bool = False,
    lease: float | None = None,
    takeover_after: float | None = None,
    frozen_after: int | None = None,
    lag_limit: int | None = None,
    keep: bool = False,
    program: str | None = None,
    variations: Collection[Variation] = (),
    member_count: int = 3,
    failsafe: bool = False,
    may_be_slow: bool = True,
    timings: Timings = SHORT_TIMINGS,
) -> Iterator[FaultRun]:
    """Yield a run on a newly bootstrapped cluster, with clients writing.

    `quorum` selects quorum commit. `lease`, `takeover_after` and `frozen_after` set the
    options of those names, `failsafe` sets `failsafe_mode`, and `lag_limit` sets
    `maximum_lag_on_failover`. `program` is the daemon; the default is Regnal. `may_be_slow`
    puts a proxy in front of etcd, which the faults that delay its traffic need.
    """

    def amend_all(member: DemoMember, document: Document) -> None:
        amend(member, document)
        if lease is not None:
            document["fencing"] = {"lease": lease}
            document["watchdog"] = {"mode": "off"}
        if quorum:
            document["bootstrap"]["dcs"]["synchronous_mode"] = "quorum"
        if failsafe:
            document["bootstrap"]["dcs"]["failsafe_mode"] = True
        if takeover_after is not None:
            document["bootstrap"]["dcs"]["takeover_after"] = takeover_after
        if frozen_after is not None:
            document["bootstrap"]["dcs"]["frozen_after"] = frozen_after
        if lag_limit is not None:
            document["bootstrap"]["dcs"]["maximum_lag_on_failover"] = lag_limit

    with (
        member_disks() as disks,
        running_lab(
            dcs,
            modify=amend_all,
            synchronous=mode == "sync",
            prepare=disks.prepare,
            prepare_dcs=disks.prepare_dcs,
            may_be_slow=may_be_slow,
            member_count=member_count,
            program=program,
            variations=variations,
            timings=timings,
        ) as lab,
    ):
        lab.scenario.writer.stop()
        context = FaultContext(lab, disks, random.Random(seed))
        run = FaultRun(lab, context, mode, evidence, keep=keep)
        with run.workload():
            yield run


def schedule(seed: int, chosen: Sequence[InjectedFault]) -> Iterator[InjectedFault]:
    """Yield all faults in random order, repeatedly, reshuffling each time."""
    rng = random.Random(seed)
    while True:
        order = list(chosen)
        rng.shuffle(order)
        yield from order


TABLE_HEADER = (
    f"{'#':>3} {'fault':31} {'leader':6} {'next':5} {'outage':>7} {'healed':>7} "
    f"{'acked':>6} {'lost':>5} {'unkn':>4}  explain"
)


def format_round(one: FaultRound) -> str:
    healed = "never" if one.recovered is None else f"{one.recovered:.1f} s"
    text = (
        f"{one.number:>3} {one.fault:31} {one.leader:6} {one.successor or '=':5} "
        f"{one.outage:>5.1f} s {healed:>7} {one.acknowledged:>6} {one.lost:>5} "
        f"{one.unknown:>4}  {one.explained}"
    )
    marked = [f"    !!! {problem}" for problem in (*one.problems, *one.misreports)]
    marked += [f"      ? {remark}" for remark in one.remarks]
    return "\n".join([text, *marked])


def add_evidence_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--evidence",
        type=Path,
        default=EVIDENCE,
        help="directory for the logs of failed rounds",
    )
    parser.add_argument(
        "--keep", action="store_true", help="also save the logs of rounds that pass"
    )


def main() -> int:
    signal.signal(
        signal.SIGTERM, signal.default_int_handler
    )  # so that hosts and disks are cleaned up
    parser = argparse.ArgumentParser(
        prog="python -m tests.faults.rounds",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--mode", choices=("sync", "async"), default="sync")
    parser.add_argument("--store", choices=get_args(DCSName), default="etcd3")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--minutes", type=float, help="start no new round after this time"
    )
    parser.add_argument("--rounds", type=int, help="default: each fault once")
    parser.add_argument(
        "--fault", action="append", help="inject only this fault (repeatable)"
    )
    parser.add_argument("--seconds", type=float, help="how long each fault lasts")
    parser.add_argument("--lease", type=float, help="fencing.lease; default: none")
    parser.add_argument("--quorum", action="store_true", help="use quorum commit")
    parser.add_argument("--members", type=int, choices=(2, 3), default=3)
    parser.add_argument("--failsafe", action="store_true", help="set failsafe_mode")
    parser.add_argument("--takeover-after", type=float, help="default: none")
    parser.add_argument("--frozen-after", type=int, help="default: the daemon's")
    parser.add_argument(
        "--program", type=Path, help="run another daemon, such as Patroni"
    )
    parser.add_argument(
        "--variation",
        action="append",
        default=[],
        choices=("all", *map(str, Variation)),
        metavar="NAME",
        help="use hosts with this variation (repeatable): %(choices)s",
    )
    parser.add_argument(
        "--without",
        action="append",
        default=[],
        choices=tuple(map(str, Variation)),
        metavar="NAME",
        help="omit this variation from `all` (repeatable)",
    )
    add_evidence_options(parser)
    parser.add_argument("--json", type=Path, help="also write the results to this file")
    options = parser.parse_args()
    possible = [fault for fault in FAULTS if options.store in fault.dcs_backends]
    try:
        chosen = [fault_by_name(name) for name in options.fault or ()] or possible
        if options.seconds is not None:
            chosen = [replace(fault, seconds=options.seconds) for fault in chosen]
    except KeyError as error:
        names = "\n  ".join(fault.name for fault in FAULTS)
        parser.error(f"unknown fault {error}; available faults:\n  {names}")
    for fault in chosen:
        if options.store not in fault.dcs_backends:
            parser.error(
                f"{fault.name!r} needs --store {' or '.join(fault.dcs_backends)}"
            )
    variations = [
        one
        for one in Variation
        if one in options.variation
        or ("all" in options.variation and supports(options.store, one))
        if one not in options.without
    ]
    for variation in variations:
        if not supports(options.store, variation):
            parser.error(f"--variation {variation} needs --store etcd3")
    limit = options.rounds or (10**6 if options.minutes else len(chosen))
    end = time.monotonic() + 60 * options.minutes if options.minutes else float("inf")
    print(  # noqa: T201
        f"{options.store}, mode {options.mode}, seed {options.seed}, "
        f"variations: {' '.join(variations) or 'none'}\n{TABLE_HEADER}",
        flush=True,
    )
    with running(
        options.mode,
        options.seed,
        options.evidence,
        dcs=options.store,
        quorum=options.quorum,
        lease=options.lease,
        takeover_after=options.takeover_after,
        frozen_after=options.frozen_after,
        keep=options.keep,
        program=options.program and str(options.program.absolute()),
        variations=variations,
        member_count=options.members,
        failsafe=options.failsafe,
    ) as run:
        for fault in schedule(options.seed, chosen):
            if len(run.rounds) >= limit or time.monotonic() > end:
                break
            print(format_round(run.run_round(fault)), flush=True)  # noqa: T201
            if run.rounds[-1].recovered is None:
                break
        if options.json:
            document = [asdict(one) for one in run.rounds]
            options.json.write_text(json.dumps(document, indent=1))
    bad = sum(not one.passed for one in run.rounds)
    print(f"{len(run.rounds)} rounds, {bad} with problems")  # noqa: T201
    for name, count in Counter(n for one in run.rounds for n in one.limits).items():
        print(f"{count} met the limit {name}")  # noqa: T201
    if bad:
        print(f"The evidence is in {options.evidence}.")  # noqa: T201
    return 1 if bad else 0


if __name__ == "__main__":
    sys.exit(main())
