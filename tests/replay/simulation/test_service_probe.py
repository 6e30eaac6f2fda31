"""The record of the service that a simulated primary keeps."""

import pytest

from regnal.actors.registry import ACTORS
from regnal.messages.base import MemberName, Message
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.world import SimulatedCluster

pytestmark = pytest.mark.heavy


def record_of(fault: str) -> list[str]:
    """Return what the first primary records from the start of the fault."""
    schedule = (parse_fault(f"30.25 {fault}"),)
    cluster = SimulatedCluster(
        ("a", "b", "c"), ACTORS, schedule=schedule, synchronous_mode="on"
    )
    cluster.start()
    cluster.start_traffic()
    cluster.run(30)
    (primary,), record = cluster.primaries, []

    def note(name: MemberName, message: Message) -> None:
        if name == primary and isinstance(message, ServiceChanged):
            record.append(message.obstacle or message.state)
        elif name == primary and isinstance(message, ConfirmationChanged):
            record.append(f"standby {message.state}")

    cluster.injector.on_message = note  # type: ignore[method-assign]
    cluster.run(12)
    return record


@pytest.mark.parametrize(
    ("fault", "states"),
    [
        ("heavy_load 5 10", []),
        ("kill_postgres @primary", ["absent", "serving"]),
        ("restart_postgres @primary", ["absent", "serving"]),
        ("switchover -", ["absent"]),
        ("freeze_postgres @primary 6", ["hang", "serving"]),
        ("freeze_daemon @primary 5", ["no_response", "serving"]),
        ("cut_from_peers @primary 3", ["standbys", "serving"]),
        ("cut_replication @primary 3", ["standbys", "serving"]),
        ("refuse_clients @primary 3", ["server_files", "serving"]),
        ("unreadable_data @primary 5", ["data_directory", "absent"]),
        ("full_connections @primary 3", ["connection_limit", "serving"]),
    ],
)
def test_primary_records_what_its_clients_experience(
    fault: str, states: list[str]
) -> None:
    record = [one for one in record_of(fault) if not one.startswith("standby ")]
    assert [one for one in record if one in states or not states] == states


def test_primary_records_a_standby_whose_link_is_cut() -> None:
    record = record_of("cut_pair @primary,@last 3")
    standby = [one for one in record if one.startswith("standby ")]
    assert standby == ["standby silent", "standby confirming"]
