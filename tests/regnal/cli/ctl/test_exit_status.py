"""A maintenance command exits with status 0 only if it has observed its goal."""

import json
from itertools import chain, repeat

import pytest

from regnal.cli.ctl import reinit
from regnal.operations import waiting
from tests.regnal.cli.ctl.runs import Ctl, dcs_with, member_key
from tests.servers.fake_member import fake_members

both_programs = pytest.mark.parametrize(
    ("program", "failure"), [("regnalctl", 1), ("patronictl", 0)]
)


class Clock:
    """Replaces the module `time`. Every reading advances it by a second."""

    now = 0.0

    def monotonic(self):
        self.now += 1
        return self.now

    def sleep(self, seconds):
        pass


@pytest.fixture
def members(monkeypatch):
    monkeypatch.setattr(waiting, "time", Clock())
    monkeypatch.setattr(reinit, "time", Clock())
    monkeypatch.setattr(reinit, "POLL_INTERVAL", 0.0)
    monkeypatch.setattr(reinit, "IDLE_TIMEOUT", 10.0)
    with fake_members("n1", "n2", "n3") as servers:
        for server in servers.values():
            server.responses["PATCH /config"] = (200, "{}")
            for path in ("switchover", "failover", "restart", "reinitialize"):
                server.responses[f"POST /{path}"] = (200, "accepted")
        yield servers


def change_after_reads(dcs, *changes):
    """Apply one change after each read of the DCS."""

    def apply():
        for key, value in changes[0].items():
            dcs.put(key, value)
        change_after_reads(dcs, *changes[1:])

    dcs.meanwhile = apply if changes else None


def primary(name, **fields):
    return {f"members/{name}": member_key(name, role="primary", **fields)}


@pytest.mark.parametrize("command", ["switchover", "failover"])
@pytest.mark.parametrize("leader", [{}, {"api_url": None}], ids=["REST", "DCS"])
@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ([{}, {"leader": "n2"}, primary("n2")], ""),
        ([], "n1 is the leader"),
        ([{"leader": "n2"}], "n2 is the leader, but"),
        ([{"leader": "n2"}, primary("n2", state="crashed")], "n2 is the leader, but"),
        ([{"leader": "n3"}, primary("n3")], "n3 has become the leader instead of n2"),
    ],
)
def test_leader_change_succeeds_once_the_candidate_is_promoted(
    tmp_path, members, command, leader, changes, error
):
    dcs = dcs_with(members, n1=leader)
    change_after_reads(dcs, *changes)

    result = Ctl(tmp_path, dcs)(command, "--candidate=n2", "--force")

    assert result.exit_code == bool(error)
    assert error in result.stdout


@both_programs
@pytest.mark.parametrize("verb", ["pause", "resume"])
@pytest.mark.parametrize("key", ["unchanged", "expires", "absent"])
def test_wait_fails_unless_every_member_shows_the_change(
    tmp_path, members, program, failure, verb, key
):
    old, new = {"pause": verb == "resume"}, {"pause": verb == "pause"}
    dcs = dcs_with(members, config=old, n1=old, n2=new, n3=new)
    if key == "expires":
        dcs.meanwhile = lambda: dcs.delete("members/n1")
    elif key == "absent":
        dcs.delete("members/n1")

    result = Ctl(tmp_path, dcs)(verb, "--wait", program=program)

    assert result.exit_code == failure
    assert "not confirmed by n1 " in result.stdout
    assert "Success" not in result.stdout


@both_programs
@pytest.mark.parametrize(
    "command", ["restart demo n2 n9", "reinit demo n1 n2", "reinit demo"]
)
def test_skipped_member_is_a_failure(tmp_path, members, program, failure, command):
    ctl = Ctl(tmp_path, dcs_with(members))
    assert ctl(*command.split(), "--force", program=program).exit_code == failure


@pytest.mark.parametrize(("state", "status"), [("running", 0), ("start failed", 1)])
def test_only_a_running_server_is_known_to_need_no_restart(
    tmp_path, members, state, status
):
    response = (503, "restart conditions are not satisfied")
    members["n2"].responses["POST /restart"] = response
    ctl = Ctl(tmp_path, dcs_with(members, n2={"state": state}))

    result = ctl("restart", "demo", "n2", "--pg-version=15.9", "--force")

    assert result.exit_code == status


CLONED = {"reinitialize": {"state": "completed"}, "state": "running"}
STARTING = {**CLONED, "state": "starting"}
OLD_SERVER = {"state": "running", "postmaster_start_time": "1"}


@pytest.mark.parametrize(
    ("documents", "status"),
    [
        ([*[STARTING] * 20, CLONED, {**CLONED, "replication_state": "streaming"}], 0),
        ([STARTING, STARTING, {**CLONED, "state": "start failed"}], 1),
        ([CLONED], 1),
        ([OLD_SERVER], 1),
        ([OLD_SERVER, OLD_SERVER, {**OLD_SERVER, "postmaster_start_time": "2"}], 0),
    ],
)
def test_reinit_waits_for_a_working_replica(tmp_path, members, documents, status):
    remaining = chain(documents, repeat(documents[-1]))

    class Responses(dict):
        def get(self, key, default=None):
            if key == "GET /patroni":
                return 200, json.dumps(next(remaining))
            return super().get(key, default)

    members["n2"].responses = Responses(members["n2"].responses)
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("reinit", "demo", "n2", "--force", "--wait")

    assert result.exit_code == status
    assert ("is completed" in result.stdout) == (status == 0)
