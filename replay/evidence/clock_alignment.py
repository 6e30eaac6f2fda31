"""Estimate the offsets between the hosts' clocks, so that journals share one time axis.

Wall clocks can be wrong by hours. Boot clocks have an arbitrary origin but run at a
steady rate, so the offsets are computed between boot clocks. Members publish hybrid
logical clock timestamps (stamps) in the DCS. A stamp was written before any other
member saw it. Each observed stamp therefore gives a bound, `written + offset <= seen`,
and stamps in both directions bound the offset from both sides (as in Cristian,
"Probabilistic clock synchronization", 1989).

If two members did not see each other's stamps, the leader key is used instead, because
all watchers see a new revision at nearly the same time. If that is also unavailable,
the wall clocks are trusted and the report says so.

The resulting order is consistent with causality between hosts.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from statistics import median

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.host import StallNoticed
from regnal.replay.evidence.member_history import BootId, BootTime, MemberHistory

BUCKET_SECONDS: Seconds = 60.0
"""Length of a time bucket, within which the drift between two clocks is negligible."""

MAX_DRIFT = 50e-6
"""Maximum relative drift of two quartz clocks, in seconds per second.

RFC 5905 allows 15 ppm for a disciplined clock. A bound that is carried over to another
time is widened at this rate.
"""

MAX_WATCH_DELAY: Seconds = 0.25
"""Maximum difference between the times at which two watchers see a leader key revision."""

CATCH_UP_TIME: Seconds = 1.0
"""Time that a member needs to receive missed changes after the DCS becomes reachable."""

MIN_REPORTED_SKEW: Seconds = 0.5


@frozen
class OffsetBounds:
    """Lower and upper bounds of a clock offset within one time bucket."""

    lower: Seconds
    upper: Seconds

    @property
    def middle(self) -> Seconds:
        return (self.lower + self.upper) / 2


@frozen
class Skew:
    """The difference between a member's wall clock and the cluster's reference time."""

    member: MemberName
    ahead: Seconds
    """Seconds by which the member's clock is ahead; negative if it is behind."""


class Offsets:
    """The offset between two boot clocks over time. Add `offset_at(at)` to `at` to convert it."""

    def __init__(self, points: Sequence[tuple[Seconds, Seconds]]) -> None:
        """Store `(instant, offset)` pairs, which must be sorted by instant."""
        self._points = points

    def offset_at(self, at: Seconds) -> Seconds:
        """Return the offset at `at` by linear interpolation, or the nearest one if out
        of range.
        """
        before, after = None, None
        for instant, offset in self._points:
            if instant <= at:
                before = (instant, offset)
            else:
                after = (instant, offset)
                break
        if before is None or after is None:
            nearest = before or after
            assert nearest is not None
            return nearest[1]
        share = (at - before[0]) / (after[0] - before[0])
        return before[1] + share * (after[1] - before[1])


class ClockAlignment:
    """Converter from each host's boot clock to a common Unix time.

    The common time follows the median of the members' wall clocks.
    """

    def __init__(
        self,
        chains: dict[BootId, tuple[Offsets, ...]],
        wall_offsets: dict[BootId, Seconds],
        epoch: Seconds,
        skews: tuple[Skew, ...],
    ) -> None:
        self._chains = chains
        self._wall_offsets = wall_offsets
        self._epoch = epoch
        self.skews = skews
        """Skews of the members whose wall clock is off by at least
        `MIN_REPORTED_SKEW`.
        """

    def to_timestamp(self, when: BootTime) -> Seconds:
        """Convert a boot clock reading to the common Unix time."""
        chain = self._chains.get(when.boot)
        if chain is None:
            return when.at + self._wall_offsets.get(when.boot, 0.0)
        at = when.at
        for offsets in chain:
            at += offsets.offset_at(at)
        return at + self._epoch

    def is_aligned(self, boot: BootId) -> bool:
        """Return True if this boot's clock was aligned, or False if it relies on its
        wall clock.
        """
        return boot in self._chains


