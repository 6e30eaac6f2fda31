"""Open a journal set: the journals of one cluster that are analyzed together.

    with open_journals(["/var/lib/regnal", "http://10.0.0.7:8008"], since=start) as case:
        for journal in case.journals:
            for item in scan(journal.directory, JournalWindow(since=start)): ...

Every source (a directory, a bundle, a member's REST API or a NATS stream) is presented
as a directory of segments. The lines are byte for byte as the daemon wrote them, so
that the hash chain can be verified.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import field
from pathlib import Path

from regnal.bridges.http.options import ClientOptions
from regnal.bridges.nats.options import NatsOptions
from regnal.journal.appender import ChainHead
from regnal.journal.metadata import DaemonStart, RecordedConfiguration
from regnal.journal.progress import Progress, ignore_progress
from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen, replace
from regnal.messages.identity import MemberIdentity
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.replay.sources.discovery import (
    CollectedSources,
    SourceRequest,
    TemporaryStorage,
    temporary_storage,
)
from regnal.replay.sources.grouping import (
    IdentifiedJournal,
    identify_journals,
    merge_journals,
)
from regnal.replay.sources.locations import read_sources
from regnal.replay.sources.problems import SourceProblem
from regnal.replay.sources.rest import ANONYMOUS, DownloadTarget, fetch
lazy from regnal.replay.logs.log_events import Log


@frozen
class MemberJournal:
    """One member's journal, from any source."""

    member: MemberName
    """The member's name. It is empty only for a journal without a readable record that
    was opened with `unmerged`.
    """

    scope: str
    directory: Path
    """The directory of the segments. A temporary one is deleted when the set is
    closed.
    """

    origin: str
    """The source as the user specified it, with passwords masked."""

    system_identifier: str | None = None
    """The PostgreSQL system identifier, or None if it is unknown."""

    starts: tuple[DaemonStart, ...] = ()
    """The recorded starts of the member's daemon, oldest first."""

    configuration: RecordedConfiguration | None = None
    """The configuration in effect at the end of the journal, if the sender supplied it.

    The journal also contains it, unless it starts after the configuration was applied.
    """

    attested_head: ChainHead | None = None
    """Number and hash of the last record according to the bundle's manifest, or None."""

    is_masked_copy: bool = False
    """True if an export masked secrets and recomputed the hashes."""

    group: int | None = None
    """The Citus group, or None if the cluster does not use Citus."""

    @property
    def identity(self) -> MemberIdentity:
        return MemberIdentity(self.scope, self.member, self.group)


@frozen
class JournalSet:
    """The journals and logs of one cluster."""

    journals: tuple[MemberJournal, ...]
    """One journal per member, sorted by name."""

    expected: tuple[MemberName, ...]
    """Every member that any record or response mentions, sorted by name."""

    problems: tuple[SourceProblem, ...]
    """Problems found while opening the sources."""

    logs: tuple[Log, ...] = ()
    """Logs of programs that write no journal, such as Patroni and PostgreSQL."""

    past: Mapping[MemberName, Path] = field(default_factory=dict)
    """Directories of older journals that are not continuous with `journals`, by member.

    Each of them is also reported in `problems`.
    """

    group: int | None = None
    """The Citus group of `journals`, or None if the cluster does not use Citus."""

    is_group_chosen: bool = False
    """True if the caller asked for `group`, and False if it is only the default."""

    other_groups: tuple[JournalSet, ...] = ()
    """The journals of the other Citus groups that the sources contain."""

    @property
    def all_groups(self) -> tuple[JournalSet, ...]:
        """This set and `other_groups`, in ascending order of group."""
        return tuple(sorted((self, *self.other_groups), key=lambda one: one.group or 0))

    @property
    def missing(self) -> tuple[MemberName, ...]:
        """The expected members that have no journal in this set."""
        present = {journal.member for journal in self.journals}
        return tuple(name for name in self.expected if name not in present)


@contextmanager
def open_journals(
    sources: Sequence[str],
    *,
    since: str | None = None,
    until: str | None = None,
    client: ClientOptions | None = None,
    nats: NatsOptions | None = None,
    progress: Progress = ignore_progress,
    unmerged: bool = False,
    group: int | None = None,
) -> Iterator[JournalSet]:
    """Open the journals at the given sources for the duration of a `with` block.

    A source is a journal directory, a parent of several, a bundle, a log,
    `http(s)://host` for any member's REST API, or `nats://host/cluster` for a stream. A
    problem with a source never raises; it is reported in `JournalSet.problems`.

    - `since` and `until` are timestamps in `format_wall_time` format. Remote sources send the
      whole segments that overlap this range, so records outside it may be included.
    - `client` and `nats` are the connection options for members and for NATS. None
      means no credentials.
    - `unmerged` returns all journals unmerged, even several clusters or several per
      member, and reports no member as missing.
    - `group` selects a Citus group. The default is the lowest one that has a journal or,
      with `unmerged`, all of them.
    """
    request = SourceRequest(since, until, client or ANONYMOUS, progress, nats)
    with temporary_storage() as storage:
        collected = CollectedSources()
        read_sources(sources, request, storage, collected)
        yield (
            _build_unmerged(collected, request, storage, group)
            if unmerged
            else _build_journal_set(collected, request, storage, group)
        )


