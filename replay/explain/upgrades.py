"""Describe an outage that a major version upgrade or its undo caused or ended."""

from collections.abc import Iterator

from regnal.messages.base import LSN
from regnal.messages.postgres import OperationFailed
from regnal.messages.upgrade import StageUpgrade, UpgradeRecord, UpgradeStaged
from regnal.replay.evidence.evidence import MemberEvent, Timestamp
from regnal.replay.evidence.failed_requests import MAX_QUOTED_CHARS
from regnal.replay.evidence.wall_clock import format_clock, parse_wall_time
from regnal.replay.explain import symptoms
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Loss, PhaseCode


def find_upgrade_request(context: OutageContext) -> symptoms.UpgradeRequest | None:
    stop = context.outage.upgrade
    if stop is None:
        return None
    record = (stop.outcome or stop.request).content
    facts = record.model_dump(
        include={"old_version", "new_version", "began", "held", "error"},
        exclude_none=True,
    )
    _, ended = _find_pg_upgrade(context)
    if ended is not None and isinstance(ended.content, UpgradeStaged):
        facts["pg_upgrade_seconds"] = ended.content.took
    detail = f"PostgreSQL {record.old_version} to {record.new_version}"
    if record.step == "failed" and record.error:
        is_long = len(record.error) > MAX_QUOTED_CHARS
        detail += f": {record.error[:MAX_QUOTED_CHARS]}{'…' if is_long else ''}"
    return symptoms.UpgradeRequest(
        is_undo=stop.is_undo,
        outcome=None if stop.outcome is None else record.step,
        # A leader without a journal may have stopped for another reason, and so failed the
        # upgrade.
        is_certain=stop.decision is not None or not stop.is_abandoned,
        missing=() if stop.decision else (f"the journal of {context.member}",),
        detail=detail,
        facts=facts,
        shown_by=tuple(
            filter(None, (stop.decision or stop.request, ended, stop.outcome))
        ),
    )


def find_interruption(context: OutageContext) -> Iterator[CauseFinding]:
    """Yield a blocker if the leader's daemon ended while PostgreSQL was stopped for an
    upgrade.
    """
    stop = context.outage.upgrade
    if stop is None or stop.ended_run is None:
        return
    following = context.evidence.run_after(stop.ended_run)
    back_at = context.end if following is None else min(following.started, context.end)
    yield CauseFinding(
        "upgrade_interrupted",
        {"member": context.member, "last_record_at": stop.ended_run.last},
        duration=back_at - stop.ended_run.last,
    )


def find_later_undo(context: OutageContext) -> CauseFinding | None:
    """Return the undo that ended an outage with another root cause, or None."""
    stop, undo = context.outage.upgrade, context.outage.undo
    if undo is None or (stop is not None and stop.is_undo):
        return None
    return CauseFinding("upgrade_undo", shown_by=(undo,))


def describe_pg_upgrade_time(context: OutageContext) -> str:
    """Return a clause that follows the outage's duration, or "" if the time is unknown."""
    started, ended = _find_pg_upgrade(context)
    if started is None or ended is None:
        return ""
    if isinstance(ended.content, UpgradeStaged):
        return f", of which pg_upgrade took {ended.content.took:.2f} s"
    return f", of which the attempt to run pg_upgrade took {ended.timestamp - started.timestamp:.2f} s"


def find_upgrade_phases(
    context: OutageContext,
) -> dict[PhaseCode, tuple[Timestamp, str]]:
    """Return the end and the description of each recorded phase of an upgrade."""
    started, ended = _find_pg_upgrade(context)
    ends: dict[PhaseCode, tuple[Timestamp, str]] = {}
    if started is not None:
        ends["shutdown"] = started.timestamp, "until the old version had stopped"
    if ended is not None:
        ends["upgrade"] = (
            ended.timestamp,
            "until pg_upgrade had ended, and its result was saved or discarded",
        )
    return ends


def describe_undo_loss(record: UpgradeRecord, fork_lsn: LSN | None) -> Loss:
    """Return the loss of an undo. The WAL of two versions cannot be compared, so its amount
    is unknown.
    """
    text = f"all transactions on PostgreSQL {record.new_version} were lost"
    if stopped_at := parse_wall_time(record.stopped_at or ""):
        text += f", from {format_clock(stopped_at, with_date=True)[:19]} UTC on"
    if fork_lsn is not None and fork_lsn < record.end_lsn:
        text += f", and so were the last {record.end_lsn - fork_lsn} bytes of WAL before the upgrade"
    return Loss(
        wal_bytes=None,
        certainty="unknown",
        transactions=None,
        acknowledged=None,
        former_end=None,
        switch=fork_lsn,
        sentence=text,
    )


def _find_pg_upgrade(
    context: OutageContext,
) -> tuple[
    MemberEvent[StageUpgrade] | None,
    MemberEvent[UpgradeStaged | OperationFailed] | None,
]:
    """Return the command to run pg_upgrade and its outcome, each None if it is unrecorded."""
    evidence, member = context.evidence, context.member
    started = evidence.first(
        context.writes_ended, context.end, StageUpgrade, member=member
    )
    if started is None:
        return None, None
    ended: MemberEvent[UpgradeStaged | OperationFailed] | None = evidence.first(
        started.timestamp, context.end, UpgradeStaged, OperationFailed, member=member
    )
    if ended is not None and isinstance(ended.content, OperationFailed):
        return started, ended if ended.content.command == started.content.kind else None
    return started, ended
