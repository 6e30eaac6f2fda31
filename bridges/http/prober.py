"""The prober, which queries the REST APIs of other members concurrently.

It runs one event loop in one thread.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import TypeAlias

from regnal.bridges.http.loops import LoopThread
from regnal.bridges.http.member_client import (
    MemberClient,
    MemberRequestFailed,
    MemberResponse,
    endpoint_url,
)
from regnal.bridges.http.options import ClientOptions
from regnal.bridges.http.status_document import parse_identity, parse_status
from regnal.bridges.interface import Clock, Emitter, HybridClock
from regnal.messages.base import Command, MemberName, Message, Seconds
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

NAME_CHECK_TIMEOUT: Seconds = 3

CheckPostgres: TypeAlias = Callable[[str, Seconds], bool | None]
"""A function of a `conn_url` and a timeout that returns True if that PostgreSQL server
accepts writes, or None if it cannot find out.
"""

logger = logging.getLogger(__name__)


class Prober:
    """The client that queries other members' REST APIs for their status (`ProbePeers`)
    and their failsafe votes (`AskFailsafe`).
    """

    def __init__(
        self,
        options: ClientOptions,
        emitter: Emitter,
        clock: Clock,
        hybrid_clock: HybridClock,
        check_postgres: CheckPostgres,
    ) -> None:
        self._check_postgres = check_postgres
        self.client = MemberClient(options, must_load=False)
        self._hybrid_clock = hybrid_clock
        self._emitter = emitter
        self._clock = clock
        self._thread = LoopThread("http-prober")

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._thread.stop()

    def reconfigure(self, options: ClientOptions) -> None:
        """Raise UnusableOptions instead of replacing usable options with unusable ones."""
        self.client = MemberClient(options, must_load=self.client.has_loaded)

    def perform(self, envelope: Envelope[Command]) -> None:
        command: Message = envelope.message
        match command:
            case ProbePeers():
                self._thread.submit(self._probe(envelope, command))
            case AskFailsafe():
                self._thread.submit(self._request_failsafe_votes(envelope, command))

    async def _probe(self, envelope: Envelope[Command], command: ProbePeers) -> None:
        asked_at = self._clock()
        peers = await asyncio.gather(
            *(
                self._probe_member(target, target.within or command.timeout)
                for target in command.targets
            )
        )
        probed = PeersProbed(
            peers=tuple(peers), asked_at=asked_at, request=command.request
        )
        self._emitter.emit(probed, envelope)

    async def _request_failsafe_votes(
        self, envelope: Envelope[Command], command: AskFailsafe
    ) -> None:
        # The members' failsafe grants are counted from before the requests were sent.
        asked_at = self._clock()
        votes = await asyncio.gather(
            *(self._request_vote(target, command) for target in command.targets)
        )
        self._emitter.emit(
            FailsafeAnswered(votes=tuple(votes), asked_at=asked_at), envelope
        )

    async def _probe_member(self, target: ProbeTarget, timeout: Seconds) -> PeerStatus:
        if target.conn_url is None:
            return await self._probe_daemon(target, timeout)
        status, takes_writes = await asyncio.gather(
            self._probe_daemon(target, timeout),
            self._probe_postgres(target.conn_url, timeout),
        )
        return status.model_copy(update={"takes_writes": takes_writes})

    async def _probe_postgres(self, conn_url: str, timeout: Seconds) -> bool | None:
        try:
            return await asyncio.to_thread(self._check_postgres, conn_url, timeout)
        except (
            RuntimeError
        ):  # No thread could be started, but the election needs a result.
            return None

    async def _probe_daemon(self, target: ProbeTarget, timeout: Seconds) -> PeerStatus:
        try:
            # `?now` requests a fresh status. Patroni ignores it.
            url = f"{target.api_url}?now"
            response = await self._call(target, "GET", url, timeout)
            status = parse_status(target.name, response.body)
        except (MemberRequestFailed, ValueError) as error:
            return PeerStatus.unanswered(target.name, str(error))
        return status.model_copy(update={"hlc": response.stamp})

    async def _request_vote(
        self, target: ProbeTarget, command: AskFailsafe
    ) -> FailsafeVote:
        """Request a member's failsafe vote. Retry a failed connection once, within the
        same timeout.
        """
        body = command.document.encode()
        deadline = asyncio.get_running_loop().time() + command.timeout
        error = ""
        for _ in range(2):
            remaining = deadline - asyncio.get_running_loop().time()
            if remaining <= 0:
                break
            try:
                url = endpoint_url(target.api_url, "failsafe")
                response = await self._call(target, "POST", url, remaining, body)
            except MemberRequestFailed as failure:
                error = str(failure)
                continue
            text = response.body.decode("utf-8", "replace")
            if response.status == 200 and text == "Accepted":
                lsn = response.headers.get("lsn", "")
                return FailsafeVote(
                    name=target.name,
                    accepted=True,
                    lsn=int(lsn) if lsn.isdecimal() and len(lsn) < 20 else None,
                )
            error = f"{response.status} {text[:200]}"
            break
        logger.warning("%s did not accept the failsafe request: %r", target.name, error)
        return FailsafeVote(name=target.name, accepted=False, error=error)

    async def _call(
        self,
        target: ProbeTarget,
        method: str,
        url: str,
        timeout: Seconds,
        body: bytes | None = None,
    ) -> MemberResponse:
        """Send a request to a member and exchange hybrid clock timestamps. Raise
        MemberRequestFailed on failure.
        """
        started_at = self._clock()
        stamp = self._hybrid_clock.export()
        response = await self.client.call(method, url, timeout, body, stamp)
        if response.stamp is not None:
            # Merge the timestamp now, because other members may take longer to respond.
            skew = self._hybrid_clock.merge_from_response(
                target.name, response.stamp, self._clock() - started_at
            )
            if skew is not None:
                self._emitter.emit(skew)
        return response


def is_running_at(
    api_url: str, scope: str, name: MemberName, options: ClientOptions
) -> bool:
    """Return True if a daemon responds at `api_url`, unless it reports another scope or name
    (P-ELEC-14).

    Call this before the local REST API starts listening. Each of its two requests takes at most
    `NAME_CHECK_TIMEOUT` seconds.
    """
    client = MemberClient(options, must_load=False)

    def get(path: str) -> bytes | None:
        try:
            request = client.call(
                "GET", endpoint_url(api_url, path), NAME_CHECK_TIMEOUT
            )
            return asyncio.run(request).body
        except MemberRequestFailed, ValueError:
            return None

    if get("liveness") is None:
        return False
    if (status := get("patroni")) is None:
        return True  # Patroni's status waits for its PostgreSQL, which may be stalled.
    try:
        found_scope, found_name = parse_identity(status)
    except ValueError:
        return False
    # Patroni 3.0 reports no name.
    return found_scope == scope and found_name in (None, name)
