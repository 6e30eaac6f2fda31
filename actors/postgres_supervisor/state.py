"""The supervisor's state, and the conditions used in its transition table."""

from typing import Literal

from regnal.actors.facts import Facts
from regnal.actors.shared.divergence import local_lineage
from regnal.actors.shared.upgrade import explain_obsolete_data, parse_upgrade
from regnal.actors.shared.upstreams import (
    is_copy_unfit_for_sync,
    leader_to_compare_with,
    remote_upstream,
)
from regnal.messages.base import Instant
from regnal.messages.diverged_wal import DivergedWal
from regnal.messages.frozen import frozen
from regnal.messages.operations import (
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    Intent,
    Phase,
    ReinitializeMember,
    StartAsPrimary,
    UpgradePrimary,
)
from regnal.messages.postgres import ControlData, Upstream
from regnal.messages.reasons import Reason

STABLE_PHASES: tuple[Phase, ...] = ("absent", "stopped", "primary", "standby")
RETRY_DIVERGENCE_AFTER = 0.5
"""Seconds before a divergence check is repeated if the upstream was not ready."""

MAX_DIVERGENCE_BACKOFF = 5.0
"""Maximum backoff, in seconds, between checks against an unresponsive upstream."""

UNDECIDED_CHECK_TIMEOUT = 1.0
"""Seconds for which a stopped member of a standby cluster repeats an undecided check.

The member then starts and serves reads, and is checked again if it does not stream.
During a planned site switch, no remote server can decide the check, and clients are
waiting.
"""

UPSTREAM_PATIENCE = 3.0
"""Seconds of undecided divergence checks after which the wait is reported, and a stopped standby
starts without an upstream. The checks during an ordinary failover are decided sooner.
"""

LONG_CHECKPOINT = 0.3
"""Checkpoint duration, in seconds, above which another checkpoint precedes the stop.

Each one flushes what was written during the previous one. They are repeated only while their
duration halves, which limits the total.
"""

CATCH_UP_TIME = 10.0
"""Seconds that a switchover gives the standbys to replay their WAL before the primary stops.

This is half the time for which `POST /switchover` waits at least.
"""


@frozen
class Supervisor(Facts):
    """State of the supervisor: the local PostgreSQL and the operation in progress."""

    phase: Phase = "unknown"
    """The current phase. It becomes a shared fact only when `PhaseChanged` is emitted."""

    state: str = "stopped"
    """The published state (docs/wire-contract.md 1.1)."""

    intent: Intent | None = None
    """The intent being executed, or None."""

    waiting: Intent | None = None
    """The intent to execute once the canceled command has ended."""

    outstanding: str | None = None
    """Message kind of the command whose result is pending, or None."""

    cancelled: bool = False
    """True if the outstanding command was canceled."""

    background: str | None = None
    """Message kind of a pending command that no intent waits for."""

    running: bool = False
    """True if a postmaster is running."""

    role: Literal["primary", "standby"] | None = None
    """Role of the running postmaster, or of the last one."""

    control: ControlData | None = None
    """The pg_control contents of the stopped server."""

    data: Literal["missing", "empty", "valid", "invalid", "unreadable"] = "missing"
    server_version: int = 0

    verdict: Literal["can_follow", "diverged", "undecided"] | None = None
    """Result of the divergence check for the current intent.

    `undecided` means that the remote of a standby cluster could not decide it yet and
    is followed anyway.
    """

    undecided_since: Instant | None = None
    """Time of the current intent's first undecided divergence check, or None if there
    was none.
    """

    starts_detached: bool = False
    """True if the standby is being started without an upstream, to serve reads until the
    divergence check can be decided.
    """

    delay: Reason | None = None
    """The last reported reason for which the current intent waits, or None."""

    awaits_rewind: bool = False
    """True if the last check found diverged data and an upstream not ready for a rewind."""

    leader_check: Literal["chosen", "unanswered"] | None = None
    """`chosen` if the data may have diverged and the leader replaces the upstream, another
    standby, for the rest of the current intent. `unanswered` if the leader could not be
    queried, so that the upstream is used after all.
    """

    checked_timeline: int = 0
    checked_lsn: int = 0
    diverged_wal: DivergedWal | None = None
    """The WAL that the last conclusive check found the upstream to lack, or None."""

    recovered: bool = False
    """True if crash recovery in single-user mode was tried since the last start."""

    end_is_unknown: bool = False
    """True if only crash recovery can determine where the local WAL ends."""

    rewind_failed: bool = False
    rewind_broke: bool = False
    """True if an interrupted rewind left the data directory inconsistent."""

    clone_checked: bool = False
    """True if a clone check has passed for the current intent since the last stop."""

    clone_keeps_data: bool = False
    """True if the method that passed the last clone check reuses the existing files."""

    failure: Reason | None = None
    """The reason with which the current intent fails once cleanup is complete."""

    reload_wanted: bool = False
    checkpoints: int = 0
    """Checkpoints done before the current clean stop: 0, 1, or -1 if another is needed."""

    checkpoint_took: float = 0.0
    """Duration of the last of these checkpoints in seconds, if another is needed."""

    pre_promote_passed: bool = False
    silences: int = 0
    """Number of consecutive divergence checks in which the upstream did not respond."""

    retry_at: Instant | None = None

    @property
    def is_settled(self) -> bool:
        return self.phase in STABLE_PHASES

    @property
    def waits_for_upstream(self) -> bool:
        """Return True while waiting to repeat an undecided divergence check."""
        return (
            self.phase == "checking"
            and self.outstanding is None
            and self.intent is not None
        )

    @property
    def has_lost_data(self) -> bool:
        """Return True if the data directory was removed and PostgreSQL is not running."""
        return not self.running and self.data in ("missing", "empty")

    @property
    def may_rewind(self) -> bool:
        """Return True if pg_rewind is enabled, possible for this data, and has not
        failed yet.
        """
        return (
            self.settings is not None
            and self.settings.use_pg_rewind
            and self.standing != "forked"
            and not self.rewind_failed
            and self.control is not None
            and self.control.can_rewind
        )

    @property
    def may_rebuild(self) -> bool:
        """Return True if a diverged data directory may be removed and cloned again."""
        if self.settings is None:
            return False
        if self.rewind_broke:
            return True  # the data is unusable (P-RWD-06)
        if self.standing == "forked":
            return False
        # `rewind_failed` is also set if a rewind is known not to apply. Without
        # `use_pg_rewind`, that is no failure, because none would have been tried.
        has_rewind_failed = self.rewind_failed and self.settings.use_pg_rewind
        if has_rewind_failed and self.settings.remove_data_directory_on_rewind_failure:
            return True
        # A rewind that is known to fail is not tried, and counts as impossible
        # (RWD-17).
        was_tried = self.failure is not None and self.failure.code == "REWIND_FAILED"
        if self.settings.use_pg_rewind and self.control is None:
            # Without pg_control, it is unknown whether a rewind is possible.
            return False
        return (
            self.settings.remove_data_directory_on_diverged_timelines and not was_tried
        )


