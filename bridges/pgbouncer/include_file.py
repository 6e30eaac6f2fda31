"""Write the file with database definitions that `pgbouncer.ini` includes.

    %include /var/lib/regnal/pgbouncer.ini

The administrator maintains the main file, and only `regnal pooler` writes the included
one. The `%include` line must come last, because the included section continues after
it, and a later definition of a database replaces an earlier one.
"""

import contextlib
import errno
import os
import re
import secrets
import stat
import zlib
from collections.abc import Collection, Mapping
from pathlib import Path

from regnal.bridges.postgres.pgdata.atomic_write import OWNER_ONLY, save_original
from regnal.messages.frozen import frozen

_HEAD = "; Written by `regnal pooler`, which follows the cluster: change regnal.yml instead.\n"

WILDCARD = "*"
"""The name of the entry for all databases that have no entry of their own."""

VERSION_MARKER = "_regnal_version"
"""The prefix of an entry that leads to no server. Its `dbname` is new in each version of the file, so that
`SHOW DATABASES` shows whether PgBouncer has loaded that version.
"""

MAX_NAME_LENGTH = 61
"""The console accepts an argument of 63 bytes, including the quotes."""

_SETTING = re.compile(r"([^\s=]+)=('(?:[^']|'')*'|\S+)")

_PLAIN = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.-")


@frozen
class DatabaseDefinition:
    """A PgBouncer database and the servers that it connects to."""

    name: str
    hosts: tuple[str, ...]
    """Server hosts. New connections use them in round-robin order."""

    port: int
    parameters: Mapping[str, str]
    """Other settings of the database line, such as `pool_size`."""

    def line(self) -> str:
        settings = {
            "host": ",".join(self.hosts),
            "port": str(self.port),
            **self.parameters,
        }
        return f"{self.name} = " + " ".join(
            f"{key}={_value(value)}" for key, value in settings.items()
        )


def write_databases(path: Path, databases: Collection[DatabaseDefinition]) -> str:
    """Replace the include file atomically, and return its version. Raises OSError.

    The file is not synced, because clients are waiting and a new primary's checkpoint
    can keep the disk busy. After a power failure, `regnal pooler` writes the file
    again.
    """
    _protect_foreign_file(path)
    version = secrets.token_hex(8)
    # One PgBouncer can include the files of several agents.
    name = f"{VERSION_MARKER}_{zlib.crc32(bytes(path.absolute())):08x}"
    # PgBouncer parses the wildcard's settings only when it uses them, and then ignores a mistake.
    # With those settings, this entry is rejected at once.
    settings = next((one.parameters for one in databases if one.name == WILDCARD), {})
    unused = {"min_pool_size": "0"} if "min_pool_size" in settings else {}
    marker = DatabaseDefinition(
        name, ("/nonexistent",), 1, {**settings, **unused, "dbname": version}
    )
    lines = [one.line() for one in (*databases, marker)]
    text = _HEAD + "\n".join(["[databases]", *lines, ""])
    draft = path.with_name(f".{path.name}.new")
    draft.unlink(missing_ok=True)
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, OWNER_ONLY)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        _keep_access(descriptor, path)
        file.write(text)
    draft.replace(path)
    return version


def read_parameters(path: Path) -> dict[str, dict[str, str]]:
    """Return the `parameters` of each database in a file that `write_databases` wrote.

    Return nothing for any other file. Raises OSError.
    """
    text = path.read_text(encoding="utf-8", errors="replace") if path.exists() else ""
    lines = text.splitlines()[2:] if text.startswith(_HEAD) else ()
    return {
        name: {
            key: value[1:-1].replace("''", "'") if value.startswith("'") else value
            for key, value in _SETTING.findall(settings)
            if key not in ("host", "port")
        }
        for name, _, settings in (line.partition(" = ") for line in lines)
    }


def _keep_access(descriptor: int, path: Path) -> None:
    """Give a new file the owner, group and mode of `path`, as far as this user may.

    PgBouncer can run as another user. The first file takes the directory's owner and group.
    """
    is_first = not path.exists()
    status = (path.parent if is_first else path).stat()
    for owner, group in ((-1, status.st_gid), (status.st_uid, -1)):
        with contextlib.suppress(PermissionError):
            os.fchown(descriptor, owner, group)
    os.fchmod(descriptor, 0o640 if is_first else stat.S_IMODE(status.st_mode))


def _protect_foreign_file(path: Path) -> None:
    """Save a copy of an existing file that `regnal pooler` did not write, before it is
    overwritten. Raises OSError, also if the file is PgBouncer's main configuration
    file.
    """
    try:
        text = path.read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return
    if re.search(r"^\s*\[pgbouncer\]", text, re.MULTILINE):
        raise OSError(
            errno.EEXIST,
            "Refusing to overwrite a file with a [pgbouncer] section; "
            "configure a separate include file",
            str(path),
        )
    save_original(path, OWNER_ONLY, unless_starts_with=_HEAD)


def pause_marker_path(include: Path) -> Path:
    """Return the path of the marker file that exists while clients are paused. A
    leftover marker means that `regnal pooler` was killed.
    """
    return include.with_name(f"{include.name}.held")


def is_valid_name(name: str) -> bool:
    """Return True if every PgBouncer version can load and pause a database of this name.

    PgBouncer's manual describes double quotes for other names, but its parser rejects
    the whole file if it finds them.
    """
    is_plain = 0 < len(name) <= MAX_NAME_LENGTH and set(name) <= _PLAIN
    is_reserved = name == "pgbouncer" or name.startswith(VERSION_MARKER)
    return name == WILDCARD or (is_plain and not is_reserved)


def _value(value: str) -> str:
    if value and set(value) <= _PLAIN | set(",:/*+"):
        return value
    return "'" + value.replace("'", "''") + "'"
