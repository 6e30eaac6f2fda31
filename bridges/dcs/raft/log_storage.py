"""Durable storage for a Raft node, written to disk before the node acts on it.

An acknowledged change and a cast vote must both survive a power failure. pysyncobj
leaves flushing to the kernel, which writes seconds later. It also writes through
memory-mapped files, so a full disk makes the kernel kill the whole process. This module
replaces those parts of the library.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pysyncobj.journal
import pysyncobj.pickle
import pysyncobj.serializer
import pysyncobj.syncobj
from pysyncobj import SyncObj
from pysyncobj.config import SERIALIZER_STATE
from pysyncobj.journal import (
    FIRST_RECORD_OFFSET,
    LAST_RECORD_OFFSET_OFFSET,
    FileJournal,
    MemoryJournal,
)
from pysyncobj.serializer import Serializer

from regnal.bridges.dcs.raft.disk import (
    DiskFailed,
    close_when_written,
    on_disk_thread,
    open_private,
    replace_durably,
    write_durably,
)

_FIELD_SIZE = 4
"""Width in bytes of a size or offset in the library's journal file."""


def use_durable_storage() -> None:
    """Patch pysyncobj, for the whole process, to use the durable classes of this
    module.
    """
    pysyncobj.syncobj.createJournal = open_journal
    pysyncobj.syncobj.Serializer = open_serializer
    pysyncobj.journal.ResizableFile = DurableFile
    pysyncobj.serializer.atomicReplace = replace_durably
    pysyncobj.serializer.open = open_private


def open_journal(file: str | None) -> Any:
    """Open the Raft log. If `file` is None, as for a non-voting observer, keep it in
    memory.
    """
    return MemoryJournal() if file is None else DurableJournal(file)


def open_serializer(file: str | None, *arguments: Any) -> Any:
    return (Serializer if file is None else DurableSerializer)(file, *arguments)


def finish_compaction(raft: SyncObj) -> None:
    """Finish a log compaction that was interrupted between writing the dump and
    truncating the log.

    The library would otherwise discard the whole log, including entries acknowledged
    after the dump.
    """
    log = raft._SyncObj__raftLog
    try:
        _, last, before, *_ = raft._SyncObj__serializer.deserialize()
    except Exception:  # noqa: BLE001 - no dump, or the library reports the error
        return
    position = before[1] - log[0][1]
    if position > 0 and log[position : position + 2] == [before, last]:
        log.deleteEntriesTo(position)


class DurableJournal(FileJournal):  # type: ignore[misc]  # untyped library
    def __init__(self, file: str) -> None:
        super().__init__(file)
        self._is_rewriting = False
        self._FileJournal__metaStorer = MetadataStorage(Path(f"{file}.meta"))

    @on_disk_thread
    def add(self, command: bytes, idx: int, term: int) -> None:
        super().add(command, idx, term)
        if not self._is_rewriting:
            self.flush()

    @on_disk_thread
    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803  # the library's
        """Truncate the start of the log by writing the remaining entries to a new file,
        which then replaces the old one.
        """
        self._is_rewriting = True
        with self._FileJournal__journalFile.rewriting():
            super().deleteEntriesTo(entryTo)
        self._is_rewriting = False

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803
        """Store the commit index only if it has changed, since every heartbeat repeats
        it.
        """
        if raftCommitIndex != self.getRaftCommitIndex():
            super().setRaftCommitIndex(raftCommitIndex)


class DurableFile:
    """A replacement for the library's `ResizableFile` that raises DiskFailed if a write
    fails.
    """

    @on_disk_thread
    def __init__(self, name: str, defaultContent: bytes) -> None:  # noqa: N803  # library name
        self._name = name
        self._descriptor = os.open(name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        if os.fstat(self._descriptor).st_size == 0:
            self.write(0, defaultContent)
        self._drop_torn_entry()

    @contextlib.contextmanager
    def rewriting(self) -> Iterator[None]:
        """Redirect the block's writes to a new file that atomically replaces the old
        one at the end.
        """
        written, head = f"{self._name}.tmp", self.read(0, FIRST_RECORD_OFFSET)
        other = os.open(
            written, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600
        )
        # Keep the descriptor number, because a caller that timed out will close that
        # number.
        os.dup2(other, self._descriptor, inheritable=False)
        os.close(other)
        self.write(0, head)
        yield
        replace_durably(written, self._name)

    @on_disk_thread
    def write(self, offset: int, values: bytes) -> None:
        while values:
            written = os.pwrite(self._descriptor, values, offset)
            offset, values = offset + written, values[written:]

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._descriptor, size, offset)

    @on_disk_thread
    def flush(self) -> None:
        os.fdatasync(self._descriptor)

    def _drop_torn_entry(self) -> None:
        """Discard an incomplete last entry.

        The header records where the entries end, and may have reached the disk before
        the last entry, which was then never acknowledged. Damage that precedes a
        complete entry is not a torn write and is left alone.
        """
        end, position = self._number_at(LAST_RECORD_OFFSET_OFFSET), FIRST_RECORD_OFFSET
        while position < end and self._is_complete(position):
            position += self._number_at(position) + 2 * _FIELD_SIZE
        if position >= end:
            return
        last = end - self._number_at(end - _FIELD_SIZE) - 2 * _FIELD_SIZE
        if last <= position or not self._is_complete(last):
            self.write(
                LAST_RECORD_OFFSET_OFFSET, position.to_bytes(_FIELD_SIZE, "little")
            )

    def _is_complete(self, position: int) -> bool:
        """Return True if the size fields before and after the entry at this offset
        match.
        """
        size = self._number_at(position)
        return size > 0 and self._number_at(position + _FIELD_SIZE + size) == size

    def _number_at(self, offset: int) -> int:
        """Read the number at `offset`. Return 0 beyond the end of the file."""
        return int.from_bytes(self.read(offset, _FIELD_SIZE), "little")

    def _destroy(self) -> None:
        close_when_written(self._descriptor)


class MetadataStorage:
    """Durable storage of the node's Raft term and its vote in that term."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @on_disk_thread
    def storeMeta(self, meta: dict[str, Any]) -> None:  # noqa: N802  # the library's name
        write_durably(self._path, pysyncobj.pickle.dumps(meta))


class DurableSerializer(Serializer):  # type: ignore[misc]  # untyped library
    """A snapshot serializer that raises DiskFailed. The library's own would retry
    silently on every tick.
    """

    @on_disk_thread
    def serialize(self, data: Any, entry: int) -> None:
        super().serialize(data, entry)

    def checkSerializing(self) -> tuple[int, int | None]:  # noqa: N802  # the library's name
        state, entry = super().checkSerializing()
        if state == SERIALIZER_STATE.FAILED:
            raise DiskFailed("could not write a snapshot to disk")
        return state, entry

    @on_disk_thread
    def setTransmissionData(self, data: Any) -> bool:  # noqa: N802  # the library's name
        """Store part of a snapshot that the Raft leader sends to a node that is far
        behind.
        """
        is_complete = bool(super().setTransmissionData(data))
        if data and data[2] and not is_complete:
            raise DiskFailed("could not write the received snapshot to disk")
        return is_complete
