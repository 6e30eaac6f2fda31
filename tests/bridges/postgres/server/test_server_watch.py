"""Tests for the observer's monitoring of the local PostgreSQL server (OBS-02)."""

import os
import signal
import subprocess
import time
from collections.abc import Iterator

import pytest

from regnal.bridges.observer import server_watch
from regnal.bridges.observer.server_watch import ServerWatch
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.messages.observer import ServerStopping
from regnal.messages.postgres import (
    BackendCrashSurvived,
    PostgresObserved,
    PostgresStopped,
)
from tests.bridges.postgres.recorder import (
    STOP_FAST,
    MemberHarness,
    RecordedMessage,
    RecordingEmitter,
)
from tests.bridges.postgres.servers import BIN_DIR, sql
from tests.waiting import wait_for

pytestmark = pytest.mark.server


@pytest.fixture
def seen(primary: MemberHarness) -> Iterator[RecordingEmitter]:
    recorder = RecordingEmitter()
    watch = ServerWatch(primary.options, recorder, time.monotonic)
    watch.start()
    yield recorder
    watch.stop()


def process_state(entry: RecordedMessage) -> str:
    assert isinstance(entry.message, PostgresObserved)
    return entry.message.status.process


def test_backend_crash_is_detected_even_if_recovery_is_fast(
    primary: MemberHarness, seen: RecordingEmitter
) -> None:
    """PostgreSQL terminates all sessions and recovers, which takes only a short time."""
    first, _ = seen.wait_for(
        PostgresObserved, lambda entry: process_state(entry) == "accepting", "server"
    )
    before = len(seen.emitted)
    query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
    os.kill(int(sql(primary.options, query)[0][0]), signal.SIGKILL)
    seen.wait_for(BackendCrashSurvived, lambda _: True, "crash", before)
    again, _ = seen.wait_for(
        PostgresObserved,
        lambda entry: process_state(entry) == "accepting",
        "return",
        before,
    )
    assert again.status.postmaster_pid == first.status.postmaster_pid


@pytest.mark.slow
def test_a_single_user_backend_is_not_watched(
    primary: MemberHarness, request: pytest.FixtureRequest
) -> None:
    """Otherwise, the end of Patroni's crash recovery is recorded as another exit."""
    data_dir = primary.options.data_dir
    primary.do(STOP_FAST, PostgresStopped)
    argv = [str(BIN_DIR / "postgres"), "--single", "-D", str(data_dir), "template1"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE):
        wait_for("the backend", lambda: find_postmaster(data_dir))
        seen: RecordingEmitter = request.getfixturevalue("seen")
        first, _ = seen.wait_for(PostgresObserved, lambda _: True, "a status")
    assert first.status.postmaster_pid is None


def test_an_internal_error_does_not_keep_the_last_good_status(seen, monkeypatch):
    def wait_until(state):
        seen.wait_for(
            PostgresObserved, lambda one: process_state(one) == state, state, before
        )

    before = 0
    wait_until("accepting")
    monkeypatch.setattr(server_watch, "parse_status_result", lambda *_: 1 / 0)
    wait_until("unresponsive")
    before = len(seen.emitted)
    monkeypatch.undo()
    wait_until("accepting")


def test_smart_shutdown_is_reported_although_the_session_still_works(primary, seen):
    first, _ = seen.wait_for(
        PostgresObserved, lambda entry: process_state(entry) == "accepting", "server"
    )
    os.kill(first.status.postmaster_pid, signal.SIGTERM)
    stopping, _ = seen.wait_for(ServerStopping, lambda _: True, "the shutdown")
    assert stopping.is_smart
