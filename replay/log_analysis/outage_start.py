"""Determine from logs the last time at which clients could write to a former primary.

The rules in `RULES` are tried in order, and the first that applies gives the result.
The primary's own log shows when it was stopped. Its successor's log shows the last
commit that was replicated. Every result is a time that a log contains.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from math import inf
from typing import Literal, NamedTuple

from regnal.messages.base import Seconds
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.log_analysis.gaps import LONG_SILENCE, find_log_gap
from regnal.replay.log_analysis.write_intervals import LogWriteInterval
from regnal.replay.logs.kinds import DCS_ERROR_KINDS, UNCLEAN_KINDS
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent
from regnal.replay.logs.timestamps import parse_timestamp

Accuracy = Literal["measured", "at_most", "at_least"]

TOLERANCE: Seconds = 1.0
LONGEST_PROMOTION: Seconds = 60.0
LONGEST_TTL: Seconds = 60.0
"""Maximum time for which other members may still name a failed leader."""

UNREACHABLE_ERRORS = ("ConnectTimeout", "No route", "unreachable")
"""Error texts which indicate that a host is down or unreachable."""

END_DESCRIPTIONS = {
    "stopped": "the shutdown request",
    "crashed": "PostgreSQL's own log shows its crash",
    "demoted": "the daemon demoted it",
    "silent": "its last sign of life (writes may have continued for a while)",
    "open": "its last sign of life (writes may have continued for a while)",
}
GRACEFUL_TEXT = (
    "the start of a demotion or a smart shutdown, during which writes can continue"
)
LAST_COMMIT_TEXT = "the last commit that its successor has"
UNKNOWN_TEXT = "no log shows when writes stopped"
STREAM_LOSS_TEXT = "its standbys lost their streams"


class WritesEnd(NamedTuple):
    """The time at which writes ended, a description of the evidence, and its accuracy."""

    at: Timestamp
    description: str
    accuracy: Accuracy | None
    """What `at` implies for the duration of the outage. None means that it is only the
    nearest line, and that writes may have ended earlier or later.
    """


@dataclass(frozen=True)
class IntervalPair:
    """Two consecutive writable intervals, with queries about the transition between
    them.
    """

    log_timeline: LogTimeline
    before: LogWriteInterval
    after: LogWriteInterval | None
    until: Timestamp
    """The start of `after`, or else the last line that belongs to the outage."""

    @property
    def overlaps(self) -> bool:
        """True if the successor's log shows a promotion before `before` ended."""
        after = self.after
        return (
            after is not None and after.has_own_log and after.since < self.before.until
        )

    @property
    def has_server_log(self) -> bool:
        return self.before.member in self.log_timeline.with_server_log

    @cached_property
    def last_commit(self) -> Timestamp | None:
        """Time of the former primary's last commit that the successor replayed, or
        None.
        """
        if self.after is None:
            return None
        event = self.log_timeline.last(
            self.until - LONGEST_PROMOTION,
            self.until,
            "last_commit",
            member=self.after.member,
        )
        parsed = None if event is None else parse_timestamp(event.facts["then"], 1970)
        if parsed is None or not parsed.has_zone or parsed.at > self.until:
            return None
        is_earlier_term = self.before.is_start_logged and parsed.at < self.before.since
        return None if is_earlier_term else parsed.at

    @cached_property
    def disconnected_at(self) -> Timestamp:
        """Time at which the successor stopped receiving WAL or received a promote request."""
        if self.after is None:
            return self.until
        event = self.log_timeline.first(
            self.until - MAX_DISCONNECT_LEAD,
            self.until,
            *("receives_no_more", "promoted_by", "promotes"),
            member=self.after.member,
        )
        return self.until if event is None else event.timestamp

    def find_stream_loss(self, since: Timestamp) -> WritesEnd | None:
        """Return the time after `since` at which a standby lost its stream for good."""
        until = min(self.disconnected_at, self.before.until + LONGEST_TTL)
        if self.after is not None and self.disconnected_at == self.until:
            # The excerpt lacks the start of the promotion, which ends streams too.
            until = min(until, self.until - TOLERANCE)
        if self.after is not None and not self.after.is_start_exact:
            # The promotion, whose time is unknown, ends streams too.
            slack = MAX_DISCONNECT_LEAD if self.before.has_own_log else 0.0
            until = min(
                until, self.until - MAX_DISCONNECT_LEAD, self.before.until + slack
            )
        for event in self.log_timeline.between(
            since, until, "stream_broke", "stream_ended"
        ):
            # After a lost leader race, a new stream comes from the winner.
            following = self.log_timeline.first(
                event.timestamp,
                self.disconnected_at,
                "streams",
                "raced_in_vain",
                member=event.member,
            )
            has_resumed = following is not None and following.kind == "streams"
            if event.member != self.before.member and not has_resumed:
                return WritesEnd(
                    event.timestamp, STREAM_LOSS_TEXT, self._judge_stream_loss(event)
                )
        return None

    def _judge_stream_loss(self, loss: TimedLogEvent) -> Accuracy | None:
        is_late = "timeout" in loss.text or "timed out" in loss.text
        is_log_continued = self.after is None or any(
            event.program == "postgres"
            for event in self.log_timeline.between(
                self.until - MAX_DISCONNECT_LEAD, inf, member=loss.member
            )
        )
        if is_log_continued:
            return "at_least" if is_late else "measured"
        return None if is_late else "at_most"  # The stream may have been restored.

    @cached_property
    def last_leader_cycle(self) -> Timestamp:
        """The last time at which the former leader's daemon logged that it was the
        leader, or else the start of its term.
        """
        if self.before.is_implied:
            return -inf
        until = min(self.before.until, self.until)
        cycle = self.log_timeline.last(
            self.before.since, until, "leads", member=self.before.member
        )
        return (
            self.before.since if cycle is None or cycle.until > until else cycle.until
        )

    def was_running_after(self, at: Timestamp) -> bool:
        """Return True if the former leader was running but cut off after `at`, so that
        it may have accepted commits that were not replicated.
        """
        error = self.log_timeline.first(
            at, self.until, *DCS_ERROR_KINDS, member=self.before.member
        )
        return error is not None

    @property
    def was_isolated(self) -> bool:
        """True if other members could not reach the former leader, so remote clients
        could not either.
        """
        return any(
            event.facts["member"] == self.before.member
            and event.facts.get("how") in UNREACHABLE_ERRORS
            for event in self.log_timeline.between(
                self.before.until - LONGEST_TTL, self.until, "unreached"
            )
        )


