"""The takeover actor, by which a standby replaces a leader before its lease expires.

Every rule that applies fires, in order, each on the state left by the previous ones.
`rules.py` and docs/architecture.md describe the protocol.
"""

from regnal.actors.rule_list import all_that_apply
from regnal.actors.step import ActorDefinition, Step
from regnal.actors.takeover.rules import RULES
from regnal.actors.takeover.state import TakeoverState
from regnal.actors.takeover.update import update
from regnal.messages.availability import LoginChecked, ReloadChecked
from regnal.messages.base import MemberName, Message
from regnal.messages.cluster import ClusterObserved, StoreAnswered
from regnal.messages.envelope import Envelope
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import (
    CheckDivergence,
    ClonePostgres,
    FollowUpstream,
    PostgresObserved,
    PostgresStarted,
    RewindPostgres,
    StartPostgres,
    UpstreamFollowed,
)
from regnal.messages.settings import ConfigurationApplied
from regnal.messages.takeover import (
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    PromiseFound,
    ReceivingGoesOn,
    ReceivingStopped,
    StanceHeard,
)
from regnal.messages.timers import TimerFired


def handle(
    before: TakeoverState, state: TakeoverState, envelope: Envelope[Message]
) -> Step[TakeoverState]:
    return all_that_apply(
        RULES, update(state, envelope.message, envelope.at), envelope.at
    )


def initial(member: MemberName) -> TakeoverState:
    return TakeoverState(member=member)


TAKEOVER = ActorDefinition(
    name="takeover",
    handles=(
        ConfigurationApplied,
        ClusterObserved,
        StoreAnswered,
        PhaseChanged,
        PostgresObserved,
        LoginChecked,
        ReloadChecked,
        FollowUpstream,
        UpstreamFollowed,
        CheckDivergence,
        RewindPostgres,
        ClonePostgres,
        StartPostgres,
        PostgresStarted,
        LeaderFellSilent,
        LeaderEnded,
        LeaderHeardAgain,
        StanceHeard,
        ReceivingStopped,
        ReceivingGoesOn,
        PromiseFound,
        TimerFired,
    ),
    state=TakeoverState,
    initial=initial,
    handle=handle,
)
