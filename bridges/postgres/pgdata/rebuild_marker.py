"""The format of the file `DATA_DIR.copying`, which exists from the start of a rebuild
until the clone is complete. `provision/clone_cleanup.py` describes its use.
"""

import json
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, replace_file
from regnal.messages.frozen import frozen


@frozen
class RebuildMarker:
    data_volume: str | None = None
    """The mount point of the data directory's volume, or None if it is not recorded."""

    volumes: Mapping[Path, str | None] = field(default_factory=dict)
    """The other directories that the clone writes to, each with its mount point at the
    start, or None if that is not recorded.
    """

    wal: Path | None = None
    """The directory that pg_wal was linked to, or None if it was not a link."""

    links: Mapping[str, str] = field(default_factory=dict)
    """The name and target of each other link at the top of the data directory."""

    is_released: bool = False
    """True if nothing is left to delete."""


def read_rebuild_marker(path: Path) -> RebuildMarker | None:
    """Return the marker, or None if there is none.  An unreadable or truncated file counts
    as a marker that records nothing.  Raises OSError if its existence is unknown.
    """
    if not path_exists(path):
        return None
    try:
        match json.loads(path.read_text()):
            case [{"volumes": dict(volumes), "wal": wal} as record]:
                return RebuildMarker(
                    data_volume=record.get("data_volume"),
                    volumes={Path(name): one for name, one in volumes.items()},
                    wal=Path(wal) if wal else None,
                    links=dict(record.get("links", {})),
                    is_released=record.get("is_released") is True,
                )
            case directories:  # written by an earlier release
                return RebuildMarker(volumes=dict.fromkeys(map(Path, directories)))
    except OSError, ValueError, TypeError:
        return RebuildMarker()


def write_rebuild_marker(path: Path, marker: RebuildMarker) -> None:
    """Write the marker durably.  Raises OSError."""
    # Release 0.4.0 reads the record from a list after a downgrade.
    record = {
        "data_volume": marker.data_volume,
        "volumes": {str(name): one for name, one in marker.volumes.items()},
        "wal": marker.wal and str(marker.wal),
        "links": dict(marker.links),
        "is_released": marker.is_released,
    }
    replace_file(path, json.dumps([record]), OWNER_ONLY)
