"""The requests that `restart`, `reload`, `reinit` and `flush` send to members."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.fake_member import FakeMember, ReceivedRequest, fake_members
from tests.servers.memory_dcs import MemoryDCS

Members = dict[str, FakeMember]
SCHEDULED = '{"leader":"n1","member":"n2","scheduled_at":"2030-05-01T02:00:00+00:00"}'
PLANNED = {"schedule": "2030-05-01T02:00:00+00:00"}


@pytest.fixture
def members() -> Iterator[Members]:
    with fake_members("n1", "n2", "n3") as servers:
        for server in servers.values():
            server.responses |= {
                "POST /restart": (200, "restarted successfully"),
                "POST /reload": (202, "reload scheduled"),
                "POST /reinitialize": (200, "reinitialize started"),
                "DELETE /restart": (200, "scheduled restart deleted"),
                "GET /patroni": (200, '{"state":"running"}'),
            }
        yield servers


def requests_by_member(members: Members) -> dict[str, list[ReceivedRequest]]:
    return {name: one.requests for name, one in members.items() if one.requests}


def contacted_names(members: Members) -> str:
    return " ".join(requests_by_member(members))


@pytest.mark.parametrize("command", ["restart", "reload"])
@pytest.mark.parametrize(
    ("arguments", "standby", "chosen"),
    [
        ([], False, "n1 n2 n3"),
        (["n2", "n3"], False, "n2 n3"),
        (["-r", "leader"], False, "n1"),
        (["-r", "primary"], False, "n1"),
        (["-r", "master"], False, "n1"),
        (["-r", "leader"], True, "n1"),
        (["-r", "standby-leader"], True, "n1"),
        (["-r", "replica"], False, "n2 n3"),
        (["-r", "standby", "n3"], False, "n3"),
        (["-r", "any"], False, "n1 n2 n3"),
    ],
)
def test_members_are_chosen_by_name_and_role(
    tmp_path: Path,
    members: Members,
    command: str,
    arguments: list[str],
    standby: bool,
    chosen: str,
) -> None:
    config = {"standby_cluster": {"host": "h"}} if standby else {}

    ctl = Ctl(tmp_path, dcs_with(members, config=config))
    result = ctl(command, "demo", *arguments, "--force")

    assert result.exit_code == 0
    assert contacted_names(members) == chosen


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["-r", "standby-leader"], "demo cluster doesn't have any members"),
        (["-r", "replica", "n1"], "No 'replica' among provided members"),
    ],
)
def test_restart_without_matching_members_is_an_error(
    tmp_path: Path, members: Members, arguments: list[str], error: str
) -> None:
    result = Ctl(tmp_path, dcs_with(members))("restart", "demo", *arguments)

    assert (result.exit_code, result.stderr) == (1, f"Error: {error}\n")


def test_restart_of_an_unknown_member_lists_the_members(
    tmp_path: Path, members: Members
) -> None:
    result = Ctl(tmp_path, dcs_with(members))("restart", "demo", "n9")

    assert result.exit_code == 1
    assert "demo has no member named n9. Its members are n1, n2" in result.stderr
    assert result.stderr.endswith("Error: No 'any' among provided members\n")


def test_unknown_member_name_causes_a_warning(tmp_path: Path, members: Members) -> None:
    result = Ctl(tmp_path, dcs_with(members))("restart", "demo", "n2", "n9", "--force")

    assert result.stderr == "Warning: n9 is not a member of demo, skipped\n"
    assert contacted_names(members) == "n2"


def test_restart_prompts_for_time_confirmation_and_version(
    tmp_path: Path, members: Members
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("restart", "demo", "n2", "n3", typed="\ny\n\n")

    assert "When should the restart take place (e.g. 20" in result.stdout
    assert (
        ")  [now]: \nAre you sure you want to restart members n2, n3? [y/N]: y\n"
        "Restart if the PostgreSQL version is less than provided (e.g. 9.5.2)  []: \n"
        "Success: restart on member n2\nSuccess: restart on member n3\n"
    ) in result.stdout
    assert requests_by_member(members)["n2"] == [
        ReceivedRequest("POST", "/restart", {})
    ]


def test_a_scheduled_restart_is_confirmed_with_its_time(
    tmp_path: Path, members: Members
) -> None:
    members["n2"].responses["POST /restart"] = (202, "Restart scheduled")
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl(
        "restart", "demo", "n2", "--scheduled", "2030-01-01T10:00Z", typed="y\n15.12\n"
    )

    assert (
        "Are you sure you want to schedule restart of members n2 at "
        "2030-01-01 10:00:00+00:00? [y/N]: y\n"
    ) in result.stdout
    assert result.stdout.endswith("Success: restart scheduled on member n2\n")
    assert requests_by_member(members)["n2"][0].body == {
        "postgres_version": "15.12",
        "schedule": "2030-01-01T10:00:00+00:00",
    }


def test_pending_selects_only_members_that_need_a_restart(
    tmp_path: Path, members: Members
) -> None:
    dcs = dcs_with(members, n2={"pending_restart": True})

    result = Ctl(tmp_path, dcs)("restart", "demo", "--pending", typed="\ny\n\n")

    assert "Are you sure you want to restart members n2? [y/N]: y\n" in result.stdout
    assert requests_by_member(members) == {
        "n2": [ReceivedRequest("POST", "/restart", {"restart_pending": True})]
    }


@pytest.mark.parametrize(
    ("reported", "ends_with"),
    [
        ({}, "Success: restart on member n2 is no longer pending\n"),
        ({"pending_restart": True}, "(restart already in progress)\n"),
    ],
)
def test_pending_restart_tolerates_a_member_that_restarted_itself(
    tmp_path: Path, members: Members, reported: dict[str, bool], ends_with: str
) -> None:
    """CTL-17, REPL-29: a standby restarts itself if the primary's max_connections is
    higher.
    """
    members["n2"].responses["POST /restart"] = (503, "restart already in progress")
    shown = json.dumps({"state": "running", **reported})
    members["n2"].responses["GET /patroni"] = (200, shown)
    ctl = Ctl(tmp_path, dcs_with(members, n2={"pending_restart": True}))

    assert ctl("restart", "demo", "--pending", "--force").stdout.endswith(ends_with)


def test_pending_asks_the_members_because_their_keys_are_late(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    for name, is_pending in (("n1", False), ("n2", True)):
        status = json.dumps({"state": "running", "pending_restart": is_pending})
        members[name].responses["GET /patroni?now"] = (200, status)
    dcs = dcs_with(members, n1={"hlc": "x", "pending_restart": True}, n2={"hlc": "x"})

    result = Ctl(tmp_path, dcs)("restart", "--pending", "--force")

    assert result.exit_code == 0
    assert result.stdout.count("Success") == 1
    assert result.stdout.endswith("Success: restart on member n2\n")


@pytest.mark.parametrize("command", ["restart", "reload"])
def test_only_patronictl_needs_the_name_of_the_configured_cluster(
    tmp_path: Path, members: dict[str, FakeMember], command: str
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    assert ctl(command, "--force", program="patronictl").exit_code == 2
    assert not any(one.requests for one in members.values())
    assert ctl(command, "--force").exit_code == 0
    assert all(one.requests for one in members.values())


def test_pending_does_nothing_if_no_member_needs_a_restart(
    tmp_path: Path, members: Members
) -> None:
    result = Ctl(tmp_path, dcs_with(members))("restart", "demo", "--pending", "--force")

    assert (result.exit_code, contacted_names(members)) == (0, "")


def test_scheduled_pending_restart_selects_members_at_the_scheduled_time(
    tmp_path: Path, members: Members
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl(
        "restart",
        "demo",
        "--pending",
        "--scheduled=2030-01-01T10:00Z",
        "--pg-version=15.12",
        typed="n\n",
    )

    assert "The nodes needing a restart will be identified at the" in result.stdout
    assert result.stderr == "Error: Aborted scheduled restart\n"


def test_any_restarts_exactly_one(tmp_path: Path, members: Members) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl(
        "restart", "demo", "-r", "replica", "--any", "--force", "--timeout=1min"
    )

    assert contacted_names(members) in ("n2", "n3")
    assert result.stdout.count("Success: ") == 1
    (only,) = requests_by_member(members).values()
    assert only == [ReceivedRequest("POST", "/restart", {"timeout": "1min"})]


@pytest.mark.parametrize(
    ("version", "error"),
    [
        ("bogus", "Invalid PostgreSQL version: bogus"),
        ("15", "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: 15"),
        ("9.6", "Invalid PostgreSQL version format: X.Y or X.Y.Z is accepted: 9.6"),
    ],
)
def test_invalid_pg_version_is_rejected(
    tmp_path: Path, members: Members, version: str, error: str
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("restart", "demo", "--force", "--pg-version", version)

    assert (result.exit_code, result.stderr) == (1, f"Error: {error}\n")
    assert contacted_names(members) == ""


def test_force_replaces_an_existing_schedule(tmp_path: Path, members: Members) -> None:
    members["n2"].responses["POST /restart"] = (409, "Another restart is ...")
    dcs = dcs_with(members, n2={"scheduled_restart": PLANNED})

    ctl = Ctl(tmp_path, dcs)
    result = ctl("restart", "demo", "n2", "--scheduled=2030-01-01T10:00Z", "--force")

    assert [one.method for one in requests_by_member(members)["n2"]] == [
        "DELETE",
        "POST",
    ]
    assert result.stdout.endswith(
        "Failed: another restart is already scheduled on member n2\n"
    )


@pytest.mark.parametrize(
    ("program", "status", "contacted"),
    [("regnalctl", 1, "n1"), ("patronictl", 0, "n1 n2 n3")],
)
def test_only_patronictl_continues_after_a_failed_restart(
    tmp_path: Path, members: Members, program: str, status: int, contacted: str
) -> None:
    members["n1"].responses["POST /restart"] = (503, "restart failed")
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("restart", "demo", "--force", program=program)

    assert (result.exit_code, contacted_names(members)) == (status, contacted)
    assert ("Not restarted: n2, n3." in result.stderr) == (program == "regnalctl")


@pytest.mark.parametrize(
    ("option", "response"),
    [
        ("--pg-version=15.12", (503, "restart conditions are not satisfied")),
        ("--scheduled=2030-01-01T10:00Z", (503, "restart failed")),
    ],
)
def test_restart_continues_after_a_request_that_stopped_no_server(
    tmp_path: Path, members: Members, option: str, response: tuple[int, str]
) -> None:
    members["n1"].responses["POST /restart"] = response

    Ctl(tmp_path, dcs_with(members))("restart", "demo", "--force", option)

    assert contacted_names(members) == "n1 n2 n3"


def test_unreachable_member_does_not_stop_the_others(
    tmp_path: Path, members: Members
) -> None:
    """CTL-08: the same holds for a member without api_url."""
    dcs = dcs_with(
        members, n1={"api_url": "http://127.0.0.1:1/patroni"}, n2={"api_url": None}
    )
    members["n3"].responses["POST /restart"] = (503, "restart failed")

    result = Ctl(tmp_path, dcs)("restart", "demo", "--force")

    assert (
        "Failed: restart for member n1, no response from http://127.0.0.1:1/restart: "
        "Connection refused\n"
        "Failed: restart for member n2, no response from n2: it publishes no api_url\n"
        "Failed: restart for member n3, status code=503, (restart failed)\n"
    ) in result.stdout
    assert (result.exit_code, result.stderr) == (1, "Error: No response from: n1, n2\n")


@pytest.mark.parametrize(
    ("status", "line"),
    [
        (
            202,
            "Reload request received for member n2 and will be processed within 7 seconds",
        ),
        (200, "No changes to apply on member n2"),
        (503, "Failed: reload for member n2, status code=503, (text)"),
    ],
)
def test_reload_asks_for_confirmation_and_reports_the_response(
    tmp_path: Path, members: Members, status: int, line: str
) -> None:
    members["n2"].responses["POST /reload"] = (status, "text")
    ctl = Ctl(tmp_path, dcs_with(members, config={"loop_wait": 7}))

    result = ctl("reload", "demo", "n2", typed="y\n")

    assert "Are you sure you want to reload members n2? [y/N]: y\n" in result.stdout
    assert result.stdout.endswith(line + "\n")


def test_a_replica_is_reinitialized(tmp_path: Path, members: Members) -> None:
    result = Ctl(tmp_path, dcs_with(members))("reinit", "demo", typed="n2\ny\n")

    assert (
        "Which member do you want to reinitialize [n2, n3]? []: n2\n" in result.stdout
    )
    assert result.stdout.endswith("Success: reinitialize for member n2\n")
    assert requests_by_member(members)["n2"][0].body == {
        "force": False,
        "from_leader": False,
    }


def test_the_clone_can_be_taken_from_the_leader(
    tmp_path: Path, members: Members
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    ctl("reinit", "demo", "n2", "--force", "--from-leader")

    assert requests_by_member(members)["n2"][0].body == {
        "force": True,
        "from_leader": True,
    }


@pytest.mark.parametrize(
    ("arguments", "typed", "error"),
    [
        (["n1"], "", "No replica among provided members"),
        ([], "\n", " is not a member of cluster"),
        (["n2"], "n\n", "Aborted reinitialize"),
    ],
)
def test_reinit_requires_a_confirmed_replica(
    tmp_path: Path, members: Members, arguments: list[str], typed: str, error: str
) -> None:
    result = Ctl(tmp_path, dcs_with(members))("reinit", "demo", *arguments, typed=typed)

    assert (result.exit_code, result.stderr) == (1, f"Error: {error}\n")
    assert contacted_names(members) == ""


def test_reinit_cancels_a_running_operation_only_after_confirmation(
    tmp_path: Path, members: Members
) -> None:
    busy = (503, "reinitializing already in progress")
    members["n2"].responses["POST /reinitialize"] = busy
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("reinit", "demo", "n2", typed="y\ny\n")

    assert (
        "Failed: reinitialize for member n2, status code=503, "
        "(reinitializing already in progress)\n"
        "Do you want to cancel it and reinitialize anyway? [y/N]: y\n"
    ) in result.stdout
    assert [one.body["force"] for one in requests_by_member(members)["n2"]] == [
        False,
        True,
    ]

    members["n2"].requests.clear()
    ctl("reinit", "demo", "n2", typed="y\nn\n")
    assert [one.body["force"] for one in requests_by_member(members)["n2"]] == [False]


def test_waiting_ends_when_the_clone_is_finished(
    tmp_path: Path, members: Members
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("reinit", "demo", "n2", "n3", "--force", "--wait")

    assert result.stdout.endswith(
        "Waiting for reinitialize to complete on: n2, n3\n"
        "Reinitialize is completed on: n2\n"
        "Waiting for reinitialize to complete on: n3\n"
        "Reinitialize is completed on: n3\n"
    )


def test_reinit_is_not_complete_while_the_data_directory_is_being_deleted(
    tmp_path: Path, members: Members, monkeypatch: pytest.MonkeyPatch
) -> None:
    states = ["running", "stopping", "stopped", "creating replica", "running"]

    class Responses(dict[str, Any]):
        def get(self, key: str, default: Any = None) -> Any:
            if key != "GET /patroni":
                return super().get(key, default)
            return 200, json.dumps({"state": states.pop(0), "trouble": "no space"})

    members["n2"].responses = Responses(members["n2"].responses)
    monkeypatch.setattr("regnal.cli.ctl.reinit.POLL_INTERVAL", 0.0)

    ctl = Ctl(tmp_path, dcs_with(members))
    result = ctl("reinit", "demo", "n2", "--force", "--wait")

    assert states == []
    assert result.stderr.count("n2 reports: no space") == 1


RUNNING = {"state": "stopped", "reinitialize": {"state": "running"}}
FAILED = {"state": "running", "reinitialize": {"state": "failed", "error": "no backup"}}
COMPLETED = {
    "state": "running",
    "replication_state": "streaming",
    "reinitialize": {"state": "completed"},
}


@pytest.mark.parametrize(
    ("documents", "status", "expected"),
    [
        ([RUNNING, COMPLETED], 0, "Reinitialize is completed on: n2"),
        (
            [RUNNING, {}],
            1,
            "Failed: reinitialize for member n2, its state has been 'unr",
        ),
        ([RUNNING, FAILED], 1, "Failed: reinitialize for member n2, no backup;"),
        ([RUNNING, {"state": "running"}], 1, "Failed: reinitialize for member n2, its"),
        ([{"state": "stopped"}], 1, "Failed: reinitialize for member n2, its state"),
        ([{"state": "unknown"}], 1, "Failed: reinitialize for member n2, its state"),
        (
            [{"state": "starting"}, {"state": "start failed"}],
            1,
            "Failed: reinitialize for member n2, its state has been 'start failed'",
        ),
    ],
)
def test_waiting_reports_the_outcome_of_the_reinitialization(
    tmp_path: Path,
    members: Members,
    monkeypatch: pytest.MonkeyPatch,
    documents: list[dict[str, Any]],
    status: int,
    expected: str,
) -> None:
    remaining = iter([{"state": "running"}, *documents])

    class Responses(dict[str, Any]):
        def get(self, key: str, default: Any = None) -> Any:
            if key != "GET /patroni":
                return super().get(key, default)
            return 200, json.dumps(next(remaining))

    members["n2"].responses = Responses(members["n2"].responses)
    monkeypatch.setattr("regnal.cli.ctl.reinit.POLL_INTERVAL", 0.0)
    monkeypatch.setattr("regnal.cli.ctl.reinit.IDLE_TIMEOUT", 0.0)

    ctl = Ctl(tmp_path, dcs_with(members))
    result = ctl("reinit", "demo", "n2", "--force", "--wait")

    assert result.stdout.splitlines()[-1].startswith(expected)
    assert result.exit_code == status
    assert ("n2 does not respond" in result.stderr) == ({} in documents)


def test_a_daemon_that_restarted_before_the_first_poll_is_not_a_success(
    tmp_path: Path, members: Members, monkeypatch: pytest.MonkeyPatch
) -> None:
    members["n2"].responses["GET /patroni"] = (200, '{"state": "running"}')
    monkeypatch.setattr("regnal.cli.ctl.reinit.POLL_INTERVAL", 0.0)
    ctl = Ctl(tmp_path, dcs_with(members, n2={"protocol": 1}))

    result = ctl("reinit", "demo", "n2", "--force", "--wait")

    assert "the outcome is unknown" in result.stdout
    assert result.exit_code == 1


def test_list_shows_which_members_confirm_their_status(
    tmp_path: Path, members: Members
) -> None:
    written = datetime.now(UTC) - timedelta(hours=1)
    document = json.dumps({"dcs_last_seen": int(written.timestamp()) + 1800})
    members["n1"].responses["GET /patroni"] = (200, document)
    hlc = f"{written:%Y-%m-%dT%H:%M:%S.%f}Z+0/n2"
    ctl = Ctl(tmp_path, dcs_with({"n1": members["n1"], "n2": None}, n2={"hlc": hlc}))

    assert "Age" not in ctl("list").stdout
    assert requests_by_member(members) == {}
    n1, n2 = json.loads(ctl("list", "--age", "-f", "json").stdout)
    assert 1800 <= n1["Age"] < 3600 <= n2["Age"]
    assert ("Unconfirmed" in n1, "Unconfirmed" in n2) == (False, True)
    text = ctl("topology", "--age").stdout
    assert text.count(" s, unconfirmed") == 1
    assert "\n n2: could not confirm its status: " in text


def test_scheduled_restarts_are_flushed(tmp_path: Path, members: Members) -> None:
    dcs = dcs_with(members, n2={"scheduled_restart": PLANNED})

    result = Ctl(tmp_path, dcs)("flush", "demo", "n2", "n3", "restart", typed="y\n")

    assert "Are you sure you want to flush members n2, n3? [y/N]: y\n" in result.stdout
    assert result.stdout.endswith(
        "Success: flush scheduled restart for member n2\n"
        "No scheduled restart for member n3\n"
    )
    assert requests_by_member(members) == {
        "n2": [ReceivedRequest("DELETE", "/restart", None)]
    }


def test_a_scheduled_switchover_is_flushed_by_the_leader(
    tmp_path: Path, members: Members
) -> None:
    members["n1"].responses["DELETE /switchover"] = (
        200,
        "scheduled switchover deleted",
    )
    dcs = dcs_with(members)
    dcs.put("failover", SCHEDULED)

    result = Ctl(tmp_path, dcs)("flush", "demo", "switchover")

    assert result.stdout == "Success: scheduled switchover deleted\n"
    assert requests_by_member(members) == {
        "n1": [ReceivedRequest("DELETE", "/switchover", None)]
    }


def test_flush_writes_to_the_dcs_if_no_member_accepts_the_request(
    tmp_path: Path, members: Members
) -> None:
    for server in members.values():
        server.responses["DELETE /switchover"] = (500, "broken")
    dcs = dcs_with(members)
    dcs.put("failover", SCHEDULED)

    result = Ctl(tmp_path, dcs)("flush", "demo", "switchover")

    assert "Failed: member=n3, status_code=500, (broken)\n" in result.stdout
    assert "Could not find any accessible member of cluster demo\n" in result.stdout
    assert json.loads(dcs.value("failover") or "") == {}


def test_flush_ignores_an_unscheduled_failover_request(tmp_path: Path) -> None:
    dcs = MemoryDCS({"failover": '{"member":"n2"}'})

    result = Ctl(tmp_path, dcs)("flush", "demo", "switchover")

    assert (result.exit_code, result.stdout) == (0, "No pending scheduled switchover\n")
    assert dcs.value("failover") == '{"member":"n2"}'
