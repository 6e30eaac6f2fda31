"""The sources from which `regnal events` reads: journals, members' REST APIs and NATS
streams.
"""

import contextlib
import importlib
import importlib.util
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import parse_qs, unquote, urlsplit

from pydantic import ValidationError

from regnal.bridges.extras import install_command
from regnal.bridges.http.event_listener import (
    AccessDenied,
    MemberListener,
    listener_clock,
)
from regnal.bridges.http.member_pools import (
    CertificateUnusable,
    MemberPools,
    NoMemberResponse,
)
from regnal.bridges.http.options import ClientOptions
from regnal.bridges.nats.options import NatsOptions
from regnal.events.cloudevents import CloudEvent, Reporter
from regnal.journal.event_layout import (
    PREFIX,
    STREAM,
    event_subject_filter,
)
from regnal.journal.following import follow_directory
from regnal.journal.paths import find_journals
from regnal.journal.public_events import EventReader
from regnal.journal.reader import ALL_RECORDS, JournalRecord, scan
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.masking import masked_text
from regnal.replay.sources.discovery import CollectedSources
from regnal.replay.sources.journal_set import JournalSet
from regnal.replay.sources.rest import list_members, split_url

USER_AGENT = "regnal events"
LIBRARY = "nats"
_READER = "regnal.bridges.nats.stream_reader"

POLL_INTERVAL: Seconds = 0.2
"""Polling interval for a local journal."""

RECONNECT_DELAY: Seconds = 2.0
"""Delay before reconnecting to a member or a NATS server."""

DENIED_DELAY: Seconds = 60.0
"""Delay before reconnecting to a member that denied access, which journals each attempt."""

DISCOVERY_INTERVAL: Seconds = 3.0
"""Interval between requests for the list of members."""

EventHandler = Callable[[CloudEvent], None]
WarningHandler = Callable[[str], None]
"""A callback that receives a warning message."""

MembersHandler = Callable[[str, set[MemberName]], None]
"""A callback that receives a REST API or a journal, and the members that it knows at first."""


class EventSourceUnusable(Exception):
    """An event source cannot be used. The exception message gives the reason and the
    remedy.
    """


class _NatsSource(NamedTuple):
    masked_url: str
    """The URL with its password masked, for messages."""

    server: str
    stream: str
    subjects: str


class FollowOptions(NamedTuple):
    """The start time and the connection options for following events."""

    since: str | None
    """The start time in the format of `format_wall_time`, or None for new events only."""

    client: ClientOptions
    nats: NatsOptions | None
    stop: threading.Event
    """The signal for the threads to exit. Each does so when its source next sends an
    event or a keepalive.
    """

    on_failure: Callable[[EventSourceUnusable], None]
    """A callback for a source that has been given up."""

    on_members: MembersHandler


def read_journal_events(case: JournalSet) -> Iterator[CloudEvent]:
    """Yield the events in the journals, one member after another."""
    for journal in case.journals:
        reader = EventReader(journal.identity)
        for item in scan(journal.directory):
            if isinstance(item, JournalRecord):
                yield from reader.read(item)


def read_stream_events(
    source: str, since: str | None, nats: NatsOptions | None
) -> Iterator[CloudEvent]:
    """Yield the events that are stored in a NATS stream. Raise EventSourceUnusable on
    failure.
    """
    location, library = _parse_nats_source(source), _import_nats_reader()
    start = None if since is None else datetime.fromisoformat(since)
    try:
        with library.StreamReader(location.server, nats) as reader:
            for message in reader.messages(location.stream, location.subjects, start):
                event = _parse_event(message.payload)
                if event is not None:
                    yield event
    except library.StreamUnreadable as error:
        raise EventSourceUnusable(f"{location.masked_url}: {error}") from error