def align_clocks(histories: Iterable[MemberHistory]) -> ClockAlignment:
    """Align the clocks of all host boots that appear in the histories."""
    histories = tuple(histories)
    boots = _count_records_by_boot(histories)
    samples = _collect_samples(histories, include_late=True)
    if not boots:
        return ClockAlignment({}, {}, 0.0, ())
    reference = max(
        boots, key=lambda boot: (_count_samples(samples, boot), boots[boot])
    )
    # A stamp seen while catching up may be old. It gives a valid but loose bound, so it
    # links only boots that cannot be aligned otherwise. It can tighten any link.
    prompt = _collect_samples(histories, include_late=False)
    walls = {run.boot: run.wall_offset for history in histories for run in history.runs}
    chains = _extend_chains(
        {reference: ()},
        {pair: [*found, *samples.get(pair, ())] for pair, found in prompt.items()},
        walls,
    )
    chains = _extend_chains(chains, samples, walls)
    estimates = _estimate_epochs(histories, chains)
    epoch = _choose_epoch(estimates)
    skews = tuple(
        Skew(member, estimate - epoch)
        for member, estimate in sorted(estimates.items())
        if abs(estimate - epoch) >= MIN_REPORTED_SKEW
    )
    return ClockAlignment(chains, walls, epoch, skews)


def _choose_epoch(estimates: dict[MemberName, Seconds]) -> Seconds:
    """Return the median estimate of the Unix time at which the reference boot clock
    started, or the first estimate if there are too few for a majority.
    """
    if len(estimates) < MIN_CLOCKS_FOR_MEDIAN:
        return next(iter(estimates.values()))
    return median(estimates.values())


MIN_CLOCKS_FOR_MEDIAN = 3
"""Minimum number of clocks needed to outvote one wrong clock."""

Samples = dict[tuple[BootId, BootId], list[tuple[Seconds, Seconds]]]
"""Clock samples, keyed by (writer's boot, reader's boot).

Each sample holds the write time on the writer's clock, and the time of observation on
the reader's clock minus that write time.
"""


def _count_records_by_boot(histories: Sequence[MemberHistory]) -> dict[BootId, int]:
    """Return the number of journal records for each host boot."""
    boots: dict[BootId, int] = defaultdict(int)
    for history in histories:
        for run in history.runs:
            boots[run.boot] += max(0, run.last_record - run.first_record) + 1
    return dict(boots)


def _collect_samples(
    histories: Sequence[MemberHistory], *, include_late: bool
) -> Samples:
    published = {history.member: history.published for history in histories}
    samples: Samples = defaultdict(list)
    for history in histories:
        is_late = _build_catch_up_predicate(history)
        for stamp in history.observed_stamps:
            if not include_late and is_late(stamp.seen):
                continue
            written = published.get(stamp.member, {}).get(stamp.hlc)
            if written is not None and written.boot != stamp.seen.boot:
                pair = (written.boot, stamp.seen.boot)
                samples[pair].append((written.at, stamp.seen.at - written.at))
    return dict(samples) | _sample_leader_keys(histories, samples)


def _sample_leader_keys(histories: Sequence[MemberHistory], known: Samples) -> Samples:
    """Return clock samples from leader key revisions, for pairs of members that did not
    both see each other's published timestamps.
    """
    first: dict[str, dict[BootId, Seconds]] = defaultdict(dict)
    for history in histories:
        is_late = _build_catch_up_predicate(history)
        # A key is recorded again when a request or the members change.
        for _, (key, *_) in groupby(history.leader_keys, lambda one: one.revision):
            if key.revision and not is_late(key.when):
                first[key.revision].setdefault(key.when.boot, key.when.at)
    boots_by_member = [{run.boot for run in history.runs} for history in histories]
    samples: Samples = defaultdict(list)
    for seen in first.values():
        # Two boots of one member are not simultaneous, so a new DCS reused the revision.
        if any(len(boots & seen.keys()) > 1 for boots in boots_by_member):
            continue
        for one, at in seen.items():
            for other, other_at in seen.items():
                if one == other or ((one, other) in known and (other, one) in known):
                    continue
                samples[one, other].append((at, other_at - at + MAX_WATCH_DELAY))
    return {pair: [*known.get(pair, ()), *found] for pair, found in samples.items()}


def _build_catch_up_predicate(history: MemberHistory) -> Callable[[BootTime], bool]:
    """Return a predicate that is true just after the member's DCS connection was
    established, its daemon stalled, or its records begin with a snapshot.

    A value that the member saw at such a time may have been written much earlier.
    """
    connected_at = sorted(
        [
            *(
                one.when
                for one in history.changes_of("store")
                if one.state == "reachable"
            ),
            *(one.when for one in history.resumptions),
            *(
                # A resumed daemon can record what it has missed before it records its stall.
                one.when._replace(at=one.when.at - MAX_WATCH_DELAY)
                for one in history.events
                if isinstance(one.content, StallNoticed)
            ),
        ]
    )

    def is_catching_up(seen: BootTime) -> bool:
        index = bisect_right(connected_at, seen)
        if not index:
            return False
        last = connected_at[index - 1]
        return last.boot == seen.boot and seen.at - last.at < CATCH_UP_TIME

    return is_catching_up


