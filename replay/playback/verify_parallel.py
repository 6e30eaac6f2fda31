"""Verify journals in parallel, one segment per task.

Each segment starts with snapshots, so it can be replayed independently. The snapshots
at the start of the next segment show whether the resulting states match.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from dataclasses import fields
from multiprocessing import get_context
from multiprocessing.sharedctypes import Synchronized
from pathlib import Path
from typing import NamedTuple

from regnal.actors.registry import ALL_ACTORS
from regnal.journal.paths import RecordNumber, list_segments
from regnal.journal.reader import (
    ALL_RECORDS,
    JournalRecord,
    JournalWindow,
    scan,
    segments_in_window,
)
from regnal.messages.base import Bytes, Seconds
from regnal.replay.playback.player import JournalReplayer
from regnal.replay.playback.verify import MAXIMUM_DIFFERENCES, Verification, Verifier

MIN_PARALLEL_SIZE: Bytes = 4 * 1024 * 1024
"""Minimum total file size for parallel replay. Less is replayed faster than a process
starts.
"""

MAXIMUM_PROCESSES = 8
"""Maximum number of worker processes. Each needs about 50 MiB."""


PROGRESS_INTERVAL: Seconds = 0.2
"""Interval between progress reports while the workers run."""

_PROGRESS_STEP: Bytes = 64 * 1024

_COMPRESSION_RATIO = 11
"""Typical compression ratio of a segment."""


class SegmentTask(NamedTuple):
    """A journal segment to be verified as one task."""

    directory: Path
    first: RecordNumber
    following: RecordNumber | None
    """First record number of the next segment, or None if this is the last segment."""

    size: Bytes
    """Size of the segment's file."""

    density: int
    """Approximate number of record bytes per byte of the file."""


def verify_all(
    directories: Sequence[Path],
    window: JournalWindow = ALL_RECORDS,
    *,
    on_progress: Callable[[Bytes, Bytes], None] = lambda done, total: None,
) -> list[Verification]:
    """Return the result of `verify_journal` for each journal, using this version's
    actors.

    `on_progress` is called with the bytes done and the total bytes. May raise OSError.
    """
    found = [list(list_tasks(directory, window)) for directory in directories]
    total = sum(task.size for own in found for task in own)
    results = dict(_run_tasks([p for own in found for p in own], total, on_progress))
    return [_combine([results[task] for task in own]) for own in found]


def list_tasks(
    directory: Path, window: JournalWindow = ALL_RECORDS
) -> Iterator[SegmentTask]:
    """Yield the journal's segments that overlap `window`."""
    selected = segments_in_window(directory, window)
    everything = list_segments(directory)
    for one in selected:
        later = [other.first for other in everything if other.first > one.first]
        size = one.path.stat().st_size
        density = _COMPRESSION_RATIO if one.is_compressed else 1
        yield SegmentTask(directory, one.first, min(later, default=None), size, density)


def verify_segment(
    task: SegmentTask, on_progress: Callable[[Bytes], None] = lambda size: None
) -> Verification:
    """Verify one segment and the snapshots at the start of the next. May raise OSError.

    `on_progress` is called with each additional number of file bytes processed.
    """
    replayer, verifier = JournalReplayer(ALL_ACTORS), Verifier()
    window = JournalWindow(after=task.first - 1)
    left = task.size
    for item in scan(task.directory, window, with_held=task.following is None):
        number = item.n if isinstance(item, JournalRecord) else item.first
        is_next = task.following is not None and number >= task.following
        if is_next and not (
            isinstance(item, JournalRecord) and _is_segment_header(item)
        ):
            break
        if isinstance(item, JournalRecord) and not is_next:
            size = min(len(item.stored_line) // task.density, left)
            left -= size
            on_progress(size)
        for event in replayer.process(item):
            verifier.process(event)
    for event in replayer.finish():
        verifier.process(event)
    on_progress(left)
    return verifier.result


def _is_segment_header(record: JournalRecord) -> bool:
    """Return True if the record is in the header of a segment that continues a daemon
    run.
    """
    if record.kind == "start":
        return bool(record.fields["why"] != "opened")
    return record.kind == "snapshot"


def _run_tasks(
    selected: Sequence[SegmentTask],
    total: Bytes,
    on_progress: Callable[[Bytes, Bytes], None],
) -> Iterator[tuple[SegmentTask, Verification]]:
    workers = min(len(selected), os.cpu_count() or 1, MAXIMUM_PROCESSES)
    if workers < 2 or total < MIN_PARALLEL_SIZE:
        done: Bytes = 0

        def count(size: Bytes) -> None:
            nonlocal done
            done += size
            on_progress(done, total)

        for task in selected:
            yield task, verify_segment(task, count)
        return
    context = get_context("spawn")
    shared = context.Value("q", 0)
    with ProcessPoolExecutor(
        workers, context, initializer=_share, initargs=(shared,)
    ) as pool:
        futures = {pool.submit(_verify_and_count, task): task for task in selected}
        left = set(futures)
        while left:
            ready, left = wait(left, PROGRESS_INTERVAL, return_when=FIRST_COMPLETED)
            on_progress(shared.value, total)
            for future in ready:
                yield futures[future], future.result()


_shared: Synchronized[int] | None = None
"""In a worker process, the shared count of the bytes that all workers have processed."""


def _share(shared: Synchronized[int]) -> None:
    global _shared
    _shared = shared


def _verify_and_count(task: SegmentTask) -> Verification:
    shared, unreported = _shared, 0
    assert shared is not None

    def count(size: Bytes) -> None:
        nonlocal unreported
        unreported += size
        if unreported >= _PROGRESS_STEP:
            with shared.get_lock():
                shared.value += unreported
            unreported = 0

    result = verify_segment(task, count)
    with shared.get_lock():
        shared.value += unreported
    return result


def _combine(results: Sequence[Verification]) -> Verification:
    """Combine the results of consecutive segments into one."""
    total = Verification()
    for result in results:
        for field in fields(Verification):
            combined = getattr(total, field.name) + getattr(result, field.name)
            setattr(total, field.name, combined)
    del total.differences[MAXIMUM_DIFFERENCES:]
    del total.troubles[MAXIMUM_DIFFERENCES:]
    return total
