"""Backups from before and after a major version upgrade, on real servers."""

import os
import subprocess
import sys
from contextlib import closing

import psycopg2
import pytest

from tests.scenarios.upgrades import data_version, upgrade_site
from tests.servers.etcd import needs_etcd
from tests.servers.postgres import needs_versions

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd, needs_versions(15, 18)]


def ctl_on(member, *arguments):
    main = "from regnal.cli.ctl.commands import main; main()"
    result = subprocess.run(
        [sys.executable, "-c", main, "-c", member.configuration, *arguments],
        capture_output=True,
        text=True,
        check=False,
    )
    return result.returncode, result.stdout + result.stderr


def test_backups_are_restored_with_the_programs_of_their_version(tmp_path):
    """UPG-09. `postgresql.bin_dir` keeps naming the old version."""

    def back_up_by_copying(member, document):
        root, owner = member.directory.parent, member.directory.stat()
        base, wal = root / "base", root / "wal"
        for directory in (base, wal):
            directory.mkdir(exist_ok=True)
            os.chown(directory, owner.st_uid, owner.st_gid)
        document["bootstrap"]["dcs"]["backup"] = {
            "tool": "commands",
            "commands": {
                "list": f"cd {base} && for one in $(ls); do "
                'echo "$one $(date -Is -r $one/backup_manifest)"; done',
                "restore": f"cp -a {base}/%b/. %p",
                "archive_command": f"test ! -f {wal}/%f && cp %p {wal}/%f",
                "restore_command": f"cp {wal}/%f %p",
            },
        }

    with upgrade_site(
        tmp_path, 15, 18, quorum=False, modify=back_up_by_copying
    ) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        root = leader.directory.parent

        def back_up(version):
            subprocess.run(
                [
                    site.programs.bin_dir(version) / "pg_basebackup",
                    f"--dbname={scenario.cluster.connection_string_to(leader)}",
                    f"--pgdata={root}/base/{version}",
                    "--checkpoint=fast",
                    "--no-sync",
                ],
                check=True,
                user=leader.data.stat().st_uid,
                cwd="/",
            )

        back_up(15)
        scenario.sql(leader, "CREATE TABLE dropped AS SELECT 7")
        ((time,),) = scenario.sql(
            leader, "SELECT clock_timestamp()::text FROM pg_sleep(1)"
        )
        scenario.sql(leader, "DROP TABLE dropped")
        site.upgrade("--no-hold-back")

        beside = root / "beside"
        try:
            status, output = ctl_on(
                leader, "restore", "--to", time, "--beside", beside, "--timeline=1"
            )
            assert status == 0, output
            session = psycopg2.connect(host=str(beside), port=5432, user="postgres")
            with closing(session), session.cursor() as cursor:
                cursor.execute("TABLE dropped")
                assert cursor.fetchall() == [(7,)]
        finally:
            ctl_on(leader, "restore", "--remove", beside)
        status, output = ctl_on(
            leader, "restore", "--latest", "--force", "--timeline=1"
        )
        assert "is of PostgreSQL 15, but the cluster has PostgreSQL 18" in output

        back_up(18)
        for member in (*scenario.replicas(), leader):
            scenario.cluster.stop_daemon(member)
        for member in scenario.members:
            member.data.rename(member.data.with_name("lost"))
        scenario.wait(
            "the members' keys to expire",
            lambda: ctl_on(leader, "restore", "--latest", "--dry-run")[0] == 0,
        )
        status, output = ctl_on(leader, "restore", "--latest", "--force")
        assert status == 0, output
        assert data_version(leader) == 18
        scenario.heal()
        site.forget_lost_rows()
        site.assert_intact(18)
