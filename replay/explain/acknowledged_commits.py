"""Determine whether the transactions that the new leader lacks were acknowledged to
clients.

In synchronous mode, a commit is acknowledged once the required standbys have confirmed
it. If no commit could complete without the new leader, none of the lost transactions
was acknowledged. Otherwise the answer depends on what the other standbys confirmed, if
that is known.
"""

from collections.abc import Iterator
from typing import Literal

from regnal.actors.shared.failover_forecast import UNCONFIRMED_COMMIT_LEVELS
from regnal.messages.application_name import PLACEHOLDER, sender_key
from regnal.messages.base import LSN
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.frozen import frozen, replace
from regnal.messages.postgres import DivergenceChecked, PostgresCloned, PostgresRewound
from regnal.messages.synchronous_standby_names import (
    StandbyNames,
    parse_standby_names,
)
from regnal.messages.takeover import TakeoverDue
from regnal.replay.evidence.coverage import MAX_QUIET_TIME
from regnal.replay.evidence.decoding import is_synchronous
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.evidence.member_history import ObservedStandbyNames
from regnal.replay.explain.outage_context import OutageContext


@frozen
class AcknowledgedCommits:
    """How many of the lost transactions had been acknowledged to clients."""

    count: Literal["none", "some", "all", "unknown"]
    confirmed_by: tuple[str, ...] = ()
    """The standbys whose confirmations allowed the lost commits to be acknowledged."""

    is_unprotected: bool = False
    """True if synchronous mode was on but commits waited for no standby."""

    @property
    def reason(self) -> str:
        """A sentence suffix that explains why the lost commits were acknowledged
        despite synchronous mode; empty if no explanation is needed.
        """
        if self.confirmed_by:
            return f", because {' and '.join(self.confirmed_by)} had confirmed them"
        return ": commits did not wait for any standby" if self.is_unprotected else ""


ASYNCHRONOUS = AcknowledgedCommits("all")
UNPROTECTED = AcknowledgedCommits("all", is_unprotected=True)
NONE = AcknowledgedCommits("none")
UNKNOWN = AcknowledgedCommits("unknown")


def classify_lost_commits(
    context: OutageContext, fork_lsn: LSN | None, end: LSN | None
) -> AcknowledgedCommits:
    """Classify the former leader's commits between the fork point `fork_lsn` and LSN
    `end`.
    """
    if not is_synchronous(context.settings):
        return ASYNCHRONOUS
    if context.settings.get("synchronous_commit") in UNCONFIRMED_COMMIT_LEVELS:
        return UNPROTECTED
    found = _classify_from_own_journal(context, fork_lsn, end)
    return NONE if found is UNKNOWN and _was_successor_entitled(context) else found


def was_successor_asynchronous(context: OutageContext) -> bool:
    """Return True if the `sync` key that the successor replaced did not name it."""
    successor = context.outage.successor
    claim = context.evidence.first(
        context.outage.started, context.end, WriteSync, member=successor
    )
    record = claim.content.term if claim else None
    before = record.before if record else None
    return before is not None and successor not in (before.leader, *before.standbys)


def _was_successor_entitled(context: OutageContext) -> bool:
    """Return True if the successor proved under the former leader's `sync` key that it had every
    replicated commit: by the promises of a takeover, or in an election. A manual failover needs
    no such proof, and a key that was written back may be outdated.
    """
    successor, request = context.outage.successor, context.request_in_key()
    if request is not None and request.leader is None:
        return False
    evidence, since, until = context.evidence, context.outage.started, context.end
    claim = evidence.first(since, until, WriteSync, member=successor)
    due = evidence.last(since, until, TakeoverDue, member=successor)
    has_promises = due is not None and due.content.leader == context.member
    if claim is None:
        return has_promises
    record = claim.content.term
    if record is None or record.before is None or not record.ancestors:
        return False
    before = record.before
    is_last = record.ancestors[-1].holder == before.leader == context.member
    return (
        is_last
        and (has_promises or successor in before.standbys)
        and not before.recovered
    )


def _classify_from_own_journal(
    context: OutageContext, fork_lsn: LSN | None, end: LSN | None
) -> AcknowledgedCommits:
    if fork_lsn is None or end is None or not _is_recorded_to_the_end(context):
        return UNKNOWN
    found = [
        _classify_for_names(context, seen, fork_lsn, end)
        for seen in _find_effective_names(context, fork_lsn, end)
    ]
    if not found:
        return UNKNOWN
    if all(one.count == found[-1].count for one in found):
        return found[-1]
    with_acknowledged = [one for one in found if one.count in ("some", "all")]
    return (
        replace(with_acknowledged[-1], count="some") if with_acknowledged else UNKNOWN
    )


