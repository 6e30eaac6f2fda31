"""The schema of the dynamic configuration, which all members share through the DCS."""

from dataclasses import replace
from typing import get_args

from regnal.bridges.schema.types import (
    Anything,
    Boolean,
    Choice,
    Integer,
    Items,
    Line,
    Node,
    Option,
    Section,
    Size,
    Text,
    Time,
    setting,
)
from regnal.configuration.schema_postgresql import DYNAMIC_POSTGRESQL
from regnal.configuration.schema_publishing import ON_OFF_ALIASES
from regnal.messages.settings import CrossSiteMode, PermanentSlot

MIN_TTL = 20
MIN_LOOP_WAIT = 1
MIN_RETRY_TIMEOUT = 3

_SLOT = Section(
    {
        "type": setting("type", Choice(("physical", "logical")), PermanentSlot),
        "database": Option(Text()),
        "plugin": Option(Text()),
        "cluster_type": Option(Choice(("primary", "standby"))),
    },
)
_SLOT_MATCHER = Section(
    {
        "name": Option(Text()),
        "type": Option(Text()),
        "database": Option(Text()),
        "plugin": Option(Text()),
    }
)
_STANDBY_CLUSTER = Section(
    {
        "host": Option(
            Line(),
            description=(
                "The remote server that this read-only cluster replicates from. With a "
                "comma-separated list, the primary among them is used."
            ),
        ),
        "port": Option(Text(), description="The port of the remote server."),
        "primary_slot_name": Option(
            Text(), description="The replication slot to use on the remote server."
        ),
        "create_replica_methods": Items(
            Option(Text()),
            from_text=True,
            names_methods=True,
            description=(
                "The methods for cloning the standby leader (the member that "
                "replicates from the remote server), instead of "
                "`postgresql.create_replica_methods`."
            ),
        ),
        "restore_command": Option(
            Text(),
            description=(
                "A command that fetches WAL from an archive, in addition to or "
                "instead of streaming from `host`."
            ),
        ),
        "archive_cleanup_command": Option(
            Text(), description="The PostgreSQL parameter of the same name."
        ),
        "recovery_min_apply_delay": Option(
            Text(),
            description="The PostgreSQL parameter of the same name.",
            risk="WAL that has not been applied yet delays a promotion.",
        ),
    }
)

_MAXIMUM_CRASHES = 100
"""The number of crashes that the incident history retains."""

# A Regnal extension. Patroni preserves and ignores it.
_INCIDENT_POLICY = Section(
    {
        "min_time_between_failovers": setting(
            "min_time_between_failovers",
            Time(minimum=0),
            description=(
                "The time for which an automatic failover blocks the next automatic "
                "failover. 0 disables this."
            ),
            risk=(
                "A second failure during this time stops writes until it has passed or "
                "an administrator intervenes."
            ),
        ),
        "crash_loop_limit": setting(
            "crash_loop_limit",
            Integer(minimum=0, maximum=_MAXIMUM_CRASHES),
            description=(
                "The number of primary crashes within `crash_loop_window` after which "
                "a member is ineligible as leader. 0 disables the limit."
            ),
            risk=(
                "If no other member is eligible, writes stop until an administrator "
                "intervenes."
            ),
        ),
        "crash_loop_window": setting(
            "crash_loop_window",
            Time(minimum=1),
            description="The period in which crashes count toward `crash_loop_limit`.",
        ),
    },
    always=True,
)

# Also a Regnal extension.
_BACKUP = Section(
    {
        "tool": Option(
            Choice(("pgbackrest", "barman", "commands")),
            description=(
                "The backup tool. Use `commands` for any other tool. It determines the "
                "defaults for `archive_command`, `restore_command` and the cloning of "
                "new members."
            ),
        ),
        "name": Option(
            Text(),
            description=(
                "The cluster's name in the backup tool: the pgBackRest stanza or the "
                "Barman server. Defaults to `scope`, or to `<scope>-<group>` with Citus."
            ),
        ),
        "host": Option(
            Text(forbidden=" "),
            description="The ssh destination of the Barman host, such as `barman@10.0.0.9`.",
        ),
        "config_file": Option(
            Text(),
            description=(
                "The tool's configuration file, if it is not in the default location."
            ),
        ),
        "max_age": setting(
            "backup_max_age",
            Time(minimum=0),
            description=(
                "The age at which `regnalctl list` and the metrics report the newest "
                "backup as too old. 0 disables the check."
            ),
        ),
        "commands": Section(
            {
                "list": Option(
                    Text(),
                    description=(
                        "A command that prints one line for each backup: its name, its "
                        "completion time (`2026-12-24T02:13:00+01:00`) and optionally its "
                        "size in bytes."
                    ),
                ),
                "restore": Option(
                    Text(),
                    description=(
                        "A command that restores the backup `%b` into the empty directory "
                        "`%p`."
                    ),
                ),
                "archive_command": Option(
                    Text(), description="The PostgreSQL parameter of the same name."
                ),
                "restore_command": Option(
                    Text(), description="The PostgreSQL parameter of the same name."
                ),
            }
        ),
    },
    always=True,
)

