"""Turn the results of a primary's probes into the record of its service.

The PostgreSQL bridge and the simulator both use this module. Logins and commits are probed
separately, because either can block. A result that is not renewed in time becomes unknown.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from math import inf

from regnal.bridges.service.confirmations import (
    PROOF_TIME,
    Confirmations,
    ReplicationSample,
    Transition,
)
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.availability import ClientOperation, hang_reason
from regnal.messages.base import Instant, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.reasons import Reason, because
from regnal.messages.service import Change, Obstacle, ServiceChanged, ServiceState
from regnal.messages.synchronous_standby_names import (
    NO_STANDBYS,
    parse_standby_names,
)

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
FULL = Finding("refusing", "connection_limit", because("CONNECTION_LIMIT"))
READ_ONLY = Finding("stalled", "read_only", because("PRIMARY_READ_ONLY"))
UNFLUSHED = Finding("stalled", "hang", hang_reason("commit"))

_PRECEDENCE: tuple[ServiceState, ...] = ("stalled", "refusing", "unknown", "serving")


@dataclass(slots=True)
class _Result:
    finding: Finding
    seen_at: Instant
    expires_at: Instant


class _Persistence:
    """A condition that counts only if it outlasts `PROOF_TIME` without a change."""

    def __init__(self) -> None:
        self._members: frozenset[object] = frozenset()
        self._since: Transition | None = None

    def find_start(
        self, members: frozenset[object], latest: Transition
    ) -> Transition | None:
        """Return since when the same `members` have all been present, if that is long enough."""
        if not (self._since and self._members and self._members <= members):
            self._members, self._since = members, latest
        lasted = latest.first_seen_at - self._since.first_seen_at
        return self._since if lasted >= PROOF_TIME else None


class ServiceTracker:
    """The state of one daemon's record. Each method returns the messages to emit."""

    def __init__(self) -> None:
        self.recorded = ABSENT
        self._recorded_since: Instant = -inf
        self._logins: _Result | None = None
        self._commits: _Result | None = None
        self._confirmations = Confirmations()
        self._persistence = defaultdict[Obstacle, _Persistence](_Persistence)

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
        finding, transition = self._judge(sample, Transition(former_at, now))
        self._commits = _Result(finding, now, now + PROBE_INTERVAL + GRACE_PERIOD)
        return [*changes, *self._record(transition, now)]

    def note_hang(
        self, step: ClientOperation, since: Instant, now: Instant
    ) -> list[Change]:
        """Note evidence that a primary has been blocked since then."""
        return self.note_outage(
            Finding("stalled", "hang", hang_reason(step)), since, now
        )

    def note_outage(
        self, finding: Finding, since: Instant, now: Instant
    ) -> list[Change]:
        """Note why a primary has served no session since then. The next sample ends that."""
        former = self._commits
        if former is None:
            return []
        self._commits = _Result(finding, now, now + PROBE_INTERVAL + GRACE_PERIOD)
        transition = Transition(former.seen_at, since)
        return [*self._confirmations.forget(now), *self._record(transition, now)]

    def note_absence(self, now: Instant) -> list[Change]:
        """Note that no primary runs, or that the daemon is stopping it."""
        former, was_recorded = self._commits, self.recorded != ABSENT
        self._logins = self._commits = None
        self._persistence.clear()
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

    def _judge(
        self, sample: ReplicationSample, latest: Transition
    ) -> tuple[Finding, Transition]:
        def find_start(obstacle: Obstacle, *members: object) -> Transition | None:
            return self._persistence[obstacle].find_start(frozenset(members), latest)

        unflushed = find_start(
            "hang", *((one, sample.flushed) for one in sample.flushing)
        )
        full = find_start("connection_limit", *([FULL] if sample.is_full else []))
        # Some sessions can wait, as with `remote_apply`, while the others commit.
        waiting = ((one, sample.last_completed) for one in sample.waiting)
        wait = self._find_wait(sample, find_start("standbys", *waiting), latest)
        if sample.is_read_only:
            return READ_ONLY, latest
        if unflushed:
            return UNFLUSHED, unflushed
        return wait or ((FULL, full) if full else (SERVING, latest))

    def _find_wait(
        self, sample: ReplicationSample, waiting: Transition | None, latest: Transition
    ) -> tuple[Finding, Transition] | None:
        """Return since when commits have waited for standbys, or would have."""
        names = parse_standby_names(sample.synchronous_standby_names) or NO_STANDBYS
        silent = self._confirmations.silent()
        counted = {one.name for one in sample.standbys if one.is_synchronous}
        is_short = len(counted - silent.keys()) < names.count
        starts = [waiting] if waiting else []
        if is_short and not sample.allows_local_commits:
            silences = [silent[name] for name in counted & silent.keys()]
            starts.append(max(silences, key=_first_seen, default=latest))
        if not starts:
            return None
        usable = counted - silent.keys() if is_short else set()
        standbys = tuple(
            one for one in names.names if one not in {*usable, PLACEHOLDER}
        )
        who = " or ".join(standbys) or "a synchronous standby"
        reason = because("COMMITS_UNCONFIRMED", standbys=who)
        return Finding("stalled", "standbys", reason, standbys), min(
            starts, key=_first_seen
        )

    def _record(self, transition: Transition, now: Instant) -> Iterator[ServiceChanged]:
        if self._commits is None:
            return
        findings = [one.finding for one in (self._commits, self._logins) if one]
        finding = min(findings, key=_rank)
        if finding != self.recorded:
            yield self._change_to(finding, transition, now)

    def _change_to(
        self, finding: Finding, transition: Transition, now: Instant
    ) -> ServiceChanged:
        # No state is dated before the one that it follows.
        former, first = transition.former_seen_at, transition.first_seen_at
        if self.recorded is not ABSENT:
            former = max(
                -inf if former is None else min(former, first), self._recorded_since
            )
        transition = Transition(former, max(first, self._recorded_since))
        self.recorded, self._recorded_since = finding, transition.first_seen_at
        if finding is UNANSWERED and former is not None:
            self._recorded_since = former  # later evidence can still explain that time
        return ServiceChanged(
            state=finding.state,
            obstacle=finding.obstacle,
            reason=finding.reason,
            standbys=finding.standbys,
            former_seen_ago=transition.former_seen_ago(now),
            first_seen_ago=now - transition.first_seen_at,
        )


def _rank(finding: Finding) -> int:
    """An unreadable data directory comes first, because it also stops the WAL senders."""
    return (
        -1 if finding.obstacle == "data_directory" else _PRECEDENCE.index(finding.state)
    )


def _seen_at(result: _Result | None) -> Instant | None:
    return result.seen_at if result else None


def _first_seen(transition: Transition) -> Instant:
    return transition.first_seen_at
