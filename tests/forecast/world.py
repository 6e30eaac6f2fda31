"""A simulated cluster whose hosts may run the DCS servers, and that notes when it changes."""

from functools import partial

from regnal.actors.registry import ACTORS
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.contacts import (
    ContactsChecked,
    DCSServer,
    DCSServers,
    UnreachableMember,
)
from regnal.messages.postgres import PostgresStatus
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.run import RunSpec
from regnal.replay.simulation.world import SimulatedCluster


class World(SimulatedCluster):
    def __init__(self, spec: RunSpec, servers: tuple[str, ...]) -> None:
        """`servers` has the host of each DCS server. One without a member never fails."""
        super().__init__(
            spec.names,
            ACTORS,
            seed=spec.seed,
            schedule=spec.schedule,
            overrides=spec.overrides,
            dcs=spec.dcs,
            **spec.settings,
        )
        self.servers = servers
        self.changed_at: Instant = 0.0
        """The last time that the leader, a server's role or its replication changed."""

        self._state: object = None
        self._dcs_elects_until: Instant = 0.0
        self._has_stopped_dcs = False
        self._reported: dict[object, ContactsChecked] = {}
        for name in spec.names:
            self.scheduler.after(1.0, partial(self._check_contacts, name))

    def lose_host(self, name: MemberName, dcs_election: Seconds) -> None:
        """Power off a host. The DCS needs `dcs_election` to replace a leader that ran there."""
        self.kill_host(name)
        self._dcs_elects_until = self.now + dcs_election
        self._update_dcs()

    def status_of(self, name: MemberName) -> PostgresStatus:
        """Also name a full disk, as the real monitor does."""
        status = super().status_of(name)
        if self.hosts[name].disk_is_full:
            return status.model_copy(update={"full_disk": "/data"})
        return status

    def check_invariants(self) -> None:
        self._update_dcs()
        servers = self.postgres.values()
        state = (
            self.dcs.keys.holder,
            self.dcs.is_down,
            [(one.is_open, one.role, one.streaming) for one in servers],
        )
        if state != self._state:
            self._state, self.changed_at = state, self.now
        super().check_invariants()

    def _check_contacts(self, name: MemberName) -> None:
        """Report once per `loop_wait` what `ContactsBridge` would find."""
        wait = self.settings_of(name).loop_wait
        self.scheduler.after(wait, partial(self._check_contacts, name))
        if not self.is_daemon_responsive(name):
            return
        servers = (
            DCSServer(name=one, host=one, works=self._server_works(one))
            for one in self.servers
        )
        dcs = DCSServers(product="etcd", servers=tuple(servers))
        checked = ContactsChecked(
            dcs_servers=dcs if name == self.dcs.keys.holder else None,
            unreachable=tuple(
                UnreachableMember(name=one.name, failure="silent", error="timed out")
                for one in self.dcs.keys.members
                if one.name != name
                and not (
                    self.can_reach(name, one.name)
                    and self.is_daemon_responsive(one.name)
                )
            ),
        )
        daemon = self.members[name].daemon
        run = name, daemon and daemon.started_at
        if checked != self._reported.get(run, ContactsChecked()):
            self._reported[run] = checked
            self.deliver(name, checked, "contacts")

    def _server_works(self, host: str) -> bool:
        return host not in self.hosts or self.can_reach(host, DCS_ENDPOINT)

    def _update_dcs(self) -> None:
        running = sum(map(self._server_works, self.servers))
        if 2 * running <= len(self.servers) or self.now < self._dcs_elects_until:
            self._has_stopped_dcs = True
            self.dcs.go_down()
        elif self._has_stopped_dcs:
            self._has_stopped_dcs = False
            self.dcs.come_back()
            for bridge in self.dcs_bridges.values():
                bridge.reconnect_soon()
