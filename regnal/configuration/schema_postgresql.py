"""The schema of the `postgresql` section, in the local and the dynamic configuration."""

from dataclasses import replace
from types import MappingProxyType

from regnal.bridges.postgres.options import RoleName
from regnal.bridges.postgres.pgdata.authentication_check import NOT_TEXT
from regnal.bridges.schema.types import (
    Address,
    Anything,
    Boolean,
    Items,
    Line,
    Node,
    Option,
    Scalar,
    Section,
    Text,
    Time,
    setting,
)

BELONGS_IN_DYNAMIC = (
    "has no effect in the local file; change it with `regnalctl edit-config`"
)
BELONGS_IN_LOCAL_FILE = (
    "has no effect in the dynamic configuration; set it in the local file"
)

PROGRAMS = (
    "pg_ctl",
    "initdb",
    "pg_controldata",
    "pg_basebackup",
    "postgres",
    "pg_isready",
    "pg_rewind",
)

CONNECTION_PARAMETERS = (
    "sslmode",
    "sslkey",
    "sslcert",
    "sslrootcert",
    "sslcrl",
    "sslcrldir",
    "sslnegotiation",
    "gssencmode",
    "channel_binding",
)
"""The libpq keywords allowed in `authentication`, apart from the secret `sslpassword`."""

_TEXT = Option(Text())
_LINES = Items(Option(Text(), fallback=NOT_TEXT), is_critical=True)
"""Lines of pg_hba.conf or a similar file. A malformed list is fatal, because ignoring it
would leave other rules in effect.
"""

_PARAMETERS = Section(others=Option(Scalar(), joins_list=True))

ACCOUNT = Section(
    {
        "username": Option(Line()),
        "password": Option(Line(), secret=True),
        "sslpassword": Option(Line(), secret=True),
        **dict.fromkeys(CONNECTION_PARAMETERS, _TEXT),
    },
    is_critical=True,
)

_METHOD = Section(
    {
        "command": _TEXT,
        "keep_data": Option(Boolean()),
        "no_params": Option(Boolean()),
        "no_leader": Option(Boolean()),
    },
    others=Option(Scalar()),
)

ROLES: tuple[RoleName, ...] = ("primary", "replica", "standby_leader")
_BY_ROLE: dict[str, Node] = {
    f"{name}_{role}": node
    for name, node in (
        (
            "parameters",
            replace(
                _PARAMETERS,
                description=(
                    "Additional parameters that apply while the member has the role in "
                    "the option's name. The suffixes are `_primary`, `_replica` and "
                    "`_standby_leader`."
                ),
            ),
        ),
        (
            "pg_hba",
            replace(
                _LINES,
                description=(
                    "Lines that replace `pg_hba` while the member has the role in the "
                    "option's name. The suffixes are `_primary`, `_replica` and "
                    "`_standby_leader`."
                ),
            ),
        ),
        (
            "pg_ident",
            replace(_LINES, description="Like `pg_hba_primary`, for `pg_ident.conf`."),
        ),
        (
            "pg_hosts",
            replace(_LINES, description="Like `pg_hba_primary`, for `pg_hosts.conf`."),
        ),
    )
    for role in ROLES
}

_SHARED: dict[str, Node] = {
    "bin_dir": Option(
        Text(may_be_empty=True),
        description="The directory of the PostgreSQL binaries. If unset, `PATH` is searched.",
    ),
    "bin_name": Section(
        dict.fromkeys(PROGRAMS, _TEXT),
        description="Alternative file names for these binaries.",
        variables="PATRONI_POSTGRESQL_BIN_",
    ),
    "krbsrvname": Option(
        Text(),
        description="The Kerberos service name, for connecting without passwords.",
    ),
    "use_unix_socket": Option(
        Boolean(),
        default=False,
        description="Whether the daemon connects through the Unix socket, if there is one.",
    ),
    "use_unix_socket_repl": Option(
        Boolean(),
        default=False,
        description="Like `use_unix_socket`, for the `replication` account.",
    ),
    "parameters": replace(
        _PARAMETERS,
        description=(
            "PostgreSQL parameters. Those that must match on all members take effect "
            "only in the dynamic configuration."
        ),
    ),
    "pg_hba": replace(
        _LINES,
        description=(
            "The complete content of `pg_hba.conf`. If unset or empty, the file is not changed. "
            "Ignored if the parameter `hba_file` names another path."
        ),
    ),
    "pg_ident": replace(_LINES, description="Like `pg_hba`, for `pg_ident.conf`."),
    "pg_hosts": replace(
        _LINES,
        description=(
            "Like `pg_hba`, for `pg_hosts.conf` and the parameter `hosts_file`. Ignored "
            "before PostgreSQL 19."
        ),
    ),
    **_BY_ROLE,
    "recovery_conf": replace(
        _PARAMETERS,
        description="Recovery settings for a standby, such as `restore_command`.",
    ),
    "custom_conf": Option(
        Text(), description="A file to include instead of `postgresql.base.conf`."
    ),
    "pg_ctl_timeout": setting(
        "pg_ctl_timeout",
        Time(minimum=1),
        description="The timeout for starting or stopping PostgreSQL.",
    ),
    "use_pg_rewind": setting(
        "use_pg_rewind",
        Boolean(),
        description=(
            "Whether a diverged former primary is rewound with `pg_rewind`. Requires "
            "data checksums or `wal_log_hints`."
        ),
        risk=(
            "With `off`, the member cannot rejoin until it is reinitialized. Its "
            "unreplicated commits are lost either way."
        ),
    ),
    "remove_data_directory_on_rewind_failure": setting(
        "remove_data_directory_on_rewind_failure",
        Boolean(),
        description="Whether a diverged member is reinitialized if the rewind fails.",
        risk="`on` deletes data that might still be needed.",
    ),
    "remove_data_directory_on_diverged_timelines": setting(
        "remove_data_directory_on_diverged_timelines",
        Boolean(),
        description=(
            "Whether a diverged member is reinitialized if `use_pg_rewind` is off or "
            "a rewind is known to be impossible."
        ),
        risk="`on` deletes data that might still be needed.",
    ),
    "create_replica_methods": Items(
        _TEXT,
        default=("basebackup",),
        from_text=True,
        names_methods=True,
        description="The methods for cloning a new member, tried in order until one succeeds.",
    ),
    "basebackup": Items(
        Option(Anything()),
        from_mapping=True,
        description="Additional arguments for `pg_basebackup`.",
    ),
    "rewind": Items(
        Option(Anything()),
        from_mapping=True,
        description="Additional arguments for `pg_rewind`.",
    ),
    "callbacks": Section(
        dict.fromkeys(
            ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change"), _TEXT
        ),
        variables="",
        description=(
            "Commands that run after these events, with the action, role and scope as "
            "arguments."
        ),
    ),
    "pre_promote": Option(
        Text(),
        is_critical=True,
        description=(
            "A command that runs before a promotion. If it fails, another member with as much WAL "
            "becomes the leader."
        ),
        risk="Its run time extends the write outage.",
    ),
    "before_stop": Option(
        Text(),
        description="A command that runs before PostgreSQL is stopped.",
        risk="Its run time extends a switchover.",
    ),
}
"""Options allowed in both the local and the dynamic configuration. The local value
wins.
"""

