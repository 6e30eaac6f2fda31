"""A cluster that Regnal creates is synchronous, and no other cluster changes."""

import json

import pytest

from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from tests.regnal.configuration.builders import document, load_config, source

NAMES = {"synchronous_standby_names": "ANY 1 (*)"}
KUBERNETES = {"etcd3": None, "kubernetes": {"labels": {"application": "regnal"}}}


@pytest.mark.parametrize(
    ("initial", "local", "written", "mode"),
    [
        ({}, {}, "quorum", "quorum"),
        (None, {}, "quorum", "quorum"),
        ({"synchronous_mode": None}, {}, "quorum", "quorum"),
        ({"standby_cluster": {"host": "remote"}}, {}, "quorum", "quorum"),
        ({}, KUBERNETES, True, "on"),
        ({"synchronous_mode": False}, {}, False, "off"),
        ({"synchronous_mode": True}, {}, True, "on"),
        ({"postgresql": {"parameters": NAMES}}, {}, None, "off"),
        ({}, {"postgresql": {"parameters": NAMES}}, None, "off"),
        ({}, {"postgresql": {"parameters_primary": NAMES}}, None, "off"),
        (
            {"postgresql": {"parameters": {"synchronous_standby_names": ""}}},
            {},
            "quorum",
            "quorum",
        ),
    ],
)
def test_new_cluster_is_synchronous_unless_the_file_decides(
    tmp_path, initial, local, written, mode
):
    content = document(bootstrap={"dcs": initial}, **local)
    settings = load_config(content, directory=tmp_path).settings
    created = json.loads(settings.new_cluster_config)
    assert created.get("synchronous_mode") == written
    assert settings.synchronous_mode == mode
    assert json.loads(settings.bootstrap_config) == (initial or {})


def test_simulator_predicts_the_cluster_that_is_created(tmp_path):
    source(document(bootstrap={"dcs": {"takeover_after": 2}}), directory=tmp_path)
    cluster, warnings = build_simulated_cluster(tmp_path / "regnal.yml", 3)
    assert cluster.settings["synchronous_mode"] == "quorum"
    assert (cluster.settings["takeover_after"], warnings) == (2, ())
    assert build_simulated_cluster(None, 3)[0].settings["synchronous_mode"] == "quorum"


def test_missing_key_in_the_dcs_keeps_its_meaning(tmp_path):
    configuration = source(document(bootstrap={"dcs": {}}), directory=tmp_path)
    configuration.load()
    assert configuration.with_dynamic("{}").settings.synchronous_mode == "off"


def test_existing_data_directory_is_adopted_in_asynchronous_mode(tmp_path):
    (tmp_path / "data/global").mkdir(parents=True)
    (tmp_path / "data/global/pg_control").touch()
    content = document(
        bootstrap={"dcs": {}}, postgresql={"data_dir": str(tmp_path / "data")}
    )
    assert load_config(content, directory=tmp_path).settings.synchronous_mode == "off"


@pytest.mark.parametrize(
    ("initial", "mode"), [([{"synchronous_mode": False}], False), ("text", "quorum")]
)
def test_initial_configuration_need_not_be_a_mapping(tmp_path, initial, mode):
    effective = load_config(document(bootstrap={"dcs": initial}), directory=tmp_path)
    created = json.loads(effective.settings.new_cluster_config)
    assert created == {"synchronous_mode": mode}
    assert ("is not a mapping" in str(effective.warnings)) == (initial == "text")
