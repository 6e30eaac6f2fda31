"""The DCS backend for NATS JetStream, based on a bucket of keys with revisions and
TTLs.

In each `loop_wait` cycle, a member renews its member key, and the leader also reads and
renews the leader key. A subscription delivers all changes.
"""

import threading
from collections.abc import Callable, Mapping
from typing import Any

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.base import CreateResult, DCSWithTakeover, SingleKeyDCS
from regnal.bridges.dcs.interface import (
    DCS,
    DCSMisconfigured,
    DCSUnavailable,
    KeyResult,
    SyncDraft,
)
from regnal.bridges.dcs.keys import StoredKey
from regnal.bridges.dcs.leader_lock import LeaderLockWithTakeover
from regnal.bridges.dcs.lease_limit import LeaseLimit
from regnal.bridges.dcs.nats.bucket import (
    Bucket,
    BucketEntry,
    escape_segment,
    unescape_segment,
)
from regnal.bridges.dcs.nats.connection import NatsConnection
from regnal.bridges.dcs.nats.lock import NatsLeaderKey, owning_session
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.options import DCSSection
from regnal.bridges.interface import Clock
from regnal.bridges.nats.options import NatsOptions
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    Revision,
    StorePosition,
)
from regnal.messages.contacts import DCSServers
from regnal.messages.masking import masked_text

CONFIRMATION = "confirmation"
"""A key that is written to confirm that a quorum exists. It is one of the cluster's
keys, because the NATS user may have no permission for any others.
"""

CONFIRMATION_TTL: Seconds = 60.0
"""Lifetime of that key, so that reading a removed cluster leaves nothing behind."""

POLL_INTERVAL: Seconds = 0.5
"""Interval for checking that the subscription is still alive."""


def open_dcs(request: OpenParams) -> DCS:
    """Open the backend. Raise DCSMisconfigured if the options are invalid."""
    section = DCSSection("nats_kv", request.options)
    replicas = section.text("replicas")
    if replicas is not None and replicas not in ("1", "3", "5"):
        raise section.invalid("replicas", replicas, "expected 1, 3 or 5")
    link = NatsConnection(_options(section), request.clock, request.read_timeout)
    bucket = Bucket(
        link, section.text("bucket") or "regnal", int(replicas) if replicas else None
    )
    return NatsDCS(link, bucket, request)


def _options(section: DCSSection) -> NatsOptions:
    servers = section.texts("servers")
    if not servers:
        raise DCSMisconfigured("nats_kv.servers: is not set: list the NATS servers")
    files = ("credentials", "cafile", "certfile", "keyfile")
    return NatsOptions(
        servers=servers,
        display_name=masked_text(", ".join(servers)),
        username=section.text("username"),
        password=section.secret("password"),
        token=section.secret("token"),
        **{name: section.path(name) for name in files},
    )


