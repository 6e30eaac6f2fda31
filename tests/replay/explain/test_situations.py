"""What reports must say, beyond being true, about situations that were seen on real clusters."""

import pytest
from click.testing import CliRunner

from regnal.cli.main import regnal
from regnal.messages.operations import PhaseChanged
from regnal.replay.explain.classify import analyze_incident
from regnal.replay.explain.investigation import Investigation
from regnal.replay.explain.verdict import summarize_incident
from regnal.replay.simulation.faults import parse_fault
from regnal.replay.simulation.run import RunSpec, build_cluster, simulate
from tests.replay.scenarios import Scenario
from tests.scenarios.simulated.builders import others, primary_of

pytestmark = pytest.mark.heavy

NAMES = ("pg1", "pg2", "pg3")
TAKEOVER = {"synchronous_mode": "quorum", "takeover_after": 2}


@pytest.fixture
def start(tmp_path):
    def started(**settings):
        world = build_cluster(RunSpec(NAMES, 1, (), settings), tmp_path)
        world.start()
        world.start_traffic()
        world.run(30)
        return world, primary_of(world)

    return started


@pytest.fixture
def explain(tmp_path):
    def investigate(world, members=NAMES):
        for recorder in world.recorders.values():
            recorder.close()
        return Investigation({name: tmp_path / name for name in members})

    return investigate


def latest(found):
    return found.build_report(found.find("latest"), with_records=False)


@pytest.mark.parametrize(
    ("settings", "is_manual", "lost"),
    [
        (TAKEOVER, False, 0),
        ({"synchronous_mode": "quorum"}, False, 0),
        ({"synchronous_mode": "quorum"}, True, None),
        ({}, False, None),
        ({"synchronous_mode": "quorum", "synchronous_commit": "local"}, False, None),
    ],
)
def test_survivors_show_that_no_acknowledged_commit_is_lost(
    start, explain, settings, is_manual, lost
):
    world, leader = start(**settings)
    world.kill_host(leader)
    if is_manual:
        world.request_switchover(None, others(world, leader)[0])
    world.run(45)
    assert latest(explain(world, others(world, leader))).loss.acknowledged == lost


def test_failover_to_an_asynchronous_standby_is_named_as_the_risk(start, explain):
    world, leader = start(synchronous_mode="on")
    (chosen,) = set(others(world, leader)) - set(world.dcs.view().sync.standbys)
    world.kill_host(leader)
    world.request_switchover(None, chosen)
    world.run(45)
    loss = latest(explain(world, others(world, leader))).loss
    assert f"{chosen} was not a synchronous standby" in loss.sentence


def test_shutdown_with_a_slow_takeover_is_an_outage(start, explain):
    world, leader = start()
    world.partition(leader, "store")
    world.shut_down(leader)
    world.run(45)
    report = latest(explain(world))
    assert (report.verdict.root, report.weight) == ("leader_shut_down", "outage")


def test_primary_whose_daemon_is_still_stopped_in_a_pause_has_no_outage(start, explain):
    world, leader = start()
    world.edit_configuration(paused=True)
    world.run(2)
    world.shut_down(leader)
    world.run(45)
    assert [one for one in explain(world).incidents if one.outage] == []


def test_loss_of_all_hosts_is_not_blamed_on_one(start, explain):
    world, _ = start(**TAKEOVER)
    for name in NAMES:
        world.kill_host(name)
    world.run(20)
    world.start()
    world.run(40)
    assert latest(explain(world)).verdict.sentence.startswith("All hosts went down")


@pytest.mark.parametrize("boots_at", [52.0, 70.0])
def test_start_that_fails_after_a_power_loss_is_not_its_cause(boots_at):
    """The power loss has left postmaster.pid empty, so the postmaster exits at once."""
    scenario = Scenario(*NAMES)
    for name in NAMES:
        scenario.vanish(name, 50.0).start(name, boots_at, boot="second")
    scenario.exit("pg1", boots_at + 1, exit_status=1)
    reason = '{"code": "POSTGRES_CRASHED", "status": 1}'
    scenario.publishes("pg1", boots_at + 1.1, state="crashed", last_words=reason)
    scenario.leads("pg2", boots_at + 5)
    evidence = scenario.evidence()
    (incident,) = (one for one in scenario.incidents() if one.outage)
    analysis = analyze_incident(evidence, incident)
    assert summarize_incident(evidence, incident, analysis).startswith("All hosts went")


