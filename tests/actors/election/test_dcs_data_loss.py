"""Rules for a cluster whose DCS has lost its data: KNOW-04, KNOW-05."""

from dataclasses import replace

import pytest

from regnal.actors.election import dcs_data_loss as rules
from regnal.actors.election.dcs_refresh import READ_TIMEOUT
from regnal.actors.election.state import Election
from regnal.actors.step import Step
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.cluster import ClusterObserved, StorePosition, SyncState
from regnal.messages.dcs_commands import ReadCluster, TakeInitialize
from regnal.messages.lease import AcquireLeader
from regnal.messages.probes import PeerStatus
from regnal.messages.settings import PROTOCOL
from tests.actors.builders import member, term
from tests.actors.election.views import (
    FOUNDER,
    NOW,
    RACER,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    decide,
    peer,
    with_cluster,
    with_request,
    with_settings,
)

LOST = replace(
    RACER,
    dcs_memory=replace(RACER.dcs_memory, past=RACER.cluster, is_seen=True, lost_at=NOW),
)
"""The DCS has just come back empty; the former leader pg2 does not respond."""

LATER = replace(LOST, dcs_memory=replace(LOST.dcs_memory, lost_at=NOW - 31))
ALONE = replace(LATER, race=replace(LATER.race, peers=()))
OTHER_MEMBER_HAS_DATA = with_cluster(FOUNDER, member("pg2", role="replica"))
AT_FIRST = replace(
    with_cluster(FOUNDER, position=StorePosition(revision=1)),
    race=replace(FOUNDER.race, leader_gone_at=NOW - 0.5),
)
"""The DCS has shown no cluster for half a second."""


def listed_alone(state: Election, other: PeerStatus) -> Election:
    """Return the state with pg1 as the only standby in `sync`, and `other` responding."""
    sync = SyncState(leader="pg2", standbys=("pg1",), quorum=0, revision=1)
    cluster = state.cluster.model_copy(update={"sync": sync})
    listed = replace(state, cluster=cluster, race=replace(state.race, peers=(other,)))
    return with_settings(listed, synchronous_mode="on")


def beside_later_timeline(
    *,
    streamed_under: str | None = "pg2",
    published: int = 9,
    sync_revision: int | None = 1,
) -> Election:
    """Return the state in which the unlisted pg3 responds from timeline 9."""
    state = listed_alone(
        with_cluster(RACER, member("pg3", timeline=published)),
        peer("pg3", timeline=9, sync_revision=sync_revision),
    )
    foreign = replace(state.foreign, streamed_under=streamed_under)
    return replace(state, foreign=foreign)


def after_own_term(*, timeline: int = 1, **reported) -> Election:
    """Return the state in which pg1 has claimed last, and pg3 has received one more byte."""
    own = term("pg1", timeline=timeline)
    other = peer("pg3", position=901, **{"replayed_lsn": 900, "term": own, **reported})
    key = SyncState(leader="pg1", standbys=(), quorum=0, revision=1, term=own)
    state = listed_alone(LATER, other)
    return replace(state, cluster=state.cluster.model_copy(update={"sync": key}))


POSSIBLY_AHEAD = {
    "has replayed more than the last leader has": after_own_term(replayed_lsn=901),
    "has received more, and the claim led to no promotion": after_own_term(timeline=2),
    "has received more in another term": after_own_term(term=term("pg2")),
    "is on a later timeline, and this daemon never saw the leader": (
        beside_later_timeline(streamed_under=None)
    ),
    "is on a later timeline that it has not published": (
        beside_later_timeline(published=1)
    ),
    "is on a later timeline and reports no `sync` key": (
        beside_later_timeline(sync_revision=None)
    ),
    "is on a later timeline and has seen a later `sync` key": (
        beside_later_timeline(sync_revision=2)
    ),
    "has more WAL": listed_alone(LATER, peer("pg3", position=901)),
    "is on a later timeline": listed_alone(LATER, peer("pg3", timeline=2, position=1)),
    "is still reading its WAL": listed_alone(LATER, peer("pg3", end="unknown")),
    "has not examined its data": listed_alone(
        LATER, peer("pg3", position=None, role="uninitialized", state="starting")
    ),
    "is on a timeline that the DCS lacks": listed_alone(RACER, peer("pg3", timeline=9)),
    "has more WAL and has seen the DCS go back": listed_alone(
        RACER, peer("pg3", position=901, dcs_lost_data=True)
    ),
    "has more WAL and has seen a later `sync` key": listed_alone(
        RACER, peer("pg3", position=901, sync_revision=2)
    ),
}
NOT_AHEAD = {
    "has only a part of the last leader's next record": after_own_term(),
    "was promoted outside the cluster": beside_later_timeline(),
    "is level": listed_alone(LATER, peer("pg3")),
    "has diverged": listed_alone(LATER, peer("pg3", position=901, diverged=True)),
    "has no data": listed_alone(
        LATER, peer("pg3", position=None, role="uninitialized", state="stopped")
    ),
    "has more WAL, but `sync` is intact": listed_alone(
        RACER, peer("pg3", position=901, sync_revision=1)
    ),
    "has seen the DCS go back, but is level": listed_alone(
        RACER, peer("pg3", dcs_lost_data=True)
    ),
    "has more WAL, but the administrator requested this one": with_request(
        listed_alone(LATER, peer("pg3", position=901)), candidate="pg1"
    ),
}


