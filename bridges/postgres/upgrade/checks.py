"""Check that this member can be upgraded, without changing its server or its data."""

import contextlib
import os
import time
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.guc.server_check import find_rejected_values
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.binary_version import binary_version
from regnal.bridges.postgres.pgdata.config_paths import base_file, main_file
from regnal.bridges.postgres.pgdata.parameters import NOT_SETTABLE, exclude_names
from regnal.bridges.postgres.pgdata.volumes import entries, mount_points
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.process.versions import (
    bin_dir_candidates,
    data_version,
    for_version,
)
from regnal.bridges.postgres.replication.lifecycle import REPLAY_STALL_TIMEOUT
from regnal.bridges.postgres.replication.remote_connections import (
    connect_for_queries,
    upstream_from_url,
)
from regnal.bridges.postgres.server.archiving import OVERDUE_AGE, find_overdue_wal_file
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.recovery_files import AUTO_CONF
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.bridges.postgres.upgrade.debian import find_uninstall_hazard
from regnal.bridges.postgres.upgrade.indexes import find_outdated_indexes
from regnal.bridges.postgres.upgrade.install import read_remote_file
from regnal.bridges.postgres.upgrade.programs import Programs
from regnal.bridges.postgres.upgrade.rehearsal import (
    find_missing_software,
    rehearse,
    try_preloaded_libraries,
)
from regnal.bridges.postgres.upgrade.source import (
    QUERY_TIMEOUT,
    SLOTS_SURVIVE_SINCE,
    LocalQueries,
    SourceCluster,
    read_source,
)
from regnal.bridges.postgres.upgrade.swap import (
    cluster_entries_of,
    find_nested_locations,
)
from regnal.bridges.postgres.upgrade.workspace import (
    Workspace,
    stop_programs,
    tablespace_directories,
)
from regnal.messages.base import Bytes, Seconds
from regnal.messages.masking import masked_text
from regnal.messages.upgrade import UpgradeCheck

OLDEST_TARGET = 13
STANDBY_DECODING_SINCE = 16
NOT_NULL_CONSTRAINTS_SINCE = 18

ORIGINS_PARAMETER = "max_active_replication_origins"
ORIGINS_PARAMETER_SINCE = 18
DEFAULT_ORIGINS = 10

CATALOG_COPIES = 5
"""The rehearsal holds a dump and two clusters, and pg_upgrade makes another dump."""

SPARE_SEGMENTS = 32
"""Space for the private servers' WAL and their empty catalogs, in WAL segments."""

CONFIRM_TIMEOUT: Seconds = 30.0
"""Time allowed for logical consumers to confirm WAL. pg_recvlogical can take 20 seconds."""

CONFIRM_POLL_INTERVAL: Seconds = 0.25


def check_member(
    server: LocalServer, version: int, leader_url: str | None, cancel: CancelToken
) -> UpgradeCheck:
    """Check the upgrade to `version`. `leader_url` is None on the leader, which also
    rehearses it. Stopped data of that version are checked for an undo. Raises Cancelled.
    """
    options, queries = server.options, LocalQueries(server, cancel)
    if server.postmaster() is None and data_version(options.data_dir) == version:
        missing = tuple(map(masked_text, _check_undo(options, version, cancel)))
        return UpgradeCheck(version=version, problems=missing, notes=(), seconds=None)
    workspace = Workspace(options.data_dir)
    problems: list[str] = []
    notes: list[str] = []
    source, seconds, why_clone, names = None, None, None, ""
    try:
        source = read_source(queries)
        problems += _check_programs(options, source, version)
        if not problems:
            problems += _check_layout(options, version)
            problems += _check_space(options, queries, source)
            _check_parameters(options, queries, version, problems, notes)
            problems += _check_archive_library(queries, version)
            problems += _check_origins(options, queries, source, version)
            notes += _check_huge_pages(queries, version)
            if leader_url is None:
                notes += find_outdated_indexes(queries, source.version, version)
            if hazard := find_uninstall_hazard(options.data_dir, version):
                notes.append(hazard)
            if leader_url is None:
                _check_primary(options, queries, source, problems, notes)
                if not options.synchronous_mode:
                    (names,) = queries.values("SHOW synchronous_standby_names")
            else:
                notes += _check_standby_slots(queries, source)
                why_clone = _find_reason_to_clone(
                    options, queries, source, leader_url, notes
                )
                if why_clone is not None:
                    notes.append(
                        f"it will be cloned when it is upgraded, because {why_clone}"
                    )
        if not problems:
            programs = Programs(options, workspace.check, cancel)
            with _temporary_workspace(workspace):
                problems += find_missing_software(programs, queries, source, version)
                if not problems and leader_url is None:
                    seconds, errors = rehearse(programs, source, version)
                    notes += (
                        f"the rehearsal lacked an object, and pg_upgrade may fail on it: {e}"
                        for e in errors[:5]
                    )
    except (OperationError, SessionFailed, StatementFailed, OSError) as error:
        problems.append(str(error))
    return UpgradeCheck(
        version=source.version if source else None,
        problems=tuple(map(masked_text, problems)),
        notes=tuple(map(masked_text, notes)),
        seconds=seconds,
        needs_clone=why_clone is not None,
        own_standby_names=names,
    )


