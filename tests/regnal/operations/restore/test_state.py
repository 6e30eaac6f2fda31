"""A restore is recorded in the DCS, and only one process can continue it (BACK-14)."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from regnal.actors.shared.pitr import parse_restore
from regnal.messages.restore import RETAINED_RESTORES, RestoreRecord
from regnal.operations.dcs_client import ClusterDCSClient
from regnal.operations.errors import CommandError
from regnal.operations.restore.state import read_record, write_record
from regnal.operations.session import ClusterHandle
from regnal.runtime.client_options import DCSOptions
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.operations.restore.test_plan import FIRST, SECOND
from tests.servers.memory_dcs import MemoryDCS

STARTED = replace(SECOND, step="stopping", timeline=0, reached=None)


@pytest.fixture
def dcs() -> MemoryDCS:
    return dcs_with({"n1": None})


@pytest.fixture
def cluster(dcs: MemoryDCS) -> ClusterHandle:
    options = DCSOptions(section="etcd3", options={}, scope="demo", namespace="")
    return ClusterHandle("demo", ClusterDCSClient(options, lambda _: dcs))


def test_members_read_the_record_written_by_the_command(cluster: ClusterHandle) -> None:
    write_record(cluster, STARTED, None)
    restore = parse_restore(cluster.read().config)
    assert restore is not None
    assert (restore.host, restore.is_accepted) == ("pg1", False)
    write_record(cluster, SECOND, STARTED)
    assert parse_restore(cluster.read().config) == SECOND
    assert read_record(cluster.read()) == SECOND
    write_record(cluster, None, SECOND)
    assert read_record(cluster.read()) is None


def test_record_changed_by_another_process_is_not_overwritten(
    cluster: ClusterHandle,
) -> None:
    write_record(cluster, STARTED, None)
    write_record(cluster, replace(STARTED, host="pg2"), STARTED)
    with pytest.raises(CommandError, match="Another process"):
        write_record(cluster, replace(STARTED, step="looking"), STARTED)
    found = read_record(cluster.read())
    assert found is not None
    assert found.host == "pg2"


def test_writing_the_record_preserves_the_configuration(
    cluster: ClusterHandle, dcs: MemoryDCS
) -> None:
    before = json.loads(dcs.value("config") or "")
    write_record(cluster, STARTED, None)
    after = json.loads(dcs.value("config") or "")
    assert after.pop("restore")["previous"]["timeline"] == FIRST.timeline
    assert after == before


def test_number_of_recorded_restores_is_limited(cluster: ClusterHandle) -> None:
    """Truncating the list of earlier restores does not disturb the next restore's
    steps.
    """
    record: RestoreRecord | None = None
    for number in range(1, 2 * RETAINED_RESTORES):
        started = replace(STARTED, timeline=number, previous=record)
        write_record(cluster, started, record)
        record = replace(started, step="accepted")
        write_record(cluster, record, started)
    found = read_record(cluster.read())
    assert found is not None
    assert len(found.accepted) == RETAINED_RESTORES


@pytest.mark.parametrize("value", [7, "x", {}, {"host": "pg1"}, [1]])
def test_malformed_record_is_ignored(dcs: MemoryDCS, value: object) -> None:
    dcs.put("config", json.dumps({"restore": value}))
    assert read_record(dcs.read(0.0, consistent=True)) is None


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ([], "Give one of --to MOMENT"),
        (["--to", "now", "--accept"], "Give one of --to MOMENT"),
        (["--to", "xid:x"], "'x' is not a valid transaction ID"),
        (["--to", "yesterday or so"], "not a complete recovery target"),
        (["--accept"], "postgresql.data_dir is missing"),
    ],
)
def test_invalid_arguments_are_rejected(
    tmp_path: Path, dcs: MemoryDCS, arguments: list[str], reason: str
) -> None:
    result = Ctl(tmp_path, dcs)("restore", *arguments)
    assert result.exit_code != 0
    assert reason in result.output


@pytest.mark.parametrize(
    "value", [{}, {"step": 1, "host": [], "timeline": "x", "previous": "y"}]
)
def test_malformed_record_stops_the_daemons(value: object) -> None:
    restore = parse_restore(json.dumps({"restore": value}))
    assert restore is not None
    assert (restore.is_accepted, restore.host, restore.timeline) == (False, None, 0)
