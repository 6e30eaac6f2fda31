"""The events of a major version upgrade."""

import pytest

from regnal.events.cloudevents import CloudEvent
from regnal.messages.base import Message
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.incidents import IncidentSeverity
from regnal.messages.postgres import OperationFailed, ReplicationEnded
from regnal.messages.reasons import because
from regnal.messages.takeover import LeaderFellSilent
from regnal.messages.upgrade import UpgradeStep
from tests.regnal.events.test_translate import (
    NO_LEADER,
    NOTED,
    PG1,
    PG2,
    PROMOTED,
    names,
    opened,
    translate_all,
)
from tests.regnal.events.upgrades import BEGAN, NEW_SYSTEM, OLD_SYSTEM, upgrade_config

BEFORE = ClusterObserved(view=PG1)
STREAM_ENDED = ReplicationEnded(received_lsn=900)


def at_step(
    step: UpgradeStep, view: ClusterView = PG1, **fields: object
) -> ClusterObserved:
    system = NEW_SYSTEM if step in ("upgraded", "finished", "undoing") else OLD_SYSTEM
    changes = {"config": upgrade_config(step, **fields), "initialize": system}
    return ClusterObserved(view=view.model_copy(update=changes))


def after_request(*messages: Message, by: str = "pg2") -> list[CloudEvent]:
    return translate_all(BEFORE, at_step("switching"), *messages, by=by)


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("upgraded upgraded finished finished", "committed finished"),
        ("failed failed", "abandoned"),
        ("upgraded undoing undone", "committed undo_requested undone"),
        pytest.param("finished", "committed finished", id="missed revision"),
        pytest.param("upgraded switching upgraded", "committed", id="DCS rollback"),
        pytest.param(
            "upgraded undoing upgraded finished",
            "committed undo_requested finished",
            id="canceled undo",
        ),
    ],
)
def test_each_step_is_reported_once_with_the_same_id_by_all_members(
    steps: str, expected: str
) -> None:
    snapshots = [at_step(step) for step in steps.split()]  # type: ignore[arg-type]
    keys = [
        f"/regnal/demo#upgrade.{name}/{BEGAN}"
        for name in ("started", *expected.split())
    ]
    for member in ("pg1", "pg2"):
        assert [one.key for one in after_request(*snapshots, by=member)] == keys


def test_a_second_attempt_is_reported_after_the_error_of_the_first() -> None:
    events = after_request(
        at_step("failed", error="no space"), at_step("switching", began="2026-11-24")
    )
    assert names(events) == ["upgrade.started", "upgrade.abandoned", "upgrade.started"]
    assert events[1].data["error"] == "no space"
    assert events[0].id != events[2].id


def test_a_daemon_that_starts_later_reports_only_later_steps() -> None:
    assert names(translate_all(at_step("upgraded"), at_step("finished"))) == [
        "upgrade.finished"
    ]


def test_only_missing_heartbeats_raise_a_suspicion_during_the_pause() -> None:
    paused = after_request(STREAM_ENDED, at_step("failed"), STREAM_ENDED)
    assert "leader.suspected" not in names(paused)
    silent = LeaderFellSilent.model_construct(leader="pg1", last_beat_at=100.0)
    assert "leader.suspected" in names(after_request(STREAM_ENDED, silent))
    assert "leader.suspected" in names(after_request(at_step("failed"), STREAM_ENDED))


@pytest.mark.parametrize("severity", ["notice", "outage"])
def test_the_promotion_after_an_undo_is_not_reported_as_lossless(
    severity: IncidentSeverity,
) -> None:
    change = "planned" if severity == "notice" else "manual"
    events = translate_all(
        at_step("upgraded"),
        at_step("undoing", NO_LEADER),
        opened(severity),
        at_step("undoing", PG2),
        NOTED.model_copy(update={"change": change}),
        at_step("undone", PG2),
        PROMOTED,
    )
    if severity == "notice":
        assert names(events) == [
            "upgrade.undo_requested",
            "incident.opened",
            "upgrade.undone",
            "postgres.promoted",
        ]
    else:
        assert names(events)[-1] == "failover.completed"
        assert events[-1].data["unreceived_wal_bytes"] is None


def test_it_is_no_failure_that_a_standby_must_be_cloned() -> None:
    reason = because("UPGRADE_NEEDS_CLONE", why="the WAL is gone")
    assert (
        translate_all(OperationFailed(command="install_upgrade", reason=reason)) == []
    )
