"""Update the synchronous standby manager's state. This module makes no decisions."""

from regnal.actors.shared.lease import LEASE_CHANGE_MESSAGES, LEASE_OWNERSHIP_MESSAGES
from regnal.actors.sync_standby_manager.cross_site import (
    expects_remote_standby,
    wants_remote_standby,
)
from regnal.actors.sync_standby_manager.impostors import update_impostors
from regnal.actors.sync_standby_manager.plan import Voters
from regnal.actors.sync_standby_manager.situation import foreign_senders
from regnal.actors.sync_standby_manager.stalled_standbys import (
    REMOVED_AFTER,
    CommitWait,
    StalledStandby,
    find_stalls,
    give_up_blockers,
    with_recorded_stall,
)
from regnal.actors.sync_standby_manager.state import (
    UNKNOWN_REVISION,
    SyncManager,
    voters_of,
)
from regnal.actors.sync_standby_manager.takeover_state import (
    MissedHeartbeats,
    PromotionPreparation,
    TakeoverPermission,
)
from regnal.actors.sync_standby_manager.upgrade_wait import (
    remember_upgrade,
    update_upgrade_wait,
)
from regnal.messages.base import LSN, Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreLatencyChanged,
    StoreWentBack,
    SyncState,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_commands import sync_request_id
from regnal.messages.fencing import GuardStarted
from regnal.messages.frozen import replace
from regnal.messages.lease import LeaderAcquired
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostgresStatus,
    PostmasterExited,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.settings import ConfigurationApplied, ConfigurationRejected
from regnal.messages.synchronous_standby_names import (
    BLOCK_COMMITS,
    NO_STANDBYS,
    StandbyNames,
    parse_standby_names,
)
from regnal.messages.takeover import BeatsBegun, StandbysHeard, TakeoverDue
from regnal.messages.timers import TimerFired

HEARTBEAT = "heartbeat"
POLL_TIMER = "sync_standby_manager:look"
"""Name of the timer for polling whether a standby has caught up."""

UNHEARD_POLL_TIMER = "sync_standby_manager:unheard"
"""Name of the timer for polling the standbys after missed heartbeats."""

HEARD_ORDER = ("few", "enough", "all")

RECHECK_DELAY: Seconds = 0.4
"""Delay before checking again whether commits wait. It is shorter than the poll
interval.
"""

FAST_RECHECK_DELAY: Seconds = 0.05
"""The shorter delay used by a new leader that has no eligible successor yet."""

FAST_POLL_DURATION: Seconds = 15.0
"""Duration of fast polling for a standby after it starts or this member is promoted.

Afterward, it is found by the poll in each `loop_wait` cycle.
"""


FOLLOWER_TIMEOUT: Seconds = 1.0
"""Time after a promotion for which commits wait for an expected standby to stream."""

REMOTE_FOLLOWER_TIMEOUT: Seconds = 3.0
"""The same for a standby at another site, which may be the restarting former leader."""

UNSTEADY_DURATION: Seconds = 10.0
"""Time after a wait of commits for which no voter counts as reliable."""

RECONNECT_WINDOW: Seconds = 30.0
"""Time within which a terminated connection that used a standby's name would reconnect."""


