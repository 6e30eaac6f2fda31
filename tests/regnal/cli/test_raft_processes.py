"""A Raft cluster of real processes: adding and removing nodes, and setting a password."""

import dataclasses
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.raft.nodes import FAST_TIMINGS
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT, wait_for

pytestmark = [
    pytest.mark.server,
]

PROGRAM = str(Path(sys.executable).with_name("regnal"))


class Host:
    """One `regnal raft-controller`."""

    def __init__(self, folder: Path, *partners: Host) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self._section = {
            "self_addr": self.address,
            "partner_addrs": [partner.address for partner in partners],
            "data_dir": str(folder),
            **dataclasses.asdict(FAST_TIMINGS),
        }
        self._file = folder / f"{self.address}.yml"
        self.log = folder / f"{self.address}.log"

    def start(self, password: str | None = None) -> None:
        section = self._section | ({"password": password} if password else {})
        self._file.write_text(yaml.safe_dump({"raft": section}))
        with self.log.open("w") as log:
            self._process = subprocess.Popen(
                [PROGRAM, "raft-controller", self._file], stderr=log
            )

    def stop(self) -> None:
        self._process.terminate()
        assert self._process.wait(TIMEOUT) == 0

    @property
    def is_in_contact(self) -> bool:
        return "In contact with a majority" in self.log.read_text()


class Hosts:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.running: list[Host] = []

    def add(self, *partners: Host) -> Host:
        host = Host(self._folder, *partners)
        host.start()
        self.running.append(host)
        wait_for("the node to reach a majority", lambda: host.is_in_contact)
        return host

    def stop(self, host: Host) -> None:
        host.stop()
        self.running.remove(host)


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[Hosts]:
    hosts = Hosts(tmp_path)
    yield hosts
    for host in list(hosts.running):
        hosts.stop(host)


def observer(*hosts: Host, password: str | None = None) -> DCS:
    """Open the DCS as a non-voting member, which can still read and write."""
    return open_dcs(
        "raft",
        {"partner_addrs": [host.address for host in hosts], "password": password},
        namespace="service",
        scope="demo",
        member="pg1",
        ttl=30.0,
    )


@pytest.mark.slow
def test_raft_cluster_survives_adding_and_removing_nodes(hosts: Hosts) -> None:
    first = hosts.add()
    second = hosts.add(first)
    member = observer(first, second)
    assert member.write_config("{}", None, boottime() + TIMEOUT).written
    third = hosts.add(second)
    hosts.stop(first)
    fourth = hosts.add(third)
    hosts.stop(second)
    later = observer(third, fourth)
    assert later.read(boottime() + TIMEOUT, consistent=True).config == "{}"
    member.close()
    later.close()


@pytest.mark.slow
def test_raft_password_can_be_set_with_a_rolling_restart(hosts: Hosts) -> None:
    """DCS-RAFT-02: the password is set on one host at a time."""
    first = hosts.add()
    others = [hosts.add(first), hosts.add(first)]
    before = observer(first)
    assert before.write_config("{}", None, boottime() + TIMEOUT).written
    before.close()
    for host in (first, *others):
        host.stop()
        host.start("secret")
    wait_for("quorum", lambda: all(host.is_in_contact for host in hosts.running))
    after = observer(first, password="secret")
    assert after.read(boottime() + TIMEOUT, consistent=True).config == "{}"
    after.close()
