"""Upgrades that are rejected, fail or are undone, on real servers."""

import signal
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import yaml

from regnal.bridges.postgres.upgrade.workspace import Workspace
from tests.scenarios.upgrades import upgrade_site
from tests.servers.archives import PgBackRestArchive, archive, needs_pgbackrest
from tests.servers.etcd import needs_etcd
from tests.servers.members import postmaster_pid
from tests.servers.postgres import needs_versions

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd, needs_versions(15, 18)]

TIMELINE = "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"

WAITING_COMMITS = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
ALONE = "commits are acknowledged without a standby"

FAIL_AFTER_LINKING = """
"$real" "$@" || exit
case "$*" in */stage/*) echo "the disk is full"; exit 1;; esac
"""

BLOCK_THE_SWAP = """
"$real" "$@" || exit
case "$*" in */stage/*) mkdir -m 500 {obstacle}; mkdir {staged}; touch {staged}/file;; esac
"""

HANG_AFTER_THE_STOP = """
case "$PWD $*" in */stage*--globals-only*) touch hung; exec sleep 1000;; esac
exec "$real" "$@"
"""


def test_problems_are_found_before_anything_stops(tmp_path):
    """UPG-01."""
    with upgrade_site(tmp_path, 15, 18) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        pids = [postmaster_pid(member) for member in scenario.members]

        def rejection(version="18"):
            result = scenario.cluster.ctl("upgrade", "--to", version, "--force")
            assert result.returncode == 1
            return result.stderr

        assert f"not installed in {site.programs.bin_dir(19)}" in rejection("19")
        assert "give a higher version" in rejection("15")
        link = leader.data / "base" / "pgsql_tmp.link"
        link.symlink_to(leader.directory)
        assert f"{link} is a link" in rejection()
        link.unlink()
        scenario.sql(leader, "CREATE EXTENSION adminpack")
        assert "extension adminpack is not installed for PostgreSQL 18" in rejection()
        scenario.sql(
            leader, "DROP EXTENSION adminpack; CREATE TABLE acl (item aclitem)"
        )
        assert "public.acl.item" in rejection()
        scenario.sql(leader, "DROP TABLE acl")
        scenario.ctl("edit-config", "--force", "-p", "huge_pages=on")
        scenario.wait(
            "the pending restart", lambda: scenario.has_pending_restart(leader)
        )
        scenario.wait("the member key", lambda: "huge_pages" in scenario.ctl("list"))
        assert "has a pending restart" in rejection()
        scenario.ctl("edit-config", "--force", "-p", "huge_pages=try")
        scenario.wait(
            "the member keys", lambda: "huge_pages" not in scenario.ctl("list")
        )
        for member in scenario.members:
            scenario.sql(member, "ALTER SYSTEM SET vacuum_defer_cleanup_age = 1")
            scenario.sql(member, "SELECT pg_reload_conf()")
        assert site.upgrade("--dry-run").count("rejects vacuum_defer_cleanup_age") == 1

        assert site.record() == {}
        assert [postmaster_pid(member) for member in scenario.members] == pids
        assert not any(Workspace(one.data).root.exists() for one in scenario.members)
        site.upgrade("--no-hold-back")
        site.assert_intact(18)
        assert site.record()["step"] == "finished"


def test_failed_pg_upgrade_returns_to_the_old_version(tmp_path):
    """UPG-03. The failure comes after pg_upgrade has disabled the old data."""
    with upgrade_site(tmp_path, 15, 18) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        with site.programs.replaced(18, "pg_upgrade", FAIL_AFTER_LINKING):
            result = scenario.cluster.ctl("upgrade", "--to", "18", "--force")
        assert result.returncode == 1
        assert "the disk is full" in result.stdout
        assert "stays on PostgreSQL 15" in result.stderr
        scenario.wait_until_healthy()
        site.assert_intact(15)
        assert scenario.leader() is leader
        assert not Workspace(leader.data).root.exists()


