"""Determine whether a watchdog device caused the host's last reboot.

See the kernel's Documentation/watchdog/watchdog-api.rst, "Environmental monitoring",
and Documentation/ABI/testing/sysfs-class-watchdog.
"""

from pathlib import Path

DEVICES = Path("/sys/class/watchdog")

CARD_RESET = 0x20
"""WDIOF_CARDRESET of linux/watchdog.h: the card previously reset the CPU."""


def last_reset(devices: Path = DEVICES) -> str | None:
    """Return `watchdog` if any device reports that it reset the host, or None if the
    cause is unknown.
    """
    for file in sorted(devices.glob("watchdog*/bootstatus")):
        try:
            status = int(file.read_text())
        except OSError, ValueError:
            continue
        if status & CARD_RESET:
            return "watchdog"
    return None
