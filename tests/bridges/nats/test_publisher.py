"""Tests for publishing to a real NATS server, including failures."""

import asyncio
import re
import shutil
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import nats
import pytest

from regnal.bridges.export import NotSent, OutgoingMessage, PartlyRejected
from regnal.bridges.nats.options import NatsOptions, StreamPlan
from regnal.bridges.nats.publisher import NatsSink
from regnal.bridges.nats.subjects import subjects_overlap
from tests.servers.certificates import create_ca
from tests.servers.nats import NatsServer, Published, needs_nats
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, needs_nats]

PLAN = StreamPlan(
    name="REGNAL_EVENTS",
    subjects=("regnal.events.*.>",),
    create=True,
    max_age=3600.0,
    max_bytes=-1,
)
SUBJECT = "regnal.events.demo.pg1.leader.elected"


def message(number: int, payload: bytes = b"{}") -> OutgoingMessage:
    return OutgoingMessage(
        SUBJECT, payload, f"id-{number}", "application/cloudevents+json"
    )


def options(*urls: str) -> NatsOptions:
    return NatsOptions(servers=urls, display_name=", ".join(urls))


@contextmanager
def open_sink(
    client: NatsOptions, plan: StreamPlan | None = PLAN
) -> Iterator[NatsSink]:
    with closing(NatsSink(lambda: client, plan)) as sink:
        yield sink


@pytest.fixture
def server(tmp_path: Path) -> Iterator[NatsServer]:
    with NatsServer(tmp_path) as running:
        yield running


def test_messages_come_in_order_and_each_once(server: NatsServer) -> None:
    with open_sink(options(server.url)) as sink:
        assert sink.send([message(1), message(2)]) == 2
        assert sink.send([message(1), message(2), message(3)]) == 3
    assert server.received(PLAN.name) == [
        Published(SUBJECT, b"{}", f"id-{number}") for number in (1, 2, 3)
    ]


def test_sending_resumes_when_the_server_recovers(server: NatsServer) -> None:
    with open_sink(options(server.url)) as sink:
        sink.send([message(1)])
        server.__exit__()
        with pytest.raises(NotSent, match=f"127.0.0.1:{server.port}"):
            sink.send([message(2)])
        with pytest.raises(NotSent, match="NATS at"):
            sink.send([message(2)])
        server.__enter__()
        assert sink.send([message(2)]) == 1
    assert [one.id for one in server.received(PLAN.name)] == ["id-1", "id-2"]


def test_reachable_server_is_chosen_among_several(server: NatsServer) -> None:
    dead = f"nats://127.0.0.1:{free_port()}"
    with open_sink(options(dead, server.url)) as sink:
        assert sink.send([message(1)]) == 1


def test_missing_stream_is_reported_if_creation_is_disabled(server: NatsServer) -> None:
    plan = replace(PLAN, create=False)
    with (
        open_sink(options(server.url), plan) as sink,
        pytest.raises(NotSent, match="no stream REGNAL_EVENTS; create it"),
    ):
        sink.send([message(1)])


def test_stream_without_the_event_subjects_is_reported(server: NatsServer) -> None:
    server.publish(PLAN.name, ["elsewhere.>"], [])
    with (
        open_sink(options(server.url)) as sink,
        pytest.raises(NotSent, match="no stream accepts the subject"),
    ):
        sink.send([message(1)])


def test_server_without_jetstream_is_reported(tmp_path: Path) -> None:
    with (
        NatsServer(tmp_path, jetstream=False) as plain,
        open_sink(options(plain.url)) as sink,
        pytest.raises(NotSent, match=r"set nats\.jetstream to off"),
    ):
        sink.send([message(1)])


def test_subscribers_receive_messages_without_jetstream(tmp_path: Path) -> None:
    with (
        NatsServer(tmp_path, jetstream=False) as plain,
        open_sink(options(plain.url), None) as sink,
    ):
        received = threading.Event()
        subscribed = threading.Event()
        listener = threading.Thread(
            target=lambda: asyncio.run(_listen(plain.url, subscribed, received))
        )
        listener.start()
        assert subscribed.wait(TIMEOUT)
        assert sink.send([message(1)]) == 1
        assert received.wait(TIMEOUT)
        listener.join(TIMEOUT)


async def _listen(
    url: str, subscribed: threading.Event, received: threading.Event
) -> None:
    client = await nats.connect(url)
    subscription = await client.subscribe("regnal.events.>")
    await client.flush()
    subscribed.set()
    await subscription.next_msg(timeout=10)
    received.set()
    await client.close()


def test_message_has_a_content_type(server: NatsServer) -> None:
    with open_sink(options(server.url)) as sink:
        sink.send([message(1)])
    (headers,) = server.headers(PLAN.name)
    assert headers["Content-Type"] == "application/cloudevents+json"


