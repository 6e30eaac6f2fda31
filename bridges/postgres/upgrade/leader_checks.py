"""Check the state of the leader that a rehearsal on a copy of the schema does not cover."""

import time
from collections.abc import Iterator

from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.server.archiving import OVERDUE_AGE, find_overdue_wal_file
from regnal.bridges.postgres.upgrade.backlogs import CATCH_UP_TIMEOUT, find_backlogs
from regnal.bridges.postgres.upgrade.source import (
    FIRST_USER_OID,
    SLOTS_SURVIVE_SINCE,
    LocalQueries,
    SourceCluster,
)
from regnal.messages.base import Seconds
from regnal.messages.postgres import SlotView

LOCALE_IS_COPIED_SINCE = 16
NOT_NULL_CONSTRAINTS_SINCE = 18

CONFIRM_TIMEOUT: Seconds = 30.0
"""Time allowed for logical consumers to confirm WAL. pg_recvlogical can take 20 seconds."""

CONFIRM_POLL_INTERVAL: Seconds = 0.25
LARGE_OBJECT_TIME: Seconds = 0.0001
"""An upgrade from version 15 to 17 took 0.07 ms for each of 50,000 large objects."""

STATISTICS_SURVIVE_SINCE = 18
STATISTICS_TIME: Seconds = 0.2
"""Time for each MB of `pg_statistic`. On a busy host, 148 MB lengthened the pause by 26 s."""


def check_initial_databases(queries: LocalQueries, version: int) -> list[str]:
    """Before version 16, pg_upgrade requires the databases that initdb creates to have the same
    encoding and locale in both clusters. The rehearsal has those of template0.
    """
    if version >= LOCALE_IS_COPIED_SINCE:
        return []
    return [
        f"the database {name} has another encoding or locale than template0; create it again "
        f"from template0, or upgrade to version {LOCALE_IS_COPIED_SINCE} or later"
        for name in queries.values(
            "SELECT d.datname FROM pg_database AS d, pg_database AS t"
            " WHERE d.datname IN ('template1', 'postgres') AND t.datname = 'template0'"
            " AND (d.encoding, lower(replace(d.datcollate || ' ' || d.datctype, '-', '')))"
            "  <> (t.encoding, lower(replace(t.datcollate || ' ' || t.datctype, '-', ''))) ORDER BY 1"
        )
    ]


def check_leader(
    options: PostgresOptions,
    queries: LocalQueries,
    source: SourceCluster,
    problems: list[str],
    notes: list[str],
) -> None:
    """Report the state that a copy of the schema does not have."""
    for name in queries.values("SELECT gid FROM pg_prepared_xacts LIMIT 5"):
        problems.append(
            f"the transaction {name} is prepared; commit it or roll it back"
        )
    for name in queries.values(
        "SELECT datname FROM pg_database WHERE datname <> 'template0'"
        " AND (NOT datallowconn OR datconnlimit = -2)"
    ):
        problems.append(
            f"the database {name} rejects connections; allow them or drop it"
        )
    if queries.values(
        "SELECT 1 FROM pg_database WHERE datname = 'template0' AND datallowconn"
    ):
        problems.append(
            "template0 allows connections; run `ALTER DATABASE template0 "
            "ALLOW_CONNECTIONS false`"
        )
    if "template1" not in queries.values("SELECT datname FROM pg_database"):
        problems.append(
            "pg_upgrade needs template1; run `CREATE DATABASE template1 TEMPLATE template0 "
            "IS_TEMPLATE true`"
        )
    if source.version < NOT_NULL_CONSTRAINTS_SINCE:
        problems += _check_inherited_not_null(queries)
    problems += _check_initial_privileges(queries)
    problems += _check_system_schemas(queries)
    notes += _find_omissions(queries)
    problems += _check_archiving(options, queries)
    notes += (
        f"{backlog}; the upgrade waits up to {CATCH_UP_TIMEOUT:.0f} s for that before it stops "
        "the primary, and is abandoned otherwise"
        for backlog in find_backlogs(options, queries)
    )
    for name, is_active in queries.rows(
        "SELECT slot_name, active FROM pg_replication_slots"
        " WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1"
    ):
        if source.version < SLOTS_SURVIVE_SINCE:
            notes.append(
                f"the logical slot {name} will be lost, and is not created again even if it is "
                "permanent; create it as you resynchronize its consumer"
            )
        elif not is_active:
            problems.append(
                f"the logical slot {name} has no consumer, and pg_upgrade requires that it "
                "has read all WAL; start its consumer or drop it"
            )
    for name in queries.values("SELECT subname FROM pg_subscription ORDER BY 1"):
        if source.version < SLOTS_SURVIVE_SINCE:
            notes.append(
                f"the subscription {name} will be disabled and lose its position; stop the "
                "writes on its publisher first, and wait until its slot there has confirmed "
                "pg_current_wal_lsn(). Afterward, enable it and run `REFRESH PUBLICATION WITH "
                "(copy_data = false)` before the writes resume. Any backlog is discarded, so "
                "resynchronize a subscription that has not caught up"
            )
    for name in queries.values(
        "SELECT roname FROM pg_replication_origin WHERE roname !~ '^pg_' ORDER BY 1"
    ):
        notes.append(
            f"the replication origin {name} and its position will be lost; the tool that "
            "uses it must be resynchronized"
        )
    if source.version >= SLOTS_SURVIVE_SINCE:
        problems += _check_consumers(queries)
        problems += _check_subscribed_tables(queries)
    for setting in queries.values(
        "SELECT unnest(setconfig) FROM pg_db_role_setting"
        " WHERE setdatabase = 0 AND setrole = 0"
    ):
        problems.append(
            f"pg_upgrade would lose the setting {setting} of ALTER ROLE ALL; move it to "
            "postgresql.parameters, and run `ALTER ROLE ALL RESET ALL`"
        )
    if queries.values("SELECT current_setting('track_commit_timestamp')") == ["on"]:
        notes.append("the commit timestamps of all existing rows will be lost")


