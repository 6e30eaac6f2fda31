"""The permission for a takeover, an expired lease, and the label of a replaced leader."""

import pytest

from regnal.bridges.dcs.interface import DCSUnavailable, SyncDraft
from tests.bridges.dcs.background_watch import BackgroundWatch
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


@pytest.fixture
def replaced(api):
    """pg-1 has taken over from pg-0, whose view of the pods is from before."""
    members = {}
    for name, role in (("pg-0", "primary"), ("pg-1", "replica"), ("pg-2", "replica")):
        api.add_pod(name, POD_LABELS)
        members[name] = dcs = open_dcs_for(name, tmp_role_label="tmp")
        dcs.acquire_leader(name, TTL, deadline_in())
        dcs.touch_member(name, RUNNING % role, TTL, deadline_in())
    api.add_pod("pooler", POD_LABELS | {"role": "primary"})
    lost, successor = members["pg-0"], members["pg-1"]
    lost._reader.pods = lost._reader.read_pods(deadline_in())
    written = lost.write_sync(SyncDraft("pg-0", ("pg-1",), 0, 2.0), None, deadline_in())
    assert successor.take_over_leader(
        "pg-1", "pg-0", written.revision, TTL, deadline_in()
    ).granted
    with BackgroundWatch(successor) as watch:
        watch.until(lambda view: view.leader_name == "pg-1")
        yield lost, successor


def roles(api):
    pods = ("pg-0", "pg-1", "pg-2", "pooler")
    return [metadata_of(api, "pods", name)["labels"].get("role") for name in pods]


def test_only_the_holder_of_the_lease_has_the_leaders_label(api, replaced):
    """TAKE-27: a pod that is no member keeps its labels."""
    lost, successor = replaced
    successor.touch_member("pg-1", RUNNING % "primary", TTL, deadline_in())
    assert roles(api) == [None, "primary", "replica", "primary"]
    assert metadata_of(api, "pods", "pg-0")["labels"] == POD_LABELS

    for lsn in (1, 2):
        status = f'{{"role":"primary","state":"running","xlog_location":{lsn}}}'
        lost.touch_member("pg-0", status, TTL, deadline_in())
        assert roles(api) == [None, "primary", "replica", "primary"]
        lost._reader.pods = {}


def test_a_pod_that_cannot_be_changed_does_not_hold_up_the_successor(
    api, replaced, monkeypatch, caplog
):
    _, successor = replaced
    patch = successor._client.patch

    def reject_other_pods(kind, name, *arguments):
        if name == "pg-0":
            raise DCSUnavailable("an admission webhook denied the request")
        return patch(kind, name, *arguments)

    with monkeypatch.context() as patched:
        patched.setattr(successor._client, "patch", reject_other_pods)
        for _ in range(2):
            successor.touch_member("pg-1", RUNNING % "primary", TTL, deadline_in())
    assert roles(api)[:2] == ["primary", "primary"]
    assert caplog.text.count("Could not remove the leader's label") == 1

    successor.touch_member("pg-1", RUNNING % "primary", TTL, deadline_in())
    assert roles(api)[:2] == [None, "primary"]
