"""Checks of the safety invariants in a simulation (docs/architecture.md, section 5).

Each check raises `InvariantViolation` with a message that starts with the simulated time.
"""

from collections.abc import Mapping
from typing import Protocol

from regnal.actors.shared.authority import Authority
from regnal.actors.shared.cross_site import is_remote
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import Revision, SyncState
from regnal.messages.settings import Settings
from regnal.messages.status import StatusSnapshot
from regnal.replay.fakes.invariants import (
    find_acknowledged_rows_violation,
    find_configuration_violation,
    find_confirmation_violation,
    find_creation_violation,
    find_fencing_violation,
    find_following_violation,
    find_guard_violation,
    find_lag_violation,
    find_lease_release_violation,
    find_lease_violation,
    find_promotion_violation,
    find_removal_violation,
    find_resume_violation,
    find_single_writer_violation,
    find_start_violation,
    find_sync_key_violation,
    find_takeover_violation,
)
from regnal.replay.fakes.postgres import (
    ReplicationFence,
    get_awaited_standbys,
    may_receive,
)
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.limits import LimitWatch
from regnal.replay.simulation.postgres import SimulatedPostgres
from regnal.replay.simulation.upgrade_invariants import UpgradeHistory

RESUME_WITHIN: Seconds = 0.1
"""Time that a primary gets after a pause ends to see the change and arm its guard.

It already has the lease, because the simulated administrator resumes only if it reaches
the DCS (see `fault_effects`).
"""

ARMED_WITHIN: Seconds = 1.0
"""Time after a cluster's first lease is granted within which the primary's guard must
be armed.
"""

QUERIED_WITHIN: Seconds = 5.0
"""A member that has been healthy for this long is assumed to have been queried in an
election, and to have responded.
"""

CROSS_SITE_WITHIN: Seconds = 2.0
"""Time that a primary gets to apply a newly set `synchronous_cross_site`."""

TOLERANCE: Seconds = 0.001
"""Tolerance for floating-point error, and for a guard that wakes exactly at its
deadline.
"""


class InvariantViolation(AssertionError):
    """Raised when a safety invariant is violated."""


class SimulationState(Protocol):
    """The simulation state that the invariant checks read."""

    postgres: dict[MemberName, SimulatedPostgres]

    @property
    def all_servers(self) -> Mapping[MemberName, SimulatedPostgres]:
        """All servers, including those of a second cluster in a two-site simulation."""
        ...

    dcs: SimulatedDCS
    upgrades: UpgradeHistory
    limits: LimitWatch
    snapshots: dict[MemberName, StatusSnapshot]
    lease_until: dict[MemberName, Instant]
    guards: dict[MemberName, Instant]
    """The fencing deadline of each armed guard."""

    unfenced: set[MemberName]
    """Members whose PostgreSQL has survived its guard."""

    reachable_in_election: dict[MemberName, set[MemberName]]
    """For each member, those that it had reached for `QUERIED_WITHIN` when it acquired the lease."""

    left_by_pause: set[MemberName]
    last_promoted: MemberName | None
    first_lease_at: Instant
    """The time at which the first lease was granted, or infinity if none was. A new
    cluster's first primary runs before that.
    """

    resumed_at: Instant

    @property
    def now(self) -> Instant: ...

    @property
    def is_paused(self) -> bool: ...

    @property
    def acknowledged(self) -> list[int]: ...

    def settings_of(self, name: MemberName) -> Settings: ...

    def healthy_since(self, name: MemberName) -> Instant:
        """Return the time since which the member's daemon has been responsive to all
        others, or infinity if it is not.
        """
        ...

    def authority_of(self, name: MemberName) -> Authority | None: ...

    def reports_primary(self, name: MemberName) -> bool: ...

    def has_all_acknowledged(self, name: MemberName) -> bool:
        """Return True if the member has every acknowledged row."""
        ...

    def should_have_stepped_down(self, name: MemberName) -> bool:
        """Return True if the member's daemon is responsive, considers its lease valid,
        and has not asked PostgreSQL to stop.
        """
        ...


