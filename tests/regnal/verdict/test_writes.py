"""What the views of a cluster say of the leader's record of its clients and standbys."""

import json

import pytest

from regnal.actors.rest.cluster import cluster_document
from regnal.messages.cluster import SERVICE_PROTOCOL
from regnal.verdict.writes import write_availability
from tests.actors.builders import settings
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.console.clusters import cluster_view, leader
from tests.regnal.verdict.test_judge import cluster, judged

NO_CONFIRMATION = "the leader pg1 gets no confirmation of WAL from it"


@pytest.mark.parametrize(
    ("obstacle", "level"),
    [
        (None, "safe"),
        ("standbys", "down"),
        ("connection_limit", "at_risk"),
        ("no_response", "at_risk"),
        ("of_a_later_release", "at_risk"),
    ],
)
def test_the_obstacle_decides_the_level_even_without_a_problem(obstacle, level):
    assert judged(cluster(2, 3, obstacle=obstacle)).level == level


@pytest.mark.parametrize(
    ("protocol", "writes"), [(6, "unknown"), (SERVICE_PROTOCOL, "accepted")]
)
def test_blocked_commits_are_inferred_only_for_a_leader_without_the_record(
    protocol, writes
):
    view = cluster_view(leader(protocol=protocol, trouble="archiving fails"))
    strict = settings(synchronous_mode="on", synchronous_mode_strict=True)
    assert write_availability(view, strict) == writes


def test_an_unconfirmed_standby_is_a_finding_but_has_every_commit_while_it_is_listed():
    verdict = judged(cluster(2, known=2, dcs=(), unconfirmed_standbys=("pg2",)))
    assert verdict.level == "at_risk"
    assert f"pg2: {NO_CONFIRMATION}" in map(str, verdict.findings)
    assert verdict.leader_loss.loss == "none"


def test_an_unconfirmed_standby_is_not_shown_as_streaming_without_lag():
    fixed = cluster(2, 3, unconfirmed_standbys=("pg2",))
    _, quiet, other = json.loads(cluster_document(fixed.view, fixed.settings))[
        "members"
    ]
    assert (quiet["state"], quiet["lag"]) == ("running", "unknown")
    assert (other["state"], other["lag"]) == ("streaming", 0)


@pytest.mark.parametrize("program", ["regnalctl", "patronictl"])
def test_list_shows_an_unconfirmed_standby_as_running(tmp_path, program):
    dcs = dcs_with(
        {"n1": None, "n2": None},
        n1={"unconfirmed_standbys": ["n2"]},
        n2={"xlog_location": 83886408, "replication_state": "streaming"},
    )
    _, row = json.loads(
        Ctl(tmp_path, dcs)("list", "-f", "json", program=program).stdout
    )
    assert (row["State"], row["Replay LSN"]) == ("running", "unknown")
    assert "Replay Lag" not in row
    assert "n1 gets no confirmation" in row["Trouble"]
