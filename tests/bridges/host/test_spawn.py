"""`start_session` starts a program exactly as `subprocess.Popen` does."""

import mmap
import os
import resource
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from regnal.bridges.host.spawn import start_session

PIPES = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
POPEN = partial(subprocess.Popen, start_new_session=True)


@pytest.fixture(params=[start_session, POPEN], ids=["start_session", "Popen"])
def run(request, tmp_path):
    def run(*argv, cwd=tmp_path, env=os.environ, text=b""):
        with request.param(argv, cwd=cwd, env=env, **PIPES) as process:
            output = process.communicate(text)
        return subprocess.CompletedProcess(argv, process.returncode, *output)

    return run


def write_program(path, text, mode=0o755):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


def test_streams_arguments_and_exit_status(run):
    script = 'cat; printf "%s|" "$@" >&2; exit 3'
    result = run("sh", "-c", script, "sh", "a b", "", "ä\udcff", text=b"input")
    assert (result.returncode, result.stdout) == (3, b"input")
    assert result.stderr == b"a b||\xc3\xa4\xff|"


def test_only_the_given_environment_is_passed(run):
    assert run("/usr/bin/env", env={"A": "b=c"}).stdout == b"A=b=c\n"


def test_the_program_leads_a_new_session(run):
    pid, _, _, _, group, session, *_ = run("cat", "/proc/self/stat").stdout.split()
    assert pid == group == session


def test_inheritable_descriptors_are_closed(run):
    with Path(os.devnull).open() as file:
        os.set_inheritable(file.fileno(), True)
        assert run("test", "-e", f"/proc/self/fd/{file.fileno()}").returncode == 1


def test_signals_that_python_ignores_are_restored(run):
    assert run("sh", "-c", "kill -PIPE $$").returncode == -signal.SIGPIPE


def test_a_relative_path_starts_at_the_working_directory(run, tmp_path):
    write_program(tmp_path / "bin" / "tool", "#!/bin/sh\npwd")
    assert run("bin/tool").stdout.decode().strip() == str(tmp_path)


def test_the_path_of_the_given_environment_is_searched(run, tmp_path):
    write_program(tmp_path / "a" / "tool", "#!/bin/sh\necho a", mode=0o644)
    write_program(tmp_path / "b" / "tool", "#!/bin/sh\necho b")
    assert run("tool", env={"PATH": "missing:a:b"}).stdout == b"b\n"
    with pytest.raises(PermissionError):
        run("tool", env={"PATH": "missing:a:missing"})


def test_a_failed_start_raises_and_leaves_no_descriptor(run, tmp_path):
    write_program(tmp_path / "script", "echo no interpreter line")
    before = set(Path("/proc/self/fd").iterdir())
    with pytest.raises(FileNotFoundError):
        run("no-such-program")
    with pytest.raises(FileNotFoundError):
        run("true", cwd=tmp_path / "missing")
    with pytest.raises(OSError, match="Exec format error"):
        run("./script")
    with pytest.raises(ValueError, match="null byte"):
        run("echo", "a\0b")
    with pytest.raises(ValueError, match="variable name"):
        run("true", env={"A=B": "c"})
    assert set(Path("/proc/self/fd").iterdir()) <= before


def test_a_daemon_with_closed_standard_streams_gets_the_output():
    program = """
import os, subprocess, sys
from regnal.bridges.host.spawn import start_session
os.closerange(0, 3)
process = start_session(["sh", "-c", "cat; echo a; echo b >&2"], cwd="/", env=os.environ,
    stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
os._exit(process.communicate() != (b"a\\n", b"b\\n"))
"""
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0


def test_the_address_space_is_not_copied(tmp_path, monkeypatch):
    """After fork(), the first write to each page would cause a fault."""
    if sys.version_info < (3, 11, 7):
        monkeypatch.setattr(subprocess, "_USE_VFORK", False)
    pages = 1000
    with mmap.mmap(-1, pages * mmap.PAGESIZE, mmap.MAP_PRIVATE) as memory:
        memory.madvise(mmap.MADV_NOHUGEPAGE)
        memory[:: mmap.PAGESIZE] = b"a" * pages
        start_session(["true"], cwd=tmp_path, env=os.environ, **PIPES).communicate()
        before = resource.getrusage(resource.RUSAGE_THREAD).ru_minflt
        memory[:: mmap.PAGESIZE] = b"b" * pages
        assert resource.getrusage(resource.RUSAGE_THREAD).ru_minflt - before < pages
