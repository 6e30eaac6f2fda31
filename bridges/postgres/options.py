"""The configuration that the PostgreSQL bridges need, including secrets.

The runtime builds it from the effective configuration and replaces it as a whole on
each change. It is never part of a message.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import field, replace
from pathlib import Path
from typing import Any, Literal, Protocol

from regnal.bridges.postgres.process.cancellation import CancelToken
from regnal.messages.base import Timeline
from regnal.messages.frozen import frozen
from regnal.messages.settings import CitusGroup


@frozen
class AccountCredentials:
    """One account from `postgresql.authentication`. A value of None selects libpq's
    default.
    """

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
    """Settings that apply only while the member has a particular role."""

    parameters: Mapping[str, Any]
    """Parameters that override the ones common to all roles."""

    pg_hba: tuple[str, ...] | None
    """Lines that replace the common `pg_hba` lines, or None to use the common ones."""

    pg_ident: tuple[str, ...] | None
    pg_hosts: tuple[str, ...] | None = None


class FullBackups(Protocol):
    def missing(
        self, run: Callable[[Sequence[str]], str], system: str, timeline: Timeline
    ) -> list[tuple[str, ...]]:
        """Return a backup command for each repository that has no backup of this database
        system and timeline. `run` returns a program's output. Raises OperationError.
        """
        ...


@frozen
class AfterUpgrade:
    """What the backup tool needs after a major version upgrade or its undo."""

    trial: tuple[str, ...] = ()
    """A command that fails if the tool does not support the stopped cluster in `{data}`. It
    writes only into `{directory}`.
    """

    archive: tuple[str, ...] = ()
    """The command that prepares the archive for the new database system, if there is one."""

    backup: FullBackups | None = None
    """The way to take full backups, or None if this host has none."""

    advice: str = "the system identifier has changed; check that the WAL archive accepts the new files"
    """What the administrator must do if there is no `archive` command."""


class ReplicaBackups(Protocol):
    """The backups that the replica creation method of `backup.tool` may restore."""

    def tablespace_locations(self, cancel: CancelToken) -> set[Path]:
        """Return the locations of their tablespaces. Raises OperationError and Cancelled."""
        ...


@frozen
class PostgresOptions:
    name: str
    scope: str
    data_dir: Path
    config_dir: Path
    """Directory of the configuration files. Defaults to the data directory."""

    config_base_name: str
    bin_dir: Path | None
    """Directory of the PostgreSQL programs, or None to search PATH."""

    bin_names: Mapping[str, str]
    """Nonstandard program names, such as {"pg_ctl": "my_pg_ctl"}."""

    listen_addresses: str
    """Value for the `listen_addresses` parameter: a comma-separated list, or `*`."""

    port: str
    connect_host: str
    connect_port: str
    database: str
    pgpass: Path
    superuser: AccountCredentials
    replication: AccountCredentials
    rewind: AccountCredentials
    use_unix_socket: bool
    use_unix_socket_repl: bool
    parameters: Mapping[str, Any]
    """PostgreSQL parameters, merged from the local and dynamic configuration and not
    yet validated. Parameters that Regnal controls come only from the dynamic
    configuration.
    """

    pg_hba: tuple[str, ...] | None
    """Lines of pg_hba.conf, or None if Regnal does not manage the file."""

    pg_ident: tuple[str, ...] | None
    recovery_conf: Mapping[str, Any]
    custom_conf: str | None
    pg_ctl_timeout: float
    """The option `postgresql.pg_ctl_timeout`, in seconds."""

    use_pg_rewind: bool
    use_slots: bool
    create_replica_methods: tuple[str, ...]
    replica_methods: Mapping[str, Mapping[str, Any]]
    """Configuration section of each replica creation method, by name. The `basebackup`
    section may be a list of options.
    """

    callbacks: Mapping[str, str]
    """Command line of each callback, by action."""

    pre_promote: str | None
    before_stop: str | None
    krbsrvname: str | None
    bootstrap: Mapping[str, Any]
    """The `bootstrap` section, empty if there is none."""

    remote: RemoteSource | None
    """Upstream of a standby cluster, or None if this is not a standby cluster."""

    synchronous_mode: bool
    """True if synchronous mode is on. Regnal then manages `synchronous_standby_names`
    and ignores the user's value.
    """

    is_mode_known: bool = True
    """False if `synchronous_mode` comes only from the local default or the saved copy of the
    dynamic configuration, because the DCS has not supplied it yet.
    """

    is_strict: bool = False
    """True if synchronous mode is on and commits must wait even without a standby."""

    pg_malloc_arena_max: str | None = None
    rewind_options: object = None
    """Extra pg_rewind options, exactly as configured."""

    pg_hosts: tuple[str, ...] | None = None
    """Lines of pg_hosts.conf (19 and later), or None if Regnal does not manage the file."""

    manages_synchronized_slots: bool = False
    """True if `manage_synchronized_standby_slots` is on and can take effect."""

    has_logical_slots: bool = False
    """True if permanent logical slots are configured. Standbys then send hot standby
    feedback, so that the primary keeps the catalog rows that their slots need.
    """

    by_role: Mapping[RoleName, RoleSettings] = field(default_factory=dict)
    fallback_parameters: Mapping[str, str] = field(default_factory=dict)
    """Fallback parameters, used only if neither Regnal's configuration nor the server's
    own files set them. The only recovery parameter among them is `restore_command`.
    """

    pace: float = 1.0
    """Scale factor for the intervals of the hang detection probes (see
    `messages.availability.probe_interval_factor`).
    """

    cluster_version: int | None = None
    """The major version according to the record of the last upgrade, or None if there is no
    record. It selects the programs while there is no data directory.
    """

    awaits_upgraded_standby: bool = False
    """True if this member has run pg_upgrade, and commits may have to wait for a standby."""

    pinned_version: int | None = None
    """The major version whose programs to use, or None for that of the data."""

    after_upgrade: AfterUpgrade = field(default_factory=AfterUpgrade)
    replica_backups: ReplicaBackups | None = None
    citus: CitusGroup | None = None
    daemon_tls_files: tuple[Path, ...] = ()
    """The certificates and keys for the REST API, the DCS and the daemon's other connections."""

    @property
    def restore_command(self) -> str:
        """Return the standby's `restore_command`, or "" if none is configured. The
        server's own files may override it.
        """
        fallback_parameters = self.fallback_parameters.get("restore_command", "")
        return str(self.recovery_conf.get("restore_command", fallback_parameters) or "")

    def has_same_files(self, other: PostgresOptions) -> bool:
        """Return True if `other` produces the same configuration files, so that a
        reload would change nothing. The synchronous standby names are set separately
        and are not compared.
        """
        return self._file_relevant_options() == other._file_relevant_options()

    def _file_relevant_options(self) -> PostgresOptions:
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
            is_mode_known=True,
            is_strict=False,
            rewind_options=None,
            pace=1.0,
            cluster_version=None,
            awaits_upgraded_standby=False,
            daemon_tls_files=(),
        )
