"""Helpers for tests that restore with regnalctl from a real archive."""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from click.testing import Result

from tests.bridges.postgres.conftest import as_postgres
from tests.bridges.postgres.servers import BIN_DIR, SUPERUSER
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl
from tests.regnal.operations.backups.archives import ArchivedServer, back_up
from tests.waiting import wait_for


def ctl_for(archived: ArchivedServer, directory: Path, **config: Any) -> Ctl:
    """Return regnalctl on the host of n1, the leader. `config` is added to the DCS."""
    parameters = {"archive_command": archived.archive_command}
    shared = {"postgresql": {"parameters": parameters}, "backup": archived.section}
    ctl = Ctl(directory, archived.dcs(shared | config))
    account = {"username": SUPERUSER.username, "password": SUPERUSER.password}
    postgresql = {
        "data_dir": str(archived.folder / "data"),
        "bin_dir": str(BIN_DIR),
        "authentication": {"superuser": account},
    }
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    return ctl


@contextlib.contextmanager
def restored_side_instance(ctl: Ctl, folder: Path, *target: str) -> Iterator[Result]:
    try:
        yield ctl("restore", *target, "--beside", str(folder))
    finally:
        ctl("restore", "--remove", str(folder))


def back_up_again(archived: ArchivedServer, tool: str) -> None:
    if tool == "commands":
        base = archived.folder / "base"
        (base / "1").rename(base / f"old{len(list(base.iterdir()))}")
    back_up(archived, tool)
    now = "SELECT date_trunc('second', clock_timestamp())"
    backup_end = archived.sql(now)
    wait_for("a later second", lambda: archived.sql(now) > backup_end)


def create_tablespace(archived: ArchivedServer, name: str) -> Path:
    """Create a tablespace that holds a table of the same name with 10 rows."""
    location = archived.folder / name
    with as_postgres():
        location.mkdir()
    archived.sql(f"CREATE TABLESPACE {name} LOCATION '{location}'")
    archived.sql(
        f"CREATE TABLE {name} WITH (autovacuum_enabled = off) TABLESPACE {name} "
        "AS SELECT generate_series(1, 10) AS i"
    )
    return location


def contents(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}
