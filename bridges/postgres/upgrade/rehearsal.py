"""Try the new version on this host, with private servers in the workspace."""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.postgres.guc.server_check import find_rejected_values, is_accepted
from regnal.bridges.postgres.guc.values import as_text
from regnal.bridges.postgres.pgdata.conninfo import local_dsn
from regnal.bridges.postgres.process.run import (
    CancelToken,
    clean_environment,
    run_program,
)
from regnal.bridges.postgres.process.versions import for_version
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    StatementFailed,
    connect,
)
from regnal.bridges.postgres.server.shared_state import APPLICATION_NAME
from regnal.bridges.postgres.upgrade.pg_upgrade import create_cluster, run_pg_upgrade
from regnal.bridges.postgres.upgrade.programs import (
    PORT,
    TIMEOUT,
    Programs,
    error_lines,
)
from regnal.bridges.postgres.upgrade.source import (
    FIRST_USER_OID,
    PERMITTED_PLUGINS,
    QUERY_TIMEOUT,
    SLOTS_SURVIVE_SINCE,
    LocalQueries,
    SourceCluster,
)
from regnal.messages.base import Seconds

SCHEMA_TIMEOUT: Seconds = 3600.0
"""Timeout for each step whose duration depends on the size of the schema."""

CONFIG_FILE_ERROR = "F0000"

AUTHENTICATION_SETTINGS = (
    "hba_file",
    "ident_file",
    "ssl",
    "ssl_ca_file",
    "ssl_cert_file",
    "ssl_ciphers",
    "ssl_crl_dir",
    "ssl_crl_file",
    "ssl_dh_params_file",
    "ssl_key_file",
    "ssl_max_protocol_version",
    "ssl_min_protocol_version",
    "ssl_passphrase_command",
)
"""Settings whose errors a reload ignores, but which keep a server from starting."""

UNSHARED_SETTINGS = (
    "archive_mode",
    "fsync",
    "huge_pages",
    "logging_collector",
    "max_worker_processes",
    "min_dynamic_shared_memory",
    "port",
    "shared_buffers",
    "shared_memory_type",
)
"""Settings with which a private server would take the running server's memory or port, or
would do more than start.
"""

LIBRARY_SETTINGS = (
    "archive_library",
    "local_preload_libraries",
    "session_preload_libraries",
)


def find_missing_software(
    programs: Programs, queries: LocalQueries, source: SourceCluster, version: int
) -> Iterator[str]:
    """Yield the extensions and libraries in use that the new version lacks.

    Raises OperationError if it does not start with the preloaded libraries and the
    authentication files, and OSError, SessionFailed, StatementFailed and Cancelled.
    """
    extensions, libraries = _software_in_use(queries)
    plugins = _output_plugins(queries, source)
    if "citus" in extensions:
        yield "the extension citus is in use; pg_upgrade alone would lose its metadata"
        return
    data_dir = programs.directory / "trial"
    create_cluster(programs, source, version, data_dir)
    settings = _present_parameters(programs, queries, version)
    settings |= _new_parameters(programs, queries, version)
    for name, value in queries.rows(
        "SELECT name, setting FROM pg_settings WHERE name = ANY(%s) AND setting <> ''",
        [list(AUTHENTICATION_SETTINGS)],
    ):
        is_path = name.endswith(("_file", "_dir"))
        settings[name] = str(programs.options.data_dir / value) if is_path else value
    with programs.server(version, data_dir, settings):
        pass
    with (
        programs.server(version, data_dir) as sockets,
        _private_session(sockets, source.owner, programs.cancel) as session,
    ):
        rows = session.query(
            "SELECT name FROM pg_available_extensions", timeout=QUERY_TIMEOUT
        )
        for name in sorted(extensions - {row[0] for row in rows}):
            yield f"the extension {name} is not installed for PostgreSQL {version}"
        for name in sorted(libraries | plugins):
            try:
                session.query("LOAD %s", [name], timeout=QUERY_TIMEOUT)
            except StatementFailed as error:
                yield f"PostgreSQL {version} cannot load the library {name}: {error}"
        for (permitted,) in session.query(
            "SELECT setting FROM pg_settings WHERE name = %s",
            [PERMITTED_PLUGINS],
            timeout=QUERY_TIMEOUT,
        ):
            for name in sorted(plugins - _split_libraries(permitted)):
                yield (
                    f"PostgreSQL {version} would reject the output plugin {name} of a logical "
                    f"slot; add it to {PERMITTED_PLUGINS} in postgresql.parameters"
                )
        yield from _try_dictionaries(queries, session, version)
    yield from _check_backup_tool(programs, data_dir, version)