CLUSTER: dict[str, Node] = {
    "ttl": setting(
        "ttl",
        Time(),
        description=(
            "The time after its last renewal at which the leader lease expires. At "
            "least 20 s."
        ),
        risk="Losing the leader's host stops writes for up to this long.",
    ),
    "loop_wait": setting(
        "loop_wait",
        Time(),
        description=(
            "The interval of routine work, such as renewing the lease. At least "
            "1 s. Events are handled immediately, so a shorter interval gains little."
        ),
    ),
    "retry_timeout": setting(
        "retry_timeout",
        Time(),
        description=(
            "The time for which a request to the DCS or to PostgreSQL is retried. At "
            "least 3 s."
        ),
        risk="A shorter DCS outage does not stop writes.",
    ),
    "maximum_lag_on_failover": setting(
        "maximum_lag_on_failover",
        Size(minimum=0),
        description=(
            "The maximum replication lag at which a replica is eligible for automatic "
            "failover."
        ),
        risk=(
            "In asynchronous mode, a failover can lose this much WAL, plus what the leader "
            "wrote since it last published its position, normally within `loop_wait`. If all replicas "
            "lag by more, there is no leader until an administrator chooses one, even in "
            "synchronous mode. The sample configuration therefore lifts the limit."
        ),
    ),
    "maximum_lag_on_syncnode": setting(
        "maximum_lag_on_syncnode",
        Size(),
        description=(
            "The lag behind the most advanced standby at which a synchronous standby "
            "is replaced. 0 or less disables this."
        ),
        risk="Limits how long a slow standby delays commits.",
    ),
    "check_timeline": setting(
        "check_timeline",
        Boolean(),
        description=(
            "Whether a member on an older timeline than the cluster's is ineligible "
            "for failover."
        ),
        risk=(
            "With `on`, a failover cannot choose a member that missed the last "
            "promotion."
        ),
    ),
    "max_timelines_history": setting(
        "max_timelines_history",
        Integer(minimum=0),
        description=(
            "The number of timeline history entries that are kept in the DCS. 0 keeps "
            "all."
        ),
    ),
    "primary_start_timeout": setting(
        "primary_start_timeout",
        Time(minimum=0),
        description=(
            "The time that a crashed primary is given to recover before a failover. "
            "With 0, an eligible replica takes over immediately."
        ),
        risk="A crash stops writes for up to this long.",
    ),
    "primary_stop_timeout": setting(
        "primary_stop_timeout",
        Time(),
        description=(
            "In synchronous mode, the time after which a primary that has not stopped "
            "is killed. 0 disables this."
        ),
        risk="A switchover waits until PostgreSQL has stopped.",
    ),
    "primary_race_backoff": Option(
        Time(minimum=0),
        default=0,
        description=(
            "Accepted for compatibility; not needed, because a new leader waits while "
            "WAL is still arriving."
        ),
    ),
    "synchronous_mode": setting(
        "synchronous_mode",
        Choice(("off", "on", "quorum"), ON_OFF_ALIASES),
        is_critical=True,
        fallback="on",  # an invalid value must not disable protection
        description=(
            "With `on`, commits wait for a chosen standby, and only that standby can "
            "be promoted. With `quorum`, commits wait for any of the standbys. Ignored "
            "in a standby cluster. A new cluster gets `quorum` (`on` on Kubernetes), unless "
            "its file sets this option or `synchronous_standby_names`."
        ),
        risk=(
            "With `off`, a failover loses commits that the new leader had not "
            "received. Otherwise an automatic failover loses none that waited for a "
            "standby, and a hung standby delays commits for about a second."
        ),
    ),
    "synchronous_mode_strict": setting(
        "synchronous_mode_strict",
        Boolean(),
        description="Whether commits wait even if no synchronous standby is available.",
        risk=(
            "With `on`, no commit is acknowledged that only the primary has, "
            "but writes stop while there is no standby."
        ),
    ),
    "synchronous_node_count": setting(
        "synchronous_node_count",
        Integer(minimum=0),
        description=(
            "The number of standbys for which a commit waits, if that many are "
            "available."
        ),
        risk=(
            "More copies survive a failure, but each commit waits for the slowest of "
            "them."
        ),
    ),
    "manage_synchronized_standby_slots": setting(
        "manage_synchronized_standby_slots",
        Boolean(),
        description=(
            "Whether the leader keeps the slots of its streaming synchronous standbys in "
            "`synchronized_standby_slots`, even if `slots` has no logical slot. Requires "
            "`synchronous_mode`, `use_slots` and PostgreSQL 17."
        ),
        risk=(
            "With `off`, the consumer of a failover slot that is not in `slots` can "
            "receive changes that the next leader lacks."
        ),
    ),
    "synchronous_cross_site": setting(
        "synchronous_cross_site",
        Choice(get_args(CrossSiteMode)),
        is_critical=True,
        fallback="prefer_remote",  # an invalid value must not disable protection
        description=(
            "The sites from which synchronous standbys are chosen, relative to the "
            "leader's `site`. Ignored if the leader has none."
        ),
        risk=(
            "Commits that wait for another site survive the loss of the leader's site, "
            "but each takes a round trip between the sites."
        ),
    ),
    "failsafe_mode": setting(
        "failsafe_mode",
        Boolean(),
        description=(
            "Whether the primary keeps running during a DCS outage, as long as it can "
            "reach every other member."
        ),
        risk=("A DCS outage does not stop writes unless a member fails too."),
    ),
    "frozen_after": setting(
        "frozen_after",
        Time(minimum=0),
        description=(
            "The time for which the leader's PostgreSQL may hang (its processes or its "
            "disk are blocked, and it writes no WAL) before it is killed and a "
            "failover starts. A server that is only slow is not replaced. Values below "
            "2 s are treated as 2 s, and 0 disables this."
        ),
        risk=(
            "Writes stop for that long when a server or its disk hangs. With a few "
            "seconds, a short storage stall causes a failover."
        ),
    ),
    "takeover_after": Option(
        Time(whole=False, minimum=1),
        description=(
            "The time without heartbeats (UDP packets from the leader) after "
            "which synchronous standbys replace the leader without waiting for "
            "its lease to expire. If unset, they always wait. At most half of "
            "the lease. Requires `synchronous_mode` and a DCS other than `etcd` "
            "(API v2)."
        ),
        risk=(
            "Losing the leader's host stops writes for about 3 s if this is 2 s "
            "and `synchronous_mode` is `quorum`, or if this is 1.5 s and the "
            "mode is `on`."
        ),
    ),
    "pause": setting(
        "paused",
        Boolean(),
        description=(
            "Whether the cluster is paused (`regnalctl pause`): automatic failover is "
            "disabled, and the daemons do not manage PostgreSQL."
        ),
        risk="If the primary fails, writes stop until an administrator intervenes.",
    ),
    "member_slots_ttl": setting(
        "member_slots_ttl",
        Time(minimum=0),
        description=(
            "The time for which the replication slot of an absent member is kept. 0 "
            "drops it immediately. Requires PostgreSQL 11 or later."
        ),
        risk=(
            "A member that is absent for longer may have to be reinitialized. The "
            "retained WAL uses disk space."
        ),
    ),
    "retired_members": Items(
        Option(Text()),
        description=(
            "The members that are gone for good. The cluster forgets them: it drops their "
            "replication slots, and neither reports them as absent nor waits for them."
        ),
    ),
    "slots": Section(
        others=_SLOT,
        description=(
            "Permanent replication slots, by name, each with `type` (physical or "
            "logical), `database`, `plugin` and `cluster_type` (primary or standby, to "
            "create the slot only in that type of cluster)."
        ),
        risk="A logical slot that is listed here survives a failover.",
    ),
    "ignore_slots": Items(
        _SLOT_MATCHER,
        description=(
            "Externally managed slots that Regnal does not change. Each entry may have "
            "`name`, `type`, `database` and `plugin`, all of which must match."
        ),
    ),
    "standby_cluster": replace(_STANDBY_CLUSTER, is_critical=True),
    "incident_policy": _INCIDENT_POLICY,
    "backup": _BACKUP,
    "roll": Section(
        others=Option(
            Anything(),
            description=(
                "The progress of `regnalctl roll`, which writes and removes this "
                "section itself."
            ),
        )
    ),
    "restore": Section(
        others=Option(
            Anything(),
            description=(
                "The progress of `regnalctl restore`, and the timelines that predate "
                "the last restore. The command writes this section itself."
            ),
            risk=(
                "If it is removed, a member that was down during the restore could "
                "become the leader with old data."
            ),
        )
    ),
    "upgrade": Section(
        others=Option(
            Anything(),
            description=(
                "The progress of `regnalctl upgrade`. The command and the leader write "
                "this section themselves."
            ),
            risk="Changing it can make members replace their data.",
        )
    ),
    "bootstrap_end": Section(
        others=Option(
            Anything(),
            description=(
                "Where the WAL of a bootstrap from a backup has ended. The leader writes "
                "this section itself."
            ),
            risk="If it is removed, a member with later commits can be rewound.",
        )
    ),
    "last_change": Section(
        others=Option(
            Anything(),
            description=(
                "The author of the last change, for the event `configuration.changed`. "
                "Regnal writes this section itself, and does not show it."
            ),
        )
    ),
    "postgresql": DYNAMIC_POSTGRESQL,
}
