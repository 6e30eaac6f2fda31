"""Calculate data loss: the WAL that the former leader had and the new leader lacks.

When the former leader returns, it compares timeline histories and records both its own
end of WAL and the fork point. Until then, only its last journaled or published position
is known. After a restore, the standbys make the same comparison, whichever member leads.
"""

from collections.abc import Iterator

from regnal.messages.base import LSN, Bytes, format_lsn
from regnal.messages.dcs_changes import LeaderElected
from regnal.messages.diverged_wal import DivergedWalKept
from regnal.messages.lease import LeaderHandedOver, ReleaseLeader
from regnal.messages.operations import IntentFailed
from regnal.messages.postgres import (
    DataDirectoryRemoved,
    DivergenceChecked,
    PostgresCloned,
    PostgresPromoted,
    PostgresRewound,
    ReplicationEnded,
)
from regnal.messages.restore import RestoreRecord
from regnal.replay.evidence.evidence import MemberEvent, is_observed
from regnal.replay.evidence.inferred_terms import MAX_PUBLISH_DELAY, find_stopping_time
from regnal.replay.evidence.outages import RELATED_WINDOW
from regnal.replay.evidence.restores import find_accepted_restore
from regnal.replay.evidence.terms import find_terms
from regnal.replay.explain.acknowledged_commits import (
    AcknowledgedCommits,
    classify_lost_commits,
    was_successor_asynchronous,
)
from regnal.replay.explain.causes import sentence
from regnal.replay.explain.outage_bounds import was_resumed_manually
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Loss
from regnal.replay.explain.skipped_candidates import find_skipped_with_more_wal
from regnal.replay.explain.upgrades import describe_undo_loss

PLANNED_CAUSES = (
    "switchover",
    "manual_failover",
    "scheduled_switchover",
    "leader_shut_down",
    "cluster_restored",
    "restore_canceled",
    "restart_requested",
)

CONCLUSIVE = ("can_follow", "diverged")
"""The verdicts of a divergence check that compared the two histories."""


def calculate_loss(context: OutageContext, cause: str) -> Loss | None:
    """Return the data loss of the outage, or None if the leader resumed with its data."""
    if (undo := context.outage.undo) is not None:
        return describe_undo_loss(undo.content, _get_fork_lsn(context.promotion))
    if context.outage.successor is None:
        return None
    restore = find_accepted_restore(context.evidence, context.outage)
    if restore is not None or context.outage.successor == context.member:
        return _measure_rollback(context, restore)
    loss = _measure_loss(context, cause)
    if 0 in (loss.wal_bytes, loss.transactions, loss.acknowledged):
        return loss
    found = find_skipped_with_more_wal(context, loss.switch)
    explanations = [sentence(one.code, str(one.facts["member"])) for one in found]
    return loss.model_copy(
        update={
            "because": tuple(dict.fromkeys(one.code for one in found)),
            "sentence": "; ".join((loss.sentence, *explanations)),
        }
    )


def _measure_rollback(
    context: OutageContext, restore: RestoreRecord | None
) -> Loss | None:
    """Return what a leader with older data lacks, or None if nothing shows that they are older.

    A standby may have lagged, so what it discards is a lower bound.
    """
    found = [
        (
            _measure_lost_wal(one, one.switch_lsn),
            one.lost_commits,
            one.local_lsn,
            one.switch_lsn,
        )
        for one in _find_diverged_members(context)
    ]
    confirmed, resumed = _find_confirmed_lsn(context), _find_resumed_lsn(context)
    # A promotion omits an incomplete last record, of which a standby may have a part.
    is_continued = context.outage.upgrade is None and context.promotion is None
    if is_continued and resumed is not None and resumed < confirmed:
        found.append((confirmed - resumed, None, confirmed, None))
    if not found and restore is None:
        return None
    wal_bytes, commits, end, fork_lsn = max(
        found,
        key=lambda one: (one[1] is not None, one[1] or 0, one[0] or 0),
        default=(None, None, None, None),
    )
    if restore is None:
        text = f"{context.member} came back with older data"
    else:
        text = "the restore discarded any commit after its target"
    if commits:
        text += f": at least {commits} committed transaction{'s' * (commits > 1)} lost"
    elif wal_bytes and commits is None:
        text += f": at least {format_size(wal_bytes)} of WAL lost"
    else:
        text += ", and these journals do not show how much was lost"
    return Loss(
        wal_bytes=wal_bytes or None,
        certainty="at_least" if wal_bytes else "unknown",
        transactions=commits or None,
        acknowledged=commits or None,
        former_end=end,
        switch=fork_lsn,
        sentence=text,
    )


