"""Tests for embedded Raft nodes that fail, freeze and recover, and for ctl as an
observer.
"""

import contextlib
import dataclasses
import errno
import gc
import os
import socket
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, DCSUnavailable
from regnal.bridges.dcs.keys import KeySpace
from regnal.bridges.dcs.raft.log_storage import DurableJournal
from regnal.bridges.dcs.raft.node import RaftNode
from regnal.bridges.dcs.raft.settings import RaftTimings
from regnal.bridges.dcs.raft.store import RaftDCS
from regnal.bridges.dcs.raft.voters import origin_of
from regnal.messages.cluster import KeyWritten, LeaderStatus, StoreUnreachable
from regnal.messages.dcs_commands import TouchMember
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.members import BridgeMember
from tests.bridges.dcs.raft.nodes import (
    FAST_TIMINGS,
    SharedNode,
    make_settings,
    start_nodes,
)
from tests.journal.disks import FreezableDisk, freezable_disk
from tests.servers.ports import free_port
from tests.waiting import FOREVER, TIMEOUT, assert_not_blocked, wait_for

pytestmark = pytest.mark.server

TTL = 30.0
KEY_PREFIX = KeySpace("service", "demo")
StartNodes = Callable[..., list[SharedNode]]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[StartNodes]:
    started: list[SharedNode] = []

    def start_three(password: str | None = None) -> list[SharedNode]:
        nodes = start_nodes(tmp_path, password)
        started.extend(nodes)
        return nodes

    yield start_three
    for node in started:
        node.shut_down()


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def open_dcs_on(node: RaftNode, member: str) -> RaftDCS:
    return RaftDCS(node, KEY_PREFIX, member, boottime)


def leader_of(nodes: list[SharedNode]) -> SharedNode:
    (leader,) = (node for node in nodes if node.is_raft_leader)
    return leader


def others_of(nodes: list[SharedNode], one: SharedNode) -> list[SharedNode]:
    return [node for node in nodes if node is not one]


class ManualClock:
    """The clock for leases and deadlines. It advances only when the test sets it."""

    def __init__(self) -> None:
        self.now = boottime()

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
def reconfigured_nodes(
    clock: ManualClock, tmp_path: Path
) -> Iterator[list[SharedNode]]:
    nodes = start_nodes(tmp_path, clock=clock)
    yield nodes
    for node in nodes:
        node.shut_down()


def test_leases_survive_a_crash_of_the_raft_leader(
    clock: ManualClock, reconfigured_nodes: list[SharedNode]
) -> None:
    """DCS-RAFT-01: no lease is lost or restarted, because every node tracks its age."""
    dead = leader_of(reconfigured_nodes)
    one, other = others_of(reconfigured_nodes, dead)
    local, remote = (
        RaftDCS(one, KEY_PREFIX, "ours", clock),
        RaftDCS(other, KEY_PREFIX, "theirs", clock),
    )
    deadline = clock.now + TIMEOUT
    assert local.acquire_leader("ours", 20.0, deadline).granted
    assert remote.read(deadline).leader_name == "ours"
    clock.now += 15.0
    dead.shut_down()
    assert not remote.acquire_leader("theirs", TTL, deadline).granted
    clock.now += 4.9
    assert not remote.acquire_leader("theirs", TTL, deadline).granted
    clock.now += 0.2
    wait_for("the lease to expire", lambda: remote.read(deadline).leader is None)
    assert remote.acquire_leader("theirs", TTL, deadline).granted


def test_resumed_raft_leader_expires_no_lease_early(
    clock: ManualClock, reconfigured_nodes: list[SharedNode]
) -> None:
    """The frozen node has missed the renewals."""
    frozen = leader_of(reconfigured_nodes)
    local = RaftDCS(others_of(reconfigured_nodes, frozen)[0], KEY_PREFIX, "ours", clock)
    deadline = clock.now + TIMEOUT
    assert local.acquire_leader("ours", 10.0, deadline).granted
    frozen.freeze()
    for _ in range(3):
        clock.now += 8.0
        assert local.renew_leader("ours", 10.0, deadline).granted
    frozen.thaw()
    wait_for(
        "all in contact", lambda: all(node.in_contact for node in reconfigured_nodes)
    )
    assert local.renew_leader("ours", 10.0, deadline).granted


