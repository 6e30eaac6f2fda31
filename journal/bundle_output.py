"""Create bundles, which combine the journals of one or more members in one file.

A bundle is a tar archive, compressed with gzip when it is written to a file. It
contains each member's unmodified segments, followed by `manifest.json`. The manifest
has a digest of every file and the head of every hash chain, so the recipient can verify
the bundle. A daemon serves its own journal in the same format (`GET
/journal?whole=true`).
"""

import gzip
import hashlib
import json
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from regnal.journal.bundle_archive import (
    CHUNK_SIZE,
    END_MARKER,
    tar_header,
    tar_padding,
)
from regnal.journal.bundle_manifest import (
    BUNDLE_FORMAT,
    MANIFEST_NAME,
    BundledFile,
    BundledJournal,
    Manifest,
    to_bundled_configuration,
    to_bundled_start,
)
from regnal.journal.encoding import FORMAT, masked_line
from regnal.journal.metadata import (
    RecordedConfiguration,
    find_last_configuration,
    summarize_journal,
    summarize_start_records,
)
from regnal.journal.paths import (
    COALESCE_FILE,
    Segment,
    list_segments,
    open_private_file,
)
from regnal.journal.progress import Progress, ignore_progress
from regnal.journal.reader import ALL_RECORDS, JournalWindow
from regnal.journal.restores import read_steps
from regnal.journal.segment_input import open_regular_file, select_segments
from regnal.journal.stop_marker import is_marked_stopped
from regnal.journal.verification import VerificationResult, verify
from regnal.messages.base import Bytes
from regnal.messages.frozen import frozen

MAXIMUM_RESTORE_STEPS = 200
"""Number of a member's latest restore steps that are bundled, which keeps the manifest small."""

_GZIP_LEVEL = 1
"""gzip level. It is low because most segments are already compressed and a user is
waiting.
"""


@frozen
class BundleInput:
    """A journal to include in a bundle."""

    directory: Path
    origin: str | None = None
    """The journal's source, as shown to the user."""

    configuration: RecordedConfiguration | None = None
    """The configuration in effect, used if the journal no longer contains it."""

    is_masked_copy: bool = False
    is_stopped: bool = False
    """True if the journal's writer reports a stop, which it may have been unable to mark."""


class BundleMetadata(NamedTuple):
    """Metadata of a new bundle: its creator, time range and known omissions."""

    made_at: str
    made_by: str
    """Name and version of the program that creates the bundle."""

    window: JournalWindow = ALL_RECORDS
    """The time range. Every segment that overlaps it is included in full."""

    problems: tuple[str, ...] = ()


def write_bundle(
    target: Path,
    contents: Sequence[BundleInput],
    metadata: BundleMetadata,
    progress: Progress = ignore_progress,
) -> Manifest:
    """Verify the journals' hash chains and write the bundle file atomically.

    Raises OSError.
    """
    temporary = target.with_name(f"{target.name}.new")
    bundle = Bundle(contents, metadata, verify_chains=True, progress=progress)
    try:
        with (
            open_private_file(temporary) as raw,
            gzip.GzipFile("", "wb", _GZIP_LEVEL, raw, mtime=0) as compressed,
        ):
            for chunk in bundle.chunks():
                compressed.write(chunk)
        temporary.replace(target)
    finally:
        temporary.unlink(missing_ok=True)
    return bundle.manifest


