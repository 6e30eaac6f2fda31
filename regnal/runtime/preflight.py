"""Read-only checks of the host that run before the daemon starts or writes anything.

Each problem is one line that names the option, the cause and the remedy. A problem
prevents startup only if the member could not serve anyway, or if running would endanger
data. A daemon that runs can repair some problems, and retries until others are gone.
"""

import os
import pwd
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from regnal.bridges.host.files import is_directory, path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.guc.rules import MalformedRule, parse_version
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.authentication_files import (
    configuration_errors,
    ignored_lists,
)
from regnal.bridges.postgres.pgdata.binary_version import (
    OLDEST_SUPPORTED,
    binary_version,
    major_of,
)
from regnal.bridges.postgres.pgdata.conninfo import hosts_used_locally
from regnal.bridges.postgres.pgdata.data_directory import (
    WAL_DIRECTORY,
    examine,
    is_empty,
)
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.process.run import find_binary
from regnal.bridges.postgres.provision.replica_methods import BASEBACKUP
from regnal.bridges.postgres.server.pgpass import needs_passfile
from regnal.bridges.watchdog.device import DeviceUnusable, check_device
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.log_setup import FILE_NAME as LOG_FILE_NAME
from regnal.configuration.placeholders import placeholder_problems
from regnal.configuration.problems import ConfigurationProblem
from regnal.configuration.schema_cluster import (
    MIN_LOOP_WAIT,
    MIN_RETRY_TIMEOUT,
    MIN_TTL,
)
from regnal.configuration.tree import Document
from regnal.journal.paths import default_directory
from regnal.messages.cluster import PRIORITY_TAGS
from regnal.runtime.client_options import HasConfiguration, dcs_options
from regnal.runtime.options import journal_options, postgres_options
from regnal.runtime.reachability import (
    can_listen,
    connect_problems,
    dcs_connection_problems,
    listen_problems,
    listen_problems_by_host,
)

_PathCheck = Callable[[str, Path], Iterator[ConfigurationProblem]]

PROGRAMS = (
    "pg_ctl",
    "initdb",
    "pg_controldata",
    "pg_basebackup",
    "postgres",
    "pg_isready",
)

_PROVISIONING_PROGRAMS = ("initdb", "pg_basebackup")
"""Programs that are needed only to create a data directory."""

_RESTAPI_FILES = (("restapi", ("certfile", "keyfile", "cafile")),)
_CTL_FILES = (("ctl", ("cacert", "certfile", "keyfile")),)
_DCS_FILES = tuple((name, backend.files) for name, backend in DCS_TYPES.items())
"""Options that name a file which must be readable."""

_PUBLISHING_FILES = (
    ("nats", ("credentials", "cafile", "certfile", "keyfile")),
    ("otel", ("cafile", "certfile", "keyfile")),
)
"""File options for publishing. A missing file disables publishing but does not prevent
startup.
"""


def startup_problems(effective: HasConfiguration) -> list[ConfigurationProblem]:
    """Return the problems that prevent the daemon from running on this host, and make
    it exit with status 1.
    """
    problems = [*_check_user(), *_check_host(effective), *_check_ports(effective)]
    return [problem for problem in problems if problem.is_fatal]


def startup_warnings(effective: HasConfiguration) -> list[str]:
    """Return warnings about problems that need attention but do not prevent startup."""
    problems = [
        *_check_host(effective),
        *_check_ports(effective),
        # An existing cluster may depend on such a password. Only a bootstrap is refused.
        *_as_warnings(placeholder_problems(effective.document)),
    ]
    return [str(problem) for problem in problems if not problem.is_fatal]


def _check_host(effective: HasConfiguration) -> Iterator[ConfigurationProblem]:
    document, options = effective.document, postgres_options(effective)
    yield from _check_programs(options)
    yield from _check_data_directory(options)
    yield from _fatal_if(not _has_data(options), _check_postgres_paths(options))
    yield from _check_log_directory(document)
    uses_tls = bool(document["restapi"].get("certfile"))
    yield from _fatal_if(uses_tls, _check_files(document, _RESTAPI_FILES))
    yield from _check_files(document, _DCS_FILES)
    yield from _as_warnings(_check_files(document, (*_CTL_FILES, *_PUBLISHING_FILES)))
    # Losing the history is bad, but not running is worse.
    yield from _as_warnings(_check_journal(effective))


