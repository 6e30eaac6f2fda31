"""Tests for heartbeats: the guard sends them, and standbys acknowledge them and detect
their absence (TAKE-01, TAKE-06).
"""

import math
import os
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from multiprocessing.connection import wait as wait_until_readable
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.guard import guard_process
from regnal.bridges.guard.bridge import GuardBridge
from regnal.bridges.guard.guard_process import (
    Acknowledgments,
    sign_datagram,
    verify_datagram,
)
from regnal.bridges.guard.heartbeat_status import (
    AcknowledgmentStatus,
    evaluate_acknowledgments,
    time_until_poll,
)
from regnal.bridges.heartbeat.addresses import HeartbeatAddress
from regnal.bridges.heartbeat.bridge import HeartbeatBridge
from regnal.bridges.heartbeat.keyring import Keyring
from regnal.journal.hlc import boot_clock
from regnal.messages.base import Message
from regnal.messages.fencing import ArmGuard, DisarmGuard
from regnal.messages.probes import ProbeTarget
from regnal.messages.takeover import (
    BeatsBegun,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    SendBeats,
    StanceHeard,
    StandbysHeard,
    StopBeats,
    TakeoverVote,
    TellStance,
)
from tests.bridges.guard.fake_postgres import (
    EmittedMessages,
    command_envelope,
    exits,
    kill_process,
    start_fake_postmaster,
)
from tests.servers.ports import free_port
from tests.waiting import FOREVER, TIMEOUT, wait_for

KEY = b"the cluster's"
LOOPBACK = "127.0.0.1"


def keyring() -> Keyring:
    ring = Keyring(boot_clock)
    ring.adopt(KEY)
    return ring


def test_packet_is_accepted_only_with_the_right_key() -> None:
    packet = sign_datagram(KEY, "beat 7 706731")
    assert verify_datagram(KEY, packet) == "beat 7 706731"
    assert verify_datagram(b"another", packet) is None
    assert verify_datagram(KEY, packet[:-1]) is None
    assert verify_datagram(KEY, b"") is None


def test_heartbeat_is_valid_from_its_send_time_once_enough_standbys_acknowledge() -> (
    None
):
    standbys = Acknowledgments(count=3, needed=2, after=2.0, acknowledged_at=0.0)
    for number in (1, 2, 3):
        standbys.record_sent(number, at=10.0 + number)
    standbys.record_response(0, 3, is_acknowledged=True)
    assert standbys.quorum_acknowledged_at == 0.0
    standbys.record_response(1, 2, is_acknowledged=True)
    standbys.record_response(1, 1, is_acknowledged=True)  # arrives out of order
    assert (standbys.quorum_acknowledged_at, standbys.all_acknowledged_at) == (
        12.0,
        0.0,
    )
    assert standbys.fence_at == 12.0 + 1.75
    standbys.record_response(2, 3, is_acknowledged=False)
    assert standbys.has_timed_out
    assert standbys.quorum_acknowledged_at == 12.0
    standbys.record_response(2, 99, is_acknowledged=True)  # never sent
    assert standbys.has_timed_out


def test_acknowledgment_after_the_final_message_does_not_allow_writes() -> None:
    standbys = Acknowledgments(count=1, needed=1, after=2.0, acknowledged_at=10.0)
    standbys.record_sent(1, at=11.0)
    standbys.mark_ended()
    standbys.record_response(0, 1, is_acknowledged=True)
    assert standbys.fence_at < 10.0


def test_acknowledgments_survive_a_change_of_standbys() -> None:
    before = Acknowledgments(count=2, needed=1, after=2.0, acknowledged_at=0.0)
    before.record_sent(1, at=11.0)
    before.record_response(0, 1, is_acknowledged=False)
    before.record_response(1, 1, is_acknowledged=True)
    standbys = Acknowledgments(count=2, needed=2, after=2.0, acknowledged_at=5.0)
    standbys.carry_over(0, before, 1)
    assert (standbys.all_acknowledged_at, standbys.has_timed_out) == (5.0, False)
    standbys.carry_over(1, before, 0)
    assert (standbys.all_acknowledged_at, standbys.has_timed_out) == (5.0, True)


