"""The schema of the publishing options: NATS, webhooks and OpenTelemetry
(docs/events.md).
"""

from dataclasses import replace

from regnal.bridges.nats.options import AUTH_OPTIONS
from regnal.bridges.schema.types import (
    Choice,
    HeaderValue,
    Integer,
    Items,
    Line,
    Option,
    Real,
    Scalar,
    Section,
    Size,
    Text,
    Time,
)
from regnal.messages.booleans import BOOLEANS

ON_OFF_ALIASES = {
    word: "on" if value else "off"
    for word, value in BOOLEANS.items()
    if word not in ("on", "off")
}
"""Alternative spellings of `on` and `off`."""

_ON = Option(Choice(("on", "off"), ON_OFF_ALIASES), default="on")
_OFF = Option(Choice(("on", "off"), ON_OFF_ALIASES), default="off")

NATS = Section(
    {
        "servers": Items(
            Option(Text()),
            from_text=True,
            description=(
                "Server URLs (`nats://HOST:PORT` or `tls://HOST:PORT`). The first that "
                "responds is used. Required."
            ),
        ),
        **AUTH_OPTIONS,
        "events": replace(_ON, description="Whether events are published."),
        "journal": replace(_OFF, description="Whether the whole journal is published."),
        "jetstream": replace(
            _ON,
            description=(
                "Whether messages go to JetStream streams with acknowledgment, or "
                "to plain subjects."
            ),
        ),
        "create_streams": replace(
            _ON, description="Whether missing streams are created."
        ),
        "stream": Option(
            Text(), default="REGNAL_EVENTS", description="The stream for events."
        ),
        "journal_stream": Option(
            Text(), default="REGNAL_JOURNAL", description="The stream for journals."
        ),
        "subject_prefix": Option(
            Text(),
            default="regnal.events",
            description="The prefix of the event subjects.",
        ),
        "max_age": Option(
            Time(minimum=1),
            default=30 * 86400,
            description="The message retention time of streams that Regnal creates.",
        ),
        "max_bytes": Option(
            Size(minimum=1024**2),
            description="The maximum size of streams that Regnal creates. Unlimited if unset.",
        ),
        "replicas": Option(
            Integer(minimum=1),
            default=1,
            description="The number of replicas of streams that Regnal creates.",
        ),
    },
    variables="REGNAL_NATS_",
)

WEBHOOK = Section(
    {
        "name": Option(
            Text(forbidden="/\n"),
            description=(
                "A name that identifies the webhook. If it is set, the record of "
                "which events were delivered, the metrics and the dead letters are "
                "preserved when the URL changes."
            ),
        ),
        "url": Option(
            Line(),
            description=(
                "The `http://` or `https://` URL. Its path is masked when the "
                "configuration is shown. Required."
            ),
        ),
        "secret": Option(
            Text(), secret=True, description="The key with which requests are signed."
        ),
        "token": Option(
            HeaderValue(),
            secret=True,
            description="The token for `Authorization: Bearer`.",
        ),
        "events": Items(
            Option(Text()),
            from_text=True,
            description=(
                "The names of the events to send, with the wildcards `*` and `?`. "
                "Defaults to all events."
            ),
        ),
        "timeout": Option(
            Time(whole=False, minimum=0.1, maximum=300),
            default=10.0,
            description="The timeout of one attempt.",
        ),
        "give_up_after": Option(
            Time(minimum=0),
            default=3600,
            description=(
                "The duration of failed deliveries after which events become dead "
                "letters."
            ),
        ),
        "cafile": Option(
            Text(),
            description="The CA file for verifying the receiver. Defaults to the system's CAs.",
        ),
    }
)

WEBHOOKS = Items(WEBHOOK)

OTEL = Section(
    {
        "endpoint": Option(
            Line(),
            description=(
                "The base URL of the collector. For HTTP, paths such as `/v1/traces` "
                "are appended. Required."
            ),
        ),
        "protocol": Option(
            Choice(("http/protobuf", "grpc"), {"http": "http/protobuf"}),
            default="http/protobuf",
            description="The OTLP transport protocol.",
        ),
        "headers": Section(
            others=Option(Line(), secret=True),
            description="Headers for every request. Their values are never shown.",
        ),
        "cafile": Option(
            Text(),
            description=(
                "The CA file for verifying the collector. Defaults to the system's CAs."
            ),
        ),
        "certfile": Option(Text(), description="The client certificate file."),
        "keyfile": Option(
            Text(), description="The private key file of the client certificate."
        ),
        "compression": Option(
            Choice(("none", "gzip")),
            default="none",
            description="The compression of requests.",
        ),
        "timeout": Option(
            Time(whole=False, minimum=0.1, maximum=300),
            default=10.0,
            description="The timeout of one attempt.",
        ),
        "traces": replace(_ON, description="Whether incidents are sent as traces."),
        "metrics": replace(_OFF, description="Whether metrics are sent."),
        "logs": replace(
            _OFF, description="Whether events and decisions are sent as log records."
        ),
        "sampling": Option(
            Real(minimum=0, maximum=1),
            default=0.0,
            description=(
                "The fraction, from 0 to 1, of routine activity (such as the work "
                "done every `loop_wait` seconds) that is sent as traces in addition "
                "to incidents."
            ),
        ),
        "metrics_interval": Option(
            Time(minimum=1, maximum=86400),
            default=60,
            description="The interval at which metrics are sent.",
        ),
        "resource_attributes": Section(
            others=Option(Scalar()),
            description=(
                "Resource attributes that add to or override the defaults, such as "
                "`service.name`."
            ),
        ),
    },
    variables="REGNAL_OTEL_",
)
