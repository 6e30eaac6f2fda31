"""A roll stops a member only when all others are known to be back (ROLL-03, ROLL-04)."""

import json
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from click.testing import Result

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.cli.ctl import roll as command
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.servers.fake_member import FakeMember, fake_members

CAUGHT_UP = {"xlog_location": 83886408}
NOFAILOVER = {**CAUGHT_UP, "tags": {"nofailover": True}}
BEFORE, AFTER = "2026-01-01 00:00:00+00:00", "2026-01-03 00:00:00+00:00"


def report(member: FakeMember, started: str = BEFORE, **fields: Any) -> None:
    status = {
        "state": "running",
        "role": "primary",  # Only the leader's role is examined.
        "postmaster_start_time": started,
        "replication_state": "streaming",
    } | fields
    present = {name: value for name, value in status.items() if value is not None}
    member.responses["GET /patroni?now"] = (200, json.dumps(present))


class RollCluster:
    """Three members, of which n1 leads. The command appends the member's name to a file."""

    def __init__(self, directory: Path, members: dict[str, FakeMember]) -> None:
        self.members = members
        self.store = dcs_with(members, n1=CAUGHT_UP, n2=NOFAILOVER, n3=NOFAILOVER)
        self.ctl = Ctl(directory, self.store)
        self.log = directory / "log"
        self.log.touch()
        self.after_command: Callable[[str], None] = lambda name: None
        self._handled = 0
        read = self.store.read

        def read_after_effects(*arguments: Any, **options: Any) -> Any:
            for name in self.touched[self._handled :]:
                self._handled += 1
                self.after_command(name)
            return read(*arguments, **options)

        self.store.read = read_after_effects  # type: ignore[method-assign]

    @property
    def touched(self) -> list[str]:
        return self.log.read_text().split()

    def restart(self, name: str) -> None:
        report(self.members[name], AFTER)

    def script(self, ending: str = "") -> str:
        return f"echo {{name}} >> {self.log}; : reboot; {ending}"

    def roll(self, *options: str, ending: str = "") -> Result:
        argv = ("--", "sh", "-c", self.script(ending))
        return self.ctl("roll", "--force", "--allow-outage", *options, *argv)

    def record(self, **fields: Any) -> None:
        started_at = "2026-01-02T00:00:00+00:00"
        action = f"sh -c '{self.script()}'"
        roll = {"action": action, "began": started_at, "by": "alice", **fields}
        self.store.put("config", json.dumps({"roll": roll}))


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RollCluster]:
    """Yield a cluster of three fake members, with the timeouts of `roll` set to zero."""
    for name in (
        "STABLE_PERIOD",
        "RECOVERY_TIMEOUT",
        "WATCH_PERIOD",
        "DISCONNECT_TIMEOUT",
    ):
        monkeypatch.setattr(command, name, 0.0, raising=False)
    monkeypatch.setattr(command, "POLL_INTERVAL", 0.01)
    with fake_members("n1", "n2", "n3") as members:
        for member in members.values():
            report(member)
        yield RollCluster(tmp_path, members)


def assert_stopped(result: Result, reason: str) -> None:
    assert result.exit_code == 1, result.output
    assert reason in result.output.splitlines()[-1]
    assert "Done" not in result.output


@pytest.mark.heavy
@pytest.mark.parametrize(
    "fault", ["delayed", "key expired", "stale key", "not streaming", "no receiver"]
)
def test_next_member_is_not_touched_without_evidence(
    site: RollCluster, fault: str
) -> None:
    n2, key = site.members["n2"], site.store.value("members/n2") or ""
    effects: dict[str, Callable[[], Any]] = {
        "delayed": lambda: None,
        "key expired": lambda: site.store.delete("members/n2"),
        "stale key": n2.responses.clear,
        "not streaming": lambda: report(n2, AFTER, replication_state="catchup"),
        "no receiver": lambda: report(n2, AFTER, replication_state=None),
    }
    site.after_command = lambda _: effects[fault]()
    for _ in ("first run", "resumed"):
        assert_stopped(site.roll(), "n2")
        assert site.touched == ["n2"]

    site.store.put("members/n2", key)
    site.restart("n2")
    site.after_command = site.restart
    assert site.roll().output.endswith("Done\n")
    assert site.touched == ["n2", "n3", "n1"]


