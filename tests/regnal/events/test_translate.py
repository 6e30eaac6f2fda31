"""Translation of journal messages into public events."""

import json
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from regnal.actors.shared.config_changes import with_author
from regnal.events.cloudevents import CloudEvent, Reporter
from regnal.events.registry import EVENTS
from regnal.events.tracing import root_id
from regnal.events.translate import KINDS, is_translated, translate
from regnal.events.translator_state import INITIAL_STATE, TranslatorState
from regnal.journal.public_events import EventReader
from regnal.journal.reader import JournalRecord, scan
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Message, kind_of
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    FailoverRequest,
    LeaderView,
    SyncState,
)
from regnal.messages.daemon import DaemonStarted
from regnal.messages.dcs_changes import (
    ConfigurationKeyChanged,
    LeaderElected,
    LeaderLost,
    OwnMemberChanged,
    StoreBack,
    StoreLost,
)
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.incidents import (
    IncidentOpened,
    IncidentSettled,
    IncidentSeverity,
    SuccessorNoted,
)
from regnal.messages.operations import FollowLeader, Phase, PhaseChanged
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostmasterExited,
    ReplicationEnded,
    SlotRefused,
    SynchronousStandbysSet,
    Upstream,
)
from regnal.messages.registry import MESSAGE_TYPES
from regnal.messages.requests import (
    Caller,
    RequestAnswered,
    SwitchoverCancelRequested,
    SwitchoverRequested,
)
from regnal.messages.synchronous import StandbyNamesFound
from regnal.messages.takeover import (
    CrossSiteChanged,
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
)
from tests.actors.builders import view
from tests.actors.operator_model import control
from tests.regnal.events.spans.test_tracer import CHANGED, STREAMING
from tests.regnal.events.spans.test_tracer import PG2 as FROM_PG2

DEMO = Path(__file__).parents[2] / "journals" / "0.1.0-demo"
NAMES = ("pg1", "pg2", "pg3")


def led_by(name: str | None, revision: int) -> ClusterView:
    shown = view("pg1", "pg2", leader=name)
    if name is None:
        return shown
    key = LeaderView(name=name, revision=revision)
    return shown.model_copy(update={"leader": key})


PG1, NO_LEADER, PG2 = led_by("pg1", 10), led_by(None, 0), led_by("pg2", 33)
CALLER = Caller(address="10.0.0.9", username=None, user_agent=None)


def translate_all(
    *messages: Message, by: str = "pg2", memory: TranslatorState = INITIAL_STATE
) -> list[CloudEvent]:
    """Return the events for these messages of one member, in order."""
    events: list[CloudEvent] = []
    for number, message in enumerate(messages, 1):
        if not is_translated(memory, kind_of(type(message))):
            continue
        envelope = Envelope(
            id=f"{by}/7/{number}",
            hlc=HybridTime(1_700_000_000_000_000 + number, 0, by),
            at=100.0 + number,
            emitted_by="test",
            cause=None,
            trace=None,
            message=message,
        )
        reporter = Reporter("demo", by)
        memory, translated = translate(
            memory, envelope, reporter, "2026-11-23T07:31:02Z"
        )
        events += translated
    return events


def names(events: Sequence[CloudEvent]) -> list[str]:
    return [event.id.partition("/")[0] for event in events]


def opened(severity: IncidentSeverity = "outage") -> IncidentOpened:
    return IncidentOpened(
        incident="reign-10",
        what="reign_ended",
        weight=severity,
        member="pg1",
        began="2026-11-23T07:31:00Z",
        began_at=101.5,
        text="the leader key of pg1 is no longer held",
        includes=(),
    )


LOST = (
    ClusterObserved(view=PG1),
    ClusterObserved(view=NO_LEADER),
    LeaderLost(previous="pg1"),
)
ELECTED = (ClusterObserved(view=PG2), LeaderElected(member="pg2", previous="pg1"))
NOTED = SuccessorNoted(incident="reign-10", leader="pg2", change="automatic", at=105.0)
PROMOTED = PostgresPromoted(timeline=2, lsn=900, history=())


def test_new_leader_publishes_failover_with_durations() -> None:
    events = translate_all(*LOST, opened(), *ELECTED, NOTED, PROMOTED)
    assert names(events) == [
        "leader.lost",
        "incident.opened",
        "failover.started",
        "leader.elected",
        "postgres.promoted",
        "failover.completed",
    ]
    completed = events[-1]
    assert completed.source == "/regnal/demo"
    assert completed.subject == "pg2"
    assert completed.data["former"] == "pg1"
    assert completed.data["leaderless_seconds"] == 3.5
    assert completed.data["promoted_after_seconds"] == 6.5
    assert completed.data["timeline"] == 2
    assert len({event.traceparent[3:35] for event in events}) == 1, "one trace"
    assert {event.traceparent[36:52] for event in events} == {
        root_id("demo", "reign-10")
    }