MAX_DISCONNECT_LEAD: Seconds = 10.0
"""Maximum time between a standby's disconnection from the old leader and its first
writes.
"""

EndRule = Callable[[IntervalPair], WritesEnd | None]


def estimate_from_other_logs(pair: IntervalPair) -> WritesEnd | None:
    """Estimate the end of writes for a former leader without a log.

    Other members keep naming it as leader until its key expires, so earlier evidence is
    preferred.
    """
    if pair.before.has_own_log:
        return None
    earliest = max(pair.before.until - LONGEST_TTL, pair.before.not_before)
    commit = pair.last_commit
    if commit is not None and commit > earliest:
        return WritesEnd(commit, LAST_COMMIT_TEXT, "at_most")
    if pair.before.not_before > -inf:
        # The change to this leader has ended streams too.
        earliest = max(earliest, pair.before.since + TOLERANCE)
    lost = pair.find_stream_loss(earliest)
    if lost is not None and pair.before.is_implied:
        return lost._replace(accuracy="at_least")  # The excerpt may begin too late.
    return lost or WritesEnd(pair.before.until, UNKNOWN_TEXT, None)


def estimate_from_first_line(pair: IntervalPair) -> WritesEnd | None:
    """Handle an excerpt that begins when the former primary had already stopped."""
    if not pair.before.is_implied or pair.before.end in LOGGED_ENDS:
        return None
    after = pair.after
    if after is None or after.member != pair.before.member or not after.has_own_log:
        return WritesEnd(pair.before.until, UNKNOWN_TEXT, None)  # It may have resumed.
    return WritesEnd(pair.before.until, "the first line after it stopped", "at_least")


def estimate_for_stalled_daemon(pair: IntervalPair) -> WritesEnd | None:
    """Estimate the end of writes for a leader whose daemon logged nothing before it
    demoted PostgreSQL. What stalled the daemon may have stalled PostgreSQL too.
    """
    before = pair.before
    if before.end not in ("stopped", "demoted") or (
        pair.overlaps and pair.has_server_log
    ):
        return None
    earlier = pair.log_timeline.within(pair.log_timeline.start, before.until)
    gap = find_log_gap(
        earlier,
        before.member,
        before.until - MAX_DISCONNECT_LEAD,
        before.until,
    )
    if gap is None or gap.seconds < LONG_SILENCE:
        return None
    if gap.next.kind in DCS_ERROR_KINDS or gap.next.kind in ("asked", "hands_over"):
        return None
    return WritesEnd(gap.last.until, END_DESCRIPTIONS["silent"], "at_most")


