"""States of a cluster that a copy of the schema does not show, on real servers."""

import contextlib
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest
from psycopg2.extras import LogicalReplicationConnection

from tests.scenarios.upgrades import upgrade_site
from tests.servers.etcd import needs_etcd
from tests.servers.members import last_record, postmaster_pid
from tests.servers.postgres import needs_versions

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd, needs_versions(17, 18)]

LOCALE_SOURCE = Path("/usr/share/i18n/locales/de_DE")

LOGIN_TRIGGER = """
CREATE TABLE logins (at timestamptz);
CREATE FUNCTION record_login() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
    IF current_setting('listen_addresses') = '' THEN
        INSERT INTO public.logins VALUES (now());
    END IF;
END $$;
CREATE EVENT TRIGGER record_login ON login EXECUTE FUNCTION record_login()
"""
"""Records only the logins to pg_upgrade's servers, which have no TCP port."""


def rejection(site):
    result = site.scenario.cluster.ctl("upgrade", "--to", "18", "--force")
    assert result.returncode == 1
    return result.stdout + result.stderr


def library_directory(site, version):
    program = (site.programs.bin_dir(version) / "pg_config").resolve()
    return Path(subprocess.check_output([program, "--pkglibdir"], text=True).strip())


def enable_decoding(member, document):
    document["bootstrap"]["dcs"]["postgresql"]["parameters"]["wal_level"] = "logical"


@contextlib.contextmanager
def consumer(site, plugin, *, confirms):
    """Create the logical slot `reader` on the leader, and read from it."""
    dsn = site.scenario.cluster.connection_string_to(site.scenario.leader())
    session = psycopg2.connect(dsn, connection_factory=LogicalReplicationConnection)
    cursor, ended = session.cursor(), threading.Event()

    def read():
        while not ended.is_set():
            if (message := cursor.read_message()) is None:
                ended.wait(0.05)
            elif confirms:
                cursor.send_feedback(flush_lsn=message.data_start)

    with contextlib.closing(session), ThreadPoolExecutor() as pool:
        cursor.create_replication_slot("reader", output_plugin=str(plugin))
        cursor.start_replication("reader", status_interval=1)
        site.scenario.wait_for_commits()
        pool.submit(read)
        try:
            yield
        finally:
            ended.set()


def test_undeclared_logical_slot_survives_the_upgrade(tmp_path):
    """UPG-01, SLOT-11."""
    with upgrade_site(tmp_path, 17, 18, quorum=False, modify=enable_decoding) as site:
        with consumer(site, "test_decoding", confirms=True):
            site.upgrade()
        site.scenario.wait_for_commits()
        changes = "SELECT 1 FROM pg_logical_slot_peek_changes('reader', NULL, 1)"
        assert site.scenario.sql(site.scenario.leader(), changes)


def test_standby_that_logical_replication_waits_for_is_not_held_back(tmp_path):
    """UPG-01."""

    def configure(_, document):
        parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
        parameters["synchronized_standby_slots"] = "pg1, pg2, pg3"

    with upgrade_site(tmp_path, 17, 18, quorum=False, modify=configure) as site:
        result = site.scenario.cluster.ctl("upgrade", "--to", "18", "--dry-run")
        assert "synchronized_standby_slots names pg" in result.stderr


def test_standby_without_the_leaders_checksums_is_cloned(tmp_path):
    """UPG-06. pg_checksums changes one member at a time."""
    with upgrade_site(tmp_path, 17, 18, quorum=False) as site:
        scenario = site.scenario
        plain, other = scenario.replicas()
        scenario.cluster.stop_daemon(plain)
        program = site.programs.bin_dir(17) / "pg_checksums"
        owner = plain.data.stat()
        subprocess.run(
            [program, "--disable", plain.data], check=True, user=owner.st_uid
        )
        scenario.heal()
        # Without checksums, a changed page keeps the checksum of its former content. The
        # pages are frozen, because setting hint bits later would send them again.
        scenario.sql(scenario.leader(), "UPDATE orders SET note = note")
        scenario.sql(scenario.leader(), "VACUUM FREEZE orders")
        output = site.upgrade("--hold-back", other.name)
        site.assert_intact(18, plain)
        assert (
            f"{plain.name}: it will be cloned when it is upgraded, because it lacks the data"
            in output
        )


