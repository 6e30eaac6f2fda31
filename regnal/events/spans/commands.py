"""The commands and intents that become spans, their outcomes, and their span
attributes.

A command's span ends with the outcome that it caused. An intent's span ends when the
supervisor fulfills, fails or rejects the intent.
"""

from typing import NamedTuple, get_args

from regnal.events.spans import semantic_attributes
from regnal.events.spans.span import Attribute
from regnal.messages import (
    callbacks,
    dcs_commands,
    fencing,
    lease,
    operations,
    postgres,
    probes,
    slots,
    upgrade,
)
from regnal.messages.base import Message, format_lsn, kind_of
from regnal.messages.cluster import KeyRefused, KeyUnconfirmed
from regnal.messages.postgres import Upstream
from regnal.messages.reasons import Reason

Attributes = dict[str, Attribute]

INTENTS: tuple[type[Message], ...] = get_args(operations.Intent)

OPERATIONS: tuple[type[Message], ...] = (
    *get_args(postgres.OperatorCommand),
    *get_args(upgrade.UpgradeCommand),
)
"""PostgreSQL operations. They run one at a time, and each always has an outcome."""

_OTHER_COMMANDS: tuple[type[Message], ...] = (
    lease.AcquireLeader,
    lease.ReleaseLeader,
    lease.HandOverLeader,
    lease.WithdrawHandOver,
    lease.TakeOverLeader,
    dcs_commands.TakeInitialize,
    dcs_commands.ConfirmInitialize,
    dcs_commands.CancelInitialize,
    dcs_commands.WriteConfig,
    dcs_commands.WriteFailover,
    dcs_commands.WriteSync,
    dcs_commands.DeleteSync,
    dcs_commands.WriteHistory,
    dcs_commands.WriteFailsafe,
    postgres.SetSynchronousStandbys,
    postgres.CreateSlot,
    postgres.DropSlot,
    postgres.CopyLogicalSlots,
    slots.AlterSlot,
    probes.ProbePeers,
    probes.AskFailsafe,
    fencing.ArmGuard,
    fencing.ActivateWatchdog,
    callbacks.RunCallback,
)

HEARTBEATS: tuple[type[Message], ...] = (
    lease.RenewLeader,
    dcs_commands.TouchMember,
    dcs_commands.WriteStatus,
    postgres.AdvanceSlot,
)
"""Commands that an idle member repeats in every cycle. They become spans only if
sampling of routine activity is enabled.
"""

COMMANDS: tuple[type[Message], ...] = (*OPERATIONS, *_OTHER_COMMANDS)

OUTCOMES: tuple[type[Message], ...] = (
    *get_args(postgres.OperatorOutcome),
    *get_args(lease.LeaseOutcome),
    upgrade.UpgradePrepared,
    upgrade.UpgradeStaged,
    upgrade.UpgradeInstalled,
    KeyRefused,
    KeyUnconfirmed,
    postgres.SynchronousStandbysSet,
    postgres.SynchronousStandbysRefused,
    postgres.SlotChanged,
    postgres.SlotRefused,
    probes.PeersProbed,
    probes.FailsafeAnswered,
    fencing.GuardArmed,
    fencing.GuardFailed,
    fencing.WatchdogActivated,
    fencing.WatchdogFailed,
    callbacks.CallbackEnded,
    callbacks.CallbackFailed,
)
"""Outcomes that end a command's span. `KeyWritten` does too, but is handled separately
because an idle member receives it constantly.
"""

_POSTGRES_COMMANDS: tuple[type[Message], ...] = (
    *OPERATIONS,
    postgres.SetSynchronousStandbys,
    postgres.CreateSlot,
    postgres.DropSlot,
    postgres.CopyLogicalSlots,
    postgres.AdvanceSlot,
    slots.AlterSlot,
)

_KEYS: dict[type[Message], str] = {
    dcs_commands.TakeInitialize: "initialize",
    dcs_commands.ConfirmInitialize: "initialize",
    dcs_commands.CancelInitialize: "initialize",
    dcs_commands.WriteConfig: "config",
    dcs_commands.WriteFailover: "failover",
    dcs_commands.WriteSync: "sync",
    dcs_commands.DeleteSync: "sync",
    dcs_commands.WriteHistory: "history",
    dcs_commands.WriteFailsafe: "failsafe",
    dcs_commands.WriteStatus: "status",
    dcs_commands.TouchMember: "member",
}

_NO_DEVICE = "No such file or directory"

INTENT_KINDS = frozenset(kind_of(word) for word in INTENTS)
OPERATION_KINDS = frozenset(kind_of(word) for word in OPERATIONS)


