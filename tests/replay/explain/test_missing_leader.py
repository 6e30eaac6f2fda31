"""Conclusions about a former leader whose journal is missing.

pg1 last renewed its keys at 48; they expired at 78, and pg2 took over.
"""

from collections.abc import Callable
from typing import NamedTuple

import pytest

from regnal.messages.cluster import FailoverRequest
from regnal.replay.evidence.inferred_terms import estimate_last_alive
from regnal.replay.evidence.terms import find_terms
from regnal.replay.evidence.write_intervals import find_write_intervals
from regnal.replay.explain.cause_rules import find_root_cause
from regnal.replay.explain.classify import extract_symptoms
from regnal.replay.explain.clauses import describe_cause
from regnal.replay.explain.failover_blockers import find_blockers
from regnal.replay.explain.outage import measure_outage
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.symptoms import OutsideView
from regnal.replay.explain.two_primaries import warn_of_two_primaries
from tests.replay.scenarios import WALL, Scenario

REFUSED = "[Errno 111] Connection refused"
NO_RESPONSE = "no answer within 2.0 s"


def unresponsive_leader(
    error: str | None, *, streams_end: float | None = None, responds: bool = False
) -> Scenario:
    """Return the leader's loss as pg2 and pg3 saw it; `error` is the result of probing
    it.
    """
    scenario = Scenario("pg1", "pg2", "pg3").publishes("pg1", 20.0, 40.0, 48.0)
    if streams_end is not None:
        scenario.streams_end(streams_end)
    scenario.vanish("pg1", 48.0).key(None, 78.0)
    scenario.mark("pg3", 78.0, "member_left", member="pg1")
    peer = {"name": "pg1", "answered": responds, "error": error}
    scenario.mark("pg2", 78.3, "peers_probed", peers=[peer])
    return scenario.leads("pg2", 78.5).without("pg1")


class Case(NamedTuple):
    id: str
    scenario: Callable[[], Scenario]
    code: str
    phrase: str
    writes_ended: float
    """The time at which writes stopped, according to the available evidence."""


CASES = [
    Case(
        "no port responds",
        lambda: unresponsive_leader(NO_RESPONSE),
        "host_lost",
        "another member could not reach it",
        48.0,
    ),
    Case(
        "all processes died and the host refuses connections",
        lambda: unresponsive_leader(REFUSED, streams_end=49.0),
        "host_lost",
        "refused connections",
        49.0,
    ),
    Case(
        "PostgreSQL kept running without a daemon",
        lambda: unresponsive_leader(REFUSED, streams_end=75.5),
        "daemon_killed",
        "its port refuses connections",
        75.5,
    ),
    Case(
        "no member saw PostgreSQL exit",
        lambda: unresponsive_leader(REFUSED),
        "daemon_killed",
        "its host responded, but its daemon no longer did",
        48.0,
    ),
    Case(
        "PostgreSQL kept running and the daemon does not respond",
        lambda: unresponsive_leader(NO_RESPONSE, streams_end=75.5),
        "daemon_frozen",
        "it does not respond",
        75.5,
    ),
    Case(
        "the daemon responds but did not renew",
        lambda: unresponsive_leader(None, streams_end=75.5, responds=True),
        "leader_cut_off_from_dcs",
        "its daemon responded",
        75.5,
    ),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.id)
def test_most_probable_cause_is_inferred_from_the_other_members(case: Case) -> None:
    scenario = case.scenario()
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    _, finding = find_root_cause(extract_symptoms(analysis))
    assert (finding.code, finding.certainty) == (case.code, "probable")
    assert case.phrase in finding.detail
    assert finding.missing == ("the journal of pg1, the former leader",)
    assert measure_outage(analysis).since - WALL == pytest.approx(case.writes_ended)


@pytest.mark.parametrize(
    ("streams_end", "certainty"), [(49.0, "measured"), (70.0, "at_least")]
)
def test_silent_streams_do_not_show_that_writes_continued(streams_end, certainty):
    scenario = unresponsive_leader(NO_RESPONSE, streams_end=streams_end)
    context = OutageContext(scenario.evidence(), scenario.gap())
    assert measure_outage(context).certainty == certainty


def test_one_timed_out_probe_during_a_dcs_outage_shows_no_frozen_daemon() -> None:
    scenario = unresponsive_leader(NO_RESPONSE, streams_end=65.0)
    scenario.cut_from_dcs("pg2", 55.0, 77.0).cut_from_dcs("pg3", 55.0, 77.0)
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    _, finding = find_root_cause(extract_symptoms(analysis))
    assert (finding.code, finding.certainty) == ("dcs_down", "probable")


