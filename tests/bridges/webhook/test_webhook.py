"""Tests for webhooks: signatures, retries and dead letters."""

import base64
import hashlib
import hmac
import json
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.bridges.export import NotSent
from regnal.bridges.webhook import dead_letters
from regnal.bridges.webhook.dead_letters import DeadLetters
from regnal.bridges.webhook.sender import (
    WebhookEvent,
    WebhookOptions,
    WebhookRejected,
    WebhookSender,
    signature,
)
from regnal.events.cloudevents import EventOrigin, Reporter, cloud_event
from regnal.events.leadership import LeaderElected
from regnal.runtime.consumers import WebhookConsumer, matches_patterns
from tests.servers.certificates import make_certificates
from tests.servers.ports import free_port
from tests.servers.webhook import Receiver, receiving

DELIVERY = WebhookEvent("/regnal/demo#leader.elected/pg2/33", b'{"specversion":"1.0"}')


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with receiving() as running:
        yield running


def options(url: str) -> WebhookOptions:
    return WebhookOptions(
        name="chat",
        url=url,
        display_name="http://127.0.0.1",
        secret="between us",
        token=None,
        patterns=(),
        timeout=5.0,
        give_up_after=60.0,
        cafile=None,
    )


def post(options: WebhookOptions) -> None:
    sender = WebhookSender(options, lambda: 1_700_000_000.5)
    try:
        sender.post(DELIVERY)
    finally:
        sender.close()


def test_request_is_signed(receiver: Receiver) -> None:
    post(replace(options(receiver.url), token="open sesame"))
    (request,) = receiver.received
    assert request.body == DELIVERY.body
    assert request.headers["content-type"] == "application/cloudevents+json"
    assert request.headers["authorization"] == "Bearer open sesame"
    ident = "/regnal/demo#leader%2Eelected/pg2/33"  # dots separate the signed fields
    covered = f"{ident}.1700000000.".encode() + DELIVERY.body
    digest = hmac.new(b"between us", covered, hashlib.sha256).digest()
    expected = f"v1,{base64.b64encode(digest).decode()}"
    assert request.headers["webhook-id"] == ident
    assert request.headers["webhook-timestamp"] == "1700000000"
    assert request.headers["webhook-signature"] == expected


def test_member_name_in_an_id_cannot_break_the_header(receiver: Receiver) -> None:
    sender = WebhookSender(options(receiver.url), lambda: 0.0)
    try:
        sender.post(WebhookEvent("#member/東\r\nX: 1", DELIVERY.body))
    finally:
        sender.close()
    (request,) = receiver.received
    assert request.headers["webhook-id"] == "#member/%E6%9D%B1%0D%0AX:%201"


def test_signature_matches_the_standard_webhooks_example() -> None:
    """The example of the specification (standard-webhooks, `spec/`)."""
    secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
    actual = signature(
        secret, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", b'{"test": 2432232314}'
    )
    assert actual == "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="


def test_secret_without_prefix_signs_both_raw_and_decoded() -> None:
    """The Standard Webhooks libraries always decode the secret."""
    secret = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
    webhook_event = (
        "msg_p5jXN8AQM9LWM0D4loKWxJek",
        "1614265330",
        b'{"test": 2432232314}',
    )
    plain, decoded = signature(secret, *webhook_event).split(" ")
    digest = hmac.new(
        secret.encode(),
        f"{webhook_event[0]}.{webhook_event[1]}.".encode() + webhook_event[2],
        hashlib.sha256,
    ).digest()
    assert plain == f"v1,{base64.b64encode(digest).decode()}"
    assert decoded == signature(f"whsec_{secret}", *webhook_event)


def test_without_a_secret_nothing_is_signed(receiver: Receiver) -> None:
    post(replace(options(receiver.url), secret=None))
    assert "webhook-signature" not in receiver.received[0].headers


@pytest.mark.parametrize("status", [500, 503, 429, 408])
def test_retryable_status_is_not_a_rejection(receiver: Receiver, status: int) -> None:
    receiver.status, receiver.text = status, "busy"
    with pytest.raises(NotSent, match=f"returned {status}: busy"):
        post(options(receiver.url))


def test_retry_after_header_is_honored(receiver: Receiver) -> None:
    receiver.status, receiver.retry_after = 429, "120"
    with pytest.raises(NotSent) as raised:
        post(options(receiver.url))
    assert raised.value.retry_after == 120


@pytest.mark.parametrize("status", [400, 404, 410, 301])
def test_rejection_is_reported(receiver: Receiver, status: int) -> None:
    receiver.status = status
    with pytest.raises(WebhookRejected, match=str(status)):
        post(options(receiver.url))


def test_receiver_that_returned_410_is_not_contacted_again(receiver: Receiver) -> None:
    sender = WebhookSender(options(receiver.url), lambda: 1_700_000_000.0)
    receiver.status = 410
    for _ in range(2):
        with pytest.raises(WebhookRejected, match="410"):
            sender.post(DELIVERY)
    sender.close()
    assert len(receiver.received) == 1


def test_connection_error_does_not_reveal_the_url_path() -> None:
    with pytest.raises(NotSent) as raised:
        post(options(f"http://127.0.0.1:{free_port()}/hunter2"))
    assert "hunter2" not in str(raised.value)
    assert "refused" in str(raised.value)


def test_debug_log_does_not_reveal_the_url_path(receiver, caplog) -> None:
    caplog.set_level("DEBUG")
    post(options(f"{receiver.url}/c4nary"))
    assert receiver.received
    assert "c4nary" not in caplog.text


