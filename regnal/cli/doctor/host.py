"""Host checks of `regnal doctor`: clock, disks, programs, watchdog, guard and
certificates.
"""

import contextlib
import ctypes
import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import psutil

from regnal.bridges.host.disks import measure_free_space
from regnal.bridges.postgres.errors import MissingBinary
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.run import find_binary
from regnal.bridges.watchdog.device import DeviceUnusable, check_device
from regnal.cli.doctor.findings import DoctorFinding, format_size
from regnal.configuration.dcs_types import selected_dcs
from regnal.configuration.tree import Document
from regnal.journal.paths import LOCK_FILE
from regnal.messages.host import MIN_FREE_FILES, DiskSpace
from regnal.runtime.client_options import HasConfiguration
from regnal.runtime.options import journal_options

LOW_SPACE_FRACTION = 0.1
"""The fraction of free space on a file system below which a warning is reported."""

CRITICAL_SPACE_FRACTION = 0.03
EXPIRY_WARNING_DAYS = 30
"""A certificate that expires within this many days causes a warning."""

TIME_ERROR = 5
"""The return value of adjtimex(2) when the clock is not synchronized."""

TIMEX_SIZE = 1024
"""Buffer size in bytes for `struct timex`, which needs 208."""


def check_clock() -> Iterator[DoctorFinding]:
    buffer = ctypes.create_string_buffer(TIMEX_SIZE)  # modes = 0: read-only
    if ctypes.CDLL(None).adjtimex(buffer) == TIME_ERROR:
        yield DoctorFinding(
            "warning",
            "clock",
            "this host's clock is not synchronized, according to the kernel",
            "run chrony or systemd-timesyncd; logs, journals and some DCS types need it",
        )


def check_disks(effective: HasConfiguration) -> Iterator[DoctorFinding]:
    data_dir = Path(effective.document["postgresql"]["data_dir"])
    journal = journal_options(effective).directory
    paths = (data_dir, wal_directory(data_dir), journal)
    for space in measure_free_space(_nearest_existing(path) for path in paths):
        yield from check_free_space(space)
    with contextlib.suppress(OSError):
        for path in (data_dir / "base", *data_dir.glob("base/[0-9]*")):
            if path.is_symlink():
                yield DoctorFinding(
                    "warning",
                    "disk",
                    f"{path} is a symbolic link, so pg_basebackup cannot clone this member",
                    "move its target back into the data directory, or use a tablespace",
                )


def _nearest_existing(path: Path) -> Path:
    """Return the path if it exists, and otherwise its nearest existing ancestor."""
    return next(one for one in (path, *path.parents) if one.exists())


def check_free_space(space: DiskSpace) -> Iterator[DoctorFinding]:
    if space.free_files is not None and space.free_files < MIN_FREE_FILES:
        yield DoctorFinding(
            "critical",
            "disk",
            f"the file system of {space.path} has run out of inodes",
            "enlarge it, or delete files that are not PostgreSQL's",
        )
    fraction = space.free / space.size if space.size else 1.0
    if fraction >= LOW_SPACE_FRACTION:
        return
    yield DoctorFinding(
        "critical" if fraction < CRITICAL_SPACE_FRACTION else "warning",
        "disk",
        f"{space.path} has {format_size(space.free)} left, {fraction:.0%} of its file system",
        "free up space or enlarge the file system: PostgreSQL stops when it is full; "
        "never delete files in pg_wal",
    )


def check_programs(
    options: PostgresOptions, *, uses_rewind: bool
) -> Iterator[DoctorFinding]:
    """Check for PostgreSQL programs that some packages omit and that are not needed at
    startup.
    """
    if not _is_installed(options, "pg_waldump"):
        yield DoctorFinding(
            "note",
            "PostgreSQL",
            "pg_waldump was not found: after a crash, finding the end of this member's WAL "
            "takes seconds instead of a fraction of a second",
            "install the package that provides it",
        )
    if uses_rewind and not _is_installed(options, "pg_rewind"):
        yield DoctorFinding(
            "warning",
            "rewind",
            "pg_rewind was not found: a former leader cannot be rewound",
            "install the package that provides it",
        )


def _is_installed(options: PostgresOptions, program: str) -> bool:
    try:
        find_binary(options, program)
    except MissingBinary:
        return False
    return True


def check_watchdog(section: Mapping[str, Any]) -> Iterator[DoctorFinding]:
    """Check that the watchdog device is usable. The guard can fence PostgreSQL, but
    only a watchdog can fence a host whose kernel hangs.
    """
    if section["mode"] == "off":
        return
    path = Path(section["device"])
    try:
        check_device(path, section["driver"])
    except (DeviceUnusable, OSError) as error:
        is_required = section["mode"] == "required"
        reason = error.strerror if isinstance(error, OSError) else error
        yield DoctorFinding(
            "critical" if is_required else "note",
            "watchdog",
            f"{path} cannot be used: {reason}"
            + ("; this member can never become the leader" if is_required else ""),
            "load a driver, such as softdog, and let the daemon's user write to it",
        )