def verify_writers(state: SimulationState) -> None:
    """Check the invariants about accepting writes, after every event (invariants 1, 2
    and 6).

    At most one member accepts writes. It does so under its own lease, with its guard
    armed, and not past the fencing deadline. At most one member reports itself as
    primary.

    The lease and guard checks are skipped before a new cluster's first lease, and in
    pause, when the administrator is responsible. An unfenced primary is exempt, but its
    successor must have every row that it acknowledges in synchronous mode (invariant
    4).
    """
    writers = [
        name
        for name, one in state.postgres.items()
        if one.accepts_writes and name not in state.unfenced
    ]
    _raise_if_violated(state, find_single_writer_violation(writers))
    if not writers or not state.lease_until or state.is_paused:
        return
    now, (writer,) = state.now, writers
    if now < state.resumed_at + RESUME_WITHIN:
        return
    is_at_risk = state.unfenced and state.settings_of(writer).is_synchronous
    if is_at_risk and not state.has_all_acknowledged(writer):
        verify_nothing_is_lost(state, writer)
    _raise_if_violated(
        state, find_lease_violation(writer, has_time_left=has_time_left(state, writer))
    )
    if state.settings_of(writer).guard and now > state.first_lease_at + ARMED_WITHIN:
        _raise_if_violated(
            state, find_guard_violation(writer, is_guarded=writer in state.guards)
        )
    _check_reported_primaries(state)


def has_time_left(state: SimulationState, name: MemberName) -> bool:
    """Return True if the member's lease still allows it to accept writes."""
    until = state.lease_until.get(name, 0.0) - _fencing_margin(state, name)
    return state.now <= until + TOLERANCE


def _check_reported_primaries(state: SimulationState) -> None:
    if sum(snapshot.accepts_writes for snapshot in state.snapshots.values()) > 1:
        names = [name for name in state.snapshots if state.reports_primary(name)]
        if len(names) > 1:
            raise _build_violation(
                state.now, f"invariant 6: GET /primary is 200 on {names}"
            )


def _fencing_margin(state: SimulationState, name: MemberName) -> Seconds:
    """Return how long before lease expiry the guard fences the primary (see
    actors/watchdog/actor.py).
    """
    settings = state.settings_of(name)
    if not settings.guard:
        return 0.0
    return min(settings.lease_margin, settings.ttl / 4) / 2


def verify_promotion(
    state: SimulationState, name: MemberName, *, is_manual: bool
) -> None:
    """Check that a newly promoted member was eligible and has not lost rows that it
    should have (invariants 3 and 4).

    `is_manual` is True if the administrator named this member in a manual failover, which
    overrides the `sync` key.
    """
    if _is_paused(state, name):
        return
    settings = state.settings_of(name)
    # An election does not wait for a primary that an earlier one has replaced.
    running = [
        other
        for other in sorted(state.left_by_pause - {name})
        if state.postgres[other].accepts_writes
        and state.last_promoted in (None, other)
        and other in state.reachable_in_election.get(name, ())
    ]
    _raise_if_violated(state, find_resume_violation(name, running))
    restricts = settings.is_synchronous and not is_manual
    violation = find_promotion_violation(
        name,
        is_leader=state.now < state.lease_until.get(name, 0.0),
        sync=state.dcs.keys.sync if restricts else None,
    )
    if violation is None and not is_manual and state.dcs.keys.failover is None:
        violation = find_lag_violation(
            name,
            published=state.dcs.keys.status.optime if state.dcs.keys.status else 0,
            position=state.postgres[name].promoted_at,
            limit=settings.maximum_lag_on_failover,
        )
    _raise_if_violated(state, violation)
    if restricts:
        verify_nothing_is_lost(state, name)
    elif not is_manual:
        verify_no_better_candidate(state, name)


