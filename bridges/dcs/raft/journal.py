"""The memory of a Raft node, on its disk before the node acts on it.

A majority that has acknowledged a change must still have it when the power comes back, and
nobody may forget for whom he has voted.  pysyncobj leaves that to the kernel, which writes
some seconds later.  And it writes through mapped memory, so that on a full disk the kernel
ends the whole process.
"""

import os
from pathlib import Path
from typing import Any

import pysyncobj.journal
import pysyncobj.pickle
import pysyncobj.serializer
import pysyncobj.syncobj
from pysyncobj import SyncObj
from pysyncobj.config import SERIALIZER_STATE
from pysyncobj.journal import FileJournal, MemoryJournal
from pysyncobj.serializer import Serializer

from regnal.bridges.dcs.raft.disk import (
    DiskFailed,
    close_when_written,
    on_the_disk,
    replace_for_good,
)


def keep_for_good() -> None:
    """Make pysyncobj use what is below; for the whole process."""
    pysyncobj.syncobj.createJournal = open_journal
    pysyncobj.syncobj.Serializer = open_dumps
    pysyncobj.journal.ResizableFile = WrittenFile
    pysyncobj.serializer.atomicReplace = replace_for_good


def open_journal(file: str | None) -> Any:
    """None: that of an observer, who has no vote."""
    return MemoryJournal() if file is None else LastingJournal(file)


def open_dumps(file: str | None, *more: Any) -> Any:
    return (Serializer if file is None else LastingDumps)(file, *more)


def finish_the_compaction(raft: SyncObj) -> None:
    """A node may have ended between writing a dump and cutting its log to that.  The library
    would then throw away all of the log, also what the node has acknowledged since."""
    log = raft._SyncObj__raftLog
    try:
        _, last, before, *_ = raft._SyncObj__serializer.deserialize()
    except Exception:  # noqa: BLE001 - there is none, or the library will say what it lacks
        return
    place = before[1] - log[0][1]
    if place > 0 and log[place : place + 2] == [before, last]:
        log.deleteEntriesTo(place)


class LastingJournal(FileJournal):  # type: ignore[misc]  # untyped library
    def __init__(self, file: str) -> None:
        super().__init__(file)
        self._is_rewriting = False
        self._FileJournal__metaStorer = Notes(Path(f"{file}.meta"))

    @on_the_disk
    def add(self, command: bytes, idx: int, term: int) -> None:
        super().add(command, idx, term)
        if not self._is_rewriting:
            self.flush()

    @on_the_disk
    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: N802, N803  # the library's
        """Whatever is left is added again."""
        self._is_rewriting = True
        super().deleteEntriesTo(entryTo)
        self._is_rewriting = False
        self.flush()

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803
        """Every heartbeat tells the same again, which need not be written each second."""
        if raftCommitIndex != self.getRaftCommitIndex():
            super().setRaftCommitIndex(raftCommitIndex)


class WrittenFile:
    """As the library's `ResizableFile`, but a write that fails raises DiskFailed."""

    @on_the_disk
    def __init__(self, name: str, defaultContent: bytes) -> None:  # noqa: N803  # theirs
        self._descriptor = os.open(name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        if os.fstat(self._descriptor).st_size == 0:
            self.write(0, defaultContent)

    @on_the_disk
    def write(self, offset: int, values: bytes) -> None:
        while values:
            written = os.pwrite(self._descriptor, values, offset)
            offset, values = offset + written, values[written:]

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._descriptor, size, offset)

    @on_the_disk
    def flush(self) -> None:
        os.fdatasync(self._descriptor)

    def _destroy(self) -> None:
        close_when_written(self._descriptor)


class Notes:
    """The term, and for whom this node has voted in it."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @on_the_disk
    def storeMeta(self, meta: dict[str, Any]) -> None:  # noqa: N802  # the library's name
        written = self._path.with_name(f"{self._path.name}.tmp")
        written.write_bytes(pysyncobj.pickle.dumps(meta))
        replace_for_good(written, self._path)


class LastingDumps(Serializer):  # type: ignore[misc]  # untyped library
    """The library would try again at each tick, and never say why nothing comes of it."""

    @on_the_disk
    def serialize(self, data: Any, entry: int) -> None:
        super().serialize(data, entry)

    def checkSerializing(self) -> tuple[int, int | None]:  # noqa: N802  # the library's name
        state, entry = super().checkSerializing()
        if state == SERIALIZER_STATE.FAILED:
            raise DiskFailed("all keys could not be written to the disk")
        return state, entry

    @on_the_disk
    def setTransmissionData(self, data: Any) -> bool:  # noqa: N802  # the library's name
        """What the Raft leader sends to a node that has missed much."""
        is_whole = bool(super().setTransmissionData(data))
        if data and data[2] and not is_whole:
            raise DiskFailed("all keys came, and could not be written to the disk")
        return is_whole
