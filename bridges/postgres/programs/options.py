"""What the PostgreSQL bridges must know of the configuration, secrets included.

Made by the runtime from the effective configuration, replaced as a whole when
that changes; never part of a message.
"""

from collections.abc import Mapping
from dataclasses import field, replace
from pathlib import Path
from typing import Any, Literal

from regnal.messages.frozen import frozen


@frozen
class Credentials:
    """One of `postgresql.authentication.*`; None where libpq's default serves."""

    username: str | None = None
    password: str | None = field(default=None, repr=False)
    connection_parameters: Mapping[str, str] = field(default_factory=dict)
    """sslmode, sslcert and the other libpq keywords of the section."""


@frozen
class RemoteSource:
    """The `standby_cluster` section."""

    host: str | None = None
    port: str | None = None
    primary_slot_name: str | None = None
    create_replica_methods: tuple[str, ...] = ()
    restore_command: str | None = None
    archive_cleanup_command: str | None = None
    recovery_min_apply_delay: str | None = None


RoleName = Literal["primary", "replica", "standby_leader"]


@frozen
class RoleSettings:
    """What counts only in one role."""

    parameters: Mapping[str, Any]
    """Laid over those of all roles."""

    pg_hba: tuple[str, ...] | None
    """In place of those of all roles; None: these count."""

    pg_ident: tuple[str, ...] | None


@frozen
class PostgresOptions:
    name: str
    scope: str
    data_dir: Path
    config_dir: Path
    """The data directory unless configured."""

    config_base_name: str
    bin_dir: Path | None
    """None: search PATH."""

    bin_names: Mapping[str, str]
    """Only where they differ, e.g. {"pg_ctl": "my_pg_ctl"}."""

    listen_addresses: str
    """As for the parameter listen_addresses: comma-separated, or `*`."""

    port: str
    connect_host: str
    connect_port: str
    database: str
    pgpass: Path
    superuser: Credentials
    replication: Credentials
    rewind: Credentials
    use_unix_socket: bool
    use_unix_socket_repl: bool
    parameters: Mapping[str, Any]
    """Merged from local and dynamic configuration, as given (not yet validated);
    the controlled ones only from the dynamic configuration."""

    pg_hba: tuple[str, ...] | None
    """None: the file is not ours."""

    pg_ident: tuple[str, ...] | None
    recovery_conf: Mapping[str, Any]
    custom_conf: str | None
    pg_ctl_timeout: float
    """Seconds."""

    use_pg_rewind: bool
    use_slots: bool
    create_replica_methods: tuple[str, ...]
    replica_methods: Mapping[str, Mapping[str, Any]]
    """Section of each method by name; `basebackup` may be a list of options."""

    callbacks: Mapping[str, str]
    """Action to command line."""

    pre_promote: str | None
    before_stop: str | None
    krbsrvname: str | None
    bootstrap: Mapping[str, Any]
    """The `bootstrap` section, empty if there is none."""

    remote: RemoteSource | None
    """Of a standby cluster; None: none."""

    synchronous_mode: bool
    """While on, synchronous_standby_names is ours and not the user's."""

    pg_malloc_arena_max: str | None = None
    rewind_options: object = None
    """Of pg_rewind, as a person wrote them."""

    has_logical_slots: bool = False
    """Whether permanent logical slots are configured: standbys then send feedback,
    so that the primary keeps the catalogue rows that their slots need."""

    by_role: Mapping[RoleName, RoleSettings] = field(default_factory=dict)
    beneath: Mapping[str, str] = field(default_factory=dict)
    """Parameters that count where neither the configuration nor the server's own files have
    them; of recovery restore_command alone."""

    pace: float = 1.0
    """Of whoever tries whether clients are served (`messages.service.pace_for`)."""

    @property
    def restore_command(self) -> str:
        """As a standby of ours has it, unless its own files say otherwise; empty: none."""
        beneath = self.beneath.get("restore_command", "")
        return str(self.recovery_conf.get("restore_command", beneath) or "")

    def writes_as(self, other: "PostgresOptions") -> bool:
        """Whether the server's files come out the same, so that a reload would change
        nothing.  The names of synchronous standbys are set by themselves."""
        return self._that_are_written() == other._that_are_written()

    def _that_are_written(self) -> "PostgresOptions":
        return replace(
            self,
            pg_ctl_timeout=0,
            create_replica_methods=(),
            replica_methods={},
            callbacks={},
            pre_promote=None,
            before_stop=None,
            bootstrap={},
            synchronous_mode=False,
            rewind_options=None,
            pace=1.0,
        )
