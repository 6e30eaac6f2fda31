"""A marker file, written before a clone starts, that identifies what an interrupted
clone left behind.

If the daemon is killed, the marker shows that the data directory holds a partial clone
and may be removed. pg_basebackup links tablespace directories into the data directory
only at the end, and refuses to start if one is not empty. The marker therefore also
lists the directories that were empty beforehand, whose later contents must come from
the clone, unless another volume has since been mounted on them.

The marker also records pg_wal's target and the administrator's other links before the removal,
so that the new copy gets the same links. Once nothing is left to delete, the marker is released:
it keeps only the links, and files that appear later are not taken for leftovers.
"""

import contextlib
import logging
import os
import re
from collections.abc import Iterable
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import remove_file
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.data_directory import (
    all_links,
    clone_marker_path,
    is_empty,
    owned_locations,
    reporting_errors,
)
from regnal.bridges.postgres.pgdata.linked_directories import (
    cluster_entries,
    find_other_owner,
    location_of,
    read_system_identifier,
)
from regnal.bridges.postgres.pgdata.rebuild_marker import (
    RebuildMarker,
    read_rebuild_marker,
    write_rebuild_marker,
)
from regnal.bridges.postgres.pgdata.staging import (
    move_and_link,
    nested_user_links,
    user_links,
)
from regnal.bridges.postgres.pgdata.tool_options import ToolOption
from regnal.bridges.postgres.pgdata.volumes import delete, is_writable, volume_of
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.provision import destinations
from regnal.bridges.postgres.provision.replica_methods import BASEBACKUP
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.postgres import Upstream

# Unused, like `clone_tablespaces`. Both were released and have no current equivalent.
VERSION_DIRECTORY = re.compile(r"PG_[0-9.]+_[0-9]+")

logger = logging.getLogger(__name__)


