"""Classify each source that the user named, and pass it to the matching reader."""

from collections.abc import Sequence
from pathlib import Path

from regnal.bridges.host.files import is_directory, path_exists
from regnal.journal.paths import find_journals, parse_segment_path
from regnal.messages.masking import masked_text
from regnal.replay.sources.discovery import (
    CollectedSources,
    SourceRequest,
    TemporaryStorage,
)
from regnal.replay.sources.files import find_in_directory, find_in_file
from regnal.replay.sources.rest import find_in_clusters
lazy from regnal.replay.sources.logs import (
    PIPE,
    explain_unread_format,
    find_in_log,
    find_in_logs,
    find_in_pipe,
    is_text,
)
lazy from regnal.replay.sources.stream import find_in_stream

SOURCE_KINDS = (
    "a journal directory or a parent of several, a bundle (.tar.gz), a log, "
    "http://HOST:PORT of any member, or nats://HOST:PORT/CLUSTER"
)
"""Description of the accepted kinds of source, for error messages."""


def read_sources(
    sources: Sequence[str],
    request: SourceRequest,
    storage: TemporaryStorage,
    collected: CollectedSources,
) -> None:
    """Read every source into `collected`. Failures are recorded there instead of being
    raised.
    """
    find_in_clusters(
        [p for p in sources if _scheme(p) in _REST], request, storage, collected
    )
    for source in sources:
        match _scheme(source):
            case "http" | "https":
                pass  # fetched above, as they may share a cluster
            case "nats" | "tls":
                find_in_stream(source, request, storage, collected)
            case "":
                _find_in_path(source, request, storage, collected)
            case scheme:
                shown = masked_text(source)
                collected.add_problem(
                    "place_unusable",
                    shown,
                    f"{shown}: journals cannot be read from {scheme}://; specify {SOURCE_KINDS}",
                )


_REST = ("http", "https")


def _find_in_path(
    source: str,
    request: SourceRequest,
    storage: TemporaryStorage,
    collected: CollectedSources,
) -> None:
    path = Path(source)
    shown = source if source.isprintable() and len(source) < 200 else repr(source[:200])
    try:
        if source == PIPE:
            find_in_pipe(request, collected)
        elif is_directory(path):
            _find_in_directory(path, request, collected)
        elif text := explain_unread_format(path):
            collected.add_problem("bundle_refused", shown, text)
        elif path_exists(path) and parse_segment_path(path) is None and is_text(path):
            if not find_in_log(path, request, collected):
                collected.add_problem("bundle_refused", shown, f"{shown} {NO_LOG}")
        elif path_exists(path):
            find_in_file(path, request, storage, collected)
        else:
            collected.add_problem(
                "place_unusable",
                shown,
                f"{shown} does not exist; specify {SOURCE_KINDS}",
            )
    except OSError as error:
        collected.add_problem(
            "place_unusable",
            shown,
            f"{shown} cannot be read: {error.strerror}; specify {SOURCE_KINDS}",
        )


def _find_in_directory(
    path: Path, request: SourceRequest, collected: CollectedSources
) -> None:
    """Read the directory's journals, or its logs if it has no journal."""
    if any(find_journals(path)) or not find_in_logs(path, request, collected):
        find_in_directory(path, collected)


NO_LOG = (
    "is neither a bundle nor a log: it has no line that Patroni, PostgreSQL or "
    "etcd writes"
)


def _scheme(source: str) -> str:
    scheme, colon, _ = source.partition("://")
    return scheme.lower() if colon else ""
