"""Assemble the configuration file of a restored server.

A backup contains only the data directory. If the member keeps its configuration elsewhere, as
on Debian, the backup has `*.backup` copies of the main files, but not the files that they
include. The result is written outside the restored data, so that it is not accepted with them.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from regnal.bridges.host.files import is_regular_file, path_exists
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments, quote_value
from regnal.bridges.postgres.pgdata.config_paths import read_file

MAIN_CONFIGURATION = "postgresql.conf"
INCLUDE = re.compile(r"\s*(include(?:_if_exists|_dir)?)\b(?!\.)(.*)", re.IGNORECASE)
MAXIMUM_DEPTH = 10
"""PostgreSQL's own limit for nested includes."""


def side_configuration(data: Path, live_file: Path) -> str:
    """Return the configuration of the restored `data`, without relative or missing includes.

    `live_file` is the member's main configuration file. A file that the backup lacks is taken
    from that file's directory. Raises OSError.
    """
    lines = _include("include", live_file.name, data, live_file.parent, 0)
    return "".join(f"{line}\n" for line in lines)


def _include(
    directive: str, name: str, data: Path, live: Path, depth: int
) -> Iterator[str]:
    for path in (data / name, data / f"{name}.backup", live / name):
        if not path_exists(path):
            continue
        # Other files are left for the server to read, because root may be running this.
        is_restored = path.resolve().parent == data.resolve() and is_regular_file(path)
        if not is_restored or depth >= MAXIMUM_DEPTH:
            yield f"{directive} {quote_value(os.fspath(path))}"
            return
        for line in (read_file(path) or "").split("\n"):
            found = INCLUDE.match(line)
            value = parse_assignments(f"file {found[2]}").get("file") if found else None
            if found and value:
                yield from _include(found[1], value, data, live, depth + 1)
            else:
                yield line
        return
