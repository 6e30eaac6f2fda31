"""A host without data rebuilds the cluster only if no member has data (BACK-20)."""

import json
import re
import subprocess
from dataclasses import asdict
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import yaml

from regnal.bridges.backups.recovery_target import TimeTarget
from regnal.bridges.postgres.restore import recovery
from regnal.bridges.postgres.restore.server import RestoredServer
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.journal.restores import read_steps
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.errors import CommandError, PromptAborted
from regnal.operations.restore import disaster
from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    back_up_with_barman,
    query_value,
)
from tests.regnal.operations.backups.side_instances import (
    back_up_again,
    create_tablespace,
)
from tests.regnal.operations.restore.test_plan import FIRST, at
from tests.servers.fake_member import fake_members
from tests.servers.hosts import needs_hosts
from tests.servers.memory_dcs import MemoryDCS

pytestmark = pytest.mark.server

SYSTEM_SQL = "SELECT system_identifier FROM pg_control_system()"


def new_host(directory: Path, dcs: MemoryDCS, data: Path, **settings: Any) -> Ctl:
    ctl = Ctl(directory, dcs)
    postgresql = {"data_dir": str(data), "bin_dir": str(BIN_DIR), **settings}
    ctl.configure({**CONFIGURATION, "name": "n2", "postgresql": postgresql})
    return ctl


def replacement_of(
    server: ArchivedServer, directory: Path, data: Path, **settings: Any
) -> Ctl:
    """Return regnalctl on a host with the empty directory `data` and the server's backups."""
    with as_postgres():
        data.mkdir(mode=0o700)
    parameters = {"archive_command": server.archive_command}
    config = {"postgresql": {"parameters": parameters}, "backup": server.section}
    dcs = dcs_with({}, leader=None, config=config)
    dcs.put("initialize", str(server.sql(SYSTEM_SQL)))
    account = {"username": SUPERUSER.username, "password": SUPERUSER.password}
    return new_host(
        directory, dcs, data, authentication={"superuser": account}, **settings
    )


def refusal(directory: Path, dcs: MemoryDCS) -> str:
    config = dcs.value("config")
    result = new_host(directory, dcs, directory / "data")(
        "restore", "--latest", "--force"
    )
    assert result.exit_code == 1
    assert dcs.value("config") == config
    assert not (directory / "data").exists()
    return result.output


@pytest.mark.parametrize(
    ("leader", "fields"),
    [
        ("n1", {}),
        (None, {}),
        (None, {"state": "starting", "timeline": None}),
        (None, {"state": "start failed", "role": "demoted", "timeline": None}),
    ],
)
def test_cluster_is_not_rebuilt_while_a_member_has_data(
    tmp_path: Path, leader: str | None, fields: dict[str, Any]
) -> None:
    dcs = dcs_with({"n1": None}, leader=leader, n1=fields)
    assert "n1 still has data" in refusal(tmp_path, dcs)


@pytest.mark.parametrize(
    ("scope", "role", "is_survivor"),
    [
        ("demo", "primary", True),
        ("demo", "uninitialized", False),
        ("other", "primary", False),
    ],
)
def test_primary_in_failsafe_mode_is_found_without_its_keys(
    tmp_path: Path, scope: str, role: str, is_survivor: bool
) -> None:
    dcs = dcs_with({}, leader=None)
    with fake_members("n1") as members:
        status = {"role": role, "patroni": {"scope": scope}}
        members["n1"].responses["GET /patroni"] = (200, json.dumps(status))
        dcs.put("failsafe", json.dumps({"n1": members["n1"].url}))
        assert ("n1 is not in the DCS" in refusal(tmp_path, dcs)) == is_survivor


@pytest.mark.parametrize("tags", [{"nofailover": True}, {"failover_priority": 0}])
def test_cluster_is_not_rebuilt_on_a_host_that_cannot_lead(
    tmp_path: Path, tags: dict[str, Any]
) -> None:
    ctl = new_host(tmp_path, dcs_with({}, leader=None), tmp_path / "data")
    ctl.configure({**yaml.safe_load(ctl.file.read_text()), "tags": tags})
    assert "n2 must become the leader" in ctl("restore", "--latest", "--force").output