def update(
    before: SyncManager, manager: SyncManager, message: Message, now: Instant
) -> SyncManager:
    """Return the state updated for the message, before any rule is evaluated."""
    if before.postmaster.is_stale_exit(message):
        return manager
    if isinstance(message, LEASE_OWNERSHIP_MESSAGES):
        if isinstance(message, LEASE_CHANGE_MESSAGES):
            manager = _reset_first_standbys(manager, message)
        catching_up = manager.is_catching_up and manager.has_lease
        return replace(manager, is_catching_up=catching_up)
    match message:
        case ConfigurationApplied():
            return replace(manager, is_catching_up=False)
        case ConfigurationRejected(source="dynamic"):
            return replace(manager, was_config_rejected=True)
        case StoreWentBack() if manager.cluster is not None:
            return replace(manager, store_went_back=True)
        case ClusterObserved(view=view) if (
            view is manager.cluster
        ):  # otherwise it is outdated
            updated = _note_takeover_permission(
                _apply_snapshot(before.cluster, remember_upgrade(manager, view), now)
            )
            updated = update_impostors(updated, now)
            if (wait := updated.commit_wait) is not None:
                updated = replace(
                    updated, commit_wait=replace(wait, store_answers=True)
                )
            if updated.takeover.asked_at is None:
                return updated
            return replace(
                updated, takeover=replace(updated.takeover, store_answers=True)
            )
        case GuardStarted(taken_over=True) if manager.takeover.may_beat is None:
            takeover = replace(manager.takeover, is_guard_reused=True)
            return replace(manager, takeover=takeover)
        case BeatsBegun(binding=binding):
            command = manager.takeover.order
            is_bound = binding and command is not None and command.binding
            return replace(
                manager, takeover=replace(manager.takeover, is_bound=is_bound)
            )
        case StandbysHeard():
            takeover = _apply_acknowledgments(manager.takeover, message, now)
            return replace(manager, takeover=takeover)
        case TimerFired(name=name) if name == UNHEARD_POLL_TIMER:
            missed = manager.takeover.missed
            missed = missed and replace(missed, is_poll_due=True)
            return replace(manager, takeover=replace(manager.takeover, missed=missed))
        case TimerFired(name=name):
            if name == HEARTBEAT:
                return replace(manager, resting=False, looking_twice=False)
            expected = (
                manager.is_catching_up
                or manager.is_watching
                or manager.awaits_upgraded_standby
                or now < max(manager.look_until, manager.watch_until)
            )
            return replace(manager, look_due=name == POLL_TIMER and expected)
        case ServiceChanged() | ConfirmationChanged():
            return _apply_record(manager, message, now)
        case TakeoverDue() if wants_remote_standby(manager):
            return replace(manager, site_takeover=message)
        case ShutdownRequested():
            return replace(manager, is_shutting_down=True)
        case StoreAnswered():
            return replace(manager, resting=False)
        case StoreLatencyChanged(seconds=seconds):
            return replace(manager, store_latency=seconds)
        case KeyWritten() | KeyRefused() | KeyUnconfirmed():
            return _apply_write_result(manager, message, now)
        case _:
            return _update_from_postgres(before, manager, message, now)


def _apply_record(
    manager: SyncManager, change: ServiceChanged | ConfirmationChanged, now: Instant
) -> SyncManager:
    """Note what the record of the service reports, and poll at once if that may need a change."""
    match change:
        case ServiceChanged(obstacle="standbys", standbys=names) if names:
            updated = replace(manager, commit_wait=manager.commit_wait or CommitWait())
        case ServiceChanged():
            updated = replace(manager, commit_wait=None)
        case ConfirmationChanged(standby=name, flushed=int(flushed)):
            since = now - change.first_seen_ago
            stall = StalledStandby(name, flushed, since, 0.0, is_recorded=True)
            updated = replace(
                manager, silences=with_recorded_stall(manager.silences, stall)
            )
        case ConfirmationChanged(standby=name, state="confirming") if (
            name not in manager.synchronous
        ):
            # It may have been given up, and is to be added again as soon as it has caught up.
            return replace(manager, look_until=now + FAST_POLL_DURATION, look_due=True)
        case _:
            return manager
    return replace(updated, look_due=updated.is_watching)


def _apply_acknowledgments(
    takeover: TakeoverPermission, report: StandbysHeard, now: Instant
) -> TakeoverPermission:
    heard, missed = report.heard, takeover.missed
    if heard == "all":
        missed = None
    elif HEARD_ORDER.index(heard) < HEARD_ORDER.index(takeover.heard):
        missed = MissedHeartbeats(noticed_at=now)
    updated = replace(takeover, heard=heard, missed=missed, is_late=report.is_late)
    if heard == "few" or report.is_late:
        return updated
    return replace(updated, asked_at=None, store_answers=False)


def _reset_first_standbys(manager: SyncManager, message: Message) -> SyncManager:
    """Reset the first standbys, which are chosen per lease. Those already in the key
    still count.
    """
    settings = manager.settings
    is_used = settings is not None and settings.takeover_after is not None
    is_due = (
        is_used and isinstance(message, LeaderAcquired) and manager.phase != "primary"
    )
    return replace(
        manager,
        promotion=PromotionPreparation() if is_due else None,
        takeover=replace(manager.takeover, first=()),
    )


