"""Who can log in to a new cluster whose configuration has no `postgresql.pg_hba` (BOOT-02)."""

import os
import pwd
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from regnal.bridges.postgres.options import AccountCredentials
from regnal.messages.postgres import DatabaseInitialised
from tests.bridges.postgres.provision.test_bootstrap import (
    CREATE,
    INITDB,
    NewCluster,
    new_cluster,
    write_script,
)
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import BIN_DIR, REPLICATION, REWIND, SUPERUSER
from tests.servers.postgres import postgres_major

pytestmark = pytest.mark.server

__all__ = ["new_cluster"]  # a fixture

ADMIN = AccountCredentials("admin", "secret-of-admin")
"""A superuser whose name is not that of the operating system's user."""


def create(
    new_cluster: NewCluster, bootstrap: dict[str, Any], **changes: Any
) -> MemberHarness:
    member = new_cluster(bootstrap, **{"pg_hba": None, "superuser": ADMIN, **changes})
    member.do(CREATE, DatabaseInitialised)
    assert member.observe().is_primary
    return member


def admitted(
    member: MemberHarness, user: str | None, password: str | None = None, **more: str
) -> set[str]:
    """Return the routes on which the login succeeds."""
    options, routes = member.options, set()
    hosts = {
        "tcp": "127.0.0.1",
        "socket": options.parameters["unix_socket_directories"],
    }
    for route, host in hosts.items():
        try:
            psycopg2.connect(
                host=host,
                port=options.port,
                user=user,
                password=password,
                dbname="postgres",
                **more,
            ).close()
        except psycopg2.OperationalError:
            continue
        routes.add(route)
    return routes


@pytest.mark.parametrize(
    ("use_unix_socket", "place"),
    [
        (False, "plain"),
        pytest.param(True, "mount point", marks=pytest.mark.slow),
        pytest.param(True, "config_dir", marks=pytest.mark.slow),
    ],
)
def test_every_account_needs_its_password(
    new_cluster: NewCluster, sandbox: Path, use_unix_socket: bool, place: str
) -> None:
    hook = write_script(sandbox, "hook", f'{BIN_DIR}/psql -w "$1" -c "SELECT 1"')
    changes: dict[str, Any] = {"use_unix_socket": use_unix_socket}
    if place == "mount point":
        (sandbox / "pg1" / "lost+found" / "#12").mkdir(parents=True)
    if place == "config_dir":
        (sandbox / "etc").mkdir()
        changes["config_dir"] = sandbox / "etc"

    member = create(new_cluster, {"post_bootstrap": hook}, **changes)

    for account in (ADMIN, REPLICATION):
        for kind in ("0", "1"):
            name = account.username
            assert admitted(member, name, replication=kind) == set()
            routes = admitted(member, name, account.password, replication=kind)
            assert routes == {"tcp", "socket"}


def test_os_user_with_the_superusers_name_needs_no_password_on_the_socket(
    new_cluster: NewCluster,
) -> None:
    """Backup tools and `sudo -u postgres psql` rely on this."""
    name = pwd.getpwuid(os.geteuid()).pw_name

    member = create(
        new_cluster, {}, superuser=AccountCredentials(name, SUPERUSER.password)
    )

    assert admitted(member, name) == {"socket"}
    assert admitted(member, name, replication="1") == {"socket"}
    assert admitted(member, REPLICATION.username) == set()


def test_only_accounts_without_a_password_are_trusted(
    new_cluster: NewCluster, caplog: pytest.LogCaptureFixture
) -> None:
    member = create(
        new_cluster,
        {},
        replication=AccountCredentials(REPLICATION.username, None),
        rewind=AccountCredentials(REWIND.username, None),
    )

    assert admitted(member, REPLICATION.username, replication="1") == {"tcp", "socket"}
    if postgres_major() >= 11:
        assert admitted(member, REWIND.username) == {"tcp", "socket"}
    assert admitted(member, ADMIN.username) == set()
    assert "postgresql.authentication.replication.password is not set" in caplog.text


@pytest.mark.slow
def test_superuser_that_replicates_without_a_password_needs_it_for_sql(
    new_cluster: NewCluster,
) -> None:
    same = AccountCredentials(ADMIN.username, None)

    member = create(new_cluster, {}, replication=same, rewind=same)

    assert admitted(member, ADMIN.username, replication="1") == {"tcp", "socket"}
    assert admitted(member, ADMIN.username) == set()


@pytest.mark.slow
def test_passwords_may_be_stored_as_md5(new_cluster: NewCluster, sandbox: Path) -> None:
    parameters = {"unix_socket_directories": str(sandbox), "password_encryption": "md5"}

    member = create(new_cluster, {}, parameters=parameters)

    routes = admitted(member, REPLICATION.username, REPLICATION.password)
    assert routes == {"tcp", "socket"}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bootstrap", "trusted"),
    [
        ({"initdb": [*INITDB, {"auth": "trust"}]}, {"tcp", "socket"}),
        ({"initdb": [*INITDB, {"auth-local": "trust"}]}, {"socket"}),
        ({"initdb": [*INITDB, {"auth-host": "md5"}]}, set()),
        ({"pg_hba": ["host all all all reject", "local all admin trust"]}, {"socket"}),
        ({"pg_hba": ["host all all 127.0.0.0/8 trust"]}, {"tcp"}),
        ({"pg_hba": ["local all admin md5", "local all all trust"]}, set()),
        ({"pg_hba": ["host all all all reject", "host all all ::2/128 trust"]}, set()),
    ],
)
def test_superuser_is_trusted_only_where_the_file_says_so(
    new_cluster: NewCluster, bootstrap: dict[str, Any], trusted: set[str]
) -> None:
    member = create(new_cluster, bootstrap)

    assert admitted(member, ADMIN.username) == trusted
    assert admitted(member, ADMIN.username, ADMIN.password) == {"tcp", "socket"}


@pytest.mark.slow
def test_superuser_without_a_password_is_trusted(new_cluster: NewCluster) -> None:
    member = create(new_cluster, {}, superuser=AccountCredentials("admin", None))

    assert admitted(member, "admin") == {"tcp", "socket"}
