"""The typed evidence that journals, observers and logs provide about a failure.

A symptom states what a source recorded, in terms that do not depend on the source. It
names no cause: `cause_rules` draws the conclusions.
"""

from dataclasses import dataclass, field
from typing import Any, Literal

from regnal.messages.base import MemberName, Seconds
from regnal.messages.upgrade import UpgradeStep
from regnal.replay.explain.findings import SourceRecord


@dataclass(frozen=True, kw_only=True)
class Symptom:
    """An observation about a member, with the records that show it."""

    shown_by: tuple[SourceRecord, ...] = ()
    is_certain: bool = True
    """False if the records only suggest it, or may belong to another incident."""

    missing: tuple[str, ...] = ()
    """Descriptions of the records that would settle any remaining doubt."""

    detail: str = ""
    """A clause that the report adds to the cause, or an empty string."""

    facts: dict[str, Any] = field(default_factory=dict)
    """Values that the report publishes. No rule reads them."""


@dataclass(frozen=True, kw_only=True)
class ChangeRequest(Symptom):
    """A request for another leader."""

    action: Literal["switchover", "failover"]
    is_scheduled: bool = False


class RestartRequest(Symptom):
    """A request to restart PostgreSQL."""


class ClusterDemotion(Symptom):
    """A request to convert the cluster to a standby cluster."""


@dataclass(frozen=True, kw_only=True)
class RestoreRequest(Symptom):
    """A request for a point-in-time recovery, for which all members stop."""

    outcome: Literal["accepted", "canceled", "pending"] | None = None
    """The state of the restore at the end of the outage, or None if its record was not seen."""


@dataclass(frozen=True, kw_only=True)
class UpgradeRequest(Symptom):
    """A request for a major version upgrade or its undo, for which the leader stopped."""

    is_undo: bool
    outcome: UpgradeStep | None
    """The step that followed the request, or None if the records end before it."""


class DaemonStop(Symptom):
    """A request to shut the daemon down."""


@dataclass(frozen=True, kw_only=True)
class DaemonKill(Symptom):
    """A report of the host that the daemon was terminated."""

    by_watchdog: bool = False
    has_crashed: bool = False
    """True if the daemon caused the signal itself, as with SIGSEGV."""


@dataclass(frozen=True, kw_only=True)
class DaemonRestart(Symptom):
    """A new run of a daemon whose previous run did not record its end."""

    postgres: Literal["fenced", "kept_running", "died", "shut_down", "not_running"]
    """What became of PostgreSQL when the previous run ended."""

    reset: Literal["reboot", "watchdog"] | None = None
    """How the host was reset in between, or None if nothing shows a reset."""


@dataclass(frozen=True, kw_only=True)
class DaemonStall(Symptom):
    """A period in which the daemon did not do its work."""

    state: Literal["stopped", "delayed", "waiting_for_postgres"]
    """`stopped` if it did not run at all, `delayed` if it was starved or blocked."""

    diagnosis: str = ""
    """A sentence about the kernel's counters, or an empty string."""


HUNG_BEFORE_RESTART = "a request to it timed out, and it was restarted later"
"""The `detail` of a stall that only another member's probe shows."""


class HostStall(Symptom):
    """A period in which the observer on the leader's host did not run."""


class FencingFailure(Symptom):
    """A demotion because the guard or a required watchdog did not work."""


@dataclass(frozen=True, kw_only=True)
class Fencing(Symptom):
    """A kill of PostgreSQL by the guard."""

    is_daemon_gone: bool = False


class EmptyDataDirectory(Symptom):
    """A data directory that the daemon found empty or inaccessible."""


class Refusal(Symptom):
    """A PostgreSQL server that ran but refused new clients or their writes."""


class FullDisk(Symptom):
    """A lack of disk space when PostgreSQL failed."""


@dataclass(frozen=True, kw_only=True)
class PostgresHang(Symptom):
    """A PostgreSQL server that ran but did not serve clients."""

    has_resumed: bool = False
    """True if the hang was over when writes are known to have stopped."""


@dataclass(frozen=True, kw_only=True)
class PostmasterExit(Symptom):
    """An exit of the postmaster that no daemon commanded, seen when it happened."""

    signal: int | None = None
    status: int | None = None
    """The exit status. It and `signal` are both None if the source does not show them."""

    is_oom_kill: bool = False
    was_shut_down: bool = False
    """True if the control file shows a clean shutdown."""

    is_daemon_gone: bool = False
    """True if the daemon disappeared at the same time."""


@dataclass(frozen=True, kw_only=True)
class PostgresAbsence(Symptom):
    """A running daemon's discovery that PostgreSQL was not available."""

    state: Literal["shut_down", "down", "refusing", "timing_out"]
    has_server_log: bool = False
    """True if PostgreSQL's log is available, and so would have shown a crash."""

    is_regnal: bool = False
    """True if the leader runs Regnal, which can be demoted or fenced and keep its key."""