@contextmanager
def open_member_journals(
    members: Sequence[tuple[MemberName, str]],
    *,
    since: str | None = None,
    until: str | None = None,
    client: ClientOptions | None = None,
    progress: Progress = ignore_progress,
    group: int | None = None,
    coordinators: Sequence[tuple[MemberName, str]] = (),
) -> Iterator[JournalSet]:
    """Open the journals of members given by name and REST API URL, for the duration of
    a `with` block.

    Each URL has the form `http(s)://host:port`; any path is ignored. `group` is the Citus
    group of `members`. For a worker, `coordinators` are the members of the coordinator
    group. See `open_journals` for the other arguments.
    """
    request = SourceRequest(since, until, client or ANONYMOUS, progress)
    with temporary_storage() as storage:
        collected = CollectedSources()
        for number, listed in ((group, members), (COORDINATOR_GROUP, coordinators)):
            if listed:
                targets = [DownloadTarget.from_url(name, url) for name, url in listed]
                fetch(targets, request, storage, collected.for_group(number))
        yield _build_journal_set(collected, request, storage, group)


def _build_unmerged(
    collected: CollectedSources,
    request: SourceRequest,
    storage: TemporaryStorage,
    group: int | None,
) -> JournalSet:
    found = identify_journals(collected, request, storage)
    identified = [one for one in found if group in (None, one.group)]
    if found and not identified:
        _report_absent_group(collected, group, {one.group for one in found})
    parts = [
        part for number, part in collected.groups.items() if group in (None, number)
    ]
    return JournalSet(
        journals=tuple(map(_to_member_journal, identified)),
        expected=tuple(sorted({one.member for one in identified})),
        problems=tuple(one for part in (collected, *parts) for one in part.problems),
        logs=tuple(collected.logs),
    )


def _build_journal_set(
    collected: CollectedSources,
    request: SourceRequest,
    storage: TemporaryStorage,
    group: int | None,
) -> JournalSet:
    merged = merge_journals(collected, request, storage)
    is_chosen = group is not None
    if group is None:
        group = next(iter(merged))
    elif group not in merged and any(merged.values()):
        _report_absent_group(collected, group, merged)
    selected = _build_group(collected, group, merged.get(group, []))
    others = tuple(
        _build_group(collected, number, journals)
        for number, journals in merged.items()
        if number not in (None, group)
    )
    # A group that sent no journal at all has no set of its own for its problems.
    silent = [
        replace(problem, text=f"group {number}: {problem.text}")
        for number, part in collected.groups.items()
        if number != group and number not in merged
        for problem in part.problems
    ]
    return replace(
        selected,
        is_group_chosen=is_chosen,
        other_groups=others,
        problems=(*selected.problems, *silent),
    )


def _build_group(
    collected: CollectedSources,
    group: int | None,
    identified: Sequence[IdentifiedJournal],
) -> JournalSet:
    own = collected.for_group(group)
    expected = own.known_members.union(*(one.survey.members for one in identified))
    journal_set = JournalSet(
        journals=tuple(map(_to_member_journal, identified)),
        expected=tuple(sorted(expected)),
        problems=(*collected.problems, *(() if own is collected else own.problems)),
        logs=tuple(collected.logs),
        past={member: found.directory for member, found in own.past.items()},
        group=group,
    )
    return replace(
        journal_set, problems=(*journal_set.problems, *_report_missing(journal_set))
    )


def _report_absent_group(
    collected: CollectedSources, group: int | None, found: Iterable[int | None]
) -> None:
    listed = ", ".join(map(str, sorted(one for one in found if one is not None)))
    collected.add_problem(
        "no_journal",
        f"group {group}",
        f"there is no journal of Citus group {group}; groups found: {listed or 'none'}",
    )


def _to_member_journal(identified: IdentifiedJournal) -> MemberJournal:
    return MemberJournal(
        member=identified.member,
        scope=identified.scope,
        directory=identified.found.directory,
        origin=identified.found.origin,
        system_identifier=identified.survey.system_identifier,
        starts=identified.survey.starts,
        configuration=identified.found.configuration,
        attested_head=identified.found.attested_head,
        is_masked_copy=identified.found.is_masked_copy,
        group=identified.group,
    )


def _report_missing(journal_set: JournalSet) -> Iterator[SourceProblem]:
    """Yield a warning for each member without a journal that no other warning covers."""
    reported = {problem.subject for problem in journal_set.problems}
    for name in journal_set.missing:
        if journal_set.journals and name not in reported:
            yield SourceProblem(
                "member_missing",
                name,
                (
                    f"the journal of {name} is missing, so its observations and decisions "
                    "are unknown"
                ),
                source_advice="add its directory or http://HOST:PORT of any member, or its logs if it runs Patroni",
            )
