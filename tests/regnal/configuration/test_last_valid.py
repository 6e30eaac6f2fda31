"""CFG-13: an invalid value in the DCS leaves the last valid one in effect."""

import json

import pytest

from regnal.configuration.tree import ConfigurationTree
from tests.regnal.configuration.builders import document, source


@pytest.fixture
def start(tmp_path):
    """Return a function that starts a daemon's configuration on the same data directory."""
    (tmp_path / "data/global").mkdir(parents=True)
    (tmp_path / "data/global/pg_control").touch()

    def start():
        local = document(postgresql={"data_dir": str(tmp_path / "data")})
        started = source(local, directory=tmp_path)
        started.load()
        return started

    return start


def config(option, value, **others):
    tree = ConfigurationTree(others)
    tree.put(tuple(option.split(".")), value, None)
    return json.dumps(tree.data)


def value_of(option, effective):
    return ConfigurationTree(effective.document).get(*option.split("."))


@pytest.mark.parametrize(
    ("option", "valid", "invalid"),
    [
        ("synchronous_mode", "quorum", "qourum"),
        ("synchronous_mode_strict", True, "ture"),
        ("synchronous_node_count", 2, "two"),
        ("synchronous_cross_site", "remote_only", "remote_onyl"),
        ("maximum_lag_on_failover", 0, -1),
        ("pause", True, "ja"),
        ("standby_cluster", {"host": "remote"}, "remote"),
        ("slots.feed.type", "logical", "logicl"),
        ("retired_members", ["a", "b"], [{}, "b"]),
        ("postgresql.use_pg_rewind", True, "ture"),
        ("postgresql.pg_hba", ["local all all peer"], [{"local": "all"}]),
        ("postgresql.parameters.wal_level", "logical", "logicl"),
        ("postgresql.parameters.archive_command", "true", {"command": "true"}),
    ],
)
def test_last_valid_value_outlasts_changes_reloads_and_restarts(
    start, option, valid, invalid
):
    running = start()
    running.with_dynamic(config(option, valid))
    running.with_dynamic(config(option, invalid, ttl=40))
    changed = config(option, invalid, ttl=50)

    for effective in (
        running.with_dynamic(changed),
        running.reload(),
        start().with_dynamic(changed),
    ):
        assert value_of(option, effective) == valid
        assert (effective.settings.ttl, effective.dynamic) == (50, changed)
        expected = f"the value in effect for {option} is {valid!r}, as before"
        assert any(one.endswith(expected) for one in effective.warnings)


@pytest.mark.parametrize("removed", [None, ""])
def test_removed_value_is_not_kept(start, removed):
    running, option = start(), "postgresql.callbacks.on_start"
    running.with_dynamic(config(option, "/bin/true"))
    assert value_of(option, running.with_dynamic(config(option, removed))) is None
    effective = running.with_dynamic(config(option, {"a": "b"}))
    assert value_of(option, effective) is None
    assert effective.warnings[-1].endswith(f"{option} is not set")


def test_option_that_was_never_valid_has_its_default(start):
    running = start()
    running.with_dynamic(config("ttl", "long"))
    effective = running.with_dynamic(config("ttl", "longer"))
    assert effective.warnings[-1].endswith("the value in effect for ttl is 30")


def test_mistyped_synchronous_mode_does_not_leave_it_off(start):
    """The member may have been down while the mode was on."""
    running = start()
    running.with_dynamic(config("synchronous_mode", False))
    effective = running.with_dynamic(config("synchronous_mode", "qourum"))
    assert effective.settings.synchronous_mode == "on"


def test_former_names_and_sections_written_as_lists_are_repaired(start):
    running = start()
    running.with_dynamic(
        '{"master_start_timeout": 5, "postgresql": [{"use_pg_rewind": true}]}'
    )
    settings = running.with_dynamic(
        '{"master_start_timeout": "x",'
        ' "postgresql": [{"use_pg_rewind": "x"}, {"use_slots": false}]}'
    ).settings
    assert settings.primary_start_timeout == 5
    assert (settings.use_pg_rewind, settings.use_slots) == (True, False)


def test_warning_shows_no_secret(start):
    running, option = start(), "postgresql.parameters.primary_conninfo"
    running.with_dynamic(config(option, "host=a password=hunter2"))
    effective = running.with_dynamic(config(option, {}))
    assert "hunter2" in value_of(option, effective)
    assert "hunter2" not in str(effective.warnings)


def test_mask_that_patroni_has_stored_leaves_the_real_value_in_effect(start):
    option, daemon = "postgresql.parameters.archive_command", start()
    daemon.with_dynamic(config(option, "cp %p /archive/%f"))

    effective = daemon.with_dynamic(config(option, "cp *** %p %f"))

    assert value_of(option, effective) == "cp %p /archive/%f"
    assert any(f"{option}: has the mask" in one for one in effective.warnings)
