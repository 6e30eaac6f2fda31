"""Tests for the parameter descriptions that the server binary provides."""

import dataclasses
from pathlib import Path

import pytest

from regnal.bridges.postgres.guc.describe_config import (
    describe_parameters,
    parse_descriptions,
)
from regnal.bridges.postgres.guc.restart_required import RESTART_REQUIRED
from regnal.bridges.postgres.guc.rules import find_rule
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.parameters import check_parameter
from tests.bridges.postgres.servers import options_for

OUTPUT = (
    "work_mem\tuser\tResource Usage / Memory\tINTEGER\t4096\t64\t2147483647\tSets.\tMore.\n"
    "max_connections\tpostmaster\tConnections\tINTEGER\t100\t1\t262143\tSets.\t\n"
    "archive_mode\tpostmaster\tArchiving\tENUM\toff\t\t\tAllows.\t\n"
    "a line that is none\n"
)


def test_describe_config_output_is_parsed() -> None:
    found = parse_descriptions(OUTPUT)
    assert found["work_mem"].minimum == 64
    assert not found["work_mem"].needs_restart
    assert found["max_connections"].needs_restart
    assert found["archive_mode"].minimum is None
    assert len(found) == 3


def test_missing_binary_is_not_an_error(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """P-CFG-09: the built-in rules are used instead."""
    options = dataclasses.replace(options_for(tmp_path), bin_dir=tmp_path)
    assert not describe_parameters(options)
    assert "--describe-config" in caplog.text


CONTEXT_DIFFERS = (
    *("recovery_target", "primary_conninfo", "primary_slot_name", "restore_command"),
    "autovacuum_max_workers",
)
"""Recovery settings, which the daemon compares separately, and one that 18 can reload."""


@pytest.mark.server
def test_the_rules_agree_with_the_binary(sandbox: Path) -> None:
    """CFG-23: every parameter that PostgreSQL describes can be set, within its limits.

    A minor release can add a parameter or change a limit, and needs no new rule for that.
    """
    options = options_for(sandbox)
    found, version = describe_parameters(options), binary_version(options)
    assert sum(find_rule(name, version) is not None for name in found) > 200
    for name, described in found.items():
        if described.type == "integer":
            values = [str(int(described.minimum)), str(int(described.maximum))]
        else:
            rule = find_rule(name, version)
            values = [(*(rule.choices if rule else ()), "on")[0]]
        for value in values if described.type != "real" else [str(described.minimum)]:
            canonical, checked = check_parameter(name, value, version, found)
            assert (canonical, checked.warning) == (described.name, None), value


@pytest.mark.slow
@pytest.mark.server
def test_the_rules_are_current(sandbox: Path) -> None:
    """CFG-23: commands that have no binary to ask depend on the rules."""
    options = options_for(sandbox)
    found = describe_parameters(options)
    assert len(found) > 200
    for name, described in found.items():
        rule = find_rule(name, binary_version(options))
        if name in ("data_directory", "extension_destdir"):  # the latter is Debian's
            continue
        assert rule is not None, name
        assert rule.name == described.name
        if not name.startswith(CONTEXT_DIFFERS):
            assert described.needs_restart == (name in RESTART_REQUIRED), name
        if described.minimum is not None and rule.maximum != float("inf"):
            assert (rule.minimum, rule.maximum) == (
                described.minimum,
                described.maximum,
            ), name


@pytest.mark.server
def test_descriptions_are_cached(sandbox: Path) -> None:
    options = options_for(sandbox)
    assert describe_parameters(options) is describe_parameters(options)