def check_guard(data_dir: Path) -> Iterator[DoctorFinding]:
    """Check that the running guard, if any, has the locked memory and CPU priority that
    it needs on an overloaded host.
    """
    for process in psutil.process_iter(["cmdline"]):
        command = process.info["cmdline"] or []
        if not any(argument.endswith("guard_process.py") for argument in command):
            continue
        if str(data_dir) in command:
            status = Path("/proc", str(process.pid), "status")
            try:
                text = status.read_text()
                schedule = os.sched_getscheduler(process.pid)
                priority = os.getpriority(os.PRIO_PROCESS, process.pid)
            except OSError:
                return  # the guard has just exited
            yield from check_guard_memory(text)
            yield from check_guard_priority(schedule, priority)
            return


def has_writer(journal: Path) -> bool:
    """Return True if a process has the journal's lock file open, as the member's daemon does.

    Testing the lock itself could make a starting daemon fail to acquire it.
    """
    lock = os.path.realpath(journal / LOCK_FILE)
    for pid in psutil.pids():
        with contextlib.suppress(OSError):
            for descriptor in Path("/proc", str(pid), "fd").iterdir():
                with contextlib.suppress(FileNotFoundError):
                    if str(descriptor.readlink()) == lock:
                        return True
    return False


def check_guard_memory(text: str) -> Iterator[DoctorFinding]:
    """Warn if the guard has no locked memory. `text` is the content of its
    `/proc/PID/status`.
    """
    locked = re.search(r"^VmLck:\s+(\d+) kB", text, re.MULTILINE)
    if locked is not None and int(locked[1]) == 0:
        yield DoctorFinding(
            "warning",
            "guard",
            "the process that fences PostgreSQL may be swapped out",
            "allow LimitMEMLOCK=32M in the daemon's unit, and restart it",
        )


def check_guard_priority(schedule: int, priority: int) -> Iterator[DoctorFinding]:
    if schedule == os.SCHED_OTHER and priority >= 0:
        yield DoctorFinding(
            "warning",
            "guard",
            "the process that fences PostgreSQL runs at normal CPU priority",
            "allow LimitRTPRIO=1 in the daemon's unit, and restart it",
        )


def check_certificates(document: Document) -> Iterator[DoctorFinding]:
    """Check the expiration date of each certificate file in the configuration."""
    seen: set[str] = set()
    dcs = selected_dcs(document)
    parameters = document["postgresql"].get("parameters", {})
    sections: dict[str, Mapping[str, Any]] = {
        "restapi": document["restapi"],
        "ctl": document.get("ctl", {}),
        **({dcs: document[dcs]} if dcs else {}),
        "postgresql.parameters": parameters,
    }
    data_dir = Path(document["postgresql"]["data_dir"])
    for name, section in sections.items():
        for option in ("certfile", "cert", "ssl_cert_file"):
            value = section.get(option)
            if isinstance(value, str) and value and value not in seen:
                seen.add(value)
                yield from check_certificate(f"{name}.{option}", data_dir / value)


def check_certificate(option: str, path: Path) -> Iterator[DoctorFinding]:
    openssl = shutil.which("openssl")
    if openssl is None:
        yield DoctorFinding(
            "note",
            "certificate",
            f"{option}: could not check the expiration date of {path}: openssl not found",
            "install openssl",
        )
        return
    result = subprocess.run(
        [openssl, "x509", "-noout", "-enddate", "-in", str(path)],
        capture_output=True,
        text=True,
        check=False,
    )
    _, _, date = result.stdout.strip().partition("notAfter=")
    if result.returncode or not date:
        yield DoctorFinding(
            "warning",
            "certificate",
            f"{option}: {path} cannot be read as a certificate",
            "specify a PEM file that this user can read",
        )
        return
    end = datetime.strptime(date, "%b %d %H:%M:%S %Y %Z").replace(tzinfo=UTC)
    yield from check_certificate_expiry(option, path, end, datetime.now(UTC))


def check_certificate_expiry(
    option: str, path: Path, end: datetime, now: datetime
) -> Iterator[DoctorFinding]:
    days_left = (end - now).days
    if days_left >= EXPIRY_WARNING_DAYS:
        return
    text = "has expired" if end <= now else f"expires in {days_left} days"
    yield DoctorFinding(
        "critical" if end <= now else "warning",
        "certificate",
        f"{option}: {path} {text}, on {end:%Y-%m-%d}",
        "install a new certificate at the same path, and send SIGHUP to the daemon",
    )
