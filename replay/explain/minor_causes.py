"""Determine the causes of minor incidents, in which the primary was not lost."""

import re
from itertools import product
from typing import Literal

from regnal.actors.incidents.state import DEFAULT_LOOP_WAIT
from regnal.messages.availability import LoginChecked, UpstreamLoginChecked
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import StoreUnreachable
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_changes import MemberLeft
from regnal.messages.frozen import replace
from regnal.messages.host import StallNoticed
from regnal.messages.lease import LeaderAcquired, LeaderReleased, LeaseRefused
from regnal.messages.operations import DemotePostgres
from regnal.messages.postgres import PostmasterExited
from regnal.messages.probes import PeersProbed
from regnal.messages.requests import RequestAnswered
from regnal.messages.service import ConfirmationChanged
from regnal.replay.evidence.coverage import find_unrecorded_members
from regnal.replay.evidence.dcs_contact import find_onset
from regnal.replay.evidence.decoding import (
    HandOverWithdrawn,
    SlowRenewal,
    SwitchoverJudged,
)
from regnal.replay.evidence.evidence import Evidence, MemberEvent, StateSpan, Timestamp
from regnal.replay.evidence.inferred_terms import DEFAULT_TTL
from regnal.replay.evidence.minor_incident import MinorIncident, has_found_shutdown
from regnal.replay.evidence.standby_clusters import DEMOTION_WINDOW, find_request
from regnal.replay.evidence.standbys import find_unexpected_exit
from regnal.replay.evidence.write_intervals import get_stall_duration
from regnal.replay.explain import symptoms
from regnal.replay.explain.cause_rules import find_cause
from regnal.replay.explain.certificates import find_credential_error
from regnal.replay.explain.dcs_scope import determine_scope
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.journal_symptoms import (
    find_refusal,
    find_reset,
    read_failure,
    read_request,
    read_stall,
)
from regnal.replay.explain.missing_leader import classify_connection_error

WATCH_DELAY: Seconds = 0.5
RELATED_WINDOW: Seconds = 5.0

NO_CANDIDATE = re.compile("no good candidates|members except leader|sync_standby")
"""The responses which show that a leader change was rejected for lack of a candidate."""

DEFAULT_CAUSES = {
    "clock_stepped": "clock_jumped",
    "request_failed": "request_refused",
    "paused": "paused",
    "stall": "daemon_stalled",
    "actor_failed": "actor_failed",
    "second_primary": "second_primary",
    "logins_failed": "login_failed",
    "synchronous_changed": "standbys_changed",
    "commits_waited": "no_synchronous_standby",
    "unresponsive": "postgres_frozen",
    "wraparound": "wraparound",
    "cluster_created": "bootstrap",
    "replica_rebuilt": "replica_rebuilt",
    "switchover_failed": "no_eligible_candidate",
}
"""The cause code for each minor incident kind that has a fixed or default cause."""

CUT_OFF = "leader_cut_off_from_members"

RUNNING_STATES = ("primary", "standby")


def find_minor_cause(evidence: Evidence, minor_incident: MinorIncident) -> CauseFinding:
    """Return the cause of a minor incident."""
    match minor_incident.kind:
        case "store_outage":
            return _explain_dcs_outage(evidence, minor_incident)
        case "replica_lost":
            return _explain_lost_replica(evidence, minor_incident)
        case "daemon_interrupted":
            return _explain_daemon_exit(evidence, minor_incident)
        case "stall":
            return _explain_stall(evidence, minor_incident)
        case "leader_key_lost":
            return _explain_lost_key(evidence, minor_incident)
        case "primary_became_standby":
            return _explain_conversion(evidence, minor_incident)
        case "standby_leader_changed":
            return _explain_lost_standby_leader(evidence, minor_incident)
        case "logins_failed" if refused := find_refusal(minor_incident.interruption):
            return find_cause(refused)
        case "logins_failed" if minor_incident.interruption:
            return find_cause(symptoms.BackendCrash())
        case "unresponsive" if minor_incident.severity != "outage":
            return CauseFinding("unknown", alternatives=("postgres_frozen",))
        case "logins_failed" if has_found_shutdown(
            evidence, minor_incident.member, minor_incident.started
        ):
            return find_cause(symptoms.CleanShutdown(daemon="surprised"))
        case "switchover_failed":
            return _explain_failed_switchover(evidence, minor_incident)
        case "commits_waited" if len(minor_incident.members) > 1:
            leader, standby, *_ = minor_incident.members
            return CauseFinding("standby_silent", {"member": standby, "leader": leader})
        case "commits_waited" if refusal := _find_refusal(evidence, minor_incident):
            return refusal
        case _:
            return CauseFinding(DEFAULT_CAUSES[minor_incident.kind])


