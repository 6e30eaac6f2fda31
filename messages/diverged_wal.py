"""The WAL that only this member has, and that is copied before it is discarded."""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import LSN, Bytes, LogLine, Observation, Timeline, Value


class DivergedWal(Value):
    """The part of the local WAL that the upstream's history lacks."""

    timeline: Timeline
    """The last local timeline."""

    fork: LSN | None
    """The LSN at which the histories diverge, or None if any local WAL may be affected."""

    end: LSN
    """The end of the local WAL as far as it is known. It only names the copy."""


class DivergedWalKept(Observation):
    """A durable copy of the diverged WAL exists outside `pg_wal`."""

    kind: Literal["diverged_wal_kept"] = "diverged_wal_kept"
    report_template: ClassVar[str] = "the diverged WAL is kept in {directory}"
    directory: str
    timeline: Timeline
    size: Bytes
    commits: int | None
    """The number of commits that the upstream lacks, or None if it is unknown."""

    is_complete: bool = True
    """False if the fork is unknown, or the server had already removed the WAL that follows it."""

    def log_lines(self) -> Iterable[LogLine]:
        commits = {None: "any commits", 1: "1 commit"}.get(
            self.commits, f"{self.commits} commits"
        )
        limit = "" if self.is_complete else " Earlier WAL was no longer in pg_wal."
        yield LogLine(
            "warning",
            f"Kept the WAL with {commits} that the leader lacks in {self.directory} "
            f"({self.size >> 20} MB).{limit} To read the rows, run `regnalctl restore --latest "
            f"--timeline {self.timeline} --beside DIRECTORY` on this host. Delete the copy when "
            "you no longer need it",
        )
