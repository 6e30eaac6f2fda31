"""Quorum commit: voters and acknowledgements overlap."""

from regnal.messages.dcs_commands import WriteSync
from tests.actors.builders import (
    cluster_observed,
    configured,
    member,
    primary,
    sender,
    tags,
)
from tests.actors.sync_standby_manager.scenarios import (
    ON,
    QUORUM,
    actions,
    in_force,
    key,
    leading,
    sets,
    streams,
    writes,
    written,
)


def test_voters_and_acknowledgements_overlap_from_the_start() -> None:
    harness = leading(sync=key(), settings=QUORUM).receive(streams("pg2", "pg3"))
    assert sets(harness) == "ANY 1 (pg2,pg3)"
    value = "ANY 1 (pg2,pg3)"
    harness = harness.receive(
        in_force(value, lsn=1500), streams("pg2", "pg3", value=value)
    )
    assert actions(harness) == ()
    harness = harness.receive(streams("pg2", "pg3", value=value, lsn=1500))
    assert harness.of(WriteSync)[0].standbys == ("pg2", "pg3")
    assert harness.of(WriteSync)[0].quorum == 1
    assert harness.receive(written(), streams("pg2", "pg3", value=value)).emitted == ()


def test_a_newcomer_counts_once_it_has_caught_up() -> None:
    value = "ANY 1 (pg2)"
    harness = leading("pg2", sync=key("pg2"), value=value, settings=QUORUM)
    senders = (sender("pg2", 1000, sync_state="quorum"), sender("pg3", 10))
    harness = harness.receive(primary(senders=senders, synchronous_standby_names=value))
    assert harness.of(WriteSync) == ()
    harness = harness.receive(streams("pg2", "pg3", value=value, lsn=1000))
    assert harness.of(WriteSync)[0].quorum == 1


def test_a_lost_voter_leaves_postgres_first() -> None:
    value = "ANY 1 (pg2,pg3)"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3", quorum=1), value=value, settings=QUORUM
    )
    assert actions(harness) == ()
    harness = harness.receive(streams("pg2", value=value))
    assert sets(harness) == "ANY 1 (pg2)"
    harness = harness.receive(in_force("ANY 1 (pg2)"))
    assert harness.of(WriteSync)[0].standbys == ("pg2",)
    assert harness.of(WriteSync)[0].quorum == 0


def test_members_that_cannot_lead_vote_only_if_they_are_needed() -> None:
    nofailover = member("pg3", tags=tags(nofailover=True))
    harness = leading(sync=key(), settings=QUORUM)
    harness = harness.receive(
        cluster_observed("pg1", "pg2", nofailover, sync=key()), streams("pg2", "pg3")
    )
    assert sets(harness) == "ANY 1 (pg2)"
    two = configured(synchronous_mode="quorum", synchronous_node_count=2)
    harness = leading(sync=key(), settings=two)
    harness = harness.receive(
        cluster_observed("pg1", "pg2", nofailover, sync=key()), streams("pg2", "pg3")
    )
    assert sets(harness) == "ANY 2 (pg2,pg3)"


def test_changing_the_mode_keeps_the_guarantee() -> None:
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2")
    harness = harness.receive(QUORUM)
    assert harness.of(WriteSync)[0].quorum == 1
    harness = harness.receive(written())
    assert sets(harness) == "ANY 1 (pg2,pg3)"
    harness = harness.receive(
        in_force("ANY 1 (pg2,pg3)"), streams("pg2", "pg3", value="ANY 1 (pg2,pg3)")
    )
    assert actions(harness) == ()
    harness = harness.receive(ON)
    assert sets(harness) == "pg2"
    harness = harness.receive(in_force("pg2"))
    assert (writes(harness), harness.of(WriteSync)[0].quorum) == (("pg2",), 0)


def test_quorum_mode_falls_back_to_priority_before_postgres_10() -> None:
    harness = leading(sync=key(), settings=QUORUM)
    harness = harness.receive(streams("pg2", "pg3", server_version=90624))
    assert sets(harness) == "pg2"
