"""Read journals from a NATS JetStream stream (see journal/stream_layout.py).

Messages may be duplicated, late or out of order, and the oldest may have expired. Each
member's records are therefore sorted by number and written out as segments.
"""

import importlib
import importlib.util
import time
from collections.abc import Mapping
from datetime import datetime, timedelta
from itertools import chain
from typing import Any, NamedTuple
from urllib.parse import parse_qs, unquote, urlsplit

from regnal.bridges.extras import install_command
from regnal.journal.stream_layout import (
    PREFIX,
    STREAM,
    decode_token,
    journal_subject_filter,
)
from regnal.messages.base import Bytes, Seconds
from regnal.messages.identity import is_group_of
from regnal.messages.masking import masked_text
from regnal.replay.sources.discovery import (
    CollectedSources,
    FoundJournal,
    SourceRequest,
    TemporaryStorage,
)
from regnal.replay.sources.spool import Spool

LIBRARY = "nats"
_READER = "regnal.bridges.nats.stream_reader"

LOOKBACK = timedelta(days=1, hours=1)
"""How far before the requested start time reading begins.

The actors' snapshots are at the start of a segment, which spans up to a day. The extra
hour allows for the delay between recording and publishing.
"""

READ_TIMEOUT: Seconds = 1800.0
MAX_READ_SIZE: Bytes = 8 * 1024**3
"""Maximum number of bytes read from one stream."""

MAXIMUM_MEMBERS = 1000
"""Maximum number of members per cluster, because each needs a directory."""

PROGRESS_INTERVAL = 500
"""Number of messages between two progress reports."""


class _StreamLocation(NamedTuple):
    shown: str
    """The URL for display, with the password masked."""

    server: str
    """The server URL, including the password."""

    stream: str
    scope: str | None
    """The cluster name, or None if the URL does not specify one."""


class _StreamUnusable(Exception):
    """The stream cannot be read at all. The message explains why."""


def find_in_stream(
    text: str,
    request: SourceRequest,
    storage: TemporaryStorage,
    collected: CollectedSources,
) -> None:
    """Read the journals at `nats://host:port/cluster` into `collected`.

    The cluster name can be omitted if the stream contains only one cluster.
    """
    shown = masked_text(text)
    try:
        location = _parse_url(text, shown)
        _StreamImport(location, request, storage, collected).run()
    except _StreamUnusable as error:
        collected.add_problem("stream_unusable", shown, f"{shown}: {error}")
    except OSError as error:
        collected.add_problem(
            "stream_unusable",
            shown,
            (
                f"{shown}: the received records cannot be stored: {error}; "
                "set TMPDIR to a directory with enough free space"
            ),
        )


def _parse_url(text: str, shown: str) -> _StreamLocation:
    """Parse a NATS URL. Raise _StreamUnusable if it is invalid."""
    try:
        parts = urlsplit(text)
        _ = parts.port
    except ValueError as error:
        raise _StreamUnusable(f"invalid URL: {error}") from error
    if not parts.hostname:
        raise _StreamUnusable("no server is named; use nats://HOST:PORT/CLUSTER")
    query = parse_qs(parts.query)
    return _StreamLocation(
        shown,
        f"{parts.scheme}://{parts.netloc}",
        query.get("stream", [STREAM])[-1],
        unquote(parts.path.strip("/")) or None,
    )


