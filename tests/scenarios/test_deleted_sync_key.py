"""A `sync` key that is deleted while there is no leader, on each DCS that outlives the members."""

from contextlib import closing

import pytest
import yaml

from regnal.bridges.dcs.clock import boottime
from regnal.runtime.open_dcs import open_dcs
from tests.scenarios.conftest import ALL_DCS
from tests.scenarios.journals import assert_one_primary_at_a_time
from tests.servers.members import (
    TIMEOUT,
    TTL,
    DCSControl,
    running_cluster,
    synchronous_standbys,
)

pytestmark = [pytest.mark.server, pytest.mark.slow]


@pytest.fixture(
    scope="module", params=[one for one in ALL_DCS if one.values != ("raft",)]
)
def dcs_name(request: pytest.FixtureRequest) -> str:
    name: str = request.param
    return name


def test_only_a_member_of_the_deleted_key_is_promoted(
    dcs: DCSControl, dcs_name: str
) -> None:
    with running_cluster(dcs, synchronous=True) as cluster:
        leader, replicas = cluster.leader(), cluster.replicas()
        cluster.wait("a standby in sync", lambda: bool(synchronous_standbys(cluster)))
        (listed,) = synchronous_standbys(cluster)
        standby, lagging = sorted(replicas, key=lambda member: member.name != listed)
        cluster.cluster.stop_daemon(lagging)
        cluster.wait_for_commits()
        cluster.cluster.kill(leader)
        cluster.cluster.kill(standby)

        document = yaml.safe_load(lagging.configuration.read_text())
        where = {"namespace": "service", "scope": document["scope"], "member": None}
        with closing(open_dcs(dcs_name, document[dcs_name], **where, ttl=TTL)) as keys:
            assert keys.read(boottime() + TIMEOUT).sync.standbys == (listed,)
            assert keys.delete_sync(None, boottime() + TIMEOUT).written

        cluster.cluster.start(lagging)
        cluster.wait(
            "its decision",
            lambda: (
                "the sync key is missing" in cluster.cluster.ctl("list").stdout
                or cluster.accepts_writes(lagging)
            ),
        )
        assert not cluster.accepts_writes(lagging)

        cluster.cluster.start(standby)
        assert cluster.leader() is standby
        assert cluster.writer.missing_rows() == []
        assert_one_primary_at_a_time(cluster.members)
