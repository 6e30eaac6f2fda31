"""Check that no automatic step discards more commits than a failure requires (invariant 9).

Unlike invariant 4, this holds in every replication mode, and for commits that wait for no standby.
"""

from math import inf
from typing import Protocol

from regnal.messages.base import Bytes, Instant, MemberName, Seconds
from regnal.messages.settings import Settings
from regnal.replay.fakes.configuration import changed_settings
from regnal.replay.simulation.clients import Clients, PendingRow
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.host import SimulatedHost
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.network import DCS_ENDPOINT, Network
from regnal.replay.simulation.postgres import SimulatedPostgres

DRILL_SETTINGS = {"max_timelines_history": 77}
"""The change of the configuration by which a drill is recognized."""

TAKEOVER_LOSS: Bytes = 1 << 20
TAKEOVER_LOSS_TIME: Seconds = 1.0
"""An early takeover may discard this much WAL, and what the leader wrote in this last period."""

CALM_TIME: Seconds = 5.0
"""Time without a failure after which the standbys can know how much WAL the leader has."""

REACTION_TIME: Seconds = 15.0
"""Time beyond `ttl` for which a failure can explain why a primary has stopped."""


class CommitState(Protocol):
    """The simulation state that `CommitWatch` reads."""

    postgres: dict[MemberName, SimulatedPostgres]
    hosts: dict[MemberName, SimulatedHost]
    unfenced: set[MemberName]
    network: Network
    dcs: SimulatedDCS
    clients: Clients
    lossy: float

    @property
    def now(self) -> Instant: ...

    def settings_of(self, name: MemberName) -> Settings: ...

    def is_caught_up(self, name: MemberName) -> bool: ...


class CommitWatch:
    def __init__(self, cluster: CommitState) -> None:
        self._cluster = cluster
        self._failed_at: dict[MemberName, Instant] = {}
        self._checked = 0
        """Number of commits that preceded the last new primary."""

        self._disturbed_at: Instant = -inf
        """The last time at which any member was impaired."""

        self._killed: tuple[MemberName, Instant] | None = None
        """A primary whose processes were all killed, if nothing else has failed around then."""

    def note_failure(self, name: MemberName) -> None:
        """Note that the member has failed, or that an administrator has acted against it."""
        self._failed_at[name] = self._disturbed_at = self._cluster.now
        if self._killed is not None and self._killed[0] != name:
            self._killed = None

    def note_kill(self, name: MemberName) -> None:
        """Note that all processes of the member are about to be killed, and that its disk stays."""
        cluster = self._cluster
        is_calm = cluster.now >= self._disturbed_at + CALM_TIME
        if is_calm and cluster.postgres[name].accepts_writes:
            self._killed = name, cluster.now

    def forget_failures(self, name: MemberName) -> None:
        self._failed_at.pop(name, None)

    def watch(self, primary: MemberName) -> None:
        """Note whether the last primary is impaired or cut off now."""
        cluster, host = self._cluster, self._cluster.hosts[primary]
        others = (name for name, one in cluster.hosts.items() if one.is_running)
        is_connected = all(
            cluster.network.is_healthy_between(primary, other)
            for other in (DCS_ENDPOINT, *others)
        )
        is_impaired = (
            cluster.postgres[primary].is_hung
            or primary in cluster.network.without_replication
            or cluster.postgres[primary].is_locked_out
            or host.disk_is_full
            or host.disk_slowness > 1
            or not cluster.is_caught_up(primary)
        )
        if is_impaired or not is_connected or cluster.dcs.is_degraded or cluster.lossy:
            self.note_failure(primary)
        if not all(map(cluster.is_caught_up, cluster.hosts)):
            self._disturbed_at = cluster.now

    def verify_new_primary(self, name: MemberName, *, is_requested: bool) -> None:
        """Check a server that is about to accept writes against the last primary's commits."""
        cluster, server = self._cluster, self._cluster.postgres[name]
        commits = cluster.clients.committed[self._checked :]
        self._checked += len(commits)
        self._killed = None
        if is_requested:
            return
        if server.has_drill_rows:
            self._fail(f"{name} leads with the data of a drill")
        own = [one for one in commits if one.member == commits[-1].member]
        lost = [one for one in own if one.row not in server.own_rows]
        if lost and lost[-1].member in cluster.postgres and lost[-1].member != name:
            self._verify_loss(name, lost)

    def _verify_loss(self, name: MemberName, lost: list[PendingRow]) -> None:
        cluster, former = self._cluster, lost[-1].member
        settings, ended_at = cluster.settings_of(former), lost[-1].since
        failed_at = max(self._failed_at.get(former, -inf), cluster.dcs.disturbed_at)
        if failed_at < ended_at - settings.ttl - REACTION_TIME:
            self._fail(
                f"{name} discards {len(lost)} commits of {former}, "
                "which neither failed nor was cut off"
            )
        if former in cluster.unfenced:
            return  # the limit `unfenced_primary`
        earlier = [one for one in lost if one.since < ended_at - settings.ttl]
        lag = earlier[-1].lsn - lost[0].lsn if earlier else 0
        if lag > cluster.settings_of(name).maximum_lag_on_failover:
            self._fail(
                f"{name} discards {lag} bytes of {former} that are older than ttl"
            )

    def verify_takeover(self, name: MemberName) -> None:
        """Check a standby that does not wait for the lease of a killed leader, which may return."""
        if self._killed is None:
            return
        (former, killed_at), cluster = self._killed, self._cluster
        lag = max(
            (
                one.lsn - cluster.postgres[name].lsn
                for one in cluster.clients.committed[self._checked :]
                if one.member == former and one.since <= killed_at - TAKEOVER_LOSS_TIME
            ),
            default=0,
        )
        if lag > TAKEOVER_LOSS:
            self._fail(
                f"{name} takes over early, and discards {lag} bytes of commits on the disk of {former}"
            )

    def verify_configuration(self) -> None:
        config = self._cluster.dcs.keys.config
        if config and DRILL_SETTINGS.items() <= changed_settings(config[0]).items():
            self._fail("the DCS has the configuration of a drill")

    def _fail(self, text: str) -> None:
        raise InvariantViolation(f"{self._cluster.now:.3f}: invariant 9: {text}")
