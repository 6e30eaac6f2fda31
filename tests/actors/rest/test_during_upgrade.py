"""Requests that would interfere with an upgrade before its commit (UPG-06)."""

import json

import pytest

from regnal.actors.shared.upgrade import UPGRADE_IN_PROGRESS
from regnal.messages.requests import ReinitializeRequested, SwitchoverRequested
from tests.actors.builders import cluster_observed
from tests.actors.rest.requests import REQUEST_FIELDS, replica, responses

RECORD = {
    "step": "switching",
    "began": "2026-12-29T08:00:00+00:00",
    "by": "dba",
    "leader": "pg1",
    "old_version": 15,
    "new_version": 18,
    "old_system": "1",
}


@pytest.mark.parametrize(
    "request_message",
    [
        ReinitializeRequested(force=True, from_leader=False, **REQUEST_FIELDS),
        SwitchoverRequested(
            action="failover",
            leader=None,
            candidate="pg2",
            scheduled_at=None,
            **REQUEST_FIELDS,
        ),
    ],
)
@pytest.mark.parametrize(("leader", "is_rejected"), [("pg1", True), ("pg3", False)])
def test_request_is_rejected_only_while_the_upgrading_member_leads(
    request_message, leader, is_rejected
) -> None:
    config = json.dumps({"upgrade": RECORD})
    seen = cluster_observed("pg1", "pg2", "pg3", leader=leader, config=config)
    texts = [text for _, text in responses(replica(request_message, seen=seen))]
    assert texts == [UPGRADE_IN_PROGRESS] * is_rejected