def test_an_earlier_dcs_outage_does_not_count_as_leaderless() -> None:
    merged = opened().model_copy(update={"began_at": 70.0, "includes": ("store-1",)})
    data = translate_all(*LOST, merged, *ELECTED, NOTED, PROMOTED)[-1].data
    assert (data["leaderless_seconds"], data["promoted_after_seconds"]) == (3.0, 6.0)


def test_the_promotion_may_come_before_the_successor_is_noted() -> None:
    events = translate_all(*LOST, opened(), *ELECTED, PROMOTED, NOTED)
    assert names(events)[-2:] == ["postgres.promoted", "failover.completed"]


def test_only_new_leader_publishes_failover_completed() -> None:
    events = translate_all(*LOST, opened(), *ELECTED, NOTED, PROMOTED, by="pg3")
    assert "failover.completed" not in names(events)


def test_a_planned_change_is_a_switchover_and_no_failover() -> None:
    noted = NOTED.model_copy(update={"change": "planned"})
    events = translate_all(*LOST, opened("notice"), *ELECTED, noted, PROMOTED)
    assert "failover.started" not in names(events)
    assert names(events)[-1] == "switchover.completed"


def test_a_leader_that_comes_back_averts_the_failover() -> None:
    noted = NOTED.model_copy(update={"change": "none", "leader": "pg1"})
    events = translate_all(*LOST, opened(), noted, by="pg3")
    assert names(events)[-1] == "failover.averted"


def test_earlier_promotion_does_not_complete_later_failover() -> None:
    events = translate_all(PROMOTED, *LOST, opened(), *ELECTED, NOTED)
    assert "failover.completed" not in names(events)


def test_failover_completed_is_published_once() -> None:
    settled = IncidentSettled(
        incident="reign-10", leader="pg2", settled="2026-11-23T07:32:00Z", lasted=9.0
    )
    events = translate_all(
        *LOST, opened(), *ELECTED, NOTED, PROMOTED, settled, PROMOTED
    )
    assert names(events).count("failover.completed") == 1


def test_members_publish_dcs_changes_with_same_key_and_trace() -> None:
    first_events, second_events = (
        translate_all(*LOST, *ELECTED),
        translate_all(*LOST, *ELECTED, by="pg3"),
    )
    assert [(e.key, e.traceparent) for e in first_events] == [
        (e.key, e.traceparent) for e in second_events
    ]
    assert {e.reporter for e in first_events} != {e.reporter for e in second_events}


def snapshot(
    leader: str, revision: int, session: str, **fields: object
) -> ClusterObserved:
    """Return a snapshot in which no member has published the role of a primary."""
    key = LeaderView(name=leader, revision=revision, session=session)
    cluster = view("pg1", "pg2", leader=None)
    members = tuple(m.model_copy(update={"role": "replica"}) for m in cluster.members)
    update = {"leader": key, "members": members, **fields}
    return ClusterObserved(view=cluster.model_copy(update=update))


REQUEST = FailoverRequest(leader="pg1", candidate="pg2", scheduled_at=None, revision=30)


@pytest.mark.parametrize(("session", "failover"), [("a", None), ("new", REQUEST)])
def test_a_handover_is_one_election_for_members_that_see_different_revisions(
    session: str, failover: FailoverRequest | None
) -> None:
    before = snapshot("pg1", 10, "a")
    named = snapshot("pg2", 32, session, failover=failover)
    acquired = snapshot("pg2", 33, "b", failover=failover)
    members = tuple(m.model_copy(update={"role": "primary"}) for m in PG2.members)
    serving, elected = snapshot("pg2", 33, "b", members=members), ELECTED[1]
    saw_both = translate_all(before, named, elected, acquired, serving)
    saw_last = translate_all(before, acquired, elected, serving, by="pg3")
    for events in (saw_both, saw_last):
        assert [event.id for event in events] == ["leader.elected/pg2/33"]
        assert events[0].data["previous"] == "pg1"


def test_an_early_takeover_is_published_at_once() -> None:
    events = translate_all(
        snapshot("pg1", 10, "a"), snapshot("pg2", 33, "b"), ELECTED[1]
    )
    assert names(events) == ["leader.elected"]


def test_events_of_different_members_have_different_ids() -> None:
    shown = OwnMemberChanged(document='{"state":"running","role":"replica"}')
    assert translate_all(shown)[0].id != translate_all(shown, by="pg3")[0].id


