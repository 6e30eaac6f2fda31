"""Run a what-if analysis over the journals of all members together.

    runner = WhatIfRunner(directories, evidence, WhatIfScenario(changes, downs, since, until))
    runner.run()
    runner.reruns["pg2"].differences

The members advance together in the order of their merged records, so a simulated DCS
write by one member is visible to the others. When one member departs from its
recording, the others continue until they observe what that member did in the recording,
or would have observed what it does instead.
"""

import heapq
import math
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.registry import ALL_ACTORS
from regnal.journal.chain_check import Damage
from regnal.journal.paths import RecordNumber
from regnal.journal.progress import Progress, ignore_progress
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.envelope import MessageId
from regnal.messages.frozen import frozen, replace
from regnal.messages.probes import PeerStatus, ProbePeers
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.member_history import BootTime
from regnal.replay.playback.delivery_order import RecordedDelivery, UnusableRecord
from regnal.replay.playback.player import (
    JournalReplayer,
    Replayed,
    ReplayEvent,
    SnapshotRestored,
)
from regnal.replay.what_if.assumed_results import ProbeResponder
from regnal.replay.what_if.divergence_point import OWN_COMMAND_REASONS, DivergencePoint
from regnal.replay.what_if.external_state import DOWN, DownMember, ExternalState
from regnal.replay.what_if.overrides import ConfigOverrides
from regnal.replay.what_if.rerun import Rerun
from regnal.replay.what_if.timers import prescan_journal

WINDOW_MARGIN: Seconds = 5.0
"""Margin added at both ends of the time window, because a journal writes routine
records late.
"""

PROPAGATION_DELAY: Seconds = 0.1
"""Approximate minimum time for one member's action to reach another through the DCS."""

RESPONSIVE_FOR: Seconds = 1.0
"""Time after a daemon's last journal record during which it is still assumed to respond
to probes.
"""


@frozen
class WhatIfScenario:
    """The hypothetical circumstances to analyze, and the time window."""

    changes: ConfigOverrides
    downs: tuple[tuple[MemberName, Timestamp | None], ...] = ()
    """Members that are assumed to be down, each with the time at which it goes down. A
    time of None means the start of the window.
    """

    since: Timestamp | None = None
    """Time at which the changes take effect, or None for the start of the recording."""

    until: Timestamp | None = None


class _SnapshotsEnd(NamedTuple):
    """Marker that follows the last record of a group of consecutive snapshots."""


class _Event(NamedTuple):
    order: Timestamp
    member: MemberName
    number: int
    replayed: ReplayEvent | _SnapshotsEnd
    timestamp: Timestamp
    is_coalesced: bool
    """True if the only records omitted before this event are coalesced repetitions."""


