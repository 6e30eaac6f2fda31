"""`python -m tests.model_checker`: what it prints, and when it fails."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.analysis.explain import explain_command
from tests.model_checker.__main__ import check_model_command
from tests.model_checker.scenarios import SCENARIOS
from tests.mutations.mutant import mutated
from tests.mutations.mutants import MUTANTS

pytestmark = pytest.mark.heavy


def run(*arguments: str) -> tuple[int, str]:
    result = CliRunner().invoke(check_model_command, list(arguments))
    return result.exit_code, result.output


def test_list_prints_the_model_configurations() -> None:
    code, printed = run("--list")
    assert code == 0
    assert [line.split()[0] for line in printed.splitlines()] == [
        world.name for world in SCENARIOS
    ]
    code, printed = run("--list", "-f", "json")
    assert [row["world"] for row in json.loads(printed)] == [w.name for w in SCENARIOS]


def test_reaching_the_state_limit_is_reported() -> None:
    code, printed = run("one-fault", "--states", "50", "--no-recovery")
    assert code == 0
    assert "limit reached" in printed
    assert "all invariants hold" in printed


def test_violated_invariant_is_reported_and_fails() -> None:
    mutant = next(m for m in MUTANTS if m.name == "never arm the guard")
    with mutated(mutant):
        code, printed = run("one-fault", "--no-recovery", "-f", "json")
    assert code == 1
    (found,) = json.loads(printed)
    assert "invariant 2" in found["broken"]
    assert found["path"]
    assert found["broken"] in found["story"][-1]


@pytest.mark.slow
@pytest.mark.invented_steps  # A mutated rule made these steps; they replay only while it is active.
def test_counterexample_journals_can_be_explained(tmp_path: Path) -> None:
    directory = tmp_path / "way"
    mutant = next(m for m in MUTANTS if m.name == "never move the guard's deadline")
    with mutated(mutant):
        arguments = ("one-fault", "--no-recovery", "--journals", str(directory))
        code, printed = run(*arguments)
        again = run(*arguments)
    assert code == 1
    assert f"regnal explain {directory / 'one-fault'}" in printed
    assert again[0] == 1
    assert "is not empty; specify a new directory" in again[1]
    result = CliRunner().invoke(explain_command, ["--list", f"{directory}/one-fault"])
    assert result.exit_code == 0, result.output


def test_a_directory_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    mutant = next(m for m in MUTANTS if m.name == "never move the guard's deadline")
    with mutated(mutant):
        code, printed = run(
            "one-fault", "--no-recovery", "--journals", str(tmp_path / "file" / "way")
        )
    assert code == 1
    assert f"--journals {tmp_path}/file/way" in printed


def test_unknown_model_configuration_is_reported() -> None:
    code, printed = run("no-such-world")
    assert code == 2
    assert "no-such-world" in printed
    assert "one-fault" in printed
