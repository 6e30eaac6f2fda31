"""Write pg_hba.conf, pg_ident.conf and pg_hosts.conf from the configured lines.

Only PostgreSQL decides whether a line is valid. If it rejects one, the list is not installed
without that line, because the line could be a `reject` rule. As in a reload of PostgreSQL
itself, the previous rules stay in effect; `_fallback_lines` describes the exceptions.
"""

import bisect
import logging
import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from regnal.bridges.postgres.guc.values import as_text
from regnal.bridges.postgres.options import PostgresOptions, RoleSettings
from regnal.bridges.postgres.pgdata.atomic_write import (
    remove_file,
    replace_file,
    save_original,
)
from regnal.bridges.postgres.pgdata.authentication_check import (
    LOCATION_PARAMETERS,
    REJECT_ALL,
    FileName,
    loading_errors,
)
from regnal.bridges.postgres.pgdata.binary_version import major_version
from regnal.bridges.postgres.pgdata.config_paths import file_mode, read_file
from regnal.bridges.postgres.pgdata.hba import (
    add_daemon_rules,
    split_records,
    without_trust,
)

HEADER = "# This file is generated: what you write here is lost.\n"

SAVED_HBA_FILE = "pg_hba.conf.after-bootstrap"
"""File that preserves the regular pg_hba.conf while the temporary rules of a bootstrap
are installed.
"""

BEFORE_STANDBY_SUFFIX = ".before-standby"

TEMPORARY_HEADER = (
    HEADER + "# These rules apply only until the bootstrap has set the passwords.\n"
)

ROLE_COMMENT = "# Generated from postgresql.pg_hba"
"""Comment that ends a pg_hba.conf generated from a role-specific list. The suffix of
that option, such as `_replica`, is appended to it.
"""

HOSTS_SINCE = 190000
"""The first version of PostgreSQL that reads pg_hosts.conf."""

logger = logging.getLogger(__name__)


def write_authentication(
    options: PostgresOptions,
    pg_hba: tuple[str, ...] | None,
    pg_ident: tuple[str, ...] | None,
    *,
    before_start: bool = False,
) -> bool:
    """Write the files for which lines are given, and return True if any file changed.

    The lines of pg_hosts.conf come from `options`, because a bootstrap never replaces them.
    `before_start` means that the server is stopped and needs a pg_hba.conf that it can
    load. Raises OSError.
    """
    changed = remove_temporary_rules(options)
    if before_start:
        for option, reason, _ in ignored_lists(options):
            logger.warning("%s is ignored, because %s.", option, reason)
    changed = _switch_role(options, "pg_hba.conf", pg_hba) or changed
    changed = _switch_role(options, "pg_ident.conf", pg_ident) or changed
    if pg_hba is not None and is_in_config_dir(options, "pg_hba.conf"):
        changed = _write_hba(options, pg_hba, before_start) or changed
    if pg_ident is not None and is_in_config_dir(options, "pg_ident.conf"):
        changed = _write_if_valid(options, "pg_ident.conf", pg_ident) or changed
    pg_hosts = options.pg_hosts
    changed = _switch_role(options, "pg_hosts.conf", pg_hosts) or changed
    if pg_hosts is not None and _is_hosts_file_used(options):
        changed = _write_if_valid(options, "pg_hosts.conf", pg_hosts) or changed
    return changed


def location_parameters(
    options: PostgresOptions, server_version: int
) -> dict[str, Path]:
    """Return the paths that the main file sets unless they are configured, by parameter."""
    has_hosts = server_version >= HOSTS_SINCE and (
        options.pg_hosts or any(one.pg_hosts for one in options.by_role.values())
    )
    return {
        parameter: options.config_dir / name
        for name, parameter in LOCATION_PARAMETERS.items()
        if has_hosts or name != "pg_hosts.conf"
    }


