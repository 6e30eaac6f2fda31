"""Span invariants hold for arbitrary message sequences."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from hypothesis import given
from hypothesis import strategies as st

from regnal.events.spans.open_trace import is_sampled
from regnal.messages.base import Message, Seconds
from regnal.messages.cluster import KeyUnconfirmed, KeyWritten, StoreUnreachable
from regnal.messages.dcs_changes import StoreBack, StoreLost
from regnal.messages.dcs_commands import WriteHistory
from regnal.messages.fencing import ArmGuard, FencingJudged, FencingWanted, GuardArmed
from regnal.messages.lease import (
    HandOverLeader,
    LeaderAcquired,
    LeaderHandedOver,
    LeaderReleased,
    ReleaseLeader,
)
from regnal.messages.operations import (
    BecomePrimary,
    CloneMember,
    DemotePostgres,
    FollowLeader,
    IntentFailed,
    IntentFulfilled,
)
from regnal.messages.postgres import (
    FollowUpstream,
    OperationCancelled,
    PostgresPromoted,
    PostgresStopped,
    PromotePostgres,
    ReplicationEnded,
    StopPostgres,
    UpstreamFollowed,
)
from regnal.messages.probes import PeersProbed, ProbePeers
from regnal.messages.reasons import because
from tests.examples import examples
from tests.regnal.events.spans.invariants import find_violations
from tests.regnal.events.spans.test_tracer import (
    ACQUIRE,
    CRASHED,
    PG2,
    STARTED,
    STREAMING,
    SWITCHOVER_REQUEST,
)
from tests.regnal.events.spans.traced_member import TracedMember, led_by, phase

REASON = because("SHUTDOWN")

MESSAGES: tuple[Message, ...] = (
    led_by(None),
    led_by("pg1", 10),
    led_by("pg2", 33),
    led_by("pg2", 34),
    led_by("pg3", 54, request=SWITCHOVER_REQUEST),
    phase("primary"),
    phase("standby"),
    phase("stopped"),
    phase("promoting"),
    phase("following"),
    ACQUIRE,
    LeaderAcquired(member="pg2", valid_until=1e6),
    ReleaseLeader(member="pg2", last_lsn=None, deadline=1e6),
    LeaderReleased(member="pg2"),
    HandOverLeader(member="pg2", to="pg3", last_lsn=5, ttl=30.0, deadline=1e6),
    LeaderHandedOver(to="pg3"),
    FencingWanted(),
    ArmGuard(deadline=1e6),
    GuardArmed(guard_pid=8),
    FencingJudged(verdict="stands"),
    FencingJudged(verdict="failed", reason=REASON),
    BecomePrimary(reason=REASON),
    IntentFulfilled(intent="become_primary"),
    IntentFailed(intent="become_primary", reason=REASON),
    FollowLeader(upstream=PG2, check_divergence=True, reason=REASON),
    IntentFulfilled(intent="follow_leader"),
    DemotePostgres(mode="immediate", reason=REASON),
    IntentFulfilled(intent="demote_postgres"),
    CloneMember(source=PG2, upstream=PG2, reason=REASON),
    PromotePostgres(timeout=60.0),
    PostgresPromoted(timeline=2, lsn=5, history=()),
    StopPostgres(mode="fast", checkpoint_first=False, timeout=60.0),
    PostgresStopped(control=None),
    FollowUpstream(upstream=PG2, timeout=60.0),
    UpstreamFollowed(restarted=True),
    OperationCancelled(command="follow_upstream"),
    ProbePeers(targets=(), timeout=2.0),
    PeersProbed(peers=(), asked_at=1.0),
    WriteHistory(lines=(), deadline=1e6),
    KeyWritten(key="history", revision=7),
    KeyUnconfirmed(key="history", error="timed out"),
    StoreUnreachable(error="timed out", unanswered_for=1.0),
    StoreLost(error="timed out"),
    StoreBack(away_for=3.0),
    ReplicationEnded(received_lsn=None),
    STREAMING,
    CRASHED,
    STARTED,
)


@dataclass(frozen=True)
class Emission:
    message: Message
    after: Seconds
    back: int
    """How many messages earlier its cause is; 0 means that it has no cause."""


EMISSIONS = st.builds(
    Emission,
    st.sampled_from(MESSAGES),
    st.sampled_from([0.0, 0.001, 0.2, 4.0, 70.0]),
    st.integers(0, 6),
)
SEQUENCES = st.lists(EMISSIONS, min_size=5, max_size=50)


def emit_all(
    member: TracedMember,
    emissions: Sequence[Emission],
    between: Callable[[TracedMember], None] = lambda _: None,
) -> TracedMember:
    ids = ["pg2/1/0"]
    for one in emissions:
        cause = None if one.back == 0 else ids[-min(one.back, len(ids))]
        ids.append(
            member.emit(one.message, after=one.after, cause=cause, rule="a_rule")
        )
        between(member)
    member.spans += member.tracer.finish()
    return member


@given(SEQUENCES, st.sampled_from([0.0, 1.0]))
@examples(120)
def test_ids_parents_and_times_agree(reported: list[Emission], share: float) -> None:
    assert (
        find_violations(emit_all(TracedMember("pg2", share=share), reported).spans)
        == []
    )


@given(SEQUENCES)
@examples(50)
def test_tracer_restarts_do_not_change_spans(reported: list[Emission]) -> None:
    whole = emit_all(TracedMember("pg2"), reported)
    parts = emit_all(TracedMember("pg2"), reported, TracedMember.restart_tracer)
    assert parts.spans == whole.spans


@given(SEQUENCES, SEQUENCES)
@examples(50)
def test_rereading_messages_produces_the_same_span_ids(
    before: list[Emission], after: list[Emission]
) -> None:
    """After a crash, the tracer resumes from the last saved position and state."""
    first = TracedMember("pg2")
    for one in before:
        first.emit(one.message, after=one.after)
    memory, now, count = first.tracer.memory, first.now, first.count
    reported = []
    for _ in range(2):
        again = TracedMember("pg2", now=now, count=count)
        again.tracer.restore(memory)
        reported.append(emit_all(again, after).spans)
    assert reported[0] == reported[1]


@given(SEQUENCES)
@examples(20)
def test_tracer_state_stays_small(reported: list[Emission]) -> None:
    incarnation = emit_all(TracedMember("pg2"), reported * 8)
    incarnation.restart_tracer()
    assert len(incarnation.tracer.memory) < 200_000


@given(SEQUENCES)
@examples(50)
def test_sampling_routine_activity_only_adds_traces(reported: list[Emission]) -> None:
    few = {span.trace for span in emit_all(TracedMember("pg2"), reported).spans}
    many = {
        span.trace for span in emit_all(TracedMember("pg2", share=1.0), reported).spans
    }
    assert few <= many


@given(st.integers(0, 2**64 - 1), st.floats(0, 1), st.floats(0, 1))
def test_higher_sampling_rate_includes_traces_of_lower_rate(
    low: int, one: float, two: float
) -> None:
    trace = f"{7:016x}{low:016x}"
    if is_sampled(trace, min(one, two)):
        assert is_sampled(trace, max(one, two))
