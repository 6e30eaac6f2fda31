"""An installation of a release that can be upgraded in place."""

import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from regnal.demo.binaries import unprivileged_user
from tests.servers.scratch import SCRATCH

ROOT = Path(__file__).parents[2]
RELEASE = "ecd82c45"
"""The last release."""

WORKING_TREE = "working-tree"
"""Stands for the next release."""

LINKED_PACKAGES = ("actors", "bridges", "events", "journal", "messages", "replay")


@contextmanager
def installed_release(release: str = RELEASE) -> Iterator[Path]:
    """Yield a directory for `PYTHONPATH` that contains the release. Any user can read it.

    Skip the test if the commit is not available.
    """
    with tempfile.TemporaryDirectory(prefix="regnal-release-", dir=SCRATCH) as name:
        directory = Path(name)
        directory.chmod(0o755)
        source = ROOT if release == WORKING_TREE else _extract(release, directory)
        _install(source, directory / "site-packages")
        yield directory / "site-packages"


def _extract(release: str, directory: Path) -> Path:
    command = ["git", "archive", release, "regnal", "docs", *LINKED_PACKAGES]
    try:
        archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=True)
    except FileNotFoundError, subprocess.CalledProcessError:
        pytest.skip(f"needs Git and a clone that contains the commit {release}")
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    return directory


def upgrade(site_packages: Path) -> None:
    """Replace the installed files with those of the working tree, as pip does."""
    shutil.rmtree(site_packages / "regnal")
    _install(ROOT, site_packages)


def _install(source: Path, site_packages: Path) -> None:
    ignored = shutil.ignore_patterns("__pycache__")
    shutil.copytree(source / "regnal", site_packages / "regnal", ignore=ignored)
    # The daemon's user must be able to cache bytecode, or every start compiles all modules.
    unprivileged_user().chown_tree(site_packages)
