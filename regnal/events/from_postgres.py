"""Convert messages about PostgreSQL, the guard and the watchdog to events, at most one
for each message.
"""

from regnal.events.base import Event
from regnal.events.cloudevents import EventDraft, Reporter
from regnal.events.postgres import (
    PostgresDiverged,
    PostgresOperationFailed,
    PostgresRebuilt,
    PostgresRewound,
    SlotChanged,
    SlotRefused,
    SynchronousStandbysChanged,
)
from regnal.events.safety import (
    GuardFailed,
    MemberFenced,
    WatchdogActivated,
    WatchdogFailed,
)
from regnal.events.translator_state import TranslatorState
from regnal.messages import fencing, postgres
from regnal.messages.base import Message
from regnal.messages.reasons import Reason
from regnal.messages.synchronous import StandbyNamesFound

POSTGRES_MESSAGES: tuple[type[Message], ...] = (
    postgres.PostgresPromoted,
    postgres.SynchronousStandbysSet,
    StandbyNamesFound,
    postgres.DivergenceChecked,
    postgres.PostgresRewound,
    postgres.PostgresCloned,
    postgres.OperationFailed,
    postgres.SlotChanged,
    postgres.SlotRefused,
    fencing.GuardFenced,
    fencing.GuardFailed,
    fencing.WatchdogActivated,
    fencing.WatchdogFailed,
    fencing.WatchdogNotUsable,
)


def postgres_events(
    memory: TranslatorState, message: Message, reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    is_leader = memory.is_leader(reporter.member)
    match message:
        case postgres.SynchronousStandbysSet() | StandbyNamesFound():
            return _standby_events(memory, message.value, is_leader=is_leader)
        case postgres.SlotChanged() | postgres.SlotRefused() if not is_leader:
            return memory, []
        case postgres.SlotRefused():
            return _slot_failure_events(memory, message)
    event = _server_event(message) or _fencing_event(message)
    return memory, [] if event is None else [EventDraft(event)]


def standby_names_events(
    memory: TranslatorState, reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    """Report the names that a new leader had set before it saw its leader key."""
    if not (memory.has_unreported_names and memory.is_leader(reporter.member)):
        return memory, []
    memory, names = (
        memory.model_copy(update={"has_unreported_names": False}),
        memory.synchronous,
    )
    return memory, [
        EventDraft(SynchronousStandbysChanged(names=names))
    ] if names else []


def _standby_events(
    memory: TranslatorState, value: str, *, is_leader: bool
) -> tuple[TranslatorState, list[EventDraft]]:
    if value == memory.synchronous or (not value and memory.synchronous is None):
        return memory.model_copy(update={"synchronous": value}), []
    event = SynchronousStandbysChanged(names=value, previous=memory.synchronous)
    update = {"synchronous": value, "has_unreported_names": not is_leader}
    return memory.model_copy(update=update), [EventDraft(event)] if is_leader else []


def _slot_failure_events(
    memory: TranslatorState, failure: postgres.SlotRefused
) -> tuple[TranslatorState, list[EventDraft]]:
    """Report a failed slot change only once, although it is retried in every cycle."""
    slot, error = failure.name, f"{failure.change}: {failure.error}"
    if memory.refusals.get(slot) == error:
        return memory, []
    event = SlotRefused(slot=slot, change=failure.change, error=failure.error)
    return memory.with_slot_error(slot, error), [EventDraft(event)]


def _server_event(message: Message) -> Event | None:
    match message:
        case postgres.DivergenceChecked(verdict="diverged"):
            return PostgresDiverged(
                timeline=message.local_timeline,
                lsn=message.local_lsn,
                leader_timeline=message.upstream_timeline,
                switch_lsn=message.switch_lsn,
                lost_commits=message.lost_commits,
                lost_wal_bytes=message.lost_wal,
                kept_wal_directory=message.kept_wal_directory,
            )
        case postgres.PostgresRewound():
            return PostgresRewound()
        case postgres.PostgresCloned(method=method):
            return PostgresRebuilt(method=method)
        case postgres.OperationFailed(reason=Reason(code="UPGRADE_NEEDS_CLONE")):
            return None  # this is expected, and `postgres.rebuilt` follows
        case postgres.OperationFailed(command=command, reason=reason):
            return PostgresOperationFailed(
                operation=command, code=reason.code, reason=str(reason)
            )
        case postgres.SlotChanged(name=name, change=change) if change != "advanced":
            return SlotChanged(slot=name, change=change)
        case _:
            return None


def _fencing_event(message: Message) -> Event | None:
    match message:
        case fencing.GuardFenced(postmaster_pid=pid, late_by=late):
            return MemberFenced(pid=pid, late_seconds=late)
        case fencing.GuardFailed(error=error):
            return GuardFailed(error=error)
        case fencing.WatchdogActivated(timeout=timeout):
            return WatchdogActivated(timeout_seconds=timeout)
        case fencing.WatchdogFailed(error=error):
            return WatchdogFailed(error=error)
        case fencing.WatchdogNotUsable(timeout=timeout, loop_wait=loop_wait):
            return WatchdogFailed(
                error=f"a timeout of {timeout:.0f} s is too short for a loop_wait of "
                f"{loop_wait:.0f} s"
            )
        case _:
            return None