LED = ClusterObserved(view=PG1)
STREAM_ENDED = ReplicationEnded(received_lsn=None)
SILENT = LeaderFellSilent(leader="pg1", revision=5, last_beat_at=100.0)
IDLE = PostgresObserved(status=STREAMING.status.model_copy(update={"receiver": None}))
REPLACED = (*LOST[1:], opened(), *ELECTED, NOTED, PROMOTED)


def published(**fields: object) -> ClusterObserved:
    """Return a snapshot of pg1's term with these fields in its member key."""
    members = (PG1.members[0].model_copy(update={"role": "primary", **fields}),)
    members += PG1.members[1:]
    return ClusterObserved(view=PG1.model_copy(update={"members": members}))


LEADING, WROTE = published(), published(xlog_location=2**40)


@pytest.mark.parametrize(
    ("message", "symptom", "outage"),
    [(STREAM_ENDED, "replication_ended", 7.0), (SILENT, "heartbeat_timeout", 9.0)],
)
def test_the_first_symptom_is_published_and_starts_the_outage(
    message: Message, symptom: str, outage: float
) -> None:
    suspected, *_, completed = translate_all(LED, message, *REPLACED)
    assert suspected.data == {"leader": "pg1", "revision": "10", "symptom": symptom}
    assert suspected.traceparent == completed.traceparent
    assert completed.data["outage_seconds"] == outage
    assert completed.data["symptom"] == symptom


@pytest.mark.parametrize(
    ("revision", "symptom"), [(5, "postgres_exited"), (6, "replication_ended")]
)
def test_a_stop_notice_counts_only_for_the_current_sync_key(
    revision: int, symptom: str
) -> None:
    sync = SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=revision)
    seen = ClusterObserved(view=PG1.model_copy(update={"sync": sync}))
    (event,) = translate_all(seen, LeaderEnded(leader="pg1", revision=5), STREAM_ENDED)
    assert event.data["symptom"] == symptom


@pytest.mark.parametrize(
    ("revision", "symptom"), [(5, "postgres_exited"), (6, "replication_ended")]
)
def test_a_stop_notice_is_withdrawn_by_a_later_sync_key(revision, symptom):
    def seen(revision):
        sync = SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=revision)
        return ClusterObserved(view=WROTE.view.model_copy(update={"sync": sync}))

    notice = (seen(5), LeaderEnded(leader="pg1", revision=5), seen(revision))
    assert translate_all(*notice) == []
    events = translate_all(*notice, STREAM_ENDED, seen(7))
    assert [one.data["symptom"] for one in events] == [symptom]


def test_a_suspicion_ends_with_its_last_symptom() -> None:
    symptoms = (LED, STREAM_ENDED, SILENT, WROTE, STREAMING)
    assert names(translate_all(*symptoms)) == ["leader.suspected"]
    events = translate_all(*symptoms, LeaderHeardAgain(leader="pg1"), *REPLACED)
    assert names(events)[:2] == ["leader.suspected", "leader.recovered"]
    assert events[-1].data["outage_seconds"] is None


def test_contact_with_another_member_is_no_recovery() -> None:
    upstream = Upstream.model_construct(member="pg3")
    follows = FollowLeader.model_construct(upstream=upstream)
    for messages in (
        (STREAM_ENDED, follows, STREAMING),
        (SILENT, LeaderHeardAgain(leader="pg3")),
    ):
        assert names(translate_all(LED, *messages)) == ["leader.suspected"]


def test_a_reported_exit_is_over_only_with_a_new_stream() -> None:
    sync = SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=5)
    seen = ClusterObserved(view=PG1.model_copy(update={"sync": sync}))
    exited = (seen, LeaderEnded(leader="pg1", revision=5), STREAMING)
    for end in (STREAM_ENDED, IDLE):
        assert translate_all(*exited, end)[0].data["symptom"] == "postgres_exited"
        events = translate_all(*exited, end, WROTE, STREAMING)
        assert names(events)[-1] == "leader.recovered"


RESTARTING = published(state="restarting")


@pytest.mark.parametrize(
    "messages",
    [
        (STREAM_ENDED, published(state="starting"), *[IDLE] * 20, WROTE, STREAMING),
        (LEADING, STREAM_ENDED, IDLE, STREAMING),
    ],
    ids=["slow start", "stream ends late"],
)
def test_a_planned_restart_is_no_suspicion(messages):
    assert translate_all(LEADING, RESTARTING, *messages) == []