def _apply_snapshot(
    before: ClusterView | None, manager: SyncManager, now: Instant
) -> SyncManager:
    updated, view = manager, manager.cluster
    assert view is not None
    if manager.store_went_back:
        stale_key = None if view.sync == manager.key else view.sync
        updated = replace(updated, store_went_back=False, key_of_the_past=stale_key)
    if view.sync is not None and view.sync.leader not in (None, manager.member):
        updated = replace(updated, former_key=view.sync)
    if _has_new_running_member(before, view):
        updated = replace(updated, look_until=now + FAST_POLL_DURATION, look_due=True)
    if _is_same_key(manager.key, view.sync):
        return replace(updated, key=view.sync, key_is_seen=True)
    adopted = replace(
        updated,
        key=view.sync,
        key_is_stale=False,
        resting=manager.resting and not manager.key_is_stale,
    )
    if not manager.has_lease or (manager.key_is_seen and not manager.key_is_doubted):
        # Snapshots arrive in order, so this one is newer than the known key.
        return replace(adopted, key_is_seen=True, key_is_doubted=False, unsettled=())
    timeout = manager.settings.retry_timeout if manager.settings else 0
    if not manager.key_is_doubted and now < manager.key_written_at + timeout:
        # The snapshot predates this member's write. If it is newer instead, the DCS
        # rejects the next write.
        return updated
    # Either the key was overwritten before this member saw its own write, or the
    # snapshot is very old. Both values count as possible until the DCS accepts another
    # write.
    return replace(
        adopted,
        key_is_doubted=True,
        unsettled=_add_unsettled(
            manager.unsettled, voters_of(manager.key, manager.member)
        ),
    )


def _note_takeover_permission(manager: SyncManager) -> SyncManager:
    """Note that `sync` permits an early takeover, which an earlier daemon run may have
    written.
    """
    key, takeover = manager.key, manager.takeover
    if key is None or key.takeover_state is None or key.leader != manager.member:
        return manager
    if manager.phase == "standby" and not manager.is_being_promoted:
        return manager  # a standby claims the key before it accepts writes
    return replace(
        manager, takeover=replace(takeover, may_be_taken=True, may_beat=True)
    )


def _has_new_running_member(before: ClusterView | None, view: ClusterView) -> bool:
    """Return True if a member is running that was not in the previous snapshot."""
    running = [m.name for m in before.members if m.is_running] if before else []
    return any(m.is_running and m.name not in running for m in view.members)


def _add_unsettled(
    unsettled: tuple[Voters | None, ...], voters: Voters | None
) -> tuple[Voters | None, ...]:
    return unsettled if voters in unsettled else (*unsettled, voters)


def _is_same_key(own: SyncState | None, seen: SyncState | None) -> bool:
    if own is None or seen is None:
        other = own or seen
        # Some DCS types keep an empty value where others remove the key.
        return other is None or not (other.leader or other.standbys or other.term)
    if own.revision == UNKNOWN_REVISION:
        return own == seen.model_copy(update={"revision": UNKNOWN_REVISION})
    return own.revision == seen.revision


def _apply_write_result(
    manager: SyncManager,
    message: KeyWritten | KeyRefused | KeyUnconfirmed,
    now: Instant,
) -> SyncManager:
    # Outcomes in the journals of earlier releases have no request ID.
    is_own = message.request in (None, manager.request)
    if not is_own or (manager.writing is None and not manager.deleting):
        return manager  # this was the election actor's claim before a promotion
    updated = replace(manager, writing=None, deleting=False, request=None)
    match message:
        case KeyWritten(key="sync", revision=revision):
            key = manager.writing
            if key is not None:
                number = UNKNOWN_REVISION if revision is None else revision
                key = key.model_copy(update={"revision": number})
            may_be_taken = key is not None and key.takeover_after is not None
            return replace(
                updated,
                takeover=replace(manager.takeover, may_be_taken=may_be_taken, first=()),
                key=key,
                key_of_the_past=None,
                key_is_seen=_is_same_key(key, manager.key),
                key_written_at=now,
                key_is_stale=False,
                key_is_doubted=False,
                unsettled=(),
                restore_due=manager.restore_due or key is None or key.leader is None,
            )
        case KeyRefused(key="sync") if _has_newer_key(manager):
            return updated
        case KeyRefused(key="sync"):
            return replace(updated, key_is_stale=True, read_due=True, resting=True)
        case KeyUnconfirmed(key="sync"):
            attempted = voters_of(manager.writing, manager.member)
            return replace(
                updated,
                unsettled=_add_unsettled(manager.unsettled, attempted),
                resting=True,
            )
        case _:
            return manager