def estimate_large_objects(queries: LocalQueries, notes: list[str]) -> Seconds:
    """Return the time that pg_upgrade needs for large objects, which the rehearsal lacks."""
    count: int = sum(
        queries.values(
            "SELECT count(*) FROM pg_largeobject_metadata", database=database
        )[0]
        for database in queries.databases()
    )
    seconds = count * LARGE_OBJECT_TIME
    if seconds >= 1:
        notes.append(
            f"{count} large objects are not part of the rehearsal; the expected pause includes "
            f"an estimate of {seconds:.0f} s for them"
        )
    return seconds


def estimate_statistics(
    queries: LocalQueries, version: int, notes: list[str]
) -> Seconds:
    """Return the time for carrying the planner's statistics over, which the rehearsal lacks."""
    if version < STATISTICS_SURVIVE_SINCE:
        return 0.0
    size: int = sum(
        queries.values(
            "SELECT coalesce(sum(pg_column_size(s.*)), 0)::bigint FROM pg_statistic AS s"  # noqa: S608 - no user input
            f" WHERE starelid >= {FIRST_USER_OID}",
            database=database,
        )[0]
        for database in queries.databases()
    )
    seconds = size / 2**20 * STATISTICS_TIME
    if seconds >= 1:
        notes.append(
            f"{size >> 20} MB of planner statistics are not part of the rehearsal; the expected "
            f"pause includes an estimate of {seconds:.0f} s for them"
        )
    return seconds


TABLES_WITHOUT_LINK = """
SELECT pg_describe_object(c.tableoid, c.oid, 0) FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = relnamespace
 WHERE c.oid >= %s AND relkind IN ('r', 'm') AND nspname IN ('pg_catalog', 'information_schema', 'binary_upgrade')
   AND NOT (nspname = 'information_schema'
            AND relname ~ '^sql_(features|implementation_info|languages|packages|parts|sizing(_profiles)?)$')"""
"""Query for the tables whose files pg_upgrade does not link, even if it restores their definition."""


