"""Wait until the daemons have acted on the record of a restore."""

from collections.abc import Callable
from pathlib import Path

from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.operations.dcs_client import is_dcs_outage
from regnal.operations.errors import CommandError
from regnal.operations.frontend import notify
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import ClusterSettings
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import periodically, wait_while

POLL_INTERVAL: Seconds = 0.1
"""The interval is short, because clients cannot write during these waits."""

STOP_TIMEOUT: Seconds = 600.0
"""Timeout for all members to stop. It is long, because the primary must complete a
checkpoint.
"""

LEADER_TIMEOUT: Seconds = 300.0
REPORT_INTERVAL: Seconds = 15.0


class ClusterWaits:
    """Each wait raises CommandError when it times out.

    An outage of the DCS does not end a wait, because that would leave the cluster stopped.
    """

    def __init__(self, cluster: ClusterHandle, member: MemberName, data: Path) -> None:
        self._cluster = cluster
        self._member = member
        self._data = data

    def until_stopped(self) -> set[MemberName]:
        """Wait until PostgreSQL is stopped everywhere. Return the leaders that were seen."""
        leaders = set[MemberName]()

        def describe(view: ClusterView) -> str | None:
            if view.leader_name is not None:
                leaders.add(view.leader_name)
            return self._describe_running(view)

        if isinstance(self._observe(describe), str):
            notify(f"{log_timestamp()} Stopping PostgreSQL on all members")
            self._wait("all members to stop", describe, STOP_TIMEOUT)
        return leaders

    def until_primary(self, goal: str) -> MemberName | None:
        """Wait until the leader runs a primary, and return its name."""
        return self._wait(goal, self._describe_startup, LEADER_TIMEOUT).leader_name

    def until_primary_or_no_daemon(self, goal: str) -> bool:
        """Return True once the leader runs a primary, or False if this member has no daemon."""

        def describe(view: ClusterView) -> str | None:
            return self._describe_startup(view) if view.member(self._member) else None

        view = self._wait(goal, describe, LEADER_TIMEOUT)
        return view.member(self._member) is not None

    def until_writable(self) -> None:
        """Wait until the cluster has a primary whose commits do not wait for a missing standby."""
        self._wait(
            "commits to be possible", self._describe_blocked_commits, LEADER_TIMEOUT
        )

    def _describe_blocked_commits(self, view: ClusterView) -> str | None:
        settings = ClusterSettings.of(view)
        has_standby = any(
            one.replication_state == "streaming" and one.tags.may_be_synchronous
            for one in view.members
        )
        if settings.synchronous_mode and settings.is_strict and not has_standby:
            return "synchronous_mode_strict is on, and no eligible standby streams yet"
        if (leader := view.leader_member) is not None and leader.blocks_writes:
            return f"{leader.name}: {leader.trouble}"
        return self._describe_startup(view)

    def _describe_running(self, view: ClusterView) -> str | None:
        if find_postmaster(self._data) is not None:
            return f"PostgreSQL runs in {self._data}"
        if view.leader_name is not None:
            return f"{view.leader_name} has the leader key"
        running = [one.name for one in view.members if one.is_running]
        return f"PostgreSQL is running on {', '.join(running)}" if running else None

    def _describe_startup(self, view: ClusterView) -> str | None:
        leader, member = view.leader_member, view.member(self._member)
        if leader is not None and leader.role == "primary" and leader.is_running:
            return None
        if member is None:
            return f"the daemon of {self._member} is not running: start it"
        return member.trouble or f"PostgreSQL of {self._member} is {member.state}"

    def _wait(
        self,
        goal: str,
        describe_blocker: Callable[[ClusterView], str | None],
        timeout: Seconds,
    ) -> ClusterView:
        found: ClusterView | str = ""

        def is_blocked() -> bool:
            nonlocal found
            found = self._observe(describe_blocker)
            return isinstance(found, str)

        def report(_: object) -> None:
            notify(f"{log_timestamp()} Waiting for {goal}: {found}")

        wait_while(
            is_blocked,
            timeout=timeout,
            interval=POLL_INTERVAL,
            report=periodically(REPORT_INTERVAL, report),
        )
        if isinstance(found, str):
            raise CommandError(
                f"Timed out after {timeout:.0f} s waiting for {goal}: {found}"
            )
        return found

    def _observe(
        self, describe_blocker: Callable[[ClusterView], str | None]
    ) -> ClusterView | str:
        """Return the reason to keep waiting, or the cluster's state if there is none."""
        try:
            view = self._cluster.read()
        except CommandError as error:
            if not is_dcs_outage(error):
                raise
            return str(error)
        return describe_blocker(view) or view
