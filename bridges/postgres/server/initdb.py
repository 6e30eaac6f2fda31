"""Create a data directory with initdb or a custom bootstrap method."""

import contextlib
import logging
import os
import shlex
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.clone_mark import method_environment
from regnal.bridges.postgres.pgdata.data_directory import examine
from regnal.bridges.postgres.pgdata.tool_options import (
    INITDB_FORBIDDEN,
    InvalidOptions,
    as_argument,
    is_one_of,
    is_true,
    read_disabled_options,
    read_tool_options,
)
from regnal.bridges.postgres.process.output_log import OutputLog
from regnal.bridges.postgres.process.run import (
    CancelToken,
    find_binary,
    run_program,
)
from regnal.bridges.postgres.server.password_secrets import scram_secret
from regnal.bridges.postgres.server.pgpass import has_line_break
from regnal.messages.frozen import frozen
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

RESERVED_KEYS = frozenset(
    {
        "command",
        "no_params",
        "keep_existing_recovery_conf",
        "recovery_conf",
        "scope",
        "datadir",
    }
)
"""Keys of a custom method's section that are not passed to its command as arguments."""

CHECKSUMS, NO_CHECKSUMS = "data-checksums", "no-data-checksums"
NO_CHECKSUMS_SINCE = 180000
"""First version whose initdb accepts `NO_CHECKSUMS`. In earlier ones, it is the default."""


@frozen
class CustomMethod:
    """A custom bootstrap method, configured in `bootstrap.<method>`."""

    name: str
    command: str
    no_params: bool
    keep_existing_recovery_conf: bool
    recovery_conf: Mapping[str, Any]
    arguments: tuple[str, ...]


def custom_method(options: PostgresOptions) -> CustomMethod | None:
    """Return the configured custom bootstrap method, or None for initdb.

    Raises OperationError if the method's section is invalid.
    """
    name = str(options.bootstrap.get("method") or "initdb")
    if name == "initdb":
        return None
    section = options.bootstrap.get(name)
    if not isinstance(section, Mapping) or not section.get("command"):
        raise OperationError(
            because(
                "OPTION_INVALID", option=f"bootstrap.{name}", error="has no command"
            )
        )
    return CustomMethod(
        name=name,
        command=str(section["command"]),
        no_params=is_true(section.get("no_params")),
        keep_existing_recovery_conf=is_true(section.get("keep_existing_recovery_conf")),
        recovery_conf=section.get("recovery_conf") or {},
        arguments=tuple(
            as_argument(key, value)
            for key, value in section.items()
            if key not in RESERVED_KEYS and value is not None
        ),
    )


def run_initdb(options: PostgresOptions, cancel: CancelToken) -> None:
    """Create the data directory with initdb. Raises OperationError and Cancelled."""
    arguments = initdb_arguments(options)
    if binary_version(options) < NO_CHECKSUMS_SINCE:
        arguments = tuple(one for one in arguments if one != f"--{NO_CHECKSUMS}")
    with _password_file(options.superuser.password) as password_argument:
        result = run_program(
            [
                find_binary(options, "initdb"),
                *arguments,
                *password_argument,
                f"--pgdata={options.data_dir}",
            ],
            cancel=cancel,
            timeout=None,
            on_output=OutputLog("initdb").read,
        )
    if result.exit_status:
        raise OperationError(
            because("PROGRAM_FAILED", program="initdb", status=result.exit_status),
            result.output,
        )


def initdb_arguments(options: PostgresOptions) -> tuple[str, ...]:
    """Return the configured initdb options, followed by the superuser name.

    Checksums are enabled unless the options decide otherwise. Raises OperationError for invalid or forbidden options.
    """
    try:
        configured = read_tool_options(options.bootstrap.get("initdb"))
    except InvalidOptions as error:
        raise OperationError(
            because("OPTION_INVALID", option="bootstrap.initdb", error=str(error))
        ) from error
    for option in configured:
        if not option.name or is_one_of(option, INITDB_FORBIDDEN):
            raise OperationError(
                because(
                    "OPTION_INVALID",
                    option="bootstrap.initdb",
                    error=f"must not have {option.name or 'an empty option'}",
                )
            )
    username = options.superuser.username
    disabled = read_disabled_options(options.bootstrap.get("initdb"))
    if any(is_one_of(one, (CHECKSUMS, NO_CHECKSUMS)) for one in configured):
        checksums: tuple[str, ...] = ()
    elif any(one.name == CHECKSUMS for one in disabled):
        checksums = (f"--{NO_CHECKSUMS}",)
    else:
        checksums = (f"--{CHECKSUMS}",)
    return (
        *(option.argument for option in configured),
        *checksums,
        *((f"--username={username}",) if username else ()),
    )


def run_custom_method(
    options: PostgresOptions, method: CustomMethod, cancel: CancelToken
) -> None:
    """Run a custom bootstrap method.

    Raises OperationError if it fails or leaves no valid data directory, and Cancelled.
    """
    standard_arguments = (f"--scope={options.scope}", f"--datadir={options.data_dir}")
    result = run_program(
        [
            *shlex.split(method.command),
            *(() if method.no_params else standard_arguments),
            *method.arguments,
        ],
        cancel=cancel,
        timeout=None,
        env=method_environment(options),
        on_output=OutputLog(method.name).read,
    )
    if result.exit_status:
        raise OperationError(
            because("PROGRAM_FAILED", program=method.name, status=result.exit_status),
            result.output,
        )
    if examine(options) != "valid":
        raise OperationError(
            because("DATA_DIRECTORY_INVALID", directory=str(options.data_dir)),
            result.output,
        )


@contextlib.contextmanager
def _password_file(password: str | None) -> Iterator[tuple[str, ...]]:
    """Write the password to a temporary file, and yield the `--pwfile` argument for it."""
    if not password:
        yield ()
        return
    if has_line_break(password):
        password = scram_secret(password)  # initdb reads only one line
    descriptor, name = tempfile.mkstemp(prefix="regnal-initdb-")
    try:
        with os.fdopen(descriptor, "w") as file:
            file.write(f"{password}\n")
        yield (f"--pwfile={name}",)
    finally:
        Path(name).unlink()
