"""The election actor, which decides this member's role and what to do about it.

Theory of operation
-------------------

Only the member that holds the leader lease in the DCS, and has claimed a term under it
(`term.py`), may run a primary. This actor
acquires, renews and releases the lease, and tells the PostgreSQL supervisor which role
the server should have. It performs no I/O. `handle` processes every message in three
stages:

1. Update the state (`state.py`) from the message, without deciding (`update.py`).
2. Evaluate the common rules (`common_rules.py`) and then the table of the member's
   situation (`situations.py`), and fire the first rule that applies. The journal, the log
   and `regnal explain` identify the decision by that rule's name.
3. Run the periodic tasks: poll PostgreSQL, renew the lease, set timers (`lease_renewal.py`).

A rule is a pure function of the state and the time; it never sees the message. A
procedure with several steps is therefore a series of rules. Each one emits a command
and notes in the state that the command is pending. The result arrives as a message and
lets the next rule apply. A failover in synchronous mode, for example, fires:

    probe_the_members_on_suspicion      ask the other members for their LSNs
    acquire_as_the_best_candidate       the leader key is gone; request the lease
    want_fencing_before_the_promotion   arm the guard and the watchdog
    claim_the_sync_key                  begin a term; make the other standbys ineligible
    promote_with_the_lease              promote PostgreSQL
    keep_leading                        nothing is left to do

Because the rules are evaluated again for each message, an earlier rule can interrupt a
procedure at any step, for example when the lease is lost.

The order is part of the logic
------------------------------

A rule may assume that no earlier rule applies, and often does not repeat those checks.
A rule that fires without emitting anything, as many `wait_...` rules do, exists to
block the rules after it. Moving a rule can therefore cause split-brain or data loss
even though every rule still passes its own tests.
`tests/actors/election/test_rule_order.py` lists the pairs whose order matters for
safety, with the reasons. `regnal rules` prints the tables, with the first paragraph of
each rule's docstring and the messages that it can emit (`emissions.py`).

Journals store rule names, so the names cannot change. In them, "store" means the DCS,
"race" an election, and `take_writes` accepting writes. The invariants that the rules
cite by number are listed in docs/architecture.md.
"""

from collections.abc import Iterable, Mapping
from itertools import chain

from regnal.actors.election import (
    detachment,
    leader_shutdown,
    pause,
    pitr,
    promotion,
    race,
    replica,
    startup,
    switchover,
    upgrade,
)
from regnal.actors.election.common_rules import (
    COMMON,
    COMMON_WITHOUT_SHUTDOWN,
    RULES_BEFORE_INITIAL_STATE,
)
from regnal.actors.election.lease_renewal import run_periodic_tasks
from regnal.actors.election.rule_table import ElectionRule, Table, merge
from regnal.actors.election.situations import SHUTTING_DOWN, SITUATIONS, situation
from regnal.actors.election.state import Election, Informed, is_informed
from regnal.actors.election.update import update
from regnal.actors.foreign.update import after_unknown_result
from regnal.actors.rule_list import (
    first_that_applies,
    log_texts_of,
    names_of,
)
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.availability import LoginChecked, ServerKilled, ServiceObserved
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    DisableWatchdog,
    FencingJudged,
    WatchdogActivated,
    WatchdogFailed,
)
from regnal.messages.frozen import replace
from regnal.messages.incidents import (
    CrashCounted,
    FailoverHeld,
    FailoverReleased,
    LeadershipAllowed,
    LeadershipBarred,
)
from regnal.messages.lease import (
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    LeaderRenewed,
    LeaseCommand,
    LeaseRefused,
    LeaseUnconfirmed,
)
from regnal.messages.operations import (
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    PhaseChanged,
)
from regnal.messages.postgres import (
    DatabaseInitialised,
    PostgresObserved,
    PostgresPromoted,
    PostgresStopped,
    PostmasterExited,
    ReplicationEnded,
    ShutdownCheckpointed,
)
from regnal.messages.probes import FailsafeAnswered, PeersProbed
from regnal.messages.requests import (
    FailsafePosted,
    ReinitializeWanted,
    RestartWanted,
)
from regnal.messages.service import ServiceChanged
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.takeover import (
    FirstStandbysChosen,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    PromiseFound,
    ReceiveAgain,
    ReceivingGoesOn,
    SendBeats,
    StandbysHeard,
    StopReceiving,
    TakeoverDue,
)
from regnal.messages.timers import TimerFired
from regnal.messages.upgrade import UpgradeStaged, UpgradeTaskEnded

