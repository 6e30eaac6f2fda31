"""List the failover candidates as each member evaluated them, with the reason for each
verdict.
"""

from collections.abc import Iterator

from regnal.actors.shared.candidates import ineligibility_reason
from regnal.messages.base import MemberName
from regnal.messages.probes import PeersProbed
from regnal.replay.evidence.decoding import CandidatesJudged, JudgedCandidate
from regnal.replay.evidence.evidence import Evidence, MemberEvent
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.explain.failover_blockers import (
    build_unreachable_entry,
    find_absent_members,
    find_failed_promotions,
)
from regnal.replay.explain.message_text import describe_reason
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Candidate


def list_candidates(context: OutageContext) -> tuple[Candidate, ...]:
    """Return the new leader's last evaluation, plus any differing verdicts of other
    members.
    """
    last: dict[str, MemberEvent[CandidatesJudged]] = {}
    for step in context.evidence.between(
        context.outage.started - 1, context.end, CandidatesJudged
    ):
        if step.content.candidates:
            last[step.member] = step
    evaluators = sorted(
        last, key=lambda member: (member != context.outage.successor, member)
    )
    listed: list[Candidate] = []
    for evaluator in evaluators:
        known = {(one.member, one.verdict.code) for one in listed}
        listed += [
            one
            for one in _from_step(context.outage.successor, last[evaluator])
            if (one.member, one.verdict.code) not in known
        ]
    failed_promotions: dict[MemberName, dict[str, object]] = {
        span.state: {"sentence": "had the lease; its journal is missing"}
        for watcher in context.evidence.members
        for span in context.evidence.spans_of(watcher, "leader")
        if span.state in context.outage.unrecorded
        and context.writes_ended < span.since < context.end
    }
    failed_promotions |= {
        failed.member: {
            "verdict": failed.content.reason,
            "sentence": f"had the lease: {describe_reason(failed.content.reason)}",
        }
        for failed in find_failed_promotions(context, context.end)
    }
    listed = [
        one
        if one.taken or one.member not in failed_promotions
        else one.model_copy(update=failed_promotions[one.member])
        for one in listed
    ]
    if listed and context.outage.successor is None:
        named = {one.member for one in listed}
        unreachable = [
            build_unreachable_entry(name)
            for name in find_absent_members(context)
            if name not in named
        ]
        listed += [
            _build_candidate(None, last[evaluators[0]], one) for one in unreachable
        ]
    return tuple(listed)


def list_rejected_candidates(
    evidence: Evidence, incident: DetectedIncident
) -> tuple[Candidate, ...]:
    """Return the candidates of a rejected switchover or failover request.

    Use the leader's evaluation if there is one, or else the statuses that the members
    reported.
    """
    step = evidence.last(
        incident.started, incident.ended + RECORD_DELAY, CandidatesJudged
    )
    if step is not None and step.content.candidates:
        return tuple(_from_step(None, step))
    probe = evidence.last(incident.started, incident.ended, PeersProbed)
    return () if probe is None else tuple(_from_reported_statuses(probe))


RECORD_DELAY = 0.5
"""Seconds by which the leader's journal record may follow the response to the request."""


def _from_reported_statuses(probe: MemberEvent[PeersProbed]) -> Iterator[Candidate]:
    for peer in probe.content.peers:
        reason = ineligibility_reason(peer)
        if reason is not None:
            yield Candidate(
                member=peer.name,
                judged_by=probe.member,
                moment=probe.timestamp,
                verdict=reason,
                sentence=str(reason),
                position=peer.position,
                timeline=peer.timeline,
                taken=False,
            )


def _from_step(
    successor: MemberName | None, step: MemberEvent[CandidatesJudged]
) -> Iterator[Candidate]:
    for found in step.content.candidates:
        yield _build_candidate(successor, step, found)


def _build_candidate(
    successor: MemberName | None, step: MemberEvent[object], found: JudgedCandidate
) -> Candidate:
    sentence = describe_reason(found.verdict)
    return Candidate(
        member=found.member,
        judged_by=step.member,
        moment=step.timestamp,
        verdict=found.verdict,
        sentence=f"took the lease later; at first, {sentence}"
        if found.member == successor and not found.is_eligible
        else sentence,
        position=found.position,
        timeline=found.timeline,
        taken=found.member == successor,
    )
