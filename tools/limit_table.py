"""Build the table of docs/limits.md from the constants that enforce the limits."""

from regnal.actors.incidents import history
from regnal.bridges.dcs import json_values
from regnal.bridges.http import (
    bodies,
    event_stream,
    explain_endpoint,
    http1,
    journal_stream,
    member_client,
    message_sender,
    pooler_endpoint,
    post_handlers,
    request_parser,
    server,
)
from regnal.bridges.webhook import dead_letters
from regnal.cli.ctl.ui import namespace, reads
from regnal.configuration import (
    cross_validation,
    growth,
    secret_files,
    yaml_loader,
)
from regnal.journal import bundle_extract, expansion, pieces, segment_input
from regnal.journal.options import JournalOptions
from regnal.operations import rest_client
from regnal.replay.explain import window
from regnal.replay.logs import log_events, pasted_text
from regnal.replay.sources import logs, rest, stream
from regnal.runtime import explain_process, publisher

HEADER = "| Subject | Limit | Beyond the limit |"

Row = tuple[str, str | int, str]


def limit_table() -> str:
    lines = [HEADER, "| --- | --- | --- |"]
    for title, rows in (
        ("REST API", _api_rows()),
        ("Configuration", _configuration_rows()),
        ("Incidents and events", _event_rows()),
        ("Journals, bundles and logs", _reader_rows()),
    ):
        lines.append(f"| **{title}** | | |")
        for subject, limit, effect in rows:
            value = f"{limit:,}" if isinstance(limit, int) else limit
            lines.append(f"| {subject} | {value} | {effect} |")
    return "\n".join(lines) + "\n"


def _api_rows() -> list[Row]:
    small = _size(http1.SMALL_REQUEST)
    return [
        ("Request line and headers", _size(request_parser.MAXIMUM_HEAD), "431"),
        ("Headers of a request", request_parser.MAXIMUM_HEADERS, "431"),
        ("Request body", _size(bodies.MAXIMUM_BYTES), "413"),
        ("Body that is read before the access checks", small, "The checks come first."),
        (
            f"Total of the unanswered requests of over {small}",
            _size(server.MAXIMUM_BUFFERED),
            "The oldest gets 503, or its connection is closed.",
        ),
        ("Nesting of a body", json_values.MAXIMUM_DEPTH, "400"),
        (
            "Characters of a name, address or time in a body",
            post_handlers.MAXIMUM_TEXT,
            "400",
        ),
        ("Incidents in one acknowledgment", post_handlers.MAXIMUM_ACKNOWLEDGED, "400"),
        (
            "Connections",
            f"{server.MAXIMUM_CONNECTIONS:,}, or 1/{server.DESCRIPTOR_DIVISOR} of `ulimit -n`",
            "The one that has been idle longest is closed.",
        ),
        (
            "Idle time of a connection",
            f"{server.IDLE_TIMEOUT:g} s, or `request_timeout` if longer",
            "It is closed.",
        ),
        ("Pipelined requests", http1.MAXIMUM_WAITING, "The connection is closed."),
        ("Waiting requests of one type", message_sender.MAX_QUEUED_MESSAGES, "503"),
        ("Clients of `GET /events`", event_stream.MAXIMUM_READERS, "503"),
        ("Clients of `GET /explain`", explain_endpoint.MAXIMUM_CLIENTS, "503"),
        ("Clients of `GET /journal`", journal_stream.MAXIMUM_READERS, "503"),
        (
            "Poolers of a member",
            pooler_endpoint.MAXIMUM_POOLERS,
            "The next is rejected.",
        ),
        (
            "Response to another member",
            _size(member_client.MAX_RESPONSE_SIZE),
            "It is not used.",
        ),
        (
            "Response to `regnalctl`",
            _size(rest_client.MAXIMUM_RESPONSE_SIZE),
            "It is not used.",
        ),
        (
            "Clusters in `regnalctl ui`",
            namespace.MAX_CLUSTERS,
            "The rest is not shown.",
        ),
        ("Its parallel reads of the DCS", reads.MAX_PARALLEL_READS, "The others wait."),
        (
            "Its parallel requests to members",
            namespace.MAX_MEMBER_REQUESTS,
            "The others wait.",
        ),
    ]


