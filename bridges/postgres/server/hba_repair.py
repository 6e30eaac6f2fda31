"""Repair pg_hba.conf when the local server rejects the daemon's connections.

Every other way of updating the file needs a session, which is unavailable in that case
(WAIT-07).
"""

import logging
import re
import signal
import time
from typing import Literal

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.authentication_files import write_authentication
from regnal.bridges.postgres.pgdata.role_settings import options_for_role
from regnal.bridges.postgres.server.postmaster import PostmasterHandle
from regnal.messages.base import Seconds
from regnal.messages.postgres import Upstream

# Unused. Both were released, and match only English; `login_errors` replaces them.
LOGIN_REJECTED = re.compile(r"pg_hba\.conf|authentication failed")
STARTING = re.compile("starting up|in recovery mode|not yet accepting connections")

MIN_REPAIR_INTERVAL: Seconds = 10.0
"""Minimum interval between repairs. If a repair does not help, the cause is another
manual change, such as a password.
"""

logger = logging.getLogger(__name__)


class HbaRepair:
    """Rate-limited repair of pg_hba.conf, shared by the threads that connect to one
    server.
    """

    def __init__(self) -> None:
        self._next_repair_at = 0.0

    def repair(
        self,
        options: PostgresOptions,
        postmaster: PostmasterHandle | None,
        role: Literal["primary", "standby"] | None,
        upstream: Upstream | None,
    ) -> bool:
        """Rewrite the authentication files and reload. Return True if connecting again
        might succeed.

        `role` is None if the daemon has not yet assigned the server a role.
        """
        if postmaster is None or time.monotonic() < self._next_repair_at:
            return False
        self._next_repair_at = time.monotonic() + MIN_REPAIR_INTERVAL
        signal_files = ("standby.signal", "recovery.conf")
        is_standby = any(path_exists(options.data_dir / name) for name in signal_files)
        options = options_for_role(
            options, role or ("standby" if is_standby else "primary"), upstream
        )
        if options.pg_hba is None:
            return False
        try:
            write_authentication(options, options.pg_hba, options.pg_ident)
        except OSError as error:
            logger.warning("Could not repair pg_hba.conf: %s.", error)
            return False
        postmaster.send(signal.SIGHUP)
        return True