def test_new_host_follows_the_timeline_that_the_cluster_had_at_the_target(
    tmp_path: Path,
) -> None:
    """The DCS has survived, and records that a restore discarded the target time."""
    (tmp_path / "00000002.history").write_text("1\t0/3000100\tbefore 02:10\n")
    commands = {
        "list": f"echo night {at(0).isoformat()}",
        "restore": "false %p",
        "restore_command": f"cp {tmp_path}/%f %p",
    }
    config = {
        "backup": {"tool": "commands", "commands": commands},
        "restore": asdict(FIRST),
    }
    dcs = dcs_with({}, leader=None, config=config)
    file = new_host(tmp_path, dcs, tmp_path / "data").file
    local = LocalMember(
        CtlSession(Invocation(str(file), None, False), lambda _: dcs), None
    )
    assert local.choose_route(TimeTarget(at(20))).timeline == 1
    assert local.choose_route(TimeTarget(at(40))).timeline == 2


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["pgbackrest", "barman"])
def test_tablespaces_need_a_location_before_the_backup_is_fetched(
    tmp_path: Path, tool: str
) -> None:
    with archived_by(tool) as server:
        originals = {
            name: create_tablespace(server, name) for name in ("stays", "goes")
        }
        query = "SELECT json_object_agg(spcname, oid) FROM pg_tablespace"
        oids = server.sql(query)
        back_up_again(server, tool)
        server.sql("DROP TABLE goes")
        server.sql("DROP TABLESPACE goes")
        server.archive_all()
        data = server.folder / "new"
        ctl = replacement_of(server, tmp_path, data)
        options = [f"--tablespace={oids[name]}={data}-{name}" for name in originals]

        output = ctl("restore", "--latest", "--force").output
        for name, location in originals.items():
            assert f"--tablespace {oids[name]}={location}" in output
        assert (
            "as a directory" in ctl("restore", "--latest", "--force", *options).output
        )
        assert not (server.folder / "new.restored").exists()

        with as_postgres():
            for name in originals:
                Path(f"{data}-{name}").mkdir(mode=0o700)
        result = ctl("restore", "--latest", "--force", *options)
        assert result.exit_code == 0, result.output
        links = {one.name: one.readlink() for one in (data / "pg_tblspc").iterdir()}
        assert links == {oids["stays"]: Path(f"{data}-stays")}
        (journal,) = server.folder.glob("*.journal")
        steps = list(read_steps(journal))
        assert [one.action for one in steps] == ["recover", "swap", "accept", "finish"]
        assert {"source", "timeline", "archive_end"} <= steps[0].evidence.keys()


