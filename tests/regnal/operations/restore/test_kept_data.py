"""Inspecting the old data that a restore has set aside does not change its timeline
(BACK-12).
"""

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.postgres.restore.live_files import LiveFiles
from regnal.bridges.postgres.restore.owner import owner_of, restore_staging_directory
from regnal.bridges.postgres.restore.progress import Reporter
from regnal.bridges.postgres.restore.server import RestoredServer
from regnal.bridges.postgres.restore.side_instance import SideInstance
from regnal.operations.frontend import load_tracker, notify, suggested_command
from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR, initdb
from tests.servers.scratch import SCRATCH

pytestmark = pytest.mark.server


@pytest.fixture
def kept() -> Iterator[Path]:
    with as_postgres():
        root = Path(tempfile.mkdtemp(prefix="regnal-kept-", dir=SCRATCH))
        initdb(root / "kept")
        (root / "data" / "pg_wal").mkdir(parents=True)
    yield root / "kept"
    shutil.rmtree(root)


@pytest.fixture
def server(kept: Path) -> Iterator[RestoredServer]:
    data = kept.with_name("data")
    side_instance = SideInstance(
        restore_staging_directory(data),
        BIN_DIR,
        owner_of(data),
        lambda: None,
        LiveFiles(data),
        Reporter(notify, load_tracker(), suggested_command),
    )
    restored = RestoredServer(side_instance, data, BIN_DIR, "postgres")
    yield restored
    restored.remove()


def test_kept_data_are_promoted_only_when_accepted(
    kept: Path, server: RestoredServer
) -> None:
    server.prepare(is_distributed=False)
    server.use_kept_data(kept, "the kept data")
    server.recover(above=1)
    assert list(kept.glob("pg_wal/*.history")) == []
    server.promote(above=1)
    assert server.prepare_for_swap() == 2
    assert not (kept / "postmaster.opts").exists()
    assert "restore_command" not in (kept / "postgresql.auto.conf").read_text()


@pytest.mark.slow
def test_kept_data_with_a_conflicting_timeline_are_refused(
    kept: Path, server: RestoredServer
) -> None:
    server.prepare(is_distributed=False)
    server.use_kept_data(kept, "the kept data")
    server.recover(above=1)
    server.promote(above=1)
    server.stop()
    assert server.reason_not_to_adopt(kept) is None
    history = kept.with_name("data") / "pg_wal" / "00000002.history"
    history.write_text("1\t0/9000000\tno recovery target specified\n")
    assert "has a timeline 2 that differs" in str(server.reason_not_to_adopt(kept))
