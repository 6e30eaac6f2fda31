"""Run the checks that need a session, and keep their results while the server is down."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from regnal.bridges.checks import collations, libraries
from regnal.bridges.checks.certificates import CertificateUse
from regnal.bridges.checks.databases import (
    Database,
    describe_failures,
    list_databases,
    visit_database,
)
from regnal.bridges.checks.durability import check_durability
from regnal.bridges.checks.huge_pages import check_huge_pages
from regnal.bridges.checks.multixacts import check_multixacts
from regnal.bridges.checks.queries import (
    Queries,
    read_current_settings,
    read_file_settings,
)
from regnal.bridges.checks.transaction_ids import TransactionIds, check_transaction_ids
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.messages.base import Seconds
from regnal.messages.cluster import MemberRisk

APPLICATION_NAME = "Regnal checks"
TIMEOUT: Seconds = 3.0
"""Timeout for a login or a statement. DROP DATABASE waits 5 s for other sessions to end."""

SESSION_SETTINGS = "-c search_path=pg_catalog,pg_temp -c lock_timeout=900ms"
"""The owner of a database must not be able to substitute functions in a superuser's session."""

MAX_DATABASES = 20
"""Number of databases that one round logs in to. The next round continues with the others."""


class ServerChecks:
    """The latest results. A check that fails leaves its previous result in place."""

    def __init__(self, server: LocalServer, cancel: CancelToken) -> None:
        self._server = server
        self._cancel = cancel
        self.transaction_ids = TransactionIds()
        self._multixact_risks: tuple[MemberRisk, ...] = ()
        self._settings: dict[str, str] = {}
        self._setting_risks: tuple[MemberRisk, ...] = ()
        self._default_collations: frozenset[collations.Mismatch] = frozenset()
        self._databases: dict[str, Database] = {}
        """The results by database, beginning with the one that was visited longest ago."""

    @property
    def risks(self) -> tuple[MemberRisk, ...]:
        missing = (one.missing_extensions for one in self._databases.values())
        return (
            *self.transaction_ids.risks,
            *self._multixact_risks,
            *describe_failures(self._databases),
            *collations.describe_risk(self._collations),
            *libraries.describe_missing_extensions(set[str]().union(*missing)),
            *self._setting_risks,
        )

    @property
    def other_collations(self) -> str | None:
        return collations.list_local_versions(self._collations)

    @property
    def _collations(self) -> frozenset[collations.Mismatch]:
        named = (one.mismatches for one in self._databases.values())
        return self._default_collations.union(*named)

    def certificates(self) -> Iterator[CertificateUse]:
        """Yield the certificates of the server and of its replication connection."""
        options = self._server.options
        replication = options.replication.connection_parameters
        if self._settings.get("ssl") == "on":
            is_verified = replication.get("sslmode") == "verify-full"
            yield CertificateUse(
                options.data_dir / self._settings["ssl_cert_file"],
                options.connect_host if is_verified else None,
            )
        if file := replication.get("sslcert"):
            yield CertificateUse(options.data_dir / file)

    def forget_transaction_ids(self) -> None:
        self.transaction_ids, self._multixact_risks = TransactionIds(), ()

    def check_transaction_ids(self) -> None:
        """Raises SessionFailed, StatementFailed and Cancelled."""
        with self._connect() as queries:
            self.transaction_ids = check_transaction_ids(queries)
            self._multixact_risks = tuple(check_multixacts(queries))

    def check_installation(self) -> None:
        """Check that this host has what the data and the configuration need. Raises
        SessionFailed, StatementFailed and Cancelled.
        """
        with self._connect() as queries:
            self._default_collations = collations.find_default_mismatches(queries)
            current, in_files = (
                read_current_settings(queries),
                read_file_settings(queries),
            )
            self._settings = settings = current | in_files
            path = libraries.read_library_path(
                queries, settings, self._server.options.data_dir
            )
            names = list(list_databases(queries))
        self._setting_risks = (
            *libraries.check_preloaded(settings, path),
            *check_huge_pages(current, in_files),
            *check_durability(
                settings, is_synchronous=self._server.options.synchronous_mode
            ),
        )
        self._visit_databases(names, path)

    def _visit_databases(self, names: list[str], path: libraries.LibraryPath) -> None:
        known = {name: one for name, one in self._databases.items() if name in names}
        new = [name for name in names if name not in known]
        for name in [*new, *known][:MAX_DATABASES]:
            previous = known.pop(name, Database())
            known[name] = visit_database(partial(self._connect, name), path, previous)
        if any(one.outcome != "checked" for one in known.values()):
            # A dropped database and one without its files fail with the same SQLSTATE.
            with self._connect() as queries:
                names = list(list_databases(queries))
        self._databases = {name: one for name, one in known.items() if name in names}

    @contextmanager
    def _connect(self, database: str | None = None) -> Iterator[Queries]:
        session = self._server.connect(
            APPLICATION_NAME,
            statement_timeout=TIMEOUT,
            timeout=TIMEOUT,
            cancel=self._cancel,
            database=database,
            settings=SESSION_SETTINGS,
            may_repair=False,
            may_write=False,
        )
        try:
            yield Queries(session, TIMEOUT, self._cancel)
        finally:
            session.close()
