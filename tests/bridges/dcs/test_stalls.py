"""A delay in the daemon is not reported as a failure of the DCS (DCS-13)."""

import threading

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved, StoreUnreachable
from regnal.messages.dcs_commands import ReadCluster, WriteHistory
from regnal.messages.lease import RenewLeader
from tests.actors.builders import view
from tests.bridges.dcs.members import TTL, BridgeMember, deadline_in

TIMEOUT = 100.0


class InterruptedDCS:
    """A DCS whose first `failures` requests fail, `overrun` seconds after their deadline."""

    def __init__(self, overrun, failures=1):
        self.overrun, self.failures = overrun, failures
        self.offset = 0.0
        self.closed = threading.Event()

    def clock(self):
        return boottime() + self.offset

    def read(self, deadline):
        if self.clock() >= deadline:
            raise DCSUnavailable("no time is left")
        if self.failures:
            self.failures -= 1
            self.offset = deadline + self.overrun - boottime()
            raise DCSUnavailable("timed out")
        return view()

    def renew_leader(self, *arguments):
        self.read(arguments[-1])

    write_history = renew_leader

    def watch(self, report):
        self.closed.wait()

    def close(self):
        self.closed.set()


@pytest.fixture
def connect():
    members = []

    def connect_to(dcs):
        members.append(BridgeMember("ours", dcs, dcs.clock))
        return members[-1]

    yield connect_to
    for member in members:
        member.bridge.stop()


@pytest.mark.parametrize(("overrun", "reports"), [(-5.0, 1), (5.0, 0)])
@pytest.mark.parametrize(
    "build",
    [
        lambda deadline: RenewLeader(member="ours", ttl=TTL, deadline=deadline),
        lambda deadline: WriteHistory(lines=(), deadline=deadline),
        lambda deadline: ReadCluster(deadline=deadline),
    ],
    ids=["renewal", "write", "read"],
)
def test_failure_is_reported_unless_the_daemon_stalled(
    connect, build, overrun, reports
):
    member = connect(InterruptedDCS(overrun))
    member.request(Message, build(deadline_in(TIMEOUT)))
    assert member.emitter.count(StoreUnreachable) == reports


def test_read_is_repeated_only_once(connect):
    member = connect(InterruptedDCS(overrun=5.0, failures=2))
    member.request(StoreUnreachable, ReadCluster(deadline=deadline_in(TIMEOUT)))


def test_read_that_expired_in_the_queue_is_made(connect):
    dcs = InterruptedDCS(overrun=0.0, failures=0)
    connect(dcs).request(ClusterObserved, ReadCluster(deadline=deadline_in(-0.1)))


def test_expired_read_fails_at_once_if_the_dcs_is_unreachable(connect):
    dcs = InterruptedDCS(overrun=-5.0)
    member = connect(dcs)
    member.request(StoreUnreachable, ReadCluster(deadline=deadline_in(TIMEOUT)))
    dcs.offset = 2 * TIMEOUT
    report = member.request(
        StoreUnreachable, ReadCluster(deadline=deadline_in(TIMEOUT))
    )
    assert report.error == "no time is left"
