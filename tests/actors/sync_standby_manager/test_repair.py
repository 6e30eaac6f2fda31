"""External changes to the key or the parameter, and missing responses."""

import pytest

from regnal.messages.cluster import (
    KeyRefused,
    KeyUnconfirmed,
    StoreAnswered,
    StorePosition,
    StoreWentBack,
    SyncState,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_commands import ReadCluster, WriteSync, sync_request_id
from regnal.messages.postgres import (
    ObservePostgres,
    PostmasterExited,
    SetSynchronousStandbys,
    SynchronousStandbysRefused,
)
from regnal.messages.synchronous import StandbyNamesFound
from tests.actors.builders import (
    HEARTBEAT,
    cluster_observed,
)
from tests.actors.sync_standby_manager.scenarios import (
    MEMBERS,
    actions,
    in_force,
    key,
    leading,
    sets,
    streams,
    writes,
    written,
)


def test_externally_set_value_is_reported_with_lsn() -> None:
    """P-SYNC-05: the invariant applies from that LSN, also in a journal replay."""
    harness = leading("pg2", sync=key("pg2"), value="pg2", lsn=700)
    assert harness.emitted[0] == StandbyNamesFound(value="pg2", lsn=1000)
    assert harness.receive(streams("pg2", value="pg2")).emitted == ()


@pytest.mark.parametrize(
    ("found", "value", "correction"),
    [
        pytest.param(key("pg2", "pg3"), "pg2", ("pg2",), id="one too many in the key"),
        pytest.param(key("pg2"), "", (), id="no standby acknowledges"),
        pytest.param(key("pg2"), "*", (), id="anybody does"),
        pytest.param(key("pg2"), "1 (pg2,pg3)", (), id="either of two does"),
        pytest.param(key("pg2"), "a b", (), id="not readable"),
    ],
)
def test_key_is_corrected_first_if_it_disagrees_with_postgres(
    found: SyncState, value: str, correction: tuple[str, ...]
) -> None:
    harness = leading("pg2", "pg3", sync=found, value=value)
    assert writes(harness) == correction
    assert harness.step.rule == "correct_the_sync_key"


def test_unexpected_value_is_confirmed_by_second_poll() -> None:
    """P-SYNC-08: the first poll may predate the manager's own change."""
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    harness = harness.receive(streams("pg2", value=""))
    assert actions(harness) == (ObservePostgres(),)
    assert harness.receive(streams("pg2", value="pg2")).emitted == ()
    harness = harness.receive(streams("pg2", value=""))
    assert writes(harness) == ()
    assert sets(harness.receive(written())) == "pg2"


def test_renamed_leader_reclaims_sync_key() -> None:
    harness = leading("pg2", sync=key("pg2", leader="old", at=7), value="pg2")
    assert writes(harness) == ()
    assert harness.of(WriteSync)[0].if_revision == 7


def test_rejected_write_triggers_dcs_read() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(streams(value="pg2"))
    harness = harness.receive(KeyRefused(key="sync"))
    assert actions(harness) == (ReadCluster(deadline=110.0),)
    assert harness.receive(streams(value="pg2")).emitted == ()
    harness = harness.receive(cluster_observed(*MEMBERS, sync=key("pg2", at=9)))
    assert harness.of(WriteSync)[0].if_revision == 9


def test_rejected_write_is_repeated_at_once_if_the_new_key_has_arrived() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(streams(value="pg2"))
    harness = harness.receive(cluster_observed(*MEMBERS, sync=key("pg2", at=9)))
    harness = harness.receive(KeyRefused(key="sync"))
    assert harness.of(WriteSync)[0].if_revision == 9


def test_a_view_from_before_our_write_changes_nothing() -> None:
    harness = leading("pg2", sync=key(), value="pg2").receive(in_force("pg2"))
    assert writes(harness) == ("pg2",)
    harness = harness.receive(written(2), cluster_observed(*MEMBERS, sync=key(at=1)))
    assert actions(harness) == ()
    harness = harness.receive(cluster_observed(*MEMBERS, sync=key("pg2", at=2)))
    assert actions(harness) == ()
    # The write has been observed, so any further change is external.
    harness = harness.receive(cluster_observed(*MEMBERS, sync=None))
    assert writes(harness) == ()


def test_stale_view_is_ignored() -> None:
    """SYNC-02: with an old `sync` key, commits would stop waiting for a standby that
    can still be promoted.
    """
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    now, before = (StorePosition(revision=revision) for revision in (9, 8))
    harness = harness.receive(cluster_observed(*MEMBERS, sync=key("pg2"), position=now))
    late = cluster_observed(*MEMBERS, sync=key(at=0), position=before)
    assert harness.receive(late).state == harness.state
    # A DCS that was restored from a backup is reported as such first.
    harness = harness.receive(StoreWentBack(before=now, now=before), late)
    assert harness.state.key == key(at=0)


def test_an_unanswered_write_counts_as_done_and_as_not_done() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(streams(value="pg2"))
    harness = harness.receive(
        KeyUnconfirmed(key="sync", error="timeout"), streams(value="pg2")
    )
    assert actions(harness) == ()
    harness = harness.receive(StoreAnswered())
    assert writes(harness) == ()
    assert sets(harness.receive(written())) == ""


def test_write_without_revision_waits_for_next_view() -> None:
    harness = leading("pg2", sync=key("pg2"), value="pg2").receive(streams(value="pg2"))
    harness = harness.receive(written(None))
    assert actions(harness) == ()
    assert sets(harness.receive(cluster_observed(*MEMBERS, sync=key(at=3)))) == ""


def test_rejected_value_is_retried_in_next_cycle() -> None:
    harness = leading("pg2", sync=key())
    harness = harness.receive(SynchronousStandbysRefused(value="pg2", error="x"))
    assert harness.receive(streams("pg2")).emitted == ()
    assert sets(harness.receive(HEARTBEAT)) == "pg2"


def test_postmaster_exit_leaves_sync_key_unchanged() -> None:
    """SYNC-21: after the exit, `synchronous_standby_names` is unknown, which does not
    mean that it has changed.
    """
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    exited = PostmasterExited(
        pid=1, exit_status=None, signal=9, expected=False, control=None
    )
    assert writes(harness.receive(exited)) is None
    assert writes(harness.receive(HEARTBEAT)) is None


@pytest.mark.parametrize(
    "outcome",
    [written(7), KeyRefused(key="sync"), KeyUnconfirmed(key="sync", error="timeout")],
)
def test_late_outcome_of_the_claim_does_not_end_the_next_write(outcome) -> None:
    """SYNC-02: PostgreSQL would stop waiting for a standby that the key still lists."""
    harness = leading("pg2", sync=key("pg2", at=7), value="pg2")
    harness = harness.receive(streams(value="pg2"))
    assert writes(harness) == ()
    late = outcome.model_copy(update={"request": sync_request_id(6)})
    assert harness.receive(late).state.writing is not None
    assert not harness.receive(late).of(SetSynchronousStandbys)
    own = written(8).model_copy(update={"request": sync_request_id(7)})
    assert sets(harness.receive(late, own)) == ""


@pytest.mark.parametrize("is_shutting_down", [False, True])
def test_standbys_stay_in_the_key_once_the_daemon_shuts_down(is_shutting_down):
    """SYNC-21: a host's shutdown can terminate the WAL senders first."""
    harness = leading("pg2", sync=key("pg2"), value="pg2")
    if is_shutting_down:
        harness = harness.receive(ShutdownRequested(signal=15))
    harness = harness.receive(streams(value="pg2"))
    assert writes(harness) == (None if is_shutting_down else ())
