"""The history of a workload: each operation with its server, times and result.

The file has one JSON line per operation, in order of completion. Times are
CLOCK_MONOTONIC, which all processes on a host share, so they can be compared with the
times of faults. The result of an operation without a response is unknown: it may have
taken effect, or may do so later.
"""

import json
import threading
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal, TextIO

OperationKind = Literal["append", "write", "read", "probe", "login"]
"""`append` inserts a row with a unique number. `write` increments a register, which has
one writer. `read` reads a register. `probe` commits a row locally, even in synchronous
mode, to check whether the server accepts writes. `login` opens a new session on the
primary as an ordinary user; it has failed if the server refused it.
"""

OperationResult = Literal["acknowledged", "failed", "unknown"]


@dataclass(frozen=True, slots=True)
class ClientOperation:
    kind: OperationKind
    number: int
    """The row number (append) or register number (write, read). Otherwise unused."""

    value: int | None
    """The value written or read, or None if there is none."""

    server: str
    timeline: int | None
    """The timeline that the server reported, if any."""

    began: float
    ended: float
    result: OperationResult
    error: str = ""


class HistoryWriter:
    """Append operations to a file. Thread-safe."""

    def __init__(self, path: Path) -> None:
        self._file: TextIO = path.open("a", buffering=1)
        self._lock = threading.Lock()

    def record(self, operation: ClientOperation) -> None:
        line = json.dumps(asdict(operation), separators=(",", ":"))
        with self._lock:
            self._file.write(line + "\n")

    def close(self) -> None:
        with self._lock:
            self._file.close()


class HistoryFollower:
    """Read a history while it is being written."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._offset = 0
        self.operations: list[ClientOperation] = []

    def catch_up(self) -> list[ClientOperation]:
        """Return all operations recorded so far."""
        if self._path.exists():
            with self._path.open() as file:
                file.seek(self._offset)
                for line in iter(file.readline, ""):
                    if not line.endswith("\n"):
                        break
                    self._offset += len(line)
                    self.operations.append(ClientOperation(**json.loads(line)))
        return self.operations


def read(path: Path) -> Iterator[ClientOperation]:
    with path.open() as file:
        for line in file:
            yield ClientOperation(**json.loads(line))
