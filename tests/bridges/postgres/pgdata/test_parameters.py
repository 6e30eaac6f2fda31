"""Tests for computing the effective PostgreSQL parameters."""

import dataclasses
import logging
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.postgres.guc.describe_config import (
    NO_DESCRIPTIONS,
    Descriptions,
    parse_descriptions,
)
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.controlled_parameters import raise_to_primary_values
from regnal.bridges.postgres.pgdata.parameters import (
    EffectiveParameters,
    effective_parameters,
    log_changes,
    log_warnings,
    validate_recovery_settings,
)
from tests.bridges.postgres.servers import options_for

PLAIN = options_for(Path("/nowhere"), parameters={})


def options_with(**changes: Any) -> PostgresOptions:
    return dataclasses.replace(PLAIN, **changes)


def effective(
    parameters: dict[str, Any],
    version: int = 150000,
    descriptions: Descriptions = NO_DESCRIPTIONS,
) -> EffectiveParameters:
    return effective_parameters(
        options_with(parameters=parameters), version, descriptions
    )


def value_of(name: str, value: Any, version: int = 150000) -> str | None:
    return effective({name: value}, version).values.get(name)


def test_controlled_parameters_have_defaults_and_go_onto_the_command_line() -> None:
    """Covers docs/wire-contract.md 6.5."""
    found = effective({})
    assert set(found.arguments) == {
        "--listen_addresses=127.0.0.1",
        f"--port={PLAIN.port}",
        "--cluster_name=demo",
        "--wal_level=replica",
        "--hot_standby=on",
        "--max_connections=100",
        "--max_wal_senders=10",
        "--max_prepared_transactions=0",
        "--max_locks_per_transaction=64",
        "--track_commit_timestamp=off",
        "--max_replication_slots=10",
        "--max_worker_processes=8",
        "--wal_log_hints=on",
    }
    assert found.values["wal_keep_size"] == "128MB"
    assert not found.warnings


def test_old_version_gets_only_parameters_that_it_supports() -> None:
    found = effective({"wal_level": "logical"}, 100000)
    assert found.values["wal_keep_segments"] == "8"
    assert "wal_keep_size" not in found.values


@pytest.mark.parametrize(
    ("name", "value", "written"),
    [
        ("max_connections", 25, "25"),
        ("max_connections", 24, "100"),
        ("max_connections", "200", "200"),
        ("max_connections", "0", "100"),
        ("max_connections", 0, "100"),
        ("max_connections", "lots", "100"),
        ("max_connections", 10**9, "262143"),
        ("max_locks_per_transaction", 31, "64"),
        ("max_worker_processes", 2, "2"),
        ("max_worker_processes", 1, "8"),
        ("max_prepared_transactions", 0, "0"),
        ("max_prepared_transactions", -1, "0"),
        ("max_wal_senders", 2, "10"),
        ("max_replication_slots", 3, "10"),
        ("wal_keep_size", "16MB", "16MB"),
        ("wal_keep_size", "1GB", "1GB"),
        ("wal_keep_size", 15, "128MB"),
        ("wal_keep_size", "16kB", "128MB"),
        ("track_commit_timestamp", True, "on"),
        ("track_commit_timestamp", "perhaps", "off"),
        ("wal_log_hints", False, "off"),  # P-CFG-12
        ("hot_standby", False, "on"),
        ("wal_level", "minimal", "replica"),
        ("wal_level", "LOGICAL", "logical"),
    ],
)
def test_value_below_the_minimum_becomes_the_default(
    name: str, value: Any, written: str
) -> None:
    """CFG-24, P-CFG-10: a warning is reported."""
    found = effective({name: value})
    assert found.values[name] == written
    is_flag = isinstance(value, bool) and name != "hot_standby"
    warns = str(value).lower() != written.lower() and not is_flag
    assert bool(found.warnings) == warns


@pytest.mark.parametrize("name", ["listen_addresses", "port", "cluster_name"])
def test_parameters_of_other_options_cannot_be_set(name: str) -> None:
    found = effective({name.upper(): "9999"})
    assert found.values[name] != "9999"
    assert name in found.warnings[0]


@pytest.mark.parametrize(
    ("given_parameters", "version", "name", "written"),
    [
        ({"wal_keep_segments": 10}, 130000, "wal_keep_size", "160MB"),
        ({"wal_keep_segments": "10"}, 150000, "wal_keep_size", "160MB"),
        ({"wal_keep_segments": 10, "wal_keep_size": "1GB"}, 150000, "wal_keep_size", "1GB"),
        ({"wal_keep_size": "160MB"}, 120000, "wal_keep_segments", "10"),
        ({"wal_keep_size": "168MB"}, 120000, "wal_keep_segments", "11"),
        ({"wal_keep_size": 167}, 120000, "wal_keep_segments", "10"),
        ({"wal_keep_size": "1GB"}, 100000, "wal_keep_segments", "64"),
        ({"wal_keep_segments": "x"}, 150000, "wal_keep_size", "128MB"),
    ],
)  # fmt: skip
def test_wal_keep_size_and_wal_keep_segments_are_converted(
    given_parameters: dict[str, Any], version: int, name: str, written: str
) -> None:
    found = effective(given_parameters, version).values
    assert found[name] == written
    assert ("wal_keep_size" in found) == (version >= 130000)
    assert ("wal_keep_segments" in found) == (version < 130000)


