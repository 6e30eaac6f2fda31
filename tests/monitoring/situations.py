"""Faults of a real cluster, and the alerts that each lasting state of theirs must raise."""

from collections.abc import Callable
from typing import NamedTuple

from regnal.demo.cluster import SCOPE
from tests.faults.disks import member_disks
from tests.faults.lab import running_lab
from tests.monitoring.recorder import Recorder
from tests.monitoring.rules import Alert, Recording
from tests.servers.members import stop_sending, synchronous_standbys
from tests.servers.variations import Variation

LONG = 35
"""Minutes after which every alert that is not about neglect has fired."""


class Situation(NamedTuple):
    play: Callable
    alerts: tuple[list[Alert], ...]
    """The alerts that fire at the end of each `hold`."""

    settings: dict


SITUATIONS: dict[str, Situation] = {}


def situation(*alerts, **settings):
    def register(play):
        SITUATIONS[play.__name__] = Situation(play, alerts, settings)
        return play

    return register


def record(one: Situation) -> Recording:
    """Play the situation on three hosts that also run etcd. pg1 leads at first."""

    def modify(member, document):
        document["bootstrap"]["dcs"] |= {"failsafe_mode": True} | one.settings

    with (
        member_disks() as disks,
        running_lab(
            modify=modify,
            synchronous=one.settings.get("synchronous_mode", True),
            prepare=disks.prepare
            if one.play is slot_fills_the_disk
            else lambda _: None,
            variations={Variation.COLOCATED_DCS},
        ) as lab,
    ):
        scenario = lab.scenario
        if scenario.leader() is not scenario.members[0]:
            _switch_to_the_first_member(lab)
        recorder = Recorder(lab.cluster, scenario.members)
        recorder.wait_until_safe()
        with recorder:
            one.play(lab, recorder, *scenario.members)
        return recorder.recording()


def _switch_to_the_first_member(lab):
    scenario = lab.scenario
    if lab.cluster.get(scenario.leader(), "config")["synchronous_mode"]:
        scenario.ctl("edit-config", "--force", "-s", "synchronous_node_count=2")
        scenario.wait("pg1", lambda: "pg1" in synchronous_standbys(scenario))
    scenario.ctl("switchover", "--force", "--candidate", "pg1")
    scenario.ctl("edit-config", "--force", "-s", "synchronous_node_count=null")
    scenario.wait_until_healthy()


def _recover(lab, recorder):
    lab.heal()
    recorder.wait_until_safe()
    recorder.hold(LONG)


def down(reason):
    return Alert("ClusterIsDown", f"{SCOPE} {reason}", {"scope": SCOPE})


def at_risk(risk, findings):
    summary = f"{SCOPE} is at risk; {findings}"
    return Alert("ClusterIsAtRisk", summary, {"scope": SCOPE, "risk": risk})


FAILED_OVER = Alert(
    "ClusterFailedOver", f"{SCOPE} has replaced a failed leader", {"scope": SCOPE}
)
LOST_COMMITS = Alert(
    "CommitsWereLost",
    f"{SCOPE} has lost acknowledged commits in a failover: 3 are known",
    {"scope": SCOPE},
)
NO_SPARE_DCS = "DCS_MAJORITY (cluster); DCS_SERVER_DOWN (DCS)"


@situation([at_risk("pg3", f"MEMBER_ABSENT (pg3); {NO_SPARE_DCS}")], [])
def host_of_a_standby_is_lost(lab, recorder, pg1, pg2, pg3):
    lab.lose_host(pg3)
    recorder.wait_for("MEMBER_ABSENT", pg1, pg2)
    recorder.hold(LONG)
    _recover(lab, recorder)


@situation([FAILED_OVER, at_risk("pg1", f"MEMBER_ABSENT (pg1); {NO_SPARE_DCS}")], [])
def host_of_the_leader_is_lost(lab, recorder, pg1, pg2, pg3):
    lab.lose_host(pg1)
    lab.scenario.wait_for_another_leader(pg1)
    lab.scenario.wait_for_commits()
    recorder.wait_for("MEMBER_ABSENT", pg2, pg3)
    for one in (pg2, pg3):
        if one is not lab.scenario.leader():
            recorder.wait_for(f'streaming{{scope="{SCOPE}",name="{one.name}"}} 1', one)
    recorder.hold(LONG)
    _recover(lab, recorder)


@situation(
    [
        down(
            "may be down: no member that responds is a primary; DCS_UNREACHABLE (cluster)"
        )
    ],
    [down("may be down: no member responds to Prometheus")],
)
def two_hosts_are_lost_and_then_the_third(lab, recorder, pg1, pg2, pg3):
    lab.lose_host(pg1)
    lab.lose_host(pg2)
    recorder.wait_for("DCS_UNREACHABLE", pg3)
    recorder.hold(LONG)
    lab.lose_host(pg3)
    recorder.hold(LONG)


@situation([at_risk("pg3", f"MEMBER_ABSENT (pg3); {NO_SPARE_DCS}")], [])
def standby_loses_the_dcs(lab, recorder, pg1, pg2, pg3):
    lab.cut_from_dcs(
        pg3
    )  # This also cuts the JSON gateway of its etcd from that server.
    recorder.wait_for("DCS_UNREACHABLE", pg3)
    recorder.wait_for("MEMBER_ABSENT", pg1, pg2)
    recorder.hold(LONG)
    _recover(lab, recorder)


