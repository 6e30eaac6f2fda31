"""Killing the children of a dead postmaster."""

import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from regnal.bridges.postgres.process.processes import inspect_process
from regnal.bridges.postgres.server import postmaster
from tests.waiting import TIMEOUT


def test_only_a_start_waits_for_a_killed_child_to_free_its_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The child loses its title when it is killed, but exits only when its input is closed."""
    (tmp_path / "postmaster.pid").touch()
    with (
        ThreadPoolExecutor() as pool,
        subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE) as child,
    ):
        titled = [inspect_process(child.pid)]
        monkeypatch.setattr(postmaster, "find_orphans", lambda _: tuple(titled))
        monkeypatch.setattr(postmaster, "kill", titled.remove)

        with postmaster.killing_orphans(tmp_path, TIMEOUT) as are_killed:
            assert are_killed
            assert not titled
            before_start = pool.submit(postmaster.kill_orphans, tmp_path)
            assert wait([before_start], timeout=0.05).not_done
            assert child.stdin is not None
            child.stdin.close()

        assert child.poll() is not None
        assert before_start.result(TIMEOUT)