def test_last_member_must_return_before_done(site: RollCluster) -> None:
    site.after_command = lambda name: site.restart(name) if name != "n1" else None
    assert_stopped(site.roll(), "n1 has not restarted")


def test_unrecognized_command_is_watched(
    site: RollCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member goes down only after the roll has seen it healthy again."""
    monkeypatch.setattr(command, "WATCH_PERIOD", 1.0, raising=False)
    n2 = site.members["n2"]

    class DownAfterOneResponse(dict[str, tuple[int, str]]):
        def get(self, key: str, default: Any = None) -> Any:
            return self.pop(key, default)

    def go_down(_: str) -> None:
        n2.responses = DownAfterOneResponse(n2.responses)

    site.after_command = go_down
    script = f"echo {{name}} >> {site.log}"
    assert_stopped(site.ctl("roll", "--force", "--", "sh", "-c", script), "n2")
    assert site.touched == ["n2"]


def test_status_255_is_success_only_if_the_member_restarts(site: RollCluster) -> None:
    assert_stopped(site.roll(ending="exit 255"), "n2 did not restart")
    site.after_command = site.restart
    assert site.roll(ending="exit 255").exit_code == 0
    assert site.touched == ["n2", "n2", "n3", "n1"]


@pytest.mark.parametrize(
    "evidence",
    [
        {"roster": [{"name": "n1"}, {"name": "n2"}, {"name": "n3"}]},
        {"retain_slots": ["n1", "n2", "n3"]},
    ],
    ids=["Regnal", "Patroni"],
)
def test_member_that_was_already_missing_blocks_the_roll(
    site: RollCluster, evidence: dict[str, object]
) -> None:
    site.store.delete("members/n3")
    site.store.put("status", json.dumps({"optime": 83886408, **evidence}))
    site.after_command = site.restart
    assert_stopped(site.roll(), "n3 is missing")
    assert site.touched == []
    result = site.roll("--ignore-missing", "n3")
    assert result.output.endswith("Finished without n3 (missing)\n")
    assert site.touched == ["n2", "n1"]


def test_retired_member_does_not_block_the_roll(site: RollCluster) -> None:
    """The slot stays retained under a leader that runs Patroni."""
    site.store.delete("members/n3")
    status = {"optime": 83886408, "retain_slots": ["n1", "n2", "n3"]}
    site.store.put("status", json.dumps(status))
    site.record(members=["n1", "n2", "n3"])
    config = json.loads(site.store.value("config") or "")
    site.store.put("config", json.dumps(config | {"retired_members": ["n3"]}))
    site.after_command = site.restart
    assert site.roll().output.endswith("Done\n")
    assert site.touched == ["n2", "n1"]


def test_record_of_an_earlier_release_is_not_trusted(site: RollCluster) -> None:
    site.record(done=["n2"])
    site.after_command = site.restart
    assert_stopped(site.roll(), "n2 has not restarted")
    site.restart("n2")
    assert site.roll().exit_code == 0
    assert site.touched == ["n3", "n1"]


@pytest.mark.parametrize(
    ("started", "touched"), [(BEFORE, ["n3", "n2", "n1"]), (AFTER, ["n2", "n1"])]
)
def test_interrupted_step_is_completed_first(
    site: RollCluster, started: str, touched: list[str]
) -> None:
    with subprocess.Popen(["true"]) as killed:
        runner = {"host": socket.gethostname(), "pid": killed.pid}
    work = {"member": "n3", "postmaster_start_time": BEFORE, "outcome": "started"}
    site.record(members=["n1", "n2", "n3"], current=work, runner=runner)
    report(site.members["n3"], started)
    site.after_command = site.restart
    assert site.roll().exit_code == 0
    assert site.touched == touched


@pytest.mark.parametrize("host", [socket.gethostname(), "another-host"])
def test_second_operator_is_rejected(site: RollCluster, host: str) -> None:
    site.record(members=["n1"], runner={"host": host, "pid": os.getppid()})
    site.after_command = site.restart
    assert_stopped(site.roll(), "--take-over")
    preview = site.roll("--dry-run")
    assert (preview.exit_code, "--take-over" in preview.output) == (0, True)
    assert site.touched == []
    assert site.roll("--take-over").exit_code == 0


@pytest.mark.parametrize("config", [{}, {"roll": {"action": "reload"}}])
def test_roll_stops_when_its_record_is_replaced(
    site: RollCluster, config: object
) -> None:
    def replace_record(name: str) -> None:
        site.restart(name)
        site.store.put("config", json.dumps(config))

    site.after_command = replace_record
    assert_stopped(site.roll(), "No further member is touched")
    assert site.touched == ["n2"]
    assert json.loads(site.store.value("config") or "") == config


def test_dcs_outage_is_waited_out(
    site: RollCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "RECOVERY_TIMEOUT", 60.0)

    def restart_with_dcs(name: str) -> None:
        site.restart(name)
        raise DCSUnavailable("no leader")

    site.after_command = restart_with_dcs
    result = site.roll()
    assert "Waiting: No response from the DCS" in result.output
    assert result.exit_code == 0
    assert site.touched == ["n2", "n3", "n1"]


@pytest.mark.parametrize("reason", ["no switchover", "synchronous_mode_strict"])
def test_reboot_that_stops_writes_is_rejected(site: RollCluster, reason: str) -> None:
    if reason == "synchronous_mode_strict":
        two = {name: site.members[name] for name in ("n1", "n2")}
        config = {"synchronous_mode": True, reason: True}
        site.ctl.store = dcs_with(two, config=config, n1=CAUGHT_UP, n2=CAUGHT_UP)
        site.ctl.store.put("sync", '{"leader": "n1", "sync_standby": "n2"}')
    assert_stopped(site.ctl("roll", "--force", "--", "sh", "-c", site.script()), reason)
    assert site.touched == []


@pytest.mark.heavy
@pytest.mark.parametrize(
    "name", ["x;touch ran", "$(touch ran)", "`touch ran`", "x'y", "x y", "-x", "x*"]
)
def test_unsafe_name_never_reaches_the_command(
    site: RollCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    monkeypatch.chdir(tmp_path)
    site.store.put(f"members/{name}", site.store.value("members/n2") or "")
    result = site.ctl("roll", "--force", "--", "sh", "-c", "echo {name} >> log")
    assert_stopped(result, "$REGNAL_MEMBER")
    assert site.touched == []
    assert not (tmp_path / "ran").exists()

    script = 'echo "$REGNAL_MEMBER" >> log'
    assert site.ctl("roll", "--force", "--", "sh", "-c", script).exit_code == 0
    assert name in site.log.read_text().splitlines()


def test_unsafe_host_never_reaches_the_command(site: RollCluster) -> None:
    key = json.loads(site.store.value("members/n2") or "")
    site.store.put("members/n2", json.dumps(key | {"conn_url": "postgres://-v:5432/"}))
    result = site.ctl("roll", "--force", "--", "echo", "{host}")
    assert_stopped(result, "$REGNAL_HOST")


@pytest.mark.heavy
def test_secrets_of_the_command_are_not_recorded(site: RollCluster) -> None:
    ending = "PGPASSWORD=hunter2 true"
    assert_stopped(site.roll(ending=ending), "n2 has not restarted")
    assert "hunter2" not in (site.store.value("config") or "hunter2")
    assert_stopped(site.roll(ending="PGPASSWORD=hunter2 false"), "started the roll")

    site.restart("n2")
    site.after_command = site.restart
    assert site.roll(ending=ending).output.endswith("Done\n")
    assert site.touched == ["n2", "n3", "n1"]


@pytest.mark.parametrize(
    ("options", "touched"), [(["--pending"], ["n2", "n3"]), ([], ["n2", "n3", "n1"])]
)
def test_resumed_roll_reconsiders_skipped_members(
    site: RollCluster, options: list[str], touched: list[str]
) -> None:
    def needs_restart(name: str) -> None:
        member = json.loads(site.store.value(f"members/{name}") or "")
        site.store.put(
            f"members/{name}", json.dumps(member | {"pending_restart": True})
        )

    needs_restart("n2")
    assert_stopped(site.roll("--pending"), "n2 has not restarted")
    needs_restart("n3")
    site.restart("n2")
    site.after_command = site.restart
    assert site.roll(*options).output.endswith("Done\n")
    assert site.touched == touched


@pytest.mark.heavy
def test_secrets_of_the_command_are_not_printed(site: RollCluster) -> None:
    result = site.roll(ending="PGPASSWORD=hunter2 false")
    assert_stopped(result, "exited with status 1")
    assert "hunter2" not in result.output


@pytest.mark.parametrize(("replayed", "is_explained"), [(100, True), (200, False)])
def test_wait_for_a_delayed_standby_is_explained(
    site: RollCluster, replayed: int, is_explained: bool
) -> None:
    xlog = {"received_location": 200, "replayed_location": replayed}
    report(site.members["n2"], replication_state=None, xlog=xlog)
    output = site.roll().output
    assert "Waiting: n2 does not stream" in output
    assert ("recovery_min_apply_delay" in output) == is_explained


@pytest.mark.parametrize(("running", "is_blocked"), [(3, False), (2, True)])
def test_host_that_the_dcs_needs_for_its_majority_is_not_rebooted(
    site: RollCluster, running: int, is_blocked: bool
) -> None:
    with ExitStack() as stack:
        servers = [stack.enter_context(socket.socket()) for _ in range(3)]
        for server in servers:
            server.bind(("127.0.0.1", 0))
        for server in servers[:running]:
            server.listen()
        hosts = [f"127.0.0.1:{server.getsockname()[1]}" for server in servers]
        local = {**CAUGHT_UP, "conn_url": "postgres://127.0.0.1:5432/postgres"}
        store = dcs_with(site.members, n1=CAUGHT_UP, n2=local, n3=CAUGHT_UP)
        ctl = Ctl(site.log.parent, store)
        ctl.configure({**CONFIGURATION, "etcd3": {"hosts": hosts}})
        result = ctl("roll", "--dry-run", "--", "sh", "-c", site.script())
    assert ("would lose its majority without n2" in result.output) == is_blocked


HERE, ELSEWHERE = "127.0.0.1", "192.0.2.1"


@pytest.mark.parametrize(
    ("working", "down", "is_blocked"),
    [
        ([HERE, ELSEWHERE], [ELSEWHERE], True),
        ([None, None], [None], True),
        ([HERE, ELSEWHERE, ELSEWHERE], [], False),
        ([ELSEWHERE, ELSEWHERE], [HERE], False),
        ([HERE, ELSEWHERE, ELSEWHERE, ELSEWHERE], [ELSEWHERE], False),
        ([HERE], [], False),
    ],
)
def test_reported_dcs_servers_count_although_only_one_is_configured(
    site: RollCluster,
    working: list[str | None],
    down: list[str | None],
    is_blocked: bool,
) -> None:
    servers = [
        {"name": f"dcs{number}", "host": host, "works": number < len(working)}
        for number, host in enumerate([*working, *down])
    ]
    leader = {**CAUGHT_UP, "dcs_servers": {"product": "etcd", "servers": servers}}
    store = dcs_with(site.members, n1=leader, n2=CAUGHT_UP, n3=CAUGHT_UP)
    ctl = Ctl(site.log.parent, store)
    result = ctl("roll", "--dry-run", "--", "sh", "-c", site.script())
    assert " on n2" in result.output
    assert ("its majority without n2, because dcs2 " in result.output) == is_blocked
    assert ("majority" in result.output) == is_blocked
