"""A marker file which records that the data directory has diverged, until it is rewound
or reinitialized.

The marker is stored in the data directory because it describes its content. A copy of
the directory includes it, and pg_rewind removes it like any other file that the source
does not have.
"""

import logging

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    replace_file,
)

MARKER_NAME = "regnal.diverged"

logger = logging.getLogger(__name__)


def write_divergence_marker(options: PostgresOptions, explanation: str) -> None:
    try:
        replace_file(options.data_dir / MARKER_NAME, f"{explanation}\n", OWNER_ONLY)
    except OSError as error:
        logger.warning("Could not write the divergence marker file: %s.", error)


def read_divergence_marker(options: PostgresOptions) -> str | None:
    """Return the recorded explanation of the divergence, or None if there is no marker."""
    try:
        return (options.data_dir / MARKER_NAME).read_text(errors="replace").strip()
    except FileNotFoundError:
        return None
    except OSError as error:
        return f"the divergence marker file is unreadable: {error}"


def remove_divergence_marker(options: PostgresOptions) -> None:
    """Remove the marker, because the data was rewound or its history is now the
    cluster's.
    """
    try:
        remove_file(options.data_dir / MARKER_NAME)
    except OSError as error:
        logger.warning("Could not remove the divergence marker file: %s.", error)
