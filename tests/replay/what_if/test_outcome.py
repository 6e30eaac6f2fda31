"""The outage and the data loss that `regnal replay what-if` reports."""

import json
import re
import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.main import regnal
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.settings import Tags
from regnal.replay.what_if import overrides
from regnal.replay.what_if.runner import WhatIfRunner
from tests.replay.recorded_cluster import RecordedCluster, document_of

pytestmark = pytest.mark.heavy

JOURNALS = Path(__file__).parents[2] / "journals"
QUORUM_DEMO = Path(__file__).parents[2] / "data" / "quorum_demo.tar.gz"


@pytest.fixture(scope="module")
def quorum(tmp_path_factory):
    """Return the journals of a default cluster whose leader's host was lost."""
    directory = tmp_path_factory.mktemp("quorum")
    cluster = RecordedCluster(
        directory,
        ("pg1", "pg2", "pg3"),
        seed=1,
        synchronous_mode="quorum",
        takeover_after=2,
    )
    cluster.start_traffic()
    cluster.start()
    cluster.run(15)
    (leader,) = cluster.primaries
    cluster.kill_host(leader)
    cluster.run(6)
    assert cluster.primaries - {leader}
    cluster.close()
    return directory


def what_if(place, *options):
    result = CliRunner().invoke(regnal, ["replay", "what-if", str(place), *options])
    assert result.exit_code in (0, 1), result.output
    return result.stdout


def outcome_of(place, *options):
    return json.loads(what_if(place, "--json", *options))["outcome"]


def test_decisive_answer_is_printed_before_the_replay(quorum, monkeypatch):
    def interrupt(runner):
        raise KeyboardInterrupt

    monkeypatch.setattr(WhatIfRunner, "run", interrupt)
    arguments = ["replay", "what-if", str(quorum), "--set", "takeover_after=5"]
    output = CliRunner().invoke(regnal, arguments).stdout
    assert output.startswith("Outage: ")
    assert "What if" not in output


@pytest.fixture(scope="module")
def survivors(tmp_path_factory):
    """The journals of the standbys that replaced a lost leader, and the new leader."""
    path = tmp_path_factory.mktemp("survivors")
    cluster = RecordedCluster(path, ("pg1", "pg2", "pg3"), seed=1)
    cluster.start()
    cluster.run(25)
    (leader,) = cluster.primaries
    cluster.kill_host(leader)
    cluster.run(45)
    (successor,) = cluster.primaries
    cluster.close()
    shutil.rmtree(path / leader)
    return path, successor


@pytest.mark.slow
def test_replay_without_the_leaders_journal_does_not_claim_the_same_decisions(
    survivors,
):
    text = " ".join(what_if(survivors[0], "--set", "ttl=60").split())
    assert "The replay does not show which decisions would differ" in text
    assert "valid up to its end" not in text


@pytest.mark.slow
def test_loss_of_the_successor_after_its_promotion_is_not_simulated(survivors):
    path, successor = survivors
    report = CliRunner().invoke(regnal, ["explain", "-f", "json", str(path)]).stdout
    after = datetime.fromtimestamp(json.loads(report)["outage"]["until"] + 1, UTC)
    outcome = outcome_of(path, "--down", f"{successor}@{after.isoformat()}")
    assert outcome["basis"] == "unknown"
    assert "after the start of the incident" in outcome["reason"]


def test_longer_takeover_delay_lengthens_the_outage(quorum):
    outcome = outcome_of(quorum, "--set", "takeover_after=5")
    assert (outcome["basis"], outcome["loss"]) == ("simulated", "none")
    # The delay counts from the last heartbeat, which precedes the loss of the host.
    assert 4.5 < outcome["outage"]["shortest"] <= outcome["outage"]["longest"] < 7
    baseline = outcome["baseline_outage"]
    assert baseline["longest"] == pytest.approx(outcome["recorded_outage"], abs=1)


@pytest.mark.slow
def test_without_takeover_the_outage_lasts_until_the_lease_expires(quorum):
    outcome = outcome_of(quorum, "--set", "takeover_after=null")
    assert outcome["loss"] == "none"
    assert outcome["outage"]["shortest"] == pytest.approx(21, abs=2)
    assert outcome["outage"]["longest"] == pytest.approx(30, abs=2)


