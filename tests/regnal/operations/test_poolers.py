"""`--hold must` confirms that the poolers have followed a switchover (POOL-03)."""

import json
from pathlib import Path
from typing import Any

import pytest

from regnal.cli.ctl import roll as command
from regnal.operations import poolers
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.operations.roll.test_reboots import CAUGHT_UP, report
from tests.servers.fake_member import fake_members

READY = {"name": "app", "blocking": []}


@pytest.mark.parametrize("action", [("switchover",), ("roll", "restart")], ids=" ".join)
@pytest.mark.parametrize(
    ("afterward", "obstacle"),
    [
        ([READY, READY], None),
        (
            [READY, {**READY, "error": "could not reload"}],
            "pooler app could not reload",
        ),
        ([READY], "pooler app has not registered with n2"),
    ],
)
def test_hold_must_fails_unless_every_pooler_follows(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    action: tuple[str, ...],
    afterward: list[dict[str, Any]],
    obstacle: str | None,
) -> None:
    monkeypatch.setattr(poolers, "FOLLOW_TIMEOUT", 0.0)
    monkeypatch.setattr(command, "STABLE_PERIOD", 0.0)
    with fake_members("n1", "n2") as members:
        for member, listed in zip(
            members.values(), ([READY, READY], afterward), strict=True
        ):
            report(member)
            member.responses |= {
                "GET /poolers": (200, json.dumps({"poolers": listed})),
                "POST /switchover": (200, "switched over"),
                "POST /restart": (200, "restarted"),
            }
        dcs = dcs_with(members, n1=CAUGHT_UP, n2={**CAUGHT_UP, "role": "primary"})
        read = dcs.read

        def read_after_switchover(*arguments: Any, **options: Any) -> Any:
            if any(one.path == "/switchover" for one in members["n1"].requests):
                dcs.put("leader", "n2")
            return read(*arguments, **options)

        monkeypatch.setattr(dcs, "read", read_after_switchover)
        result = Ctl(tmp_path, dcs)(*action, "--force", "--hold", "must")
    assert result.exit_code == (1 if obstacle else 0), result.output
    assert (obstacle or "") in result.output


def test_hold_must_waits_for_a_report_with_the_present_clients(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client in session mode has connected since the agent's last report."""
    reports = iter(
        (
            {"poolers": [READY], "oldest_report": 4.0},
            {"poolers": [{**READY, "blocking": ["app: psql"]}], "oldest_report": 0.0},
        )
    )
    monkeypatch.setattr(poolers, "_report", lambda *_: next(reports))
    with fake_members("n1", "n2") as members:
        dcs = dcs_with(members, n1=CAUGHT_UP, n2=CAUGHT_UP)
        result = Ctl(tmp_path, dcs)("switchover", "--force", "--hold", "must")
    assert result.exit_code == 1
    assert "app: psql" in result.output
    assert "Nothing was changed" in result.output
