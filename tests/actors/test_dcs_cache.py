"""The cached cluster state that is persisted with the data and used after DCS data
loss.

KNOW-04, KNOW-06.
"""

from dataclasses import replace

import pytest

from regnal.actors.dcs_cache import DCS_CACHE
from regnal.actors.foreign.data_loss import rival_standbys
from regnal.actors.shared.dcs_memory import DCSMemory
from regnal.actors.shared.last_dcs_state import (
    adopt_saved_snapshot,
    fill_lost_keys,
    snapshot_to_save,
    update_memory,
    with_deleted_sync,
)
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    HistoryLine,
    LeaderView,
    StorePosition,
    SyncState,
)
from regnal.messages.dcs_cache import ClusterRecalled, KeepClusterMemory
from regnal.messages.term_record import ReplacedKey, Term
from tests.actors.builders import configured, envelope, member, run_step, view


def sync(leader: str, *standbys: str, revision: int) -> SyncState:
    return SyncState(leader=leader, standbys=standbys, quorum=0, revision=revision)


def leader(name: str, revision: int) -> LeaderView:
    return LeaderView(name=name, revision=revision)


SWITCHED = (HistoryLine(timeline=1, lsn=500, reason=""),)
NOW = view("a", "b", "c").model_copy(
    update={
        "leader": leader("b", 20),
        "sync": sync("b", "c", revision=21),
        "history": SWITCHED,
    }
)
"""b leads since a switchover, and c is synchronous."""

BEFORE = view("a", "b", "c").model_copy(
    update={"leader": leader("a", 5), "sync": sync("a", "b", revision=6)}
)
"""A backup from when a was the leader and b was synchronous."""

EMPTY = view().model_copy(
    update={"initialize": None, "leader": None, "config": None, "history": None}
)


def after(*views: ClusterView, memory: DCSMemory | None = None) -> DCSMemory:
    known = memory or DCSMemory()
    for at, one in enumerate(views):
        known = update_memory(known, one, float(at), member="pg1", is_synchronous=True)
    return known


@pytest.mark.parametrize("shown", [BEFORE, EMPTY], ids=["restored", "empty"])
def test_keys_lost_by_dcs_are_filled_in_from_cache(shown: ClusterView) -> None:
    memory = after(NOW, shown)
    assert memory.lost_at == 1.0
    known = fill_lost_keys(memory, shown)
    assert known.is_initialized
    assert (known.sync, known.history) == (NOW.sync, SWITCHED)
    assert known.leader == shown.leader


def test_stale_history_is_not_a_loss_once_overwritten() -> None:
    late = NOW.model_copy(update={"history": ()})
    assert after(NOW, late).lost_at is not None
    assert after(NOW, late, NOW).lost_at is None


def test_sync_write_uses_actual_dcs_revision() -> None:
    assert after(NOW, BEFORE).sync_revision == 6
    assert after(NOW, EMPTY).sync_revision is None


def test_a_key_counts_again_when_it_was_written_since() -> None:
    claimed = BEFORE.model_copy(update={"sync": sync("c", revision=9)})
    memory = after(NOW, BEFORE, claimed)
    assert fill_lost_keys(memory, claimed).sync == claimed.sync
    assert fill_lost_keys(memory, claimed).history == SWITCHED


def test_active_leader_ends_use_of_cached_keys() -> None:
    """On any timeline: the administrator may have restored the cluster too."""
    changed_view = BEFORE.model_copy(
        update={
            "leader": leader("c", 8),
            "sync": sync("c", revision=9),
            "members": (member("c", role="primary"),),
        }
    )
    memory = after(NOW, BEFORE, changed_view)
    assert memory.lost_at is None
    assert fill_lost_keys(memory, changed_view) == changed_view


def test_reported_dcs_rollback_counts_as_loss() -> None:
    """A rollback counts as data loss even if no timeline has started since the DCS
    backup.
    """
    old = NOW.model_copy(update={"sync": sync("b", "a", revision=12)})
    memory = after(NOW)
    assert after(old, memory=memory).lost_at is None
    assert after(old, memory=replace(memory, went_back=True)).lost_at is not None


def test_deliberately_removed_keys_are_not_a_loss() -> None:
    """`regnalctl remove`: the DCS keeps everything except the keys of this cluster."""
    kept = NOW.model_copy(update={"position": StorePosition(revision=30, store="x")})
    removed = EMPTY.model_copy(
        update={"position": StorePosition(revision=31, store="x")}
    )
    emptied = EMPTY.model_copy(
        update={"position": StorePosition(revision=2, store="x")}
    )
    memory = adopt_saved_snapshot(DCSMemory(), kept)
    assert after(removed, memory=memory).past is None
    assert after(emptied, memory=memory).lost_at is not None


AT_FIRST = NOW.model_copy(
    update={"members": (member("b", role="primary", hlc="2030-01-01+0/b"),)}
)
LATER = "2030-01-02+0/b"


def test_late_rollback_report_defers_to_leader_that_repaired_keys() -> None:
    """The cached `sync` key must not replace the one under which the current leader
    runs.
    """
    repaired = BEFORE.model_copy(
        update={"members": (member("a", role="primary", hlc=LATER),)}
    )
    memory = after(AT_FIRST, memory=DCSMemory(went_back=True))
    memory = after(repaired, memory=replace(memory, went_back=True))
    assert fill_lost_keys(memory, repaired).sync == BEFORE.sync