def _has_newer_key(manager: SyncManager) -> bool:
    """Return True if a snapshot has replaced the key that the pending write expected.

    Reading the key again after that write was rejected would show nothing new.
    """
    if manager.writing is None or manager.key is None or manager.request is None:
        return False
    return manager.request != sync_request_id(manager.key.revision)


def _update_from_postgres(
    before: SyncManager, manager: SyncManager, message: Message, now: Instant
) -> SyncManager:
    match message:
        case PostgresObserved(status=status):
            found = _update_stalls(manager, status, now)
            lag = manager.takeover.lag.after(status, now)
            updated = replace(
                manager,
                silences=found,
                takeover=replace(manager.takeover, lag=lag),
                is_observed=True,
                followers_until=_clear_if_reached(manager.followers_until, now),
                remote_until=_clear_if_reached(manager.remote_until, now),
                unsteady_until=_find_unsteady_until(manager, now),
            )
            updated = _apply_status(updated, status)
            updated = update_impostors(updated, now)
            return update_upgrade_wait(_account_for_foreign_senders(updated, now), now)
        case PhaseChanged(phase=phase):
            becomes_primary = phase == "primary" and before.phase != "primary"
            updated = replace(manager, is_catching_up=False, look_due=becomes_primary)
            if phase == "primary":
                updated = replace(updated, promotion=None)
            return (
                _reset_parameter_state(updated)
                if phase in ("stopped", "absent")
                else updated
            )
        case PostmasterExited():
            return _reset_parameter_state(manager)
        case PostgresPromoted(lsn=lsn) if manager.postgres is not None:
            return _apply_promotion(manager, lsn, now)
        case SynchronousStandbysSet():
            return _apply_new_value(manager, message, now)
        case SynchronousStandbysRefused(value=value) if manager.setting is not None:
            doubtful = parse_standby_names(value)
            updated = replace(manager, setting=None, resting=True, is_refused=True)
            if doubtful is None or doubtful in manager.doubtful:
                return updated
            return replace(updated, doubtful=(*manager.doubtful, doubtful))
        case _:
            return manager


def _clear_if_reached(deadline: Instant, now: Instant) -> Instant:
    return 0.0 if now >= deadline else deadline


def _find_unsteady_until(manager: SyncManager, now: Instant) -> Instant | None:
    if manager.commit_wait is not None:
        return now + UNSTEADY_DURATION
    until = manager.unsteady_until
    return until if until is not None and now < until else None


def _apply_promotion(manager: SyncManager, lsn: LSN, now: Instant) -> SyncManager:
    """Update the state after a promotion.

    The current synchronous_standby_names counts from the promotion's LSN, because a
    standby has no write LSN of its own. The key was just claimed, so only the first
    standbys can take over.
    """
    promotion = manager.promotion
    is_certain = promotion is not None and promotion.lsn is not None
    names_any = manager.value is not None and bool(manager.value.names)
    may_be_taken = manager.first_standbys is not None
    return replace(
        manager,
        since_lsn=lsn,
        doubtful=(NO_STANDBYS,) if names_any and not is_certain else manager.doubtful,
        ask_again_at=now,
        followers_until=now + FOLLOWER_TIMEOUT,
        remote_until=now + REMOTE_FOLLOWER_TIMEOUT
        if expects_remote_standby(manager)
        else 0.0,
        key_written_at=now,
        takeover=replace(manager.takeover, may_be_taken=may_be_taken),
        # The former leader's standbys are about to connect.
        look_until=now + FAST_POLL_DURATION,
    )


def _apply_new_value(
    manager: SyncManager, outcome: SynchronousStandbysSet, now: Instant
) -> SyncManager:
    """Record that sessions and WAL senders use the new synchronous_standby_names.

    Commits may not obey it yet. Until one has been seen waiting, any commit may be
    acknowledged without a standby.
    """
    commits_do_not_wait = outcome.commits_wait is False
    promotion = manager.promotion
    if promotion is not None:
        is_certain = outcome.commits_wait and outcome.value == promotion.asked
        promotion = replace(promotion, lsn=outcome.lsn if is_certain else None)
    return replace(
        manager,
        promotion=promotion,
        setting=None,
        is_refused=False,
        value=parse_standby_names(outcome.value),
        value_text=outcome.value,
        since_lsn=outcome.lsn,
        doubtful=(NO_STANDBYS,) if commits_do_not_wait else (),
        ask_again_at=now
        + (FAST_RECHECK_DELAY if manager.has_no_successor_yet(now) else RECHECK_DELAY),
        looking_twice=False,
        look_due=True,
    )


