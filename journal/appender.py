"""Append records to a member's hash chain and manage its segment files.

An appender is used by one thread at a time: the daemon's writer (journal/writer.py) or
a simulation. An entry passes through three stages:

1. `submit` holds it (journal/coalescing.py) or queues it as pending.
2. `write` numbers, hashes and appends it. It then survives a crash of the daemon.
3. The syncer flushes it to disk. It then survives a crash of the host.

`write` raises OSError on a disk error and can be retried. Entries remain pending, in
order, until they are written.
"""

import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from regnal.actors.step import ActorDefinition
from regnal.journal.actor_snapshots import ActorTracker
from regnal.journal.coalesce_buffer import CoalesceFile
from regnal.journal.coalescing import Coalescer, repeated_message_body, to_record_group
from regnal.journal.encoding import FORMAT, NO_HASH, Body, Hash, encode_line
from regnal.journal.entries import (
    ActorCheckpoint,
    JournalEntry,
    NoteEntry,
    RecordGroup,
    StateUpdate,
    StepEntry,
)
from regnal.journal.hlc import MessageStamper, format_hlc, format_wall_time
from regnal.journal.options import JournalOptions
from regnal.journal.paths import RecordNumber, segment_path
from regnal.journal.pieces import PieceWriter
from regnal.journal.recovery import note_body, recover, seal_body
from regnal.journal.segment_file import SegmentFile
from regnal.journal.stop_marker import is_marked_stopped
from regnal.messages.base import Bytes, Instant, MemberName, Seconds
from regnal.messages.envelope import PartName
from regnal.messages.frozen import frozen

BATCH_BYTES: Bytes = 1024 * 1024
"""Approximate size of one write."""

FILE_CHECK_INTERVAL: Seconds = 10.0
"""Interval between checks that the current segment file has not been deleted."""


@frozen
class JournalIdentity:
    """The owner of a journal, recorded at the start of every segment."""

    member: MemberName
    scope: str
    versions: tuple[tuple[str, str], ...]
    """Pairs of program name and version, such as ("regnal", "0.1.0")."""

    boot_id: str
    """The kernel's boot ID. Monotonic times are comparable only within one boot."""

    group: int | None = None
    """The Citus group. It is not recorded if the cluster does not use Citus."""


class ChainHead(NamedTuple):
    """Number and hash of the last record in the chain."""

    number: RecordNumber
    hash: Hash

    def __str__(self) -> str:
        return f"{self.number}:{self.hash}"


