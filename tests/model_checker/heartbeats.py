"""Heartbeats in the model: which standbys a leader's guard reaches, and which standbys
time out on their leader.

While two members can reach each other, heartbeats are treated as continuously sent and
acknowledged, so they cause no transitions. Otherwise, the age of the last heartbeat
grows. The ages are evaluated by the code of the production guard (`Acknowledgments`,
`evaluate_acknowledgments`).
"""

from collections.abc import Iterator
from math import ceil, inf
from typing import NamedTuple

from regnal.bridges.guard.guard_process import Acknowledgments
from regnal.bridges.guard.heartbeat_status import (
    OVERDUE_FRACTION,
    AcknowledgmentStatus,
    evaluate_acknowledgments,
)
from regnal.messages.base import MemberName
from regnal.messages.cluster import Revision
from regnal.messages.takeover import (
    ListenForLeader,
    SendBeats,
    StandbysHeard,
    TellStance,
)
from tests.model_checker.canonical import NOW, Token

NEVER = 1_000_000
"""A duration in seconds that is longer than any other in the model."""


class StandbyAck(NamedTuple):
    """The guard's record of one standby's heartbeat acknowledgments."""

    name: MemberName
    age: int
    """Seconds since the guard sent the last heartbeat that this standby acknowledged."""

    has_timed_out: bool = False
    """True if the standby reports that it has timed out waiting for the leader's
    heartbeats.
    """


class HeartbeatState(NamedTuple):
    """The heartbeats that a guard sends. They continue even if the daemon dies."""

    command: Token[SendBeats]
    acks: tuple[StandbyAck, ...]
    is_reported: bool = True
    """True if the running daemon issued `command`. A restarted daemon gets no reports
    until it issues its own.
    """

    last_report: tuple[str, bool] | None = None
    """The last report to the daemon: how many standbys respond, and whether PostgreSQL
    has a deadline to stop. None if a report is due.
    """

    are_lost: bool = False
    """True if all heartbeats are dropped although TCP connections work."""

    has_late_acks: bool = False
    """True if acknowledgments of heartbeats sent before a network fault may still be in
    flight.
    """

    has_ended: bool = False
    """True if the guard has sent its final notice that PostgreSQL has stopped."""


class HeartbeatListener(NamedTuple):
    """A daemon's listener for the leader's heartbeats and for the takeover votes of
    other standbys.
    """

    listening: Token[ListenForLeader] | None = None
    vote_command: Token[TellStance] | None = None
    silent_for: int = 0
    is_silent: bool = False
    has_resumed: bool = False

    @property
    def leader(self) -> MemberName | None:
        """Return the leader whose heartbeats the daemon acknowledges, or None if there
        is none.
        """
        return self.listening.value.leader if self.listening else None

    @property
    def revision(self) -> Revision | None:
        """Return the revision of the `sync` key that allows this standby to take over,
        or None if it may not.
        """
        return self.listening.value.revision if self.listening else None

    @property
    def is_open(self) -> bool:
        return self.listening is not None or self.vote_command is not None

    @property
    def timeout(self) -> int | None:
        """Return the heartbeat timeout in whole seconds, or None if no timeout applies."""
        after = self.listening.value.after if self.listening else None
        return None if after is None else ceil(after)

    @property
    def is_due(self) -> bool:
        """Return True if the heartbeat timeout has elapsed and has not been reported
        yet.
        """
        limit = self.timeout
        return limit is not None and not self.is_silent and self.silent_for >= limit

    def advance(self, seconds: int) -> HeartbeatListener:
        limit = self.timeout
        if limit is None or self.is_silent:
            return self
        return self._replace(silent_for=min(limit, self.silent_for + seconds))


