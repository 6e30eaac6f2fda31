"""A restore does not fill a volume of the running cluster (BACK-02, BACK-12)."""

import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.backups.pgbackrest import PgBackRestRepository
from regnal.bridges.postgres.pgdata.wal import SEGMENT
from regnal.bridges.postgres.restore.errors import (
    VolumeFull,
)
from regnal.bridges.postgres.restore.owner import command_runner, owner_of
from regnal.bridges.postgres.restore.progress import size_of
from regnal.bridges.postgres.restore.space_watch import stopping_tool_if_full
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    back_up_with_barman,
)
from tests.regnal.operations.backups.side_instances import ctl_for
from tests.waiting import wait_for

pytestmark = [pytest.mark.server, pytest.mark.slow]

MB = 1 << 20


def table_size(server: ArchivedServer) -> int:
    return size_of([server.folder / "data/base"])


def test_compressed_barman_backup_that_does_not_fit_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with archived_by("barman") as server:
        server.sql(
            "CREATE TABLE large AS SELECT repeat('x', 1000) FROM generate_series(1, 60000)"
        )
        back_up_with_barman(
            server,
            "backup_compression = gzip",
            f"recovery_staging_path = {server.folder}",
        )
        usage = SimpleNamespace(total=10 * MB, free=table_size(server) - MB)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        ctl = ctl_for(server, tmp_path)
        for options in ((), ("--beside", str(server.folder / "side"))):
            result = ctl("restore", "--latest", "--dry-run", *options)
            assert result.exit_code == 1, result.output
            assert f"{usage.free >> 20} MB" in result.output


def test_deduplicated_barman_backup_has_the_size_of_the_database() -> None:
    with archived_by("barman") as server:
        file = server.folder / "barman.conf"
        file.write_text(file.read_text().replace("backup_method = postgres", ""))
        back_up_with_barman(
            server, "backup_method = local-rsync", "reuse_backup = link"
        )
        back_up_with_barman(server)
        repository = BarmanRepository("main", None, config=str(file))
        tool = repository.tool(command_runner(owner_of(server.folder / "data")), "")
        assert tool.backups()[-1].size > 0.9 * table_size(server)


def test_incremental_pgbackrest_backup_has_the_size_of_the_database() -> None:
    with archived_by("pgbackrest") as server:
        program = tuple(server.archive_command.split()[:3])
        server.run(*program, "--type=incr", "backup")
        run = command_runner(owner_of(server.folder / "data"))
        newest = PgBackRestRepository(program).tool(run, "").backups()[-1]
        assert newest.kind == "incr"
        assert newest.size > 0.9 * table_size(server)


@pytest.mark.parametrize("is_beside", [True, False])
def test_fetch_of_a_backup_of_unknown_size_stops_at_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_beside: bool
) -> None:
    with archived_by("commands") as server:
        full = server.folder / "full"
        server.section["commands"]["restore"] = f"touch %p/part {full}; sleep 600"
        monkeypatch.setattr(
            shutil,
            "disk_usage",
            lambda _: SimpleNamespace(
                total=1000 * MB, free=MB if full.exists() else 900 * MB
            ),
        )
        options = (
            ("--beside", str(server.folder / "side")) if is_beside else ("--force",)
        )
        result = ctl_for(server, tmp_path)("restore", "--latest", *options)
        assert result.exit_code == 1
        assert "Stopped fetching the backup" in result.output


def accumulate_unarchived_wal(server: ArchivedServer, segments: int) -> None:
    """Make the archiving of the tool `commands` fail, and complete that many segments."""
    server.archive_all()
    (server.folder / "wal").chmod(0o500)
    for _ in range(segments):
        server.sql("INSERT INTO kept VALUES (2)")
        server.sql("SELECT pg_switch_wal()")


def test_restore_is_refused_if_the_unarchived_wal_does_not_fit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with archived_by("commands") as server:
        accumulate_unarchived_wal(server, 4)
        usage = SimpleNamespace(total=10 * MB, free=table_size(server) + 32 * MB)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
        result = ctl_for(server, tmp_path)("restore", "--latest", "--dry-run")
        assert result.exit_code == 1, result.output
        assert "for unarchived WAL" in result.output


def test_copy_of_unarchived_wal_stops_at_the_reserve(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with archived_by("commands") as server:
        accumulate_unarchived_wal(server, 4)
        restored = server.folder / "data.restored/data/pg_wal"

        def segments() -> int:
            return sum(bool(SEGMENT.fullmatch(one.name)) for one in restored.glob("*"))

        limit = len(list((server.folder / "base/1/pg_wal").glob("0*"))) + 1
        monkeypatch.setattr(
            shutil,
            "disk_usage",
            lambda _: SimpleNamespace(
                total=1000 * MB, free=MB if segments() >= limit else 900 * MB
            ),
        )
        result = ctl_for(server, tmp_path)("restore", "--latest", "--force")
        assert result.exit_code == 1, result.output
        assert "Stopped copying the cluster's WAL" in result.output
        assert segments() == limit


def test_only_processes_that_write_to_the_restore_are_killed(tmp_path: Path) -> None:
    """The writer is not a descendant of the tool, like the rsync of a remote Barman."""

    def refuse() -> None:
        raise VolumeFull("full")

    restored = tmp_path / "data.restored"
    restored.mkdir()
    with (
        (restored / "file").open("w") as inside,
        (tmp_path / "file").open("w") as outside,
    ):
        writer = subprocess.Popen(["sleep", "600"], stdout=inside)
        with (restored / "file").open() as source:
            reader = subprocess.Popen(["sleep", "600"], stdin=source, stdout=outside)
    try:
        with (
            pytest.raises(VolumeFull, match="full"),
            stopping_tool_if_full([restored], refuse),
        ):
            wait_for("the writer to be killed", lambda: writer.poll() is not None)
        assert reader.poll() is None
    finally:
        for process in (writer, reader):
            process.kill()
            process.wait()


def test_writer_of_the_same_path_in_another_mount_namespace_is_spared(
    tmp_path: Path,
) -> None:
    def refuse() -> None:
        raise VolumeFull("full")

    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("mount namespaces are not available")
    restored, ready = tmp_path / "data.restored", tmp_path / "ready"
    restored.mkdir()
    script = 'mount -t tmpfs none "$1" && exec >"$1/file" && : >"$2" && exec sleep 600'
    container = subprocess.Popen(
        ["unshare", "--mount", "sh", "-c", script, "sh", restored, ready]
    )
    with (restored / "file").open("w") as inside:
        writer = subprocess.Popen(["sleep", "600"], stdout=inside)
    try:
        wait_for("the file in the other namespace", ready.exists)
        with (
            pytest.raises(VolumeFull, match="full"),
            stopping_tool_if_full([restored], refuse),
        ):
            wait_for("the writer to be killed", lambda: writer.poll() is not None)
        assert container.poll() is None
    finally:
        for process in (writer, container):
            process.kill()
            process.wait()
