"""Types that collect the journals from all sources before they are grouped by cluster."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from regnal.bridges.http.options import ClientOptions
from regnal.bridges.nats.options import NatsOptions
from regnal.journal.appender import ChainHead
from regnal.journal.metadata import RecordedConfiguration
from regnal.journal.printable import replace_unprintable
from regnal.journal.progress import Progress
from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen
from regnal.replay.sources.problems import ProblemCode, SourceProblem
lazy from regnal.replay.logs.log_events import Log


@frozen
class SourceRequest:
    """The time range and connection options that apply to every source."""

    since: str | None
    until: str | None
    """End of the time range in `format_wall_time` format, like `since`. None means no limit."""

    client: ClientOptions
    progress: Progress
    nats: NatsOptions | None = None
    """NATS connection options, or None to use only the URL."""


@frozen
class FoundJournal:
    """A directory of journal segments, from any source."""

    directory: Path
    origin: str
    """The source as the user specified it, with passwords masked."""

    scope: str | None = None
    """The cluster name according to the source, used if the records do not contain it."""

    configuration: RecordedConfiguration | None = None
    """The configuration in effect at the end of the journal, if the sender supplied it."""

    attested_head: ChainHead | None = None
    """Number and hash of the last record according to the sender, or None."""

    is_masked_copy: bool = False
    """True if an export masked secrets and recomputed the hashes."""


@dataclass
class CollectedSources:
    """Accumulator for the journals, logs and problems found in all sources."""

    journals: list[FoundJournal] = field(default_factory=list)
    logs: list[Log] = field(default_factory=list)
    """Logs of programs that write no journal."""

    past: dict[MemberName, FoundJournal] = field(default_factory=dict)
    """Older journals that are not continuous with the same member's newer journal."""

    known_members: set[MemberName] = field(default_factory=set)
    """Names of the members that a source mentioned."""

    problems: list[SourceProblem] = field(default_factory=list)

    groups: dict[int, CollectedSources] = field(default_factory=dict)
    """What concerns only one Citus group, since member names repeat across groups."""

    def for_group(self, group: int | None) -> CollectedSources:
        """Return the accumulator for a Citus group, which shares `journals` with this one."""
        if group is None:
            return self
        return self.groups.setdefault(group, CollectedSources(self.journals))

    def add_problem(self, code: ProblemCode, subject: str, text: str) -> None:
        """Record a problem. Unprintable characters are replaced, because the text is
        untrusted.
        """
        shown = replace_unprintable(text)
        self.problems.append(SourceProblem(code, subject, shown))


class TemporaryStorage:
    """Private temporary storage for the journals that must be unpacked or downloaded."""

    def __init__(self) -> None:
        self._root: tempfile.TemporaryDirectory[str] | None = None
        self._count = 0

    def new_path(self) -> Path:
        """Return the path for a new directory, without creating it.

        Raise OSError if temporary storage (TMPDIR) is unavailable.
        """
        if self._root is None:
            self._root = tempfile.TemporaryDirectory(prefix="regnal-")
        self._count += 1
        return Path(self._root.name) / f"{self._count:06d}"

    def close(self) -> None:
        if self._root is not None:
            self._root.cleanup()


@contextmanager
def temporary_storage() -> Iterator[TemporaryStorage]:
    """Provide temporary storage that is deleted at the end of the `with` block."""
    storage = TemporaryStorage()
    try:
        yield storage
    finally:
        storage.close()
