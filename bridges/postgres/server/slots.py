"""Create, drop, alter and advance replication slots."""

import contextlib

from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.server.checkpoint import write_checkpoint
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    Row,
    SessionFailed,
    StatementFailed,
)
from regnal.messages.base import Seconds, format_lsn
from regnal.messages.frozen import frozen
from regnal.messages.postgres import (
    AdvanceSlot,
    CreateSlot,
    DropSlot,
    SlotChanged,
    SlotRefused,
)
from regnal.messages.slots import AlterSlot

QUERY_TIMEOUT: Seconds = 10.0
LOGICAL_TIMEOUT: Seconds = 600.0
"""Timeout for logical slot operations. Creating a slot waits for all running
transactions, and advancing one decodes all WAL up to the target.
"""

DUPLICATE_OBJECT = "42710"

UNDEFINED_FILE = "58P01"
"""SQLSTATE for removed WAL that a logical slot needs. Up to version 15,
pg_replication_slots does not show this condition.
"""


@frozen
class SlotRequest:
    """A session and a cancellation token for one slot operation."""

    session: PostgresSession
    cancel: CancelToken

    def query(
        self, statement: str, *arguments: object, timeout: Seconds = QUERY_TIMEOUT
    ) -> list[Row]:
        return self.session.query(
            statement, arguments, timeout=timeout, cancel=self.cancel
        )


def create_slot(request: SlotRequest, command: CreateSlot) -> SlotChanged | SlotRefused:
    """Create a slot. An existing slot with the same definition counts as success."""
    try:
        if command.slot_type == "logical":
            # The arguments are temporary, twophase and failover.
            options = ", false, false, true" if command.failover else ""
            request.query(
                f"SELECT pg_create_logical_replication_slot(%s, %s{options})",
                command.name,
                command.plugin,
                timeout=LOGICAL_TIMEOUT,
            )
        else:
            # Reserve WAL immediately (9.6 and later), or it could be removed before the
            # slot is first used.
            request.query(
                "SELECT pg_create_physical_replication_slot(%s, true)", command.name
            )
    except StatementFailed as error:
        if error.sqlstate != DUPLICATE_OBJECT or not _exists(request, command):
            return SlotRefused(name=command.name, change="created", error=str(error))
    return SlotChanged(name=command.name, change="created")


def drop_slot(request: SlotRequest, command: DropSlot) -> SlotChanged | SlotRefused:
    """Drop a slot unless it is active. A missing slot counts as success (SLOT-03)."""
    rows = request.query(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
        " WHERE slot_name = %s AND NOT active",
        command.name,
    )
    if not rows:
        remaining = request.query(
            "SELECT active_pid FROM pg_replication_slots WHERE slot_name = %s",
            command.name,
        )
        if remaining:
            return SlotRefused(
                name=command.name,
                change="dropped",
                error=f"it is active for process {remaining[0][0]}",
            )
    if command.then_checkpoint:
        # The slot is gone in any case, and the next checkpoint has the same effect.
        with contextlib.suppress(StatementFailed, SessionFailed):
            write_checkpoint(request.session, LOGICAL_TIMEOUT, request.cancel)
    return SlotChanged(name=command.name, change="dropped")


def alter_slot(request: SlotRequest, command: AlterSlot) -> SlotChanged | SlotRefused:
    """Change a slot's failover flag. This requires a replication connection."""
    failover = "true" if command.failover else "false"
    request.query(f'ALTER_REPLICATION_SLOT "{command.name}" (FAILOVER {failover})')
    return SlotChanged(name=command.name, change="altered")


def advance_slot(
    request: SlotRequest, command: AdvanceSlot
) -> SlotChanged | SlotRefused:
    """Advance a slot. For a logical slot, the session must be connected to the slot's
    database.
    """
    try:
        request.query(
            "SELECT pg_replication_slot_advance(%s, %s)",
            command.name,
            format_lsn(command.lsn),
            timeout=LOGICAL_TIMEOUT if command.database else QUERY_TIMEOUT,
        )
    except StatementFailed as error:
        return SlotRefused(
            name=command.name,
            change="advanced",
            error=str(error),
            is_dead=command.database is not None and error.sqlstate == UNDEFINED_FILE,
        )
    return SlotChanged(name=command.name, change="advanced")


def _exists(request: SlotRequest, command: CreateSlot) -> bool:
    rows = request.query(
        "SELECT 1 FROM pg_replication_slots WHERE slot_name = %s AND slot_type = %s"
        " AND database IS NOT DISTINCT FROM %s AND plugin IS NOT DISTINCT FROM %s",
        command.name,
        command.slot_type,
        command.database,
        command.plugin,
    )
    return bool(rows)
