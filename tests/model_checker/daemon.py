"""A member's daemon in the model, which runs the unmodified production actors.

A daemon's behavior depends only on its state and the message that it receives. The
result for each pair of state and message is therefore computed once, cached, and reused
across all interleavings of the members.
"""

from collections.abc import Sequence
from math import ceil, inf
from typing import Any, NamedTuple

from regnal.actors.configuration import CONFIGURATION
from regnal.actors.dcs_cache import DCS_CACHE
from regnal.actors.dcs_watcher.actor import DCS_WATCHER
from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.facts import Facts
from regnal.actors.member import MemberState, dispatch, initial_member
from regnal.actors.postgres_supervisor.actor import POSTGRES_SUPERVISOR
from regnal.actors.routing import RoutingTable
from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.actors.step import ActorDefinition
from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.takeover.actor import TAKEOVER
from regnal.actors.watchdog.actor import WATCHDOG
from regnal.messages.base import Command, MemberName, Message
from regnal.messages.daemon import ShutdownCompleted
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from regnal.replay.fakes.invariants import find_emission_violation
from tests.model_checker.canonical import NOW, Token, TokenTable, shift_time

MODELED_ACTORS: tuple[ActorDefinition[Any], ...] = (
    CONFIGURATION,
    ELECTION,
    POSTGRES_SUPERVISOR,
    DCS_WATCHER,
    SYNC_STANDBY_MANAGER,
    SLOT_MANAGER,
    WATCHDOG,
    TAKEOVER,
    DCS_CACHE,
)
"""The actors that determine which member accepts writes.

The others (REST, callbacks, incidents) are omitted. With the model's
settings, they do not affect the input of these actors.
"""

STAMP = HybridTime(0, 0, "model")
"""The constant timestamp of every message. Rules must not depend on it, and it must not
make states differ.
"""


class DaemonState(NamedTuple):
    """The complete state of one daemon."""

    facts: Facts
    states: tuple[Any, ...]
    """The state of each actor, in actor order."""

    mailbox: tuple[Message, ...]
    """Messages that await handling. Always empty between transitions unless the model
    is interleaved.
    """

    timers: tuple[tuple[str, int], ...]
    """Pending timers, as pairs of name and seconds until the timer fires."""

    @property
    def election(self) -> Election:
        return next(one for one in self.states if isinstance(one, Election))


COMMAND_TYPES = (Command, ShutdownCompleted)
"""The message types that leave the daemon and have an external effect."""

Commands = tuple[Token[Message], ...]
FiredRules = tuple[tuple[str, str], ...]
"""Actor and rule name of each step that emitted a non-routine message."""

DaemonResult = tuple[Token[DaemonState], Commands, FiredRules]
"""The result of handling a message: the daemon's new state, its commands, and the rules
that fired.
"""


