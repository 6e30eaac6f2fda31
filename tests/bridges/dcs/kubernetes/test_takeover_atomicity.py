"""TAKE-04, TAKE-26: in every order of requests, a takeover on Kubernetes acts like one transaction.

The model checker and the simulator assume that of every DCS.
"""

import json

import pytest

from regnal.bridges.dcs.interface import SyncDraft
from regnal.bridges.dcs.kubernetes.takeover import CANCELED
from regnal.messages.cluster import LeaderStatus
from tests.bridges.dcs.kubernetes.interleavings import (
    Process,
    execute,
    explore,
    run_alone,
    view_of,
)

pytestmark = pytest.mark.heavy

TTL, DEADLINE = 30.0, 1000.0


def lead(dcs, now):
    dcs.acquire_leader("old", TTL, DEADLINE)
    dcs.write_sync(SyncDraft("old", ("new", "other"), 1, 2.0), None, DEADLINE)


def permitted():
    return view_of(run_alone(Process("old", lead))).sync.revision


def candidate(name):
    revision = permitted()
    return Process(
        name,
        lambda dcs, now: dcs.take_over_leader(name, "old", revision, TTL, DEADLINE),
    )


def withdraw_the_permission_and_renew(dcs, now, revision):
    dcs.write_sync(SyncDraft("old", ("new", "other"), 1), revision, DEADLINE)
    return dcs.renew_leader("old", TTL, DEADLINE)


def acquire_after_expiry(dcs, now):
    leader = json.loads(run_alone(Process("old", lead)))["demo-leader"]
    dcs._reader.lease_observer.observe(leader["metadata"]["annotations"])
    now[0] += TTL
    return dcs.acquire_leader("other", TTL, DEADLINE)


def rival(name):
    revision, status = permitted(), LeaderStatus(optime=1)
    programs = {
        "renewal": lambda dcs, now: dcs.renew_leader("old", TTL, DEADLINE),
        "withdrawal": lambda dcs, now: withdraw_the_permission_and_renew(
            dcs, now, revision
        ),
        "release": lambda dcs, now: dcs.release_leader("old", status, DEADLINE),
        "handover": lambda dcs, now: dcs.hand_over_leader(
            "old", "other", status, TTL, DEADLINE
        ),
        "status": lambda dcs, now: (
            dcs.write_status(status, False, DEADLINE),
            dcs.renew_leader("old", TTL, DEADLINE),
        )[1],
    }
    if name == "expiry":
        return Process("other", acquire_after_expiry)
    return candidate("other") if name == "takeover" else Process("old", programs[name])


ALLOWED = {
    "withdrawal": ("old", "old"),
    "release": (None, "old"),
    "handover": ("other", "old"),
    "expiry": ("other", "old"),
    "takeover": ("other", "other"),
}
"""The leader and the leader in `sync` after the only change that each rival may make."""


def violations(rival_name, execute=execute):
    """Return the orders that no transaction could produce, and the leaders that were seen."""
    start, revision = run_alone(Process("old", lead)), permitted()
    taker, other = candidate("new"), rival(rival_name)
    found, leaders = [], set()
    for step in explore(start, (taker, other), execute):
        before, after = step.before, step.after
        leaders.add(after.leader_name)
        if (before.leader_name, before.sync) != (after.leader_name, after.sync):
            allowed = (
                ("new", "new") if step.process is taker else ALLOWED.get(rival_name)
            )
            is_first = (before.leader_name, before.sync.revision) == ("old", revision)
            if not is_first or (after.leader_name, after.sync.leader) != allowed:
                found.append(step.path)
        result = step.finished and step.finished.result
        if result is not None:
            holder = (
                "other"
                if step.process is other and rival_name == "handover"
                else step.process.name
            )
            if result.granted != (after.leader_name == holder):
                found.append(step.path)
    return found, leaders


@pytest.mark.parametrize("rival_name", ["renewal", "status", *ALLOWED])
def test_a_takeover_changes_both_keys_at_once_and_reports_the_result(rival_name):
    found, leaders = violations(rival_name)
    assert found[:1] == []
    assert {"old", "new"} <= leaders


def test_a_takeover_that_is_not_canceled_in_the_sync_object_would_be_torn():
    def ignore_cancellations(objects, request):
        changed, response = execute(objects, request)
        return objects if CANCELED in request.body else changed, response

    found, _ = violations("release", ignore_cancellations)
    assert found
