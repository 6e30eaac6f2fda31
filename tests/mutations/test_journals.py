"""A mutant's counterexample can be written as journals that the usual tools read."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from regnal.journal.decoding import decode_step
from regnal.replay.evidence.record_scan import scan_records
from regnal.replay.explain.investigation import Investigation
from regnal.replay.playback.verify import verify_journal
from tests.model_checker.counterexample import apply_move
from tests.model_checker.counterexample_journal import write_journals
from tests.model_checker.daemon import MODELED_ACTORS
from tests.model_checker.explore import (
    SearchLimits,
    build_initial_state,
    explore,
)
from tests.model_checker.scenarios import ModelScenario
from tests.model_checker.successors import Model
from tests.mutations.mutant import Mutant, mutated
from tests.mutations.test_mutants import CAUGHT

pytestmark = pytest.mark.heavy


@dataclass(frozen=True)
class CounterexampleJournals:
    directory: Path
    decided: list[tuple[str, str, str]]
    """Member, actor and rule of each decision in the counterexample."""


MUTANT_NAMES = (
    "promote without the lease",
    "renew after the deadline and not step down",
    "create the cluster although another does",
    "lead without the votes",
    "overrule a running standby",
)
"""Mutants whose counterexamples cover a new cluster, three members, lease expiry, a
daemon restart and a drill.
"""


@pytest.fixture(scope="module", params=MUTANT_NAMES)
def counterexample(
    request: pytest.FixtureRequest, tmp_path_factory: Any
) -> Iterator[CounterexampleJournals]:
    """Keep the mutant applied, because replay needs it to reproduce the decisions."""
    mutant: Mutant = next(one for one in CAUGHT if one.name == request.param)
    world = ModelScenario(mutant.name, "a mutant", mutant.bounds, mutant.initial_state)
    directory = tmp_path_factory.mktemp("way")
    with mutated(mutant):
        model = Model(mutant.bounds)
        state = build_initial_state(model, mutant.initial_state)
        report = explore(model, state, SearchLimits(states=mutant.states))
        assert report.broken is not None
        write_journals(world, report, directory)
        decided = []
        for move in report.path:
            state, rules, _ = apply_move(model, state, move)
            decided += [
                (model.context.names[i], actor, rule) for i, actor, rule in rules
            ]
        yield CounterexampleJournals(directory, decided)


@pytest.mark.slow_cases
@pytest.mark.invented_steps
def test_journals_contain_the_decisions_of_the_model(
    counterexample: CounterexampleJournals,
) -> None:
    for journal in sorted(counterexample.directory.iterdir()):
        recorded = (
            (journal.name, step.actor, step.rule)
            for entry in scan_records(journal)
            if entry.record.kind == "step"
            for step in [decode_step(entry.record)]
        )
        # In this order, possibly with routine and earlier steps in between.
        for decided in (
            one for one in counterexample.decided if one[0] == journal.name
        ):
            assert decided in recorded


@pytest.mark.invented_steps
def test_counterexample_journals_replay_identically(
    counterexample: CounterexampleJournals,
) -> None:
    for journal in sorted(counterexample.directory.iterdir()):
        result = verify_journal(journal, MODELED_ACTORS)
        assert result.is_same
        assert not result.troubles
        assert result.steps > 10


@pytest.mark.invented_steps
def test_explain_reads_counterexample_journals(
    counterexample: CounterexampleJournals,
) -> None:
    journals = {path.name: path for path in sorted(counterexample.directory.iterdir())}
    investigation = Investigation(journals)
    for incident in investigation.incidents:
        assert investigation.build_report(incident) is not None
    evidence = investigation.evidence
    assert {*evidence.members} == {*journals}
