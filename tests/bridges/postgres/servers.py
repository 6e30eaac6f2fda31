"""Real PostgreSQL servers for tests: options, data directories, connections."""

import dataclasses
import hashlib
import hmac
import os
import shutil
import signal
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg2

from regnal.bridges.postgres.options import AccountCredentials, PostgresOptions
from tests.servers.ports import free_port
from tests.servers.postgres import postgres_programs

BIN_DIR = postgres_programs()

SUPERUSER = AccountCredentials("postgres", "secret-of-superuser")
REPLICATION = AccountCredentials("replicator", "secret-of-replicator")
REWIND = AccountCredentials("rewinder", "secret-of-rewinder")

PG_HBA = (
    "local all all trust",
    "host all all 127.0.0.1/32 scram-sha-256",
    "host replication all 127.0.0.1/32 scram-sha-256",
    "local replication all trust",
)


def options_for(folder: Path, name: str = "pg1", **changes: Any) -> PostgresOptions:
    """Return the options of a member called `name` whose files are in `folder`."""
    port = str(free_port())
    data_dir = folder / name
    plain = PostgresOptions(
        name=name,
        scope="demo",
        data_dir=data_dir,
        config_dir=data_dir,
        config_base_name="postgresql",
        bin_dir=BIN_DIR,
        bin_names={},
        listen_addresses="127.0.0.1",
        port=port,
        connect_host="127.0.0.1",
        connect_port=port,
        database="postgres",
        pgpass=folder / f"{name}.pgpass",
        superuser=SUPERUSER,
        replication=REPLICATION,
        rewind=REWIND,
        use_unix_socket=False,
        use_unix_socket_repl=False,
        parameters={"unix_socket_directories": str(folder), "shared_buffers": "16MB"},
        pg_hba=PG_HBA,
        pg_ident=None,
        recovery_conf={},
        custom_conf=None,
        pg_ctl_timeout=60.0,
        use_pg_rewind=True,
        use_slots=True,
        create_replica_methods=("basebackup",),
        replica_methods={},
        callbacks={},
        pre_promote=None,
        before_stop=None,
        krbsrvname=None,
        bootstrap={},
        remote=None,
        synchronous_mode=False,
    )
    return dataclasses.replace(plain, **changes)


def initdb(data_dir: Path) -> None:
    """Make a data directory whose superuser has the password of SUPERUSER."""
    password_file = data_dir.with_suffix(".password")
    password_file.write_text(f"{SUPERUSER.password}\n")
    subprocess.run(
        [
            BIN_DIR / "initdb",
            f"--pgdata={data_dir}",
            f"--username={SUPERUSER.username}",
            f"--pwfile={password_file}",
            "--auth-local=trust",
            "--auth-host=scram-sha-256",
            "--encoding=UTF8",
            "--no-locale",
            "--no-sync",
        ],
        check=True,
        capture_output=True,
        timeout=120,
    )
    password_file.unlink()


def connect(options: PostgresOptions, database: str = "postgres") -> Any:
    """Open a superuser session in autocommit mode."""
    session = psycopg2.connect(
        host="127.0.0.1",
        port=options.port,
        user=SUPERUSER.username,
        password=SUPERUSER.password,
        dbname=database,
        connect_timeout=10,
    )
    session.autocommit = True
    return session


def sql(options: PostgresOptions, *statements: str) -> list[tuple[Any, ...]]:
    """Run the statements and return the rows of the last one, if it has any."""
    session = connect(options)
    try:
        with session.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall()) if cursor.description else []
    finally:
        session.close()


def _cheap_scram_secret(account: AccountCredentials) -> str:
    """Return a SCRAM secret with one iteration. The default of 4096 dominates a login."""
    salt = b"salt of the tests"
    salted = hashlib.pbkdf2_hmac("sha256", str(account.password).encode(), salt, 1)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    parts = (b64encode(one).decode() for one in (salt, stored_key, server_key))
    return "SCRAM-SHA-256$1:{}${}:{}".format(*parts)


def create_accounts(data_dir: Path) -> None:
    """Create the configured roles that initdb does not create."""
    statements = [
        f"CREATE USER {REPLICATION.username} REPLICATION",
        f"CREATE USER {REWIND.username}",
        *(
            f"ALTER USER {one.username} PASSWORD '{_cheap_scram_secret(one)}'"
            for one in (SUPERUSER, REPLICATION, REWIND)
        ),
        *(
            f"GRANT EXECUTE ON FUNCTION {function} TO {REWIND.username}"
            for function in (
                "pg_ls_dir(text, boolean, boolean)",
                "pg_stat_file(text, boolean)",
                "pg_read_binary_file(text)",
                "pg_read_binary_file(text, bigint, bigint, boolean)",
            )
        ),
    ]
    _run_in_single_user_mode(data_dir, *statements)


def drop_template0(data_dir: Path) -> None:
    """Remove a third of the files that every test would copy, back up and delete."""
    _run_in_single_user_mode(
        data_dir,
        "ALTER DATABASE template0 IS_TEMPLATE false",
        "DROP DATABASE template0",
    )


def _run_in_single_user_mode(data_dir: Path, *statements: str) -> None:
    subprocess.run(
        [BIN_DIR / "postgres", "--single", "-F", "-D", data_dir, "postgres"],
        input="".join(f"{statement}\n" for statement in statements).encode(),
        check=True,
        capture_output=True,
        timeout=120,
    )


def base_backup(source: PostgresOptions, target: PostgresOptions) -> None:
    """Make the target's data directory a copy of the running source's."""
    if not (BIN_DIR / "pg_basebackup").exists():
        _copy_without_pg_basebackup(source, target)
        return
    subprocess.run(
        [
            BIN_DIR / "pg_basebackup",
            f"--pgdata={target.data_dir}",
            "--host=127.0.0.1",
            f"--port={source.port}",
            f"--username={SUPERUSER.username}",
            "--checkpoint=fast",
            "--wal-method=stream",
            "--no-sync",
        ],
        check=True,
        capture_output=True,
        timeout=120,
        env={"PGPASSWORD": str(SUPERUSER.password)},
    )


def _copy_without_pg_basebackup(
    source: PostgresOptions, target: PostgresOptions
) -> None:
    """Take a base backup in an installation that lacks pg_basebackup."""
    session = connect(source)
    try:
        with session.cursor() as cursor:
            cursor.execute("SELECT pg_backup_start('copy', true)")
            shutil.copytree(
                source.data_dir,
                target.data_dir,
                ignore=shutil.ignore_patterns("postmaster.*", "pg_wal", "*.signal"),
            )
            cursor.execute("SELECT labelfile FROM pg_backup_stop(false)")
            (target.data_dir / "backup_label").write_text(cursor.fetchone()[0])
            shutil.copytree(source.data_dir / "pg_wal", target.data_dir / "pg_wal")
    finally:
        session.close()


@contextmanager
def suspended(*pids: int) -> Iterator[None]:
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)
