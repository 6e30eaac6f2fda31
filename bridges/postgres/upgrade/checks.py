"""Check that this member can be upgraded, without changing its server or its data."""

import contextlib
import os
from collections import Counter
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
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.server.recovery_files import AUTO_CONF
from regnal.bridges.postgres.server.shared_state import LocalServer
from regnal.bridges.postgres.upgrade.debian import find_uninstall_hazard
from regnal.bridges.postgres.upgrade.indexes import find_outdated_indexes
from regnal.bridges.postgres.upgrade.leader_checks import (
    check_initial_databases,
    check_leader,
    estimate_large_objects,
    estimate_statistics,
    read_slots,
)
from regnal.bridges.postgres.upgrade.programs import Programs, step_error
from regnal.bridges.postgres.upgrade.rehearsal import (
    find_missing_software,
    rehearse,
    try_preloaded_libraries,
)
from regnal.bridges.postgres.upgrade.source import (
    LocalQueries,
    SourceCluster,
    read_commit_state,
    read_source,
)
from regnal.bridges.postgres.upgrade.standby_checks import (
    check_standby_slots,
    find_reason_to_clone,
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
from regnal.messages.masking import masked_text
from regnal.messages.postgres import SlotView
from regnal.messages.reasons import because
from regnal.messages.upgrade import UpgradeCheck

OLDEST_TARGET = 13

ORIGINS_PARAMETER = "max_active_replication_origins"
ORIGINS_PARAMETER_SINCE = 18
DEFAULT_ORIGINS = 10

CATALOG_COPIES = 5
"""The rehearsal holds a dump and two clusters, and pg_upgrade makes another dump."""

CATALOG_GROWTH = 2
"""The new catalogs can be larger, because pg_upgrade leaves dead rows in them."""

TRANSACTION_STATUS_SIZE = """
SELECT coalesce(sum((pg_stat_file(directory || '/' || name, true)).size), 0)::bigint
  FROM unnest('{pg_xact,pg_multixact/members,pg_multixact/offsets}'::text[]) AS directory,
       pg_ls_dir(directory) AS name"""

SPARE_SEGMENTS = 32
"""Space for the private servers' WAL and their empty catalogs, in WAL segments."""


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
    slots: tuple[SlotView, ...] = ()
    awaited, commits = "", None
    source, seconds, why_clone, names = None, None, None, ""
    try:
        source = read_source(queries)
        commits = read_commit_state(queries) if source.version == version else None
        problems += _check_programs(options, source, version)
        if not problems:
            problems += _check_layout(options, version)
            problems += _check_space(options, queries, source)
            _check_parameters(options, queries, version, problems, notes)
            problems += _check_configuration_errors(queries)
            problems += _check_archive_library(queries, version)
            problems += _check_origins(options, queries, source, version)
            notes += _check_huge_pages(queries, version)
            if leader_url is None:
                notes += find_outdated_indexes(queries, source.version, version)
            if hazard := find_uninstall_hazard(options.data_dir, version):
                notes.append(hazard)
            if leader_url is None:
                problems += check_initial_databases(queries, version)
                check_leader(options, queries, source, problems, notes)
                slots = read_slots(queries)
                if (
                    not options.has_logical_slots
                    and not options.manages_synchronized_slots
                ):
                    (awaited,) = queries.values(
                        "SELECT coalesce(current_setting('synchronized_standby_slots', true), '')"
                    )
                if not options.synchronous_mode:
                    (names,) = queries.values("SHOW synchronous_standby_names")
            else:
                notes += check_standby_slots(queries, source)
                why_clone = find_reason_to_clone(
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
                    with _as_rehearsal():
                        seconds, errors = rehearse(programs, queries, source, version)
                    seconds += estimate_large_objects(queries, notes)
                    seconds += estimate_statistics(queries, version, notes)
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
        own_standby_slots=awaited,
        slots=slots,
        commits=commits,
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
def _as_rehearsal() -> Iterator[None]:
    """Keep an error from being mistaken for a failure on the real data."""
    try:
        yield
    except (OperationError, SessionFailed, StatementFailed, OSError) as error:
        raise step_error("the rehearsal on a copy of the schema", str(error)) from error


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
        yield str(
            because("UPGRADE_DIRECTORY_EXISTS", directory=str(directory.resolve()))
        )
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
    """Yield a problem for each volume that lacks space.

    A database's new catalogs are written to its default tablespace. The copies for the rehearsal
    and for the standbys are written to the data directory.
    """
    needs = Counter(
        {
            options.data_dir: SPARE_SEGMENTS * source.segment_size,
            wal_directory(options.data_dir): 4 * source.segment_size,
        }
    )
    ((status_size,),) = queries.rows(TRANSACTION_STATUS_SIZE)
    # pg_upgrade copies these files, and they are copied again for the standbys.
    needs[options.data_dir] += 2 * status_size
    for database in queries.databases():
        ((size, tablespace),) = queries.rows(
            "SELECT sum(pg_total_relation_size(oid))::bigint, (SELECT dattablespace::text"
            "  FROM pg_database WHERE datname = current_database())"
            " FROM pg_class WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r'"
            " AND relname <> 'pg_largeobject'",
            database=database,
        )
        needs[options.data_dir] += CATALOG_COPIES * size
        link = options.data_dir / "pg_tblspc" / tablespace
        if link.is_symlink():
            needs[link.resolve()] += CATALOG_GROWTH * size
    for disk in measure_free_space(needs):
        device = Path(disk.path).stat().st_dev
        needed = sum(
            size for path, size in needs.items() if path.stat().st_dev == device
        )
        if disk.free < needed:
            yield f"{disk.path} has {disk.free >> 20} MB free, and the upgrade needs {needed >> 20} MB"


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


def _check_configuration_errors(queries: LocalQueries) -> Iterator[str]:
    """Yield the errors that a reload ignores, but that would keep both versions from starting.

    The view also reports a changed setting that needs a restart, whether or not it was reloaded.
    """
    for file, line, name, error in queries.rows(
        "SELECT sourcefile, sourceline, name, error FROM pg_file_settings"
        " WHERE error IS NOT NULL ORDER BY seqno LIMIT 5"
    ):
        place = f"{file}, line {line}" if file else "the configuration"
        remedy = (
            "correct it, and reload or restart PostgreSQL" if name else "correct it"
        )
        yield f"{place}{f' ({name})' if name else ''}: {error}; {remedy}"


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
