"""The bridge records whether the DCS has rejected the credentials."""

import pytest

from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable, DCSUnsupported
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.dcs_commands import ReadCluster, WriteHistory
from regnal.messages.lease import RenewLeader
from tests.bridges.dcs.members import TTL, BridgeMember, deadline_in
from tests.bridges.dcs.test_stalls import InterruptedDCS

COMMANDS = {
    "renew_leader": lambda: RenewLeader(member="ours", ttl=TTL, deadline=deadline_in()),
    "write_history": lambda: WriteHistory(lines=(), deadline=deadline_in()),
    "read": lambda: ReadCluster(deadline=deadline_in()),
}


@pytest.mark.parametrize("method", [*COMMANDS, "watch"])
@pytest.mark.parametrize("error", [DCSDenied, DCSUnavailable, DCSUnsupported])
def test_only_a_denial_is_recorded_as_one(method, error):
    def fail(*_):
        raise error("failed")

    dcs = InterruptedDCS(0.0, failures=0)
    setattr(dcs, method, fail)
    member = BridgeMember("ours", dcs)
    try:
        if method in COMMANDS:
            member.send(COMMANDS[method]())
        report = member.emitter.wait_for_message(StoreUnreachable)
    finally:
        member.bridge.stop()
    assert report.is_denied == (error is DCSDenied)
