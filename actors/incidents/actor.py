"""The incidents actor, which tracks incidents until an administrator acknowledges them.

An incident is *settled* once the cluster is healthy again, and *open* until it is
acknowledged. Every rule in `RULES` that applies fires, in order. The rules open
incidents, close them, apply the incident policy, and request explanations.

The actor's decisions are events. The same function applies them to the actor's state
and rebuilds that state from the journal after a restart (`history.py`).
"""

from regnal.actors.incidents import close_rules, explanations, open_rules, policy
from regnal.actors.incidents.state import Incidents
from regnal.actors.incidents.update import update
from regnal.actors.rule_list import all_that_apply
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.availability import ServiceObserved
from regnal.messages.base import MemberName, Message
from regnal.messages.cluster import ClusterObserved, StoreAnswered, StoreUnreachable
from regnal.messages.daemon import ActorFailed
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import GuardFenced
from regnal.messages.frozen import replace
from regnal.messages.host import StallNoticed
from regnal.messages.incidents import (
    ExplanationFailed,
    IncidentJudged,
    IncidentsRecalled,
)
from regnal.messages.lease import LeaderHandedOver
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import BackendCrashSurvived, PostmasterExited
from regnal.messages.requests import AcknowledgementRequested
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.timers import TimerFired

RULES = (
    close_rules.keep_what_is_recalled,
    close_rules.settle_what_ended_before_the_restart,
    close_rules.settle_before_another_failure,
    # Opening.
    open_rules.open_when_the_guard_fenced,
    open_rules.open_when_a_primary_ends_unasked,
    open_rules.open_when_the_primary_hangs,
    open_rules.open_when_the_daemon_stalled,
    open_rules.open_when_an_actor_fails_again_and_again,
    open_rules.open_when_the_store_stays_away,
    open_rules.open_when_an_upgrade_is_abandoned,
    open_rules.open_when_a_restore_stops_the_cluster,
    open_rules.open_when_a_reign_ends,
    open_rules.open_when_a_restore_is_accepted,
    open_rules.open_when_a_second_primary_runs,
    open_rules.open_when_commits_are_blocked,
    open_rules.note_the_successor,
    # Acknowledging and settling.
    close_rules.acknowledge_on_request,
    close_rules.settle_what_is_over,
    close_rules.settle_blocked_commits,
    close_rules.let_the_oldest_lapse,
    # Policy.
    policy.bar_the_leadership_after_too_many_crashes,
    policy.bar_the_leadership_as_before,
    policy.lift_the_bar,
    policy.hold_the_next_failover,
    policy.release_the_next_failover,
    # Explanations.
    explanations.resume_explaining_after_a_restart,
    explanations.explain_again_who_is_back,
    explanations.leave_the_explaining_to_the_leader,
    explanations.let_the_explanation_wait,
    explanations.explain_what_has_settled,
)


def handle(
    before: Incidents, state: Incidents, envelope: Envelope[Message]
) -> Step[Incidents]:
    """Update the state from one message and fire every rule that applies."""
    now = envelope.at
    step = all_that_apply(RULES, update(before, state, envelope), now)
    published = explanations.publish_incident_list(before, step.state, now)
    updated, timer = explanations.set_wakeup_timer(step.state, now)
    timers = () if timer is None else (timer,)
    return Step(
        replace(updated, hearing=None),
        (*step.emitted, *published, *timers),
        step.rule,
        step.facts,
    )


def initial(member: MemberName) -> Incidents:
    return Incidents(member=member)


INCIDENTS = ActorDefinition(
    name="incidents",
    handles=(
        IncidentsRecalled,
        ConfigurationApplied,
        ClusterObserved,
        StoreUnreachable,
        StoreAnswered,
        LeaderHandedOver,
        PhaseChanged,
        PostmasterExited,
        BackendCrashSurvived,
        ServiceObserved,
        GuardFenced,
        StallNoticed,
        ActorFailed,
        AcknowledgementRequested,
        IncidentJudged,
        ExplanationFailed,
        TimerFired,
    ),
    state=Incidents,
    initial=initial,
    handle=handle,
)
