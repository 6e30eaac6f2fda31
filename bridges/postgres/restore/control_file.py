"""Read pg_control of any data directory on this host."""

from datetime import UTC, datetime
from pathlib import Path

from regnal.bridges.postgres.pgdata.control_data import (
    Fields,
    parse_fields,
    run_pg_controldata,
)
from regnal.bridges.postgres.restore.programs import program_for

WRONG_CHECKSUM = "CRC checksum does not match"
"""The warning of pg_controldata, which then prints arbitrary values and exits with status 0."""

READ_ATTEMPTS = 3
"""The checksum is also wrong if a running server writes the file while it is read."""


def read_control_fields(bin_dir: Path, data: Path) -> Fields:
    """Return the output of pg_controldata, which is empty if there is no valid pg_control.
    Raises OperationError if the program cannot be run.
    """
    for _ in range(READ_ATTEMPTS):
        result = run_pg_controldata(program_for(bin_dir, data, "pg_controldata"), data)
        if WRONG_CHECKSUM not in result.output:
            return parse_fields(result.stdout)
    return {}


def checkpoint_time(fields: Fields) -> datetime | None:
    """Return when the latest checkpoint started, rounded down to a second."""
    try:
        text = fields["Time of latest checkpoint"]
        return datetime.strptime(text, "%a %b %d %H:%M:%S %Y").replace(tzinfo=UTC)
    except KeyError, ValueError:
        return None
