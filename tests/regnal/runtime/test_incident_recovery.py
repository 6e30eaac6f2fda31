"""The daemon recovers its incidents after a restart, regardless of the journal's
condition.
"""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.incidents.state import Incidents
from regnal.actors.registry import ACTORS
from regnal.actors.step import ActorDefinition
from regnal.journal.appender import JournalAppender, JournalIdentity
from regnal.journal.encoding import HASH_SUFFIX_LENGTH, chain_hash
from regnal.journal.entries import message_entry, step_entry
from regnal.journal.hlc import MessageStamper
from regnal.journal.options import JournalOptions
from regnal.journal.paths import list_segments
from regnal.journal.retention import compress
from regnal.messages.base import Message
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.incidents import IncidentJudged, IncidentsRecalled
from regnal.messages.lease import LeaderHandedOver, LeaderReleased
from regnal.runtime.incident_recovery import CurrentRun, recover_incidents
from tests.actors.builders import acquired, configured, phase, run_step
from tests.actors.incidents.scenarios import (
    WAKE,
    acknowledged,
    exited,
    held_by,
    stalled,
)
from tests.examples import examples
from tests.journal.builders import FakeTime

OTHER_ACTORS = tuple(actor for actor in ACTORS if actor is not INCIDENTS)


@dataclass
class DaemonRun:
    """One run of a daemon in which only the incidents actor receives messages."""

    directory: Path
    incarnation: int = 1
    boot: str = "boot-1"
    time: FakeTime = field(default_factory=FakeTime)
    actors: tuple[ActorDefinition[Any], ...] = (INCIDENTS,)
    state: Incidents = field(init=False)
    ledger: JournalAppender = field(init=False)

    def __post_init__(self) -> None:
        identity = JournalIdentity("pg1", "demo", (("regnal", "0"),), self.boot)
        self.stamper = MessageStamper("pg1", self.incarnation, self.time.clocks)
        self.ledger = JournalAppender(
            self.directory, identity, self.stamper, self.actors, JournalOptions()
        )
        self.ledger.open()
        self.state = INCIDENTS.initial("pg1")

    def dispatch(self, *messages: Message) -> DaemonRun:
        for message in messages:
            received = self.stamper.envelope(
                message, emitted_by="test", cause=None, trace=None
            )
            self.ledger.submit(message_entry(received))
            if not isinstance(message, INCIDENTS.handles):
                continue
            step = run_step(INCIDENTS, self.state, received)
            self.state = step.state
            emitted = [
                self.stamper.envelope(
                    m, emitted_by="incidents", cause=received, trace=None
                )
                for m in step.emitted
            ]
            stamp = self.stamper.stamp(), self.time.seconds
            self.ledger.submit(step_entry("incidents", received, step, emitted, stamp))
        self.ledger.write()
        return self

    def recover(self) -> IncidentsRecalled:
        """Return the incidents that this run recovers from the journal of earlier runs."""
        current = CurrentRun(
            incarnation=self.incarnation,
            boot=self.boot,
            now=self.time.clocks.boot(),
            wall=self.time.clocks.wall() / 1e6,
        )
        return recover_incidents(self.directory, current)


AS_LEADER = (configured(crash_loop_limit=3), phase("primary"), held_by("pg1"))
CRASH_AND_FAILOVER = (
    *AS_LEADER,
    exited(),
    phase("stopped"),
    held_by("pg2", 33, session="pg2"),
    phase("standby"),
)


def restart(before: DaemonRun, **fields: Any) -> DaemonRun:
    """Start the daemon again without shutting down the previous run."""
    again = DaemonRun(
        before.directory,
        incarnation=before.incarnation + 1,
        time=fields.pop("time", before.time),
        **fields,
    )
    found = again.recover()
    return again.dispatch(found)


def test_open_incident_survives_a_restart(tmp_path: Path) -> None:
    before = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    again = restart(before)
    assert again.state.memory == before.state.memory
    assert again.state.memory.open[0].name == "reign-10"
    assert len(again.state.memory.crashes) == 1


