"""Find write outages, from the first symptom until the cluster has recovered."""

from collections.abc import Iterator, Sequence
from itertools import pairwise

from regnal.messages.base import MemberName, Seconds
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.frozen import frozen, replace
from regnal.messages.host import StallNoticed
from regnal.messages.lease import LeaderAcquired, LeaseRefused, LeaseUnconfirmed
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import PostmasterExited
from regnal.messages.requests import RestartRequested, SwitchoverRequested
from regnal.replay.evidence.coverage import (
    find_truncated_members,
    find_unrecorded_members,
    is_watched_to_the_end,
)
from regnal.replay.evidence.decoding import (
    BackendCrashed,
    PromptRenewal,
    RestartBegun,
    SlowRenewal,
    SwitchoverJudged,
)
from regnal.replay.evidence.evidence import Evidence, MemberEvent, Timestamp
from regnal.replay.evidence.inferred_terms import MAX_PUBLISH_DELAY, find_stopping_time
from regnal.replay.evidence.member_history import StateVariable
from regnal.replay.evidence.service_record import (
    Interruption,
    find_first_interruption,
    find_last_interruption,
)
from regnal.replay.evidence.standby_clusters import is_ended_by_conversion
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.upgrades import (
    RecordEvent,
    UpgradeStop,
    find_undo,
    find_upgrade_stop,
)
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.evidence.write_intervals import (
    find_write_intervals,
    get_stall_duration,
)

CAUSE_WINDOW: Seconds = 90.0
"""How far before the end of writes to search for the cause, in addition to `ttl`."""

SHUTDOWN_WINDOW: Seconds = 600.0
"""How far before the end of writes to search for a shutdown request.

A shutdown can wait a long time for clients or standbys.
"""

RECOVERY_WINDOW: Seconds = 60.0
"""Time after writes resume during which a returning member still belongs to the
incident.
"""

RELATED_WINDOW: Seconds = 2.0
"""An event this close to the end of writes, such as a DCS timeout, is considered
related.
"""


RenewalFailure = LeaseUnconfirmed | LeaseRefused | SlowRenewal


@frozen
class WriteOutage:
    """A write outage: the time between one writable interval of the cluster and the
    next.
    """

    before: WriteInterval
    after: WriteInterval | None
    """The next writable interval, or None if writes do not resume within the journals."""

    started: Timestamp
    """Time of the first sign of the outage."""

    recovered: Timestamp
    """Time at which the returning standbys streamed again, or the end of the journals."""

    term: LeadershipTerm | None
    """The term of the former primary, or None if its leader key was never observed."""

    is_planned: bool
    """True if the outage was requested: a switchover, a restart, a daemon shutdown, or
    an upgrade that went as planned.
    """

    first_record: int
    is_starting: bool = False
    """True if the journals end while the member still holds the lease and restarts
    PostgreSQL.
    """

    unrecorded: tuple[MemberName, ...] = ()
    """The members whose journals are missing, which can include the former leader."""

    is_end_unseen: bool = False
    """True if writes do not resume within the journals, and no recorded daemon watched
    the leader key to their end.
    """

    upgrade: UpgradeStop | None = None
    """The stop for an upgrade or its undo that ended writes, or None if there was none."""

    undo: RecordEvent | None = None
    """The undo of an upgrade that took effect during the outage, or None if none did."""

    prelude: Interruption | None = None
    """The interruption with which `before` ended, or None if none is recorded."""

    sequel: Interruption | None = None
    """The interruption with which `after` began, or None if none is recorded."""

    @property
    def unseen_successors(self) -> tuple[MemberName, ...]:
        """The members that may have taken over unnoticed."""
        return self.unrecorded if self.is_end_unseen else ()

    @property
    def is_overlap(self) -> bool:
        """True if the former primary is known to have outlasted the promotion of another."""
        if self.after is None or self.after.member == self.before.member:
            return False
        is_late = self.before.until > self.after.since + RELATED_WINDOW
        evidence = self.before.end_evidence
        return evidence == "open" or (is_late and evidence in ("observed", "fenced"))

    @property
    def member(self) -> MemberName:
        return self.before.member

    @property
    def successor(self) -> MemberName | None:
        return self.after.member if self.after is not None else None

    @property
    def ended(self) -> Timestamp | None:
        """Time at which writes resumed, or None if they did not."""
        return self.after.since if self.after is not None else None


