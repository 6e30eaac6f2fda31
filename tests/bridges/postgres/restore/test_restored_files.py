"""Checks and changes applied to a restored data directory before startup (BACK-02)."""

from pathlib import Path

import pytest

from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.restored_files import (
    make_self_contained,
    reject_external_links,
)
from regnal.bridges.postgres.restore.side_configuration import side_configuration


@pytest.fixture
def data(tmp_path: Path) -> Path:
    data = tmp_path / "before" / "data"
    (data / "pg_tblspc").mkdir(parents=True)
    (data / "PG_VERSION").write_text("15\n")
    return data


@pytest.mark.parametrize("name", ["pg_wal", "pg_tblspc/16387"])
def test_copy_with_symlink_into_the_running_cluster_is_not_started(
    data: Path, name: str
) -> None:
    reject_external_links(data, data.parent)
    (data / name).symlink_to(data.parent / "tablespaces")
    reject_external_links(data, data.parent)
    (data / name).unlink()
    (data / name).symlink_to(data.parent.parent / "live")
    with pytest.raises(RestoreError, match="nothing is started"):
        reject_external_links(data, data.parent)


def test_external_configuration_is_assembled_from_backup_files(
    data: Path, tmp_path: Path
) -> None:
    live = tmp_path / "etc" / "postgresql.conf"
    (live.parent / "conf.d").mkdir(parents=True)
    (data / "postgresql.conf.backup").write_text("include 'postgresql.base.conf'")
    (data / "postgresql.base.conf.backup").write_text(
        "work_mem = 1MB\ninclude_dir = 'conf.d'  # site\ninclude 'gone.conf'"
    )
    assert side_configuration(data, live).splitlines() == [
        "work_mem = 1MB",
        f"include_dir '{live.parent}/conf.d'",
    ]
    assert not (data / "postgresql.conf").exists()


def test_missing_configuration_is_empty(data: Path, tmp_path: Path) -> None:
    assert side_configuration(data, tmp_path / "postgresql.conf") == ""


@pytest.mark.parametrize("name", ["base/5", "postgresql.auto.conf", "pg_xact"])
def test_writable_path_linking_outside_is_rejected(data: Path, name: str) -> None:
    (data / "base").mkdir()
    (data / "server.key").symlink_to(data.parent.parent / "key")
    reject_external_links(data, data.parent)
    (data / name).symlink_to(data.parent.parent / "live")
    with pytest.raises(RestoreError, match="nothing is started"):
        reject_external_links(data, data.parent)


def test_hard_link_to_the_backup_is_rejected(data: Path) -> None:
    (data.parent.parent / "in-backup").hardlink_to(data / "PG_VERSION")
    with pytest.raises(RestoreError, match="hard link"):
        reject_external_links(data, data.parent)


def test_tablespace_map_cannot_restore_the_original_location(data: Path) -> None:
    link, relocated = data / "pg_tblspc" / "16385", data.parent / "tablespaces"
    line = f"16385 {data.parent.parent / 'live'}\n"
    link.symlink_to(relocated)
    (data / "tablespace_map").write_text(line)
    make_self_contained(data, data.parent)
    assert link.readlink() == relocated
    assert not (data / "tablespace_map").exists()

    link.unlink()
    (data / "tablespace_map").write_text(line)
    with pytest.raises(RestoreError, match="nothing is started"):
        make_self_contained(data, data.parent)