def test_canceled_upgrade_keeps_unlogged_rows(tmp_path):
    """UPG-03. The server that pg_upgrade has started on the old data is still running."""
    with upgrade_site(tmp_path, 15, 18) as site, ThreadPoolExecutor() as threads:
        scenario, leader = site.scenario, site.scenario.leader()
        scenario.sql(leader, "CREATE UNLOGGED TABLE scratch AS SELECT 42 AS answer")
        scenario.ctl("edit-config", "--force", "-s", "primary_start_timeout=0")
        with site.programs.replaced(18, "pg_dumpall", HANG_AFTER_THE_STOP):
            upgrade = threads.submit(
                scenario.cluster.ctl, "upgrade", "--to=18", "--force"
            )
            scenario.wait("the dump", (Workspace(leader.data).stage / "hung").exists)
            assert "loses no data" in scenario.ctl("upgrade", "--undo")
            assert upgrade.result().returncode == 1
        scenario.wait_until_healthy()
        assert scenario.sql(leader, "SELECT answer FROM scratch") == [(42,)]


@pytest.fixture
def repository():
    with archive("pgbackrest") as created:
        yield created


def archive_with_pgbackrest(repository, member, document):
    repository.amend(member, document)
    restore = f'{PgBackRestArchive.program(member)} archive-get %f "%p"'
    document["postgresql"]["recovery_conf"] = {"restore_command": restore}


def archive_by_copying(repository, member, document):
    folder = repository.folder
    copy = f"test ! -f {folder}/%f && cp %p {folder}/%f || cmp %p {folder}/%f"
    document["postgresql"]["parameters"] |= {
        "archive_mode": "on",
        "archive_command": copy,
    }
    document["postgresql"]["recovery_conf"] = {"restore_command": f"cp {folder}/%f %p"}


@needs_pgbackrest
@pytest.mark.parametrize(
    ("old", "new", "quorum", "configure"),
    [
        # Debian 12's pgBackRest does not support later versions.
        pytest.param(
            13,
            15,
            True,
            archive_with_pgbackrest,
            id="pgbackrest",
            marks=needs_versions(13),
        ),
        pytest.param(15, 18, True, archive_by_copying, id="copy"),
        pytest.param(15, 18, False, lambda *_: None, id="no-archive"),
    ],
)
def test_undo_and_second_upgrade(tmp_path, repository, old, new, quorum, configure):
    """UPG-06, UPG-07, UPG-09, UPG-10. The archive has history files of the old version."""
    modify = partial(configure, repository)
    with upgrade_site(tmp_path, old, new, quorum=quorum, modify=modify) as site:
        scenario = site.scenario
        if configure is archive_with_pgbackrest:
            repository.initialize(scenario.leader())
        scenario.ctl("switchover", "--force")
        scenario.wait_until_healthy()
        output = site.upgrade()
        assert ("Backup: ran" in output) == (configure is archive_with_pgbackrest)
        held = site.held()
        refused = scenario.cluster.ctl("roll", "restart", "--force")
        assert f"upgrade to PostgreSQL {new} is not finished" in refused.stderr
        scenario.sql(
            scenario.leader(), "CREATE TABLE after_upgrade AS SELECT pg_switch_wal()"
        )

        undone_timeline = scenario.sql(scenario.leader(), TIMELINE)

        installed = site.programs.bin_dir(old)
        removed = installed.rename(installed.with_name("removed"))
        refused = scenario.cluster.ctl("upgrade", "--undo", "--force")
        assert f"{held.name}: PostgreSQL {old} " in refused.stderr
        assert "Nothing was changed" in refused.stderr
        removed.rename(installed)
        scenario.wait(
            "the held member to read its data with the old programs again",
            lambda: (
                not scenario.cluster.ctl("upgrade", "--undo", "--dry-run").returncode
            ),
        )

        plan = scenario.ctl("upgrade", "--undo", "--dry-run")
        assert "will be lost" in plan
        assert "Warning" not in plan
        assert site.record()["step"] == "upgraded"
        assert "Earlier result" not in scenario.ctl("upgrade", "--undo", "--force")
        assert "Earlier result: Backup" in scenario.ctl("upgrade", "--undo", "--force")
        assert scenario.leader() is held
        assert scenario.sql(held, TIMELINE) > undone_timeline
        assert scenario.sql(held, "SELECT to_regclass('after_upgrade')") == [(None,)]
        site.forget_lost_rows()
        site.assert_intact(old)

        scenario.wait_until_healthy()
        site.upgrade("--no-hold-back")
        site.assert_intact(new)
        scenario.wait_until_healthy()
        scenario.ctl("switchover", "--force")
        scenario.wait_until_healthy()
        site.assert_intact(new)
        assert scenario.sql(
            scenario.leader(), "SELECT last_failed_wal FROM pg_stat_archiver"
        ) == [(None,)]


