"""Write PostgreSQL's configuration files whenever the role or the configuration
changes.

`<base>.conf` is generated. It starts by including `<base>.base.conf`, which is the
original file, so plain pg_ctl starts the server with the same settings
(docs/wire-contract.md 9.4). Files whose content is unchanged are not rewritten.
"""

import logging
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Literal

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.guc.describe_config import describe_parameters
from regnal.bridges.postgres.guc.server_check import find_rejected_values, is_accepted
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    replace_file,
    save_original,
)
from regnal.bridges.postgres.pgdata.authentication_files import (
    HEADER,
    location_parameters,
    write_authentication,
    write_temporary_rules,
)
from regnal.bridges.postgres.pgdata.binary_version import exact_version
from regnal.bridges.postgres.pgdata.conf_syntax import (
    format_assignments,
    parse_assignments,
    quote_value,
)
from regnal.bridges.postgres.pgdata.config_paths import (
    assigned_values,
    back_up_config_files,
    backup_path,
    base_file,
    file_mode,
    is_set_by,
    main_file,
    read_file,
    restore_missing_files,
)
from regnal.bridges.postgres.pgdata.controlled_parameters import raise_to_primary_values
from regnal.bridges.postgres.pgdata.invalid_settings import comment_out_invalid_settings
from regnal.bridges.postgres.pgdata.parameters import (
    EffectiveParameters,
    effective_parameters,
    exclude_names,
    log_changes,
    log_warnings,
    validate_recovery_settings,
    with_previous_values,
    without_rejected,
)
from regnal.bridges.postgres.pgdata.recovery_settings import (
    RecoveryConfig,
    recovery_for,
    with_target_timeline,
)
from regnal.bridges.postgres.pgdata.role_settings import options_for_role
from regnal.bridges.postgres.server.adopt_settings import adopted_settings_text
from regnal.bridges.postgres.server.pgpass import write_passfile
from regnal.bridges.postgres.server.recovery_files import (
    AUTO_CONF,
    keep_equivalent_conninfo,
    with_former_upstream,
    write_recovery,
)
from regnal.messages.base import Timeline
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

ADVICE = "# Change the configuration of the cluster, or {base}.base.conf.\n"
BASE_HEADER = "# The original settings of this server; they may be edited.\n"


FALLBACK_PARAMETERS = ("archive_mode", "archive_command", "restore_command")
"""Fallback parameters that may precede the `include` line (see
`PostgresOptions.fallback_parameters`).
"""

MANAGED_PARAMETERS = frozenset(
    {"primary_conninfo", "primary_slot_name", "synchronized_standby_slots"}
)
"""Parameters that only Regnal sets. They change at time-critical moments, so they are
not validated with the server binary.
"""


@frozen
class ConfigFileContents:
    """The complete desired content of the configuration files."""

    parameters: EffectiveParameters
    recovery: RecoveryConfig | None
    """Recovery settings, or None to leave them and the signal files unchanged."""

    pg_hba: tuple[str, ...] | None
    """Lines of pg_hba.conf, or None if Regnal does not manage the file."""

    pg_ident: tuple[str, ...] | None

    temporary_hba: tuple[str, ...] | None = None
    """Rules of a bootstrap that apply only until the files are written again."""


