"""Rules of the leader race, which chooses a new leader when the leader key is gone.

ELEC-05, ELEC-07 to ELEC-09, ELEC-20, ELEC-25, ELEC-27, P-ELEC-01, P-ELEC-06, P-ELEC-22,
SYNC-01, SYNC-02, SYNC-10, SYNC-11, P-SYNC-01, P-SYNC-02, P-QUORUM-03, P-FSAFE-03,
P-FSAFE-06, WDOG-04, CB-08, REPL-10.
"""

from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.election import race as rules
from regnal.actors.election.state import Election
from regnal.messages.availability import LoginChecked
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import (
    ClusterObserved,
    FailsafeMember,
    HistoryLine,
    LeaderStatus,
    LeaderView,
)
from regnal.messages.lease import (
    AcquireLeader,
    LeaderAcquired,
    LeaseRefused,
    ReleaseLeader,
)
from regnal.messages.operations import BecomePrimary
from regnal.messages.postgres import ObservePostgres, ReplicationEnded
from regnal.messages.probes import PeersProbed, PeerStatus, ProbePeers
from regnal.messages.reasons import because
from tests.actors.builders import (
    acquired,
    cluster_observed,
    configured,
    member,
    tags,
    term,
)
from tests.actors.election.views import (
    LEADER,
    MEMBERS,
    NOW,
    RACER,
    STANDBY,
    UNREACHABLE_PG2,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    posted,
    request,
    sync,
    with_cluster,
    with_postgres,
    with_request,
    with_settings,
)


def race_against(
    *peers: PeerStatus, given: Election = RACER, **settings: Any
) -> Election:
    """Return a standby at LSN 900 with these current probe results."""
    changed = with_settings(given, **settings) if settings else given
    return replace(changed, race=replace(changed.race, peers=peers))


def synchronous(
    *standbys: str, leader: str = "pg2", mode: str = "on", quorum: int = 0
) -> Election:
    return with_cluster(
        with_settings(RACER, synchronous_mode=mode),
        sync=sync(leader, *standbys, quorum=quorum),
    )


AHEAD = race_against(UNREACHABLE_PG2, peer("pg3", position=901))

SAME_LSN = race_against(UNREACHABLE_PG2, peer("pg0"))
"""A leader race in which pg0 has the same LSN as this member, and its name sorts first.
"""

RUNNING = race_against(peer("pg2", role="primary", position=5000), peer("pg3"))

WITHOUT_DAEMON = race_against(
    UNREACHABLE_PG2.model_copy(update={"takes_writes": True}), peer("pg3")
)


def at_sites(given: Election, **sites: str) -> Election:
    """Return the state with each member at the given site. The site of this member,
    pg1, is set in its settings.
    """
    members = tuple(
        present.model_copy(update={"site": sites.get(present.name)})
        for present in given.known_members
    )
    present = tuple(one for one in members if one.name != "pg2")
    return with_cluster(
        replace(with_settings(given, site=sites["pg1"]), known_members=members),
        members=present,
    )


NEAR = at_sites(
    race_against(UNREACHABLE_PG2, peer("pg3", failover_priority=9)),
    pg1="east",
    pg2="east",
    pg3="west",
)
"""A leader race in which pg3 has the same LSN and a higher priority, but only this
member is at the former leader's site.
"""

FAR = at_sites(
    race_against(UNREACHABLE_PG2, peer("pg3", position=900)),
    pg1="west",
    pg2="east",
    pg3="east",
)
"""A leader race in which pg3 has the same LSN and this member's name sorts first, but
only pg3 is at the former leader's site.
"""

WAITING = replace(SAME_LSN, race=replace(SAME_LSN.race, may_try_at=NOW))
"""The wait for the preferred candidate is over."""

TAGGED = with_settings(RACER, tags=tags(nofailover=True))

PAUSED = with_settings(STANDBY, paused=True)

FAILSAFE = with_settings(RACER, failsafe_mode=True)

PROMISED = replace(
    FAILSAFE, failsafe=replace(FAILSAFE.failsafe, promised_until=NOW + 20)
)

SUSPICIOUS = replace(STANDBY, race=replace(STANDBY.race, suspicious_since=NOW - 1))

NO_HISTORY = with_cluster(
    race_against(UNREACHABLE_PG2, peer("pg3", position=999)), history=None
)
"""pg3 is ahead, and the DCS has no history for its timeline."""

LAGGING = with_cluster(RACER, status=LeaderStatus(optime=900 + 1048577))