class _StreamImport:
    """A single read of a stream that collects the journals of one cluster."""

    def __init__(
        self,
        location: _StreamLocation,
        request: SourceRequest,
        storage: TemporaryStorage,
        collected: CollectedSources,
    ) -> None:
        self._location = location
        self._request = request
        self._storage = storage
        self._collected = collected
        self._spools: dict[str, Spool] = {}
        self._invalid_count = 0
        self._size: Bytes = 0

    def run(self) -> None:
        """Read the stream and add its journals to the results. May raise _StreamUnusable or
        OSError.
        """
        library = _import_reader()
        try:
            with library.StreamReader(
                self._location.server, self._request.nats
            ) as reader:
                self._read(reader)
        except library.StreamUnreadable as error:
            if not self._spools:
                raise _StreamUnusable(str(error)) from error
            self._report_incomplete(str(error))
        self._finish()

    def _read(self, reader: Any) -> None:
        stream = self._location.stream
        subjects = reader.subjects(stream, f"{PREFIX}.>")
        filters = map(journal_subject_filter, self._select_clusters(subjects))
        until = time.monotonic() + READ_TIMEOUT
        since = self._request.since
        start = None if since is None else datetime.fromisoformat(since) - LOOKBACK
        messages = chain.from_iterable(
            reader.messages(stream, matching, start) for matching in filters
        )
        for count, message in enumerate(messages):
            self._add_message(message.subject, message.payload)
            if count % PROGRESS_INTERVAL == 0:
                self._request.progress("reading the stream", self._size, None)
            if self._size > MAX_READ_SIZE or time.monotonic() > until:
                self._report_incomplete(
                    "the stream is too large; specify a later start time"
                )
                return

    def _select_clusters(self, subjects: Mapping[str, int]) -> list[str]:
        """Return the cluster to read, or all its Citus groups. Raise _StreamUnusable if it is
        ambiguous or not in the stream.
        """
        scopes = sorted(
            {decode_token(s.split(".")[2]) for s in subjects if _is_journal_subject(s)}
        )
        chosen = self._location.scope
        if chosen is None and len(scopes) == 1:
            return scopes
        groups = [one for one in scopes if is_group_of(one, chosen or "")]
        if groups and chosen not in scopes:
            return groups
        listed = ", ".join(scopes) or "none"
        if chosen is None and scopes:
            raise _StreamUnusable(
                f"the stream contains several clusters ({listed}); add /CLUSTER"
            )
        if chosen is None or chosen not in scopes:
            raise _StreamUnusable(
                f"no journal of {chosen or 'any cluster'} is in the stream "
                f"{self._location.stream}; clusters in it: {listed}"
            )
        return [chosen]

    def _add_message(self, subject: str, payload: bytes) -> None:
        self._size += len(payload)
        if subject not in self._spools:
            if len(self._spools) >= MAXIMUM_MEMBERS:
                self._invalid_count += 1
                return
            self._spools[subject] = Spool(self._storage.new_path())
        if not self._spools[subject].add(payload):
            self._invalid_count += 1

    def _finish(self) -> None:
        for subject, spool in sorted(self._spools.items()):
            _, _, scope, member = subject.split(".")
            self._collected.known_members.add(decode_token(member))
            self._collected.journals += [
                FoundJournal(directory, self._location.shown, decode_token(scope))
                for directory in spool.finish()
            ]
        if not self._spools:
            self._collected.add_problem(
                "no_journal",
                self._location.shown,
                (
                    f"{self._location.shown}: nothing was published in this period; specify "
                    "an earlier start time"
                ),
            )
        if self._invalid_count:
            self._collected.add_problem(
                "stream_rubbish",
                self._location.shown,
                (
                    f"{self._location.shown}: {self._invalid_count} messages are not journal records and "
                    "are skipped; check whether another program publishes there"
                ),
            )

    def _report_incomplete(self, reason: str) -> None:
        self._collected.add_problem(
            "answer_cut_off",
            self._location.shown,
            f"{self._location.shown}: the stream was read only in part: {reason}",
        )


def _is_journal_subject(subject: str) -> bool:
    return subject.count(".") == 3


def _import_reader() -> Any:
    """Import the stream reader on demand, because the NATS client is an optional
    dependency.
    """
    if importlib.util.find_spec(LIBRARY) is None:
        raise _StreamUnusable(
            f"the Python package nats-py is not installed: {install_command('nats')}"
        )
    return importlib.import_module(_READER)
