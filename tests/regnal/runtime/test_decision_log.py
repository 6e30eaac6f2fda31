"""Log output: the lines that monitoring matches, and the rule behind each decision."""

import json
import logging
from dataclasses import replace
from typing import Any

import pytest

from regnal.actors.election.rules import IDLE, LOG_TEXTS, RULES
from regnal.actors.election.state import Election
from regnal.actors.facts_update import update_facts
from regnal.actors.shared.candidates import ElectionCandidate
from regnal.actors.step import Step
from regnal.configuration.log_format import LogFormatOptions, make_formatter
from regnal.messages.base import Message
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.fencing import GuardFenced
from regnal.messages.incidents import (
    ExplanationFailed,
    FailoverHeld,
    FailoverReleased,
    IncidentAcknowledged,
    IncidentJudged,
    IncidentLapsed,
    IncidentOpened,
    IncidentSettled,
    LeadershipAllowed,
    LeadershipBarred,
)
from regnal.messages.lease import ReleaseLeader
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import ObservePostgres
from regnal.messages.probes import PeersProbed, PeerStatus
from regnal.messages.reasons import because
from regnal.messages.status import PublishIncidents
from regnal.messages.takeover import LeaderFellSilent
from tests.actors.builders import (
    HEARTBEAT,
    cluster_observed,
    configured,
    envelope,
    primary,
    sender,
)
from tests.actors.election.views import NEWCOMER, STANDBY, with_postgres, with_settings
from tests.regnal.runtime.logger_driver import LoggerDriver

COMMAND = ReleaseLeader(member="pg1", last_lsn=None, deadline=1.0)


@pytest.fixture(autouse=True)
def every_line(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "regnal")


def make_driver(**settings: Any) -> LoggerDriver:
    driver = LoggerDriver("pg1")
    driver("dcs", envelope(cluster_observed("pg1", "pg2", leader="pg2")), None)
    driver("configuration_files", envelope(configured(**settings)), None)
    return driver


def election_after(*messages: Message) -> Election:
    """Return the election state after `messages`; initially pg2 is the leader."""
    election = Election("pg1")
    for message in (
        configured(),
        cluster_observed("pg1", "pg2", leader="pg2"),
        *messages,
    ):
        election = update_facts(election, message, 100.0)
    return election


PG2_LEADS = election_after()


def decide(
    driver: LoggerDriver,
    rule: str,
    *emitted: Message,
    when: Message = HEARTBEAT,
    state: Election = PG2_LEADS,
    **facts: Any,
) -> None:
    driver("election", envelope(when), Step(state, emitted, rule, facts))


