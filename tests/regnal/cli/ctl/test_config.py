"""Tests of `show-config`, `edit-config`, `pause`, `resume` and `remove`."""

import json
import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.actors.shared.config_changes import without_author
from tests.regnal.cli.ctl.runs import Ctl, dcs_with, member_key
from tests.servers.fake_member import FakeMember, ReceivedRequest, fake_members
from tests.servers.memory_dcs import MemoryDCS

CONFIG = (
    '{"ttl":30,"postgresql":{"parameters":{"max_connections":200}},"slots":{"a":null}}'
)


@pytest.fixture
def dcs() -> MemoryDCS:
    return MemoryDCS({"config": CONFIG})


@pytest.fixture
def members() -> Iterator[dict[str, FakeMember]]:
    with fake_members("n1", "n2") as servers:
        for server in servers.values():
            server.responses["PATCH /config"] = (200, "{}")
        yield servers


def stored_config(dcs: MemoryDCS) -> Any:
    return without_author(json.loads(dcs.value("config") or "{}"))


@pytest.mark.parametrize(
    ("arguments", "typed", "expected"),
    [
        pytest.param(["-s", "ttl=20"], "", {"ttl": 20}, id="set"),
        pytest.param(["--set", "ttl = 20"], "", {"ttl": 20}, id="surrounding spaces"),
        pytest.param(["-s", "a.b=[1, x]"], "", {"a": {"b": [1, "x"]}}, id="nested"),
        pytest.param(["-s", "a=2020-01-01"], "", {"a": "2020-01-01"}, id="a date"),
        pytest.param(
            ["-s", "postgresql.parameters.a.b=on"],
            "",
            {"postgresql": {"parameters": {"max_connections": 200, "a.b": True}}},
            id="dotted parameter name is one key",
        ),
        pytest.param(
            ["-p", "a.b=5MB"],
            "",
            {"postgresql": {"parameters": {"max_connections": 200, "a.b": "5MB"}}},
            id="parameter",
        ),
        pytest.param(
            ["-p", "max_connections=null"],
            "",
            {"postgresql": ...},
            id="emptied section is removed",
        ),
        pytest.param(
            ["-s", "slots.b={}"], "", {"slots": {"a": None, "b": {}}}, id="{}"
        ),
        pytest.param(
            ["--apply", "-"], "ttl: null\nx: {y: }", {"ttl": ..., "x": {"y": None}}
        ),
        pytest.param(
            ["--replace", "-"],
            "ttl: 9\nx: null",
            {"ttl": 9, "postgresql": ..., "slots": ...},
        ),
        pytest.param(
            ["--replace", "-", "-s", "ttl=8"],
            "ttl: 9",
            {"ttl": 8, "postgresql": ..., "slots": ...},
            id="replace is applied first",
        ),
    ],
)
def test_edits_are_merged_into_the_configuration(
    tmp_path: Path,
    dcs: MemoryDCS,
    arguments: list[str],
    typed: str,
    expected: dict[str, Any],
) -> None:
    """CTL-22: in `expected`, `...` means that the option is removed."""
    merged = json.loads(CONFIG) | expected
    merged = {key: value for key, value in merged.items() if value is not ...}

    result = Ctl(tmp_path, dcs)("edit-config", "--force", *arguments, typed=typed)

    assert result.exit_code == 0
    assert result.stdout.endswith("Configuration changed\n")
    assert stored_config(dcs) == merged


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_apply_accepts_windows_encodings_and_line_endings(
    tmp_path: Path, dcs: MemoryDCS, encoding: str
) -> None:
    file = tmp_path / "change.yml"
    file.write_text("ttl: 40\r\n", encoding=encoding, newline="")

    result = Ctl(tmp_path, dcs)("edit-config", "--force", "--apply", str(file))

    assert result.exit_code == 0
    assert stored_config(dcs)["ttl"] == 40


def test_change_is_shown_and_requires_confirmation(
    tmp_path: Path, dcs: MemoryDCS
) -> None:
    ctl = Ctl(tmp_path, dcs)

    result = ctl("edit-config", "-s", "ttl=20", typed="n\n")

    assert result.stdout == (
        "--- \n+++ \n@@ -3,4 +3,4 @@\n     max_connections: 200\n slots:\n   a: null\n"
        "-ttl: 30\n+ttl: 20\nApply these changes? [y/N]: n\n"
    )
    assert result.exit_code == 0
    assert dcs.value("config") == CONFIG

    assert "@@" not in ctl("edit-config", "-q", "-s", "ttl=20", typed="y\n").stdout
    assert stored_config(dcs)["ttl"] == 20


def test_changes_from_stdin_require_force(tmp_path: Path, dcs: MemoryDCS) -> None:
    """CTL-22: stdin cannot also supply the confirmation."""
    result = Ctl(tmp_path, dcs)("edit-config", "--apply", "-", typed="ttl: 20\n")

    assert result.stdout.endswith("+ttl: 20\nUse --force option to apply changes\n")
    assert dcs.value("config") == CONFIG


