"""Rules that schedule incident explanations, and the incident list of the REST API."""

import json
from collections.abc import Iterable, Iterator
from itertools import pairwise
from typing import Any

from regnal.actors.incidents.open_rules import relevant_since
from regnal.actors.incidents.state import Incidents, PendingExplanation
from regnal.actors.rule_list import RuleResult
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.frozen import replace
from regnal.messages.incidents import (
    DropExplanation,
    ExplainIncident,
    Incident,
    IncidentName,
    IncidentType,
)
from regnal.messages.status import PublishIncidents
from regnal.messages.terms import SAME_TERM_WINDOW
from regnal.messages.timers import SetTimer

MAXIMUM_UNEXPLAINED = 20
"""Limit on settled incidents that await an explanation. Older ones stay unexplained."""

EXPLANATION_TIME: Seconds = 60.0
"""A leader whose term was shorter may not have explained the failover that elected it."""

WAKEUP_TIMER = "incidents:wake"


_OWN_PRIMARY_TYPES: tuple[IncidentType, ...] = (
    "primary_interrupted",
    "primary_stopped",
    "backend_crashed",
    "primary_unresponsive",
    "fenced",
    "second_primary",
    "commits_blocked",
    "upgrade_abandoned",
)
"""The types of incident that concern the local primary. No other member records them."""


def _is_responsible(state: Incidents, name: IncidentName) -> bool:
    """Return True if this member is to explain the incident.

    The leader explains all that it knows. Any member explains the incidents of its own
    primary, because a later leader does not know them.
    """
    if state.settings is not None and not state.settings.explain_incidents:
        return False
    return state.is_leader or _concerns_own_primary(state.memory.find(name))


def _concerns_own_primary(incident: Incident | None) -> bool:
    return incident is not None and incident.what in _OWN_PRIMARY_TYPES


def _needs_successor(state: Incidents, incident: Incident) -> bool:
    """Return True if the explanation depends on the journal of the member that took over,
    because this member was the one that failed or the successor was chosen manually.
    """
    if incident.change == "automatic":
        return incident.member == state.member
    return incident.change == "manual" and incident.leader != state.member


def _awaits_successor(state: Incidents, name: IncidentName) -> bool:
    """Return True if an explanation now could replace the successor's with a worse one."""
    incident, cluster = state.memory.find(name), state.cluster
    if incident is None or incident.leader is None or cluster is None:
        return False
    return _needs_successor(state, incident) and cluster.member(incident.leader) is None


def _queue(state: Incidents, names: Iterable[IncidentName]) -> Incidents:
    added = (
        name
        for name in dict.fromkeys(names)
        if name not in state.unexplained
        and _is_responsible(state, name)
        and not _awaits_successor(state, name)
    )
    waiting = (*state.unexplained, *added)[-MAXIMUM_UNEXPLAINED:]
    return replace(state, unexplained=waiting)


def queue_settled_incidents(
    state: Incidents, settled: tuple[Incident, ...]
) -> Incidents:
    """Queue the settled incidents that this member is to explain.

    Requested changes are included, because the history shows their explanations.
    """
    names = (incident.name for incident in settled)
    return _queue(state, (*names, *_find_abandoned(state, settled)))


def _find_abandoned(
    state: Incidents, settled: tuple[Incident, ...]
) -> Iterator[IncidentName]:
    """Yield the open, unexplained failover that began a short term whose end has just settled."""
    changes = (one for one in state.memory.incidents if one.what == "reign_ended")
    ends = {one.name for one in settled}
    for start, end in pairwise(changes):
        if (
            end.name in ends
            and start.is_open
            and start.verdict is None
            and start.changed_at is not None
            and end.began_at - start.changed_at < EXPLANATION_TIME
        ):
            yield start.name


