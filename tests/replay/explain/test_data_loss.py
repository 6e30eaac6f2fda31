"""Data loss in a failover is measured if both WAL positions are known, and never
guessed.
"""

from typing import Any

import pytest

from regnal.messages.application_name import PLACEHOLDER
from regnal.replay.evidence.member_history import WalSample
from regnal.replay.explain.data_loss import calculate_loss, format_size
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Loss
from tests.replay.scenarios import Scenario


def lost_host(**settings: Any) -> Scenario:
    """pg2 took over at 78; its timeline forked at LSN 1000."""
    scenario = Scenario("pg1", "pg2", **settings).vanish("pg1", 48.0).streams_end(50.0)
    return scenario.leads("pg2", 78.0, key_gone=77.9)


def with_divergence_check(
    scenario: Scenario, verdict: str = "diverged", **data: Any
) -> Scenario:
    """pg1 returned and compared its timeline with the leader's."""
    scenario.start("pg1", 90.0)
    return scenario.mark(
        "pg1",
        92.0,
        "divergence_checked",
        verdict=verdict,
        local_timeline=1,
        switch_lsn=1000,
        **data,
    )


def loss(scenario: Scenario, cause: str = "host_lost") -> Loss:
    found = calculate_loss(OutageContext(scenario.evidence(), scenario.gap()), cause)
    assert found is not None
    return found


def test_returning_former_leader_measures_the_loss() -> None:
    found = loss(with_divergence_check(lost_host(), local_lsn=1500, lost_commits=3))
    assert (found.wal_bytes, found.certainty) == (500, "measured")
    assert (found.transactions, found.acknowledged) == (3, 3)


def test_report_advises_saving_lost_rows_that_are_still_on_disk() -> None:
    """The report must not recommend the command that deletes them."""
    scenario = with_divergence_check(lost_host(), local_lsn=1500, lost_commits=3)
    scenario.mark("pg1", 92.1, "intent_failed", intent="follow_leader")
    assert "pg1 still has it on its disk: save it" in loss(scenario).sentence
    scenario.mark("pg1", 95.0, "postgres_cloned")
    assert "still has it" not in loss(scenario).sentence


def test_report_names_the_copy_of_the_lost_wal_once_it_exists() -> None:
    scenario = with_divergence_check(
        lost_host(), local_lsn=1500, lost_commits=3, kept_wal_directory="/kept"
    )
    assert "/kept" not in loss(scenario).sentence
    scenario.mark("pg1", 92.5, "diverged_wal_kept", directory="/kept", is_complete=True)
    assert "pg1 kept that WAL in /kept" in loss(scenario).sentence


def test_unused_rest_of_a_wal_segment_is_not_a_loss() -> None:
    """Crash recovery skips to the end of the segment: 16 MiB that contain only a
    checkpoint.
    """
    found = loss(
        with_divergence_check(
            lost_host(), local_lsn=16_000_000, lost_commits=0, lost_wal=0
        )
    )
    assert (found.wal_bytes, found.transactions) == (0, 0)


def lost_in_synchronous_mode(
    value: str, *standbys: str, waits: bool = True
) -> Scenario:
    """pg1 uses `value` as synchronous_standby_names and has three transactions, up to
    LSN 1500, that the new leader pg2 lacks. `standbys` confirmed them.
    """
    scenario = Scenario("pg1", "pg2", "pg3", synchronous_mode="on").vanish("pg1", 48.0)
    scenario.waits_for("pg1", value, waits=waits).streams_end(50.0)
    for standby in standbys:
        scenario.confirms(standby, 1500, leader="pg1")
    scenario.leads("pg2", 78.0, key_gone=77.9)
    return with_divergence_check(scenario, local_lsn=1500, lost_commits=3)


@pytest.mark.parametrize(
    ("scenario", "acknowledged", "expected_text"),
    [
        pytest.param(
            lost_in_synchronous_mode("pg2"),
            0,
            "none acknowledged",
            id="new leader was the synchronous standby",
        ),
        pytest.param(
            lost_in_synchronous_mode("2 (pg2,pg3)", "pg3"),
            0,
            "none acknowledged",
            id="new leader was one of two required standbys",
        ),
        pytest.param(
            lost_in_synchronous_mode("pg3", "pg3"),
            3,
            "because pg3 had confirmed them",
            id="another standby confirmed them",
        ),
        pytest.param(
            lost_in_synchronous_mode(PLACEHOLDER),
            0,
            "none acknowledged",
            id="no standby was available",
        ),
        pytest.param(
            lost_in_synchronous_mode(""), 3, "did not wait for any standby", id="alone"
        ),
        pytest.param(
            lost_in_synchronous_mode("pg2", waits=False),
            3,
            "did not wait for any standby",
            id="setting not yet in effect",
        ),
        pytest.param(
            lost_in_synchronous_mode("ANY 1 (pg2,pg3)"),
            0,
            "none acknowledged",
            id="other standby followed without a rewind",
        ),
        pytest.param(
            lost_in_synchronous_mode("ANY 1 (pg2,pg3)").mark(
                "pg3", 78.3, "postgres_rewound"
            ),
            None,
            "unknown whether",
            id="other standby was rewound",
        ),
        pytest.param(
            lost_in_synchronous_mode("ANY 1 (pg2,pg3)").without("pg3"),
            None,
            "unknown whether",
            id="other standby's journal is missing",
        ),
    ],
)
def test_acknowledged_transactions_are_counted_in_synchronous_mode(
    scenario: Scenario, acknowledged: int | None, expected_text: str
) -> None:
    """This depends on which standbys were required and confirmed, not on the mode."""
    found = loss(scenario)
    assert (found.transactions, found.acknowledged) == (3, acknowledged)
    assert expected_text in found.sentence


