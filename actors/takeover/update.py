"""Update the takeover actor's state from messages. This module makes no decisions."""

from regnal.actors.shared.conn_url import host_and_port
from regnal.actors.shared.upstreams import upstream_to_follow
from regnal.actors.takeover.state import (
    ReplayBacklog,
    ReplicationPromise,
    StreamSource,
    TakeoverState,
)
from regnal.messages.availability import LoginChecked, ReloadChecked
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.frozen import replace
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import (
    CheckDivergence,
    ClonePostgres,
    FollowUpstream,
    PostgresObserved,
    PostgresStarted,
    PostgresStatus,
    RewindPostgres,
    StartPostgres,
    Upstream,
    UpstreamFollowed,
)
from regnal.messages.takeover import (
    MIN_BACKLOG,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    PromiseFound,
    ReceivingGoesOn,
    ReceivingStopped,
    StanceHeard,
    TakeoverVote,
)

MAX_BACKLOG_AGE: Seconds = 5.0
"""A standby is not ready if it is `MIN_BACKLOG` behind, and has needed longer than this to replay
what it had received.
"""


def update(state: TakeoverState, message: Message, now: Instant) -> TakeoverState:
    match message:
        case PhaseChanged(phase=phase):
            return _apply_phase(state, phase)
        case PostgresObserved(status=status) if status.server_version:
            streamed = _current_stream(state, status)
            return replace(
                state,
                server_version=status.server_version,
                streamed=streamed,
                backlog=_track_backlog(state.backlog, status, now),
            )
        case LoginChecked(postmaster_pid=pid, lacks_server_error=is_unreachable):
            return replace(
                state, unreachable_postmaster=pid if is_unreachable else None
            )
        case ReloadChecked(error=error):
            return replace(state, ignores_reloads=error is not None)
        case FollowUpstream(upstream=upstream) | StartPostgres(upstream=upstream):
            return replace(state, ordered_upstream=upstream, upstream=None)
        case UpstreamFollowed() | PostgresStarted():
            return replace(state, upstream=state.ordered_upstream)
        case CheckDivergence() | RewindPostgres() | ClonePostgres():
            return replace(state, upstream=_upstream_of_next_start(state, message))
        case LeaderFellSilent() | LeaderEnded():
            listening = state.listening
            is_current = listening is not None and (
                (listening.leader, listening.revision)
                == (message.leader, message.revision)
            )
            if not is_current:
                return state
            return replace(state, is_silent=True, leader_lsn=message.leader_lsn)
        case LeaderHeardAgain(leader=leader):
            if state.listening is None or state.listening.leader != leader:
                return state
            # Heartbeats are acknowledged again after a new ListenForLeader command.
            return replace(state, is_silent=False, listening=None)
        case StanceHeard(stance=vote):
            return replace(state, stances=_add_vote(state, vote))
        case _:
            return _update_promise(state, message)


def _upstream_of_next_start(
    state: TakeoverState, command: CheckDivergence | RewindPostgres | ClonePostgres
) -> Upstream | None:
    """Return the upstream with which a stopped server is about to be started.

    A promise must be able to end before that start: a rewound or cloned server may need WAL
    from its upstream before it accepts connections.
    """
    if isinstance(command, CheckDivergence) and state.runs != "absent":
        return state.upstream
    source = command.source if isinstance(command, ClonePostgres) else command.upstream
    if source is not None and source.is_leader and source.member != state.leader:
        return None  # the command was issued under a former leader
    if state.cluster is None or state.settings is None:
        return None
    return upstream_to_follow(state.cluster, state.settings)


def _current_stream(
    state: TakeoverState, status: PostgresStatus
) -> StreamSource | None:
    receiver = status.receiver
    if receiver is None or status.replication_state != "streaming":
        return state.streamed
    sender = receiver.sender_host, str(receiver.sender_port)
    for member in state.cluster.members if state.cluster else ():
        host, port = host_and_port(member.conn_url or "")
        if (host.strip("[]"), port) == sender:
            return StreamSource(member.name, status.timeline)
    return None


def _apply_phase(state: TakeoverState, phase: Phase) -> TakeoverState:
    """Discard the recorded WAL end and stream if the data directory is being replaced."""
    if phase not in DATA_REPLACING_PHASES:
        return state
    promise = state.promise and replace(state.promise, end=None)
    return replace(state, promise=promise, streamed=None)


DATA_REPLACING_PHASES: tuple[Phase, ...] = (
    "absent",
    "removing",
    "cloning",
    "rewinding",
    "bootstrapping",
    "upgrading",
)


def _add_vote(state: TakeoverState, vote: TakeoverVote) -> tuple[TakeoverVote, ...]:
    """Return the latest vote of each current cluster member, including `vote`."""
    members = state.cluster.members if state.cluster else ()
    present = {member.name for member in members}
    kept = [old for old in state.stances if old.member != vote.member]
    return tuple(
        sorted(
            (one for one in (*kept, vote) if one.member in present),
            key=lambda one: one.member,
        )
    )


def _update_promise(state: TakeoverState, message: Message) -> TakeoverState:
    promise = state.promise
    match message:
        case PromiseFound(leader=leader, revision=revision, lsn=lsn):
            found = ReplicationPromise(
                leader, revision, lsn or None, is_abandoned=not lsn
            )
            return replace(state, promise=found)
        case ReceivingStopped(revision=revision, lsn=lsn):
            if promise is None or promise.revision != revision:
                return state
            return replace(state, promise=replace(promise, end=lsn))
        case ReceivingGoesOn(revision=revision):
            if promise is None or promise.revision != revision:
                return state
            return replace(state, promise=None, refused=revision, ask_again_at=None)
        case _:
            return state


def _track_backlog(
    backlog: ReplayBacklog | None, status: PostgresStatus, now: Instant
) -> ReplayBacklog | None:
    received, replayed = status.received_lsn, status.replayed_lsn
    if (
        not status.is_standby
        or not received
        or not replayed
        or received - replayed < MIN_BACKLOG
    ):
        return None
    if backlog is None or replayed >= backlog.lsn:
        # Replay that took this long for the last backlog will probably do so again.
        was_overdue = backlog is not None and backlog.is_overdue
        return ReplayBacklog(received, now, was_overdue)
    return replace(
        backlog, is_overdue=backlog.is_overdue or now - backlog.since > MAX_BACKLOG_AGE
    )
