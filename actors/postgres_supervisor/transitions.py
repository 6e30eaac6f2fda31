"""The transition table of the PostgreSQL supervisor.

A row matches if the supervisor is in one of its `phases`, `on` is the type of the
received message or current intent, and the condition `when` holds. The supervisor then
enters the phase `to` and emits the command that `emit` builds. If the row has no
command, the intent is matched again in the new phase, unless `done` or `failed` ends
it.
"""

from collections.abc import Callable

from regnal.actors.postgres_supervisor import state as when
from regnal.actors.postgres_supervisor.state import (
    CATCH_UP_TIME,
    STABLE_PHASES,
    Supervisor,
    effective_upstream,
    history_source,
    source_of,
    upstream_of,
    wal_to_keep,
)
from regnal.actors.shared.bootstrap_end import current_bootstrap_end
from regnal.actors.shared.citus_notices import build_notice
from regnal.actors.shared.lease_margins import step_down_margin
from regnal.messages.base import Command, Instant, Message, Seconds
from regnal.messages.citus import NotifyCoordinator
from regnal.messages.frozen import frozen
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    Phase,
    ReinitializeMember,
    RestartInPlace,
    StartAsPrimary,
    StopForShutdown,
    UpgradeMember,
    UpgradePrimary,
)
from regnal.messages.postgres import (
    CheckClone,
    CheckDivergence,
    CheckpointDone,
    CheckpointPostgres,
    CloneChecked,
    ClonePostgres,
    CrashRecovered,
    DatabaseInitialised,
    DataDirectoryRemoved,
    DivergenceChecked,
    FollowUpstream,
    InitialiseDatabase,
    OperationFailed,
    PostgresCloned,
    PostgresPromoted,
    PostgresRewound,
    PostgresStarted,
    PostgresStopped,
    PrePromoteEnded,
    PromotePostgres,
    RecoverCrashed,
    RemoveDataDirectory,
    RestartPostgres,
    RewindPostgres,
    RunPrePromote,
    StartPostgres,
    StopPostgres,
    UpstreamFollowed,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.settings import Settings
from regnal.messages.upgrade import (
    InstallUpgrade,
    PrepareUpgrade,
    StageUpgrade,
    UpgradeInstalled,
    UpgradePrepared,
    UpgradeStaged,
)

Condition = Callable[[Supervisor], bool]
CommandBuilder = Callable[[Supervisor], Command]


@frozen
class Transition:
    """One row of the table."""

    phases: tuple[Phase, ...]
    on: type[Message]
    """The type of the received message, or of the intent being executed."""

    to: Phase
    when: Condition | None = None
    emit: CommandBuilder | None = None
    done: bool = False
    """True if this transition completes the intent."""

    failed: bool = False
    """True if this transition fails the intent, with the reason in
    `Supervisor.failure`.
    """

    reason: Reason | None = None
    """The reason for `failed` if the condition is the cause, not an operation."""

    def describe(self, phase: Phase) -> str:
        """Return the journal's description of this transition when taken from `phase`."""
        condition = f" [{self.when.__name__}]" if self.when is not None else ""
        return f"{phase} > {self.to} on {self.on.__name__}{condition}"


def _settings(supervisor: Supervisor) -> Settings:
    assert supervisor.settings is not None  # no intent precedes the settings
    return supervisor.settings


def initialise(supervisor: Supervisor) -> Command:
    return InitialiseDatabase()


def start_primary(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    timeout = _settings(supervisor).start_timeout
    not_after = None
    if isinstance(intent, StartAsPrimary):
        timeout, not_after = intent.timeout, intent.not_after
    return StartPostgres(
        role="primary", upstream=None, timeout=timeout, not_after=not_after
    )


def start_standby(supervisor: Supervisor) -> Command:
    return StartPostgres(
        role="standby",
        upstream=effective_upstream(supervisor),
        timeout=_settings(supervisor).start_timeout,
    )


def start_detached(supervisor: Supervisor) -> Command:
    return StartPostgres(
        role="standby", upstream=None, timeout=_settings(supervisor).start_timeout
    )


def stop_fast(supervisor: Supervisor) -> Command:
    settings, intent = _settings(supervisor), supervisor.intent
    limited = settings.is_synchronous and settings.primary_stop_timeout > 0
    return StopPostgres(
        mode="fast",
        checkpoint_first=False,
        timeout=settings.pg_ctl_timeout,
        kill_after=settings.primary_stop_timeout if limited else None,
        archive_the_end=settings.is_standby_cluster and supervisor.role == "primary",
        leaves_wal_unarchived=isinstance(intent, StopForShutdown)
        and intent.reason.code == "RESTORE",
        replay_until=intent.replay_until
        if isinstance(intent, StopForShutdown)
        else None,
        hold_for=_upgrade_timeout(intent)
        if isinstance(intent, UpgradePrimary)
        else 0.0,
        notice=_stop_notice(supervisor),
    )


def _stop_notice(supervisor: Supervisor) -> NotifyCoordinator | None:
    """Return the notice for the Citus coordinator, or None if it does not concern the stop.

    Only a leader waits for the response. Any other primary must stop without delay.
    """
    is_leader = supervisor.role == "primary" and supervisor.has_lease
    return build_notice(_settings(supervisor), "before_demote") if is_leader else None


def stop_immediately(supervisor: Supervisor) -> Command:
    settings, intent = _settings(supervisor), supervisor.intent
    is_frozen = isinstance(intent, DemotePostgres) and intent.mode == "frozen"
    # Escalate to SIGKILL after half the lease margin, or at once for a hung server.
    return StopPostgres(
        mode="immediate",
        checkpoint_first=False,
        timeout=settings.pg_ctl_timeout,
        kill_after=0.0 if is_frozen else settings.lease_margin / 2,
    )


def checkpoint(supervisor: Supervisor) -> Command:
    return CheckpointPostgres(timeout=_settings(supervisor).pg_ctl_timeout)


def checkpoint_and_catch_up(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    if not isinstance(intent, DemotePostgres) or intent.successor is None:
        return checkpoint(supervisor)
    return CheckpointPostgres(
        timeout=_settings(supervisor).pg_ctl_timeout,
        successor=intent.successor,
        catch_up_within=CATCH_UP_TIME,
    )


def run_hook(supervisor: Supervisor) -> Command:
    return RunPrePromote()


def promote(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    return PromotePostgres(
        above=intent.above if isinstance(intent, BecomePrimary) else 0,
        timeout=_settings(supervisor).pg_ctl_timeout,
        not_after=_promotion_deadline(supervisor),
    )


def _promotion_deadline(supervisor: Supervisor) -> Instant | None:
    """Return the latest time at which the promotion may start, or None if there is none.

    The lease is renewed while `pre_promote` runs, which can take longer than `ttl`. It is
    still the same lease, because its loss would have interrupted the intent.
    """
    intent, lease = supervisor.intent, supervisor.lease
    if not isinstance(intent, BecomePrimary) or intent.not_after is None:
        return None
    if not supervisor.pre_promote_passed or lease.until is None or lease.given_up:
        return intent.not_after
    return lease.until - step_down_margin(
        _settings(supervisor), supervisor.watchdog_timeout, lease.ttl
    )


def follow(supervisor: Supervisor) -> Command:
    return FollowUpstream(
        upstream=upstream_of(supervisor),
        timeout=_settings(supervisor).pg_ctl_timeout,
    )


def check(supervisor: Supervisor) -> Command:
    upstream = history_source(supervisor)
    assert upstream is not None
    return CheckDivergence(
        upstream=upstream, timeout=_settings(supervisor).retry_timeout
    )


def recover(supervisor: Supervisor) -> Command:
    # No timeout, because an interrupted recovery has to start over. Only an intent of
    # higher priority cancels it.
    return RecoverCrashed(timeout=0.0)


def rewind(supervisor: Supervisor) -> Command:
    upstream = history_source(supervisor)
    assert upstream is not None
    return RewindPostgres(
        upstream=upstream,
        timeout=REWIND_TIMEOUT,
        bootstrap_end=current_bootstrap_end(supervisor.cluster),
        diverged_wal=wal_to_keep(supervisor),
    )


REWIND_TIMEOUT = 86400.0
"""Upper bound in seconds for a hung rewind. Otherwise only a higher-priority intent
ends it.
"""


def clone(supervisor: Supervisor) -> ClonePostgres:
    source, remote = source_of(supervisor), _settings(supervisor).standby_cluster
    if remote is None:
        use_remote_methods = False
    elif source is None:
        # No member can be cloned, so use a method that needs no source server (SBY-06).
        use_remote_methods = (
            upstream_of(supervisor) is None or remote.can_do_without_source
        )
    else:
        use_remote_methods = source.member is None
    intent = supervisor.intent
    is_requested = isinstance(intent, ReinitializeMember) and intent.request is not None
    return ClonePostgres(
        source=source, remote=use_remote_methods, is_requested=is_requested
    )


def clone_over_data(supervisor: Supervisor) -> Command:
    may_replace = not when.rebuilds_vanished_data(supervisor)
    return clone(supervisor).model_copy(update={"replace_data": may_replace})


def clone_over_invalid(supervisor: Supervisor) -> Command:
    is_invalid = supervisor.data == "invalid"
    return clone_over_data(supervisor) if is_invalid else clone(supervisor)


def check_clone(supervisor: Supervisor) -> Command:
    planned, cluster = clone(supervisor), supervisor.cluster
    identifier = cluster.initialize if cluster is not None else None
    is_automatic = (
        isinstance(supervisor.intent, FollowLeader) and not supervisor.rewind_broke
    )
    end = current_bootstrap_end(cluster) if is_automatic else None
    return CheckClone(
        diverged_from=None if end is None else history_source(supervisor),
        bootstrap_end=end,
        is_fork_recorded=end is None or not supervisor.rewind_failed,
        diverged_wal=wal_to_keep(supervisor),
        is_requested=planned.is_requested,
        source=planned.source,
        remote=planned.remote,
        system_identifier=identifier if identifier and identifier.isdigit() else None,
    )


def remove(supervisor: Supervisor) -> Command:
    return RemoveDataDirectory(
        move_aside=False, only_remains=when.rebuilds_vanished_data(supervisor)
    )


def move_aside(supervisor: Supervisor) -> Command:
    return RemoveDataDirectory(move_aside=True)


def restart(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    assert isinstance(intent, RestartInPlace)
    return RestartPostgres(
        role=supervisor.role or "standby",
        upstream=None,
        timeout=intent.timeout,
        notice=_stop_notice(supervisor),
    )


def prepare_upgrade(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    assert isinstance(intent, UpgradePrimary)
    return PrepareUpgrade(
        new_version=intent.new_version, above=intent.above, held=intent.held
    )


def stage_upgrade(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    assert isinstance(intent, UpgradePrimary)
    return StageUpgrade(
        new_version=intent.new_version, timeout=_upgrade_timeout(intent)
    )


def _upgrade_timeout(intent: UpgradePrimary) -> Seconds:
    """Return the time after which pg_upgrade is considered hung."""
    return 300.0 + 10 * intent.expected


def install_upgrade(supervisor: Supervisor) -> Command:
    intent = supervisor.intent
    assert isinstance(intent, UpgradeMember)
    return InstallUpgrade(
        system_identifier=intent.system_identifier, source=intent.source
    )


_RUNNING: tuple[Phase, ...] = ("primary", "standby")

_STEPS_BEFORE_UPGRADE_STOP: tuple[tuple[Phase, type[Message]], ...] = (
    ("primary", UpgradePrepared),
    ("checkpointing", CheckpointDone),
)

TRANSITIONS: tuple[Transition, ...] = (
    # Bootstrap of a new cluster.
    Transition(
        ("stopped",),
        BootstrapCluster,
        "removing",
        when=when.has_failed,
        emit=move_aside,
    ),
    Transition(
        ("absent",), BootstrapCluster, "absent", when=when.has_failed, failed=True
    ),
    Transition(("absent",), BootstrapCluster, "bootstrapping", emit=initialise),
    Transition(("bootstrapping",), DatabaseInitialised, "primary", done=True),
    Transition(
        ("bootstrapping",),
        OperationFailed,
        "absent",
        when=when.found_existing_data,
        failed=True,
    ),
    Transition(("bootstrapping",), OperationFailed, "stopping", emit=stop_immediately),
    # No rebuild makes a copy that `sync` would vouch for wrongly. The election clones
    # the empty member once the key omits it (SYNC-24).
    *(
        Transition(
            ("absent",),
            intent,
            "absent",
            when=when.sync_forbids_clone,
            failed=True,
            reason=because("COPY_NOT_SYNCHRONOUS"),
        )
        for intent in (ReinitializeMember, FollowLeader)
    ),
    # Clone of a new member.
    Transition(("absent",), CloneMember, "cloning", emit=clone),
    Transition(("stopped",), CloneMember, "starting", emit=start_standby),
    Transition(_RUNNING, CloneMember, "standby", done=True),
    Transition(("cloning",), PostgresCloned, "stopped"),
    Transition(("cloning",), OperationFailed, "absent", failed=True),
    # Restart of a stopped primary.
    Transition(
        ("stopped",), StartAsPrimary, "stopped", when=when.has_failed, failed=True
    ),
    Transition(("stopped",), StartAsPrimary, "starting", emit=start_primary),
    Transition(("primary",), StartAsPrimary, "primary", done=True),
    # Promotion.
    Transition(
        ("standby",), BecomePrimary, "promoting", when=when.hook_is_due, emit=run_hook
    ),
    Transition(("standby",), BecomePrimary, "promoting", emit=promote),
    Transition(("primary",), BecomePrimary, "primary", done=True),
    Transition(
        ("promoting",),
        PrePromoteEnded,
        "promoting",
        when=when.hook_passed,
        emit=promote,
    ),
    Transition(("promoting",), PrePromoteEnded, "standby", failed=True),
    Transition(("promoting",), PostgresPromoted, "primary", done=True),
    # PostgreSQL might still complete the promotion after the lease is released.
    Transition(
        ("promoting",),
        OperationFailed,
        "stopping",
        when=when.promotion_may_go_on,
        emit=stop_immediately,
    ),
    Transition(("promoting",), OperationFailed, "standby", failed=True),
    Transition(
        ("stopped",), BecomePrimary, "stopped", when=when.has_failed, failed=True
    ),
    # An upgrade that is canceled in time does not stop the primary.
    *(
        Transition(
            (phase,),
            outcome,
            "primary",
            when=when.upgrade_is_abandoned,
            failed=True,
            reason=because("UPGRADE_ABANDONED"),
        )
        for phase, outcome in _STEPS_BEFORE_UPGRADE_STOP
    ),
    # Demotion and shutdown.
    Transition(
        ("primary",),
        DemotePostgres,
        "checkpointing",
        when=when.graceful,
        emit=checkpoint_and_catch_up,
    ),
    Transition(("primary",), DemotePostgres, "stopping", emit=stop_immediately),
    Transition(("standby",), DemotePostgres, "standby", done=True),
    Transition(("stopped",), DemotePostgres, "stopped", done=True),
    Transition(("absent",), DemotePostgres, "absent", done=True),
    Transition(("primary",), StopForShutdown, "checkpointing", emit=checkpoint),
    Transition(("standby",), StopForShutdown, "stopping", emit=stop_fast),
    Transition(("stopped",), StopForShutdown, "stopped", done=True),
    Transition(("absent",), StopForShutdown, "absent", done=True),
    Transition(
        ("checkpointing",),
        CheckpointDone,
        "checkpointing",
        when=when.checkpoint_was_long,
        emit=checkpoint,
    ),
    Transition(("checkpointing",), CheckpointDone, "stopping", emit=stop_fast),
    Transition(("checkpointing",), OperationFailed, "stopping", emit=stop_fast),
    Transition(("stopping",), PostgresStopped, "stopped"),
    Transition(("stopping",), OperationFailed, "stopping", emit=stop_immediately),
    # Major version upgrade. The primary keeps running while the new cluster is created.
    Transition(("primary",), UpgradePrimary, "primary", emit=prepare_upgrade),
    Transition(("primary",), UpgradePrepared, "checkpointing", emit=checkpoint),
    Transition(
        ("primary",),
        OperationFailed,
        "primary",
        when=when.is_preparing_upgrade,
        failed=True,
    ),
    Transition(
        ("stopped",), UpgradePrimary, "stopped", when=when.has_failed, failed=True
    ),
    Transition(("stopped",), UpgradePrimary, "upgrading", emit=stage_upgrade),
    # After an error, the old data may already have been moved out.
    Transition(("stopped", "absent"), UpgradeMember, "upgrading", emit=install_upgrade),
    Transition(("upgrading",), UpgradeStaged, "stopped", done=True),
    Transition(("upgrading",), UpgradeInstalled, "stopped", done=True),
    Transition(("upgrading",), OperationFailed, "stopped", failed=True),
    # Restart in place.
    Transition(_RUNNING, RestartInPlace, "restarting", emit=restart),
    Transition(("stopped",), RestartInPlace, "stopped", failed=True),
    Transition(
        ("restarting",),
        PostgresStarted,
        "primary",
        when=when.started_as_primary,
        done=True,
    ),
    Transition(("restarting",), PostgresStarted, "standby", done=True),
    Transition(("restarting",), OperationFailed, "stopped", failed=True),
    # Reinitialization. The clone check does not change the phase, so a rejection leaves
    # a running server untouched. The check is repeated after the stop.
    Transition(
        ("stopped",),
        ReinitializeMember,
        "stopped",
        when=when.data_reappeared,
        done=True,
    ),
    *(
        row
        for phase in STABLE_PHASES
        for row in (
            Transition(
                (phase,),
                ReinitializeMember,
                phase,
                when=when.must_check_clone,
                emit=check_clone,
            ),
            Transition((phase,), CloneChecked, phase),
            Transition(
                (phase,),
                OperationFailed,
                phase,
                when=when.is_checking_clone,
                failed=True,
            ),
        )
    ),
    Transition(_RUNNING, ReinitializeMember, "stopping", emit=stop_fast),
    Transition(
        ("stopped",),
        ReinitializeMember,
        "starting",
        when=when.can_follow,
        emit=start_standby,
    ),
    Transition(
        ("stopped",),
        ReinitializeMember,
        "stopped",
        when=when.sync_forbids_replacing_data,
        failed=True,
        reason=because("COPY_NOT_SYNCHRONOUS"),
    ),
    Transition(
        ("stopped",),
        ReinitializeMember,
        "cloning",
        when=when.clone_keeps_data,
        emit=clone_over_data,
    ),
    Transition(("stopped",), ReinitializeMember, "removing", emit=remove),
    Transition(("absent",), ReinitializeMember, "cloning", emit=clone_over_invalid),
    Transition(("removing",), DataDirectoryRemoved, "absent"),
    Transition(("removing",), OperationFailed, "stopped", failed=True),
    # Following a leader: a running standby.
    Transition(("primary",), FollowLeader, "stopping", emit=stop_fast),
    Transition(
        ("standby",),
        FollowLeader,
        "checking",
        when=when.must_check_divergence,
        emit=check,
    ),
    Transition(
        ("standby",), FollowLeader, "stopping", when=when.diverged, emit=stop_fast
    ),
    Transition(("standby",), FollowLeader, "following", emit=follow),
    Transition(("following",), UpstreamFollowed, "standby", done=True),
    Transition(
        ("following",), OperationFailed, "standby", when=when.must_check_divergence
    ),
    Transition(("following",), OperationFailed, "standby", failed=True),
    Transition(
        ("checking",),
        DivergenceChecked,
        "stopping",
        when=when.runs_with_diverged_data,
        emit=stop_fast,
    ),
    Transition(("checking",), DivergenceChecked, "standby", when=when.is_running),
    Transition(
        ("checking",),
        DivergenceChecked,
        "starting",
        when=when.starts_detached,
        emit=start_detached,
    ),
    Transition(("checking",), DivergenceChecked, "stopped"),
    Transition(
        ("checking",), OperationFailed, "standby", when=when.is_running, failed=True
    ),
    Transition(("checking",), OperationFailed, "stopped", failed=True),
    # Following a leader: a stopped member, perhaps a former primary.
    Transition(
        ("stopped",),
        FollowLeader,
        "recovering",
        when=when.must_recover,
        emit=recover,
    ),
    Transition(
        ("stopped",),
        FollowLeader,
        "checking",
        when=when.must_check_divergence,
        emit=check,
    ),
    Transition(
        ("stopped",),
        FollowLeader,
        "rewinding",
        when=when.diverged_and_rewindable,
        emit=rewind,
    ),
    Transition(
        ("stopped",),
        FollowLeader,
        "stopped",
        when=when.rebuildable_but_unchecked,
        emit=check_clone,
    ),
    Transition(
        ("stopped",),
        FollowLeader,
        "stopped",
        when=when.sync_forbids_rebuild_over_data,
        failed=True,
        reason=because("COPY_NOT_SYNCHRONOUS"),
    ),
    Transition(
        ("stopped",),
        FollowLeader,
        "cloning",
        when=when.rebuildable_over_data,
        emit=clone_over_data,
    ),
    Transition(
        ("stopped",),
        FollowLeader,
        "removing",
        when=when.diverged_and_rebuildable,
        emit=remove,
    ),
    Transition(("stopped",), FollowLeader, "stopped", when=when.diverged, failed=True),
    Transition(("stopped",), FollowLeader, "starting", emit=start_standby),
    Transition(("absent",), FollowLeader, "cloning", emit=clone),
    Transition(("recovering",), CrashRecovered, "stopped"),
    Transition(("recovering",), OperationFailed, "stopped"),
    Transition(("rewinding",), PostgresRewound, "stopped"),
    Transition(
        ("rewinding",),
        OperationFailed,
        "stopped",
        when=when.rewind_is_postponed,
        failed=True,
    ),
    Transition(("rewinding",), OperationFailed, "stopped"),
    # Results of a start.
    Transition(
        ("starting",),
        PostgresStarted,
        "primary",
        when=when.started_as_primary,
        done=True,
    ),
    Transition(("starting",), PostgresStarted, "standby", when=when.starts_detached),
    Transition(("starting",), PostgresStarted, "standby", done=True),
    Transition(
        ("starting",),
        OperationFailed,
        "stopping",
        when=when.primary_may_yet_start,
        emit=stop_immediately,
    ),
    Transition(("starting",), OperationFailed, "stopped", failed=True),
)
"""The supervisor's transitions. The first matching row is taken."""
