"""Patroni failovers caused by injected faults, as recorded by observers."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.analysis.events import events_command
from regnal.cli.analysis.explain import explain_command
from regnal.cli.analysis.replay_what_if import what_if_command
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.investigation import Investigation
from regnal.replay.sources.journal_set import open_journals
from regnal.replay.what_if.simulate_observed import simulate_under_regnal
from tests.replay.explain.excerpts import investigate, read_records
from tests.replay.explain.excerpts import recording as records_of

pytestmark = pytest.mark.heavy

OBSERVED = Path(__file__).parents[2] / "data" / "observed"


def explained(recording: str, *options: str) -> str:
    path = str(OBSERVED / f"{recording}.tar.gz")
    result = CliRunner().invoke(explain_command, [path, *options])
    assert result.exit_code == 0, result.output
    return " ".join(result.output.split())


@pytest.mark.parametrize(
    ("recording", "causes"),
    [
        ("host_lost", ("postgres_killed", "host_lost")),
        ("backend_killed", ("backend_crashed",)),
        ("clients_only", ("leader_cut_off_from_dcs",)),
        ("dcs_slow", ("dcs_slow",)),
        ("daemon_frozen", ("switchover", "daemon_frozen")),
        ("switchover", ("switchover", "postgres_killed")),
        ("servers_and_store", ("leader_shut_down", "dcs_down", "daemon_killed")),
    ],
)
def test_the_causes_are_found(recording: str, causes: tuple[str, ...]) -> None:
    listed = explained(recording, "--list")
    found = [listed.find(f" {cause} ") for cause in causes]
    assert -1 not in found
    assert found == sorted(found)


def test_frozen_server_is_distinguished_from_a_frozen_daemon() -> None:
    output = explained("servers_and_store", "-i", "4")
    assert "PostgreSQL on b was running but unresponsive" in output


def test_observer_emits_the_same_events_as_a_regnal_cluster() -> None:
    """OBS-02: subscribers need no changes after a migration to Regnal."""
    path = str(OBSERVED / "switchover.tar.gz")
    output = CliRunner().invoke(events_command, [path]).output
    names = [line.split()[3] for line in output.splitlines() if line.startswith("20")]
    assert names == [
        "leader.lost",
        "leader.elected",
        "postgres.crashed",
        *["leader.suspected"] * 2,  # reported by each standby
        *["leader.recovered"] * 2,
    ]


@pytest.mark.slow
def test_report_shows_what_regnal_would_have_done() -> None:
    assert "Patroni → Regnal: in a simulation" in explained("host_lost", "-i", "2")


@pytest.mark.slow
def test_daemon_that_dies_with_postgresql_is_not_a_crash_of_postgresql() -> None:
    """The observer outlives both, as when their service or container is killed."""
    recorded = json.dumps(records_of("observed/switchover"))
    _, reports = investigate(json.loads(recorded.replace('"answers"', '"refused"')))
    verdict = [one.verdict for one in reports if one.outage][-1]
    assert (verdict.root, verdict.certainty) == ("host_lost", "probable")
    assert "were killed together" in verdict.sentence


def test_patroni_is_not_advised_an_option_of_regnal() -> None:
    assert "fencing.lease" not in explained("host_lost", "-i", "2")


def test_estimated_outage_for_a_lost_host_is_the_lease_or_a_takeover() -> None:
    settings = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}
    estimate = simulate_under_regnal("host_lost", settings, members=3)
    assert estimate is not None
    assert estimate.with_takeover < 5 < estimate.as_configured < 30
    assert simulate_under_regnal("host_lost", settings, members=1) is None
    assert simulate_under_regnal("disk_full", settings, members=3) is None


def what_if(*options: str) -> tuple[int, str]:
    path = str(OBSERVED / "servers_and_store.tar.gz")
    result = CliRunner().invoke(what_if_command, [path, *options])
    return result.exit_code, result.output


@pytest.mark.slow
def test_what_if_simulates_a_setting_under_regnal() -> None:
    lease = "--set=ttl=15"
    status, output = what_if("-i", "reign-67", lease, "--set=loop_wait=5", "--json")
    simulated = json.loads(output)
    assert simulated["cause"] == "daemon_killed"
    assert status == int(simulated["changed"] != simulated["as_configured"])
    assert "under Regnal, with ttl=15" in what_if("-i", "reign-67", lease)[1]


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (("-i", "2", "--set=ttl=15"), "dcs_down cannot be simulated"),
        (("-i", "1", "--set=a:tags.nofailover=true"), "for all members"),
        (("-i", "1", "--down=a"), "record no decisions"),
    ],
)
def test_what_if_rejects_cases_that_cannot_be_simulated(
    options: tuple[str, ...], reason: str
) -> None:
    status, output = what_if(*options)
    assert status == 2
    assert reason in output


@pytest.mark.parametrize("standby", ["a", "b"])
def test_one_observer_on_a_standby_recognizes_a_dcs_outage(standby: str) -> None:
    journal = records_of("observed/servers_and_store")[standby]
    _, reports = investigate({standby: journal})
    verdict = next(one.verdict for one in reports if one.outage and one.former == "c")
    assert (verdict.root, verdict.certainty) == ("dcs_down", "probable")


def test_dcs_outage_that_a_standby_notices_late_gives_a_lower_bound() -> None:
    """A client could not write for 20.34 s. The standby's stream ended a second later."""
    assert "for at least 19.20 s" in explained("standby/dcs_frozen", "-i", "1")


