"""Keep a lost Citus node from delaying a fast shutdown.

A process that waits for such a node, such as the maintenance daemon of Citus, does not exit until
TCP gives up. All sessions have already been told to end, so none needs its connections.
"""

import logging
import math
import time
from pathlib import Path

from regnal.bridges.host.sockets import shut_down_outgoing_connections
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.process.pid_file import read_pid_file
from regnal.bridges.postgres.process.processes import child_pids
from regnal.messages.base import Seconds
from regnal.messages.postgres import StopPostgres

PATIENCE: Seconds = 0.5
"""Time before the connections are shut down, and between repetitions."""

logger = logging.getLogger(__name__)


def disconnect_nodes(data_dir: Path) -> int:
    """Shut down the server's outgoing connections, and return their number. Raises OSError."""
    server = read_pid_file(data_dir)
    if server is None or not server.port.isdecimal():
        return 0
    return shut_down_outgoing_connections(child_pids(server.pid), int(server.port))


class NodeConnections:
    """The connections to other nodes during one stop."""

    def __init__(
        self, options: PostgresOptions, data_dir: Path, command: StopPostgres
    ) -> None:
        self._data_dir = data_dir
        applies = options.citus is not None and command.mode == "fast"
        self._due = time.monotonic() + PATIENCE if applies else math.inf

    def shut_down_if_overdue(self) -> None:
        if time.monotonic() < self._due:
            return
        self._due = time.monotonic() + PATIENCE
        try:
            count = disconnect_nodes(self._data_dir)
        except OSError as error:
            self._due = math.inf
            logger.warning(
                "Could not close the connections to other Citus nodes, which can delay the "
                "shutdown: %s.",
                error.strerror,
            )
            return
        if count:
            logger.info("Closed %d connection(s) that delayed the shutdown.", count)