@pytest.mark.parametrize(
    ("found", "heard", "write_until"),
    [
        pytest.param(
            AcknowledgmentStatus(99.5, 99.4, False), "all", None, id="all acknowledge"
        ),
        pytest.param(
            AcknowledgmentStatus(99.5, 98.0, False),
            "enough",
            None,
            id="one does not acknowledge",
        ),
        pytest.param(
            AcknowledgmentStatus(99.5, 99.4, True),
            "few",
            None,
            id="one missed the heartbeats",
        ),
        pytest.param(
            AcknowledgmentStatus(98.9, 98.0, False),
            "few",
            100.4,
            id="too few acknowledge",
        ),
    ],
)
def test_acknowledgments_are_classified_as_all_enough_or_few(
    found: AcknowledgmentStatus, heard: str, write_until: float | None
) -> None:
    heartbeats = SendBeats(to=(), needed=1, after=2.0, binding=True)
    result = evaluate_acknowledgments(heartbeats, found, now=100.0)
    assert (result.heard, result.write_until) == (heard, write_until)


@pytest.mark.parametrize(
    ("age", "binding", "is_late"),
    [(0.7, True, False), (0.8, True, True), (0.8, False, False)],
)
def test_acknowledgments_are_late_before_they_are_too_few(
    age: float, binding: bool, is_late: bool
) -> None:
    """TAKE-23"""
    heartbeats = SendBeats(to=(), needed=1, after=2.0, binding=binding)
    found = AcknowledgmentStatus(100.0 - age, 100.0 - age, False)
    result = evaluate_acknowledgments(heartbeats, found, now=100.0)
    assert (result.heard, result.is_late) == ("all", is_late)


BridgeFactory = Callable[[EmittedMessages], HeartbeatBridge]


@pytest.mark.parametrize("arrives_at", [1.001, 1.249, 1.251, 1.45])
def test_overdue_acknowledgment_is_seen_before_the_primary_stops(arrives_at):
    age = 0.0
    while age < arrives_at:
        age += time_until_poll(2.0, age, interval=0.25)
    assert age < 1.5


@pytest.fixture
def ports() -> list[int]:
    return []


@pytest.fixture
def make(ports: list[int]) -> Iterator[BridgeFactory]:
    bridges: list[HeartbeatBridge] = []

    def create(emitted: EmittedMessages) -> HeartbeatBridge:
        ports.append(free_port())
        bridges.append(
            HeartbeatBridge(
                str(ports[-1]),
                HeartbeatAddress("", LOOPBACK, ports[-1]),
                keyring(),
                emitted,
                boot_clock,
            )
        )
        bridges[-1].start()
        return bridges[-1]

    yield create
    for bridge in bridges:
        bridge.stop()


def target_at(port: int) -> ProbeTarget:
    return ProbeTarget(name=str(port), api_url=f"http://{LOOPBACK}:{port}/patroni")


def messages_of_type(emitted: EmittedMessages, kind: type[Message]) -> list[Message]:
    return [message for message in emitted.messages if isinstance(message, kind)]


def listen_command(after: float | None) -> ListenForLeader:
    return ListenForLeader(leader="pg1", after=after, revision=7)


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


@pytest.fixture
def emitted() -> EmittedMessages:
    return EmittedMessages()


@pytest.fixture
def guard(data: Path, emitted: EmittedMessages) -> Iterator[GuardBridge]:
    record = data.with_name("guard.jsonl")
    bridge = GuardBridge(
        data, record, emitted, boot_clock, heartbeat_identity=("pg1", keyring())
    )
    bridge.start()
    yield bridge
    bridge.perform(command_envelope(StopBeats()))
    bridge.perform(command_envelope(DisarmGuard()))
    bridge.stop()


