"""The behaviors of earlier releases that destroyed data which nothing had damaged."""

from regnal.actors.dcs_watcher import rules
from regnal.actors.shared import last_dcs_state
from regnal.actors.takeover import rules as takeover_rules
from regnal.messages.cluster import ClusterView
from tests.mutations.mutant import Patch, always

TRUST_ANY_LATER_RECORD = (
    always(last_dcs_state, "weigh_rollback", "restored"),
    Patch(ClusterView, "disputants", lambda _: property(lambda _: ())),
    always(rules, "_may_be_working", False),
)
NEVER_END_A_FORK = (
    Patch(last_dcs_state, "_apply_comparison", lambda _: lambda memory, *_: memory),
)
ABANDON_ANY_WAL = (always(takeover_rules, "abandoned_wal", None),)
