"""The files of an upgrade: the bundle, the swap and the removal of leftovers."""

import itertools
import os
from pathlib import Path

import pytest

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.process.versions import versioned_bin_dir
from regnal.bridges.postgres.upgrade import swap
from regnal.bridges.postgres.upgrade.bundle import (
    CONTENT,
    MANIFEST,
    Manifest,
    build_from_bundle,
    write_bundle,
)
from regnal.bridges.postgres.upgrade.workspace import (
    Workspace,
    create_stage,
    delete_replaced,
    discard_staged,
)
from regnal.messages.postgres import ControlData

OLD_SEGMENT, NEW_SEGMENT = "000000010000000000000003", "000000020000000000000005"
OWN_FILES = {"postgresql.conf": "mine", "server.key": "secret", "log/today": "text"}
CONTROL = ControlData(
    system_identifier="1",
    state="shut down",
    timeline=1,
    checkpoint_lsn=40,
    redo_lsn=40,
    wal_log_hints=True,
    checksums=False,
)


@pytest.fixture(autouse=True)
def no_timer(monkeypatch):
    monkeypatch.setattr(swap, "_delete_replaced_later", lambda workspace: None)


def write(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def read(directory):
    found = {}
    for folder, _, names in os.walk(directory, followlinks=True):
        for name in names:
            path = Path(folder, name)
            found[str(path.relative_to(directory))] = path.read_text()
    return found


def old_cluster(root, **tables):
    """Create old data with a linked pg_wal and a tablespace."""
    data = root / "data"
    write(root / "wal", {OLD_SEGMENT: "old WAL"})
    write(
        root / "space",
        {"PG_15_202209061/5/300": "far rows", "PG_14_202209061/5/1": "another cluster"},
    )
    catalogs = {"PG_VERSION": "15\n", "global/pg_control": "old", "base/5/1259": "old"}
    write(data, {**catalogs, **OWN_FILES, "base/5/100": "rows", **tables})
    (data / "pg_wal").symlink_to(root / "wal")
    (data / "pg_tblspc").mkdir()
    (data / "pg_tblspc/77").symlink_to(root / "space")
    return Workspace(data)


def run_pg_upgrade(workspace, *links):
    """Imitate pg_upgrade, which may give relations and tablespaces other numbers."""
    data, new = workspace.data_dir, workspace.new
    catalogs = {"PG_VERSION": "18\n", "global/pg_control": "new", "base/6/1259": "new"}
    write(
        new,
        {**catalogs, f"pg_wal/{NEW_SEGMENT}": "new WAL", "postgresql.conf": "initdb"},
    )
    (new / "pg_tblspc").mkdir()
    (new / "pg_tblspc/88").symlink_to((data / "pg_tblspc/77").resolve())
    (new / "pg_tblspc/88/PG_18_202209061/6").mkdir(parents=True)
    far = ("pg_tblspc/88/PG_18_202209061/6/301", "pg_tblspc/77/PG_15_202209061/5/300")
    for name, old in (("base/6/101", "base/5/100"), far, *links):
        (new / name).hardlink_to(data / old)
    workspace.complete_marker.touch()


UPGRADED = {
    **OWN_FILES,
    "PG_VERSION": "18\n",
    "global/pg_control": "new",
    "base/6/1259": "new",
    "base/6/101": "rows",
    f"pg_wal/{NEW_SEGMENT}": "new WAL",
    "pg_tblspc/88/PG_18_202209061/6/301": "far rows",
    "pg_tblspc/88/PG_14_202209061/5/1": "another cluster",
}


class Crash(BaseException):
    pass


def test_swap_is_resumed_after_a_crash_at_any_rename(tmp_path, monkeypatch):
    """UPG-04."""
    rename = Path.rename
    for limit in itertools.count():
        workspace = old_cluster(tmp_path / str(limit))
        run_pg_upgrade(workspace)
        calls = itertools.count()

        def crashing(path, target, calls=calls, limit=limit):
            if next(calls) == limit:
                raise Crash
            return rename(path, target)

        with monkeypatch.context() as patch:
            patch.setattr(Path, "rename", crashing)
            try:
                swap.install_staged(workspace)
                break
            except Crash:
                found = read(workspace.data_dir)
        # A directory that looks valid is entirely of one version.
        if "global/pg_control" in found:
            is_new = found["global/pg_control"] == "new"
            assert found["PG_VERSION"] == ("18\n" if is_new else "15\n")
            assert f"pg_wal/{NEW_SEGMENT if is_new else OLD_SEGMENT}" in found
        swap.recover_from_interrupted_upgrade(workspace.data_dir)
        delete_replaced(workspace)
        assert read(workspace.data_dir) == UPGRADED
    assert limit > 8


def test_interrupted_pg_upgrade_is_discarded_and_the_old_data_enabled(tmp_path):
    """UPG-03."""
    workspace = old_cluster(tmp_path)
    before = read(workspace.data_dir)
    run_pg_upgrade(workspace)
    workspace.complete_marker.unlink()
    control = workspace.data_dir / "global/pg_control"
    control.rename(control.with_name("pg_control.old"))
    swap.recover_from_interrupted_upgrade(workspace.data_dir)
    assert read(workspace.data_dir) == before


def test_complete_data_are_kept_until_the_old_data_are_started(tmp_path):
    """UPG-02: at daemon start, it is unknown whether the upgrade was committed."""
    workspace = old_cluster(tmp_path)
    before = read(workspace.data_dir)
    run_pg_upgrade(workspace)
    swap.recover_from_interrupted_upgrade(workspace.data_dir)
    assert read(workspace.new)["base/6/101"] == "rows"
    discard_staged(workspace)
    assert read(workspace.data_dir) == before


def build_standby(primary, standby, damage=lambda content: content):
    write_bundle(primary, CONTROL, "2")
    manifest = Manifest.model_validate_json((primary.bundle / MANIFEST).read_text())
    content = damage((primary.bundle / CONTENT).read_bytes())
    assert b"rows" not in content
    standby.create(standby.stage)
    build_from_bundle(
        standby, manifest, 18, lambda at, size: content[at : at + min(size, 5)]
    )


def test_standby_keeps_a_tablespace_location_that_is_a_link(tmp_path):
    primary, standby = (old_cluster(tmp_path / name) for name in ("primary", "standby"))
    run_pg_upgrade(primary)
    (link,) = standby.data_dir.glob("pg_tblspc/*")
    location = tmp_path / "location"
    location.symlink_to(link.resolve())
    link.unlink()
    link.symlink_to(location)
    build_standby(primary, standby)
    assert [one.readlink() for one in standby.new.glob("pg_tblspc/*")] == [location]


def test_standby_links_its_own_forks_and_segments(tmp_path):
    """UPG-05. It has no rows of the unlogged table 200."""
    primary = old_cluster(
        tmp_path / "primary", **{"base/5/200": "rows", "base/5/200_init": ""}
    )
    run_pg_upgrade(primary, ("base/6/201", "base/5/200"))
    write(primary.new, {"pg_wal/archive_status/00000002.history.ready": ""})
    own = {"base/5/100.1": "more", "base/5/100_vm": "map", "base/5/1000": "dropped"}
    standby = old_cluster(tmp_path / "standby", **own, **{"base/5/200_init": ""})
    build_standby(primary, standby)
    assert (standby.new / "base/6/101").samefile(standby.data_dir / "base/5/100")
    swap.install_staged(standby)
    delete_replaced(standby)
    forks = {"base/6/101.1": "more", "base/6/101_vm": "map"}
    assert read(standby.data_dir) == UPGRADED | forks


@pytest.mark.parametrize("fault", ["is missing", "is damaged", "is incomplete"])
def test_standby_keeps_its_data_if_they_cannot_be_upgraded(tmp_path, fault):
    """UPG-06."""
    primary, standby = (
        old_cluster(tmp_path / "primary"),
        old_cluster(tmp_path / "standby"),
    )
    run_pg_upgrade(primary)
    if fault == "is missing":
        (standby.data_dir / "base/5/100").unlink()
    damages = {"is damaged": bytes.upper, "is incomplete": lambda content: content[:-1]}
    before = read(standby.data_dir)
    with pytest.raises(OperationError, match=fault):
        build_standby(primary, standby, damages.get(fault, bytes))
    discard_staged(standby)
    assert read(standby.data_dir) == before


@pytest.mark.parametrize(
    ("configured", "expected"),
    [
        ("postgresql/15/bin", "postgresql/18/bin"),
        ("pgsql-15/bin", "pgsql-18/bin"),
        ("postgresql/18/bin", "postgresql/18/bin"),
        ("node15/pgsql/bin", "node15/pgsql/bin"),
        ("other/15/bin", "other/15/bin"),
    ],
)
def test_programs_are_found_by_the_version_of_the_data(tmp_path, configured, expected):
    for directory in ("postgresql/18/bin", "pgsql-18/bin", "node18/pgsql/bin"):
        write(tmp_path / directory, {"pg_controldata": ""})
        (tmp_path / directory / "pg_controldata").chmod(0o755)
    assert versioned_bin_dir(tmp_path / configured, 18) == tmp_path / expected


@pytest.mark.parametrize(
    ("location", "is_rejected"),
    [
        ("data/base/nested", True),
        ("space/PG_15_202209061/nested", True),
        ("data/spaces/a", False),
    ],
)
def test_location_inside_a_replaced_directory_is_rejected(
    tmp_path, location, is_rejected
):
    data = old_cluster(tmp_path).data_dir
    assert not list(swap.find_nested_locations(data, [tmp_path, data]))
    assert (
        bool(list(swap.find_nested_locations(data, [tmp_path / location])))
        == is_rejected
    )
    (tmp_path / location).mkdir(parents=True)
    (data / "pg_tblspc/78").symlink_to(tmp_path / location)
    assert bool(list(swap.find_nested_locations(data, []))) == is_rejected


def test_copies_in_a_tablespace_location_survive_the_upgrade(tmp_path):
    workspace = old_cluster(tmp_path)
    names = ("PG_15_202209061.bak/5/300", "PG_15_202209061.tar", "PG_15_20261229/5/300")
    copies = dict.fromkeys(names, "copy")
    write(tmp_path / "space", copies)
    run_pg_upgrade(workspace)
    swap.install_staged(workspace)
    delete_replaced(workspace)
    assert copies.items() <= read(tmp_path / "space").items()
    assert not (tmp_path / "space/PG_15_202209061").exists()


def test_tablespace_of_another_cluster_prevents_the_upgrade(tmp_path):
    workspace = old_cluster(tmp_path)
    write(tmp_path / "space", {"PG_18_202506291/5/1": "another cluster"})
    before = read(tmp_path / "space")
    with pytest.raises(OperationError, match="space/PG_18_202506291 exists"):
        create_stage(workspace, 18)
    discard_staged(workspace)
    assert read(tmp_path / "space") == before
