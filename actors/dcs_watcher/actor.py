"""The DCS watcher, which maintains this member's DCS keys and reports cluster changes.

The member key reflects PostgreSQL and the settings. On the leader, the watcher also
maintains the keys that must never be missing: `history`, `config`, `initialize` and
`failsafe`. Every rule in `RULES` that applies fires, in order.

The member key is written in every `loop_wait` cycle, after PostgreSQL has been polled;
for an unchanged value, the bridge only refreshes the session. The key is written at
once when anything other than an LSN changes or a new journal head is reported.
"""

from regnal.actors.dcs_watcher.history_lines import History, merge_history
from regnal.actors.dcs_watcher.own_lag import measure_the_lag_again, track_lag
from regnal.actors.dcs_watcher.rules import KEY_MAINTENANCE_RULES, REPORTING_RULES
from regnal.actors.dcs_watcher.service_reports import (
    schedule_the_next_report,
    track_standbys,
)
from regnal.actors.dcs_watcher.state import HEARTBEAT, TOUCH_AFTER, DcsWatcher
from regnal.actors.rule_list import all_that_apply
from regnal.actors.shared import member_status_update
from regnal.actors.shared.member_status_update import MEMBER_STATUS_MESSAGES
from regnal.actors.shared.wall_time import format_hlc, format_iso_time
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import Instant, MemberName, Message, Timeline
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
)
from regnal.messages.daemon import JournalKept, ShutdownCompleted
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import replace
from regnal.messages.lease import LeaderAcquired, LeaderRenewed
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import PostgresObserved, PostgresPromoted
from regnal.messages.probes import FailsafeAnswered
from regnal.messages.service import ConfirmationChanged
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.timers import TimerFired
from regnal.messages.upgrade import UpgradeInstalled

RULES = (
    *REPORTING_RULES,
    *KEY_MAINTENANCE_RULES,
    measure_the_lag_again,
    schedule_the_next_report,
)


def handle(
    before: DcsWatcher, watcher: DcsWatcher, envelope: Envelope[Message]
) -> Step[DcsWatcher]:
    """Update the state from one message and fire every rule that applies."""
    updated = update(before, watcher, envelope)
    if isinstance(envelope.message, DemotePostgres):
        # The stop that follows updates the key anyway. A write now would only delay the
        # handover of the leader key.
        return Step(clear_transient_fields(updated))
    step = all_that_apply(RULES, updated, envelope.at)
    return Step(clear_transient_fields(step.state), step.emitted, step.rule, step.facts)


def clear_transient_fields(watcher: DcsWatcher) -> DcsWatcher:
    """Clear the state fields that apply only to the current message."""
    return replace(watcher, touch_due=False, away_since=None, clock=None)


def update(
    before: DcsWatcher, watcher: DcsWatcher, envelope: Envelope[Message]
) -> DcsWatcher:
    """Return the state updated for the message, before any rule is evaluated."""
    message = envelope.message
    updated = member_status_update.update(before, watcher, message, envelope.at)
    updated = replace(
        track_standbys(updated, message, envelope.at),
        clock=envelope.hlc,
        away_since=before.store_lost_at if watcher.store_lost_at is None else None,
    )
    match message:
        case ClusterObserved() if watcher.cluster is not None:
            return _apply_snapshot(before.cluster, updated, watcher.cluster)
        case ClusterRecalled(view=saved):
            return replace(updated, saved_history=saved.history or ())
        case ConfigurationApplied(dynamic=dynamic):
            # After startup, this is the local copy of the dynamic configuration.
            return replace(updated, config=watcher.config or dynamic)
        case StoreUnreachable(error=error):
            return replace(updated, store_error=error)
        case StoreAnswered():
            return replace(updated, touch_due=True, resting=())
        case TimerFired(name=name) if name == HEARTBEAT:
            return replace(updated, resting=(), lacks_config=_lacks_config(updated))
        case PostgresObserved():
            return replace(
                track_lag(updated, envelope.at),
                touch_due=_is_member_write_due(watcher, envelope.at),
            )
        case PostgresPromoted(timeline=timeline, history=lines):
            return _with_new_timeline(updated, timeline, lines, envelope.wall_us)
        case UpgradeInstalled(control=control, history=lines) if watcher.has_lease:
            return _with_new_timeline(
                updated, control.timeline, lines, envelope.wall_us
            )
        case KeyWritten(key="history") if not watcher.history_due:
            # The key was corrected. A later member key shows that the DCS is not outdated,
            # even if lines were removed.
            updated = replace(updated, hlc=format_hlc(envelope.hlc), touch_due=True)
            return _apply_write_result(updated, "history", written=True)
        case KeyWritten(key=key):
            return _apply_write_result(updated, key, written=True)
        case KeyRefused(key=key) | KeyUnconfirmed(key=key):
            return _apply_write_result(updated, key, written=False)
        case FailsafeAnswered(votes=votes) if all(vote.accepted for vote in votes):
            return replace(updated, leads_by_promise=True)
        case LeaderAcquired() | LeaderRenewed():
            return replace(updated, leads_by_promise=False)
        case JournalKept(head=head):
            # This is infrequent, so the key is written even on an idle member.
            hlc = format_hlc(envelope.hlc)
            return replace(updated, journal_head=head, hlc=hlc, touch_due=True)
        case ShutdownCompleted():
            return replace(updated, ended=True)
        case _:
            return updated


