"""Run the tasks that follow an upgrade, each in a thread of its own."""

import contextlib
import logging
import re
import shlex
import threading
import time
from collections.abc import Callable, Sequence
from typing import Literal

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.errors import Cancelled, OperationError
from regnal.bridges.postgres.options import AfterUpgrade
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.conninfo import local_dsn
from regnal.bridges.postgres.process.run import CancelToken, find_binary, run_program
from regnal.bridges.postgres.process.versions import data_version
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.roles import reset_changed_passwords
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.bridges.postgres.upgrade.debian import find_uninstall_hazard
from regnal.bridges.postgres.upgrade.programs import step_error
from regnal.bridges.postgres.upgrade.source import LocalQueries
from regnal.bridges.postgres.upgrade.workspace import Workspace
from regnal.messages.base import Command, Seconds
from regnal.messages.envelope import Envelope
from regnal.messages.masking import masked_text
from regnal.messages.upgrade import (
    RunUpgradeTask,
    UpgradeTask,
    UpgradeTaskEnded,
    UpgradeTaskResult,
)

MAX_CATALOG_SIZE = 256 << 20
"""Bytes of output that are kept, so that a backup tool's list of backups is complete."""

TASK_TIMEOUT: Seconds = 7 * 86400.0
EXTENSION_TIMEOUT: Seconds = 3600.0
STANDBY_TIMEOUT: Seconds = 5.0
POLL_INTERVAL: Seconds = 0.5
KEEPS_STATISTICS_SINCE = 18

COMMITS_WAIT = """
SELECT current_setting('synchronous_standby_names') <> ''
   AND NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum'))"""

logger = logging.getLogger(__name__)

Result = tuple[Literal["done", "failed", "manual"], str]