class CommandResult(NamedTuple):
    """The result of a command, as it is recorded on its span."""

    attributes: Attributes
    error: str = ""
    """The error code, or an empty string on success."""

    text: str = ""


SUCCESS = CommandResult({})
"""A successful result without attributes."""


def command_attributes(message: Message) -> Attributes:
    """Return the span attributes for a command."""
    found: Attributes = {}
    if isinstance(message, _POSTGRES_COMMANDS):
        found[semantic_attributes.DATABASE] = "postgresql"
    if type(message) in _KEYS:
        found[semantic_attributes.KEY] = _KEYS[type(message)]
    match message:
        case (
            postgres.StartPostgres(role=role, upstream=upstream)
            | postgres.RestartPostgres(role=role, upstream=upstream)
        ):
            found[semantic_attributes.ROLE] = role
            found |= _upstream(upstream)
        case postgres.StopPostgres(mode=mode):
            found[semantic_attributes.MODE] = mode
        case (
            postgres.FollowUpstream(upstream=upstream)
            | postgres.CheckDivergence(upstream=upstream)
            | postgres.RewindPostgres(upstream=upstream)
            | postgres.ClonePostgres(source=upstream)
            | postgres.CheckClone(source=upstream)
            | upgrade.InstallUpgrade(source=upstream)
        ):
            found |= _upstream(upstream)
        case (
            upgrade.PrepareUpgrade(new_version=version)
            | upgrade.StageUpgrade(new_version=version)
        ):
            found[semantic_attributes.VERSION] = version
        case postgres.SetSynchronousStandbys(value=value):
            found[semantic_attributes.SYNCHRONOUS] = value
        case (
            postgres.CreateSlot(name=name)
            | postgres.DropSlot(name=name)
            | postgres.AdvanceSlot(name=name)
            | slots.AlterSlot(name=name)
        ):
            found[semantic_attributes.SLOT] = name
        case lease.HandOverLeader(to=to, last_lsn=lsn):
            found |= {
                semantic_attributes.LEADER: to,
                semantic_attributes.POSITION: format_lsn(lsn),
            }
        case callbacks.RunCallback(action=action, role=role):
            found |= {
                semantic_attributes.OUTCOME: action,
                semantic_attributes.ROLE: role,
            }
        case _:
            pass
    return found


def intent_attributes(intent: Message) -> Attributes:
    """Return the span attributes for an intent."""
    found: Attributes = {}
    match intent:
        case operations.DemotePostgres(mode=mode):
            found[semantic_attributes.MODE] = mode
        case operations.FollowLeader(upstream=upstream):
            found |= _upstream(upstream)
        case (
            operations.CloneMember(source=upstream)
            | operations.ReinitializeMember(source=upstream)
            | operations.UpgradeMember(source=upstream)
        ):
            found |= _upstream(upstream)
        case _:
            pass
    request = getattr(intent, "request", None)
    if isinstance(request, str):
        found[semantic_attributes.REQUEST] = request
    reason = getattr(intent, "reason", None)
    if isinstance(reason, Reason):
        found |= reason_attributes(reason)
    return found


def reason_attributes(reason: Reason) -> Attributes:
    return {
        semantic_attributes.REASON: reason.code,
        semantic_attributes.REASON_TEXT: _reason_text(reason),
    }


def failure_result(reason: Reason, attributes: Attributes) -> CommandResult:
    """Return the result of a failed operation or intent. It is no error that a standby
    must be cloned to be upgraded.
    """
    if reason.code == "UPGRADE_NEEDS_CLONE":
        outcome: Attributes = {semantic_attributes.OUTCOME: "needs_clone"}
        return CommandResult(outcome | reason_attributes(reason))
    error: Attributes = {semantic_attributes.ERROR: reason.code}
    return CommandResult(error | attributes, reason.code, _reason_text(reason))


