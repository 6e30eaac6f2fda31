"""Find the entries of a data directory to which the server's configuration refers."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from regnal.bridges.host.files import is_regular_file, path_exists
from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments
from regnal.bridges.postgres.pgdata.config_paths import read_file
from regnal.bridges.postgres.pgdata.hosts_file import files_of_hosts
from regnal.bridges.postgres.pgdata.staging import CLUSTER_ENTRY
from regnal.bridges.postgres.pgdata.volumes import entries
from regnal.bridges.postgres.restore.side_configuration import INCLUDE
from regnal.bridges.postgres.server.recovery_files import AUTO_CONF

ACCESS_FILES = {
    "hba_file": "pg_hba.conf",
    "ident_file": "pg_ident.conf",
    "hosts_file": "pg_hosts.conf",
}
"""The parameters that name the files for client authentication, with their defaults."""

CREDENTIAL_PARAMETER = re.compile(
    r"ssl_\w+_(?:file|dir)|ssl_passphrase_command|krb_server_keyfile"
)
NAME_LIST = re.compile(r'(?<![^\s,])@([^\s,"#]+)')
"""A file of user or database names in pg_hba.conf."""


def referenced_entries(data: Path, main_file: Path) -> list[Path]:
    """Return the top-level entries of `data` that contain an included file, a certificate, a
    key or a list of names. `main_file` is the server's postgresql.conf. Raises OSError.
    """
    defaults = (main_file.with_name(one) for one in ACCESS_FILES.values())
    seen = set[Path]()
    paths = {
        Path(os.path.normpath(path))
        for file in (main_file, data / AUTO_CONF, *defaults)
        for path in _references(file, data, seen)
    }
    return [
        entry
        for entry in entries(data)
        if not CLUSTER_ENTRY.fullmatch(entry.name)
        and any(
            path.is_relative_to(root / entry.name)
            for root in (data, data.resolve())
            for path in paths
        )
    ]


def _references(file: Path, data: Path, seen: set[Path]) -> Iterator[Path]:
    """Yield a file or an included directory, and the paths that it names directly or through
    other files.

    An include is relative to the file that has it, and a parameter to the data directory.
    """
    yield file
    text, children = "", []
    with suppress(OSError):  # The server cannot read it either.
        if path_exists(file) and file.resolve() not in seen:
            seen.add(file.resolve())
            if is_regular_file(file):
                text = read_file(file) or ""
            else:
                children = list(file.glob("*.conf"))
    for child in children:
        yield from _references(child, data, seen)
    for name, value in parse_assignments(text).items():
        if name in ACCESS_FILES:
            yield from _references(data / value, data, seen)
        elif CREDENTIAL_PARAMETER.fullmatch(name):
            yield from (data / word for word in (value, *value.split()))
    if file.name == ACCESS_FILES["hosts_file"]:
        yield from (data / name for name in files_of_hosts(text.split("\n")))
    for line in text.split("\n"):
        names = NAME_LIST.findall(line.partition("#")[0])
        if include := INCLUDE.match(line):
            names = list(parse_assignments(f"file {include[2]}").values())
        for name in names:
            yield from _references(file.parent / name.strip('"'), data, seen)
