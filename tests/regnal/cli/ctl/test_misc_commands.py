"""`version`, `dsn`, `demote-cluster`, `promote-cluster`, `scaffold` and table output."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.cli.ctl.commands import COMMANDS
from regnal.cli.ctl.version import postgres_version
from regnal.cli.table import column, format_table
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with, member_key
from tests.servers.fake_member import FakeMember, ReceivedRequest, fake_members
from tests.servers.memory_dcs import MemoryDCS


@pytest.fixture
def members() -> Iterator[dict[str, FakeMember]]:
    with fake_members("n1", "n2") as servers:
        yield servers


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_has_help_with_its_summary(tmp_path: Path, command: str) -> None:
    """The summary in the command list matches the command's own help."""
    result = Ctl(tmp_path, MemoryDCS({}))(command, "--help")

    assert result.exit_code == 0
    assert result.stdout.split("\n\n")[1].strip() == COMMANDS[command].summary


def test_top_level_help_lists_every_command(tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({})).bare("--help")

    assert result.exit_code == 0
    for name in COMMANDS:
        assert f"\n  {name} " in result.stdout


@pytest.mark.parametrize(
    "arguments",
    [
        ["bogus"],
        ["list", "--bogus"],
        ["list", "-f", "bogus"],
        ["reinit"],
        pytest.param(["configure"], id="P-CTL-16: there is no such command"),
    ],
)
def test_usage_error_exits_with_status_2(tmp_path: Path, arguments: list[str]) -> None:
    result = Ctl(tmp_path, MemoryDCS({}))(*arguments)

    assert result.exit_code == 2
    assert result.stderr.startswith("Usage: regnalctl ")


def test_version_shows_daemon_and_server_versions(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    status = {"server_version": 150010, "patroni": {"version": "4.1.5"}}
    members["n1"].responses["GET /patroni"] = (200, json.dumps(status))
    members["n1"].product = "Regnal/0.1.0 Python/3.11.2"
    members["n2"].responses["GET /patroni"] = (503, '{"patroni":{"version":"2.1.1"}}')
    dcs = dcs_with({**members, "n3": None})

    result = Ctl(tmp_path, dcs)("version", "demo")

    first, blank, *others = result.stdout.splitlines()
    assert first.startswith("regnalctl version ")
    assert blank == ""
    assert others == [
        "n1: Patroni 4.1.5 PostgreSQL 15.10 (regnal 0.1.0)",
        "n2: Patroni 2.1.1",
        "n3: failed to get version: no response from n3: it publishes no api_url",
    ]


def test_version_without_a_cluster_does_not_open_the_dcs(tmp_path: Path) -> None:
    ctl = Ctl(tmp_path, MemoryDCS({}))

    assert ctl("version").stdout.startswith("regnalctl version ")
    assert ctl.opened == []


@pytest.mark.parametrize(
    ("number", "text"), [(150010, "15.10"), (100000, "10.0"), (90603, "9.6.3")]
)
def test_server_version_number_is_formatted(number: int, text: str) -> None:
    assert postgres_version(number) == text


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        ([], "host=127.0.0.1 port=5432"),
        (["-m", "n2"], "host=::1 port=5433"),
        (["-r", "replica"], "host=::1 port=5433"),
    ],
)
def test_dsn_prints_host_and_port_of_the_selected_member(
    tmp_path: Path, arguments: list[str], line: str
) -> None:
    dcs = dcs_with(
        {"n1": None, "n2": None},
        n1={"conn_url": "postgres://127.0.0.1:5432/postgres"},
        n2={"conn_url": "postgres://[::1]:5433/postgres"},
    )

    assert Ctl(tmp_path, dcs)("dsn", *arguments).stdout == f"{line}\n"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["-m", "n9"], "Can not find a suitable member"),
        (["-r", "standby-leader"], "Can not find a suitable member"),
        (
            ["-r", "any", "-m", "n1"],
            "--role and --member are mutually exclusive options",
        ),
    ],
)
def test_dsn_fails_unless_a_member_is_selected(
    tmp_path: Path, arguments: list[str], error: str
) -> None:
    result = Ctl(tmp_path, dcs_with({"n1": None}))("dsn", *arguments)

    assert (result.exit_code, result.stderr) == (1, f"Error: {error}\n")


