"""The deadline of a request to a NATS server that does not respond."""

import asyncio
import time
from unittest.mock import AsyncMock, Mock

import pytest

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.nats.connection import PING_AFTER, NatsConnection
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.nats.options import NatsOptions


def test_server_is_not_pinged_after_the_deadline(monkeypatch):
    """The election actor repeats a renewal whose result is overdue."""
    client = Mock(flush=AsyncMock())
    options = NatsOptions(servers=("unused",), display_name="unused")
    connection = NatsConnection(options, time.monotonic, ReadTimeout())
    monkeypatch.setattr(connection, "_get_connection", AsyncMock(return_value=client))
    try:
        with pytest.raises(DCSUnavailable, match="timed out"):
            connection.call(
                lambda _: asyncio.Event().wait(), time.monotonic() + PING_AFTER / 10
            )
    finally:
        connection.close()

    client.flush.assert_not_awaited()
