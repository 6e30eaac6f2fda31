"""Queries about one outage, which the rules in `cause_rules` run against the evidence."""

import math
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from signal import SIGKILL

from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import FailoverRequest
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_changes import LeaderElected
from regnal.messages.fencing import GuardFenced
from regnal.messages.host import DiskSpace, StallNoticed
from regnal.messages.lease import LeaseUnconfirmed
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import PostgresPromoted, PostmasterExited
from regnal.messages.requests import RestartRequested, SwitchoverRequested
from regnal.messages.takeover import RecoverySkipped
from regnal.replay.evidence.coverage import MAX_QUIET_TIME
from regnal.replay.evidence.dcs_contact import had_no_response_since
from regnal.replay.evidence.decoding import (
    BackendCrashed,
    KeyRetakeBegun,
    RecordedSettings,
    RestartBegun,
    RestoreBegun,
    StepDownReason,
    SwitchoverJudged,
    decode_step_down_reason,
)
from regnal.replay.evidence.evidence import (
    Evidence,
    MemberEvent,
    RunSpan,
    Timestamp,
    is_observed,
)
from regnal.replay.evidence.heartbeats import find_final_heartbeat
from regnal.replay.evidence.minor_incident import has_found_shutdown
from regnal.replay.evidence.outages import (
    CAUSE_WINDOW,
    RELATED_WINDOW,
    RenewalFailure,
    WriteOutage,
    find_related_stalls,
    find_renewal_failures,
    find_shutdown_request,
    latest_request_time,
)

FENCING_FAILURE_CODES = ("GUARD_FAILED", "WATCHDOG_FAILED", "WATCHDOG_NOT_USABLE")
"""Reason codes with which a leader steps down because fencing is unavailable."""

REQUEST_WINDOW: Seconds = 15.0
"""How far before an outage's first sign to search for a request. Older ones were
scheduled.
"""


