"""Journal bundles are complete, verifiable and safe to unpack."""

import gzip
import hashlib
import io
import json
import os
import re
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.journal import bundle_extract
from regnal.journal.bundle_archive import tar_header
from regnal.journal.bundle_extract import BundleRejected, unpack_bundle, unpack_stream
from regnal.journal.bundle_manifest import Manifest
from regnal.journal.bundle_output import (
    Bundle,
    BundleInput,
    BundleMetadata,
    write_bundle,
)
from regnal.journal.expansion import UNCHECKED_SIZE
from regnal.journal.paths import list_segments
from regnal.journal.pins import pin
from regnal.journal.reader import JournalWindow
from regnal.journal.restores import (
    RESTORES_FILE,
    JournaledStep,
    append_step,
    read_steps,
)
from regnal.journal.retention import compress
from regnal.journal.segment_input import segment_start_time
from regnal.messages.cluster import StoreAnswered
from regnal.messages.settings import ConfigurationApplied
from tests.examples import examples
from tests.journal.builders import Member, records
from tests.journal.corruption import RECORDED_JOURNALS
from tests.journal.member_writer import speaking
from tests.regnal.configuration.builders import load_config
from tests.regnal.configuration.secret_config import config_with_secrets


@pytest.fixture
def cluster(tmp_path: Path) -> Path:
    """Return a directory with the journals of two members, including a compressed
    segment, a pinned segment and coalesced records.
    """
    for name in ("pg1", "pg2"):
        member = Member(tmp_path / "cluster" / name).open()
        member.deliver(StoreAnswered())
        member.ledger.rotate("asked")
        member.ledger.rotate("asked")
        member.run_heartbeat()
        member.run_heartbeat()
        member.ledger.write()
    first, second, _ = list_segments(tmp_path / "cluster" / "pg1")
    compress(first.path)
    pin(second, "reign-7")
    return tmp_path / "cluster"


METADATA = BundleMetadata(made_at="2026-11-23T07:31:02+00:00", made_by="regnal 0.1.0")


def bundled(cluster: Path, metadata: BundleMetadata = METADATA) -> Path:
    target = cluster.parent / "bundle.tar.gz"
    contents = [
        BundleInput(cluster / "pg1", "/journals/pg1"),
        BundleInput(cluster / "pg2"),
    ]
    write_bundle(target, contents, metadata)
    return target


def unpacked(bundle: Path, target: Path) -> Manifest:
    """Unpack a bundle, assert that it has no problems, and return its manifest."""
    result = unpack_bundle(bundle, target)
    assert result.defects == []
    assert result.manifest is not None
    return result.manifest


def test_bundle_round_trips(cluster: Path, tmp_path: Path) -> None:
    manifest = unpacked(bundled(cluster), tmp_path / "out")
    assert [journal.folder for journal in manifest.journals] == ["0001", "0002"]
    for name, journal in zip(("pg1", "pg2"), manifest.journals, strict=True):
        found = records(tmp_path / "out" / journal.folder, with_held=True)
        assert found == records(cluster / name, with_held=True)
        assert any(record.is_held for record in found)
        assert journal.is_whole
        assert journal.member == "pg1"  # every toy member has this name
        chain = [record for record in found if not record.is_held]
        assert journal.head == f"{chain[-1].n}:{chain[-1].hash}"
    assert list_segments(tmp_path / "out" / "0001")[1].pin.exists()


