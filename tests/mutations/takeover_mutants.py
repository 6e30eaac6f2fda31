"""Mutants that each break one rule on which takeovers depend.

In most of their models, the leader has just timed out, and only the first of its two
standbys has the last acknowledged row.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from regnal.actors.election import rules as election
from regnal.actors.election import startup as election_startup
from regnal.actors.election import takeover as election_takeover
from regnal.actors.rule_list import RuleResult
from regnal.actors.sync_standby_manager import early_takeover, initial_standbys
from regnal.actors.sync_standby_manager import update as sync_update
from regnal.actors.takeover import actor as takeover
from regnal.actors.takeover import rules
from regnal.actors.takeover.state import TakeoverState
from regnal.bridges.guard.guard_process import Acknowledgments
from regnal.messages.base import LSN, Instant, Message
from regnal.messages.cluster import SyncState
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import replace
from regnal.messages.lease import TakeOverLeader
from regnal.messages.takeover import PromiseFound, ReceiveAgain, StopBeats, TakeoverVote
from regnal.messages.timers import TimerFired
from regnal.replay.fakes.keys import ClusterKeys, FakeSession
from tests.model_checker import dcs as model_dcs
from tests.model_checker.bounds import ModelBounds
from tests.model_checker.postgres import ModelServer
from tests.model_checker.scenarios import TAKEOVER, TAKEOVER_FROM_ALL
from tests.model_checker.transition import PendingTransition
from tests.mutations.mutant import WITHOUT_RECORD, Mutant, Patch, always, without_rules

REACHED: Any = ("reach store", "reach peer")


def _world(*kinds: Any, **others: Any) -> ModelBounds:
    fields = {
        "kinds": kinds,
        "faults": len(kinds),
        "repairs": (),
        "writes": 0,
        "reorderings": 0,
        **others,
    }
    return ModelBounds(**{**TAKEOVER, **fields})


def _world_with_all_synchronous(*kinds: Any, **others: Any) -> ModelBounds:
    """Both standbys must confirm each commit."""
    return _world(*kinds, **{**TAKEOVER_FROM_ALL, "writes": 0, **others})


# Choice of the standby that takes over.


def _one_vote_less(end: LSN, promised: list[TakeoverVote], key: SyncState) -> bool:
    return len([one for one in promised if one.lsn <= end]) >= key.quorum - 1


def _count_those_ahead(end: LSN, promised: list[TakeoverVote], key: SyncState) -> bool:
    return len(promised) >= key.quorum


def ignore_sync_key(real: Callable[..., bool]) -> Callable[..., bool]:
    """Make the DCS compare only the leader key."""

    def may_change(keys: ClusterKeys, command: Any, session: FakeSession) -> bool:
        if isinstance(command, TakeOverLeader):
            return keys.holder == command.leader
        return real(keys, command, session)

    return may_change


def _unconfirmed_end_lsn(state: TakeoverState) -> LSN | None:
    """Report an end LSN before PostgreSQL confirms that it has stopped receiving WAL."""
    key, promise = state.key, state.promise
    if key is None or promise is None or promise.revision != key.revision:
        return None
    return promise.end or 1


# The promise of a standby to receive no more WAL.

OVER = "over"


def _note_the_time(update: Any) -> Any:
    """Mark a promise as expired at the first timer that fires after it was made."""

    def later(state: TakeoverState, message: Message, now: Instant) -> TakeoverState:
        after: TakeoverState = update(state, message, now)
        if isinstance(message, TimerFired) and after.promise is not None:
            return replace(after, refused=OVER)
        return after

    return later


def _expire_promise(
    state: TakeoverState, now: Instant
) -> RuleResult[TakeoverState] | None:
    """Let a standby resume receiving WAL after a timeout, regardless of the `sync` key."""
    if state.promise is None or state.refused != OVER:
        return rules.end_the_promise(state, now)
    revision = state.promise.revision
    ended = replace(state, promise=None, refused=None)
    return RuleResult(ended, emitted=(ReceiveAgain(revision=revision),))


def _forget_the_promise(end: Callable[[PendingTransition, int], None]) -> Any:
    """Keep a standby's promise to receive no WAL only in memory, so that it is lost
    when the daemon exits.
    """

    def forgetting(transition: PendingTransition, index: int) -> None:
        end(transition, index)
        server = transition.hosts[index].server
        transition.set_server(index, server._replace(promise=None))

    return forgetting


def _takeover_ignores_stored_promise(update: Any) -> Any:
    def ignoring(state: TakeoverState, message: Message, now: Instant) -> Any:
        return (
            state if isinstance(message, PromiseFound) else update(state, message, now)
        )

    return ignoring


def _election_ignores_stored_promise(update: Any) -> Any:
    def ignoring(before: Any, state: Any, envelope: Envelope[Message]) -> Any:
        is_promise = isinstance(envelope.message, PromiseFound)
        return state if is_promise else update(before, state, envelope)

    return ignoring


# The leader.


def _require_one_response(real: Callable[..., Any]) -> Callable[..., Any]:
    def desired(manager: Any) -> Any:
        heartbeats = real(manager)
        return heartbeats and heartbeats.model_copy(update={"needed": 1})

    return desired


def _allow_unbound(real: Callable[..., Any], manager: Any, now: Instant) -> Any:
    bound = replace(manager, takeover=replace(manager.takeover, is_bound=True))
    return real(bound, now)


def _without_the_guard(table: tuple[Any, ...]) -> tuple[Any, ...]:
    """Allow takeovers in the `sync` key without binding the guard."""
    allow = partial(_allow_unbound, early_takeover.allow_the_takeover)
    kept = (
        early_takeover.bind_the_guard,
        early_takeover.follow_the_key_with_the_guard,
        early_takeover.allow_the_takeover,
    )
    return (*(rule for rule in table if rule not in kept), allow)


def _release_guard_early(table: tuple[Any, ...]) -> tuple[Any, ...]:
    """Release the guard when the leader steps down, before PostgreSQL has stopped."""

    def stop(manager: Any, now: Instant) -> Any:
        state = manager.takeover
        if not manager.is_stepping_down or not state.may_beat:
            return early_takeover.stop_the_beats(manager, now)
        free = replace(state, may_beat=False, is_bound=False)
        return RuleResult(replace(manager, takeover=free), emitted=(StopBeats(),))

    return (
        stop,
        *(rule for rule in table if rule is not early_takeover.stop_the_beats),
    )


def _count_from_response(
    standbys: Acknowledgments, standby: int, number: int, *, is_acknowledged: bool
) -> None:
    """Count a heartbeat from the arrival of its response."""
    if is_acknowledged:
        standbys._acknowledged_at[standby] = max(standbys._sent.values())


# A new leader.


def _assume_commits_wait(update: Any) -> Any:
    def updated(manager: Any, outcome: Any, now: Instant) -> Any:
        if manager.promotion is not None and manager.phase == "standby":
            outcome = outcome.model_copy(update={"commits_wait": True})
        return update(manager, outcome, now)

    return updated


def _first_without_the_guard(table: tuple[Any, ...]) -> tuple[Any, ...]:
    """Bind the guard only for standbys that are already in the `sync` key."""

    def bind(manager: Any, now: Instant) -> Any:
        is_first = manager.phase != "primary"
        return None if is_first else early_takeover.bind_the_guard(manager, now)

    def name(manager: Any, now: Instant) -> Any:
        bound = replace(manager, takeover=replace(manager.takeover, is_bound=True))
        emitted = initial_standbys.name_the_first_standbys(bound, now)
        if emitted is None:
            return None
        unbound = replace(emitted.state.takeover, is_bound=False)
        return replace(emitted, state=replace(emitted.state, takeover=unbound))

    changed = {
        early_takeover.bind_the_guard: bind,
        initial_standbys.name_the_first_standbys: name,
    }
    return tuple(changed.get(rule, rule) for rule in table)


NO_DEADLINE = Patch(
    Acknowledgments, "fence_at", lambda _: property(lambda _: float("inf"))
)

TAKEOVERS: tuple[Mutant, ...] = (
    Mutant(
        "take over with one vote less",
        (Patch(rules, "has_enough_votes", lambda _: _one_vote_less),),
        _world("freeze_daemon"),
        initial_state="silent",
    ),
    Mutant(
        "take over with the votes of those that are ahead",
        (Patch(rules, "has_enough_votes", lambda _: _count_those_ahead),),
        _world("kill_host"),
        initial_state="silent",
    ),
    Mutant(
        "take over although the sync key has changed",
        (Patch(model_dcs, "may_change_leader", ignore_sync_key),),
        _world("late_request", fences_in_time=False, repairs=REACHED),
        initial_state="silent",
    ),
    Mutant(
        "end a promise after a timeout",
        (
            Patch(takeover, "update", _note_the_time),
            Patch(takeover, "RULES", lambda table: (_expire_promise, *table[1:])),
        ),
        _world("late_request", fences_in_time=False, repairs=REACHED),
        initial_state="silent",
    ),
    Mutant(
        "forget a promise with the daemon",
        (Patch(PendingTransition, "stop_daemon", _forget_the_promise),),
        _world("kill_daemon", fences_in_time=False, repairs=REACHED),
        initial_state="silent",
    ),
    Mutant(
        "let a WAL receiver come back",
        (Patch(ModelServer, "may_receive", lambda _: property(lambda _: True)),),
        _world("late_request", fences_in_time=False, repairs=REACHED),
        initial_state="silent",
    ),
    Mutant(
        "stay primary although the standbys may take over",
        (
            always(election_takeover, "standbys_may_take_over", False),
            always(election_startup, "standbys_may_take_over", False),
        ),
        _world("cut_off"),
    ),
    Mutant(
        "stop PostgreSQL only when the lease expires",
        (NO_DEADLINE,),
        _world("cut_off"),
        initial_state="unattended",
    ),
    Mutant(
        "allow the takeover before the guard is bound",
        (Patch(early_takeover, "RULES", _without_the_guard),),
        _world("cut_off"),
        initial_state="unattended",
    ),
    Mutant(
        "release the guard during a switchover",
        (Patch(early_takeover, "RULES", _release_guard_early),),
        _world("cut_off"),
        initial_state="leaving",
    ),
    Mutant(
        "count a heartbeat from its response",
        (Patch(Acknowledgments, "record_response", lambda _: _count_from_response),),
        _world("cut_off"),
    ),
    Mutant(
        "take over before PostgreSQL has promised",
        (Patch(TakeoverState, "final_lsn", lambda _: property(_unconfirmed_end_lsn)),),
        _world_with_all_synchronous("kill_host"),
        initial_state="silent",
    ),
    Mutant(
        "let an initial standby take over without the start of the term",
        (always(rules, "has_earlier_commits", True),),
        _world("kill_host"),
        initial_state="silent",
    ),
)
"""The takeover mutants, each of which violates a safety invariant."""

SIMULATOR_ONLY: dict[str, tuple[Patch, ...]] = {
    "stay primary while only one required standby responds": (
        Patch(early_takeover, "desired_heartbeats", _require_one_response),
    ),
    "name first standbys before the guard is bound": (
        Patch(early_takeover, "RULES", _first_without_the_guard),
    ),
    "name first standbys that commits may not wait for": (
        Patch(sync_update, "_apply_new_value", _assume_commits_wait),
    ),
    "start a primary while an earlier takeover permission is valid": (
        without_rules(election_startup.wait_until_nobody_may_take_over),
        WITHOUT_RECORD,
    ),
}
"""Tested only in the simulator: the model checker does not reach them in 8,000 states.
"""

TAKEOVER_LIVENESS: tuple[Mutant, ...] = (
    Mutant(
        "ignore a stored promise after a restart",
        (
            Patch(takeover, "update", _takeover_ignores_stored_promise),
            Patch(election, "update", _election_ignores_stored_promise),
        ),
        _world("kill_daemon", repairs=("start daemon",)),
        initial_state="silent",
        recovers=True,
    ),
)
