"""Key operations in a NATS JetStream bucket, in which a key's value is the last message
on its subject.

A key with a TTL expires automatically, and watchers are notified.
"""

import asyncio
import logging
import math
import re
import uuid
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from nats.js import JetStreamContext
from nats.js.api import DeliverPolicy, KeyValueConfig, PeerInfo, StreamConfig
from nats.js.errors import (
    APIError,
    KeyValueLimitMarkerTTLNotSupportedError,
    NoStreamResponseError,
    NotFoundError,
)

from regnal.bridges.dcs.interface import DCSUnavailable, DCSUnsupported, KeyResult
from regnal.bridges.dcs.keys import decode
from regnal.bridges.dcs.nats.connection import NatsConnection, Request
from regnal.bridges.dcs.nats.retry import NatsResponse
from regnal.messages.base import Instant, Seconds
from regnal.messages.contacts import DCSServer, DCSServers

logger = logging.getLogger(__name__)

OPERATION = "KV-Operation"
MARKER = "Nats-Marker-Reason"
EXPECTED = "Nats-Expected-Last-Subject-Sequence"
TTL = "Nats-TTL"
SESSION = "Regnal-Session"
"""Header of the leader key that identifies the leadership term in which it was written."""

MAX_REPLICA_SILENCE: Seconds = 5.0
"""The leader of a stream sends a heartbeat every second."""

WRONG_SEQUENCE = (10071, 10164)
"""JetStream error codes for a failed compare-and-swap."""

NO_STREAM = 10059

NOT_CLUSTERED = (10005, 10074)
"""JetStream error codes for having fewer servers than the requested replicas."""

MARKER_TTL: Seconds = 3600.0
"""Retention time of the marker that notifies watchers of an expired key."""

MIN_TTL = 1

HEARTBEAT: Seconds = 0.3
"""Heartbeat interval of the server that feeds a watch, which may not be the connected
server. After two missed heartbeats, another server takes over, so a server failure
delays the watch by about a second.
"""

TOO_OLD = (
    "nats_kv: this NATS server cannot expire keys, so a failed leader would never "
    "be replaced: NATS 2.11 or later is needed"
)

KEEPS_HISTORY = (
    "The NATS bucket %s keeps more than one value for each key. NATS then expires the "
    "lease of a failed leader much later than ttl, which delays the failover. Run `nats "
    "kv edit %s --history=1`, or set nats_kv.bucket to another bucket."
)

ATTEMPTS = 15
"""Maximum compare-and-swap attempts. With their pauses, they take a few seconds in
total.
"""

MAX_BACKOFF: Seconds = 0.5


BATCH, BATCH_SEQUENCE, COMMIT = (
    "Nats-Batch-Id",
    "Nats-Batch-Sequence",
    "Nats-Batch-Commit",
)

ATOMIC_BATCH_MIN_VERSION = (2, 12)
"""First NATS version that supports atomic batches."""


class Write(NamedTuple):
    """A write that is conditional on `if_revision`, where 0 means that the key has
    never existed.
    """

    key: str
    value: str
    if_revision: int | None = None
    ttl: Seconds | None = None
    session: str | None = None

    @property
    def headers(self) -> dict[str, str]:
        headers = {}
        if self.if_revision is not None:
            headers[EXPECTED] = str(self.if_revision)
        if self.ttl is not None:
            headers[TTL] = str(max(MIN_TTL, math.ceil(self.ttl)))
        if self.session is not None:
            headers[SESSION] = self.session
        return headers


class BucketEntry(NamedTuple):
    value: str
    revision: int
    session: str | None
    exists: bool = True
    """False if the key was deleted or has expired, in which case `revision` is that of
    the marker.
    """


class BucketListing(NamedTuple):
    """The keys of a cluster, read with one request each."""

    entries: dict[str, BucketEntry]
    """The entries by key. Deleted keys are included, so that their revisions supersede
    older values.
    """

    bucket: str | None
    """The bucket's creation time, which serves as its identity, or None if unknown."""


