"""Determine the PostgreSQL version of the data directory and of the binaries."""

import functools
import logging
import re
from pathlib import Path

from regnal.bridges.postgres.errors import OperationError, ProgramNotStarted
from regnal.bridges.postgres.guc.rules import MalformedRule, parse_version
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)

logger = logging.getLogger(__name__)

OLDEST_SUPPORTED = 100000
"""Oldest supported version. Before 10, postmaster.pid does not show whether the server
accepts connections.
"""

VERSION_TIMEOUT = 10.0
"""Timeout for `postgres --version`, in seconds. The call takes milliseconds unless the
disk is stalled.
"""


def major_version(options: PostgresOptions) -> int:
    """Return the major version of the data directory, such as 150000 or 90600.

    Without a readable PG_VERSION file, use the version of the binaries. Return 0 if
    neither is known.
    """
    try:
        text = (options.data_dir / "PG_VERSION").read_text().strip()
        return parse_version(text)
    except OSError, MalformedRule, UnicodeDecodeError:
        return major_of(binary_version(options))


def exact_version(options: PostgresOptions, version: int) -> int:
    """Return the binaries' full version if it has the same major version as `version`,
    and `version` otherwise.
    """
    binaries = binary_version(options)
    return binaries if major_of(binaries) == major_of(version) else version


def binary_version(options: PostgresOptions) -> int:
    """Return the version of the server binary, such as 150018. On failure, return 0."""
    try:
        return version_of(find_binary(options, "postgres"))
    except (OperationError, OSError) as error:
        logger.warning("Could not determine the PostgreSQL version: %s", error)
        return 0


def version_of(binary: Path) -> int:
    """Return the version that a server binary reports. Raises OperationError and OSError."""
    file = binary.stat()
    return _query_version(binary, (file.st_ino, file.st_mtime_ns))


def parse_output(text: str) -> int:
    """Parse output such as `postgres (PostgreSQL) 15.18 (Debian ...)`. Return 0 if it
    has no version.

    A development release (`19devel`, `19beta1`) yields only its major version.
    """
    match = re.search(r"\)\s+(\d+(?:\.\d+)*)", text)
    try:
        return parse_version(match.group(1)) if match else 0
    except MalformedRule:
        return 0


def major_of(version: int) -> int:
    if version >= 100000:
        return version // 10000 * 10000
    return version // 100 * 100


@functools.cache
def _query_version(binary: Path, _identity: tuple[int, int]) -> int:
    """Run `postgres --version`. The file's `_identity` invalidates the cache after an upgrade.

    A failure is not cached, because the binary can be installed before its libraries.
    """
    with CancelToken() as cancel:
        result = run_program(
            [binary, "--version"], cancel=cancel, timeout=VERSION_TIMEOUT
        )
    if result.exit_status:
        raise ProgramNotStarted(binary.name, result.output)
    return parse_output(result.stdout)
