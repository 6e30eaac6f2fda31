"""The pooler agent's operations on PgBouncer. Every call blocks for a bounded time.

PgBouncer treats a server login that it interrupts itself, for `PAUSE` or `RELOAD`, as a
failed login. It then waits `server_login_retry` (15 s by default) before it connects
again, and disconnects the clients that send a query in the meantime. The controller
therefore lets logins finish first, and sets that delay to zero for a short time. It also
suspends `min_pool_size`, for which PgBouncer would start logins during a pause.
"""

import contextlib
import json
import logging
import os
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

from regnal.bridges.pgbouncer.console import Console, ConsoleFailed
from regnal.bridges.pgbouncer.include_file import (
    WILDCARD,
    DatabaseDefinition,
    pause_marker_path,
    read_parameters,
    write_databases,
)
from regnal.bridges.pgbouncer.resume_timer import IMMEDIATE_RETRY_PERIOD, ResumeTimer
from regnal.bridges.pgbouncer.sessions import (
    PooledSession,
    ServerAddress,
    linked_servers,
    sessions_in_use,
)
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen, replace

logger = logging.getLogger(__name__)

LOGIN_TIMEOUT: Seconds = 0.25
"""Time that server logins are given to finish before a command that interrupts them."""

CHECK_INTERVAL: Seconds = 0.005

MIN_POOL_SIZE = "min_pool_size"


@frozen
class PgBouncerOptions:
    """The configuration for one PgBouncer."""

    console: str
    include: Path
    paused_databases: tuple[str, ...]
    """The databases that always point at the primary. They are resumed if it is unknown
    which databases an earlier process paused.
    """

    resume_after: Seconds


