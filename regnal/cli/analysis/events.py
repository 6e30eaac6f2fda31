"""`regnal events`: list a cluster's past events, or follow new ones."""

import queue
import threading
from collections import OrderedDict
from collections.abc import Generator, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

import click

from regnal.bridges.error_text import without_errno
from regnal.cli.analysis.event_sources import (
    POLL_INTERVAL,
    EventSourceUnusable,
    FollowOptions,
    WarningHandler,
    follow_sources,
    read_journal_events,
    read_stream_events,
)
from regnal.cli.analysis.filter_hints import print_filter_hints
from regnal.cli.analysis.sources import (
    SourceOptions,
    client_options,
    config_option,
    insecure_option,
    nats_options_of_sources,
    open_sources,
    since_option,
    sources_argument,
    until_option,
)
from regnal.cli.terminal import styled
from regnal.events.cloudevents import CloudEvent
from regnal.events.patterns import describe_unknown_patterns
from regnal.events.text import EventSeverity, format_values, severity_of
from regnal.journal.event_layout import short_event_name
from regnal.journal.progress import Progress
from regnal.replay.sources.rest import ANONYMOUS

RECENT_EVENTS = 10_000
"""The number of recent events that are kept to suppress duplicates."""

MAXIMUM_QUEUED = 1000
"""The number of events that can wait for a slow consumer before reading pauses."""

HELP = """\
List a cluster's public events, or follow new ones with -f.

A PLACE is a member's journal directory or a parent of several, a bundle,
http(s)://HOST:PORT for the REST API of any member (the others are discovered), or
nats://HOST:PORT/CLUSTER for the event stream. An event that several members report is
shown once. With -f, a PLACE must be a REST API, a NATS server or one local journal.

\b
Examples:
  regnal events http://127.0.0.1:8008 --since 1d
  regnal events -f http://127.0.0.1:8008
  regnal events -f nats://10.0.0.7:4222/demo --type 'failover.*' --json
  regnal events pg1.journal pg2.journal --member pg2 --since 10m
"""

_Delivery = CloudEvent | str | EventSourceUnusable
"""An event, a warning or a failure."""

_COLORS: Mapping[EventSeverity, str] = {
    "bad": "red",
    "doubtful": "yellow",
    "good": "green",
}


class EventFilter(NamedTuple):
    names: tuple[str, ...]
    members: tuple[str, ...]
    until: str | None

    def matches(self, event: CloudEvent) -> bool:
        if self.members and event.subject not in self.members:
            return False
        if self.until is not None and event.time >= self.until:
            return False
        known = (short_event_name(event.type), event.type)
        return not self.names or any(
            fnmatchcase(name, pattern) for name in known for pattern in self.names
        )


class RecentEvents:
    """A bounded set of recently shown events, used to suppress duplicates."""

    def __init__(self) -> None:
        self._keys: OrderedDict[str, None] = OrderedDict()

    def is_new(self, event: CloudEvent) -> bool:
        # A new journal reuses the IDs of a lost one.
        key = f"{event.key} {event.time}" if event.journalid in event.id else event.key
        if key in self._keys:
            return False
        self._keys[key] = None
        if len(self._keys) > RECENT_EVENTS:
            self._keys.popitem(last=False)
        return True


@click.command("events", help=HELP)
@sources_argument
@click.option(
    "-f",
    "--follow",
    "is_followed",
    is_flag=True,
    help="Keep printing new events as they occur.",
)
@click.option(
    "--type",
    "names",
    multiple=True,
    metavar="NAME",
    help="Only these events, such as leader.elected or 'failover.*'.",
)
@click.option(
    "--member",
    "members",
    multiple=True,
    help="Only events about this member (repeatable).",
)
@since_option
@until_option
@click.option(
    "-n",
    "--lines",
    type=click.IntRange(min=1),
    help="Print only the last N events. With -f, exit after N events.",
)
@click.option(
    "--json", "as_json", is_flag=True, help="Print CloudEvents as JSON lines."
)
@config_option
@insecure_option
def events_command(
    places: tuple[str, ...],
    is_followed: bool,
    names: tuple[str, ...],
    members: tuple[str, ...],
    lines: int | None,
    as_json: bool,
    since: str | None,
    until: str | None,
    config_file: Path | None,
    insecure: bool,
) -> None:
    sources = SourceOptions(places, since, until, config_file, insecure)
    event_filter = EventFilter(names, members, until)
    for warning in describe_unknown_patterns(names):
        _print_warning(warning)
    try:
        found: Iterable[CloudEvent]
        if is_followed:
            found = live_events(sources, _print_warning, members)
        else:
            found = past_events(sources, _print_warning)
            subjects = {event.subject for event in found}
            print_filter_hints("event", "--member", members, subjects)
        seen = RecentEvents()
        shown = (e for e in found if event_filter.matches(e) and seen.is_new(e))
        if is_followed:
            for number, event in enumerate(shown, 1):
                _print(event, as_json=as_json)
                if number == lines:
                    return
            return
        events = list(shown)
        for event in events[-lines:] if lines else events:
            _print(event, as_json=as_json)
    except EventSourceUnusable as error:
        raise click.ClickException(str(error)) from error


