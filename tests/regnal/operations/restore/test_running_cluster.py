"""A restore leaves the cluster running until it is accepted (BACK-12, BACK-14)."""

import hashlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from regnal.bridges.backups.wal_filter import without_page_headers
from regnal.bridges.postgres.pgdata.timeline_history import history_name
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.passwords import configured_roles
from regnal.bridges.postgres.server.roles import has_password
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.operations.restore.acceptance import check_archive
from regnal.operations.restore.host import RestoreHost
from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR
from tests.regnal.cli.ctl.runs import Ctl, member_key
from tests.regnal.operations.backups.archives import (
    ArchivedServer,
    archived_by,
    query_value,
)
from tests.regnal.operations.backups.side_instances import back_up_again, ctl_for
from tests.waiting import wait_for

pytestmark = pytest.mark.server

MB = 1 << 20


def host_of(ctl: Ctl) -> RestoreHost:
    invocation = Invocation(str(ctl.file), None, False)
    return RestoreHost(CtlSession(invocation, lambda _: ctl.store), None)


@pytest.fixture(scope="module")
def archived() -> Iterator[ArchivedServer]:
    with archived_by("commands") as server:
        yield server


@pytest.fixture
def ctl(archived: ArchivedServer, tmp_path: Path) -> Iterator[Ctl]:
    """regnalctl on the leader's host. It must not write the record that stops the cluster."""
    ctl = ctl_for(archived, tmp_path)
    # A higher timeline than the server's would cost a promotion for each number.
    member = json.loads(ctl.store.value("members/n1"))
    ctl.store.put("members/n1", json.dumps(member | {"timeline": 1}))
    before = ctl.store.value("config")
    yield ctl
    after = ctl.store.value("config")
    undone = ctl("restore", "--undo")
    assert after == before
    assert not (archived.folder / "data.restored").exists(), undone.output


