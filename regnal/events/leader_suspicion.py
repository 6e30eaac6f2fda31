"""Derive `leader.suspected` and `leader.recovered`, and find the start of an outage.

The key of a failed leader can last for another `ttl`. A standby notices the failure
earlier, because its replication stream ends, the leader's heartbeats stop, or the leader
publishes that its PostgreSQL hangs. A suspicion starts with the first such symptom. It ends
when no symptom remains, or with the leader's term.

A restored stream does not show that the leader has recovered, because a leader that
loses the DCS restarts PostgreSQL as a standby. The DCS must also show that it still leads.

A stream also ends when the standby itself is stopped, and a new clone may need several
attempts to connect. Neither is a symptom of the leader, and nor is its stop for an upgrade.

A suspicion is not reported while a restart or stop that the leader has published explains it.
Nor is the guard's final packet alone, because it precedes such a step.
"""

import math

from regnal.actors.shared.stale_status import ACTIVE_LEADER_ROLES
from regnal.actors.shared.upgrade import parse_upgrade, stops_the_leader
from regnal.events.cloudevents import EventDraft, Reporter
from regnal.events.leadership import LeaderRecovered, LeaderSuspected
from regnal.events.tracing import term_trace
from regnal.events.translator_state import (
    ObservedTerm,
    Suspicion,
    TranslatorState,
    configured_seconds,
    configured_ttl,
)
from regnal.messages.availability import report_delay
from regnal.messages.base import LSN, Instant, MemberName, Message, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.envelope import Envelope
from regnal.messages.host import StallNoticed
from regnal.messages.operations import FollowLeader, Phase, PhaseChanged
from regnal.messages.postgres import PostgresObserved, ReplicationEnded
from regnal.messages.takeover import LeaderEnded, LeaderFellSilent, LeaderHeardAgain

SUSPICION_MESSAGES: tuple[type[Message], ...] = (
    FollowLeader,
    PhaseChanged,
    ReplicationEnded,
    LeaderFellSilent,
    LeaderEnded,
    LeaderHeardAgain,
    PostgresObserved,
    StallNoticed,
)

DCS_DELAY: Seconds = 3.0
"""Time allowed for a write to the DCS, or the expiration of a key, to become visible."""

LAST_WRITE_DELAY: Seconds = 1.0
"""Time after its failure within which a leader's last position normally becomes visible."""

_DOWN_PHASES: tuple[Phase, ...] = (
    *("stopping", "restarting", "stopped", "absent"),
    *("recovering", "rewinding", "removing", "cloning", "upgrading"),
)
"""The phases in which the local server is not running, or is being stopped."""

_STREAM_SYMPTOMS = ("replication_ended", "postgres_exited")
_HEARTBEAT_SYMPTOMS = ("heartbeat_timeout",)
_HANG_SYMPTOM = "postgres_unresponsive"


def suspicion_events(
    memory: TranslatorState, envelope: Envelope[Message], reporter: Reporter
) -> tuple[TranslatorState, list[EventDraft]]:
    """Translate one of `SUSPICION_MESSAGES`."""
    now = envelope.at
    match envelope.message:
        case FollowLeader(upstream=upstream):
            member = upstream.member if upstream is not None else None
            return memory.model_copy(update={"upstream": member}), []
        case PhaseChanged(phase=phase) if phase in _DOWN_PHASES:
            return memory.model_copy(update={"stream": "stopped"}), []
        case PhaseChanged() if memory.stream == "stopped":
            return memory.model_copy(update={"stream": "awaited"}), []
        case ReplicationEnded() if memory.stream == "established":
            source = _upstream(memory, reporter.member)
            return _add(memory, envelope, source, "replication_ended", now), []
        case LeaderEnded(leader=leader) as ended if not ended.is_outdated(
            memory.facts.cluster
        ):
            return _add(memory, envelope, leader, "postgres_exited", now), []
        case LeaderFellSilent(leader=leader, last_beat_at=last_beat_at):
            return _add(memory, envelope, leader, "heartbeat_timeout", last_beat_at), []
        case StallNoticed(missing=missing):
            return _undate_signs(memory, now - missing, now), []
        case LeaderHeardAgain(leader=leader):
            return _conclude(_remove(memory, leader, _HEARTBEAT_SYMPTOMS), now)
        case PostgresObserved(status=status) if status.replication_state == "streaming":
            if memory.stream == "awaited":
                memory = memory.model_copy(update={"stream": "established"})
            cluster = memory.facts.cluster
            if (
                cluster is not None
                and _is_leading(cluster.leader_member)
                and cluster.leader_name == _upstream(memory, reporter.member)
            ):
                memory = memory.model_copy(update={"has_seen_leader_work": True})
            memory = _end_excuse(memory)
            # A stream that has not ended yet says nothing about a reported exit.
            if "replication_ended" in _symptoms(memory):
                source = _upstream(memory, reporter.member)
                memory = _remove(memory, source, _STREAM_SYMPTOMS, resumed_at=now)
            return _conclude(memory, now)
        case PostgresObserved() if "postgres_exited" in _symptoms(memory):
            source = _upstream(memory, reporter.member)
            return _add(memory, envelope, source, "replication_ended", now), []
        case _:
            return memory, []


