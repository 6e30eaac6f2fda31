"""A standby is promoted only with all the evidence that its path requires.

Each test first shows that the whole rule table acts when the evidence is complete, and then
removes one piece at a time.
"""

from dataclasses import replace

from regnal.actors.election.state import Election
from regnal.actors.election.substates import AwaitedRecord, TakeoverStatus
from regnal.messages.cluster import (
    ClusterObserved,
    HistoryLine,
    LeaderStatus,
    SyncState,
)
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.lease import (
    AcquireLeader,
    LeaseUnconfirmed,
    ReleaseLeader,
    TakeOverLeader,
)
from regnal.messages.operations import BecomePrimary
from regnal.messages.probes import PeersProbed
from regnal.messages.settings import StandbyCluster
from regnal.messages.takeover import TakeoverDue
from tests.actors.builders import member
from tests.actors.election.views import (
    CHOSEN,
    LEADER,
    NOW,
    RACER,
    STANDBY,
    UNREACHABLE_PG2,
    decide,
    peer,
    request,
    sync,
    with_cluster,
    with_postgres,
    with_request,
    with_settings,
)

OVERDUE = AwaitedRecord(wanted=950, position=900, since=NOW - 5)


def steps_towards_promotion(view: Election) -> list[type]:
    steps = (AcquireLeader, TakeOverLeader, BecomePrimary)
    return [type(one) for one in decide(view).emitted if isinstance(one, steps)]


def assert_nothing_happens(**incomplete: Election) -> None:
    acted = [name for name, view in incomplete.items() if steps_towards_promotion(view)]
    assert acted == []


def with_lease_until(view: Election, until: float | None) -> Election:
    return replace(view, lease=replace(view.lease, until=until))


def with_probe_results(view: Election, *peers: object) -> Election:
    return replace(view, race=replace(view.race, peers=peers))


def test_no_promotion_without_lease_fencing_and_sync_claim() -> None:
    unclaimed = with_settings(CHOSEN, synchronous_mode="on")
    unclaimed = with_cluster(unclaimed, sync=sync("pg1"))
    ready = replace(
        unclaimed, promotion=replace(unclaimed.promotion, sync_is_claimed=True)
    )
    assert steps_towards_promotion(ready) == [BecomePrimary]
    assert_nothing_happens(
        lease_about_to_expire=with_lease_until(ready, NOW + 1),
        key_of_another_member=with_cluster(ready, leader="pg3"),
        fencing_failed=replace(ready, fencing=replace(ready.fencing, answer="failed")),
        fencing_unanswered=replace(
            ready, fencing=replace(ready.fencing, answer="wanted")
        ),
        claim_unconfirmed=unclaimed,
        postgres_silent=with_postgres(ready, process="unresponsive"),
    )


def test_no_race_is_won_without_evidence() -> None:
    ready = with_settings(RACER, synchronous_mode="quorum")
    ready = with_cluster(ready, sync=sync("pg2", "pg1", "pg3", quorum=1))
    assert steps_towards_promotion(ready) == [AcquireLeader]
    left = (HistoryLine(timeline=1, lsn=100, reason=""),)
    assert_nothing_happens(
        voter_silent=with_probe_results(ready, UNREACHABLE_PG2),
        voter_ahead=with_probe_results(
            ready, UNREACHABLE_PG2, peer("pg3", position=901)
        ),
        old_primary_runs=with_probe_results(
            ready, peer("pg2", role="primary"), peer("pg3")
        ),
        not_synchronous=with_cluster(
            with_settings(ready, synchronous_mode="on"), sync=sync("pg2", "pg3")
        ),
        beyond_the_fork=with_cluster(ready, history=left),
        known_to_have_diverged=with_postgres(ready, has_diverged=True),
        store_unreachable=replace(ready, store_lost_at=NOW - 1),
    )


def test_no_race_by_a_saved_configuration_that_may_predate_synchronous_mode() -> None:
    starting = with_cluster(replace(RACER, are_settings_confirmed=False), config="{}")
    assert steps_towards_promotion(starting) == [AcquireLeader]
    assert_nothing_happens(unlisted=with_cluster(starting, sync=sync("pg2", "pg3")))


def test_no_takeover_without_promises_for_the_current_sync_key() -> None:
    silent = with_cluster(STANDBY, sync=sync("pg2", "pg1", "pg3", quorum=1))

    def promised_for(revision: int) -> Election:
        due = TakeoverDue(leader="pg2", revision=revision)
        return replace(silent, takeover=TakeoverStatus(due=due))

    ready = promised_for(3)
    assert steps_towards_promotion(ready) == [TakeOverLeader]
    assert_nothing_happens(
        no_promises=silent,
        promises_for_another_revision=promised_for(2),
        store_unreachable=replace(ready, store_lost_at=NOW - 1),
        fencing_failed=replace(ready, fencing=replace(ready.fencing, answer="failed")),
    )


