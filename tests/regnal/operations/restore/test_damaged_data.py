"""A restore on a host whose server cannot start (BACK-11, BACK-12)."""

import shutil
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with, member_key
from tests.regnal.operations.backups.archives import archived_by
from tests.regnal.operations.backups.side_instances import ctl_for
from tests.regnal.operations.restore.test_kept_data import kept
from tests.regnal.operations.restore.test_plan import FIRST

__all__ = ["kept"]

pytestmark = [pytest.mark.server, pytest.mark.slow]


@pytest.fixture
def ctl(kept: Path, tmp_path: Path) -> Ctl:
    """regnalctl on the host of an accepted restore, in a cluster without a leader."""
    data = kept.with_name("data")
    shutil.copytree(kept, data, dirs_exist_ok=True)
    record = replace(FIRST, host="n1", kept=kept.name)
    config = {"restore": asdict(record), "backup": {"tool": "pgbackrest"}}
    ctl = Ctl(tmp_path, dcs_with({}, leader=None, config=config))
    ctl.store.put("members/n1", member_key("n1", hlc="1", timeline=1))
    postgresql = {"data_dir": str(data), "bin_dir": str(BIN_DIR)}
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    return ctl


@pytest.mark.parametrize("damaged", ["PG_VERSION", "global/pg_control"])
def test_damaged_data_are_rejected_before_the_cluster_is_stopped(
    kept: Path, ctl: Ctl, damaged: str
) -> None:
    file, before = kept.with_name("data") / damaged, ctl.store.value("config")
    if damaged == "PG_VERSION":
        file.unlink()
    else:
        file.write_bytes(bytes(file.stat().st_size))
    result = ctl("restore", "--latest", "--timeline", "1", "--force")
    assert "is damaged" in result.output
    assert ctl.store.value("config") == before


def test_undo_needs_no_leader_unless_another_member_has_led(ctl: Ctl) -> None:
    result = ctl("restore", "--undo", "--dry-run")
    assert result.exit_code == 0, result.output
    assert "STOPS NOW, because it has no leader" in result.output

    ctl.store.put("members/n2", member_key("n2", hlc="1", timeline=2))
    assert "another member has been the leader" in ctl("restore", "--undo").output


def test_latest_uses_the_archive_if_pg_wal_was_emptied(tmp_path: Path) -> None:
    with archived_by("commands") as archived:
        ctl, data = ctl_for(archived, tmp_path), archived.folder / "data"
        with as_postgres():
            archived.control("stop")
        for segment in data.glob("pg_wal/0*"):
            segment.unlink()
        try:
            result = ctl("restore", "--latest", "--timeline", "1", "--force")
        finally:
            ctl("restore", "--undo")
        assert result.exit_code == 0, result.output
        assert "may be missing" in result.output
