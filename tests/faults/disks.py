"""A separate disk for each member and one for the DCS, which can be filled or frozen.

Pass `disks.prepare` to `running_lab` to put a member's data, journal and log on it. The
disk is two loop-mounted files, so that the journal's volume can also fill up alone.
`fsfreeze` blocks all writes like a hung controller, and a blocked process
cannot be killed even with SIGKILL.
"""

import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from regnal.demo.cluster import DemoMember
from tests.faults.lab import KEEP_VARIABLE

SIZE = 640 << 20
"""Disk size in bytes. A few minutes of the workload use half of it."""

FREE_WHEN_FULL = 1 << 20
"""Bytes left on a full disk: less than one WAL segment."""


class MemberDisks:
    def __init__(self) -> None:
        self._mounted: list[Path] = []
        self._frozen: set[Path] = set()

    def prepare(self, member: DemoMember) -> None:
        """Mount a new disk on the member's directory, keeping its configuration file."""
        configuration = member.configuration.read_bytes()
        self._mount(member.directory, member.directory.with_suffix(".disk"))
        member.configuration.write_bytes(configuration)
        member.journal.mkdir()
        self._mount(member.journal, member.directory.with_suffix(".journal-disk"))

    def prepare_dcs(self, folder: Path) -> None:
        """Mount a new disk on the directory that all DCS servers write to."""
        self._mount(folder, folder.with_suffix(".disk"))

    def _mount(self, mount_point: Path, image: Path) -> None:
        with image.open("wb") as file:
            file.truncate(SIZE)
        _run("mkfs.ext4", "-q", "-m", "0", "-O", "^has_journal", str(image))
        _run("mount", "-o", "loop", str(image), str(mount_point))
        self._mounted.append(mount_point)
        (mount_point / "lost+found").rmdir()
        mount_point.chmod(0o755)

    def freeze(self, *mount_points: Path) -> None:
        """Block all writes to these disks."""
        for mount_point in mount_points:
            self._frozen.add(mount_point)
            _run("fsfreeze", "--freeze", str(mount_point))

    def fill(self, member: DemoMember) -> None:
        """Leave less free space than the next WAL segment needs."""
        for mount_point in (member.directory, member.journal):
            _fill(mount_point, FREE_WHEN_FULL)

    def fill_journal(self, member: DemoMember) -> None:
        _fill(member.journal, 0)

    def clear_faults(self) -> None:
        for mount_point in self._frozen:
            _run("fsfreeze", "--unfreeze", str(mount_point))
        self._frozen.clear()
        for mount_point in self._mounted:
            (mount_point / "filler").unlink(missing_ok=True)

    def remove(self) -> None:
        with contextlib.suppress(subprocess.CalledProcessError):
            self.clear_faults()
        for mount_point in reversed(self._mounted):
            subprocess.run(["umount", "-l", mount_point], check=False)
        if self._mounted and KEEP_VARIABLE not in os.environ:
            # The lab could not remove its directory while the disks were mounted.
            shutil.rmtree(self._mounted[0].parent, ignore_errors=True)


@contextlib.contextmanager
def member_disks() -> Iterator[MemberDisks]:
    disks = MemberDisks()
    try:
        yield disks
    finally:
        disks.remove()


def _fill(mount_point: Path, free: int) -> None:
    disk = os.statvfs(mount_point)
    size = max(1, disk.f_bavail * disk.f_frsize - free)
    with (
        (mount_point / "filler").open("wb") as filler,
        contextlib.suppress(OSError),  # Another process took the last blocks.
    ):
        os.posix_fallocate(filler.fileno(), 0, size)


def _run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    return done.stdout
