"""Update the member's published status from messages. This module makes no decisions."""

from regnal.actors.facts import Facts
from regnal.actors.facts_update import as_promoted, as_upgraded
from regnal.actors.shared.lease import LEASE_OWNERSHIP_MESSAGES
from regnal.actors.shared.member_service import update_service
from regnal.actors.shared.member_status import MemberStatus
from regnal.messages.availability import (
    LoginChecked,
    OperationDelayed,
    ReloadChecked,
    ServiceObserved,
    StartDelayed,
    UpstreamLoginChecked,
)
from regnal.messages.backups import BackupsNotWatched, BackupsObserved
from regnal.messages.base import Instant, Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.citus import CitusProblemsChanged
from regnal.messages.cluster import KeyWritten
from regnal.messages.contacts import ContactsChecked
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.fencing import FencingJudged
from regnal.messages.frozen import replace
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
    Reason,
    because,
)
from regnal.messages.requests import ScheduledRestartChanged
from regnal.messages.risks import RisksChecked
from regnal.messages.service import ServiceChanged
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.slots import LogicalSlotsJudged
from regnal.messages.takeover import TakeoversJudged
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
    ServiceChanged,
    ServiceObserved,
    LoginChecked,
    ReloadChecked,
    UpstreamLoginChecked,
    TakeoversJudged,
    BackupsObserved,
    BackupsNotWatched,
    CitusProblemsChanged,
    RisksChecked,
    ContactsChecked,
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


def update[M: MemberStatus](before: Facts, own: M, message: Message, now: Instant) -> M:
    """Return the member's status updated for `message`."""
    if (service := update_service(own.service, message, now)) is not own.service:
        own = replace(own, service=service)
    if before.postmaster.is_stale_exit(message):
        return own
    match message:
        case DemotePostgres(reason=reason) if reason.code == "SWITCHOVER":
            return own  # clients are still served during the preceding checkpoints
        case DemotePostgres(reason=reason) if (
            reason.code == "DATA_DIRECTORY_UNREADABLE"
        ):
            return replace(own, demoting=True, last_words=reason)
        case DemotePostgres():
            return replace(own, demoting=own.server == "primary")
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
        case ContactsChecked():
            return replace(own, contacts=message)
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


def _clear_stop_flags[M: MemberStatus](own: M, intent: str) -> M:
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


def _update_from_postgres[M: MemberStatus](own: M, message: Message) -> M:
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


def _apply_observation[M: MemberStatus](own: M, status: PostgresStatus) -> M:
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


def _apply_phase_change[M: MemberStatus](own: M, changed: PhaseChanged) -> M:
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
