"""Conformance tests for the guarantees of every DCS backend (bridges/dcs/interface.py)."""

import json
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from itertools import groupby
from pathlib import Path
from typing import Any, cast

import pytest
import yaml
from click.testing import CliRunner

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import (
    DCS,
    DCSUnavailable,
    FailoverDraft,
    KeySharingDCS,
    LeaseResult,
    SyncDraft,
    TakeoverDCS,
)
from regnal.bridges.dcs.keys import fingerprint
from regnal.cli.ctl.commands import ctl
from regnal.cli.ctl.dcs_connect import open_cluster_dcs
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    FailsafeMember,
    FirstStandbys,
    HistoryLine,
    LeaderStatus,
    SlotPosition,
    StoreWentBack,
)
from regnal.messages.dcs_commands import ReadCluster
from tests.actors.builders import successor_of, term
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.conftest import OpenDCS, options_for
from tests.bridges.dcs.delayed_dcs import DelayedDCS
from tests.bridges.dcs.members import BridgeMember
from tests.servers.tcp_proxy import TcpProxy
from tests.waiting import TIMEOUT, wait_for

TTL = 30.0
SHORT_TTL = 1.0
MEDIUM_TTL = 2.5
"""A TTL in seconds that is long enough to be renewed reliably on a busy machine."""

LONG_TTL = 1000.0
"""A TTL in seconds for keys that must not expire during a test."""

EXPIRY_LIMIT = 1.2
"""The maximum delay in seconds between the expiry of a lease and its removal."""

MEMBER = (
    '{"role":"primary","state":"running","timeline":1,'
    '"conn_url":"postgres://127.0.0.1:5432/postgres"}'
)

STATUS = LeaderStatus(
    optime=83886408,
    slots=(SlotPosition(name="cdc", lsn=83880000), SlotPosition(name="n1", lsn=1)),
    retain_slots=("n1", "n2"),
)


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def run_concurrently[T](tasks: list[Callable[[], T]]) -> list[T]:
    """Run all tasks at the same time, each in its own thread, and return their results."""
    start = threading.Barrier(len(tasks))
    results: list[T] = []

    def run(task: Callable[[], T]) -> None:
        start.wait()
        results.append(task())

    threads = [threading.Thread(target=run, args=(task,)) for task in tasks]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return results


def acquire_when_free(dcs: DCS, member: str, ttl: float = TTL) -> LeaseResult:
    """Retry until the lease is granted, and return that response."""
    responses: list[LeaseResult] = []

    def is_free() -> bool:
        try:
            responses.append(dcs.acquire_leader(member, ttl, deadline_in()))
        except DCSUnavailable:
            return False  # Consul's lock delay follows the end of a session
        return responses[-1].granted

    wait_for("the lease to expire", is_free)
    return responses[-1]


def wait_for_session_expiry(dcs: DCS, member: str) -> None:
    """Wait until the member key disappears because its session is not renewed."""
    wait_for(
        "the session to expire",
        lambda: dcs.read(deadline_in(), consistent=True).member(member) is None,
    )


def test_a_cluster_without_keys_is_empty(member_dcs: OpenDCS) -> None:
    view = member_dcs("a").read(deadline_in(), consistent=True)
    assert (view.leader, view.members, view.initialize) == (None, (), None)
    assert (view.config, view.sync, view.history) == (None, None, None)
    assert (view.status, view.failsafe, view.failover) == (None, None, None)


def test_exactly_one_of_many_members_acquires_the_lease(member_dcs: OpenDCS) -> None:
    names = [f"m{number}" for number in range(9)]
    clients = [member_dcs(name) for name in names]

    def acquisition(number: int) -> Callable[[], LeaseResult]:
        return lambda: clients[number].acquire_leader(names[number], TTL, deadline_in())

    responses = run_concurrently([acquisition(number) for number in range(len(names))])
    winners = {response.holder for response in responses if response.granted}
    assert len([response for response in responses if response.granted]) == 1
    assert {response.holder for response in responses} == winners
    assert clients[0].read(deadline_in()).leader_name in winners