def test_observer_on_a_standby_advises_no_option_of_regnal() -> None:
    output = explained("standby/dcs_frozen", "-i", "2")
    assert "host_lost" in output
    assert "fencing.lease" not in output


def test_observer_does_not_promise_to_measure_the_loss_later() -> None:
    output = explained("switchover", "-i", "reign-10")
    assert "until the former leader is back" not in output
    assert "an observer cannot measure it" in output


def test_split_brain_is_reported_while_the_successor_is_still_the_primary() -> None:
    assert "a and b both accepted writes from" in explained("pair/split_brain")


def test_observer_does_not_take_an_expired_key_for_a_deleted_one() -> None:
    """The daemon was stopped during a pause."""
    assert "was deleted" not in explained("pair/split_brain", "-i", "reign-9")


def test_failover_from_a_primary_that_keeps_running_is_reported_with_a_warning() -> (
    None
):
    """The daemon of b was killed, and the recording ends while a and b accept writes."""
    output = explained("unfenced_primary")
    assert "the leader changed (b, then a)" in output
    assert "b and a both accepted writes" in output
    assert "although a was the leader: stop PostgreSQL on b" in output


def test_slow_promotion_is_separated_from_the_election() -> None:
    """Patroni held the leader key on b for 26 s while `restore_command` hung."""
    output = explained("slow_promotion")
    assert "decision 2.18 s" in output
    assert "promotion 26.07 s" in output
    assert "long_replay (after leader_shut_down)" in output
    assert "Regnal" not in output  # The simulation would lack the slow promotion.


def test_standby_that_still_receives_wal_shows_a_frozen_daemon() -> None:
    output = explained("standby/daemon_frozen", "-i", "1")
    assert "the daemon of a was frozen" in output
    assert "a and b may both have accepted writes" in output
    # The standby's next stream began after a later outage.
    assert "until a standby streamed again" not in output


def test_bound_from_a_standby_excludes_the_shutdown() -> None:
    """A smart shutdown rejected sessions for 80 s, and the stream broke only at its end."""
    output = explained("standby/smart_shutdown", "--list")
    assert (
        "or less, not counting the time for which a may have been shutting down"
        in output
    )


def test_former_leader_alone_warns_of_an_overlap_with_its_successor() -> None:
    with open_journals(
        [str(OBSERVED / "pair" / "host_lost_with_observer.tar.gz")]
    ) as case:
        found = Investigation({"a": case.journals[0].directory})
    assert any("may both have accepted writes" in one.text for one in found.problems)


def test_host_whose_observer_died_with_it_is_lost() -> None:
    output = explained("pair/host_lost_with_observer", "-i", "reign-62")
    assert "host_lost" in output
    assert "kept running" not in output