def past_events(
    sources: SourceOptions, on_warning: WarningHandler, progress: Progress | None = None
) -> list[CloudEvent]:
    """Return the past events from all sources, in time order."""
    streams = [
        source for source in sources.places if source.startswith(("nats://", "tls://"))
    ]
    others = tuple(source for source in sources.places if source not in streams)
    nats = nats_options_of_sources(sources) if streams else None
    found = [
        e for source in streams for e in read_stream_events(source, sources.since, nats)
    ]
    if others:
        with open_sources(
            replace(sources, places=others), progress=progress, reads_all_groups=True
        ) as case:
            groups = case.all_groups
            for problem in dict.fromkeys(p for one in groups for p in one.problems):
                on_warning(str(problem))
            found += [event for one in groups for event in read_journal_events(one)]
    since = sources.since
    selected = [event for event in found if since is None or event.time >= since]
    return sorted(selected, key=lambda event: event.time)


def live_events(
    sources: SourceOptions, on_warning: WarningHandler, members: Sequence[str] = ()
) -> Generator[CloudEvent]:
    """Yield new events from all sources, including duplicates, until closed.

    Warn about each of `members` that a source does not know; it may still join. Raise
    EventSourceUnusable if a source is invalid, or denies access from the start.
    """
    inbox: queue.Queue[_Delivery] = queue.Queue(MAXIMUM_QUEUED)
    stop = threading.Event()

    def deliver(item: _Delivery) -> None:
        while not stop.is_set():
            with suppress(queue.Full):
                inbox.put(item, timeout=POLL_INTERVAL)
                break

    def check_members(source: str, known: set[str]) -> None:
        for name in sorted(set(members) - known):
            deliver(f"{source} shows no member {name}, only {', '.join(sorted(known))}")

    client = client_options(sources) or ANONYMOUS
    nats = nats_options_of_sources(sources)
    try:
        options = FollowOptions(
            sources.since, client, nats, stop, deliver, check_members
        )
        follow_sources(sources.places, options, deliver, deliver)
        while True:
            item = inbox.get()
            if isinstance(item, CloudEvent):
                yield item
            elif isinstance(item, EventSourceUnusable):
                raise item
            else:
                on_warning(item)
    finally:
        stop.set()


def _print_warning(text: str) -> None:
    click.echo(f"Warning: {without_errno(text)}", err=True)


def _print(event: CloudEvent, *, as_json: bool) -> None:
    click.echo(event.json_bytes() if as_json else format_event(event))


def format_event(event: CloudEvent) -> str:
    """Return a colored line such as `2026-11-23 07:31:02.114 pg2 leader.elected
    previous=pg1`.

    `click.echo` removes the colors if the output is not a terminal.
    """
    timestamp = event.time[:23].replace("T", " ")
    name = short_event_name(event.type)
    details = " ".join(format_values(event.data, event.subject))
    if event.reporter != event.subject:
        details += styled(f"  (reported by {event.reporter})", dim=True)
    padded = styled(f"{name:<30}", fg=_COLORS.get(severity_of(name)))
    subject = event.subject
    if event.citusgroup is not None:
        subject = f"{event.citusgroup}/{subject}"
    return f"{timestamp}  {subject:<12}  {padded}  {without_errno(details)}".rstrip()