def test_partly_confirmed_loss_is_reported_as_partly_acknowledged() -> None:
    scenario = lost_in_synchronous_mode("pg3").confirms("pg3", 1200, leader="pg1")
    found = loss(scenario)
    assert found.acknowledged is None
    assert (
        "some of them had been acknowledged to clients, because pg3 had confirmed them"
        in found.sentence
    )


@pytest.mark.parametrize(
    ("counted", "because"),
    [(1100, "position_not_known"), (None, "member_was_starting")],
)
def test_member_with_more_wal_than_it_reported_in_the_race_is_named(
    counted: int | None, because: str
) -> None:
    """A server that has just started reports too low a WAL position, or none."""
    scenario = lost_in_synchronous_mode("ANY 1 (pg2,pg3)", "pg3")
    behind = {"code": "CANDIDATE_BEHIND", "parameters": []}
    race = [{"member": "pg3", "verdict": behind, "position": counted}]
    scenario.mark(
        "pg2", 77.9, "election/acquire_as_the_best_candidate", candidates=race
    )
    found = loss(scenario)
    assert (found.acknowledged, found.because) == (3, (because,))
    assert "pg3" in found.sentence.rpartition(";")[2]


def test_a_former_leader_that_can_follow_lost_nothing() -> None:
    found = loss(with_divergence_check(lost_host(), "can_follow", local_lsn=900))
    assert (found.wal_bytes, found.acknowledged) == (0, 0)


def test_uncounted_commits_are_reported_as_unknown() -> None:
    found = loss(with_divergence_check(lost_host(), local_lsn=1500, lost_commits=None))
    assert (found.wal_bytes, found.transactions, found.acknowledged) == (
        500,
        None,
        None,
    )


def test_standby_that_followed_immediately_had_no_additional_wal() -> None:
    """No end of its stream was observed, but it soon confirmed WAL to the new leader."""
    scenario = lost_in_synchronous_mode("ANY 1 (pg2,pg3)")
    del scenario.tracks["pg3"].variables["replication"][1:]
    assert loss(scenario).acknowledged is None
    scenario.tracks["pg2"].received["pg3"] = [WalSample(scenario.when(79.0), 1600)]
    assert loss(scenario).acknowledged == 0


def test_synchronous_mode_proves_no_acknowledged_loss_without_a_count() -> None:
    scenario = Scenario("pg1", "pg2", synchronous_mode="on").vanish("pg1", 48.0)
    scenario.waits_for("pg1", "pg2").streams_end(50.0).leads("pg2", 78.0, key_gone=77.9)
    found = loss(with_divergence_check(scenario, local_lsn=1500, lost_commits=None))
    assert (found.transactions, found.acknowledged) == (None, 0)
    assert "none acknowledged to a client" in found.sentence


def test_no_lost_wal_means_no_lost_transactions() -> None:
    found = loss(with_divergence_check(lost_host(), local_lsn=1000, lost_commits=None))
    assert (found.transactions, found.sentence) == (0, "no transaction was lost")


def test_only_a_lower_bound_is_known_until_the_former_leader_returns() -> None:
    found = loss(lost_host().position("pg1", 45.0, 1700))
    assert (found.wal_bytes, found.certainty) == (700, "at_least")


def test_position_before_the_fork_point_leaves_the_loss_unknown() -> None:
    found = loss(lost_host().position("pg1", 45.0, 900))
    assert (found.wal_bytes, found.certainty) == (None, "unknown")


@pytest.mark.parametrize("mode", ["off", "quorum"])
def test_unknown_loss_mentions_acknowledged_commits_in_synchronous_mode(
    mode: str,
) -> None:
    sentence = loss(lost_host(synchronous_mode=mode)).sentence
    assert ("every acknowledged transaction" in sentence) == (mode == "quorum")


def test_switchover_loses_nothing() -> None:
    scenario = Scenario("pg1", "pg2").lane("pg1", "postgres", 50.0, "stopping")
    scenario.mark("pg1", 50.2, "leader_handed_over", to="pg2").leads("pg2", 50.3)
    assert loss(scenario, "switchover").wal_bytes == 0


def test_restart_in_place_has_no_data_loss() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0).restarts("pg1", 52.0)
    assert (
        calculate_loss(
            OutageContext(scenario.evidence(), scenario.gap()), "postgres_killed"
        )
        is None
    )


def test_sizes_are_formatted_with_suitable_units() -> None:
    assert [format_size(n) for n in (0, 1023, 1024, 16605632)] == [
        "0 bytes",
        "1023 bytes",
        "1.0 KiB",
        "15.8 MiB",
    ]


def test_unknown_loss_begins_at_the_fork():
    """The former leader's last recorded position is older than the WAL that the new one has."""
    found = loss(lost_host().position("pg1", 45.0, 700))
    assert found.sentence.startswith("data loss after 0/3E8 is unknown")
