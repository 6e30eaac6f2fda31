"""The record of a major version upgrade, and the commands that perform it.

docs/upgrade.md describes the procedure. The intents are in `operations.py`.
"""

from collections.abc import Iterable
from typing import ClassVar, Literal, TypeAlias

from pydantic import ConfigDict

from regnal.messages.base import (
    LSN,
    Command,
    LogLine,
    MemberName,
    Outcome,
    Seconds,
    Timeline,
    Value,
    WallTime,
)
from regnal.messages.cluster import HistoryLine
from regnal.messages.postgres import ControlData, SlotView, Upstream

UpgradeStep: TypeAlias = Literal[
    "switching", "failed", "upgraded", "finished", "undoing", "undone"
]
"""The progress of an upgrade.

- `switching`: The leader is running pg_upgrade. The old version is still authoritative.
- `failed`: The upgrade was abandoned, and the cluster stays on the old version.
- `upgraded`: The upgrade is committed, and can be undone.
- `finished`: The upgrade can no longer be undone.
- `undoing`: The member that was held back is to become the leader.
- `undone`: The old version is authoritative again.
"""

UpgradeTask: TypeAlias = Literal[
    "passwords", "archive", "statistics", "extensions", "backup", "packages"
]

CommitState: TypeAlias = Literal[
    "blocked", "synchronous", "asynchronous", "unreplicated"
]


class UpgradeTaskResult(Value):
    task: UpgradeTask
    status: Literal["done", "failed", "manual"]
    """`manual` means that the administrator must perform the task."""

    detail: str


class UpgradeRecord(Value):
    """The key `upgrade` of the dynamic configuration. It changes only by compare-and-swap."""

    model_config = ConfigDict(extra="ignore")

    step: UpgradeStep
    began: WallTime
    """The time of the request, in UTC. It identifies the upgrade."""

    serial: int = 0
    """The number of changes to this record, by which a DCS rollback is recognized."""

    by: str
    leader: MemberName
    """The member that runs pg_upgrade."""

    held: MemberName | None = None
    """The standby that keeps the old data, or None if there is none."""

    old_version: int
    new_version: int
    old_system: str
    new_system: str | None = None
    """The system identifier of the upgraded data, or None before the commit."""

    expected: Seconds = 0.0
    """The time that pg_upgrade took in the rehearsal."""

    standby_wait: Seconds = 0.0
    """The longest time for which the upgraded primary's commits wait for the first synchronous
    standby, or 0 if none can be upgraded in place. Strict mode has no such limit.
    """

    timeline: Timeline = 0
    """The highest timeline that the cluster is known to have used. From the commit on, it
    is the first timeline of the upgraded data.
    """

    end_lsn: LSN = 0
    """The end of the old version's WAL, or 0 before the commit."""

    stopped_at: WallTime | None = None
    """The time at which the old version stopped, or None before the commit."""

    error: str | None = None
    results: tuple[UpgradeTaskResult, ...] = ()

    missing_slots: tuple[str, ...] = ()
    """The permanent logical slots that no primary has had since the commit or the undo. The
    daemons do not create them, because their consumers would continue with a gap (UPG-12).
    """

    @property
    def is_active(self) -> bool:
        """Return True while the upgrade needs `--finish`, `--undo` or more time."""
        return self.step in ("switching", "upgraded", "undoing")

    @property
    def uses_new_version(self) -> bool:
        return self.step in ("upgraded", "finished")

    @property
    def version(self) -> int:
        """Return the major version that the cluster runs or is changing to, such as 18."""
        return self.new_version if self.uses_new_version else self.old_version

    @property
    def system(self) -> str | None:
        """Return the system identifier of the data that may accept writes."""
        return self.new_system if self.uses_new_version else self.old_system

    @property
    def obsolete_system(self) -> str | None:
        """Return the system identifier of the data that must not run, or None before the
        commit.
        """
        return self.old_system if self.uses_new_version else self.new_system

    @property
    def pending_tasks(self) -> tuple[UpgradeTask, ...]:
        """Return the tasks that the leader has yet to run, in order."""
        tasks: tuple[UpgradeTask, ...] = ()
        if self.uses_new_version:
            tasks = ("archive", "statistics", "extensions", "backup", "packages")
        elif self.step == "undone":
            tasks = ("passwords", "archive", "backup")
        ended = [result.task for result in self.results]
        return tuple(task for task in tasks if task not in ended)

    @property
    def failed_tasks(self) -> tuple[UpgradeTask, ...]:
        return tuple(one.task for one in self.results if one.status == "failed")

    @property
    def retry_options(self) -> tuple[str, ...]:
        """Return the options of `regnalctl upgrade` that retry the failed tasks."""
        return ("--to", str(self.new_version)) if self.uses_new_version else ("--undo",)

    def standby_wait_of(self, member: MemberName) -> Seconds:
        """Return `standby_wait` if it applies to this member at this step, and otherwise 0."""
        applies = self.step == "upgraded" and self.leader == member
        return self.standby_wait if applies else 0.0

    def changed(self, **fields: object) -> UpgradeRecord:
        return self.model_copy(update={**fields, "serial": self.serial + 1})