def _check_undo(
    options: PostgresOptions, version: int, cancel: CancelToken
) -> list[str]:
    """Return the problems with starting the old version under the current configuration."""
    if problems := list(_check_installed(options, version)):
        return problems
    workspace = Workspace(options.data_dir)
    try:
        with _temporary_workspace(workspace):
            try_preloaded_libraries(Programs(options, workspace.check, cancel), version)
    except (OperationError, OSError) as error:
        return [str(error)]
    return []


@contextlib.contextmanager
def _temporary_workspace(workspace: Workspace) -> Iterator[None]:
    workspace.create(workspace.check)
    try:
        yield
    finally:
        stop_programs(workspace.check, entries(workspace.check))
        workspace.remove(workspace.check)


def _check_programs(
    options: PostgresOptions, source: SourceCluster, version: int
) -> Iterator[str]:
    if version <= source.version:
        yield f"it runs PostgreSQL {source.version}; give a higher version"
    elif version < OLDEST_TARGET:
        yield f"the new version must be {OLDEST_TARGET} or later"
    else:
        yield from _check_installed(options, version)


def _check_installed(options: PostgresOptions, version: int) -> Iterator[str]:
    if binary_version(for_version(options, version)) // 10000 != version:
        candidates = bin_dir_candidates(options.bin_dir, version)
        if candidates:
            yield f"PostgreSQL {version} is not installed in {candidates[0]}; install it"
        else:
            yield (
                f"PostgreSQL {version} cannot be found, because postgresql.bin_dir has no "
                f"version number; set it to a directory or link such as "
                f"/opt/postgresql/{data_version(options.data_dir)}/bin, provide "
                f"/opt/postgresql/{version}/bin, and reload"
            )


def _check_layout(options: PostgresOptions, version: int) -> Iterator[str]:
    """Yield what would prevent the renames and hard links."""
    data_dir, mounted = options.data_dir, mount_points()
    for path in (*cluster_entries_of(data_dir), *entries(data_dir / "base")):
        if path.is_symlink() or path.resolve() in mounted:
            yield f"{path} is a link or a mount point; move it into the data directory"
    yield from find_nested_locations(data_dir, mounted)
    locations = [data_dir]
    for link in entries(data_dir / "pg_tblspc"):
        if link.is_symlink():
            locations.append(link.resolve())
        else:
            yield f"{link} is an in-place tablespace, which is not supported"
    for directory in tablespace_directories(data_dir, version):
        yield f"{directory} exists; delete it if no other cluster uses it"
    for location in locations:
        file, link = (location / f"pgsql_tmp.link{number}" for number in (1, 2))
        try:
            file.touch()
            link.unlink(missing_ok=True)
            os.link(file, link)
            link.unlink()
        except OSError as error:
            yield f"hard links cannot be created in {location}: {error.strerror}"
        with contextlib.suppress(OSError):
            file.unlink()


def _check_space(
    options: PostgresOptions, queries: LocalQueries, source: SourceCluster
) -> Iterator[str]:
    catalogs = sum(
        queries.values(
            "SELECT sum(pg_total_relation_size(oid))::bigint FROM pg_class"
            " WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'"
            " AND relname <> 'pg_largeobject'",
            database=database,
        )[0]
        for database in queries.databases()
    )
    needs: tuple[tuple[Path, Bytes], ...] = (
        (
            options.data_dir,
            CATALOG_COPIES * catalogs + SPARE_SEGMENTS * source.segment_size,
        ),
        (wal_directory(options.data_dir), 4 * source.segment_size),
    )
    for directory, needed in needs:
        for disk in measure_free_space([directory]):
            if disk.free < needed:
                yield (
                    f"{directory} has {disk.free >> 20} MB free, and the upgrade needs "
                    f"{needed >> 20} MB"
                )


def _check_parameters(
    options: PostgresOptions,
    queries: LocalQueries,
    version: int,
    problems: list[str],
    notes: list[str],
) -> None:
    """Report the settings that the new version rejects. The daemon omits or comments out
    those in its own files.
    """
    rows = queries.rows(
        "SELECT lower(name), setting, sourcefile FROM pg_file_settings"
        " WHERE name IS NOT NULL ORDER BY seqno"
    )
    values = exclude_names({name: value for name, value, _ in rows}, NOT_SETTABLE)
    rejected = find_rejected_values(for_version(options, version), values)
    managed = (main_file(options), base_file(options), options.data_dir / AUTO_CONF)
    for name, file in dict.fromkeys((name, Path(file)) for name, _, file in rows):
        if name not in rejected:
            continue
        is_managed = file.resolve() in map(Path.resolve, managed)
        # Without the directory, the note is the same on all members and is printed once.
        where = file.name if is_managed else file
        text = f"PostgreSQL {version} rejects {name} in {where} ({rejected[name]})"
        if is_managed:
            notes.append(f"{text}, so that setting will be dropped")
        else:
            problems.append(f"{text}; remove that line")


