"""The schema of `manifest.json`, the last file in a bundle.

Format 2 summarizes each journal: the final configuration, program versions and daemon
starts. Format 1 lists only the files and their digests, and remains readable.
"""

from typing import Any

from pydantic import BaseModel, ConfigDict

from regnal.journal.ending import JournalEnd
from regnal.journal.metadata import DaemonStart, RecordedConfiguration
from regnal.messages.base import Bytes, MemberName
from regnal.messages.masking import masked

BUNDLE_FORMAT = 2

MANIFEST_NAME = "manifest.json"

MAXIMUM_MANIFEST_SIZE: Bytes = 16 * 1024**2
"""Size limit. A manifest for 100 members with 100 segments each takes a few MiB."""


class _ManifestModel(BaseModel):
    model_config = ConfigDict(extra="ignore")


class BundledFile(_ManifestModel):
    name: str
    """Path in the archive: the journal's number, a slash and the file name."""

    size: Bytes
    sha256: str


class BundledStart(_ManifestModel):
    """One start of the member's daemon."""

    at: str
    incarnation: int
    boot: str
    versions: dict[str, str]


class BundledConfiguration(_ManifestModel):
    """The configuration in effect at the end of the bundled records, with secrets
    masked.
    """

    at: str
    document: dict[str, Any]


class BundledJournal(_ManifestModel):
    """One member's journal at the time it was bundled.

    A field is None if it was not determined. For example, a daemon that serves its
    journal does not verify the hash chain first.
    """

    member: MemberName | None
    folder: str
    scope: str | None = None
    system_identifier: str | None = None
    origin: str | None = None
    """The location from which the journal was obtained."""

    first: int | None = None
    """Number of the first record."""

    head: str | None = None
    """The last record's number and hash, as `number:hash`, which makes later truncation
    detectable.
    """

    records: int | None = None
    is_whole: bool | None = None
    end: JournalEnd | None = None
    """How the original journal ended when it was exported."""

    is_masked_copy: bool = False
    """The export masked secrets, so the hashes differ from those that other members saw."""

    is_stopped: bool = False
    """The member could not write the journal's latest records."""

    damages: tuple[str, ...] = ()
    starts: tuple[BundledStart, ...] = ()
    configuration: BundledConfiguration | None = None
    restore_steps: tuple[dict[str, Any], ...] = ()
    """The lines of `restores.jsonl`. Earlier releases would report that file as a defect."""

    files: tuple[BundledFile, ...]


class Manifest(_ManifestModel):
    """The description of a whole bundle."""

    bundle_format: int
    journal_format: int
    made_at: str
    made_by: str
    since: str | None = None
    until: str | None = None
    """End of the requested time range, or None if unlimited. The bundle contains every
    segment that overlaps the range.
    """

    troubles: tuple[str, ...] = ()
    """Descriptions of what is missing and why, such as unreachable members."""

    journals: tuple[BundledJournal, ...]


def to_bundled_start(start: DaemonStart) -> BundledStart:
    return BundledStart(
        at=start.at,
        incarnation=start.incarnation,
        boot=start.boot,
        versions=start.versions,
    )


def to_bundled_configuration(
    found: RecordedConfiguration | None,
) -> BundledConfiguration | None:
    if found is None:
        return None
    return BundledConfiguration(at=found.at, document=masked(found.document))
