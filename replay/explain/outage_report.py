"""Build the report of an outage: a leader change, a primary restart or a leaderless
cluster.
"""

from regnal.messages.frozen import replace
from regnal.messages.requests import RestartRequested, SwitchoverRequested
from regnal.replay.evidence.evidence import MemberEvent
from regnal.replay.evidence.restores import find_restore
from regnal.replay.explain.advice import AdviceInput, collect_advice
from regnal.replay.explain.candidates import list_candidates
from regnal.replay.explain.causal_chain import build_causal_chain
from regnal.replay.explain.data_loss import calculate_loss
from regnal.replay.explain.key_events import select_key_events
from regnal.replay.explain.outage import (
    DETECTION_TYPES,
    split_into_phases,
)
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Author, Story
from regnal.replay.explain.report_builder import build_report
from regnal.replay.explain.verdict import ReportInput, collect_details, explain_incident
from regnal.replay.explain.window import MemberRecord

END_OF_OUTAGE = ("postgres_promoted", "postgres_started", "database_initialised")
"""Message types which show that PostgreSQL accepts writes again."""


def build_outage_report(inputs: ReportInput) -> Story:
    outage = inputs.incident.outage
    assert outage is not None
    context = OutageContext(inputs.evidence, outage)
    loss = calculate_loss(context, inputs.analysis.root.code)
    advice_input = AdviceInput(
        context=context,
        root=inputs.analysis.root.code,
        root_facts=inputs.analysis.root.facts,
        blockers=inputs.analysis.blockers,
        # No setting protects against a return to older data.
        loss=loss if inputs.incident.kind == "leader_changed" else None,
        settings=context.settings,
    )
    details = replace(
        collect_details(inputs),
        author=find_author(context),
        loss=loss,
        phases=split_into_phases(context),
        steps=select_key_events(context, inputs.analysis),
        chain=build_causal_chain(
            _find_end_message(inputs, context),
            outage.member,
            inputs.records,
            _find_root_messages(inputs, context),
        ),
        # No member may lead during a restore, and only its host after it.
        candidates=()
        if inputs.incident.kind == "cluster_restored"
        or inputs.analysis.cause.code == "restore_pending"
        else list_candidates(context),
        advice=collect_advice(advice_input),
    )
    explained = explain_incident(inputs.evidence, inputs.incident, inputs.analysis)
    return build_report(explained, details)


def _find_root_messages(inputs: ReportInput, context: OutageContext) -> list[str]:
    """Return the IDs of the messages that show the cause and its first detection."""
    noticed = context.evidence.first(
        context.writes_ended - END_TOLERANCE, context.end, *DETECTION_TYPES
    )
    shown = (*inputs.analysis.root.shown_by, noticed)
    if context.outage.upgrade is not None:
        shown = shown[:1]  # the others are results of the decision to stop
    return [one.id for one in shown if isinstance(one, MemberEvent)]


def find_author(context: OutageContext) -> Author | None:
    """Return the user or program that requested the change, or None if it was not
    requested.
    """
    request, stop = context.request, context.outage.upgrade
    if restore := find_restore(context.evidence, context.outage):
        return Author(
            what="restore",
            address=None,
            username=restore.by,
            user_agent=None,
            through=restore.host or context.member,
        )
    if stop is not None:
        # The record does not name the user who requested an undo.
        user = None if stop.is_undo else stop.request.content.by
        return Author(
            what="upgrade",
            address=None,
            username=user,
            user_agent=None,
            through=context.member,
        )
    if context.switchover_step is not None or context.restart_step is not None:
        if request is not None:
            return _author_from_request(request)
        through = context.switchover_step or context.restart_step
        assert through is not None
        return Author(
            what="switchover" if context.switchover_step else "restart",
            address=None,
            username=None,
            user_agent=None,
            through=through.member,
        )
    if context.shutdown_request is not None:
        return Author(
            what="shutdown",
            address=None,
            username=None,
            user_agent=None,
            through=context.member,
        )
    return None


def _author_from_request(
    request: MemberEvent[SwitchoverRequested | RestartRequested],
) -> Author:
    content, caller = request.content, request.content.caller
    return Author(
        what=content.action if isinstance(content, SwitchoverRequested) else "restart",
        address=caller.address,
        username=caller.username,
        user_agent=caller.user_agent,
        through=request.member,
    )


def _find_end_message(
    inputs: ReportInput, context: OutageContext
) -> MemberRecord | None:
    """Return the message that marks the resumption of writes, or None if there is none.

    If writes never resumed, return the last failure or lease release instead.
    """
    for one in inputs.records.records:
        is_from_successor = one.member == context.outage.successor and not one.is_step
        if (
            is_from_successor
            and one.kind in END_OF_OUTAGE
            and abs(one.timestamp - context.end) < END_TOLERANCE
        ):
            return one
    if context.outage.ended is not None:
        return None
    last = [
        one
        for one in inputs.records.records
        if not one.is_step
        and one.kind in FINAL_FAILURE_TYPES
        and one.timestamp <= context.end
    ]
    return last[-1] if last else None


END_TOLERANCE = 0.5
"""Maximum seconds between the recorded start or end of an outage and a message that
marks it.
"""

FINAL_FAILURE_TYPES = (
    "intent_failed",
    "leader_released",
    "postmaster_exited",
    "lease_refused",
)
