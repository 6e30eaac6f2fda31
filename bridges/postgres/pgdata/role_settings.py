"""Apply the role-specific settings `parameters_<role>`, `pg_hba_<role>`,
`pg_ident_<role>` and `pg_hosts_<role>` (P-CFG-28).
"""

import logging
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Literal

from regnal.bridges.postgres.options import PostgresOptions, RoleName
from regnal.bridges.postgres.pgdata.controlled_parameters import (
    CONTROLLED_NAMES,
    SET_BY_OPTIONS,
)
from regnal.messages.postgres import Upstream

logger = logging.getLogger(__name__)


def options_for_role(
    options: PostgresOptions,
    role: Literal["primary", "standby"],
    upstream: Upstream | None,
) -> PostgresOptions:
    """Return the options with the role-specific settings applied."""
    name = role_name(options, role, upstream)
    settings = options.by_role.get(name)
    if settings is None:
        return options
    parameters = {}
    for parameter, value in settings.parameters.items():
        if parameter.lower() in CONTROLLED_NAMES | SET_BY_OPTIONS:
            logger.warning(
                "Ignoring postgresql.parameters_%s.%s: this parameter must be the same "
                "in every role, so that a standby can replay its primary's WAL. "
                "Set it in postgresql.parameters in the DCS.",
                name,
                parameter,
            )
            continue
        parameters[parameter] = value
    return replace(
        options,
        parameters=_merge_parameters(options.parameters, parameters),
        pg_hba=options.pg_hba if settings.pg_hba is None else settings.pg_hba,
        pg_ident=options.pg_ident if settings.pg_ident is None else settings.pg_ident,
        pg_hosts=options.pg_hosts if settings.pg_hosts is None else settings.pg_hosts,
    )


def role_name(
    options: PostgresOptions,
    role: Literal["primary", "standby"],
    upstream: Upstream | None,
) -> RoleName:
    if role == "primary":
        return "primary"
    follows_a_member = upstream is not None and upstream.member is not None
    is_standby_leader = options.remote is not None and not follows_a_member
    return "standby_leader" if is_standby_leader else "replica"


def _merge_parameters(
    base: Mapping[str, Any], overrides: Mapping[str, Any]
) -> dict[str, Any]:
    """Merge two mappings, ignoring the case of names. The second takes precedence."""
    lowered = {name.lower() for name in overrides}
    return {n: v for n, v in base.items() if n.lower() not in lowered} | dict(overrides)
