"""Every invariant holds in each named model configuration.

Configurations that take minutes are explored only partially here; `python -m tests.model_checker`
explores them for as long as requested.
"""

from dataclasses import replace

import pytest

from regnal.actors.takeover import rules
from regnal.messages.lease import TakeOverLeader
from tests.model_checker.explore import (
    SearchLimits,
    build_initial_state,
    explore,
    run_until,
)
from tests.model_checker.faults import generate_faults
from tests.model_checker.scenarios import SCENARIOS, ModelScenario
from tests.model_checker.successors import Model

pytestmark = pytest.mark.heavy

QUICK_STATES = 100
STATES = 20_000


def assert_invariants_hold(named: ModelScenario, states: int) -> None:
    model = Model(named.bounds)
    report = explore(
        model,
        build_initial_state(model, named.initial_state),
        SearchLimits(states=states),
        recovers=True,
    )
    assert report.broken is None, report.path


@pytest.mark.parametrize("named", SCENARIOS, ids=lambda named: named.name)
@pytest.mark.slow
@pytest.mark.timeout(1200)  # the largest takes eight minutes on a slow core
def test_every_invariant_holds(named: ModelScenario) -> None:
    """Invariants 1 to 5 hold, and the cluster stabilizes once all faults are repaired."""
    assert_invariants_hold(named, STATES)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    "named",
    [w for w in SCENARIOS if w.name in ("failover", "switchover")],
    ids=lambda named: named.name,
)
def test_every_invariant_holds_in_the_first_states(named: ModelScenario) -> None:
    assert_invariants_hold(named, QUICK_STATES)


@pytest.mark.slow
def test_standby_that_stays_stalled_leaves_the_state_space_finite() -> None:
    (named,) = (one for one in SCENARIOS if one.name == "one-fault-synchronous")
    model = Model(named.bounds)
    state = build_initial_state(model, named.initial_state)
    for kind in ("late_stream", "a client writes"):
        state = next(
            transition.finish()
            for move, transition in model.moves(state)
            if move.kind == kind
        )

    report = explore(model, state, SearchLimits(depth=400))

    assert report.broken is None
    assert report.exhausted


@pytest.mark.slow
@pytest.mark.parametrize("is_mutated", [False, True])
def test_local_standby_needs_the_wal_of_the_remote_one(monkeypatch, is_mutated):
    (named,) = (one for one in SCENARIOS if one.name == "site-loss")
    if is_mutated:
        monkeypatch.setattr(rules, "has_enough_votes", lambda *_: True)
        monkeypatch.setattr(rules, "_rank", lambda _, name, *__: name != "gamma")
    model = Model(replace(named.bounds, faults=0, sites=("east", "west", "east")))
    report = explore(
        model, build_initial_state(model, "silent"), SearchLimits(states=1000)
    )
    assert (report.broken is not None) == is_mutated, report.path


@pytest.mark.slow
def test_restart_that_misses_its_deadline_ends_in_a_promotion():
    (named,) = (one for one in SCENARIOS if one.name == "crash-failover")
    model = Model(replace(named.bounds, faults=0, writes=0))
    report = explore(
        model,
        build_initial_state(model, named.initial_state),
        SearchLimits(states=8000),
    )
    assert report.broken is None, report.path
    fired = {name for _, rule in report.rules for name in rule.split("+")}
    assert {"release_the_lease_of_a_dead_primary", "promote_with_the_lease"} <= fired


@pytest.mark.slow
def test_a_restore_can_separate_either_write_of_a_takeover():
    (named,) = (one for one in SCENARIOS if one.name == "takeover-restored")
    model = Model(named.bounds)
    state = run_until(
        model,
        build_initial_state(model, named.initial_state),
        lambda now: any(
            isinstance(one.command.value, TakeOverLeader)
            for host in now.hosts
            for one in host.lease
        ),
    )
    torn = [
        after.finish().keys
        for _, after in generate_faults(model.context, named.bounds, state)
    ]
    assert [(keys.holder == "alpha", keys.sync.leader == "alpha") for keys in torn] == [
        (True, False),
        (False, True),
    ]