FIRING_CASES = {
    "ELEC-07: no member is ahead": RuleCase(
        rules.acquire_as_the_best_candidate, RACER, (AcquireLeader,)
    ),
    "ELEC-09: the member that is ahead is tagged nofailover": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(UNREACHABLE_PG2, peer("pg3", position=999, nofailover=True)),
        (AcquireLeader,),
    ),
    "KNOW-02: the member that is behind is not running": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(UNREACHABLE_PG2, peer("pg3", position=800, state="starting")),
        (AcquireLeader,),
    ),
    "WDOG-04: the member that is ahead lacks a required watchdog": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(UNREACHABLE_PG2, peer("pg3", position=999, watchdog_failed=True)),
        (AcquireLeader,),
    ),
    "P-ELEC-01: same LSN, higher priority": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(UNREACHABLE_PG2, peer("pg0"), tags=tags(failover_priority=2)),
        (AcquireLeader,),
    ),
    "P-ELEC-01: the former leader's priority is ignored": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(peer("pg2", failover_priority=9)),
        (AcquireLeader,),
    ),
    "ELEC-07: no member responds": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(UNREACHABLE_PG2, peer("pg3", answered=False, position=None)),
        (AcquireLeader,),
    ),
    "ELEC-08: the member that is ahead is on an old timeline": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_cluster(
            with_postgres(
                race_against(
                    UNREACHABLE_PG2, peer("pg3", position=999), check_timeline=True
                ),
                timeline=2,
            ),
            history=(HistoryLine(timeline=1, lsn=500, reason=""),),
        ),
        (AcquireLeader,),
    ),
    "invariant 3: the member that is ahead has diverged": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_cluster(
            with_postgres(
                race_against(UNREACHABLE_PG2, peer("pg3", position=999)), timeline=2
            ),
            history=(HistoryLine(timeline=1, lsn=998, reason=""),),
        ),
        (AcquireLeader,),
    ),
    "KNOW-09: the member that is ahead diverged on the same timeline": RuleCase(
        rules.acquire_as_the_best_candidate,
        race_against(UNREACHABLE_PG2, peer("pg3", position=999, diverged=True)),
        (AcquireLeader,),
    ),
    "KNOW-01: the member ahead is on an older timeline, fork point unknown": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_postgres(NO_HISTORY, timeline=2),
        (AcquireLeader,),
    ),
    "KNOW-01: this member is on an older timeline, fork point unknown": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        replace(
            NO_HISTORY,
            race=replace(
                NO_HISTORY.race, peers=(peer("pg3", timeline=2, position=800),)
            ),
        ),
        (CandidacyJudged,),
    ),
    "SYNC-01: a synchronous standby": RuleCase(
        rules.acquire_as_the_best_candidate, synchronous("pg1"), (AcquireLeader,)
    ),
    "SYNC-10: whatever the case of its name": RuleCase(
        rules.acquire_as_the_best_candidate, synchronous("PG1"), (AcquireLeader,)
    ),
    "SYNC-01: the member that is ahead is not synchronous": RuleCase(
        rules.acquire_as_the_best_candidate,
        replace(
            synchronous("pg1"),
            race=replace(synchronous("pg1").race, peers=(peer("pg3", position=5000),)),
        ),
        (AcquireLeader,),
    ),
    "P-SYNC-18: without a sync key every member is eligible": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_settings(RACER, synchronous_mode="on"),
        (AcquireLeader,),
    ),
    "P-SYNC-02: a manual failover to an asynchronous member": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_request(synchronous("pg3"), candidate="pg1"),
        (AcquireLeader,),
    ),
    "P-QUORUM-03: enough voters are not ahead": RuleCase(
        rules.acquire_as_the_best_candidate,
        synchronous("pg1", "pg3", mode="quorum", quorum=1),
        (AcquireLeader,),
    ),
    "P-QUORUM-03: the last leader may return if no member is ahead": RuleCase(
        rules.acquire_as_the_best_candidate,
        replace(
            synchronous("pg2", "pg3", leader="pg1", mode="quorum", quorum=2),
            last_leader="pg1",
        ),
        (AcquireLeader,),
    ),
    "P-FSAFE-03: listed": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_cluster(
            FAILSAFE, failsafe=(FailsafeMember(name="pg1", api_url="http://pg1"),)
        ),
        (AcquireLeader,),
    ),
    "ELEC-25: the requested candidate, although it is behind": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_request(AHEAD, candidate="pg1"),
        (AcquireLeader,),
    ),
    "ELEC-27: the requested candidate is ineligible": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_request(
            race_against(UNREACHABLE_PG2, peer("pg3", position=800, nofailover=True)),
            candidate="pg3",
        ),
        (AcquireLeader,),
    ),
    "P-ELEC-24: same LSN, at the site of the last leader": RuleCase(
        rules.acquire_as_the_best_candidate, NEAR, (AcquireLeader,)
    ),
    "P-ELEC-24: same LSN, at another site, after the wait": RuleCase(
        rules.acquire_as_the_next_candidate,
        replace(FAR, race=replace(FAR.race, may_try_at=NOW)),
        (AcquireLeader,),
    ),
    "flows 3: same LSN, after the wait": RuleCase(
        rules.acquire_as_the_next_candidate, WAITING, (AcquireLeader,)
    ),
    "P-ELEC-01: lower priority, after the wait": RuleCase(
        rules.acquire_as_the_next_candidate,
        replace(
            race_against(UNREACHABLE_PG2, peer("pg3", failover_priority=5)),
            race=replace(
                race_against(UNREACHABLE_PG2, peer("pg3", failover_priority=5)).race,
                may_try_at=NOW,
            ),
        ),
        (AcquireLeader,),
    ),
    "ELEC-07: another member is ahead": RuleCase(
        rules.leave_the_race_to_a_better_one, AHEAD
    ),
    "ELEC-07: this member lags too far": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        LAGGING,
        (CandidacyJudged,),
    ),
    "ELEC-08: this member is on an old timeline": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        with_cluster(
            with_settings(RACER, check_timeline=True),
            history=(HistoryLine(timeline=1, lsn=500, reason=""),),
        ),
        (CandidacyJudged,),
    ),
    "SYNC-01: this member is not synchronous": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        synchronous("pg3"),
        (CandidacyJudged,),
    ),
    "P-SYNC-01: nor for a switchover": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        with_request(synchronous("pg3"), leader="pg2", candidate="pg1"),
        (CandidacyJudged,),
    ),
    "P-QUORUM-03: too few voters responded": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        replace(
            synchronous("pg1", "pg3", mode="quorum", quorum=1),
            race=replace(
                synchronous("pg1", "pg3", mode="quorum", quorum=1).race,
                peers=(UNREACHABLE_PG2,),
            ),
        ),
        (CandidacyJudged(reason=because("TOO_FEW_VOTERS")),),
    ),
    "KNOW-01: a voter that is still replaying is not called missing": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        race_against(
            UNREACHABLE_PG2,
            peer("pg3", position=800, end="unknown"),
            given=replace(
                synchronous("pg1", "pg3", mode="quorum", quorum=1),
                race=replace(RACER.race, awaits_since=NOW - 60),
            ),
        ),
        (CandidacyJudged(reason=because("VOTERS_NOT_READY", members="pg3")),),
    ),
    "P-QUORUM-03: a non-voter needs one more vote": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        synchronous("pg3", "pg4", mode="quorum", quorum=1),
        (CandidacyJudged(reason=because("TOO_FEW_VOTERS")),),
    ),
    "P-FSAFE-03: not listed": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        with_cluster(
            FAILSAFE, failsafe=(FailsafeMember(name="pg3", api_url="http://pg3"),)
        ),
        (CandidacyJudged,),
    ),
    "WDOG-04: the local guard or watchdog does not work": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win,
        replace(RACER, fencing=replace(RACER.fencing, answer="failed")),
        (CandidacyJudged,),
    ),
    "ELEC-25: another candidate was requested": RuleCase(
        rules.leave_the_race_to_a_better_one, with_request(RACER, candidate="pg3")
    ),
    "ELEC-07: tags make this member ineligible": RuleCase(
        rules.stay_out_of_the_race, TAGGED, (CandidacyJudged,)
    ),
    "P-ELEC-06: the old leader still runs": RuleCase(
        rules.stand_back_for_a_running_primary, RUNNING
    ),
    "P-ELEC-06: it accepts writes, and its daemon does not respond": RuleCase(
        rules.stand_back_for_a_running_primary, WITHOUT_DAEMON
    ),
    "P-ELEC-06: it still does at the reevaluation, so the reason is published": RuleCase(
        rules.stand_back_for_a_running_primary,
        replace(WITHOUT_DAEMON, race=replace(WITHOUT_DAEMON.race, may_try_at=NOW)),
        (CandidacyJudged,),
    ),
    "P-FSAFE-06: a primary continues without the DCS": RuleCase(
        rules.leave_the_lease_to_a_primary_without_a_store, PROMISED, (CandidacyJudged,)
    ),
    "P-FSAFE-06: a failsafe grant was given during the lease request": RuleCase(
        rules.leave_the_lease_to_a_primary_without_a_store,
        replace(PROMISED, lease=replace(PROMISED.lease, until=NOW + 30)),
        (ReleaseLeader,),
    ),
    "flows 3: the receiver lost the leader": RuleCase(
        rules.probe_the_members_on_suspicion,
        replace(SUSPICIOUS, race=replace(SUSPICIOUS.race, peers_at=NOW - 60)),
        (ProbePeers,),
    ),
    "flows 3: the key is gone": RuleCase(
        rules.probe_the_members_on_suspicion,
        replace(RACER, race=replace(RACER.race, peers_at=NOW - 3)),
        (ProbePeers,),
    ),
    "KNOW-01: the local server may have stalled since the last poll": RuleCase(
        rules.probe_the_members_on_suspicion,
        replace(RACER, race=replace(RACER.race, peers_at=NOW - 3), observed_at=NOW - 1),
        (ProbePeers, ObservePostgres),
    ),
    "ELEC-07: the probe results are missing": RuleCase(
        rules.wait_for_the_answers,
        replace(RACER, race=replace(RACER.race, peers_at=NOW - 3, probing=True)),
    ),
}

