"""`regnal barman`, tested against a fake pg-backup-api (P-OPS-04, contract 8.6)."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from regnal.cli.scripts.barman import barman_command
from tests.servers.http_responder import Request, http_responder
from tests.servers.ports import free_port

OPERATIONS = "/servers/pg1/operations"
RECOVER = (
    *("recover", "--barman-server=pg1", "--ssh-command", "ssh postgres@db1"),
    *("--datadir=/data", "--loop-wait=0"),
)
SWITCH = ("config-switch", "--barman-server=pg1")


class FakeBackupApi:
    """A fake pg-backup-api that records requests and returns scripted statuses."""

    def __init__(self) -> None:
        self.health = '"OK"'
        self.start_response = (202, '{"operation_id": "20261222T1"}')
        self.statuses = ["IN_PROGRESS", "DONE"]
        self.operations: list[Any] = []
        self.url = ""

    def respond(self, request: Request) -> tuple[int, str]:
        if request.line == "GET /status":
            return 200, self.health
        if request.line == f"POST {OPERATIONS}":
            self.operations.append(json.loads(request.body))
            return self.start_response
        if request.line == f"GET {OPERATIONS}/20261222T1":
            status = (
                self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
            )
            return 200, json.dumps({"status": status})
        return 404, "no such"

    def run(self, *arguments: str) -> Result:
        before = (f"--api-url={self.url}", "--retry-wait=0", "--max-retries=2")
        return CliRunner().invoke(barman_command, [*before, *arguments])


@pytest.fixture
def api() -> Iterator[FakeBackupApi]:
    api = FakeBackupApi()
    with http_responder(api.respond) as api.url:
        yield api


def test_recover_accepts_the_arguments_added_by_the_daemon(api: FakeBackupApi) -> None:
    added = ("--scope=demo", "--role=replica", "--connstring=host=db2 user=rep")

    assert api.run(*RECOVER, *added).exit_code == 0

    assert api.operations == [
        {
            "type": "recovery",
            "backup_id": "latest",
            "remote_ssh_command": "ssh postgres@db1",
            "destination_directory": "/data",
        }
    ]


@pytest.mark.parametrize(
    ("workflow", "started", "status"),
    [
        pytest.param(["FAILED"], None, 1, id="barman fails"),
        pytest.param(["ODD"], None, 2, id="unknown status"),
        pytest.param(["ODD", "DONE"], None, 0, id="status request is retried"),
        pytest.param(["DONE"], (404, '"no such server"'), 2, id="an unknown server"),
        pytest.param(["DONE"], (202, "{}"), 2, id="no id"),
    ],
)
def test_exit_status_reflects_the_result_of_the_restore(
    api: FakeBackupApi,
    workflow: list[str],
    started: tuple[int, str] | None,
    status: int,
) -> None:
    api.statuses = workflow
    api.start_response = started or api.start_response

    assert api.run(*RECOVER).exit_code == status

    assert len(api.operations) == 1, "concurrent restores would corrupt the directory"


def test_unavailable_api_has_its_own_exit_status(
    api: FakeBackupApi,
) -> None:
    api.health = '"starting"'
    assert api.run(*RECOVER).exit_code == 254
    api.url = f"http://127.0.0.1:{free_port()}"
    assert api.run(*RECOVER).exit_code == 254
    assert api.operations == []


@pytest.mark.heavy
def test_log_file_is_written_and_an_unwritable_one_does_not_block_the_restore(
    api: FakeBackupApi, tmp_path: Path
) -> None:
    program = Path(sys.executable).with_name("regnal")
    for file in (tmp_path / "log", tmp_path / "missing" / "log"):
        address = api.url.removeprefix("http://")
        done = subprocess.run(
            [program, "barman", "--api-url", address, "--log-file", file, *RECOVER],
            capture_output=True,
            text=True,
            check=True,
        )
        assert ("The backup is restored" in done.stderr) == (not file.exists())
    assert "The backup is restored to /data." in (tmp_path / "log").read_text()


def test_missing_subcommand_lists_the_subcommands(api: FakeBackupApi) -> None:
    result = api.run()
    assert result.exit_code == 255
    assert "config-switch" in result.stdout


@pytest.mark.parametrize(
    ("options", "role", "expected"),
    [
        (
            ("--barman-model=m1", "--switch-when=promoted"),
            "primary",
            {"model_name": "m1"},
        ),
        (("--barman-model=m1", "--switch-when=promoted"), "replica", None),
        (("--barman-model=m1", "--switch-when=promoted"), "standby_leader", None),
        (("--reset", "--switch-when=demoted"), "replica", {"reset": True}),
        (("--reset", "--switch-when=demoted"), "promoted", None),
        (("--reset", "--switch-when=always"), "standby_leader", {"reset": True}),
    ],
)
def test_configuration_is_switched_only_for_the_selected_roles(
    api: FakeBackupApi,
    options: tuple[str, ...],
    role: str,
    expected: dict[str, Any] | None,
) -> None:
    api.statuses = ["DONE"]
    result = api.run(*SWITCH, *options, "on_role_change", role, "demo")

    assert result.exit_code == (1 if expected is None else 0)
    assert api.operations == (
        [] if expected is None else [{"type": "config_switch"} | expected]
    )


def test_failed_switch_and_invalid_options_set_the_exit_status(
    api: FakeBackupApi,
) -> None:
    change = ("--switch-when=always", "on_role_change", "primary", "demo")
    api.statuses = ["FAILED"]
    assert api.run(*SWITCH, "--reset", *change).exit_code == 2
    api.statuses = ["ODD"]
    assert api.run(*SWITCH, "--reset", *change).exit_code == 3
    api.operations.clear()
    assert api.run(*SWITCH, *change).exit_code == 2
    assert api.run(*SWITCH, "--reset", "--barman-model=m1", *change).exit_code == 2
    assert api.operations == []
