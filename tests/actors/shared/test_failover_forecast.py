"""The forecast of the election that would follow the loss of the leader's host."""

from typing import Any

from regnal.actors.shared.failover_forecast import FailoverForecast, forecast_failover
from regnal.messages.cluster import FailoverRequest, LeaderStatus, SyncState
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import because
from tests.actors.builders import member, settings, view

LSN = 10**8


def peer(name: str, lag: int = 0, **fields: Any) -> PeerStatus:
    defaults = {"answered": True, "role": "replica", "state": "running", "timeline": 1}
    return PeerStatus(name=name, position=LSN - lag, **(defaults | fields))


def sync(*standbys: str, **fields: Any) -> SyncState:
    defaults = {"leader": "pg1", "quorum": 0, "revision": 1}
    return SyncState(standbys=standbys, **(defaults | fields))


def forecast(
    *standbys: PeerStatus,
    keys: dict[str, Any] | None = None,
    sites: dict[str, str] | None = None,
    **options: Any,
) -> FailoverForecast:
    peers = (peer("pg1", role="primary"), *standbys)
    members = [member(one.name, site=(sites or {}).get(one.name)) for one in peers]
    cluster = view(*members, **({"status": LeaderStatus(optime=LSN)} | (keys or {})))
    return forecast_failover(cluster, settings(**options), peers)


def test_the_standby_with_the_most_wal_takes_over_and_may_lack_commits() -> None:
    found = forecast(peer("pg2", 500), peer("pg3", 20))
    assert found.successor == "pg3"
    assert not found.keeps_commits
    assert found.takeover_after is None


def test_the_site_of_the_leader_is_preferred() -> None:
    sites = {"pg1": "a", "pg2": "b", "pg3": "a"}
    assert forecast(peer("pg2"), peer("pg3"), sites=sites).successor == "pg3"


def test_the_candidate_of_a_pending_switchover_is_preferred() -> None:
    request = FailoverRequest(
        leader="pg1", candidate="pg3", scheduled_at="2030-01-01T00:00Z", revision=1
    )
    found = forecast(peer("pg2"), peer("pg3", 9), keys={"failover": request})
    assert found.successor == "pg3"


def test_no_member_takes_over_if_all_are_ineligible() -> None:
    found = forecast(peer("pg2", 2 * 1024**2), peer("pg3", nofailover=True))
    assert (found.successor, found.blocker) == (None, "no_candidate")
    codes = [one.verdict.code for one in found.candidates]
    assert codes == ["CANDIDATE_LAG", "CANDIDATE_NOFAILOVER"]


def test_the_padding_before_a_shutdown_checkpoint_is_not_lag() -> None:
    status = LeaderStatus(optime=LSN + 2**24, left_by="pg1", switch_lsn=LSN)
    found = forecast(peer("pg2", 20), peer("pg3", 2 * 1024**2), keys={"status": status})
    assert [one.verdict.code for one in found.candidates] == ["BEST", "CANDIDATE_LAG"]


def test_a_pause_prevents_the_failover() -> None:
    assert forecast(peer("pg2"), paused=True).blocker == "paused"


def test_a_second_primary_prevents_the_failover() -> None:
    found = forecast(peer("pg2"), peer("pg3", role="primary"))
    assert found.blocker == because("PRIMARY_STILL_RUNS", member="pg3")


def test_a_scheduled_candidate_that_cannot_win_the_vote_excludes_nobody() -> None:
    request = FailoverRequest(
        leader="pg1", candidate="pg3", scheduled_at="2030-01-01T00:00Z", revision=1
    )
    keys = {"failover": request, "sync": sync("pg2", "pg3", quorum=1)}
    found = forecast(peer("pg2"), peer("pg3", 9), keys=keys, synchronous_mode="quorum")
    assert found.successor == "pg2"


def test_the_synchronous_standby_takes_over_and_keeps_all_commits() -> None:
    found = forecast(
        peer("pg2"), peer("pg3", 9), keys={"sync": sync("pg3")}, synchronous_mode="on"
    )
    assert (found.successor, found.keeps_commits) == ("pg3", True)


def test_commits_are_not_promised_unless_they_wait_for_a_standby() -> None:
    assert not forecast(peer("pg2"), synchronous_mode="on").keeps_commits
    assert not forecast(
        peer("pg2"),
        keys={"sync": sync("pg2")},
        synchronous_mode="on",
        synchronous_commit="local",
    ).keeps_commits


def test_a_quorum_election_needs_the_other_voter() -> None:
    keys = {"sync": sync("pg2", "pg3", quorum=1, takeover_after=2)}
    found = forecast(peer("pg2"), peer("pg3", 9), keys=keys, synchronous_mode="quorum")
    assert (found.successor, found.takeover_after) == ("pg2", 2)
    down = PeerStatus(name="pg3", answered=False)
    found = forecast(peer("pg2"), down, keys=keys, synchronous_mode="quorum")
    assert (found.successor, found.blocker) == (None, "no_quorum")
