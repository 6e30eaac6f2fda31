"""Tests for running programs: environment, output, cancellation and timeouts."""

import logging
import os
import signal
import sys
import threading
from pathlib import Path

import pytest

from regnal.bridges.postgres.errors import Cancelled, MissingBinary, ProgramTimeout
from regnal.bridges.postgres.process.output_log import MAX_LINES, OutputLog
from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.process.run import (
    OUTPUT_LIMIT,
    CancelToken,
    ProgramResult,
    clean_environment,
    find_binary,
    run_program,
)
from tests.bridges.postgres.servers import options_for
from tests.waiting import FOREVER, assert_not_blocked, wait_for


def run_shell(script: str, timeout: float | None = 30.0) -> ProgramResult:
    with CancelToken() as cancel:
        return run_program(["/bin/sh", "-c", script], cancel=cancel, timeout=timeout)


def test_both_streams_and_the_exit_status_are_returned() -> None:
    result = run_shell("echo out; echo err >&2; exit 3")

    assert result == ProgramResult(3, "out\n", "err\n")


def test_termination_by_a_signal_gives_a_negative_status() -> None:
    assert run_shell("kill -TERM $$").exit_status == -signal.SIGTERM


def test_only_the_end_of_a_long_output_is_kept() -> None:
    result = run_shell(f"yes 0123456 | head -c {OUTPUT_LIMIT + 1000}; echo end")

    assert len(result.stdout) == OUTPUT_LIMIT
    assert result.stdout.endswith("end\n")


def test_secrets_and_the_service_manager_are_not_in_the_environment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATRONI_SUPERUSER_PASSWORD", "secret")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setenv("NOTIFY_SOCKET", "/run/notify")
    monkeypatch.setenv("LC_ALL", "C.UTF-8")

    names = clean_environment().keys()

    assert "LC_ALL" in names
    assert "PATH" in names
    assert not {"NOTIFY_SOCKET", "KUBERNETES_SERVICE_HOST"} & names
    assert not any(name.startswith("PATRONI_") for name in names)


def test_regnal_programs_are_appended_to_the_path(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A configuration may call `regnal barman ...`, and a service has a short PATH."""
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    bin_dir = Path(sys.executable).parent

    assert clean_environment()["PATH"] == f"/usr/bin:/bin:{bin_dir}"
    assert run_shell("command -v regnal").stdout.strip() == str(bin_dir / "regnal")


def has_exited(pid: int) -> bool:
    """Return True if the process is gone or is a zombie."""
    process = inspect_process(pid)
    return process is None or process.is_zombie


def test_cancelling_kills_the_program_and_its_children_at_once(tmp_path: Path) -> None:
    pids = tmp_path / "pids"
    with CancelToken() as cancel:
        started = threading.Event()

        def cancel_when_started() -> None:
            started.wait()
            cancel.cancel("now")

        timer = threading.Thread(target=cancel_when_started)
        timer.start()
        with assert_not_blocked("the program"), pytest.raises(Cancelled, match="now"):
            run_program(
                [
                    "/bin/sh",
                    "-c",
                    f"sleep {FOREVER} & echo $! $$ > {pids}; echo up; wait",
                ],
                cancel=cancel,
                timeout=None,
                on_output=lambda _: started.set(),
            )
        timer.join()

    for pid in map(int, pids.read_text().split()):
        wait_for("the killed process to exit", lambda pid=pid: has_exited(pid))


@pytest.mark.parametrize("end", ["kill -KILL $$", "exit 137"])
def test_children_of_a_failed_program_are_killed_on_request(end):
    argv = ["sh", "-c", f"sleep {FOREVER} & echo $!; {end}"]
    with CancelToken() as cancel:
        result = run_program(
            argv, cancel=cancel, timeout=None, kill_group_on_failure=True
        )
    wait_for(
        "the end of the child", lambda: inspect_process(int(result.stdout)) is None
    )


def test_program_is_not_started_after_cancellation(tmp_path: Path) -> None:
    with CancelToken() as cancel:
        cancel.cancel("before")
        with pytest.raises(Cancelled, match="before"):
            run_program(["touch", tmp_path / "it"], cancel=cancel, timeout=None)

    assert not (tmp_path / "it").exists()


def test_a_program_that_takes_too_long_is_killed() -> None:
    with pytest.raises(ProgramTimeout, match="sh did not finish within"):
        run_shell("echo still here; sleep 600", timeout=0.1)


def test_child_holding_the_pipe_open_does_not_block() -> None:
    child = int(run_shell(f"sleep {FOREVER} & echo $!").stdout)

    assert not has_exited(child)
    os.kill(child, signal.SIGKILL)


def test_output_lines_and_progress_updates_are_streamed() -> None:
    lines: list[str] = []
    with CancelToken() as cancel:
        run_program(
            ["/bin/sh", "-c", r"printf '10%%\r20%%\r'; echo done"],
            cancel=cancel,
            timeout=30.0,
            on_output=lines.append,
        )

    assert lines == ["10%", "20%", "done"]


def test_what_a_script_prints_is_in_the_log_while_it_runs(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """P-LOG-07: this includes a last line without a newline."""
    caplog.set_level(logging.INFO)
    os.mkfifo(tmp_path / "go")

    def release() -> None:
        wait_for("its line", lambda: "restore: 1 of 2" in caplog.messages)
        (tmp_path / "go").write_text("on")

    other = threading.Thread(target=release)
    other.start()
    with CancelToken() as cancel:
        run_program(
            ["/bin/sh", "-c", "echo 1 of 2 >&2; cat go; printf ' with 2'"],
            cancel=cancel,
            timeout=None,
            cwd=tmp_path,
            on_output=OutputLog("restore").read,
        )
    other.join()
    assert caplog.messages == ["restore: 1 of 2", "restore: on with 2"]


def test_a_script_that_names_each_file_does_not_fill_the_log(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    log = OutputLog("restore")
    for number in range(2 * MAX_LINES):
        log.read(f"base/1/{number}")
    assert len(caplog.messages) == MAX_LINES + 1


def test_a_missing_binary_names_the_option_to_set(tmp_path: Path) -> None:
    options = options_for(tmp_path, bin_dir=tmp_path)

    with pytest.raises(MissingBinary, match=r"postgresql\.bin_dir"):
        find_binary(options, "pg_ctl")


def test_a_binary_may_have_another_name(tmp_path: Path) -> None:
    own = tmp_path / "pg_ctl.real"
    own.write_text("#!/bin/sh\n")
    own.chmod(0o755)
    options = options_for(
        tmp_path, bin_dir=tmp_path, bin_names={"pg_ctl": "pg_ctl.real"}
    )

    assert find_binary(options, "pg_ctl") == own


def test_programs_run_if_the_working_directory_was_removed(tmp_path: Path) -> None:
    before = Path.cwd()
    gone = tmp_path / "gone"
    gone.mkdir()
    os.chdir(gone)
    gone.rmdir()
    try:
        assert run_shell("pwd").stdout == "/\n"
    finally:
        os.chdir(before)


def test_programs_run_if_the_working_directory_is_inaccessible(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """PG-28: an example is root's home directory under `runuser -u postgres`.

    The test patches `os.access` because root can enter any directory.
    """
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert run_shell("pwd").stdout == "/\n"


def test_cancellation_wakes_a_waiting_thread() -> None:
    with CancelToken() as cancel:
        timer = threading.Timer(0.05, lambda: cancel.cancel("woken"))
        timer.start()
        with pytest.raises(Cancelled, match="woken"):
            cancel.wait(FOREVER)
        timer.join()