def test_daemon_that_nobody_probed_is_not_described_as_unresponsive() -> None:
    _, finding = find_root_cause([OutsideView(postgres="kept_running")])
    assert "respond" not in finding.detail
    assert "leader_cut_off_from_dcs" in finding.alternatives


def test_host_that_responds_is_not_described_as_lost() -> None:
    scenario = unresponsive_leader(REFUSED, streams_end=49.0)
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    _, finding = find_root_cause(extract_symptoms(analysis))
    assert describe_cause(finding, "pg1") == (
        "Probably pg1 was rebooted, or all its processes were killed (its host "
        "responded, but refused connections)"
    )


def test_earlier_stream_interruption_is_not_the_end_of_writes() -> None:
    """This happens after a switchover, or a PostgreSQL restart under the same leader."""
    scenario = Scenario("pg1", "pg2", "pg3").streams_end(20.0)
    for name in ("pg2", "pg3"):
        scenario.lane(name, "replication", 21.0, "streaming")
    scenario.publishes("pg1", 48.0).vanish("pg1", 48.0).key(None, 78.0)
    scenario.mark("pg3", 78.0, "member_left", member="pg1").leads("pg2", 78.5)
    outage = measure_outage(
        OutageContext(scenario.without("pg1").evidence(), scenario.gap())
    )
    assert outage.since - WALL == pytest.approx(48.0)
    assert outage.certainty == "at_most"


def test_idle_leader_is_assumed_alive_until_its_last_renewal() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").publishes("pg1", 10.0).vanish("pg1", 48.0)
    scenario.key(None, 78.0).mark("pg3", 78.0, "member_left", member="pg1")
    scenario.leads("pg2", 78.5).without("pg1")
    outage = measure_outage(OutageContext(scenario.evidence(), scenario.gap()))
    assert outage.since - WALL == pytest.approx(48.0)


def test_leader_that_published_until_the_takeover_is_a_lost_host() -> None:
    """The standbys close their streams themselves, which is no evidence about the
    leader.
    """
    scenario = Scenario("pg1", "pg2", "pg3").publishes("pg1", 20.0, 40.0, 48.0)
    scenario.vanish("pg1", 48.5)
    for name in ("pg2", "pg3"):
        scenario.mark(name, 50.5, "leader_fell_silent", leader="pg1")
    scenario.streams_end(51.0).mark("pg2", 51.2, "takeover_due", leader="pg1")
    scenario.key("pg2", 51.4).leads("pg2", 51.6).without("pg1")
    analysis = OutageContext(scenario.evidence(), scenario.gap())
    _, finding = find_root_cause(extract_symptoms(analysis))
    assert (finding.code, finding.certainty) == ("host_lost", "probable")
    # No heartbeat is recorded, so the last status is the last sign of life.
    assert measure_outage(analysis).since - WALL == pytest.approx(48.0)


def early_takeover(*, silent_at: float, streams_end: float) -> OutageContext:
    """Return a takeover from a leader whose last heartbeat arrived at 48.5."""
    scenario = Scenario("pg1", "pg2", "pg3").publishes("pg1", 20.0, 40.0, 48.0)
    scenario.vanish("pg1", 48.5).streams_end(streams_end)
    for name in ("pg2", "pg3"):
        scenario.mark(
            name, silent_at, "leader_fell_silent", leader="pg1", last_beat_at=48.5
        )
    peer = {"name": "pg1", "answered": False, "error": REFUSED}
    scenario.mark("pg2", silent_at + 0.6, "peers_probed", peers=[peer])
    scenario.mark("pg2", silent_at + 0.7, "takeover_due", leader="pg1")
    scenario.key("pg2", silent_at + 0.9).leads("pg2", silent_at + 1.1).without("pg1")
    return OutageContext(scenario.evidence(), scenario.gap())


def test_primary_that_outlives_an_early_takeover_is_no_second_writer() -> None:
    """Its daemon and guard were killed, and the next daemon finds it running."""
    scenario = Scenario("pg1", "pg2", "pg3", synchronous_mode="quorum").vanish(
        "pg1", 48.5
    )
    scenario.mark("pg2", 50.5, "leader_fell_silent", leader="pg1", last_beat_at=48.5)
    scenario.mark("pg2", 50.6, "takeover_due", leader="pg1").leads("pg2", 50.7)
    scenario.start("pg1", 55.0).lane("pg1", "postgres", 55.2, "primary")
    scenario.lane("pg1", "postgres", 55.5, "stopped")
    context = OutageContext(scenario.evidence(), scenario.gap())
    assert find_root_cause(extract_symptoms(context))[1].code == "daemon_killed"
    assert measure_outage(context).seconds == pytest.approx(2.3, abs=0.11)


