"""An unreachable member does not delay the discovery of a new primary (POOL-02)."""

import asyncio
import socket

import pytest

from regnal.bridges.http.member_client import MemberClient
from regnal.pooler import health_checks
from regnal.pooler.routing import MemberAddress
from tests.bridges.http.api_harness import CLIENT
from tests.servers.fake_member import fake_members
from tests.waiting import FOREVER


def test_check_does_not_wait_for_an_unresponsive_member(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def check(lost: MemberAddress, primary: MemberAddress) -> list[str]:
        checks = health_checks.HealthChecks(MemberClient(CLIENT))
        monkeypatch.setattr(health_checks, "CHECK_TIMEOUT", 0.01)
        await checks.run([lost], ["primary"], is_quiet=False)
        monkeypatch.setattr(health_checks, "CHECK_TIMEOUT", FOREVER)
        passed = await checks.run([lost, primary], ["primary"], is_quiet=False)
        return [one.address.name for one in passed["primary"]]

    with socket.create_server(("127.0.0.1", 0)) as hung, fake_members("pg2") as members:
        members["pg2"].responses["GET /primary"] = (200, "{}")
        url = f"http://127.0.0.1:{hung.getsockname()[1]}"
        lost = MemberAddress("pg1", url, "127.0.0.1", 1)
        primary = MemberAddress("pg2", members["pg2"].url, "127.0.0.1", 2)
        assert asyncio.run(check(lost, primary)) == ["pg2"]