def report_suspicion(
    memory: TranslatorState, now: Instant
) -> tuple[TranslatorState, list[EventDraft]]:
    """Return the updated state, and `leader.suspected` if it is due. Call this after each message."""
    term = memory.current_term
    if term is None or term.suspicion is None or term.suspicion.is_reported:
        return memory, []
    symptoms = term.suspicion.symptoms
    is_excused = term.excused_until is not None and now <= term.excused_until
    if is_excused or symptoms == ("postgres_exited",):
        symptoms = tuple(one for one in symptoms if one not in _STREAM_SYMPTOMS)
    if not symptoms:
        return memory, []
    event = LeaderSuspected(
        leader=term.leader, revision=term.revision, symptom=symptoms[0]
    )
    reported = term.suspicion.model_copy(update={"is_reported": True})
    draft = EventDraft(event, None, term_trace(term.revision))
    return _with(memory, term, reported), [draft]


def _end_excuse(memory: TranslatorState) -> TranslatorState:
    """Record that the stream is back after the leader's restart."""
    term = memory.current_term
    if term is None or term.excused_until in (None, math.inf):
        return memory
    return _with(
        memory, term.model_copy(update={"excused_until": None}), term.suspicion
    )


def _undate_signs(
    memory: TranslatorState, stalled_at: Instant, now: Instant
) -> TranslatorState:
    """Record that this member may see the signs of an outage late, because it has stalled."""
    caught_up = None if memory.dcs_since is None else now + DCS_DELAY
    memory = memory.model_copy(
        update={"has_seen_leader_work": False, "dcs_since": caught_up}
    )
    if (term := memory.current_term) is None:
        return memory
    suspicion = term.suspicion
    if suspicion is not None and suspicion.since > stalled_at:
        suspicion = suspicion.model_copy(update={"is_outlived": True})
    if term.stopping_at is not None and term.stopping_at > stalled_at:
        term = term.model_copy(update={"stopping_at": None})
    return _with(memory, term, suspicion)


def hang_events(
    memory: TranslatorState,
    envelope: Envelope[Message],
    cluster: ClusterView,
    reporter: Reporter,
) -> tuple[TranslatorState, list[EventDraft]]:
    """Start or end the symptom that the leader's member key reports a hang."""
    term, now = memory.current_term, envelope.at
    if term is None or cluster.leader_name != term.leader:
        return memory, []
    leader = cluster.leader_member if term.leader != reporter.member else None
    if leader is not None and leader.is_hanging:
        since = now - report_delay(configured_seconds(cluster.config, "frozen_after"))
        return _add(memory, envelope, term.leader, _HANG_SYMPTOM, since), []
    if _HANG_SYMPTOM in _symptoms(memory) and _is_leading(leader):
        return _conclude(_remove(memory, term.leader, (_HANG_SYMPTOM,)), now)
    return memory, []


