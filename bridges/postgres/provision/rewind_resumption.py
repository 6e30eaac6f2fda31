"""Prepare to run pg_rewind again after it has lost its source while it copied.

A second run finds the same last common checkpoint and the same changed blocks if pg_control and
the local WAL are as they were. It copies those blocks, all other files and the missing tails of
relations again. What remains of the first run are the beginnings of relation files as the source
had them some time after the fork. Recovery treats them like any block that changed during the
copy.

That holds only if the source has continued the same timeline: another server may lack changes
that were copied. The local host must not have crashed either, because pg_rewind syncs only at
its end. A rewind is therefore resumed only within the operation that began it.
"""

import logging
import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.pgdata.linked_directories import PG_CONTROL
from regnal.bridges.postgres.pgdata.wal import valid_segments, wal_directory
from regnal.bridges.postgres.provision.common_wal import MAX_SEGMENTS, write_atomically
from regnal.bridges.postgres.provision.rewind_source import (
    QUERY_TIMEOUT,
    RewindSource,
    list_wal_files,
    read_source_history,
)
from regnal.bridges.postgres.replication.upstream_history import (
    UpstreamHistory,
    UpstreamUnavailable,
    query_upstream,
)
from regnal.bridges.postgres.server.connections import SessionFailed
from regnal.bridges.postgres.server.login_errors import CANNOT_CONNECT_NOW
from regnal.bridges.postgres.server.operation_context import OperationContext
from regnal.messages.base import Seconds
from regnal.messages.reasons import because

SOURCE_ERROR = re.compile(
    r"unexpected result while fetching|could not send query|could not fetch remote file"
    r"|error running query|error getting COPY data|could not execute query"
    r"|could not connect to server|connection to server .*failed"
)
"""pg_rewind's own messages when a query on the source has failed, and those of libpq."""

MAX_RESUMPTIONS = 10
"""Limit for a source that crashes repeatedly. A clone would be interrupted just the same."""

ABSENCE_TIMEOUT: Seconds = 30.0
"""Time to wait for a source that does not respond. Another member probably leads by then."""

RECOVERY_TIMEOUT: Seconds = 300.0
"""Time to wait for a source in crash recovery, which is the default `primary_start_timeout`."""

POLL_INTERVAL: Seconds = 0.5

SPACE_SHARE = 4
"""The temporary copies take at most this fraction of the free space, which the rewind needs."""

logger = logging.getLogger(__name__)


class RewindResumption:
    """The state before the first run of pg_rewind, and the way back to it."""

    def __init__(self, operation: OperationContext, source: RewindSource) -> None:
        self._operation, self._source = operation, source
        self._files: dict[Path, BinaryIO] = {}
        self._before: tuple[bytes, UpstreamHistory] | None = None
        """pg_control and the source's history, or None if the rewind cannot be resumed."""

        self._count = 0

    @contextmanager
    def preserving(self) -> Iterator[None]:
        """Hold the local WAL while the context is active. A failure only prevents a resumption.

        The files are open or have no name, so a killed daemon leaves nothing behind. Raises
        Cancelled.
        """
        with ExitStack() as stack:
            try:
                self._preserve(stack)
            except (OSError, OperationError) as error:
                logger.info(
                    "This rewind cannot be resumed if it is interrupted: %s.", error
                )
                stack.close()
            yield

    def prepare(self, output: str) -> bool:
        """Return True if the run that has failed with this output may be repeated now. Raises
        Cancelled.
        """
        self._count += 1
        if self._before is None or self._count > MAX_RESUMPTIONS:
            return False
        control, history = self._before
        if not SOURCE_ERROR.search(output) or not self._wait_for_source(history):
            return False
        try:
            if (self._operation.options.data_dir / PG_CONTROL).read_bytes() != control:
                return False
            for path, content in self._files.items():
                self._operation.cancel.raise_if_cancelled()
                write_atomically(path, content)
        except OSError as error:
            logger.warning("Could not resume the interrupted rewind: %s.", error)
            return False
        logger.info("Resuming the interrupted rewind, because its source is back.")
        return True

    def _preserve(self, stack: ExitStack) -> None:
        operation, data_dir = self._operation, self._operation.options.data_dir
        wal = wal_directory(data_dir)
        history = read_source_history(operation, self._source.upstream)
        segments = sorted(valid_segments(wal), key=lambda name: name[8:])
        paths = [
            *wal.glob("*.history"),
            *(wal / one for one in segments[-MAX_SEGMENTS:]),
        ]
        # pg_rewind overwrites in place what the source also has, and unlinks the rest.
        shared = list_wal_files(operation, self._source)
        size = sum(path.stat().st_size for path in paths if path.name in shared)
        if size * SPACE_SHARE > shutil.disk_usage(wal).free:
            logger.info(
                "There is no room to prepare for an interruption of this rewind."
            )
            return
        for path in paths:
            operation.cancel.raise_if_cancelled()
            if path.name in shared:
                copy = stack.enter_context(tempfile.TemporaryFile(dir=wal))  # noqa: SIM115 - the stack closes it
                with path.open("rb") as original:
                    shutil.copyfileobj(original, copy, 1 << 20)
                self._files[path] = copy
            else:
                self._files[path] = stack.enter_context(path.open("rb"))
        self._before = (data_dir / PG_CONTROL).read_bytes(), history

    def _wait_for_source(self, before: UpstreamHistory) -> bool:
        """Return True if the source is again the primary of the same timeline."""
        operation, upstream = self._operation, self._source.upstream
        reason = because("REWIND_AWAITS_SOURCE", host=upstream.member or upstream.host)
        logger.warning("pg_rewind has lost its source; %s.", reason)
        started_at = seen_at = time.monotonic()
        with operation.cancel.waiting_for(reason):
            while (now := time.monotonic()) < min(
                seen_at + ABSENCE_TIMEOUT, started_at + RECOVERY_TIMEOUT
            ):
                operation.cancel.wait(POLL_INTERVAL)
                try:
                    found = query_upstream(operation, upstream, now + QUERY_TIMEOUT)
                except UpstreamUnavailable as error:
                    cause = error.__cause__
                    if (
                        isinstance(cause, SessionFailed)
                        and cause.sqlstate == CANNOT_CONNECT_NOW
                    ):
                        seen_at = now
                    continue
                if found.in_recovery is not None:
                    return (
                        found.in_recovery is False
                        and found.system_identifier == before.system_identifier
                        and (found.timeline, found.lines)
                        == (before.timeline, before.lines)
                        and found.lsn >= before.lsn
                    )
        return False
