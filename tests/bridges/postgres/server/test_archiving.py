"""Tests for monitoring WAL archiving with the settings derived from `backup`."""

import os
import time
from pathlib import Path

import pytest

from regnal.bridges.postgres.server.archiving import find_overdue_wal_file
from regnal.messages.postgres import PostgresStarted
from tests.bridges.postgres.recorder import START_PRIMARY, MemberFactory
from tests.bridges.postgres.servers import sql
from tests.waiting import wait_for

pytestmark = pytest.mark.server


def test_failing_archiving_is_reported_until_it_recovers(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """BACK-05, BACK-06: archive_command is derived from `backup`, not set explicitly."""
    marker = sandbox / "there"
    fallback = {"archive_mode": "on", "archive_command": f"test -e {marker}"}
    primary = new_member.make(fallback_parameters=fallback)
    primary.do(START_PRIMARY, PostgresStarted)
    assert primary.observe().unarchived == ""
    ((file,),) = sql(primary.options, "SELECT pg_walfile_name(pg_switch_wal())")
    wait_for("the failure", lambda: primary.observe().unarchived == file)
    marker.touch()
    sql(primary.options, "SELECT txid_current()", "SELECT pg_switch_wal()")
    wait_for("the archive", lambda: primary.observe().unarchived == "")


def test_hanging_archive_command_is_reported(
    new_member: MemberFactory, sandbox: Path
) -> None:
    """BACK-05: PostgreSQL does not count a hanging command as a failure."""
    fallback = {"archive_mode": "on", "archive_command": "exec sleep 1000"}
    primary = new_member.make(fallback_parameters=fallback)
    primary.do(START_PRIMARY, PostgresStarted)
    ((file,),) = sql(primary.options, "SELECT pg_walfile_name(pg_switch_wal())")
    ready_file = (
        primary.options.data_dir / "pg_wal" / "archive_status" / f"{file}.ready"
    )
    wait_for("the file", ready_file.exists)
    assert find_overdue_wal_file(primary.options) is None
    history, recently = ready_file.with_name("00000002.history.ready"), time.time() - 20
    history.touch()
    for marker in (history, ready_file):
        os.utime(marker, (recently, recently))
    assert find_overdue_wal_file(primary.options) == history.stem
    history.unlink()
    long_ago = time.time() - 3600
    os.utime(ready_file, (long_ago, long_ago))
    assert find_overdue_wal_file(primary.options) == file
