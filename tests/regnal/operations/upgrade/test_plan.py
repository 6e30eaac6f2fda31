"""The plan of `regnalctl upgrade` (UPG-01, UPG-11)."""

import json
from typing import Any
from unittest.mock import Mock

import pytest

from regnal.actors.shared.upgrade import describe_upgrade
from regnal.messages.cluster import ClusterView, SyncState
from regnal.messages.frozen import replace
from regnal.messages.upgrade import UpgradeRecord, UpgradeTaskResult
from regnal.operations.errors import CommandError
from regnal.operations.upgrade import plan
from regnal.operations.upgrade.workflow import UpgradeWorkflow
from tests.actors.builders import member, view

PLAN = plan.UpgradePlan(
    leader="pg1",
    standbys=("pg2",),
    clones=(),
    is_synchronous=True,
    is_strict=False,
    has_synchronous_in_place=True,
    held=None,
    old_version=15,
    new_version=18,
    seconds=2.0,
    notes=(),
)
CLONING = replace(PLAN, standbys=(), clones=("pg2",), has_synchronous_in_place=False)
UPGRADED = UpgradeRecord(
    step="upgraded",
    began="2026-01-01T00:00:00+00:00",
    by="admin@pg1",
    leader="pg1",
    held="pg2",
    old_version=15,
    new_version=18,
    old_system="1",
    new_system="2",
)


def cluster(*standbys: str, **config: Any) -> ClusterView:
    return view(
        member("pg1", role="primary"),
        *(member(name, replication_state="streaming") for name in standbys),
        config=json.dumps({"synchronous_mode": True, **config}),
        sync=SyncState(leader="pg1", standbys=("pg2",), quorum=0, revision=1),
    )


def test_strict_mode_may_be_given_as_a_string() -> None:
    lenient = cluster("pg2", synchronous_mode_strict="false")
    assert plan.choose_held_back(lenient, "pg2") == "pg2"
    with pytest.raises(CommandError, match="in strict mode"):
        plan.choose_held_back(cluster("pg2", synchronous_mode_strict="on"), "pg2")


def test_only_pending_settings_block_the_upgrade() -> None:
    def read(*names: str) -> None:
        reason = json.dumps({name: {} for name in names})
        leader = member(
            "pg1", role="primary", pending_restart=True, pending_restart_reason=reason
        )
        plan.read_fit_cluster(Mock(read=lambda: view(leader)))

    read("server_version")
    with pytest.raises(CommandError, match="pg1 has a pending restart"):
        read("server_version", "shared_buffers")


def test_pause_may_be_given_as_a_string() -> None:
    given = cluster("pg2", pause="false")
    assert plan.read_fit_cluster(Mock(read=lambda: given)) is given


@pytest.mark.parametrize(
    ("standbys", "count", "held"),
    [
        (("pg2",), "0", None),
        (("pg2", "pg3"), "2", None),
        (("pg2", "pg3"), "many", "pg3"),
    ],
)
def test_standby_is_held_back_only_if_enough_remain(standbys, count, held) -> None:
    given = cluster(*standbys, synchronous_node_count=count)
    assert plan.choose_held_back(given, None) == held


@pytest.mark.parametrize(
    ("given", "wait", "text"),
    [
        (PLAN, 32, "After 32 s without one, pg1 acknowledges them alone"),
        (replace(PLAN, is_strict=True), 32, "for an upgraded standby.\n"),
        (CLONING, 0, "pg1 acknowledges commits alone until it has one"),
        (replace(CLONING, is_strict=True), 0, "until a standby has been cloned"),
        (
            replace(PLAN, is_synchronous=False),
            0,
            "in place: pg2.\n  No standby is held",
        ),
    ],
)
def test_plan_says_for_how_long_commits_wait(capsys, given, wait, text) -> None:
    plan.print_plan(given)
    assert text in capsys.readouterr().out
    assert given.standby_wait == wait


def test_undo_says_that_unlogged_tables_are_emptied(capsys, monkeypatch) -> None:
    """UPG-07. The standby that is held back never had their rows."""
    monkeypatch.setattr(UpgradeWorkflow, "_find_old_data", lambda *_: {"pg2": 0})
    monkeypatch.setattr(
        "regnal.operations.upgrade.workflow.applies_to", lambda *_: True
    )
    handle = Mock()
    handle.read.return_value = cluster("pg2", upgrade=UPGRADED.model_dump(mode="json"))
    UpgradeWorkflow(session=Mock(), cluster=handle, dry_run=True, force=False).undo()
    assert "all rows of unlogged tables" in capsys.readouterr().out


@pytest.mark.parametrize("leader", ["pg1", None])
def test_list_says_how_to_get_a_leader_after_the_commit(leader) -> None:
    record = {"step": "upgraded", "began": "2026-12-29T08:00:00+00:00", "by": "dba"}
    record |= {"leader": "pg1", "old_version": 15, "new_version": 18}
    record |= {"old_system": "1", "new_system": "2"}
    config = json.dumps({"upgrade": record})
    text = describe_upgrade(view("pg2", leader=leader, config=config, initialize="2"))
    assert ("so start pg1" in text) == (leader is None)


@pytest.mark.parametrize(
    ("step", "retry"), [("finished", "--to 18"), ("undone", "--undo")]
)
def test_list_shows_the_work_that_an_ended_upgrade_has_left(step, retry) -> None:
    """UPG-09, UPG-12."""
    record = UPGRADED.changed(step=step, missing_slots=("feed",))
    results = tuple(
        UpgradeTaskResult(
            task=task, status="failed" if task == "backup" else "done", detail=""
        )
        for task in record.pending_tasks
    )
    config = json.dumps(
        {"upgrade": record.changed(results=results).model_dump(mode="json")}
    )
    text = describe_upgrade(view("pg1", config=config, initialize=record.system))
    assert f"failed tasks: backup (retry with `regnalctl upgrade {retry}`)" in text
    assert "lost logical slots: feed" in text
