"""The spans that the tracer builds from a member's journal."""

import json

import pytest

from regnal.events.spans import semantic_attributes
from regnal.events.spans.span import Span
from regnal.events.spans.span_builder import member_span_id
from regnal.events.spans.state import MAXIMUM_SPANS
from regnal.events.tracing import root_id, trace_id
from regnal.messages.base import Message
from regnal.messages.cluster import (
    FailoverRequest,
    KeyWritten,
    StoreAnswered,
    StoreUnreachable,
)
from regnal.messages.daemon import (
    DaemonStarted,
    ShutdownCompleted,
    ShutdownRequested,
)
from regnal.messages.dcs_changes import StoreBack, StoreLost
from regnal.messages.dcs_commands import WriteHistory
from regnal.messages.fencing import (
    ActivateWatchdog,
    ArmGuard,
    FencingJudged,
    FencingWanted,
    GuardArmed,
    WatchdogFailed,
)
from regnal.messages.incidents import IncidentOpened
from regnal.messages.lease import (
    AcquireLeader,
    HandOverLeader,
    LeaderAcquired,
    LeaderHandedOver,
    LeaseRefused,
)
from regnal.messages.operations import (
    BecomePrimary,
    DemotePostgres,
    FollowLeader,
    IntentFailed,
    IntentFulfilled,
    ReinitializeMember,
    StartAsPrimary,
    StopForShutdown,
)
from regnal.messages.postgres import (
    BackendCrashSurvived,
    CheckpointDone,
    CheckpointPostgres,
    ClonePostgres,
    CreateSlot,
    FollowUpstream,
    OperationFailed,
    PostgresCloned,
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostgresStopped,
    PostmasterExited,
    PromotePostgres,
    ReplicationEnded,
    RewindPostgres,
    SlotChanged,
    StartPostgres,
    StopPostgres,
    Upstream,
    UpstreamFollowed,
    WalReceiver,
)
from regnal.messages.probes import PeersProbed, ProbePeers
from regnal.messages.reasons import because
from regnal.messages.requests import (
    Caller,
    RequestAnswered,
    SwitchoverRequested,
)
from regnal.messages.takeover import LeaderFellSilent
from tests.regnal.events.spans.invariants import find_violations
from tests.regnal.events.spans.traced_member import TracedMember, led_by, phase

PG1 = Upstream(member="pg1", host="10.0.0.1", port="5432", slot=None, is_leader=True)
PG2 = Upstream(member="pg2", host="10.0.0.2", port="5432", slot=None, is_leader=True)
CHANGED = because("LEADER_CHANGED", leader="pg2")
ACQUIRE = AcquireLeader(member="pg2", ttl=30.0, deadline=120.0)
ACQUIRED = LeaderAcquired(member="pg2", valid_until=150.0)
PROMOTED = PostgresPromoted(timeline=2, lsn=0x3000060, history=())
SWITCHOVER_REQUEST = FailoverRequest(
    leader="pg1", candidate="pg2", scheduled_at=None, revision=51
)
CALLER = Caller(address="10.0.0.9", username=None, user_agent=None)
STREAMING = PostgresObserved(
    status=PostgresStatus(
        process="accepting",
        data_directory="valid",
        in_recovery=True,
        receiver=WalReceiver(
            status="streaming",
            sender_host=None,
            sender_port=None,
            slot_name=None,
            latest_end_lsn=None,
        ),
    )
)
STARTED = DaemonStarted(
    member="pg1", scope="demo", incarnation=2, versions=(), boot_id="b", pid=7
)
CRASHED = PostmasterExited(
    pid=99, exit_status=None, signal=9, expected=False, control=None
)


def replica(member: str = "pg2") -> TracedMember:
    """Return a standby of pg1, whose leader key has revision 10."""
    traced = TracedMember(member)
    traced.emit(phase("standby"))
    traced.emit(led_by("pg1", 10))
    return traced


def leader() -> TracedMember:
    traced = TracedMember("pg1")
    traced.emit(phase("primary"))
    traced.emit(led_by("pg1", 10))
    return traced


