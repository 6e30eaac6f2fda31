"""Detect a data directory that belongs to another cluster."""

from regnal.actors.facts import Facts
from regnal.actors.shared.upgrade import applies_to
from regnal.messages.reasons import Reason, because
from regnal.messages.upgrade import UpgradeRecord


def explain_foreign_data(facts: Facts, upgrade: UpgradeRecord | None) -> Reason | None:
    """Return the reason if the local system identifier differs from that in the DCS, and the
    upgrade does not explain that.
    """
    cluster, postgres = facts.cluster, facts.postgres
    if cluster is None or postgres is None or not cluster.initialize:
        return None
    local = postgres.system_identifier or ""
    if len(local) < 10 or not local.isdigit() or local == cluster.initialize:
        return None
    if (
        upgrade
        and applies_to(upgrade, cluster)
        and local in (upgrade.old_system, upgrade.new_system)
    ):
        return None
    return because(
        "SYSTEM_IDENTIFIER_MISMATCH", local=local, cluster=cluster.initialize
    )
