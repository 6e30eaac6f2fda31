"""In a large cluster, updates that change only WAL positions are rate-limited."""

from dataclasses import dataclass, field

import pytest

from regnal.messages.base import Message
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    LeaderView,
    MemberView,
    StoreAnswered,
    StorePosition,
    StoreWentBack,
)
from regnal.messages.envelope import Envelope
from regnal.runtime.snapshot_throttle import (
    INTERVAL_PER_MEMBER,
    MAXIMUM_UNTHROTTLED_MEMBERS,
    ThrottledEmitter,
)


@dataclass
class FakeEmitter:
    received: list[Message] = field(default_factory=list)

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        self.received.append(message)


class PacedCluster:
    """A cluster of the given size, and the messages that one member's actors receive."""

    def __init__(self, size: int) -> None:
        self.at = 1000.0
        self.sink = FakeEmitter()
        self.emitter = ThrottledEmitter(self.sink, lambda: self.at)
        self.positions = dict.fromkeys((f"pg{i:03}" for i in range(size)), 0)
        self.leader = "pg000"
        self.observe()

    def observe(self) -> ClusterView:
        view = ClusterView(
            initialize="1",
            leader=LeaderView(name=self.leader, revision=1),
            members=tuple(
                MemberView(
                    name=name,
                    conn_url=None,
                    api_url=None,
                    state="running",
                    role="replica",
                    version=None,
                    replay_lsn=position,
                )
                for name, position in self.positions.items()
            ),
            config=None,
            config_revision=None,
            failover=None,
            sync=None,
            history=None,
            status=None,
            failsafe=None,
        )
        self.emitter.emit(ClusterObserved(view=view))
        return view

    def run_cycle(self, seconds: float = 10.0) -> None:
        """Every member publishes its position, one after the other."""
        for name in self.positions:
            self.at += seconds / len(self.positions)
            self.positions[name] += 1
            self.observe()

    @property
    def views(self) -> list[Message]:
        return [one for one in self.sink.received if isinstance(one, ClusterObserved)]


def test_small_cluster_emits_every_position_immediately() -> None:
    cluster = PacedCluster(MAXIMUM_UNTHROTTLED_MEMBERS)
    cluster.run_cycle(seconds=0.001)

    assert len(cluster.views) == 1 + MAXIMUM_UNTHROTTLED_MEMBERS


@pytest.mark.slow
def test_load_per_member_does_not_grow_with_cluster_size() -> None:
    """The load is the number of views multiplied by their size."""
    load = {}
    for size in (20, 100, 200):
        cluster = PacedCluster(size)
        for _ in range(12):
            cluster.run_cycle()
        load[size] = len(cluster.views) * size

    assert max(load.values()) <= 12 * MAXIMUM_UNTHROTTLED_MEMBERS**2 * 1.25


def test_other_changes_are_emitted_immediately_with_the_newest_positions() -> None:
    cluster = PacedCluster(100)
    cluster.positions["pg007"] = 5
    cluster.observe()
    assert len(cluster.views) == 1

    cluster.leader = "pg007"
    view = cluster.observe()

    assert cluster.views[1:] == [ClusterObserved(view=view)]


def test_deferred_view_is_emitted_with_the_next_message_after_the_delay() -> None:
    cluster = PacedCluster(100)
    cluster.positions["pg007"] = 5
    view = cluster.observe()
    cluster.emitter.emit(StoreAnswered())
    assert len(cluster.views) == 1

    cluster.at += 100 * INTERVAL_PER_MEMBER
    cluster.emitter.emit(StoreAnswered())
    cluster.emitter.emit(StoreAnswered())

    assert cluster.views[1:] == [ClusterObserved(view=view)]


def test_deferred_view_is_discarded_after_a_dcs_rollback() -> None:
    """KNOW-07: the current DCS state is emitted immediately instead."""
    cluster = PacedCluster(100)
    cluster.positions["pg007"] = 5
    cluster.observe()
    cluster.at += 100 * INTERVAL_PER_MEMBER
    rollback = StoreWentBack(
        before=StorePosition(revision=9), now=StorePosition(revision=3)
    )
    cluster.emitter.emit(rollback)
    cluster.positions["pg007"] = 0
    view = cluster.observe()

    assert cluster.sink.received[1:] == [rollback, ClusterObserved(view=view)]


def test_view_that_responds_to_a_request_is_never_deferred() -> None:
    cluster = PacedCluster(100)
    cluster.positions["pg007"] = 5
    view = cluster.observe()
    request = Envelope(
        id="pg1/1/1",
        hlc=None,  # type: ignore[arg-type]
        at=0.0,
        emitted_by="election",
        cause=None,
        trace=None,
        message=StoreAnswered(),
    )
    cluster.emitter.emit(ClusterObserved(view=view), request)

    assert len(cluster.views) == 2