@pytest.mark.slow
def test_another_raft_leader_is_found_well_within_two_seconds(
    start: StartNodes,
) -> None:
    """DCS-RAFT-01: this holds on a lightly loaded machine, and the watch is unaffected."""
    nodes = start()
    dead = leader_of(nodes)
    one, other = others_of(nodes, dead)
    local = open_dcs_on(one, "ours")
    with BackgroundWatch(open_dcs_on(other, "theirs")) as watching:
        assert local.acquire_leader("ours", 3.0, deadline_in()).granted
        started_at = time.monotonic()
        dead.shut_down()
        assert local.renew_leader("ours", 3.0, deadline_in()).granted
        assert time.monotonic() - started_at < 2.0
        assert watching.failures == []


class FullDisk:
    """Makes one node's writes, and its free space probes, fail with ENOSPC."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, node: SharedNode) -> None:
        self.is_full = True
        settings = node._settings
        path_fragments = (str(settings.data_dir / str(settings.self_addr)), "(deleted)")
        for name in ("pwrite", "fsync"):
            monkeypatch.setattr(
                os, name, self._limited(getattr(os, name), path_fragments)
            )

    def _limited(self, write: Any, path_fragments: tuple[str, str]) -> Any:
        def attempt(descriptor: int, *arguments: Any) -> Any:
            file = str(Path(f"/proc/self/fd/{descriptor}").readlink())
            if self.is_full and any(each in file for each in path_fragments):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return write(descriptor, *arguments)

        return attempt


def test_full_disk_suspends_voting_but_keeps_the_lease(
    start: StartNodes, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """WAIT-10: this includes the Raft leader's disk. With free space the node votes
    again.
    """
    caplog.set_level("INFO", "regnal")
    monkeypatch.setattr("regnal.bridges.dcs.raft.demote_voter.DISK_CHECK_INTERVAL", 0.2)
    nodes = start()
    victim = leader_of(nodes)
    local = open_dcs_on(victim, "ours")
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    disk = FullDisk(monkeypatch, victim)
    assert local.renew_leader("ours", TTL, deadline_in()).granted
    assert leader_of(others_of(nodes, victim)).in_contact
    assert "No space left on device" in caplog.text
    remote = open_dcs_on(others_of(nodes, victim)[0], "theirs")
    assert remote.acquire_leader("theirs", TTL, deadline_in()).holder == "ours"

    disk.is_full = False
    wait_for("the node to resume voting", lambda: "resumes voting" in caplog.text)
    others_of(nodes, victim)[0].shut_down()
    assert local.renew_leader("ours", TTL, deadline_in()).granted


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[FreezableDisk]:
    with freezable_disk(tmp_path / "disk") as mounted:
        yield mounted


@contextlib.contextmanager
def running_nodes(*folders: Path, disk: FreezableDisk) -> Iterator[list[SharedNode]]:
    addresses = tuple(f"127.0.0.1:{free_port()}" for _ in folders)
    nodes = [
        SharedNode(make_settings(folder, address, addresses), boottime)
        for folder, address in zip(folders, addresses, strict=True)
    ]
    try:
        for node in nodes:
            node.start()
        wait_for("all in contact", lambda: all(node.in_contact for node in nodes))
        yield nodes
    finally:
        disk.thaw()
        for node in nodes:
            node.shut_down()


def test_member_with_a_hung_disk_can_release_its_lease(
    disk: FreezableDisk,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """WAIT-10: its node does not vote until the disk responds."""
    caplog.set_level("INFO", "regnal")
    monkeypatch.setattr("regnal.bridges.dcs.raft.demote_voter.DISK_CHECK_INTERVAL", 0.2)
    with running_nodes(disk.mount_point, tmp_path, tmp_path, disk=disk) as nodes:
        local, remote = open_dcs_on(nodes[0], "ours"), open_dcs_on(nodes[1], "theirs")
        assert local.acquire_leader("ours", TTL, deadline_in()).granted
        disk.freeze()
        assert local.renew_leader("ours", TTL, deadline_in()).granted
        local.release_leader("ours", None, deadline_in())
        assert remote.acquire_leader("theirs", TTL, deadline_in()).granted
        wait_for(
            "the hang to be logged",
            lambda: "did not respond within 0.8 s" in caplog.text,
        )

        disk.thaw()
        wait_for("the node to resume voting", lambda: "resumes voting" in caplog.text)
        nodes[2].shut_down()
        assert remote.renew_leader("theirs", TTL, deadline_in()).granted


@pytest.mark.slow
def test_nodes_resume_immediately_after_all_disks_hung(
    disk: FreezableDisk,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    """WAIT-10: this happens on shared storage."""
    monkeypatch.setattr(
        "regnal.bridges.dcs.raft.demote_voter.DISK_CHECK_INTERVAL", 3600.0
    )
    with running_nodes(*[disk.mount_point] * 3, disk=disk) as nodes:
        local = open_dcs_on(nodes[0], "ours")
        assert local.acquire_leader("ours", TTL, deadline_in()).granted
        disk.freeze()
        with pytest.raises(DCSUnavailable):
            local.renew_leader("ours", TTL, deadline_in(3.0))
        assert "did not respond within" in caplog.text
        disk.thaw()
        assert local.renew_leader("ours", TTL, deadline_in()).granted


@pytest.mark.slow
def test_node_needed_for_a_majority_waits_for_its_disk(
    disk: FreezableDisk, caplog: pytest.LogCaptureFixture
) -> None:
    with running_nodes(disk.mount_point, disk=disk) as (node,):
        local = open_dcs_on(node, "ours")
        assert local.acquire_leader("ours", TTL, deadline_in()).granted
        disk.freeze()
        with pytest.raises(DCSUnavailable):
            local.renew_leader("ours", TTL, deadline_in(1.5))
        disk.thaw()
        assert local.renew_leader("ours", TTL, deadline_in()).granted
        assert "does not vote" not in caplog.text


def test_entries_after_a_dump_survive_a_crash_before_log_truncation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    address = f"127.0.0.1:{free_port()}"
    settings = make_settings(tmp_path, address, (address,))
    before = SharedNode(settings, boottime)
    local = open_dcs_on(before, "ours")
    assert local.write_config("1", None, deadline_in()).written
    with monkeypatch.context() as patched:
        patched.setattr(DurableJournal, "deleteEntriesTo", lambda *_: None)
        before.compact()
        wait_for("the dump", settings.dump_file.exists)
        assert local.write_config("2", None, deadline_in()).written
        before.shut_down()
    after = SharedNode(settings, boottime)
    try:
        assert open_dcs_on(after, "ours").read(deadline_in()).config == "2"
    finally:
        after.shut_down()


def test_without_a_majority_nothing_is_granted(start: StartNodes) -> None:
    nodes = start()
    local = open_dcs_on(nodes[0], "ours")
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    for node in nodes[1:]:
        node.freeze()
    started_at = time.monotonic()
    with assert_not_blocked("a majority"), pytest.raises(DCSUnavailable):
        local.renew_leader("ours", TTL, deadline_in(1.0))
    assert time.monotonic() - started_at > 0.9
    with pytest.raises(DCSUnavailable):
        local.read(deadline_in(0.3))
    for node in nodes[1:]:
        node.thaw()
    assert local.renew_leader("ours", TTL, deadline_in()).granted


@pytest.mark.slow
def test_watch_reports_the_loss_of_the_majority(start: StartNodes) -> None:
    nodes = start()
    local = open_dcs_on(nodes[0], "ours")
    with BackgroundWatch(local) as watching:
        for node in nodes[1:]:
            node.freeze()
        wait_for("the watch to report the failure", lambda: bool(watching.failures))
        for node in nodes[1:]:
            node.thaw()
        watching.clear()
        assert local.acquire_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")


def test_data_survives_a_restart_of_all_nodes(
    start: StartNodes, tmp_path: Path
) -> None:
    """DCS-RAFT-05: the journal and the dump are in data_dir."""
    nodes = start()
    settings = [node._settings for node in nodes]
    open_dcs_on(nodes[0], "ours").write_config('{"ttl":30}', None, deadline_in())
    for node in nodes:
        node.shut_down()
    assert len(list(tmp_path.glob("*.journal"))) == 3
    again = [SharedNode(each, boottime) for each in settings]
    try:
        for node in again:
            node.start()
        view = open_dcs_on(again[1], "theirs").read(deadline_in())
        assert view.config == '{"ttl":30}'
    finally:
        for node in again:
            node.shut_down()


def test_a_node_that_lost_its_data_gets_all_of_it_back(
    start: StartNodes, tmp_path: Path
) -> None:
    """This includes entries that are only in a dump and no longer in any journal."""
    nodes = start()
    dcs = open_dcs_on(nodes[0], "ours")
    dcs.write_config('{"ttl":30}', None, deadline_in())
    for node in nodes:
        node.compact()
    wait_for("all dumps", lambda: len(list(tmp_path.glob("*.dump"))) == 3)
    dcs.touch_member("ours", "{}", TTL, deadline_in())
    lost = next(node for node in nodes if not node.is_raft_leader)
    settings = lost._settings
    lost.shut_down()
    settings.journal_file.unlink()
    settings.dump_file.unlink()
    new = SharedNode(settings, boottime)
    new.start()
    try:
        view = open_dcs_on(new, "theirs").read(deadline_in())
        assert view.config == '{"ttl":30}'
        assert view.member("ours") is not None
    finally:
        new.shut_down()


@pytest.mark.slow
def test_password_protected_cluster_admits_only_clients_with_the_password(
    start: StartNodes,
) -> None:
    nodes = start(password="secret")
    local = open_dcs_on(nodes[0], "ours")
    assert local.acquire_leader("ours", TTL, deadline_in()).granted
    for number in range(50):
        assert local.touch_member("ours", str(number), TTL, deadline_in()).written
    wait_for("all in contact", lambda: all(node.in_contact for node in nodes))
    partners = [str(node._settings.self_addr) for node in nodes]
    unauthenticated = open_observer(partners)
    with pytest.raises(DCSUnavailable):
        unauthenticated.read(deadline_in(1.5), consistent=True)
    unauthenticated.close()
    authenticated = open_observer(partners, password="secret")
    assert authenticated.read(deadline_in(), consistent=True).leader_name == "ours"
    authenticated.close()


@pytest.mark.slow_cases
@pytest.mark.parametrize("changed", ["password", "address"])
def test_rolling_restart_changes_the_password_or_an_address(
    changed: str, tmp_path: Path
) -> None:
    """DCS-RAFT-02: a rolling restart changes the password of all nodes or one address.

    Writes that a majority accepted between the restarts are kept.
    """
    before = start_nodes(tmp_path, password="before")
    addresses = tuple(str(node.address) for node in before)
    password = "before"
    if changed == "password":
        password = "after"
    else:
        addresses = (*addresses[:2], f"127.0.0.1:{free_port()}")
    after: list[SharedNode] = []
    try:
        for number, address in enumerate(addresses):
            majority = before[number + 1 :] if number == 0 else after
            before[number].shut_down()
            settings = make_settings(tmp_path, address, addresses, password)
            after.append(SharedNode(settings, boottime))
            after[-1].start()
            wait_for("two nodes in contact", lambda of=majority: of[-1].in_contact)
            dcs = open_dcs_on(majority[-1], "ours")
            assert dcs.write_config(str(number), None, deadline_in()).written
            assert dcs.touch_member(f"m{number}", "{}", TTL, deadline_in()).written
        for node in after:
            view = open_dcs_on(node, "reader").read(deadline_in(), consistent=True)
            assert view.config == "2"
            assert [each.name for each in view.members] == ["m0", "m1", "m2"]
    finally:
        for node in (*before, *after):
            node.shut_down()


@pytest.mark.slow
def test_node_keeps_contact_if_its_new_address_is_announced_early(
    tmp_path: Path,
) -> None:
    """DCS-RAFT-02: one node already has the new address of the third.

    The third node, briefly isolated, concludes that it is not a voter and counts four
    nodes. The Raft leader still counts it as a voter.
    """
    first, second, third = nodes = start_nodes(tmp_path)
    old = tuple(str(node.address) for node in nodes)
    new = (*old[:2], f"127.0.0.1:{free_port()}")
    never_leads = dataclasses.replace(
        FAST_TIMINGS,
        min_timeout=FOREVER,
        max_timeout=FOREVER + 1,
        connection_timeout=FOREVER + 1,
    )
    try:
        wait_for(
            "an origin", lambda: all(origin_of(node.map.entries) for node in nodes)
        )
        first.compact()
        wait_for("its dump", make_settings(tmp_path, old[0], old).dump_file.exists)
        first.shut_down()
        second.shut_down()
        nodes.append(
            SharedNode(
                make_settings(tmp_path, old[0], new, timings=never_leads), boottime
            )
        )
        nodes[-1].start()
        wait_for("the node to count four nodes", lambda: new[2] in third.partners)

        nodes.append(SharedNode(make_settings(tmp_path, old[1], old), boottime))
        nodes[-1].start()

        wait_for("the node to regain contact", lambda: third.in_contact)
        assert sorted(third.partners) == sorted(old[:2])
        assert open_dcs_on(third, "ours").write_config("1", None, deadline_in()).written
    finally:
        for node in nodes:
            node.shut_down()


def test_ctl_observes_and_writes_without_being_a_node(start: StartNodes) -> None:
    """DCS-RAFT-06: ctl treats the daemon's own address as another partner."""
    nodes = start()
    open_dcs_on(nodes[0], "ours").acquire_leader("ours", TTL, deadline_in())
    addresses = [str(node._settings.self_addr) for node in nodes]
    ctl = open_dcs(
        "raft",
        {"self_addr": addresses[0], "partner_addrs": addresses[1:]},
        namespace="service",
        scope="demo",
        member=None,
        ttl=TTL,
    )
    view = ctl.read(deadline_in(), consistent=True)
    assert view.leader_name == "ours"
    assert ctl.write_config('{"ttl":20}', "absent", deadline_in()).written
    ctl.close()
    assert open_dcs_on(nodes[1], "x").read(deadline_in()).config == '{"ttl":20}'