class PgBouncerController:
    """A thread-safe controller of one PgBouncer. Unless a method says otherwise, errors
    are logged once instead of being raised.
    """

    def __init__(self, options: PgBouncerOptions) -> None:
        self._options = options
        self.console = Console(options.console)
        self._keeper = ResumeTimer(options.console)
        self._lock = threading.RLock()
        self._loaded_targets: tuple[DatabaseDefinition, ...] = ()
        """The database targets that were last loaded."""

        self._pause_marker = pause_marker_path(options.include)
        self._paused = self._read_pause_marker()
        self._login_retry: str | None = None
        """The configured `server_login_retry`, or None if it is not overridden."""

        self._login_retry_overridden_at = 0.0
        self._without_minimum: tuple[str, ...] = ()
        """The databases whose `min_pool_size` is overridden with zero."""

        self._last_error = ""
        self._update_failure: str | None = None
        """Why the last `set_targets` failed, or None if it succeeded."""

    @property
    def target_problem(self) -> str | None:
        """Return why PgBouncer has not followed a switchover or would not follow the next
        one, or None if no reason is known.
        """
        directory = self._options.include.parent
        if self._update_failure is None and not os.access(directory, os.W_OK):
            return f"cannot write to {directory}"
        return self._update_failure

    @property
    def was_left_paused(self) -> bool:
        """Return True if an earlier `regnal pooler` process was killed while clients
        were paused.
        """
        return self._pause_marker.exists()

    @property
    def written_databases(self) -> set[str]:
        """Return the names that the include file defines, which an earlier process may have
        written.
        """
        try:
            text = self._options.include.read_text(errors="replace")
        except OSError:
            return set()
        return {line.partition("=")[0].strip() for line in text.splitlines()}

    def set_targets(self, databases: Iterable[DatabaseDefinition]) -> bool:
        """Write the database targets and reload PgBouncer. Return True if it now uses
        them.

        If PgBouncer rejects changed parameters, the previous ones are used with the new targets,
        so that it still follows the leader and can be restarted.
        """
        with self._lock:
            targets, include = tuple(databases), self._options.include
            try:
                targets = self._limit_hosts(targets)
                previous = read_parameters(include)
                fallback = tuple(
                    replace(one, parameters=previous[one.name])
                    for one in targets
                    if one.name in previous
                )
                attempts = (
                    [targets]
                    if fallback in ((), targets)
                    else [targets, fallback, targets]
                )
                loaded = next((one for one in attempts if self._load(one)), None)
            except (ConsoleFailed, OSError) as error:
                self._log_error(f"Could not update PgBouncer; will retry: {error}")
                self._update_failure = f"could not update PgBouncer: {error}"
                return False
            if loaded is None:
                self._log_error(
                    "PgBouncer has not loaded the database definitions: add the line "
                    f"`%include {include}` at the end of pgbouncer.ini, "
                    "make sure that PgBouncer's user can read that file, and check "
                    "PgBouncer's log for configuration errors"
                )
                self._update_failure = f"could not make PgBouncer load {include}"
                return False
            for one in loaded:
                if one not in self._loaded_targets:
                    hosts = ",".join(one.hosts)
                    logger.info("%s now points to %s:%d.", one.name, hosts, one.port)
            self._loaded_targets = loaded
            if loaded == targets:
                self._last_error, self._update_failure = "", None
            else:
                names = ", ".join(one.name for one in targets if one not in loaded)
                self._update_failure = f"PgBouncer rejects the settings of {names}"
                self._log_error(
                    f"{self._update_failure} in pooler.databases, so the previous ones remain "
                    "in effect; see PgBouncer's log, correct them, and restart the agent"
                )
        return True

    def redirect_paused(self, databases: Iterable[DatabaseDefinition]) -> bool:
        """Like `set_targets`, but let the paused clients continue on the new targets.

        After a reload, a client that connects makes even a paused database start a server login,
        which the pause then fails. Only a pause of all of PgBouncer prevents that login, so one
        covers the time from the reload until the databases are resumed.
        """
        with self._lock:
            paused = self._paused
            if WILDCARD in paused:
                return self.set_targets(databases)
            # Redirecting is more important.
            with contextlib.suppress(ConsoleFailed, OSError):
                self._record_pause((*paused, WILDCARD), self._options.resume_after)
                self._wait_for_logins()
                if not self.console.pause_all():
                    self._paused = paused
            is_loaded = self.set_targets(databases)
            # If this fails, `resume` tries again.
            with contextlib.suppress(ConsoleFailed, OSError):
                if is_loaded:
                    self.console.resume(paused)
                if WILDCARD in self._paused:
                    self.console.resume([WILDCARD])
                self._record_pause(paused, self._options.resume_after)
            return is_loaded

    def _record_pause(self, databases: tuple[str, ...], limit: Seconds) -> None:
        """Inform the helper process, which resumes the clients if this agent dies, and a later
        agent. Call this before pausing. Raises OSError.
        """
        self._paused = databases
        self._keeper.schedule(limit, databases)
        self._pause_marker.write_text(json.dumps(databases))

    def _limit_hosts(
        self, targets: tuple[DatabaseDefinition, ...]
    ) -> tuple[DatabaseDefinition, ...]:
        """Keep only the first host of each target, unless PgBouncer supports host lists.

        Raises OSError, and ConsoleFailed after writing the file, which PgBouncer needs to start.
        """
        single = tuple(replace(one, hosts=one.hosts[:1]) for one in targets)
        try:
            return (
                targets
                if single == targets or self.console.supports_host_lists()
                else single
            )
        except ConsoleFailed:
            write_databases(self._options.include, single)
            raise

    def _load(self, targets: tuple[DatabaseDefinition, ...]) -> bool:
        """Return True if PgBouncer has loaded the targets. Raises ConsoleFailed and OSError."""
        version = write_databases(
            self._options.include,
            [
                replace(one, parameters={**one.parameters, MIN_POOL_SIZE: "0"})
                if one.name in self._without_minimum
                else one
                for one in targets
            ],
        )
        if not self._paused:
            self._wait_for_logins()
        # The result of RELOAD proves nothing. PgBouncer 1.18 reports success for an invalid
        # file, and later versions also fail for an unrelated TLS error.
        with contextlib.suppress(ConsoleFailed):
            self.console.execute("RELOAD")
        self._override_login_retry()
        return _are_loaded(targets, version, self.console.show("SHOW DATABASES"))

    def retry_logins(self) -> None:
        """Make PgBouncer retry its failed server logins without the usual delay."""
        with self._lock, contextlib.suppress(ConsoleFailed):
            self._override_login_retry()

    def restore_settings(self) -> None:
        """Restore the overridden settings if the last reload or pause is long enough ago."""
        with self._lock:
            elapsed = time.monotonic() - self._login_retry_overridden_at
            if elapsed < IMMEDIATE_RETRY_PERIOD:
                return
            if self._without_minimum and not self._paused:
                self._restore_minimum()
            else:
                self._restore_login_retry()

    def pause(
        self,
        databases: tuple[str, ...],
        server: ServerAddress,
        timeout: Seconds,
        limit: Seconds = 0.0,
    ) -> tuple[PooledSession, ...] | None:
        """Pause the clients of the databases, and return those that still use `server`
        after `timeout` seconds. Return None if pausing failed.

        `limit` extends the time after which the clients are resumed if this agent dies.
        """
        with self._lock:
            # Pausing is more important.
            with contextlib.suppress(ConsoleFailed, OSError):
                self._override_minimum(databases)
            deadline = time.monotonic() + timeout
            try:
                self._record_pause(
                    tuple(dict.fromkeys((*self._paused, *databases))),
                    max(self._options.resume_after, limit),
                )
                if timeout:
                    self._wait_for_logins()
                self.console.pause(databases)
                # A database that was just pointed elsewhere can still use the server.
                named = {one.name for one in self._loaded_targets} - {WILDCARD}
                watched = (*databases, *named)
                _wait_while(
                    lambda: bool(linked_servers(self.console, watched, server)),
                    deadline,
                )
                return self.sessions(watched, server)
            except (ConsoleFailed, OSError) as error:
                self._log_error(f"Could not pause clients: {error}")
        self.resume()
        return None

    def resume(self) -> bool:
        """Resume all clients. Return True on success."""
        with self._lock:
            with contextlib.suppress(ConsoleFailed):  # Resuming is more important.
                self._override_login_retry()
            try:
                self.console.resume(self._paused)
                self._keeper.cancel()
                self._pause_marker.unlink(missing_ok=True)
            except (ConsoleFailed, OSError) as error:
                self._log_error(f"Could not resume clients: {error}")
                return False
            self._paused = ()
        return True

    def sessions(
        self, databases: tuple[str, ...], server: ServerAddress
    ) -> tuple[PooledSession, ...]:
        """Return the clients of the databases that hold a connection to `server`. Raises
        ConsoleFailed.
        """
        linked = linked_servers(self.console, databases, server)
        return sessions_in_use(self.console, linked)

    def remaining_sessions(
        self, databases: tuple[str, ...], server: ServerAddress
    ) -> tuple[PooledSession, ...]:
        """Return the clients that still hold a connection to `server` although their
        database has been pointed elsewhere. Raises ConsoleFailed.
        """
        linked = linked_servers(self.console, databases, server)
        obsolete = [row for row in linked if row["close_needed"] == "1"]
        return sessions_in_use(self.console, obsolete)

    def close(self) -> None:
        with self._lock:
            if self._without_minimum:
                self._restore_minimum()
            self._restore_login_retry()
        self._keeper.close()
        self.console.close()

    def _read_pause_marker(self) -> tuple[str, ...]:
        try:
            return tuple(json.loads(self._pause_marker.read_text()))
        except FileNotFoundError:
            return ()
        except OSError, ValueError, TypeError:
            return self._options.paused_databases  # Earlier releases left it empty.

    def _wait_for_logins(self) -> None:
        _wait_while(
            lambda: any(
                row["state"] == "new" for row in self.console.show("SHOW SERVERS")
            ),
            time.monotonic() + LOGIN_TIMEOUT,
        )

    def _override_minimum(self, databases: tuple[str, ...]) -> None:
        """Set `min_pool_size` to zero if any of the databases has one. A setting in their
        definitions also overrides the global one, and survives a reload.
        """
        has_minimum = any(
            row.get(MIN_POOL_SIZE) not in (None, "0")
            and (WILDCARD in databases or row["name"] in databases)
            for row in self.console.show("SHOW DATABASES")
        )
        if has_minimum and self._loaded_targets:
            # The wildcard pauses every database.
            names = (one.name for one in self._loaded_targets)
            added = tuple(
                name for name in names if WILDCARD in databases or name in databases
            )
            if not set(added) <= set(self._without_minimum):
                self._without_minimum += added
                self._load(self._loaded_targets)

    def _restore_minimum(self) -> None:
        overridden, self._without_minimum = self._without_minimum, ()
        try:
            self._load(self._loaded_targets)
        except (ConsoleFailed, OSError) as error:
            self._without_minimum = overridden
            self._log_error(f"Could not restore {MIN_POOL_SIZE}: {error}")

    def _override_login_retry(self) -> None:
        configured = self.console.login_retry()
        if configured not in (None, "0"):
            self._remember_login_retry(configured)
            self.console.set_login_retry("0")
        self._login_retry_overridden_at = time.monotonic()

    def _restore_login_retry(self) -> None:
        if self._login_retry is None:
            return
        try:
            # With TLS, RELOAD would make PgBouncer 1.18 replace all server connections.
            self.console.set_login_retry(self._login_retry)
        except ConsoleFailed as error:
            self._log_error(f"Could not restore server_login_retry: {error}")
        else:
            self._remember_login_retry(None)

    def _remember_login_retry(self, configured: str | None) -> None:
        self._login_retry = configured
        with contextlib.suppress(
            OSError
        ):  # The helper matters only if this agent dies.
            self._keeper.protect_login_retry(configured)

    def _log_error(self, error: str) -> None:
        if error != self._last_error:
            self._last_error = error
            logger.error("%s.", error)


def _are_loaded(
    targets: Iterable[DatabaseDefinition],
    version: str,
    rows: Sequence[Mapping[str, str | None]],
) -> bool:
    """Return True if `SHOW DATABASES` has this version of the include file, and no later
    definition has replaced a target. It does not list `WILDCARD`.
    """
    listed = {(row["name"], row["host"], row["port"]) for row in rows}
    return any(row["database"] == version for row in rows) and all(
        one.name == WILDCARD or (one.name, ",".join(one.hosts), str(one.port)) in listed
        for one in targets
    )


def _wait_while(condition: Callable[[], bool], deadline: float) -> None:
    while time.monotonic() < deadline and condition():
        time.sleep(CHECK_INTERVAL)
