"""`roll` records its progress, stops at the first error, and can be resumed (ROLL-04)."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.cli.ctl import roll as command
from regnal.messages.cluster import MemberView
from regnal.operations.roll import reload_outcome
from regnal.operations.roll.task import RollTask
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.operations.roll.test_reboots import report
from tests.servers.fake_member import FakeMember, fake_members
from tests.servers.memory_dcs import MemoryDCS

CAUGHT_UP = {"xlog_location": 83886408}
NOFAILOVER = {**CAUGHT_UP, "tags": {"nofailover": True}}


@pytest.fixture
def members(monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, FakeMember]]:
    monkeypatch.setattr(command, "STABLE_PERIOD", 0.0)
    monkeypatch.setattr(command, "WATCH_PERIOD", 0.0)
    with fake_members("n1", "n2", "n3") as servers:
        for server in servers.values():
            report(server)
            server.responses |= {
                "POST /restart": (200, "restarted successfully"),
                "GET /incidents": (200, "[]"),
                "GET /poolers": (200, '{"poolers": []}'),
            }
        yield servers


@pytest.fixture
def dcs(members: dict[str, FakeMember]) -> MemoryDCS:
    """Return a DCS in which n1 is the leader and the other members are tagged
    nofailover.
    """
    return dcs_with(members, n1=CAUGHT_UP, n2=NOFAILOVER, n3=NOFAILOVER)


def recorded(dcs: MemoryDCS) -> object:
    return json.loads(dcs.value("config") or "{}").get("roll")


def test_error_stops_the_roll_and_the_same_command_resumes_it(
    tmp_path: Path, members: dict[str, FakeMember], dcs: MemoryDCS
) -> None:
    ctl = Ctl(tmp_path, dcs)
    members["n3"].responses["POST /restart"] = (503, "not now")
    stopped = ctl("roll", "restart", "--force")
    assert stopped.exit_code == 1
    assert "Stopped: n3 responded with HTTP 503: not now" in stopped.output
    other = ctl("roll", "reload", "--force")
    assert other.exit_code == 1
    assert "started the roll `restart`" in other.output

    members["n3"].responses["POST /restart"] = (200, "restarted successfully")
    done = ctl("roll", "restart", "--force")
    assert done.exit_code == 0
    restarted = {
        name: sum(one.path == "/restart" for one in member.requests)
        for name, member in members.items()
    }
    assert restarted == {"n1": 1, "n2": 1, "n3": 2}
    assert recorded(dcs) is None


def test_dry_run_and_declined_confirmation_change_nothing(
    tmp_path: Path, dcs: MemoryDCS
) -> None:
    before = dcs.value("config")
    ctl = Ctl(tmp_path, dcs)
    shown = ctl("roll", "demo", "restart", "--dry-run")
    assert shown.exit_code == 0
    assert shown.output.splitlines()[-4:] == [
        "  1. restart on n2",
        "  2. restart on n3",
        "  3. restart on n1",
        "Each step waits until all members are running, streaming and caught up",
    ]
    assert ctl("roll", "restart", typed="n\n").exit_code == 1
    assert dcs.value("config") == before


def test_a_command_is_run_for_each_member(tmp_path: Path, dcs: MemoryDCS) -> None:
    seen = tmp_path / "seen"
    script = f'echo "{{name}} {{host}} $REGNAL_MEMBER" >> {seen}'
    done = Ctl(tmp_path, dcs)("roll", "--force", "--", "sh", "-c", script)
    assert done.exit_code == 0, done.output
    names = [line.split()[0] for line in seen.read_text().splitlines()]
    assert names == ["n2", "n3", "n1"]
    assert "n2 127.0.0.161 n2" in seen.read_text()


def test_failed_command_keeps_the_roll_recorded_until_abandoned(
    tmp_path: Path, dcs: MemoryDCS
) -> None:
    ctl = Ctl(tmp_path, dcs)
    failed = ctl("roll", "--force", "--", "false")
    assert failed.exit_code == 1
    assert "`false` exited with status 1" in failed.output
    assert recorded(dcs) is not None
    assert ctl("roll", "--abandon").exit_code == 0
    assert recorded(dcs) is None


def test_interrupted_roll_says_what_is_done_and_how_to_continue(
    tmp_path: Path, dcs: MemoryDCS, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run_on(_: RollTask, member: MemberView) -> int:
        if member.name == "n3":
            raise KeyboardInterrupt
        return 0

    monkeypatch.setattr(RollTask, "run_on", run_on)
    ctl = Ctl(tmp_path, dcs)
    result = ctl("roll", "--force", "--", "true")
    assert result.exit_code == 1
    assert "Stopped: interrupted (done: n2)" in result.output
    assert f"regnalctl --config-file {ctl.file} roll --abandon" in result.output
    assert recorded(dcs) is not None


def test_unknown_action_is_rejected(tmp_path: Path, dcs: MemoryDCS) -> None:
    result = Ctl(tmp_path, dcs)("roll", "demo", "rstart")
    assert result.exit_code == 2
    assert "'rstart' is neither restart nor reload" in result.output


def test_mistyped_action_is_not_taken_for_a_cluster(tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({}))("roll", "restrat", "--dry-run")
    assert result.exit_code == 1
    assert "There is no cluster 'restrat'" in result.output


@pytest.mark.parametrize(
    ("text", "is_rejected"),
    [
        ("reboot", True),
        ("sudo -n /sbin/shutdown -r now", True),
        ("systemctl restart regnal", True),
        ("systemctl -H {host} restart regnal", False),
        ("./reboot-member", False),
        ("sudo -u root reboot", True),
        ("sh -c apt-get upgrade -y && reboot", True),
        ("sh -c ssh db1 true; reboot", False),
    ],
)
def test_command_that_restarts_only_this_host_is_rejected(
    tmp_path: Path, dcs: MemoryDCS, text: str, is_rejected: bool
) -> None:
    ctl = Ctl(tmp_path, dcs)
    result = ctl("roll", "--dry-run", "--allow-outage", "--", *text.split())
    assert result.exit_code == is_rejected
    assert ("would act on this host" in result.output) == is_rejected


def test_reboot_of_a_host_with_two_members_is_rejected(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    shared = {**CAUGHT_UP, "conn_url": "postgres://db1:5432/postgres"}
    ctl = Ctl(tmp_path, dcs_with(members, n1=shared, n2=shared, n3=CAUGHT_UP))
    reboot = ("--", "ssh", "{host}", "reboot")
    assert "n1 and n2 are both on db1" in ctl("roll", "--dry-run", *reboot).output
    assert ctl("roll", "--dry-run", "--allow-outage", *reboot).exit_code == 0


def test_pending_restart_that_is_reported_late_is_not_success(
    tmp_path: Path, members: dict[str, FakeMember], dcs: MemoryDCS
) -> None:
    report(members["n2"], pending_restart=True)
    result = Ctl(tmp_path, dcs)("roll", "restart", "--pending", "--force")
    assert result.exit_code == 1
    assert "finished without n2" in result.output
    assert recorded(dcs) is None


def journal_of_reloads(member: FakeMember, *outcomes: str | None) -> None:
    """Make the member's journal show one reload for each outcome. None is still pending."""
    records: list[dict[str, object]] = []
    for number, outcome in enumerate(outcomes):
        records.append({"type": "reload_configuration", "id": f"n/1/{number}"})
        if outcome is not None:
            answer = {"cause": f"n/1/{number}", "data": {"error": "tags: bad"}}
            records.append({"type": f"configuration_{outcome}", **answer})
    records.append({"type": "configuration_applied", "cause": "a change in the DCS"})
    member.responses |= {
        "POST /reload": (202, "reload scheduled"),
        f"GET /{reload_outcome.RECENT_RECORDS}": (
            200,
            "\n".join(map(json.dumps, records)),
        ),
    }