def test_ctl_does_not_hang_if_no_node_is_reachable() -> None:
    ctl = open_observer([f"127.0.0.1:{free_port()}" for _ in range(3)])
    with assert_not_blocked("a partner"), pytest.raises(DCSUnavailable):
        ctl.connect(deadline_in(0.5))
    ctl.close()


@pytest.mark.slow
def test_node_waits_for_a_port_that_is_in_use(tmp_path: Path) -> None:
    """The previous daemon may still be shutting down."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        node = SharedNode(make_settings(tmp_path, address, (address,)), boottime)
        dcs = open_dcs_on(node, "ours")
        with pytest.raises(DCSUnavailable, match=f"cannot listen on {address}"):
            dcs.connect(deadline_in(2.0))
    dcs.connect(deadline_in())
    node.shut_down()


def test_one_node_alone_is_a_cluster(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    defaults = make_settings(tmp_path, address, (address,), timings=RaftTimings())
    node = SharedNode(dataclasses.replace(defaults, bind_addr=None), boottime)
    dcs = open_dcs_on(node, "ours")
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    node.shut_down()


def test_stopped_node_leaves_no_pipe_open(tmp_path: Path) -> None:
    def open_pipes() -> set[str]:
        gc.collect()
        links = Path("/proc/self/fd").iterdir()
        return {one.resolve().name for one in links if one.is_fifo()}

    before = open_pipes()
    address = f"127.0.0.1:{free_port()}"
    node = SharedNode(make_settings(tmp_path, address, (address,)), boottime)
    assert open_dcs_on(node, "ours").acquire_leader("ours", TTL, deadline_in()).granted
    node.shut_down()
    del node
    assert open_pipes() <= before


def test_daemon_shutdown_is_not_reported_as_a_dcs_outage(tmp_path: Path) -> None:
    """LOG-09: the node stops with the daemon, which aborts any write in progress."""
    address = f"127.0.0.1:{free_port()}"
    node = RaftNode(make_settings(tmp_path, address, (address,)), boottime)
    local = BridgeMember("ours", open_dcs_on(node, "ours"))
    local.acquire()
    local.view(lambda view: view.leader is not None)
    outages_at_startup = local.emitter.count(StoreUnreachable)
    for document in map(str, range(100)):
        local.send(
            TouchMember(
                member="ours", ttl=TTL, document=document, deadline=deadline_in()
            )
        )
    local.emitter.wait_for_message(KeyWritten)
    local.bridge.stop()
    threads = local.bridge._threads
    wait_for("its threads to exit", lambda: not any(t.is_alive() for t in threads))
    assert local.emitter.count(StoreUnreachable) == outages_at_startup


def test_names_of_hosts_are_resolved(tmp_path: Path) -> None:
    addresses = tuple(f"localhost:{free_port()}" for _ in range(3))
    nodes = [
        SharedNode(make_settings(tmp_path, address, addresses), boottime)
        for address in addresses
    ]
    for node in nodes:
        node.start()
    assert (
        open_dcs_on(nodes[0], "ours").acquire_leader("ours", TTL, deadline_in()).granted
    )
    for node in nodes:
        node.shut_down()


def test_concurrent_writers_leave_all_nodes_identical(
    start: StartNodes, caplog: pytest.LogCaptureFixture
) -> None:
    nodes = start()

    def write(node: SharedNode, name: str) -> None:
        dcs = open_dcs_on(node, name)
        for number in range(40):
            assert dcs.touch_member(name, str(number), TTL, deadline_in()).written

    threads = [
        threading.Thread(target=write, args=(node, f"m{number}-{writer}"))
        for number, node in enumerate(nodes)
        for writer in range(3)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for node in nodes:
        open_dcs_on(node, "reader").read(
            deadline_in()
        )  # waits until all entries are applied
    values = [
        {
            path: entry.value
            for path, entry in node.map.entries.items()
            if path.startswith("/service/")
        }
        for node in nodes
    ]
    assert len(values[0]) == 9
    assert values[0] == values[1] == values[2]
    assert [each for each in caplog.records if each.levelname == "CRITICAL"] == []


def open_observer(partners: list[str], **options: str) -> DCS:
    return open_dcs(
        "raft",
        {"partner_addrs": partners, **options},
        namespace="service",
        scope="demo",
        member=None,
        ttl=TTL,
    )


def test_unconfirmed_release_leads_to_a_new_session(
    start: StartNodes,
) -> None:
    """Invariant 1: a delayed request is bound to the previous session.

    A handover that was applied but not confirmed is recognized and can be withdrawn.
    """
    nodes = start()
    dcs = open_dcs_on(nodes[0], "ours")
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    before = dcs.read(deadline_in()).leader
    for node in nodes[1:]:
        node.freeze()
    with pytest.raises(DCSUnavailable):
        dcs.release_leader("ours", None, deadline_in(1.0))
    for node in nodes[1:]:
        node.thaw()
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    now = dcs.read(deadline_in()).leader
    assert before is not None
    assert now is not None
    assert (now.name, now.session != before.session) == ("ours", True)
    status = LeaderStatus(optime=7)
    assert dcs.hand_over_leader("ours", "theirs", status, TTL, deadline_in()).granted
    dcs._owner_ids.append(dcs._new_owner_id())
    assert dcs.hand_over_leader("ours", "theirs", status, TTL, deadline_in()).granted
    assert dcs.withdraw_hand_over("ours", "theirs", deadline_in()).granted


def test_a_lost_voter_is_reported(start: StartNodes) -> None:
    first, _, third = start()
    dcs = open_dcs_on(first, "pg1")

    def has_working(count: int) -> bool:
        found = dcs.check_servers(1.0)
        servers = (
            sorted((one.works, one.is_local) for one in found.servers) if found else []
        )
        return servers == [(False, False)] * (3 - count) + [(True, False)] * (
            count - 1
        ) + [(True, True)]

    wait_for("three working voters", lambda: has_working(3))
    third.shut_down()
    wait_for("the loss of one", lambda: has_working(2))
