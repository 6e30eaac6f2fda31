"""Locate the cgroup directories of a process, for cgroup v1 and v2 (see cgroups(7)).

A controller belongs to exactly one hierarchy: the v1 hierarchy that lists it, or
otherwise the v2 hierarchy.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path, PurePosixPath

from regnal.bridges.host.files import read_kernel_file
from regnal.messages.frozen import frozen

VERSION_2 = ""
"""A pseudo controller name that selects the v2 hierarchy."""

MAX_DEPTH = 16
"""Maximum number of cgroup levels to examine. Kubernetes uses five."""

PROC = Path("/proc")


@frozen
class Mount:
    """A mount of a cgroup hierarchy."""

    root: PurePosixPath
    """The cgroup mounted at `point`. It is `/`, except in containers without their own
    cgroup namespace.
    """

    point: Path
    controllers: frozenset[str]
    """The v1 controllers of this hierarchy. Empty for v2."""


def read_mounts(proc: Path = PROC) -> tuple[Mount, ...]:
    """Return all visible cgroup mounts. Callers may cache them: they rarely change, and
    a container host has many mounts.
    """
    try:
        return tuple(parse_mounts((proc / "self" / "mountinfo").read_text()))
    except OSError, UnicodeDecodeError:
        return ()


def parse_mounts(mountinfo: str) -> Iterator[Mount]:
    """Yield the cgroup mounts in the content of /proc/PID/mountinfo."""
    for line in mountinfo.splitlines():
        before, dash, after = line.partition(" - ")
        fields, found = before.split(" "), after.split(" ")
        if not dash or len(fields) < 5 or found[0] not in ("cgroup", "cgroup2"):
            continue
        named = found[-1].split(",") if found[0] == "cgroup" else ()
        yield Mount(
            root=PurePosixPath(_unescape(fields[3])),
            point=Path(_unescape(fields[4])),
            controllers=frozenset(named),
        )


def parse_membership(cgroup: str) -> dict[str, PurePosixPath]:
    """Parse /proc/PID/cgroup into a map from each controller (or VERSION_2) to its
    cgroup.
    """
    found: dict[str, PurePosixPath] = {}
    for line in cgroup.splitlines():
        parts = line.split(":", 2)
        if len(parts) == 3:
            path = PurePosixPath(parts[2].removesuffix(" (deleted)"))
            found.update(dict.fromkeys(parts[1].split(","), path))
    return found


def cgroup_directories(
    controller: str,
    process: str = "self",
    proc: Path = PROC,
    mounts: tuple[Mount, ...] | None = None,
) -> tuple[Path, ...]:
    """Return the directories of the process's cgroup and its visible ancestors,
    innermost first.

    The result is empty if the process has no such cgroup or has exited. If `mounts` is
    None, read the current mounts.
    """
    try:
        text = read_kernel_file(f"{proc}/{process}/cgroup").decode()
    except OSError, UnicodeDecodeError:
        return ()
    return _locate(controller, text, read_mounts(proc) if mounts is None else mounts)


@lru_cache(maxsize=4)
def _locate(controller: str, text: str, mounts: tuple[Mount, ...]) -> tuple[Path, ...]:
    """Return the directories for the content of /proc/PID/cgroup, which is read for every
    observation of PostgreSQL but rarely changes.
    """
    membership = parse_membership(text)
    hierarchy = controller if controller in membership else VERSION_2
    cgroup = membership.get(hierarchy)
    if cgroup is None or ".." in cgroup.parts:  # outside this cgroup namespace
        return ()
    for mount in mounts:
        has_hierarchy = hierarchy in (mount.controllers or (VERSION_2,))
        if not has_hierarchy or not cgroup.is_relative_to(mount.root):
            continue
        directory = mount.point / cgroup.relative_to(mount.root)
        ancestors = (directory, *directory.parents)[:MAX_DEPTH]
        return tuple(one for one in ancestors if one.is_relative_to(mount.point))
    return ()


def _unescape(text: str) -> str:
    """Decode the octal escapes that mountinfo uses for spaces and other characters."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), text)
