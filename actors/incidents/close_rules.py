"""Rules that settle, acknowledge or expire incidents."""

import json
from collections import Counter

from regnal.actors.incidents.explanations import queue_settled_incidents
from regnal.actors.incidents.history import MAXIMUM_OPEN
from regnal.actors.incidents.open_rules import (
    PRIMARY_EXIT_TYPES,
    apply_decisions,
    pin_command,
)
from regnal.actors.incidents.state import Incidents
from regnal.actors.rest.responses import JSON
from regnal.actors.rule_list import RuleResult
from regnal.messages.base import Instant, MemberName
from regnal.messages.frozen import replace
from regnal.messages.incidents import (
    Incident,
    IncidentAcknowledged,
    IncidentLapsed,
    IncidentName,
    IncidentSettled,
    UnpinJournal,
)
from regnal.messages.requests import AcknowledgementRequested, RequestAnswered


def keep_what_is_recalled(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """After a daemon restart, pin the journal segments of the open incidents again."""
    if not state.context.recalled:
        return None
    found = state.memory.open
    if not found:
        return None
    return RuleResult(
        state,
        tuple(pin_command(incident, state, now) for incident in found),
        {"open": [incident.name for incident in found]},
    )


def acknowledge_on_request(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Close the incidents that a request acknowledges, and unpin their journal
    segments.
    """
    request = state.context.request
    if request is None:
        return None
    names, unknown = _resolve_names(state, request)
    acknowledged = tuple(
        IncidentAcknowledged(
            incident=name,
            by=request.caller.username or request.caller.address,
            at=state.context.wall_before(0),
            comment=request.comment,
        )
        for name in names
    )
    found = {"acknowledged": names, "unknown": unknown}
    response = RequestAnswered(
        request=request.request,
        status=200 if names or not unknown else 404,
        body=json.dumps(found),
        content_type=JSON,
    )
    unpins = tuple(UnpinJournal(incident=name) for name in names)
    return RuleResult(
        apply_decisions(state, *acknowledged),
        (*acknowledged, *unpins, response),
        dict(found),
    )


def _resolve_names(
    state: Incidents, request: AcknowledgementRequested
) -> tuple[list[IncidentName], list[str]]:
    """Return the open incidents that the request names, and the names that were never
    open.
    """
    if request.incidents is None:
        return [incident.name for incident in state.memory.open], []
    names: list[IncidentName] = []
    unknown: list[str] = []
    for requested_name in request.incidents:
        incident = state.memory.find(requested_name)
        if incident is None or not incident.needs_acknowledgement:
            unknown.append(requested_name)
        elif incident.is_open and incident.name not in names:
            names.append(incident.name)
    return names, unknown


def settle_what_is_over(state: Incidents, now: Instant) -> RuleResult[Incidents] | None:
    """Mark ongoing incidents as settled once the cluster has been healthy for
    `loop_wait`.
    """
    since = state.well_since
    if since is None or now - since < state.loop_wait:
        return None
    return _settle(state, state.memory.unsettled, since, now)


def settle_blocked_commits(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Mark the incident of blocked commits as settled once the cluster has been healthy, and
    the local server has blocked no commits, for `loop_wait`.

    If commits are blocked again sooner, it is settled at once, because an explanation covers
    only one wait.
    """
    incident, due_at = state.memory.blocked_commits, state.settle_blocked_commits_at
    if incident is None:
        return None
    ended_at = state.unblocked_at
    if state.blocks_commits and ended_at is not None and ended_at > incident.began_at:
        return _settle(state, (incident,), ended_at, now)
    if due_at is None or now < due_at:
        return None
    return _settle(state, (incident,), due_at - state.loop_wait, now)


def settle_before_another_failure(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Mark an outage as settled if the primary accepted writes again, and now fails or stops.

    The new outage is then not merged with it, as it gets its own report. The end of a term is
    never merged, and need not be settled for a stop unless it hides a DCS outage.
    """
    trigger, since = state.context.happening, state.context.resumed_at
    has_failed = trigger is not None and trigger.what in PRIMARY_EXIT_TYPES
    if since is None or not (has_failed or state.context.is_stopping):
        return None
    # A hang is dated from the last successful probe, which can precede a restart.
    if (
        trigger
        and trigger.what != "primary_unresponsive"
        and since > now - trigger.lasted
    ):
        return None
    over = tuple(
        incident
        for incident in state.memory.unsettled
        if incident.weight == "outage"
        and incident.began_at <= since
        and (has_failed or state.store_told or incident.what != "reign_ended")
    )
    if not has_failed and over == state.memory.unsettled:
        # A DCS outage that was part of these incidents needs its own.
        state = replace(state, store_told=False)
    return _settle(state, over, since, now)


def settle_what_ended_before_the_restart(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Mark an outage as settled if the primary accepted writes again before the previous
    daemon run ended. Otherwise it would become the first symptom of the term's end.
    """
    since = state.context.resumed_at
    if not state.context.recalled or since is None:
        return None
    over = tuple(
        incident
        for incident in state.memory.unsettled
        if incident.weight == "outage" and incident.began_at <= since
    )
    return _settle(state, over, since, now, leader=state.member)


def _settle(
    state: Incidents,
    unsettled: tuple[Incident, ...],
    since: Instant,
    now: Instant,
    leader: MemberName | None = None,
) -> RuleResult[Incidents] | None:
    settled = tuple(
        IncidentSettled(
            incident=incident.name,
            leader=leader or state.leader,
            settled=state.context.wall_before(now - since),
            lasted=max(0.0, since - incident.began_at),
        )
        for incident in unsettled
    )
    if not settled:
        return None
    updated = queue_settled_incidents(apply_decisions(state, *settled), unsettled)
    names = {incident.name for incident in unsettled}
    pins = (
        pin_command(one, state, now) for one in updated.memory.open if one.name in names
    )
    return RuleResult(updated, (*settled, *pins), {"well_since": since})


def let_the_oldest_lapse(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Close the oldest open incidents if there are more than `MAXIMUM_OPEN`.

    Those of the most frequent type go first, so that a crash loop displaces no other.
    """
    found = state.memory.open
    if len(found) <= MAXIMUM_OPEN:
        return None
    counts = Counter(incident.what for incident in found)
    surplus = sorted(found, key=lambda one: -counts[one.what])[:-MAXIMUM_OPEN]
    lapsed = tuple(
        IncidentLapsed(incident=incident.name, at=state.context.wall_before(0))
        for incident in surplus
    )
    unpins = tuple(UnpinJournal(incident=incident.name) for incident in surplus)
    return RuleResult(
        apply_decisions(state, *lapsed), (*lapsed, *unpins), {"limit": MAXIMUM_OPEN}
    )
