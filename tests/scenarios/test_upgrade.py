"""`regnalctl upgrade` on real servers (UPG-01 to UPG-09)."""

import pytest

from tests.pages import ROOT, blocks, commands
from tests.scenarios.test_poolers import registered
from tests.scenarios.upgrades import data_version, upgrade_site
from tests.servers.etcd import needs_etcd
from tests.servers.hosts import needs_hosts
from tests.servers.members import journal_messages, last_record, synchronous_standbys
from tests.servers.pgbouncer import Clients, needs_pgbouncer, pooler
from tests.servers.postgres import needs_versions
from tests.servers.variations import LAB_ONLY, Variation, is_available, wal_location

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
                *([] if old == 15 else [pytest.mark.slow]),
            ],
        )
        for old, new, quorum in ((15, 18, True), (13, 17, False), (17, 18, True))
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
        assert journal_messages(held, "checkpoint_done", starts[held])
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


@pytest.mark.slow
@needs_hosts
@needs_versions(15, 18)
def test_upgrade_on_realistic_hosts(tmp_path):
    """UPG-05, with mount points, tablespaces, a WAL volume and Debian's layout."""
    # The rehearsal needs two connections, and the writing client needs the member names.
    omitted = {*LAB_ONLY, Variation.FULL_CONNECTIONS, Variation.VANISHING_NAMES}
    variations = [one for one in Variation if one not in omitted and is_available(one)]
    with upgrade_site(tmp_path, 15, 18, variations=variations) as site:
        scenario = site.scenario
        starts = {member: last_record(member) for member in scenario.members}
        site.upgrade("--no-hold-back")
        site.assert_intact(18)
        site.assert_amcheck_is_clean()
        for member in scenario.members:
            assert not site.was_cloned(member, starts[member])
            wal = wal_location(scenario.cluster.hosts[member])
            assert (member.data / "pg_wal").readlink() == wal
            assert scenario.sql(member, "SHOW work_mem") == [("5MB",)]
            assert scenario.sql(member, "SELECT count(*) FROM in_early, in_late") == [
                (10000,)
            ]
        scenario.wait_until_healthy()
        scenario.ctl("switchover", "--force")
        scenario.wait_until_healthy()
        site.assert_intact(18)


@pytest.mark.slow
@needs_versions(15, 18)
def test_standby_that_missed_the_upgrade_is_cloned(tmp_path):
    """UPG-06."""
    with upgrade_site(tmp_path, 15, 18, dcs_name="raft") as site:
        scenario = site.scenario
        absent = scenario.replicas()[-1]
        scenario.cluster.stop_daemon(absent)
        start = last_record(absent)
        scenario.wait("its key to expire", lambda: not scenario.has_member_key(absent))
        assert "cannot be undone" in site.upgrade()
        scenario.cluster.start(absent)
        scenario.wait_until_healthy()
        site.assert_intact(18)
        assert site.was_cloned(absent, start)


@pytest.mark.slow
@needs_versions(15, 18)
def test_commands_of_the_manual(tmp_path):
    """The page offers `--undo` and `--finish` as alternatives, so it is followed twice."""
    check, upgrade, undo, finish = (
        (*arguments, "--force")
        for block in blocks(ROOT / "docs" / "upgrade.md", "bash")
        for _program, *arguments in commands(block.text)
    )
    with upgrade_site(tmp_path, 15, 18) as site:
        scenario = site.scenario
        scenario.ctl(*check)
        site.assert_intact(15)

        site.rows_before = set(scenario.writer.acknowledged)
        scenario.ctl(*upgrade)
        scenario.ctl(*undo)
        site.forget_lost_rows()
        site.assert_intact(15)

        scenario.wait_until_healthy()
        scenario.ctl(*upgrade)
        scenario.ctl(*finish)
        site.assert_intact(18)