@pytest.mark.server
def test_standby_detects_when_heartbeats_stop_and_resume(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
) -> None:
    standby = EmittedMessages()
    listener = make(standby)
    listener.perform(command_envelope(listen_command(after=None)))
    guard.perform(
        command_envelope(
            SendBeats(to=(target_at(ports[0]),), needed=1, after=1.0, binding=False)
        )
    )
    all_acknowledged = StandbysHeard(heard="all", write_until=None)
    wait_for("an acknowledgment", lambda: all_acknowledged in emitted.messages)
    assert messages_of_type(emitted, BeatsBegun) == [BeatsBegun(binding=False)]

    listener.perform(command_envelope(listen_command(after=1.0)))
    guard.perform(command_envelope(StopBeats()))
    wait_for(
        "the heartbeat timeout", lambda: messages_of_type(standby, LeaderFellSilent)
    )
    guard.perform(
        command_envelope(
            SendBeats(to=(target_at(ports[0]),), needed=1, after=1.0, binding=False)
        )
    )
    wait_for(
        "heartbeats to resume", lambda: messages_of_type(standby, LeaderHeardAgain)
    )
    few = StandbysHeard(heard="few", write_until=None)
    wait_for("the report of missed heartbeats", lambda: emitted.messages[-1] == few)
    listener.perform(command_envelope(listen_command(after=1.0)))
    wait_for("another acknowledgment", lambda: emitted.messages[-1] == all_acknowledged)


@pytest.mark.server
def test_standby_reports_the_last_announced_position_when_heartbeats_stop(
    make, ports, guard, emitted
) -> None:
    """TAKE-25."""
    standby = EmittedMessages()
    listener = make(standby)
    listener.perform(command_envelope(listen_command(after=None)))
    guard.announce_position(lambda: pytest.fail("no standby needs the position"))
    heartbeats = SendBeats(
        to=(target_at(ports[0]),), needed=1, after=1.0, binding=False
    )
    guard.perform(command_envelope(heartbeats))
    all_acknowledged = StandbysHeard(heard="all", write_until=None)
    wait_for("an acknowledgment", lambda: all_acknowledged in emitted.messages)

    for lsn in (5, 1 << 40, None):
        guard.announce_position(lambda lsn=lsn: lsn)
    listener.perform(command_envelope(listen_command(after=1.0)))
    guard.perform(command_envelope(StopBeats()))

    wait_for("the timeout", lambda: messages_of_type(standby, LeaderFellSilent))
    assert messages_of_type(standby, LeaderFellSilent)[0].leader_lsn == 1 << 40


@pytest.mark.server
def test_responsive_standby_counts_immediately_after_a_change_of_standbys(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
) -> None:
    make(EmittedMessages()).perform(command_envelope(listen_command(after=None)))
    # The timeout is long enough that CPU starvation cannot trigger it.
    heartbeats = SendBeats(
        to=(target_at(ports[0]),), needed=1, after=16.0, binding=False
    )
    guard.perform(command_envelope(heartbeats))
    all_acknowledged = StandbysHeard(heard="all", write_until=None)
    wait_for("an acknowledgment", lambda: all_acknowledged in emitted.messages)
    another = (target_at(free_port()), target_at(ports[0]))
    guard.perform(command_envelope(heartbeats.model_copy(update={"to": another})))
    wait_for(
        "the second command",
        lambda: len(messages_of_type(emitted, BeatsBegun)) == 2,
    )
    wait_for(
        "the acknowledgment status",
        lambda: emitted.messages[-1] != BeatsBegun(binding=False),
    )
    assert emitted.messages[-1] == StandbysHeard(heard="enough", write_until=None)


