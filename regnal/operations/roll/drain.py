"""Move the readers of a standby to other members before a roll stops it."""

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from typing import Any, NamedTuple

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import MemberView
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.poolers import REQUEST_TIMEOUT, describe_missing_poolers
from regnal.operations.rest_client import MemberUnreachable, RestResponse
from regnal.operations.session import Session
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import wait_while

DRAIN_TTL: Seconds = 30.0
"""How long a drain outlasts a roll that is killed."""

RENEW_INTERVAL: Seconds = 5.0
POLL_INTERVAL: Seconds = 0.25

_UNSUPPORTED = (HTTPStatus.NOT_FOUND, HTTPStatus.NOT_IMPLEMENTED)
"""The responses of Patroni."""


class Drain(NamedTuple):
    """A request to the leader that its poolers stop using `member`."""

    session: Session
    leader: MemberView
    member: MemberName

    @contextmanager
    def active(self) -> Iterator[None]:
        """Renew the drain while the block runs, and cancel it afterward."""
        finished = threading.Event()
        client = CtlMemberClient(self.session)  # A client serves one thread at a time.

        def renew() -> None:
            while not finished.wait(RENEW_INTERVAL):
                with suppress(MemberUnreachable, CommandError):
                    self._request(client, DRAIN_TTL)

        renewal = threading.Thread(target=renew, daemon=True)
        renewal.start()
        try:
            yield
        finally:
            finished.set()
            renewal.join()
            with suppress(MemberUnreachable):  # The drain then expires.
                self._request(client, 0.0)

    def wait(self, timeout: Seconds, *, needs_pooler: bool) -> str | None:
        """Start the drain, and wait until no pooler uses the member. Return None in that
        case, and the remaining obstacle after `timeout`.

        With `needs_pooler`, a leader without any registered pooler is an obstacle.
        """
        client, printed = CtlMemberClient(self.session), set[str]()
        rejection: str | None = None

        def print_once(line: str) -> None:
            if line not in printed:
                printed.add(line)
                notify(f"{log_timestamp()} {line}")

        def find_obstacle() -> str | None:
            nonlocal rejection
            try:
                response = self._request(client, DRAIN_TTL)
            except MemberUnreachable as error:
                return str(error)
            if response.status in _UNSUPPORTED:
                return None
            poolers = response.document().get("poolers", ())
            if response.status != HTTPStatus.OK:
                rejection = (
                    f"{self.leader.name} responded with HTTP {response.status}: "
                    f"{response.text}"
                )
                return None
            if needs_pooler and not poolers:
                return describe_missing_poolers(self.leader)
            return next(filter(None, map(self._obstacle, poolers)), None)

        obstacle = wait_while(
            find_obstacle,
            timeout=timeout,
            interval=POLL_INTERVAL,
            report=lambda reason: print_once(f"Waiting up to {timeout:g} s: {reason}"),
        )
        return rejection or obstacle

    def _obstacle(self, pooler: Mapping[str, Any]) -> str | None:
        name, readers = pooler["name"], pooler["readers"]
        if pooler["error"]:
            return f"pooler {name} {pooler['error']}"
        if not pooler["drained"]:
            return f"pooler {name} has not yet stopped sending readers to {self.member}"
        if readers:
            more = f" and {len(readers) - 1} more" if len(readers) > 1 else ""
            return f"pooler {name} has readers on {self.member}: {readers[0]}{more}"
        return None

    def _request(self, client: CtlMemberClient, ttl: Seconds) -> RestResponse:
        body = {"member": self.member, "ttl": ttl}
        return client.request(
            self.leader, "POST", "drain", body, timeout=REQUEST_TIMEOUT
        )
