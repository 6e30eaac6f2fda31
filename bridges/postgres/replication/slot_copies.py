"""Copy the leader's logical slots to a standby, so that they survive a failover.

A logical slot cannot be created on a standby before version 16, but its state is a file
that any server of the same version can use. The file is read through SQL, and installed
while the local server is stopped (SLOT-08).

The leader's snapshot file for the slot's restart LSN is copied too. It lists the
transactions that were running at that point. Without it, decoding would start only
after all of them had finished, and the client would never receive the commits in
between.
"""

import os
import shutil
import struct
import time
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.lifecycle.apply_config import query_role_and_upstream
from regnal.bridges.postgres.lifecycle.start_stop import start, stop
from regnal.bridges.postgres.pgdata.wal import wal_directory
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.replication.remote_connections import (
    connect_upstream,
    upstream_from_url,
)
from regnal.bridges.postgres.server.checkpoint import write_checkpoint
from regnal.bridges.postgres.server.connections import (
    PostgresSession,
    SessionFailed,
    StatementFailed,
)
from regnal.bridges.postgres.server.missing_wal import WalDirectory
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import LSN, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.postgres import (
    CopyLogicalSlots,
    SlotChanged,
    SlotRefused,
    StartPostgres,
    StopPostgres,
    Upstream,
)
from regnal.messages.reasons import because
from regnal.messages.slots import MISSING_WAL_LIMIT

QUERY_TIMEOUT: Seconds = 30.0
CHECKPOINT_TIMEOUT: Seconds = 300.0
"""Timeout for the checkpoint, which can be slow on a large server."""

STATE_LIMIT = 1 << 20
"""Maximum size of a slot state file in bytes. The usual size is about 200."""

SNAPSHOT_LIMIT = 1 << 26
"""Maximum size of a snapshot file in bytes. It has four bytes per running transaction."""

RESTART_LSN = struct.Struct("=96xQ")
"""Position of `restart_lsn` in a state file of versions 11 to 18 (replication/slot.h):
after a 16-byte header, a 64-byte name and four integers.
"""

MIN_VERSION = 110000
"""First version that can advance a slot (SLOT-09)."""


@frozen
class _SlotState:
    name: str
    content: bytes

    @property
    def restart_lsn(self) -> LSN:
        """Return the LSN at which decoding starts, or 0 if the slot has lost its WAL."""
        (lsn,) = RESTART_LSN.unpack_from(self.content)
        return int(lsn)


def copy_logical_slots(
    operation: OperationContext, command: CopyLogicalSlots
) -> tuple[SlotChanged | SlotRefused, ...]:
    """Copy the slots, and return one outcome for each name.

    Raises OperationError, and raises Cancelled only before the restart has begun.
    """
    wal = WalDirectory(wal_directory(operation.options.data_dir))
    try:
        return _copy(operation, command, wal)
    except _CopyNotStarted as error:
        return copy_failures(command.names, str(error))
    finally:
        wal.discard_fetched()


class _CopyNotStarted(Exception):
    """The copy was abandoned before PostgreSQL was restarted."""


def _copy(
    operation: OperationContext, command: CopyLogicalSlots, wal: WalDirectory
) -> tuple[SlotChanged | SlotRefused, ...]:
    try:
        upstream = _prepare(operation)
        states, snapshots = _read_from_leader(operation, command, wal)
    except OperationError as error:
        raise _CopyNotStarted(str(error.reason)) from error
    except (SessionFailed, StatementFailed) as error:
        raise _CopyNotStarted(str(error)) from error
    found = {state.name for state in states}
    missing = [name for name in command.names if name not in found]
    failures = copy_failures(missing, "the leader has no such logical slot")
    if not states:
        return failures
    upstream = operation.server.intent.upstream or upstream
    with CancelToken() as uncancelable:
        # The restart is short and must not be canceled, because that would leave the
        # server stopped.
        restart = replace(operation, cancel=uncancelable)
        installed = _install_slots(restart, states, snapshots, upstream)
    skipped = [state.name for state in states if state.name not in installed]
    missing_wal_error = "the WAL that it needs has been removed on this member"
    return (
        *(SlotChanged(name=name, change="copied") for name in installed),
        *copy_failures(skipped, missing_wal_error, cost_a_restart=True),
        *failures,
    )


def _prepare(operation: OperationContext) -> Upstream | None:
    """Run a checkpoint to shorten the restart, and return the standby's upstream."""
    session = operation.session()
    if session.server_version < MIN_VERSION:
        raise _CopyNotStarted("copying logical slots requires PostgreSQL 11 or later")
    role, upstream = query_role_and_upstream(session, operation.cancel)
    if role == "primary":
        raise _CopyNotStarted("logical slots cannot be copied to a primary")
    # The checkpoint can be slow, but another command can still cancel it. The stop then
    # has little to write, and is unlikely to remove WAL after the check for missing
    # segments.
    write_checkpoint(session, CHECKPOINT_TIMEOUT, operation.cancel)
    return upstream


def _read_from_leader(
    operation: OperationContext, command: CopyLogicalSlots, wal: WalDirectory
) -> tuple[tuple[_SlotState, ...], Mapping[str, bytes]]:
    """Return the slots' state files, and their snapshots by file name. Missing WAL is
    fetched into the staging directory.
    """
    session = _connect_to_leader(operation, command.leader_conn_url)
    try:
        states = _read_states(operation, session, command.names)
        names = [snapshot_name(state.restart_lsn) for state in states]
        rows = session.query(
            "SELECT name, pg_read_binary_file("
            "'pg_logical/snapshots/' || name, 0, %s, true) FROM unnest(%s) AS name",
            (SNAPSHOT_LIMIT, names),
            timeout=QUERY_TIMEOUT,
            cancel=operation.cancel,
        )
        _fetch_wal(operation, session, states, wal)
        return states, {name: bytes(content) for name, content in rows if content}
    except (SessionFailed, StatementFailed) as error:
        raise OperationError(because("CONNECTION_FAILED", error=str(error))) from error
    except OSError as error:
        raise _io_error(wal.path, error) from error
    finally:
        session.close()


