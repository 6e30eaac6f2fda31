"""Choose the members to query before an election or a switchover, and the timeouts."""

from regnal.actors.election.state import Informed
from regnal.messages.base import MemberName, Seconds
from regnal.messages.probes import ProbeTarget

PROBE_TIMEOUT: Seconds = 2.0

VANISHED_LEADER_PROBE_TIMEOUT: Seconds = 0.5
"""Probe timeout for a former leader whose lease has expired, so that it was fenced.

Either the DCS shows that, or the member key, which shares the lease, has vanished too. A host
that is down does not reject connections, and waiting for the full timeout would extend
the outage.
"""


def probe_targets(state: Informed) -> tuple[ProbeTarget, ...]:
    """Return every other member that was seen under the last leader (ELEC-20).

    If the former leader may be unfenced, the members' PostgreSQL servers are queried
    too.
    """
    urls = {m.name: m.api_url for m in state.known_members if m.api_url}
    servers = {
        m.name: m.conn_url
        for m in state.known_members
        if state.may_have_unfenced_primary
    }
    listed = state.cluster.failsafe
    if state.settings.failsafe_mode:
        # Include members that only the `failsafe` key still lists (P-FSAFE-03).
        urls = {member.name: member.api_url for member in listed or ()} | urls
    leader = state.last_leader
    is_gone = not state.may_have_unfenced_primary and (
        _has_vanished(state, leader) or _is_stopping_for_switchover(state, leader)
    )
    return tuple(
        ProbeTarget(
            name=name,
            api_url=urls[name],
            within=VANISHED_LEADER_PROBE_TIMEOUT
            if is_gone and name == leader
            else None,
            conn_url=servers.get(name),
        )
        for name in sorted(urls)
        if name != state.member
    )


def _is_stopping_for_switchover(state: Informed, leader: MemberName | None) -> bool:
    """Return True if `leader` is stopping for a switchover.

    Patroni's API does not respond until PostgreSQL has stopped, and Patroni releases
    the key only then.
    """
    request = state.cluster.failover
    if request is None or leader is None or request.leader != leader:
        return False
    return request.scheduled_at is None or state.requests.schedule_is_due


def _has_vanished(state: Informed, member: MemberName | None) -> bool:
    if state.cluster.leader is not None:
        return False
    if state.cluster.has_expired_lease:
        return True
    return all(present.name != member for present in state.cluster.members)
