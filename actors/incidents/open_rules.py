"""Rules that open incidents.

An event during an unsettled incident of at least equal severity becomes part of that
incident. An unsettled incident is merged into a more severe one that follows it.
"""

from regnal.actors.incidents.history import apply_event
from regnal.actors.incidents.ids import (
    local_incident_id,
    operation_incident_id,
    term_incident_id,
)
from regnal.actors.incidents.state import (
    BLOCKED_COMMITS_LIMIT,
    Incidents,
    IncidentTrigger,
    LastLeaderKey,
)
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.messages.base import Instant, MemberName, Message, WallTime
from regnal.messages.cluster import FailoverRequest
from regnal.messages.frozen import replace
from regnal.messages.incidents import (
    ChangeOfLeader,
    Incident,
    IncidentContinued,
    IncidentName,
    IncidentOpened,
    IncidentSeverity,
    IncidentType,
    PinJournal,
    SuccessorNoted,
    UnpinJournal,
)
from regnal.messages.terms import SAME_TERM_WINDOW

PIN_BEFORE = 600.0
"""Seconds of journal that are pinned before an incident's start, to include its cause."""

MAXIMUM_TEXT = 500
"""Maximum length of an incident's description, which can contain a long error message."""

_PRECEDENCE: dict[IncidentType, int] = {
    "reign_ended": 3,
    "second_primary": 3,
    "primary_interrupted": 2,
    "primary_stopped": 2,
    "backend_crashed": 2,
    "primary_unresponsive": 2,
    "fenced": 2,
    "upgrade_abandoned": 2,
    "store_outage": 1,
    "stall": 1,
    "actor_failed": 1,
}
PRIMARY_EXIT_TYPES = tuple(
    what
    for what, gravity in _PRECEDENCE.items()
    if gravity > 1 and what not in ("second_primary", "upgrade_abandoned")
)
"""The incident types that an unexpected exit of the primary can be, or be part of."""

_SEVERITIES: dict[IncidentType, IncidentSeverity] = {
    "primary_interrupted": "outage",
    "primary_stopped": "outage",
    "backend_crashed": "outage",
    "primary_unresponsive": "outage",
    "fenced": "outage",
    "upgrade_abandoned": "outage",
    "store_outage": "degraded",
    "stall": "degraded",
    "actor_failed": "degraded",
}
_SEVERITY_ORDER: tuple[IncidentSeverity, ...] = ("notice", "degraded", "outage")

_FAILED_STATES = ("crashed", "start failed")
"""Published states of a PostgreSQL that is down without having been stopped."""


def apply_decisions(state: Incidents, *decisions: Message) -> Incidents:
    """Return the state with these events applied to its incident history."""
    memory = state.memory
    for decision in decisions:
        memory = apply_event(memory, decision)
    return replace(state, memory=memory)


def relevant_since(incident: Incident, state: Incidents, now: Instant) -> WallTime:
    """Return the time from which the journal is relevant to the incident."""
    return state.context.wall_before(now - incident.began_at + PIN_BEFORE)


def pin_command(incident: Incident, state: Incidents, now: Instant) -> PinJournal:
    """Return the command to pin the journal from before the incident to its end."""
    since = relevant_since(incident, state, now)
    return PinJournal(incident=incident.name, since=since, until=incident.settled)


