"""Rules that turn a lease into a claim of the term, or give it up."""

from dataclasses import replace

import pytest

from regnal.actors.election import term as rules
from regnal.actors.election.state import Election
from regnal.actors.election.update_promotion import update_promotion
from regnal.actors.shared.claim import Claim
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.last_dcs_state import update_memory
from regnal.messages.cluster import KeyUnconfirmed, SyncState
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.lease import AcquireLeader, ReleaseLeader
from regnal.messages.operations import DemotePostgres
from regnal.messages.probes import ProbePeers
from regnal.messages.term_record import TERM_PROTOCOL, ReplacedKey, Term
from tests.actors.builders import SYSTEM, member, successor_of, term
from tests.actors.election.views import (
    CHOSEN,
    LEADER,
    MEMBERS,
    NOW,
    STANDBY,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    peer,
    with_cluster,
    with_settings,
)

OWN = term("pg1", system=SYSTEM, lease=30.0, config=1, address=LEADER.settings.conn_url)
LATER = successor_of(OWN, "pg2")
UNUSED = successor_of(term("pg2"), "pg1").model_copy(
    update={
        "before": ReplacedKey(
            leader="pg2", standbys=("pg1", "pg3"), quorum=1, recovered=False, timeline=1
        )
    }
)


def with_term(given: Election, record: Term, stored: Term | None = None) -> Election:
    """Return the state of a member that has accepted `stored` and now sees `record`."""
    members = [member(name, protocol=TERM_PROTOCOL) for name in MEMBERS]
    memory = DCSMemory()
    for one in (stored or record, record):
        key = SyncState(leader=None, standbys=(), quorum=0, revision=3, term=one)
        given = with_cluster(given, *members, sync=key)
        memory = update_memory(
            memory, given.cluster, NOW, member="pg1", is_synchronous=False
        )
    return replace(with_settings(given, protocol=TERM_PROTOCOL), dcs_memory=memory)


def probed(given: Election, *peers) -> Election:
    return replace(given, race=replace(given.race, peers=peers, peers_at=NOW))


def without_lease(given: Election) -> Election:
    return replace(given, lease=replace(given.lease, until=None))


UNCLAIMED = with_term(LEADER, OWN)
"""A primary whose daemon has just acquired the lease."""

HOLDER = replace(UNCLAIMED, claim=Claim(OWN, is_confirmed=True))
REFUSED_PROMOTION = replace(
    with_term(with_cluster(without_lease(CHOSEN), leader=None), UNUSED),
    claim=Claim(UNUSED),
)

FIRING_CASES = {
    "the key names a primary that has no lease": RuleCase(
        rules.acquire_the_lease_to_continue, without_lease(UNCLAIMED), (AcquireLeader,)
    ),
    "the holder has returned to an earlier name": RuleCase(
        rules.acquire_the_lease_to_continue,
        with_term(
            with_cluster(without_lease(LEADER), leader=None),
            LATER.model_copy(update={"address": OWN.address, "timeline": OWN.timeline}),
        ),
        (AcquireLeader,),
    ),
    "the key of a replaced primary is free": RuleCase(
        rules.acquire_the_lease_to_continue,
        with_term(with_cluster(without_lease(LEADER), leader=None), LATER),
        (DemotePostgres,),
    ),
    "another member has claimed since this primary did": RuleCase(
        rules.release_a_lease_without_a_claim,
        with_term(LEADER, LATER),
        (DemotePostgres,),
    ),
    "a member knows of a later term than the DCS": RuleCase(
        rules.release_a_lease_without_a_claim,
        probed(UNCLAIMED, peer("pg2", term=LATER), peer("pg3")),
        (DemotePostgres,),
    ),
    "the standby with the lease was not chosen": RuleCase(
        rules.release_a_lease_without_a_claim,
        with_term(
            replace(with_cluster(STANDBY, leader="pg1"), lease=LEADER.lease), LATER
        ),
        (ReleaseLeader,),
    ),
    "the record is the only evidence": RuleCase(
        rules.check_for_a_later_term, UNCLAIMED, (ProbePeers,)
    ),
    "no member knows of a later term": RuleCase(
        rules.claim_the_term_of_the_primary,
        probed(UNCLAIMED, peer("pg2", term=OWN), peer("pg3")),
        (WriteSync,),
    ),
    "the lease has changed": RuleCase(
        rules.claim_the_term_of_the_primary,
        with_settings(HOLDER, protocol=TERM_PROTOCOL, ttl=60),
        (WriteSync,),
    ),
    "the claimant has released the lease": RuleCase(
        rules.give_an_unused_claim_back, REFUSED_PROMOTION, (WriteSync,)
    ),
}

NON_FIRING_CASES = {
    "the holder has its lease": RuleCase(rules.acquire_the_lease_to_continue, HOLDER),
    "the DCS has lost a later term": RuleCase(
        rules.claim_the_term_of_the_primary,
        probed(with_term(LEADER, OWN, stored=LATER), peer("pg2"), peer("pg3")),
    ),
    "the holder has claimed": RuleCase(rules.release_a_lease_without_a_claim, HOLDER),
    "the holder needs no evidence": RuleCase(rules.check_for_a_later_term, HOLDER),
    "the record is up to date": RuleCase(rules.claim_the_term_of_the_primary, HOLDER),
    "a promotion is in progress": RuleCase(
        rules.give_an_unused_claim_back,
        replace(REFUSED_PROMOTION, busy="become_primary"),
    ),
    "an earlier daemon may have requested the promotion": RuleCase(
        rules.give_an_unused_claim_back, replace(REFUSED_PROMOTION, claim=Claim())
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_returned_claim_restores_the_standbys_in_a_later_term() -> None:
    step = assert_rule_fires(FIRING_CASES["the claimant has released the lease"])
    (write,) = (one for one in step.emitted if isinstance(one, WriteSync))
    assert (write.leader, write.standbys, write.quorum) == ("pg2", ("pg1", "pg3"), 1)
    assert write.term.holder == "pg2"
    assert write.term.is_later_than(UNUSED)


@pytest.mark.parametrize(
    ("failed", "is_repeated"),
    [("claim:sync@3", True), ("claim:sync@2", False), ("sync@3", False)],
)
def test_claim_is_repeated_only_if_it_has_failed_itself(failed, is_repeated):
    changed = with_settings(HOLDER, protocol=TERM_PROTOCOL, ttl=60)
    first = rules.claim_the_term_of_the_primary(changed, NOW)
    outcome = KeyUnconfirmed(key="sync", error="timeout", request=failed)
    after = update_promotion(first.state, first.state, outcome, NOW)
    assert (rules.claim_the_term_of_the_primary(after, NOW) is not None) == is_repeated


def test_record_keeps_its_timeline_while_that_of_the_primary_is_unknown():
    unknown = replace(
        HOLDER, postgres=HOLDER.postgres.model_copy(update={"timeline": 0})
    )
    assert rules.claim_the_term_of_the_primary(unknown, NOW) is None
    changed = with_settings(unknown, protocol=TERM_PROTOCOL, ttl=60)
    (write,) = rules.claim_the_term_of_the_primary(changed, NOW).emitted
    assert write.term.timeline == OWN.timeline
