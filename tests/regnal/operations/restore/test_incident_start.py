"""`restore --before` recovers to a time that precedes the failure, or to none."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from click.testing import Result

from regnal.bridges.backups.recovery_target import TimeTarget
from regnal.cli.ctl.restore import command
from regnal.cli.ctl.restore.target import target_before_incident
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.regnal.cli.ctl.test_incidents import (
    DIAGNOSIS,
    incident_record,
    serve_incidents_on_all,
)
from tests.servers.fake_member import fake_members

FAILED = datetime(2020, 11, 28, 7, 31, tzinfo=UTC)
DETECTED = FAILED + timedelta(seconds=25)
TTL = 40


def diagnosis(accuracy: str, start: datetime = FAILED) -> dict[str, Any]:
    return {**DIAGNOSIS, "outage_began": start.isoformat(), "outage_accuracy": accuracy}


def restore_before(
    directory: Path, responding: str, fields: dict[str, Any]
) -> tuple[Result, list[object]]:
    """Run the command until it has chosen a target for an incident of n1."""
    targets: list[object] = []

    def stop_at_target(*arguments: Any) -> None:
        targets.append(target_before_incident(*arguments)[0])
        raise SystemExit(0)

    with (
        fake_members(*responding.split()) as members,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(command, "target_before_incident", stop_at_target)
        serve_incidents_on_all(
            members, incident_record(began=DETECTED.isoformat(), **fields)
        )
        ctl = Ctl(directory, dcs_with(members, leader="n2", config={"ttl": TTL}))
        return ctl("restore", "--before", "reign-10", "--force"), targets


@pytest.mark.parametrize("accuracy", ["measured", "at_most"])
def test_target_precedes_the_outage(tmp_path: Path, accuracy: str) -> None:
    result, targets = restore_before(tmp_path, "n1 n2", diagnosis(accuracy))
    assert targets == [TimeTarget(FAILED - timedelta(seconds=1))]
    assert "Warning" not in result.output


@pytest.mark.parametrize(
    ("responding", "fields"),
    [
        ("n2", diagnosis("measured", DETECTED)),
        ("n1 n2", diagnosis("approximate", DETECTED)),
        ("n1 n2", {"what": "store_outage"}),
    ],
)
def test_target_allows_for_late_detection(
    tmp_path: Path, responding: str, fields: dict[str, Any]
) -> None:
    result, targets = restore_before(tmp_path, responding, fields)
    assert targets == [TimeTarget(DETECTED - timedelta(seconds=TTL + 1))]
    assert "the exact start of reign-10 is not known" in result.output


@pytest.mark.parametrize("fields", [{}, DIAGNOSIS, diagnosis("at_least")])
def test_unknown_start_is_rejected(tmp_path: Path, fields: dict[str, Any]) -> None:
    result, targets = restore_before(tmp_path, "n1 n2", fields)
    assert (result.exit_code, targets) == (1, [])
    assert "Cannot determine when reign-10 began" in result.output
