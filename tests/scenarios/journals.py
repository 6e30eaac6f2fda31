"""Final checks of a scenario: the journals are intact, replay identically, and explain
it.
"""

from collections.abc import Iterable, Iterator, Sequence

from regnal.actors.registry import ALL_ACTORS
from regnal.demo.cluster import DemoMember
from regnal.events.spans import semantic_attributes
from regnal.events.spans.semantic_attributes import RootName
from regnal.journal.chain_check import Damage
from regnal.journal.peer_attestation import collect_attestations
from regnal.journal.reader import JournalRecord, JournalWindow, follow, scan
from regnal.journal.verification import verify
from regnal.replay.explain.investigation import Investigation
from regnal.replay.playback.player import JournalReplayer
from regnal.replay.playback.verify import Verification, Verifier
from regnal.replay.rendering.verify_diff import format_differences
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.tracing import Trace, group_traces, read_spans
from tests.left_journals import incremental_replays
from tests.regnal.events.spans.invariants import find_violations

MAX_SHOWN = 5
"""Maximum number of differences and problems printed per member."""


def assert_hash_chains_intact(members: Sequence[DemoMember]) -> None:
    """Verify each journal against the chain heads that other members recorded."""
    seen = collect_attestations([member.journal for member in members])
    heads = {
        owner.member: [attestation.head for attestation in attestations]
        for owner, attestations in seen.items()
    }
    verdicts = {
        member.name: verify(member.journal, heads.get(member.name, ()))
        for member in members
    }
    assert all(verdict.confirmed for verdict in verdicts.values()), verdicts
    damaged = {
        name: [str(damage) for damage in verdict.damages] or verdict
        for name, verdict in verdicts.items()
        if not verdict.is_intact or verdict.lost
    }
    assert damaged == {}


class Replays:
    """Replay the journals of a running cluster incrementally, each record once."""

    def __init__(self, members: Sequence[DemoMember]) -> None:
        self._replays = {member.name: _Replay(member) for member in members}

    def assert_same(self) -> None:
        """Assert that all new steps replay as recorded."""
        findings = [
            f"{name}: {finding}"
            for name, replay in self._replays.items()
            for finding in replay.catch_up()
        ]
        assert not findings, "\n".join(findings)


class _Replay:
    def __init__(self, member: DemoMember) -> None:
        self._journal = member.journal
        self._replayer = JournalReplayer(ALL_ACTORS)
        self._items = follow(member.journal)
        self._verifier = Verifier()
        self._has_steps = False
        self._last = 0
        incremental_replays[member.journal] = self._replay_remainder

    def _read_new_records(self) -> Iterator[JournalRecord | Damage]:
        for item in self._items:
            if isinstance(item, int):  # there is no more at present
                self._last = item
                return
            yield item

    def _replay(self, items: Iterable[JournalRecord | Damage]) -> Verification:
        self._verifier.result = Verification()
        for item in items:
            for replayed in self._replayer.process(item):
                self._verifier.process(replayed)
        return self._verifier.result

    def _replay_remainder(self) -> Verification:
        """Replay the rest, including the records that a killed daemon had only coalesced."""
        self._items.close()
        window = JournalWindow(after=self._last)
        result = self._replay(scan(self._journal, window, with_held=True))
        for replayed in self._replayer.finish():
            self._verifier.process(replayed)
        return result

    def catch_up(self) -> Iterator[str]:
        """Yield the differences and problems in the new records."""
        result = self._replay(self._read_new_records())
        self._has_steps = self._has_steps or result.steps > 0
        if not self._has_steps:
            yield "has taken no step"
        if result.differences:
            yield format_differences(result.differences[:MAX_SHOWN])
        yield from result.troubles[:MAX_SHOWN]


def assert_one_primary_at_a_time(members: Iterable[DemoMember]) -> None:
    """Assert that no two members accepted writes at once, by their journals (invariant
    1).
    """
    problems = investigate(members).problems
    assert not [one.text for one in problems if one.code == "TWO_PRIMARIES"]


def assert_explained(
    members: Iterable[DemoMember], cause: str, *, former: DemoMember, leader: DemoMember
) -> None:
    """Assert that the last outage of `former` is reported with this cause and next
    leader.
    """
    outages = [
        incident
        for incident in investigate(members).list_incidents()
        if incident.outage is not None and incident.member == former.name
    ]
    assert outages, f"no outage of {former.name} was reported"
    last = outages[-1]
    reported = (last.cause, last.successor)
    assert reported == (cause, leader.name), last.sentence


def assert_traces_are_valid(members: Iterable[DemoMember]) -> None:
    """Check the IDs, parents and times of all spans."""
    spans = [span for trace in read_traces(members) for span in trace.spans]
    assert find_violations(spans) == []


def assert_traced(
    members: Sequence[DemoMember],
    root_name: RootName,
    *,
    former: DemoMember,
    leader: DemoMember,
) -> Trace:
    """Assert that the last leader change is one complete trace, with its root on
    `leader`.
    """
    leader_changes = [
        trace
        for trace in read_traces(members)
        if trace.root is not None
        and trace.root.attributes.get(semantic_attributes.FORMER) == former.name
    ]
    assert leader_changes, f"no trace of an end of the reign of {former.name}"
    last = leader_changes[-1]
    assert last.root is not None
    assert (last.root.name, last.root.member) == (root_name, leader.name)
    assert last.members == tuple(sorted(member.name for member in members))
    ids = {span.span for span in last.spans}
    assert [one.name for one in last.spans if one.parent not in {*ids, None}] == []
    return last


def read_traces(members: Iterable[DemoMember]) -> tuple[Trace, ...]:
    with open_journals([str(member.journal) for member in members]) as case:
        return group_traces(read_spans(case))


def investigate(members: Iterable[DemoMember]) -> Investigation:
    return Investigation({member.name: member.journal for member in members})
