"""Tests for LSNs, segment names and record boundaries in the WAL."""

import struct
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.postgres.pgdata.wal import (
    measure_room,
    parse_lsn,
    read_record_length,
    record_end,
    segment_name,
)
from regnal.messages.base import format_lsn

SEGMENT = 16 * 1024 * 1024
PAGE = 8192


@given(st.integers(min_value=0, max_value=2**64 - 1))
def test_lsn_round_trips_through_text(lsn: int) -> None:
    assert parse_lsn(format_lsn(lsn)) == lsn


@pytest.mark.parametrize(
    "text", ["", "16", "x/y", "1/2/3", "-1/0", "1_0/0", "0/100000000"]
)
def test_invalid_lsn_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match="invalid LSN"):
        parse_lsn(text)


@pytest.mark.parametrize(
    ("lsn", "size", "name"),
    [
        (0x3000150, SEGMENT, "000000010000000000000003"),
        (0x16_B374D848, SEGMENT, "0000000100000016000000B3"),
        (0x1_40000000, 1024 * 1024 * 1024, "000000010000000100000001"),
    ],
)
def test_segment_name_is_derived_from_the_lsn(lsn: int, size: int, name: str) -> None:
    assert segment_name(1, lsn, size) == name


@pytest.mark.parametrize(
    ("start", "length", "end"),
    [
        pytest.param(0x30000D8, 114, 0x3000150, id="rounded up to 8 bytes"),
        pytest.param(
            0x3001FC0, 114, 0x3002050, id="across a page boundary: short header"
        ),
        pytest.param(
            0x3FFFFC0, 114, 0x4000060, id="across a segment boundary: long header"
        ),
        pytest.param(0x3001F88, 120, 0x3002000, id="up to the page's end"),
    ],
)
def test_record_end_includes_padding_and_page_headers(
    start: int, length: int, end: int
) -> None:
    assert record_end(start, length, block_size=PAGE, segment_size=SEGMENT) == end


@pytest.mark.parametrize(
    ("content", "length"),
    [
        (struct.pack("=I", 114), 114),
        (struct.pack("=I", 0), None),
        (struct.pack("=I", 2**31), None),
        (b"xy", None),
    ],
)
def test_the_length_of_a_record_is_its_first_word(
    tmp_path: Path, content: bytes, length: int | None
) -> None:
    (tmp_path / "000000010000000000000003").write_bytes(b"\0" * 0x28 + content)

    assert read_record_length(tmp_path, 1, 0x3000028, SEGMENT) == length


def test_a_record_whose_file_is_gone_has_no_length(tmp_path: Path) -> None:
    assert read_record_length(tmp_path, 1, 0x3000028, SEGMENT) is None


def test_recycled_segments_count_as_room(tmp_path: Path) -> None:
    """SLOT-11: the files are sparse, and so large that other writers cannot change the result."""
    size = 1 << 30
    for number in range(1, 40):
        with (tmp_path / segment_name(2, number * size, size)).open("wb") as file:
            file.truncate(size)
    (disk,) = measure_free_space([tmp_path])

    room = measure_room(tmp_path, 9 * size + 100)

    assert room.free - disk.free == pytest.approx(30 * size, abs=size / 2)
