"""Early takeover in the model: heartbeat timeouts, the standbys' promises to receive no
more WAL, and fencing by the leader's guard.

Undisturbed heartbeats cause no transitions (see `heartbeats`). This module generates
the transitions in which a daemon is notified or PostgreSQL is affected.
"""

from collections.abc import Iterator

from regnal.messages.takeover import (
    LeaderFellSilent,
    LeaderHeardAgain,
    ReceiveAgain,
    ReceivingGoesOn,
    ReceivingStopped,
    StanceHeard,
    StopReceiving,
)
from regnal.replay.fakes.postgres import ReplicationFence, may_fence_replication
from tests.model_checker.heartbeats import (
    apply_late_acks,
    build_standby_report,
    heartbeat_deadlines,
    must_stop_postgres,
)
from tests.model_checker.invariants import verify_heartbeat_fencing
from tests.model_checker.state import ModelState, Move, ReceivedVote
from tests.model_checker.transition import ModelContext, PendingTransition

Successor = tuple[Move, PendingTransition]


def generate_takeover_moves(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    """Yield the member's heartbeat and replication fence transitions that must occur
    before time advances.
    """
    host = state.hosts[index]
    yield from _guard_moves(context, state, index)
    if host.daemon is None or host.frozen:
        return
    yield from _leader_report_moves(context, state, index)
    yield from _standby_listener_moves(context, state, index)
    yield from _vote_moves(context, state, index)
    if host.receiving and not host.receiving[0].held:
        yield _receiver_move(context, state, index)


def generate_late_takeover_moves(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    """Yield the member's heartbeat and replication fence transitions that a fault has
    delayed.
    """
    host = state.hosts[index]
    if host.heartbeats is not None and host.heartbeats.has_late_acks:
        transition = PendingTransition(context, state)
        transition.change(index, heartbeats=apply_late_acks(host.heartbeats))
        yield Move("acknowledgments of old heartbeats arrive", index), transition
    if host.heartbeats is not None and host.heartbeats.are_lost:
        transition = PendingTransition(context, state)
        transition.change(index, heartbeats=host.heartbeats._replace(are_lost=False))
        yield Move("its heartbeats arrive again", index), transition
    is_running = host.daemon is not None and not host.frozen
    if is_running and host.receiving and host.receiving[0].held:
        yield _receiver_move(context, state, index)


def takeover_deadlines(context: ModelContext, state: ModelState) -> Iterator[int]:
    """Yield the delays, in seconds, after which a guard or a standby reaches a
    heartbeat timeout.
    """
    transition = PendingTransition(context, state)
    for index, host in enumerate(state.hosts):
        if host.heartbeats is not None:
            yield from heartbeat_deadlines(
                host.heartbeats, transition.responding_standbys(index)
            )
        leader, after = transition.index_of(host.listener.leader), host.listener.timeout
        if host.daemon is None or host.frozen or leader is None or after is None:
            continue
        if not host.listener.is_silent and not transition.receives_heartbeats(
            index, leader
        ):
            yield after - host.listener.silent_for


def _guard_moves(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    """Yield the guard's transitions: announce that PostgreSQL has stopped or, if armed,
    kill it before the standbys can take over.
    """
    host = state.hosts[index]
    if host.heartbeats is None:
        return
    is_vacant = host.daemon is None and not host.server.running
    if (
        is_vacant
        and host.heartbeats.command.value.revision
        and not host.heartbeats.has_ended
    ):
        transition = PendingTransition(context, state)
        transition.send_final_notice(index)
        yield Move("the guard announces that PostgreSQL has stopped", index), transition
    if host.guard is None or not host.server.running:
        return
    if context.fences_in_time and must_stop_postgres(host.heartbeats):
        transition = PendingTransition(context, state)
        verify_heartbeat_fencing(transition, index)
        transition.crash(index)
        transition.send_final_notice(index)
        yield (
            Move("the guard kills PostgreSQL before standbys take over", index),
            transition,
        )


def _leader_report_moves(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    heartbeats = state.hosts[index].heartbeats
    if heartbeats is None or not heartbeats.is_reported:
        return
    report = build_standby_report(heartbeats)
    if not context.fences_in_time:
        report = report.model_copy(update={"write_until": None})
    summary = report.heard, report.write_until is not None
    if summary != heartbeats.last_report:
        transition = PendingTransition(context, state)
        transition.change(index, heartbeats=heartbeats._replace(last_report=summary))
        transition.deliver(index, report)
        yield (
            Move("the guard reports how many standbys respond", index, report.heard),
            transition,
        )


def _standby_listener_moves(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    listener = state.hosts[index].listener
    if listener.listening is None:
        return
    transition = PendingTransition(context, state)
    pending = listener.listening.value
    leader = transition.index_of(pending.leader)
    if listener.is_due:
        assert pending.revision is not None
        silent = LeaderFellSilent(
            leader=pending.leader, revision=pending.revision, last_beat_at=None
        )
        transition.change(index, listener=listener._replace(is_silent=True))
        transition.deliver(index, silent)
        yield (
            Move("times out waiting for heartbeats from", index, pending.leader),
            transition,
        )
    elif (
        listener.is_silent
        and not listener.has_resumed
        and leader is not None
        and transition.receives_heartbeats(index, leader)
    ):
        transition.change(index, listener=listener._replace(has_resumed=True))
        transition.deliver(index, LeaderHeardAgain(leader=pending.leader))
        yield Move("receives heartbeats again from", index, pending.leader), transition


def _vote_moves(
    context: ModelContext, state: ModelState, index: int
) -> Iterator[Successor]:
    """Yield a transition for each takeover vote of another standby that this member has
    not received yet.
    """
    host, me = state.hosts[index], context.names[index]
    if not host.listener.is_open:
        return
    for other, voter in enumerate(state.hosts):
        pending = voter.listener.vote_command
        if pending is None or all(to.name != me for to in pending.value.to):
            continue
        vote = ReceivedVote(
            context.names[other], context.tokens.intern(pending.value.stance)
        )
        transition = PendingTransition(context, state)
        if vote in host.votes or not transition.can_reach(index, other):
            continue
        others = (one for one in host.votes if one.name != vote.name)
        transition.change(index, votes=tuple(sorted((*others, vote), key=_get_name)))
        transition.deliver(index, StanceHeard(stance=vote.vote.value))
        yield (
            Move("receives a takeover vote", index, f"{vote.name}: {_get_vote(vote)}"),
            transition,
        )


def _receiver_move(context: ModelContext, state: ModelState, index: int) -> Successor:
    """Execute the next step of the first queued command that stops or resumes the WAL
    receiver.
    """
    transition = PendingTransition(context, state)
    host = state.hosts[index]
    pending = host.receiving[0]
    command = pending.command.value
    match command:
        case ReceiveAgain(revision=revision):
            transition.change(index, receiving=host.receiving[1:])
            _remove_promise(transition, index, revision)
            return Move("may receive WAL again", index), transition
        case StopReceiving(leader=leader, revision=revision) if not pending.is_issued:
            started = pending._replace(is_issued=True, held=False)
            promise = ReplicationFence(leader, revision)
            transition.change(
                index,
                receiving=(started, *host.receiving[1:]),
                server=host.server._replace(promise=promise),
            )
            return Move("stores its promise to receive no WAL", index), transition
        case StopReceiving():
            transition.change(index, receiving=host.receiving[1:])
            return _stop_receiver(transition, index, command)
    raise AssertionError(command)


def _stop_receiver(
    transition: PendingTransition, index: int, command: StopReceiving
) -> Successor:
    """Stop the WAL receiver, and only then read and report the end of the WAL."""
    server, revision = transition.hosts[index].server, command.revision
    if not may_fence_replication(server):
        _remove_promise(transition, index, revision)
        transition.deliver(index, ReceivingGoesOn(revision=revision, error="modelled"))
        return Move("cannot promise to receive no WAL", index), transition
    promise = ReplicationFence(command.leader, revision, server.lsn)
    transition.change(
        index,
        server=server._replace(promise=promise, streaming=False, is_reporting=False),
        promised_revision=revision,
    )
    transition.deliver(index, ReceivingStopped(**promise._asdict()))
    transition.observe(index)
    return Move("stops receiving WAL", index), transition


def _remove_promise(
    transition: PendingTransition, index: int, revision: object
) -> None:
    """Remove the standby's stored promise to receive no WAL, if it was made for this
    `revision` of the `sync` key.
    """
    server = transition.hosts[index].server
    if server.promise is not None and server.promise.revision == revision:
        transition.set_server(index, server._replace(promise=None))


def _get_name(vote: ReceivedVote) -> str:
    return vote.name


def _get_vote(vote: ReceivedVote) -> str:
    return vote.vote.value.says
