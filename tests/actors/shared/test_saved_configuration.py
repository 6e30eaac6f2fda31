"""A saved configuration does not bring back the record of an earlier restore or upgrade."""

import pytest

from regnal.actors.shared.saved_configuration import (
    with_current_records,
    without_outdated_records,
)

FAILED = {
    "step": "failed",
    "began": "2026-12-01T00:00:00+00:00",
    "by": "dba",
    "leader": "pg1",
    "old_version": 15,
    "new_version": 18,
    "old_system": "1",
}
FINISHED = FAILED | {"step": "finished", "began": "2026-12-02T00:00:00+00:00"}
ACCEPTED = {"step": "accepted", "host": "pg1", "timeline": 5}


@pytest.mark.parametrize(
    ("current", "saved"),
    [
        ({"upgrade": FINISHED}, {"upgrade": FAILED}),
        (
            {"upgrade": FINISHED | {"serial": 3}},
            {"upgrade": FINISHED | {"step": "upgraded"}},
        ),
        ({"restore": ACCEPTED}, {"restore": ACCEPTED | {"timeline": 2}}),
        ({"restore": ACCEPTED}, {"restore": ACCEPTED | {"step": "restoring"}}),
        ({}, {"restore": ACCEPTED | {"step": "restoring"}}),
        ({}, {"restore": ACCEPTED}),
    ],
)
def test_outdated_record_is_ignored(current, saved):
    saved = saved | {"ttl": 40}
    assert without_outdated_records(current, saved) == {"ttl": 40}
    assert with_current_records(current, saved) == current | {"ttl": 40}


def test_records_can_be_removed():
    nulls = {"upgrade": None, "restore": None}
    assert (
        without_outdated_records({"upgrade": FINISHED, "restore": ACCEPTED}, nulls)
        == nulls
    )