def _configuration_rows() -> list[Row]:
    rejected = "It is rejected."
    enlarging = "A change that adds more is rejected."
    return [
        ("A file or the dynamic configuration", _size(yaml_loader.MAX_BYTES), rejected),
        ("Nesting of either", yaml_loader.MAX_DEPTH, rejected),
        ("Values in a file, with aliases expanded", yaml_loader.MAX_VALUES, rejected),
        (
            "Entries of a section in the DCS, such as `postgresql.parameters`",
            growth.MAX_ENTRIES,
            enlarging,
        ),
        ("Entries of `slots`, or of a list, in the DCS", growth.MAX_LISTED, enlarging),
        ("`tags`, as JSON", _size(cross_validation.MAXIMUM_TAGS_SIZE), rejected),
        ("A file with a secret", _size(secret_files.MAX_BYTES), rejected),
    ]


def _event_rows() -> list[Row]:
    return [
        (
            "Open incidents of a member",
            history.MAXIMUM_OPEN,
            "The oldest of the most frequent type is closed.",
        ),
        (
            "Closed incidents of a member",
            history.MAXIMUM_CLOSED,
            "Only the journal has the rest.",
        ),
        (
            "Interval between a webhook's retries",
            (
                f"{publisher.MAXIMUM_BACKOFF:g} s, or {publisher.MAXIMUM_RETRY_AFTER:g} s with "
                "`Retry-After`"
            ),
            "The limit is used.",
        ),
        (
            "Dead letters of a webhook",
            _size(dead_letters.MAXIMUM_BYTES),
            "New ones are dropped.",
        ),
    ]


def _reader_rows() -> list[Row]:
    rejected, stops = "It is rejected.", "Reading stops."
    unchecked = f"after the first {_size(expansion.UNCHECKED_SIZE)}"
    return [
        (
            "Records that wait for the journal's disk",
            _size(JournalOptions().buffer_bytes),
            "New ones are dropped until these are written.",
        ),
        (
            "A journal record",
            _size(segment_input.MAXIMUM_LINE),
            "It is reported as damage.",
        ),
        (
            "Values that one segment stores as pieces",
            _size(pieces.MAXIMUM_JOINED),
            "The daemon stores the rest whole. A reader reports the rest as damage.",
        ),
        ("Unpacked size of a bundle", _size(bundle_extract.MAXIMUM_SIZE), rejected),
        ("Files in a bundle", bundle_extract.MAXIMUM_FILES, rejected),
        (
            f"Compression ratio of a bundle or segment, {unchecked}",
            expansion.MAXIMUM_JOURNAL_RATIO,
            stops,
        ),
        (
            f"Compression ratio of a log, {unchecked}",
            expansion.MAXIMUM_LOG_RATIO,
            f"{stops} Decompress the log first.",
        ),
        (
            f"Lines for each compressed byte, after the first {expansion.UNCHECKED_LINES:,}",
            expansion.MAXIMUM_LINES_PER_BYTE,
            stops,
        ),
        (
            "Download of a member's journal",
            f"{_size(rest.MAX_JOURNAL_SIZE)} and {rest.DOWNLOAD_TIMEOUT / 60:g} minutes",
            stops,
        ),
        ("Parallel downloads", rest.MAX_PARALLEL, "The others wait."),
        ("Journals read from NATS", _size(stream.MAX_READ_SIZE), stops),
        (
            "Records of a member in one report",
            window.MAXIMUM_ENTRIES,
            "Later ones are left out.",
        ),
        (
            "Memory for a report that the daemon builds",
            _size(explain_process.MEMORY_LIMIT),
            "The report fails.",
        ),
        ("Log files in a directory", logs.MAX_FILES, "The others are not read."),
        (
            "Directory levels searched for logs",
            logs.MAX_DEPTH,
            "Deeper files are not read.",
        ),
        (
            "Relevant lines of a log",
            log_events.MAX_OCCURRENCES,
            "The oldest are left out.",
        ),
        ("Rows of pasted text", pasted_text.MAX_ROWS, "Joined lines are not repaired."),
    ]


def _size(size_bytes: int) -> str:
    for unit, factor in (("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)):
        if size_bytes % factor == 0:
            return f"{size_bytes // factor} {unit}"
    return f"{size_bytes:,} bytes"
