"""The directories that initdb or pg_basebackup writes to, and the arguments for them."""

import contextlib
import logging
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from regnal.bridges.postgres.pgdata.linked_directories import STAGING
from regnal.bridges.postgres.pgdata.tool_options import (
    InvalidOptions,
    ToolOption,
    read_tool_options,
)
from regnal.bridges.postgres.replication.remote_connections import connect_upstream
from regnal.bridges.postgres.server.connections import (
    SessionFailed,
    SessionTimeout,
    StatementFailed,
)
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream

QUERY_TIMEOUT: Seconds = 5.0

MAPPING_OPTION = "tablespace-mapping"
MAPPING_SEPARATOR = re.compile(r"(?<!\\)=")
"""Separator between the two directories of a tablespace mapping. An equals sign within
a path is escaped with a backslash.
"""

LOCATIONS_QUERY = (
    "SELECT pg_catalog.pg_tablespace_location(oid) FROM pg_catalog.pg_tablespace"
)

logger = logging.getLogger(__name__)


@frozen
class Destinations:
    data_dir: Path
    wal: Path | None
    """The value of the `waldir` option, if any."""

    tablespaces: Mapping[Path, Path]
    """The local directory for each tablespace location of the source."""

    other_options: tuple[ToolOption, ...]

    @property
    def external_directories(self) -> tuple[Path, ...]:
        """The directories other than the data directory."""
        return (*filter(None, (self.wal,)), *self.tablespaces.values())

    def arguments(self) -> Iterator[str]:
        """Yield the program's options, which name staging directories.  The caller must
        call `unstage` afterwards.

        A volume that is mounted while the program runs has no staging directory, so the
        program can neither overwrite its files nor delete them when it fails.
        """
        yield f"--pgdata={self.data_dir / STAGING}"
        if self.wal is not None:
            yield f"--waldir={self.wal / STAGING}"
        for source_path, local_path in self.tablespaces.items():
            yield f"--{MAPPING_OPTION}={_escape(source_path)}={_escape(local_path / STAGING)}"
        yield from (option.argument for option in self.other_options)


def read_destinations(
    data_dir: Path,
    tool_options: Iterable[ToolOption],
    locations: Iterable[Path] | None = None,
) -> Destinations:
    """Return the directories that the program's options select.

    `locations` lists the source's tablespaces. If it is None, those in the mappings are
    assumed.
    """
    wal, mapping, others = None, dict[Path, Path](), []
    for option in tool_options:
        parts = [
            part.replace(r"\=", "=")
            for part in MAPPING_SEPARATOR.split(option.value or "")
        ]
        if _abbreviates(option, "waldir", "wald") and option.value:
            wal = Path(option.value)
        elif _abbreviates(option, MAPPING_OPTION, "tab") and len(parts) == 2:
            mapping.setdefault(Path(parts[0]), Path(parts[1]))
        else:
            others.append(option)
    if locations is not None:
        mapping = {
            source_path: mapping.get(source_path, source_path)
            for source_path in locations
        }
    return Destinations(data_dir, wal, mapping, tuple(others))


def configured_wal_location(*sections: object) -> Path | None:
    """Return the first `waldir` in these sections of initdb or pg_basebackup options."""
    for section in sections:
        with contextlib.suppress(InvalidOptions):
            if wal := read_destinations(Path(), read_tool_options(section)).wal:
                return wal
    return None


def tablespace_locations(
    operation: OperationContext, source: Upstream
) -> tuple[Path, ...] | None:
    """Return the source's tablespace locations outside its data directory, or None if it
    could not be asked.  Raises Cancelled."""
    for account in ("rewind", "superuser", "replication"):
        try:
            session = connect_upstream(
                operation.options, source, account, {}, cancel=operation.cancel
            )
            with contextlib.closing(session):
                rows = session.query(
                    LOCATIONS_QUERY, timeout=QUERY_TIMEOUT, cancel=operation.cancel
                )
        except (SessionFailed, StatementFailed) as error:
            logger.info("Could not list the tablespaces of the source: %s.", error)
            if isinstance(error, SessionTimeout):
                break
        else:
            return tuple(Path(path) for (path,) in rows if path.startswith("/"))
    return None


def _abbreviates(option: ToolOption, name: str, shortest: str) -> bool:
    return name.startswith(option.name) and option.name.startswith(shortest)


def _escape(path: Path) -> str:
    return str(path).replace("=", r"\=")