def test_streams_that_end_with_the_heartbeats_show_a_lost_host() -> None:
    analysis = early_takeover(silent_at=50.5, streams_end=48.6)
    _, finding = find_root_cause(extract_symptoms(analysis))
    assert (finding.code, finding.certainty) == ("host_lost", "probable")
    assert measure_outage(analysis).since - WALL == pytest.approx(48.6)


def test_outage_starts_at_the_last_heartbeat_however_long_the_standbys_waited() -> None:
    outage = measure_outage(early_takeover(silent_at=53.5, streams_end=54.0))
    assert outage.since - WALL == pytest.approx(48.5)


def test_restart_of_a_leader_without_a_journal_is_a_probable_crash() -> None:
    """For example, a Patroni member: its key showed that it was not running."""
    scenario = (
        Scenario("pg1", "pg2", "pg3").publishes("pg1", 20.0, 30.0).streams_end(50.0)
    )
    scenario.publishes("pg1", 51.0, state="starting").publishes("pg1", 53.0, 60.0)
    for name in ("pg2", "pg3"):
        scenario.lane(name, "replication", 53.5, "streaming")
    analysis = OutageContext(scenario.without("pg1").evidence(), scenario.gap())
    _, finding = find_root_cause(extract_symptoms(analysis))
    assert (finding.code, finding.certainty) == ("postgres_crashed", "probable")
    assert analysis.outage.successor == "pg1"
    outage = measure_outage(analysis)
    assert outage.since - WALL == pytest.approx(50.0)
    assert outage.seconds == pytest.approx(3.0)


def test_response_before_lease_expiry_does_not_rule_out_a_lost_host() -> None:
    """For example, after a problem that was resolved just before the host was lost."""
    scenario = unresponsive_leader(NO_RESPONSE)
    responsive = {"name": "pg1", "answered": True, "error": None}
    scenario.mark("pg2", 49.0, "peers_probed", peers=[responsive])
    _, finding = find_root_cause(
        extract_symptoms(OutageContext(scenario.evidence(), scenario.gap()))
    )
    assert finding.code == "host_lost"


def test_crash_is_an_interruption_while_postgresql_is_still_restarting() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").exit("pg1", 50.0, signal=11)
    gap = scenario.gap()
    assert (gap.successor, gap.is_starting) == (None, True)
    assert scenario.incidents()[0].kind == "primary_interrupted"


def test_lost_host_is_inferred_even_if_the_dcs_keeps_its_member_key() -> None:
    """For example Kubernetes, where the member key is an annotation of the pod."""
    scenario = Scenario("pg1", "pg2", "pg3").publishes("pg1", 20.0, 40.0, 48.0)
    scenario.vanish("pg1", 48.0).key(None, 78.0).leads("pg2", 78.5).without("pg1")
    _, finding = find_root_cause(
        extract_symptoms(OutageContext(scenario.evidence(), scenario.gap()))
    )
    assert (finding.code, finding.certainty) == ("host_lost", "probable")


def restarted_leader() -> Scenario:
    """Return a leader that takes over at 40, and is seen to restart from 50 to 58."""
    scenario = Scenario("pg1", "pg2", "pg3").leads("pg2", 40.0, key_gone=39.0)
    scenario.publishes("pg2", 41.0, 45.0).streams_end(50.0, "pg3")
    return scenario.publishes("pg2", 51.0, state="starting").publishes("pg2", 58.0)


@pytest.mark.parametrize(
    ("dcs_lost", "expected"),
    [
        (30.0, ("at_most", 8.0, "postgres_crashed")),
        (44.0, ("at_least", 1.0, "dcs_down")),
    ],
)
def test_published_restart_gives_only_a_bound(
    dcs_lost: float, expected: tuple[str, float, str]
) -> None:
    """The key shows the end of a restart late. A DCS outage before the term is unrelated."""
    scenario = restarted_leader().lane("pg3", "store", dcs_lost, "unreachable")
    scenario.lane("pg3", "store", dcs_lost + 5, "reachable").without("pg1", "pg2")
    outage = scenario.incidents()[-1].outage
    assert outage is not None
    context = OutageContext(scenario.evidence(), outage)
    _, finding = find_root_cause(extract_symptoms(context))
    found = measure_outage(context)
    assert (found.certainty, round(found.seconds, 1), finding.code) == expected