def test_edit_without_effect_reports_not_changed(
    tmp_path: Path, dcs: MemoryDCS
) -> None:
    result = Ctl(tmp_path, dcs)("edit-config", "-s", "ttl=30")

    assert (result.exit_code, result.stdout) == (0, "Not changed\n")


def test_concurrent_change_is_not_overwritten(tmp_path: Path, dcs: MemoryDCS) -> None:
    """CTL-22: the write is conditional on what was read."""
    dcs.meanwhile = lambda: dcs.put("config", '{"ttl":77}')

    result = Ctl(tmp_path, dcs)("edit-config", "-s", "ttl=40", "--force")

    assert result.exit_code == 1
    assert result.stderr == (
        "Error: Config modification aborted due to concurrent changes\n"
    )
    assert stored_config(dcs) == {"ttl": 77}


@pytest.mark.parametrize("value", ["*", "%m [%p] ", '"$user", public', "@it's \\"])
def test_value_that_is_not_yaml_gets_a_quoted_form_that_works(tmp_path, value):
    dcs = MemoryDCS({"initialize": "1", "config": "{}"})
    ctl = Ctl(tmp_path, dcs)

    error = ctl("edit-config", "-p", f"my.text={value}", "--force").stderr
    ctl("edit-config", "-p", *shlex.split(error.partition("quote it: ")[2]), "--force")

    assert stored_config(dcs) == {"postgresql": {"parameters": {"my.text": value}}}


@pytest.mark.parametrize(
    ("arguments", "typed", "error"),
    [
        (["-s", "ttl"], "", "Invalid parameter setting ttl"),
        (["-s", "a..b=1"], "", "Invalid parameter setting a..b=1"),
        (
            ["-s", "x={bad"],
            "",
            "Invalid parameter setting x={bad: the value is not YAML",
        ),
        (["--apply", "-"], "ttl: {50", "standard input: is not YAML"),
        (["--replace", "-"], "5", "standard input: the top level is not a mapping"),
        (["--replace", "-"], "", "standard input is empty"),
        (["--apply", "/nowhere/f.yml"], "", "/nowhere/f.yml cannot be read"),
        (["--apply", "-"], "ttl: 50\nttl: 40", "ttl is written twice"),
        (["-s", "ttl=soon"], "", "nothing was changed\nttl: 'soon' is not a number"),
        (
            ["-p", "max_wal_senders=1"],
            "",
            "nothing was changed\npostgresql.parameters.max_wal_senders: 1 is not valid",
        ),
        (
            ["-s", "synchronous_mode=maybe"],
            "",
            "nothing was changed\nsynchronous_mode: 'maybe' is not an allowed value",
        ),
    ],
)
def test_bad_input_changes_nothing(
    tmp_path: Path, dcs: MemoryDCS, arguments: list[str], typed: str, error: str
) -> None:
    result = Ctl(tmp_path, dcs)("edit-config", "--force", *arguments, typed=typed)

    assert result.exit_code == 1
    assert result.stderr.startswith(f"Error: {error}")
    assert dcs.value("config") == CONFIG


def test_edit_fails_without_a_config_key(tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({}))("edit-config", "-s", "ttl=20")

    assert result.stderr == (
        "Error: The config key does not exist in the cluster demo\n"
    )


def script(path: Path, text: str) -> str:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return str(path)


def test_editor_output_is_written_to_the_dcs(
    tmp_path: Path, dcs: MemoryDCS, monkeypatch: pytest.MonkeyPatch
) -> None:
    """CTL-22, CTL-23, P-CTL-11: a slash in the cluster name is not a path separator."""
    editor = script(tmp_path / "editor", 'test "$1" = -x; echo "ttl: 44" > "$2"')
    monkeypatch.setenv("EDITOR", f"{editor} -x")

    result = Ctl(tmp_path, dcs)("edit-config", "team/demo", typed="y\n")

    assert result.exit_code == 0
    assert stored_config(dcs) == {"ttl": 44}