@pytest.mark.server
def test_bound_guard_terminates_postgres_before_standbys_take_over(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
    data: Path,
) -> None:
    """Invariant 1 holds even though the lease is valid and no daemon intervenes."""
    listener = make(EmittedMessages())
    listener.perform(command_envelope(listen_command(after=None)))
    server = start_fake_postmaster(data)
    try:
        until = boot_clock() + FOREVER
        guard.perform(
            command_envelope(
                ArmGuard(
                    deadline=until, lease_until=until + 1, postmaster_pid=server.pid
                )
            )
        )
        # Long enough for a busy machine to acknowledge in time while the listener runs.
        heartbeats = SendBeats(
            to=(target_at(ports[0]),), needed=1, after=4.0, binding=False
        )
        guard.perform(command_envelope(heartbeats))
        all_acknowledged = StandbysHeard(heard="all", write_until=None)
        wait_for("an acknowledgment", lambda: all_acknowledged in emitted.messages)
        guard.perform(command_envelope(heartbeats.model_copy(update={"binding": True})))
        wait_for("the guard", lambda: BeatsBegun(binding=True) in emitted.messages)
        assert server.poll() is None
        assert guard.write_until() < until
        listener.stop()
        assert exits(server)
    finally:
        kill_process(server)


@pytest.mark.server
def test_unacknowledged_guard_stops_heartbeats_at_its_fencing_deadline(
    guard: GuardBridge, emitted: EmittedMessages
) -> None:
    """Otherwise the standbys, which still receive the heartbeats, would keep waiting."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as standby:
        standby.bind((LOOPBACK, 0))
        to = (target_at(standby.getsockname()[1]),)
        heartbeats = SendBeats(to=to, needed=1, after=1.0, binding=False)
        standby.settimeout(FOREVER)
        guard.perform(command_envelope(heartbeats))
        assert standby.recv(100)
        guard.perform(command_envelope(heartbeats.model_copy(update={"binding": True})))
        wait_for("the guard", lambda: BeatsBegun(binding=True) in emitted.messages)
        assert count_packets_until_timeout(standby, limit=5) < 5


@pytest.mark.server
def test_guard_stays_armed_after_fencing_for_heartbeats(guard, data, server):
    """The daemon can start PostgreSQL again under the same lease, without a new deadline."""
    later = boot_clock() + 3600
    arming = ArmGuard(deadline=later, lease_until=later, postmaster_pid=server.pid)
    guard.perform(command_envelope(arming))
    to = (target_at(free_port()),)
    guard.perform(command_envelope(SendBeats(to=to, needed=1, after=1.0, binding=True)))
    wait_for("the fencing", data.with_name("guard.jsonl").exists)
    second = start_fake_postmaster(data)
    try:
        assert exits(second)
    finally:
        kill_process(second)


def bind_to_one_standby(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
    revision: int = 7,
) -> EmittedMessages:
    """Bind the guard to one standby and return the messages that the standby emits.

    The standby has a heartbeat timeout of one hour and expects leader key revision 7.
    """
    standby = EmittedMessages()
    make(standby).perform(command_envelope(listen_command(after=3600.0)))
    heartbeats = SendBeats(
        to=(target_at(ports[0]),), needed=1, after=3600.0, binding=False
    )
    guard.perform(command_envelope(heartbeats))
    all_acknowledged = StandbysHeard(heard="all", write_until=None)
    wait_for("an acknowledgment", lambda: all_acknowledged in emitted.messages)
    bound = heartbeats.model_copy(update={"binding": True, "revision": revision})
    guard.perform(command_envelope(bound))
    wait_for("the guard", lambda: BeatsBegun(binding=True) in emitted.messages)
    return standby


@pytest.fixture
def server(data: Path) -> Iterator[subprocess.Popen[bytes]]:
    process = start_fake_postmaster(data)
    yield process
    kill_process(process)


ENDED = LeaderEnded(leader="pg1", revision=7)


@pytest.mark.server
def test_guard_notifies_standbys_after_fencing(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
    server: subprocess.Popen[bytes],
) -> None:
    """TAKE-15: the message is sent only after PostgreSQL has exited."""
    standby = bind_to_one_standby(make, ports, guard, emitted)
    due = ArmGuard(
        deadline=boot_clock(), lease_until=boot_clock() + 9, postmaster_pid=server.pid
    )
    guard.perform(command_envelope(due))
    wait_for("the final message", lambda: ENDED in standby.messages)
    assert server.poll() is not None


@pytest.mark.server
def test_guard_without_daemon_notifies_standbys_when_postgres_exits(
    make: BridgeFactory,
    ports: list[int],
    data: Path,
    emitted: EmittedMessages,
    server: subprocess.Popen[bytes],
) -> None:
    record = data.with_name("guard.jsonl")
    guard = GuardBridge(
        data, record, emitted, boot_clock, heartbeat_identity=("pg1", keyring())
    )
    guard.start()
    until = boot_clock() + TIMEOUT
    arm = ArmGuard(deadline=until, lease_until=until + 1, postmaster_pid=server.pid)
    guard.perform(command_envelope(arm))
    standby = bind_to_one_standby(make, ports, guard, emitted)
    guard.stop()
    assert ENDED not in standby.messages
    kill_process(server)
    wait_for("the final message", lambda: ENDED in standby.messages)


@pytest.mark.server
def test_final_message_for_another_leader_key_revision_is_ignored(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
) -> None:
    """TAKE-15: that leader may be accepting writes again."""
    standby = bind_to_one_standby(make, ports, guard, emitted, revision=6)
    guard.perform(command_envelope(StopBeats()))
    wait_for("the guard", lambda: guard.write_until() == math.inf)
    vote = TakeoverVote(member="pg2", leader="pg1", revision=7, says="hears", lsn=0)
    make(EmittedMessages()).perform(
        command_envelope(TellStance(to=(target_at(ports[0]),), stance=vote, every=1))
    )
    wait_for("a later datagram", lambda: messages_of_type(standby, StanceHeard))
    assert not messages_of_type(standby, LeaderEnded)


def count_packets_until_timeout(standby: socket.socket, limit: int) -> int:
    """Count the packets that still arrive; some may have been in flight."""
    standby.settimeout(0.5)
    for count in range(limit):
        try:
            standby.recv(100)
        except TimeoutError:
            return count
    return limit


@pytest.mark.server
def test_standbys_exchange_takeover_votes(
    make: BridgeFactory, ports: list[int]
) -> None:
    sender, other = make(EmittedMessages()), EmittedMessages()
    listener = make(other)
    listener.perform(command_envelope(listen_command(after=None)))
    vote = TakeoverVote(
        member="pg2", leader="pg1", revision=7, says="promised", lsn=900
    )
    command = TellStance(to=(target_at(ports[1]),), stance=vote, every=0.05)
    sender.perform(command_envelope(command))
    wait_for("the vote", lambda: messages_of_type(other, StanceHeard))
    assert messages_of_type(other, StanceHeard) == [StanceHeard(stance=vote)]


ALL = StandbysHeard(heard="all", write_until=None)
ENOUGH = StandbysHeard(heard="enough", write_until=None)


def is_last(emitted: EmittedMessages, message: Message) -> Callable[[], bool]:
    return lambda: emitted.messages[-1:] == [message]


def test_unready_standby_keeps_the_leader_running() -> None:
    """TAKE-18"""
    standbys = Acknowledgments(count=1, needed=1, after=2.0, acknowledged_at=0.0)
    standbys.record_sent(1, at=11.0)
    standbys.record_response(0, 1, is_acknowledged=True)
    standbys.record_readiness(0, is_ready=False)
    assert (standbys.fence_at, standbys.all_acknowledged_at) == (12.75, 0.0)


@pytest.mark.server
def test_standby_is_ready_only_when_votes_of_the_others_would_arrive(
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
) -> None:
    """TAKE-10"""
    first, second = make(EmittedMessages()), make(EmittedMessages())

    def listen(bridge: HeartbeatBridge, other: int) -> None:
        fields = {"voters": (target_at(other),), "needed_voters": 1}
        bridge.perform(command_envelope(listen_command(None).model_copy(update=fields)))

    listen(first, ports[1])
    to = (target_at(ports[0]),)
    guard.perform(command_envelope(SendBeats(to=to, needed=1, after=4, binding=False)))
    wait_for("an unready standby", is_last(emitted, ENOUGH))
    assert ALL not in emitted.messages
    listen(second, ports[0])
    wait_for("a ready standby", is_last(emitted, ALL))


@pytest.mark.server
def test_standby_whose_name_is_a_loopback_address_responds_on_its_real_address(
    guard: GuardBridge, emitted: EmittedMessages
) -> None:
    """TAKE-21: 127.0.0.2 stands for the address by which other hosts know it."""
    address = HeartbeatAddress("0.0.0.0", "127.0.1.1", free_port())
    listener = HeartbeatBridge("pg2", address, keyring(), EmittedMessages(), boot_clock)
    listener.start()
    try:
        listener.perform(command_envelope(listen_command(after=None)))
        to = (ProbeTarget(name="pg2", api_url=f"http://127.0.0.2:{address.port}/"),)
        heartbeats = SendBeats(to=to, needed=1, after=4, binding=False)
        guard.perform(command_envelope(heartbeats))
        wait_for("an acknowledgment", is_last(emitted, ALL))
    finally:
        listener.stop()


@pytest.mark.server
@pytest.mark.parametrize("failure", ["name gone", "name server unresponsive"])
def test_guard_is_released_without_dns(
    failure: str,
    make: BridgeFactory,
    ports: list[int],
    guard: GuardBridge,
    emitted: EmittedMessages,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """TAKE-21: a known name keeps its address, and an unknown one gets no heartbeats."""
    names, is_over, resolve = {"pg2.test"}, threading.Event(), socket.getaddrinfo

    def look_up(host: str | None, *arguments: Any, **options: Any) -> Any:
        if host in names or host in (None, LOOPBACK):
            return resolve(LOOPBACK, *arguments, **options)
        if failure == "name server unresponsive":
            is_over.wait(FOREVER)
        raise socket.gaierror(socket.EAI_NONAME, "unknown name")

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    make(EmittedMessages()).perform(command_envelope(listen_command(after=None)))
    known = ProbeTarget(name="pg2", api_url=f"http://pg2.test:{ports[0]}/")
    unknown = ProbeTarget(name="pg3", api_url=f"http://pg3.test:{ports[0]}/")
    bound = SendBeats(to=(known,), needed=1, after=4, binding=True)
    try:
        guard.perform(command_envelope(bound.unbound))
        wait_for("an acknowledgment", is_last(emitted, ALL))
        guard.perform(command_envelope(bound))
        wait_for("the guard", lambda: BeatsBegun(binding=True) in emitted.messages)
        names.clear()
        released = SendBeats(to=(known, unknown), needed=1, after=8, binding=False)
        guard.perform(command_envelope(released))
        wait_for("the release", is_last(emitted, ENOUGH))
    finally:
        is_over.set()


@pytest.mark.server
def test_unbound_guard_cancels_its_alarm_for_the_heartbeats(data: Path) -> None:
    """An alarm that has fired and is not set again makes the guard's loop spin."""
    guard, now = guard_process.Guard(str(data), os.devnull), guard_process.now()
    rest = f"{now!r} - {'ab' * 32} 61 none/0"
    try:
        for command in (f"arm {now + 600} {now + 600} 0", f"beats 0.2 1 1 {rest}"):
            assert guard.execute(command.encode()) == b"ok"
        guard.check_deadlines()
        guard.execute(f"beats 0.2 1 0 {rest}".encode())
        assert not wait_until_readable([guard.alarm_fd], 0.5)
    finally:
        guard.execute(b"silence")
        os.close(guard.alarm_fd)
