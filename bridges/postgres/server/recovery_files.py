"""Write and remove the signal files and recovery settings that make a server a standby."""

import logging
from collections.abc import Mapping
from dataclasses import replace

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import (
    OWNER_ONLY,
    remove_file,
    replace_file,
    save_original,
)
from regnal.bridges.postgres.pgdata.conf_syntax import (
    format_assignments,
    parse_assignments,
    without_assignments,
)
from regnal.bridges.postgres.pgdata.config_paths import file_mode, main_file, read_file
from regnal.bridges.postgres.pgdata.connection_string import (
    InvalidConnectionString,
    differences,
    parse,
)
from regnal.bridges.postgres.pgdata.recovery_settings import (
    ALL_RECOVERY_PARAMETERS,
    RecoveryConfig,
)

logger = logging.getLogger(__name__)

AUTO_CONF = "postgresql.auto.conf"

UPSTREAM_PARAMETERS = ("primary_conninfo", "primary_slot_name")
"""Parameters that define a standby's upstream server."""


def write_recovery(
    options: PostgresOptions, recovery: RecoveryConfig, server_version: int
) -> None:
    if server_version < 120000:
        _write_recovery_conf(options, recovery)
        return
    _clean_auto_conf(options)
    # Create the new signal file first. If both exist briefly, standby.signal takes
    # precedence.
    for kind in sorted(
        ("standby", "recovery"), key=lambda kind: kind != recovery.signal
    ):
        path = options.data_dir / f"{kind}.signal"
        if kind == recovery.signal:
            replace_file(path, "", file_mode(options, path))
        else:
            remove_file(path)


def read_recovery_conf(options: PostgresOptions) -> Mapping[str, str]:
    """Return the settings in recovery.conf. The result is empty if the file does not
    exist, as in version 12 and later.
    """
    return parse_assignments(read_file(options.data_dir / "recovery.conf") or "")


def differing_settings(
    effective: Mapping[str, str], written: Mapping[str, str]
) -> dict[str, object]:
    """Return the old and new values of the recovery.conf settings that need a restart.
    PostgreSQL does not report these as pending (REPL-18).
    """
    return {
        name: {
            "old_value": _display_value(name, effective),
            "new_value": _display_value(name, written),
        }
        for name in sorted(effective.keys() | written.keys())
        if effective.get(name) != written.get(name)
    }


def _display_value(name: str, settings: Mapping[str, str]) -> str | None:
    """Return a setting for display. `primary_conninfo` is hidden because it can contain
    a password.
    """
    value = settings.get(name)
    return "(hidden)" if value and name == "primary_conninfo" else value


def read_upstream_settings(
    options: PostgresOptions, server_version: int
) -> dict[str, str]:
    """Return the upstream settings in the configuration files, with "" for those that
    are not set.
    """
    if server_version < 120000:
        written = read_recovery_conf(options)
    else:
        written = parse_assignments(read_file(main_file(options)) or "")
    return {name: written.get(name, "") for name in UPSTREAM_PARAMETERS}


def with_former_upstream(
    options: PostgresOptions, recovery: RecoveryConfig, server_version: int
) -> RecoveryConfig:
    """Keep the former upstream settings in the files of a version 12 primary.

    Removing them requires a restart, and every reload until then would log an error.
    They have no effect without a signal file.
    """
    if recovery.signal is not None or server_version // 10000 != 12:
        return recovery
    written = parse_assignments(read_file(main_file(options)) or "")
    kept = {name: written[name] for name in UPSTREAM_PARAMETERS if name in written}
    return replace(recovery, settings={**recovery.settings, **kept})


def keep_equivalent_conninfo(
    options: PostgresOptions, recovery: RecoveryConfig, server_version: int
) -> RecoveryConfig:
    """Keep the existing `primary_conninfo` text if it is equivalent to the desired one.

    Any textual change would interrupt replication on a running standby that Regnal
    adopts (REPL-16).
    """
    desired = recovery.settings.get("primary_conninfo")
    if not desired:
        return recovery
    files = [options.data_dir / "recovery.conf"]
    if server_version >= 120000:
        files = [main_file(options), options.data_dir / AUTO_CONF]
    written: str | None = None
    for file in files:
        settings = parse_assignments(read_file(file) or "")
        written = settings.get("primary_conninfo", written)
    try:
        if written is None or differences(
            parse(desired), parse(written), server_version
        ):
            return recovery
    except InvalidConnectionString:
        return recovery
    return replace(
        recovery, settings={**recovery.settings, "primary_conninfo": written}
    )


def _write_recovery_conf(options: PostgresOptions, recovery: RecoveryConfig) -> None:
    path = options.data_dir / "recovery.conf"
    if recovery.signal is None:
        remove_file(path)
    else:  # the connection details are private
        replace_file(path, format_assignments(recovery.settings), OWNER_ONLY)


def _clean_auto_conf(options: PostgresOptions) -> None:
    """Remove recovery parameters from postgresql.auto.conf, so that ALTER SYSTEM cannot
    redirect a standby (REPL-23).
    """
    path = options.data_dir / AUTO_CONF
    text = read_file(path)
    if text is None:
        return
    cleaned = without_assignments(text, ALL_RECOVERY_PARAMETERS)
    if cleaned != text:
        save_original(path, file_mode(options, path))
        replace_file(path, cleaned, file_mode(options, path))
        logger.warning("Removed recovery parameters from %s.", path)