def test_asynchronous_mode_is_answered_in_two_lines(quorum):
    lines = what_if(quorum, "--set", "synchronous_mode=off").splitlines()
    assert lines[0].startswith("Outage: 2")
    assert "(simulated); recorded: " in lines[0]
    assert lines[1].startswith(
        "Data loss: any acknowledged commits that the new leader"
    )


@pytest.mark.slow
def test_host_that_returns_early_does_not_hide_the_risk_of_asynchronous_mode():
    lines = what_if(QUORUM_DEMO, "--set", "synchronous_mode=off").split("\n\n")[0]
    outage, loss = " ".join(lines.split()).split(" Data loss: ")
    assert re.search(
        r"if the fault ends after [\d.]+ s as recorded, otherwise \d", outage
    )
    assert loss.startswith(
        "in a failover, any acknowledged commits that the new leader"
    )


@pytest.mark.slow
def test_unchanged_decisions_keep_the_recorded_outcome(quorum):
    outcome = outcome_of(quorum, "--set", "takeover_after=2")
    assert (outcome["basis"], outcome["outage"]) == ("recorded", None)
    assert 2 <= outcome["recorded_outage"] < 4


@pytest.mark.slow
def test_fault_lasts_as_long_as_in_the_recording():
    frozen = JOURNALS / "db97242" / "daemon_frozen_and_thawed.tar.gz"
    outcome = outcome_of(frozen, "--set", "ttl=40")
    assert outcome["fault_duration"] == pytest.approx(22.1, abs=0.1)
    assert (outcome["outage"]["longest"], outcome["loss"]) == (0, "no_failover")


@pytest.mark.slow
def test_dcs_fault_includes_the_time_until_it_was_noticed():
    isolated = JOURNALS / "38cfe64" / "leader_isolated_healed.tar.gz"
    outcome = outcome_of(isolated, "--set", "ttl=40")
    assert outcome["fault_duration"] == pytest.approx(2.87 + 17.48, abs=0.1)


@pytest.mark.slow
def test_outage_without_a_successor_has_no_end(quorum):
    downs = [f"--set={name}:tags.nofailover=true" for name in ("pg2", "pg3")]
    assert outcome_of(quorum, *downs)["outage"] == {"shortest": None, "longest": None}


@pytest.mark.slow
@pytest.mark.parametrize("value", ["off", "local"])
def test_commits_that_wait_for_no_standby_can_be_lost(quorum, value):
    option = f"postgresql.parameters.synchronous_commit={value}"
    assert outcome_of(quorum, "--set", option)["loss"] == "possible"


@pytest.mark.slow
def test_effect_of_another_parameter_is_unknown(quorum):
    outcome = outcome_of(quorum, "--set", "postgresql.parameters.fsync=off")
    assert outcome["basis"] == "unknown"


def test_incident_that_the_simulator_cannot_reproduce_is_unknown():
    lagging = JOURNALS / "ef7dc73" / "all_lag.tar.gz"
    output = what_if(lagging, "--set", "maximum_lag_on_failover=1000000000")
    assert "Outage: unknown" in output
    assert "maximum_lag_on_failover cannot be simulated" in " ".join(output.split())


def replay_demo():
    """Replay a real takeover with a longer delay, and return why each member's run ends."""
    changes = ("--set", "takeover_after=5", "--since", "2000-01-01", "--json")
    result = json.loads(what_if(QUORUM_DEMO, *changes))
    return " ".join(member["end"]["text"] for member in result["members"])


@pytest.mark.slow
def test_assumed_sync_key_satisfies_a_new_leader():
    assert "stable state" not in replay_demo()


@pytest.mark.slow
def test_replay_ends_if_an_assumed_result_never_satisfies_the_actors(monkeypatch):
    written = WriteSync.as_written
    monkeypatch.setattr(
        WriteSync,
        "as_written",
        lambda *given: written(*given).model_copy(update={"term": None}),
    )
    assert "stable state" in replay_demo()


