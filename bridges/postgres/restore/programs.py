"""Find the PostgreSQL programs for a data directory, which may be of another major version."""

import shutil
from pathlib import Path

from regnal.bridges.postgres.process.versions import data_version, versioned_bin_dir
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)


def programs_for(bin_dir: Path | None, data: Path) -> Path:
    """Return the counterpart of `bin_dir` for the version of `data`, or else `bin_dir`. None
    stands for PATH. Raises RestoreError.
    """
    pg_ctl = shutil.which("pg_ctl", path=versioned_bin_dir(bin_dir, data_version(data)))
    if pg_ctl is None:
        raise RestoreError(
            "pg_ctl is not found: set postgresql.bin_dir in the configuration"
        )
    return Path(pg_ctl).absolute().parent


def program_for(bin_dir: Path, data: Path, name: str) -> Path:
    """Return a program for `data`. Only `pg_ctl` need be linked into `bin_dir`. Raises
    RestoreError.
    """
    return (programs_for(bin_dir, data) / "pg_ctl").resolve().with_name(name)