NON_FIRING_CASES = {
    "KNOW-01: no history, same timeline as the member that is ahead": RuleCase(
        rules.acquire_as_the_best_candidate, NO_HISTORY
    ),
    "KNOW-01: no history, and the local timeline is unknown": RuleCase(
        rules.acquire_as_the_best_candidate, with_postgres(NO_HISTORY, timeline=0)
    ),
    "ELEC-07: another member is ahead, but this one is eligible": RuleCase(
        rules.stay_out_of_a_race_that_we_must_not_win, AHEAD
    ),
    "invariant 3: the member ahead is on an old timeline but has not diverged": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_cluster(
            with_postgres(
                race_against(UNREACHABLE_PG2, peer("pg3", position=999)), timeline=2
            ),
            history=(HistoryLine(timeline=1, lsn=999, reason=""),),
        ),
    ),
    "invariant 3: this member has diverged": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_cluster(RACER, history=(HistoryLine(timeline=1, lsn=899, reason=""),)),
    ),
    "KNOW-09: this member has diverged on the cluster's timeline": RuleCase(
        rules.acquire_as_the_best_candidate, with_postgres(RACER, has_diverged=True)
    ),
    "ELEC-07: there is a leader": RuleCase(
        rules.acquire_as_the_best_candidate, STANDBY
    ),
    "KNOW-01: the local server was not polled since the probe": RuleCase(
        rules.acquire_as_the_best_candidate,
        replace(RACER, race=replace(RACER.race, looked_for_at=NOW + 0.1)),
    ),
    "ELEC-07: the probe results are stale": RuleCase(
        rules.acquire_as_the_best_candidate,
        replace(RACER, race=replace(RACER.race, peers_at=NOW - 3)),
    ),
    "ELEC-09: this member is tagged nofailover": RuleCase(
        rules.acquire_as_the_best_candidate,
        TAGGED,
    ),
    "P-ELEC-22: PostgreSQL is starting": RuleCase(
        rules.acquire_as_the_best_candidate,
        with_postgres(replace(RACER, phase="starting"), process="starting"),
    ),
    "PAUSE-03: in pause": RuleCase(
        rules.acquire_as_the_best_candidate, with_settings(RACER, paused=True)
    ),
    "P-ELEC-13: the DCS was wiped": RuleCase(
        rules.acquire_as_the_best_candidate, with_cluster(RACER, initialize=None)
    ),
    "flows 6: the DCS is unreachable": RuleCase(
        rules.acquire_as_the_best_candidate, replace(RACER, store_lost_at=NOW - 1)
    ),
    "the daemon is shutting down": RuleCase(
        rules.acquire_as_the_best_candidate,
        replace(RACER, shutdown=replace(RACER.shutdown, asked=True)),
    ),
    "CB-08: the last promotion has just failed": RuleCase(
        rules.acquire_as_the_best_candidate,
        replace(RACER, race=replace(RACER.race, stand_back_until=NOW + 1)),
    ),
    "flows 3: same LSN, during the wait": RuleCase(
        rules.acquire_as_the_next_candidate,
        replace(SAME_LSN, race=replace(SAME_LSN.race, may_try_at=NOW + 0.1)),
    ),
    "ELEC-07: behind, however long the wait": RuleCase(
        rules.acquire_as_the_next_candidate,
        replace(AHEAD, race=replace(AHEAD.race, may_try_at=NOW - 60)),
    ),
    "ELEC-07: this member is the best candidate": RuleCase(
        rules.leave_the_race_to_a_better_one, RACER
    ),
    "ELEC-07: no tag makes this member ineligible": RuleCase(
        rules.stay_out_of_the_race, RACER
    ),
    "ELEC-07: the reason has just been reported": RuleCase(
        rules.stay_out_of_the_race,
        replace(TAGGED, race=replace(TAGGED.race, may_try_at=NOW + 1)),
    ),
    "P-ELEC-06: it does not respond": RuleCase(
        rules.stand_back_for_a_running_primary, RACER
    ),
    "P-ELEC-06: an unresponsive server is not considered writable": RuleCase(
        rules.stand_back_for_a_running_primary,
        race_against(UNREACHABLE_PG2.model_copy(update={"takes_writes": False})),
    ),
    "SYNC-11: the former leader is ahead and a standby": RuleCase(
        rules.stand_back_for_a_running_primary,
        race_against(peer("pg2", position=5000)),
    ),
    "P-FSAFE-06: the promise is over": RuleCase(
        rules.leave_the_lease_to_a_primary_without_a_store,
        replace(FAILSAFE, failsafe=replace(FAILSAFE.failsafe, promised_until=NOW)),
    ),
    "flows 3: no reason": RuleCase(
        rules.probe_the_members_on_suspicion,
        replace(STANDBY, race=replace(STANDBY.race, peers_at=NOW - 60)),
    ),
    "flows 3: the probe is in flight": RuleCase(
        rules.probe_the_members_on_suspicion,
        replace(
            SUSPICIOUS, race=replace(SUSPICIOUS.race, peers_at=NOW - 60, probing=True)
        ),
    ),
    "ELEC-07: the probe results have arrived": RuleCase(
        rules.wait_for_the_answers, RACER
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=list(FIRING_CASES))
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=list(NON_FIRING_CASES))
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_tie_is_won_by_member_at_site_of_last_leader() -> None:
    assert_rule_fires(RuleCase(rules.leave_the_race_to_a_better_one, FAR))


