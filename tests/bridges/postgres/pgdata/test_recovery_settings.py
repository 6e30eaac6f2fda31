"""Tests for the recovery settings of a standby in each PostgreSQL version."""

import dataclasses
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.postgres.options import PostgresOptions, RemoteSource
from regnal.bridges.postgres.pgdata.recovery_settings import (
    RECOVERY_TARGETS,
    bootstrap_recovery,
    ends_in_promotion,
    recovery_for,
    user_settings,
)
from regnal.messages.postgres import Upstream
from tests.bridges.postgres.servers import options_for

PLAIN = options_for(Path("/nowhere"), "pg2")
LEADER = Upstream(
    member="pg1", host="10.0.0.1", port="5433", slot="pg2", is_leader=True
)


def options_with(**changes: Any) -> PostgresOptions:
    return dataclasses.replace(PLAIN, **changes)


def test_standby_uses_a_signal_file_and_parameters_from_version_12() -> None:
    """Covers docs/wire-contract.md 9.5."""
    found = recovery_for(PLAIN, "standby", LEADER, 150000)
    assert found.signal == "standby"
    assert found.settings["primary_slot_name"] == "pg2"
    assert found.settings["recovery_target_timeline"] == "latest"
    assert "host=10.0.0.1" in found.settings["primary_conninfo"]
    assert all(found.settings[name] == "" for name in RECOVERY_TARGETS)
    assert "standby_mode" not in found.settings


def test_standby_uses_recovery_conf_before_version_12() -> None:
    found = recovery_for(PLAIN, "standby", LEADER, 110000)
    assert found.signal == "standby"
    assert found.settings["standby_mode"] == "on"
    assert found.settings["primary_slot_name"] == "pg2"
    assert not set(RECOVERY_TARGETS) & found.settings.keys()
    assert "passfile=" in found.settings["primary_conninfo"]


def test_standby_without_an_upstream_uses_only_the_archive() -> None:
    options = options_with(recovery_conf={"restore_command": "cp /a/%f %p"})
    found = recovery_for(options, "standby", None, 150000)
    assert found.signal == "standby"
    assert found.settings["restore_command"] == "cp /a/%f %p"
    assert found.settings["primary_conninfo"] == ""
    assert "primary_slot_name" not in found.settings


def test_primary_slot_name_is_omitted_without_a_slot() -> None:
    upstream = LEADER.model_copy(update={"slot": None})
    found = recovery_for(PLAIN, "standby", upstream, 150000)
    assert "primary_slot_name" not in found.settings


def test_primary_keeps_restore_command_for_pg_rewind() -> None:
    """RWD-13, RWD-15: it keeps no setting that would make it a standby."""
    options = options_with(
        recovery_conf={
            "restore_command": "cp /a/%f %p",
            "primary_conninfo": "host=evil",
            "recovery_target_time": "2030-01-01",
        }
    )
    found = recovery_for(options, "primary", None, 150000)
    assert found.signal is None
    assert found.settings["restore_command"] == "cp /a/%f %p"
    assert "primary_conninfo" not in found.settings
    assert found.settings["recovery_target_time"] == ""
    assert recovery_for(options, "primary", None, 110000).settings == {}


@pytest.mark.parametrize("written", [{}, {"recovery_target_timeline": "current"}])
def test_promotion_removes_no_setting_that_needs_a_restart(
    written: dict[str, str],
) -> None:
    """P-REST-04: otherwise every promoted server would report pending_restart."""
    options = options_with(recovery_conf=written)
    before = recovery_for(options, "standby", LEADER, 150000).settings
    after = recovery_for(options, "primary", None, 150000).settings
    assert before.keys() - after.keys() == {"primary_conninfo", "primary_slot_name"}
    assert after.items() <= before.items()


def test_recovery_conf_cannot_override_the_upstream() -> None:
    options = options_with(
        recovery_conf={"Primary_Conninfo": "host=evil", "standby_mode": False}
    )
    settings = recovery_for(options, "standby", None, 110000).settings
    assert settings == {"recovery_target_timeline": "latest", "standby_mode": "on"}


@pytest.mark.parametrize(
    ("version", "name"),
    [
        (110000, "trigger_file"),
        (120000, "promote_trigger_file"),
        (150000, "promote_trigger_file"),
        (160000, None),
    ],
)
@pytest.mark.parametrize("written", ["trigger_file", "promote_trigger_file"])
def test_the_trigger_file_has_the_name_of_the_version(
    version: int, name: str | None, written: str
) -> None:
    found = user_settings({written: "/t"}, version)
    assert found == ({} if name is None else {name: "/t"})


def test_recovery_conf_gets_only_supported_settings() -> None:
    """REPL-22: other settings would prevent the server from starting."""
    configured = {
        "recovery_target_action": "pause",
        "recovery_min_apply_delay": "5min",
        "pause_at_recovery_target": True,
        "work_mem": "1MB",
        "restore_command": None,
    }
    assert user_settings(configured, 100000).keys() == {
        "recovery_target_action",
        "recovery_min_apply_delay",
    }


REMOTE = RemoteSource(
    host="remote",
    restore_command="fetch %f %p",
    archive_cleanup_command="clean %r",
    recovery_min_apply_delay="5min",
)


def test_all_members_of_a_standby_cluster_use_its_archive() -> None:
    """SBY-08: the apply delay is set only on the standby leader."""
    options = options_with(remote=REMOTE, recovery_conf={"restore_command": "other"})
    remote = LEADER.model_copy(update={"member": None})
    leader = recovery_for(options, "standby", remote, 150000).settings
    cascading = recovery_for(options, "standby", LEADER, 150000).settings
    for settings in (leader, cascading):
        assert settings["restore_command"] == "fetch %f %p"
        assert settings["archive_cleanup_command"] == "clean %r"
    assert leader["recovery_min_apply_delay"] == "5min"
    assert "recovery_min_apply_delay" not in cascading


def test_point_in_time_recovery_promotes_by_default() -> None:
    recovery = bootstrap_recovery({"recovery_target_time": "2030-01-01"}, 150000)
    assert recovery.signal == "recovery"
    assert recovery.settings["recovery_target_action"] == "promote"
    assert recovery.settings["recovery_target_time"] == "2030-01-01"
    assert recovery.settings["recovery_target_xid"] == ""
    assert ends_in_promotion(recovery)
    paused = bootstrap_recovery({"recovery_target_action": "Pause"}, 150000)
    assert not ends_in_promotion(paused)
    assert ends_in_promotion(bootstrap_recovery({}, 100000))
    standby = bootstrap_recovery({"standby_mode": True}, 110000)
    assert standby.signal == "standby"
    assert standby.settings["standby_mode"] == "on"
    assert not ends_in_promotion(standby)