def test_manifest_summarizes_each_journal(tmp_path: Path) -> None:
    recorded = RECORDED_JOURNALS / "pg1"
    bundle = tmp_path / "bundle.tar.gz"
    problems = ("pg3 did not answer",)
    write_bundle(
        bundle, [BundleInput(recorded, "here")], METADATA._replace(problems=problems)
    )
    manifest = unpacked(bundle, tmp_path / "out")
    assert manifest.troubles == problems
    (journal,) = manifest.journals
    assert (journal.member, journal.scope, journal.origin) == ("pg1", "demo", "here")
    assert journal.system_identifier == "7713109121156472471"
    assert [start.incarnation for start in journal.starts] == [1, 2]
    assert journal.starts[0].at == "2026-11-28T06:42:39.958543Z"
    assert journal.starts[0].versions["regnal"] == "0.1.0"
    assert journal.starts[0].boot == journal.starts[1].boot
    assert journal.configuration is not None
    assert journal.configuration.at == "2026-11-28T06:43:05.360901Z"
    assert journal.configuration.document["ttl"] == 20
    assert {file.size for file in journal.files} == {
        segment.path.stat().st_size for segment in list_segments(recorded)
    }


def test_only_segments_in_time_window_are_bundled(tmp_path: Path) -> None:
    """The effective configuration is included even if it predates the window."""
    source = Member(tmp_path / "pg1").open()
    applied = configured(tmp_path, "s3cret")
    source.deliver(applied)
    for _ in range(3):
        source.run_heartbeat()
        source.ledger.rotate("asked")
    source.run_heartbeat()
    source.ledger.write()
    _, second, third, _ = list_segments(tmp_path / "pg1")
    seal = next(r for r in records(tmp_path / "pg1") if r.n == third.first - 1)
    window = JournalWindow(since=seal.wall, until=segment_start_time(third))
    bundle = tmp_path / "bundle.tar.gz"
    write_bundle(
        bundle, [BundleInput(tmp_path / "pg1")], METADATA._replace(window=window)
    )
    manifest = unpacked(bundle, tmp_path / "out")
    (journal,) = manifest.journals
    (segment,) = list_segments(tmp_path / "out" / "0001")
    found = records(tmp_path / "out" / "0001")
    assert segment.first == second.first == journal.first
    assert journal.head == f"{found[-1].n}:{found[-1].hash}"
    assert journal.is_whole
    assert (manifest.since, manifest.until) == (window.since, window.until)
    assert journal.configuration is not None
    assert journal.configuration.document == json.loads(applied.document)


def test_a_daemon_sends_its_journal_without_checking_it(cluster: Path) -> None:
    sent = Bundle([BundleInput(cluster / "pg1")], METADATA, verify_chains=False)
    archive = io.BytesIO(b"".join(sent.chunks()))
    result = unpack_stream("http://pg1", archive, cluster.parent / "out")
    assert result.defects == []
    assert result.manifest == sent.manifest
    assert sent.manifest.journals[0].is_whole is None
    assert records(cluster.parent / "out" / "0001") == records(cluster / "pg1")
    with tarfile.open(fileobj=io.BytesIO(archive.getvalue())) as plain:
        names = plain.getnames()
    assert names[0] == "0001/quiet.jsonl", "tar reads it as well"
    assert names[-1] == "manifest.json"


def test_no_secret_of_the_configuration_gets_into_a_bundle(tmp_path: Path) -> None:
    member = Member(tmp_path / "pg1").open()
    member.deliver(configured(tmp_path, "p1anted"))
    member.ledger.write()
    bundle = tmp_path / "bundle.tar.gz"
    write_bundle(bundle, [BundleInput(tmp_path / "pg1")], METADATA)
    content = gzip.decompress(bundle.read_bytes())
    assert b'"password": "***"' in content
    assert re.findall(rb".{40}p1anted.{20}", content) == []
    assert b"p1anted" not in content


def test_a_live_journal_can_be_bundled(tmp_path: Path) -> None:
    with speaking(tmp_path / "live") as member:
        for _ in range(100):
            member.emit(StoreAnswered())
        target = tmp_path / "bundle.tar.gz"
        write_bundle(target, [BundleInput(tmp_path / "live")], METADATA)
    (journal,) = unpacked(target, tmp_path / "out").journals
    assert journal.is_whole
    assert records(tmp_path / "out" / "0001", is_live=True)


