"""Raft without a password serves only the hosts of its nodes (DCS-RAFT-09)."""

import contextlib
import os
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.raft.membership import send_utility_message
from regnal.bridges.dcs.raft.settings import RaftSettings, raft_settings
from tests.bridges.dcs.raft.nodes import SharedNode
from tests.bridges.dcs.raft.test_outages import deadline_in, open_dcs_on, open_observer
from tests.bridges.dcs.raft.test_voters import all_are_voters
from tests.dns_cache import forget_lookups
from tests.faults.network import DEVICE, Network, needs_namespaces
from tests.servers.sockets import listening_sockets
from tests.waiting import wait_for

pytestmark = [pytest.mark.server, needs_namespaces]

REMEDY = "Set raft.password"


@pytest.fixture
def hosts():
    with Network() as network:
        yield [network.add(name) for name in "abc"]


@pytest.fixture
def start(tmp_path, hosts):
    """A function that starts a node on a host."""
    with contextlib.ExitStack() as cleanup:

        def start_node(host, *partners, name=None, **options):
            section = {
                "self_addr": address_of(name or host),
                "partner_addrs": [address_of(partner) for partner in partners],
                "data_dir": str(tmp_path),
                **options,
            }
            node = SharedNode(raft_settings(section, observer=False), boottime)
            cleanup.callback(node.shut_down)
            run_on(host, node.start)
            return node

        yield start_node


