"""Find the directory of the PostgreSQL programs for a major version.

Packages install each version in a directory that has its number, such as
/usr/lib/postgresql/15/bin or /usr/pgsql-15/bin. After `regnalctl upgrade`, `postgresql.bin_dir`
therefore need not be edited: the number in it is replaced with the version of the data.
"""

import re
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from regnal.bridges.postgres.options import PostgresOptions

VERSION_NUMBER = re.compile(r"(?<![0-9.])[1-9][0-9](?![0-9])")


def bin_dir_of(options: PostgresOptions) -> Path | None:
    """Return the directory of the programs for the member's data, or None to search PATH."""
    version = options.pinned_version or data_version(options.data_dir)
    return versioned_bin_dir(options.bin_dir, version or options.cluster_version)


def for_version(options: PostgresOptions, version: int) -> PostgresOptions:
    """Return options that select the programs of `version`, whatever the data are."""
    return replace(options, pinned_version=version)


def data_version(data_dir: Path) -> int | None:
    """Return the major version in PG_VERSION, such as 15, or None if it cannot be read."""
    try:
        return int((data_dir / "PG_VERSION").read_text())
    except OSError, ValueError:
        return None


def versioned_bin_dir(configured: Path | None, version: int | None) -> Path | None:
    """Return the installed counterpart of `configured` for `version`, or else `configured`."""
    if version is None:
        return configured
    for candidate in bin_dir_candidates(configured, version):
        if shutil.which("pg_controldata", path=candidate):
            return candidate
    return configured


def bin_dir_candidates(configured: Path | None, version: int) -> list[Path]:
    """Return the directories that differ from `configured`, or from the one on PATH, in
    their last version number. The result is empty if that number is `version`.
    """
    if configured is None:
        found = shutil.which("pg_controldata")
        if found is None:
            return []
        configured = Path(found).parent
    candidates = []
    for directory in _with_real_path(configured):
        # Only the last two components can name the version, as in `15/bin` or `pgsql-15/bin`.
        prefix, text = directory.parent.parent, "/".join(directory.parts[-2:])
        numbers = list(VERSION_NUMBER.finditer(text))
        if any(int(number[0]) == version for number in numbers):
            break
        if numbers:
            start, end = numbers[-1].span()
            candidates.append(prefix / f"{text[:start]}{version}{text[end:]}")
    return candidates


def _with_real_path(directory: Path) -> Iterator[Path]:
    """Yield the directory, and then its real path if that differs. Resolving is slow."""
    yield directory
    if (real := directory.resolve()) != directory:
        yield real
