"""The `citus` section, and the settings and parameters that follow from it."""

import json

import pytest

from regnal.bridges.postgres.pgdata.parameters import effective_parameters
from regnal.configuration.problems import ConfigurationError
from regnal.messages.settings import CitusGroup
from regnal.runtime.client_options import dcs_options
from regnal.runtime.options import postgres_options
from tests.regnal.configuration.builders import document, load_config

WORKER = {"group": 2, "database": "app"}


def test_environment_sets_the_group_and_its_place_in_the_dcs(tmp_path):
    environ = {"PATRONI_CITUS_GROUP": "0", "PATRONI_CITUS_DATABASE": "app"}
    loaded = load_config(document(), environ, directory=tmp_path)
    assert loaded.settings.citus == CitusGroup(group=0, database="app")
    assert dcs_options(loaded).group == 0


@pytest.mark.parametrize(
    ("section", "error"),
    [
        ({"group": 0}, "citus.database: is missing, but group is set"),
        ({"database": "app"}, "citus.group: is missing, but database is set"),
        ({"group": "one", "database": "app"}, "citus.group: .*whole number"),
        ({"group": -1, "database": "app"}, "citus.group: .*less than 0"),
        ({"grup": 1, "database": "app"}, "citus.group: is missing"),
    ],
)
def test_incomplete_section_prevents_startup(tmp_path, section, error):
    """A member that ignored the section would create a separate cluster."""
    with pytest.raises(ConfigurationError, match=error):
        load_config(document(citus=section), directory=tmp_path)


@pytest.mark.parametrize(
    ("written", "expected"),
    [({}, "quorum"), (None, "quorum"), ({"synchronous_mode": False}, False)],
)
def test_new_group_defaults_to_quorum_mode(tmp_path, written, expected):
    content = document(citus=WORKER, bootstrap={"dcs": written})
    settings = load_config(content, directory=tmp_path).settings
    assert json.loads(settings.bootstrap_config)["synchronous_mode"] == expected
    assert settings.is_synchronous == bool(expected)


def parameters_for(tmp_path, **configured):
    dcs = {"postgresql": {"parameters": configured}}
    loaded = load_config(
        document(citus=WORKER, bootstrap={"dcs": dcs}), directory=tmp_path
    )
    return effective_parameters(postgres_options(loaded), 150000).values


def test_citus_gets_the_parameters_that_it_needs(tmp_path):
    values = parameters_for(
        tmp_path,
        max_connections=150,
        wal_level="replica",
        shared_preload_libraries='pg_stat_statements, "citus",auto_explain',
    )
    assert values["shared_preload_libraries"] == "citus,pg_stat_statements,auto_explain"
    assert values["wal_level"] == "logical"
    assert values["max_prepared_transactions"] == "300"
    assert values["citus.local_hostname"] == "localhost"
    assert values["citus.recover_2pc_interval"] == "-1"


def test_configured_number_of_prepared_transactions_is_kept(tmp_path):
    values = parameters_for(tmp_path, max_prepared_transactions=40)
    assert values["max_prepared_transactions"] == "40"