def test_acknowledgement_and_verdict_survive_restarts(tmp_path: Path) -> None:
    verdict = IncidentJudged(
        incident="reign-10",
        cause="postgres_killed",
        root="postgres_killed",
        sentence="PostgreSQL was killed",
        outage=0.5,
        author=None,
    )
    before = DaemonRun(tmp_path).dispatch(
        *CRASH_AND_FAILOVER, verdict, acknowledged("reign-10", comment="it was me")
    )
    again = restart(restart(restart(before)))
    (incident,) = again.state.memory.incidents
    assert incident.comment == "it was me"
    assert incident.verdict is not None
    assert incident.verdict.cause == "postgres_killed"
    assert not incident.is_open


def test_the_snapshot_of_the_newest_segment_is_enough(tmp_path: Path) -> None:
    before = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    before.ledger.rotate("asked")
    before.dispatch(stalled(20.0))
    first, *_ = list_segments(tmp_path)
    first.path.write_bytes(b"")
    assert restart(before).state.memory == before.state.memory


def test_incidents_are_recovered_from_a_compressed_segment(tmp_path: Path) -> None:
    before = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    before.ledger.close()
    again = DaemonRun(tmp_path, incarnation=2, time=before.time)
    for segment in list_segments(tmp_path)[:-1]:
        compress(segment.path)
    assert again.recover().incidents == before.state.memory.incidents


@pytest.mark.parametrize(
    ("messages", "is_cached"),
    [
        pytest.param(AS_LEADER, True, id="still the leader"),
        pytest.param((*AS_LEADER, held_by("pg2", 33)), False, id="another leader"),
        pytest.param((*AS_LEADER, held_by(None)), False, id="no leader"),
        pytest.param(
            (*AS_LEADER, ShutdownRequested(signal=15)), False, id="shutdown requested"
        ),
        pytest.param(
            (*AS_LEADER, LeaderHandedOver(to="pg2")), False, id="leader key transferred"
        ),
        pytest.param(
            (LeaderReleased(member="pg1"), acquired(), *AS_LEADER),
            True,
            id="leadership regained",
        ),
    ],
)
def test_crashed_leader_recovers_its_unfinished_term(
    messages: tuple[Message, ...], is_cached: bool, tmp_path: Path
) -> None:
    before = DaemonRun(tmp_path).dispatch(*messages)
    found = DaemonRun(tmp_path, 2, time=before.time).recover()
    assert (found.reign is not None and not found.reign.is_released) == is_cached
    if found.reign is not None:
        assert found.reign.revision == 10
        assert found.reign.until == before.time.seconds


@pytest.mark.parametrize("has_recovered", [True, False])
def test_crash_is_part_of_the_failover_only_if_the_primary_had_not_recovered(
    has_recovered: bool, tmp_path: Path
) -> None:
    before = DaemonRun(tmp_path).dispatch(*AS_LEADER, exited(), phase("stopped"))
    if has_recovered:
        before.dispatch(phase("primary"))
    again = restart(before).dispatch(configured(), held_by("pg2", 33, session="pg2"))
    found = [(one.what, len(one.includes)) for one in again.state.memory.open]
    separate = [("primary_interrupted", 0), ("reign_ended", 0)]
    assert found == (separate if has_recovered else [("reign_ended", 1)])


@pytest.mark.parametrize(("successor", "is_recalled"), [(None, True), ("pg2", False)])
def test_released_term_is_recalled_unless_a_successor_was_seen(
    successor: str | None, is_recalled: bool, tmp_path: Path
) -> None:
    messages = (*AS_LEADER, ShutdownRequested(signal=15), held_by(successor, 33))
    before = DaemonRun(tmp_path).dispatch(*messages)
    term = DaemonRun(tmp_path, 2, time=before.time).recover().reign
    assert (term is not None and term.is_released) == is_recalled


def test_old_term_is_not_recovered(tmp_path: Path) -> None:
    before = DaemonRun(tmp_path).dispatch(*AS_LEADER)
    before.time.seconds += 2 * 86_400
    assert DaemonRun(tmp_path, 2, time=before.time).recover().reign is None


def test_repeated_restarts_lose_no_incident(tmp_path: Path) -> None:
    daemon = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    for _ in range(5):
        daemon = restart(daemon)
    assert [i.name for i in daemon.state.memory.open] == ["reign-10"]