# The names of the following conditions appear in the printed table and in journals.


def is_running(supervisor: Supervisor) -> bool:
    return supervisor.running


def graceful(supervisor: Supervisor) -> bool:
    """Return True unless the intent is an urgent demotion, which has no time for a
    clean stop.
    """
    intent = supervisor.intent
    return not (isinstance(intent, DemotePostgres) and intent.mode != "graceful")


def hook_is_due(supervisor: Supervisor) -> bool:
    """Return True if `pre_promote` is configured and has not passed for this promotion."""
    return (
        supervisor.settings is not None
        and supervisor.settings.callbacks.pre_promote
        and not supervisor.pre_promote_passed
    )


def must_recover(supervisor: Supervisor) -> bool:
    """Return True if a crashed primary's data directory needs crash recovery before
    use.

    That is the case if it failed to start as a standby or the end of its WAL is
    unknown. Recovery runs only then, and once per outage, because it writes WAL of its
    own. Data that could have followed the new leader must be rewound afterward.
    """
    control = supervisor.control
    if control is None or supervisor.recovered or not control.was_crashed_primary:
        return False
    return supervisor.end_is_unknown or supervisor.state == "start failed"


def must_check_divergence(supervisor: Supervisor) -> bool:
    """Return True if the data may have diverged from the upstream and has not been
    checked.
    """
    intent, failure = supervisor.intent, supervisor.failure
    was_rejected = failure is not None and failure.code == "HISTORY_NOT_VERIFIED"
    return (
        isinstance(intent, FollowLeader)
        and intent.upstream is not None
        and (intent.check_divergence or was_rejected)
        and supervisor.verdict is None
    )


def starts_detached(supervisor: Supervisor) -> bool:
    return supervisor.starts_detached


def runs_with_diverged_data(supervisor: Supervisor) -> bool:
    """Return True if a diverged standby must stop serving queries but cannot be rewound
    yet.
    """
    return supervisor.running and supervisor.awaits_rewind


def diverged(supervisor: Supervisor) -> bool:
    return supervisor.verdict == "diverged"


def diverged_and_rewindable(supervisor: Supervisor) -> bool:
    return diverged(supervisor) and supervisor.may_rewind


def diverged_and_rebuildable(supervisor: Supervisor) -> bool:
    return diverged(supervisor) and supervisor.may_rebuild