def test_host_lost_during_a_dcs_outage_is_named_and_does_not_extend_it(start, explain):
    world, leader = start(failsafe_mode=True, **TAKEOVER)
    world.partition_dcs()
    world.run(22)
    world.kill_host(leader)
    world.run(3)
    world.heal()
    world.run(60)
    world.start(leader)
    world.run(10)

    assert latest(explain(world, others(world, leader))).verdict.root == "host_lost"
    episodes = latest(explain(world)).episodes
    (outage,) = (one for one in episodes if one.kind == "store_outage")
    assert outage.ended - outage.began < 25


def test_silent_leader_is_reported_before_its_key_expires(start, explain):
    world, leader = start(**TAKEOVER)
    lost, survivor = others(world, leader)
    world.kill_host(leader)
    world.kill_host(lost)
    world.run(8)
    assert "NEWER_OUTAGE" in {one.code for one in explain(world, [survivor]).problems}


@pytest.mark.invented_steps
def test_late_poll_does_not_split_a_switchover(start, explain):
    world, leader = start()
    world.request_switchover(leader, None)
    while world.members[leader].daemon.member.facts.phase != "stopped":
        world.run(0.001)
    for previous, phase in (("stopped", "primary"), ("primary", "stopped")):
        changed = PhaseChanged(
            phase=phase, previous=previous, state="stopped", intent=None
        )
        world.deliver(leader, changed)
        world.run(0.01)
    world.run(10)
    kinds = [one.kind for one in explain(world).incidents if one.outage]
    assert kinds == ["leader_changed"]


def test_former_primary_that_was_started_at_boot_is_a_second_primary():
    scenario = Scenario("pg1", "pg2").vanish("pg1", 48.0).streams_end(50.0)
    scenario.leads("pg2", 78.0, key_gone=77.9).start("pg1", 100.0, boot="next")
    scenario.lane("pg1", "postgres", 100.2, "primary").lane(
        "pg1", "postgres", 101.0, "stopping"
    )
    kinds = [one.kind for one in scenario.incidents()]
    assert kinds == ["leader_changed", "second_primary"]


def test_renamed_primary_is_one_server():
    scenario = Scenario("pg1", "pg2").publishes("pg1", 40.0).vanish("pg1", 48.0)
    scenario.key(None, 77.9).key("db1", 78.0).publishes("db1", 50.0, 79.0)
    assert any(one.outage for one in scenario.incidents())
    scenario.tracks["pg2"].primaries["postgres://host", 1] = {"pg1", "db1"}
    assert not any(one.outage for one in scenario.incidents())


def test_report_says_why_no_standby_took_over_early(tmp_path):
    faults = (
        "35 local_commits 3",
        "35 heavy_load 3 10",
        "35 thin_link @primary 5 1",
        "37.8 kill_container @primary 6",
    )
    settings = {**TAKEOVER, "maximum_lag_on_failover": 10**15}
    simulate(
        RunSpec(NAMES, 1, tuple(map(parse_fault, faults)), settings), journals=tmp_path
    )
    output = CliRunner().invoke(regnal, ["explain", str(tmp_path)]).stdout
    assert "MB of the leader's WAL" in " ".join(output.split())


def test_outage_of_an_unheard_leader_includes_the_wait_of_its_commits(tmp_path):
    """Its commits wait for the standbys before it steps down."""
    simulate(
        RunSpec(NAMES, 1, (parse_fault("35 cut_off @primary 8"),), TAKEOVER),
        journals=tmp_path,
    )
    found = Investigation({name: tmp_path / name for name in NAMES})
    outage = latest(found).outage
    assert outage.standby_wait > 1
    assert outage.seconds > TAKEOVER["takeover_after"]
