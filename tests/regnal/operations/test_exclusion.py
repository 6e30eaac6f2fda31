"""`upgrade`, `restore` and `roll` reject each other (UPG-10)."""

from types import SimpleNamespace

import pytest

from regnal.bridges.postgres.restore.pending import PendingRestore, write_pending
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import (
    check_restore_may_run,
    check_roll_may_run,
    check_upgrade_may_run,
    reject_during_local_restore,
)
from tests.actors.builders import view
from tests.regnal.events.upgrades import upgrade_config

CHECKS = (check_restore_may_run, check_roll_may_run, check_upgrade_may_run)


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("step", ["switching", "upgraded", "undoing"])
def test_unfinished_upgrade_rejects_every_operation(check, step):
    with pytest.raises(CommandError, match=r"18 is (not finished|being undone)"):
        check(view("pg1", config=upgrade_config(step)))


@pytest.mark.parametrize("check", CHECKS)
@pytest.mark.parametrize("step", ["finished", "undone", "failed"])
def test_ended_upgrade_rejects_no_operation(check, step):
    assert check(view("pg1", config=upgrade_config(step))) is None


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ('{"roll": {"action": "restart"}}', "A roll is in progress"),
        ('{"restore": {"host": "pg1"}}', "A restore is in progress on pg1"),
    ],
)
def test_upgrade_is_rejected_during_another_operation(config, message):
    with pytest.raises(CommandError, match=message):
        check_upgrade_may_run(view("pg1", config=config))


def test_restore_that_awaits_acceptance_rejects_other_operations_on_its_host(tmp_path):
    document = {"scope": "demo", "postgresql": {"data_dir": str(tmp_path / "data")}}
    session = SimpleNamespace(document=document)
    (tmp_path / "data.restored").mkdir()
    reject_during_local_restore(session, "demo")
    write_pending(tmp_path / "data.restored", PendingRestore("noon", 1))
    reject_during_local_restore(session, "other")
    with pytest.raises(CommandError, match="restore to noon is in progress"):
        reject_during_local_restore(session, "demo")
