"""Serve the journal for `GET /journal`, as a stream of lines or as a bundle."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

from regnal.isolated_imports import import_on_demand
from regnal.journal.chain_check import Damage
from regnal.journal.encoding import json_bytes, masked_line
from regnal.journal.hlc import Microseconds, format_wall_time
from regnal.journal.pacing import paced
from regnal.journal.paths import RecordNumber
from regnal.journal.reader import JournalRecord, JournalWindow, follow, scan
from regnal.journal.time_args import parse_time_argument
from regnal.messages.base import Seconds

HEARTBEAT: Seconds = 5.0
"""Interval between empty lines on an idle stream, which detect disconnected clients."""


class ServedJournal:
    """The REST API's access to this member's journal."""

    def __init__(
        self,
        directory: Path,
        wait_for_record_after: Callable[[RecordNumber, Seconds], bool],
        wall: Callable[[], Microseconds],
        made_by: str,
        *,
        is_stopped: Callable[[], bool] = lambda: False,
    ) -> None:
        """Create the source. `wait_for_record_after` and `is_stopped` are the journal
        writer's methods, and `made_by` is the program name and version.
        """
        self._directory = directory
        self._wait_for_record_after = wait_for_record_after
        self._wall = wall
        self._made_by = made_by
        self._is_stopped = is_stopped

    def lines(
        self, since: str | None, until: str | None, *, follow: bool
    ) -> Iterator[bytes]:
        """Return the records as lines without newlines.

        Raises ValueError immediately if `since` or `until` is invalid.
        """
        window = self._window(since, until)
        return paced(self._follow(window) if follow else self._read(window))

    def archive(self, since: str | None, until: str | None) -> Iterator[bytes]:
        """Return a bundle of the unmodified segments that overlap the time range.

        The client verifies the hash chain. Raises ValueError immediately if `since` or
        `until` is invalid.
        """
        # Imported on demand to save memory; most daemons never serve a bundle.
        bundles = import_on_demand("regnal.journal.bundle_output")
        metadata = bundles.BundleMetadata(
            made_at=format_wall_time(self._wall()),
            made_by=self._made_by,
            window=self._window(since, until),
        )
        content = [bundles.BundleInput(self._directory, is_stopped=self._is_stopped())]
        chunks: Iterator[bytes] = bundles.Bundle(
            content, metadata, verify_chains=False
        ).chunks()
        return chunks

    def _window(self, since: str | None, until: str | None) -> JournalWindow:
        now = self._wall()
        return JournalWindow(
            since=None if since is None else parse_time_argument(since, now),
            until=None if until is None else parse_time_argument(until, now),
        )

    def _read(self, window: JournalWindow) -> Iterator[bytes]:
        for item in scan(self._directory, window, with_held=True):
            yield _encode_item(item)

    def _follow(self, window: JournalWindow) -> Iterator[bytes]:
        """Yield records as they are written, and empty lines while waiting for them."""
        previous: RecordNumber = 0
        for item in follow(self._directory, window):
            if not isinstance(item, int):
                yield _encode_item(item)
                continue
            yield b""
            if item and item == previous:
                # The writer is ahead of the files, so the files must have been deleted.
                self._wait_for_record_after(sys.maxsize, HEARTBEAT)
                continue
            while not self._wait_for_record_after(item, HEARTBEAT):
                yield b""
            previous = item


def _encode_item(item: JournalRecord | Damage) -> bytes:
    if isinstance(item, JournalRecord):
        return masked_line(item.line).rstrip(b"\n")
    return json_bytes(
        {
            "kind": "damage",
            "what": item.what,
            "segment": item.segment.name,
            "offset": item.offset,
            "first": item.first,
            "last": item.last,
            "text": item.text,
        }
    )
