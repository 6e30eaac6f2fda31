"""Find the settings that the server binary rejects, before the server has to use them
(WAIT-11).

A single unrecognized parameter prevents startup, and makes a reload ignore all other
changes too. `postgres -C` reads a configuration as the server does, reports its errors,
and needs no database files.
"""

import functools
import logging
import re
import tempfile
from collections.abc import Mapping
from itertools import islice
from pathlib import Path
from types import MappingProxyType

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conf_syntax import (
    format_assignments,
    is_parameter_name,
)
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.messages.base import Seconds
from regnal.messages.reasons import because

CHECK_TIMEOUT: Seconds = 10.0
"""Timeout for `postgres -C`, which takes milliseconds unless the disk is stalled."""

MAX_PASSES = 5
"""Maximum number of passes. PostgreSQL checks values only after it recognizes all
names.
"""

PARAMETER_ERROR = re.compile(
    r'LOG:  (.*?\bparameter "([^"]+)".*?)(?: in file ".*" line \d+)?$', re.M
)

LOG_FORMAT_PARAMETERS = (
    "lc_messages",
    "log_error_verbosity",
    "log_line_prefix",
    "log_min_messages",
)
"""Parameters that change the format or language of the messages about later parameters.
They are therefore written last.
"""

logger = logging.getLogger(__name__)

RejectedParameters = Mapping[str, str]
"""PostgreSQL's error message for each rejected parameter, by lowercase name."""


def find_rejected_values(
    options: PostgresOptions, values: Mapping[str, str]
) -> RejectedParameters:
    """Return the parameters that PostgreSQL rejects. The result is also empty if the
    check could not be run.
    """
    try:
        binary = find_binary(options, "postgres")
        modified_at = binary.stat().st_mtime_ns
        return _find_rejected(binary, modified_at, frozenset(values.items()))
    except (OperationError, OSError) as error:
        logger.info("Could not check the configuration with PostgreSQL: %s", error)
        return {}


def is_accepted(options: PostgresOptions, name: str, value: str) -> bool:
    """Return True if PostgreSQL accepts the setting, False if not or if it cannot be asked."""
    if not is_parameter_name(name):
        return False
    try:
        binary = find_binary(options, "postgres")
        return _is_accepted(binary, binary.stat().st_mtime_ns, name, value)
    except (OperationError, OSError) as error:
        logger.info("Could not check parameter %s with PostgreSQL: %s", name, error)
        return False


@functools.lru_cache(maxsize=256)
def _is_accepted(binary: Path, _modified_at: int, name: str, value: str) -> bool:
    return _run_check(binary, {name: value}) is None


@functools.lru_cache(maxsize=16)
def _find_rejected(
    binary: Path, _modified_at: int, values: frozenset[tuple[str, str]]
) -> RejectedParameters:
    """Find the rejected parameters. `_modified_at` (nanoseconds) invalidates the cache
    after an upgrade.
    """
    pairs = sorted((name.lower(), value) for name, value in values)
    remaining = dict(sorted(pairs, key=lambda pair: pair[0] in LOG_FORMAT_PARAMETERS))
    rejected: dict[str, str] = {}
    for _ in range(MAX_PASSES):
        error_output = _run_check(binary, remaining)
        if error_output is None:
            break
        found = {
            n: reason
            for n, reason in _parse_parameter_errors(error_output).items()
            if n in remaining
        }
        found = found or _bisect_rejected(binary, remaining)
        if not found:
            logger.warning("PostgreSQL rejects its configuration: %s", error_output)
            break
        rejected |= found
        remaining = {
            name: value for name, value in remaining.items() if name not in found
        }
    return MappingProxyType(rejected)


def _parse_parameter_errors(error_output: str) -> dict[str, str]:
    return {name.lower(): line for line, name in PARAMETER_ERROR.findall(error_output)}


def _bisect_rejected(binary: Path, values: Mapping[str, str]) -> dict[str, str]:
    """Find the individually rejected parameters by bisection, for errors that do not
    name the parameter.
    """
    if not values or (error_output := _run_check(binary, values)) is None:
        return {}
    if len(values) == 1:
        (name,) = values
        first = error_output.partition("LOG:  ")[2].partition("\n")[
            0
        ]  # has no parameter name
        return {name: first} if _run_check(binary, {}) is None else {}
    items = iter(values.items())
    half = dict(islice(items, len(values) // 2))
    return _bisect_rejected(binary, half) | _bisect_rejected(binary, dict(items))


def _run_check(binary: Path, values: Mapping[str, str]) -> str | None:
    """Return PostgreSQL's error output, or None if it accepts the values. Raises
    OperationError and OSError.
    """
    with (
        tempfile.TemporaryDirectory(prefix="regnal-") as folder,
        CancelToken() as cancel,
    ):
        (Path(folder) / "postgresql.auto.conf").touch()
        (Path(folder) / "postgresql.conf").write_bytes(
            format_assignments(values).encode(errors="surrogateescape")
        )
        result = run_program(
            [binary, "-C", "port", "-D", folder],
            cancel=cancel,
            timeout=CHECK_TIMEOUT,
            env={"LC_ALL": "C"},
        )
    if result.exit_status not in (0, 1):  # a killed process has not rejected anything
        raise OperationError(
            because("PROGRAM_FAILED", program=binary.name, status=result.exit_status)
        )
    return result.stderr if result.exit_status else None
