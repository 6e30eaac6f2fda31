"""Replay that a promotion waits for: how far it is, and what holds it up.

As long as it goes on it is left alone.  It may stand still for the sake of a third party,
which is seen and ended within a second or two:

- a query that still needs what the next record removes, where max_standby_streaming_delay
  lets it;
- restore_command (archive_calls.py);
- a person who paused replay, or a parameter that is lower than the former primary's.
"""

import contextlib
import logging
import time
from typing import Any

from regnal.bridges.postgres.disk.control_data import read_fields
from regnal.bridges.postgres.disk.controlled_parameters import (
    NEEDED_BY_STANDBY,
    lower_than_the_primary,
)
from regnal.bridges.postgres.disk.wal import parse_lsn
from regnal.bridges.postgres.programs.processes import look_at
from regnal.bridges.postgres.server.archive_calls import archive_hangs
from regnal.bridges.postgres.server.connections import Session, StatementFailed
from regnal.bridges.postgres.server.monitor_query import WAITS_FOR_WAL
from regnal.bridges.postgres.server.operation import Operation
from regnal.messages.base import LSN, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.hold_ups import HeldUpBy, HoldUpEnded

LOOK_EVERY: Seconds = 0.25
ANSWER_TIMEOUT: Seconds = 5.0

READER_ENDS_WITHIN: Seconds = 1.2
"""Replay looks once a second whether a query that it waits for is still there."""

READS_IN_VAIN_AFTER: Seconds = 1.0
"""With the same record, and never seen to wait."""

ENDS_BY_A_PROMOTION = "RecoveryApplyDelay"
"""What the process that replays waits for where recovery_min_apply_delay is set."""

STATE = """
SELECT pg_is_in_recovery(), pg_last_wal_replay_lsn()::text, pg_last_wal_receive_lsn()::text,
 CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END, pid, wait_event
FROM (SELECT) AS one LEFT JOIN pg_stat_activity ON backend_type = 'startup'"""

END_LOCK_HOLDERS = """
SELECT count(pg_terminate_backend(held.pid)) FROM pg_locks AS wanted JOIN pg_locks AS held
 ON held.granted AND held.pid <> wanted.pid AND held.locktype = wanted.locktype
 AND held.database IS NOT DISTINCT FROM wanted.database
 AND held.relation IS NOT DISTINCT FROM wanted.relation
 AND held.virtualxid IS NOT DISTINCT FROM wanted.virtualxid
 AND held.transactionid IS NOT DISTINCT FROM wanted.transactionid
 AND held.classid IS NOT DISTINCT FROM wanted.classid
 AND held.objid IS NOT DISTINCT FROM wanted.objid
WHERE NOT wanted.granted AND wanted.pid = %s AND held.pid <> pg_backend_pid()"""

END_OLDEST_READERS = """
SELECT count(pg_terminate_backend(pid)) FROM (SELECT pid FROM pg_stat_activity
 WHERE xact_start IS NOT NULL AND backend_type = 'client backend'
 AND pid <> pg_backend_pid() ORDER BY age(backend_xmin) DESC NULLS LAST, xact_start
 LIMIT %s) AS oldest"""

logger = logging.getLogger(__name__)


class MustStartAnew(Exception):
    """Replay goes on only in a new server."""

    def __init__(self, why: str, *, archive_hangs: bool) -> None:
        super().__init__(why)
        self.archive_hangs = archive_hangs


@frozen
class Replay:
    """How far it is at one moment."""

    in_recovery: bool
    replayed: LSN
    received: LSN
    """0: nothing since the server's start, when it replays what was there before."""

    is_paused: bool
    startup: int | None
    """The process that replays; None: it has ended, or has yet to begin."""

    waits_for: str | None

    def is_through(self, wanted: LSN) -> bool:
        """Whether nothing up to there is left that a promotion would have to wait for, or
        it waits for the promotion itself.  0: nobody knows how much there is."""
        has_all = 0 < wanted <= self.replayed
        waits = self.waits_for in (*WAITS_FOR_WAL, ENDS_BY_A_PROMOTION)
        return not self.is_paused and (has_all or waits)


