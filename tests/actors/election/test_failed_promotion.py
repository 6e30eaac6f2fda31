"""After a failed promotion the lease is released so that another member can try."""

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.messages.cluster import FailoverRequest
from regnal.messages.dcs_commands import WriteFailover
from regnal.messages.fencing import FencingJudged
from regnal.messages.lease import AcquireLeader, LeaderReleased, ReleaseLeader
from regnal.messages.operations import BecomePrimary, IntentFailed
from regnal.messages.probes import PeersProbed, PeerStatus
from regnal.messages.reasons import because
from tests.actors.builders import (
    HEARTBEAT,
    ActorHarness,
    acquired,
    cluster_observed,
    configured,
    phase,
    standby,
    start_actor,
)
from tests.actors.election.views import confirm_claim

LOOP_WAIT = 10.0
OBSERVED = standby(receiver=None)
REFUSED = IntentFailed(
    intent="become_primary", reason=because("PRE_PROMOTE_REFUSED", status=1)
)


def promoting(candidate: str | None) -> ActorHarness[Election]:
    """Return pg1 during its promotion, after a switchover gave it the lease."""
    request = FailoverRequest(
        leader="pg2", candidate=candidate, scheduled_at=None, revision=7
    )
    harness = start_actor(
        ELECTION,
        configured(loop_wait=LOOP_WAIT),
        phase("standby"),
        OBSERVED,
        cluster_observed("pg1", "pg2", leader="pg1", failover=request),
        acquired(until=130.0),
        FencingJudged(verdict="stands"),
    )
    harness = confirm_claim(harness)
    assert harness.of(BecomePrimary), harness.step
    return harness


def test_failed_promotion_releases_lease_and_clears_own_request() -> None:
    harness = promoting("pg1").receive(REFUSED)
    assert harness.of(ReleaseLeader)
    (cleared,) = harness.of(WriteFailover)
    assert (cleared.candidate, cleared.if_revision) == (None, 7)


def test_request_for_another_candidate_is_kept() -> None:
    harness = promoting("pg2").receive(REFUSED)
    assert harness.of(ReleaseLeader)
    assert not harness.of(WriteFailover)


def test_released_lease_is_not_reacquired_immediately() -> None:
    """The other members race first; this member retries if there is still no leader."""
    harness = promoting("pg1").receive(REFUSED, LeaderReleased(member="pg1"))
    harness = harness.receive(cluster_observed("pg1", "pg2", leader="pg1"))
    assert not harness.of(AcquireLeader), "a stale view still names this member"
    harness = harness.receive(cluster_observed("pg1", "pg2", leader=None), at=101.0)
    harness = harness.receive(peer_response(at=101.0))
    assert not harness.of(AcquireLeader)
    later = 100.0 + LOOP_WAIT
    harness = harness.receive(HEARTBEAT, OBSERVED, peer_response(at=later), at=later)
    assert harness.of(AcquireLeader)


def peer_response(at: float) -> PeersProbed:
    other = PeerStatus(
        name="pg2", answered=True, role="replica", state="running", position=800
    )
    return PeersProbed(peers=(other,), asked_at=at)
