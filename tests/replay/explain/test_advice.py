"""Advice recommends settings that help and never one that risks data loss."""

import pytest

from regnal.replay.explain.advice import AdviceInput, collect_advice
from regnal.replay.explain.data_loss import calculate_loss
from regnal.replay.explain.failover_blockers import find_blockers
from regnal.replay.explain.outage_context import OutageContext
from tests.replay.scenarios import Scenario


def recommendations(scenario: Scenario, root: str = "host_lost") -> dict[str, str]:
    """Return the gain of each recommended setting, keyed by setting."""
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    advice_input = AdviceInput(
        context=analysis,
        root=root,
        root_facts={},
        blockers=find_blockers(analysis),
        loss=calculate_loss(analysis, root),
        settings=analysis.settings,
    )
    return {one.setting: one.gain for one in collect_advice(advice_input)}


def test_advice_is_to_start_the_stopped_server_before_resuming() -> None:
    """It was shut down cleanly and has WAL that the others lack."""
    scenario = Scenario("pg1", "pg2").lane("pg1", "paused", 40.0, "paused")
    scenario.exit("pg1", 50.0, exit_status=0)
    gain = recommendations(scenario, "postgres_stopped_by_hand")["pause"]
    assert gain.index("start PostgreSQL on pg1") < gain.index("regnalctl resume")


def test_strict_mode_is_advised_after_data_loss_without_a_synchronous_standby() -> None:
    scenario = Scenario("pg1", "pg2", synchronous_mode="on").waits_for("pg1", "")
    scenario.vanish("pg1", 48.0).streams_end(50.0).leads("pg2", 78.0, key_gone=77.9)
    scenario.start("pg1", 90.0).mark(
        "pg1",
        92.0,
        "divergence_checked",
        verdict="diverged",
        local_lsn=1500,
        switch_lsn=1000,
        lost_commits=3,
    )
    assert "synchronous_mode_strict" in recommendations(scenario)
    assert "synchronous_mode" not in recommendations(scenario)


@pytest.mark.parametrize(
    ("root", "is_paused", "is_advised"),
    [
        ("postgres_killed", False, True),
        ("postgres_stopped_by_hand", True, False),
        ("postgres_frozen", False, False),
    ],
)
def test_immediate_failover_is_advised_only_if_it_would_have_happened(
    root: str, is_paused: bool, is_advised: bool
) -> None:
    scenario = Scenario("pg1", "pg2", synchronous_mode="on")
    if is_paused:
        scenario.lane("pg1", "paused", 40.0, "paused")
    scenario.exit("pg1", 50.0).restarts("pg1", 70.0)
    assert ("primary_start_timeout" in recommendations(scenario, root)) == is_advised