def test_a_cluster_is_demoted(tmp_path: Path, members: dict[str, FakeMember]) -> None:
    members["n1"].responses["PATCH /config"] = (200, "{}")
    dcs = dcs_with(members)

    def become_standby_leader() -> None:
        dcs.put("members/n1", member_key("n1", role="standby_leader"))

    def patched() -> None:
        dcs.meanwhile = become_standby_leader

    dcs.meanwhile = patched

    result = Ctl(tmp_path, dcs)(
        "demote-cluster",
        "--host=h",
        "--port=5433",
        "--primary-slot-name=s",
        typed="y\n",
    )

    assert result.exit_code == 0
    assert "Are you sure you want to demote demo cluster? [y/N]: y\n" in result.stdout
    assert (
        "cluster is unlocked: False, leader role: primary, leader state: running\n"
        in result.stdout
    )
    assert "cluster is successfully demoted\n+ Cluster: demo" in result.stdout
    section = {"host": "h", "port": 5433, "primary_slot_name": "s"}
    assert members["n1"].requests == [
        ReceivedRequest("PATCH", "/config", {"standby_cluster": section})
    ]


def test_demotion_fails_if_the_leader_cannot_follow_the_remote_primary(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    """P-SBY-06: otherwise the command would wait indefinitely."""
    members["n1"].responses["PATCH /config"] = (200, "{}")
    dcs = dcs_with(members)
    stopped = member_key("n1", role="replica", state="stopped", trouble="reinitialise")
    dcs.meanwhile = lambda: dcs.put("members/n1", stopped)

    result = Ctl(tmp_path, dcs)("demote-cluster", "--host=h", "--force")

    assert result.exit_code == 1
    assert result.stderr == "Error: demotion is not complete. n1: reinitialise\n"


def test_demotion_waits_for_a_leader_that_starts_slowly(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    members["n1"].responses["PATCH /config"] = (200, "{}")
    dcs = dcs_with(members)

    def report(state: str, trouble: str) -> None:
        key = member_key("n1", role="replica", state=state, trouble=trouble)
        dcs.put("members/n1", key)

    def start_and_then_fail() -> None:
        report("starting", "replaying")
        dcs.meanwhile = lambda: report("stopped", "failed")

    dcs.meanwhile = start_and_then_fail

    result = Ctl(tmp_path, dcs)("demote-cluster", "--host=h", "--force")

    assert result.stderr == "Error: demotion is not complete. n1: failed\n"


def test_a_cluster_is_promoted(tmp_path: Path, members: dict[str, FakeMember]) -> None:
    members["n1"].responses["PATCH /config"] = (200, "{}")
    dcs = dcs_with(members, n1={"role": "standby_leader"})
    dcs.meanwhile = lambda: dcs.put("members/n1", member_key("n1", role="primary"))

    result = Ctl(tmp_path, dcs)("promote-cluster", "--force")

    assert "cluster is successfully promoted\n" in result.stdout
    assert members["n1"].requests == [
        ReceivedRequest("PATCH", "/config", {"standby_cluster": None})
    ]


PROMOTION_ERROR = (
    "Failed to promote demo cluster: /config PATCH status code=404, (no such)"
)


@pytest.mark.parametrize(
    ("arguments", "fields", "error"),
    [
        (
            ["demote-cluster"],
            {},
            "At least --host, --port or --restore-command should be specified",
        ),
        (
            ["demote-cluster", "--host=h"],
            {"role": "standby_leader"},
            "Cluster is already in the required state",
        ),
        (["promote-cluster"], {}, "Cluster is already in the required state"),
        (["promote-cluster", "--force"], {"role": "standby_leader"}, PROMOTION_ERROR),
        (["demote-cluster", "--host=h"], {}, "Aborted cluster demotion"),
    ],
)
def test_invalid_or_declined_role_change_is_an_error(
    tmp_path: Path,
    members: dict[str, FakeMember],
    arguments: list[str],
    fields: dict[str, Any],
    error: str,
) -> None:
    result = Ctl(tmp_path, dcs_with(members, n1=fields))(*arguments, typed="n\n")

    assert (result.exit_code, result.stderr) == (1, f"Error: {error}\n")


@pytest.mark.parametrize(
    ("command", "noun"),
    [(["demote-cluster", "--host=h"], "demotion"), (["promote-cluster"], "promotion")],
)
def test_role_change_requires_a_leader(
    tmp_path: Path, command: list[str], noun: str
) -> None:
    result = Ctl(tmp_path, dcs_with({"n1": None}, leader=None))(*command)

    assert result.stderr == f"Error: Cluster has no leader, {noun} is not possible\n"


EXTERNAL = {
    **CONFIGURATION,
    "name": "outside",
    "postgresql": {"listen": "10.0.0.9:5432", "data_dir": "/nowhere"},
    "restapi": {"listen": "10.0.0.9:8008"},
}


def test_a_cluster_for_an_external_primary_is_scaffolded(tmp_path: Path) -> None:
    dcs = MemoryDCS({})
    ctl = Ctl(tmp_path, dcs)
    ctl.configure(EXTERNAL)

    result = ctl("scaffold", "demo", "--sysid", "7301234567890123456")

    assert (result.exit_code, result.stderr) == (0, "")
    assert dcs.value("initialize") == "7301234567890123456"
    assert dcs.value("leader") == "outside"
    member = json.loads(dcs.value("members/outside") or "")
    assert member["conn_url"] == "postgres://10.0.0.9:5432/postgres"
    assert member["api_url"] == "http://10.0.0.9:8008/patroni"
    assert "| outside | 10.0.0.9 | Leader |" in ctl("list").stdout


def test_scaffold_rejects_an_initialized_cluster(tmp_path: Path) -> None:
    dcs = MemoryDCS({"initialize": ""})
    ctl = Ctl(tmp_path, dcs)
    ctl.configure(EXTERNAL)

    result = ctl("scaffold", "demo", "--sysid", "1")

    assert result.stderr == "Error: This cluster is already initialized\n"
    assert dcs.value("members/outside") is None


def test_a_scaffold_that_cannot_be_finished_is_removed(tmp_path: Path) -> None:
    dcs = MemoryDCS({})
    dcs.leader_broken = DCSUnavailable("timed out")
    ctl = Ctl(tmp_path, dcs)
    ctl.configure(EXTERNAL)

    result = ctl("scaffold", "demo", "--sysid", "1")

    assert result.exit_code == 1
    assert "timed out" in result.stderr
    assert "the keys written so far were removed" in result.stderr
    assert dcs.value("initialize") is None


def test_scaffold_requires_name_and_listen_addresses(tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({}))("scaffold", "demo", "--sysid", "1")

    assert result.exit_code == 1
    assert "set name, postgresql.listen and restapi.listen" in result.stderr


COLUMNS = (column("Name"), column("Size", align_right=True))


def test_wide_characters_keep_the_borders_straight() -> None:
    rows = [{"Name": "日本", "Size": 1}, {"Name": "é", "Size": 22}]

    assert format_table(COLUMNS, rows, "pretty", title="T").splitlines() == [
        "+ T ---+------+",
        "| Name | Size |",
        "+------+------+",
        "| 日本 |    1 |",
        "| é    |   22 |",
        "+------+------+",
    ]


def test_title_is_truncated_to_the_table_width() -> None:
    title = "x" * 100

    border = format_table(COLUMNS, [], "pretty", title=title).splitlines()[0]

    assert border == "+ xxxxxxxxxxxx+"


def test_a_cell_never_breaks_a_row_of_tsv() -> None:
    """CTL-07: each member takes one line, regardless of the contents of its tags."""
    rows = [{"Name": "a\tb\nc", "Size": {"k": "v\nw"}}]

    assert format_table(COLUMNS, rows, "tsv").count("\n") == 1


def test_topology_shows_members_in_a_replication_cycle(tmp_path: Path) -> None:
    dcs = dcs_with(
        {"n1": None, "n2": None, "n3": None},
        n2={"tags": {"replicatefrom": "n3"}},
        n3={"tags": {"replicatefrom": "n2"}},
    )

    text = Ctl(tmp_path, dcs)("topology").stdout

    assert "| + n2 " in text
    assert "|   + n3 " in text


def test_multi_line_cell_stays_on_one_tsv_row(tmp_path: Path) -> None:
    reason = {
        "max_connections": {"old_value": "1", "new_value": "2"},
        "shared_buffers": {"old_value": "3", "new_value": "x" * 60},
    }
    dcs = dcs_with(
        {"n1": None}, n1={"pending_restart": True, "pending_restart_reason": reason}
    )
    ctl = Ctl(tmp_path, dcs)

    header, row = ctl("list", "-f", "tsv").stdout.splitlines()
    assert header.endswith("Pending restart\tPending restart reason")
    assert row.endswith(f"\tmax_connections: 1->2, shared_buffers: 3->{'x' * 60}")
    assert "| shared_buffers: [hidden - too long] |" in ctl("list").stdout