def test_states_that_pg_upgrade_or_the_new_version_rejects(tmp_path):
    """UPG-01."""

    def decode(member, document):
        document["bootstrap"]["dcs"]["postgresql"].setdefault("parameters", {}).update(
            wal_level="logical", max_replication_slots=20
        )

    with upgrade_site(tmp_path, 17, 18, quorum=False, modify=decode) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        pid = postmaster_pid(leader)
        for number in range(11):
            scenario.sql(
                leader,
                f"CREATE SUBSCRIPTION s{number} CONNECTION 'dbname=none' PUBLICATION p"
                " WITH (connect = false)",
            )
        scenario.sql(
            leader,
            "SELECT pg_replication_origin_advance(roname, '0/1') FROM pg_replication_origin;"
            "INSERT INTO pg_subscription_rel SELECT oid, 'orders'::regclass, 'd', NULL"
            " FROM pg_subscription WHERE subname = 's0'",
        )
        scenario.sql(leader, "ALTER DATABASE template0 ALLOW_CONNECTIONS true")
        output = rejection(site)
        assert "set max_active_replication_origins to 20" in output
        assert "the subscription s0 is still synchronizing" in output
        assert "template0 allows connections" in output
        assert postmaster_pid(leader) == pid

        scenario.sql(leader, "ALTER DATABASE template0 ALLOW_CONNECTIONS false")
        scenario.sql(leader, "DELETE FROM pg_subscription_rel")
        scenario.ctl(
            "edit-config", "--force", "-p", "max_active_replication_origins=20"
        )
        scenario.wait(
            "the parameter on all members",
            lambda: (
                scenario.cluster.ctl("upgrade", "--to", "18", "--dry-run").returncode
                == 0
            ),
        )
        site.upgrade("--no-hold-back")
        site.assert_intact(18)


def test_unarchived_wal_is_not_deleted(tmp_path):
    """UPG-01, UPG-03. Archiving fails at the shutdown, and then before the checks."""

    def fail_to_archive(member, document):
        document["postgresql"]["parameters"] |= {
            "archive_mode": "on",
            "archive_command": "test ! -f archive-is-down",
        }

    with upgrade_site(tmp_path, 17, 18, quorum=False, modify=fail_to_archive) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        status = leader.data / "pg_wal/archive_status"
        scenario.wait("archiving", lambda: not any(status.glob("*.ready")))
        (leader.data / "archive-is-down").touch()
        assert "was not archived at the shutdown" in rejection(site)
        scenario.wait_until_healthy()
        site.assert_intact(17)
        assert "is not archived yet" in rejection(site)


def test_primary_keeps_running_until_the_archiver_has_caught_up(tmp_path):
    """UPG-01. The shutdown would wait for the backlog."""

    def archive_slowly(member, document):
        document["postgresql"]["parameters"] |= {
            "archive_mode": "on",
            "archive_command": "while test -f archive-is-slow; do sleep 0.1; done",
        }

    with (
        upgrade_site(tmp_path, 17, 18, modify=archive_slowly) as site,
        ThreadPoolExecutor() as pool,
    ):
        scenario, leader = site.scenario, site.scenario.leader()
        status = leader.data / "pg_wal/archive_status"
        (leader.data / "archive-is-slow").touch()
        for _ in range(3):
            scenario.sql(leader, "SELECT txid_current(), pg_switch_wal()")
        upgraded = pool.submit(scenario.ctl, "upgrade", "--to", "18", "--force")
        try:
            scenario.wait(
                "the wait",
                # On a slow host, the files must not become overdue before the checks have run.
                lambda: (
                    [one.touch() for one in status.glob("*.ready")]
                    and "Waiting before the stop" in leader.log.read_text()
                ),
            )
            scenario.wait_for_commits()
        finally:
            (leader.data / "archive-is-slow").unlink()
        assert "WAL files wait to be archived" in upgraded.result()
        site.assert_intact(
            18, *(one for one in scenario.members if one is not site.held())
        )


def test_held_back_standby_streams_once_it_is_reinitialized(tmp_path):
    """UPG-07."""
    with upgrade_site(tmp_path, 17, 18, quorum=False) as site:
        scenario = site.scenario
        site.upgrade()
        scope = scenario.cluster.get(scenario.leader(), "patroni")["patroni"]["scope"]
        result = scenario.cluster.ctl("reinit", scope, site.held().name, "--force")
        assert "makes `upgrade --undo` impossible" in result.stderr
        scenario.wait_until_healthy()
        site.assert_intact(18)
        result = scenario.cluster.ctl("upgrade", "--undo", "--force")
        assert "has been cloned since the upgrade" in result.stderr