def estimate_from_daemon_log(pair: IntervalPair) -> WritesEnd | None:
    """Estimate the end of writes as the last time that the daemon logged being the
    leader.

    This applies if the former primary's server log is missing and its writable interval
    seems to overlap its successor's.
    """
    if pair.has_server_log or not pair.overlaps:
        return None
    cycle = pair.last_leader_cycle
    if cycle <= pair.before.since and not pair.before.is_start_logged:
        return WritesEnd(pair.until, UNKNOWN_TEXT, None)
    return WritesEnd(cycle, END_DESCRIPTIONS["silent"], "at_most")


def estimate_for_frozen_primary(pair: IntervalPair) -> WritesEnd | None:
    """Estimate the end of writes for a primary that was frozen, and was stopped only
    when it resumed, long after its last commit.
    """
    commit, before = pair.last_commit, pair.before
    if commit is None or before.end not in LOGGED_ENDS or not pair.overlaps:
        return None
    if commit + TOLERANCE >= pair.disconnected_at:
        return None
    last = max(commit, pair.last_leader_cycle)
    is_exact = last == commit and not pair.was_running_after(commit)
    return WritesEnd(last, LAST_COMMIT_TEXT, "measured" if is_exact else "at_most")


def estimate_for_isolated_primary(pair: IntervalPair) -> WritesEnd | None:
    """Estimate the end of writes for a partitioned primary as its last replicated
    commit, although it kept running for local clients.
    """
    commit, before = pair.last_commit, pair.before
    if commit is None or before.end not in LOGGED_ENDS or not pair.was_isolated:
        return None
    if not pair.last_leader_cycle <= commit < before.until:
        return None
    return WritesEnd(commit, LAST_COMMIT_TEXT, "at_most")


def estimate_from_own_log(pair: IntervalPair) -> WritesEnd | None:
    if pair.before.end not in LOGGED_ENDS:
        return None
    if pair.before.is_end_early:
        return WritesEnd(pair.before.until, GRACEFUL_TEXT, "at_most")
    accuracy: Accuracy = "measured" if pair.before.is_end_exact else "at_least"
    return WritesEnd(pair.before.until, END_DESCRIPTIONS[pair.before.end], accuracy)


LOGGED_ENDS = ("stopped", "crashed", "demoted")


def estimate_from_last_commit(pair: IntervalPair) -> WritesEnd | None:
    commit = pair.last_commit
    if commit is None or commit < pair.before.until - TOLERANCE:
        return None
    # Without a trace of its death, the leader may have kept accepting writes.
    died = pair.log_timeline.first(
        commit, pair.log_timeline.end, *UNCLEAN_KINDS, member=pair.before.member
    )
    is_bound = died is None or pair.was_running_after(commit)
    return WritesEnd(commit, LAST_COMMIT_TEXT, "at_most" if is_bound else "measured")


def estimate_from_streams(pair: IntervalPair) -> WritesEnd | None:
    lost = pair.find_stream_loss(pair.before.until)
    if lost is None or pair.before.end != "silent":
        return lost
    # A restored stream shows that a later loss belongs to another outage.
    restored = pair.log_timeline.first(pair.before.until, lost.at, "streams")
    return None if restored else lost


def estimate_from_last_activity(pair: IntervalPair) -> WritesEnd | None:
    return WritesEnd(pair.before.until, END_DESCRIPTIONS[pair.before.end], "at_most")


RULES: tuple[EndRule, ...] = (
    estimate_from_other_logs,
    estimate_from_first_line,
    estimate_for_stalled_daemon,
    estimate_from_daemon_log,
    estimate_for_frozen_primary,
    estimate_for_isolated_primary,
    estimate_from_own_log,
    estimate_from_last_commit,
    estimate_from_streams,
    estimate_from_last_activity,
)


def find_writes_end(pair: IntervalPair) -> WritesEnd:
    found = next(filter(None, (rule(pair) for rule in RULES)), None)
    assert found is not None, "the last rule always applies"
    return found
