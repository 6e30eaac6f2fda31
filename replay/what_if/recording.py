"""Replay the journals of all members as recorded, merged in time order."""

import heapq
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from regnal.actors.registry import ALL_ACTORS
from regnal.journal.chain_check import Damage
from regnal.journal.paths import RecordNumber
from regnal.journal.progress import Progress
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.envelope import MessageId
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.member_history import BootTime
from regnal.replay.playback.player import (
    JournalReplayer,
    Replayed,
    ReplayEvent,
    SnapshotRestored,
)
from regnal.replay.what_if.timers import prescan_journal

WINDOW_MARGIN: Seconds = 5.0
"""Margin added at both ends of the time window, because a journal writes routine
records late.
"""


class SnapshotsEnd(NamedTuple):
    """Marker that follows the last record of a group of consecutive snapshots."""


class RecordedEvent(NamedTuple):
    order: Timestamp
    member: MemberName
    number: int
    replayed: ReplayEvent | SnapshotsEnd
    timestamp: Timestamp
    is_coalesced: bool
    """True if the only records omitted before this event are coalesced repetitions."""


class MergedRecording:
    """The journals of one cluster within a time window."""

    def __init__(
        self,
        directories: Mapping[MemberName, Path],
        evidence: Evidence,
        since: Timestamp | None,
        until: Timestamp | None,
        progress: Progress,
    ) -> None:
        """Scan the journals in preparation for the replay. Raise OSError if one cannot be
        read.
        """
        self.evidence = evidence
        self._since, self._until = since, until
        self._progress = progress
        self._directories = {
            name: path
            for name, path in directories.items()
            if name in evidence.histories
        }
        self._bounds = {
            name: self._find_record_bounds(name) for name in self._directories
        }
        self.prescans = {
            name: prescan_journal(path, *self._bounds[name])
            for name, path in self._directories.items()
        }
        self.players = {name: JournalReplayer(ALL_ACTORS) for name in self._directories}

    def replay(
        self, is_needed: Callable[[MemberName], bool]
    ) -> Iterator[RecordedEvent]:
        """Yield the events of all members. A member's replay stops as soon as `is_needed`
        returns False for it.
        """
        return heapq.merge(
            *(self._replay_member(name, is_needed) for name in self.players)
        )

    def _find_record_bounds(
        self, member: MemberName
    ) -> tuple[RecordNumber, RecordNumber | None]:
        """Return the numbers of a record before the time window and of a record safely
        after it. The second is None if the journal must be read to its end.
        """
        evidence = self.evidence
        after, last = 0, None
        if self._since is not None:
            before = evidence.last(
                evidence.start, self._since - WINDOW_MARGIN, object, member=member
            )
            after = 0 if before is None else before.record - 1
        if self._until is not None:
            behind = evidence.first(
                self._until + WINDOW_MARGIN, evidence.end, object, member=member
            )
            last = None if behind is None else behind.record
        return after, last

    def _replay_member(
        self, member: MemberName, is_needed: Callable[[MemberName], bool]
    ) -> Iterator[RecordedEvent]:
        """Yield the member's replayed events with their times. The sort key never
        decreases.
        """
        after, last = self._bounds[member]
        clocks = self.evidence.clocks
        runs = {run.incarnation: run for run in self.evidence.histories[member].runs}
        player = self.players[member]
        order = timestamp = self.evidence.start
        size = number = incarnation = 0
        is_coalesced, was_snapshot = True, False
        window = JournalWindow(after=after)
        for item in scan(
            self._directories[member], window, with_held=True, whole_segments=True
        ):
            if not is_needed(member):
                return
            if isinstance(item, JournalRecord):
                if last is not None and item.n > last:
                    break
                size += len(item.stored_line)
                self._progress(f"replaying {member}", size, None)
            is_coalesced = is_coalesced and not _is_loss(item)
            is_snapshot = isinstance(item, JournalRecord) and item.kind == "snapshot"
            if was_snapshot and not is_snapshot:
                number += 1
                yield RecordedEvent(
                    order, member, number, SnapshotsEnd(), timestamp, is_coalesced
                )
            was_snapshot = is_snapshot
            for replayed in player.process(item):
                if isinstance(replayed, Replayed):
                    incarnation = incarnation_of(replayed.received.id)
                run = runs.get(incarnation)
                if run is not None and isinstance(
                    replayed, Replayed | SnapshotRestored
                ):
                    timestamp = clocks.to_timestamp(
                        BootTime(run.boot, _get_instant(replayed))
                    )
                if self._until is not None and timestamp > self._until:
                    return
                order, number = max(order, timestamp), number + 1
                yield RecordedEvent(
                    order, member, number, replayed, timestamp, is_coalesced
                )
                if isinstance(replayed, Replayed):
                    is_coalesced = True
        if was_snapshot:
            yield RecordedEvent(
                order, member, number + 1, SnapshotsEnd(), timestamp, is_coalesced
            )


def incarnation_of(identifier: MessageId) -> int:
    return int(identifier.rsplit("/", 2)[1])


def _get_instant(replayed: Replayed | SnapshotRestored) -> Instant:
    if isinstance(replayed, Replayed):
        return replayed.received.at
    at: Instant = replayed.record.fields["at"]
    return at


def _is_loss(item: JournalRecord | Damage) -> bool:
    """Return True if `item` marks lost records, as opposed to coalesced repetitions."""
    if isinstance(item, Damage):
        return item.is_serious
    return item.kind in ("gap", "tail_cut")
