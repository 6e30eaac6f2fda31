"""Rules for a primary that cannot read its data directory (BOOT-35)."""

from dataclasses import replace

import pytest

from regnal.actors.election import data_directory as rules
from regnal.actors.election.substates import FailoverHold, Responsiveness
from regnal.actors.election.update_postgres import UNREADABLE_DATA_GRACE
from regnal.messages.cluster import SyncState
from regnal.messages.lease import ReleaseLeader
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import ObservePostgres, PostgresStopped
from regnal.messages.probes import ProbePeers
from regnal.messages.reasons import because
from regnal.messages.service import ServiceChanged
from tests.actors.builders import member
from tests.actors.election.views import (
    LEADER,
    NOW,
    UNREACHABLE_PG2,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    with_cluster,
    with_settings,
)

PROBE = rules.probe_before_replacing_the_primary
REPLACE = rules.replace_a_primary_that_cannot_read_its_data

DUE = replace(LEADER, service=Responsiveness(replace_at=NOW))


def answered(*peers, at=NOW):
    return replace(DUE, race=replace(DUE.race, peers=peers, peers_at=at))


def refusal(obstacle):
    return ServiceChanged(
        state="refusing" if obstacle else "serving",
        obstacle=obstacle,
        former_seen_ago=1.0,
        first_seen_ago=0.0,
    )


def in_quorum_mode(state):
    sync = SyncState(leader="pg1", standbys=("pg2", "pg3"), quorum=1, revision=1)
    return replace(
        with_settings(state, synchronous_mode="quorum"),
        cluster=state.cluster.model_copy(update={"sync": sync}),
    )


READY = answered(peer("pg2"), peer("pg3"))
STOP = DemotePostgres(mode="immediate", reason=because("DATA_DIRECTORY_UNREADABLE"))

FIRING_CASES = {
    "the members are queried first": RuleCase(PROBE, DUE, (ProbePeers,)),
    "earlier responses do not count": RuleCase(
        PROBE, answered(peer("pg2"), at=NOW - 0.1), (ProbePeers,)
    ),
    "a successor has responded": RuleCase(REPLACE, READY, (STOP,)),
    "one successor is enough": RuleCase(
        REPLACE, answered(UNREACHABLE_PG2, peer("pg3")), (STOP,)
    ),
    "enough voters have responded": RuleCase(REPLACE, in_quorum_mode(READY), (STOP,)),
}

KEPT = {
    "the fault is too recent": replace(
        READY, service=Responsiveness(replace_at=NOW + 0.1)
    ),
    "pause": with_settings(READY, paused=True),
    "the DCS is unreachable": replace(READY, store_lost_at=NOW - 1),
    "failovers are suspended": replace(
        READY, policy=replace(READY.policy, hold=FailoverHold("one", "pg1", NOW + 60))
    ),
    "there is no other member": with_cluster(READY, "pg1"),
    "the others have published the same fault": with_cluster(
        READY, "pg1", member("pg2", refuses_clients=True)
    ),
    "the others report the same fault": answered(peer("pg2", refuses_clients=True)),
    "no member responds": answered(UNREACHABLE_PG2),
    "the successor's disk is full": answered(peer("pg2", disk_full=True)),
    "the successor cannot arm its watchdog": answered(
        peer("pg2", watchdog_failed=True)
    ),
    "the successor lags": replace(READY, last_lsn=1 << 30),
    "a voter is missing": in_quorum_mode(answered(UNREACHABLE_PG2, peer("pg3"))),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


NON_FIRING_CASES = {name: RuleCase(REPLACE, state) for name, state in KEPT.items()} | {
    "a query is pending": RuleCase(
        PROBE, replace(DUE, race=replace(DUE.race, probing=True))
    )
}


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_the_record_schedules_the_replacement_and_its_end_cancels_it() -> None:
    step = decide(LEADER, refusal("data_directory"))
    assert step.state.wake_at == NOW + UNREADABLE_DATA_GRACE
    assert ObservePostgres() in step.emitted
    assert decide(step.state, refusal(None)).state.service.replace_at is None


@pytest.mark.parametrize("obstacle", ["server_files", "connection_limit", "login_lock"])
def test_other_refusals_schedule_no_replacement(obstacle) -> None:
    assert decide(LEADER, refusal(obstacle)).state.service.replace_at is None


def test_the_lease_is_released_only_after_the_server_has_stopped() -> None:
    def releases(step):
        return any(isinstance(one, ReleaseLeader) for one in step.emitted)

    stopping = decide(READY)
    assert not releases(stopping)
    assert not releases(decide(stopping.state, refusal(None), at=NOW + 5))
    assert releases(decide(stopping.state, PostgresStopped(control=None)))