@pytest.mark.parametrize("fault", [{"refuses_clients": True}, {"disk_full": True}])
def test_an_impaired_member_wins_only_with_more_wal(fault) -> None:
    """CONN-03."""
    level = race_against(peer("pg0", **fault, failover_priority=9))
    assert decide(level).rule == "acquire_as_the_best_candidate"
    ahead = race_against(peer("pg0", **fault, position=901))
    assert decide(ahead).rule == "leave_the_race_to_a_better_one"


@pytest.mark.parametrize(
    ("pid", "rule"),
    [(7, "leave_the_race_to_a_better_one"), (6, "acquire_as_the_best_candidate")],
    ids=["its server", "an earlier server"],
)
def test_a_member_that_refuses_clients_yields_to_an_equal(pid: int, rule: str) -> None:
    """CONN-03."""
    given = with_postgres(race_against(peer("pg3")), postmaster_pid=7)
    refused = LoginChecked(postmaster_pid=pid, error="FATAL", affects_every_client=True)
    assert decide(given, refused).rule == rule


def test_outranked_member_never_acquires_lease() -> None:
    """ELEC-07, SYNC-01: this holds in every situation in which the member withdraws
    from the race.
    """
    for name, case in FIRING_CASES.items():
        if case.rule is not rules.leave_the_race_to_a_better_one:
            continue
        waited = replace(
            case.given, race=replace(case.given.race, may_try_at=NOW - 100)
        )
        assert not any(isinstance(m, AcquireLeader) for m in decide(waited).emitted), (
            name
        )