def test_data_are_not_accepted_after_the_cluster_has_begun_a_timeline(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    target = str(archived.sql("SELECT clock_timestamp()"))
    archived.sql("UPDATE kept SET one = one + 1")
    result = ctl("restore", "--to", target, "--force")
    assert "The cluster is running" in result.output, result.output
    assert f"regnalctl --config-file {ctl.file} restore --accept" in result.output
    restored = query_value(archived.folder / "data.restored", "SELECT one FROM kept")
    assert restored == archived.sql("SELECT one - 1 FROM kept")
    assert ctl("restore", "--accept", "--dry-run").exit_code == 0
    mistyped = ctl("restore", "--accept", "--dry-run", "--tablespace", "7=/srv/space")
    assert "no tablespace with the OID 7" in mistyped.output

    ctl.store.put("members/n1", member_key("n1", role="primary", hlc="1", timeline=4))
    assert "has begun timeline 4" in ctl("restore", "--accept", "--dry-run").output


@pytest.mark.slow
def test_undo_succeeds_if_the_restored_server_exits_meanwhile(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    target = str(archived.sql("SELECT clock_timestamp()"))
    assert ctl("restore", "--to", target, "--force").exit_code == 0
    late = archived.folder / "pg_ctl"  # Its second run finds no server.
    late.write_text(f'#!/bin/sh\n{BIN_DIR}/pg_ctl "$@"\nexec {BIN_DIR}/pg_ctl "$@"\n')
    late.chmod(0o755)
    document = yaml.safe_load(ctl.file.read_text())
    document["postgresql"]["bin_dir"] = str(late.parent)
    ctl.configure(document)
    result = ctl("restore", "--undo")
    assert result.exit_code == 0, result.output


@pytest.mark.slow
def test_leader_that_is_slow_to_accept_connections_is_still_asked(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    archived.sql("ALTER SYSTEM SET pre_auth_delay = 4")
    archived.sql("SELECT pg_reload_conf()")
    try:
        wait_for("the delay", lambda: archived.sql("SHOW pre_auth_delay") == "4s")
        host = host_of(ctl)
        assert host.local.query_leader("SELECT 1") == (1,)
    finally:
        archived.sql("ALTER SYSTEM RESET pre_auth_delay")
        archived.sql("SELECT pg_reload_conf()")


@pytest.mark.slow
def test_accept_looks_for_the_new_timelines_in_the_archive(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    """A test restore that archives its WAL takes these numbers during the inspection."""
    target = str(archived.sql("SELECT clock_timestamp()"))
    assert ctl("restore", "--to", target, "--force").exit_code == 0
    host = host_of(ctl)
    assert host.pending is not None
    above = host.pending.above
    assert check_archive(host, above) == above + 2
    for command in ("", "exit 127"):
        assert host.instance.archive.has_timeline(above + 2, command) is None
    own, following = (
        archived.folder / "wal" / history_name(above + one) for one in (1, 2)
    )
    try:
        following.write_text("1\t0/9000000\tno recovery target specified\n")
        assert check_archive(host, above) is None
        following.rename(own)
        assert f"has archived timeline {above + 1}" in ctl("restore", "--accept").output
    finally:
        for file in (own, following):
            file.unlink(missing_ok=True)


@pytest.mark.slow
def test_restored_data_get_the_present_configuration(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    """Neither the backup's files nor the settings of the inspection reach the daemon."""
    live = archived.folder / "data"
    with as_postgres():
        (live / "conf.d").mkdir()
        (live / "conf.d" / "tuning.conf").write_text("work_mem = 7MB\n")
        (live / "server.crt").symlink_to("/etc/ssl/this-member.crt")
        with (live / "pg_hba.conf").open("a") as file:
            file.write("host all former 127.0.0.1/32 reject\n")
    archived.sql("ALTER SYSTEM SET work_mem = '9MB'")
    target = str(archived.sql("SELECT clock_timestamp()"))
    assert ctl("restore", "--to", target, "--force").exit_code == 0
    server = host_of(ctl).server

    server.prepare_for_swap()

    assert not (server.data / "postmaster.opts").exists()
    assert (server.data / "server.crt").readlink() == Path("/etc/ssl/this-member.crt")
    for name in ("pg_hba.conf", "postgresql.auto.conf", "conf.d/tuning.conf"):
        restored, present = server.data / name, live / name
        assert restored.read_text().strip() == present.read_text().strip()
        assert restored.owner() == present.owner()
        assert restored.stat().st_mode == present.stat().st_mode


@pytest.mark.slow
def test_accepted_wal_has_the_original_create_tablespace_record(tmp_path: Path) -> None:
    """A standby would otherwise create the tablespace inside its data directory."""
    with archived_by("commands") as archived:
        ctl, location = ctl_for(archived, tmp_path), archived.folder / "late"
        with as_postgres():
            location.mkdir()
        archived.sql(f"CREATE TABLESPACE late LOCATION '{location}'")
        target = str(archived.sql("SELECT clock_timestamp()"))
        archived.sql("UPDATE kept SET one = one + 1")
        result = ctl("restore", "--to", target, "--force")
        assert result.exit_code == 0, result.output
        server = host_of(ctl).server

        server.prepare_for_swap()

        first = min((server.data / "pg_wal").glob("00000002" + "?" * 16))
        assert bytes(location) in without_page_headers(first.read_bytes())


@pytest.mark.slow
def test_tablespace_stays_on_its_volume_if_its_name_was_reused(tmp_path: Path) -> None:
    with archived_by("pgbackrest") as archived:
        ctl = ctl_for(archived, tmp_path)
        old, new = archived.folder / "old", archived.folder / "new"
        with as_postgres():
            old.mkdir()
            new.mkdir()
        archived.sql(f"CREATE TABLESPACE app LOCATION '{old}'")
        oid = archived.sql("SELECT oid FROM pg_tablespace WHERE spcname = 'app'")
        back_up_again(archived, "pgbackrest")
        archived.sql("ALTER TABLESPACE app RENAME TO app_old")
        archived.sql(f"CREATE TABLESPACE app LOCATION '{new}'")
        target = str(archived.sql("SELECT clock_timestamp()"))
        archived.sql("UPDATE kept SET one = one + 1")

        result = ctl("restore", "--to", target, "--force")

        assert result.exit_code == 0, result.output
        server = host_of(ctl).server
        assert (server.data / "pg_tblspc" / str(oid)).resolve().is_relative_to(old)


@pytest.mark.slow
def test_failure_names_the_state_the_log_and_the_next_commands(ctl: Ctl) -> None:
    result = ctl("restore", "--to", "name:no such", "--force")
    assert result.exit_code == 1
    for text in (
        "The cluster was not stopped or changed, and n1 is the leader",
        "data.restored/log",
        f"To resume: regnalctl --config-file {ctl.file} restore --to 'name:no such' --force",
        f"To cancel: regnalctl --config-file {ctl.file} restore --undo",
    ):
        assert text in result.output
    assert "not restored yet" in ctl("restore", "--accept").output


@pytest.mark.parametrize(
    ("free", "options", "expected"),
    [
        (900, (), "the cluster keeps running"),
        (900, ("--stop-first",), "STOPS NOW, because --stop-first"),
        (101, (), "STOPS NOW, because a running cluster needs 100 MB more"),
        (1, (), "Nothing was changed. If the backup is smaller, add --stop-first"),
        (1, ("--stop-first",), "STOPS NOW, because --stop-first"),
    ],
)
def test_plan_says_when_the_cluster_stops(
    archived: ArchivedServer,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    free: int,
    options: tuple[str, ...],
    expected: str,
) -> None:
    usage = SimpleNamespace(total=1000 * MB, free=free * MB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    result = ctl_for(archived, tmp_path)("restore", "--latest", "--dry-run", *options)
    assert expected in result.output


@pytest.mark.slow
def test_restored_roles_have_the_configured_passwords(
    archived: ArchivedServer, ctl: Ctl
) -> None:
    archived.sql("CREATE ROLE replicator REPLICATION LOGIN PASSWORD 'former'")
    archived.sql("ALTER ROLE replicator VALID UNTIL '2020-01-01'")
    archived.sql("CREATE ROLE rewinder LOGIN PASSWORD 'same'")
    accounts = {
        "superuser": {"username": "postgres", "password": "it's new"},
        "replication": {"username": "replicator", "password": "new"},
        "rewind": {"username": "rewinder", "password": "same"},
    }
    document = yaml.safe_load(ctl.file.read_text())
    document["postgresql"]["authentication"] = accounts
    ctl.configure(document)
    target = str(archived.sql("SELECT clock_timestamp()"))
    archived.sql("ALTER ROLE postgres PASSWORD 'it''s new'")
    result = ctl("restore", "--to", target, "--force")
    assert result.exit_code == 0, result.output
    for role in configured_roles(accounts):
        query = f"SELECT rolpassword FROM pg_authid WHERE rolname = '{role.name}'"
        secret = query_value(archived.folder / "data.restored", query)
        assert has_password(role, secret)
        assert (secret == archived.sql(query)) == (role.name == "rewinder")
    expired = "SELECT count(*) FROM pg_authid WHERE rolvaliduntil < now()"
    assert query_value(archived.folder / "data.restored", expired) == 0

    accounts["replication"]["password"] = "rotated during the inspection"
    ctl.configure(document)
    host = host_of(ctl)
    host.server.refresh_passwords()
    host.server.recover(above=0)
    query = "SELECT rolpassword FROM pg_authid WHERE rolname = 'replicator'"
    secret = query_value(archived.folder / "data.restored", query)
    assert has_password(list(configured_roles(accounts))[1], secret)

    accounts["replication"]["password"] = "#FIXME"
    ctl.configure(document)
    with pytest.raises(RestoreError, match="placeholder #FIXME"):
        host_of(ctl).server.refresh_passwords()
    assert query_value(archived.folder / "data.restored", query) == secret


@pytest.mark.slow
def test_latest_includes_the_commits_up_to_the_stop(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        ctl = ctl_for(archived, tmp_path)
        assert ctl("restore", "--latest", "--force").exit_code == 0
        host = host_of(ctl)
        try:
            archived.sql("INSERT INTO kept VALUES (2)")
            full = SimpleNamespace(total=1000 * MB, free=MB)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(shutil, "disk_usage", lambda _: full)
                with pytest.raises(RestoreError, match="Stopped copying"):
                    host.server.catch_up(host.running)
                free = SimpleNamespace(total=1000 * MB, free=900 * MB)
                patch.setattr(
                    shutil,
                    "disk_usage",
                    lambda _: full if host.instance.is_running() else free,
                )
                with pytest.raises(RestoreError, match="Stopped replaying"):
                    host.server.catch_up(host.running)
            assert not host.instance.is_running()
            host.server.catch_up(host.running)
            archived.sql("INSERT INTO kept VALUES (3)")
            with as_postgres():
                archived.control("stop")
            host.server.catch_up(None)
            host.server.promote(above=1)
            host.server.recover(above=1)
            assert query_value(host.server.folder, "SELECT sum(one) FROM kept") == 6
        finally:
            host.server.remove()
            with as_postgres():
                options = f"-p {archived.port} -k {archived.folder}"
                archived.control("start", "-l", f"{archived.folder}/log", "-o", options)


@pytest.mark.parametrize("needs_scram", [False, True])
def test_matching_md5_hash_is_replaced_only_if_scram_is_needed(needs_scram):
    accounts = {"superuser": {"username": "postgres", "password": "same"}}
    (role,) = configured_roles(accounts, needs_scram=needs_scram)
    secret = "md5" + hashlib.md5(b"samepostgres", usedforsecurity=False).hexdigest()
    assert has_password(role, secret) != needs_scram