@pytest.mark.parametrize(
    "trouble",
    [
        (published(state="restart failed"),),
        (SILENT,),
        (LEADING, *[IDLE] * 11),
        (LEADING, STREAMING, STREAM_ENDED),
    ],
    ids=["failed start", "lost host", "no stream afterward", "crash afterward"],
)
def test_trouble_during_a_planned_restart_is_suspected(trouble):
    events = translate_all(LEADING, RESTARTING, STREAM_ENDED, *trouble)
    assert names(events) == ["leader.suspected"]


DCS_LOST, DCS_BACK = StoreLost(error="timed out"), StoreBack(away_for=20.0)


@pytest.mark.parametrize(
    "meanwhile",
    [
        [STREAMING] * 5,
        [published(role="replica", xlog_location=2**40), STREAMING],
        [DCS_LOST, *[STREAMING] * 15],
        [DCS_LOST, DCS_BACK, published(state="stopping"), LEADING, STREAMING],
    ],
    ids=["leader cut off", "demotion published", "DCS down", "delayed requests"],
)
def test_a_stream_from_a_demoted_leader_is_no_recovery(
    meanwhile: list[Message],
) -> None:
    events = translate_all(LEADING, STREAM_ENDED, STREAMING, *meanwhile, *REPLACED)
    assert "leader.recovered" not in names(events)
    assert events[-1].data["outage_seconds"] == 8.0 + len(meanwhile)


@pytest.mark.parametrize(
    "meanwhile", [[WROTE], [STREAMING] * 40], ids=["member key", "lease"]
)
def test_the_dcs_confirms_a_recovery(meanwhile: list[Message]) -> None:
    events = translate_all(LEADING, STREAM_ENDED, STREAMING, *meanwhile, STREAMING)
    assert names(events) == ["leader.suspected", "leader.recovered"]


def test_a_lease_that_cannot_be_seen_confirms_nothing() -> None:
    meanwhile = (DCS_LOST, *[STREAMING] * 40, DCS_BACK, STREAMING)
    events = translate_all(LEADING, STREAM_ENDED, *meanwhile, *REPLACED)
    assert "leader.recovered" not in names(events)
    assert events[-1].data["outage_seconds"] is None


def test_a_second_loss_of_contact_is_published_but_dates_no_outage() -> None:
    events = translate_all(LED, STREAM_ENDED, STREAMING, STREAM_ENDED, *REPLACED)
    assert names(events)[:2] == ["leader.suspected"] * 2
    assert events[-1].data["outage_seconds"] is None


def test_the_outage_is_unknown_if_the_leader_outlived_the_symptom() -> None:
    for meanwhile in ([*[LED] * 4, WROTE], [LED] * 40):
        events = translate_all(LED, STREAM_ENDED, *meanwhile, *REPLACED)
        assert events[-1].data["outage_seconds"] is None


def entered(*phases: Phase) -> list[Message]:
    return [
        PhaseChanged(phase=phase, previous="standby", state="", intent=None)
        for phase in phases
    ]


def test_a_reinitialized_standby_suspects_the_leader_only_once_it_has_streamed() -> (
    None
):
    stopping = (LED, *entered("stopping"), STREAMING, STREAM_ENDED)
    cloned = (*stopping, *entered("cloning", "starting", "standby"), STREAM_ENDED)
    assert translate_all(*cloned) == []
    assert names(translate_all(*cloned, STREAMING, STREAM_ENDED)) == [
        "leader.suspected"
    ]


def test_durations_are_rounded_to_milliseconds() -> None:
    silent = SILENT.model_copy(update={"last_beat_at": 100.1234567})
    recovered = translate_all(LED, silent, LeaderHeardAgain(leader="pg1"))[-1]
    assert recovered.data["suspected_seconds"] == 2.877


HOLD = SynchronousStandbysSet(value=PLACEHOLDER, lsn=800)
RELEASE = SynchronousStandbysSet(value="pg3", lsn=950)
BEFORE_PROMOTION = (LED, STREAM_ENDED, *LOST[1:], opened(), *ELECTED, HOLD)
SETTLED = IncidentSettled(
    incident="reign-10", leader="pg2", settled="2026-11-23T07:31:09Z", lasted=9.0
)


@pytest.mark.parametrize(
    ("rest", "held", "outage"),
    [
        ((NOTED, PROMOTED, RELEASE), 1.0, 9.0),
        ((PROMOTED, RELEASE, NOTED), 1.0, 8.0),
        ((NOTED, PROMOTED, SETTLED, RELEASE), 2.0, 10.0),
    ],
)
def test_the_outage_includes_commits_that_are_held_after_the_promotion(
    rest: tuple[Message, ...], held: float, outage: float
) -> None:
    events = translate_all(*BEFORE_PROMOTION, *rest, HOLD, RELEASE)
    completed, released = (event for event in events if "outage_seconds" in event.data)
    assert completed.data["commits_held"]
    assert completed.data["outage_seconds"] == outage - held
    assert released.id == "commits.released/reign-10"
    assert released.data["held_seconds"] == held
    assert released.data["outage_seconds"] == outage