def outage_of_the_dcs(*, is_promoted: bool) -> OutageContext:
    """Return what pg2 saw of a DCS outage from 50 to 130, in which its stream broke at 60."""
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 48.0).streams_end(60.0)
    scenario.lane("pg2", "store", 61.0, "unreachable")
    scenario.mark("pg2", 61.0, "store_unreachable", unanswered_for=11.0)
    scenario.lane("pg2", "replication", 65.0, "streaming")
    scenario.lane("pg2", "store", 130.0, "reachable").key(None, 130.0)
    scenario.mark("pg2", 130.0, "member_left", member="pg1")
    scenario.key("pg1", 130.3).publishes("pg1", 131.0)
    if is_promoted:
        scenario.history(2, "pg1", 130.5)
    scenario = scenario.without("pg1")
    return OutageContext(scenario.evidence(), scenario.gap())


def test_last_sign_of_life_does_not_lie_within_an_outage_of_the_dcs() -> None:
    context = outage_of_the_dcs(is_promoted=True)
    assert estimate_last_alive(
        context.evidence, context.outage.term
    ) - WALL == pytest.approx(50.0)
    outage = measure_outage(context)
    assert (outage.certainty, round(outage.since - WALL)) == ("at_least", 60)


def test_stream_that_resumed_without_a_promotion_gives_no_lower_bound() -> None:
    outage = measure_outage(outage_of_the_dcs(is_promoted=False))
    assert outage.certainty == "at_most" or outage.seconds < 2


@pytest.mark.parametrize(("requested_at", "is_cause"), [(48.5, True), (70.0, False)])
def test_request_is_the_cause_only_if_it_preceded_the_outage(requested_at, is_cause):
    request = {"leader": "pg1", "candidate": "pg2"}
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 48.0).streams_end(49.0)
    scenario.tracks["pg2"].leader_keys.append(
        scenario.tracks["pg2"]
        .leader_keys[-1]
        ._replace(
            when=scenario.when(requested_at),
            request=FailoverRequest(**request, scheduled_at=None, revision=1),
        )
    )
    scenario = (
        scenario.publishes("pg1", 70.0).leads("pg2", 72.0, key_gone=71.9).without("pg1")
    )
    _, root = find_root_cause(
        extract_symptoms(OutageContext(scenario.evidence(), scenario.gap()))
    )
    assert (root.code == "switchover") == is_cause


def test_observer_names_the_lag_that_kept_the_leader_key_free() -> None:
    scenario = Scenario("pg1", "pg2", "pg3", maximum_lag_on_failover=1000)
    scenario.publishes("pg2", 20.0, role="replica").publishes("pg1", 20.0, 48.0)
    scenario = (
        scenario.streams_end(49.0)
        .vanish("pg1", 48.0)
        .key(None, 78.0)
        .without("pg1", "pg2")
    )
    scenario.tracks["pg3"].is_observed = True
    (blocker,) = find_blockers(OutageContext(scenario.evidence(), scenario.gap()))
    assert (blocker.code, blocker.certainty) == ("no_eligible_candidate", "probable")
    assert "pg2 was 2800 bytes behind, and the limit is 1000" in blocker.detail


@pytest.mark.parametrize("is_observed", [False, True])
def test_upper_bound_includes_the_polling_interval_of_an_observer(is_observed) -> None:
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0).streams_end(50.0)
    scenario.publishes("pg1", 50.2, state="starting").publishes("pg1", 51.5)
    scenario = scenario.lane("pg2", "replication", 51.5, "streaming").without("pg1")
    scenario.tracks["pg2"].is_observed = is_observed
    outage = measure_outage(OutageContext(scenario.evidence(), scenario.gap()))
    assert (outage.certainty, outage.is_approximate) == ("at_most", is_observed)
    assert outage.seconds == pytest.approx(3 if is_observed else 1.5)


def test_leader_that_is_gone_has_a_probable_cause_before_its_key_expires() -> None:
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 48.0).streams_end(50.0)
    peer = {"name": "pg1", "answered": False, "error": REFUSED}
    scenario.mark("pg2", 51.0, "peers_probed", peers=[peer]).without("pg1")
    context = OutageContext(scenario.evidence(), scenario.gap())
    _, cause = find_root_cause(extract_symptoms(context))
    assert (cause.code, cause.certainty) == ("host_lost", "probable")