def follow_sources(
    sources: Sequence[str],
    options: FollowOptions,
    on_event: EventHandler,
    on_warning: WarningHandler,
) -> None:
    """Start following the sources, passing each event to `on_event` and each warning to
    `on_warning`.

    Each member, stream and journal gets a daemon thread that runs until `options.stop`
    is set. Raise `EventSourceUnusable` if a source is invalid.
    """
    jobs: list[Callable[[], None]] = []
    members: list[str] = []
    for source in sources:
        scheme = source.partition("://")[0]
        if scheme in ("http", "https"):
            members.append(source)
        elif scheme in ("nats", "tls") and "://" in source:
            location, library = _parse_nats_source(source), _import_nats_reader()
            jobs.append(
                partial(
                    _follow_stream, location, library, options, on_event, on_warning
                )
            )
        else:
            directory = _single_journal(source)
            jobs.append(lambda d=directory: _follow_journal(d, options, on_event))  # type: ignore[misc]
    for source in members:
        _ClusterFollower(source, options, on_event, on_warning).start()
    for job in jobs:
        threading.Thread(target=job, name="listen", daemon=True).start()


class _ClusterFollower:
    """A follower of the event streams of one member and of all members discovered
    through it.
    """

    def __init__(
        self,
        source: str,
        options: FollowOptions,
        on_event: EventHandler,
        on_warning: WarningHandler,
    ) -> None:
        base, account = split_url(source)
        if base is None:
            raise EventSourceUnusable(
                f"{masked_text(source)} is not the address of a REST API; write "
                "http://HOST:PORT"
            )
        client = options.client
        if account is not None:
            client = replace(client, credentials=account)
        self._base = base
        self._pools = MemberPools(client, USER_AGENT)
        self._options = options
        self._on_event = on_event
        self._on_warning = on_warning
        self._started_at = listener_clock()
        self._own_name: MemberName | None = None
        self._others: dict[MemberName, str] = {}
        """The address of each discovered member. Only the discovery thread changes it."""

    def start(self) -> None:
        self._start_listening(self._base, None)
        threading.Thread(target=self._keep_discovering, daemon=True).start()

    def _keep_discovering(self) -> None:
        is_reported = False
        while not self._options.stop.is_set():
            listed = self._discover_members()
            if listed and not is_reported:
                self._options.on_members(self._base, listed)
                is_reported = True
            self._options.stop.wait(DISCOVERY_INTERVAL)
        self._pools.close()

    def _discover_members(self) -> set[MemberName]:
        """Follow the new members and addresses in the first list that can be retrieved.
        Return the names that were found.
        """
        listed: set[MemberName] = set()
        for base in (self._base, *self._others.values()):
            first, *others = list_members(base, self._pools, CollectedSources())
            listed.update(one.name for one in (first, *others) if one.name)
            if base == self._base:
                # Its published address can differ from the given one, behind a tunnel.
                self._own_name = self._own_name or first.name
            for name, address, is_reachable, _ in others:
                if not name or not is_reachable or name == self._own_name:
                    continue
                if address not in (self._base, self._others.get(name)):
                    self._others[name] = address
                    self._start_listening(address, name)
            if others or self._options.stop.is_set():
                break
        return listed

    def _start_listening(self, base: str, name: MemberName | None) -> None:
        """Follow a discovered member or, if `name` is None, the given one."""
        started_at: Instant | None = None if name is None else self._started_at
        listener = MemberListener(
            base,
            self._pools,
            since=self._options.since,
            follow=True,
            started_at=started_at,
        )
        threading.Thread(
            target=self._listen, args=(listener, name), name=base, daemon=True
        ).start()

    def _listen(self, listener: MemberListener, name: MemberName | None) -> None:
        last_error, stop = "", self._options.stop
        while not stop.is_set() and (not name or self._others[name] == listener.base):
            delay = RECONNECT_DELAY
            try:
                for document in listener.events(stop):
                    last_error = ""
                    if (event := _validate_event(document)) is not None:
                        self._on_event(event)
                reason = "the connection was closed"
            except AccessDenied as error:
                if name is None and not listener.is_connected.is_set():
                    failure = EventSourceUnusable(f"{listener.base}: {error}")
                    self._options.on_failure(failure)
                    break
                reason, delay = str(error), DENIED_DELAY
            except (NoMemberResponse, CertificateUnusable) as error:
                reason = str(error)
            if reason != last_error:
                self._on_warning(f"{listener.base}: {reason}; retrying")
                last_error = reason
            stop.wait(delay)
        self._pools.close()


