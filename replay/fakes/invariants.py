"""The safety invariants that the simulator and the model checker share
(docs/architecture.md, section 5).

Each check returns a description of the violation, or None if the invariant holds.
"""

from collections.abc import Callable, Collection, Iterable, Sequence

from regnal.actors.election.emissions import find_unlisted_emission
from regnal.actors.election.rules import ELECTION
from regnal.actors.member import ActorResult
from regnal.actors.shared.authority import Authority
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import LSN, Bytes, MemberName, Timeline
from regnal.messages.cluster import SyncState
from regnal.replay.fakes.keys import ClusterKeys


def find_single_writer_violation(writers: Sequence[MemberName]) -> str | None:
    """Check that at most one member accepts writes at any time (invariant 1)."""
    if len(writers) > 1:
        return f"invariant 1: {' and '.join(writers)} accept writes at the same time"
    return None


def find_lease_violation(name: MemberName, *, has_time_left: bool) -> str | None:
    """Check that a member that accepts writes has an unexpired lease (invariant 1)."""
    if not has_time_left:
        return f"invariant 1: {name} accepts writes without a lease"
    return None


def find_guard_violation(name: MemberName, *, is_guarded: bool) -> str | None:
    """Check that a member that accepts writes has an armed guard (invariant 2)."""
    if not is_guarded:
        return f"invariant 2: {name} accepts writes without a guard"
    return None


def find_fencing_violation(
    name: MemberName, *, should_have_stopped: bool
) -> str | None:
    """Check, at the guard's deadline, that a working daemon has not left it to the
    guard to stop PostgreSQL (invariant 2).
    """
    if should_have_stopped:
        return (
            f"invariant 2: the guard must fence {name} although its daemon is running"
        )
    return None


def find_promotion_violation(
    name: MemberName, *, is_leader: bool, sync: SyncState | None
) -> str | None:
    """Check that a promoted member holds the leader key and that the `sync` key permits
    the promotion (invariants 3 and 4).

    `is_leader` is True if the member holds the leader key. `sync` is the key in synchronous
    mode, or None if it imposes no restriction.
    """
    if not is_leader:
        return f"invariant 3: {name} is promoted without the leader lock"
    if sync is None or sync.leader is None:
        return None
    if not sync.allows(name):
        return f"invariant 3: {name} is promoted though /sync does not name it"
    if sync.leader != name:
        return f"invariant 4: {name} is promoted while /sync allows other leaders"
    return None


def find_lag_violation(
    name: MemberName, *, published: LSN, position: LSN, limit: Bytes
) -> str | None:
    """Check that a promoted member is within `maximum_lag_on_failover` of the last LSN
    that the leader published (invariant 3).
    """
    lag = published - position
    if lag > limit:
        return f"invariant 3: {name} is promoted though it lags by {lag} bytes"
    return None


def find_acknowledged_rows_violation(
    name: MemberName, lost: Sequence[int]
) -> str | None:
    """Check that the leader has every acknowledged row in synchronous mode (invariant
    4).

    `lost` lists the acknowledged rows that the leader lacks.
    """
    if lost:
        shown = f"{lost[0]} to {lost[-1]}"
        return f"invariant 4: {len(lost)} acknowledged rows ({shown}) are not on {name}"
    return None


def find_confirmation_violation(
    name: MemberName, row: int, *, is_replicated: bool
) -> str | None:
    """Check that a row is replicated when the primary acknowledges it (invariant 4).

    `is_replicated` is True if the synchronous standbys really have the row, regardless
    of what they reported.
    """
    if not is_replicated:
        return (
            f"invariant 4: {name} acknowledges row {row}, "
            "which its synchronous standbys lack"
        )
    return None


def find_takeover_violation(
    name: MemberName, sync: SyncState | None, promised: Collection[MemberName]
) -> str | None:
    """Check that enough standbys have stopped receiving WAL when an early takeover
    replaces the leader (invariant 4).

    `sync` is the key that the takeover replaces. `promised` lists the standbys that
    receive no WAL while that key is in effect.
    """
    if sync is not None and sync.leader == name:
        return None  # the lease was transferred, but no promotion followed
    sync = sync and (sync.takeover_state or sync)
    voters = sync.standbys if sync else ()
    count = len([one for one in promised if one in voters])
    if sync is None or count <= sync.quorum:
        return (
            f"invariant 4: {name} takes over though only {count} standbys "
            "have stopped receiving WAL"
        )
    return None


