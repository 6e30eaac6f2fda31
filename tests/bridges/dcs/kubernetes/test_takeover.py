"""The permission for a takeover, an expired lease, and the label of a replaced leader."""

import pytest

from regnal.bridges.dcs.interface import SyncDraft
from tests.bridges.dcs.kubernetes.members import (
    LABELS,
    RUNNING,
    TTL,
    deadline_in,
    metadata_of,
    open_dcs_for,
)
from tests.bridges.dcs.offset_clock import OffsetClock

pytestmark = pytest.mark.server

POD_LABELS = {**LABELS, "cluster-name": "demo"}


@pytest.mark.parametrize(
    "change", [{"leader": "pg-1"}, {"sync_standby": "pg-2"}, {"replaces": "a revision"}]
)
def test_a_write_of_patroni_or_an_earlier_release_voids_the_permission(api, change):
    """TAKE-26: they keep the annotations that they do not know."""
    dcs = open_dcs_for()
    dcs.write_sync(SyncDraft("pg-0", ("pg-1",), 0, 2.0), None, deadline_in())
    assert dcs.read(deadline_in()).sync.takeover_after == 2.0
    metadata_of(api, "configmaps", "demo-sync")["annotations"].update(change)
    assert dcs.read(deadline_in()).sync.takeover_after is None


def test_an_expired_lease_is_distinguished_from_a_deleted_one(api):
    clock = OffsetClock()
    assert open_dcs_for().acquire_leader("pg-0", TTL, deadline_in()).granted
    standby = open_dcs_for("pg-1", clock)
    assert not standby.read(deadline_in()).has_expired_lease
    clock.offset += TTL
    view = standby.read(clock() + TTL)
    assert (view.leader, view.has_expired_lease) == (None, True)
    del api.objects["configmaps", "demo-leader"]
    view = standby.read(clock() + TTL)
    assert (view.leader, view.has_expired_lease) == (None, False)


def test_only_the_holder_of_the_lease_has_the_leaders_label(api):
    """TAKE-27"""
    members = {}
    for name, role in (("pg-0", "primary"), ("pg-1", "replica"), ("pg-2", "replica")):
        api.add_pod(name, POD_LABELS)
        members[name] = dcs = open_dcs_for(name, tmp_role_label="tmp")
        dcs.acquire_leader(name, TTL, deadline_in())
        dcs.touch_member(name, RUNNING % role, TTL, deadline_in())
    lost, successor = members["pg-0"], members["pg-1"]
    written = lost.write_sync(SyncDraft("pg-0", ("pg-1",), 0, 2.0), None, deadline_in())
    assert successor.take_over_leader(
        "pg-1", "pg-0", written.revision, TTL, deadline_in()
    ).granted

    successor.touch_member("pg-1", RUNNING % "primary", TTL, deadline_in())
    lost.touch_member("pg-0", RUNNING % "primary", TTL, deadline_in())

    assert [metadata_of(api, "pods", name)["labels"] for name in members] == [
        POD_LABELS,
        POD_LABELS | {"role": "primary", "tmp": "primary"},
        POD_LABELS | {"role": "replica", "tmp": "replica"},
    ]