def _follow_stream(
    location: _NatsSource,
    library: Any,
    options: FollowOptions,
    on_event: EventHandler,
    on_warning: WarningHandler,
) -> None:
    since = None if options.since is None else datetime.fromisoformat(options.since)
    started = datetime.now(UTC)
    last = None
    last_error = ""
    while not options.stop.is_set():
        try:
            with library.StreamReader(location.server, options.nats) as reader:
                for message in reader.follow(
                    location.stream, location.subjects, since, last
                ):
                    last_error = ""
                    if options.stop.is_set():
                        return
                    if message is None:
                        continue
                    event = _parse_event(message.payload)
                    if event is not None:
                        on_event(event)
                    last = message if message.sequence else last
        except library.StreamUnreadable as error:
            if str(error) != last_error:
                last_error = str(error)
                on_warning(f"{location.masked_url}: {last_error}; retrying")
        if last is None and since is None:
            since = started  # do not miss events while disconnected
        options.stop.wait(RECONNECT_DELAY)


def _follow_journal(
    directory: Path, options: FollowOptions, on_event: EventHandler
) -> None:
    """Follow a local journal. It is read from the start, because earlier records are
    needed to interpret later ones.
    """
    reader: EventReader | None = None
    is_past = options.since is None  # without --since, skip existing events
    subjects: set[MemberName] = set()
    is_reported = False
    for item in follow_directory(directory, ALL_RECORDS):
        if isinstance(item, int):
            is_past = False
            if subjects and not is_reported:
                options.on_members(str(directory), subjects)
                is_reported = True
            if options.stop.wait(POLL_INTERVAL):
                return
        elif isinstance(item, JournalRecord):
            if reader is None or item.n == 1:
                reader = EventReader(Reporter.from_start_record(item.fields))
            events = reader.read(item)
            if not is_reported:
                subjects.update(event.subject for event in events)
            if not is_past and (options.since is None or item.wall >= options.since):
                for event in events:
                    on_event(event)


def _single_journal(source: str) -> Path:
    if not Path(source).is_dir():
        raise EventSourceUnusable(
            f"{masked_text(source)} cannot be followed; specify http://HOST:PORT of any "
            "member, nats://HOST:PORT/CLUSTER, or a journal directory"
        )
    found = list(find_journals(Path(source)))
    if len(found) != 1:
        raise EventSourceUnusable(
            f"{source}: to follow a journal, specify the directory of one member"
        )
    return found[0]


def _parse_nats_source(source: str) -> _NatsSource:
    """Parse `nats://HOST:PORT[/SCOPE][?stream=NAME&prefix=SUBJECT]`. Raise
    EventSourceUnusable if it is invalid.
    """
    masked_url = masked_text(source)
    try:
        parts = urlsplit(source)
        _ = parts.port
    except ValueError as error:
        raise EventSourceUnusable(f"{masked_url}: not a valid URL: {error}") from error
    if not parts.hostname:
        raise EventSourceUnusable(f"{masked_url}: use nats://HOST:PORT/CLUSTER")
    query = parse_qs(parts.query)
    prefix = query.get("prefix", [PREFIX])[-1]
    scope = unquote(parts.path.strip("/")) or None
    return _NatsSource(
        masked_url,
        f"{parts.scheme}://{parts.netloc}",
        query.get("stream", [STREAM])[-1],
        event_subject_filter(prefix, scope),
    )


def _import_nats_reader() -> Any:
    """Import the NATS reader, whose client library is optional. Raise EventSourceUnusable if
    the library is missing.
    """
    if importlib.util.find_spec(LIBRARY) is None:
        raise EventSourceUnusable(
            f"the Python package nats-py is not installed: {install_command('nats')}"
        )
    return importlib.import_module(_READER)


def _parse_event(payload: bytes) -> CloudEvent | None:
    """Parse a message as a CloudEvent. Return None for any other content."""
    with contextlib.suppress(ValidationError):
        return CloudEvent.model_validate_json(payload)
    return None


def _validate_event(document: dict[str, Any]) -> CloudEvent | None:
    with contextlib.suppress(ValidationError):
        return CloudEvent.model_validate(document)
    return None
