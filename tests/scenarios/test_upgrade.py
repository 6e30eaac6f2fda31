"""`regnalctl upgrade` on real servers (UPG-01 to UPG-09)."""

import pytest

from tests.scenarios.test_poolers import registered
from tests.scenarios.upgrades import data_version, upgrade_site
from tests.servers.etcd import needs_etcd
from tests.servers.members import last_record, synchronous_standbys
from tests.servers.pgbouncer import Clients, needs_pgbouncer, pooler
from tests.servers.postgres import needs_versions

pytestmark = [pytest.mark.server, needs_etcd]


@needs_pgbouncer
@pytest.mark.parametrize(
    ("old", "new", "quorum"),
    [
        pytest.param(
            old,
            new,
            quorum,
            id=f"{old}-{new}-{'quorum' if quorum else 'asynchronous'}",
            marks=[
                needs_versions(old, new),
                *([] if (old, quorum) == (15, True) else [pytest.mark.slow]),
            ],
        )
        for old, new in ((15, 18), (13, 17), (17, 18))
        for quorum in (True, False)
    ],
)
def test_upgrade_loses_no_row_and_no_client(tmp_path, old, new, quorum):
    """UPG-01, UPG-05, UPG-09."""
    with upgrade_site(tmp_path, old, new, quorum=quorum) as site:
        scenario = site.scenario
        starts = {member: last_record(member) for member in scenario.members}
        folder = scenario.members[0].directory.parent / "pooler"
        with (
            pooler(folder, scenario) as bouncer,
            Clients(bouncer.dsn("app")) as clients,
        ):
            scenario.wait(
                "the pooler's registration", lambda: registered(scenario) != []
            )
            output = site.upgrade()
            clients.wait_for_progress(scenario)
        assert clients.errors == []
        assert "Statistics: analyzed all databases" in output
        held = site.held()
        assert data_version(held) == old
        assert f"{held.name}: it is held back on PostgreSQL {old}" in scenario.ctl(
            "list"
        )
        site.assert_intact(new, *(one for one in scenario.members if one is not held))

        scenario.ctl("upgrade", "--finish", "--force")
        scenario.wait_until_healthy()
        site.assert_intact(new)
        site.assert_amcheck_is_clean()
        assert not any(site.was_cloned(one, starts[one]) for one in scenario.members)

        assert not any(map(scenario.has_pending_restart, scenario.members))

        former = scenario.leader()
        if quorum:
            scenario.wait(
                "two voters", lambda: len(synchronous_standbys(scenario)) == 2
            )
            scenario.cluster.kill(former)
        else:
            scenario.cluster.stop_daemon(former)
        successor = scenario.wait_for_another_leader(former)
        site.assert_intact(new, successor)
        assert scenario.sql(successor, "SELECT count(*) FROM sessions") == [(0,)]
