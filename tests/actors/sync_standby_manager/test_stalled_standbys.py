"""An unresponsive synchronous standby is replaced quickly, or eventually removed."""

import pytest

from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.base import Message
from regnal.messages.dcs_commands import ReadCluster
from regnal.messages.postgres import ObservePostgres
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    ActorHarness,
    cluster_observed,
    configured,
    member,
    primary,
    sender,
    tags,
)
from tests.actors.sync_standby_manager.scenarios import (
    MEMBERS,
    ON,
    QUORUM,
    STRICT,
    actions,
    changes,
    in_force,
    key,
    leading,
    sets,
    streams,
    writes,
    written,
)

SET_POLL_TIMER = SetTimer(name="sync_standby_manager:look", at=100.5)
POLL_TIMER_FIRED = TimerFired(name="sync_standby_manager:look", due_at=0)
TAKEOVER = configured(synchronous_mode="on", takeover_after=2)
SNAPSHOT = cluster_observed(*MEMBERS, sync=key("pg2"))
SILENT = ConfirmationChanged(
    standby="pg2", state="silent", flushed=1000, former_seen_ago=2, first_seen_ago=1
)
SERVING = ServiceChanged(state="serving", former_seen_ago=1, first_seen_ago=0)
WAITING = ServiceChanged(
    state="stalled",
    obstacle="standbys",
    standbys=("pg2",),
    former_seen_ago=2,
    first_seen_ago=1,
)


def behind(*names: str, by: int = 100, value: str = "pg2", lsn: int = 1000) -> Message:
    """Return an observation in which the standbys `names` stream but have not confirmed
    the last `by` bytes of WAL.
    """
    return streams(*names, value=value, lsn=lsn, write_lsn=lsn + by)


def observed_at(
    harness: ActorHarness[SyncManager], message: Message, *times: float
) -> ActorHarness[SyncManager]:
    for now in times:
        harness = harness.receive(message, at=now)
    return harness


def test_unresponsive_standby_is_removed() -> None:
    """SYNC-01, SYNC-02: its connection looks alive for a minute, which would block all
    commits. As always, the key changes first.
    """
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(behind("pg2"))
    harness = observed_at(harness, behind("pg2"), 105.0, 109.9)
    assert changes(harness) == ()
    harness = observed_at(harness, behind("pg2"), 110.0)
    assert writes(harness) == ()
    assert sets(harness.receive(written())) == ""


def one_unresponsive(value: str = "pg2", *synchronous: str) -> Message:
    """Return an observation in which pg2 has not confirmed the latest WAL and pg3 has."""
    names = synchronous or ("pg2",)
    return primary(
        senders=tuple(
            sender(name, lsn, sync_state="sync" if name in names else "async")
            for name, lsn in (("pg2", 900), ("pg3", 1000))
        ),
        synchronous_standby_names=value,
    )


def test_unresponsive_standby_is_replaced_by_responsive_one() -> None:
    """SYNC-13: some standby is eligible for failover at all times."""
    harness = leading("pg2", "pg3", sync=key("pg2"), value="pg2")
    harness = observed_at(harness, one_unresponsive(), 100.0, 100.5)
    assert sets(harness) is None
    harness = observed_at(harness, one_unresponsive(), 101.0)
    assert sets(harness) == "2 (pg2,pg3)"
    harness = harness.receive(in_force("2 (pg2,pg3)"))
    harness = harness.receive(one_unresponsive("2 (pg2,pg3)", "pg2", "pg3"), at=101.1)
    assert writes(harness) == ("pg3",)
    assert sets(harness.receive(written())) == "pg3"


def test_unresponsive_standby_is_not_replaced_by_nofailover_member() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    unable = member("pg3", tags=tags(nofailover=True))
    harness = harness.receive(cluster_observed("pg1", "pg2", unable, sync=key("pg2")))
    harness = observed_at(harness, one_unresponsive(), 100.0, 102.0, 104.0)
    assert sets(harness) is None


def test_replacement_stays_when_unresponsive_standby_recovers() -> None:
    harness = leading("pg2", "pg3", sync=key("pg3"), value="pg3")
    harness = observed_at(harness, streams("pg2", "pg3", value="pg3", lsn=2000), 110.0)
    assert actions(harness) == ()