@pytest.mark.slow
def test_standbys_that_were_down_do_not_take_over_in_the_simulation(tmp_path):
    names = ("pg1", "pg2", "pg3")
    cluster = RecordedCluster(
        tmp_path, names, seed=1, synchronous_mode="quorum", takeover_after=2
    )
    cluster.start_traffic()
    cluster.start()
    cluster.run(15)
    for name in names:
        cluster.kill_host(name)
    cluster.run(20)
    for name in names:
        cluster.start(name)
    cluster.run(40)
    cluster.close()
    outcome = outcome_of(tmp_path, "--set", "takeover_after=5")
    assert outcome["outage"]["shortest"] >= 15


@pytest.mark.slow
def test_limit_on_the_lag_is_not_simulated(quorum):
    """The simulated standbys never lag, so every limit would seem to cost nothing."""
    changes = ("--set", "takeover_after=5", "--set", "maximum_lag_on_failover=0")
    outcome = outcome_of(quorum, *changes)
    assert outcome["basis"] == "unknown"
    assert "maximum_lag_on_failover" in outcome["reason"]


def test_setting_without_effect_is_explained_and_changes_no_decision():
    """The supervisor handled the crash late, after the snapshots of an idle period."""
    bundle = QUORUM_DEMO.with_name("backend_killed_when_idle.tar.gz")
    result = CliRunner().invoke(
        regnal,
        [
            "replay",
            "what-if",
            str(bundle),
            "-i",
            "write-a-400",
            "--set",
            "takeover_after=5",
        ],
    )
    assert result.exit_code == 0, result.output
    assert "see_where_postgres_is" not in result.output
    assert "takeover_after 5 has no effect" in result.output


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "reason"),
    [("maximum_lag_on_failover=2000000", None), ("retry_timeout=6", "inexact")],
)
def test_errors_of_simulated_idle_periods_are_not_attributed_to_the_change(
    change, reason
):
    bundle = QUORUM_DEMO.with_name("quorum_leader_with_idle_periods.tar.gz")
    arguments = [str(bundle), "-i", "reign-191", "--set", change, "--json"]
    result = json.loads(
        CliRunner().invoke(regnal, ["replay", "what-if", *arguments]).stdout
    )
    assert result["first"] is None
    assert (result["end"] or {}).get("why") == reason


@pytest.mark.slow
def test_recorded_failover_is_not_ruled_out_by_another_election_result():
    """After a DCS outage b replaced a, whereas a wins the simulated election."""
    bundle = QUORUM_DEMO.with_name("other_leader_after_dcs_outage.tar.gz")
    outcome = outcome_of(bundle, "-i", "reign-102", "--set", "synchronous_mode=off")
    assert outcome["loss"] == "possible"


def record(directory, act, **settings):
    cluster = RecordedCluster(directory, ("pg1", "pg2"), seed=1, **settings)
    cluster.start_traffic()
    cluster.start("pg1")
    cluster.run(1)
    cluster.start("pg2")
    cluster.run(15)
    act(cluster)
    cluster.close()
    return directory


@pytest.mark.slow
def test_change_that_makes_a_standby_eligible_ends_the_outage(tmp_path):
    def lose_leader(cluster):
        cluster.kill_host("pg1")
        cluster.run(60)

    tags = {"pg2": {"tags": Tags(nofailover=True)}}
    journals = record(tmp_path, lose_leader, overrides=tags)
    outcome = outcome_of(journals, "--set", "pg2:tags.nofailover=false")
    assert outcome["baseline_outage"] == {"shortest": None, "longest": None}
    assert 20 < outcome["outage"]["longest"] < 35


@pytest.mark.slow
def test_switchover_to_a_member_with_other_tags_is_not_simulated(tmp_path):
    def switch_over(cluster):
        cluster.request_switchover("pg1", candidate="pg2")
        cluster.run(10)

    journals = record(tmp_path, switch_over)
    outcome = outcome_of(journals, "--set", "pg2:tags.nofailover=true")
    assert outcome["basis"] == "unknown"
    assert "the tags of pg2" in outcome["reason"]


@pytest.mark.slow
def test_recorded_outage_includes_the_commit_wait_like_the_simulated_one(tmp_path):
    cluster = RecordedCluster(
        tmp_path,
        ("pg1", "pg2"),
        seed=1,
        synchronous_mode="on",
        synchronous_mode_strict=True,
    )
    cluster.start_traffic()
    cluster.start()
    cluster.run(25)
    (leader,) = cluster.primaries
    cluster.kill_host(leader)
    cluster.run(50)
    cluster.start(leader)
    cluster.run(30)
    cluster.close()
    outcome = outcome_of(tmp_path, "--set", "primary_start_timeout=100")
    assert 50 < outcome["recorded_outage"] < 65


