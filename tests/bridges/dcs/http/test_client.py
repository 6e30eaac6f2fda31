"""Tests for a single request to a DCS server."""

import socket
import ssl
from contextlib import closing

import pytest

from regnal.bridges.dcs.http.client import HttpClient, NoHttpResponse


def test_timeout_is_reported_without_an_unrounded_number() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    with (
        socket.create_server(("127.0.0.1", 0)) as unresponsive,
        closing(HttpClient(context)) as client,
        pytest.raises(NoHttpResponse, match=r"timed out$"),
    ):
        client.send("GET", f"http://127.0.0.1:{unresponsive.getsockname()[1]}/", 0.2)
