"""A question to a store that speaks HTTP: whichever server answers, within one deadline.

How the time is used.  In a round every known server is asked once, the last one that
answered first, each for its share of the time left (`etcd_time`); after a round there is
a pause, and the next round begins, until the deadline.
"""

import json
import logging
import random
import threading
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic, Protocol, TypeVar

from regnal.bridges.contract import Clock
from regnal.bridges.dcs.contract import StoreUnavailable
from regnal.bridges.dcs.json_values import clean
from regnal.bridges.dcs.over_http.endpoints import Endpoints
from regnal.bridges.dcs.over_http.host_names import HostNames
from regnal.bridges.dcs.over_http.srv import SrvDomain
from regnal.bridges.dcs.over_http.time_shares import TimeShares
from regnal.bridges.dcs.over_http.web import (
    NoAnswer,
    NotSent,
    TlsFiles,
    Web,
    WebAnswer,
    user_agent,
)
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen

logger = logging.getLogger(__name__)

NEARLY = 0.9
"""Of its share: a server for which so much was waited was silent."""

FIRST_PAUSE: Seconds = 0.05
LAST_PAUSE: Seconds = 1.0
"""Between rounds; each is double the one before, less a random part."""

LOOK_UP_LIMIT: Seconds = 2.0
"""For the name service and the list of members: answering the request comes first."""

TOPOLOGY_PERIOD: Seconds = 300.0
"""Age at which the list of servers is asked for again, if none has failed since."""

A = TypeVar("A")


class NodeFailed(Exception):
    """One server did not serve us; another may."""

    def __init__(
        self, reason: str, may_be_made: bool, *, is_deserted: bool = False
    ) -> None:
        """`is_deserted`: its host says that nobody listens there, which is no silence."""
        super().__init__(reason)
        self.reason = reason
        self.may_be_made = may_be_made
        self.is_deserted = is_deserted