@pytest.mark.slow
def test_stalled_host_is_not_simulated_as_a_stalled_daemon(tmp_path):
    cluster = RecordedCluster(
        tmp_path,
        ("pg1", "pg2", "pg3"),
        seed=1,
        synchronous_mode="quorum",
        takeover_after=2,
    )
    cluster.start_traffic()
    cluster.start()
    cluster.run(25)
    (leader,) = cluster.primaries
    cluster.suspend_host(leader)
    cluster.run(7)
    cluster.resume_host(leader)
    cluster.run(20)
    cluster.close()
    outcome = outcome_of(tmp_path, "--set", "takeover_after=10")
    assert outcome["loss"] == "no_failover"
    assert outcome["outage"]["longest"] == pytest.approx(7, abs=1)
    # The delay counts from the last heartbeat, which precedes the stall by up to 1.25 s.
    lasting = outcome["lasting_outage"]
    assert 8.75 < lasting["shortest"] <= lasting["longest"] < 12
    assert not outcome["assumes_working_postgres"]


@pytest.mark.slow
def test_simulation_of_a_frozen_daemon_states_its_assumption(tmp_path):
    cluster = RecordedCluster(tmp_path, ("pg1", "pg2"), seed=1)
    cluster.start()
    cluster.run(25)
    (leader,) = cluster.primaries
    cluster.freeze(leader)
    cluster.run(40)
    cluster.thaw(leader)
    cluster.run(20)
    cluster.close()
    text = " ".join(what_if(tmp_path, "--set", "ttl=90").split())
    assert "This assumes that PostgreSQL kept working" in text


def start_quorum_cluster(directory):
    cluster = RecordedCluster(
        directory, ("pg1", "pg2", "pg3"), seed=1, synchronous_mode="quorum"
    )
    cluster.start_traffic()
    cluster.start()
    cluster.run(25)
    return cluster


@pytest.mark.slow
def test_takeover_gains_nothing_while_the_dcs_is_down(tmp_path):
    cluster = start_quorum_cluster(tmp_path)
    (leader,) = cluster.primaries
    cluster.dcs.go_down()
    cluster.run(1)
    cluster.kill_host(leader)
    cluster.run(25)
    cluster.dcs.come_back()
    cluster.run(50)
    assert cluster.primaries - {leader}
    cluster.close()
    outcome = outcome_of(tmp_path, "--set", "takeover_after=2")
    assert outcome["basis"] == "simulated"
    assert outcome["outage"]["shortest"] > 20


@pytest.mark.slow
def test_takeover_is_not_promised_if_a_standby_was_not_streaming(tmp_path):
    cluster = start_quorum_cluster(tmp_path)
    (leader,) = cluster.primaries
    cluster.partition(leader, min({"pg1", "pg2", "pg3"} - {leader}))
    cluster.run(90)
    cluster.kill_host(leader)
    cluster.run(50)
    cluster.close()
    outcome = outcome_of(tmp_path, "--set", "takeover_after=2")
    assert outcome["basis"] == "unknown"
    assert "was not streaming" in outcome["reason"]


@pytest.mark.slow
def test_standby_does_not_act_on_a_release_that_would_not_happen():
    bundle = QUORUM_DEMO.with_name("stopped_during_a_pause.tar.gz")
    output = what_if(bundle, "--set", "pause=false")
    assert "release_the_lease_in_pause" in output
    assert "would request the leader key" not in output


def test_duration_of_a_recovery_that_an_earlier_release_skipped_is_unknown(monkeypatch):
    # The simulator has recorded the settings, but not the configuration that gives them.
    monkeypatch.setattr(
        overrides,
        "_get_recorded_document",
        lambda one: overrides._fill_defaults(document_of(one.settings)),
    )
    bundle = JOURNALS / "ecd82c45" / "simulated_recovery_skipped.tar.gz"
    outcome = outcome_of(bundle, "--set", "primary_start_timeout=200")
    assert outcome["basis"] == "unknown"
    assert "duration of crash recovery" in outcome["reason"]
