"""Tests for the connection handler given to kazoo, without a ZooKeeper server."""

import socket
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from kazoo.exceptions import ConnectionDropped

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.zookeeper.connect import ConnectionHandler, ServerList
from regnal.bridges.dcs.zookeeper.settings import ZooKeeperServer, ZooKeeperSettings


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server


@pytest.fixture
def dialing(listener: socket.socket) -> ConnectionHandler:
    servers = (ZooKeeperServer(*listener.getsockname()),)
    settings = ZooKeeperSettings("zookeeper", servers)
    return ConnectionHandler(settings, ServerList(servers), 30.0, boottime)


@pytest.mark.parametrize(
    ("arguments", "keywords"),
    [
        pytest.param((("10.0.0.9", 1), 5.0), {}, id="2.6"),
        pytest.param((), {"address": ("10.0.0.9", 1), "timeout": 5.0}, id="by name"),
        pytest.param(
            (),
            {
                "hostname": "zk",
                "address": ("10.0.0.9", 1),
                "timeout": 5.0,
                "use_ssl": False,
                "verify_certs": True,
            },
            id="2.7",
        ),
    ],
)
def test_connection_call_of_every_kazoo_version_is_supported(
    arguments: tuple[Any, ...],
    keywords: dict[str, Any],
    dialing: ConnectionHandler,
    listener: socket.socket,
) -> None:
    connection = dialing.create_connection(*arguments, **keywords)
    assert connection.getpeername() == listener.getsockname()
    connection.close()


def test_a_socket_that_was_closed_is_a_lost_connection(
    dialing: ConnectionHandler,
) -> None:
    """P-DCS-22: after any other exception kazoo would never reconnect."""
    connection = dialing.create_connection()
    connection.close()
    with pytest.raises(ConnectionDropped):
        dialing.select([connection], [], [], 1.0)


def test_only_a_host_that_accepts_no_connection_is_left(listener):
    servers = (ZooKeeperServer(*listener.getsockname()),) * 2
    settings = ZooKeeperSettings("zookeeper", servers)
    handler = ConnectionHandler(settings, ServerList(servers), 30.0, boottime)
    listener.listen(
        0
    )  # With one connection in its queue, it ignores others like a lost host.
    wire = handler.create_connection()
    with closing(wire), listener.accept()[0] as accepted:
        handler.drop_if_host_is_lost(wire)
        wire.sendall(b"x")
        assert accepted.recv(1) == b"x"

        handler.drop_if_host_is_lost(wire)
        accepted.settimeout(5)
        assert accepted.recv(1) == b""
