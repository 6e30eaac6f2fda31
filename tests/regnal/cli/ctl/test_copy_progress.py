"""The progress of a clone in `reinit --wait` and `list`."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.fake_member import fake_members

MB = 1 << 20
PROGRESS = {
    "operation": "clone",
    "done_bytes": 100 * MB,
    "total_bytes": 400 * MB,
    "bytes_per_second": 10 * MB,
}
STATUS = {
    "state": "running",
    "dcs_last_seen": 1,
    "replication_state": "streaming",
    "reinitialize": {"state": "completed"},
}
TEXT = "cloning: 25%, 100 of 400 MB, about 30 s left"
REINIT = ("reinit", "demo", "n2", "--force", "--wait")


@pytest.fixture
def ctl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ctl]:
    monkeypatch.setattr("regnal.cli.ctl.reinit.POLL_INTERVAL", 0.0)
    with fake_members("n1", "n2") as members:
        members["n2"].responses |= {
            "POST /reinitialize": (200, "reinitialize started"),
            "GET /patroni": (200, json.dumps(STATUS)),
            "GET /progress": (200, json.dumps(PROGRESS)),
        }
        cloning = {
            "protocol": 3,
            "state": "creating replica",
            "trouble": "could not copy: [Errno 28] No space left on device",
        }
        yield Ctl(tmp_path, dcs_with(members, n2=cloning))


def test_reinit_reports_the_progress_on_standard_error(ctl: Ctl) -> None:
    result = ctl(*REINIT)
    assert result.stderr == f"n2: {TEXT}\n"
    assert result.stdout.endswith(
        "Waiting for reinitialize to complete on: n2\nReinitialize is completed on: n2\n"
    )


def test_scripts_that_call_patronictl_get_no_progress(ctl: Ctl) -> None:
    assert ctl(*REINIT, program="patronictl").stderr == ""


def test_list_shows_the_progress_if_it_asks_the_members(ctl: Ctl) -> None:
    assert f"\n n2: {TEXT}\n" in ctl("list", "--age").stdout
    assert json.loads(ctl("list", "--age", "-f", "json").stdout)[1]["Progress"] == TEXT
    assert "cloning" not in ctl("list").stdout


def test_list_shows_no_error_number(ctl: Ctl) -> None:
    assert " n2: could not copy: No space left on device\n" in ctl("list").stdout
