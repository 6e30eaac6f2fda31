"""The winner of a race is promoted only after enough voters have left the old primary.

pg2 led and does not answer.  pg1 has the lease and WAL up to 900; pg3 is the other voter.
"""

from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.dcs_watcher.member_document import build_member_content, detached_at
from regnal.actors.election import detachment as rules
from regnal.actors.election import promotion
from regnal.actors.election.state import Election
from regnal.actors.election.substates import Promotion
from regnal.actors.shared.member_status import MemberStatus
from regnal.messages.cluster import FirstStandbys
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.lease import ReleaseLeader
from regnal.messages.postgres import ObservePostgres, WalReceiver
from regnal.messages.takeover import FirstStandbysChosen
from tests.actors.builders import member, settings, standby, view
from tests.actors.election.views import (
    CHOSEN,
    MEMBERS,
    NOW,
    UNREACHABLE_PG2,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    sync,
    with_cluster,
    with_settings,
)

SYNC = sync("pg2", "pg1", "pg3", quorum=1)


def elected(
    *, streams: bool = True, overdue: bool = False, demoted: bool = False, **pg3: Any
) -> Election:
    voter = member("pg3", **{"protocol": 2, "xlog_location": 800, **pg3})
    given = with_settings(CHOSEN, synchronous_mode="quorum")
    given = with_cluster(given, "pg1", voter, leader="pg1", sync=SYNC)
    peers = (
        peer("pg2", role="demoted", state="stopped") if demoted else UNREACHABLE_PG2,
        peer("pg3", position=800, streams=streams),
    )
    by = NOW if overdue else None
    return replace(
        given,
        race=replace(given.race, peers=peers),
        promotion=Promotion(is_elected=True, detach_by=by),
    )


def claims(given: Election) -> RuleCase:
    return RuleCase(promotion.claim_the_sync_key, given, (WriteSync,))


def releases(given: Election) -> RuleCase:
    rule = rules.release_the_lease_if_the_voters_do_not_detach
    return RuleCase(rule, given, (ReleaseLeader,))


FIRING_CASES = {
    "no report yet": RuleCase(rules.wait_for_the_voters_to_detach, elected()),
    "report for another revision": RuleCase(
        rules.wait_for_the_voters_to_detach, elected(detached="2")
    ),
    "the voter received more after its vote": RuleCase(
        rules.wait_for_the_voters_to_detach,
        elected(detached="3", xlog_location=901),
        (ObservePostgres,),
    ),
    "the voter stays ahead": releases(
        elected(detached="3", xlog_location=901, overdue=True, streams=False)
    ),
    "no report from a voter that streams": releases(elected(overdue=True)),
    "the voter has detached": claims(elected(detached="3")),
    "no report from a voter that does not stream": claims(
        elected(overdue=True, streams=False)
    ),
    "the voter runs software that never reports": claims(elected(protocol=0)),
    "the former leader reports that it is demoted": claims(elected(demoted=True)),
}

NON_FIRING_CASES = {
    "the wait has a deadline": RuleCase(
        rules.wait_for_the_voters_to_detach, elected(overdue=True)
    ),
    "a late report is accepted": releases(elected(detached="3", overdue=True)),
}


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_apply(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_promotion_waits_for_the_voters(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize(
    ("role", "state", "waits"),
    [
        ("replica", "unknown", True),
        ("replica", "starting", True),
        ("replica", "running", False),
        ("replica", "stopped", False),
        ("demoted", "running", True),
        ("demoted", "stopping", True),
        ("demoted", "stop failed", True),
        ("demoted", "unknown", True),
        ("demoted", "crashed", False),
    ],
)
def test_wait_is_skipped_only_if_the_former_leader_is_known_to_accept_no_writes(
    role: str, state: str, waits: bool
) -> None:
    """A restarted daemon reports `replica` while it cannot connect to its primary. A
    graceful demotion reports `demoted` while clients still commit.
    """
    given = elected()
    peers = (peer("pg2", role=role, state=state, position=None), *given.race.peers[1:])
    emitted = decide(replace(given, race=replace(given.race, peers=peers))).emitted
    assert (WriteSync not in map(type, emitted)) is waits


def test_demotion_of_the_leader_in_sync_says_nothing_about_a_patroni_successor() -> (
    None
):
    given = elected(demoted=True)
    given = replace(
        given, foreign=replace(given.foreign, patroni_led_under=SYNC.revision)
    )
    assert_rule_fires(RuleCase(rules.wait_for_the_voters_to_detach, given))


@pytest.mark.parametrize("demoted", [True, False])
def test_winner_names_first_standbys_only_if_the_old_primary_cannot_commit(
    demoted: bool,
) -> None:
    first = FirstStandbys(
        names=("pg3",), takeover_after=3.0, former_leader="pg2", timeline=1, lsn=900
    )
    given = elected(detached="3", demoted=demoted)
    given = replace(
        given, promotion=replace(given.promotion, first_standbys_by=NOW + 1)
    )
    emitted = decide(given, FirstStandbysChosen(first=first)).emitted
    (claim,) = (message for message in emitted if isinstance(message, WriteSync))
    assert claim.first_standbys == (first if demoted else None)


@pytest.mark.parametrize(
    ("leader", "configured", "sender", "report"),
    [
        ("pg1", "pg1", "pg1", "3"),
        ("pg1", None, None, "3"),
        ("pg1", "pg1", "pg2", None),
        ("pg1", "pg2", None, None),
        (None, None, None, None),
        ("pg2", None, None, None),
    ],
)
def test_standby_reports_only_when_it_cannot_receive_from_the_old_primary(
    leader: str | None, configured: str | None, sender: str | None, report: str | None
) -> None:
    receiver = sender and WalReceiver(
        status="streaming",
        sender_host=sender,
        sender_port=5432,
        slot_name=None,
        latest_end_lsn=None,
    )
    status = standby(
        primary_conninfo_host=configured,
        primary_conninfo_port="5432",
        receiver=receiver,
    ).status
    assert detached_at(view(*MEMBERS, leader=leader, sync=SYNC), status) == report


@pytest.mark.parametrize("mode", ["quorum", "on"])
def test_voter_reports_while_the_key_has_a_quorum(mode: str) -> None:
    """P-QUORUM-09: the winner waits for the report even after the mode has changed."""
    own = MemberStatus(
        member="pg3",
        settings=settings(name="pg3", synchronous_mode=mode, protocol=2),
        cluster=view(*MEMBERS, leader="pg1", sync=SYNC),
        postgres=standby(primary_conninfo_host=None, receiver=None).status,
    )
    assert build_member_content(own)["detached"] == "3"
