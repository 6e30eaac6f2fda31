"""A simulated host: its power state, clocks and disk."""

from dataclasses import dataclass, field

from regnal.messages.base import Command, Instant, MemberName, Seconds
from regnal.replay.simulation.scheduler import Scheduler

EPOCH_US = 1_800_000_000_000_000
"""Wall-clock time at the start of a simulation, in microseconds since the Unix epoch."""

FLUSH_TIME: Seconds = 0.001
"""Time to flush a commit on a healthy disk."""

JOURNAL_TIMEOUT: Seconds = 0.5
"""Maximum time for which a step that decides who may accept writes waits for the
journal (the default in journal/options.py).
"""


@dataclass
class SimulatedHost:
    """The machine state that a member's daemon, guard and PostgreSQL share."""

    name: MemberName
    scheduler: Scheduler
    is_up: bool = True
    is_suspended: bool = False
    """True if the host is suspended. No process runs, but its monotonic clock keeps
    advancing.
    """

    boots: int = 1
    wall_step_us: int = 0
    """Offset of the host's wall clock from the true time."""

    disk_is_full: bool = False
    disk_slowness: float = 1.0
    """Factor by which all disk-bound operations are slowed down."""

    extra_delays: dict[type[Command], Seconds] = field(default_factory=dict)
    """Additional duration of each command type, for delays inside PostgreSQL."""

    exit_report_delay: Seconds = 0.0
    """Delay between a postmaster's exit and its report, caused by child processes that
    hang.
    """

    postgres_killed_at: Instant | None = None
    """The last time a `kill_postgres` fault hit this host, or None if none has."""

    is_wal_end_readable: bool = True
    """True if the end of a crashed server's WAL can be read without running crash
    recovery.
    """

    verifies_history: bool = True
    """True if a standby checks an upstream's history before it connects. Patroni does not."""

    lease: Seconds | None = None
    """The member's `fencing.lease`, or None if it is not set."""

    runs_patroni: bool = False
    """True if the daemon publishes protocol 0, and ignores `regnal.cluster.json`."""

    has_failing_hook: bool = False
    """True if the member has a `pre_promote` command that fails."""

    replay_hangs: bool = False
    """True if the standby's replay hangs in a way that terminating a query does not end."""

    restarts_to_follow: bool = False
    """True if a standby must restart to change its upstream, as before PostgreSQL 13."""

    @property
    def is_running(self) -> bool:
        return self.is_up and not self.is_suspended

    @property
    def boot_id(self) -> str:
        return f"simulated-{self.name}-{self.boots}"

    @property
    def journal_delay(self) -> Seconds:
        """Return how long a step that decides who may accept writes waits for the
        journal.
        """
        if self.disk_is_full:
            return 0.0  # the write fails at once, and the step proceeds
        return min(JOURNAL_TIMEOUT, FLUSH_TIME * (self.disk_slowness - 1))

    def wall(self) -> int:
        """Return the host's wall-clock time, in microseconds since the Unix epoch."""
        return EPOCH_US + int(self.scheduler.now * 1e6) + self.wall_step_us
