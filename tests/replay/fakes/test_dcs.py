"""Command handling shared by all fake DCS implementations."""

import pytest

from regnal.messages.cluster import SyncState
from regnal.messages.dcs_commands import (
    DeleteSync,
    TakeInitialize,
    WriteConfig,
    WriteFailover,
    WriteSync,
)
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaderReleased,
    LeaseCommand,
    LeaseRefused,
    ReleaseLeader,
    RenewLeader,
    TakeOverLeader,
    WithdrawHandOver,
)
from regnal.replay.fakes.dcs import (
    build_lease_outcome,
    compute_written_value,
    may_change_leader,
    may_write,
)
from regnal.replay.fakes.keys import (
    ClusterKeys,
    FakeLeaderKey,
    FakeSession,
    change_leader,
    extend_lease,
)

ACQUIRE = AcquireLeader(member="a", ttl=30, deadline=5)
RENEW = RenewLeader(member="a", ttl=30, deadline=5)
RELEASE = ReleaseLeader(member="a", last_lsn=None, deadline=5)
HAND_OVER = HandOverLeader(member="a", to="b", last_lsn=1, ttl=30, deadline=5)
WITHDRAW = WithdrawHandOver(member="a", to="b", deadline=5)


SESSION = FakeSession(daemon=2, number=5)
"""The session that sends the requests."""


def bound_to(session: FakeSession, name: str = "a", owner: str = "a") -> ClusterKeys:
    lock = FakeLeaderKey(name, owner, session, ends_at=30, ttl=30, revision=1)
    return ClusterKeys(revision=1, lock=lock)


@pytest.mark.parametrize(
    ("keys", "command", "is_performed"),
    [
        (ClusterKeys(), ACQUIRE, True),
        (bound_to(SESSION), ACQUIRE, True),
        (bound_to(SESSION, "b", "b"), ACQUIRE, False),
        (bound_to(FakeSession(1, 0)), RENEW, True),
        (ClusterKeys(), RENEW, False),
        (bound_to(SESSION), RELEASE, True),
        (bound_to(FakeSession(2, 4)), RELEASE, True),
        (bound_to(FakeSession(2, 6)), RELEASE, False),
        (bound_to(FakeSession(1, 0)), RELEASE, False),
        (bound_to(SESSION), HAND_OVER, True),
        (bound_to(FakeSession(3, 0)), HAND_OVER, False),
        (bound_to(SESSION, "b", "a"), WITHDRAW, True),
        (bound_to(SESSION, "b", "b"), WITHDRAW, False),
        (bound_to(SESSION), WITHDRAW, False),
    ],
)
def test_no_request_takes_the_leader_key_from_a_later_session(
    keys: ClusterKeys, command: LeaseCommand, is_performed: bool
) -> None:
    """Nor can one run of a daemon take the key from another run."""
    assert may_change_leader(keys, command, SESSION) is is_performed


def test_a_takeover_compares_the_leader_and_the_sync_key() -> None:
    take = TakeOverLeader(member="b", leader="a", sync_revision=7, ttl=30, deadline=5)
    sync = SyncState(leader="a", standbys=("b",), quorum=0, revision=7)
    keys = bound_to(SESSION)._replace(sync=sync)
    assert may_change_leader(keys, take, SESSION)
    newer = sync.model_copy(update={"revision": 8})
    assert not may_change_leader(keys._replace(sync=newer), take, SESSION)
    assert not may_change_leader(keys._replace(lock=None), take, SESSION)
    taken = change_leader(keys, take, SESSION, now=100, revision=9)
    assert taken.holder == "b"
    assert taken.sync == SyncState(leader="b", standbys=(), quorum=0, revision=9)


def test_renewal_binds_the_key_and_only_its_owner_can_extend_it() -> None:
    handed_over = bound_to(SESSION, "b", "a")
    renewal = RENEW.model_copy(update={"member": "b"})
    other_session = FakeSession(1, 0)
    renewed = change_leader(handed_over, renewal, other_session, now=10, revision=2)
    assert renewed.lock is not None
    assert (renewed.lock.owner, renewed.lock.session) == ("b", other_session)
    assert extend_lease(
        renewed, "b", other_session, 40, 30
    ).lock == renewed.lock._replace(ends_at=40)
    assert extend_lease(renewed, "b", FakeSession(0, 9), 40, 30) == renewed


def test_release_succeeds_if_another_member_holds_the_key() -> None:
    assert build_lease_outcome(RELEASE, "b", 1.0, is_done=False) == LeaderReleased(
        member="a"
    )
    rejected = LeaseRefused(action="renew", holder="b")
    assert build_lease_outcome(RENEW, "b", 1.0, is_done=False) == rejected


def test_conditional_writes_compare_the_revision() -> None:
    config = WriteConfig(document="{}", if_revision="absent", deadline=5)
    sync = WriteSync(leader="a", standbys=(), quorum=0, if_revision=None, deadline=5)
    unconditional = DeleteSync(if_revision=None, deadline=5)
    key = SyncState(leader="a", standbys=(), quorum=0, revision=7)
    existing = ClusterKeys(revision=7, initialize="1", config=("{}", 7), sync=key)
    for only_if_absent in (config, sync, TakeInitialize(deadline=5)):
        assert may_write(ClusterKeys(), only_if_absent)
        assert not may_write(existing, only_if_absent)
    assert may_write(existing, unconditional)
    assert not may_write(existing, unconditional.model_copy(update={"if_revision": 6}))


def test_a_failover_key_without_names_is_removed() -> None:
    empty = WriteFailover(
        leader=None, candidate=None, scheduled_at=None, if_revision=None, deadline=5
    )
    assert compute_written_value(empty, 8) is None
    request = compute_written_value(empty.model_copy(update={"candidate": "b"}), 8)
    assert (request.candidate, request.revision) == ("b", 8)
