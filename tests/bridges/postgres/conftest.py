"""Fixtures for the PostgreSQL bridge tests: OS user, directory and data directory.

PostgreSQL cannot run as root. If the tests run as root, those that use `sandbox` run
as the user `postgres`, and so do the programs that they start.
"""

import contextlib
import os
import pwd
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.messages.postgres import PostgresStarted
from tests.bridges.postgres.recorder import (
    START_PRIMARY,
    MemberFactory,
    MemberHarness,
    is_streaming,
    start_standby,
)
from tests.bridges.postgres.servers import (
    base_backup,
    create_accounts,
    drop_template0,
    initdb,
    options_for,
)
from tests.servers.scratch import DISK, MEMORY, SCRATCH


@pytest.fixture(scope="session")
def template() -> Iterator[Path]:
    """An initialized data directory with all roles, created once for tests to copy."""
    with as_postgres():
        folder = Path(tempfile.mkdtemp(prefix="regnal-template-", dir=SCRATCH))
        initdb(folder / "data")
        create_accounts(folder / "data")
        drop_template0(folder / "data")
        # Tests count the commits in the WAL, and autovacuum would add its own.
        with (folder / "data" / "postgresql.conf").open("a") as settings:
            settings.write("autovacuum = off\n")
    yield folder / "data"
    shutil.rmtree(folder)


@pytest.fixture
def sandbox(request: pytest.FixtureRequest) -> Iterator[Path]:
    """An empty directory. The test runs as its owner, a user that can run PostgreSQL."""
    parent = DISK if "volume" in request.fixturenames else SCRATCH
    with as_postgres():
        folder = Path(tempfile.mkdtemp(prefix="regnal-", dir=parent))
        yield folder
        shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def volume(sandbox: Path) -> Iterator[Path]:
    """A directory on a separate file system. A link to it stands in for a mount."""
    with tempfile.TemporaryDirectory(dir=MEMORY) as directory:
        if Path(directory).stat().st_dev == sandbox.stat().st_dev:
            pytest.skip(f"{MEMORY} is not a separate file system")
        yield Path(directory)


@pytest.fixture
def new_member(sandbox: Path, template: Path) -> Iterator[MemberFactory]:
    """A factory for members, each with bridges and a data directory, stopped at
    teardown.
    """
    members: list[MemberHarness] = []

    def make(name: str = "pg1", **changes: Any) -> MemberHarness:
        options = options_for(sandbox, name, **changes)
        shutil.copytree(template, options.data_dir)
        members.append(MemberHarness(options))
        return members[-1]

    def copy(source: MemberHarness, name: str, **changes: Any) -> MemberHarness:
        options = options_for(sandbox, name, **changes)
        base_backup(source.options, options)
        members.append(MemberHarness(options))
        return members[-1]

    yield MemberFactory(make, copy)
    for member in members:
        member.close()


@pytest.fixture
def primary(new_member: MemberFactory) -> MemberHarness:
    """A member that runs as primary."""
    member = new_member.make()
    member.do(START_PRIMARY, PostgresStarted)
    return member


@pytest.fixture
def pair(
    primary: MemberHarness, new_member: MemberFactory
) -> tuple[MemberHarness, MemberHarness]:
    """A primary, and a standby that streams from it."""
    standby = new_member.copy(primary, "pg2")
    standby.do(start_standby(primary), PostgresStarted)
    standby.observe_until(is_streaming, "streamed")
    return primary, standby


@contextlib.contextmanager
def as_postgres() -> Iterator[None]:
    """If running as root, temporarily switch all threads to the user `postgres`."""
    if os.geteuid() != 0:
        yield
        return
    user = pwd.getpwnam("postgres")
    groups, home = os.getgroups(), os.environ.get("HOME", "/")
    os.setgroups([])
    # The saved ID 0 allows switching back. Child programs do not inherit it.
    os.setresgid(user.pw_gid, user.pw_gid, 0)
    os.setresuid(user.pw_uid, user.pw_uid, 0)
    os.environ["HOME"] = user.pw_dir
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(0, 0, 0)
        os.setgroups(groups)
        os.environ["HOME"] = home
