"""`query` runs SQL on a member, and `dsn` prints a member's connection string."""

import json
import os
import sys
from collections.abc import Sequence
from datetime import datetime
from typing import Any, TextIO

import click
import psycopg2
import psycopg2.extensions
import psycopg2.extras

from regnal.cli.ctl.completion import complete_members
from regnal.cli.ctl.invocation import is_patronictl, print_hint
from regnal.cli.ctl.list import repeat, watch_interval, watch_options
from regnal.cli.ctl.member_selection import (
    cluster_argument,
    group_members_with_role,
    group_option,
    role_option,
)
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.table import FORMATS, Format, column, format_bordered, yaml_text
from regnal.operations.addresses import member_address
from regnal.operations.groups import Groups

CONNECT_TIMEOUT = 5
"""Connection timeout for PostgreSQL, in seconds."""

BYTEA = psycopg2.extensions.new_type((17,), "BYTEA", lambda value, _: value)
"""A type caster that leaves bytea values in PostgreSQL's hexadecimal text format."""


@click.command("dsn")
@cluster_argument
@role_option("Give a dsn of any member with this role")
@click.option(
    "--member",
    "-m",
    shell_complete=complete_members,
    help="Print the DSN of this member",
)
@group_option
@pass_session
def dsn_command(
    session: CtlSession,
    cluster_name: str | None,
    role: str | None,
    member: str | None,
    group: int | None,
) -> None:
    """Print the DSN of a member, by default the leader"""
    _reject_role_with_member(role, member)
    groups = session.groups(session.scope(cluster_name), group).read()
    address = _select_address(groups, role, member)
    if address is None:
        raise click.ClickException("Can not find a suitable member")
    host, port = address
    click.echo(f"host={host} port={port}")


@click.command("query")
@cluster_argument
@group_option
@click.option(
    "--format",
    "output",
    type=click.Choice(FORMATS),
    default="tsv",
    help="Output format",
)
@click.option(
    "--file",
    "-f",
    type=click.File("r"),
    help="Execute the SQL commands from this file",
)
@click.option("--password", is_flag=True, help="force password prompt")
@click.option("--username", "-U", help="database user name")
@watch_options
@role_option("The role of the query")
@click.option(
    "--member", "-m", shell_complete=complete_members, help="Query a specific member"
)
@click.option("--delimiter", default="\t", help="The column delimiter")
@click.option("--command", "-c", help="The SQL commands to execute")
@click.option("--dbname", "-d", help="database name to connect to")
@pass_session
def query_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    output: Format,
    file: TextIO | None,
    password: bool,
    username: str | None,
    often: bool,
    watch: float | None,
    role: str | None,
    member: str | None,
    delimiter: str,
    command: str | None,
    dbname: str | None,
) -> None:
    """Query a PostgreSQL member"""
    _reject_role_with_member(role, member)
    if file is not None and command is not None:
        raise click.ClickException(
            "--file and --command are mutually exclusive options"
        )
    if file is None and command is None:
        raise click.ClickException("You need to specify either --command or --file")
    sql = command if command is not None else file.read() if file else ""
    keywords: dict[str, Any] = {"user": username, "dbname": dbname}
    if password:
        keywords["password"] = click.prompt("Password", hide_input=True)
    cluster = session.groups(session.scope(cluster_name), group)
    interval = watch_interval(often, watch)

    def show() -> None:
        try:
            is_text = output in ("pretty", "tsv")
            names, rows = _run(cluster.read(), role, member, sql, keywords, is_text)
        except _QueryFailed as error:
            click.echo(delimiter.join((_now(), str(error))))
            if not (isinstance(error, _NoRows) or interval or is_patronictl()):
                sys.exit(1)
        else:
            _print_rows(names, rows, output, delimiter)

    repeat(show, interval)


class _QueryFailed(Exception):
    """The query produced no result set. The exception message gives the reason."""


class _NoRows(_QueryFailed):
    """The statement succeeded, but is of a kind that returns no rows."""