def test_leader_whose_journal_ends_is_lost_before_its_key_expires() -> None:
    scenario = Scenario("pg1", "pg2").streams_end(50.0)
    scenario.tracks["pg1"].runs[-1].last = scenario.when(49.0)
    peer = {"name": "pg1", "answered": False, "error": REFUSED}
    scenario.mark("pg2", 51.0, "peers_probed", peers=[peer])
    assert scenario.gap().before.until == WALL + 50.0


@pytest.mark.parametrize(
    "states", [("restarting", "crashed"), ("starting", "restart failed")]
)
def test_failed_restart_is_not_taken_for_a_crash(states: tuple[str, str]) -> None:
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 48.0).streams_end(50.0)
    reason = '{"code": "POSTGRES_CRASHED", "status": 1}'
    scenario.publishes("pg1", 50.1, state=states[0])
    scenario.publishes("pg1", 50.5, state=states[1], last_words=reason)
    scenario = scenario.leads("pg2", 53.0, key_gone=52.9).without("pg1")
    context = OutageContext(scenario.evidence(), scenario.gap())
    assert find_root_cause(extract_symptoms(context))[1].code == "restart_failed"


def test_paused_leader_can_resume_before_it_has_the_key_again() -> None:
    scenario = Scenario("pg1", "pg2").configures(10.0, paused=True)
    scenario.publishes("pg1", 20.0, 48.0).key(None, 50.0).streams_end(50.2)
    scenario.publishes("pg1", 50.1, state="stopped")
    scenario = scenario.key("pg1", 62.0).publishes("pg1", 62.1).without("pg1")
    found = measure_outage(OutageContext(scenario.evidence(), scenario.gap()))
    assert (found.certainty, round(found.seconds)) == ("at_most", 12)
    assert found.excludes_shutdown


@pytest.mark.parametrize("recovers", [False, True])
def test_published_hang_dates_the_outage(recovers: bool) -> None:
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 38.0)
    scenario.publishes("pg1", 50.0, hangs=True).publishes("pg1", 60.0)
    if not recovers:
        scenario.streams_end(60.1).leads("pg2", 60.5, key_gone=60.4)
    scenario = scenario.without("pg1")
    context = OutageContext(scenario.evidence(), scenario.gap())
    assert find_root_cause(extract_symptoms(context))[1].code == "postgres_frozen"
    assert measure_outage(context).seconds == pytest.approx(20.0, abs=1.5)


def test_reason_of_an_earlier_exit_is_not_the_cause() -> None:
    reason = '{"code": "POSTGRES_CRASHED", "status": 0}'
    scenario = Scenario("pg1", "pg2").publishes("pg1", 20.0, 50.0, last_words=reason)
    scenario = (
        scenario.streams_end(50.0).leads("pg2", 78.0, key_gone=77.9).without("pg1")
    )
    context = OutageContext(scenario.evidence(), scenario.gap())
    assert context.step_down_reason is None


def test_observed_primary_that_resumes_after_the_failover_causes_a_warning() -> None:
    scenario = Scenario("pg1", "pg2").key(None, 77.9, seen_by=("pg2",))
    scenario.tracks["pg1"].is_observed = True
    scenario.leads("pg2", 78.0).mark("pg2", 78.0, "leader_elected", member="pg2")
    scenario.mark("pg1", 95.0, "stall_noticed", missing=47.0)
    evidence = scenario.lane("pg1", "postgres", 95.3, "absent").evidence()
    terms = find_terms(evidence)
    intervals = find_write_intervals(evidence, terms)
    (warning,) = warn_of_two_primaries(evidence, terms, intervals, ())
    assert "the primary may have resumed" in warning.text


@pytest.mark.parametrize("had_dcs_outage", [False, True])
def test_last_sign_of_life_is_not_derived_from_a_lease_that_an_outage_extended(
    had_dcs_outage,
):
    scenario = unresponsive_leader(
        REFUSED, streams_end=45.0 if had_dcs_outage else 50.0
    )
    if had_dcs_outage:
        scenario.cut_from_dcs("pg2", 40.0, 48.0)
    context = OutageContext(scenario.evidence(), scenario.gap())

    last_sign_at = find_root_cause(extract_symptoms(context))[1].facts["last_sign_at"]

    assert last_sign_at == (None if had_dcs_outage else pytest.approx(WALL + 48.0))
