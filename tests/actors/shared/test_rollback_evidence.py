"""The verdict on a DCS that has an earlier term record than the member (KNOW-06)."""

import pytest

from regnal.actors.shared.rollback_evidence import weigh_rollback
from regnal.messages.cluster import ClusterView, HistoryLine, LeaderStatus, SyncState
from regnal.replay.fakes.keys import ClusterKeys
from tests.actors.builders import member, successor_of, term

FORK = 1000
FOUND = term("pg1")


def view(*members, **keys) -> ClusterView:
    return ClusterKeys(**keys).view().model_copy(update={"members": members})


def verdict(*others, known=("pg3",), stale=(), published=FORK, me="pg3", is_seen=True):
    """Return the verdict of a member that has led `known`, beside keys `stale` from a copy."""
    fork = HistoryLine(timeline=FOUND.timeline, lsn=FORK, reason="")
    later = successor_of(FOUND, me)
    stored = view(
        *(member(name, timeline=later.timeline) for name in known),
        *(member(name, timeline=FOUND.timeline) for name in stale),
        history=(fork,),
        sync=SyncState(leader=None, standbys=(), quorum=0, revision=4, term=later),
    )
    sync = SyncState(leader=None, standbys=(), quorum=0, revision=3, term=FOUND)
    status = LeaderStatus(optime=published)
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
