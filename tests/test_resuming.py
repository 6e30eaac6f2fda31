"""`--resume` and `make test-release` repeat only what has not passed."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.examples import slow_after

pytestmark = pytest.mark.heavy

ROOT = Path(__file__).parents[1]

TESTS = """
from pathlib import Path

def test_first():
    with open("ran", "a") as ran:
        ran.write(__name__ + " ")

def test_second():
    assert not Path(__name__ + ".broken").exists()
"""


@pytest.mark.parametrize("workers", slow_after([0, 1], 1))
def test_only_files_that_did_not_pass_run_again(tmp_path: Path, workers: int) -> None:
    shutil.copy(ROOT / "tests" / "resuming.py", tmp_path / "conftest.py")
    for name in ("test_a", "test_b"):
        (tmp_path / f"{name}.py").write_text(TESTS)

    def run() -> tuple[int, list[str]]:
        (tmp_path / "ran").write_text("")
        arguments = ("-p", "xdist.plugin", f"-n{workers}", "--resume=passed")
        finished = subprocess.run(
            [sys.executable, "-m", "pytest", *arguments],
            cwd=tmp_path,
            env={"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            check=False,
        )
        return finished.returncode, (tmp_path / "ran").read_text().split()

    (tmp_path / "test_b.broken").touch()
    assert run() == (1, ["test_a", "test_b"])
    failures = (tmp_path / "passed.failures").read_text()
    assert failures.count("FAILED test_b.py::test_second") == 1
    (tmp_path / "test_b.broken").unlink()
    assert run() == (0, ["test_b"])
    assert run() == (0, [])


def test_release_suites_resume_in_any_clone_until_a_file_changes(tmp_path):
    checkout, clone = tmp_path / "checkout", tmp_path / "clone"
    (checkout / "tools").mkdir(parents=True)
    shutil.copy(ROOT / "tools" / "test-release", checkout / "tools")
    makefile = checkout / "Makefile"
    makefile.write_text(
        "good:\n\t@echo 'SKIPPED [2] a.py:7: needs Citus'; echo 3 passed\n"
        "bad:\n\t@echo 1 failed; false\n"
    )
    author = ("-c", "user.name=test", "-c", "user.email=test@example.com")
    commit = (*author, "commit", "-m", "test")
    for command in (("init",), ("add", "."), commit, ("clone", ".", clone)):
        subprocess.run(["git", *command], cwd=checkout, check=True)

    def run(directory):
        finished = subprocess.run(
            [directory / "tools" / "test-release", "bad", "good"],
            env={"PATH": os.environ["PATH"], "HOME": str(tmp_path)},
            capture_output=True,
            text=True,
            check=False,
        )
        assert finished.returncode == 1
        return " ".join(finished.stdout.split())

    first, second = run(checkout), run(clone)
    assert "bad FAILED in" in first
    assert " s 1 failed good passed in" in first
    assert "Running make bad" in second
    assert "good passed in an earlier run 3 passed skipped: needs Citus" in second
    makefile.write_text(makefile.read_text() + "\n")
    assert "Running make good" in run(checkout)