@pytest.mark.parametrize(
    ("value", "written"),
    [("hot_standby", "replica"), ("Replica", "replica"), ("logical", "logical")],
)
def test_wal_level_aliases_are_normalized(value: str, written: str) -> None:
    assert value_of("wal_level", value, 150000) == written


@pytest.mark.parametrize(
    ("name", "value", "error_text"),
    [
        ("no_such_thing", 1, "is not a parameter"),
        ("checkpoint_segments", 10, "is not a parameter"),
        ("autovacuum", "maybe", "is not a boolean"),
        ("log_statement", "some", "must be one of"),
        ("archive_mode", "onn", "must be one of on, off, always"),
        ("work_mem", "10s", "is not a number"),
        ("bad name", 1, "is not a parameter"),
    ],
)
def test_parameter_that_would_prevent_startup_is_dropped(
    name: str, value: Any, error_text: str
) -> None:
    found = effective({name: value})
    assert name not in found.values
    assert error_text in found.warnings[0]


def test_a_parameter_without_value_is_not_set() -> None:
    found = effective({"work_mem": None})
    assert "work_mem" not in found.values
    assert not found.warnings


def test_names_may_be_written_in_any_case() -> None:
    found = effective({"timezone": "UTC", "WORK_MEM": "1MB", "Max_Connections": 50})
    assert found.values["TimeZone"] == "UTC"
    assert found.values["work_mem"] == "1MB"
    assert "--max_connections=50" in found.arguments


def test_parameters_of_extensions_are_taken_as_they_are() -> None:
    found = effective({"pg_stat_statements.max": 5000, "a.b.c": "x", "a.": 1})
    assert found.values["pg_stat_statements.max"] == "5000"
    assert found.values["a.b.c"] == "x"
    assert "a." not in found.values


DESCRIPTIONS = parse_descriptions(
    "forks_own\tsighup\tGroup\tBOOL\toff\t\t\tA.\t\n"
    "forks_number\tpostmaster\tGroup\tINTEGER\t1\t0\t10\tA.\t\n"
    "work_mem\tuser\tGroup\tINTEGER\t4096\t1024\t2048\tA.\t\n"
)


@pytest.mark.parametrize(
    ("name", "value", "written"),
    [
        ("forks_own", True, "on"),
        ("forks_own", "maybe", None),
        ("forks_number", 5, "5"),
        ("forks_number", 11, "10"),
        ("forks_number", "5GB", "5GB"),
        ("work_mem", "1GB", "2048"),
    ],
)
def test_parameter_descriptions_of_the_binary_take_precedence(
    name: str, value: Any, written: str | None
) -> None:
    """P-CFG-09: parameters of forks, and limits of this very build."""
    assert effective({name: value}, 150000, DESCRIPTIONS).values.get(name) == written


def test_synchronous_standby_names_is_managed_only_in_synchronous_mode() -> None:
    """Covers docs/wire-contract.md 6.5."""
    name = "synchronous_standby_names"
    options = options_with(parameters={name: "users"})
    assert effective_parameters(options, 150000).values[name] == "users"
    owned = dataclasses.replace(options, synchronous_mode=True)
    assert name not in effective_parameters(owned, 150000).values
    managed = effective_parameters(owned, 150000, synchronous_standby_names='"pg2"')
    assert managed.values[name] == '"pg2"'


def test_feedback_is_sent_where_logical_slots_need_it() -> None:
    """Covers docs/wire-contract.md 6.5."""
    options = options_with(
        parameters={"hot_standby_feedback": False}, has_logical_slots=True
    )
    assert effective_parameters(options, 150000).values["hot_standby_feedback"] == "on"


def test_slot_sync_is_enabled_for_logical_slots_from_version_19() -> None:
    """PostgreSQL 19 also doubles the default of max_locks_per_transaction."""
    options = options_with(has_logical_slots=True)
    before, after = (effective_parameters(options, v).values for v in (180000, 190000))
    assert "sync_replication_slots" not in before
    assert after["sync_replication_slots"] == "on"
    assert before["max_locks_per_transaction"] == "64"
    assert after["max_locks_per_transaction"] == "128"


