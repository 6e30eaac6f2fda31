"""A roll moves a pooler's readers off a standby before it stops it (ROLL-05)."""

import json
from pathlib import Path

import pytest

from regnal.operations.roll import drain
from tests.regnal.cli.ctl.runs import Ctl
from tests.regnal.operations.roll.test_command import (  # noqa: F401 - fixtures
    dcs,
    members,
)
from tests.servers.fake_member import FakeMember
from tests.servers.memory_dcs import MemoryDCS

# ruff: noqa: F811 - the parameters are the imported fixtures

DRAINED = {"name": "app1", "drained": True, "readers": [], "error": None}


def respond(leader: FakeMember, **changes: object) -> None:
    body = json.dumps({"poolers": [{**DRAINED, **changes}]})
    leader.responses["POST /drain"] = (200, body)


def test_each_standby_is_drained_for_the_duration_of_its_restart(
    tmp_path: Path,
    members: dict[str, FakeMember],
    dcs: MemoryDCS,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(drain, "RENEW_INTERVAL", 3600.0)
    respond(members["n1"])
    members["n2"].requests = members["n3"].requests = members["n1"].requests
    assert Ctl(tmp_path, dcs)("roll", "restart", "--force").exit_code == 0
    assert [one.body for one in members["n1"].requests if one.method == "POST"] == [
        *(
            body
            for name in ("n2", "n3")
            for body in ({"member": name, "ttl": 30}, None, {"member": name, "ttl": 0})
        ),
        None,
    ]


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        ({"readers": ["reports: bob"]}, "app1 has readers on n2: reports: bob"),
        ({"drained": False}, "app1 has not yet stopped sending readers to n2"),
        ({"error": "could not query PgBouncer"}, "app1 could not query PgBouncer"),
    ],
)
def test_unfinished_drain_stops_the_roll_only_with_hold_must(
    tmp_path: Path,
    members: dict[str, FakeMember],
    dcs: MemoryDCS,
    state: dict[str, object],
    reason: str,
) -> None:
    respond(members["n1"], **state)
    ctl, roll = Ctl(tmp_path, dcs), ("roll", "restart", "--force", "--drain-timeout=0")
    stopped = ctl(*roll, "--hold", "must")
    assert stopped.exit_code == 1
    assert reason in stopped.output
    assert not any(one.path == "/restart" for one in members["n2"].requests)
    assert members["n1"].requests[-1].body == {"member": "n2", "ttl": 0}

    continued = ctl(*roll)
    assert continued.exit_code == 0
    assert f"Continuing, although pooler {reason}" in continued.output


def test_hold_must_restarts_no_standby_without_a_pooler(
    tmp_path: Path, members: dict[str, FakeMember], dcs: MemoryDCS
) -> None:
    members["n1"].responses["POST /drain"] = (200, '{"poolers": []}')
    ctl, roll = Ctl(tmp_path, dcs), ("roll", "restart", "--force", "--drain-timeout=0")
    stopped = ctl(*roll, "--hold", "must")
    assert stopped.exit_code == 1
    assert "no pooler has registered with n1" in stopped.output
    assert not any(one.path == "/restart" for one in members["n2"].requests)
    assert ctl(*roll).exit_code == 0


def test_refusal_at_the_leader_says_that_the_roll_is_unfinished(
    tmp_path: Path, members: dict[str, FakeMember], dcs: MemoryDCS
) -> None:
    respond(members["n1"], blocking=["app: bob"])
    members["n1"].responses["GET /poolers"] = members["n1"].responses["POST /drain"]
    stopped = Ctl(tmp_path, dcs)("roll", "restart", "--force", "--hold", "must")
    assert stopped.exit_code == 1
    assert "Nothing was changed" not in stopped.output
    assert "Rerun the command to resume" in stopped.output
