"""Rebuild the state of a member's actors, and its view of the cluster, at a point in
time.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Any, TypeAlias

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.step import ActorDefinition
from regnal.journal.chain_check import Damage
from regnal.journal.paths import RecordNumber, Segment, list_segments
from regnal.journal.reader import ALL_RECORDS, JournalRecord, JournalWindow, scan
from regnal.journal.segment_input import segment_start_time
from regnal.messages.base import Bytes, MemberName
from regnal.messages.envelope import PartName
from regnal.messages.frozen import frozen, replace
from regnal.replay.playback.delivery_order import UnusableRecord
from regnal.replay.playback.diff import as_json, state_json
from regnal.replay.playback.player import JournalReplayer

JournalPoint: TypeAlias = RecordNumber | str | None
"""A point in a journal: a record number, a `format_wall_time` timestamp, or None for the end."""

MAX_PROBLEMS = 100


class PointNotCovered(Exception):
    """The journal does not cover the requested point. The message states what it
    covers.
    """


@frozen
class ActorState:
    """One actor's state at the requested point."""

    actor: PartName
    state: dict[str, Any] | None
    """The state in snapshot form, or None if it is unknown because no snapshot precedes
    it.
    """

    usual: dict[str, Any]
    """The actor's initial state, for comparison."""

    is_doubtful: bool
    """True if records may be missing since the actor's last snapshot."""


@frozen
class RebuiltMember:
    """One member's state at the requested point."""

    member: MemberName
    record: RecordNumber
    """Number of the last record up to that point."""

    at: str
    """Timestamp of that record, from the hybrid clock."""

    kind: str
    """Kind of that record. It is `seal` if the daemon exited there."""

    actors: tuple[ActorState, ...]
    cluster: dict[str, Any] | None
    """The member's view of the cluster, or None if it is unknown."""

    troubles: tuple[str, ...]

    def with_actors(self, actors: Collection[PartName]) -> RebuiltMember:
        """Return a copy that contains only the given actors."""
        return replace(
            self, actors=tuple(one for one in self.actors if one.actor in actors)
        )


def rebuild(
    directory: Path,
    actors: Sequence[ActorDefinition[Any]],
    when: JournalPoint = None,
    *,
    on_progress: Callable[[Bytes], None] = lambda size: None,
) -> RebuiltMember:
    """Rebuild a member's state at `when`, or at the end of its journal if `when` is
    None.

    Raise PointNotCovered if the journal does not cover that point, or OSError if it is
    unreadable.
    """
    window = _find_window(list_segments(directory), when)
    rebuilder = _Rebuilder(actors)
    rebuilder.read(directory, when, window, on_progress)
    if rebuilder.is_incomplete and window is not ALL_RECORDS:
        rebuilder = _Rebuilder(actors)  # an earlier snapshot may be readable
        rebuilder.read(directory, when, ALL_RECORDS, on_progress)
    return rebuilder.build(when)


class _Rebuilder:
    def __init__(self, actors: Sequence[ActorDefinition[Any]]) -> None:
        self._replayer = JournalReplayer(actors)
        self._deciders = actors
        self._first: JournalRecord | None = None
        self._last: JournalRecord | None = None
        self._after: JournalRecord | None = None
        """The first record after the requested point."""

        self._problems: list[str] = []

    @property
    def is_incomplete(self) -> bool:
        """True if reading from an earlier snapshot could give a more complete result.

        That is the case if the segment has just started, is damaged, or lacks an
        actor's state.
        """
        replayer, last = self._replayer, self._last
        if last is None or last.kind in ("start", "snapshot") or self._problems:
            return True
        return any(
            replayer.deliveries.is_seen(actor_definition.name)
            and actor_definition.name not in replayer.states
            for actor_definition in self._deciders
        )

    def read(
        self,
        directory: Path,
        when: JournalPoint,
        window: JournalWindow,
        on_progress: Callable[[Bytes], None],
    ) -> None:
        for item in scan(directory, window, with_held=True):
            if isinstance(item, JournalRecord):
                on_progress(len(item.stored_line))
                self._first = self._first or item
                if _is_beyond(item, when):
                    self._after = item
                    break
                self._last = item
            self._process(item)
        deque(self._replayer.finish(), maxlen=0)  # complete the last step

    def _process(self, item: JournalRecord | Damage) -> None:
        for event in self._replayer.process(item):
            if isinstance(event, UnusableRecord) and len(self._problems) < MAX_PROBLEMS:
                self._problems.append(event.text)

    def build(self, when: JournalPoint) -> RebuiltMember:
        """Return the rebuilt state, or raise PointNotCovered if the journal does not cover
        `when`.
        """
        last = self._last
        if last is None or (
            isinstance(when, int) and last.n < when and not self._after
        ):
            raise PointNotCovered(self._describe_coverage(when))
        election = self._replayer.settled_state(ELECTION.name)
        return RebuiltMember(
            member=MemberName(str(last.fields["hlc"]).rpartition("/")[2]),
            record=last.n,
            at=last.wall,
            kind=last.kind,
            actors=tuple(self._actor_states()),
            cluster=describe_cluster_view(election)
            if isinstance(election, Election)
            else None,
            troubles=tuple(self._problems),
        )

    def _actor_states(self) -> Iterator[ActorState]:
        deliveries = self._replayer.deliveries
        for actor_definition in self._deciders:
            if not deliveries.is_seen(actor_definition.name):
                continue
            state = self._replayer.settled_state(actor_definition.name)
            yield ActorState(
                actor=actor_definition.name,
                state=None if state is None else state_json(actor_definition, state),
                usual=state_json(
                    actor_definition, actor_definition.initial(MemberName(""))
                ),
                is_doubtful=deliveries.is_doubtful(actor_definition.name),
            )

    def _describe_coverage(self, when: JournalPoint) -> str:
        """Return an error message that states which range the journal covers."""
        first, last = self._first, self._last or self._first
        if first is None or last is None:
            return "the journal has no readable record"
        if isinstance(when, int):
            if self._last is None:
                return f"record {when} precedes the first retained record, {first.n}"
            return f"there is no record {when}: the last one is {last.n}"
        return f"the journal begins at {first.wall} with record {first.n}, after {when}"


def describe_cluster_view(election: Election) -> dict[str, Any]:
    """Return the member's view of the cluster and of its own PostgreSQL, as JSON
    values.
    """
    view, settings, postgres = election.cluster, election.settings, election.postgres
    return {
        "leader": None if view is None else view.leader_name,
        "is_leader": election.lease.until is not None,
        "store_answers": election.store_lost_at is None,
        "paused": settings is not None and settings.paused,
        "members": [] if view is None else [as_json(one) for one in view.members],
        "sync": None if view is None else as_json(view.sync),
        "failover": None if view is None else as_json(view.failover),
        "config": None if view is None else view.config,
        "settings": as_json(settings),
        "phase": election.phase,
        "postgres": as_json(postgres),
    }


def _find_window(found: Sequence[Segment], when: JournalPoint) -> JournalWindow:
    """Return the range that starts with the segment containing `when`, and so with
    snapshots.
    """
    for segment in reversed(found):
        start = segment.first if isinstance(when, int) else segment_start_time(segment)
        if start is None:
            continue
        if when is None or start <= when:  # type: ignore[operator]  # of one kind
            return JournalWindow(after=segment.first - 1)
    return ALL_RECORDS


def _is_beyond(record: JournalRecord, when: JournalPoint) -> bool:
    match when:
        case int():
            return record.n > when
        case str():
            return record.wall > when
        case _:
            return False