class DaemonTransitions:
    """The transition function of daemons, with cached results."""

    def __init__(
        self,
        tokens: TokenTable,
        actors: Sequence[ActorDefinition[Any]],
        *,
        interleaved: bool,
    ) -> None:
        self._tokens = tokens
        self._routes = RoutingTable(actors)
        self._interleaved = interleaved
        self._dispatch_cache: dict[tuple[Token[DaemonState], Token[Message]], Any] = {}
        self._mailbox_cache: dict[Token[DaemonState], DaemonResult] = {}
        self._advance_cache: dict[
            tuple[Token[DaemonState], int], Token[DaemonState]
        ] = {}
        self._value_cache: dict[tuple[Token[Any], int], Token[Any]] = {}
        self.fired_rules: set[tuple[str, str]] = set()
        """Actor and rule name of every rule that has fired during the exploration."""

    def new(self, member: MemberName) -> Token[DaemonState]:
        _, facts, states = initial_member(self._routes, member)
        return self._tokens.intern(DaemonState(facts, tuple(states.values()), (), ()))

    def dispatch(
        self, daemon: Token[DaemonState], message: Token[Message]
    ) -> DaemonResult:
        """Deliver a message from a bridge, and return the daemon's new state, its
        commands and the rules that fired.
        """
        cached = self._dispatch_cache.get((daemon, message))
        if cached is None:
            cached = self._dispatch_cache[daemon, message] = self._dispatch(
                daemon.value, message.value
            )
        return cached

    def handle_next(self, daemon: Token[DaemonState]) -> DaemonResult:
        """Handle the first message in the daemon's mailbox."""
        cached = self._mailbox_cache.get(daemon)
        if cached is None:
            cached = self._mailbox_cache[daemon] = self._handle_up_to(daemon.value, 1)
        return cached

    def advance(self, daemon: Token[DaemonState], seconds: int) -> Token[DaemonState]:
        """Return the daemon's state after `seconds` have passed without any event."""
        key = daemon, seconds
        cached = self._advance_cache.get(key)
        if cached is None:
            facts, states, mailbox, timers = daemon.value
            cached = self._advance_cache[key] = self._tokens.intern(
                DaemonState(
                    shift_time(facts, seconds),
                    shift_time(states, seconds),
                    shift_time(mailbox, seconds),
                    tuple((name, max(0, due - seconds)) for name, due in timers),
                )
            )
        return cached

    def advance_value[T](self, token: Token[T], seconds: int) -> Token[T]:
        """Return a message or command with its timestamps adjusted for `seconds` having
        passed.
        """
        key = token, seconds
        cached = self._value_cache.get(key)
        if cached is None:
            cached = self._value_cache[key] = self._tokens.intern(
                shift_time(token.value, seconds)
            )
        return cached

    def fire_timer(self, daemon: Token[DaemonState], name: str) -> DaemonResult:
        """Remove the named timer and deliver its `TimerFired` message."""
        timers = daemon.value.timers
        left = tuple(timer for timer in timers if timer[0] != name)
        without = self._tokens.intern(daemon.value._replace(timers=left))
        fired: Message = TimerFired(name=name, due_at=NOW)
        return self.dispatch(without, self._tokens.intern(fired))

    def _dispatch(self, daemon: DaemonState, message: Message) -> DaemonResult:
        daemon = self._enqueue(daemon, [message])
        return self._handle_up_to(daemon, 0 if self._interleaved else inf)

    def _handle_up_to(self, daemon: DaemonState, count: float) -> DaemonResult:
        """Handle up to `count` messages from the mailbox, in the order in which they
        were emitted.
        """
        commands: list[Message] = []
        rules: list[tuple[str, str]] = []
        while daemon.mailbox and count > 0:
            count -= 1
            daemon, emitted = self._handle_first(daemon, rules)
            daemon = self._enqueue(daemon, emitted)
            commands += [one for one in emitted if isinstance(one, COMMAND_TYPES)]
        tokens = tuple(self._tokens.intern(command) for command in commands)
        return self._tokens.intern(daemon), tokens, tuple(rules)

    def _enqueue(self, daemon: DaemonState, emitted: list[Message]) -> DaemonState:
        subscribed = (message for message in emitted if self._routes[type(message)])
        return daemon._replace(mailbox=(*daemon.mailbox, *subscribed))

    def _handle_first(
        self, daemon: DaemonState, rules: list[tuple[str, str]]
    ) -> tuple[DaemonState, list[Message]]:
        envelope = Envelope(
            id="",
            hlc=STAMP,
            at=NOW,
            emitted_by="",
            cause=None,
            trace=None,
            message=daemon.mailbox[0],
        )
        states = dict(zip(self._routes.actors, daemon.states, strict=True))
        member, results = dispatch(
            MemberState(self._routes, daemon.facts, states), envelope
        )
        emitted: list[Message] = []
        for result in results:
            step = result.step_or_raise()
            violation = find_emission_violation(result)
            assert violation is None, violation
            # Moving by zero seconds normalizes old timestamps whose exact value no
            # longer matters.
            states[result.actor] = shift_time(step.state, 0)
            emitted += step.emitted
            if step.rule is not None:
                self.fired_rules.add((result.actor, step.rule))
                if not all(one.routine for one in step.emitted):
                    rules.append((result.actor, step.rule))
        timers = _timers_after(daemon.timers, emitted)
        others = [one for one in emitted if not isinstance(one, SetTimer | CancelTimer)]
        facts = shift_time(member.facts, 0)
        return DaemonState(
            facts, tuple(states.values()), daemon.mailbox[1:], timers
        ), others


def _timers_after(
    timers: tuple[tuple[str, int], ...], emitted: list[Message]
) -> tuple[tuple[str, int], ...]:
    due = dict(timers)
    for one in emitted:
        if isinstance(one, SetTimer):
            due[one.name] = max(0, ceil(one.at - NOW))
        elif isinstance(one, CancelTimer):
            due.pop(one.name, None)
    return tuple(sorted(due.items()))