def _check_system_schemas(queries: LocalQueries) -> Iterator[str]:
    """Yield a problem for each object that a user has created in a schema that pg_dump skips.

    The members of an extension are dumped in any schema. An `information_schema` that was created
    again, as some release notes instruct, consists of such objects and is ignored. So are the
    collations that were imported from the operating system, which initdb imports again.
    """
    for database in queries.databases():
        tables = queries.rows(TABLES_WITHOUT_LINK, [FIRST_USER_OID], database=database)
        objects = queries.rows(
            "SELECT pg_describe_object(class, o.oid, 0) FROM ("
            " SELECT tableoid, oid, relnamespace FROM pg_class WHERE relkind NOT IN ('i', 'I')"
            " UNION ALL SELECT tableoid, oid, pronamespace FROM pg_proc"
            " UNION ALL SELECT tableoid, oid, oprnamespace FROM pg_operator"
            " UNION ALL SELECT tableoid, oid, typnamespace FROM pg_type"
            " UNION ALL SELECT tableoid, oid, cfgnamespace FROM pg_ts_config"
            " UNION ALL SELECT tableoid, oid, dictnamespace FROM pg_ts_dict"
            " UNION ALL SELECT tableoid, oid, prsnamespace FROM pg_ts_parser"
            " UNION ALL SELECT tableoid, oid, tmplnamespace FROM pg_ts_template"
            " UNION ALL SELECT tableoid, oid, connamespace FROM pg_conversion"
            " UNION ALL SELECT tableoid, oid, opcnamespace FROM pg_opclass"
            " UNION ALL SELECT tableoid, oid, opfnamespace FROM pg_opfamily"
            " UNION ALL SELECT tableoid, oid, stxnamespace FROM pg_statistic_ext"
            " UNION ALL SELECT tableoid, oid, collnamespace FROM pg_collation"
            "  WHERE collname !~ '-x-icu$' AND (collcollate IS NULL OR collprovider <> 'c'"
            "  OR strpos(collcollate, collname) <> 1)"
            ") AS o (class, oid, namespace) JOIN pg_namespace AS n ON n.oid = namespace"
            " WHERE nspname IN ('pg_catalog', 'information_schema') AND n.oid < %s"
            " AND o.oid >= %s AND NOT EXISTS (SELECT FROM pg_depend"
            " WHERE classid = class AND objid = o.oid AND deptype IN ('e', 'i', 'a')) LIMIT 5",
            [FIRST_USER_OID, FIRST_USER_OID],
            database=database,
        )
        for name in dict.fromkeys(name for (name,) in (*tables, *objects)):
            yield (
                f"pg_upgrade would lose the {name} in the database {database}, because it is in "
                "a system schema; move it to another schema or drop it"
            )


def _find_omissions(queries: LocalQueries) -> Iterator[str]:
    """Yield a note for what pg_dump omits: invalid indexes, versions of extensions, and changes to
    built-in objects.
    """
    for name in queries.values(
        "SELECT spcname FROM pg_tablespace WHERE spcname ~ '^pg_' AND spcoptions IS NOT NULL"
    ):
        yield f"the options of the tablespace {name} are lost; set them again afterward"
    for database in queries.databases():
        for name in queries.values(
            "SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class ON oid = indexrelid"
            " WHERE NOT indisvalid AND relkind = 'i'",
            database=database,
        ):
            yield f"the invalid index {name} in the database {database} is dropped"
        for name in queries.values(
            "SELECT name FROM pg_available_extensions"
            " WHERE installed_version <> default_version ORDER BY 1",
            database=database,
        ):
            yield (
                f"the rehearsal has the default version of the extension {name}, but the "
                f"database {database} has another, on which pg_upgrade may still fail; run "
                "`ALTER EXTENSION ... UPDATE` first"
            )
        for (name,) in queries.rows(
            "SELECT DISTINCT mapcfg::regconfig::text FROM pg_ts_config_map"
            " WHERE mapcfg < %s AND mapdict >= %s",
            [FIRST_USER_OID, FIRST_USER_OID],
            database=database,
        ):
            yield (
                f"the changes to the built-in text search configuration {name} in the database "
                f"{database} are lost; repeat them afterward"
            )


def _check_inherited_not_null(queries: LocalQueries) -> Iterator[str]:
    """Yield a problem for each column that lacks its parent's NOT NULL. pg_upgrade fails on
    it, but the rehearsal does not, because restoring a dump adds the constraint.
    """
    for database in queries.databases():
        for table, column in queries.rows(
            "SELECT DISTINCT inhrelid::regclass::text, quote_ident(child.attname)"
            " FROM pg_inherits JOIN pg_attribute AS parent ON parent.attrelid = inhparent"
            " JOIN pg_attribute AS child"
            "  ON child.attrelid = inhrelid AND child.attname = parent.attname"
            " WHERE parent.attnotnull AND NOT child.attnotnull ORDER BY 1, 2",
            database=database,
        ):
            yield (
                f"a column in the database {database} lacks the NOT NULL of its parent table; "
                f"run `ALTER TABLE {table} ALTER {column} SET NOT NULL`"
            )