def test_standby_that_is_recorded_as_silent_is_polled_at_once_and_again_soon() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(SILENT)
    assert actions(harness) == (ObservePostgres(), SET_POLL_TIMER)
    harness = harness.receive(behind("pg2")).receive(POLL_TIMER_FIRED, at=100.5)
    assert harness.of(ObservePostgres)
    harness = harness.receive(behind("pg2", lsn=2000))
    assert harness.receive(POLL_TIMER_FIRED, at=101.0).emitted == ()


def test_wal_in_flight_causes_no_poll() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    assert actions(harness.receive(behind("pg2"))) == ()


def commits_waiting(settings: Message = TAKEOVER) -> ActorHarness[SyncManager]:
    """Return a primary whose record says that commits have waited for pg2 for a second."""
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=settings)
    harness = harness.receive(SILENT, WAITING, behind("pg2"))
    assert harness.of(ReadCluster)
    return harness


@pytest.mark.parametrize(("settings", "at"), [(TAKEOVER, 101.0), (ON, 102.0)])
def test_standby_for_which_commits_wait_is_removed_early(settings, at) -> None:
    harness = commits_waiting(settings).receive(SNAPSHOT)
    harness = observed_at(harness, behind("pg2"), at - 0.1)
    assert changes(harness) == ()
    harness = observed_at(harness, behind("pg2"), at)
    assert writes(harness) == ()
    assert sets(harness.receive(written())) == ""


def test_stall_that_polls_have_found_counts_from_its_recorded_start() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=TAKEOVER)
    harness = observed_at(harness, behind("pg2"), 100.0, 100.25)
    harness = harness.receive(SILENT, WAITING, SNAPSHOT)
    assert changes(observed_at(harness, behind("pg2"), 101.2)) == ()
    assert writes(observed_at(harness, behind("pg2"), 101.25)) == ()


def test_leader_that_hears_nothing_from_the_dcs_keeps_its_successor() -> None:
    assert changes(observed_at(commits_waiting(), behind("pg2"), 104.0)) == ()


def test_standby_that_advances_is_kept_although_commits_wait() -> None:
    harness = commits_waiting().receive(SNAPSHOT)
    for step in range(1, 20):
        slow = behind("pg2", lsn=1000 + step)
        for now in (100.0 + 2 * step, 101.9 + 2 * step):
            harness = harness.receive(slow, at=now)
            assert changes(harness) == ()


def test_standby_gets_the_time_to_write_what_it_was_sent() -> None:
    sent = 1000 + (8 << 20)
    busy = primary(
        senders=(sender("pg2", 1000).model_copy(update={"sent_lsn": sent}),),
        synchronous_standby_names="pg2",
        write_lsn=sent,
    )
    harness = observed_at(commits_waiting().receive(SNAPSHOT), busy, 102.9)
    assert changes(harness) == ()
    assert writes(observed_at(harness, busy, 103.0)) == ()


def test_silent_standby_is_kept_once_commits_no_longer_wait() -> None:
    harness = commits_waiting().receive(SNAPSHOT, SERVING)
    assert changes(observed_at(harness, behind("pg2"), 104.0)) == ()


def test_standby_that_replays_nothing_is_removed_under_remote_apply() -> None:
    """The record calls it confirming, because it flushes all WAL."""
    settings = configured(
        synchronous_mode="on", takeover_after=2, synchronous_commit="remote_apply"
    )
    stuck = primary(
        senders=(sender("pg2", 1000).model_copy(update={"replay_lsn": 900}),),
        synchronous_standby_names="pg2",
        waiting_commits=1,
    )
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=settings)
    harness = observed_at(harness.receive(WAITING, SNAPSHOT), stuck, 100.0, 101.9)
    assert changes(harness) == ()
    harness = observed_at(harness, stuck, 102.0)
    assert writes(harness) == ()
    released = primary(senders=stuck.status.senders, synchronous_standby_names="")
    harness = harness.receive(written(), in_force(""), SERVING, released)
    assert changes(harness) == ()


def test_removed_standby_is_polled_as_soon_as_it_confirms_again() -> None:
    harness = observed_at(commits_waiting(ON).receive(SNAPSHOT), behind("pg2"), 102.0)
    harness = harness.receive(written(), in_force(""), SERVING)
    harness = observed_at(harness, behind("pg2", value=""), 130.0)
    confirming = SILENT.model_copy(update={"state": "confirming", "flushed": None})
    assert harness.receive(confirming).of(ObservePostgres)