def _with_new_timeline(
    watcher: DcsWatcher, timeline: Timeline, lines: History, wall_us: int
) -> DcsWatcher:
    merged = merge_history(
        lines,
        watcher.history,
        timeline=timeline,
        leader=watcher.member,
        at=format_iso_time(wall_us),
    )
    # A new history is written at once, even if the key was just written.
    resting = tuple(key for key in watcher.resting if key != "history")
    return replace(watcher, history=merged, history_due=True, resting=resting)


def _lacks_config(watcher: DcsWatcher) -> bool:
    """Return True if this member is the leader and the `config` key is missing.

    This is checked once per cycle, which gives a bootstrap time to write the key.
    """
    view = watcher.cluster
    return (
        view is not None
        and view.config is None
        and watcher.has_lease
        and view.leader_name == watcher.member
    )


def _is_member_write_due(watcher: DcsWatcher, now: Instant) -> bool:
    """Return True if the member key is due for its periodic write."""
    settings = watcher.settings
    if settings is None or watcher.touched_at is None:
        return True
    return now - watcher.touched_at >= TOUCH_AFTER * settings.loop_wait


def _apply_snapshot(
    before: ClusterView | None, watcher: DcsWatcher, view: ClusterView
) -> DcsWatcher:
    failsafe = watcher.failsafe
    if before is None or before.failsafe != view.failsafe:
        failsafe = view.failsafe
    # A pending history write is obsolete once another member is the leader.
    has_other_leader = view.leader_name not in (None, watcher.member)
    history_due = watcher.history_due and (watcher.has_lease or not has_other_leader)
    keep_history = history_due or view.history is None or watcher.lacks_history
    keep_config = view.config is None or watcher.doubts_dcs
    resting = watcher.resting
    has_new_sync = before is not None and before.sync != view.sync
    has_new_config = (
        before is not None and before.config_revision != view.config_revision
    )
    if watcher.standing == "rolled_back" and has_new_sync:
        # Another member has written back an older record than this one has.
        resting = tuple(key for key in resting if key not in ("config", "sync"))
    return replace(
        watcher,
        resting=resting,
        config=watcher.config if keep_config else view.config,
        is_config_rewritten=(watcher.is_config_rewritten or has_new_config)
        and not has_new_sync,
        history=watcher.history if keep_history else view.history,
        history_due=history_due,
        failsafe=failsafe,
    )


def _apply_write_result(watcher: DcsWatcher, key: str, *, written: bool) -> DcsWatcher:
    if key not in watcher.asked:
        return watcher
    remaining = tuple(pending for pending in watcher.asked if pending != key)
    resting = (*watcher.resting, key)
    if not written:
        return replace(watcher, asked=remaining, resting=resting)
    if key == "config":  # A record that is being written back must now announce it.
        resting = tuple(one for one in resting if one != "sync")
    return replace(
        watcher,
        asked=remaining,
        resting=watcher.resting if key == "failsafe" else resting,
        is_config_rewritten=watcher.is_config_rewritten or key == "config",
        history_due=watcher.history_due
        and (key != "history" or watcher.history_asked != watcher.history),
        failsafe=watcher.failsafe_asked if key == "failsafe" else watcher.failsafe,
    )


def initial(member: MemberName) -> DcsWatcher:
    return DcsWatcher(member)


DCS_WATCHER = ActorDefinition(
    name="dcs_watcher",
    handles=(
        *MEMBER_STATUS_MESSAGES,
        ClusterObserved,
        ClusterRecalled,
        StoreUnreachable,
        StoreAnswered,
        KeyWritten,
        KeyRefused,
        KeyUnconfirmed,
        TimerFired,
        FailsafeAnswered,
        ConfirmationChanged,
        JournalKept,
        ShutdownCompleted,
    ),
    state=DcsWatcher,
    initial=initial,
    handle=handle,
)
