"""Tests for adding and removing Raft voters without changing every configuration file."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.raft import pysyncobj_patches
from regnal.bridges.dcs.raft.membership import AdmissionRequest, send_utility_message
from regnal.bridges.dcs.raft.voters import AbsentVoters, joining_nodes, next_voters
from regnal.demo.ports import free_ports
from tests.bridges.dcs.raft.nodes import SharedNode, make_settings
from tests.bridges.dcs.raft.test_outages import deadline_in, open_dcs_on, open_observer
from tests.servers.ports import free_port
from tests.waiting import wait_for

pytestmark = pytest.mark.slow

StartNode = Callable[..., SharedNode]


@pytest.mark.parametrize(
    ("voters", "requesting", "absent", "then"),
    [
        pytest.param("a", "b", ("", "", ""), "ab", id="an applicant is admitted"),
        pytest.param("ab", "cd", ("", "", ""), "abc", id="one after the other"),
        pytest.param(
            "abc", "d", ("c", "", ""), None, id="an absent voter is waited for"
        ),
        pytest.param(
            "abc", "d", ("c", "c", ""), "ab", id="an absent voter is then removed"
        ),
        pytest.param("ab", "c", ("b", "b", ""), None, id="no majority, no change"),
        pytest.param("abcd", "", ("d", "d", "d"), "abc", id="four need one more"),
        pytest.param("abc", "", ("c", "c", "c"), None, id="two need as many as three"),
        pytest.param("abcde", "", ("de", "de", "de"), "abce", id="two of five"),
    ],
)
def test_voters_change_one_at_a_time(
    voters: str, requesting: str, absent: tuple[str, str, str], then: str | None
) -> None:
    after = next_voters(
        set(voters), set(requesting), AbsentVoters(*map(frozenset, absent))
    )
    assert after == (then and set(then))


@pytest.fixture(params=["rising", "falling"])
def start(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[StartNode]:
    """A function that starts a node with the given partners.

    The node with the greater address opens the connection, so both orders are tested.
    """
    nodes = []
    ports = iter(sorted(free_ports(8), reverse=request.param == "falling"))

    def start_node(
        *partners: SharedNode, password: str | None = "secret"
    ) -> SharedNode:
        address = f"127.0.0.1:{next(ports)}"
        named = tuple(str(partner.address) for partner in partners)
        nodes.append(
            SharedNode(make_settings(tmp_path, address, named, password), boottime)
        )
        nodes[-1].start()
        return nodes[-1]

    yield start_node
    for node in nodes:
        node.shut_down()


def all_are_voters(*nodes: SharedNode) -> Callable[[], bool]:
    addresses = {node.address for node in nodes}

    def check() -> bool:
        return all(
            node.in_contact and {node.address, *node.partners} == addresses
            for node in nodes
        )

    return check


def test_node_not_listed_by_the_others_is_admitted(start: StartNode) -> None:
    """DCS-RAFT-07: the node votes and discovers the nodes that it does not list."""
    first = start()
    assert open_dcs_on(first, "a").write_config("{}", None, deadline_in()).written
    second = start(first)
    third = start(second)
    wait_for("three voters", all_are_voters(first, second, third))
    first.shut_down()
    assert open_dcs_on(third, "c").read(deadline_in(), consistent=True).config == "{}"


def test_observer_finds_the_leader_through_any_node(start: StartNode) -> None:
    first = start()
    others = start(first), start(first)
    wait_for("three voters", all_are_voters(first, *others))
    assert open_dcs_on(first, "a").write_config("{}", None, deadline_in()).written
    for node in (first, *others):
        client = open_observer([str(node.address)], password="secret")
        assert client.read(deadline_in(), consistent=True).config == "{}"
        client.close()


def test_a_host_is_replaced(start: StartNode) -> None:
    """DCS-RAFT-07: the new node replaces the unreachable one."""
    first = start()
    others = [start(first), start(first)]
    wait_for("three voters", all_are_voters(first, *others))
    assert open_dcs_on(first, "a").write_config("{}", None, deadline_in()).written
    first.shut_down()
    new = start(*others)
    wait_for("three voters again", all_are_voters(new, *others))
    others[0].shut_down()
    assert open_dcs_on(new, "d").read(deadline_in(), consistent=True).config == "{}"


def test_node_keeps_its_voters_after_a_restart(start: StartNode) -> None:
    """DCS-RAFT-07: it does not lead alone, although its configuration lists no
    partners.
    """
    first = start()
    second, third = start(first), start(first)
    wait_for("three voters", all_are_voters(first, second, third))
    for node in (first, second, third):
        node.shut_down()
    again = SharedNode(first._settings, boottime)
    try:
        again.start()
        wait_for("the node to start", lambda: again._raft is not None)
        assert set(again.partners) == {second.address, third.address}
    finally:
        again.shut_down()


def test_no_node_is_admitted_while_an_older_version_votes(
    start: StartNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """DCS-RAFT-07: an older node would keep counting the voters in its configuration."""
    first = start()
    second = start(first)
    wait_for("two voters", all_are_voters(first, second))
    with monkeypatch.context() as before:
        before.setattr(pysyncobj_patches, "PING", {"type": "ping"})
        for node in (first, second):
            node.freeze()
            node._raft._SyncObj__transport.nodes_with_voter_list.clear()
            node.thaw()
        third = start(first)
        wait_for(
            "the admission request",
            lambda: joining_nodes(first.map.entries) == {third.address},
        )
        assert open_dcs_on(first, "a").write_config("{}", None, deadline_in()).written
        assert all_are_voters(first, second)()
    wait_for("three voters", all_are_voters(first, second, third))


def test_node_without_partners_or_files_does_not_lead_alone(
    start: StartNode,
) -> None:
    """DCS-RAFT-07: the other nodes connect to it and restore all keys."""
    first = start()
    others = start(first), start(first)
    wait_for("three voters", all_are_voters(first, *others))
    assert open_dcs_on(first, "a").write_config("{}", None, deadline_in()).written
    first.shut_down()
    for file in first._settings.data_dir.glob(f"{first.address}.*"):
        file.unlink()
    again = SharedNode(first._settings, boottime)
    try:
        again.start()
        assert open_dcs_on(again, "a").read(deadline_in()).config == "{}"
    finally:
        again.shut_down()


def test_node_with_an_unapplied_log_is_not_considered_foreign(tmp_path: Path) -> None:
    """DCS-RAFT-07: this is the state after a restart until a Raft leader is elected.

    It must not cause advice to move the node's files away.
    """
    local, remote, absent = (f"127.0.0.1:{free_port()}" for _ in range(3))
    node = SharedNode(make_settings(tmp_path, remote, (absent,)), boottime)
    node.start()
    try:
        wait_for(
            "the node to respond",
            lambda: send_utility_message(remote, ["status"], None),
        )
        request = AdmissionRequest(
            make_settings(tmp_path, local, ()), (remote,), "origin"
        )
        request.start()
        wait_for("the request to complete", lambda: request.is_finished)
    finally:
        node.shut_down()

    assert (request.foreign_node, request.is_unlisted) == (None, False)