def verify_no_better_candidate(state: SimulationState, name: MemberName) -> None:
    """Check, in asynchronous mode, that no responsive member has acknowledged rows that
    the promoted member lacks (invariant 3).

    The check does not apply if the election has already waited for `ttl`. It also
    ignores a crashed primary, which does not compete, and a member that had already
    diverged.
    """
    ttl, server = state.settings_of(name).ttl, state.postgres[name]
    if state.now > max(state.dcs.left_at, state.resumed_at) + ttl:
        return
    for other, own in state.postgres.items():
        has_crashed = not own.was_standby and not own.clean
        if has_crashed or state.now < state.healthy_since(other) + QUERIED_WITHIN:
            continue
        before = server.wal[:-1]
        if own.wal[: len(before)] != before:
            continue
        lost = [
            row for row in state.acknowledged if row in own.own_rows - server.own_rows
        ]
        if lost and state.settings_of(other).tags.may_lead:
            what = f"{len(lost)} acknowledged rows that {name} lacks"
            _raise_if_violated(
                state, f"invariant 3: {name} is promoted, and {other} has {what}"
            )


def verify_start(state: SimulationState, name: MemberName) -> None:
    """Check that a member has a valid lease when PostgreSQL is started as a primary
    (invariant 1).
    """
    if _is_paused(state, name):
        return
    is_leader = state.now < state.lease_until.get(name, 0.0)
    _raise_if_violated(state, find_start_violation(name, is_leader=is_leader))


def verify_lease_release(state: SimulationState, name: MemberName) -> None:
    """Check that a leader no longer accepts writes when it releases or transfers the
    lease (invariant 1).

    A primary that a pause left running beside its successor is counted under that limit. It
    releases the lease in a pause without stopping, and the request can arrive after the pause.
    """
    if name in state.left_by_pause and "unfenced_primary" in state.limits.met:
        return
    if not state.is_paused and not state.settings_of(name).paused:
        accepts_writes = state.postgres[name].accepts_writes
        _raise_if_violated(
            state, find_lease_release_violation(name, accepts_writes=accepts_writes)
        )


def verify_fencing(state: SimulationState, name: MemberName) -> None:
    """Check, at the guard's deadline, that a working daemon has not left it to the
    guard to stop the primary (invariant 2).
    """
    accepts_writes = state.postgres[name].accepts_writes
    is_late = accepts_writes and state.should_have_stepped_down(name)
    _raise_if_violated(state, find_fencing_violation(name, should_have_stopped=is_late))


def verify_sync_key(state: SimulationState) -> None:
    """Check that the `sync` key allows no promotion that could lose an acknowledged row
    (invariant 4).

    Called in synchronous mode whenever the key, `synchronous_standby_names` or the
    acknowledged rows change.
    """
    key = state.dcs.keys.sync
    if key is None or key.leader is None or state.is_paused:
        return
    server = state.postgres.get(key.leader)
    if server is None or not server.accepts_writes:
        return
    if not state.settings_of(server.member).is_synchronous:
        return
    members = {name.lower(): name for name, one in state.postgres.items() if one.exists}

    def has_all_acknowledged(name: MemberName) -> bool:
        """Return True if the member has every acknowledged row, or the key could not know
        that it has lost them.
        """
        member = members.get(name.lower())
        if member is None or member in state.limits.reverted:
            return True
        return state.has_all_acknowledged(member)

    named = get_awaited_standbys(server)
    violation = find_sync_key_violation(
        key,
        server.synchronous_standby_names,
        named.names,
        named.count,
        has_all_acknowledged,
    )
    _raise_if_violated(state, violation)


def verify_nothing_is_lost(state: SimulationState, name: MemberName) -> None:
    """Check that the member has every acknowledged row (invariant 4)."""
    rows = state.postgres[name].own_rows
    lost = [row for row in state.acknowledged if row not in rows]
    _raise_if_violated(state, find_acknowledged_rows_violation(name, lost))


def verify_confirmation(
    now: Instant, name: MemberName, row: int, *, is_replicated: bool
) -> None:
    """Check that a row is replicated when the primary acknowledges it (invariant 4)."""
    violation = find_confirmation_violation(name, row, is_replicated=is_replicated)
    if violation is not None:
        raise _build_violation(now, violation)