@pytest.mark.parametrize(("effective", "is_true"), [("a", True), ("c", False)])
def test_restored_sync_key_is_trusted_only_if_leader_confirms_it(
    effective: str, is_true: bool
) -> None:
    changed_view = member(
        "b", role="primary", hlc=LATER, synchronous_standby_names=effective
    )
    old = AT_FIRST.model_copy(
        update={"sync": sync("b", "a", revision=12), "members": (changed_view,)}
    )
    memory = after(old, memory=replace(after(AT_FIRST), went_back=True))
    assert fill_lost_keys(memory, old).sync == (old.sync if is_true else NOW.sync)


OLDER_SYNC = AT_FIRST.model_copy(update={"sync": sync("b", "a", revision=12)})
RESTARTED = adopt_saved_snapshot(DCSMemory(), NOW)


def test_rollback_is_found_at_startup_by_the_revision_of_sync() -> None:
    memory = after(OLDER_SYNC, OLDER_SYNC, memory=RESTARTED)
    assert fill_lost_keys(memory, OLDER_SYNC).sync == NOW.sync
    assert rival_standbys(memory, "c") == ("a",)
    assert rival_standbys(memory, "b") == ()


@pytest.mark.parametrize(
    "change",
    [
        {"sync": sync("b", "a", revision=22)},
        {"history": (*SWITCHED, HistoryLine(timeline=2, lsn=600, reason=""))},
    ],
    ids=["higher revision", "later timeline"],
)
def test_keys_written_while_the_daemon_was_down_are_trusted(
    change: dict[str, object],
) -> None:
    assert after(OLDER_SYNC.model_copy(update=change), memory=RESTARTED).lost_at is None


@pytest.mark.parametrize(("effective", "is_trusted"), [("a", True), ("c", False)])
def test_running_leader_confirms_a_lower_revision_found_at_startup(
    effective: str, is_trusted: bool
) -> None:
    """The DCS may have been restored and repaired while the daemon was down."""
    alive = member("b", role="primary", hlc=LATER, synchronous_standby_names=effective)
    later = OLDER_SYNC.model_copy(update={"members": (alive,)})
    assert (after(OLDER_SYNC, later, memory=RESTARTED).lost_at is None) == is_trusted


def test_rollback_is_not_forgotten_before_the_settings_are_known() -> None:
    state = DCS_CACHE.initial("c")
    restored = ClusterObserved(view=OLDER_SYNC)
    for message in (ClusterRecalled(view=NOW), restored, restored):
        state = run_step(DCS_CACHE, state, envelope(message, 1.0)).state
    assert state.kept == NOW


def test_another_cluster_of_that_name_is_another_cluster() -> None:
    other = NOW.model_copy(update={"initialize": "7999999999999999999"})
    assert after(NOW, other).past == other


def test_cluster_view_is_persisted_only_when_it_changes() -> None:
    manager = run_step(
        DCS_CACHE, DCS_CACHE.initial("a"), envelope(configured(), 1.0)
    ).state
    first = run_step(DCS_CACHE, manager, envelope(ClusterObserved(view=NOW), 2.0))
    (kept,) = first.emitted
    assert isinstance(kept, KeepClusterMemory)
    assert [one.name for one in kept.view.members] == ["a", "b", "c"]
    assert kept.view.sync == NOW.sync
    assert (
        run_step(
            DCS_CACHE, first.state, envelope(ClusterObserved(view=NOW), 3.0)
        ).emitted
        == ()
    )
    assert (
        run_step(
            DCS_CACHE, first.state, envelope(ClusterObserved(view=EMPTY), 4.0)
        ).emitted
        == ()
    )
    again = run_step(DCS_CACHE, manager, envelope(ClusterRecalled(view=kept.view), 1.0))
    assert (
        run_step(
            DCS_CACHE, again.state, envelope(ClusterObserved(view=NOW), 2.0)
        ).emitted
        == ()
    )


BLANK = SyncState(leader=None, standbys=(), quorum=0, revision=22)
DELETED = NOW.model_copy(update={"leader": None, "sync": None})


@pytest.mark.parametrize("left", [None, BLANK], ids=["deleted", "emptied"])
def test_deleted_sync_key_is_remembered_until_it_is_written(
    left: SyncState | None,
) -> None:
    shown = DELETED.model_copy(update={"sync": left})
    restarted = DCSMemory(past=snapshot_to_save(after(NOW)))
    for memory in (after(NOW, shown, shown), after(shown, shown, memory=restarted)):
        assert with_deleted_sync(memory, shown).sync == NOW.sync
        assert snapshot_to_save(memory) is None
        assert after(NOW, memory=memory).deleted_sync is None


def test_deleted_sync_key_is_forgotten_under_an_asynchronous_leader() -> None:
    led = NOW.model_copy(update={"sync": None})
    memory = update_memory(after(NOW), led, 1.0, member="pg1", is_synchronous=False)
    assert after(DELETED, memory=memory).deleted_sync is None


def test_sync_key_of_a_removed_cluster_is_forgotten() -> None:
    other = DELETED.model_copy(update={"initialize": "another system"})
    assert after(NOW, DELETED, other).deleted_sync is None


def test_first_claim_that_was_given_back_excludes_nobody() -> None:
    before = ReplacedKey(
        leader=None, standbys=(), quorum=0, recovered=False, timeline=1
    )
    term = Term(id="b.0", holder="b", sequence=1, timeline=2, before=before)
    claim = sync("b", revision=21).model_copy(update={"term": term})
    claimed, returned = (
        DELETED.model_copy(update={"sync": one}) for one in (claim, BLANK)
    )
    assert after(claimed, returned).deleted_sync is None
    assert after(claimed, DELETED).deleted_sync == claim
