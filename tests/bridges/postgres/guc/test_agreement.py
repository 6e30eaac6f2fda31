"""The parsers of parameters, configuration files and connection strings agree with PostgreSQL."""

import dataclasses
import random
import subprocess
from pathlib import Path
from typing import Any

import psycopg2
import pytest
from psycopg2.extensions import parse_dsn

from regnal.bridges.postgres.guc.server_check import find_rejected_values
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments
from regnal.bridges.postgres.pgdata.config_paths import main_file
from regnal.bridges.postgres.pgdata.connection_string import parse
from regnal.bridges.postgres.server.config_files import write_configuration
from tests.bridges.postgres.recorder import MemberHarness
from tests.bridges.postgres.servers import BIN_DIR, options_for, sql
from tests.servers.postgres import postgres_major

pytestmark = pytest.mark.server


def written(options: PostgresOptions, parameters: dict[str, Any]) -> dict[str, str]:
    options.data_dir.mkdir(exist_ok=True)
    write_configuration(
        dataclasses.replace(options, parameters=parameters, pg_hba=None),
        "primary",
        None,
        server_version=postgres_major() * 10000,
        control=None,
        synchronous_standby_names=None,
    )
    return parse_assignments(main_file(options).read_text())


def value_in_postgresql(directory: Path, text: str, name: str) -> str | None:
    """Return the value that PostgreSQL reads from the text, or None if it rejects the text."""
    (directory / "postgresql.conf").write_text(text)
    done = subprocess.run(
        [BIN_DIR / "postgres", "-D", directory, "-C", name],
        capture_output=True,
        check=False,
        timeout=60,
    )
    return None if done.returncode else done.stdout.decode().removesuffix("\n")


SPELLINGS = {
    "log_min_messages": ("debug", "INFO", "loud"),
    "client_min_messages": ("info", "fatal", "debug"),
    "log_min_error_statement": ("debug", "panic"),
    "synchronous_commit": ("Remote_Apply", "yes", "0"),
    "sort_mem": ("8MB",),
    "work_mem": ("1.e3", "0x400kB", "0x1.8p10", "+.5 GB", "0777"),
    "random_page_cost": ("0x1p1", "1.e0", "09", "010"),
    "statement_timeout": ("1500us", "1.e1 s", "0.1d"),
    "wal_level": ("archive", "LOGICAL"),
    "é.setting": ("x",),
}


@pytest.mark.slow
def test_accepted_spelling_keeps_its_meaning(sandbox: Path) -> None:
    options, compared = options_for(sandbox), 0
    for name, values in SPELLINGS.items():
        for value in values:
            expected = value_in_postgresql(sandbox, f"{name} = '{value}'\n", name)
            if expected is not None:
                normalized = written(options, {name: value})[name]
                text = f"{name} = '{normalized}'\n"
                assert normalized == value or (
                    value_in_postgresql(sandbox, text, name) == expected
                ), (name, value)
                compared += 1
    assert compared > len(SPELLINGS)


@pytest.mark.slow
def test_no_accepted_value_of_any_parameter_is_dropped(
    primary: MemberHarness, sandbox: Path
) -> None:
    rng, options = random.Random(1), options_for(sandbox, "other")
    for name, *values, choices in sql(
        primary.options,
        "SELECT name, boot_val, min_val, max_val, enumvals FROM pg_settings"
        " WHERE context <> 'internal' AND source IN ('default', 'configuration file')"
        " AND name !~ '^(recovery_target|primary_|wal_keep|cluster_name)'",
    ):
        value = rng.choice([v for v in (*values, *(choices or ()), "debug") if v])
        if value_in_postgresql(sandbox, f"{name} = '{value}'\n", "port"):
            main_file(options).unlink(missing_ok=True)
            assert name.lower() in written(options, {name: value}), (name, value)


def test_parameter_without_a_rule_reaches_postgresql(
    sandbox: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """CFG-23: as after a minor release. `--describe-config` omits `zero_damaged_pages`."""
    monkeypatch.setattr("regnal.bridges.postgres.guc.rules.load_rules", dict)
    options = options_for(sandbox)
    values = {
        "search_path": "a, b",
        "work_mem": "5MB",
        "enable_seqscan": "off",
        "log_statement": "ddl",
        "zero_damaged_pages": "on",
    }
    found = written(options, values | {"no_such_parameter": "on"})
    assert values.items() <= found.items()
    assert "no_such_parameter" not in found


def test_typo_keeps_the_previous_value_instead_of_the_default(sandbox: Path) -> None:
    options = options_for(sandbox)
    good = {"synchronous_commit": "remote_apply", "synchronous_standby_names": "a"}
    typos = {"synchronous_commit": "remote_aply", "synchronous_standby_names": "ANY ("}
    written(options, good)
    assert good.items() <= written(options, typos).items()
    assert not good.keys() & written(options, {}).keys()


def test_parameter_name_cannot_be_a_directive(sandbox: Path) -> None:
    options = options_for(sandbox)
    written(options, {"include_if_exists": "/nowhere", "fsync = off #": "x"})
    assert "/nowhere" not in main_file(options).read_text()
    assert "fsync" not in main_file(options).read_text()


def test_killed_check_rejects_nothing(sandbox: Path) -> None:
    binary = sandbox / "postgres"
    binary.write_text('#!/bin/sh\n[ ! -s "$4/postgresql.conf" ] || kill -9 $$\n')
    binary.chmod(0o755)
    assert (
        find_rejected_values(options_for(sandbox, bin_dir=sandbox), {"ssl": "on"}) == {}
    )


def test_assignments_are_read_as_postgresql_reads_them(sandbox: Path) -> None:
    rng, compared = random.Random(1), 0
    parts = ("a", "é", "''", "\\'", "\\\\", "\\303\\251", "\\t", "#", " ", "\\0", "\r")
    for _ in range(40):
        name = rng.choice(("a.b", "included.b", "é.b", "A.B_1"))
        quoted = "'" + "".join(rng.choices(parts, k=3)) + "'"
        value = rng.choice((quoted, quoted, "a-b/c:d", "1.5", "a\u00a0b"))
        separator = rng.choice(("", " ", "=", "\t= "))
        text = name + separator + value + rng.choice(("", "\r", "# c")) + "\n"
        expected = value_in_postgresql(sandbox, text, name)
        if expected is not None:
            assert parse_assignments(text) == {name.lower(): expected}, text
            compared += 1
    assert compared > 20


def test_connection_strings_are_read_as_libpq_reads_them() -> None:
    rng, compared = random.Random(1), 0
    uri = ("a", "b", ":", "@", "/", "?", "&", ",", "[::1]", "%41", "1", "[", "user=x")
    pairs = ("host=", "user =", " password=", "a", " ", "'", "\\", "=", "\u00a0")
    for _ in range(10000):
        prefix, parts = rng.choice((("postgresql://", uri), ("host=", pairs)))
        text = prefix + "".join(rng.choices(parts, k=rng.randint(1, 7)))
        try:
            expected = parse_dsn(text)
        except psycopg2.ProgrammingError:
            continue
        assert parse(text) == expected, text
        compared += 1
    assert compared > 1000
