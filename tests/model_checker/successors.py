"""The transitions (moves) that are enabled in a state of the model.

A transition is *prompt* if it must occur before time advances, such as a response in
flight or a timer that is due. Their orders are explored as far as the bounds allow. An
event that a fault has delayed can occur at any later time, or never.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from math import ceil
from typing import Any

from regnal.actors.step import ActorDefinition
from regnal.messages.base import Command, Message, kind_of
from regnal.messages.cluster import ClusterObserved
from regnal.messages.lease import (
    HandOverLeader,
    LeaderAcquired,
    LeaderRenewed,
    ReleaseLeader,
)
from regnal.messages.postgres import (
    PrePromoteEnded,
    PromotePostgres,
    RunPrePromote,
    StartPostgres,
    StopPostgres,
)
from regnal.messages.reasons import because
from regnal.messages.timers import TimerFired
from regnal.replay.fakes.command_results import (
    NOT_VERIFIED,
    build_failure,
    get_source_host,
    is_upstream_withheld,
)
from regnal.replay.fakes.dcs import DCSCommand, build_unconfirmed
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.fakes.postgres import (
    compute_confirmed_lsn,
    reports_from_old_timeline,
)
from regnal.replay.fakes.postgres_transitions import after_follow
from tests.model_checker.bounds import ModelBounds
from tests.model_checker.canonical import NOW, Token, TokenTable
from tests.model_checker.daemon import MODELED_ACTORS, DaemonTransitions
from tests.model_checker.daemon_events import (
    DaemonHandlesNext,
    DaemonReceives,
    TimeAdvances,
)
from tests.model_checker.dcs import ATOMIC_WRITES, DCSTransitions
from tests.model_checker.drill_return import generate_returns
from tests.model_checker.faults import (
    generate_admin_requests,
    generate_faults,
    generate_repairs,
)
from tests.model_checker.heartbeats import advance_heartbeats
from tests.model_checker.invariants import (
    verify_data,
    verify_fencing,
    verify_guards,
    verify_promotion,
    verify_release,
    verify_replication_fence,
    verify_start,
    verify_takeover,
)
from tests.model_checker.peers import answer_probe
from tests.model_checker.postgres import (
    DRILL_ROW,
    ModelServer,
    connected_to,
    finish_startup,
    has_diverged,
    promote,
    reload_standby_names,
    shutdown_record,
)
from tests.model_checker.postgres_commands import (
    TWO_PHASE_COMMANDS,
    execute_command,
    is_promotion_lost,
    issue_command,
    poll_outcome,
)
from tests.model_checker.state import (
    ModelHost,
    ModelState,
    Move,
    PendingRequest,
    StrayRequest,
)
from tests.model_checker.takeover_moves import (
    generate_late_takeover_moves,
    generate_takeover_moves,
    takeover_deadlines,
)
from tests.model_checker.transition import (
    ModelContext,
    PendingTransition,
)

Successor = tuple[Move, PendingTransition]


class Model:
    """The transition relation of the model. It holds no cluster state itself."""

    def __init__(
        self,
        bounds: ModelBounds,
        actors: Sequence[ActorDefinition[Any]] = MODELED_ACTORS,
    ) -> None:
        tokens = TokenTable()
        self.bounds = bounds
        self.context = ModelContext(
            names=bounds.names,
            settings_of=cache(bounds.settings_of),
            tokens=tokens,
            fences_in_time=bounds.fences_in_time,
            dcs_transitions=DCSTransitions(tokens),
            daemons=DaemonTransitions(tokens, actors, interleaved=bounds.interleaved),
        )

    def empty(self) -> ModelState:
        """Return the state in which no cluster exists and every daemon has just
        started.
        """
        hosts = tuple(ModelHost(ModelServer()) for _ in self.bounds.names)
        transition = PendingTransition(
            self.context, ModelState(hosts, self.context.tokens.intern(ClusterKeys()))
        )
        for index in range(self.bounds.members):
            transition.start_daemon(index)
        return transition.finish()

    def moves(self, state: ModelState) -> Iterator[Successor]:
        """Yield every transition that is enabled in `state`."""
        is_idle = True
        for move, transition in self._ordered_moves(state):
            is_idle = False
            yield move, transition
        yield from self.late_moves(state)
        if is_idle:
            advanced = self.advance_time(state)
            if advanced is not None:
                yield advanced
        yield from generate_faults(self.context, self.bounds, state)
        yield from self._repairs(state, is_idle=is_idle)
        yield from generate_returns(self.context, state)
        yield from generate_admin_requests(self.context, self.bounds, state)
        yield from self._write_moves(state)

    def _repairs(self, state: ModelState, *, is_idle: bool) -> Iterator[Successor]:
        """Yield the possible repairs. A repair uses up one reordering unless `is_idle` is
        True, meaning that no prompt transition is pending.
        """
        left = state
        if not is_idle and state.reorderings is not None:
            if state.reorderings == 0:
                return
            left = state._replace(reorderings=state.reorderings - 1)
        yield from generate_repairs(self.context, left, self.bounds.repairs)

    def _ordered_moves(self, state: ModelState) -> Iterator[Successor]:
        """Yield the default prompt transition, and the other prompt transitions if the
        reordering budget allows.
        """
        moves = self.prompt_moves(state)
        if state.reorderings is None:
            yield from moves
            return
        first = next(moves, None)
        if first is None:
            return
        yield first
        if state.reorderings > 0:
            left = state._replace(reorderings=state.reorderings - 1)
            moves = self.prompt_moves(left)
            next(moves)
            yield from moves

    def prompt_moves(self, state: ModelState) -> Iterator[Successor]:
        """Yield the transitions that must occur before time advances, in their default
        order.
        """
        for index, host in enumerate(state.hosts):
            for queue, request in host.oldest_requests():
                if not request.held:
                    yield from self._request_moves(state, index, queue, request)
            yield from self._timeout_moves(state, index)
            if not (host.operations and host.operations[0].held):
                yield from self._postgres_moves(state, index)
            if not host.stream_held:
                yield from self._stream_moves(state, index)
            yield from self._bridge_moves(state, index)
            yield from self._guard_moves(state, index)
            yield from self._checkpointer_moves(state, index)
            yield from generate_takeover_moves(self.context, state, index)
        yield from self._expiry_moves(state)

    def late_moves(self, state: ModelState) -> Iterator[Successor]:
        """Yield the transitions that a fault has delayed, which can occur now or later."""
        for index, host in enumerate(state.hosts):
            for queue, request in host.oldest_requests():
                if request.held:
                    yield from self._request_moves(state, index, queue, request)
            if host.operations and host.operations[0].held:
                yield from self._postgres_moves(state, index)
            if host.stream_held:
                yield from self._stream_moves(state, index)
            yield from self._report_position(state, index)
            if host.watch_held and host.views:
                yield from self._watch_moves(state, index)
            yield from generate_late_takeover_moves(self.context, state, index)
            if host.server.promotes_late:
                yield self._promotion_move(state, index)
            if host.server.is_unread and host.daemon is not None and not host.frozen:
                transition = PendingTransition(self.context, state)
                transition.set_server(index, host.server._replace(is_unread=False))
                transition.observe(index)
                yield Move("the monitor finds the end of the WAL", index), transition
            if host.late_exit is not None and not host.frozen:
                transition = PendingTransition(self.context, state)
                transition.deliver_late_exit(index, host.late_exit)
                yield Move("a postmaster exit is reported late", index), transition
        for number, stray in enumerate(state.strays):
            yield self._stray_move(state, number, stray)

    def _request_moves(
        self, state: ModelState, index: int, queue: str, request: PendingRequest
    ) -> Iterator[Successor]:
        host = state.hosts[index]
        command = request.command.value
        if not host.linked:
            return
        kind = kind_of(type(command))
        if isinstance(command, ATOMIC_WRITES):
            if request.held or not host.frozen:
                transition = PendingTransition(self.context, state)
                transition.change(
                    index, keys=(request._replace(held=False), *host.keys[1:])
                )
                transition.drain_key_requests(index)
                if transition.hosts[index].keys[:1] != host.keys[:1]:
                    yield Move("the DCS responds to", index, kind), transition
            return
        if request.response is None:
            transition = PendingTransition(self.context, state)
            response = self._apply_request(transition, index, request)
            first = request._replace(response=self.context.tokens.intern(response))
            requests = getattr(transition.hosts[index], queue)
            transition.change(index, **{queue: (first, *requests[1:])})
            yield Move("the DCS executes", index, kind), transition
        elif not host.frozen and host.daemon is not None:
            transition = PendingTransition(self.context, state)
            self._pop_request(transition, index, queue)
            transition.report_dcs_reachable(index)
            transition.deliver(index, _response_if_valid(command, request))
            transition.drain_key_requests(index)
            yield Move("the DCS responds to", index, kind), transition

    def _apply_request(
        self, transition: PendingTransition, index: int, request: PendingRequest
    ) -> Message:
        command = request.command
        verify_release(transition, index, command.value)
        dcs, response = self.context.dcs_transitions.execute(
            transition.dcs, command, request.age
        )
        verify_takeover(transition, command.value, response)
        transition.install_keys(dcs)
        if isinstance(response, LeaderAcquired | LeaderRenewed):
            left = int(response.valid_until - NOW)
            known = transition.hosts[index].lease_left
            transition.change(index, lease_left=max(known, left))
            transition.state = transition.state._replace(founded=True)
        return response

    def _pop_request(
        self, transition: PendingTransition, index: int, queue: str
    ) -> None:
        transition.change(index, **{queue: getattr(transition.hosts[index], queue)[1:]})

    def _timeout_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        """Yield a timeout for each DCS request that is past its deadline. The daemon
        does not learn the request's outcome.
        """
        host = state.hosts[index]
        if host.frozen or host.daemon is None:
            return
        for queue, request in host.oldest_requests():
            if request.expires_in > 0:
                continue
            transition = PendingTransition(self.context, state)
            self._pop_request(transition, index, queue)
            if request.held and request.response is None:
                stray = StrayRequest(index, request.command)
                transition.state = state._replace(strays=(*state.strays, stray))
            command = request.command.value
            if isinstance(command, ReleaseLeader | HandOverLeader):
                # The daemon does not know whether it released the lease, so it opens a
                # new session.
                transition.end_session(index, with_daemon=False)
            transition.report_dcs_unreachable(index)
            transition.deliver(index, build_unconfirmed(command))
            transition.drain_key_requests(index)
            kind = kind_of(type(command))
            yield Move("times out waiting for the DCS on", index, kind), transition

    def _stray_move(
        self, state: ModelState, number: int, stray: StrayRequest
    ) -> Successor:
        strays = (*state.strays[:number], *state.strays[number + 1 :])
        transition = PendingTransition(self.context, state._replace(strays=strays))
        command = stray.command.value
        # No daemon receives the response, so it grants no lease time.
        dcs, response = self.context.dcs_transitions.execute(
            transition.dcs, stray.command, session=stray.session
        )
        verify_takeover(transition, command, response)
        transition.install_keys(dcs)
        kind = kind_of(type(command))
        return Move(
            "the DCS executes a timed-out request", stray.member, kind
        ), transition

    def _expiry_moves(self, state: ModelState) -> Iterator[Successor]:
        keys = state.keys
        if keys.lock is not None and keys.lock.ends_at <= NOW:
            transition = PendingTransition(self.context, state)
            transition.change_keys(lock=None)
            yield (
                Move("the lease expires", transition.index_of(keys.lock.name)),
                transition,
            )
        for key in keys.members:
            if key.ends_at <= NOW:
                transition = PendingTransition(self.context, state)
                left = tuple(other for other in keys.members if other is not key)
                transition.change_keys(members=left)
                yield (
                    Move("the member key expires", transition.index_of(key.name)),
                    transition,
                )

    def _postgres_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        host = state.hosts[index]
        if host.server.phase == "starting":
            transition = PendingTransition(self.context, state)
            transition.set_server(index, finish_startup(host.server))
            yield (
                Move("PostgreSQL accepts connections", index, host.server.role),
                transition,
            )
        if host.server.promoting and not host.server.promotes_late:
            yield self._promotion_move(state, index)
        if not host.operations or host.frozen or host.daemon is None:
            return
        command = host.operations[0].command.value
        kind = kind_of(type(command))
        transition = PendingTransition(self.context, state)
        if host.operations[0].is_issued:
            response = poll_outcome(host.server, command)
            if response is not None:
                self._complete(transition, index, response)
                yield Move("the PostgreSQL bridge completes", index, kind), transition
            elif is_promotion_lost(host.server, command):
                self._issue(transition, index, command)
                yield Move("the PostgreSQL bridge issues", index, kind), transition
        elif isinstance(command, TWO_PHASE_COMMANDS):
            self._issue(transition, index, command)
            yield Move("the PostgreSQL bridge issues", index, kind), transition
        else:
            self._execute(transition, index, command)
            yield Move("the PostgreSQL bridge executes", index, kind), transition

    def _promotion_move(self, state: ModelState, index: int) -> Successor:
        transition = PendingTransition(self.context, state)
        transition.set_server(index, promote(state.hosts[index].server, index))
        return Move("PostgreSQL accepts writes", index), transition

    def _checkpointer_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        server = state.hosts[index].server
        if server.phase == "up" and reload_standby_names(server) != server:
            transition = PendingTransition(self.context, state)
            transition.set_server(index, reload_standby_names(server))
            yield Move("the checkpointer reads the standby names", index), transition

    def _issue(
        self, transition: PendingTransition, index: int, command: Command
    ) -> None:
        host = transition.hosts[index]
        not_after = getattr(command, "not_after", None)
        if not_after is not None and not_after < NOW:
            ending = because("LEASE_ENDING", seconds=0.0)
            self._complete(transition, index, build_failure(command, ending))
            return
        server = issue_command(host.server, command)
        if server is None:
            self._complete(transition, index, build_failure(command))
            return
        match command:
            case PromotePostgres():
                verify_promotion(transition, index)
            case StartPostgres():
                verify_start(transition, index, command)
                if not host.server.running and self._is_withheld(
                    transition, index, command
                ):
                    server = server._replace(**after_follow(None))
        first = host.operations[0]._replace(is_issued=True, held=False)
        transition.change(
            index, server=server, operations=(first, *host.operations[1:])
        )

    def _execute(
        self, transition: PendingTransition, index: int, command: Command
    ) -> None:
        server = transition.hosts[index].server
        if isinstance(command, StopPostgres) and command.mode != "immediate":
            self._flush(transition, index)
            server = transition.hosts[index].server
        if server.is_open and self._is_withheld(transition, index, command):
            transition.set_server(index, server._replace(**after_follow(None)))
            self._complete(transition, index, build_failure(command, NOT_VERIFIED))
            return
        if isinstance(command, RunPrePromote):
            self._complete(transition, index, PrePromoteEnded(exit_status=1))
            return
        other = _source_of_command(transition, index, command)
        is_readable = self.bounds.is_wal_end_readable
        verify_data(transition, index, command)
        changed, response = execute_command(
            server, command, other, index, is_wal_end_readable=is_readable
        )
        transition.set_server(index, changed)
        self._complete(transition, index, response)

    def _is_withheld(
        self, transition: PendingTransition, index: int, command: Command
    ) -> bool:
        server = transition.hosts[index].server
        source = _source_of_command(transition, index, command)
        diverged = source is not None and has_diverged(server, source)
        return self.bounds.verifies_history and is_upstream_withheld(
            command, server, source, has_diverged=diverged
        )

    def _flush(self, transition: PendingTransition, index: int) -> None:
        """Write the shutdown checkpoint and send it to every streaming standby, as a
        fast shutdown does.
        """
        server = transition.hosts[index].server
        if not server.accepts_writes:
            return
        record = shutdown_record(server.timeline, index)
        server = server._replace(log=(*server.log, record))
        transition.set_server(index, server)
        name = self.context.names[index]
        for other, host in enumerate(transition.hosts):
            if host.server.streaming and host.server.upstream == name:
                transition.set_server(other, host.server._replace(log=server.log))

    def _complete(
        self, transition: PendingTransition, index: int, response: Message
    ) -> None:
        transition.change(index, operations=transition.hosts[index].operations[1:])
        transition.deliver(index, response)
        transition.observe(index)

    def _stream_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        server = state.hosts[index].server
        transition = PendingTransition(self.context, state)
        source = _source_of_wal(transition, index)
        if source is None:
            return
        other = state.hosts[source].server
        if has_diverged(server, other):
            return
        if server.streaming and server.log == other.log:
            return
        transition.change(
            index,
            server=server._replace(
                streaming=True,
                log=other.log,
                timeline=other.timeline,
                is_unread=False,
            ),
            stream_held=False,
        )
        verify_replication_fence(transition, index)
        yield Move("WAL arrives", index), transition

    def _report_position(self, state: ModelState, index: int) -> Iterator[Successor]:
        """Yield the transition in which a diverged standby connects to its upstream and
        reports its WAL position. This can happen at any time.
        """
        server = state.hosts[index].server
        if server.streaming or server.upstream is None:
            return
        transition = PendingTransition(self.context, state)
        source = _source_of_wal(transition, index)
        if source is None:
            return
        other = state.hosts[source].server
        if not (
            has_diverged(server, other) and reports_from_old_timeline(server, other)
        ):
            return
        transition.set_server(index, server._replace(is_reporting=True))
        names = self.context.names
        servers = {
            n: host.server for n, host in zip(names, transition.hosts, strict=True)
        }
        confirmed = compute_confirmed_lsn(other, connected_to(names[source], servers))
        if confirmed > other.confirmed_lsn or not server.is_reporting:
            transition.set_server(source, other._replace(confirmed_lsn=confirmed))
            yield Move("reports its position on an old timeline", index), transition

    def _guard_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        host = state.hosts[index]
        if host.guard == 0:
            transition = PendingTransition(self.context, state)
            verify_fencing(transition, index)
            transition.change(index, guard=None)
            transition.crash(index)
            transition.send_final_notice(index)
            yield Move("the guard's deadline passes", index), transition

    def _bridge_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        host = state.hosts[index]
        if host.daemon is None or host.frozen:
            return
        if host.linked and host.views and not host.watch_held:
            yield from self._watch_moves(state, index)
        for token in _first(host.events):
            transition = PendingTransition(self.context, state)
            transition.change(index, events=host.events[1:])
            transition.deliver(index, token.value)
            transition.observe(index)
            kind = kind_of(type(token.value))
            yield Move("the monitor reports", index, kind), transition
        for name, due in host.daemon.value.timers:
            if due == 0:
                transition = PendingTransition(self.context, state)
                fired = self.context.daemons.fire_timer(host.daemon, name)
                transition.daemon_events.append(
                    DaemonReceives(index, TimerFired(name=name, due_at=NOW))
                )
                transition.apply_result(index, fired)
                yield Move("a timer fires", index, name), transition
        if host.probe is not None and host.probe.due_in == 0:
            yield self._probe_move(state, index)
        for message in _first(host.daemon.value.mailbox):
            transition = PendingTransition(self.context, state)
            transition.daemon_events.append(DaemonHandlesNext(index))
            transition.apply_result(
                index, self.context.daemons.handle_next(host.daemon)
            )
            kind = kind_of(type(message))
            yield Move("its actors handle", index, kind), transition

    def _watch_moves(self, state: ModelState, index: int) -> Iterator[Successor]:
        host = state.hosts[index]
        if host.daemon is None or host.frozen or not host.linked:
            return
        transition = PendingTransition(self.context, state)
        transition.change(index, views=host.views[1:], watch_held=False)
        transition.report_dcs_reachable(index)
        transition.deliver(index, _build_observation(host.views[0]))
        leader = host.views[0].value.leader_name
        yield Move("the watch shows", index, f"leader {leader or 'none'}"), transition

    def _probe_move(self, state: ModelState, index: int) -> Successor:
        probe = state.hosts[index].probe
        assert probe is not None
        transition = PendingTransition(self.context, state)
        transition.change(index, probe=None)
        answer_probe(transition, index, probe)
        return Move("the other members respond", index), transition

    def _write_moves(self, state: ModelState) -> Iterator[Successor]:
        if state.writes == 0:
            return
        for index, host in enumerate(state.hosts):
            if not host.server.accepts_writes or DRILL_ROW in host.server.log:
                continue
            row = state.next_row
            after = state._replace(
                next_row=row + 1,
                writes=state.writes - 1,
                waiting=(*state.waiting, (row, index)),
            )
            transition = PendingTransition(self.context, after)
            server = host.server
            transition.set_server(index, server._replace(log=(*server.log, row)))
            yield Move("a client writes", index, f"row {row}"), transition

    def advance_time(self, state: ModelState) -> Successor | None:
        """Advance time to the next due event. Return None if no event is scheduled."""
        deadlines = (*_deadlines(state), *takeover_deadlines(self.context, state))
        seconds = min(deadlines, default=None)
        if seconds is None:
            return None
        transition = PendingTransition(self.context, state)
        transition.daemon_events.append(TimeAdvances(seconds))
        verify_guards(transition)
        heartbeats = [
            advance_heartbeats(
                host.heartbeats, seconds, transition.responding_standbys(index)
            )
            if host.heartbeats
            else None
            for index, host in enumerate(state.hosts)
        ]
        daemons = self.context.daemons
        for index, host in enumerate(state.hosts):
            advanced = self._advance_host(host, seconds)
            transition.hosts[index] = advanced._replace(heartbeats=heartbeats[index])
            if host.daemon is not None:
                transition.change(index, daemon=daemons.advance(host.daemon, seconds))
        transition.dcs = self.context.dcs_transitions.advance(state.dcs, seconds)
        return Move("time passes", None, f"{seconds} s"), transition

    def _advance_host(self, host: ModelHost, seconds: int) -> ModelHost:
        probe = host.probe
        return host._replace(
            guard=None if host.guard is None else max(0, host.guard - seconds),
            lease=tuple(self._advance_request(r, seconds) for r in host.lease),
            sync=tuple(self._advance_request(r, seconds) for r in host.sync),
            keys=tuple(self._advance_request(r, seconds) for r in host.keys),
            operations=tuple(
                o._replace(command=self._advance_token(o.command, seconds))
                for o in host.operations
            ),
            probe=probe._replace(
                age=probe.age + seconds, due_in=max(0, probe.due_in - seconds)
            )
            if probe
            else None,
            listener=host.listener.advance(seconds),
            lease_left=max(0, host.lease_left - seconds),
        )

    def _advance_request(self, request: PendingRequest, seconds: int) -> PendingRequest:
        return request._replace(
            age=min(request.age + seconds, 60),
            expires_in=max(0, request.expires_in - seconds),
            response=self._advance_token(request.response, seconds)
            if request.response
            else None,
        )

    def _advance_token(self, token: Token[Any], seconds: int) -> Token[Any]:
        return self.context.daemons.advance_value(token, seconds)


def _source_of_command(
    transition: PendingTransition, index: int, command: Command
) -> ModelServer | None:
    """Return the remote server that the command refers to, or None if it does not
    accept connections from this member.
    """
    source = transition.index_of(get_source_host(command))
    if source is None or not transition.can_reach(index, source):
        return None
    server = transition.hosts[source].server
    return server if server.is_open else None


def _source_of_wal(transition: PendingTransition, index: int) -> int | None:
    """Return the member that this standby's WAL receiver can connect to, if any."""
    server = transition.hosts[index].server
    source = transition.index_of(server.upstream)
    if server.phase != "up" or server.role != "standby" or source is None:
        return None
    is_reachable = transition.hosts[
        source
    ].server.phase == "up" and transition.can_reach(index, source)
    return source if is_reachable and server.may_receive else None


