"""Tests that a standby does not wait indefinitely for its archive (WAIT-03)."""

from pathlib import Path

import pytest

from regnal.messages.postgres import (
    FollowUpstream,
    PostgresStarted,
    PostgresStopped,
    UpstreamFollowed,
)
from tests.bridges.postgres.recorder import (
    STOP_FAST,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
    upstream_of,
)

pytestmark = pytest.mark.server


@pytest.fixture
def hangs(sandbox: Path) -> Path:
    """The path of a file that makes restore_command hang while it exists."""
    return sandbox / "hangs"


@pytest.fixture
def standby(
    primary: MemberHarness, new_member: MemberFactory, hangs: Path
) -> MemberHarness:
    command = f"test ! -e {hangs} || sleep 600; false"
    return new_member.copy(primary, "pg2", recovery_conf={"restore_command": command})


@pytest.mark.slow
def test_standby_starts_despite_a_hung_archive(
    primary: MemberHarness, standby: MemberHarness, hangs: Path
) -> None:
    standby.do(start_standby(primary), PostgresStarted)
    standby.do(STOP_FAST, PostgresStopped)
    hangs.touch()
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")


@pytest.mark.slow
def test_standby_changes_its_upstream_despite_a_hung_archive(
    primary: MemberHarness,
    standby: MemberHarness,
    new_member: MemberFactory,
    hangs: Path,
) -> None:
    other = new_member.copy(primary, "pg3")
    other.do(start_standby(primary), PostgresStarted)
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    hangs.touch()
    upstream = upstream_of(other)
    standby.do(FollowUpstream(upstream=upstream, timeout=60.0), UpstreamFollowed)
    standby.observe_until(
        lambda status: (
            is_streaming(status) and status.primary_conninfo_port == upstream.port
        ),
        "streamed from the new upstream",
    )
