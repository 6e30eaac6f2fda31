"""Follow an upgrade in the DCS. The daemons perform it whether or not this command runs."""

import time
from collections.abc import Callable

from regnal.actors.shared.upgrade import parse_upgrade
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.upgrade import UpgradeCheck, UpgradeRecord
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify, suggested_command
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import ClusterSettings
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import periodically, wait_while

_COMMIT_PROBLEMS = ("COMMITS_WAIT", "UPGRADE_COMMITS_WAIT", "UPGRADE_COMMITS_ALONE")

POLL_INTERVAL: Seconds = 0.25
REPORT_INTERVAL: Seconds = 15.0

PRIMARY_TIMEOUT: Seconds = 600.0
LONG_TIMEOUT: Seconds = 86400.0
"""Timeout for steps whose duration depends on the size of the data, such as a clone."""

FAILURE_TIMEOUT: Seconds = 60.0
"""Time for which a standby may be absent or report a failure before the wait for it ends."""

UNDO_PATIENCE: Seconds = 20.0
"""Time within which the member that was held back must acquire the free lease, once it runs."""

SETTLE_TIMEOUT: Seconds = 15.0
"""Time that the leader gets to make a standby synchronous once all of them stream."""

FindBlocker = Callable[[ClusterView, UpgradeRecord], str | None]


def report(text: str) -> None:
    notify(f"{log_timestamp()} {text}")


def describe_absent_member(name: str) -> str:
    return (
        f"Warning: the daemon of {name} is not running. That member is upgraded or cloned when "
        "it returns"
    )