def test_a_bundle_that_cannot_be_finished_leaves_nothing(cluster: Path) -> None:
    with pytest.raises(FileNotFoundError):
        write_bundle(
            cluster / "bundle.tar.gz", [BundleInput(cluster / "pg3")], METADATA
        )
    assert [path.name for path in sorted(cluster.iterdir())] == ["pg1", "pg2"]


def test_damaged_journal_is_bundled_with_damage_report(cluster: Path) -> None:
    first, second, _ = list_segments(cluster / "pg1")
    first.path.write_bytes(b"rubbish")
    second.path.unlink()
    second.path.mkdir()
    (pg1, _) = unpacked(bundled(cluster), cluster.parent / "out").journals
    assert pg1.is_whole is False
    assert any(first.path.name in damage for damage in pg1.damages)
    assert any("is not a regular file" in damage for damage in pg1.damages)


def configured(directory: Path, secret: str) -> ConfigurationApplied:
    """A configuration with the secret in every option that takes one."""
    effective = load_config(config_with_secrets(secret), directory=directory)
    assert secret in str(effective.document), "the input must contain the secret"
    return ConfigurationApplied(
        settings=effective.settings,
        document=effective.masked,
        postgres_changed=True,
        dynamic=effective.dynamic,
    )


def bundle_with_entry(target: Path, name: str, **more: object) -> Path:
    """Write a bundle with this entry and one valid file."""
    with tarfile.open(target, "w:gz") as archive:
        entry = tarfile.TarInfo(name)
        for attribute, value in more.items():
            setattr(entry, attribute, value)
        archive.addfile(entry, io.BytesIO(b"x" * entry.size))
        add(archive, "0002/quiet.jsonl", b"good\n")
    return target


def add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, io.BytesIO(content))


def skip_reasons(bundle: Path, target: Path) -> str:
    """Assert that only the valid file is unpacked, and return the reported problems."""
    before = everything_in(target.parent)
    flaws = unpack_bundle(bundle, target).defects
    assert everything_in(target.parent) - before == {
        target,
        target / "0002",
        target / "0002" / "quiet.jsonl",
    }
    *others, last = flaws
    assert {flaw.kind for flaw in others} == {"left_out"}
    assert last.kind == "unlisted"
    return " ".join(flaw.text for flaw in others)


def everything_in(directory: Path) -> set[Path]:
    return set(directory.glob("**/*"))


@pytest.mark.parametrize(
    "name",
    [
        "../0001/journal-000000000001.jsonl",
        "/etc/cron.d/journal",
        "/0001/journal-000000000001.jsonl",
        "0001/../../journal-000000000001.jsonl",
        "0001/authorized_keys",
        "0001/sub/journal-000000000001.jsonl",
        "0001/journal-000000000001.jsonl\n",
        "\u0660\u0660\u0660\u0661/quiet.jsonl",
        "",
    ],
)
def test_entry_with_invalid_name_is_skipped(tmp_path: Path, name: str) -> None:
    bundle = bundle_with_entry(tmp_path / "bundle", name)
    reason = skip_reasons(bundle, tmp_path / "out")
    assert "is not a journal file name" in reason


@pytest.mark.parametrize(
    "kind",
    [
        *(tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.FIFOTYPE, tarfile.DIRTYPE),
        *(tarfile.CHRTYPE, tarfile.BLKTYPE, tarfile.CONTTYPE),
    ],
)
def test_only_plain_files_are_unpacked(tmp_path: Path, kind: bytes) -> None:
    bundle = bundle_with_entry(
        tmp_path / "bundle", "0001/quiet.jsonl", type=kind, linkname="/etc/passwd"
    )
    assert "is not a regular file" in skip_reasons(bundle, tmp_path / "out")