@pytest.mark.parametrize(
    "end", [*entered("stopping"), ClusterObserved(view=led_by("pg1", 50))]
)
def test_a_demoted_primary_releases_no_commits(end: Message) -> None:
    events = translate_all(*BEFORE_PROMOTION, NOTED, PROMOTED, end, RELEASE)
    assert "commits.released" not in names(events)


def test_a_later_wait_for_a_standby_is_not_part_of_the_failover() -> None:
    completed, *later = translate_all(LED, *REPLACED, HOLD, RELEASE)[-3:]
    assert completed.data["commits_held"] is False
    assert "commits.released" not in names(later)


@pytest.mark.parametrize(
    ("signs", "began", "lasted", "is_lower_bound"),
    [
        ((SILENT,), "2026-11-23T07:30:58.500000+00:00", 10.5, False),
        ((), "2026-11-23T07:31:00Z", 9.0, True),
    ],
)
def test_an_incident_begins_with_the_first_symptom(
    signs: tuple[Message, ...], began: str, lasted: float, is_lower_bound: bool
) -> None:
    *events, settled = translate_all(LED, *signs, *REPLACED, SETTLED)
    assert [one.data["began"] for one in events if "began" in one.data] == [began] * 2
    assert settled.data["lasted_seconds"] == lasted
    assert settled.data["is_lower_bound"] == is_lower_bound


def test_former_leader_does_not_call_its_duration_a_lower_bound():
    settled = translate_all(LED, opened(), SETTLED, by="pg1")[-1]
    assert settled.data["is_lower_bound"] is False


def leader_is(state: str) -> ClusterObserved:
    """Return a snapshot with a requested switchover and this state of the leader."""
    members = (PG1.members[0].model_copy(update={"state": state}), *PG1.members[1:])
    update = {"members": members, "failover": REQUEST}
    return ClusterObserved(view=PG1.model_copy(update=update))


@pytest.mark.parametrize(
    ("signs", "outage"),
    [
        ((leader_is("stopping"), STREAM_ENDED, leader_is("stopped")), 8.0),
        ((STREAM_ENDED, leader_is("running"), leader_is("stopping")), 8.0),
        ((leader_is("stopping"), leader_is("running")), None),
        ((STREAM_ENDED, LED), None),
        ((STREAM_ENDED, leader_is("starting"), leader_is("stopping")), 6.0),
        (
            (
                leader_is("stopping"),
                published(
                    state="stopping", trouble="it hangs", trouble_code="CLIENTS_WAIT"
                ),
            ),
            None,
        ),
        ((), None),
    ],
)
def test_the_outage_of_a_switchover_starts_when_the_leader_stops(
    signs: tuple[Message, ...], outage: float | None
) -> None:
    noted = NOTED.model_copy(update={"change": "planned"})
    handover = (*ELECTED, opened("notice"), HOLD, noted, PROMOTED, RELEASE)
    events = translate_all(leader_is("running"), *signs, *handover)
    completed, released = (event for event in events if "outage_seconds" in event.data)
    assert completed.id == "switchover.completed/reign-10"
    assert completed.data["outage_seconds"] == outage
    assert released.data["outage_seconds"] == (outage and outage + 1)


def test_a_later_promotion_does_not_complete_a_switchover_that_failed() -> None:
    """The hook of pg2 refuses, pg3 takes over, and then hands over to pg2."""
    changes: list[Message] = []
    for number, (former, leader) in enumerate(
        [("pg1", "pg2"), ("pg2", "pg3"), ("pg3", "pg2")]
    ):
        name = {"incident": f"reign-{10 + number}"}
        began = {"member": former, "began_at": 100.1 + number / 10}
        changes += (
            opened("notice").model_copy(update=name | began),
            NOTED.model_copy(update=name | {"leader": leader, "change": "planned"}),
        )
    events = translate_all(*changes, PROMOTED)
    assert [one.id for one in events if "completed" in one.id] == [
        "switchover.completed/reign-12"
    ]


def test_a_switchover_or_the_loss_of_another_upstream_is_no_suspicion() -> None:
    for request in (REQUEST, REQUEST.model_copy(update={"leader": None})):
        requested = snapshot("pg1", 10, "a", failover=request)
        assert translate_all(requested, STREAM_ENDED) == []
    cascade = FollowLeader(upstream=FROM_PG2, check_divergence=False, reason=CHANGED)
    assert translate_all(LED, cascade, STREAM_ENDED, by="pg3") == []


