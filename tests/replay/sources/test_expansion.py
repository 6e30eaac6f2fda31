"""Tests for small files that expand to very large ones."""

import bz2
import gzip
import io
import lzma
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.analysis.explain import explain_command
from regnal.journal.bundle_extract import BundleRejected, unpack_bundle
from regnal.journal.expansion import UNCHECKED_LINES
from regnal.journal.paths import parse_segment_path
from regnal.journal.segment_input import open_segment

SEGMENT = "journal-000000000001.jsonl"
EMPTY_LINES = b"\n" * (5 * UNCHECKED_LINES)
REFUSAL = "may be a decompression bomb"


def explain(path: Path) -> str:
    return CliRunner().invoke(explain_command, [str(path)]).output


@pytest.mark.parametrize("pack", [gzip.compress, bz2.compress, lzma.compress])
def test_log_of_empty_lines_is_rejected(
    pack: Callable[[bytes], bytes], tmp_path: Path
) -> None:
    (tmp_path / "patroni.log.1").write_bytes(pack(EMPTY_LINES))
    output = explain(tmp_path / "patroni.log.1")
    assert REFUSAL in output
    assert "nor a log" not in output


@pytest.mark.parametrize(("suffix", "pack"), [("", bytes), (".gz", gzip.compress)])
def test_bundle_of_empty_lines_is_rejected(
    suffix: str, pack: Callable[[bytes], bytes], tmp_path: Path
) -> None:
    content = pack(EMPTY_LINES)
    entry = tarfile.TarInfo(f"0001/{SEGMENT}{suffix}")
    entry.size = len(content)
    with tarfile.open(tmp_path / "bundle.tar.gz", "w:gz") as bundle:
        bundle.addfile(entry, io.BytesIO(content))
    assert REFUSAL in explain(tmp_path / "bundle.tar.gz")


@pytest.mark.parametrize(
    "line",
    [
        pytest.param(lambda n: b'{"n":%d}\n' % n, id="many short records"),
        pytest.param(
            lambda n: b"a" * 900_000 + b"\n" if n < 9 else b"", id="uniform values"
        ),
    ],
)
def test_large_segment_is_read_to_its_end(
    line: Callable[[int], bytes], tmp_path: Path
) -> None:
    content = b"".join(map(line, range(2 * UNCHECKED_LINES)))
    path = tmp_path / f"{SEGMENT}.gz"
    path.write_bytes(gzip.compress(content, 6))
    segment = parse_segment_path(path)
    assert segment is not None
    with open_segment(segment) as file:
        assert file.read() == content


@pytest.mark.parametrize("mode", ["w", "w:gz"])
def test_bundle_of_many_small_segments_is_rejected(mode, tmp_path: Path) -> None:
    content = gzip.compress(b"\n" * (UNCHECKED_LINES // 2))
    with tarfile.open(tmp_path / "bundle.tar.gz", mode) as bundle:
        for number in range(1, 30):
            entry = tarfile.TarInfo(f"0001/journal-{number:012}.jsonl.gz")
            entry.size = len(content)
            bundle.addfile(entry, io.BytesIO(content))
    with pytest.raises(BundleRejected, match=REFUSAL):
        unpack_bundle(tmp_path / "bundle.tar.gz", tmp_path / "unpacked")
