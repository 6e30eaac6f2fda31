"""The settings that actors use: the merged configuration, without secrets.

`regnal.configuration` merges them from the local file, the environment and the dynamic
configuration. docs/options.md describes the options.
"""

import json
from typing import ClassVar, Literal

from regnal.messages.base import (
    Bytes,
    Command,
    JsonText,
    MemberName,
    Observation,
    Seconds,
    Value,
)
from regnal.messages.cluster import Tags
from regnal.messages.fencing import WatchdogDriver
from regnal.messages.identity import MemberIdentity
from regnal.messages.postgres import SlotView

DEFAULT_START_TIMEOUT: Seconds = 300
"""Default value of `primary_start_timeout`."""

CrossSiteMode = Literal[
    "any", "local_only", "remote_only", "prefer_local", "prefer_remote", "balanced"
]
"""The values of `synchronous_cross_site`."""


class PermanentSlot(Value):
    """One entry of `slots`."""

    name: str
    type: Literal["physical", "logical"] = "physical"
    database: str | None = None
    plugin: str | None = None
    cluster_type: Literal["primary", "standby"] | None = None


class SlotMatcher(Value):
    """One entry of `ignore_slots`. A field that is None matches any value."""

    name: str | None = None
    type: str | None = None
    database: str | None = None
    plugin: str | None = None

    def matches(self, slot: SlotView) -> bool:
        return (
            self.name in (None, slot.name)
            and self.type in (None, slot.type)
            and self.database in (None, slot.database)
            and self.plugin in (None, slot.plugin)
        )


class ReplicaMethod(Value):
    """One method of `postgresql.create_replica_methods`."""

    name: str
    needs_source: bool
    keep_data: bool


class StandbyCluster(Value):
    """The `standby_cluster` section, which makes this cluster replicate from another
    one.
    """

    host: str | None = None
    port: str | None = None
    primary_slot_name: str | None = None
    create_replica_methods: tuple[str, ...] = ()
    can_do_without_source: bool = False
    """True if one of `create_replica_methods` works without a running source server."""

    restore_command: str | None = None
    archive_cleanup_command: str | None = None
    recovery_min_apply_delay: str | None = None


COORDINATOR_GROUP = 0
"""The number of the Citus group that is the coordinator. All others are workers."""


class CitusGroup(Value):
    """The `citus` section, which makes this cluster one group of a Citus cluster."""

    group: int
    database: str

    @property
    def is_coordinator(self) -> bool:
        return self.group == COORDINATOR_GROUP


class Callbacks(Value):
    """Flags for the configured callbacks and hooks. Their command lines are not
    included in messages.
    """

    on_start: bool = False
    on_stop: bool = False
    on_restart: bool = False
    on_reload: bool = False
    on_role_change: bool = False
    pre_promote: bool = False


PROTOCOL = 7
"""Version of the protocol between Regnal members. Patroni publishes none, which counts as 0.
Lower versions appear in stored journals (docs/wire-contract.md 2.1)."""


