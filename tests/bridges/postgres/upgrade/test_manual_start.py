"""The old data must not run between pg_upgrade and the installation of its result."""

import subprocess

import pytest

from regnal.bridges.postgres.pgdata.linked_directories import IDENTIFIER, PG_CONTROL
from regnal.bridges.postgres.process.run import find_binary
from regnal.bridges.postgres.upgrade.workspace import (
    OPTIONS_FILE,
    Workspace,
    mark_complete,
    prevent_manual_start,
)
from regnal.messages.postgres import OperationFailed, PostgresStarted, PostgresStopped
from regnal.messages.upgrade import InstallUpgrade
from tests.bridges.postgres.recorder import START_PRIMARY, STOP_FAST

pytestmark = pytest.mark.server

NEW_SYSTEM = 7000000000000000001


@pytest.fixture
def workspace(primary):
    """The workspace of a stopped primary on which pg_upgrade has succeeded."""
    primary.do(STOP_FAST, PostgresStopped)
    workspace = Workspace(primary.options.data_dir)
    (workspace.new / PG_CONTROL).parent.mkdir(parents=True)
    (workspace.new / PG_CONTROL).write_bytes(IDENTIFIER.pack(NEW_SYSTEM))
    prevent_manual_start(workspace.data_dir)
    mark_complete(workspace)
    return workspace


def pg_ctl(member, action):
    options = member.options
    log = options.data_dir / "manual.log"
    command = [
        find_binary(options, "pg_ctl"),
        "-wD",
        options.data_dir,
        "-l",
        log,
        action,
    ]
    return subprocess.run(command, stdout=subprocess.DEVNULL, check=False).returncode


def test_only_the_daemon_can_start_the_old_data(primary, workspace):
    control = (workspace.data_dir / PG_CONTROL).read_bytes()
    assert pg_ctl(primary, "start") != 0
    assert OPTIONS_FILE in (workspace.data_dir / "manual.log").read_text()
    assert (workspace.data_dir / PG_CONTROL).read_bytes() == control

    primary.do(START_PRIMARY, PostgresStarted)
    assert not workspace.stage.exists()


def test_upgraded_data_are_not_installed_after_the_old_data_have_run(
    primary, workspace
):
    (workspace.data_dir / OPTIONS_FILE).unlink()
    assert (pg_ctl(primary, "start"), pg_ctl(primary, "stop")) == (0, 0)
    control = (workspace.data_dir / PG_CONTROL).read_bytes()

    command = InstallUpgrade(system_identifier=str(NEW_SYSTEM), source=None)
    assert (
        primary.do(command, OperationFailed).reason.code == "UPGRADE_OLD_DATA_STARTED"
    )
    assert (workspace.data_dir / PG_CONTROL).read_bytes() == control
