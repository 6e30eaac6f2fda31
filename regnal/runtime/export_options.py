"""Convert the `nats`, `webhooks` and `otel` sections to the options of their bridges.

Secrets reach the bridges only through these options, and never through messages.
"""

import hashlib
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from regnal.bridges.nats.options import NatsOptions, StreamPlan
from regnal.bridges.otlp.options import OtlpOptions, basic_authorization
from regnal.bridges.webhook.sender import WebhookOptions
from regnal.configuration.schema_publishing import WEBHOOK
from regnal.configuration.validation import with_defaults
from regnal.messages.base import Bytes, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.masking import masked_text
from regnal.runtime.client_options import HasConfiguration, optional_path


@frozen
class OtelSection:
    """The `otel` section."""

    client: OtlpOptions
    traces: bool
    metrics: bool
    logs: bool
    sampling: float
    """Fraction (0 to 1) of routine traces that are exported. Incident traces are always
    exported.
    """

    metrics_interval: Seconds


@frozen
class NatsSection:
    """The `nats` section."""

    client: NatsOptions
    events: bool
    journal: bool
    jetstream: bool
    create_streams: bool
    stream: str
    journal_stream: str
    subject_prefix: str
    max_age: Seconds
    max_bytes: Bytes
    replicas: int

    def stream_plan(self, stream: str, subjects: str) -> StreamPlan | None:
        """Return the definition of a JetStream stream, or None if JetStream is
        disabled.
        """
        if not self.jetstream:
            return None
        return StreamPlan(
            name=stream,
            subjects=(subjects,),
            create=self.create_streams,
            max_age=self.max_age,
            max_bytes=self.max_bytes,
            replicas=self.replicas,
        )


def nats_options(configured: HasConfiguration) -> NatsSection | None:
    """Return the NATS options, or None if no NATS server is configured."""
    section = configured.document.get("nats")
    if section is None or not section.get("servers"):
        return None
    return NatsSection(
        client=nats_client_options(section),
        events=section["events"] == "on",
        journal=section["journal"] == "on",
        jetstream=section["jetstream"] == "on",
        create_streams=section["create_streams"] == "on",
        stream=section["stream"],
        journal_stream=section["journal_stream"],
        subject_prefix=section["subject_prefix"],
        max_age=section["max_age"],
        max_bytes=section.get("max_bytes", -1),
        replicas=section["replicas"],
    )


def nats_client_options(section: Mapping[str, Any]) -> NatsOptions:
    """Return the connection options from a `nats` section."""
    servers = tuple(section.get("servers", ()))
    return NatsOptions(
        servers=servers,
        display_name=masked_text(", ".join(servers)),
        username=section.get("username"),
        password=section.get("password"),
        token=section.get("token"),
        credentials=optional_path(section.get("credentials")),
        cafile=optional_path(section.get("cafile")),
        certfile=optional_path(section.get("certfile")),
        keyfile=optional_path(section.get("keyfile")),
    )


def otel_options(configured: HasConfiguration) -> OtelSection | None:
    """Return the OpenTelemetry options, or None if there is no `otel` section."""
    section = configured.document.get("otel")
    if section is None:
        return None
    return OtelSection(
        client=otel_client_options(section),
        traces=section["traces"] == "on",
        metrics=section["metrics"] == "on",
        logs=section["logs"] == "on",
        sampling=section["sampling"],
        metrics_interval=section["metrics_interval"],
    )


def otel_client_options(section: Mapping[str, Any]) -> OtlpOptions:
    """Return the collector connection options from an `otel` section that includes its
    defaults.
    """
    parts = urlsplit(section["endpoint"])
    address = parts.netloc.rpartition("@")[2]
    headers = {name.lower(): text for name, text in section.get("headers", {}).items()}
    if parts.username is not None:
        headers.setdefault("authorization", basic_authorization(parts))
    return OtlpOptions(
        endpoint=f"{parts.scheme}://{address}{parts.path.rstrip('/')}",
        is_grpc=section["protocol"] == "grpc",
        headers=headers,
        cafile=optional_path(section.get("cafile")),
        certfile=optional_path(section.get("certfile")),
        keyfile=optional_path(section.get("keyfile")),
        gzip=section["compression"] == "gzip",
        timeout=section["timeout"],
        resource_attributes=section.get("resource_attributes", {}),
    )


def webhook_options(configured: HasConfiguration) -> tuple[WebhookOptions, ...]:
    found = []
    for section in configured.document.get("webhooks", ()):
        full = with_defaults(WEBHOOK, section)
        parts = urlsplit(full["url"])
        found.append(
            WebhookOptions(
                name=full.get("name") or _url_digest(full["url"]),
                url=full["url"],
                display_name=f"{parts.scheme}://{parts.hostname}",
                secret=full.get("secret"),
                token=full.get("token"),
                patterns=tuple(full.get("events", ())),
                timeout=full["timeout"],
                give_up_after=full["give_up_after"],
                cafile=optional_path(full.get("cafile")),
            )
        )
    return tuple(found)


def _url_digest(url: str) -> str:
    """Return a short hash that identifies a URL in file names without revealing it."""
    return hashlib.sha256(url.encode()).hexdigest()[:12]
