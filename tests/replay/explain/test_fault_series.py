"""Reports on a series of simulated faults agree with what the simulated clients saw.

Each fault leaves state behind that must not affect the report on the next one. Each
journal is also explained alone.
"""

from math import inf
from random import Random

import pytest

from regnal.replay.explain.investigation import Investigation
from regnal.replay.rendering.text import render_text
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.host import EPOCH_US
from regnal.replay.simulation.run import RunSpec, simulate

pytestmark = [pytest.mark.heavy, pytest.mark.slow]

NAMES = ("pg1", "pg2", "pg3")

INTERVAL = 80
"""Seconds between two faults, within which the cluster recovers."""

TOLERANCE = 2.5
"""Seconds by which a client can notice the ends of an outage later than a journal."""

CAUSES = {
    "kill_host @primary 40": {"host_lost"},
    "kill_host @primary 8": {"host_lost"},
    "kill_daemon @primary 40": {"daemon_killed", "fenced_by_guard"},
    "freeze_daemon @primary 40": {"daemon_frozen", "daemon_stalled", "fenced_by_guard"},
    "kill_postgres @primary": {"postgres_killed", "postgres_crashed"},
    "kill_backend @primary": {"backend_crashed"},
    "freeze_postgres @primary 15": {"postgres_frozen"},
    "freeze_postgres @primary 40": {"postgres_frozen"},
    "stop_postgres @primary": {"postgres_stopped_by_hand"},
    "restart_postgres @primary": {"restart_requested"},
    "stop_daemon @primary 20": {"leader_shut_down"},
    "switchover @standby": {"switchover"},
    "cut_from_store @primary 40": {"leader_cut_off_from_dcs"},
    "store_down 40": {"dcs_down"},
    "delete_leader_key": {"dcs_key_deleted"},
}
"""The root causes that are true of each fault."""

MODES = (
    {},
    {"synchronous_mode": "on"},
    {"synchronous_mode": "quorum", "takeover_after": 2},
)


def find_false_statement(report, fault, seen):
    """Return what the report wrongly states as certain, or None. `seen` is the time for
    which the clients could not write after the fault.
    """
    verdict, outage = report.verdict, report.outage
    if verdict.certainty == "shown" and verdict.root not in CAUSES[fault]:
        return "cause"
    if outage.certainty != "at_most" and outage.seconds > seen + TOLERANCE:
        return f"longer than {seen:.1f} s"
    longest = outage.seconds
    if outage.certainty == "at_least" or outage.excludes_shutdown:
        longest = inf
    return f"shorter than {seen:.1f} s" if longest < seen - TOLERANCE else None