def _fetch_wal(
    operation: OperationContext,
    session: PostgresSession,
    states: tuple[_SlotState, ...],
    wal: WalDirectory,
) -> None:
    """Fetch the WAL between the oldest slot's restart LSN and the first local segment,
    unless it exceeds the size limit.
    """
    wal_start = wal.start_lsn()
    needed = min((s.restart_lsn for s in states if s.restart_lsn), default=0)
    if (
        not needed
        or wal_start is None
        or not 0 < wal_start - needed <= MISSING_WAL_LIMIT
    ):
        return
    wal.fetch(session, needed, wal_start, operation.cancel)


def _read_states(
    operation: OperationContext, session: PostgresSession, names: tuple[str, ...]
) -> tuple[_SlotState, ...]:
    rows = session.query(
        "SELECT slot_name, pg_read_binary_file("
        "'pg_replslot/' || slot_name || '/state', 0, %s, true)"
        " FROM pg_replication_slots"
        " WHERE slot_type = 'logical' AND slot_name = ANY(%s::name[])"
        " ORDER BY slot_name",
        (STATE_LIMIT, list(names)),
        timeout=QUERY_TIMEOUT,
        cancel=operation.cancel,
    )
    return tuple(
        _SlotState(name, bytes(content))
        for name, content in rows
        if content and len(content) >= RESTART_LSN.size
    )


def _connect_to_leader(operation: OperationContext, conn_url: str) -> PostgresSession:
    session_settings = "-c search_path=pg_catalog -c statement_timeout=0"
    try:
        return connect_upstream(
            operation.options,
            upstream_from_url(conn_url),
            "rewind",
            {"options": session_settings},
            cancel=operation.cancel,
        )
    except SessionFailed as error:
        raise OperationError(because("CONNECTION_FAILED", error=str(error))) from error


def _install_slots(
    operation: OperationContext,
    states: tuple[_SlotState, ...],
    snapshots: Mapping[str, bytes],
    upstream: Upstream | None,
) -> tuple[str, ...]:
    """Stop the server, install the slots, and start it again even if a file cannot be
    written.

    Return the names of the installed slots. A slot is skipped if its WAL is missing,
    because it would be useless. The shutdown checkpoint may have removed that WAL.
    """
    data_dir = operation.options.data_dir
    wal = WalDirectory(wal_directory(data_dir))
    installed = []
    timeout = operation.options.pg_ctl_timeout
    started_at = time.monotonic()
    stop(
        operation,
        StopPostgres(mode="fast", checkpoint_first=True, timeout=timeout),
    )
    try:
        wal.install_fetched()
        wal_start = wal.start_lsn()
        for state in states:
            if wal_start is None or state.restart_lsn < wal_start:
                continue
            name = snapshot_name(state.restart_lsn)
            if name in snapshots:
                write_snapshot(data_dir, name, snapshots[name])
            write_state(data_dir, state.name, state.content)
            installed.append(state.name)
    except OSError as error:
        raise _io_error(data_dir, error) from error
    finally:
        remaining = max(1.0, timeout - (time.monotonic() - started_at))
        start(
            operation,
            StartPostgres(role="standby", upstream=upstream, timeout=remaining),
        )
    return tuple(installed)


def _io_error(path: Path, error: OSError) -> OperationError:
    return OperationError(
        because("IO_ERROR", path=str(error.filename or path), error=str(error.strerror))
    )


def snapshot_name(lsn: LSN) -> str:
    """Return the name of the file in pg_logical/snapshots for `lsn`."""
    return f"{lsn >> 32:X}-{lsn & 0xFFFFFFFF:X}.snap"


def write_snapshot(data_dir: Path, name: str, content: bytes) -> None:
    """Write a snapshot file. An existing one is kept, because it describes the same
    WAL. Raises OSError.
    """
    folder = data_dir / "pg_logical" / "snapshots"
    if path_exists(folder / name):
        return
    temporary = folder / f"{name}.copied.tmp"
    _write_durably(temporary, content)
    temporary.rename(folder / name)
    _sync_directory(folder)


def write_state(data_dir: Path, name: str, content: bytes) -> None:
    """Install a slot atomically, as PostgreSQL itself does.

    The server removes a leftover `.tmp` directory at startup. Raises OSError.
    """
    folder = data_dir / "pg_replslot"
    temporary = folder / f"{name}.tmp"
    shutil.rmtree(temporary, ignore_errors=True)
    temporary.mkdir(mode=0o700)
    _write_durably(temporary / "state", content)
    _sync_directory(temporary)
    if path_exists(folder / name):
        shutil.rmtree(folder / name)
    temporary.rename(folder / name)
    _sync_directory(folder)


def _write_durably(path: Path, content: bytes) -> None:
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def _sync_directory(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def copy_failures(
    names: tuple[str, ...] | list[str], error: str, *, cost_a_restart: bool = False
) -> tuple[SlotRefused, ...]:
    return tuple(
        SlotRefused(
            name=name, change="copied", error=error, cost_a_restart=cost_a_restart
        )
        for name in names
    )
