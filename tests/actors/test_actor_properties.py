"""Properties of the smaller actors: they never raise, and are quiet when idle."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter

from regnal.actors.callbacks import CALLBACKS
from regnal.actors.dcs_cache import DCS_CACHE
from regnal.actors.dcs_watcher.actor import DCS_WATCHER
from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.slot_manager.actor import SLOT_MANAGER
from regnal.actors.step import ActorDefinition
from regnal.actors.sync_standby_manager.actor import SYNC_STANDBY_MANAGER
from regnal.actors.takeover.actor import TAKEOVER
from regnal.actors.watchdog.actor import WATCHDOG
from regnal.messages.availability import (
    LoginChecked,
    OperationDelayed,
    ReloadChecked,
    ServerKilled,
    ServiceObserved,
    StartDelayed,
    UpstreamLoginChecked,
)
from regnal.messages.backups import BackupsNotWatched, BackupsObserved
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged, SwitchoverRefused
from regnal.messages.citus import CitusProblemsChanged
from regnal.messages.cluster import (
    HistoryLine,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    LeaderStatus,
    SlotPosition,
    StoreAnswered,
    StoreLatencyChanged,
    StorePosition,
    StoreUnreachable,
    StoreWentBack,
    SyncState,
)
from regnal.messages.contacts import ContactsChecked, UnreachableMember
from regnal.messages.daemon import (
    ActorFailed,
    JournalKept,
    ShutdownCompleted,
    ShutdownRequested,
)
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.fencing import (
    FencingJudged,
    FencingWanted,
    GuardArmed,
    GuardFailed,
    GuardFenced,
    GuardStarted,
    WatchdogActivated,
    WatchdogFailed,
    WatchdogFound,
)
from regnal.messages.host import KernelCounters, StallNoticed
from regnal.messages.incidents import (
    ExplanationFailed,
    FailoverHeld,
    FailoverReleased,
    Incident,
    IncidentJudged,
    IncidentsRecalled,
    LeadershipAllowed,
    LeadershipBarred,
)
from regnal.messages.lease import (
    LeaderHandedOver,
    LeaderReleased,
    LeaseRefused,
    LeaseShortened,
    LeaseUnconfirmed,
)
from regnal.messages.operations import (
    BecomePrimary,
    BootstrapCluster,
    DemotePostgres,
    FollowLeader,
    IntentDelayed,
    IntentFailed,
    IntentFulfilled,
    IntentRefused,
    LeaveAnnounced,
    RestartInPlace,
    StartAsPrimary,
)
from regnal.messages.postgres import (
    BackendCrashSurvived,
    CheckDivergence,
    CheckpointDone,
    ClonePostgres,
    FollowUpstream,
    PostgresCloned,
    PostgresPromoted,
    PostgresReloaded,
    PostgresStarted,
    PostgresStopped,
    PostmasterExited,
    RewindPostgres,
    ShutdownCheckpointed,
    SlotChanged,
    SlotRefused,
    StartPostgres,
    SynchronousStandbysRefused,
    SynchronousStandbysSet,
    Upstream,
    UpstreamFollowed,
)
from regnal.messages.probes import FailsafeAnswered, FailsafeVote
from regnal.messages.reasons import because
from regnal.messages.requests import (
    AcknowledgementRequested,
    Caller,
    ScheduledRestartChanged,
)
from regnal.messages.risks import RisksChecked
from regnal.messages.service import ConfirmationChanged, ServiceChanged
from regnal.messages.settings import ConfigurationRejected, PermanentSlot
from regnal.messages.slots import (
    LogicalSlotsCompared,
    LogicalSlotsJudged,
    SlotReadiness,
    SynchronizedSlotsRefused,
    SynchronizedSlotsSet,
)
from regnal.messages.takeover import (
    BeatsBegun,
    CrossSiteChanged,
    FirstStandbysChosen,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    PromiseFound,
    ReceivingGoesOn,
    ReceivingStopped,
    RecoverySkipped,
    StanceHeard,
    StandbysHeard,
    TakeoverDue,
    TakeoversJudged,
    TakeoverVote,
)
from regnal.messages.upgrade import UpgradeInstalled
from tests.actors.builders import (
    HEARTBEAT,
    acquired,
    cluster_observed,
    configured,
    member,
    phase,
    primary,
    renewed,
    sender,
    slot,
    standby,
    start_actor,
    tags,
)
from tests.actors.operator_model import control
from tests.actors.rest.requests import FAILSAFE
from tests.examples import examples

TESTED_ACTORS: tuple[ActorDefinition[Any], ...] = (
    CALLBACKS,
    DCS_CACHE,
    DCS_WATCHER,
    SLOT_MANAGER,
    SYNC_STANDBY_MANAGER,
    TAKEOVER,
    WATCHDOG,
    INCIDENTS,
)
EACH = pytest.mark.parametrize("actor", TESTED_ACTORS, ids=lambda d: d.name)
REASON = because("SHUTDOWN")
CALLER = Caller(address="", username=None, user_agent=None)

OTHER_MEMBER = Upstream(
    member="pg2", host="pg2", port="5432", slot=None, is_leader=True
)

ANYTHING: tuple[Message, ...] = (
    HEARTBEAT,
    configured(),
    ConfigurationRejected(source="dynamic", error="not a JSON object"),
    configured(paused=True, failsafe_mode=True),
    configured(
        synchronous_mode="quorum",
        slots=(PermanentSlot(name="x"), PermanentSlot(name="l", type="logical")),
    ),
    configured(synchronous_mode="on", standby_cluster={"host": "far"}),
    configured(ttl=0, loop_wait=0, retry_timeout=0, use_slots=False),
    cluster_observed(leader=None, initialize=None, config=None, history=None),
    cluster_observed(
        "pg1", "pg2", sync=SyncState(leader="pg1", standbys=(), quorum=9, revision=1)
    ),
    cluster_observed(
        member("", conn_url=None, api_url=None, tags=tags(replicatefrom="")),
        leader="",
        sync=SyncState(leader=None, standbys=("", "*"), quorum=-1, revision="x"),
        status=LeaderStatus(
            optime=0, slots=(SlotPosition(name="", lsn=0),), retain_slots=("", "pg1")
        ),
        history=(HistoryLine(timeline=0, lsn=0, reason=""),),
        failsafe=(),
    ),
    primary(),
    primary(
        senders=(sender("pg2"), sender("", None)),
        slots=(slot("", None), slot("l", None, type="logical")),
        synchronous_standby_names="((",
        write_lsn=None,
        timeline=0,
        server_version=0,
        system_identifier=None,
    ),
    standby(receiver=None, replayed_lsn=None, synchronous_standby_names=None),
    standby(process="absent", data_directory="unreadable", in_recovery=None),
    standby(process="unresponsive", in_recovery=None),
    acquired(),
    acquired(name="pg9"),
    renewed(),
    LeaseShortened(valid_until=20.0, ttl=20.0),
    LeaderReleased(member="pg1"),
    LeaderHandedOver(to="pg2"),
    LeaseRefused(action="acquire", holder=None),
    LeaseUnconfirmed(action="release", error=""),
    StoreUnreachable(error="", unanswered_for=0),
    StoreAnswered(),
    StoreLatencyChanged(seconds=1.25),
    StoreWentBack(before=StorePosition(revision=9), now=StorePosition(revision=2)),
    ClusterRecalled(view=cluster_observed().view),
    KeyWritten(key="sync", revision=None),
    KeyWritten(key="history", revision=3),
    KeyRefused(key="sync"),
    KeyRefused(key="config"),
    KeyUnconfirmed(key="status", error=""),
    phase("primary"),
    phase("standby"),
    phase("promoting", intent="become_primary"),
    phase("stopping", intent="demote_postgres"),
    phase("stopped"),
    phase("absent"),
    PostgresStarted(role="primary", postmaster_pid=1),
    PostgresStopped(control=None),
    ShutdownCheckpointed(control=control()),
    PostgresCloned(method=""),
    PostgresPromoted(timeline=2, lsn=1, history=()),
    PostgresReloaded(),
    UpstreamFollowed(restarted=True),
    CheckpointDone(timeline=0, took=0),
    PostmasterExited(
        pid=0, exit_status=None, signal=None, expected=False, control=None
    ),
    BackendCrashSurvived(lasted=0.0, oom_killed=True),
    SlotChanged(name="", change="created"),
    SlotRefused(name="x", change="copied", error=""),
    FAILSAFE,
    SynchronizedSlotsSet(names=("x",)),
    SynchronizedSlotsRefused(names=("x",), error=""),
    LogicalSlotsCompared(slots=(), feedback_xmin=None, oldest_wal=None),
    LogicalSlotsJudged(slots=(SlotReadiness(name="x", reason=REASON),)),
    SynchronousStandbysSet(value="pg2", lsn=0),
    SynchronousStandbysRefused(value="((", error=""),
    BecomePrimary(reason=REASON),
    StartAsPrimary(timeout=0, reason=REASON),
    DemotePostgres(mode="offline", reason=REASON),
    ServiceObserved(silent_for=12.0, waits_for="commit"),
    BackupsObserved(newest="2026-12-24T02:13:00+00:00", age=60),
    BackupsNotWatched(),
    CitusProblemsChanged(problems=(because("CITUS_PASSWORD_DIFFERS"),), new=()),
    CrossSiteChanged(site="east", is_cross_site=False, standbys=()),
    RecoverySkipped(reason=because("RECOVERY_LONG", megabytes=64)),
    TakeoverDue(leader="pg2", revision=7, absent=("pg3",)),
    TakeoversJudged(after=2.0, reason=because("TAKEOVER_VOTERS")),
    ServerKilled(postmaster_pid=1),
    ReloadChecked(error="syntax error"),
    ContactsChecked(
        unreachable=(UnreachableMember(name="pg2", failure="silent", error="x"),)
    ),
    RisksChecked(other_collations="en_US.UTF-8 2.17"),
    UpstreamLoginChecked(upstream="pg2", error="FATAL"),
    StartDelayed(reason=because("START_SLOW")),
    OperationDelayed(reason=because("SLOW_STOP")),
    LoginChecked(postmaster_pid=1, error="FATAL", affects_every_client=True),
    ServiceChanged(
        state="stalled",
        obstacle="standbys",
        reason=REASON,
        former_seen_ago=3,
        first_seen_ago=2,
    ),
    ConfirmationChanged(
        standby="pg2", state="silent", former_seen_ago=3, first_seen_ago=2
    ),
    IntentDelayed(intent="follow_leader", reason=because("WAITING_FOR_LEADER")),
    StoreWentBack(before=StorePosition(revision=9), now=StorePosition(revision=4)),
    FollowLeader(upstream=None, check_divergence=False, reason=REASON),
    LeaveAnnounced(),
    RestartInPlace(timeout=0, request=None, reason=REASON),
    IntentFulfilled(intent=""),
    IntentFailed(intent="start_as_primary", reason=REASON),
    IntentRefused(intent="become_primary", reason=REASON),
    WatchdogActivated(timeout=0),
    WatchdogFound(),
    BootstrapCluster(reason=REASON),
    FencingWanted(),
    GuardStarted(pid=1, taken_over=False, memory_locked=True, schedule="normal"),
    GuardArmed(guard_pid=1),
    GuardFailed(error=""),
    WatchdogFailed(error=""),
    FailsafeAnswered(votes=(FailsafeVote(name="x", accepted=True),), asked_at=0),
    ScheduledRestartChanged(document="{"),
    JournalKept(head="812:8a1f"),
    configured(min_time_between_failovers=60, crash_loop_limit=1),
    IncidentsRecalled(
        incidents=(
            Incident(
                name="reign-1",
                what="reign_ended",
                weight="outage",
                member="pg1",
                began="",
                began_at=-1e18,
                text="",
                leader="",
                change="automatic",
                changed_at=0,
                bars=REASON,
            ),
        ),
        crashes=(1e18,),
        reign=None,
        trouble=None,
    ),
    StallNoticed(
        missing=1e9,
        suspended=0,
        wall_step=0,
        continued=False,
        account=KernelCounters(ran=0, over=1e9, cpus=0),
        mailboxes=(),
    ),
    GuardFenced(postmaster_pid=0, at=0, late_by=0),
    ActorFailed(actor="", heard="", error="x" * 9999, traceback="", failures=3),
    AcknowledgementRequested(
        request="r", caller=CALLER, incidents=None, comment="seen"
    ),
    AcknowledgementRequested(
        request="r", caller=CALLER, incidents=("reign-1", "", "x"), comment=None
    ),
    IncidentJudged(
        incident="reign-1", cause="", root="", sentence="", outage=None, author=None
    ),
    ExplanationFailed(incident="reign-1", error=""),
    LeadershipBarred(incident="", reason=REASON),
    LeadershipAllowed(incident=""),
    FailoverHeld(incident="", leader="", until=0),
    FailoverReleased(incident=""),
    FencingJudged(verdict="failed"),
    CandidacyJudged(reason=REASON),
    CandidacyJudged(reason=None),
    SwitchoverRefused(reasons=()),
    ShutdownRequested(signal=15),
    ShutdownCompleted(),
    configured(synchronous_mode="quorum", takeover_after=2.0),
    cluster_observed(
        member("pg1", hlc="1"),
        member("pg2", hlc="1"),
        sync=SyncState(
            leader="pg2",
            standbys=("pg1", ""),
            quorum=1,
            revision=1,
            takeover_after=2.0,
        ),
    ),
    BeatsBegun(binding=True),
    StandbysHeard(heard="all", write_until=None),
    StandbysHeard(heard="few", write_until=0),
    LeaderFellSilent(leader="pg2", revision=1, last_beat_at=None),
    LeaderEnded(leader="pg2", revision=1),
    FirstStandbysChosen(first=None),
    LeaderHeardAgain(leader="pg2"),
    StanceHeard(
        stance=TakeoverVote(
            member="pg3", leader="pg2", revision=1, says="promised", lsn=1
        )
    ),
    ReceivingStopped(leader="pg2", revision=1, lsn=0),
    ReceivingGoesOn(revision=1, error=""),
    PromiseFound(leader="", revision="", lsn=0),
    FollowUpstream(upstream=None, timeout=0),
    FollowUpstream(upstream=OTHER_MEMBER, timeout=0),
    CheckDivergence(upstream=OTHER_MEMBER, timeout=0),
    RewindPostgres(upstream=OTHER_MEMBER, timeout=0),
    ClonePostgres(source=None),
    StartPostgres(role="standby", upstream=OTHER_MEMBER, timeout=0),
    UpgradeInstalled(control=control(timeline=0), history=()),
)


@EACH
def test_samples_cover_every_handled_message_type(
    actor: ActorDefinition[Any],
) -> None:
    """The samples are the input of the next test."""
    tried = {type(message) for message in ANYTHING}
    assert [
        message_type.__name__
        for message_type in actor.handles
        if message_type not in tried
    ] == []


@EACH
@given(messages=st.lists(st.sampled_from(ANYTHING), max_size=30))
@examples(25)
def test_actor_never_raises_and_state_is_serializable(
    actor: ActorDefinition[Any], messages: Sequence[Message]
) -> None:
    received = [message for message in messages if type(message) in actor.handles]
    state = start_actor(actor, *received).state
    adapter: TypeAdapter[Any] = TypeAdapter(actor.state)
    assert adapter.validate_json(adapter.dump_json(state)) == state


LEADER = (
    configured(synchronous_mode="on"),
    cluster_observed(
        "pg1",
        "pg2",
        sync=SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=1),
    ),
    phase("primary"),
    acquired(),
)
LEADER_CYCLE = (
    HEARTBEAT,
    renewed(),
    primary(
        senders=(sender("pg2", sync_state="sync"),),
        slots=(slot("pg2", active=True),),
        synchronous_standby_names="pg2",
    ),
)
STANDBY = (
    configured(synchronous_mode="on"),
    cluster_observed("pg1", "pg2"),
    phase("standby"),
)
STANDBY_CYCLE = (HEARTBEAT, standby(synchronous_standby_names=""))


@EACH
@pytest.mark.parametrize(
    ("initial_messages", "heartbeat"),
    [
        pytest.param(LEADER, LEADER_CYCLE, id="leader"),
        pytest.param(STANDBY, STANDBY_CYCLE, id="standby"),
    ],
)
def test_idle_member_emits_only_routine_messages(
    actor: ActorDefinition[Any],
    initial_messages: tuple[Message, ...],
    heartbeat: tuple[Message, ...],
) -> None:
    """An idle cycle emits only routine messages, no facts, and leaves the state as is."""
    first = start_actor(
        actor, *(m for m in initial_messages if type(m) in actor.handles)
    )
    for _ in range(3):
        first = first.receive(*(m for m in heartbeat if type(m) in actor.handles))
    harness = first
    for message in (m for m in heartbeat if type(m) in actor.handles):
        harness = harness.receive(message)
        assert all(emitted.routine for emitted in harness.emitted), harness.emitted
        assert not harness.step.facts
    assert harness.state == first.state