def test_journal_records_verdict_for_each_candidate() -> None:
    """docs/architecture.md 3: a verdict per candidate."""
    given = race_against(
        UNREACHABLE_PG2, peer("pg3", position=800), peer("pg4", nofailover=True)
    )
    verdicts = {c.member: c.verdict.code for c in decide(given).facts["candidates"]}
    assert verdicts == {
        "pg1": "BEST",
        "pg2": "CANDIDATE_NOT_REACHABLE",
        "pg3": "CANDIDATE_BEHIND",
        "pg4": "CANDIDATE_NOFAILOVER",
    }


def test_member_records_reason_each_time_it_yields() -> None:
    """LOG-08: also if another rule already made it back off."""
    waiting = replace(AHEAD, race=replace(AHEAD.race, may_try_at=NOW + 1))
    step = decide(waiting)
    assert step.rule == "leave_the_race_to_a_better_one"
    assert step.facts["reason"].code == "CANDIDATE_BEHIND"


def test_members_whose_keys_vanished_are_probed() -> None:
    result = decide(STANDBY, cluster_observed("pg1", leader=None)).state
    (probe,) = (
        m
        for m in decide(
            replace(result, race=replace(result.race, probing=False, peers_at=NOW - 60))
        ).emitted
        if isinstance(m, ProbePeers)
    )
    assert [target.name for target in probe.targets] == ["pg2", "pg3"]


@pytest.mark.parametrize(
    ("members", "within"),
    [
        pytest.param(("pg1", "pg3"), 0.5, id="its key is gone: its lease expired"),
        pytest.param(
            ("pg1", "pg2", "pg3"), None, id="its key exists: it may be the leader"
        ),
    ],
)
def test_the_former_leader_is_not_waited_for_in_full(
    members: tuple[str, ...], within: float | None
) -> None:
    """A host that is down neither responds nor refuses the connection."""
    given = with_cluster(
        replace(
            STANDBY,
            last_leader="pg2",
            race=replace(STANDBY.race, peers_at=NOW - 60),
        ),
        *(present for present in STANDBY.known_members if present.name in members),
        leader=None,
    )
    (probe,) = (m for m in decide(given).emitted if isinstance(m, ProbePeers))
    found = {target.name: target.within for target in probe.targets}
    assert found == {"pg2": within, "pg3": None}

    expired = given.cluster.model_copy(update={"has_expired_lease": True})
    emitted = decide(replace(given, cluster=expired)).emitted
    (probe,) = (m for m in emitted if isinstance(m, ProbePeers))
    assert [target.within for target in probe.targets] == [0.5, None]


@pytest.mark.parametrize(
    ("last_leader", "before", "expected_url"),
    [
        pytest.param("pg2", {}, None, id="its guard has fenced it"),
        pytest.param(
            "pg2",
            {"settings": PAUSED.settings},
            "postgres://pg2:5432/postgres",
            id="nothing fences in pause",
        ),
        pytest.param(
            None,
            {"cluster": None},
            "postgres://pg2:5432/postgres",
            id="it is unknown how the last term ended",
        ),
    ],
)
def test_unfenced_former_leader_is_probed_over_sql(
    last_leader: str | None, before: dict[str, Any], expected_url: str | None
) -> None:
    """Invariant 1: its daemon may be down while PostgreSQL accepts writes."""
    race = replace(STANDBY.race, peers_at=NOW - 60)
    given = replace(STANDBY, last_leader=last_leader, race=race, **before)
    result = decide(given, cluster_observed(*STANDBY.known_members, leader=None)).state
    resumed = replace(
        result, settings=STANDBY.settings, race=replace(result.race, probing=False)
    )
    (probe,) = (m for m in decide(resumed).emitted if isinstance(m, ProbePeers))
    probed_urls = {target.name: target.conn_url for target in probe.targets}
    assert probed_urls["pg2"] == expected_url
    # This stops once there is a new leader.
    with_leader = decide(
        resumed, cluster_observed(*STANDBY.known_members, leader="pg3")
    ).state
    assert not with_leader.foreign.left_unfenced


def test_reason_names_writable_primary_without_daemon() -> None:
    reason = decide(WITHOUT_DAEMON).facts["reason"]
    assert (reason.code, reason.parameters[0].value) == (
        "PRIMARY_WITHOUT_DAEMON",
        "pg2",
    )