class Bundle:
    """A bundle that is generated as a stream of chunks."""

    manifest: Manifest
    """The manifest. It is available after all chunks have been consumed."""

    def __init__(
        self,
        contents: Sequence[BundleInput],
        metadata: BundleMetadata,
        *,
        verify_chains: bool,
        progress: Progress = ignore_progress,
    ) -> None:
        """Set `verify_chains` to verify the hash chains; a daemon leaves that to its
        client.
        """
        self._contents = contents
        self._metadata = metadata
        self._verify_chains = verify_chains
        self._progress = progress
        self._files: list[BundledFile] = []

    def chunks(self) -> Iterator[bytes]:
        """Yield the uncompressed archive.

        Raises OSError. The output so far then has no manifest and is not a valid
        bundle.
        """
        journals = []
        for number, content in enumerate(self._contents, 1):
            folder = f"{number:04d}"
            self._files = []
            description = self._describe(folder, content)
            yield from self._journal_chunks(folder, content.directory)
            journals.append(
                description.model_copy(update={"files": tuple(self._files)})
            )
        metadata = self._metadata
        self.manifest = Manifest(
            bundle_format=BUNDLE_FORMAT,
            journal_format=FORMAT,
            made_at=metadata.made_at,
            made_by=metadata.made_by,
            since=metadata.window.since,
            until=metadata.window.until,
            troubles=metadata.problems,
            journals=tuple(journals),
        )
        text = self.manifest.model_dump_json(indent=2).encode() + b"\n"
        yield (
            tar_header(MANIFEST_NAME, len(text))
            + text
            + tar_padding(len(text))
            + END_MARKER
        )

    def _describe(self, folder: str, content: BundleInput) -> BundledJournal:
        """Describe a journal. Records written later may be bundled without being
        counted.
        """
        window = self._metadata.window
        found = list_segments(content.directory)
        selected = select_segments(found, since=window.since, until=window.until)
        if self._verify_chains:
            summary = summarize_journal(
                content.directory, since=window.since, until=window.until
            )
            configuration = find_last_configuration(selected)
        else:
            summary, configuration = summarize_start_records(selected), None
        if configuration is None and selected:
            before = found[: found.index(selected[0])]
            configuration = find_last_configuration(before) or content.configuration
        description = BundledJournal(
            member=summary.member,
            folder=folder,
            scope=summary.scope,
            system_identifier=summary.system_identifier,
            origin=content.origin,
            is_masked_copy=content.is_masked_copy,
            is_stopped=content.is_stopped or is_marked_stopped(content.directory),
            starts=tuple(map(to_bundled_start, summary.starts)),
            configuration=to_bundled_configuration(configuration),
            restore_steps=_read_restore_steps(content.directory),
            files=(),
        )
        if not self._verify_chains:
            return description
        result = verify(
            content.directory,
            window=window,
            on_progress=lambda done: self._progress(f"checking {folder}", done, None),
        )
        return description.model_copy(update=_verification_fields(result))

    def _journal_chunks(self, folder: str, directory: Path) -> Iterator[bytes]:
        paths = list(self._paths(directory))
        total = sum(path.stat().st_size for path in paths if path.exists())
        done: Bytes = 0
        for path in paths:
            self._progress(f"packing {folder}", done, total)
            with _open(path) as file:
                size = os.fstat(file.fileno()).st_size  # The file may still be growing.
                yield from self._file_chunks(
                    f"{folder}/{Path(file.name).name}", file, size
                )
            done += size

    def _file_chunks(self, name: str, file: BinaryIO, size: Bytes) -> Iterator[bytes]:
        yield tar_header(name, size)
        digest = hashlib.sha256()
        remaining = size
        while remaining:
            chunk = file.read(min(remaining, CHUNK_SIZE))
            if not chunk:
                raise OSError(f"{file.name} became shorter while it was read")
            digest.update(chunk)
            remaining -= len(chunk)
            yield chunk
        yield tar_padding(size)
        self._files.append(BundledFile(name=name, size=size, sha256=digest.hexdigest()))

    def _paths(self, directory: Path) -> Iterator[Path]:
        window = self._metadata.window
        selected = select_segments(
            list_segments(directory), since=window.since, until=window.until
        )
        # Read the held records first. If they are flushed meanwhile, the bundle has
        # them twice instead of not at all.
        if (directory / COALESCE_FILE).is_file() and window.until is None:
            yield directory / COALESCE_FILE
        for segment in selected:
            if _is_readable(segment):
                yield segment.path
            if segment.is_pinned:
                yield segment.pin


def _read_restore_steps(directory: Path) -> tuple[dict[str, Any], ...]:
    steps = list(read_steps(directory))[-MAXIMUM_RESTORE_STEPS:]
    return tuple(
        json.loads(masked_line(step.model_dump_json().encode())) for step in steps
    )


def _verification_fields(result: VerificationResult) -> dict[str, object]:
    return {
        "first": result.first or None,
        "head": str(result.head) if result.records else None,
        "records": result.records,
        "is_whole": result.is_whole,
        "end": result.end,
        "damages": tuple(map(str, result.damages)),
    }


def _is_readable(segment: Segment) -> bool:
    """Return False if the segment cannot be opened. Verification reports it as damage."""
    try:
        _open(segment.path).close()
    except OSError:
        return False
    return True


def _open(path: Path) -> BinaryIO:
    """Open the file, or its compressed version if it has just been compressed."""
    try:
        return open_regular_file(path)
    except FileNotFoundError:
        return open_regular_file(path.with_name(f"{path.name}.gz"))