@pytest.mark.parametrize(
    ("size", "reason"), [(1024 * 1024 + 1, "max_payload"), (5000, "max_msg_size")]
)
def test_oversized_message_is_skipped_and_counted(
    server: NatsServer, size: int, reason: str
) -> None:
    server.publish(PLAN.name, PLAN.subjects, [], max_msg_size=4096)
    with (
        open_sink(options(server.url)) as sink,
        pytest.raises(PartlyRejected, match=reason) as raised,
    ):
        sink.send([message(1), message(2, b"x" * size), message(3)])
    assert (raised.value.accepted, raised.value.rejected) == (2, 1)
    assert [one.id for one in server.received(PLAN.name)] == ["id-1", "id-3"]


@pytest.mark.parametrize("is_replicated", [False, True])
def test_stream_may_cover_only_some_event_types(
    server: NatsServer, *, is_replicated: bool
) -> None:
    server.publish(PLAN.name, ["regnal.events.demo.*.leader.>"], [])
    if is_replicated:
        server.publish("OTHERS", ["regnal.events.demo.*.member.>"], [])
    joined = message(1)._replace(subject="regnal.events.demo.pg1.member.joined")
    with (
        open_sink(options(server.url)) as sink,
        pytest.raises(PartlyRejected, match=r"member\.joined") as raised,
    ):
        sink.send([joined, message(2)])
    assert (raised.value.accepted, raised.value.rejected) == (1, 1)


@pytest.mark.parametrize(
    ("one", "other", "overlap"),
    [
        ("a.b", "a.b", True),
        ("a.b", "a.*", True),
        ("a.b.c", "a.*", False),
        ("a.b.c", "a.>", True),
        ("a", "a.>", False),
        ("a.*.c", "*.b.>", True),
        ("a.*", "b.>", False),
    ],
)
def test_overlap_of_subject_patterns_is_detected(
    one: str, other: str, *, overlap: bool
) -> None:
    assert subjects_overlap(one, other) is subjects_overlap(other, one) is overlap


def test_wrong_password_is_reported_without_revealing_it(tmp_path: Path) -> None:
    with NatsServer(tmp_path, account=("regnal", "right")) as server:
        wrong = replace(options(server.url), username="regnal", password="hunter2")
        with open_sink(wrong) as sink, pytest.raises(NotSent) as raised:
            sink.send([message(1)])
        assert re.search(
            "Authorization|check the credentials", str(raised.value), re.IGNORECASE
        )
        assert "hunter2" not in str(raised.value)
        right = replace(wrong, password="right")
        with open_sink(right) as sink:
            assert sink.send([message(1)]) == 1


def test_certificates_are_checked(tmp_path: Path) -> None:
    """WAIT-06: certificate files are reread when they change."""
    ca, other = create_ca(tmp_path), create_ca(tmp_path, "stranger")
    certfile, keyfile = ca.issue("server")
    tls = ("--tls", f"--tlscert={certfile}", f"--tlskey={keyfile}")
    with NatsServer(tmp_path, options=tls) as server:
        url = server.url.replace("nats://", "tls://")
        untrusted = replace(options(url), cafile=other.certificate)
        with open_sink(untrusted) as sink:
            with pytest.raises(NotSent, match=r"nats\.cafile"):
                sink.send([message(1)])
            shutil.copy(ca.certificate, other.certificate)
            assert sink.send([message(1)]) == 1


def test_missing_ca_file_is_reported(server: NatsServer, tmp_path: Path) -> None:
    missing = replace(options(server.url), cafile=tmp_path / "missing.crt")
    with open_sink(missing) as sink, pytest.raises(NotSent, match="No such file"):
        sink.send([message(1)])


def test_invalid_url_is_reported() -> None:
    wrong = options("nats://127.0.0.1:notaport")
    with open_sink(wrong) as sink, pytest.raises(NotSent, match="NATS at"):
        sink.send([message(1)])


def test_server_with_another_protocol_is_reported() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"nats://127.0.0.1:{listener.getsockname()[1]}"

        def respond() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.sendall(b"SSH-2.0-OpenSSH_9.2\r\n")

        thread = threading.Thread(target=respond)
        thread.start()
        with open_sink(options(url)) as sink, pytest.raises(NotSent, match="NATS at"):
            sink.send([message(1)])
        thread.join(TIMEOUT)


def test_closing_aborts_a_send_in_progress() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"nats://127.0.0.1:{silent.getsockname()[1]}"
        sink = NatsSink(lambda: options(url), PLAN)
        errors: list[str] = []

        def send() -> None:
            try:
                sink.send([message(1)])
            except NotSent as error:
                errors.append(str(error))

        thread = threading.Thread(target=send)
        thread.start()
        connection, _ = silent.accept()
        sink.close()
        thread.join(TIMEOUT)
        connection.close()
    assert errors == ["the daemon is shutting down"]


@pytest.mark.slow
def test_nats_library_is_imported_only_when_used() -> None:
    code = (
        "import sys, regnal.runtime.publisher_factory; "
        "sys.exit(any(m.partition('.')[0] == 'nats' for m in sys.modules))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
