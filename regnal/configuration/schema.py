"""The top-level schemas of the local and the dynamic configuration.

docs/options.md is generated from them. They contain only current names, because
`legacy_names` converts legacy names first.
"""

from dataclasses import replace
from types import MappingProxyType

from regnal.bridges.schema.types import (
    Anything,
    Integer,
    Items,
    Node,
    Option,
    Section,
    Size,
    Text,
)
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.schema_cluster import CLUSTER
from regnal.configuration.schema_daemon import (
    CTL,
    FENCING,
    INCIDENTS,
    JOURNAL,
    LOG,
    PASSWORD,
    RESTAPI,
    SECURITY_OPTION,
    TAGS,
    WATCHDOG,
)
from regnal.configuration.schema_pooler import POOLER
from regnal.configuration.schema_postgresql import (
    BELONGS_IN_DYNAMIC,
    BELONGS_IN_LOCAL_FILE,
    LOCAL_POSTGRESQL,
)
from regnal.configuration.schema_publishing import NATS, OTEL, WEBHOOKS

_THREAD_STACK_STEP = 64 * 1024

_CITUS = Section(
    {
        "group": Option(
            Integer(minimum=0, maximum=2**31 - 1),
            description=(
                "The number of this member's group: 0 for the coordinator, and any "
                "other number for a worker."
            ),
        ),
        "database": Option(
            Text(),
            description=(
                "The database that contains the Citus extension. It must be the same "
                "in all groups."
            ),
        ),
    },
    is_critical=True,
    description="Makes this cluster one group of a Citus cluster. Set both options.",
)

_MEMBER: dict[str, Node] = {
    "name": Option(
        Text(forbidden="/\n"),
        required=True,
        description="The name of this member, which must be unique in the cluster.",
    ),
    "scope": Option(
        Text(forbidden="/\n"),
        required=True,
        description="The name of the cluster, which must be the same on all members.",
    ),
    "namespace": replace(
        SECURITY_OPTION,
        description=(
            "The prefix of the cluster's keys in the DCS. Defaults to `service`, or to "
            "`default` on Kubernetes."
        ),
    ),
    "site": Option(
        Text(),
        description=(
            "The location of this member, such as a data center. `regnalctl list` "
            "shows it, and a new member prefers a clone source at the same site."
        ),
    ),
    "thread_pool_size": Option(
        Integer(minimum=5),
        default=5,
        description="Accepted for compatibility; has no effect.",
    ),
    "thread_stack_size": Option(
        Size(minimum=_THREAD_STACK_STEP, multiple_of=_THREAD_STACK_STEP),
        default=512 * 1024,
        description="Accepted for compatibility; has no effect.",
    ),
    "restapi": RESTAPI,
    "ctl": CTL,
    "log": LOG,
    "watchdog": WATCHDOG,
    "tags": TAGS,
    "postgresql": LOCAL_POSTGRESQL,
    "journal": JOURNAL,
    "fencing": FENCING,
    "incidents": INCIDENTS,
    "nats": NATS,
    "webhooks": WEBHOOKS,
    "otel": OTEL,
    "pooler": POOLER,
    "citus": _CITUS,
    **{
        name: replace(
            backend.section,
            is_critical=True,
            variables=f"{backend.variable_prefix}{name.upper()}_",
        )
        for name, backend in DCS_TYPES.items()
    },
}

DYNAMIC_SCHEMA = Section(
    MappingProxyType(CLUSTER),
    always=True,
    remarks={
        name: BELONGS_IN_LOCAL_FILE
        for name in (*_MEMBER, "bootstrap")
        if name != "postgresql"
    },
)
"""The schema of the DCS key `config` and of `bootstrap.dcs`."""

_BOOTSTRAP = Section(
    {
        "dcs": replace(DYNAMIC_SCHEMA, omits_defaults=True),
        "method": Option(
            Text(),
            default="initdb",
            is_critical=True,
            description=(
                "The method that creates a new cluster: `initdb`, or the name of a "
                "custom method section."
            ),
        ),
        "initdb": Items(
            Option(Anything()),
            from_mapping=True,
            is_critical=True,
            description=(
                "Additional arguments for `initdb`. Data checksums are enabled unless the "
                "list has `no-data-checksums`, which works with every PostgreSQL version."
            ),
        ),
        "pg_hba": Items(
            Option(Text()),
            is_critical=True,
            description=(
                "Lines to append to the `pg_hba.conf` of a new cluster, after the rules for "
                "local clients. Ignored if `postgresql.pg_hba` is set."
            ),
        ),
        "post_bootstrap": replace(
            SECURITY_OPTION,
            description=(
                "A command that runs once after the cluster is created, with a "
                "connection string as its argument. If it fails, the new cluster is "
                "discarded."
            ),
        ),
        "users": Section(
            others=Section(
                {
                    "password": PASSWORD,
                    "options": Items(Option(Text()), from_text=True),
                }
            ),
            description=(
                "Roles to create, by name, each with `password` and `options`. Patroni "
                "has removed this option."
            ),
        ),
    },
    others=Section(
        others=Option(Anything()),
        description=(
            "A custom bootstrap method, with `command`, `no_params`, "
            "`keep_existing_recovery_conf` and `recovery_conf`. All other keys are "
            "passed to the command as arguments."
        ),
    ),
    variables="",
)

LOCAL_SCHEMA = Section(
    MappingProxyType(_MEMBER | {"bootstrap": _BOOTSTRAP}),
    always=True,
    remarks={name: BELONGS_IN_DYNAMIC for name in CLUSTER if name != "postgresql"},
    without_variable=frozenset({"webhooks"}),
)
"""The schema of the local files and the environment."""