def _try_dictionaries(
    queries: LocalQueries, session: PostgresSession, version: int
) -> Iterator[str]:
    """Yield a problem for each text search file that the new version cannot read on this host."""
    definitions = {
        definition
        for database in queries.databases()
        for (definition,) in queries.rows(
            "SELECT format('TEMPLATE = %%I, %%s', tmplname, dictinitoption)"
            " FROM pg_ts_dict AS d JOIN pg_ts_template AS t ON t.oid = dicttemplate"
            " WHERE d.oid >= %s AND t.oid < %s AND dictinitoption IS NOT NULL",
            [FIRST_USER_OID, FIRST_USER_OID],
            database=database,
        )
    }
    for number, definition in enumerate(sorted(definitions)):
        statement = f"CREATE TEXT SEARCH DICTIONARY trial{number} ({definition})"
        try:
            session.query(statement, timeout=TIMEOUT)
        except StatementFailed as error:
            if error.sqlstate == CONFIG_FILE_ERROR:
                yield f"PostgreSQL {version} lacks a text search file: {error}"


def _present_parameters(
    programs: Programs, queries: LocalQueries, version: int
) -> dict[str, str]:
    """Return the server's settings that a private server can share.

    Text values are omitted, because they name files, commands and other servers.
    """
    values: dict[str, str] = dict(
        queries.rows(
            "SELECT name, reset_val FROM pg_settings WHERE vartype <> 'string'"
            " AND source IN ('configuration file', 'command line') AND name <> ALL(%s)",
            [list(UNSHARED_SETTINGS)],
        )
    )
    rejected = find_rejected_values(for_version(programs.options, version), values)
    return {name: value for name, value in values.items() if name not in rejected}


def _new_parameters(
    programs: Programs, queries: LocalQueries, version: int
) -> dict[str, str]:
    """Return the configured parameters that take effect only with the new version."""
    known = set(queries.values("SELECT lower(name) FROM pg_settings"))
    options = for_version(programs.options, version)
    texts = {name.lower(): as_text(value) for name, value in options.parameters.items()}
    return {
        name: text
        for name, text in texts.items()
        if text is not None and name not in known and is_accepted(options, name, text)
    }


def try_preloaded_libraries(programs: Programs, version: int) -> None:
    """Start an empty cluster with the configured `shared_preload_libraries`. Raises
    OperationError, OSError and Cancelled.
    """
    parameters, data_dir = programs.options.parameters, programs.directory / "trial"
    settings = {
        name: str(parameters[name])
        for name in ("dynamic_library_path", "shared_preload_libraries")
        if parameters.get(name)
    }
    if settings:
        programs.check(
            version, "initdb", "--no-sync", "--locale=C", f"--pgdata={data_dir}"
        )
        with programs.server(version, data_dir, settings):
            pass


def _check_backup_tool(
    programs: Programs, data_dir: Path, version: int
) -> Iterator[str]:
    """Yield a problem if the backup tool could not archive the new version's WAL."""
    argv = [
        word.replace("{data}", str(data_dir)).replace(
            "{directory}", str(programs.directory)
        )
        for word in programs.options.after_upgrade.trial
    ]
    if not argv:
        return
    # The tool's environment variables could select the real repository.
    path = f"PATH={clean_environment()['PATH']}"
    result = run_program(
        ["env", "-i", path, *argv], cancel=programs.cancel, timeout=TIMEOUT
    )
    if result.exit_status:
        error = " ".join(error_lines(result.output) or result.output.split()[-40:])
        yield f"{argv[0]} does not work with PostgreSQL {version} ({error}); update it"