def rebuildable_over_data(supervisor: Supervisor) -> bool:
    """Return True if the clone check covered only a method that keeps the files, which is
    no evidence that a clone would work after their removal.
    """
    return diverged_and_rebuildable(supervisor) and clone_keeps_data(supervisor)


def sync_forbids_rebuild_over_data(supervisor: Supervisor) -> bool:
    return rebuildable_over_data(supervisor) and sync_forbids_clone(supervisor)


def rebuildable_but_unchecked(supervisor: Supervisor) -> bool:
    return diverged_and_rebuildable(supervisor) and not supervisor.clone_checked


def must_check_clone(supervisor: Supervisor) -> bool:
    """Return True if a reinitialization must first verify that a new copy can be made,
    before it stops PostgreSQL or removes data.
    """
    if supervisor.clone_checked or can_follow(supervisor):
        return False
    return supervisor.phase == "stopped" or supervisor.data not in ("missing", "empty")


def clone_keeps_data(supervisor: Supervisor) -> bool:
    """Return True if the clone overwrites the data, instead of following their removal.

    Data of another major version are always removed. Their tablespace directories have other
    names, so a method with `keep_data` would leave them behind (UPG-06).
    """
    cluster, postgres = supervisor.cluster, supervisor.postgres
    if not supervisor.clone_keeps_data or cluster is None or postgres is None:
        return supervisor.clone_keeps_data
    record, system = parse_upgrade(cluster.config), postgres.system_identifier
    return explain_obsolete_data(record, cluster, supervisor.member, system) is None


def sync_forbids_clone(supervisor: Supervisor) -> bool:
    """Return True if a new copy could lack commits that `sync` says this member has."""
    cluster, settings = supervisor.cluster, supervisor.settings
    if cluster is None or settings is None:
        return False
    return is_copy_unfit_for_sync(cluster, settings, source_of(supervisor))


def sync_forbids_replacing_data(supervisor: Supervisor) -> bool:
    """Return True if `sync` forbids the clone, and more than remains would be deleted for it."""
    only_removes_remains = rebuilds_vanished_data(supervisor) and not clone_keeps_data(
        supervisor
    )
    return not only_removes_remains and sync_forbids_clone(supervisor)


def is_checking_clone(supervisor: Supervisor) -> bool:
    return supervisor.outstanding == "check_clone"


def is_preparing_upgrade(supervisor: Supervisor) -> bool:
    return supervisor.outstanding == "prepare_upgrade"


def upgrade_is_abandoned(supervisor: Supervisor) -> bool:
    """Return True if the primary need not stop, because its upgrade was canceled."""
    if not isinstance(supervisor.intent, UpgradePrimary) or supervisor.cluster is None:
        return False
    record = parse_upgrade(supervisor.cluster.config)
    return record is not None and record.step == "failed"


def rebuilds_vanished_data(supervisor: Supervisor) -> bool:
    """Return True if the rebuild began because the data directory had vanished. It must
    not replace data that has reappeared since."""
    intent = supervisor.intent
    return (
        isinstance(intent, ReinitializeMember)
        and intent.reason.code == "DATA_DIRECTORY_GONE"
    )


def data_reappeared(supervisor: Supervisor) -> bool:
    """Return True if the data directory had vanished, but pg_control was readable again
    when the server stopped (a volume was remounted)."""
    return rebuilds_vanished_data(supervisor) and supervisor.control is not None


def rewind_is_postponed(supervisor: Supervisor) -> bool:
    return _failed_with(supervisor, "REWIND_POSTPONED") or _failed_with(
        supervisor, "DATA_PRECEDE_BOOTSTRAP"
    )


def found_existing_data(supervisor: Supervisor) -> bool:
    """Return True if the bootstrap did not start because the directory held foreign
    files.
    """
    return _failed_with(supervisor, "DATA_DIRECTORY_OCCUPIED")


def _failed_with(supervisor: Supervisor, code: str) -> bool:
    return supervisor.failure is not None and supervisor.failure.code == code


def has_failed(supervisor: Supervisor) -> bool:
    return supervisor.failure is not None


def has_bootstrap_failed(supervisor: Supervisor) -> bool:
    """Return True if the bootstrap of a new cluster failed.

    The failure remains the published state until the daemon exits, regardless of any
    cleanup.
    """
    return isinstance(supervisor.intent, BootstrapCluster) and has_failed(supervisor)


def promotion_may_go_on(supervisor: Supervisor) -> bool:
    """Return True if a promotion that was reported as failed may still complete.

    The server must then be stopped. Only a stopped server is certain to accept no
    writes after the lease is released (invariant 1).
    """
    is_promoting = supervisor.outstanding == "promote_postgres"
    failure = supervisor.failure
    return is_promoting and (
        failure is None or failure.code not in PROMOTION_NOT_STARTED_CODES
    )


