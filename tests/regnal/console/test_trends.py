"""The history of write availability and lag."""

from typing import Any

import pytest

from regnal.console.trends import (
    MAX_MEMBERS,
    MAX_PERIODS,
    Trends,
    TrendSample,
)
from regnal.messages.reasons import because
from tests.actors.builders import settings
from tests.regnal.console.clusters import (
    FixedCluster,
    cluster_view,
    leader,
    standby,
    sync_key,
)

HEALTHY = cluster_view(leader(), standby("pg2", lag=700))
LEADERLESS = cluster_view(standby("pg2", lag=700), leader=None)
SAMPLE = TrendSample("accepted", "pg1", {}, is_confirmed=True, ttl=30, valid_for=30)


def seen_by_standby(**options: Any) -> FixedCluster:
    return FixedCluster(HEALTHY, settings("pg2", **options))


def periods(cluster: FixedCluster) -> list[tuple[int, int, str]]:
    """Return the known periods, in seconds before now."""
    found = cluster.console.trends(15)
    now = found["until"]
    return [
        (round(now - one["since"]), round(now - one["until"]), one["state"])
        for one in found["writes"]
    ]


def test_nothing_is_known_before_the_first_sample() -> None:
    found = seen_by_standby().console.trends(360)
    assert (found["writes"], found["lag"]) == ([], {})


def test_the_keys_of_a_failed_leader_do_not_count_as_availability() -> None:
    cluster = seen_by_standby()
    cluster.run_for(100)
    cluster.view = LEADERLESS
    cluster.run_for(20)
    assert periods(cluster) == [(120, 50, "accepted"), (20, 0, "refused")]


def test_an_update_of_the_leaders_key_shows_that_it_was_alive() -> None:
    cluster = seen_by_standby()
    cluster.run_for(90)
    cluster.view = cluster_view(leader(hlc="2.0.pg1"), standby("pg2"))
    cluster.run_for(10)
    cluster.view = LEADERLESS
    cluster.run_for(20)
    assert periods(cluster)[0] == (120, 30, "accepted")


def test_the_present_is_unknown_until_the_leader_responds() -> None:
    cluster = seen_by_standby()
    cluster.run_for(100)
    cluster.unresponsive = {"pg1"}
    cluster.forecast()
    assert periods(cluster) == [(100, 30, "accepted")]
    cluster.unresponsive, cluster.now = set(), cluster.now + 5
    cluster.forecast()
    assert periods(cluster) == [(105, 0, "accepted")]


def test_a_primary_knows_when_it_stopped_before_its_key_shows_it() -> None:
    cluster = FixedCluster(HEALTHY)
    cluster.run_for(100, is_local_primary=True)
    cluster.run_for(20)
    assert periods(cluster) == [(120, 20, "accepted"), (20, 0, "refused")]


def test_a_bootstrap_is_no_outage() -> None:
    cluster = FixedCluster(LEADERLESS.model_copy(update={"initialize": ""}))
    cluster.run_for(20)
    assert periods(cluster) == []


def test_blocked_commits_count_as_no_writes() -> None:
    cluster = FixedCluster(cluster_view(leader(trouble=str(because("COMMITS_WAIT")))))
    cluster.run_for(20, is_local_primary=True)
    assert periods(cluster) == [(20, 0, "refused")]


@pytest.mark.parametrize("member", ["pg1", "pg2"])
@pytest.mark.parametrize(
    ("trouble", "expected"),
    [
        (because("CLIENTS_WAIT", step="commits do not complete"), [(20, 0, "refused")]),
        (because("DISK_FULL", directory="/data"), []),
    ],
)
def test_a_leader_that_reports_failing_writes_does_not_count_as_available(
    member: str, trouble: object, expected: list[Any]
) -> None:
    view = cluster_view(leader(trouble=str(trouble)), standby("pg2"))
    cluster = FixedCluster(view, settings(member))
    cluster.run_for(20, is_local_primary=member == "pg1")
    assert periods(cluster) == expected
    assert cluster.console.details()["writes"] != "accepted"


@pytest.mark.parametrize(
    ("listed", "state", "writes"),
    [
        (("pg2",), "running", "accepted"),
        (("pg2",), "stopped", "unknown"),
        ((), "running", "unknown"),
    ],
)
def test_a_patroni_leader_in_strict_mode_needs_a_running_synchronous_standby(
    listed: tuple[str, ...], state: str, writes: str
) -> None:
    members = leader(hlc=None), standby("pg2", state=state)
    options = settings("pg2", synchronous_mode="on", synchronous_mode_strict=True)
    cluster = FixedCluster(cluster_view(*members, sync=sync_key(*listed)), options)
    details = cluster.console.details()
    assert details["writes"] == writes
    assert ("probably blocked" in str(details["verdict"])) == (writes == "unknown")


def test_a_missing_leader_key_proves_nothing_in_failsafe_mode() -> None:
    cluster = seen_by_standby(failsafe_mode=True)
    cluster.view = LEADERLESS
    cluster.run_for(20)
    assert periods(cluster) == []


def test_a_stall_and_a_dcs_outage_leave_gaps() -> None:
    cluster = FixedCluster(HEALTHY)
    cluster.run_for(30, is_local_primary=True)
    cluster.now += 60
    cluster.run_for(30, is_local_primary=True)
    cluster.has_dcs = False
    cluster.run_for(20)
    assert periods(cluster) == [(140, 120, "accepted"), (50, 20, "accepted")]
    lags = cluster.console.trends(15)["lag"]["pg2"]
    assert lags[-15:] == [700] * 3 + [None] * 6 + [700] * 3 + [None] * 3


def test_a_short_peak_survives_in_a_long_period_and_expires_after_six_hours() -> None:
    trends = Trends()
    for at in range(0, 7 * 3600, 20):
        lag = {600: 900, 7200: 500}.get(at, 1)
        trends.add(SAMPLE._replace(lags={"pg2": lag}), at)
    values = trends.document(6 * 3600, 7 * 3600 - 20, 0)["lag"]["pg2"]
    assert (len(values), set(values)) == (180, {1, 500})


def test_the_history_is_bounded() -> None:
    trends = Trends()
    for number in range(MAX_PERIODS + 50):
        name = f"pod-{number}"
        trends.add(SAMPLE._replace(leader=name, lags={name: 1}), number / 10)
    found = trends.document(900, 200, 0)
    assert len(found["writes"]) <= MAX_PERIODS
    assert len(found["lag"]) == MAX_MEMBERS
    assert name in found["lag"]