RULES = (*COMMON.rules, *merge(SITUATIONS))
"""All election rules, in order of precedence."""

AWAITING_INITIAL_STATE = "wait_to_be_informed"
"""Decision name recorded if no rule applies because the initial state is not yet known."""

LOG_TEXTS: Mapping[str, str] = {
    **log_texts_of(RULES),
    AWAITING_INITIAL_STATE: "waiting for the configuration, the DCS and PostgreSQL",
}
"""The log text of each decision, keyed by rule name."""

IDLE = names_of(
    replica.keep_leading,
    replica.ignore_a_replaced_leader,
    replica.keep_following,
    pause.report_a_replaced_primary_in_pause,
    pause.keep_hands_off_in_pause,
    pitr.leave_the_data_to_a_restore,
    pitr.wait_after_a_restore_of_another_system,
    upgrade.keep_obsolete_data_stopped,
    upgrade.wait_for_the_new_version_to_stop,
)
"""Names of the rules that decide that no action is needed."""

ROUTINE = IDLE | names_of(replica.look_whether_we_stream)
"""Names of the idle rules and of the rule that only polls the standby."""

UNEVENTFUL = ROUTINE | {
    AWAITING_INITIAL_STATE,
    *names_of(
        replica.wait_for_the_supervisor,
        race.wait_for_the_answers,
        detachment.wait_for_the_voters_to_detach,
        promotion.wait_for_the_last_record,
        promotion.wait_for_the_first_standbys,
        switchover.wait_until_a_candidate_streams,
        leader_shutdown.wait_for_the_successor_before_exiting,
        startup.wait_for_the_promotion_of_the_successor,
        upgrade.wait_for_the_outcome_of_the_upgrade,
    ),
}
"""Names of the rules that only idle or wait. Incident reports omit them."""


def handle(
    before: Election, current: Election, envelope: Envelope[Message]
) -> Step[Election]:
    """Update the state, fire the first rule that applies, then run the periodic tasks."""
    now = envelope.at
    updated = _expire_lease_request(update(before, current, envelope), now)
    updated, refusals = replica.without_stale_reinitialize(updated, now)
    if updated.requests.schedule_at is not None and now >= updated.requests.schedule_at:
        updated = replace(
            updated, requests=replace(updated.requests, schedule_is_due=True)
        )
    if updated.race.poll_at is not None and now >= updated.race.poll_at:
        updated = replace(updated, race=replace(updated.race, poll_at=None))
    must_lead_by = _lease_deadline(updated, now)
    if must_lead_by != updated.lease.must_lead_by:
        updated = replace(
            updated, lease=replace(updated.lease, must_lead_by=must_lead_by)
        )
    if is_informed(updated):
        step = first_that_applies(rules_for(updated), updated, now)
    else:
        step = first_that_applies(RULES_BEFORE_INITIAL_STATE, updated, now)
    state, periodic = run_periodic_tasks(step.state, now)
    emitted = (*refusals, *step.emitted, *periodic)
    return Step(
        _set_response_deadline(state, emitted),
        emitted=emitted,
        rule=step.rule or AWAITING_INITIAL_STATE,
        facts=step.facts,
        from_tasks=(*refusals, *periodic),
    )


def rules_for(state: Informed) -> Iterable[ElectionRule]:
    """Return the rules that can fire in `state`, in order of precedence."""
    table = situation(state)
    return chain(common_table(table).rules_for(state), table.rules_for(state))