def test_duplicate_entry_is_skipped(tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "bundle", "w:gz") as archive:
        add(archive, "0002/quiet.jsonl", b"good\n")
        add(archive, "0002/quiet.jsonl", b"evil\n")
    assert "occurs twice" in skip_reasons(tmp_path / "bundle", tmp_path / "out")
    assert (tmp_path / "out" / "0002" / "quiet.jsonl").read_bytes() == b"good\n"


def test_sparse_entry_is_skipped(tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "bundle", "w:gz") as archive:
        sparse = tarfile.TarInfo("0001/quiet.jsonl")
        sparse.type, sparse.size = tarfile.GNUTYPE_SPARSE, 512
        block = bytearray(sparse.tobuf(tarfile.GNU_FORMAT))
        block[483:495] = b"%012o" % (10 * 1024**3)  # the size without the holes
        block[148:156] = b"%06o\0 " % sum((*block[:148], *b"        ", *block[156:]))
        assert archive.fileobj is not None
        archive.fileobj.write(bytes(block) + bytes(512))
        archive.offset += 1024
        add(archive, "0002/quiet.jsonl", b"good\n")
    assert "is not a regular file" in skip_reasons(
        tmp_path / "bundle", tmp_path / "out"
    )


def test_entry_larger_than_free_space_is_rejected(
    tmp_path: Path,
) -> None:
    with gzip.open(tmp_path / "bundle", "wb") as file:
        file.write(tar_header("0001/quiet.jsonl", 10**15) + b"x" * 1000)
    with pytest.raises(BundleRejected, match=r"does not fit: .* set TMPDIR"):
        unpack_bundle(tmp_path / "bundle", tmp_path / "out")


def test_oversized_bundle_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bundle_extract, "MAXIMUM_SIZE", 1000)
    bundle = bundle_with_entry(tmp_path / "bundle", "0001/quiet.jsonl", size=1001)
    with pytest.raises(BundleRejected, match="too large"):
        unpack_bundle(bundle, tmp_path / "out")


def test_bundle_with_too_many_files_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bundle_extract, "MAXIMUM_FILES", 2)
    with tarfile.open(tmp_path / "bundle", "w:gz") as archive:
        for number in range(3):
            add(archive, f"evil{number}", b"")
    with pytest.raises(BundleRejected, match="more than 2 files"):
        unpack_bundle(tmp_path / "bundle", tmp_path / "out")


@pytest.mark.slow
def test_decompression_bomb_is_rejected_before_it_fills_the_disk(
    tmp_path: Path,
) -> None:
    bundle = tmp_path / "bundle"
    with gzip.open(bundle, "wb") as file:
        file.write(tar_header("0001/quiet.jsonl", 2 * UNCHECKED_SIZE))
        for _ in range(2 * UNCHECKED_SIZE // 2**20):
            file.write(bytes(2**20))
    with pytest.raises(BundleRejected, match="times its size"):
        unpack_bundle(bundle, tmp_path / "out")
    written = (tmp_path / "out" / "0001" / "quiet.jsonl").stat().st_size
    assert written <= UNCHECKED_SIZE


def test_number_of_reported_problems_is_limited(tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "bundle", "w:gz") as archive:
        add(archive, "0001/quiet.jsonl", b"")
        for number in range(100):
            add(archive, f"evil{number}", b"")
    flaws = unpack_bundle(tmp_path / "bundle", tmp_path / "out").defects
    assert len(flaws) == bundle_extract.MAXIMUM_REPORTED_DEFECTS + 1
    assert "further problems" in flaws[-1].text


def test_unpacking_never_overwrites_files(cluster: Path, tmp_path: Path) -> None:
    bundle = bundled(cluster)
    unpack_bundle(bundle, tmp_path / "out")
    with pytest.raises(FileExistsError):
        unpack_bundle(bundle, tmp_path / "out")
    (tmp_path / "trap").mkdir()
    (tmp_path / "trap" / "0001").symlink_to(tmp_path / "cluster")
    with pytest.raises(FileExistsError):
        unpack_bundle(bundle, tmp_path / "trap")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"", "is not a bundle: it is not complete"),
        (b"not a bundle", "is not a bundle"),
        (
            b"x" * 10_000,
            "is not a bundle: it cannot be read to its end: invalid file header",
        ),
        (b"\x1f\x8b\x08\0" + b"\0" * 9, "is not a bundle"),
        (gzip.compress(b"x" * 10_000, mtime=0), "is not a bundle"),
        (
            bytes(1024),
            "it contains no journal; unpack it with the tool that created it",
        ),
    ],
)
def test_file_that_is_not_a_bundle_is_rejected(
    tmp_path: Path, content: bytes, reason: str
) -> None:
    (tmp_path / "bundle").write_bytes(content)
    with pytest.raises(BundleRejected, match=reason):
        unpack_bundle(tmp_path / "bundle", tmp_path / "out")
    assert not (tmp_path / "out").exists()