PROMOTION_NOT_STARTED_CODES = ("LEASE_ENDING", "REPLAY_HELD_UP")
"""Failure reasons which mean that the promote request never reached PostgreSQL."""


def primary_may_yet_start(supervisor: Supervisor) -> bool:
    """Return True if the start of a primary timed out but is still proceeding.

    The server must then be stopped, because another member may be the leader by the
    time it accepts connections (invariant 1).
    """
    failure = supervisor.failure
    return (
        isinstance(supervisor.intent, StartAsPrimary)
        and failure is not None
        and failure.code == "START_TIMEOUT"
    )


def checkpoint_was_long(supervisor: Supervisor) -> bool:
    """Return True if the last checkpoint took so long that another will shorten the stop."""
    return supervisor.checkpoints < 0


def started_as_primary(supervisor: Supervisor) -> bool:
    return supervisor.role == "primary"


def hook_passed(supervisor: Supervisor) -> bool:
    return supervisor.pre_promote_passed


def can_follow(supervisor: Supervisor) -> bool:
    return supervisor.verdict == "can_follow"


def wal_to_keep(supervisor: Supervisor) -> DivergedWal | None:
    """Return the WAL that must be copied before the current intent discards it, or None.

    An administrator's reinitialization keeps nothing, so that it is the way out if there is no
    room. The WAL of an interrupted rewind was copied before that began.
    """
    intent, postgres, cluster = (
        supervisor.intent,
        supervisor.postgres,
        supervisor.cluster,
    )
    if isinstance(intent, FollowLeader):
        return None if supervisor.rewind_broke else supervisor.diverged_wal
    if (
        not isinstance(intent, ReinitializeMember)
        or postgres is None
        or cluster is None
    ):
        return None
    # A former primary that was down during an upgrade cannot be compared with the new version.
    record, control = parse_upgrade(cluster.config), postgres.control
    is_upgraded = record is not None and record.uses_new_version
    if intent.reason.code != "UPGRADE_OBSOLETE_DATA" or not is_upgraded or not control:
        return None
    lineage = local_lineage(postgres, cluster)
    if lineage.verdict == "prefix" or (
        control.was_standby and not lineage.is_contradicted
    ):
        return None
    timeline = max(postgres.end_timeline, control.timeline)
    return DivergedWal(timeline=timeline, fork=lineage.fork, end=control.checkpoint_lsn)


def history_source(supervisor: Supervisor) -> Upstream | None:
    """Return the server whose timeline history the local data must match.

    In a standby cluster this is the remote server for all members, because the leader
    is itself a standby (SBY-09).
    """
    upstream = effective_upstream(supervisor)
    remote = remote_upstream(supervisor.settings) if supervisor.settings else None
    return upstream if upstream is None or remote is None else remote


def effective_upstream(supervisor: Supervisor) -> Upstream | None:
    """Return the server with which a stopped standby is compared and started.

    After a rewind from the leader, the data can be ahead of the intended upstream, and needs
    the leader's WAL to become consistent. The election then redirects the running standby.
    """
    leader = leader_beyond_upstream(supervisor)
    if leader is not None and supervisor.leader_check == "chosen":
        return leader
    return upstream_of(supervisor)


def leader_beyond_upstream(supervisor: Supervisor) -> Upstream | None:
    """Return the leader if the upstream is another standby (RWD-05).

    A standby may itself be behind or have diverged. pg_rewind cannot use it before version
    14, and later needs a restartpoint on the new timeline, which can take `checkpoint_timeout`.
    """
    cluster, settings = supervisor.cluster, supervisor.settings
    upstream = upstream_of(supervisor)
    if cluster is None or settings is None or upstream is None:
        return None
    if settings.is_standby_cluster or upstream.is_leader:
        return None
    leader = leader_to_compare_with(cluster, settings)
    return None if leader is None or leader.member == upstream.member else leader


def upstream_of(supervisor: Supervisor) -> Upstream | None:
    """Return the upstream that the current intent is to follow, or None."""
    match supervisor.intent:
        case FollowLeader(upstream=upstream) | CloneMember(upstream=upstream):
            return upstream
        case ReinitializeMember(source=source, upstream=upstream):
            return upstream or source
        case _:
            return None


def source_of(supervisor: Supervisor) -> Upstream | None:
    """Return the server that the current intent would clone from, or None."""
    match supervisor.intent:
        case CloneMember(source=source):
            return source
        case ReinitializeMember(source=source):
            return source
        case FollowLeader(upstream=upstream):
            return upstream
        case _:
            return None
