"""Process-wide settings that the daemon applies early in its startup."""

import logging
import resource
import subprocess
import sys

SWITCH_INTERVAL = 0.001
"""The interpreter's thread switch interval in seconds. Python's default of 5 ms would
accumulate across the threads that a failover involves.
"""

VFORK_RELEASES_GIL_SINCE = (3, 11, 7)
"""Older versions of Python hold the GIL until a child of vfork() has executed its
program, so a hung disk would block every thread of the daemon (WAIT-08). They must use
fork(), which is slower: the daemon then takes a page fault for each page that it writes.
"""

OPEN_FILES = 8192
"""The desired limit on open files. The REST API accepts a thousand connections, and the
default soft limit is often 1024.
"""

logger = logging.getLogger(__name__)


def configure_process() -> None:
    sys.setswitchinterval(SWITCH_INTERVAL)
    _raise_open_file_limit()
    if sys.version_info < VFORK_RELEASES_GIL_SINCE:
        subprocess._USE_VFORK = False  # type: ignore[misc]  # as the manual says


def _raise_open_file_limit() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES)
    if soft == resource.RLIM_INFINITY or soft >= limit:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    except (OSError, ValueError) as error:
        logger.warning("Could not raise the limit of %s open files: %s.", soft, error)
