"""Collect what other members saw of a former leader whose own journal is unavailable.

Right after a failure, the failed host and its journal are often unreachable. The other
members still know when it last renewed its keys, when their replication streams ended,
and whether its ports refused connections or timed out. The guard also keeps its own
record. Together, this evidence distinguishes a lost host from a killed or frozen
daemon.
"""

from collections.abc import Iterator
from typing import Literal

from regnal.messages.base import Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.observer import DaemonsAsked
from regnal.messages.postgres import DivergenceChecked, ReplicationEnded
from regnal.messages.probes import PeersProbed
from regnal.replay.evidence.evidence import MemberEvent, Timestamp
from regnal.replay.evidence.inferred_terms import (
    DEFAULT_TTL,
    MAX_PUBLISH_DELAY,
    estimate_last_alive,
    find_late_wal,
    find_stopping_time,
)
from regnal.replay.evidence.terms import LeadershipTerm
from regnal.replay.explain import symptoms
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.symptoms import PortState, Symptom

JOINT_FAILURE_TOLERANCE: Seconds = 1.5
"""Tolerance, in addition to one HA cycle, for a daemon and PostgreSQL to have failed
together.
"""

PROBE_WINDOW: Seconds = 3.0
"""Time after a takeover during which probes of the former leader are still considered."""


def observe_missing_leader(context: OutageContext) -> Symptom | None:
    """Collect the observations of the former leader, or return None if it was still
    active, and kept or released the lease itself.
    """
    term = _find_ended_term(context)
    last_alive = None if term is None else estimate_last_alive(context.evidence, term)
    if term is not None and term.ended is None:
        return _observe_before_expiry(context)
    if term is None or term.ended is None or last_alive is None:
        return None
    # Ignore successful probes from before the lease expired; the member may have failed
    # since.
    probes = tuple(
        (probe, port)
        for probe, port in find_api_probes(context, last_alive)
        if port != "answers" or probe.timestamp > term.ended - JOINT_FAILURE_TOLERANCE
    )
    streams = context.evidence.first(
        max(last_alive, context.writes_ended - 1), context.end, ReplicationEnded
    )
    shown: list[MemberEvent[object]] = [probe for probe, _ in probes[-1:]]
    if (
        context.outage.before.end_evidence in ("standbys", "fenced")
        and streams is not None
    ):
        shown.insert(0, streams)
    stopped_at: Timestamp | None = None
    postgres: Literal["kept_running", "vanished"] | None = None
    if context.outage.before.end_evidence in ("standbys", "fenced", "late", "still"):
        stopped_at = context.writes_ended
        cycle = (context.settings.get("loop_wait") or 10.0) + JOINT_FAILURE_TOLERANCE
        postgres = "kept_running" if stopped_at - last_alive > cycle else "vanished"
    elif find_late_wal(context.evidence, term) is not None:
        postgres = "kept_running"
    polls = find_failed_polls(context, last_alive, term.ended)
    daemon = _most_informative(port for _, port in probes or polls[-1:])
    # A DCS outage also ends the signs of life, so a PostgreSQL that outlived them is no
    # evidence of a frozen daemon, and one probe can time out on a busy host.
    is_gone = daemon == "refused" or (daemon == "silent" and postgres != "kept_running")
    is_silent = context.final_heartbeat is not None
    if not is_gone and not is_silent and (outage := detect_dcs_outage(context)):
        return outage
    postgres_port = _most_informative(_find_postgres_probes(context, last_alive))
    # A DCS that returns from an outage can restart the TTL of every key.
    is_lease_extended = (
        last_alive > context.writes_ended
        and context.has_another_lost_dcs(context.writes_ended, term.ended)
    )
    return symptoms.OutsideView(
        daemon=daemon,
        postgres=postgres,
        postgres_port=postgres_port,
        has_lease_expired=True,
        is_silent=is_silent,
        shown_by=tuple(shown),
        facts={
            "last_sign_at": None if is_lease_extended else last_alive,
            "streams_ended_at": stopped_at,
            "rest_api": daemon,
            "postgres": postgres_port,
        },
    )


def _observe_before_expiry(context: OutageContext) -> Symptom | None:
    """Collect the observations of a leader that still has its key, but whose streams have ended
    and whose daemon failed the last probe. Return None for any other leader.
    """
    probes = list(find_api_probes(context, context.writes_ended))
    if context.outage.before.end_evidence != "standbys" or not probes:
        return None
    probe, port = probes[-1]
    if port == "answers":
        return None
    return symptoms.OutsideView(
        daemon=port, postgres="vanished", has_lease_expired=True, shown_by=(probe,)
    )