def run_failover(traced: TracedMember) -> None:
    """Lose the leader, then elect and promote this member."""
    ended = traced.emit(ReplicationEnded(received_lsn=None), by="postgres")
    probe = traced.emit(
        ProbePeers(targets=(), timeout=2.0),
        cause=ended,
        rule="probe_the_members_on_suspicion",
    )
    traced.emit(PeersProbed(peers=(), asked_at=100.0), cause=probe, by="http")
    gone = traced.emit(led_by(None), after=17.0, by="dcs")
    acquire = traced.emit(ACQUIRE, cause=gone, rule="acquire_as_the_best_candidate")
    acquired = traced.emit(ACQUIRED, cause=acquire, by="dcs")
    traced.emit(
        FencingWanted(), cause=acquired, rule="want_fencing_before_the_promotion"
    )
    arm = traced.emit(ArmGuard(deadline=140.0), cause=acquired, by="watchdog")
    armed = traced.emit(GuardArmed(guard_pid=8), cause=arm, by="guard")
    judged = traced.emit(FencingJudged(verdict="stands"), cause=armed, by="watchdog")
    traced.emit(led_by("pg2", 33), by="dcs")
    become = traced.emit(
        BecomePrimary(reason=CHANGED), cause=judged, rule="promote_with_the_lease"
    )
    traced.emit(phase("promoting", "standby"), cause=become)
    promote = traced.emit(PromotePostgres(timeout=60.0), cause=become)
    promoted = traced.emit(PROMOTED, cause=promote, by="postgres")
    traced.emit(phase("primary", "promoting"), cause=promoted)
    traced.emit(IntentFulfilled(intent="become_primary"), cause=promoted)
    checkpoint = traced.emit(CheckpointPostgres(timeout=60.0), cause=promoted)
    traced.emit(CheckpointDone(timeline=2, took=0.1), cause=checkpoint, after=0.1)


def test_new_leader_emits_failover_root_and_phase_spans() -> None:
    traced = replica()
    run_failover(traced)
    assert "failover" not in traced.names  # the trace is still open
    traced.advance(6.0)
    root = traced.span("failover")
    assert root.parent is None
    assert root.span == root_id("demo", "reign-10")
    assert root.trace == trace_id("demo", "reign-10")
    assert root.attributes[semantic_attributes.FORMER] == "pg1"
    assert root.attributes[semantic_attributes.LEADER] == "pg2"
    assert [traced.parent(name) for name in ("decision", "promotion")] == [
        "failover"
    ] * 2
    assert traced.parent("elect") == "decision"
    assert traced.parent("probe_peers") == "decision"
    assert traced.parent("acquire_leader") == "elect"
    assert traced.parent("fencing") == "promotion"
    assert traced.parent("arm_guard") == "fencing"
    assert traced.parent("become_primary") == "promotion"
    assert traced.parent("promote_postgres") == "become_primary"
    assert traced.parent("checkpoint_postgres") == "failover"
    assert find_violations(traced.spans) == []


def test_the_rule_that_decided_and_the_outcome_are_attributes() -> None:
    traced = replica()
    run_failover(traced)
    traced.advance(6.0)
    elected = traced.span("elect").attributes
    assert elected[semantic_attributes.RULE] == "acquire_as_the_best_candidate"
    promoted = traced.span("promote_postgres").attributes
    assert promoted[semantic_attributes.TIMELINE] == 2
    assert promoted[semantic_attributes.POSITION] == "0/3000060"
    assert promoted[semantic_attributes.DATABASE] == "postgresql"
    assert (
        traced.span("become_primary").attributes[semantic_attributes.REASON]
        == "LEADER_CHANGED"
    )


def test_decision_lasts_from_the_first_symptom_until_the_lease_is_acquired() -> None:
    traced = replica()
    run_failover(traced)
    traced.advance(6.0)
    decision = traced.span("decision")
    assert 17.0e9 < decision.end - decision.start < 17.1e9
    assert traced.span("promotion").start == decision.end


def test_detection_lasts_from_the_last_heartbeat_until_the_timeout() -> None:
    traced = replica()
    silent = LeaderFellSilent(leader="pg1", revision=5, last_beat_at=traced.now)
    traced.emit(silent, after=2.0)
    traced.emit(led_by("pg3", 33))
    traced.emit(STREAMING)
    traced.advance(6.0)
    detection = traced.span("detection")
    assert detection.end - detection.start == 2e9
    assert traced.span("decision").start == detection.end
    assert find_violations(traced.spans) == []