def resume_explaining_after_a_restart(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Queue the local primary's open incidents that the last run left unexplained."""
    if not state.context.recalled:
        return None
    updated = _queue(
        state,
        (
            incident.name
            for incident in state.memory.open
            if incident.is_settled
            and incident.verdict is None
            and _concerns_own_primary(incident)
        ),
    )
    if updated.unexplained == state.unexplained:
        return None
    return RuleResult(updated, (), {"unexplained": updated.unexplained})


def explain_again_who_is_back(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Explain an uncertain incident again when the affected member streams again.

    The first explanation used only the other members' journals. Now its own is
    available. This also starts an explanation that has waited for the successor's journal.
    """
    rejoined = state.context.back
    names = tuple(
        incident.name
        for incident in state.memory.incidents
        if rejoined
        and not _find_missing_witnesses(state, incident).isdisjoint(rejoined)
        and incident.name not in state.unexplained
    )
    if not names or not state.is_leader:
        return None
    return RuleResult(_queue(state, names), (), {"back": rejoined})


def _find_missing_witnesses(state: Incidents, incident: Incident) -> set[MemberName]:
    """Return the members whose return can improve the explanation of the incident."""
    if _is_uncertain(incident):
        # Terms that were settled together can be one outage, which began with the first.
        return {
            one.member
            for one in state.memory.incidents
            if one.settled == incident.settled and one.began_at <= incident.began_at
        }
    is_due = incident.verdict is None and incident.is_open and incident.is_settled
    if is_due and incident.leader is not None and _needs_successor(state, incident):
        return {incident.leader}
    return set()


def _is_uncertain(incident: Incident) -> bool:
    """Return True if the cause is uncertain, or the loss of an open incident is unmeasured."""
    verdict = incident.verdict
    if verdict is None:
        return False
    is_unmeasured = verdict.loss is not None and verdict.loss.certainty != "measured"
    return not verdict.is_sure or (is_unmeasured and incident.is_open)


def leave_the_explaining_to_the_leader(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Discard the pending explanations for which this member is no longer responsible."""
    kept = tuple(name for name in state.unexplained if _is_responsible(state, name))
    explaining = state.explaining
    is_dropped = explaining is not None and not _is_responsible(
        state, explaining.incident
    )
    if kept == state.unexplained and not is_dropped:
        return None
    return RuleResult(
        replace(state, unexplained=kept, explaining=None if is_dropped else explaining),
        _cancel_commands(state) if is_dropped else (),
        {"unexplained": state.unexplained},
    )


def let_the_explanation_wait(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Cancel a running explanation during a new incident, to free CPU and disk for
    recovery.
    """
    if state.explaining is None or not state.memory.unsettled:
        return None
    if state.explaining.retry_at is not None:
        return None
    return RuleResult(replace(state, explaining=None), _cancel_commands(state))


def _cancel_commands(state: Incidents) -> tuple[DropExplanation, ...]:
    explaining = state.explaining
    if explaining is None or explaining.retry_at is not None:
        return ()
    return (DropExplanation(incident=explaining.incident),)


def explain_what_has_settled(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Start the next explanation, one at a time and only while no incident is ongoing."""
    if not state.unexplained or state.memory.unsettled:
        return None
    if state.settings is None or not (state.is_leader or state.is_healthy):
        return None
    attempt, explaining = 1, state.explaining
    if explaining is not None:
        if explaining.retry_at is None or now < explaining.retry_at:
            return None
        attempt = explaining.attempt + 1
    name = state.unexplained[0]
    incident = state.memory.find(name)
    if incident is None:  # it has been evicted by newer incidents
        return RuleResult(replace(state, unexplained=state.unexplained[1:]))
    return RuleResult(
        replace(state, explaining=PendingExplanation(name, attempt)),
        (ExplainIncident(incident=name, since=relevant_since(incident, state, now)),),
        {"attempt": attempt},
    )


def publish_incident_list(
    before: Incidents, state: Incidents, now: Instant
) -> tuple[PublishIncidents, ...]:
    """Publish the body of `GET /incidents` if the incidents have changed."""
    if state.memory.incidents == before.memory.incidents:
        return ()
    return (PublishIncidents(document=incidents_document(state, now)),)


def incidents_document(state: Incidents, now: Instant) -> JsonText:
    """Return the incidents as JSON, newest first (docs/wire-contract.md 4.12)."""
    return json.dumps(
        [
            _incident_entry(state, incident, now)
            for incident in reversed(state.memory.incidents)
        ]
    )


def _incident_entry(
    state: Incidents, incident: Incident, now: Instant
) -> dict[str, Any]:
    verdict = incident.verdict
    entry: dict[str, Any] = {
        "name": incident.name,
        "what": incident.what,
        "weight": incident.weight,
        "state": _state_text(incident),
        "open": incident.is_open,
        "member": incident.member,
        "leader": incident.leader,
        "change": incident.change,
        "began": incident.began,
        "settled": incident.settled,
        "text": incident.text,
        "includes": incident.includes,
        "acknowledged": incident.acknowledged,
        "acknowledged_by": incident.acknowledged_by,
        "comment": incident.comment,
        "cause": verdict.cause if verdict else None,
        "root": verdict.root if verdict else None,
        "sentence": verdict.sentence if verdict else None,
        "outage": verdict.outage if verdict else None,
        "author": verdict.author if verdict else None,
        "holds_failover_until": _wall_time(state, incident.holds_until, now),
        "bars_leadership": str(incident.bars) if incident.bars else None,
    }
    if verdict is not None and verdict.outage_began is not None:
        entry["outage_began"] = verdict.outage_began
        entry["outage_accuracy"] = verdict.outage_accuracy
    if verdict is not None and verdict.commit_wait is not None:
        entry["commit_wait"] = verdict.commit_wait
    if verdict is not None and verdict.loss is not None:
        entry["loss"] = verdict.loss.model_dump()
    if verdict is not None and not verdict.is_sure:
        entry["is_sure"] = False
    return entry


def _state_text(incident: Incident) -> str:
    """Return `open`, `acknowledged`, or `recorded` if no acknowledgment is needed.

    The prefix `ongoing, ` is added until the incident is settled.
    """
    text = "open" if incident.is_open else "acknowledged"
    if not incident.needs_acknowledgement:
        text = "recorded"
    return text if incident.is_settled else f"ongoing, {text}"


def _wall_time(state: Incidents, until: Instant | None, now: Instant) -> str | None:
    if until is None:
        return None
    return state.context.wall_before(now - until)


def set_wakeup_timer(
    state: Incidents, now: Instant
) -> tuple[Incidents, SetTimer | None]:
    """Set the wakeup timer to the earliest time at which a rule may start to apply."""
    instants: list[Instant | None] = [
        state.held_until,
        state.open_blocked_commits_at,
        state.settle_blocked_commits_at,
    ]
    if state.reigns.gone_at is not None and not state.gone_told:
        instants.append(state.reigns.gone_at + SAME_TERM_WINDOW)
    if state.silent_since is not None and not state.store_told:
        instants.append(state.silent_since + state.loop_wait)
    if state.well_since is not None and state.memory.unsettled:
        instants.append(state.well_since + state.loop_wait)
    if state.explaining is not None:
        instants.append(state.explaining.retry_at)
    future = [instant for instant in instants if instant is not None and instant > now]
    wake_at = min(future, default=None)
    if wake_at is None or wake_at == state.wake_at:
        return replace(state, wake_at=wake_at), None
    return replace(state, wake_at=wake_at), SetTimer(name=WAKEUP_TIMER, at=wake_at)