def _find_diverged_members(context: OutageContext) -> Iterator[DivergenceChecked]:
    """Yield a check of each member that had only the former leader's WAL, and cannot follow."""
    evidence, before, after = (
        context.evidence,
        context.outage.before,
        context.outage.after,
    )
    assert after is not None
    promotion = evidence.last(
        before.since - RELATED_WINDOW,
        before.until,
        PostgresPromoted,
        member=context.member,
    )
    for member in evidence.members:
        checks = evidence.between(
            before.until, after.until, DivergenceChecked, member=member
        )
        check = next((one for one in checks if one.content.verdict in CONCLUSIVE), None)
        if check is None or check.content.verdict != "diverged":
            continue
        if evidence.first(after.since + RELATED_WINDOW, check.timestamp, LeaderElected):
            continue  # It was compared with a later leader.
        if promotion and check.content.local_timeline < promotion.content.timeline:
            continue  # Its WAL is that of an earlier leader.
        # Between two runs of its daemon, a member can have been anywhere, as in a drill.
        run = evidence.run_at(member, check.timestamp)
        since = max(before.since, run.started if run else check.timestamp)
        spans = evidence.overlapping(
            member, "replication", "streaming", since, before.until
        )
        streamed = (one for one in spans if run and one.since >= run.started)
        led = evidence.overlapping(
            member, "postgres", "primary", before.since, check.timestamp
        )
        if member == context.member or (any(streamed) and not any(led)):
            yield check.content


def _find_confirmed_lsn(context: OutageContext) -> LSN:
    """Return the highest LSN that a standby confirmed to the former leader since that began to
    accept writes, or 0. No crash takes the leader back behind it.
    """
    before, history = (
        context.outage.before,
        context.evidence.histories.get(context.member),
    )
    return max(
        (
            one.lsn
            for positions in (history.received.values() if history else ())
            for one in positions
            if before.since
            <= context.evidence.clocks.to_timestamp(one.when)
            <= before.until
        ),
        default=0,
    )


def _find_resumed_lsn(context: OutageContext) -> LSN | None:
    """Return the first position that the new leader recorded after the outage, or None."""
    evidence = context.evidence
    history = evidence.histories.get(context.outage.successor or "")
    later = (
        one.lsn
        for one in (history.positions if history else ())
        if evidence.clocks.to_timestamp(one.when) >= context.end > context.writes_ended
    )
    return next(later, None)


def _measure_loss(context: OutageContext, cause: str) -> Loss:
    fork_lsn = _get_fork_lsn(context.promotion)
    check = _find_divergence_check(context)
    # A member that returns from a snapshot no longer has the end of its WAL.
    if check is not None and not 0 < check.content.local_lsn < _find_confirmed_lsn(
        context
    ):
        return _loss_from_divergence_check(context, check, fork_lsn)
    if cause in PLANNED_CAUSES and (
        _was_handed_over(context) or _successor_has_all_wal(context, fork_lsn)
    ):
        return Loss(
            wal_bytes=0,
            certainty="measured",
            transactions=0,
            acknowledged=0,
            former_end=fork_lsn,
            switch=fork_lsn,
            sentence="nothing was lost: the new leader had the former leader's last WAL record",
        )
    return _loss_from_last_position(context, fork_lsn)


def _find_divergence_check(
    context: OutageContext,
) -> MemberEvent[DivergenceChecked] | None:
    """Return the former leader's conclusive divergence check after it returned, or
    None.
    """
    # A check during a later term may be about another fork.
    later = [
        term.started
        for term in find_terms(context.evidence)
        if term.started > context.end
    ]
    if was_resumed_manually(context) and context.find_election() is None:
        del later[:1]  # The successor's own term began after its promotion.
    for found in context.evidence.between(
        context.writes_ended,
        min(later, default=context.evidence.end),
        DivergenceChecked,
        member=context.member,
    ):
        if found.content.verdict in CONCLUSIVE:
            return found
    return None


