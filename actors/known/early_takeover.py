"""Whether standbys may replace the leader before its lease has ended, as the keys tell it."""

from typing import NamedTuple

from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView


class EarlyTakeover(NamedTuple):
    after: Seconds | None
    """Of silence; None: not before the lease has ended."""

    hindrance: str = ""
    """Why not before; empty: they may."""


def early_takeover(view: ClusterView) -> EarlyTakeover:
    """For a cluster whose configuration has `takeover_after`."""
    leader, sync = view.leader_member, view.sync and view.sync.for_takeovers
    if view.leader is None:
        return EarlyTakeover(None, "nobody leads")
    if sync is not None and sync.leader == view.leader.name:
        return EarlyTakeover(sync.takeover_after)
    if leader is None or not leader.runs_regnal:
        return EarlyTakeover(None, f"{view.leader.name} does not run Regnal")
    if leader.paused:
        return EarlyTakeover(None, "the cluster is paused")
    # What a leader does not know yet it finds out within seconds.
    return EarlyTakeover(
        None, leader.no_takeover or "the leader has not heard its standbys yet"
    )