def result_of(outcome: Message) -> CommandResult:
    """Convert an outcome to the result for its command's span."""
    if isinstance(outcome, postgres.OperationFailed):
        return failure_result(outcome.reason, {})
    failed = _failure(outcome)
    if failed is not None:
        code, text = failed
        return CommandResult({semantic_attributes.ERROR: code}, code, text)
    found: Attributes = {}
    match outcome:
        case postgres.PostgresPromoted(timeline=timeline, lsn=lsn):
            found = {
                semantic_attributes.TIMELINE: timeline,
                semantic_attributes.POSITION: format_lsn(lsn),
            }
        case postgres.PostgresStarted(postmaster_pid=pid):
            found = {semantic_attributes.PID: pid}
        case postgres.CheckpointDone(timeline=timeline):
            found = {semantic_attributes.TIMELINE: timeline}
        case postgres.UpstreamFollowed(restarted=restarted):
            found = {
                semantic_attributes.OUTCOME: "restarted" if restarted else "reloaded"
            }
        case postgres.PrePromoteEnded(exit_status=status):
            found = {semantic_attributes.EXIT_CODE: status}
        case postgres.DivergenceChecked():
            found = _divergence(outcome)
        case postgres.PostgresCloned(method=method):
            found = {semantic_attributes.METHOD: method}
        case upgrade.UpgradeStaged(timeline=timeline, took=took):
            found = {
                semantic_attributes.TIMELINE: timeline,
                semantic_attributes.PG_UPGRADE_TIME: took,
            }
        case postgres.SynchronousStandbysSet(lsn=lsn):
            found = {semantic_attributes.POSITION: format_lsn(lsn)}
        case postgres.SlotChanged(change=change):
            found = {semantic_attributes.OUTCOME: change}
        case lease.LeaseRefused(holder=holder):
            # Losing the race for the lease is not an error.
            found = {semantic_attributes.OUTCOME: "lease_refused"}
            if holder is not None:
                found[semantic_attributes.LEADER] = holder
        case fencing.WatchdogFailed(error=error):
            # Most hosts have no watchdog. If one is required, `fencing` has the error.
            found = {
                semantic_attributes.OUTCOME: "absent",
                semantic_attributes.REASON_TEXT: error,
            }
        case probes.PeersProbed(peers=peers):
            unanswered = tuple(peer.name for peer in peers if not peer.answered)
            found = {semantic_attributes.UNANSWERED: unanswered} if unanswered else {}
        case probes.FailsafeAnswered(votes=votes):
            unanswered = tuple(vote.name for vote in votes if not vote.accepted)
            found = {semantic_attributes.UNANSWERED: unanswered} if unanswered else {}
        case callbacks.CallbackEnded(exit_status=status):
            found = {semantic_attributes.EXIT_CODE: status}
        case _:
            pass
    return CommandResult(found)


def _failure(outcome: Message) -> tuple[str, str] | None:
    """Return the error code and text of an outcome, or None for a success or an
    expected rejection.
    """
    match outcome:
        case postgres.OperationCancelled():
            return "cancelled", "canceled by an operation with higher priority"
        case lease.LeaseUnconfirmed(error=error):
            return "lease_unconfirmed", error
        case KeyUnconfirmed(error=error):
            return "key_unconfirmed", error
        case KeyRefused(key=key):
            return "key_refused", f"another client changed the key {key}"
        case postgres.SlotRefused(error=error):
            return "slot_refused", error
        case postgres.SynchronousStandbysRefused(error=error):
            return "synchronous_standbys_refused", error
        case fencing.GuardFailed(error=error):
            return "guard_failed", error
        case fencing.WatchdogFailed(error=error) if not error.endswith(_NO_DEVICE):
            return "watchdog_failed", error
        case callbacks.CallbackFailed(error=error):
            return "callback_failed", error
        case (
            callbacks.CallbackEnded(exit_status=status)
            | postgres.PrePromoteEnded(exit_status=status)
        ) if status != 0:
            return "exit_status", f"exit status {status}"
        case _:
            return None


def _divergence(checked: postgres.DivergenceChecked) -> Attributes:
    found: Attributes = {
        semantic_attributes.DIVERGENCE: checked.verdict,
        semantic_attributes.TIMELINE: checked.local_timeline,
        semantic_attributes.POSITION: format_lsn(checked.local_lsn),
    }
    if checked.lost_commits is not None:
        found[semantic_attributes.LOST_COMMITS] = checked.lost_commits
    if checked.lost_wal is not None:
        found[semantic_attributes.LOST_WAL] = checked.lost_wal
    return found


def _upstream(upstream: Upstream | None) -> Attributes:
    if upstream is None:
        return {}
    found: Attributes = {semantic_attributes.ADDRESS: upstream.host}
    if upstream.member is not None:
        found[semantic_attributes.UPSTREAM] = upstream.member
    if upstream.port.isdecimal():
        found[semantic_attributes.PORT] = int(upstream.port)
    return found


def _reason_text(reason: Reason) -> str:
    """Return the reason's sentence, or its code if this release cannot format it."""
    try:
        return str(reason)
    except KeyError, ValueError, TypeError:
        return reason.code