def test_unresponsive_asynchronous_standby_is_ignored() -> None:
    harness = leading("pg2", "pg3", sync=key("pg3"), value="pg3")
    assert actions(harness.receive(one_unresponsive("pg3", "pg3"))) == ()


def test_a_standby_that_confirms_something_is_only_behind() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    for now in range(100, 160, 5):
        harness = harness.receive(behind("pg2", lsn=1000 + now), at=float(now))
        assert changes(harness) == ()
    harness = observed_at(harness, streams("pg2", value="pg2", lsn=1155), 165.0, 300.0)
    assert actions(harness) == ()


def test_gap_in_observations_does_not_count_against_standby() -> None:
    """The daemon was stalled, and the standby may have been too."""
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = observed_at(harness, behind("pg2"), 100.0, 130.0)
    assert changes(harness) == ()


def test_strict_mode_keeps_an_unresponsive_standby_as_the_successor() -> None:
    """SYNC-03: its removal would release no commit."""
    harness = commits_waiting(STRICT).receive(SNAPSHOT)
    assert changes(observed_at(harness, behind("pg2"), 105.0, 110.0, 115.0)) == ()


def test_strict_mode_removes_an_unresponsive_standby_that_another_can_replace() -> None:
    harness = commits_waiting(STRICT).receive(SNAPSHOT)
    harness = observed_at(harness, behind("pg2"), 105.0, 110.0)
    senders = (sender("pg2", 1000, sync_state="sync"), sender("pg3", 1100))
    status = primary(senders=senders, synchronous_standby_names="pg2", write_lsn=1100)
    assert writes(harness.receive(status)) == ()


def test_recovered_standby_is_chosen_again() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = observed_at(harness, behind("pg2"), 100.0, 105.0, 110.0)
    harness = harness.receive(written(), in_force(""), behind("pg2", value=""))
    assert sets(harness) is None
    assert sets(harness.receive(streams("pg2", lsn=1200), at=112.0)) == "pg2"


def test_unresponsive_voter_is_removed_if_another_confirms() -> None:
    """P-QUORUM-06: while the unresponsive standby is listed, the other one could not
    win an election alone.
    """
    value = "ANY 1 (pg2,pg3)"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3", quorum=1), value=value, settings=QUORUM
    )
    harness = observed_at(harness, one_unresponsive(value, "pg2", "pg3"), 100.0, 100.5)
    assert changes(harness) == ()
    harness = observed_at(harness, one_unresponsive(value, "pg2", "pg3"), 101.0)
    assert sets(harness) == "ANY 1 (pg3)"
    assert writes(harness.receive(in_force("ANY 1 (pg3)"))) == ("pg3",)


def test_unresponsive_voter_stays_for_a_while_after_commits_have_waited() -> None:
    """On a lossy link, each voter stalls in turn, and commits need only the faster one."""
    value = "ANY 1 (pg2,pg3)"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3", quorum=1), value=value, settings=QUORUM
    )
    harness = harness.receive(WAITING, behind("pg2", "pg3", value=value), SERVING)
    status = one_unresponsive(value, "pg2", "pg3")
    harness = observed_at(harness, status, 105.0, 109.9)
    assert changes(harness) == ()
    assert sets(observed_at(harness, status, 110.0)) == "ANY 1 (pg3)"


def test_no_voter_is_given_up_before_all_have_stalled_for_long_enough() -> None:
    value = "ANY 1 (pg2,pg3)"
    sync = key("pg2", "pg3", quorum=1)
    harness = leading("pg2", "pg3", sync=sync, value=value, settings=QUORUM)
    harness = harness.receive(SILENT, WAITING, cluster_observed(*MEMBERS, sync=sync))
    both = behind("pg2", "pg3", value=value)
    harness = observed_at(harness, both, 100.0, 102.5)
    assert changes(harness) == ()
    assert writes(observed_at(harness, both, 103.0)) == ()


def test_voters_are_kept_if_all_are_unresponsive() -> None:
    value = "ANY 1 (pg2,pg3)"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3", quorum=1), value=value, settings=QUORUM
    )
    harness = observed_at(harness, behind("pg2", "pg3", value=value), 100.0, 102.0)
    assert changes(harness) == ()
