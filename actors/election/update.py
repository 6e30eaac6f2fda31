"""Update the election state from received messages. This module makes no decisions."""

from typing import Literal

from regnal.actors.election.ranking import votes_needed
from regnal.actors.election.state import Election
from regnal.actors.election.substates import (
    FailoverHold,
    MissedHeartbeats,
    PendingReinitialize,
    PendingRestart,
)
from regnal.actors.election.update_cluster import update_from_snapshot
from regnal.actors.election.update_lease import RETRY_DELAY, apply_lease_result
from regnal.actors.election.update_postgres import update_from_postgres
from regnal.actors.election.update_promotion import update_promotion
from regnal.actors.election.update_upgrade import update_upgrade
from regnal.actors.shared.lease import LEASE_MESSAGES
from regnal.messages.availability import LoginChecked
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreAnswered,
)
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.dcs_cache import ClusterRecalled
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.envelope import Envelope
from regnal.messages.fencing import (
    FencingJudged,
)
from regnal.messages.frozen import replace
from regnal.messages.incidents import (
    CrashCounted,
    FailoverHeld,
    FailoverReleased,
    LeadershipAllowed,
    LeadershipBarred,
)
from regnal.messages.probes import PeersProbed, PeerStatus
from regnal.messages.reasons import Reason
from regnal.messages.requests import (
    REINITIALIZE_WITHIN,
    FailsafePosted,
    ReinitializeWanted,
    RestartWanted,
)
from regnal.messages.settings import ConfigurationApplied, Settings
from regnal.messages.takeover import (
    LeaderEnded,
    LeaderFellSilent,
    LeaderHeardAgain,
    ListenForLeader,
    PromiseFound,
    ReceiveAgain,
    ReceivingGoesOn,
    SendBeats,
    StandbysHeard,
    StopReceiving,
    TakeoverDue,
)
from regnal.messages.timers import TimerFired

HEARTBEAT = "heartbeat"
"""Name of the timer that fires every `loop_wait` seconds."""

TAKEOVER_REPORT_DELAY: Seconds = 2.0
"""How long after the heartbeats have timed out a standby publishes that it is waiting.

A takeover is normally complete by then, and a write of the member key would delay it.
"""

WAL_SCAN_AGE: Seconds = 10.0
"""How old the position of an unresponsive server usually is at most, if its daemon runs an
earlier release. Such a daemon reports its last scan of the WAL, which it repeats every 5 s,
even if WAL has been written since.
"""


def update(before: Election, state: Election, envelope: Envelope[Message]) -> Election:
    """Return the state updated for `envelope`, before any rule is evaluated."""
    message, now = envelope.message, envelope.at
    match message:
        case ClusterObserved(view=cluster):
            state = update_from_snapshot(before, state, cluster, envelope)
        case _ if isinstance(message, LEASE_MESSAGES):
            state = apply_lease_result(state, message, now)
        case _:
            state = _apply_message(before, state, message, now)
    return update_promotion(
        before, update_upgrade(before, state, message), message, now
    )


