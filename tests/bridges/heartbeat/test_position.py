"""The datagram with the leader's WAL position."""

import socket

from regnal.bridges.heartbeat.position import send_position
from tests.waiting import TIMEOUT


def test_sending_socket_does_not_listen_on_every_address(monkeypatch):
    bound = []

    class RecordingSocket(socket.socket):
        def close(self):
            bound.append(self.getsockname()[0])
            super().close()

    with socket.socket(type=socket.SOCK_DGRAM) as standby:
        standby.bind(("127.0.0.1", 0))
        standby.settimeout(TIMEOUT)
        with monkeypatch.context() as patch:
            patch.setattr(socket, "socket", RecordingSocket)
            send_position("pg1", 7, b"key", standby.getsockname())
        assert b"wal 7 " in standby.recv(200)
    assert bound == ["127.0.0.1"]