def verify_remote_copy(
    state: SimulationState, name: MemberName, row: int, *, has_announced_fallback: bool
) -> None:
    """Check that another site has a row that the primary acknowledges, unless it has announced
    a fallback. `remote_only` in strict mode allows no fallback (invariant 4).
    """
    settings = state.settings_of(name)
    is_required = (
        settings.synchronous_mode_strict
        and settings.synchronous_cross_site == "remote_only"
    )
    if (is_required or not has_announced_fallback) and not any(
        row in server.own_rows
        and is_remote(state.settings_of(other).site, settings.site)
        for other, server in state.postgres.items()
    ):
        raise _build_violation(
            state.now,
            f"invariant 4: {name} acknowledges row {row}, which no other site has",
        )


def verify_takeover(
    state: SimulationState, name: MemberName, sync: SyncState | None
) -> None:
    """Check that enough standbys had stopped receiving WAL when an early takeover
    replaced the leader (invariant 4).

    `sync` is the key that the takeover replaced.
    """
    revision = sync.revision if sync else None
    promised = [
        other
        for other, server in state.postgres.items()
        # A member that has lost its data cannot confirm commits either.
        if not server.exists or _has_promised(server.promise, revision)
    ]
    _raise_if_violated(state, find_takeover_violation(name, sync, promised))


def _has_promised(promise: ReplicationFence | None, revision: Revision | None) -> bool:
    """Return True if the standby has stopped receiving WAL for this revision of the
    `sync` key.
    """
    return (
        promise is not None
        and promise.revision == revision
        and not may_receive(promise)
    )


def verify_former_primary(
    state: SimulationState, name: MemberName, upstream: MemberName
) -> None:
    """Check that a former primary that is started as a standby has not diverged, or was
    rewound or reinitialized (invariant 5).
    """
    own, leader = state.postgres[name], state.postgres.get(upstream)
    if own.was_standby or leader is None or not leader.accepts_writes:
        return
    has_diverged = own.has_diverged_from(leader)
    _raise_if_violated(
        state, find_following_violation(name, upstream, has_diverged=has_diverged)
    )


def verify_removal(state: SimulationState, name: MemberName) -> None:
    """Check that the last copy of the data is not removed (invariant 7).

    Servers of both sites count, because a standby cluster gets its data from the other
    one. Data that an upgrade has made obsolete can be on a later timeline than the others.
    """
    verify_overwrite(state, name)
    own = state.postgres[name]
    if state.upgrades.is_obsolete(name):
        return
    others = (
        other.timeline
        for other in state.all_servers.values()
        if other.exists and other.member != name
    )
    if own.exists:
        _raise_if_violated(state, find_removal_violation(name, own.timeline, others))


def verify_overwrite(state: SimulationState, name: MemberName) -> None:
    """Check that the data which are held back for an undo stay unchanged (UPG-07)."""
    _raise_if_violated(state, state.upgrades.find_overwrite_violation(name))


def verify_upgrade(state: SimulationState) -> None:
    """Check that only the data of one major version run, and that their first commits
    wait for a standby (UPG-02, UPG-04, UPG-11).
    """
    _raise_if_violated(state, state.upgrades.find_violation(state.now))


def verify_creation(state: SimulationState, name: MemberName) -> None:
    """Check that initdb runs only if no member has data (invariant 7)."""
    have_data = any(other.exists for other in state.postgres.values())
    _raise_if_violated(state, find_creation_violation(name, others_have_data=have_data))


def verify_configuration(state: SimulationState, name: MemberName) -> None:
    """Check a member that is about to apply an older configuration than it has (invariant 7)."""
    _raise_if_violated(
        state, find_configuration_violation(name, state.authority_of(name))
    )


def _is_paused(state: SimulationState, name: MemberName) -> bool:
    is_paused = state.is_paused or state.settings_of(name).paused
    return is_paused or state.now < state.resumed_at + RESUME_WITHIN


def _raise_if_violated(state: SimulationState, violation: str | None) -> None:
    if violation is not None:
        raise _build_violation(state.now, violation)


def _build_violation(now: Instant, text: str) -> InvariantViolation:
    return InvariantViolation(f"{now:.3f}: {text}")
