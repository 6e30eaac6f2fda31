"""A minimal Debian installation for test machines without network access.

The packages that the manual installs are in apt's cache, so `apt-get install` works.
"""

import fcntl
import shutil
import subprocess
from pathlib import Path

from tests.pages import ROOT

INSTALLED = ("systemd-sysv", "dbus", "ca-certificates", "curl", "iproute2", "procps")
MANUAL_PACKAGES = (
    *("postgresql-common", "postgresql-15", "postgresql-client", "etcd-server"),
    *("etcd-client", "python3.11", "haproxy", "pgbouncer", "pgbackrest", "cron"),
    *("barman", "barman-cli", "openssh-server"),
)
"""Packages needed in addition to the dependencies of Regnal's package."""

CACHE_DIR = ROOT / ".venv-debian"
"""The cached installation, which takes minutes to build. `make clean` removes it."""

APT = ("apt-get", "-o", "Acquire::Languages=none", "--yes", "--quiet")


def empty_debian() -> Path:
    """Return the installation's root directory, which must not be modified."""
    root, done = CACHE_DIR / "root", CACHE_DIR / "packages"
    package_list = " ".join(INSTALLED + MANUAL_PACKAGES)
    CACHE_DIR.mkdir(exist_ok=True)
    with (CACHE_DIR / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Several workers can need it at once.
        if not done.exists() or done.read_text() != package_list:
            shutil.rmtree(root, ignore_errors=True)
            _make(root)
            done.write_text(package_list)
    return root


def _make(root: Path) -> None:
    release, mirror = _release_and_mirror()
    packages = ",".join(INSTALLED)
    _run(
        "debootstrap",
        "--variant=minbase",
        f"--include={packages}",
        release,
        root,
        mirror,
    )
    fetch = (*APT, "--download-only", "install")
    _run("chroot", root, *fetch, *MANUAL_PACKAGES)


def _release_and_mirror() -> tuple[str, str]:
    """Return the package sources of this host, which must also run Debian."""
    command = [
        "apt-get",
        "indextargets",
        "--format",
        "$(CODENAME) $(SITE)",
        "Created-By: Packages",
    ]
    printed = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    release, mirror = printed.splitlines()[0].split()
    return release, mirror


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
