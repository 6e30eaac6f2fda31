"""What `regnalctl` waits for and reports during an upgrade or its undo (UPG-07)."""

import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from regnal.cli.ctl.invocation import Invocation
from regnal.cli.ctl.session import CtlSession
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.reasons import because
from regnal.messages.upgrade import UpgradeCheck
from regnal.operations.errors import CommandError
from regnal.operations.upgrade import progress
from tests.actors.builders import member, view
from tests.regnal.cli.ctl.runs import CONFIG, Ctl, dcs_with
from tests.regnal.operations.upgrade.test_plan import UPGRADED
from tests.regnal.operations.upgrade.test_plan import cluster as synchronous_cluster


def test_wait_ends_if_the_held_member_has_no_key(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(progress, "UNDO_PATIENCE", 0.0)
    monkeypatch.setattr(progress, "PRIMARY_TIMEOUT", 5.0)
    record = UPGRADED.changed(step="undoing", leader="n1", held="n2")
    config = {**CONFIG, "upgrade": record.model_dump(mode="json")}
    dcs = dcs_with({"n1": None}, leader=None, config=config)
    invocation = Invocation(str(Ctl(tmp_path, dcs).file), None, False)
    cluster = CtlSession(invocation, lambda _: dcs).cluster(None)
    waiting = progress.UpgradeProgress(cluster, record)
    assert waiting.until_held_member_starts() == "n2: its daemon is not running"


def test_end_of_the_leaders_problem_is_reported_after_the_standbys_follow(
    capsys,
) -> None:
    record = UPGRADED.changed(held=None)
    config = json.dumps(
        {"synchronous_mode": True, "upgrade": record.model_dump(mode="json")}
    )
    standby = member("pg2", timeline=2, replication_state="streaming")
    cluster = Mock()
    cluster.read.side_effect = [
        view(member("pg1", timeline=2, trouble=trouble), standby, config=config)
        for trouble in (str(because("UPGRADE_COMMITS_ALONE")), "there is no backup")
    ]
    progress.UpgradeProgress(cluster, record).until_standbys_follow()
    assert (
        "pg1: it no longer reports that problem with commits" in capsys.readouterr().out
    )


def test_wait_outlasts_the_delay_with_which_blocked_commits_are_reported(
    capsys,
) -> None:
    config = json.dumps({"upgrade": UPGRADED.model_dump(mode="json")})
    cluster = Mock()
    cluster.read.side_effect = [
        view(member("pg1", timeline=2, **fields), config=config)
        for fields in (
            {"synchronous_standby_names": PLACEHOLDER},
            {"trouble": str(because("COMMITS_WAIT"))},
            {},
        )
    ]
    progress.UpgradeProgress(cluster, UPGRADED).until_standbys_follow()
    assert "commits are blocked" in capsys.readouterr().out


def test_leader_that_stops_for_the_upgrade_is_not_listed_as_faulty(tmp_path) -> None:
    record = UPGRADED.changed(step="switching", leader="n1")
    config = {**CONFIG, "upgrade": record.model_dump(mode="json")}
    dcs = dcs_with({"n1": None}, config=config, n1={"state": "stopped"})
    output = Ctl(tmp_path, dcs)("list").stdout
    assert "being performed by n1" in output
    assert "holds the leader key" not in output


def test_interrupted_wait_says_that_the_upgrade_continues() -> None:
    cluster = Mock(**{"read.side_effect": KeyboardInterrupt})
    with pytest.raises(CommandError, match="the daemons continue"):
        progress.UpgradeProgress(cluster, UPGRADED).until_decided()


def test_wait_fails_if_commits_stay_blocked_after_a_standby_has_vanished(
    monkeypatch: pytest.MonkeyPatch, capsys
) -> None:
    monkeypatch.setattr(progress, "SETTLE_TIMEOUT", 0.0)
    config = json.dumps({"upgrade": UPGRADED.model_dump(mode="json")})
    leader = member("pg1", timeline=2, trouble=str(because("COMMITS_WAIT")))
    cluster = Mock()
    cluster.read.side_effect = [
        view(leader, member("pg3", timeline=1), config=config),
        view(leader, config=config),
    ]
    with pytest.raises(CommandError, match=r"commits are blocked.* upgrade pg2"):
        progress.UpgradeProgress(cluster, UPGRADED).until_standbys_follow()
    assert "the daemon of pg3 is not running" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("commits", "warning"),
    [
        ("synchronous", ""),
        ("asynchronous", "writes are not replicated synchronously"),
        ("unreplicated", "writes are not replicated"),
    ],
)
def test_wait_ends_when_the_primary_shows_that_commits_complete(
    commits, warning, capsys, monkeypatch
) -> None:
    """UPG-14. The leader's key reports no problem."""
    monkeypatch.setattr(progress, "POLL_INTERVAL", 0.0)
    given = synchronous_cluster(upgrade=UPGRADED.model_dump(mode="json"))
    ask = Mock(
        side_effect=[
            UpgradeCheck(
                version=version, problems=(), notes=(), seconds=None, commits=state
            )
            for version, state in ((None, None), (18, "blocked"), (18, commits))
        ]
    )
    progress.UpgradeProgress(Mock(read=lambda: given), UPGRADED).until_writable(ask)
    assert ask.call_count == 3
    assert (
        capsys.readouterr().out.partition("Warning: ")[2].partition(",")[0] == warning
    )