def test_no_promotion_in_a_switchover_without_the_shutdown_checkpoint() -> None:
    def left_at(lsn: int) -> Election:
        status = LeaderStatus(optime=lsn, left_by="pg2")
        return with_cluster(CHOSEN, leader="pg1", status=status)

    assert steps_towards_promotion(left_at(900)) == [BecomePrimary]
    behind = left_at(950)
    assert_nothing_happens(
        still_on_its_way=behind,
        never_arrives=replace(
            behind, promotion=replace(behind.promotion, awaited=OVERDUE)
        ),
    )


def test_switchover_in_a_pause_needs_the_shutdown_checkpoint_too() -> None:
    def left_at(lsn: int, mode: str = "quorum") -> Election:
        given = with_settings(CHOSEN, paused=True, synchronous_mode=mode)
        status = LeaderStatus(optime=lsn, left_by="pg2")
        given = with_cluster(given, leader="pg1", status=status, sync=sync("pg1"))
        given = replace(given, promotion=replace(given.promotion, sync_is_claimed=True))
        return with_request(given, leader="pg2", candidate="pg1")

    def overdue(given: Election) -> Election:
        return replace(given, promotion=replace(given.promotion, awaited=OVERDUE))

    assert steps_towards_promotion(left_at(900)) == [BecomePrimary]
    assert steps_towards_promotion(overdue(left_at(950, "off"))) == [BecomePrimary]
    assert_nothing_happens(
        still_on_its_way=left_at(950),
        still_on_its_way_in_asynchronous_mode=left_at(950, "off"),
        never_arrives=overdue(left_at(950)),
    )


def test_no_manual_failover_without_request_and_lease() -> None:
    behind = with_probe_results(RACER, UNREACHABLE_PG2, peer("pg3", position=901))
    requested = with_request(behind, candidate="pg1")
    paused = with_settings(with_cluster(CHOSEN, leader="pg1"), paused=True)
    requested_in_pause = with_request(paused, candidate="pg1")
    assert steps_towards_promotion(requested) == [AcquireLeader]
    assert steps_towards_promotion(requested_in_pause) == [BecomePrimary]
    assert_nothing_happens(
        no_request=behind,
        another_candidate=with_request(behind, candidate="pg3"),
        old_primary_runs=with_probe_results(requested, peer("pg2", role="primary")),
        no_request_in_pause=paused,
        lease_about_to_expire_in_pause=with_lease_until(requested_in_pause, NOW + 1),
    )


def test_no_promotion_until_both_dcs_and_settings_have_no_standby_cluster() -> None:
    assert steps_towards_promotion(CHOSEN) == [BecomePrimary]
    assert_nothing_happens(
        still_in_the_settings=with_settings(
            CHOSEN, standby_cluster=StandbyCluster(host="far")
        ),
        still_in_the_dcs=with_cluster(
            CHOSEN, config='{"standby_cluster": {"host": "far"}}'
        ),
    )


QUORUM_RACER = with_cluster(
    with_settings(RACER, synchronous_mode="quorum"),
    sync=sync("pg2", "pg1", "pg3", quorum=1),
)
"""pg1 needs the vote of pg3, which is behind it."""


def scheduled_for_later(given: Election, candidate: str) -> Election:
    later = {"scheduled_at": "2099-01-01T00:00:00+00:00"}
    failover = request("pg2", candidate).model_copy(update=later)
    return with_cluster(given, failover=failover)


def emitted_types(given: Election) -> list[type]:
    return [type(one) for one in decide(given).emitted]


def test_switchover_without_a_leader_in_a_pause_needs_all_commits() -> None:
    """PAUSE-02, SYNC-01: the leader has crashed or was stopped by an administrator."""
    paused = with_settings(QUORUM_RACER, synchronous_mode="quorum", paused=True)
    paused = with_probe_results(
        paused,
        peer("pg2", role="demoted", state="stopped", position=None),
        peer("pg3", position=800),
    )
    ready = with_request(paused, leader="pg2", candidate="pg1")
    assert steps_towards_promotion(ready) == [AcquireLeader]
    assert_nothing_happens(
        not_due=scheduled_for_later(paused, "pg1"),
        voter_ahead=with_postgres(ready, received_lsn=700, replayed_lsn=700),
        not_synchronous=with_cluster(
            with_settings(ready, synchronous_mode="on", paused=True),
            sync=sync("pg2", "pg3"),
        ),
    )


