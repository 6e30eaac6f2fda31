"""Intents, which state what should happen to PostgreSQL, and reports of their progress.

The `election` and `rest` actors emit intents. `postgres_supervisor` converts each
intent into an ordered sequence of commands for the operator, the bridge that executes
PostgreSQL operations.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal

from regnal.messages.base import (
    LSN,
    Decision,
    Instant,
    LogLine,
    MemberName,
    RequestId,
    Seconds,
    Timeline,
)
from regnal.messages.postgres import ControlData, Upstream
from regnal.messages.reasons import Reason

Phase = Literal[
    "unknown",
    "absent",
    "stopped",
    "starting",
    "primary",
    "standby",
    "promoting",
    "checkpointing",
    "stopping",
    "restarting",
    "following",
    "checking",
    "recovering",
    "rewinding",
    "removing",
    "cloning",
    "bootstrapping",
    "upgrading",
]
"""A state of the supervisor's state machine. `absent` means that there is no usable
data directory. The stable states are `absent`, `stopped`, `primary` and `standby`; in
every other state, a command is in progress.
"""


class LeaveAnnounced(Decision):
    """The local standby is about to be stopped deliberately, so commits should not wait
    for it.

    The member publishes `nosync` in its member key, and the leader reacts to that tag.
    """

    kind: Literal["leave_announced"] = "leave_announced"


class BecomePrimary(Decision):
    """Promote the standby."""

    kind: Literal["become_primary"] = "become_primary"
    report_template: ClassVar[str] = "decided to promote PostgreSQL"
    not_after: Instant | None = None
    """The latest time at which the promotion may start. See `PromotePostgres`."""

    above: Timeline = 0
    """See `PromotePostgres`."""

    reason: Reason


class FollowLeader(Decision):
    """Run as a standby of `upstream`, after a divergence check and a rewind or clone if
    needed.
    """

    kind: Literal["follow_leader"] = "follow_leader"
    upstream: Upstream | None
    """The server to replicate from. If None, no leader is known and the standby runs
    without an upstream.
    """

    check_divergence: bool
    """True if the local WAL might have diverged from the upstream's, as for a former
    primary or after a timeline change or a failed start.
    """

    reason: Reason
    request: RequestId | None = None
    """The request that waits for the stopped server to start, if any."""


DemoteMode = Literal["graceful", "immediate", "offline", "frozen"]


class DemotePostgres(Decision):
    """Stop accepting writes."""

    kind: Literal["demote_postgres"] = "demote_postgres"
    report_template: ClassVar[str] = "decided to demote PostgreSQL ({mode}): {reason}"
    mode: DemoteMode
    """The way in which to stop the primary.

    - `graceful`: Run a checkpoint, perform a fast shutdown and transfer the lease.
    - `immediate`: Stop without preparation, because the lease may expire.
    - `offline`: Like `immediate`, when the DCS is unreachable.
    - `frozen`: Send SIGKILL at once, because the server would not react to other
      signals.
    """

    reason: Reason
    successor: MemberName | None = None
    """The candidate, if this is a switchover."""


class BootstrapCluster(Decision):
    """Create a new cluster. This member holds the empty `initialize` key."""

    kind: Literal["bootstrap_cluster"] = "bootstrap_cluster"
    reason: Reason


class CloneMember(Decision):
    """Create this member's data directory as a copy of another member's."""

    kind: Literal["clone_member"] = "clone_member"
    source: Upstream | None
    upstream: Upstream | None
    """The server to replicate from after cloning."""

    reason: Reason


class StartAsPrimary(Decision):
    """Start the stopped primary after a crash or restart, while this member holds the
    lease.
    """

    kind: Literal["start_as_primary"] = "start_as_primary"
    not_after: Instant | None = None
    """The latest time at which the server may start. See `StartPostgres`."""

    timeout: Seconds
    reason: Reason
    request: RequestId | None = None
    """The request that waits for the start, if any."""


class StopForShutdown(Decision):
    """Stop PostgreSQL because the daemon is exiting, or the whole cluster is being
    restored or upgraded.
    """

    kind: Literal["stop_for_shutdown"] = "stop_for_shutdown"
    reason: Reason
    replay_until: LSN | None = None
    """See `StopPostgres`."""


class RestartInPlace(Decision):
    """Restart with the role unchanged."""

    kind: Literal["restart_in_place"] = "restart_in_place"
    timeout: Seconds
    request: RequestId | None
    reason: Reason


class ReinitializeMember(Decision):
    """Stop PostgreSQL, remove the data directory and clone it again."""

    kind: Literal["reinitialize_member"] = "reinitialize_member"
    source: Upstream
    upstream: Upstream | None = None
    """The server to replicate from after cloning. If None, `source` is used, as in
    releases before 0.3.
    """

    force: bool
    request: RequestId | None
    reason: Reason


class UpgradePrimary(Decision):
    """Stop the primary, and create data of a new major version beside the old data."""

    kind: Literal["upgrade_primary"] = "upgrade_primary"
    report_template: ClassVar[str] = "decided to upgrade to PostgreSQL {new_version}"
    new_version: int
    above: Timeline
    """The upgraded data must begin on a higher timeline than this one."""

    expected: Seconds
    """The time that pg_upgrade took in the rehearsal."""

    reason: Reason
    held: MemberName | None = None
    """The standby that stays on the old version, or None if there is none."""


class UpgradeMember(Decision):
    """Replace the stopped server's data with those of a committed upgrade. See
    `InstallUpgrade`.
    """

    kind: Literal["upgrade_member"] = "upgrade_member"
    system_identifier: str
    source: Upstream | None
    reason: Reason


Intent = (
    BecomePrimary
    | FollowLeader
    | DemotePostgres
    | BootstrapCluster
    | CloneMember
    | StartAsPrimary
    | StopForShutdown
    | RestartInPlace
    | ReinitializeMember
    | UpgradePrimary
    | UpgradeMember
)


class PhaseChanged(Decision):
    """The supervisor's state machine took a transition."""

    kind: Literal["phase_changed"] = "phase_changed"
    phase: Phase
    previous: Phase
    state: str
    """The published state of docs/wire-contract.md 1.1."""

    intent: str | None
    """The `kind` of the intent in progress, or None if there is none."""

    control: ControlData | None = None
    """The output of pg_controldata, if PostgreSQL is stopped."""

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info", f"PostgreSQL: {self.previous} -> {self.phase} ({self.state})"
        )