@pytest.mark.parametrize("present", ["nothing", "a directory", "a pipe"])
def test_path_that_is_not_a_file_is_rejected(tmp_path: Path, present: str) -> None:
    bundle = tmp_path / "bundle"
    if present == "a directory":
        bundle.mkdir()
    if present == "a pipe":
        os.mkfifo(bundle)
    with pytest.raises(BundleRejected, match="cannot be read: "):
        unpack_bundle(bundle, tmp_path / "out")


def changed(bundle: Path, change: str) -> Path:
    """The bundle with one thing altered after it was made."""
    target = bundle.with_name("changed.tar.gz")
    with tarfile.open(bundle) as source, tarfile.open(target, "w:gz") as archive:
        for entry in source:
            file = source.extractfile(entry)
            assert file is not None
            content = file.read()
            if entry.name == "manifest.json":
                manifest = json.loads(content)
                if change == "newer format":
                    manifest["bundle_format"] = 3
                if change == "no manifest":
                    continue
                content = (
                    b"{" if change == "torn manifest" else json.dumps(manifest).encode()
                )
            elif change == "other content" and entry.name == "0001/quiet.jsonl":
                content += b"\n"
            elif change == "less" and entry.name == "0002/quiet.jsonl":
                continue
            add(archive, entry.name, content)
        if change == "more":
            add(archive, "0003/quiet.jsonl", b"")
    return target


@pytest.mark.parametrize(
    ("change", "what", "reason"),
    [
        ("newer format", "newer", "has format 3; this program reads up to 2"),
        ("no manifest", "unlisted", "has no readable manifest.json"),
        ("torn manifest", "left_out", "'manifest.json' cannot be read"),
        (
            "other content",
            "changed",
            "0001/quiet.jsonl was modified after it was bundled",
        ),
        ("less", "changed", "0002/quiet.jsonl is missing"),
        ("more", "changed", "0003/quiet.jsonl was added later"),
    ],
)
def test_manifest_mismatch_is_reported_and_bundle_is_unpacked(
    cluster: Path, tmp_path: Path, change: str, what: str, reason: str
) -> None:
    result = unpack_bundle(changed(bundled(cluster), change), tmp_path / "out")
    assert result.defects[0].kind == what
    assert reason in result.defects[0].text
    assert {"0001", "0002"} <= result.folders
    assert records(tmp_path / "out" / "0002") == records(cluster / "pg2")


def test_a_bundle_that_was_packed_again_by_hand_is_read(
    cluster: Path, tmp_path: Path
) -> None:
    unpack_bundle(bundled(cluster), tmp_path / "out")
    again = tmp_path / "again.tar"
    with tarfile.open(again, "w") as archive:
        archive.add(tmp_path / "out", arcname=".")
    result = unpack_bundle(again, tmp_path / "again")
    assert {flaw.kind for flaw in result.defects} == {"left_out", "unlisted"}
    for name, folder in (("pg1", "0001"), ("pg2", "0002")):
        assert records(tmp_path / "again" / folder) == records(cluster / name)


