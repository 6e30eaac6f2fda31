"""The behaviors of release 0.3.0 that destroyed data which nothing had damaged."""

from regnal.actors.dcs_watcher import rules
from regnal.actors.election import crash_recovery
from regnal.actors.shared import last_dcs_state
from regnal.actors.sync_standby_manager import heartbeat_targets
from regnal.messages.cluster import ClusterView
from tests.mutations.mutant import Patch, always

TRUST_ANY_LATER_RECORD = (
    always(last_dcs_state, "weigh_rollback", "restored"),
    Patch(ClusterView, "disputants", lambda _: property(lambda _: ())),
    always(rules, "_may_be_working", False),
)
ABANDON_ANY_WAL = (always(crash_recovery, "_is_wal_replicated", True),)
SKIP_EVERY_RECOVERY = (Patch(crash_recovery, "MIN_INTERVAL", lambda _: 0.0),)
NEVER_END_A_FORK = (
    Patch(last_dcs_state, "_apply_comparison", lambda _: lambda memory, *_: memory),
)
TAKE_OVER_LOCAL_COMMITS = (always(heartbeat_targets, "risks_local_commits", False),)
