"""Download the journals of a running cluster from all its members in parallel.

One member lists the others (`GET /cluster`). Each member sends its whole segments as a
bundle (`GET /journal?whole=true`), which is unpacked as it arrives. A missing or
incomplete response is reported as a problem, and whatever arrived is used.
"""

import json
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from typing import Any, NamedTuple
from urllib.parse import unquote, urlencode, urlsplit

from urllib3 import BaseHTTPResponse

from regnal.bridges.http.member_pools import (
    ACCESS_REMEDIES,
    CertificateRejected,
    CertificateUnusable,
    ConnectionClosed,
    MemberPools,
    NoMemberResponse,
    TlsNotSupported,
    read_some,
)
from regnal.bridges.http.options import BasicCredentials, ClientOptions
from regnal.journal.bundle_extract import BundleRejected, ExtractedBundle, unpack_stream
from regnal.journal.progress import Progress
from regnal.messages.base import Bytes, MemberName, Seconds
from regnal.messages.frozen import replace
from regnal.messages.identity import parse_group
from regnal.replay.sources.discovery import (
    CollectedSources,
    SourceRequest,
    TemporaryStorage,
)
from regnal.replay.sources.files import add_unpacked
from regnal.replay.sources.problems import ProblemCode

ANONYMOUS = ClientOptions(
    credentials=None,
    insecure=False,
    cacert=None,
    certfile=None,
    keyfile=None,
    keyfile_password=None,
)
"""Client options without credentials, which trust the system's CA certificates."""

MAX_PARALLEL = 8
"""Maximum number of parallel downloads. More would only share the same bandwidth."""

SHORT_READ_TIMEOUT: Seconds = 10.0
"""Inactivity timeout for requests that a member serves from memory."""

LONG_READ_TIMEOUT: Seconds = 30.0
"""Inactivity timeout during a journal download, which allows for a busy disk."""

DOWNLOAD_TIMEOUT: Seconds = 1800.0
"""Timeout for one complete download: about 1 GiB at half a megabyte per second."""

MAX_JOURNAL_SIZE: Bytes = 8 * 1024**3
"""Maximum download size per member. By default, a daemon keeps 1 GiB."""

_MAX_RESPONSE_SIZE: Bytes = 16 * 1024**2

_MAX_ERROR_SIZE: Bytes = 2000

_AGENT = "regnal"

_REMEDIES = {
    **ACCESS_REMEDIES,
    404: "it has no journal: it runs another product",
    503: "other clients are reading its journal, or it has none; try again later",
}
"""Advice for the user, keyed by the HTTP status of the response."""


class DownloadTarget(NamedTuple):
    """A member whose journal is to be downloaded."""

    name: MemberName | None
    """The member's name, or None if it could not be determined."""

    base: str
    """The base URL `http(s)://host:port`, without credentials."""

    is_reachable: bool = True
    group: int | None = None
    """The Citus group that `GET /cluster` reported, if any."""

    @classmethod
    def from_url(cls, name: MemberName, url: str) -> DownloadTarget:
        """Create the target for a member from the REST API URL that it publishes."""
        base, _ = split_url(url)
        return cls(name, base or "", is_reachable=base is not None)

    @property
    def subject(self) -> str:
        return self.name or self.base


def find_in_clusters(
    sources: Sequence[str],
    request: SourceRequest,
    storage: TemporaryStorage,
    collected: CollectedSources,
) -> None:
    """Download the journals of all members of the clusters behind these REST API URLs."""
    client = request.client
    named: dict[str, DownloadTarget] = {}
    others: dict[tuple[int | None, MemberName], DownloadTarget] = {}
    for source in sources:
        base, credentials = split_url(source)
        if base is None:
            collected.add_problem(
                "place_unusable",
                source,
                f"{source} is not the address of a REST API; use http://HOST:PORT",
            )
            continue
        if credentials is not None:
            client = replace(client, credentials=credentials)
        if base not in named:
            with closing(MemberPools(client, _AGENT)) as pools:
                first, *rest = list_members(base, pools, collected)
            named[base] = first
            others |= {(one.group, one.name): one for one in rest if one.name}
    # Prefer the address that the user gave, since behind a tunnel the published one is
    # wrong.
    for target in named.values():
        others.pop((target.group, target.name or ""), None)
    targets = [*named.values(), *others.values()]
    for group in dict.fromkeys(target.group for target in targets):
        fetch(
            [target for target in targets if target.group == group],
            replace(request, client=client),
            storage,
            collected.for_group(group),
        )


