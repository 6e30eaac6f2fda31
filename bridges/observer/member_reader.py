"""Reconstruct a cluster's keys from its members' REST APIs (`GET /cluster`, `/config`
and `/history`).

This is for a DCS that cannot be read without joining it. The API does not expose DCS
revisions, so a leadership term is identified by its timeline.
"""

import asyncio
import json
import threading
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import urljoin

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.dcs.json_values import as_text, as_unsigned, parse_object
from regnal.bridges.dcs.keys import (
    CONFIG,
    FAILOVER,
    HISTORY,
    INITIALIZE,
    LEADER,
    MEMBERS,
    SYNC,
    StoredKey,
    cluster_view,
    standby_list,
)
from regnal.bridges.http.member_client import MemberClient, MemberRequestFailed
from regnal.bridges.http.options import ClientOptions
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, MemberName, Seconds, Timeline
from regnal.messages.cluster import ClusterView

POLL_INTERVAL: Seconds = 1.0
REQUEST_TIMEOUT: Seconds = 3.0

LEADERS = ("leader", "standby_leader")
SYNCHRONOUS = ("sync_standby", "quorum_standby")
RUNNING = ("streaming", "in archive recovery")
"""Replication states that imply that PostgreSQL is running."""

Term = tuple[MemberName, Timeline]


class MemberReader:
    """A `regnal.bridges.dcs.interface.DCSReader` that queries the members instead of the
    DCS.
    """

    def __init__(self, local_api: str, options: ClientOptions, clock: Clock) -> None:
        """`local_api` is the URL of the local daemon, which is queried first."""
        self._local_api = local_api
        self._client = MemberClient(options)
        self._clock = clock
        self._others: tuple[str, ...] = ()
        self._term: Term | None = None
        self._closed = threading.Event()
        self._lock = threading.Lock()

    def read(self, deadline: Instant, consistent: bool = False) -> ClusterView:
        with self._lock:
            return self._read(deadline)

    def watch(self, report: Callable[[ClusterView], None]) -> None:
        while not self._closed.is_set():
            report(self.read(self._clock() + REQUEST_TIMEOUT))
            self._closed.wait(POLL_INTERVAL)

    def close(self) -> None:
        self._closed.set()

    def _read(self, deadline: Instant) -> ClusterView:
        problem = "the deadline passed before a request could be sent"
        for address in dict.fromkeys((self._local_api, *self._others)):
            remaining = min(deadline - self._clock(), REQUEST_TIMEOUT)
            if remaining <= 0:
                break
            try:
                return self._view(asyncio.run(self._fetch(address, remaining)))
            except (MemberRequestFailed, ValueError) as error:
                problem = f"{address}: {error}"
        raise DCSUnavailable(
            f"could not read the cluster state from any member: {problem}"
        )

    async def _fetch(self, address: str, remaining: Seconds) -> Mapping[str, Any]:
        """Fetch the cluster documents from one member. Raise MemberRequestFailed or ValueError on
        failure.
        """
        cluster, config, history = await asyncio.gather(
            *(
                self._client.call("GET", urljoin(address, path), remaining)
                for path in ("/cluster", "/config", "/history")
            )
        )
        if cluster.status != 200:
            raise ValueError(f"status {cluster.status}")
        reported = parse_object(cluster.body.decode("utf-8", "replace"))
        if not isinstance(reported.get("members"), list):
            raise ValueError(
                "the response of GET /cluster is not a cluster description"
            )
        for name, response in ((CONFIG, config), (HISTORY, history)):
            if response.status == 200:
                reported[name] = response.body.decode("utf-8", "replace")
        return reported

    def _view(self, reported: Mapping[str, Any]) -> ClusterView:
        members = [
            one
            for one in reported["members"]
            if isinstance(one, dict) and as_text(one.get("name"))
        ]
        leader = next((m for m in members if m.get("role") in LEADERS), None)
        if leader is not None:
            timeline = as_unsigned(leader.get("timeline")) or 0
            self._term = current_term(self._term, leader["name"], timeline)
        self._others = tuple(str(m["api_url"]) for m in members if m.get("api_url"))
        return cluster_view(
            reconstruct_keys(reported, members, self._term if leader else None)
        )


def current_term(before: Term | None, leader: MemberName, timeline: Timeline) -> Term:
    """Return the leader and the timeline that identifies its term. A `timeline` of 0
    means unknown.

    A new leader reports the previous timeline until it is promoted, so its term is
    given at least the next one.
    """
    if before is None:
        return leader, timeline
    name, previous_timeline = before
    return leader, max(
        timeline, previous_timeline if leader == name else previous_timeline + 1
    )


def reconstruct_keys(
    reported: Mapping[str, Any], members: list[dict[str, Any]], term: Term | None
) -> dict[str, StoredKey]:
    """Reconstruct the DCS keys behind a member's response, as far as possible."""
    found = {
        f"{MEMBERS}{one['name']}": json.dumps(_member_document(one)) for one in members
    }
    found |= {name: reported[name] for name in (CONFIG, HISTORY) if name in reported}
    found[INITIALIZE] = "unknown"
    scheduled = reported.get("scheduled_switchover")
    if isinstance(scheduled, dict):
        request = {
            "leader": scheduled.get("from"),
            "member": scheduled.get("to"),
            "scheduled_at": scheduled.get("at"),
        }
        found[FAILOVER] = json.dumps(request)
    standbys = [one["name"] for one in members if one.get("role") in SYNCHRONOUS]
    if term is not None:
        name, _ = term
        found[LEADER] = name
        if standbys:
            found[SYNC] = json.dumps(
                {"leader": name, "sync_standby": standby_list(standbys)}
            )
    revisions = {} if term is None else {LEADER: str(term[1])}
    return {
        key: StoredKey(value, revisions.get(key, value)) for key, value in found.items()
    }


def _member_document(reported: Mapping[str, Any]) -> dict[str, Any]:
    """Reconstruct the value of a member key from its entry in `GET /cluster`."""
    role, state = reported.get("role"), reported.get("state")
    document = {
        key: reported[key]
        for key in ("api_url", "timeline", "tags", "pending_restart")
        if key in reported
    }
    document["role"] = {"leader": "primary", "standby_leader": role}.get(
        str(role), "replica"
    )
    document["state"] = "running" if state in RUNNING else state
    if state in RUNNING:
        document["replication_state"] = state
    if reported.get("host"):
        document["conn_kwargs"] = {
            "host": reported["host"],
            "port": reported.get("port"),
        }
    for api_field, key_field in (
        ("receive_lsn", "receive_lsn"),
        ("replay_lsn", "replay_lsn"),
        ("lsn", "xlog_location"),
    ):
        high, slash, low = str(reported.get(api_field)).partition("/")
        if slash:
            document[key_field] = (int(high, 16) << 32) + int(low, 16)
    return document