def _apply_message(
    before: Election, state: Election, message: Message, now: Instant
) -> Election:
    match message:
        case ConfigurationApplied(settings=settings, dynamic=dynamic):
            reading = replace(state.reading, dynamic=dynamic or state.reading.dynamic)
            updated = replace(state, reading=reading)
            return _update_settings(updated, before.settings, settings, now)
        case ClusterRecalled(view=saved):
            return replace(
                state,
                known_members=state.known_members or saved.members,
                creation=replace(state.creation, was_member=True),
            )
        case LoginChecked(postmaster_pid=pid, affects_every_client=is_refusing):
            return replace(state, refusing_postmaster=pid if is_refusing else None)
        case StoreAnswered():
            return replace(state, lease=replace(state.lease, renewal_due=True))
        case TimerFired(name=name, due_at=due_at) if name == HEARTBEAT:
            return replace(state, heartbeat_at=due_at)
        case ShutdownRequested():
            return replace(
                state, shutdown=replace(state.shutdown, asked=True, waits_since=now)
            )
        case PeersProbed(peers=peers, asked_at=asked_at, request=None):
            peers = tuple(_with_reliable_end(state, peer, asked_at) for peer in peers)
            return replace(
                state,
                race=replace(state.race, probing=False, peers=peers, peers_at=asked_at),
            )
        case StandbysHeard(heard=heard, write_until=until):
            takeover = replace(
                state.takeover, write_until=until, is_heard=heard != "few"
            )
            return replace(state, takeover=takeover)
        case WriteSync(takeover_after=None, first_standbys=None, purpose=None):
            request = message.request
            return replace(state, takeover=replace(state.takeover, revocation=request))
        case WriteSync():
            return replace(state, takeover=replace(state.takeover, revocation=None))
        case SendBeats(binding=False):
            # The DCS has confirmed that no standby may take over. The guard's own report
            # of that could arrive after the deadline.
            return replace(state, takeover=replace(state.takeover, write_until=None))
        case StopReceiving() | PromiseFound():
            return replace(state, takeover=replace(state.takeover, has_promised=True))
        case ReceivingGoesOn() | ReceiveAgain():
            return replace(state, takeover=replace(state.takeover, has_promised=False))
        case TakeoverDue():
            return replace(state, takeover=replace(state.takeover, due=message))
        case LeaderFellSilent() | LeaderEnded():
            report_at = now + TAKEOVER_REPORT_DELAY
            missed = MissedHeartbeats(message.leader, message.revision, report_at)
            return replace(state, takeover=replace(state.takeover, missed=missed))
        case LeaderHeardAgain() | ListenForLeader():
            return replace(state, takeover=replace(state.takeover, missed=None))
        case FencingJudged(verdict=verdict, reason=reason):
            return _update_fencing(state, verdict, reason)
        case RestartWanted(request=request, timeout=timeout):
            return replace(
                state,
                requests=replace(
                    state.requests, restart=PendingRestart(request, timeout)
                ),
            )
        case FailsafePosted():
            return _update_failsafe(state, message, now)
        case FailoverHeld(incident=incident, leader=leader, until=until):
            return replace(
                state,
                policy=replace(
                    state.policy, hold=FailoverHold(incident, leader, until)
                ),
            )
        case FailoverReleased():
            return replace(state, policy=replace(state.policy, hold=None))
        case LeadershipBarred(reason=reason):
            return replace(
                state, policy=replace(state.policy, barred=reason, crashed_at=None)
            )
        case LeadershipAllowed():
            return replace(state, policy=replace(state.policy, barred=None))
        case CrashCounted():
            return replace(state, policy=replace(state.policy, crashed_at=None))
        case ReinitializeWanted(request=request, force=force, from_leader=from_leader):
            pending = PendingReinitialize(
                request, force, from_leader, now + REINITIALIZE_WITHIN
            )
            return replace(
                state, requests=replace(state.requests, reinitialize=pending)
            )
        case _:
            updated = _apply_key_result(_apply_revocation(state, message), message, now)
            return update_from_postgres(before, updated, message, now)


def _with_reliable_end(
    state: Election, peer: PeerStatus, asked_at: Instant
) -> PeerStatus:
    """Mark a member's position as unknown if its WAL may extend further, so that the
    position does not count as a vote (KNOW-01).

    An unresponsive server can keep confirming commits. A restarted Patroni member reports
    only its replayed LSN, which is not the end of its WAL while it still advances.
    """
    gone_at = state.race.leader_gone_at
    is_final = gone_at is not None and asked_at >= gone_at + WAL_SCAN_AGE
    may_be_receiving = peer.state == "unknown" and not is_final
    if may_be_receiving or _may_have_unreplayed_wal(state, peer):
        return peer.model_copy(update={"end": "unknown"})
    return peer