@pytest.mark.parametrize(
    ("error", "status"),
    [("No such file or directory", "unset"), ("Permission denied", "error")],
)
def test_an_absent_watchdog_is_not_an_error(error: str, status: str) -> None:
    traced = replica()
    activate = traced.emit(ActivateWatchdog(timeout=25.0))
    traced.emit(WatchdogFailed(error=f"/dev/watchdog: {error}"), cause=activate)
    run_failover(traced)
    traced.advance(6.0)
    assert traced.span("activate_watchdog").status == status


def test_other_replica_contributes_to_the_same_trace() -> None:
    traced = replica("pg3")
    traced.emit(ReplicationEnded(received_lsn=None))
    traced.emit(led_by(None), after=17.0)
    seen = traced.emit(led_by("pg2", 33))
    follow = traced.emit(
        FollowLeader(upstream=PG2, check_divergence=False, reason=CHANGED),
        cause=seen,
        rule="follow_the_leader",
    )
    command = traced.emit(FollowUpstream(upstream=PG2, timeout=60.0), cause=follow)
    done = traced.emit(UpstreamFollowed(restarted=False), cause=command)
    traced.emit(IntentFulfilled(intent="follow_leader"), cause=done)
    traced.emit(STREAMING, after=0.2)
    traced.advance(6.0)
    part = traced.span("follow")
    assert part.trace == trace_id("demo", "reign-10")
    assert part.parent == root_id("demo", "reign-10")
    assert part.span == member_span_id("demo", "reign-10", "pg3", 1)
    assert [timestamp.name for timestamp in part.events][-1] == "streaming"
    assert traced.parent("follow_upstream") == "follow_leader"
    assert (
        traced.span("follow_upstream").attributes[semantic_attributes.ADDRESS]
        == "10.0.0.2"
    )
    assert find_violations(traced.spans) == []


def test_replica_links_to_election_span_of_new_leader() -> None:
    traced, other = replica("pg3"), replica("pg2")
    traced.emit(led_by("pg2", 33))
    traced.advance(6.0)
    run_failover(other)
    other.advance(6.0)
    (link,) = traced.span("follow").links
    assert link.span == other.span("elect").span
    assert link.trace == other.span("elect").trace


def test_restarted_former_leader_rejoins_in_the_failover_trace() -> None:
    traced = leader()
    traced.emit(STARTED, after=30.0)
    traced.emit(phase("stopped"))
    traced.emit(led_by("pg2", 33))
    follow = traced.emit(
        FollowLeader(upstream=PG2, check_divergence=True, reason=CHANGED),
        rule="start_as_standby",
    )
    traced.emit(phase("rewinding", "stopped"), cause=follow)
    rewind = traced.emit(RewindPostgres(upstream=PG2, timeout=60.0), cause=follow)
    traced.emit(
        OperationFailed(
            command="rewind_postgres", reason=because("REWIND_NOT_POSSIBLE")
        ),
        cause=rewind,
        after=2.0,
    )
    traced.emit(phase("stopped", "rewinding"))
    traced.emit(IntentFailed(intent="follow_leader", reason=CHANGED), cause=rewind)
    traced.advance(700.0)
    assert traced.span("rejoin").parent == root_id("demo", "reign-10")
    rewound = traced.span("rewind_postgres")
    assert rewound.status == "error"
    assert rewound.attributes[semantic_attributes.ERROR] == "REWIND_NOT_POSSIBLE"
    assert find_violations(traced.spans) == []


def run_switchover(traced: TracedMember) -> None:
    """Run a requested switchover on the current leader."""
    traced.emit(
        SwitchoverRequested(
            request="r1",
            caller=CALLER,
            action="switchover",
            leader="pg1",
            candidate="pg2",
            scheduled_at=None,
        )
    )
    demote = traced.emit(
        DemotePostgres(mode="graceful", reason=because("SHUTDOWN")),
        rule="begin_the_switchover",
    )
    traced.emit(phase("stopping", "primary"), cause=demote)
    stop = traced.emit(
        StopPostgres(mode="fast", checkpoint_first=False, timeout=60.0), cause=demote
    )
    over = traced.emit(
        HandOverLeader(member="pg1", to="pg2", last_lsn=5, ttl=30.0, deadline=120.0),
        after=0.1,
    )
    traced.emit(LeaderHandedOver(to="pg2"), cause=over)
    traced.emit(led_by("pg2", 54, request=SWITCHOVER_REQUEST))
    stopped = traced.emit(PostgresStopped(control=None), cause=stop)
    traced.emit(phase("stopped", "stopping"), cause=stopped)
    traced.emit(IntentFulfilled(intent="demote_postgres"), cause=stopped)
    traced.emit(RequestAnswered(request="r1", status=200, body="done"))
    traced.emit(
        FollowLeader(upstream=PG2, check_divergence=False, reason=CHANGED),
        rule="start_as_standby",
    )
    traced.emit(IntentFulfilled(intent="follow_leader"))
    traced.emit(phase("standby", "stopped"))
    traced.emit(STREAMING)
    traced.advance(6.0)


