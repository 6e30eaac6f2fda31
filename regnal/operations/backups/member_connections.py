"""Superuser connections to the members' PostgreSQL, for `backup` and `restore`.

The published address is tried first. pg_hba.conf may admit the superuser only locally, as the
daemon connects, so the local member is also tried through its socket and its listen address.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg2

from regnal.bridges.postgres.pgdata.conninfo import (
    KEYWORD_MIN_VERSIONS,
    LOCALHOST_LISTEN_ADDRESSES,
)
from regnal.bridges.postgres.process.pid_file import find_postmaster, read_pid_file
from regnal.configuration.schema_postgresql import CONNECTION_PARAMETERS
from regnal.messages.frozen import frozen

CONNECT_TIMEOUT = 30
"""Timeout for connecting to a member's PostgreSQL, in seconds. It is long, because without the
leader's response a restore must guess the timeline and the end of the WAL.
"""

RECONNECT_TIMEOUT = 3
"""The timeout after a failed connection, so that a lost host does not delay every step."""


@frozen
class _Route:
    address: Mapping[str, Any]
    """The libpq keywords that replace those of the member's URL."""

    uid: int | None = None
    """The user that opens the socket, for peer authentication, or None for the caller."""


class MemberConnections:
    def __init__(
        self, user: str, account: Mapping[str, Any], data: Path, owner: int | None
    ) -> None:
        """`account` is the section `authentication.superuser`. `owner` is the user ID of the
        local data directory's owner, or None if the caller is not root.
        """
        self._login: dict[str, Any] = {
            name: account[name]
            for name in ("password", "sslpassword", *CONNECTION_PARAMETERS)
            if account.get(name)
            and KEYWORD_MIN_VERSIONS.get(name, 0) <= psycopg2.extensions.libpq_version()
        } | {"user": user}
        self._data = data
        self._owner = owner
        self._unreachable: set[str] = set()
        self._last_route: dict[str, _Route] = {}

    def connect(self, url: str, *, is_local: bool) -> psycopg2.extensions.connection:
        """Connect to the member at `url`. Raises the psycopg2.Error of the first attempt."""
        timeout = RECONNECT_TIMEOUT if url in self._unreachable else CONNECT_TIMEOUT
        self._unreachable.add(url)
        routes = [_Route({}), *(self._local_routes() if is_local else ())]
        routes.sort(key=lambda one: one != self._last_route.get(url))
        errors = []
        for route in routes:
            try:
                with _acting_as(route.uid):
                    session: psycopg2.extensions.connection = psycopg2.connect(
                        url,
                        hostaddr="",  # PGHOSTADDR would take precedence over the host.
                        connect_timeout=timeout,
                        **self._login,
                        **route.address,
                    )
            except psycopg2.Error as error:
                errors.append(error)
                timeout = RECONNECT_TIMEOUT
            else:
                self._unreachable.discard(url)
                self._last_route[url] = route
                return session
        raise errors[0]

    def _local_routes(self) -> Iterator[_Route]:
        server = read_pid_file(self._data)
        if server is None or find_postmaster(self._data) is None:
            return
        if server.socket_directory.startswith("/"):
            address = {"host": server.socket_directory, "port": server.port}
            yield _Route(address, self._owner)
        if server.address:
            is_loopback = server.address in LOCALHOST_LISTEN_ADDRESSES
            host = "localhost" if is_loopback else server.address
            yield _Route({"host": host, "port": server.port})


@contextmanager
def _acting_as(uid: int | None) -> Iterator[None]:
    """Change the effective user of the whole process, unless `uid` is None."""
    if uid is None:
        yield
        return
    caller = os.geteuid()
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(caller)
