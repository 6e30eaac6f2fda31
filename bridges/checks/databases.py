"""Check the databases one at a time, and report those that the checks cannot use."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, suppress
from typing import Literal

from regnal.bridges.checks import collations, libraries
from regnal.bridges.checks.queries import Queries, list_names
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.login_errors import (
    INVALID_AUTHORIZATION,
    server_message,
)
from regnal.messages.cluster import DATABASE_REFUSED, MemberRisk
from regnal.messages.frozen import frozen, replace

DATABASES_QUERY = """
SELECT encode(replace(datname, chr(92), repeat(chr(92), 2))::bytea, 'hex') FROM pg_database
 WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 ORDER BY 1"""
"""A name has the encoding of the database in which it was given, so it is read as bytes."""

TRANSIENT_SQLSTATES = ("40", "53", "55P03", "57")
"""Prefixes of a recovery conflict, a lack of resources, a lock timeout and a shutdown."""

NO_PASSWORD = "fe_sendauth: no password supplied"  # noqa: S105 - an error message
"""The error, which libpq never translates, if the server requires a password that it lacks."""


@frozen
class Database:
    mismatches: frozenset[collations.Mismatch] = frozenset()
    missing_extensions: frozenset[str] = frozenset()
    outcome: Literal["checked", "refused", "failed", "failed_again"] = "checked"
    """The result of the last visit. A busy server causes single failures."""

    refusal: str = ""
    """The server's error if the outcome is `refused`."""


def list_databases(queries: Queries) -> Iterator[str]:
    for (digits,) in queries.rows(DATABASES_QUERY):
        with suppress(UnicodeDecodeError):
            yield bytes.fromhex(digits).decode()


def visit_database(
    connect: Callable[[], AbstractContextManager[Queries]],
    path: libraries.LibraryPath,
    previous: Database,
) -> Database:
    """Return the database's results. If the visit fails, the previous findings remain."""
    try:
        with connect() as queries:
            return Database(
                collations.find_index_mismatches(queries),
                libraries.find_missing_extensions(queries, path),
            )
    except SessionFailed as error:
        # pg_hba.conf can admit the daemon to only some databases.
        if error.sqlstate in INVALID_AUTHORIZATION or NO_PASSWORD in str(error):
            return replace(previous, outcome="checked")
        # A missing locale has no SQLSTATE of its own.
        if error.sqlstate and not error.sqlstate.startswith(TRANSIENT_SQLSTATES):
            refusal = server_message(str(error)).split(": ", 1)[-1]
            return replace(previous, outcome="refused", refusal=refusal)
    except StatementFailed:
        pass
    if previous.outcome == "refused":
        return previous
    is_first = previous.outcome == "checked"
    return replace(previous, outcome="failed" if is_first else "failed_again")


def describe_failures(databases: Mapping[str, Database]) -> Iterator[MemberRisk]:
    if refused := {name for name, one in databases.items() if one.outcome == "refused"}:
        yield MemberRisk(
            code=DATABASE_REFUSED,
            text=f"its PostgreSQL refuses connections to a database ({list_names(refused)}): "
            f"{databases[min(refused)].refusal}",
            remedy="install on this host what PostgreSQL's log reports as missing, such as the "
            "database's locale, and restart PostgreSQL",
        )
    failed = {name for name, one in databases.items() if one.outcome == "failed_again"}
    if failed:
        yield MemberRisk(
            code="DATABASE_UNCHECKED",
            text=f"its checks of a database ({list_names(failed)}) have failed twice in a row",
            remedy="see PostgreSQL's log for the errors of these checks",
        )