def _check_archive_library(queries: LocalQueries, version: int) -> Iterator[str]:
    """Version 15 ignores `archive_command` if a library is set. Later ones archive nothing."""
    values = queries.values(
        "SELECT reset_val FROM pg_settings WHERE name IN ('archive_command', 'archive_library')"
        " AND current_setting('archive_mode') <> 'off'"
    )
    if len(values) == 2 and all(values):
        yield (
            f"PostgreSQL {version} archives nothing if both archive_command and archive_library "
            "are set; remove archive_command"
        )


def _check_origins(
    options: PostgresOptions, queries: LocalQueries, source: SourceCluster, version: int
) -> Iterator[str]:
    """Yield a problem if the new version has too few replication origins, in which case it
    does not start. Earlier versions take that limit from max_replication_slots.
    """
    if not source.version < ORIGINS_PARAMETER_SINCE <= version:
        return
    (needed,) = queries.values("SELECT count(*) FROM pg_subscription")
    configured = {name.lower(): value for name, value in options.parameters.items()}
    limit = str(configured.get(ORIGINS_PARAMETER, ""))
    if needed > (int(limit) if limit.isdecimal() else DEFAULT_ORIGINS):
        yield (
            f"PostgreSQL {version} needs a replication origin for each of the {needed} "
            f"subscriptions; set {ORIGINS_PARAMETER} to "
            f"{max(needed, int(source.settings['max_replication_slots']))} in "
            "postgresql.parameters, where it is ignored until the upgrade"
        )


def _check_huge_pages(queries: LocalQueries, version: int) -> Iterator[str]:
    """Yield a note if the start depends on memory that the running server has reserved."""
    if queries.values("SELECT current_setting('huge_pages')") == ["on"]:
        yield (
            f"PostgreSQL {version} may need more huge pages, and does not start without "
            "them; reserve spare ones, or set huge_pages to try"
        )


def _check_primary(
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
    if source.version < NOT_NULL_CONSTRAINTS_SINCE:
        problems += _check_inherited_not_null(queries)
    problems += _check_initial_privileges(queries)
    problems += _check_archiving(options, queries)
    for name, is_active in queries.rows(
        "SELECT slot_name, active FROM pg_replication_slots"
        " WHERE slot_type = 'logical' AND NOT temporary ORDER BY 1"
    ):
        if source.version < SLOTS_SURVIVE_SINCE:
            notes.append(
                f"the logical slot {name} will be lost; its consumer misses the changes "
                "that it has not read, and must be resynchronized"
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
                "writes on its publisher first, and afterward enable it and run `REFRESH "
                "PUBLICATION WITH (copy_data = false)` before they resume"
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
    if queries.values("SELECT 1 FROM pg_largeobject_metadata LIMIT 1"):
        notes.append(
            "large objects lengthen the pause, and are not part of the rehearsal"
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


def _check_standby_slots(queries: LocalQueries, source: SourceCluster) -> Iterator[str]:
    """Yield a note for each logical slot from which a consumer may read on this standby."""
    if source.version < STANDBY_DECODING_SINCE:
        return
    for name in queries.values(
        "SELECT slot_name FROM pg_replication_slots AS s WHERE slot_type = 'logical'"
        " AND NOT temporary AND to_jsonb(s) ->> 'synced' IS DISTINCT FROM 'true' ORDER BY 1"
    ):
        yield (
            f"the logical slot {name} of this standby will be lost; a consumer that reads "
            "from it there must be resynchronized"
        )


def _find_reason_to_clone(
    options: PostgresOptions,
    queries: LocalQueries,
    source: SourceCluster,
    leader_url: str,
    notes: list[str],
) -> str | None:
    """Return the reason if this standby cannot be upgraded in place. Add a note if it would
    lose its data checksums.
    """
    ((delay, is_paused),) = queries.rows(
        "SELECT coalesce(max(setting::float8), 0) / 1000, pg_is_wal_replay_paused()"
        " FROM pg_settings WHERE name = 'recovery_min_apply_delay'"
    )
    if is_paused or delay >= REPLAY_STALL_TIMEOUT:
        cause = "is paused" if is_paused else "is delayed by recovery_min_apply_delay"
        return f"its WAL replay {cause}; the earlier state that it keeps will be lost"
    cancel = queries.cancel
    try:
        leader = upstream_from_url(leader_url)
        session = connect_for_queries(options, leader, {}, cancel=cancel)
        with contextlib.closing(session):
            read_remote_file(session, cancel, "PG_VERSION", 0, 1)
            ((leader_has_checksums,),) = session.query(
                "SELECT pg_catalog.current_setting('data_checksums') = 'on'",
                timeout=QUERY_TIMEOUT,
                cancel=cancel,
            )
    except (SessionFailed, StatementFailed) as error:
        return f"its rewind account cannot read files on the leader: {error}"
    if leader_has_checksums and not source.has_checksums:
        return "it lacks the data checksums that the leader has"
    if source.has_checksums and not leader_has_checksums:
        notes.append("it will lose its data checksums, because the leader has none")
    return None
