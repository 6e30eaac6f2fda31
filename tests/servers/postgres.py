"""Select the PostgreSQL installation that the tests use."""

import functools
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from regnal.demo.binaries import DEBIAN_POSTGRES_ROOT, DemoFailed, postgres_directory


def postgres_programs() -> Path:
    """The directory in POSTGRES_BIN_DIR, else of the newest version that is installed.

    Without any it is a directory that is not there: tests that need no server run anywhere.
    """
    chosen = os.environ.get("POSTGRES_BIN_DIR")
    if chosen:
        return Path(chosen)
    try:
        return postgres_directory()
    except DemoFailed:
        return DEBIAN_POSTGRES_ROOT / "15" / "bin"


@functools.cache
def postgres_major() -> int:
    """Return the major version, such as 17."""
    program = postgres_programs() / "postgres"
    result = subprocess.run([program, "--version"], check=True, capture_output=True)
    return int(re.findall(rb"\d+", result.stdout)[0])


def needs_postgres(since: int, why: str) -> pytest.MarkDecorator:
    """Skip a test on earlier major versions."""
    return pytest.mark.skipif(
        postgres_major() < since, reason=f"applies from PostgreSQL {since}: {why}"
    )


def installed_version(version: int) -> Path | None:
    """Return the programs of a major version, for the upgrade tests.

    Those of `tools/install-postgresql` come first, because pg_upgrade supports every pair of
    them. A package can be a later minor release, whose dump the next version cannot read.
    """
    roots = (Path(f"{sys.prefix}-postgresql"), DEBIAN_POSTGRES_ROOT)
    directories = (root / str(version) / "bin" for root in roots)
    return next((one for one in directories if (one / "pg_upgrade").exists()), None)


def needs_versions(*versions: int) -> pytest.MarkDecorator:
    missing = " ".join(str(one) for one in versions if installed_version(one) is None)
    return pytest.mark.skipif(
        bool(missing),
        reason=f"run tools/install-postgresql .venv-postgresql {missing}",
    )
