"""Record what really happens in a simulated run. Times are seconds since its start."""

from dataclasses import dataclass, field
from itertools import groupby
from typing import NamedTuple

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
    at: float
    successor: str
    lost: int
    """Number of acknowledged rows that no earlier failover lost, and that the successor lacks."""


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
    """The periods in which clients had no commit acknowledged, for whatever reason."""

    two_primaries: list[Period] = field(default_factory=list)
    failovers: list[Failover] = field(default_factory=list)
    faults: list[tuple[float, str, tuple[str, ...]]] = field(default_factory=list)
    """The start, the kind and the targets of each fault."""

    lasting: list[LastingFault] = field(default_factory=list)
    hangs: list[Period] = field(default_factory=list)
    down: dict[str, list[Period]] = field(default_factory=dict)
    """The periods in which each host was down."""

    end: float = 0.0
    is_synchronous: bool = False
    """If True, a replaced primary acknowledges no commit."""


def list_faults(cluster):
    """Yield the kind and the member of each fault that is in effect."""
    stopped = {
        names[0] for _, kind, names in cluster.injector.started if kind == "stop_daemon"
    }
    if cluster.dcs.is_down:
        yield "store_outage", None
    for name, member in cluster.members.items():
        if not cluster.hosts[name].is_up:
            yield "down", name
        if cluster.postgres[name].frozen:
            yield "hang", name
        if member.daemon is None and member.incarnation and name not in stopped:
            yield "daemon_interrupted", name
        elif cluster.is_frozen(name):
            yield "stall", name


def observe(spec, journals):
    """Simulate the run, and return its result and the truth."""
    cluster, truth = build_cluster(spec, journals), Truth()
    samples, lost = [], set()

    def sample():
        for name in cluster.primaries - (samples[-1][1] if samples else set()):
            missing = set(cluster.acknowledged) - cluster.rows(name) - lost
            truth.failovers.append(Failover(cluster.now, name, len(missing)))
            lost.update(missing)
        samples.append((cluster.now, cluster.primaries, set(list_faults(cluster))))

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
    for fault in sorted({one for *_, faults in samples for one in faults}):
        kind, name = fault
        found = periods(lambda _, faults, fault=fault: fault in faults)
        if kind == "down":
            truth.down[name] = found
        elif kind == "hang":
            truth.hangs += found
        else:
            truth.lasting += [LastingFault(kind, name, one) for one in found]
    # No report distinguishes whether the guard was killed too.
    truth.faults = [
        (at, kind.removesuffix("_and_guard"), names)
        for at, kind, names in cluster.injector.started
    ]
    truth.end, truth.is_synchronous = cluster.now, "synchronous_mode" in spec.settings
    return result, truth
