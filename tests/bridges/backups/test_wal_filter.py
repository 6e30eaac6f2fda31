"""No CREATE TABLESPACE record passes the filter with its path, wherever it lies in a segment."""

import struct
from pathlib import Path

import pytest

from regnal.bridges.backups import wal_filter
from regnal.bridges.postgres.pgdata.wal_headers import FIRST_PAGE, record_checksum

PAGE, SIZE, ADDRESS = 8192, 2 * 8192, 1 << 24
FIRST_BODY, BODY = PAGE - 40, SIZE - 40 - 24
NAME = "000000010000000000000001"
LIVE = b"/srv/live/tablespace"


def create_record(path: bytes) -> bytes:
    data = struct.pack("=I", 16385) + path + b"\0"
    body = bytes([0xFF, len(data)]) + data
    header = struct.pack("=IIQBB2x", 24 + len(body), 7, ADDRESS + 8, 0, 5)
    return header + struct.pack("=I", record_checksum(header + bytes(4) + body)) + body


def segment(records: bytes, continued: int = 0) -> bytes:
    body = records.ljust(BODY, b"\0")[:BODY]
    header = FIRST_PAGE.pack(0xD110, 2, 1, ADDRESS, continued, 1, SIZE, PAGE)
    second = struct.pack("=HHIQI4x", 0xD110, 1, 1, ADDRESS + PAGE, 13)
    return header + body[:FIRST_BODY] + second + body[FIRST_BODY:]


def other_records(until: int, last_length: int = 0) -> bytes:
    """Return records that fill the segment up to `until`. The last one may be longer."""
    start = FIRST_BODY + 16
    length = struct.pack("=I", last_length or until - start - 3)
    return (bytes(start) + length).ljust(until, b"\0")


def fetch(folder: Path, content: bytes) -> int:
    (folder / NAME).write_bytes(content)
    (folder / wal_filter.COMMAND_FILE).write_text(f"ln -s {folder}/%f %p")
    status = wal_filter.main(str(folder), NAME, str(folder / "fetched"), NAME)
    assert (folder / NAME).read_bytes() == content, "the archive was modified"
    return status


@pytest.mark.parametrize("offset", [0, *range(FIRST_BODY - 56, FIRST_BODY + 8, 8)])
def test_path_is_emptied_across_pages(tmp_path: Path, offset: int) -> None:
    assert fetch(tmp_path, segment(bytes(offset) + create_record(LIVE))) == 0
    expected = segment(bytes(offset) + create_record(bytes(len(LIVE))))
    assert (tmp_path / "fetched").read_bytes() == expected


@pytest.mark.parametrize("offset", [0, FIRST_BODY - 32])
def test_edits_are_reverted_on_every_timeline(tmp_path: Path, offset: int) -> None:
    """A promotion copies the edited segment, and the cluster archives that copy."""
    records = bytes(offset) + create_record(LIVE)
    assert fetch(tmp_path, segment(records)) == 0
    wal, position = tmp_path / "pg_wal", f"{ADDRESS // SIZE:016X}"
    wal.mkdir()
    edited = wal_filter.without_page_headers((tmp_path / "fetched").read_bytes())
    tails = {f"00000001{position}.partial": b"", f"00000002{position}": b"checkpoint"}
    for name, tail in tails.items():
        (wal / name).write_bytes(segment(edited[: len(records)] + tail))
    (wal / f"00000003{position}").write_bytes(bytes(SIZE))

    for _ in range(2):
        wal_filter.revert_relocations(wal, tmp_path)
        for name, tail in tails.items():
            assert (wal / name).read_bytes() == segment(records + tail)


@pytest.mark.parametrize("cut", range(8, 56, 8))
def test_record_across_segments_aborts_recovery(tmp_path: Path, cut: int) -> None:
    """One of the two segments is refused, so PostgreSQL never has the whole record."""
    record = create_record(LIVE)
    if cut >= 24:
        content = segment(other_records(BODY - cut) + record)
    else:
        content = segment(record[cut:], continued=len(record) - cut)
    assert fetch(tmp_path, content) > 125


@pytest.mark.parametrize("cut", range(24, 56, 8))
def test_row_that_resembles_a_record_at_the_boundary_is_replayed(
    tmp_path: Path, cut: int
) -> None:
    content = segment(other_records(BODY - cut, PAGE) + create_record(LIVE))
    assert fetch(tmp_path, content) == 0
    assert (tmp_path / "fetched").read_bytes() == content


def test_unreadable_segment_aborts_recovery(tmp_path: Path) -> None:
    assert fetch(tmp_path, b"not WAL" * 100) > 125


def test_segment_that_is_still_being_archived_is_left_to_postgres(
    tmp_path: Path,
) -> None:
    content = segment(b"\7" * BODY)[: PAGE // 2]
    assert fetch(tmp_path, content) == 0
    assert (tmp_path / "fetched").read_bytes() == content


@pytest.mark.parametrize("length", [-SIZE, 0, 104, SIZE])
def test_wal_after_a_fork_is_withheld(tmp_path: Path, length: int) -> None:
    (tmp_path / "00000002.history").write_text(f"1\t0/{ADDRESS + length:X}\treason\n")
    content, fetched = segment(b"\7" * BODY), tmp_path / "fetched"
    if length > 0:
        assert fetch(tmp_path, content) == 0
        assert fetched.read_bytes() == content[:length] + bytes(SIZE - length)
    else:
        assert fetch(tmp_path, content) == 1
        assert not fetched.exists()