def test_former_leader_emits_handover_spans_in_switchover() -> None:
    traced = leader()
    run_switchover(traced)
    part = traced.span("hand over")
    assert part.parent == root_id("demo", "reign-10")
    assert part.attributes[semantic_attributes.REQUEST] == "r1"
    assert part.attributes[semantic_attributes.STATUS] == 200
    assert traced.parent("hand_over_leader") == "hand over"
    assert traced.parent("stop_postgres") == "demote_postgres"
    assert traced.parent("rejoin") == "hand over"
    assert traced.parent("follow_leader") == "rejoin"
    assert find_violations(traced.spans) == []


@pytest.mark.parametrize("key_is_first", [False, True])
def test_new_leader_emits_switchover_root_without_detect_span(key_is_first) -> None:
    """The watch can report the new key before the monitor reports the end of the stream."""
    traced, former = replica(), leader()
    run_switchover(former)
    traced.emit(led_by("pg1", 10, request=SWITCHOVER_REQUEST))
    if key_is_first:
        traced.emit(led_by("pg2", 54, request=SWITCHOVER_REQUEST))
    traced.emit(ReplicationEnded(received_lsn=None), after=0.1)
    seen = traced.emit(led_by("pg2", 54, request=SWITCHOVER_REQUEST))
    acquire = traced.emit(ACQUIRE, cause=seen, rule="take_up_our_lease")
    traced.emit(ACQUIRED, cause=acquire)
    promote = traced.emit(PromotePostgres(timeout=60.0))
    traced.emit(PROMOTED, cause=promote)
    traced.emit(phase("primary", "standby"))
    traced.emit(STREAMING)
    traced.advance(700.0)
    assert traced.span("switchover").parent is None
    assert "decision" not in traced.names
    assert traced.parent("promotion") == "switchover"
    (link,) = traced.span("promotion").links
    assert link.span == former.span("hand over").span


def test_switchover_span_starts_at_the_request() -> None:
    traced = replica()
    traced.emit(led_by("pg1", 10, request=SWITCHOVER_REQUEST))
    traced.advance(30.0)  # the leader checkpoints
    traced.emit(led_by("pg2", 54, request=SWITCHOVER_REQUEST))
    traced.emit(phase("primary", "standby"))
    traced.advance(6.0)
    root = traced.span("switchover")
    assert 30.0e9 < root.end - root.start < 31.0e9


def test_withdrawn_switchover_request_produces_no_spans() -> None:
    traced = replica()
    traced.emit(led_by("pg1", 10, request=SWITCHOVER_REQUEST))
    traced.emit(led_by("pg1", 10))
    traced.advance(6.0)
    assert traced.tracer.is_idle
    assert traced.spans == []


def test_rejected_switchover_is_a_trace_with_an_error() -> None:
    traced = leader()
    traced.emit(
        SwitchoverRequested(
            request="r1",
            caller=CALLER,
            action="switchover",
            leader="pg1",
            candidate="nobody",
            scheduled_at=None,
        )
    )
    traced.emit(RequestAnswered(request="r1", status=412, body="no such candidate"))
    traced.advance(6.0)
    root = traced.span("switchover")
    assert (root.parent, root.status) == (None, "error")
    assert root.status_text == "no such candidate"