class Settings(Value):
    """The part of the effective configuration on which the actors' rules depend."""

    name: MemberName
    scope: str
    conn_url: str
    api_url: str
    proxy_url: str | None = None
    site: str | None = None
    """The member's location, such as a data center, or None if none is configured."""

    version: str
    """The Patroni version that this member advertises to Patroni members."""

    protocol: int = 0
    """The `PROTOCOL` of the running release, or 0 in journals from releases that had
    none.
    """

    tags: Tags = Tags()

    ttl: Seconds = 30
    """Time to live of this member's DCS keys, including the lease. It is the `ttl`
    option, or less if `fencing.lease` is set.
    """

    loop_wait: Seconds = 10
    retry_timeout: Seconds = 10
    maximum_lag_on_failover: Bytes = 1048576
    maximum_lag_on_syncnode: Bytes = -1
    """Maximum lag of a synchronous standby before it is replaced. 0 or less disables
    the check.
    """

    check_timeline: bool = False
    max_timelines_history: int = 0
    primary_start_timeout: Seconds = DEFAULT_START_TIMEOUT
    may_skip_recovery: bool = False
    """Never set. Journals up to 0.4.0 can contain it."""

    frozen_after: Seconds = 20
    """Time for which the leader's PostgreSQL may be unusable before a failover starts.
    0 disables this.
    """

    primary_stop_timeout: Seconds = 0
    """Timeout for stopping a primary. 0 or less means no limit."""

    synchronous_mode: Literal["off", "on", "quorum"] = "off"
    synchronous_mode_strict: bool = False
    synchronous_node_count: int = 1
    synchronous_cross_site: CrossSiteMode = "any"
    manage_synchronized_standby_slots: bool = False
    takeover_after: Seconds | None = None
    """Time without heartbeats from the leader after which its synchronous standbys may
    take over. If None, they wait for the lease to expire.
    """

    no_takeover: str | None = None
    """The reason why a configured `takeover_after` has no effect. None if it is
    effective or not configured.
    """

    takeover_protocol: int = 0
    """The `PROTOCOL` that every member must have before a takeover is safe on this DCS."""

    failsafe_mode: bool = False
    paused: bool = False
    standby_cluster: StandbyCluster | None = None
    """The standby cluster settings, or None if this cluster has its own primary."""

    citus: CitusGroup | None = None
    """The member's Citus group, or None if the cluster does not use Citus."""

    use_slots: bool = True
    slots: tuple[PermanentSlot, ...] = ()
    ignore_slots: tuple[SlotMatcher, ...] = ()
    member_slots_ttl: Seconds = 1800
    retired_members: tuple[MemberName, ...] = ()

    use_pg_rewind: bool = False
    remove_data_directory_on_rewind_failure: bool = False
    remove_data_directory_on_diverged_timelines: bool = False
    replica_methods: tuple[ReplicaMethod, ...] = (
        ReplicaMethod(name="basebackup", needs_source=True, keep_data=False),
    )
    pg_ctl_timeout: Seconds = 60
    synchronous_standby_names: str = ""
    """The user's value of the parameter, which applies while `synchronous_mode` is off."""

    synchronous_commit: str = "on"
    """The user's value of the parameter, which determines the standby LSN for which
    commits wait.
    """

    callbacks: Callbacks = Callbacks()
    may_bootstrap: bool = True
    """True if the configuration has a `bootstrap` section."""

    bootstrap_config: JsonText = "{}"
    """`bootstrap.dcs`: the dynamic configuration of an existing cluster that has none."""

    new_cluster_mode: Literal["on", "quorum"] | None = None
    """The `synchronous_mode` of a cluster that this member creates, or None if the local
    configuration decides how commits wait.
    """

    watchdog_mode: Literal["off", "automatic", "required"] = "automatic"
    watchdog_device: str = "/dev/watchdog"
    watchdog_driver: WatchdogDriver = "default"
    watchdog_safety_margin: Seconds = 5
    """Time before the lease expires at which the watchdog fires. -1 means half of
    `ttl`.
    """

    min_time_between_failovers: Seconds = 0
    """Time for which an automatic failover blocks the next one. 0 disables this."""

    crash_loop_limit: int = 0
    """Number of primary crashes within `crash_loop_window` that makes a member
    ineligible as leader. 0 disables the limit.
    """

    crash_loop_window: Seconds = 600
    backup_max_age: Seconds = 691200
    """Age at which the newest backup is reported as too old. 0 disables the check."""

    explain_incidents: bool = True
    """If True, the leader explains each incident once it is settled."""

    guard: bool = True
    """If True, the guard process fences PostgreSQL when the lease expires."""

    lease_margin: Seconds = 5.0
    """Time before the lease expires by which a primary must have started to shut down."""

    @property
    def start_timeout(self) -> Seconds:
        """Return the time that PostgreSQL may take to start or recover.

        A `primary_start_timeout` of 0 only means that a primary's crash causes an
        immediate failover, so the default applies in that case (ELEC-11).
        """
        return self.primary_start_timeout or DEFAULT_START_TIMEOUT

    @property
    def new_cluster_config(self) -> JsonText:
        """Return the first dynamic configuration of a cluster that this member creates."""
        if self.new_cluster_mode is None:
            return self.bootstrap_config
        mode = True if self.new_cluster_mode == "on" else self.new_cluster_mode
        initial = json.loads(self.bootstrap_config)
        return json.dumps({**initial, "synchronous_mode": mode})

    @property
    def identity(self) -> MemberIdentity:
        group = None if self.citus is None else self.citus.group
        return MemberIdentity(self.scope, self.name, group)

    @property
    def is_citus_coordinator(self) -> bool:
        return self.citus is not None and self.citus.is_coordinator

    @property
    def is_standby_cluster(self) -> bool:
        return self.standby_cluster is not None

    @property
    def manages_synchronized_slots(self) -> bool:
        """True if `manage_synchronized_standby_slots` is on and can take effect."""
        return (
            self.manage_synchronized_standby_slots
            and self.is_synchronous
            and self.use_slots
        )

    @property
    def is_synchronous(self) -> bool:
        """Return True if synchronous mode is on. It is ignored in a standby cluster."""
        return self.synchronous_mode != "off" and not self.is_standby_cluster


class ConfigurationApplied(Observation):
    """New settings have taken effect."""

    kind: Literal["configuration_applied"] = "configuration_applied"
    version: ClassVar[int] = 2
    settings: Settings
    document: JsonText
    """The complete effective configuration with secrets masked, for readers of the
    journal.
    """

    postgres_changed: bool
    """True if PostgreSQL's configuration files must be rewritten and reloaded."""

    dynamic: JsonText | None
    """The dynamic configuration that was merged in, or None if none is known yet."""

    is_confirmed: bool = True
    """False until the daemon has applied a dynamic configuration from the DCS. Until then,
    `settings` comes from the saved copy or from defaults, and may be out of date.
    """


class ConfigurationRejected(Observation):
    """A new configuration is invalid, so the previous one remains in effect."""

    kind: Literal["configuration_rejected"] = "configuration_rejected"
    source: Literal["file", "dynamic"]
    error: str
    """An error message that names the option, the value and the remedy."""


class LocalConfigurationChanged(Observation):
    """The daemon received SIGHUP, a request to reload the local configuration files."""

    kind: Literal["local_configuration_changed"] = "local_configuration_changed"


class ReloadConfiguration(Command):
    """Reload the local configuration files, and report whether they were applied or
    rejected.
    """

    kind: Literal["reload_configuration"] = "reload_configuration"


class KeepDynamicCopy(Command):
    """Save a copy of the dynamic configuration in the data directory, which now exists
    (CFG-16).
    """

    kind: Literal["keep_dynamic_copy"] = "keep_dynamic_copy"


class ApplyDynamicConfiguration(Command):
    """Merge this dynamic configuration, and report whether it was applied or rejected."""

    kind: Literal["apply_dynamic_configuration"] = "apply_dynamic_configuration"
    document: JsonText
