"""A user's file is changed only if its contents are generated, preserved or saved."""

import stat
from pathlib import Path

import pytest

from regnal.bridges.pgbouncer.include_file import write_databases
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.config_paths import base_file, main_file
from regnal.bridges.postgres.pgdata.invalid_settings import comment_out_invalid_settings
from regnal.bridges.postgres.server.config_files import write_configuration
from regnal.bridges.postgres.server.pgdata_repair import prepare_data_directory
from regnal.bridges.postgres.server.pgpass import write_passfile
from regnal.messages.postgres import Upstream
from tests.bridges.postgres.servers import options_for
from tests.servers.postgres import postgres_major

pytestmark = pytest.mark.server

HANDWRITTEN = {
    "postgresql.conf": "work_mem = '7MB'\n",
    "postgresql.auto.conf": "restore_command = 'cp /archive/%f %p'\n",
    "pg_hba.conf": "host all alice all md5\n",
    "pg_ident.conf": "map alice bob\n",
}


@pytest.fixture
def options(sandbox: Path) -> PostgresOptions:
    options = options_for(sandbox, pg_ident=("map a b",))
    options.data_dir.mkdir(mode=0o700)
    base_file(options).touch()
    return options


def write(options: PostgresOptions) -> None:
    write_configuration(
        options,
        "primary",
        None,
        server_version=150000,
        control=None,
        synchronous_standby_names=None,
    )


def upstream(host: str) -> Upstream:
    return Upstream(member="pg2", host=host, port="5432", slot=None, is_leader=True)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@pytest.mark.parametrize("name", HANDWRITTEN)
def test_handwritten_file_is_saved_once(options: PostgresOptions, name: str) -> None:
    (options.data_dir / name).write_text(HANDWRITTEN[name])
    write(options)
    write(options)
    (copy,) = options.data_dir.glob("*.saved-*")
    assert copy.read_text() == HANDWRITTEN[name]
    assert (options.data_dir / name).read_text() != HANDWRITTEN[name]


@pytest.mark.parametrize("name", [*HANDWRITTEN, "postgresql.base.conf"])
def test_unreadable_file_is_not_replaced(options: PostgresOptions, name: str) -> None:
    path = options.data_dir / name
    path.write_text("unknown = 1\n")
    path.chmod(0)
    with pytest.raises(OperationError):
        write(options)
    path.chmod(0o600)
    assert path.read_text() == "unknown = 1\n"


def test_original_files_are_kept_when_a_server_is_taken_over(
    options: PostgresOptions,
) -> None:
    base_file(options).unlink()
    main_file(options).write_text(HANDWRITTEN["postgresql.conf"])
    (options.data_dir / "recovery.conf").write_text("standby_mode = on\n")
    write(options)
    assert base_file(options).read_text() == HANDWRITTEN["postgresql.conf"]
    (copy,) = options.data_dir.glob("recovery.conf.saved-*")
    assert copy.read_text() == "standby_mode = on\n"


def test_unreadable_recovery_conf_stops_the_takeover(options: PostgresOptions) -> None:
    base_file(options).unlink()
    main_file(options).write_text(HANDWRITTEN["postgresql.conf"])
    (options.data_dir / "recovery.conf").touch(mode=0)
    with pytest.raises(OperationError):
        write(options)
    assert mode(options.data_dir / "recovery.conf") == 0
    assert main_file(options).read_text() == HANDWRITTEN["postgresql.conf"]


def test_replaced_file_does_not_become_readable_to_others(sandbox: Path) -> None:
    options = options_for(sandbox, config_dir=sandbox)
    options.data_dir.mkdir()
    (sandbox / "pg_hba.conf").write_text(HANDWRITTEN["pg_hba.conf"])
    (sandbox / "pg_hba.conf").chmod(0o600)
    write(options)
    assert {mode(path) for path in sandbox.glob("pg_hba.conf*")} == {0o600}


def test_only_the_invalid_assignment_is_commented_out(options: PostgresOptions) -> None:
    valid = b"synchronous_commit = remote_apply\r\n# caf\xe9\r\n"
    base_file(options).write_bytes(valid + b"synchronous_commit = typo\n")
    comment_out_invalid_settings(options)
    assert base_file(options).read_bytes().startswith(valid + b"# synchronous_commit")


@pytest.mark.parametrize("fault", ["no binary", "other version"])
def test_nothing_is_commented_out_without_the_matching_binary(
    sandbox: Path, fault: str
) -> None:
    changes = {"bin_dir": sandbox} if fault == "no binary" else {}
    options = options_for(sandbox, **changes)
    options.data_dir.mkdir()
    # The next version may be installed too, and its programs would then be selected.
    (options.data_dir / "PG_VERSION").write_text(f"{postgres_major() + 50}\n")
    base_file(options).write_text("parameter_of_a_newer_version = on\n")
    comment_out_invalid_settings(options)
    assert base_file(options).read_text() == "parameter_of_a_newer_version = on\n"


def test_passfile_keeps_the_lines_of_the_user_and_of_other_members(
    sandbox: Path,
) -> None:
    options = options_for(sandbox)
    neighbor = options_for(sandbox, "pg9", pgpass=options.pgpass)
    own = "# reports\nwarehouse:5432:*:postgres:other"
    options.pgpass.write_text(own)
    write_passfile(options, upstream("old-primary"))
    write_passfile(neighbor, upstream("other-cluster"))
    write_passfile(options, upstream("new-primary"))
    text = options.pgpass.read_text()
    assert text.endswith(f"\n{own}")
    assert text.index("new-primary") < text.index("other-cluster")
    assert "old-primary" not in text


def test_unreadable_passfile_is_not_replaced(options: PostgresOptions) -> None:
    options.pgpass.write_text("warehouse:5432:*:alice:secret\n")
    options.pgpass.chmod(0)
    with pytest.raises(OperationError):
        write_passfile(options, upstream("primary"))
    options.pgpass.chmod(0o600)
    assert options.pgpass.read_text() == "warehouse:5432:*:alice:secret\n"


def test_permissions_that_postgresql_accepts_are_not_changed(
    options: PostgresOptions,
) -> None:
    options.data_dir.chmod(0o750)
    key = options.data_dir / "server.key"  # not in use: ssl is off
    key.touch()
    key.chmod(0o644)
    prepare_data_directory(options)
    assert (mode(options.data_dir), mode(key)) == (0o750, 0o644)


def test_handwritten_pgbouncer_include_file_is_saved(sandbox: Path) -> None:
    path = sandbox / "databases.ini"
    path.write_text("[databases]\nreports = host=warehouse\n")
    write_databases(path, ())
    write_databases(path, ())
    (copy,) = sandbox.glob("*.saved-*")
    assert "warehouse" in copy.read_text()


@pytest.mark.parametrize("permissions", [0o600, 0], ids=["main file", "unreadable"])
def test_pgbouncer_main_file_is_not_replaced(sandbox: Path, permissions: int) -> None:
    path = sandbox / "pgbouncer.ini"
    path.write_text("[pgbouncer]\nlisten_port = 6432\n")
    path.chmod(permissions)
    with pytest.raises(OSError, match=r"pgbouncer\.ini"):
        write_databases(path, ())
    path.chmod(0o600)
    assert "listen_port" in path.read_text()