@pytest.mark.slow
def test_interrupted_recovery_keeps_its_target(tmp_path, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    with archived_by("pgbackrest") as server:
        server.archive_all()
        ctl = replacement_of(server, tmp_path, server.folder / "new")
        with monkeypatch.context() as patch:
            patch.setattr("regnal.operations.restore.disaster._accept", interrupt)
            assert "To resume" in ctl("restore", "--latest", "--force").output

        other = ctl("restore", "--to", "name:earlier", "--force")
        assert other.exit_code == 1
        assert "are partly installed" in other.output

        monkeypatch.setattr(RestoredServer, "finish_on_new_host", interrupt)
        output = ctl("restore", "--latest", "--force").output
        assert "The data are restored" in output
        assert "To resume" not in output


def begin_second_timeline(server: ArchivedServer) -> None:
    with as_postgres():
        (server.folder / "data" / "standby.signal").touch()
        server.control("restart", "-l", f"{server.folder}/log")
        server.control("promote")
    server.archive_all()


@pytest.mark.slow
@pytest.mark.parametrize("options", [(), ("--timeline", "2")])
def test_recovery_needs_no_history_from_before_archiving_was_enabled(
    tmp_path: Path, options: tuple[str, ...]
) -> None:
    with archived_by("pgbackrest") as server:
        begin_second_timeline(server)
        (history,) = (server.folder / "repo/archive").rglob("00000002.history")
        history.unlink()
        back_up_again(server, "pgbackrest")
        data = server.folder / "new"
        ctl = replacement_of(server, tmp_path, data)
        result = ctl("restore", "--latest", "--force", *options)
        assert result.exit_code == 0, result.output
        assert (data / "pg_wal/00000003.history").read_text().split()[0] == "2"


@pytest.mark.slow
def test_timeline_of_barmans_oldest_backup_can_be_chosen(tmp_path: Path) -> None:
    with archived_by("barman") as server:
        (first,) = (server.folder / "barman/main/base").iterdir()
        begin_second_timeline(server)
        back_up_with_barman(server)
        config = f"{server.folder}/barman.conf"
        server.run("barman", "--config", config, "delete", "main", first.name)
        ctl = replacement_of(server, tmp_path, server.folder / "new")
        result = ctl("restore", "--latest", "--dry-run", "--timeline", "2")
        assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_backup_whose_wal_never_arrived_is_skipped(tmp_path: Path) -> None:
    with archived_by("barman") as server:
        options = (
            f"-p {server.port} -c unix_socket_directories={server.folder} "
            "-c archive_mode=on -c archive_command=true"
        )
        with as_postgres():
            server.control("restart", "-l", f"{server.folder}/log", "-o", options)
        config = f"{server.folder}/barman.conf"
        server.run("barman", "--config", config, "backup", "main")
        ctl = replacement_of(server, tmp_path, server.folder / "new")
        complete, waiting = sorted((server.folder / "barman/main/base").iterdir())

        plan = ctl("restore", "--latest", "--dry-run", "--backup", waiting.name).output
        assert "WAL IS MISSING" in plan
        assert "its own WAL is not in the archive" in ctl("backup").output
        plan = ctl("restore", "--latest", "--dry-run").output
        assert f"from the backup {complete.name}" in plan


@needs_hosts
@pytest.mark.slow
def test_recovery_uses_a_volume_that_is_mounted_on_pg_wal(tmp_path: Path) -> None:
    with archived_by("pgbackrest") as server:
        data = server.folder / "new"
        ctl, wal = replacement_of(server, tmp_path, data), data / "pg_wal"
        with as_postgres():
            wal.mkdir()
        options = f"uid={wal.stat().st_uid},mode=700,size=256m"
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", options, "tmpfs", wal], check=True
        )
        try:
            (wal / "lost+found").mkdir()
            result = ctl("restore", "--latest", "--force")
            assert result.exit_code == 0, result.output
            assert wal.is_mount()
            assert (wal / "00000002.history").exists()
            assert (data / "global" / "pg_control").exists()
        finally:
            subprocess.run(["umount", "--lazy", wal], check=True)


@pytest.mark.slow
def test_recovery_waits_for_a_quiet_archive_and_uses_the_wal_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with archived_by("pgbackrest") as server:
        data, wal = server.folder / "new", server.folder / "wal"
        ctl = replacement_of(server, tmp_path, data, basebackup={"waldir": str(wal)})
        prepare = RestoredServer.prepare

        def archive_meanwhile(*arguments: Any, **options: Any) -> None:
            prepare(*arguments, **options)
            server.sql("SELECT txid_current()")
            server.archive_all()

        with monkeypatch.context() as patch:
            patch.setattr(RestoredServer, "prepare", archive_meanwhile)
            assert "is still running" in ctl("restore", "--latest", "--force").output
        assert not list(data.iterdir())
        assert "needs no --accept" in ctl("restore", "--accept").output
        assert ctl("restore", "--undo").exit_code == 0

        result = ctl("restore", "--latest", "--force")
        assert result.exit_code == 0, result.output
        assert (data / "pg_wal").readlink() == wal
        assert (wal / "00000002.history").exists()


