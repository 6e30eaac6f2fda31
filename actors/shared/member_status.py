"""Track the state and role that this member publishes to other members and clients.

This module makes no decisions. The values of `role` and `state` are those of
tests/reference/wire-contract.md, section 1.
"""

from typing import Literal, TypeVar

from regnal.actors.facts import Facts
from regnal.actors.facts_update import as_promoted, as_upgraded
from regnal.actors.shared.foreign_data import explain_foreign_data
from regnal.actors.shared.lease import LEASE_OWNERSHIP_MESSAGES
from regnal.actors.shared.pitr import explain_system_mismatch, parse_restore
from regnal.actors.shared.replay_progress import replay_obstacle
from regnal.actors.shared.slot_names import slot_name
from regnal.actors.shared.upgrade import (
    explain_obsolete_data,
    parse_upgrade,
    standby_wait,
    stops_the_leader,
)
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.availability import (
    HANG_DESCRIPTIONS,
    ClientOperation,
    LoginChecked,
    OperationDelayed,
    ReloadChecked,
    ServiceObserved,
    StartDelayed,
    UpstreamLoginChecked,
)
from regnal.messages.backups import BackupsNotWatched, BackupsObserved
from regnal.messages.base import Bytes, JsonText, Message, Timeline
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.citus import CitusProblemsChanged
from regnal.messages.cluster import KeyWritten
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.fencing import FencingJudged
from regnal.messages.frozen import frozen, replace
from regnal.messages.incidents import (
    FailoverHeld,
    FailoverReleased,
    LeadershipAllowed,
    LeadershipBarred,
)
from regnal.messages.operations import (
    DemotePostgres,
    IntentDelayed,
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    LeaveAnnounced,
    Phase,
    PhaseChanged,
    RestartInPlace,
)
from regnal.messages.postgres import (
    CheckpointDone,
    PostgresCloned,
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
    SlotRefused,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from regnal.messages.reasons import (
    NO_LEADER_REMEDIES,
    QUOTING_PROTOCOL,
    Reason,
    because,
)
from regnal.messages.requests import ScheduledRestartChanged
from regnal.messages.risks import RisksChecked
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.slots import LogicalSlotsJudged, SlotReadiness
from regnal.messages.takeover import RecoverySkipped, TakeoversJudged
from regnal.messages.upgrade import UpgradeInstalled

MEMBER_STATUS_MESSAGES: tuple[type[Message], ...] = (
    ConfigurationApplied,
    PostgresObserved,
    PostmasterExited,
    PostgresCloned,
    UpgradeInstalled,
    PostgresStarted,
    PostgresPromoted,
    CheckpointDone,
    SynchronousStandbysSet,
    SynchronousStandbysRefused,
    PhaseChanged,
    DemotePostgres,
    RecoverySkipped,
    LeaveAnnounced,
    RestartInPlace,
    IntentFulfilled,
    IntentFailed,
    IntentRefused,
    IntentDelayed,
    StartDelayed,
    OperationDelayed,
    SlotRefused,
    *LEASE_OWNERSHIP_MESSAGES,
    ScheduledRestartChanged,
    LeadershipBarred,
    LeadershipAllowed,
    FailoverHeld,
    FailoverReleased,
    FencingJudged,
    ShutdownRequested,
    CandidacyJudged,
    LogicalSlotsJudged,
    ServiceObserved,
    LoginChecked,
    ReloadChecked,
    UpstreamLoginChecked,
    TakeoversJudged,
    BackupsObserved,
    BackupsNotWatched,
    CitusProblemsChanged,
    RisksChecked,
)

TEMPORARY_STOP_INTENTS = ("restart_in_place", "reinitialize_member")
"""Kinds of the intents that stop PostgreSQL temporarily."""

SERVICE_CRITICAL_INTENTS = (
    "follow_leader",
    "clone_member",
    "reinitialize_member",
    "start_as_primary",
    "restart_in_place",
    "upgrade_member",
)
"""Kinds of the intents whose failure leaves the member out of service."""

LARGE_REPLAY_BACKLOG: Bytes = 16 << 20
"""Replay backlog that is considered large: one WAL segment, typically 0.1 s of replay."""

_WITHOUT_DATA: tuple[Phase, ...] = ("absent", "cloning", "bootstrapping", "removing")
_WITHOUT_OWN_WAL: tuple[Phase, ...] = (*_WITHOUT_DATA, "rewinding")
_STABLE: tuple[Phase, ...] = ("absent", "stopped", "primary", "standby")
_RUNNING: tuple[Phase, ...] = (
    "unknown",
    "primary",
    "checkpointing",
    "stopping",
    "restarting",
    "promoting",
)


@frozen
class MemberStatus(Facts):
    """The published status of this member's PostgreSQL, and the requests that affect
    it.
    """

    postgres: PostgresStatus | None = None
    """The last observed status, updated with changes that are known to have happened
    since.
    """

    state: str | None = None
    """The state reported by the PostgreSQL supervisor, or None before its first report."""

    server: Literal["primary", "standby"] | None = None
    """The server's role, or its last role if it is stopped; None if unknown."""

    demoting: bool = False
    """True if the primary was asked to stop accepting writes and has not been started
    since.
    """

    checkpoint_due: Timeline | None = None
    """Timeline that needs a checkpoint before other members may rewind from this one."""

    scheduled_restart: JsonText | None = None
    barred: bool = False
    """True if the incident policy makes this member ineligible for promotion."""

    hold: Reason | None = None
    """The reason why automatic failover to this member is suspended, or None if it is not."""

    lags_too_far: bool = False
    """True if `maximum_lag_on_failover` rules out this standby (`dcs_watcher/own_lag.py`)."""

    fencing_failure: Reason | None = None
    """The reason why a primary could not be fenced here, or None if no problem is known."""

    failure: Reason | None = None
    """The reason why the last PostgreSQL operation failed, or None if none failed since the last
    success.
    """

    delay: Reason | None = None
    """The reason why the current PostgreSQL operation waits, or None if it does not."""

    slow_operation: Reason | None = None
    """What a long PostgreSQL command waits for, or None if no command takes long."""

    promotion_failure: Reason | None = None
    """The reason why the last promotion failed, or None if this member has not yielded
    leadership for that reason.
    """

    refused_slot: SlotRefused | None = None
    """The last failure to create a replication slot, or None if there was none."""

    refused_names: SynchronousStandbysRefused | None = None
    """The server's last failure to set synchronous_standby_names, or None if there is none
    or the value has taken effect since.
    """

    unfit: Reason | None = None
    """The reason why this member does not replace a leader that is gone."""

    leaving: bool = False
    """True if PostgreSQL is about to be stopped or restarted deliberately."""

    slots_at_risk: tuple[SlotReadiness, ...] = ()
    """Logical slots that would be lost or unusable if this member became the leader."""

    checks: RisksChecked | None = None
    """The results of the periodic checks, or None if they have never found anything."""

    citus_problems: tuple[Reason, ...] = ()
    asks_to_be_replaced: bool = False
    """True if this standby is waiting to be replaced as a synchronous standby before it
    stops.
    """

    has_skipped_recovery: bool = False
    """True if the crashed primary has chosen a failover, and PostgreSQL has not run since."""

    reinitialize_delay: Reason | None = None
    """The reason why a requested reinitialization has not started, or None."""

    last_words: Reason | None = None
    """The reason why the local primary is stopping or has exited; None if it is running normally.

    Other members record the reason, in case this member's journal is lost with its
    host.
    """

    clients_miss: ClientOperation | None = None
    """The client operation (such as connecting or querying) that hangs on the local
    PostgreSQL, or None if clients are served.
    """

    login: LoginChecked | None = None
    """The last change in the result of the login check, or None if no login has failed."""

    reload_problem: Reason | None = None
    """The reason why PostgreSQL would ignore a reload, or None if none is known."""

    upstream_refusal: Reason | None = None
    """The reason why this standby cannot stream from its upstream, or None if none is known."""

    dcs_rejection: Reason | None = None
    """What the DCS rejected with the last write of the member key, or None."""

    lease_decides: Reason | None = None
    """The reason why an early takeover was impossible at the last check; None if possible or
    unchecked.
    """

    backups: BackupsObserved | None = None
    """The last observed backup status, or None if backups are not monitored or not yet
    polled.
    """

    @property
    def is_known(self) -> bool:
        """Return True once the settings and a PostgreSQL status are available for
        publishing.
        """
        return self.settings is not None and self.postgres is not None

    @property
    def problem(self) -> Reason | None:
        """Return the problem that an administrator should know about, or None if there
        is none.
        """
        if self.full_disk is not None:
            return because("DISK_FULL", directory=self.full_disk)
        if self.clients_miss is not None:
            return because("CLIENTS_WAIT", step=HANG_DESCRIPTIONS[self.clients_miss])
        login_failure = self._login_failure
        is_monitored = self.postgres is not None and self.postgres.is_accepting
        if login_failure and (self.refuses_every_client or not is_monitored):
            return login_failure
        if self.checks and self.checks.wraparound and self.phase == "primary":
            return self.checks.wraparound
        if (mismatch := self._system_mismatch) is not None:
            return mismatch
        if (obsolete := self.obsolete_data) is not None:
            # The replacement of the data may have failed.
            return self.failure or obsolete
        if self.standing == "forked" and self.phase in _STABLE:
            return self.replaced_leader
        # A command in a stable phase, such as a checkpoint, delays nothing.
        if self.slow_operation is not None and self.phase not in _STABLE:
            return self.delay or self.reload_problem or self.slow_operation
        if self.stands_aside and self.promotion_failure and not self.failure:
            return because("PROMOTION_GIVEN_UP", error=str(self.promotion_failure))
        # The failure that made this member yield is more useful than the fact that it
        # did.
        if self.unfit is not None and not (self.stands_aside and self.failure):
            return self.unfit
        if (
            held_up := self.reinitialize_delay or self.delay or self.failure
        ) is not None:
            return held_up
        if (replaced := self.replaced_leader) is not None:
            return replaced
        if self.upstream_refusal is not None and not self._is_leader_stopped_by_upgrade:
            return self.upstream_refusal
        if self.refused_names is not None:
            return because("STANDBY_NAMES_NOT_SET", error=self.refused_names.error)
        if self.blocks_commits:
            return because("COMMITS_WAIT")
        if (unprotected := self._missing_upgraded_standby) is not None:
            return unprotected
        if self.phase == "absent" and self._has_invalid_data:
            return because("DATA_DIRECTORY_INVALID", directory="the data directory")
        return (
            self.archive_problem
            or self._missing_slot
            or self.reload_problem
            or login_failure
            or self.dcs_rejection
            or self._takeover_obstacle
        )

    @property
    def _takeover_obstacle(self) -> Reason | None:
        """Return what holds up the replay of a synchronous standby that may not take over."""
        settings, found = self.settings, self.postgres
        sync = self.cluster.sync if self.cluster else None
        if settings is None or found is None or sync is None or not found.is_standby:
            return None
        if settings.takeover_after is None or settings.protocol < QUOTING_PROTOCOL:
            return None
        if sync.takeover_state is not None or not sync.lists(self.member):
            return None
        return replay_obstacle(found, is_stalled=self.is_replay_stalled)

    @property
    def trouble(self) -> str | None:
        """Return the description of `problem`."""
        problem = self.problem
        if problem is None:
            return None
        if problem is not self.unfit:
            return str(problem)
        why = "; ".join(
            filter(None, (str(problem), NO_LEADER_REMEDIES.get(problem.code)))
        )
        return f"cannot become the leader: {why}"

    @property
    def refuses_every_client(self) -> bool:
        """Return True if no new client can log in to the running server."""
        login = self.login if self._login_failure else None
        return login is not None and login.affects_every_client

    @property
    def _system_mismatch(self) -> Reason | None:
        if self.cluster is None or self.postgres is None or self.phase != "stopped":
            return None
        return explain_system_mismatch(
            parse_restore(self.cluster.config),
            self.postgres.system_identifier,
            self.cluster.initialize,
        ) or explain_foreign_data(self, parse_upgrade(self.cluster.config))

    @property
    def obsolete_data(self) -> Reason | None:
        """Return why the stopped server's data must not run, or why replacing them failed."""
        if self.cluster is None or self.postgres is None or self.phase != "stopped":
            return None
        reason = explain_obsolete_data(
            parse_upgrade(self.cluster.config),
            self.cluster,
            self.member,
            self.postgres.system_identifier,
        )
        if reason is None or reason.code == "UPGRADE_HELD_BACK":
            return reason
        return self.failure or reason

    @property
    def _is_leader_stopped_by_upgrade(self) -> bool:
        cluster = self.cluster
        return cluster is not None and stops_the_leader(parse_upgrade(cluster.config))

    @property
    def _missing_slot(self) -> Reason | None:
        """Return the reason why the primary lacks the slot that a member needs for streaming."""
        refused, found = self.refused_slot, self.postgres
        if refused is None or found is None or self.cluster is None:
            return None
        if not found.is_primary or any(s.name == refused.name for s in found.slots):
            return None
        for member in self.cluster.members:
            if slot_name(member.name) == refused.name and not member.replication_state:
                return because(
                    "SLOT_NOT_CREATED", member=member.name, error=refused.error
                )
        return None

    @property
    def _login_failure(self) -> Reason | None:
        login, found = self.login, self.postgres
        if login is None or found is None or found.process == "absent":
            return None
        reason = login.reason if login.postmaster_pid == found.postmaster_pid else None
        if reason and reason.code == "LOGIN_FAILED" and not found.is_accepting:
            return because("NO_SESSION", error=login.error or "")
        return reason

    @property
    def archive_problem(self) -> Reason | None:
        """Return the known problem that prevents restoring the primary's latest data,
        or None.

        Only the primary reports this, to avoid duplicates.
        """
        found = self.postgres
        if found is None or not found.is_primary:
            return None
        upgrade = parse_upgrade(self.cluster.config) if self.cluster else None
        if upgrade is not None and "archive" in upgrade.pending_tasks:
            return None  # the archive is being prepared for this version
        if found.unarchived:
            return because("ARCHIVING_FAILS", file=found.unarchived)
        return self.backup_problem

    @property
    def backup_problem(self) -> Reason | None:
        """Return the problem with the backups, or None if there is none or the status
        is unknown.
        """
        if self.backups is None or self.settings is None:
            return None
        return self.backups.problem(self.settings.backup_max_age)

    @property
    def takeover_blocker(self) -> str | None:
        """Return why an early takeover is impossible although `takeover_after` is set.

        Return None if it is possible, is not configured, or has not been evaluated yet.
        """
        settings = self.settings
        if settings is None or not self.has_lease or self.server != "primary":
            return None
        if settings.no_takeover is not None:
            return settings.no_takeover
        if settings.takeover_after is None or self.lease_decides is None:
            return None
        return str(self.lease_decides)

    @property
    def failover_blocker(self) -> Reason | None:
        """Return what, apart from its tags, forbids this standby to replace a lost leader.

        Return None if nothing does, or if the member is not a standby.
        """
        if self.server != "standby":
            return None
        if self.barred:
            return because("CANDIDATE_BARRED", member=self.member)
        # The amount is omitted, because each change of the text is published at once.
        lag = because("CANDIDATE_LAGS_TOO_FAR") if self.lags_too_far else None
        return self.fencing_failure or self.hold or lag

    @property
    def full_disk(self) -> str | None:
        """Return a directory of PostgreSQL whose volume is full, or None if there is none."""
        return self.postgres.full_disk if self.postgres is not None else None

    @property
    def _missing_upgraded_standby(self) -> Reason | None:
        """Return what happens to commits while an upgraded primary has no synchronous
        standby (UPG-11).
        """
        found, cluster = self.postgres, self.cluster
        if self.phase != "primary" or found is None or cluster is None:
            return None
        wait = standby_wait(parse_upgrade(cluster.config), self.member, found)
        if not wait or not self.is_synchronous:
            return None
        if found.synchronous_standby_names == PLACEHOLDER:
            return because("UPGRADE_COMMITS_WAIT", seconds=round(wait))
        is_alone = found.synchronous_standby_names == ""
        return because("UPGRADE_COMMITS_ALONE") if is_alone else None

    @property
    def _has_invalid_data(self) -> bool:
        """Return True if the data directory is invalid and needs an administrator.

        A data directory left by an interrupted rewind is cloned again automatically.
        """
        found = self.postgres
        return (
            found is not None
            and found.data_directory == "invalid"
            and not found.is_half_rewound
        )

    @property
    def has_data(self) -> bool:
        return self.postgres is not None and self.postgres.data_directory == "valid"

    @property
    def has_own_wal(self) -> bool:
        """Return True if the WAL on disk is intact and this member's, so that elections
        count it.
        """
        return self.has_data and self.phase not in _WITHOUT_OWN_WAL

    @property
    def stands_aside(self) -> bool:
        """Return True if this member has yielded leadership, so others need not wait
        for it.
        """
        return self.unfit is not None and self.unfit.code == "GAVE_WAY"

    @property
    def _has_replay_backlog(self) -> bool:
        """Return True if the standby has a large backlog to replay before it can be
        promoted.

        The replay can take minutes, during which the standby serves reads (WAIT-02).
        """
        status = self.postgres
        return (
            status is not None
            and status.is_accepting
            and status.is_standby
            and (status.replayed_lsn or 0) + LARGE_REPLAY_BACKLOG < status.position
        )

    @property
    def role(self) -> str:
        if (
            self.phase == "promoting"
            and self.server != "primary"
            and not self._has_replay_backlog
        ):
            return "promoted"
        if self.phase in _WITHOUT_DATA:
            return "uninitialized"
        if self.server is None:
            # The role of a valid data directory is not known yet; assume a replica.
            return "replica" if self.has_data else "uninitialized"
        if self.server == "primary":
            lost = not self.has_lease and self.phase not in _RUNNING
            return "demoted" if self.demoting or lost else "primary"
        assert self.settings is not None
        is_standby_leader = self.has_lease and self.settings.is_standby_cluster
        return "standby_leader" if is_standby_leader else "replica"

    @property
    def published_state(self) -> str:
        """Return the state to publish, from observations if the supervisor has reported
        none.
        """
        if self.clients_miss is not None and self.server == "standby":
            # A hung standby must not be chosen as a candidate, upstream or synchronous
            # standby. A hung primary can resume, so it must not appear stopped.
            return "unknown"
        if self.state == "crashed" and self.paused:
            # It is not restarted during a pause, and maintenance tools wait for this
            # state.
            return "stopped"
        if self.state is not None:
            return self.state
        match self.postgres.process if self.postgres else "absent":
            case "accepting" | "unresponsive":
                return "running"
            case "starting":
                return "starting"
            case _:
                return "stopped"


M = TypeVar("M", bound=MemberStatus)


def update(before: Facts, own: M, message: Message) -> M:
    """Return the member's status updated for `message`."""
    if before.postmaster.is_stale_exit(message):
        return own
    match message:
        case DemotePostgres(reason=reason) if reason.code == "SWITCHOVER":
            return own  # clients are still served during the preceding checkpoints
        case DemotePostgres():
            return replace(own, demoting=own.server == "primary")
        case RecoverySkipped():
            return replace(own, has_skipped_recovery=True)
        case LeaveAnnounced():
            return replace(own, asks_to_be_replaced=True)
        case RestartInPlace():
            return replace(own, leaving=not own.paused)
        case ShutdownRequested():
            shutdown_reason = (
                because("DAEMON_STOPS") if own.server == "primary" else None
            )
            stop_reason = own.last_words or shutdown_reason
            return replace(
                own,
                leaving=not own.paused,
                last_words=None if own.paused else stop_reason,
            )
        case IntentFulfilled(intent=intent):
            updated = _clear_stop_flags(own, intent)
            return replace(updated, failure=None)
        case CandidacyJudged(reason=reason):
            judged = replace(own, unfit=reason)
            if own.stands_aside and not judged.stands_aside:
                return replace(judged, promotion_failure=None)
            return judged
        case IntentFailed(intent="become_primary", reason=reason) if (
            reason.code != "IN_PROGRESS"
        ):
            return replace(own, promotion_failure=reason)
        case IntentFailed(intent=intent) | IntentRefused(intent=intent):
            failed = (
                isinstance(message, IntentFailed) and intent in SERVICE_CRITICAL_INTENTS
            )
            if intent == "reinitialize_member" and own.phase in ("primary", "standby"):
                failed = False  # rejected before the server was stopped
            if message.reason.code == "IN_PROGRESS":
                failed = False  # superseded by another intent
            return replace(
                _clear_stop_flags(own, intent),
                failure=message.reason if failed else own.failure,
                demoting=own.demoting and intent != "demote_postgres",
            )
        case ScheduledRestartChanged(document=document):
            return replace(own, scheduled_restart=document)
        case LogicalSlotsJudged(slots=slots):
            at_risk = tuple(slot for slot in slots if slot.reason is not None)
            return replace(own, slots_at_risk=at_risk)
        case CitusProblemsChanged(problems=problems):
            return replace(own, citus_problems=problems)
        case RisksChecked():
            return replace(own, checks=message)
        case ServiceObserved(waits_for=waits_for):
            return replace(own, clients_miss=waits_for)
        case IntentDelayed(intent="reinitialize_member", reason=reason):
            return replace(own, reinitialize_delay=reason)
        case IntentDelayed(reason=reason) | StartDelayed(reason=reason):
            return replace(own, delay=reason)
        case OperationDelayed(reason=reason):
            return replace(own, slow_operation=reason)
        case SlotRefused(change="created"):
            return replace(own, refused_slot=message)
        case LoginChecked():
            return replace(own, login=message)
        case ReloadChecked():
            return replace(own, reload_problem=message.reason)
        case UpstreamLoginChecked():
            return replace(own, upstream_refusal=message.reason)
        case KeyWritten(key="member", warning=warning):
            rejection = because("DCS_REJECTION", error=warning) if warning else None
            return replace(own, dcs_rejection=rejection)
        case BackupsObserved():
            return replace(own, backups=message)
        case BackupsNotWatched():
            return replace(own, backups=None)
        case TakeoversJudged(reason=reason):
            return replace(own, lease_decides=reason)
        case LeadershipBarred():
            return replace(own, barred=True)
        case LeadershipAllowed():
            return replace(own, barred=False)
        case FailoverHeld(incident=incident, leader=leader):
            hold = because("FAILOVER_HELD", incident=incident)
            return replace(own, hold=None if leader == own.member else hold)
        case FailoverReleased():
            return replace(own, hold=None)
        case FencingJudged(reason=reason):
            return replace(own, fencing_failure=reason)
        case _:
            return _update_from_postgres(own, message)


def _clear_stop_flags(own: M, intent: str) -> M:
    """Clear the flags that announce a temporary stop, if `intent` was one that stops
    PostgreSQL.
    """
    if intent not in TEMPORARY_STOP_INTENTS:
        return own
    delay = None if intent == "reinitialize_member" else own.reinitialize_delay
    return replace(
        own,
        leaving=False,
        asks_to_be_replaced=delay is not None,
        reinitialize_delay=delay,
    )


def _update_from_postgres(own: M, message: Message) -> M:
    match message:
        case PostgresObserved(status=status):
            return _apply_observation(own, status)
        case PhaseChanged():
            return _apply_phase_change(own, message)
        case PostmasterExited(expected=False):
            return replace(
                own,
                state="crashed",
                postgres=_status_with(own, process="absent"),
                last_words=_exit_reason(message) if own.server == "primary" else None,
            )
        case PostgresStarted(role=role):
            return replace(
                own, server=role, demoting=False, state="running", last_words=None
            )
        case PostgresCloned():
            # The clone has a primary's pg_control but will start as a standby.
            return replace(own, server="standby", demoting=False)
        case UpgradeInstalled():
            return replace(own, postgres=as_upgraded(message))
        case SynchronousStandbysSet(value=value):
            changed = _status_with(own, synchronous_standby_names=value)
            return replace(own, postgres=changed, refused_names=None)
        case SynchronousStandbysRefused() if own.phase in ("primary", "standby"):
            return replace(own, refused_names=message)
        case PostgresPromoted(timeline=timeline):
            return replace(
                own,
                server="primary",
                demoting=False,
                asks_to_be_replaced=False,
                promotion_failure=None,
                checkpoint_due=timeline,
                postgres=own.postgres and as_promoted(own.postgres, message),
            )
        case CheckpointDone(timeline=timeline):
            due = own.checkpoint_due
            done = due is not None and timeline >= due
            return replace(own, checkpoint_due=None if done else due)
        case _:
            return own


def _exit_reason(exited: PostmasterExited) -> Reason:
    full = next((disk.path for disk in exited.disks if disk.is_full), None)
    if full is not None:
        return because("DISK_FULL", directory=full)
    return because(
        "POSTGRES_CRASHED",
        signal=exited.signal,
        status=exited.exit_status,
        oom_killed=exited.oom_killed,
    )


def _apply_observation(own: M, status: PostgresStatus) -> M:
    if own.server == "primary" and own.phase == "promoting" and status.in_recovery:
        return own  # the status predates the end of the promotion
    server = own.server
    if status.process != "absent" and status.in_recovery is not None:
        server = "standby" if status.in_recovery else "primary"
    elif server is None and status.control is not None:
        server = "standby" if "recovery" in status.control.state else "primary"
        if status.control.state == "in crash recovery":
            server = "primary"
    refused = own.refused_names
    if refused is not None and refused.value == status.synchronous_standby_names:
        refused = None
    return replace(own, postgres=status, server=server, refused_names=refused)


def _apply_phase_change(own: M, changed: PhaseChanged) -> M:
    server = own.server
    if changed.phase in ("primary", "standby"):
        server = "primary" if changed.phase == "primary" else "standby"
    # A server that another program has started is adopted without `PostgresStarted`.
    runs_again = changed.phase in ("primary", "standby") and own.state != "running"
    settled = changed.phase in ("standby", "absent")
    again = changed.phase == "primary" and changed.intent != "demote_postgres"
    ends = changed.phase == "stopping" and changed.intent == "demote_postgres"
    demoting = own.demoting or (ends and server == "primary")
    return replace(
        own,
        state=changed.state,
        server=server,
        last_words=None if runs_again else own.last_words,
        has_skipped_recovery=own.has_skipped_recovery and not (settled or again),
        # A failure's text may say that the data are kept.
        failure=None if changed.phase == "removing" else own.failure,
        demoting=demoting and not settled and not again,
        refused_names=own.refused_names if changed.phase == "primary" else None,
        delay=own.delay if changed.phase in ("checking", "starting") else None,
        reinitialize_delay=None
        if changed.intent == "reinitialize_member"
        else own.reinitialize_delay,
        checkpoint_due=own.checkpoint_due if server == "primary" else None,
        postgres=_status_with(own, process="absent")
        if changed.phase == "stopped"
        else own.postgres,
    )


def _status_with(own: MemberStatus, **fields: object) -> PostgresStatus | None:
    if own.postgres is None:
        return None
    return own.postgres.model_copy(update=fields)
