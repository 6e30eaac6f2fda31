"""Parse the reports of pooler agents, and summarize them for `GET /poolers`."""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta

from regnal.bridges.http.bodies import Document
from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen

MAXIMUM_TEXTS = 100
MAXIMUM_TEXT = 300
MAXIMUM_SESSIONS = 1000

TransactionAges = Mapping[int, Seconds]
"""The age of each open transaction, by backend PID."""


class InvalidPoolerReport(Exception):
    """The request body is not a valid report of a pooler agent. The message gives the
    reason.
    """


@frozen
class PoolerReport:
    """The status that a pooler agent sends with each poll."""

    name: str
    databases: tuple[str, ...]
    blocking: tuple[str, ...]
    """The clients that are known to prevent the pooler from pausing now, or prevented
    the current pause.
    """

    held: str | None
    """ID of the command for which the pooler has paused its clients, or None if clients
    are being served.
    """

    instance: str
    """Text that distinguishes agents with the same name."""

    failed: str | None
    """ID of the last command for which the clients could not be paused, if any."""

    error: str | None
    """Why the agent cannot list the clients or update PgBouncer, or None if it can."""

    sessions: Mapping[int, str]
    """The clients that hold a connection to the leader, by backend PID."""

    drained: tuple[MemberName, ...]
    """The members to which the pooler sends no new readers."""

    readers: tuple[str, ...]
    """The clients that still use a drained member."""

    @property
    def key(self) -> tuple[str, str]:
        return self.name, self.instance


def parse_report(document: Document) -> PoolerReport:
    """Parse a pooler agent's report. Raise InvalidPoolerReport if it is invalid."""
    name = document.get("name")
    if not _is_text(name) or not name:
        raise InvalidPoolerReport("name: the pooler's name is missing")
    return PoolerReport(
        name=name,
        databases=_texts(document, "databases"),
        blocking=_texts(document, "blocking"),
        held=_text(document, "held", "the ID of a hold command"),
        instance=_text(document, "instance", "a short string") or "",
        failed=_text(document, "failed", "the ID of a hold command"),
        error=_text(document, "error", "a short string"),
        sessions=_sessions(document),
        drained=_texts(document, "drained"),
        readers=_texts(document, "readers"),
    )


def summarize_report(
    report: PoolerReport, ages: TransactionAges | None, limit: Seconds
) -> Document:
    """Return the entry of `GET /poolers`. A client counts as blocking if its transaction
    is older than `limit`. `ages` is None if PostgreSQL could not be queried.
    """
    error = report.error
    if ages is None and report.sessions:
        error = "could not query the open transactions in PostgreSQL"
    now = datetime.now(UTC)
    old = {
        client: now - timedelta(seconds=age)
        for pid, client in report.sessions.items()
        if (age := (ages or {}).get(pid, 0.0)) > limit
    }
    blocking = [
        *(f"{client}, since {start:%H:%M:%S} UTC" for client, start in old.items()),
        *(one for one in report.blocking if one.rpartition(", since ")[0] not in old),
    ]
    return {
        "name": report.name,
        "databases": report.databases,
        "blocking": blocking[:MAXIMUM_TEXTS],
        "holds": report.held is not None,
        **({"error": error} if error else {}),
    }


def _text(document: Document, field: str, expected: str) -> str | None:
    value: str | None = document.get(field)
    if value is not None and not _is_text(value):
        raise InvalidPoolerReport(f"{field} must be {expected}")
    return value


def _texts(document: Document, field: str) -> tuple[str, ...]:
    texts = document.get(field) or []
    if not isinstance(texts, list) or not all(map(_is_text, texts)):
        raise InvalidPoolerReport(f"{field} must be a list of short strings")
    return tuple(texts[:MAXIMUM_TEXTS])


def _sessions(document: Document) -> dict[int, str]:
    sessions = document.get("sessions") or {}
    try:
        if all(map(_is_text, sessions.values())):
            pairs = list(sessions.items())[:MAXIMUM_SESSIONS]
            return {int(pid): client for pid, client in pairs}
    except AttributeError, ValueError:
        pass
    raise InvalidPoolerReport("sessions must map process IDs to short strings")


def _is_text(value: object) -> bool:
    return isinstance(value, str) and len(value) <= MAXIMUM_TEXT
