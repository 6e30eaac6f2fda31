"""After a restore, other members are rewound rather than reinitialized if possible
(BACK-11).
"""

from dataclasses import replace
from pathlib import Path

import pytest

from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.messages.base import MemberName
from regnal.messages.reasons import because
from regnal.operations.restore import replicas
from regnal.operations.restore.replicas import OtherMembers
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.operations.restore.test_plan import FIRST
from tests.servers.fake_member import fake_members

RESTORE = replace(FIRST, host="n1", timeline=2)


def no_row(*_: object) -> None:
    return None


@pytest.mark.parametrize("is_same_system", [True, False])
def test_plan_promises_a_rewind_only_within_one_database_system(
    tmp_path: Path, is_same_system: bool
) -> None:
    config = {"postgresql": {"use_pg_rewind": True}}
    dcs = dcs_with({"n1": None, "n2": None}, config=config)
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    cluster = session.cluster("demo")
    others = OtherMembers(session, cluster, MemberName("n1"), no_row)
    (line,) = others.describe_rejoin_plan(cluster.read(), is_same_system=is_same_system)
    assert ("rewound" in line) == is_same_system


def test_failed_rewind_is_retried_before_the_member_is_reinitialized(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fake_members("n1", "n2") as servers:
        error = "the rewind failed: Connection refused"
        dcs = dcs_with(servers, n2={"state": "stopped", "trouble": error})
        file = Ctl(tmp_path, dcs).file
        session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
        other_members = OtherMembers(
            session, session.cluster("demo"), MemberName("n1"), no_row
        )
        assert [one.name for one in other_members._pending_members(RESTORE)] == ["n2"]
        assert servers["n2"].requests == []

        monkeypatch.setattr(replicas, "REINITIALIZE_AFTER", 0.0)
        other_members._pending_members(RESTORE)
        (request,) = servers["n2"].requests
        assert (request.method, request.path) == ("POST", "/reinitialize")
        assert not request.body  # Not forced: a rewind may be in progress.


def test_a_member_with_a_slow_rewind_is_not_reinitialized(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replicas, "REINITIALIZE_AFTER", 0.0)
    with fake_members("n1", "n2") as servers:
        waiting = {"state": "stopped", "trouble": str(because("SLOW_REWIND"))}
        dcs = dcs_with(servers, n2=waiting)
        file = Ctl(tmp_path, dcs).file
        session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
        other_members = OtherMembers(
            session, session.cluster("demo"), MemberName("n1"), no_row
        )
        assert [one.name for one in other_members._pending_members(RESTORE)] == ["n2"]
        assert servers["n2"].requests == []


def test_repeated_accept_reinitializes_no_member_after_a_later_failover(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replicas, "REINITIALIZE_AFTER", 0.0)
    monkeypatch.setattr(replicas, "REJOIN_TIMEOUT", -1.0)
    with fake_members("n1", "n2") as servers:
        stopped = {"state": "stopped", "trouble": "its timeline has diverged"}
        dcs = dcs_with(servers, n1={"timeline": 5}, n2=stopped)
        file = Ctl(tmp_path, dcs).file
        session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
        OtherMembers(
            session, session.cluster("demo"), MemberName("n1"), no_row
        ).wait_until_rejoined(RESTORE, ())
        assert servers["n2"].requests == []


def test_wait_for_a_member_that_does_not_stream_is_announced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(replicas, "ANNOUNCE_WAIT_AFTER", -1.0)
    monkeypatch.setattr(replicas, "REJOIN_TIMEOUT", 0.0)
    dcs = dcs_with({"n1": None, "n2": None}, n2={"state": "starting"})
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    others = OtherMembers(session, session.cluster("demo"), MemberName("n1"), no_row)
    others.wait_until_rejoined(RESTORE, ())
    assert "Waiting up to 0 s for n2 to stream" in capsys.readouterr().out


def test_a_delayed_standby_is_not_awaited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(replicas, "REJOIN_TIMEOUT", -1.0)
    replaying = {"replication_state": "in archive recovery"}
    dcs = dcs_with({"n1": None, "n2": None}, n2=replaying)
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    cluster = session.cluster("demo")
    others = OtherMembers(session, cluster, MemberName("n1"), lambda *_: ("1h",))
    assert others.wait_until_rejoined(RESTORE, ()) == ["n2"]
    output = capsys.readouterr().out
    assert "recovery_min_apply_delay postpones by up to 1h" in output
    assert "reinit" not in output


def test_a_member_that_has_left_the_dcs_does_not_count_as_rejoined(
    tmp_path: Path,
) -> None:
    dcs = dcs_with({"n1": None})
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    cluster = session.cluster("demo")
    (leader,) = cluster.read().members
    gone = leader.model_copy(update={"name": "n2", "replication_state": "streaming"})
    others = OtherMembers(session, cluster, MemberName("n1"), no_row)
    assert others.wait_until_rejoined(RESTORE, (leader, gone)) == ["n2"]
