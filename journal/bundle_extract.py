"""Extract a bundle, which is untrusted input.

File names are checked against an allowlist and sizes against limits, and nothing is
written outside the target directory. Unexpected entries are skipped and reported, and
so are missing files. A bundle is rejected only if it exceeds a limit or contains
nothing usable.
"""

import gzip
import hashlib
import io
import json
import re
import shutil
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, NamedTuple

from pydantic import ValidationError

from regnal.journal.bundle_archive import (
    CHUNK_SIZE,
    ArchiveEntry,
    ByteStream,
    InvalidArchive,
    read_entries,
)
from regnal.journal.bundle_manifest import (
    BUNDLE_FORMAT,
    MANIFEST_NAME,
    MAXIMUM_MANIFEST_SIZE,
    Manifest,
)
from regnal.journal.expansion import (
    MAXIMUM_JOURNAL_RATIO,
    ExpansionLimit,
    ImplausibleExpansion,
    LimitedOutput,
    Readable,
)
from regnal.journal.paths import parse_segment_path
from regnal.journal.progress import Progress, ignore_progress
from regnal.journal.restores import RESTORES_FILE
from regnal.journal.segment_input import (
    READ_ERRORS,
    describe_read_error,
    open_regular_file,
    open_segment,
)
from regnal.journal.stop_marker import mark_stopped
from regnal.messages.base import Bytes

MAXIMUM_SIZE: Bytes = 16 * 1024**3
"""Maximum total size of the extracted files."""

MAXIMUM_FILES = 100_000

RESERVED_FREE_SPACE: Bytes = 256 * 1024**2
"""Free space that must remain on the target's file system."""

MAXIMUM_REPORTED_DEFECTS = 20
"""Maximum number of defects that are reported individually."""

_NAME = re.compile(
    r"(?:\./)?(([0-9]{4})/(?:journal-[0-9]{12}\.(?:jsonl|jsonl\.gz|pin)|quiet\.jsonl))"
)

_CHECKED_HEAD: Bytes = 256 * 1024

_GZIP_MAGIC = b"\x1f\x8b"


class BundleRejected(Exception):
    """The bundle was rejected entirely. The message gives the reason and the remedy."""


BundleDefectKind = Literal["cut_off", "left_out", "changed", "unlisted", "newer"]
"""The kinds of defect in a bundle.

- cut_off: the archive is truncated.
- left_out: an entry does not belong in a bundle and was skipped.
- changed: a file does not match the manifest.
- unlisted: there is no manifest to check the files against.
- newer: the format is newer than this program supports.
"""


class BundleDefect(NamedTuple):
    """A defect in a bundle whose remaining content is still used."""

    kind: BundleDefectKind
    text: str


@dataclass
class ExtractedBundle:
    """The result of extracting a bundle."""

    target: Path
    manifest: Manifest | None = None
    """The manifest, or None if it is missing or invalid."""

    folders: set[str] = field(default_factory=set)
    """Names of the subdirectories of the target, each of which contains a journal."""

    defects: list[BundleDefect] = field(default_factory=list)


def unpack_bundle(
    bundle: Path, target: Path, progress: Progress = ignore_progress
) -> ExtractedBundle:
    """Extract into new directories under `target`, and verify every digest.

    The journal in folder `0001` is extracted to `target/0001`. Raises BundleRejected, or
    OSError if the target cannot be written.
    """
    try:
        raw = open_regular_file(bundle)
    except OSError as error:
        raise BundleRejected(
            f"{bundle} cannot be read: {describe_read_error(error)}"
        ) from error
    with raw:
        size = bundle.stat().st_size

        def on_progress(done: Bytes) -> None:
            progress(f"unpacking {bundle.name}", done, size)

        return unpack_stream(str(bundle), raw, target, on_progress)


