"""Update the facts (`actors/facts.py`) from the member's messages."""

from regnal.actors.facts import Facts, ServerRole
from regnal.actors.foreign.provisional_lease import (
    update_provisional,
)
from regnal.actors.shared.claim import update_claim
from regnal.actors.shared.last_dcs_state import remember
from regnal.actors.shared.lease import LEASE_MESSAGES, update_lease
from regnal.actors.shared.postmaster import update_postmaster
from regnal.actors.shared.replay_progress import update_replay
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyWritten,
    StoreAnswered,
    StorePosition,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.fencing import DisableWatchdog, WatchdogActivated, WatchdogFailed
from regnal.messages.frozen import replace
from regnal.messages.lease import AcquireLeader, LeaseLapsed, TakeOverLeader
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import (
    DivergenceChecked,
    PostgresCloned,
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
)
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.upgrade import UpgradeInstalled

FACT_MESSAGES: tuple[type[Message], ...] = (
    ConfigurationApplied,
    ClusterObserved,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
    ClusterRecalled,
    KeyWritten,
    WriteSync,
    TakeOverLeader,
    LeaseLapsed,
    PostgresCloned,
    DivergenceChecked,
    AcquireLeader,
    *LEASE_MESSAGES,
    PostgresObserved,
    PostgresStarted,
    PostgresPromoted,
    PostmasterExited,
    UpgradeInstalled,
    PhaseChanged,
    WatchdogActivated,
    WatchdogFailed,
    DisableWatchdog,
)
"""The message types from which `update_facts` updates the facts."""


def update_facts(facts: Facts, message: Message, now: Instant) -> Facts:
    """Return the facts after `message`; the same object if the message does not affect
    them.

    No fact may be derived from a field that an actor maintains itself, because replay
    passes an actor's state in place of the facts.
    """
    if type(message) not in FACT_MESSAGES:
        return facts
    if isinstance(message, ClusterObserved) and _is_stale(
        message.view.position, facts.store_position
    ):
        return facts
    return _update_observed(_update_leadership(facts, message, now), message, now)


def update_facts_from_journal(facts: Facts, message: Message, now: Instant) -> Facts:
    """Update the facts like `update_facts`, for code that reads a journal.

    A journal can lack records, including the one that reports a DCS rollback. No
    snapshot is therefore discarded as out of date; otherwise all snapshots after the
    rollback would be.
    """
    updated = update_facts(facts, message, now)
    return (
        updated
        if updated.store_position is None
        else replace(updated, store_position=None)
    )


def server_role(status: PostgresStatus) -> ServerRole | None:
    """Return the server role that `status` shows, or None if it cannot be determined."""
    if status.process == "absent":
        return "absent"
    if status.in_recovery is None:
        return None
    return "standby" if status.in_recovery else "primary"


def as_promoted(status: PostgresStatus, promoted: PostgresPromoted) -> PostgresStatus:
    """Return `status` updated for a promotion, for use until the next observation."""
    return status.model_copy(
        update={
            "in_recovery": False,
            "write_lsn": promoted.lsn,
            "timeline": promoted.timeline,
            "receiver": None,
        }
    )


def as_upgraded(installed: UpgradeInstalled) -> PostgresStatus:
    """Return the status of just upgraded data, for use until the next observation."""
    return PostgresStatus(
        process="absent",
        data_directory="valid",
        system_identifier=installed.control.system_identifier,
        timeline=installed.control.timeline,
        control=installed.control,
        end_is_unknown=True,
    )


def _update_leadership(facts: Facts, message: Message, now: Instant) -> Facts:
    is_synchronous = facts.may_be_synchronous
    memory = remember(
        facts.dcs_memory,
        message,
        now,
        member=facts.member,
        is_synchronous=is_synchronous,
        term=facts.term,
    )
    claim = update_claim(facts.claim, message)
    provisional = update_provisional(facts, message)
    if (
        memory is facts.dcs_memory
        and claim is facts.claim
        and provisional is facts.provisional
    ):
        return facts
    return replace(facts, dcs_memory=memory, claim=claim, provisional=provisional)


def _update_observed(facts: Facts, message: Message, now: Instant) -> Facts:
    match message:
        case ClusterObserved(view=view):
            return _update_cluster(facts, view)
        case StoreAnswered():
            return replace(facts, store_lost_at=None)
        case StoreUnreachable() if facts.store_lost_at is None:
            return replace(facts, store_lost_at=now)
        case StoreWentBack():
            return replace(facts, store_position=None)
        case ConfigurationApplied(settings=settings, is_confirmed=confirmed):
            return replace(facts, settings=settings, are_settings_confirmed=confirmed)
        case PhaseChanged(phase=phase, intent=intent):
            runs = _ROLE_BY_PHASE.get(phase, facts.runs)
            return replace(facts, phase=phase, intent_kind=intent, runs=runs)
        case WatchdogActivated(timeout=timeout):
            return replace(facts, watchdog_timeout=timeout)
        case WatchdogFailed() | DisableWatchdog():
            return replace(facts, watchdog_timeout=None)
        case _ if isinstance(message, LEASE_MESSAGES):
            lease = update_lease(facts.lease, message, facts.settings)
            return replace(facts, lease=lease)
        case PostgresPromoted():
            return _update_postgres(replace(facts, last_promotion_at=now), message)
        case PostgresObserved(status=status):
            replay = update_replay(facts.replay, status, now)
            return _update_postgres(replace(facts, replay=replay), message)
        case PostgresStarted() | PostmasterExited() | UpgradeInstalled():
            return _update_postgres(facts, message)
        case _:
            return facts


def _update_cluster(facts: Facts, view: ClusterView) -> Facts:
    return replace(
        facts,
        cluster=view,
        store_position=view.position,
        store_lost_at=None,
        last_leader=view.leader_name or facts.last_leader,
    )


def _is_stale(position: StorePosition | None, latest: StorePosition | None) -> bool:
    """Return True if the snapshot at `position` is older than the one already seen at
    `latest`.

    The DCS bridge never emits such a snapshot. The check is repeated here because one
    would break the safe order of changes in `sync_standby_manager/plan.py`.
    """
    if position is None or latest is None or position == latest:
        return False
    return not position.is_from_another_dcs(latest) and position.is_behind(latest)


def _update_postgres(facts: Facts, message: Message) -> Facts:
    if facts.postmaster.is_stale_exit(message):
        return facts
    updated = replace(facts, postmaster=update_postmaster(facts.postmaster, message))
    match message:
        case PostgresObserved(status=status):
            return replace(
                updated, postgres=status, runs=server_role(status) or facts.runs
            )
        case PostmasterExited():
            return replace(updated, runs="absent")
        case UpgradeInstalled():
            return replace(updated, postgres=as_upgraded(message))
        case PostgresPromoted() if facts.postgres is not None:
            # The standbys' earlier positions do not apply to the new timeline.
            without_senders = facts.postgres.model_copy(update={"senders": ()})
            return replace(updated, postgres=as_promoted(without_senders, message))
        case _:
            return updated


_ROLE_BY_PHASE: dict[Phase, ServerRole] = {
    "primary": "primary",
    "standby": "standby",
    "stopped": "absent",
    "absent": "absent",
}
