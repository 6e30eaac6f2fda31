"""Tests with real servers for the DCS bridge, which turns commands into outcomes and
changes into observations.
"""

import threading
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any, cast

import pytest

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.bridge import WATCH_RETRY_DELAY
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, DCSUnavailable, KeyResult
from regnal.messages.base import Command
from regnal.messages.cluster import (
    ClusterObserved,
    FailsafeMember,
    HistoryLine,
    KeyName,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    LeaderStatus,
    SlotPosition,
    StoreAnswered,
    StoreUnreachable,
)
from regnal.messages.dcs_commands import (
    CancelInitialize,
    ConfirmInitialize,
    DeleteSync,
    ReadCluster,
    TakeInitialize,
    TouchMember,
    WriteConfig,
    WriteFailover,
    WriteFailsafe,
    WriteHistory,
    WriteStatus,
    WriteSync,
    sync_request_id,
)
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseRefused,
    LeaseUnconfirmed,
    ReleaseLeader,
    RenewLeader,
    WithdrawHandOver,
)
from tests.bridges.dcs.conftest import OpenDCS
from tests.bridges.dcs.members import TTL, BridgeMember, deadline_in
from tests.bridges.dcs.raft.nodes import SharedNode
from tests.waiting import FOREVER, TIMEOUT, wait_for

JoinCluster = Callable[[str], BridgeMember]


@pytest.fixture
def join(member_dcs: OpenDCS) -> Iterator[JoinCluster]:
    members: list[BridgeMember] = []

    def join_as(name: str) -> BridgeMember:
        members.append(BridgeMember(name, member_dcs(name)))
        return members[-1]

    yield join_as
    for member in members:
        threads = member.bridge._threads
        member.bridge.stop()
        wait_for("its threads to exit", lambda: not any(t.is_alive() for t in threads))  # noqa: B023


def test_lease_validity_starts_before_the_request(join: JoinCluster) -> None:
    local = join("ours")
    before = boottime()
    acquired = local.acquire()
    assert before + TTL <= acquired.valid_until <= boottime() + TTL
    command = RenewLeader(member="ours", ttl=TTL, deadline=deadline_in())
    renewed = local.request(LeaderRenewed, command)
    assert renewed.valid_until >= acquired.valid_until
    assert local.view(lambda view: view.leader_name == "ours")


def test_rejections_name_the_holder(join: JoinCluster) -> None:
    local, remote = join("ours"), join("theirs")
    local.acquire()
    command = AcquireLeader(member="theirs", ttl=TTL, deadline=deadline_in())
    assert remote.request(LeaseRefused, command) == LeaseRefused(
        action="acquire", holder="ours"
    )
    renewal = RenewLeader(member="theirs", ttl=TTL, deadline=deadline_in())
    assert remote.request(LeaseRefused, renewal) == LeaseRefused(
        action="renew", holder="ours"
    )


def test_releasing_the_lease_keeps_position_and_slots(join: JoinCluster) -> None:
    local, remote = join("ours"), join("theirs")
    local.acquire()
    slots = (SlotPosition(name="cdc", lsn=5),)
    status = LeaderStatus(optime=6, slots=slots, retain_slots=("n1",))
    local.request(KeyWritten, WriteStatus(status=status, deadline=deadline_in()))
    local.view(lambda view: view.status == status)
    command = ReleaseLeader(member="ours", last_lsn=7, deadline=deadline_in())
    assert local.request(LeaderReleased, command).member == "ours"
    remote.view(
        lambda view: (
            view.leader is None
            and view.status == LeaderStatus(optime=7, slots=slots, retain_slots=("n1",))
        )
    )


