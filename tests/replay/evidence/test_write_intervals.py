"""The intervals in which each member accepted writes, and the evidence for them."""

from regnal.replay.evidence.evidence import Evidence
from regnal.replay.evidence.terms import find_terms
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.evidence.write_intervals import (
    close_recorded_intervals,
    find_split_brains,
    find_write_intervals,
)
from tests.replay.scenarios import END, WALL, Scenario


def intervals(scenario: Scenario) -> list[tuple[str, float, float, str]]:
    """Return each writable interval as (member, start, end, evidence), in boot clock
    seconds.
    """
    return [
        (
            one.member,
            round(one.since - WALL, 2),
            round(one.until - WALL, 2),
            one.end_evidence,
        )
        for one in writable_intervals(scenario.evidence())
    ]


def writable_intervals(evidence: Evidence) -> tuple[WriteInterval, ...]:
    return find_write_intervals(evidence, find_terms(evidence))


def test_interval_of_a_running_primary_is_open() -> None:
    assert intervals(Scenario("pg1", "pg2")) == [("pg1", 5.0, END, "open")]


def test_interval_ends_when_the_daemon_observes_the_exit() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0).leads("pg2", 60.0)
    assert intervals(scenario) == [
        ("pg1", 5.0, 50.0, "observed"),
        ("pg2", 60.1, END, "open"),
    ]


def test_unresponsive_server_accepts_no_writes() -> None:
    """WAIT-05: it accepts writes again if it recovers by itself."""
    scenario = Scenario("pg1", "pg2").lane("pg1", "service", 30.0, "silent")
    scenario.lane("pg1", "service", 42.0, "given").lane(
        "pg1", "service", 50.0, "silent"
    )
    scenario.exit("pg1", 70.0).leads("pg2", 71.0)
    assert [one[:3] for one in intervals(scenario)] == [
        ("pg1", 5.0, 30.0),
        ("pg1", 42.0, 50.0),
        ("pg2", 71.1, END),
    ]


def test_standbys_date_the_end_if_the_daemon_vanished() -> None:
    scenario = (
        Scenario("pg1", "pg2", "pg3").vanish("pg1", 48.0).streams_end(50.0, "pg3")
    )
    scenario.leads("pg2", 78.0, key_gone=77.9)
    assert intervals(scenario)[0] == ("pg1", 5.0, 50.0, "standbys")


def test_guard_record_dates_the_end_if_it_fenced() -> None:
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0).streams_end(76.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 90.0)
    scenario.mark("pg1", 90.5, "guard_fenced", postmaster_pid=1, at=75.0, late_by=0.0)
    assert intervals(scenario)[0] == ("pg1", 5.0, 75.0, "fenced")


def test_later_fencing_of_the_same_member_does_not_hide_the_first() -> None:
    """The member leads again later, and is fenced again."""
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0).streams_end(76.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 90.0)
    scenario.mark("pg1", 90.5, "guard_fenced", postmaster_pid=1, at=75.0, late_by=0.0)
    scenario.mark("pg1", 95.0, "guard_fenced", postmaster_pid=2, at=94.0, late_by=0.0)
    assert intervals(scenario)[0] == ("pg1", 5.0, 75.0, "fenced")


def test_late_fencing_on_a_paused_host_is_no_evidence_of_writes() -> None:
    """A host paused by its hypervisor resumes after another member became the leader.
    Its guard then fences late, but PostgreSQL was paused for just as long.
    """
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 95.0)
    scenario.mark("pg1", 95.5, "guard_fenced", postmaster_pid=1, at=90.0, late_by=20.0)
    assert intervals(scenario)[0] == ("pg1", 5.0, 70.0, "late")
    assert find_split_brains(writable_intervals(scenario.evidence())) == ()


def test_interval_ends_at_the_earliest_start_of_the_daemons_stall() -> None:
    scenario = Scenario("pg1", "pg2").lane("pg1", "postgres", 95.1, "absent")
    scenario.mark("pg1", 95.0, "stall_noticed", missing=47.0)
    scenario.mark("pg1", 95.5, "guard_fenced", postmaster_pid=1, at=90.0, late_by=20.0)
    assert intervals(scenario)[0] == ("pg1", 5.0, 47.5, "still")


def test_last_record_dates_the_end_without_other_evidence() -> None:
    """A power failure closes no connections, so the standbys wait for a long time."""
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).streams_end(150.0, "pg1")
    assert intervals(scenario)[0] == ("pg1", 5.0, 48.0, "last_record")


def test_streams_closed_by_a_reboot_do_not_date_the_end() -> None:
    """The rebooted host resets the standbys' old connections."""
    scenario = (
        Scenario("pg1", "pg2").vanish("pg1", 48.0).start("pg1", 68.0, boot="later")
    )
    scenario.streams_end(68.1).lane("pg1", "postgres", 68.2, "absent")
    scenario.restarts("pg1", 69.0)
    assert intervals(scenario)[0] == ("pg1", 5.0, 48.0, "last_record")