class Bucket:
    """Thread-safe access to a bucket. Any request may raise DCSUnavailable or
    DCSDenied.
    """

    def __init__(
        self, connection: NatsConnection, name: str, replicas: int | None
    ) -> None:
        """If `replicas` is None, a new bucket gets three replicas, or one if there are
        too few servers.
        """
        self._connection = connection
        self._name = name
        self._stream = f"KV_{name}"
        self._replicas = replicas
        self._exists = False
        self._allows_batches = False
        self.max_age: Seconds | None = None
        """The age at which the bucket removes any key, or None if it has no such limit."""

    def subject(self, key: str) -> str:
        return f"$KV.{self._name}.{key}"

    def back_off(self, attempt: int) -> None:
        """Back off after a failed compare-and-swap. After a server failure, reads can
        briefly return an old revision, so an immediate retry would fail too.
        """
        self._connection.wait(min(0.01 * 2**attempt, MAX_BACKOFF))

    def read(self, key: str, deadline: Instant) -> NatsResponse[BucketEntry | None]:
        """Read one key from the stream's leader."""
        subject = self.subject(key)
        return self._call(
            lambda jetstream: self._read_last(jetstream, subject), deadline
        )

    def read_prefix(self, prefix: str, deadline: Instant) -> BucketListing:
        async def read(jetstream: JetStreamContext) -> BucketListing:
            subject_filter = self.subject(f"{prefix}>")
            info = await jetstream.stream_info(
                self._stream, subjects_filter=subject_filter
            )
            subjects = list(info.state.subjects or ())
            entries = await asyncio.gather(
                *(self._read_last(jetstream, subject) for subject in subjects)
            )
            self.max_age = info.config.max_age or None
            found = {
                subject.removeprefix(self.subject("")): entry
                for subject, entry in zip(subjects, entries, strict=True)
                if entry is not None
            }
            return BucketListing(found, str(info.created) if info.created else None)

        return self._call(read, deadline).value

    def check_servers(self, deadline: Instant) -> DCSServers | None:
        """Return the servers that store the bucket. NATS does not report their hosts."""

        async def read(jetstream: JetStreamContext) -> DCSServers | None:
            cluster = (await jetstream.stream_info(self._stream)).cluster
            if cluster is None or not cluster.leader:
                return None
            states = {one.name: _is_active(one) for one in cluster.replicas or ()}
            servers = (
                DCSServer(name=str(name), host=None, works=works)
                for name, works in {cluster.leader: True, **states}.items()
            )
            return DCSServers(product="NATS", servers=tuple(servers))

        return self._call(read, deadline).value

    def write(
        self,
        key: str,
        value: str,
        deadline: Instant,
        *,
        if_revision: int | None = None,
        ttl: Seconds | None = None,
        session: str | None = None,
    ) -> NatsResponse[int | None]:
        """Write a key. The reply's value is the new revision, or None if the key does
        not have `if_revision` (0: the key has never existed).
        """
        headers = Write(key, value, if_revision, ttl, session).headers
        return self._publish(key, value.encode("utf-8", "replace"), headers, deadline)

    def enable_atomic_batches(self, deadline: Instant) -> None:
        """Enable atomic batches, which `write_atomically` requires. Raise DCSUnsupported if
        the server is too old.
        """
        if self._allows_batches:
            return

        async def allow(jetstream: JetStreamContext) -> bool:
            config = (await jetstream.stream_info(self._stream)).config
            version = jetstream._nc.connected_server_version
            if (
                not config.allow_atomic
                and (version.major, version.minor) >= ATOMIC_BATCH_MIN_VERSION
            ):
                new_config = config.evolve(allow_atomic=True)
                config = (await jetstream.update_stream(new_config)).config
            return bool(config.allow_atomic)

        self._allows_batches = self._call(allow, deadline).value
        if not self._allows_batches:
            raise DCSUnsupported("nats_kv: takeover_after needs NATS 2.12 or later")

    def write_atomically(
        self, first: Write, last: Write, deadline: Instant
    ) -> NatsResponse[int | None]:
        """Apply both writes atomically. The reply's value is the new revision, or None
        if a key does not have the expected revision.
        """

        async def publish(jetstream: JetStreamContext) -> int | None:
            batch = {BATCH: str(uuid.uuid4())}
            # The library does not support batches, so publish the first write as a
            # plain message without an acknowledgment.
            await jetstream._nc.publish(
                self.subject(first.key),
                first.value.encode("utf-8", "replace"),
                headers={**first.headers, **batch, BATCH_SEQUENCE: "1"},
            )
            headers = {**last.headers, **batch, BATCH_SEQUENCE: "2", COMMIT: "1"}
            value = last.value.encode("utf-8", "replace")
            return await self._publish_if_unchanged(jetstream, last.key, value, headers)

        return self._call(publish, deadline)

    def delete(
        self, key: str, if_revision: int | None, deadline: Instant
    ) -> NatsResponse[int | None]:
        headers = {OPERATION: "DEL"}
        if if_revision is not None:
            headers[EXPECTED] = str(if_revision)
        return self._publish(key, b"", headers, deadline)

    def write_if(
        self, key: str, value: str, if_revision: int | str | None, deadline: Instant
    ) -> KeyResult:
        """Write the key if it has `if_revision`; "absent" requires that there is no key,
        and None makes the write unconditional.

        A matching revision is always replaced by a new one. Otherwise, a key that already
        has the value counts as written, because an earlier attempt may have succeeded.
        """
        for attempt in range(ATTEMPTS):
            found = self.read(key, deadline).value
            known = found.revision if found else 0
            if found is not None and found.exists:
                if found.value == value and if_revision != known:
                    return KeyResult(True, known)
                if if_revision not in (None, known):
                    return KeyResult(False, known)
            elif if_revision not in (None, "absent"):
                return KeyResult(False)
            written = self.write(key, value, deadline, if_revision=known).value
            if written is not None:
                return KeyResult(True, written)
            self.back_off(attempt)
        raise DCSUnavailable(f"nats_kv: {key} changed during every attempt")

    def watch(
        self,
        prefix: str,
        on_entry: Callable[[str, BucketEntry], None],
        deadline: Instant,
    ) -> None:
        """Run the callback for every key and then for each change, as long as the
        connection lasts.
        """

        async def receive(message: Any) -> None:
            number = message.metadata.sequence.stream
            entry = _to_entry(message.data, message.headers, number)
            key = message.subject.removeprefix(self.subject(""))
            on_entry(key, entry)

        async def subscribe(jetstream: JetStreamContext) -> None:
            await jetstream.subscribe(
                self.subject(f"{prefix}>"),
                stream=self._stream,
                cb=receive,
                ordered_consumer=True,
                idle_heartbeat=max(HEARTBEAT, self._connection.response_timeout),
                deliver_policy=DeliverPolicy.LAST_PER_SUBJECT,
            )

        self._call(subscribe, deadline)

    def _publish(
        self, key: str, value: bytes, headers: Mapping[str, str], deadline: Instant
    ) -> NatsResponse[int | None]:
        return self._call(
            lambda jetstream: self._publish_if_unchanged(
                jetstream, key, value, headers
            ),
            deadline,
        )

    async def _publish_if_unchanged(
        self,
        jetstream: JetStreamContext,
        key: str,
        value: bytes,
        headers: Mapping[str, str],
    ) -> int | None:
        try:
            written = await jetstream.publish(
                self.subject(key), value, headers=dict(headers)
            )
        except APIError as error:
            if error.err_code in WRONG_SEQUENCE:
                return None
            raise
        return written.seq

    def _call[A](self, request: Request[A], deadline: Instant) -> NatsResponse[A]:
        async def attempt(jetstream: JetStreamContext) -> A:
            await self._ensure_bucket(jetstream)
            try:
                return await request(jetstream)
            except (NoStreamResponseError, NotFoundError) as error:
                if isinstance(error, NotFoundError) and error.err_code != NO_STREAM:
                    raise
                # The bucket was lost or is not available yet. The next attempt checks
                # it again.
                self._exists = self._allows_batches = False
                raise NoStreamResponseError from error

        try:
            return self._connection.call(attempt, deadline)
        except APIError as error:
            raise DCSUnavailable(f"nats_kv: {error.description}") from error

    async def _read_last(
        self, jetstream: JetStreamContext, subject: str
    ) -> BucketEntry | None:
        try:
            last = await jetstream.get_last_msg(self._stream, subject)
        except NotFoundError as error:
            if error.err_code == NO_STREAM:
                raise
            return None
        return _to_entry(last.data, last.headers, last.seq or 0)

    async def _ensure_bucket(self, jetstream: JetStreamContext) -> None:
        """Create the bucket if it is missing, and enable key expiry if it is off."""
        if self._exists:
            return
        try:
            config = (await jetstream.stream_info(self._stream)).config
            self.max_age = config.max_age or None
            if config.max_msgs_per_subject != 1:
                logger.error(KEEPS_HISTORY, self._name, self._name)
            if not _expires_keys(config):
                # The bucket was created manually or by an older server.
                with_expiry = config.evolve(
                    allow_msg_ttl=True, subject_delete_marker_ttl=MARKER_TTL
                )
                if not _expires_keys(
                    (await jetstream.update_stream(with_expiry)).config
                ):
                    raise DCSUnsupported(TOO_OLD)
        except NotFoundError:
            await self._create(jetstream, self._replicas or 3)
        self._exists = True

    async def _create(self, jetstream: JetStreamContext, replicas: int) -> None:
        bucket = KeyValueConfig(
            bucket=self._name,
            description="PostgreSQL clusters managed by Regnal",
            history=1,
            replicas=replicas,
            limit_marker_ttl=MARKER_TTL,
        )
        try:
            await jetstream.create_key_value(bucket)
        except KeyValueLimitMarkerTTLNotSupportedError as error:
            raise DCSUnsupported(TOO_OLD) from error
        except APIError as error:
            if error.err_code not in NOT_CLUSTERED or self._replicas or replicas == 1:
                raise
            logger.warning(
                "The NATS bucket %s has only one replica, because there are too few servers",
                self._name,
            )
            await self._create(jetstream, 1)