def test_lease_is_handed_over_and_withdrawn(join: JoinCluster) -> None:
    local, remote = join("ours"), join("theirs")
    local.acquire()
    hand_over = HandOverLeader(
        member="ours", to="theirs", last_lsn=9, ttl=TTL, deadline=deadline_in()
    )
    withdraw = WithdrawHandOver(member="ours", to="theirs", deadline=deadline_in())
    assert local.request(LeaderHandedOver, hand_over).to == "theirs"
    remote.view(lambda view: view.leader_name == "theirs")
    assert local.request(LeaderReleased, withdraw)

    local.acquire()
    assert local.request(LeaderHandedOver, hand_over)
    remote.acquire()
    assert local.request(LeaseRefused, withdraw).holder == "theirs"
    assert local.request(LeaseRefused, hand_over) == LeaseRefused(
        action="hand_over", holder="theirs"
    )


def test_every_key_is_written_and_observed(join: JoinCluster) -> None:
    local, remote = join("ours"), join("theirs")
    deadline = deadline_in()
    lines = (HistoryLine(timeline=1, lsn=2, reason="r", at="t", leader="ours"),)
    failsafe = (FailsafeMember(name="ours", api_url="http://h/patroni"),)
    written: tuple[tuple[KeyName, Command], ...] = (
        (
            "member",
            TouchMember(
                member="ours",
                ttl=TTL,
                document='{"state":"running"}',
                deadline=deadline,
            ),
        ),
        ("initialize", TakeInitialize(deadline=deadline)),
        ("initialize", ConfirmInitialize(system_identifier="7", deadline=deadline)),
        (
            "config",
            WriteConfig(
                document='{"ttl":30}',
                if_revision="absent",
                deadline=deadline,
                request="r1",
            ),
        ),
        (
            "failover",
            WriteFailover(
                leader="ours",
                candidate="theirs",
                scheduled_at=None,
                if_revision=None,
                deadline=deadline,
            ),
        ),
        (
            "sync",
            WriteSync(
                leader="ours",
                standbys=("theirs",),
                quorum=0,
                if_revision=None,
                deadline=deadline,
            ),
        ),
        ("history", WriteHistory(lines=lines, deadline=deadline)),
        ("status", WriteStatus(status=LeaderStatus(optime=3), deadline=deadline)),
        ("failsafe", WriteFailsafe(members=failsafe, deadline=deadline)),
    )
    for key, command in written:
        outcome = local.request(KeyWritten, command)
        assert outcome.key == key
        request = getattr(command, "request", None)
        assert outcome.request == (sync_request_id(None) if key == "sync" else request)
    view = remote.view(
        lambda view: view.failsafe == failsafe and view.member("ours") is not None
    )
    assert view.initialize == "7"
    assert view.config == '{"ttl":30}'
    assert view.failover is not None
    assert view.sync is not None
    assert view.sync.standbys == ("theirs",)
    assert view.history == lines

    delete = DeleteSync(if_revision=view.sync.revision, deadline=deadline)
    assert remote.request(KeyWritten, delete).key == "sync"


def test_conflicts_are_reported_as_rejections(join: JoinCluster) -> None:
    local = join("ours")
    first = WriteConfig(document="{}", if_revision="absent", deadline=deadline_in())
    again = WriteConfig(
        document='{"ttl":9}', if_revision="absent", deadline=deadline_in(), request="r2"
    )
    local.request(KeyWritten, first)
    assert local.request(KeyRefused, again) == KeyRefused(key="config", request="r2")
    local.request(
        KeyWritten, TakeInitialize(system_identifier="730", deadline=deadline_in())
    )
    assert local.request(
        KeyRefused, CancelInitialize(deadline=deadline_in())
    ) == KeyRefused(key="initialize")


def test_read_gets_a_response_even_if_nothing_changed(join: JoinCluster) -> None:
    local = join("ours")
    for _ in range(2):
        command = ReadCluster(deadline=deadline_in())
        assert local.request(ClusterObserved, command).view.leader is None


def test_unchanged_view_is_not_emitted_again(join: JoinCluster) -> None:
    local = join("ours")
    local.acquire()
    local.view(lambda view: view.leader_name == "ours")
    observed_count = local.emitter.count(ClusterObserved)
    for _ in range(3):
        command = RenewLeader(member="ours", ttl=TTL, deadline=deadline_in())
        local.request(LeaderRenewed, command)
    assert local.emitter.count(ClusterObserved) == observed_count


