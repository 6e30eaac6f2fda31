"""Tests for detecting the backup tool from archive_command (BACK-01)."""

from pathlib import Path

import pytest

from regnal.bridges.backups.barman import BarmanRepository
from regnal.bridges.backups.detect import detect_repository
from regnal.bridges.backups.interface import BackupRepository
from regnal.bridges.backups.pgbackrest import PgBackRestRepository


@pytest.mark.parametrize(
    ("command", "repository"),
    [
        (
            "pgbackrest --stanza=main archive-push %p",
            PgBackRestRepository(("pgbackrest", "--stanza=main")),
        ),
        (
            'PGDATA=/x /usr/bin/pgbackrest --stanza main --archive-async archive-push "%p" || exit 1',
            PgBackRestRepository(
                ("env", "PGDATA=/x", "/usr/bin/pgbackrest", "--stanza=main")
            ),
        ),
        ("pgbackrest --stanza=main info", None),
        (
            "timeout -k 5 60 flock -n /tmp/lock pgbackrest --stanza=main archive-push %p",
            PgBackRestRepository(("pgbackrest", "--stanza=main")),
        ),
        (
            "barman-wal-archive -U me --port 2222 backups main %p",
            BarmanRepository("main", "me@backups", port="2222"),
        ),
        (
            "barman-wal-archive --gzip --compression-level 3 backups main %p",
            BarmanRepository("main", "barman@backups"),
        ),
        (
            "barman-wal-archive backups main %p",
            BarmanRepository("main", "barman@backups"),
        ),
        (
            "rsync -a %p barman@backups:/var/lib/barman/main/incoming/%f",
            BarmanRepository("main", "barman@backups"),
        ),
        ("cp %p /var/lib/barman/main/incoming/%f", BarmanRepository("main", None)),
        ("test ! -f /srv/wal/%f && cp %p /srv/wal/%f", None),
        ("an 'unfinished word", None),
        ("", None),
    ],
)
def test_a_tool_is_found_by_its_archive_command(
    command: str, repository: BackupRepository | None
) -> None:
    assert detect_repository(command) == repository


def test_option_without_a_value_does_not_take_the_command():
    found = detect_repository(
        "pgbackrest --stanza=x --no-config --no-repo1-storage-verify-tls archive-push %p"
    )
    assert " --no-config --no-repo1-storage-verify-tls " in found.restore_command(
        Path("/data")
    )


def test_words_of_the_shell_are_not_taken_for_the_program():
    plain = "pgbackrest --stanza=x archive-push %p"
    found = detect_repository(f"if test -f /etc/archive; then exec {plain}; fi")
    assert found == detect_repository(plain)