def test_unresponsive_receiver_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"http://127.0.0.1:{silent.getsockname()[1]}/"
        with pytest.raises(NotSent, match="timed out"):
            post(replace(options(url), timeout=0.1))


def test_receiver_is_verified_against_cafile(tmp_path: Path) -> None:
    """OPS-11: this includes a CA without key usage, which newer Python versions reject."""
    certificates = make_certificates(tmp_path)
    with receiving(certificates) as receiver:
        post(replace(options(receiver.url), cafile=certificates.ca))
        with pytest.raises(NotSent, match="certificate was rejected"):
            post(options(receiver.url))
    assert len(receiver.received) == 1


def test_missing_cafile_is_reported(receiver: Receiver, tmp_path: Path) -> None:
    with pytest.raises(NotSent, match="cafile"):
        post(replace(options(receiver.url), cafile=tmp_path / "missing.crt"))


# The consumer that delivers events.


class ManualClock:
    seconds = 0.0

    def __call__(self) -> int:
        return 1_700_000_000_000_000 + int(self.seconds * 1e6)


def consumer(
    options: WebhookOptions, directory: Path, clock: ManualClock
) -> WebhookConsumer:
    dead = DeadLetters(directory / "outbox" / "chat.dead.jsonl")
    return WebhookConsumer(Reporter("demo", "pg1"), clock, options, dead)


def deliveries(count: int) -> list[WebhookEvent]:
    return [WebhookEvent(f"id-{number}", b"{}") for number in range(count)]


def ids(receiver: Receiver) -> list[str]:
    return [one.headers["webhook-id"] for one in receiver.received]


def test_delivered_event_is_not_sent_again(receiver: Receiver, tmp_path: Path) -> None:
    webhook_consumer = consumer(options(receiver.url), tmp_path, ManualClock())
    batch = deliveries(3)
    assert webhook_consumer.send(batch[:1]) == 1
    receiver.status = 503
    with pytest.raises(NotSent):
        webhook_consumer.send(batch[1:])
    receiver.status = 200
    assert webhook_consumer.send(batch[1:]) == 2
    assert ids(receiver) == ["id-0", "id-1", "id-1", "id-2"]
    assert DeadLetters(tmp_path / "outbox" / "chat.dead.jsonl").all() == []


def test_rejected_event_is_kept_and_can_be_resent(
    receiver: Receiver, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    webhook_consumer = consumer(options(receiver.url), tmp_path, ManualClock())
    receiver.status = 400
    assert webhook_consumer.send(deliveries(2)) == 0
    dead = DeadLetters(tmp_path / "outbox" / "chat.dead.jsonl")
    assert [one.letter for one in dead.all()] == deliveries(2)
    assert "returned 400" in dead.all()[0].why
    assert "regnal webhooks" in caplog.text
    receiver.status = 200
    sender = WebhookSender(options(receiver.url), lambda: 1.0)
    assert dead.resend(sender.post) == 2
    sender.close()
    assert dead.all() == []


def test_event_that_fails_for_too_long_becomes_a_dead_letter(
    receiver: Receiver, tmp_path: Path
) -> None:
    clock = ManualClock()
    webhook_consumer = consumer(options(receiver.url), tmp_path, clock)
    receiver.status = 500
    with pytest.raises(NotSent):
        webhook_consumer.send(deliveries(2))
    clock.seconds = 61
    assert webhook_consumer.send(deliveries(2)) == 0, (
        "one attempt for each of the others"
    )
    receiver.status = 200
    assert webhook_consumer.send([WebhookEvent("id-9", b"{}")]) == 1
    receiver.status = 500
    with pytest.raises(NotSent):
        webhook_consumer.send([WebhookEvent("id-10", b"{}")])


def test_resending_stops_at_the_first_failure(
    receiver: Receiver, tmp_path: Path
) -> None:
    dead = DeadLetters(tmp_path / "dead.jsonl")
    for webhook_event in deliveries(2):
        assert dead.add(webhook_event, "2026-11-23T07:31:02Z", "no")
    receiver.status = 500
    sender = WebhookSender(options(receiver.url), lambda: 1.0)
    with pytest.raises(NotSent):
        dead.resend(sender.post)
    sender.close()
    assert len(dead.all()) == 2


def test_dead_letters_have_a_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dead_letters, "MAXIMUM_BYTES", 100)
    dead = DeadLetters(tmp_path / "dead.jsonl")
    kept = [dead.add(webhook_event, "now", "no") for webhook_event in deliveries(5)]
    assert kept[0]
    assert not kept[-1]
    assert len(dead.all()) == sum(kept)


def test_events_are_filtered_by_type_pattern() -> None:
    event = cloud_event(
        LeaderElected(leader="pg2"),
        "pg2/33",
        Reporter("demo", "pg1"),
        EventOrigin("pg1/1/1", "2026-11-23T07:31:02Z"),
        "reign-10",
    )
    assert json.loads(event.json_bytes())["type"] == "regnal.leader.elected.v1"
    for patterns in ((), ("leader.*",), ("regnal.leader.elected.v1",), ("x", "*ed")):
        assert matches_patterns(event, patterns)
    assert not matches_patterns(event, ("failover.*", "leader"))


def test_an_unknown_event_name_is_logged(
    receiver: Receiver, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    mistyped = replace(options(receiver.url), patterns=("failover.*", "leader.electd"))
    consumer(mistyped, tmp_path, ManualClock()).close()
    (warning,) = caplog.messages
    assert warning.startswith("Webhook chat: 'leader.electd' matches no known event")