class NatsDCS(SingleKeyDCS, DCSWithTakeover):
    section = "nats_kv"

    def __init__(
        self, link: NatsConnection, bucket: Bucket, request: OpenParams
    ) -> None:
        self._key_space = request.key_space
        self._prefix = _subject_prefix(request.key_space.prefix)
        self._connection = link
        self._bucket = bucket
        self._clock: Clock = request.clock
        self._timeout = request.read_timeout
        self._is_member = request.member is not None
        names = (self._key(key) for key in (keys.LEADER, keys.STATUS, keys.SYNC))
        limit = LeaseLimit("NATS", "the TTL (max_age) of the bucket")
        self._lock = LeaderLockWithTakeover(
            "nats_kv",
            NatsLeaderKey(bucket, *names),
            bucket.back_off,
            lambda ttl: limit.shorten(ttl, bucket.max_age),
        )
        self._changed = threading.Condition()
        self._closing = False

    def reconfigure(self, options: Mapping[str, Any]) -> None:
        self._connection.configure(_options(DCSSection("nats_kv", options)))

    def connect(self, deadline: Instant) -> None:
        self._bucket.read(self._key(keys.LEADER), deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        return self._to_view(self._read_all(deadline))

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        """Report snapshots until the connection is lost, after which the caller must
        restart the watch.
        """
        changes: list[tuple[str, BucketEntry]] = []

        def on_entry(key: str, entry: BucketEntry) -> None:
            with self._changed:
                changes.append((key, entry))
                self._changed.notify_all()

        try:
            self._bucket.watch(
                self._prefix, on_entry, self._clock() + self._timeout.seconds
            )
            connection = self._connection.connection
            found = self._read_all(self._clock() + self._timeout.seconds)
        except DCSUnavailable:
            if self._closing:
                return
            raise
        last = self._to_view(found)
        report(last)
        while not self._closing:
            with self._changed:
                self._changed.wait_for(lambda: changes or self._closing, POLL_INTERVAL)
                received, changes[:] = list(changes), []
            for key, entry in received:
                found.apply(key, entry)
            view = self._to_view(found)
            if not view.has_same_content(last):
                last = view
                report(view)
            is_alive = (
                connection is not None and self._connection.connection is connection
            )
            if not is_alive and not self._closing:
                raise DCSUnavailable("nats_kv: the connection was lost")

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        expiry = ttl if self._is_member else None
        self._bucket.write(self._member_key(member), document, deadline, ttl=expiry)
        return KeyResult(True)

    def write_sync(
        self, draft: SyncDraft, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        if draft.takeover_after is not None:
            self._bucket.enable_atomic_batches(deadline)
        return super().write_sync(draft, if_revision, deadline)

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return self._bucket.check_servers(self._clock() + timeout)

    def list_scopes(self, deadline: Instant) -> set[str]:
        prefix = _subject_prefix(self._key_space.namespace_prefix)
        found = self._bucket.read_prefix(prefix, deadline).entries
        return self._key_space.scopes_in(
            _path(name) for name, entry in found.items() if entry.exists
        )

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        self._confirm_quorum(deadline)
        prefix = _subject_prefix(self._key_space.scope_prefix)
        found = self._bucket.read_prefix(prefix, deadline).entries
        return self._key_space.groups_in(
            {
                _path(name): StoredKey(entry.value, entry.revision)
                for name, entry in found.items()
                if entry.exists and not name.endswith(f".{CONFIRMATION}")
            }
        )

    def delete_cluster(self, deadline: Instant) -> None:
        found = self._bucket.read_prefix(self._prefix, deadline).entries
        for key in (key for key, entry in found.items() if entry.exists):
            self._bucket.delete(key, None, deadline)

    def close(self) -> None:
        with self._changed:
            self._closing = True
            self._changed.notify_all()
        self._connection.close()

    def _confirm_quorum(self, deadline: Instant) -> int:
        """Write a key and return its revision. A server that is cut off from the others keeps
        serving reads for a while, but a write requires a quorum.
        """
        key = self._key(CONFIRMATION)
        return self._bucket.write(key, "", deadline, ttl=CONFIRMATION_TTL).value or 0

    def _read_all(self, deadline: Instant) -> KnownEntries:
        confirmed = self._confirm_quorum(deadline)
        found = self._bucket.read_prefix(self._prefix, deadline)
        return KnownEntries(found.entries, confirmed, found.bucket)

    def _key(self, key: str) -> str:
        return self._prefix + ".".join(escape_segment(part) for part in key.split("/"))

    def _member_key(self, member: MemberName) -> str:
        """Return the member's key, with its name escaped as a single segment."""
        return f"{self._prefix}members.{escape_segment(member)}"

    def _find(self, key: str, deadline: Instant) -> StoredKey | None:
        found = self._bucket.read(self._key(key), deadline).value
        if found is None or not found.exists:
            return None
        return StoredKey(found.value, found.revision)

    def _create(self, key: str, value: str, deadline: Instant) -> CreateResult:
        name = self._key(key)
        found = self._bucket.read(name, deadline).value
        if found is not None and found.exists:
            return CreateResult(False, True)
        known = found.revision if found else 0
        written = self._bucket.write(name, value, deadline, if_revision=known)
        return CreateResult(written.value is not None, written.is_first)

    def _put(
        self, key: str, value: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        return self._bucket.write_if(self._key(key), value, if_revision, deadline)

    def _delete(
        self, key: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        found = self._bucket.read(self._key(key), deadline).value
        if found is None or not found.exists:
            return KeyResult(True)
        if if_revision not in (None, found.revision):
            return KeyResult(False, found.revision)
        deleted = self._bucket.delete(self._key(key), found.revision, deadline)
        return KeyResult(deleted.value is not None)

    def _to_view(self, known: KnownEntries) -> ClusterView:
        length = len(self._prefix)
        stored = {}
        for name, entry in known.entries.items():
            if not entry.exists:
                continue
            path = "/".join(unescape_segment(part) for part in name[length:].split("."))
            # A renewal rewrites the same value, which must not appear as a new
            # revision.
            is_renewed = path == keys.LEADER or path.startswith(keys.MEMBERS)
            revision = entry.session or "" if is_renewed else entry.revision
            stored[path] = StoredKey(
                entry.value, revision, owning_session(entry.session)
            )
        return keys.cluster_view(stored, known.position)


class KnownEntries:
    """A cluster's entries, each of which is only ever replaced by a newer revision."""

    def __init__(
        self, entries: dict[str, BucketEntry], confirmed: int, bucket: str | None
    ) -> None:
        """`confirmed` is the revision up to which `entries` includes all changes."""
        self.entries = entries
        self._complete_to = confirmed
        self._bucket = bucket

    @property
    def position(self) -> StorePosition:
        newest = max((entry.revision for entry in self.entries.values()), default=0)
        return StorePosition(
            revision=self._complete_to,
            newest=max(newest, self._complete_to),
            store=self._bucket,
        )

    def apply(self, key: str, entry: BucketEntry) -> None:
        """Apply a change from the subscription, which delivers all changes in order."""
        self._complete_to = max(self._complete_to, entry.revision)
        known = self.entries.get(key)
        if known is None or known.revision < entry.revision:
            self.entries[key] = entry


def _path(key: str) -> str:
    """Convert a key such as `service.demo.leader` to `/service/demo/leader`."""
    return "".join(f"/{unescape_segment(part)}" for part in key.split("."))


def _subject_prefix(prefix: str) -> str:
    """Convert a key prefix such as `/service/demo/` to `service.demo.`."""
    return "".join(f"{escape_segment(part)}." for part in prefix.split("/") if part)