def test_a_crash_without_failover_is_a_trace_of_its_own() -> None:
    traced = leader()
    exited = traced.emit(CRASHED, by="postgres")
    traced.emit(phase("stopped", "primary"), cause=exited)
    start = traced.emit(
        StartAsPrimary(timeout=60.0, reason=because("SHUTDOWN")),
        cause=exited,
        rule="start_the_primary_again",
    )
    traced.emit(phase("starting", "stopped"), cause=start)
    command = traced.emit(
        StartPostgres(role="primary", upstream=None, timeout=60.0), cause=start
    )
    traced.emit(PostgresStarted(role="primary", postmaster_pid=100), cause=command)
    traced.emit(phase("primary", "starting"))
    traced.emit(IntentFulfilled(intent="start_as_primary"), cause=command)
    traced.advance(6.0)
    root = traced.span("postgres crash")
    assert (
        root.attributes[semantic_attributes.INCIDENT]
        == f"postgres-{exited.replace('/', '-')}"
    )
    assert root.parent is None
    assert root.status == "error"
    assert root.events[0].attributes[semantic_attributes.SIGNAL] == 9
    assert traced.parent("start_postgres") == "start_as_primary"
    assert find_violations(traced.spans) == []


def test_crash_that_ends_the_term_joins_the_cluster_wide_trace() -> None:
    traced = leader()
    traced.emit(CRASHED)
    traced.emit(phase("stopped", "primary"))
    traced.emit(led_by("pg2", 33), after=3.0)
    traced.advance(6.0)
    assert traced.names == {"step down"}
    assert traced.span("step down").trace == trace_id("demo", "reign-10")


def test_incident_id_determines_trace_id() -> None:
    traced = leader()
    exited = traced.emit(CRASHED)
    traced.emit(
        IncidentOpened(
            incident="postgres-pg1-1-99",
            what="primary_interrupted",
            weight="outage",
            member="pg1",
            began="2026-11-23T07:31:00Z",
            began_at=traced.now - 0.5,
            text="PostgreSQL ended by signal 9 as primary",
            includes=("store-pg1-1-5",),
        ),
        cause=exited,
    )
    traced.advance(6.0)
    root = traced.span("postgres crash")
    assert root.trace == trace_id("demo", "postgres-pg1-1-99")
    (link,) = root.links
    assert link.span == root_id("demo", "store-pg1-1-5")


def test_backend_crashes_seconds_apart_have_separate_traces() -> None:
    traced = leader()
    incidents = ("postgres-pg1-1-98", "postgres-pg1-1-99")
    for incident in incidents:
        traced.emit(
            IncidentOpened(
                incident=incident,
                what="backend_crashed",
                includes=(),
                weight="outage",
                member="pg1",
                began="2026-11-23T07:31:00Z",
                began_at=traced.now - 0.5,
                text="a process of the PostgreSQL primary crashed",
            )
        )
        traced.advance(3.0)
    traced.advance(6.0)
    assert [span.trace for span in traced.spans] == [
        trace_id("demo", incident) for incident in incidents
    ]


def test_restore_just_after_a_failover_has_its_own_trace() -> None:
    traced = replica()
    run_failover(traced)
    traced.emit(led_by(None), after=2.0, by="dcs")
    traced.emit(
        IncidentOpened(
            incident="restore-0a1b2c3d",
            what="cluster_restored",
            includes=(),
            weight="notice",
            member="pg2",
            began="2026-11-23T07:31:00Z",
            began_at=traced.now,
            text="root restored the cluster",
        )
    )
    traced.emit(led_by("pg2", 90), after=0.5, by="dcs")
    traced.advance(6.0)
    assert traced.span("failover").trace == trace_id("demo", "reign-10")
    assert traced.span("restore").trace == trace_id("demo", "restore-0a1b2c3d")


def test_dcs_outage_span_lasts_until_dcs_responds() -> None:
    traced = leader()
    traced.emit(StoreUnreachable(error="timed out", unanswered_for=1.0))
    traced.emit(StoreLost(error="timed out"))
    traced.advance(60.0)
    assert traced.spans == []
    traced.emit(StoreAnswered())
    traced.emit(StoreBack(away_for=60.0))
    traced.advance(6.0)
    root = traced.span("dcs outage")
    assert 60.0e9 < root.end - root.start < 61.0e9


def test_reinitialisation_is_a_trace() -> None:
    traced = replica()
    intent = traced.emit(
        ReinitializeMember(
            source=PG1, force=False, request="r2", reason=because("SHUTDOWN")
        ),
        rule="reinitialise_on_request",
    )
    traced.emit(phase("cloning", "standby"), cause=intent)
    clone = traced.emit(ClonePostgres(source=PG1), cause=intent)
    traced.emit(PostgresCloned(method="basebackup"), cause=clone, after=9.0)
    traced.emit(phase("standby", "cloning"))
    traced.emit(IntentFulfilled(intent="reinitialize_member"), cause=clone)
    traced.advance(6.0)
    assert traced.span("reinitialize").parent is None
    assert (
        traced.span("clone_postgres").attributes[semantic_attributes.METHOD]
        == "basebackup"
    )