def write_configuration(
    options: PostgresOptions,
    role: Literal["primary", "standby"],
    upstream: Upstream | None,
    *,
    server_version: int,
    control: Mapping[str, str] | None,
    synchronous_standby_names: str | None,
    may_receive: bool = True,
    target_timeline: Timeline | None = None,
    synchronized_slots: tuple[str, ...] = (),
) -> tuple[str, ...]:
    """Write all configuration files for `role`, and return the server's command-line
    arguments.

    If `may_receive` is False, a standby gets an empty `primary_conninfo`. `control` is
    the output of pg_controldata, if available. In synchronous mode, passing None for
    `synchronous_standby_names` keeps the value in a primary's file, because blocked
    commits are preferable to data loss. Raises OperationError.
    """
    if not server_version:
        raise OperationError(
            because("VERSION_UNKNOWN", directory=str(options.data_dir))
        )
    options = options_for_role(options, role, upstream)
    version, descriptions = (
        exact_version(options, server_version),
        describe_parameters(options),
    )
    accepts = partial(is_accepted, options)
    parameters = effective_parameters(
        options,
        version,
        descriptions,
        accepts=accepts,
        synchronous_standby_names=_synchronous_standbys(
            options, role, synchronous_standby_names
        ),
        synchronized_slots=synchronized_slots,
    )
    recovery = recovery_for(options, role, upstream, server_version)
    settings, warnings = validate_recovery_settings(
        recovery.settings, version, descriptions, accepts
    )
    rejected = _find_rejected(options, parameters, settings, server_version)
    parameters = without_rejected(parameters, rejected)
    if parameters.dropped:
        parameters = with_previous_values(parameters, _written_values(options), accepts)
    settings = exclude_names(settings, rejected)
    if role == "standby" and not may_receive:
        settings = {**settings, "primary_conninfo": ""}
    recovery = replace(recovery, settings=settings)
    recovery = with_former_upstream(options, recovery, server_version)
    recovery, limit = with_target_timeline(recovery, target_timeline, server_version)
    log_warnings((*parameters.warnings, *warnings))
    if upstream is not None:
        write_passfile(options, upstream)
    write_files(
        options,
        ConfigFileContents(
            parameters=parameters,
            recovery=keep_equivalent_conninfo(options, recovery, server_version),
            pg_hba=options.pg_hba,
            pg_ident=options.pg_ident,
        ),
        server_version,
        before_start=control is not None,
    )
    back_up_config_files(options)
    _warn_of_overridden_files(options, server_version)
    if role == "standby" and control is not None:
        raised = raise_to_primary_values(parameters.controlled, control)
        return (*(f"--{name}={value}" for name, value in raised.items()), *limit)
    return (*parameters.arguments, *limit)


def _warn_of_overridden_files(options: PostgresOptions, server_version: int) -> None:
    """Warn if the included file names an authentication file that the generated one overrides."""
    configured = {str(name).lower() for name in options.parameters}
    for parameter, used in location_parameters(options, server_version).items():
        for value in assigned_values(
            options.config_dir / _included_name(options), parameter
        ):
            named = options.data_dir / value
            if parameter not in configured and named.resolve() != used.resolve():
                logger.warning(
                    "%s sets %s to %s, but PostgreSQL uses %s from its next start on, which may "
                    "allow more. To keep the former, set %s in postgresql.parameters.",
                    _included_name(options),
                    parameter,
                    named,
                    used,
                    parameter,
                )


def _written_values(options: PostgresOptions) -> Mapping[str, str]:
    """Return the parameters in the generated main file. Raises OperationError."""
    path = main_file(options)
    try:
        text = read_file(path) or ""
    except OSError as error:
        raise OperationError(
            because("IO_ERROR", path=str(path), error=error.strerror or str(error))
        ) from error
    return parse_assignments(text) if text.startswith(HEADER) else {}


def _find_rejected(
    options: PostgresOptions,
    parameters: EffectiveParameters,
    settings: Mapping[str, str],
    server_version: int,
) -> Mapping[str, str]:
    """Return the parameters that the installed PostgreSQL rejects, by lowercase name,
    with its error messages.
    """
    managed = MANAGED_PARAMETERS | (
        {"synchronous_standby_names"} if options.synchronous_mode else set()
    )
    rejected = find_rejected_values(options, exclude_names(parameters.values, managed))
    if server_version < 120000:  # these versions use recovery.conf
        return rejected
    # Results are cached, so with a separate check a promotion starts no program.
    recovery = exclude_names(settings, managed)
    return (
        {**rejected, **find_rejected_values(options, recovery)}
        if recovery
        else rejected
    )


def write_files(
    options: PostgresOptions,
    configuration: ConfigFileContents,
    server_version: int,
    *,
    before_start: bool = False,
) -> None:
    """Replace each configuration file atomically and durably. Raises OperationError."""
    try:
        restore_missing_files(options)
        _keep_original(options)
        comment_out_invalid_settings(options)
        write_authentication(
            options,
            configuration.pg_hba,
            configuration.pg_ident,
            before_start=before_start,
        )
        if configuration.temporary_hba is not None:
            write_temporary_rules(options, configuration.temporary_hba)
        if configuration.recovery is not None:
            write_recovery(options, configuration.recovery, server_version)
        _write_main(options, configuration, server_version)
    except OSError as error:
        path = str(error.filename or options.config_dir)
        raise OperationError(
            because("IO_ERROR", path=path, error=error.strerror or str(error))
        ) from error
    except ValueError as error:  # a value that cannot be written to a file
        raise OperationError(
            because("IO_ERROR", path=str(main_file(options)), error=str(error))
        ) from error