def withdrawal_events(
    memory: TranslatorState, view: ClusterView, now: Instant
) -> tuple[TranslatorState, list[EventDraft]]:
    """End a suspicion that rests only on a final packet which `view` shows to be outdated.

    The packet of a running leader can arrive before the change of `sync` that caused it.
    """
    term, before = memory.current_term, memory.facts.cluster
    if term is None or before is None or _symptoms(memory) != ("postgres_exited",):
        return memory, []
    is_running = view.leader_name == term.leader and _is_leading(view.leader_member)
    if not is_running or view.sync == before.sync:
        return memory, []
    return _conclude(_remove(memory, term.leader, _STREAM_SYMPTOMS), now)


def note_working_leader(memory: TranslatorState, view: ClusterView) -> TranslatorState:
    """Record that the leader works if it has just published that."""
    before, leader = memory.facts.cluster, view.leader_member
    if memory.has_seen_leader_work or not memory.is_seen or before is None:
        return memory
    if not _is_leading(leader) or before.leader_name != view.leader_name:
        return memory
    has_published = _status(leader) != _status(before.leader_member)
    return memory.model_copy(update={"has_seen_leader_work": has_published})


def check_suspicion(
    memory: TranslatorState, view: ClusterView, now: Instant
) -> TranslatorState:
    """Record what a new snapshot shows of the leader after the first symptom: whether it
    wrote to the DCS, and whether it kept running, as it does if only this standby is
    disconnected.
    """
    term, before = memory.current_term, memory.facts.cluster
    if term is None or term.suspicion is None or before is None:
        return memory
    suspicion, age = term.suspicion, now - term.suspicion.since
    old, new = before.leader_member, view.member(term.leader)
    # Just after a DCS outage, a change can be a request that was sent before it.
    is_recent = memory.dcs_since is not None and now - memory.dcs_since > DCS_DELAY
    if is_recent and _status(new) != _status(old):
        suspicion = suspicion.model_copy(update={"has_published": True})
    if old is not None and old.is_running and _HANG_SYMPTOM not in suspicion.symptoms:
        has_written = (
            new is not None and _is_leading(new) and new.position > old.position
        )
        has_renewed = age > configured_ttl(before.config) + DCS_DELAY
        if has_renewed or (has_written and age > LAST_WRITE_DELAY):
            suspicion = suspicion.model_copy(update={"is_outlived": True})
    return _with(memory, term, suspicion)


def _status(member: MemberView | None) -> tuple[str, str, LSN] | None:
    return None if member is None else (member.state, member.role, member.position)


def _is_leading(member: MemberView | None) -> bool:
    return (
        member is not None and member.is_running and member.role in ACTIVE_LEADER_ROLES
    )


def _is_confirmed(memory: TranslatorState, suspicion: Suspicion, now: Instant) -> bool:
    """Return True if the DCS shows that the leader has led after the first symptom.

    The member key of a leader that lost the DCS is outdated. It therefore counts only if
    the leader has changed it, or has renewed its lease.
    """
    cluster = memory.facts.cluster
    if cluster is None or memory.dcs_since is None:
        return False
    watched_for = now - max(suspicion.since, memory.dcs_since)
    has_renewed = watched_for > configured_ttl(cluster.config) + DCS_DELAY
    return _is_leading(cluster.leader_member) and (
        suspicion.has_published or has_renewed
    )


def _symptoms(memory: TranslatorState) -> tuple[str, ...]:
    term = memory.current_term
    return () if term is None or term.suspicion is None else term.suspicion.symptoms


def _upstream(memory: TranslatorState, name: MemberName) -> MemberName | None:
    """Return the member's upstream. A reader that started after the member chose it
    derives it from the DCS.
    """
    if memory.upstream:
        return memory.upstream
    cluster = memory.facts.cluster
    own = cluster.member(name) if cluster is not None else None
    if cluster is None or own is None or cluster.leader_name == name:
        return None
    cascade = own.tags.replicatefrom
    return cascade if cascade and cluster.member(cascade) else cluster.leader_name