class UpgradeTasks:
    def __init__(self, server: LocalServer, emitter: Emitter) -> None:
        self._server = server
        self._emitter = emitter
        self._cancel = CancelToken()
        self._threads: list[threading.Thread] = []

    def submit(self, envelope: Envelope[Command]) -> None:
        """Run a `RunUpgradeTask` or a `DiscardUpgradeBundle`."""
        thread = threading.Thread(
            target=self._perform, args=(envelope,), name="upgrade-task", daemon=True
        )
        self._threads = [*(one for one in self._threads if one.is_alive()), thread]
        thread.start()

    def stop(self) -> None:
        self._cancel.cancel("the daemon is shutting down")
        for thread in self._threads:
            thread.join()
        self._cancel.close()

    def _perform(self, envelope: Envelope[Command]) -> None:
        if not isinstance(envelope.message, RunUpgradeTask):
            self._discard_bundle()
            return
        task = envelope.message.task
        tasks: dict[UpgradeTask, Callable[[], Result]] = {
            "passwords": self._reset_passwords,
            "archive": self._begin_archive,
            "statistics": self._analyze,
            "extensions": self._update_extensions,
            "backup": self._take_backup,
            "packages": self._advise_on_packages,
        }
        try:
            status, detail = tasks[task]()
        except Cancelled:
            return
        except (OperationError, SessionFailed, StatementFailed, OSError) as error:
            status, detail = "failed", str(error)
        except Exception as error:
            logger.exception("The task %s failed with an internal error.", task)
            status, detail = "failed", f"internal error: {error}"
        result = UpgradeTaskResult(task=task, status=status, detail=masked_text(detail))
        self._emitter.emit(UpgradeTaskEnded(result=result), envelope)

    def _discard_bundle(self) -> None:
        workspace = Workspace(self._server.options.data_dir)
        try:
            workspace.remove(workspace.bundle)
        except OSError as error:
            logger.warning("Could not delete %s: %s.", workspace.bundle, error)

    def _reset_passwords(self) -> Result:
        options = self._server.options
        if names := reset_changed_passwords(
            options, major_version(options), self._cancel
        ):
            return "done", f"set the configured password of {', '.join(names)} again"
        return "done", "the daemon's roles have the configured passwords"

    def _begin_archive(self) -> Result:
        steps = self._server.options.after_upgrade
        if steps.archive:
            return self._run_all([steps.archive])
        queries = LocalQueries(self._server, self._cancel)
        is_off = queries.values("SELECT current_setting('archive_mode')") == ["off"]
        if is_off and steps == AfterUpgrade():
            return "done", "archive_mode is off, and no backup tool is configured"
        return "manual", steps.advice

    def _take_backup(self) -> Result:
        steps = self._server.options.after_upgrade
        if steps.backup:
            ((system, segment),) = LocalQueries(self._server, self._cancel).rows(
                "SELECT system_identifier::text, pg_walfile_name(pg_current_wal_lsn())"
                " FROM pg_control_system()"
            )
            if missing := steps.backup.missing(self._run, system, int(segment[:8], 16)):
                return self._run_all(missing)
            return "done", "every repository has a backup of the current timeline"
        return (
            "manual",
            "take a new base backup now, because the recovery of any earlier one can end at this point",
        )

    def _advise_on_packages(self) -> Result:
        data_dir = self._server.options.data_dir
        hazard = find_uninstall_hazard(data_dir, data_version(data_dir) or 0)
        advice = hazard or (
            "keep the old version installed until the upgrade is finished and "
            "postgresql.bin_dir no longer points to it"
        )
        with contextlib.suppress(SessionFailed, StatementFailed):
            if disabled := LocalQueries(self._server, self._cancel).values(
                "SELECT subname FROM pg_subscription WHERE NOT subenabled ORDER BY 1"
            ):
                advice += (
                    f"; also, these subscriptions are disabled: {', '.join(disabled)}"
                )
        return "manual", advice

    def _run_all(self, commands: Sequence[Sequence[str]]) -> Result:
        """Run every command, even if an earlier one fails."""
        errors = []
        for argv in commands:
            try:
                self._run(argv)
            except OperationError as error:
                errors.append(str(error))
        if errors:
            return "failed", "; ".join(errors)
        return "done", "ran " + " and ".join(f"`{shlex.join(one)}`" for one in commands)

    def _run(self, argv: Sequence[str]) -> str:
        result = run_program(
            argv,
            cancel=self._cancel,
            timeout=TASK_TIMEOUT,
            output_limit=MAX_CATALOG_SIZE,
        )
        if result.exit_status:
            raise step_error(f"`{shlex.join(argv)}`", result.output[-500:])
        return result.stdout

    def _yield_to_first_commits(self) -> None:
        """Wait briefly for a synchronous standby. It would have to receive the WAL of the
        statistics before it could confirm a client's commit.
        """
        queries = LocalQueries(self._server, self._cancel)
        deadline = time.monotonic() + STANDBY_TIMEOUT
        while queries.values(COMMITS_WAIT) == [True] and time.monotonic() < deadline:
            self._cancel.wait(POLL_INTERVAL)

    def _analyze(self) -> Result:
        self._yield_to_first_commits()
        options = self._server.options
        version, password = (
            data_version(options.data_dir) or 0,
            options.superuser.password,
        )
        has_statistics = version >= KEEPS_STATISTICS_SINCE
        # Cumulative statistics are lost in any case, and autovacuum depends on them.
        mode = "--analyze-only" if has_statistics else "--analyze-in-stages"
        result = run_program(
            [
                find_binary(options, "vacuumdb"),
                "--all",
                "--no-password",
                mode,
                f"--maintenance-db={local_dsn(options, libpq_version=version * 10000)}",
            ],
            cancel=self._cancel,
            timeout=TASK_TIMEOUT,
            env={
                "PGOPTIONS": "-c synchronous_commit=local -c statement_timeout=0",
                **({"PGPASSWORD": password} if password else {}),
            },
        )
        if result.exit_status:
            rest = "the remaining tables and databases were not analyzed"
            raise step_error("vacuumdb", f"{result.stderr[-400:]}; {rest}")
        # vacuumdb and autovacuum skip partitioned tables.
        queries = LocalQueries(self._server, self._cancel)
        for database in queries.databases():
            for table in queries.values(
                "SELECT oid::regclass::text FROM pg_class"
                " WHERE relkind = 'p' AND NOT relispartition",
                database=database,
            ):
                queries.rows(
                    f"ANALYZE {table}", database=database, timeout=EXTENSION_TIMEOUT
                )
        return "done", "analyzed all databases, except their foreign tables"

    def _update_extensions(self) -> Result:
        queries = LocalQueries(self._server, self._cancel)
        updated: set[str] = set()
        errors = []
        for database in queries.databases():
            for name, installed, default in queries.rows(
                "SELECT quote_ident(name), installed_version, default_version FROM"
                " pg_available_extensions WHERE installed_version <> default_version ORDER BY 1",
                database=database,
            ):
                if _numbers(installed) > _numbers(default):
                    continue
                statement = f"ALTER EXTENSION {name} UPDATE"
                try:
                    queries.rows(
                        statement, database=database, timeout=EXTENSION_TIMEOUT
                    )
                except StatementFailed as error:
                    errors.append(f"{statement} in the database {database}: {error}")
                else:
                    updated.add(name)
        if errors:
            return (
                "failed",
                f"{'; '.join(errors[:3])}; PostgreSQL's log has the details",
            )
        if updated:
            return "done", f"updated {', '.join(sorted(updated))}"
        return "done", "no extension needs an update"


def _numbers(version: str) -> list[int]:
    return [
        int(number) for number in re.findall(r"[0-9]+", re.split("[a-z]", version)[0])
    ]