def open_when_a_reign_ends(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when a leadership term ends.

    Either the leader key has a new holder, or it has been missing for longer than its
    holder would need to recreate it.
    """
    former = _ended_term_key(state, now)
    if former is None:
        return None
    name = former.leader.name
    planned = _was_planned(state, former)
    merged = tuple(
        incident
        for incident in state.memory.unsettled
        if incident.is_open
        and _PRECEDENCE[incident.what] < _PRECEDENCE["reign_ended"]
        and (name == state.member or incident.what == "store_outage")
    )
    if planned:
        merged = tuple(incident for incident in merged if incident.weight == "outage")
    severity: IncidentSeverity = "notice" if planned and not merged else "outage"
    instants = (former.left_at, state.context.gone_at, state.reigns.gone_at)
    since = next((instant for instant in instants if instant is not None), now)
    # The text is kept with the incident, so it must remain true after later changes of leader.
    if state.leader is None:
        text = f"the leader key of {name} disappeared"
    else:
        text = f"the leader key passed from {name} to {state.leader}"
    opened = _build_opened(
        state,
        now,
        "reign_ended",
        severity,
        text,
        merged,
        duration=now - since,
        name=term_incident_id(former.leader.revision),
        member=name,
    )
    return _open_incident(replace(state, gone_told=True), now, opened)


def _ended_term_key(state: Incidents, now: Instant) -> LastLeaderKey | None:
    """Return the leader key of a term that has ended and has no incident yet, or None."""
    former = state.context.former
    if former is None and state.reigns.gone_at is not None and not state.gone_told:
        gone_long = now - state.reigns.gone_at >= SAME_TERM_WINDOW
        former = state.key if gone_long else None
    if former is None:
        return None
    if former.is_restoring and _is_left_to_a_restore(state):
        return None
    incident = state.memory.find(term_incident_id(former.leader.revision))
    is_reported = (
        incident is not None and incident.leader is None and not incident.is_settled
    )
    return None if is_reported else former


def _is_left_to_a_restore(state: Incidents) -> bool:
    """Return True if a restore is the incident in which the term ended."""
    return state.context.accepted_restore is not None or any(
        one.what in ("stopped_for_restore", "cluster_restored")
        for one in state.memory.unsettled
    )


def _was_planned(state: Incidents, former: LastLeaderKey) -> bool:
    """Return True if the former leader gave up the key on request.

    A leader that died, and so lost its member key too, did not, even if a request was
    pending.
    """
    name, view = former.leader.name, state.cluster
    if former.is_restoring or (name == state.member and state.handed_over):
        return True
    member = view.member(name) if view is not None else None
    if view is None or member is None or member.state in _FAILED_STATES:
        return False
    upgrade = parse_upgrade(view.config)
    if upgrade is not None and upgrade.step == "undoing":
        return True
    requests = (former.request, view.failover)
    if any(_requests_other_leader(request, name, state) for request in requests):
        return True
    # A handover changes the name in the key but keeps its DCS session.
    session = view.leader.session if view.leader is not None else None
    return session is not None and session == former.leader.session


def _requests_other_leader(
    request: FailoverRequest | None, name: str, state: Incidents
) -> bool:
    if request is None or request.leader not in (None, name):
        return False
    if request.candidate == name or not (request.leader or request.candidate):
        return False
    return request.is_due(state.context.wall_us)


def open_when_a_restore_stops_the_cluster(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Record a term that ends during a restore under the name of that restore."""
    key, gone_at = state.key, state.reigns.gone_at
    if key is None or gone_at is None or state.gone_told:
        return None
    restore = parse_restore(state.cluster.config) if state.cluster else None
    if restore is None or restore.is_accepted or now - gone_at < SAME_TERM_WINDOW:
        return None
    state = replace(state, gone_told=True)
    name = operation_incident_id("stopped_for_restore", restore.began)
    if state.memory.find(name) is not None:  # The daemon was restarted since.
        return RuleResult(state, (), {"incident": name})
    opened = _build_opened(
        state,
        now,
        "stopped_for_restore",
        "notice",
        f"{restore.by} stopped the cluster for a restore",
        (),
        duration=now - gone_at,
        name=name,
        member=key.leader.name,
    )
    return _open_incident(state, now, opened)


def open_when_a_restore_is_accepted(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Record a restore, which includes the end of the term that stopped for it."""
    restore = state.context.accepted_restore
    if restore is None:
        return None
    merged = tuple(
        incident
        for incident in state.memory.unsettled
        if incident.weight == "notice" and incident.leader is None
    )
    gone_at = state.reigns.gone_at
    opened = _build_opened(
        state,
        now,
        "cluster_restored",
        "notice",
        f"{restore.by} restored the cluster to {restore.to}, which discards all later commits",
        merged,
        duration=0.0 if gone_at is None else now - gone_at,
        name=operation_incident_id("cluster_restored", restore.began),
        member=restore.host,
    )
    return _open_incident(state, now, opened)


def open_when_an_upgrade_is_abandoned(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the primary resumes on the old version after stopping for an
    upgrade.
    """
    return _open_if_triggered(state, now, "upgrade_abandoned")


def note_the_successor(state: Incidents, now: Instant) -> RuleResult[Incidents] | None:
    """Record the new leader in the incidents of terms that have ended."""
    leader, view = state.leader, state.cluster
    if leader is None or view is None or state.store_lost_at is not None:
        return None
    updated = tuple(
        SuccessorNoted(
            incident=incident.name,
            leader=leader,
            change=_classify_change(state, incident, leader, view.failover),
            at=now,
        )
        for incident in state.memory.unsettled
        if incident.what == "reign_ended" and incident.leader is None
    )
    if not updated:
        return None
    return RuleResult(apply_decisions(state, *updated), updated, {"leader": leader})


def _classify_change(
    state: Incidents, incident: Incident, leader: str, request: FailoverRequest | None
) -> ChangeOfLeader:
    if leader == incident.member:
        return "none"
    if incident.weight == "notice":
        return "planned"
    if request is None or request.candidate != leader:
        return "automatic"
    return "manual" if request.is_due(state.context.wall_us) else "automatic"


def open_when_the_store_stays_away(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the DCS is unreachable and has not responded for `loop_wait`.

    It begins with the first failure, because the DCS may have worked long after its last
    response to an idle member.
    """
    if state.silent_since is None or state.store_lost_at is None or state.store_told:
        return None
    if now - state.silent_since < state.loop_wait:
        return None
    updated = replace(state, store_told=True)
    # The text is shown for as long as the incident is kept, so it states no duration.
    text = "requests to the DCS failed"
    return _open_or_continue(
        updated,
        now,
        IncidentTrigger("store_outage", text, lasted=now - state.store_lost_at),
    )


def open_when_a_primary_ends_unasked(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the primary crashes or is stopped externally."""
    return _open_if_triggered(
        state, now, "primary_interrupted", "primary_stopped", "backend_crashed"
    )


def open_when_the_primary_hangs(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the primary stops serving clients, even if it recovers later."""
    return _open_if_triggered(state, now, "primary_unresponsive")


def open_when_the_guard_fenced(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the guard has killed PostgreSQL."""
    return _open_if_triggered(state, now, "fenced")


def open_when_the_daemon_stalled(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the daemon has stalled for `loop_wait`, or with its primary."""
    return _open_if_triggered(state, now, "stall")


def open_when_an_actor_fails_again_and_again(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    return _open_if_triggered(state, now, "actor_failed")


def open_when_a_second_primary_runs(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the local server is a primary besides the leader's.

    Only a pause lets this last, because the daemon otherwise demotes the server. A standby
    that another program has promoted can accept writes until then. The incident is never
    merged with another, so that it cannot be overlooked.
    """
    is_tolerated = state.paused and state.phase == "primary"
    if state.has_lease or not (is_tolerated or state.context.was_promoted_outside):
        return None
    leader = state.cluster.leader_member if state.cluster else None
    if leader is None or leader.name == state.member or state.store_lost_at is not None:
        return None
    if not leader.is_running or leader.role != "primary":
        return None
    if any(incident.what == "second_primary" for incident in state.memory.unsettled):
        return None
    what = (
        "runs as a primary in a paused cluster"
        if state.paused
        else "was promoted outside the daemon's control"
    )
    text = (
        f"PostgreSQL on {state.member} {what}, although "
        f"{leader.name} holds the leader key and last reported a running primary"
    )
    opened = _build_opened(
        state, now, "second_primary", "degraded", text, (), duration=0.0
    )
    return _open_incident(state, now, opened)


def open_when_commits_are_blocked(
    state: Incidents, now: Instant
) -> RuleResult[Incidents] | None:
    """Open an incident when the primary lacks a synchronous standby in strict mode.

    It lasts until a standby returns, which can take hours. It is therefore independent of the
    other incidents, which must be settled and explained meanwhile.
    """
    due_at = state.open_blocked_commits_at
    if due_at is None or now < due_at:
        return None
    text = (
        f"commits on {state.member} were blocked because it had no synchronous standby "
        "(synchronous_mode_strict)"
    )
    duration = now - due_at + BLOCKED_COMMITS_LIMIT
    opened = _build_opened(
        state, now, "commits_blocked", "outage", text, (), duration=duration
    )
    result = _open_incident(state, now, opened)
    return replace(result, state=replace(result.state, well_since=state.well_since))


def _open_if_triggered(
    state: Incidents, now: Instant, *what: IncidentType
) -> RuleResult[Incidents] | None:
    trigger = state.context.happening
    if trigger is None or trigger.what not in what:
        return None
    return _open_or_continue(state, now, trigger)


def _open_or_continue(
    state: Incidents, now: Instant, trigger: IncidentTrigger
) -> RuleResult[Incidents]:
    """Add the event to an unsettled incident of at least equal severity, or open a new
    one.
    """
    what = trigger.what
    severity = _SEVERITIES[what]
    unsettled = [incident for incident in state.memory.unsettled if incident.is_open]
    enclosing = [
        incident
        for incident in unsettled
        if _PRECEDENCE[incident.what] >= _PRECEDENCE[what]
        and _SEVERITY_ORDER.index(incident.weight) >= _SEVERITY_ORDER.index(severity)
    ]
    if enclosing:
        continued = IncidentContinued(
            incident=enclosing[-1].name, what=what, at=now, text=trigger.text
        )
        return RuleResult(
            apply_decisions(state, continued), (continued,), {"what": what}
        )
    merged = tuple(i for i in unsettled if _PRECEDENCE[i.what] < _PRECEDENCE[what])
    opened = _build_opened(
        state,
        now,
        what,
        severity,
        trigger.text,
        merged,
        duration=trigger.lasted,
        name=trigger.name,
    )
    return _open_incident(state, now, opened)


def _build_opened(
    state: Incidents,
    now: Instant,
    what: IncidentType,
    severity: IncidentSeverity,
    text: str,
    merged: tuple[Incident, ...],
    *,
    duration: float,
    name: IncidentName | None = None,
    member: MemberName | None = None,
) -> IncidentOpened:
    began_at = min([now - duration, *(part.began_at for part in merged)])
    parts = (one for part in merged for one in (part.name, *part.includes))
    return IncidentOpened(
        incident=name or local_incident_id(what, state.context.id),
        what=what,
        weight=severity,
        member=member or state.member,
        began=state.context.wall_before(now - began_at),
        began_at=began_at,
        text="; ".join([*(part.text for part in merged), text])[:MAXIMUM_TEXT],
        includes=tuple(one for one in parts if one != name),
    )


def _open_incident(
    state: Incidents, now: Instant, opened: IncidentOpened
) -> RuleResult[Incidents]:
    updated = apply_decisions(state, opened)
    incident = updated.memory.find(opened.incident)
    assert incident is not None
    pins = (pin_command(incident, state, now),) if incident.is_open else ()
    unpins = tuple(UnpinJournal(incident=name) for name in opened.includes)
    return RuleResult(
        replace(updated, well_since=now if updated.is_healthy else None),
        (opened, *pins, *unpins),
        {"what": opened.what, "weight": opened.weight, "leader": state.leader},
    )