def disputed(revision: str) -> Election:
    """Return the state with a `sync` key of revision 3, and pg3 disputing `revision`."""
    key = SyncState(leader=None, standbys=(), quorum=0, revision=3, term=term("pg2"))
    state = with_cluster(RACER, "pg1", member("pg3", disputes=revision), sync=key)
    return replace(
        with_settings(state, protocol=PROTOCOL),
        dcs_memory=replace(state.dcs_memory, standing="current"),
    )


FIRING_CASES = {
    "KNOW-06: a member disputes the record": RuleCase(
        rules.wait_while_the_term_is_disputed, disputed("3"), (CandidacyJudged,)
    ),
    **{
        f"KNOW-04: an unlisted member {name}": RuleCase(
            rules.wait_for_members_that_sync_may_omit, state, (CandidacyJudged,)
        )
        for name, state in POSSIBLY_AHEAD.items()
    },
    "KNOW-04: the former leader may still be writable and have more WAL": RuleCase(
        rules.wait_for_members_that_are_not_back, LOST, (CandidacyJudged,)
    ),
    "KNOW-04: one of three members lacks the others' history": RuleCase(
        rules.wait_for_members_that_are_not_back,
        with_settings(ALONE, synchronous_mode="on"),
        (CandidacyJudged,),
    ),
    "KNOW-04: neither does a member that was absent": RuleCase(
        rules.wait_for_members_that_are_not_back,
        replace(ALONE, dcs_memory=replace(ALONE.dcs_memory, is_seen=False)),
        (CandidacyJudged,),
    ),
    "KNOW-05: a member has data": RuleCase(
        rules.let_members_with_data_begin, OTHER_MEMBER_HAS_DATA, (CandidacyJudged,)
    ),
    "KNOW-05: a member may still register": RuleCase(
        rules.let_members_with_data_begin, AT_FIRST
    ),
}
NON_FIRING_CASES = {
    "the record was rewritten since the dispute": RuleCase(
        rules.wait_while_the_term_is_disputed, disputed("2")
    ),
    "a manual failover overrides a dispute": RuleCase(
        rules.wait_while_the_term_is_disputed,
        with_request(disputed("3"), candidate="pg1"),
    ),
    **{
        f"an unlisted member {name}": RuleCase(
            rules.wait_for_members_that_sync_may_omit, state
        )
        for name, state in NOT_AHEAD.items()
    },
    "the DCS has lost nothing": RuleCase(
        rules.wait_for_members_that_are_not_back, RACER
    ),
    "all are back": RuleCase(
        rules.wait_for_members_that_are_not_back,
        replace(LOST, race=replace(LOST.race, peers=(peer("pg2"), peer("pg3")))),
    ),
    "the administrator requested this member": RuleCase(
        rules.wait_for_members_that_are_not_back, with_request(LOST, candidate="pg1")
    ),
    "two of three are enough when the lease has ended": RuleCase(
        rules.wait_for_members_that_are_not_back, LATER
    ),
    "a member with a current view may continue in asynchronous mode": RuleCase(
        rules.wait_for_members_that_are_not_back, ALONE
    ),
    "the others have no data either": RuleCase(
        rules.let_members_with_data_begin,
        with_cluster(FOUNDER, member("pg2", role="uninitialized")),
    ),
    "there is a cluster": RuleCase(
        rules.let_members_with_data_begin,
        with_cluster(OTHER_MEMBER_HAS_DATA, initialize="7"),
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


def test_after_the_lease_more_than_half_elect_a_leader() -> None:
    assert any(isinstance(m, AcquireLeader) for m in decide(LATER).emitted)


def test_a_new_cluster_waits_for_no_more_than_a_second() -> None:
    waiting = decide(AT_FIRST).state
    assert waiting.wake_at == NOW + 0.5
    reading = decide(waiting, at=NOW + 0.5)
    assert _command_types(reading) == [ReadCluster]
    response = ClusterObserved(view=waiting.cluster)
    assert TakeInitialize in _command_types(
        decide(reading.state, response, at=NOW + 0.51)
    )


def test_unreachable_dcs_is_not_treated_as_empty() -> None:
    reading = decide(decide(AT_FIRST).state, at=NOW + 0.5).state
    assert _command_types(decide(reading, at=NOW + 1)) == []
    assert _command_types(decide(reading, at=NOW + 0.5 + READ_TIMEOUT)) == [ReadCluster]


def test_repeated_read_gives_a_slow_dcs_the_whole_retry_timeout() -> None:
    reading = decide(decide(AT_FIRST).state, at=NOW + 0.5).state
    at = NOW + 0.5 + READ_TIMEOUT
    deadline = at + reading.settings.retry_timeout
    assert ReadCluster(deadline=deadline) in decide(reading, at=at).emitted


def _command_types(step: Step) -> list[type]:
    return [
        type(m) for m in step.emitted if isinstance(m, ReadCluster | TakeInitialize)
    ]


@pytest.mark.parametrize(("listed", "waits"), [("pg2", True), ("pg3", False)])
def test_saved_sync_key_needs_the_standbys_that_the_dcs_lists(
    listed: str, waits: bool
) -> None:
    """KNOW-06: the saved key may be the older one, although its revision is higher."""
    state = listed_alone(LATER, peer("pg3"))
    sync = SyncState(leader="pg4", standbys=(listed,), quorum=0, revision=0)
    remnant = state.cluster.model_copy(update={"sync": sync})
    state = replace(
        state, dcs_memory=replace(state.dcs_memory, is_seen=False, remnant=remnant)
    )
    assert (rules.wait_for_members_that_are_not_back(state, NOW) is not None) == waits
