"""`regnal validate-config`, and its form as an option (CFG-19, P-CFG-02, P-CFG-03)."""

import json
import os
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.configuration.source import ConfigurationSource
from tests.regnal.configuration.builders import document
from tests.regnal.runtime.test_preflight import no_dcs, programs
from tests.servers.ports import free_port

pytestmark = pytest.mark.heavy

__all__ = ["no_dcs", "programs"]  # fixtures


def regnal(*arguments: str, **environ: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "regnal", *arguments],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        env={**os.environ, **environ},
    )


@pytest.fixture
def valid(tmp_path: Path, programs: Path, no_dcs: str) -> dict[str, Any]:
    return document(
        etcd3={"host": no_dcs},
        restapi={"listen": f"127.0.0.1:{free_port()}", "connect_address": "10.0.0.1:1"},
        postgresql={
            "listen": f"127.0.0.1:{free_port()}",
            "connect_address": "10.0.0.1:2",
            "data_dir": str(tmp_path / "data"),
            "pgpass": str(tmp_path / "pgpass"),
            "bin_dir": str(programs),
            "authentication": {"superuser": {"password": "hunter2"}},
        },
    )


def write_config(directory: Path, content: dict[str, Any]) -> str:
    file = directory / "regnal.yml"
    file.write_text(json.dumps(content))
    return str(file)


def test_valid_configuration_exits_with_status_0(
    valid: dict[str, Any], tmp_path: Path
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as dcs:
        valid["etcd3"]["host"] = f"127.0.0.1:{dcs.getsockname()[1]}"
        file = write_config(tmp_path, valid)
        silent = regnal("validate-config", file)
    assert (silent.returncode, silent.stdout, silent.stderr) == (0, "", "")
    assert not (tmp_path / "data").exists()


@pytest.mark.slow
def test_printed_configuration_is_equivalent_to_the_input(
    valid: dict[str, Any], tmp_path: Path
) -> None:
    """P-CFG-03: passwords and non-ASCII characters are preserved."""
    valid["scope"] = "müller"
    valid["log"] = {"mode": "0640"}
    valid["postgresql"]["authentication"]["superuser"]["password"] = "0123"
    valid["postgresql"]["pg_hba"] = [
        "host all all 10.0.0.0/8 scram-sha-256 " + "#" * 99
    ]
    with socket.create_server(("127.0.0.1", 0)) as dcs:
        valid["etcd3"]["host"] = f"127.0.0.1:{dcs.getsockname()[1]}"
        printed = regnal("--validate-config", write_config(tmp_path, valid), "--print")
    assert (printed.returncode, printed.stderr) == (0, "")
    assert "scope: müller\n" in printed.stdout
    again = tmp_path / "again.yml"
    again.write_text(printed.stdout, encoding="utf-8")
    assert (
        ConfigurationSource(again, {}).load().document
        == ConfigurationSource(tmp_path / "regnal.yml", {}).load().document
    )


@pytest.mark.slow
def test_problems_are_lines_on_stderr_and_status_1(
    valid: dict[str, Any], tmp_path: Path
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        valid["restapi"]["listen"] = f"127.0.0.1:{other.getsockname()[1]}"
        file = write_config(tmp_path, valid)
        result = regnal("--validate-config", file, "-p")
        ignoring = regnal("--validate-config", "-i", file)
    assert result.returncode == 1
    assert result.stdout == ""
    paths = [line.split(":")[0] for line in result.stderr.splitlines()]
    assert paths == ["restapi.listen", "warning"]
    assert ignoring.returncode == 0
    assert ignoring.stderr.startswith("warning: etcd3: no response from ")


@pytest.mark.slow
@pytest.mark.parametrize("number", [0, 1, 2])
def test_the_shipped_examples_pass(number: int, tmp_path: Path, programs: Path) -> None:
    """Paths and addresses are replaced with ones that exist on this machine."""
    file = Path(__file__).parents[3] / "examples" / f"regnal{number}.yml"
    content = yaml.safe_load(file.read_text())
    content["postgresql"] |= {
        "data_dir": str(tmp_path / "data"),
        "bin_dir": str(programs),
        "listen": f"127.0.0.1:{free_port()}",
    }
    with socket.create_server(("127.0.0.1", 0)) as dcs:
        content["etcd3"]["host"] = f"127.0.0.1:{dcs.getsockname()[1]}"
        result = regnal("validate-config", "-i", write_config(tmp_path, content))
    assert result.returncode == 0, result.stderr


def test_wrong_values_are_all_named_at_once(
    valid: dict[str, Any], tmp_path: Path
) -> None:
    valid["tags"] = {"nofailover": "perhaps"}
    valid["watchdog"] = {"mode": "fierce"}
    valid["bootstrap"] = {"dcs": {"ttl": "long", "postgresql": {"parameters": 5}}}
    del valid["scope"]
    result = regnal("validate-config", write_config(tmp_path, valid))
    assert result.returncode == 1
    paths = [line.split(":")[0] for line in result.stderr.splitlines()]
    assert sorted(paths) == [
        "bootstrap.dcs.postgresql.parameters",
        "bootstrap.dcs.ttl",
        "scope",
        "tags.nofailover",
        "watchdog.mode",
    ]


def test_yaml_error_is_one_line_with_the_line_number(tmp_path: Path) -> None:
    (tmp_path / "regnal.yml").write_text("scope: a\n  name: b\n")
    result = regnal("validate-config", str(tmp_path / "regnal.yml"))
    assert result.returncode == 1
    assert "(line 2)" in result.stderr
    assert result.stderr.count("\n") == 1


@pytest.mark.slow
def test_unknown_options_are_warnings(valid: dict[str, Any], tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as dcs:
        valid["etcd3"]["host"] = f"127.0.0.1:{dcs.getsockname()[1]}"
        valid["postgresql"]["datadir"] = "/x"
        result = regnal("validate-config", write_config(tmp_path, valid))
    assert result.returncode == 0
    assert result.stderr.startswith("warning: postgresql.datadir is not a known option")


def test_without_a_file_the_variables_are_checked() -> None:
    result = regnal("--validate-config", PATRONI_CONFIGURATION="name: [x]")
    assert result.returncode == 1
    assert "name: ['x'] is not a string" in result.stderr
    assert "(PATRONI_CONFIGURATION, line 1)" in result.stderr


def test_usage_error_exits_with_status_2() -> None:
    """Covers docs/contracts.md#exit-codes-of-the-daemon."""
    assert regnal("validate-config", "--nonsense").returncode == 2


def test_placeholder_fails_the_validation(
    valid: dict[str, Any], tmp_path: Path
) -> None:
    valid["postgresql"]["authentication"]["superuser"]["password"] = "#FIXME"
    done = regnal("validate-config", write_config(tmp_path, valid))
    assert (
        "postgresql.authentication.superuser.password: is the placeholder #FIXME; "
        "replace it with a real value"
    ) in done.stderr.splitlines()
    assert done.returncode == 1