def test_shutdown_spans_are_emitted_when_shutdown_completes() -> None:
    traced = leader()
    requested = traced.emit(ShutdownRequested(signal=15))
    traced.emit(StopForShutdown(reason=because("SHUTDOWN")), cause=requested)
    traced.emit(ShutdownCompleted())
    assert traced.span("shutdown").parent is None
    traced.emit(StoreUnreachable(error="closed", unanswered_for=0.0))
    traced.advance(60.0)
    assert traced.names == {"shutdown", "stop_for_shutdown"}


def test_a_daemon_that_is_killed_leaves_an_error() -> None:
    traced = replica()
    traced.emit(led_by("pg2", 33))
    traced.emit(ACQUIRE)
    traced.emit(STARTED, after=5.0)
    acquired = traced.span("acquire_leader")
    assert acquired.status == "error"
    assert acquired.attributes[semantic_attributes.ERROR] == "daemon_ended"
    assert traced.span("failover").status_text == "the daemon exited"


def test_consecutive_leader_changes_are_separate_traces() -> None:
    traced = replica("pg3")
    traced.emit(led_by("pg2", 33))
    command = traced.emit(FollowUpstream(upstream=PG2, timeout=60.0))
    traced.emit(led_by("pg1", 44))
    traced.emit(UpstreamFollowed(restarted=False), cause=command)
    traced.advance(6.0)
    traces = {span.trace for span in traced.spans if span.name == "follow"}
    assert traces == {trace_id("demo", "reign-10"), trace_id("demo", "reign-33")}
    assert traced.span("follow_upstream").trace == trace_id("demo", "reign-33")
    assert find_violations(traced.spans) == []


def test_timer_triggered_operation_belongs_to_current_intent() -> None:
    traced = replica("pg3")
    traced.emit(led_by("pg2", 33))
    traced.emit(FollowLeader(upstream=PG2, check_divergence=True, reason=CHANGED))
    traced.emit(FollowUpstream(upstream=PG2, timeout=60.0), cause="pg3/1/999")
    traced.spans = finish_spans(traced)
    assert traced.parent("follow_upstream") == "follow_leader"


def test_losing_the_leader_race_is_not_an_error() -> None:
    traced = replica()
    gone = traced.emit(led_by(None))
    acquire = traced.emit(ACQUIRE, cause=gone)
    traced.emit(LeaseRefused(action="acquire", holder="pg3"), cause=acquire)
    traced.emit(led_by("pg3", 33))
    traced.advance(700.0)
    elected = traced.span("elect")
    assert elected.status == "unset"
    assert elected.attributes[semantic_attributes.LEADER] == "pg3"
    assert traced.span("follow").parent == root_id("demo", "reign-10")


def run_routine_activity(traced: TracedMember) -> None:
    """Create a slot, then interrupt replication briefly without a failover."""
    slot = traced.emit(CreateSlot(name="pg3"))
    traced.emit(SlotChanged(name="pg3", change="created"), cause=slot)
    traced.advance(10.0)
    traced.emit(ReplicationEnded(received_lsn=None))
    traced.emit(STREAMING, after=1.0)
    traced.advance(10.0)


def test_routine_activity_is_traced_only_if_sampled() -> None:
    traced = replica()
    run_routine_activity(traced)
    assert traced.spans == []
    sampled = TracedMember("pg2", share=1.0)
    sampled.emit(phase("standby"))
    sampled.emit(led_by("pg1", 10))
    run_routine_activity(sampled)
    assert {"upkeep", "create_slot", "suspicion"} <= sampled.names
    assert find_violations(sampled.spans) == []


def test_incident_is_traced_at_sampling_rate_zero() -> None:
    traced = replica()
    run_failover(traced)
    traced.advance(6.0)
    assert "failover" in traced.names


def test_too_many_spans_are_counted_and_not_kept() -> None:
    traced = replica("pg3")
    traced.emit(led_by("pg2", 33))
    for _ in range(MAXIMUM_SPANS + 7):
        probe = traced.emit(ProbePeers(targets=(), timeout=2.0))
        traced.emit(PeersProbed(peers=(), asked_at=1.0), cause=probe)
    traced.advance(6.0)
    assert len(traced.spans) == MAXIMUM_SPANS + 1
    dropped = traced.span("follow").attributes[semantic_attributes.DROPPED]
    assert dropped == 7 + 1  # detection was a span, too


