"""Shutting down the connections of another process."""

import contextlib
import os
import socket
import subprocess
import sys

import pytest

from regnal.bridges.host.sockets import shut_down_connections
from tests.waiting import TIMEOUT

WAIT_FOR_THE_END = (
    "import socket, sys; print(socket.create_connection(sys.argv[1:]).recv(1))"
)


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_only_the_named_process_loses_only_its_connections_to_the_address(host):
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with contextlib.ExitStack() as cleanup:
        try:
            server = cleanup.enter_context(
                socket.create_server((host, 0), family=family)
            )
        except OSError:
            pytest.skip("IPv6 is disabled")
        server.settimeout(TIMEOUT)
        port = server.getsockname()[1]
        command = [sys.executable, "-S", "-c", WAIT_FOR_THE_END, host, str(port)]
        child = cleanup.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        cleanup.enter_context(server.accept()[0])
        own = cleanup.enter_context(socket.create_connection((host, port)))

        assert shut_down_connections([child.pid], [host], port + 1) == 0
        assert shut_down_connections([child.pid], ["127.0.0.2"], port) == 0
        try:
            assert shut_down_connections([child.pid], [host], port) == 1
        except PermissionError:
            pytest.skip("a security policy forbids tracing a child process")
        assert child.communicate(timeout=TIMEOUT)[0] == b"b''\n"
        own.sendall(b"still open")
        assert shut_down_connections([child.pid, os.getpid()], [host], port) == 1