def test_member_lost_before_its_promotion_accepted_no_writes() -> None:
    """Its journal is missing, and another member started the next timeline."""
    scenario = Scenario("pg1", "pg2", "pg3").publishes("pg2", 40.0, role="replica")
    scenario.exit("pg1", 50.0).key("pg2", 50.1).key(None, 70.0).without("pg2")
    scenario.leads("pg3", 70.1).history(2, "pg3", 70.2)
    assert [one[0] for one in intervals(scenario)] == ["pg1", "pg3"]
    scenario.publishes("pg2", 51.0)
    assert [one[0] for one in intervals(scenario)] == ["pg1", "pg2", "pg3"]


def test_last_heartbeat_dates_the_end_after_a_takeover() -> None:
    """The last record is older, since an idle leader writes only one per cycle
    (TAKE-01).
    """
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0)
    scenario.mark("pg2", 51.5, "leader_fell_silent", leader="pg1", last_beat_at=49.5)
    scenario.leads("pg2", 52.0, key_gone=51.9)
    assert intervals(scenario)[0] == ("pg1", 5.0, 49.5, "last_beat")


def test_fencing_before_a_reboot_is_dated_by_the_wall_clock() -> None:
    """The boot clock was reset, so the guard's 75 seconds refer to the previous boot."""
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0).streams_end(76.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 90.0, boot="other")
    incarnation = scenario.tracks["pg1"].runs[-1]
    incarnation.started = incarnation.started._replace(at=20.0)
    incarnation.wall_offset = WALL + 70.0
    scenario.mark(
        "pg1",
        90.5,
        "guard_fenced",
        postmaster_pid=1,
        at=75.0,
        late_by=0.0,
        wall_us=int((WALL + 75) * 1e6),
    )
    assert intervals(scenario)[0] == ("pg1", 5.0, 75.0, "fenced")


def test_daemon_restart_does_not_interrupt_a_running_primary() -> None:
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0).start("pg1", 60.0)
    scenario.lane("pg1", "postgres", 60.5, "primary")
    assert intervals(scenario) == [("pg1", 5.0, END, "open")]


def test_leader_key_dates_the_end_for_a_member_without_a_journal() -> None:
    scenario = Scenario("pg1", "pg2").leads("pg2", 78.0, key_gone=77.9).without("pg1")
    assert intervals(scenario)[0] == ("pg1", 5.0, 77.9, "key")


def test_split_brain_is_reported_as_an_overlap() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").leads("pg2", 60.0).exit("pg1", 63.0)
    (overlap,) = find_split_brains(
        writable_intervals(scenario.exit("pg2", 90.0).evidence())
    )
    assert overlap.members == ("pg1", "pg2")
    assert round(overlap.until - overlap.since, 2) == 2.9


def test_split_brain_is_reported_although_the_successor_later_vanishes() -> None:
    scenario = Scenario("pg1", "pg2", "pg3").leads("pg2", 60.0).exit("pg1", 63.0)
    scenario.vanish("pg2", 80.0).leads("pg3", 110.0, key_gone=109.9)
    evidence = scenario.evidence()
    closed = close_recorded_intervals(writable_intervals(evidence), evidence)
    assert [one.members for one in find_split_brains(closed)] == [("pg1", "pg2")]


def test_consecutive_primaries_do_not_overlap() -> None:
    scenario = Scenario("pg1", "pg2").exit("pg1", 50.0).leads("pg2", 50.0)
    assert (
        find_split_brains(writable_intervals(scenario.exit("pg2", 90.0).evidence()))
        == ()
    )


def test_promotion_of_an_earlier_term_does_not_date_a_later_one():
    """The only journal has a gap at the first promotion of pg2, and ends before the second."""
    scenario = Scenario("pg1", "pg2").vanish("pg1", 20.0).start("pg1", 40.0)
    evidence = scenario.without("pg2").evidence()
    start = evidence.start
    promotions = evidence.histories["pg1"].promotions
    promotions[2] = ("pg2", start + 30)
    assert evidence.promoted_at("pg2", start + 70, start + 71) == start + 30
    promotions[3] = ("pg1", start + 50)
    assert evidence.promoted_at("pg2", start + 70, start + 71) is None


def test_postmaster_that_exited_during_a_stall_is_no_second_primary() -> None:
    """The resumed daemon starts to demote it before it learns of the exit and the stall."""
    scenario = Scenario("pg1", "pg2").leads("pg2", 53.0, key_gone=52.9)
    scenario.mark("pg2", 53.01, "leader_elected", member="pg2")
    scenario.lane("pg1", "postgres", 80.0, "stopping").exit("pg1", 80.02, signal=9)
    scenario.mark("pg1", 80.06, "stall_noticed", missing=30.06)
    member, _, until, _ = intervals(scenario)[0]
    assert (member, round(until, 2)) == ("pg1", 50.0)