def test_an_unchanged_status_is_not_written_again(join: JoinCluster) -> None:
    """P-DCS-20: the outcome of a skipped write has no revision."""
    local = join("ours")
    status = LeaderStatus(optime=3)
    first = local.request(
        KeyWritten, WriteStatus(status=status, deadline=deadline_in())
    )
    assert first.revision is not None
    local.view(lambda view: view.status == status)
    again = local.request(
        KeyWritten, WriteStatus(status=status, deadline=deadline_in())
    )
    assert again.revision is None


@pytest.mark.parametrize(
    ("version", "is_written"), [("2.0.2", True), ("2.1.0", False), ("4.1.5", False)]
)
def test_legacy_position_key_is_written_for_old_members(
    join: JoinCluster, dcs_name: str, version: str, is_written: bool
) -> None:
    if dcs_name in ("kubernetes", "nats_kv"):
        pytest.skip("this DCS never had a separate position key")
    local = join("ours")
    document = f'{{"version":"{version}"}}'
    touch = TouchMember(
        member="ours", ttl=TTL, document=document, deadline=deadline_in()
    )
    local.request(KeyWritten, touch)
    local.view(lambda view: view.member("ours") is not None)
    status = LeaderStatus(optime=3)
    local.request(KeyWritten, WriteStatus(status=status, deadline=deadline_in()))
    assert _has_old_position(dcs_name, local.bridge._dcs) is is_written


def _has_old_position(dcs_name: str, dcs: Any) -> bool:
    """Read the legacy key directly, because the view prefers the new key."""
    if dcs_name == "consul":
        path = dcs._prefix + keys.LEGACY_OPTIME
        return dcs._client.read(path, deadline_in()).value is not None
    path = dcs._key_space.path(keys.LEGACY_OPTIME)
    if dcs_name == "raft":
        return path in dcs._node.map.entries
    if dcs_name == "etcd3":
        return dcs._keys.read(path, deadline_in())[0] is not None
    if dcs_name == "etcd":
        return dcs._client.read(path, deadline_in()).node is not None
    return dcs._nodes.get(keys.LEGACY_OPTIME, deadline_in()) is not None


def test_command_past_its_deadline_is_no_dcs_failure(join: JoinCluster) -> None:
    local = join("ours")
    late = boottime() - 0.001
    lease = RenewLeader(member="ours", ttl=TTL, deadline=late)
    key = WriteConfig(document="{}", if_revision=None, deadline=late, request="r")
    assert local.request(LeaseUnconfirmed, lease).action == "renew"
    assert local.request(KeyUnconfirmed, key).request == "r"
    view = local.request(ClusterObserved, ReadCluster(deadline=late)).view
    assert view.config is None
    assert local.emitter.count(StoreUnreachable) == 0


def test_response_after_lease_expiry_grants_nothing(join: JoinCluster) -> None:
    local = join("ours")
    command = AcquireLeader(member="ours", ttl=0.0000001, deadline=deadline_in())
    assert local.request(LeaseUnconfirmed, command).action == "acquire"


def test_loss_and_recovery_of_the_majority_are_each_reported_once(
    join: JoinCluster, dcs_name: str, servers: Any
) -> None:
    """The two other servers, or nodes, freeze for a while."""
    if dcs_name == "raft":
        nodes: list[SharedNode] = servers[1:]
        freeze = [node.freeze for node in nodes]
        thaw = [node.thaw for node in nodes]
    else:
        # Some DCS fixtures have only one server.
        others = servers.servers[1:] or servers.servers
        freeze = [server.pause for server in others]
        thaw = [server.resume for server in others]
    local = join("ours")
    local.acquire()
    # After this, no earlier request can still receive a response.
    local.view(lambda view: view.leader_name == "ours")
    response_count = local.emitter.count(StoreAnswered)
    for each in freeze:
        each()
    try:
        renewal = RenewLeader(member="ours", ttl=TTL, deadline=deadline_in(1.0))
        assert local.request(LeaseUnconfirmed, renewal).action == "renew"
        local.emitter.wait_for_message(StoreUnreachable)
        read = ReadCluster(deadline=deadline_in(0.3))
        outage = local.request(StoreUnreachable, read)
        assert outage.unanswered_for > 0
        touch = TouchMember(
            member="ours", ttl=TTL, document="{}", deadline=deadline_in(0.3)
        )
        assert local.request(KeyUnconfirmed, touch).key == "member"
        assert local.emitter.count(StoreAnswered) == response_count
    finally:
        for each in thaw:
            each()
    renewal = RenewLeader(member="ours", ttl=TTL, deadline=deadline_in())
    local.request(LeaderRenewed, renewal)
    wait_for(
        "the recovery to be reported",
        lambda: local.emitter.count(StoreAnswered) > response_count,
    )
    assert local.emitter.count(StoreUnreachable) <= response_count + 3


