"""The public Python API: subscribe to events, read and explain journals, and query or
operate a cluster. docs/api.md has examples.

A *place* is what the `regnal` command accepts: a journal directory or a parent of
several, a bundle, `http(s)://HOST:PORT` for any member, or `nats://HOST:PORT/CLUSTER`.
`config_file` is a configuration file whose `ctl`, `restapi` and `nats` sections give the
credentials and certificates. Warnings go to the logger `regnal.api`.
"""

import logging
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from datetime import datetime
from os import PathLike, fspath
from pathlib import Path
from typing import Any, Self

import click

from regnal.bridges.http.member_pools import CertificateUnusable
from regnal.cli.analysis.event_sources import EventSourceUnusable
from regnal.cli.analysis.events import (
    EventFilter,
    RecentEvents,
    live_events,
    past_events,
)
from regnal.cli.analysis.explain_options import build_report, investigate
from regnal.cli.analysis.sources import SourceOptions, client_options, open_sources
from regnal.events.cloudevents import CloudEvent
from regnal.events.patterns import describe_unknown_patterns
from regnal.journal.hlc import format_wall_time
from regnal.journal.progress import ignore_progress
from regnal.journal.reader import JournalRecord, JournalWindow, scan
from regnal.operations.rest_client import (
    MemberUnreachable,
    Method,
    RestClient,
    RestResponse,
)
from regnal.replay.explain.investigation import NoSuchIncident
from regnal.replay.explain.report import IncidentTold, Story
from regnal.replay.sources.journal_set import JournalSet
from regnal.replay.sources.rest import ANONYMOUS, split_url

__all__ = [
    "Cluster",
    "Event",
    "Incident",
    "Member",
    "NoResponse",
    "Record",
    "RegnalError",
    "Report",
    "RequestFailed",
    "explain",
    "list_incidents",
    "read_events",
    "read_journal",
    "subscribe",
]

logger = logging.getLogger(__name__)

Place = str | PathLike[str]

Event = CloudEvent
"""A public event. Its attributes are the fields of `regnal events --json`."""

Incident = IncidentTold
"""An incident's summary. Its attributes are the fields of `regnal explain -l -f json`."""

Report = Story
"""An incident's report. Its attributes are the fields of `regnal explain -f json`."""


class RegnalError(Exception):
    """The base class of this module's errors. The message gives the reason."""


class NoResponse(RegnalError):
    """A member did not respond. The request may or may not have been carried out."""


class RequestFailed(RegnalError):
    """A member responded with an error. After status 503 or 504, the message can state
    that the result is still unknown.
    """

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{text} (status {status})")
        self.status = status


@dataclass(frozen=True)
class Record:
    """A record of a member's journal."""

    member: str
    number: int
    time: datetime
    kind: str
    fields: Mapping[str, Any]
    """The record as docs/contracts.md specifies it, with secrets masked."""


@dataclass(frozen=True)
class Member:
    """A member, as `GET /cluster` lists it."""

    name: str
    role: str
    """`leader`, `standby_leader`, `sync_standby`, `quorum_standby` or `replica`."""

    state: str
    lag_bytes: int | None
    """The replication lag, or None for the leader or if it is unknown."""

    fields: Mapping[str, Any]
    """The complete entry, with `host`, `port`, `api_url`, `timeline` and `tags`."""

    group: int | None = None
    """The Citus group, or None without Citus or if the response, like Patroni's, names none."""

    citus_problems: tuple[str, ...] = ()
    """On the leader of a Citus group, what is wrong with the metadata of Citus."""


def subscribe(
    *places: Place,
    types: Sequence[str] = (),
    since: datetime | None = None,
    config_file: Place | None = None,
) -> Generator[Event]:
    """Yield events as they occur, until the generator is closed.

    `types` are patterns such as `failover.*`; the default is all events. Without `since`,
    the subscription starts shortly after the iteration does. A lost connection is logged
    and resumed. docs/api.md states the limits.
    """
    with _as_regnal_error():
        sources = _sources(places, since, None, config_file)
        with closing(live_events(sources, _warn)) as events:
            yield from _select(events, types)


def read_events(
    *places: Place,
    types: Sequence[str] = (),
    since: datetime | None = None,
    config_file: Place | None = None,
) -> list[Event]:
    """Return the past events in time order, each one once."""
    with _as_regnal_error():
        sources = _sources(places, since, None, config_file)
        events = past_events(sources, _warn, ignore_progress)
        return list(_select(iter(events), types))


