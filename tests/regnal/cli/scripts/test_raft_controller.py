"""`regnal raft-controller` is the third voter in a two-member cluster (DCS-RAFT-01)."""

import dataclasses
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.keys import KeySpace
from regnal.bridges.dcs.raft.store import RaftDCS
from regnal.cli.scripts.raft_controller import FIRST_CONTACT_TIMEOUT
from tests.bridges.dcs.raft.nodes import FAST_TIMINGS, SharedNode, make_settings
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT, wait_for

PROGRAM = str(Path(sys.executable).with_name("regnal"))


@pytest.fixture
def addresses() -> tuple[str, ...]:
    """Return the addresses of two members and of the controller."""
    return tuple(f"127.0.0.1:{free_port()}" for _ in range(3))


@pytest.fixture
def members(tmp_path: Path, addresses: tuple[str, ...]) -> Iterator[list[SharedNode]]:
    """Yield the two members' Raft nodes, not yet started."""
    nodes = [
        SharedNode(make_settings(tmp_path, address, addresses, "secret"), boottime)
        for address in addresses[:2]
    ]
    yield nodes
    for node in nodes:
        node.shut_down()


@pytest.fixture
def controller(
    tmp_path: Path, addresses: tuple[str, ...]
) -> Iterator[subprocess.Popen[str]]:
    section = {
        "self_addr": addresses[2],
        "partner_addrs": list(addresses[:2]),
        "data_dir": str(tmp_path / "controller"),
        "password": "secret",
        **dataclasses.asdict(FAST_TIMINGS),
    }
    file = tmp_path / "controller.yml"
    file.write_text(yaml.safe_dump({"raft": section}))
    with subprocess.Popen(
        [PROGRAM, "raft-controller", file], stderr=subprocess.PIPE, text=True
    ) as process:
        yield process
        process.kill()


def is_stopped(process: int) -> bool:
    return (
        Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[0] == "T"
    )


@pytest.mark.slow
@pytest.mark.server
def test_with_the_controller_one_of_two_members_may_fail(
    members: list[SharedNode], controller: subprocess.Popen[str]
) -> None:
    lost, survivor = members
    dcs = RaftDCS(survivor, KeySpace("service", "demo"), "ours", boottime)
    log = controller.stderr
    assert log is not None
    assert "Voting as" in log.readline()
    controller.send_signal(signal.SIGHUP)
    assert "at the next start" in log.readline()
    assert "can reach" in log.readline()
    for node in members:
        node.start()
    wait_for(
        "the members to reach a majority",
        lambda: all(node.in_contact for node in members),
    )
    assert "In contact with a majority" in log.readline()

    # Simulate a suspended host, which must not terminate the controller.
    controller.send_signal(signal.SIGSTOP)
    wait_for("the controller to be suspended", lambda: is_stopped(controller.pid))
    time.sleep(FIRST_CONTACT_TIMEOUT)
    controller.send_signal(signal.SIGCONT)
    lost.shut_down()
    deadline = boottime() + TIMEOUT
    assert dcs.acquire_leader("ours", 30.0, deadline).granted

    controller.terminate()
    assert controller.wait(TIMEOUT) == 0
    with pytest.raises(DCSUnavailable):
        dcs.renew_leader("ours", 30.0, boottime() + 1.0)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("raft: {partner_addrs: ['127.0.0.1:1']}", "raft.self_addr: is missing"),
        ("raft: {self_addr: here}", "raft.self_addr"),
        ("log: {level: INFO}", "raft.self_addr: is missing"),
        (None, "controller.yml: does not exist"),
    ],
)
def test_controller_does_not_start_without_self_addr(
    tmp_path: Path, text: str | None, message: str
) -> None:
    file = tmp_path / "controller.yml"
    if text is not None:
        file.write_text(text)
    done = subprocess.run(
        [PROGRAM, "raft-controller", file], capture_output=True, text=True, check=False
    )

    assert done.returncode == 1
    assert message in done.stderr
