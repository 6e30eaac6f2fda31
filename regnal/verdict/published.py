"""Derive from the members' keys the status that each would report in an election."""

from regnal.actors.shared.stale_status import is_stale, is_unconfirmed
from regnal.actors.shared.upgrade import applies_to, parse_upgrade, runs_upgraded_data
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.probes import PeerStatus
from regnal.verdict.contacts import is_silent


def published_statuses(view: ClusterView) -> tuple[PeerStatus, ...]:
    """The members that an upgrade has left with the old data take no part."""
    record, members = parse_upgrade(view.config), view.members
    if record is not None and record.step == "upgraded" and applies_to(record, view):
        members = tuple(
            one
            for one in members
            if one.name == view.leader_name or runs_upgraded_data(one, record)
        )
    return tuple(_published_status(one, view) for one in members)


def _published_status(member: MemberView, view: ClusterView) -> PeerStatus:
    if is_stale(view, member) or is_silent(view, member):
        return PeerStatus.unanswered(member.name)
    position = member.position
    if member.replication_state == "streaming" and not is_unconfirmed(
        view, member.name
    ):
        # The keys were written at different times, which would look like lag. Regnal
        # publishes a real one in `no_failover`.
        optime = view.status.optime if view.status else 0
        if view.sync and view.sync.lists(member.name):
            position = max(optime, *(one.position or 0 for one in view.members))
        else:
            position = max(optime, position)
    status = PeerStatus.of_member(member, position, member.timeline)
    if member.no_failover is None:
        return status
    return status.model_copy(update={"nofailover": True})