def test_command_without_response_ends_with_an_error() -> None:
    traced = replica()
    run_failover(traced)
    traced.emit(WriteHistory(lines=(), deadline=130.0))
    traced.advance(61.0)
    traced.advance(6.0)
    assert (
        traced.span("write_history").attributes[semantic_attributes.ERROR]
        == "no_answer"
    )


def test_tracer_resumes_from_saved_state() -> None:
    whole, parts = replica(), replica()
    run_failover(whole)
    whole.advance(6.0)
    original = parts.emit

    def emit_and_restart(message: Message, **options: object) -> str:
        message_id = original(message, **options)  # type: ignore[arg-type]
        parts.restart_tracer()
        return message_id

    parts.emit = emit_and_restart  # type: ignore[method-assign]
    run_failover(parts)
    parts.advance(6.0)
    assert parts.spans == whole.spans


def test_unreadable_tracer_state_is_ignored() -> None:
    traced = replica()
    traced.tracer.restore("{")
    run_failover(traced)
    traced.advance(6.0)
    assert "failover" not in traced.names  # the previous leader is unknown


def test_tracer_state_of_earlier_release_restores_the_leader() -> None:
    """Use the state that release `ef7dc73` stores in its outbox."""
    kept = {
        "phase": "standby",
        "reign": {"leader": "pg1", "revision": "10"},
        "is_led": True,
        "key_at": 100.02000000000001,
    }
    traced = replica()
    traced.tracer.restore(json.dumps(kept))
    run_failover(traced)
    traced.advance(6.0)
    assert "failover" in traced.names


def finish_spans(traced: TracedMember) -> list[Span]:
    return [*traced.spans, *traced.tracer.finish()]


def test_spans_open_at_end_of_journal_are_marked_unfinished() -> None:
    traced = replica("pg3")
    traced.emit(led_by("pg2", 33))
    traced.emit(FollowUpstream(upstream=PG2, timeout=60.0))
    spans = {span.name: span for span in finish_spans(traced)}
    assert spans["follow"].attributes[semantic_attributes.UNFINISHED] is True
    assert spans["follow_upstream"].attributes[semantic_attributes.UNFINISHED] is True


@pytest.mark.parametrize("kind", ["touch_member", "renew_leader", "timer_fired"])
def test_heartbeats_need_not_be_read(kind: str) -> None:
    assert not TracedMember().tracer.handles(kind)


def test_dcs_responses_are_read_only_during_an_open_trace() -> None:
    traced = replica()
    assert not traced.tracer.handles("key_written")
    traced.emit(led_by("pg2", 33))
    write = traced.emit(WriteHistory(lines=(), deadline=130.0))
    assert traced.tracer.handles("key_written")
    traced.emit(KeyWritten(key="history", revision=35), cause=write)
    assert traced.span("write_history").attributes[semantic_attributes.KEY] == "history"


def open_outage(traced, what, lasted):
    traced.emit(
        IncidentOpened(
            incident=f"postgres-pg1-1-{traced.count}",
            what=what,
            includes=(),
            weight="outage",
            member="pg1",
            began="2026-11-23T07:31:00Z",
            began_at=traced.now - lasted,
            text="",
        )
    )


def test_commands_during_a_backend_crash_do_not_prolong_the_previous_one():
    traced = leader()
    open_outage(traced, "backend_crashed", 0.3)
    slot = traced.emit(CreateSlot(name="pg3"), after=3.0)
    traced.emit(SlotChanged(name="pg3", change="created"), cause=slot)
    traced.emit(BackendCrashSurvived(lasted=0.3, oom_killed=None))
    open_outage(traced, "backend_crashed", 0.3)
    traced.advance(6.0)
    first, second = (one for one in traced.spans if one.name == "postgres crash")
    assert (first.end - first.start) / 1e9 == pytest.approx(0.31)
    assert traced.span("create_slot").parent == second.span


def test_primary_that_is_found_down_at_startup_is_not_called_crashed():
    traced = TracedMember("pg1")
    traced.emit(STARTED)
    open_outage(traced, "primary_interrupted", 18.0)
    traced.advance(6.0)
    assert traced.names == {"primary down"}
