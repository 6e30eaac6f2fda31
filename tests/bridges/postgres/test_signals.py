"""A process is signaled only if there is evidence that it is the intended one."""

import errno
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from regnal.bridges.postgres.lifecycle.apply_config import wake_startup_process
from regnal.bridges.postgres.process import processes
from regnal.bridges.postgres.process.processes import (
    inspect_process,
    is_exiting_or_gone,
    kill,
)
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.replication.checkpointer import has_checkpointer_reloaded
from regnal.bridges.postgres.server.postmaster import find_orphans, kill_orphans
from regnal.messages.frozen import replace
from regnal.messages.postgres import (
    OperationFailed,
    PostgresPromoted,
    PromotePostgres,
    StopPostgres,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.replication.test_promotion import is_closed
from tests.bridges.postgres.servers import suspended
from tests.waiting import TIMEOUT


@pytest.fixture
def bystander(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """An unrelated process, which the first signal that it receives terminates."""
    with subprocess.Popen(["sleep", "600"], cwd=tmp_path) as process:
        yield process
        process.kill()


def assert_not_signaled(process: subprocess.Popen[bytes]) -> None:
    """SIGALRM is a signal that neither the daemon sends nor `nohup` or `perf` ignores."""
    process.send_signal(signal.SIGALRM)
    assert process.wait(TIMEOUT) == -signal.SIGALRM


def test_a_reused_pid_is_not_signaled(bystander: subprocess.Popen[bytes]) -> None:
    process = inspect_process(bystander.pid)
    assert process is not None
    kill(replace(process, started_ticks=process.started_ticks - 1))
    assert_not_signaled(bystander)


def test_a_pid_from_a_query_is_not_signaled_unless_it_is_a_server_process(
    bystander: subprocess.Popen[bytes],
) -> None:
    wake_startup_process(Mock(query=Mock(return_value=[(bystander.pid,)])))
    session = Mock(query=Mock(return_value=[(bystander.pid, "CheckpointerMain")]))
    with CancelToken() as cancel:
        assert not has_checkpointer_reloaded(session, cancel)
    assert_not_signaled(bystander)


def test_a_process_that_could_not_be_inspected_is_not_taken_for_dead(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its children would be killed as orphans, or the lease released while it runs."""
    exhausted = Mock(side_effect=OSError(errno.EMFILE, "Too many open files"))
    monkeypatch.setattr(processes, "read_kernel_file", exhausted)
    for inspect in (inspect_process, is_exiting_or_gone):
        with pytest.raises(OSError, match="Too many open files"):
            inspect(os.getpid())


@pytest.mark.server
def test_only_children_of_a_dead_postmaster_are_killed_as_orphans(
    primary: MemberHarness,
) -> None:
    data_dir = primary.options.data_dir
    with (
        subprocess.Popen(["sleep", "600"], cwd=data_dir) as visitor,
        closing(primary.open_transaction("SELECT 1")) as session,
    ):
        try:
            assert find_orphans(data_dir) == ()
            assert kill_orphans(data_dir)
            assert not is_closed(session)
        finally:
            assert_not_signaled(visitor)


@pytest.mark.server
def test_a_slow_stop_kills_nothing_unless_a_time_limit_says_so(
    primary: MemberHarness,
) -> None:
    stop = StopPostgres(mode="fast", checkpoint_first=False, timeout=0.5)
    with closing(primary.open_transaction("SELECT 1")) as session:
        backend = session.info.backend_pid
        with suspended(backend):
            assert primary.do(stop, OperationFailed).reason.code == "STOP_TIMEOUT"
            assert not is_exiting_or_gone(backend)


@pytest.mark.server
def test_a_promotion_terminates_no_session_that_does_not_block_replay(
    pair: tuple[MemberHarness, MemberHarness],
) -> None:
    _, standby = pair
    with closing(standby.open_transaction("SELECT count(*) FROM pg_class")) as session:
        standby.do(PromotePostgres(timeout=30.0), PostgresPromoted)
        assert not is_closed(session)
