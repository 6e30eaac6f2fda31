"""The DCS backend for Consul, based on compare-and-swap and on sessions whose keys
expire with them.

An idle member renews its session in every second `loop_wait` cycle. In every cycle, the
leader also renews a second session and reads the leader key. A blocking query delivers
all changes.
"""

import logging
import time
from collections.abc import Callable, Mapping
from typing import Any

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.base import CreateResult, DCSWithTakeover, SingleKeyDCS
from regnal.bridges.dcs.consul.client import ConsulClient, SessionGone
from regnal.bridges.dcs.consul.lock import ConsulLeaderKey, LockDelayed
from regnal.bridges.dcs.consul.reader import ConsulReader
from regnal.bridges.dcs.consul.servers import ConsulServers
from regnal.bridges.dcs.consul.service import ServiceRegistration
from regnal.bridges.dcs.consul.session import ConsulSessionHolder
from regnal.bridges.dcs.consul.settings import ConsulSettings, consul_settings
from regnal.bridges.dcs.interface import (
    DCS,
    DCSUnavailable,
    KeyResult,
    LeaseResult,
)
from regnal.bridges.dcs.keys import StoredKey
from regnal.bridges.dcs.leader_lock import LeaderLockWithTakeover
from regnal.bridges.dcs.member_key_refresh import renewal_skip_time
from regnal.bridges.dcs.member_warning import MemberWarningLog
from regnal.bridges.dcs.open_params import OpenParams
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import (
    ClusterView,
    Revision,
)
from regnal.messages.contacts import DCSServers

logger = logging.getLogger(__name__)

IMPOSSIBLE_INDEX = (1 << 64) - 1
"""An index that no key has, used for a revision that comes from another backend."""

SERVICE_TIMEOUT: Seconds = 1.0
"""Timeout for the service registration. It is short because the member key, which the
cluster depends on, has already been written.
"""

SERVICE_TIMEOUT_FACTOR = 4
"""Timeout for the service registration on a slow Consul, as a multiple of the time that
writing the member key took.
"""

LOCK_DELAY_PAUSE: Seconds = 0.5
"""Pause after an attempt that a lock delay has blocked. Consul does not announce the end
of the delay, so the candidates poll.
"""

ATTEMPTS = 5
"""Maximum attempts to write the member key if its session keeps expiring."""


def open_dcs(request: OpenParams) -> DCS:
    return ConsulDCS(consul_settings(request.options), request)


