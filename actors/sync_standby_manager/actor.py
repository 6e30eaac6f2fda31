"""The synchronous standby manager, which ensures that acknowledged commits survive a
failover.

It chooses the standbys (`selection.py`) and moves the `sync` key and PostgreSQL's
synchronous_standby_names toward that choice. It makes one change at a time, waits for
its result, and keeps to an order that preserves the invariant in `plan.py`.

Before a promotion, the election actor claims the key, leaving no other member eligible
except the first standbys (`initial_standbys.py`). After the promotion, this actor
maintains the key.

The first rule in `RULES` that applies fires, followed by the first that applies in
`early_takeover.RULES`.
"""

from regnal.actors.rule_list import Rule, first_that_applies
from regnal.actors.shared.lease import LEASE_OWNERSHIP_MESSAGES
from regnal.actors.step import ActorDefinition, Step
from regnal.actors.sync_standby_manager import (
    early_takeover,
    initial_standbys,
    missed_heartbeats,
    reconnection,
)
from regnal.actors.sync_standby_manager.cross_site import announce_cross_site
from regnal.actors.sync_standby_manager.rules import (
    delete_the_key_when_the_mode_is_off,
    look_for_standbys,
    look_twice_at_the_value,
    poll_again_while_commits_wait,
    prepare_a_standby_for_promotion,
    read_the_key_again,
    restore_the_users_value,
    take_the_next_step,
    watch_a_standby_that_owes,
)
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.actors.sync_standby_manager.update import update
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreLatencyChanged,
    StoreWentBack,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import GuardStarted
from regnal.messages.frozen import replace
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostmasterExited,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
)
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.settings import ConfigurationApplied, ConfigurationRejected
from regnal.messages.synchronous import StandbyNamesFound
from regnal.messages.takeover import BeatsBegun, StandbysHeard, TakeoverDue
from regnal.messages.timers import TimerFired


def handle(
    before: SyncManager, manager: SyncManager, envelope: Envelope[Message]
) -> Step[SyncManager]:
    """Update the state from one message and evaluate the rules."""
    updated = update(before, manager, envelope.message, envelope.at)
    updated, timers = reconnection.update_wait(before, updated, envelope.at)
    step = _apply_takeover_rules(
        first_that_applies(RULES, updated, envelope.at), envelope.at
    )
    step = announce_cross_site(step)
    if timers:
        rule = step.rule or "wait_for_the_standbys_to_reconnect"
        step = replace(step, emitted=(*step.emitted, *timers), rule=rule)
    state = replace(
        step.state,
        look_due=False,
        read_due=False,
        is_found=False,
        is_observed=False,
    )
    if not updated.is_found:
        return replace(step, state=state)
    # Record an externally set value too, because the invariant is checked from its LSN
    # on.
    found = StandbyNamesFound(value=updated.value_text or "", lsn=updated.since_lsn)
    return replace(
        step,
        state=state,
        emitted=(found, *step.emitted),
        rule=step.rule or "find_the_standby_names",
    )


def _apply_takeover_rules(step: Step[SyncManager], now: Instant) -> Step[SyncManager]:
    """Return `step` combined with the first early takeover rule that applies after it."""
    more = first_that_applies(early_takeover.RULES, step.state, now)
    if more.rule is None:
        return step
    return Step(
        more.state,
        emitted=(*step.emitted, *more.emitted),
        rule=f"{step.rule}+{more.rule}" if step.rule else more.rule,
        facts={**step.facts, **more.facts},
    )


RULES: tuple[Rule[SyncManager], ...] = (
    early_takeover.forbid_the_takeover,
    read_the_key_again,
    look_twice_at_the_value,
    take_the_next_step,
    missed_heartbeats.write_wal_for_the_standbys_to_confirm,
    delete_the_key_when_the_mode_is_off,
    restore_the_users_value,
    initial_standbys.ask_whether_commits_will_wait,
    prepare_a_standby_for_promotion,
    look_for_standbys,
    poll_again_while_commits_wait,
    watch_a_standby_that_owes,
)


def initial(member: MemberName) -> SyncManager:
    return SyncManager(member=member)


SYNC_STANDBY_MANAGER = ActorDefinition(
    name="sync_standby_manager",
    handles=(
        ConfigurationApplied,
        ConfigurationRejected,
        ClusterObserved,
        StoreAnswered,
        StoreLatencyChanged,
        StoreWentBack,
        KeyWritten,
        KeyRefused,
        KeyUnconfirmed,
        *LEASE_OWNERSHIP_MESSAGES,
        PhaseChanged,
        PostgresObserved,
        PostgresPromoted,
        PostmasterExited,
        SynchronousStandbysSet,
        SynchronousStandbysRefused,
        ServiceChanged,
        ConfirmationChanged,
        GuardStarted,
        BeatsBegun,
        StandbysHeard,
        TakeoverDue,
        ShutdownRequested,
        TimerFired,
    ),
    state=SyncManager,
    initial=initial,
    handle=handle,
)
