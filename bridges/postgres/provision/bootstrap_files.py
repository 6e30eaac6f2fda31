"""Write the temporary PostgreSQL configuration that is used during a bootstrap."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.guc.describe_config import describe_parameters
from regnal.bridges.postgres.guc.server_check import find_rejected_values, is_accepted
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.authentication_check import loading_errors
from regnal.bridges.postgres.pgdata.authentication_files import (
    is_in_config_dir,
    remove_temporary_rules,
)
from regnal.bridges.postgres.pgdata.binary_version import exact_version
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments
from regnal.bridges.postgres.pgdata.config_paths import (
    base_file,
    file_mode,
    main_file,
    read_file,
    restore_missing_files,
)
from regnal.bridges.postgres.pgdata.hba import operating_system_user
from regnal.bridges.postgres.pgdata.parameters import (
    EffectiveParameters,
    effective_parameters,
    without_rejected,
)
from regnal.bridges.postgres.pgdata.recovery_settings import (
    RECOVERY_TARGETS,
    RecoveryConfig,
    bootstrap_recovery,
    ends_in_promotion,
    recovery_for,
)
from regnal.bridges.postgres.pgdata.role_settings import options_for_role
from regnal.bridges.postgres.server.config_files import ConfigFileContents, write_files
from regnal.bridges.postgres.server.initdb import CustomMethod
from regnal.bridges.postgres.server.roles import bootstrap_hba_lines
from regnal.messages.frozen import frozen
from regnal.messages.reasons import because

logger = logging.getLogger(__name__)

NO_ARCHIVING = {"archive_command": 0, "archive_library": 150000}
"""Archiving parameters, each with the first version that has it. Emptying them holds
WAL back until the bootstrap is complete, without the restart that `archive_mode` would
need (BOOT-08).
"""

INITDB_SCRAM_MIN_VERSION = 140000
"""First version whose initdb stores a SCRAM password. Earlier ones store MD5, which
SCRAM authentication cannot use, so the password is set again.
"""

LOCAL_ADDRESSES = ("127.0.0.1/32", "::1/128", "samehost")


@frozen
class BootstrapStartup:
    """Settings for starting the server during a bootstrap."""

    server_version: int
    recovery: RecoveryConfig | None
    """Recovery configuration from a custom method's `recovery_conf`, or None if there
    is none.
    """

    keeps_recovery: bool
    """True if the recovery files that the custom method created are kept."""

    hot_standby: bool
    uses_trust: bool
    """True if Regnal's accounts use trust authentication, because their passwords are
    not set yet.
    """

    @property
    def runs_recovery(self) -> bool:
        return self.recovery is not None or self.keeps_recovery


def plan_bootstrap_startup(
    options: PostgresOptions, method: CustomMethod | None, server_version: int
) -> BootstrapStartup:
    """Return the settings for the first start.

    `hot_standby` is off during recovery, so that higher parameter values in the WAL
    cannot stop it (BOOT-07). It stays on if recovery does not end in a promotion, so
    that the administrator can inspect the data at the target.
    """
    recovery: RecoveryConfig | None = None
    keeps_recovery = False
    hot_standby = True
    if method is not None and method.recovery_conf:
        recovery = bootstrap_recovery(method.recovery_conf, server_version)
        hot_standby = not ends_in_promotion(recovery)
    elif method is not None and method.keep_existing_recovery_conf:
        found = _read_existing_recovery(options, server_version)
        keeps_recovery = found is not None
        hot_standby = found is None or not ends_in_promotion(found)
    return BootstrapStartup(
        server_version=server_version,
        recovery=recovery,
        keeps_recovery=keeps_recovery,
        hot_standby=hot_standby,
        uses_trust=method is not None or server_version < INITDB_SCRAM_MIN_VERSION,
    )


def write_bootstrap_files(
    options: PostgresOptions, startup: BootstrapStartup
) -> tuple[str, ...]:
    """Write the bootstrap configuration, and return the server's arguments. Raises
    OperationError.
    """
    version = startup.server_version
    options = options_for_role(options, "primary", None)
    parameters = effective_parameters(
        options,
        exact_version(options, version),
        describe_parameters(options),
        accepts=partial(is_accepted, options),
    )
    parameters = without_rejected(
        parameters, find_rejected_values(options, parameters.values)
    )
    for warning in parameters.warnings:
        logger.warning("PostgreSQL %s.", warning)
    configuration = ConfigFileContents(
        parameters=_without_archiving(parameters, version),
        recovery=_choose_recovery(options, startup),
        pg_hba=None if startup.uses_trust else options.pg_hba,
        pg_ident=options.pg_ident,
        temporary_hba=tuple(trust_lines(options)) if startup.uses_trust else None,
    )
    write_files(options, configuration, version, before_start=True)
    if startup.hot_standby:
        return parameters.arguments
    return replace(
        parameters, controlled={**parameters.controlled, "hot_standby": "off"}
    ).arguments


def trust_lines(options: PostgresOptions) -> Iterator[str]:
    """Yield pg_hba.conf lines that admit only Regnal's accounts, and only from this
    host.
    """
    superuser = _quote(options.superuser.username or operating_system_user())
    replication = _quote(options.replication.username or operating_system_user())
    for kind, addresses in (("local", ("",)), ("host", LOCAL_ADDRESSES)):
        for address in addresses:
            yield f"{kind} all {superuser} {address} trust"
            yield f"{kind} replication {replication} {address} trust"


def current_pg_hba(options: PostgresOptions) -> str:
    """Return the existing pg_hba.conf followed by the lines of `bootstrap.pg_hba`.

    This is the final content unless `postgresql.pg_hba` replaces it. Raises
    OperationError.
    """
    path = options.config_dir / "pg_hba.conf"
    with _io_errors(path):
        restore_missing_files(options)
        remove_temporary_rules(options)  # a failed attempt can leave them in config_dir
        text = read_file(path)
    if text is None:
        logger.warning("The restored data directory has no pg_hba.conf.")
        text = "".join(f"{line}\n" for line in _default_hba_lines())
    if text and not text.endswith("\n"):
        text += "\n"
    return text + "".join(f"{line}\n" for line in bootstrap_hba_lines(options))


def write_pg_hba(options: PostgresOptions, text: str) -> None:
    """Install the result of `current_pg_hba`, before any temporary rules replace it.

    Do nothing if `postgresql.pg_hba` replaces the file or `hba_file` points elsewhere.
    Raises OperationError, also if PostgreSQL rejects the text.
    """
    options = options_for_role(options, "primary", None)
    if options.pg_hba is not None or not is_in_config_dir(options, "pg_hba.conf"):
        return
    if errors := loading_errors(options, "pg_hba.conf", text):
        raise OperationError(
            because(
                "OPTION_INVALID",
                option="bootstrap.pg_hba",
                error=f"or the existing pg_hba.conf is invalid: {'; '.join(errors)}",
            )
        )
    path = options.config_dir / "pg_hba.conf"
    with _io_errors(path):
        replace_file(path, text, file_mode(options, path))


def _choose_recovery(
    options: PostgresOptions, startup: BootstrapStartup
) -> RecoveryConfig | None:
    if startup.recovery is not None:
        return startup.recovery
    if startup.keeps_recovery:
        return None
    return recovery_for(options, "primary", None, startup.server_version)


def _without_archiving(
    parameters: EffectiveParameters, server_version: int
) -> EffectiveParameters:
    off = {name: "" for name, since in NO_ARCHIVING.items() if server_version >= since}
    return replace(parameters, values={**parameters.values, **off})


def _read_existing_recovery(
    options: PostgresOptions, server_version: int
) -> RecoveryConfig | None:
    """Return the recovery configuration that the custom method left, or None if it left
    none. The caller uses it to predict whether recovery ends in a promotion.
    """
    data_dir = options.data_dir
    if server_version < 120000:
        text = read_file(data_dir / "recovery.conf")
        texts = [] if text is None else [text]
        signal = "recovery" if texts else None
    else:
        files = (
            base_file(options),
            main_file(options),
            data_dir / main_file(options).name,
            data_dir / "postgresql.auto.conf",
        )
        texts = [read_file(file) or "" for file in files]
        signal = next(
            (
                s
                for s in ("standby", "recovery")
                if path_exists(data_dir / f"{s}.signal")
            ),
            None,
        )
    if signal is None:
        return None
    settings: dict[str, str] = {}
    for text in texts:
        settings |= parse_assignments(text)
    if any(settings.get(name) for name in RECOVERY_TARGETS):
        settings.setdefault("recovery_target_action", "pause")
    else:  # recovery runs to the end of the available WAL
        settings["recovery_target_action"] = "promote"
    return RecoveryConfig("standby" if signal == "standby" else "recovery", settings)


def _default_hba_lines() -> Iterator[str]:
    """Yield default lines for a missing pg_hba.conf, without which the server cannot
    start. `md5` also accepts SCRAM passwords.
    """
    yield "local all all md5"
    for address in LOCAL_ADDRESSES:
        yield f"host all all {address} md5"


def _quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


@contextmanager
def _io_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise OperationError(
            because(
                "IO_ERROR",
                path=str(error.filename or path),
                error=error.strerror or str(error),
            )
        ) from error
