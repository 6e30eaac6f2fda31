"""Poll the status of every member's daemon with `GET /patroni`."""

import asyncio
import logging
import threading
from collections.abc import Callable, Mapping

from regnal.bridges.http.member_client import MemberClient, MemberRequestFailed
from regnal.bridges.http.options import ClientOptions
from regnal.bridges.http.status_document import parse_status
from regnal.bridges.interface import Emitter
from regnal.messages.base import Command, MemberName, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.observer import DaemonResponse, DaemonsAsked

logger = logging.getLogger(__name__)

POLL_INTERVAL: Seconds = 2.0
REQUEST_TIMEOUT: Seconds = 2.0

Addresses = Mapping[MemberName, str]
"""The REST API URL of each member."""


class DaemonWatch:
    name: PartName = "http"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self,
        addresses: Callable[[], Addresses],
        options: ClientOptions,
        emitter: Emitter,
        on_round: Callable[[], None] = lambda: None,
    ) -> None:
        """`on_round` is called after each round of queries, even if nothing changed."""
        self._on_round = on_round
        self._addresses = addresses
        self._client = MemberClient(options)
        self._emitter = emitter
        self._last: tuple[DaemonResponse, ...] = ()
        self._stopping = threading.Event()
        self._thread = threading.Thread(
            target=self._run, name="daemon-watch", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise AssertionError(envelope.message)

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join(REQUEST_TIMEOUT + 1)

    def _run(self) -> None:
        while not self._stopping.wait(POLL_INTERVAL):
            results: tuple[DaemonResponse, ...] = ()
            try:
                results = asyncio.run(self._query_all(self._addresses()))
                self._on_round()
            except Exception:  # top level of the thread
                logger.exception("Could not query the daemons; will retry.")
            if results != self._last:
                self._last = results
                self._emitter.emit(DaemonsAsked(daemons=results))

    async def _query_all(self, addresses: Addresses) -> tuple[DaemonResponse, ...]:
        queries = (self._query(name, url) for name, url in sorted(addresses.items()))
        return tuple(await asyncio.gather(*queries))

    async def _query(self, name: MemberName, url: str) -> DaemonResponse:
        try:
            response = await self._client.call("GET", url, REQUEST_TIMEOUT)
            status = parse_status(name, response.body)
        except MemberRequestFailed as error:
            is_refused = isinstance(error.__cause__, ConnectionRefusedError)
            return DaemonResponse(name=name, port="refused" if is_refused else "silent")
        except ValueError:
            return DaemonResponse(name=name, port="answers")
        return DaemonResponse(
            name=name,
            port="answers",
            role=status.role,
            state=status.state,
            timeline=status.timeline,
        )