def _loss_from_divergence_check(
    context: OutageContext, check: MemberEvent[DivergenceChecked], fork_lsn: LSN | None
) -> Loss:
    end, divergence_lsn = check.content.local_lsn, check.content.switch_lsn
    divergence_lsn = fork_lsn if divergence_lsn is None else divergence_lsn
    if check.content.verdict == "can_follow":
        return Loss(
            wal_bytes=0,
            certainty="measured",
            transactions=0,
            acknowledged=0,
            former_end=end,
            switch=divergence_lsn,
            sentence="nothing was lost: the former leader had no WAL that the new one lacked",
        )
    wal_bytes = _measure_lost_wal(check.content, divergence_lsn)
    commits = 0 if wal_bytes == 0 else check.content.lost_commits
    lost_up_to = (
        divergence_lsn + wal_bytes if divergence_lsn and wal_bytes is not None else None
    )
    commits_acknowledged = classify_lost_commits(context, divergence_lsn, lost_up_to)
    text = _describe_loss(wal_bytes, commits, commits_acknowledged)
    if commits != 0 and _is_kept(context, check):
        text += (
            f"; {context.member} still has it on its disk: save it before you "
            "reinitialize that member"
        )
    elif commits != 0:
        text += _describe_copy(context, check)
    return Loss(
        wal_bytes=wal_bytes,
        certainty="unknown" if wal_bytes is None else "measured",
        transactions=commits,
        acknowledged=0
        if commits == 0
        else {"none": 0, "all": commits}.get(commits_acknowledged.count),
        is_unprotected=commits_acknowledged.is_unprotected,
        former_end=end,
        switch=divergence_lsn,
        sentence=text,
    )


def _describe_copy(
    context: OutageContext, check: MemberEvent[DivergenceChecked]
) -> str:
    """Return a sentence suffix that names the copy of the diverged WAL; empty if there is none."""
    evidence = context.evidence
    for kept in evidence.between(
        check.timestamp, evidence.end, DivergedWalKept, member=check.member
    ):
        if kept.content.directory == check.content.kept_wal_directory:
            what = "that WAL" if kept.content.is_complete else "the end of that WAL"
            return f"; {kept.member} kept {what} in {kept.content.directory}"
    return ""


def _is_kept(context: OutageContext, check: MemberEvent[DivergenceChecked]) -> bool:
    """Return True if the diverged data directory was kept for the administrator to
    inspect.
    """
    evidence, member = context.evidence, context.member
    since, until = check.timestamp, evidence.end
    failed = evidence.first(since, until, IntentFailed, member=member)
    replaced = evidence.first(
        since,
        until,
        PostgresRewound,
        PostgresCloned,
        DataDirectoryRemoved,
        member=member,
    )
    return failed is not None and replaced is None


def _measure_lost_wal(check: DivergenceChecked, fork_lsn: LSN | None) -> Bytes | None:
    """Return the amount of lost WAL in bytes, or None if it is unknown.

    The amount up to the last transaction is preferred, because the end of WAL also
    includes crash recovery records and the unused rest of a segment.
    """
    if check.lost_wal is not None:
        return check.lost_wal
    return max(0, check.local_lsn - fork_lsn) if fork_lsn else None


def _describe_loss(
    wal_bytes: int | None,
    commits: int | None,
    commits_acknowledged: AcknowledgedCommits,
) -> str:
    if commits == 0:
        return "no transaction was lost"
    size = "an unknown amount" if wal_bytes is None else format_size(wal_bytes)
    if commits is None and commits_acknowledged.count == "none":
        return f"{size} of WAL lost, {NONE_ACKNOWLEDGED_TEXT}"
    if commits is None:
        return f"{size} of WAL lost, with an unknown number of transactions"
    had = "1 transaction" if commits == 1 else f"{commits} transactions"
    match commits_acknowledged.count:
        case "none":
            known = f", {NONE_ACKNOWLEDGED_TEXT}"
        case "all":
            known = f" had been acknowledged to clients{commits_acknowledged.reason}"
        case "some":
            known = f", and some of them had been acknowledged to clients{commits_acknowledged.reason}"
        case "unknown":
            known = ", and it is unknown whether they had been acknowledged to clients"
    return f"{size} of WAL lost, {had} in it{known}"


UNLESS_NO_WAIT = (
    "(synchronous mode), unless a session ran with synchronous_commit = local or off, "
    "or canceled its wait"
)
"""The journals show only the server's setting, not those of roles, databases and sessions."""

NONE_ACKNOWLEDGED_TEXT = f"none acknowledged to a client {UNLESS_NO_WAIT}"


def format_size(count: Bytes) -> str:
    """Format a byte count, such as `15.8 MiB`."""
    size, unit = float(count), "bytes"
    for larger in ("KiB", "MiB", "GiB"):
        if size < UNIT:
            break
        size, unit = size / UNIT, larger
    return f"{count} bytes" if unit == "bytes" else f"{size:.1f} {unit}"


UNIT = 1024