HANDOVER_TIME = 5.0
"""Seconds within which another member normally takes over from a leader that has stopped."""


def find_outages(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[WriteOutage]:
    """Yield the write outages in chronological order."""
    intervals = _skip_nested(find_write_intervals(evidence, terms), terms)
    outage: WriteOutage | None = None
    for before, after in pairwise([*intervals, None]):
        assert before is not None
        if after is None and before.end_evidence == "open":
            return
        if not is_ended_by_conversion(evidence, before):
            counted = outage.sequel if outage else None
            outage = _build_outage(evidence, terms, before, after)
            if counted and outage.prelude and outage.prelude.since < counted.until:
                outage = replace(outage, prelude=None)
            yield outage


def _skip_nested(
    intervals: Sequence[WriteInterval], terms: Sequence[LeadershipTerm]
) -> list[WriteInterval]:
    """Skip the writable intervals that lie entirely within an earlier one, and so neither start
    nor end an outage.

    The interval of a successor is kept, and ends that of the former leader. The latter can
    keep accepting writes next to it, for example without a guard.
    """
    kept: list[WriteInterval] = []
    for interval in intervals:
        if kept and interval.until <= kept[-1].until:
            cut = replace(kept[-1], until=interval.since)
            own, former = _find_term(terms, interval), _find_term(terms, cut)
            if own is None or former is None or own.started <= former.started:
                continue
            is_certain = cut.end_evidence in ("observed", "fenced")
            kept[-1] = replace(cut, end_evidence="open") if is_certain else cut
        kept.append(interval)
    return kept


def _build_outage(
    evidence: Evidence,
    terms: Sequence[LeadershipTerm],
    before: WriteInterval,
    after: WriteInterval | None,
) -> WriteOutage:
    first = _find_first_symptom(evidence, before)
    started = before.until if first is None else min(first.timestamp, before.until)
    if after is not None:
        started = min(started, after.since)
    term = _find_term(terms, before)
    is_starting = after is None and _is_starting(evidence, before, term)
    upgrade = find_upgrade_stop(
        evidence, before, evidence.end if after is None else after.since
    )
    if upgrade is None:
        is_planned = _is_planned(evidence, before, after) or (
            after is not None and _was_stopped(evidence, before, term)
        )
    else:
        is_planned = _went_as_planned(upgrade, before, after, is_starting=is_starting)
    # A successor needs some time after a planned stop, too.
    decided_by = before.until + (
        HANDOVER_TIME if is_planned and not is_starting else 0.0
    )
    is_end_unseen = after is None and not is_watched_to_the_end(evidence, decided_by)
    unrecorded = {*find_unrecorded_members(evidence, before.until)}
    if is_end_unseen:
        unrecorded |= find_truncated_members(evidence, decided_by) - {before.member}
    recovered = _find_recovery_time(evidence, before, after)
    sequel = find_first_interruption(evidence, after) if after else None
    return WriteOutage(
        before=before,
        after=after,
        started=max(started, before.since),
        recovered=max(recovered, sequel.until) if sequel else recovered,
        term=term,
        is_planned=is_planned,
        first_record=first.record if first is not None else 0,
        is_starting=is_starting,
        unrecorded=tuple(sorted(unrecorded)),
        is_end_unseen=is_end_unseen,
        upgrade=upgrade,
        undo=find_undo(evidence, before, after),
        prelude=find_last_interruption(evidence, before),
        sequel=sequel,
    )


def _went_as_planned(
    stop: UpgradeStop,
    before: WriteInterval,
    after: WriteInterval | None,
    *,
    is_starting: bool,
) -> bool:
    if stop.is_abandoned or stop.ended_run is not None:
        return False
    if after is None:
        return is_starting
    return stop.is_undo or after.member == before.member


def _is_starting(
    evidence: Evidence, before: WriteInterval, term: LeadershipTerm | None
) -> bool:
    if before.end_evidence != "observed" or term is None or term.ended is not None:
        return False
    expected: dict[StateVariable, str] = {
        "lease": "held",
        "store": "reachable",
        "paused": "automatic",
    }
    return all(
        evidence.state(before.member, lane, evidence.end) == state
        for lane, state in expected.items()
    )


def _was_stopped(
    evidence: Evidence, before: WriteInterval, term: LeadershipTerm | None
) -> bool:
    """Return True if a leader without a journal published that it was stopping
    PostgreSQL.
    """
    is_missing = before.end_evidence in ("last_sign", "standbys", "key")
    return (
        is_missing
        and term is not None
        and find_stopping_time(evidence, term) is not None
    )


def _find_term(
    terms: Sequence[LeadershipTerm], interval: WriteInterval
) -> LeadershipTerm | None:
    found = None
    for term in terms:
        if term.holder == interval.member and term.started <= interval.until:
            found = term
    return found


@frozen
class _Symptom:
    timestamp: Timestamp
    record: int


def _find_first_symptom(evidence: Evidence, interval: WriteInterval) -> _Symptom | None:
    """Return the earliest event that led to the end of this writable interval, or None."""
    found = [
        *_find_request_symptoms(evidence, interval),
        *_find_member_symptoms(evidence, interval),
        *_find_stall_symptoms(evidence, interval),
        *_find_dcs_symptoms(evidence, interval),
    ]
    return min(found, key=lambda symptom: symptom.timestamp, default=None)


def _find_request_symptoms(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[_Symptom]:
    since = max(interval.since, interval.until - CAUSE_WINDOW)
    switchover = evidence.last(
        since,
        interval.until + SWITCHOVER_START_TOLERANCE,
        SwitchoverJudged,
        member=interval.member,
    )
    if switchover is None or switchover.content.refused:
        return
    yield _to_symptom(switchover)
    request = evidence.last(
        max(since, switchover.timestamp - MAX_SWITCHOVER_DELAY),
        switchover.timestamp,
        SwitchoverRequested,
    )
    if request is not None:
        yield _to_symptom(request)


SWITCHOVER_START_TOLERANCE: Seconds = 0.5
MAX_SWITCHOVER_DELAY: Seconds = 10.0
"""Maximum delay between a request for an immediate switchover and its start.

An older request was for a scheduled switchover, so the incident starts at the scheduled
time.
"""


def _find_member_symptoms(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[_Symptom]:
    """Yield the member's shutdown and restart requests, crashes and demotions near the
    outage.
    """
    request = find_shutdown_request(evidence, interval, None)
    if request is not None:
        yield _to_symptom(request)
    for event in evidence.between(
        max(interval.since, interval.until - RELATED_WINDOW),
        interval.until + RELATED_WINDOW,
        PostmasterExited,
        BackendCrashed,
        DemotePostgres,
        RestartRequested,
        member=interval.member,
    ):
        yield _to_symptom(event)


def _find_stall_symptoms(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[_Symptom]:
    """Yield the start of each related stall. The journal records a stall when it ends."""
    for stall in find_related_stalls(evidence, interval):
        yield _Symptom(stall.timestamp - get_stall_duration(stall), stall.record)


def find_related_stalls(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[MemberEvent[StallNoticed]]:
    """Yield the stalls of the member's daemon that overlap the end of its writable
    interval.
    """
    for stall in evidence.between(
        max(interval.since, interval.until - CAUSE_WINDOW),
        evidence.end,
        StallNoticed,
        member=interval.member,
    ):
        started = stall.timestamp - get_stall_duration(stall)
        if (
            started <= interval.until + RELATED_WINDOW
            and stall.timestamp >= interval.until - RELATED_WINDOW
        ):
            yield stall


def _find_dcs_symptoms(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[_Symptom]:
    for span in evidence.overlapping(
        interval.member,
        "store",
        "unreachable",
        interval.until - RELATED_WINDOW,
        interval.until + RELATED_WINDOW,
    ):
        if span.since >= interval.since:
            yield _Symptom(span.since, span.record)
    for event in find_renewal_failures(evidence, interval):
        if event.timestamp <= interval.until:
            yield _to_symptom(event)


def find_renewal_failures(
    evidence: Evidence, interval: WriteInterval
) -> Iterator[MemberEvent[RenewalFailure]]:
    """Yield the unconfirmed, slow or rejected renewals related to the end of this
    interval.

    Failures are unrelated if a prompt renewal or a new acquisition of the lease
    followed them.
    """
    until = interval.until + RELATED_WINDOW
    since = max(interval.since, interval.until - CAUSE_WINDOW)
    member = interval.member
    settled = evidence.last(
        since, interval.until, PromptRenewal, LeaderAcquired, member=member
    )
    return evidence.between(
        since if settled is None else settled.timestamp,
        until,
        LeaseUnconfirmed,
        LeaseRefused,
        SlowRenewal,
        member=member,
    )


def _to_symptom(event: MemberEvent[object]) -> _Symptom:
    return _Symptom(event.timestamp, event.record)


def _find_recovery_time(
    evidence: Evidence, before: WriteInterval, after: WriteInterval | None
) -> Timestamp:
    """Return when the last standby resumed streaming, within `RECOVERY_WINDOW` of the outage's
    end.
    """
    if after is None:
        return evidence.end
    settled = after.since
    for member in evidence.members:
        if member == after.member:
            continue
        for span in evidence.spans_of(member, "replication"):
            if span.state == "ended" and span.since > after.since + MAX_PUBLISH_DELAY:
                break  # No record shows the change of its stream to the new primary.
            if span.state == "streaming" and before.until <= span.since:
                # A stream that starts after the next outage belongs to that one.
                if span.since <= min(after.since + RECOVERY_WINDOW, after.until):
                    settled = max(settled, span.since)
                break
    return settled


def _is_successful_switchover(
    switchover: MemberEvent[SwitchoverJudged],
    before: WriteInterval,
    after: WriteInterval | None,
) -> bool:
    """Return True if another member took over promptly, and was the requested candidate
    if any.
    """
    request = switchover.content.request
    if after is None or after.member == switchover.member:
        return False
    if after.since - before.until > MAX_SWITCHOVER_OUTAGE:
        return False
    return request is None or request.candidate in (None, after.member)


MAX_SWITCHOVER_OUTAGE: Seconds = 10.0
"""Longest outage that still counts as an intended switchover."""


def latest_request_time(
    before: WriteInterval, after: WriteInterval | None
) -> Timestamp:
    """Return the latest time at which a request can have ended the writable interval
    `before`.

    A request that arrived after the same member resumed writes belongs to the next
    outage.
    """
    soon = before.until + RELATED_WINDOW
    if after is not None and after.member == before.member:
        return min(soon, after.since)
    return soon


def find_shutdown_request(
    evidence: Evidence, before: WriteInterval, after: WriteInterval | None
) -> MemberEvent[ShutdownRequested] | None:
    """Return the request to stop the daemon run in which writes ended, or None. It can have
    arrived during the promotion.
    """
    since, run = before.since, evidence.run_at(before.member, before.until)
    if run is not None and run.last >= since:
        since = max(run.started, since - HANDOVER_TIME)
    return evidence.last(
        max(since, before.until - SHUTDOWN_WINDOW),
        latest_request_time(before, after),
        ShutdownRequested,
        member=before.member,
    )


def _is_planned(
    evidence: Evidence, before: WriteInterval, after: WriteInterval | None
) -> bool:
    since, until = before.since, latest_request_time(before, after)
    member = before.member
    if find_shutdown_request(evidence, before, after) is not None:
        return True
    switchover = evidence.last(
        max(since, before.until - CAUSE_WINDOW),
        until,
        SwitchoverJudged,
        member=member,
    )
    if switchover is not None and not switchover.content.refused:
        return _is_successful_switchover(switchover, before, after)
    is_same = after is not None and after.member == member
    restarted = evidence.last(
        max(since, before.until - RELATED_WINDOW),
        until,
        RestartBegun,
        member=member,
    )
    return is_same and restarted is not None
