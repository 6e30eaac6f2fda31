"""Checks and estimates before an upgrade that share one cluster, on real servers."""

import contextlib
import shutil

import psycopg2
import pytest

from tests.scenarios.test_upgrade_checks import (
    consumer,
    enable_decoding,
    library_directory,
    rejection,
)
from tests.scenarios.upgrades import upgrade_site
from tests.servers.etcd import needs_etcd
from tests.servers.members import postmaster_pid
from tests.servers.postgres import needs_versions

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd, needs_versions(17, 18)]

DROP_SLOT = """
SELECT pg_terminate_backend(active_pid, 10000), pg_drop_replication_slot(slot_name)
  FROM pg_replication_slots WHERE slot_name = 'reader'"""


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("etcd")
    with upgrade_site(folder, 17, 18, quorum=False, modify=enable_decoding) as site:
        yield site


@pytest.fixture
def site(shared_site):
    """The shared cluster, for tests that neither upgrade it nor change its configuration."""
    yield shared_site
    assert shared_site.record() == {}


@pytest.fixture
def undo(site):
    """A list of statements that the leader runs after the test."""
    statements = []
    yield statements
    for statement in statements:
        site.scenario.sql(site.scenario.leader(), statement)


def test_consumer_that_confirms_nothing_is_found_before_the_stop(site, undo):
    """UPG-01."""
    undo.append(DROP_SLOT)
    leader = site.scenario.leader()
    pid = postmaster_pid(leader)
    with consumer(site, "test_decoding", confirms=False):
        assert "logical slot reader has not confirmed" in rejection(site)
    assert postmaster_pid(leader) == pid


def test_output_plugin_is_tried(site, undo):
    """UPG-01. The plugin was built for the old version."""
    undo.append(DROP_SLOT)
    plugin = site.programs.root / "old.so"
    shutil.copy(library_directory(site, 17) / "test_decoding.so", plugin)
    with consumer(site, plugin, confirms=True):
        assert f"cannot load the library {plugin}" in rejection(site)


def test_library_that_awaits_a_restart_is_rejected(site, undo):
    """UPG-01. The upgrade would be the restart that loads it."""
    undo.append("ALTER SYSTEM RESET shared_preload_libraries")
    scenario, leader = site.scenario, site.scenario.leader()
    pid = postmaster_pid(leader)
    directory = library_directory(site, 17)
    scenario.sql(
        leader,
        f"ALTER SYSTEM SET shared_preload_libraries = '{directory}/auto_explain'",
    )
    assert "(shared_preload_libraries): setting could not be applied" in rejection(site)
    assert postmaster_pid(leader) == pid


def test_libraries_that_a_role_preloads_are_tried(site, undo):
    """UPG-01. The role could not log in after the upgrade."""
    undo.append("DROP ROLE app")
    scenario, leader = site.scenario, site.scenario.leader()
    library = library_directory(site, 17) / "auto_explain"
    scenario.sql(leader, "CREATE ROLE app")
    for parameter in ("session_preload_libraries", "local_preload_libraries"):
        scenario.sql(leader, f"ALTER ROLE app SET {parameter} = '{library}'")
    output = " ".join(rejection(site).split())
    assert f"cannot load the library {library}" in output
    assert "cannot load the library $libdir/plugins/auto_explain" in output


def test_large_objects_of_all_databases_are_in_the_estimate(site, undo):
    """UPG-01. The estimate determines when pg_upgrade is considered hung."""
    undo.append("DROP DATABASE files WITH (FORCE)")
    scenario, leader = site.scenario, site.scenario.leader()
    scenario.sql(leader, "CREATE DATABASE files")
    dsn = scenario.cluster.connection_string_to(leader)
    with (
        contextlib.closing(psycopg2.connect(dsn, dbname="files")) as session,
        session,
    ):
        session.cursor().execute(
            "SELECT count(lo_create(0)) FROM generate_series(1, 20000)"
        )
    result = scenario.cluster.ctl("upgrade", "--to", "18", "--dry-run")
    assert "an estimate of 2 s for them" in " ".join(result.stdout.split())