class ConsulDCS(SingleKeyDCS, DCSWithTakeover):
    section = "consul"

    def __init__(self, settings: ConsulSettings, request: OpenParams) -> None:
        self._key_space = request.key_space
        # Consul keys have no leading slash.
        self._prefix = request.key_space.prefix.lstrip("/")
        self._client = client = ConsulClient(settings, request.clock)
        self._servers = ConsulServers(client, request.clock)
        self._clock = request.clock
        self._is_member = request.member is not None
        name = f"{request.key_space.scope}-{request.member}"
        self._session = ConsulSessionHolder(client, name, request.clock, "member")
        self._key = key = ConsulLeaderKey(client, self._prefix, name, request.clock)
        self._lock = LeaderLockWithTakeover("consul", key, shorten=key.shorten)
        self._read_timeout = request.read_timeout
        self._warning_log = MemberWarningLog(logger)
        self._log_delay_at = request.clock()
        self._reader = ConsulReader(
            client, self._prefix, request.clock, request.read_timeout
        )
        self._service = ServiceRegistration(
            client, request.key_space.scope, request.clock
        )

    def reconfigure(self, options: Mapping[str, Any]) -> None:
        settings = consul_settings(options)
        if settings != self._client.settings:
            self._client.configure(settings)
            self._service.reconfigure()

    def connect(self, deadline: Instant) -> None:
        self._client.read(self._prefix + keys.LEADER, deadline)

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        return self._reader.read(deadline, consistent)

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        def report_and_expire(view: ClusterView) -> None:
            report(view)
            deadline = self._clock() + self._read_timeout.seconds
            self._key.delete_if_expired(self._reader.watched_keys, deadline)

        self._reader.watch(report_and_expire if self._is_member else report)

    def touch_member(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> KeyResult:
        path = self._prefix + keys.member_path(member)
        if not self._is_member:
            return self._client.put_if(path, document, None, deadline)
        started_at = self._clock()
        is_watched = bool(self._reader.watched_keys)
        max_age = renewal_skip_time(ttl, self._client.failover, is_watched=is_watched)
        for attempt in range(ATTEMPTS):
            held = self._session.renew(ttl, deadline, max_age)
            is_cached = held.asked_at < started_at
            found = self._reader.watched_keys.get(path) if attempt == 0 else None
            if found is None or found.session != held.session:
                found = self._client.read(path, deadline).value
                is_cached = False
            if found is not None and found.session == held.session:
                if found.value == document:
                    break
            elif found is not None and found.session is not None:
                # The key belongs to an earlier session of this member and would expire
                # with it.
                self._client.delete(path, found.modified, deadline)
            is_cached = False
            try:
                if self._client.put(
                    path, document, deadline, session=held.session
                ).value:
                    break
            except SessionGone:
                self._session.abandon(held.session)
        else:
            raise DCSUnavailable(
                "consul: every session expires as soon as it is created"
            )
        now = self._clock()
        timeout = max(SERVICE_TIMEOUT, SERVICE_TIMEOUT_FACTOR * (now - started_at))
        warning = None
        try:
            self._service.update(member, document, ttl, min(deadline, now + timeout))
        except DCSUnavailable as error:
            warning = f"cannot update its service in Consul ({error})"
        self._warning_log.update(member, warning)
        return KeyResult(True, is_cached=is_cached, warning=warning)

    def acquire_leader(
        self, member: MemberName, ttl: Seconds, deadline: Instant
    ) -> LeaseResult:
        if self._is_member:
            try:
                return self._lock.acquire(member, ttl, deadline)
            except LockDelayed:
                return self._refuse_during_lock_delay(ttl, deadline)
        # `regnalctl` has no lasting session, so it creates a permanent key.
        path = self._prefix + keys.LEADER
        written = self._client.put(path, member, deadline, if_index=0)
        return LeaseResult(
            written.value, member if written.value else None, written.asked_at
        )

    def check_servers(self, timeout: Seconds) -> DCSServers | None:
        return self._servers.check(timeout)

    def list_scopes(self, deadline: Instant) -> set[str]:
        prefix = self._key_space.namespace_prefix.lstrip("/")
        found = self._client.read_prefix(prefix, deadline, "consistent")
        return self._key_space.scopes_in(f"/{node.key}" for node in found.nodes)

    def read_groups(self, deadline: Instant) -> dict[int, ClusterView]:
        prefix = self._key_space.scope_prefix.lstrip("/")
        found = self._client.read_cluster(prefix, deadline, "consistent").nodes
        return self._key_space.groups_in(
            {f"/{node.key}": StoredKey(node.value, node.modified) for node in found}
        )

    def delete_cluster(self, deadline: Instant) -> None:
        self._client.delete_prefix(self._prefix, deadline)

    def close(self) -> None:
        self._reader.close()

    def _find(self, key: str, deadline: Instant) -> StoredKey | None:
        found = self._client.read(self._prefix + key, deadline).value
        return found and StoredKey(found.value, found.modified)

    def _create(self, key: str, value: str, deadline: Instant) -> CreateResult:
        written = self._client.put(self._prefix + key, value, deadline, if_index=0)
        return CreateResult(written.value, written.is_first)

    def _put(
        self, key: str, value: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        index = None if if_revision is None else _index(if_revision)
        return self._client.put_if(self._prefix + key, value, index, deadline)

    def _delete(
        self, key: str, if_revision: Revision | None, deadline: Instant
    ) -> KeyResult:
        index = None if if_revision is None else _index(if_revision)
        deleted = self._client.delete(self._prefix + key, index, deadline)
        return KeyResult(deleted.value)

    def _refuse_during_lock_delay(self, ttl: Seconds, deadline: Instant) -> LeaseResult:
        now = self._clock()
        if now >= self._log_delay_at:
            self._log_delay_at = now + ttl
            logger.warning(
                "Consul's lock delay blocks the leader key for up to %g s, because the "
                "last leader's session was invalidated: see docs/stores.md",
                ttl,
            )
        time.sleep(max(0.0, min(LOCK_DELAY_PAUSE, deadline - now)))
        return LeaseResult(False, None, now)


def _index(revision: Revision) -> int:
    """Convert a revision to a compare-and-swap index. 0 requires that the key does not
    exist.
    """
    if isinstance(revision, int):
        return revision
    return 0 if revision == "absent" else IMPOSSIBLE_INDEX
