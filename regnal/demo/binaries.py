"""Locate the PostgreSQL binaries and choose the operating system user for the
demonstration.
"""

import contextlib
import os
import pwd
import shutil
from pathlib import Path

from regnal.messages.frozen import frozen

DEBIAN_POSTGRES_ROOT = Path("/usr/lib/postgresql")
USERS = ("postgres", "nobody")
"""Users to try, in order, if the demonstration is started as root. PostgreSQL refuses
to run as root.
"""


class DemoFailed(Exception):
    """The demonstration cannot continue, because a prerequisite is missing or a step
    failed.
    """


def postgres_directory() -> Path:
    """Return the directory of PostgreSQL's binaries: the newest Debian package, else
    the one on PATH.
    """
    newest = newest_debian_bin_dir()
    if newest is not None:
        return newest
    found = shutil.which("postgres")
    if found and (Path(found).parent / "initdb").exists():
        return Path(found).resolve().parent
    raise DemoFailed("PostgreSQL was not found: install its server, which need not run")


def newest_debian_bin_dir() -> Path | None:
    """Return the binary directory of the newest Debian PostgreSQL package, which is not
    on PATH, or None.
    """
    found = max(DEBIAN_POSTGRES_ROOT.glob("*/bin/postgres"), key=_version, default=None)
    return found and found.parent


def _version(program: Path) -> tuple[int, ...]:
    return tuple(int(part) for part in program.parts[-3].split(".") if part.isdigit())


@frozen
class User:
    """The user that runs the daemons and PostgreSQL. IDs of None mean the current user."""

    uid: int | None
    gid: int | None
    name: str

    def chown_tree(self, path: Path) -> None:
        """Recursively make this user the owner of the path."""
        if self.uid is None or self.gid is None:
            return
        for one in (path, *path.rglob("*")):
            with contextlib.suppress(FileNotFoundError):  # removed by a running server
                os.chown(one, self.uid, self.gid)


CURRENT_USER = User(None, None, "")


def unprivileged_user() -> User:
    """Return the current user or, when running as root, an unprivileged one."""
    if os.geteuid() != 0:
        return User(None, None, pwd.getpwuid(os.geteuid()).pw_name)
    for name in USERS:
        try:
            entry = pwd.getpwnam(name)
        except KeyError:
            continue
        return User(entry.pw_uid, entry.pw_gid, name)
    raise DemoFailed(
        "PostgreSQL refuses to run as root, and there is no user "
        f"{' or '.join(USERS)}: start the demonstration as another user"
    )