def read_journal(
    *places: Place,
    since: datetime | None = None,
    until: datetime | None = None,
    config_file: Place | None = None,
) -> Generator[Record]:
    """Yield the records of one member after another. Damage is logged and skipped."""
    sources = _sources(places, since, until, config_file)
    with _open(sources) as journals:
        window = JournalWindow(since=sources.since, until=sources.until)
        for journal in journals.journals:
            for one in scan(journal.directory, window):
                if isinstance(one, JournalRecord):
                    time = datetime.fromisoformat(one.wall)
                    yield Record(journal.member, one.n, time, one.kind, one.fields)
                elif one.is_serious:
                    logger.warning("%s: %s", journal.member, one)


def list_incidents(
    *places: Place, since: datetime | None = None, config_file: Place | None = None
) -> list[Incident]:
    """Return the incidents that the journals or logs show, oldest first."""
    sources = _sources(places, since, None, config_file)
    with _open(sources, may_be_logs=True) as journals:
        found, _ = investigate(journals, sources.since, None, ignore_progress)
        return list(found.list_incidents())


def explain(
    *places: Place,
    incident: str = "latest",
    since: datetime | None = None,
    config_file: Place | None = None,
) -> Report:
    """Return the report of the incident with this name, or of the latest one."""
    sources = _sources(places, since, None, config_file)
    with _open(sources, may_be_logs=True) as journals:
        found, logs = investigate(journals, sources.since, None, ignore_progress)
        return build_report(found, incident, logs)


class Cluster:
    """A client for the REST API of a cluster of Regnal or Patroni members.

    Each call asks the `urls` in order for the current members, so it can fail while the
    DCS is unreachable. A request that changes something is then sent once, and never
    retried. `timeout` is in seconds. Use the object in a `with` statement, or call `close`.

    With Citus, the object operates on one group, to which all `urls` must belong. A URL that
    reports a group other than `group`, or than the first one reported, is not used.
    """

    def __init__(
        self,
        *urls: str,
        config_file: Place | None = None,
        timeout: float = 120.0,
        group: int | None = None,
    ) -> None:
        with _as_regnal_error():
            options = client_options(_sources(urls, None, None, config_file))
        options = options or ANONYMOUS
        self._urls = []
        for position, url in enumerate(urls, 1):
            base, credentials = split_url(url)
            if base is None:
                raise RegnalError(f"URL {position} is not of the form http://HOST:PORT")
            self._urls.append(base)
            options = replace(options, credentials=credentials or options.credentials)
        self._client = RestClient(options, "regnal.api")
        self._timeout = timeout
        self._group = group

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._client.close()

    def members(self) -> list[Member]:
        """Return the members, sorted by name."""
        return self._read_members()[1]

    def leader(self) -> Member | None:
        """Return the leader, or None if there is none."""
        return next((one for one in self.members() if "leader" in one.role), None)

    def status(self, member: str) -> dict[str, Any]:
        """Return the member's own status, as `GET /patroni` does."""
        return self._request(member, "GET", "patroni").document()

    def config(self) -> dict[str, Any]:
        """Return the dynamic configuration."""
        return self._request(None, "GET", "config").document()

    def change_config(self, patch: Mapping[str, Any]) -> dict[str, Any]:
        """Merge `patch` into the dynamic configuration and return the result. None
        removes a key. The warnings that a Regnal member returns are logged.
        """
        return self._request(None, "PATCH", "config", patch).document()

    def pause(self) -> None:
        """Set `pause`, which turns off automatic failover once the members read it."""
        self.change_config({"pause": True})

    def resume(self) -> None:
        """Remove `pause`. This does not wait for the members either."""
        self.change_config({"pause": None})

    def switchover(self, candidate: str | None = None) -> str:
        """Move the leader role to `candidate`, or to the best replica. Return the
        response text. Check `leader` afterward, because another member can win.
        """
        if candidate == "":
            raise RegnalError(
                "candidate is empty; pass None to choose the best replica"
            )
        leader = self.leader()
        if leader is None:
            raise RegnalError("cannot switch over: the cluster has no leader")
        body = {"leader": leader.name, "candidate": candidate}
        return self._request(leader.name, "POST", "switchover", body).text

    def restart(self, member: str) -> None:
        """Restart the member's PostgreSQL, and wait until it is running."""
        self._request(member, "POST", "restart", {})

    def reinitialize(self, member: str) -> None:
        """Start to delete the replica's data directory and to clone it again. For a
        Regnal member, `status` reports the outcome in the field `reinitialize`.
        """
        self._request(member, "POST", "reinitialize", {})

    def _read_members(self) -> tuple[str, list[Member]]:
        """Return the first URL that has a current list of the members, and that list."""
        failures = []
        for url in self._urls:
            try:
                with _as_regnal_error():
                    response = self._client.request_url(url, "GET", "cluster")
            except NoResponse as error:
                failures.append(str(error))
                continue
            document = response.document()
            entries, group = document.get("members"), document.get("group")
            if response.status != 200 or not isinstance(entries, list):
                failures.append(f"{url} has no current list (status {response.status})")
            elif group is not None and self._group not in (None, group):
                failures.append(f"{url} is in Citus group {group}, not {self._group}")
            else:
                self._group = self._group if group is None else group
                return url, [_member(entry, group) for entry in entries]
        raise RegnalError(f"could not list the members: {'; '.join(failures)}")

    def _request(
        self,
        member: str | None,
        method: Method,
        path: str,
        body: Mapping[str, Any] | None = None,
    ) -> RestResponse:
        """Send a request to the member or, if it is None, to one that responds."""
        url, members = self._read_members()
        if member is not None:
            urls = {one.name: one.fields.get("api_url") for one in members}
            if member not in urls:
                raise RegnalError(f"{member} is not one of {', '.join(urls)}")
            url = split_url(str(urls[member]))[0] or ""
        with _as_regnal_error():
            response = self._client.request_url(
                url, method, path, body, timeout=self._timeout, recipient=member
            )
        if response.status not in (200, 202):
            raise RequestFailed(response.status, response.text)
        for warning in response.warnings:
            logger.warning("%s", warning)
        return response