def test_promotion_in_a_pause_claims_sync_first() -> None:
    """SYNC-02."""
    given = with_settings(CHOSEN, synchronous_mode="on", paused=True)
    given = with_cluster(given, leader="pg1", sync=sync("pg2", "pg3"))
    emitted = emitted_types(with_request(given, candidate="pg1"))
    assert WriteSync in emitted
    assert BecomePrimary not in emitted


def test_replaced_primary_does_not_take_the_free_lease_in_a_pause() -> None:
    """PAUSE-03: the other members would be rewound to it after the pause."""
    given = with_settings(LEADER, synchronous_mode="on", paused=True)
    given = with_lease_until(with_postgres(given, timeline=1), None)
    forked = (HistoryLine(timeline=1, lsn=100, reason=""),)
    given = with_cluster(given, leader=None, sync=sync("pg2", "pg3"), history=forked)
    promoted_manually = with_postgres(given, timeline=3)
    assert steps_towards_promotion(promoted_manually) == [AcquireLeader]
    assert_nothing_happens(replaced=given)


def test_replaced_asynchronous_primary_does_not_take_the_free_lease_in_a_pause() -> (
    None
):
    """PAUSE-03. After a manual pg_upgrade, the last leader is on timeline 1 again."""
    given = with_lease_until(
        with_postgres(with_settings(LEADER, paused=True), timeline=1), None
    )

    def last_promoted(member):
        line = HistoryLine(timeline=1, lsn=100, reason="", leader=member)
        return with_cluster(given, leader=None, history=(line,))

    assert steps_towards_promotion(last_promoted("pg1")) == [AcquireLeader]
    assert_nothing_happens(replaced=last_promoted("pg2"))


def test_primary_that_sync_excludes_leaves_the_lease_free_in_a_pause() -> None:
    """PAUSE-03: its successor was lost before it wrote `history`."""
    given = with_lease_until(
        with_settings(LEADER, synchronous_mode="on", paused=True), None
    )
    given = with_cluster(given, leader=None, sync=sync("pg2", "pg3"), history=())
    led_last = (HistoryLine(timeline=1, lsn=100, reason="", leader="pg1"),)
    promoted_manually = with_postgres(given, timeline=2)
    assert steps_towards_promotion(promoted_manually) == [AcquireLeader]
    assert_nothing_happens(
        first_leader=with_postgres(given, timeline=1),
        later_leader=with_cluster(promoted_manually, history=led_last),
    )


def test_switchover_candidate_without_votes_does_not_block_the_election() -> None:
    """P-QUORUM-03: pg3 can never win, because pg1 is ahead of it."""
    for given in (
        with_request(QUORUM_RACER, leader="pg2", candidate="pg3"),
        scheduled_for_later(QUORUM_RACER, "pg3"),
    ):
        assert steps_towards_promotion(given) == [AcquireLeader]
        assert_nothing_happens(
            candidate_can_win=with_probe_results(given, UNREACHABLE_PG2, peer("pg3")),
            wal_may_be_arriving=replace(
                given, race=replace(given.race, peers_at=NOW - 2)
            ),
        )


def test_lease_without_votes_or_final_lsn_is_released() -> None:
    """SYNC-15: a delayed write has acquired the key, or has overwritten `status`."""
    unelected = with_lease_until(with_cluster(QUORUM_RACER, leader="pg1"), NOW + 30)
    final = LeaderStatus(optime=900, left_by="pg2")
    assert WriteSync in emitted_types(with_cluster(unelected, status=final))
    assert ReleaseLeader in emitted_types(unelected)


def test_unresponsive_voter_votes_only_with_a_position_from_after_the_leader() -> None:
    """KNOW-01: its WAL receiver may have confirmed more since the WAL was scanned."""

    def is_elected(leader_gone_for: float) -> bool:
        race = replace(QUORUM_RACER.race, leader_gone_at=NOW - leader_gone_for)
        voter = peer("pg3", state="unknown", position=800)
        probed = PeersProbed(peers=(UNREACHABLE_PG2, voter), asked_at=NOW)
        step = decide(replace(QUORUM_RACER, race=race), probed)
        return AcquireLeader in map(type, step.emitted)

    assert not is_elected(leader_gone_for=1)
    assert is_elected(leader_gone_for=10)


