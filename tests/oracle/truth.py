"""Record what really happens in a simulated run. Times are seconds since its start."""

from dataclasses import dataclass, field
from itertools import groupby, pairwise
from typing import NamedTuple

from regnal.messages.daemon import ExitDaemon, ShutdownCompleted
from regnal.replay.simulation.clients import MIN_OUTAGE
from regnal.replay.simulation.run import build_cluster, run_schedule

SAMPLE_INTERVAL = 0.05


class Period(NamedTuple):
    since: float
    until: float

    @property
    def seconds(self):
        return self.until - self.since

    def overlap(self, other):
        """Return the common duration, which is negative if the periods are apart."""
        return min(self.until, other.until) - max(self.since, other.since)

    def __str__(self):
        return f"{self.since:.1f} to {self.until:.1f}"


class Failover(NamedTuple):
    """A server began to accept writes. It lacks rows that no earlier primary has discarded."""

    at: float
    former: str | None
    successor: str
    lost: int
    """Number of those rows."""

    acknowledged: int
    """Number of those that were acknowledged with the server's `synchronous_commit`."""

    acknowledged_locally: int


class LastingFault(NamedTuple):
    kind: str
    """The kind of minor incident that reports it."""

    member: str | None
    period: Period


@dataclass
class Truth:
    without_primary: list[Period] = field(default_factory=list)
    """The periods in which no server accepted writes."""

    without_commits: list[Period] = field(default_factory=list)
    """The outages: the periods in which the application had no commit acknowledged."""

    without_any_commits: list[Period] = field(default_factory=list)
    """The periods in which not even a client on the primary's host had one."""

    streams: dict[str, list[Period]] = field(default_factory=dict)
    """The periods in which each member sent WAL to a standby."""

    leases: dict[str, list[Period]] = field(default_factory=dict)
    """The periods in which the leader key named each member."""

    two_primaries: list[Period] = field(default_factory=list)
    failovers: list[Failover] = field(default_factory=list)
    faults: list[tuple[float, str, tuple[str, ...]]] = field(default_factory=list)
    """The start, the kind and the targets of each fault."""

    lasting: list[LastingFault] = field(default_factory=list)
    down: dict[str, list[Period]] = field(default_factory=dict)
    """The periods in which each host was down."""

    end: float = 0.0
    has_recovered: bool = True
    has_heartbeats: bool = False
    is_synchronous: bool = False
    """If True, a replaced primary acknowledges no commit."""


def list_conditions(cluster):
    """Yield the kind and the member of each fault or other condition that is in effect."""
    if cluster.dcs.keys.holder:
        yield "lease", cluster.dcs.keys.holder
    if cluster.dcs.is_down:
        yield "store_outage", None
    for name, member in cluster.members.items():
        if not cluster.hosts[name].is_up:
            yield "down", name
        if cluster.postgres[name].streaming:
            yield "streams", cluster.postgres[name].sender
        if member.daemon is None and member.incarnation and not was_stopped(member):
            yield "daemon_interrupted", name
        elif cluster.is_frozen(name):
            yield "stall", name


def was_stopped(member):
    return any(
        isinstance(message, ShutdownCompleted | ExitDaemon)
        for one in member.steps[-20:]
        for message in one.step.emitted
    )


def observe(spec, journals):
    """Simulate the run, and return its result and the truth."""
    cluster, truth = build_cluster(spec, journals), Truth()
    samples, lost, commits = [], set(), [(0.0, 0)]

    def count_lost(name):
        missing = (
            set(range(1, cluster.clients.last_row + 1)) - cluster.rows(name) - lost
        )
        lost.update(missing)
        rows = [one.is_local for one in cluster.clients.committed if one.row in missing]
        return len(missing), rows.count(False), rows.count(True)

    def sample():
        for name in sorted(cluster.primaries - (samples[-1][1] if samples else set())):
            former = truth.failovers[-1].successor if truth.failovers else None
            truth.failovers.append(
                Failover(cluster.now, former, name, *count_lost(name))
            )
        samples.append((cluster.now, cluster.primaries, set(list_conditions(cluster))))
        if len(cluster.clients.committed) > commits[-1][1]:
            commits.append((cluster.now, len(cluster.clients.committed)))

    def sample_periodically():
        sample()
        cluster.scheduler.after(SAMPLE_INTERVAL, sample_periodically)

    def periods(condition):
        groups = groupby(samples, lambda one: condition(*one[1:]))
        spans = [[at for at, *_ in group] for holds, group in groups if holds]
        return [Period(span[0], span[-1] + SAMPLE_INTERVAL) for span in spans]

    sample_periodically()
    for fault in spec.schedule:  # A fault can end a primary that has only just started.
        cluster.scheduler.after(fault.at - cluster.now - 1e-6, sample)
    result = run_schedule(cluster, spec.schedule)
    truth.without_primary = periods(lambda primaries, _: not primaries)[1:]
    truth.two_primaries = periods(lambda primaries, _: len(primaries) > 1)
    truth.without_commits = [
        Period(one.started, one.started + one.duration) for one in result.outages
    ]
    times = [*(at for at, _ in commits[1:]), cluster.now]
    truth.without_any_commits = [
        Period(*pair) for pair in pairwise(times) if pair[1] - pair[0] > MIN_OUTAGE
    ]
    by_member = {"down": truth.down, "streams": truth.streams, "lease": truth.leases}
    for condition in sorted({one for *_, found in samples for one in found}, key=str):
        kind, name = condition
        found = periods(lambda _, present, condition=condition: condition in present)
        if kind in by_member:
            by_member[kind][name] = found
        else:
            truth.lasting += [LastingFault(kind, name, one) for one in found]
    truth.faults = list(cluster.injector.started)
    truth.end, truth.is_synchronous = cluster.now, "synchronous_mode" in spec.settings
    truth.has_heartbeats = "takeover_after" in spec.settings
    truth.has_recovered = not result.has_failed and not result.stranded
    return result, truth
