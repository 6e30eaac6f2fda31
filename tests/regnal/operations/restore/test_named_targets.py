"""A mistyped `name:` or `xid:` target is refused while the cluster still runs (BACK-12)."""

import struct
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.operations.restore.named_targets import contains_restore_point
from regnal.operations.restore.state import read_record
from tests.bridges.backups.test_wal_filter import BODY, FIRST_BODY, segment
from tests.examples import slow_after
from tests.regnal.operations.backups.archives import ArchivedServer, archived_by
from tests.regnal.operations.backups.side_instances import ctl_for


@pytest.mark.parametrize("offset", [24, FIRST_BODY - 16, BODY - 16, BODY - 8, BODY])
def test_restore_point_is_found_across_pages_and_segments(offset: int) -> None:
    records = bytes(offset) + b"\xff\x48" + struct.pack("=q64s", 1, b"before_v2")
    segments = [
        ("000000020000000000000002", segment(b"another history")),
        ("000000010000000000000002", segment(records[BODY:])),
        ("000000010000000000000001", segment(records)),
    ]
    assert contains_restore_point(segments, "before_v2")
    for other in ("before", "v2", "before.v2", "Before_v2"):
        assert not contains_restore_point(segments, other)


@pytest.fixture(scope="module", params=slow_after(["pgbackrest", "barman"], 1))
def archived(request: pytest.FixtureRequest) -> Iterator[ArchivedServer]:
    with archived_by(request.param) as server:
        server.sql("SELECT pg_create_restore_point('archived')")
        server.archive_all()
        if request.param == "barman":
            config = server.section["config_file"]
            server.run("barman", "--config", config, "archive-wal", "main")
        server.sql("SELECT pg_create_restore_point('local')")
        server.sql("UPDATE kept SET one = 2")
        yield server


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.parametrize("target", ["name:archive", "xid:999999"])
def test_unknown_target_does_not_stop_the_cluster(
    archived: ArchivedServer, tmp_path: Path, target: str
) -> None:
    ctl = ctl_for(archived, tmp_path)
    result = ctl("restore", "--to", target)
    assert result.exit_code == 1
    assert "Nothing was changed" in result.output
    assert "Begin?" not in result.output
    assert read_record(ctl.store.read(0.0, consistent=True)) is None


@pytest.mark.slow
@pytest.mark.server
def test_existing_targets_pass(archived: ArchivedServer, tmp_path: Path) -> None:
    xid = archived.sql("SELECT txid_current()")
    for target in ("name:archived", "name:local", f"xid:{xid}"):
        result = ctl_for(archived, tmp_path)("restore", "--to", target, "--dry-run")
        assert result.exit_code == 0, result.output
        assert "WARNING" not in result.output


@pytest.mark.slow
@pytest.mark.server
def test_unreadable_archive_does_not_prove_a_name_wrong(
    archived: ArchivedServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for tool in ("pgbackrest.PgBackRest", "barman.Barman"):
        method = f"regnal.bridges.backups.{tool}.restore_command"
        monkeypatch.setattr(method, lambda *_: "false")
    result = ctl_for(archived, tmp_path)("restore", "--to", "name:x", "--dry-run")
    assert result.exit_code == 0, result.output
    assert "could not check the name" in result.output
