"""`regnal wale-restore` chooses between the WAL-E archive and another method
(REPL-11..13).

`envdir` and `wal-e` are fake scripts; the source member is a real server.
"""

import os
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from regnal.cli.scripts import wale_restore
from regnal.cli.scripts.wale_restore import parse_backup_list, wale_restore_command
from tests.bridges.postgres.conftest import sandbox, template  # noqa: F401
from tests.regnal.cli.test_generate import dsn_of, server  # noqa: F401
from tests.servers.ports import free_port

COLUMNS = (
    "name\tlast_modified\texpanded_size_bytes\twal_segment_backup_start\t"
    "wal_segment_offset_backup_start\twal_segment_backup_stop\t"
    "wal_segment_offset_backup_stop\n"
)
GIGABYTE = 1 << 30

WAL_E = """\
#!/bin/sh
echo "$*" >> {folder}/calls
case "$*" in
*backup-list*) cat {folder}/list ;;
*backup-fetch*) mkdir -p {folder}/data; ln -s /nowhere {folder}/data/pg_wal; exit {status} ;;
esac
"""


def backup_list(segment: str, size: int = GIGABYTE) -> str:
    return (
        f"{COLUMNS}base_{segment}_00000040\t2026-12-22 10:13:25.000Z\t{size}\t"
        f"{segment}\t00000040\t{segment}\t00000240\n"
    )


class FakeWalE:
    """A fake WAL-E whose backup list is set by the test."""

    def __init__(self, folder: Path, status: int = 0) -> None:
        self.folder = folder
        self._write("envdir", '#!/bin/sh\nshift\nexec "$@"\n')
        self._write("wal-e", WAL_E.format(folder=folder, status=status))
        self.set_backup_list(COLUMNS)

    def set_backup_list(self, text: str) -> None:
        (self.folder / "list").write_text(text)

    @property
    def calls(self) -> list[str]:
        return (self.folder / "calls").read_text().splitlines()

    def restore(self, connstring: str, *options: str) -> int:
        """Run `wale-restore` and return its exit status."""
        (self.folder / "calls").write_text("")
        given = ("--scope=demo", "--role=replica", "--envdir=/etc/wal-e.d/env")
        data = f"--datadir={self.folder / 'data'}"
        arguments = [
            *given,
            data,
            f"--connstring={connstring}",
            "--retries=0",
            *options,
        ]
        return CliRunner().invoke(wale_restore_command, arguments).exit_code

    def _write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)
        (self.folder / name).chmod(0o755)


@pytest.fixture
def path(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return tmp_path


def test_backup_list_is_parsed_by_column_name() -> None:
    """REPL-11: the space between date and time is not a column separator."""
    backup = parse_backup_list(backup_list("00000002000000010000007F"))

    assert backup.size == GIGABYTE
    assert backup.start_lsn(16 << 20) == 0x1_7F00_0040
    assert backup.start_lsn(64 << 20) == (1 << 32) + 0x7F * (64 << 20) + 0x40
    for empty_list in (COLUMNS, ""):
        with pytest.raises(ValueError, match="no backup"):
            parse_backup_list(empty_list)


@pytest.mark.slow
@pytest.mark.server
def test_archive_is_used_if_little_wal_was_written_since_the_backup(
    monkeypatch: pytest.MonkeyPatch,
    sandbox: Path,  # noqa: F811
    server: dict[str, Any],  # noqa: F811
) -> None:
    """REPL-12, REPL-13: below both thresholds."""
    folder = sandbox / "archive"
    folder.mkdir()
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")
    archive, member = FakeWalE(folder), dsn_of(server)
    archive.set_backup_list(backup_list("000000010000000000000001"))

    assert archive.restore(member, "--threshold_megabytes=0") == 2
    assert archive.restore(member, "--threshold_backup_size_percentage=0") == 2
    assert archive.calls == ["backup-list --detail LATEST"]

    assert archive.restore(member, "--use_iam=1") == 0
    assert archive.calls == [
        "--aws-instance-profile backup-list --detail LATEST",
        f"--aws-instance-profile backup-fetch {folder}/data LATEST",
    ]
    wal = folder / "data" / "pg_wal"
    assert (wal.is_dir(), wal.is_symlink()) == (True, False)

    # The backup starts beyond this member's WAL, so it belongs to another cluster.
    archive.set_backup_list(backup_list("0000000100000001000000FF"))
    assert archive.restore(member) == 2


def test_unreachable_source_member_requires_no_leader_option(path: Path) -> None:
    archive = FakeWalE(path)
    archive.set_backup_list(backup_list("000000010000000000000001"))
    unreachable = f"host=127.0.0.1 port={free_port()} user=rep"

    assert archive.restore(unreachable) == 2
    assert archive.restore(unreachable, "--no_leader=0") == 2
    assert len(archive.calls) == 1
    assert archive.restore(unreachable, "--no_master=1") == 0
    assert archive.restore("") == 0
    assert len(archive.calls) == 2


def test_exit_status_indicates_whether_to_retry(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REPL-13: 1 means retry later, 2 use another method; others come from
    backup-fetch.
    """
    monkeypatch.setattr(wale_restore, "RETRY_DELAY", 0.0)
    archive = FakeWalE(path, status=7)
    assert archive.restore("") == 2
    archive.set_backup_list("something else\nentirely\n")
    assert archive.restore("") == 2
    archive.set_backup_list(backup_list("000000010000000000000001"))
    assert archive.restore("") == 7
    (path / "list").unlink()
    assert archive.restore("", "--retries=2") == 1
    assert archive.calls == ["backup-list --detail LATEST"] * 3
