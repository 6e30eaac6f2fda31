"""--accept, --undo and --remove change no directory without evidence (BACK-02, BACK-12)."""

from contextlib import ExitStack
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from regnal.bridges.postgres.pgdata.kept_data import WORKSPACE
from regnal.bridges.postgres.restore.lock_file import lock_directory
from regnal.bridges.postgres.restore.side_instance import MARKER_FILE, VOLUME_LINKS
from regnal.operations.restore.state import read_record
from tests.bridges.postgres.servers import BIN_DIR
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.regnal.operations.restore.test_plan import FIRST

pytestmark = pytest.mark.server


def run_rejected_restore(
    root: Path, step: str, *arguments: str, data: str = "main"
) -> str:
    """Run `restore`, check that it fails and changes nothing, and return its output."""
    record = replace(FIRST, host="n1", kept="main.before-1", step=step)  # type: ignore[arg-type]
    config = {"restore": asdict(record)}
    ctl = Ctl(root, dcs_with({"n1": None}, config=config, n1={"hlc": "1"}))
    postgresql = {"data_dir": str(root / data), "bin_dir": str(BIN_DIR)}
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    before = {path: path.lstat().st_ino for path in root.rglob("*")}
    result = ctl("restore", *arguments)
    assert {path: path.lstat().st_ino for path in root.rglob("*")} == before
    assert read_record(ctl.store.read(0.0, consistent=True)) == record
    assert result.exit_code == 1
    return result.output


def restore_directory(folder: Path) -> Path:
    (folder / "data").mkdir(parents=True)
    (folder / MARKER_FILE).touch()
    return folder


def test_accept_requires_a_finished_recovery(tmp_path: Path) -> None:
    (tmp_path / "main").mkdir()
    restore_directory(tmp_path / "main.restored")
    assert "not restored yet" in run_rejected_restore(tmp_path, "restoring", "--accept")


def test_accept_requires_the_restored_data(tmp_path: Path) -> None:
    (tmp_path / "main").mkdir()
    assert "restored data are missing" in run_rejected_restore(
        tmp_path, "looking", "--accept"
    )


def test_undo_does_not_delete_the_only_copy(tmp_path: Path) -> None:
    restore_directory(tmp_path / "main.restored")
    assert "is not deleted" in run_rejected_restore(tmp_path, "accepting", "--undo")


def test_remove_spares_a_restore_in_progress(tmp_path: Path) -> None:
    (tmp_path / "main").mkdir()
    folder = restore_directory(tmp_path / "main.restored")
    assert "in progress" in run_rejected_restore(
        tmp_path, "looking", "--remove", str(folder)
    )


def test_remove_spares_a_directory_that_the_cluster_uses(tmp_path: Path) -> None:
    folder = restore_directory(tmp_path / "side")
    output = run_rejected_restore(
        tmp_path, "accepted", "--remove", str(folder), data="side/data"
    )
    assert "belongs to the cluster" in output


def test_remove_spares_a_staged_tablespace_that_the_cluster_uses(
    tmp_path: Path,
) -> None:
    folder = restore_directory(tmp_path / "main.restored")
    staged = tmp_path / "space" / WORKSPACE / folder.name
    staged.mkdir(parents=True)
    for link in (folder / VOLUME_LINKS / "1", tmp_path / "main" / "pg_tblspc" / "1"):
        link.parent.mkdir(parents=True)
        link.symlink_to(staged)
    output = run_rejected_restore(tmp_path, "accepted", "--remove", str(folder))
    assert "belongs to the cluster" in output


def test_remove_spares_a_directory_without_the_mark(tmp_path: Path) -> None:
    for name in ("main", "other"):
        (tmp_path / name).mkdir()
    output = run_rejected_restore(
        tmp_path, "accepted", "--remove", str(tmp_path / "other")
    )
    assert "Nothing was removed" in output


@pytest.mark.parametrize("mode", ["--latest", "--accept", "--undo"])
def test_restores_on_one_host_exclude_each_other(tmp_path: Path, mode: str) -> None:
    (tmp_path / "main").mkdir()
    folder = restore_directory(tmp_path / "main.restored")
    with ExitStack() as stack:
        lock_directory(folder, stack, "")
        output = run_rejected_restore(tmp_path, "looking", mode)
    assert "Another `regnalctl restore`" in output


@pytest.mark.parametrize("name", ["main.restored", "main.verify"])
def test_remove_spares_a_directory_that_another_command_uses(
    tmp_path: Path, name: str
) -> None:
    (tmp_path / "main").mkdir()
    folder = restore_directory(tmp_path / name)
    with ExitStack() as stack:
        lock_directory(folder, stack, "")
        output = run_rejected_restore(tmp_path, "accepted", "--remove", str(folder))
    assert "Another `regnalctl restore`" in output


@pytest.mark.parametrize(("restored_on", "leader"), [("n2", "n1"), ("n1", "n2")])
def test_accept_on_the_wrong_host_is_not_taken_for_an_earlier_restore(
    tmp_path: Path, restored_on: str, leader: str
) -> None:
    (tmp_path / "main").mkdir()
    config = {"restore": asdict(replace(FIRST, host=restored_on))}
    ctl = Ctl(
        tmp_path, dcs_with({"n1": None, "n2": None}, leader=leader, config=config)
    )
    postgresql = {"data_dir": str(tmp_path / "main"), "bin_dir": str(BIN_DIR)}
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    result = ctl("restore", "--accept")
    assert result.exit_code == 1
    assert "This host has no restored data to accept" in result.output


@pytest.mark.parametrize("mode", ["--latest", "--accept", "--undo"])
def test_data_of_another_cluster_are_not_used(tmp_path: Path, mode: str) -> None:
    (tmp_path / "main").mkdir()
    restore_directory(tmp_path / "main.restored")
    output = run_rejected_restore(tmp_path, "looking", "staging", mode)
    assert "belongs to the cluster demo" in output


def test_empty_directory_of_a_killed_restore_does_not_block_undo(
    tmp_path: Path,
) -> None:
    for name in ("main", "main.restored"):
        (tmp_path / name).mkdir()
    record = replace(FIRST, host="n1", kept="main.before-1", step="restoring")
    ctl = Ctl(tmp_path, dcs_with({"n1": None}, config={"restore": asdict(record)}))
    postgresql = {"data_dir": str(tmp_path / "main"), "bin_dir": str(BIN_DIR)}
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    assert "Canceled the restore" in ctl("restore", "--undo").output
