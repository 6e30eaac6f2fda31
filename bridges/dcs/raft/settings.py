"""Parse the `raft` section: node addresses, data directory and timings."""

import os
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import Any

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.dcs.options import DCSSection
from regnal.bridges.placeholder import PLACEHOLDER
from regnal.bridges.schema.addresses import is_loopback
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen


@frozen
class RaftTimings:
    """The timeouts with which Raft nodes detect each other's failure.

    A failed Raft leader is replaced after a random time between `min_timeout` and
    `max_timeout`, plus a few milliseconds for the vote. Shorter timeouts cause more
    idle messages (one per follower per `append_entries_period`) and more false alarms
    on busy hosts. A false alarm causes a Raft election but no loss of the leader lease.
    """

    min_timeout: Seconds = 0.6
    max_timeout: Seconds = 1.2
    append_entries_period: Seconds = 0.15
    """The Raft leader's heartbeat interval, which must be less than a third of
    `min_timeout`.
    """

    connection_timeout: Seconds = 4.0
    """Time without traffic after which a connection is reestablished."""

    connection_retry_time: Seconds = 0.3
    leader_fallback_timeout: Seconds = 2.0
    """Time without a response from a quorum after which the Raft leader steps down."""


@frozen
class RaftSettings:
    self_addr: str | None
    """This node's address, or None for an observer, which has no vote and no files."""

    bind_addr: str | None
    partner_addrs: tuple[str, ...]
    data_dir: Path
    password: str | None = field(default=None, repr=False)
    timings: RaftTimings = RaftTimings()

    @property
    def journal_file(self) -> Path:
        return self.data_dir / f"{self.self_addr}.journal"

    @property
    def dump_file(self) -> Path:
        return self.data_dir / f"{self.self_addr}.dump"

    @property
    def voters_file(self) -> Path:
        return self.data_dir / f"{self.self_addr}.voters"

    @property
    def sources_file(self) -> Path:
        return self.data_dir / f"{self.self_addr}.sources"

    @property
    def filters_hosts(self) -> bool:
        """True if other hosts can reach this node, and no password keeps them out."""
        address = self.self_addr and (self.bind_addr or self.self_addr)
        return self.password is None and bool(address and not _is_loopback(address))


def raft_settings(options: Mapping[str, Any], observer: bool) -> RaftSettings:
    """Parse the section. An `observer`, such as `regnalctl`, treats `self_addr` as
    another partner.
    """
    section = DCSSection("raft", options)
    self_addr = section.text("self_addr")
    partners = [_address(section, "partner_addrs", text) for text in _partners(section)]
    if self_addr is not None:
        self_addr = _address(section, "self_addr", self_addr)
        if observer:
            partners.insert(0, self_addr)
    if observer or self_addr is None:
        self_addr = None
        if not partners:
            raise DCSMisconfigured(
                "raft: neither self_addr nor partner_addrs is set: list the Raft nodes"
            )
    if section.text("password") == PLACEHOLDER:
        raise DCSMisconfigured(
            f"raft.password: is the placeholder {PLACEHOLDER}; replace it with a secret"
        )
    bind_addr = section.text("bind_addr")
    if not bind_addr and self_addr is not None and _is_loopback(self_addr):
        bind_addr = self_addr
    settings = RaftSettings(
        self_addr=self_addr,
        bind_addr=bind_addr and _address(section, "bind_addr", bind_addr),
        partner_addrs=tuple(dict.fromkeys(p for p in partners if p != self_addr)),
        data_dir=Path(section.text("data_dir") or "."),
        password=section.secret("password"),
        timings=_timings(section),
    )
    if settings.self_addr is not None:
        _prepare(settings.data_dir)
    return settings


def _is_loopback(address: str) -> bool:
    """Names are not resolved: Debian maps a host's own name to loopback, but only locally."""
    return is_loopback(address.rpartition(":")[0])


def _partners(section: DCSSection) -> tuple[str, ...]:
    return section.texts("partner_addrs")


def _address(section: DCSSection, option: str, text: str) -> str:
    try:
        return node_address(text)
    except ValueError as error:
        raise section.invalid(option, text, str(error)) from error


def node_address(text: str) -> str:
    """Normalize `host:port` for pysyncobj, which needs an IPv6 host without brackets.
    Raise ValueError if it is invalid.
    """
    host, colon, port = text.rpartition(":")
    if not colon or not host or not port.isdigit() or not 0 < int(port) < 65536:
        raise ValueError("expected host:port")
    return f"{host.removeprefix('[').removesuffix(']')}:{port}"


def _timings(section: DCSSection) -> RaftTimings:
    """Parse the timings. Unset ones are derived from those that are set, so raising one
    timeout requires no other change.
    """
    defaults = RaftTimings()
    min_timeout = section.seconds("min_timeout", defaults.min_timeout)
    max_timeout = section.seconds(
        "max_timeout", max(defaults.max_timeout, 2 * min_timeout)
    )
    period = min(defaults.append_entries_period, min_timeout / 4)
    timings = RaftTimings(
        min_timeout=min_timeout,
        max_timeout=max_timeout,
        append_entries_period=section.seconds("append_entries_period", period),
        connection_timeout=section.seconds(
            "connection_timeout", max(defaults.connection_timeout, 2 * max_timeout)
        ),
        connection_retry_time=section.seconds(
            "connection_retry_time", defaults.connection_retry_time
        ),
        leader_fallback_timeout=section.seconds(
            "leader_fallback_timeout",
            max(defaults.leader_fallback_timeout, max_timeout),
        ),
    )
    if timings.append_entries_period * 3 >= timings.min_timeout:
        raise DCSMisconfigured(
            "raft.append_entries_period: must be less than a third of raft.min_timeout"
        )
    if timings.min_timeout >= timings.max_timeout:
        raise DCSMisconfigured(
            "raft.max_timeout: must be greater than raft.min_timeout"
        )
    if timings.max_timeout > timings.connection_timeout:
        raise DCSMisconfigured(
            "raft.connection_timeout: must not be less than raft.max_timeout"
        )
    if timings.append_entries_period >= timings.leader_fallback_timeout:
        raise DCSMisconfigured(
            "raft.leader_fallback_timeout: "
            "must be greater than raft.append_entries_period"
        )
    return timings


def _prepare(data_dir: Path) -> None:
    try:
        data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise DCSMisconfigured(
            f"raft.data_dir: {str(data_dir)!r}: cannot be created: {error.strerror}"
        ) from error
    if not os.access(data_dir, os.W_OK | os.X_OK):
        raise DCSMisconfigured(
            f"raft.data_dir: {str(data_dir)!r}: is not writable for this user"
        )