def configuration_errors(options: PostgresOptions) -> Iterator[tuple[str, str]]:
    """Yield the option name and PostgreSQL's error for each invalid configured line."""
    by_suffix: dict[str, PostgresOptions | RoleSettings] = {"": options}
    by_suffix |= {f"_{role}": settings for role, settings in options.by_role.items()}
    for suffix, settings in by_suffix.items():
        pg_hba, pg_ident, pg_hosts = (
            settings.pg_hba,
            settings.pg_ident,
            settings.pg_hosts,
        )
        if pg_hba and is_in_config_dir(options, "pg_hba.conf"):
            for error in _hba_errors(options, add_daemon_rules(pg_hba, options)[0]):
                yield f"postgresql.pg_hba{suffix}", error
        if pg_ident and is_in_config_dir(options, "pg_ident.conf"):
            for error in loading_errors(options, "pg_ident.conf", _render(pg_ident)):
                yield f"postgresql.pg_ident{suffix}", error
        if pg_hosts and _is_hosts_file_used(options):
            for error in loading_errors(options, "pg_hosts.conf", _render(pg_hosts)):
                yield f"postgresql.pg_hosts{suffix}", error


def ignored_lists(options: PostgresOptions) -> Iterator[tuple[str, str, str]]:
    """Yield the option name, the reason and a remedy for each list that is not installed."""
    lists: dict[FileName, tuple[str, ...] | None] = {
        "pg_hba.conf": options.pg_hba,
        "pg_ident.conf": options.pg_ident,
        "pg_hosts.conf": options.pg_hosts,
    }
    if options.pg_hosts and 0 < major_version(options) < HOSTS_SINCE:
        yield "postgresql.pg_hosts", "it requires PostgreSQL 19 or later", "remove it"
    for name, lines in lists.items():
        if lines and not is_in_config_dir(options, name):
            parameter, path = LOCATION_PARAMETERS[name], options.config_dir / name
            yield (
                f"postgresql.{name.removesuffix('.conf')}",
                f"the parameter {parameter} is set to a path other than {path}",
                "remove one of the two",
            )


def is_in_config_dir(options: PostgresOptions, name: FileName) -> bool:
    """Return False if a parameter such as `hba_file` makes PostgreSQL read another file."""
    # A relative path would start from the postmaster's working directory.
    default = os.path.realpath(options.config_dir / name)
    return all(
        (path := as_text(value)) is None
        or path == str(options.config_dir / name)
        or (path.startswith("/") and os.path.realpath(path) == default)
        for parameter, value in options.parameters.items()
        if str(parameter).lower() == LOCATION_PARAMETERS[name]
    )


def write_temporary_rules(options: PostgresOptions, lines: Sequence[str]) -> None:
    """Install the rules of a bootstrap until the next call of `write_authentication`.

    The current file is saved first, so that it is also restored after an interruption.
    Raises OSError.
    """
    if not is_in_config_dir(options, "pg_hba.conf"):
        return
    path, saved = (
        options.config_dir / "pg_hba.conf",
        options.config_dir / SAVED_HBA_FILE,
    )
    current = read_file(path) or ""
    if not current.startswith(TEMPORARY_HEADER):
        replace_file(saved, current, file_mode(options, saved, path))
    replace_file(path, _render(lines, TEMPORARY_HEADER), file_mode(options, path))


def remove_temporary_rules(options: PostgresOptions) -> bool:
    """Restore the pg_hba.conf that the temporary rules of a bootstrap replaced. Return
    False if there is none to restore. Raises OSError.
    """
    path, saved = (
        options.config_dir / "pg_hba.conf",
        options.config_dir / SAVED_HBA_FILE,
    )
    text = read_file(saved)
    if text is None:
        return False
    is_temporary = (read_file(path) or "").startswith(TEMPORARY_HEADER)
    if is_temporary:
        replace_file(path, text, file_mode(options, path))
    remove_file(saved)
    return is_temporary


def _switch_role(
    options: PostgresOptions, name: FileName, lines: tuple[str, ...] | None
) -> bool:
    """Save a file before a standby's own list replaces it, and restore it in a role that has no
    list. Return True if it was restored.

    A promoted member would otherwise keep the rules of a standby.
    """
    path = options.config_dir / name
    saved = path.with_name(name + BEFORE_STANDBY_SUFFIX)
    text = read_file(saved)
    if lines is not None and _role_suffix(options, lines) not in ("", "_primary"):
        current = read_file(path)
        if text is None and current is not None and ROLE_COMMENT not in current:
            replace_file(saved, current, file_mode(options, saved, path))
        return False
    if text is None:
        return False
    changed = lines is None and replace_file(path, text, file_mode(options, path))
    remove_file(saved)
    return changed


