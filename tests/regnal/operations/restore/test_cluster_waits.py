"""A restore reports only the steps that it performs (BACK-14)."""

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.operations.errors import CommandError
from regnal.operations.restore import cluster_waits
from regnal.operations.restore.cluster_waits import ClusterWaits
from tests.regnal.cli.ctl.runs import Ctl, dcs_with


def test_stopped_cluster_is_not_reported_as_stopping(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    dcs = dcs_with({"n1": None}, leader=None, n1={"state": "stopped"})
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    waits = ClusterWaits(session.cluster("demo"), MemberName("n1"), tmp_path)
    assert waits.until_stopped() == set()
    assert capsys.readouterr().out == ""


def test_wait_outlasts_an_outage_of_the_dcs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Giving up would leave the cluster stopped until the command is repeated."""
    dcs = dcs_with({"n1": None}, leader=None, n1={"state": "stopped"})
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    read, failures = dcs.read, [DCSUnavailable("timed out")] * 2

    def fail_at_first(*arguments: Any, **options: Any) -> ClusterView:
        if failures:
            raise failures.pop()
        return read(*arguments, **options)

    monkeypatch.setattr(dcs, "read", fail_at_first)
    waits = ClusterWaits(session.cluster("demo"), MemberName("n1"), tmp_path)
    assert waits.until_stopped() == set()
    assert not failures


@pytest.mark.parametrize("state", ["streaming", None])
def test_strict_mode_without_a_standby_is_no_success(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, state: str | None
) -> None:
    monkeypatch.setattr(cluster_waits, "LEADER_TIMEOUT", -1.0)
    config = {"synchronous_mode": True, "synchronous_mode_strict": True}
    dcs = dcs_with(
        {"n1": None, "n2": None}, config=config, n2={"replication_state": state}
    )
    file = Ctl(tmp_path, dcs).file
    session = CtlSession(Invocation(str(file), None, False), lambda _: dcs)
    with nullcontext() if state else pytest.raises(CommandError, match="no eligible"):
        ClusterWaits(
            session.cluster("demo"), MemberName("n1"), tmp_path
        ).until_writable()