DELAY_THE_START = """
case "$*" in *{data}" "*|*{data}) while [ -f {gate} ]; do sleep 0.1; done;; esac
exec "$real" "$@"
"""


@pytest.mark.parametrize("returns", [True, False], ids=["returns", "stays away"])
def test_first_commits_wait_for_an_upgraded_standby(tmp_path, returns):
    """UPG-11. The new version starts late on the only standby that is upgraded."""
    with upgrade_site(tmp_path, 15, 18) as site, ThreadPoolExecutor() as pool:
        scenario, leader = site.scenario, site.scenario.leader()
        late, held = scenario.replicas()
        gate = site.programs.root / "gate"
        script = DELAY_THE_START.format(data=late.data, gate=gate)
        with site.programs.replaced(18, "postgres", script):
            gate.touch()
            try:
                command = pool.submit(site.upgrade, "--hold-back", held.name)
                scenario.wait(
                    "the wait",
                    lambda: "commits are blocked" in scenario.ctl("list"),
                    120,
                )
                scenario.wait(
                    "a waiting commit", lambda: scenario.sql(leader, WAITING_COMMITS)
                )
                if not returns:
                    scenario.wait(
                        "the deadline", lambda: ALONE in scenario.ctl("list"), 120
                    )
                    scenario.wait_for_commits()
            finally:
                gate.unlink()
            output = command.result()
        assert "s without one" in output
        assert "commits are blocked until an upgraded standby" in output
        assert (ALONE in output) != returns
        site.assert_intact(18, leader, late)


def test_undo_sets_a_changed_replication_password_again(tmp_path):
    """UPG-07. The other members could not be cloned otherwise."""
    with upgrade_site(tmp_path, 15, 18, quorum=False) as site:
        scenario = site.scenario
        site.upgrade()
        for member in scenario.members:
            document = yaml.safe_load(member.configuration.read_text())
            account = document["postgresql"]["authentication"]["replication"]
            account["password"] = "rotated"
            scenario.cluster.configure(member, document)
            scenario.cluster.signal_daemon(member, signal.SIGHUP)
        role = account["username"]
        scenario.sql(scenario.leader(), f"ALTER ROLE {role} PASSWORD 'rotated'")
        output = scenario.ctl("upgrade", "--undo", "--force")
        assert f"set the configured password of {role} again" in output
        site.forget_lost_rows()
        site.assert_intact(15)