def _is_recorded_to_the_end(context: OutageContext) -> bool:
    """Return True if the former leader's daemon cannot have changed
    `synchronous_standby_names` after its last available record.
    """
    run = context.run
    if run is None or run.run.end == "missing":
        return False
    has_exited = run.run.end != "open" or context.fenced is not None
    return has_exited or context.writes_ended - run.last <= MAX_QUIET_TIME


def _find_effective_names(
    context: OutageContext, fork_lsn: LSN, end: LSN
) -> Iterator[ObservedStandbyNames]:
    """Yield the `synchronous_standby_names` values in effect between `fork_lsn` and
    `end`.
    """
    history = context.evidence.histories.get(context.member)
    seen = [
        one
        for one in (history.standby_names if history is not None else ())
        if context.evidence.clocks.to_timestamp(one.when) <= context.writes_ended
    ]
    before = [one for one in seen if one.lsn <= fork_lsn]
    yield from before[-1:]
    yield from (one for one in seen if fork_lsn < one.lsn < end)


def _classify_for_names(
    context: OutageContext, seen: ObservedStandbyNames, fork_lsn: LSN, end: LSN
) -> AcknowledgedCommits:
    """Classify the lost commits under one value of `synchronous_standby_names`."""
    value = parse_standby_names(seen.value)
    if value is None:
        return UNKNOWN
    if not seen.commits_wait or not value.count:
        return UNPROTECTED
    others = _list_other_standbys(context, value)
    if len(others) < value.count:
        return NONE  # too few standbys without the new leader
    confirmed = {name: get_confirmed_lsn(context, name) for name in others}
    upto = sorted(confirmed.values(), reverse=True)[value.count - 1]
    if upto > fork_lsn:
        had = tuple(name for name in others if confirmed[name] > fork_lsn)
        return AcknowledgedCommits("all" if upto >= end else "some", had)
    uncertain = [name for name in others if not _had_no_wal_past_fork(context, name)]
    return NONE if len(uncertain) < value.count else UNKNOWN


def _list_other_standbys(
    context: OutageContext, value: StandbyNames
) -> tuple[str, ...]:
    """Return the listed synchronous standbys other than the new leader."""
    history = context.evidence.histories.get(context.member)
    names = value.names
    if value.everybody and history is not None:
        names = tuple(sorted({sender_key(name) for name in history.received}))
    successor = sender_key(context.outage.successor or "")
    return tuple(name for name in names if name not in (successor, PLACEHOLDER))


def get_confirmed_lsn(context: OutageContext, name: str) -> LSN:
    """Return the highest LSN that the standby confirmed to the former leader, or 0 if
    unknown.
    """
    history = context.evidence.histories.get(context.member)
    received = history.received.items() if history is not None else ()
    return max(
        (
            position.lsn
            for sender, positions in received
            for position in positions
            if sender_key(sender) == name
            and context.evidence.clocks.to_timestamp(position.when)
            <= context.writes_ended
        ),
        default=0,
    )


def _had_no_wal_past_fork(context: OutageContext, name: str) -> bool:
    """Return True if the standby provably had no WAL beyond the fork point.

    That is the case if it followed the new leader without a rewind, a clone or a
    divergence.
    """
    evidence = context.evidence
    member = next((m for m in evidence.members if sender_key(m) == name), None)
    if member is None:
        return False
    streaming = [
        span.since
        for span in evidence.spans_of(member, "replication")
        if span.state == "streaming" and span.since >= context.end
    ]
    streaming += _find_confirmation_times(context, name)
    if not streaming:
        return False
    repairs = evidence.between(
        context.writes_ended,
        min(streaming),
        PostgresRewound,
        PostgresCloned,
        DivergenceChecked,
        member=member,
    )
    return all(
        isinstance(one.content, DivergenceChecked)
        and one.content.verdict == "can_follow"
        for one in repairs
    )


def _find_confirmation_times(context: OutageContext, name: str) -> list[Timestamp]:
    """Return the times at which the standby confirmed WAL to the new leader.

    The standby may have switched too quickly for the end of its old stream to be
    observed.
    """
    history = context.evidence.histories.get(context.outage.successor or "")
    received = history.received.items() if history is not None else ()
    timestamps = [
        context.evidence.clocks.to_timestamp(position.when)
        for sender, positions in received
        if sender_key(sender) == name
        for position in positions
    ]
    return [timestamp for timestamp in timestamps if timestamp >= context.end]
