"""`regnal.cluster.json`, a copy of the last known cluster state in the data directory.

If a member starts after the DCS has lost its data, the file tells it which members to
query and which may become the leader. The file is ignored in a copy of the data
directory, because data restored from a backup starts a separate cluster.
"""

import json
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from regnal.configuration.dynamic_cache_file import read_cache_file, write_cache_file
from regnal.messages.cluster import ClusterView

FILE_NAME = "regnal.cluster.json"

logger = logging.getLogger(__name__)


class ClusterCacheFile:
    """The reader and writer of the file. It is not thread-safe."""

    def __init__(self, data_dir: Path, location: Sequence[str]) -> None:
        """Create the accessor. `location` is the type of DCS, followed by what identifies the
        cluster in it. A file that was saved for another cluster is ignored.
        """
        self._data_dir = data_dir
        self._location = location
        self._view: ClusterView | None = None

    def read(self) -> ClusterView | None:
        """Return the saved snapshot, or None if it is missing, is invalid or belongs to
        another data directory.
        """
        try:
            text = read_cache_file(self._data_dir, FILE_NAME)
            if text is None:
                return None
            found = json.loads(text)
            (section, *rest), cluster = found["of"], found["cluster"]
            if rest != self._identity()[1:]:
                return None
            if section != self._location[0]:
                _reset_revisions(cluster)
            if "term" in found:
                cluster["sync"]["term"] = found["term"]
            return ClusterView.model_validate(cluster)
        except (OSError, ValueError, KeyError, TypeError, ValidationError) as error:
            path = self._data_dir / FILE_NAME
            logger.warning("Ignoring %s: %s", path, error)
            return None

    def save(self, view: ClusterView) -> None:
        self._view = view
        self.rewrite()

    def rewrite(self) -> None:
        """Write the last snapshot again, because a clone or rewind may have replaced
        the file with another member's.
        """
        if self._view is None:
            return
        try:
            content = {"of": self._identity(), **_content(self._view)}
            document = json.dumps(content, separators=(",", ":"))
            if read_cache_file(self._data_dir, FILE_NAME) != document:
                write_cache_file(self._data_dir, document, FILE_NAME)
        except FileNotFoundError:
            return  # no data directory yet
        except OSError as error:
            path = self._data_dir / FILE_NAME
            logger.warning("%s cannot be written: %s", path, error)

    def _identity(self) -> list[str | int]:
        """Return the DCS location and the inode of pg_control. PostgreSQL updates that
        file in place, so the inode changes only in a copy.
        """
        control = self._data_dir / "global" / "pg_control"
        return [*self._location, control.stat().st_ino]


def _reset_revisions(cluster: dict[str, Any]) -> None:
    """Make every snapshot of another type of DCS appear later than the saved one. An empty DCS then
    counts as a deliberate new start, like `regnalctl remove`.
    """
    cluster["position"] = {"revision": 0}
    if cluster.get("sync"):
        cluster["sync"]["revision"] = 0


def _content(view: ClusterView) -> dict[str, object]:
    """Keep the term record outside `cluster`, where release 0.4.0 reads it after a downgrade."""
    cluster = view.model_dump(exclude={"sync": {"term"}}, exclude_defaults=True)
    if view.term is None:
        return {"cluster": cluster}
    return {"cluster": cluster, "term": view.term.model_dump()}
