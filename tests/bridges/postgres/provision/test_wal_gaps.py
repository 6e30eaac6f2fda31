"""WAL that is missing on either side is no evidence of a divergence."""

import dataclasses
import random
import shutil
from pathlib import Path

import pytest

from regnal.messages.postgres import (
    CheckpointDone,
    DivergenceChecked,
    FollowUpstream,
    PostgresRewound,
    PostgresStarted,
    UpstreamFollowed,
)
from tests.bridges.postgres.provision.test_divergence import (
    CHECKPOINT,
    check_command,
    diverge,
    rewind_command,
)
from tests.bridges.postgres.recorder import (
    MemberHarness,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import sql

pytestmark = pytest.mark.server


@pytest.mark.slow
def test_wal_that_the_source_wrote_during_a_rewind_is_no_divergence(
    pair: tuple[MemberHarness, MemberHarness],
    sandbox: Path,
    caplog: pytest.LogCaptureFixture,
) -> None:
    member, source = pair
    diverge(member, source)
    source.do(CHECKPOINT, CheckpointDone)
    ((name, offset),) = sql(
        source.options, "SELECT * FROM pg_walfile_name_offset(pg_current_wal_lsn())"
    )
    local, original = (one.options.data_dir / "pg_wal" / name for one in pair)
    copied_early = original.read_bytes()
    sql(source.options, "INSERT INTO t SELECT generate_series(1, 500)")
    member.do(rewind_command(source), PostgresRewound)
    # The minimum recovery point is the source's insert position. A commit flushes up to it.
    sql(source.options, "INSERT INTO t VALUES (0)")
    complete = local.read_bytes()

    def verdict(content: bytes) -> str:
        local.write_bytes(content)
        return member.do(check_command(source), DivergenceChecked).verdict

    recycled = copied_early[8192:] + bytes(8192)
    assert verdict(recycled) == "can_follow"
    assert verdict(copied_early) == "can_follow"
    # This is the middle of a page that the INSERT filled. The file's content does not show
    # where the WAL ends, because the segment may have been recycled.
    inside = (offset // 8192 + 1) * 8192 + 4096
    foreign = complete[:inside] + b"foreign" + complete[inside + 7 :]
    assert verdict(foreign) == "diverged"

    local.write_bytes(copied_early)
    (sandbox / "archive").mkdir()
    sql(source.options, "SELECT pg_switch_wal()")
    shutil.copy(original, sandbox / "archive")
    fetch = {"restore_command": f"cp {sandbox}/archive/%f %p"}
    member.bridge.reconfigure(dataclasses.replace(member.options, recovery_conf=fetch))
    member.do(start_standby(source), PostgresStarted)
    member.observe_until(is_streaming, "streamed")
    assert "different history" not in caplog.text


def test_damaged_wal_on_the_upstream_is_no_divergence(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    """A segment that is deleted under a running primary is created again, full of zeros."""
    primary, standby = pair
    sql(primary.options, "CREATE TABLE t AS SELECT generate_series(1, 5000) AS a")
    ((name, end, lsn),) = sql(
        primary.options,
        "SELECT file_name, file_offset, (lsn - '0/0')::bigint"
        " FROM pg_current_wal_lsn() AS lsn, pg_walfile_name_offset(lsn)",
    )
    standby.observe_until(lambda status: status.replayed_lsn >= lsn, "replayed")
    standby.do(FollowUpstream(upstream=None, timeout=60.0), UpstreamFollowed)
    sql(primary.options, "INSERT INTO t SELECT generate_series(1, 500)")
    # From version 17, a WAL sender reads recent pages from memory. This evicts them.
    sql(primary.options, "SELECT pg_switch_wal()")
    file = primary.options.data_dir / "pg_wal" / name
    intact, page = file.read_bytes(), (end // 8192 - 2) * 8192
    damages = {
        "a zeroed segment": (0, bytes(len(intact))),
        "a zeroed page": (page, bytes(8192)),
        "a zeroed sector": (page + 1024, bytes(512)),
        "recycled pages": (8192, intact[:-8192]),
        "garbage": (0, random.Random(1).randbytes(end + 8192)),
    }

    for damage, (offset, content) in damages.items():
        file.write_bytes(intact[:offset] + content + intact[offset + len(content) :])
        checked = standby.do(check_command(primary), DivergenceChecked)
        assert checked.verdict == "can_follow", (damage, checked.explanation)
        assert "are the same" not in checked.explanation, damage
