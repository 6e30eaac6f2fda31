"""Find minor incidents in which a primary was running but commits waited for
synchronous standbys.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import groupby, pairwise, takewhile
from math import inf
from typing import NamedTuple

from regnal.actors.shared.synchronous_standby_names import parse_standby_names
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.base import LSN, MemberName, Seconds
from regnal.messages.host import StallNoticed
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.evidence.member_history import MemberHistory, ObservedStandbyNames
from regnal.replay.evidence.minor_incident import MinorIncident, format_names
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.evidence.write_interval import WriteInterval
from regnal.replay.evidence.write_intervals import find_write_intervals

OBSERVATION_DELAY: Seconds = 1.5
"""Time after a promotion within which the daemon first reads `synchronous_standby_names`."""

CONFIRMATION_DELAY: Seconds = 2.0
"""Time within which the daemon confirms a `synchronous_standby_names` that it has set."""

MIN_REPORTED_WAIT: Seconds = 3.0
"""Minimum commit wait that is reported. A promotion or a standby change causes shorter
ones.
"""


class _Wait(NamedTuple):
    """An interval during which commits on a leader waited for synchronous replication."""

    leader: MemberName
    since: Timestamp
    until: Timestamp
    standbys: tuple[str, ...]
    """Lowercase names of the standbys that were waited for, or whose loss caused the
    wait.
    """

    is_for_named_standbys: bool


def find_commit_waits(
    evidence: Evidence, terms: Sequence[LeadershipTerm]
) -> Iterator[MinorIncident]:
    """Yield the long commit waits that occurred while the leader was a writable
    primary.
    """
    intervals = find_write_intervals(evidence, terms)
    for wait in (
        *_find_waits_without_standby(evidence),
        *_find_waits_for_unresponsive(evidence),
    ):
        for interval in intervals:
            started, ended = (
                max(wait.since, interval.since),
                min(wait.until, interval.until),
            )
            if interval.member == wait.leader and ended - started >= MIN_REPORTED_WAIT:
                last = max(run.last for run in evidence.runs[wait.leader])
                is_ongoing = not wait.is_for_named_standbys and ended >= last
                yield _build_minor_incident(wait, started, ended, is_ongoing=is_ongoing)


def measure_wait_after_promotion(
    evidence: Evidence, leader: MemberName, promoted_at: Timestamp
) -> Seconds | None:
    """Return for how long a new primary held commits until it had a synchronous standby
    or stopped waiting for one. Return None if it held none. If the journals end first, the
    wait lasts until their end.
    """
    until = promoted_at
    for wait in _find_waits_without_standby(evidence):
        if (
            wait.leader == leader
            and wait.since - OBSERVATION_DELAY <= until < wait.until
        ):
            until = wait.until
    return until - promoted_at if promoted_at < until else None


def measure_wait_after_restart(evidence: Evidence, interval: WriteInterval) -> Seconds:
    """Return for how long a restarted primary held commits, until enough of the named standbys
    streamed or were removed, or it stopped again.

    Return infinity if its daemon did not see the end of the wait, and 0 if it saw no wait. An
    observer does not record every reconnection, so its journal shows no wait.
    """
    leader, since = interval.member, interval.since
    run = evidence.run_at(leader, since)
    if run is None or evidence.histories[leader].is_observed:
        return 0.0
    stall = evidence.first(since, run.last, StallNoticed, member=leader)
    seen_until = stall.timestamp - stall.content.missing if stall else run.last
    changes = _list_blocking(evidence, leader, since)
    until = next((at for at, is_blocked in changes if not is_blocked), inf)
    if interval.end_evidence in ("observed", "silent"):
        until = min(until, interval.until)
    if until <= seen_until:
        return until - since
    return inf if seen_until > since + OBSERVATION_DELAY else 0.0


def find_start_of_final_wait(
    evidence: Evidence, interval: WriteInterval
) -> Timestamp | None:
    """Return since when commits had waited for a standby at the interval's end, or None.

    Only a leader without the DCS is considered. Any other soon removes such a standby.
    """
    leader, end = interval.member, interval.until
    if (
        evidence.state(leader, "store", end) != "unreachable"
        or evidence.histories[leader].is_observed
    ):
        return None
    starts = [
        one.since
        for one in _find_waits_for_unresponsive(evidence)
        if one.leader == leader and one.since < end <= one.until + CONFIRMATION_DELAY
    ]
    changes = takewhile(
        lambda one: one[0] < end, _list_blocking(evidence, leader, interval.since)
    )
    runs = [next(run) for _, run in groupby(changes, lambda one: one[1])]
    starts += [at for at, is_blocked in runs[1:][-1:] if is_blocked]
    return max(min(starts), interval.since) if starts else None


def _list_blocking(
    evidence: Evidence, leader: MemberName, since: Timestamp
) -> Iterator[tuple[Timestamp, bool]]:
    """Yield, for `since` and each later change, whether a disconnected standby blocked commits."""
    history, timestamp = evidence.histories[leader], evidence.clocks.to_timestamp
    values = {timestamp(one.when): one.value for one in history.standby_names}
    streams = {timestamp(when): names for when, names in history.streaming}
    value, streaming = "", frozenset[str]()
    for at in sorted({since, *values, *streams}):
        value, streaming = values.get(at, value), streams.get(at, streaming)
        if at < since:
            continue
        missing = set(_names_in(value)) - streaming - {PLACEHOLDER, "*"}
        yield at, bool(_find_blocking_standbys(value, missing))


def _names_in(value: str) -> tuple[str, ...]:
    names = parse_standby_names(value)
    return names.names if names is not None else ()


def _build_minor_incident(
    wait: _Wait, started: Timestamp, ended: Timestamp, *, is_ongoing: bool
) -> MinorIncident:
    leader, names, duration = wait.leader, format_names(wait.standbys), ended - started
    if wait.is_for_named_standbys:
        text = (
            f"commits on {leader} waited about {duration:.1f} s for {names}, which did "
            "not confirm WAL"
        )
    else:
        lost = f"had lost {names}" if names else "had no standby"
        text = f"{leader} {lost}, and its commits waited {duration:.1f} s for a synchronous standby"
        if is_ongoing:
            text = (
                f"{leader} {lost}; its commits have waited at least {duration:.1f} s for a "
                "synchronous standby, and are still waiting at the end of its journal"
            )
    return MinorIncident(
        kind="commits_waited",
        severity="degraded" if wait.is_for_named_standbys else "outage",
        started=started,
        ended=ended,
        member=leader,
        members=(leader, *wait.standbys) if wait.is_for_named_standbys else (leader,),
        name=f"commits-{leader}-{round(started)}",
        text=text,
    )


def _find_waits_without_standby(evidence: Evidence) -> Iterator[_Wait]:
    """Yield the waits in strict synchronous mode during which no standby was available.

    A leader that never had a standby and never was one is skipped, because the cluster
    is still being set up.
    """
    for leader, history in evidence.histories.items():
        values = _drop_early_observations(history.standby_names)
        timestamps = [evidence.clocks.to_timestamp(one.when) for one in values]
        former: tuple[str, ...] = ()
        for seen, (since, until) in zip(
            values, pairwise([*timestamps, evidence.end]), strict=True
        ):
            if seen.value != PLACEHOLDER:
                former = _names_in(seen.value)
            elif _had_replication(evidence, leader, since):
                yield _Wait(leader, since, until, former, is_for_named_standbys=False)


def _drop_early_observations(
    values: Sequence[ObservedStandbyNames],
) -> list[ObservedStandbyNames]:
    """Drop each standby list that a poll showed before the daemon had confirmed it. Commits
    may wait until the confirmation.
    """
    kept: list[ObservedStandbyNames] = []
    for value, run in groupby(values, lambda one: one.value):
        first, *later = run
        is_early = (
            value != PLACEHOLDER
            and bool(later)
            and 0 <= later[0].when.at - first.when.at <= CONFIRMATION_DELAY
        )
        kept += later if is_early else (first, *later)
    return kept


def _find_blocking_standbys(
    value: str, unresponsive: Collection[str]
) -> tuple[str, ...]:
    """Return the unresponsive standbys that block commits under
    `synchronous_standby_names`.

    The result is empty if enough other standbys can confirm a commit.
    """
    names = parse_standby_names(value)
    if names is None:
        return ()
    missed = tuple(name for name in names.names if name in unresponsive)
    return missed if len(names.names) - len(missed) < names.count else ()


def _had_replication(
    evidence: Evidence, member: MemberName, timestamp: Timestamp
) -> bool:
    """Return True if the member had a standby, or was a streaming standby, before
    `timestamp`.
    """
    streamed = [
        span.since
        for span in evidence.spans_of(member, "replication")
        if span.state == "streaming"
    ]
    received = evidence.histories[member].received.values()
    streamed += [evidence.clocks.to_timestamp(one[0].when) for one in received if one]
    return any(since < timestamp for since in streamed)


def _find_waits_for_unresponsive(evidence: Evidence) -> Iterator[_Wait]:
    """Yield the waits for standbys that were connected but did not confirm WAL.

    A wait ends when the standbys confirm again or are removed from
    `synchronous_standby_names`.
    """
    for leader, history in evidence.histories.items():
        last: _Wait | None = None
        for when, same_poll in groupby(
            history.unconfirmed, key=lambda unconfirmed: unconfirmed.when
        ):
            unresponsive = {
                unconfirmed.standby: unconfirmed for unconfirmed in same_poll
            }
            seen_at = evidence.clocks.to_timestamp(when)
            needed, until = _find_wait_end(evidence, history, unresponsive, seen_at)
            if not needed:
                continue
            # Commits have waited at least since the last of these standbys stopped
            # confirming.
            since = max(
                min(
                    seen_at - unconfirmed.duration,
                    _estimate_write_time(evidence, history, unconfirmed.flushed),
                )
                for name, unconfirmed in unresponsive.items()
                if name in needed
            )
            needed = tuple(
                dict.fromkeys(
                    (*_find_replaced(evidence, history, since, seen_at), *needed)
                )
            )
            wait = _Wait(leader, since, until, needed, is_for_named_standbys=True)
            if last is not None and since > last.until:
                yield last
            elif last is not None:
                wait = wait._replace(since=last.since)
            last = wait
        if last is not None:
            yield last


def _find_replaced(
    evidence: Evidence, history: MemberHistory, since: Timestamp, until: Timestamp
) -> Iterator[str]:
    """Yield the standbys that were removed from `synchronous_standby_names` in that period."""
    for before, after in pairwise(history.standby_names):
        if since < evidence.clocks.to_timestamp(after.when) <= until:
            kept = (*_names_in(after.value), PLACEHOLDER)
            yield from (name for name in _names_in(before.value) if name not in kept)


def _estimate_write_time(
    evidence: Evidence, history: MemberHistory, lsn: LSN
) -> Timestamp:
    """Estimate when the primary's WAL reached `lsn`, by interpolating between samples.

    The first blocked commit may have come later. Return the end of the evidence if no
    two samples enclose `lsn`.
    """
    for before, after in pairwise(history.positions):
        if before.lsn < lsn < after.lsn:
            share = (lsn - before.lsn) / (after.lsn - before.lsn)
            since, until = (
                evidence.clocks.to_timestamp(p.when) for p in (before, after)
            )
            return since + share * (until - since)
    return evidence.end


def _find_wait_end(
    evidence: Evidence,
    history: MemberHistory,
    unresponsive: Collection[str],
    seen_at: Timestamp,
) -> tuple[tuple[str, ...], Timestamp]:
    """Return the unresponsive standbys that blocked commits, and the known end of that
    wait.
    """
    needed: tuple[str, ...] = ()
    for names in history.standby_names:
        timestamp = evidence.clocks.to_timestamp(names.when)
        if timestamp > seen_at + STANDBY_REMOVAL_TIME:
            break
        before, needed = needed, _find_blocking_standbys(names.value, unresponsive)
        # A standby that is added later blocked nothing at `seen_at`.
        if timestamp > seen_at and not (before and needed):
            return before, timestamp
    return needed, seen_at


STANDBY_REMOVAL_TIME: Seconds = 2.0
"""Time within which the leader removes an unresponsive synchronous standby, if it may."""
