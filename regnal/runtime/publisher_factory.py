"""Create the publishers for the `nats`, `webhooks` and `otel` sections.

A client library is imported only if the configuration needs it.
"""

import importlib
import importlib.util
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from regnal.bridges.extras import install_command
from regnal.bridges.nats.options import NatsOptions, StreamPlan
from regnal.bridges.webhook.dead_letters import DeadLetters
from regnal.events.cloudevents import Reporter
from regnal.journal.event_layout import event_subject_filter
from regnal.journal.hlc import boot_clock, wall_clock
from regnal.journal.outbox import DIRECTORY, JournalPosition, Outbox
from regnal.journal.stream_layout import PREFIX
from regnal.journal.writer import JournalWriter
from regnal.messages.identity import IdentityTuple
from regnal.runtime.client_options import HasConfiguration
from regnal.runtime.consumers import (
    NatsEventConsumer,
    NatsJournalConsumer,
    Sink,
    UnavailableSink,
    WebhookConsumer,
    webhook_outbox_name,
)
from regnal.runtime.export_options import (
    nats_client_options,
    nats_options,
    otel_options,
    webhook_options,
)
from regnal.runtime.publisher import Consumer, Publisher
from regnal.runtime.telemetry import otel_consumers

logger = logging.getLogger(__name__)

LIBRARY = "nats"
_SINK = "regnal.bridges.nats.publisher"


def publishers(
    configured: HasConfiguration,
    owner: IdentityTuple,
    directory: Path,
    journal: JournalWriter,
) -> tuple[Publisher[Any], ...]:
    """Return all configured publishers, without starting them.

    A new publisher starts at the current end of the journal, except for the one that
    publishes the journal itself, which starts at the beginning.
    """

    def publisher(
        consumer: Consumer[Any], start_after: JournalPosition | None
    ) -> Publisher[Any]:
        outbox = Outbox(directory, consumer.name, start_after=start_after)
        return Publisher(
            consumer, outbox, lambda: journal.head.number, journal.wait_for_record_after
        )

    reporter = Reporter(*owner)
    now = JournalPosition(*journal.head)
    return tuple(
        publisher(consumer, None if consumer.name == NatsJournalConsumer.name else now)
        for consumer in (
            *_nats_consumers(configured, reporter),
            *_webhook_consumers(configured, reporter, directory),
            *_otel_consumers(configured, reporter),
        )
    )


def open_dead_letters(directory: Path, webhook: str) -> DeadLetters:
    """Return the store of undeliverable events for the named webhook. `directory` is
    the journal directory.
    """
    return DeadLetters(
        directory / DIRECTORY / f"{webhook_outbox_name(webhook)}.dead.jsonl"
    )


def _webhook_consumers(
    configured: HasConfiguration, reporter: Reporter, directory: Path
) -> Iterator[Consumer[Any]]:
    for options in webhook_options(configured):
        undelivered = open_dead_letters(directory, options.name)
        yield WebhookConsumer(reporter, wall_clock, options, undelivered)


def _otel_consumers(
    configured: HasConfiguration, reporter: Reporter
) -> Iterator[Consumer[Any]]:
    section = otel_options(configured)
    if section is not None:
        yield from otel_consumers(section, reporter, wall_clock, boot_clock)


def _nats_consumers(
    configured: HasConfiguration, reporter: Reporter
) -> Iterator[Consumer[Any]]:
    nats = nats_options(configured)
    if nats is None:
        return
    prefix = nats.subject_prefix
    if nats.events:
        plan = nats.stream_plan(nats.stream, event_subject_filter(prefix, None))
        sink = _nats_sink(configured, plan)
        yield NatsEventConsumer(reporter, wall_clock, sink, prefix)
    if nats.journal:
        plan = nats.stream_plan(nats.journal_stream, f"{PREFIX}.>")
        yield NatsJournalConsumer(reporter, _nats_sink(configured, plan))


def _nats_sink(configured: HasConfiguration, plan: StreamPlan | None) -> Sink:
    if importlib.util.find_spec(LIBRARY) is None:
        return UnavailableSink(
            f"the Python package nats-py is not installed: {install_command('nats')}"
        )

    def options() -> NatsOptions:
        """Return the connection options with the current secrets."""
        return nats_client_options(configured.document["nats"])

    library: Any = importlib.import_module(_SINK)
    sink: Sink = library.NatsSink(options, plan)
    return sink
