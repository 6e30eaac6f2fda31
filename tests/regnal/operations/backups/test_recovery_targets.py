"""A restore follows the cluster's timeline, and succeeds only at its target (BACK-02, BACK-12)."""

import contextlib
import shutil
from collections.abc import Iterator
from pathlib import Path

import click
import psycopg2
import pytest

from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.server import RestoredServer
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.restore.target import parse_recovery_target
from regnal.cli.ctl.session import CtlSession
from regnal.operations.backups.local_member import LocalMember
from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR
from tests.regnal.cli.ctl.runs import member_key
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    query_value,
)
from tests.regnal.operations.backups.side_instances import (
    back_up_again,
    create_tablespace,
    ctl_for,
    restored_side_instance,
)
from tests.waiting import wait_for

pytestmark = pytest.mark.server


def leave_foreign_timeline(
    archived: ArchivedServer, *, with_backup: bool = False
) -> None:
    """Promote a copy that still archives, as a careless test restore does."""
    trial, pg_ctl = archived.folder / "trial", str(BIN_DIR / "pg_ctl")

    def copy(source: Path, port: int, destination: Path) -> None:
        where = ("-h", str(source), "-p", str(port), "-U", "postgres", "-c", "fast")
        archived.run(str(BIN_DIR / "pg_basebackup"), *where, "-D", str(destination))

    copy(archived.folder, archived.port, trial)
    command = archived.archive_command
    if command.startswith("pgbackrest"):
        command += f" --pg1-path={trial}"
    with as_postgres():
        (trial / "standby.signal").touch()
        (trial / "postgresql.auto.conf").write_text(
            f"archive_mode = on\narchive_command = '{command}'\nport = 5432\nfsync = off\n"
            f"listen_addresses = ''\nunix_socket_directories = '{trial}'\n"
        )
    archived.run(pg_ctl, "-D", str(trial), "-l", f"{trial}/log", "start")
    try:
        archived.run(pg_ctl, "-D", str(trial), "promote")
        query_value(trial, "UPDATE kept SET one = -1")
        if with_backup:
            copy(trial, 5432, archived.folder / "base" / "foreign")
    finally:
        archived.run(pg_ctl, "-D", str(trial), "stop")


@contextlib.contextmanager
def whole_cluster(
    archived: ArchivedServer, directory: Path, text: str
) -> Iterator[RestoredServer]:
    """Fetch the newest backup as the restore of the whole cluster does."""
    ctl = ctl_for(archived, directory)
    host = LocalMember(
        CtlSession(Invocation(str(ctl.file), None, False), lambda _: ctl.store), None
    )
    side_instance = host.side_instance(archived.folder / "data.restored")
    server = RestoredServer(side_instance, host.data, host.bin_dir, host.superuser)
    target, description = parse_recovery_target(text)
    try:
        server.prepare(is_distributed=False)
        server.fetch(host.tool, host.choose_route(target), target, description)
        yield server
    finally:
        server.remove()


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["commands", "pgbackrest", "barman"])
def test_foreign_timeline_and_its_backup_are_ignored(tool: str, tmp_path: Path) -> None:
    with archived_by(tool) as archived:
        leave_foreign_timeline(archived, with_backup=tool == "commands")
        archived.sql("UPDATE kept SET one = 2")
        side = archived.folder / "side"
        with restored_side_instance(
            ctl_for(archived, tmp_path), side, "--latest"
        ) as done:
            assert done.exit_code == 0, done.output
            assert query_value(side, "SELECT one FROM kept") == 2
            assert "along timeline 1 " in done.output


