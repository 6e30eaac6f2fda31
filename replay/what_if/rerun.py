"""Run one member's actors again on their recorded inputs, with a different
configuration.

    rerun = Rerun("pg2", ACTORS, changes, external, prescan, respond_to_probe, since)
    for replayed in player.process(item):
        rerun.process(replayed, player, timestamp)
    rerun.differences, rerun.end

Two runs advance in lockstep. The player reproduces the recording: its actors receive
exactly the recorded messages. The what-if run is a closed loop: its actors receive the
recorded external inputs that still apply, and the messages that they themselves emit in
this run.

Each step that differs is stored (see `decisions`). The what-if run ends when a
differing command would get a different external response, because the recording is not
valid beyond that point.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.election.update import HEARTBEAT
from regnal.actors.member import dispatch_to_actor
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition, Step
from regnal.actors.watchdog.state import Watchdog
from regnal.journal.entries import message_number
from regnal.journal.paths import RecordNumber
from regnal.messages.base import Instant, MemberName, Message, Seconds
from regnal.messages.cluster import ClusterObserved
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.fencing import ArmGuard
from regnal.messages.lease import LeaderRenewed
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.playback.delivery_order import RecordedDelivery, RunStarted
from regnal.replay.playback.player import (
    JournalReplayer,
    Replayed,
    ReplayEvent,
    SnapshotRestored,
)
from regnal.replay.what_if.assumed_results import AssumedResults, ProbeResponder
from regnal.replay.what_if.coalesced_periods import (
    CoalescedPeriod,
    observations_during,
    stable_state,
)
from regnal.replay.what_if.decisions import (
    is_same_decision,
)
from regnal.replay.what_if.differences import StepComparison, StepDifferences
from regnal.replay.what_if.differing_messages import MessageRouter
from regnal.replay.what_if.divergence_point import DivergencePoint
from regnal.replay.what_if.down_members import DownMembers
from regnal.replay.what_if.external_state import ExternalState
from regnal.replay.what_if.input_rewriter import InputRewriter
from regnal.replay.what_if.message_pairing import MatchedMessages, match_messages
from regnal.replay.what_if.overrides import (
    ConfigOverrides,
    have_lasting_effect,
    replace_settings,
)
from regnal.replay.what_if.timers import Prescan, ScheduledInput, WhatIfTimers

EARLY_DELIVERY_DELAY: Seconds = 0.1
"""If the journal shows no step for a message within this time, the actor is assumed to
have only updated its state from it.
"""

RECORD_GAP_MARGIN: Seconds = 5.0
"""A pause in the records longer than two `loop_wait` cycles plus this margin means that
repetitions were omitted.
"""

MAX_MESSAGES_PER_SECOND = 1000
"""More simulated messages than this within one second mean that the actors repeat a command
because its result does not satisfy them.
"""


class Rerun:
    """The what-if run of one member.

    An `Instant` is a time on the member's monotonic clock. A `Timestamp` is a time on the
    scale that all members share.
    """

    def __init__(
        self,
        member: MemberName,
        actors: Sequence[ActorDefinition[Any]],
        changes: ConfigOverrides,
        external: ExternalState,
        prescan: Prescan,
        respond_to_probe: ProbeResponder,
        since: Timestamp | None,
    ) -> None:
        """Create the run. The changes take effect at `since`, or from the start if it
        is None.
        """
        self.member = member
        self._since = since
        self.differences = StepDifferences()
        self.end: DivergencePoint | None = None
        self.states: dict[PartName, Any] = {}
        self.timers = WhatIfTimers(prescan)
        self.inputs = InputRewriter(member, changes, external, self.timers)
        assumed_results = AssumedResults(
            member, external, self.inputs, self.timers, respond_to_probe
        )
        self.messages = MessageRouter(member, self.inputs, assumed_results, self.timers)
        self._down_members = DownMembers(member, external, self.inputs, self.timers)
        self._routes = RoutingTable(actors)
        self._actors = self._routes.actors
        self._external = external
        self._configuration = prescan.configuration
        self._is_running = False
        self._is_fresh = False
        """True if the daemon has just started and has not yet applied its
        configuration.
        """

        self._early: dict[PartName, int] = {}
        """For each actor, the number of the last message that was delivered ahead of
        the player.
        """

        self._early_recorded_states: dict[PartName, Any] = {}
        """For each actor, its state in the recorded run after the messages delivered
        ahead of the player.
        """

        self._next_actor: PartName | None = None
        """The actor whose step the player has replayed, and this run has not. Its pending
        messages must not overtake that step.
        """

        self._caught_up_at: Instant = float("-inf")
        self._now: Instant = float("-inf")
        self._record: RecordNumber = 0
        self._last_tracked = 0
        self._last: Envelope[Message] | None = None
        self._recorded_timers: dict[str, Envelope[Message]] = {}
        """The recorded timers that have been set and not canceled, by name."""

        self._player: JournalReplayer | None = None
        self._coalesced: CoalescedPeriod | None = None
        self._is_reconstructing = False
        """True while the run reconstructs the state before the changes. Those steps are
        not compared.
        """

        self._revision = external.revision
        self._message_times: deque[Instant] = deque(maxlen=MAX_MESSAGES_PER_SECOND)

    def process(
        self,
        replayed: ReplayEvent,
        player: JournalReplayer,
        timestamp: Timestamp,
        *,
        is_coalesced: bool,
    ) -> None:
        """Advance the what-if run by one item that the player replayed at `timestamp`.

        `is_coalesced` is True if the only records omitted before the item are coalesced
        repetitions. Raise ConfigurationError if the changes cannot be applied.
        """
        self._player = player
        is_changed = self._since is None or timestamp >= self._since
        match replayed:
            case Replayed():
                self._process_step(replayed, player, timestamp, is_changed=is_changed)
            case SnapshotRestored(is_doubtful=True):
                if self.end is None and is_changed and is_coalesced:
                    self._record_coalesced_period(replayed, player, timestamp)
                else:
                    self._is_running = False  # restart after the missing records
            case RunStarted(is_opened=is_opened):
                self._is_running, self._is_fresh, self._last_tracked = (
                    False,
                    is_opened,
                    0,
                )
                self._recorded_timers.clear()

    def _process_step(
        self,
        replayed: Replayed,
        player: JournalReplayer,
        timestamp: Timestamp,
        *,
        is_changed: bool,
    ) -> None:
        self.inputs.offset = timestamp - replayed.received.at
        if self._is_running and self.end is None:
            self._next_actor = replayed.actor
            self._advance_time(replayed.received.at, player)
            self._next_actor = None
        self._track(replayed, timestamp)
        self.differences.match_recorded(replayed, timestamp)
        if is_changed and self.end is None:
            if not self._is_running:
                self._fork(replayed, player)
            self._follow(replayed)

    def to_timestamp(self, at: Instant) -> Timestamp:
        return self.inputs.to_timestamp(at)

    def _track(self, replayed: Replayed, timestamp: Timestamp) -> None:
        """Track the recorded timers, external state and configuration.

        Each message is noted only once, although one actor can receive it long after
        the others.
        """
        self._track_timers(replayed)
        number = message_number(replayed.received.id)
        if number <= self._last_tracked:
            return
        self._last_tracked = number
        self._last = replayed.received
        self.inputs.track(replayed.received.message, timestamp)
        if isinstance(replayed.received.message, ConfigurationApplied):
            self._configuration, self._is_fresh = replayed.received, False

    def _track_timers(self, replayed: Replayed) -> None:
        if isinstance(replayed.recorded, RecordedDelivery):
            for emitted in replayed.recorded.emitted:
                match emitted:
                    case Envelope(message=SetTimer(name=name)):
                        self._recorded_timers[name] = emitted
                    case Envelope(message=CancelTimer(name=name)):
                        self._recorded_timers.pop(name, None)

    def _fork(self, replayed: Replayed, player: JournalReplayer) -> None:
        """Fork the what-if run from the recording, as if the configuration had changed
        at this step.
        """
        states = {**player.states, replayed.actor: replayed.before}
        self._record = replayed.record
        self._reset(states, player, replayed.received.at, replayed.received)
        self._apply_overrides()

    def _reset(
        self,
        states: dict[PartName, Any],
        player: JournalReplayer,
        at: Instant,
        last: Envelope[Message],
    ) -> None:
        self.states = states
        self.timers.clear()
        self.inputs.clear()
        self.messages.clear(last)
        self._early.clear()
        self._early_recorded_states.clear()
        self._is_running = True
        self._now = at
        self._revision = 0  # make earlier simulated DCS writes visible
        self._deliver_early(player)  # messages from before the fork

    def _apply_overrides(self) -> None:
        """Deliver the changed configuration to the actors, if it changes any setting."""
        if self._is_fresh or self._configuration is None:
            return
        recorded = self._configuration.message
        assert isinstance(recorded, ConfigurationApplied)
        applied = self.inputs.apply_overrides(recorded)
        if applied.settings != recorded.settings:
            self._configure(recorded, applied)
            self._drain_queue()

    def _configure(
        self, recorded: ConfigurationApplied, applied: ConfigurationApplied
    ) -> None:
        """Deliver the changed configuration to each actor, and compare its step with
        the step for the recorded configuration.

        If both are the same decision, only the settings in the actor's state are
        replaced. The actor would have made that decision on any message, and makes it
        when the next one arrives.
        """
        was, now = (
            self.messages.wrap(one, self._now, "configuration_files", None)
            for one in (recorded, applied)
        )
        for name in self._routes[ConfigurationApplied]:
            if self.end is not None or name not in self.states:
                continue
            state = self.states[name]
            then = dispatch_to_actor(self._actors[name], state, was).step
            step = self._dispatch(name, now)
            if is_same_decision(then, step):
                self.states[name] = replace_settings(
                    state, recorded.settings, applied.settings
                )
                continue
            found = StepComparison(
                name, self.to_timestamp(self._now), now, None, then, step
            )
            self._compare(found, MatchedMessages(added=_emitted(step)))

    def _record_coalesced_period(
        self, replayed: SnapshotRestored, player: JournalReplayer, timestamp: Timestamp
    ) -> None:
        """Note a coalesced interval that ends with this group of snapshots, which has
        one snapshot for each actor.
        """
        if self._coalesced is not None:
            return
        states = {name: player.settled_state(name) for name in player.states}
        states[replayed.actor] = replayed.replayed
        known = {name: state for name, state in states.items() if state is not None}
        self._coalesced = CoalescedPeriod(known, timestamp)

    @property
    def is_affected(self) -> bool:
        """True if the changes may have made the actors' states differ from the recorded ones."""
        then, now = self.inputs.recorded_settings, self.inputs.settings
        return any(not one.is_minor for one in self.differences.found) or (
            then is not None and now is not None and have_lasting_effect(then, now)
        )

    def simulate_coalesced_period(
        self, player: JournalReplayer, is_needed: Callable[[Timestamp], bool]
    ) -> None:
        """Simulate the pending coalesced interval, up to the snapshots that end it.

        Most repetitions are not in the journal. The timers determine when they
        occurred, and polls return the state at the end of the interval. That is only an
        approximation, so the run restarts from the snapshots unless `is_needed` returns True for
        the end of the interval.
        """
        period, self._coalesced = self._coalesced, None
        state = player.states.get(ELECTION.name)
        if period is None or self.has_ended or self._last is None:
            return
        is_coalesced = stable_state(period.states) == stable_state(player.states)
        if not is_coalesced or not isinstance(state, Election):
            self._is_running = False  # not only repetitions: restart afterward
            return
        was_running = self._is_running
        if not was_running:
            self._fork_in_coalesced_period(period, player, state, self._last)
        if not is_needed(period.until):
            self._is_running = False
            return
        if was_running:
            self._observe(period, state)
        down = self._external.downs.get(self.member)
        until = period.until if down is None else min(period.until, down.since)
        at = until - self.inputs.offset
        self._deliver_due(self.timers.due_until(at, is_coalesced=True))
        self._now = max(self._now, at)
        if stable_state(self.states) != stable_state(player.states):
            self._is_running = False  # the runs disagree: restart afterward

    def _deliver_due(self, due_inputs: Iterable[ScheduledInput]) -> None:
        for due in due_inputs:
            self._end(self.messages.expire_pending(self.to_timestamp(due.at)))
            if self.inputs.is_due(due) and not self.has_ended:
                self._deliver_simulated(due)
            if self.has_ended:
                return
            self._watch()

    def _fork_in_coalesced_period(
        self,
        period: CoalescedPeriod,
        player: JournalReplayer,
        state: Election,
        last: Envelope[Message],
    ) -> None:
        """Start the what-if run within a coalesced interval, at the last cycle before
        the changes take effect.

        The member is assumed to have operated normally until then, and to have just
        renewed its lease if it holds one.
        """
        changed_at = last.at
        if self._since is not None:
            changed_at = max(changed_at, self._since - self.inputs.offset)
        since = max(last.at, period.find_cycle(changed_at))
        self._reset(period.states, player, since, last)
        self._is_reconstructing = True
        if state.has_lease and state.settings is not None:
            ttl = state.settings.ttl
            renewed = LeaderRenewed(
                member=self.member, valid_until=since + ttl, ttl=ttl
            )
            self._deliver_simulated(ScheduledInput(since, "dcs", renewed, None))
        self._observe(period, state)
        fired = TimerFired(name=HEARTBEAT, due_at=since)
        self._deliver_simulated(ScheduledInput(since, "timers", fired, None))
        self._is_reconstructing = False
        self.timers.arm(self._recorded_timers, since)
        self._now = changed_at
        self._apply_overrides()

    def _observe(self, period: CoalescedPeriod, state: Election) -> None:
        """Deliver what the polls returned during the coalesced interval."""
        timestamp = self.to_timestamp(self._now)
        for part, then in observations_during(period, state):
            self.inputs.track(then, timestamp)
            now = self._external.rewrite_observation(then, self.member, timestamp)
            self._deliver_simulated(ScheduledInput(self._now, part, now, None))

    def _follow(self, replayed: Replayed) -> None:
        actor = replayed.actor
        if self.end is not None or actor not in self.states:
            return
        if message_number(replayed.received.id) <= self._early.get(actor, 0):
            return
        self._early_recorded_states.pop(actor, None)
        self.messages.follow(replayed.received)
        self._record = replayed.record
        emitted = (
            replayed.recorded.emitted
            if isinstance(replayed.recorded, RecordedDelivery)
            else ()
        )
        now = self._get_replacement(replayed.received)
        step = self._dispatch_or_reuse(
            actor, replayed.received, now, replayed.before, replayed.step
        )
        self._compare(
            StepComparison(
                actor,
                self.to_timestamp(replayed.received.at),
                now or replayed.received,
                replayed.record,
                replayed.step,
                step,
            ),
            match_messages(emitted, _emitted(replayed.step), _emitted(step)),
        )
        self._drain_queue()

    def _advance_time(self, until: Instant, player: JournalReplayer) -> None:
        """Advance the clock to `until`, and deliver the timers and simulated inputs
        that are due.
        """
        until = max(until, self._now)
        then = self.inputs.recorded_settings
        cycles = 2 * then.loop_wait if then is not None else 0
        if (
            until - self._now > cycles + RECORD_GAP_MARGIN
            and not self.timers.is_stalled_before(until)
        ):
            self.timers.clear()
        self._down_members.schedule_effects(until)
        self._deliver_due(self.timers.due_until(until))
        self._now = until
        self._end(self.messages.expire_pending(self.to_timestamp(until)))
        self._watch()
        if until - self._caught_up_at >= EARLY_DELIVERY_DELAY:
            self._caught_up_at = until
            self._deliver_early(player)

    def _watch(self) -> None:
        """Deliver a new DCS snapshot if a simulated write has changed a key, as a DCS
        watch would.
        """
        view = self.inputs.view
        if self._revision == self._external.revision or view is None:
            return
        if self.messages.shows_omitted_lease(view):
            return
        self._revision = self._external.revision
        shown = self._external.rewrite_view(view, self.to_timestamp(self._now))
        self._deliver_simulated(
            ScheduledInput(self._now, "dcs", ClusterObserved(view=shown), None)
        )

    def _deliver_early(self, player: JournalReplayer) -> None:
        """Deliver the pending messages that only updated an actor's state in the
        recording.

        The journal does not record when an actor received such a message. If the actor
        reacts to it in the what-if run, the reaction must not appear hours late.
        """
        for name in self._actors:
            self._catch_up(name, player, self._now - EARLY_DELIVERY_DELAY)
        self._drain_queue()

    def _catch_up(
        self, name: PartName, player: JournalReplayer, until: Instant
    ) -> None:
        """Deliver to one actor the pending messages up to `until`, stopping at the
        first one that did more than update its state in the recording.
        """
        if (
            name not in self.states
            or name not in player.states
            or name == self._next_actor
        ):
            return
        then = self._early_recorded_states.get(name, player.states[name])
        for waiting in player.deliveries.waiting(name):
            number = message_number(waiting.envelope.id)
            if number <= self._early.get(name, 0):
                continue
            if waiting.envelope.at > until:
                break
            step = dispatch_to_actor(self._actors[name], then, waiting.envelope).step
            if step is None or not step.is_state_only:
                break  # the journal has a record of this step
            now = self._get_replacement(waiting.envelope)
            other = self._dispatch_or_reuse(name, waiting.envelope, now, then, step)
            then = self._early_recorded_states[name] = step.state
            self._early[name] = number
            timestamp = self.to_timestamp(waiting.envelope.at)
            self._compare(
                StepComparison(
                    name, timestamp, waiting.envelope, waiting.record, step, other
                ),
                MatchedMessages(added=_emitted(other)),
            )

    def _get_replacement(self, recorded: Envelope[Message]) -> Envelope[Message] | None:
        """Return the what-if version of a recorded message, or None if it is not
        delivered.
        """
        if recorded.emitted_by in self._actors:
            return self.messages.get_replacement(recorded)
        if self.messages.hold_back(recorded):
            return None  # held until its command is emitted
        return self.inputs.rewrite(recorded, self.to_timestamp(recorded.at))

    def _dispatch(
        self, actor: PartName, envelope: Envelope[Message]
    ) -> Step[Any] | None:
        result = dispatch_to_actor(self._actors[actor], self.states[actor], envelope)
        self.states[actor] = result.state
        return result.step

    def _dispatch_or_reuse(
        self,
        actor: PartName,
        then: Envelope[Message],
        now: Envelope[Message] | None,
        before: Any,
        step: Step[Any] | None,
    ) -> Step[Any] | None:
        """Return the actor's what-if step for the message `now`, or None if `now` is
        None.

        If both the message and the state are the same as in the recording, the recorded
        step is reused.
        """
        if now is None:
            return None
        if step is None or now is not then or self.states[actor] != before:
            return self._dispatch(actor, now)
        self.states[actor] = step.state
        return step

    def _deliver_simulated(self, due: ScheduledInput) -> None:
        """Deliver a simulated input that is not in the recording."""
        at = max(due.at, self._now)
        self._now = at
        self.messages.queue.append(
            self.messages.wrap(due.message, at, due.sender, due.cause)
        )
        self._drain_queue()

    def _drain_queue(self) -> None:
        while self.messages.queue and self.end is None:
            envelope = self.messages.queue.popleft()
            self._end_if_unstable(envelope.at)
            for name in self._routes[type(envelope.message)]:
                if name not in self.states or self.end is not None:
                    continue
                if self._player is not None:
                    self._catch_up(name, self._player, envelope.at)
                step = self._dispatch(name, envelope)
                timestamp = self.to_timestamp(envelope.at)
                self._compare(
                    StepComparison(name, timestamp, envelope, None, None, step),
                    MatchedMessages(added=_emitted(step)),
                )

    def _end_if_unstable(self, at: Instant) -> None:
        times = self._message_times
        times.append(at)
        if len(times) == times.maxlen and 0 <= at - times[0] < 1:
            text = "the assumed results of its commands do not lead to a stable state"
            self._end(
                DivergencePoint(self.to_timestamp(at), self._record, "acts", None, text)
            )

    def _compare(self, found: StepComparison, messages: MatchedMessages) -> None:
        if self._is_reconstructing:
            self.messages.send_internally(messages.added, found.received, found.actor)
            return
        self.differences.compare(found)
        self.messages.send(messages, found.received, found.actor, self._record)
        if _awaits_the_guard(found.now) and not _awaits_the_guard(found.then):
            self.messages.await_the_guard(found.received)

    @property
    def has_ended(self) -> bool:
        return self.end is not None

    def _end(self, end: DivergencePoint | None) -> None:
        """End the run unless it has already ended. The first reason is kept."""
        self.end = self.end or end

    def end_externally(self, end: DivergencePoint | None) -> None:
        """End the run because of another member, unless `end` is None. An unresolved
        command of this member takes precedence as the reason.
        """
        if end is not None:
            self._end(self.messages.expire_pending(float("inf")) or end)

    def finish(self, timestamp: Timestamp) -> None:
        """End the run at the end of the recording or of the time window."""
        self._end(self.messages.expire_pending(float("inf")))
        text = "the recording or the requested period ends"
        self._end(DivergencePoint(timestamp, self._record, "recording", None, text))


def _emitted(step: Step[Any] | None) -> tuple[Message, ...]:
    return step.emitted if step is not None else ()


def _awaits_the_guard(step: Step[Any] | None) -> bool:
    """Return True if the step arms a guard that had no deadline. The guard acknowledges
    only such arm commands.
    """
    return (
        step is not None
        and isinstance(step.state, Watchdog)
        and step.state.guard == "asked"
        and any(isinstance(message, ArmGuard) for message in step.emitted)
    )
