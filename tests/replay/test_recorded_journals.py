"""Journals of all releases replay identically, except for intentional changes.

Add a journal as a bundle `tests/journals/RELEASE/SCENARIO.tar.gz`, made by `regnal
journal export`, or as a directory `tests/journals/RELEASE/MEMBER`. `kept.yaml` in
`tests/journals` records how much of it is compared and the expected cause;
`changed.yaml` lists the intentional differences.
"""

import json
import tarfile
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from math import inf
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from regnal.actors.registry import ACTORS
from regnal.cli.main import regnal
from regnal.journal.bundle_extract import unpack_bundle
from regnal.journal.reader import scan
from regnal.replay.playback.player import (
    JournalReplayer,
    Replayed,
    ReplayEvent,
    SnapshotRestored,
    replay_journal,
)
from regnal.replay.playback.verify import Verification, Verifier
from regnal.replay.rendering.verify_diff import format_differences

pytestmark = pytest.mark.heavy

RECORDED_JOURNALS = Path(__file__).parents[1] / "journals"

BUNDLES = sorted(
    str(path.relative_to(RECORDED_JOURNALS)).removesuffix(".tar.gz")
    for path in RECORDED_JOURNALS.glob("*/*.tar.gz")
)


def _segments() -> Iterator[str]:
    """Yield the journal's name once for each of its segments."""
    for path in RECORDED_JOURNALS.glob("*/*/*.jsonl*"):
        yield str(path.parent.relative_to(RECORDED_JOURNALS))
    for bundle in BUNDLES:
        with tarfile.open(RECORDED_JOURNALS / f"{bundle}.tar.gz") as archive:
            for name in archive.getnames():
                if "/journal-" in name and ".jsonl" in name:
                    yield f"{bundle}/{name.split('/')[0]}"


SEGMENTS = Counter(_segments())

JOURNALS = sorted(SEGMENTS)

BASELINE: dict[str, Any] = yaml.safe_load((RECORDED_JOURNALS / "kept.yaml").read_text())

CHANGES: list[dict[str, Any]] = yaml.safe_load(
    (RECORDED_JOURNALS / "changed.yaml").read_text()
)

StepPosition = tuple[str, int]
"""An actor name and a record number."""


def expected_differences(journal: str) -> Mapping[StepPosition, str | None]:
    """Return the recorded rule at each position where a difference is expected."""
    return {
        (change["actor"], record): rule
        for change in CHANGES
        for record, rule in change.get("records", {}).get(journal, {}).items()
    }


def deviates_at(journal: str) -> int | None:
    """Return the record from which the comparison stops, if any."""
    starts = [c["from"][journal] for c in CHANGES if journal in c.get("from", {})]
    return min(starts, default=None)


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory with the journals of all bundles, unpacked by the current
    code.
    """
    top = tmp_path_factory.mktemp("museum")
    for bundle in BUNDLES:
        result = unpack_bundle(RECORDED_JOURNALS / f"{bundle}.tar.gz", top / bundle)
        assert result.manifest is not None
        assert not result.defects
    return top


def directory_of(journal: str, unpacked: Path) -> Path:
    directory = RECORDED_JOURNALS / journal
    return directory if directory.is_dir() else unpacked / journal


@pytest.mark.parametrize("journal", JOURNALS)
def test_journal_replays_identically_except_for_intentional_changes(
    journal: str, unpacked: Path
) -> None:
    result = verify(journal, replay_journal(directory_of(journal, unpacked), ACTORS))
    expected, end = expected_differences(journal), deviates_at(journal)
    differences = [d for d in result.differences if end is None or d.record < end]
    found = {(one.actor, one.record): one.rule for one in differences}
    others = [d for d in differences if (d.actor, d.record) not in expected]
    if others:
        text = format_differences(others)
        pytest.fail(
            (
                f"{journal} replays differently; if that is intended, give the reason in "
                f"tests/journals/changed.yaml:\n\n{text}"
            ),
            pytrace=False,
        )
    assert found == expected, "a listed difference no longer occurs"
    assert end is None or any(d.record == end for d in result.differences)


def verify(journal: str, events: Iterable[ReplayEvent]) -> Verification:
    """Verify a replay, and check that no less is compared than `kept.yaml` records.

    Differences after the journal's cutoff are ignored, so nothing after it counts.
    """
    verifier, end = Verifier(), deviates_at(journal) or inf
    steps = states = 0
    for event in events:
        verifier.process(event)
        if isinstance(event, Replayed) and event.record < end:
            steps = verifier.result.steps
        elif isinstance(event, SnapshotRestored) and event.record.n < end:
            states = verifier.result.states
    assert verifier.result.troubles == []
    assert steps >= BASELINE["journals"][journal]["steps"]
    assert states >= BASELINE["journals"][journal]["states"]
    return verifier.result


@pytest.mark.parametrize("journal", [j for j in JOURNALS if SEGMENTS[j] > 1])
def test_journal_replays_from_every_snapshot(journal: str, unpacked: Path) -> None:
    """Every old snapshot contains enough state for the current actors to continue.

    Journals with one segment are omitted: their only snapshots are at the start.
    """
    directory = directory_of(journal, unpacked)
    player, restored = JournalReplayer(ACTORS), 0

    def restarting_at_snapshots() -> Iterator[ReplayEvent]:
        nonlocal restored
        for item in scan(directory, with_held=True, whole_segments=True):
            for event in player.process(item):
                yield event
                if isinstance(event, SnapshotRestored) and event.recorded is not None:
                    player.states[event.actor] = event.recorded
                    restored += 1

    result = verify(journal, restarting_at_snapshots())
    # The oldest journals predate the actors `takeover` and `cluster_keeper`.
    snapshots = SEGMENTS[journal] * (len(ACTORS) - 2)
    assert restored >= snapshots
    end = deviates_at(journal)
    positions = {(d.actor, d.record) for d in result.differences}
    assert {p for p in positions if end is None or p[1] < end} <= set(
        expected_differences(journal)
    )


@pytest.mark.parametrize("bundle", BUNDLES)
def test_bundle_is_intact_and_its_cause_is_found(bundle: str) -> None:
    path = str(RECORDED_JOURNALS / f"{bundle}.tar.gz")
    checked = CliRunner().invoke(regnal, ["journal", "verify", path])
    assert checked.exit_code == 0, checked.output
    assert checked.stdout.count("  head ") == sum(
        journal.startswith(f"{bundle}/") for journal in JOURNALS
    )
    explained = CliRunner().invoke(regnal, ["explain", "-f", "json", path])
    assert explained.exit_code == 0, explained.output
    assert (
        json.loads(explained.stdout)["verdict"]["cause"] == BASELINE["causes"][bundle]
    )


def test_every_listed_change_has_a_reason_and_an_existing_journal() -> None:
    for change in CHANGES:
        assert len(change["why"]) > 40
        assert {*change.get("records", {}), *change.get("from", {})} <= set(JOURNALS)
        assert change["actor"] in {actor.name for actor in ACTORS}
