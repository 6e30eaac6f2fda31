"""Major version upgrades in simulated clusters (UPG-02 to UPG-08).

Every run checks the invariants of `upgrade_invariants.py` and the general ones, and that the
cluster ends up writable on the version that the record names.
"""

import random
from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.election import rules, upgrade
from regnal.actors.sync_standby_manager import state as sync_state
from regnal.replay.simulation.faults import Fault, parse_fault, sort_faults
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import RunResult, RunSpec, simulate
from tests.mutations.mutant import Patch, patched, without_rules

pytestmark = pytest.mark.heavy

NAMES = ("a", "b", "c")
SHORT = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}
MODES: dict[str, dict[str, Any]] = {
    "takeover": {"synchronous_mode": "quorum", "takeover_after": 2.0},
    "synchronous": {"synchronous_mode": "on"},
    "asynchronous": {},
    "strict": {"synchronous_mode": "quorum", "synchronous_mode_strict": True},
}


def run(mode: str, faults: str | Sequence[Fault], seed: int = 1) -> RunResult:
    if isinstance(faults, str):
        faults = [parse_fault(one) for one in faults.split(";")]
    return simulate(RunSpec(NAMES, seed, sort_faults(faults), SHORT | MODES[mode]))


def without(*names: str) -> AbstractContextManager[None]:
    """Remove rules from the election."""
    return patched(without_rules(*(r for r in rules.RULES if r.__name__ in names)))


def test_upgrade_and_its_undo_survive_daemon_kills() -> None:
    """UPG-05, UPG-07."""
    result = run(
        "synchronous",
        "31 upgrade 1; 31:install_upgrade kill_daemon @sender 1; 45 undo_upgrade;"
        "45:write_config kill_daemon @sender 1",
    )
    assert (result.reason, result.promotions) == ("", 1)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["takeover", "synchronous"])
@pytest.mark.parametrize(
    "fault", ["", "; 31:upgrade_installed kill_daemon @sender 1"], ids=["", "killed"]
)
def test_first_commits_wait_for_an_upgraded_standby(mode: str, fault: str) -> None:
    """UPG-11."""
    faults = f"31 upgrade 1; 31:stage_upgrade kill_daemon b 12{fault}"
    assert run(mode, faults).reason == ""
    with patched(Patch(sync_state, "standby_wait", lambda _: lambda *_: 0.0)):
        assert "UPG-11" in run(mode, faults).reason


@pytest.mark.slow
def test_primary_continues_alone_if_no_standby_returns() -> None:
    """UPG-11. The durations are simulated."""
    result = run("synchronous", "31 upgrade 1; 31:stage_upgrade kill_host b 90")
    assert result.reason == ""
    assert 30 < max(one.duration for one in result.outages) < 45


def test_canceled_upgrade_causes_no_failover_if_primary_start_timeout_is_zero() -> None:
    """UPG-03. A failover would empty the unlogged tables."""
    faults = [
        parse_fault(one) for one in ("31 upgrade 1", "31:stage_upgrade undo_upgrade")
    ]
    settings = SHORT | {"primary_start_timeout": 0}
    result = simulate(RunSpec(NAMES, 1, sort_faults(faults), settings))
    assert (result.reason, result.promotions) == ("", 0)


REGRESSIONS = {
    "the leader loses the DCS at the commit": (
        "31 upgrade 1; 31:write_config cut_from_store @sender 60"
    ),
    "the revocation of the takeover is lost": (
        "31 upgrade 1; 31:write_sync store_unreachable 4.8"
    ),
    "the DCS loses a finished upgrade": "30.5 restore_store 25 1; 31 upgrade 0",
    "the DCS loses an undo": "31 upgrade 1; 45 restore_store 15 1; 46 undo_upgrade",
    "the initialize key is written after the undo": (
        "31 upgrade 1; 31:confirm_initialize late_request @sender 25; 45 undo_upgrade;"
        "65 end_session a"
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("faults", REGRESSIONS.values(), ids=REGRESSIONS)
def test_cluster_recovers(faults: str) -> None:
    """UPG-03, UPG-08."""
    assert run("takeover", faults).reason == ""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("mode", MODES)
def test_invariants_hold_with_random_faults_at_the_steps(mode: str, seed: int) -> None:
    faults = PROFILES["upgrades"].draw(random.Random(f"{mode}{seed}"), 31.0, NAMES)
    assert run(mode, faults, seed).reason == ""


MUTANTS = {
    "wait_for_the_outcome_of_the_upgrade": (
        "31 upgrade 1; 31:write_config late_request @sender 0.5",
        "a started the old data of a committed upgrade",
    ),
    "stop_a_server_with_obsolete_data keep_obsolete_data_stopped": (
        "31 upgrade 1; 31:install_upgrade kill_host @sender 40",
        "accepts writes with obsolete data",
    ),
    "commit_the_undo": ("31 upgrade 1; 45 undo_upgrade", "which neither failed"),
}
"""The faults and the expected violation, keyed by the names of the removed rules."""


@pytest.mark.slow
@pytest.mark.parametrize("removed", MUTANTS)
def test_removed_safety_rule_is_detected(removed: str) -> None:
    faults, violation = MUTANTS[removed]
    assert run("asynchronous", faults).reason == ""
    with without(*removed.split()):
        assert violation in run("asynchronous", faults).reason


@pytest.mark.slow
def test_overwriting_the_standby_that_is_held_back_is_detected() -> None:
    def ignore_the_hold(may_replace: Any) -> Any:
        return lambda state, now: may_replace(replace(state, member="other"), now)

    with patched(Patch(upgrade, "_may_replace", ignore_the_hold)):
        assert "UPG-07" in run("asynchronous", "31 upgrade 1").reason