@pytest.mark.slow
def test_foreign_timeline_is_followed_on_request(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        leave_foreign_timeline(archived)
        ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
        with restored_side_instance(ctl, side, "--latest", "--timeline", "2") as done:
            assert done.exit_code == 0, done.output
            assert query_value(side, "SELECT one FROM kept") == -1
        with restored_side_instance(ctl, side, "--latest", "--timeline", "9") as done:
            assert "Could not read the history of timeline 9" in done.output


@pytest.mark.slow
def test_foreign_timeline_with_the_clusters_timeline_number_is_rejected(
    tmp_path: Path,
) -> None:
    with archived_by("commands") as archived:
        leave_foreign_timeline(archived)
        history = archived.folder / "wal" / "00000002.history"
        foreign = history.read_text()
        archived.sql("UPDATE kept SET one = 2")
        with as_postgres():
            (archived.folder / "data" / "standby.signal").touch()
            archived.control("restart", "-l", f"{archived.folder}/log")
            archived.control("promote")
        wait_for(
            "the cluster's history file in the archive",
            lambda: history.read_text() != foreign,
        )
        archived.archive_all()
        ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
        history.write_text(foreign)
        with restored_side_instance(ctl, side, "--latest") as done:
            assert "is not the cluster's timeline 2" in done.output


@pytest.mark.slow
def test_restored_cluster_skips_the_foreign_timeline_number(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        leave_foreign_timeline(archived)
        archived.sql("UPDATE kept SET one = 2")
        target_time = str(archived.sql("SELECT clock_timestamp()"))
        with whole_cluster(archived, tmp_path, target_time) as server:
            server.recover(above=1)
            assert query_value(server.folder, "SELECT one FROM kept") == 2
            assert server.prepare_for_swap() == 3


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["name", "xid", "lsn", "time"])
def test_target_before_the_newest_backup_uses_an_older_one(
    kind: str, tmp_path: Path
) -> None:
    with archived_by("commands") as archived:
        archived.sql("SELECT pg_create_restore_point('point')")
        targets = {
            "name": "name:point",
            "lsn": str(archived.sql("SELECT pg_current_wal_lsn()")),
            "time": str(archived.sql("SELECT clock_timestamp()")),
            "xid": f"xid:0{archived.sql('DROP TABLE kept; SELECT txid_current()')}",
        }
        if kind == "time":
            # The catalog wrongly claims that both backups precede the target.
            later = f"SELECT now() > '{targets['time']}'::timestamptz + '1 s'"
            wait_for("a later second", lambda: archived.sql(later))
            archived.section["commands"]["list"] = (
                "echo old1 2020-01-01T00:00:00+00:00; echo 1 2020-01-02T00:00:00+00:00"
            )
        back_up_again(archived, "commands")
        ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
        with restored_side_instance(ctl, side, "--to", targets[kind]) as done:
            assert done.exit_code == 0, done.output
            assert query_value(side, "SELECT one FROM kept") == 1


@pytest.fixture(scope="module")
def archived() -> Iterator[ArchivedServer]:
    with archived_by("commands") as server:
        yield server


@pytest.mark.slow
@pytest.mark.parametrize("target", ["name:typo", "xid:999999", "FF/0"])
def test_unreached_target_stops_the_restore_of_the_cluster(
    archived: ArchivedServer, tmp_path: Path, target: str
) -> None:
    with whole_cluster(archived, tmp_path, target) as server:
        with pytest.raises(Exception, match=r"is not in the WAL|was not reached"):
            server.recover(above=1)
        assert not (server.data / "postmaster.pid").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("target", "error"),
    [
        ("name:typo", "not reach"),
        ("xid:999999", "has not ended or does not exist"),
        ("FF/0", "not reach"),
    ],
)
def test_unreached_target_leaves_no_side_instance_running(
    archived: ArchivedServer, tmp_path: Path, target: str, error: str
) -> None:
    side = archived.folder / "side"
    with restored_side_instance(
        ctl_for(archived, tmp_path), side, "--to", target
    ) as done:
        assert done.exit_code == 1
        assert error in done.output
        assert not (side / "data" / "postmaster.pid").exists()