def test_rejected_reload_stops_the_roll_until_the_file_is_corrected(
    tmp_path: Path, members: dict[str, FakeMember]
) -> None:
    regnal = {**CAUGHT_UP, "hlc": "1"}
    ctl = Ctl(tmp_path, dcs_with(members, n1=regnal, n2=regnal, n3=regnal))
    for member in members.values():
        journal_of_reloads(member, "applied")
    journal_of_reloads(members["n2"], "applied", "rejected")
    stopped = ctl("roll", "reload", "--force")
    assert stopped.exit_code == 1
    assert "n2 rejected its configuration" in stopped.output
    assert "tags: bad" in stopped.output
    assert all(one.path != "/reload" for one in members["n3"].requests)

    journal_of_reloads(members["n2"], "rejected", "applied")
    assert ctl("roll", "reload", "--force").output.endswith("Done\n")
    assert sum(one.path == "/reload" for one in members["n2"].requests) == 2


def test_reload_without_a_result_is_reported_as_unconfirmed(
    tmp_path: Path, members: dict[str, FakeMember], monkeypatch: pytest.MonkeyPatch
) -> None:
    """n2 has not finished its reload, and n3 runs Patroni."""
    monkeypatch.setattr(reload_outcome, "RELOAD_TIMEOUT", 0.0)
    regnal = {**CAUGHT_UP, "hlc": "1"}
    ctl = Ctl(tmp_path, dcs_with(members, n1=regnal, n2=regnal, n3=CAUGHT_UP))
    for member in members.values():
        journal_of_reloads(member, "applied")
    journal_of_reloads(members["n2"], "applied", None)
    result = ctl("roll", "reload", "--force")
    assert result.exit_code == 1
    assert "The reload is not confirmed on n2, n3" in result.output
    assert "Done" not in result.output