def test_members_listed_only_in_failsafe_key_are_probed() -> None:
    given = with_cluster(
        replace(FAILSAFE, race=replace(FAILSAFE.race, peers_at=NOW - 60)),
        failsafe=(FailsafeMember(name="pg9", api_url="http://pg9"),),
    )
    (probe,) = (m for m in decide(given).emitted if isinstance(m, ProbePeers))
    assert [target.name for target in probe.targets] == ["pg2", "pg3", "pg9"]


def test_nothing_is_acquired_on_suspicion() -> None:
    """docs/internals.md, flow 3: members probe early but decide only when the key is gone."""
    result = decide(STANDBY, ReplicationEnded(received_lsn=900))
    assert [type(m) for m in result.emitted if isinstance(m, ProbePeers)] == [
        ProbePeers
    ]
    after_response = decide(
        result.state, PeersProbed(peers=RACER.race.peers, asked_at=NOW)
    )
    assert not any(isinstance(m, AcquireLeader) for m in after_response.emitted)
    gone = decide(after_response.state, cluster_observed(*MEMBERS, leader=None))
    assert [type(m) for m in gone.emitted if isinstance(m, AcquireLeader)]


def test_the_loser_of_the_race_follows_the_winner() -> None:
    request_pending = replace(RACER, lease=replace(RACER.lease, asking="acquire"))
    refused = decide(
        request_pending, LeaseRefused(action="acquire", holder="pg3")
    ).state
    result = decide(refused, cluster_observed(*MEMBERS, leader="pg3"))
    assert result.rule == "follow_the_leader"


def test_lower_ranked_candidate_waits_longer() -> None:
    """docs/internals.md, flow 3: staggered attempts avoid concurrent requests to the DCS."""
    waits = []
    for peers in ((peer("pg0"),), (peer("pg0"), peer("pg00", position=950))):
        result = decide(race_against(*peers)).state
        assert result.race.may_try_at is not None
        waits.append(result.race.may_try_at - NOW)
    assert waits == sorted(set(waits))


def test_a_running_primary_is_no_longer_reported_once_it_has_stopped() -> None:
    """P-ELEC-06"""
    reason = because("PRIMARY_STILL_RUNS", member="pg2")
    waiting = replace(RUNNING, race=replace(RUNNING.race, unfit=reason))
    assert CandidacyJudged(reason=None) not in decide(waiting).emitted
    stopped = replace(RACER, race=replace(RACER.race, unfit=reason))
    assert CandidacyJudged(reason=None) in decide(stopped).emitted


def test_failsafe_grant_blocks_race_for_ttl() -> None:
    result = decide(FAILSAFE, posted()).state
    assert result.failsafe.promised_until == NOW + 30
    fresh = replace(result, race=replace(result.race, peers_at=NOW + 29))
    assert decide(fresh, at=NOW + 29).rule == (
        "leave_the_lease_to_a_primary_without_a_store"
    )
    fresh = replace(result, race=replace(result.race, peers_at=NOW + 30))
    assert decide(fresh, at=NOW + 30).rule == "acquire_as_the_best_candidate"


def test_a_member_with_a_failsafe_grant_reports_whether_the_primary_runs() -> None:
    """P-FSAFE-06: the verdict has no other evidence once the primary's keys have expired."""
    granted = because("FAILSAFE_GRANT", member="pg1")
    running = because("PRIMARY_STILL_RUNS", member="pg2")
    given = replace(PROMISED, race=replace(RUNNING.race, unfit=granted))
    step = decide(given)
    assert CandidacyJudged(reason=running) in step.emitted
    stopped = replace(PROMISED, race=replace(PROMISED.race, unfit=running))
    assert CandidacyJudged(reason=granted) in decide(stopped).emitted


def test_leader_makes_no_failsafe_grant() -> None:
    """P-FSAFE-04: the `rest` actor rejects the failsafe request, because this member is
    the leader.
    """
    given = with_settings(LEADER, failsafe_mode=True)
    assert decide(given, posted()).state.failsafe.promised_until is None


def test_no_failsafe_grant_when_mode_is_off() -> None:
    assert decide(RACER, posted()).state.failsafe.promised_until is None


def test_lease_acquired_after_failsafe_grant_is_released() -> None:
    """P-FSAFE-06: the lease request was in flight at the time of the grant."""
    request_pending = replace(FAILSAFE, lease=replace(FAILSAFE.lease, asking="acquire"))
    result = decide(request_pending, posted()).state
    step = decide(result, acquired(NOW + 30))
    assert any(isinstance(m, ReleaseLeader) for m in step.emitted)
    assert not any(isinstance(m, BecomePrimary) for m in step.emitted)


def _key_names(name: str, session: str | None) -> ClusterObserved:
    key = LeaderView(name=name, revision=1, session=session)
    view = cluster_observed(*MEMBERS).view.model_copy(update={"leader": key})
    return ClusterObserved(view=view)


