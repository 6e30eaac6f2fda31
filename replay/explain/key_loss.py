"""Find the evidence that a leader key vanished before its lease expired."""

from collections.abc import Iterator
from math import inf

from regnal.messages.dcs_changes import LeaderElected, LeaderLost
from regnal.messages.lease import LeaseRefused, LeaseUnconfirmed
from regnal.messages.takeover import LeaderFellSilent, TakeoverDue
from regnal.replay.evidence.evidence import MemberEvent
from regnal.replay.explain import symptoms
from regnal.replay.explain.dcs_data_loss import detect_dcs_restore, detect_dcs_wipe
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.symptoms import Symptom


def find_key_losses(context: OutageContext) -> Iterator[Symptom | None]:
    """Yield the signs that the leader lost its key before the lease expired."""
    failures = context.renewal_failures
    # A primary outlasts its lease in a pause. The key has then simply expired.
    ttl = context.settings.get("ttl", inf)
    expired_at = failures[0].timestamp + ttl if failures else inf
    rejections = [
        (failure, failure.content.holder)
        for failure in failures
        if isinstance(failure.content, LeaseRefused)
        and failure.content.action == "renew"
        and failure.timestamp < expired_at
    ]
    unnoticed = _find_loss_seen_by_standby(context)
    if rejections or unnoticed:
        yield detect_dcs_wipe(context) or detect_dcs_restore(context)
    if unnoticed:
        yield symptoms.KeyLoss(shown_by=(unnoticed,))
    # After an early takeover, another holder is no fault of the DCS.
    takeover = context.evidence.first(context.outage.started, context.end, TakeoverDue)
    for failure, holder in rejections:
        if holder is None:
            yield symptoms.KeyLoss(shown_by=(failure,))
        elif holder != context.member and takeover is None:
            yield symptoms.KeyLoss(
                holder=holder, facts={"holder": holder}, shown_by=(failure,)
            )
    may_have_expired = any(
        isinstance(one.content, LeaseUnconfirmed) for one in failures
    )
    retake = context.key_retake_step
    if retake and context.demotion_reason == "LEASE_GONE" and not may_have_expired:
        yield symptoms.KeyLoss(shown_by=(retake,))


def _find_loss_seen_by_standby(
    context: OutageContext,
) -> MemberEvent[LeaderLost] | None:
    """Return the loss of the key for which the standbys ceased to answer heartbeats, or None.

    A leader that cannot reach the DCS notices only their silence.
    """
    if context.demoted is None or context.demotion_reason != "STANDBYS_SILENT":
        return None
    evidence, since = context.evidence, context.outage.before.since
    demoted = context.demoted.timestamp
    lost = evidence.last(since, demoted, LeaderLost)
    if (
        lost is None
        or evidence.first(lost.timestamp, demoted, LeaderElected) is not None
        or evidence.first(context.just_before, lost.timestamp, LeaderFellSilent)
    ):
        return None
    # Only in failsafe mode does a primary outlast its lease.
    may_have_expired = context.settings.get("failsafe_mode") and any(
        one.timestamp < lost.timestamp for one in context.renewal_failures
    )
    return None if may_have_expired else lost
