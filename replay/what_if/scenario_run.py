"""Run the actors of all members under one set of hypothetical circumstances.

The members advance together in the order of their merged records, so a simulated DCS
write by one member is visible to the others. When one member departs from its
recording, the others continue until they observe what that member did in the recording,
or would have observed what it does instead.
"""

from collections import Counter
from collections.abc import Callable
from math import inf, nextafter

from regnal.actors.election.ranking import local_peer_status
from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election, Informed, is_informed
from regnal.actors.registry import ALL_ACTORS
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.frozen import frozen
from regnal.messages.probes import PeerStatus, ProbePeers
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.playback.delivery_order import RecordedDelivery, UnusableRecord
from regnal.replay.playback.player import Replayed
from regnal.replay.what_if.assumed_results import ProbeResponder
from regnal.replay.what_if.command_effects import is_inert_command
from regnal.replay.what_if.divergence_point import OWN_COMMAND_REASONS, DivergencePoint
from regnal.replay.what_if.external_state import DOWN, DownMember, ExternalState
from regnal.replay.what_if.overrides import ConfigOverrides
from regnal.replay.what_if.recording import MergedRecording, RecordedEvent, SnapshotsEnd
from regnal.replay.what_if.rerun import Rerun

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


class ScenarioRun:
    """The what-if runs of all members, which follow one replay of the recording."""

    def __init__(self, recording: MergedRecording, scenario: WhatIfScenario) -> None:
        self.scenario = scenario
        self.evidence = recording.evidence
        self.prescans = recording.prescans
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
            for name in self.prescans
        }
        self._players = recording.players
        self._last: dict[MemberName, Timestamp] = {}
        """The time of each member's latest event."""

        self._observations: dict[tuple[MemberName, MemberName], list[Timestamp]] = {}
        """The times at which the first member saw a recorded action of the second."""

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

    def process(
        self, event: RecordedEvent, is_simulation_needed: Callable[[Timestamp], bool]
    ) -> None:
        """Advance one member's run by an event. `is_simulation_needed` is called with the end of
        a coalesced interval.
        """
        member, replayed, timestamp = event.member, event.replayed, event.timestamp
        rerun = self.reruns[member]
        if isinstance(replayed, UnusableRecord):
            self.problems.append(f"{member}: {replayed.text}")
            return
        self._last[member] = timestamp
        if isinstance(replayed, SnapshotsEnd):
            rerun.simulate_coalesced_period(self._players[member], is_simulation_needed)
            return
        if isinstance(replayed, Replayed):
            self._count_baseline_difference(member, replayed)
            if rerun.end is None:
                self._note_observation(member, replayed, timestamp)
                rerun.end_externally(
                    self._find_end_caused_by_others(member, replayed, timestamp)
                )
        rerun.process(
            replayed,
            self._players[member],
            timestamp,
            is_coalesced=event.is_coalesced,
        )

    def finish(self) -> None:
        """End the runs that have reached the end of the recording or of the time window."""
        for member, rerun in self.reruns.items():
            down = self.external.downs.get(member)
            if down is not None and rerun.end is None:
                rerun.end = DivergencePoint(
                    down.since, 0, "is_down", None, "it is down"
                )
            rerun.finish(self._last.get(member, self._start))
        self.discard_late_differences()

    def discard_late_differences(self) -> None:
        """Discard the differences that were found after the recording ceased to be
        valid.

        A departure from the recording is confirmed only after a grace period. The
        departing member's decisions during that period are discarded. The other
        members' decisions are kept up to the time at which they would have observed the
        departure, or did observe a recorded action that followed it.
        """
        for rerun in self.reruns.values():
            if rerun.end is not None and rerun.end.why in ("acts", "acts_otherwise"):
                rerun.differences.truncate(rerun.end.timestamp)
        first = self.first_end
        if first is None or first[1].why == "does_not_act":
            return
        member, end = first
        for name, rerun in self.reruns.items():
            if name == member or rerun.end is None:
                continue
            until = end.timestamp + PROPAGATION_DELAY
            text = f"it would observe what {member} does"
            for at in self._observations.get((name, member), ()):
                if end.timestamp < at <= until:
                    until = nextafter(at, -inf)
                    text = f"it observes what {member} did in the recording"
            rerun.differences.truncate(until)
            if rerun.end.timestamp > until:
                rerun.end = DivergencePoint(until, 0, "hears_of_it", None, text)

    @property
    def _start(self) -> Timestamp:
        since = self.scenario.since
        return self.evidence.start if since is None else since

    def _note_observation(
        self, member: MemberName, replayed: Replayed, timestamp: Timestamp
    ) -> None:
        message, before = replayed.received.message, self.reruns[member].inputs.view
        if isinstance(message, ClusterObserved):
            for other in self.reruns:
                if other != member and _reflects_action_of(other, before, message.view):
                    self._observations.setdefault((member, other), []).append(timestamp)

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
        # This version may emit more or fewer commands that change no later input.
        then = sum(
            one is None or not is_inert_command(one.message) for one in recorded.emitted
        )
        now = sum(not is_inert_command(one) for one in step.emitted)
        if step.rule != recorded.taken.rule or now != then:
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
            return PeerStatus.unanswered(name, DOWN)
        rerun = self.reruns.get(name)
        if rerun is None or not self._is_running(name, timestamp):
            return self.external.get_recorded_response(name, timestamp)
        state = rerun.states.get(ELECTION.name) or self._players[name].states.get(
            ELECTION.name
        )
        if not isinstance(state, Election) or state.settings is None:
            return None
        if not is_informed(state):
            return self.external.get_recorded_response(name, timestamp)
        return _build_peer_status(state)

    def _is_running(self, name: MemberName, timestamp: Timestamp) -> bool:
        """Return True if the member's daemon was writing its journal at `timestamp`."""
        return any(
            one.started <= timestamp <= one.last + RESPONSIVE_FOR
            for one in self.evidence.runs.get(name, ())
        )


def _build_peer_status(state: Informed) -> PeerStatus:
    """Return the status that the member's REST API would report in this election state."""
    postgres = state.postgres
    stopped = {} if postgres.is_accepting else {"state": "stopped", "position": None}
    role = "primary" if postgres.is_primary else "replica"
    return local_peer_status(state).model_copy(update={"role": role, **stopped})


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