def test_polls_show_a_demotion_that_could_not_be_published() -> None:
    """The primary demoted itself while etcd was frozen, and took no writes for 8.3 s."""
    output = explained("standby/dcs_outage")
    assert "a resumed as primary; writes were unavailable for at least 7.76 s" in output
    assert "dcs_down" in output


def test_promotion_is_dated_by_its_own_entry_in_the_history() -> None:
    """The successor was promoted again later in its term. The outage took 11.5 s."""
    listed = explained("standby/dcs_outage", "--list")
    assert "no writes for at least 11.34 s" in listed


def test_warning_does_not_ask_to_save_the_writes_of_a_member_that_has_rejoined() -> (
    None
):
    output = explained("standby/dcs_outage")
    assert "a has become a standby since" in output
    assert "save them" not in output


def test_end_of_an_observers_journal_is_not_the_end_of_its_primary() -> None:
    """The observer on a was killed, then Patroni. PostgreSQL kept accepting writes."""
    output = explained("pair/observer_killed_first")
    assert "the daemon of a was killed" in output
    assert "a and b may both have accepted writes" in output


def test_observer_on_the_leader_dates_an_outage_from_a_smart_shutdown():
    """The client could not connect for 29 s."""
    output = explained("pair/smart_shutdown")
    assert "cause postgres_stopped_by_hand" in output
    assert "restart members with patronictl" in output
    assert "writes were unavailable for about 35 s or less" in output
    assert "a PostgreSQL was found in a shutdown" in output


def test_no_takeover_is_promised_if_all_hosts_were_down():
    output = explained("standby/all_hosts_lost")
    assert "the daemons of a and c were down for part of the outage" in output
    assert "in a simulation" not in output


def test_slow_dcs_request_belongs_to_the_shutdown_that_it_spans():
    """The DCS was frozen during the first shutdown. The second was requested 7 s afterward."""
    listed = explained("standby/restart_after_dcs_outage", "--list")
    assert "write-b-125 dcs_slow" in listed
    assert "write-b-158 restart_requested" in listed


def test_host_whose_observer_stalled_during_the_failover_was_frozen() -> None:
    output = explained("frozen/host", "-i", "reign-92")
    assert (
        "the host of b was frozen (the observer on it did not run for 28.4 s)" in output
    )
    # A frozen daemon alone would cost Regnal about 3 s.
    assert "in a simulation, 19.8 s without writes" in output


@pytest.mark.parametrize(("end", "count"), [("20:38:15", 0), ("20:38:34", 1)])
def test_journals_that_end_before_a_silent_leaders_key_expires(end, count) -> None:
    path = str(OBSERVED / "frozen" / "host.tar.gz")
    with open_journals([path]) as case:
        journals = {
            records[0]["member"]: [one for one in records if one["hlc"][11:19] < end]
            for records in (read_records(one.directory) for one in case.journals)
        }
    found, _ = investigate(journals)
    assert [one.code for one in found.problems].count("NEWER_OUTAGE") == count


def test_list_and_heading_give_the_time_at_which_writes_stopped() -> None:
    listed = json.loads(explained("dcs_slow", "--list", "-f", "json"))
    (one,) = (one for one in listed if one["cause"] == "dcs_slow")
    assert one["outage_began"] > one["began"] + 1
    stopped = format_clock(one["outage_began"])
    assert f"{stopped[:8]} {one['name']}" in explained("dcs_slow", "--list")
    assert f"writes stopped at {stopped}" in explained("dcs_slow", "-i", one["name"])


def test_failed_restart_is_not_compared_with_a_successful_one() -> None:
    output = explained("pair/start_failed", "-i", "reign-58")
    assert (
        "PostgreSQL on b exited without a clean shutdown and could not be restarted"
        in output
    )
    assert "in a simulation" not in output


def test_overlap_is_reported_without_an_end_of_writes():
    report = json.loads(explained("pair/split_brain", "-f", "json"))
    outage = report["outage"]
    assert (outage["since"], outage["seconds"]) == (outage["until"], 0)
    assert report["phases"] == []
    assert "writes stopped" not in explained("pair/split_brain")
    postmortem = explained("pair/split_brain", "-f", "markdown")
    assert "| Warning | a and b both accepted writes from" in postmortem
    assert "| Writes unavailable for | no known time" in postmortem
