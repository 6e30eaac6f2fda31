"""Default and forbidden locations of the journal directory."""

import os
from pathlib import Path

import pytest

from regnal.journal.paths import (
    default_directory,
    find_journals,
    is_located_in,
    usable_directory,
)
from tests.journal.builders import Member


@pytest.mark.parametrize(
    ("data", "journal"),
    [
        ("/var/lib/postgresql/15/main", "/var/lib/postgresql/15/main.journal"),
        ("/pgdata/", "/pgdata.journal"),
    ],
)
def test_default_journal_directory_is_next_to_data_directory(
    data: str, journal: str
) -> None:
    assert default_directory(Path(data)) == Path(journal)
    assert not is_located_in(Path(journal), Path(data))


def test_relative_data_directory_is_resolved_against_cwd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert default_directory(Path("data")) == tmp_path / "data.journal"


@pytest.mark.skipif(os.geteuid() == 0, reason="root bypasses permission checks")
def test_fallback_directory_is_used_if_default_is_not_writable(tmp_path: Path) -> None:
    """The parent of the data directory is not writable, as when root owns it."""
    data, home = tmp_path / "roots" / "data", tmp_path / "home"
    data.mkdir(parents=True)
    home.mkdir()
    assert usable_directory(data, "pg1", [home]) == default_directory(data)
    data.parent.chmod(0o555)
    assert usable_directory(data, "pg1", [Path("/proc"), home]) == home / "pg1"
    assert usable_directory(data, "pg1", []) == default_directory(data)


def test_existing_fallback_directory_stays_in_use(tmp_path: Path) -> None:
    """This holds even if the default location is writable, as it is for root."""
    (tmp_path / "home" / "pg1").mkdir(parents=True)
    found = usable_directory(tmp_path / "data", "pg1", [tmp_path / "home"])
    assert found == tmp_path / "home" / "pg1"


@pytest.mark.parametrize(
    ("named", "is_inside"),
    [
        ("data", True),
        ("data/journal", True),
        ("other/../data/base/1/journal", True),
        ("link", True),
        ("link/../journal", True),
        ("data/../journal", False),
        ("data/out/journal", False),
        ("data.journal", False),
    ],
)
def test_journal_inside_data_directory_is_detected(
    tmp_path: Path, named: str, is_inside: bool
) -> None:
    """Reinitialization deletes everything in the data directory, so links are resolved."""
    (tmp_path / "data" / "journals").mkdir(parents=True)
    (tmp_path / "other").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "data" / "journals")
    (tmp_path / "data" / "out").symlink_to(tmp_path / "other")
    assert is_located_in(tmp_path / named, tmp_path / "data") is is_inside
    (tmp_path / "data-link").symlink_to("data")
    assert is_located_in(tmp_path / named, tmp_path / "data-link") is is_inside


def test_journals_are_found_below_a_directory(tmp_path: Path) -> None:
    assert list(find_journals(tmp_path)) == []
    for name in ("demo/pg2", "demo/pg1"):
        Member(tmp_path / name).open()
    assert list(find_journals(tmp_path)) == [
        tmp_path / "demo/pg1",
        tmp_path / "demo/pg2",
    ]
    assert list(find_journals(tmp_path / "demo/pg1")) == [tmp_path / "demo/pg1"]