@pytest.mark.slow
def test_recovery_replays_all_archived_wal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither a raised setting, nor a failed fetch, nor an interruption shortens it."""

    def interrupt(*_: Any) -> None:
        raise CommandError("interrupted before the swap")

    def write(value: int) -> None:
        server.sql(f"INSERT INTO kept VALUES ({value})")
        server.archive_all()

    with archived_by("pgbackrest") as server:
        ctl = replacement_of(server, tmp_path, server.folder / "new")
        restored = server.folder / "new.restored"
        server.sql("ALTER SYSTEM SET max_connections = 150")
        with as_postgres():
            server.control("restart", "-l", f"{server.folder}/log")
        write(2)
        write(4)
        last = max((server.folder / "repo/archive").rglob("0" * 7 + "1*-*"))
        last.chmod(0)
        monkeypatch.setattr(RestoredServer, "place_on_volumes", interrupt)
        try:
            with monkeypatch.context() as patch:
                patch.setattr(recovery, "WAL_FETCH_TIMEOUT", 5.0)
                output = ctl("restore", "--latest", "--force").output
            assert "Could not fetch the WAL" in output
            (lsn,) = re.findall(r"`--to (\S+)`", output)
            assert "before the swap" in ctl("restore", "--to", lsn, "--force").output
            assert query_value(restored, "SELECT sum(one) FROM kept") == 3
            last.chmod(0o640)
            assert "before the swap" in ctl("restore", "--latest", "--force").output
            assert query_value(restored, "SELECT sum(one) FROM kept") == 7
            write(8)
            assert "before the swap" in ctl("restore", "--latest", "--force").output
            assert query_value(restored, "SELECT sum(one) FROM kept") == 15
        finally:
            ctl("restore", "--undo")


@pytest.mark.slow
def test_time_of_the_last_commit_survives_a_restart_during_recovery(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The raised setting makes the server restart from a checkpoint after that commit."""
    monkeypatch.setattr(disaster, "_swap", Mock(side_effect=PromptAborted))
    with archived_by("pgbackrest") as server:
        ctl = replacement_of(server, tmp_path, server.folder / "new")
        server.sql("INSERT INTO kept VALUES (2)")
        server.sql("ALTER SYSTEM SET max_connections = 150")
        with as_postgres():
            server.control("restart", "-l", f"{server.folder}/log")
        server.archive_all()
        try:
            output = ctl("restore", "--latest", "--force").output
        finally:
            ctl("restore", "--undo")
    assert "The last restored transaction was committed at" in output


@pytest.mark.slow
@pytest.mark.parametrize("is_beside", [False, True])
def test_gap_is_not_taken_for_the_end_of_the_archive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_beside: bool
) -> None:
    monkeypatch.setattr(recovery, "WAL_FETCH_TIMEOUT", 8.0)
    with archived_by("pgbackrest") as server:
        ctl = replacement_of(server, tmp_path, server.folder / "new")
        side = str(server.folder / "side")
        options = ("--beside", side) if is_beside else ("--force",)
        cancel = ("--remove", side) if is_beside else ("--undo",)
        for value in (2, 4, 8):
            server.sql(f"INSERT INTO kept VALUES ({value})")
            server.archive_all()
        lost = sorted((server.folder / "repo/archive").rglob("0" * 7 + "1*-*"))[-2]
        lost.unlink()
        try:
            failed = ctl("restore", "--latest", *options)
            assert failed.exit_code == 1, failed.output
            assert f"{lost.name[:24]} is missing" in failed.output
            (lsn,) = re.findall(r"`--to (\S+)`", failed.output)
            assert ctl("restore", *cancel).exit_code == 0
            earlier = ctl("restore", "--to", lsn, *options)
            assert earlier.exit_code == 0, earlier.output
        finally:
            ctl("restore", *cancel)
