"""Read a data directory's pg_control file with pg_controldata."""

import logging
import struct
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.wal import (
    parse_lsn,
    read_preceding_switch,
    read_record_length,
    record_end,
    wal_directory,
)
from regnal.bridges.postgres.process.run import (
    CancelToken,
    ProgramResult,
    find_binary,
    run_program,
)
from regnal.messages.base import LSN, Seconds
from regnal.messages.postgres import ControlData

TIMEOUT: Seconds = 10.0
"""Timeout for pg_controldata. It reads one block, so a longer run means that the disk
is stalled.
"""

CONTROL_FILE = Path("global", "pg_control")
STATE = struct.Struct("=QIIi")
SEGMENT_SIZES = tuple(1 << bits for bits in range(20, 31))
BLOCK_SIZES = tuple(1 << bits for bits in range(10, 17))
"""Valid WAL block sizes in bytes (--with-wal-blocksize). `SEGMENT_SIZES` lists the
valid values of --wal-segsize.
"""

SHUT_DOWN_STATES = (1, 2)
"""The pg_control states of a server that was shut down cleanly: DB_SHUTDOWNED and
DB_SHUTDOWNED_IN_RECOVERY of catalog/pg_control.h.
"""

IN_PRODUCTION_STATE = 6

logger = logging.getLogger(__name__)

Fields = Mapping[str, str]
"""Output of pg_controldata, as a mapping from label to unparsed value."""


def read_control_data(options: PostgresOptions) -> ControlData | None:
    """Return the parsed control data, or None if pg_controldata failed or its output is
    unusable. Failures are logged.
    """
    fields = read_fields(options)
    return parse_control_data(fields, options.data_dir) if fields else None


class _CachedFields(NamedTuple):
    """A cached result of pg_controldata."""

    cache_key: tuple[Path, bytes]
    """Cache key: the path of the program and the content of pg_control."""

    fields: Fields


_cache: deque[_CachedFields] = deque(maxlen=1)
"""Cache of the last result. During a stop, several threads read the same file."""


def read_fields(options: PostgresOptions) -> Fields:
    """Return the output of pg_controldata. On failure, log it and return an empty
    mapping.
    """
    cache_key = _cache_key(options)
    for cached in tuple(_cache):
        if cached.cache_key == cache_key:
            return cached.fields
    fields = _read_uncached(options)
    if fields and cache_key is not None and cache_key == _cache_key(options):
        _cache.append(_CachedFields(cache_key, fields))
    return fields


def _cache_key(options: PostgresOptions) -> tuple[Path, bytes] | None:
    """Return the cache key, or None if it cannot be read. Running the program then
    reports the error.
    """
    try:
        content = (options.data_dir / CONTROL_FILE).read_bytes()
        return find_binary(options, "pg_controldata"), content
    except OSError, OperationError:
        return None


def run_pg_controldata(program: Path, data_dir: Path) -> ProgramResult:
    """Run the program with English labels and times in UTC. Raises OperationError."""
    with CancelToken() as cancel:
        return run_program(
            [program, data_dir],
            cancel=cancel,
            timeout=TIMEOUT,
            env={"LC_ALL": "C", "TZ": "UTC"},
        )


def _read_uncached(options: PostgresOptions) -> Fields:
    try:
        result = run_pg_controldata(
            find_binary(options, "pg_controldata"), options.data_dir
        )
    except OperationError as error:
        logger.warning("Could not run pg_controldata.", extra={"error": str(error)})
        return {}
    if result.exit_status != 0:
        logger.warning(
            "pg_controldata could not read the control file.",
            extra={"status": result.exit_status, "output": result.stderr.strip()},
        )
        return {}
    return parse_fields(result.stdout)


def is_shut_down(data_dir: Path) -> bool:
    """Return True if pg_control shows a clean shutdown."""
    return _read_state(data_dir) in SHUT_DOWN_STATES


def is_in_production(data_dir: Path) -> bool:
    """Return True if pg_control shows a primary that has finished its recovery."""
    return _read_state(data_dir) == IN_PRODUCTION_STATE


def _read_state(data_dir: Path) -> int | None:
    """Return the state in pg_control without running pg_controldata, or None if it is unreadable.

    Since PostgreSQL 8.0, the state follows the system identifier and two version
    numbers.
    """
    try:
        with (data_dir / CONTROL_FILE).open("rb") as file:
            head = file.read(STATE.size)
    except OSError:
        return None
    return int(STATE.unpack(head)[3]) if len(head) == STATE.size else None


def parse_fields(output: str) -> Fields:
    """Parse the output of pg_controldata, skipping lines without a colon, such as
    warnings.
    """
    lines = (line.partition(":") for line in output.splitlines())
    return {label.strip(): value.strip() for label, colon, value in lines if colon}


def parse_control_data(fields: Fields, data_dir: Path) -> ControlData | None:
    """Convert the fields to `ControlData`. Return None if a required field is missing
    or invalid.
    """
    try:
        timeline = int(fields["Latest checkpoint's TimeLineID"])
        checkpoint = parse_lsn(fields["Latest checkpoint location"])
        return ControlData(
            system_identifier=fields["Database system identifier"],
            state=fields["Database cluster state"],
            timeline=timeline,
            checkpoint_lsn=checkpoint,
            redo_lsn=parse_lsn(fields["Latest checkpoint's REDO location"]),
            wal_log_hints=fields.get("wal_log_hints setting") == "on",
            checksums=fields.get("Data page checksum version", "0") != "0",
            min_recovery_end_lsn=parse_lsn(
                fields.get("Minimum recovery ending location", "0/0")
            ),
            min_recovery_end_timeline=int(
                fields.get("Min recovery ending loc's timeline", "0")
            ),
            checkpoint_end_lsn=_checkpoint_end(fields, timeline, checkpoint, data_dir),
            switch_lsn=_preceding_switch(fields, timeline, checkpoint, data_dir),
        )
    except (KeyError, ValueError) as error:
        logger.warning(
            "Could not parse the output of pg_controldata.", extra={"error": str(error)}
        )
        return None


def _checkpoint_end(
    fields: Fields, timeline: int, checkpoint: LSN, data_dir: Path
) -> LSN:
    """Return the end LSN of the checkpoint record, or 0 if the record cannot be read."""
    segment_size = int(fields.get("Bytes per WAL segment", "0"))
    block_size = int(fields.get("WAL block size", "0"))
    if segment_size not in SEGMENT_SIZES or block_size not in BLOCK_SIZES:
        return 0
    length = read_record_length(
        wal_directory(data_dir), timeline, checkpoint, segment_size
    )
    if length is None:
        return 0
    return record_end(
        checkpoint, length, block_size=block_size, segment_size=segment_size
    )


def _preceding_switch(
    fields: Fields, timeline: int, checkpoint: LSN, data_dir: Path
) -> LSN | None:
    segment_size = int(fields.get("Bytes per WAL segment", "0"))
    if segment_size not in SEGMENT_SIZES:
        return None
    return read_preceding_switch(
        wal_directory(data_dir), timeline, checkpoint, segment_size
    )