def test_switchover_request_and_outcome_are_published() -> None:
    request = SwitchoverRequested(
        request="pg2/7/r1",
        caller=CALLER,
        action="switchover",
        leader="pg2",
        candidate="pg9",
        scheduled_at=None,
    )
    responses = {
        412: ["switchover.refused"],
        503: ["switchover.failed"],
        202: ["switchover.scheduled"],
        200: [],
    }
    for status, then in responses.items():
        response = RequestAnswered(request="pg2/7/r1", status=status, body="so")
        events = translate_all(request, response, response)
        assert names(events) == ["switchover.requested", *then]
    assert translate_all(request)[0].data["by"] == "10.0.0.9"
    assert (
        translate_all(RequestAnswered(request="pg2/7/r2", status=412, body="no")) == []
    )
    cancelled = SwitchoverCancelRequested(request="pg2/7/r3", caller=CALLER)
    deleted = RequestAnswered(request="pg2/7/r3", status=200, body="deleted")
    assert names(translate_all(cancelled, deleted)) == ["switchover.cancelled"]


def test_member_state_is_published_only_on_change() -> None:
    shown = OwnMemberChanged(document='{"state":"running","role":"replica"}')
    tagged = OwnMemberChanged(document='{"state":"running","role":"replica","tags":{}}')
    events = translate_all(shown, tagged, OwnMemberChanged(document="no JSON"))
    assert names(events) == ["member.state_changed"]


def test_pause_event_is_derived_from_configuration() -> None:
    def seen(config: str | None) -> tuple[Message, Message]:
        shown = PG1.model_copy(update={"config": config, "config_revision": 5})
        changed = ConfigurationKeyChanged(removed=config is None)
        return ClusterObserved(view=shown), changed

    found, _ = seen('{"ttl": 30}')
    events = translate_all(found, *seen('{"ttl": 20, "pause": true}'), *seen(None))
    assert names(events) == [
        "configuration.changed",
        "pause.changed",
        "configuration.changed",
    ]
    assert events[0].data["options"] == ["pause", "ttl"]
    assert events[1].data == {"paused": True}
    assert events[2].data["removed"] is True


def test_the_record_of_a_roll_is_no_change_of_the_configuration():
    messages = []
    for config in ('{"ttl": 30}', '{"ttl": 30, "roll": {}}', '{"ttl": 20}'):
        view = PG1.model_copy(update={"config": config})
        messages += ClusterObserved(view=view), ConfigurationKeyChanged(removed=False)
    del messages[1]
    assert [one.data["options"] for one in translate_all(*messages)] == [["ttl"]]


def change_configuration(*documents: dict) -> list[dict]:
    """Return the events of a member that sees these documents at revisions 0, 1 and so on."""
    messages: list[Message] = []
    for revision, document in enumerate(documents):
        update = {"config": json.dumps(document), "config_revision": revision}
        messages.append(ClusterObserved(view=PG1.model_copy(update=update)))
        messages += [ConfigurationKeyChanged(removed=False)] if revision else []
    return [one.data for one in translate_all(*messages)]


def test_change_names_its_author_and_the_former_value() -> None:
    before = {"ttl": 30, "postgresql": {"parameters": {"work_mem": "4MB"}}}
    after = {"postgresql": {"parameters": {"work_mem": "8MB", "jit": False}}}
    (event,) = change_configuration(before, with_author(before, after, 0, "ann@db1"))
    assert (event["by"], event["options"]) == ("ann@db1", ["postgresql", "ttl"])
    assert [tuple(one.values()) for one in event["changes"]] == [
        ("postgresql.parameters.jit", None, "false"),
        ("postgresql.parameters.work_mem", "4MB", "8MB"),
        ("ttl", "30", None),
    ]


def test_author_is_not_blamed_for_the_write_of_another_program() -> None:
    first = {"ttl": 30}
    anns = with_author(first, {"ttl": 40}, 0, "ann")
    bobs = with_author(anns, {"ttl": 50}, 1, "bob")
    edited, put_back = bobs | {"ttl": 60}, anns
    events = change_configuration(first, anns, bobs, edited, put_back)
    assert [one["by"] for one in events] == ["ann", "bob", None, None]
    (seen_together,) = change_configuration(first, anns | {"loop_wait": 5})
    assert seen_together["by"] is None


def test_changed_secret_is_named_but_not_shown() -> None:
    def configure(secret: str) -> dict:
        parameters = {
            "archive_command": f"copy --key {secret} %p",
            "app.password": secret,
            "app.source": f"host=a password={secret}",
        }
        return {"postgresql": {"parameters": parameters}, "secrets": {"a": secret}}

    (event,) = change_configuration(configure("hunter2"), configure("hunter3"))
    assert len(event["changes"]) == 4
    assert "hunter" not in json.dumps(event)