def _check_ports(
    effective: HasConfiguration, *, may_wait: bool = True
) -> Iterator[ConfigurationProblem]:
    """Yield the problems with the listen addresses. With `may_wait`, a member that has data
    may wait for PostgreSQL's port.
    """
    document, options = effective.document, postgres_options(effective)
    yield from listen_problems(document, with_postgresql=False)
    if find_postmaster(options.data_dir) is not None:
        return  # The port is expected to be in use.
    problems = listen_problems_by_host(document, "postgresql")
    if problems and not can_listen(document, "postgresql"):
        yield from _fatal_if(not (may_wait and _has_data(options)), problems.values())
        return
    # PostgreSQL starts with the remaining addresses. If the daemon's own is not among
    # them, its sessions could reach another server, and promote or reconfigure that one.
    for host, problem in problems.items():
        yield replace(problem, is_fatal=host in hosts_used_locally(options))


def _has_data(options: PostgresOptions) -> bool:
    """Return True if the member can serve without a bootstrap or a clone."""
    return os.access(options.data_dir / "PG_VERSION", os.F_OK)


def _fatal_if(
    is_fatal: bool, problems: Iterable[ConfigurationProblem]
) -> Iterator[ConfigurationProblem]:
    return (replace(problem, is_fatal=is_fatal) for problem in problems)


def _as_warnings(
    problems: Iterable[ConfigurationProblem],
) -> Iterator[ConfigurationProblem]:
    return _fatal_if(False, problems)


def validation_problems(
    effective: HasConfiguration, *, with_ports: bool = True
) -> list[ConfigurationProblem]:
    """Return the host and network problems that `validate-config` reports in addition
    to schema errors.

    A problem is marked as fatal if it prevents the daemon from running, or PostgreSQL
    from listening on any address, or if it is a placeholder.
    """
    at_startup = list(_check_host(effective))
    if with_ports:
        at_startup += _check_ports(effective, may_wait=False)
    options = postgres_options(effective)
    others = [
        *connect_problems(effective.document),
        *_check_tags(effective.document["tags"]),
        *_check_minimums(effective.document.get("bootstrap", {}).get("dcs", {})),
        *_check_foreign_data(options),
        *_check_authentication_rules(options),
        *_check_watchdog(effective.document["watchdog"]),
    ]
    return [
        *placeholder_problems(effective.document),
        *at_startup,
        *_as_warnings(others),
        *dcs_connection_problems(dcs_options(effective)),
    ]


def _check_authentication_rules(
    options: PostgresOptions,
) -> Iterator[ConfigurationProblem]:
    """Yield the authentication rules that are ignored, and PostgreSQL's errors for the
    others. The latter requires a data directory and a non-root user.
    """
    for option, reason, remedy in ignored_lists(options):
        yield ConfigurationProblem(option, f"is ignored, because {reason}", remedy)
    if os.geteuid() != 0:
        for option, error in configuration_errors(options):
            yield ConfigurationProblem(
                option, f"PostgreSQL rejects it: {error}", "correct the line"
            )


def _check_tags(tags: Mapping[str, Any]) -> Iterator[ConfigurationProblem]:
    """Yield a problem for each pair of tags that set the same thing. The daemon only
    warns about these.
    """
    for flag, number in PRIORITY_TAGS.items():
        if flag in tags and number in tags:
            yield ConfigurationProblem(
                f"tags.{flag}",
                f"is set together with tags.{number}",
                "remove one of them",
            )


def _check_minimums(dynamic: Mapping[str, Any]) -> Iterator[ConfigurationProblem]:
    """Yield a problem for each `bootstrap.dcs` value that the daemon would raise to its
    minimum.
    """
    for name, minimum in (
        ("ttl", MIN_TTL),
        ("loop_wait", MIN_LOOP_WAIT),
        ("retry_timeout", MIN_RETRY_TIMEOUT),
        ("synchronous_node_count", 1),
    ):
        value = dynamic.get(name, minimum)
        if value < minimum:
            yield ConfigurationProblem(
                f"bootstrap.dcs.{name}",
                f"{value} is less than {minimum}",
                f"set it to {minimum} or more",
            )


def _check_watchdog(section: Mapping[str, Any]) -> Iterator[ConfigurationProblem]:
    """Yield a problem if a required watchdog is unusable, because the member could then
    never be the leader (WDOG-04).
    """
    if section["mode"] != "required":
        return
    path = Path(section["device"])
    try:
        check_device(path, section["driver"])
    except (DeviceUnusable, OSError) as error:
        text = error.strerror if isinstance(error, OSError) else None
        yield ConfigurationProblem(
            "watchdog.device",
            f"{path} cannot be used: {text or error}; this member could never be the "
            "leader",
            f"load a driver, such as softdog, and let the user {_user_name()} write to "
            "it, or set watchdog.mode to automatic",
        )


def _check_user() -> Iterator[ConfigurationProblem]:
    if os.geteuid() == 0:
        yield ConfigurationProblem(
            "user",
            "PostgreSQL refuses to run as root",
            "start the daemon as the user that owns the data directory",
        )


