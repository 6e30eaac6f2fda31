"""Journal consumers, which convert records to messages for NATS and webhooks and send
them.
"""

import logging
from collections.abc import Callable, Sequence
from fnmatch import fnmatchcase
from typing import Protocol

from regnal.bridges.export import NotSent, OutgoingMessage
from regnal.bridges.webhook.dead_letters import DeadLetters
from regnal.bridges.webhook.sender import (
    WebhookEvent,
    WebhookOptions,
    WebhookRejected,
    WebhookSender,
)
from regnal.events.cloudevents import CONTENT_TYPE, CloudEvent, Reporter
from regnal.events.patterns import describe_unknown_patterns
from regnal.journal.event_layout import event_subject, short_event_name
from regnal.journal.event_layout import message_id as event_message_id
from regnal.journal.hlc import Microseconds, format_wall_time
from regnal.journal.outbox import OutboxGap, OutboxItem
from regnal.journal.public_events import EventReader
from regnal.journal.reader import JournalRecord
from regnal.journal.stream_layout import journal_subject, message_id
from regnal.messages.base import JsonText, Seconds

logger = logging.getLogger(__name__)


class Sink(Protocol):
    """The interface of a connection to a message broker."""

    def send(self, messages: Sequence[OutgoingMessage]) -> int:
        """Send the messages and return their number. Raise NotSent on failure."""
        ...

    def close(self) -> None: ...


class UnavailableSink:
    """A placeholder for an unavailable sink. Every send fails with the given reason."""

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def send(self, messages: Sequence[OutgoingMessage]) -> int:
        raise NotSent(self._reason)

    def close(self) -> None:
        """Do nothing, because there is no connection."""


class EventConsumer:
    """Base class of the consumers that convert journal records to public events."""

    linger: Seconds = 0.2
    """A short batching delay, because subscribers may act on events."""

    def __init__(self, reporter: Reporter, wall: Callable[[], Microseconds]) -> None:
        self._reporter = reporter
        self._wall = wall
        self._reader = EventReader(reporter)

    @property
    def saved_state(self) -> JsonText | None:
        return self._reader.saved_state

    def restore_state(self, saved_state: JsonText | None) -> None:
        self._reader = EventReader(self._reporter, saved_state)

    def tick(self) -> None:
        """Do nothing, because events are never held back."""

    def read_events(self, items: Sequence[OutboxItem]) -> list[CloudEvent]:
        events: list[CloudEvent] = []
        for item in items:
            if isinstance(item, OutboxGap):
                events.append(self._reader.gap(item.first, item.last, self._wall()))
            else:
                events += self._reader.read(item)
        return events


class NatsEventConsumer(EventConsumer):
    """A consumer that publishes public events to NATS (see
    `regnal.runtime.publisher.Consumer`).
    """

    name = "nats-events"

    def __init__(
        self,
        reporter: Reporter,
        wall: Callable[[], Microseconds],
        sink: Sink,
        prefix: str,
    ) -> None:
        """Create the consumer. `prefix` is the prefix of the NATS subjects."""
        super().__init__(reporter, wall)
        self._cluster = reporter.cluster
        self._sink = sink
        self._prefix = prefix

    def convert(self, items: Sequence[OutboxItem]) -> list[OutgoingMessage]:
        return [
            OutgoingMessage(
                event_subject(self._prefix, self._cluster, event),
                event.json_bytes(),
                event_message_id(event),
                CONTENT_TYPE,
            )
            for event in self.read_events(items)
        ]

    def send(self, batch: list[OutgoingMessage]) -> int:
        return self._sink.send(batch) if batch else 0

    def close(self) -> None:
        self._sink.close()