_LOCAL_ONLY: dict[str, Node] = {
    "listen": Option(
        Address(default_port=5432, allows_several=True),
        required=True,
        joins_list=True,
        description="The addresses on which PostgreSQL listens: `address[,address...]:port`.",
    ),
    "connect_address": Option(
        Address(default_port=5432),
        is_critical=True,
        description=(
            "The address at which other members reach PostgreSQL. Defaults to the "
            "first address of `listen`."
        ),
    ),
    "proxy_address": Option(
        Address(default_port=5432),
        description=(
            "The address of a pooler in front of PostgreSQL, published as `proxy_url` "
            "for service discovery."
        ),
    ),
    "data_dir": Option(
        Text(forbidden="\n"),  # it is one line of postmaster.pid
        required=True,
        description="The data directory. On a new member, it is empty or does not exist.",
    ),
    "config_dir": Option(
        Text(),
        is_critical=True,
        description=(
            "The directory of PostgreSQL's configuration files. Defaults to the data "
            "directory."
        ),
    ),
    "config_base_name": Option(
        Text(forbidden="/"),
        default="postgresql",
        is_critical=True,
        description="The name of the main configuration file, without `.conf`.",
    ),
    "database": Option(
        Text(),
        default="postgres",
        description="The database to which the daemon connects.",
    ),
    "pgpass": Option(
        Text(),
        description=(
            "The password file that the daemon writes. Defaults to `pgpass` in its "
            "home directory."
        ),
    ),
    "authentication": Section(
        {
            "superuser": replace(
                ACCOUNT,
                # This password can have line breaks, because it needs no password file.
                entries={**ACCOUNT.entries, "password": Option(Text(), secret=True)},
                description=(
                    "The account that the daemon uses. If unset, libpq's defaults "
                    "apply."
                ),
            ),
            "replication": replace(
                ACCOUNT, description="The account for streaming replication. Required."
            ),
            "rewind": replace(
                ACCOUNT,
                description=(
                    "The account for `pg_rewind` on PostgreSQL 11 and later. Defaults "
                    "to the superuser."
                ),
            ),
        },
        variables="PATRONI_",
        always=True,
    ),
}

LOCAL_POSTGRESQL = Section(
    MappingProxyType(_SHARED | _LOCAL_ONLY),
    others=replace(
        _METHOD,
        description=(
            "A custom replica creation method, with `command`, `keep_data`, "
            "`no_params` and `no_leader`. All other keys are passed to the command as "
            "arguments."
        ),
    ),
    always=True,
    required=True,
    remarks={"use_slots": BELONGS_IN_DYNAMIC},
    without_variable=frozenset(_SHARED) - {"bin_dir"}
    | {"config_base_name", "database"},
)

DYNAMIC_POSTGRESQL = Section(
    MappingProxyType(
        _SHARED
        | {
            "use_slots": setting(
                "use_slots",
                Boolean(),
                description=(
                    "Whether each member has a replication slot that retains the WAL "
                    "it needs."
                ),
                risk="With `off`, a standby may have to be reinitialized after downtime.",
            )
        }
    ),
    others=replace(
        _METHOD,
        description=(
            "A custom replica creation method, with `command`, `keep_data`, "
            "`no_params` and `no_leader`. All other keys are passed to the command as "
            "arguments."
        ),
    ),
    always=True,
    remarks=dict.fromkeys(_LOCAL_ONLY, BELONGS_IN_LOCAL_FILE),
)
