"""Restrict a Raft node without a password to loopback and to the hosts of the other nodes.

A client that writes a key can set a callback or `archive_command`, and so run commands on every
member. A connection is therefore served only if it comes from a configured partner or a voter.

A node's connections need not come from its address: its host may have a second address, be behind
address translation, or have a name that cannot be resolved at the moment. This node therefore
also sends a random token to each node's address, and that node returns it on a new connection.
The source of that connection is accepted from then on, and is stored for the next start.

A node of release 0.4.0 returns no token. On files from that release, a voter that has not
returned one yet is therefore accepted from the address at which it introduces itself, provided
that it also responds at its own address. Such a node accepts every host anyway.
"""

import contextlib
import json
import logging
import secrets
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from regnal.bridges.dcs.raft.disk import on_disk_thread, write_durably
from regnal.bridges.dcs.raft.membership import (
    delay_first_election,
    send_utility_message,
)
from regnal.bridges.dcs.raft.pysyncobj_patches import RaftTransport
from regnal.bridges.dcs.raft.settings import RaftSettings
from regnal.bridges.dns import find_addresses, invalidate
from regnal.bridges.schema.addresses import is_loopback, parse_ip_address
from regnal.bridges.threads import try_start_thread
from regnal.messages.base import Seconds

logger = logging.getLogger(__name__)

LOOKUP_INTERVAL: Seconds = 0.5
"""Minimum time between searches for changed addresses, which any host can trigger."""

WARNING_DELAY: Seconds = 3.0
"""Time that a refused host has to turn out to be a node before it is logged."""

WARNING_INTERVAL: Seconds = 60.0
"""Minimum time between warnings, because a refused client retries several times a second."""

TOKEN_BYTES = 16

UPGRADED = "upgraded"
"""The entry of the sources that marks files from before the filter."""


class FilteringTransport(RaftTransport):
    """The transport of a voting node that has no password."""

    def __init__(
        self, settings: RaftSettings, sources: dict[str, str], *arguments: Any
    ) -> None:
        self._settings = settings
        self._sources = sources
        """The IP address from which each node last returned its token."""

        self._claimed: dict[str, str] = {}
        """The IP address from which each voter without a token has introduced itself."""

        self._tokens: dict[str, str] = {}
        self._senders: dict[tuple[str, str], threading.Thread | None] = {}
        """The last thread for each kind of message and node. Only one runs at a time."""

        self._next_lookup_at = 0.0
        self._next_warning_at = 0.0
        self._refused: str | None = None
        """The host for the next warning, or None if none was refused since the last one."""

        super().__init__(*arguments)

    def _onIncomingMessageReceived(self, connection: Any, message: Any) -> None:  # noqa: N802  # the library's name
        # The filter's messages are tuples, which a node without a filter rejects silently.
        match _source_of(connection), message:
            case None, _:
                pass
            case _, tuple(("return_token", str(address), str(token))):
                if address in self._node_addresses() and len(token) == 2 * TOKEN_BYTES:
                    self._send_in_background(address, ("token", token))
            case str(source), tuple(("token", str(token))):
                self._record_source(source, token)
            case str(source), _ if self._is_accepted(source):
                super()._onIncomingMessageReceived(connection, message)
                return
            case str(source), _:
                self._handle_refusal(source, message)
        connection.disconnect()

    def _onNodeConnected(self, node: Any) -> None:  # noqa: N802  # the library's name
        # Later, DNS may be down, or the node may have stopped listening after a disk failure.
        self._send_token(node.id)
        super()._onNodeConnected(node)

    def _onTick(self) -> None:  # noqa: N802  # the library's name
        if self._refused is not None and time.monotonic() >= self._next_warning_at:
            self._warn_unless_accepted(self._refused)
            self._refused = None
        super()._onTick()

    def _node_addresses(self) -> set[str]:
        voters = (node.id for node in (self._selfNode, *self._nodes))
        return {*self._settings.partner_addrs, *voters}

    def _is_accepted(self, source: str) -> bool:
        sources = self._claimed | self._sources
        return is_loopback(source) or any(
            source == sources.get(address) or source in self._resolve(address)
            for address in self._node_addresses()
        )

    def _verify_claim(self, source: str, address: str) -> None:
        """Accept `source` for a voter that runs. This blocks."""
        if send_utility_message(address, ["status"], None):
            self._claimed[address] = source

    def _resolve(self, address: str) -> set[str]:
        """Return the node's last known IP addresses, without waiting for DNS."""
        with contextlib.suppress(OSError):
            return set(find_addresses(address.rpartition(":")[0], timeout=0.0))
        return set()

    def _handle_refusal(self, source: str, message: Any) -> None:
        if isinstance(message, list) and message[:1] == ["counted"]:
            # This node may be a voter that has lost its files. It must not start a second
            # Raft group, in which its member could become a second primary.
            delay_first_election(self._syncObj)
        is_voter = any(message == node.id for node in self._nodes)
        if is_voter and UPGRADED in self._sources and message not in self._sources:
            self._start(("claim", message), lambda: self._verify_claim(source, message))
        now = time.monotonic()
        if self._refused is None:
            self._refused = source
            self._next_warning_at = max(self._next_warning_at, now + WARNING_DELAY)
        if now >= self._next_lookup_at:
            self._next_lookup_at = now + LOOKUP_INTERVAL
            for address in self._node_addresses():
                invalidate(address.rpartition(":")[0])
                self._send_token(address)

    def _warn_unless_accepted(self, source: str) -> None:
        if not self._is_accepted(source):
            self._next_warning_at = time.monotonic() + WARNING_INTERVAL
            logger.warning(
                "The Raft node %s refused a connection from %s, which is not the host of a "
                "known node. Set raft.password on all nodes and clients to accept any host, "
                "or add a new node to raft.partner_addrs (docs/stores.md#raft-membership).",
                self._settings.self_addr,
                source,
            )

    def _send_token(self, address: str) -> None:
        token = self._tokens.setdefault(address, secrets.token_hex(TOKEN_BYTES))
        self._send_in_background(address, ("return_token", self._selfNode.id, token))

    def _record_source(self, source: str, token: str) -> None:
        for address, sent in self._tokens.items():
            is_match = token.isascii() and secrets.compare_digest(token, sent)
            if is_match and self._sources.get(address) != source:
                self._sources[address] = source
                _save_sources(self._settings.sources_file, json.dumps(self._sources))

    def _send_in_background(self, address: str, message: tuple[str, ...]) -> None:
        self._start(
            (message[0], address), lambda: send_utility_message(address, message, None)
        )

    def _start(self, key: tuple[str, str], send: Callable[[], None]) -> None:
        """Send in a thread, unless the previous message of this kind and node is under way."""
        sender = self._senders.get(key)
        if sender is None or not sender.is_alive():
            self._senders[key] = try_start_thread("raft-token", send)


def _source_of(connection: Any) -> str | None:
    """Return the client's IP address, or None if it has already reset the connection."""
    try:
        host: str = connection._TcpConnection__socket.getpeername()[0]
    except OSError:
        return None
    return str(parse_ip_address(host))


def load_sources(settings: RaftSettings) -> dict[str, str]:
    """Return the stored addresses of the nodes. Call this before the journal is created."""
    try:
        return dict(json.loads(settings.sources_file.read_text()))
    except FileNotFoundError:
        sources = {UPGRADED: ""} if settings.journal_file.exists() else {}
    _save_sources(settings.sources_file, json.dumps(sources))
    return sources


@on_disk_thread
def _save_sources(file: Path, text: str) -> None:
    write_durably(file, text.encode())
