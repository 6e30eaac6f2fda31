"""Simulated clients, which write continuously and record acknowledged rows and write
outages.

Clients run on every host, so an isolated primary still has clients, and the rows that
it acknowledges are checked too. Outages are measured by external clients, which a
network fault can cut off from the primary.
"""

from collections.abc import Callable, Mapping

from regnal.messages.base import LSN, Bytes, Instant, MemberName, Seconds
from regnal.messages.frozen import frozen
from regnal.replay.fakes.postgres import BYTES_PER_RECORD, is_acknowledged
from regnal.replay.simulation.invariants import verify_confirmation
from regnal.replay.simulation.postgres import SimulatedPostgres

WRITE_INTERVAL: Seconds = 0.1
"""Interval between two written rows."""

COMMIT_TIMEOUT: Seconds = 5.0
"""Timeout for a commit that waits for synchronous standbys."""

MIN_OUTAGE: Seconds = 1.0
"""An interruption of writes that lasts longer than this is an outage."""


@frozen
class PendingRow:
    """A row that was written and is not acknowledged yet."""

    row: int
    lsn: LSN
    """End of its commit record."""

    member: MemberName
    pid: int
    """Process ID of the postmaster. The client's session ends when that process exits."""

    since: Instant
    is_local: bool = False
    """True if its commit waits for no standby."""


class Clients:
    def __init__(self) -> None:
        self.acknowledged: list[int] = []
        """The acknowledged rows, except those whose `synchronous_commit` was `local`."""

        self.committed: list[PendingRow] = []
        """All acknowledged rows."""

        self.outages: list[tuple[Instant, Seconds]] = []
        """The end time and duration of each outage that external clients saw."""

        self.last_acknowledged_at: Instant = 0.0
        """The last time a row was acknowledged to an external client, or 0 if none was."""

        self.row_size: Bytes = BYTES_PER_RECORD
        """The amount of WAL that each row generates."""

        self.is_writing = True
        """False while the clients only read."""

        self.bulk_size: Bytes = 0
        """The amount of uncommitted WAL that precedes each row."""

        self.commit_locally = False
        """True while the sessions set `synchronous_commit` to `local`."""

        self.last_row = 0
        self._waiting: list[PendingRow] = []

    def write(self, server: SimulatedPostgres, now: Instant) -> None:
        """Write one row on the given primary."""
        self.last_row += 1
        if self.bulk_size:
            server.append(None, self.bulk_size)
        server.append(self.last_row, self.row_size)
        is_local = self.commit_locally or server.allows_local_commits
        self._waiting.append(
            PendingRow(
                self.last_row, server.lsn, server.member, server.pid, now, is_local
            )
        )

    def acknowledge_replicated(
        self,
        servers: Mapping[MemberName, SimulatedPostgres],
        now: Instant,
        is_reachable: Callable[[MemberName], bool],
    ) -> list[PendingRow]:
        """Acknowledge and return the waiting rows that their primary now considers replicated.

        `is_reachable` returns True if external clients can reach the given member.
        """
        done: list[PendingRow] = []
        still_waiting: list[PendingRow] = []
        for waiting in self._waiting:
            server = servers[waiting.member]
            if server.pid != waiting.pid or not server.accepts_writes:
                continue  # the session is gone; the outcome is unknown
            if now > waiting.since + COMMIT_TIMEOUT:
                continue
            if not waiting.is_local:
                is_safe = _is_safe(waiting.row, server, servers)
                if not is_safe and waiting.lsn > server.confirmed_lsn:
                    still_waiting.append(waiting)
                    continue
                self.acknowledged.append(waiting.row)
                done.append(waiting)
                verify_confirmation(
                    now, waiting.member, waiting.row, is_replicated=is_safe
                )
            self.committed.append(waiting)
            if is_reachable(waiting.member):
                self._record_progress(now)
        self._waiting = still_waiting
        return done

    def waiting_on(self, name: MemberName) -> frozenset[int]:
        """Return the rows whose commits wait for the member's standbys."""
        return frozenset(
            one.row for one in self._waiting if one.member == name and not one.is_local
        )

    def time_without_writes(self, now: Instant) -> Seconds:
        """Return the time since the last row was acknowledged to an external client, or
        0 before the first row.
        """
        return now - self.last_acknowledged_at if self.last_acknowledged_at else 0.0

    def _record_progress(self, now: Instant) -> None:
        duration = self.time_without_writes(now)
        if duration > MIN_OUTAGE:
            self.outages.append((now, duration))
        self.last_acknowledged_at = now


def _is_safe(
    row: int,
    server: SimulatedPostgres,
    servers: Mapping[MemberName, SimulatedPostgres],
) -> bool:
    """Return True if the required number of synchronous standbys have the row."""
    if not server.commits_wait:
        return True
    standbys = {
        name: row in peer.own_rows
        for name, peer in servers.items()
        if peer.streaming and peer.sender == server.member
    }
    return is_acknowledged(server, standbys)
