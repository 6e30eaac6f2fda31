"""`regnal simulate`."""

import json
import re
from collections.abc import Sequence
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.bridges.dcs.etcd.backend import ETCD3
from regnal.cli.analysis.explain import explain_command
from regnal.cli.analysis.simulate import simulate_command
from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.replay.simulation.faults import KINDS, TRIGGERS
from regnal.replay.simulation.profiles import PROFILES

pytestmark = pytest.mark.heavy

CONFIG = """\
scope: demo
name: pg07
restapi: {listen: "127.0.0.1:8008"}
etcd3: {host: "127.0.0.1:2379"}
bootstrap: {dcs: {ttl: 20, loop_wait: 5, retry_timeout: 5, synchronous_mode: true}}
postgresql:
  listen: "127.0.0.1:5432"
  data_dir: /nowhere/data
  authentication: {superuser: {username: postgres}, replication: {username: rep}}
tags: {failover_priority: 3}
"""


def simulate(*arguments: str | Path) -> Result:
    argv: Sequence[str] = [*map(str, arguments), "-j", "1"]
    return CliRunner().invoke(simulate_command, argv)


@pytest.fixture
def config(tmp_path: Path) -> Path:
    path = tmp_path / "regnal.yml"
    path.write_text(CONFIG)
    return path


def test_simulation_uses_the_daemons_configuration_file(config: Path) -> None:
    cluster, warnings = build_simulated_cluster(config, 3)
    assert warnings == ()
    assert cluster.names == ("pg07", "pg08", "pg09")
    assert cluster.settings["ttl"] == 20
    assert cluster.settings["synchronous_mode"] == "on"
    assert cluster.overrides["pg07"]["tags"].failover_priority == 3
    assert cluster.dcs == ETCD3.behavior


@pytest.mark.slow
def test_single_run_is_reported_and_its_journals_can_be_explained(
    config: Path, tmp_path: Path
) -> None:
    journals = tmp_path / "story"
    fault = ("--fault", "34 kill_host @primary 30")
    result = simulate("-c", config, "--seed", "3", *fault, "--journals", journals)
    assert result.exit_code == 0, result.output
    assert "kill_host       1               1" in result.output
    assert "host_lost" in result.output
    explained = CliRunner().invoke(explain_command, ["--list", str(journals)])
    assert "host_lost" in explained.output
    again = simulate("-c", config, "--seed", "3", *fault, "--journals", journals)
    assert again.exit_code == 1
    assert "is not empty; specify a new directory" in again.output


@pytest.mark.slow
def test_a_campaign_as_json_is_the_same_for_the_same_seed(config: Path) -> None:
    arguments = (
        "-c",
        config,
        "--hours",
        "3",
        "--faults",
        "crashes",
        "--seed",
        "4",
        "--json",
    )
    first, second = simulate(*arguments), simulate(*arguments)
    assert first.exit_code == 0, first.output
    assert first.output == second.output
    output = json.loads(first.output)
    assert output["hours"] == 3
    assert output["faults"] >= 2
    assert output["lost_rows"] == 0
    assert output["broken"] == []


@pytest.mark.slow
def test_failed_run_exits_with_status_1_and_prints_how_to_reproduce_it(
    config: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("regnal.replay.simulation.run.RECOVERY_TIMEOUT", 0.5)
    faults = ("--fault", "34 replace_host @standby 4", "--fault", "35 set_clock pg08 9")
    directory = tmp_path / "broken"
    result = simulate("-c", config, *faults, "--journals", directory)
    assert result.exit_code == 1
    assert "Broken: liveness (seed 1)" in result.output
    assert (
        f"--config {config} --members 3 --seed 1 --fault '34 replace_host"
        in result.output
    )
    assert "set_clock" not in result.output.partition("Minimal set of faults")[2]
    assert (directory / "pg07").is_dir()


@pytest.mark.parametrize(
    ("part", "instead", "error_text"),
    [
        (
            "{dcs: {ttl: 20, ",
            "{dcs: {standby_cluster: {host: far}, ",
            "standby_cluster: a standby cluster is not",
        ),
        ("  data_dir: /nowhere/data\n", "", "postgresql.data_dir: is missing"),
    ],
)
def test_unsupported_configuration_is_rejected(
    config: Path, part: str, instead: str, error_text: str
) -> None:
    config.write_text(CONFIG.replace(part, instead))
    result = simulate("-c", config, "--hours", "1")
    assert result.exit_code == 1
    assert error_text in result.output


def test_fault_with_unknown_member_or_kind_is_rejected(config: Path) -> None:
    result = simulate("-c", config, "--fault", "40 kill_host pg1 10")
    assert result.exit_code == 1
    assert "there is no member 'pg1'; there are pg07, pg08, pg09" in result.output
    result = simulate("-c", config, "--fault", "40 explode pg07")
    assert result.exit_code == 2
    assert "one of the kinds kill_host" in result.output


def test_excessive_simulation_length_is_rejected() -> None:
    result = simulate("--hours", "5000", "--faults", "hell")
    assert result.exit_code == 1
    assert "specify at most 1111.11 hours" in result.output


def test_profiles_and_kinds_are_listed() -> None:
    listed = simulate("--list-faults").output
    assert all(name in listed for name in (*PROFILES, *KINDS, *TRIGGERS))
    output = json.loads(simulate("--json", "--list-faults").output)
    assert set(output["profiles"]) == set(PROFILES)
    assert set(output["moments"]) == set(TRIGGERS)


@pytest.mark.slow
def test_message_triggered_fault_is_injected_and_reported() -> None:
    output = simulate(
        *("--fault", "40 kill_host @primary 60", "--json"),
        *("--fault", "40:promote_postgres freeze_daemon @sender 25"),
    )
    assert output.exit_code == 0, output.output
    assert json.loads(output.output)["outage_seconds"] > 30 + 15


@pytest.mark.slow
def test_members_missing_from_the_failsafe_key_wait_and_record_why(config, tmp_path):
    """P-FSAFE-03: the leader was the only member when it wrote that key, and is then
    lost.
    """
    dynamic = (
        "bootstrap: {dcs: {synchronous_mode: false, failsafe_mode: true,"
        " postgresql: {use_pg_rewind: true}}}"
    )
    config.write_text(re.sub("bootstrap.*", dynamic, CONFIG).replace("pg07", "pg1"))
    faults = (
        "45.88 kill_host @sync 48.7",
        "46.58 suspend_host @primary 48.7",
        "93.99 suspend_host @primary 90",
    )
    journals = tmp_path / "story"
    options = (f"--fault={fault}" for fault in faults)
    result = simulate(
        "-c", config, "--seed", "77000256", *options, "--journals", journals
    )
    assert result.exit_code == 0, result.output
    output = "".join(path.read_text() for path in journals.glob("*/*.jsonl"))
    assert "is not in the failsafe key; start the former leader" in output