@pytest.mark.parametrize(
    ("messages", "is_released"),
    [
        pytest.param([_key_names("pg1", "pg2's")], False, id="handed over"),
        pytest.param([_key_names("pg1", "pg1's")], True, id="own delayed request"),
        pytest.param([_key_names("pg1", "pg2's"), posted()], True, id="a later grant"),
        pytest.param(
            [_key_names("pg2", None), _key_names("pg1", None)], True, id="no sessions"
        ),
        pytest.param(
            [_key_names("pg1", "pg2's"), cluster_observed(*MEMBERS, leader=None)],
            True,
            id="the key expired",
        ),
    ],
)
def test_only_a_handover_ends_a_failsafe_grant_early(
    messages: list[Message], is_released: bool
) -> None:
    """P-FSAFE-14"""
    state = FAILSAFE
    for message in (posted(), _key_names("pg2", "pg2's"), *messages):
        state = decide(state, message).state
    step = decide(state, acquired(NOW + 30))
    assert any(isinstance(m, ReleaseLeader) for m in step.emitted) == is_released


@pytest.mark.parametrize(
    ("peers", "races"),
    [
        pytest.param((peer("pg2"), peer("pg3", position=800)), True, id="all respond"),
        pytest.param(
            (UNREACHABLE_PG2, peer("pg3", position=800)),
            False,
            id="one is unresponsive",
        ),
    ],
)
def test_restarted_daemon_assumes_failsafe_grant_unless_all_respond(
    peers: tuple[PeerStatus, ...], races: bool
) -> None:
    """P-FSAFE-06: the daemon may have been restarted within ttl of a grant."""
    listed = tuple(FailsafeMember(name=n, api_url=f"http://{n}") for n in MEMBERS)
    fresh = replace(FAILSAFE, settings=None, cluster=FAILSAFE.cluster)
    result = decide(fresh, configured(failsafe_mode=True)).state
    assert result.failsafe.promised_until == NOW + 30
    result = replace(
        with_cluster(result, failsafe=listed),
        race=replace(
            with_cluster(result, failsafe=listed).race, peers=peers, peers_at=NOW
        ),
    )
    step = decide(result)
    assert any(isinstance(m, AcquireLeader) for m in step.emitted) == races


def test_lease_is_requested_once() -> None:
    """A lease request is not repeated while it awaits a response."""
    result = decide(RACER).state
    assert result.lease.asking == "acquire"
    assert not any(isinstance(m, AcquireLeader) for m in decide(result).emitted)
    assert (
        decide(
            result, LeaderAcquired(member="pg1", valid_until=NOW + 30)
        ).state.lease.asking
        is None
    )


def test_lag_is_measured_against_status_key() -> None:
    """ELEC-05, ELEC-07: exactly the limit is allowed."""
    status = LeaderStatus(optime=900 + 1048576)
    given = with_cluster(RACER, status=status)
    assert decide(given).rule == "acquire_as_the_best_candidate"


def test_member_that_claimed_sync_key_wins_although_another_is_ahead() -> None:
    """P-QUORUM-03: the other member can get no votes, so both would wait."""
    claimed = synchronous(leader="pg1", mode="quorum")
    ahead = race_against(UNREACHABLE_PG2, peer("pg3", position=901), given=claimed)
    assert_rule_fires(
        RuleCase(rules.acquire_as_the_best_candidate, ahead, (AcquireLeader,))
    )
    others = synchronous("pg1", "pg3", mode="quorum", quorum=1)
    voted = race_against(UNREACHABLE_PG2, peer("pg3", position=901), given=others)
    assert_rule_does_not_fire(RuleCase(rules.acquire_as_the_best_candidate, voted))


def test_primary_that_released_key_is_probed_again() -> None:
    """P-ELEC-06: its response dates from its term. It may be about to stop, so it is
    probed again at increasing intervals.
    """
    runs = peer("pg2", role="primary")
    suspicious = replace(
        RACER, race=replace(RACER.race, peers=(runs,), peers_at=NOW - 1.5)
    )
    assert any(
        isinstance(message, ProbePeers) for message in decide(suspicious).emitted
    )
    for probed_after, fresh_for in ((0.0, 0.25), (1.0, 1.0), (60.0, 3.0)):
        gone_at = NOW - probed_after
        race = replace(suspicious.race, peers_at=NOW, leader_gone_at=gone_at)
        assert replace(suspicious, race=race).peers_are_fresh_until == NOW + fresh_for


@pytest.mark.parametrize(("asked_at", "is_fresh"), [(NOW - 1, False), (NOW, True)])
def test_last_leader_response_from_before_promotion_is_stale(
    asked_at: float, is_fresh: bool
) -> None:
    """P-ELEC-06: it may run as primary by now."""
    race = replace(
        RACER.race, peers=(peer("pg2"),), peers_at=asked_at, leader_gone_at=NOW
    )
    assert replace(RACER, race=race, last_leader="pg2").peers_are_fresh(NOW) == is_fresh
    assert replace(RACER, race=race, last_leader="pg3").peers_are_fresh(NOW)
    claimed = with_cluster(
        RACER, sync=sync("pg2").model_copy(update={"term": term("pg2")})
    )
    restored = replace(claimed, race=race, last_leader="pg3")
    assert restored.peers_are_fresh(NOW) == is_fresh


