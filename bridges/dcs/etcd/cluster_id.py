"""Verify that an etcd server belongs to the expected etcd cluster, using the cluster ID
in each response.

The configured addresses might include a server of another etcd cluster. A member that
fell back to that server would find different keys, or none, and could become a second
leader (split-brain). A server is therefore accepted only if it has the same cluster ID
as the majority of the configured servers.

There is an exception for disaster recovery, in which a single server may be restored
from a backup as a new cluster. A server that previously belonged to the expected
cluster is accepted with its new ID once all other servers have refused connections for
a full lease duration. Timeouts are not sufficient: behind a network partition, the
other servers may still be running with an active leader.
"""

import logging
import math
import threading

from regnal.bridges.dcs.http.endpoints import Endpoints
from regnal.bridges.dcs.http.retry import ForeignServer, ServerFailed, UnconfirmedServer
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds

logger = logging.getLogger(__name__)

FOREIGN_SERVER_ERROR = (
    "belongs to a different etcd cluster than the other servers; if those are "
    "permanently gone, remove them from the configuration and reload"
)

DEFAULT_LEASE: Seconds = 30.0
"""The lease duration assumed until the actual `ttl` is known."""


class ClusterIdentity:
    """Thread-safe tracker of the expected etcd cluster ID and Raft term."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._cluster: str | None = None
        self._raft_term = 0
        self._reported_ids: dict[str, str] = {}
        """The cluster ID that each server last reported."""

        self._former_members: frozenset[str] = frozenset()
        """Servers that have at some time reported the expected cluster ID."""

        self._warned_about: frozenset[str] = frozenset()
        """Servers of another cluster for which a warning has been logged."""

        self._were_all_tried = False
        self._refusing: frozenset[str] = frozenset()
        """Servers that refuse connections."""

        self._possibly_alive_at: Instant = -math.inf
        """Last time that a server of the expected cluster responded or might have been
        running.
        """

        self.lease: Seconds = DEFAULT_LEASE
        """How long a leader can continue without contact with the DCS."""

    @property
    def raft_term(self) -> int:
        """The highest Raft term seen in a response, or 0 if none is known."""
        return self._raft_term

    def record_failed_round(self) -> None:
        """Record that every server was tried without success.

        Reset the known Raft term, so that a rebuilt etcd whose terms restart at 1 is
        usable.
        """
        with self._lock:
            self._were_all_tried = True
            self._raft_term = 0

    def record_failure(self, server: str, failure: ServerFailed) -> None:
        with self._lock:
            if failure.is_connection_refused:
                self._refusing |= {server}
            elif not self._is_foreign(server):
                self._record_alive(server)

    def check(
        self, server: str, cluster: str, raft_term: int, endpoints: Endpoints
    ) -> None:
        """Raise ServerFailed if the server belongs to another cluster or has an outdated
        Raft term.

        A `raft_term` of 0 means that the response did not include one.
        """
        with self._lock:
            self._reported_ids[server] = cluster
            if cluster != self._cluster:
                self._adopt_or_reject(server, cluster, endpoints)
            if raft_term and raft_term < self._raft_term:
                raise ServerFailed("its Raft term is outdated", may_be_applied=True)
            self._raft_term = max(raft_term, self._raft_term)
            self._record_alive(server)
            if server not in self._former_members:
                self._former_members |= {server}

    def _adopt_or_reject(self, server: str, cluster: str, endpoints: Endpoints) -> None:
        """Adopt `cluster` as the expected cluster, or raise ServerFailed.

        It is adopted if most configured servers report it, or if it is the only cluster
        left. At startup, the latter requires that all servers that respond report it.
        """
        configured = endpoints.configured
        reported = [
            self._reported_ids[server]
            for server in configured
            if server in self._reported_ids
        ]
        has_majority = 2 * reported.count(cluster) > len(configured)
        if self._cluster is None:
            is_only_one = set(reported) <= {cluster} and self._were_all_tried
        else:
            was_member = server in self._former_members or endpoints.is_member(server)
            is_only_one = was_member and self._is_cluster_lost(endpoints)
        if not has_majority and not is_only_one:
            if self._cluster is not None or set(reported) > {cluster}:
                self._warn_about(server)
                raise ForeignServer(FOREIGN_SERVER_ERROR)
            raise UnconfirmedServer(
                "waiting for the other servers to confirm the cluster ID"
            )
        self._cluster, self._raft_term = cluster, 0

    def _warn_about(self, server: str) -> None:
        """Warn once about a server of another cluster. The DCS is usually already
        marked unreachable, so this error would not be logged otherwise.
        """
        if server not in self._warned_about:
            self._warned_about |= {server}
            logger.warning("%s %s", server, FOREIGN_SERVER_ERROR)

    def _is_cluster_lost(self, endpoints: Endpoints) -> bool:
        """Return True if all servers of the expected cluster are down and its leases
        have expired.
        """
        others = (each for each in endpoints.in_order() if not self._is_foreign(each))
        all_refuse = self._refusing.issuperset(others)
        return all_refuse and self._clock() >= self._possibly_alive_at + self.lease

    def _is_foreign(self, server: str) -> bool:
        return self._reported_ids.get(server, self._cluster) != self._cluster

    def _record_alive(self, server: str) -> None:
        self._refusing -= {server}
        self._possibly_alive_at = self._clock()