def test_only_the_holder_can_acquire_the_lease_again(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    rejected = remote.acquire_leader("theirs", TTL, deadline_in())
    assert (rejected.granted, rejected.holder) == (False, "ours")


def test_restarted_holder_reacquires_its_lease(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    """The key has the member's name but the session of its previous run."""
    former, again = member_dcs("ours"), member_dcs("ours")
    assert former.acquire_leader("ours", SHORT_TTL, deadline_in()).granted
    former.touch_member("ours", "{}", SHORT_TTL, deadline_in())
    assert again.acquire_leader("ours", TTL, deadline_in()).granted
    if dcs_name != "kubernetes":  # which has no sessions
        wait_for_session_expiry(again, "ours")
    assert again.renew_leader("ours", TTL, deadline_in()).granted


def test_lease_lasts_for_its_ttl_and_then_expires(
    member_dcs: OpenDCS,
) -> None:
    """DCS-RAFT-01, P-DCS-05: the TTL is measured from before the request was sent."""
    local, remote = member_dcs("ours"), member_dcs("theirs")
    assert local.acquire_leader("ours", SHORT_TTL, deadline_in()).granted
    renewed = local.renew_leader("ours", SHORT_TTL, deadline_in())
    assert renewed.granted
    acquire_when_free(remote, "theirs")
    assert boottime() - renewed.asked_at >= SHORT_TTL


@pytest.mark.slow
def test_lease_and_handover_expire_soon_after_their_ttl(
    member_dcs: OpenDCS,
) -> None:
    """The limit assumes a lightly loaded machine."""
    local, remote, third = (member_dcs(name) for name in ("ours", "theirs", "third"))
    held = local.acquire_leader("ours", SHORT_TTL, deadline_in())
    acquire_when_free(remote, "theirs")
    assert boottime() - held.asked_at < SHORT_TTL + EXPIRY_LIMIT
    handover = remote.hand_over_leader(
        "theirs", "absent", STATUS, SHORT_TTL, deadline_in()
    )
    acquire_when_free(third, "third")
    assert boottime() - handover.asked_at < SHORT_TTL + EXPIRY_LIMIT


def test_renewing_keeps_the_lease(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    started_at = local.acquire_leader("ours", MEDIUM_TTL, deadline_in()).asked_at
    while boottime() < started_at + 1.2 * MEDIUM_TTL:
        assert local.renew_leader("ours", MEDIUM_TTL, deadline_in()).granted
        assert not remote.acquire_leader("theirs", MEDIUM_TTL, deadline_in()).granted
        time.sleep(MEDIUM_TTL / 10)


def test_each_term_has_a_distinct_revision(member_dcs: OpenDCS) -> None:
    """Members use the revision to identify a term in traces and public events."""
    local, remote = member_dcs("ours"), member_dcs("theirs")
    revisions = set()

    def note_revision() -> None:
        leader = local.read(deadline_in(), consistent=True).leader
        assert leader is not None
        revisions.add(leader.revision)

    for _ in range(2):
        assert local.acquire_leader("ours", TTL, deadline_in()).granted
        note_revision()
        assert local.renew_leader("ours", TTL, deadline_in()).granted
        note_revision()
        assert local.hand_over_leader(
            "ours", "theirs", STATUS, TTL, deadline_in()
        ).granted
        note_revision()
        remote.acquire_leader("theirs", TTL, deadline_in())
        remote.release_leader("theirs", None, deadline_in())
    assert len(revisions) == 4


def test_a_lost_lease_is_not_renewed(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    unheld = local.renew_leader("ours", TTL, deadline_in())
    assert (unheld.granted, unheld.holder) == (False, None)
    local.acquire_leader("ours", TTL, deadline_in())
    local.release_leader("ours", None, deadline_in())
    assert not local.renew_leader("ours", TTL, deadline_in()).granted
    remote.acquire_leader("theirs", TTL, deadline_in())
    rejected = local.renew_leader("ours", TTL, deadline_in())
    assert (rejected.granted, rejected.holder) == (False, "theirs")


def test_changed_ttl_applies_from_the_next_renewal(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    local.acquire_leader("ours", TTL, deadline_in())
    local.touch_member("ours", "{}", TTL, deadline_in())
    assert local.renew_leader("ours", SHORT_TTL, deadline_in()).granted
    acquire_when_free(remote, "theirs")


def test_releasing_writes_the_position_first(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    local.acquire_leader("ours", TTL, deadline_in())
    local.release_leader("ours", STATUS, deadline_in())
    view = remote.read(deadline_in(), consistent=True)
    assert (view.leader, view.status) == (None, STATUS)


def test_lock_can_be_released_or_handed_over_after_a_ttl_change(
    member_dcs: OpenDCS,
) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    local.acquire_leader("ours", TTL, deadline_in())
    local.touch_member("ours", "{}", 2 * TTL, deadline_in())
    local.release_leader("ours", None, deadline_in())
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    remote.touch_member("theirs", "{}", 2 * TTL, deadline_in())
    assert remote.hand_over_leader(
        "theirs", "ours", STATUS, 2 * TTL, deadline_in()
    ).granted


def test_lease_of_another_member_is_not_released(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    remote.acquire_leader("theirs", TTL, deadline_in())
    local.release_leader("ours", STATUS, deadline_in())
    view = local.read(deadline_in(), consistent=True)
    assert (view.leader_name, view.status) == ("theirs", None)


def test_a_hand_over_names_the_next_leader(member_dcs: OpenDCS) -> None:
    local, remote, third = (member_dcs(name) for name in ("ours", "theirs", "third"))
    local.acquire_leader("ours", TTL, deadline_in())
    assert local.hand_over_leader("ours", "theirs", STATUS, TTL, deadline_in()).granted

    view = third.read(deadline_in(), consistent=True)
    assert (view.leader_name, view.status) == ("theirs", STATUS)
    assert not local.renew_leader("ours", TTL, deadline_in()).granted
    assert not third.acquire_leader("third", TTL, deadline_in()).granted
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    assert remote.renew_leader("theirs", TTL, deadline_in()).granted


def test_handed_over_key_keeps_its_session_until_it_is_claimed(
    member_dcs: OpenDCS,
) -> None:
    """P-FSAFE-14: by this, the successor recognizes a handover, and the former leader its
    acceptance.
    """
    local, remote = member_dcs("ours"), member_dcs("theirs")

    def session() -> str | None:
        leader = remote.read(deadline_in(), consistent=True).leader
        assert leader is not None
        return leader.session

    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    held = session()
    assert held is not None
    assert local.hand_over_leader("ours", "theirs", STATUS, TTL, deadline_in()).granted
    assert session() == held
    assert remote.renew_leader("theirs", TTL, deadline_in()).granted
    assert session() != held


def test_unclaimed_handover_expires(member_dcs: OpenDCS) -> None:
    local, third = member_dcs("ours"), member_dcs("third")
    local.acquire_leader("ours", SHORT_TTL, deadline_in())
    assert local.hand_over_leader(
        "ours", "absent", STATUS, SHORT_TTL, deadline_in()
    ).granted
    acquire_when_free(third, "third")


def test_only_the_holder_hands_over(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    remote.acquire_leader("theirs", TTL, deadline_in())
    rejected = local.hand_over_leader("ours", "third", STATUS, TTL, deadline_in())
    assert (rejected.granted, rejected.holder) == (False, "theirs")
    assert local.read(deadline_in(), consistent=True).status is None


def test_a_hand_over_is_withdrawn_only_if_it_was_not_taken(
    member_dcs: OpenDCS,
) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    local.acquire_leader("ours", TTL, deadline_in())
    local.hand_over_leader("ours", "theirs", STATUS, TTL, deadline_in())
    assert local.withdraw_hand_over("ours", "theirs", deadline_in()).granted
    assert local.read(deadline_in(), consistent=True).leader is None

    gone = local.withdraw_hand_over("ours", "theirs", deadline_in())
    assert (gone.granted, gone.holder) == (False, None)

    local.acquire_leader("ours", TTL, deadline_in())
    local.hand_over_leader("ours", "theirs", STATUS, TTL, deadline_in())
    remote.acquire_leader("theirs", TTL, deadline_in())
    taken = local.withdraw_hand_over("ours", "theirs", deadline_in())
    assert (taken.granted, taken.holder) == (False, "theirs")
    assert local.read(deadline_in(), consistent=True).leader_name == "theirs"


def test_claimed_handover_outlives_the_session_of_the_old_leader(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    local, remote, third = (member_dcs(name) for name in ("ours", "theirs", "third"))
    local.acquire_leader("ours", SHORT_TTL, deadline_in())
    local.touch_member("ours", "{}", SHORT_TTL, deadline_in())
    local.hand_over_leader("ours", "theirs", STATUS, SHORT_TTL, deadline_in())
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    if dcs_name != "kubernetes":  # which has no sessions
        wait_for_session_expiry(third, "ours")
    assert not third.acquire_leader("third", TTL, deadline_in()).granted


def test_exactly_one_of_many_members_initializes_the_cluster(
    member_dcs: OpenDCS,
) -> None:
    clients = [member_dcs(f"m{number}") for number in range(6)]

    def attempt(dcs: DCS) -> Callable[[], bool]:
        return lambda: dcs.take_initialize("", deadline_in()).written

    assert run_concurrently([attempt(dcs) for dcs in clients]).count(True) == 1
    assert clients[0].read(deadline_in()).initialize == ""


def test_initialize_key_is_confirmed_or_canceled(member_dcs: OpenDCS) -> None:
    dcs = member_dcs("a")
    assert dcs.take_initialize("", deadline_in()).written
    assert dcs.cancel_initialize(deadline_in()).written
    assert dcs.read(deadline_in(), consistent=True).initialize is None

    assert dcs.take_initialize("", deadline_in()).written
    assert dcs.confirm_initialize("7301234567890123456", deadline_in()).written
    assert dcs.confirm_initialize("7301234567890123456", deadline_in()).written
    assert not dcs.confirm_initialize("1", deadline_in()).written
    assert not dcs.cancel_initialize(deadline_in()).written
    assert not dcs.take_initialize("", deadline_in()).written
    assert dcs.read(deadline_in(), consistent=True).initialize == "7301234567890123456"

    assert not dcs.confirm_initialize("1", deadline_in(), replacing="2").written
    assert dcs.confirm_initialize("1", deadline_in(), "7301234567890123456").written
    assert dcs.read(deadline_in(), consistent=True).initialize == "1"


def test_initialize_key_accepts_the_identifier_of_an_existing_cluster(
    member_dcs: OpenDCS,
) -> None:
    one, other = member_dcs("one"), member_dcs("other")
    assert one.take_initialize("730", deadline_in()).written
    assert other.take_initialize(
        "730", deadline_in()
    ).written  # the key already has this value
    assert not other.take_initialize("731", deadline_in()).written


def test_config_is_compared_and_set(member_dcs: OpenDCS) -> None:
    one, other = member_dcs("one"), member_dcs("other")
    first = one.write_config('{"ttl":30}', "absent", deadline_in())
    assert first.written
    assert not other.write_config('{"ttl":20}', "absent", deadline_in()).written

    seen = other.read(deadline_in(), consistent=True)
    assert (seen.config, seen.config_revision) == ('{"ttl":30}', first.revision)
    assert other.write_config('{"ttl":40}', seen.config_revision, deadline_in()).written
    assert not one.write_config('{"ttl":50}', first.revision, deadline_in()).written
    assert one.write_config('{"ttl":60}', None, deadline_in()).written
    assert other.read(deadline_in(), consistent=True).config == '{"ttl":60}'


def test_writing_the_current_value_is_not_a_conflict(member_dcs: OpenDCS) -> None:
    """The response to the first attempt may have been lost."""
    dcs = member_dcs("a")
    first = dcs.write_config('{"ttl":30}', "absent", deadline_in())
    dcs.write_config('{"ttl":40}', first.revision, deadline_in())
    assert dcs.write_config('{"ttl":40}', first.revision, deadline_in()).written


def test_unknown_revision_is_a_conflict(member_dcs: OpenDCS) -> None:
    dcs = member_dcs("a")
    dcs.write_config("{}", None, deadline_in())
    assert not dcs.write_config('{"ttl":40}', "no-such-revision", deadline_in()).written
    assert not dcs.write_config('{"ttl":40}', 999999999, deadline_in()).written


def test_a_failover_is_requested_and_cleared(member_dcs: OpenDCS) -> None:
    dcs = member_dcs("a")
    draft = FailoverDraft("n1", "n2", "2030-05-01T02:00:00+00:00")
    written = dcs.write_failover(draft, None, deadline_in())
    request = dcs.read(deadline_in(), consistent=True).failover
    assert request is not None
    assert (request.leader, request.candidate) == ("n1", "n2")
    assert request.scheduled_at == "2030-05-01T02:00:00+00:00"
    assert request.revision == written.revision

    other = dcs.write_failover(FailoverDraft(None, "n3", None), None, deadline_in())
    clear = FailoverDraft(None, None, None)
    assert not dcs.write_failover(clear, written.revision, deadline_in()).written
    assert dcs.write_failover(clear, other.revision, deadline_in()).written
    assert dcs.read(deadline_in(), consistent=True).failover is None


def test_rewritten_synchronous_state_is_observed(
    member_dcs: OpenDCS,
) -> None:
    """SYNC-02: each promotion claims `sync` and waits until the claim is observed."""
    dcs, claim = member_dcs("a"), SyncDraft("a", (), 0)
    first = dcs.write_sync(claim, None, deadline_in())
    with BackgroundWatch(dcs) as watching:
        watching.until(lambda view: view.sync is not None)
        again = dcs.write_sync(claim, first.revision, deadline_in())
        assert again.written
        watching.until(
            lambda view: view.sync is not None and view.sync.revision == again.revision
        )


def test_rewriting_sync_with_the_same_value_cancels_a_delayed_write(
    member_dcs: OpenDCS,
) -> None:
    """SYNC-02: this is how the leader settles a write whose result is unknown."""
    dcs, current = member_dcs("a"), SyncDraft("a", ("b",), 0)
    delayed = SyncDraft("a", ("b", "c"), 0)
    revisions = [dcs.write_sync(current, None, deadline_in()).revision]
    for _ in range(3):
        rewritten = dcs.write_sync(current, revisions[-1], deadline_in())
        assert rewritten.written
        assert rewritten.revision not in revisions
        for earlier in revisions:
            assert not dcs.write_sync(delayed, earlier, deadline_in()).written
        revisions.append(rewritten.revision)
    state = dcs.read(deadline_in(), consistent=True).sync
    assert state is not None
    assert (state.standbys, state.revision) == (("b",), revisions[-1])


def test_an_earlier_value_of_sync_gets_a_new_revision(member_dcs: OpenDCS) -> None:
    dcs, original = member_dcs("a"), SyncDraft("a", ("b",), 0)
    first = dcs.write_sync(original, None, deadline_in())
    second = dcs.write_sync(SyncDraft("a", (), 0), first.revision, deadline_in())
    assert dcs.write_sync(original, second.revision, deadline_in()).written
    assert not dcs.write_sync(
        SyncDraft("a", ("c",), 0), first.revision, deadline_in()
    ).written


def test_a_takeover_that_keeps_the_value_of_sync_changes_its_revision(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    """TAKE-14: the member that loses the lease can no longer claim `sync`."""
    if not DCS_TYPES[dcs_name].supports_takeover:
        pytest.skip("this DCS does not support early takeover")
    local, remote = member_dcs("ours"), member_dcs("theirs")
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    revision = local.write_sync(SyncDraft("ours", (), 0), None, deadline_in()).revision
    assert local.take_over_leader(
        "ours", "theirs", revision, TTL, deadline_in()
    ).granted
    assert not remote.write_sync(
        SyncDraft("theirs", (), 0), revision, deadline_in()
    ).written


def test_the_synchronous_state_is_compared_and_set(member_dcs: OpenDCS) -> None:
    dcs = member_dcs("a")
    first = dcs.write_sync(SyncDraft("n1", ("n3", "n2"), 1), None, deadline_in())
    assert first.written
    assert not dcs.write_sync(SyncDraft("n2", (), 0), None, deadline_in()).written

    state = dcs.read(deadline_in(), consistent=True).sync
    assert state is not None
    assert (state.leader, state.standbys, state.quorum) == ("n1", ("n2", "n3"), 1)
    assert state.revision == first.revision

    empty = dcs.write_sync(SyncDraft(None, (), 0), first.revision, deadline_in())
    assert empty.written
    assert not dcs.delete_sync(first.revision, deadline_in()).written
    assert dcs.delete_sync(empty.revision, deadline_in()).written
    assert dcs.delete_sync(None, deadline_in()).written
    assert dcs.read(deadline_in(), consistent=True).sync is None


def test_history_status_and_failsafe_are_read_as_written(
    member_dcs: OpenDCS,
) -> None:
    dcs = member_dcs("a")
    at = "2030-01-02T03:04:05.600000+00:00"
    lines = (
        HistoryLine(timeline=1, lsn=1, reason="r", at=at, leader="n2"),
        HistoryLine(timeline=2, lsn=2, reason="r"),
    )
    members = (FailsafeMember(name="n1", api_url="http://10.1.0.11:8008/patroni"),)
    assert dcs.write_history(lines, deadline_in()).written
    assert dcs.write_status(STATUS, True, deadline_in()).written
    assert dcs.write_failsafe(members, deadline_in()).written
    view = dcs.read(deadline_in(), consistent=True)
    assert (view.history, view.status, view.failsafe) == (lines, STATUS, members)


def test_a_member_key_lives_as_long_as_it_is_touched(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    if dcs_name == "kubernetes":
        pytest.skip("the member key exists as long as its pod")
    local, remote = member_dcs("ours"), member_dcs("theirs")
    with BackgroundWatch(remote) as watching:
        started_at = boottime()
        local.touch_member("ours", '{"state":"running"}', MEDIUM_TTL, deadline_in())
        watching.until(lambda view: view.member("ours") is not None)
        watching.clear()
        while boottime() < started_at + 1.2 * MEDIUM_TTL:
            local.touch_member("ours", '{"state":"running"}', MEDIUM_TTL, deadline_in())
            time.sleep(MEDIUM_TTL / 10)
        assert all(view.member("ours") for _, view in watching.views)
        watching.until(lambda view: view.member("ours") is None)


def test_removed_member_key_is_recreated(member_dcs: OpenDCS) -> None:
    """An unchanged document is written again if another client removed the key."""
    local, remote = member_dcs("ours"), member_dcs("theirs")
    with BackgroundWatch(local) as watching:
        local.touch_member("ours", '{"state":"running"}', TTL, deadline_in())
        watching.until(lambda view: view.member("ours") is not None)
        watching.clear()
        remote.delete_cluster(deadline_in())
        watching.until(lambda view: view.member("ours") is None)
        assert local.touch_member(
            "ours", '{"state":"running"}', TTL, deadline_in()
        ).written
        assert remote.read(deadline_in(), consistent=True).member("ours") is not None


def test_a_change_is_seen_within_milliseconds(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    with BackgroundWatch(remote) as watching:
        # The machine is shared, so one fast observation is enough.
        for _ in range(50):
            local.acquire_leader("ours", TTL, deadline_in())
            watching.until(lambda view: view.leader_name == "ours")
            watching.clear()
            started_at = time.monotonic()
            local.release_leader("ours", None, deadline_in())
            seen_at, _ = watching.until(lambda view: view.leader is None)
            watching.clear()
            if seen_at - started_at < 0.05:
                return
    pytest.fail("no change was seen within 50 ms")


@pytest.mark.slow
def test_watch_and_lease_work_with_a_slow_server(
    member_dcs: OpenDCS, proxied: tuple[TcpProxy, DCS]
) -> None:
    """Each response takes a tenth of `retry_timeout`."""
    (proxy, ours), other = proxied, member_dcs("other")
    other.touch_member("other", MEMBER, LONG_TTL, deadline_in())
    proxy.delay = 2.0
    with BackgroundWatch(ours) as watching:
        for document in ('{"ttl":40}', '{"ttl":50}'):
            other.write_config(document, None, deadline_in())
            watching.until(lambda view: view.config == document)  # noqa: B023 - it is called at once
        assert ours.acquire_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")
        assert watching.failures == []


@pytest.mark.slow
def test_watch_recovers_from_connections_that_stop_delivering(
    dcs_name: str, member_dcs: OpenDCS, proxied: tuple[TcpProxy, DCS]
) -> None:
    (proxy, ours), other = proxied, member_dcs("other")
    with BackgroundWatch(ours) as watching:
        other.write_config('{"ttl":40}', None, deadline_in())
        watching.until(lambda view: view.config is not None)
        proxy.mute_open_connections()
        other.write_config('{"ttl":50}', None, deadline_in())
        if dcs_name == "etcd":
            # With API v2, the check is part of every cycle.
            ours.touch_member("ours", MEMBER, LONG_TTL, deadline_in(TTL))
        watching.until(lambda view: view.config == '{"ttl":50}')


def test_renewal_does_not_change_the_view(member_dcs: OpenDCS) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    local.acquire_leader("ours", TTL, deadline_in())
    local.touch_member("ours", "{}", TTL, deadline_in())
    before = remote.read(deadline_in(), consistent=True)
    local.renew_leader("ours", TTL, deadline_in())
    local.touch_member("ours", "{}", TTL, deadline_in())
    assert remote.read(deadline_in(), consistent=True).has_same_content(before)


def test_all_keys_of_a_cluster_are_removed(member_dcs: OpenDCS) -> None:
    dcs = member_dcs("a")
    dcs.write_config("{}", None, deadline_in())
    dcs.touch_member("a", "{}", TTL, deadline_in())
    dcs.acquire_leader("a", TTL, deadline_in())
    dcs.delete_cluster(deadline_in())
    view = dcs.read(deadline_in(), consistent=True)
    assert (view.leader, view.config, view.members) == (None, None, ())


def test_stale_read_response_is_not_reported(member_dcs: OpenDCS) -> None:
    """KNOW-03: the watch reports a newer view while the response to a read is in
    flight.
    """
    other, late = member_dcs("other"), DelayedDCS(member_dcs("ours"))
    other.write_config('{"ttl":21}', "absent", deadline_in())
    local = BridgeMember("ours", cast(DCS, late))
    local.view(lambda view: view.config == '{"ttl":21}')

    late.reads.close()
    command_id = local.send(ReadCluster(deadline=deadline_in()))
    late.reads.wait_until_blocked()
    other.write_config('{"ttl":22}', None, deadline_in())
    local.view(lambda view: view.config == '{"ttl":22}')
    late.reads.open()
    response = local.emitter.wait_for_message(ClusterObserved, cause=command_id)
    local.bridge.stop()
    assert response.view.config == '{"ttl":22}'
    assert reported_configs(local) == ['{"ttl":21}', '{"ttl":22}']


def test_stale_watch_event_is_not_reported(
    member_dcs: OpenDCS,
) -> None:
    """KNOW-03: the watch lags behind a read."""
    other, late = member_dcs("other"), DelayedDCS(member_dcs("ours"))
    other.write_config('{"ttl":21}', "absent", deadline_in())
    local = BridgeMember("ours", cast(DCS, late))
    local.view(lambda view: view.config == '{"ttl":21}')

    late.watch_reports.close()
    other.write_config('{"ttl":22}', None, deadline_in())
    late.watch_reports.wait_until_blocked()
    other.write_config('{"ttl":23}', None, deadline_in())
    read = ReadCluster(deadline=deadline_in())
    assert local.request(ClusterObserved, read).view.config == '{"ttl":23}'
    late.watch_reports.open()
    other.write_config('{"ttl":24}', None, deadline_in())
    local.view(lambda view: view.config == '{"ttl":24}')
    local.bridge.stop()
    assert reported_configs(local) == [f'{{"ttl":{number}}}' for number in (21, 23, 24)]


def test_views_are_reported_in_order(member_dcs: OpenDCS) -> None:
    """KNOW-03: this holds with concurrent reads, writes and watches."""
    other, local = member_dcs("other"), BridgeMember("ours", member_dcs("ours"))
    other.write_config('{"ttl":100}', "absent", deadline_in())
    for ttl in range(101, 161):
        local.send(ReadCluster(deadline=deadline_in()))
        other.write_config(f'{{"ttl":{ttl}}}', None, deadline_in())
        other.touch_member("other", f'{{"xlog_location":{ttl}}}', TTL, deadline_in())
    last = local.send(ReadCluster(deadline=deadline_in()))
    local.emitter.wait_for_message(ClusterObserved, cause=last)
    local.view(lambda view: view.config == '{"ttl":160}')
    local.bridge.stop()
    reported = [view for view in views_of(local) if view.config is not None]
    assert [view.config for view in reported] == sorted(
        view.config or "" for view in reported
    )
    positions = [
        view.members[0].xlog_location or 0 for view in reported if view.members
    ]
    assert positions == sorted(positions)
    assert local.emitter.count(StoreWentBack) == 0


def views_of(member: BridgeMember) -> list[ClusterView]:
    messages = [message for message, _ in member.emitter.emitted]
    return [each.view for each in messages if isinstance(each, ClusterObserved)]


def reported_configs(member: BridgeMember) -> list[str]:
    """Return the reported configurations without consecutive duplicates.

    A Raft node may see the first configuration later than the other keys.
    """
    configs = [view.config for view in views_of(member) if view.config is not None]
    return [config for config, _ in groupby(configs)]


@pytest.mark.parametrize("name", ["n 1", "ünï", "a/b", 'q"uote', "x" * 200])
def test_unusual_member_names_are_preserved(member_dcs: OpenDCS, name: str) -> None:
    dcs = member_dcs(name)
    dcs.touch_member(name, '{"state":"running"}', TTL, deadline_in())
    assert dcs.acquire_leader(name, TTL, deadline_in()).granted
    view = dcs.read(deadline_in(), consistent=True)
    assert (view.leader_name, [each.name for each in view.members]) == (name, [name])


@pytest.mark.slow
def test_cluster_supports_a_hundred_members(member_dcs: OpenDCS) -> None:
    names = [f"m{number:02}" for number in range(100)]
    with BackgroundWatch(member_dcs(names[0])) as watching:
        for name in names:
            dcs = member_dcs(name)
            assert dcs.touch_member(
                name, '{"state":"running"}', LONG_TTL, deadline_in()
            ).written
        watching.until(lambda view: len(view.members) == len(names))


def test_delayed_request_does_not_affect_the_lock_of_a_restarted_daemon(
    member_dcs: OpenDCS,
) -> None:
    """Invariant 1: it would name the next leader while this member accepts writes."""
    former, again = (member_dcs("ours") for _ in range(2))
    assert former.acquire_leader("ours", TTL, deadline_in()).granted
    assert again.acquire_leader("ours", TTL, deadline_in()).granted
    status = LeaderStatus(optime=7)
    late = former.hand_over_leader("ours", "theirs", status, TTL, deadline_in())
    assert (late.granted, late.holder) == (False, "ours")
    former.release_leader("ours", status, deadline_in())
    view = again.read(deadline_in(), consistent=True)
    assert (view.leader_name, view.status) == ("ours", None)
    assert again.hand_over_leader("ours", "theirs", status, TTL, deadline_in()).granted


def test_first_standbys_are_read_as_they_were_written(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    if not DCS_TYPES[dcs_name].supports_takeover:
        pytest.skip("this DCS does not support early takeover")
    dcs = member_dcs("ours")
    first = FirstStandbys(
        names=("pg2",), takeover_after=3.0, former_leader=None, timeline=2, lsn=900
    )
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    dcs.write_sync(SyncDraft("ours", (), 0, None, first), None, deadline_in())
    seen = dcs.read(deadline_in(), consistent=True).sync
    assert seen is not None
    assert (seen.standbys, seen.first_standbys) == ((), first)


def test_term_record_is_read_as_it_was_written(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    first = term("theirs", lease=30.0, unfenced=True, config="7")
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    written = remote.write_sync(SyncDraft(None, (), 0, term=first), None, deadline_in())
    assert local.read(deadline_in(), consistent=True).term == first

    if DCS_TYPES[dcs_name].supports_takeover:
        second = successor_of(first, "ours")
        draft = SyncDraft("theirs", ("ours",), 0, 2.0, term=first)
        revision = remote.write_sync(draft, written.revision, deadline_in()).revision
        local.take_over_leader("ours", "theirs", revision, TTL, deadline_in(), second)
        assert remote.read(deadline_in(), consistent=True).term == second


@pytest.mark.parametrize("is_resumed", [False, True])
def test_lease_can_be_taken_back_after_a_handover(
    member_dcs: OpenDCS, dcs_name: str, is_resumed: bool
) -> None:
    """TAKE-14: the intended successor can claim nothing afterward."""
    if not DCS_TYPES[dcs_name].supports_takeover:
        pytest.skip("this DCS does not support early takeover")
    local, remote = member_dcs("ours"), member_dcs("theirs")
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    draft = SyncDraft("ours", ("theirs",), 0, 2.0)
    revision = local.write_sync(draft, None, deadline_in()).revision
    assert local.hand_over_leader("ours", "theirs", STATUS, TTL, deadline_in()).granted
    if is_resumed:
        assert remote.acquire_leader("theirs", TTL, deadline_in()).granted

    assert local.take_over_leader(
        "ours", "theirs", revision, TTL, deadline_in()
    ).granted

    assert not remote.acquire_leader("theirs", TTL, deadline_in()).granted
    assert not remote.write_sync(
        SyncDraft("theirs", (), 0), revision, deadline_in()
    ).written
    assert local.renew_leader("ours", TTL, deadline_in()).granted


def test_first_proposed_cluster_key_wins_and_is_not_in_the_view(
    member_dcs: OpenDCS,
) -> None:
    local, remote = member_dcs("ours"), member_dcs("theirs")
    if not isinstance(local, KeySharingDCS) or not isinstance(remote, KeySharingDCS):
        pytest.skip("this DCS does not keep the cluster key")
    first, second = "a1" * 32, "b2" * 32
    assert local.read(deadline_in(), consistent=True).cluster_key_fingerprint is None
    assert remote.share_cluster_key(first, deadline_in()) == first
    assert local.share_cluster_key(second, deadline_in()) == first
    view = local.read(deadline_in(), consistent=True)
    assert view.cluster_key_fingerprint == fingerprint(first)
    assert first not in view.model_dump_json()


def test_a_takeover_changes_both_keys_or_none(
    member_dcs: OpenDCS, dcs_name: str
) -> None:
    """TAKE-04: the leader and the `sync` revision must match those of the standbys'
    votes.
    """
    local, remote = member_dcs("ours"), member_dcs("theirs")
    if not DCS_TYPES[dcs_name].supports_takeover:
        assert not isinstance(local, TakeoverDCS)
        pytest.skip("this DCS cannot update two keys atomically")
    assert isinstance(local, TakeoverDCS)
    assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
    written = remote.write_sync(
        SyncDraft("theirs", ("ours",), 0, 2.0), None, deadline_in()
    )
    seen = local.read(deadline_in(), consistent=True).sync
    assert seen is not None
    assert (seen.revision, seen.takeover_after) == (written.revision, 2.0)

    changed = remote.write_sync(
        SyncDraft("theirs", ("ours",), 0), seen.revision, deadline_in()
    )
    assert changed.revision is not None
    late = local.take_over_leader("ours", "theirs", seen.revision, TTL, deadline_in())
    other = local.take_over_leader(
        "ours", "nobody", changed.revision, TTL, deadline_in()
    )
    assert (late.granted, late.holder, other.granted) == (False, "theirs", False)
    assert remote.renew_leader("theirs", TTL, deadline_in()).granted

    taken = local.take_over_leader(
        "ours", "theirs", changed.revision, TTL, deadline_in()
    )
    assert (taken.granted, taken.holder) == (True, "ours")
    # Repeat the request, as if the response had been lost.
    assert local.take_over_leader(
        "ours", "theirs", changed.revision, TTL, deadline_in()
    ).granted
    view = local.read(deadline_in(), consistent=True)
    assert view.leader_name == "ours"
    assert view.sync is not None
    assert (view.sync.leader, view.sync.standbys) == ("ours", ())
    assert not remote.renew_leader("theirs", TTL, deadline_in()).granted
    assert local.renew_leader("ours", TTL, deadline_in()).granted


def test_regnalctl_shows_changes_and_removes_a_cluster(
    member_dcs: OpenDCS,
    servers: Any,
    dcs_name: str,
    scope: str,
    tmp_path: Path,
) -> None:
    dcs = member_dcs("ours")
    dcs.write_config('{"ttl":30}', "absent", deadline_in())
    dcs.touch_member("ours", MEMBER, TTL, deadline_in())
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    with options_for(dcs_name, servers, scope, "ours") as options:
        file = tmp_path / "ctl.yml"
        section = {"scope": scope, "namespace": "service", dcs_name: options}
        file.write_text(yaml.safe_dump(section))

        def regnalctl(*arguments: str, typed: str = "") -> str:
            # The program leaves its DCS clients open, because its process exits.
            with ExitStack() as clients:
                result = CliRunner().invoke(
                    ctl,
                    ["-c", str(file), *arguments],
                    typed,
                    catch_exceptions=False,
                    obj=lambda given: clients.enter_context(
                        closing(open_cluster_dcs(given))
                    ),
                )
            assert result.exit_code == 0, result.output
            return result.output

        assert "| ours   | 127.0.0.1 | Leader | running |" in regnalctl("list")
        regnalctl("edit-config", "-s", "ttl=25", "--force")
        assert "ttl: 25" in regnalctl("show-config")
        if DCS_TYPES[dcs_name].port is not None:
            address = str(options.get("host") or next(iter(options.values()))[0])
            url = f"{dcs_name}://{address.rpartition('/')[2]}/service"
            assert "| ours   |" in regnalctl("-d", url, "list", scope)
        regnalctl("remove", scope, typed=f"{scope}\nYes I am aware\nours\n")
        assert json.loads(regnalctl("list", "-f", "json")) == []
    assert dcs.read(deadline_in(), consistent=True).config is None