def test_parameters_that_conflict_only_in_the_new_version_are_rejected(tmp_path):
    """UPG-01. Version 15 ignores reserved_connections."""
    with upgrade_site(tmp_path, 15, 18, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        ((limit,),) = scenario.sql(leader, "SHOW max_connections")
        scenario.sql(leader, "ALTER SYSTEM SET superuser_reserved_connections = 8")
        scenario.ctl(
            "edit-config", "--force", "-p", f"reserved_connections={int(limit) - 6}"
        )
        scenario.ctl("restart", "demo", leader.name, "--force")
        scenario.wait_until_healthy()
        assert "must be less than" in " ".join(rejection(site).split())


def test_syntax_error_and_objects_in_system_schemas_are_rejected(tmp_path):
    """UPG-01. Neither version would start, and pg_upgrade would omit the objects."""
    with upgrade_site(tmp_path, 17, 18, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        scenario.sql(
            leader, "CREATE TABLE information_schema.mine (id serial PRIMARY KEY)"
        )
        scenario.sql(leader, "CREATE SCHEMA binary_upgrade CREATE TABLE mine (id int)")
        scenario.sql(leader, "CREATE FUNCTION pg_catalog.one() RETURNS int RETURN 1")
        scenario.sql(
            leader, "CREATE TEXT SEARCH CONFIGURATION pg_catalog.mine (COPY = simple)"
        )
        scenario.sql(leader, 'CREATE COLLATION pg_catalog.mine FROM "C"')
        with (leader.data / "postgresql.auto.conf").open("a") as file:
            file.write("log_line_prefix = %m [%p]\n")
        output = " ".join(rejection(site).split())
    assert "syntax error; correct it" in output
    assert "would lose the table information_schema.mine in" in output
    assert "would lose the function one() in" in output
    assert "would lose the text search configuration mine in" in output
    assert "would lose the table binary_upgrade.mine in" in output
    assert output.count("would lose") == 5


def test_plan_names_clones_and_lost_slots(tmp_path):
    """UPG-01, UPG-06. In strict mode, commits wait for the clone of a delayed standby."""

    def configure(member, document):
        settings = document["bootstrap"]["dcs"]
        settings["synchronous_mode_strict"] = True
        settings["ignore_slots"] = [{"name": "reader"}]
        settings["postgresql"]["parameters"]["wal_level"] = "logical"

    with upgrade_site(tmp_path, 17, 18, modify=configure) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        delayed, held = scenario.replicas()
        with ThreadPoolExecutor() as pool:
            created = pool.submit(
                scenario.sql,
                held,
                "SELECT pg_create_logical_replication_slot('reader', 'pgoutput')",
            )
            scenario.wait(
                "the slot",
                lambda: (
                    scenario.sql(leader, "SELECT pg_log_standby_snapshot()")
                    and created.done()
                ),
            )
        scenario.sql(leader, "SELECT pg_create_physical_replication_slot('reader')")
        scenario.sql(delayed, "ALTER SYSTEM SET recovery_min_apply_delay = '1h'")
        scenario.sql(delayed, "SELECT pg_reload_conf()")
        output = site.upgrade("--dry-run", "--hold-back", held.name)
        assert (
            f"{delayed.name}: it will be cloned when it is upgraded, because its WAL replay"
            in output
        )
        assert f"Then cloned: {delayed.name}." in output
        assert "in place" not in output
        assert "Writes pause until a standby has been cloned" in output
        assert f"{held.name}: the logical slot reader of this standby" in output
        assert "the physical slot reader will be lost" in output
        assert output.count("the physical slot") == 1


def test_slot_with_a_permitted_third_party_plugin_is_upgraded(tmp_path):
    """UPG-01. The name with its suffix is not in the default of `output_plugin_libraries`."""

    def permit_plugin(member, document):
        enable_decoding(member, document)
        parameters = document["postgresql"]["parameters"]
        parameters["output_plugin_libraries"] = "test_decoding.so"
        document["bootstrap"]["dcs"]["ignore_slots"] = [{"name": "reader"}]

    with (
        upgrade_site(tmp_path, 17, 18, quorum=False, modify=permit_plugin) as site,
        consumer(site, "test_decoding.so", confirms=True),
    ):
        result = site.scenario.cluster.ctl("upgrade", "--to", "18", "--force")
        assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.skipif(not LOCALE_SOURCE.exists(), reason="needs the package locales")
def test_money_is_read_with_the_locale_of_the_cluster(tmp_path, monkeypatch):
    """UPG-01. The C locale rejects the text of this column's default."""

    def use_euros(member, document):
        locales = member.directory.parent / "locales"
        if not locales.exists():
            locales.mkdir()
            command = ["localedef", "-i", LOCALE_SOURCE, "-f", "UTF-8"]
            subprocess.run([*command, locales / "de_DE.UTF-8"], check=True)
        monkeypatch.setenv("LOCPATH", str(locales))
        document["postgresql"]["parameters"]["lc_monetary"] = "de_DE.UTF-8"

    with upgrade_site(tmp_path, 17, 18, quorum=False, modify=use_euros) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        scenario.sql(leader, "CREATE TABLE prices (amount money DEFAULT '1,50')")
        assert "lacked an object" not in site.upgrade("--no-hold-back")
        inserted = "INSERT INTO prices DEFAULT VALUES RETURNING amount::numeric::text"
        assert scenario.sql(leader, inserted) == [("1.50",)]


def test_login_trigger_does_not_fire_during_pg_upgrade(tmp_path):
    """UPG-05. The standbys would not receive what it writes."""
    with upgrade_site(tmp_path, 17, 18, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        scenario.sql(leader, LOGIN_TRIGGER)
        scenario.sql(leader, "ALTER DATABASE postgres SET event_triggers = on")
        site.upgrade("--no-hold-back")
        assert scenario.sql(leader, "SELECT count(*) FROM logins") == [(0,)]
        site.assert_intact(18)


def test_login_trigger_that_writes_does_not_block_the_first_standby(tmp_path):
    """UPG-11. Its commit would wait for the standby that is logging in."""

    def be_strict(_, document):
        document["bootstrap"]["dcs"]["synchronous_mode_strict"] = True

    with upgrade_site(tmp_path, 17, 18, modify=be_strict) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        scenario.sql(leader, "ALTER ROLE ALL SET work_mem = '5MB'")
        assert "would lose the setting work_mem=5MB" in rejection(site)
        scenario.sql(leader, "ALTER ROLE ALL RESET ALL")
        condition = "NOT pg_is_in_recovery() AND NOT current_setting('transaction_read_only')::bool"
        scenario.sql(
            leader,
            LOGIN_TRIGGER.replace(
                "current_setting('listen_addresses') = ''", condition
            ),
        )
        scenario.sql(leader, "GRANT INSERT ON logins TO PUBLIC")
        before = {member: last_record(member) for member in scenario.members}
        site.upgrade("--no-hold-back")
        assert not any(site.was_cloned(*one) for one in before.items())
        site.assert_intact(18)


def test_certificate_that_would_prevent_a_start_is_rejected(tmp_path):
    with upgrade_site(tmp_path, 17, 18, quorum=False) as site:
        standby = site.scenario.replicas()[0]
        site.scenario.sql(standby, "ALTER SYSTEM SET ssl = on")
        site.scenario.sql(standby, "SELECT pg_reload_conf()")
        assert f'could not load server certificate file "{standby.data}' in rejection(
            site
        )

        certificate, key = standby.data / "server.crt", standby.data / "server.key"
        request = [
            "openssl",
            "req",
            "-new",
            "-x509",
            "-nodes",
            "-days",
            "1",
            "-subj",
            "/CN=localhost",
        ]
        owner = standby.data.stat().st_uid
        subprocess.run(
            [*request, "-out", certificate, "-keyout", key], check=True, user=owner
        )
        site.upgrade("--no-hold-back")
        site.assert_intact(18)


def test_archive_command_beside_an_archive_library_is_rejected(tmp_path):
    def archive_twice(member, document):
        document["postgresql"]["parameters"] |= {
            "archive_mode": "on",
            "archive_command": "true",
            "archive_library": "basic_archive",
        }

    with upgrade_site(tmp_path, 15, 18, quorum=False, modify=archive_twice) as site:
        assert "archives nothing if both" in rejection(site)


def test_own_synchronous_standby_is_not_held_back_by_default(tmp_path):
    with upgrade_site(tmp_path, 15, 18, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        needed, spare = scenario.replicas()
        option = f"postgresql.parameters.synchronous_standby_names={needed.name}"
        scenario.ctl("edit-config", "--force", "-s", option)
        show = "SHOW synchronous_standby_names"
        scenario.wait(
            "the setting", lambda: scenario.sql(leader, show) == [(needed.name,)]
        )
        assert "give --hold-back with a standby that" in rejection(site)
        assert "commits wait without a limit" in site.upgrade("--hold-back", spare.name)
        site.assert_intact(18, leader, needed)


def test_stale_privileges_are_reported(tmp_path):
    with upgrade_site(tmp_path, 15, 18, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()

        scenario.sql(
            leader,
            "CREATE ROLE former SUPERUSER; SET ROLE former; CREATE EXTENSION pg_stat_statements;"
            " RESET ROLE; REASSIGN OWNED BY former TO postgres; DROP OWNED BY former;"
            " DROP ROLE former",
        )
        assert "dropped role for the extension pg_stat_statements" in rejection(site)


def test_blocking_query_and_permanent_slots_of_members(tmp_path):
    """UPG-05, UPG-10. The query must not cause a clone, nor the slot retain WAL."""

    def configure(_, document):
        dynamic = document["bootstrap"]["dcs"]
        dynamic["slots"] = {f"pg{number}": {"type": "physical"} for number in (1, 2, 3)}
        dynamic["postgresql"]["parameters"]["max_standby_streaming_delay"] = -1

    with upgrade_site(tmp_path, 15, 17, quorum=False, modify=configure) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        busy, held = scenario.replicas()
        scenario.sql(
            leader,
            "CREATE TABLE part (id int) PARTITION BY LIST (id);"
            " CREATE TABLE rest PARTITION OF part DEFAULT; INSERT INTO part VALUES (1)",
        )
        scenario.wait(
            "the table", lambda: scenario.sql(busy, "SELECT to_regclass('part')")[0][0]
        )
        before = last_record(busy)
        dsn = scenario.cluster.connection_string_to(busy)
        with contextlib.closing(psycopg2.connect(dsn)) as session:
            session.cursor().execute("SELECT * FROM part")
            scenario.sql(leader, "ALTER TABLE part ADD note text")
            site.upgrade("--hold-back", held.name)
        assert not site.was_cloned(busy, before)
        site.assert_intact(17, leader, busy)
        assert scenario.sql(leader, "SELECT slot_name FROM pg_replication_slots") == [
            (busy.name,)
        ]
        assert scenario.sql(leader, "SELECT 1 FROM pg_stats WHERE tablename = 'part'")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounting needs root")
def test_space_in_the_tablespace_of_a_database_is_checked(tmp_path):
    """UPG-01."""
    with (
        upgrade_site(tmp_path, 17, 18, quorum=False) as site,
        contextlib.ExitStack() as stack,
    ):
        scenario, leader = site.scenario, site.scenario.leader()
        for member in scenario.replicas():
            scenario.cluster.stop_daemon(member)
        volume, owner = leader.directory / "volume", leader.data.stat().st_uid
        volume.mkdir()
        options = f"size=14m,mode=700,uid={owner}"
        subprocess.run(
            ["mount", "-t", "tmpfs", "-o", options, "none", volume], check=True
        )
        stack.callback(subprocess.run, ["umount", "--lazy", volume], check=True)
        scenario.sql(leader, f"CREATE TABLESPACE small LOCATION '{volume}'")
        scenario.sql(leader, "CREATE DATABASE app TABLESPACE small")
        scenario.wait(
            "the members to leave", lambda: scenario.ctl("list").count("Replica") == 0
        )
        assert f"{volume} has " in rejection(site)


@needs_versions(13, 15)
def test_template1_with_another_encoding_is_rejected_before_version_16(tmp_path):
    """UPG-01. A dump does not create template1, so the rehearsal has the default one."""
    with upgrade_site(tmp_path, 13, 15, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        for statement in (
            "ALTER DATABASE template1 IS_TEMPLATE false",
            "DROP DATABASE template1",
            "CREATE DATABASE template1 TEMPLATE template0 ENCODING LATIN1 LOCALE 'C' IS_TEMPLATE true",
        ):
            scenario.sql(leader, statement)
        result = scenario.cluster.ctl("upgrade", "--to", "15", "--force")
        assert "template1 has another encoding or locale" in result.stderr
        assert site.record() == {}


def test_password_that_a_preloaded_library_rejects_is_found_by_the_rehearsal(tmp_path):
    """UPG-01. pg_upgrade sets every password again."""
    with upgrade_site(tmp_path, 17, 18, quorum=False) as site:
        scenario, leader = site.scenario, site.scenario.leader()
        scenario.sql(leader, "CREATE ROLE legacy PASSWORD 'legacy'")
        libraries = "shared_preload_libraries=passwordcheck,auto_explain"
        own = "auto_explain.log_min_duration=1min"
        scenario.ctl("edit-config", "--force", "-p", libraries, "-p", own)
        scenario.wait(
            "the pending restarts",
            lambda: all(map(scenario.has_pending_restart, scenario.members)),
        )
        scenario.ctl("roll", "restart", "--force")
        scenario.wait_until_healthy()

        output = rejection(site)
        assert "a preloaded library rejects an existing password" in output
        assert "SCRAM" not in output
        assert site.record() == {}

        scenario.sql(scenario.leader(), "ALTER ROLE legacy PASSWORD 'a longer 1'")
        site.upgrade("--no-hold-back")
        site.assert_intact(18)
