"""The restored server pauses at the recovery target with every backup tool (BACK-12)."""

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import psycopg2
import pytest

from regnal.bridges.postgres.restore.owner import restore_staging_directory
from regnal.bridges.postgres.restore.server import RestoredServer
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.restore.target import parse_recovery_target
from regnal.cli.ctl.session import CtlSession
from regnal.operations.backups.choice import BackupChoice
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.errors import CommandError
from regnal.operations.restore.recovery_path import choose_recovery_route
from tests.bridges.postgres.servers import BIN_DIR
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    query_value,
)

pytestmark = pytest.mark.server


@pytest.fixture(
    scope="module",
    params=["pgbackrest", pytest.param("barman", marks=pytest.mark.slow)],
)
def archived(request: pytest.FixtureRequest) -> Iterator[ArchivedServer]:
    with archived_by(request.param) as server:
        yield server


@pytest.fixture
def local_member(archived: ArchivedServer, tmp_path: Path) -> LocalMember:
    parameters = {"archive_command": archived.archive_command}
    config = {"postgresql": {"parameters": parameters}, "backup": archived.section}
    dcs = dcs_with({"n1": None}, config=config)
    dcs.delete("initialize")
    ctl = Ctl(tmp_path, dcs)
    postgresql = {"data_dir": str(archived.folder / "data"), "bin_dir": str(BIN_DIR)}
    ctl.configure({**CONFIGURATION, "postgresql": postgresql})
    return LocalMember(
        CtlSession(Invocation(str(ctl.file), None, False), lambda _: dcs), None
    )


def targets_before_drop(archived: ArchivedServer, table: str) -> dict[str, str]:
    """Create and drop `table`; return each kind of target for the point before the
    drop.
    """
    archived.sql(f"CREATE TABLE {table} AS SELECT 1 AS one")
    archived.sql(f"SELECT pg_create_restore_point('{table}')")
    targets = {"name": f"name:{table}"}
    targets["moment"] = str(archived.sql("SELECT clock_timestamp()"))
    targets["lsn"] = str(archived.sql("SELECT pg_current_wal_lsn()"))
    dropping = f"DROP TABLE {table}; SELECT txid_current()"
    targets["xid"] = f"xid:{archived.sql(dropping)}"
    return targets


@pytest.mark.slow
@pytest.mark.parametrize("target_kind", ["moment", "lsn", "xid", "name"])
def test_recovery_pauses_just_before_the_table_is_dropped(
    archived: ArchivedServer, local_member: LocalMember, target_kind: str
) -> None:
    targets = targets_before_drop(archived, f"precious_{target_kind}")
    server = fetch_backup(local_member, targets[target_kind])
    try:
        committed = server.recover(above=4)
        # The server holds no lock of the transaction that was about to commit.
        assert (
            query_value(server.folder, f"SELECT one FROM precious_{target_kind}") == 1
        )
        with pytest.raises(psycopg2.errors.FeatureNotSupported):
            query_value(
                server.folder, "SET transaction_read_only = off; CREATE TABLE no ()"
            )
        # Its subscriptions do not consume changes meant for the running cluster.
        assert query_value(server.folder, "SHOW max_logical_replication_workers") == "0"
        # An interrupted restore resumes at the same point.
        server.stop()
        assert server.recover(above=4) == committed
        assert server.prepare_for_swap() == 5
    finally:
        server.remove()


@pytest.mark.slow
@pytest.mark.parametrize(
    "until",
    [lambda server: "now", lambda server: str(server.sql("SELECT now()"))],
)
def test_target_after_the_last_commit_restores_all_transactions(
    archived: ArchivedServer,
    local_member: LocalMember,
    until: Callable[[ArchivedServer], str],
) -> None:
    """The server is then promoted to a timeline never used before, archived or not."""
    archived.sql("DROP TABLE IF EXISTS last")
    archived.sql("CREATE TABLE last AS SELECT 1 AS one")
    server = fetch_backup(local_member, until(archived))
    try:
        server.recover(above=2)
        assert query_value(server.folder, "SELECT one FROM last") == 1
        server.stop()
        # Another host started the next two timelines, whose history files were not
        # archived.
        server._recovery.start_new_timeline(above=5, end=1 << 60)
        assert [server.prepare_for_swap(), server.prepare_for_swap()] == [6, 6]
        assert (server.data / "pg_wal/archive_status/00000003.history.ready").exists()
    finally:
        server.remove()


@pytest.mark.slow
def test_new_host_keeps_the_archive_command_that_barman_disabled(
    archived: ArchivedServer, local_member: LocalMember, tmp_path: Path
) -> None:
    """BACK-06: a host without data has no configuration to replace the restored one."""
    server, own = fetch_backup(local_member, "now"), "archive_command = 'true'\n"
    try:
        auto = server.data / "postgresql.auto.conf"
        auto.write_text(f"#BARMAN#{own}archive_command = false\n")
        server._old = tmp_path / "empty"
        server._old.mkdir()
        server.prepare_for_swap()
        assert auto.read_text() == own
    finally:
        server.remove()


@pytest.mark.slow
def test_new_timeline_does_not_begin_with_a_shutdown_checkpoint(
    archived: ArchivedServer, local_member: LocalMember
) -> None:
    """With a prepared transaction, a hot standby could not replay it from the archive."""
    server = fetch_backup(local_member, targets_before_drop(archived, "fork")["name"])
    try:
        server.recover(above=1)
        wal = server.data / "pg_wal"
        fork = (wal / "00000002.history").read_text().split()[1]
        dump = [BIN_DIR / "pg_waldump", "-p", wal, "-t2", "-s", fork, "-rXLOG", "-n1"]
        assert "END_OF_RECOVERY" in subprocess.check_output(dump, text=True)
    finally:
        server.remove()


@pytest.mark.slow
def test_unknown_timeline_is_rejected_before_the_restore_begins(
    local_member: LocalMember,
) -> None:
    local_member._choice = BackupChoice(timeline=7)
    with pytest.raises(CommandError, match="has a timeline 7"):
        local_member.choose_route(None)


def fetch_backup(local_member: LocalMember, text: str) -> RestoredServer:
    target, description = parse_recovery_target(text)
    data = local_member.data
    server = RestoredServer(
        local_member.side_instance(restore_staging_directory(data)),
        data,
        local_member.bin_dir,
        local_member.superuser,
    )
    server.prepare(is_distributed=False)
    server.fetch(
        local_member.tool,
        choose_recovery_route(local_member.tool, target, None),
        target,
        description,
    )
    assert server.fetched_target == description
    return server