def test_a_bundle_of_format_1_is_read(cluster: Path, tmp_path: Path) -> None:
    """Use the format that `regnal journal export` wrote in 0.1.0."""
    bundle = tmp_path / "old.tar.gz"
    files = []
    with tarfile.open(bundle, "w:gz") as archive:
        for segment in list_segments(cluster / "pg1"):
            content = segment.path.read_bytes()
            name = f"0001/{segment.path.name}"
            add(archive, name, content)
            digest = hashlib.sha256(content).hexdigest()
            files.append({"name": name, "size": len(content), "sha256": digest})
        journal = {
            "member": "pg1",
            "folder": "0001",
            "first": 1,
            "head": "2:" + "0" * 32,
            "records": 2,
            "is_whole": True,
            "damages": [],
            "files": files,
        }
        manifest = {
            "bundle_format": 1,
            "journal_format": 1,
            "made_at": "2026-11-23T07:31:02+00:00",
            "made_by": "regnal 0.1.0",
            "journals": [journal],
        }
        add(archive, "manifest.json", json.dumps(manifest).encode())
    assert unpacked(bundle, tmp_path / "out").journals[0].configuration is None
    assert records(tmp_path / "out" / "0001") == records(cluster / "pg1")


@pytest.fixture(scope="module")
def archive(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A small uncompressed bundle."""
    directory = tmp_path_factory.mktemp("archive")
    member = Member(directory / "pg1").open()
    member.deliver(StoreAnswered())
    member.ledger.rotate("asked")
    sent = Bundle([BundleInput(directory / "pg1")], METADATA, verify_chains=False)
    return b"".join(sent.chunks())


@given(where=st.floats(0, 1, exclude_max=True), bit=st.integers(0, 7), pack=...)
@examples(50)
def test_flipped_bit_in_bundle_is_reported_or_harmless(
    archive: bytes, where: float, bit: int, pack: bool
) -> None:
    content = bytearray(gzip.compress(archive, mtime=0) if pack else archive)
    content[int(where * len(content))] ^= 1 << bit
    unpack_and_compare(bytes(content), archive)


@given(length=st.floats(0, 1, exclude_max=True), pack=...)
@examples(50)
def test_truncated_bundle_is_reported_or_intact(
    archive: bytes, length: float, pack: bool
) -> None:
    content = gzip.compress(archive, mtime=0) if pack else archive
    unpack_and_compare(content[: int(length * len(content))], archive)


def unpack_and_compare(content: bytes, archive: bytes) -> None:
    """Assert that unpacking reports a problem or reproduces the original files."""
    with tempfile.TemporaryDirectory() as name:
        target = Path(name) / "deep" / "out"
        (target.parent).mkdir()
        try:
            flaws = unpack_stream("it", io.BytesIO(content), target).defects
        except BundleRejected:
            return
        finally:
            outside = everything_in(Path(name)) - everything_in(target)
            assert outside <= {target, target.parent}
        if flaws:
            return
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            for entry in files.getmembers()[:-1]:
                file = files.extractfile(entry)
                assert file is not None
                assert (target / entry.name).read_bytes() == file.read()


def test_restore_steps_are_bundled_without_another_file(
    cluster: Path, tmp_path: Path
) -> None:
    """Earlier releases report any other file name as a defect."""
    step = JournaledStep(
        at=datetime.now(UTC), by="ann@db1", action="swap", to="x", evidence={"a": 1}
    )
    append_step(cluster / "pg1", step)
    bundle, metadata = tmp_path / "bundle.tar.gz", BundleMetadata("now", "test")
    write_bundle(bundle, [BundleInput(cluster / "pg1")], metadata)
    with tarfile.open(bundle) as archive:
        assert not any(RESTORES_FILE in name for name in archive.getnames())
    assert not unpack_bundle(bundle, tmp_path / "out").defects
    assert list(read_steps(tmp_path / "out" / "0001")) == [step]