def common_table(table: Table) -> Table:
    """Return the common rules that precede the table of a situation."""
    return COMMON if table is SHUTTING_DOWN else COMMON_WITHOUT_SHUTDOWN


def _set_response_deadline(state: Election, emitted: tuple[Message, ...]) -> Election:
    deadline = _response_deadline(state, emitted)
    if deadline == state.lease.answer_by:
        return state
    is_for_primary = deadline is not None and state.phase == "primary"
    return replace(
        state,
        lease=replace(state.lease, answer_by=deadline),
        foreign=replace(state.foreign, is_for_primary=is_for_primary),
    )


def _response_deadline(state: Election, emitted: tuple[Message, ...]) -> Instant | None:
    if state.lease.asking is None:
        return None
    for message in emitted:
        if isinstance(message, LeaseCommand):
            return message.deadline + RESPONSE_GRACE
    return state.lease.answer_by


def _expire_lease_request(state: Election, now: Instant) -> Election:
    """Stop waiting for a lease response that is overdue.

    Every command gets a response, but this actor may have failed to process it. The
    result is then unknown, and the actor must not wait forever.
    """
    if (
        state.lease.asking is None
        or state.lease.answer_by is None
        or now <= state.lease.answer_by
    ):
        return state
    renewing = state.lease.renewal_due or state.lease.asking == "renew"
    return replace(
        state,
        lease=replace(
            state.lease,
            asking=None,
            answer_by=None,
            renewal_due=renewing,
        ),
        foreign=after_unknown_result(state, state.lease.asking, now),
    )


RESPONSE_GRACE = 2.0
"""Seconds after a lease command's deadline during which its response is still expected."""


def _lease_deadline(state: Election, now: Instant) -> Instant | None:
    """Return the deadline by which a writable PostgreSQL without a lease must get one,
    or None.

    The first primary of a new cluster is exempt. It runs before the leader key exists,
    and no other member can be a primary then.
    """
    if state.settings is None or state.has_lease or not state.is_writable:
        return None
    if state.creation.initialize != "no" or state.busy == "bootstrap_cluster":
        return None
    if state.lease.must_lead_by is not None:
        return state.lease.must_lead_by
    return now + state.settings.retry_timeout


def initial(member: MemberName) -> Election:
    return Election(member=member)


ELECTION = ActorDefinition(
    name="election",
    handles=(
        ConfigurationApplied,
        ClusterObserved,
        StoreUnreachable,
        StoreAnswered,
        StoreWentBack,
        ClusterRecalled,
        KeyWritten,
        KeyRefused,
        KeyUnconfirmed,
        LeaderAcquired,
        LeaderRenewed,
        LeaderReleased,
        LeaderHandedOver,
        LeaseRefused,
        LeaseUnconfirmed,
        PostgresObserved,
        PostmasterExited,
        ReplicationEnded,
        ShutdownCheckpointed,
        PostgresStopped,
        PostgresPromoted,
        DatabaseInitialised,
        PhaseChanged,
        IntentFulfilled,
        IntentFailed,
        IntentRefused,
        PeersProbed,
        FailsafeAnswered,
        FailsafePosted,
        RestartWanted,
        ReinitializeWanted,
        ShutdownRequested,
        FencingJudged,
        WatchdogActivated,
        WatchdogFailed,
        DisableWatchdog,
        FailoverHeld,
        FailoverReleased,
        CrashCounted,
        LeadershipBarred,
        LeadershipAllowed,
        WriteSync,
        SendBeats,
        StandbysHeard,
        FirstStandbysChosen,
        StopReceiving,
        ReceivingGoesOn,
        ReceiveAgain,
        PromiseFound,
        TakeoverDue,
        ListenForLeader,
        LeaderFellSilent,
        LeaderEnded,
        LeaderHeardAgain,
        ServiceObserved,
        ServiceChanged,
        ServerKilled,
        LoginChecked,
        UpgradeStaged,
        UpgradeTaskEnded,
        TimerFired,
    ),
    state=Election,
    initial=initial,
    handle=handle,
)