def _check_initial_privileges(queries: LocalQueries) -> Iterator[str]:
    """Yield a problem for each extension whose recorded privileges name a dropped role."""
    for database in queries.databases():
        for name in queries.values(
            "SELECT DISTINCT quote_ident(extname) FROM pg_init_privs"
            " JOIN pg_depend ON (classid, objid, deptype) = (classoid, objoid, 'e')"
            " JOIN pg_extension ON pg_extension.oid = refobjid, aclexplode(initprivs)"
            " WHERE NOT ARRAY[grantor, grantee] <@ (ARRAY(SELECT oid FROM pg_roles) || 0::oid)",
            database=database,
        ):
            yield (
                f"pg_init_privs names a dropped role for the extension {name} in the database "
                f"{database}, on which pg_upgrade fails; drop the extension and create it again"
            )


def _check_archiving(options: PostgresOptions, queries: LocalQueries) -> Iterator[str]:
    """Yield a problem if archiving is failing or far behind."""
    ((is_archiving, has_failed),) = queries.rows(
        "SELECT current_setting('archive_mode') <> 'off',"
        " last_failed_time > coalesce(last_archived_time, '-infinity')"
        " FROM pg_stat_archiver"
    )
    age = 0.0 if has_failed else OVERDUE_AGE
    if is_archiving and (file := find_overdue_wal_file(options, age)):
        yield (
            f"{file} is not archived yet, and the old WAL would be deleted; repair WAL "
            "archiving or let it catch up"
        )


def _check_consumers(queries: LocalQueries) -> Iterator[str]:
    """Yield a problem for each connected logical consumer that does not confirm the WAL that
    exists now. The shutdown would disconnect it, and pg_upgrade would then reject its slot.
    """
    (lsn,) = queries.values("SELECT pg_current_wal_flush_lsn()::text")
    deadline = time.monotonic() + CONFIRM_TIMEOUT
    while (
        behind := queries.rows(
            "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"
            " AND NOT temporary AND active"
            " AND coalesce(confirmed_flush_lsn, '0/0') < %s::pg_lsn ORDER BY 1",
            [lsn],
        )
    ) and time.monotonic() < deadline:
        queries.cancel.wait(CONFIRM_POLL_INTERVAL)
    for (name,) in behind:
        yield (
            f"the consumer of the logical slot {name} has not confirmed the WAL up to {lsn} "
            f"within {CONFIRM_TIMEOUT:.0f} s, and pg_upgrade requires that it has confirmed all "
            "WAL; let it catch up, or drop the slot"
        )


def _check_subscribed_tables(queries: LocalQueries) -> Iterator[str]:
    """Yield a problem for each subscription whose state pg_upgrade rejects."""
    for database in queries.databases():
        for name in queries.values(
            "SELECT DISTINCT subname FROM pg_subscription_rel"
            " JOIN pg_subscription AS s ON s.oid = srsubid WHERE srsubstate NOT IN ('i', 'r')",
            database=database,
        ):
            yield f"the subscription {name} is still synchronizing tables; let it finish"


def read_slots(queries: LocalQueries) -> tuple[SlotView, ...]:
    """Return the slots that outlive their sessions, without their positions."""
    return tuple(
        SlotView(
            name=name,
            type=kind,
            database=database,
            plugin=plugin,
            active=is_active,
            restart_lsn=None,
            confirmed_flush_lsn=None,
            has_xmin=has_xmin,
            wal_status=None,
            failover=failover == "true",
        )
        for name, kind, database, plugin, is_active, has_xmin, failover in queries.rows(
            "SELECT slot_name, slot_type, database, plugin, active, xmin IS NOT NULL,"
            " to_jsonb(s) ->> 'failover' FROM pg_replication_slots AS s"
            " WHERE to_jsonb(s) ->> 'temporary' IS DISTINCT FROM 'true' ORDER BY 1"
        )
    )