def _write_hba(
    options: PostgresOptions, lines: tuple[str, ...], before_start: bool
) -> bool:
    path = options.config_dir / "pg_hba.conf"
    current = read_file(path)
    rules, added = add_daemon_rules(lines, options)
    suffix = _role_suffix(options, lines)
    comment = (ROLE_COMMENT + suffix,) if suffix else ()
    is_new = _render((*rules, *comment)) != current
    if (is_new or before_start) and (errors := _hba_errors(options, rules)):
        fallback = _fallback_lines(options, lines, current, comment, before_start)
        logger.error(
            "Cannot install postgresql.pg_hba%s: %s. Correct it and reload. Until then, %s.",
            suffix,
            "; ".join(errors),
            "the previous rules remain in effect"
            if fallback is None
            else f"{path} has only the lines before the first invalid one and any "
            "previous valid rules other than trust",
        )
        if fallback is None:
            return False
        rules, added = add_daemon_rules(fallback, options)
    changed = _write(options, "pg_hba.conf", (*rules, *comment))
    if changed and added:
        logger.warning(
            "No line of postgresql.pg_hba allows the daemon to connect, so these were added: %s.",
            "; ".join(added),
        )
    return changed


def _fallback_lines(
    options: PostgresOptions,
    lines: tuple[str, ...],
    current: str | None,
    comment: tuple[str, ...],
    before_start: bool,
) -> tuple[str, ...] | None:
    """Return the rules to use instead of the rejected `lines`; None keeps the current file.

    The current file is not kept if it would prevent the start, if it was generated for
    another role (its role comment is not `comment`), or if it was not generated and has
    `trust` rules that are not configured, as initdb's file does. The fallback begins with
    the lines before the first invalid one. The first matching rule decides, so these lines
    admit no connection that the complete list would reject.
    """
    previous: tuple[str, ...] = ()
    if current is not None and not loading_errors(options, "pg_hba.conf", current):
        records = split_records([current.rstrip("\n")])
        previous = without_trust(records, unless_in=lines)
        if current.startswith(HEADER):
            if comment == tuple(r for r in records if r.startswith(ROLE_COMMENT)):
                return None
        elif previous == records:
            return None
    elif current is not None and not before_start:
        return None  # the running server still has the rules that it loaded last
    configured = split_records(lines)
    valid = bisect.bisect_left(
        range(len(configured)),
        True,
        key=lambda last: bool(
            _hba_errors(options, (REJECT_ALL, *configured[: last + 1]))
        ),
    )
    rules = (rule for rule in previous if rule.strip() and not rule.startswith("#"))
    return (*configured[:valid], *rules, REJECT_ALL)


def _hba_errors(options: PostgresOptions, lines: Sequence[str]) -> tuple[str, ...]:
    return loading_errors(options, "pg_hba.conf", _render(lines))


def _is_hosts_file_used(options: PostgresOptions) -> bool:
    return major_version(options) >= HOSTS_SINCE and is_in_config_dir(
        options, "pg_hosts.conf"
    )


def _write_if_valid(
    options: PostgresOptions, name: FileName, lines: tuple[str, ...]
) -> bool:
    """Write the file unless PostgreSQL rejects it, and return True if it changed.

    With an invalid pg_ident.conf, PostgreSQL would have no user maps at all. With an invalid
    pg_hosts.conf, it would not start.
    """
    text = _render(lines)
    is_new = text != read_file(options.config_dir / name)
    if is_new and (errors := loading_errors(options, name, text)):
        logger.error(
            "Cannot install postgresql.%s%s: %s. Correct it and reload. "
            "Until then, the previous file remains in effect.",
            name.removesuffix(".conf"),
            _role_suffix(options, lines),
            "; ".join(errors),
        )
        return False
    return _write(options, name, lines)


def _role_suffix(options: PostgresOptions, lines: tuple[str, ...]) -> str:
    """Return the suffix of the option that `lines` come from, such as `_replica`."""
    for role, settings in options.by_role.items():
        if any(
            lines is one
            for one in (settings.pg_hba, settings.pg_ident, settings.pg_hosts)
        ):
            return f"_{role}"
    return ""


def _render(lines: Sequence[str], header: str = HEADER) -> str:
    return header + "".join(f"{line}\n" for line in lines)


def _write(options: PostgresOptions, name: FileName, lines: Sequence[str]) -> bool:
    path = options.config_dir / name
    mode = file_mode(options, path)
    save_original(path, mode, unless_starts_with=HEADER)
    changed = replace_file(path, _render(lines), mode)
    if changed:
        logger.info("Wrote %s.", path)
    return changed