class WhatIfRunner:
    """One what-if analysis of the journals of one cluster."""

    def __init__(
        self,
        directories: Mapping[MemberName, Path],
        evidence: Evidence,
        scenario: WhatIfScenario,
        progress: Progress = ignore_progress,
    ) -> None:
        """Scan the journals in preparation for the run. Raise OSError if one cannot be
        read.
        """
        self.scenario = scenario
        self.evidence = evidence
        self.external = ExternalState(
            downs={
                name: DownMember(name, since if since is not None else self._start)
                for name, since in scenario.downs
            }
        )
        self.problems: list[str] = []
        self.baseline_differences: Counter[MemberName] = Counter()
        """Number of replayed steps, per member, that this version of Regnal decides
        differently even without any change.
        """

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
        self.reruns = {
            name: Rerun(
                name,
                ALL_ACTORS,
                scenario.changes,
                self.external,
                self.prescans[name],
                self._build_probe_responder(name),
                scenario.since,
            )
            for name in self._directories
        }
        self._players: dict[MemberName, JournalReplayer] = {}
        self._simulated_from: Timestamp = math.inf
        """The end of the first coalesced interval that is simulated."""

    @property
    def first_end(self) -> tuple[MemberName, DivergencePoint] | None:
        """Return the first member whose own commands depart from the recording, and the
        point of departure. Return None if no member departs.
        """
        ends = [
            (rerun.end.timestamp, name, rerun.end)
            for name, rerun in self.reruns.items()
            if rerun.end is not None and rerun.end.why in OWN_COMMAND_REASONS
        ]
        if not ends:
            return None
        _, name, end = min(ends, key=lambda one: one[:2])
        return name, end

    def run(self) -> None:
        """Replay all journals in time order under the hypothetical circumstances.

        Raise ConfigurationError if a journal does not contain the effective
        configuration.
        """
        self._replay()
        if self._simulated_from < math.inf:
            self._end_where_inexact()

    def _end_where_inexact(self) -> None:
        """End the analysis where a control run without any change departs from the recording.

        Simulated intervals cause such differences, which must not be attributed to the changes.
        """
        ends = [rerun.end.timestamp for rerun in self.reruns.values() if rerun.end]
        if not ends:
            return
        # A later departure would shorten no member's analysis.
        relevant = min(max(ends) + WINDOW_MARGIN, self.scenario.until or math.inf)
        unchanged = replace(
            self.scenario, changes=ConfigOverrides(), downs=(), until=relevant
        )
        control = WhatIfRunner(
            self._directories, self.evidence, unchanged, self._progress
        )
        control._simulated_from = self._simulated_from
        control._replay()
        if control.baseline_differences:
            return  # They have another cause, which a warning states.
        departures = [
            one.timestamp
            for rerun in control.reruns.values()
            for one in rerun.differences.found
            if not one.is_minor
        ]
        if not departures:
            return
        until = math.nextafter(min(departures), 0.0)
        text = "the journals omit repeated messages, so the replay is not exact from then on"
        for rerun in self.reruns.values():
            if rerun.end is not None and rerun.end.timestamp > until:
                rerun.differences.truncate(until)
                rerun.end = DivergencePoint(until, 0, "inexact", None, text)

    def _is_simulation_needed(self, until: Timestamp) -> bool:
        """Return True if the runs may differ from the recording by the end of that interval."""
        if any(down.since <= until for down in self.external.downs.values()) or any(
            rerun.is_affected for rerun in self.reruns.values()
        ):
            self._simulated_from = min(self._simulated_from, until)
        return until >= self._simulated_from

    def _replay(self) -> None:
        last: dict[MemberName, Timestamp] = {}
        for event in heapq.merge(*map(self._replay_member, self._directories)):
            member, replayed, timestamp = event.member, event.replayed, event.timestamp
            rerun = self.reruns[member]
            if isinstance(replayed, UnusableRecord):
                self.problems.append(f"{member}: {replayed.text}")
                continue
            last[member] = timestamp
            if isinstance(replayed, _SnapshotsEnd):
                rerun.simulate_coalesced_period(
                    self._players[member], self._is_simulation_needed
                )
                continue
            if isinstance(replayed, Replayed):
                self._count_baseline_difference(member, replayed)
                if rerun.end is None:
                    rerun.end_externally(
                        self._find_end_caused_by_others(member, replayed, timestamp)
                    )
            rerun.process(
                replayed,
                self._players[member],
                timestamp,
                is_coalesced=event.is_coalesced,
            )
        for member, rerun in self.reruns.items():
            down = self.external.downs.get(member)
            if down is not None and rerun.end is None:
                rerun.end = DivergencePoint(
                    down.since, 0, "is_down", None, "it is down"
                )
            rerun.finish(last.get(member, self._start))
        self._discard_late_differences()

    def _discard_late_differences(self) -> None:
        """Discard the differences that were found after the recording ceased to be
        valid.

        A departure from the recording is confirmed only after a grace period. The
        departing member's decisions during that period are discarded. The other
        members' decisions are kept up to the time at which they would have observed the
        departure.
        """
        for rerun in self.reruns.values():
            if rerun.end is not None and rerun.end.why in ("acts", "acts_otherwise"):
                rerun.differences.truncate(rerun.end.timestamp)
        first = self.first_end
        if first is None or first[1].why == "does_not_act":
            return
        member, end = first
        until = end.timestamp + PROPAGATION_DELAY
        for name, rerun in self.reruns.items():
            if name == member or rerun.end is None:
                continue
            rerun.differences.truncate(until)
            if rerun.end.timestamp > until:
                text = f"it would observe what {member} does"
                rerun.end = DivergencePoint(until, 0, "hears_of_it", None, text)

    @property
    def _start(self) -> Timestamp:
        since = self.scenario.since
        return self.evidence.start if since is None else since

    def _find_record_bounds(
        self, member: MemberName
    ) -> tuple[RecordNumber, RecordNumber | None]:
        """Return the numbers of a record before the time window and of a record safely
        after it. The second is None if the journal must be read to its end.
        """
        scenario, evidence = self.scenario, self.evidence
        after, last = 0, None
        if scenario.since is not None:
            before = evidence.last(
                evidence.start, scenario.since - WINDOW_MARGIN, object, member=member
            )
            after = 0 if before is None else before.record - 1
        if scenario.until is not None:
            behind = evidence.first(
                scenario.until + WINDOW_MARGIN, evidence.end, object, member=member
            )
            last = None if behind is None else behind.record
        return after, last

    def _replay_member(self, member: MemberName) -> Iterator[_Event]:
        """Yield the member's replayed events with their times. The sort key never
        decreases.
        """
        after, last = self._bounds[member]
        clocks = self.evidence.clocks
        runs = {run.incarnation: run for run in self.evidence.histories[member].runs}
        player = self._players[member] = JournalReplayer(ALL_ACTORS)
        order = timestamp = self.evidence.start
        size = number = incarnation = 0
        is_coalesced, was_snapshot = True, False
        window = JournalWindow(after=after)
        for item in scan(
            self._directories[member], window, with_held=True, whole_segments=True
        ):
            if not self._narrow_replay(member):
                return
            if isinstance(item, JournalRecord):
                if last is not None and item.n > last:
                    break
                size += len(item.line)
                self._progress(f"replaying {member}", size, None)
            is_coalesced = is_coalesced and not _is_loss(item)
            is_snapshot = isinstance(item, JournalRecord) and item.kind == "snapshot"
            if was_snapshot and not is_snapshot:
                number += 1
                yield _Event(
                    order, member, number, _SnapshotsEnd(), timestamp, is_coalesced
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
                until = self.scenario.until
                if until is not None and timestamp > until:
                    return
                order, number = max(order, timestamp), number + 1
                yield _Event(order, member, number, replayed, timestamp, is_coalesced)
                if isinstance(replayed, Replayed):
                    is_coalesced = True
        if was_snapshot:
            yield _Event(
                order, member, number + 1, _SnapshotsEnd(), timestamp, is_coalesced
            )

    def _narrow_replay(self, member: MemberName) -> bool:
        """Limit the member's replay to what can still affect the result, and return False
        if nothing can.

        Once the recording applies to no member, it is only searched for the decisions
        that the what-if run made earlier.
        """
        if not all(rerun.has_ended for rerun in self.reruns.values()):
            return True
        self._discard_late_differences()
        actors = {one.actor for one in self.reruns[member].differences.unmatched}
        self._players[member].limit_to(actors)
        return bool(actors)

    def _count_baseline_difference(
        self, member: MemberName, replayed: Replayed
    ) -> None:
        step, recorded = replayed.step, replayed.recorded
        if (
            step is None
            or not isinstance(recorded, RecordedDelivery)
            or replayed.is_doubtful
        ):
            return
        if step.rule != recorded.taken.rule or len(step.emitted) != len(
            recorded.emitted
        ):
            self.baseline_differences[member] += 1

    def _find_end_caused_by_others(
        self, member: MemberName, replayed: Replayed, timestamp: Timestamp
    ) -> DivergencePoint | None:
        down = self.external.downs.get(member)
        if down is not None and timestamp >= down.since:
            return DivergencePoint(
                down.since, replayed.record, "is_down", None, "it is down"
            )
        for gone in self.external.downs.values():
            if timestamp >= gone.since and self._shows_activity_of(
                gone, member, replayed
            ):
                text = f"it observes what {gone.member} did in the recording"
                return DivergencePoint(
                    timestamp, replayed.record, "hears_of_it", None, text
                )
        first = self.first_end
        if first is None or first[1].timestamp > timestamp:
            return None
        other, end = first
        if end.why != "does_not_act" and timestamp > end.timestamp + PROPAGATION_DELAY:
            text = f"it would observe what {other} does"
            return DivergencePoint(
                timestamp, replayed.record, "hears_of_it", None, text
            )
        match replayed.received.message:
            case ClusterObserved(view=view) if _reflects_action_of(
                other, self.reruns[member].inputs.view, view
            ):
                text = f"it observes what {other} did in the recording"
                return DivergencePoint(
                    timestamp, replayed.record, "hears_of_it", None, text
                )
        return None

    def _shows_activity_of(
        self, down: DownMember, member: MemberName, replayed: Replayed
    ) -> bool:
        """Return True if the replayed observation could only have occurred because the
        member in `down` was actually running as leader.
        """
        before = self.reruns[member].inputs.view
        match replayed.received.message:
            case ClusterObserved(view=view) if (
                before is not None and before.leader_name == down.member
            ):
                return (
                    view.leader_name != down.member
                    or view.sync != before.sync
                    or view.failover != before.failover
                )
        return False

    def _build_probe_responder(self, member: MemberName) -> ProbeResponder:
        """Return a function that simulates the responses to the probes that `member`
        sends.
        """

        def respond(probe: ProbePeers, at: Instant) -> tuple[PeerStatus, ...] | None:
            timestamp = self.reruns[member].to_timestamp(at)
            peers = [
                self.simulate_probe(target.name, timestamp) for target in probe.targets
            ]
            known = tuple(peer for peer in peers if peer is not None)
            return known if len(known) == len(peers) else None

        return respond

    def simulate_probe(
        self, name: MemberName, timestamp: Timestamp
    ) -> PeerStatus | None:
        """Return the response that member `name` would give to a probe at `timestamp`.

        If its journal is missing or does not cover that time, use a recent response
        that another member recorded. Return None if the response cannot be determined.
        """
        if self.external.is_down(name, timestamp):
            return PeerStatus(name=name, answered=False, error=DOWN)
        rerun = self.reruns.get(name)
        if rerun is None or not self._is_running(name, timestamp):
            return self.external.get_recorded_response(name, timestamp)
        state = rerun.states.get(ELECTION.name) or self._players[name].states.get(
            ELECTION.name
        )
        if not isinstance(state, Election) or state.settings is None:
            return None
        return _build_peer_status(state)

    def _is_running(self, name: MemberName, timestamp: Timestamp) -> bool:
        """Return True if the member's daemon was writing its journal at `timestamp`."""
        return any(
            one.started <= timestamp <= one.last + RESPONSIVE_FOR
            for one in self.evidence.runs.get(name, ())
        )


def _build_peer_status(state: Election) -> PeerStatus:
    """Return the status that the member's REST API would report in this election state."""
    postgres, settings = state.postgres, state.settings
    assert settings is not None
    accepts = postgres is not None and postgres.is_accepting
    return PeerStatus(
        name=state.member,
        answered=True,
        role="primary" if postgres is not None and postgres.is_primary else "replica",
        state="running" if accepts else "stopped",
        timeline=postgres.timeline if postgres is not None else None,
        position=state.position if accepts else None,
        nofailover=not settings.tags.may_lead,
        failover_priority=settings.tags.failover_priority,
        watchdog_failed=state.fencing.answer == "failed",
        barred=state.is_barred,
    )


def _reflects_action_of(
    member: MemberName, before: ClusterView | None, now: ClusterView
) -> bool:
    """Return True if the change between two DCS snapshots reflects an action of
    `member`.

    That is the case if the member acquired or lost the leader key, changed the `sync`
    or `failover` key as leader, or changed its state, role or timeline. Also return
    True if there is no earlier snapshot.
    """
    if before is None:
        return True
    old, new = before.member(member), now.member(member)
    if old is not None and new is not None:
        shown = (old.state, old.role, old.timeline)
        if shown != (new.state, new.role, new.timeline):
            return True
    if member not in (before.leader_name, now.leader_name):
        return False
    keys = (before.leader_name, before.sync, before.failover)
    return keys != (now.leader_name, now.sync, now.failover)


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
