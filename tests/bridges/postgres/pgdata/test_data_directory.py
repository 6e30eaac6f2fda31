"""Tests for inspecting, removing and moving aside the data directory."""

import dataclasses
import shutil
import stat
import struct
from collections.abc import Callable
from pathlib import Path

import pytest

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata import data_directory
from regnal.bridges.postgres.pgdata.data_directory import (
    examine,
    move_aside,
    prepare_for_clone,
    remove,
    system_identifier,
)
from regnal.bridges.postgres.pgdata.wal_headers import (
    FIRST_PAGE,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import options_for

IDENTIFIER = 7301234567890123456


@pytest.fixture
def options(tmp_path: Path) -> PostgresOptions:
    return options_for(tmp_path)


def names_in(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir())


def create_fake_data(options: PostgresOptions, identifier: int = IDENTIFIER) -> Path:
    """Create a minimal fake data directory."""
    data_dir = options.data_dir
    (data_dir / "global").mkdir(parents=True)
    (data_dir / "pg_wal").mkdir()
    (data_dir / "pg_tblspc").mkdir()
    (data_dir / "PG_VERSION").write_text("15\n")
    content = struct.pack("=Q", identifier) + bytes(100)
    (data_dir / "global" / "pg_control").write_bytes(content)
    return data_dir


def link_external_directories(
    options: PostgresOptions, elsewhere: Path
) -> tuple[Path, Path]:
    """Link the WAL and a tablespace to external directories, and return those."""
    wal, space = elsewhere / "wal", elsewhere / "space"
    (wal / "archive_status").mkdir(parents=True)
    (wal / "000000010000000000000001").touch()
    (space / "PG_15_202209061" / "5").mkdir(parents=True)
    (options.data_dir / "pg_wal").rmdir()
    (options.data_dir / "pg_wal").symlink_to(wal)
    (options.data_dir / "pg_tblspc" / "16385").symlink_to(space)
    return wal, space


def test_missing_and_empty_directories_are_detected(options: PostgresOptions) -> None:
    """BOOT-21: dotfiles and lost+found are ignored."""
    assert examine(options) == "missing"
    options.data_dir.mkdir()
    (options.data_dir / ".snapshot").mkdir()
    (options.data_dir / "lost+found").mkdir()
    assert examine(options) == "empty"


def test_a_directory_with_an_identifier_is_valid(options: PostgresOptions) -> None:
    create_fake_data(options)
    assert examine(options) == "valid"
    assert system_identifier(options) == str(IDENTIFIER)


@pytest.mark.parametrize("identifier", [0, 12345])
def test_short_system_identifier_is_invalid(
    options: PostgresOptions, identifier: int
) -> None:
    create_fake_data(options, identifier)
    assert examine(options) == "invalid"


def test_directory_with_only_other_files_is_invalid(
    options: PostgresOptions, tmp_path: Path
) -> None:
    options.data_dir.mkdir()
    (options.data_dir / "something").touch()
    assert examine(options) == "invalid"
    below = dataclasses.replace(
        options, data_dir=options.data_dir / "something" / "below"
    )
    assert examine(below) == "invalid"


def test_directory_is_not_listed_if_pg_control_exists(
    options: PostgresOptions, monkeypatch: pytest.MonkeyPatch
) -> None:
    """BOOT-21: listing can block for minutes."""
    create_fake_data(options)
    monkeypatch.setattr(Path, "iterdir", lambda _: pytest.fail("it was listed"))
    assert examine(options) == "valid"


@pytest.mark.server
def test_unreadable_data_directory_is_detected(sandbox: Path) -> None:
    """P-ELEC-21: a read error proves neither presence nor absence."""
    options = options_for(sandbox)
    data_dir = create_fake_data(options)
    (data_dir / "global" / "pg_control").chmod(0)
    assert examine(options) == "unreadable"
    (data_dir / "global" / "pg_control").chmod(0o600)


def test_everything_is_removed_but_the_directories_themselves(
    options: PostgresOptions, tmp_path: Path
) -> None:
    """BOOT-32, PG-29: they may be mount points."""
    create_fake_data(options)
    wal, space = link_external_directories(options, tmp_path / "elsewhere")
    (wal / "lost+found").mkdir()

    remove(options)

    assert examine(options) == "empty"
    assert names_in(options.data_dir) == []
    assert names_in(wal) == ["lost+found"]
    assert names_in(space) == []


@pytest.mark.parametrize("name", [".old", ".old/data"])
def test_data_set_aside_under_a_hidden_name_prevents_a_clone(
    options: PostgresOptions, name: str
) -> None:
    create_fake_data(dataclasses.replace(options, data_dir=options.data_dir / name))
    with pytest.raises(OperationError, match="move that directory"):
        data_directory.refuse_if_above_a_cluster(options)


@pytest.mark.parametrize("name", [".failed", ".snapshot/hourly", ".regnal/old"])
def test_failed_bootstrap_or_snapshot_does_not_prevent_a_clone(
    options: PostgresOptions, name: str
) -> None:
    create_fake_data(dataclasses.replace(options, data_dir=options.data_dir / name))
    data_directory.refuse_if_above_a_cluster(options)


def test_removing_a_missing_directory_does_nothing(options: PostgresOptions) -> None:
    remove(options)
    move_aside(options)
    assert examine(options) == "missing"


def test_a_data_directory_behind_a_link_is_emptied(
    options: PostgresOptions, tmp_path: Path
) -> None:
    real = tmp_path / "real"
    create_fake_data(dataclasses.replace(options, data_dir=real))
    options.data_dir.symlink_to(real)

    remove(options)

    assert options.data_dir.is_symlink()
    assert names_in(real) == []


def test_a_failed_directory_is_moved_aside_with_all_that_belongs_to_it(
    options: PostgresOptions, tmp_path: Path
) -> None:
    """BOOT-20, P-CFG-27: an older failed directory is replaced."""
    create_fake_data(options)
    wal, space = link_external_directories(options, tmp_path / "elsewhere")
    (tmp_path / "pg1.failed").mkdir()
    (tmp_path / "pg1.failed" / "older").touch()

    move_aside(dataclasses.replace(options, data_dir=Path(f"{options.data_dir}/")))

    assert examine(options) == "missing"
    failed = tmp_path / "pg1.failed"
    assert not (failed / "older").exists()
    assert (failed / "global" / "pg_control").exists()
    moved_wal, moved_space = Path(f"{wal}.failed"), Path(f"{space}.failed")
    assert (failed / "pg_wal").readlink() == moved_wal
    assert (failed / "pg_tblspc" / "16385").readlink() == moved_space
    assert (moved_wal / "000000010000000000000001").exists()
    assert (moved_space / "PG_15_202209061" / "5").exists()
    # The original directories are empty for the next attempt.
    assert names_in(wal) == []
    assert names_in(space) == []


def test_linked_data_directory_is_moved_aside_at_its_target(
    options: PostgresOptions, tmp_path: Path
) -> None:
    """BOOT-20: a new directory can then be created behind the same link."""
    real = tmp_path / "real"
    create_fake_data(dataclasses.replace(options, data_dir=real))
    real.chmod(0o700)
    options.data_dir.symlink_to(real)

    move_aside(options)

    assert examine(options) == "empty"
    assert stat.S_IMODE(real.stat().st_mode) == 0o700
    assert (tmp_path / "real.failed" / "global" / "pg_control").exists()


def test_hidden_files_survive_repeated_failed_bootstraps(
    options: PostgresOptions,
) -> None:
    (create_fake_data(options) / ".ssh").mkdir()
    move_aside(options)
    create_fake_data(options)
    move_aside(options)
    assert names_in(options.data_dir) == [".failed", ".ssh"]


def test_failed_bootstrap_on_a_volume_is_moved_into_a_subdirectory(
    options: PostgresOptions,
) -> None:
    data_dir = create_fake_data(options)
    (data_dir / "lost+found").mkdir()

    move_aside(options)

    assert examine(options) == "empty"
    assert names_in(data_dir) == [".failed", "lost+found"]
    assert (data_dir / ".failed" / "global" / "pg_control").exists()


@pytest.mark.parametrize("action", [remove, move_aside])
def test_directories_of_another_cluster_are_kept(
    options: PostgresOptions, tmp_path: Path, action: Callable[[PostgresOptions], None]
) -> None:
    """A restored backup has the links of the cluster from which it was taken."""
    other = dataclasses.replace(options, data_dir=tmp_path / "other")
    create_fake_data(other, IDENTIFIER + 1)
    wal, space = link_external_directories(other, tmp_path / "elsewhere")
    shutil.copytree(other.data_dir, options.data_dir, symlinks=True)
    (options.data_dir / "global" / "pg_control").write_bytes(
        struct.pack("=Q", IDENTIFIER)
    )

    action(options)

    assert examine(options) in ("missing", "empty")
    assert (wal / "000000010000000000000001").exists()
    assert (space / "PG_15_202209061" / "5").exists()


@pytest.mark.parametrize("action", [remove, move_aside])
def test_files_that_no_link_accounts_for_are_kept(
    options: PostgresOptions, tmp_path: Path, action: Callable[[PostgresOptions], None]
) -> None:
    """A WAL archive in a tablespace location, and a tablespace in the WAL directory."""
    create_fake_data(options)
    wal, space = link_external_directories(options, tmp_path / "elsewhere")
    others = space / "000000010000000000000009", wal / "PG_15_202209061"
    for path in others:
        path.touch()

    action(options)

    assert examine(options) in ("missing", "empty")
    assert all(path.exists() for path in others)


def test_directory_with_both_the_wal_and_a_tablespace_is_emptied(
    options: PostgresOptions, tmp_path: Path
) -> None:
    data_dir = create_fake_data(options)
    wal, _ = link_external_directories(options, tmp_path / "elsewhere")
    (wal / "PG_15_202209061").mkdir()
    (data_dir / "pg_tblspc" / "99999").symlink_to(wal)

    remove(options)

    assert names_in(wal) == []


def test_wal_with_another_system_identifier_is_kept(
    options: PostgresOptions, tmp_path: Path
) -> None:
    create_fake_data(options)
    segment = (
        link_external_directories(options, tmp_path / "elsewhere")[0]
        / "000000010000000000000001"
    )
    segment.write_bytes(FIRST_PAGE.pack(0, 0, 1, 0, 0, IDENTIFIER + 1, 1 << 24, 8192))

    remove(options)

    assert segment.exists()


def test_nothing_is_deleted_if_a_volume_is_mounted_inside(
    options: PostgresOptions, monkeypatch: pytest.MonkeyPatch
) -> None:
    backups = create_fake_data(options) / "backups"
    (backups / "monday").mkdir(parents=True)
    monkeypatch.setattr(data_directory, "mount_points", lambda: {backups.resolve()})

    with pytest.raises(OperationError, match="is a mount point"):
        remove(options)

    assert examine(options) == "valid"
    assert names_in(backups) == ["monday"]


def test_only_cluster_files_are_deleted_in_linked_directories(
    options: PostgresOptions, tmp_path: Path
) -> None:
    create_fake_data(options)
    wal, space = link_external_directories(options, tmp_path / "elsewhere")
    (space / "PG_13_202007201").mkdir()
    (wal / "dump.sql").touch()

    remove(options)

    assert names_in(space) == ["PG_13_202007201"]
    assert names_in(wal) == ["dump.sql"]


@pytest.mark.parametrize(
    ("before", "after"), [(None, 0o700), (0o755, 0o700), (0o750, 0o750), (0o700, 0o700)]
)
def test_a_directory_is_made_private(
    options: PostgresOptions, before: int | None, after: int
) -> None:
    if before is not None:
        options.data_dir.mkdir()
        options.data_dir.chmod(before)
    prepare_for_clone(options)
    assert stat.S_IMODE(options.data_dir.stat().st_mode) == after


@pytest.mark.server
def test_data_of_a_running_server_is_never_removed(primary: MemberHarness) -> None:
    """Covers safety invariant 7, also if `postmaster.pid` was removed."""

    def assert_refused():
        for action in (data_directory.remove, data_directory.move_aside):
            with pytest.raises(OperationError, match="is running in"):
                action(primary.options)

    assert_refused()
    pid_file = primary.options.data_dir / "postmaster.pid"
    hidden = pid_file.rename(pid_file.with_suffix(".hidden"))
    try:
        assert_refused()
    finally:
        hidden.rename(pid_file)
    assert primary.observe().is_primary