def _check_programs(options: PostgresOptions) -> Iterator[ConfigurationProblem]:
    missing = []
    for name in PROGRAMS:
        try:
            find_binary(options, name)
        except OperationError:
            missing.append(name)
    if missing:
        location = options.bin_dir or "the directories of PATH"
        names = ", ".join(options.bin_names.get(name, name) for name in missing)
        can_serve = _has_data(options) and set(missing) <= set(_PROVISIONING_PROGRAMS)
        yield ConfigurationProblem(
            "postgresql.bin_dir",
            f"{names} not found in {location}",
            "set it to the directory of the PostgreSQL binaries, such as "
            "/usr/lib/postgresql/15/bin",
            is_fatal=not can_serve,
        )
        if not can_serve:
            return
    version = major_of(binary_version(options))
    if 0 < version < OLDEST_SUPPORTED:
        yield ConfigurationProblem(
            "postgresql.bin_dir",
            f"the binaries in {options.bin_dir or 'PATH'} are for PostgreSQL "
            f"{_format_major_version(version)}, which Regnal does not support",
            f"upgrade to PostgreSQL {_format_major_version(OLDEST_SUPPORTED)} or later",
        )


def _check_data_directory(options: PostgresOptions) -> Iterator[ConfigurationProblem]:
    """Yield problems with the data directory's ownership, permissions and PostgreSQL
    version.
    """
    data_dir, path = options.data_dir, "postgresql.data_dir"
    try:
        if not path_exists(data_dir):
            yield from _check_creatable(path, data_dir)
            return
        status = data_dir.stat()
        names = {entry.name for entry in data_dir.iterdir()}
    except NotADirectoryError:
        yield ConfigurationProblem(
            path, f"{data_dir} is not a directory", "specify a directory"
        )
        return
    except OSError as error:
        yield ConfigurationProblem(
            path,
            f"{data_dir} cannot be read: {error.strerror}",
            f"make the user {_user_name()} its owner",
        )
        return
    if not os.access(data_dir, os.W_OK | os.X_OK):
        yield ConfigurationProblem(
            path,
            f"{data_dir} cannot be written by the user {_user_name()}",
            "make this user its owner",
        )
    elif "PG_VERSION" in names and os.geteuid() not in (0, status.st_uid):
        yield ConfigurationProblem(
            path,
            f"{data_dir} does not belong to the user {_user_name()}",
            "run the daemon as its owner",
        )
    elif status.st_mode & (stat.S_IWGRP | stat.S_IRWXO) and "PG_VERSION" in names:
        yield ConfigurationProblem(
            path,
            f"{data_dir} has mode {stat.S_IMODE(status.st_mode):04o}, "
            "with which PostgreSQL does not start",
            "the daemon sets it to 0700 before it starts PostgreSQL",
            is_fatal=False,
        )
    if "PG_VERSION" in names:
        yield from _check_version(options)


def _check_version(options: PostgresOptions) -> Iterator[ConfigurationProblem]:
    file = options.data_dir / "PG_VERSION"
    try:
        text = file.read_text().strip()
        data_version = major_of(parse_version(text))
    except (OSError, UnicodeDecodeError, MalformedRule) as error:
        yield ConfigurationProblem(
            "postgresql.data_dir", f"{file} cannot be used: {error}", "restore it"
        )
        return
    binaries_version = major_of(binary_version(options))
    if binaries_version and data_version != binaries_version:
        yield ConfigurationProblem(
            "postgresql.data_dir",
            f"{options.data_dir} is for PostgreSQL {text}, but the binaries in "
            f"{options.bin_dir or 'PATH'} are for {_format_major_version(binaries_version)}",
            "set postgresql.bin_dir to the binaries of that version, or upgrade the "
            "data with pg_upgrade",
        )


def _check_foreign_data(options: PostgresOptions) -> Iterator[ConfigurationProblem]:
    """Yield a problem if the data directory contains something other than a PostgreSQL
    cluster. The daemon could overwrite it.
    """
    data_dir, path = options.data_dir, "postgresql.data_dir"
    try:
        if not is_directory(data_dir) or is_empty(data_dir):
            return
        lacks_version = not path_exists(data_dir / "PG_VERSION")
        lacks_wal = not is_directory(data_dir / WAL_DIRECTORY)
    except OSError:
        return  # reported by `_check_data_directory`
    if lacks_version or lacks_wal:
        missing = "PG_VERSION" if lacks_version else "pg_wal"
        yield ConfigurationProblem(
            path,
            f"{data_dir} is not empty and has no {missing}",
            "specify an empty directory or one created by initdb",
        )


def _check_postgres_paths(options: PostgresOptions) -> Iterator[ConfigurationProblem]:
    """Yield problems with the files that the daemon writes for PostgreSQL."""
    if needs_passfile(options):
        yield from _check_writable_file("postgresql.pgpass", options.pgpass)
    if options.config_dir != options.data_dir and not _may_be_created_by_method(
        options
    ):
        yield from _check_writable_directory(
            "postgresql.config_dir", options.config_dir
        )