def fetch(
    targets: Sequence[DownloadTarget],
    request: SourceRequest,
    storage: TemporaryStorage,
    collected: CollectedSources,
) -> None:
    """Download the journals of these members into `collected`."""
    if not targets:
        return
    collected.known_members.update(target.name for target in targets if target.name)
    for target in targets:
        if not target.is_reachable and target.name:
            collected.add_problem(
                "member_unreachable",
                target.name,
                f"{target.name} publishes no usable address of its REST API",
            )
    with (
        closing(MemberPools(request.client, _AGENT)) as pools,
        ThreadPoolExecutor(MAX_PARALLEL, "fetch-journal") as pool,
    ):
        downloader = _Downloader(pools, request, storage, collected)
        futures = [pool.submit(downloader.fetch, t) for t in targets if t.is_reachable]
        try:
            for future in as_completed(futures):
                future.result()
        except BaseException:  # such as Ctrl-C: cancel the other downloads
            downloader.canceled.set()
            pool.shutdown(wait=False, cancel_futures=True)
            raise


def split_url(source: str) -> tuple[str | None, BasicCredentials | None]:
    """Split a URL into its base address (None if invalid) and its credentials (None if
    absent).
    """
    try:
        parts = urlsplit(source)
        _ = parts.port
    except ValueError:
        return None, None
    if not parts.hostname:
        return None, None
    credentials = None
    if parts.username is not None:
        credentials = BasicCredentials(
            unquote(parts.username), unquote(parts.password or "")
        )
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}", credentials


def list_members(
    base: str, pools: MemberPools, collected: CollectedSources
) -> Iterator[DownloadTarget]:
    """Yield the member at `base`, followed by the other members that it lists."""
    try:
        own = _get_member_name(_get_json(pools, f"{base}/patroni"))
        cluster = _get_json(pools, f"{base}/cluster")
    except (NoMemberResponse, CertificateUnusable) as error:
        text = _describe_failure(base, error, f"; {_choose_remedy(base, error)}")
        collected.add_problem("member_unreachable", base, text)
        yield DownloadTarget(None, base, is_reachable=False)
        return
    members, group = cluster.get("members"), parse_group(cluster.get("group"))
    yield DownloadTarget(own, base, group=group)
    for member in members if isinstance(members, list) else ():
        name = _get_text(member, "name")
        if name is not None and name != own:
            url = _get_text(member, "api_url") or ""
            yield DownloadTarget.from_url(name, url)._replace(group=group)


def _choose_remedy(base: str, error: Exception) -> str:
    """Return the advice for a user whose URL got no response."""
    if isinstance(error, TlsNotSupported):
        return "specify http://"
    if isinstance(error, ConnectionClosed) and base.startswith("http:"):
        return (
            "if the member uses TLS, specify https://, and its configuration file for "
            "the certificates"
        )
    return "specify another member, or the journal directories"


def _describe_failure(subject: str, error: Exception, remedy: str = "") -> str:
    """Describe a request without a response. A certificate error has its own remedy."""
    if isinstance(error, CertificateRejected | CertificateUnusable):
        return f"could not connect to {subject}: {error}"
    return f"{subject} does not respond: {error}{remedy}"


def _get_json(pools: MemberPools, url: str) -> dict[str, Any]:
    """Return the JSON object at `url`, or an empty dict if it is not one. May raise
    NoMemberResponse.
    """
    response = pools.request("GET", url, read_timeout=SHORT_READ_TIMEOUT)
    try:
        document = json.loads(read_some(response, _MAX_RESPONSE_SIZE))
    except ValueError, RecursionError:
        return {}
    finally:
        response.close()
    return document if isinstance(document, dict) else {}


def _get_member_name(status: dict[str, Any]) -> MemberName | None:
    return _get_text(status.get("patroni"), "name")


def _get_text(value: object, name: str) -> str | None:
    found = value.get(name) if isinstance(value, dict) else None
    return found if isinstance(found, str) and found else None


