"""The verdict on a DCS that has an earlier term record than the member (KNOW-06)."""

import pytest

from regnal.actors.shared.rollback_evidence import weigh_rollback
from regnal.messages.cluster import ClusterView, HistoryLine, LeaderStatus, SyncState
from regnal.replay.fakes.keys import ClusterKeys
from tests.actors.builders import member, term

FORK = 1000
FOUND = term("pg1")


def view(*members, **keys) -> ClusterView:
    return ClusterKeys(**keys).view().model_copy(update={"members": members})


def verdict(*others, known=("pg3",), published=FORK):
    """Return the verdict of pg3, which has led `known` and has not been restarted since."""
    fork = HistoryLine(timeline=FOUND.timeline, lsn=FORK, reason="")
    stored = view(*map(member, known), history=(fork,))
    sync = SyncState(leader=None, standbys=(), quorum=0, revision=3, term=FOUND)
    status = LeaderStatus(optime=published)
    cluster = view(*others, member("pg3"), sync=sync, status=status)
    return weigh_rollback(stored, cluster, is_seen=True)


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
