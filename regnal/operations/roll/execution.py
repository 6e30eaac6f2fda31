"""Execute the steps of a roll, each only when the previous one is known to be complete."""

import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple, NoReturn

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.operations.dcs_client import is_dcs_outage
from regnal.operations.errors import CommandError, PromptAborted
from regnal.operations.exclusion import check_roll_may_run
from regnal.operations.frontend import confirm, notify, suggested_command
from regnal.operations.interruption import interrupting_on_termination
from regnal.operations.member_client import RESTART_TIMEOUT, CtlMemberClient
from regnal.operations.poolers import (
    HoldMode,
    HoldRefused,
    check_pooler_clients,
    describe_unconfirmed_poolers,
    wait_for_poolers,
)
from regnal.operations.rest_client import READ_TIMEOUT, MemberUnreachable
from regnal.operations.roll.dcs_majority import find_majority_problem
from regnal.operations.roll.drain import Drain
from regnal.operations.roll.evidence import (
    NotHealthy,
    Statuses,
    has_restarted,
    healthy_statuses,
    start_time,
)
from regnal.operations.roll.plan import (
    RollStep,
    missing_members,
    outage_reason,
    plan_steps,
    roll_blocker,
)
from regnal.operations.roll.reload_outcome import ReloadUnconfirmed, reload_rejection
from regnal.operations.roll.state import (
    FAILED,
    FINISHED,
    STARTED,
    MemberWork,
    Roll,
    RollProcess,
    check_unchanged,
    read_roll,
    replace_roll,
)
from regnal.operations.roll.task import NO_RESTART, RESTART, RollTask, host_of
from regnal.operations.session import ClusterHandle, Session
from regnal.operations.timestamps import log_timestamp
from regnal.operations.waiting import wait_while

SSH_DISCONNECTED = 255
"""The exit status of ssh both if it cannot connect and if a reboot closes the connection."""


class RollTiming(NamedTuple):
    poll_interval: Seconds
    timeout: Seconds
    steady_for: Seconds
    watch_for: Seconds
    disconnect_timeout: Seconds


class RollOptions(NamedTuple):
    """The options that apply to one invocation and are not recorded."""

    hold: HoldMode
    ignore_missing: Collection[MemberName]
    allow_outage: bool
    drain_timeout: Seconds


class HealthyCluster(NamedTuple):
    """An observation in which every member was running and streaming."""

    view: ClusterView
    statuses: Statuses