class CrashRecovery(Symptom):
    """A former leader's crash recovery, in records that begin after its failure."""


@dataclass(frozen=True, kw_only=True)
class BackendCrash(Symptom):
    """The death of a child process, after which the postmaster ends all sessions."""

    killed_by: Literal["oom_killer", "sigkill"] | None = None
    """None if nothing shows that the process was killed."""

    is_recovery_skipped: bool = False


@dataclass(frozen=True, kw_only=True)
class FailedStart(Symptom):
    """A failure to start PostgreSQL again after it exited."""

    was_restart_requested: bool
    is_exit_status_known: bool = True
    was_shut_down: bool = False


@dataclass(frozen=True, kw_only=True)
class CleanShutdown(Symptom):
    """A shutdown of PostgreSQL for which no request to the daemon is on record."""

    daemon: Literal["exited", "announced", "running", "unaware", "surprised"] | None = (
        None
    )
    """The state of the daemon, or None if it is unknown.

    - `exited`: It ended together with PostgreSQL.
    - `announced`: It published that PostgreSQL was stopping.
    - `running`: It kept running, and may have received a request.
    - `unaware`: It kept running, and showed no sign of a request.
    - `surprised`: It reported that it found PostgreSQL stopped.
    """

    is_immediate: bool = False
    was_dcs_slow: bool = False
    came_back_as: Literal["primary", "standby"] | None = None
    """The role in which PostgreSQL was started next, or None if it stayed down."""

    was_key_released: bool = False
    """True if another member took over too soon for the leader key to have expired."""


type StopReason = FullDisk | PostmasterExit | Refusal | DaemonStop


@dataclass(frozen=True, kw_only=True)
class PublishedReason(Symptom):
    """The reason that a leader gave the other members for stepping down."""

    reason: StopReason


DcsError = Literal["certificate", "no_leader", "overloaded", "refused", "rejected"]


@dataclass(frozen=True, kw_only=True)
class DcsFailure(Symptom):
    """Failed requests of a member to the DCS."""

    scope: Literal["member", "all"] | None = None
    """`member` if another member reached the DCS, `all` if none did, or None if the
    source does not show it.
    """

    responses: Literal["none", "late", "intermittent"] = "none"
    error: DcsError | None = None
    """What the error messages report, or None if they only show a lack of response."""

    is_leader: bool = True


@dataclass(frozen=True, kw_only=True)
class DcsRollback(Symptom):
    """A return of the DCS to older keys, or to none."""

    empty_for: Seconds | None = None
    """The time for which the cluster had no keys, or None if it kept some."""


@dataclass(frozen=True, kw_only=True)
class KeyLoss(Symptom):
    """The loss of the leader key before the lease was due to expire."""

    holder: MemberName | None = None
    """The member that held the key instead, or None if the key was absent."""


class SilentStandbys(Symptom):
    """A demotion because the standbys did not respond to heartbeats."""


@dataclass(frozen=True, kw_only=True)
class Demotion(Symptom):
    """A demotion without a recorded stall or DCS error."""

    preceded_by: (
        Literal["renewal", "failed_renewal", "key_loss", "start_timeout"] | None
    )
    """What the records show before it, or None if they show no reason."""


PortState = Literal["answers", "refused", "closed", "hangs", "silent", "unresolved"]
"""The result of connecting to a port.

- `answers`: The process responded.
- `refused`: The host is up, but no process listens.
- `closed`: The connection was accepted, and then closed without a response.
- `hangs`: The connection was accepted, but no response arrived.
- `silent`: The attempt timed out, or the host was unreachable.
- `unresolved`: The host name could not be resolved.
"""


@dataclass(frozen=True, kw_only=True)
class OutsideView(Symptom):
    """What other members saw of a leader whose own records do not show its failure."""

    daemon: PortState | None = None
    """The state of its REST API, or None if no member connected to it."""

    postgres: Literal["kept_running", "shut_down", "vanished"] | None = None
    """What became of its PostgreSQL, or None if no member saw that."""

    postgres_port: PortState | None = None
    is_silent: bool = False
    """True if the heartbeats of its guard stopped."""

    has_lease_expired: bool = False
    """True if the leader is known not to have released its key."""

    claims_to_be_primary: bool = False
    reports_postgres_down: bool = False
    """True if its daemon responded that its primary is not running or not responding."""

    dcs_lost_by: MemberName | None = None
    """Another member that could not reach the DCS, or None if all could."""


@dataclass(frozen=True, kw_only=True)
class MissingRecords(Symptom):
    """The reason why a source shows nothing about the failure."""

    extent: Literal["end_early", "begin_late", "absent", "complete"]
    """How the former leader's records relate to the time of the failure."""