@dataclass(frozen=True)
class OutageContext:
    """One write outage together with the evidence, and cached queries about it."""

    evidence: Evidence
    outage: WriteOutage

    @property
    def member(self) -> MemberName:
        """The former leader: the member that accepted writes before the outage."""
        return self.outage.member

    @property
    def is_observed(self) -> bool:
        """True if the former leader's journal was written by `regnal observe`."""
        history = self.evidence.histories.get(self.member)
        return history is not None and history.is_observed

    @property
    def is_led_by_patroni(self) -> bool:
        """True if an observer wrote the former leader's journal or, if that is missing,
        all the others.
        """
        if self.member in self.evidence.histories:
            return self.is_observed
        return is_observed(self.evidence)

    @property
    def writes_ended(self) -> Timestamp:
        return self.outage.before.until

    @property
    def end(self) -> Timestamp:
        """Time at which writes resumed, or the end of the journals."""
        return self.evidence.end if self.outage.ended is None else self.outage.ended

    @property
    def just_before(self) -> Timestamp:
        """A time shortly before writes stopped, but within the last writable interval."""
        return max(self.outage.before.since, self.writes_ended - RELATED_WINDOW)

    @cached_property
    def settings(self) -> RecordedSettings:
        """The former leader's settings when writes stopped.

        If its journal is missing, another member's settings are used, since both come
        from the DCS.
        """
        for member in (self.member, *self.others):
            found = self.evidence.settings(member, self.writes_ended)
            if found:
                return found
        return {}

    @cached_property
    def run(self) -> RunSpan | None:
        """The former leader's daemon run during which writes stopped.

        It is None if the journal is missing, or ends before the member became writable
        because another program managed the member by then. It is also None if the member
        resumed as primary, and its journal ends before the outage.
        """
        run = self.evidence.run_at(self.member, min(self.writes_ended, self.end))
        if run is None or run.last < self.outage.before.since:
            return None
        is_outdated = (
            run.last < self.writes_ended and self.evidence.run_after(run) is None
        )
        return None if is_outdated and self.outage.successor == self.member else run

    @cached_property
    def vanished(self) -> bool:
        """True if the daemon's records had already ended when writes stopped."""
        run = self.run
        return run is not None and run.last < self.writes_ended - RECORD_TOLERANCE

    @cached_property
    def final_heartbeat(self) -> Timestamp | None:
        """The time from which the standbys no longer heard the former leader, or None."""
        term = self.outage.term
        return None if term is None else find_final_heartbeat(self.evidence, term)

    @cached_property
    def next_run(self) -> RunSpan | None:
        return self.evidence.run_after(self.run) if self.run is not None else None

    @property
    def witnessed_until(self) -> Timestamp:
        """The end of the outage, or the next start of the former leader's daemon if that is
        earlier. A failure that the new run reports did not stop the writes.
        """
        return min(self.end, self.next_run.started) if self.next_run else self.end

    @cached_property
    def switchover_step(self) -> MemberEvent[SwitchoverJudged] | None:
        """The step in which the former leader started a planned leader change, or None."""
        step = self._find_last(SwitchoverJudged, CAUSE_WINDOW)
        return None if step is None or step.content.refused else step

    @cached_property
    def request(self) -> MemberEvent[SwitchoverRequested | RestartRequested] | None:
        """The last switchover or restart request that may have caused the outage, or
        None.
        """
        return self.evidence.last(
            self.outage.started - REQUEST_WINDOW,
            self.end,
            SwitchoverRequested,
            RestartRequested,
        )

    @cached_property
    def shutdown_request(self) -> MemberEvent[ShutdownRequested] | None:
        """The shutdown request that the former leader's daemon received, or None."""
        return find_shutdown_request(
            self.evidence, self.outage.before, self.outage.after
        )

    @cached_property
    def restart_step(self) -> MemberEvent[RestartBegun] | None:
        return self._find_last(RestartBegun, RELATED_WINDOW)

    @cached_property
    def key_retake_step(self) -> MemberEvent[KeyRetakeBegun] | None:
        """The step in which the leader tried to reacquire a prematurely deleted key, or
        None.
        """
        step = self._find_last(KeyRetakeBegun, RELATED_WINDOW)
        return None if step is None or step.content.leader else step

    @cached_property
    def restore_step(self) -> MemberEvent[RestoreBegun] | None:
        """The step in which the leader stopped for a point-in-time recovery, or None.

        The search goes far back, because the shutdown checkpoint can take a long time.
        """
        return self._find_last(RestoreBegun, CAUSE_WINDOW)

    @cached_property
    def exits(self) -> tuple[MemberEvent[PostmasterExited], ...]:
        """The unexpected postmaster exits on the former leader until `witnessed_until`."""
        return tuple(
            exited
            for exited in self.evidence.between(
                self.just_before,
                self.witnessed_until,
                PostmasterExited,
                member=self.member,
            )
            if not exited.content.expected
        )

    @cached_property
    def exit(self) -> MemberEvent[PostmasterExited] | None:
        """The unexpected postmaster exit that started the outage, or None if none was
        recorded.
        """
        for exited in self.exits:
            if exited.timestamp <= self.writes_ended + RELATED_WINDOW:
                return exited
        return None

    @property
    def was_paused(self) -> bool:
        """True if automatic failover was off at any time during the outage."""
        return bool(self.settings.get("paused")) or any(
            self.evidence.overlapping(
                self.member, "paused", "paused", self.writes_ended, self.end
            )
        )

    @property
    def has_term_ended(self) -> bool:
        """True if the former leader was without the leader key before the outage ended."""
        term = self.outage.term
        return term is not None and term.ended is not None and term.ended <= self.end

    @cached_property
    def step_down_reason(self) -> StepDownReason | None:
        """The reason that the former leader published for stepping down, or None.

        Earlier releases kept publishing a reason after PostgreSQL was started by hand.
        """
        before = self.evidence.last_status(self.member, self.just_before)
        earlier = (
            before.step_down_reason if before and before.state == "running" else None
        )
        for status in self.evidence.published.get(self.member, ()):
            text = status.step_down_reason
            if text and self.just_before <= status.timestamp <= self.witnessed_until:
                reason = decode_step_down_reason(text)
                if (
                    reason
                    and reason.signal == SIGKILL
                    and self._is_after_term(status.timestamp)
                ):
                    return None  # Its guard has probably killed PostgreSQL.
                # Only a shutdown of the daemon is announced while PostgreSQL runs.
                if text != earlier or (reason and reason.code == "DAEMON_STOPS"):
                    return reason
        return None

    def _is_after_term(self, at: Timestamp) -> bool:
        ended = self.outage.term.ended if self.outage.term else None
        return ended is not None and at > ended + RELATED_WINDOW

    @cached_property
    def crashed_backend(self) -> MemberEvent[BackendCrashed] | None:
        """The backend crash that made PostgreSQL restart when writes stopped, or None."""
        return self.evidence.first(
            self.just_before,
            self.writes_ended + RELATED_WINDOW,
            BackendCrashed,
            member=self.member,
        )

    @cached_property
    def skipped_recovery(self) -> MemberEvent[RecoverySkipped] | None:
        """The former leader's choice of a failover over its crash recovery, or None."""
        return self.evidence.first(
            self.writes_ended, self.end, RecoverySkipped, member=self.member
        )

    @cached_property
    def fenced(self) -> MemberEvent[GuardFenced] | None:
        """The guard's fencing event that ended writes, even if journaled much later, or
        None.
        """
        for event in self.evidence.between(
            self.just_before,
            self.evidence.end,
            GuardFenced,
            member=self.member,
        ):
            # The guard can also end a demotion that takes too long.
            is_in_demotion = (
                self.demoted
                and self.exit
                and (abs(event.timestamp - self.exit.timestamp) < RELATED_WINDOW)
            )
            if is_in_demotion or self.outage.before.end_evidence in (
                "fenced",
                "late",
                "still",
            ):
                return event
        return None

    @cached_property
    def demoted(self) -> MemberEvent[DemotePostgres] | None:
        """The command for a non-graceful demotion of the former leader, or None."""
        for command in self.evidence.between(
            max(self.outage.before.since, self.outage.started - RELATED_WINDOW),
            self.writes_ended + RELATED_WINDOW,
            DemotePostgres,
            member=self.member,
        ):
            if command.content.mode != "graceful":
                return command
        return None

    @cached_property
    def unfenced_demotion(self) -> MemberEvent[DemotePostgres] | None:
        """The command to demote the leader because fencing was unavailable, or None."""
        for command in self.evidence.between(
            max(self.outage.before.since, self.outage.started - CAUSE_WINDOW),
            self.writes_ended + RELATED_WINDOW,
            DemotePostgres,
            member=self.member,
        ):
            if command.content.reason.code in FENCING_FAILURE_CODES:
                return command
        return None

    @cached_property
    def demotion_reason(self) -> str:
        """The reason code of the non-graceful demotion, or an empty string if there was
        none.
        """
        return "" if self.demoted is None else self.demoted.content.reason.code

    @cached_property
    def stall(self) -> MemberEvent[StallNoticed] | None:
        """The daemon stall during which writes stopped, or None."""
        return next(iter(find_related_stalls(self.evidence, self.outage.before)), None)

    @property
    def has_stall_ended_leadership(self) -> bool:
        """True if the stalled leader was fenced, demoted or replaced. Otherwise, a stall does
        not explain why PostgreSQL failed.
        """
        return bool(self.stall and (self.fenced or self.demoted or self.has_term_ended))

    @cached_property
    def renewal_failures(self) -> tuple[MemberEvent[RenewalFailure], ...]:
        """The unconfirmed, slow or rejected lease renewals that preceded the outage."""
        return tuple(find_renewal_failures(self.evidence, self.outage.before))

    @property
    def ended_without_lease(self) -> bool:
        """True if writes stopped because the DCS did not confirm a lease renewal in
        time.
        """
        if self.demotion_reason in ("LEASE_ENDING", "STORE_UNREACHABLE"):
            return True
        unanswered = any(
            isinstance(t.content, LeaseUnconfirmed) for t in self.renewal_failures
        )
        return self.fenced is not None and unanswered

    @cached_property
    def observed_election(self) -> MemberEvent[LeaderElected] | None:
        """The record in which the successor's observer saw it acquire the leader key, or None."""
        successor = self.outage.successor
        history = self.evidence.histories.get(successor or "")
        if history is None or not history.is_observed:
            return None
        return self.find_election(seen_by=successor)

    def find_election(
        self, seen_by: MemberName | None = None
    ) -> MemberEvent[LeaderElected] | None:
        """Return the last election of the outage if the successor won it, or else None."""
        elected = self.evidence.last(
            self.writes_ended, self.end, LeaderElected, member=seen_by
        )
        is_won = elected is not None and elected.content.member == self.outage.successor
        return elected if is_won else None

    @cached_property
    def is_smart_shutdown(self) -> bool:
        """True if the outage began when a check found PostgreSQL in a smart shutdown."""
        return has_found_shutdown(self.evidence, self.member, self.writes_ended)

    @cached_property
    def restarted_others(self) -> tuple[MemberName, ...]:
        """The other members whose daemons started again during the outage."""
        restarted = self.evidence.restarted_between(self.writes_ended, self.end)
        return tuple(member for member in self.others if member in restarted)

    @cached_property
    def reboots(self) -> dict[MemberName, Timestamp]:
        """The last record of each member whose host failed, and was down during the outage."""
        return {
            member: run.last
            for member, runs in self.evidence.runs.items()
            for run, following in pairwise(runs)
            if run.run.end == "vanished"
            and run.run.boot != following.run.boot
            and run.last < self.end
            and following.started > self.writes_ended
        }

    @property
    def has_lost_all_hosts(self) -> bool:
        """True if the cluster has several hosts, and all failed when writes stopped."""
        cycle = self.settings.get("loop_wait", MAX_QUIET_TIME) + RELATED_WINDOW
        return bool(self.others) and all(
            abs(self.reboots.get(member, math.inf) - self.writes_ended) <= cycle
            for member in self.evidence.members_at(self.writes_ended)
        )

    @cached_property
    def promotion(self) -> MemberEvent[PostgresPromoted] | None:
        """The promotion that ended the outage, or None if no journal records it."""
        return self.evidence.last(
            min(self.writes_ended, self.end),
            self.end + 1,
            PostgresPromoted,
            member=self.outage.successor,
        )

    @cached_property
    def others(self) -> tuple[MemberName, ...]:
        return tuple(m for m in self.evidence.members if m != self.member)

    @cached_property
    def others_in_term(self) -> tuple[MemberName, ...]:
        """The other members during the former leader's term, including those without a
        journal.
        """
        members: set[MemberName] = set()
        for history in self.evidence.histories.values():
            during_term = [
                key.members for key in history.leader_keys if key.holder == self.member
            ]
            members.update(*during_term[-1:])
        return tuple(sorted(members - {self.member}))

    def has_lost_dcs(self, member: MemberName) -> bool | None:
        """Return True if the member lost the DCS between the first failed renewal and
        the outage.

        Return None if the member's journal does not cover that time. False means only
        that the member noticed no failure; see `dcs_scope`.
        """
        run = self.evidence.run_at(member, self.writes_ended)
        if run is None or run.last < self.outage.started:
            return None
        since = self.writes_ended - RELATED_WINDOW
        if self.renewal_failures:
            since = min(since, self.renewal_failures[0].timestamp)
        until = self.writes_ended + RELATED_WINDOW
        if any(self.evidence.overlapping(member, "store", "unreachable", since, until)):
            return True
        if member != self.member and had_no_response_since(
            self.evidence, member, since
        ):
            return True
        is_known = self.evidence.state(member, "store", self.writes_ended) != "unknown"
        return False if is_known else None

    def has_another_lost_dcs(self, since: Timestamp, until: Timestamp) -> bool:
        """Return True if any member but the former leader lacked the DCS in that period."""
        return any(
            any(self.evidence.overlapping(member, "store", "unreachable", since, until))
            for member in self.others
        )

    def preceding_request(self) -> FailoverRequest | None:
        """Return `request_in_key`, or None if it was made after writes had stopped."""
        request = self.request_in_key()
        earlier = self.request_in_key(until=self.writes_ended, since=-math.inf)
        return request if request == earlier else None

    def request_in_key(
        self, *, since: Timestamp | None = None, until: Timestamp | None = None
    ) -> FailoverRequest | None:
        """Return the last `failover` key that the successor saw during the outage, or in the
        given period. Return None if there is none.

        If the successor has no journal, another member's journal is used.
        """
        since = self.outage.started if since is None else since
        until = self.end if until is None else until
        for member in (self.outage.successor, *self.evidence.members):
            history = self.evidence.histories.get(member or "")
            if history is None:
                continue
            found = [
                key.request
                for key in history.leader_keys
                if key.request is not None
                and since - RELATED_WINDOW
                <= self.evidence.clocks.to_timestamp(key.when)
                <= until + RELATED_WINDOW
            ]
            return found[-1] if found else None
        return None

    def _find_last[C](self, step: type[C], window: Seconds) -> MemberEvent[C] | None:
        return self.evidence.last(
            max(self.outage.before.since, self.writes_ended - window),
            latest_request_time(self.outage.before, self.outage.after),
            step,
            member=self.member,
        )


RECORD_TOLERANCE: Seconds = 0.05
"""Tolerance between a daemon's last record and the last event that it observed."""


def find_full_disk(exited: PostmasterExited) -> DiskSpace | None:
    """Return the file system that was full just after this postmaster exit, or None."""
    return next((disk for disk in exited.disks if disk.is_full), None)
