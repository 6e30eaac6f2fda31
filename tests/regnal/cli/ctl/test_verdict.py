"""`verdict` exits as a monitoring plugin does, and with 0 only if it has seen safe clusters."""

import json

import pytest

from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from tests.regnal.cli.ctl.runs import CONFIG, Ctl, dcs_with
from tests.servers.memory_dcs import MemoryDCS

POSITION = {"xlog_location": 83886408}


def patroni_cluster(*names, leader="n1", **config):
    standby = POSITION | {"replication_state": "streaming"}
    keys = {name: POSITION if name == leader else standby for name in names}
    keys = {name: key | {"api_url": f"http://{name}/"} for name, key in keys.items()}
    config = CONFIG | {"synchronous_mode": False} | config
    return dcs_with(dict.fromkeys(names), leader=leader, config=config, **keys)


def unreachable(error):
    dcs = patroni_cluster("n1", "n2")
    dcs.broken = error
    return dcs


SAFE = patroni_cluster("n1", "n2")
AT_RISK = patroni_cluster("n1")
DOWN = patroni_cluster("n2", leader=None)


class NamespaceCtl(Ctl):
    """A namespace with these clusters."""

    def __init__(self, directory, **clusters):
        super().__init__(directory, MemoryDCS({}))
        self.clusters = clusters
        for one in (self.store, *clusters.values()):
            one.scopes = set(clusters)

    def _open(self, options):
        self.opened.append(options)
        return self.clusters.get(options.scope, self.store)


@pytest.mark.parametrize(
    ("dcs", "status", "first_line"),
    [
        (SAFE, 0, "demo: safe\n"),
        (AT_RISK, 1, "demo: at risk (NO_SUCCESSOR)\n"),
        (DOWN, 2, "demo: down (NO_LEADER"),
        (patroni_cluster(leader=None, failsafe_mode=True), 3, "demo: unknown (NO_LE"),
        (patroni_cluster(leader=None, pause=True), 3, "demo: unknown (NO_LEADER"),
        (MemoryDCS({}), 3, "demo: unknown: there is no such cluster in the namespace"),
        (unreachable(DCSUnavailable("x")), 3, "demo: unknown: No response from the"),
    ],
)
def test_status_and_first_line_give_the_verdict(tmp_path, dcs, status, first_line):
    ctl = Ctl(tmp_path, dcs)
    text, document = ctl("verdict"), ctl("verdict", "-f", "json")
    assert (text.exit_code, document.exit_code) == (status, status)
    assert text.stdout.startswith(first_line)
    (found,) = json.loads(document.stdout)
    assert first_line.startswith(f"demo: {found['level'].replace('_', ' ')}")
    assert set(found) == {
        "cluster",
        "group",
        "level",
        "leader_loss",
        "findings",
        "error",
    }
    assert (found["error"] is None) == ("unknown:" not in first_line)


def test_all_clusters_are_listed_with_the_most_urgent_first(tmp_path):
    denied = unreachable(DCSDenied("no access"))
    ctl = NamespaceCtl(tmp_path, a=denied, b=SAFE, c=AT_RISK, d=DOWN)
    result = ctl("verdict", "--all")
    summary, *titles = (one for one in result.stdout.splitlines() if one[0] != " ")
    assert summary == "4 clusters: 1 down, 1 unknown, 1 at risk, 1 safe"
    assert ([one[0] for one in titles], result.exit_code) == (list("dacb"), 2)
    assert ctl("verdict", "b", "c", "a").exit_code == 3
    assert ctl("verdict", "b", "c").exit_code == 1


def test_unresponsive_dcs_is_asked_only_once(tmp_path):
    ctl = Ctl(tmp_path, unreachable(DCSUnavailable("timed out")))
    found = json.loads(ctl("verdict", "a", "b", "-f", "json").stdout)
    assert [one["level"] for one in found] == ["unknown", "unknown"]
    assert len(ctl.opened) == 1


@pytest.mark.parametrize("dcs", [MemoryDCS({}), unreachable(DCSUnavailable("x"))])
def test_namespace_without_a_known_cluster_is_not_safe(tmp_path, dcs):
    result = Ctl(tmp_path, dcs)("verdict", "--all", "-f", "json")
    (found,) = json.loads(result.stdout)
    assert (result.exit_code, found["cluster"], found["level"]) == (3, None, "unknown")


def test_every_citus_group_is_judged(tmp_path):
    dcs = MemoryDCS({})
    dcs.groups = {0: patroni_cluster("n1", "n2"), 1: patroni_cluster("n1")}
    ctl = Ctl(tmp_path, dcs)
    found = json.loads(ctl("verdict", "-f", "json").stdout)
    assert [(one["group"], one["level"]) for one in found] == [
        (1, "at_risk"),
        (0, "safe"),
    ]
    assert ctl("verdict", "--group", "0").exit_code == 0
    assert ctl("verdict", "--group", "2").exit_code == 3


@pytest.mark.parametrize(
    "arguments", ["--al", "--all demo", "-f xml", "--all --group 0"]
)
def test_usage_error_is_unknown(tmp_path, arguments):
    result = Ctl(tmp_path, SAFE)("verdict", *arguments.split())
    assert (result.exit_code, result.stdout) == (3, "")
    assert "Error: " in result.stderr


def test_unusable_configuration_is_unknown(tmp_path):
    result = Ctl(tmp_path, SAFE).bare("-c", str(tmp_path / "none.yml"), "verdict")
    assert result.exit_code == 3
    assert "none.yml" in result.stderr
