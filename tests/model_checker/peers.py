"""The responses of the other members' REST APIs in the model."""

from regnal.actors.election.state import Election
from regnal.messages.probes import (
    FailsafeAnswered,
    FailsafeVote,
    PeersProbed,
    PeerStatus,
    ProbePeers,
    ProbeTarget,
)
from regnal.messages.requests import Caller, FailsafePosted
from tests.model_checker.canonical import NOW
from tests.model_checker.postgres import observe_status
from tests.model_checker.state import PendingProbe
from tests.model_checker.transition import PendingTransition

STATES = {"down": "stopped", "starting": "starting", "up": "running"}
"""The state name that the REST API reports for each server phase."""


def answer_probe(
    transition: PendingTransition, index: int, probe: PendingProbe
) -> None:
    """Deliver the other members' responses to a status or failsafe request."""
    command, asked_at = probe.command.value, NOW - probe.age
    if isinstance(command, ProbePeers):
        peers = tuple(_status(transition, index, one) for one in command.targets)
        transition.deliver(index, PeersProbed(peers=peers, asked_at=asked_at))
        return
    votes = tuple(_vote(transition, index, one) for one in command.targets)
    if all(vote.accepted for vote in votes):
        left = int(transition.settings_of(index).ttl) - probe.age
        transition.change(
            index, lease_left=max(transition.hosts[index].lease_left, left)
        )
    transition.deliver(index, FailsafeAnswered(votes=votes, asked_at=asked_at))


def _responding_election(
    transition: PendingTransition, index: int, other: int
) -> Election | None:
    host = transition.hosts[other]
    if host.daemon is None or host.frozen or not transition.can_reach(index, other):
        return None
    return host.daemon.value.election


def _status(
    transition: PendingTransition, index: int, target: ProbeTarget
) -> PeerStatus:
    other = transition.context.names.index(target.name)
    server = transition.hosts[other].server
    is_queried = target.conn_url is not None and transition.can_reach(index, other)
    takes_writes = server.accepts_writes if is_queried else None
    election = _responding_election(transition, index, other)
    if election is None:
        return PeerStatus(
            name=target.name, answered=False, error="refused", takes_writes=takes_writes
        )
    seen = observe_status(server, target.name, {})
    return PeerStatus(
        name=target.name,
        answered=True,
        role="primary" if server.accepts_writes else "replica",
        state=STATES[server.phase],
        timeline=server.timeline if server.exists else None,
        position=seen.position if server.exists else None,
        end="unknown" if seen.end_is_unknown else "known",
        streams=server.streaming,
        takes_writes=takes_writes,
        dcs_lost_data=election.dcs_memory.lost_at is not None,
        diverged=election.is_on_another_branch,
        term=None if election.is_on_another_branch else election.stored_term,
    )


def _vote(
    transition: PendingTransition, index: int, target: ProbeTarget
) -> FailsafeVote:
    """Ask for a member's consent. The model has no `rest` actor, whose conditions these are."""
    other = transition.context.names.index(target.name)
    election = _responding_election(transition, index, other)
    if election is None or election.lease_remaining(NOW):
        return FailsafeVote(name=target.name, accepted=False)
    if transition.hosts[other].server.accepts_writes:
        return FailsafeVote(name=target.name, accepted=False)
    settings = transition.settings_of(index)
    posted = FailsafePosted(
        request="failsafe",
        caller=Caller(address=settings.name, username=None, user_agent=None),
        name=settings.name,
        conn_url=settings.conn_url,
        api_url=settings.api_url,
        slots=(),
    )
    transition.deliver(other, posted)
    return FailsafeVote(name=target.name, accepted=True)