def test_restarted_patroni_voter_does_not_vote_while_its_replay_advances() -> None:
    """KNOW-01: it reports only its replayed LSN, and may have more WAL on disk."""

    def is_elected(*positions: int) -> bool:
        patroni = member("pg3", version="4.1.5")
        given = with_probe_results(with_cluster(QUORUM_RACER, "pg1", patroni))
        for position in positions:
            voter = peer("pg3", position=position, may_be_replaying=True)
            step = decide(given, PeersProbed(peers=(voter,), asked_at=NOW))
            given = step.state
        return given.lease.asking == "acquire"

    assert not is_elected(100, 200, 300)
    assert is_elected(100, 200, 200)


def after_leaders(key: SyncState, *leaders: str) -> Election:
    """Return pg1 after these members held the leader key. Only pg2 runs Patroni."""
    members = (member("pg2"), member("pg3", hlc="1"))
    given = with_cluster(QUORUM_RACER, "pg1", *members, sync=key)
    race = given.race
    for leader in leaders:
        led = with_cluster(given, "pg1", *members, leader=leader, sync=key).cluster
        assert led is not None
        noted = decide(given, ClusterObserved(view=led)).state.foreign.patroni_led_under
        given = replace(
            given, race=race, foreign=replace(given.foreign, patroni_led_under=noted)
        )
    return given


def test_leader_in_sync_needs_votes_after_a_patroni_member_has_led() -> None:
    """P-QUORUM-03: Patroni is promoted before it rewrites the key."""
    key = sync("pg1", "pg2", "pg3", quorum=1)

    def alone(*leaders: str) -> Election:
        return with_probe_results(after_leaders(key, *leaders), UNREACHABLE_PG2)

    assert steps_towards_promotion(after_leaders(key, "pg2")) == [AcquireLeader]
    assert steps_towards_promotion(alone("pg3")) == [AcquireLeader]
    assert_nothing_happens(
        no_votes=alone("pg2"), key_was_held_again_since=alone("pg2", "pg3")
    )


def test_leader_in_sync_votes_after_a_patroni_member_has_led() -> None:
    """P-QUORUM-03: without its vote, the standby with Patroni's commits could never win."""
    key = sync("pg3", "pg1", "pg2", quorum=1)

    def with_former_leader_at(position: int, *leaders: str) -> Election:
        former = peer("pg3", position=position, nofailover=True)
        return with_probe_results(after_leaders(key, *leaders), UNREACHABLE_PG2, former)

    elected = with_former_leader_at(800, "pg2")
    assert steps_towards_promotion(elected) == [AcquireLeader]
    assert_nothing_happens(it_is_ahead=with_former_leader_at(901, "pg2"))
    holder = with_lease_until(decide(elected).state, NOW + 30)
    own_key = with_cluster(holder, leader="pg1", sync=key).cluster
    assert own_key is not None
    holder = replace(holder, lease=replace(holder.lease, asking=None))
    emitted = decide(holder, ClusterObserved(view=own_key)).emitted
    assert ReleaseLeader not in map(type, emitted)


def test_votes_of_a_lost_election_do_not_count_in_a_later_switchover() -> None:
    """SYNC-20: the request for the lease got no response, and pg3 became the leader."""
    voters = (peer("pg2", position=800), peer("pg3", position=800))
    asked = decide(with_probe_results(QUORUM_RACER, *voters))
    assert AcquireLeader in map(type, asked.emitted)
    given = asked.state
    key = sync("pg3", "pg1", "pg2", quorum=1).model_copy(update={"revision": 9})
    led_by_pg3 = with_cluster(given, leader="pg3", sync=key).cluster
    assert led_by_pg3 is not None
    observed = ClusterObserved(view=led_by_pg3)
    for message in (observed, LeaseUnconfirmed(action="acquire", error=""), observed):
        given = decide(given, message).state

    final = LeaderStatus(optime=950, left_by="pg3")
    given = with_lease_until(with_cluster(given, leader="pg1", status=final), NOW + 30)
    given = replace(given, promotion=replace(given.promotion, awaited=OVERDUE))
    assert WriteSync not in emitted_types(given)
    assert ReleaseLeader in emitted_types(given)


def test_manual_failover_without_a_leader_overrides_check_timeline() -> None:
    """ELEC-08."""
    forked = (HistoryLine(timeline=1, lsn=950, reason=""),)
    given = with_cluster(with_settings(RACER, check_timeline=True), history=forked)
    assert steps_towards_promotion(with_request(given, candidate="pg1")) == [
        AcquireLeader
    ]
    assert_nothing_happens(automatic=given)
