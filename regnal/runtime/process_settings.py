"""Process-wide settings that the daemon applies early in its startup."""

import logging
import resource
import sys

SWITCH_INTERVAL = 0.001
"""The interpreter's thread switch interval in seconds. Python's default of 5 ms would
accumulate across the threads that a failover involves.
"""

OPEN_FILES = 8192
"""The desired limit on open files. The REST API accepts a thousand connections, and the
default soft limit is often 1024.
"""

logger = logging.getLogger(__name__)


def configure_process() -> None:
    sys.setswitchinterval(SWITCH_INTERVAL)
    _raise_open_file_limit()


def _raise_open_file_limit() -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    limit = OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES)
    if soft == resource.RLIM_INFINITY or soft >= limit:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
    except (OSError, ValueError) as error:
        logger.warning("Could not raise the limit of %s open files: %s.", soft, error)
