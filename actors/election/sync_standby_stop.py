"""The rule that has a synchronous standby replaced before a planned stop."""

from regnal.actors.election.state import Election, Informed
from regnal.actors.election.substates import SyncStandbyStop
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import replace
from regnal.messages.operations import LeaveAnnounced
from regnal.messages.synchronous_standby_names import parse_standby_names

REPLACEMENT_WAIT_CYCLES = 2
"""Number of `loop_wait` cycles to wait for the leader to replace this standby
(P-SYNC-04).
"""

RELEASE_GRACE: Seconds = 0.25
"""Time allowed for the leader to update PostgreSQL after removing a standby from
`sync`.

The key changes first (SYNC-02). This delay is for leaders, such as Patroni, that do not
publish their synchronous_standby_names.
"""


@logged_as(
    "waiting for the leader to replace this synchronous standby before stopping postgres"
)
def let_commits_do_without_us(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Before a synchronous standby stops, wait for the leader to replace it.

    Otherwise every commit would block during the shutdown, restart or reinitialization
    (SYNC-13).
    """
    settings, cluster = state.settings, state.cluster
    if not settings.is_synchronous:
        return None
    if not _is_about_to_stop(state) or not _has_reachable_leader(state):
        return None
    waits = _commits_wait_for_this_standby(state)
    is_named = cluster.sync is not None and cluster.sync.allows(state.member)
    is_named = is_named or waits is True
    leaving, facts = state.leaving, {"sync": cluster.sync}
    if leaving.until is None:
        if not is_named:
            return None
        started = SyncStandbyStop(
            until=now + REPLACEMENT_WAIT_CYCLES * settings.loop_wait
        )
        return RuleResult(
            replace(state, leaving=started), emitted=(LeaveAnnounced(),), facts=facts
        )
    released_at = None if is_named else leaving.released_at or now
    if now >= leaving.until or (waits is False and not is_named):
        return None
    if released_at is not None and now >= released_at + RELEASE_GRACE:
        return None
    return RuleResult(
        replace(state, leaving=replace(leaving, released_at=released_at)), facts=facts
    )


def _is_about_to_stop(state: Informed) -> bool:
    """Return True if a later rule would stop the local standby."""
    if state.phase != "standby" or state.busy is not None or state.has_lease:
        return False
    requests = state.requests
    return (
        state.shutdown.asked
        or requests.restart is not None
        or requests.reinitialize is not None
    )


def _commits_wait_for_this_standby(state: Informed) -> bool | None:
    """Return True if the leader waits for this standby, or None if it does not publish
    that.
    """
    leader = state.cluster.leader_member
    if leader is None or leader.synchronous_standby_names is None:
        return None
    value = parse_standby_names(leader.synchronous_standby_names)
    return None if value is None else sender_key(state.member) in value.names


def _has_reachable_leader(state: Informed) -> bool:
    """Return True if another member is a running leader and the DCS is reachable."""
    leader = state.cluster.leader_member
    if leader is None or leader.name == state.member or state.store_lost_at is not None:
        return False
    return leader.is_running