def test_default_editor_is_used_if_editor_is_unset(
    tmp_path: Path, dcs: MemoryDCS, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("EDITOR", raising=False)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    script(tmp_path / "editor", "exit 0")

    assert Ctl(tmp_path, dcs)("edit-config").stdout == "Not changed\n"


@pytest.mark.parametrize(
    ("editor", "error"),
    [
        ("false", "Editor exited with return code 1"),
        ("/nowhere/ed", "The editor /nowhere/ed cannot be started: No such file"),
    ],
)
def test_an_editor_that_fails_changes_nothing(
    tmp_path: Path,
    dcs: MemoryDCS,
    monkeypatch: pytest.MonkeyPatch,
    editor: str,
    error: str,
) -> None:
    monkeypatch.setenv("EDITOR", editor)

    result = Ctl(tmp_path, dcs)("edit-config")

    assert result.exit_code == 1
    assert result.stderr.startswith(f"Error: {error}")


@pytest.mark.parametrize(
    ("verb", "before", "patch", "text"),
    [
        ("pause", {}, {"pause": True}, "Success: cluster management is paused\n"),
        (
            "resume",
            {"pause": True},
            {"pause": None},
            "Success: cluster management is resumed\n",
        ),
    ],
)
def test_pause_and_resume_are_sent_to_the_leader(
    tmp_path: Path,
    members: dict[str, FakeMember],
    verb: str,
    before: dict[str, Any],
    patch: dict[str, Any],
    text: str,
) -> None:
    dcs = dcs_with(members, leader="n2", config=before)

    result = Ctl(tmp_path, dcs)(verb)

    assert (result.exit_code, result.stdout, result.stderr) == (0, text, "")
    assert members["n2"].requests == [ReceivedRequest("PATCH", "/config", patch)]
    assert members["n1"].requests == []


def test_pausing_works_without_leader_and_with_dead_members(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    dcs = dcs_with(members, leader=None, n1={"api_url": "http://127.0.0.1:1/patroni"})

    assert Ctl(tmp_path, dcs)("pause").exit_code == 0
    assert len(members["n2"].requests) == 1


@pytest.mark.parametrize(
    ("verb", "paused", "error"),
    [
        ("pause", True, "Cluster is already paused"),
        ("resume", False, "Cluster is not paused"),
    ],
)
def test_redundant_pause_or_resume_is_an_error_only_for_patronictl(
    tmp_path: Path,
    members: dict[str, FakeMember],
    verb: str,
    paused: bool,
    error: str,
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members, config={"pause": paused}))

    theirs, ours = ctl(verb, program="patronictl"), ctl(verb)

    assert (theirs.exit_code, theirs.stderr) == (1, f"Error: {error}\n")
    assert (ours.exit_code, ours.output) == (0, f"{error}: nothing was changed\n")
    assert not any(one.requests for one in members.values())


def test_repeated_pause_still_waits_for_the_members(
    tmp_path: Path, members: dict[str, FakeMember], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("regnal.cli.ctl.pause.WAIT_MARGIN", -1.0)
    dcs = dcs_with(members, config={"pause": True, "loop_wait": 1}, n1={"pause": True})

    result = Ctl(tmp_path, dcs)("pause", "--wait")

    assert result.exit_code == 1
    assert "not confirmed by n2" in result.output


def test_resume_of_an_unknown_cluster_fails(tmp_path: Path) -> None:
    assert Ctl(tmp_path, MemoryDCS({}))("resume", "dmeo").exit_code == 1


def test_pause_fails_without_a_reachable_member(tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({"config": "{}"}))("pause")

    assert result.exit_code == 1
    assert result.stderr.startswith("Error: Can not find accessible cluster member")


def test_rejected_pause_is_reported(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    members["n1"].responses["PATCH /config"] = (409, "changed")

    result = Ctl(tmp_path, dcs_with(members))("pause")

    assert result.exit_code == 1
    assert result.stdout == (
        "Failed: pause cluster management status code=409, (changed)\n"
    )


def test_pause_wait_returns_when_all_members_are_paused(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    dcs = dcs_with(members)

    def pause_all_members() -> None:
        for name in members:
            dcs.put(f"members/{name}", member_key(name, pause=True))

    def pause_on_next_read() -> None:
        dcs.meanwhile = pause_all_members

    ctl = Ctl(tmp_path, dcs)
    dcs.meanwhile = pause_on_next_read
    result = ctl("pause", "--wait")

    assert result.stderr == ""
    assert result.stdout == (
        "'pause' request sent, waiting until it is recognized by all nodes\n"
        "Success: cluster management is paused\n"
    )


@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("other\n", "Error: Cluster names specified do not match\n"),
        ("demo\nyes\n", 'Error: You did not exactly type "Yes I am aware"\n'),
        (
            "demo\nYes I am aware\nn2\n",
            "Error: You did not specify the current leader of the cluster\n",
        ),
        ("demo\n", "Aborted!\n"),
    ],
)
def test_a_cluster_is_not_removed_by_accident(
    tmp_path: Path, dcs: MemoryDCS, typed: str, error: str
) -> None:
    dcs.put("leader", "n1")

    result = Ctl(tmp_path, dcs)("remove", "demo", typed=typed)

    assert (result.exit_code, result.stderr) == (1, error)
    assert dcs.value("config") == CONFIG


@pytest.mark.parametrize("leader", [None, "n1"])
def test_a_cluster_is_removed(
    tmp_path: Path, dcs: MemoryDCS, leader: str | None
) -> None:
    if leader is not None:
        dcs.put("leader", leader)

    result = Ctl(tmp_path, dcs)("remove", "demo", typed="demo\nYes I am aware\nn1\n")

    assert result.exit_code == 0
    assert dcs.value("config") is None


def test_resume_warns_if_there_is_no_leader(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    dcs = dcs_with(members, leader=None, config={"pause": True})
    result = Ctl(tmp_path, dcs)("resume")
    assert result.exit_code == 0
    assert result.stderr.startswith("Warning: the cluster has no leader.")
