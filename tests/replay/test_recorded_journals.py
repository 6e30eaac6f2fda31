"""The journals of all releases open whole, and keep their causes.

The current actors may decide differently from those that wrote them. Add a journal as a
bundle `tests/journals/RELEASE/SCENARIO.tar.gz`, made by `regnal journal export`, and
record in `tests/journals/kept.yaml` what its release read from it.
"""

import json
import tarfile
from collections import Counter
from collections.abc import Iterator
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
    SnapshotRestored,
)
from regnal.replay.playback.verify import Verifier, verify_journal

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
def test_every_step_and_snapshot_is_read(journal, unpacked):
    result = verify_journal(directory_of(journal, unpacked), ACTORS)
    assert result.troubles == []
    assert {"steps": result.steps, "states": result.states} == BASELINE["journals"][
        journal
    ]
    assert [str(one) for one in result.differences if one.what == "error"] == []


@pytest.mark.parametrize("journal", [j for j in JOURNALS if SEGMENTS[j] > 1])
def test_journal_replays_from_every_snapshot(journal: str, unpacked: Path) -> None:
    """Every old snapshot contains enough state for the current actors to continue.

    Journals with one segment are omitted: their only snapshots are at the start.
    """
    directory = directory_of(journal, unpacked)
    player, verifier, restored = JournalReplayer(ACTORS), Verifier(), 0
    for item in scan(directory, with_held=True, whole_segments=True):
        for event in player.process(item):
            verifier.process(event)
            if isinstance(event, SnapshotRestored) and event.recorded is not None:
                player.states[event.actor] = event.recorded
                restored += 1

    # The oldest journals predate the actors `takeover` and `cluster_keeper`.
    assert restored >= SEGMENTS[journal] * (len(ACTORS) - 2)
    assert verifier.result.troubles == []
    assert [
        str(one) for one in verifier.result.differences if one.what == "error"
    ] == []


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
