"""Datagrams are signed with a random key, which can be replaced."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.guard.bridge import GuardBridge
from regnal.bridges.guard.guard_process import (
    MAX_PACKET_SIZE,
    sign_datagram,
    verify_datagram,
)
from regnal.bridges.heartbeat.addresses import HeartbeatAddress
from regnal.bridges.heartbeat.bridge import HeartbeatBridge
from regnal.bridges.heartbeat.keyring import OVERLAP, Keyring
from regnal.journal.hlc import boot_clock
from regnal.messages.fencing import DisarmGuard
from regnal.messages.probes import ProbeTarget
from regnal.messages.takeover import (
    LeaderEnded,
    ListenForLeader,
    SendBeats,
    StopBeats,
)
from tests.bridges.guard.fake_postgres import EmittedMessages, command_envelope
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT, wait_for

LOOPBACK = "127.0.0.1"
REPLACED = b"the previous cluster key"


def test_replaced_key_is_accepted_only_for_a_while() -> None:
    time = [0.0]
    keyring = Keyring(lambda: time[0])
    first = keyring.cluster_key
    keyring.adopt(b"new")
    assert keyring.accepted_keys() == (b"new", first)
    time[0] += OVERLAP
    assert keyring.accepted_keys() == (b"new",)


def test_each_keyring_starts_with_its_own_key() -> None:
    assert Keyring(boot_clock).cluster_key != Keyring(boot_clock).cluster_key


@pytest.fixture
def peer() -> Iterator[socket.socket]:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as one:
        one.bind((LOOPBACK, 0))
        yield one


@pytest.mark.server
def test_standby_acknowledges_with_the_key_of_the_heartbeat(
    peer: socket.socket,
) -> None:
    keyring, emitter, port = Keyring(boot_clock), EmittedMessages(), free_port()
    keyring.adopt(REPLACED)
    keyring.adopt(b"new")
    bridge = HeartbeatBridge(
        "pg2", HeartbeatAddress("", LOOPBACK, port), keyring, emitter, boot_clock
    )
    bridge.start()
    bridge.perform(
        command_envelope(ListenForLeader(leader="pg1", after=1000.0, revision=7))
    )
    name = b"pg1".hex()
    peer.settimeout(0.05)

    def is_acknowledged(key: bytes) -> bool:
        peer.sendto(
            sign_datagram(b"unknown", f"ended {b'7'.hex()} {name}"), (LOOPBACK, port)
        )
        peer.sendto(sign_datagram(key, f"beat 1 {name}"), (LOOPBACK, port))
        try:
            return verify_datagram(key, peer.recv(MAX_PACKET_SIZE)) == "heard 1"
        except TimeoutError:
            return False

    try:
        wait_for(
            "an acknowledgment with the replaced key", lambda: is_acknowledged(REPLACED)
        )
        wait_for(
            "an acknowledgment with the cluster key",
            lambda: is_acknowledged(keyring.cluster_key),
        )
    finally:
        bridge.stop()
    assert not [
        message for message in emitter.messages if isinstance(message, LeaderEnded)
    ]


@pytest.mark.server
def test_standby_listens_once_another_program_has_freed_its_port(peer, caplog) -> None:
    keyring, port = Keyring(boot_clock), free_port()
    bridge = HeartbeatBridge(
        "pg2",
        HeartbeatAddress("", LOOPBACK, port),
        keyring,
        EmittedMessages(),
        boot_clock,
    )
    peer.settimeout(0.05)

    def is_acknowledged() -> bool:
        peer.sendto(
            sign_datagram(keyring.cluster_key, f"beat 1 {b'pg1'.hex()}"),
            (LOOPBACK, port),
        )
        try:
            return bool(peer.recv(MAX_PACKET_SIZE))
        except TimeoutError:
            return False

    bridge.start()
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
            other.bind((LOOPBACK, port))
            bridge.perform(
                command_envelope(
                    ListenForLeader(leader="pg1", after=1000.0, revision=7)
                )
            )
            wait_for("the warning", lambda: "Could not listen" in caplog.text)
        wait_for("an acknowledgment", is_acknowledged)
    finally:
        bridge.stop()


@pytest.mark.server
def test_guard_changes_to_a_new_cluster_key(
    peer: socket.socket, tmp_path: Path
) -> None:
    keyring = Keyring(boot_clock)
    keyring.adopt(REPLACED)
    guard = GuardBridge(
        tmp_path,
        tmp_path / "guard.jsonl",
        EmittedMessages(),
        boot_clock,
        heartbeat_identity=("pg1", keyring),
    )
    guard.start()
    url = f"http://{LOOPBACK}:{peer.getsockname()[1]}/patroni"
    to = (ProbeTarget(name="pg2", api_url=url),)
    peer.settimeout(TIMEOUT)
    try:
        guard.perform(
            command_envelope(SendBeats(to=to, needed=1, after=1.0, binding=False))
        )
        assert verify_datagram(REPLACED, peer.recv(MAX_PACKET_SIZE))
        keyring.adopt(b"new")
        wait_for(
            "the new key",
            lambda: verify_datagram(keyring.cluster_key, peer.recv(MAX_PACKET_SIZE)),
        )
    finally:
        guard.perform(command_envelope(StopBeats()))
        guard.perform(command_envelope(DisarmGuard()))
        guard.stop()
