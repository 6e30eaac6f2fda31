"""Route the messages that a step emits in the what-if run when they differ from the
recording.

A message that matches a recorded one replaces it, and is delivered at the same
position. A new message is delivered immediately. A recorded message that is not emitted
is *owed* for a grace period: if the what-if run emits it within that period, it still
receives the recorded result.
"""

from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from regnal.journal.paths import RecordNumber
from regnal.messages.base import (
    Command,
    Instant,
    MemberName,
    Message,
    Outcome,
    kind_of,
)
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.envelope import Envelope, HybridTime, MessageId, PartName
from regnal.messages.fencing import ArmGuard
from regnal.messages.frozen import replace
from regnal.messages.lease import AcquireLeader
from regnal.messages.postgres import PostgresObserved, PromotePostgres, StopPostgres
from regnal.messages.probes import ProbePeers
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.what_if.assumed_results import AssumedResults
from regnal.replay.what_if.command_effects import LATENCY, classify_effect
from regnal.replay.what_if.decisions import is_significant
from regnal.replay.what_if.differences import GRACE_PERIOD
from regnal.replay.what_if.divergence_point import (
    DivergencePoint,
    UnrecordedCommand,
    build_omitted_command_end,
    build_provisional_end,
)
from regnal.replay.what_if.input_rewriter import InputRewriter
from regnal.replay.what_if.message_pairing import (
    MatchedMessages,
    MessagePair,
    are_equivalent,
)
from regnal.replay.what_if.timers import ScheduledInput, WhatIfTimers


class OwedMessage(NamedTuple):
    """A recorded message that the what-if run has not emitted yet."""

    command: Envelope[Message]
    timestamp: Timestamp
    record: RecordNumber
    responses: dict[MessageId, Envelope[Message]]
    """The recorded results of the message, held back until it is emitted."""