def test_a_stuck_write_holds_up_neither_the_lease_nor_sync(join: JoinCluster) -> None:
    local = join("ours")
    local.acquire()
    gate = threading.Event()
    dcs = local.bridge._dcs

    class BlockingDCS:
        """A DCS whose history write blocks until the gate opens."""

        def __getattr__(self, name: str) -> object:
            if name == "write_history":
                gate.wait(FOREVER)
            return getattr(dcs, name)

    local.bridge._dcs = BlockingDCS()  # type: ignore[assignment]
    history = local.send(WriteHistory(lines=(), deadline=deadline_in()))
    renewal = RenewLeader(member="ours", ttl=TTL, deadline=deadline_in())
    local.request(LeaderRenewed, renewal)
    sync = WriteSync(
        leader="ours", standbys=(), quorum=0, if_revision=None, deadline=deadline_in()
    )
    local.request(KeyWritten, sync)
    local.request(KeyWritten, DeleteSync(if_revision=None, deadline=deadline_in()))
    assert local.emitter.count(KeyWritten) == 2
    gate.set()
    local.emitter.wait_for_message(KeyWritten, cause=history)


def test_a_write_of_the_configuration_does_not_overtake_a_stuck_one(join, monkeypatch):
    """A restored DCS uses revisions twice, so the commit of an upgrade could otherwise replace
    the record that abandons it.
    """
    local = join("ours")
    write, released, written = local.bridge._dcs.write_config, threading.Event(), []
    documents = [f'{{"ttl":{ttl}}}' for ttl in (30, 40, 50)]

    def delay_the_first(document, revision, deadline):
        if document == documents[0]:
            released.wait(FOREVER)
        written.append(document)
        return write(document, revision, deadline)

    monkeypatch.setattr(local.bridge._dcs, "write_config", delay_the_first)
    for one in documents:
        local.send(WriteConfig(document=one, if_revision=None, deadline=deadline_in()))
    local.acquire()
    released.set()
    local.view(lambda view: view.config == documents[-1])
    assert written == documents


def test_unexpected_exception_gives_an_unknown_outcome_and_the_bridge_survives(
    join: JoinCluster,
) -> None:
    """DCS-04, DCS-K8S-15: an unconfirmed lease expires at its normal time."""
    local = join("ours")
    local.acquire()
    dcs = local.bridge._dcs

    class BuggyDCS:
        """A DCS whose periodic requests raise an unexpected exception."""

        def __getattr__(self, name: str) -> object:
            if name in ("renew_leader", "touch_member"):
                raise TypeError("unexpected error")
            return getattr(dcs, name)

    local.bridge._dcs = BuggyDCS()  # type: ignore[assignment]
    renewal = RenewLeader(member="ours", ttl=TTL, deadline=deadline_in())
    touch = TouchMember(member="ours", ttl=TTL, document="{}", deadline=deadline_in())
    assert local.request(LeaseUnconfirmed, renewal).action == "renew"
    assert local.request(KeyUnconfirmed, touch).key == "member"
    local.bridge._dcs = dcs
    local.request(LeaderRenewed, renewal)
    local.request(KeyWritten, touch)


