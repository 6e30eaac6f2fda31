"""Tests for the guard with a real PostgreSQL server: client errors and leftover
processes.
"""

import contextlib
from collections.abc import Iterator

import psutil
import psycopg2
import pytest

from regnal.bridges.guard.bridge import GuardBridge
from regnal.journal.hlc import boot_clock
from regnal.messages.fencing import ArmGuard, DisarmGuard
from regnal.messages.postgres import PostgresStarted
from tests.bridges.guard.fake_postgres import EmittedMessages, command_envelope
from tests.bridges.postgres.recorder import START_PRIMARY, MemberHarness
from tests.bridges.postgres.servers import connect
from tests.waiting import wait_for

pytestmark = pytest.mark.server

LEASE = 20.0
"""The lease in seconds. The guard needs half a second, but the machine may be busy."""


@pytest.fixture
def guard(primary: MemberHarness) -> Iterator[GuardBridge]:
    data = primary.options.data_dir
    bridge = GuardBridge(
        data, data.parent / "guard.jsonl", EmittedMessages(), boot_clock
    )
    bridge.start()
    yield bridge
    bridge.perform(command_envelope(DisarmGuard()))
    bridge.stop()


@pytest.mark.slow_cases
@pytest.mark.parametrize("stopped", [False, True], ids=["running", "stopped"])
def test_fencing_kills_all_processes_and_postgres_can_start_again(
    primary: MemberHarness, guard: GuardBridge, stopped: bool
) -> None:
    """Invariant 2: busy backends are killed, and so are suspended ones (SIGSTOP), which
    a PostgreSQL shutdown cannot terminate.
    """
    busy = connect(primary.options)
    with contextlib.closing(busy):
        pid = int((primary.options.data_dir / "postmaster.pid").read_text().split()[0])
        postmaster = psutil.Process(pid)
        processes = [postmaster, *postmaster.children(recursive=True)]
        for one in processes if stopped else ():
            one.suspend()
        started_at = boot_clock()
        guard.perform(
            command_envelope(
                ArmGuard(
                    deadline=started_at + 0.1,
                    lease_until=started_at + LEASE,
                    postmaster_pid=pid,
                )
            )
        )
        wait_for("all processes to exit", lambda: not any(map(is_alive, processes)))
        assert boot_clock() - started_at < LEASE, (
            "fencing must finish before the lease expires"
        )
        with pytest.raises(psycopg2.Error):
            busy.cursor().execute("SELECT 1")
    guard.perform(command_envelope(DisarmGuard()))
    assert primary.do(START_PRIMARY, PostgresStarted).role == "primary"


def is_alive(process: psutil.Process) -> bool:
    """Return True if the process exists and is not a zombie."""
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False