def test_undo_that_cannot_start_leaves_the_new_version_running(tmp_path):
    """UPG-07."""
    with upgrade_site(tmp_path, 15, 18) as site:
        scenario = site.scenario
        site.upgrade()
        held = site.held()

        def preload(value):
            option = f"postgresql.parameters.shared_preload_libraries={value}"
            scenario.ctl("edit-config", "--force", "-s", option)

        def undo(*arguments):
            return scenario.cluster.ctl("upgrade", "--undo", "--force", *arguments)

        preload("pg_overexplain")
        scenario.wait(
            "the rejection", lambda: "pg_overexplain" in undo("--dry-run").stderr
        )
        preload("null")
        scenario.wait("the plan", lambda: undo("--dry-run").returncode == 0)

        with (held.data / "postgresql.auto.conf").open("a") as file:
            file.write("hba_file = '/nonexistent'\nssl = on\n")
        result = undo()
        assert "Canceling the undo" in result.stdout
        assert result.returncode == 1
        site.assert_intact(18, *(one for one in scenario.members if one is not held))


def test_swap_continues_once_its_error_is_corrected(tmp_path):
    """UPG-04. The swap fails after it has moved pg_control out of the data directory."""
    with upgrade_site(tmp_path, 15, 18) as site, ThreadPoolExecutor() as pool:
        scenario, leader = site.scenario, site.scenario.leader()
        obstacle = leader.data / "pg_wal" / "extra"
        staged = Workspace(leader.data).new / "pg_wal" / "extra"
        script = BLOCK_THE_SWAP.format(obstacle=obstacle, staged=staged)
        with site.programs.replaced(18, "pg_upgrade", script):
            upgraded = pool.submit(site.upgrade)
            scenario.wait(
                "the error", lambda: "Permission denied" in leader.log.read_text()
            )
        assert not (leader.data / "global").exists()
        obstacle.chmod(0o700)
        upgraded.result()
        site.assert_intact(
            18, *(one for one in scenario.members if one is not site.held())
        )
        assert "reinitialize this member" not in leader.log.read_text()


def test_undo_is_repeated_after_a_failed_promotion(tmp_path):
    """UPG-07. The first attempt fails after the undo has been committed."""
    with upgrade_site(tmp_path, 15, 18) as site:
        site.upgrade()
        held = site.held()
        marker = held.data / "failed-once"
        document = yaml.safe_load(held.configuration.read_text())
        document["postgresql"]["pre_promote"] = (
            f"sh -c 'test -e {marker} || ! touch {marker}'"
        )
        site.scenario.cluster.configure(held, document)
        site.scenario.cluster.signal_daemon(held, signal.SIGHUP)
        site.scenario.ctl("upgrade", "--undo", "--force")
        assert marker.exists()
        site.forget_lost_rows()
        site.assert_intact(15)


def test_lost_logical_slot_is_reported_until_the_administrator_creates_it(tmp_path):
    """UPG-12. A task that fails once does not fail the command (UPG-09)."""

    def configure(member, document):
        document["bootstrap"]["dcs"]["postgresql"]["parameters"]["wal_level"] = (
            "logical"
        )
        feed = {"type": "logical", "database": "postgres", "plugin": "pgoutput"}
        document["bootstrap"]["dcs"]["slots"] = {"feed": feed}

    with upgrade_site(tmp_path, 15, 18, quorum=False, modify=configure) as site:
        scenario = site.scenario
        scenario.wait(
            "the copies of the slot, for which the standbys restart",
            lambda: (
                all(
                    (one.data / "pg_replslot/feed").exists() for one in scenario.members
                )
                and "would not survive" not in scenario.ctl("list")
            ),
        )
        scenario.wait_until_healthy()
        failed = scenario.leader().directory / "failed"
        script = (
            f'[ "$3" = --analyze-only ] && mkdir {failed} && exit 1; exec $real "$@"'
        )
        with site.programs.replaced(18, "vacuumdb", script):
            assert "lost logical slots: feed" in site.upgrade("--no-hold-back")
        assert failed.exists()
        assert "lost logical slots: feed" in scenario.ctl("upgrade", "--finish")
        scenario.sql(
            scenario.leader(),
            "SELECT pg_create_logical_replication_slot('feed', 'pgoutput')",
        )
        scenario.wait(
            "the end of the report", lambda: "lost logical" not in scenario.ctl("list")
        )