def _member(entry: dict[str, Any], group: int | None) -> Member:
    lag = entry.get("lag")
    lag_bytes = lag if isinstance(lag, int) else None
    state = entry.get("state") or "unknown"
    problems = tuple(entry.get("citus_problems") or ())
    return Member(
        entry["name"], entry["role"], state, lag_bytes, entry, group, problems
    )


def _sources(
    places: Sequence[Place],
    since: datetime | None,
    until: datetime | None,
    config_file: Place | None,
) -> SourceOptions:
    if not places:
        raise RegnalError("specify at least one place, such as http://HOST:8008")
    path = None if config_file is None else Path(config_file)
    if path is not None and not path.exists():
        raise RegnalError(f"config_file {path} does not exist")
    names = tuple(fspath(place) for place in places)
    start, end = _wall_time("since", since), _wall_time("until", until)
    return SourceOptions(names, start, end, path, False)


def _wall_time(name: str, time: object) -> str | None:
    if time is None:
        return None
    if not isinstance(time, datetime):
        raise RegnalError(
            f"{name} is {time!r}; pass a datetime, such as "
            "datetime.now(UTC) - timedelta(hours=1)"
        )
    return format_wall_time(round(time.timestamp() * 1e6))


def _select(events: Iterator[Event], types: Sequence[str]) -> Iterator[Event]:
    patterns = (types,) if isinstance(types, str) else tuple(types)
    for warning in describe_unknown_patterns(patterns):
        _warn(warning)
    selection, seen = EventFilter(patterns, (), None), RecentEvents()
    return (one for one in events if selection.matches(one) and seen.is_new(one))


@contextmanager
def _open(sources: SourceOptions, *, may_be_logs: bool = False) -> Iterator[JournalSet]:
    with (
        _as_regnal_error(),
        open_sources(
            sources,
            may_be_logs=may_be_logs,
            reads_all_groups=True,
            progress=ignore_progress,
        ) as journals,
    ):
        for problem in journals.problems:
            _warn(str(problem))
        yield journals


@contextmanager
def _as_regnal_error() -> Iterator[None]:
    try:
        yield
    except MemberUnreachable as error:
        raise NoResponse(str(error)) from error
    except NoSuchIncident as error:
        raise RegnalError(error.describe("list_incidents()")) from error
    except (
        click.ClickException,
        CertificateUnusable,
        EventSourceUnusable,
    ) as error:
        raise RegnalError(str(error)) from error


def _warn(text: str) -> None:
    logger.warning("%s", text)
