"""Read parameter definitions from the server binary with `postgres --describe-config`.

The binary is more accurate than Regnal's rules: it has the exact limits, and the
parameters of forks and newer releases. It does not report units, enum values, or
parameters omitted from the sample file. Those come only from the rules.
"""

import functools
import logging
from pathlib import Path
from types import MappingProxyType
from typing import TypeAlias

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

DESCRIBE_TIMEOUT = 10.0
"""Timeout for `postgres --describe-config`, in seconds. The call takes milliseconds
unless the disk is stalled.
"""


@frozen
class ParameterDescription:
    """One parameter, as the binary describes it."""

    name: str
    context: str
    """Context in which the parameter can be changed. `postmaster` means only at server
    start.
    """

    type: str
    minimum: float | None
    maximum: float | None

    @property
    def needs_restart(self) -> bool:
        return self.context == "postmaster"


Descriptions: TypeAlias = MappingProxyType[str, ParameterDescription]
"""Parameter descriptions by lowercase name."""

NO_DESCRIPTIONS: Descriptions = MappingProxyType({})


def describe_parameters(options: PostgresOptions) -> Descriptions:
    """Return the binary's parameter descriptions, cached per binary. The result is
    empty on failure.
    """
    try:
        binary = find_binary(options, "postgres")
        return _describe(binary, binary.stat().st_mtime_ns)
    except (OperationError, OSError) as error:
        logger.warning("postgres --describe-config failed: %s", error)
        return NO_DESCRIPTIONS


def parse_descriptions(text: str) -> Descriptions:
    """Parse the output of `--describe-config`, which has one tab-separated line per
    parameter.
    """
    found: dict[str, ParameterDescription] = {}
    for line in text.splitlines():
        columns = line.split("\t")
        if len(columns) < 7:
            continue
        name, context, _, value_type, _, minimum, maximum = columns[:7]
        found[name.lower()] = ParameterDescription(
            name=name,
            context=context,
            type=value_type.lower(),
            minimum=_parse_number(minimum),
            maximum=_parse_number(maximum),
        )
    return MappingProxyType(found)


@functools.cache
def _describe(binary: Path, _modified_at: int) -> Descriptions:
    """Run `--describe-config`. `_modified_at` (nanoseconds) invalidates the cache after
    an upgrade.
    """
    with CancelToken() as cancel:
        result = run_program(
            [binary, "--describe-config"], cancel=cancel, timeout=DESCRIBE_TIMEOUT
        )
    if result.exit_status:
        logger.warning("postgres --describe-config failed: %s", result.output)
    return parse_descriptions(result.stdout)


def _parse_number(text: str) -> float | None:
    try:
        return float(text)
    except ValueError:
        return None