def _first(items: tuple[Any, ...]) -> tuple[Any, ...]:
    return items[:1]


def _build_observation(view: Token[Any]) -> Message:
    return ClusterObserved(view=view.value)


def _response_if_valid(command: DCSCommand, request: PendingRequest) -> Message:
    """Return the request's response, or an unconfirmed outcome if the granted lease
    expired while the response was in flight.
    """
    assert request.response is not None
    response = request.response.value
    if (
        isinstance(response, LeaderAcquired | LeaderRenewed)
        and response.valid_until <= NOW
    ):
        return build_unconfirmed(command)
    return response


def _deadlines(state: ModelState) -> Iterator[int]:
    """Yield the seconds until each scheduled event: timers, deadlines and key expiries."""
    for host in state.hosts:
        yield from _host_deadlines(host)
    keys = state.keys
    for key in (*keys.members, *((keys.lock,) if keys.lock else ())):
        yield ceil(key.ends_at - NOW)


def _host_deadlines(host: ModelHost) -> Iterator[int]:
    if host.guard is not None:
        yield host.guard
    if host.daemon is None or host.frozen:
        return
    for _, due in host.daemon.value.timers:
        yield due
    for _, request in host.oldest_requests():
        yield request.expires_in
    if host.probe is not None:
        yield host.probe.due_in
