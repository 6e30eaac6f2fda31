"""Report what a PostgreSQL command is waiting for when it takes long.

A start reports its own progress (`StartProgress`), and a clone has a state of its own.
"""

import logging
import time
from collections.abc import Callable, Mapping

from regnal.bridges.interface import Emitter
from regnal.bridges.postgres.executor.operation_executor import RunningCommand
from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from regnal.messages.availability import OperationDelayed
from regnal.messages.base import Command, Seconds
from regnal.messages.postgres import (
    CheckpointPostgres,
    PromotePostgres,
    RecoverCrashed,
    RestartPostgres,
    RewindPostgres,
    RunPrePromote,
    StopPostgres,
)
from regnal.messages.reasons import Reason, because
from regnal.messages.upgrade import InstallUpgrade, StageUpgrade

TICK: Seconds = 2.0
REPORT_AFTER: Seconds = 5.0
"""Duration after which a command is reported. A healthy server needs much less."""

_REASON_CODES: Mapping[type[Command], str] = {
    RunPrePromote: "SLOW_PRE_PROMOTE",
    PromotePostgres: "SLOW_PROMOTION",
    CheckpointPostgres: "SLOW_CHECKPOINT",
    StopPostgres: "SLOW_STOP",
    RestartPostgres: "SLOW_RESTART",
    RecoverCrashed: "SLOW_CRASH_RECOVERY",
    RewindPostgres: "SLOW_REWIND",
    StageUpgrade: "SLOW_UPGRADE",
    InstallUpgrade: "SLOW_UPGRADE",
}

logger = logging.getLogger(__name__)


class SlowOperationCheck(PeriodicCheck):
    def __init__(
        self, emitter: Emitter, running: Callable[[], RunningCommand | None]
    ) -> None:
        super().__init__(
            "postgres-operation-check",
            logger,
            "Could not check the duration of a PostgreSQL command.",
        )
        self._emitter = emitter
        self._running = running
        self._reported: Reason | None = None

    def _tick(self) -> Seconds:
        # A command that has yet to start cannot be slow before `REPORT_AFTER` has passed.
        return (
            REPORT_AFTER if self._running() is None and self._reported is None else TICK
        )

    def _check_if_due(self) -> None:
        reason = _find_reason(self._running())
        if reason != self._reported:
            self._reported = reason
            self._emitter.emit(OperationDelayed(reason=reason))


def _find_reason(running: RunningCommand | None) -> Reason | None:
    if running is None or time.monotonic() < running.started_at + REPORT_AFTER:
        return None
    code = _REASON_CODES.get(type(running.command))
    return running.cancel.awaited or (None if code is None else because(code))
