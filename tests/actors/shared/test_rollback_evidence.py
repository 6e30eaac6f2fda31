"""The verdict on a DCS that has an earlier term record than the member (KNOW-06)."""

import pytest

from regnal.actors.shared.rollback_evidence import weigh_rollback
from regnal.messages.cluster import (
    ClusterView,
    HistoryLine,
    KnownMember,
    LeaderStatus,
    SyncState,
)
from regnal.replay.fakes.keys import ClusterKeys
from tests.actors.builders import member, successor_of, term

FORK = 1000
FOUND = term("pg1")


def view(*members, **keys) -> ClusterView:
    return ClusterKeys(**keys).view().model_copy(update={"members": members})


def verdict(
    *others,
    known=("pg3",),
    stale=(),
    published=FORK,
    me="pg3",
    is_seen=True,
    roster=(),
    left_by=None,
    later=None,
):
    """Return the verdict of a member that has led `known`, beside keys `stale` from a copy."""
    fork = HistoryLine(timeline=FOUND.timeline, lsn=FORK, reason="")
    later = later or successor_of(FOUND, me)
    stored = view(
        *(member(name, timeline=later.timeline) for name in known),
        *(member(name, timeline=FOUND.timeline) for name in stale),
        history=(fork,),
        sync=SyncState(leader=None, standbys=(), quorum=0, revision=4, term=later),
    )
    sync = SyncState(leader=None, standbys=(), quorum=0, revision=3, term=FOUND)
    status = LeaderStatus(
        optime=published,
        left_by=left_by,
        roster=tuple(KnownMember(name=name) for name in roster),
    )
    cluster = view(*others, member(me), sync=sync, status=status)
    return weigh_rollback(stored, cluster, me, is_seen=is_seen)


def test_keys_that_were_copied_with_the_dcs_are_no_witnesses():
    assert verdict(stale=("pg1", "pg2"), is_seen=False) == "disputed"
    assert verdict(stale=("pg1", "pg2"), is_seen=False, published=FORK + 1) == "copy"


def test_last_leader_needs_to_have_seen_the_dcs_go_back():
    alone = {"me": "pg1", "known": ("pg1",)}
    assert verdict(member("pg2"), **alone) == "restored"
    assert verdict(member("pg2"), **alone, is_seen=False) == "disputed"


def test_restarted_members_that_each_led_alone_form_a_majority():
    assert verdict(member("pg2", disputes="3"), is_seen=False) == "restored"


def test_member_that_missed_the_later_term_prevents_a_write_back():
    assert verdict() == "restored"
    assert verdict(member("pg2")) == "disputed"


def test_member_that_also_disputes_the_record_prevents_nothing():
    assert verdict(member("pg2", disputes="3")) == "restored"


def test_majority_overrules_a_member_that_missed_the_later_term():
    assert verdict(member("pg1"), member("pg2"), known=("pg2", "pg3")) == "restored"


@pytest.mark.parametrize("others", [(), (member("pg2"),)])
def test_other_wal_leaves_the_term_disputed(others):
    assert verdict(*others, published=FORK + 1) == "disputed"


FOUR = ("pg1", "pg2", "pg3", "pg4")


def test_absent_members_of_the_roster_count_against_a_majority():
    drill = {"known": ("pg3", "pg4"), "is_seen": False}
    assert verdict(member("pg4"), **drill) == "restored"
    assert verdict(member("pg4"), **drill, roster=FOUR) == "disputed"


@pytest.mark.parametrize(
    ("back", "left_by", "is_seen", "expected"),
    [
        (("pg1", "pg2"), "pg1", False, "copy"),
        (("pg2", "pg4"), "pg1", False, "disputed"),
        (("pg1",), "pg1", False, "disputed"),
        (("pg1", "pg2"), None, False, "disputed"),
        (("pg1", "pg2"), "pg1", True, "disputed"),
    ],
)
def test_cleanly_stopped_cluster_outranks_a_drill_once_most_members_are_back(
    back, left_by, is_seen, expected
):
    found = verdict(*map(member, back), roster=FOUR, left_by=left_by, is_seen=is_seen)
    assert found == expected


def test_only_the_holder_continues_a_term_that_both_records_name():
    same = {"later": FOUND.model_copy(update={"sequence": 9}), "is_seen": False}
    assert verdict(member("pg2"), **same, me="pg1", known=("pg1",)) == "continued"
    assert verdict(member("pg2"), **same) == "disputed"
