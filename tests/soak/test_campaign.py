"""`make soak` finds and records failures, and the runs that once failed now pass."""

import itertools
import random
import shlex

import pytest
import yaml
from click.testing import CliRunner

from regnal.cli.main import regnal
from regnal.cli.sample import sample
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import simulate
from tests.mutations.mutant import mutated
from tests.mutations.mutants import MUTANTS
from tests.pages import ROOT
from tests.soak import campaign
from tests.soak.campaign import CONFIGURATIONS, FAILED, FOLDER, Trial, run_of

pytestmark = pytest.mark.heavy


@pytest.fixture(autouse=True)
def in_checkout(monkeypatch):
    monkeypatch.chdir(ROOT)


def commands_in(file):
    return [line for line in file.read_text().splitlines() if line and line[0] != "#"]


ONCE_FAILED = commands_in(ROOT / FAILED)


def as_case(line):
    """The release suite has the older runs."""
    command = line.removeprefix("open: ")
    is_open = pytest.mark.xfail(line != command, reason="open", raises=AssertionError)
    seed = command.partition("--seed ")[2].split()[0]
    is_old = [pytest.mark.slow] if line not in ONCE_FAILED[-40:] else []
    return pytest.param(command, marks=[is_open, *is_old], id=seed)


@pytest.mark.parametrize("command", list(map(as_case, ONCE_FAILED)))
def test_run_that_once_failed_passes(command):
    result = simulate(run_of(command))
    assert not result.has_failed, result.reason


def test_failure_is_recorded_with_a_command_that_reproduces_it(
    tmp_path, monkeypatch, capsys
):
    trial = Trial("crashes", CONFIGURATIONS[0], 3, 1)
    monkeypatch.setattr(campaign, "trials", lambda _: [trial])
    (mutant,) = (one for one in MUTANTS if one.name == "never arm the guard")
    with mutated(mutant):
        assert campaign.soak(float("inf"), tmp_path / "failed") == {"failed": 1}
        (command,) = commands_in(tmp_path / "failed")
        assert command in capsys.readouterr().out
        arguments = [*shlex.split(command)[1:], "--json"]
        assert CliRunner().invoke(regnal, arguments).exit_code == 1
    assert not simulate(run_of(command)).has_failed


def test_every_profile_meets_every_configuration():
    pairs = set(itertools.product(PROFILES, CONFIGURATIONS))
    first = itertools.islice(campaign.trials(random.Random(1)), len(pairs))
    assert {(one.profile, one.configuration) for one in first} == pairs


def test_sample_configuration_is_among_the_configurations():
    document = yaml.safe_load((FOLDER / "configurations" / "sample.yml").read_text())
    assert document["bootstrap"]["dcs"] == sample({})["bootstrap"]["dcs"]
