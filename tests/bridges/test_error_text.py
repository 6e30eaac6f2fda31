"""Network errors are shown without Python's objects."""

import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from regnal.bridges.dcs.http.client import HttpClient, RequestNotSent
from regnal.bridges.http.member_pools import MemberPools, NoMemberResponse
from regnal.bridges.http.options import ClientOptions

OPTIONS = ClientOptions(
    credentials=None,
    insecure=False,
    cacert=None,
    certfile=None,
    keyfile=None,
    keyfile_password=None,
)


@pytest.fixture(params=["Connection refused", "timed out"])
def unreachable(request: pytest.FixtureRequest) -> Iterator[tuple[str, str]]:
    """The URL of a port that refuses or ignores connections, and the expected text."""
    with ExitStack() as sockets:
        server = sockets.enter_context(socket.socket())
        server.bind(("127.0.0.1", 0))
        if request.param == "timed out":
            server.listen(0)  # The kernel ignores connections while the queue is full.
            sockets.enter_context(socket.create_connection(server.getsockname()))
        yield f"https://127.0.0.1:{server.getsockname()[1]}", request.param


def test_unreachable_member_is_described_in_words(unreachable: tuple[str, str]) -> None:
    url, text = unreachable
    with pytest.raises(NoMemberResponse, match=rf"^[\w. ]*{text}$"):
        MemberPools(OPTIONS, "test").request("GET", url, read_timeout=0.2)


def test_unreachable_dcs_is_described_in_words(unreachable: tuple[str, str]) -> None:
    url, text = unreachable
    with pytest.raises(RequestNotSent, match=rf"^[\w. ]*{text}$"):
        HttpClient(ssl.create_default_context()).send("GET", url, 0.2)