class _Downloader:
    """Parallel journal downloads, whose results are recorded under a lock."""

    def __init__(
        self,
        pools: MemberPools,
        request: SourceRequest,
        storage: TemporaryStorage,
        collected: CollectedSources,
    ) -> None:
        self.canceled = threading.Event()
        """Set to cancel the downloads that are still in progress."""

        self._pools = pools
        self._query = urlencode(
            {
                "whole": "true",
                **({"since": request.since} if request.since else {}),
                **({"until": request.until} if request.until else {}),
            }
        )
        self._shop = storage
        self._collected = collected
        self._lock = threading.Lock()
        self._progress_counter = _DownloadProgress(request.progress)

    def fetch(self, target: DownloadTarget) -> None:
        """Download one member's journal. Failures are recorded instead of being raised."""
        subject = target.subject
        try:
            unpacked = self._download(target)
        except (NoMemberResponse, CertificateUnusable) as error:
            text = _describe_failure(subject, error)
            self._add_problem("member_unreachable", subject, text)
        except _ErrorResponse as error:
            self._add_problem("member_refused", subject, str(error))
        except BundleRejected as error:
            self._add_problem("answer_cut_off", subject, str(error))
        except OSError as error:
            self._add_problem(
                "answer_cut_off",
                subject,
                (
                    f"the journal of {subject} cannot be stored: {error}; "
                    "set TMPDIR to a directory with enough free space"
                ),
            )
        else:
            self._add_result(target, unpacked)

    def _download(self, target: DownloadTarget) -> ExtractedBundle:
        url = f"{target.base}/journal?{self._query}"
        response = self._pools.request("GET", url, read_timeout=LONG_READ_TIMEOUT)
        try:
            if response.status != 200:
                raise _build_error(target, response)
            with self._lock:
                directory = self._shop.new_path()
            name = f"the journal of {target.subject}"
            return unpack_stream(
                name,
                _LimitedBody(response, self.canceled),
                directory,
                self._progress_counter.for_member(),
            )
        finally:
            response.close()

    def _add_result(self, target: DownloadTarget, unpacked: ExtractedBundle) -> None:
        with self._lock:
            for flaw in unpacked.defects:
                self._collected.add_problem("answer_cut_off", target.subject, flaw.text)
            if not unpacked.folders:
                self._collected.add_problem(
                    "no_journal",
                    target.subject,
                    f"the journal of {target.subject} is empty",
                )
            add_unpacked(unpacked, target.base, self._collected)

    def _add_problem(self, code: ProblemCode, subject: str, text: str) -> None:
        with self._lock:
            self._collected.add_problem(code, subject, text)


class _ErrorResponse(Exception):
    """The member responded with an error status instead of a journal."""


def _build_error(target: DownloadTarget, response: BaseHTTPResponse) -> _ErrorResponse:
    body = read_some(response, _MAX_ERROR_SIZE).decode(errors="replace").strip()
    if response.status == 503 and body.startswith("{"):
        # Patroni treats an unknown path as a failed health check, and returns its status.
        return _ErrorResponse(
            f"{target.subject} did not send its journal: 503; {_REMEDIES[404]}"
        )
    remedy = _REMEDIES.get(response.status, "check its log")
    return _ErrorResponse(
        f"{target.subject} did not send its journal: "
        f"{response.status} {body[:200]!r}; {remedy}"
    )


class _LimitedBody:
    """A response body that enforces the time and size limits of a download."""

    def __init__(self, response: BaseHTTPResponse, canceled: threading.Event) -> None:
        self._response = response
        self._canceled = canceled
        self._until = time.monotonic() + DOWNLOAD_TIMEOUT
        self._remaining = MAX_JOURNAL_SIZE

    def read(self, size: int) -> bytes:
        """Read up to `size` bytes. Raise OSError on failure, cancellation or an
        exceeded limit.
        """
        if self._canceled.is_set():
            raise OSError("the download was canceled")
        if time.monotonic() > self._until:
            raise OSError(
                f"the download took longer than {DOWNLOAD_TIMEOUT:.0f} s; "
                "specify a later start time"
            )
        try:
            chunk = read_some(self._response, size)
        except NoMemberResponse as error:
            raise OSError(str(error)) from error
        self._remaining -= len(chunk)
        if self._remaining < 0:
            raise OSError(
                f"the journal is larger than {MAX_JOURNAL_SIZE} bytes; "
                "specify a later start time"
            )
        return chunk


class _DownloadProgress:
    """Combined progress counter for the downloads from all members."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._lock = threading.Lock()
        self._total: Bytes = 0

    def for_member(self) -> Callable[[Bytes], None]:
        """Return a callback that takes the total bytes received so far from one member."""
        before: Bytes = 0

        def update(count: Bytes) -> None:
            nonlocal before
            with self._lock:
                self._total += count - before
                before = count
                self._progress("fetching journals", self._total, None)

        return update
