"""Messages that report whether clients can use the local PostgreSQL server.

A server can be running and still serve no clients, because a debugger or hypervisor has
suspended it, or the postmaster or the disk hangs. A probe detects this by acting as a
client.
"""

from collections.abc import Iterable, Mapping
from typing import ClassVar, Literal, TypeAlias

from regnal.messages.base import LogLine, Observation, Seconds
from regnal.messages.reasons import Reason, because

ClientOperation: TypeAlias = Literal["connection", "statement", "commit", "disk", "log"]
"""The operations that a client depends on, in the order in which it would notice their
failure.
"""


HANG_DESCRIPTIONS: Mapping[ClientOperation, str] = {
    "connection": "new connections get no response",
    "statement": "statements get no response",
    "commit": "commits do not complete",
    "disk": "its disk does not respond",
    "log": "the program that reads its log has stalled, and must be restarted first",
}
"""Description of the failure of each operation."""


def hang_reason(step: ClientOperation) -> Reason:
    return because("CLIENTS_WAIT", step=HANG_DESCRIPTIONS[step])


REPORT_AFTER: Seconds = 10.0
"""Time for which the server must be unresponsive before this is reported. Failing
health checks sooner would only make load balancers drop all clients while no other
primary exists.
"""

MIN_REPORT_AFTER: Seconds = 2.0

MIN_RECORDED_HANG: Seconds = 3.0
"""Shortest hang that is reported afterward, if it ends before `REPORT_AFTER`."""


def probe_interval_factor(frozen_after: Seconds) -> float:
    """Return the factor, at most 1, by which to scale the probe's intervals, so that a
    hang is detected before `frozen_after` elapses.
    """
    if frozen_after <= 0:
        return 1.0
    return min(max(frozen_after, MIN_REPORT_AFTER), REPORT_AFTER) / REPORT_AFTER


def report_delay(frozen_after: Seconds | None) -> Seconds:
    """Return how long a hang has lasted when it is first reported. None stands for the
    default setting.
    """
    return REPORT_AFTER * probe_interval_factor(frozen_after or 0.0)


class ServiceObserved(Observation):
    """PostgreSQL is blocked and does not serve clients.  Reported after some seconds,
    repeatedly while it lasts, and when it ends.  The daemon does not report a server that is
    only slow."""

    kind: Literal["service_observed"] = "service_observed"
    routine: ClassVar[bool] = True
    volatile_fields: ClassVar[frozenset[str]] = frozenset(
        {"silent_for", "wal_idle_for"}
    )
    silent_for: Seconds
    """Time for which the server has been unresponsive, or 0 if it serves clients."""

    waits_for: ClientOperation | None
    """The operation that is blocked, or None if the server serves clients."""

    wal_idle_for: Seconds | None = None
    """How long the server has written no WAL; 0 if it wrote some recently, or if that could
    not be determined.  None in reports of `regnal observe` and of earlier releases."""

    lasted: Seconds = 0.0
    """The duration of a hang that has just ended and was too short to be reported while it
    lasted, or 0 if there was none."""

    @property
    def hung_for(self) -> Seconds:
        """Return the time for which the server has been blocked and has also written no
        WAL.
        """
        if self.wal_idle_for is None:
            return self.silent_for
        return min(self.silent_for, self.wal_idle_for)


class LoginChecked(Observation):
    """New sessions of the daemon fail, or work again. Open sessions may be unaffected."""

    kind: Literal["login_checked"] = "login_checked"
    postmaster_pid: int
    error: str | None
    """The server's or the driver's message, or None if the login succeeded."""

    affects_every_client: bool = False
    """True if the error proves that no client can log in, as any user to any database."""

    waits_for_lock: bool = False
    """True if the login timed out while new sessions were waiting for a lock."""

    is_shutting_down: bool = False
    """True if the server is performing a shutdown that the daemon did not request."""

    lacks_server_error: bool = False
    """True if the login failed without an error from the server, for example because it
    timed out or the socket file is missing.
    """

    @property
    def reason(self) -> Reason | None:
        """Return the problem to report, or None if the login succeeded."""
        if self.error is None:
            return None
        if self.is_shutting_down:
            return because("UNREQUESTED_SHUTDOWN")
        if self.waits_for_lock:
            return because("LOGINS_WAIT_FOR_LOCK")
        code = "NO_CLIENT_CAN_LOG_IN" if self.affects_every_client else "LOGIN_FAILED"
        return because(code, error=self.error)

    def log_lines(self) -> Iterable[LogLine]:
        if self.reason is None:
            yield LogLine("info", "PostgreSQL accepts new sessions again")
        else:
            level: Literal["error", "warning"] = (
                "error" if self.affects_every_client else "warning"
            )
            yield LogLine(level, str(self.reason))


class ReloadChecked(Observation):
    """An error in the configuration files makes PostgreSQL ignore a reload, or no longer does."""

    kind: Literal["reload_checked"] = "reload_checked"
    error: str | None
    """PostgreSQL's description of the first error, with its file and line, or None."""

    @property
    def reason(self) -> Reason | None:
        """Return the problem to report, or None if there is none."""
        return (
            None
            if self.error is None
            else because("RELOAD_IMPOSSIBLE", error=self.error)
        )

    def log_lines(self) -> Iterable[LogLine]:
        if self.reason is not None:
            yield LogLine("warning", str(self.reason))


class UpstreamLoginChecked(Observation):
    """The upstream of a standby that does not stream refuses replication logins, is unreachable,
    lacks the WAL or has another database system, or that problem has ended.
    """

    kind: Literal["upstream_login_checked"] = "upstream_login_checked"
    upstream: str
    """The member's name, or the host if the name is unknown."""

    error: str | None
    """The upstream's message, or None if the refusal has ended."""

    code: Literal[
        "REPLICATION_REFUSED",
        "UPSTREAM_UNREACHABLE",
        "UPSTREAM_LACKS_WAL",
        "UPSTREAM_OTHER_SYSTEM",
    ] = "REPLICATION_REFUSED"
    """The reason code. Journals that lack it recorded only refused logins."""

    @property
    def reason(self) -> Reason | None:
        """Return the problem to report, or None if there is none."""
        if self.error is None:
            return None
        return because(self.code, upstream=self.upstream, error=self.error)

    def log_lines(self) -> Iterable[LogLine]:
        if self.reason is not None:
            yield LogLine("warning", str(self.reason))


class StartDelayed(Observation):
    """The server that is being started still accepts no connections."""

    kind: Literal["start_delayed"] = "start_delayed"
    report_template: ClassVar[str] = "{reason}"
    reason: Reason

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("warning", str(self.reason))


class OperationDelayed(Observation):
    """The PostgreSQL command in progress takes long, or no longer does."""

    kind: Literal["operation_delayed"] = "operation_delayed"
    reason: Reason | None
    """What the command waits for, or None if it has ended."""

    def log_lines(self) -> Iterable[LogLine]:
        if self.reason is not None:
            yield LogLine("info", str(self.reason))


class ServerKilled(Observation):
    """All local PostgreSQL processes have received SIGKILL, but some have not exited.

    They are blocked in the kernel, for example on an unresponsive disk. They can never
    run again to write or acknowledge anything.
    """

    kind: Literal["server_killed"] = "server_killed"
    postmaster_pid: int