@pytest.fixture
def zone(monkeypatch):
    """The name server's records. It fails for any other name."""
    records = {}
    look_up = socket.getaddrinfo

    def answer(name, *arguments, **options):
        if name not in records:
            raise socket.gaierror(socket.EAI_AGAIN, "no response")
        return look_up(records[name], *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", answer)
    return records


def address_of(host):
    return f"{getattr(host, 'address', host)}:2222"


def run_on(host, function, *arguments):
    """Call the function in the host's namespace, which the threads that it starts inherit."""

    def call():
        with host.namespace_file.open() as namespace:
            os.setns(namespace, os.CLONE_NEWNET)
        return function(*arguments)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(call).result()


def write_from(host, node, deadline, **options):
    """Write a key as regnalctl does."""

    def write():
        with contextlib.closing(open_observer([node.address], **options)) as dcs:
            return dcs.write_config("{}", None, deadline).written

    return run_on(host, write)


def use_second_address(host):
    """Make the host's connections come from an address that no configuration lists."""
    prefix, _, number = host.address.rpartition(".")
    second = f"{prefix}.{100 + int(number)}"
    for command in (
        f"address add {second}/24 dev {DEVICE}",
        f"route replace {prefix}.0/24 dev {DEVICE} src {second}",
    ):
        subprocess.run([*host.enter(), "ip", *command.split()], check=True)


def test_another_host_is_refused_and_one_line_names_the_remedy(hosts, start, caplog):
    a, b, stranger = hosts
    nodes = start(a, b), start(b, a)
    wait_for("two voters", all_are_voters(*nodes))

    for message in (["status"], ["add", address_of(stranger)]):
        assert not run_on(stranger, send_utility_message, address_of(a), message, None)
    with pytest.raises(DCSUnavailable):
        write_from(stranger, nodes[0], deadline_in(4))

    wait_for("the warning", lambda: REMEDY in caplog.text)
    (warning,) = (line for line in caplog.messages if REMEDY in line)
    assert stranger.address in warning
    dcs = open_dcs_on(nodes[0], "a")
    assert dcs.read(deadline_in(), consistent=True).config is None
    assert all_are_voters(*nodes)()


@pytest.mark.parametrize("is_upgrade", [True, False])
def test_node_without_tokens_may_use_a_second_address_only_during_an_upgrade(
    hosts, start, monkeypatch, caplog, is_upgrade
):
    a, b, stranger = hosts
    for host in (a, b):
        use_second_address(host)
    with monkeypatch.context() as patch:
        # As in release 0.4.0. Each node reads this when it joins.
        patch.setattr(RaftSettings, "filters_hosts", False)
        first, second = start(a, b), start(b, a)
        wait_for("two voters", all_are_voters(first, second))
    first.shut_down()
    if not is_upgrade:
        first._settings.sources_file.write_text("{}")

    first = start(a, b)

    if is_upgrade:
        wait_for("two voters again", all_are_voters(first, second))
        assert write_from(b, first, deadline_in())
    else:
        wait_for("the refusal", lambda: REMEDY in caplog.text)
    assert not run_on(stranger, send_utility_message, address_of(a), ["status"], None)


def test_another_host_cannot_pose_as_a_voter_that_is_down_since_the_upgrade(
    hosts, start, monkeypatch, caplog
):
    a, b, stranger = hosts
    with monkeypatch.context() as patch:
        patch.setattr(RaftSettings, "filters_hosts", False)
        nodes = start(a, b), start(b, a)
        wait_for("two voters", all_are_voters(*nodes))
    for node in nodes:
        node.shut_down()
    start(a, b)

    def is_refused():
        run_on(stranger, send_utility_message, address_of(a), address_of(b), None)
        assert not run_on(
            stranger, send_utility_message, address_of(a), ["status"], None
        )
        return REMEDY in caplog.text

    wait_for("the warning", is_refused)


def test_password_admits_any_host(hosts, start):
    a, b, c = hosts
    nodes = start(a, password="secret"), start(b, a, password="secret")
    wait_for("two voters", all_are_voters(*nodes))

    assert write_from(c, nodes[0], deadline_in(), password="secret")


def test_nodes_and_regnalctl_may_connect_from_a_second_address(hosts, start, caplog):
    for host in hosts:
        use_second_address(host)
    nodes = [start(host, *hosts, bind_addr=address_of(host)) for host in hosts]

    wait_for("three voters", all_are_voters(*nodes))
    for host in hosts:
        assert write_from(host, nodes[0], deadline_in())
    assert REMEDY not in caplog.text


@pytest.mark.slow
def test_node_that_restarts_without_dns_accepts_its_partner(
    hosts, start, zone, tmp_path
):
    a, b, _ = hosts
    zone["b.test"] = b.address
    first, second = start(a, "b.test"), start(b, a, name="b.test")
    wait_for("two voters", all_are_voters(first, second))
    wait_for("the stored address", first._settings.sources_file.exists)

    zone.clear()
    first.shut_down()
    forget_lookups()

    wait_for("two voters again", all_are_voters(start(a, "b.test"), second))


@pytest.mark.slow
def test_partner_is_accepted_after_its_name_gets_another_address(hosts, start, zone):
    a, b, c = hosts
    zone["b.test"] = b.address
    first, second = start(a, "b.test"), start(b, a, name="b.test")
    wait_for("two voters", all_are_voters(first, second))

    second.shut_down()
    zone["b.test"] = c.address

    wait_for("two voters again", all_are_voters(first, start(c, a, name="b.test")))
    wait_for(
        "the refusal of the former address",
        lambda: not run_on(b, send_utility_message, address_of(a), ["status"], None),
    )


@pytest.mark.slow
def test_host_is_added_by_listing_it_and_restarting_the_others(hosts, start):
    a, b, c = hosts
    before = start(a, b), start(b, a)
    assert open_dcs_on(before[0], "a").write_config("{}", None, deadline_in()).written

    nodes = [start(c, a, b)]
    for host, node in zip((a, b), before, strict=True):
        node.shut_down()
        nodes.append(start(host, *hosts))
        wait_for("contact", lambda: nodes[-1].in_contact)

    wait_for("three voters", all_are_voters(*nodes))
    dcs = open_dcs_on(nodes[0], "c")
    assert dcs.read(deadline_in(), consistent=True).config == "{}"


@pytest.mark.slow
def test_voter_that_no_file_lists_is_accepted_once_admitted(hosts, start):
    a, b, c = hosts
    nodes = start(a, b), start(b, a), start(c, a)
    wait_for("two voters", all_are_voters(*nodes[:2]))

    run_on(a, send_utility_message, "127.0.0.1:2222", ["add", address_of(c)], None)

    wait_for("three voters", all_are_voters(*nodes))


@pytest.mark.slow
def test_voter_without_partners_or_files_does_not_lead_alone(hosts, start, caplog):
    """It refuses the other voters, but must not start a second cluster beside them."""
    a, b, c = hosts
    nodes = start(a, b), start(b, a), start(c, a)
    wait_for("two voters", all_are_voters(*nodes[:2]))
    run_on(a, send_utility_message, "127.0.0.1:2222", ["add", address_of(c)], None)
    wait_for("three voters", all_are_voters(*nodes))
    nodes[2].shut_down()
    for file in nodes[2]._settings.data_dir.glob(f"{address_of(c)}.*"):
        file.unlink()
    caplog.clear()

    again = start(c)

    wait_for("the warning", lambda: f"{address_of(c)} refused" in caplog.text)
    assert not again.is_raft_leader


@pytest.mark.parametrize("name", ["127.0.0.1", "localhost"])
def test_node_with_a_loopback_address_listens_only_there(hosts, start, name):
    start(hosts[0], name=name)

    wait_for("the port", lambda: listening_sockets(hosts[0], "tcp"))
    assert listening_sockets(hosts[0], "tcp") <= {"127.0.0.1:2222", "[::1]:2222"}


def test_files_are_private_in_a_public_directory(hosts, start, tmp_path):
    """A snapshot has the dynamic configuration, with any secrets in it."""
    a, b, _ = hosts
    tmp_path.chmod(0o755)
    node, _ = start(a, b), start(b, a)
    assert open_dcs_on(node, "a").write_config("{}", None, deadline_in()).written
    node.compact()
    wait_for("the snapshot", node._settings.dump_file.exists)
    node.shut_down()

    files = tmp_path.glob(f"{node.address}.*")
    assert {file.stat().st_mode & 0o777 for file in files} == {0o600}
