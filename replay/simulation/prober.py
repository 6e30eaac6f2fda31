"""The simulated bridge through which a member queries the REST APIs of the other
members.
"""

import json
from functools import partial

from regnal.bridges.http.status_document import parse_status
from regnal.messages.base import Command, Message
from regnal.messages.envelope import Envelope
from regnal.messages.probes import (
    AskFailsafe,
    FailsafeAnswered,
    FailsafeVote,
    PeersProbed,
    PeerStatus,
    ProbePeers,
    ProbeTarget,
)
from regnal.messages.requests import Caller, FailsafePosted, RequestAnswered
from regnal.replay.simulation.environment import SimulatedEnvironment
from regnal.replay.simulation.member import SimulatedDaemon, SimulatedMember


class SimulatedProber:
    """A prober that queries all targets concurrently, and reports when the last has
    responded or the timeout expires.
    """

    def __init__(
        self,
        cluster: SimulatedEnvironment,
        member: SimulatedMember,
        daemon: SimulatedDaemon,
    ) -> None:
        self._cluster = cluster
        self._member = member
        self._daemon = daemon

    def perform(self, envelope: Envelope[Command]) -> bool:
        """Execute a probe or failsafe command. Return False if the command is for
        another bridge.
        """
        match envelope.message:
            case ProbePeers():
                self._probe(envelope.message, envelope)
            case AskFailsafe():
                self._request_failsafe(envelope.message, envelope)
            case _:
                return False
        return True

    def _can_reach(self, name: str) -> bool:
        return self._cluster.can_reach(self._member.name, name)

    def _emit(self, outcome: Message, envelope: Envelope[Command]) -> None:
        self._member.emit(self._daemon, "prober", outcome, envelope)

    def _probe(self, command: ProbePeers, envelope: Envelope[Command]) -> None:
        """Request the status of each target.

        A running host without a daemon refuses the connection immediately. An
        unreachable host causes a timeout.
        """
        scheduler, asked_at = self._cluster.scheduler, self._cluster.scheduler.now
        responses: dict[str, PeerStatus] = {}
        is_reported = False

        def report() -> None:
            nonlocal is_reported
            if is_reported:
                return
            is_reported = True
            peers = tuple(
                responses.get(t.name) or PeerStatus.unanswered(t.name, "timed out")
                for t in command.targets
            )
            outcome = PeersProbed(
                peers=peers, asked_at=asked_at, request=command.request
            )
            self._emit(outcome, envelope)

        def record(status: PeerStatus) -> None:
            responses.setdefault(status.name, status)
            if len(responses) == len(command.targets):
                report()

        def receive(status: PeerStatus) -> None:
            if self._can_reach(status.name):
                record(status)

        def arrive(target: ProbeTarget) -> None:
            status = self._query_peer(target) if self._can_reach(target.name) else None
            if status is not None:
                delay = self._cluster.network.latency(target.name, self._member.name)
                scheduler.after(delay, lambda: receive(status))

        for target in command.targets:
            if target.within is not None:
                silent = PeerStatus.unanswered(target.name, "timed out")
                scheduler.after(target.within, partial(record, silent))
            delay = self._cluster.network.latency(self._member.name, target.name)
            scheduler.after(delay, lambda target=target: arrive(target))  # type: ignore[misc]
        scheduler.after(command.timeout if command.targets else 0, report)

    def _query_peer(self, target: ProbeTarget) -> PeerStatus | None:
        """Return the target's response, or None if it does not respond."""
        name = target.name
        if self._cluster.is_frozen(name) and target.conn_url is None:
            return None
        status = self._cluster.status_of(name)
        writes = None
        if target.conn_url is not None:
            writes = status.is_accepting and status.in_recovery is False
        published = self._cluster.get_status_document(name)
        if published is None or not self._cluster.is_daemon_responsive(name):
            reported = PeerStatus.unanswered(name, "refused")
        else:
            # Use the published status, although under load the server has advanced since.
            reported = parse_status(name, published.encode())
        return reported.model_copy(update={"takes_writes": writes})

    def _request_failsafe(
        self, command: AskFailsafe, envelope: Envelope[Command]
    ) -> None:
        """Send the failsafe request to each target, whose own `rest` actor decides the
        response.
        """
        asked_at = self._cluster.scheduler.now
        accepted: dict[str, bool] = {}
        body = json.loads(command.document)
        for target in command.targets:
            if self._can_reach(target.name) and self._cluster.is_daemon_responsive(
                target.name
            ):
                self._post(target, body, envelope.id, accepted)

        def report() -> None:
            votes = tuple(
                FailsafeVote(name=t.name, accepted=accepted.get(t.name, False))
                for t in command.targets
            )
            if all(vote.accepted for vote in votes):
                # All members have agreed not to take the lease for `ttl`.
                name = self._member.name
                ttl = self._cluster.settings_of(name).ttl
                self._cluster.on_lease_granted(name, asked_at + ttl)
            self._emit(FailsafeAnswered(votes=votes, asked_at=asked_at), envelope)

        self._cluster.scheduler.after(command.timeout if command.targets else 0, report)

    def _post(
        self,
        target: ProbeTarget,
        body: dict[str, object],
        request: str,
        accepted: dict[str, bool],
    ) -> None:
        posted = FailsafePosted(
            request=f"{request}/{target.name}",
            caller=Caller(address=self._member.name, username=None, user_agent=None),
            name=str(body["name"]),
            conn_url=str(body["conn_url"]),
            api_url=str(body["api_url"]),
            slots=(),
        )

        def on_response(response: RequestAnswered) -> None:
            if self._can_reach(target.name):
                accepted[target.name] = response.status == 200

        self._cluster.request(target.name, posted, on_response)