class RollExecution:
    def __init__(
        self,
        session: Session,
        cluster: ClusterHandle,
        task: RollTask,
        roll: Roll,
        options: RollOptions,
        timing: RollTiming,
    ) -> None:
        self._session = session
        self._cluster = cluster
        self._task = task
        self._roll = roll
        self._options = options
        self._timing = timing
        self._client = CtlMemberClient(session)
        self._stored: Roll | None = None
        self._unconfirmed: list[MemberName] = []
        self.expectation = roll.expect or task.default_expectation

    def remaining_steps(self, view: ClusterView) -> tuple[RollStep, ...]:
        current = self._roll.current
        return plan_steps(
            view,
            (*self._roll.done, *self._unconfirmed),
            needs_switchover=self._task.action != "reload",
            in_place=self.expectation != RESTART,
            first=current.member if current is not None else None,
        )

    def describe(self, step: RollStep) -> str:
        if step.kind == "switchover":
            return f"switchover from {step.member}"
        return f"{self._roll.action} on {step.member}"

    def blocker(self, view: ClusterView) -> str | None:
        """Return why no step can start now, according to the DCS."""
        # A member that was down before a reload reads its configuration when it starts.
        absent = missing_members(
            view,
            self._roll.members,
            self._options.ignore_missing,
            from_dcs=self._task.action != "reload",
        )
        if absent:
            return (
                f"{absent[0]} is missing from the DCS (if it will not return, add it to "
                f"retired_members; otherwise, --ignore-missing {absent[0]} continues without it)"
            )
        return roll_blocker(view) or self._dcs_blocker(view)

    def _dcs_blocker(self, view: ClusterView) -> str | None:
        """Return why the DCS needs the host of the next step, if a command may stop it."""
        if self.expectation == NO_RESTART or self._options.allow_outage:
            return None
        for step in self.remaining_steps(view)[:1]:
            if (member := view.member(step.member)) is not None:
                return find_majority_problem(self._cluster.dcs.options, view, member)
        return None

    def check_outage(self, view: ClusterView, step: RollStep) -> str | None:
        """Return why writes stop during `step`, if they do.

        Raises CommandError if the outage lasts for a reboot and was not allowed.
        """
        if self._task.action == "reload":
            return None
        reason = outage_reason(view, step, self.remaining_steps(view))
        is_long = self.expectation == RESTART and len(view.members) > 1
        if reason is not None and is_long and not self._options.allow_outage:
            raise CommandError(
                f"The cluster cannot accept writes while {step.member} is down: {reason}. "
                "Use --allow-outage to accept that"
            )
        return reason

    def run(self, found: Roll | None) -> None:
        """Run all steps of the roll. `found` is the roll record currently in the DCS,
        which is replaced. Raises CommandError.
        """
        self._stored = found
        self._save(replace(self._roll, runner=RollProcess.this_process()))
        try:
            try:
                with interrupting_on_termination():
                    view, statuses = self._run_steps()
            except KeyboardInterrupt, PromptAborted:
                self._stop(self._describe_interruption())
            self._write_record(None)
        except BaseException:
            # If this fails, the next invocation finds that this process has exited.
            with suppress(CommandError):
                stopped = replace(self._roll, runner=None)
                replace_roll(self._cluster, stopped, self._stored)
            raise
        self._check_goal(statuses)
        known = {*self._roll.members, *self._options.ignore_missing}
        if skipped := missing_members(view, known, (), from_dcs=False):
            notify(f"{log_timestamp()} Finished without {', '.join(skipped)} (missing)")
        else:
            notify(f"{log_timestamp()} Done")

    def _check_goal(self, statuses: Statuses) -> None:
        """Raise CommandError unless the finished roll has had its effect."""
        if self._unconfirmed:
            raise CommandError(
                f"The reload is not confirmed on {', '.join(self._unconfirmed)}: check the "
                "log there"
            )
        pending = [name for name, one in statuses.items() if one.get("pending_restart")]
        # A member can report a changed parameter only after the plan was made.
        if due := [one for one in self._roll.skipped if one in pending]:
            raise CommandError(
                f"The roll has finished without {', '.join(due)}, whose pending restart was "
                "reported after it began. Rerun the command"
            )
        if pending and self._roll.pending and self._task.action != "reload":
            raise CommandError(
                f"The roll has finished, but a restart is still pending on {', '.join(pending)}. "
                f"`{suggested_command('list')}` shows the reasons"
            )

    def _describe_interruption(self) -> str:
        done = [one for one in self._roll.done if one not in self._roll.skipped]
        return (
            f"interrupted (done: {', '.join(done) or 'none'}). A step that had begun may still "
            "be running; `regnalctl list` shows the members"
        )

    def _run_steps(self) -> HealthyCluster:
        healthy = self._resume(self._wait())
        while remaining := self.remaining_steps(healthy.view):
            step = remaining[0]
            self.check_outage(healthy.view, step)
            notify(f"{log_timestamp()} {self.describe(step)}")
            member = healthy.view.member(step.member)
            assert member is not None
            if step.kind == "switchover":
                healthy = self._switch_over(healthy.view, member)
            elif (
                self._task.action == "reload" or member.name == healthy.view.leader_name
            ):
                healthy = self._confirm(self._work_on(healthy, member))
            else:
                healthy = self._work_on_standby(healthy, member)
        return healthy

    def _work_on_standby(
        self, healthy: HealthyCluster, member: MemberView
    ) -> HealthyCluster:
        """Perform the step while the poolers send their readers to other members."""
        leader = healthy.view.leader_member
        assert leader is not None
        drain = Drain(self._session, leader, member.name)
        with drain.active():
            must_drain = self._options.hold == "must"
            reason = drain.wait(self._options.drain_timeout, needs_pooler=must_drain)
            if reason is not None and must_drain:
                self._stop(f"--hold must was given, and {reason}")
            # The cluster can have changed during the wait.
            try:
                current = self._observe()
            except NotHealthy:
                return self._wait()
            if self.remaining_steps(current.view) != self.remaining_steps(healthy.view):
                return current
            if reason is not None:
                notify(f"{log_timestamp()} Continuing, although {reason}")
            return self._confirm(self._work_on(current, member))

    def _resume(self, healthy: HealthyCluster) -> HealthyCluster:
        """Complete the interrupted step, or leave it to be repeated before any other."""
        work = self._roll.current
        if work is None or work.member not in healthy.statuses:
            return healthy
        has_rebooted = (
            work.outcome == STARTED
            and self.expectation == RESTART
            and has_restarted(work, healthy.statuses, self._roll.began)
        )
        if work.outcome == FINISHED or has_rebooted:
            return self._confirm(work)
        return healthy

    def _check_pooler_clients(self, view: ClusterView) -> Sequence[str]:
        try:
            return check_pooler_clients(self._session, view, self._options.hold)
        except HoldRefused as refusal:
            self._stop(f"--hold must was given, and {refusal.reason}")

    def _switch_over(self, view: ClusterView, leader: MemberView) -> HealthyCluster:
        poolers = self._check_pooler_clients(view)
        self._request(leader, "switchover", {"leader": leader.name})
        healthy = self._wait()
        if healthy.view.leader_name == leader.name:
            self._stop(f"{leader.name} is still the leader after the switchover")
        if self._options.hold == "must":
            obstacle = wait_for_poolers(
                self._session, self._cluster, poolers, leader.name
            )
            if obstacle is not None:
                self._stop(describe_unconfirmed_poolers(obstacle))
        return healthy

    def _work_on(self, healthy: HealthyCluster, member: MemberView) -> MemberWork:
        if member.name == healthy.view.leader_name and self._task.action != "reload":
            self._check_pooler_clients(healthy.view)
        work = MemberWork(member.name, start_time(healthy.statuses, member.name))
        # Not retried: after a DCS outage, the observation `healthy` would be out of date.
        started = replace(self._roll, current=work)
        replace_roll(self._cluster, started, self._stored)
        self._roll = self._stored = started
        if self._task.command:
            if not self._run_command(work, member):
                return work
        elif self._task.action != "by hand":
            self._request(member, self._task.action, None)
            if self._task.action == "reload" and not self._check_reload(work, member):
                return work
        elif not confirm(f"Work on {member.name} ({host_of(member)}) now. Is it done?"):
            self._fail(work, f"the work on {member.name} was not confirmed")
        work = replace(work, outcome=FINISHED)
        self._save(replace(self._roll, current=work))
        return work

    def _check_reload(self, work: MemberWork, member: MemberView) -> bool:
        """Return True if the member has applied its files, and False if that is unknown. A
        rejection stops the roll.
        """
        try:
            rejection = reload_rejection(self._client, member)
        except ReloadUnconfirmed as reason:
            notify(f"{log_timestamp()} Not confirmed on {member.name}: {reason}")
            self._unconfirmed.append(member.name)
            return False
        if rejection is not None:
            self._fail(
                work,
                f"{member.name} rejected its configuration and keeps the old one: {rejection}",
            )
        return True

    def _run_command(self, work: MemberWork, member: MemberView) -> bool:
        """Run the user's command for the member. Return True if it succeeded, and False
        if its outcome is unknown. A failure stops the roll.
        """
        command_line = self._task.display_command(member)
        try:
            status = self._task.run_on(member)
        except OSError as error:
            self._fail(work, f"could not run `{command_line}`: {error.strerror}")
        if status == SSH_DISCONNECTED and self.expectation == RESTART:
            notify(
                f"{log_timestamp()} `{command_line}` exited with status {status}; a reboot may have closed the "
                "connection"
            )
            return False
        if status:
            self._fail(work, f"`{command_line}` exited with status {status}")
        return True

    def _confirm(self, work: MemberWork) -> HealthyCluster:
        """Wait until the action on the member has taken effect, and record it as done."""
        delay = watch = 0.0
        if self.expectation != NO_RESTART:
            # Also after a restart: a package upgrade can restart PostgreSQL before the reboot.
            delay = self._task.announced_delay
            watch = delay + self._timing.watch_for
        started = time.monotonic()

        def unconfirmed(healthy: HealthyCluster) -> str | None:
            if work.member not in healthy.statuses:
                return f"{work.member} is missing from the DCS"
            elapsed = time.monotonic() - started
            if self.expectation == RESTART and not has_restarted(
                work, healthy.statuses, self._roll.began
            ):
                if work.outcome == FINISHED:
                    return (
                        f"{work.member} has not restarted yet (if no restart is due, use "
                        "--expect maybe)"
                    )
                if elapsed >= delay + self._timing.disconnect_timeout:
                    self._stop(f"the command failed and {work.member} did not restart")
                return f"{work.member} has not restarted yet"
            if elapsed < watch:
                return f"watching {work.member} for a delayed restart ({watch:g} s)"
            return None

        healthy = self._wait(unconfirmed, extra=watch)
        # A resumed roll must repeat an unconfirmed reload.
        if work.member not in self._unconfirmed:
            self._save(self._roll.with_done(work.member))
        return healthy

    def _wait(
        self,
        condition: Callable[[HealthyCluster], str | None] = lambda _: None,
        extra: Seconds = 0.0,
    ) -> HealthyCluster:
        """Wait until all members are healthy and `condition` returns None instead of a
        reason to wait.
        """
        timeout = self._timing.timeout + extra
        deadline = time.monotonic() + timeout
        healthy_since, printed = None, ""
        while True:
            try:
                healthy = self._observe()
                reason = condition(healthy)
            except NotHealthy as error:
                reason = str(error)
            now = time.monotonic()
            if reason is None:
                healthy_since = healthy_since or now
                if now >= healthy_since + self._timing.steady_for:
                    return healthy
            else:
                healthy_since = None
                if reason != printed:
                    notify(f"{log_timestamp()} Waiting: {reason}")
                    printed = reason
                if now >= deadline:
                    self._stop(f"after {timeout:g} s still: {reason}")
            time.sleep(self._timing.poll_interval)

    def _observe(self) -> HealthyCluster:
        """Return the cluster's current state if all members are healthy.

        Raises NotHealthy otherwise, and CommandError if another process has
        changed the roll record or started a restore.
        """
        try:
            view = self._cluster.read()
        except CommandError as error:
            if not is_dcs_outage(error):
                raise
            raise NotHealthy(str(error)) from error
        check_unchanged(read_roll(view), self._stored)
        check_roll_may_run(view)
        self._roll = self._roll.with_members_of(view)
        reason = self.blocker(view)
        if reason is not None:
            raise NotHealthy(reason)
        return HealthyCluster(view, healthy_statuses(self._client, view))

    def _save(self, roll: Roll) -> None:
        self._roll = roll
        self._write_record(roll)

    def _write_record(self, roll: Roll | None) -> None:
        """Replace the roll record in the DCS; None removes it.

        The write is retried during a DCS outage, because the rebooting host can also be
        a DCS server.
        """
        is_announced = False

        def try_write() -> CommandError | None:
            try:
                replace_roll(self._cluster, roll, self._stored)
            except CommandError as error:
                if not is_dcs_outage(error):
                    raise
                return error
            self._stored = roll
            return None

        def announce(outage: CommandError) -> None:
            nonlocal is_announced
            if not is_announced:
                is_announced = True
                notify(f"{log_timestamp()} Waiting: {outage}")

        if outage := wait_while(
            try_write,
            timeout=self._timing.timeout,
            interval=self._timing.poll_interval,
            report=announce,
        ):
            raise outage

    def _request(
        self, member: MemberView, path: str, body: dict[str, object] | None
    ) -> None:
        timeout = READ_TIMEOUT if path == "reload" else RESTART_TIMEOUT
        try:
            response = self._client.request(member, "POST", path, body, timeout=timeout)
        except MemberUnreachable as error:
            self._stop(str(error))
        if response.status not in (200, 202):
            self._stop(
                f"{member.name} responded with HTTP {response.status}: {response.text}. "
                f"`{suggested_command('list')}` shows whether it runs, and its log has the details"
            )

    def _fail(self, work: MemberWork, reason: str) -> NoReturn:
        self._roll = replace(self._roll, current=replace(work, outcome=FAILED))
        self._stop(reason)

    def _stop(self, reason: str) -> NoReturn:
        raise CommandError(
            f"Stopped: {reason}. No further member is touched. Rerun the command to resume, or "
            f"cancel with `{suggested_command('roll', '--abandon')}`"
        )
