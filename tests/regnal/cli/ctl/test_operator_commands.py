"""The `patronictl` commands that Crunchy Data's operator runs (docs/install.md)."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.fake_member import fake_members

SWITCHOVER = "switchover --scheduled=now --force --candidate=n2"


@pytest.fixture
def ctl(tmp_path: Path) -> Iterator[Ctl]:
    with fake_members("n1", "n2") as members:
        for member in members.values():
            member.responses |= {
                "POST /switchover": (200, 'Successfully switched over to "n2"'),
                "POST /failover": (200, 'Successfully failed over to "n2"'),
                "POST /restart": (503, "restart conditions are not satisfied"),
                "GET /patroni": (200, '{"state": "running", "pending_restart": true}'),
            }
        yield Ctl(tmp_path, dcs_with(members, n1={"pending_restart": True}))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (SWITCHOVER, "switched over"),
        (f"{SWITCHOVER} --master=n1", "switched over"),
        ("failover --force --candidate=n2", "failed over"),
        ("edit-config --replace=- --force", "Configuration changed"),
        ("restart --pending --force --role=master demo", "are not satisfied"),
    ],
)
def test_a_command_exits_with_zero_and_prints_its_result(
    ctl: Ctl, command: str, expected: str
) -> None:
    result = ctl(*command.split(), typed='{"ttl": 40}\n', program="patronictl")
    assert result.exit_code == 0
    assert expected in result.stdout


def test_list_gives_the_timeline_with_nothing_on_standard_error(ctl: Ctl) -> None:
    result = ctl("list", "--format", "json", program="patronictl")
    leader = json.loads(result.stdout)[0]
    assert result.stderr == ""
    assert (leader["Role"], leader["State"]) == ("Leader", "running")
    assert isinstance(leader["TL"], int)
