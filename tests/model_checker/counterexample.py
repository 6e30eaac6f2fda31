"""Format a counterexample, the path to an invariant violation, as text."""

from typing import NamedTuple

from tests.model_checker.explore import (
    ExplorationResult,
    build_initial_state,
    find_violation,
)
from tests.model_checker.scenarios import ModelScenario
from tests.model_checker.state import ModelState, Move
from tests.model_checker.successors import Model


def format_counterexample(
    scenario: ModelScenario, report: ExplorationResult
) -> list[str]:
    """Return the lines of the counterexample: each transition, the rules that fired in
    it, and finally the violation.
    """
    model = Model(scenario.bounds)
    names = model.context.names
    state, at = build_initial_state(model, scenario.initial_state), 0
    lines: list[str] = []
    for move in report.path:
        state, rules, violation = apply_move(model, state, move)
        if move.kind == "time passes":
            at += int(move.detail.split()[0])
            lines += [f"{at:4} s  {violation}"] if violation is not None else []
            continue
        lines.append(f"{at:4} s  {format_move(move, names)}")
        lines += [f"        {names[i]}: {actor} > {rule}" for i, actor, rule in rules]
        if violation is not None:
            lines.append(f"        {violation}")
    return lines


class TransitionResult(NamedTuple):
    """The result of a transition."""

    after: ModelState
    rules: list[tuple[int, str, str]]
    """Member index, actor and rule name of each decision."""

    violation: str | None


def apply_move(model: Model, state: ModelState, target: Move) -> TransitionResult:
    """Apply the transition `target`, which must be enabled in `state`."""
    for move, transition in model.moves(state):
        if move == target:
            after = transition.finish()
            return TransitionResult(
                after, transition.rules, find_violation(model, transition, after)
            )
    raise AssertionError(
        f"the counterexample cannot be replayed: {target} is not enabled"
    )


def format_move(move: Move, names: tuple[str, ...]) -> str:
    member = names[move.member] if move.member is not None else ""
    return " ".join(part for part in (member, move.kind, move.detail) if part)