class HeldReplay:
    """Looks after the replay of one server during its promotion."""

    def __init__(self, operation: Operation, session: Session) -> None:
        self._operation = operation
        self._session = session
        self._replayed: LSN | None = None
        self._moved_at = self._looked_at = time.monotonic()
        self._readers = 1
        """How many are ended next: twice as many each time that it was not enough."""

        self._readers_ended_at = 0.0

    @property
    def stands_still_for(self) -> Seconds:
        return time.monotonic() - self._moved_at

    def reads_in_vain(self, state: Replay) -> bool:
        """Whether all that it may have left is the beginning of a long record, whose end
        was lost with the former primary.  It reads that again each time that it has asked
        for more, and by then the answer is there: so it is never seen to wait (15).

        It may also be at work on a record that takes long.  Whoever asks for the promotion
        then is served as well, but can no longer change its mind.
        """
        if self.stands_still_for < READS_IN_VAIN_AFTER or state.startup is None:
            return False
        process = look_at(state.startup)
        return (
            process is not None
            and process.state in ("R", "D")
            and state.waits_for is None
            and not state.is_paused
        )

    def look(self) -> Replay | None:
        """Where it is, and end what holds it up.  None: recovery ended just now.

        Raises MustStartAnew, SessionFailed and Cancelled.
        """
        now = time.monotonic()
        try:
            state = self._state()
        except StatementFailed:  # between two words of the statement
            return None
        if state.replayed != self._replayed:
            self._replayed, self._moved_at = state.replayed, now
        elif state.startup is not None and now >= self._looked_at + LOOK_EVERY:
            self._looked_at = now
            with contextlib.suppress(StatementFailed):
                self._end_what_holds_it_up(state, state.startup)
        return state

    def _state(self) -> Replay:
        in_recovery, replayed, received, is_paused, startup, waits_for = self._query(
            STATE
        )
        return Replay(
            in_recovery=bool(in_recovery),
            replayed=parse_lsn(replayed or "0/0"),
            received=parse_lsn(received or "0/0"),
            is_paused=bool(is_paused),
            startup=startup,
            waits_for=waits_for,
        )

    def _end_what_holds_it_up(self, state: Replay, startup: int) -> None:
        if archive_hangs(self._operation.options, startup):
            self._tell("archive")
            raise MustStartAnew("restore_command does not return", archive_hangs=True)
        if state.is_paused:
            self._tell("pause")
            self._end_the_pause()
            return
        process = look_at(startup)
        if process is not None and process.command_line.endswith("waiting"):
            self._end_readers(startup)

    def _end_the_pause(self) -> None:
        """One for the sake of a parameter ends with the server (since 14)."""
        rows = self._session.query(
            "SELECT name, setting FROM pg_settings WHERE name = ANY(%s)",
            [sorted(NEEDED_BY_STANDBY)],
            timeout=ANSWER_TIMEOUT,
            cancel=self._operation.cancel,
        )
        if lower_than_the_primary(dict(rows), read_fields(self._operation.options)):
            raise MustStartAnew("a parameter is too low", archive_hangs=False)
        self._query("SELECT pg_wal_replay_resume()::text")

    def _end_readers(self, startup: int) -> None:
        """Those whose locks it waits for; else those with the oldest view of the data,
        since nobody tells for whom it waits then."""
        now = time.monotonic()
        if now < self._readers_ended_at + READER_ENDS_WITHIN:
            return
        self._readers_ended_at = now
        (ended,) = self._query(END_LOCK_HOLDERS, startup)
        if not ended:
            (ended,) = self._query(END_OLDEST_READERS, self._readers)
            self._readers *= 2
        if ended:
            self._tell("query")
            logger.warning("Ended %s sessions that held up the promotion.", ended)

    def _tell(self, by: HeldUpBy) -> None:
        self._operation.say(
            HoldUpEnded(command="promote_postgres", by=by, waited=self.stands_still_for)
        )

    def _query(self, statement: str, *parameters: object) -> tuple[Any, ...]:
        rows = self._session.query(
            statement,
            parameters,
            timeout=ANSWER_TIMEOUT,
            cancel=self._operation.cancel,
        )
        return tuple(rows[0])