def start_heartbeats(
    command: Token[SendBeats], known: HeartbeatState | None
) -> HeartbeatState:
    """Return the heartbeat state after a `SendBeats` command, keeping the earlier
    acknowledgments of each standby.
    """
    if known is not None and known.has_ended and command.value.binding:
        return known._replace(is_reported=True, last_report=None)
    if known is not None and known.command.value.unbound == command.value.unbound:
        return known._replace(
            command=command, is_reported=True, last_report=None, has_ended=False
        )
    limit = ceil(command.value.after)
    previous = {one.name: one for one in known.acks} if known is not None else {}
    acks = []
    for target in command.value.to:
        one = previous.get(target.name, StandbyAck(target.name, limit))
        acks.append(one._replace(age=min(one.age, limit)))
    are_lost = known is not None and known.are_lost
    return HeartbeatState(command, tuple(acks), are_lost=are_lost)


def end_heartbeats(heartbeats: HeartbeatState) -> HeartbeatState:
    """Return the state after the guard's final notice, in which every standby counts as
    unresponsive.
    """
    limit = ceil(heartbeats.command.value.after)
    acks = tuple(one._replace(age=limit) for one in heartbeats.acks)
    return heartbeats._replace(acks=acks, last_report=None, has_ended=True)


def advance_heartbeats(
    heartbeats: HeartbeatState, seconds: int, responding: frozenset[MemberName]
) -> HeartbeatState:
    """Return the heartbeat state `seconds` later. `responding` names the standbys that keep
    responding.

    Ages are capped at the timeout, because larger values behave identically.
    """
    limit = ceil(heartbeats.command.value.after)
    acks = tuple(
        one
        if one.name in responding
        else one._replace(age=min(limit, one.age + seconds))
        for one in heartbeats.acks
    )
    return heartbeats._replace(acks=acks)


def build_standby_report(heartbeats: HeartbeatState) -> StandbysHeard:
    """Return the guard's report to the daemon about which standbys respond."""
    known = _build_standbys(heartbeats)
    found = AcknowledgmentStatus(
        known.quorum_acknowledged_at, known.all_acknowledged_at, known.has_timed_out
    )
    return evaluate_acknowledgments(heartbeats.command.value, found, NOW)


def must_stop_postgres(heartbeats: HeartbeatState) -> bool:
    """Return True if PostgreSQL must stop because the standbys may soon take over.

    The guard then also stops sending heartbeats, which would delay the takeover.
    """
    return (
        heartbeats.command.value.binding and _build_standbys(heartbeats).fence_at <= NOW
    )


def apply_late_acks(heartbeats: HeartbeatState) -> HeartbeatState:
    """Return the state after delayed acknowledgments arrive, when newer heartbeats have
    already been sent.
    """
    after = heartbeats.command.value.after
    acks = []
    for one in heartbeats.acks:
        known = Acknowledgments(1, 1, after, -inf)
        known.record_sent(0, NOW - one.age)
        known.record_sent(1, NOW)
        known.record_response(0, 0, is_acknowledged=True)
        acks.append(one._replace(age=int(NOW - known.quorum_acknowledged_at)))
    return heartbeats._replace(acks=tuple(acks), has_late_acks=False, last_report=None)


def heartbeat_deadlines(
    heartbeats: HeartbeatState, responding: frozenset[MemberName]
) -> Iterator[int]:
    """Yield the delays, in seconds, after which the guard must report or act.

    `responding` names the standbys that keep responding and therefore never time out.
    """
    command = heartbeats.command.value
    acks = tuple(
        one._replace(age=-NEVER) if one.name in responding else one
        for one in heartbeats.acks
    )
    known = _build_standbys(heartbeats._replace(acks=acks))
    overdue_after = command.after * OVERDUE_FRACTION
    timestamps = [
        known.quorum_acknowledged_at + overdue_after,
        known.all_acknowledged_at + overdue_after,
    ]
    if command.binding:
        timestamps.append(known.fence_at)
    for timestamp in timestamps:
        if NOW < timestamp < NOW + NEVER:
            yield ceil(timestamp - NOW)


def _build_standbys(heartbeats: HeartbeatState) -> Acknowledgments:
    command = heartbeats.command.value
    known = Acknowledgments(len(command.to), command.needed, command.after, -inf)
    for number, one in enumerate(heartbeats.acks):
        known.record_sent(number, NOW - one.age)
        known.record_response(number, number, is_acknowledged=True)
        if one.has_timed_out:
            known.record_response(number, number, is_acknowledged=False)
    return known
