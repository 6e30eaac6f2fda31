"""Each check of the service rejects a false statement and accepts a true one."""

from types import SimpleNamespace

import pytest

from tests.faults.checkers import WritableInterval
from tests.faults.lab import SHORT_TIMINGS
from tests.faults.service_checkers import (
    Outage,
    ReportedOutage,
    check_health,
    check_lasting_fault,
    check_reports,
    check_risk,
    check_second_primary,
    check_verdicts,
    find_outages,
)
from tests.faults.status_watch import StatusSample
from tests.faults.test_checkers import operation
from tests.oracle.truth import Period

OUTAGE = Outage(Period(100, 150), "pg1")

DENIED = 'FATAL:  could not open file "global/pg_filenode.map": Permission denied'
FULL = "FATAL:  remaining connection slots are reserved"


def rows(since, until, server="pg1"):
    return [
        operation("append", tenth / 10, server=server)
        for tenth in range(10 * since, 10 * until + 1)
    ]


def with_logins(error, result="failed"):
    """Return a history in which old sessions commit, and logins fail from 20 to 40."""
    logins = [
        operation("login", at, result=result, error=error)
        if 20 <= at <= 40
        else operation("login", at)
        for at in range(60)
    ]
    return sorted(rows(0, 60) + logins, key=lambda one: one.ended)


def sample(member, at, primary=503, **fields):
    return StatusSample(member, at, at + 0.01, primary, **fields)


def report(since, seconds, accuracy="measured"):
    return ReportedOutage(Period(since, since + seconds), accuracy)


def limits_of(mismatches):
    return [one.limit or "fails" for one in mismatches]


@pytest.mark.parametrize(
    ("history", "seconds"),
    [
        (rows(0, 10) + rows(22, 30, "pg2"), [12]),
        (with_logins(DENIED), [20]),
        (with_logins(FULL), []),
        (with_logins("timed out", "unknown"), []),
    ],
)
def test_outage_is_a_gap_or_a_refusal_of_every_client(history, seconds):
    assert [round(one.period.seconds) for one in find_outages(history)] == seconds


@pytest.mark.parametrize(
    ("reports", "passes"),
    [
        ([report(101, 48.5)], True),
        ([report(100, 20), report(120, 30)], True),
        ([report(120, 30, "at_least")], True),
        ([report(90, 60, "at_most")], True),
        ([], False),
        ([report(103, 47)], False),
        ([report(97, 53, "approximate")], False),
        ([report(140, 10, "at_least")], False),
        ([report(97, 53, "at_least")], False),
        ([report(103, 47, "at_most")], False),
        ([report(0, 250, "at_most")], False),
        ([report(20, 50)], False),
        ([report(100, 50), report(10, 45)], False),
    ],
)
def test_report_must_give_the_outage_of_the_clients(reports, passes):
    assert set(limits_of(check_reports([OUTAGE], reports))) == (
        set() if passes else {"fails"}
    )


def test_brief_gaps_need_no_report():
    gaps = [Outage(Period(at, at + 1), "pg1") for at in range(0, 16, 2)]
    assert not list(check_reports(gaps, []))


@pytest.mark.parametrize(
    ("reports", "limit"),
    [
        ([], "journal_stopped"),
        ([report(140, 10, "at_least")], "journal_stopped"),
        ([report(0, 250, "at_most")], "journal_stopped"),
        ([report(140, 10)], "fails"),
        ([report(0, 150, "at_least")], "fails"),
    ],
)
def test_stopped_journal_excuses_no_false_report(reports, limit):
    found = check_reports([OUTAGE], reports, excuse="journal_stopped")
    assert limits_of(found) == [limit]


@pytest.mark.parametrize(
    ("stall", "limit"),
    [
        (Outage(Period(101, 150), "pg1"), "stalled_daemon"),
        (Outage(Period(110, 150), "pg1"), "fails"),
        (Outage(Period(100, 150), "pg2"), "fails"),
    ],
)
def test_only_a_stall_of_the_primarys_daemon_excuses_a_missing_report(stall, limit):
    assert limits_of(check_reports([OUTAGE], [], stalls=[stall])) == [limit]


@pytest.mark.parametrize(
    ("member", "at", "leader", "limits"),
    [
        ("pg2", 104, sample("pg1", 110, 200), []),
        ("pg2", 151, sample("pg1", 110, 200), []),
        ("pg2", 106, sample("pg1", 110, 200), ["fails"]),
        ("pg2", 106, sample("pg1", 110, 0), ["leader_key_remains"]),
        (
            "pg2",
            106,
            sample("pg1", 110, findings=("DCS_UNREACHABLE",)),
            ["leader_key_remains"],
        ),
        ("pg2", 114, sample("pg1", 110, 0), ["fails"]),
        ("pg2", 123, sample("pg1", 110, findings=("DCS_UNREACHABLE",)), ["fails"]),
        ("pg1", 106, sample("pg1", 110, 200), ["fails"]),
        ("pg1", 106, sample("pg1", 110, 0), ["dcs_loss_unnoticed"]),
        ("pg1", 110, sample("pg1", 112, 0), ["fails"]),
    ],
)
def test_verdict_is_not_safe_during_an_outage(member, at, leader, limits):
    samples = [sample(member, at, is_safe=True), leader]
    assert limits_of(check_verdicts([OUTAGE], samples, SHORT_TIMINGS)) == limits


@pytest.mark.parametrize(("at", "passes"), [(4, True), (6, False), (31, True)])
def test_verdict_is_not_safe_during_a_risk(at, passes):
    assert any(check_risk(Period(0, 30), [sample("pg1", at, is_safe=True)])) != passes


@pytest.mark.parametrize(
    ("history", "at", "status", "passes"),
    [
        (with_logins(FULL), 30, 200, True),
        (with_logins(FULL), 30, 503, False),
        (with_logins(DENIED), 22, 200, True),
        (with_logins(DENIED), 30, 200, False),
        (with_logins(DENIED), 30, 503, True),
        (rows(0, 60), 30, 0, True),
        (rows(0, 40) + rows(40, 60, "pg2"), 30, 503, True),
        (rows(0, 10) + rows(40, 60), 20, 200, True),
        (rows(0, 10) + rows(40, 60), 30, 200, False),
    ],
)
def test_health_check_follows_the_service(history, at, status, passes):
    assert any(check_health(history, [sample("pg1", at, status)])) != passes


@pytest.mark.parametrize(
    ("stated", "passes"), [([3], True), ([61.6], False), ([], False)]
)
def test_second_primary_is_reported_for_its_logged_time(stated, passes):
    incidents = [
        SimpleNamespace(kind="second_primary", began=0, ended=one) for one in stated
    ]
    found = check_second_primary(WritableInterval("pg2", 0, 2), incidents)
    assert any(found) != passes


@pytest.mark.parametrize(
    ("kind", "stated", "passes"),
    [("replica_lost", 79, True), ("replica_lost", 21, False), ("stall", 80, False)],
)
def test_incident_lasts_as_long_as_its_fault(kind, stated, passes):
    incident = SimpleNamespace(kind=kind, began=0, ended=stated)
    assert any(check_lasting_fault("replica_lost", 80, [incident])) != passes