def _run(
    groups: Groups,
    role: str | None,
    member: str | None,
    sql: str,
    keywords: dict[str, Any],
    json_as_text: bool,
) -> tuple[list[str], list[tuple[Any, ...]]]:
    """Run the SQL on the selected member, and return the column names and rows of the
    last statement.
    """
    address = _select_address(groups, role, member)
    if address is None:
        raise _QueryFailed(_unavailable_message(role, member))
    host, port = address
    connection = None
    try:
        connection = psycopg2.connect(
            host=host,
            port=port,
            connect_timeout=CONNECT_TIMEOUT,
            application_name="Patroni ctl",
            **{key: value for key, value in keywords.items() if value is not None},
        )
        try:
            connection.autocommit = True
            psycopg2.extensions.register_type(BYTEA, connection)
            if json_as_text:
                psycopg2.extras.register_default_json(connection, loads=str)
                psycopg2.extras.register_default_jsonb(connection, loads=str)
            with connection.cursor() as cursor:
                _verify_role(cursor, role)
                cursor.execute(sql)
                if cursor.description is None:
                    # The row is that of patronictl. It invites a second execution.
                    print_hint(
                        "Hint: the statement succeeded and returned no rows "
                        f"({cursor.statusmessage})."
                    )
                    raise _NoRows("ERROR, SQLSTATE: no results to fetch")
                names = [one.name for one in cursor.description]
                return names, cursor.fetchall()
        finally:
            connection.close()
    except psycopg2.Error as error:
        if error.pgerror:  # standard output has only the code, as in patronictl
            print_hint(error.pgerror.rstrip())
        if connection is None:  # libpq reports no SQLSTATE for a failed login
            print_hint(
                "Hint: query connects like psql, without the credentials in the configuration. "
                "If the login failed, use -U USER, -d DATABASE and --password, or ~/.pgpass."
            )
        reason = error.pgcode or " ".join(str(error).split())
        raise _QueryFailed(f"ERROR, SQLSTATE: {reason}") from error


def _unavailable_message(role: str | None, member: str | None) -> str:
    if member is not None:
        return f"No connection to member {member} is available"
    suffix = f" to role {role!r}" if role is not None else ""
    return f"No connection{suffix} is available"


def _verify_role(cursor: Any, role: str | None) -> None:
    """Raise `_QueryFailed` if the server's actual recovery state does not match the
    requested role. The DCS can be out of date.
    """
    if role in (None, "leader", "any"):
        return
    cursor.execute("SELECT pg_catalog.pg_is_in_recovery()")
    is_standby = bool(cursor.fetchone()[0])
    if is_standby != (role != "primary"):
        raise _QueryFailed(_unavailable_message(role, None))


def _select_address(
    groups: Groups, role: str | None, member: str | None
) -> tuple[str, int] | None:
    """Return the PostgreSQL address of the selected member, which defaults to the
    leader. The lowest Citus group with a match is used. Return None if no member matches.
    """
    if member is not None:
        members = [one for one in groups.members if one.member.name == member]
    else:
        members = group_members_with_role(groups, role or "leader")
    addresses = (member_address(one.member) for one in members)
    return next((one for one in addresses if one is not None), None)


def _reject_role_with_member(role: str | None, member: str | None) -> None:
    if role is not None and member is not None:
        raise click.ClickException("--role and --member are mutually exclusive options")


def _print_rows(
    names: Sequence[str], rows: Sequence[Sequence[Any]], output: Format, delimiter: str
) -> None:
    if output == "tsv":
        # Print values verbatim, because scripts fetch SQL statements and function
        # bodies this way. Only text, not bytes, is escaped for a terminal.
        text = "\n".join(delimiter.join(map(str, row)) for row in (names, *rows))
        click.echo(text if sys.stdout.isatty() else os.fsencode(text))
        return
    if output == "pretty":
        # Key the columns by position, because two can have the same name.
        columns = [column(str(n), heading=name) for n, name in enumerate(names)]
        texts = [{str(n): str(value) for n, value in enumerate(row)} for row in rows]
        click.echo(format_bordered(columns, texts, None))
        return
    documents = [dict(zip(names, row, strict=True)) for row in rows]
    # Convert values that JSON cannot represent, such as dates and numerics, to strings.
    plain = json.loads(json.dumps(documents, default=str))
    click.echo(json.dumps(plain) if output == "json" else yaml_text(plain))


def _now() -> str:
    return datetime.now().astimezone().strftime("%Y-%m-%d %H:%M:%S")
