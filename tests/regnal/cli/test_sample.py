"""`regnal generate-sample-config` (P-CFG-04, P-CFG-35)."""

import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.sample import generate_sample_config_command, sample
from regnal.configuration.source import ConfigurationSource
from regnal.demo import binaries


def test_sample_loads_without_warnings(tmp_path: Path) -> None:
    file = tmp_path / "sample.yml"
    result = CliRunner().invoke(generate_sample_config_command, [str(file)])
    assert result.exit_code == 0
    assert file.stat().st_mode & 0o777 == 0o600
    effective = ConfigurationSource(file, {}).load()
    assert effective.warnings == ()
    assert effective.settings.use_pg_rewind


def passwords() -> list[str]:
    document = sample({})
    accounts = document["postgresql"]["authentication"].values()
    return [
        one["password"] for one in (*accounts, document["restapi"]["authentication"])
    ]


def test_every_password_is_long_and_new() -> None:
    found = {*passwords(), *passwords()}
    assert len(found) == 8
    assert all(len(password) >= 32 for password in found)


def test_sample_says_that_members_share_the_passwords() -> None:
    text = CliRunner().invoke(generate_sample_config_command).stdout
    assert "All members need the same" in text
    assert "#FIXME" not in text


@pytest.mark.heavy
def test_redirected_sample_is_private(tmp_path: Path) -> None:
    file = tmp_path / "sample.yml"
    with file.open("w") as output:
        file.chmod(0o644)
        command = [sys.executable, "-m", "regnal", "--generate-sample-config"]
        subprocess.run(command, stdout=output, check=True, timeout=60)
    assert "password" in file.read_text()
    assert file.stat().st_mode & 0o777 == 0o600


def test_secrets_from_the_environment_replace_the_random_ones() -> None:
    config = sample(
        {"PATRONI_SUPERUSER_PASSWORD": "mine", "PATRONI_RESTAPI_PASSWORD_FILE": "/rest"}
    )
    assert config["postgresql"]["authentication"]["superuser"]["password"] == "mine"
    assert config["restapi"]["authentication"].keys() == {"username", "password_file"}


def test_sample_sets_bin_dir_if_postgres_is_not_on_the_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(binaries, "DEBIAN_POSTGRES_ROOT", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert sample({})["postgresql"]["bin_dir"] == ""
    for version in ("9.6", "15", "17"):
        programs = tmp_path / version / "bin"
        programs.mkdir(parents=True)
        (programs / "postgres").touch()
    assert sample({})["postgresql"]["bin_dir"] == str(tmp_path / "17" / "bin")
    (tmp_path / "pg_controldata").touch(mode=0o755)
    assert sample({})["postgresql"]["bin_dir"] == ""


def test_the_sample_goes_to_standard_output_without_a_file() -> None:
    result = CliRunner().invoke(generate_sample_config_command)
    assert "scope: demo" in result.stdout


def test_environment_variables_are_merged_into_the_sample() -> None:
    """P-CFG-35: this includes the variables of the ctl section."""
    config = sample({"PATRONI_SCOPE": "mine", "PATRONI_CTL_USERNAME": "admin"})
    assert config["scope"] == "mine"
    assert config["ctl"] == {"authentication": {"username": "admin"}}


def test_dcs_from_the_environment_replaces_the_samples_dcs() -> None:
    config = sample({"PATRONI_CONSUL_HOST": "c:8500"})
    assert "etcd3" not in config
    assert config["consul"] == {"host": "c:8500"}


def test_sample_enables_takeover_if_the_dcs_supports_it() -> None:
    dcs = sample({"PATRONI_CONSUL_HOST": "c:8500"})["bootstrap"]["dcs"]
    assert (dcs["synchronous_mode"], dcs["takeover_after"]) == ("quorum", 2)
    dcs = sample({"PATRONI_ETCD_HOST": "e:2379"})["bootstrap"]["dcs"]
    assert dcs["synchronous_mode"] == "quorum"
    assert "takeover_after" not in dcs


def test_sample_limits_the_wal_that_slots_retain() -> None:
    postgresql = sample({})["bootstrap"]["dcs"]["postgresql"]
    assert postgresql["parameters"]["max_slot_wal_keep_size"] == "10GB"


def test_a_file_that_cannot_be_written_is_named(tmp_path: Path) -> None:
    result = CliRunner().invoke(generate_sample_config_command, [str(tmp_path)])
    assert result.exit_code == 1
    assert f"Error: {tmp_path}: Is a directory" in result.stderr
