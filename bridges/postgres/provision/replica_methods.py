"""The configured replica creation methods and their options."""

import logging
import os
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.data_directory import reporting_errors
from regnal.bridges.postgres.pgdata.kept_data import kept_among_live_files
from regnal.bridges.postgres.pgdata.tool_options import (
    InvalidOptions,
    ToolOption,
    is_allowed_for_basebackup,
    is_true,
    read_tool_options,
)
from regnal.bridges.postgres.pgdata.unarchived_wal import diverged_directories
from regnal.bridges.postgres.pgdata.volumes import VOLUME_ENTRIES, entries
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.messages.frozen import frozen
from regnal.messages.postgres import CheckClone, ClonePostgres
from regnal.messages.reasons import because

BASEBACKUP = "basebackup"

RESERVED_KEYS = (
    "command",
    "no_params",
    "no_leader",
    "no_master",
    "keep_data",
    "backup_tool",
)
"""Keys of a method's section that Regnal itself interprets. The others become arguments
(REPL-02).
"""

Section: TypeAlias = Mapping[str, Any] | Sequence[Any]

logger = logging.getLogger(__name__)


@frozen
class CloneMethod:
    name: str
    section: Section
    """The method's configuration section. For `basebackup`, it may be a list."""

    @property
    def is_custom(self) -> bool:
        return self.name != BASEBACKUP

    @property
    def needs_source(self) -> bool:
        return not (self.is_custom and self.has_flag("no_leader", "no_master"))

    @property
    def keeps_data(self) -> bool:
        return self.is_custom and self.has_flag("keep_data")

    @property
    def is_from_backup_tool(self) -> bool:
        """Return True for the method that is derived from `backup.tool`."""
        return self.is_custom and self.has_flag("backup_tool")

    @property
    def settings(self) -> Mapping[str, Any]:
        return self.section if isinstance(self.section, Mapping) else {}

    @property
    def command(self) -> list[str]:
        """Return a custom method's command as an argument list."""
        return shlex.split(str(self.settings.get("command") or self.name))

    def has_flag(self, *flags: str) -> bool:
        """Return True if any of the named flags is enabled in the method's
        configuration section.
        """
        return any(is_true(self.settings.get(flag)) for flag in flags)


def usable_methods(
    options: PostgresOptions, command: ClonePostgres | CheckClone
) -> Iterator[CloneMethod]:
    """Yield the methods in order; without a source, only those that need none.

    The leader of a standby cluster has its own list (SBY-05). Raises OperationError.
    """
    names = options.create_replica_methods
    if command.remote and options.remote is not None:
        names = options.remote.create_replica_methods
    usable = _sparing_kept_data(options, names or (BASEBACKUP,))
    for name in usable if command.is_requested else _sparing_kept_wal(options, usable):
        section: object = options.replica_methods.get(name)
        method = CloneMethod(
            name, section if isinstance(section, Mapping | list | tuple) else {}
        )
        if command.source is not None or not method.needs_source:
            yield method


def _sparing_kept_data(options: PostgresOptions, names: Sequence[str]) -> Sequence[str]:
    """Return only `basebackup`, if it is listed and a custom method could delete the data
    that a restore has kept, or the contents of a directory such as lost+found. pgBackRest and
    Barman delete every file that the backup lacks.
    """
    if BASEBACKUP not in names or len(names) == 1:
        return names
    with reporting_errors(options.data_dir):
        volume_entries = (
            directory / name
            for directory in (options.data_dir, wal_directory(options.data_dir))
            for name in VOLUME_ENTRIES
        )
        kept = [
            *kept_among_live_files(options.data_dir),
            *(
                one
                for one in volume_entries
                if os.access(one, os.R_OK | os.W_OK) and entries(one)
            ),
        ]
    if not kept:
        return names
    logger.info(
        "Using only basebackup, because a custom method could delete the old data in %s.",
        kept[0],
    )
    return (BASEBACKUP,)


def _sparing_kept_wal(options: PostgresOptions, names: Sequence[str]) -> Sequence[str]:
    """Return only `basebackup` if diverged WAL is kept inside the data directory, where a custom
    method could delete it. Raise OperationError if that method is not listed.
    """
    with reporting_errors(options.data_dir):
        kept = diverged_directories(options.data_dir)
        if not kept or not kept[0].resolve().is_relative_to(options.data_dir.resolve()):
            return names
    if BASEBACKUP in names:
        return (BASEBACKUP,)
    error = f"the method {names[0]} could delete it there"
    raise OperationError(because("WAL_NOT_KEPT", directory=str(kept[0]), error=error))


def base_backup_options(
    options: PostgresOptions, method: CloneMethod
) -> Iterator[ToolOption]:
    """Yield the configured pg_basebackup options. Those that would break the clone are
    logged and skipped (REPL-07).
    """
    try:
        configured = read_tool_options(method.section)
    except InvalidOptions as error:
        logger.error("Ignoring postgresql.basebackup: %s", error)
        return
    for option in configured:
        if option.name in RESERVED_KEYS:
            continue
        if is_allowed_for_basebackup(option, binary_version(options)):
            yield option
        else:
            logger.error(
                "Ignoring option %s, which postgresql.basebackup does not allow.",
                option.name,
            )
