"""An unresponsive synchronous standby is replaced quickly, or eventually removed."""

from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message
from regnal.messages.postgres import ObservePostgres
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    ActorHarness,
    cluster_observed,
    member,
    primary,
    sender,
    tags,
)
from tests.actors.sync_standby_manager.scenarios import (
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


def test_standby_with_unconfirmed_wal_is_polled_again_soon() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = harness.receive(behind("pg2"))
    assert actions(harness) == (SET_POLL_TIMER,)
    harness = harness.receive(POLL_TIMER_FIRED, at=100.5)
    assert actions(harness) == (ObservePostgres(),)
    harness = harness.receive(behind("pg2"))
    assert harness.of(SetTimer)[0].at == 101.0


def test_lagging_standby_is_polled_twice_per_cycle() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = harness.receive(behind("pg2", lsn=1000)).receive(
        POLL_TIMER_FIRED, at=100.5
    )
    harness = harness.receive(behind("pg2", lsn=2000))
    assert actions(harness) == ()
    assert harness.receive(POLL_TIMER_FIRED).emitted == ()
    harness = harness.receive(behind("pg2", lsn=3000), at=110.0)
    assert harness.of(SetTimer)[0].at == 110.5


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


def test_strict_mode_replaces_unresponsive_standby_with_placeholder() -> None:
    """SYNC-03: commits wait for the next standby that connects."""
    harness = leading("pg2", sync=key("pg2"), value="pg2", settings=STRICT)
    harness = observed_at(harness, behind("pg2"), 100.0, 105.0, 110.0).receive(
        written()
    )
    assert sets(harness) == PLACEHOLDER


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


def test_voters_are_kept_if_all_are_unresponsive() -> None:
    value = "ANY 1 (pg2,pg3)"
    harness = leading(
        "pg2", "pg3", sync=key("pg2", "pg3", quorum=1), value=value, settings=QUORUM
    )
    harness = observed_at(harness, behind("pg2", "pg3", value=value), 100.0, 102.0)
    assert changes(harness) == ()
