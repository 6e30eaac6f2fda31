"""`backup` and `restore --beside` with less common server settings (BACK-01 to BACK-03)."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from regnal.bridges.postgres.pgdata.linked_directories import read_system_identifier
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.operations.backups.local_member import LocalMember
from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    back_up,
    back_up_with_barman,
    query_value,
)
from tests.regnal.operations.backups.test_restore import configuration_of
from tests.waiting import wait_for

pytestmark = pytest.mark.server


@pytest.fixture(scope="module")
def archived() -> Iterator[ArchivedServer]:
    with archived_by("commands") as server:
        yield server


def ctl_of(
    server: ArchivedServer, directory: Path, name: str = "n1", **login: str
) -> Ctl:
    """Return regnalctl on the host of the member `name`. The leader is n1."""
    ctl = Ctl(directory, server.dcs(configuration_of(server)))
    account = {"username": SUPERUSER.username, "password": SUPERUSER.password, **login}
    postgresql = {
        "data_dir": str(server.folder / "data"),
        "bin_dir": str(BIN_DIR),
        "authentication": {"superuser": account},
    }
    ctl.configure({**CONFIGURATION, "name": name, "postgresql": postgresql})
    return ctl


def restart(server: ArchivedServer, *settings: str) -> None:
    options = [f"port={server.port}", f"unix_socket_directories={server.folder}"]
    options += ["fsync=off", "archive_mode=on", *settings]
    options.append(f"archive_command='{server.archive_command}'")
    text = " ".join(f"-c {one}" for one in options)
    with as_postgres():
        server.control("restart", "-l", f"{server.folder}/log", "-o", text)


@contextmanager
def only_peer_login(server: ArchivedServer) -> Iterator[None]:
    """Admit only the owner of the data directory, and only through the socket."""
    hba, ident = server.folder / "peer.conf", server.folder / "ident.conf"
    owner = (server.folder / "data").owner()
    hba.write_text("local all all peer map=owner\n")
    ident.write_text(f"owner {owner} {SUPERUSER.username}\n")
    restart(server, f"hba_file={hba}", f"ident_file={ident}")
    try:
        yield
    finally:
        restart(server)


def restored_value(
    server: ArchivedServer, ctl: Ctl, target: object, sql: str
) -> object:
    side = server.folder / "beside"
    try:
        result = ctl("restore", "--to", str(target), "--beside", str(side))
        assert result.exit_code == 0, result.output
        assert "WARNING" not in result.output
        assert "timed out" not in result.output
        return query_value(side, sql)
    finally:
        ctl("restore", "--remove", str(side))


@pytest.mark.slow
def test_local_leader_is_reached_with_peer_authentication(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    archived.sql("CREATE TABLE recent AS SELECT 7")
    now = archived.sql("SELECT clock_timestamp()")
    with only_peer_login(archived):
        ctl = ctl_of(archived, tmp_path)
        assert restored_value(archived, ctl, now, "TABLE recent") == 7


def test_failed_login_with_the_configured_tls_settings_is_reported_once(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    output = ctl_of(archived, tmp_path, "n2", sslmode="require")("backup").output
    assert output.count("WARNING: could not connect to the leader n1") == 1
    assert "SSL was required" in output


def test_only_barman_needs_a_reset_after_a_restore(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    ctl = ctl_of(archived, tmp_path)

    def advice() -> str | None:
        session = CtlSession(
            Invocation(str(ctl.file), None, False), lambda _: ctl.store
        )
        return LocalMember(session, None).advice_after_restore

    assert advice() is None
    ctl.store = archived.dcs({"backup": {"tool": "barman"}})
    assert (advice() or "").endswith(
        "\n  barman archive-wal demo\n  barman receive-wal --drop-slot demo"
        "\n  barman receive-wal --create-slot demo\n  barman receive-wal --reset demo"
    )


@pytest.mark.slow
def test_wal_that_barman_streams_is_awaited(tmp_path: Path) -> None:
    with archived_by("barman") as server:
        server.archive_all()
        restart(server, "archive_mode=off")
        ctl = ctl_of(server, tmp_path)
        assert "no backup tool streams" in ctl("backup").output
        with (server.folder / "barman.conf").open("a") as file:
            file.write("streaming_archiver = on\n")
        streaming = server.folder / "barman/main/streaming"
        where = ("-h", str(server.folder), "-p", str(server.port), "-U", "postgres")
        with as_postgres():
            streaming.mkdir(exist_ok=True)
            receiver = subprocess.Popen(
                [BIN_DIR / "pg_receivewal", *where, "-D", streaming], cwd="/"
            )
        try:
            senders = (
                "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"
            )
            wait_for("the receiver", lambda: server.sql(senders))
            server.sql("CREATE TABLE streamed AS SELECT 7")
            now = server.sql("SELECT clock_timestamp()")
            assert restored_value(server, ctl, now, "TABLE streamed") == 7
            assert "no backup tool streams" not in ctl("backup").output
        finally:
            receiver.kill()
            receiver.wait()


@pytest.mark.slow
def test_prepared_transactions_that_were_enabled_after_the_backup_are_replayed(
    tmp_path: Path,
) -> None:
    with archived_by("commands") as server:
        restart(server, "max_prepared_transactions=2")
        server.sql("BEGIN; CREATE TABLE prepared AS SELECT 7; PREPARE TRANSACTION 'x'")
        server.sql("COMMIT PREPARED 'x'")
        now = server.sql("SELECT clock_timestamp()")
        ctl = ctl_of(server, tmp_path)
        assert restored_value(server, ctl, now, "TABLE prepared") == 7


@pytest.mark.slow
def test_more_tables_than_the_lock_table_holds_are_verified(tmp_path: Path) -> None:
    with archived_by("commands") as server:
        with (server.folder / "base/1/postgresql.conf").open("a") as file:
            file.write("max_connections = 10\nmax_locks_per_transaction = 10\n")
        server.sql(
            "DO $$ BEGIN FOR i IN 1..3000 LOOP "
            "EXECUTE format('CREATE TABLE t%s ()', i); END LOOP; END $$"
        )
        result = ctl_of(server, tmp_path)("backup", "--verify")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_name_in_a_database_without_an_encoding_is_verified(tmp_path: Path) -> None:
    with archived_by("commands") as server:
        server.sql(
            "CREATE DATABASE legacy TEMPLATE template0 ENCODING 'SQL_ASCII' "
            "LC_COLLATE 'C' LC_CTYPE 'C'"
        )
        login = ("-h", str(server.folder), "-p", str(server.port), "-U", "postgres")
        view = 'CREATE MATERIALIZED VIEW "grüße" AS SELECT 1'
        server.run(str(BIN_DIR / "psql"), *login, "-Xc", view, "legacy")
        result = ctl_of(server, tmp_path)("backup", "--verify")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_cluster_without_the_database_postgres_is_verified(tmp_path: Path) -> None:
    with archived_by("commands") as server:
        login = ("-h", str(server.folder), "-p", str(server.port), "-U", "postgres")
        server.run(str(BIN_DIR / "createdb"), *login, "app")
        server.run(str(BIN_DIR / "dropdb"), *login, "--force", "postgres")
        ctl = ctl_of(server, tmp_path)
        member = {"conn_url": f"postgres://127.0.0.1:{server.port}/app", "hlc": "1"}
        ctl.store = dcs_with({"n1": None}, config=configuration_of(server), n1=member)
        ctl.store.put("initialize", str(read_system_identifier(server.folder / "data")))
        result = ctl("backup", "--verify")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_database_that_pgbackrest_excludes_by_default_is_restored(
    tmp_path: Path,
) -> None:
    with archived_by("pgbackrest") as server:
        server.sql("CREATE DATABASE logs")
        back_up(server, "pgbackrest")
        with (server.folder / "pgbackrest.conf").open("a") as file:
            file.write("[global:restore]\ndb-exclude=logs\n")
        result = ctl_of(server, tmp_path)("backup", "--verify")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_lock_of_a_prepared_transaction_does_not_block_verification(
    tmp_path: Path,
) -> None:
    with archived_by("commands") as server:
        restart(server, "max_prepared_transactions=1")
        server.sql("BEGIN; TRUNCATE kept; PREPARE TRANSACTION 'it''s open'")
        result = ctl_of(server, tmp_path)("backup", "--verify")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_compressed_barman_backup_needs_a_staging_directory(tmp_path: Path) -> None:
    with archived_by("barman") as server:
        back_up_with_barman(server, "backup_compression = gzip")
        ctl = ctl_of(server, tmp_path)
        refused = ctl("restore", "--latest", "--dry-run")
        assert refused.exit_code == 1
        assert "set recovery_staging_path" in refused.output
        with (server.folder / "barman.conf").open("a") as file:
            file.write(f"recovery_staging_path = {server.folder}\n")
        result = ctl("backup", "--verify")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_pgbackrest_restores_on_this_host_despite_pg1_host(tmp_path: Path) -> None:
    with archived_by("pgbackrest") as server:
        with (server.folder / "pgbackrest.conf").open("a") as file:
            for command in ("restore", "archive-get"):
                file.write(f"[main:{command}]\npg1-host=127.0.0.1\n")
        server.sql("CREATE TABLE recent AS SELECT 7")
        now = server.sql("SELECT clock_timestamp()")
        assert (
            restored_value(server, ctl_of(server, tmp_path), now, "TABLE recent") == 7
        )


def test_commands_without_a_tool_name_the_missing_option(
    archived: ArchivedServer, tmp_path: Path
) -> None:
    ctl = ctl_of(archived, tmp_path)
    ctl.store = archived.dcs({"backup": {"commands": archived.section["commands"]}})
    result = ctl("backup")
    assert result.exit_code == 1
    assert "backup.tool=commands" in result.output
