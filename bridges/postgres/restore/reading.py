"""Read every row of a restored server, so that damaged data cause an error."""

import os
import subprocess
from contextlib import closing
from pathlib import Path

import psycopg2

from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.isolation import REPORT_DAMAGE
from regnal.bridges.postgres.restore.side_instance import PORT, SideInstance

DATABASES = """SELECT datname, quote_ident(datname), datallowconn FROM pg_database
 WHERE datname <> 'template0' AND datconnlimit <> -2"""
"""Query for the databases to read. It skips those with a connection limit of -2, which
marks an interrupted DROP DATABASE.
"""

NOT_DUMPED = """SELECT oid::regclass::text FROM pg_class
 WHERE relkind = 'm' AND relispopulated OR relkind = 'r' AND oid IN
  (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'
   UNION SELECT attrelid FROM pg_attribute a WHERE atthasdef AND to_jsonb(a) ->> 'attgenerated' = 's')"""
"""Query for the materialized views and the tables of extensions, whose rows pg_dump does not
read, and for the tables with stored generated columns, which it omits.
"""

LOCKS_PER_CONNECTION = """SELECT count(*) / current_setting('max_connections')::int + 1,
 current_setting('max_locks_per_transaction')::int FROM pg_class"""
"""Query for the `max_locks_per_transaction` that locks all relations, and the current one."""

SESSION_OPTIONS = " ".join(
    f"-c {name}={value}" for name, value in (REPORT_DAMAGE | {"role": "none"}).items()
)
"""Unlike the server's command line, these override the settings of databases and roles."""


def read_every_row(server: SideInstance, user: str) -> None:
    """Raise RestoreError if a row cannot be read.

    This opens databases that do not allow connections, so the server must be a temporary one.
    """
    try:
        databases = _open_databases(server, user)
        _roll_back_prepared_transactions(server, user)
        _enlarge_lock_table(server, user, databases)
        for database in databases:
            _read_what_is_not_dumped(server, user, database)
    except psycopg2.Error as error:
        raise RestoreError(
            f"The restored backup cannot be read. Take a new backup\n{str(error).strip()}"
        ) from error
    done = subprocess.run(
        [
            server.program("pg_dumpall"),
            f"--host={server.folder}",
            f"--port={PORT}",
            f"--username={user}",
        ],
        # Variables such as PGHOSTADDR would redirect the connection to another server.
        env={name: value for name, value in os.environ.items() if name[:2] != "PG"}
        | {"PGOPTIONS": SESSION_OPTIONS},
        stdout=subprocess.DEVNULL,
        check=False,
    )
    if done.returncode:
        raise RestoreError(
            "The restored backup cannot be read completely; see the error of pg_dump above. "
            "Take a new backup, unless pg_dump fails in the same way on the cluster"
        )


def _open_databases(server: SideInstance, user: str) -> list[str]:
    """Allow connections to all databases, and return their names. pg_dumpall skips a database
    that does not allow them.
    """
    with closing(server.connect(user)) as session, session.cursor() as cursor:
        session.autocommit = True
        cursor.execute("SET default_transaction_read_only = off")
        cursor.execute(DATABASES)
        databases = cursor.fetchall()
        for _, quoted, allows_connections in databases:
            if not allows_connections:
                cursor.execute(f"ALTER DATABASE {quoted} ALLOW_CONNECTIONS true")
    return [name for name, *_ in databases]


def _roll_back_prepared_transactions(server: SideInstance, user: str) -> None:
    """Release their locks, for which pg_dump would wait indefinitely."""
    with closing(server.connect(user)) as session, session.cursor() as cursor:
        cursor.execute("SELECT database, gid FROM pg_prepared_xacts")
        prepared = cursor.fetchall()
    for database, gid in prepared:
        with (
            closing(server.connect(user, database)) as session,
            session.cursor() as cursor,
        ):
            session.autocommit = True
            cursor.execute("SET default_transaction_read_only = off")
            cursor.execute("ROLLBACK PREPARED %s", [gid])


def _enlarge_lock_table(server: SideInstance, user: str, databases: list[str]) -> None:
    """Restart the server if necessary, because pg_dump locks all tables of a database at once."""
    needed = current = 0
    for database in databases:
        with (
            closing(server.connect(user, database)) as session,
            session.cursor() as cursor,
        ):
            cursor.execute("SET statement_timeout = 0")
            cursor.execute(LOCKS_PER_CONNECTION)
            ((locks, current),) = cursor.fetchall()
        needed = max(needed, locks)
    if needed > current:
        server.stop("fast")
        server.start(**server.replay_settings(), max_locks_per_transaction=str(needed))
        server.wait(user)
        server.raise_if_exited()


def _read_what_is_not_dumped(server: SideInstance, user: str, database: str) -> None:
    with (
        closing(server.connect(user, database, SESSION_OPTIONS)) as session,
        session.cursor() as cursor,
        Path(os.devnull).open("wb") as nowhere,
    ):
        session.autocommit = True
        if session.get_parameter_status("server_encoding") == "SQL_ASCII":
            # Names can have any bytes. The server does not convert them, and LATIN1 keeps them.
            session.set_client_encoding("LATIN1")
        cursor.execute("SET statement_timeout = 0")
        cursor.execute(NOT_DUMPED)
        for (relation,) in cursor.fetchall():
            query = f"COPY (SELECT * FROM ONLY {relation}) TO STDOUT"  # noqa: S608 - regclass quotes the name
            cursor.copy_expert(query, nowhere)
