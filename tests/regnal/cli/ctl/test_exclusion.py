"""`roll` and `restore` exclude each other, even if both start at the same time."""

import json
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

import click
import pytest

from regnal.cli.ctl.dcs_client import ClusterDCSClient
from regnal.cli.ctl.restore.state import read_record, write_record
from regnal.cli.ctl.session import ClusterHandle
from regnal.runtime.options import DCSOptions
from tests.regnal.cli.ctl.restore.test_plan import FIRST
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.memory_dcs import MemoryDCS

STARTED = replace(FIRST, step="stopping")
ROLL = {"action": "restart", "began": "today", "by": "alice", "done": []}


def cluster_of(dcs: MemoryDCS) -> ClusterHandle:
    options = DCSOptions(section="etcd3", options={}, scope="demo", namespace="")
    return ClusterHandle("demo", ClusterDCSClient(options, lambda _: dcs))


def dcs_with_concurrent_writer(
    config: dict[str, Any], monkeypatch: pytest.MonkeyPatch, *, racing: bool
) -> MemoryDCS:
    """If `racing`, a concurrent process writes `config` between the read and the write."""
    dcs = dcs_with({"n1": None}, config={} if racing else config)
    write = dcs.write_config

    def write_after_concurrent_write(*arguments: Any) -> Any:
        monkeypatch.setattr(dcs, "write_config", write)
        dcs.put("config", json.dumps(config))
        return write(*arguments)

    if racing:
        monkeypatch.setattr(dcs, "write_config", write_after_concurrent_write)
    return dcs


@pytest.mark.parametrize("racing", [False, True])
def test_restore_does_not_start_during_a_roll(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, racing: bool
) -> None:
    dcs = dcs_with_concurrent_writer({"roll": ROLL}, monkeypatch, racing=racing)
    with pytest.raises(click.ClickException, match="roll --abandon"):
        write_record(cluster_of(dcs), STARTED, None)
    assert read_record(dcs.read(0.0, consistent=True)) is None

    assert Ctl(tmp_path, dcs)("roll", "--abandon").exit_code == 0
    write_record(cluster_of(dcs), STARTED, None)
    assert read_record(dcs.read(0.0, consistent=True)) == STARTED


@pytest.mark.parametrize("racing", [False, True])
def test_roll_does_not_start_during_a_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, racing: bool
) -> None:
    dcs = dcs_with_concurrent_writer(
        {"restore": asdict(STARTED)}, monkeypatch, racing=racing
    )
    ctl = Ctl(tmp_path, dcs)
    result = ctl("roll", "--force", "--", "touch", f"{tmp_path}/ran")
    assert result.exit_code == 1
    assert f"regnalctl --config-file {ctl.file} restore --undo" in result.output
    assert not (tmp_path / "ran").exists()
    assert "roll" not in json.loads(dcs.value("config") or "")


def test_restore_in_progress_can_finish_despite_a_roll_record() -> None:
    """Earlier releases could write both records."""
    config = {"roll": ROLL, "restore": asdict(STARTED)}
    cluster = cluster_of(dcs_with({"n1": None}, config=config))
    looking = replace(STARTED, step="looking")
    write_record(cluster, looking, STARTED)
    write_record(cluster, FIRST, looking)
    assert read_record(cluster.read()) == FIRST