def unpack_stream(
    name: str,
    source: ByteStream,
    target: Path,
    on_progress: Callable[[Bytes], None] = lambda done: None,
) -> ExtractedBundle:
    """Extract and verify a bundle from a stream that may or may not be compressed (see
    `unpack_bundle`).

    `on_progress` is called with the number of bytes received so far. An OSError from
    the source is treated as the end of the stream.
    """
    buffered = io.BufferedReader(_CountingReader(source, on_progress), CHUNK_SIZE)
    limit = ExpansionLimit(buffered, MAXIMUM_JOURNAL_RATIO)
    extraction = _Extraction(name, target, limit)
    try:
        stream: Readable
        if buffered.peek(2)[:2] == _GZIP_MAGIC:
            stream = LimitedOutput(gzip.GzipFile(fileobj=limit, mode="rb"), limit)
        else:
            stream = io.BufferedReader(limit)
        for entry in read_entries(_LimitedReader(name, stream)):
            extraction.extract(entry)
    except ImplausibleExpansion as error:
        raise BundleRejected(f"{name} is not a plausible bundle: {error}") from error
    except EOFError as error:
        extraction.mark_truncated(f"is not complete: {error}")
    except (zlib.error, gzip.BadGzipFile, InvalidArchive) as error:
        extraction.mark_truncated(f"cannot be read to its end: {error}")
    return extraction.finish()


def _check_expansion(path: Path, limit: ExpansionLimit) -> None:
    """Raise ImplausibleExpansion if the file is a compressed segment that begins like a
    decompression bomb, alone or together with what the bundle's `limit` has counted. Its readers
    check the rest, and report any other damage.
    """
    segment = parse_segment_path(path)
    if segment is None or not segment.is_compressed:
        return
    try:
        with open_segment(segment) as file:
            limit.check(file.read(_CHECKED_HEAD))
    except ImplausibleExpansion:
        raise
    except READ_ERRORS:
        return


class _CountingReader(io.RawIOBase):
    """A reader that counts the bytes received from the source."""

    def __init__(
        self, source: ByteStream, on_progress: Callable[[Bytes], None]
    ) -> None:
        self.count: Bytes = 0
        self._source = source
        self._on_progress = on_progress

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            chunk = self._source.read(len(buffer))
        except OSError as error:
            raise EOFError(describe_read_error(error)) from error
        buffer[: len(chunk)] = chunk
        self.count += len(chunk)
        self._on_progress(self.count)
        return len(chunk)


class _LimitedReader:
    """A reader of the decompressed data that enforces the size limit."""

    def __init__(self, name: str, stream: Readable) -> None:
        self._name = name
        self._stream = stream
        self._count: Bytes = 0

    def read(self, size: Bytes) -> bytes:
        # Unlike `read`, `read1` returns the data that precedes a damaged position.
        chunk = self._stream.read1(size)
        self._count += len(chunk)
        if self._count > MAXIMUM_SIZE:
            raise BundleRejected(
                f"{self._name} is too large: it unpacks to more than {MAXIMUM_SIZE} "
                "bytes; export a shorter period"
            )
        return chunk