class NatsJournalConsumer:
    """A consumer that publishes the whole journal to NATS, in the layout of
    journal/stream_layout.py.

    Gaps are not published, because the hash chain reveals them. See
    `regnal.runtime.publisher.Consumer`.
    """

    name = "nats-journal"
    linger: Seconds = 2.0
    """A long batching delay, because the records are needed only for later analysis."""

    saved_state: JsonText | None = None

    def __init__(self, reporter: Reporter, sink: Sink) -> None:
        self._cluster, self._member = reporter.cluster, reporter.member
        self._sink = sink

    def restore_state(self, saved_state: JsonText | None) -> None:
        """Do nothing, because this consumer has no state."""

    def tick(self) -> None:
        """Do nothing, because records are never held back."""

    def convert(self, items: Sequence[OutboxItem]) -> list[OutgoingMessage]:
        subject = journal_subject(self._cluster, self._member)
        return [
            OutgoingMessage(
                subject,
                item.stored_line.rstrip(b"\n"),
                message_id(self._cluster, self._member, item.n, item.hash),
                "application/json",
            )
            for item in items
            if isinstance(item, JournalRecord)
        ]

    def send(self, batch: list[OutgoingMessage]) -> int:
        return self._sink.send(batch) if batch else 0

    def close(self) -> None:
        self._sink.close()


class WebhookConsumer(EventConsumer):
    """A consumer that posts events to a webhook, one at a time (see
    `regnal.runtime.publisher.Consumer`).

    An event becomes a dead letter if the receiver rejects it or has been failing for
    longer than `give_up_after`, so that it does not block later events.
    """

    def __init__(
        self,
        reporter: Reporter,
        wall: Callable[[], Microseconds],
        options: WebhookOptions,
        dead_letters: DeadLetters,
    ) -> None:
        super().__init__(reporter, wall)
        self.name = webhook_outbox_name(options.name)
        for warning in describe_unknown_patterns(options.patterns):
            logger.warning("Webhook %s: %s", options.name, warning)
        self._options = options
        self._sender = WebhookSender(options, lambda: wall() / 1e6)
        self._dead_letters = dead_letters
        self._done = 0
        """Number of events in the current batch that were delivered or abandoned."""

        self._failing_since: Microseconds | None = None

    def convert(self, items: Sequence[OutboxItem]) -> list[WebhookEvent]:
        return [
            WebhookEvent(event.key, event.json_bytes())
            for event in self.read_events(items)
            if matches_patterns(event, self._options.patterns)
        ]

    def send(self, batch: list[WebhookEvent]) -> int:
        sent = 0
        while self._done < len(batch):
            sent += self._post(batch[self._done])
            self._done += 1
        self._done = 0
        return sent

    def close(self) -> None:
        self._sender.close()

    def _post(self, letter: WebhookEvent) -> int:
        """Post one event. Return 1 if it was delivered, or 0 if it became a dead
        letter. Raise NotSent if it should be retried.
        """
        try:
            self._sender.post(letter)
        except WebhookRejected as error:
            self._store_dead_letter(letter, str(error))
            return 0
        except NotSent as error:
            now = self._wall()
            if self._failing_since is None:
                self._failing_since = now
            waited = (now - self._failing_since) / 1e6
            if waited < self._options.give_up_after:
                raise
            self._store_dead_letter(letter, str(error))
            return 0
        self._failing_since = None
        return 1

    def _store_dead_letter(self, letter: WebhookEvent, reason: str) -> None:
        """Store an event as a dead letter. Raise NotSent if that fails, so that the
        event is retried.
        """
        try:
            is_kept = self._dead_letters.add(
                letter, format_wall_time(self._wall()), reason
            )
        except OSError as error:
            raise NotSent(
                f"{reason}; could not store it as a dead letter: {error}"
            ) from error
        logger.warning(
            "%s: could not deliver the event %s (%s); %s",
            self.name,
            letter.id,
            reason,
            "use `regnal webhooks` to list and resend dead letters"
            if is_kept
            else "it is lost, because there are too many dead letters",
        )


def webhook_outbox_name(name: str) -> str:
    """Return the outbox name of the webhook with this name."""
    return f"webhook-{name}"


def matches_patterns(event: CloudEvent, patterns: Sequence[str]) -> bool:
    """Return True if the event's name or type matches one of the glob patterns, or if
    there are no patterns.
    """
    if not patterns:
        return True
    names = (short_event_name(event.type), event.type)
    return any(fnmatchcase(name, p) for name in names for p in patterns)