@pytest.mark.parametrize("seed", range(6))
def test_reports_agree_with_the_clients(seed, tmp_path):
    random = Random(seed)
    faults = random.sample(sorted(CAUSES), 3)
    starts = [INTERVAL * number + 40 for number in range(len(faults))]
    schedule = tuple(map(parse_fault, map("{} {}".format, starts, faults, strict=True)))
    result = simulate(RunSpec(NAMES, seed, schedule, random.choice(MODES)), tmp_path)
    assert not result.has_failed, result.reason
    seen = [
        sum(
            one.duration
            for one in result.outages
            if -1 < one.started - at < INTERVAL - 1
        )
        for at in starts
    ]
    false = []
    for members in (NAMES, *((name,) for name in NAMES)):
        found = Investigation({name: tmp_path / name for name in members})
        missed = {n for n, seconds in enumerate(seen) if seconds > TOLERANCE}
        for incident in (one for one in found.incidents if one.outage):
            report = found.build_report(incident, with_records=False)
            # An upper bound can begin at the last sign of life before the fault.
            number = int((report.began - EPOCH_US / 1e6 - starts[0] + 15) // INTERVAL)
            missed.discard(number)
            if what := find_false_statement(report, faults[number], seen[number]):
                false.append(
                    f"{members} {faults[number]}: {what}: {report.verdict.sentence}"
                )
        if members == NAMES:
            false += [f"{faults[number]}: no outage" for number in missed]
    assert not false, "\n".join(false)


@pytest.mark.parametrize(
    ("faults", "root", "certainty"),
    [
        (["40 kill_host pg3 20"], "host_lost", "shown"),
        (["40 kill_daemon pg3 20"], "daemon_killed", "shown"),
        (["40 kill_daemon pg3 20", "50 kill_postgres pg3"], "host_lost", "probable"),
        (
            ["30 pause 60", "35 stop_postgres pg3", "50 kill_daemon pg3 20"],
            "daemon_killed",
            "shown",
        ),
    ],
)
def test_host_of_a_standby_is_blamed_only_with_evidence(
    faults, root, certainty, tmp_path
):
    schedule = tuple(map(parse_fault, faults))
    assert not simulate(RunSpec(NAMES, 0, schedule, {}), tmp_path).has_failed
    found = Investigation({name: tmp_path / name for name in NAMES})
    reports = (found.build_report(one, with_records=False) for one in found.incidents)

    (verdict,) = (one.verdict for one in reports if one.kind == "daemon_interrupted")

    assert (verdict.root, verdict.certainty) == (root, certainty)


def test_report_says_that_postgres_may_have_frozen_with_its_daemon(tmp_path):
    faults = ("40 freeze_daemon @primary 45", "40 freeze_postgres @primary 45")
    schedule = tuple(map(parse_fault, faults))
    assert not simulate(RunSpec(NAMES, 0, schedule, {}), tmp_path).has_failed
    found = Investigation({name: tmp_path / name for name in NAMES})

    report = found.build_report(found.find("latest"), with_records=False)

    assert report.outage.stalled_since == pytest.approx(
        EPOCH_US / 1e6 + 40, abs=TOLERANCE
    )
    assert "s before that if PostgreSQL was frozen too" in report.verdict.sentence


@pytest.mark.parametrize(
    ("crash", "root", "bound"),
    [
        ("40.5 kill_postgres", "postgres_killed", "at_least"),
        ("39.8 kill_backend", "backend_crashed", "at_most"),
    ],
)
def test_a_stall_around_a_crash_is_named_and_makes_the_outage_a_bound(
    crash, root, bound, tmp_path
):
    faults = sorted(("40 freeze_daemon @primary 5", f"{crash} @primary"))
    schedule = tuple(map(parse_fault, faults))
    assert not simulate(RunSpec(NAMES, 0, schedule, {}), tmp_path).has_failed
    found = Investigation({name: tmp_path / name for name in NAMES})

    report = found.build_report(found.find("latest"), with_records=False)

    assert (report.verdict.root, report.outage.certainty) == (root, bound)
    note = f"during this incident, the daemon of {report.former} did not run for 5.0 s"
    assert note in render_text(report, width=1000)


def test_a_deleted_key_is_not_attributed_to_the_release_of_the_previous_term(tmp_path):
    schedule = tuple(map(parse_fault, ("35 store_down 23", "61 delete_leader_key")))
    assert not simulate(RunSpec(("pg1",), 0, schedule, {}), tmp_path).has_failed
    found = Investigation({"pg1": tmp_path / "pg1"})

    causes = [found.build_report(one).verdict.cause for one in found.incidents]

    assert causes == ["bootstrap", "dcs_down", "dcs_key_deleted"]


def test_a_key_that_expired_in_failsafe_mode_is_not_reported_as_deleted(tmp_path):
    schedule = (parse_fault("35 cut_from_store @primary 50"),)
    spec = RunSpec(NAMES, 0, schedule, {"failsafe_mode": True})
    assert not simulate(spec, tmp_path).has_failed
    found = Investigation({name: tmp_path / name for name in NAMES})

    (loss,) = (one for one in found.incidents if one.kind == "leader_key_lost")

    assert found.build_report(loss).verdict.cause == "leader_cut_off_from_dcs"


LOST = "40.01 kill_host @sync 60"


@pytest.mark.parametrize(
    ("faults", "is_strict", "wait"),
    [
        ([], False, None),
        (["40.8 freeze_daemon pg2 15"], False, None),
        (["40.8 kill_daemon pg2 12"], False, None),
        ([LOST], False, 1.25),
        ([LOST, "40.8 store_down 5"], False, 5.5),
        ([LOST, "40.8 store_down 12", "49 kill_postgres pg2"], False, 8.2),
        ([LOST, "40.9 kill_postgres @primary"], False, None),
        (
            ["40.01 kill_host pg1 8", "40.01 kill_host pg3 8", "41.3 store_down 0.7"],
            True,
            9.0,
        ),
    ],
)
def test_commits_that_wait_for_lost_standbys_after_a_restart_are_reported(
    faults, is_strict, wait, tmp_path
):
    schedule = tuple(map(parse_fault, ["40 kill_postgres @primary", *faults]))
    settings = {"synchronous_mode": "on", "synchronous_mode_strict": is_strict}
    result = simulate(RunSpec(NAMES, 0, schedule, settings), tmp_path)
    assert not result.has_failed, result.reason
    found = Investigation({name: tmp_path / name for name in NAMES})
    incident = next(one for one in found.incidents if one.outage)
    outage = found.build_report(incident, with_records=False).outage
    assert (outage.standby_wait or 0) == pytest.approx(wait or 0, abs=1.5)
    assert outage.seconds > (outage.standby_wait or 0)