def _keep_original(options: PostgresOptions) -> None:
    """Rename the original main file to `<base>.base.conf`, unless that already exists."""
    main, base = main_file(options), base_file(options)
    if path_exists(base):
        return
    original = read_file(main)
    if original is not None and not _is_generated(options, original):
        save_original(options.data_dir / "recovery.conf", file_mode(options, main))
        main.rename(base)
        auto_conf = read_file(options.data_dir / AUTO_CONF) or ""
        adopted_settings = adopted_settings_text(options, auto_conf)
        if adopted_settings:
            replace_file(base, original + adopted_settings, file_mode(options, base))
    elif not options.custom_conf:
        replace_file(base, BASE_HEADER, file_mode(options, base))


def _is_generated(options: PostgresOptions, text: str) -> bool:
    """Return True if the text starts by including the base file, which marks it as
    generated.
    """
    for line in text.splitlines():
        name = line.partition("=")[0].strip()
        if name and not name.startswith("#") and name not in FALLBACK_PARAMETERS:
            return line.startswith("include ") and base_file(options).name in line
    return False


def _write_main(
    options: PostgresOptions, configuration: ConfigFileContents, server_version: int
) -> None:
    path = main_file(options)
    before = read_file(path)
    text = main_text(options, configuration, server_version)
    mode = file_mode(options, path, base_file(options))
    save_original(path, mode, unless_starts_with=HEADER)
    if not replace_file(path, text, mode):
        return
    if before is not None and _is_generated(options, before):
        log_changes(
            parse_assignments(before),
            parse_assignments(text),
            describe_parameters(options),
        )


def main_text(
    options: PostgresOptions, configuration: ConfigFileContents, server_version: int
) -> str:
    """Return the content of `<base>.conf`."""
    settings = dict(configuration.parameters.values)
    configured = {name.lower() for name in settings}
    for name, path in location_parameters(options, server_version).items():
        if name not in configured:
            settings[name] = str(path)
    # The included file can be another member's, and its data_directory would override -D.
    # Otherwise the parameter is omitted, so that a copy of the data starts where it is.
    if options.config_dir.resolve() != options.data_dir.resolve() or is_set_by(
        options.config_dir / _included_name(options), "data_directory"
    ):
        settings["data_directory"] = str(options.data_dir)
    if server_version >= 120000 and configuration.recovery is not None:
        settings |= configuration.recovery.settings
    return (
        HEADER
        + ADVICE.format(base=options.config_base_name)
        + _fallback_text(options, settings, server_version)
        + f"{_include_line(options)}\n\n"
        + format_assignments(settings)
    )


def _include_line(options: PostgresOptions) -> str:
    return f"include {quote_value(_included_name(options))}"


def _included_name(options: PostgresOptions) -> str:
    return options.custom_conf or base_file(options).name


def _fallback_text(
    options: PostgresOptions, settings: Mapping[str, str], server_version: int
) -> str:
    """Return the fallback settings. They precede the `include` line, so that the
    original file overrides them.
    """
    written = {name.lower() for name in settings}
    if server_version < 120000:  # restore_command belongs in recovery.conf
        written.add("restore_command")
    fallbacks = {
        n: value for n, value in options.fallback_parameters.items() if n not in written
    }
    return format_assignments(fallbacks) + "\n" if fallbacks else ""


def _synchronous_standbys(
    options: PostgresOptions, role: str, configured: str | None
) -> str | None:
    if configured is not None or not options.synchronous_mode or role != "primary":
        return configured
    return written_standby_names(options)


def written_standby_names(options: PostgresOptions) -> str | None:
    """Return `synchronous_standby_names` from the main file, or None if it is not set
    there.
    """
    text = read_file(main_file(options)) or ""
    return parse_assignments(text).get("synchronous_standby_names")


def is_main_file_lost(options: PostgresOptions) -> bool:
    """Return True if a daemon generated the main file earlier, and the file has since
    been deleted or replaced.
    """
    main = main_file(options)
    text = read_file(main) or ""
    if text.startswith(HEADER) or _include_line(options) in text.splitlines():
        return False
    return path_exists(base_file(options)) or path_exists(backup_path(options, main))
