"""regnalctl on a Citus cluster, whose groups are in the in-memory DCS."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest

from regnal.cli.ctl.invocation import suggested_command
from tests.regnal.cli.ctl.runs import (
    CONFIG,
    CONFIGURATION,
    SYSTEM_IDENTIFIER,
    Ctl,
    clean_environment,  # noqa: F401
    dcs_with,
    member_key,
)
from tests.servers.fake_member import FakeMember, fake_members
from tests.servers.memory_dcs import MemoryDCS

pytestmark = pytest.mark.usefixtures("clean_environment")

GROUP_REQUIRED = "Error: For Citus clusters the --group must me specified\n"
SCHEDULED = '{"leader":"w2","scheduled_at":"2099-01-01T00:00:00+00:00"}'


class Citus(Ctl):
    """A coordinator and two workers whose members have the same names. The configuration is
    that of group 1. `servers` has the REST APIs of the workers' replicas, by group.
    """

    def __init__(self, directory: Path, **servers: FakeMember) -> None:
        root = MemoryDCS({})
        super().__init__(directory, root)
        self.servers = {int(name[1:]): one for name, one in servers.items()}
        self.groups = root.groups
        for group, name in enumerate("cww"):
            fields: dict[str, Any] = {
                f"{name}{n}": {"conn_url": f"postgres://127.0.{group}.{n}/postgres"}
                for n in (1, 2)
            }
            self.groups[group] = dcs_with(
                {f"{name}1": self.servers.get(group), f"{name}2": None},
                leader=f"{name}2",
                config={**CONFIG, "loop_wait": 3 + group},
                **fields,
            )
        self.configure({**CONFIGURATION, "citus": {"group": 1, "database": "app"}})

    def respond(self, request: str, status: int) -> None:
        for server in self.servers.values():
            server.responses[request] = (status, "text")

    def asked(self) -> list[int]:
        return [group for group, server in self.servers.items() if server.requests]


@pytest.fixture
def ctl(tmp_path: Path) -> Citus:
    return Citus(tmp_path)


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Citus]:
    with fake_members("g1", "g2") as servers:
        yield Citus(tmp_path, **servers)


def first_cells(text: str) -> list[tuple[str, ...]]:
    rows = (line.split("|") for line in text.splitlines() if line.startswith("|"))
    return [tuple(cell.strip() for cell in row[1:3]) for row in rows]


def test_list_shows_all_groups_through_one_connection(ctl: Citus) -> None:
    result = ctl("list")
    assert result.stdout.startswith("+ Citus cluster: demo -")
    assert first_cells(result.stdout) == [
        ("Group", "Member"),
        *zip("001122", ("c1", "c2", "w1", "w2", "w1", "w2"), strict=True),
    ]
    assert len(ctl.opened) == 1


def test_topology_has_a_tree_for_each_group(ctl: Citus) -> None:
    cells = first_cells(ctl("topology").stdout)
    assert cells[3:] == [("1", "w2"), ("1", "+ w1"), ("2", "w2"), ("2", "+ w1")]


def test_one_group_is_named_in_the_title_or_else_in_a_column(ctl: Citus) -> None:
    table = ctl("list", "--group", "0").stdout
    assert table.startswith(f"+ Citus cluster: demo (group: 0, {SYSTEM_IDENTIFIER}) ")
    assert first_cells(table)[0] == ("Member", "Host")
    tsv = ctl("list", "--group", "0", "-f", "tsv").stdout.splitlines()
    assert [line.split("\t")[:3] for line in tsv[:2]] == [
        ["Cluster", "Group", "Member"],
        ["demo", "0", "c1"],
    ]


def test_list_prints_the_status_and_problems_of_each_group(ctl: Citus) -> None:
    stale = member_key("c2", role="primary", citus_problems=["row 2 is stale"])
    ctl.groups[0].put("members/c2", stale)
    ctl.groups[0].put("members/c1", member_key("c1", citus_problems=["outdated"]))
    ctl.groups[2].put("config", '{"pause": true}')

    assert ctl("list", program="patronictl").stdout.endswith(
        "+\nCitus group: 0\n Citus: row 2 is stale\nCitus group: 2\n Maintenance mode: on\n"
    )
    rows = json.loads(ctl("list", "-f", "json").stdout)
    assert [(row["Group"], row.get("Citus problems")) for row in rows[:3]] == [
        (0, None),
        (0, ["row 2 is stale"]),
        (1, None),
    ]


def test_ages_of_members_with_the_same_name_are_kept_apart(served: Citus) -> None:
    served.servers[1].responses["GET /patroni"] = (200, '{"dcs_last_seen": 1}')
    rows = json.loads(served("list", "--age", "-f", "json").stdout)
    assert ["Unconfirmed" in row for row in rows if row["Member"] == "w1"] == [
        False,
        True,
    ]


def test_a_missing_group_or_section_gets_a_hint(ctl: Citus) -> None:
    assert "Its groups are 0, 1, 2" in ctl("list", "--group", "7").stderr
    ctl.configure(CONFIGURATION)
    assert "demo is a Citus cluster with the groups 0, 1, 2" in ctl("list").stderr


def test_a_cluster_without_groups_has_an_empty_table(ctl: Citus) -> None:
    ctl.groups.clear()
    assert first_cells(ctl("list").stdout) == [("Group", "Member")]


@pytest.mark.parametrize(
    ("arguments", "host"),
    [((), "127.0.0.2"), (("-m", "w1"), "127.0.1.1"), (("--group", "2"), "127.0.2.2")],
)
def test_dsn_prefers_the_coordinator(
    ctl: Citus, arguments: tuple[str, ...], host: str
) -> None:
    assert ctl("dsn", *arguments).stdout == f"host={host} port=5432\n"


def test_configuration_commands_default_to_the_files_group(ctl: Citus) -> None:
    assert "loop_wait: 4" in ctl("show-config").stdout.splitlines()
    ctl("edit-config", "--group", "0", "-s", "ttl=60", "--force")
    ttls = [json.loads(one.value("config") or "")["ttl"] for one in ctl.groups.values()]
    assert ttls == [60, 30, 30]


def test_reload_applies_to_all_groups_with_their_own_settings(served: Citus) -> None:
    served.respond("POST /reload", 202)
    lines = served("reload", "demo", "w1", "--force").stdout.splitlines()
    assert [line.split()[-2] for line in lines[-2:]] == ["4", "5"]


def test_restart_can_be_limited_to_a_group(served: Citus) -> None:
    served.respond("POST /restart", 200)
    assert served("restart", "demo", "w1", "--group", "2", "--force").exit_code == 0
    assert served.asked() == [2]


def test_a_success_does_not_hide_the_failure_of_a_namesake(served: Citus) -> None:
    for group, status in ((1, 503), (2, 200)):
        key = json.loads(served.groups[group].value("members/w1") or "")
        key["scheduled_restart"] = {"schedule": "2099-01-01T00:00:00+00:00"}
        served.groups[group].put("members/w1", json.dumps(key))
        served.servers[group].responses["DELETE /restart"] = (status, "text")
    result = served("flush", "demo", "w1", "restart", "--force")
    assert (result.exit_code, served.asked()) == (1, [1, 2])


def test_reinit_rejects_a_name_that_several_groups_have(served: Citus) -> None:
    served.respond("POST /reinitialize", 200)
    result = served("reinit", "demo", "w1", "--force")
    assert "choose one with --group" in result.stderr
    assert served.asked() == []
    assert served("reinit", "demo", "w1", "--group", "2", "--force").exit_code == 0
    assert served.asked() == [2]


def test_flush_finds_the_switchover_of_any_group(ctl: Citus) -> None:
    ctl.groups[2].put("failover", SCHEDULED)
    assert "No pending" in ctl("flush", "demo", "switchover", "--group", "1").stdout
    ctl("flush", "demo", "switchover")
    assert "2099" not in (ctl.groups[2].value("failover") or "")


@pytest.mark.parametrize("command", ["switchover", "failover"])
def test_a_change_of_leader_needs_a_group(ctl: Citus, command: str) -> None:
    result = ctl(command, "--candidate", "w1", "--force")
    assert (result.exit_code, result.stderr) == (1, GROUP_REQUIRED)


def test_failover_prompts_for_the_group_and_keeps_one_connection(
    ctl: Citus, monkeypatch: pytest.MonkeyPatch
) -> None:
    opened_at_close: list[int] = []
    monkeypatch.setattr(
        ctl.groups[1], "close", lambda: opened_at_close.append(len(ctl.opened))
    )
    result = ctl("failover", typed="2\nw1\ny\n", program="patronictl")
    assert "Citus group: 2\nCandidate ['w1']" in result.stdout
    assert [one.value("failover") is not None for one in ctl.groups.values()] == [
        False,
        False,
        True,
    ]
    assert opened_at_close == [1]


def test_remove_deletes_only_a_named_group(ctl: Citus) -> None:
    assert ctl("remove", "demo").stderr == GROUP_REQUIRED
    ctl.configure(CONFIGURATION)
    assert ctl("remove", "demo").stderr == GROUP_REQUIRED
    result = ctl("remove", "demo", "--group", "2", typed="demo\nYes I am aware\nw2\n")
    assert "citus_remove_node" in result.stderr
    assert [one.value("leader") for one in ctl.groups.values()] == ["c2", "w2", None]


@pytest.mark.parametrize(("arguments", "group"), [((), 0), (("--group", "2"), 2)])
def test_demote_cluster_names_the_group_that_it_changes(
    ctl: Citus, arguments: tuple[str, ...], group: int
) -> None:
    result = ctl("demote-cluster", "--host", "127.0.0.1", *arguments, typed="n\n")
    assert f"demotes only Citus group {group}" in result.stderr
    assert [one.group for one in ctl.opened] == [group]


@pytest.mark.parametrize(("arguments", "group"), [((), 1), (("--group", "0"), 0)])
def test_roll_applies_to_one_group(
    ctl: Citus, arguments: tuple[str, ...], group: int
) -> None:
    result = ctl("roll", "restart", "--dry-run", *arguments)
    assert f"Citus cluster: demo (group: {group}," in result.stdout


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("restore --latest --force", "do not fit together"),
        ("restore --accept", "do not fit together"),
        ("restore --undo", "do not fit together"),
        ("restore --latest --beside old", "prepared transactions"),
        ("backup --verify", "prepared transactions"),
        ("upgrade --to 18", "citus_prepare_pg_upgrade"),
    ],
)
def test_unsafe_operations_are_refused(ctl: Citus, command: str, reason: str) -> None:
    result = ctl(*command.split())
    assert result.exit_code == 1
    assert "is not supported for a Citus group" in result.stderr
    assert reason in result.stderr
    assert ctl.opened == []


def test_a_suggested_command_repeats_the_group() -> None:
    context = click.Context(click.Command("roll"), info_name="roll")
    context.params["group"] = 0
    with context:
        assert (
            suggested_command("roll", "--abandon")
            == "regnalctl roll --abandon --group 0"
        )