def test_postgresql_copies_logical_slots_from_17_on() -> None:
    """P-SLOT-15: logical consumers wait only for the named standbys."""
    parameters = {"wal_level": "logical", "synchronized_standby_slots": "users"}
    options = options_with(parameters=parameters, has_logical_slots=True)
    values = effective_parameters(options, 170000).values
    assert values["sync_replication_slots"] == "on"
    assert values["synchronized_standby_slots"] == ""
    values = effective_parameters(
        options, 170000, synchronized_slots=("pg2", "pg3")
    ).values
    assert values["synchronized_standby_slots"] == "pg2,pg3"
    assert "sync_replication_slots" not in effective_parameters(options, 160000).values
    users = options_with(parameters=parameters)
    assert (
        effective_parameters(users, 170000).values["synchronized_standby_slots"]
        == "users"
    )


def test_ipv6_addresses_have_no_brackets() -> None:
    options = options_with(listen_addresses="[::1], 10.0.0.1")
    found = effective_parameters(options, 150000)
    assert found.values["listen_addresses"] == "::1,10.0.0.1"


def test_standby_limits_are_raised_to_those_of_its_primary(
    caplog: pytest.LogCaptureFixture,
) -> None:
    fields = {
        "max_connections setting": "200",
        "max_worker_processes setting": "8",
        "max_wal_senders setting": "20",
        "max_prepared_xacts setting": "unreadable",
        "max_locks_per_xact setting": "32",
    }
    raised = raise_to_primary_values(effective({}).controlled, fields)
    assert raised["max_connections"] == "200"
    assert raised["max_wal_senders"] == "20"
    assert raised["max_prepared_transactions"] == "0"
    assert raised["max_locks_per_transaction"] == "64"
    assert "max_connections = 200" in caplog.text


def test_recovery_settings_are_checked_where_they_are_parameters() -> None:
    given_settings = {
        "recovery_target": "",
        "recovery_min_apply_delay": "5 minutes",
        "restore_command": "cp %p",
        "standby_mode": "on",
    }
    values, problems = validate_recovery_settings(
        given_settings, 150000, NO_DESCRIPTIONS
    )
    assert values == {"recovery_target": "", "restore_command": "cp %p"}
    assert len(problems) == 2
    assert validate_recovery_settings(given_settings, 110000, NO_DESCRIPTIONS) == (
        given_settings,
        (),
    )


def test_each_change_is_logged(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    descriptions = parse_descriptions(
        "max_connections\tpostmaster\tG\tINTEGER\t\t\t\t\n"
    )
    log_changes(
        {"work_mem": "1MB", "same": "1", "gone": "x", "primary_conninfo": "password=a"},
        {"work_mem": "2MB", "same": "1", "max_connections": "9", "primary_conninfo": "b"},
        descriptions,
    )  # fmt: skip
    assert caplog.messages == [
        "Changed gone from 'x' to its default.",
        "Changed max_connections from its default to '9' (a restart may be needed).",
        "Changed primary_conninfo from (hidden) to (hidden).",
        "Changed work_mem from '1MB' to '2MB'.",
    ]


@pytest.mark.parametrize(
    "name", ["app.jwt_secret", "app.api_key", "ssl_passphrase_command"]
)
def test_changed_secret_is_not_logged(
    caplog: pytest.LogCaptureFixture, name: str
) -> None:
    caplog.set_level(logging.INFO)
    log_changes({name: "old"}, {name: "new"}, parse_descriptions(""))
    assert caplog.messages == [f"Changed {name} from (hidden) to (hidden)."]


def test_managed_synchronized_slots_replace_the_configured_value_from_17_on() -> None:
    options = options_with(
        parameters={"Synchronized_Standby_Slots": "users"},
        manages_synchronized_slots=True,
    )
    for version, expected in ((160000, []), (170000, ["pg2"])):
        values = effective_parameters(
            options, version, synchronized_slots=("pg2",)
        ).values
        assert [
            v for n, v in values.items() if n.lower() == "synchronized_standby_slots"
        ] == expected
        assert "sync_replication_slots" not in values


def test_consumers_wait_for_no_standby_after_use_slots_is_turned_off() -> None:
    options = options_with(
        parameters={"wal_level": "logical"}, has_logical_slots=True, use_slots=False
    )
    values = effective_parameters(options, 170000, synchronized_slots=("pg2",)).values
    assert values["synchronized_standby_slots"] == ""


def test_many_changes_are_summarized(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    log_changes({}, {f"a.p{n}": "1" for n in range(2000)}, parse_descriptions(""))
    assert len(caplog.messages) == 101
    assert caplog.messages[-1] == "Changed 1900 more parameters."


def test_many_invalid_parameters_cost_a_bounded_number_of_checks_and_warnings(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Each check runs `postgres`, and a promotion waits for them."""
    checked = []
    found = effective_parameters(
        options_with(parameters={f"p{n}": 1 for n in range(2000)}),
        150000,
        accepts=lambda name, value: checked.append(name),
    )
    assert len(checked) == 100
    assert len(found.dropped) == 2000
    log_warnings(found.warnings)
    assert len(caplog.messages) == 101