@situation([at_risk("failover", "DCS_UNREACHABLE (cluster)")], [])
def dcs_is_lost_in_failsafe_mode(lab, recorder, pg1, pg2, pg3):
    lab.servers.kill(3)
    recorder.wait_for("DCS_UNREACHABLE", pg1, pg2, pg3)
    recorder.wait_for(f'is_active{{scope="{SCOPE}",name="pg1"}} 1', pg1)
    recorder.hold(LONG)
    _recover(lab, recorder)


@situation(
    [
        down(
            "may be down: no member that responds is a primary; DCS_UNREACHABLE (cluster)"
        )
    ],
    failsafe_mode=False,
)
def dcs_is_lost(lab, recorder, pg1, pg2, pg3):
    lab.servers.kill(3)
    recorder.wait_for("DCS_UNREACHABLE", pg1, pg2, pg3)
    recorder.wait_for(f'patroni_replica{{scope="{SCOPE}",name="pg1"}} 1', pg1)
    recorder.hold(LONG)


@situation(
    [
        Alert(
            "MemberDoesNotAnswer",
            "Prometheus cannot scrape the daemon at pg1:8008",
            {"job": "regnal", "instance": "pg1:8008"},
        )
    ],
    [],
)
def firewall_keeps_prometheus_from_the_leader(lab, recorder, pg1, pg2, pg3):
    members = f"{{ {pg1.host}, {pg2.host}, {pg3.host} }}"
    lab.hosts["pg1"].drop_incoming(f"ip saddr != {members} tcp dport {pg1.rest_port}")
    recorder.hold(LONG)
    _recover(lab, recorder)


@situation(
    [
        down(
            "is down; NO_SUCCESSOR (cluster); NO_WRITES (pg1); "
            "TOO_FEW_SYNCHRONOUS_STANDBYS (synchronous mode); COMMITS_WAIT (pg1); "
            "MEMBER_ABSENT (pg2); MEMBER_ABSENT (pg3)"
        )
    ],
    [],
    synchronous_mode_strict=True,
)
def strict_mode_blocks_commits(lab, recorder, pg1, pg2, pg3):
    lab.cluster.stop_daemon(pg2)
    lab.cluster.stop_daemon(pg3)
    recorder.wait_for("NO_WRITES", pg1)
    for name in ("pg2", "pg3"):
        recorder.wait_for(f'"MEMBER_ABSENT",level="warning",subject="{name}"', pg1)
    recorder.hold(LONG)
    _recover(lab, recorder)


@situation([], [], [], [])
def members_are_stopped_during_a_pause(lab, recorder, pg1, pg2, pg3):
    lab.scenario.ctl("pause", "--wait")
    recorder.hold(LONG)
    lab.shut_down_host(pg3)
    recorder.wait_for("MEMBER_ABSENT", pg1, pg2)
    recorder.hold(LONG)
    lab.restart_host(pg3)
    lab.scenario.wait("pg3", lambda: lab.scenario.has_member_key(pg3))
    lab.scenario.ctl("restart", "--force", SCOPE, "pg3")
    lab.cluster.stop_daemon(pg1)
    recorder.wait_for("NO_LEADER", pg2, pg3)
    lab.scenario.wait_for_commits()
    recorder.hold(LONG)
    lab.cluster.start(pg1)
    lab.scenario.wait("the leader", lambda: lab.cluster.leader() is pg1)
    lab.scenario.ctl("resume")
    _recover(lab, recorder)


@situation(
    [FAILED_OVER, LOST_COMMITS],
    [LOST_COMMITS],
    [],
    synchronous_mode=False,
    primary_start_timeout=0,
)
def failover_loses_commits(lab, recorder, pg1, pg2, pg3):
    scenario = lab.scenario
    scenario.writer.stop()
    scenario.sql(pg1, "CREATE TABLE lost (n int)")
    ((position,),) = scenario.sql(pg1, "SELECT pg_current_wal_lsn()")
    replayed = f"SELECT pg_last_wal_replay_lsn() >= '{position}'"
    scenario.wait(
        "the table",
        lambda: all(scenario.sql(one, replayed)[0][0] for one in (pg2, pg3)),
    )
    stop_sending(pg1)
    for number in range(3):
        scenario.sql(pg1, f"INSERT INTO lost VALUES ({number})")
    lab.cluster.kill(pg1)
    leader = scenario.wait_for_another_leader(pg1)
    lab.cluster.start(pg1)
    recorder.wait_until_safe()
    recorder.wait_for(f'lost_commits{{scope="{SCOPE}",name="{leader.name}"}} 3', leader)
    recorder.hold(LONG)
    recorder.hold(LONG)
    scenario.ctl("ack", "--all")
    recorder.hold(LONG)


@situation([at_risk("SLOT_RETAINS_WAL", "SLOT_RETAINS_WAL (pg1)")], [])
def slot_fills_the_disk(lab, recorder, pg1, pg2, pg3):
    scenario = lab.scenario
    scenario.ctl("edit-config", "--force", "-s", "ignore_slots=[{name: unused}]")
    scenario.wait("the setting", lambda: "ignore_slots" in scenario.dynamic())
    scenario.sql(pg1, "SELECT pg_create_physical_replication_slot('unused', true)")
    for _ in range(15):
        scenario.sql(pg1, "SELECT txid_current(), pg_switch_wal()")
    recorder.wait_for('slot="unused"} 2', pg1)
    scenario.ctl("reload", "--force", SCOPE)
    recorder.wait_for("SLOT_RETAINS_WAL", pg1, pg2, pg3)
    recorder.hold(LONG)
    scenario.sql(pg1, "SELECT pg_drop_replication_slot('unused')")
    scenario.ctl("reload", "--force", SCOPE)
    _recover(lab, recorder)
