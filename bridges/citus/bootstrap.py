"""Create the database and the extension in a new Citus group (P-CITUS-02)."""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from typing import Any

from regnal.bridges.citus.authinfo import Query, write_authinfo
from regnal.bridges.citus.session import connect_to_database
from regnal.bridges.citus.statements import execute, read_nodes
from regnal.bridges.citus.version import reject_old_version
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import (
    Row,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.roles import quote_identifier
from regnal.messages.base import Seconds
from regnal.messages.citus import AddNode, NodeAddress
from regnal.messages.reasons import because
from regnal.messages.settings import CitusGroup

TIMEOUT: Seconds = 300.0
"""Timeout for each statement. Creating the extension normally takes about a second."""


def set_up_citus(
    options: PostgresOptions, citus: CitusGroup, cancel: CancelToken
) -> None:
    """Do whatever `post_bootstrap` has not done. Raises OperationError and Cancelled."""
    try:
        with _connected(options, options.database, cancel) as query:
            if not query(
                "SELECT 1 FROM pg_database WHERE datname = %s", [citus.database]
            ):
                query(f"CREATE DATABASE {quote_identifier(citus.database)}", ())
        with _connected(options, citus.database, cancel) as query:
            query("CREATE EXTENSION IF NOT EXISTS citus", ())
            reject_old_version(query)
            write_authinfo(query, options.superuser)
            # Existing rows come from a backup, and their nodes belong to another cluster.
            if citus.is_coordinator and not read_nodes(query):
                address = NodeAddress(
                    host=options.connect_host.lower(), port=int(options.connect_port)
                )
                own_row = AddNode(group=citus.group, address=address, role="primary")
                execute(query, own_row, options)
    except (SessionFailed, StatementFailed) as error:
        reason = because(
            "CITUS_SETUP_FAILED", database=citus.database, error=str(error)
        )
        raise OperationError(reason) from None  # a statement contains the password


@contextmanager
def _connected(
    options: PostgresOptions, database: str, cancel: CancelToken
) -> Iterator[Query]:
    with closing(connect_to_database(options, database, TIMEOUT, cancel)) as session:

        def query(statement: str, arguments: Sequence[Any]) -> list[Row]:
            return session.query(statement, arguments, timeout=TIMEOUT, cancel=cancel)

        yield query
