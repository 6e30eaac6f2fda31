"""One transition of the model while it is being computed, including all of its
immediate effects.

A daemon that receives a message runs until it has to wait for an external system. Its
commands to the guard and the monitor take effect immediately. Its commands to the DCS
and PostgreSQL are queued for later transitions.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from math import ceil
from typing import Any

from regnal.actors.shared.authority import Authority
from regnal.bridges.dcs.key_commands import WriteCommand
from regnal.messages.base import JsonText, MemberName, Message, kind_of
from regnal.messages.cluster import StoreAnswered, StoreUnreachable
from regnal.messages.daemon import ExitDaemon, ShutdownCompleted
from regnal.messages.dcs_cache import ClusterRecalled, KeepClusterMemory
from regnal.messages.dcs_commands import DeleteSync, ReadCluster, WriteSync
from regnal.messages.fencing import ArmGuard, DisarmGuard, GuardArmed
from regnal.messages.lease import LeaseCommand
from regnal.messages.postgres import (
    CancelOperation,
    ObservePostgres,
    OperationCancelled,
    PostgresObserved,
    PostmasterExited,
    ReplicationEnded,
    SetSynchronousStandbys,
)
from regnal.messages.probes import AskFailsafe, ProbePeers
from regnal.messages.settings import (
    ApplyDynamicConfiguration,
    ConfigurationApplied,
    Settings,
)
from regnal.messages.takeover import (
    BeatsBegun,
    IgnoreBeats,
    LeaderEnded,
    ListenForLeader,
    PromiseFound,
    ReceiveAgain,
    SendBeats,
    StandbysHeard,
    StopBeats,
    StopReceiving,
    TellStance,
)
from regnal.replay.fakes.command_results import build_standbys_outcome
from regnal.replay.fakes.configuration import count_edits
from regnal.replay.fakes.dcs import DCSCommand
from regnal.replay.fakes.invariants import (
    find_configuration_violation,
    find_confirmation_violation,
    is_fenced_again,
)
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.fakes.postgres import build_control_data, is_acknowledged
from tests.model_checker.canonical import NOW, Token, TokenTable
from tests.model_checker.daemon import DaemonResult, DaemonTransitions
from tests.model_checker.daemon_events import (
    DaemonEvent,
    DaemonExits,
    DaemonReceives,
    DaemonStarts,
)
from tests.model_checker.dcs import ATOMIC_WRITES, DCSTransitions, age_session
from tests.model_checker.heartbeats import (
    HeartbeatListener,
    end_heartbeats,
    must_stop_postgres,
    start_heartbeats,
)
from tests.model_checker.postgres import (
    ModelServer,
    has_diverged,
    observe_status,
    reload_standby_names,
    stop_server,
)
from tests.model_checker.postgres_commands import OPERATIONS
from tests.model_checker.state import (
    ModelHost,
    ModelState,
    PendingOperation,
    PendingProbe,
    PendingRequest,
)


@dataclass(slots=True)
class ModelContext:
    """The configuration and caches that all states of an exploration share."""

    names: tuple[str, ...]
    settings_of: Callable[[MemberName, JsonText | None], Settings]
    tokens: TokenTable
    daemons: DaemonTransitions
    dcs_transitions: DCSTransitions
    fences_in_time: bool = True
    """True if the old primary is stopped before its standbys take over (see
    `ModelBounds.fences_in_time`).
    """

    on_events: Callable[[Sequence[DaemonEvent]], None] | None = None
    """Optional callback that receives the daemon events of each completed transition."""

    @property
    def is_synchronous(self) -> bool:
        return self.settings_of(self.names[0], None).is_synchronous


class PendingTransition:
    """A mutable copy of a state, to which one transition is applied."""

    def __init__(self, context: ModelContext, state: ModelState) -> None:
        self.context = context
        self.state = state
        self.hosts = list(state.hosts)
        self.dcs = state.dcs
        self._draining: set[int] = set()
        self._commands: deque[tuple[int, Token[Message]]] = deque()
        """Commands that have been issued but not executed. An immediate response can
        cause further commands; as in a real daemon, these are queued behind the earlier
        ones.
        """

        self.rules: list[tuple[int, str, str]] = []
        """Member index, actor and rule name of each decision in this transition."""

        self.daemon_events: list[DaemonEvent] = []
        """The daemon events of this transition."""

        self.violation: str | None = None
        """Description of the invariant that this transition violates, or None."""

    def finish(self) -> ModelState:
        """Apply the automatic consequences of the transition, and return the resulting
        state.
        """
        if self.context.on_events is not None:
            self.context.on_events(self.daemon_events)
        self._end_streams()
        self._acknowledge()
        self._receive_heartbeats()
        self._clear_stale_promises()
        self._update_unfenced()
        self._update_drill()
        return self.state._replace(hosts=tuple(self.hosts), dcs=self.dcs)

    @property
    def keys(self) -> ClusterKeys:
        return self.dcs.value

    def change(self, index: int, **fields: Any) -> ModelHost:
        host = self.hosts[index] = self.hosts[index]._replace(**fields)
        return host

    def set_server(self, index: int, server: ModelServer) -> None:
        self.change(index, server=server)

    def settings_of(self, index: int) -> Settings:
        name, host = self.context.names[index], self.hosts[index]
        return self.context.settings_of(name, host.saved_config)

    def authority_of(self, index: int) -> Authority | None:
        daemon = self.hosts[index].daemon
        return daemon.value.facts.authority(NOW) if daemon else None

    def index_of(self, name: str | None) -> int | None:
        names = self.context.names
        return names.index(name) if name in names else None

    def can_reach(self, one: int, other: int) -> bool:
        return (min(one, other), max(one, other)) not in self.state.cut

    def record_violation(self, violation: str) -> None:
        if self.violation is None:
            self.violation = violation

    def deliver(self, index: int, message: Message) -> None:
        """Deliver a message from a bridge to the member's daemon, if the daemon is
        running.
        """
        daemon = self.hosts[index].daemon
        if daemon is not None:
            self.daemon_events.append(DaemonReceives(index, message))
            token: Token[Message] = self.context.tokens.intern(message)
            self.apply_result(index, self.context.daemons.dispatch(daemon, token))

    def apply_result(self, index: int, result: DaemonResult) -> None:
        """Store the daemon's new state, and execute the commands that it issued."""
        daemon, commands, rules = result
        self.rules += [(index, actor, rule) for actor, rule in rules]
        self.change(index, daemon=daemon)
        self._commands.extend((index, token) for token in commands)
        while self._commands:
            self._execute(*self._commands.popleft())

    def observe(self, index: int) -> None:
        """Poll the member's PostgreSQL and deliver the status to its daemon."""
        names = self.context.names
        servers = {
            name: host.server
            for name, host in zip(names, self.hosts, strict=True)
            if name != names[index]
        }
        seen = observe_status(self.hosts[index].server, names[index], servers)
        self.deliver(index, PostgresObserved(status=seen))

    def start_daemon(self, index: int) -> None:
        self.daemon_events.append(DaemonStarts(index))
        view = self.context.dcs_transitions.view(self.dcs)
        linked = self.hosts[index].linked
        self.change(
            index,
            daemon=self.context.daemons.new(self.context.names[index]),
            views=(view,) if linked else (),
            view=view if linked else None,
            is_dcs_reported_down=not linked,
        )
        self._report_settings(index)
        if (saved := self.hosts[index].saved_view) is not None:
            self.deliver(index, ClusterRecalled(view=saved.value))
        promise = self.hosts[index].server.promise
        if promise is not None:
            self.deliver(index, PromiseFound(**promise._asdict()))
        self.observe(index)
        if not linked:
            self.deliver(index, _build_unreachable())

    def _report_settings(self, index: int) -> None:
        applied = ConfigurationApplied(
            settings=self.settings_of(index),
            document="{}",
            postgres_changed=False,
            dynamic=self.hosts[index].saved_config,
        )
        self.deliver(index, applied)

    def _apply_configuration(self, index: int, document: JsonText) -> None:
        edits, known = (
            count_edits(document),
            count_edits(self.hosts[index].saved_config),
        )
        if edits < known:
            name, granted = self.context.names[index], self.authority_of(index)
            if violation := find_configuration_violation(name, granted):
                self.record_violation(violation)
        if edits or known:
            self.change(index, saved_config=document)
            if self.settings_of(index).paused:
                self.change(index, is_unfenced=True, was_paused=True)
            self._report_settings(index)

    def stop_daemon(self, index: int) -> None:
        """Terminate the member's daemon, and discard its queues and all messages in
        flight to it.
        """
        self.daemon_events.append(DaemonExits(index))
        self.end_session(index, with_daemon=True)
        heartbeats = self.hosts[index].heartbeats
        self.change(
            index,
            heartbeats=heartbeats._replace(is_reported=False, last_report=None)
            if heartbeats
            else None,
            listener=HeartbeatListener(),
            votes=(),
            receiving=(),
            daemon=None,
            frozen=False,
            lease=(),
            sync=(),
            keys=(),
            operations=(),
            views=(),
            view=None,
            watch_held=False,
            events=(),
            late_exit=None,
            probe=None,
            is_dcs_reported_down=False,
        )

    def end_session(self, index: int, *, with_daemon: bool) -> None:
        """Close the member's DCS session. Its delayed requests are rejected if a later
        session holds the leader key.
        """
        lock = self.keys.lock
        if lock is not None and lock.owner == self.context.names[index]:
            session = age_session(lock.session, with_daemon=with_daemon)
            self.change_keys(lock=lock._replace(session=session))
        strays = tuple(
            stray._replace(session=age_session(stray.session, with_daemon=with_daemon))
            if stray.member == index
            else stray
            for stray in self.state.strays
        )
        self.state = self.state._replace(strays=strays)

    def report_dcs_reachable(self, index: int) -> None:
        """Notify the daemon that the DCS responds again, if it was reported as
        unreachable.
        """
        if self.hosts[index].is_dcs_reported_down:
            self.change(index, is_dcs_reported_down=False)
            self.deliver(index, StoreAnswered())

    def report_dcs_unreachable(self, index: int) -> None:
        if not self.hosts[index].is_dcs_reported_down:
            self.change(index, is_dcs_reported_down=True)
            self.deliver(index, _build_unreachable())

    def crash(self, index: int) -> None:
        """Crash the member's postmaster. The monitor detects the exit immediately."""
        host = self.hosts[index]
        if host.server.phase == "down":
            return
        self.set_server(index, stop_server(host.server, cleanly=False))
        self.queue_event(index, self._build_exit_message(index, expected=False))

    def queue_event(self, index: int, message: Message) -> None:
        host = self.hosts[index]
        if host.daemon is not None:
            token = self.context.tokens.intern(message)
            self.change(index, events=(*host.events, token))

    def deliver_late_exit(self, index: int, ended: Token[Message]) -> None:
        """Deliver a delayed report of a postmaster exit, after later events have
        already been reported.
        """
        self.change(index, late_exit=None)
        self.deliver(index, ended.value)
        self.observe(index)

    def _build_exit_message(self, index: int, *, expected: bool) -> Message:
        return PostmasterExited(
            pid=self.hosts[index].server.pid,
            exit_status=None,
            signal=9,
            expected=expected,
            control=build_control_data(self.hosts[index].server),
        )

    def send_final_notice(self, index: int) -> None:
        """Send the guard's final notice, that PostgreSQL has stopped, to every standby
        that its heartbeats reach.
        """
        heartbeats = self.hosts[index].heartbeats
        revision = heartbeats.command.value.revision if heartbeats else None
        if heartbeats is None or revision is None or heartbeats.has_ended:
            return
        ended = LeaderEnded(leader=self.context.names[index], revision=revision)
        for standby, host in enumerate(self.hosts):
            listener, is_addressed = host.listener, host.listener.revision == revision
            if (
                is_addressed
                and not listener.is_silent
                and self.receives_heartbeats(standby, index)
            ):
                self.change(standby, listener=listener._replace(is_silent=True))
                self.queue_event(standby, ended)
        self.change(index, heartbeats=end_heartbeats(heartbeats))

    def change_keys(self, **fields: Any) -> None:
        """Replace the given DCS keys directly, as an expiry or an external client does."""
        self.install_keys(self.context.tokens.intern(self.keys._replace(**fields)))

    def install_keys(self, dcs: Token[ClusterKeys]) -> None:
        """Install new DCS keys, and queue the new snapshot for every running daemon's
        watch.
        """
        view = self.context.dcs_transitions.view
        before, self.dcs = view(self.dcs), dcs
        token = view(dcs)
        if before is token:
            return
        for index, host in enumerate(self.hosts):
            if host.daemon is not None and host.view is not token:
                self.change(index, views=(*host.views[:1], token), view=token)

    def drain_key_requests(self, index: int) -> None:
        """Execute the member's oldest pending DCS requests, as long as they are of a
        kind that completes atomically (see `ATOMIC_WRITES`).
        """
        if index in self._draining:
            return
        self._draining.add(index)
        while self._execute_next_key_request(index):
            pass
        self._draining.discard(index)

    def _execute_next_key_request(self, index: int) -> bool:
        host = self.hosts[index]
        if not host.keys or not host.linked or host.frozen:
            return False
        request = host.keys[0]
        if not isinstance(request.command.value, ATOMIC_WRITES) or request.held:
            return False
        self.change(index, keys=host.keys[1:])
        dcs, outcome = self.context.dcs_transitions.execute(self.dcs, request.command)
        self.install_keys(dcs)
        self.report_dcs_reachable(index)
        self.deliver(index, outcome)
        return True

    def _execute(self, index: int, token: Token[Message]) -> None:
        host, command = self.hosts[index], token.value
        if host.daemon is None:
            return
        match command:
            case ArmGuard():
                self._arm(index, command)
            case DisarmGuard():
                self.change(index, guard=None)
            case ObservePostgres():
                self.observe(index)
            case ReadCluster():
                self._read(index)
            case ApplyDynamicConfiguration(document=document):
                self._apply_configuration(index, document)
            case KeepClusterMemory(view=view):
                self.change(index, saved_view=self.context.tokens.intern(view))
            case ProbePeers() | AskFailsafe():
                self._probe(index, token, command)
            case SetSynchronousStandbys():
                self._set_standbys(index, command)
            case CancelOperation():
                self._cancel(index)
            case SendBeats(binding=binding):
                self.change(index, heartbeats=start_heartbeats(token, host.heartbeats))  # type: ignore[arg-type]
                self.deliver(index, BeatsBegun(binding=binding))
            case StopBeats():
                self.send_final_notice(index)
                self.change(index, heartbeats=None)
                self.deliver(index, StandbysHeard(heard="few", write_until=None))
            case ListenForLeader():
                self.change(index, listener=HeartbeatListener(listening=token))  # type: ignore[arg-type]
            case IgnoreBeats():
                self.change(index, listener=HeartbeatListener())
            case TellStance():
                listener = host.listener._replace(vote_command=token)  # type: ignore[arg-type]
                self.change(index, listener=listener)
            case StopReceiving() | ReceiveAgain():
                waiting = (*host.receiving, PendingOperation(token))  # type: ignore[arg-type]
                self.change(index, receiving=waiting)
            case ExitDaemon() | ShutdownCompleted():
                self.stop_daemon(index)
            case _ if isinstance(command, LeaseCommand):
                self.change(index, lease=(*host.lease, self._build_request(command)))
            case WriteSync() | DeleteSync():
                self.change(index, sync=(*host.sync, self._build_request(command)))
            case _ if isinstance(command, WriteCommand):
                self.change(index, keys=(*host.keys, self._build_request(command)))
                self.drain_key_requests(index)
            case _ if isinstance(command, OPERATIONS):
                operation = PendingOperation(token)  # type: ignore[arg-type]
                self.change(index, operations=(*host.operations, operation))

    def _arm(self, index: int, command: ArmGuard) -> None:
        before = self.hosts[index].guard
        if before is None or not command.unless_armed:
            self.change(index, guard=max(0, ceil(command.deadline - NOW)))
        if before is None:
            self.deliver(index, GuardArmed(guard_pid=1))

    def _build_request(self, command: DCSCommand) -> PendingRequest:
        deadline = command.deadline
        timeless = command.model_copy(update={"deadline": NOW})
        return PendingRequest(
            command=self.context.tokens.intern(timeless),
            age=0,
            expires_in=max(1, ceil(deadline - NOW)),
        )

    def _read(self, index: int) -> None:
        if self.hosts[index].linked:
            view = self.context.dcs_transitions.view(self.dcs)
            self.change(index, views=(*self.hosts[index].views[:1], view), view=view)

    def _probe(
        self, index: int, token: Token[Message], command: ProbePeers | AskFailsafe
    ) -> None:
        targets = [self.index_of(target.name) for target in command.targets]
        all_reachable = all(
            target is not None
            and self.can_reach(index, target)
            and not self.hosts[target].frozen
            for target in targets
        )
        due_in = 0 if all_reachable else ceil(command.timeout)
        self.change(index, probe=PendingProbe(token, 0, due_in))  # type: ignore[arg-type]

    def _set_standbys(self, index: int, command: SetSynchronousStandbys) -> None:
        """Set `synchronous_standby_names` on the member's server.

        Commits start or stop waiting only when the checkpointer reloads the value,
        which is a separate transition. Before a promotion, the command waits for that
        reload.
        """
        server = self.hosts[index].server
        if server.phase != "up":
            return
        server = server._replace(synchronous_standby_names=command.value)
        self.set_server(
            index, reload_standby_names(server) if command.before_promotion else server
        )
        self.deliver(index, build_standbys_outcome(command, self.hosts[index].server))
        self.observe(index)

    def _cancel(self, index: int) -> None:
        """Cancel the current operation. PostgreSQL still completes a command that was
        already issued.
        """
        operations = self.hosts[index].operations
        if not operations:
            return
        self.change(index, operations=operations[1:])
        kind = kind_of(type(operations[0].command.value))
        self.deliver(index, OperationCancelled(command=kind))
        self.observe(index)

    def _end_streams(self) -> None:
        """Close each replication connection whose source is down or unreachable, or
        whose divergence status has changed.
        """
        for index, host in enumerate(self.hosts):
            server = host.server
            if not server.streaming and not server.is_reporting:
                continue
            source = self.index_of(server.upstream)
            if (
                server.phase == "up"
                and source is not None
                and self.hosts[source].server.phase == "up"
                and self.can_reach(index, source)
                and has_diverged(server, self.hosts[source].server)
                == server.is_reporting
            ):
                continue
            self.set_server(index, server._replace(streaming=False, is_reporting=False))
            if server.phase == "up" and server.streaming:
                self.queue_event(index, ReplicationEnded(received_lsn=server.lsn))

    def _receive_heartbeats(self) -> None:
        """Reset the heartbeat age of every standby that currently receives and
        acknowledges heartbeats.
        """
        for leader, host in enumerate(self.hosts):
            if host.heartbeats is None:
                continue
            acks = []
            for one in host.heartbeats.acks:
                standby = self.index_of(one.name)
                assert standby is not None
                if self.receives_heartbeats(standby, leader):
                    listener = self.hosts[standby].listener
                    if not listener.is_silent:
                        self.change(standby, listener=listener._replace(silent_for=0))
                    age = one.age if listener.is_silent else 0
                    one = one._replace(age=age, has_timed_out=listener.is_silent)
                acks.append(one)
            if tuple(acks) != host.heartbeats.acks:
                last_report = host.heartbeats.last_report
                if last_report is not None and last_report[1]:
                    last_report = None  # the write deadline has moved; report it again
                heartbeats = host.heartbeats._replace(
                    acks=tuple(acks), last_report=last_report
                )
                self.change(leader, heartbeats=heartbeats)

    def receives_heartbeats(self, standby: int, leader: int) -> bool:
        """Return True if the leader's heartbeats reach the standby's daemon and are
        acknowledged.
        """
        host, heartbeats = self.hosts[standby], self.hosts[leader].heartbeats
        return (
            heartbeats is not None
            and not heartbeats.are_lost
            and not must_stop_postgres(heartbeats)
            and host.daemon is not None
            and not host.frozen
            and host.listener.leader == self.context.names[leader]
            and any(one.name == self.context.names[standby] for one in heartbeats.acks)
            and self.can_reach(standby, leader)
        )

    def responding_standbys(self, leader: int) -> frozenset[MemberName]:
        """Return the standbys that acknowledge each of the leader's heartbeats without
        delay.
        """
        return frozenset(
            name
            for standby, name in enumerate(self.context.names)
            if not self.hosts[standby].listener.is_silent
            and self.receives_heartbeats(standby, leader)
        )

    def _clear_stale_promises(self) -> None:
        """Clear the standbys' promises to receive no WAL that were made for a different
        revision of the `sync` key.
        """
        revision = self.keys.revision_of("sync")
        for index, host in enumerate(self.hosts):
            if (
                host.promised_revision is not None
                and host.promised_revision != revision
            ):
                self.change(index, promised_revision=None)

    def _update_unfenced(self) -> None:
        for index, host in enumerate(self.hosts):
            if not host.is_unfenced or self.settings_of(index).paused:
                continue
            server, name = host.server, self.context.names[index]
            may_write = server.running and (
                server.role == "primary" or server.promoting
            )
            is_guarded = host.guard is not None and host.lease_left > 0
            is_fenced = is_fenced_again(
                name, self.keys, self.authority_of(index), is_guarded=is_guarded
            )
            if not may_write or is_fenced:
                self.change(index, is_unfenced=False, was_paused=False)

    def _update_drill(self) -> None:
        drill = self.state.drill
        if drill is None or drill.daemon is None:
            return
        present = {self.keys.holder, *(key.name for key in self.keys.members)}
        if self.hosts[-1].daemon is None:
            drill = drill._replace(daemon=None)
        elif present.isdisjoint(self.context.names[:-1]):
            drill = drill._replace(daemon="alone")
        self.state = self.state._replace(drill=drill)

    def _acknowledge(self) -> None:
        """Acknowledge each waiting row that the required standbys have confirmed."""
        if not self.state.waiting:
            return
        still_waiting, acknowledged = [], list(self.state.acknowledged)
        for row, writer in self.state.waiting:
            server = self.hosts[writer].server
            if not server.accepts_writes or row not in server.rows:
                continue  # the client never learns the outcome
            is_safe = self._is_safe(row, writer)
            if is_safe or server.end_of(row) <= server.confirmed_lsn:
                acknowledged.append(row)
                name = self.context.names[writer]
                if violation := find_confirmation_violation(
                    name, row, is_replicated=is_safe
                ):
                    self.record_violation(violation)
            else:
                still_waiting.append((row, writer))
        self.state = self.state._replace(
            waiting=tuple(still_waiting), acknowledged=tuple(sorted(acknowledged))
        )

    def _is_safe(self, row: int, writer: int) -> bool:
        standbys = {
            name: row in host.server.rows
            for name, host in zip(self.context.names, self.hosts, strict=True)
            if host.server.streaming
            and host.server.upstream == self.context.names[writer]
        }
        return is_acknowledged(self.hosts[writer].server, standbys)


def _build_unreachable() -> Message:
    return StoreUnreachable(error="no response", unanswered_for=0.0)