def _find_upstream_errors(
    evidence: Evidence, incident: MinorIncident
) -> list[MemberEvent[UpstreamLoginChecked]]:
    """Return the records in which standbys stated why they could not stream."""
    checks = evidence.between(
        incident.started - RELATED_WINDOW, incident.ended, UpstreamLoginChecked
    )
    is_about_leader = incident.kind == "commits_waited"
    return [
        one
        for one in checks
        if one.content.error is not None
        and (one.content.upstream if is_about_leader else one.member)
        in incident.members
    ]


def _find_refusal(evidence: Evidence, incident: MinorIncident) -> CauseFinding | None:
    """Return the cause if the first error of a standby was a rejected replication login."""
    first = next(iter(_find_upstream_errors(evidence, incident)), None)
    if first is None or first.content.code != "REPLICATION_REFUSED":
        return None
    return CauseFinding(
        "replication_refused",
        {"member": first.content.upstream},
        (first,),
        detail=first.content.error or "",
    )


def _explain_dcs_outage(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding:
    """Classify a DCS outage by its errors and by which members could still reach the
    DCS.
    """
    since = minor_incident.started - RELATED_WINDOW
    errors = tuple(evidence.between(since, minor_incident.ended, StoreUnreachable))
    rejected = find_credential_error(errors)
    if rejected is not None:
        return find_cause(rejected)
    affected, started = minor_incident.members, minor_incident.started
    unaffected = [
        member
        for member in evidence.members
        if member not in affected
        and evidence.covers(member, started + 1)
        and evidence.state(member, "store", started + 1) == "reachable"
    ]
    spans = [
        span
        for member in affected
        for span in evidence.overlapping(
            member, "store", "unreachable", started, minor_incident.ended
        )
    ]
    failure = determine_scope(
        symptoms.DcsFailure(
            is_leader=evidence.state(minor_incident.member, "leader", started)
            in affected,
            facts={"without_answers": affected},
        ),
        evidence,
        spans,
        affected=affected,
        unaffected=unaffected,
        unknown=evidence.members_at(started) - {*affected, *unaffected},
    )
    # A client retries refused connections, so its renewal also ends late if the DCS is down.
    # A member's later errors can be those of reads that had no time left.
    first_errors = {one.member: one.content.error for one in reversed(errors)}
    is_down = set(map(classify_connection_error, first_errors.values())) == {"refused"}
    late = () if is_down else _find_late_responses(evidence, minor_incident)
    if failure.scope == "all" and late:
        # One late response can also be the end of a short outage.
        failure = replace(
            failure, responses="late", is_certain=len(late) > 1, shown_by=late
        )
    return find_cause(failure)


def _explain_span_without_dcs(
    evidence: Evidence, result: MinorIncident, span: StateSpan
) -> CauseFinding:
    """Explain `result` by the DCS outage in which its member spent `span`.

    Another member shares the outage only if it also had no response near the end.
    """
    end = min(span.until or result.started, result.started)
    members = tuple(
        member
        for member in evidence.members
        if any(
            evidence.overlapping(
                member, "store", "unreachable", end - RELATED_WINDOW, end
            )
        )
    )
    outage = replace(result, started=span.since, members=members)
    return _explain_dcs_outage(evidence, outage)


def _find_late_responses(
    evidence: Evidence, outage: MinorIncident
) -> tuple[MemberEvent[SlowRenewal], ...]:
    """Return the renewals which show that the DCS was slow rather than down.

    The renewal that ends an outage may only have waited for the DCS to start. It counts
    only if no earlier request had failed.
    """
    return tuple(
        renewal
        for renewal in evidence.between(outage.started, outage.ended, SlowRenewal)
        if renewal.timestamp < outage.ended - RELATED_WINDOW
        or renewal.timestamp - renewal.content.took <= outage.started
    )


def _explain_lost_replica(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding:
    """Determine why standbys stopped streaming.

    A standby is blamed only if its PostgreSQL stopped, and the network only if requests to
    the leader timed out as well.
    """
    started, ended = minor_incident.started, minor_incident.ended
    if minor_incident.name.startswith("member-"):
        return _explain_expired_member(evidence, minor_incident)
    for member in minor_incident.members:
        exited = find_unexpected_exit(evidence, member, started)
        if exited is not None and len(minor_incident.members) == 1:
            return replace(find_cause(read_failure(exited)), facts=dict(exited.data))
    if refusal := _find_refusal(evidence, minor_incident):
        return refusal
    members = minor_incident.members
    views = {evidence.state(one, "leader", started + 1) for one in members}
    leader = views.pop() if len(views) == 1 else "unknown"
    finding = CauseFinding("replica_failed", {"member": members[0], "leader": leader})
    errors = _find_upstream_errors(evidence, minor_incident)
    if errors and errors[0].content.code == "UPSTREAM_LACKS_WAL":
        note = f"{errors[0].member} is {errors[0].content.reason}"
        return replace(finding, shown_by=(errors[0],), note=note)
    is_covered = evidence.covers(leader, started)
    if not is_covered and leader in evidence.members_at(started) and len(members) > 1:
        return CauseFinding(
            "host_lost",
            {"member": leader},
            headline="probably the leader {member} was down or unreachable for a time",
            missing=(f"the journal of {leader}: whether writes stopped",),
            certainty="probable",
            alternatives=("postgres_crashed", CUT_OFF),
        )
    # The states of a stalled daemon are outdated.
    is_isolated = (
        is_covered
        and len(members) > 1
        and {*members, leader} >= {*evidence.members}
        and evidence.state(leader, "postgres", started + RELATED_WINDOW) == "primary"
        and not evidence.first(started, ended, LoginChecked, member=leader)
        and evidence.state(leader, "store", started + 1) == "reachable"
        and not evidence.is_blind(leader, started, started)
    )
    unseen = find_unrecorded_members(evidence, started)
    is_from_all = is_isolated and {*unseen} <= {*members}
    if is_from_all and _was_unreachable(evidence, minor_incident, leader):
        return CauseFinding(CUT_OFF, {"leader": leader})
    for member, state in product(members, ("stopping", "absent")):
        if any(evidence.overlapping(member, "postgres", state, started, ended)):
            return replace(finding, facts={"member": member, "leader": leader})
    missing = tuple(f"the journal of {name}" for name in unseen)
    if evidence.first(evidence.start, evidence.end, ConfirmationChanged):
        return replace(finding, code="replication_interrupted", missing=missing)
    # Journals without the primary's record keep the code with which they were reported.
    return replace(
        CauseFinding(CUT_OFF, {"leader": leader}) if is_isolated else finding,
        headline="the journals do not show why replication was interrupted",
        certainty="probable",
        missing=(*missing, "the PostgreSQL logs of the primary and its standbys"),
    )


def _was_unreachable(
    evidence: Evidence, incident: MinorIncident, leader: MemberName
) -> bool:
    """Return True if most probes of the leader's REST API got no response at all."""
    results = [
        not peer.answered and classify_connection_error(peer.error or "") != "refused"
        for probe in evidence.between(incident.started, incident.ended, PeersProbed)
        for peer in probe.content.peers
        if peer.name == leader
    ]
    return 2 * sum(results) > len(results)


def _explain_expired_member(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding:
    """Infer why a standby's member key expired, from what its primary observed."""
    member = minor_incident.member
    missing = (f"the journal of {member}",)
    if minor_incident.severity == "notice":
        return CauseFinding("leader_shut_down", missing=missing)
    if _has_streamed_without_daemon(evidence, minor_incident):
        return CauseFinding(
            "daemon_killed",
            missing=missing,
            alternatives=("daemon_frozen", "member_cut_off_from_dcs"),
            certainty="probable",
            headline=(
                f"The daemon of standby {member} was probably killed or is frozen: its "
                "PostgreSQL kept streaming"
            ),
        )
    return CauseFinding(
        "host_lost",
        missing=missing,
        alternatives=("daemon_killed", "daemon_frozen", "member_cut_off_from_dcs"),
        certainty="probable",
        headline=f"The host of standby {member} was probably lost",
    )


def _has_streamed_without_daemon(evidence: Evidence, absence: MinorIncident) -> bool:
    """Return True if the standby flushed WAL after its daemon had missed a renewal of its key."""
    expired = min(
        one.timestamp
        for one in evidence.between(absence.started, absence.ended, MemberLeft)
        if one.content.member == absence.member
    )
    for member, history in evidence.histories.items():
        settings = evidence.settings(member, expired)
        renewed = expired - settings.get("ttl", DEFAULT_TTL)
        missed = renewed + settings.get("loop_wait", DEFAULT_LOOP_WAIT) + WATCH_DELAY
        flushed = {
            one.lsn
            for one in history.received.get(absence.member, ())
            if missed < evidence.clocks.to_timestamp(one.when) <= absence.ended
        }
        if len(flushed) > 1:
            return True
    return False


def _explain_daemon_exit(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding:
    """Determine whether the host or only the daemon failed.

    A new boot ID shows a failure of the host. A PostgreSQL server that ran until the daemon
    exited, and no longer when it returned, suggests one.
    """
    member = minor_incident.member
    run = evidence.run_at(member, minor_incident.started)
    following = evidence.run_after(run) if run is not None else None
    if run is None or following is None:
        return CauseFinding(
            "unknown", missing=(f"the later part of the journal of {member}",)
        )
    spans = [
        one for one in evidence.spans_of(member, "postgres") if one.state != "unknown"
    ]
    before = [one.state for one in spans if one.since < following.started]
    after = [one.state for one in spans if one.since >= following.started]
    restart = symptoms.DaemonRestart(
        postgres="kept_running", reset=find_reset(run, following)
    )
    if before and before[-1] not in RUNNING_STATES:
        return find_cause(replace(restart, postgres="not_running"))
    if after and after[0] not in RUNNING_STATES:
        # Without a reboot, PostgreSQL may have ended at any time before the daemon returned.
        is_certain = restart.reset is not None
        return find_cause(replace(restart, postgres="died", is_certain=is_certain))
    return find_cause(restart)


def _explain_conversion(evidence: Evidence, conversion: MinorIncident) -> CauseFinding:
    """Return the cause, which is certain if the leader recorded why it demoted."""
    at = conversion.started
    commands = tuple(
        command
        for command in evidence.between(
            at - DEMOTION_WINDOW, at, DemotePostgres, member=conversion.member
        )
        if command.content.reason.code == "STANDBY_CLUSTER"
    )
    return find_cause(
        symptoms.ClusterDemotion(shown_by=commands[-1:], is_certain=bool(commands))
    )


def _explain_lost_standby_leader(
    evidence: Evidence, change: MinorIncident
) -> CauseFinding:
    """Determine why the leader of a standby cluster lost its key."""
    member, at = change.member, change.started
    since = at - evidence.settings(member, at).get("ttl", DEFAULT_TTL) - RELATED_WINDOW
    if request := find_request(evidence, member, at):
        return find_cause(read_request(request, member))
    if stop := evidence.last(since, at, ShutdownRequested, member=member):
        return find_cause(symptoms.DaemonStop(shown_by=(stop,)))
    run = evidence.run_at(member, max(since, evidence.start))
    if run is not None and run.last < at and evidence.run_after(run) is not None:
        return _explain_daemon_exit(evidence, replace(change, started=run.last))
    if not evidence.covers(member, at):
        extent: Literal["end_early", "absent"] = "end_early" if run else "absent"
        missing = (f"the journal of {member} from that time",)
        return find_cause(symptoms.MissingRecords(extent=extent, missing=missing))
    for span in evidence.overlapping(member, "store", "unreachable", since, at):
        return _explain_span_without_dcs(evidence, change, span)
    exited = evidence.last(since, at, PostmasterExited, member=member)
    if exited is not None and not exited.content.expected:
        return find_cause(read_failure(exited))
    return CauseFinding("unknown")


def _explain_stall(evidence: Evidence, minor_incident: MinorIncident) -> CauseFinding:
    stall = evidence.first(
        minor_incident.ended,
        minor_incident.ended,
        StallNoticed,
        member=minor_incident.member,
    )
    if stall is None:
        return CauseFinding("unknown")
    return replace(find_cause(read_stall(stall)), facts=dict(stall.data))


def _explain_lost_key(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding:
    """Determine whether the leader key was deleted, or expired while the daemon was
    down, was stalled or could not reach the DCS.
    """
    member, at = minor_incident.member, minor_incident.started
    settings = evidence.settings(member, at)
    ttl = settings.get("ttl", DEFAULT_TTL)
    # The last renewal can precede the fault by one cycle.
    shortest = ttl - settings.get("loop_wait", DEFAULT_LOOP_WAIT)
    since = at - RELATED_WINDOW
    for stall in evidence.between(
        since, minor_incident.ended, StallNoticed, member=member
    ):
        if get_stall_duration(stall) - max(0.0, stall.timestamp - at) >= shortest:
            return find_cause(read_stall(stall))
    needed = shortest if evidence.state(member, "store", at) == "unreachable" else ttl
    for span in evidence.overlapping(member, "store", "unreachable", since, at):
        if min(span.until or at, at) - find_onset(evidence, span) >= needed:
            return _explain_span_without_dcs(evidence, minor_incident, span)
    rejected = evidence.first(
        _find_start_of_key_loss(evidence, minor_incident),
        minor_incident.ended + RELATED_WINDOW,
        LeaseRefused,
        member=minor_incident.member,
    )
    if rejected is not None:
        return CauseFinding("dcs_key_deleted", {}, (rejected,))
    run = evidence.run_at(minor_incident.member, minor_incident.started)
    # An observer keeps running when the daemon does not.
    if run is None or evidence.histories[minor_incident.member].is_observed:
        return CauseFinding(
            "unknown",
            missing=(f"the journal or log of the daemon of {minor_incident.member}",),
            alternatives=(
                *("leader_shut_down", "daemon_killed", "daemon_stalled"),
                *("leader_cut_off_from_dcs", "dcs_key_deleted"),
            ),
        )
    if run.last < minor_incident.started:
        return CauseFinding(
            "leader_shut_down" if run.run.end == "stopped" else "daemon_killed"
        )
    if released := _find_release(evidence, minor_incident):
        return released
    return CauseFinding(
        "dcs_key_deleted",
        certainty="probable",
        alternatives=("daemon_stalled", "leader_cut_off_from_dcs"),
        missing=("the log of the DCS: whether the key was deleted or expired",),
    )


def _find_start_of_key_loss(evidence: Evidence, loss: MinorIncident) -> Timestamp:
    """Return the earliest time of a record about this loss. Records from before the member
    acquired the key concern an earlier loss.
    """
    since = loss.started - RELATED_WINDOW
    # The next acquisition can be recorded just before the watch reports the loss.
    until = loss.started - WATCH_DELAY
    acquired = evidence.last(since, until, LeaderAcquired, member=loss.member)
    return since if acquired is None else acquired.timestamp


def _find_release(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding | None:
    """Return a finding if the leader released its key itself, or else None."""
    member, at = minor_incident.member, minor_incident.started
    since = _find_start_of_key_loss(evidence, minor_incident)
    released = evidence.first(
        since, minor_incident.ended, LeaderReleased, member=member
    )
    if released is None:
        return None
    if evidence.state(member, "paused", at) != "paused":
        return CauseFinding("unknown", shown_by=(released,))
    headline = "{member} released its leader key during a pause"
    return CauseFinding("paused", shown_by=(released,), headline=headline)


def _explain_failed_switchover(
    evidence: Evidence, minor_incident: MinorIncident
) -> CauseFinding:
    step = evidence.last(
        minor_incident.started,
        minor_incident.ended,
        SwitchoverJudged,
        HandOverWithdrawn,
        member=minor_incident.member,
    )
    if step is not None and isinstance(step.content, HandOverWithdrawn):
        return CauseFinding("promotion_failed", dict(step.data), (step,))
    if step is not None:
        return CauseFinding("no_eligible_candidate", {}, (step,))
    responses = evidence.between(
        minor_incident.started, minor_incident.ended, RequestAnswered
    )
    if any(NO_CANDIDATE.search(one.content.body) for one in responses):
        return CauseFinding("no_eligible_candidate", {}, ())
    return CauseFinding("request_refused", {}, ())