def test_resumed_roll_repeats_an_unconfirmed_reload(tmp_path, members):
    regnal = {**CAUGHT_UP, "hlc": "1"}
    ctl = Ctl(tmp_path, dcs_with(members, n1=regnal, n2=CAUGHT_UP, n3=regnal))
    for member in members.values():
        journal_of_reloads(member, "applied")
    journal_of_reloads(members["n3"], "rejected")
    assert "n3 rejected" in ctl("roll", "reload", "--force").output
    journal_of_reloads(members["n3"], "applied")
    result = ctl("roll", "reload", "--force")
    assert result.exit_code == 1
    assert "The reload is not confirmed on n2:" in result.output


def test_pending_follows_the_members_and_not_their_late_keys(tmp_path, members):
    regnal = {**CAUGHT_UP, "hlc": "x"}
    dcs = dcs_with(members, n1=regnal | {"pending_restart": True}, n2=regnal, n3=regnal)
    report(members["n2"], pending_restart=True)
    result = Ctl(tmp_path, dcs)("roll", "restart", "--pending", "--dry-run")
    assert result.output.endswith("\n  1. restart on n2\n")


def test_restart_that_stays_pending_is_not_success(tmp_path, members):
    pending = {**CAUGHT_UP, "pending_restart": True}
    dcs = dcs_with(members, n1=CAUGHT_UP, n2=pending, n3=CAUGHT_UP)
    report(members["n2"], pending_restart=True)
    result = Ctl(tmp_path, dcs)("roll", "restart", "--pending", "--force")
    assert result.exit_code == 1
    assert "a restart is still pending on n2" in result.output


def test_leader_in_recovery_is_not_healthy(tmp_path, members, dcs, monkeypatch):
    monkeypatch.setattr(command, "RECOVERY_TIMEOUT", 0.0)
    report(members["n1"], role="replica")
    result = Ctl(tmp_path, dcs)("roll", "restart", "--force")
    assert result.exit_code == 1
    assert "the leader n1 reports the role 'replica'" in result.output


@pytest.mark.parametrize(("in_dcs", "current"), [(64, 0), (0, 64)])
def test_lag_is_judged_by_the_current_positions(
    tmp_path: Path,
    members: dict[str, FakeMember],
    monkeypatch: pytest.MonkeyPatch,
    in_dcs: int,
    current: int,
) -> None:
    """ROLL-03: the parameters are the lag of n2 in megabytes."""
    monkeypatch.setattr(command, "RECOVERY_TIMEOUT", 0.0)
    behind = {**NOFAILOVER, "xlog_location": 83886408 - (in_dcs << 20)}
    ctl = Ctl(tmp_path, dcs_with(members, n1=CAUGHT_UP, n2=behind, n3=NOFAILOVER))
    end = 1 << 30
    report(members["n1"], xlog={"location": end})
    report(members["n2"], xlog={"received_location": end - (current << 20)})
    report(members["n3"], xlog={"received_location": end})
    result = ctl("roll", "restart", "--force")
    assert result.exit_code == bool(current), result.output
    assert ("n2 is 64 MB behind" in result.output) == bool(current)


def test_restart_that_lowers_one_limit_and_raises_another_is_rejected(
    tmp_path, members
):
    changes = {
        "max_connections": {"old_value": "100", "new_value": "60"},
        "max_worker_processes": {"old_value": "8", "new_value": "16"},
    }
    leader = {**CAUGHT_UP, "pending_restart": True, "pending_restart_reason": changes}
    dcs = dcs_with(members, n1=leader, n2=CAUGHT_UP, n3=CAUGHT_UP)
    result = Ctl(tmp_path, dcs)("roll", "restart", "--force")
    assert "lowers max_connections and raises max_worker_processes" in result.output
    assert (result.exit_code, recorded(dcs)) == (1, None)