def test_instants_are_carried_over_a_reboot_by_the_wall_clock(tmp_path: Path) -> None:
    before = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    (incident,) = before.state.memory.incidents
    rebooted = FakeTime(seconds=5.0)
    wall = before.time.clocks.wall() + 60_000_000  # a minute later
    rebooted.clocks = rebooted.clocks.__class__(wall=lambda: wall, boot=lambda: 5.0)
    found = DaemonRun(tmp_path, 2, boot="boot-2", time=rebooted).recover()
    assert found.incidents[0].began_at == pytest.approx(5.0 - 60.0, abs=0.01)
    assert found.crashes[0] == pytest.approx(5.0 - 60.0, abs=0.01)
    assert incident.began == found.incidents[0].began


def test_a_wall_clock_that_was_set_back_moves_nothing_into_the_future(
    tmp_path: Path,
) -> None:
    before = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    rebooted = FakeTime(seconds=5.0)
    wall = before.time.clocks.wall() - 3_600_000_000
    rebooted.clocks = rebooted.clocks.__class__(wall=lambda: wall, boot=lambda: 5.0)
    found = DaemonRun(tmp_path, 2, boot="boot-2", time=rebooted).recover()
    assert found.incidents[0].began_at <= 5.0
    assert before.state.memory.incidents[0].name == found.incidents[0].name


def test_empty_journal_yields_no_incidents(tmp_path: Path) -> None:
    assert DaemonRun(tmp_path).recover() == IncidentsRecalled(
        incidents=(), crashes=(), reign=None, trouble=None
    )


def test_journal_of_an_older_version_yields_no_incidents(tmp_path: Path) -> None:
    """The older version has no incidents actor."""
    before = DaemonRun(tmp_path, actors=OTHER_ACTORS)
    before.ledger.close()
    found = DaemonRun(tmp_path, incarnation=2, time=before.time).recover()
    assert found == IncidentsRecalled(
        incidents=(), crashes=(), reign=None, trouble=None
    )


def test_unknown_incident_fields_are_ignored(
    tmp_path: Path,
) -> None:
    before = DaemonRun(tmp_path).dispatch(*CRASH_AND_FAILOVER)
    before.ledger.rotate("asked")
    first = list_segments(tmp_path)[-1].path
    again = DaemonRun(tmp_path, incarnation=2, time=before.time)
    lines = first.read_bytes().splitlines(keepends=True)
    changed = [
        line.replace(b'"comment":null', b'"mood":"good"')
        if b'"kind":"snapshot"' in line
        else line
        for line in lines
    ]
    first.write_bytes(rehash(changed))
    (incident,) = again.recover().incidents
    assert incident.name == "reign-10"


def rehash(lines: list[bytes]) -> bytes:
    """Return the lines with a recomputed hash chain."""
    previous = json.loads(lines[0])["previous"]
    whole = []
    for line in lines:
        covered = line[:-HASH_SUFFIX_LENGTH]
        previous = chain_hash(previous, covered)
        whole.append(b'%b,"hash":"%b"}\n' % (covered, previous.encode()))
    return b"".join(whole)


@pytest.fixture(scope="module")
def whole(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    directory = tmp_path_factory.mktemp("whole")
    DaemonRun(directory).dispatch(
        *CRASH_AND_FAILOVER, stalled(20.0), WAKE, acknowledged("reign-10")
    )
    return list_segments(directory)[0].path.read_bytes()


@given(data=st.data())
@examples(20)
def test_damaged_journal_yields_no_spurious_incidents(
    whole: bytes, data: st.DataObject, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """After flipped bits or truncation, only incidents that really occurred are
    recovered.
    """
    cut = data.draw(st.integers(0, len(whole)))
    content = bytearray(whole[:cut])
    for _ in range(data.draw(st.integers(0, 3))):
        if content:
            offset = data.draw(st.integers(0, len(content) - 1))
            content[offset] ^= 1 << data.draw(st.integers(0, 7))
    directory = tmp_path_factory.mktemp("damaged")
    (directory / "journal-000000000001.jsonl").write_bytes(bytes(content))
    current = CurrentRun(incarnation=2, boot="boot-1", now=1e6, wall=1.8e9)
    found = recover_incidents(directory, current)
    assert {i.name.split("-")[0] for i in found.incidents} <= {
        "reign",
        "postgres",
        "stall",
    }