def _may_have_unreplayed_wal(state: Election, peer: PeerStatus) -> bool:
    """Return True if a Patroni voter has not yet reported the same replayed LSN twice."""
    if not peer.may_be_replaying or not votes_needed(state):
        return False
    member = state.cluster.member(peer.name) if state.cluster else None
    if member is not None and member.runs_regnal:
        return False  # it reports the end of the WAL on its disk
    return not any(
        (earlier.name, earlier.position) == (peer.name, peer.position)
        for earlier in state.race.peers
    )


def _update_fencing(
    state: Election,
    verdict: Literal["idle", "stands", "failed"],
    reason: Reason | None,
) -> Election:
    if verdict == "idle" and state.fencing.answer == "wanted":
        # `idle` is not a response to the pending request.
        return replace(state, fencing=replace(state.fencing, failure=None))
    return replace(
        state,
        fencing=replace(state.fencing, answer=verdict, failure=reason, answer_by=None),
    )


def _update_settings(
    state: Election, former: Settings | None, settings: Settings, now: Instant
) -> Election:
    # A changed loop_wait takes effect at once, not after the current cycle.
    is_same_interval = former is not None and former.loop_wait == settings.loop_wait
    updated = replace(
        state,
        heartbeat_at=state.heartbeat_at if is_same_interval else None,
        failed=state.failed.reset_backoff(now),
    )
    if former is not None or not settings.failsafe_mode:
        return updated
    return replace(
        updated,
        failsafe=replace(
            updated.failsafe,
            promised_until=now + settings.ttl,
            promised_at=now,
            promise_is_known=False,
        ),
    )


def _update_failsafe(state: Election, message: Message, now: Instant) -> Election:
    """Record that this member allowed a primary to continue in failsafe mode, which
    keeps it out of elections for `ttl`.

    A member that holds the lease never allows that.
    """
    settings = state.settings
    if settings is None or not settings.failsafe_mode or state.lease_remaining(now) > 0:
        return state
    return replace(
        state,
        failsafe=replace(
            state.failsafe,
            promised_until=now + settings.ttl,
            promised_at=now,
            promise_is_known=True,
            is_handed_over=False,
            has_requested_takeover=False,
        ),
    )


def _apply_revocation(state: Election, message: Message) -> Election:
    """Drop the deadline for writes once the DCS confirms that no standby may take over.

    The release of the guard follows from the same confirmation, but on a busy host it can
    be queued until after the deadline (TAKE-23). A claim does not release the guard.
    """
    request = state.takeover.revocation
    if not isinstance(message, KeyWritten) or request is None:
        return state
    if message.request != request:
        return state
    takeover = replace(state.takeover, write_until=None, revocation=None)
    return replace(state, takeover=takeover)


def _apply_key_result(state: Election, message: Message, now: Instant) -> Election:
    match message:
        case KeyWritten(key="initialize") if state.creation.initialize == "asked":
            existing = state.phase != "absent"
            return replace(
                state,
                creation=replace(
                    state.creation, initialize="created" if existing else "ours"
                ),
            )
        case KeyWritten(key="initialize") if state.creation.initialize == "confirming":
            return replace(
                state,
                creation=replace(
                    state.creation, initialize="no", seen_initialized=True
                ),
            )
        case (
            KeyWritten(key="initialize")
            | KeyRefused(key="initialize")
            | KeyUnconfirmed(key="initialize")
        ) if state.creation.initialize == "given_up":
            return replace(state, creation=replace(state.creation, initialize="failed"))
        case KeyRefused(key="initialize") | KeyUnconfirmed(key="initialize"):
            # The current snapshot is older than this response. Retrying before the
            # watch catches up would get the same response in a tight loop.
            return replace(
                state,
                creation=replace(state.creation, initialize="no"),
                failed=replace(state.failed, retry_at=now + RETRY_DELAY),
            )
        case KeyUnconfirmed(key="failover"):
            return replace(
                state, requests=replace(state.requests, clearing_failover=False)
            )
        case _:
            return state