def _count_samples(samples: Samples, boot: BootId) -> int:
    return sum(len(found) for pair, found in samples.items() if boot in pair)


def _extend_chains(
    known: dict[BootId, tuple[Offsets, ...]],
    samples: Samples,
    walls: dict[BootId, Seconds],
) -> dict[BootId, tuple[Offsets, ...]]:
    """Extend `known` with every boot that the samples link to an already aligned boot.

    Each value is the chain of offsets that converts that boot's clock to the reference
    clock. Loose samples correct only those wall clock offsets (`walls`) that they contradict.
    """
    chains, frontier = dict(known), list(known)
    while frontier:
        near = frontier.pop(0)
        for far in sorted({boot for pair in samples for boot in pair} - set(chains)):
            assumed = walls[far] - walls[near] if {far, near} <= walls.keys() else None
            offsets = _compute_offsets(far, near, samples, assumed)
            if offsets is not None:
                chains[far] = (offsets, *chains[near])
                frontier.append(far)
    return chains


def _compute_offsets(
    far: BootId, near: BootId, samples: Samples, assumed: Seconds | None
) -> Offsets | None:
    """Return the offsets that convert clock `far` to clock `near`, or None without
    samples.
    """
    lower: dict[int, Seconds] = {}
    upper: dict[int, Seconds] = {}
    for written, delay in samples.get((far, near), ()):
        bucket = int(written // BUCKET_SECONDS)
        upper[bucket] = min(delay, upper.get(bucket, delay))
    for written, delay in samples.get((near, far), ()):
        bucket = int((written + delay) // BUCKET_SECONDS)
        lower[bucket] = max(-delay, lower.get(bucket, -delay))
    buckets = sorted(lower.keys() | upper.keys())
    if not buckets:
        return None
    bounds = [
        OffsetBounds(lower.get(one, -UNBOUNDED), upper.get(one, UNBOUNDED))
        for one in buckets
    ]
    tightened = _tighten_bounds(buckets, bounds)
    return Offsets(
        [
            ((bucket + 0.5) * BUCKET_SECONDS, _choose_offset(bound, assumed))
            for bucket, bound in zip(buckets, tightened, strict=True)
        ]
    )


UNBOUNDED: Seconds = 1e18


def _tighten_bounds(
    buckets: Sequence[int], bounds: Sequence[OffsetBounds]
) -> list[OffsetBounds]:
    """Tighten each bucket's bounds with those of its neighbors, allowing for drift.

    If a neighbor contradicts a bucket, a clock has jumped, for example because a
    virtual machine was paused. That bucket then keeps its own bounds.
    """
    tightened = list(bounds)
    forwards = range(1, len(buckets))
    backwards = range(len(buckets) - 2, -1, -1)
    for order, step in ((forwards, -1), (backwards, 1)):
        for index in order:
            near = tightened[index + step]
            drift = (
                abs(buckets[index] - buckets[index + step]) * BUCKET_SECONDS * MAX_DRIFT
            )
            both = OffsetBounds(
                max(tightened[index].lower, near.lower - drift),
                min(tightened[index].upper, near.upper + drift),
            )
            if both.lower <= both.upper:
                tightened[index] = both
    return tightened


def _choose_offset(bound: OffsetBounds, assumed: Seconds | None) -> Seconds:
    """Return `assumed` if it is within loose bounds, or else their midpoint or the only finite one."""
    is_loose = bound.upper - bound.lower >= 2 * MIN_REPORTED_SKEW
    if is_loose and assumed is not None and bound.lower <= assumed <= bound.upper:
        return assumed
    if bound.lower <= -UNBOUNDED / 2:
        return bound.upper
    if bound.upper >= UNBOUNDED / 2:
        return bound.lower
    return bound.middle


def _estimate_epochs(
    histories: Sequence[MemberHistory], chains: dict[BootId, tuple[Offsets, ...]]
) -> dict[MemberName, Seconds]:
    """Return the Unix time of the reference boot clock's origin, by each member's wall
    clock.
    """
    estimates = {}
    for history in histories:
        for run in reversed(history.runs):
            chain = chains.get(run.boot)
            if chain is None:
                continue
            at = run.started.at
            for offsets in chain:
                at += offsets.offset_at(at)
            steps = sum(
                step for when, step in history.wall_steps if when.boot == run.boot
            )
            estimates[history.member] = run.wall_offset + run.started.at - at + steps
            break
    return estimates
