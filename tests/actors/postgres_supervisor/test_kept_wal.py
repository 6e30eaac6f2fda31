"""Every automatic rewind or rebuild asks for a copy of the diverged WAL first (RWD-23)."""

import pytest

from regnal.messages.diverged_wal import DivergedWal
from regnal.messages.operations import IntentFailed
from regnal.messages.postgres import (
    CheckClone,
    DivergenceChecked,
    OperationFailed,
    PostgresObserved,
    RewindPostgres,
)
from regnal.messages.reasons import because
from tests.actors.builders import cluster_observed
from tests.actors.election.test_upgrade import UPGRADED, config_of
from tests.actors.operator_model import FakeServer
from tests.actors.postgres_supervisor.test_postgres_supervisor import (
    COMPARE,
    REBUILD,
    STOPPED,
    STOPPED_STANDBY,
    machine,
    only_command,
)

WAL = DivergedWal(timeline=1, fork=1000, end=2000)
NO_ROOM = because("NO_ROOM_FOR_WAL", directory="/data.unarchived", needed=16)


def diverged(**settings: bool) -> FakeServer:
    server = machine(STOPPED, **settings)
    server.receive(COMPARE)
    server.queue.clear()
    server.receive(
        DivergenceChecked(
            verdict="diverged",
            local_timeline=1,
            local_lsn=2000,
            upstream_timeline=2,
            switch_lsn=1000,
            diverged_wal=WAL,
        )
    )
    return server


def kept_by_next_command(server: FakeServer) -> DivergedWal | None:
    command = only_command(server)
    assert isinstance(command, RewindPostgres | CheckClone)
    return command.diverged_wal


@pytest.mark.parametrize("use_pg_rewind", [True, False])
def test_member_keeps_its_data_and_says_why_if_there_is_no_room(
    use_pg_rewind: bool,
) -> None:
    server = diverged(
        use_pg_rewind=use_pg_rewind,
        remove_data_directory_on_rewind_failure=True,
        remove_data_directory_on_diverged_timelines=True,
    )
    assert kept_by_next_command(server) == WAL

    server.receive(OperationFailed(command=server.queue.pop().kind, reason=NO_ROOM))

    assert server.queue == []
    (failed,) = server.harness.of(IntentFailed)
    assert str(NO_ROOM) in str(failed.reason)


@pytest.mark.parametrize(
    ("code", "kept"),
    [("REWIND_IMPOSSIBLE", WAL), ("REWIND_BROKE_DIRECTORY", None)],
)
def test_rebuild_after_a_failed_rewind_keeps_the_wal_unless_it_was_overwritten(
    code: str, kept: DivergedWal | None
) -> None:
    server = diverged(use_pg_rewind=True, remove_data_directory_on_rewind_failure=True)
    reason = because(code, error="", directory="/data")

    server.receive(OperationFailed(command=server.queue.pop().kind, reason=reason))

    assert kept_by_next_command(server) == kept
    assert not only_command(server).is_requested


def test_requested_reinitialization_needs_no_room() -> None:
    server = diverged(use_pg_rewind=False)

    server.receive(REBUILD)

    assert kept_by_next_command(server) is None
    assert only_command(server).is_requested


@pytest.mark.parametrize("was_primary", [True, False])
def test_former_primary_that_missed_an_upgrade_keeps_its_wal(was_primary: bool) -> None:
    server = machine(STOPPED if was_primary else STOPPED_STANDBY)
    old = server.status().model_copy(update={"system_identifier": UPGRADED.old_system})
    server.receive(PostgresObserved(status=old))
    server.receive(
        cluster_observed("pg1", "pg2", leader="pg2", config=config_of(UPGRADED))
    )
    reason = because("UPGRADE_OBSOLETE_DATA", local=15, version=18)

    server.receive(REBUILD.model_copy(update={"reason": reason, "request": None}))

    assert (kept_by_next_command(server) is not None) == was_primary