def _loss_from_last_position(context: OutageContext, fork_lsn: LSN | None) -> Loss:
    last = _find_last_known_lsn(context)
    if last is None or fork_lsn is None:
        wal_bytes, certainty = None, "unknown"
        text = f"data loss is unknown{_explain_unknown_loss(context)}"
    elif last <= fork_lsn:
        wal_bytes, certainty = None, "unknown"
        text = f"data loss after {format_lsn(fork_lsn)} is unknown{_explain_unknown_loss(context)}"
    else:
        wal_bytes, certainty = last - fork_lsn, "at_least"
        text = f"at least {format_size(last - fork_lsn)} of WAL lost"
    commits_acknowledged = classify_lost_commits(context, fork_lsn, last)
    if commits_acknowledged.count == "none":
        other = "other " if certainty == "unknown" else ""
        text = f"no acknowledged transaction was lost {UNLESS_NO_WAIT}; {other}{text}"
    elif commits_acknowledged.reason and certainty == "at_least":
        text += f", including transactions acknowledged to clients{commits_acknowledged.reason}"
    elif commits_acknowledged.is_unprotected:
        text += (
            f", and acknowledged transactions may be lost{commits_acknowledged.reason}"
        )
    elif commits_acknowledged.count == "unknown" and was_successor_asynchronous(
        context
    ):
        text += (
            f", and acknowledged transactions may be lost: {context.outage.successor} was not a "
            "synchronous standby"
        )
    elif commits_acknowledged.count == "unknown":
        text += (
            ", and these journals do not show whether synchronous mode protected every "
            "acknowledged transaction"
        )
    return Loss(
        wal_bytes=wal_bytes,
        certainty=certainty,  # type: ignore[arg-type]
        transactions=None,
        acknowledged=0 if commits_acknowledged.count == "none" else None,
        is_unprotected=commits_acknowledged.is_unprotected,
        former_end=last,
        switch=fork_lsn,
        sentence=text,
    )


def _explain_unknown_loss(context: OutageContext) -> str:
    """Return a sentence suffix that states what would show the data loss."""
    evidence, member = context.evidence, context.member
    if is_observed(evidence):
        return (
            f" (an observer cannot measure it; see whether {member} had to be rewound)"
        )
    is_back = any(
        span.state == "standby" and span.since > context.end
        for span in evidence.spans_of(member, "postgres")
    ) or any(
        status.timestamp > context.end
        and (status.role, status.state) == ("replica", "running")
        for status in evidence.published.get(member, ())
    )
    if is_back:
        return (
            f" ({member} came back, but these journals do not show what it discarded)"
        )
    return " until the former leader is back"


def _find_last_known_lsn(context: OutageContext) -> LSN | None:
    """Return the former leader's highest known LSN, from its journal or its member key."""
    own = context.evidence.position(context.member, context.writes_ended + 1)
    status = context.evidence.last_status(context.member, context.end)
    published = status.lsn if status is not None and status.role == "primary" else None
    return max((lsn for lsn in (own, published) if lsn is not None), default=None)


def _get_fork_lsn(promoted: MemberEvent[PostgresPromoted] | None) -> LSN | None:
    """Return the LSN at which the new timeline forked from the old one, or None if
    unknown.
    """
    if promoted is None:
        return None
    history = promoted.content.history
    return history[-1].lsn if history else promoted.content.lsn


def _was_handed_over(context: OutageContext) -> bool:
    # A successor that lacks the last record releases the key, and may be elected later.
    if any(
        context.writes_ended < one.started and (one.ended or context.end) < context.end
        for one in find_terms(context.evidence)
    ):
        return False
    transfer = context.evidence.last(
        context.outage.started,
        context.end + 1,
        LeaderHandedOver,
        member=context.member,
    )
    if transfer is not None:
        return transfer.content.to == context.outage.successor
    # The former leader's journal may be missing. On a clean shutdown, PostgreSQL sends
    # all its WAL to the connected standbys.
    term = context.outage.term
    if context.run is not None or term is None:
        return False
    stopping = find_stopping_time(context.evidence, term)
    if stopping is None:
        return False
    streamed = context.evidence.first(
        stopping - MAX_PUBLISH_DELAY,
        context.end,
        ReplicationEnded,
        member=context.outage.successor,
    )
    return streamed is not None


def _successor_has_all_wal(context: OutageContext, fork_lsn: LSN | None) -> bool:
    """Return True if the new timeline starts at or after the former leader's clean
    shutdown.
    """
    released = context.evidence.last(
        context.outage.started, context.end + 1, ReleaseLeader, member=context.member
    )
    end = None if released is None else released.content.last_lsn
    is_orderly = (
        context.switchover_step is not None or context.shutdown_request is not None
    )
    return is_orderly and end is not None and fork_lsn is not None and end <= fork_lsn