def _check_log_directory(document: Document) -> Iterator[ConfigurationProblem]:
    """Yield a problem if the log directory is not writable. If its file is, only the
    rotation fails.
    """
    log_dir = document["log"].get("dir")
    if log_dir is not None:
        directory = Path(log_dir).absolute()
        yield from _fatal_if(
            not os.access(directory / LOG_FILE_NAME, os.W_OK),
            _check_writable_directory("log.dir", directory),
        )


def _may_be_created_by_method(options: PostgresOptions) -> bool:
    """Return True if a custom bootstrap or replica method may still create the missing
    configuration directory.
    """
    try:
        if path_exists(options.config_dir) or examine(options) not in (
            "missing",
            "empty",
        ):
            return False
    except OSError:
        return False
    has_methods = any(name != BASEBACKUP for name in options.create_replica_methods)
    return has_methods or options.bootstrap.get("method", "initdb") != "initdb"


def _check_journal(effective: HasConfiguration) -> Iterator[ConfigurationProblem]:
    directory = journal_options(effective).directory
    default = default_directory(postgres_options(effective).data_dir)
    is_fallback = not effective.document["journal"].get("dir") and directory != default
    # A fallback that exists stays in use even after the default has become possible.
    if is_fallback and any(_check_creatable("journal.dir", default)):
        yield ConfigurationProblem(
            "journal.dir",
            f"is not set, and {default} cannot be created by the user {_user_name()}: the "
            f"journal is in {directory}",
            "set it to the desired directory",
        )
    if os.access(directory, os.F_OK):
        yield from _check_writable_directory("journal.dir", directory)
    else:
        yield from _check_creatable("journal.dir", directory)


def _reporting_errors(check: _PathCheck) -> _PathCheck:
    """Make it a problem if the path cannot be examined, as in a directory that the user cannot enter."""

    def checked(option: str, path: Path) -> Iterator[ConfigurationProblem]:
        try:
            yield from check(option, path)
        except OSError as error:
            yield ConfigurationProblem(
                option,
                f"{path} cannot be accessed by the user {_user_name()}: {error.strerror}",
                "specify a path that this user can access",
            )

    return checked


@_reporting_errors
def _check_writable_file(path: str, file: Path) -> Iterator[ConfigurationProblem]:
    if is_directory(file):
        yield ConfigurationProblem(path, f"{file} is a directory", "specify a file")
    elif not is_directory(file.parent):
        yield ConfigurationProblem(
            path,
            f"{file.parent} is not a directory",
            "create it, or specify another file",
        )
    elif not os.access(file if path_exists(file) else file.parent, os.W_OK):
        yield ConfigurationProblem(
            path,
            f"{file} cannot be written by the user {_user_name()}",
            "specify a file that this user can write",
        )


@_reporting_errors
def _check_writable_directory(
    path: str, directory: Path
) -> Iterator[ConfigurationProblem]:
    if not is_directory(directory):
        yield ConfigurationProblem(path, f"{directory} is not a directory", "create it")
    elif not os.access(directory, os.W_OK | os.X_OK):
        yield ConfigurationProblem(
            path,
            f"{directory} cannot be written by the user {_user_name()}",
            "make it writable for this user",
        )


@_reporting_errors
def _check_creatable(path: str, directory: Path) -> Iterator[ConfigurationProblem]:
    """Yield a problem if the nearest existing ancestor does not allow creating the
    directory.
    """
    ancestor = next(parent for parent in directory.parents if path_exists(parent))
    if not is_directory(ancestor) or not os.access(ancestor, os.W_OK | os.X_OK):
        yield ConfigurationProblem(
            path,
            f"{directory} cannot be created in {ancestor} by the user {_user_name()}",
            "create it and make this user its owner",
        )


def _check_files(
    document: Document, table: Iterable[tuple[str, tuple[str, ...]]]
) -> Iterator[ConfigurationProblem]:
    for section, names in table:
        for name in names:
            file = document.get(section, {}).get(name)
            if isinstance(file, str):
                yield from _check_readable(f"{section}.{name}", Path(file))


@_reporting_errors
def _check_readable(path: str, file: Path) -> Iterator[ConfigurationProblem]:
    if not os.access(file, os.R_OK):
        reason = "does not exist"
        if path_exists(file):
            reason = f"cannot be read by the user {_user_name()}"
        yield ConfigurationProblem(
            path, f"{file} {reason}", "correct the path or permissions"
        )


def _format_major_version(major: int) -> str:
    if major >= 100000:
        return str(major // 10000)
    return f"{major // 10000}.{major // 100 % 100}"


def _user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:  # a container's UID may have no name
        return str(os.geteuid())