def find_following_violation(
    name: MemberName, upstream: MemberName, *, has_diverged: bool
) -> str | None:
    """Check that a diverged server is not started as a standby of the primary
    (invariant 5).
    """
    if has_diverged:
        return f"invariant 5: {name} diverged, and is started to follow {upstream}"
    return None


def find_creation_violation(name: MemberName, *, others_have_data: bool) -> str | None:
    """Check that the database cluster is initialized only once (invariant 7)."""
    if others_have_data:
        return f"invariant 7: {name} creates a second database cluster"
    return None


def find_removal_violation(
    name: MemberName, timeline: Timeline, others: Iterable[Timeline]
) -> str | None:
    """Check that a data directory is removed only if another one has the same or a
    later timeline (invariant 7).

    `others` holds the timelines of all other data directories.
    """
    if not any(other >= timeline for other in others):
        return f"invariant 7: {name} removes the only data of timeline {timeline}"
    return None


def find_lease_release_violation(
    name: MemberName, *, accepts_writes: bool
) -> str | None:
    """Check that a leader no longer accepts writes when it releases or transfers the
    lease (invariant 1).
    """
    if accepts_writes:
        return f"invariant 1: {name} releases the leader lock while it accepts writes"
    return None


def find_start_violation(name: MemberName, *, is_leader: bool) -> str | None:
    """Check that PostgreSQL is started as a primary only on the holder of the leader
    key (invariant 1).
    """
    if not is_leader:
        return f"invariant 1: {name} starts as primary without the leader lock"
    return None


def find_sync_key_violation(
    key: SyncState,
    value: str,
    named: Collection[MemberName],
    count: int,
    has_everything: Callable[[MemberName], bool],
) -> str | None:
    """Check that the `sync` key allows no promotion that could lose an acknowledged
    row, now or later.

    Invariant 4 depends on this condition (see `actors.sync_standby_manager.plan`).
    `value` is the leader's `synchronous_standby_names`, under which `count` of the
    standbys in `named` must confirm each commit.
    """
    voters = (key.takeover_state or key).standbys
    if not voters:
        return None
    all_names = {name.lower() for name in (*voters, *named)}
    holds_commits = set(named) == {PLACEHOLDER} and count > 0
    if len(all_names) > key.quorum + count and not holds_commits:
        return (
            f"invariant 4: {value!r} lets rows be acknowledged "
            "that /sync does not protect"
        )
    complete = sum(has_everything(name) for name in key.standbys)
    if complete < len(key.standbys) - key.quorum:
        return (
            f"invariant 4: /sync names {key.standbys}, which lack an acknowledged row"
        )
    return None


def find_resume_violation(
    name: MemberName, running: Sequence[MemberName]
) -> str | None:
    """Check that no member is promoted beside a primary that it can reach, and whose guard a
    pause has disarmed (invariant 1).
    """
    if running:
        return f"invariant 1: {name} is promoted beside {running[0]}, which a pause left running"
    return None


def find_configuration_violation(
    name: MemberName, authority: Authority | None
) -> str | None:
    """Check that a member which goes back to an earlier configuration has left its branch of the
    term record (invariant 7).
    """
    if authority != "forked":
        return f"invariant 7: a restore of the DCS has undone a change of settings on {name}"
    return None


def is_recovered(key: SyncState | None) -> bool:
    """Return True if a member has written the key back, so that no member relies on it alone."""
    return key is not None and key.term is not None and key.term.recovered


def is_fenced_again(
    name: MemberName,
    keys: ClusterKeys,
    authority: Authority | None,
    *,
    is_guarded: bool,
) -> bool:
    """Return True if the single-writer and fencing invariants apply to a formerly
    unfenced primary again.

    An unfenced primary has survived both its daemon and its guard. Nothing can stop it,
    so it is exempt from invariants 1 (single writer) and 2 (fencing). Invariant 4 still
    applies: no row that it acknowledges in synchronous mode may be lost.

    `is_guarded` means that a new daemon has renewed the lease and armed a new guard.
    That guard does not yet send heartbeats, so `sync` must also have stopped allowing
    takeovers. A restored DCS can grant the lease to a replaced primary, so the daemon must also
    have the `authority` to lead.
    """
    if authority not in ("holder", "foreign"):
        return False
    allows_takeover = keys.sync is not None and keys.sync.takeover_state is not None
    return is_guarded and keys.holder == name and not allows_takeover


def find_emission_violation(result: ActorResult) -> str | None:
    """Check that the election emits only the messages that `regnal rules` shows."""
    if result.actor != ELECTION.name or result.step is None:
        return None
    return find_unlisted_emission(result.step)