@pytest.mark.parametrize(
    "odd",
    [
        {"last_change": 5, "a": {}},
        {"last_change": {"by": 5}, "\ud800": "\ud800"},
        {"a": json.loads('{"a":' * 2000 + "1" + "}" * 2000)},
    ],
)
def test_any_document_in_the_dcs_gives_an_event(odd: dict) -> None:
    (event,) = change_configuration({}, odd)
    assert (event["by"], len(event["options"])) == (None, 1)


def test_only_unexpected_postmaster_exit_is_published_as_crash() -> None:
    ended = PostmasterExited(
        pid=5, exit_status=None, signal=9, expected=True, control=None
    )
    crash = ended.model_copy(update={"expected": False})
    assert names(translate_all(ended, crash)) == ["postgres.crashed"]


@pytest.mark.parametrize(
    ("status", "state", "count"),
    [
        (0, "shut down", 0),
        (None, "shut down", 0),
        (0, "in production", 1),
        (1, "shut down", 1),
    ],
)
def test_a_clean_manual_shutdown_is_no_crash(status, state, count):
    exited = PostmasterExited(
        pid=7, exit_status=status, signal=None, expected=False, control=control(state)
    )
    assert len(translate_all(exited)) == count


def test_the_exit_of_a_server_of_initdb_is_no_crash() -> None:
    exited = PostmasterExited(
        pid=7, exit_status=None, signal=None, expected=False, control=None
    )
    for role, count in (("uninitialized", 0), ("primary", 1)):
        memory = INITIAL_STATE.model_copy(update={"role": role})
        assert len(translate_all(exited, memory=memory)) == count


def test_repeated_slot_error_is_published_once() -> None:
    refused = SlotRefused(name="pg3", change="dropped", error="is active")
    other = refused.model_copy(update={"error": "no such slot"})
    messages = (LED, refused, refused, other)
    assert names(translate_all(*messages, by="pg1")) == ["slot.refused"] * 2
    assert translate_all(*messages) == []


def test_initially_empty_standby_names_are_not_published() -> None:
    none = StandbyNamesFound(value="", lsn=None)
    events = translate_all(
        LED, none, StandbyNamesFound(value="pg3", lsn=None), none, by="pg1"
    )
    assert [e.data["names"] for e in events] == ["pg3", ""]


def test_standby_names_are_published_once_the_member_leads():
    assert translate_all(LED, RELEASE) == []
    event, _ = translate_all(LED, RELEASE, *ELECTED)
    assert event.data == {"names": "pg3", "previous": None}


def test_every_handled_kind_is_a_message_type() -> None:
    assert MESSAGE_TYPES.keys() >= KINDS


# The journals of a real failover and a switchover.


@pytest.fixture(scope="module")
def demo() -> dict[str, list[JournalRecord]]:
    return {name: records_of(name) for name in NAMES}


@cache
def records_of(name: str) -> list[JournalRecord]:
    return [item for item in scan(DEMO / name) if isinstance(item, JournalRecord)]


def read(
    name: str, records: Sequence[JournalRecord], memory: str | None = None
) -> EventReader:
    reader = EventReader(Reporter("demo", name), memory)
    for record in records:
        reader.read(record)
    return reader


def events_in(
    reader: EventReader, records: Sequence[JournalRecord]
) -> list[CloudEvent]:
    return [event for record in records for event in reader.read(record)]


def test_members_publish_one_failover_under_one_id(
    demo: dict[str, list[JournalRecord]],
) -> None:
    seen = {
        name: {
            event.key: event.traceparent
            for event in events_in(EventReader(Reporter("demo", name)), demo[name])
        }
        for name in NAMES
    }
    lost = "/regnal/demo#leader.lost/pg1/10"
    elected = "/regnal/demo#leader.elected/pg2/33"
    assert lost not in seen["pg1"], "pg1 was down"
    for key in (lost, elected):
        assert seen["pg2"][key] == seen["pg3"][key]
    promoted = next(k for k in seen["pg2"] if "postgres.promoted" in k)
    assert seen["pg2"][promoted][:35] == seen["pg2"][lost][:35]
    for events in seen.values():
        assert not any("switchover.refused" in key for key in events)