class IntentFulfilled(Decision):
    """PostgreSQL has reached the state that the intent requested."""

    kind: Literal["intent_fulfilled"] = "intent_fulfilled"
    intent: str
    request: RequestId | None = None


class IntentFailed(Decision):
    """The intent could not be fulfilled, and the supervisor has abandoned it."""

    kind: Literal["intent_failed"] = "intent_failed"
    report_template: ClassVar[str] = "{intent} failed: {reason}"
    intent: str
    reason: Reason
    request: RequestId | None = None

    def log_lines(self) -> Iterable[LogLine]:
        intent = self.intent.replace("_", " ")
        if self.reason.code == "IN_PROGRESS":  # A more urgent intent has replaced it.
            yield LogLine("info", f"{intent} was interrupted: {self.reason}")
        else:
            yield LogLine("warning", f"{intent} failed: {self.reason}")


class IntentRefused(Decision):
    """The intent was rejected before it had any effect, as when another is in progress."""

    kind: Literal["intent_refused"] = "intent_refused"
    intent: str
    reason: Reason
    request: RequestId | None = None

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info", f"{self.intent.replace('_', ' ')} rejected: {self.reason}"
        )


class IntentDelayed(Decision):
    """The intent is waiting for its upstream or for the `sync` key, and has not failed."""

    kind: Literal["intent_delayed"] = "intent_delayed"
    report_template: ClassVar[str] = "{reason}"
    intent: str
    reason: Reason

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("warning", str(self.reason))


SupervisorDecision = (
    PhaseChanged | IntentFulfilled | IntentFailed | IntentRefused | IntentDelayed
)