class UnreachableDCS:
    """A DCS that has not started yet."""

    def __init__(self) -> None:
        self.request_times: list[float] = []

    def watch(self, report: object) -> None:
        self.request_times.append(boottime())
        raise DCSUnavailable("connection refused")

    def close(self) -> None:
        """Do nothing, because this DCS has no open connection."""


def test_unreachable_dcs_is_retried_after_a_delay() -> None:
    dcs = UnreachableDCS()
    member = BridgeMember("ours", cast(DCS, dcs))
    wait_for("the watch to be retried", lambda: len(dcs.request_times) > 4)
    member.bridge.stop()
    pauses = [after - before for before, after in pairwise(dcs.request_times)]
    assert min(pauses) >= WATCH_RETRY_DELAY / 10
    assert member.emitter.count(StoreUnreachable) == 1


def test_write_that_needed_no_request_does_not_end_an_outage() -> None:
    class CachingDCS(UnreachableDCS):
        def touch_member(self, *_: object) -> KeyResult:
            return KeyResult(True, is_cached=True)

    member = BridgeMember("ours", cast(DCS, CachingDCS()))
    wait_for("the outage", lambda: member.emitter.count(StoreUnreachable) == 1)
    touch = TouchMember(member="ours", ttl=TTL, document="{}", deadline=deadline_in())
    assert member.request(KeyWritten, touch).is_cached
    member.bridge.stop()
    assert member.emitter.count(StoreAnswered) == 0


def test_slow_dcs_receives_requests_first_and_only_the_newest_member_document() -> None:
    """A backlog of periodic writes would make every write miss its deadline."""
    is_blocked, gate = threading.Event(), threading.Event()
    written: list[str] = []

    class SlowDCS(UnreachableDCS):
        def touch_member(self, member: str, document: str, *_: object) -> KeyResult:
            is_blocked.set()
            gate.wait(TIMEOUT)
            written.append(document)
            return KeyResult(True)

        def write_history(self, *_: object) -> KeyResult:
            written.append("history")
            return KeyResult(True)

        def write_failover(self, draft, *_):
            written.append(f"failover to {draft.candidate}")
            return KeyResult(True)

    member = BridgeMember("ours", cast(DCS, SlowDCS()))

    def touch(document: str) -> str:
        return member.send(
            TouchMember(
                member="ours", ttl=TTL, document=document, deadline=deadline_in()
            )
        )

    sent = [touch("1")]
    assert is_blocked.wait(TIMEOUT)
    sent += [touch("2"), member.send(WriteHistory(lines=(), deadline=deadline_in()))]
    sent += [touch("3"), touch("4")]
    for candidate in ("a", None, "b"):
        request = WriteFailover(
            leader=None,
            candidate=candidate,
            scheduled_at=None,
            if_revision=None,
            deadline=deadline_in(),
        )
        sent.append(member.send(request))
    gate.set()
    for cause in sent:
        member.emitter.wait_for_message(KeyWritten, cause=cause)
    member.bridge.stop()
    assert written == [
        "1",
        "failover to a",
        "4",
        "history",
        "failover to None",
        "failover to b",
    ]


def test_bridge_declares_its_commands(join: JoinCluster) -> None:
    bridge = join("ours").bridge
    assert bridge.name == "dcs"
    assert {AcquireLeader, WithdrawHandOver, ReadCluster, WriteFailsafe} <= set(
        bridge.performs
    )
    assert len(set(bridge.performs)) == len(bridge.performs) == 18


def test_confirmed_write_updates_the_view_although_the_watch_is_dead(join, member_dcs):
    dcs, is_dead = member_dcs("ours"), threading.Event()
    watch = dcs.watch
    dcs.watch = lambda report: watch(lambda view: is_dead.is_set() or report(view))
    local = BridgeMember("ours", dcs)
    try:
        local.view(lambda view: view.leader is None)
        is_dead.set()
        local.acquire()
        assert local.view(lambda view: view.leader_name == "ours")

        touch = TouchMember(
            member="theirs", document="{}", ttl=TTL, deadline=deadline_in()
        )
        join("theirs").request(KeyWritten, touch)
        assert local.view(lambda view: view.member("theirs") is not None)
    finally:
        local.bridge.stop()