class _Extraction:
    """The state of one extraction."""

    def __init__(self, name: str, target: Path, limit: ExpansionLimit) -> None:
        self._name = name
        self._limit = limit
        self._target = target
        self._result = ExtractedBundle(target)
        self._digests: dict[str, str] = {}
        self._entries = 0
        self._is_truncated = False

    def extract(self, entry: ArchiveEntry) -> None:
        """Extract or skip one entry. Raises BundleRejected, EOFError, or OSError on
        writing.
        """
        self._entries += 1
        if self._entries > MAXIMUM_FILES:
            raise BundleRejected(
                f"{self._name} is too large: it holds more than {MAXIMUM_FILES} files"
            )
        match = _NAME.fullmatch(entry.name)
        if entry.name.removeprefix("./") == MANIFEST_NAME and entry.is_regular_file:
            self._read_manifest(entry)
        elif match is None:
            self._skip(entry, "is not a journal file name")
        elif not entry.is_regular_file:
            self._skip(entry, "is not a regular file")
        elif match[1] in self._digests:
            self._skip(entry, "occurs twice; the first copy is used")
        else:
            self._write_file(match[1], match[2], entry)

    def mark_truncated(self, reason: str) -> None:
        self._is_truncated = True
        if self._result.manifest is not None:
            return  # The manifest is the last file, so nothing is missing.
        if not self._result.folders:
            raise BundleRejected(f"{self._name} is not a bundle: it {reason}")
        self._report_defect("cut_off", f"{self._name} {reason}")

    def finish(self) -> ExtractedBundle:
        """Compare the files with the manifest. Raises BundleRejected if there is no
        journal.
        """
        result = self._result
        if result.manifest is not None:
            self._compare(result.manifest)
            for journal in result.manifest.journals:
                if journal.is_stopped and journal.folder in result.folders:
                    mark_stopped(self._target / journal.folder)
            self._write_restore_steps(result.manifest)
        elif not result.folders:
            first_defect = "".join(f"; {defect.text}" for defect in result.defects[:1])
            raise BundleRejected(
                f"{self._name} is not a bundle: it contains no journal{first_defect}; "
                "unpack it with the tool that created it, and specify the journal "
                "directories or the logs"
            )
        elif not self._is_truncated:
            self._report_defect(
                "unlisted",
                f"{self._name} has no readable {MANIFEST_NAME}, so its completeness cannot "
                "be verified",
            )
        return result

    def _write_file(self, name: str, folder: str, entry: ArchiveEntry) -> None:
        directory = self._target / folder
        if folder not in self._result.folders:
            directory.mkdir(
                mode=0o700, parents=True
            )  # Fails if it exists, even as a link.
            self._result.folders.add(folder)
        free = shutil.disk_usage(directory).free - RESERVED_FREE_SPACE
        if entry.size > free:
            raise BundleRejected(
                f"{self._name} does not fit: {entry.name} has {entry.size} bytes, but "
                f"{self._target} has only {max(free, 0)} free; set TMPDIR to a "
                "directory on another disk"
            )
        digest = hashlib.sha256()
        try:
            with (self._target / name).open("xb") as file:
                while chunk := entry.content.read(CHUNK_SIZE):
                    digest.update(chunk)
                    file.write(chunk)
        finally:
            self._digests[name] = digest.hexdigest()
        _check_expansion(self._target / name, self._limit)

    def _write_restore_steps(self, manifest: Manifest) -> None:
        for journal in manifest.journals:
            if journal.restore_steps and journal.folder in self._result.folders:
                lines = (f"{json.dumps(step)}\n" for step in journal.restore_steps)
                path = self._target / journal.folder / RESTORES_FILE
                path.write_text("".join(lines))

    def _read_manifest(self, entry: ArchiveEntry) -> None:
        if entry.size > MAXIMUM_MANIFEST_SIZE:
            self._skip(entry, f"is larger than {MAXIMUM_MANIFEST_SIZE} bytes")
            return
        text = b"".join(iter(lambda: entry.content.read(CHUNK_SIZE), b""))
        try:
            manifest = Manifest.model_validate_json(text)
        except ValidationError as error:
            reason = f"cannot be read: {error.errors()[0]['msg']}"
            self._skip(entry, reason)
            return
        self._result.manifest = manifest
        if manifest.bundle_format > BUNDLE_FORMAT:
            self._report_defect(
                "newer",
                f"{self._name} has format {manifest.bundle_format}; this program reads "
                f"up to {BUNDLE_FORMAT} and may miss newer content; use a newer release",
            )

    def _compare(self, manifest: Manifest) -> None:
        expected = {
            file.name: file.sha256
            for journal in manifest.journals
            for file in journal.files
        }
        for name in sorted(expected.keys() | self._digests.keys()):
            if expected.get(name) == self._digests.get(name):
                continue
            if name not in self._digests:
                reason = "is missing"
            elif name in expected:
                reason = "was modified after it was bundled"
            else:
                reason = "was added later"
            self._report_defect("changed", f"{self._name}: {name} {reason}")

    def _skip(self, entry: ArchiveEntry, reason: str) -> None:
        self._report_defect("left_out", f"{self._name}: {entry.name[:200]!r} {reason}")

    def _report_defect(self, kind: BundleDefectKind, text: str) -> None:
        defects = self._result.defects
        if len(defects) < MAXIMUM_REPORTED_DEFECTS:
            defects.append(BundleDefect(kind, text))
        elif len(defects) == MAXIMUM_REPORTED_DEFECTS:
            defects.append(
                BundleDefect(kind, f"{self._name}: further problems are not shown")
            )