def _is_active(replica: PeerInfo) -> bool:
    """A replica is not `current` while it lags, and is `offline` only minutes after a crash."""
    is_recent = 0 < (replica.active or 0) / 1e9 < MAX_REPLICA_SILENCE
    return not replica.offline and (bool(replica.current) or is_recent)


def _expires_keys(config: StreamConfig) -> bool:
    """Return True if the bucket expires keys and notifies watchers of it."""
    return bool(config.allow_msg_ttl and config.subject_delete_marker_ttl)


def _to_entry(
    value: bytes | None, headers: Mapping[str, str] | None, number: int
) -> BucketEntry:
    fields = headers or {}
    exists = OPERATION not in fields and MARKER not in fields
    return BucketEntry(decode(value or b""), number, fields.get(SESSION), exists)


def escape_segment(text: str) -> str:
    """Escape one segment of a key for use in a subject. For example, `.` becomes `=2E`."""
    return re.sub(
        rb"[^-_a-zA-Z0-9]",
        lambda found: b"=%02X" % found[0][0],
        text.encode("utf-8", "replace"),
    ).decode()


def unescape_segment(part: str) -> str:
    raw = re.sub(
        rb"=([0-9A-F]{2})",
        lambda found: bytes.fromhex(found[1].decode()),
        part.encode(),
    )
    return decode(raw)