class UpgradeCheck(Value):
    """One member's response to `POST /upgrade`."""

    version: int | None
    """The major version that the member runs, or None if it could not be queried."""

    problems: tuple[str, ...]
    """What prevents the upgrade."""

    notes: tuple[str, ...]
    """What the upgrade changes or does not preserve."""

    seconds: Seconds | None
    """The time that pg_upgrade took in the rehearsal, or None if there was none."""

    needs_clone: bool = False
    """True if this standby cannot be upgraded in place. A note gives the reason."""

    own_standby_names: str = ""
    """The leader's `synchronous_standby_names` outside synchronous mode, or an empty string."""

    own_standby_slots: str = ""
    """The leader's `synchronized_standby_slots` if the daemon does not manage it, or an empty
    string.
    """

    slots: tuple[SlotView, ...] = ()
    """The leader's replication slots, except temporary ones."""

    drops_unknown_slots: bool = False
    """True if the daemon drops undeclared logical slots, as releases up to 0.4.0
    do.
    """

    commits: CommitState | None = None
    """What happens to a commit now, or None unless a primary runs the requested version."""


class PrepareUpgrade(Command):
    """Create an empty cluster of the new version, while the primary keeps running."""

    kind: Literal["prepare_upgrade"] = "prepare_upgrade"
    new_version: int
    above: Timeline
    """The upgraded data must begin on a higher timeline than this one."""

    held: MemberName | None = None
    """The standby that stays on the old version, or None if there is none."""


class StageUpgrade(Command):
    """Run pg_upgrade on the stopped primary. The old data remain in place and usable."""

    kind: Literal["stage_upgrade"] = "stage_upgrade"
    report_template: ClassVar[str] = "running pg_upgrade for PostgreSQL {new_version}"
    new_version: int
    timeout: Seconds


class InstallUpgrade(Command):
    """Replace the old data with the upgraded data of a committed upgrade."""

    kind: Literal["install_upgrade"] = "install_upgrade"
    decides_who_writes: ClassVar[bool] = True
    system_identifier: str
    source: Upstream | None
    """The server from which a standby fetches the new catalogs. If None, the data must have
    been staged on this member.
    """


UpgradeCommand = PrepareUpgrade | StageUpgrade | InstallUpgrade
"""The commands that the operation executor runs for an upgrade."""


class UpgradePrepared(Outcome):
    kind: Literal["upgrade_prepared"] = "upgrade_prepared"


class UpgradeStaged(Outcome):
    """pg_upgrade has succeeded, and its result is on disk."""

    kind: Literal["upgrade_staged"] = "upgrade_staged"
    report_template: ClassVar[str] = "pg_upgrade finished"
    system_identifier: str
    timeline: Timeline
    end_lsn: LSN
    """The end of the old version's shutdown checkpoint."""

    stopped_at: WallTime
    took: Seconds

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine("info", f"pg_upgrade finished in {self.took:.1f} s")


class UpgradeInstalled(Outcome):
    kind: Literal["upgrade_installed"] = "upgrade_installed"
    report_template: ClassVar[str] = "the data directory now holds the upgraded data"
    control: ControlData
    history: tuple[HistoryLine, ...]
    """The lines of the new timeline's history file, oldest first."""


class RunUpgradeTask(Command):
    """Run a task on the primary after an upgrade, without delaying other commands."""

    kind: Literal["run_upgrade_task"] = "run_upgrade_task"
    task: UpgradeTask


class UpgradeTaskEnded(Outcome):
    kind: Literal["upgrade_task_ended"] = "upgrade_task_ended"
    result: UpgradeTaskResult

    def log_lines(self) -> Iterable[LogLine]:
        yield LogLine(
            "info" if self.result.status == "done" else "warning",
            f"Upgrade task {self.result.task}: {self.result.detail}",
        )


class DiscardUpgradeBundle(Command):
    """Delete the catalogs that were kept for the standbys. The command has no outcome."""

    kind: Literal["discard_upgrade_bundle"] = "discard_upgrade_bundle"