def test_large_statistics_are_in_the_estimate(site, undo):
    """UPG-01. pg_upgrade 18 carries them over while writes are stopped."""
    undo.append("DROP TABLE wide")
    site.scenario.sql(
        site.scenario.leader(),
        "CREATE TABLE wide AS SELECT (SELECT string_agg(md5(g || '.' || n), '')"
        " FROM generate_series(1, 30) AS n) AS v FROM generate_series(1, 10000) AS g;"
        " ALTER TABLE wide ALTER v SET STATISTICS 10000; ANALYZE wide",
    )
    plan = site.scenario.ctl("upgrade", "--to", "18", "--dry-run")
    assert "MB of planner statistics are not part of the rehearsal" in plan


def test_text_search_file_is_tried(site, undo):
    """UPG-01."""
    undo.append("DROP TEXT SEARCH DICTIONARY words")
    site.scenario.sql(
        site.scenario.leader(),
        "CREATE TEXT SEARCH DICTIONARY words (TEMPLATE = simple, STOPWORDS = english);"
        " UPDATE pg_ts_dict SET dictinitoption = 'stopwords = own'"
        " WHERE dictname = 'words'",
    )
    site.scenario.wait_for_commits()
    assert "pg1, pg2, pg3: PostgreSQL 18 lacks a text search file" in rejection(site)


def test_read_only_database_is_part_of_the_rehearsal(site, undo):
    """UPG-01. pg_upgrade rejects the type regproc in a table."""
    undo.append("DROP DATABASE frozen WITH (FORCE)")
    scenario, leader = site.scenario, site.scenario.leader()
    scenario.sql(leader, "CREATE DATABASE frozen")
    dsn = scenario.cluster.connection_string_to(leader)
    with contextlib.closing(psycopg2.connect(dsn, dbname="frozen")) as session:
        session.cursor().execute(
            "CREATE TABLE handlers (handler regproc);"
            "ALTER DATABASE frozen SET default_transaction_read_only = on"
        )
        session.commit()
    output = rejection(site)
    assert "nothing was changed" in output
    assert "the rehearsal on a copy of the schema failed" in output
    assert "public.handlers.handler" in output


def test_states_that_a_dump_does_not_reproduce(site, undo):
    """UPG-01. The rehearsal has the missing NOT NULL, and no replication origins."""
    undo.append(
        "DROP TABLE parent CASCADE; SELECT pg_replication_origin_drop('loader')"
    )
    scenario, leader = site.scenario, site.scenario.leader()
    pid = postmaster_pid(leader)
    scenario.sql(
        leader,
        "CREATE TABLE parent (id int NOT NULL); CREATE TABLE child () INHERITS (parent);"
        "ALTER TABLE child ALTER id DROP NOT NULL;"
        "SELECT pg_replication_origin_create('loader')",
    )
    repair = "ALTER TABLE public.child ALTER id SET NOT NULL"
    assert repair in rejection(site)
    assert postmaster_pid(leader) == pid
    scenario.sql(leader, repair)
    assert "replication origin loader and its" in site.upgrade("--dry-run")


def test_text_indexes_are_reported(site, undo):
    undo.extend(["DROP DATABASE app WITH (FORCE)", "DROP TABLE note"])
    scenario, leader = site.scenario, site.scenario.leader()
    scenario.sql(
        leader,
        "CREATE DATABASE app TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'en-US'",
    )
    index = "CREATE INDEX words ON note USING gin (to_tsvector('simple', body))"
    for database in ("app", "postgres"):
        dsn = scenario.cluster.connection_string_to(leader)
        with contextlib.closing(psycopg2.connect(dsn, dbname=database)) as session:
            session.cursor().execute(f"CREATE TABLE note (body text); {index}; COMMIT")
    output = site.upgrade("--dry-run")
    assert "database app; searches can miss rows until you REINDEX" in output
    assert output.count("REINDEX") == 1
    assert "words and recompute" in output