class UpgradeProgress:
    """Each wait returns the latest record, and raises CommandError on a timeout."""

    def __init__(self, cluster: ClusterHandle, record: UpgradeRecord) -> None:
        self._cluster = cluster
        self._record = record

    def until_decided(self) -> UpgradeRecord:
        """Wait until the upgrade is committed or abandoned."""

        def find_blocker(view: ClusterView, record: UpgradeRecord) -> str | None:
            if record.step != "switching":
                return None
            leader = view.member(record.leader)
            if leader is None:
                return f"the daemon of {record.leader} is not running"
            return leader.trouble or f"PostgreSQL of {leader.name} is {leader.state}"

        timeout = PRIMARY_TIMEOUT + 10 * self._record.expected
        return self._wait("pg_upgrade", find_blocker, timeout)

    def until_held_member_starts(self) -> str | None:
        """Wait until an undo has taken effect or was canceled. Return the reason instead if the
        member that was held back fails to start, disappears, or runs without becoming the leader.
        """
        failures: list[str] = []
        stuck_since: dict[bool, float] = {}

        def find_blocker(view: ClusterView, record: UpgradeRecord) -> str | None:
            if record.step != "undoing":
                return None
            held, now = view.member(record.held or ""), time.monotonic()
            if (
                held is not None and not held.is_running
            ) or view.leader_name is not None:
                stuck_since.clear()
            elif now > stuck_since.setdefault(held is None, now) + UNDO_PATIENCE:
                trouble = "its daemon is not running" if held is None else held.trouble
                failures.append(
                    f"{record.held}: {trouble or 'it has not become the leader'}"
                )
            if held is not None and held.state == "start failed":
                failures.append(f"{held.name}: {held.trouble or held.state}")
            if failures:
                return None
            return _describe_missing_primary(view, record)

        self._wait("a primary", find_blocker, PRIMARY_TIMEOUT)
        return failures[0] if failures else None

    def until_primary(self) -> UpgradeRecord:
        """Wait until a primary runs with the data that the record names."""
        names = []

        def find_blocker(view: ClusterView, record: UpgradeRecord) -> str | None:
            leader = view.leader_member
            is_current = view.initialize == record.system and record.step != "undoing"
            if is_current and leader and leader.role == "primary" and leader.is_running:
                names.append(leader.name)
                return None
            return _describe_missing_primary(view, record)

        record = self._wait("a primary", find_blocker, PRIMARY_TIMEOUT)
        report(f"{names[-1]} runs as the primary on PostgreSQL {record.version}")
        return record

    def until_standbys_follow(self) -> UpgradeRecord:
        """Wait until every standby that is not held back runs the cluster's version.

        Report the leader's problems meanwhile, such as commits that wait for a standby.
        """
        reported: str | None = None
        problem: str | None = None
        waiting: set[str] = set()
        failing_since: dict[str, float] = {}
        settled_at = time.monotonic() + SETTLE_TIMEOUT

        def find_blocker(view: ClusterView, record: UpgradeRecord) -> str | None:
            nonlocal reported, problem, settled_at
            blocker, now, leader = None, time.monotonic(), view.leader_member
            if leader is not None and leader.trouble != reported:
                if (
                    problem in _COMMIT_PROBLEMS
                    and leader.problem not in _COMMIT_PROBLEMS
                ):
                    report(
                        f"{leader.name}: it no longer reports that problem with commits"
                    )
                reported = text = leader.trouble
                problem = leader.problem
                if problem == "COMMITS_WAIT":
                    text = "commits are blocked until a standby runs this version and is synchronous"
                if text is not None:
                    report(f"{leader.name}: {text}")
            for member in view.members:
                is_held = record.step == "upgraded" and member.name == record.held
                if member.name == view.leader_name or is_held:
                    continue
                # A server of the other version cannot stream, nor reach the leader's timeline.
                is_current = leader is not None and member.timeline == leader.timeline
                follows = (
                    member.replication_state == "streaming" or member.tags.nostream
                )
                if member.is_running and follows and is_current:
                    if member.name in waiting:
                        waiting.discard(member.name)
                        report(
                            f"{member.name} is a standby on PostgreSQL {record.version}"
                        )
                    continue
                waiting.add(member.name)
                blocker = f"{member.name}: {member.trouble or member.state}"
                if not member.has_failed and not (member.is_running and member.trouble):
                    failing_since.pop(member.name, None)
                elif now > failing_since.setdefault(member.name, now) + FAILURE_TIMEOUT:
                    raise CommandError(
                        f"The primary runs PostgreSQL {record.version}, but {blocker}. Repair "
                        "or reinitialize that member, then rerun this command"
                    )
            for name in sorted(waiting - {member.name for member in view.members}):
                waiting.discard(name)
                report(describe_absent_member(name))
            if blocker is not None:
                settled_at = now + SETTLE_TIMEOUT
            elif now < settled_at and problem in _COMMIT_PROBLEMS:
                return reported
            elif now < settled_at and _names_no_standby(leader):
                # The leader reports blocked commits only once they have lasted.
                return "no standby is synchronous yet"
            elif problem == "COMMITS_WAIT":
                raise CommandError(_describe_blocked_commits(record))
            return blocker

        return self._wait("the standbys", find_blocker, LONG_TIMEOUT)

    def until_tasks_end(self, earlier: UpgradeRecord | None) -> UpgradeRecord:
        """Wait for the leader's tasks, and print the result of each. `earlier` is the record as
        this command found it.
        """
        known = earlier.results if earlier is not None else ()
        printed: set[str] = set()

        def find_blocker(view: ClusterView, record: UpgradeRecord) -> str | None:
            for result in record.results:
                if result.task not in printed:
                    printed.add(result.task)
                    label = {"done": "", "manual": " (to do)", "failed": " failed"}
                    text = f"{result.task.capitalize()}{label[result.status]}: {result.detail}"
                    if result in known and result.status != "failed":
                        notify(f"Earlier result: {text}")
                    else:
                        report(text)
            if not record.pending_tasks:
                return None
            if view.leader_name is None:
                return "the cluster has no leader"
            return (
                f"{view.leader_name} runs the task `{record.pending_tasks[0]}`, which continues "
                "if you interrupt this command"
            )

        return self._wait("the final tasks", find_blocker, LONG_TIMEOUT)

    def until_writable(self, ask: Callable[[MemberView, int], UpgradeCheck]) -> None:
        """Wait until the primary itself shows that it runs the expected version and that its
        commits complete. Warn if they have less protection than the cluster should give them.
        """
        version = self._record.version

        def find_blocker(view: ClusterView, record: UpgradeRecord) -> str | None:
            if record.version != version:
                raise CommandError(f"The upgrade is now at the step `{record.step}`")
            leader = view.leader_member
            if leader is None or leader.role != "primary" or not leader.is_running:
                return _describe_missing_primary(view, record)
            if leader.blocks_writes:
                return f"{leader.name}: {leader.trouble}"
            check = ask(leader, version)
            if check.version != version:
                return f"{leader.name}: {'; '.join(check.problems)}"
            if check.commits is None:
                return f"{leader.name}: it is unknown whether commits complete"
            if check.commits == "blocked":
                return f"{leader.name}: commits are blocked, because a synchronous standby is missing"
            if check.commits == "unreplicated":
                report(
                    f"Warning: writes are not replicated, because no standby streams from {leader.name}"
                )
            elif check.commits == "asynchronous" and view.sync and view.sync.leader:
                report(
                    "Warning: writes are not replicated synchronously, because no standby is synchronous"
                )
            return None

        self._wait("writes", find_blocker, self._record.standby_wait + FAILURE_TIMEOUT)

    def _wait(
        self, goal: str, find_blocker: FindBlocker, timeout: Seconds
    ) -> UpgradeRecord:
        try:
            blocker = wait_while(
                lambda: self._observe(find_blocker),
                timeout=timeout,
                interval=POLL_INTERVAL,
                report=periodically(
                    REPORT_INTERVAL, lambda text: report(f"Waiting for {goal}: {text}")
                ),
            )
        except KeyboardInterrupt:
            raise CommandError(
                "Interrupted, but the daemons continue. Rerun this command to follow them"
            ) from None
        if blocker:
            raise CommandError(
                f"Timed out after {timeout:.0f} s waiting for {goal}: {blocker}. The "
                "daemons keep trying; rerun this command to wait again"
            )
        return self._record

    def _observe(self, find_blocker: FindBlocker) -> str | None:
        """Read the latest record, and return the reason to keep waiting, if there is one."""
        try:
            view = self._cluster.read()
        except CommandError as error:
            return str(error)
        record = parse_upgrade(view.config)
        if record is None or record.began != self._record.began:
            raise CommandError(
                "The record of this upgrade was removed or replaced: see `list`"
            )
        self._record = record
        return find_blocker(view, record)


def _names_no_standby(leader: MemberView | None) -> bool:
    return leader is not None and leader.synchronous_standby_names == PLACEHOLDER


def _describe_blocked_commits(record: UpgradeRecord) -> str:
    text = (
        f"The primary runs PostgreSQL {record.version}, but its commits are blocked, because "
        "synchronous_mode_strict is set and no standby is synchronous. Start a standby, and rerun "
        "this command"
    )
    if record.step == "upgraded" and record.held is not None:
        text += f", or upgrade {record.held} with `{suggested_command('upgrade', '--finish')}`"
    return text


def _describe_missing_primary(view: ClusterView, record: UpgradeRecord) -> str:
    if ClusterSettings.of(view).paused:
        return f"the cluster is paused; run `{suggested_command('resume')}`"
    name = record.held if record.step in ("undoing", "undone") else record.leader
    member = view.leader_member or view.member(name or "")
    text = f"the daemon of {name} is not running"
    if member is not None:
        text = f"{member.name}: {member.trouble or member.state}"
    if record.step == "undoing":
        text += f" (`{suggested_command('upgrade', '--finish')}` cancels the undo)"
    return text
