"""Check that this host has the preloaded libraries and the installed extensions.

A standby replays the WAL of an extension that it lacks, and a server keeps running after a library
was removed. Either shows only after a promotion or at the next start.
"""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from regnal.bridges.checks.queries import Queries, list_names
from regnal.messages.cluster import MemberRisk
from regnal.messages.frozen import frozen

LIBDIR_QUERY = "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'"

UNAVAILABLE_QUERY = """
SELECT extname FROM pg_extension EXCEPT SELECT name FROM pg_available_extensions"""

EXTENSION_LIBRARIES_QUERY = """
SELECT DISTINCT extname, probin FROM pg_extension e
  JOIN pg_depend d ON refclassid = 'pg_extension'::regclass AND refobjid = e.oid
  JOIN pg_proc p ON classid = 'pg_proc'::regclass AND objid = p.oid
 WHERE deptype = 'e' AND probin <> ''"""

_LIST_ENTRY = re.compile(r'"([^"]+)"|([^,\s"][^,]*)')


@frozen
class LibraryPath:
    """The places in which the server looks for a library (PostgreSQL manual, "Dynamic Loading")."""

    libdir: str
    directories: tuple[str, ...]
    data_dir: Path

    def has(self, name: str) -> bool:
        # From version 18 on, an extension's `$libdir/name` is also searched for in the path.
        bare = name.removeprefix("$libdir/")
        searched = () if "/" in bare else self.directories
        return any(
            os.path.isfile(self.data_dir / (file.replace("$libdir", self.libdir) + end))  # noqa: PTH113 - Path.is_file raises PermissionError
            for file in (name, *(f"{directory}/{bare}" for directory in searched))
            for end in ("", ".so")
        )


def read_library_path(
    queries: Queries, settings: Mapping[str, str], data_dir: Path
) -> LibraryPath:
    ((libdir,),) = queries.rows(LIBDIR_QUERY)
    directories = tuple(settings["dynamic_library_path"].split(":"))
    return LibraryPath(libdir, directories, data_dir)


def check_preloaded(
    settings: Mapping[str, str], path: LibraryPath
) -> Iterator[MemberRisk]:
    for kind in ("shared", "session", "local"):
        parameter = f"{kind}_preload_libraries"
        entries = _LIST_ENTRY.findall(settings.get(parameter, ""))
        names = {quoted or plain.strip() for quoted, plain in entries}
        if kind == "local":
            names = {one if "/" in one else f"$libdir/plugins/{one}" for one in names}
        if missing := {name for name in names if not path.has(name)}:
            yield MemberRisk(
                code="LIBRARY_MISSING",
                text=f"its host lacks {list_names(missing)} of {parameter}",
                remedy="install the library, or remove it from the parameter",
            )


def find_missing_extensions(queries: Queries, path: LibraryPath) -> frozenset[str]:
    """Return the extensions of the session's database that lack their control file or a library."""
    unavailable = {name for (name,) in queries.rows(UNAVAILABLE_QUERY)}
    used = queries.rows(EXTENSION_LIBRARIES_QUERY)
    return frozenset(unavailable | {name for name, file in used if not path.has(file)})


def describe_missing_extensions(names: set[str]) -> Iterator[MemberRisk]:
    if names:
        yield MemberRisk(
            code="EXTENSION_MISSING",
            text=f"its host lacks the files of an installed extension ({list_names(names)})",
            remedy="install the extension's package on this host",
        )
