"""Set `synchronized_standby_slots`, which lists the standbys that logical replication
waits for (17 and later).

PostgreSQL sends logical replication clients only the WAL that these standbys have, so
none of them can be promoted without changes that a client has already seen.
"""

import dataclasses
from collections.abc import Callable

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import (
    reload_files,
    rewrite_configuration,
)
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.connections import PostgresSession
from regnal.bridges.postgres.server.shared_state import LocalServer, ServerIntent
from regnal.messages.base import Seconds
from regnal.messages.reasons import because
from regnal.messages.slots import SetSynchronizedSlots, SynchronizedSlotsSet

QUERY_TIMEOUT: Seconds = 5.0


def set_synchronized_slots(
    server: LocalServer,
    get_session: Callable[[], PostgresSession],
    command: SetSynchronizedSlots,
    cancel: CancelToken,
) -> SynchronizedSlotsSet:
    """Write the setting and reload it.

    Raises OperationError, also if the server rejects the value, as some versions do for
    a slot that does not exist. Raises SessionFailed, StatementFailed and Cancelled.
    """
    postmaster = server.postmaster()
    if postmaster is None:
        raise OperationError(because("POSTGRES_NOT_RUNNING"))

    def change(intent: ServerIntent) -> ServerIntent:
        return dataclasses.replace(intent, synchronized_slots=command.names)

    server.update_intent(change)
    session = get_session()
    rewrite_configuration(server, session, cancel)
    reload_files(postmaster, session, cancel, command.timeout)
    ((effective,),) = session.query(
        "SELECT current_setting('synchronized_standby_slots')",
        timeout=QUERY_TIMEOUT,
        cancel=cancel,
    )
    if effective != ",".join(command.names):
        what = f"synchronized_standby_slots is still {effective!r}"
        raise OperationError(because("NOT_READY", what=what))
    return SynchronizedSlotsSet(names=command.names)
