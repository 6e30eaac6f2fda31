"""A start while the volume of a tablespace or of the WAL is not mounted."""

import dataclasses
import os
import signal
from pathlib import Path

import pytest

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.missing_tablespaces import (
    reject_missing_tablespaces,
)
from regnal.messages.postgres import (
    OperationFailed,
    PostgresStarted,
    PostgresStopped,
    RecoverCrashed,
)
from tests.bridges.postgres.recorder import START_PRIMARY, STOP_FAST, MemberHarness
from tests.bridges.postgres.servers import sql

pytestmark = pytest.mark.server

START_STANDBY = START_PRIMARY.model_copy(update={"role": "standby"})


@pytest.fixture
def location(primary: MemberHarness) -> Path:
    """Return the location of the primary's tablespace `space`."""
    location = primary.options.data_dir.with_name("space")
    location.mkdir(mode=0o700)
    sql(primary.options, f"CREATE TABLESPACE space LOCATION '{location}'")
    sql(primary.options, "CREATE TABLE t (i int) TABLESPACE space")
    sql(primary.options, "CHECKPOINT")
    return location


def unmount(location: Path) -> Path:
    """Leave an empty mount point, and return the directory that has the volume's files."""
    volume = location.rename(location.with_name("volume"))
    location.mkdir(mode=0o700)
    return volume


def test_server_is_not_started_without_its_wal_volume(primary: MemberHarness) -> None:
    primary.do(STOP_FAST, PostgresStopped)
    wal = primary.options.data_dir / "pg_wal"
    volume = unmount(wal)

    assert (
        primary.do(START_STANDBY, OperationFailed).reason.code == "WAL_VOLUME_MISSING"
    )

    volume.replace(wal)  # This fails unless the mount point is still empty.
    primary.do(START_STANDBY, PostgresStarted)


def test_wal_is_not_replayed_without_a_tablespace(
    primary: MemberHarness, location: Path
) -> None:
    sql(primary.options, "INSERT INTO t VALUES (1)")
    os.kill(primary.postmaster_pid(), signal.SIGQUIT)
    primary.observe_until(lambda status: status.process == "absent", "ended")
    volume = unmount(location)

    for command in (START_PRIMARY, START_STANDBY, RecoverCrashed(timeout=60.0)):
        reason = primary.do(command, OperationFailed).reason
        assert reason.code == "TABLESPACE_MISSING"
        assert str(location) in str(reason)
    assert not any(location.iterdir())

    volume.replace(location)
    primary.do(START_PRIMARY, PostgresStarted)
    assert sql(primary.options, "SELECT i FROM t") == [(1,)]


def test_start_that_loses_nothing_is_allowed(
    primary: MemberHarness, location: Path
) -> None:
    primary.do(STOP_FAST, PostgresStopped)
    unmount(location)

    def check_standby(temporary: str) -> None:
        parameters = {"temp_tablespaces": temporary}
        options = dataclasses.replace(primary.options, parameters=parameters)
        reject_missing_tablespaces(options, as_primary=False)

    check_standby("other, Space")
    with pytest.raises(OperationError):
        check_standby("pg_default")
    primary.do(START_PRIMARY, PostgresStarted)