def test_a_leader_that_stops_for_a_switchover_is_not_waited_for() -> None:
    """ELEC-25: Patroni's API does not respond while PostgreSQL stops."""
    suspicious = replace(
        STANDBY, race=replace(STANDBY.race, suspicious_since=NOW, peers_at=NOW - 9)
    )
    later = request(leader="pg2", candidate="pg1").model_copy(
        update={"scheduled_at": "2030-01-01T00:00:00+00:00"}
    )
    scheduled = with_cluster(suspicious, failover=later)
    due = replace(scheduled, requests=replace(scheduled.requests, schedule_is_due=True))
    for given, within in (
        (suspicious, None),
        (with_request(suspicious, leader="pg2", candidate="pg1"), 0.5),
        (with_request(suspicious, leader="pg3", candidate="pg1"), None),
        (with_request(suspicious, candidate="pg1"), None),
        (scheduled, None),
        (due, 0.5),
        # It is not fenced, so only its response shows whether it is writable.
        (replace(due, foreign=replace(due.foreign, left_unfenced=True)), None),
    ):
        (probe,) = [
            message
            for message in decide(given).emitted
            if isinstance(message, ProbePeers)
        ]
        assert {t.name: t.within for t in probe.targets}["pg2"] == within


def test_no_probe_while_regnal_leader_transfers_lease() -> None:
    """Once its key is gone, a normal race starts."""
    regnal_cluster = with_cluster(STANDBY, *(member(name, hlc="x") for name in MEMBERS))
    suspicious = replace(
        regnal_cluster,
        race=replace(regnal_cluster.race, suspicious_since=NOW, peers_at=NOW - 9),
    )
    switching = with_request(suspicious, leader="pg2", candidate="pg3")
    assert decide(suspicious).rule == "probe_the_members_on_suspicion"
    assert decide(switching).rule == "keep_following"
    gone = with_cluster(switching, leader=None)
    assert decide(gone).rule == "probe_the_members_on_suspicion"


ALONE_AT_QUORUM = race_against(
    UNREACHABLE_PG2, given=synchronous("pg1", "pg3", mode="quorum", quorum=1)
)


def acquires(given: Election) -> bool:
    return any(isinstance(message, AcquireLeader) for message in decide(given).emitted)


def test_quorum_in_the_key_applies_after_the_mode_has_changed() -> None:
    """P-QUORUM-09: the last leader acknowledged commits that only pg3 may have."""
    changed = with_settings(ALONE_AT_QUORUM, synchronous_mode="on")
    assert not acquires(changed)
    assert acquires(
        race_against(UNREACHABLE_PG2, peer("pg3", position=800), given=changed)
    )


@pytest.mark.parametrize(
    "given",
    [
        ALONE_AT_QUORUM,
        synchronous(mode="quorum"),
        race_against(UNREACHABLE_PG2, given=LAGGING),
    ],
    ids=["too few voters", "no standby in the key", "lag"],
)
def test_manual_failover_promotes_a_member_that_cannot_be_elected(
    given: Election,
) -> None:
    assert not acquires(given)
    assert not acquires(with_request(given, leader="pg2", candidate="pg1"))
    assert not acquires(with_request(given, candidate="pg4"))
    manual = with_request(given, candidate="pg1")
    assert acquires(manual)
    won = replace(
        with_cluster(manual, leader="pg1"),
        lease=replace(manual.lease, until=NOW + 30),
        promotion=replace(manual.promotion, is_elected=True),
    )
    step = decide(with_postgres(won, receiver=None))
    assert step.rule in ("claim_the_sync_key", "promote_with_the_lease")


def with_one_voter(voter: str, other: PeerStatus, protocol: int = 2) -> Election:
    """Return an election in quorum mode whose history has lost its first line."""
    given = with_cluster(
        synchronous(voter, mode="quorum"),
        *(member(name, protocol=protocol) for name in ("pg1", "pg3")),
        history=(HistoryLine(timeline=2, lsn=1000, reason=""),),
    )
    return race_against(UNREACHABLE_PG2, other, given=given)


def test_member_outside_sync_is_not_elected_on_an_older_timeline() -> None:
    """SYNC-25: pg1 is a former primary with WAL that no other member received."""
    voter = peer("pg3", position=800, timeline=3, nofailover=True)
    given = with_one_voter("pg3", voter)
    assert not acquires(given)
    assert acquires(with_postgres(given, timeline=3))


def test_voter_is_elected_instead_of_a_member_outside_sync_that_is_ahead() -> None:
    """SYNC-25: the higher LSN may be on another timeline with the same number."""
    assert not acquires(with_one_voter("pg3", peer("pg3", position=800)))
    assert acquires(with_one_voter("pg1", peer("pg3", position=1000)))
    assert acquires(with_one_voter("pg3", peer("pg3", position=900)))


def test_member_outside_sync_is_elected_if_the_voter_would_wait_for_it() -> None:
    assert acquires(with_one_voter("pg3", peer("pg3", position=800), protocol=0))


def test_member_on_an_abandoned_timeline_loses_despite_its_higher_lsn() -> None:
    given = race_against(UNREACHABLE_PG2, peer("pg3", position=10**6, timeline=2))
    assert given.cluster is not None
    history = tuple(HistoryLine(timeline=one, lsn=1, reason="") for one in (1, 3))
    given = replace(
        with_postgres(given, timeline=4),
        cluster=given.cluster.model_copy(update={"history": history}),
    )
    verdicts = {c.member: c.verdict.code for c in decide(given).facts["candidates"]}
    assert (verdicts["pg1"], verdicts["pg3"]) == (
        "BEST",
        "CANDIDATE_OF_ANOTHER_HISTORY",
    )
