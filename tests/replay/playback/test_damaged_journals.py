"""Replaying a damaged journal never fails and never reports damage as a difference."""

import contextlib
import tarfile
import tempfile
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from regnal.actors.registry import ACTORS
from regnal.journal.verification import verify
from regnal.replay.playback.rebuild import JournalPoint, PointNotCovered, rebuild
from regnal.replay.playback.slice import slice_journal
from regnal.replay.playback.verify import Verification, verify_journal
from regnal.replay.rendering.states import format_rebuilt_state
from regnal.replay.rendering.verify_diff import format_verification
from tests.journal.corruption import (
    RECORDED_JOURNALS,
    Contents,
    Corruption,
    bit_flips,
    cuts,
    forgeries,
    multiple_corruptions,
    write,
)


def first_records(count: int) -> Contents:
    with tarfile.open(
        RECORDED_JOURNALS.with_name("ecd82c45") / "daemon_killed.tar.gz"
    ) as bundle:
        name = min(one for one in bundle.getnames() if "/journal-" in one)
        lines = bundle.extractfile(name).readlines()
    return Contents({Path(name).name: b"".join(lines[:count])})


SHORT = first_records(120)
"""The start of a daemon's run, which replays without differences."""

FEW_EXAMPLES = settings(max_examples=12, deadline=None)


def verify_contents(contents: Contents) -> Verification:
    with tempfile.TemporaryDirectory() as name:
        return verify_journal(write(contents, Path(name) / "j"), ACTORS)


def test_undamaged_journal_replays_identically() -> None:
    result = verify_contents(SHORT)
    assert result.is_same
    assert result.steps > 40


@given(corruption=st.one_of(bit_flips(SHORT), cuts(SHORT)))
@FEW_EXAMPLES
def test_truncation_or_bit_flip_is_not_a_difference(corruption: Corruption) -> None:
    result = verify_contents(corruption.contents)
    assert result.is_same, str(result.differences[0])
    if corruption.is_detectable:
        assert result.troubles


@pytest.mark.slow
@given(
    corruption=st.one_of(multiple_corruptions(SHORT), forgeries(SHORT)),
    when=st.none() | st.integers(1, 130) | st.just("2027-01-05T21:38:20"),
)
@FEW_EXAMPLES
def test_no_damage_makes_replay_fail(
    corruption: Corruption, when: JournalPoint
) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = write(corruption.contents, Path(name) / "j")
        result = verify_journal(directory, ACTORS)
        assert format_verification(result)
        with contextlib.suppress(PointNotCovered):
            assert format_rebuilt_state(rebuild(directory, ACTORS, when))
        slice_journal(directory, range(50, 60), Path(name) / "slice", ACTORS)


def test_segment_with_a_duplicate_start_record_can_be_sliced(tmp_path: Path) -> None:
    ((name, content),) = SHORT.items()
    begins_twice = {name: content.splitlines(keepends=True)[0] + content}
    directory = write(Contents(begins_twice.items()), tmp_path / "j")
    assert slice_journal(directory, range(1, 60), tmp_path / "slice", ACTORS) == 59
    assert verify(tmp_path / "slice").is_intact