def _other_possible_values(
    manager: SyncManager, value: StandbyNames | None, status: PostgresStatus
) -> tuple[StandbyNames, ...]:
    """Return the values that the primary may be using instead of an externally set one.

    It is not known that commits wait under that value, unless the key already lists
    standbys.
    """
    doubtful = () if value in manager.doubtful else manager.doubtful
    voters = manager.voters
    names_standbys = value is not None and bool(value.names)
    if status.in_recovery or not names_standbys or (voters and voters.names):
        return doubtful
    return doubtful if NO_STANDBYS in doubtful else (*doubtful, NO_STANDBYS)


def _reset_parameter_state(manager: SyncManager) -> SyncManager:
    """Discard the parameter's state after PostgreSQL has exited. It is reread after the
    start.
    """
    return replace(
        manager,
        promotion=None,
        value=None,
        value_text=None,
        since_lsn=None,
        setting=None,
        is_refused=False,
        doubtful=(),
        looking_twice=False,
        is_catching_up=False,
    )


def _update_stalls(
    manager: SyncManager, status: PostgresStatus, now: Instant
) -> tuple[StalledStandby, ...]:
    settings = manager.settings
    if settings is None or status.in_recovery is not False:
        return ()
    # Cap each interval, so that a long gap between polls cannot disqualify a standby.
    stalls = find_stalls(
        manager.silences,
        status,
        now,
        settings.retry_timeout / 2,
        settings.synchronous_commit,
    )
    # A leader that can send but not receive must not empty `sync`, because it is about to stop
    # and no member could replace it. Both early removals therefore need a response of the DCS.
    if manager.commit_wait and manager.commit_wait.store_answers:
        limit = settings.takeover_after or REMOVED_AFTER
        stalls = give_up_blockers(stalls, manager.synchronous, limit)
    if manager.recently_missed_heartbeats(now) is None:
        return stalls
    # Here, the revocation of the permission is that response.
    may_remove = manager.takeover.heard == "few" and not manager.takeover.may_be_taken
    return tuple(one.with_missed_heartbeats(may_remove=may_remove) for one in stalls)


def _account_for_foreign_senders(manager: SyncManager, now: Instant) -> SyncManager:
    """Advance `since_lsn` while another connection uses a synchronous standby's name.

    Commits up to the current LSN may have been confirmed by that connection and by no
    standby.
    """
    status = manager.postgres
    if status is None or manager.synchronous.isdisjoint(foreign_senders(manager)):
        return manager
    since = manager.since_lsn
    if since is not None and status.write_lsn is not None:
        since = max(since, status.write_lsn)
    return replace(manager, since_lsn=since, watch_until=now + RECONNECT_WINDOW)


def _apply_status(manager: SyncManager, status: PostgresStatus) -> SyncManager:
    text = status.synchronous_standby_names
    if not status.is_accepting or text is None or manager.setting is not None:
        return manager
    if text == manager.value_text:
        # A standby has no such LSN, and another program may have promoted it since.
        since = status.write_lsn if manager.since_lsn is None else manager.since_lsn
        return replace(manager, looking_twice=False, since_lsn=since)
    value = parse_standby_names(text)
    if (
        manager.value_text is not None
        and not manager.looking_twice
        and value not in manager.doubtful
    ):
        # The monitor has one connection, so at most one observation can predate the
        # last change. The next observation is therefore conclusive.
        return replace(manager, looking_twice=True, look_due=True)
    return replace(
        manager,
        value=value,
        value_text=text,
        since_lsn=status.write_lsn,
        doubtful=_other_possible_values(manager, value, status),
        promotion=manager.promotion and replace(manager.promotion, lsn=None),
        looking_twice=False,
        is_found=True,
        is_refused=False,
        # The placeholder is never the user's value. It may have been set at the start.
        restore_due=manager.restore_due or value == BLOCK_COMMITS,
    )