def _could_start_outage(memory: TranslatorState, since: Instant) -> bool:
    """Return True if this member saw the leader work, and had the DCS to show it no failure
    before a symptom that began at `since`.
    """
    term = memory.current_term
    if term is None or memory.dcs_since is None or since < memory.dcs_since:
        return False
    had_failed = term.failed_at is not None and term.failed_at < since - DCS_DELAY
    return memory.has_seen_leader_work and not had_failed


def _add(
    memory: TranslatorState,
    envelope: Envelope[Message],
    member: MemberName | None,
    symptom: str,
    since: Instant | None,
) -> TranslatorState:
    """Record a symptom. `since` is None if its start is unknown."""
    is_dated = since is not None and _could_start_outage(memory, since)
    since = envelope.at if since is None else since
    term, cluster = memory.current_term, memory.facts.cluster
    if term is None or cluster is None or term.leader != member:
        return memory
    known = term.suspicion
    if known is not None and (known.symptoms or since <= (known.resumed_at or since)):
        if symptom == _HANG_SYMPTOM != known.first_symptom:
            # The hang can be older than the first symptom.
            known = known.model_copy(update={"is_outlived": True})
        symptoms = tuple(dict.fromkeys((*known.symptoms, symptom)))
        return _with(memory, term, known.model_copy(update={"symptoms": symptoms}))
    request = cluster.failover
    if (
        request is not None
        and request.leader in (None, member)
        and request.is_due(envelope.wall_us)
    ):
        # A requested change of leader stops it on purpose, but does not silence its guard.
        # The guard's final packet can precede the stop by a whole checkpoint.
        if term.stopping_at is None and is_dated and symptom != "postgres_exited":
            sign = "failed_at" if symptom in _HEARTBEAT_SYMPTOMS else "stopping_at"
            term = term.model_copy(update={sign: since})
        return _with(memory, term, None)
    is_upgrading = stops_the_leader(parse_upgrade(cluster.config))
    if is_upgrading and symptom in _STREAM_SYMPTOMS:
        if memory.stream == "established":
            memory = memory.model_copy(update={"stream": "awaited"})
        return memory
    suspicion = Suspicion(
        since=since,
        first_symptom=symptom,
        symptoms=(symptom,),
        # After an unconfirmed recovery, either symptom can be the start of the outage.
        # During an upgrade, the outage can be older than any symptom.
        is_outlived=known is not None or is_upgrading or not is_dated,
        is_reported=False,
    )
    return _with(memory, term, suspicion)


def _remove(
    memory: TranslatorState,
    member: MemberName | None,
    ended: tuple[str, ...],
    resumed_at: Instant | None = None,
) -> TranslatorState:
    """End symptoms because of contact with `member`, if that is the suspected leader."""
    term = memory.current_term
    if term is None or term.suspicion is None or term.leader != member:
        return memory
    known = term.suspicion
    changes = {
        "symptoms": tuple(one for one in known.symptoms if one not in ended),
        "resumed_at": resumed_at or known.resumed_at,
    }
    return _with(memory, term, known.model_copy(update=changes))


def _conclude(
    memory: TranslatorState, now: Instant
) -> tuple[TranslatorState, list[EventDraft]]:
    """End the suspicion if the leader has recovered."""
    term = memory.current_term
    if term is None or term.suspicion is None or term.suspicion.symptoms:
        return memory, []
    was_interrupted = term.suspicion.resumed_at is not None
    if was_interrupted and not _is_confirmed(memory, term.suspicion, now):
        return memory, []
    event = LeaderRecovered(
        leader=term.leader,
        revision=term.revision,
        suspected_seconds=now - term.suspicion.since,
    )
    draft = EventDraft(event, None, term_trace(term.revision))
    memory = _with(memory, term.model_copy(update={"failed_at": None}), None)
    return memory, [draft] if term.suspicion.is_reported else []


def _with(
    memory: TranslatorState, term: ObservedTerm, suspicion: Suspicion | None
) -> TranslatorState:
    updated = term.model_copy(update={"suspicion": suspicion})
    return memory.model_copy(update={"reign": updated})