@settings(max_examples=20, deadline=None)
@given(data=st.data())
def test_reader_resumed_from_saved_state_yields_same_events(
    data: st.DataObject,
) -> None:
    name = data.draw(st.sampled_from(NAMES))
    records = records_of(name)
    cut = data.draw(st.integers(0, len(records)))
    whole = events_in(EventReader(Reporter("demo", name)), records)
    first = EventReader(Reporter("demo", name))
    before_cut = events_in(first, records[:cut])
    rest = events_in(
        EventReader(Reporter("demo", name), first.saved_state), records[cut:]
    )
    assert before_cut + rest == whole
    assert len({event.key for event in whole}) == len(whole)


def test_every_event_matches_its_schema(demo: dict[str, list[JournalRecord]]) -> None:
    for name in NAMES:
        for event in events_in(EventReader(Reporter("demo", name)), demo[name]):
            again = CloudEvent.model_validate_json(event.json_bytes())
            assert again == event
            event_type = EVENTS[event.type]
            assert (
                event_type.model_validate(event.data).model_dump(mode="json")
                == event.data
            )


def test_state_of_earlier_release_restores_leader_and_configuration() -> None:
    """Use the state that release `ef7dc73` stores in its outbox."""
    kept = TranslatorState.model_validate(
        {
            "reign": {"leader": "pg1", "revision": "10"},
            "is_led": True,
            "is_seen": True,
            "conn_urls": {"pg1": "postgres://pg1/postgres"},
            "config": '{"ttl":30}',
            "view_config": '{"ttl":30,"pause":true}',
            "config_revision": "5",
        }
    )
    changed, paused, elected, lost = translate_all(
        ConfigurationKeyChanged(removed=False),
        LeaderElected(member="pg1", previous=None),
        ClusterObserved(view=NO_LEADER),
        LeaderLost(previous="pg1"),
        memory=kept,
    )
    assert changed.data["options"] == ["pause"]
    assert paused.data["paused"] is True
    assert paused.id.endswith("/5")
    assert elected.data["conn_url"] == "postgres://pg1/postgres"
    assert lost.data["revision"] == "10"


def test_unreadable_reader_state_is_ignored() -> None:
    assert read("pg1", (), "rubbish").saved_state == read("pg1", ()).saved_state


HANGING = published(trouble="it hangs", trouble_code="CLIENTS_WAIT")


def test_outage_of_a_hung_leader_starts_before_it_reports_the_hang() -> None:
    suspected, *_, completed = translate_all(LED, HANGING, *REPLACED)
    assert suspected.data["symptom"] == "postgres_unresponsive"
    assert completed.data["outage_seconds"] == 17.0


def test_leader_that_no_longer_hangs_has_recovered() -> None:
    events = translate_all(LED, HANGING, HANGING, LEADING)
    assert names(events) == ["leader.suspected", "leader.recovered"]


RESTARTED = DaemonStarted.model_construct(incarnation=2, versions=())


@pytest.mark.parametrize("contact", [(), (STREAMING,), (WROTE,)])
def test_an_outage_is_dated_only_if_this_run_saw_the_leader_work(contact):
    *_, completed, settled = translate_all(
        LEADING, RESTARTED, LEADING, *contact, SILENT, *REPLACED, SETTLED
    )
    assert (completed.data["outage_seconds"] is None) == (not contact)
    assert settled.data["is_lower_bound"] == (not contact)


def test_a_timeout_without_any_heartbeat_dates_no_outage():
    silent = SILENT.model_copy(update={"last_beat_at": None})
    assert translate_all(LED, silent, *REPLACED)[-1].data["outage_seconds"] is None


@pytest.mark.parametrize(
    "trouble", [RESTARTED, opened().model_copy(update={"incident": "reign-33"})]
)
def test_a_duration_that_includes_later_trouble_is_no_lower_bound(trouble):
    data = translate_all(LED, *REPLACED, trouble, SETTLED)[-1].data
    assert (data["is_lower_bound"], data["is_prolonged"]) == (False, True)


@pytest.mark.parametrize(
    "signs",
    [
        (DCS_LOST, STREAM_ENDED, DCS_BACK),
        (
            DCS_LOST,
            DCS_BACK,
            published(trouble="it hangs", trouble_code="CLIENTS_WAIT"),
        ),
        (STREAM_ENDED, published(trouble="it hangs", trouble_code="CLIENTS_WAIT")),
        (published(state="crashed"), *[LEADING] * 5, STREAM_ENDED),
    ],
)
def test_a_symptom_that_may_be_late_dates_no_outage(signs):
    assert translate_all(LEADING, *signs, *REPLACED)[-1].data["outage_seconds"] is None


def test_a_fallback_to_local_standbys_is_published():
    data = {"site": "east", "is_cross_site": False, "standbys": ["pg2"]}
    (event,) = translate_all(CrossSiteChanged(**data | {"standbys": ("pg2",)}))
    assert (event.type, event.data) == ("regnal.cross_site.changed.v1", data)
