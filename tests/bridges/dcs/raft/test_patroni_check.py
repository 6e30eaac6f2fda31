"""Tests for a Regnal node that meets Patroni's Raft nodes or their files."""

import shutil
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pysyncobj import SyncObj, SyncObjConf, replicated

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSUnavailable
from tests.bridges.dcs.raft.nodes import SharedNode, make_settings
from tests.bridges.dcs.raft.test_outages import deadline_in, open_dcs_on
from tests.servers.ports import free_port
from tests.waiting import wait_for


class PatroniRaftMap(SyncObj):  # same method names, and so method IDs, as Patroni's
    @replicated
    def _delete(self, key: str, recursive: bool = False) -> None: ...

    @replicated
    def _expire(self, key: str, value: dict[str, Any]) -> None: ...

    @replicated
    def _set(self, key: str, value: dict[str, Any], **conditions: Any) -> None: ...


@pytest.fixture
def addresses() -> tuple[str, ...]:
    return tuple(f"127.0.0.1:{free_port()}" for _ in range(3))


@pytest.fixture
def others(
    addresses: tuple[str, ...], tmp_path: Path
) -> Iterator[list[PatroniRaftMap]]:
    """Two of three Patroni-style nodes, which form a majority without the third."""
    nodes = []
    for address in addresses[:2]:
        partners = [each for each in addresses if each != address]
        file = str(tmp_path / f"{address}.journal")
        options = SyncObjConf(autoTick=False, journalFile=file, connectionRetryTime=0.1)
        nodes.append(PatroniRaftMap(address, partners, options))
    stopped = threading.Event()

    def tick() -> None:
        while not stopped.is_set():
            for node in nodes:
                node.doTick(0.01)

    thread = threading.Thread(target=tick)
    thread.start()
    wait_for("their leader", lambda: any(node._isLeader() for node in nodes))
    for node in nodes:
        node._set("/service/demo/leader", {"value": "a", "updated": time.time()})
    wait_for("the key", lambda: all(node.raftLastApplied > 3 for node in nodes))
    yield nodes
    stopped.set()
    thread.join()
    for node in nodes:
        node.destroy()


def is_rejected(address: str, partners: tuple[str, ...], folder: Path) -> bool:
    node = SharedNode(make_settings(folder, address, partners), boottime)
    try:
        with pytest.raises(DCSUnavailable, match="belong to Patroni's Raft"):
            open_dcs_on(node, "ours").read(deadline_in(3.0))
    finally:
        node.shut_down()
    return True


@pytest.mark.slow
def test_node_does_not_join_a_patroni_raft_cluster(
    others: list[PatroniRaftMap], addresses: tuple[str, ...], tmp_path: Path
) -> None:
    """DCS-RAFT-08: the node rejects both Patroni's nodes and their files."""
    terms = [node.raftCurrentTerm for node in others]
    folder = tmp_path / "ours"
    folder.mkdir()
    assert is_rejected(addresses[2], addresses, folder)

    alone = f"127.0.0.1:{free_port()}"
    shutil.copy(tmp_path / f"{addresses[0]}.journal", folder / f"{alone}.journal")
    assert is_rejected(alone, (), folder)
    assert [node.raftCurrentTerm for node in others] == terms