def _find_ended_term(context: OutageContext) -> LeadershipTerm | None:
    """Return the former leader's term, or None if the same member resumed as primary."""
    return None if context.outage.successor == context.member else context.outage.term


def find_api_probes(
    context: OutageContext, since: Timestamp
) -> Iterator[tuple[MemberEvent[PeersProbed], PortState]]:
    """Yield the results of probing the former leader's REST API after its last sign of
    life.
    """
    for probe in context.evidence.between(
        since, context.end + PROBE_WINDOW, PeersProbed
    ):
        for peer in probe.content.peers:
            if peer.name == context.member:
                error = peer.error or ""
                yield (
                    probe,
                    "answers" if peer.answered else classify_connection_error(error),
                )


def find_failed_polls(
    context: OutageContext, since: Timestamp, until: Timestamp
) -> list[tuple[MemberEvent[DaemonsAsked], PortState]]:
    """Return the observers' failed polls of the former leader's REST API."""
    return [
        (poll, daemon.port)
        for poll in context.evidence.between(since, until, DaemonsAsked)
        for daemon in poll.content.daemons
        if daemon.name == context.member and daemon.port != "answers"
    ]


def detect_dcs_outage(context: OutageContext) -> Symptom | None:
    """Detect that every member with a journal lost the DCS while the former leader had
    to renew its lease.

    The leader's keys then expire although it is alive, so they are no sign of a lost host.
    """
    evidence, until = context.evidence, context.end
    since = context.writes_ended - (context.settings.get("ttl") or DEFAULT_TTL)
    if context.outage.term is not None:
        since = max(since, context.outage.term.started)  # The DCS responded then.
    if context.outage.term is not None and context.outage.term.ended is not None:
        until = min(until, context.outage.term.ended)
    witnesses = [m for m in context.others if evidence.covers(m, context.writes_ended)]
    if not witnesses or not all(
        any(evidence.overlapping(member, "store", "unreachable", since, until))
        for member in witnesses
    ):
        return None
    return symptoms.OutsideView(
        dcs_lost_by=witnesses[0],
        facts={"without_answers": witnesses},
        shown_by=tuple(evidence.between(since, until, StoreUnreachable))[:1],
    )


def _find_postgres_probes(
    context: OutageContext, since: Timestamp
) -> Iterator[PortState]:
    """Yield the results of standbys' failed attempts to fetch the upstream's timeline
    history.
    """
    for check in context.evidence.between(since, context.end, DivergenceChecked):
        if check.member != context.member and check.content.verdict == "unknown":
            yield classify_connection_error(check.content.explanation)


def classify_connection_error(error: str) -> PortState:
    """Classify a connection error as `refused` or `silent` from its message."""
    return "refused" if "refused" in error else "silent"


def _most_informative(ports: Iterator[PortState]) -> PortState | None:
    """Return the most informative probe result, or None if there is none.

    A refused connection proves that the host is up, whereas a timeout may be a lost
    packet.
    """
    found = set(ports)
    return next((port for port in PORT_STATE_PRIORITY if port in found), None)


PORT_STATE_PRIORITY: tuple[PortState, ...] = ("answers", "refused", "silent")


def detect_clean_shutdown(context: OutageContext) -> Symptom | None:
    """Detect a clean shutdown, from the state `stopping` published before the term
    ended.
    """
    term = _find_ended_term(context)
    at = None if term is None else find_stopping_time(context.evidence, term)
    if at is None or at > context.writes_ended + MAX_PUBLISH_DELAY:
        return None  # A much later shutdown has not caused the outage.
    # A leader that loses the DCS stops too, and publishes that once the DCS responds.
    if context.has_another_lost_dcs(at - MAX_PUBLISH_DELAY, at) and (
        dcs_outage := detect_dcs_outage(context)
    ):
        return dcs_outage
    return symptoms.CleanShutdown(
        daemon="announced",
        facts={"stopping_at": at},
        detail="it published that PostgreSQL was stopping",
    )


def detect_restart(context: OutageContext) -> Symptom | None:
    """Detect a PostgreSQL restart during which the same member remained the leader."""
    if context.outage.successor != context.member:
        return None
    if any(
        status.state == "restarting"
        and context.just_before <= status.timestamp <= context.end
        for status in context.evidence.published.get(context.member, ())
    ):
        return symptoms.RestartRequest(is_certain=False)
    dcs_outage, term = detect_dcs_outage(context), context.outage.term
    if dcs_outage or (term and term.ended is not None and term.ended <= context.end):
        return dcs_outage
    return symptoms.PostgresAbsence(
        state="down",
        detail="it was unavailable, and its member remained the leader",
        is_regnal=context.evidence.runs_regnal(context.member),
    )