class CloneLeftovers:
    """The marker and leftovers of the current clone, or of the last unfinished one."""

    def __init__(self, options: PostgresOptions) -> None:
        self._options = options
        self._marker = clone_marker_path(options)
        found = read_rebuild_marker(self._marker)
        self._volumes = dict(found.volumes) if found else {}
        """The directories that the clone writes to, each with its volume at the start."""
        self.wal_location = found.wal if found else None
        """The directory that pg_wal was linked to, or None if it was not a link."""
        self._links = dict(found.links) if found else {}
        """The name and target of each link to something like a certificate or a log."""
        self._wal_volume: str | None = None
        """The volume of `wal_location`, if this object has seen the link itself."""
        self._wal_system: str | None = None
        """The system identifier of the data that had the link, under the same condition."""
        self.had_marker = found is not None
        """True if a marker existed when this object was created, which means that an
        earlier rebuild did not finish.
        """

    def note_links(self) -> None:
        """Remember the links in the data directory, before they are deleted.

        Raises OperationError.
        """
        data_dir = self._options.data_dir
        link = wal_directory(data_dir)
        with reporting_errors(data_dir):
            self._links |= {
                str(one.relative_to(data_dir)): str(one.readlink())
                for one in (*user_links(data_dir), *nested_user_links(data_dir))
            }
            location = location_of(link)
            if not link.is_symlink() or location.is_relative_to(data_dir.resolve()):
                return
            if location in owned_locations(self._options):
                self.wal_location, self._wal_volume = location, volume_of(location)
                self._wal_system = read_system_identifier(data_dir)
            else:
                _warn_of_lost_link(location, "is missing or belongs to another cluster")

    def restore_links(self) -> None:
        """Give a finished clone the links of the former data. Raises OperationError.

        A link replaces the source's file of the same name, unless its target is missing.
        """
        self._restore_wal_link()
        data_dir = self._options.data_dir
        for name, target in self._links.items():
            link = data_dir / name
            with reporting_errors(link):
                if not link.is_symlink() and any(
                    one.resolve().is_relative_to(link.resolve())
                    for one in all_links(data_dir)
                ):
                    logger.warning(
                        "%s is no longer a link to %s, because the clone has put a tablespace there.",
                        link,
                        target,
                    )
                elif os.path.exists(link.parent / target) or not os.path.lexists(link):  # noqa: PTH110 - never raises
                    link.parent.mkdir(mode=0o700, exist_ok=True)
                    delete(link)
                    link.symlink_to(target)

    @property
    def has_links(self) -> bool:
        return self.wal_location is not None or bool(self._links)

    def _restore_wal_link(self) -> None:
        """Move the WAL of a finished clone to `wal_location` or else to the `waldir` of
        pg_basebackup, unless the method has linked pg_wal itself.  Raises OperationError.
        """
        data_dir = self._options.data_dir
        link = wal_directory(data_dir)
        location = self.wal_location or destinations.configured_wal_location(
            self._options.replica_methods.get(BASEBACKUP)
        )
        if location is None or link.is_symlink() or location.is_relative_to(data_dir):
            return
        self.discard_old_wal()
        with reporting_errors(location):
            if not (is_writable(location) and self._is_unused(location)):
                _warn_of_lost_link(location, "is not writable or contains other WAL")
                return
            self.write_marker((location,))
            move_and_link(link, location)

    def discard_old_wal(self) -> None:
        """Delete the WAL of the data that a method with `keep_data` has overwritten.

        Raises OperationError.
        """
        if self.wal_location is not None:
            with reporting_errors(self.wal_location):
                if volume_of(self.wal_location) == self._wal_volume:
                    self._empty(self.wal_location)

    def write_marker(
        self, directories: Iterable[Path] = (), *, is_released: bool = False
    ) -> None:
        """Record that a clone is starting and will also write to `directories`. Directories
        that already contain cluster files are not recorded.
        """
        try:
            self._volumes = {
                directory: volume_of(directory)
                for directory in directories
                if self._is_unused(directory)
            }
            marker = RebuildMarker(
                data_volume=volume_of(self._options.data_dir),
                volumes=self._volumes,
                wal=self.wal_location,
                links=self._links,
                is_released=is_released,
            )
            write_rebuild_marker(self._marker, marker)
        except OSError as error:
            # Without the marker, an administrator must clean up if the daemon dies.
            logger.info("Could not write the clone marker file: %s.", error)

    def spare_new_volumes(self) -> None:
        """Forget and unlink each directory on which a volume was mounted after the clone
        had started. Its files are not the clone's.  Raises OperationError.
        """
        data_dir = self._options.data_dir
        for directory, volume in list(self._volumes.items()):
            with reporting_errors(directory):
                if volume in (None, volume_of(directory)):
                    continue
                logger.warning(
                    "Keeping the files in %s, because its volume has changed since the "
                    "clone started.",
                    directory,
                )
                for link in list(all_links(data_dir)):
                    if location_of(link) == directory.resolve():
                        link.unlink()
            del self._volumes[directory]

    def clear(self) -> None:
        """Remove what the copy has written, unless another cluster has since begun to use
        the directory.  Raises OperationError."""
        self.spare_new_volumes()
        for directory in self._volumes:
            with reporting_errors(directory):
                self._empty(directory)

    def remove_marker(self) -> None:
        """Remove the marker. Raises OperationError."""
        self._volumes = {}
        with reporting_errors(self._marker):
            if path_exists(self._marker):
                remove_file(self._marker)

    @property
    def is_inside(self) -> bool:
        """Return True if the marker is inside the data directory."""
        return self._marker.parent == self._options.data_dir

    @property
    def has_external_files(self) -> bool:
        """Return True if a recorded WAL or tablespace directory may hold leftovers."""
        return not all(map(self._is_unused, self._volumes))

    def _empty(self, directory: Path) -> None:
        version = binary_version(self._options)
        if (
            find_other_owner(
                directory, self._options.data_dir, version, self._wal_system
            )
            is None
        ):
            for path in cluster_entries(directory, version):
                delete(path)

    def _is_unused(self, directory: Path) -> bool:
        try:
            return not cluster_entries(directory, binary_version(self._options))
        except OSError:
            return False


def release_if_nothing_is_left(server: LocalServer) -> None:
    """Stop regarding the contents of the directories as leftovers, if they are all empty.

    The next attempt can be much later, and an administrator may put data there meanwhile.
    """
    data_dir = server.options.data_dir
    with contextlib.suppress(OSError):
        if path_exists(data_dir) and not is_empty(data_dir):
            return
        server.was_data_removed = False
        leftovers = CloneLeftovers(server.options)
        if leftovers.had_marker and not leftovers.has_external_files:
            leftovers.write_marker(is_released=True)


def clone_tablespaces(
    operation: OperationContext, source: Upstream, tool_options: Iterable[ToolOption]
) -> tuple[Path, ...]:
    """Return the tablespace directories of a clone of the source.  Raises Cancelled."""
    locations = destinations.tablespace_locations(operation, source)
    found = destinations.read_destinations(
        operation.options.data_dir, tool_options, locations
    )
    return tuple(found.tablespaces.values())


def _warn_of_lost_link(location: Path, problem: str) -> None:
    logger.warning(
        "The link from pg_wal to %s is not kept, because that directory %s.",
        location,
        problem,
    )