class MessageRouter:
    """The router for one member's messages that are added, changed or omitted in the
    what-if run.
    """

    def __init__(
        self,
        member: MemberName,
        inputs: InputRewriter,
        assumed_results: AssumedResults,
        timers: WhatIfTimers,
    ) -> None:
        self.queue: deque[Envelope[Message]] = deque()
        """Messages that are not in the recording and still have to be delivered to the
        actors.
        """

        self.assumed: dict[tuple[str, str], list[Timestamp]] = {}
        """Times at which a result was assumed, by command kind and description of the
        assumption.
        """

        self._member = member
        self._inputs = inputs
        self._assumed_results = assumed_results
        self._timers = timers
        self._replacements: dict[MessageId, Message | None] = {}
        """Replacements for recorded messages, by recorded ID. None means that the
        message is not emitted.
        """

        self._owed: dict[MessageId, OwedMessage] = {}
        self._unrecorded: list[UnrecordedCommand] = []
        """New commands whose result is unknown. The recording might still contain the
        same command slightly later.
        """

        self._last: Envelope[Message] | None = None
        self._number = 0

    def clear(self, last: Envelope[Message]) -> None:
        """Reset the state, so that the run can restart after the recorded message
        `last`.
        """
        self._replacements.clear()
        self._owed.clear()
        self._unrecorded.clear()
        self.queue.clear()
        self._last = last

    def follow(self, recorded: Envelope[Message]) -> None:
        """Note the recorded message that is being delivered. The timestamps of new
        messages are derived from it.
        """
        self._last = recorded

    def get_replacement(self, recorded: Envelope[Message]) -> Envelope[Message] | None:
        """Return the message that replaces one that an actor emitted in the recording,
        or None if the what-if run does not emit it.
        """
        if recorded.id not in self._replacements:
            return recorded
        # The actors only note a request for the lease. The DCS can still answer a later one.
        if not isinstance(recorded.message, AcquireLeader):
            self._owed.pop(recorded.id, None)  # too late to emit it at this position
        replacement = self._replacements[recorded.id]
        return None if replacement is None else replace(recorded, message=replacement)

    def send(
        self,
        messages: MatchedMessages,
        received: Envelope[Message],
        sender: PartName,
        record: RecordNumber,
    ) -> None:
        """Route the matched, omitted and added messages of one step."""
        for pair in messages.pairs:
            self._substitute(pair)
        timestamp = self._inputs.to_timestamp(received.at)
        for omitted in messages.omitted:
            self._replacements[omitted.id] = None
            if self._consume_unrecorded(omitted.message):
                continue
            self._inputs.register_omitted(omitted)
            self._assumed_results.withhold(omitted.message)
            self._owed[omitted.id] = OwedMessage(omitted, timestamp, record, {})
        for message in messages.added:
            owed = self._pop_owed(message)
            if owed is not None:
                self._inputs.register_emitted_late(owed.command)
                self._substitute(
                    MessagePair(owed.command, owed.command.message, message)
                )
                self._deliver(owed, received.at)
                continue
            wrapped = self.wrap(message, received.at, sender, received.id)
            if not self._emit(wrapped):
                self._unrecorded.append(
                    build_provisional_end(message, messages.omitted, timestamp, record)
                )

    def await_the_guard(self, received: Envelope[Message]) -> None:
        """Schedule an assumed response from the guard, because the what-if run waits
        for one that the recording does not contain.
        """
        text = self._assumed_results.arm(received.at, received.id)
        self._record_assumption(ArmGuard, text, received.at)

    def send_internally(
        self, messages: Sequence[Message], received: Envelope[Message], sender: PartName
    ) -> None:
        """Deliver messages only to the member's own timers and actors, without
        simulating any external effect.
        """
        for message in messages:
            wrapped = self.wrap(message, received.at, sender, received.id)
            self._timers.apply(wrapped)
            if not isinstance(message, Command):
                self.queue.append(wrapped)

    def hold_back(self, recorded: Envelope[Message]) -> bool:
        """Hold back a recorded input that resulted from a command which the what-if run
        has not emitted yet, and return True if so.

        Such an input is the command's outcome, a DCS snapshot in which this member is
        the leader, or a status that shows PostgreSQL as promoted or stopped.
        """
        owed = self._owed.get(recorded.cause or "")
        match recorded.message:
            case Outcome() if owed is not None:
                owed.responses.setdefault(recorded.id, recorded)
                return True
            case ClusterObserved(view=view) if view.leader_name == self._member:
                return self._attach_to_owed(AcquireLeader, recorded)
            case PostgresObserved(status=status) if status.is_primary:
                return self._attach_to_owed(PromotePostgres, recorded)
            case PostgresObserved(status=status) if status.process == "absent":
                return self._attach_to_owed(StopPostgres, recorded)
        return False

    def shows_omitted_lease(self, view: ClusterView) -> bool:
        """Return True if `view` names this member, which has not requested the lease in this run."""
        return view.leader_name == self._member and any(
            isinstance(owed.command.message, AcquireLeader)
            for owed in self._owed.values()
        )

    def _attach_to_owed(
        self, command: type[Command], recorded: Envelope[Message]
    ) -> bool:
        """Attach the input `recorded` to a recorded command of type `command` that the
        what-if run has not emitted yet. Return True if there is one.
        """
        for owed in self._owed.values():
            if isinstance(owed.command.message, command):
                owed.responses.setdefault(recorded.id, recorded)
                return True
        return False

    def expire_pending(self, now: Timestamp) -> DivergencePoint | None:
        """Stop waiting for the commands that only one of the two runs has emitted, if
        their grace period has elapsed by `now`.

        Return the resulting end of the run, or None if the run can continue.
        """
        late = [
            one for one in self._unrecorded if now > one.end.timestamp + GRACE_PERIOD
        ]
        self._unrecorded = [one for one in self._unrecorded if one not in late]
        end = late[0].end if late else None
        for identifier, owed in list(self._owed.items()):
            if now <= owed.timestamp + GRACE_PERIOD:
                continue
            del self._owed[identifier]
            if end is None and classify_effect(owed.command.message) == "acting":
                end = build_omitted_command_end(
                    owed.command.message, owed.timestamp, owed.record
                )
        return end

    def wrap(
        self, message: Message, at: Instant, sender: PartName, cause: MessageId | None
    ) -> Envelope[Message]:
        """Wrap a message that is not in the recording. Its ID has incarnation 0, which
        no real daemon uses.
        """
        last = self._last
        assert last is not None
        self._number += 1
        wall_us = last.hlc.wall_us + round((at - last.at) * 1e6)
        return Envelope(
            id=f"{self._member}/0/{self._number}",
            hlc=HybridTime(wall_us, 0, self._member),
            ahead_us=last.ahead_us,
            at=at,
            emitted_by=sender,
            cause=cause,
            trace=None,
            message=message,
        )

    def _consume_unrecorded(self, message: Message) -> bool:
        """Match the recorded `message` with an equivalent command that the what-if run
        emitted before the recording did.

        If there is one, remove it from the commands that await a recorded result, and
        return True.
        """
        for unrecorded in self._unrecorded:
            if are_equivalent(unrecorded.command, message):
                self._unrecorded.remove(unrecorded)
                return True
        return False

    def _substitute(self, pair: MessagePair) -> None:
        """Substitute the what-if message of the pair for the recorded one."""
        command = replace(pair.recorded, message=pair.now)
        self._replacements.pop(pair.recorded.id, None)
        if pair.now == pair.then:
            self._timers.apply_as_recorded(command)
        else:
            self._timers.apply(command)
            self._replacements[pair.recorded.id] = pair.now
            self._inputs.register_replacement(pair)

    def _emit(self, wrapped: Envelope[Message]) -> bool:
        """Emit a message that is not in the recording. Return True if its result is
        known or can be assumed.
        """
        self._timers.apply(wrapped)
        self.queue.append(wrapped)
        match classify_effect(wrapped.message):
            case "acting":
                return False
            case "looking":
                self._assumed_results.respond_to_read(wrapped)
            case "assumed":
                text = self._assumed_results.expect(wrapped)
                if text is None:
                    return False
                self._record_assumption(type(wrapped.message), text, wrapped.at)
        return True

    def _record_assumption(
        self, command: type[Message], text: str, at: Instant
    ) -> None:
        timestamps = self.assumed.setdefault((kind_of(command), text), [])
        timestamps.append(self._inputs.to_timestamp(at))

    def _pop_owed(self, message: Message) -> OwedMessage | None:
        """Remove and return the recorded, not yet emitted message that matches
        `message`, or return None.
        """
        if not is_significant(message) and not isinstance(message, ProbePeers):
            return None
        for owed in self._owed.values():
            if are_equivalent(owed.command.message, message):
                return self._owed.pop(owed.command.id)
        return None

    def _deliver(self, owed: OwedMessage, at: Instant) -> None:
        """Schedule the recorded results that were held back until the what-if run
        emitted their command.
        """
        for response in owed.responses.values():
            now = self._inputs.rewrite(response, self._inputs.to_timestamp(response.at))
            if now is not None:
                due = ScheduledInput(
                    at + LATENCY, now.emitted_by, now.message, owed.command.id
                )
                self._timers.schedule(due)
