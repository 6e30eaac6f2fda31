"""Read from the running server what a cluster of the new version must match."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import CONNECT_TIMEOUT, Row
from regnal.bridges.postgres.server.replication_view import REQUIRED_STANDBY_COUNT
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME, LocalServer
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.messages.upgrade import CommitState

QUERY_TIMEOUT: Seconds = 60.0

SLOTS_SURVIVE_SINCE = 17
"""The first old version whose logical slots and subscription states pg_upgrade migrates."""

FIRST_USER_OID = 16384

PERMITTED_PLUGINS = "output_plugin_libraries"
"""A parameter that only recent minor releases have. pg_upgrade compares it with the slots."""

INHERITED_SETTINGS = (
    "dynamic_library_path",
    "lc_monetary",
    "max_connections",
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "max_replication_slots",
    "max_wal_senders",
    PERMITTED_PLUGINS,
    "shared_preload_libraries",
    "wal_level",
)
"""Parameters on which it depends whether the new version can restore the schema, and those
that a standby must set at least as high as pg_control records.
"""

SENDERS = """
SELECT count(*) FILTER (WHERE slot_type IS DISTINCT FROM 'logical'),
       count(*) FILTER (WHERE sync_state IN ('sync', 'quorum'))
  FROM pg_stat_replication LEFT JOIN pg_replication_slots ON active_pid = pid WHERE state = 'streaming'"""

LOCALE_PROVIDERS = {"i": "icu", "b": "builtin"}


@frozen
class LocalQueries:
    """Runs each statement as the superuser in a session of its own."""

    server: LocalServer
    cancel: CancelToken

    def rows(
        self,
        statement: str,
        arguments: Sequence[Any] = (),
        *,
        database: str | None = None,
        timeout: Seconds = QUERY_TIMEOUT,
    ) -> list[Row]:
        """Raises SessionFailed, StatementFailed and Cancelled."""
        session = self.server.connect(
            APPLICATION_NAME,
            statement_timeout=timeout,
            timeout=CONNECT_TIMEOUT,
            cancel=self.cancel,
            database=database,
            # psycopg2 could decode only ASCII names from a SQL_ASCII database.
            settings="-c default_transaction_read_only=off -c lock_timeout=10s -c client_encoding=UTF8",
            may_repair=False,
        )
        with contextlib.closing(session):
            return session.query(
                statement, arguments, timeout=timeout + 1, cancel=self.cancel
            )

    def values(self, statement: str, *, database: str | None = None) -> list[Any]:
        return [row[0] for row in self.rows(statement, database=database)]

    def databases(self) -> list[str]:
        """Return the databases that accept connections."""
        return self.values(
            "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2"
            " ORDER BY 1"
        )


@frozen
class SourceCluster:
    version: int
    owner: str
    """The superuser that initdb created. pg_upgrade must connect as that role."""

    template: Mapping[str, Any]
    """The row of `template0` in pg_database. Its columns depend on the version."""

    has_checksums: bool
    segment_size: int
    settings: Mapping[str, str]

    def initdb_arguments(self, version: int) -> Iterator[str]:
        """Yield the options with which initdb of `version` creates a compatible cluster."""
        template = self.template
        yield from (f"--username={self.owner}", "--auth=trust", "--no-sync")
        yield f"--encoding={template['encoding']}"
        yield f"--lc-collate={template['datcollate']}"
        yield f"--lc-ctype={template['datctype']}"
        yield "--locale=C"
        provider = LOCALE_PROVIDERS.get(template.get("datlocprovider", ""))
        if provider is not None:
            yield f"--locale-provider={provider}"
            locale = template.get("datlocale") or template.get("daticulocale")
            yield f"--{provider}-locale={locale}"
        if template.get("daticurules"):
            yield f"--icu-rules={template['daticurules']}"
        if self.segment_size != 16 << 20:
            yield f"--wal-segsize={self.segment_size >> 20}"
        if self.has_checksums:
            yield "--data-checksums"
        elif version >= 18:
            yield "--no-data-checksums"


def read_source(queries: LocalQueries) -> SourceCluster:
    """Raises SessionFailed, StatementFailed and Cancelled."""
    ((version, owner, template, encoding, checksums, segment_size, settings),) = (
        queries.rows(
            "SELECT current_setting('server_version_num')::int / 10000,"
            " (SELECT rolname FROM pg_roles WHERE oid = 10), to_jsonb(d),"
            " pg_encoding_to_char(encoding), current_setting('data_checksums') = 'on',"
            " (SELECT bytes_per_wal_segment FROM pg_control_init()),"
            " (SELECT jsonb_object_agg(name, setting) FROM pg_settings"
            "  WHERE name = ANY(%s)"
            # Parameters of preloaded libraries, except those that can name files or servers.
            "   OR strpos(name, '.') > 0 AND vartype <> 'string' AND source = 'configuration file')"
            " FROM pg_database AS d WHERE datname = 'template0'",
            [list(INHERITED_SETTINGS)],
        )
    )
    # The upgrade is a restart, so it loads the libraries that the files name by then.
    preloaded = queries.rows(
        "SELECT lower(name), setting FROM pg_file_settings"
        " WHERE lower(name) = 'shared_preload_libraries' ORDER BY seqno"
    )
    return SourceCluster(
        version=version,
        owner=owner,
        template={**template, "encoding": encoding},
        has_checksums=checksums,
        segment_size=segment_size,
        settings=settings | {row[0]: row[1] for row in preloaded},
    )


def read_commit_state(queries: LocalQueries) -> CommitState | None:
    """Return None on a standby. Raises SessionFailed, StatementFailed and Cancelled."""
    ((is_standby, required),) = queries.rows(
        f"SELECT pg_is_in_recovery(), {REQUIRED_STANDBY_COUNT}"
    )
    if is_standby:
        return None
    ((streaming, synchronous),) = queries.rows(SENDERS)
    if required:
        return "synchronous" if synchronous >= required else "blocked"
    return "asynchronous" if streaming else "unreplicated"