@pytest.mark.slow
def test_time_after_the_archive_needs_the_data_of_the_primary(tmp_path: Path) -> None:
    """A standby's data directory does not prove that the primary committed nothing
    more.
    """
    with archived_by("commands") as archived:
        with as_postgres():
            (archived.folder / "data" / "standby.signal").touch()
            archived.control("restart", "-l", f"{archived.folder}/log")
        target_time = str(archived.sql("SELECT clock_timestamp()"))
        with (
            whole_cluster(archived, tmp_path, target_time) as server,
            pytest.raises(RestoreError, match="was not reached"),
        ):
            server.recover(above=1)


@pytest.mark.slow
def test_dropped_tablespace_needs_a_location(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        location = create_tablespace(archived, "space")
        oid = str(archived.sql("SELECT oid FROM pg_tablespace WHERE spcname = 'space'"))
        target_time = str(archived.sql("SELECT clock_timestamp()"))
        archived.sql("DROP TABLE space")
        archived.sql("DROP TABLESPACE space")
        with whole_cluster(archived, tmp_path, target_time) as server:
            server.recover(above=1)
            assert server.unplaced_tablespaces == [oid]
            with pytest.raises(RestoreError, match=f"--tablespace {oid}=DIR"):
                server.place_on_volumes({})
            with pytest.raises(RestoreError, match="is not a directory"):
                server.place_on_volumes({oid: location / "typo"})
            server.place_on_volumes({oid: location})
            assert (server.data / "pg_tblspc" / oid).resolve().is_relative_to(location)
            server.recover(above=1)
            assert query_value(server.folder, "SELECT count(*) FROM space") == 10
        assert list(location.rglob("PG_*")) == []
        shutil.rmtree(location)
        with whole_cluster(archived, tmp_path, "now") as server:
            server.recover(above=1)
            assert server.prepare_for_swap() == 2


@pytest.mark.slow
def test_data_left_by_an_abandoned_restore_are_not_reused(tmp_path: Path) -> None:
    """A restore that was undone on another host leaves its directory here."""
    with (
        archived_by("commands") as archived,
        whole_cluster(archived, tmp_path, "now") as abandoned,
    ):
        abandoned.recover(above=1)
        abandoned.stop()
        archived.sql("UPDATE kept SET one = 2")
        result = ctl_for(archived, tmp_path)("restore", "--latest", "--force")
        assert result.exit_code == 0, result.output
        assert query_value(abandoned.folder, "SELECT one FROM kept") == 2


@pytest.mark.slow
def test_pgbackrest_restores_a_backup_newer_than_a_foreign_timeline(
    tmp_path: Path,
) -> None:
    """Since 2.55, pgBackRest by default checks the backup against the highest timeline."""
    with archived_by("pgbackrest") as archived:
        leave_foreign_timeline(archived)
        archived.sql("UPDATE kept SET one = 2")
        back_up_again(archived, "pgbackrest")
        side = archived.folder / "it's a side"
        with restored_side_instance(
            ctl_for(archived, tmp_path), side, "--latest"
        ) as done:
            assert done.exit_code == 0, done.output
            assert query_value(side, "SELECT one FROM kept") == 2


@pytest.mark.slow
def test_parent_timeline_is_not_replayed_past_the_fork(tmp_path: Path) -> None:
    """PostgreSQL reads the parent's segment if the followed timeline's is missing."""
    with archived_by("commands") as archived:
        leave_foreign_timeline(archived)
        archived.sql("UPDATE kept SET one = 2")
        for segment in (archived.folder / "wal").glob("00000002????????????????"):
            segment.unlink()
        ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
        with restored_side_instance(ctl, side, "--latest", "--timeline", "2") as done:
            assert done.exit_code == 0, done.output
            assert query_value(side, "SELECT one FROM kept") == 1


@pytest.mark.slow
def test_database_that_was_dropped_after_the_target_is_reported(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    archived.sql("CREATE DATABASE app")
    xid = archived.sql("SELECT txid_current()")
    archived.sql("DROP DATABASE app")
    ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
    with restored_side_instance(ctl, side, "--to", f"xid:{xid + 1}") as done:
        assert done.exit_code == 1
        assert "lack the files of the database app" in done.output
        assert query_value(side, "SELECT one FROM kept") == 1


@pytest.mark.slow
def test_tablespace_that_was_dropped_after_the_target_is_reported(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    location = archived.folder / "space"
    archived.sql(f"COPY (SELECT) TO PROGRAM 'mkdir {location}'")
    archived.sql(f"CREATE TABLESPACE space LOCATION '{location}'")
    xid = archived.sql("SELECT txid_current()")
    archived.sql("DROP TABLESPACE space")
    ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
    with restored_side_instance(ctl, side, "--to", f"xid:{xid + 1}") as done:
        assert "the empty tablespace space has no directory" in done.output


@pytest.mark.slow
def test_database_that_is_marked_as_dropped_is_reported(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        archived.sql("CREATE DATABASE app")
        archived.sql("UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'app'")
        xid = archived.sql("SELECT txid_current()")
        ctl, side = ctl_for(archived, tmp_path), archived.folder / "side"
        with restored_side_instance(ctl, side, "--to", f"xid:{xid}") as done:
            assert done.exit_code == 1
            assert "The restored database app is invalid" in done.output


def test_lsn_after_the_end_of_the_wal_does_not_stop_the_cluster(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    result = ctl_for(archived, tmp_path)("restore", "--to", "FF/0", "--dry-run")
    assert result.exit_code == 1
    assert "is after the end of the WAL" in result.output


def test_failover_during_the_prompt_cancels_the_restore(
    archived: ArchivedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ctl = ctl_for(archived, tmp_path)
    before = ctl.store.value("config")

    def confirm_after_failover(_: str) -> bool:
        ctl.store.put("members/n2", member_key("n2", role="primary", hlc="1"))
        ctl.store.put("leader", "n2")
        return True

    monkeypatch.setattr(click, "confirm", confirm_after_failover)
    result = ctl("restore", "--latest")
    assert "The plan is out of date" in result.output
    assert ctl.store.value("config") == before


@pytest.mark.slow
def test_verification_ignores_the_libpq_environment(
    archived: ArchivedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PGHOSTADDR", "not an address")
    result = ctl_for(archived, tmp_path)("backup", "--verify")
    assert result.exit_code == 0, result.output
    assert "WARNING" not in result.output


@pytest.mark.slow
@pytest.mark.parametrize("scope", ["SYSTEM", "ROLE ALL"])
def test_cluster_with_serializable_transactions_is_restored(tmp_path, scope):
    with archived_by("commands") as archived:
        archived.sql(f"ALTER {scope} SET default_transaction_isolation = serializable")
        back_up_again(archived, "commands")
        archived.sql("SELECT pg_create_restore_point('before')")
        archived.archive_all()
        with whole_cluster(archived, tmp_path, "name:before") as server:
            server.recover(above=1)
            assert (server.data / "postmaster.pid").exists()


@pytest.mark.slow
@pytest.mark.parametrize(("target", "rows"), [("name:before", 1), ("now", 2)])
def test_backup_within_a_transaction_with_many_subtransactions(tmp_path, target, rows):
    """The restored server never opens as a hot standby."""
    savepoints = "SAVEPOINT s; INSERT INTO batch VALUES (1);" * 100
    with (
        archived_by("commands") as archived,
        contextlib.closing(
            psycopg2.connect(host=archived.folder, port=archived.port, user="postgres")
        ) as job,
    ):
        archived.sql("CREATE TABLE batch (one int); CREATE TABLE item (one int)")
        job.cursor().execute(f"BEGIN; {savepoints}")
        back_up_again(archived, "commands")
        archived.sql("INSERT INTO item VALUES (1)")
        archived.sql("SELECT pg_create_restore_point('before')")
        archived.sql("INSERT INTO item VALUES (2)")
        archived.archive_all()
        with whole_cluster(archived, tmp_path, target) as server:
            server.recover(above=1)
            assert query_value(server.folder, "SELECT count(*) FROM item") == rows