def rehearse(
    programs: Programs, queries: LocalQueries, source: SourceCluster, version: int
) -> tuple[Seconds, list[str]]:
    """Run pg_upgrade on a copy of the schema. Return its duration, and the errors that
    occurred in making the copy. Raises OperationError, OSError, SessionFailed, StatementFailed and
    Cancelled.
    """
    options, directory = programs.options, programs.directory
    old, new, dump = directory / "old", directory / "new", directory / "schema.sql"
    password = options.superuser.password
    programs.check(
        source.version,
        "pg_dumpall",
        "--schema-only",
        "--no-tablespaces",
        "--no-subscriptions",
        "--no-role-passwords",
        "--lock-wait-timeout=30s",
        f"--dbname={local_dsn(options, libpq_version=source.version * 10000)}",
        f"--database={options.database}",
        f"--file={dump}",
        timeout=SCHEMA_TIMEOUT,
        env={"PGPASSWORD": password} if password else None,
    )
    create_cluster(programs, source, source.version, old)
    with programs.server(source.version, old) as sockets:
        restored = programs.run(
            source.version,
            "psql",
            "--no-psqlrc",
            "--quiet",
            f"--host={sockets}",
            f"--port={PORT}",
            f"--username={source.owner}",
            "--dbname=postgres",
            f"--file={dump}",
            timeout=SCHEMA_TIMEOUT,
            # The dump restores the settings of roles and databases before their objects.
            env={"PGOPTIONS": "-c default_transaction_read_only=off"},
        )
        with _private_session(sockets, source.owner, programs.cancel) as session:
            _copy_passwords(queries, session)
    errors = [
        one for one in error_lines(restored.stderr) if "already exists" not in one
    ]
    create_cluster(programs, source, version, new)
    started_at = time.monotonic()
    run_pg_upgrade(
        programs, source.owner, (source.version, old), (version, new), SCHEMA_TIMEOUT
    )
    return time.monotonic() - started_at, errors


def _copy_passwords(queries: LocalQueries, session: PostgresSession) -> None:
    """Give the copy's roles their password hashes, which a library such as passwordcheck can
    reject when pg_upgrade restores them. An update of the catalog bypasses that library.
    """
    rows = queries.rows(
        "SELECT rolname, rolpassword FROM pg_authid WHERE rolpassword <> ''"
    )
    for statement in ("SET role = none", "SET default_transaction_read_only = off"):
        session.query(statement, timeout=QUERY_TIMEOUT)
    session.query(
        "UPDATE pg_catalog.pg_authid SET rolpassword = hash"
        " FROM unnest(%s::text[], %s::text[]) AS given (name, hash) WHERE rolname = name",
        [[name for name, _ in rows], [hashed for _, hashed in rows]],
        timeout=TIMEOUT,
    )


def _software_in_use(queries: LocalQueries) -> tuple[set[str], set[str]]:
    """Return the names of the extensions and of the libraries that any database uses."""
    extensions: set[str] = set()
    libraries: set[str] = set()
    for database in queries.databases():
        for kind, name in queries.rows(
            "SELECT 'extension', extname::text FROM pg_extension UNION"
            " SELECT 'library', probin FROM pg_proc WHERE probin <> '' AND oid >= %s",
            [FIRST_USER_OID],
            database=database,
        ):
            (extensions if kind == "extension" else libraries).add(name)
    for parameter, setting in queries.rows(
        "SELECT name, setting FROM (SELECT name, setting FROM pg_settings UNION"
        " SELECT option_name, option_value FROM pg_db_role_setting,"
        " pg_options_to_table(setconfig)) AS settings WHERE name = ANY(%s)",
        [list(LIBRARY_SETTINGS)],
    ):
        names = _split_libraries(setting)
        if parameter == "local_preload_libraries":
            # Any user can set this, but the server accepts only files in this directory.
            names_in_directory = (name.rpartition("/")[2] for name in names)
            libraries.update(f"$libdir/plugins/{name}" for name in names_in_directory)
        else:
            libraries.update(names)
    return extensions, libraries


def _output_plugins(queries: LocalQueries, source: SourceCluster) -> set[str]:
    """Return the plugins of the logical slots that pg_upgrade transfers."""
    if source.version < SLOTS_SURVIVE_SINCE:
        return set()
    return set(
        queries.values(
            "SELECT plugin::text FROM pg_replication_slots"
            " WHERE slot_type = 'logical' AND NOT temporary"
        )
    )


def _split_libraries(setting: str) -> set[str]:
    return {one.strip(' "') for one in setting.split(",")} - {""}


def _private_session(
    sockets: Path, user: str, cancel: CancelToken
) -> contextlib.closing[PostgresSession]:
    parameters = {
        "host": str(sockets),
        "hostaddr": "",
        "port": PORT,
        "user": user,
        "dbname": "postgres",
    }
    return contextlib.closing(
        connect(parameters, application_name=APPLICATION_NAME, cancel=cancel)
    )