class Stranger(NodeFailed):
    """It serves, but not us: a person has to hear of that, whatever ails the others."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason, may_be_made=False)


def send(
    web: Web,
    method: str,
    url: str,
    within: Seconds,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
) -> WebAnswer:
    """Raises NodeFailed if no answer comes."""
    try:
        return web.send(method, url, within, body, headers)
    except NotSent as error:
        raise NodeFailed(
            str(error), may_be_made=False, is_deserted=_is_refused(error)
        ) from error
    except NoAnswer as error:
        raise NodeFailed(str(error), may_be_made=True) from error


def _is_refused(error: BaseException | None) -> bool:
    while error is not None and not isinstance(error, ConnectionRefusedError):
        error = error.__cause__
    return error is not None


@frozen
class Answered(Generic[A]):
    answer: A
    asked_at: Instant
    """When the attempt that was answered was sent."""

    is_first: bool
    """False: an attempt before may have been carried out as well."""


class WhomToAsk(Protocol):
    """What the section of a store says of its servers."""

    @property
    def section(self) -> str: ...

    @property
    def servers(self) -> tuple[str, ...]:
        """Base URLs."""
        ...

    @property
    def domain(self) -> SrvDomain | None:
        """Where SRV records tell the servers."""
        ...

    @property
    def use_proxies(self) -> bool:
        """No other servers than these are looked for."""
        ...

    @property
    def tls(self) -> TlsFiles: ...


class Rounds:
    """Safe from any thread."""

    def __init__(self, settings: WhomToAsk, clock: Clock, behind: int = 1) -> None:
        """`behind`: servers to which each address may pass a request on.  If one keeps
        it, as a frozen one does, asking again there leads to another."""
        self.settings = settings
        self._behind = behind
        self.names = HostNames()
        self.context = settings.tls.context(settings.section)
        self.agent = user_agent()
        self.web = Web(self.names, self.context)
        self.endpoints = Endpoints(settings.servers)
        self._clock = clock
        self._shares = TimeShares()
        self._closing = threading.Event()
        self._topology_at: Instant | None = None
        """None: it is due."""

    def reconfigure(self, settings: WhomToAsk) -> None:
        """A server that answers stays the one that is asked: other addresses count when it
        fails, other certificates at the next connection.

        Raises StoreMisconfigured, and then all is as it was.
        """
        self.context.follow(settings.tls.source(settings.section))
        if settings.servers and settings.servers != self.settings.servers:
            self.endpoints.configure(settings.servers)
        self.settings = settings

    @property
    def is_closing(self) -> bool:
        return self._closing.is_set()

    def close(self) -> None:
        self._closing.set()
        self.web.close()

    def ask(
        self,
        ask: Callable[[str, Seconds], A],
        deadline: Instant,
        note_round: Callable[[], None],
    ) -> Answered[A]:
        """`ask` puts the question to one server within so many seconds, and raises
        NodeFailed; `note_round` hears that all servers have failed in a round.

        Raises StoreUnavailable, and what `ask` and `note_round` raise besides.
        """
        is_first = True
        began_at, silent_servers = self._clock(), 0
        pause = FIRST_PAUSE
        reason = "the deadline left no time to ask"
        while not self.is_closing:
            servers = self.endpoints.round()
            is_told = False
            for number, server in enumerate(servers):
                remaining = deadline - self._clock()
                left = (len(servers) - number) * self._behind
                within = self._shares.share(remaining, left)
                if within <= 0 or self.is_closing:
                    break
                asked_at = self._clock()
                try:
                    answer = ask(server, within)
                except NodeFailed as failure:
                    is_first = is_first and not failure.may_be_made
                    if isinstance(failure, Stranger) or not is_told:
                        reason = f"{server}: {failure.reason}"
                        is_told = isinstance(failure, Stranger)
                    self.endpoints.note_failure(server)
                    self._topology_at = None
                    if self._clock() - asked_at > within * NEARLY:
                        silent_servers = len(servers) * self._behind
                else:
                    self.endpoints.note_answer(server)
                    self._shares.note_answer(self._clock() - asked_at)
                    return Answered(answer, asked_at, is_first)
            remaining = deadline - self._clock()
            if remaining <= 0:
                break
            self._look_up_again(min(remaining, LOOK_UP_LIMIT))
            note_round()
            # Members must not come back to a cluster in trouble all at once.
            self._closing.wait(min(remaining, pause * random.uniform(0.5, 1)))  # noqa: S311
            pause = min(2 * pause, LAST_PAUSE)
        if silent_servers:
            self._shares.note_silence(deadline - began_at, silent_servers)
        if self.is_closing:
            reason = "the store is being closed"
        raise StoreUnavailable(f"{self.settings.section}: {reason}")

    def refresh_topology(
        self,
        members: Callable[[str, Seconds], Any],
        deadline: Instant,
        period: Seconds = TOPOLOGY_PERIOD,
    ) -> None:
        """Ask for the members if that is due: after the request that mattered.

        `members` asks one server, and raises NodeFailed or StoreUnavailable.
        """
        now = self._clock()
        if self._topology_at is not None and now < self._topology_at + period:
            return
        server = self.endpoints.current
        if self.settings.use_proxies or server is None:
            return
        self._topology_at = now
        within = min(LOOK_UP_LIMIT, deadline - now)
        if within <= 0:
            return
        try:
            answer = members(server, within)
        except (NodeFailed, StoreUnavailable) as error:
            logger.debug("etcd does not tell its members: %s", error)
            return
        self.endpoints.learn(client_urls(answer))

    def _look_up_again(self, within: Seconds) -> None:
        """Every known server failed: perhaps they have moved."""
        domain = self.settings.domain
        if domain is None:
            return
        found = domain.look_up(within)
        urls = found.urls
        if found.are_peers:
            urls = tuple(
                url for peer in urls for url in self._clients_of_peer(peer, within)
            )
        if urls:
            self.endpoints.configure(urls)

    def _clients_of_peer(self, peer: str, within: Seconds) -> tuple[str, ...]:
        try:
            answer = self.web.send("GET", f"{peer}/members", within)
            return tuple(client_urls(json.loads(answer.body)))
        except (NotSent, NoAnswer, RecursionError, ValueError):
            return ()


def client_urls(members: Any) -> Iterable[str]:
    """Where the members of a list serve clients, as both versions write it."""
    for member in members if isinstance(members, list) else ():
        if isinstance(member, dict) and not member.get("isLearner"):
            for url in texts_in(member.get("clientURLs")):
                yield url.rstrip("/")


def texts_in(value: Any) -> tuple[str, ...]:
    """The texts of a list; of anything else none."""
    entries = value if isinstance(value, list) else ()
    return tuple(clean(entry) for entry in entries if isinstance(entry, str))
