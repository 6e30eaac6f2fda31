"""Merge two copies of one journal by choosing the more complete copy of each segment."""

import filecmp
import shutil
from collections.abc import Iterable
from pathlib import Path

from regnal.journal.chain_check import ChainVerifier, Damage
from regnal.journal.paths import COALESCE_FILE, RecordNumber, Segment, list_segments
from regnal.journal.reader import SegmentReader
from regnal.journal.restores import RESTORES_FILE, copy_steps
from regnal.journal.segment_input import first_record
from regnal.messages.frozen import frozen


@frozen
class ChosenSegments:
    """The segments chosen from two copies, and the file of coalesced records that
    follows them.
    """

    segments: tuple[Segment, ...]
    quiet: Path | None
    """The file of coalesced (quiet) records not yet in a segment, or None if there is
    none.
    """


def choose_segments(one: Path, other: Path) -> ChosenSegments | None:
    """Choose the more complete copy of each segment in two directories. May raise
    OSError.

    Return None if the directories are not copies or parts of the same journal.
    """
    first_copy, second_copy = _index_by_number(one), _index_by_number(other)
    if not _are_same_chain(first_copy, second_copy):
        return None
    chosen = []
    for number in sorted(first_copy.keys() | second_copy.keys()):
        from_first, from_second = first_copy.get(number), second_copy.get(number)
        if from_first is None or from_second is None:
            chosen.append(from_first or from_second)
        else:
            chosen.append(_more_complete(from_first, from_second))
    found = tuple(segment for segment in chosen if segment is not None)
    quiet = found[-1].path.parent / COALESCE_FILE
    return ChosenSegments(found, quiet if quiet.is_file() else None)


def write_segments(chosen: Iterable[Segment], quiet: Path | None, target: Path) -> Path:
    """Create the directory `target` with the chosen segments, and return it. May raise
    OSError.

    Uncompressed segments are copied, so they stay readable if the daemon compresses the
    originals.
    """
    target.mkdir(mode=0o700, parents=True)
    for segment in chosen:
        copy = target / segment.path.name
        if not (target / RESTORES_FILE).exists():
            copy_steps(segment.path.parent, target)
        if segment.is_compressed:
            copy.symlink_to(
                segment.path.resolve()
            )  # a compressed segment never changes
        elif segment.path.is_file():
            shutil.copyfile(segment.path, copy)
    if quiet is not None:
        shutil.copyfile(quiet, target / COALESCE_FILE)
    return target


def _index_by_number(directory: Path) -> dict[RecordNumber, Segment]:
    return {segment.first: segment for segment in list_segments(directory)}


def _are_same_chain(
    first_copy: dict[RecordNumber, Segment], second_copy: dict[RecordNumber, Segment]
) -> bool:
    """Return True if the two sets of segments can belong to the same journal.

    Shared segments must start with the same record. If none is shared, the segments'
    start times must be in the same order as their numbers.
    """
    common = first_copy.keys() & second_copy.keys()
    if common:
        return all(_have_same_start(first_copy[n], second_copy[n]) for n in common)
    if not first_copy or not second_copy:
        return True
    in_order = [
        first_record(one) for _, one in sorted((first_copy | second_copy).items())
    ]
    start_times = [str(start["hlc"]) for start in in_order if "hlc" in start]
    return start_times == sorted(start_times)


def _have_same_start(one: Segment, other: Segment) -> bool:
    """Return True if the first records are equal, or if either is unreadable."""
    first, second = first_record(one), first_record(other)
    return not first or not second or first == second


def _more_complete(one: Segment, other: Segment) -> Segment:
    """Return the copy of a segment that has more readable records."""
    if one.is_compressed == other.is_compressed and _are_equal(one.path, other.path):
        return one
    return one if _count_readable(one) >= _count_readable(other) else other


def _are_equal(one: Path, other: Path) -> bool:
    try:
        return filecmp.cmp(one, other, shallow=False)
    except OSError:
        return False


def _count_readable(segment: Segment) -> int:
    """Return the number of readable records in a segment, or 0 if it cannot be opened."""
    try:
        reader = SegmentReader(segment, ChainVerifier())
    except OSError:
        return 0
    with reader:
        return sum(1 for item in reader.read() if not isinstance(item, Damage))