class JournalAppender:
    """The hash chain, its current segment, and the entries that wait to be written."""

    def __init__(
        self,
        directory: Path,
        identity: JournalIdentity,
        stamper: MessageStamper,
        actors: Sequence[ActorDefinition[Any]],
        options: JournalOptions,
        retire: Callable[[SegmentFile], None] = SegmentFile.close,
    ) -> None:
        """Create the appender. `retire` takes ownership of each segment file when it is
        sealed.
        """
        self.head = ChainHead(0, NO_HASH)
        self.file: SegmentFile | None = None
        """The current segment file, or None if none could be created."""

        self._directory = directory
        self._identity = identity
        self._stamper = stamper
        self._options = options
        self._retire = retire
        self._tracker = ActorTracker(identity.member, actors)
        self._coalescer = Coalescer(self._tracker, options.quiet_bytes)
        self._coalesce_file: CoalesceFile | None = None
        self._is_coalesce_file_stale = False
        self._held_since: Instant | None = None
        self._pending: deque[RecordGroup] = deque()
        self._rotation_reason: str | None = "opened"
        """The reason for starting a new segment, or None to continue the current one."""

        self._pieces = PieceWriter()
        self._content_size: Bytes = 0
        """Size of the segment's records after its opening snapshot, with their values whole."""

        self._segment_started_at: Instant = 0.0
        self._file_checked_at: Instant = 0.0
        self._follows_gap = is_marked_stopped(directory)
        """True until the first segment starts, if an earlier daemon left records unwritten."""

    @property
    def has_unwritten(self) -> bool:
        """Return True if there is no segment, or if entries other than routine ones wait."""
        return self.file is None or bool(self._pending)

    def open(self) -> tuple[Path, ...]:
        """Recover the existing journal after a crash and start a new segment.

        Returns the finished segments that are not yet compressed. Raises OSError.
        """
        recovered = recover(self._directory, self._stamper)
        self.head = ChainHead(recovered.number, recovered.hash)
        self._coalesce_file = CoalesceFile(self._directory)
        self._coalesce_file.rewrite((), self.head.number)
        self._rotate_if_due()
        return recovered.finished

    def submit(self, entry: JournalEntry | StateUpdate) -> None:
        """Queue the entry for `write`, or hold a routine entry in memory so that its
        repetitions can be omitted. Never fails.
        """
        if isinstance(entry, StateUpdate):
            self._tracker.update(entry.checkpoints)
            return
        held = self._coalescer.hold(entry)
        if held is None:
            self.release()
        if isinstance(entry, StepEntry):
            self._tracker.update({entry.actor: entry.checkpoint})
        for message in entry.messages:
            self._tracker.track(message)
        if held is None:
            self._pending.append(to_record_group(entry))
        else:
            self._hold(entry)

    def release(self) -> None:
        """Queue for writing all routine entries that are held in memory."""
        if self._coalescer.omitted:
            self._coalescer.compact()
            self._pending.append(self._omission_group())
        self._pending.extend(self._coalescer.release())
        self._held_since = None
        self._is_coalesce_file_stale = True

    def record_gap(
        self,
        reason: str,
        checkpoints: Mapping[PartName, ActorCheckpoint],
        **details: object,
    ) -> None:
        """Record that entries were dropped, followed by a snapshot of the given actor
        states.
        """
        body = note_body(self._stamper, "gap", why=reason, **details)
        self.submit(NoteEntry(body, follows_gap=True))
        self._tracker.update(checkpoints)

    def write(self) -> None:
        """Write all pending entries. Raises OSError."""
        self._check_file_exists()
        if self.file is None:
            self._rotate_if_due()
        while self._pending:
            self._write_batch()
            if self._rotation_reason == "gap":
                self._rotate_if_due()
        if self._rotation_reason is not None and self.file is not None:
            self.release()  # Held entries belong in the segment in which they occurred.
            while self._pending:
                self._write_batch()
        self._rotate_if_due()
        self._rewrite_coalesce_file()

    def next_due(self) -> Instant:
        """Return the latest time at which `tick` should be called."""
        due = self._segment_started_at + self._options.segment_age
        if self._held_since is not None:
            due = min(due, self._held_since + self._options.coalesce_seconds)
        return due

    def tick(self) -> None:
        """Write the routine entries that have been held in memory too long, and rotate
        the segment if it is too old. Raises OSError.
        """
        now = self._stamper.clocks.boot()
        since = self._held_since
        if since is not None and now >= since + self._options.coalesce_seconds:
            self.release()
        if now >= self._segment_started_at + self._options.segment_age:
            self._rotation_reason = self._rotation_reason or "age"
        self.write()

    def rotate(self, reason: str) -> None:
        """Seal the segment and start a new one. Raises OSError."""
        self.release()
        self.write()
        self._rotation_reason = reason
        self.write()

    def close(self) -> None:
        """Write all entries and seal the segment. Raises OSError."""
        self.release()
        self.write()
        self._seal("closed")
        if self._coalesce_file is not None:
            self._coalesce_file.close()

    def _hold(self, entry: JournalEntry) -> None:
        if self._held_since is None:
            self._held_since = self._stamper.clocks.boot()
        if self._coalescer.needs_compaction:
            self._coalescer.compact()
            self._is_coalesce_file_stale = True
            if not self._coalescer.is_idle:
                self.release()
        if self._pending or self._coalesce_file is None or self._is_coalesce_file_stale:
            self._is_coalesce_file_stale = True
            return
        try:
            self._coalesce_file.hold(entry.bodies, self.head.number)
        except OSError:
            # This file matters only if the daemon is killed; `write` retries it.
            self._is_coalesce_file_stale = True

    def _omission_group(self) -> RecordGroup:
        """Return the record that counts the omitted entries, followed by a snapshot."""
        omitted = self._coalescer.omitted
        note = note_body(self._stamper, "quiet", omitted=omitted)
        states = list(self._snapshot())
        self._coalescer.snapshot_size = sum(map(len, states))
        return RecordGroup([note, *states], NoteEntry(note))

    def _snapshot(self) -> Iterator[Body]:
        hlc, at = format_hlc(self._stamper.stamp()), self._stamper.clocks.boot()
        return self._tracker.snapshot({"hlc": hlc, "at": at})

    def _rewrite_coalesce_file(self) -> None:
        """Rewrite the file of held records if it no longer matches the held entries."""
        if not self._is_coalesce_file_stale or self._coalesce_file is None:
            return
        groups = [held.bodies for held in self._coalescer.held]
        if self._coalescer.omitted:
            groups.insert(0, self._omission_group().bodies)
        self._coalesce_file.rewrite(groups, self.head.number)
        self._is_coalesce_file_stale = False

    def _write_batch(self) -> None:
        assert self.file is not None
        groups: list[RecordGroup] = []
        size: Bytes = 0
        for one in self._pending:
            groups.append(one)
            size += sum(map(len, one.bodies))
            if size >= BATCH_BYTES or _follows_gap(one):
                break
        self.head = self._append(body for one in groups for body in one.bodies)
        for _ in groups:
            self._pending.popleft()
        self._is_coalesce_file_stale = True
        if _follows_gap(groups[-1]):
            self._rotation_reason = "gap"
        elif self._content_size >= self._options.segment_bytes:
            self._rotation_reason = "size"

    def _append(self, bodies: Iterable[Body]) -> ChainHead:
        """Append the records and return the number and hash of the last one. Raises
        OSError.
        """
        assert self.file is not None
        head, lines, size = self.head, [], 0
        for body in bodies:
            stored = self._pieces.split(head.number + 1, body)
            text, record_hash = encode_line(head.number + 1, stored, head.hash)
            head = ChainHead(head.number + 1, record_hash)
            lines.append(text)
            size += len(text) - len(stored) + len(body)
        try:
            self.file.append(b"".join(lines))
        except OSError:
            self._pieces.forget()
            raise
        self._content_size += size
        return head

    def _rotate_if_due(self) -> None:
        """Start a new segment if the current one must be sealed, for example because of
        its size. Raises OSError.
        """
        reason = self._rotation_reason
        if reason is None:
            return
        if self.file is not None:
            self._seal(reason)
        self._start_segment(reason)
        self._rotation_reason = None

    def _seal(self, reason: str) -> None:
        assert self.file is not None
        self.head = self._append([seal_body(self._stamper, reason)])
        with contextlib.suppress(OSError):
            self.file.truncate()  # Release the preallocated space.
        self._retire(self.file)
        self.file = None

    def _start_segment(self, reason: str) -> None:
        """Start a segment with the identity, a snapshot and the undelivered messages."""
        at = self._stamper.clocks.boot()
        self._directory.mkdir(parents=True, exist_ok=True)
        file = SegmentFile(segment_path(self._directory, self.head.number + 1))
        self.file, self._pieces = file, PieceWriter()
        try:
            self.head = self._append(
                [
                    self._start_body(reason),
                    *self._snapshot(),
                    *self._undelivered_bodies(),
                ]
            )
        except OSError:
            self.file = None
            file.close()
            with contextlib.suppress(OSError):
                file.path.unlink()
            raise
        self._segment_started_at, self._follows_gap = at, False
        self._content_size = 0
        self._is_coalesce_file_stale = True

    def _undelivered_bodies(self) -> Iterator[Body]:
        """Yield the messages of the previous segment that an actor has not yet
        received.
        """
        for message in self._tracker.undelivered():
            if message.is_written:
                yield repeated_message_body(message)

    def _start_body(self, reason: str) -> Body:
        group = self._identity.group
        return note_body(
            self._stamper,
            "start",
            format=FORMAT,
            member=self._identity.member,
            scope=self._identity.scope,
            **({} if group is None else {"group": group}),
            incarnation=self._stamper.incarnation,
            boot=self._identity.boot_id,
            wall=format_wall_time(self._stamper.clocks.wall()),
            versions=dict(self._identity.versions),
            why=reason,
            **({"follows_gap": True} if self._follows_gap else {}),
            previous=self.head.hash,
        )

    def _check_file_exists(self) -> None:
        """Detect a deleted segment file, since writes to it would succeed silently."""
        now = self._stamper.clocks.boot()
        if self.file is None or now < self._file_checked_at + FILE_CHECK_INTERVAL:
            return
        self._file_checked_at = now
        if not self.file.is_deleted():
            return
        first = int(self.file.path.stem.removeprefix("journal-"))
        self._retire(self.file)
        self.file, self._rotation_reason = None, "gone"
        lost = self.head.number - first + 1
        body = note_body(self._stamper, "gap", why="the segment was removed", lost=lost)
        note = NoteEntry(
            body
        )  # Not a break: the new segment starts with a snapshot anyway.
        self._pending.appendleft(RecordGroup([body], note))


def _follows_gap(group: RecordGroup) -> bool:
    return isinstance(group.entry, NoteEntry) and group.entry.follows_gap
