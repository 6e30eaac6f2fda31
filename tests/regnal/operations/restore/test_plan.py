"""Choice of backup and timeline for a restore, and its preconditions (BACK-11)."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from regnal.bridges.backups.interface import Backup
from regnal.bridges.backups.recovery_target import (
    LsnTarget,
    NamedTarget,
    RecoveryTarget,
    TimeTarget,
)
from regnal.messages.cluster import FailoverRequest, Tags
from regnal.messages.restore import RestoreRecord
from regnal.operations.errors import CommandError
from regnal.operations.restore.plan import (
    abandoned_timeline,
    find_discarding_restore,
    restore_blocker,
    usable_backups,
)
from tests.actors.builders import member, view

NIGHT = datetime(2026, 12, 24, 2, 0, tzinfo=UTC)


def at(minute: int) -> datetime:
    return NIGHT + timedelta(minutes=minute)


def backup(minute: int) -> Backup:
    return Backup(str(minute), "full", at(minute), 1 << 20)


FIRST = RestoreRecord(
    host="pg1",
    by="root@pg1",
    began=at(30).isoformat(),
    to="02:10",
    kept="main.before",
    left=1,
    above=1,
    step="accepted",
    timeline=2,
    reached=at(10).isoformat(),
)
"""A restore to 02:10 that ran at 02:30, abandoning the writes in between."""

SECOND = replace(
    FIRST,
    began=at(60).isoformat(),
    left=3,
    timeline=4,
    reached=at(40).isoformat(),
    previous=FIRST,
)
"""A second restore, to 02:40, that ran at 03:00."""

EARLIER = replace(SECOND, reached=at(5).isoformat())
"""A second restore that went further back than the first one."""


@pytest.mark.parametrize(
    ("target", "before", "timeline"),
    [
        (TimeTarget(at(20)), None, None),
        (TimeTarget(at(5)), FIRST, None),
        (TimeTarget(at(20)), FIRST, 1),
        (TimeTarget(at(45)), FIRST, None),
        (TimeTarget(at(50)), SECOND, 3),
        (TimeTarget(at(35)), SECOND, None),
        (TimeTarget(at(20)), SECOND, 1),
        (TimeTarget(at(70)), SECOND, None),
        (TimeTarget(at(7)), EARLIER, 3),
        (TimeTarget(at(20)), EARLIER, 1),
        (TimeTarget(at(35)), EARLIER, 3),
        (TimeTarget(at(20)), replace(FIRST, reached=None), None),
        (LsnTarget(4711), SECOND, None),
        (NamedTarget("xid", "7"), SECOND, None),
        (None, SECOND, None),
    ],
)
def test_target_in_an_abandoned_interval_selects_the_abandoned_timeline(
    target: RecoveryTarget, before: RestoreRecord | None, timeline: int | None
) -> None:
    assert abandoned_timeline(find_discarding_restore(target, before)) == timeline


def test_time_that_a_change_of_the_database_system_discarded_needs_a_timeline() -> None:
    replacing = replace(FIRST, system="7", replaced="8")
    for latest in (replacing, replace(EARLIER, previous=replacing)):
        with pytest.raises(CommandError, match="--timeline"):
            abandoned_timeline(find_discarding_restore(TimeTarget(at(20)), latest))
    for minute in (5, 35):
        assert find_discarding_restore(TimeTarget(at(minute)), replacing) is None


def test_time_during_the_stop_belongs_to_the_old_data() -> None:
    began = datetime.fromisoformat(FIRST.began)
    slow = replace(FIRST, stopped=(began + timedelta(seconds=20)).isoformat())
    during, after = (began + timedelta(seconds=one) for one in (10, 21))
    assert find_discarding_restore(TimeTarget(during), slow) == slow
    assert find_discarding_restore(TimeTarget(after), slow) is None


def test_backups_of_a_reinstated_interval_are_used_again() -> None:
    backups = tuple(map(backup, (0, 20, 27, 35, 70, 90)))

    def labels(latest: RestoreRecord) -> list[str]:
        return [one.label for one in usable_backups(backups, latest, None)]

    undo = replace(SECOND, reached=FIRST.began)
    assert labels(undo) == ["0", "20", "27", "70", "90"]
    assert labels(replace(undo, reached=at(25).isoformat())) == ["0", "20", "70", "90"]
    redo = replace(undo, began=at(80).isoformat(), reached=undo.began, previous=undo)
    assert labels(redo) == ["0", "35", "90"]


def test_backups_of_an_abandoned_timeline_are_not_used_for_other_timelines() -> None:
    backups = tuple(map(backup, (0, 20, 35, 50, 70)))
    labels = [one.label for one in usable_backups(backups, SECOND, None)]
    assert labels == ["0", "35", "70"]
    for latest in (SECOND, EARLIER):
        assert usable_backups(backups[:2], latest, FIRST) == backups[:2]
    assert usable_backups(backups, None, None) == backups


REGNAL_FIELDS: dict[str, Any] = {"hlc": "x"}
TWO_MEMBERS = (member("pg1", **REGNAL_FIELDS), member("pg2", **REGNAL_FIELDS))


def test_healthy_cluster_can_be_restored_on_the_leaders_host() -> None:
    assert restore_blocker(view(*TWO_MEMBERS), "pg1") is None
    assert restore_blocker(view(*TWO_MEMBERS, leader=None), "pg2") is None


@pytest.mark.parametrize(
    ("members", "fields", "reason"),
    [
        (TWO_MEMBERS, {"leader": "pg2"}, "pg2 is the leader"),
        (TWO_MEMBERS, {"config": '{"pause": true}'}, "paused"),
        (
            TWO_MEMBERS,
            {"config": '{"standby_cluster": {"host": "far"}}'},
            "standby cluster",
        ),
        ((member("pg1", **REGNAL_FIELDS), member("pg2")), {}, "Patroni does not know"),
        (TWO_MEMBERS[1:], {"leader": None}, "its daemon is not running"),
        (
            (
                member("pg1", **REGNAL_FIELDS, tags=Tags(nofailover=True)),
                TWO_MEMBERS[1],
            ),
            {"leader": None},
            "its tags make it ineligible",
        ),
        (
            TWO_MEMBERS,
            {
                "failover": FailoverRequest(
                    leader="pg1", candidate="pg2", scheduled_at=None, revision=1
                )
            },
            "a switchover is pending",
        ),
    ],
)
def test_restore_blocker_is_reported(
    members: Any, fields: dict[str, Any], reason: str
) -> None:
    found = restore_blocker(view(*members, **fields), "pg1")
    assert found is not None
    assert reason in found


def test_restored_backup_stays_usable_if_the_last_commit_preceded_its_end() -> None:
    backups = (backup(20), backup(25))
    restore = replace(
        FIRST, reached=at(19).isoformat(), backup_ended=at(20).isoformat()
    )
    assert usable_backups(backups, restore, None) == backups[:1]
