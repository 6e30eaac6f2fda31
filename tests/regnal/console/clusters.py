"""A cluster with fixed data behind the real console code, for tests and screenshots."""

import asyncio
import json
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Any

from regnal.actors.facts import Facts
from regnal.actors.shared.lease import OwnLease
from regnal.bridges.http.member_client import MemberRequestFailed
from regnal.console.source import ClusterConsole
from regnal.messages.cluster import (
    ClusterView,
    KnownMember,
    LeaderStatus,
    MemberView,
    SyncState,
    Tags,
)
from regnal.messages.contacts import DCSServer, DCSServers, UnreachableMember
from regnal.messages.operations import Phase
from regnal.messages.settings import Settings
from tests.actors import builders

LSN = 10**9
"""The leader's WAL position."""

HLC = "1.0.pg1"


def leader(name: str = "pg1", **fields: Any) -> MemberView:
    defaults = {"role": "primary", "xlog_location": LSN, "timeline": 3, "hlc": HLC}
    return builders.member(name, **(defaults | fields))


def standby(
    name: str, lag: int = 0, tags: dict[str, Any] | None = None, **fields: Any
) -> MemberView:
    known = {k: v for k, v in (tags or {}).items() if k in Tags.model_fields}
    defaults = {
        "xlog_location": LSN - lag,
        "replay_lsn": LSN - lag,
        "replication_state": "streaming",
        "timeline": 3,
        "hlc": HLC,
        "tags": Tags(**known, document=json.dumps(tags or {})),
    }
    return builders.member(name, **(defaults | fields))


def sync_key(*standbys: str, quorum: int = 0, **fields: Any) -> SyncState:
    return SyncState(
        leader="pg1", standbys=standbys, quorum=quorum, revision=1, **fields
    )


def cluster_view(*members: MemberView, **fields: Any) -> ClusterView:
    return builders.view(*members, **{"status": LeaderStatus(optime=LSN), **fields})


def without_member(view: ClusterView, name: str) -> ClusterView:
    """Return the view after the member's key has expired."""
    roster = tuple(
        KnownMember(name=one.name, api_url=one.api_url, site=one.site)
        for one in view.members
    )
    members = tuple(one for one in view.members if one.name != name)
    status = LeaderStatus(optime=LSN, roster=roster)
    return view.model_copy(update={"members": members, "status": status})


def etcd_on(hosts: tuple[str, ...], down: Collection[str] = ()) -> DCSServers:
    servers = (DCSServer(name=one, host=one, works=one not in down) for one in hosts)
    return DCSServers(product="etcd", servers=tuple(servers))


def unreachable(*names: str, failure: Any = "silent") -> tuple[UnreachableMember, ...]:
    return tuple(
        UnreachableMember(name=n, failure=failure, error="refused") for n in names
    )


@dataclass
class FixedCluster:
    """Members that respond as their keys describe them, and a clock that tests set."""

    view: ClusterView
    settings: Settings = field(default_factory=builders.settings)
    unresponsive: set[str] = field(default_factory=set)
    bodies: dict[tuple[str, str], str] = field(default_factory=dict)
    """Responses other than the status document, by member and path."""

    has_dcs: bool = True
    lease: OwnLease = field(default_factory=OwnLease)
    phase: Phase = "unknown"
    dcs_hosts: tuple[str, ...] = ("etcd1", "etcd2", "etcd3")
    """The servers that the leader reports. It reports nothing if this is empty."""

    dcs_down: tuple[str, ...] = ()
    now: float = 100_000.0
    requests: int = 0

    def __post_init__(self) -> None:
        self.console = ClusterConsole(self._facts, self.fetch, lambda: self.now)

    @property
    def keys(self) -> ClusterView:
        """Return `view` with what the daemons publish about the DCS and each other."""

        def complete(one: MemberView) -> MemberView:
            update: dict[str, Any] = {}
            if self.unresponsive and one.name not in self.unresponsive:
                update["unreachable"] = unreachable(*sorted(self.unresponsive))
            if self.dcs_hosts and one.name == (self.view.leader_name or "pg1"):
                update["dcs_servers"] = etcd_on(self.dcs_hosts, self.dcs_down)
            return one.model_copy(update=update)

        members = tuple(map(complete, self.view.members))
        # Without a `config` key, the verdict uses the settings that the test has chosen.
        is_chosen = self.view.config == "{}" and self.settings != builders.settings()
        config = None if is_chosen else self.view.config
        return self.view.model_copy(update={"members": members, "config": config})

    def forecast(self) -> dict[str, Any]:
        return asyncio.run(self.console.forecast())

    def run_for(self, seconds: int, *, is_local_primary: bool = False) -> None:
        """Record a sample now and in each following cycle, except at the end."""
        for _ in range(0, seconds, 10):
            self.console.record(is_local_primary=is_local_primary)
            self.now += 10

    def _facts(self) -> Facts:
        return Facts(
            member=self.settings.name,
            settings=self.settings,
            cluster=self.keys,
            lease=self.lease,
            phase=self.phase,
            store_lost_at=None if self.has_dcs else self.now,
        )

    async def fetch(self, member: MemberView, path: str) -> str:
        self.requests += 1
        if member.name in self.unresponsive:
            raise MemberRequestFailed("connection refused")
        if path != "patroni?now" or (member.name, path) in self.bodies:
            return self.bodies.get((member.name, path), "[]")
        position = "location" if member.role == "primary" else "received_location"
        return json.dumps(
            {
                "state": member.state,
                "role": member.role,
                "timeline": member.timeline,
                "xlog": {position: member.xlog_location},
                "tags": json.loads(member.tags.document),
                "replication": self._senders(member),
            }
        )

    def _senders(self, member: MemberView) -> list[dict[str, str]]:
        sync = self.view.sync
        mode = "quorum" if self.settings.synchronous_mode == "quorum" else "sync"
        return [
            {
                "application_name": one.name,
                "state": "streaming",
                "sync_state": mode if sync and sync.lists(one.name) else "async",
            }
            for one in self.view.members
            if one.replication_state == "streaming"
            and one.name not in self.unresponsive
            and (one.tags.replicatefrom or self.view.leader_name) == member.name
        ]


def stretched_cluster(sites: str, sync: SyncState, **options: Any) -> FixedCluster:
    """Return a cluster with a member for each word of `sites`, where `-` means no site."""
    members = [
        (standby if n > 1 else leader)(
            f"pg{n}", site=site.strip("-") or None, protocol=5
        )
        for n, site in enumerate(sites.split(), 1)
    ]
    defaults = {"synchronous_mode": "quorum", "synchronous_cross_site": "remote_only"}
    return FixedCluster(
        cluster_view(*members, sync=sync), builders.settings(**defaults | options)
    )


def failover_record(**fields: Any) -> dict[str, Any]:
    """Return a member's undiagnosed record of a failover from pg9 to pg2."""
    return {
        "name": "reign-7",
        "what": "reign_ended",
        "weight": "outage",
        "open": True,
        "member": "pg9",
        "leader": "pg2",
        "change": "automatic",
        "began": "2026-12-23T03:00:00+00:00",
        "settled": "2026-12-23T03:00:09+00:00",
        "text": "the leader key of pg9 is gone",
        **fields,
    }
