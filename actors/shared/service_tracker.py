"""Turn the results of a primary's probes into the record of its service.

The PostgreSQL bridge and the simulator both use this module. Logins and commits are probed
separately, because either can block. A result that is not renewed in time becomes unknown.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from regnal.actors.shared.confirmations import (
    PROOF_TIME,
    Confirmations,
    ReplicationSample,
    Transition,
)
from regnal.actors.shared.synchronous_standby_names import parse_standby_names
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.availability import HANG_DESCRIPTIONS, ClientOperation
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.reasons import Reason, because
from regnal.messages.service import Change, Obstacle, ServiceChanged, ServiceState

PROBE_INTERVAL: Seconds = 1.0
"""Interval between the probes of a primary."""

GRACE_PERIOD: Seconds = 2.0
"""Time by which a result may be overdue before the state is unknown."""


@frozen
class Finding:
    """The result of one probe."""

    state: ServiceState
    obstacle: Obstacle | None = None
    reason: Reason | None = None
    standbys: tuple[str, ...] = ()


SERVING = Finding("serving")
ABSENT = Finding("absent")
UNANSWERED = Finding("unknown", "no_response", because("PROBE_UNANSWERED"))

_PRECEDENCE: tuple[ServiceState, ...] = ("stalled", "refusing", "unknown", "serving")


@dataclass(slots=True)
class _Result:
    finding: Finding
    seen_at: Instant
    expires_at: Instant


class ServiceTracker:
    """The state of one daemon's record. Each method returns the messages to emit."""

    def __init__(self) -> None:
        self.recorded = ABSENT
        self._logins: _Result | None = None
        self._commits: _Result | None = None
        self._confirmations = Confirmations()
        self._waiting: frozenset[int] = frozenset()
        self._wait: Transition | None = None
        """When the commits in `_waiting` began to wait, if there are any."""

    def note_login(
        self,
        finding: Finding,
        now: Instant,
        *,
        first_seen_at: Instant | None = None,
        next_in: Seconds = PROBE_INTERVAL,
    ) -> list[Change]:
        """Note the result of a login. It counts once a sample has shown a primary."""
        changes = self.note_time(now)
        former = self._logins
        self._logins = _Result(finding, now, now + next_in + GRACE_PERIOD)
        transition = Transition(_seen_at(former), first_seen_at or now)
        return [*changes, *self._record(transition, now)]

    def note_sample(self, sample: ReplicationSample, now: Instant) -> list[Change]:
        """Note the result of a query on a primary."""
        changes = self.note_time(now)
        former_at = _seen_at(self._commits)
        changes += self._confirmations.note_sample(sample, now)
        finding, transition = self._judge_commits(sample, Transition(former_at, now))
        self._commits = _Result(finding, now, now + PROBE_INTERVAL + GRACE_PERIOD)
        return [*changes, *self._record(transition, now)]

    def note_hang(
        self, step: ClientOperation, since: Instant, now: Instant
    ) -> list[Change]:
        """Note evidence that a primary has been blocked since then."""
        former = self._commits
        if former is None:
            return []
        reason = because("CLIENTS_WAIT", step=HANG_DESCRIPTIONS[step])
        finding = Finding("stalled", "hang", reason)
        self._commits = _Result(finding, now, now + PROBE_INTERVAL + GRACE_PERIOD)
        transition = Transition(min(former.seen_at, since), since)
        return [*self._confirmations.forget(now), *self._record(transition, now)]

    def note_absence(self, now: Instant) -> list[Change]:
        """Note that no primary runs, or that the daemon is stopping it."""
        former, was_recorded = self._commits, self.recorded != ABSENT
        self._logins = self._commits = self._wait = None
        self._waiting = frozenset()
        changes: list[Change] = [*self._confirmations.forget(now)]
        if was_recorded:
            transition = Transition(_seen_at(former), now)
            changes.append(self._change_to(ABSENT, transition, now))
        return changes

    def note_time(self, now: Instant) -> list[Change]:
        """Replace the results that are overdue."""
        changes: list[Change] = []
        for result in filter(None, (self._commits, self._logins)):
            if result.finding is UNANSWERED:
                result.seen_at = now
            elif now > result.expires_at:
                transition = Transition(result.seen_at, now)
                result.finding, result.seen_at = UNANSWERED, now
                if result is self._commits:
                    changes += self._confirmations.forget(now)
                changes += self._record(transition, now)
        return changes

    def _judge_commits(
        self, sample: ReplicationSample, latest: Transition
    ) -> tuple[Finding, Transition]:
        if not (self._waiting and self._waiting <= sample.waiting):
            self._waiting, self._wait = sample.waiting, latest
        names = parse_standby_names(sample.synchronous_standby_names)
        silent = self._confirmations.silent()
        usable = {one.name for one in sample.standbys if one.is_synchronous} - {*silent}
        is_short = names is not None and len(usable) < names.count
        starts: list[Transition] = []
        if is_short and not sample.allows_local_commits:
            blocking = [
                silent[one.name]
                for one in sample.standbys
                if one.is_synchronous and one.name in silent
            ]
            starts.append(max(blocking, key=_first_seen, default=latest))
        wait = self._wait if self._waiting else None
        if wait and latest.first_seen_at - wait.first_seen_at >= PROOF_TIME:
            starts.append(wait)
        if not starts:
            return SERVING, latest
        listed = [one for one in (names.names if names else ()) if one != PLACEHOLDER]
        standbys = tuple(one for one in listed if one not in usable or not is_short)
        who = " or ".join(standbys) or "a synchronous standby"
        reason = because("COMMITS_UNCONFIRMED", standbys=who)
        finding = Finding("stalled", "standbys", reason, standbys)
        is_known = self._commits and self._commits.finding.obstacle == "standbys"
        return finding, latest if is_known else min(starts, key=_first_seen)

    def _record(self, transition: Transition, now: Instant) -> Iterator[ServiceChanged]:
        if self._commits is None:
            return
        findings = [one.finding for one in (self._commits, self._logins) if one]
        finding = min(findings, key=lambda one: _PRECEDENCE.index(one.state))
        if finding != self.recorded:
            yield self._change_to(finding, transition, now)

    def _change_to(
        self, finding: Finding, transition: Transition, now: Instant
    ) -> ServiceChanged:
        self.recorded = finding
        return ServiceChanged(
            state=finding.state,
            obstacle=finding.obstacle,
            reason=finding.reason,
            standbys=finding.standbys,
            former_seen_ago=transition.former_seen_ago(now),
            first_seen_ago=now - transition.first_seen_at,
        )


def _seen_at(result: _Result | None) -> Instant | None:
    return result.seen_at if result else None


def _first_seen(transition: Transition) -> Instant:
    return transition.first_seen_at