@pytest.mark.parametrize(
    ("rule", "line"),
    [
        ("keep_leading", "no action. I am (pg1), the leader with the lock"),
        (
            "keep_following",
            "no action. I am (pg1), a secondary, and following a leader (pg2)",
        ),
    ],
)
def test_heartbeat_line_matches_what_monitoring_expects(
    rule: str, line: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Covers docs/contracts.md#log-lines-that-monitoring-matches."""
    decide(make_driver(), rule, ObservePostgres())
    (record,) = caplog.records
    assert make_formatter(LogFormatOptions()).format(record).endswith(f"INFO: {line}")


def test_unresponsive_member_in_a_leader_race_is_logged(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """ELEC-10: logged with its URL, once until it responds again, even if its key is
    gone.
    """
    driver = make_driver()
    unresponsive = PeerStatus(name="pg2", answered=False, error="refused")
    driver("dcs", envelope(cluster_observed("pg1")), None)
    for peer in (
        unresponsive,
        unresponsive,
        PeerStatus(name="pg2", answered=True),
        unresponsive,
    ):
        driver("http", envelope(PeersProbed(peers=(peer,), asked_at=1.0)), None)
    line = "pg2 does not respond at http://pg2:8008/patroni: refused"
    assert [record.getMessage() for record in caplog.records] == [line, line]


@pytest.mark.parametrize("responds", [False, True])
def test_standby_logs_that_it_waits_for_the_lease_of_an_unresponsive_leader(
    responds: bool, caplog: pytest.LogCaptureFixture
) -> None:
    peers = (PeerStatus(name="pg2", answered=responds),)
    race = replace(PG2_LEADS.race, suspicious_since=1.0, peers=peers, peers_at=2.0)
    decide(make_driver(), "keep_following", state=replace(PG2_LEADS, race=race))
    assert ("for its lease to expire" in caplog.text) != responds


def test_standby_logs_that_it_waits_while_the_heartbeats_are_missing(
    caplog: pytest.LogCaptureFixture,
) -> None:
    reason = because("LEADER_SILENT", member="pg1", leader="pg2")
    race = replace(PG2_LEADS.race, unfit=reason)
    decide(make_driver(), "keep_following", state=replace(PG2_LEADS, race=race))
    assert "for its lease to expire" in caplog.text


def test_rule_without_a_reason_is_logged_without_one(
    caplog: pytest.LogCaptureFixture,
) -> None:
    decide(make_driver(), "let_members_with_data_begin")
    assert caplog.messages[-1] == "not bootstrapping a new cluster"


def test_fencing_is_not_attributed_to_the_lease_alone(
    caplog: pytest.LogCaptureFixture,
) -> None:
    fenced = GuardFenced(postmaster_pid=7, at=1.0, late_by=0.0)
    make_driver()("guard", envelope(fenced), None)
    assert "or too few standbys acknowledged" in caplog.text


def test_missing_heartbeats_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    silent = LeaderFellSilent(leader="pg2", revision=3, last_beat_at=None)
    make_driver()("heartbeat", envelope(silent), None)
    assert "No heartbeat from the leader pg2" in caplog.text


def test_stopped_member_does_not_log_that_it_is_following(
    caplog: pytest.LogCaptureFixture,
) -> None:
    driver = make_driver()
    gone = PhaseChanged(
        phase="absent", previous="standby", state="stopped", intent=None
    )
    state = election_after(gone)
    reason = because("DATA_DIRECTORY_INVALID", directory="the data directory")
    rule = "refuse_an_unusable_data_directory"
    decide(driver, rule, when=gone, state=state, reason=reason)
    decide(driver, "keep_following", ObservePostgres(), state=state)
    assert caplog.messages[1:] == [
        f"not starting postgres because {reason}",
        "no action. I am (pg1), and postgres is not running",
    ]


def test_empty_member_logs_that_it_waits_for_a_leader(
    caplog: pytest.LogCaptureFixture,
) -> None:
    state = replace(NEWCOMER, cluster=cluster_observed("pg1", leader=None).view)
    decide(make_driver(), "keep_following", ObservePostgres(), state=state)
    assert caplog.messages == ["waiting for leader to bootstrap"]


def test_every_rule_has_a_log_text() -> None:
    assert {rule.__name__ for rule in RULES} - set(LOG_TEXTS) == set()


def test_former_leader_does_not_log_that_it_follows_itself(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The DCS is unreachable, and its last known state names this member as the leader."""
    state = election_after(cluster_observed("pg1", "pg2", leader="pg1"))
    decide(make_driver(), "keep_following", ObservePostgres(), state=state)
    (record,) = caplog.records
    assert (
        record.getMessage()
        == "no action. I am (pg1), a secondary, and there is no leader"
    )


def test_names_that_postgres_cannot_distinguish_are_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    ambiguous_names = ("b\u00f6", "b\u00fc")
    driver = make_driver(synchronous_mode="on")
    for _ in range(2):
        driver("dcs", envelope(cluster_observed("pg1", *ambiguous_names)), None)
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert "b\u00f6 and b\u00fc" in record.getMessage()
    make_driver()("dcs", envelope(cluster_observed("pg1", *ambiguous_names)), None)
    assert len(caplog.records) == 1


def test_wal_reader_that_uses_a_standbys_name_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    driver = make_driver(synchronous_mode="on")
    driver("dcs", envelope(cluster_observed("pg1", "pg2")), None)
    copy = sender("pg2", pid=4711, replay_lsn=None)
    for senders in ((sender("pg2"), copy), (sender("pg2"), copy), (sender("pg2"),)):
        driver("postgres", envelope(primary(senders=senders)), None)
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert "the standby pg2" in record.getMessage()
    assert "4711" in record.getMessage()


def test_dcs_error_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    unreachable = StoreUnreachable(
        error="consul: No cluster leader", unanswered_for=10.0
    )
    make_driver()("dcs", envelope(unreachable), None)
    (record,) = caplog.records
    assert record.levelname == "WARNING"
    assert "DCS is not accessible: consul: No cluster leader;" in record.getMessage()


@pytest.mark.parametrize("paused", [False, True])
def test_standby_without_the_dcs_names_no_leader(
    paused: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """DCS-06: repeated on every cycle, so that the end of the log shows it."""
    state = replace(election_after(configured(paused=paused)), store_lost_at=1.0)
    decide(make_driver(), "keep_following", state=state)
    assert caplog.messages[-1] == f"{'PAUSE: ' * paused}DCS is not accessible"


@pytest.mark.parametrize(
    ("leader", "expected_text"),
    [
        ("pg1", ", the leader with the lock"),
        ("pg2", ", a secondary, and following a leader (pg2)"),
        (None, ""),
    ],
)
def test_heartbeat_line_has_a_prefix_while_paused(
    caplog: pytest.LogCaptureFixture, leader: str | None, expected_text: str
) -> None:
    state = election_after(
        configured(paused=True), cluster_observed("pg1", "pg2", leader=leader)
    )
    decide(make_driver(), "keep_hands_off_in_pause", state=state)
    assert caplog.messages[-1] == f"PAUSE: no action. I am (pg1){expected_text}"


def test_operation_in_progress_is_logged_by_name(
    caplog: pytest.LogCaptureFixture,
) -> None:
    restarts = PhaseChanged(
        phase="restarting", previous="standby", state="restarting", intent=None
    )
    decide(make_driver(), "wait_for_the_supervisor", state=election_after(restarts))
    assert caplog.messages[-1] == "restart in progress"


@pytest.mark.parametrize("rule", [r.__name__ for r in RULES if r.__name__ not in IDLE])
def test_every_decision_names_its_rule(
    rule: str, caplog: pytest.LogCaptureFixture
) -> None:
    """LOG-08, P-LOG-05: each log line starts with the fixed text that monitoring
    matches, and ends with the rule name that the journal and `regnal explain` use. This
    also holds for a demotion.
    """
    decide(make_driver(), rule, COMMAND, reason="a reason")
    owner, line = (make_formatter(LogFormatOptions()).format(r) for r in caplog.records)
    assert owner.endswith("INFO: Lock owner: pg2; I am pg1")
    line = line.partition("INFO: ")[2]
    assert line.endswith(f" rule={rule}")
    assert line.startswith(LOG_TEXTS[rule].partition("{")[0])
    as_json = make_formatter(LogFormatOptions(type="json")).format(caplog.records[-1])
    assert json.loads(as_json)["rule"] == rule


def test_member_that_yields_the_race_logs_the_reason_immediately(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """P-ELEC-01: another member is the leader by the next cycle."""
    reason = because("CANDIDATE_LOWER_PRIORITY", member="pg1", best="pg3")
    judged = (
        ElectionCandidate("pg3", because("BEST")),
        ElectionCandidate("pg1", reason),
    )
    rule = "leave_the_race_to_a_better_one"
    driver = make_driver()
    decide(driver, rule, when=COMMAND, candidates=judged)
    line = "not trying to take the leader lock yet because pg1 has a lower"
    assert caplog.messages[-1].startswith(line)
    decide(driver, rule, when=COMMAND)
    assert len(caplog.messages) == 2, "once"
    decide(driver, rule)
    assert caplog.messages[-1].startswith(line)


def opened(severity: Any) -> IncidentOpened:
    return IncidentOpened(
        incident="reign-7",
        what="reign_ended",
        weight=severity,
        member="pg1",
        began="",
        began_at=0.0,
        text="pg2 holds the leader key, which pg1 had",
        includes=(),
    )


def judged(cause: str) -> IncidentJudged:
    return IncidentJudged(
        incident="reign-7",
        cause=cause,
        root=cause,
        sentence="PostgreSQL of pg1 was killed; pg2 took over",
        outage=0.5,
        author=None,
    )


ACKNOWLEDGED = IncidentAcknowledged(incident="reign-7", by="ann", at="", comment="ok")
BARRED = LeadershipBarred(incident="reign-7", reason=because("SHUTDOWN"))


@pytest.mark.parametrize(
    ("message", "level", "words"),
    [
        (opened("outage"), "WARNING", "open until `regnalctl ack reign-7`"),
        (opened("notice"), "INFO", "(requested change): pg2 holds the leader key"),
        (
            IncidentSettled(incident="reign-7", leader="pg2", settled="", lasted=1.25),
            "INFO",
            "reign-7 is settled: the cluster has a working leader",
        ),
        (ACKNOWLEDGED, "INFO", "was acknowledged by ann: ok"),
        (
            IncidentLapsed(incident="reign-7", at=""),
            "WARNING",
            "too many open incidents",
        ),
        (judged("postgres_killed"), "WARNING", "pg2 took over [postgres_killed]"),
        (judged("switchover"), "INFO", "pg2 took over [switchover]"),
        (
            ExplanationFailed(incident="reign-7", error="too long"),
            "WARNING",
            "could not be explained: too long",
        ),
        (
            FailoverHeld(incident="reign-7", leader="pg2", until=1.0),
            "WARNING",
            "min_time_between_failovers",
        ),
        (FailoverReleased(incident="reign-7"), "INFO", "possible again"),
        (
            BARRED,
            "ERROR",
            "This member cannot be the leader (crash_loop_limit): the daemon is stopping",
        ),
        (
            LeadershipAllowed(incident="reign-7"),
            "INFO",
            "This member can be the leader again",
        ),
    ],
)
def test_each_incident_message_is_logged_in_one_line(
    message: Message, level: str, words: str, caplog: pytest.LogCaptureFixture
) -> None:
    is_outcome = isinstance(message, IncidentJudged | ExplanationFailed)
    if is_outcome:
        make_driver()("incident_keeper", envelope(message), None)
    else:
        step = Step(None, (message, PublishIncidents(document="[]")), "x")
        make_driver()("incidents", envelope(HEARTBEAT), step)
    (record,) = caplog.records
    assert record.levelname == level
    assert words in record.getMessage()


def test_foreign_data_is_logged_during_a_pause(
    caplog: pytest.LogCaptureFixture,
) -> None:
    foreign = with_postgres(STANDBY, system_identifier="1" * 19)
    decide(
        make_driver(),
        "keep_hands_off_in_pause",
        state=with_settings(foreign, paused=True),
    )
    assert "system ID has changed while in paused mode" in caplog.text
